/* Tests the event feed through the dispatcher. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define LIST    "/kluis.v1.Events/List"
#define TEXT(s) ((char *)(uintptr_t)(s))

static struct answer list(struct fix *f, const char *after, uint32_t size)
{
    Kluis__V1__EventListRequest req = KLUIS__V1__EVENT_LIST_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.after = TEXT(after);
    req.page_size = size;
    return call(f, LIST, &req.base);
}

static struct fix *fixture(void)
{
    struct fix *f = fix_new(1);

    fix_raise(f, 0, KL_LEVEL_NEWEST);
    fix_raise(f, 1, KL_LEVEL_NEWEST);
    make_vault(f, "vault", false);
    return f;
}

TEST(events, page_by_page)
{
    static const char *const types[] = {
        "Kluis.VaultCreated", "Microsoft.KeyVault.SecretNewVersionCreated",
        "Microsoft.KeyVault.SecretNewVersionCreated", "Kluis.SecretDeleted"};
    struct fix *f = fixture();
    char versions[2][33];
    char at[100] = "";
    size_t n = 0;
    bool more = true;

    set_secret(f, "vault", "Db", "one", versions[0]);
    set_secret(f, "vault", "Db", "two", versions[1]);
    CHECK_OK(delete_secret(f, "vault", "db"));
    while (more) {
        struct answer a = list(f, at, 1);
        const Kluis__V1__EventListResponse *r = (const void *)a.response;

        CHECK_OK(a.st);
        more = r->more;
        CHECK_EQ(r->n_events, 1);
        CHECK_STR(r->events[0]->type, types[n]);
        if (n != 0) {
            CHECK_STR(r->events[0]->name, "Db"); /* The name keeps its original case. */
            CHECK_STR(r->events[0]->version, versions[n > 1]);
            CHECK_STR(r->events[0]->kind, "secret");
        }
        n++;
        (void)snprintf(at, sizeof at, "%s", r->position);
        answer_free(&a);
    }
    CHECK_EQ(n, 4);
    fix_free(f);
}

/* With `now`, earlier events are skipped, and other vaults' events advance the position without
 * being returned. */
TEST(events, from_now_on)
{
    struct fix *f = fixture();
    Kluis__V1__EventListRequest req = KLUIS__V1__EVENT_LIST_REQUEST__INIT;
    struct answer now;
    struct answer a;
    struct answer b;

    make_vault(f, "other", false);
    req.vault = TEXT("vault");
    req.now = true;
    now = call(f, LIST, &req.base);
    CHECK_OK(now.st);
    CHECK_EQ(((const Kluis__V1__EventListResponse *)(const void *)now.response)->n_events, 0);
    set_secret(f, "other", "a", "v", NULL);
    a = list(f, ((const Kluis__V1__EventListResponse *)(const void *)now.response)->position, 0);
    CHECK_OK(a.st);
    CHECK_EQ(((const Kluis__V1__EventListResponse *)(const void *)a.response)->n_events, 0);
    set_secret(f, "vault", "a", "v", NULL);
    b = list(f, ((const Kluis__V1__EventListResponse *)(const void *)a.response)->position, 0);
    CHECK_OK(b.st);
    CHECK_EQ(((const Kluis__V1__EventListResponse *)(const void *)b.response)->n_events, 1);
    CHECK(strcmp(((const Kluis__V1__EventListResponse *)(const void *)now.response)->position,
                 ((const Kluis__V1__EventListResponse *)(const void *)a.response)->position) != 0);
    answer_free(&now);
    answer_free(&a);
    answer_free(&b);
    fix_free(f);
}

