/* Tests deleting, listing, recovering and purging individual versions through the dispatcher. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/fixture.h"
#include "tests/unit/rpc/fixtures/old_records.h"

#include <sched.h>

#define SECRETS "/kluis.v1.Secrets/"
#define TEXT(s) ((char *)(uintptr_t)(s))

enum { N = 30 };

/* Creates the secret "db" with n versions, and stores their ids in `versions`, oldest first. */
static struct fix *fixture(char versions[][33], size_t n)
{
    struct fix *f = fix_new(1);

    fix_raise(f, 0, KL_LEVEL_NEWEST);
    fix_raise(f, 1, KL_LEVEL_NEWEST);
    make_vault(f, "vault", false);
    allow_version_deletion(f, "vault", true);
    for (size_t i = 0; i < n; i++) {
        set_secret(f, "vault", "db", "v", versions[i]);
    }
    return f;
}

static Kluis__V1__VersionDeleteRequest delete_request(const char *version, uint32_t keep_newest)
{
    Kluis__V1__VersionDeleteRequest req = KLUIS__V1__VERSION_DELETE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.version = TEXT(version);
    req.keep_newest = keep_newest;
    return req;
}

static enum kl_status delete_one(struct fix *f, const char *version)
{
    const Kluis__V1__VersionDeleteRequest req = delete_request(version, 0);

    return call_status(f, SECRETS "DeleteVersion", &req.base);
}

static enum kl_status recover(struct fix *f, const char *version)
{
    Kluis__V1__VersionRecoverRequest req = KLUIS__V1__VERSION_RECOVER_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.version = TEXT(version);
    return call_status(f, SECRETS "RecoverVersion", &req.base);
}

static Kluis__V1__VersionPurgeRequest purge_request(const char *version)
{
    Kluis__V1__VersionPurgeRequest req = KLUIS__V1__VERSION_PURGE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.version = TEXT(version);
    return req;
}

/* Checks that the live versions, newest first, are those at the indexes in `want`. */
static void check_newest(struct fix *f, char versions[][33], const size_t *want, size_t n)
{
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    struct answer a;
    const Kluis__V1__SecretListVersionsResponse *r;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.page_size = 100;
    req.newest_first = true;
    a = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->n_secrets, n);
    for (size_t i = 0; i < n; i++) {
        CHECK_STR(r->secrets[i]->version, versions[want[i]]);
    }
    CHECK_STR(r->next_page_token, "");
    answer_free(&a);
}

static size_t count_deleted(struct fix *f)
{
    Kluis__V1__VersionListDeletedRequest req = KLUIS__V1__VERSION_LIST_DELETED_REQUEST__INIT;
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    size_t n = 0;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.page_size = 7;
    do {
        const Kluis__V1__VersionListDeletedResponse *r;
        struct answer a;

        req.page_token = token;
        a = call(f, SECRETS "ListDeletedVersions", &req.base);
        CHECK_OK(a.st);
        r = (const void *)a.response;
        for (size_t i = 0; i < r->n_versions; i++, n++) {
            CHECK(r->versions[i]->deleted_ms != 0);
            CHECK(r->versions[i]->scheduled_purge_ms > r->versions[i]->deleted_ms);
            CHECK(r->versions[i]->attributes->created_ms != 0);
        }
        (void)snprintf(token, sizeof token, "%s", r->next_page_token);
        answer_free(&a);
    } while (token[0] != 0);
    return n;
}

TEST(versions, there_and_back)
{
    static const size_t all[] = {4, 3, 2, 1, 0};
    static const size_t without[] = {4, 2, 0};
    char versions[5][33], value[8];
    struct fix *f = fixture(versions, 5);
    const Kluis__V1__VersionPurgeRequest purge = purge_request(versions[1]);

    CHECK_OK(delete_one(f, versions[3]));
    CHECK_OK(delete_one(f, versions[1]));
    CHECK_STATUS(get_secret(f, "vault", "db", versions[3], value, sizeof value), KL_NOT_FOUND);
    CHECK_OK(get_secret(f, "vault", "db", versions[2], value, sizeof value));
    check_newest(f, versions, without, 3);
    CHECK_EQ(count_deleted(f), 2);
    CHECK_OK(recover(f, versions[3]));
    CHECK_OK(recover(f, versions[1]));
    check_newest(f, versions, all, 5);
    CHECK_EQ(count_deleted(f), 0);
    CHECK_OK(delete_one(f, versions[3]));
    CHECK_OK(delete_one(f, versions[1]));
    CHECK_OK(call_status(f, SECRETS "PurgeVersion", &purge.base));
    CHECK_STATUS(recover(f, versions[1]), KL_NOT_FOUND);
    check_newest(f, versions, without, 3);
    fix_free(f);
}

