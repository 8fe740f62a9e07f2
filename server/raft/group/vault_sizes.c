/* Keeps an estimate of the size of each vault in a replica; see vault_sizes.h. */
#include "server/raft/group/vault_sizes.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "common/names.h"
#include "server/core/move/kind.h"
#include "server/core/query/size.h"

#include <pthread.h>
#include <stdio.h>
#include <sys/queue.h>

#define OP(name) KLUIS__LOG__COMMAND__OP_##name

enum { BUCKETS = 1024, LIST_VAULTS = 100, ERROR_PART = 8 };

struct vault {
    LIST_ENTRY(vault) in_bucket;
    STAILQ_ENTRY(vault) in_queue;
    char name[KL_VAULT_NAME_MAX + 1]; /* In lower case. */
    struct kl_vault_size size;
    uint64_t added;     /* The bytes added since the last measurement began. */
    uint64_t uncertain; /* The bytes by which the size may be wrong. */
    uint64_t entry;     /* The next measurement must see this log entry. */
    bool measured, queued;
};

struct kl_vault_sizes {
    uint64_t entry;       /* The entry that is being applied; only the applying thread uses it. */
    pthread_mutex_t lock; /* Guards the members up to `pass`. */
    LIST_HEAD(bucket, vault) buckets[BUCKETS];
    STAILQ_HEAD(waiting, vault) queue; /* The vaults that wait for a measurement. */
    struct vault *current;             /* The vault of `pass`, or NULL. */
    uint64_t purge_entry;              /* An automatic purge or expiry in unknown vaults, or 0. */
    uint64_t applied_ms;               /* The time of the last entry. */
    uint64_t outdated_ms;              /* No vault has an earlier outdated_ms. */
    bool invalid, listing;
    bool summary_is_current;
    struct kl_sizes_summary summary;
    /* Only kl_vault_sizes_step() uses these members. */
    struct kl_size_pass pass;
    char listed[KL_VAULT_NAME_MAX + 1];
    unsigned list_left;
    enum kl_want list_want; /* The live vaults are listed first, and then the deleted ones. */
};

/* ---- the table; the caller holds the lock ---- */

static void schedule(struct kl_vault_sizes *s, struct vault *v, uint64_t entry)
{
    v->entry = entry > v->entry ? entry : v->entry;
    if (!v->queued) {
        v->queued = true;
        STAILQ_INSERT_TAIL(&s->queue, v, in_queue);
    }
}

static struct vault *find(struct kl_vault_sizes *s, const char *name, bool create)
{
    const size_t len = strlen(name);
    char folded[KL_VAULT_NAME_MAX + 1];
    struct vault *v;
    size_t bucket;

    if (len > KL_VAULT_NAME_MAX) {
        return NULL;
    }
    kl_name_fold(name, folded, sizeof folded);
    bucket = kl_hash(KL_HASH_START, folded, len) % BUCKETS;
    v = LIST_FIRST(&s->buckets[bucket]);
    while (v != NULL && strcmp(v->name, folded) != 0) {
        v = LIST_NEXT(v, in_bucket);
    }
    if (v == NULL && create && (v = kl_calloc(1, sizeof *v)) != NULL) {
        memcpy(v->name, folded, len);
        LIST_INSERT_HEAD(&s->buckets[bucket], v, in_bucket);
        schedule(s, v, 0);
    }
    return v;
}

static void each(struct kl_vault_sizes *s, void (*fn)(struct kl_vault_sizes *s, struct vault *v))
{
    for (size_t i = 0; i < BUCKETS; i++) {
        for (struct vault *v = LIST_FIRST(&s->buckets[i]), *next; v != NULL; v = next) {
            next = LIST_NEXT(v, in_bucket);
            fn(s, v);
        }
    }
}

static void forget(struct kl_vault_sizes *s, struct vault *v)
{
    LIST_REMOVE(v, in_bucket);
    kl_free(v);
    s->summary_is_current = false;
}

static void note_extremes(struct kl_sizes_summary *sum, const struct vault *v)
{
    if (v->size.bytes > sum->bytes) {
        sum->bytes = v->size.bytes;
        memcpy(sum->largest, v->name, sizeof sum->largest);
    }
    if (v->size.versions >= KL_VERSIONS_WARNING && v->size.versions > sum->versions) {
        sum->versions = v->size.versions;
        (void)snprintf(sum->object, sizeof sum->object, "%s/%s", v->name, v->size.object);
    }
}

static void summarize(struct kl_vault_sizes *s, struct vault *v)
{
    s->summary.deleted_bytes += v->size.deleted ? v->size.bytes : 0;
    s->summary.complete &= v->measured;
    if (!v->size.deleted) {
        s->summary.live++;
        note_extremes(&s->summary, v);
    }
}

