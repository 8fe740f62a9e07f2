/*
 * Runs backups, restores, purges and key rotations during the faults of a drill (see
 * maintenance.h).
 */
#include "tests/drills/maintenance.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "tests/drills/site.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LEDGER_VAULT "ledger"

enum {
    WORKERS = 2,
    CALL_MS = 30000,
    LEDGER_PAUSE_MS = 100,
    KEYS_PAUSE_MS = 1500,
    LIGHT_PAUSE_MS = 1000,
    RETRY_MS = 1000,
    FINISH_MS = 120000, /* A job must succeed within this time after the fault. */
    LIVE_SECRETS = 48,
    NEW_SECRETS = 8,
    PURGES_DURING_BACKUP = 4,
    BACKUPS_PER_BACKUP_KEY = 16,
    PATH_LEN = 512,
    TEXT_LEN = 512
};

/* A thread that runs some of the jobs in turn. */
struct worker {
    struct maintenance *m;
    pthread_t thread;
    unsigned first_job, jobs_n, turn;
    unsigned pause_ms;
};

struct maintenance {
    struct cluster *cluster;
    struct kluis_client *client;
    const char *busy_vault;
    struct worker workers[WORKERS]; /* Only the first uses the ledger. */
    atomic_bool stop;
    pthread_mutex_t lock; /* Guards `interrupted` and `error` of the result. */
    struct maintenance_result result;
    /* For each job, the details of a failure that kluis_last_error() does not have. */
    char failure[MAINTENANCE_JOBS][TEXT_LEN];
    unsigned backups, backup_keys;
    unsigned purges_left; /* During the backup that is in progress. */
    uint32_t live;        /* Number of live entries in the ledger. */
    struct ledger ledger;
    struct ledger in_backup; /* What the newest vault backup must hold. */
};

/* ---- writes and purges ---- */

static enum kluis_status add_secret(struct maintenance *m)
{
    const uint32_t entry = m->ledger.n;
    char name[LEDGER_NAME_LEN];
    uint8_t value[LEDGER_VALUE_LEN];
    enum kluis_status st;

    if (entry == LEDGER_MAX) {
        return KLUIS_TOO_LARGE;
    }
    m->ledger.n++;
    ledger_name(entry, name);
    ledger_value(entry, value);
    st = kluis_secret_set(m->client, LEDGER_VAULT, name, value, sizeof value, NULL, CALL_MS, NULL);
    m->ledger.state[entry] = st == KLUIS_OK ? LEDGER_LIVE : LEDGER_UNKNOWN;
    m->live += st == KLUIS_OK;
    return st;
}

/* Purges a live secret. The first quarter is never chosen, so that it ages with the cluster. */
static enum kluis_status purge_secret(struct maintenance *m)
{
    uint32_t skip = LIVE_SECRETS / 4;
    uint32_t entry = 0;
    char name[LEDGER_NAME_LEN];
    enum kluis_status st;

    if (m->live <= skip) {
        return KLUIS_OK;
    }
    while (m->ledger.state[entry] != LEDGER_LIVE || skip-- != 0) {
        entry++;
    }
    ledger_name(entry, name);
    m->live--;
    m->in_backup.state[entry] = LEDGER_UNKNOWN; /* A backup in progress may have to start again. */
    st = kluis_secret_delete(m->client, LEDGER_VAULT, name, CALL_MS, NULL);
    st = st == KLUIS_OK ? kluis_secret_purge(m->client, LEDGER_VAULT, name, CALL_MS) : st;
    if (st == KLUIS_NOT_FOUND) { /* It stays live in the ledger and is reported as lost. */
        m->live++;
        return st;
    }
    m->ledger.state[entry] = st == KLUIS_OK ? LEDGER_PURGED : LEDGER_UNKNOWN;
    m->result.secrets_purged += st == KLUIS_OK;
    return st;
}

