/*
 * Tests keys through the dispatcher: lifecycle, operations, permissions, and that private keys are
 * never returned.
 */
#include "common/base64.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/pkey/cache.h"
#include "server/crypto/pkey/pkey.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define KEYS    "/kluis.v1.Keys/"
#define TEXT(s) ((char *)(uintptr_t)(s))

static struct fix *with_vault(void)
{
    struct fix *f = fix_new(1);

    fix_raise(f, 1, KL_LEVEL_NEWEST);
    make_vault(f, "vault", false);
    CHECK_OK(kl_pkey_cache_new(&f->nodes[0].view.pkeys));
    return f;
}

static void without(struct fix *f)
{
    struct kl_pkey_cache *cache = f->nodes[0].view.pkeys;

    fix_free(f);
    kl_pkey_cache_free(cache);
}

static Kluis__V1__KeyCreateRequest create_request(const char *name, const char *type)
{
    Kluis__V1__KeyCreateRequest req = KLUIS__V1__KEY_CREATE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.key_type = TEXT(type);
    return req;
}

/* Creates a key and writes its version id to `version`. */
static void create(struct fix *f, const char *name, const char *type, char version[33])
{
    Kluis__V1__KeyCreateRequest req = create_request(name, type);
    struct answer a = call(f, KEYS "Create", &req.base);

    CHECK_OK(a.st);
    (void)snprintf(version, 33, "%s", ((Kluis__V1__KeyCreateResponse *)a.response)->key->version);
    answer_free(&a);
}

static Kluis__V1__KeySignRequest sign_request(const char *name, const char *algorithm,
                                              const uint8_t *digest, size_t n)
{
    Kluis__V1__KeySignRequest req = KLUIS__V1__KEY_SIGN_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.algorithm = TEXT(algorithm);
    req.digest = (ProtobufCBinaryData){n, (uint8_t *)(uintptr_t)digest};
    return req;
}

TEST(keys, create_and_show)
{
    static const struct {
        const char *type, *curve;
        uint32_t size, operations;
    } cases[] = {{"rsa", "", 2048, 6},
                 {"EC", "P-521", 521, 2},
                 {"EC", "SECP256K1", 256, 2},
                 {"oct", "", 256, 4}};
    struct fix *f = with_vault();

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        Kluis__V1__KeyCreateRequest req = create_request("k", cases[i].type);
        Kluis__V1__KeyGetRequest get = KLUIS__V1__KEY_GET_REQUEST__INIT;
        const Kluis__V1__Key *made, *shown;
        struct answer a, b;

        req.curve = TEXT(cases[i].curve);
        a = call(f, KEYS "Create", &req.base);
        CHECK_OK(a.st);
        made = ((Kluis__V1__KeyCreateResponse *)a.response)->key;
        CHECK_EQ(made->key_size, cases[i].size);
        CHECK_EQ(made->n_operations, cases[i].operations);
        CHECK_EQ(made->attributes->enabled, true);
        get.vault = req.vault;
        get.name = req.name;
        b = call(f, KEYS "Get", &get.base);
        CHECK_OK(b.st);
        shown = ((Kluis__V1__KeyGetResponse *)b.response)->key;
        CHECK_STR(shown->version, made->version);
        CHECK(kl_bytes_eq(kl_bytes_of(shown->n.data, shown->n.len),
                          kl_bytes_of(made->n.data, made->n.len)));
        CHECK(kl_bytes_eq(kl_bytes_of(shown->x.data, shown->x.len),
                          kl_bytes_of(made->x.data, made->x.len)));
        if (cases[i].curve[0] != 0) {
            CHECK_EQ(made->x.len, (cases[i].size + 7) / 8);
        }
        answer_free(&a);
        answer_free(&b);
    }
    without(f);
}

