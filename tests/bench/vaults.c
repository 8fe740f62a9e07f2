/*
 * Measures operations on whole vaults during a steady load: a backup, a restore, and the purge of
 * many secrets that are due at the same time.
 *
 *   vaults [MIB [SECRETS]]     default: a vault of 256 MiB; 100,000 deleted secrets
 *   vaults backups             only what backups do to others, in many rounds
 *   vaults purges [SECRETS]    only the purges
 *   vaults rotation [SECRETS]  instead: the keys of so many objects are rewrapped, alone and beside the load; the root key
 *
 * Three kluisd below $TMPDIR; KLUISD names the program. Backup and restore are compared with `cp` and `openssl enc` of the
 * same bytes, purges with the deletes before them.
 */
#include "tests/bench/histogram.h"
#include "tests/cluster/harness/harness.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    NODES = 3,
    WINDOW = 128,
    CALL_MS = 60000,
    PACE_US = 4000, /* one call of the steady load; sets and gets alternate */
    NAMES = 100,
    VALUE_LEN = 20000,
    QUIET_MS = 5000,
    DAY_MS = 2000,
    AT_ONCE_DAYS = 12, /* retention of what is due at once: longer than its deletes take */
    ROUNDS = 41,       /* of purges beside the load, each followed by a time without */
    ROUND_DAYS = 2,    /* from one to the next */
    ROUND_SECRETS = 1200,
    ROTATED_SECRETS = 250, /* in one round */
    ROUNDS_MAX = 1000,     /* outliers() has no smaller number than 2^-1022 */
    BACKUP_ROUNDS = 101,
    BACKUP_ROUND_MS = 600,
    BACKUP_SECRETS = 5000,
    SETTLE_MS = 200, /* between the time with and the time without */
};

struct bench {
    struct cluster *c;
    struct kluis_client *client;
    const char *loaded;   /* the vault of the steady load, with NAMES secrets or more */
    pthread_mutex_t lock; /* guards what follows */
    pthread_cond_t room;
    unsigned open;
    uint64_t errors;
};

static double seconds_since(uint64_t us)
{
    return (double)(harness_now_us() - us) / 1e6;
}

static void must(enum kluis_status st, const char *what)
{
    if (st != KLUIS_OK) {
        (void)fprintf(stderr, "%s: %s %s\n", what, kluis_status_name(st), kluis_last_error());
        exit(1);
    }
}

/*
 * ---- the steady load: p99 of sets and gets ----
 *
 * Each call leaves when it is due, as those of many callers do. One who waited for each answer would fall behind on a machine whose
 * set takes nearly PACE_US, and the p99 would be that of his own backlog.
 */

struct steady {
    struct bench *b;
    pthread_t thread;
    atomic_bool stop;
    atomic_uint open;
    enum { BY_TURNS, SETS, GETS } calls;
    struct histogram took[2]; /* sets, gets; under the lock of b while it runs */
};
struct p99 {
    uint64_t us[2];
};
struct steady_call {
    struct steady *s;
    bool sets;
    uint64_t due_us;
};

static void steady_answered(void *arg, enum kluis_status status, struct kluis_secret *result,
                            const char *message)
{
    struct steady_call *call = arg;
    struct steady *s = call->s;
    const uint64_t us = harness_now_us() - call->due_us;

    if (status != KLUIS_OK) {
        (void)fprintf(stderr, "steady load: %s %s\n", kluis_status_name(status), message);
        exit(1);
    }
    kluis_secret_free(result);
    (void)pthread_mutex_lock(&s->b->lock);
    histogram_add(&s->took[call->sets ? 0 : 1], us);
    (void)pthread_mutex_unlock(&s->b->lock);
    free(call);
    atomic_fetch_sub(&s->open, 1);
}

