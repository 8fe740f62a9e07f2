/*
 * Runs the steps that all drills share: create a cluster, start the load in each region, inject the
 * fault, and measure the result.
 */
#include "tests/drills/drill.h"

#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SETTINGS "domain = " DRILL_DOMAIN "\nfailback_after = 5s\n"

enum {
    DAY_MS = 1000,
    PAIRS_DAY_MS = 60000, /* Events are kept for 7 days, which must outlast a round. */
    CALL_MS = 30000,
    WAIT_MS = 30000,
    HEAL_MS = 60000,
    STEADY_MS = 2000,
    AFTER_MS = 2000,
    POLL_MS = 20,
    BEHIND_MAX = 100, /* log entries: caught up, under load */
    SETTINGS_LEN = 256,
    DISK_MIB = 192,
    LARGE_DISK_MIB = 1024
};

__attribute__((format(printf, 2, 0))) static void add_event(struct drill *d, const char *format,
                                                            va_list args)
{
    struct drill_event *e;

    if (d->events_n == DRILL_EVENTS_MAX) {
        return;
    }
    e = &d->events[d->events_n++];
    e->at_us = harness_now_us();
    (void)vsnprintf(e->text, sizeof e->text, format, args);
    printf("  %7.2f s  %s\n", (double)(e->at_us - d->begun_us) / 1e6, e->text);
    (void)fflush(stdout);
}

void drill_event(struct drill *d, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    add_event(d, format, args);
    va_end(args);
}

void drill_fault(struct drill *d, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    add_event(d, format, args);
    va_end(args);
    d->fault_us = harness_now_us();
}

void drill_broken(struct drill *d, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    add_event(d, format, args);
    va_end(args);
    if (!d->broken) {
        (void)snprintf(d->why, sizeof d->why, "%s", d->events[d->events_n - 1].text);
    }
    d->broken = true;
}

/* Every group of the node has a leader, and whoever this node leads has nearly all it has. */
static bool node_settled(const Kluis__V1__ClusterStatusResponse *s)
{
    for (size_t i = 0; i < s->n_groups; i++) {
        const Kluis__V1__GroupStatus *g = s->groups[i];

        if (g->leader_id == 0) {
            return false;
        }
        for (size_t k = 0; strcmp(g->role, "leader") == 0 && k < g->n_members; k++) {
            if (g->members[k]->node_id != s->node_id &&
                g->members[k]->match_index + BEHIND_MAX < g->last_index) {
                return false;
            }
        }
    }
    return true;
}

bool drill_settled(struct drill *d, unsigned timeout_ms)
{
    uint64_t until = harness_now_us() + timeout_ms * 1000ULL;
    unsigned n = 0;

    while (n < SITE_NODES && harness_now_us() < until) {
        Kluis__V1__ClusterStatusResponse *s = cluster_status(d->cluster, d->client, n);

        n = s != NULL && node_settled(s) ? n + 1 : 0;
        if (s != NULL) {
            kluis__v1__cluster_status_response__free_unpacked(s, NULL);
        }
        if (n == 0) {
            harness_sleep_ms(5 * POLL_MS);
        }
    }
    return n == SITE_NODES;
}

int drill_leader(struct drill *d, unsigned timeout_ms)
{
    return cluster_leader(d->cluster, d->client, DRILL_GROUP_WEST, timeout_ms);
}

/* ---- set-up ---- */

static void prepare(void *arg, const char *dir)
{
    struct drill *d = arg;

    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((d->small_disks & 1u << n) != 0) {
            drill_disk_make(dir, n, d->disk_mib);
        }
    }
    if (d->site->place.prepare != NULL) {
        d->site->place.prepare(d->site->place.arg, dir);
    }
}

static void make_vault(struct drill *d, const char *name, unsigned site, uint32_t days)
{
    const struct kluis_vault_options o = {.location = site_name(site), .retention_days = days};
    const struct kluis_vault_access access = {.role_based = true};

    if (kluis_vault_create_with(d->client, name, &o, &access, CALL_MS, NULL) != KLUIS_OK ||
        kluis_secret_set(d->client, name, DRILL_STARTUP_NAME, DRILL_STARTUP_VALUE,
                         strlen(DRILL_STARTUP_VALUE), NULL, CALL_MS, NULL) != KLUIS_OK) {
        drill_broken(d, "vault %s: %s", name, kluis_last_error());
    }
}

unsigned drill_day_ms(const struct drill *d)
{
    return d->pairs ? PAIRS_DAY_MS : DAY_MS;
}

unsigned drill_vault_days(const struct drill *d)
{
    return d->pairs ? DRILL_GARDEN_DAYS : DRILL_VAULT_DAYS;
}

