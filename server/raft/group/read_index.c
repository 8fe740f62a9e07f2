/*
 * Implements Raft's read index, with which a follower serves linearizable reads.
 *
 * The state must not be too old. After a read has arrived, the follower sends a numbered request to
 * the leader. The leader answers with its commit index, provided that it could serve a read itself,
 * and the follower waits until it has applied that index. The leader holds the answer back until a
 * majority has confirmed it (rounds.h), unless all the reads accept its lease. An answer covers only
 * the reads that arrived before its request was sent.
 *
 * The state must not be too new either. A leader's reads see only what it has applied, and a leader
 * with a full disk commits entries that it cannot apply. A follower that showed such an entry would
 * be contradicted by the next read at the leader. Each AppendEntries therefore carries the leader's
 * applied index, and a follower serves no read while its store may be ahead of that.
 *
 * Nothing is retried, because the caller can always turn to the leader instead.
 */
#include "server/raft/group/read_index.h"

#include "common/alloc.h"
#include "server/raft/group/impl.h"
#include "server/raft/group/rounds.h"

/* ---- the leader ---- */

/* An answer that waits for a round. It may outlive its group. */
struct answer {
    struct kl_confirm confirm; /* must be the first member */
    struct kl_rounds *rounds;
    uint16_t group;
    uint64_t to, id, index;
};

static void send_answer(const struct answer *a, bool agrees)
{
    Kluis__Peer__ReadIndexResult body = KLUIS__PEER__READ_INDEX_RESULT__INIT;
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    const uint64_t own_ms = kl_rounds_calendar_ms(a->rounds);

    body.id = a->id;
    body.index = agrees ? a->index : 0;
    /* The round may have shown that the leader's time is behind too. */
    body.calendar_ms = own_ms > a->confirm.calendar_ms ? own_ms : a->confirm.calendar_ms;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_READ_INDEX_RESULT;
    m.read_index_result = &body;
    kl_rounds_send(a->rounds, &a->to, 1, a->group, &m.base);
}

static void round_ended(struct kl_confirm *c, enum kl_status status)
{
    send_answer((struct answer *)c, status == KL_OK);
    kl_free(c);
}

/* Returns false if the answer cannot wait for a round. */
static bool answer_after_round(struct kl_group *g, const struct answer *answer)
{
    struct answer *copy = kl_malloc(sizeof *copy);

    if (copy == NULL) {
        return false;
    }
    *copy = *answer;
    copy->confirm = (struct kl_confirm){.proofs = KL_PROVE_LEADER,
                                        .give_up_us = kl_group_now_us(g) + kl_group_timeout_us(g),
                                        .done = round_ended};
    if (kl_group_confirm(g, &copy->confirm) != KL_OK) {
        kl_free(copy);
        return false;
    }
    return true;
}

void kl_group_on_read_index(struct kl_group *g, uint64_t from, const Kluis__Peer__ReadIndex *in)
{
    const struct answer answer = {.rounds = g->options.rounds,
                                  .group = g->options.id,
                                  .to = from,
                                  .id = in->id,
                                  .index = kl_group_applied(g)};

    if (kl_group_may_read(g) != KL_OK || g->backlog != NULL ||
        !kl_group_has_member(&g->raft.configuration, from)) {
        send_answer(&answer, false);
        return;
    }
    if (answer.index > in->commit) {
        kl_group_send_commit(g, from);
    }
    if (!in->confirm || !answer_after_round(g, &answer)) {
        send_answer(&answer, !in->confirm);
    }
}

/* ---- the follower ---- */

/* Returns how long a read may wait: two of the longest supported round trips, and one heartbeat. */
static uint64_t wait_max_us(const struct kl_group *g)
{
    return kl_group_timeout_us(g) / 2 + (uint64_t)g->options.tick_ms * 1000;
}

static struct kl_confirm *next_of(const struct kl_confirm *c)
{
    return (struct kl_confirm *)c->mail.next;
}

static void take_arrivals(struct kl_read_index *r)
{
    struct kl_confirm *c = (struct kl_confirm *)kl_mailbox_take(&r->arrivals);

    if (r->head == NULL) {
        r->head = c;
    } else {
        r->last->mail.next = (struct kl_mail *)c;
    }
    for (; c != NULL; c = next_of(c)) {
        c->request = r->sent + 1;
        c->index = 0;
        r->confirm = (c->proofs & KL_PROVE_LEADER) != 0 ? c->request : r->confirm;
        r->last = c;
    }
}

static void complete_first(struct kl_read_index *r, enum kl_status status)
{
    struct kl_confirm *c = r->head;

    r->head = next_of(c);
    c->done(c, status); /* The callback may free c. */
}

static void fail_waiting(struct kl_read_index *r)
{
    while (r->head != NULL) {
        complete_first(r, KL_UNAVAILABLE);
    }
    r->answered = r->sent;
}

void kl_group_read_index_close(struct kl_group *g)
{
    kl_mailbox_close(&g->read_index.arrivals);
    take_arrivals(&g->read_index);
    fail_waiting(&g->read_index);
}

