/* Runs scheduled backups and keeps the recovery file up to date; see backups.h. */
#include "server/node/tasks/backups/backups.h"

#include "common/alloc.h"
#include "common/backoff.h"
#include "common/names.h"
#include "server/auth/operator.h"
#include "server/core/calendar.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"
#include "server/node/tasks/backups/backup_files.h"
#include "server/node/tasks/backups/backup_review.h"
#include "server/node/tasks/backups/program.h"
#include "server/retention/due_queue.h"
#include "server/runtime/log.h"
#include "server/runtime/pool.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    /* A failed backup is retried after 15 minutes. */
    AGAIN_MS = 900000,
    /* New backups pause for this long when a failure cannot even be recorded, as on a full disk. */
    PAUSE_US = 10000000
};
enum {
    /* The maximum number of concurrent backups. Each pins a state of its group, and a group
     * allows KL_PINS_MAX pins in total. */
    SLOTS = 4,
    /* A second backup may start only after the running ones have taken this long. */
    ALONE_US = 10000000,
    REFRESH_US = 1000000, /* How often to check whether the recovery file is out of date. */
    REFRESH_LIMIT_MS = 120000,
    SEARCH_MS = 250, /* The interval between searches for due backups in a group that changes. */
};
enum { FAILING_MAX = 256, REASON_LEN = 1024, TEXT_LEN = 4096, ENV_MAX = 5, ARGS_MAX = 9 };
#define FAILED_ON "on %s: " /* The start of a recorded failure, with the name of the node. */

/* Identifies one scheduled backup: its vault, due time and group. */
struct due {
    char vault[KL_VAULT_NAME_MAX + 1];
    uint8_t vault_id[KL_ID_LEN];
    uint64_t due_ms;
    struct kl_group *group;
};

/* A copy of the backup settings in the node's configuration. */
struct settings {
    char dir[KL_PATH_MAX], command[KL_PATH_MAX], ca_file[KL_PATH_MAX];
};

struct failing {
    char vault[KL_VAULT_NAME_MAX + 1];
    struct kl_group *group;
};

/* The state of one running backup. */
struct slot {
    struct kl_job job; /* Must be the first member: the job pointer is cast back to the slot. */
    struct kl_backups *b;
    struct due due;           /* Set by kl_backups_tick() while the slot is free. */
    struct settings settings; /* The settings that this backup started with. */
    struct kl_proposal proposal;
    bool failed;       /* The proposal records a failure. */
    bool busy;         /* Guarded by kl_backups.lock. */
    uint64_t begun_us; /* Monotonic start time; only kl_backups_tick() uses it. */
};

/* Keeps the recovery file in backup_dir up to date. All fields but `busy` belong to its job. */
struct refresher {
    /* Must be the first member: the job pointer is cast back to the refresher. */
    struct kl_job job;
    struct kl_backups *b;
    atomic_bool busy;
    struct settings settings;
    uint64_t revision; /* The keyring revision that was last seen. */
    /* True once the recovery file has been written for that revision and these settings. */
    bool done;
    uint64_t retry_us, pause_us;
};

struct kl_backups {
    struct kl_pool *pool; /* Has one thread for each slot, and one for the refresher. */
    struct kl_backups_options options;
    struct slot slots[SLOTS];
    struct refresher refresher;
    struct kl_backup_files *files;
    struct kl_backup_review *review;
    atomic_bool stopping;
    /* The group that started the last backup; it lets other groups go first. Only kl_backups_tick()
     * uses this and the next three members. */
    struct kl_group *last;
    size_t looked_at[KL_GROUPS_MAX];           /* Each group's round-robin position in failing[]. */
    uint64_t refresh_us;                       /* Monotonic time of the refresher's next run. */
    struct kl_due_queue queues[KL_GROUPS_MAX]; /* Indexed by group id. */

    pthread_mutex_t lock;     /* Guards the members below. */
    struct settings next;     /* The settings that the next backup will use. */
    uint64_t paused_until_us; /* No backup starts before this monotonic time. */
    uint64_t made;
    struct failing failing[FAILING_MAX];
    size_t failing_n;
};

