/*
 * Measures the library's cache: a cached read against a call, the time until a new version reaches
 * the cache, and the threads of an idle client.
 *
 *   cached [SECONDS]     the length of each of the five rounds of reads; default: 1
 *
 * Three kluisd run below $TMPDIR with the audit log on; KLUISD names the program.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/service.h"

#include <dirent.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

enum { NODES = 3, CALL_MS = 60000, VALUE_LEN = 1024, ROUNDS = 5, VERSIONS = 101, BATCH = 100 };

static void require(enum kluis_status st)
{
    if (st != KLUIS_OK) {
        (void)fprintf(stderr, "cached: %s: %s\n", kluis_status_name(st), kluis_last_error());
        exit(2);
    }
}

static int by_value(const void *a, const void *b)
{
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

/* Sorts the values and returns their median. */
static double median_of(double *values, size_t n)
{
    qsort(values, n, sizeof *values, by_value);
    return values[n / 2];
}

static void write_version(struct kluis_client *admin)
{
    static const char value[VALUE_LEN];

    require(kluis_secret_set(admin, "team", "db", value, sizeof value, NULL, CALL_MS, NULL));
}

/* Returns the mean time of a read, which includes wiping and freeing its result. */
static double read_us(struct kluis_client *client, unsigned seconds)
{
    const uint64_t start_us = harness_now_us();
    uint64_t n = 0;

    for (; harness_now_us() - start_us < seconds * 1000000ull; n += BATCH) {
        for (int i = 0; i < BATCH; i++) {
            require(cluster_read(client, "team", "db"));
        }
    }
    return (double)(harness_now_us() - start_us) / (double)n;
}

static void compare_reads(struct kluis_client *plain, struct kluis_client *cached, unsigned seconds)
{
    double calls[ROUNDS], hits[ROUNDS], call_us, hit_us;

    for (size_t i = 0; i < ROUNDS; i++) {
        calls[i] = read_us(plain, seconds);
        hits[i] = read_us(cached, seconds);
    }
    call_us = median_of(calls, ROUNDS);
    hit_us = median_of(hits, ROUNDS);
    printf("read: %.1f us for a call, %.3f us from the cache: %.0f times as fast\n", call_us,
           hit_us, call_us / hit_us);
}

struct arrival {
    _Atomic uint64_t us; /* when the callback last ran */
};

static void note_arrival(void *arg, const struct kluis_secret *secret)
{
    (void)secret;
    ((struct arrival *)arg)->us = harness_now_us();
}

static void time_versions(struct kluis_client *admin, struct arrival *arrival)
{
    double writes[VERSIONS], arrivals[VERSIONS], write_ms, arrival_ms;

    for (size_t i = 0; i < VERSIONS; i++) {
        const uint64_t start_us = harness_now_us();

        arrival->us = 0;
        write_version(admin);
        writes[i] = (double)(harness_now_us() - start_us) / 1000;
        while (arrival->us == 0) {
            require(harness_now_us() - start_us < CALL_MS * 1000ull ? KLUIS_OK : KLUIS_TIMEOUT);
            harness_sleep_ms(10);
        }
        arrivals[i] = (double)(arrival->us - start_us) / 1000;
    }
    write_ms = median_of(writes, VERSIONS);
    arrival_ms = median_of(arrivals, VERSIONS);
    printf("new version: in the cache %.1f ms after the start of its write, %.1f times as long as "
           "the write; worst of %d: %.1f ms\n",
           arrival_ms, arrival_ms / write_ms, VERSIONS, arrivals[VERSIONS - 1]);
}

/* Returns the number of this process's threads besides the main one. */
static int other_threads(void)
{
    DIR *tasks = opendir("/proc/self/task");
    int n = 0;

    require(tasks == NULL ? KLUIS_IO : KLUIS_OK);
    for (const struct dirent *task; (task = readdir(tasks)) != NULL;) {
        n += task->d_name[0] != '.';
    }
    (void)closedir(tasks);
    return n - 1;
}

int main(int argc, char **argv)
{
    const unsigned seconds = argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 1;
    struct arrival arrival = {0};
    const struct kluis_cache_options options = {
        .size = sizeof options, .on_new_version = note_arrival, .arg = &arrival};
    struct kluis_client *admin, *plain, *cached;
    struct service service;
    struct cluster *c;

    if (seconds == 0 || argc > 2) {
        (void)fprintf(stderr, "usage: cached [SECONDS]\n");
        return 2;
    }
    printf(
        "setup: %d nodes on this machine, with TLS and the audit log; a service principal with a "
        "role on one secret of %d bytes; one reading thread; medians of %d rounds of %u s\n",
        NODES, VALUE_LEN, ROUNDS, seconds);
    c = cluster_new(&(struct cluster_options){.nodes = NODES});
    admin = cluster_client(c);
    service_create(c, admin, "team", &service);
    service_grant(admin, &service, "db", "Key Vault Secrets User");
    write_version(admin);
    plain = service_log_in(c, &service);
    cached = service_log_in(c, &service);
    require(kluis_cache_enable(cached, &options));
    compare_reads(plain, cached, seconds);
    time_versions(admin, &arrival);
    kluis_close(plain);
    kluis_close(admin);
    harness_sleep_ms(1000);
    printf("threads of an idle client with the cache on: %d\n", other_threads());
    kluis_close(cached);
    cluster_free(c);
    return 0;
}
