/* Writes drill results as text, as JSON, and as an HTML page with a chart for each drill. */
#include "tests/drills/drill.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { LANE = 46, TOP = 14, SCALE_S = 5 };
static constexpr int WIDTH = 900;
static constexpr int LEFT = 90;

static void print_maintenance(const struct maintenance_result *m, FILE *out)
{
    (void)fprintf(out, "  maintenance:");
    for (unsigned job = 0; job < MAINTENANCE_JOBS; job++) {
        (void)fprintf(out, " %s=%llu", maintenance_job_name((enum maintenance_job)job),
                      (unsigned long long)m->done[job]);
    }
    (void)fprintf(out,
                  " backup_key_rotations=%llu interrupted=%llu\n"
                  "  ledger: %llu secrets purged, %llu resurrected, %llu lost, %llu doubled\n",
                  (unsigned long long)m->backup_keys_rotated, (unsigned long long)m->interrupted,
                  (unsigned long long)m->secrets_purged, (unsigned long long)m->found.resurrected,
                  (unsigned long long)m->found.lost, (unsigned long long)m->found.doubled);
}

static void print_service(const struct drill *d, FILE *out)
{
    const struct drill_cost *c = &d->cost;

    (void)fprintf(out, "  longest write outage: %llu ms; longest read outage: %llu ms\n",
                  (unsigned long long)c->no_writes_ms, (unsigned long long)c->no_reads_ms);
    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        const unsigned vault = drill_stream_vault(i);

        (void)fprintf(
            out, "    vault of %s, %-5s  writes %5llu ms (limit %u), reads %5llu ms (limit %u)\n",
            site_name(vault), drill_protocol_name(drill_stream_protocol(i)),
            (unsigned long long)c->stream_no_writes_ms[i], drill_limit_ms(d, vault, false),
            (unsigned long long)c->stream_no_reads_ms[i], drill_limit_ms(d, vault, true));
    }
    (void)fprintf(
        out,
        "  services started: %llu over RPC, %llu over HTTPS, %llu failed; slowest: %llu ms "
        "(limit %u)\n  probes: %llu of /readyz, %llu of the status; emergency reads: %llu\n",
        (unsigned long long)c->starts[DRILL_RPC], (unsigned long long)c->starts[DRILL_HTTPS],
        (unsigned long long)c->failed_starts, (unsigned long long)c->slowest_start_ms,
        drill_start_limit_ms(d), (unsigned long long)c->ready_probes,
        (unsigned long long)c->status_probes, (unsigned long long)c->emergency_reads);
    if (c->disagreement_ms != 0) {
        (void)fprintf(out, "  longest disagreement, %llu ms: %s\n",
                      (unsigned long long)c->disagreement_ms, c->disagreement);
    }
}

void drill_print(const struct drill *d, FILE *out)
{
    const struct drill_cost *c = &d->cost;

    if (!d->measured) {
        (void)fprintf(out, "FAILED %s: the drill could not %s, so nothing was measured: %s\n",
                      d->kind->name, d->started ? "finish" : "start", d->why);
        (void)fflush(out);
        return;
    }
    (void)fprintf(out, "%s %s%s%s\n", d->passed ? "PASSED" : "FAILED", d->kind->name,
                  d->passed ? "" : ": ", d->passed ? "" : d->why);
    print_service(d, out);
    (void)fprintf(
        out,
        "  writes: %llu, lost: %llu, duplicated: %llu; reads: %llu, stale: %llu\n"
        "  purges on time: %llu, too early: %llu; failed calls: %llu; history %s; digests %s\n",
        (unsigned long long)c->writes, (unsigned long long)c->lost, (unsigned long long)c->doubled,
        (unsigned long long)c->reads, (unsigned long long)c->stale, (unsigned long long)c->purged,
        (unsigned long long)c->early, (unsigned long long)c->failed_calls,
        c->linearizable ? "linearizable" : "NOT LINEARIZABLE",
        c->digests_equal ? "equal" : "DIFFER");
    if (d->kind->restores) {
        (void)fprintf(out, "  missing writes from after the restored time: %llu\n",
                      (unsigned long long)c->undone);
    }
    if (c->maintenance.ran) {
        print_maintenance(&c->maintenance, out);
    }
    if (c->first_failure[0] != 0) {
        (void)fprintf(out, "  first failed call: %s\n", c->first_failure);
    }
    if (c->violation[0] != 0) {
        (void)fprintf(out, "  %s\n", c->violation);
    }
    (void)fflush(out);
}

