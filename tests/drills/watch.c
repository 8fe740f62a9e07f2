/*
 * Records what a load balancer and an operator see during a drill. The probes bypass the router, so
 * they reach every running node. The file has one result on each line, with times in microseconds:
 *
 *   ready BEGUN ENDED MASK      the bit mask of the serving nodes whose /readyz returned 200; a mask
 *                               of 0 is followed by the mask for /emergencyz
 *   west BEGUN ENDED SUMMARY    the first line of `kluis cluster status`, which asks west first
 *   east BEGUN ENDED SUMMARY    the same when it asks east first
 *
 * SUMMARY is empty if the command printed no status.
 */
#include "common/alloc.h"
#include "tests/drills/drill.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    PROBE_MS = 500, /* The deadline for connecting to a node, and for its response. */
    READY_PAUSE_MS = 250,
    STATUS_PAUSE_MS = 1000,
    WATCHERS = SITE_CLIENTS + 1, /* One thread for the status at each site, and one for /readyz. */
    PATH_LEN = 512,
    OUTPUT_LEN = 1024,
    METRICS_LEN = 512 << 10
};

struct watcher {
    struct drill_watch *w;
    unsigned site; /* SITE_CLIENTS for the thread that asks /readyz. */
    pthread_t thread;
};

struct drill_watch {
    const struct drill *d;
    FILE *out;
    atomic_bool stop;
    struct watcher watchers[WATCHERS];
};

/* Stores the start of the response in a zeroed buffer, and returns true if its status is 200. */
static bool answers_ok(const char *host, const char *path, char *response, size_t size)
{
    const struct timeval wait = {.tv_usec = PROBE_MS * 1000};
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(DRILL_METRICS_PORT)};
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    char request[PATH_LEN];
    const int len = snprintf(request, sizeof request, "GET %s HTTP/1.0\r\n\r\n", path);
    bool ok;

    if (fd < 0) {
        return false;
    }
    (void)inet_pton(AF_INET, host, &to.sin_addr);
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait, sizeof wait);
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
    ok = connect(fd, (struct sockaddr *)&to, sizeof to) == 0 &&
         send(fd, request, (size_t)len, MSG_NOSIGNAL) == len &&
         recv(fd, response, size - 1, MSG_WAITALL) > 0 && strstr(response, " 200") != NULL;
    (void)close(fd);
    return ok;
}

unsigned drill_probe(const struct drill *d, const char *path)
{
    unsigned nodes = 0;

    for (unsigned n = 0; n < DRILL_SERVING_NODES; n++) {
        char response[sizeof "HTTP/1.1 200"] = "";

        nodes |= answers_ok(d->site->place.hosts[n], path, response, sizeof response) ? 1u << n : 0;
    }
    return nodes;
}

bool drill_counts(const struct drill *d, const char *metric)
{
    char start[PATH_LEN];
    const int len = snprintf(start, sizeof start, "\n%s ", metric);

    for (unsigned n = 0; n < DRILL_SERVING_NODES; n++) {
        char text[METRICS_LEN] = "";
        const bool ok = answers_ok(d->site->place.hosts[n], "/metrics", text, sizeof text);
        const char *line = ok ? strstr(text, start) : NULL;

        if (line != NULL && line[len] > '0') {
            return true;
        }
    }
    return false;
}

static void ask_ready(const struct drill *d, char masks[OUTPUT_LEN])
{
    const unsigned ready = drill_probe(d, "/readyz");

    if (ready != 0) {
        (void)snprintf(masks, OUTPUT_LEN, "%u", ready);
    } else {
        (void)snprintf(masks, OUTPUT_LEN, "0 %u", drill_probe(d, "/emergencyz"));
    }
}

/* Runs `kluis cluster status` with the nodes of a site as its first endpoints. */
static void ask_status(const struct drill *d, unsigned site, char summary[OUTPUT_LEN])
{
    const char *kluisd = cluster_program(d->cluster);
    char kluis[PATH_LEN];
    char token[PATH_LEN];
    char endpoints[PATH_LEN];
    char output[OUTPUT_LEN];
    const char *start;
    json_t *health;

    (void)snprintf(kluis, sizeof kluis, "%.*s/../client/cli/kluis",
                   (int)(strrchr(kluisd, '/') - kluisd), kluisd);
    (void)snprintf(token, sizeof token, "KLUIS_TOKEN_FILE=%s/token", cluster_dir(d->cluster));
    site_endpoints(d->site, site, endpoints, sizeof endpoints);
    (void)site_run((const char *[]){"env", token, kluis, "cluster", "status", "--endpoint",
                                    endpoints, "--ca-file", cluster_ca(d->cluster), "--timeout",
                                    "5", "--query", "{health: health}", "-o", "json", NULL},
                   output, sizeof output);
    start = strchr(output, '{');
    health = start == NULL ? NULL : json_loads(start, JSON_DISABLE_EOF_CHECK, NULL);
    start = json_string_value(json_object_get(health, "health"));
    (void)snprintf(summary, OUTPUT_LEN, "%s", start == NULL ? "" : start);
    json_decref(health);
}

static void *watch(void *arg)
{
    const struct watcher *t = arg;
    struct drill_watch *w = t->w;
    const bool ready = t->site == SITE_CLIENTS;

    while (!atomic_load(&w->stop)) {
        const uint64_t begun_us = harness_now_us();
        char result[OUTPUT_LEN];

        if (ready) {
            ask_ready(w->d, result);
        } else {
            ask_status(w->d, t->site, result);
        }
        (void)fprintf(w->out, "%s %llu %llu %s\n", ready ? "ready" : site_name(t->site),
                      (unsigned long long)begun_us, (unsigned long long)harness_now_us(), result);
        (void)fflush(w->out);
        for (unsigned ms = 0;
             ms < (ready ? READY_PAUSE_MS : STATUS_PAUSE_MS) && !atomic_load(&w->stop);
             ms += READY_PAUSE_MS) {
            harness_sleep_ms(READY_PAUSE_MS);
        }
    }
    return NULL;
}

struct drill_watch *drill_watch_start(const struct drill *d)
{
    struct drill_watch *w = kl_calloc(1, sizeof *w);
    FILE *out = fopen(d->probes, "we");

    if (w == NULL || out == NULL) {
        perror(d->probes);
        exit(1);
    }
    w->d = d;
    w->out = out;
    for (unsigned i = 0; i < WATCHERS; i++) {
        w->watchers[i] = (struct watcher){.w = w, .site = i};
        if (pthread_create(&w->watchers[i].thread, NULL, watch, &w->watchers[i]) != 0) {
            (void)fprintf(stderr, "drill: cannot start a thread for the probes\n");
            exit(1);
        }
    }
    return w;
}

void drill_watch_stop(struct drill_watch *w)
{
    if (w == NULL) {
        return;
    }
    atomic_store(&w->stop, true);
    for (unsigned i = 0; i < WATCHERS; i++) {
        (void)pthread_join(w->watchers[i].thread, NULL);
    }
    (void)fclose(w->out);
    kl_free(w);
}
