/* Tests listing the versions of an object in creation order, newest first. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/fixture.h"
#include "tests/unit/rpc/fixtures/old_records.h"

#define LIST_VERSIONS "/kluis.v1.Secrets/ListVersions"
#define TEXT(s)       ((char *)(uintptr_t)(s))

enum { N = 25 };

/* Creates n versions one millisecond apart, interleaved with a few versions of another secret. */
static void set_versions(struct fix *f, char ids[][33], size_t n)
{
    for (size_t i = 0; i < n; i++) {
        set_secret(f, "vault", "many", "v", ids[i]);
        set_secret(f, "vault", "other", "v", NULL);
        (void)atomic_fetch_add(&f->wall_ahead_ms, 1);
    }
}

static struct answer list(struct fix *f, const char *vault, uint32_t page_size, const char *token,
                          bool newest_first)
{
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("many");
    req.page_size = page_size;
    req.page_token = TEXT(token);
    req.newest_first = newest_first;
    return call(f, LIST_VERSIONS, &req.base);
}

/* Checks that, for any page size, the list returns each version once, newest first. */
static void check_order(struct fix *f, const char *vault, char ids[][33], size_t n)
{
    for (uint32_t size = 1; size <= n + 1; size++) {
        char token[KL_PAGE_TOKEN_MAX + 1] = "";
        size_t left = n;

        do {
            struct answer a = list(f, vault, size, token, true);
            const Kluis__V1__SecretListVersionsResponse *r = (const void *)a.response;

            CHECK_OK(a.st);
            CHECK(r->newest_first);
            CHECK_EQ(r->n_secrets, size < left ? size : left);
            for (size_t i = 0; i < r->n_secrets; i++) {
                CHECK_STR(r->secrets[i]->version, ids[--left]);
                CHECK_EQ(r->secrets[i]->value.len, 0);
            }
            (void)snprintf(token, sizeof token, "%s", r->next_page_token);
            answer_free(&a);
        } while (token[0] != 0);
        CHECK_EQ(left, 0);
    }
}

/* The order survives a backup, purge and restore. A list without newest_first does not claim to be
 * ordered. */
TEST(newest, first)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    char ids[N + 1][33];
    struct answer a;

    make_vault(f, "vault", false);
    make_vault(f, "copy", false);
    set_versions(f, ids, N);
    check_order(f, "vault", ids, N);
    a = list(f, "vault", 100, "", false);
    CHECK_OK(a.st);
    CHECK(!((Kluis__V1__SecretListVersionsResponse *)a.response)->newest_first);
    CHECK_EQ(((Kluis__V1__SecretListVersionsResponse *)a.response)->n_secrets, N);
    answer_free(&a);
    req.vault = TEXT("vault");
    req.name = TEXT("many");
    a = call(f, "/kluis.v1.Secrets/Backup", &req.base);
    CHECK_OK(a.st);
    restore.vault = TEXT("copy");
    restore.blob = ((Kluis__V1__SecretBackupResponse *)a.response)->blob;
    check_call(f, "/kluis.v1.Secrets/Restore", &restore.base, KL_OK, NULL, NULL);
    answer_free(&a);
    check_order(f, "copy", ids, N);
    set_secret(f, "copy", "many", "v", ids[N]); /* A new version extends the restored order. */
    check_order(f, "copy", ids, N + 1);
    fix_free(f);
}

/* Listing the ten newest versions reads about ten records instead of scanning all versions. */
TEST(newest, cost_what_they_are)
{
    struct fix *f = fix_new(1);
    char ids[N][33];
    struct answer a;

    make_vault(f, "vault", false);
    set_versions(f, ids, N);
    fake_store_watch(f->stores[1], NULL, NULL);
    a = list(f, "vault", 10, "", true);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__SecretListVersionsResponse *)a.response)->n_secrets, 10);
    answer_free(&a);
    CHECK_EQ(fake_store_seen(), 0);
    a = list(f, "vault", 10, "", false);
    answer_free(&a);
    CHECK(fake_store_seen() >= 10); /* Confirm that the fake store does count reads. */
    fix_free(f);
}

/* A list continues correctly while versions are added. Its page tokens work only with the same sort
 * order. */
