/*
 * Measures what a vault move and a large number of Raft groups cost.
 *
 *   regions move [SECRETS]     moves vaults of a hundredth, a tenth and all of SECRETS (100,000)
 *   regions idle               compares idle nodes of clusters with 4 and with 40 groups
 *
 * All nodes run on this machine, below $TMPDIR. KLUISD names the program.
 */
#include "tests/cluster/harness/harness.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    CALL_MS = 60000,
    WINDOW = 128,
    VALUE_LEN = 256,
    PACE_US = 10000, /* The load has 100 writes and 100 reads a second. */
    NAMES = 100,
    QUIET_MS = 5000,
    POLL_MS = 100,
    IDLE_SETTLE_MS = 15000,
    IDLE_MS = 20000,
    OUTPUT_LEN = 4096,
};

static void must(enum kluis_status st, const char *what, const char *message)
{
    if (st != KLUIS_OK) {
        (void)fprintf(stderr, "%s: %s %s\n", what, kluis_status_name(st),
                      message != NULL ? message : kluis_last_error());
        exit(1);
    }
}

/* ---- the load ---- */

/* Calls start when they are due, whether or not earlier ones have been answered. */
struct load {
    struct kluis_client *client;
    const char *vault;
    pthread_t thread;
    atomic_bool stop;
    atomic_uint open;
    atomic_ullong longest_us[2]; /* The slowest write and the slowest read. */
};

struct call {
    struct load *load;
    bool read;
    uint64_t started_us;
};

static void answered(void *arg, enum kluis_status status, struct kluis_secret *result,
                     const char *message)
{
    struct call *call = arg;
    atomic_ullong *longest = &call->load->longest_us[call->read];
    const unsigned long long took = harness_now_us() - call->started_us;
    unsigned long long seen = atomic_load(longest);

    must(status, call->read ? "read" : "write", message);
    kluis_secret_free(result);
    while (took > seen && !atomic_compare_exchange_weak(longest, &seen, took)) {
    }
    atomic_fetch_sub(&call->load->open, 1);
    free(call);
}

static void start_call(struct load *load, bool read, unsigned secret)
{
    static const char value[VALUE_LEN] = "value";
    struct call *call = malloc(sizeof *call);
    char name[32];

    if (call == NULL) {
        exit(1);
    }
    *call = (struct call){load, read, harness_now_us()};
    (void)snprintf(name, sizeof name, "secret-%u", secret);
    atomic_fetch_add(&load->open, 1);
    must(read ? kluis_secret_get_async(load->client, load->vault, name, NULL, CALL_MS, answered,
                                       call)
              : kluis_secret_set_async(load->client, load->vault, name, value, sizeof value, NULL,
                                       CALL_MS, answered, call),
         "call", NULL);
}

static void wait_open(struct load *load, unsigned most)
{
    while (atomic_load(&load->open) > most) {
        harness_sleep_ms(1);
    }
}

static void *run_load(void *arg)
{
    struct load *load = arg;
    uint64_t next = harness_now_us();

    for (unsigned n = 0; !atomic_load(&load->stop); n++, next += PACE_US) {
        const uint64_t now = harness_now_us();

        if (now < next) {
            (void)usleep((useconds_t)(next - now));
        }
        start_call(load, false, n % NAMES);
        start_call(load, true, n % NAMES);
    }
    wait_open(load, 0);
    return NULL;
}

static void start_load(struct load *load)
{
    atomic_store(&load->stop, false);
    atomic_store(&load->longest_us[0], 0);
    atomic_store(&load->longest_us[1], 0);
    if (pthread_create(&load->thread, NULL, run_load, load) != 0) {
        exit(1);
    }
}

/* Stops the load, and returns the duration of its slowest write and read in milliseconds. */
static void stop_load(struct load *load, double longest_ms[2])
{
    atomic_store(&load->stop, true);
    (void)pthread_join(load->thread, NULL);
    for (size_t i = 0; i < 2; i++) {
        longest_ms[i] = (double)atomic_load(&load->longest_us[i]) / 1000;
    }
}

/* ---- moves ---- */