/* ---- running the backup program ---- */

struct texts { /* The backup program's environment, as "NAME=VALUE" strings. */
    char text[ENV_MAX][TEXT_LEN];
    char *list[ENV_MAX + 2]; /* It has room for KLUIS_BACKUP_FILES and the final NULL. */
    size_t n;
    bool cut;
};

static void put(struct texts *t, const char *name, const char *value)
{
    char *text = t->text[t->n];

    t->cut = t->cut || snprintf(text, TEXT_LEN, "%s=%s", name, value) >= TEXT_LEN;
    t->list[t->n++] = text;
}

/* Builds the backup program's environment, with a new token that permits only backups. The token is
 * passed in the environment because other users cannot read that. */
static enum kl_status fill_environment(const struct kl_backups *b, const struct settings *settings,
                                       struct texts *env)
{
    const struct kl_backups_options *o = &b->options;
    const char *path = getenv("PATH");
    char token[KL_OPERATOR_TOKEN_LEN + 1];
    uint8_t random[KL_ID_LEN];
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, random, sizeof random);

    st = st == KL_OK && !o->seal->token_key(o->seal->ctx, true, key) ? KL_SEALED : st;
    st = st == KL_OK
             ? kl_operator_token(key, KL_BACKUP_TOKEN_MS, kl_clock_wall_ms(o->login), random, token)
             : st;
    if (st == KL_OK) {
        put(env, "PATH", path == NULL ? "/usr/local/bin:/usr/bin:/bin" : path);
        /* This keeps the kluis command from loading a user's profile. */
        put(env, "HOME", "/nonexistent");
        put(env, "KLUIS_ENDPOINT", o->endpoint);
        put(env, "KLUIS_CA_FILE", settings->ca_file);
        put(env, "KLUIS_TOKEN", token);
        st = env->cut ? KL_TOO_LARGE : KL_OK;
    }
    kl_wipe(key, sizeof key);
    kl_wipe(token, sizeof token);
    return st;
}

static bool has_command(const struct slot *s)
{
    return s->settings.command[0] != '\0';
}

/* Runs a backup program with the NULL-terminated `args`. Returns true if it succeeded. `reason`
 * receives its first line of error output. `variable` is added to its environment unless it is
 * NULL. */
static bool run_program(const struct kl_backups *b, const struct settings *settings,
                        const char *const args[ARGS_MAX + 1], char *variable, uint64_t limit_ms,
                        char reason[REASON_LEN])
{
    struct texts *env = kl_calloc(1, sizeof *env);
    bool ok = false;

    if (env == NULL || fill_environment(b, settings, env) != KL_OK) {
        (void)snprintf(reason, REASON_LEN,
                       "cannot create the token and environment for the backup program");
    } else {
        /* The cast drops const; the arguments are not modified. */
        const struct kl_program program = {.args = (char *const *)(uintptr_t)args,
                                           .env = env->list,
                                           .limit_ms = limit_ms,
                                           .stop = &b->stopping};

        env->list[env->n] = variable;
        ok = kl_program_run(&program, reason, REASON_LEN);
    }
    kl_wipe(env, env == NULL ? 0 : sizeof *env);
    kl_free(env);
    return ok;
}

/* Returns the environment variable that names the vault's files in backup_dir, which the caller
 * frees. After NULL, the backup program lists the directory itself. */
static char *name_files(const struct slot *s, uint64_t last_backup_ms)
{
    static const char start[] = "KLUIS_BACKUP_FILES=/";
    struct kl_backups *b = s->b;
    const struct kl_backup_files_query query = {
        .dir = s->settings.dir,
        .vault = s->due.vault,
        .now_ms = b->options.clock->wall_ms(b->options.clock->ctx),
        .last_backup_ms = last_backup_ms,
        .stop = &b->stopping,
    };
    char *variable = kl_malloc(sizeof start + KL_BACKUP_NAMES_LEN);

    if (variable == NULL || !kl_backup_files_of(b->files, &query, variable + strlen(start))) {
        kl_free(variable);
        return NULL;
    }
    memcpy(variable, start, sizeof start - 1);
    return variable;
}

