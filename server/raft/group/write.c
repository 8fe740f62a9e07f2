/*
 * Queues proposals, packs them into log entries at the leader, and completes them once they are
 * applied.
 */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "common/caller.h"
#include "server/core/entry.h"
#include "server/raft/group/reserve.h"

#include <assert.h>
#include <string.h>

/* Returns the next proposal of a list. The mailbox link is reused for these lists. */
static struct kl_proposal *next_of(const struct kl_proposal *p)
{
    return (struct kl_proposal *)p->mail.next;
}

static void finish(struct kl_proposal *p, enum kl_status status, uint64_t index,
                   struct kl_bytes result)
{
    kl_buf_wipe(&p->command);
    p->mail.next = NULL;
    p->done(p, status, index, result);
}

static void finish_all(struct kl_proposal *list, enum kl_status status)
{
    while (list != NULL) {
        struct kl_proposal *p = list;

        list = next_of(p);
        finish(p, status, 0, (struct kl_bytes){NULL, 0});
    }
}

/* ---- entries in flight ---- */

static struct kl_flight *flight_pop(struct kl_group *g)
{
    struct kl_flight *f = g->flights;

    g->flights = f->next;
    if (g->flights == NULL) {
        g->flights_tail = &g->flights;
    }
    g->flights_bytes -= f->bytes;
    g->flights_awaited -= f->awaited;
    f->next = g->landed; /* free it later: libraft may still reference its request */
    g->landed = f;
    return f;
}

void kl_group_landed_free(struct kl_group *g)
{
    while (g->landed != NULL) {
        struct kl_flight *f = g->landed;

        g->landed = f->next;
        kl_free(f);
    }
}

void kl_group_landed(struct kl_group *g, uint64_t index, const struct kl_results *results)
{
    struct kl_flight *f = g->flights;
    struct kl_proposal *p;
    size_t pos = 0;

    /* Another leader's entry may have taken this index. Leadership is then already lost, and
     * after() in group.c fails the waiting proposals. */
    if (f == NULL || f->index != index || g->raft.state != RAFT_LEADER ||
        g->raft.current_term != f->term) {
        return;
    }
    flight_pop(g);
    kl_histogram_add(&g->commits, kl_group_now_us(g) - f->proposed_us);
    p = f->proposals;
    f->proposals = NULL;
    while (p != NULL) {
        struct kl_proposal *one = p;
        struct kl_bytes result = {NULL, 0};
        bool have = kl_results_next(results, &pos, &result);

        p = next_of(p);
        finish(one, have ? KL_OK : KL_UNAVAILABLE, index, result);
    }
}

void kl_group_write_lost(struct kl_group *g)
{
    while (g->flights != NULL) {
        struct kl_flight *f = flight_pop(g);
        struct kl_proposal *list = f->proposals;

        f->proposals = NULL;
        finish_all(list, KL_UNAVAILABLE);
    }
}

/* ---- the queue ---- */

/* Returns the index of a proposal's caller in queued_by. The cluster has index 0 to itself. */
static size_t share_of(const struct kl_proposal *p)
{
    return p->caller == 0 ? 0 : 1 + p->caller % (KL_QUEUE_SHARES - 1);
}

static void uncount(struct kl_group *g, const struct kl_proposal *p)
{
    atomic_fetch_sub(&g->queued_by[share_of(p)], 1);
    atomic_fetch_sub(&g->queued, 1);
}

/* Moves the oldest proposal of each caller to the front, so that none waits behind all the
 * proposals of a busy caller. Each caller's proposals keep their order. */