TEST(versions, refused)
{
    char versions[3][33];
    struct fix *f = fixture(versions, 3);
    Kluis__V1__VersionDeleteRequest req = delete_request(versions[2], 0);

    check_call(f, SECRETS "DeleteVersion", &req.base, KL_NOT_ALLOWED, "version", "current");
    req = delete_request("00112233445566778899aabbccddeeff", 0);
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_NOT_FOUND, "version", "of this secret");
    req = delete_request("", 0);
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_INVALID_ARGUMENT, "version",
               "exactly one");
    req = delete_request(versions[0], 3);
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_INVALID_ARGUMENT, "version",
               "exactly one");
    req = delete_request("", 100001);
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_INVALID_ARGUMENT, "keep_newest", "100000");
    req = delete_request("xyz", 0);
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_INVALID_ARGUMENT, "version", NULL);
    req = delete_request(versions[0], 0);
    req.name = TEXT("nothing");
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_NOT_FOUND, "name", "no secret");
    allow_version_deletion(f, "vault", false);
    req = delete_request(versions[0], 0);
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_NOT_ALLOWED, "vault", "version_deletion");
    req = delete_request("", 3); /* The call is refused even though there is nothing to delete. */
    check_call(f, SECRETS "DeleteVersion", &req.base, KL_NOT_ALLOWED, "vault", "version_deletion");
    fix_free(f);
}

/* keep_newest deletes the older versions 100 at a time. Retrying a batch deletes no further
 * versions. */
TEST(versions, keep_the_newest)
{
    static char versions[250][33];
    static const size_t want[] = {249, 248, 247};
    struct fix *f = fixture(versions, 250);
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    Kluis__V1__VersionDeleteRequest req = delete_request("", 3);
    size_t deleted = 0;
    unsigned calls = 0;

    CHECK_OK(delete_one(f, versions[100])); /* A version that is already deleted is skipped. */
    do {
        uint8_t id[KL_ID_LEN];
        const struct ask ask = {
            .method = SECRETS "DeleteVersion", .request = &req.base, .request_id = id};

        req.page_token = token;
        draw_id(f, id);
        for (unsigned twice = 0; twice < 2; twice++) {
            struct answer a = fix_ask(f, &ask);
            const Kluis__V1__VersionDeleteResponse *r = (const void *)a.response;

            CHECK_OK(a.st);
            deleted += twice == 0 ? r->count : 0;
            if (twice == 1) {
                (void)snprintf(token, sizeof token, "%s", r->next_page_token);
            }
            answer_free(&a);
        }
        calls++;
    } while (token[0] != 0);
    CHECK_EQ(deleted, 246);
    CHECK_EQ(calls, 4);
    check_newest(f, versions, want, 3);
    CHECK_EQ(count_deleted(f), 247);
    fix_free(f);
}

static struct answer keep_newest(struct fix *f, uint32_t keep, const char *token)
{
    Kluis__V1__VersionDeleteRequest req = delete_request("", keep);

    req.page_token = TEXT(token);
    return call(f, SECRETS "DeleteVersion", &req.base);
}

/* Repeats the deletion until no old versions remain. Returns the number of versions deleted. */
static size_t keep_newest_all(struct fix *f, uint32_t keep)
{
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    size_t n = 0;

    do {
        struct answer a = keep_newest(f, keep, token);
        const Kluis__V1__VersionDeleteResponse *r = (const void *)a.response;

        CHECK_OK(a.st);
        CHECK_EQ(r->count != 0, r->deleted_ms != 0);
        n += r->count;
        (void)snprintf(token, sizeof token, "%s", r->next_page_token);
        answer_free(&a);
    } while (token[0] != 0);
    return n;
}