/* ---- rounds with two faults ---- */

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static uint64_t outage_ms(const struct drill *d)
{
    return larger(d->cost.no_writes_ms, d->cost.no_reads_ms);
}

static uint64_t protocol_outage_ms(const struct drill *d, enum drill_protocol protocol)
{
    uint64_t ms = 0;

    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        if (drill_stream_protocol(i) == protocol) {
            ms = larger(ms, larger(d->cost.stream_no_writes_ms[i], d->cost.stream_no_reads_ms[i]));
        }
    }
    return ms;
}

static uint64_t no_majority_ms(const struct drill *d)
{
    uint64_t us = 0;

    for (size_t i = 0; i < d->phases_n; i++) {
        const uint64_t until_us = i + 1 < d->phases_n ? d->phases[i + 1].from_us : d->ended_us;

        us += d->phases[i].majority ? 0 : until_us - d->phases[i].from_us;
    }
    return us / 1000;
}

static double seconds(uint64_t ms)
{
    return (double)ms / 1000;
}

void drill_print_round(const struct drill *d, FILE *out)
{
    struct timespec t;
    struct tm utc;

    (void)clock_gettime(CLOCK_REALTIME, &t);
    t.tv_sec -= (time_t)((harness_now_us() - d->fault_us) / 1000000);
    (void)gmtime_r(&t.tv_sec, &utc);
    (void)fprintf(out, "%02d:%02d:%02d %3u %-33s seed %llu: ", utc.tm_hour, utc.tm_min, utc.tm_sec,
                  d->round, d->kind->name, (unsigned long long)d->seed);
    if (d->measured) {
        (void)fprintf(
            out,
            "outage %4.1f s (RPC %4.1f, HTTPS %4.1f), no majority %2.0f s, recovery %2.0f s, %s",
            seconds(outage_ms(d)), seconds(protocol_outage_ms(d, DRILL_RPC)),
            seconds(protocol_outage_ms(d, DRILL_HTTPS)), seconds(no_majority_ms(d)),
            seconds(d->cost.recovery_ms), outage_ms(d) > DRILL_TARGET_MS ? "OVER TARGET, " : "");
    }
    (void)fprintf(out, "%s%s\n", d->passed ? "passed" : "FAILED: ", d->why);
    (void)fflush(out);
}

static void print_totals(const struct soak *s)
{
    unsigned long long writes = 0, reads = 0, held = 0, refused = 0, events = 0, dns = 0;
    unsigned long long lost = 0, doubled = 0, purged = 0, revived = 0;

    for (unsigned i = 0; i < s->rounds_n; i++) {
        const struct drill_cost *c = &s->rounds[i].cost;

        writes += c->writes;
        reads += c->reads;
        held += c->conditions_held;
        refused += c->conditions_failed;
        events += c->feed.events;
        dns += c->dns_failures;
        lost += c->lost + c->maintenance.found.lost;
        doubled += c->doubled + c->maintenance.found.doubled;
        purged += c->maintenance.secrets_purged;
        revived += c->maintenance.found.resurrected;
    }
    printf("writes: %llu, lost: %llu, doubled: %llu; purged from the ledger: %llu, revived: %llu\n"
           "reads: %llu; conditional writes: %llu won, %llu refused; events: %llu; failed DNS "
           "queries: %llu\n",
           writes, lost, doubled, purged, revived, reads, held, refused, events, dns);
}

void drill_print_rounds(const struct soak *s)
{
    uint64_t outages[SOAK_ROUNDS_MAX];
    const struct drill *worst = NULL;
    uint64_t rpc_ms = 0;
    unsigned n = 0;
    unsigned over = 0;

    for (const struct drill *d = s->rounds; d < s->rounds + s->rounds_n; d++) {
        if (d->measured) {
            outages[n++] = outage_ms(d);
            over += outage_ms(d) > DRILL_TARGET_MS;
            rpc_ms = larger(rpc_ms, protocol_outage_ms(d, DRILL_RPC));
            worst = worst == NULL || outage_ms(d) > outage_ms(worst) ? d : worst;
        }
    }
    if (worst == NULL) {
        return;
    }
    qsort(outages, n, sizeof *outages, drill_compare_u64);
    print_totals(s);
    printf("longest time without service while a majority existed: %.1f s (round %u, %s)\n"
           "over RPC: %.1f s; median of %u rounds: %.1f s; above the target of %d s: %u rounds\n",
           seconds(outage_ms(worst)), worst->round, worst->kind->name, seconds(rpc_ms), n,
           seconds(outages[n / 2]), DRILL_TARGET_MS / 1000, over);
}