/* ---- following the log ---- */

/* Accounts for a command, and returns true if the vault must be measured again. */
static bool follow(struct vault *v, const Kluis__Log__Command *command, size_t len)
{
    switch (command->op_case) {
    case OP(VAULT_CREATE):
        v->size = (struct kl_vault_size){.bytes = len};
        v->measured = true;
        return true;
    /* The ids and names in a command take about as much space as its keys in the store. */
    case OP(OBJECT_SET):
    case OP(VAULT_STAGE):
        v->size.bytes += len;
        v->added += len;
        v->size.may_shrink |= command->op_case == OP(VAULT_STAGE);
        return false;
    case OP(OBJECT_DELETE):
    case OP(VERSIONS_DELETE):
        v->size.may_shrink = true;
        return v->size.versions >= KL_VERSIONS_WARNING;
    case OP(OBJECT_PURGE):
    case OP(VERSION_PURGE):
    case OP(RESTORE_COMMIT):
    case OP(VAULT_DELETE):
    case OP(VAULT_RECOVER):
    case OP(VAULT_PURGE):
    case OP(VAULT_SWAP):
    case OP(MOVE_STEP):
    case OP(COPY_STEP):
        return true;
    default:
        v->uncertain += len;
        return v->uncertain > v->size.bytes / ERROR_PART;
    }
}

static void observe(void *ctx, const Kluis__Log__Command *command, size_t len,
                    const Kluis__Store__ObjectRecord *object)
{
    struct kl_vault_sizes *s = ctx;
    const char *name = command->op_case == OP(MOVE_STEP)   ? command->move_step->vault
                       : command->op_case == OP(COPY_STEP) ? command->copy_step->vault
                                                           : kl_command_vault(command);
    struct vault *v;

    (void)pthread_mutex_lock(&s->lock);
    if (command->op_case == OP(PURGE_DUE) || command->op_case == OP(COLLECT)) {
        s->purge_entry = s->entry;
    } else if (name != NULL && name[0] != '\0' && (v = find(s, name, true)) != NULL) {
        if (follow(v, command, len)) {
            schedule(s, v, s->entry);
        } else if (!v->size.deleted) {
            if (object != NULL) {
                kl_vault_size_note_versions(&v->size, object);
            }
            note_extremes(&s->summary, v);
        }
    }
    (void)pthread_mutex_unlock(&s->lock);
}

void kl_vault_sizes_follow(struct kl_vault_sizes *s, uint64_t index, struct kl_results *results)
{
    results->observe = index == s->entry ? NULL : observe;
    results->observe_ctx = s;
    s->entry = index;
}

void kl_vault_sizes_applied(struct kl_vault_sizes *s, uint64_t time_ms)
{
    (void)pthread_mutex_lock(&s->lock);
    s->applied_ms = time_ms;
    if (time_ms >= s->outdated_ms) {
        s->purge_entry = s->entry;
    }
    (void)pthread_mutex_unlock(&s->lock);
}

void kl_vault_sizes_invalidate(struct kl_vault_sizes *s)
{
    (void)pthread_mutex_lock(&s->lock);
    s->invalid = true;
    (void)pthread_mutex_unlock(&s->lock);
}

/* ---- measuring ---- */

static bool list_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct kl_vault_sizes *s = arg;

    (void)pthread_mutex_lock(&s->lock);
    (void)find(s, vault->name, true);
    (void)pthread_mutex_unlock(&s->lock);
    (void)snprintf(s->listed, sizeof s->listed, "%s", vault->name);
    return --s->list_left != 0;
}

static void watch_events(struct kl_vault_sizes *s, const struct vault *v)
{
    if (v->size.outdated_ms != 0 && v->size.outdated_ms < s->outdated_ms) {
        s->outdated_ms = v->size.outdated_ms;
    }
}

static void schedule_if_affected(struct kl_vault_sizes *s, struct vault *v)
{
    if (s->invalid || v->size.may_shrink || v == s->current ||
        (v->size.outdated_ms != 0 && v->size.outdated_ms <= s->applied_ms)) {
        schedule(s, v, s->purge_entry);
    }
    watch_events(s, v);
}

static void begin_step(struct kl_vault_sizes *s, uint64_t applied)
{
    struct vault *v;

    if (s->invalid || s->purge_entry != 0) {
        s->outdated_ms = UINT64_MAX;
        each(s, schedule_if_affected);
        s->purge_entry = 0;
    }
    if (s->invalid) {
        s->invalid = false;
        s->listing = true;
        s->list_want = KL_WANT_LIVE;
        s->listed[0] = '\0';
    }
    v = STAILQ_FIRST(&s->queue);
    if (s->current == NULL && v != NULL) {
        STAILQ_REMOVE_HEAD(&s->queue, in_queue);
        v->queued = v->size.may_shrink = false;
        v->added = v->uncertain = 0;
        s->current = v;
        s->pass = (struct kl_size_pass){.done = false};
        if (v->entry > applied) { /* A command is observed before its effect is stored. */
            schedule(s, v, 0);
        }
    }
}

