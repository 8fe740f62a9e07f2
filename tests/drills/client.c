/*
 * Generates the load of one region in a drill. All calls come from a service principal that logs in.
 * The program stops at SIGTERM.
 *
 * - Four streams (streams.h) use the vaults of both regions over RPC and HTTPS, as described in
 *   tests/cluster/harness/workload.h. One thread of each stream only reads, so that reads are
 *   measured even while all writes wait.
 * - For each protocol, a thread acts like a series of services that start: each opens a new client,
 *   logs in and reads a secret from both vaults.
 * - A purge observer (the "garden" in options and output) deletes secrets that have a short
 *   retention and records when they are purged.
 * - With --pairs 1, each stream also has a thread for conditional writes, and a thread follows the
 *   event feed of each vault (feed.h). The other calls are less frequent.
 *
 *   kluis-drill-client --endpoints HOST:PORT,... --ca FILE --login FILE --out FILE --first N
 *                      --timeout-ms N --retention-ms N --west VAULT --east VAULT [--garden VAULT]
 *                      [--pairs 0|1]
 *
 * HTTPS uses the hosts of the endpoints. The login file has the client id and the client secret, one
 * on each line. The output file gets the history (tests/lib/history.h) line by line, with these
 * comments. Times are in microseconds.
 *
 *   # failed CLIENT KIND BEGUN ENDED STATUS      a call that did not get an answer from the model
 *   # emergency CLIENT KIND BEGUN ENDED STATUS   a read whose answer is marked as an emergency read
 *   # start CLIENT PROTOCOL BEGUN ENDED STATUS   a service that started; CORRUPT is a wrong value
 *   # garden NAME DELETED SEEN STATE             STATE: early, purged, or kept at the end
 *
 * Exits 0, or 2 with a message when it cannot work.
 */
#include "common/names.h"
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/workload.h"
#include "tests/drills/feed.h"
#include "tests/drills/rest.h"
#include "tests/drills/streams.h"
#include "tests/lib/test.h"

#include <curl/curl.h>
#include <getopt.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>

enum {
    ENDPOINTS_MAX = 16,
    NAMES = 4,
    ROUND_MS = 3000,
    BED_MAX = 4096,
    SMALL_BED = 4, /* With --pairs, the retention outlasts the round. */
    PLANT_MS = 500,
    CALL_MS = 5000,
    RPC_THREADS = 4, /* of each stream */
    HTTPS_THREADS = 3,
    PACE_MS = 100,
    FEED_WAIT_MS = 1000,
    FEED_PAUSE_MS = 200,
    START_MS = 30000, /* The deadline of a starting service, which is the library's default. */
    START_PAUSE_MS = 750,
    PAIRS_START_PAUSES = 6,
    WORD_LEN = 256
};

struct setting {
    const char *endpoint_list, *ca, *login, *out, *vaults[DRILL_VAULTS], *garden;
    uint64_t first, timeout_ms, retention_ms, pairs;
    /* The members below are derived from the options. */
    char endpoint_text[ENDPOINTS_MAX][WORD_LEN], host_text[ENDPOINTS_MAX][WORD_LEN];
    const char *endpoints[ENDPOINTS_MAX], *hosts[ENDPOINTS_MAX];
    size_t endpoints_n;
    char client_id[WORD_LEN], client_secret[WORD_LEN];
};

struct stream {
    const struct setting *s;
    const char *vault;
    struct kluis_client *client; /* NULL if the stream uses HTTPS. */
    struct rest *rest[HTTPS_THREADS + 1];
    struct workload *workload;
};

/* A thread that acts like services that start. */
struct starter {
    const struct setting *s;
    enum drill_protocol protocol;
    FILE *out;
    atomic_bool stop;
    pthread_t thread;
};

struct feed_follower {
    struct feed_reader reader;
    atomic_bool stop;
    pthread_t thread;
};

struct plant {
    char name[32];
    uint64_t deleted_us; /* when the delete was begun */
    bool gone;
};