/* Reads the revision of the keyring. Returns false if that fails. */
static bool read_revision(const struct kl_node_view *view, uint64_t *revision)
{
    struct kl_group *metadata = view->group(view->ctx, 0);
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_keyring(&read.view, NULL, &record);
        kl_group_read_local_end(metadata, &read);
    }
    *revision = st == KL_OK ? record->revision : 0;
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st == KL_OK;
}

/* Runs `kluis backup run` into backup_dir, or else backup_command with the vault name and `keep`.
 * `keep` is the number of backup files to retain; 0 retains all. */
static bool run_backup(const struct slot *s, uint32_t keep, uint64_t last_backup_ms,
                       char reason[REASON_LEN])
{
    char *files = keep == 0 || has_command(s) ? NULL : name_files(s, last_backup_ms);
    uint64_t before = 0, after = 0;
    const bool known = read_revision(s->b->options.view, &before);
    bool ok;
    char number[16] = "";
    const char *const own[ARGS_MAX + 1] = {s->settings.command, s->due.vault, number};
    const char *const ours[ARGS_MAX + 1] = {
        "kluis",  "backup",      "run",           s->due.vault,
        "--wait", "--directory", s->settings.dir, keep == 0 ? NULL : "--keep",
        number,
    };

    if (keep != 0) {
        (void)snprintf(number, sizeof number, "%u", (unsigned)keep);
    }
    ok = run_program(s->b, &s->settings, has_command(s) ? own : ours, files, KL_BACKUP_TOKEN_MS,
                     reason);
    kl_free(files);
    /* A reseal ends the program's token, so the program itself can only blame that. */
    if (!ok && known && read_revision(s->b->options.view, &after) && after != before) {
        (void)snprintf(reason, REASON_LEN,
                       "the seal or a key of the cluster changed during the backup");
    }
    return ok;
}

/* ---- recording the result of a backup ---- */

/* Reads a vault's record from the local replica. Returns NULL if the vault does not exist or has no
 * backup schedule. The caller frees the record. */
static Kluis__Store__VaultRecord *scheduled(struct kl_group *group, const char *name)
{
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st != KL_OK) {
        return NULL;
    }
    st = kl_core_vault(&read.view, NULL, name, KL_WANT_LIVE, &vault);
    kl_group_read_local_end(group, &read);
    if (st == KL_OK && vault->backup == NULL) {
        kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
        vault = NULL;
    }
    return st == KL_OK ? vault : NULL;
}

static bool is_due(const struct due *due, const Kluis__Store__VaultRecord *vault)
{
    return vault->backup_due_ms == due->due_ms &&
           kl_bytes_eq(kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                       kl_bytes_of(due->vault_id, KL_ID_LEN));
}

/* Removes entry i from the list of vaults whose backup failed. The caller holds the lock. */
static void forget(struct kl_backups *b, size_t i)
{
    b->failing[i] = b->failing[--b->failing_n];
}

/* Checks one vault in the list of failed backups, and removes it if its record no longer shows a
 * failure. Another node may have backed it up since. */
static void recheck_failing(struct kl_backups *b, struct kl_group *group)
{
    struct failing one = {.group = NULL};
    Kluis__Store__VaultRecord *vault;
    size_t i;

    (void)pthread_mutex_lock(&b->lock);
    i = b->failing_n == 0 ? 0 : b->looked_at[kl_group_id(group)]++ % b->failing_n;
    if (b->failing_n != 0) {
        one = b->failing[i];
    }
    (void)pthread_mutex_unlock(&b->lock);
    if (one.group != group) {
        return;
    }
    vault = scheduled(group, one.vault);
    if (vault == NULL || vault->backup_failed_ms == 0) {
        (void)pthread_mutex_lock(&b->lock);
        if (i < b->failing_n && strcmp(b->failing[i].vault, one.vault) == 0) {
            forget(b, i);
        }
        (void)pthread_mutex_unlock(&b->lock);
    }
    if (vault != NULL) {
        kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    }
}

