/*
 * The verifier thread: checks table files, schedules replica comparisons and applies their
 * verdicts; see verifier.h.
 */
#include "server/node/verifier/impl.h"

#include "common/alloc.h"
#include "server/config/config.h"
#include "server/crypto/files.h"
#include "server/runtime/log.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

enum {
    LOOK_MS = 1000,
    /* The delay before the first check, so that it does not compete with start-up for the disk. */
    FIRST_MS = 600000,
    RETRY_MS = 60000, /* The delay before retrying a check that could not finish. */
    /* The delay before repeating a check that found a problem or missed a voter. */
    AGAIN_MS = 3600000,
    REST_TIMES = 9,
    REST_MAX_MS = 2000,
    LINE_LEN = KL_PATH_MAX + 512,
};

struct replica {
    struct kl_verified found;
    /* The member address (node id and generation) of each entry in found.differing[]. */
    char address[KL_NODES_MAX][KL_MEMBER_ADDRESS_LEN];
    uint64_t compare_due_us;
    _Atomic uint64_t tables_due_us; /* When the table files are next verified. */
    atomic_bool suspect;            /* Set to have the table files verified immediately. */
    /* The result of the last check of the table files, and an error that has prevented two checks
     * in a row. Damage is a finding, and no such error. Only the task uses these two. */
    enum kl_status tables_status, repeated_error;
};

struct kl_verifier {
    struct kl_verifier_options o;
    struct kl_task *task;
    struct kl_comparison *comparison;
    /* Serialises changes to this node's own verdicts. Take it before `lock`. */
    pthread_mutex_t storing;
    pthread_mutex_t lock;                   /* Guards the members below. */
    struct replica replicas[KL_GROUPS_MAX]; /* Indexed by group id. */
};

/* Returns the monotonic time that lies at_most_ms from now, or verify_interval from now if that is
 * sooner. */
static uint64_t due_us(const struct kl_verifier *v, uint64_t at_most_ms)
{
    const uint64_t interval_ms = v->o.interval_ms;

    return kl_clock_mono_us(v->o.env->clock) +
           (interval_ms < at_most_ms ? interval_ms : at_most_ms) * 1000;
}

bool kl_verifier_sleep(struct kl_verifier *v, uint64_t us)
{
    return kl_task_sleep(v->task, us);
}

bool kl_verifier_throttle(struct kl_verifier *v, uint64_t began_us)
{
    const uint64_t rest_us = (kl_clock_mono_us(v->o.env->clock) - began_us) * REST_TIMES;
    const uint64_t max_us = REST_MAX_MS * UINT64_C(1000);

    return kl_verifier_sleep(v, rest_us < max_us ? rest_us : max_us);
}

/* ---- verdicts ---- */

static const char *member_address(const struct kl_group_status *status, uint64_t node_id)
{
    for (size_t k = 0; k < status->members_n; k++) {
        if (status->members[k].node_id == node_id) {
            return status->members[k].address;
        }
    }
    return "";
}

/* Sets a node's verdict, and returns the one that it had. The caller holds the lock. */
static enum kl_replica_verdict set_verdict(struct replica *r, uint64_t node_id, const char *address,
                                           enum kl_replica_verdict verdict)
{
    struct kl_verified *f = &r->found;
    enum kl_replica_verdict old = KL_REPLICA_AGREES;

    for (size_t k = 0; k < f->differing_n; k++) {
        if (f->differing[k].node_id == node_id) {
            old = f->differing[k].verdict;
            f->differing[k] = f->differing[--f->differing_n];
            memmove(r->address[k], r->address[f->differing_n], sizeof r->address[k]);
            break;
        }
    }
    if (verdict != KL_REPLICA_AGREES && f->differing_n < KL_NODES_MAX) {
        (void)snprintf(r->address[f->differing_n], sizeof r->address[0], "%.*s",
                       KL_MEMBER_ADDRESS_LEN - 1, address);
        f->differing[f->differing_n++] = (struct kl_differing){node_id, verdict};
    }
    return old;
}

/* Clears the verdicts of nodes that have been replaced or removed, because a verdict applies only
 * to the data directory that was compared. */