/* ---- JSON ---- */

static void put(json_t *to, const char *key, json_t *value)
{
    if (json_object_set_new(to, key, value) != 0) {
        (void)fprintf(stderr, "drill: out of memory\n");
        exit(1);
    }
}

static json_t *number(uint64_t n)
{
    return json_integer((json_int_t)n);
}

static json_t *curve_json(const struct drill *d, const uint16_t *slots)
{
    size_t n = (size_t)((d->ended_us - d->begun_us) / 1000u / DRILL_SLOT_MS) + 1;
    json_t *list = json_array();

    for (size_t i = 0; i < n && i < DRILL_SLOTS_MAX; i++) {
        (void)json_array_append_new(list, json_integer(slots[i]));
    }
    return list;
}

static json_t *timeline_json(const struct drill *d)
{
    json_t *list = json_array();

    for (size_t i = 0; i < d->events_n; i++) {
        json_t *e = json_object();

        put(e, "ms", number((d->events[i].at_us - d->begun_us) / 1000));
        put(e, "event", json_string(d->events[i].text));
        (void)json_array_append_new(list, e);
    }
    return list;
}

static json_t *maintenance_json(const struct maintenance_result *m)
{
    json_t *o = json_object();

    for (unsigned job = 0; job < MAINTENANCE_JOBS; job++) {
        put(o, maintenance_job_name((enum maintenance_job)job), number(m->done[job]));
    }
    put(o, "backup_key_rotations", number(m->backup_keys_rotated));
    put(o, "interrupted", number(m->interrupted));
    put(o, "secrets_purged", number(m->secrets_purged));
    put(o, "secrets_resurrected", number(m->found.resurrected));
    put(o, "secrets_lost", number(m->found.lost));
    put(o, "secrets_doubled", number(m->found.doubled));
    return o;
}

static json_t *streams_json(const struct drill *d)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        const unsigned vault = drill_stream_vault(i);
        json_t *o = json_object();

        put(o, "vault", json_string(site_name(vault)));
        put(o, "protocol", json_string(drill_protocol_name(drill_stream_protocol(i))));
        put(o, "no_writes_ms", number(d->cost.stream_no_writes_ms[i]));
        put(o, "no_writes_max_ms", number(drill_limit_ms(d, vault, false)));
        put(o, "no_reads_ms", number(d->cost.stream_no_reads_ms[i]));
        put(o, "no_reads_max_ms", number(drill_limit_ms(d, vault, true)));
        (void)json_array_append_new(list, o);
    }
    return list;
}

static json_t *pair_json(const struct drill *d)
{
    json_t *o = json_object();

    put(o, "seed", number(d->seed));
    put(o, "outage_ms", number(outage_ms(d)));
    put(o, "no_majority_ms", number(no_majority_ms(d)));
    put(o, "recovery_ms", number(d->cost.recovery_ms));
    put(o, "conditions_held", number(d->cost.conditions_held));
    put(o, "conditions_failed", number(d->cost.conditions_failed));
    put(o, "events", number(d->cost.feed.events));
    put(o, "dns_failures", number(d->cost.dns_failures));
    return o;
}

