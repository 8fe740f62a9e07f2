/* Tests how a token's validity, scopes and access policies limit a principal. */
#include "server/auth/jwt.h"
#include "server/identity/authority.h"
#include "tests/unit/rpc/fixtures/certificate_steps.h"
#include "tests/unit/rpc/fixtures/people.h"

#define VAULT                                                                                      \
    "/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee/resourceGroups/shop/providers/"           \
    "Microsoft.KeyVault/vaults/vault"

enum { ASSIGNMENTS = 40 };

static struct fix *with_vault(bool role_based)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    struct fix *f = people_new();

    req.name = TEXT("vault");
    req.resource_group = TEXT("shop");
    req.role_based = role_based;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Create", &req.base));
    return f;
}

static enum kl_status read_secret(struct fix *f, const struct person *p, const char *name)
{
    Kluis__V1__SecretGetRequest req = KLUIS__V1__SECRET_GET_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    return people_status(f, p, "/kluis.v1.Secrets/Get", &req.base);
}

/* A node verifies a token's signature only once, but must compare its times on every call. */
TEST(grants, a_cached_token_expires)
{
    struct fix *f = with_vault(false);
    const struct person p = people_service(f, "app");
    const uint64_t now_ms = kl_clock_wall_ms(&f->clock);
    char version[33];

    set_secret(f, "vault", "db", "value", version);
    people_policy(f, &p, "vault", "get");
    CHECK_OK(read_secret(f, &p, "db"));
    atomic_store(&f->wall_stands_ms, now_ms - KL_TOKEN_LIFE_MS);
    CHECK_STATUS(read_secret(f, &p, "db"), KL_UNAUTHENTICATED);
    atomic_store(&f->wall_stands_ms, now_ms + KL_TOKEN_LIFE_MS / 2);
    CHECK_OK(read_secret(f, &p, "db"));
    atomic_store(&f->wall_stands_ms, now_ms + KL_TOKEN_LIFE_MS + KL_JWT_LEEWAY_MS);
    CHECK_STATUS(read_secret(f, &p, "db"), KL_UNAUTHENTICATED);
    fix_free(f);
}

TEST(grants, many_assignments_keep_their_scopes)
{
    struct fix *f = with_vault(true);
    const struct person p = people_service(f, "app");
    char text[200], id[40];

    for (int i = 0; i < ASSIGNMENTS; i++) {
        (void)snprintf(text, sizeof text, VAULT "/secrets/s%d", 2 * i);
        people_assign(f, &p, "Key Vault Secrets User", text, id);
    }
    for (int i = 0; i < 2 * ASSIGNMENTS; i++) {
        (void)snprintf(text, sizeof text, "s%d", i);
        CHECK_STATUS(read_secret(f, &p, text), i % 2 == 0 ? KL_NOT_FOUND : KL_FORBIDDEN);
    }
    fix_free(f);
}

/* Lets the principal manage issuers, and gives it one permission on keys. */
static void permit(struct fix *f, const struct person *p, const char *on_keys)
{
    Kluis__V1__AccessPolicySetRequest req = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    Kluis__V1__AccessPolicy policy = KLUIS__V1__ACCESS_POLICY__INIT;
    Kluis__V1__AccessPolicy *list[] = {&policy};
    char *keys[] = {TEXT(on_keys)}, *certificates[] = {TEXT("manageissuers")};

    policy.principal_id = TEXT(p->id);
    policy.keys = keys;
    policy.certificates = certificates;
    policy.n_keys = policy.n_certificates = 1;
    req.vault = TEXT("vault");
    req.policies = list;
    req.n_policies = 1;
    CHECK_OK(call_status(f, "/kluis.v1.AccessPolicies/Set", &req.base));
}

TEST(grants, an_access_policy_must_allow_signing_with_a_ca)
{
    Kluis__V1__CertificateCreateRequest ca = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__IssuerSetRequest issuer = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct fix *f = with_vault(false);
    const struct person p = people_service(f, "app");
    char *names[] = {TEXT("web")};

    ca.vault = issuer.vault = TEXT("vault");
    ca.name = issuer.ca = TEXT("root");
    ca.policy = &policy;
    policy.ca = policy.not_exportable = true;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &ca.base));
    issuer.name = TEXT("internal");
    issuer.dns_names = names;
    issuer.n_dns_names = 1;
    issuer.max_lifetime = TEXT("P30D");
    permit(f, &p, "verify");
    CHECK_STATUS(people_status(f, &p, "/kluis.v1.Issuers/Set", &issuer.base), KL_FORBIDDEN);
    permit(f, &p, "sign");
    CHECK_OK(people_status(f, &p, "/kluis.v1.Issuers/Set", &issuer.base));
    fix_free(f);
}
