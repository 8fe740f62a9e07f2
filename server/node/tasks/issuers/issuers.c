/*
 * Schedules the refreshes of trusted issuers' keys; see issuers.h.
 * The task's thread makes all decisions. Each lookup runs on a short-lived thread of its own, so
 * that a slow issuer delays no other.
 */
#include "server/node/tasks/issuers/issuers.h"

#include "server/handlers/parts.h"
#include "server/runtime/log.h"

#include <pthread.h>
#include <strings.h>

enum {
    ROUND_US = 500000,
    REFRESHES_PER_DAY = 288, /* The keys are refreshed every five minutes. */
    RETRY_US = 30000000,     /* A failed refresh is repeated after this time. */
    /* Unauthenticated callers can cause refreshes, so those of one issuer start this far apart. */
    PAUSE_US = 3000000,
    LOG_AGAIN_US = 600000000, /* A continuing failure is logged at this interval. */
    STORE_US = 10000000,      /* The time within which new keys must be proposed. */
    BACKGROUND_MAX = 8,       /* Concurrent refreshes for which no call waits. */
    LOOKUPS_MAX = 8,          /* Concurrent lookups for Trust/Set. */
    /* The limits on waiting calls. Every issuer keeps a few places even above the total, so that a
     * flood of tokens for other issuers cannot prevent its refresh. */
    WAITERS_MAX = 1024,
    WAITERS_EACH_MAX = 256,
    WAITERS_EACH_MIN = 8,
    /* Concurrent calls can exceed the limit on issuers, and deleted ones linger for a round. */
    ENTRIES_MAX = 2 * KL_ISSUERS_MAX,
};

struct waiter {
    struct waiter *next;
    struct kl_key_wait wait;
    uint64_t since_us;
    bool in_round; /* It arrived before the round's view was opened, which is thus not older. */
    enum kl_status status;
    kl_group_done_fn done;
    void *arg;
};

/* A lookup for a call, or a refresh. */
struct job {
    struct job *next;
    struct kl_issuers *owner;
    struct kl_issuer_lookup *lookup;
    pthread_t thread;
    atomic_bool cancel;
    bool ended; /* Its thread or its proposal has ended with `status`. */
    enum kl_status status;
    kl_group_done_fn done; /* NULL for a refresh. */
    void *arg;

    /* The remaining members serve a refresh. */
    struct entry *entry;
    struct kl_issuer_lookup own;
    Kluis__Store__ItemRecord *record; /* The stored issuer from which the refresh started. */
    bool storing;                     /* The thread was joined, and new keys are proposed. */
    struct kl_proposal proposal;
    uint8_t new_id[KL_ID_LEN];
};

/* The leader's state of one issuer with fetched keys. An empty name marks an unused entry. */
struct entry {
    struct kl_key_wait of; /* The stored issuer to which the state applies. */
    struct kl_refresh_state state;
    struct job *job;
    bool seen;           /* The current round has found the issuer. */
    uint64_t started_us; /* When the latest refresh started; 0 if none has. */
    uint64_t due_us, logged_us;
};

struct kl_issuers {
    const struct kl_task_env *env;
    struct kl_task *task;
    struct kl_issuer_view view;
    uint64_t interval_us;
    struct waiter *released; /* Waiters whose callback is due after the lock is released. */

    pthread_mutex_t lock; /* Guards the members below, and `ended` and `status` of each job. */
    bool stop;
    struct waiter *waiters;
    struct job *jobs;
    struct entry entries[ENTRIES_MAX];
};

static struct entry *entry_named(struct kl_issuers *s, const char *name)
{
    for (size_t i = 0; i < ENTRIES_MAX; i++) {
        if (strcasecmp(s->entries[i].of.name, name) == 0) {
            return &s->entries[i];
        }
    }
    return NULL;
}

static bool is_record(const uint8_t item_id[KL_ID_LEN], const Kluis__Store__ItemRecord *record)
{
    return kl_bytes_eq(kl_bytes_of(item_id, KL_ID_LEN), kl_pb_view(record->item_id));
}

/* ---- jobs ---- */

static void end_job(struct job *j, enum kl_status status)
{
    struct kl_issuers *s = j->owner;

    (void)pthread_mutex_lock(&s->lock);
    j->status = status;
    j->ended = true;
    kl_task_wake(s->task);
    (void)pthread_mutex_unlock(&s->lock);
}