static unsigned long largest_node_kib(const struct cluster *c)
{
    unsigned long most = 0;

    for (unsigned i = 0; i < cluster_size(c); i++) {
        const unsigned long kib = cluster_anon_kib(c, i);

        most = kib > most ? kib : most;
    }
    return most;
}

/* Returns true once the vault's move is done, and sets *paused_ms. Exits if the move has failed. */
static bool is_moved(struct kluis_client *client, char *vault, uint64_t *paused_ms)
{
    Kluis__V1__MoveShowRequest request = KLUIS__V1__MOVE_SHOW_REQUEST__INIT;
    Kluis__V1__MoveShowResponse *r;
    uint8_t packed[64];
    uint8_t *bytes = NULL;
    size_t len;
    bool ended;

    request.vault = vault;
    len = kluis__v1__move_show_request__pack(&request, packed);
    must(
        kluis_call(client, "/kluis.v1.Moves/Show", packed, len, false, NULL, CALL_MS, &bytes, &len),
        "move", NULL);
    r = kluis__v1__move_show_response__unpack(NULL, len, bytes);
    if (r == NULL || r->move == NULL) {
        exit(1);
    }
    ended = r->move->ended_ms != 0;
    *paused_ms = r->move->paused_ms;
    must(ended && strcmp(r->move->phase, "done") != 0 ? KLUIS_INTERNAL : KLUIS_OK, r->move->phase,
         r->move->detail);
    kluis__v1__move_show_response__free_unpacked(r, NULL);
    kluis_bytes_free(bytes, len);
    return ended;
}

static void move_one(struct cluster *c, struct kluis_client *client, char *vault, unsigned secrets)
{
    struct load load = {.client = client, .vault = vault};
    char output[OUTPUT_LEN];
    double quiet_ms[2], moving_ms[2], fill_s, move_s;
    unsigned long before_kib, most_kib = 0;
    uint64_t start = harness_now_us();
    uint64_t paused_ms = 0;

    cluster_make_vault(client, vault);
    for (unsigned i = 0; i < secrets; i++) {
        wait_open(&load, WINDOW);
        start_call(&load, false, i);
    }
    wait_open(&load, 0);
    fill_s = (double)(harness_now_us() - start) / 1e6;
    start_load(&load);
    harness_sleep_ms(QUIET_MS);
    stop_load(&load, quiet_ms);

    before_kib = largest_node_kib(c);
    start_load(&load);
    start = harness_now_us();
    must(cluster_cli(c,
                     (const char *[]){"vault", "move", "--name", vault, "--location", "east",
                                      "--no-wait", NULL},
                     output, sizeof output) == 0
             ? KLUIS_OK
             : KLUIS_INTERNAL,
         "vault move", output);
    while (!is_moved(client, vault, &paused_ms)) {
        const unsigned long kib = largest_node_kib(c);

        most_kib = kib > most_kib ? kib : most_kib;
        harness_sleep_ms(POLL_MS);
    }
    move_s = (double)(harness_now_us() - start) / 1e6;
    stop_load(&load, moving_ms);
    printf("%u secrets: moved in %.1f s, %.2f times as long as writing them; paused for %llu ms\n"
           "  slowest write %.0f ms, %.1f times that without a move; slowest read %.0f ms, %.1f "
           "times\n  largest node: %lu MiB before, at most %lu MiB during the move\n",
           secrets, move_s, move_s / fill_s, (unsigned long long)paused_ms, moving_ms[0],
           moving_ms[0] / quiet_ms[0], moving_ms[1], moving_ms[1] / quiet_ms[1], before_kib / 1024,
           most_kib / 1024);
}

static void moves(unsigned secrets)
{
    const struct cluster_options options = cluster_paired();
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);

    printf("setup: two regions of two nodes and a witness on one machine, audit log on, static "
           "token; values of %d bytes; 100 writes and 100 reads a second in the moving vault\n",
           VALUE_LEN);
    for (unsigned part = 100; part != 0; part /= 10) {
        char vault[32];

        (void)snprintf(vault, sizeof vault, "part-%u", part);
        move_one(c, client, vault, secrets / part);
    }
    kluis_close(client);
    cluster_free(c);
}