struct cluster_options drill_options(const struct drill *d)
{
    static char node_settings[SETTINGS_LEN];
    struct cluster_options o = cluster_paired();
    const bool series = d->kind == NULL || d->round != 0;

    o.nodes = drill_first_nodes(d->kind);
    if (o.nodes < SITE_NODES) {
        o.regions = NULL;
        o.witnesses = 0;
    }
    o.day_ms = drill_day_ms(d);
    /* In a random run, purged data is shredded often enough for that to meet the faults. */
    o.extra_config = series ? SETTINGS "shred_within = 120s" : SETTINGS;
    /* More audit files would fill a small disk in a long run. The default block caches fill more
     * slowly than a random run restarts the nodes, which would look like a leak (memory.h). */
    (void)snprintf(node_settings, sizeof node_settings,
                   "audit_files = 1\nlisten_metrics = 0.0.0.0:%d\nlisten_https = 0.0.0.0:%d\n"
                   "listen_peer = 0.0.0.0:%d\n%s",
                   DRILL_METRICS_PORT, DRILL_HTTPS_PORT, CLUSTER_PLACED_PEER_PORT,
                   series ? "cache_bytes = 1MiB\n" : "");
    o.this_config = node_settings;
    o.fake_clocks = d->fake_clocks;
    return o;
}

static void make_cluster(struct drill *d, struct cluster_options o)
{
    const char *base = getenv("TMPDIR");
    char dir[200];
    char mark[256];
    int fd;

    /* Its name says whose it is and the mark in it that nobody is meant to find it: drill_clean(). */
    (void)snprintf(dir, sizeof dir, "%s/" DRILL_DIR "%d-XXXXXX", base == NULL ? "/tmp" : base,
                   (int)d->owner);
    if (mkdtemp(dir) == NULL) {
        perror(dir);
        exit(1);
    }
    (void)snprintf(mark, sizeof mark, "%s/" DRILL_MARK, dir);
    fd = open(mark, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || close(fd) != 0) {
        perror(mark);
        exit(1);
    }
    o.dir = dir;
    d->place = d->site->place;
    d->place.arg = d; /* no backend needs its own */
    d->place.prepare = prepare;
    if (d->disk_faults) {
        drill_disk_faults_make(d, dir);
        d->place.preload = d->preload;
    }
    o.place = &d->place;
    d->cluster = cluster_new(&o);
    d->client = cluster_client(d->cluster);
    drill_make_principals(d);
}

static void place_leader(struct drill *d, uint32_t group, unsigned node)
{
    if (cluster_transfer(d->cluster, d->client, group, node,
                         d->pairs ? DRILL_RECOVERY_MS : WAIT_MS) != KLUIS_OK) {
        drill_broken(d, "n%u does not lead group %u", node + 1, (unsigned)group);
    }
}

/* Sets the delay of the links and creates the drill's vaults. n1 then leads the metadata group and
 * the vaults of west, and n3 those of east. Until east exists, west has its vault too. */
static void make_vaults(struct drill *d)
{
    const bool has_east = cluster_size(d->cluster) == SITE_NODES;

    site_rule("* * delay_us=%u", d->delay_ms * 1000);
    (void)snprintf(d->vaults[SITE_WEST], sizeof d->vaults[0], "drill%.0u", d->round);
    (void)snprintf(d->vaults[SITE_EAST], sizeof d->vaults[0], "drill-east%.0u", d->round);
    (void)snprintf(d->garden, sizeof d->garden, "garden%.0u", d->round);
    make_vault(d, d->vaults[SITE_WEST], SITE_WEST, drill_vault_days(d));
    make_vault(d, d->vaults[SITE_EAST], has_east ? SITE_EAST : SITE_WEST, drill_vault_days(d));
    make_vault(d, d->garden, SITE_WEST, DRILL_GARDEN_DAYS);
    place_leader(d, 0, 0);
    place_leader(d, DRILL_GROUP_WEST, 0);
    if (has_east) {
        place_leader(d, DRILL_GROUP_EAST, 2);
    }
}

/* ---- the end ---- */

static void await_ready(struct drill *d)
{
    const uint64_t until = harness_now_us() + WAIT_MS * 1000ULL;

    while (drill_probe(d, "/readyz") != (1u << DRILL_SERVING_NODES) - 1) {
        if (harness_now_us() >= until) {
            drill_broken(d, "a node is still unready after the repair");
            return;
        }
        harness_sleep_ms(5 * POLL_MS);
    }
}