/* A signature verifies with the key version named in the Sign response, even after a rotation. */
TEST(keys, sign_rotate_verify)
{
    static const uint8_t digest[32] = {1, 2, 3};
    struct fix *f = with_vault();
    Kluis__V1__KeySignRequest sign = sign_request("k", "ES256", digest, sizeof digest);
    Kluis__V1__KeyVerifyRequest verify = KLUIS__V1__KEY_VERIFY_REQUEST__INIT;
    Kluis__V1__KeyRotateRequest rotate = KLUIS__V1__KEY_ROTATE_REQUEST__INIT;
    const Kluis__V1__KeySignResponse *s;
    struct answer a, b;
    char version[33];

    create(f, "k", "EC", version);
    a = call(f, KEYS "Sign", &sign.base);
    CHECK_OK(a.st);
    s = (const void *)a.response;
    CHECK_STR(s->version, version);
    CHECK_EQ(s->signature.len, 64);
    rotate.vault = sign.vault;
    rotate.name = sign.name;
    b = call(f, KEYS "Rotate", &rotate.base);
    CHECK_OK(b.st);
    CHECK(strcmp(((Kluis__V1__KeyRotateResponse *)b.response)->key->version, version) != 0);
    answer_free(&b);
    verify.vault = sign.vault;
    verify.name = sign.name;
    verify.algorithm = sign.algorithm;
    verify.digest = sign.digest;
    verify.signature = s->signature;
    for (unsigned old = 0; old < 2; old++) {
        verify.version = old ? version : TEXT("");
        b = call(f, KEYS "Verify", &verify.base);
        CHECK_OK(b.st);
        CHECK_EQ(((Kluis__V1__KeyVerifyResponse *)b.response)->valid, old == 1);
        answer_free(&b);
    }
    answer_free(&a);
    CHECK_EQ(kl_pkey_cache_count(f->nodes[0].view.pkeys), 2);
    without(f);
}

static Kluis__V1__KeyCryptRequest crypt_request(const char *name, const char *algorithm,
                                                ProtobufCBinaryData value)
{
    Kluis__V1__KeyCryptRequest req = KLUIS__V1__KEY_CRYPT_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.algorithm = TEXT(algorithm);
    req.value = value;
    return req;
}

TEST(keys, encrypt_and_decrypt)
{
    static const struct {
        const char *type, *algorithm, *seal, *open;
    } cases[] = {{"RSA", "RSA-OAEP-256", "Encrypt", "Decrypt"},
                 {"RSA", "RSA-OAEP", "WrapKey", "UnwrapKey"},
                 {"oct", "A256GCM", "Encrypt", "Decrypt"},
                 {"oct", "A256KW", "WrapKey", "UnwrapKey"}};
    const ProtobufCBinaryData plain = {16, (uint8_t *)(uintptr_t) "sixteen letters!"};
    struct fix *f = with_vault();

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        Kluis__V1__KeyCryptRequest req = crypt_request(cases[i].type, cases[i].algorithm, plain);
        const Kluis__V1__KeyCryptResponse *r;
        char method[64];
        char version[33];
        struct answer a, b;

        create(f, cases[i].type, cases[i].type, version);
        (void)snprintf(method, sizeof method, KEYS "%s", cases[i].seal);
        a = call(f, method, &req.base);
        CHECK_OK(a.st);
        r = (const void *)a.response;
        CHECK_STR(r->version, version);
        req.value = r->value;
        req.iv = r->iv;
        req.tag = r->tag;
        (void)snprintf(method, sizeof method, KEYS "%s", cases[i].open);
        b = call(f, method, &req.base);
        CHECK_OK(b.st);
        r = (const void *)b.response;
        CHECK(kl_bytes_eq(kl_bytes_of(r->value.data, r->value.len), kl_bytes_of(plain.data, 16)));
        answer_free(&a);
        answer_free(&b);
    }
    without(f);
}

static void update(struct fix *f, Kluis__V1__KeyUpdateRequest *up)
{
    up->vault = TEXT("vault");
    up->name = TEXT("k");
    CHECK_OK(call_status(f, KEYS "Update", &up->base));
}

/* A version's operations, dates and enabled flag are enforced, but decryption also works outside
 * the dates. */
TEST(keys, what_a_version_allows)
{
    static const uint8_t digest[32];
    struct fix *f = with_vault();
    Kluis__V1__KeySignRequest sign = sign_request("k", "RS256", digest, sizeof digest);
    Kluis__V1__KeyUpdateRequest up = KLUIS__V1__KEY_UPDATE_REQUEST__INIT;
    Kluis__V1__KeyVerifyRequest verify = KLUIS__V1__KEY_VERIFY_REQUEST__INIT;
    char *operations[] = {TEXT("verify"), TEXT("sign")};
    const uint64_t now_s = f->clock.wall_ms(f->clock.ctx) / 1000;
    char version[33];

    create(f, "k", "RSA", version);
    up.operations = operations;
    up.n_operations = 1;
    update(f, &up);
    check_call(f, KEYS "Sign", &sign.base, KL_NOT_ALLOWED, "operations", NULL);
    up.n_operations = 2;
    up.set_expires = true;
    up.expires_s = now_s - 1000;
    update(f, &up);
    check_call(f, KEYS "Sign", &sign.base, KL_NOT_ALLOWED, "version", NULL);
    verify.vault = sign.vault;
    verify.name = sign.name;
    verify.algorithm = sign.algorithm;
    verify.digest = sign.digest;
    CHECK_OK(call_status(f, KEYS "Verify", &verify.base));
    atomic_store(&f->wall_ahead_ms, UINT64_MAX); /* The node does not know the cluster time. */
    CHECK_EQ(call_status(f, KEYS "Sign", &sign.base), KL_UNAVAILABLE);
    CHECK_OK(call_status(f, KEYS "Verify", &verify.base));
    atomic_store(&f->wall_ahead_ms, 0);
    up.expires_s = 0;
    up.set_not_before = true;
    up.not_before_s = now_s + 1000;
    update(f, &up);
    check_call(f, KEYS "Sign", &sign.base, KL_NOT_ALLOWED, "version", NULL);
    up.not_before_s = 0;
    up.set_enabled = true;
    update(f, &up);
    check_call(f, KEYS "Sign", &sign.base, KL_DISABLED, NULL, NULL);
    check_call(f, KEYS "Verify", &verify.base, KL_DISABLED, NULL, NULL);
    operations[0] = TEXT("derive");
    check_call(f, KEYS "Update", &up.base, KL_INVALID_ARGUMENT, "operations", NULL);
    without(f);
}