static enum kluis_status write_and_purge(struct maintenance *m)
{
    enum kluis_status st = KLUIS_OK;

    while (st == KLUIS_OK && m->live < LIVE_SECRETS + NEW_SECRETS) {
        st = add_secret(m);
    }
    while (st == KLUIS_OK && m->live > LIVE_SECRETS) {
        st = purge_secret(m);
    }
    return st;
}

/* ---- rotations ---- */

static enum kluis_status call(struct maintenance *m, const char *method,
                              const ProtobufCMessage *request)
{
    uint8_t packed[64];
    uint8_t *response = NULL;
    size_t len = protobuf_c_message_pack(request, packed);
    enum kluis_status st =
        kluis_call(m->client, method, packed, len, true, NULL, CALL_MS, &response, &len);

    if (st == KLUIS_OK) {
        kluis_bytes_free(response, len);
    }
    return st;
}

static enum kluis_status rotate(struct maintenance *m, bool backup_key)
{
    Kluis__V1__RotateRequest request = KLUIS__V1__ROTATE_REQUEST__INIT;

    request.backup_key = backup_key;
    return call(m, "/kluis.v1.Seal/Rotate", &request.base);
}

static enum kluis_status rotate_root_key(struct maintenance *m)
{
    return rotate(m, false);
}

static enum kluis_status rotate_vault_keys(struct maintenance *m)
{
    const char *const vaults[] = {LEDGER_VAULT, m->busy_vault};
    enum kluis_status st = KLUIS_OK;

    for (size_t i = 0; i < sizeof vaults / sizeof vaults[0] && st == KLUIS_OK; i++) {
        Kluis__V1__RotateVaultRequest request = KLUIS__V1__ROTATE_VAULT_REQUEST__INIT;
        char name[KL_VAULT_NAME_MAX + 1];

        (void)snprintf(name, sizeof name, "%s", vaults[i]);
        request.name = name;
        st = call(m, "/kluis.v1.Seal/RotateVault", &request.base);
    }
    return st;
}

/* ---- backups ---- */

/* Purges while the backup pins the state, which is when a store can lose a deletion. */
static bool purge_during_backup(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    struct maintenance *m = arg;

    (void)objects;
    (void)versions;
    (void)bytes;
    if (m->purges_left != 0) {
        m->purges_left = purge_secret(m) == KLUIS_OK ? m->purges_left - 1 : 0;
    }
    return true;
}

static enum kluis_status restore_and_compare(struct maintenance *m, const char *path)
{
    const struct kluis_backup_options options = {.patience_ms = CALL_MS, .scratch = true};
    char vault[KL_VAULT_NAME_MAX + 1];
    enum kluis_status st;

    (void)snprintf(vault, sizeof vault, "restored%u", m->backups);
    st = kluis_vault_restore(m->client, path, vault, &options, NULL);
    st = st == KLUIS_OK ? ledger_check(&m->in_backup, m->client, vault, &m->result.found) : st;
    if (st != KLUIS_OK) {
        (void)snprintf(m->failure[JOB_VAULT_BACKUP], TEXT_LEN, "vault %s: %s", vault,
                       kluis_last_error());
    }
    /* If the purge fails, the vault is purged when its short retention ends. */
    if (kluis_vault_delete(m->client, vault, CALL_MS, NULL) == KLUIS_OK) {
        (void)kluis_vault_purge(m->client, vault, CALL_MS);
    }
    return st;
}

static enum kluis_status back_up_vault(struct maintenance *m)
{
    const struct kluis_backup_options options = {
        .replace = true, .patience_ms = CALL_MS, .progress = purge_during_backup, .arg = m};
    char path[PATH_LEN];
    enum kluis_status st;

