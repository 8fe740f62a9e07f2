/*
 * Self-contained workarounds for libraft bugs: voting (N11, N13, N20, N24), repeated or late
 * messages (N10, N12, N17, N18, N23, N28), and configuration changes in quick succession (N19).
 *
 * N11: the sole voter of a configuration makes itself leader without a new term or a vote. After a
 * restart it leads the old term again. Entries that it sent but had not stored before the crash are
 * then on a standby's disk with the same index and term as different entries that it writes now,
 * which violates log matching. And if the other voter has just removed itself, one term has two
 * leaders. So a sole voter first starts a new term and votes for itself, as in an election.
 *
 * N13: a node grants no vote while its own log says that it is not a voter. If the sole voter
 * crashes after storing the change that adds a second voter but before sending it, it needs that
 * second vote and never gets it. The candidate's configuration should decide which votes count, so
 * a standby answers like a voter.
 */
#include "server/raft/libraft/io_wrapper.h"

#include <string.h>

/* ---- voting ---- */

/* Returns true if `id` is the only voter. */
static bool alone(const struct raft_configuration *conf, raft_id id)
{
    bool self = false;

    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].role == RAFT_VOTER) {
            if (conf->servers[i].id != id) {
                return false;
            }
            self = true;
        }
    }
    return self;
}

/* Returns true if this node is the only voter in the startup configuration: the newest one in the
 * log, or else the snapshot's. */
static bool starts_alone(const struct kl_io_wrapper *w, const struct raft_snapshot *snapshot,
                         const struct raft_entry *entries, size_t n)
{
    struct raft_configuration conf;
    bool is;

    for (size_t i = n; i-- > 0;) {
        if (entries[i].type != RAFT_CHANGE) {
            continue;
        }
        if (raft_configuration_decode(&entries[i].buf, &conf) != 0) {
            return false; /* libraft reports the bad configuration itself */
        }
        is = alone(&conf, w->raft->id);
        raft_configuration_close(&conf);
        return is;
    }
    return snapshot != NULL && alone(&snapshot->configuration, w->raft->id);
}

void kl_io_wrapper_loaded(struct kl_io_wrapper *w, const struct raft_snapshot *snapshot,
                          raft_index start, const struct raft_entry *entries, size_t n)
{
    w->loaded = n != 0 ? start + n - 1 : snapshot != NULL ? snapshot->index : 0;
    w->loaded_alone = starts_alone(w, snapshot, entries, n);
}

int kl_io_wrapper_solo_load(struct kl_io_wrapper *w, const struct raft_snapshot *snapshot,
                            const struct raft_entry *entries, size_t n, raft_term *term,
                            raft_id *voted_for)
{
    int rv;

    if ((w->workarounds & KL_WORKAROUND_SOLO) == 0 || !starts_alone(w, snapshot, entries, n)) {
        return 0;
    }
    rv = w->inner.set_term(w->io, *term + 1);
    if (rv == 0) {
        rv = w->inner.set_vote(w->io, w->raft->id);
    }
    if (rv == 0) {
        w->n_solo++;
        *term += 1;
        *voted_for = w->raft->id;
    }
    return rv;
}

bool kl_io_wrapper_solo(const struct kl_io_wrapper *w)
{
    return (w->workarounds & KL_WORKAROUND_SOLO) != 0 &&
           alone(&w->raft->configuration, w->raft->id);
}

bool kl_io_wrapper_solo_due(const struct kl_io_wrapper *w)
{
    const struct raft *r = w->raft;

    /* Vote after half an election timeout, well before libraft would make this node leader. */
    return r->state == RAFT_FOLLOWER && !r->snapshot.installing &&
           (r->voted_for != r->id || w->solo_term != r->current_term) &&
           w->io->time(w->io) - r->election_timer_start >= r->election_timeout / 2 &&
           kl_io_wrapper_solo(w);
}

struct raft_server *kl_io_wrapper_self_as(const struct kl_io_wrapper *w, int role)
{
    const struct raft_configuration *conf = &w->raft->configuration;

    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].id == w->raft->id && conf->servers[i].role == role) {
            return &conf->servers[i];
        }
    }
    return NULL;
}