static void queue_take_turns(struct kl_group *g)
{
    bool seen[KL_QUEUE_SHARES] = {false};
    size_t covered = atomic_load(&g->queued_by[share_of(g->queue)]);
    struct kl_proposal *front = g->queue; /* the last of the proposals that go first */
    struct kl_proposal *before = front;

    seen[share_of(front)] = true;
    while (next_of(before) != NULL && covered < atomic_load(&g->queued)) {
        struct kl_proposal *p = next_of(before);

        if (seen[share_of(p)]) {
            before = p;
            continue;
        }
        seen[share_of(p)] = true;
        covered += atomic_load(&g->queued_by[share_of(p)]);
        before->mail.next = p->mail.next;
        p->mail.next = front->mail.next;
        front->mail.next = &p->mail;
        before = before == front ? p : before;
        front = p;
    }
    if (next_of(before) == NULL) {
        g->queue_tail = (struct kl_proposal **)(void *)&before->mail.next;
    }
}

static struct kl_proposal *queue_pop(struct kl_group *g)
{
    struct kl_proposal *p = g->queue;

    g->queue = next_of(p);
    if (g->queue == NULL) {
        g->queue_tail = &g->queue;
    }
    g->queue_bytes -= p->command.len;
    g->queue_awaited -= !p->upkeep;
    uncount(g, p);
    p->mail.next = NULL;
    return p;
}

static void queue_take(struct kl_group *g)
{
    struct kl_mail *mail = kl_mailbox_take(&g->proposals);
    const size_t awaited = g->queue_awaited;

    if (mail != NULL && g->queue == NULL) {
        g->queued_us = kl_group_now_us(g);
    }
    while (mail != NULL) {
        struct kl_proposal *p = (struct kl_proposal *)mail;

        mail = mail->next;
        p->mail.next = NULL;
        *g->queue_tail = p;
        g->queue_tail = (struct kl_proposal **)(void *)&p->mail.next;
        g->queue_bytes += p->command.len;
        g->queue_awaited += !p->upkeep;
    }
    if (g->queue_awaited != awaited) {
        kl_group_demand_note(g);
    }
}

void kl_group_write_fail(struct kl_group *g, enum kl_status status)
{
    struct kl_proposal *list = NULL;
    struct kl_proposal **tail = &list;

    queue_take(g);
    while (g->queue != NULL) {
        struct kl_proposal *p = queue_pop(g);

        *tail = p;
        tail = (struct kl_proposal **)(void *)&p->mail.next;
    }
    finish_all(list, status);
}

static bool late(const struct kl_proposal *p, uint64_t now)
{
    return p->give_up_us != 0 && p->give_up_us <= now;
}

static bool refused(const struct kl_group *g, const struct kl_proposal *p, uint64_t now)
{
    return kl_group_refuses(g, kl_buf_bytes(&p->command), now);
}

static bool expired(const struct kl_group *g, const struct kl_proposal *p, uint64_t now)
{
    (void)g;
    return late(p, now);
}

/* Fails the queued proposals that `goes` selects. */
static void queue_remove(struct kl_group *g,
                         bool (*goes)(const struct kl_group *g, const struct kl_proposal *p,
                                      uint64_t now),
                         enum kl_status status, uint64_t now)
{
    struct kl_proposal *list = g->queue;
    struct kl_proposal *gone = NULL;
    struct kl_proposal **gone_tail = &gone;

    g->queue = NULL;
    g->queue_tail = &g->queue;
    while (list != NULL) {
        struct kl_proposal *p = list;

        list = next_of(p);
        p->mail.next = NULL;
        if (goes(g, p, now)) {
            g->queue_bytes -= p->command.len;
            g->queue_awaited -= !p->upkeep;
            uncount(g, p);
            *gone_tail = p;
            gone_tail = (struct kl_proposal **)(void *)&p->mail.next;
        } else {
            *g->queue_tail = p;
            g->queue_tail = (struct kl_proposal **)(void *)&p->mail.next;
        }
    }
    finish_all(gone, status);
}

/* ---- proposing ---- */

static uint64_t clock_ms(const struct kl_group *g)
{
    return g->host->clock->wall_ms(g->host->clock->ctx);
}

static uint64_t stamp(struct kl_group *g)
{
    uint64_t ms = clock_ms(g);

    if (ms < g->applied_ms) {
        ms = g->applied_ms;
    }
    if (ms < g->stamp_ms) {
        ms = g->stamp_ms;
    }
    g->stamp_ms = ms;
    return ms;
}

