/*
 * Implements confirmation rounds; rounds.h has the argument for their correctness.
 *
 * Each group publishes the facts that a round needs before it sends a Raft message, so an answer
 * never reports less than the node has promised to another. One lock guards those facts, the
 * answers and the waiting calls. Messages are sent and calls are completed after it is released.
 *
 * A call starts a round at once if none is in progress. Otherwise it shares the next one, which
 * starts when the calls before it have completed, or after KL_ROUND_GAP_US if the voters are far
 * away. A round that gets too few answers is repeated after a tick.
 *
 * A round costs as much CPU time as several reads. A busy node therefore collects the calls in its
 * queue for one round (kl_rounds_release()), and asks only the fastest majority. It asks all voters
 * if it is not busy, if an answer is late, and regularly to learn which ones are the fastest.
 */
#include "server/raft/group/rounds.h"

#include "common/alloc.h"
#include "server/raft/group/impl.h"
#include "server/raft/group/read_index.h"

#include <assert.h>
#include <string.h>

enum {
    WAITING_MAX = 2 * KL_CALLS_MAX,
    READ_INDEX_RETRY_US = 20000,
    FAR_US = 3 * KL_ROUND_GAP_US, /* the round trip from which rounds overlap on a timer */
    BUSY_CALLS = 4,               /* the number of waiting calls that makes a node busy */
    ASK_ALL_US = 100000,
    PACKED_MAX = 64 + 32 * KL_GROUPS_MAX, /* the size of a packed kluis.peer.Round */
};

struct kl_rounds {
    struct kl_rounds_options options;
    pthread_mutex_t lock;
    struct kl_group *groups[KL_GROUPS_MAX]; /* the running groups, by id */
    uint64_t without_rounds[KL_NODES_MAX];  /* see kl_rounds_set_without_rounds(); 0 = free */

    struct kl_confirm *head, **tail; /* the waiting calls, in order of arrival */
    _Atomic size_t waiting;
    size_t metadata_waiting;        /* number of those that have KL_PROVE_METADATA */
    uint64_t swept_us;              /* when they were last checked for timeouts */
    uint64_t arrivals;              /* number of calls so far */
    uint64_t sent, sent_us;         /* number and time of the newest round */
    bool wanted;                    /* a call waits for a round that has not been sent */
    bool held;                      /* that round waits for kl_rounds_release() */
    struct kl_group *_Atomic timer; /* the group whose step sends that round, or NULL */

    /* The newest round that went to all voters, and those whose answers count, in that order. */
    struct {
        uint64_t round, sent_us;
        uint64_t nodes[KL_NODES_MAX];
        size_t nodes_n;
    } fastest;
    uint64_t round_trip_us; /* how long the last call that ended had waited */

    struct {
        struct kl_confirm confirm;
        bool busy;
        uint64_t asked, covered; /* the calls that the open and the last successful request cover */
        uint64_t calendar_ms;    /* the time in the answer to the last successful request */
        uint64_t retry_us;
        bool at_once; /* the metadata group's voters do not answer, so calls do not wait for them */
    } read_index;
};

/* The work that is left for after the lock has been released. */
struct deferred {
    struct kl_confirm *ended, **ended_tail;
    uint64_t id; /* the round to send */
    size_t groups_n, nodes_n, old_nodes_n;
    uint32_t groups[KL_GROUPS_MAX];
    uint64_t terms[KL_GROUPS_MAX]; /* 0 if this node does not lead the group */
    uint64_t nodes[KL_NODES_MAX], old_nodes[KL_NODES_MAX];
};

/* Returns the position of the node in the list, or n if it is absent. */
static size_t position(const uint64_t *nodes, size_t n, uint64_t node)
{
    size_t i = 0;

    while (i < n && nodes[i] != node) {
        i++;
    }
    return i;
}