struct garden {
    struct kluis_client *client;
    const struct setting *s;
    FILE *out;
    atomic_bool stop;
    struct plant plants[BED_MAX];
    size_t n;
};

__attribute__((noreturn)) static void die(const char *problem, const char *cause)
{
    (void)fprintf(stderr, "kluis-drill-client: %s: %s\n", problem, cause);
    exit(2);
}

/* ---- settings ---- */

static bool parse(int argc, char **argv, struct setting *s)
{
    static const struct option options[] = {
        {"endpoints", required_argument, NULL, 'e'},
        {"ca", required_argument, NULL, 'c'},
        {"login", required_argument, NULL, 'l'},
        {"out", required_argument, NULL, 'o'},
        {"garden", required_argument, NULL, 'g'},
        {"west", required_argument, NULL, 'W'},
        {"east", required_argument, NULL, 'E'},
        {"first", required_argument, NULL, 'f'},
        {"timeout-ms", required_argument, NULL, 'd'},
        {"retention-ms", required_argument, NULL, 'r'},
        {"pairs", required_argument, NULL, 'p'},
        {NULL, 0, NULL, 0},
    };
    int id;

    while ((id = getopt_long(argc, argv, "", options, NULL)) != -1) {
        const char **text = id == 'e'   ? &s->endpoint_list
                            : id == 'c' ? &s->ca
                            : id == 'l' ? &s->login
                            : id == 'o' ? &s->out
                            : id == 'g' ? &s->garden
                            : id == 'W' ? &s->vaults[0]
                            : id == 'E' ? &s->vaults[1]
                                        : NULL;
        uint64_t *number = id == 'f'   ? &s->first
                           : id == 'd' ? &s->timeout_ms
                           : id == 'r' ? &s->retention_ms
                           : id == 'p' ? &s->pairs
                                       : NULL;

        if (text != NULL) {
            *text = optarg;
        } else if (number == NULL || kl_number_parse(optarg, 0, UINT32_MAX, number) != KL_OK) {
            return false;
        }
    }
    return s->endpoint_list != NULL && s->ca != NULL && s->login != NULL && s->out != NULL &&
           s->vaults[0] != NULL && s->vaults[1] != NULL && s->timeout_ms != 0;
}

static void split_endpoints(struct setting *s)
{
    for (const char *p = s->endpoint_list; *p != 0 && s->endpoints_n < ENDPOINTS_MAX;) {
        const size_t i = s->endpoints_n++;
        const size_t len = strcspn(p, ",");

        memcpy(s->endpoint_text[i], p, len < WORD_LEN ? len : WORD_LEN - 1);
        memcpy(s->host_text[i], s->endpoint_text[i], strcspn(s->endpoint_text[i], ":"));
        s->endpoints[i] = s->endpoint_text[i];
        s->hosts[i] = s->host_text[i];
        p += len + (p[len] == ',');
    }
}

static void read_login(struct setting *s)
{
    FILE *f = fopen(s->login, "r");

    if (f == NULL || fgets(s->client_id, WORD_LEN, f) == NULL ||
        fgets(s->client_secret, WORD_LEN, f) == NULL) {
        die("cannot read a client id and a secret", s->login);
    }
    (void)fclose(f);
    s->client_id[strcspn(s->client_id, "\n")] = 0;
    s->client_secret[strcspn(s->client_secret, "\n")] = 0;
}

/* ---- clients ---- */

static struct kluis_client *open_rpc(const struct setting *s)
{
    const struct kluis_options o = {
        .endpoints = s->endpoints, .endpoints_n = s->endpoints_n, .ca_file = s->ca};
    struct kluis_client *client = NULL;
    char err[256] = "";

    if (kluis_open(&o, &client, err, sizeof err) != KLUIS_OK) {
        die("cannot open a client", err);
    }
    return client;
}

static enum kluis_status log_in(const struct setting *s, struct kluis_client *client)
{
    const struct kluis_credentials login = {.client_id = s->client_id, .secret = s->client_secret};