/* Moves proposals of the queue into one entry. */
static enum kl_status entry_fill(struct kl_group *g, struct kl_flight *f)
{
    struct kl_proposal **tail = &f->proposals;
    uint64_t now;
    uint32_t count = 0;
    enum kl_status st;

    if (g->queue_bytes > KL_ENTRY_TARGET || g->queue_awaited > KL_ENTRY_PACKED_MAX) {
        queue_take_turns(g);
    }
    kl_buf_clear(&g->entry);
    st = kl_entry_begin(&g->entry, stamp(g));
    now = kl_group_now_us(g); /* Read after the stamp, so that no stamp is past a deadline. */
    while (st == KL_OK && g->queue != NULL && count < KL_ENTRY_PACKED_MAX) {
        struct kl_proposal *p = g->queue;

        if (late(p, now)) {
            finish(queue_pop(g), KL_TIMEOUT, 0, (struct kl_bytes){NULL, 0});
            continue;
        }
        if (count != 0 && g->entry.len + p->command.len > KL_ENTRY_TARGET) {
            break;
        }
        if (p->must_not_grow) {
            p->over_share = p->must_not_grow = kl_proposal_enlarges_vault(g, p);
        }
        if (p->must_not_grow || (kl_group_lacks_space(g) && !kl_reserve_admits(g, p))) {
            finish(queue_pop(g), KL_NO_SPACE, 0, (struct kl_bytes){NULL, 0});
            continue;
        }
        st = kl_entry_add(&g->entry, kl_buf_bytes(&p->command));
        if (st != KL_OK) {
            break;
        }
        (void)queue_pop(g);
        kl_buf_wipe(&p->command);
        f->awaited = f->awaited || !p->upkeep;
        *tail = p;
        tail = (struct kl_proposal **)(void *)&p->mail.next;
        count++;
    }
    if (st == KL_OK && count == 0) {
        return KL_NOT_FOUND; /* every queued proposal had expired or was refused */
    }
    return st == KL_OK ? kl_entry_end(&g->entry) : st;
}

static enum kl_status entry_submit(struct kl_group *g, struct kl_flight *f)
{
    struct raft_buffer buf = {raft_malloc(g->entry.len), g->entry.len};
    int rv;

    if (buf.base == NULL) {
        return KL_NO_MEMORY;
    }
    memcpy(buf.base, g->entry.ptr, g->entry.len);
    f->bytes = g->entry.len;
    f->term = g->raft.current_term;
    f->index = raft_last_index(&g->raft) + 1;
    rv = kl_io_wrapper_submit(&g->io_wrapper, &f->req, &buf, 1);
    if (rv == 0) {
        return KL_OK;
    }
    if (rv != RAFT_NOTLEADER && rv != RAFT_NOSPACE) {
        kl_group_fatal(g, "Raft refused an entry: %s", raft_strerror(rv));
        return KL_UNAVAILABLE; /* libraft may own the buffer now, so do not free it */
    }
    raft_free(buf.base);
    return rv == RAFT_NOSPACE ? KL_NO_SPACE : KL_NOT_LEADER;
}

/* Submits one entry of queued proposals. Returns false if no more can be proposed now. */
static bool propose_one(struct kl_group *g, uint64_t now)
{
    struct kl_flight *f = kl_calloc(1, sizeof *f);
    struct kl_proposal *list;
    enum kl_status st = KL_NO_MEMORY;

    if (f == NULL) {
        kl_group_write_fail(g, st);
        return false;
    }
    st = entry_fill(g, f);
    if (st == KL_OK) {
        st = entry_submit(g, f);
    }
    if (st == KL_OK) {
        *g->flights_tail = f;
        g->flights_tail = &f->next;
        g->flights_bytes += f->bytes;
        g->flights_awaited += f->awaited;
        g->proposed_us = f->proposed_us = now;
        return true;
    }
    list = f->proposals;
    kl_free(f);
    finish_all(list, st);
    if (st != KL_NOT_FOUND && g->queue != NULL && list == NULL) {
        /* The first command alone does not fit, so it never will. */
        finish(queue_pop(g), st, 0, (struct kl_bytes){NULL, 0});
    }
    return st == KL_NOT_FOUND && g->queue != NULL;
}

