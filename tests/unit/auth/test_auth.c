/* Tests the parsing of permission lists and the table of configured principals. */
#include "tests/lib/test.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/auth/auth.h"

#define BIT(permission) KL_PERMISSION_BIT(permission)

static const uint64_t all_permissions =
#define ROW(name, bit, text) BIT(bit) |
    KL_PERMISSIONS(ROW)
#undef ROW
        0;

static const uint64_t purges = BIT(KL_PERMISSION_VAULT_PURGE) | BIT(KL_PERMISSION_SECRET_PURGE) |
                               BIT(KL_PERMISSION_KEY_PURGE) | BIT(KL_PERMISSION_CERTIFICATE_PURGE);

static uint64_t parse(const char *text)
{
    uint64_t set = 0;

    CHECK_OK(kl_permissions_parse(text, &set));
    return set;
}

/* Every permission except "node" and "none" can be named, and its name grants only that
 * permission. The exception is cluster/admin, which includes cluster/backup. */
TEST(permissions, each_by_name)
{
#define ROW(name, bit, text)                                                                       \
    if (BIT(bit) != 0 && (bit) != KL_PERMISSION_CLUSTER_ADMIN) {                                   \
        CHECK_EQ(parse(text), BIT(bit));                                                           \
    }                                                                                              \
    CHECK_STR(kl_permission_name(bit), text);
    KL_PERMISSIONS(ROW)
#undef ROW
    CHECK_EQ(parse("cluster/admin"),
             BIT(KL_PERMISSION_CLUSTER_ADMIN) | BIT(KL_PERMISSION_CLUSTER_BACKUP));
}

/* A purge permission is granted only by name, never by "*" or a family. */
TEST(permissions, purge_is_never_implied)
{
    static const char *const wide[] = {
        "*",
        "secrets/",
        "secrets/*",
        "keys/",
        "certificates/*",
        "vaults/",
        "vaults/*",
        "cluster/",
        "*, secrets/*, vaults/*, cluster/*, secrets/delete, vaults/delete",
    };

    for (size_t i = 0; i < sizeof wide / sizeof wide[0]; i++) {
        CHECK_EQ(parse(wide[i]) & purges, 0);
    }
    CHECK_EQ(parse("*"), all_permissions & ~purges);
    CHECK_EQ(parse("*,secrets/purge") & purges, BIT(KL_PERMISSION_SECRET_PURGE));
    CHECK_EQ(parse("*,vaults/purge,secrets/purge,keys/purge,certificates/purge"), all_permissions);
}

/* A family such as "secrets/" grants all its permissions except the purge, and none of another
 * family. */
TEST(permissions, families)
{
    uint64_t secrets = parse("secrets/");
    uint64_t vaults = parse("vaults/");
    uint64_t cluster = parse("cluster/");

    CHECK_EQ(secrets, parse("secrets/*"));
    CHECK_EQ(vaults, parse("vaults/*"));
    CHECK_EQ(secrets & vaults, 0);
    CHECK_EQ((secrets | vaults) & cluster, 0);
    CHECK_EQ(secrets | vaults | cluster | parse("keys/") | parse("certificates/") |
                 parse("roles/") | parse("principals/") | parse("subscriptions/"),
             parse("*"));
    CHECK_EQ(cluster, parse("cluster/read, cluster/admin, cluster/backup"));
    CHECK((secrets & BIT(KL_PERMISSION_SECRET_GET)) != 0);
}

/* A permission list may have spaces around its elements and may repeat them. */
TEST(permissions, lists)
{
    CHECK_EQ(parse(" secrets/get ,\tsecrets/list,secrets/get "),
             BIT(KL_PERMISSION_SECRET_GET) | BIT(KL_PERMISSION_SECRET_LIST));
}

/* An invalid permission list is refused and leaves the output unchanged. */
TEST(permissions, refused)
{
    static const char *const bad[] = {
        "",
        " ",
        ",",
        "secrets/get,",
        ",secrets/get",
        "secrets",
        "node",
        "none",
        "secrets/g",
        "secrets/get get",
        "Secrets/get",
        "/",
        "/*",
        "**",
        "*/",
        "*/*",
        "s*",
        "secrets/p*",
        "purge",
        "key/",
        "secrets//",
        "secrets/get/",
        "secrets/get/*",
        "n*",
        "secrets/get;vaults/get",
        "nod",
        "node/",
    };

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        uint64_t set = 12345;

        CHECK_STATUS(kl_permissions_parse(bad[i], &set), KL_INVALID_ARGUMENT);
        CHECK_EQ(set, 12345);
    }
}

static struct kl_principal principal(const char *name, const char *token,
                                     const char *permission_mask)
{
    struct kl_principal p = {.permission_mask = parse(permission_mask)};

    (void)snprintf(p.name, sizeof p.name, "%s", name);
    kl_auth_token_hash(kl_bytes_str(token), p.token_sha256);
    return p;
}

/* The expected SHA-256 digest is from FIPS 180-2, B.1. */
TEST(auth, token_hash_known_answer)
{
    uint8_t want[32];
    uint8_t got[32];

    CHECK_OK(kl_hex_decode("ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad", want,
                           sizeof want));
    kl_auth_token_hash(kl_bytes_str("abc"), got);
    CHECK_MEM(got, want, sizeof want);
}