static void *steady_run(void *arg)
{
    struct steady *s = arg;
    struct kluis_client *client = cluster_client(s->b->c);
    const char *vault = s->b->loaded;
    uint64_t next;

    (void)kluis_secret_get(client, vault, "secret-0", NULL, CALL_MS, NULL); /* connects */
    next = harness_now_us();

    for (unsigned n = 0; !atomic_load(&s->stop); n++, next += PACE_US) {
        struct steady_call *call = malloc(sizeof *call);
        const uint64_t now = harness_now_us();
        const bool sets = s->calls == BY_TURNS ? n % 2 == 0 : s->calls == SETS;
        char name[32];

        if (call == NULL) {
            exit(1);
        }
        if (now < next) {
            (void)usleep((useconds_t)(next - now));
        }
        *call = (struct steady_call){s, sets, next};
        (void)snprintf(name, sizeof name, "secret-%u", n / 2 % NAMES);
        atomic_fetch_add(&s->open, 1);
        must(sets ? kluis_secret_set_async(client, vault, name, "x", 1, NULL, CALL_MS,
                                           steady_answered, call)
                  : kluis_secret_get_async(client, vault, name, NULL, CALL_MS, steady_answered,
                                           call),
             "steady load");
    }
    while (atomic_load(&s->open) != 0) {
        harness_sleep_ms(1);
    }
    kluis_close(client);
    return NULL;
}

static void steady_begin(struct steady *s, struct bench *b)
{
    memset(s->took, 0, sizeof s->took);
    s->b = b;
    atomic_store(&s->stop, false);
    if (pthread_create(&s->thread, NULL, steady_run, s) != 0) {
        exit(1);
    }
}

static struct p99 steady_end(struct steady *s)
{
    atomic_store(&s->stop, true);
    (void)pthread_join(s->thread, NULL);
    return (struct p99){{histogram_at(&s->took[0], 990), histogram_at(&s->took[1], 990)}};
}

static void print_p99(struct p99 p99, struct p99 quiet)
{
    printf("  p99 of others: sets %llu us, %.1f times as long; gets %llu us, %.1f times\n",
           (unsigned long long)p99.us[0], (double)p99.us[0] / (double)quiet.us[0],
           (unsigned long long)p99.us[1], (double)p99.us[1] / (double)quiet.us[1]);
}

static struct p99 alone(struct bench *b)
{
    struct steady steady = {.calls = BY_TURNS};
    struct p99 quiet;

    for (unsigned i = 0; i < 2; i++) { /* first to get warm */
        steady_begin(&steady, b);
        harness_sleep_ms(QUIET_MS);
        quiet = steady_end(&steady);
    }
    print_p99(quiet, quiet);
    return quiet;
}

/* ---- many calls at once ---- */

static void finished(void *arg, enum kluis_status status, struct kluis_secret *result,
                     const char *message)
{
    struct bench *b = arg;

    kluis_secret_free(result);
    (void)pthread_mutex_lock(&b->lock);
    if (status != KLUIS_OK && b->errors++ == 0) {
        (void)fprintf(stderr, "first error: %s %s\n", kluis_status_name(status), message);
    }
    b->open--;
    (void)pthread_cond_signal(&b->room);
    (void)pthread_mutex_unlock(&b->lock);
}

static void wait_open(struct bench *b, unsigned below)
{
    (void)pthread_mutex_lock(&b->lock);
    while (b->open >= below) {
        (void)pthread_cond_wait(&b->room, &b->lock);
    }
    b->open++;
    (void)pthread_mutex_unlock(&b->lock);
}

/* Sets (value not NULL) or deletes n secrets; the rate. */
static double each(struct bench *b, const char *vault, unsigned n, const char *value, size_t len)
{
    const uint64_t start = harness_now_us();

    for (unsigned i = 0; i < n; i++) {
        char name[32];

        (void)snprintf(name, sizeof name, "secret-%u", i);
        wait_open(b, WINDOW);
        must(value != NULL
                 ? kluis_secret_set_async(b->client, vault, name, value, len, NULL, CALL_MS,
                                          finished, b)
                 : kluis_secret_delete_async(b->client, vault, name, CALL_MS, finished, b),
             "call");
    }
    wait_open(b, 1);
    b->open = 0;
    return n / seconds_since(start);
}

/* ---- backup and restore ---- */

