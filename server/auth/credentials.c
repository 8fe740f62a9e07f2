/* Generates and digests client secrets, and hashes passwords with scrypt or PBKDF2. */
#include "server/auth/credentials.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/fips.h"

#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <string.h>
#include <utf8proc.h>

/* ---- client secrets ---- */

/* A fixed letter precedes the 43 base64url characters, because they may start with "-", which a
 * command line would take for an option. */
void kl_client_secret(const uint8_t random[32], char out[KL_CLIENT_SECRET_LEN + 1])
{
    out[0] = 'k';
    kl_base64url_encode(kl_bytes_of(random, 32), out + 1);
}

enum kl_status kl_secret_digest(const uint8_t key[32], struct kl_bytes secret,
                                uint8_t out[KL_SECRET_DIGEST_LEN])
{
    unsigned n = KL_SECRET_DIGEST_LEN;

    return HMAC(EVP_sha256(), key, 32, secret.ptr, secret.len, out, &n) != NULL ? KL_OK : KL_CRYPTO;
}

bool kl_secret_digest_eq(struct kl_bytes kept, const uint8_t digest[KL_SECRET_DIGEST_LEN])
{
    return kept.len == KL_SECRET_DIGEST_LEN && CRYPTO_memcmp(kept.ptr, digest, kept.len) == 0;
}

/* ---- passwords ---- */

/*
 * The layout of a stored password verifier:
 *   1 byte    format: 1 for scrypt, or 2 for PBKDF2-HMAC-SHA256
 *   3         scrypt's cost N as a power of 2, its block size r and its parallelism p; or
 *             PBKDF2's iterations, big-endian
 *   0 to 64   salt; new verifiers have 16 bytes
 *   32        derived key
 */
enum { SCRYPT = 1, PBKDF2 = 2 };
enum { COSTS_LEN = 4, SALT_LEN = 16, SALT_MAX = 64, KEY_LEN = 32, COST_MAX = 30 };
enum { VERIFIER_LEN = COSTS_LEN + SALT_LEN + KEY_LEN };
/* The limit on 128 * N * r * p bytes. Including p makes it bound the time too. */
#define MEMORY_MAX (256ull << 20)
enum { ITERATIONS_MAX = 3000000, FIPS_PASSWORD_MIN = 8 };

/* Returns the format and the costs for new passwords, as OWASP recommends them: 32 MiB with p = 3,
 * or 600,000 iterations. */
static const uint8_t *costs_now(void)
{
    static const uint8_t scrypt[COSTS_LEN] = {SCRYPT, 15, 8, 3};
    static const uint8_t pbkdf2[COSTS_LEN] = {PBKDF2, 0x09, 0x27, 0xc0};

    return kl_fips_only() ? pbkdf2 : scrypt;
}

static int iterations_of(const uint8_t *verifier)
{
    return verifier[1] << 16 | verifier[2] << 8 | verifier[3];
}

/* Returns true if the verifier is well-formed and its costs are within the limits for a login. */
static bool is_verifier(struct kl_bytes v)
{
    if (v.len < COSTS_LEN + KEY_LEN || v.len > COSTS_LEN + SALT_MAX + KEY_LEN) {
        return false;
    }
    if (v.ptr[0] == PBKDF2) {
        return iterations_of(v.ptr) != 0 && iterations_of(v.ptr) <= ITERATIONS_MAX;
    }
    return v.ptr[0] == SCRYPT && v.ptr[1] != 0 && v.ptr[1] <= COST_MAX && v.ptr[2] != 0 &&
           v.ptr[3] != 0 && (128ull << v.ptr[1]) * v.ptr[2] * v.ptr[3] <= MEMORY_MAX;
}

/* Derives the key of a password, with the costs and the salt of a verifier. */
static enum kl_status derive(struct kl_bytes verifier, struct kl_bytes password,
                             uint8_t key[KEY_LEN])
{
    const uint8_t *v = verifier.ptr;
    /* OpenSSL needs slightly more memory than N * r * 128 bytes. */
    const uint64_t room = MEMORY_MAX + (1ull << 20);
    const size_t salt_len = verifier.len - COSTS_LEN - KEY_LEN;
    const int done =
        v[0] == PBKDF2
            ? PKCS5_PBKDF2_HMAC((const char *)password.ptr, (int)password.len, v + COSTS_LEN,
                                (int)salt_len, iterations_of(v), EVP_sha256(), KEY_LEN, key)
            : EVP_PBE_scrypt((const char *)password.ptr, password.len, v + COSTS_LEN, salt_len,
                             1ull << v[1], v[2], v[3], room, key, KEY_LEN);
    enum kl_status st = KL_OK;

    if (done != 1) {
        st = ERR_GET_REASON(ERR_peek_last_error()) == ERR_R_MALLOC_FAILURE ? KL_NO_MEMORY
                                                                           : KL_CRYPTO;
    }
    ERR_clear_error();
    return st;
}

