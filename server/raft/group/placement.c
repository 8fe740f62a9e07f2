/*
 * Keeps a group's leadership on a node that is fit to lead (fitness.h), and in its home region if
 * such a node is there.
 *
 * - An unfit leader transfers leadership to a fit voter. If it reaches none, it takes a detour: it
 *   transfers to a voter that reaches one, even a witness, which lets the fit voter catch up and
 *   transfers again. Merely stepping down could loop, because the fit voter's log may be behind.
 * - If no voter is fit, the leader stays, so that a fault on all nodes causes no elections.
 * - A voter that depends on an unreliable link, or on a node that lacks votes in other groups, is
 *   unfit only while another does not. A leader may be unable to transfer over unreliable links, so
 *   its followers also stop listening to it, and elect a voter with better ones.
 * - Every node needs the leader of the metadata group. That leader therefore transfers to a voter
 *   that reaches strictly more voters, and does not fail back to one that reaches fewer.
 * - Leadership is never transferred automatically to a voter that could not win the election.
 * - Nodes further from home start elections later (kl_placement_hold_ms). This prevents no
 *   election: every voter grants votes once it has heard no leader for the plain election timeout,
 *   whatever its own delay (libraft/io_wrapper_receive.c). Leases therefore depend on one timeout
 *   only. A witness stops waiting once it has had to refuse all fit voters, because their logs are
 *   behind its own.
 * - A leader outside home transfers leadership to a nearer voter that has been fit, responsive and
 *   caught up continuously for failback_after. The delay doubles each time that home loses
 *   leadership soon after getting it, or a transfer fails, so an unstable home region does not keep
 *   regaining leadership.
 * - A witness or a drained node does not wait: it transfers as soon as a nearer voter has caught
 *   up. A drained node can serve, so it is nearer than a witness. It is given leadership only
 *   while no other fit voter is within reach.
 * - A node that withholds service (overdue.c) starts elections later and is not chosen as a
 *   successor. If it leads anyway and does not finish shredding soon, it transfers to any voter
 *   that serves.
 * - A node with a full disk is given leadership only by a leader that serves no reads, and only if
 *   it still applies entries (space.c).
 * - A leader that serves begins no transfer that could stop writes for longer than an election does:
 *   the successor may lack only entries in flight and must reply within a fraction of the timeout.
 *   A transfer that takes longer is aborted (member.c).
 */
#include "server/raft/group/impl.h"

#include "server/runtime/log.h"

enum {
    DOUBLINGS_MAX = 4,   /* how often the failback delay may double */
    STEADY = 4,          /* leading for this many times failback_after resets the delay */
    RETRY_ELECTIONS = 4, /* election timeouts to wait after a failed transfer */
    /* election timeouts for which a leader may withhold service before it transfers */
    WITHHELD_ELECTIONS = 3,
    READY_PART =
        4, /* limits the lag and round trip of a successor to 1/4 of the election timeout */
    /* A leader that lacks a view waits this long before it hands over, because the nodes' reports
     * differ for a moment whenever the metadata group changes its leader. */
    NO_VIEW_MS = 4 * KL_FITNESS_PERIOD_MS,
    UNFIT_HOLD_ELECTIONS = 2, /* election timeouts by which an unfit node delays its election */
    /* election timeouts for which a new leader waits for the first reply of a fit voter */
    AWAIT_ELECTIONS = 4,
    /* A successor must reach more voters for this long. The nodes notice a change, and redial a
     * restarted node, at slightly different times. */
    OUTREACHED_MS = 2 * KL_REDIAL_MAX_MS + 2 * KL_FITNESS_PERIOD_MS,
    /* Followers ignore a leader with failing links after the first number of election timeouts, and
     * listen again if no other is elected within the second. */
    TOLERATE_ELECTIONS = 1,
    IGNORE_ELECTIONS = 6,
};

uint8_t kl_placement_distance(const struct kl_group *g, uint64_t node)
{
    if (node == g->options.node_id && kl_group_quarantined(g)) {
        return KL_DISTANCE_UNABLE;
    }
    return g->options.distance == NULL
               ? KL_DISTANCE_HOME
               : g->options.distance(g->options.distance_ctx, g->options.id, node);
}

/* An election thus starts after 1 to 2 election timeouts in the home region, 2 to 3 in its pair,
 * 3 to 4 on a witness, and 5 to 6 on a drained node. */
