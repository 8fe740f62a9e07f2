/*
 * Compares followers of the event feed that wait with followers that poll once a second: what they
 * cost an idle leader, and how long a change takes to reach all of them.
 *
 *   waiting [AGENTS [IDLE_SECONDS]]     default: 1,000 agents; 60 s, which spans one whole wait
 *
 * Three kluisd run below $TMPDIR with the audit log on; KLUISD names the program. Each agent is a
 * thread with a client and a TLS connection of its own. Like `kluis agent`, it follows its own
 * secret and a shared one, and reads a secret when its event arrives.
 */
#include "tests/cluster/harness/harness.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { NODES = 3, CALL_MS = 60000, WAIT_MS = 50000, POLL_MS = 1000, ROUNDS = 9 };
enum { STARTING = 16 }; /* The number of agents that connect at the same time. */
enum mode { NONE, POLLING, WAITING, MODES };

struct bench {
    struct cluster *c;
    struct kluis_client *admin;
    unsigned agents, idle_s, leader;
    enum mode mode;
    int stop_fd;
    atomic_bool stop;
    atomic_uint ready, updated;
};

struct agent {
    struct bench *b;
    struct kluis_client *client;
    pthread_t thread;
    char name[24];
};

struct result {
    double cpu_percent, audit_bytes_per_s, memory_mib, median_ms, worst_ms;
};

static void must(enum kluis_status st, const char *what)
{
    if (st != KLUIS_OK) {
        (void)fprintf(stderr, "%s: %s %s\n", what, kluis_status_name(st), kluis_last_error());
        exit(2);
    }
}

static void read_secret(struct agent *a, const char *name)
{
    struct kluis_secret *secret = NULL;

    must(kluis_secret_get(a->client, "team", name, NULL, CALL_MS, &secret), "get");
    kluis_secret_free(secret);
    atomic_fetch_add(&a->b->updated, 1);
}

static void *follow(void *arg)
{
    struct agent *a = arg;
    struct bench *b = a->b;
    const struct kluis_event_filter filters[] = {{"secret", a->name}, {"secret", "shared"}};
    char position[128] = KLUIS_EVENTS_NOW;
    const struct kluis_event_wait wait = {.size = sizeof wait,
                                          .after = position,
                                          .filters = filters,
                                          .filters_n = 2,
                                          .stop_fd = &b->stop_fd,
                                          .wait_ms = b->mode == WAITING ? WAIT_MS : 0};

    for (bool first = true; !atomic_load(&b->stop); first = false) {
        struct kluis_events *page = NULL;
        const enum kluis_status st = kluis_events_wait(a->client, "team", &wait, CALL_MS, &page);

        if (st == KLUIS_CANCELLED) {
            break;
        }
        must(st, "events");
        for (size_t i = 0; i < page->n; i++) {
            read_secret(a, page->items[i].name);
        }
        (void)snprintf(position, sizeof position, "%s", page->position);
        kluis_events_free(page);
        atomic_fetch_add(&b->ready, first);
        if (b->mode == POLLING) {
            harness_sleep_ms(POLL_MS);
        }
    }
    return NULL;
}

static double cpu_seconds(pid_t pid)
{
    struct timespec used;
    clockid_t clock;

    if (clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0) {
        must(KLUIS_IO, "the leader's processor time");
    }
    return (double)used.tv_sec + (double)used.tv_nsec / 1e9;
}

static double audit_bytes(const struct bench *b)
{
    char path[512];
    struct stat file;

    (void)snprintf(path, sizeof path, "%s/audit.log", cluster_data_dir(b->c, b->leader));
    if (stat(path, &file) != 0) {
        must(KLUIS_IO, path);
    }
    return (double)file.st_size;
}

static void measure_idle(const struct bench *b, struct result *out)
{
    const pid_t pid = cluster_pid(b->c, b->leader);
    const double cpu = cpu_seconds(pid);
    const double bytes = audit_bytes(b);

    harness_sleep_ms(b->idle_s * 1000);
    out->cpu_percent = 100 * (cpu_seconds(pid) - cpu) / b->idle_s;
    out->audit_bytes_per_s = (audit_bytes(b) - bytes) / b->idle_s;
    out->memory_mib = (double)cluster_anon_kib(b->c, b->leader) / 1024;
}

