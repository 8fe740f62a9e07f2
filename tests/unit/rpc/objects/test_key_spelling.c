/* Tests that the order and spelling of a key's operations and policy are stored. */
#include "server/crypto/backup/blob.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define KEYS    "/kluis.v1.Keys/"
#define TEXT(s) ((char *)(uintptr_t)(s))

static char *reversed[] = {TEXT("verify"), TEXT("sign")};
static char *usual[] = {TEXT("sign"), TEXT("verify")};

static struct fix *with_vault(void)
{
    struct fix *f = fix_new(1);

    make_vault(f, "vault", false);
    return f;
}

/* Checks the key in an answer. The responses of Create and Update have the same layout. */
static void check_key(struct answer a, const char *first_operation, bool curve_alias)
{
    const Kluis__V1__Key *key;

    CHECK_OK(a.st);
    key = ((const Kluis__V1__KeyCreateResponse *)a.response)->key;
    CHECK_EQ(key->n_operations, 2);
    CHECK_STR(key->operations[0], first_operation);
    CHECK_STR(key->curve, "P-256K");
    CHECK_EQ(key->curve_alias, curve_alias);
    answer_free(&a);
}

static struct answer create(struct fix *f, const char *curve, char **operations)
{
    Kluis__V1__KeyCreateRequest req = KLUIS__V1__KEY_CREATE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("k");
    req.key_type = TEXT("EC");
    req.curve = TEXT(curve);
    req.operations = operations;
    req.n_operations = 2;
    return call(f, KEYS "Create", &req.base);
}

static struct answer update(struct fix *f, char **operations)
{
    Kluis__V1__KeyUpdateRequest req = KLUIS__V1__KEY_UPDATE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("k");
    req.operations = operations;
    req.n_operations = 2;
    return call(f, KEYS "Update", &req.base);
}

static void check_expiry(struct fix *f, const char *written, const char *read)
{
    Kluis__V1__KeySetPolicyRequest req = KLUIS__V1__KEY_SET_POLICY_REQUEST__INIT;
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    struct answer a;

    policy.expires_after = TEXT(written);
    req.vault = TEXT("vault");
    req.name = TEXT("k");
    req.policy = &policy;
    a = call(f, KEYS "SetPolicy", &req.base);
    CHECK_OK(a.st);
    CHECK_STR(((Kluis__V1__KeySetPolicyResponse *)a.response)->policy->expires_after, read);
    answer_free(&a);
}

static uint32_t backup_format(struct fix *f)
{
    Kluis__V1__KeyBackupRequest req = KLUIS__V1__KEY_BACKUP_REQUEST__INIT;
    const Kluis__V1__KeyBackupResponse *r;
    struct kl_blob_head head;
    struct answer a;

    req.vault = TEXT("vault");
    req.name = TEXT("k");
    a = call(f, KEYS "Backup", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_OK(kl_blob_peek(kl_bytes_of(r->blob.data, r->blob.len), &head));
    answer_free(&a);
    return head.format;
}

TEST(key_spelling, is_kept)
{
    struct fix *f = with_vault();

    check_key(create(f, "P-256K", usual), "sign", false);
    check_expiry(f, "P1Y", "P1Y");
    check_key(update(f, reversed), "verify", false);
    check_key(update(f, usual), "sign", false);
    check_expiry(f, "P12M", "P12M");
    check_expiry(f, "P1Y", "P1Y");
    check_key(create(f, "SECP256K1", usual), "sign", true);
    CHECK_EQ(backup_format(f), 4);
    fix_free(f);
}
