/* The background thread that collects the metrics which need disk access; see disk_scan.h. */
#include "server/node/metrics/disk_scan.h"

#include "common/alloc.h"
#include "server/core/calendar.h"
#include "server/core/core.h"
#include "server/identity/authority.h"
#include "server/identity/cluster_key.h"

#include <fts.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    SOON_MS = 200, /* The scan interval while the cluster time is unknown, and in test clusters. */
    REST_TIMES = 50,
    REST_MAX_MS = 300000,
    /* Vaults scanned in one read transaction. Reads are kept short, because an open read blocks the
     * installation of a snapshot. */
    PAGE_VAULTS = 256,
};

/* The totals over the vaults of one replica. Times are cluster times; UINT64_MAX means none. */
struct vault_totals {
    uint64_t applied;  /* The totals hold while the replica stays at this log index, */
    uint64_t until_ms; /* until this time, when the next backup becomes due. */
    uint64_t at_ms;    /* The time for which `due` was counted. */
    uint64_t vaults, scheduled, failing, due;
    /* The earliest due time, and the oldest last backup with and without a schedule. */
    uint64_t first_due_ms, scheduled_ms, unscheduled_ms;
};

struct kl_disk_scan {
    const struct kl_task_env *env;
    const struct kl_config *config;
    struct kl_task *task;
    /* The results of the scan in progress; only the scan thread uses them. */
    struct kl_findings next;
    struct vault_totals totals[KL_GROUPS_MAX]; /* Indexed by group id. */
    pthread_mutex_t lock;                      /* Guards `found`, the results of the last scan. */
    struct kl_findings found;
};

/* Returns the allocated disk space under DATA_DIR/gN/NAME in bytes, counted as du(1) does. */
static uint64_t bytes_below(const char *data_dir, uint16_t group, const char *name)
{
    char path[KL_PATH_MAX + 32];
    char *const roots[] = {path, NULL};
    const FTSENT *entry;
    uint64_t bytes = 0;
    FTS *tree;

    (void)snprintf(path, sizeof path, "%s/g%u/%s", data_dir, (unsigned)group, name);
    tree = fts_open(roots, FTS_PHYSICAL | FTS_COMFOLLOW | FTS_NOCHDIR, NULL);
    if (tree == NULL) {
        return 0;
    }
    while ((entry = fts_read(tree)) != NULL) {
        if (entry->fts_info == FTS_F) {
            bytes += (uint64_t)entry->fts_statp->st_blocks * S_BLKSIZE;
        }
    }
    (void)fts_close(tree);
    return bytes;
}

/* ---- scanning one replica ---- */

struct walk {
    uint64_t now_ms, calendar_ms;
    struct kl_group_findings found;
    struct vault_totals totals;
    unsigned left; /* How many more vaults the current read transaction may visit. */
    char last[KL_VAULT_NAME_MAX + 1];
};

static void keep_longest(uint64_t *longest_ms, uint64_t since_ms, uint64_t now_ms)
{
    if (since_ms < now_ms && now_ms - since_ms > *longest_ms) {
        *longest_ms = now_ms - since_ms;
    }
}

static void keep_earliest(uint64_t *earliest_ms, uint64_t ms)
{
    *earliest_ms = ms < *earliest_ms ? ms : *earliest_ms;
}

static bool count_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct walk *w = arg;
    struct vault_totals *t = &w->totals;

    t->vaults++;
    t->scheduled += vault->backup != NULL;
    t->failing += vault->backup_failed_ms != 0;
    if (vault->backup_due_ms > w->calendar_ms) {
        keep_earliest(&t->until_ms, vault->backup_due_ms);
    } else if (vault->backup_due_ms != 0) {
        t->due++;
        keep_earliest(&t->first_due_ms, vault->backup_due_ms);
    }
    keep_earliest(vault->backup != NULL ? &t->scheduled_ms : &t->unscheduled_ms,
                  vault->backup_ms != 0 ? vault->backup_ms : vault->created_ms);
    (void)snprintf(w->last, sizeof w->last, "%s", vault->name);
    return --w->left != 0;
}

static enum kl_status read_vaults(const struct kl_disk_scan *s, struct kl_group *group,
                                  struct walk *w)
{
    enum kl_status st;

    do {
        struct kl_read read;

        w->left = PAGE_VAULTS;
        st = kl_task_continue(s->task) ? kl_group_read_local(group, &read) : KL_CANCELLED;
        if (st == KL_OK) {
            st = kl_core_vaults(&read.view, KL_WANT_LIVE, w->last, count_vault, w);
            kl_group_read_local_end(group, &read);
        }
    } while (st == KL_OK && w->left == 0);
    return st;
}

/* Fills in the findings about vaults. It reads the vaults only if the last totals are outdated, so
 * that the cost of an idle replica does not grow with their number. */
static enum kl_status find_vaults(struct kl_disk_scan *s, struct kl_group *group, uint64_t applied,
                                  struct walk *w)
{
    struct vault_totals *t = &s->totals[kl_group_id(group)];
    struct kl_group_findings *f = &w->found;