    return kluis_login(client, &login, START_MS, NULL);
}

static struct rest *open_https(const struct setting *s)
{
    struct rest *r = rest_new(&(struct rest_options){.hosts = s->hosts,
                                                     .hosts_n = s->endpoints_n,
                                                     .ca_file = s->ca,
                                                     .client_id = s->client_id,
                                                     .client_secret = s->client_secret});

    if (r == NULL) {
        die("cannot open a client", "out of memory");
    }
    return r;
}

/* Returns true if the long-lived RPC client has received an emergency read since begun_us. The
 * library marks a single call only if it succeeds, so this is the test for NOT_FOUND. */
static bool emergency_since(struct kluis_client *client, uint64_t begun_us)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static uint64_t last_us;
    uint64_t age_ms = 0;
    bool since;

    (void)pthread_mutex_lock(&lock);
    if (kluis_emergency_seen(client, &age_ms)) {
        kluis_emergency_forget(client);
        last_us = harness_now_us();
    }
    since = last_us >= begun_us;
    (void)pthread_mutex_unlock(&lock);
    return since;
}

/* ---- the streams ---- */

static enum kluis_status stream_call(void *arg, unsigned thread, const struct workload_op *op,
                                     struct workload_answer *out)
{
    struct stream *t = arg;
    const unsigned timeout_ms = (unsigned)t->s->timeout_ms;
    const uint64_t begun_us = harness_now_us();
    struct kluis_served served;
    enum kluis_status st;

    if (t->client == NULL) {
        return rest_call(t->rest[thread], t->vault, timeout_ms, op, out);
    }
    st = workload_rpc(t->client, t->vault, timeout_ms, op, out);
    out->emergency = emergency_since(t->client, begun_us);
    if (st == KLUIS_OK) {
        kluis_last_served(&served);
        out->emergency = served.stale;
    }
    return st;
}

static void stream_start(struct stream *t, const struct setting *s, unsigned number,
                         struct kluis_client *client, FILE *out)
{
    const unsigned vault = drill_stream_vault(number);
    const unsigned contenders = s->pairs != 0;

    *t = (struct stream){.s = s, .vault = s->vaults[vault]};
    if (drill_stream_protocol(number) == DRILL_RPC) {
        t->client = client;
    }
    for (unsigned i = 0; t->client == NULL && i < HTTPS_THREADS + contenders; i++) {
        t->rest[i] = open_https(s);
    }
    t->workload = workload_start(&(struct workload_options){
        .threads = (t->client == NULL ? HTTPS_THREADS : RPC_THREADS) + contenders,
        .readers = 1,
        .setters = 1,
        .contenders = contenders,
        .names = NAMES,
        .round_ms = ROUND_MS,
        .seed = s->first + (uint64_t)number * DRILL_STREAM_NUMBERS,
        .first_client = (uint32_t)s->first + number * DRILL_STREAM_NUMBERS,
        .pace_ms = s->pairs != 0 ? 2 * PACE_MS : PACE_MS,
        .keep_even = true,
        .stream = out,
        .name_prefix = vault == 0 ? NULL : DRILL_EAST_PREFIX,
        .call = stream_call,
        .call_arg = t});
}

static void stream_stop(struct stream *t)
{
    struct workload_result result;

    workload_stop(t->workload, NULL, &result);
    for (unsigned i = 0; i < sizeof t->rest / sizeof t->rest[0]; i++) {
        rest_free(t->rest[i]);
    }
}

/* ---- services that start ---- */

/* Opens a client, logs in, and reads the startup secret from both vaults. */
static enum kluis_status start_service(const struct setting *s, enum drill_protocol protocol)
{
    const struct workload_op get = {.kind = KL_HISTORY_GET, .name = DRILL_STARTUP_NAME};
    struct kluis_client *client = protocol == DRILL_RPC ? open_rpc(s) : NULL;
    struct rest *rest = protocol == DRILL_HTTPS ? open_https(s) : NULL;
    enum kluis_status st = client == NULL ? KLUIS_OK : log_in(s, client);