struct raft_server *kl_io_wrapper_standby(const struct kl_io_wrapper *w)
{
    return (w->workarounds & KL_WORKAROUND_STANDBY) != 0 ? kl_io_wrapper_self_as(w, RAFT_STANDBY)
                                                         : NULL;
}

bool kl_io_wrapper_leader_silent(const struct kl_io_wrapper *w)
{
    return w->io->time(w->io) - w->raft->election_timer_start >= w->raft->election_timeout;
}

/*
 * libraft workaround N20. A candidate that received TimeoutNow sets disrupt_leader in its
 * RequestVote, so that followers vote even though they hear a leader. That is safe only in the term
 * right after that leader's. But libraft keeps the flag in later terms until it hears a leader.
 * Followers of a new leader would then vote despite their promise, which breaks that leader's
 * lease.
 *
 * So the flag is cleared in outgoing requests of any other term. It is also cleared in incoming
 * requests from nodes without this workaround, where that can be detected: the request must be for
 * the term after this node's, and a leader knows to which node it sent TimeoutNow.
 */
void kl_io_wrapper_calm_sent(struct kl_io_wrapper *w, struct raft_request_vote *v)
{
    if ((w->workarounds & KL_WORKAROUND_DISRUPT) != 0 && v->disrupt_leader &&
        v->term != w->told_term + 1) {
        v->disrupt_leader = false;
        w->n_calmed++;
    }
}

void kl_io_wrapper_calm_heard(struct kl_io_wrapper *w, struct raft_request_vote *v)
{
    const struct raft *r = w->raft;
    bool told = v->term == r->current_term + 1 &&
                (r->state != RAFT_LEADER ||
                 (w->gave_term == r->current_term && w->gave_to == v->candidate_id));

    if ((w->workarounds & KL_WORKAROUND_DISRUPT) != 0 && v->disrupt_leader && !told) {
        v->disrupt_leader = false;
        w->n_calmed++;
    }
}

/* ---- repeated and late messages ---- */

/*
 * libraft workaround N17. A rejection that arrives after the acceptance of the same entries sets a
 * probed follower's next index to an entry that it already has. libraft's count of entries in
 * flight then underflows, and it never sends that follower another entry.
 */
bool kl_io_wrapper_stale_rejection(struct kl_io_wrapper *w, const struct raft_message *m)
{
    const struct raft_append_entries_result *a = &m->append_entries_result;
    raft_index match = 0;

    if ((w->workarounds & KL_WORKAROUND_REJECT) == 0 || a->rejected == 0 ||
        w->raft->state != RAFT_LEADER || a->term != w->raft->current_term ||
        raft_match_index(w->raft, m->server_id, &match) != 0 || a->rejected > match) {
        return false;
    }
    w->n_stale++;
    return true;
}

/*
 * libraft workaround N23. In a reply to the leader of an older term, libraft leaves the last log
 * index uninitialised. If prev_log_index was 0, and for every InstallSnapshot, the reply even looks
 * like an acceptance. If it arrives late, when the receiver has become leader of the term in the
 * reply, entries count as stored that are not. So make libraft reject an index that no log has;
 * such a reply conveys only the term.
 */
void kl_io_wrapper_deposed(const struct kl_io_wrapper *w, struct raft_append_entries *a)
{
    if ((w->workarounds & KL_WORKAROUND_DEPOSED) != 0 && a->term < w->raft->current_term) {
        a->prev_log_index = KL_RAFT_INDEX_MAX;
    }
}

/*
 * libraft workaround N28. If the leader's commit index is higher than a follower's, libraft takes
 * the smaller of it and the message's last index. A message that repeats old entries therefore lowers
 * the commit index. A snapshot taken then is named after the lower index but describes the applied
 * one, and the node refuses it as damaged at its next start.
 */
void kl_io_wrapper_keep_commit(const struct kl_io_wrapper *w, struct raft_append_entries *a)
{
    if (kl_io_wrapper_uses(w, KL_WORKAROUND_COMMIT) &&
        a->prev_log_index + a->n_entries < w->raft->commit_index) {
        a->leader_commit = 0;
    }
}

