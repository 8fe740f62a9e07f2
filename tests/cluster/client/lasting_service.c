/*
 * The C service of test_lasting.py. It takes its settings from the environment, and never restarts.
 * Each of its activities runs on its own thread, and prints "NAME VALUE" when it sees a new value of
 * the secret team/db. A failed call prints a line that starts with "FAILED". The service ends when
 * its standard input does. An optional argument sets the pause between calls, in milliseconds.
 */
#include "client/include/kluis.h"

#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TIMEOUT_MS = 60000, TEXT_MAX = 256 };

static int pause_ms = 20;

struct activity {
    const char *name;
    enum kluis_status (*step)(struct activity *a);
    struct kluis_client *client;
    pthread_t thread;
    char value[TEXT_MAX];    /* the value that was seen last */
    char position[TEXT_MAX]; /* in the event feed */
};

static enum kluis_status open_client(struct kluis_client **out)
{
    const struct kluis_open_options options = {.size = sizeof options,
                                               .base = {.timeout_ms = TIMEOUT_MS},
                                               .flags = KLUIS_OPEN_USE_ENVIRONMENT};

    return kluis_open_with(&options, out, NULL, 0);
}

static enum kluis_status read_secret(struct activity *a)
{
    struct kluis_secret *secret = NULL;
    const enum kluis_status st = kluis_secret_get(a->client, "team", "db", NULL, 0, &secret);
    char value[TEXT_MAX];

    if (st == KLUIS_OK) {
        (void)snprintf(value, sizeof value, "%.*s", (int)secret->value_len, secret->value);
        if (strcmp(value, a->value) != 0) {
            (void)printf("%s %s\n", a->name, value);
            memcpy(a->value, value, sizeof value);
        }
    }
    kluis_secret_free(secret);
    return st;
}

static enum kluis_status read_stale(struct activity *a)
{
    const struct kluis_read stale = {KLUIS_READ_STALE, 0};
    const enum kluis_status st = kluis_read_next(&stale);

    return st == KLUIS_OK ? read_secret(a) : st;
}

static enum kluis_status write_and_read(struct activity *a)
{
    const enum kluis_status st =
        kluis_secret_set(a->client, "team", "own", a->value, strlen(a->value), NULL, 0, NULL);

    return st == KLUIS_OK ? read_secret(a) : st;
}

/* Reads the secret only at the start and after its events, so a lost event leaves the old value. */
static enum kluis_status follow_events(struct activity *a)
{
    static const int stop_fd = STDIN_FILENO;
    const struct kluis_event_filter filter = {"secret", "db"};
    const bool first = a->position[0] == '\0';
    const struct kluis_event_wait wait = {.size = sizeof wait,
                                          .after = first ? KLUIS_EVENTS_NOW : a->position,
                                          .filters = &filter,
                                          .filters_n = 1,
                                          .stop_fd = &stop_fd,
                                          .wait_ms = 30000};
    struct kluis_events *events = NULL;
    enum kluis_status st = kluis_events_wait(a->client, "team", &wait, 0, &events);

    if (st == KLUIS_OK) {
        (void)snprintf(a->position, sizeof a->position, "%s", events->position);
        st = first || events->n != 0 ? read_secret(a) : st;
    }
    kluis_events_free(events);
    return st;
}

static void *repeat(void *arg)
{
    struct activity *a = arg;
    struct pollfd stop = {.fd = STDIN_FILENO, .events = POLLIN};

    while (poll(&stop, 1, pause_ms) == 0) {
        const enum kluis_status st = a->step(a);

        if (st != KLUIS_OK && poll(&stop, 1, 0) == 0) {
            (void)printf("FAILED %s: %s: %s\n", a->name, kluis_last_reason(), kluis_last_error());
        }
    }
    return NULL;
}

int main(int argc, char **argv)
{
    struct activity all[] = {{.name = "read", .step = read_secret},
                             {.name = "stale", .step = read_stale},
                             {.name = "write", .step = write_and_read},
                             {.name = "events", .step = follow_events},
                             {.name = "cached", .step = read_secret}};
    /* The last activity has a client of its own, so that the cache hides no failure of the others.
     * Within this maximum age, only the event feed can bring a new value. */
    const struct kluis_cache_options cache = {.size = sizeof cache, .max_age_ms = 3600000};
    const size_t n = sizeof all / sizeof all[0];
    struct kluis_client *client = NULL, *caching = NULL;

    if (argc > 1) {
        pause_ms = (int)strtol(argv[1], NULL, 10);
    }
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    if (open_client(&client) != KLUIS_OK || open_client(&caching) != KLUIS_OK ||
        kluis_cache_enable(caching, &cache) != KLUIS_OK ||
        chdir("/") != 0) { /* A daemon leaves its folder. */
        (void)printf("FAILED to start: %s\n", kluis_last_error());
        return 1;
    }
    for (size_t i = 0; i < n; i++) {
        all[i].client = i == n - 1 ? caching : client;
        if (pthread_create(&all[i].thread, NULL, repeat, &all[i]) != 0) {
            return 1;
        }
    }
    for (size_t i = 0; i < n; i++) {
        (void)pthread_join(all[i].thread, NULL);
    }
    kluis_close(client);
    kluis_close(caching);
    return 0;
}