    /* Each attempt has a file of its own, because a resumed backup would show an earlier ledger. */
    (void)snprintf(path, sizeof path, "%s/ledger%u.vault", cluster_dir(m->cluster), ++m->backups);
    m->in_backup.n = m->ledger.n;
    memcpy(m->in_backup.state, m->ledger.state, m->ledger.n);
    m->purges_left = PURGES_DURING_BACKUP;
    st = kluis_vault_backup(m->client, LEDGER_VAULT, path, &options, NULL);
    if (st == KLUIS_OK && m->backups % BACKUPS_PER_BACKUP_KEY == 1 &&
        m->backup_keys < KL_GEOGRAPHY_OLDER_MAX) { /* The restore then needs an older key. */
        m->backup_keys++;
        st = rotate(m, true);
        m->result.backup_keys_rotated += st == KLUIS_OK;
    }
    st = st == KLUIS_OK ? restore_and_compare(m, path) : st;
    if (st == KLUIS_OK) {
        (void)unlink(path);
    }
    return st;
}

/* Runs `kluis cluster backup`, and lets kluisd verify the file. */
static enum kluis_status back_up_cluster(struct maintenance *m)
{
    const struct cluster *c = m->cluster;
    char *output = m->failure[JOB_CLUSTER_BACKUP];
    char path[PATH_LEN];
    char token[PATH_LEN];
    char endpoints[PATH_LEN];
    char kluis[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/all.cluster", cluster_dir(c));
    (void)snprintf(token, sizeof token, "KLUIS_TOKEN_FILE=%s/token", cluster_dir(c));
    (void)snprintf(endpoints, sizeof endpoints, "%s,%s,%s,%s", cluster_endpoint(c, 0),
                   cluster_endpoint(c, 1), cluster_endpoint(c, 2), cluster_endpoint(c, 3));
    (void)snprintf(kluis, sizeof kluis, "%.*s/../client/cli/kluis",
                   (int)(strrchr(cluster_program(c), '/') - cluster_program(c)),
                   cluster_program(c));
    if (site_run((const char *[]){"env", token, kluis, "cluster", "backup", "--file", path,
                                  "--force", "--endpoint", endpoints, "--ca-file", cluster_ca(c),
                                  NULL},
                 output, TEXT_LEN) != 0) {
        return strstr(output, "CORRUPT") != NULL ? KLUIS_CORRUPT : KLUIS_UNAVAILABLE;
    }
    return site_run((const char *[]){cluster_program(c), "restore", "--config",
                                     cluster_config(c, 0), "--from", path, "--check", NULL},
                    output, TEXT_LEN) == 0
               ? KLUIS_OK
               : KLUIS_CORRUPT;
}

/* ---- running the jobs ---- */

static const struct {
    const char *name;
    enum kluis_status (*run)(struct maintenance *m);
} jobs[MAINTENANCE_JOBS] = {
    [JOB_PURGE] = {"purges", write_and_purge},
    [JOB_VAULT_BACKUP] = {"vault_backups", back_up_vault},
    [JOB_ROOT_KEY] = {"root_key_rotations", rotate_root_key},
    [JOB_VAULT_KEYS] = {"vault_key_rotations", rotate_vault_keys},
    [JOB_CLUSTER_BACKUP] = {"cluster_backups", back_up_cluster},
};

const char *maintenance_job_name(enum maintenance_job job)
{
    return jobs[job].name;
}

static bool is_damage(enum kluis_status st)
{
    return st == KLUIS_CORRUPT || st == KLUIS_CRYPTO || st == KLUIS_INTERNAL ||
           (st >= KLUIS_BLOB_MALFORMED && st <= KLUIS_BLOB_KIND);
}

/* Logs a failure. A fatal one fails the drill. */
static void report(struct maintenance *m, const char *what, enum kluis_status st,
                   const char *details, bool fatal)
{
    char text[sizeof m->result.error];

    (void)snprintf(text, sizeof text, "%.24s: %.24s: %.140s", what, kluis_status_name(st),
                   details[0] != 0 ? details : kluis_last_error());
    text[strcspn(text, "\n")] = 0;
    printf("             maintenance %s: %s\n", fatal ? "failed" : "was interrupted", text);
    (void)pthread_mutex_lock(&m->lock);
    m->result.interrupted += !fatal;
    if (fatal && m->result.error[0] == 0) {
        memcpy(m->result.error, text, sizeof text);
    }
    (void)pthread_mutex_unlock(&m->lock);
}

static void run_job(struct maintenance *m, enum maintenance_job job, bool last_attempt)
{
    enum kluis_status st;

    m->failure[job][0] = 0;
    st = jobs[job].run(m);
    if (st == KLUIS_OK) {
        m->result.done[job]++;
        return;
    }
    report(m, jobs[job].name, st, m->failure[job], last_attempt || is_damage(st));
    harness_sleep_ms(RETRY_MS);
}

static void *run_jobs(void *arg)
{
    struct worker *w = arg;

    while (!atomic_load(&w->m->stop)) {
        run_job(w->m, (enum maintenance_job)(w->first_job + w->turn++ % w->jobs_n), false);
        harness_sleep_ms(w->pause_ms);
    }
    return NULL;
}

struct maintenance *maintenance_new(struct cluster *cluster, bool light)
{
    const struct kluis_vault_options options = {.location = "west"};
    struct maintenance *m = kl_calloc(1, sizeof *m);