static void *run_job(void *arg)
{
    struct job *j = arg;

    end_job(j, kl_issuer_look_up(j->lookup, &j->cancel));
    return NULL;
}

static void free_job(struct job *j)
{
    if (j != NULL) {
        kl_pb_wipe_free((ProtobufCMessage *)j->own.issuer, &kl_pb_allocator);
        kl_pb_wipe_free((ProtobufCMessage *)j->record, &kl_pb_allocator);
        kl_free(j);
    }
}

/* Starts the job's thread, or frees the job and returns false. The caller holds the lock. */
static bool start_job(struct kl_issuers *s, struct job *j)
{
    j->owner = s;
    if (pthread_create(&j->thread, NULL, run_job, j) != 0) {
        free_job(j);
        return false;
    }
    j->next = s->jobs;
    s->jobs = j;
    return true;
}

static size_t count_jobs(const struct kl_issuers *s, bool refreshes)
{
    size_t n = 0;

    for (const struct job *j = s->jobs; j != NULL; j = j->next) {
        n += (j->done == NULL) == refreshes;
    }
    return n;
}

/* Starts a refresh. If memory runs out, the next round tries again. The caller holds the lock. */
static void start_refresh(struct kl_issuers *s, struct entry *e,
                          const Kluis__Store__ItemRecord *record)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    struct job *j = kl_calloc(1, sizeof *j);

    if (j != NULL && kl_pb_pack(&record->base, &packed) == KL_OK) {
        j->record = kluis__store__item_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
        j->own.issuer = kluis__item__trusted_issuer__unpack(&kl_pb_allocator, record->value.len,
                                                            record->value.data);
    }
    kl_buf_wipe(&packed);
    if (j == NULL || j->record == NULL || j->own.issuer == NULL) {
        free_job(j);
        return;
    }
    j->lookup = &j->own;
    j->entry = e;
    if (start_job(s, j)) {
        e->job = j;
        e->started_us = kl_clock_mono_us(s->env->clock);
    }
}

static void stored(struct kl_proposal *p, enum kl_status status, uint64_t index,
                   struct kl_bytes result)
{
    (void)index;
    if (status == KL_OK) {
        Kluis__Log__CommandResult *r =
            kluis__log__command_result__unpack(&kl_pb_allocator, result.len, result.ptr);

        status = r == NULL ? KL_NO_MEMORY : (enum kl_status)r->status;
        kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    }
    end_job(p->arg, status);
}

/* Proposes the fetched issuer, or returns KL_NOT_FOUND if it equals the stored one. The command
 * names the record from which the refresh started, so it fails with KL_CHANGED if an administrator
 * has replaced or deleted the issuer since. */
static enum kl_status store(struct job *j, struct kl_group *group)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    struct kl_changes *changes = NULL;
    enum kl_status st = kl_pb_pack(&j->own.issuer->base, &value);

    if (st == KL_OK && kl_bytes_eq(kl_buf_bytes(&value), kl_pb_view(j->record->value))) {
        st = KL_NOT_FOUND;
    }
    j->proposal =
        (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX),
                             .give_up_us = kl_clock_mono_us(j->owner->env->clock) + STORE_US,
                             .done = stored,
                             .arg = j};
    st = st == KL_OK ? kl_changes_new(j->owner->env->entropy, &changes) : st;
    if (st == KL_OK) {
        kl_changes_put(changes, KL_ITEM_TRUST, j->record->name, j->record, &j->own.issuer->base);
        memcpy(j->new_id, kl_changes_last_id(changes), KL_ID_LEN);
        st = kl_changes_command(changes, &command);
    }
    st = st == KL_OK ? kl_pb_pack(&command.base, &j->proposal.command) : st;
    st = st == KL_OK ? kl_group_propose(group, &j->proposal) : st;
    if (st != KL_OK) {
        kl_buf_wipe(&j->proposal.command);
    }
    kl_changes_free(changes);
    kl_buf_wipe(&value);
    return st;
}

/* Records the result of a refresh: KL_OK for new keys, KL_NOT_FOUND for the same keys, or an error.
 * The caller holds the lock. */
