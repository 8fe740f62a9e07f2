/*
 * Tests the event feed while leaders are killed. A reader that keeps its position must see every
 * acknowledged change once and in order, whichever node replies.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { NODES = 3, WRITERS = 3, KILLS = 4, CALL_MS = 30000, VERSIONS_MAX = 20000 };

/* A thread that writes successive versions of its own secret. */
struct writer {
    struct kluis_client *client;
    pthread_t thread;
    char name[16];
    atomic_bool *stop;
    char (*versions)[33]; /* the acknowledged versions, in order */
    size_t n;
    bool open; /* the last call ended without an answer */
};

static void *write_versions(void *arg)
{
    struct writer *w = arg;

    while (!atomic_load(w->stop) && w->n < VERSIONS_MAX) {
        struct kluis_secret *secret = NULL;

        if (kluis_secret_set(w->client, "team", w->name, "v", 1, NULL, CALL_MS, &secret) !=
            KLUIS_OK) {
            w->open = true;
            break;
        }
        (void)snprintf(w->versions[w->n++], sizeof w->versions[0], "%s", secret->version);
        kluis_secret_free(secret);
    }
    return NULL;
}

/* Reads the event feed, and tracks its progress for each writer. */
struct reader {
    char position[100];
    struct {
        char (*versions)[33];
        size_t n;
    } of[WRITERS];
    uint64_t last_ms;
    size_t pages;
};

static void note(struct reader *r, const struct kluis_event *event)
{
    unsigned long i;

    CHECK(event->time_ms >= r->last_ms);
    r->last_ms = event->time_ms;
    if (strcmp(event->type, "Microsoft.KeyVault.SecretNewVersionCreated") != 0) {
        return;
    }
    i = strtoul(event->name + 1, NULL, 10);
    CHECK(event->name[0] == 's' && i < WRITERS && r->of[i].n < VERSIONS_MAX);
    (void)snprintf(r->of[i].versions[r->of[i].n++], 33, "%s", event->version);
}

static void read_on(struct kluis_client *client, struct reader *r)
{
    bool more = true;

    while (more) {
        struct kluis_events *page = NULL;

        CHECK_EQ(kluis_events_list(client, "team", r->position, 100, CALL_MS, &page), KLUIS_OK);
        for (size_t i = 0; i < page->n; i++) {
            note(r, &page->items[i]);
        }
        (void)snprintf(r->position, sizeof r->position, "%s", page->position);
        more = page->more;
        r->pages++;
        kluis_events_free(page);
    }
}

/* Follows the secret of the first writer with calls that wait, until its pipe is closed. */
struct follower {
    struct kluis_client *client;
    pthread_t thread;
    int stop[2];
    char (*versions)[33];
    atomic_size_t n;
};

static void *follow(void *arg)
{
    struct follower *f = arg;
    const struct kluis_event_filter filter = {"secret", "s0"};
    char position[100] = "";
    const struct kluis_event_wait wait = {.size = sizeof wait,
                                          .after = position,
                                          .filters = &filter,
                                          .filters_n = 1,
                                          .stop_fd = &f->stop[0],
                                          .wait_ms = 50000};
    struct kluis_events *page = NULL;
    enum kluis_status st;

    while ((st = kluis_events_wait(f->client, "team", &wait, CALL_MS, &page)) == KLUIS_OK) {
        for (size_t i = 0; i < page->n; i++) {
            if (strcmp(page->items[i].kind, "vault") != 0) {
                CHECK(f->n < VERSIONS_MAX);
                (void)snprintf(f->versions[f->n], 33, "%s", page->items[i].version);
                f->n++;
            }
        }
        (void)snprintf(position, sizeof position, "%s", page->position);
        kluis_events_free(page);
    }
    CHECK_EQ(st, KLUIS_CANCELLED);
    return NULL;
}

static void start_following(struct follower *f)
{
    f->versions = calloc(VERSIONS_MAX, 33);
    CHECK(f->versions != NULL && pipe2(f->stop, O_CLOEXEC) == 0);
    CHECK_EQ(pthread_create(&f->thread, NULL, follow, f), 0);
}

/* Checks that the follower sees exactly the writer's versions, and stops it in its next wait. */
static void check_followed(struct follower *f, const struct writer *w)
{
    const uint64_t until_us = harness_now_us() + CALL_MS * 1000ull;

    while (f->n < w->n && harness_now_us() < until_us) {
        harness_sleep_ms(10);
    }
    CHECK_EQ(close(f->stop[1]), 0);
    CHECK_EQ(pthread_join(f->thread, NULL), 0);
    CHECK_EQ(close(f->stop[0]), 0);
    CHECK_EQ(f->n, w->n);
    CHECK(memcmp(f->versions, w->versions, w->n * 33) == 0);
    free(f->versions);
}

TEST(events, exactly_once_through_failovers)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = NODES});
    struct kluis_client *client = cluster_client(c);
    struct writer writers[WRITERS] = {{.client = NULL}};
    struct reader reader = {.position = ""};
    struct follower follower = {.client = client};
    atomic_bool stop = false;

    cluster_make_vault(client, "team");
    start_following(&follower);
    for (unsigned i = 0; i < WRITERS; i++) {
        writers[i] = (struct writer){.client = client, .stop = &stop};
        writers[i].versions = calloc(VERSIONS_MAX, 33);
        reader.of[i].versions = calloc(VERSIONS_MAX, 33);
        CHECK(writers[i].versions != NULL && reader.of[i].versions != NULL);
        (void)snprintf(writers[i].name, sizeof writers[i].name, "s%u", i);
        CHECK_EQ(pthread_create(&writers[i].thread, NULL, write_versions, &writers[i]), 0);
    }
    for (unsigned kill = 0; kill < KILLS; kill++) {
        int leader = cluster_leader(c, client, 1, CALL_MS);

        CHECK(leader >= 0);
        for (unsigned i = 0; i < 10; i++) {
            read_on(client, &reader);
            harness_sleep_ms(50);
        }
        cluster_kill(c, (unsigned)leader);
        read_on(client, &reader);
        cluster_start(c, (unsigned)leader);
    }
    atomic_store(&stop, true);
    for (unsigned i = 0; i < WRITERS; i++) {
        CHECK_EQ(pthread_join(writers[i].thread, NULL), 0);
    }
    read_on(client, &reader);
    check_followed(&follower, &writers[0]);
    for (unsigned i = 0; i < WRITERS; i++) {
        CHECK(writers[i].n > 10 && !writers[i].open);
        CHECK_EQ(reader.of[i].n, writers[i].n);
        CHECK(memcmp(reader.of[i].versions, writers[i].versions, writers[i].n * 33) == 0);
        free(writers[i].versions);
        free(reader.of[i].versions);
    }
    CHECK(reader.pages > KILLS * 10);
    kluis_close(client);
    cluster_free(c);
}