static bool lacks_rounds(const struct kl_rounds *r, uint64_t node)
{
    return position(r->without_rounds, KL_NODES_MAX, node) < KL_NODES_MAX;
}

/* ---- what the answers prove ---- */

static bool is_confirmed_leader(const struct kl_rounds *r, const struct kl_group *g, uint64_t round)
{
    const struct kl_round_facts *facts = &g->round.facts;
    size_t agree = 0;

    for (size_t i = 0; i < facts->voters_n; i++) {
        const struct kl_round_answer *answer = &g->round.answers[i];

        agree += facts->voters[i] == r->options.node_id ||
                 (answer->round >= round && answer->term == facts->term);
    }
    return facts->ready && agree > facts->voters_n / 2;
}

/* Returns true if a majority of the voters have answered with a log that ends at or before `index`. */
static bool logs_end_by(const struct kl_rounds *r, const struct kl_group *g, uint64_t round,
                        uint64_t index)
{
    const struct kl_round_facts *facts = &g->round.facts;
    size_t agree = 0;

    for (size_t i = 0; i < facts->voters_n; i++) {
        const struct kl_round_answer *answer = &g->round.answers[i];

        if (facts->voters[i] == r->options.node_id) {
            agree += facts->last_index <= index;
        } else {
            agree += answer->round >= round && answer->last_index <= index;
        }
    }
    for (size_t i = 0; agree <= facts->voters_n / 2 && i < facts->voters_n; i++) {
        agree += lacks_rounds(r, facts->voters[i]);
    }
    return agree > facts->voters_n / 2;
}

static bool metadata_is_current(const struct kl_rounds *r, const struct kl_confirm *c)
{
    const struct kl_group *g = r->groups[0];

    return c->index <= r->read_index.covered || is_confirmed_leader(r, g, c->request) ||
           (g->round.facts.voters_committed &&
            logs_end_by(r, g, c->request, g->round.facts.applied));
}

/* Raises the call's time to the latest in the group's answers to its round. */
static void take_times(const struct kl_group *g, struct kl_confirm *c)
{
    for (size_t i = 0; i < g->round.facts.voters_n; i++) {
        const struct kl_round_answer *answer = &g->round.answers[i];

        if (answer->round >= c->request && answer->calendar_ms > c->calendar_ms) {
            c->calendar_ms = answer->calendar_ms;
        }
    }
}

/* ---- the read index of the metadata group ---- */

static void read_index_done(struct kl_confirm *c, enum kl_status status);

/* Asks the metadata leader for its read index, if the round alone does not help this call. */
static void consider_read_index(struct kl_rounds *r, const struct kl_confirm *c, uint64_t now)
{
    struct kl_group *g = r->groups[0];

    if (r->read_index.busy || now < r->read_index.retry_us) {
        return;
    }
    if (!logs_end_by(r, g, c->request, UINT64_MAX)) {
        r->read_index.at_once |= now >= c->at_us + kl_group_timeout_us(g) / 4;
        if (!r->read_index.at_once) {
            return;
        }
    }
    r->read_index.confirm =
        (struct kl_confirm){.proofs = KL_PROVE_LEADER, .done = read_index_done, .arg = r};
    r->read_index.asked = r->arrivals;
    r->read_index.busy = kl_group_catch_up(g, &r->read_index.confirm) == KL_OK;
}

/* ---- waiting calls ---- */