static void note_result(const struct kl_issuers *s, struct job *j, enum kl_status st)
{
    const uint64_t now_us = kl_clock_mono_us(s->env->clock);
    struct entry *e = j->entry;
    const bool failed_before = e->state.error[0] != '\0';

    e->job = NULL;
    if (atomic_load(&j->cancel) || st == KL_CHANGED) {
        e->started_us = e->due_us = 0; /* The result says nothing about the current issuer. */
        return;
    }
    if (st == KL_OK || st == KL_NOT_FOUND) {
        if (st == KL_OK) {
            memcpy(e->of.item_id, j->new_id, KL_ID_LEN);
        }
        if (st == KL_OK || failed_before) {
            kl_log(KL_LOG_INFO, "issuers",
                   "refreshed the keys of a trusted issuer issuer=%s changed=%s", e->of.name,
                   st == KL_OK ? "yes" : "no");
        }
        e->state = (struct kl_refresh_state){.refreshed_ms = kl_clock_wall_ms(s->env->clock)};
        e->due_us = now_us + s->interval_us;
        return;
    }
    if (j->own.why[0] == '\0') {
        (void)snprintf(j->own.why, sizeof j->own.why, "cannot store the new keys: %s",
                       kl_status_info(st)->text);
    }
    memcpy(e->state.error, j->own.why, sizeof e->state.error);
    e->due_us = now_us + (s->interval_us < RETRY_US ? s->interval_us : RETRY_US);
    if (!failed_before || now_us - e->logged_us > LOG_AGAIN_US) {
        e->logged_us = now_us;
        kl_log(KL_LOG_WARN, "issuers",
               "cannot refresh the keys of a trusted issuer; the last keys stay in use issuer=%s "
               "why=\"%s\"",
               e->of.name, e->state.error);
    }
}

/* Unlinks and returns a job that has ended, or returns NULL. The caller holds the lock. */
static struct job *take_ended(struct kl_issuers *s)
{
    for (struct job **at = &s->jobs; *at != NULL; at = &(*at)->next) {
        struct job *j = *at;

        if (j->ended) {
            *at = j->next;
            j->ended = false;
            return j;
        }
    }
    return NULL;
}

/* Continues every job whose thread or proposal has ended. */
static void continue_jobs(struct kl_issuers *s, struct kl_group *group)
{
    struct job *j;

    (void)pthread_mutex_lock(&s->lock);
    while ((j = take_ended(s)) != NULL) {
        enum kl_status st = j->status;
        bool proposed = false;

        (void)pthread_mutex_unlock(&s->lock);
        if (!j->storing) {
            (void)pthread_join(j->thread, NULL);
        }
        if (j->done != NULL) {
            j->done(j->arg, st);
        } else if (!j->storing && st == KL_OK && !atomic_load(&j->cancel)) {
            st = store(j, group);
            proposed = j->storing = st == KL_OK;
        }
        (void)pthread_mutex_lock(&s->lock);
        if (proposed) {
            j->next = s->jobs;
            s->jobs = j;
            continue;
        }
        if (j->done == NULL) {
            note_result(s, j, st);
        }
        free_job(j);
    }
    (void)pthread_mutex_unlock(&s->lock);
}

/* ---- rounds ---- */

static void release(struct kl_issuers *s, struct waiter **at, enum kl_status status)
{
    struct waiter *w = *at;

    *at = w->next;
    w->status = status;
    w->next = s->released;
    s->released = w;
}

/* Releases the issuer's waiters that have their answer, and returns true if others remain. A
 * refresh that started before a waiter arrived may have missed the waiter's key, so it does not
 * count. The caller holds the lock. */
static bool answer_waiters(struct kl_issuers *s, const struct entry *e,
                           const Kluis__Store__ItemRecord *record)
{
    bool remain = false;

    for (struct waiter **at = &s->waiters; *at != NULL;) {
        const struct waiter *w = *at;
        const bool concerned = w->in_round && strcasecmp(w->wait.name, e->of.name) == 0;

        if (concerned && !is_record(w->wait.item_id, record)) {
            release(s, at, KL_CHANGED);
        } else if (concerned && e->job == NULL && e->started_us > w->since_us) {
            release(s, at, e->state.error[0] == '\0' ? KL_NOT_FOUND : KL_IO);
        } else {
            remain = remain || concerned;
            at = &(*at)->next;
        }
    }
    return remain;
}

/* Brings an entry in line with the stored issuer, and starts a refresh if one is needed. The caller
 * holds the lock. */
