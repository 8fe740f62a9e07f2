/* Filters and corrects the messages of peers before the raft_io wrapper passes them to libraft. */
#include "server/raft/libraft/io_wrapper.h"
#include "server/raft/libraft/message.h"

#include <string.h>

void kl_io_wrapper_deliver(struct kl_io_wrapper *w, struct raft_message *m)
{
    if (m->type == RAFT_APPEND_ENTRIES) {
        kl_io_wrapper_chain(w, &m->append_entries);
        kl_io_wrapper_keep_commit(w, &m->append_entries);
        kl_io_wrapper_deposed(w, &m->append_entries);
    }
    w->recv_cb(w->io, m);
    if (!w->dead) {
        w->owner.after(w->owner.ctx);
    }
}

/* Copies entries [from, to) of an AppendEntries into a new message. */
static bool piece_of(const struct raft_message *m, unsigned from, unsigned to,
                     struct raft_message *out)
{
    const struct raft_append_entries *a = &m->append_entries;
    struct raft_append_entries *b = &out->append_entries;
    size_t bytes = 0;
    uint8_t *batch;

    *out = *m;
    b->prev_log_index = a->prev_log_index + from;
    b->prev_log_term = from == 0 ? a->prev_log_term : a->entries[from - 1].term;
    b->n_entries = to - from;
    if (b->leader_commit > b->prev_log_index + b->n_entries) {
        b->leader_commit = b->prev_log_index + b->n_entries;
    }
    for (unsigned i = from; i < to; i++) {
        bytes += a->entries[i].buf.len;
    }
    b->entries = raft_calloc(to - from, sizeof *b->entries);
    batch = raft_malloc(bytes == 0 ? 8 : bytes);
    if (b->entries == NULL || batch == NULL) {
        raft_free(b->entries);
        raft_free(batch);
        return false;
    }
    bytes = 0;
    for (unsigned i = from; i < to; i++) {
        struct raft_entry *e = &b->entries[i - from];

        *e = a->entries[i];
        e->batch = batch;
        e->buf.base = batch + bytes;
        memcpy(e->buf.base, a->entries[i].buf.base, e->buf.len);
        bytes += e->buf.len;
    }
    return true;
}

/*
 * libraft workaround N1: delivers an AppendEntries in pieces so that each configuration change
 * comes first in its piece. libraft records a change at the index of the first new entry of its
 * message.
 */
static void deliver_split(struct kl_io_wrapper *w, struct raft_message *m)
{
    const struct raft_append_entries *a = &m->append_entries;
    unsigned from = 0;

    w->n_split++;
    while (from < a->n_entries && !w->dead && !w->closing) {
        struct raft_message piece;
        unsigned to = from + 1;

        while (to < a->n_entries && a->entries[to].type != RAFT_CHANGE) {
            to++;
        }
        if (!piece_of(m, from, to, &piece)) {
            break; /* the leader sends the rest again */
        }
        kl_io_wrapper_deliver(w, &piece);
        from = to;
    }
    kl_message_free(m);
}

/*
 * libraft workaround N25. A node that returns with an empty log receives the group's old
 * configurations again. If its id was the only voter of one of them, libraft makes it leader
 * without a vote as soon as it restarts or misses the real leader, and it overwrites committed
 * entries. A real sole voter has written its configuration itself. So a node stores itself as a
 * standby in such a configuration if another leader sends it. A later, committed configuration
 * always follows, so the altered copy decides nothing when this node passes it on.
 *
 * Returns true if it changed the configuration.
 */
static bool demote_sole_voter(const struct kl_io_wrapper *w, struct raft_configuration *conf)
{
    struct raft_server *self = NULL;

    for (unsigned i = 0; i < conf->n; i++) {
        if (conf->servers[i].role == RAFT_VOTER) {
            if (conf->servers[i].id != w->raft->id) {
                return false;
            }
            self = &conf->servers[i];
        }
    }
    if (self == NULL || !kl_io_wrapper_uses(w, KL_WORKAROUND_SOLO)) {
        return false;
    }
    self->role = RAFT_STANDBY;
    return true;
}

/* Applies N25 to the configurations of earlier terms. Returns false if memory runs out. */
static bool demote_in_entries(const struct kl_io_wrapper *w, const struct raft_append_entries *a)
{
    bool ok = true;

    for (unsigned i = 0; ok && i < a->n_entries; i++) {
        const struct raft_entry *e = &a->entries[i];
        struct raft_configuration conf;
        struct raft_buffer encoded;

        if (e->type != RAFT_CHANGE || e->term >= a->term) {
            continue;
        }
        if (raft_configuration_decode(&e->buf, &conf) != 0) {
            return false;
        }
        if (demote_sole_voter(w, &conf)) {
            ok = raft_configuration_encode(&conf, &encoded) == 0;
            if (ok) {
                /* The two encodings can differ in length only by their padding. */
                memcpy(e->buf.base, encoded.base,
                       encoded.len < e->buf.len ? encoded.len : e->buf.len);
                raft_free(encoded.base);
            }
        }
        raft_configuration_close(&conf);
    }
    return ok;
}