/* Returns true and sets c->status if the call's wait is over. */
static bool has_ended(struct kl_rounds *r, struct kl_confirm *c, uint64_t now)
{
    const struct kl_round_facts *facts = &c->group->round.facts;
    const bool of_leader = (c->proofs & KL_PROVE_LEADER) != 0;
    const bool of_metadata = (c->proofs & KL_PROVE_METADATA) != 0;

    c->status = KL_UNAVAILABLE;
    if (r->groups[c->group->options.id] != c->group || (of_metadata && r->groups[0] == NULL)) {
        return true;
    }
    if (of_leader && facts->leader != r->options.node_id) {
        c->status = facts->leader == 0 ? KL_UNAVAILABLE : KL_NOT_LEADER;
        return true;
    }
    if (of_metadata && !metadata_is_current(r, c)) {
        consider_read_index(r, c, now);
        /* A majority that answers will soon elect a leader, whose read index ends the wait. */
        if (now >= c->at_us + kl_group_timeout_us(c->group) *
                                  (logs_end_by(r, r->groups[0], c->request, UINT64_MAX) ? 3 : 1)) {
            return true;
        }
    } else if (!of_leader || is_confirmed_leader(r, c->group, c->request)) {
        c->calendar_ms = c->index <= r->read_index.covered ? r->read_index.calendar_ms : 0;
        take_times(c->group, c);
        if (of_metadata) {
            take_times(r->groups[0], c);
        }
        c->status = KL_OK;
        return true;
    }
    c->status = KL_TIMEOUT;
    return c->give_up_us != 0 && now >= c->give_up_us;
}

/* Adds `change` to the number of calls that need answers about each of this call's groups. */
static void count_call(struct kl_rounds *r, const struct kl_confirm *c, int change)
{
    atomic_fetch_add(&r->waiting, (size_t)change);
    if ((c->proofs & KL_PROVE_LEADER) != 0) {
        c->group->round.waiting += (size_t)change;
    }
    if ((c->proofs & KL_PROVE_METADATA) != 0) {
        r->metadata_waiting += (size_t)change;
    }
}

/* Removes the calls whose wait is over, among those that need no round after `round`. */
static void collect(struct kl_rounds *r, uint64_t round, uint64_t now, struct deferred *out)
{
    struct kl_confirm **at = &r->head;

    while (*at != NULL && (*at)->request <= round) {
        struct kl_confirm *c = *at;

        if (!has_ended(r, c, now)) {
            at = &c->next;
            continue;
        }
        count_call(r, c, -1);
        r->held |= c->releases;
        r->round_trip_us = now > c->at_us ? now - c->at_us : 0;
        *at = c->next;
        c->next = NULL;
        *out->ended_tail = c;
        out->ended_tail = &c->next;
    }
    if (*at == NULL) {
        r->tail = at;
    }
}

/* ---- sending ---- */

static void add_node(const struct kl_rounds *r, uint64_t node, struct deferred *out)
{
    const bool old = lacks_rounds(r, node);
    uint64_t *nodes = old ? out->old_nodes : out->nodes;
    size_t *n = old ? &out->old_nodes_n : &out->nodes_n;

    if (node != r->options.node_id && *n < KL_NODES_MAX && position(nodes, *n, node) == *n) {
        nodes[(*n)++] = node;
    }
}

/* Adds the fastest voters that make a majority with this node, or all if too few are known. */
static void add_voters(const struct kl_rounds *r, const struct kl_round_facts *facts,
                       struct deferred *out)
{
    const size_t n = facts->voters_n;
    size_t chosen = position(facts->voters, n, r->options.node_id) < n;

    for (size_t i = 0; chosen <= n / 2 && i < r->fastest.nodes_n; i++) {
        if (position(facts->voters, n, r->fastest.nodes[i]) < n) {
            add_node(r, r->fastest.nodes[i], out);
            chosen++;
        }
    }
    for (size_t i = 0; chosen <= n / 2 && i < n; i++) {
        add_node(r, facts->voters[i], out);
    }
}

