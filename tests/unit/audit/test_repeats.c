/* Tests the allowances and summaries for the repeated calls of principals. */
#include "server/audit/repeats.h"
#include "server/audit/search.h"
#include "tests/unit/audit/trail_files.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const struct kl_audit_record refused = {.principal = "guest",
                                               .remote = "192.0.2.7:1000",
                                               .method = "/kluis.v1.Secrets/Get",
                                               .subject = "team/db",
                                               .status = "FORBIDDEN",
                                               .repeatable = true};

static struct kl_repeats table = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Returns how many of the calls need their own record. */
static unsigned add(const struct kl_audit_record *record, unsigned calls, uint64_t now_ms)
{
    unsigned own = 0;
    bool wake;

    for (unsigned i = 0; i < calls; i++) {
        own += kl_repeats_add(&table, record, now_ms, &wake);
    }
    return own;
}

static void count(void *arg, struct kl_audit_record *record)
{
    *(unsigned long *)arg += strtoul(record->details->json + strlen("\"repeated\":\""), NULL, 10);
}

/* Returns the number of calls in all summaries, and empties the table. */
static unsigned long take(void)
{
    unsigned long calls = 0;

    kl_repeats_take(&table, count, &calls);
    memset(table.callers, 0, sizeof table.callers);
    return calls;
}

TEST(repeats, the_allowance_returns_slowly)
{
    CHECK_EQ(add(&refused, KL_REPEATS_BURST + 11, 0), KL_REPEATS_BURST + 1);
    CHECK_EQ(add(&refused, 15, UINT64_C(5) * KL_REPEATS_REFILL_MS), 5);
    CHECK_EQ(take(), 20);
}

TEST(repeats, no_summary_hides_a_version_or_a_credential)
{
    for (unsigned login = 0; login < 2; login++) {
        struct kl_audit_record r = refused;
        struct kl_audit_details details[2] = {{.len = 0}, {.len = 0}};

        r.status = "OK";
        r.repeatable = login;
        r.read_only = !login;
        for (unsigned i = 0; i < 2; i++) {
            CHECK(kl_audit_detail(&details[i], login ? "credential_id" : "version",
                                  i == 0 ? "old" : "new", 0));
            r.details = &details[i];
            CHECK_EQ(add(&r, KL_REPEATS_BURST + 10, 0), i == 0 ? KL_REPEATS_BURST + 1 : 1);
        }
        (void)take();
    }
}

TEST(repeats, varied_calls_are_all_counted_in_few_records)
{
    struct kl_audit_record r = refused;
    unsigned own = 0;
    char text[32];

    r.vault_id = r.subject = r.remote = text;
    for (unsigned i = 0; i < 3 * KL_REPEATS_BURST; i++) {
        (void)snprintf(text, sizeof text, "%u", i);
        own += add(&r, 1, 0);
    }
    CHECK_EQ(own, KL_REPEATS_BURST + KL_REPEATS_KINDS_MAX + 1);
    CHECK_EQ(own + take(), 3 * KL_REPEATS_BURST);
}

/* More principals than the table holds all keep their records, and do not displace a busy one. */
TEST(repeats, principals_share_nothing)
{
    struct kl_audit_record r = refused;
    char id[32];

    CHECK_EQ(add(&refused, KL_REPEATS_BURST, 0), KL_REPEATS_BURST);
    r.principal_id = id;
    for (unsigned i = 0; i < 4 * KL_REPEATS_SETS * KL_REPEATS_WAYS; i++) {
        (void)snprintf(id, sizeof id, "%u", i);
        CHECK_EQ(add(&r, 3, 0), 3);
    }
    CHECK_EQ(add(&refused, 3, 0), 1);
    CHECK_EQ(take(), 2);
}

TEST(repeats, a_login_from_a_new_address_has_its_record)
{
    struct kl_audit_record r = refused;

    r.status = "OK";
    CHECK_EQ(add(&r, KL_REPEATS_BURST + 3, 0), KL_REPEATS_BURST + 1);
    r.remote = "192.0.2.8:1000";
    CHECK_EQ(add(&r, 3, 0), 3);
    CHECK_EQ(take(), 2);
}

static bool see(void *arg, const struct kl_audit_found *found)
{
    *(bool *)arg |= strstr(found->record.details, "\"repeated\"") != NULL;
    return true;
}

/* The summary appears without further calls, and a search finds it behind an address's total that
 * has an old time. */
TEST(repeats, a_search_finds_the_summary)
{
    struct kl_audit_record named = refused, anonymous = refused;
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    bool seen = false;
    struct kl_audit_query query;
    struct kl_audit_search search = {.query = &query, .bytes_max = 8192, .see = see, .arg = &seen};

    CHECK(kl_audit_query_read("team", NULL, &query));
    query.filter.since_ms = named.time_ms = 1100000000000;
    trail_path(path);
    o = trail_options(path);
    o.file_max = 16u << 20;
    audit = trail_open(&o);
    kl_audit_sum_up_every(audit, 50);
    for (unsigned i = 0; i < KL_REPEATS_BURST + 100; i++) {
        kl_audit_write(audit, &named);
    }
    for (unsigned waited = 0; waited < 30000 && !seen; waited++) {
        (void)usleep(1000);
        /* Unlike kl_audit_search(), this does not write the summary itself. */
        CHECK_OK(
            kl_trail_search(&(struct kl_trail){.path = path, .renaming = PTHREAD_MUTEX_INITIALIZER},
                            NULL, &search));
        search.place = (struct kl_audit_place){0, 0};
    }
    CHECK(seen);

    anonymous.principal = "";
    anonymous.repeatable = seen = false;
    kl_audit_sum_up_every(audit, KL_AUDIT_REFUSED_MS);
    kl_audit_write(audit, &anonymous);
    anonymous.time_ms = 1000000000000;
    kl_audit_write(audit, &anonymous);
    kl_audit_free(audit);
    audit = trail_open(&o);
    CHECK_OK(kl_audit_search(audit, &search));
    CHECK(seen);
    kl_audit_free(audit);
}