static double run_command(const char *command, double mib)
{
    const uint64_t start = harness_now_us();

    if (system(command) != 0) {
        (void)fprintf(stderr, "failed: %s\n", command);
        exit(1);
    }
    return mib / seconds_since(start);
}

static unsigned long memory_kib(const struct bench *b)
{
    unsigned long most = 0;

    for (unsigned i = 0; i < NODES; i++) {
        const unsigned long kib = cluster_anon_kib(b->c, i);

        most = kib > most ? kib : most;
    }
    return most;
}

struct watch {
    const struct bench *b;
    unsigned long most_kib;
};

static bool watch_memory(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    struct watch *w = arg;
    const unsigned long kib = memory_kib(w->b);

    (void)objects;
    (void)versions;
    (void)bytes;
    w->most_kib = kib > w->most_kib ? kib : w->most_kib;
    return true;
}

static void backups(struct bench *b, unsigned mib, struct p99 quiet)
{
    static char value[VALUE_LEN];
    struct steady steady = {.calls = BY_TURNS};
    struct watch w = {.b = b};
    const struct kluis_backup_options options = {
        .replace = true, .progress = watch_memory, .arg = &w};
    char path[300], command[1000];
    unsigned long before;
    struct p99 p99;
    uint64_t start;
    struct stat st;
    double size, rate;

    cluster_make_vault(b->client, "large");
    (void)each(b, "large", mib * 52u + mib / 2, value, sizeof value);
    /* In memory: the disk is the daemons'. */
    (void)snprintf(path, sizeof path, "/dev/shm/kluis-bench-%d.vault", (int)getpid());
    before = memory_kib(b);
    steady_begin(&steady, b);
    start = harness_now_us();
    must(kluis_vault_backup(b->client, "large", path, &options, NULL), "backup");
    rate = seconds_since(start);
    p99 = steady_end(&steady);
    size = stat(path, &st) == 0 ? (double)st.st_size / 1048576 : 0;
    printf("backup: %.0f MiB, %.0f MiB/s; largest daemon %lu MiB before, %lu at most\n", size,
           size / rate, before / 1024, w.most_kib / 1024);
    print_p99(p99, quiet);
    (void)snprintf(command, sizeof command, "cp %s %s.copy && sync %s.copy", path, path, path);
    printf("  cp and sync: %.0f MiB/s\n", run_command(command, size));
    (void)snprintf(command, sizeof command,
                   "openssl enc -aes-256-ctr -pbkdf2 -k x -in %s -out %s.copy && sync %s.copy",
                   path, path, path);
    printf("  openssl enc and sync: %.0f MiB/s\n", run_command(command, size));
    before = memory_kib(b);
    w.most_kib = 0;
    steady_begin(&steady, b);
    start = harness_now_us();
    must(kluis_vault_restore(b->client, path, "copy", &options, NULL), "restore");
    rate = seconds_since(start);
    p99 = steady_end(&steady);
    printf("restore: %.0f MiB/s; largest daemon %lu MiB before, %lu at most\n", size / rate,
           before / 1024, w.most_kib / 1024);
    print_p99(p99, quiet);
    (void)snprintf(command, sizeof command, "%s.copy", path);
    (void)unlink(command);
    (void)unlink(path);
}

/* ---- purges ---- */

static bool any_deleted(struct bench *b)
{
    struct kluis_secret_list *list = NULL;
    bool any;

    must(kluis_secret_list_deleted(b->client, "purged", 1, NULL, CALL_MS, &list), "list");
    any = list->n != 0 || list->next != NULL;
    kluis_secret_list_free(list);
    return any;
}

static bool is_deleted(struct bench *b, const char *vault, unsigned i)
{
    struct kluis_secret *secret = NULL;
    char name[32];
    enum kluis_status st;

    (void)snprintf(name, sizeof name, "secret-%u", i);
    st = kluis_secret_get_deleted(b->client, vault, name, CALL_MS, &secret);
    kluis_secret_free(secret);
    must(st == KLUIS_NOT_FOUND ? KLUIS_OK : st, "get");
    return st == KLUIS_OK;
}