/* Notes an index that a leader has applied. Later leaders apply it too before they serve reads. */
static void note_visible(struct kl_group *g, uint64_t index)
{
    struct kl_read_index *r = &g->read_index;

    r->visible = index > r->visible ? index : r->visible;
    atomic_store(&r->ahead, r->committed > r->visible || atomic_load(&g->applied) > r->visible);
}

void kl_group_read_index_heard(struct kl_group *g, uint64_t commit, uint64_t applied)
{
    struct kl_read_index *r = &g->read_index;

    r->offered = applied != 0;
    r->committed = commit > r->committed ? commit : r->committed;
    note_visible(g, applied);
}

void kl_group_on_read_index_result(struct kl_group *g, const Kluis__Peer__ReadIndexResult *in)
{
    struct kl_read_index *r = &g->read_index;
    const uint64_t request = in->id - g->stamp_base;

    if (request <= r->answered || request > r->sent) {
        return;
    }
    if (in->index == 0) {
        fail_waiting(r);
        return;
    }
    r->answered = request;
    note_visible(g, in->index);
    for (struct kl_confirm *c = r->head; c != NULL && c->request <= request; c = next_of(c)) {
        c->index = c->index == 0 ? in->index : c->index;
        c->calendar_ms = in->calendar_ms;
    }
    kl_group_wake(g);
}

/* Sends a request. While another is unanswered it keeps a short gap, so that reads share requests
 * and a distant follower still needs only one round trip. */
static void send_request(struct kl_group *g, uint64_t now)
{
    struct kl_read_index *r = &g->read_index;
    Kluis__Peer__ReadIndex body = KLUIS__PEER__READ_INDEX__INIT;
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;

    if (r->answered < r->sent && now < r->sent_us + KL_ROUND_GAP_US) {
        kl_group_due(g, r->sent_us + KL_ROUND_GAP_US);
        return;
    }
    r->sent++;
    r->sent_us = now;
    body.id = g->stamp_base + r->sent;
    body.commit = g->raft.commit_index;
    body.confirm = r->confirm > r->answered; /* The answer also covers the earlier requests. */
    m.body_case = KLUIS__PEER__MESSAGE__BODY_READ_INDEX;
    m.read_index = &body;
    kl_group_send(g, r->leader, KL_LANE_CONTROL, &m);
}

/* Returns the leader to ask, or 0 if there is none or this replica cannot catch up soon. */
static uint64_t leader_to_ask(struct kl_group *g)
{
    const struct kl_read_index *r = &g->read_index;

    if (g->raft.state != RAFT_FOLLOWER || !r->offered || g->heard.at_us < r->retry_us ||
        g->backlog != NULL || raft_last_index(&g->raft) < r->committed) {
        return 0;
    }
    return atomic_load(&g->leader);
}

/* Ends a wait that has taken too long, or asks for the reads that no request covers yet. */
static void continue_waiting(struct kl_group *g)
{
    struct kl_read_index *r = &g->read_index;
    const uint64_t now = kl_group_now_us(g);

    if (now >= r->head->at_us + wait_max_us(g)) {
        r->retry_us = now + 2 * kl_group_timeout_us(g); /* Further reads would also wait in vain. */
        atomic_store(&r->until_us, 0);
        fail_waiting(r);
        return;
    }
    kl_group_due(g, r->head->at_us + wait_max_us(g));
    if (r->last->request > r->sent) {
        send_request(g, now);
    }
}

void kl_group_read_index_step(struct kl_group *g)
{
    struct kl_read_index *r = &g->read_index;
    const uint64_t leader = leader_to_ask(g);

    /* This time also passes if the leader falls silent, or if this thread is blocked. */
    atomic_store(&r->until_us, leader == 0 ? 0 : g->heard.at_us + wait_max_us(g));
    take_arrivals(r);
    while (r->head != NULL && r->head->index != 0 && r->head->index <= kl_group_applied(g)) {
        complete_first(r, KL_OK);
    }
    if (leader == 0 || leader != r->leader) {
        fail_waiting(r);
        r->leader = leader;
    }
    if (r->head != NULL) {
        continue_waiting(g);
    }
}

enum kl_status kl_group_catch_up(struct kl_group *g, struct kl_confirm *c)
{
    bool was_empty;

    c->at_us = kl_group_now_us(g);
    if (c->at_us >= atomic_load(&g->read_index.until_us) || kl_group_withholds(g) ||
        !kl_mailbox_put(&g->read_index.arrivals, &c->mail, &was_empty)) {
        return KL_UNAVAILABLE;
    }
    if (was_empty) {
        kl_group_wake(g);
    }
    return KL_OK;
}

enum kl_status kl_group_read_caught_up(struct kl_group *g, struct kl_read *read)
{
    const enum kl_status st = kl_group_read_confirmed(g, read);

    /* `ahead` is set before such an entry is applied, so it is read after the snapshot. */
    if (st == KL_OK && (atomic_load(&g->read_index.ahead) || kl_group_withholds(g))) {
        kl_group_read_local_end(g, read);
        return KL_UNAVAILABLE;
    }
    return st;
}