static void count_failing(struct kl_backups *b, struct kl_group *group, const char *vault)
{
    size_t i = 0;

    (void)pthread_mutex_lock(&b->lock);
    while (i < b->failing_n && strcmp(b->failing[i].vault, vault) != 0) {
        i++;
    }
    if (i == b->failing_n && i < FAILING_MAX) {
        (void)snprintf(b->failing[i].vault, sizeof b->failing[i].vault, "%s", vault);
        b->failing[i].group = group;
        b->failing_n++;
    }
    (void)pthread_mutex_unlock(&b->lock);
}

/* Counts a recorded failure if it happened on this node, which may have restarted since. */
static void recall_failure(void *arg, struct kl_group *group,
                           const Kluis__Store__VaultRecord *vault)
{
    struct kl_backups *b = arg;
    char start[KL_BACKUP_REASON_MAX + 1];

    (void)snprintf(start, sizeof start, FAILED_ON, b->options.node);
    if (strncmp(vault->backup_failure, start, strlen(start)) == 0) {
        count_failing(b, group, vault->name);
    }
}

static void release_slot(struct slot *s, bool back_off)
{
    struct kl_backups *b = s->b;

    (void)pthread_mutex_lock(&b->lock);
    b->paused_until_us =
        back_off ? kl_clock_mono_us(b->options.clock) + PAUSE_US : b->paused_until_us;
    s->busy = false;
    (void)pthread_mutex_unlock(&b->lock);
}

static void proposed(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes result)
{
    struct slot *s = p->arg;

    (void)index;
    (void)result;
    if (status == KL_OK && s->failed) {
        count_failing(s->b, s->due.group, s->due.vault);
    }
    /* If the failure could not be recorded, the backup is still due, so pause before retrying. */
    release_slot(s, status != KL_OK);
}

/* Proposes the result of the slot's backup, and releases the slot afterwards. */
static void propose(struct slot *s, const Kluis__Store__VaultRecord *vault,
                    Kluis__Log__BackupFailed *op)
{
    op->vault = vault->name;
    op->vault_id = vault->vault_id;
    op->due_ms = vault->backup_due_ms;
    s->failed = !op->resolved;
    s->proposal = (struct kl_proposal){.done = proposed, .arg = s};
    if (kl_backup_propose(s->due.group, op, &s->proposal) != KL_OK) {
        release_slot(s, true);
    }
}

static void note_failure(struct slot *s, const Kluis__Store__VaultRecord *vault, uint64_t again_ms,
                         const char *reason)
{
    Kluis__Log__BackupFailed op = KLUIS__LOG__BACKUP_FAILED__INIT;
    char text[KL_BACKUP_REASON_MAX + 1];

    /* A long reason is truncated. */
    if (snprintf(text, sizeof text, FAILED_ON "%s", s->b->options.node, reason) < 0) {
        text[0] = '\0';
    }
    /* The text comes from an external program, so replace unprintable characters. */
    for (size_t i = 0; text[i] != '\0'; i++) {
        text[i] = text[i] < ' ' || text[i] > '~' ? '?' : text[i];
    }
    op.again_ms = again_ms;
    op.reason = text;
    propose(s, vault, &op);
}

/* Records a success if the vault still shows a failure or is still due. A vault record without a
 * key id has had no backup since feature level 18. */
static void note_success(struct slot *s, const Kluis__Store__VaultRecord *vault)
{
    Kluis__Log__BackupFailed op = KLUIS__LOG__BACKUP_FAILED__INIT;
    const bool due = is_due(&s->due, vault);

    if (vault->backup_key_id.len == 0 || (!due && vault->backup_failed_ms == 0)) {
        release_slot(s, false);
        return;
    }
    op.resolved = true;
    op.again_ms = due ? 0 : vault->backup_due_ms;
    propose(s, vault, &op);
}

/* Returns the group's calendar time, in which its backups are due. */
static uint64_t calendar_ms(const struct kl_backups *b, struct kl_group *group)
{
    uint64_t ms = kl_clock_wall_ms(b->options.clock);
    struct kl_read read;

    if (kl_group_read_local(group, &read) == KL_OK) {
        ms = kl_core_calendar_ms(&read.view, ms);
        kl_group_read_local_end(group, &read);
    }
    return ms;
}

