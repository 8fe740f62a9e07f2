/* Decides whether the measurements of a drill are within its limits. */
#include "tests/drills/drill.h"

#include <string.h>

enum {
    FAILOVER_MS = 5000,
    START_MS = 1000, /* The time for a new service's handshakes, login and reads without a fault. */
    DISAGREEMENT_MS = 3000 /* A probe may take this long to notice a fault or its end. */
};

/* Returns the time by which a load balancer's checks extend the drill's limits, or 0. */
static unsigned check_ms(const struct drill *d)
{
    return d->site == NULL ? 0 : d->site->check_ms;
}

static unsigned larger(unsigned a, unsigned b)
{
    return a > b ? a : b;
}

unsigned drill_limit_ms(const struct drill *d, unsigned vault, bool reads)
{
    const struct drill_kind *k = d->kind;

    return larger(reads ? k->no_reads_max_ms : k->no_writes_max_ms,
                  vault == SITE_EAST ? k->east_max_ms : 0) +
           check_ms(d);
}

unsigned drill_start_limit_ms(const struct drill *d)
{
    return larger(drill_limit_ms(d, SITE_EAST, true), FAILOVER_MS + check_ms(d)) + START_MS;
}

/* Returns true, and records the reason, if a measurement exceeds its limit. */
static bool over(struct drill *d, uint64_t found, uint64_t most, const char *what)
{
    if (found > most) {
        (void)snprintf(d->why, sizeof d->why, "%s: %llu, at most %llu", what,
                       (unsigned long long)found, (unsigned long long)most);
    }
    return found > most;
}

static bool judge_maintenance(struct drill *d)
{
    const struct maintenance_result *m = &d->cost.maintenance;

    if (m->found.lost + m->found.doubled + m->found.resurrected == 0 && m->error[0] == 0) {
        return true;
    }
    (void)snprintf(d->why, sizeof d->why, "%s", m->found.first[0] != 0 ? m->found.first : m->error);
    return false;
}

static bool judge_data(struct drill *d)
{
    const struct drill_cost *c = &d->cost;

    return !over(d, c->lost, 0, "acknowledged writes lost") &&
           !over(d, c->doubled, 0, "writes done twice") && !over(d, c->stale, 0, "stale reads") &&
           !over(d, d->kind->emergency ? 0 : c->emergency_reads, 0,
                 "emergency reads without the setting") &&
           !over(d, c->early, 0, "purges too early") &&
           !over(d, !c->linearizable, 0, "history not linearizable") &&
           !over(d, !c->digests_equal, 0, "digests differ") &&
           !over(d, c->planted == 0, 0, "no deleted secrets were watched") &&
           !over(d, c->writes == 0 || c->reads == 0, 0, "no writes or reads were checked") &&
           !over(d, !c->nodes_good, 0, "a node ended by itself");
}

static bool judge_outage(struct drill *d, unsigned stream, bool reads)
{
    const uint64_t *outages = reads ? d->cost.stream_no_reads_ms : d->cost.stream_no_writes_ms;
    const unsigned vault = drill_stream_vault(stream);
    char what[DRILL_TEXT / 2];

    (void)snprintf(what, sizeof what, "ms without %s over %s in the vault of %s",
                   reads ? "reads" : "writes", drill_protocol_name(drill_stream_protocol(stream)),
                   site_name(vault));
    return !over(d, outages[stream], drill_limit_ms(d, vault, reads), what);
}

static bool judge_service(struct drill *d)
{
    const struct drill_cost *c = &d->cost;

    for (unsigned stream = 0; stream < DRILL_STREAMS; stream++) {
        if (!judge_outage(d, stream, false) || !judge_outage(d, stream, true)) {
            return false;
        }
    }
    return !over(d, c->failed_calls, d->kind->failed_max, "failed calls") &&
           !over(d, c->starts[DRILL_RPC] == 0 || c->starts[DRILL_HTTPS] == 0, 0,
                 "no service started after the fault") &&
           !over(d, c->failed_starts, 0, "services that could not start") &&
           !over(d, c->slowest_start_ms, drill_start_limit_ms(d), "ms to start a service");
}

static bool judge_probes(struct drill *d)
{
    const struct drill_cost *c = &d->cost;

    if (c->disagreement_ms > larger(d->kind->disagreement_max_ms, DISAGREEMENT_MS)) {
        (void)snprintf(d->why, sizeof d->why, "%s", c->disagreement);
        return false;
    }
    return !over(d, c->ready_probes == 0 || c->status_probes == 0, 0, "no probes were checked");
}

/* The outage of a round with two faults is reported, but does not fail it. */
static bool judge_pair(struct drill *d)
{
    const struct drill_cost *c = &d->cost;

    if (c->feed.first[0] != 0) {
        memcpy(d->why, c->feed.first, sizeof d->why);
        return false;
    }
    return !over(d, c->conditions_held == 0 || c->conditions_failed == 0, 0,
                 "no conditional writes competed");
}

bool drill_judge(struct drill *d)
{
    return !d->broken && judge_maintenance(d) && judge_data(d) &&
           (d->pairs ? judge_pair(d) : judge_service(d) && judge_probes(d));
}