static enum kl_status authenticate(const struct kl_auth *auth, const char *authorization,
                                   const struct kl_principal **out)
{
    struct kl_bytes token;
    uint8_t digest[32];

    if (!kl_auth_bearer(authorization, &token)) {
        return KL_UNAUTHENTICATED;
    }
    CHECK_OK(kl_auth_digest(auth, token, digest));
    return kl_auth_find(auth, digest, out);
}

/* Each token finds its own principal, first and last included. */
TEST(auth, finds_the_principal)
{
    struct kl_principal table[] = {
        principal("ann", "token-a", "secrets/get"),
        principal("bob", "token-b", "*"),
        principal("eve", "token-c", "secrets/purge"),
    };
    const struct kl_principal *found = NULL;
    struct kl_auth *auth = NULL;

    CHECK_OK(kl_auth_new(table, 3, &auth));
    CHECK_OK(authenticate(auth, "Bearer token-a", &found));
    CHECK_STR(found->name, "ann");
    CHECK_OK(authenticate(auth, "bearer token-b", &found));
    CHECK_STR(found->name, "bob");
    CHECK_OK(authenticate(auth, "BEARER  token-c", &found));
    CHECK_STR(found->name, "eve");
    kl_auth_free(auth);
}

/* An unknown or malformed token is refused and leaves *out unchanged. */
TEST(auth, refuses)
{
    static const char *const bad[] = {
        "",
        "Bearer",
        "Bearer ",
        "token-a",
        "Basic token-a",
        "Bearer token-b",
        "Bearer token-a ",
        "Bearer token-",
        "Bearer token-aa",
        "Bearer\ttoken-a",
        "Bearer token-a\n",
        "Bearertoken-a",
        " Bearer token-a",
        "Bearer token-a,token-a",
    };
    struct kl_principal table[] = {principal("ann", "token-a", "*")};
    const struct kl_principal *found = table;
    struct kl_auth *auth = NULL;
    char longest[KL_TOKEN_MAX + 32];

    CHECK_OK(kl_auth_new(table, 1, &auth));
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        CHECK_STATUS(authenticate(auth, bad[i], &found), KL_UNAUTHENTICATED);
    }
    CHECK_STATUS(authenticate(auth, NULL, &found), KL_UNAUTHENTICATED);
    for (size_t i = 0; i < sizeof longest; i++) {
        longest[i] = 'x';
    }
    memcpy(longest, "Bearer ", 7);
    longest[sizeof longest - 1] = '\0';
    CHECK_STATUS(authenticate(auth, longest, &found), KL_UNAUTHENTICATED);
    CHECK(found == table);
    kl_auth_free(auth);
    CHECK_OK(kl_auth_new(NULL, 0, &auth)); /* An empty table refuses every token. */
    CHECK_STATUS(authenticate(auth, "Bearer token-a", &found), KL_UNAUTHENTICATED);
    kl_auth_free(auth);
}

/* A table with duplicate principals or with a permission that cannot be granted is refused. */
TEST(auth, bad_tables)
{
    struct kl_principal table[] = {
        principal("ann", "token-a", "*"),
        principal("bob", "token-b", "*"),
    };
    struct kl_auth *auth = NULL;

    (void)snprintf(table[1].name, sizeof table[1].name, "ann");
    CHECK_STATUS(kl_auth_new(table, 2, &auth), KL_INVALID_ARGUMENT);
    table[1] = principal("bob", "token-a", "secrets/get");
    CHECK_STATUS(kl_auth_new(table, 2, &auth), KL_INVALID_ARGUMENT);
    /* This principal has an all-zero token digest. */
    table[1] = (struct kl_principal){.name = "bob", .permission_mask = 2};
    CHECK_STATUS(kl_auth_new(table, 2, &auth), KL_INVALID_ARGUMENT);
    table[1] = principal("", "token-b", "*");
    CHECK_STATUS(kl_auth_new(table, 2, &auth), KL_INVALID_ARGUMENT);
    CHECK(auth == NULL);
}

/* A principal has exactly the permissions in its mask, and an anonymous caller has only
 * KL_PERMISSION_NONE. */
TEST(auth, allow)
{
    struct kl_principal p = principal("ann", "token-a", "secrets/get, vaults/purge");

    for (int permission = 0; permission <= KL_PERMISSION_NONE; permission++) {
        bool want = permission == KL_PERMISSION_NONE || permission == KL_PERMISSION_SECRET_GET ||
                    permission == KL_PERMISSION_VAULT_PURGE;

        CHECK_STATUS(kl_auth_allow(&p, (enum kl_permission)permission),
                     want ? KL_OK : KL_FORBIDDEN);
        CHECK_STATUS(kl_auth_allow(NULL, (enum kl_permission)permission),
                     permission == KL_PERMISSION_NONE ? KL_OK : KL_FORBIDDEN);
    }
}

/* The table copies the principals, so later changes to the input do not affect it. */
TEST(auth, copies)
{
    struct kl_principal table[] = {principal("ann", "token-a", "secrets/get")};
    const struct kl_principal *found = NULL;
    struct kl_auth *auth = NULL;

    kl_alloc_fail_at(1);
    CHECK_STATUS(kl_auth_new(table, 1, &auth), KL_NO_MEMORY);
    kl_alloc_fail_at(0);
    CHECK_OK(kl_auth_new(table, 1, &auth));
    table[0].permission_mask = all_permissions;
    CHECK_OK(authenticate(auth, "Bearer token-a", &found));
    CHECK_STATUS(kl_auth_allow(found, KL_PERMISSION_SECRET_SET), KL_FORBIDDEN);
    kl_auth_free(auth);
    kl_auth_free(NULL);
}
