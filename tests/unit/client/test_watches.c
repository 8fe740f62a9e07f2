/* Tests the watches of event feeds against a scripted vault. */
#include "tests/unit/client/fake_vault.h"

struct reports {
    struct kluis_watch *_Atomic to_stop;
    atomic_uint events, missed, failures, recoveries;
};

static void count_report(void *arg, const struct kluis_watch_report *report)
{
    struct reports *r = arg;

    kluis_watch_stop(atomic_exchange(&r->to_stop, NULL));
    r->events += (unsigned)report->events_n;
    r->missed += report->status == KLUIS_OK && report->missed;
    r->failures += report->status != KLUIS_OK && report->missed && report->message[0] != '\0';
    r->recoveries += report->status == KLUIS_OK && report->failures != 0;
}

TEST(watch, reports_events_gaps_and_failures_until_it_is_stopped)
{
    struct fake_vault *v = vault_start();
    struct kluis_client *client = fake_client((struct fake *[]){&v->node}, 1, false);
    const struct kluis_event_filter filter = {"secret", "s1"};
    struct reports r = {.events = 0};
    struct kluis_watch_options o = {
        .size = sizeof o, .filters = &filter, .on_report = count_report, .arg = &r};
    struct kluis_watch *watch = NULL;

    CHECK_EQ(kluis_watch_start(client, "team", &o, &watch), KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_error(), "filters: a watch needs 1 to 256 filters");
    o.filters_n = 1;
    CHECK_EQ(kluis_watch_start(client, "team", &o, &watch), KLUIS_OK);
    AWAIT(r.missed == 1);
    vault_rotate(v, 0);
    vault_rotate(v, 1);
    AWAIT(r.events == 1);
    vault_lose_events(v);
    AWAIT(r.missed == 2 && v->waiting == 1);
    v->feed_status = KL_FORBIDDEN;
    vault_wake(v);
    AWAIT(r.failures != 0);
    v->feed_status = KL_OK;
    AWAIT(r.recoveries == 1 && v->waiting == 1);
    kluis_watch_stop(watch);
    CHECK(fake_cancels(&v->node, 1));

    o.after = "3";
    CHECK_EQ(kluis_watch_start(client, "team", &o, &watch), KLUIS_OK);
    r.to_stop = watch; /* This watch stops itself in its first callback. */
    vault_rotate(v, 1);
    AWAIT(r.events == 2);
    vault_rotate(v, 1);
    o.after = "5";
    CHECK_EQ(kluis_watch_start(client, "team", &o, &watch), KLUIS_OK); /* left to kluis_close() */
    AWAIT(v->waiting == 1);
    kluis_close(client);
    CHECK_EQ(r.events, 2);
    CHECK_EQ(r.missed, 2);
    vault_stop(v);
}