static void forget_replaced(struct kl_verifier *v, size_t i, const struct kl_group_status *status)
{
    struct replica *r = &v->replicas[i];

    (void)pthread_mutex_lock(&v->lock);
    for (size_t k = r->found.differing_n; k-- > 0;) {
        const uint64_t id = r->found.differing[k].node_id;

        if (id != v->o.env->view->node_id &&
            strcmp(r->address[k], member_address(status, id)) != 0) {
            (void)set_verdict(r, id, "", KL_REPLICA_AGREES);
        }
    }
    (void)pthread_mutex_unlock(&v->lock);
}

static void marker_path(const struct kl_verifier *v, size_t i, char path[LINE_LEN])
{
    (void)snprintf(path, LINE_LEN, "%s/g%u/diverged", v->o.data_dir, (unsigned)i);
}

/* Starts or ends the quarantine of this node's replica, and persists that in the file `diverged`.
 * If the file cannot be changed, the next comparison tries again. */
static void quarantine(struct kl_verifier *v, size_t i, struct kl_group *group, bool on)
{
    static const char text[] =
        "A majority of the replicas holds another state than this one. While this "
        "file exists, this replica serves no client.\n"
        "See \"Replicas that differ\" in kluisd(8).\n";
    char path[LINE_LEN];
    char err[LINE_LEN];

    kl_group_quarantine(group, on);
    marker_path(v, i, path);
    if (on && kl_file_write(path, kl_bytes_of(text, sizeof text - 1), 0600, false, err,
                            sizeof err) == KL_IO) {
        kl_log(KL_LOG_ERROR, "verify",
               "could not store the quarantine, so a restart would end it until the next "
               "comparison why=\"%s\"",
               err);
    } else if (!on && unlink(path) != 0 && errno != ENOENT) {
        kl_log(KL_LOG_ERROR, "verify",
               "could not remove the quarantine file, so a restart would quarantine the replica "
               "again; remove it manually path=%s",
               path);
    }
}

static void log_verdict(uint16_t group, uint64_t node_id, enum kl_replica_verdict verdict)
{
    static const char *const texts[] = {
        [KL_REPLICA_AGREES] = "the replica agrees with the majority again",
        [KL_REPLICA_DISPUTED] = "the replicas differ, and no majority agrees on one state; see "
                                "\"Replicas that differ\" in kluisd(8)",
        [KL_REPLICA_OUTVOTED] =
            "the replica differs from the majority and serves no client; replace "
            "its data directory, see \"Replicas that differ\" in kluisd(8)",
    };

    kl_log(verdict == KL_REPLICA_AGREES ? KL_LOG_INFO : KL_LOG_ERROR, "verify",
           "%s group=%u node=%llu", texts[verdict], (unsigned)group, (unsigned long long)node_id);
}

static void take_verdicts(struct kl_verifier *v, size_t i, struct kl_group *group,
                          const uint64_t *ids, size_t n, enum kl_replica_verdict verdict)
{
    struct kl_group_status status;

    kl_group_status(group, &status);
    for (size_t k = 0; k < n; k++) {
        const bool own = ids[k] == v->o.env->view->node_id;
        enum kl_replica_verdict old;

        if (own && verdict == KL_REPLICA_DISPUTED && kl_group_quarantined(group)) {
            /* A disputed result does not end a quarantine; only agreement with a majority does. */
            continue;
        }
        if (own) {
            quarantine(v, i, group, verdict == KL_REPLICA_OUTVOTED);
        }
        (void)pthread_mutex_lock(&v->lock);
        old = set_verdict(&v->replicas[i], ids[k], member_address(&status, ids[k]), verdict);
        (void)pthread_mutex_unlock(&v->lock);
        if (old != verdict) {
            log_verdict((uint16_t)i, ids[k], verdict);
        }
    }
}