/* Starts the next round if a call needs it and its time has come. */
static void start_round(struct kl_rounds *r, uint64_t now, struct deferred *out)
{
    bool in_progress;

    r->wanted &= r->head != NULL;
    in_progress = r->wanted && r->head->request <= r->sent;
    if (!r->wanted || r->held || (in_progress && now < r->sent_us + KL_ROUND_GAP_US)) {
        return;
    }
    r->wanted = false;
    r->sent_us = now;
    out->id = r->options.first_id + ++r->sent;
    if (atomic_load(&r->waiting) < BUSY_CALLS || now >= r->fastest.sent_us + ASK_ALL_US ||
        (in_progress && now >= r->head->at_us + 2 * r->round_trip_us + FAR_US)) {
        r->fastest.round = r->sent;
        r->fastest.sent_us = now;
        r->fastest.nodes_n = 0;
    }
    for (uint32_t id = 0; id < KL_GROUPS_MAX; id++) {
        const struct kl_group *g = r->groups[id];

        if (g != NULL && (g->round.waiting != 0 || (id == 0 && r->metadata_waiting != 0))) {
            out->terms[out->groups_n] = g->round.facts.ready ? g->round.facts.term : 0;
            out->groups[out->groups_n++] = id;
            add_voters(r, &g->round.facts, out);
        }
    }
}

void kl_rounds_send(struct kl_rounds *r, const uint64_t *nodes, size_t nodes_n, uint16_t group,
                    const ProtobufCMessage *message)
{
    uint8_t packed[PACKED_MAX];
    size_t len;

    assert(protobuf_c_message_get_packed_size(message) <= sizeof packed);
    len = protobuf_c_message_pack(message, packed);
    for (size_t i = 0; i < nodes_n; i++) {
        r->options.send(r->options.ctx, nodes[i], group, kl_bytes_of(packed, len));
    }
}

static void send_round(struct kl_rounds *r, struct deferred *work)
{
    Kluis__Peer__Round round = KLUIS__PEER__ROUND__INIT;
    Kluis__Peer__Confirm confirm = KLUIS__PEER__CONFIRM__INIT;
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;

    round.id = confirm.id = work->id;
    round.groups = work->groups;
    round.n_groups = work->groups_n;
    kl_rounds_send(r, work->nodes, work->nodes_n, KL_ROUND_FRAMES, &round.base);
    m.body_case = KLUIS__PEER__MESSAGE__BODY_CONFIRM;
    m.confirm = &confirm;
    for (size_t i = 0; work->old_nodes_n != 0 && i < work->groups_n; i++) {
        confirm.term = work->terms[i];
        kl_rounds_send(r, work->old_nodes, work->old_nodes_n, (uint16_t)work->groups[i], &m.base);
    }
}

/* Ends the waits that are over up to `round`, starts a round if one is due, and releases the lock. */
static void advance_and_unlock(struct kl_rounds *r, uint64_t round, uint64_t now)
{
    struct deferred work;

    work.ended = NULL;
    work.ended_tail = &work.ended;
    work.groups_n = work.nodes_n = work.old_nodes_n = 0;
    collect(r, round, now, &work);
    start_round(r, now, &work);
    (void)pthread_mutex_unlock(&r->lock);
    if (work.groups_n != 0) {
        send_round(r, &work);
    }
    while (work.ended != NULL) {
        struct kl_confirm *c = work.ended;

        work.ended = c->next;
        c->done(c, c->status); /* The callback may free c. */
    }
}

static uint64_t now_us(const struct kl_rounds *r)
{
    return r->options.clock->mono_us(r->options.clock->ctx);
}

static void read_index_done(struct kl_confirm *c, enum kl_status status)
{
    struct kl_rounds *r = c->arg;
    const uint64_t now = now_us(r);

    (void)pthread_mutex_lock(&r->lock);
    r->read_index.busy = false;
    if (status == KL_OK) {
        r->read_index.covered = r->read_index.asked;
        r->read_index.calendar_ms = c->calendar_ms;
    } else {
        r->read_index.retry_us = now + READ_INDEX_RETRY_US;
    }
    advance_and_unlock(r, UINT64_MAX, now);
}

enum kl_status kl_group_confirm(struct kl_group *g, struct kl_confirm *c)
{
    struct kl_rounds *r = g->options.rounds;
    const uint64_t now = now_us(r);