/*
 * libraft workaround N24. libraft answers a pre-vote with the term in the request, even when it
 * refuses because that term is old, so the candidate never learns the newer term. If the nodes with
 * the longest log are two terms behind the others and neither set is a majority, no leader is ever
 * elected.
 */
void kl_io_wrapper_tell_term(const struct kl_io_wrapper *w, struct raft_request_vote_result *result)
{
    if ((w->workarounds & KL_WORKAROUND_TERM) != 0 && !result->vote_granted &&
        result->term < w->raft->current_term) {
        result->term = w->raft->current_term;
    }
}

/*
 * libraft workaround N10. After a rejection, the leader moves back by only one entry per round
 * trip. If this log is long enough but differs, report an earlier last index: KL_BACKTRACK_ENTRIES
 * before the rejected entry, but not below the commit index.
 */
void kl_io_wrapper_hint(const struct kl_io_wrapper *w, struct raft_append_entries_result *result)
{
    raft_index hint;

    if (result->rejected == KL_RAFT_INDEX_MAX) {
        result->last_log_index = 0; /* the artificial rejection of workaround N23 */
        return;
    }
    if (raft_last_index(w->raft) < result->rejected || w->raft->current_term != result->term) {
        return;
    }
    hint = result->rejected > KL_BACKTRACK_ENTRIES ? result->rejected - KL_BACKTRACK_ENTRIES : 0;
    if (hint < w->raft->commit_index) {
        hint = w->raft->commit_index;
    }
    if (hint >= result->rejected) {
        hint = result->rejected - 1;
    }
    result->last_log_index = hint;
}

static raft_term trail_term(const struct raft *r, raft_index index)
{
    const struct raft_trail *t = &r->trail;

    if (index == t->snapshot.index) {
        return t->snapshot.term;
    }
    if (index <= t->offset) {
        return 0;
    }
    for (unsigned i = t->front; i != t->back; i = (i + 1) % t->size) {
        if (index <= t->records[i].index) {
            return t->records[i].term;
        }
    }
    return 0;
}

raft_term kl_io_wrapper_term_at(const struct kl_io_wrapper *w, raft_index index)
{
    return trail_term(w->raft, index);
}

/* Returns true if an entry with this index and term is consistent with the entries known here to be
 * committed. */
static bool fits(const struct kl_io_wrapper *w, raft_index index, raft_term term)
{
    raft_term have = index <= w->raft->commit_index ? trail_term(w->raft, index) : 0;

    if (have != 0 && have != term) {
        return false;
    }
    /* Terms never decrease along a log. */
    return w->settled == 0 || ((index > w->settled || term <= w->settled_term) &&
                               (index < w->settled || term >= w->settled_term));
}

/*
 * A leader has every committed entry, so a conflict means damaged data. The exception is a leader
 * of an older term: it has been deposed, and libraft rejects its message.
 */
raft_index kl_io_wrapper_contradicts(const struct kl_io_wrapper *w,
                                     const struct raft_append_entries *a)
{
    if (a->term < w->raft->current_term) {
        return 0;
    }
    if (a->prev_log_index != 0 && !fits(w, a->prev_log_index, a->prev_log_term)) {
        return a->prev_log_index;
    }
    for (unsigned i = 0; i < a->n_entries; i++) {
        if (!fits(w, a->prev_log_index + 1 + i, a->entries[i].term)) {
            return a->prev_log_index + 1 + i;
        }
    }
    return 0;
}

/*
 * libraft workaround N12. libraft treats resent entries from the compacted part of the log as new
 * and appends them after its last entry. It also rejects a heartbeat that starts there, which sends
 * the leader further back. The leader has every entry committed here, so drop those from the
 * message.
 */