void kl_verifier_compared(struct kl_verifier *v, const Kluis__V1__CompareResultRequest *result)
{
    const size_t i = result->group;
    struct kl_group *group = i < KL_GROUPS_MAX ? kl_env_replica(v->o.env, (uint16_t)i) : NULL;
    struct kl_group_status status;

    if (group == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&v->storing);
    take_verdicts(v, i, group, result->agreed, result->n_agreed, KL_REPLICA_AGREES);
    take_verdicts(v, i, group, result->disputed, result->n_disputed, KL_REPLICA_DISPUTED);
    take_verdicts(v, i, group, result->outvoted, result->n_outvoted, KL_REPLICA_OUTVOTED);
    (void)pthread_mutex_unlock(&v->storing);
    if (!result->finished) {
        return;
    }
    kl_group_status(group, &status);
    (void)pthread_mutex_lock(&v->lock);
    v->replicas[i].compare_due_us =
        due_us(v, result->n_agreed == status.members_n ? UINT32_MAX : AGAIN_MS);
    for (size_t k = 0; k < result->n_agreed; k++) {
        if (result->agreed[k] == v->o.env->view->node_id) {
            v->replicas[i].found.compared_us = kl_clock_mono_us(v->o.env->clock);
        }
    }
    (void)pthread_mutex_unlock(&v->lock);
}

void kl_verifier_restore(struct kl_verifier *v, size_t i, struct kl_group *group)
{
    const uint64_t now_us = kl_clock_mono_us(v->o.env->clock);
    struct replica *r = &v->replicas[i];
    char path[LINE_LEN];

    (void)pthread_mutex_lock(&v->lock);
    r->found = (struct kl_verified){.compared_us = now_us, .tables_us = now_us};
    r->compare_due_us = due_us(v, FIRST_MS);
    r->tables_due_us = r->compare_due_us;
    (void)pthread_mutex_unlock(&v->lock);
    marker_path(v, i, path);
    if (access(path, F_OK) == 0) {
        (void)pthread_mutex_lock(&v->storing);
        take_verdicts(v, i, group, &v->o.env->view->node_id, 1, KL_REPLICA_OUTVOTED);
        (void)pthread_mutex_unlock(&v->storing);
    }
}

void kl_verifier_findings(struct kl_verifier *v, size_t i, struct kl_verified *out)
{
    (void)pthread_mutex_lock(&v->lock);
    *out = v->replicas[i].found;
    (void)pthread_mutex_unlock(&v->lock);
}

/* ---- verifying table files ---- */

bool kl_verifier_damaged(struct kl_verifier *v, uint16_t group)
{
    struct kl_verified found = {.damaged = false};

    kl_verifier_findings(v, group, &found);
    return found.damaged;
}

void kl_verifier_suspect(struct kl_verifier *v, uint16_t group)
{
    atomic_store(&v->replicas[group].suspect, true);
}

/* Verifies all table files of a replica. Each table gets its own short read transaction, because an
 * open read blocks the installation of a snapshot. */
static enum kl_status read_tables(struct kl_verifier *v, struct kl_group *group, char *err,
                                  size_t err_len)
{
    struct kl_buf tables = KL_BUF(KL_KV_TABLES_LEN_MAX);
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st == KL_OK) {
        st = kl_kv_tables(read.store.kv, &tables);
        kl_group_read_local_end(group, &read);
    }
    for (size_t at = 0; st == KL_OK && at < tables.len; at += sizeof(struct kl_kv_table)) {
        const uint64_t began_us = kl_clock_mono_us(v->o.env->clock);
        struct kl_kv_table table;

        memcpy(&table, tables.ptr + at, sizeof table);
        st = kl_group_read_local(group, &read);
        if (st == KL_OK) {
            st = kl_kv_verify(read.store.kv, &table, err, err_len);
            kl_group_read_local_end(group, &read);
        }
        if (st == KL_OK && !kl_verifier_throttle(v, began_us)) {
            st = KL_CANCELLED;
        }
    }
    kl_buf_wipe(&tables);
    return st;
}

/* Searches the replica for purged records that have come back. After a finding the search is
 * repeated within an hour, so that the health problem clears once the operator has removed them. */
static void check_resurrected(struct kl_verifier *v, size_t i, struct kl_group *group)
{
    struct replica *r = &v->replicas[i];
    uint64_t count = 0;

    if (kl_verifier_resurrected(v, v->o.env->clock, group, &count) != KL_OK) {
        r->tables_due_us = due_us(v, AGAIN_MS);
        return;
    }
    if (count != 0) {
        r->tables_due_us = due_us(v, AGAIN_MS);
    }
    (void)pthread_mutex_lock(&v->lock);
    r->found.resurrected = count;
    (void)pthread_mutex_unlock(&v->lock);
}

/* Verifies a replica's table files and reports damage. The node keeps running, because it may be
 * the only one and its intact data can still be backed up. */