static void settle(struct drill *d)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(d->cluster, d->client, 0);

    d->cost.nodes_good = true;
    for (unsigned n = 0; n < SITE_NODES; n++) {
        d->cost.nodes_good = cluster_running(d->cluster, n) && d->cost.nodes_good;
    }
    d->cost.digests_equal = s != NULL && s->n_groups == DRILL_GROUPS;
    for (size_t i = 0; d->cost.digests_equal && i < s->n_groups; i++) {
        d->cost.digests_equal =
            cluster_digests_agree(d->cluster, d->client, s->groups[i]->group, HEAL_MS);
    }
    kluis__v1__cluster_status_response__free_unpacked(s, NULL);
}

/* ---- one, and many ---- */

void drill_open(struct drill *d, struct cluster_options o)
{
    (void)fflush(stdout); /* The name of the drill comes before any error. */
    d->site->up();
    make_cluster(d, o);
    if (d->site->warn != NULL) {
        d->site->warn();
    }
}

void drill_close(struct drill *d, bool keep)
{
    char mark[512];

    (void)snprintf(mark, sizeof mark, "%s/" DRILL_MARK, cluster_dir(d->cluster));
    if (keep || d->pairs) {
        (void)setenv("KLUIS_KEEP", "failed drill", 1);
    }
    if (getenv("KLUIS_KEEP") != NULL) {
        (void)unlink(mark);
    }
    maintenance_free(d->maintenance);
    kluis_close(d->client);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_kill(d->cluster, n);
    }
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((d->small_disks & 1u << n) != 0) {
            drill_disk_remove(cluster_dir(d->cluster), n, keep);
        }
    }
    cluster_free(d->cluster);
    d->site->down();
}

static void end_clients(struct drill *d)
{
    d->ended_us = harness_now_us();
    for (unsigned s = 0; s < SITE_CLIENTS; s++) {
        d->site->client_end(s, d->clients[s]);
    }
}

static void save_feed(struct drill *d, unsigned vault)
{
    char path[FEED_PATH_LEN];
    struct feed_reader r = {.client = d->client,
                            .vault = d->vaults[vault],
                            .out = fopen(feed_path(d->all, vault, path), "we")};

    if (r.out == NULL) {
        perror(path);
        exit(1);
    }
    if (feed_read(&r, 0) != KLUIS_OK) {
        drill_broken(d, "cannot read the events of %s: %s", r.vault, kluis_last_error());
    }
    (void)fclose(r.out);
}

/* The drill and its verdict, on a cluster that is there. */
static void run_on_cluster(struct drill *d)
{
    struct drill_watch *watch;
    struct drill_signer *signer;

    d->apart = d->kind->apart;
    make_vaults(d);
    drill_start_clients(d);
    if (d->broken) {
        end_clients(d);
        d->fault_us = d->ended_us;
        return;
    }
    d->started = true;
    /* The signer would take a change that a restore has undone for a stale answer. */
    signer = d->kind->restores ? NULL : drill_signer_start(d);
    drill_event(d, "steady: clients in west and east, %u ms between sites", d->delay_ms);
    if (d->maintenance != NULL) {
        maintenance_start(d->maintenance, d->vaults[SITE_WEST]);
    }
    watch = d->pairs ? NULL : drill_watch_start(d);
    harness_sleep_ms(STEADY_MS);
    d->fault_us = harness_now_us();
    d->kind->run(d);
    if (cluster_size(d->cluster) < SITE_NODES) { /* The drill broke before the cluster had grown. */
        drill_watch_stop(watch);
        end_clients(d);
        drill_signer_stop(signer);
        return;
    }
    if (!d->pairs) { /* A round with two faults has waited already. */
        (void)drill_settled(d, HEAL_MS);
        await_ready(d);
        drill_event(d, "settled");
        harness_sleep_ms(AFTER_MS);
    }
    drill_watch_stop(watch);
    end_clients(d);
    drill_signer_stop(signer);
    for (unsigned v = 0; d->pairs && v < DRILL_VAULTS; v++) {
        save_feed(d, v);
    }
    if (d->maintenance != NULL) {
        maintenance_stop(d->maintenance, &d->cost.maintenance);
    }
    /* The checks read each version in turn, and each read would wait for another site. */
    site_rule("* * delay_us=0");
    settle(d);
    drill_measure(d, drill_held);
    d->passed = drill_judge(d);
}

void drill_run(struct drill *d)
{
    d->begun_us = harness_now_us();
    d->fake_clocks = d->kind->fake_clocks;
    d->disk_faults = d->kind->disk_faults;
    d->small_disks = d->kind->small_disks;
    d->disk_mib = d->small_disks == DRILL_ALL_NODES ? LARGE_DISK_MIB : DISK_MIB;
    printf("%s: %s\n", d->kind->name, d->kind->what);
    drill_open(d, drill_options(d));
    run_on_cluster(d);
    drill_close(d, !d->passed);
}