static int by_value(const void *a, const void *b)
{
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

/* Measures the time from the start of a write until the last agent has read the new value. */
static void measure_changes(struct bench *b, struct result *out)
{
    double ms[ROUNDS];

    for (unsigned i = 0; i < ROUNDS; i++) {
        const uint64_t began_us = harness_now_us();

        atomic_store(&b->updated, 0);
        must(kluis_secret_set(b->admin, "team", "shared", "v", 1, NULL, CALL_MS, NULL), "set");
        while (atomic_load(&b->updated) < b->agents) {
            if (harness_now_us() - began_us > CALL_MS * 1000ull) {
                must(KLUIS_TIMEOUT, "some agents missed a change");
            }
            harness_sleep_ms(1);
        }
        ms[i] = (double)(harness_now_us() - began_us) / 1000;
        harness_sleep_ms(POLL_MS + i * POLL_MS / ROUNDS);
    }
    qsort(ms, ROUNDS, sizeof ms[0], by_value);
    out->median_ms = ms[ROUNDS / 2];
    out->worst_ms = ms[ROUNDS - 1];
}

static void measure(struct bench *b, struct agent *agents, struct result *out)
{
    const unsigned n = b->mode == NONE ? 0 : b->agents;

    b->stop_fd = eventfd(0, EFD_CLOEXEC);
    atomic_store(&b->stop, false);
    atomic_store(&b->ready, 0);
    for (unsigned i = 0; i < n; i++) {
        agents[i] = (struct agent){.b = b, .client = cluster_client(b->c)};
        (void)snprintf(agents[i].name, sizeof agents[i].name, "agent-%u", i);
        if (b->stop_fd < 0 || pthread_create(&agents[i].thread, NULL, follow, &agents[i]) != 0) {
            must(KLUIS_NO_MEMORY, "starting an agent");
        }
        while ((i % STARTING == 0 || i + 1 == n) && atomic_load(&b->ready) <= i) {
            harness_sleep_ms(1);
        }
    }
    harness_sleep_ms(2 * POLL_MS);
    measure_idle(b, out);
    if (n != 0) {
        measure_changes(b, out);
    }
    if (cluster_leader(b->c, b->admin, 1, CALL_MS) != (int)b->leader) {
        must(KLUIS_NOT_LEADER, "the leader changed, so the figures are invalid; run again");
    }
    atomic_store(&b->stop, true);
    (void)eventfd_write(b->stop_fd, 1);
    for (unsigned i = 0; i < n; i++) {
        (void)pthread_join(agents[i].thread, NULL);
        kluis_close(agents[i].client);
    }
    (void)close(b->stop_fd);
}

static void report(const struct bench *b, const struct result r[MODES])
{
    static const char *const names[MODES] = {"none", "polling", "waiting"};

    printf("%u agents, idle for %u s, %d changes\n", b->agents, b->idle_s, ROUNDS);
    printf("followers  leader CPU %%  audit bytes/s  memory MiB  median ms  worst ms\n");
    for (int i = 0; i < MODES; i++) {
        printf("%-9s  %12.2f  %13.0f  %10.1f  %9.0f  %8.0f\n", names[i], r[i].cpu_percent,
               r[i].audit_bytes_per_s, r[i].memory_mib, r[i].median_ms, r[i].worst_ms);
    }
    printf("waiting / polling: added CPU %.3f, audit log %.3f, time to reach all agents %.3f\n",
           (r[WAITING].cpu_percent - r[NONE].cpu_percent) /
               (r[POLLING].cpu_percent - r[NONE].cpu_percent),
           r[WAITING].audit_bytes_per_s / r[POLLING].audit_bytes_per_s,
           r[WAITING].median_ms / r[POLLING].median_ms);
}

int main(int argc, char **argv)
{
    struct bench b = {.agents = argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 1000,
                      .idle_s = argc > 2 ? (unsigned)strtoul(argv[2], NULL, 10) : 60};
    struct agent *agents = calloc(b.agents + 1, sizeof *agents);
    struct result results[MODES] = {{.cpu_percent = 0}};
    struct rlimit files;
    int leader;

    if (agents == NULL || b.agents == 0 || b.idle_s == 0 || getrlimit(RLIMIT_NOFILE, &files) != 0) {
        (void)fprintf(stderr, "usage: waiting [AGENTS [IDLE_SECONDS]]\n");
        free(agents);
        return 2;
    }
    files.rlim_cur = files.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &files);
    b.c = cluster_new(&(struct cluster_options){.nodes = NODES});
    b.admin = cluster_client(b.c);
    cluster_make_vault(b.admin, "team");
    leader = cluster_leader(b.c, b.admin, 1, CALL_MS);
    must(leader < 0 ? KLUIS_UNAVAILABLE : KLUIS_OK, "finding the leader");
    b.leader = (unsigned)leader;
    for (b.mode = NONE; b.mode < MODES; b.mode++) {
        measure(&b, agents, &results[b.mode]);
    }
    report(&b, results);
    kluis_close(b.admin);
    cluster_free(b.c);
    free(agents);
    return 0;
}