unsigned kl_placement_hold_ms(const struct kl_group *g)
{
    unsigned t = g->options.election_timeout_ms;

    switch (kl_placement_distance(g, g->options.node_id)) {
    case KL_DISTANCE_HOME:
        return 0;
    case KL_DISTANCE_PAIR:
        return t; /* libraft picks a timeout between t and 2t, so a live home node starts first */
    case KL_DISTANCE_WITNESS:
        return 2 * t;
    default:
        return 4 * t;
    }
}

/* ---- leadership history ---- */

static uint64_t failback_us(const struct kl_group *g)
{
    return (uint64_t)(g->options.failback_after_ms == 0 ? KL_FAILBACK_MS
                                                        : g->options.failback_after_ms) *
           1000;
}

void kl_placement_leader(struct kl_group *g, uint64_t leader)
{
    struct kl_placement_state *p = &g->placement;
    uint64_t now = kl_group_now_us(g);

    if (leader == 0 || leader == p->leader) {
        return;
    }
    if (p->leader != 0) {
        p->changes++;
    }
    if (p->leader != 0 && kl_placement_distance(g, p->leader) == KL_DISTANCE_HOME &&
        kl_placement_distance(g, leader) != KL_DISTANCE_HOME) {
        bool steady = now - p->since_us >= STEADY * failback_us(g);

        p->doublings = steady ? 0 : p->doublings < DOUBLINGS_MAX ? p->doublings + 1 : DOUBLINGS_MAX;
    }
    p->leader = leader;
    p->since_us = p->leader_well_us = now;
}

void kl_placement_led(struct kl_group *g)
{
    struct kl_placement_state *p = &g->placement;
    uint64_t now = kl_group_now_us(g);

    for (unsigned i = 0; i < KL_NODES_MAX; i++) {
        p->fits[i].node = 0;
    }
    p->retry_us = p->outreached_us = 0;
    p->led_ms = g->host->clock->wall_ms(g->host->clock->ctx);
    if (g->heard.at_us == 0) {
        p->how = KL_LED_FIRST;
        p->gap_ms = 0;
        return;
    }
    p->how = p->told_us != 0 && now - p->told_us <= 2 * kl_group_timeout_us(g) ? KL_LED_HANDED
                                                                               : KL_LED_ELECTED;
    p->gap_ms = (now - g->heard.at_us) / 1000;
    if (p->how == KL_LED_ELECTED) {
        p->failover = (struct kl_failover){
            .term = g->raft.current_term,
            .at_ms = p->led_ms,
            .gap_ms = p->gap_ms,
            .from = p->leader,
        };
    }
}

/* ---- fitness ---- */

static enum kl_fit fitness_of(const struct kl_group *g, uint64_t node)
{
    const struct kl_placement_state *p = &g->placement;

    for (size_t i = 0; i < p->voters_n; i++) {
        if (p->voters[i] == node) {
            return p->fitness[i];
        }
    }
    return KL_FIT;
}

bool kl_placement_is_fit(const struct kl_group *g, uint64_t node)
{
    return fitness_of(g, node) == KL_FIT;
}

/* Returns true if the voter is another node that would serve principals, and stay the leader. */
static bool would_stay_leader(const struct kl_group *g, uint64_t node)
{
    return node != g->raft.id && kl_placement_is_fit(g, node) &&
           kl_placement_distance(g, node) < KL_DISTANCE_DRAINED;
}

static struct kl_voter_links links_of(const struct kl_group *g, uint64_t node)
{
    const struct kl_placement_state *p = &g->placement;

    for (size_t i = 0; g->options.fitness != NULL && i < p->voters_n; i++) {
        if (p->voters[i] == node) {
            return p->links[i];
        }
    }
    return KL_VOTER_LINKS_UNKNOWN;
}

static bool are_reliable(const struct kl_group *g, const struct kl_voter_links *links)
{
    return links->reliable && links->reliable_majority &&
           (g->options.id == 0 || links->reliable_view);
}

/* Returns true if this leader can take a detour through the voter, to one that needs no unreliable
 * link. */
static bool offers_reliable_detour(struct kl_group *g, uint64_t node)
{
    const struct kl_voter_links links = links_of(g, node);
    const struct kl_ack *ack =
        g->lead_term == 0 || node == g->raft.id ? NULL : kl_group_ack(g, node);

    return ack != NULL && ack->reaches_reliable && fitness_of(g, node) < KL_FIT_CUT_OFF &&
           links.reliable && links.reliable_majority;
}