    (void)pthread_mutex_lock(&r->lock);
    if (atomic_load(&r->waiting) >= WAITING_MAX) {
        (void)pthread_mutex_unlock(&r->lock);
        return KL_EXHAUSTED;
    }
    c->next = NULL;
    c->group = g;
    c->at_us = now;
    c->request = r->sent + 1;
    c->index = ++r->arrivals;
    if (has_ended(r, c, now)) { /* A single voter needs no round, and a follower gets none. */
        (void)pthread_mutex_unlock(&r->lock);
        c->done(c, c->status);
        return KL_OK;
    }
    count_call(r, c, 1);
    *r->tail = c;
    r->tail = &c->next;
    r->wanted = true;
    r->held |= c->releases;
    if (r->timer == NULL && r->head->request <= r->sent && r->round_trip_us >= FAR_US) {
        r->timer = g;
        kl_group_wake(g);
    }
    advance_and_unlock(r, 0, now);
    return KL_OK;
}

void kl_rounds_release(struct kl_rounds *r)
{
    const uint64_t now = now_us(r);

    (void)pthread_mutex_lock(&r->lock);
    r->held = false;
    advance_and_unlock(r, 0, now);
}

/* ---- receiving ---- */

static bool vouches(const struct kl_rounds *r, uint64_t node, uint32_t group, uint64_t term)
{
    return term != 0 && group < KL_GROUPS_MAX &&
           (r->options.vouches == NULL ||
            r->options.vouches(r->options.ctx, node, (uint16_t)group, term));
}

uint64_t kl_rounds_calendar_ms(const struct kl_rounds *r)
{
    return r->options.calendar_ms == NULL ? 0 : r->options.calendar_ms(r->options.ctx);
}

static void answer(struct kl_rounds *r, uint64_t to, const Kluis__Peer__Round *question)
{
    Kluis__Peer__Round m = KLUIS__PEER__ROUND__INIT;
    uint64_t terms[KL_GROUPS_MAX];

    (void)pthread_mutex_lock(&r->lock);
    for (size_t i = 0; i < question->n_groups; i++) {
        const uint32_t id = question->groups[i];

        terms[i] =
            id < KL_GROUPS_MAX && r->groups[id] != NULL ? r->groups[id]->round.facts.term : 0;
    }
    m.metadata_index = r->groups[0] == NULL ? 0 : r->groups[0]->round.facts.last_index;
    (void)pthread_mutex_unlock(&r->lock);
    for (size_t i = 0; i < question->n_groups; i++) {
        terms[i] = vouches(r, r->options.node_id, question->groups[i], terms[i]) ? terms[i] : 0;
    }
    m.id = question->id;
    m.calendar_ms = kl_rounds_calendar_ms(r);
    m.groups = question->groups;
    m.terms = terms;
    m.n_groups = m.n_terms = question->n_groups;
    kl_rounds_send(r, &to, 1, KL_ROUND_FRAMES, &m.base);
}

/* Returns false if a voter's answer can prove nothing, for example because its disk hangs and it
 * has missed an election. */
static bool note_answer(struct kl_group *g, uint64_t from, struct kl_round_answer answer)
{
    const struct kl_round_facts *facts = &g->round.facts;
    const size_t at = position(facts->voters, facts->voters_n, from);

    if (at == facts->voters_n) {
        return true;
    }
    if (answer.term != 0 && answer.round > g->round.answers[at].round) {
        g->round.answers[at] = answer;
    }
    return facts->ready ? answer.term == facts->term : answer.term != 0;
}

static void rank(struct kl_rounds *r, uint64_t node, uint64_t round, bool is_useful)
{
    const bool is_ranked =
        position(r->fastest.nodes, r->fastest.nodes_n, node) < r->fastest.nodes_n;

    if (is_ranked && !is_useful) {
        r->fastest.nodes_n = 0;
        r->wanted = true;
    } else if (!is_ranked && is_useful && round == r->fastest.round &&
               r->fastest.nodes_n < KL_NODES_MAX) {
        r->fastest.nodes[r->fastest.nodes_n++] = node;
    }
}