static void end_step(struct kl_vault_sizes *s, enum kl_status st)
{
    struct vault *v = s->current;
    struct kl_vault_size *found = &s->pass.size;

    if (st == KL_OK && !s->pass.done) {
        v->size.bytes = found->bytes > v->size.bytes ? found->bytes : v->size.bytes;
        return;
    }
    s->current = NULL;
    if (st == KL_VAULT_NOT_FOUND && !v->queued) {
        forget(s, v);
        return;
    }
    if (st == KL_OK) {
        /* The pass may or may not have seen the versions that were added meanwhile. */
        found->bytes += v->added;
        found->may_shrink |= v->size.may_shrink;
        v->uncertain += v->added;
        v->size = *found;
        watch_events(s, v);
        v->measured = true;
    }
    if (st != KL_OK || v->uncertain > v->size.bytes / ERROR_PART) {
        schedule(s, v, 0);
    }
}

enum kl_status kl_vault_sizes_step(struct kl_vault_sizes *s, const struct kl_view *view,
                                   uint64_t applied)
{
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&s->lock);
    begin_step(s, applied);
    (void)pthread_mutex_unlock(&s->lock);
    /* Only this thread changes `listing` and `current`, and removes vaults. */
    if (s->listing) {
        s->list_left = LIST_VAULTS;
        st = kl_core_vaults(view, s->list_want, s->listed, list_vault, s);
    } else if (s->current != NULL) {
        st = kl_size_pass_step(&s->pass, view, s->current->name);
    }
    (void)pthread_mutex_lock(&s->lock);
    if (s->listing && st == KL_OK && s->list_left != 0) {
        s->listing = s->list_want == KL_WANT_LIVE;
        s->list_want = KL_WANT_DELETED;
        s->listed[0] = '\0';
    } else if (!s->listing && s->current != NULL) {
        end_step(s, st);
    }
    s->summary_is_current = false;
    (void)pthread_mutex_unlock(&s->lock);
    return st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

bool kl_vault_sizes_has_work(struct kl_vault_sizes *s)
{
    bool has;

    (void)pthread_mutex_lock(&s->lock);
    has = s->invalid || s->listing || s->purge_entry != 0 || s->current != NULL ||
          !STAILQ_EMPTY(&s->queue);
    (void)pthread_mutex_unlock(&s->lock);
    return has;
}

/* ---- results ---- */

bool kl_vault_sizes_get(struct kl_vault_sizes *s, const char *vault, uint64_t *bytes)
{
    const struct vault *v;
    bool measured;

    (void)pthread_mutex_lock(&s->lock);
    v = find(s, vault, false);
    *bytes = v == NULL ? 0 : v->size.bytes;
    measured = v != NULL && v->measured;
    (void)pthread_mutex_unlock(&s->lock);
    return measured;
}

uint64_t kl_vault_sizes_events(struct kl_vault_sizes *s, const char *vault)
{
    const struct vault *v;
    uint64_t bytes;

    (void)pthread_mutex_lock(&s->lock);
    v = find(s, vault, false);
    bytes = v == NULL ? 0 : v->size.event_bytes;
    (void)pthread_mutex_unlock(&s->lock);
    return bytes;
}

struct kl_sizes_summary kl_vault_sizes_summary(struct kl_vault_sizes *s)
{
    struct kl_sizes_summary summary;

    (void)pthread_mutex_lock(&s->lock);
    if (!s->summary_is_current) {
        s->summary = (struct kl_sizes_summary){.complete = !s->invalid && !s->listing};
        each(s, summarize);
        s->summary_is_current = true;
    }
    summary = s->summary;
    (void)pthread_mutex_unlock(&s->lock);
    return summary;
}

struct kl_vault_sizes *kl_vault_sizes_new(void)
{
    struct kl_vault_sizes *s = kl_calloc(1, sizeof *s);

    if (s != NULL) {
        (void)pthread_mutex_init(&s->lock, NULL);
        STAILQ_INIT(&s->queue);
        s->invalid = true;
    }
    return s;
}

void kl_vault_sizes_free(struct kl_vault_sizes *s)
{
    if (s != NULL) {
        each(s, forget);
        (void)pthread_mutex_destroy(&s->lock);
        kl_free(s);
    }
}
