/*
 * Tests with fixed example histories that each kind of violation is counted and makes the drill
 * fail.
 */
#include "tests/drills/drill.h"
#include "tests/lib/test.h"

#include <string.h>

/* What the cluster holds at the end in place of one. */
static const struct drill_version *held;
static size_t held_n;

static size_t versions_held(struct drill *d, const char *name, struct drill_version *out,
                            size_t max)
{
    (void)d;
    CHECK_STR(name, "s0");
    CHECK(held_n <= max);
    memcpy(out, held, held_n * sizeof *out);
    return held_n;
}

static void write_file(const char *path, const char *text)
{
    FILE *f = fopen(path, "w");

    assert_non_null(f);
    CHECK(fprintf(f, "kluis-history 1\n%s", text) > 0);
    CHECK_EQ(fclose(f), 0);
}

#define GARDEN "# garden g0-0 1000 8000000 purged\n"
#define WRITES                                                                                     \
    "1 set s0 1000 2000 ok value=a version=A\n"                                                    \
    "1 set s0 3000 4000 ok value=b version=B\n"

#define STARTS "# start 1000 RPC 1000 2000 OK\n# start 1200 HTTPS 1000 2000 OK\n"
#define PROBES "ready 1000 2000 15\nwest 1000 2000 all is well\n"

static void write_probes(struct drill *d, const char *text)
{
    FILE *f;

    (void)snprintf(d->probes, sizeof d->probes, "%s/probes", test_dir());
    f = fopen(d->probes, "w");
    assert_non_null(f);
    CHECK(fputs(text, f) >= 0);
    CHECK_EQ(fclose(f), 0);
}

/* Measures a drill of ten milliseconds whose clients did this, and judges it. */
static struct drill *measured_sites(const char *west, const char *east,
                                    const struct drill_version *versions, size_t n)
{
    static struct drill d;

    held = versions;
    held_n = n;
    d = (struct drill){.kind = &kl_drills[0], .ended_us = 10000};
    for (unsigned s = 0; s < SITE_CLIENTS; s++) {
        (void)snprintf(d.out[s], sizeof d.out[s], "%s/%s", test_dir(), site_name(s));
        write_file(d.out[s], s == SITE_WEST ? west : east);
    }
    (void)snprintf(d.all, sizeof d.all, "%s/all", test_dir());
    write_probes(&d, PROBES);
    d.cost.digests_equal = d.cost.nodes_good = true;
    drill_measure(&d, versions_held);
    d.passed = drill_judge(&d);
    return &d;
}

static struct drill *measured(const char *west, const struct drill_version *versions, size_t n)
{
    return measured_sites(west, STARTS, versions, n);
}

static const struct drill_version both[] = {{"A", "a"}, {"B", "b"}};

static void check_counts(const struct drill *d, uint64_t lost, uint64_t doubled, uint64_t stale,
                         uint64_t early)
{
    CHECK_EQ(d->cost.lost, lost);
    CHECK_EQ(d->cost.doubled, doubled);
    CHECK_EQ(d->cost.stale, stale);
    CHECK_EQ(d->cost.early, early);
}

TEST(measure, clean_history_passes)
{
    struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN, both, 2);

    check_counts(d, 0, 0, 0, 0);
    CHECK(d->cost.linearizable);
    CHECK_EQ(d->cost.writes, 2);
    CHECK_EQ(d->cost.reads, 1);
    CHECK_EQ(d->cost.purged, 1);
    CHECK_STR(d->why, "");
    CHECK(d->passed);
}

/* An acknowledged write that the cluster does not hold, which no read has missed. */
TEST(measure, lost_write_fails)
{
    struct drill *d =
        measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN, &both[1], 1);

    check_counts(d, 1, 0, 0, 0);
    CHECK(d->cost.linearizable);
    CHECK_STR(d->why, "acknowledged writes lost: 1, at most 0");
    CHECK(!d->passed);
}