/* ---- policies ---- */

static Kluis__V1__KeySetPolicyRequest policy_request(Kluis__V1__RotationPolicy *policy)
{
    Kluis__V1__KeySetPolicyRequest req = KLUIS__V1__KEY_SET_POLICY_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("k");
    req.policy = policy;
    return req;
}

TEST(keys, rotation_policy)
{
    static const struct {
        const char *action, *after, *before, *expires, *field;
    } bad[] = {{"Burn", "P30D", "", "", "actions.action"},
               {"Rotate", "PT3M", "", "", "actions.after_create"},
               {"Rotate", "P6D", "", "", "actions.after_create"},
               {"Rotate", "30 days", "", "", "actions.after_create"},
               {"Rotate", "P30D", "P30D", "", "actions"},
               {"Rotate", "", "", "", "actions"},
               {"Rotate", "P30D", "", "P27D", "expires_after"},
               {"Rotate", "", "P30D", "P30D", "actions.before_expiry"}};
    struct fix *f = with_vault();
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    Kluis__V1__LifetimeAction action = KLUIS__V1__LIFETIME_ACTION__INIT;
    Kluis__V1__LifetimeAction *actions[1] = {&action};
    Kluis__V1__KeySetPolicyRequest set = policy_request(&policy);
    Kluis__V1__KeyGetPolicyRequest get = KLUIS__V1__KEY_GET_POLICY_REQUEST__INIT;
    Kluis__V1__KeyRotateRequest rotate = KLUIS__V1__KEY_ROTATE_REQUEST__INIT;
    const Kluis__V1__RotationPolicy *p;
    char version[33];
    struct answer a;

    create(f, "k", "EC", version);
    policy.actions = actions;
    policy.n_actions = 1;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        action.action = TEXT(bad[i].action);
        action.after_create = TEXT(bad[i].after);
        action.before_expiry = TEXT(bad[i].before);
        policy.expires_after = TEXT(bad[i].expires);
        check_call(f, KEYS "SetPolicy", &set.base, KL_INVALID_ARGUMENT, bad[i].field, NULL);
    }
    action.action = TEXT("rotate");
    action.after_create = TEXT("p3m");
    action.before_expiry = TEXT("");
    policy.expires_after = TEXT("P1Y");
    CHECK_OK(call_status(f, KEYS "SetPolicy", &set.base));
    get.vault = rotate.vault = set.vault;
    get.name = rotate.name = set.name;
    a = call(f, KEYS "GetPolicy", &get.base);
    CHECK_OK(a.st);
    p = ((Kluis__V1__KeyGetPolicyResponse *)a.response)->policy;
    CHECK_EQ(p->n_actions, 1);
    CHECK_STR(p->actions[0]->action, "Rotate");
    CHECK_STR(p->actions[0]->after_create, "P3M");
    CHECK_STR(p->expires_after, "P1Y");
    CHECK(p->created_ms != 0);
    answer_free(&a);
    /* The rotated version gets its expiry from the policy. */
    a = call(f, KEYS "Rotate", &rotate.base);
    CHECK_OK(a.st);
    CHECK(((Kluis__V1__KeyRotateResponse *)a.response)->key->attributes->expires_s != 0);
    answer_free(&a);
    without(f);
}

/* ---- backup ---- */

/* A restore brings back versions, operations and policy. A key backup cannot be restored as a
 * secret. */