TEST(events, positions_that_are_none)
{
    static const struct {
        const char *after;
        enum kl_status st;
    } cases[] = {
        {"x", KL_INVALID_ARGUMENT},
        {"00000000", KL_INVALID_ARGUMENT},
        {"ffffffff0001-1-1", KL_NOT_FOUND}, /* of another cluster */
        {"ffffffff0001-", KL_NOT_FOUND},
    };
    static const char *const tails[] = {
        "", "-", "5", "5-", "-5", "5-x", "5-1-", "5-4294967296", "99999999999999999999-1", " 5-1"};
    struct fix *f = fixture();
    struct answer a = list(f, "", 1);
    char text[64];

    CHECK_OK(a.st);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct answer bad = list(f, cases[i].after, 1);

        CHECK_STATUS(bad.st, cases[i].st);
        CHECK_STR(bad.reply->fields[0]->field, "after");
        answer_free(&bad);
    }
    for (size_t i = 0; i < sizeof tails / sizeof tails[0]; i++) {
        struct answer bad;

        (void)snprintf(text, sizeof text, "%.13s%s",
                       ((const Kluis__V1__EventListResponse *)(const void *)a.response)->position,
                       tails[i]);
        bad = list(f, text, 1);
        CHECK_STATUS(bad.st, KL_INVALID_ARGUMENT);
        answer_free(&bad);
    }
    answer_free(&a);
    fix_free(f);
}

static struct answer list_as(struct fix *f, const char *after, Kluis__V1__Consistency consistency)
{
    Kluis__V1__EventListRequest req = KLUIS__V1__EVENT_LIST_REQUEST__INIT;
    const struct ask ask = {.method = LIST, .request = &req.base, .consistency = consistency};

    req.vault = TEXT("vault");
    req.after = TEXT(after);
    return fix_ask(f, &ask);
}

/* A stale replica returns a position that is ahead of its log unchanged, while a linearizable read
 * rejects it with NOT_FOUND. */
TEST(events, position_ahead_of_the_log)
{
    struct fix *f = fixture();
    struct answer a = list(f, "", 1);
    char ahead[64];
    char elsewhere[64];

    CHECK_OK(a.st);
    (void)snprintf(ahead, sizeof ahead, "%.13s999999-7",
                   ((const Kluis__V1__EventListResponse *)(const void *)a.response)->position);
    /* a position in another region's group */
    (void)snprintf(elsewhere, sizeof elsewhere, "%.8s0002-1-1", ahead);
    answer_free(&a);
    a = list_as(f, ahead, KLUIS__V1__CONSISTENCY__STALE);
    CHECK_OK(a.st);
    CHECK_STR(((const Kluis__V1__EventListResponse *)(const void *)a.response)->position, ahead);
    answer_free(&a);
    a = list_as(f, ahead, KLUIS__V1__CONSISTENCY__LINEARIZABLE);
    CHECK_STATUS(a.st, KL_NOT_FOUND);
    answer_free(&a);
    a = list(f, elsewhere, 1);
    CHECK_STATUS(a.st, KL_NOT_FOUND);
    answer_free(&a);
    fix_free(f);
}

/* The leader's time steps before the entry that records the step is committed. A rollback in between
 * must learn that the earlier changes bear wrong times. */
TEST(events, reports_a_step_that_is_not_recorded_yet)
{
    const uint64_t lag_ms = 10 * KL_DAY_MS;
    Kluis__V1__StepTimeRequest req = KLUIS__V1__STEP_TIME_REQUEST__INIT;
    const struct ask prepare = {
        .method = "/kluis.v1.Internal/StepTime", .request = &req.base, .from_node = 1};
    struct fix *f = fixture();
    struct answer a;

    atomic_store(&f->lag_ms, lag_ms);
    req.group = 1;
    req.from_ms = kl_clock_wall_ms(&f->clock);
    req.to_ms = kl_clock_wall_ms(&f->calendar);
    a = fix_ask(f, &prepare);
    CHECK_OK(a.st);
    answer_free(&a);

    atomic_store(&f->lag_ms, 0);
    atomic_fetch_add(&f->wall_ahead_ms, lag_ms);
    a = list(f, "", 0);
    CHECK_OK(a.st);
    CHECK_EQ(((const Kluis__V1__EventListResponse *)a.response)->differed_ms, req.to_ms);
    answer_free(&a);
    fix_free(f);
}