/* Marks the fit voters that depend on an unreliable link, unless all of them do. */
static void judge_links(struct kl_group *g, uint64_t now)
{
    struct kl_placement_state *p = &g->placement;

    kl_fitness_links(g->options.fitness, p->voters, p->voters_n, now, p->links);
    p->wants_reliable = p->reaches_reliable = false;
    for (size_t i = 0; i < p->voters_n; i++) {
        const bool serves = p->fitness[i] == KL_FIT && are_reliable(g, &p->links[i]) &&
                            kl_placement_distance(g, p->voters[i]) < KL_DISTANCE_DRAINED;

        p->reaches_reliable = p->reaches_reliable || (serves && p->voters[i] != g->raft.id);
        p->wants_reliable = p->wants_reliable || serves || offers_reliable_detour(g, p->voters[i]);
    }
    for (size_t i = 0; p->wants_reliable && i < p->voters_n; i++) {
        if (p->fitness[i] == KL_FIT && !are_reliable(g, &p->links[i])) {
            p->fitness[i] = KL_FIT_UNRELIABLE;
        }
    }
}

/* Returns true if a node needs its failing link to this node for a majority, while another voter
 * that can serve has a majority over reliable links. */
static bool should_not_lead(const struct kl_group *g, uint64_t node)
{
    const struct kl_placement_state *p = &g->placement;
    const struct kl_voter_links links = links_of(g, node);

    for (size_t i = 0; links.failing && !links.reliable_majority && i < p->voters_n; i++) {
        if (p->fitness[i] < KL_FIT_CUT_OFF && p->links[i].reliable &&
            p->links[i].reliable_majority &&
            kl_placement_distance(g, p->voters[i]) < KL_DISTANCE_DRAINED) {
            return true;
        }
    }
    return false;
}

bool kl_placement_ignores(const struct kl_group *g, uint64_t from, const struct raft_message *m)
{
    const struct kl_placement_state *p = &g->placement;
    const uint64_t timeout_us = kl_group_timeout_us(g);
    const bool stands = m->type == RAFT_REQUEST_VOTE && m->request_vote.pre_vote;
    const bool stays = m->type == RAFT_APPEND_ENTRIES && from == p->leader &&
                       p->looked_us >= p->leader_well_us + TOLERATE_ELECTIONS * timeout_us;

    return (stands || stays) && p->looked_us < g->heard.at_us + IGNORE_ELECTIONS * timeout_us &&
           should_not_lead(g, from);
}

static void judge_voters(struct kl_group *g, uint64_t now)
{
    const struct raft_configuration *conf = &g->raft.configuration;
    struct kl_placement_state *p = &g->placement;

    p->voters_n = 0;
    for (unsigned i = 0; i < conf->n && p->voters_n < KL_NODES_MAX; i++) {
        if (conf->servers[i].role == RAFT_VOTER) {
            p->fitness[p->voters_n] = KL_FIT;
            p->voters[p->voters_n++] = conf->servers[i].id;
        }
    }
    if (g->options.fitness == NULL) {
        return;
    }
    kl_fitness_judge(g->options.fitness, g->options.id, p->voters, p->voters_n, now, p->fitness);
    judge_links(g, now);
    if (!should_not_lead(g, p->leader)) {
        p->leader_well_us = now;
    }
    p->reaches_fit = false;
    for (size_t i = 0; i < p->voters_n; i++) {
        p->reaches_fit = p->reaches_fit || would_stay_leader(g, p->voters[i]);
    }
    /* Raft itself deposes a leader that is cut off from the majority. */
    if (fitness_of(g, g->raft.id) == KL_FIT || fitness_of(g, g->raft.id) == KL_FIT_CUT_OFF) {
        p->unfit_since_us = 0;
        p->detours = 0;
    } else if (p->unfit_since_us == 0) {
        p->unfit_since_us = now;
    }
}

/* Returns true if this node has been unfit for long enough to act on it. */
static bool is_unfit(const struct kl_group *g, uint64_t now)
{
    const uint64_t since_us = g->placement.unfit_since_us;

    return since_us != 0 && (fitness_of(g, g->raft.id) == KL_FIT_STALLED ||
                             now - since_us >= NO_VIEW_MS * UINT64_C(1000));
}

/* ---- delaying elections ---- */