static void sample(struct soak *s, const struct drill *d)
{
    for (unsigned n = 0; n < SITE_NODES; n++) {
        s->samples[n][s->samples_n] = (struct memory_sample){
            .at_ms = harness_now_us() / 1000u,
            .age_ms = cluster_age_ms(d->cluster, n),
            .pid = cluster_pid(d->cluster, n),
            .anon_kib = cluster_anon_kib(d->cluster, n),
            .rss_kib = cluster_rss_kib(d->cluster, n),
        };
    }
    s->samples_n++;
}

/* The vaults go, with all they hold, and the histories of what went well. */
static void forget(struct drill *d)
{
    if (kluis_vault_delete(d->client, d->vaults[SITE_WEST], CALL_MS, NULL) != KLUIS_OK ||
        kluis_vault_delete(d->client, d->vaults[SITE_EAST], CALL_MS, NULL) != KLUIS_OK ||
        kluis_vault_delete(d->client, d->garden, CALL_MS, NULL) != KLUIS_OK) {
        drill_broken(d, "the vaults cannot be deleted: %s", kluis_last_error());
        d->passed = false;
    }
    if (d->pairs) {
        return; /* The histories explain a long outage, which fails no round. */
    }
    for (unsigned s = 0; s < SITE_CLIENTS && d->passed; s++) {
        (void)unlink(d->out[s]);
    }
    if (d->passed) {
        (void)unlink(d->all);
        (void)unlink(d->probes);
    }
}

/* One drill of many. false: the cluster is not whole after it. */
static bool soak_round(struct soak *s, struct drill *d)
{
    struct drill *base = &s->base;

    s->random ^= s->random >> 12;
    s->random ^= s->random << 25;
    s->random ^= s->random >> 27;
    *d = (struct drill){
        .kind = &kl_drills[(s->random * 2685821657736338717u >> 33) % kl_drills_n],
        .site = base->site,
        .cluster = base->cluster,
        .client = base->client,
        .delay_ms = s->random * 2685821657736338717u >> 40 & 15,
        .seed = base->seed,
        .owner = base->owner,
        .pairs = base->pairs,
        .disk_faults = base->disk_faults,
        .small_disks = base->small_disks,
        .disk_mib = base->disk_mib,
        .maintenance = base->maintenance,
        .round = s->rounds_n,
        .begun_us = harness_now_us(),
    };
    if (d->pairs) {
        drill_choose_pair(d, s->pair);
    }
    printf("%u. %s: %s\n", d->round, d->kind->name, d->kind->what);
    run_on_cluster(d);
    forget(d);
    drill_print(d, stdout);
    return !d->broken && d->cost.nodes_good && d->cost.digests_equal &&
           d->cost.maintenance.found.first[0] == 0;
}

/* Sends the standard output to a file beside the nodes' logs, and returns the former one. */
static FILE *divert_output(const struct drill *d)
{
    FILE *former = fdopen(fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, 0), "w");
    char path[512];

    (void)snprintf(path, sizeof path, "%s/rounds.log", cluster_dir(d->cluster));
    printf("logs of the nodes, and rounds.log: %s\n", cluster_dir(d->cluster));
    if (former == NULL || freopen(path, "w", stdout) == NULL) {
        perror(path);
        exit(1);
    }
    /* Without the mark, the logs also survive an interrupted run. */
    (void)snprintf(path, sizeof path, "%s/" DRILL_MARK, cluster_dir(d->cluster));
    (void)unlink(path);
    return former;
}

void drill_soak(struct soak *s)
{
    bool whole = true;
    bool failed = false;
    FILE *lines;

    s->base.begun_us = harness_now_us();
    s->base.fake_clocks = true;
    s->base.disk_faults = true;
    s->base.small_disks = DRILL_ALL_NODES;
    s->base.disk_mib = LARGE_DISK_MIB;
    drill_open(&s->base, drill_options(&s->base));
    s->base.maintenance = maintenance_new(s->base.cluster, s->base.pairs);
    lines = s->base.pairs ? divert_output(&s->base) : NULL;
    s->samples_n = 0; /* of this cluster */
    while (whole && s->rounds_n < s->rounds_max && harness_now_us() < s->until_us) {
        struct drill *d = &s->rounds[s->rounds_n++];

        whole = soak_round(s, d);
        if (lines != NULL) {
            drill_print_round(d, lines);
        }
        failed = failed || !d->passed;
        if (whole) {
            sample(s, d);
        }
    }
    drill_close(&s->base, failed && s->keep);
    if (lines != NULL) {
        (void)fclose(lines);
    }
}