json_t *drill_json(const struct drill *d)
{
    const struct drill_cost *c = &d->cost;
    json_t *o = json_object();
    json_t *curves = json_object();

    put(o, "name", json_string(d->kind->name));
    put(o, "what", json_string(d->kind->what));
    put(o, "sites", json_string(d->site->name));
    put(o, "site_delay_ms", number(d->delay_ms));
    put(o, "passed", json_boolean(d->passed));
    put(o, "started", json_boolean(d->started));
    put(o, "measured", json_boolean(d->measured));
    put(o, "why_not", json_string(d->why));
    put(o, "duration_ms", number((d->ended_us - d->begun_us) / 1000));
    put(o, "fault_ms", number((d->fault_us - d->begun_us) / 1000));
    put(o, "no_writes_ms", number(c->no_writes_ms));
    put(o, "no_writes_max_ms", number(drill_limit_ms(d, SITE_EAST, false)));
    put(o, "no_reads_ms", number(c->no_reads_ms));
    put(o, "no_reads_max_ms", number(drill_limit_ms(d, SITE_EAST, true)));
    put(o, "streams", streams_json(d));
    put(o, "starts", number(c->starts[DRILL_RPC] + c->starts[DRILL_HTTPS]));
    put(o, "failed_starts", number(c->failed_starts));
    put(o, "slowest_start_ms", number(c->slowest_start_ms));
    put(o, "emergency_reads", number(c->emergency_reads));
    put(o, "disagreement_ms", number(c->disagreement_ms));
    put(o, "disagreement", json_string(c->disagreement));
    put(o, "writes", number(c->writes));
    put(o, "reads", number(c->reads));
    put(o, "writes_lost", number(c->lost));
    put(o, "writes_undone", number(c->undone));
    put(o, "writes_doubled", number(c->doubled));
    put(o, "stale_reads", number(c->stale));
    put(o, "purges_too_early", number(c->early));
    put(o, "purges_in_time", number(c->purged));
    put(o, "failed_calls", number(c->failed_calls));
    put(o, "first_failed_call", json_string(c->first_failure));
    put(o, "linearizable", d->measured ? json_boolean(c->linearizable) : json_null());
    put(o, "violation", json_string(c->violation));
    put(o, "digests_equal", d->measured ? json_boolean(c->digests_equal) : json_null());
    if (c->maintenance.ran) {
        put(o, "maintenance", maintenance_json(&c->maintenance));
    }
    if (d->pairs) {
        put(o, "pair", pair_json(d));
    }
    put(o, "timeline", timeline_json(d));
    put(o, "slot_ms", number(DRILL_SLOT_MS));
    for (unsigned s = 0; s < SITE_CLIENTS; s++) {
        json_t *site = json_object();
        json_t *vaults = json_object();

        for (unsigned v = 0; v < DRILL_VAULTS; v++) {
            put(vaults, site_name(v), curve_json(d, d->curves[s].writes_by_vault[v]));
        }
        put(site, "writes_by_vault", vaults);
        put(site, "writes", curve_json(d, d->curves[s].writes));
        put(site, "reads", curve_json(d, d->curves[s].reads));
        put(curves, site_name(s), site);
    }
    put(o, "answered", curves);
    return o;
}

json_t *drill_memory(const struct soak *s, bool *grows)
{
    json_t *o = json_object();
    json_t *nodes = json_array();

    *grows = false;
    printf("memory (RssAnon in MiB, the highest of each window) over the last cluster: %zu drills\n"
           "  node   first  early   late  growth in a process, MiB per minute\n",
           s->samples_n);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        struct memory_report r = memory_judge(s->samples[n], s->samples_n);
        json_t *node = json_object();
        json_t *samples = json_array();

        *grows = *grows || r.verdict == MEMORY_GROWS;
        printf("  n%u    %6.1f %6.1f %6.1f  %+.2f over %.1f min  memory %s\n", n + 1,
               (double)r.first_kib / 1024, (double)r.early_kib / 1024, (double)r.late_kib / 1024,
               (double)r.growth_kib_per_min / 1024, (double)r.growth_over_ms / 60000,
               memory_verdict_name(r.verdict));
        put(node, "first_kib", number(r.first_kib));
        put(node, "early_kib", number(r.early_kib));
        put(node, "late_kib", number(r.late_kib));
        put(node, "growth_kib_per_min", json_integer(r.growth_kib_per_min));
        put(node, "growth_over_ms", number(r.growth_over_ms));
        put(node, "verdict", json_string(memory_verdict_name(r.verdict)));
        for (size_t i = 0; i < s->samples_n; i++) {
            const struct memory_sample *m = &s->samples[n][i];

            (void)json_array_append_new(
                samples,
                json_pack("{sIsIsIsI}", "ms", (json_int_t)(m->at_ms - s->samples[n][0].at_ms),
                          "age_ms", (json_int_t)m->age_ms, "anon_kib", (json_int_t)m->anon_kib,
                          "rss_kib", (json_int_t)m->rss_kib));
        }
        put(node, "samples", samples);
        (void)json_array_append_new(nodes, node);
    }
    put(o, "rule", json_string("tests/drills/memory.h"));
    put(o, "nodes", nodes);
    put(o, "grows", json_boolean(*grows));
    return o;
}