    for (unsigned v = 0; v < DRILL_VAULTS && st == KLUIS_OK; v++) {
        struct workload_answer answer = {.emergency = false};

        st = client == NULL ? rest_call(rest, s->vaults[v], START_MS, &get, &answer)
                            : workload_rpc(client, s->vaults[v], START_MS, &get, &answer);
        if (st == KLUIS_OK && strcmp(answer.value, DRILL_STARTUP_VALUE) != 0) {
            st = KLUIS_CORRUPT;
        }
    }
    kluis_close(client);
    rest_free(rest);
    return st;
}

static void *start_services(void *arg)
{
    struct starter *t = arg;
    const uint64_t number =
        t->s->first + (uint64_t)t->protocol * DRILL_VAULTS * DRILL_STREAM_NUMBERS;

    while (!atomic_load(&t->stop)) {
        const uint64_t begun_us = harness_now_us();
        const enum kluis_status st = start_service(t->s, t->protocol);

        (void)fprintf(t->out, "# start %llu %s %llu %llu %s\n", (unsigned long long)number,
                      drill_protocol_name(t->protocol), (unsigned long long)begun_us,
                      (unsigned long long)harness_now_us(), kluis_status_name(st));
        (void)fflush(t->out);
        for (int i = t->s->pairs != 0 ? PAIRS_START_PAUSES : 1; i > 0 && !atomic_load(&t->stop);
             i--) {
            harness_sleep_ms(START_PAUSE_MS);
        }
    }
    return NULL;
}

/* ---- the event feed ---- */

static void *follow(void *arg)
{
    struct feed_follower *f = arg;

    for (; !atomic_load(&f->stop); harness_sleep_ms(FEED_PAUSE_MS)) {
        (void)feed_read(&f->reader, FEED_WAIT_MS);
    }
    return NULL;
}

static void follower_start(struct feed_follower *f, const struct setting *s, unsigned vault,
                           struct kluis_client *client)
{
    char path[FEED_PATH_LEN];

    *f = (struct feed_follower){.reader = {.client = client, .vault = s->vaults[vault]}};
    f->reader.out = fopen(feed_path(s->out, vault, path), "w");
    if (f->reader.out == NULL || pthread_create(&f->thread, NULL, follow, f) != 0) {
        die("cannot follow the events", path);
    }
}

/* Reads the rest of the feed. The runner notices if that fails. */
static void follower_stop(struct feed_follower *f)
{
    atomic_store(&f->stop, true);
    (void)pthread_join(f->thread, NULL);
    (void)feed_read(&f->reader, 0);
    (void)fclose(f->reader.out);
}

/* ---- the purge observer ---- */

static void plant_one(struct garden *g)
{
    struct plant *p = &g->plants[g->n];

    (void)snprintf(p->name, sizeof p->name, "g%llu-%zu", (unsigned long long)g->s->first, g->n);
    if (kluis_secret_set(g->client, g->s->garden, p->name, "x", 1, NULL, CALL_MS, NULL) !=
        KLUIS_OK) {
        return;
    }
    p->deleted_us = harness_now_us();
    if (kluis_secret_delete(g->client, g->s->garden, p->name, CALL_MS, NULL) == KLUIS_OK) {
        g->n++;
    }
}

/* Looks at one that is deleted; it may only be gone once its retention has passed since the delete was
 * begun. */
static void look(struct garden *g, struct plant *p)
{
    const uint64_t begun_us = harness_now_us();
    enum kluis_status st =
        kluis_secret_get_deleted(g->client, g->s->garden, p->name, CALL_MS, NULL);
    uint64_t now = harness_now_us();

    if (st != KLUIS_NOT_FOUND || emergency_since(g->client, begun_us)) {
        return;
    }
    p->gone = true;
    (void)fprintf(g->out, "# garden %s %llu %llu %s\n", p->name, (unsigned long long)p->deleted_us,
                  (unsigned long long)now,
                  now - p->deleted_us < g->s->retention_ms * 1000u ? "early" : "purged");
    (void)fflush(g->out);
}