void kl_placement_candidate(struct kl_group *g, uint64_t node, const struct raft_request_vote *v)
{
    struct kl_placement_state *p = &g->placement;
    const raft_index last = raft_last_index(&g->raft);
    const raft_term term = kl_io_wrapper_term_at(&g->io_wrapper, last);
    const bool behind =
        v->last_log_term < term || (v->last_log_term == term && v->last_log_index < last);

    for (size_t i = 0; i < p->voters_n; i++) {
        if (p->voters[i] == node) {
            p->behind_us[i] = v->pre_vote && behind ? kl_group_now_us(g) : 0;
        }
    }
}

/* Returns true if every voter that would serve has stood with a shorter log than this node's since
 * a leader was last heard. */
static bool fit_voters_are_behind(const struct kl_group *g)
{
    const struct kl_placement_state *p = &g->placement;

    for (size_t i = 0; i < p->voters_n; i++) {
        if (would_stay_leader(g, p->voters[i]) && p->behind_us[i] <= g->heard.at_us) {
            return false;
        }
    }
    return p->reaches_fit;
}

static unsigned election_delay_ms(const struct kl_group *g, bool unfit)
{
    const unsigned t = g->options.election_timeout_ms;

    if (kl_placement_distance(g, g->raft.id) == KL_DISTANCE_WITNESS && fit_voters_are_behind(g)) {
        return 0;
    }
    return kl_placement_hold_ms(g) + (g->overdue.certain ? t : 0) +
           (unfit && g->placement.reaches_fit ? UNFIT_HOLD_ELECTIONS * t : 0);
}

/* ---- handing over ---- */

/* The position of a leader that looks for a successor. */
struct search {
    uint64_t now;
    uint8_t own;     /* this node's distance */
    bool unfit;      /* this node is unfit */
    bool withheld;   /* this node has withheld service for too long */
    bool urgent;     /* this node is drained, or serves no principals for any reason */
    bool awaits;     /* a voter that would serve is within reach, so no other is considered */
    bool outreached; /* a successor has reached more voters than this node for long enough */
};

/* The kinds of successor, the best first. */
enum choice {
    CHOICE_FIT,
    CHOICE_DETOUR,  /* a voter that reaches a fit one */
    CHOICE_NO_VIEW, /* a voter that at least serves static tokens, which this node does not */
    CHOICE_NONE,
};

/* Returns true if the voter is responsive and caught up enough to take over at once. A leader that
 * serves no principals loses nothing by a slower transfer. */
static bool is_ready(struct kl_group *g, uint64_t node, const struct search *s)
{
    const struct kl_ack *ack = kl_group_ack(g, node);
    const bool serves = s->own < KL_DISTANCE_WITNESS &&
                        (!s->unfit || fitness_of(g, g->raft.id) == KL_FIT_UNRELIABLE);
    const unsigned limit_ms = g->options.election_timeout_ms / (serves ? READY_PART : 1);
    raft_index match = 0;

    return ack != NULL && !ack->withholds && ack->heard_us != 0 &&
           s->now - ack->heard_us <= kl_group_timeout_us(g) / 2 &&
           ack->heard_us - ack->sent_us <= limit_ms * UINT64_C(1000) &&
           (s->urgent ? ack->room != KL_ROOM_NONE : !kl_group_is_full(ack)) &&
           raft_match_index(&g->raft, node, &match) == 0 &&
           (match == raft_last_index(&g->raft) ||
            kl_group_lag_ms(g, match) <= limit_ms + (s->urgent ? kl_io_wrapper_sync_allowance_ms(
                                                                     &g->io_wrapper, ack->sync_ms)
                                                               : 0));
}

/* Returns since when the voter has continuously been able to take over, or 0 if `able` says that it
 * is not able now. */
static uint64_t able_since(struct kl_group *g, uint64_t node, bool able, uint64_t now)
{
    struct kl_placement_state *p = &g->placement;
    unsigned free_slot = KL_NODES_MAX;

    for (unsigned i = 0; i < KL_NODES_MAX; i++) {
        if (p->fits[i].node == node) {
            p->fits[i].since_us = !able ? 0 : p->fits[i].since_us == 0 ? now : p->fits[i].since_us;
            return p->fits[i].since_us;
        }
        if (free_slot == KL_NODES_MAX &&
            !kl_group_has_member(&g->raft.configuration, p->fits[i].node)) {
            free_slot = i; /* an unused slot, or that of a removed node */
        }
    }
    if (!able || free_slot == KL_NODES_MAX) {
        return 0;
    }
    p->fits[free_slot].node = node;
    p->fits[free_slot].since_us = now;
    return now;
}