/* Two concurrent keep_newest deletions both succeed, and each version is deleted once. */
TEST(versions, keep_the_newest_twice_at_once)
{
    static const size_t want[] = {9, 8, 7};
    char versions[10][33];
    struct fix *f = fixture(versions, 10);
    const Kluis__V1__VersionDeleteRequest req = delete_request("", 3);
    const struct ask ask = {.method = SECRETS "DeleteVersion", .request = &req.base};
    struct pending *p[2];
    size_t deleted = 0;

    fake_store_hold(f->stores[1], true);
    p[0] = fix_start(f, &ask);
    p[1] = fix_start(f, &ask);
    while (fake_store_waiting(f->stores[1]) != 2) {
        (void)sched_yield();
    }
    fake_store_hold(f->stores[1], false);
    for (size_t i = 0; i < 2; i++) {
        struct answer a = fix_wait(p[i]);

        CHECK_OK(a.st);
        deleted += ((const Kluis__V1__VersionDeleteResponse *)(const void *)a.response)->count;
        answer_free(&a);
    }
    CHECK_EQ(deleted, 7);
    check_newest(f, versions, want, 3);
    fix_free(f);
}

/* Purging a version also removes its position in the chain. The next batch must work without that
 * position. */
TEST(versions, keep_the_newest_while_they_are_purged)
{
    static char versions[150][33];
    static const size_t want[] = {149, 148, 147};
    struct fix *f = fixture(versions, 150);
    struct answer first = keep_newest(f, 3, "");
    const Kluis__V1__VersionDeleteResponse *r = (const void *)first.response;
    struct answer second;

    CHECK_OK(first.st);
    CHECK_EQ(r->count, 100);
    /* Purge the last versions of the first batch, oldest first. */
    for (size_t i = 47; i < 50; i++) {
        const Kluis__V1__VersionPurgeRequest purge = purge_request(versions[i]);

        CHECK_OK(call_status(f, SECRETS "PurgeVersion", &purge.base));
    }
    second = keep_newest(f, 3, r->next_page_token);
    CHECK_OK(second.st);
    CHECK_EQ(((const Kluis__V1__VersionDeleteResponse *)(const void *)second.response)->count, 47);
    answer_free(&first);
    answer_free(&second);
    check_newest(f, versions, want, 3);
    fix_free(f);
}

/* Versions created before feature level 3 have no recorded order, but are older than all later
 * ones. */
TEST(versions, keep_the_newest_of_old_objects)
{
    static char versions[250][33];
    static const size_t want[] = {249, 248, 247, 246};
    struct fix *f = fix_new_at(1, KL_LEVEL_1);
    struct answer a;

    old_vault(f, "vault");
    for (size_t i = 0; i < 247; i++) {
        old_secret(f, "vault", "db", versions[i]);
    }
    old_upgrade(f);
    allow_version_deletion(f, "vault", true);
    for (size_t i = 247; i < 250; i++) {
        set_secret(f, "vault", "db", "v", versions[i]);
    }
    /* The fifth-newest version cannot be determined, so this call is refused. */
    a = keep_newest(f, 5, "");
    CHECK_STATUS(a.st, KL_UNIMPLEMENTED);
    answer_free(&a);
    CHECK_EQ(keep_newest_all(f, 4), 246);
    check_newest(f, versions, want, 4);
    CHECK_EQ(count_deleted(f), 246);
    CHECK_OK(recover(f, versions[100]));
    CHECK_EQ(keep_newest_all(f, 3), 2);
    check_newest(f, versions, want, 3);
    fix_free(f);
}