static void *tend(void *arg)
{
    struct garden *g = arg;

    while (!atomic_load(&g->stop)) {
        if (g->n < (g->s->pairs != 0 ? SMALL_BED : BED_MAX)) {
            plant_one(g);
        }
        for (size_t i = 0; i < g->n && !atomic_load(&g->stop); i++) {
            if (!g->plants[i].gone) {
                look(g, &g->plants[i]);
            }
        }
        harness_sleep_ms(PLANT_MS);
    }
    for (size_t i = 0; i < g->n; i++) {
        if (!g->plants[i].gone) {
            (void)fprintf(g->out, "# garden %s %llu %llu kept\n", g->plants[i].name,
                          (unsigned long long)g->plants[i].deleted_us,
                          (unsigned long long)harness_now_us());
        }
    }
    return NULL;
}

/* Runs all threads until one of the signals in `end` arrives. */
static void run(const struct setting *s, struct garden *garden, const sigset_t *end)
{
    struct stream streams[DRILL_STREAMS];
    struct starter starters[DRILL_PROTOCOLS];
    struct feed_follower followers[DRILL_VAULTS];
    const unsigned followers_n = s->pairs != 0 ? DRILL_VAULTS : 0;
    pthread_t gardener;
    int got = 0;

    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        stream_start(&streams[i], s, i, garden->client, garden->out);
    }
    for (unsigned i = 0; i < DRILL_PROTOCOLS; i++) {
        starters[i] =
            (struct starter){.s = s, .protocol = (enum drill_protocol)i, .out = garden->out};
        if (pthread_create(&starters[i].thread, NULL, start_services, &starters[i]) != 0) {
            die("cannot start a thread", "out of resources");
        }
    }
    if (s->garden != NULL && pthread_create(&gardener, NULL, tend, garden) != 0) {
        die("cannot start a thread", "out of resources");
    }
    for (unsigned v = 0; v < followers_n; v++) {
        follower_start(&followers[v], s, v, garden->client);
    }
    (void)sigwait(end, &got);
    for (unsigned v = 0; v < followers_n; v++) {
        follower_stop(&followers[v]);
    }
    atomic_store(&garden->stop, true);
    for (unsigned i = 0; i < DRILL_PROTOCOLS; i++) {
        atomic_store(&starters[i].stop, true);
    }
    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        workload_pause(streams[i].workload, true);
    }
    for (unsigned i = 0; i < DRILL_STREAMS; i++) {
        stream_stop(&streams[i]);
    }
    for (unsigned i = 0; i < DRILL_PROTOCOLS; i++) {
        (void)pthread_join(starters[i].thread, NULL);
    }
    if (s->garden != NULL) {
        (void)pthread_join(gardener, NULL);
    }
}

int main(int argc, char **argv)
{
    static struct garden garden;
    static struct setting s = {.timeout_ms = 10000};
    sigset_t end;

    if (!parse(argc, argv, &s)) {
        die("invalid arguments", "see the head of tests/drills/client.c");
    }
    split_endpoints(&s);
    read_login(&s);
    (void)sigemptyset(&end);
    (void)sigaddset(&end, SIGTERM);
    (void)pthread_sigmask(SIG_BLOCK, &end,
                          NULL); /* All threads inherit this; run() waits for it. */
    if (curl_global_init(CURL_GLOBAL_DEFAULT) != CURLE_OK) {
        die("cannot start", "libcurl failed to initialise");
    }
    garden = (struct garden){.client = open_rpc(&s), .s = &s, .out = fopen(s.out, "w")};
    if (garden.out == NULL) {
        die("cannot write the history", s.out);
    }
    (void)fprintf(garden.out, "kluis-history 1\n");
    if (log_in(&s, garden.client) != KLUIS_OK) {
        die("cannot log in", kluis_last_error());
    }
    run(&s, &garden, &end);
    kluis_close(garden.client);
    return fclose(garden.out) == 0 ? 0 : 2;
}