/*
 * Logs and records the result after the backup program has exited. If backup_command fails after
 * creating a backup, the file may not have reached its destination, so it is retried. If `kluis`
 * fails after creating one, only a later step such as deleting old files failed; that is reported,
 * and the schedule continues.
 */
static void conclude(struct slot *s, uint64_t before_ms, bool ok, const char *reason)
{
    struct kl_backups *b = s->b;
    Kluis__Store__VaultRecord *vault = scheduled(s->due.group, s->due.vault);
    const uint64_t soon_ms = calendar_ms(b, s->due.group) + AGAIN_MS;
    const bool made = vault != NULL && vault->backup_ms > before_ms;

    /* After a failure that leaves the backup due, the new backup may be one that was made by hand. */
    if (made && (ok || !is_due(&s->due, vault))) {
        (void)pthread_mutex_lock(&b->lock);
        b->made++;
        (void)pthread_mutex_unlock(&b->lock);
        kl_log(KL_LOG_INFO, "backup", "a scheduled backup was made vault=%s", s->due.vault);
    }
    if (kl_program_is_warning(reason)) {
        kl_log(KL_LOG_WARN, "backup", "the backup program gave a warning vault=%s why=%s",
               s->due.vault, reason);
        reason = "";
    }
    if (made && ok) {
        note_success(s, vault);
    } else if (atomic_load(&b->stopping) || vault == NULL || (!made && !is_due(&s->due, vault))) {
        /* Nothing to record: the backup is no longer due, or is left to the next leader. */
        release_slot(s, false);
    } else {
        const bool later = made && !has_command(s) && !is_due(&s->due, vault);

        reason = reason[0] == '\0' ? "the backup program did not create a backup" : reason;
        kl_log(KL_LOG_WARN, "backup", "a scheduled backup has failed vault=%s why=%s hint=\"%s\"",
               s->due.vault, reason,
               later ? "the backup itself was created" : "the backup is retried within 15 minutes");
        note_failure(s, vault, later ? vault->backup_due_ms : soon_ms, reason);
    }
    if (vault != NULL) {
        kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    }
}

static void run(struct kl_job *job)
{
    struct slot *s = (struct slot *)(void *)job;
    struct kl_backups *b = s->b;
    Kluis__Store__VaultRecord *vault = scheduled(s->due.group, s->due.vault);
    const bool due = vault != NULL && is_due(&s->due, vault);
    const uint64_t before_ms = due ? vault->backup_ms : 0;
    const uint32_t keep = due ? vault->backup->keep : 0;
    char reason[REASON_LEN] = "";
    bool ok = false;

    if (vault != NULL) {
        kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    }
    (void)pthread_mutex_lock(&b->lock);
    s->settings = b->next;
    (void)pthread_mutex_unlock(&b->lock);
    if (!due) {
        release_slot(s, false);
        return;
    }
    if (s->settings.dir[0] == '\0' && !has_command(s)) {
        (void)snprintf(reason, sizeof reason, "there is no backup_dir in the node's configuration");
    } else if (!has_command(s) && b->options.fits != NULL &&
               !b->options.fits(b->options.view->ctx, s->due.group, s->due.vault,
                                s->settings.dir)) {
        (void)snprintf(reason, sizeof reason,
                       "the backup would take the disk space that other vaults need; free space, "
                       "or put backup_dir on another file system than data_dir");
    } else {
        ok = run_backup(s, keep, before_ms, reason);
    }
    conclude(s, before_ms, ok, reason);
}

/* ---- finding due backups ---- */

struct search {
    struct due due;
    /* The ids of vaults that are being backed up already, which the search skips. */
    const uint8_t *running[SLOTS];
    size_t running_n;
};

static bool take(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *record)
{
    struct search *search = arg;

    if (record->kind != KL_KIND_VAULT || record->vault_id.len != KL_ID_LEN ||
        strlen(record->vault) > KL_VAULT_NAME_MAX) {
        return true;
    }
    for (size_t i = 0; i < search->running_n; i++) {
        if (memcmp(search->running[i], record->vault_id.data, KL_ID_LEN) == 0) {
            return true;
        }
    }
    memcpy(search->due.vault, record->vault, strlen(record->vault) + 1);
    memcpy(search->due.vault_id, record->vault_id.data, KL_ID_LEN);
    search->due.due_ms = due_ms;
    return false;
}

