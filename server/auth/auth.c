/* Parses lists of permissions and looks up the principals of the configuration by their tokens. */
#include "server/auth/auth.h"

#include "common/alloc.h"
#include "common/span.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <string.h>
#include <strings.h>

enum { DIGEST_LEN = 32 };

#define BIT(permission) KL_PERMISSION_BIT(permission)

static const uint64_t purges = BIT(KL_PERMISSION_VAULT_PURGE) | BIT(KL_PERMISSION_SECRET_PURGE) |
                               BIT(KL_PERMISSION_KEY_PURGE) | BIT(KL_PERMISSION_CERTIFICATE_PURGE);

static const struct {
    enum kl_permission permission;
    const char *name;
} permission_mask[] = {
#define KL_PERMISSION_ROW(name, bit, text) {KL_PERMISSION_##name, text},
    KL_PERMISSIONS(KL_PERMISSION_ROW)
#undef KL_PERMISSION_ROW
};

static const size_t permissions_n = sizeof permission_mask / sizeof permission_mask[0];

struct kl_auth {
    EVP_MD *sha256; /* Cached, because fetching the algorithm takes longer than hashing a token. */
    size_t n;
    struct kl_principal principals[];
};

const char *kl_permission_name(enum kl_permission permission)
{
    for (size_t i = 0; i < permissions_n; i++) {
        if (permission_mask[i].permission == permission) {
            return permission_mask[i].name;
        }
    }
    return "unknown";
}

/* ---- lists of permissions ---- */

uint64_t kl_permissions_with_implied(uint64_t mask)
{
    return (mask & BIT(KL_PERMISSION_CLUSTER_ADMIN)) != 0 ? mask | BIT(KL_PERMISSION_CLUSTER_BACKUP)
                                                          : mask;
}

/* Returns the mask of all permissions whose names start with the first n bytes of `prefix`. */
static uint64_t family(const char *prefix, size_t n)
{
    uint64_t set = 0;

    for (size_t i = 0; i < permissions_n; i++) {
        if (strlen(permission_mask[i].name) >= n &&
            kl_bytes_eq(kl_bytes_of(permission_mask[i].name, n), kl_bytes_of(prefix, n))) {
            set |= BIT(permission_mask[i].permission);
        }
    }
    return set;
}

/* Returns the mask for one trimmed element of a permission list, or 0 if the element is invalid. */
static uint64_t element(const char *p, size_t n)
{
    uint64_t set = 0;

    if (n == 1 && p[0] == '*') {
        return family("", 0) & ~purges;
    }
    if (n > 2 && p[n - 1] == '*' && p[n - 2] == '/') {
        n--;
    }
    if (n > 1 && p[n - 1] == '/') {
        return memchr(p, '/', n) == p + n - 1 ? family(p, n) & ~purges : 0;
    }
    for (size_t i = 0; i < permissions_n; i++) {
        if (kl_bytes_eq(kl_bytes_str(permission_mask[i].name), kl_bytes_of(p, n))) {
            set = BIT(permission_mask[i].permission);
        }
    }
    return set;
}

enum kl_status kl_permissions_parse(const char *text, uint64_t *out)
{
    uint64_t set = 0;

    for (;;) {
        size_t n;
        size_t used;
        uint64_t some;

        text += strspn(text, " \t");
        n = strcspn(text, ",");
        used = n;
        while (n != 0 && (text[n - 1] == ' ' || text[n - 1] == '\t')) {
            n--;
        }
        some = n == 0 ? 0 : element(text, n);
        if (some == 0) {
            return KL_INVALID_ARGUMENT;
        }
        set |= some;
        text += used;
        if (*text == '\0') {
            break;
        }
        text++;
    }
    *out = kl_permissions_with_implied(set);
    return KL_OK;
}

/* ---- principals ---- */

static const uint8_t zeros[DIGEST_LEN];

static bool is_zero(const uint8_t digest[DIGEST_LEN])
{
    return CRYPTO_memcmp(digest, zeros, DIGEST_LEN) == 0;
}

static enum kl_status check_principals(const struct kl_principal *p, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (p[i].name[0] == '\0' || memchr(p[i].name, '\0', sizeof p[i].name) == NULL ||
            is_zero(p[i].token_sha256)) {
            return KL_INVALID_ARGUMENT;
        }
        for (size_t j = 0; j < i; j++) {
            if (kl_bytes_eq(kl_bytes_str(p[i].name), kl_bytes_str(p[j].name)) ||
                CRYPTO_memcmp(p[i].token_sha256, p[j].token_sha256, DIGEST_LEN) == 0) {
                return KL_INVALID_ARGUMENT;
            }
        }
    }
    return KL_OK;
}

