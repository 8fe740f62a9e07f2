/*
 * Implements the leader's lease and reads.
 *
 * A voter that answers an AppendEntries neither grants nor requests votes for one election timeout
 * after its arrival. This is Raft's rule for a follower that hears a leader, and group.c upholds it
 * across restarts. From the send times of the messages that a majority has answered, the leader
 * therefore knows until when no other leader can be elected. The lease lasts for the shortest
 * election timeout minus a margin for clock drift. The leader checks its clock again after each
 * read, so a pause of the process cannot produce a stale answer. A pause of the whole machine stops
 * the clock too, which is why reads also wait for a round (rounds.h) unless read_leases is on.
 *
 * Each node's promise uses its own configured timeout, which it announces in the handshake. A
 * process that starts with a shorter timeout than the previous process on its data directory first
 * waits for the difference (server/peers/peers_incarnation_writer.c), so the earlier promises hold.
 *
 * Readers run on other threads and take no lock here. `lease_until_us` and `epoch` show whether
 * this node holds the lease, and `gate` counts the readers of the store.
 */
#include "server/raft/group/impl.h"

#include <assert.h>

/* ---- the gate ---- */

/* Never counts a refused reader, so that a gate that is shut and empty stays empty. */
bool kl_group_gate_enter(struct kl_group *g)
{
    uint64_t gate = atomic_load(&g->gate);

    while ((gate & KL_GATE_SHUT) == 0) {
        if (atomic_compare_exchange_weak(&g->gate, &gate, gate + 1)) {
            return true;
        }
    }
    return false;
}

void kl_group_gate_leave(struct kl_group *g)
{
    const uint64_t readers = atomic_fetch_sub(&g->gate, 1) & ~KL_GATE_SHUT;

    assert(readers != 0);
}

void kl_group_gate_shut(struct kl_group *g)
{
    atomic_fetch_or(&g->gate, KL_GATE_SHUT);
}

void kl_group_gate_open(struct kl_group *g)
{
    if ((atomic_load(&g->gate) & KL_GATE_SHUT) != 0) {
        atomic_fetch_and(&g->gate, ~KL_GATE_SHUT);
    }
}

bool kl_group_gate_empty(struct kl_group *g)
{
    return atomic_load(&g->gate) == KL_GATE_SHUT;
}

/* ---- the lease ---- */

void kl_group_lease_drop(struct kl_group *g)
{
    if (atomic_load(&g->lease_until_us) != 0) {
        atomic_store(&g->lease_until_us, 0);
        atomic_fetch_add(&g->epoch, 1);
    }
}

struct kl_ack *kl_group_ack(struct kl_group *g, uint64_t node)
{
    struct kl_ack *a = NULL;

    for (size_t i = 0; i < g->acks_n; i++) {
        if (g->acks[i].node == node) {
            return &g->acks[i];
        }
    }
    if (g->acks_n < KL_NODES_MAX) {
        a = &g->acks[g->acks_n++];
    }
    for (size_t i = 0; a == NULL && i < g->acks_n; i++) {
        if (!kl_group_has_member(&g->raft.configuration, g->acks[i].node)) {
            a = &g->acks[i]; /* reuse the slot of a removed node */
        }
    }
    if (a != NULL) {
        *a = (struct kl_ack){.node = node};
    }
    return a;
}

/* Inserts t into `times`, which is sorted in descending order. */
static void insert(uint64_t *times, unsigned *n, uint64_t t)
{
    unsigned at = (*n)++;

    while (at > 0 && times[at - 1] < t) {
        times[at] = times[at - 1];
        at--;
    }
    times[at] = t;
}

uint64_t kl_group_majority_us(struct kl_group *g)
{
    const struct raft_configuration *conf = &g->raft.configuration;
    uint64_t times[KL_NODES_MAX];
    unsigned n = 0;

    for (unsigned i = 0; i < conf->n && n < KL_NODES_MAX; i++) {
        const struct raft_server *s = &conf->servers[i];
        const struct kl_ack *ack;

        if (s->role != RAFT_VOTER) {
            continue;
        }
        if (s->id == g->raft.id) {
            insert(times, &n, kl_group_now_us(g));
            continue;
        }
        ack = kl_group_ack(g, s->id);
        insert(times, &n, ack == NULL ? 0 : ack->sent_us);
    }
    return n == 0 ? 0 : times[n / 2]; /* the latest time that a majority has reached */
}

/* Returns the shortest election timeout of all nodes that may vote, including standbys. A node
 * never heard from is assumed to use this node's timeout, because no lease can depend on its promise. */