static void check_tables(struct kl_verifier *v, size_t i, struct kl_group *group)
{
    struct replica *r = &v->replicas[i];
    char why[LINE_LEN] = "";
    const enum kl_status st = read_tables(v, group, why, sizeof why);
    bool known;

    r->tables_due_us = due_us(v, st == KL_OK ? UINT32_MAX : st == KL_CORRUPT ? AGAIN_MS : RETRY_MS);
    r->repeated_error = st == r->tables_status && st != KL_CORRUPT ? st : KL_OK;
    r->tables_status = st;
    if (st != KL_OK && st != KL_CORRUPT) {
        return;
    }
    (void)pthread_mutex_lock(&v->lock);
    known = r->found.damaged;
    r->found.damaged = st == KL_CORRUPT;
    r->found.tables_us = kl_clock_mono_us(v->o.env->clock);
    (void)pthread_mutex_unlock(&v->lock);
    if (st == KL_OK) {
        /* Search only when the tables are intact, because reading a damaged one would stop the
         * node. */
        check_resurrected(v, i, group);
    }
    if (st == KL_CORRUPT && !known) {
        kl_log(
            KL_LOG_ERROR, "verify",
            "a table file is damaged, and the node will stop when it needs the damaged part; see "
            "\"Damaged or lost disk\" in kluisd(8) group=%u why=\"%s\"",
            (unsigned)i, why);
    }
}

/* ---- the task ---- */

static void verify_group(struct kl_verifier *v, size_t i, struct kl_group *group)
{
    struct replica *r = &v->replicas[i];
    struct kl_group_status status;
    bool due;

    if (atomic_exchange(&r->suspect, false) ||
        kl_clock_mono_us(v->o.env->clock) >= r->tables_due_us) {
        check_tables(v, i, group);
    }
    kl_group_status(group, &status);
    forget_replaced(v, i, &status);
    (void)pthread_mutex_lock(&v->lock);
    if (status.members_n == 1) {
        /* A group with one replica counts as compared. */
        r->found.compared_us = kl_clock_mono_us(v->o.env->clock);
    }
    due = status.ready && status.members_n > 1 &&
          kl_clock_mono_us(v->o.env->clock) >= r->compare_due_us;
    (void)pthread_mutex_unlock(&v->lock);
    if (due && !kl_comparison_run(v->comparison, group)) {
        (void)pthread_mutex_lock(&v->lock);
        r->compare_due_us = due_us(v, RETRY_MS);
        (void)pthread_mutex_unlock(&v->lock);
    }
}

static struct kl_round run_round(void *ctx)
{
    struct kl_verifier *v = ctx;
    enum kl_status st = KL_OK;

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = kl_env_replica(v->o.env, id);

        if (group != NULL && kl_task_continue(v->task)) {
            verify_group(v, id, group);
            st = kl_first_fault(st, v->replicas[id].repeated_error);
        }
    }
    return (struct kl_round){st, LOOK_MS * UINT64_C(1000)};
}

enum kl_status kl_verifier_new(const struct kl_verifier_options *options, struct kl_verifier **out)
{
    struct kl_verifier *v = kl_calloc(1, sizeof *v);

    if (v == NULL) {
        return KL_NO_MEMORY;
    }
    v->o = *options;
    (void)pthread_mutex_init(&v->storing, NULL);
    (void)pthread_mutex_init(&v->lock, NULL);
    v->comparison = kl_comparison_new(v, options);
    if (v->comparison == NULL) {
        kl_verifier_free(v);
        return KL_NO_MEMORY;
    }
    v->task = kl_runner_add(options->env->runner, KL_TASK_VERIFIER, run_round, v);
    *out = v;
    return KL_OK;
}

void kl_verifier_stop(struct kl_verifier *v)
{
    if (v != NULL) {
        kl_comparison_stop(v->comparison);
        kl_runner_stop(v->o.env->runner, KL_TASK_VERIFIER);
    }
}

void kl_verifier_free(struct kl_verifier *v)
{
    if (v == NULL) {
        return;
    }
    kl_comparison_free(v->comparison);
    (void)pthread_mutex_destroy(&v->lock);
    (void)pthread_mutex_destroy(&v->storing);
    kl_free(v);
}