/* Takes the answers of a node. A term of 0 stands for no answer. */
static void take_answers(struct kl_rounds *r, uint64_t from, const Kluis__Peer__Round *m)
{
    const uint64_t round = m->id - r->options.first_id;
    const uint64_t now = now_us(r);
    bool is_useful = true;

    (void)pthread_mutex_lock(&r->lock);
    if (round > r->sent) {
        (void)pthread_mutex_unlock(&r->lock);
        return;
    }
    for (size_t i = 0; i < m->n_groups; i++) {
        if (m->groups[i] < KL_GROUPS_MAX && r->groups[m->groups[i]] != NULL) {
            is_useful &= note_answer(
                r->groups[m->groups[i]], from,
                (struct kl_round_answer){round, m->terms[i], m->metadata_index, m->calendar_ms});
        }
    }
    rank(r, from, round, is_useful);
    if (r->read_index.at_once && r->groups[0] != NULL) {
        r->read_index.at_once = !logs_end_by(r, r->groups[0], round, UINT64_MAX);
    }
    advance_and_unlock(r, round, now);
}

void kl_rounds_receive(struct kl_rounds *r, uint64_t from_node, struct kl_bytes packed)
{
    Kluis__Peer__Round *m =
        packed.len > PACKED_MAX
            ? NULL
            : kluis__peer__round__unpack(&kl_pb_allocator, packed.len, packed.ptr);

    if (m == NULL || m->n_groups == 0 || m->n_groups > KL_GROUPS_MAX) {
        goto out;
    }
    if (m->n_terms == 0) {
        answer(r, from_node, m);
    } else if (m->n_terms == m->n_groups) {
        for (size_t i = 0; i < m->n_groups; i++) {
            m->terms[i] = vouches(r, from_node, m->groups[i], m->terms[i]) ? m->terms[i] : 0;
        }
        take_answers(r, from_node, m);
    }
out:
    kl_pb_wipe_free((ProtobufCMessage *)m, &kl_pb_allocator);
}

void kl_group_on_confirm(struct kl_group *g, uint64_t from, const Kluis__Peer__Confirm *in)
{
    Kluis__Peer__Confirmed body = KLUIS__PEER__CONFIRMED__INIT;
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;

    if (in->term == 0 || in->term != g->raft.current_term || g->raft.state == RAFT_LEADER) {
        return;
    }
    body.term = in->term;
    body.id = in->id;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_CONFIRMED;
    m.confirmed = &body;
    kl_group_send(g, from, KL_LANE_CONTROL, &m);
}

void kl_group_on_confirmed(struct kl_group *g, uint64_t from, const Kluis__Peer__Confirmed *in)
{
    Kluis__Peer__Round m = KLUIS__PEER__ROUND__INIT;
    uint32_t group = g->options.id;
    uint64_t term = in->term;

    m.id = in->id;
    m.groups = &group;
    m.terms = &term;
    m.n_groups = m.n_terms = 1;
    m.metadata_index = UINT64_MAX;
    take_answers(g->options.rounds, from, &m);
}

/* ---- the groups ---- */

static void read_facts(struct kl_group *g, struct kl_round_facts *out)
{
    const struct raft *raft = &g->raft;
    const bool leads = kl_group_leads_now(g);
    const uint64_t leader = atomic_load(&g->leader);

    memset(out, 0, sizeof *out);
    out->term = raft->current_term;
    out->leader = leads ? raft->id : leader == raft->id ? 0 : leader;
    out->ready = leads && g->ready && !kl_group_withholds(g);
    if (g->options.id == 0) { /* These change with every write, and matter in no other group. */
        out->applied = kl_group_applied(g);
        out->last_index = raft_last_index(&g->raft);
        out->voters_committed = raft->configuration_uncommitted_index == 0;
    }
    for (unsigned i = 0; i < raft->configuration.n && out->voters_n < KL_NODES_MAX; i++) {
        if (raft->configuration.servers[i].role == RAFT_VOTER) {
            out->voters[out->voters_n++] = raft->configuration.servers[i].id;
        }
    }
}