/* A restore excuses only the writes between the time that it reached and the new cluster's start. */
TEST(measure, restore_undoes_only_its_period)
{
    static const struct {
        uint64_t from_us, until_us, lost;
    } cases[] = {{2500, 4500, 0}, {4000, 4500, 1}, {2200, 2800, 1}};

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=a version=A\n", both, 1);

        d->cost = (struct drill_cost){.lost = 0};
        d->undone_from_us = cases[i].from_us;
        d->undone_until_us = cases[i].until_us;
        drill_measure(d, versions_held);
        check_counts(d, cases[i].lost, 0, cases[i].lost, 0);
        CHECK_EQ(d->cost.undone, 1 - cases[i].lost);
        CHECK_EQ(d->cost.linearizable, cases[i].lost == 0);
    }
}

/* A write without an answer may be there or not, but once. */
TEST(measure, unknown_write_may_be_absent)
{
    CHECK(measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n"
                          "2 set s0 5000 - unknown value=c\n" GARDEN,
                   both, 2)
              ->passed);
}

TEST(measure, doubled_write_fails)
{
    static const struct drill_version twice[] = {{"A", "a"}, {"B", "b"}, {"C", "a"}};
    struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN, twice, 3);

    check_counts(d, 0, 1, 0, 0);
    CHECK(d->cost.linearizable);
    CHECK_STR(d->why, "writes done twice: 1, at most 0");
    CHECK(!d->passed);
}

/* A value that was replaced before the read began; the checker says so as well. */
TEST(measure, stale_read_fails)
{
    struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=a version=A\n" GARDEN, both, 2);

    check_counts(d, 0, 0, 1, 0);
    CHECK(!d->cost.linearizable);
    CHECK_STR(d->why, "stale reads: 1, at most 0");
    CHECK(!d->passed);
    d = measured(WRITES "1 get s0 5000 6000 NOT_FOUND\n" GARDEN, both, 2);
    check_counts(d, 0, 0, 1, 0);
    CHECK(!d->passed);
}

/* A read beside the write may show either. */
TEST(measure, read_beside_a_write_is_not_stale)
{
    struct drill *d = measured(WRITES "2 get s0 3500 6000 ok value=a version=A\n" GARDEN, both, 2);

    check_counts(d, 0, 0, 0, 0);
    CHECK(d->passed);
}

TEST(measure, early_purge_fails)
{
    struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN
                                      "# garden g0-1 1000 5000 early\n",
                               both, 2);

    check_counts(d, 0, 0, 0, 1);
    CHECK_EQ(d->cost.planted, 2);
    CHECK_STR(d->why, "purges too early: 1, at most 0");
    CHECK(!d->passed);
}

/* What was not watched proves nothing. */
TEST(measure, nothing_watched_fails)
{
    CHECK(!measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n", both, 2)->passed);
    CHECK(!measured(WRITES GARDEN, both, 2)->passed);
}

/* The checker's part: a name that is also deleted, outside of the counts above. */
TEST(measure, history_that_is_not_linearizable_fails)
{
    struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n"
                                      "1 set s1 1000 2000 ok value=x version=X\n"
                                      "1 get s1 3000 4000 NOT_FOUND\n" GARDEN,
                               both, 2);

    check_counts(d, 0, 0, 0, 0);
    CHECK(!d->cost.linearizable);
    CHECK(!d->passed);
}

TEST(measure, maintenance_findings_fail)
{
    struct drill *d = measured(WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN, both, 2);

    d->cost.maintenance.found = (struct ledger_findings){.resurrected = 1, .first = "it is back"};
    CHECK(!drill_judge(d));
    CHECK_STR(d->why, "it is back");
    d->cost.maintenance = (struct maintenance_result){.error = "vault_backups: CORRUPT"};
    CHECK(!drill_judge(d));
    CHECK_STR(d->why, "vault_backups: CORRUPT");
}

#define CLEAN WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN

TEST(measure, services_must_start_with_both_protocols)
{
    CHECK_STR(measured_sites(CLEAN, "# start 1000 RPC 1000 2000 OK\n", both, 2)->why,
              "no service started after the fault: 1, at most 0");
    CHECK_STR(
        measured_sites(CLEAN, STARTS "# start 1200 HTTPS 3000 4000 FORBIDDEN\n", both, 2)->why,
        "services that could not start: 1, at most 0");
    CHECK_STR(measured_sites(CLEAN, STARTS "# start 1000 RPC 3000 7003000 OK\n", both, 2)->why,
              "ms to start a service: 7000, at most 6000");
}

TEST(measure, emergency_read_without_the_setting_fails)
{
    CHECK_STR(measured(CLEAN "# emergency 1 get 7000 8000 OK\n", both, 2)->why,
              "emergency reads without the setting: 1, at most 0");
}

/* Working streams, of this site or of the other, must not hide one that gets no answers. */
TEST(measure, each_stream_has_its_own_outage)
{
    struct drill *d = measured(CLEAN, both, 2);
    char text[SITE_CLIENTS][2048] = {CLEAN, STARTS};

    for (unsigned i = 0; i < SITE_CLIENTS * DRILL_STREAMS - 1; i++) {
        const unsigned site = i / DRILL_STREAMS;
        const unsigned client =
            site * DRILL_CLIENT_NUMBERS + i % DRILL_STREAMS * DRILL_STREAM_NUMBERS + 1;
        const size_t len = strlen(text[site]);

        (void)snprintf(text[site] + len, sizeof text[site] - len,
                       "%u set n%u-1 2900000 3000000 ok value=v%u version=V%u\n"
                       "%u get n%u-1 3000001 3000002 ok value=v%u version=V%u\n",
                       client, i, i, i, client, i, i, i);
    }
    write_file(d->out[SITE_WEST], text[SITE_WEST]);
    write_file(d->out[SITE_EAST], text[SITE_EAST]);
    d->ended_us = 6000000;
    drill_measure(d, versions_held);
    CHECK(!drill_judge(d));
    CHECK_STR(d->why, "ms without writes over HTTPS in the vault of east: 6000, at most 5000");

    d->cost = (struct drill_cost){.digests_equal = true, .nodes_good = true};
    d->apart = 1u << SITE_EAST;
    drill_measure(d, versions_held);
    CHECK_EQ(d->cost.no_writes_ms, 3000);
}

/* Judges a drill of ten seconds with these probes, in which the vaults in the mask are served. */
static struct drill *probed(unsigned vaults, const char *probes)
{
    static uint64_t seconds[] = {1000000, 2000000, 3000000, 4000000, 5000000,
                                 6000000, 7000000, 8000000, 9000000};
    struct drill *d = measured(CLEAN, both, 2);
    struct drill_answers answers[DRILL_VAULTS];

    for (unsigned v = 0; v < DRILL_VAULTS; v++) {
        answers[v] = (struct drill_answers){
            .at_us = seconds,
            .n = (vaults & 1u << v) == 0 ? 0 : sizeof seconds / sizeof seconds[0]};
    }
    d->ended_us = 10000000;
    write_probes(d, probes);
    drill_compare_probes(d, answers, answers);
    d->passed = drill_judge(d);
    return d;
}

/* The same result twice, four seconds apart. */
#define TWICE(probe, text) probe " 1000000 2000000 " text "\n" probe " 6000000 7000000 " text "\n"

TEST(measure, readiness_must_agree_with_the_clients)
{
    CHECK(probed(3, TWICE("ready", "4"))->passed);
    CHECK(probed(0, TWICE("ready", "0 0"))->passed);
    CHECK(probed(1, TWICE("ready", "0 12"))->passed);
    CHECK_STR(probed(3, TWICE("ready", "0 12"))->why,
              "no node was ready while clients were served");
    CHECK_STR(probed(1, TWICE("ready", "0 0"))->why,
              "no node passed /readyz or /emergencyz while a vault was served");
    CHECK_STR(probed(0, TWICE("ready", "4"))->why, "a node was ready while no client was served");
}