/* Finds any vault of the group that has a backup schedule. */
static bool find_scheduled(struct kl_group *group, struct search *search)
{
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    search->due = (struct due){.group = group};
    if (st == KL_OK) {
        st = kl_core_actions(&read.view, UINT64_MAX - 1, take, search);
        kl_group_read_local_end(group, &read);
    }
    return st == KL_OK && search->due.due_ms != 0;
}

/* ---- the recovery file ---- */

/* Writes the recovery file if a vault held here has a schedule. Returns false on failure. */
static bool write_recovery(const struct refresher *r, char reason[REASON_LEN])
{
    const struct kl_node_view *view = r->b->options.view;
    struct search search = {.running_n = 0};
    const char *const args[ARGS_MAX + 1] = {
        "kluis",           "backup",      "run",           search.due.vault,
        "--recovery-only", "--directory", r->settings.dir,
    };

    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = view->group(view->ctx, id);

        if (group != NULL && find_scheduled(group, &search)) {
            view->seal->follow(view->seal->ctx); /* The program's token needs the new seal. */
            return run_program(r->b, &r->settings, args, NULL, REFRESH_LIMIT_MS, reason);
        }
    }
    return true;
}

/* Writes the recovery file at start-up and whenever the keyring or backup_dir changes. Waiting for
 * the next backup is unsafe, because the old seal may be destroyed before then. */
static void refresh(struct kl_job *job)
{
    struct refresher *r = (struct refresher *)(void *)job;
    struct kl_backups *b = r->b;
    const struct kl_node_view *view = b->options.view;
    char reason[REASON_LEN] = "";
    uint64_t revision = 0;
    /* The program's token needs the time, which is unknown just after the start. */
    const bool ready = !view->sealed(view->ctx) && kl_clock_wall_ms(b->options.login) != 0 &&
                       read_revision(view, &revision);

    (void)pthread_mutex_lock(&b->lock);
    if (ready && (revision != r->revision || strcmp(r->settings.dir, b->next.dir) != 0)) {
        r->revision = revision;
        r->done = false;
        r->retry_us = 0;
        r->pause_us = REFRESH_US;
    }
    r->settings = ready ? b->next : r->settings;
    (void)pthread_mutex_unlock(&b->lock);
    if (ready && !r->done && r->settings.dir[0] != '\0' &&
        kl_clock_mono_us(b->options.clock) >= r->retry_us) {
        r->done = write_recovery(r, reason);
        if (!r->done && !atomic_load(&b->stopping)) {
            kl_log(KL_LOG_WARN, "backup",
                   "could not update the recovery file in backup_dir why=%s hint=\"the update is "
                   "retried; keep the previous seal until it succeeds\"",
                   reason);
        }
        r->retry_us = kl_clock_mono_us(b->options.clock) + r->pause_us;
        r->pause_us = kl_backoff(r->pause_us, AGAIN_MS * UINT64_C(1000), 1);
    }
    atomic_store(&r->busy, false);
}

static void start_refresh(struct kl_backups *b)
{
    struct refresher *r = &b->refresher;

    if (kl_clock_mono_us(b->options.clock) < b->refresh_us || atomic_exchange(&r->busy, true)) {
        return;
    }
    b->refresh_us = kl_clock_mono_us(b->options.clock) + REFRESH_US;
    r->job = (struct kl_job){.run = refresh};
    if (kl_pool_submit(b->pool, &r->job) != KL_OK) {
        atomic_store(&r->busy, false);
    }
}

/* ---- the next backup ---- */

/* Returns a free slot if a backup may start now, and lists in `search` the vaults that are being
 * backed up. The group that started the previous backup is skipped once, so that other groups are
 * not starved. */
static struct slot *free_slot(struct kl_backups *b, const struct kl_group *group,
                              struct search *search)
{
    const uint64_t at_us = kl_clock_mono_us(b->options.clock);
    struct slot *found = NULL;
    bool may;