/* n of them on a quiet cluster. */
static void purges_at_once(struct bench *b, unsigned n)
{
    const struct kluis_vault_options options = {.retention_days = AT_ONCE_DAYS};
    double deletes, rate;
    uint64_t start, due;

    must(kluis_vault_create(b->client, "purged", &options, CALL_MS, NULL), "vault");
    (void)each(b, "purged", n, "x", 1);
    deletes = each(b, "purged", n, NULL, 0);
    due = harness_now_us() + AT_ONCE_DAYS * DAY_MS * 1000ULL;
    if (!is_deleted(b, "purged", 0)) {
        (void)fprintf(stderr, "the deletes outlasted the retention: take fewer secrets\n");
        b->errors++;
        return;
    }
    for (unsigned i = 0; i < NODES; i++) { /* so that all of it is due when they are back */
        cluster_kill(b->c, i);
    }
    while (harness_now_us() < due) {
        harness_sleep_ms(100);
    }
    for (unsigned i = 0; i < NODES; i++) {
        cluster_start(b->c, i);
    }
    if (!any_deleted(b)) {
        (void)fprintf(stderr, "all of it was purged before it could be watched\n");
        return;
    }
    start = harness_now_us();
    while (is_deleted(b, "purged", n - 1)) { /* a list would walk over all that has gone */
        harness_sleep_ms(50);
    }
    rate = n / seconds_since(start);
    printf("purge: %u due at once, %.0f/s, %.2f times the rate of their deletes (%.0f/s)\n", n,
           rate, rate / deletes, deletes);
}

/*
 * ---- what purges do to others ----
 *
 * A p99 drifts with the machine by more than purges change it. So times with purges and without alternate, each is compared
 * with its neighbour, and the median of those ratios counts. Each round has a vault, whose retention says when its secrets
 * are due. They were deleted many times faster than they are purged beside a load, so the scheduler never runs out of them.
 */

struct round {
    char vault[16];
    uint64_t due_us;
    double seconds;
    struct p99 with, without;
};

/* Sets and gets by a client each, so that no get waits for a set. Until it is over in the vault, and until until_us. */
static struct p99 measure(struct bench *b, bool (*lasts)(struct bench *b, const char *vault),
                          const char *vault, uint64_t until_us, struct histogram all[2])
{
    static struct steady load[2] = {{.calls = SETS}, {.calls = GETS}};
    struct p99 p99;

    steady_begin(&load[0], b);
    steady_begin(&load[1], b);
    do { /* the same questions with purges and without */
        harness_sleep_ms(100);
    } while (lasts(b, vault) || harness_now_us() < until_us);
    atomic_store(&load[1].stop, true);
    for (unsigned k = 0; k < 2; k++) {
        p99.us[k] = steady_end(&load[k]).us[k];
        for (size_t i = 0; i < HISTOGRAM_BUCKETS; i++) {
            all[k].count[i] += load[k].took[k].count[i];
        }
        all[k].total += load[k].took[k].total;
    }
    return p99;
}

static bool purges_last(struct bench *b, const char *vault)
{
    return is_deleted(b, vault, ROUND_SECRETS - 1);
}

static void rounds_prepare(struct bench *b, struct round rounds[ROUNDS])
{
    for (unsigned i = 0; i < ROUNDS; i++) {
        const struct kluis_vault_options options = {.retention_days = 7 + i * ROUND_DAYS};

        (void)snprintf(rounds[i].vault, sizeof rounds[i].vault, "round-%u", i);
        must(kluis_vault_create(b->client, rounds[i].vault, &options, CALL_MS, NULL), "vault");
        (void)each(b, rounds[i].vault, ROUND_SECRETS, "x", 1);
    }
    for (unsigned i = 0; i < ROUNDS; i++) {
        rounds[i].due_us = harness_now_us() + (7 + i * ROUND_DAYS) * (DAY_MS * 1000ULL);
        (void)each(b, rounds[i].vault, ROUND_SECRETS, NULL, 0);
    }
}

static int by_size(const void *a, const void *b)
{
    const double x = *(const double *)a, y = *(const double *)b;

    return (x > y) - (x < y);
}