void kl_io_wrapper_leave_out_stale(struct kl_io_wrapper *w, struct raft_append_entries *a)
{
    const struct raft *r = w->raft;
    uint64_t stale;

    if ((w->workarounds & KL_WORKAROUND_STALE) == 0 || a->term < r->current_term ||
        a->prev_log_index >= r->commit_index || trail_term(r, a->prev_log_index) != 0 ||
        trail_term(r, r->commit_index) == 0) {
        return;
    }
    if (a->prev_log_index == 0 && r->trail.offset == 0) {
        return; /* nothing was compacted */
    }
    w->n_stale++;
    stale = r->commit_index - a->prev_log_index;
    if (stale >= a->n_entries) {
        if (a->n_entries != 0) {
            raft_free(a->entries[0].batch);
            raft_free(a->entries);
        }
        a->entries = NULL;
        a->n_entries = 0;
    } else {
        a->n_entries -= (unsigned)stale;
        memmove(a->entries, a->entries + stale, a->n_entries * sizeof *a->entries);
    }
    a->prev_log_index = r->commit_index;
    a->prev_log_term = trail_term(r, r->commit_index);
}

/*
 * libraft workaround N19. If a follower receives a configuration change before it has processed the
 * commit of the previous one, libraft never records the previous one as committed. If the second is
 * then rolled back, the follower reverts to the configuration before the first. A leader makes a
 * change only after the previous one has committed, so the second change proves the first
 * committed.
 */
void kl_io_wrapper_chain(struct kl_io_wrapper *w, const struct raft_append_entries *a)
{
    struct raft *r = w->raft;
    raft_index first = r->configuration_uncommitted_index;
    struct raft_configuration conf;

    if ((w->workarounds & KL_WORKAROUND_CHAIN) == 0 || a->n_entries == 0 ||
        a->entries[0].type != RAFT_CHANGE || a->term < r->current_term || first == 0 ||
        r->snapshot.installing || first > a->prev_log_index ||
        trail_term(r, a->prev_log_index) != a->prev_log_term ||
        trail_term(r, a->prev_log_index + 1) == a->entries[0].term) {
        return; /* no new change follows an uncommitted one in a matching log */
    }
    if (!kl_io_wrapper_configuration_copy(&r->configuration, &conf)) {
        return; /* out of memory: keep libraft's own behaviour */
    }
    raft_configuration_close(&r->configuration_committed);
    r->configuration_committed = conf;
    r->configuration_committed_index = first;
}

static struct kl_io_wrapper_sent *sent_to(struct kl_io_wrapper *w, raft_id to)
{
    for (size_t i = 0; i < w->sent_n; i++) {
        if (w->sent[i].to == to) {
            return &w->sent[i];
        }
    }
    if (w->sent_n == KL_NODES_MAX) {
        w->sent_n = 0; /* the table is full after membership changes; at worst entries are resent */
    }
    w->sent[w->sent_n] = (struct kl_io_wrapper_sent){.to = to};
    return &w->sent[w->sent_n++];
}

/*
 * libraft workaround N18. libraft considers a follower lost if it has not replied for one tick, and
 * then resends all unacknowledged entries with every new one, so a slow follower gets ever more
 * traffic. Connections are reliable, so entries already sent are left out. The message then
 * continues from the last entry sent. A follower that lacks that entry after a broken connection
 * rejects it and is sent everything again.
 *
 * This applies only to followers that are accepting, because libraft uses the index of a rejection
 * to decide whether to send a snapshot.
 */
void kl_io_wrapper_leave_out_sent(struct kl_io_wrapper *w, raft_id to,
                                  struct raft_append_entries *a)
{
    struct kl_io_wrapper_sent *s = sent_to(w, to);
    raft_index last = a->prev_log_index + a->n_entries;
    raft_index known;

    if (s->term != a->term) {
        *s = (struct kl_io_wrapper_sent){.to = to, .term = a->term};
    }
    if (!s->accepts || a->n_entries == 0) {
        return;
    }
    if (s->until > a->prev_log_index) {
        known = s->until < last ? s->until : last;
        known -= a->prev_log_index;
        a->prev_log_term = a->entries[known - 1].term;
        a->prev_log_index += known;
        a->entries += known;
        a->n_entries -= (unsigned)known;
    }
    if (last > s->until) {
        s->until = last;
    }
}

void kl_io_wrapper_sent_answer(struct kl_io_wrapper *w, raft_id to, bool accepts)
{
    struct kl_io_wrapper_sent *s = sent_to(w, to);

    s->accepts = accepts;
    if (!accepts) {
        s->until = 0;
    }
}
