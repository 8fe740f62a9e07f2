/* Proposes the purges that are due in one group; see scheduler.h. */
#include "server/retention/scheduler.h"

#include "common/alloc.h"
#include "server/retention/cleaner.h"
#include "server/retention/purge_audit.h"

#include <pthread.h>
#include <stdatomic.h>

enum {
    PERIOD_MS = 1000,
    /* The search restarts from the beginning only every 30 periods, because that walks over the
     * tombstones of all purged items. */
    RESTART_PERIODS = 30,
};

/*
 * A client's write waits for the whole log entry that it shares with purges. So while the group is
 * busy, purges are paced at a few for each entry, or more if network latency makes entries
 * infrequent.
 */
enum {
    PACE_US = 1000, /* The minimum time for each purge while the group is busy. */
    PACED_BATCH = 4,
};

struct kl_scheduler {
    struct kl_proposal proposal; /* The scheduler has at most one proposal in progress. */
    struct kl_scheduler_options options;
    bool purging;         /* True if the proposal is a PurgeDue command. */
    uint64_t proposed_us; /* Monotonic time at which the proposal was made. */
    /* The due time at which the next search starts, and when a search next starts from the
     * beginning. */
    uint64_t from_ms, again_us;
    size_t batch;     /* The maximum number of items in the proposal. */
    uint64_t step_us; /* How long the last proposal took; 0 when no work remains. */
    atomic_uint_least64_t purged;
    struct kl_cleaner cleaner;
    struct kl_purge_audit *audit;

    /* Guards the members below, because proposals complete on the group's thread. */
    pthread_mutex_t lock;
    uint64_t look_us; /* Monotonic time before which no search starts. */
    bool under_way;
    unsigned refs; /* Reference count: one for the owner, and one for a proposal in progress. */
};

static void drop(struct kl_scheduler *s)
{
    bool last;

    (void)pthread_mutex_lock(&s->lock);
    last = --s->refs == 0;
    (void)pthread_mutex_unlock(&s->lock);
    if (last) {
        (void)pthread_mutex_destroy(&s->lock);
        kl_purge_audit_free(s->audit);
        kl_free(s);
    }
}

static void look_at(struct kl_scheduler *s, uint64_t at_us)
{
    (void)pthread_mutex_lock(&s->lock);
    s->look_us = at_us;
    (void)pthread_mutex_unlock(&s->lock);
}

/* Schedules the next search in `ms` milliseconds, or after one period if that is sooner. */
static void look_in(struct kl_scheduler *s, uint64_t ms)
{
    uint64_t period = s->options.period_ms;

    look_at(s, kl_clock_mono_us(s->options.clock) + (ms < period ? ms : period) * 1000);
}

static bool time_to_look(struct kl_scheduler *s)
{
    uint64_t now = kl_clock_mono_us(s->options.clock);
    bool time;

    (void)pthread_mutex_lock(&s->lock);
    time = !s->under_way && now >= s->look_us;
    (void)pthread_mutex_unlock(&s->lock);
    return time;
}

static void begin(struct kl_scheduler *s)
{
    (void)pthread_mutex_lock(&s->lock);
    s->under_way = true;
    s->refs++;
    (void)pthread_mutex_unlock(&s->lock);
}

static void end(struct kl_scheduler *s)
{
    (void)pthread_mutex_lock(&s->lock);
    s->under_way = false;
    (void)pthread_mutex_unlock(&s->lock);
}

/* Returns the number of items that the command removed, or 0 if it was rejected. */
static uint32_t count_of(struct kl_bytes result)
{
    Kluis__Log__CommandResult *r =
        kluis__log__command_result__unpack(&kl_pb_allocator, result.len, result.ptr);
    uint32_t count = 0;

    if (r != NULL) {
        count = r->status == KL_OK ? r->count : 0;
        kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    }
    return count;
}

static void proposed(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes result)
{
    struct kl_scheduler *s = p->arg;
    uint32_t count = status == KL_OK ? count_of(result) : 0;
    const uint64_t now = kl_clock_mono_us(s->options.clock);
    const uint64_t paced_us = s->proposed_us + s->batch * PACE_US;
    const uint64_t at_us = paced_us > now && kl_group_in_demand(s->options.group) ? paced_us : now;

    s->step_us = now - s->proposed_us;
    if (s->purging) {
        kl_purge_audit_end(s->audit, status, index, count);
        atomic_fetch_add(&s->purged, count);
    }
    if (count == 0) {
        /* Nothing was removed, because the entry's timestamp is behind our clock or the disk is
         * full. Wait a full period instead of retrying on every tick. */
        look_in(s, UINT64_MAX);
    } else {
        look_at(s, at_us);
    }
    /* Mark the proposal as finished before calling `again`, which may cause a tick immediately. */
    end(s);
    if (count != 0 && s->options.again != NULL) {
        s->options.again(s->options.again_ctx, at_us);
    }
    drop(s);
}

