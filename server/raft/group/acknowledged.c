/*
 * Detects followers that have lost log entries which they had acknowledged as stored.
 *
 * An acknowledged entry is on the follower's disk and stays there for the leader's term; a
 * committed entry stays in every term. A follower that later lacks such an entry is therefore
 * running on an old copy of its data directory. The incarnation counter
 * (server/peers/peers_incarnation.h) detects all but very recent copies. This file detects the
 * recent ones, provided that the current leader also led when the entry was acknowledged. libraft
 * does not: it treats the rejection as a delayed message, and the follower would never receive
 * entries again.
 *
 * False alarms are excluded as follows:
 * - A follower reports where its log ends. While it installs a snapshot, it reports the snapshot's
 *   end.
 * - The rejection must answer a message sent after the acknowledgement arrived, so reordered
 *   messages do not matter.
 * - A node legitimately gets a new data directory only by leaving the configuration and rejoining.
 *   libraft then forgets its acknowledgements of this term, and those of earlier terms count only
 *   under the same configuration.
 */
#include "server/raft/group/impl.h"

#include "server/runtime/log.h"

#include <assert.h>

bool kl_acked_is_lost(const struct kl_acked_index *p, const struct kl_acked_case *c)
{
    uint64_t must_have = p->term == c->term ? c->match : 0;

    if (p->conf == c->conf && p->settled > must_have) {
        must_have = p->settled;
    }
    return c->log_end != 0 && c->log_end <= must_have && c->asked_us > p->at_us;
}

void kl_acked_note(struct kl_acked_index *p, uint64_t term, uint64_t conf, uint64_t stored,
                   uint64_t committed, uint64_t now_us)
{
    if (p->conf != conf) {
        *p = (struct kl_acked_index){.node = p->node, .conf = conf};
    }
    if (p->term != term) {
        p->term = term;
        p->stored = 0;
    }
    if (stored > p->stored) {
        p->stored = stored;
        p->at_us = now_us;
    }
    committed = committed < p->stored ? committed : p->stored;
    p->settled = committed > p->settled ? committed : p->settled;
}

/* Returns the log index of the newest configuration, committed or not. */
static uint64_t configuration(const struct raft *r)
{
    return r->configuration_uncommitted_index != 0 ? r->configuration_uncommitted_index
                                                   : r->configuration_committed_index;
}

static struct kl_acked_index *acked_index_of(struct kl_group *g, uint64_t node)
{
    for (size_t i = 0; i < g->acked_n; i++) {
        if (g->acked[i].node == node) {
            return &g->acked[i];
        }
    }
    if (g->acked_n == KL_NODES_MAX) {
        g->acked_n = 0; /* the table is full after membership changes; later replies refill it */
    }
    g->acked[g->acked_n] = (struct kl_acked_index){.node = node};
    return &g->acked[g->acked_n++];
}

/* An uncommitted configuration change may be rolled back and another one may reuse its index, so no
 * entry is recorded as committed while such a change is pending. */
void kl_group_note_acked(struct kl_group *g, uint64_t node, uint64_t stored)
{
    uint64_t last = raft_last_index(&g->raft);
    uint64_t committed = g->raft.configuration_uncommitted_index == 0 ? g->raft.commit_index : 0;

    assert(g->lead_term != 0);
    kl_acked_note(acked_index_of(g, node), g->lead_term, configuration(&g->raft),
                  stored < last ? stored : last, committed, kl_group_now_us(g));
}

void kl_group_check_acked(struct kl_group *g, uint64_t node, const struct kl_message_extra *extra)
{
    struct kl_acked_index *p = acked_index_of(g, node);
    struct kl_acked_case c = {.term = g->lead_term,
                              .conf = configuration(&g->raft),
                              .log_end = extra->log_end,
                              .asked_us = extra->sent_us};
    raft_index match = 0;

    if (raft_match_index(&g->raft, node, &match) == 0) {
        c.match = match;
    }
    if (!kl_acked_is_lost(p, &c)) {
        return;
    }
    if (!p->told) {
        p->told = true;
        kl_log(KL_LOG_WARN, "raft",
               "refusing a node that lacks log entries it had acknowledged: its data directory is "
               "an old copy node=%llu group=%u last=%llu acknowledged=%llu hint=\"to rejoin it: "
               "stop it, move its data_dir away, run kluisd --join --config FILE, start it, then "
               "run kluis cluster replace-node --node-id %llu\"",
               (unsigned long long)node, (unsigned)g->options.id,
               (unsigned long long)extra->log_end - 1,
               (unsigned long long)(match > p->settled ? match : p->settled),
               (unsigned long long)node);
    }
    if (g->host->outdated != NULL) {
        g->host->outdated(g->host->ctx, node, extra->sent_us);
    }
}