TEST(keys, backup_and_restore)
{
    static const uint8_t digest[32] = {9};
    struct fix *f = with_vault();
    Kluis__V1__KeyBackupRequest backup = KLUIS__V1__KEY_BACKUP_REQUEST__INIT;
    Kluis__V1__KeyRestoreRequest restore = KLUIS__V1__KEY_RESTORE_REQUEST__INIT;
    Kluis__V1__KeySignRequest sign = sign_request("k", "ES256", digest, sizeof digest);
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    Kluis__V1__KeySetPolicyRequest set = policy_request(&policy);
    Kluis__V1__KeyGetPolicyRequest get = KLUIS__V1__KEY_GET_POLICY_REQUEST__INIT;
    char first[33], second[33];
    struct answer a, b;

    create(f, "k", "EC", first);
    create(f, "k", "EC", second);
    policy.expires_after = TEXT("P2Y");
    CHECK_OK(call_status(f, KEYS "SetPolicy", &set.base));
    backup.vault = TEXT("vault");
    backup.name = TEXT("k");
    a = call(f, KEYS "Backup", &backup.base);
    CHECK_OK(a.st);
    make_vault(f, "other", false);
    restore.vault = TEXT("other");
    restore.blob = ((Kluis__V1__KeyBackupResponse *)a.response)->blob;
    check_call(f, "/kluis.v1.Secrets/Restore", &restore.base, KL_BLOB_KIND, "blob", NULL);
    b = call(f, KEYS "Restore", &restore.base);
    CHECK_OK(b.st);
    CHECK_EQ(((Kluis__V1__KeyRestoreResponse *)b.response)->version_count, 2);
    CHECK_STR(((Kluis__V1__KeyRestoreResponse *)b.response)->key->version, second);
    answer_free(&b);
    answer_free(&a);
    sign.vault = restore.vault;
    sign.version = first;
    CHECK_OK(call_status(f, KEYS "Sign", &sign.base));
    get.vault = restore.vault;
    get.name = sign.name;
    a = call(f, KEYS "GetPolicy", &get.base);
    CHECK_OK(a.st);
    CHECK_STR(((Kluis__V1__KeyGetPolicyResponse *)a.response)->policy->expires_after, "P2Y");
    answer_free(&a);
    without(f);
}

/* ---- bad input ---- */

TEST(keys, bad_input)
{
    static const uint8_t digest[32];
    struct fix *f = with_vault();
    Kluis__V1__KeyCreateRequest req = create_request("k", "RSA-HSM");
    Kluis__V1__KeyImportRequest import = KLUIS__V1__KEY_IMPORT_REQUEST__INIT;
    Kluis__V1__KeySignRequest sign = sign_request("k", "RS256", digest, sizeof digest);
    char *operations[] = {TEXT("encrypt")};
    char version[33];

    check_call(f, KEYS "Create", &req.base, KL_INVALID_ARGUMENT, "key_type", NULL);
    req.key_type = TEXT("RSA");
    req.key_size = 1024;
    check_call(f, KEYS "Create", &req.base, KL_INVALID_ARGUMENT, "key_size", NULL);
    req = create_request("k", "EC");
    req.curve = TEXT("P-224");
    check_call(f, KEYS "Create", &req.base, KL_INVALID_ARGUMENT, "curve", NULL);
    req.curve = TEXT("");
    req.operations = operations;
    req.n_operations = 1;
    check_call(f, KEYS "Create", &req.base, KL_INVALID_ARGUMENT, "operations", NULL);
    import.vault = TEXT("vault");
    import.name = TEXT("k");
    import.file =
        (ProtobufCBinaryData){26, (uint8_t *)(uintptr_t) "{\"kty\":\"oct\",\"k\":\"AAAA\"}  "};
    check_call(f, KEYS "Import", &import.base, KL_INVALID_ARGUMENT, "k", NULL);
    check_call(f, KEYS "Sign", &sign.base, KL_NOT_FOUND, "name", NULL);
    create(f, "k", "EC", version);
    check_call(f, KEYS "Sign", &sign.base, KL_INVALID_ARGUMENT, "algorithm", NULL);
    sign.algorithm = TEXT("ES256");
    sign.digest.len = 20;
    check_call(f, KEYS "Sign", &sign.base, KL_INVALID_ARGUMENT, "digest", NULL);
    without(f);
}

TEST(keys, random_bytes)
{
    struct fix *f = with_vault();
    Kluis__V1__VaultRandomRequest req = KLUIS__V1__VAULT_RANDOM_REQUEST__INIT;
    struct answer a;

    req.name = TEXT("vault");
    check_call(f, "/kluis.v1.Vaults/Random", &req.base, KL_INVALID_ARGUMENT, "count", NULL);
    req.count = 128;
    a = call(f, "/kluis.v1.Vaults/Random", &req.base);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__VaultRandomResponse *)a.response)->value.len, 128);
    answer_free(&a);
    without(f);
}