TEST(measure, status_must_agree_with_the_clients)
{
    CHECK(probed(3, TWICE("west", "n3 is down; writes go on"))->passed);
    CHECK(probed(1, TWICE("west", "no leader in east: writes wait for one"))->passed);
    CHECK_STR(probed(3, TWICE("east", "no leader in east"))->why,
              "both vaults accepted writes, but the status was: no leader in east");
    CHECK_STR(probed(1, TWICE("west", "all is well"))->why,
              "a vault accepted no writes, but the status was: all is well");
    CHECK(!probed(2, TWICE("west", "n1 is down; writes go on"))->passed);
    CHECK(!probed(3, TWICE("west", ""))->passed);
}

/* A true result ends a disagreement, but only that of its own probe. */
TEST(measure, short_disagreements_pass)
{
    CHECK(probed(3, "west 1000000 2000000 no leader in east\nwest 3000000 4000000 all is well\n"
                    "west 6000000 7000000 no leader in east\n")
              ->passed);
    CHECK(!probed(3, "west 1000000 2000000 no leader in east\neast 3000000 4000000 all is well\n"
                     "west 6000000 7000000 no leader in east\n")
               ->passed);
}

/* A drill without measurements must not be reported as if the cluster had lost data. */
TEST(measure, drill_that_could_not_start_says_so)
{
    static struct drill d;
    char text[512] = "";
    FILE *out = fmemopen(text, sizeof text, "w");
    json_t *json;

    assert_non_null(out);
    d = (struct drill){.kind = &kl_drills[0], .site = &site_compose, .why = "no container"};
    drill_print(&d, out);
    CHECK_EQ(fclose(out), 0);
    CHECK_STR(text, "FAILED leader-killed: the drill could not start, so nothing was measured: "
                    "no container\n");
    json = drill_json(&d);
    CHECK(json_is_false(json_object_get(json, "started")));
    CHECK(json_is_null(json_object_get(json, "linearizable")));
    CHECK(json_is_null(json_object_get(json, "digests_equal")));
    json_decref(json);
}

/* Judges a round with two faults and a minute without service, in which all saw these events. */
static const char *pair_verdict(const char *west, const char *events)
{
    struct drill *d = measured(west, both, 2);
    const char *const histories[] = {d->all, d->out[SITE_WEST], d->out[SITE_EAST]};
    char path[FEED_PATH_LEN];

    for (unsigned i = 0; i < 3 * DRILL_VAULTS; i++) {
        FILE *f = fopen(feed_path(histories[i % 3], i / 3, path), "w");

        assert_non_null(f);
        CHECK(fputs(i / 3 == SITE_WEST ? events : "", f) >= 0);
        CHECK_EQ(fclose(f), 0);
    }
    d->pairs = true;
    d->ended_us = 60000000;
    drill_measure(d, versions_held);
    return drill_judge(d) ? "passed" : d->why;
}

TEST(measure, two_faults_are_judged_by_conditions_and_events)
{
    static const char contest[] = "1 set s0 1 2 ok value=a version=A if=missing\n"
                                  "1 set s0 3 6 ok value=b version=B if=A\n"
                                  "2 set s0 4 5 CONDITION_FAILED value=c if=A\n"
                                  "1 get s0 7 8 ok value=b version=B\n" GARDEN;

    CHECK_STR(pair_verdict(contest, "set s0 A 1\nset s0 B 2\n"), "passed");
    CHECK_STR(pair_verdict(contest, "set s0 B 1\nset s0 A 2\n"),
              "an event follows that of a later change: set s0 A 2");
    CHECK_STR(pair_verdict(WRITES "1 get s0 5000 6000 ok value=b version=B\n" GARDEN,
                           "set s0 A 1\nset s0 B 2\n"),
              "no conditional writes competed: 1, at most 0");
}