static void examine(struct kl_issuers *s, struct entry *e, const Kluis__Store__ItemRecord *record)
{
    const uint64_t now_us = kl_clock_mono_us(s->env->clock);
    bool wanted;

    e->seen = true;
    if (!is_record(e->of.item_id, record) && e->job == NULL) {
        *e = (struct entry){.seen = true};
        (void)snprintf(e->of.name, sizeof e->of.name, "%s", record->name);
        memcpy(e->of.item_id, record->item_id.data, KL_ID_LEN);
    } else if (!is_record(e->of.item_id, record) && !e->job->storing) {
        atomic_store(&e->job->cancel, true);
    }
    wanted = answer_waiters(s, e, record);
    if (e->job == NULL && (e->started_us == 0 || now_us - e->started_us >= PAUSE_US) &&
        (wanted || (now_us >= e->due_us && count_jobs(s, true) < BACKGROUND_MAX))) {
        start_refresh(s, e, record);
    }
}

static bool visit_issuer(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct kl_issuers *s = arg;
    Kluis__Item__TrustedIssuer *i = kluis__item__trusted_issuer__unpack(
        &kl_pb_allocator, record->value.len, record->value.data);

    if (i != NULL && i->jwks_uri[0] != '\0' && record->item_id.len == KL_ID_LEN) {
        struct entry *e;

        (void)pthread_mutex_lock(&s->lock);
        e = entry_named(s, record->name);
        e = e == NULL ? entry_named(s, "") : e;
        if (e != NULL) {
            examine(s, e, record);
        }
        (void)pthread_mutex_unlock(&s->lock);
    }
    kl_pb_wipe_free((ProtobufCMessage *)i, &kl_pb_allocator);
    return true;
}

/* Forgets the issuers that the round did not find, which is all of them unless this node leads.
 * Their waiters are planned again, and so find the new leader or the new settings. The caller holds
 * the lock. */
static void forget_unseen(struct kl_issuers *s)
{
    for (struct waiter **at = &s->waiters; *at != NULL;) {
        const struct entry *e = entry_named(s, (*at)->wait.name);

        if ((*at)->in_round && (e == NULL || !e->seen)) {
            release(s, at, KL_CHANGED);
        } else {
            at = &(*at)->next;
        }
    }
    for (size_t i = 0; i < ENTRIES_MAX; i++) {
        struct entry *e = &s->entries[i];

        if (!e->seen && e->job != NULL) {
            atomic_store(&e->job->cancel, true);
        } else if (!e->seen && e->of.name[0] != '\0') {
            *e = (struct entry){.seen = false};
        }
        e->seen = false;
    }
}

/* Calls and frees the released waiters. Only one thread at a time releases waiters. */
static void call_released(struct kl_issuers *s)
{
    while (s->released != NULL) {
        struct waiter *w = s->released;

        s->released = w->next;
        w->done(w->arg, w->status);
        kl_free(w);
    }
}

static struct kl_round run_round(void *ctx)
{
    struct kl_issuers *s = ctx;
    struct kl_group *group = kl_env_replica(s->env, 0);
    enum kl_status st = KL_OK;
    struct kl_group_status status = {.ready = false};
    struct kl_read read;

    (void)pthread_mutex_lock(&s->lock);
    for (struct waiter *w = s->waiters; w != NULL; w = w->next) {
        w->in_round = true;
    }
    (void)pthread_mutex_unlock(&s->lock);
    continue_jobs(s, group);
    if (kl_env_may_work(s->env, 0)) {
        kl_group_status(group, &status);
    }
    if (status.ready && kl_group_read_local(group, &read) == KL_OK) {
        /* After a fault, the waiters are planned again and report it. */
        st = kl_core_items(&read.view, kl_metadata_id(), KL_ITEM_TRUST, "", visit_issuer, s);
        kl_group_read_local_end(group, &read);
    }
    (void)pthread_mutex_lock(&s->lock);
    forget_unseen(s);
    (void)pthread_mutex_unlock(&s->lock);
    call_released(s);
    return (struct kl_round){st, ROUND_US};
}

/* ---- the handlers' interface ---- */

static void look_up(void *ctx, struct kl_issuer_lookup *lookup, kl_group_done_fn done, void *arg)
{
    struct kl_issuers *s = ctx;
    enum kl_status st;

    (void)pthread_mutex_lock(&s->lock);
    st = s->stop ? KL_UNAVAILABLE : count_jobs(s, false) >= LOOKUPS_MAX ? KL_EXHAUSTED : KL_OK;
    if (st == KL_OK) {
        struct job *j = kl_calloc(1, sizeof *j);

        if (j != NULL) {
            j->lookup = lookup;
            j->done = done;
            j->arg = arg;
        }
        st = j != NULL && start_job(s, j) ? KL_OK : KL_NO_MEMORY;
    }
    (void)pthread_mutex_unlock(&s->lock);
    if (st != KL_OK) {
        done(arg, st);
    }
}