/*
 * Returns when the next entry should be submitted. Every entry costs a log write on every node, so
 * proposals are batched while entries are in flight: until they fill an entry, KL_GATHER_US has
 * passed (links may be slow), or no client entry is in flight. Clients never wait for maintenance
 * entries; maintenance waits to join a client's entry.
 */
static uint64_t next_entry_us(struct kl_group *g)
{
    if (g->queue == NULL || g->flights_bytes >= KL_INFLIGHT_BYTES_MAX) {
        return UINT64_MAX;
    }
    if (g->queue_awaited == 0 && kl_group_in_demand(g)) {
        return g->queued_us + KL_RIDE_US;
    }
    return g->flights_awaited == 0 || g->queue_bytes >= KL_ENTRY_TARGET
               ? 0
               : g->proposed_us + KL_GATHER_US;
}

void kl_group_write_step(struct kl_group *g)
{
    uint64_t due_us;
    uint64_t now;
    bool relieved; /* a transfer is imminent, so proposals wait to be redirected */

    kl_group_landed_free(g);
    queue_take(g);
    if (g->queue == NULL) {
        return;
    }
    if (g->lead_term == 0) {
        kl_group_write_fail(g, KL_NOT_LEADER);
        return;
    }
    now = kl_group_now_us(g);
    relieved = kl_group_awaits_relief(g, now);
    if (kl_group_lacks_space(g) && !relieved) {
        queue_remove(g, refused, KL_NO_SPACE, now);
    }
    /* Proposals wait in several cases. Until the entries of earlier terms are applied, their
     * timestamps are unknown, and timestamps must not decrease. A node that has just started may
     * not know the time. During a transfer libraft accepts no entries; proposing resumes if the
     * transfer fails. */
    if (!g->ready || kl_group_withholds(g) || clock_ms(g) == 0 || relieved || g->backlog != NULL ||
        g->short_since_us != 0 || raft_transferee(&g->raft) != 0 || g->step == KL_STEP_SETTLING) {
        queue_remove(g, expired, KL_TIMEOUT, now);
        return;
    }
    while (!g->dead && next_entry_us(g) <= now) {
        if (!propose_one(g, now)) {
            break;
        }
    }
    /* Set a timer: on a slow link no other event may occur until the in-flight entries are
     * acknowledged. */
    due_us = g->dead ? UINT64_MAX : next_entry_us(g);
    if (due_us != UINT64_MAX) {
        /* already due if the last submission failed */
        kl_group_due(g, due_us > now ? due_us : now + KL_GATHER_US);
    }
}

enum kl_status kl_group_propose(struct kl_group *g, struct kl_proposal *p)
{
    enum { SPARE = KL_PROPOSALS_QUEUED_MAX / 4 }; /* places for callers that hold few */
    size_t own, used;
    bool was_empty;

    if (p->command.len > KL_COMMAND_MAX) {
        return KL_TOO_LARGE;
    }
    own = atomic_fetch_add(&g->queued_by[share_of(p)], 1);
    used = atomic_fetch_add(&g->queued, 1);
    p->over_share =
        p->caller != 0 && !kl_caller_fits(own, used, 1, KL_PROPOSALS_QUEUED_MAX - SPARE, SPARE);
    if (p->over_share || used >= KL_PROPOSALS_QUEUED_MAX) {
        uncount(g, p);
        return KL_EXHAUSTED;
    }
    if (!kl_mailbox_put(&g->proposals, &p->mail, &was_empty)) {
        uncount(g, p);
        return atomic_load(&g->shut) ? KL_CLOSED : KL_EXHAUSTED;
    }
    if (was_empty) {
        kl_group_wake(g);
    }
    return KL_OK;
}