void kl_group_rounds_publish(struct kl_group *g)
{
    struct kl_rounds *r = g->options.rounds;
    struct kl_round_facts facts;
    uint64_t now;

    if (!g->round.joined) {
        return;
    }
    read_facts(g, &facts);
    if (memcmp(&facts, &g->round.facts, sizeof facts) == 0) {
        return;
    }
    now = now_us(r);
    (void)pthread_mutex_lock(&r->lock);
    if (memcmp(facts.voters, g->round.facts.voters, sizeof facts.voters) != 0) {
        memset(g->round.answers, 0, sizeof g->round.answers);
        r->wanted = true;
    }
    r->wanted |= facts.ready && !g->round.facts.ready;
    memcpy(&g->round.facts, &facts, sizeof facts);
    r->groups[g->options.id] = g;
    advance_and_unlock(r, UINT64_MAX, now);
}

void kl_group_rounds_leave(struct kl_group *g)
{
    struct kl_rounds *r = g->options.rounds;
    uint64_t now;

    if (!g->round.joined) {
        return;
    }
    g->round.joined = false;
    now = now_us(r);
    (void)pthread_mutex_lock(&r->lock);
    r->groups[g->options.id] = NULL;
    r->timer = r->timer == g ? NULL : r->timer;
    advance_and_unlock(r, UINT64_MAX, now);
}

void kl_group_rounds_step(struct kl_group *g)
{
    struct kl_rounds *r = g->options.rounds;
    const uint64_t tick_us = (uint64_t)g->options.tick_ms * 1000;
    uint64_t round = 0;
    uint64_t now;

    if (!g->round.joined || (atomic_load(&r->waiting) == 0 && atomic_load(&r->timer) != g)) {
        return;
    }
    now = now_us(r);
    (void)pthread_mutex_lock(&r->lock);
    r->wanted |= now >= r->sent_us + tick_us;
    if (now >= r->swept_us + tick_us / 2) { /* Look for calls that have waited too long. */
        r->swept_us = now;
        r->held = false; /* The worker that would release the round may be blocked. */
        round = UINT64_MAX;
    }
    if (r->timer == g && r->wanted && now < r->sent_us + KL_ROUND_GAP_US) {
        kl_group_due(g, r->sent_us + KL_ROUND_GAP_US);
    } else if (r->timer == g) {
        r->timer = NULL;
    }
    advance_and_unlock(r, round, now);
}

/* ---- the node ---- */

void kl_rounds_set_without_rounds(struct kl_rounds *r, uint64_t node_id, bool yes)
{
    size_t at;

    (void)pthread_mutex_lock(&r->lock);
    at = position(r->without_rounds, KL_NODES_MAX, node_id);
    if (at == KL_NODES_MAX && yes) {
        at = position(r->without_rounds, KL_NODES_MAX, 0);
    }
    if (at < KL_NODES_MAX) {
        r->without_rounds[at] = yes ? node_id : 0;
    }
    (void)pthread_mutex_unlock(&r->lock);
}

enum kl_status kl_rounds_new(const struct kl_rounds_options *options, struct kl_rounds **out)
{
    struct kl_rounds *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->options = *options;
    r->tail = &r->head;
    (void)pthread_mutex_init(&r->lock, NULL);
    *out = r;
    return KL_OK;
}

void kl_rounds_free(struct kl_rounds *r)
{
    if (r != NULL) {
        assert(r->head == NULL);
        (void)pthread_mutex_destroy(&r->lock);
        kl_free(r);
    }
}