static void receive_append(struct kl_io_wrapper *w, struct raft_message *m)
{
    struct raft_append_entries *a = &m->append_entries;
    raft_index at;

    if (w->raft->state == RAFT_LEADER && a->term == w->raft->current_term) {
        kl_message_free(m); /* a correct peer never claims to lead this leader's term */
        return;
    }
    at = kl_io_wrapper_contradicts(w, a);
    if (at != 0) {
        kl_io_wrapper_damaged(
            w,
            "log entry %llu was committed on this node, but the elected leader, node %llu, has a "
            "different entry: this data directory disagrees with the cluster, which can happen "
            "after an old copy of another node's directory was restored; move it away but keep it, "
            "because it may hold writes that the other nodes have lost",
            at, m->server_id);
        kl_message_free(m);
        return;
    }
    kl_io_wrapper_leave_out_stale(w, a);
    if (!demote_in_entries(w, a)) {
        kl_message_free(m); /* the leader sends the entries again */
        return;
    }
    if (w->raft->last_stored == 0) {
        /* apply nothing before the log is on disk; see log_is_short() in group.c */
        a->leader_commit = 0;
    }
    if (kl_io_wrapper_uses(w, KL_WORKAROUND_SPLIT)) {
        for (unsigned i = 1; i < a->n_entries; i++) {
            if (a->entries[i].type == RAFT_CHANGE) {
                deliver_split(w, m);
                return;
            }
        }
    }
    kl_io_wrapper_deliver(w, m);
}

static void receive_vote(struct kl_io_wrapper *w, struct raft_message *m)
{
    struct raft_server *me = kl_io_wrapper_standby(w);

    kl_io_wrapper_calm_heard(w, &m->request_vote);
    /* libraft refuses votes until its own randomised election timeout has passed, and that is
     * longer on nodes far from home. But the promise to the last leader lasts only for the plain
     * election timeout, so allow the vote after that. */
    if (w->raft->state == RAFT_FOLLOWER && kl_io_wrapper_leader_silent(w)) {
        m->request_vote.disrupt_leader = true;
    }
    if (me == NULL) {
        kl_io_wrapper_deliver(w, m);
        return;
    }
    me->role = RAFT_VOTER; /* workaround N13: act as a voter for this message only */
    w->recv_cb(w->io, m);
    me->role = RAFT_STANDBY;
    if (!w->dead) {
        w->owner.after(w->owner.ctx);
    }
}

void kl_io_wrapper_held_drop(struct kl_io_wrapper *w)
{
    if (w->held.type != 0) {
        kl_message_free(&w->held);
        memset(&w->held, 0, sizeof w->held);
    }
}

static void receive_install(struct kl_io_wrapper *w, struct raft_message *m)
{
    enum kl_install what = KL_INSTALL_DELIVER;

    kl_io_wrapper_held_drop(w); /* the new InstallSnapshot replaces a postponed one */
    if (w->raft->state == RAFT_LEADER || w->raft->snapshot.installing) {
        kl_message_free(m); /* libraft would leak the message */
        return;
    }
    if (kl_io_wrapper_uses(w, KL_WORKAROUND_DEPOSED) &&
        m->install_snapshot.term < w->raft->current_term) {
        /* the old leader learns the new term from the replies to its heartbeats */
        kl_message_free(m);
        return;
    }
    if (kl_io_wrapper_uses(w, KL_WORKAROUND_SERIAL) &&
        (w->put.busy || w->raft->legacy.snapshot_taking)) {
        what = KL_INSTALL_HOLD;
        w->n_held++;
    } else if (kl_io_wrapper_uses(w, KL_WORKAROUND_STAGED)) {
        what = w->owner.install_arrived(w->owner.ctx, &m->install_snapshot);
    }
    if (what == KL_INSTALL_HOLD) {
        w->held = *m;
    } else if (what == KL_INSTALL_DROP) {
        kl_message_free(m);
    } else {
        (void)demote_sole_voter(w, &m->install_snapshot.conf);
        kl_io_wrapper_deliver(w, m);
    }
}

void kl_io_wrapper_receive(struct kl_io_wrapper *w, struct raft_message *m)
{
    if (!w->started || w->closing || w->dead) {
        kl_message_free(m);
        return;
    }
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        receive_append(w, m);
        break;
    case RAFT_INSTALL_SNAPSHOT:
        receive_install(w, m);
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        kl_io_wrapper_sent_answer(w, m->server_id, m->append_entries_result.rejected == 0);
        if (!kl_io_wrapper_stale_rejection(w, m)) {
            kl_io_wrapper_deliver(w, m);
        }
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        /* libraft would read another role's fields if this node is not a candidate. */
        if (w->raft->state == RAFT_CANDIDATE) {
            kl_io_wrapper_deliver(w, m);
        }
        break;
    case RAFT_REQUEST_VOTE:
        receive_vote(w, m);
        break;
    case RAFT_TIMEOUT_NOW:
        /* Workaround N11: a sole voter would become leader in its old leader's term. */
        if (!kl_io_wrapper_solo(w)) {
            w->told_term = m->timeout_now.term;
            kl_io_wrapper_deliver(w, m);
        }
        break;
    default:
        kl_io_wrapper_deliver(w, m);
        break;
    }
}

void kl_io_wrapper_held_retry(struct kl_io_wrapper *w)
{
    if (w->held.type != 0 && !w->dead) {
        struct raft_message m = w->held;

        memset(&w->held, 0, sizeof w->held);
        m.server_address = kl_message_address;
        receive_install(w, &m);
    }
}
