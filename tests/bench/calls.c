/*
 * calls THREADS IN_FLIGHT SECONDS: reads the secret bench/value, and prints the calls per second and
 * the client's CPU time per call in microseconds. With IN_FLIGHT 0, each thread makes blocking
 * calls. Otherwise that many asynchronous calls are in progress.
 *
 * tests/bench/library runs this program with the shared libraries of two releases, so it uses only
 * functions that both have.
 */
#include "client/include/kluis.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

enum { THREADS_MAX = 64 };

struct run {
    struct kluis_client *client;
    atomic_bool stop;
    atomic_ulong calls;
};

static void count(struct run *run, enum kluis_status status, struct kluis_secret *secret)
{
    if (status != KLUIS_OK && !atomic_load(&run->stop)) {
        (void)fprintf(stderr, "calls: %s\n", kluis_last_error());
        _exit(2);
    }
    kluis_secret_free(secret);
    atomic_fetch_add(&run->calls, 1);
}

static void *block(void *arg)
{
    struct run *run = arg;

    while (!atomic_load(&run->stop)) {
        struct kluis_secret *secret = NULL;
        const enum kluis_status status =
            kluis_secret_get(run->client, "bench", "value", NULL, 0, &secret);

        count(run, status, secret);
    }
    return NULL;
}

static void again(void *arg, enum kluis_status status, struct kluis_secret *secret,
                  const char *message)
{
    struct run *run = arg;

    (void)message;
    count(run, status, secret);
    status = kluis_secret_get_async(run->client, "bench", "value", NULL, 0, again, run);
    if (status != KLUIS_OK) {
        count(run, status, NULL);
    }
}

static double seconds_of(clockid_t clock)
{
    struct timespec now;

    (void)clock_gettime(clock, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

int main(int argc, char **argv)
{
    struct run run = {.client = NULL};
    pthread_t threads[THREADS_MAX];
    const unsigned long threads_n = argc == 4 ? strtoul(argv[1], NULL, 10) : THREADS_MAX + 1;
    char err[256] = "usage: calls THREADS IN_FLIGHT SECONDS";
    double wall_s, cpu_s, calls;

    if (threads_n > THREADS_MAX ||
        kluis_open_default(NULL, &run.client, err, sizeof err) != KLUIS_OK) {
        (void)fprintf(stderr, "%s\n", err);
        return 2;
    }
    for (unsigned long i = 0; i < threads_n; i++) {
        if (pthread_create(&threads[i], NULL, block, &run) != 0) {
            return 2;
        }
    }
    for (unsigned long i = strtoul(argv[2], NULL, 10); i != 0; i--) {
        again(&run, KLUIS_OK, NULL, "");
    }
    (void)usleep(300000); /* The connection opens and the client logs in. */
    atomic_store(&run.calls, 0);
    wall_s = seconds_of(CLOCK_MONOTONIC);
    cpu_s = seconds_of(CLOCK_PROCESS_CPUTIME_ID);
    (void)sleep((unsigned)strtoul(argv[3], NULL, 10));
    calls = (double)atomic_load(&run.calls);
    (void)printf("%.0f %.1f\n", calls / (seconds_of(CLOCK_MONOTONIC) - wall_s),
                 (seconds_of(CLOCK_PROCESS_CPUTIME_ID) - cpu_s) * 1e6 / calls);
    atomic_store(&run.stop, true);
    for (unsigned long i = 0; i < threads_n; i++) {
        (void)pthread_join(threads[i], NULL);
    }
    kluis_close(run.client);
    return 0;
}