    (void)pthread_mutex_lock(&b->lock);
    may = at_us >= b->paused_until_us;
    for (size_t i = 0; i < SLOTS; i++) {
        struct slot *s = &b->slots[i];

        if (s->busy) {
            search->running[search->running_n++] = s->due.vault_id;
            may = may && at_us - s->begun_us >= ALONE_US;
        } else {
            found = s;
        }
    }
    (void)pthread_mutex_unlock(&b->lock);
    if (!may || found == NULL) {
        return NULL;
    }
    if (group == b->last) {
        b->last = NULL;
        return NULL;
    }
    return found;
}

void kl_backups_tick(struct kl_backups *b, struct kl_group *group, bool leads)
{
    struct search search = {.due = {.group = group}};
    struct slot *s;

    recheck_failing(b, group);
    if (atomic_load(&b->stopping)) {
        return;
    }
    start_refresh(b);
    kl_backup_review_tick(b->review, group, leads);
    s = leads ? free_slot(b, group, &search) : NULL;
    if (s == NULL || !kl_due_queue_next(&b->queues[kl_group_id(group)], group, take, &search)) {
        return;
    }
    (void)pthread_mutex_lock(&b->lock);
    s->busy = true;
    (void)pthread_mutex_unlock(&b->lock);
    b->last = group;
    s->due = search.due;
    s->begun_us = kl_clock_mono_us(b->options.clock);
    s->job = (struct kl_job){.run = run};
    if (kl_pool_submit(b->pool, &s->job) != KL_OK) {
        release_slot(s, false);
    }
}

void kl_backups_configure(struct kl_backups *b, const struct kl_config *config)
{
    (void)pthread_mutex_lock(&b->lock);
    memcpy(b->next.dir, config->backup_dir, sizeof b->next.dir);
    memcpy(b->next.command, config->backup_command, sizeof b->next.command);
    memcpy(b->next.ca_file, config->ca_file, sizeof b->next.ca_file);
    b->paused_until_us = 0;
    (void)pthread_mutex_unlock(&b->lock);
}

void kl_backups_counts(struct kl_backups *b, uint64_t *made, uint64_t *failing)
{
    if (b == NULL) {
        *made = *failing = 0;
        return;
    }
    (void)pthread_mutex_lock(&b->lock);
    *made = b->made;
    *failing = b->failing_n;
    (void)pthread_mutex_unlock(&b->lock);
}

enum kl_status kl_backups_new(const struct kl_backups_options *options, struct kl_backups **out)
{
    struct kl_backups *b = kl_calloc(1, sizeof *b);
    enum kl_status st;

    if (b == NULL) {
        return KL_NO_MEMORY;
    }
    b->options = *options;
    (void)pthread_mutex_init(&b->lock, NULL);
    b->refresher.b = b;
    for (size_t i = 0; i < SLOTS; i++) {
        b->slots[i].b = b;
    }
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        b->queues[i] =
            (struct kl_due_queue){.clock = options->clock, .backups = true, .period_ms = SEARCH_MS};
    }
    b->files = kl_backup_files_new();
    b->review = kl_backup_review_new(&(struct kl_backup_review_options){
        .clock = options->clock, .view = options->view, .failed = recall_failure, .arg = b});
    st = b->files == NULL || b->review == NULL
             ? KL_NO_MEMORY
             : kl_pool_new_slow("kluis-backup", SLOTS + 1, SLOTS + 1, &b->pool);
    if (st != KL_OK) {
        kl_backups_free(b);
        return st;
    }
    *out = b;
    return KL_OK;
}

void kl_backups_stop(struct kl_backups *b)
{
    if (b != NULL) {
        atomic_store(&b->stopping, true);
        kl_pool_free(b->pool);
        b->pool = NULL;
    }
}

void kl_backups_free(struct kl_backups *b)
{
    if (b != NULL) {
        kl_backup_files_free(b->files);
        kl_backup_review_free(b->review);
        (void)pthread_mutex_destroy(&b->lock);
        kl_free(b);
    }
}