/* How many of n sorted values may be left out at either end, so that the rest holds the true median with a probability of 95 %,
 * however they are distributed. */
static unsigned outliers(unsigned n)
{
    double chance = 1, below = 0; /* that exactly k, and that fewer, lie below the median */
    unsigned k = 0;

    for (unsigned i = 0; i < n; i++) {
        chance /= 2;
    }
    for (; below + chance <= 0.025; k++) {
        below += chance;
        chance *= (double)(n - k) / (k + 1);
    }
    return k == 0 ? 0 : k - 1;
}

static void print_ratios(const struct round *rounds, unsigned n, unsigned k,
                         const struct histogram *with, const struct histogram *without)
{
    double ratios[ROUNDS_MAX];
    const unsigned out = outliers(n);
    /* It sees what happens in few rounds only, which the median does not. */
    const double pooled = (double)histogram_at(with, 990) / (double)histogram_at(without, 990);
    double low, high;

    for (unsigned i = 0; i < n; i++) {
        ratios[i] = (double)rounds[i].with.us[k] / (double)rounds[i].without.us[k];
    }
    qsort(ratios, n, sizeof ratios[0], by_size);
    low = ratios[out];
    high = ratios[n - 1 - out];
    printf("  p99 of %s: median of %u rounds %.2f times as long (%.2f to %.2f)\n",
           k == 0 ? "sets" : "gets", n, ratios[n / 2], low, high);
    printf("    all rounds as one %.2f times: %llu us of %llu calls, without %llu us of %llu\n",
           pooled, (unsigned long long)histogram_at(with, 990), (unsigned long long)with->total,
           (unsigned long long)histogram_at(without, 990), (unsigned long long)without->total);
}

/* False: on a busy machine it did not fit into its time. */
static bool purge_round(struct bench *b, struct round *r, struct histogram with[2],
                        struct histogram without[2])
{
    const uint64_t over_us = r->due_us + (ROUND_DAYS * DAY_MS - SETTLE_MS) * 1000ULL;
    uint64_t end_us;

    if (harness_now_us() > r->due_us) {
        return false;
    }
    while (harness_now_us() < r->due_us) {
        harness_sleep_ms(1);
    }
    r->with = measure(b, purges_last, r->vault, 0, with);
    r->seconds = seconds_since(r->due_us);
    harness_sleep_ms(SETTLE_MS);
    end_us = harness_now_us() + (uint64_t)(r->seconds * 1e6); /* as long, if there is time */
    if (harness_now_us() + (uint64_t)(r->seconds * 1e6) / 2 > over_us) {
        return false;
    }
    r->without = measure(b, purges_last, r->vault, end_us < over_us ? end_us : over_us, without);
    return true;
}

static void purges_beside_others(struct bench *b)
{
    static struct histogram with[2], without[2];
    struct round rounds[ROUNDS];
    double seconds = 0;
    unsigned n = 0;

    rounds_prepare(b, rounds);
    for (unsigned i = 0; i < ROUNDS; i++) {
        struct round *r = &rounds[i];

        if (!purge_round(b, r, with, without)) {
            printf("  round %u did not fit into its time\n", i);
            continue;
        }
        seconds += r->seconds;
        printf("  round %u: %.1f s; p99 of sets %llu us, without purges %llu; of gets %llu, %llu\n",
               i, r->seconds, (unsigned long long)r->with.us[0],
               (unsigned long long)r->without.us[0], (unsigned long long)r->with.us[1],
               (unsigned long long)r->without.us[1]);
        rounds[n++] = *r;
    }
    if (n < ROUNDS * 3 / 4) {
        (void)fprintf(stderr, "too few rounds fit into their time: the machine is too busy\n");
        b->errors++;
        return;
    }
    printf("purge beside others: %.0f/s\n", n * ROUND_SECRETS / seconds);
    for (unsigned k = 0; k < 2; k++) {
        print_ratios(rounds, n, k, &with[k], &without[k]);
    }
}

/* ---- what backups do to others: one after the other is made, and held up in every other round ---- */