/* ---- the page ---- */

static void escaped(FILE *f, const char *text)
{
    for (; text != NULL && *text != 0; text++) {
        switch (*text) {
        case '<':
            (void)fputs("&lt;", f);
            break;
        case '>':
            (void)fputs("&gt;", f);
            break;
        case '&':
            (void)fputs("&amp;", f);
            break;
        case '"':
            (void)fputs("&quot;", f);
            break;
        default:
            (void)fputc(*text, f);
        }
    }
}

static double integer(const json_t *o, const char *key)
{
    return (double)json_integer_value(json_object_get(o, key));
}

static const char *text(const json_t *o, const char *key)
{
    const char *s = json_string_value(json_object_get(o, key));

    return s == NULL ? "" : s;
}

/* A bar for each slot: how many were answered in it. */
static void lane(FILE *f, const json_t *slots, double slot_ms, double total_ms, unsigned y,
                 const char *label, const char *color)
{
    size_t n = json_array_size(slots);
    json_int_t most = 1;

    for (size_t i = 0; i < n; i++) {
        json_int_t v = json_integer_value(json_array_get(slots, i));

        most = v > most ? v : most;
    }
    (void)fprintf(f, "<text x='0' y='%u'>%s</text><path fill='%s' d='", y + LANE / 2, label, color);
    for (size_t i = 0; i < n; i++) {
        json_int_t v = json_integer_value(json_array_get(slots, i));
        double h = (double)v * (LANE - 6) / (double)most;

        if (v != 0) {
            (void)fprintf(f, "M%.1f %uv%.1fh%.2fv%.1fz",
                          LEFT + (double)i * slot_ms / total_ms * WIDTH, y + LANE, -h,
                          slot_ms / total_ms * WIDTH, h);
        }
    }
    (void)fprintf(f, "'/><path stroke='#888' d='M%d %uh%d'/>\n", LEFT, y + LANE, WIDTH);
}

static void picture(FILE *f, const json_t *d)
{
    static const struct {
        const char *site, *kind, *label, *color;
    } lanes[] = {
        {"west", "writes", "west writes", "#2a6f97"},
        {"west", "reads", "west reads", "#89c2d9"},
        {"east", "writes", "east writes", "#2d6a4f"},
        {"east", "reads", "east reads", "#95d5b2"},
    };
    const json_t *answered = json_object_get(d, "answered");
    const json_t *timeline = json_object_get(d, "timeline");
    double total = integer(d, "duration_ms") + 1;
    unsigned bottom = TOP + 4 * LANE;

    (void)fprintf(f, "<svg viewBox='0 0 %d %u' role='img'>\n", LEFT + WIDTH + 10, bottom + 20);
    for (unsigned i = 0; i < 4; i++) {
        lane(f, json_object_get(json_object_get(answered, lanes[i].site), lanes[i].kind),
             integer(d, "slot_ms"), total, TOP + i * LANE, lanes[i].label, lanes[i].color);
    }
    for (unsigned s = 0; s * 1000.0 < total; s += SCALE_S) {
        (void)fprintf(f, "<text x='%.1f' y='%u'>%u s</text>\n", LEFT + s * 1000.0 / total * WIDTH,
                      bottom + 14, s);
    }
    for (size_t i = 0; i < json_array_size(timeline); i++) {
        double x = LEFT + integer(json_array_get(timeline, i), "ms") / total * WIDTH;

        (void)fprintf(f,
                      "<path stroke='#c1121f' d='M%.1f %dV%u'/><text x='%.1f' y='%d' "
                      "fill='#c1121f'>%zu</text>\n",
                      x, TOP, bottom, x - 3, TOP - 3, i + 1);
    }
    (void)fprintf(f, "</svg>\n");
}

static const char *verdict(const json_t *d)
{
    if (json_is_true(json_object_get(d, "passed"))) {
        return "passed";
    }
    return json_is_true(json_object_get(d, "started")) ? "failed" : "could not start";
}