bool kl_password_compose(struct kl_bytes password, struct kl_password *out)
{
    enum { NFC = UTF8PROC_STABLE | UTF8PROC_COMPOSE, POINTS_MAX = 2 * KL_PASSWORD_MAX };
    /* These calls use this buffer, whereas utf8proc_NFC() would leave copies on the heap. The
     * extra element is for the NUL that utf8proc_reencode() appends. */
    utf8proc_int32_t points[POINTS_MAX + 1];
    utf8proc_ssize_t n =
        password.len > KL_PASSWORD_MAX
            ? -1
            : utf8proc_decompose(password.ptr, (utf8proc_ssize_t)password.len, points, POINTS_MAX,
                                 (utf8proc_option_t)(NFC | UTF8PROC_IGNORE));
    bool ok = n >= 0 && n <= POINTS_MAX;

    for (utf8proc_ssize_t i = 0; ok && i < n; i++) {
        const utf8proc_category_t kind = utf8proc_category(points[i]);

        ok = kind != UTF8PROC_CATEGORY_CC && kind != UTF8PROC_CATEGORY_ZL &&
             kind != UTF8PROC_CATEGORY_ZP && points[i] != 0xfffd;
        points[i] = kind == UTF8PROC_CATEGORY_ZS ? ' ' : points[i];
    }
    n = ok ? utf8proc_reencode(points, n, (utf8proc_option_t)NFC) : -1;
    ok = n >= 0 && n <= KL_PASSWORD_MAX;
    out->len = ok ? (size_t)n : 0;
    memcpy(out->bytes, points, out->len);
    kl_wipe(points, sizeof points);
    return ok;
}

enum kl_status kl_password_hash(const uint8_t salt[16], struct kl_bytes password,
                                struct kl_buf *verifier)
{
    uint8_t made[VERIFIER_LEN] = {0};
    enum kl_status st;

    memcpy(made, costs_now(), COSTS_LEN);
    memcpy(made + COSTS_LEN, salt, SALT_LEN);
    st = derive(kl_bytes_of(made, sizeof made), password, made + COSTS_LEN + SALT_LEN);
    st = st == KL_OK ? kl_buf_put(verifier, made, sizeof made) : st;
    kl_wipe(made, sizeof made);
    return st;
}

static enum kl_status check_bytes(struct kl_bytes verifier, struct kl_bytes password, bool *right)
{
    const bool fips = kl_fips_only();
    const bool known = verifier.len != 0 && !(fips && verifier.ptr[0] == SCRYPT);
    uint8_t nobody[VERIFIER_LEN] = {0};
    uint8_t key[KEY_LEN] = {0};
    bool same;
    enum kl_status st;

    *right = false;
    if (fips && password.len < FIPS_PASSWORD_MIN) {
        return KL_OK; /* Some FIPS providers refuse to hash it, and no user has one so short. */
    }
    if (!known) {
        memcpy(nobody, costs_now(), COSTS_LEN);
        verifier = kl_bytes_of(nobody, sizeof nobody);
    }
    if (!is_verifier(verifier)) {
        return KL_CORRUPT;
    }
    st = derive(verifier, password, key);
    same = CRYPTO_memcmp(key, verifier.ptr + verifier.len - KEY_LEN, KEY_LEN) == 0;
    *right = st == KL_OK && known && same;
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_password_check(struct kl_bytes verifier, struct kl_bytes password, bool *right)
{
    struct kl_password composed;
    /* A password that was set below feature level 20 was hashed as it was given. */
    enum kl_status st = check_bytes(verifier, password, right);

    if (st == KL_OK && !*right && kl_password_compose(password, &composed) &&
        (composed.len != password.len ||
         (password.len != 0 && CRYPTO_memcmp(composed.bytes, password.ptr, password.len) != 0))) {
        st = check_bytes(verifier, kl_bytes_of(composed.bytes, composed.len), right);
    }
    kl_wipe(&composed, sizeof composed);
    return st;
}