static bool is_purge(struct kl_bytes command)
{
    Kluis__Log__Command *c =
        kluis__log__command__unpack(&kl_pb_allocator, command.len, command.ptr);
    bool purge = c != NULL && c->op_case == KLUIS__LOG__COMMAND__OP_PURGE_DUE;

    kl_pb_wipe_free((ProtobufCMessage *)c, &kl_pb_allocator);
    return purge;
}

static size_t batch_max(const struct kl_scheduler *s)
{
    const uint64_t n =
        kl_group_in_demand(s->options.group) ? s->step_us / PACE_US : KL_PURGE_BATCH_MAX;

    return n < PACED_BATCH ? PACED_BATCH : n > KL_PURGE_BATCH_MAX ? KL_PURGE_BATCH_MAX : (size_t)n;
}

/* Builds the next purge or collection command from the local replica. A local read is enough,
 * because a ready leader has applied its own log. */
static enum kl_status look(struct kl_scheduler *s, uint64_t wall_ms, struct kl_buf *command,
                           uint64_t *next_ms)
{
    struct kl_read read;
    enum kl_status st = kl_group_read_local(s->options.group, &read);
    bool held = s->options.held != NULL && s->options.held(s->options.held_ctx);

    if (st == KL_OK) {
        /* Occasionally restart the search from the earliest due time. */
        if (kl_clock_mono_us(s->options.clock) >= s->again_us) {
            s->from_ms = 0;
            s->again_us = kl_clock_mono_us(s->options.clock) +
                          s->options.period_ms * UINT64_C(1000) * RESTART_PERIODS;
        }
        s->batch = held ? KL_PURGE_BATCH_MAX : batch_max(s);
        st = held ? kl_core_due_collect(&read.view, wall_ms, command, next_ms)
                  : kl_core_due_on(&read.view, wall_ms, &s->from_ms, s->batch, command, next_ms);
        kl_group_read_local_end(s->options.group, &read);
    }
    return st;
}

/* Builds the next command that removes expired records. */
static enum kl_status clean(struct kl_scheduler *s, uint64_t term, struct kl_buf *command)
{
    struct kl_read read;
    enum kl_status st;

    if (!kl_cleaner_is_due(&s->cleaner, s->options.clock, term)) {
        return KL_NOT_FOUND;
    }
    st = kl_group_read_local(s->options.group, &read);
    if (st == KL_OK) {
        st = kl_cleaner_next(&s->cleaner, &read.view, command);
        kl_group_read_local_end(s->options.group, &read);
    }
    return st;
}

void kl_scheduler_tick(struct kl_scheduler *s)
{
    struct kl_buf command = KL_BUF(KL_COMMAND_MAX);
    struct kl_group_status status;
    uint64_t wall_ms;
    uint64_t next_ms = 0;
    enum kl_status st;

    if (!time_to_look(s)) {
        return;
    }
    look_in(s, UINT64_MAX);
    kl_group_status(s->options.group, &status);
    if (!status.ready) {
        return;
    }
    wall_ms = s->options.clock->wall_ms(s->options.clock->ctx);
    st = look(s, wall_ms, &command, &next_ms);
    st = st == KL_NOT_FOUND ? clean(s, status.term, &command) : st;
    if (st == KL_NOT_FOUND) {
        s->from_ms = s->step_us = 0;
        /* Nothing is due now, so next_ms is in the future and the subtraction cannot wrap. */
        look_in(s, next_ms - wall_ms);
    }
    s->purging = st == KL_OK && is_purge(kl_buf_bytes(&command));
    st = s->purging ? kl_purge_audit_begin(s->audit, status.leader_id, &command) : st;
    if (st != KL_OK) {
        kl_buf_wipe(&command);
        return;
    }
    s->proposal =
        (struct kl_proposal){.command = command, .upkeep = true, .done = proposed, .arg = s};
    s->proposed_us = kl_clock_mono_us(s->options.clock);
    begin(s);
    st = kl_group_propose(s->options.group, &s->proposal);
    if (st != KL_OK) { /* The proposal queue is full; a later tick retries. */
        if (s->purging) {
            kl_purge_audit_end(s->audit, st, 0, 0);
        }
        kl_buf_wipe(&s->proposal.command);
        end(s);
        drop(s);
    }
}

uint64_t kl_scheduler_purged(const struct kl_scheduler *s)
{
    return atomic_load(&s->purged);
}

enum kl_status kl_scheduler_new(const struct kl_scheduler_options *options,
                                struct kl_scheduler **out)
{
    struct kl_scheduler *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    if (options->audit != NULL && kl_audit_is_on(options->audit)) {
        s->audit = kl_purge_audit_new(options->audit, options->group);
        if (s->audit == NULL) {
            kl_free(s);
            return KL_NO_MEMORY;
        }
    }
    s->options = *options;
    if (s->options.period_ms == 0) {
        s->options.period_ms = PERIOD_MS;
    }
    s->refs = 1;
    (void)pthread_mutex_init(&s->lock, NULL);
    *out = s;
    return KL_OK;
}

void kl_scheduler_free(struct kl_scheduler *s)
{
    if (s != NULL) {
        drop(s);
    }
}