struct backer {
    struct bench *b;
    char path[64];
    atomic_bool held, waits, stop;
};

static bool wait_while_held(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    struct backer *k = arg;

    (void)objects;
    (void)versions;
    (void)bytes;
    while (atomic_load(&k->held)) {
        atomic_store(&k->waits, true);
        harness_sleep_ms(20);
    }
    atomic_store(&k->waits, false);
    return true;
}

static void *back_up(void *arg)
{
    struct backer *k = arg;
    struct kluis_client *client = cluster_client(k->b->c);
    const struct kluis_backup_options options = {
        .replace = true, .progress = wait_while_held, .arg = k};

    while (!atomic_load(&k->stop)) {
        must(kluis_vault_backup(client, "large", k->path, &options, NULL), "backup");
    }
    kluis_close(client);
    return NULL;
}

static bool never(struct bench *b, const char *vault)
{
    (void)b;
    (void)vault;
    return false;
}

static void backups_beside_others(struct bench *b)
{
    static char value[VALUE_LEN];
    static struct histogram with[2], without[2];
    struct round rounds[BACKUP_ROUNDS];
    struct backer k = {.b = b};
    pthread_t thread;

    cluster_make_vault(b->client, "large");
    (void)each(b, "large", BACKUP_SECRETS, value, sizeof value);
    (void)alone(b); /* while compactions end */
    (void)snprintf(k.path, sizeof k.path, "/dev/shm/kluis-bench-%d.vault", (int)getpid());
    if (pthread_create(&thread, NULL, back_up, &k) != 0) {
        exit(1);
    }
    for (unsigned i = 0; i < BACKUP_ROUNDS; i++) {
        rounds[i].with = measure(b, never, NULL, harness_now_us() + BACKUP_ROUND_MS * 1000, with);
        for (atomic_store(&k.held, true); !atomic_load(&k.waits);) {
            harness_sleep_ms(1);
        }
        rounds[i].without =
            measure(b, never, NULL, harness_now_us() + BACKUP_ROUND_MS * 1000, without);
        atomic_store(&k.held, false);
    }
    atomic_store(&k.stop, true);
    (void)pthread_join(thread, NULL);
    (void)unlink(k.path);
    printf("backups beside others:\n");
    for (unsigned i = 0; i < 2; i++) {
        print_ratios(rounds, BACKUP_ROUNDS, i, &with[i], &without[i]);
    }
}

/* ---- rotation ---- */

static void call(struct bench *b, const char *method, const ProtobufCMessage *request, bool write,
                 uint8_t **response, size_t *len)
{
    uint8_t packed[64];

    must(kluis_call(b->client, method, packed, protobuf_c_message_pack(request, packed), write,
                    NULL, CALL_MS, response, len),
         method);
}

static bool rotation_lasts(struct bench *b, const char *vault)
{
    Kluis__V1__VaultKeyRequest request = KLUIS__V1__VAULT_KEY_REQUEST__INIT;
    Kluis__V1__VaultKeyResponse *r;
    uint8_t *response = NULL;
    size_t len = 0;
    bool lasts;

    request.name = (char *)(uintptr_t)vault;
    call(b, "/kluis.v1.Seal/VaultKey", &request.base, false, &response, &len);
    r = kluis__v1__vault_key_response__unpack(NULL, len, response);
    lasts = r != NULL && r->rotating;
    kluis__v1__vault_key_response__free_unpacked(r, NULL);
    kluis_bytes_free(response, len);
    return lasts;
}

static void rotate(struct bench *b, const char *vault)
{
    Kluis__V1__RotateVaultRequest request = KLUIS__V1__ROTATE_VAULT_REQUEST__INIT;
    uint8_t *response = NULL;
    size_t len = 0;

    request.name = (char *)(uintptr_t)vault;
    call(b, "/kluis.v1.Seal/RotateVault", &request.base, true, &response, &len);
    kluis_bytes_free(response, len);
}

/* A rotation cannot be paused. So the n objects lie in many small vaults, whose rotations alternate with as long a time without.
 * The load is on the vault of the round. */