TEST(newest, tokens)
{
    struct fix *f = fix_new(1);
    char ids[N][33];
    struct answer a;
    struct answer b;
    const char *token;

    make_vault(f, "vault", false);
    set_versions(f, ids, 4);
    a = list(f, "vault", 2, "", true);
    CHECK_OK(a.st);
    token = ((Kluis__V1__SecretListVersionsResponse *)a.response)->next_page_token;
    set_secret(f, "vault", "many", "v", ids[4]);
    b = list(f, "vault", 9, token, true);
    CHECK_OK(b.st);
    CHECK_EQ(((Kluis__V1__SecretListVersionsResponse *)b.response)->n_secrets, 2);
    CHECK_STR(((Kluis__V1__SecretListVersionsResponse *)b.response)->secrets[0]->version, ids[1]);
    answer_free(&b);
    b = list(f, "vault", 9, token, false);
    CHECK_STATUS(b.st, KL_INVALID_ARGUMENT);
    CHECK_STR(b.reply->fields[0]->field, "page_token");
    answer_free(&b);
    answer_free(&a);
    a = list(f, "vault", 2, "", false);
    CHECK_OK(a.st);
    token = ((Kluis__V1__SecretListVersionsResponse *)a.response)->next_page_token;
    b = list(f, "vault", 9, token, true);
    CHECK_STATUS(b.st, KL_INVALID_ARGUMENT);
    CHECK_STR(b.reply->fields[0]->field, "page_token");
    answer_free(&b);
    answer_free(&a);
    fix_free(f);
}

struct search {
    uint8_t id[KL_ID_LEN];
    struct kl_batch removal;
};

static bool remove_version(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct search *s = arg;

    (void)value;
    if (key.len > KL_ID_LEN && memcmp(key.ptr + key.len - KL_ID_LEN, s->id, KL_ID_LEN) == 0) {
        kl_batch_del(&s->removal, key);
    }
    return true;
}

/* A stale read may continue on a replica that lacks the version in the page token. That is not
 * reported as corruption; the caller tries another replica. */
TEST(newest, replica_behind_the_list)
{
    struct fix *f = fix_new(1);
    char ids[N][33];
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    const struct ask stale = {.method = LIST_VERSIONS,
                              .request = &req.base,
                              .consistency = KLUIS__V1__CONSISTENCY__STALE};
    struct search s;
    struct answer a;
    struct answer b;

    make_vault(f, "vault", false);
    set_versions(f, ids, 4);
    a = list(f, "vault", 2, "", true);
    CHECK_OK(a.st);
    CHECK_OK(kl_hex_decode(ids[1], s.id, KL_ID_LEN));
    kl_batch_init(&s.removal, KL_BATCH_MAX);
    CHECK_OK(kl_kv_scan(fake_store_kv(f->stores[1]), NULL, kl_bytes_of("", 0),
                        kl_bytes_of("\xff", 1), remove_version, &s));
    CHECK(s.removal.count != 0);
    CHECK_OK(kl_kv_write(fake_store_kv(f->stores[1]), &s.removal, false));
    kl_batch_done(&s.removal);
    req.vault = TEXT("vault");
    req.name = TEXT("many");
    req.newest_first = true;
    req.page_token = ((Kluis__V1__SecretListVersionsResponse *)a.response)->next_page_token;
    b = fix_ask(f, &stale);
    CHECK_STATUS(b.st, KL_TOO_OLD);
    CHECK_STR(b.reply->fields[0]->field, "page_token");
    answer_free(&b);
    answer_free(&a);
    fix_free(f);
}

/* Versions created before feature level 3 have no recorded order. Only pages that would include
 * them are refused. */
TEST(newest, of_older_versions)
{
    struct fix *f = fix_new_at(1, KL_LEVEL_2);
    char ids[N][33];
    struct answer a;

    old_vault(f, "vault");
    old_vault(f, "single");
    for (size_t i = 0; i < 5; i++) {
        old_secret(f, "vault", "many", ids[i]);
    }
    old_secret(f, "single", "many", ids[N - 1]);
    old_upgrade(f);
    check_order(f, "single", ids + N - 1, 1); /* A single version is trivially in order. */
    a = list(f, "vault", 2, "", true);
    CHECK_STATUS(a.st, KL_UNIMPLEMENTED);
    CHECK_STR(a.reply->fields[0]->field, "newest_first");
    answer_free(&a);
    set_versions(f, ids + 5, 3);
    /* The page can hold the three new versions and the predecessor of the oldest of them. */
    a = list(f, "vault", 4, "", true);
    CHECK_OK(a.st);
    for (size_t i = 0; i < 4; i++) {
        CHECK_STR(((Kluis__V1__SecretListVersionsResponse *)a.response)->secrets[i]->version,
                  ids[7 - i]);
    }
    answer_free(&a);
    a = list(f, "vault", 5, "", true);
    CHECK_STATUS(a.st, KL_UNIMPLEMENTED);
    answer_free(&a);
    fix_free(f);
}
