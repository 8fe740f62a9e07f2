/* Tests the limits on the number and length of secret and vault tags. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define SET     "/kluis.v1.Secrets/Set"
#define UPDATE  "/kluis.v1.Secrets/Update"
#define CREATE  "/kluis.v1.Vaults/Create"
#define TEXT(s) ((char *)(uintptr_t)(s))

enum {
    MOST = 51,
    CHARACTER = 4 /* CHARACTER is the size in bytes of each character in the test tags. */,
    LONGEST = 513 * CHARACTER
};

struct tags {
    Kluis__V1__Tag tags[MOST];
    Kluis__V1__Tag *ptrs[MOST];
    char keys[MOST][LONGEST + 1];
    char value[LONGEST + 1];
};

/* Builds tags whose keys and value have the given lengths in four-byte characters. The keys differ
 * in their last character. */
static struct tags *tags_new(size_t key, size_t value)
{
    struct tags *t = calloc(1, sizeof *t);

    CHECK(t != NULL);
    for (size_t i = 0; i < value; i++) {
        memcpy(t->value + i * CHARACTER, "\xf0\x9f\x94\x91", CHARACTER);
    }
    for (size_t i = 0; i < MOST; i++) {
        for (size_t k = 0; k < key; k++) {
            memcpy(t->keys[i] + k * CHARACTER, "\xf0\x9f\x94\x91", CHARACTER);
        }
        t->keys[i][key * CHARACTER - 1] = (char)(0x80 + i);
        t->tags[i] = (Kluis__V1__Tag)KLUIS__V1__TAG__INIT;
        t->tags[i].key = t->keys[i];
        t->tags[i].value = t->value;
        t->ptrs[i] = &t->tags[i];
    }
    return t;
}

static void check_same(const struct tags *want, size_t n, Kluis__V1__Tag *const *tags,
                       size_t tags_n)
{
    CHECK_EQ(tags_n, n);
    for (size_t i = 0; i < n; i++) {
        CHECK_STR(tags[i]->key, want->keys[i]);
        CHECK_STR(tags[i]->value, want->value);
    }
}

static void check_set(struct fix *f, struct tags *t, size_t n, enum kl_status st, const char *field,
                      const char *limit)
{
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    Kluis__V1__SecretUpdateRequest update = KLUIS__V1__SECRET_UPDATE_REQUEST__INIT;

    set.vault = update.vault = TEXT("vault");
    set.name = update.name = TEXT("db");
    set.tags = update.tags = t->ptrs;
    set.n_tags = update.n_tags = n;
    update.set_tags = true;
    check_call(f, SET, &set.base, st, field, limit);
    check_call(f, UPDATE, &update.base, st, field, limit);
}

static void check_secret(struct fix *f, const char *vault, const struct tags *t, size_t n)
{
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const Kluis__V1__Secret *s;
    struct answer a;

    get.vault = TEXT(vault);
    get.name = TEXT("db");
    a = call(f, "/kluis.v1.Secrets/Get", &get.base);
    CHECK_OK(a.st);
    s = ((Kluis__V1__SecretGetResponse *)a.response)->secret;
    check_same(t, n, s->tags, s->n_tags);
    answer_free(&a);
}

/* A secret accepts 15 tags with keys and values of 512 characters, regardless of their size in
 * bytes. */
TEST(tags, of_secrets)
{
    struct fix *f = fix_new(1);
    struct tags *t = tags_new(512, 512);
    struct tags *long_key = tags_new(513, 512);
    struct tags *long_value = tags_new(512, 513);

    make_vault(f, "vault", false);
    check_set(f, t, 15, KL_OK, NULL, NULL);
    check_secret(f, "vault", t, 15);
    check_set(f, t, 16, KL_INVALID_ARGUMENT, "tags", "at most 15 tags");
    check_set(f, long_key, 1, KL_TOO_LARGE, "tags.key", "1 to 512 characters");
    check_set(f, long_value, 1, KL_TOO_LARGE, "tags.value", "0 to 512 characters");
    check_secret(f, "vault", t, 15);
    free(t);
    free(long_key);
    free(long_value);
    fix_free(f);
}