static uint64_t shortest_timeout_us(const struct kl_group *g)
{
    const struct raft_configuration *conf = &g->raft.configuration;
    unsigned shortest = g->options.election_timeout_ms;

    for (unsigned i = 0; g->host->timeout_ms != NULL && i < conf->n; i++) {
        unsigned ms = conf->servers[i].role == RAFT_SPARE || conf->servers[i].id == g->raft.id
                          ? 0
                          : g->host->timeout_ms(g->host->ctx, conf->servers[i].id);

        shortest = ms != 0 && ms < shortest ? ms : shortest;
    }
    return (uint64_t)shortest * 1000;
}

void kl_group_lease_renew(struct kl_group *g)
{
    uint64_t confirmed;

    if (g->lead_term == 0 || !g->ready || g->dead || g->closing ||
        g->lease_off_term == g->lead_term) {
        kl_group_lease_drop(g);
        return;
    }
    confirmed = kl_group_majority_us(g);
    if (confirmed == 0) {
        kl_group_lease_drop(g);
        return;
    }
    atomic_store(&g->lease_until_us,
                 confirmed + shortest_timeout_us(g) * (100 - KL_LEASE_MARGIN_PCT) / 100);
}

/* ---- reads ---- */

static enum kl_status leaderless(struct kl_group *g)
{
    uint64_t leader = atomic_load(&g->leader);

    return leader != 0 && leader != g->options.node_id ? KL_NOT_LEADER : KL_UNAVAILABLE;
}

static bool lease_holds(struct kl_group *g)
{
    return atomic_load(&g->lease_until_us) > kl_group_now_us(g);
}

enum kl_status kl_group_may_read(struct kl_group *g)
{
    return lease_holds(g) && !kl_group_withholds(g) ? KL_OK : leaderless(g);
}

/* The usual cause of a failure is a store that cannot reopen on a full disk. The status must be safe
 * to retry, so that clients turn to other nodes and caches bridge the outage. */
static enum kl_status snapshot_take(struct kl_group *g, struct kl_read *read)
{
    read->store.kv = g->kv;
    read->store.snap = kl_kv_snap_new(g->kv);
    if (read->store.snap == NULL) {
        return KL_UNAVAILABLE;
    }
    kl_group_view(g, read);
    return KL_OK;
}

enum kl_status kl_group_read_begin(struct kl_group *g, struct kl_read *read)
{
    enum kl_status st;

    if (!kl_group_gate_enter(g)) {
        return leaderless(g);
    }
    read->epoch = atomic_load(&g->epoch);
    read->applied = atomic_load(&g->applied);
    st = kl_group_may_read(g);
    if (st != KL_OK) {
        kl_group_gate_leave(g);
        return st;
    }
    atomic_fetch_add(&g->demand.reads, 1);
    st = snapshot_take(g, read);
    if (st != KL_OK) {
        kl_group_gate_leave(g);
    }
    return st;
}

enum kl_status kl_group_read_end(struct kl_group *g, struct kl_read *read)
{
    bool held = lease_holds(g) && atomic_load(&g->epoch) == read->epoch;

    /* Epochs only rise, so an equal epoch proves that the lease was never dropped. */
    assert(read->epoch <= atomic_load(&g->epoch));
    kl_group_read_local_end(g, read);
    return held ? KL_OK : KL_UNAVAILABLE;
}

/* Begins a read of the local store without any check of its age. */
static enum kl_status read_here(struct kl_group *g, struct kl_read *read)
{
    enum kl_status st;

    if (!kl_group_gate_enter(g)) {
        return KL_UNAVAILABLE;
    }
    read->epoch = 0;
    read->applied = atomic_load(&g->applied);
    st = snapshot_take(g, read);
    if (st != KL_OK) {
        kl_group_gate_leave(g);
    }
    return st;
}

enum kl_status kl_group_read_local(struct kl_group *g, struct kl_read *read)
{
    return read_here(g, read);
}

enum kl_status kl_group_read_confirmed(struct kl_group *g, struct kl_read *read)
{
    atomic_fetch_add(&g->demand.reads, 1);
    return read_here(g, read);
}

/* The age is taken before the snapshot, so entries applied in between only make the state newer.
 * While the lease holds, no other node can have acknowledged a write, so the leader's state is
 * current. */
enum kl_status kl_group_read_stale(struct kl_group *g, struct kl_read *read)
{
    uint64_t now = kl_group_now_us(g);

    read->fresh_us = atomic_load(&g->lease_until_us) > now ? now : atomic_load(&g->fresh_us);
    return read->fresh_us == 0 || kl_group_withholds(g) ? KL_UNAVAILABLE : read_here(g, read);
}

uint64_t kl_group_read_age_us(struct kl_group *g, const struct kl_read *read)
{
    uint64_t now = kl_group_now_us(g);

    return now > read->fresh_us ? now - read->fresh_us : 0;
}

void kl_group_read_local_end(struct kl_group *g, struct kl_read *read)
{
    kl_kv_snap_free(read->store.kv, read->store.snap);
    read->store.snap = NULL;
    read->store.kv = NULL;
    kl_group_gate_leave(g);
}