static void section(FILE *f, const json_t *d)
{
    bool passed = json_is_true(json_object_get(d, "passed"));
    const json_t *timeline = json_object_get(d, "timeline");

    (void)fprintf(f, "<section id='%s'><h2>%s <b class='%s'>%s</b></h2><p>", text(d, "name"),
                  text(d, "name"), passed ? "ok" : "bad", verdict(d));
    escaped(f, text(d, "what"));
    (void)fprintf(f,
                  " Longest write outage: %.0f ms; longest read outage: %.0f ms; delay between "
                  "sites: %.0f ms. ",
                  integer(d, "no_writes_ms"), integer(d, "no_reads_ms"),
                  integer(d, "site_delay_ms"));
    escaped(f, text(d, "why_not"));
    (void)fprintf(f, "</p>\n");
    picture(f, d);
    (void)fprintf(f, "<ol>\n");
    for (size_t i = 0; i < json_array_size(timeline); i++) {
        const json_t *e = json_array_get(timeline, i);

        (void)fprintf(f, "<li>%.2f s: ", integer(e, "ms") / 1000);
        escaped(f, text(e, "event"));
        (void)fprintf(f, "</li>\n");
    }
    (void)fprintf(f, "</ol></section>\n");
}

static void table(FILE *f, const json_t *results)
{
    static const char *const columns[] = {"no_writes_ms",   "no_reads_ms", "writes_lost",
                                          "writes_doubled", "stale_reads", "purges_too_early",
                                          "failed_calls"};
    enum { COLUMNS = sizeof columns / sizeof columns[0] };

    (void)fprintf(f, "<table><tr><th>drill<th>verdict<th>ms without writes<th>ms without reads"
                     "<th>lost<th>doubled<th>stale<th>purged early<th>calls failed</tr>\n");
    for (size_t i = 0; i < json_array_size(results); i++) {
        const json_t *d = json_array_get(results, i);
        bool passed = json_is_true(json_object_get(d, "passed"));

        (void)fprintf(f, "<tr><td><a href='#%s'>%s</a><td class='%s'>%s", text(d, "name"),
                      text(d, "name"), passed ? "ok" : "bad", verdict(d));
        for (size_t k = 0; k < COLUMNS; k++) {
            (void)fprintf(f, "<td>%.0f", integer(d, columns[k]));
        }
        (void)fprintf(f, "</tr>\n");
    }
    (void)fprintf(f, "</table>\n");
}

static void memory_table(FILE *f, const json_t *memory)
{
    const json_t *nodes = json_object_get(memory, "nodes");

    (void)fprintf(
        f, "<h2>Memory</h2><p>RssAnon in MiB after each drill on the last cluster, the highest "
           "of each window; the rule is in "
           "tests/drills/memory.h.</p><table><tr><th>node<th>first<th>early"
           "<th>late<th>growth per minute<th>memory</tr>\n");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *n = json_array_get(nodes, i);

        (void)fprintf(f, "<tr><td>n%zu<td>%.1f<td>%.1f<td>%.1f<td>%+.2f<td>%s</tr>\n", i + 1,
                      integer(n, "first_kib") / 1024, integer(n, "early_kib") / 1024,
                      integer(n, "late_kib") / 1024, integer(n, "growth_kib_per_min") / 1024,
                      text(n, "verdict"));
    }
    (void)fprintf(f, "</table>\n");
}

bool drill_html(const char *path, const json_t *results, const json_t *memory)
{
    FILE *f = fopen(path, "w");

    if (f == NULL) {
        return false;
    }
    (void)fprintf(
        f, "<!doctype html><html lang='en'><meta charset='utf-8'><title>kluis drills</title>\n"
           "<style>body{font:15px/1.4 sans-serif;max-width:1040px;margin:2em auto;padding:0 "
           "1em}table{border-collapse:collapse}td,th{padding:.2em .7em;border-bottom:1px "
           "solid #ccc;text-align:right}td:first-child,th:first-child{text-align:left}"
           "svg{width:100%%}svg text{font:11px sans-serif}.ok{color:#2d6a4f}.bad{color:"
           "#c1121f}</style>\n<h1>kluis drills</h1>\n<p>");
    escaped(f, text(json_array_get(results, 0), "sites"));
    (void)fprintf(f,
                  ". Bars: calls answered in each tenth of a second, by the region of the client. "
                  "Lines: events, numbered as in the list below each picture.</p>\n");
    table(f, results);
    if (memory != NULL) {
        memory_table(f, memory);
    }
    for (size_t i = 0; i < json_array_size(results); i++) {
        section(f, json_array_get(results, i));
    }
    (void)fprintf(f, "</html>\n");
    return fclose(f) == 0;
}