    if (applied != t->applied || w->calendar_ms >= t->until_ms || w->calendar_ms < t->at_ms) {
        enum kl_status st;

        w->totals = (struct vault_totals){.applied = applied,
                                          .until_ms = UINT64_MAX,
                                          .at_ms = w->calendar_ms,
                                          .first_due_ms = UINT64_MAX,
                                          .scheduled_ms = UINT64_MAX,
                                          .unscheduled_ms = UINT64_MAX};
        st = read_vaults(s, group, w);
        if (st != KL_OK) {
            return st;
        }
        *t = w->totals;
    }
    f->vaults = t->vaults;
    f->backups_scheduled = t->scheduled;
    f->backups_failing = t->failing;
    f->backups_due = t->due;
    keep_longest(&f->backup_overdue_ms, t->first_due_ms, w->calendar_ms);
    keep_longest(&f->backup_age_ms, t->scheduled_ms, w->now_ms);
    keep_longest(&f->unscheduled_age_ms, t->unscheduled_ms, w->now_ms);
    return KL_OK;
}

static enum kl_status read_purges(const struct kl_view *view, struct walk *w)
{
    uint64_t first_ms = UINT64_MAX;
    enum kl_status st = kl_core_purges_due(view, w->now_ms, KL_DISK_SCAN_PURGES_MAX,
                                           &w->found.purges_due, &first_ms);

    keep_longest(&w->found.purge_overdue_ms, first_ms, w->now_ms);
    return st;
}

static enum kl_status read_token_key(const struct kl_view *metadata, uint64_t now_ms,
                                     uint64_t *ends_ms)
{
    Kluis__Item__ClusterKey *key = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_signing_key(metadata, now_ms, &key, name);

    *ends_ms = st == KL_OK ? key->created_ms + KL_SIGNING_KEY_DAYS * KL_DAY_MS : 0;
    kl_pb_wipe_free((ProtobufCMessage *)key, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Scans one replica. On failure, *out keeps the results of the previous scan. */
static enum kl_status read_group(struct kl_disk_scan *s, struct kl_group *group, uint64_t now_ms,
                                 struct kl_group_findings *out)
{
    const uint16_t id = kl_group_id(group);
    struct walk w = {.now_ms = now_ms, .found = {.known = true}};
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);
    uint64_t applied;

    if (st != KL_OK) {
        return st;
    }
    applied = read.applied;
    w.calendar_ms = kl_core_calendar_ms(&read.view, now_ms);
    st = id == 0 ? read_token_key(&read.view, now_ms, &s->next.token_key_ends_ms)
                 : read_purges(&read.view, &w);
    kl_group_read_local_end(group, &read);
    st = st == KL_OK ? find_vaults(s, group, applied, &w) : st;
    if (st == KL_OK) {
        w.found.level = kl_env_level(s->env, id);
        w.found.store_bytes = bytes_below(s->config->data_dir, id, "state");
        w.found.log_bytes = bytes_below(s->config->data_dir, id, "log");
        *out = w.found;
    }
    return st;
}

/* ---- the scan thread ---- */

/* Scans the file system and all replicas once. */
static struct kl_round run_round(void *ctx)
{
    struct kl_disk_scan *s = ctx;
    const struct kl_clock *clock = s->env->clock;
    const uint64_t began_us = kl_clock_mono_us(clock);
    const uint64_t now_ms = kl_clock_wall_ms(clock);
    const uint64_t period_ms = now_ms == 0 || s->config->test_cluster ? SOON_MS : KL_DISK_SCAN_MS;
    bool whole = now_ms != 0;
    enum kl_status fault = KL_OK;
    struct statvfs disk;
    uint64_t rest_ms;

    if (statvfs(s->config->data_dir, &disk) == 0) {
        s->next.disk_bytes = (uint64_t)disk.f_blocks * disk.f_frsize;
        s->next.disk_free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    }
    for (uint16_t id = 0; now_ms != 0 && id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = kl_env_replica(s->env, id);
        const enum kl_status st =
            group == NULL ? KL_OK : read_group(s, group, now_ms, &s->next.groups[id]);

        whole = whole && st == KL_OK;
        fault = kl_first_fault(fault, st);
    }
    if (whole) {
        s->next.whole_us = began_us;
    }
    (void)pthread_mutex_lock(&s->lock);
    s->found = s->next;
    (void)pthread_mutex_unlock(&s->lock);
    rest_ms =
        s->config->test_cluster ? 0 : (kl_clock_mono_us(clock) - began_us) * REST_TIMES / 1000;
    rest_ms = rest_ms < period_ms ? period_ms : rest_ms < REST_MAX_MS ? rest_ms : REST_MAX_MS;
    return (struct kl_round){fault, rest_ms * 1000};
}

void kl_disk_scan_findings(struct kl_disk_scan *disk_scan, struct kl_findings *out)
{
    (void)pthread_mutex_lock(&disk_scan->lock);
    *out = disk_scan->found;
    (void)pthread_mutex_unlock(&disk_scan->lock);
}

enum kl_status kl_disk_scan_new(const struct kl_task_env *env, const struct kl_config *config,
                                struct kl_disk_scan **out)
{
    struct kl_disk_scan *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->env = env;
    s->config = config;
    s->found.whole_us = s->next.whole_us = kl_clock_mono_us(env->clock);
    (void)pthread_mutex_init(&s->lock, NULL);
    s->task = kl_runner_add(env->runner, KL_TASK_DISK_SCAN, run_round, s);
    if (kl_runner_start(env->runner) != KL_OK) {
        kl_disk_scan_free(s);
        return KL_NO_MEMORY;
    }
    *out = s;
    return KL_OK;
}

void kl_disk_scan_free(struct kl_disk_scan *disk_scan)
{
    if (disk_scan != NULL) {
        kl_runner_stop(disk_scan->env->runner, KL_TASK_DISK_SCAN);
        (void)pthread_mutex_destroy(&disk_scan->lock);
        kl_free(disk_scan);
    }
}