    if (m == NULL) {
        perror("drill");
        exit(1);
    }
    (void)pthread_mutex_init(&m->lock, NULL);
    m->workers[0] = (struct worker){
        .m = m, .first_job = JOB_PURGE, .jobs_n = JOB_ROOT_KEY, .pause_ms = LEDGER_PAUSE_MS};
    m->workers[1] = (struct worker){.m = m,
                                    .first_job = JOB_ROOT_KEY,
                                    .jobs_n = MAINTENANCE_JOBS - JOB_ROOT_KEY,
                                    .pause_ms = KEYS_PAUSE_MS};
    for (size_t i = 0; light && i < WORKERS; i++) {
        m->workers[i].pause_ms += LIGHT_PAUSE_MS;
    }
    m->cluster = cluster;
    m->client = cluster_client(cluster);
    if (kluis_vault_create(m->client, LEDGER_VAULT, &options, CALL_MS, NULL) != KLUIS_OK) {
        (void)fprintf(stderr, "drill: cannot create the ledger's vault: %s\n", kluis_last_error());
        exit(1);
    }
    return m;
}

void maintenance_free(struct maintenance *m)
{
    if (m != NULL) {
        kluis_close(m->client);
        (void)pthread_mutex_destroy(&m->lock);
        kl_free(m);
    }
}

void maintenance_start(struct maintenance *m, const char *busy_vault)
{
    m->result = (struct maintenance_result){.ran = true};
    m->busy_vault = busy_vault;
    atomic_store(&m->stop, false);
    for (size_t i = 0; i < WORKERS; i++) {
        if (pthread_create(&m->workers[i].thread, NULL, run_jobs, &m->workers[i]) != 0) {
            (void)fprintf(stderr, "drill: cannot start a maintenance thread\n");
            exit(1);
        }
    }
}

void maintenance_stop(struct maintenance *m, struct maintenance_result *out)
{
    uint64_t until;
    enum kluis_status st;

    atomic_store(&m->stop, true);
    for (size_t i = 0; i < WORKERS; i++) {
        (void)pthread_join(m->workers[i].thread, NULL);
    }
    until = harness_now_us() + FINISH_MS * 1000ULL;
    for (unsigned job = 0; job < MAINTENANCE_JOBS; job++) {
        while (m->result.done[job] == 0 && m->result.error[0] == 0) {
            run_job(m, (enum maintenance_job)job, harness_now_us() >= until);
        }
    }
    st = ledger_check(&m->ledger, m->client, LEDGER_VAULT, &m->result.found);
    if (st != KLUIS_OK) {
        report(m, "reading the ledger", st, "", true);
    }
    *out = m->result;
}
