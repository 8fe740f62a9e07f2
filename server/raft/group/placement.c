/*
 * Keeps a group's leadership in its home region.
 *
 * - Nodes further from home start elections later (kl_placement_hold_ms). This prevents no
 *   election: every voter grants votes once it has heard no leader for the plain election timeout,
 *   whatever its own delay (libraft/io_wrapper_receive.c). Leases therefore depend on one timeout
 *   only.
 * - A leader outside home transfers leadership to a nearer voter that has been responsive and
 *   caught up continuously for failback_after. The delay doubles each time that home loses
 *   leadership soon after getting it, or a transfer fails, so an unstable home region does not keep
 *   regaining leadership.
 * - A witness or a drained node does not wait: it transfers as soon as a nearer voter has caught
 *   up.
 * - A node that withholds service (overdue.c) starts elections later and is not chosen as a
 *   successor. If it leads anyway and does not finish shredding soon, it transfers to any voter
 *   that serves.
 * - A node with a full disk is given leadership only by a leader that serves no reads, and only if
 *   it still applies entries (space.c).
 * - No transfer is begun that could stop writes for longer than an election timeout: the successor
 *   may lack only entries in flight and must reply within a fraction of the timeout. libraft aborts
 *   a transfer that takes longer (member.c).
 */
#include "server/raft/group/impl.h"

#include "server/runtime/log.h"

enum {
    DOUBLINGS_MAX = 4,   /* how often the failback delay may double */
    STEADY = 4,          /* leading for this many times failback_after resets the delay */
    RETRY_ELECTIONS = 4, /* election timeouts to wait after a failed transfer */
    /* election timeouts for which a leader may withhold service before it transfers */
    WITHHELD_ELECTIONS = 3,
    LAG_PART = 4,        /* a successor may lag by at most 1/4 of the election timeout */
    ROUND_TRIP_PART = 4, /* a successor must reply within 1/4 of the election timeout */
};

uint8_t kl_placement_distance(const struct kl_group *g, uint64_t node)
{
    if (node == g->options.node_id && kl_group_quarantined(g)) {
        return KL_DISTANCE_DRAINED;
    }
    return g->options.distance == NULL
               ? KL_DISTANCE_HOME
               : g->options.distance(g->options.distance_ctx, g->options.id, node);
}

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
    p->since_us = now;
}

void kl_placement_led(struct kl_group *g)
{
    struct kl_placement_state *p = &g->placement;
    uint64_t now = kl_group_now_us(g);

    for (unsigned i = 0; i < KL_NODES_MAX; i++) {
        p->fits[i].node = 0;
    }
    p->retry_us = 0;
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

/* ---- handing over ---- */

/* Returns true if the voter is responsive and caught up enough to take over at once. */
static bool fits(struct kl_group *g, const struct raft_server *s, uint8_t own, uint64_t now)
{
    const struct kl_ack *ack = kl_group_ack(g, s->id);
    raft_index match = 0;

    return ack != NULL && !ack->withholds && ack->heard_us != 0 &&
           now - ack->heard_us <= kl_group_timeout_us(g) / 2 &&
           ack->heard_us - ack->sent_us <= kl_group_timeout_us(g) / ROUND_TRIP_PART &&
           (own >= KL_DISTANCE_WITNESS ? kl_group_room_of(g, ack) != KL_ROOM_NONE
                                       : !kl_group_is_full(g, ack)) &&
           raft_match_index(&g->raft, s->id, &match) == 0 &&
           (match == raft_last_index(&g->raft) ||
            kl_group_lag_ms(g, match) <= g->options.election_timeout_ms / LAG_PART);
}

/* Returns since when the voter has continuously been able to take over, or 0 if it is not able
 * now. */
static uint64_t fits_since(struct kl_group *g, const struct raft_server *s, uint8_t own,
                           uint64_t now)
{
    struct kl_placement_state *p = &g->placement;
    bool fit = fits(g, s, own, now);
    unsigned free_slot = KL_NODES_MAX;

    for (unsigned i = 0; i < KL_NODES_MAX; i++) {
        if (p->fits[i].node == s->id) {
            p->fits[i].since_us = !fit ? 0 : p->fits[i].since_us == 0 ? now : p->fits[i].since_us;
            return p->fits[i].since_us;
        }
        if (free_slot == KL_NODES_MAX &&
            !kl_group_has_member(&g->raft.configuration, p->fits[i].node)) {
            free_slot = i; /* an unused slot, or that of a removed node */
        }
    }
    if (!fit || free_slot == KL_NODES_MAX) {
        return 0;
    }
    p->fits[free_slot].node = s->id;
    p->fits[free_slot].since_us = now;
    return now;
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

static void hand(struct kl_group *g, uint64_t to, uint8_t own, bool withheld)
{
    static const char *const why[] = {
        [KL_DISTANCE_HOME] = "", /* a home leader never hands over */
        [KL_DISTANCE_PAIR] = "a node in the home region is available",
        [KL_DISTANCE_WITNESS] = "this node is a witness, or is leaving the group",
        [KL_DISTANCE_DRAINED] = "this node is drained, sealed or quarantined",
    };

    kl_log(KL_LOG_INFO, "raft", "handing leadership over group=%u to=%llu why=\"%s\"",
           (unsigned)g->options.id, (unsigned long long)to,
           withheld ? "shredding of purged data is overdue on this node" : why[own]);
    g->placement.busy = true;
    kl_group_yield(g, to, handed);
}

/* Returns how long a voter must have been able to take over before it is given leadership. */
static uint64_t wanted_us(const struct kl_group *g, uint8_t own)
{
    return own == KL_DISTANCE_PAIR ? failback_us(g) << g->placement.doublings : 0;
}

void kl_placement_step(struct kl_group *g)
{
    const struct raft_configuration *conf = &g->raft.configuration;
    struct kl_placement_state *p = &g->placement;
    uint64_t now = kl_group_now_us(g);
    const bool withheld =
        g->overdue.certain && now - g->lead_us >= WITHHELD_ELECTIONS * kl_group_timeout_us(g);
    uint8_t own;
    unsigned best_rank = UINT8_MAX;
    uint64_t best = 0;

    if (now - p->looked_us < (uint64_t)g->options.tick_ms * 1000) {
        return;
    }
    p->looked_us = now;
    own = kl_placement_distance(g, g->options.node_id);
    if (withheld && own < KL_DISTANCE_WITNESS) {
        own = KL_DISTANCE_WITNESS; /* like a witness, this leader serves no clients */
    }
    g->io_wrapper.hold_ms =
        kl_placement_hold_ms(g) + (g->overdue.certain ? g->options.election_timeout_ms : 0);
    if (g->lead_term == 0 || !g->ready || own == KL_DISTANCE_HOME) {
        return;
    }
    for (unsigned i = 0; i < conf->n; i++) {
        const struct raft_server *s = &conf->servers[i];
        uint8_t distance;
        uint64_t since;

        if (s->role != RAFT_VOTER || s->id == g->raft.id) {
            continue;
        }
        distance = kl_placement_distance(g, s->id);
        since = fits_since(g, s, own, now);
        if (distance < own && since != 0 && now - since >= wanted_us(g, own)) {
            const unsigned rank = kl_group_rank(g, kl_group_ack(g, s->id));

            best = rank < best_rank ? s->id : best;
            best_rank = rank < best_rank ? rank : best_rank;
        }
    }
    if (best != 0 && !p->busy && now >= p->retry_us && kl_group_may_yield(g)) {
        hand(g, best, own, withheld);
    }
}