/* The order of old versions stays unknown, even if the version that links to them is deleted. */
TEST(versions, newest_of_old_objects)
{
    char versions[6][33];
    struct fix *f = fix_new_at(1, KL_LEVEL_1);
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    Kluis__V1__VersionPurgeRequest purge;

    old_vault(f, "vault");
    for (size_t i = 0; i < 4; i++) {
        old_secret(f, "vault", "db", versions[i]);
    }
    old_upgrade(f);
    allow_version_deletion(f, "vault", true);
    set_secret(f, "vault", "db", "v", versions[4]);
    set_secret(f, "vault", "db", "v", versions[5]);
    CHECK_OK(delete_one(f, versions[3]));
    purge = purge_request(versions[3]);
    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.page_size = 100;
    req.newest_first = true;
    check_call(f, SECRETS "ListVersions", &req.base, KL_UNIMPLEMENTED, "newest_first", NULL);
    CHECK_EQ(count_deleted(f), 1);
    CHECK_OK(call_status(f, SECRETS "PurgeVersion", &purge.base));
    check_call(f, SECRETS "ListVersions", &req.base, KL_UNIMPLEMENTED, "newest_first", NULL);
    CHECK_EQ(count_deleted(f), 0);
    CHECK_EQ(keep_newest_all(f, 2), 3);
    fix_free(f);
}

/* A list ends correctly if its remaining versions were deleted or purged after the previous
 * page. */
TEST(versions, lists_end)
{
    char versions[N][33];
    struct fix *f = fixture(versions, N);
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    struct answer first;
    struct answer second;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.page_size = 10;
    req.newest_first = true;
    first = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(first.st);
    CHECK_EQ(keep_newest_all(f, 5), N - 5);
    req.page_token = ((const Kluis__V1__SecretListVersionsResponse *)(const void *)first.response)
                         ->next_page_token;
    second = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(second.st);
    CHECK_EQ(
        ((const Kluis__V1__SecretListVersionsResponse *)(const void *)second.response)->n_secrets,
        0);
    answer_free(&second);
    /* After these purges, the version at which the next page starts has no position in the
     * chain. */
    for (size_t i = N - 12; i < N - 9; i++) {
        const Kluis__V1__VersionPurgeRequest purge = purge_request(versions[i]);

        CHECK_OK(call_status(f, SECRETS "PurgeVersion", &purge.base));
    }
    check_call(f, SECRETS "ListVersions", &req.base, KL_INVALID_ARGUMENT, "page_token",
               "start the list again");
    answer_free(&first);
    fix_free(f);
}

/* One page skips no more deleted versions than the scan budget allows, so other calls never wait
 * long. */
TEST(versions, lists_pass_many_deleted)
{
    static char versions[KL_LIST_SCAN_MAX + 100][33];
    struct fix *f = fixture(versions, sizeof versions / sizeof versions[0]);
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    const Kluis__V1__SecretListVersionsResponse *r;
    struct answer first;
    struct answer second;

    CHECK_EQ(keep_newest_all(f, 3), KL_LIST_SCAN_MAX + 97);
    CHECK_OK(recover(f, versions[0]));
    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.page_size = 100;
    req.newest_first = true;
    first = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(first.st);
    r = (const void *)first.response;
    CHECK_EQ(r->n_secrets, 3);
    req.page_token = r->next_page_token;
    second = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(second.st);
    r = (const void *)second.response;
    CHECK_EQ(r->n_secrets, 1);
    CHECK_STR(r->secrets[0]->version, versions[0]);
    CHECK_STR(r->next_page_token, "");
    answer_free(&first);
    answer_free(&second);
    CHECK_EQ(keep_newest_all(f, 3), 1);
    fix_free(f);
}

/* A list continues even if the version at which its next page starts has been deleted. */
TEST(versions, lists_continue)
{
    char versions[N][33];
    struct fix *f = fixture(versions, N);
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    struct answer first;
    struct answer second;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    req.page_size = 10;
    req.newest_first = true;
    first = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(first.st);
    CHECK_OK(delete_one(f, versions[N - 11]));
    CHECK_OK(delete_one(f, versions[N - 12]));
    req.page_token = ((const Kluis__V1__SecretListVersionsResponse *)(const void *)first.response)
                         ->next_page_token;
    second = call(f, SECRETS "ListVersions", &req.base);
    CHECK_OK(second.st);
    CHECK_STR(((const Kluis__V1__SecretListVersionsResponse *)(const void *)second.response)
                  ->secrets[0]
                  ->version,
              versions[N - 13]);
    answer_free(&first);
    answer_free(&second);
    fix_free(f);
}