static bool may_wait(const struct kl_issuers *s, const char *name)
{
    size_t all = 0;
    size_t same = 0;

    for (const struct waiter *w = s->waiters; w != NULL; w = w->next) {
        all++;
        same += strcasecmp(w->wait.name, name) == 0;
    }
    return same < WAITERS_EACH_MIN || (same < WAITERS_EACH_MAX && all < WAITERS_MAX);
}

static void await_keys(void *ctx, const struct kl_key_wait *wait, kl_group_done_fn done, void *arg)
{
    struct kl_issuers *s = ctx;
    enum kl_status st;

    (void)pthread_mutex_lock(&s->lock);
    st = s->stop ? KL_UNAVAILABLE : may_wait(s, wait->name) ? KL_OK : KL_EXHAUSTED;
    if (st == KL_OK) {
        struct waiter *w = kl_malloc(sizeof *w);

        st = w == NULL ? KL_NO_MEMORY : KL_OK;
        if (w != NULL) {
            *w = (struct waiter){.next = s->waiters,
                                 .wait = *wait,
                                 .since_us = kl_clock_mono_us(s->env->clock),
                                 .done = done,
                                 .arg = arg};
            s->waiters = w;
            kl_task_wake(s->task);
        }
    }
    (void)pthread_mutex_unlock(&s->lock);
    if (st != KL_OK) {
        done(arg, st);
    }
}

static void state_of(void *ctx, const Kluis__Store__ItemRecord *issuer,
                     struct kl_refresh_state *out)
{
    struct kl_issuers *s = ctx;
    const struct entry *e;

    (void)pthread_mutex_lock(&s->lock);
    e = entry_named(s, issuer->name);
    *out = e != NULL && is_record(e->of.item_id, issuer)
               ? e->state
               : (struct kl_refresh_state){.refreshed_ms = 0};
    (void)pthread_mutex_unlock(&s->lock);
}

size_t kl_issuers_failing(struct kl_issuers *s)
{
    size_t n = 0;

    if (s == NULL) {
        return 0;
    }
    (void)pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < ENTRIES_MAX; i++) {
        n += s->entries[i].state.error[0] != '\0';
    }
    (void)pthread_mutex_unlock(&s->lock);
    return n;
}

/* ---- starting and stopping ---- */

enum kl_status kl_issuers_new(const struct kl_task_env *env, uint64_t day_ms,
                              struct kl_issuers **out)
{
    struct kl_issuers *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->env = env;
    s->view = (struct kl_issuer_view){s, look_up, await_keys, state_of};
    /* The interval follows day_ms, so that it is short in a test cluster. */
    s->interval_us = day_ms * 1000 / REFRESHES_PER_DAY;
    (void)pthread_mutex_init(&s->lock, NULL);
    s->task = kl_runner_add(env->runner, KL_TASK_ISSUERS, run_round, s);
    *out = s;
    return KL_OK;
}

const struct kl_issuer_view *kl_issuers_view(const struct kl_issuers *s)
{
    return s == NULL ? NULL : &s->view;
}

void kl_issuers_stop(struct kl_issuers *s)
{
    if (s == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&s->lock);
    s->stop = true;
    (void)pthread_mutex_unlock(&s->lock);
    kl_runner_stop(s->env->runner, KL_TASK_ISSUERS);
    /* From here on, no other thread changes the lists. */
    for (struct job *j = s->jobs; j != NULL; j = j->next) {
        atomic_store(&j->cancel, true);
    }
    for (struct job *j = s->jobs; j != NULL; j = j->next) {
        if (!j->storing) {
            (void)pthread_join(j->thread, NULL);
        }
        if (j->done != NULL) {
            j->done(j->arg, KL_UNAVAILABLE);
        }
    }
    while (s->waiters != NULL) {
        release(s, &s->waiters, KL_UNAVAILABLE);
    }
    call_released(s);
}

void kl_issuers_free(struct kl_issuers *s)
{
    if (s == NULL) {
        return;
    }
    while (s->jobs != NULL) {
        struct job *j = s->jobs;

        s->jobs = j->next;
        free_job(j);
    }
    (void)pthread_mutex_destroy(&s->lock);
    kl_free(s);
}