static void check_create(struct fix *f, struct tags *t, size_t n, enum kl_status st,
                         const char *field, const char *limit)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    req.name = TEXT("vault");
    req.tags = t->ptrs;
    req.n_tags = n;
    check_call(f, CREATE, &req.base, st, field, limit);
}

static void check_update(struct fix *f, struct tags *t, size_t n, enum kl_status st,
                         const char *field, const char *limit)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;

    req.name = TEXT("vault");
    req.set_tags = true;
    req.tags = t->ptrs;
    req.n_tags = n;
    check_call(f, "/kluis.v1.Vaults/Update", &req.base, st, field, limit);
}

static void check_vault(struct fix *f, const struct tags *t, size_t n)
{
    Kluis__V1__VaultGetRequest get = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    const Kluis__V1__Vault *v;
    struct answer a;

    get.name = TEXT("vault");
    a = call(f, "/kluis.v1.Vaults/Get", &get.base);
    CHECK_OK(a.st);
    v = ((Kluis__V1__VaultGetResponse *)a.response)->vault;
    check_same(t, n, v->tags, v->n_tags);
    answer_free(&a);
}

/* A vault accepts 50 tags with keys of 512 characters and values of 256. */
TEST(tags, of_vaults)
{
    struct fix *f = fix_new(1);
    struct tags *t = tags_new(512, 256);
    struct tags *long_key = tags_new(513, 256);
    struct tags *long_value = tags_new(512, 257);

    check_create(f, t, 51, KL_INVALID_ARGUMENT, "tags", "at most 50 tags");
    check_create(f, long_key, 1, KL_TOO_LARGE, "tags.key", "1 to 512 characters");
    check_create(f, long_value, 1, KL_TOO_LARGE, "tags.value", "0 to 256 characters");
    check_create(f, t, 50, KL_OK, NULL, NULL);
    check_vault(f, t, 50);
    check_update(f, t, 51, KL_INVALID_ARGUMENT, "tags", "at most 50 tags");
    check_update(f, long_value, 1, KL_TOO_LARGE, "tags.value", "0 to 256 characters");
    check_vault(f, t, 50);
    check_update(f, t, 49, KL_OK, NULL, NULL);
    check_vault(f, t, 49);
    free(t);
    free(long_key);
    free(long_value);
    fix_free(f);
}

/* The metadata group's level rises first. Creating a vault in a group that has not followed yet
 * must wait and succeed on a retry, because a refusal would be stored permanently. */
TEST(tags, while_levels_rise)
{
    struct fix *f = fix_new_at(1, KL_LEVEL_2);
    struct tags *t = tags_new(1, 1);
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    const uint8_t id[KL_ID_LEN] = {0xb0};
    const struct ask ask = {.method = CREATE, .request = &req.base, .request_id = id};
    struct answer a;

    req.name = TEXT("vault");
    req.tags = t->ptrs;
    req.n_tags = 50;
    fix_raise(f, 0, KL_LEVEL_FLOOR);
    a = fix_ask(f, &ask);
    CHECK_STATUS(a.st, KL_UNAVAILABLE);
    answer_free(&a);
    fix_raise(f, 1, KL_LEVEL_FLOOR);
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    answer_free(&a);
    check_vault(f, t, 50);
    free(t);
    fix_free(f);
}

/* A backup with the largest tags restores completely. */
TEST(tags, in_backups)
{
    struct fix *f = fix_new(2);
    struct tags *t = tags_new(512, 512);
    Kluis__V1__VaultCreateRequest south = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    struct answer a;

    south.name = TEXT("south");
    south.location = TEXT("south");
    make_vault(f, "vault", false);
    check_call(f, CREATE, &south.base, KL_OK, NULL, NULL);
    check_set(f, t, 15, KL_OK, NULL, NULL);
    req.vault = TEXT("vault");
    req.name = TEXT("db");
    a = call(f, "/kluis.v1.Secrets/Backup", &req.base);
    CHECK_OK(a.st);
    restore.vault = TEXT("south");
    restore.blob = ((Kluis__V1__SecretBackupResponse *)a.response)->blob;
    check_call(f, "/kluis.v1.Secrets/Restore", &restore.base, KL_OK, NULL, NULL);
    check_secret(f, "south", t, 15);
    answer_free(&a);
    free(t);
    fix_free(f);
}