/* ---- idle nodes ---- */

struct idle {
    double cpu_percent, memory_mib, threads;
};

/* Reads the processor time of a process in seconds, and its number of threads. */
static double read_stat(pid_t pid, double *threads)
{
    enum { FIRST_FIELD = 3, USER_FIELD = 14, SYSTEM_FIELD = 15, THREADS_FIELD = 20 };
    char path[64];
    char line[1024] = "";
    char *save = NULL;
    char *rest;
    double ticks = 0;
    FILE *f;

    (void)snprintf(path, sizeof path, "/proc/%d/stat", (int)pid);
    f = fopen(path, "r");
    rest = f == NULL || fgets(line, sizeof line, f) == NULL ? NULL : strrchr(line, ')');
    if (rest == NULL) {
        perror(path);
        exit(1);
    }
    (void)fclose(f);
    for (int field = FIRST_FIELD; field <= THREADS_FIELD; field++) {
        const char *word = strtok_r(field == FIRST_FIELD ? rest + 1 : NULL, " ", &save);

        *threads = word == NULL ? 0 : strtod(word, NULL);
        ticks += field == USER_FIELD || field == SYSTEM_FIELD ? *threads : 0;
    }
    return ticks / (double)sysconf(_SC_CLK_TCK);
}

/* Measures a serving node and the witness of a cluster with three regions of so many shards. */
static void measure_idle(unsigned shards, struct idle out[2])
{
    static const char *const region[] = {"west", "east", "south", "hill"};
    static const unsigned nodes[2] = {0, 3};
    struct cluster *c;
    char regions[256];
    double before[2];

    (void)snprintf(regions, sizeof regions,
                   "[region west]\npair = east\nshards = %u\n[region east]\npair = west\nshards = "
                   "%u\n[region south]\nshards = %u\n[region hill]\n",
                   shards, shards, shards);
    c = cluster_new(&(struct cluster_options){
        .nodes = 4, .regions = regions, .region = region, .witnesses = 1u << 3});
    harness_sleep_ms(IDLE_SETTLE_MS);
    for (size_t i = 0; i < 2; i++) {
        before[i] = read_stat(cluster_pid(c, nodes[i]), &out[i].threads);
    }
    harness_sleep_ms(IDLE_MS);
    for (size_t i = 0; i < 2; i++) {
        const double seconds = read_stat(cluster_pid(c, nodes[i]), &out[i].threads) - before[i];

        out[i].cpu_percent = 100 * seconds / (IDLE_MS / 1000.0);
        out[i].memory_mib = (double)cluster_anon_kib(c, nodes[i]) / 1024;
    }
    cluster_free(c);
}

static void idle(void)
{
    static const char *const names[2] = {"node of a paired region (3 and 27 replicas)",
                                         "witness (4 and 40 replicas)"};
    struct idle few[2], many[2];

    printf("setup: three regions of one node and a witness on one machine, no vaults; clusters of "
           "4 and of 40 groups, %d s each\n",
           IDLE_MS / 1000);
    measure_idle(1, few);
    measure_idle(13, many);
    for (size_t i = 0; i < 2; i++) {
        printf("%s:\n  %.1f and %.1f %% of a core (%.1f times); %.0f and %.0f MiB (%.1f times); "
               "%.0f and %.0f threads\n",
               names[i], few[i].cpu_percent, many[i].cpu_percent,
               many[i].cpu_percent / few[i].cpu_percent, few[i].memory_mib, many[i].memory_mib,
               many[i].memory_mib / few[i].memory_mib, few[i].threads, many[i].threads);
    }
}

int main(int argc, char **argv)
{
    const unsigned secrets = argc > 2 ? (unsigned)strtoul(argv[2], NULL, 10) : 100000;

    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    if (argc == 2 && strcmp(argv[1], "idle") == 0) {
        idle();
    } else if (argc > 1 && strcmp(argv[1], "move") == 0 && secrets >= 100 * NAMES) {
        moves(secrets);
    } else {
        (void)fprintf(stderr, "usage: regions move [SECRETS, at least %d] | idle\n", 100 * NAMES);
        return 2;
    }
    return 0;
}