enum kl_status kl_auth_new(const struct kl_principal *principals, size_t n, struct kl_auth **out)
{
    struct kl_auth *auth;
    enum kl_status st = check_principals(principals, n);

    if (st != KL_OK) {
        return st;
    }
    if (n > (SIZE_MAX - sizeof *auth) / sizeof principals[0]) {
        return KL_NO_MEMORY;
    }
    auth = kl_malloc(sizeof *auth + n * sizeof principals[0]);
    if (auth == NULL) {
        return KL_NO_MEMORY;
    }
    auth->sha256 = EVP_MD_fetch(NULL, "SHA256", NULL);
    if (auth->sha256 == NULL) {
        kl_free(auth);
        return KL_NO_MEMORY;
    }
    auth->n = n;
    if (n != 0) {
        memcpy(auth->principals, principals, n * sizeof principals[0]);
    }
    *out = auth;
    return KL_OK;
}

void kl_auth_free(struct kl_auth *auth)
{
    if (auth != NULL) {
        EVP_MD_free(auth->sha256);
        kl_wipe(auth->principals, auth->n * sizeof auth->principals[0]);
        kl_free(auth);
    }
}

enum kl_status kl_auth_digest(const struct kl_auth *auth, struct kl_bytes token, uint8_t out[32])
{
    const EVP_MD *sha256 = auth == NULL ? EVP_sha256() : auth->sha256;

    return EVP_Digest(token.ptr, token.len, out, NULL, sha256, NULL) == 1 ? KL_OK : KL_CRYPTO;
}

void kl_auth_token_hash(struct kl_bytes token, uint8_t out[32])
{
    if (kl_auth_digest(NULL, token, out) != KL_OK) {
        memcpy(out, zeros, DIGEST_LEN);
    }
}

static bool is_visible(uint8_t c)
{
    return c > ' ' && c <= '~';
}

/* The scheme is case-insensitive (RFC 9110, 11.1). The token must be visible ASCII, so it never
 * contains spaces or control characters. */
bool kl_auth_bearer(const char *authorization, struct kl_bytes *token)
{
    static const char scheme[] = "bearer ";
    size_t n;

    if (authorization == NULL || strncasecmp(authorization, scheme, sizeof scheme - 1) != 0) {
        return false;
    }
    authorization += sizeof scheme - 1;
    authorization += strspn(authorization, " ");
    n = strnlen(authorization, KL_TOKEN_MAX + 1);
    if (n == 0 || n > KL_TOKEN_MAX) {
        return false;
    }
    if (kl_span(kl_bytes_of(authorization, n), is_visible) != n) {
        return false;
    }
    *token = kl_bytes_of(authorization, n);
    return true;
}

enum kl_status kl_auth_find(const struct kl_auth *auth, const uint8_t digest[32],
                            const struct kl_principal **out)
{
    const struct kl_principal *found = NULL;

    /* Compare with every principal, so that the timing does not reveal which one matched. */
    for (size_t i = 0; i < auth->n; i++) {
        const struct kl_principal *p = &auth->principals[i];
        /* The digests are unique, so the mask is non-zero for at most one principal. */
        uintptr_t mask =
            (uintptr_t)0 - (uintptr_t)(CRYPTO_memcmp(digest, p->token_sha256, DIGEST_LEN) == 0);

        found = (const struct kl_principal *)((uintptr_t)found | ((uintptr_t)p & mask));
    }
    if (found == NULL) {
        return KL_UNAUTHENTICATED;
    }
    *out = found;
    return KL_OK;
}

const struct kl_principal *kl_auth_named(const struct kl_auth *auth, const char *name)
{
    for (size_t i = 0; i < auth->n; i++) {
        if (strcmp(auth->principals[i].name, name) == 0) { /* not secret */
            return &auth->principals[i];
        }
    }
    return NULL;
}

const struct kl_principal *kl_auth_principals(const struct kl_auth *auth, size_t *n)
{
    *n = auth == NULL ? 0 : auth->n;
    return auth == NULL ? NULL : auth->principals;
}

enum kl_status kl_auth_allow(const struct kl_principal *principal, enum kl_permission permission)
{
    if (permission == KL_PERMISSION_NONE) {
        return KL_OK;
    }
    return principal != NULL && (principal->permission_mask & BIT(permission)) != 0 ? KL_OK
                                                                                    : KL_FORBIDDEN;
}