/* Returns true if a voter that would serve can be expected to take over once it has caught up. */
static bool awaits_fit_voter(struct kl_group *g, uint64_t now)
{
    const struct kl_placement_state *p = &g->placement;

    for (size_t i = 0; i < p->voters_n; i++) {
        const struct kl_ack *ack =
            would_stay_leader(g, p->voters[i]) ? kl_group_ack(g, p->voters[i]) : NULL;

        if (ack != NULL && (ack->heard_us == 0 || ack->room != KL_ROOM_NONE) &&
            now - (ack->heard_us == 0 ? g->lead_us : ack->heard_us) <=
                AWAIT_ELECTIONS * kl_group_timeout_us(g)) {
            return true;
        }
    }
    return false;
}

/* Returns true if the fit voter that the others report is within this leader's reach too, but has a
 * store that refuses all writes. No other leader could hand over to it either. */
static bool detour_is_futile(struct kl_group *g)
{
    const struct kl_placement_state *p = &g->placement;
    bool full = false;

    for (size_t i = 0; i < p->voters_n; i++) {
        const struct kl_ack *ack =
            would_stay_leader(g, p->voters[i]) ? kl_group_ack(g, p->voters[i]) : NULL;

        if (fitness_of(g, p->voters[i]) == KL_FIT_CUT_OFF) {
            return false;
        }
        full = full || (ack != NULL && ack->room == KL_ROOM_NONE);
    }
    return full;
}

/* Returns by how much the voter's reach exceeds this node's. It counts only in the metadata group. */
static int extra_reach(const struct kl_group *g, uint64_t node)
{
    const unsigned reach = g->options.id == 0 ? links_of(g, node).reach : 0;

    return reach == 0 ? 0 : (int)reach - (int)links_of(g, g->raft.id).reach;
}

/* Returns true if a successor has reached more voters for long enough. A link that flaps may do so
 * only under a leader's traffic, and the successor's would then flap too. If such links explain the
 * difference, the leader waits much longer. */
static bool is_outreached(struct kl_group *g, uint64_t now)
{
    struct kl_placement_state *p = &g->placement;
    int flapping = 0;
    int most = 0;

    for (size_t i = 0; i < p->voters_n; i++) {
        const int extra = extra_reach(g, p->voters[i]);

        most = extra > most && would_stay_leader(g, p->voters[i]) ? extra : most;
        flapping += p->links[i].flaps;
    }
    p->outreached_us = most == 0 ? 0 : p->outreached_us == 0 ? now : p->outreached_us;
    return most != 0 && now - p->outreached_us >=
                            (most > flapping ? OUTREACHED_MS : KL_FAILBACK_MS) * UINT64_C(1000);
}

static enum choice classify(struct kl_group *g, uint64_t node, const struct search *s)
{
    const enum kl_fit fit = fitness_of(g, node);
    const uint8_t distance = kl_placement_distance(g, node);
    const bool ready = is_ready(g, node, s);
    const int extra = extra_reach(g, node);
    const uint64_t since =
        able_since(g, node, ready && fit == KL_FIT && (s->urgent || extra >= 0), s->now);
    const uint64_t wanted_us = s->urgent ? 0 : failback_us(g) << g->placement.doublings;

    if (since != 0 && s->outreached && extra > 0 && distance < KL_DISTANCE_DRAINED) {
        return CHOICE_FIT;
    }
    if (since != 0 && s->now - since >= wanted_us &&
        (distance != KL_DISTANCE_DRAINED || !s->awaits) &&
        (distance < s->own || (s->unfit && distance < KL_DISTANCE_WITNESS))) {
        return CHOICE_FIT;
    }
    if (!ready || !s->urgent || s->awaits || fit >= KL_FIT_CUT_OFF) {
        return CHOICE_NONE;
    }
    if ((g->placement.wants_reliable ? offers_reliable_detour(g, node)
                                     : kl_group_ack(g, node)->reaches_fit) &&
        s->now >= g->placement.detour_us && !detour_is_futile(g)) {
        return CHOICE_DETOUR;
    }
    return s->own >= KL_DISTANCE_WITNESS && distance < s->own ? CHOICE_NO_VIEW : CHOICE_NONE;
}