static void rotations_beside_others(struct bench *b, unsigned n)
{
    static struct histogram with[2], without[2];
    static struct round rounds[ROUNDS_MAX];
    const unsigned wanted = (n + ROTATED_SECRETS - 1) / ROTATED_SECRETS;
    const unsigned rounds_n = wanted < ROUNDS_MAX ? wanted : ROUNDS_MAX;
    double seconds = 0;

    for (unsigned i = 0; i < rounds_n; i++) {
        (void)snprintf(rounds[i].vault, sizeof rounds[i].vault, "round-%u", i);
        cluster_make_vault(b->client, rounds[i].vault);
        (void)each(b, rounds[i].vault, ROTATED_SECRETS, "x", 1);
    }
    (void)alone(b); /* while compactions end */
    for (unsigned i = 0; i < rounds_n; i++) {
        struct round *r = &rounds[i];
        uint64_t start;

        b->loaded = r->vault;
        harness_sleep_ms(SETTLE_MS);
        start = harness_now_us();
        rotate(b, r->vault);
        r->with = measure(b, rotation_lasts, r->vault, 0, with);
        r->seconds = seconds_since(start);
        seconds += r->seconds;
        harness_sleep_ms(SETTLE_MS);
        r->without = measure(b, rotation_lasts, r->vault,
                             harness_now_us() + (uint64_t)(r->seconds * 1e6), without);
    }
    printf("keys of %u objects in %u vaults, beside others: %.0f/s\n", rounds_n * ROTATED_SECRETS,
           rounds_n, rounds_n * ROTATED_SECRETS / seconds);
    for (unsigned k = 0; k < 2; k++) {
        print_ratios(rounds, rounds_n, k, &with[k], &without[k]);
    }
}

static void rotations(struct bench *b, unsigned n)
{
    char out[512];
    uint64_t start;

    cluster_make_vault(b->client, "large");
    (void)each(b, "large", n, "x", 1);
    start = harness_now_us();
    b->errors +=
        cluster_cli(b->c, (const char *const[]){"operator", "rotate", NULL}, out, sizeof out) != 0;
    printf("root key, above %u objects: %.1f s\n", n, seconds_since(start));
    start = harness_now_us();
    for (rotate(b, "large"); rotation_lasts(b, "large");) {
        harness_sleep_ms(100);
    }
    printf("key of a vault with %u objects, on a quiet cluster: %.0f/s\n", n,
           n / seconds_since(start));
    rotations_beside_others(b, n);
}

int main(int argc, char **argv)
{
    struct bench b = {.loaded = "steady"};
    const bool only_purges = argc > 1 && strcmp(argv[1], "purges") == 0;
    const unsigned secrets = argc > 2 ? (unsigned)strtoul(argv[2], NULL, 10) : 100000;

    (void)pthread_mutex_init(&b.lock, NULL);
    (void)pthread_cond_init(&b.room, NULL);
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    b.c = cluster_new(&(struct cluster_options){.nodes = NODES, .day_ms = DAY_MS});
    b.client = cluster_client(b.c);
    printf("setup: %d nodes on one machine, audit log on, static token (no JWT, no roles)\n",
           NODES);
    cluster_make_vault(b.client, b.loaded);
    for (unsigned i = 0;
         i < 100 && cluster_cli(b.c, (const char *const[]){"cluster", "upgrade", NULL},
                                (char[512]){0}, 512) != 0;
         i++) {
        harness_sleep_ms(100);
    }
    (void)each(&b, b.loaded, NAMES, "x", 1);
    if (argc > 1 && strcmp(argv[1], "rotation") == 0) {
        rotations(&b, secrets);
    } else if (argc > 1 && strcmp(argv[1], "backups") == 0) {
        backups_beside_others(&b);
    } else {
        if (!only_purges) {
            backups(&b, argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 256, alone(&b));
        }
        purges_at_once(&b, secrets);
        purges_beside_others(&b);
    }
    kluis_close(b.client);
    cluster_free(b.c);
    return b.errors == 0 ? 0 : 1;
}
