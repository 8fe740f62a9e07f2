/* Publishes a group's status to other threads without a lock. */
#include "server/raft/group/impl.h"

#include <assert.h>
#include <stddef.h>
#include <string.h>

_Static_assert(sizeof(struct kl_group_status) % sizeof(uint64_t) == 0,
               "the status is copied in 64-bit words");

/* Returns the number of words up to the last member. The rest of the status is never published,
 * because it is most of the struct and the group publishes after every event. */
static size_t words_used(size_t members_n)
{
    return (offsetof(struct kl_group_status, members) +
            members_n * sizeof(struct kl_group_member)) /
           sizeof(uint64_t);
}

static void members_fill(struct kl_group *g, struct kl_group_status *s)
{
    const struct raft_configuration *conf = &g->raft.configuration;

    for (unsigned i = 0; i < conf->n && i < KL_NODES_MAX; i++) {
        struct kl_group_member *m = &s->members[i];
        raft_index match = 0;

        memset(m, 0, sizeof *m);
        m->node_id = conf->servers[i].id;
        m->role = conf->servers[i].role;
        if (g->raft.state == RAFT_LEADER && raft_match_index(&g->raft, m->node_id, &match) == 0) {
            m->match_index = match;
            m->lag_ms = match < s->last_index ? kl_group_lag_ms(g, match) : 0;
        }
        memcpy(m->address, conf->servers[i].address,
               strnlen(conf->servers[i].address, sizeof m->address - 1));
        s->members_n++;
    }
}

/*
 * Publishes the status as a seqlock: an odd version, then the words, then an even version. A reader
 * that saw a new word also sees the changed version, and retries.
 */
void kl_group_publish(struct kl_group *g)
{
    struct raft *r = &g->raft;
    struct kl_group_status s;
    const uint64_t *from = (const uint64_t *)(const void *)&s;
    uint64_t version = atomic_load_explicit(&g->version, memory_order_relaxed);
    size_t words;

    assert(version % 2 == 0);
    kl_group_lag_note(g);
    memset(&s, 0, offsetof(struct kl_group_status, members));
    s.id = g->options.id;
    s.state = r->state;
    s.term = r->current_term;
    s.leader_id = atomic_load(&g->leader);
    s.last_index = raft_last_index(r);
    s.commit_index = r->commit_index;
    s.applied_index = r->last_applied;
    s.applied_ms = g->applied_ms;
    s.shredded_ms = g->shred.done_ms;
    s.snapshot_index = r->trail.snapshot.index;
    s.ready = g->ready && !kl_group_withholds(g);
    s.lease = atomic_load(&g->lease_until_us) != 0;
    s.no_space = kl_group_lacks_space(g);
    s.no_space_here = g->no_space_store || g->io_wrapper.io->capacity < KL_LOG_CAPACITY_MIN_KB;
    s.entries_applied = g->entries_applied;
    s.commands_applied = g->commands_applied;
    s.snapshots_taken = g->snapshots_taken;
    s.streams_sent = g->streams_sent;
    s.streams_received = g->streams_received;
    s.led = g->lead_term == 0 ? KL_LED_NOT : g->placement.how;
    s.led_since_ms = g->lead_term == 0 ? 0 : g->placement.led_ms;
    s.led_gap_ms = g->lead_term == 0 ? 0 : g->placement.gap_ms;
    s.leader_changes = g->placement.changes;
    s.failover = g->placement.failover;
    s.members_committed = r->configuration_uncommitted_index == 0;
    members_fill(g, &s);
    words = words_used(s.members_n);
    if (memcmp(&s, &g->published, words * sizeof *from) == 0) {
        return;
    }
    memcpy(&g->published, &s, words * sizeof *from);
    atomic_store_explicit(&g->version, version + 1, memory_order_relaxed);
    for (size_t i = 0; i < words; i++) {
        atomic_store_explicit(&g->words[i], from[i], memory_order_release);
    }
    atomic_store_explicit(&g->version, version + 2, memory_order_release);
}

/* Advances shredded_ms on a replica with nothing left to shred: all data purged before the time up
 * to which its state is current has been erased. */
static void shredded_now(struct kl_group *g, struct kl_group_status *out)
{
    const uint64_t now_ms = g->host->clock->wall_ms(g->host->clock->ctx);
    uint64_t applied;
    uint64_t age_us;

    /* Read the age before `owes`: an entry's deletions set `owes` before the state counts as that
     * recent. */
    if (kl_group_age(g, &applied, &age_us) == KL_OK && !atomic_load(&g->shred.owes) &&
        now_ms > out->shredded_ms + age_us / 1000) {
        out->shredded_ms = now_ms - age_us / 1000;
    }
}

static void words_load(struct kl_group *g, size_t from, size_t to, struct kl_group_status *out)
{
    for (size_t i = from; i < to; i++) {
        const uint64_t word = atomic_load_explicit(&g->words[i], memory_order_acquire);

        memcpy((char *)out + i * sizeof word, &word, sizeof word);
    }
}

void kl_group_status(struct kl_group *g, struct kl_group_status *out)
{
    uint64_t before;
    uint64_t after;

    do {
        before = atomic_load_explicit(&g->version, memory_order_acquire);
        words_load(g, 0, words_used(0), out);
        words_load(g, words_used(0), words_used(out->members_n), out);
        after = atomic_load_explicit(&g->version, memory_order_acquire);
    } while (before != after || before % 2 != 0);
    memset(out->members + out->members_n, 0,
           (KL_NODES_MAX - out->members_n) * sizeof out->members[0]);
    out->lease = out->lease && atomic_load(&g->lease_until_us) > kl_group_now_us(g);
    shredded_now(g, out);
}

enum kl_readiness kl_group_readiness(struct kl_group *g, uint64_t lease_us)
{
    struct kl_group_status status = {0};

    kl_group_status(g, &status);
    if (status.leader_id == 0) {
        return KL_READY_NO_LEADER;
    }
    /* A quarantined replica has no age, and is reported as a problem of its own. */
    return kl_group_quarantined(g) || (status.applied_ms != 0 && kl_group_is_current(g, lease_us))
               ? KL_READY
               : KL_READY_BEHIND;
}

uint64_t kl_group_leader(struct kl_group *g)
{
    return atomic_load(&g->leader);
}

size_t kl_group_queued(const struct kl_group *g)
{
    return atomic_load(&g->queued);
}

const struct kl_histogram *kl_group_commits(const struct kl_group *g)
{
    return &g->commits;
}

struct kl_vault_sizes *kl_group_vault_sizes(struct kl_group *g)
{
    return g->sizes;
}