static void handed(void *arg, enum kl_status status)
{
    struct kl_group *g = arg;

    g->placement.busy = false;
    if (status != KL_OK) {
        g->placement.doublings += g->placement.doublings < DOUBLINGS_MAX;
        g->placement.retry_us = kl_group_now_us(g) + RETRY_ELECTIONS * kl_group_timeout_us(g);
        kl_log(KL_LOG_WARN, "raft",
               "the automatic leadership transfer failed and will be retried group=%u status=%s",
               (unsigned)g->options.id, kl_status_name(status));
    }
}

static const char *reason_of(const struct kl_group *g, const struct search *s)
{
    if (s->withheld) {
        return "shredding of purged data is overdue on this node";
    }
    if (s->own == KL_DISTANCE_DRAINED || s->own == KL_DISTANCE_UNABLE) {
        return "this node is drained, sealed or quarantined, or its HSM, certificate or audit log "
               "has failed";
    }
    if (s->own == KL_DISTANCE_WITNESS) {
        return "this node is a witness, or is leaving the group";
    }
    if (!s->unfit) {
        return s->outreached ? "the other node reaches more nodes than this one"
                             : "a node in the home region is available";
    }
    if (fitness_of(g, g->raft.id) == KL_FIT_UNRELIABLE) {
        return "this node depends on an unreliable network link, or on a node that is joining";
    }
    return fitness_of(g, g->raft.id) == KL_FIT_STALLED
               ? "this node's disk makes no progress"
               : "this node has no current view of the metadata group";
}

static void hand(struct kl_group *g, uint64_t to, enum choice choice, const struct search *s)
{
    struct kl_placement_state *p = &g->placement;

    kl_log(KL_LOG_INFO, "raft", "handing leadership over group=%u to=%llu why=\"%s\"",
           (unsigned)g->options.id, (unsigned long long)to, reason_of(g, s));
    /* Leadership comes back if the fit voter cannot take it, so repeated detours slow down. */
    if (choice == CHOICE_DETOUR) {
        p->detour_us = s->now + (RETRY_ELECTIONS * kl_group_timeout_us(g) << p->detours);
        p->detours += p->detours < DOUBLINGS_MAX;
    }
    p->busy = true;
    kl_group_yield(g, to, handed);
}

static void find_successor(struct kl_group *g, struct search *s)
{
    const struct kl_placement_state *p = &g->placement;
    enum choice best_choice = CHOICE_NONE;
    unsigned best_rank = 0;
    int best_extra = 0;
    uint64_t best = 0;

    s->awaits = s->urgent && awaits_fit_voter(g, s->now);
    for (size_t i = 0; i < p->voters_n; i++) {
        const uint64_t node = p->voters[i];
        const enum choice choice = node == g->raft.id ? CHOICE_NONE : classify(g, node, s);
        const unsigned rank = choice == CHOICE_NONE ? 0 : kl_group_rank(g, kl_group_ack(g, node));
        const int extra = s->outreached && choice == CHOICE_FIT ? extra_reach(g, node) : 0;

        if (choice < best_choice ||
            (choice == best_choice &&
             (extra > best_extra || (extra == best_extra && rank < best_rank)))) {
            best_extra = extra;
            best = node;
            best_choice = choice;
            best_rank = rank;
        }
    }
    if (best != 0 && !p->busy && s->now >= p->retry_us && kl_group_may_yield(g)) {
        hand(g, best, best_choice, s);
    }
}

void kl_placement_step(struct kl_group *g)
{
    struct kl_placement_state *p = &g->placement;
    struct search s = {.now = kl_group_now_us(g)};

    if (s.now - p->looked_us < (uint64_t)g->options.tick_ms * 1000) {
        return;
    }
    p->looked_us = s.now;
    judge_voters(g, s.now);
    s.unfit = is_unfit(g, s.now);
    s.withheld =
        g->overdue.certain && s.now - g->lead_us >= WITHHELD_ELECTIONS * kl_group_timeout_us(g);
    s.own = kl_placement_distance(g, g->options.node_id);
    if (s.withheld && s.own < KL_DISTANCE_WITNESS) {
        s.own = KL_DISTANCE_WITNESS; /* like a witness, this leader serves no clients */
    }
    s.urgent = s.unfit || s.own >= KL_DISTANCE_DRAINED;
    s.outreached = g->lead_term != 0 && is_outreached(g, s.now);
    g->io_wrapper.hold_ms = election_delay_ms(g, s.unfit);
    if (g->lead_term != 0 && (g->ready || s.unfit) &&
        (s.urgent || s.outreached || s.own != KL_DISTANCE_HOME)) {
        find_successor(g, &s);
    }
}
