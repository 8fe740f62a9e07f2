/*
 * Opens and closes a Raft group, dispatches peer messages, tracks leadership and runs the group's
 * step.
 */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>

/* ---- helpers shared with the other group files ---- */

__attribute__((format(printf, 3, 0))) static void end(struct kl_group *g, bool damaged,
                                                      const char *format, va_list args)
{
    char why[2048];

    if (g->dead) {
        return;
    }
    (void)vsnprintf(why, sizeof why, format, args);
    g->dead = true;
    g->io_wrapper.dead = true;
    kl_group_lease_drop(g);
    kl_log(KL_LOG_ERROR, "raft", "%s group=%u", why, (unsigned)g->options.id);
    if (damaged && g->host->damaged != NULL) {
        g->host->damaged(g->host->ctx, g, why);
    } else {
        g->host->fatal(g->host->ctx, g, why);
    }
}

void kl_group_fatal(struct kl_group *g, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    end(g, false, format, args);
    va_end(args);
}

void kl_group_damaged(struct kl_group *g, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    end(g, true, format, args);
    va_end(args);
}

void kl_group_work(struct kl_group *g, void (*work)(void *arg), void (*done)(void *arg), void *arg)
{
    g->works++;
    g->host->work(g->host->ctx, g, work, done, arg);
}

void kl_group_worked(struct kl_group *g)
{
    assert(g->works != 0);
    g->works--;
}

void kl_group_send(struct kl_group *g, uint64_t to, enum kl_lane lane,
                   const Kluis__Peer__Message *m)
{
    struct kl_buf b = KL_BUF(KL_PEER_MESSAGE_MAX);

    if (kl_message_pack(m, &b) == KL_OK) {
        g->host->send(g->host->ctx, g, to, lane, kl_buf_bytes(&b));
    }
    kl_buf_wipe(&b);
}

/* ---- callbacks of the raft_io wrapper ---- */

static void before(void *ctx)
{
    struct kl_group *g = ctx;

    if (g->lead_term != 0 &&
        (g->raft.state != RAFT_LEADER || g->raft.current_term != g->lead_term)) {
        kl_group_lease_drop(g);
    }
}

static void led(struct kl_group *g)
{
    struct raft *r = &g->raft;

    /* The previous term as leader has left nothing behind. */
    assert(g->flights == NULL && atomic_load(&g->lease_until_us) == 0);
    g->lead_term = r->current_term;
    g->lead_us = kl_group_now_us(g);
    g->lead_floor = raft_last_index(r);
    if (g->lead_floor < atomic_load(&g->applied)) {
        kl_group_fatal(g,
                       "this node became leader, but its Raft log in %s ends at entry %llu while "
                       "its store has applied entry %llu",
                       g->options.dir, (unsigned long long)g->lead_floor,
                       (unsigned long long)atomic_load(&g->applied));
    }
    g->ready = false;
    g->timeout_now_sent = false;
    g->acks_n = 0;
    g->stamp_ms = 0;
    g->changed = true;
    kl_placement_led(g);
    kl_log(KL_LOG_INFO, "raft", "leading group=%u term=%llu", (unsigned)g->options.id,
           (unsigned long long)g->lead_term);
}

static void lost(struct kl_group *g)
{
    kl_group_lease_drop(g);
    kl_log(KL_LOG_INFO, "raft", "no longer leading group=%u term=%llu", (unsigned)g->options.id,
           (unsigned long long)g->lead_term);
    g->lead_term = 0;
    g->ready = false;
    g->changed = true;
    kl_group_write_lost(g);
    kl_stream_send_abort(g);
}

/* Detects a change of leadership. libraft has no callback for that, so this runs after every
 * event. */
static void leadership(struct kl_group *g)
{
    struct raft *r = &g->raft;
    uint64_t leader = 0;

    if (g->lead_term != 0 && (r->state != RAFT_LEADER || r->current_term != g->lead_term)) {
        lost(g);
    }
    if (r->state == RAFT_LEADER && g->lead_term == 0) {
        led(g);
    }
    assert(g->lead_term == (r->state == RAFT_LEADER ? r->current_term : 0));
    if (g->lead_term != 0 && !g->ready && r->last_applied >= g->lead_floor && g->backlog == NULL) {
        g->ready = true;
        g->changed = true;
    }
    if (r->state == RAFT_LEADER) {
        leader = r->id;
    } else if (r->state == RAFT_FOLLOWER && g->heard.term == r->current_term &&
               r->follower_state.current_leader.id != 0 &&
               !kl_io_wrapper_leader_silent(&g->io_wrapper)) {
        leader = g->heard.node; /* a leader that has fallen silent is not reported to clients */
    }
    if (leader != atomic_load(&g->leader)) {
        atomic_store(&g->leader, leader);
        kl_placement_leader(g, leader);
        g->changed = true;
    }
    kl_group_rounds_publish(g);
}

static void after(void *ctx)
{
    struct kl_group *g = ctx;

    if (g->dead || g->closing) {
        return;
    }
    leadership(g);
    kl_group_lease_renew(g);
    kl_group_fresh_update(g);
    kl_group_wake(g);
}

static void transmit_append(struct kl_group *g, const struct raft_message *m,
                            const struct kl_message_extra *extra)
{
    const struct raft_append_entries *a = &m->append_entries;
    unsigned first = 0;

    /* libraft limits a message by entries, not bytes. Split it, or a follower that is far behind
     * would get a single message of many MiB. */
    do {
        struct kl_buf b = KL_BUF(KL_PEER_MESSAGE_MAX);
        size_t bytes = 0;
        unsigned n = 0;

        while (first + n < a->n_entries && n < KL_RAFT_WINDOW_MAX) {
            bytes += a->entries[first + n].buf.len;
            if (n != 0 && bytes > KL_APPEND_BYTES_MAX) {
                break;
            }
            n++;
        }
        if (kl_message_encode(m, extra, first, n, &b) == KL_OK) {
            g->host->send(g->host->ctx, g, m->server_id, KL_LANE_CONTROL, kl_buf_bytes(&b));
        }
        kl_buf_wipe(&b);
        first += n;
    } while (first < a->n_entries);
}

/* Names the disk as the cause of a slow election, just after this node has stored its vote. */
static void warn_of_slow_vote(const struct kl_group *g)
{
    if (g->io_wrapper.sync_ms > g->options.election_timeout_ms / 4) {
        kl_log(KL_LOG_WARN, "raft",
               "the disk is slow, so elections and writes take longer; check the storage of "
               "data_dir group=%u sync_ms=%u",
               (unsigned)g->options.id, g->io_wrapper.sync_ms);
    }
}

static void transmit(void *ctx, const struct raft_message *m)
{
    struct kl_group *g = ctx;
    struct kl_message_extra extra = {0};
    struct kl_buf b = KL_BUF(KL_PEER_MESSAGE_MAX);

    kl_group_rounds_publish(g);
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        extra.sent_us = kl_group_now_us(g);
        extra.everywhere = kl_group_everywhere(g);
        kl_group_archive_send(g, m->server_id, &extra);
        extra.applied = kl_group_applied(g);
        kl_group_fresh_send(g, m->server_id, extra.sent_us, &extra);
        transmit_append(g, m, &extra);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        if (m->append_entries_result.term == g->heard.term && m->server_id == g->heard.node) {
            extra.sent_us = g->heard.sent_us;
        }
        extra.stamp = kl_group_stamp(g);
        extra.applied = atomic_load(&g->applied);
        extra.wants_entry = kl_group_shred_wants_entry(g);
        extra.withholds = kl_group_withholds(g);
        extra.reaches_fit = g->placement.reaches_fit;
        extra.reaches_reliable = g->placement.reaches_reliable;
        extra.sync_ms = g->io_wrapper.sync_ms;
        extra.room = kl_group_room(g);
        if (m->append_entries_result.rejected != 0) {
            extra.log_end = raft_last_index(&g->raft) + 1;
        }
        break;
    case RAFT_REQUEST_VOTE:
        if (!m->request_vote.pre_vote) {
            warn_of_slow_vote(g);
        }
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        if (!m->request_vote_result.pre_vote && m->request_vote_result.vote_granted) {
            warn_of_slow_vote(g);
        }
        break;
    case RAFT_TIMEOUT_NOW:
        /* After TimeoutNow, its receiver can win votes even from followers that still hear this
         * leader, so the lease is void for the rest of the term. */
        g->lease_off_term = g->raft.current_term;
        g->timeout_now_sent = true;
        kl_group_lease_drop(g);
        break;
    default:
        break;
    }
    if (kl_message_encode(m, &extra, 0, 0, &b) == KL_OK) {
        g->host->send(g->host->ctx, g, m->server_id, KL_LANE_CONTROL, kl_buf_bytes(&b));
    }
    kl_buf_wipe(&b);
}

/* The message is an ordinary heartbeat. It is sent only if the committed entry has this leader's
 * term and is already on its way to the follower, which would otherwise reject it. */
void kl_group_send_commit(struct kl_group *g, uint64_t to)
{
    const uint64_t commit = g->raft.commit_index;
    const struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                                   .server_id = to,
                                   .append_entries = {.term = g->lead_term,
                                                      .prev_log_index = commit,
                                                      .prev_log_term = g->lead_term,
                                                      .leader_commit = commit}};

    for (size_t i = 0; commit > g->lead_floor && i < g->io_wrapper.sent_n; i++) {
        const struct kl_io_wrapper_sent *sent = &g->io_wrapper.sent[i];

        if (sent->to == to && sent->term == g->lead_term && sent->until >= commit) {
            transmit(g, &m);
        }
    }
}

/*
 * libraft workaround N29. After one late reply, or its timeout for a snapshot, libraft sends
 * InstallSnapshot in place of every heartbeat until it gets a reply. But that message is held back
 * until the stream ends. A leader that needs the receiver for a majority would step down, and so
 * abort every long transfer.
 */
static void send_snapshot_heartbeat(struct kl_group *g, const struct raft_message *install)
{
    const struct raft_install_snapshot *snapshot = &install->install_snapshot;
    const struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                                   .server_id = install->server_id,
                                   .append_entries = {.term = snapshot->term,
                                                      .prev_log_index = snapshot->last_index,
                                                      .prev_log_term = snapshot->last_term,
                                                      .leader_commit = g->raft.commit_index}};

    /* Without a stream, the rejection would reach libraft, which would at once ask again. */
    if (kl_group_workarounds(g, KL_WORKAROUND_HEARTBEAT) && g->raft.state == RAFT_LEADER &&
        snapshot->term == g->raft.current_term && kl_stream_sending_to(g, install->server_id)) {
        transmit(g, &m);
    }
}

static void install_wanted(void *ctx, const struct raft_message *m)
{
    struct kl_group *g = ctx;

    if (kl_group_workarounds(g, KL_WORKAROUND_STAGED)) {
        send_snapshot_heartbeat(g, m);
        kl_stream_install_wanted(g, m);
        return;
    }
    transmit(g, m);
}

/*
 * libraft workaround N4: delivers an InstallSnapshot only when restore() cannot fail. Either the
 * store is already recent enough, or the new state is completely staged and the old store has no
 * readers.
 */
static enum kl_install install_arrived(void *ctx, const struct raft_install_snapshot *m)
{
    struct kl_group *g = ctx;
    struct kl_snapshot_ref ref;

    if (kl_snapshot_parse(kl_bytes_of(m->data.base, m->data.len), &ref) != KL_OK) {
        return KL_INSTALL_DROP;
    }
    if (atomic_load(&g->applied) >= ref.applied) {
        return KL_INSTALL_DELIVER;
    }
    if (m->term < g->raft.current_term || kl_stream_staged(g) < ref.applied) {
        kl_group_gate_open(g);
        return KL_INSTALL_DROP;
    }
    kl_group_gate_shut(g);
    if (!kl_group_gate_empty(g)) {
        return KL_INSTALL_HOLD; /* retried in every step, at the latest after a tick */
    }
    return KL_INSTALL_DELIVER;
}

static void io_wrapper_wake(void *ctx)
{
    kl_group_wake(ctx);
}

static void io_wrapper_fatal(void *ctx, const char *why)
{
    kl_group_fatal(ctx, "%s", why);
}

static void io_wrapper_damaged(void *ctx, const char *why)
{
    kl_group_damaged(ctx, "%s", why);
}

static uint64_t io_wrapper_now_us(void *ctx)
{
    return kl_group_now_us(ctx);
}

/* ---- messages ---- */

/*
 * Returns false for one election timeout after startup. A vote or a reply to a leader is a promise
 * not to vote for one election timeout, and a restarted node cannot know what it promised before
 * the crash. Only a node that has never voted or seen a term beyond the first is exempt.
 */
static bool may_vote(const struct kl_group *g)
{
    return g->brand_new ||
           kl_group_now_us(g) - g->started_us >= (uint64_t)g->options.election_timeout_ms * 1000;
}

static void receive_result(struct kl_group *g, uint64_t from, struct raft_message *m,
                           const struct kl_message_extra *extra)
{
    struct raft_append_entries_result *res = &m->append_entries_result;
    uint64_t now = kl_group_now_us(g);
    bool rejected = res->rejected != 0;
    uint64_t term = res->term;
    uint64_t last = res->last_log_index;
    uint16_t capacity = res->capacity;
    struct kl_ack *ack;

    if (!rejected && term == g->lead_term && extra->sent_us == 0) {
        /* the follower has not heard from this leader in this term (libraft bug N23) */
        return;
    }
    if (rejected && kl_group_workarounds(g, KL_WORKAROUND_STAGED) &&
        kl_stream_sending_to(g, from)) {
        /* libraft would abandon the snapshot transfer and start another. Alter the rejection so
         * that libraft ignores it as stale. */
        res->rejected = KL_RAFT_INDEX_MAX;
        res->last_log_index = 0;
    }
    kl_io_wrapper_receive(&g->io_wrapper, m);
    if (g->dead || g->lead_term == 0 || term != g->lead_term) {
        return;
    }
    ack = kl_group_ack(g, from);
    if (ack == NULL) {
        return;
    }
    ack->heard_us = now;
    ack->stamp = extra->stamp;
    ack->stamped_us = now;
    ack->capacity = capacity;
    ack->applied = extra->applied;
    ack->room = extra->room;
    ack->wants_entry = extra->wants_entry;
    ack->withholds = extra->withholds;
    ack->reaches_fit = extra->reaches_fit;
    ack->reaches_reliable = extra->reaches_reliable;
    ack->sync_ms = extra->sync_ms;
    if (extra->sent_us > ack->sent_us && extra->sent_us <= now) {
        ack->sent_us = extra->sent_us;
        kl_group_lease_renew(g);
    }
    if (rejected) {
        kl_group_check_acked(g, from, extra);
    } else {
        kl_group_note_acked(g, from, last);
        kl_stream_accepted(g, from, last);
    }
}

static void receive_raft(struct kl_group *g, uint64_t from, struct raft_message *m,
                         const struct kl_message_extra *extra)
{
    const struct raft *r = &g->raft;

    if (kl_placement_ignores(g, from, m)) {
        kl_message_free(m);
        return;
    }
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        if (m->append_entries.n_entries != 0 && g->backlog_bytes > KL_BACKLOG_BYTES_MAX) {
            /* the backlog for the full store is at its limit: accept no more entries */
            kl_message_free(m);
            return;
        }
        if (m->append_entries.term >= r->current_term &&
            !(m->append_entries.term == r->current_term && r->state == RAFT_LEADER)) {
            g->heard.term = m->append_entries.term;
            g->heard.node = from;
            g->heard.sent_us = extra->sent_us;
            g->heard.everywhere = extra->everywhere;
            kl_tail_learn(&g->archive.tail, &extra->archive);
            g->heard.at_us = kl_group_now_us(g);
            kl_group_fresh_heard(g, m->append_entries.leader_commit, extra);
            kl_group_read_index_heard(g, m->append_entries.leader_commit, extra->applied);
        }
        break;
    case RAFT_APPEND_ENTRIES_RESULT:
        receive_result(g, from, m, extra);
        return;
    case RAFT_TIMEOUT_NOW:
        g->placement.told_us = kl_group_now_us(g);
        break;
    case RAFT_REQUEST_VOTE:
        if (!may_vote(g)) {
            kl_message_free(m);
            return;
        }
        kl_placement_candidate(g, from, &m->request_vote);
        break;
    default:
        break;
    }
    kl_io_wrapper_receive(&g->io_wrapper, m);
}

void kl_group_receive(struct kl_group *g, uint64_t from_node, struct kl_bytes message)
{
    Kluis__Peer__Message *in = NULL;
    struct raft_message m;
    struct kl_message_extra extra;
    enum kl_status st;

    if (g->closing || g->dead || !g->started || from_node == 0 || from_node == g->options.node_id) {
        return;
    }
    st = kl_message_unpack(message, &in);
    if (st != KL_OK) {
        goto out;
    }
    switch (in->body_case) {
    case KLUIS__PEER__MESSAGE__BODY_STREAM_OFFER:
        kl_stream_on_offer(g, from_node, in->stream_offer);
        break;
    case KLUIS__PEER__MESSAGE__BODY_STREAM_REQUEST:
        kl_stream_on_request(g, from_node, in->stream_request);
        break;
    case KLUIS__PEER__MESSAGE__BODY_STREAM_CHUNK:
        if (kl_stream_on_chunk(g, from_node, in)) {
            in = NULL;
        }
        break;
    case KLUIS__PEER__MESSAGE__BODY_STREAM_ACK:
        kl_stream_on_ack(g, from_node, in->stream_ack);
        break;
    case KLUIS__PEER__MESSAGE__BODY_CONFIRM:
        kl_group_on_confirm(g, from_node, in->confirm);
        break;
    case KLUIS__PEER__MESSAGE__BODY_CONFIRMED:
        kl_group_on_confirmed(g, from_node, in->confirmed);
        break;
    case KLUIS__PEER__MESSAGE__BODY_READ_INDEX:
        kl_group_on_read_index(g, from_node, in->read_index);
        break;
    case KLUIS__PEER__MESSAGE__BODY_READ_INDEX_RESULT:
        kl_group_on_read_index_result(g, in->read_index_result);
        break;
    default:
        st = kl_message_decode(from_node, in, &m, &extra);
        if (st == KL_OK) {
            kl_group_archive_heard(g, in);
            kl_message_unpacked_free(in);
            in = NULL;
            receive_raft(g, from_node, &m, &extra);
        }
        break;
    }
out:
    kl_message_unpacked_free(in);
    if (st != KL_OK) {
        kl_log(KL_LOG_WARN, "raft",
               "dropped a peer message that could not be decoded group=%u from=%llu status=%s",
               (unsigned)g->options.id, (unsigned long long)from_node, kl_status_name(st));
    }
}

void kl_group_peer(struct kl_group *g, uint64_t node, bool connected)
{
    if (!g->closing && !g->dead) {
        kl_stream_peer(g, node, connected);
    }
}

/* ---- the group's step ---- */

/* Checks what holds between two steps, whatever the peers, the disk and the clocks have done. */
static void assert_invariants(const struct kl_group *g)
{
    assert(g->lead_term != 0 || !g->ready);
    /* A lease needs the writes of all earlier leaders, and a term without a transfer. */
    assert(atomic_load(&g->lease_until_us) == 0 || (g->ready && g->lease_off_term != g->lead_term));
    /* Proposals fail when their term ends, because another entry may take their index. */
    assert(g->flights == NULL || g->flights->term == g->lead_term);
    /* A count that outlived its list would delay or block writes permanently. */
    assert(g->flights != NULL || (g->flights_bytes == 0 && g->flights_awaited == 0));
    assert(g->queue != NULL || (g->queue_bytes == 0 && g->queue_awaited == 0));
    assert(g->backlog != NULL || g->backlog_bytes == 0);
    assert(g->steers != NULL || (g->steers_n == 0 && g->step == KL_STEP_IDLE));
}

void kl_group_step(struct kl_group *g)
{
    if (g->dead || g->closing || !g->started) {
        return;
    }
    kl_io_wrapper_step(&g->io_wrapper);
    if (g->dead) {
        return;
    }
    if (g->io_wrapper.held.type == 0 && !g->raft.snapshot.installing) {
        kl_group_gate_open(g); /* admit readers again after a refused or dropped InstallSnapshot */
    }
    kl_group_backlog_retry(g);
    leadership(g);
    kl_group_lease_renew(g);
    kl_group_fresh_update(g);
    g->due_us = 0;
    kl_group_rounds_step(g);
    kl_group_read_index_step(g);
    kl_group_propagation_step(g);
    kl_group_space_step(g);
    kl_group_demand_step(g);
    kl_group_archive_step(g);
    kl_group_write_step(g);
    kl_placement_step(g);
    kl_group_steer_step(g);
    kl_stream_send_step(g);
    kl_stream_recv_step(g);
    kl_group_pins_step(g);
    kl_group_shred_step(g);
    kl_group_tune(g);
    if (g->dead) {
        return;
    }
    assert_invariants(g);
    kl_group_stall_step(g);
    kl_group_rounds_publish(g);
    kl_group_publish(g);
    if (g->changed && !g->dead) {
        g->changed = false;
        if (g->host->changed != NULL) {
            g->host->changed(g->host->ctx, g);
        }
    }
}

uint64_t kl_group_due_us(const struct kl_group *g)
{
    return g->due_us;
}

/* ---- opening and closing ---- */

/* Releases everything that the functions marked [any] do not touch in a closed group. */
static void group_release(struct kl_group *g)
{
    kl_group_backlog_drop(g);
    kl_group_store_close(g);
    kl_batch_done(&g->batch);
    kl_buf_wipe(&g->entry);
    kl_io_wrapper_done(&g->io_wrapper);
    kl_tail_skip(&g->archive.tail, UINT64_MAX);
}

void kl_group_free(struct kl_group *g)
{
    kl_mailbox_done(&g->proposals);
    kl_mailbox_done(&g->read_index.arrivals);
    kl_mailbox_done(&g->propagations);
    kl_tail_done(&g->archive.tail);
    kl_vault_sizes_free(g->sizes);
    kl_free(g);
}

static unsigned seed_of(const struct kl_group *g)
{
    unsigned seed = g->options.seed;
    uint8_t random[sizeof seed];

    if (seed == 0 && g->host->entropy != NULL &&
        g->host->entropy->fill(g->host->entropy->ctx, random, sizeof random) == KL_OK) {
        memcpy(&seed, random, sizeof seed);
    }
    return seed == 0 ? (unsigned)g->options.node_id : seed;
}

static void raft_configure(struct kl_group *g, struct raft_io *io)
{
    struct raft *r = &g->raft;
    struct kl_io_wrapper_owner owner = {
        .ctx = g,
        .before = before,
        .after = after,
        .transmit = transmit,
        .install_wanted = install_wanted,
        .install_arrived = install_arrived,
        .flush = kl_group_flush,
        .wake = io_wrapper_wake,
        .fatal = io_wrapper_fatal,
        .damaged = io_wrapper_damaged,
        .now_us = io_wrapper_now_us,
        .loaded = kl_group_archive_loaded,
    };

    r->tracer = NULL; /* libraft's tracer shares one buffer among all threads */
    raft_seed(r, seed_of(g));
    raft_set_election_timeout(r, g->options.election_timeout_ms);
    raft_set_heartbeat_timeout(r, 1); /* workaround N5, see libraft/io_wrapper.c */
    raft_set_pre_vote(r, true);
    raft_set_max_inflight_entries(r, KL_RAFT_WINDOW_MAX);
    raft_set_install_snapshot_timeout(r, KL_INSTALL_TIMEOUT_MS);
    /* Disable libraft's capacity check. On a full disk it would also refuse the barrier entry that
     * a new leader needs. space.c refuses client proposals instead. */
    raft_set_capacity_threshold(r, 0);
    kl_io_wrapper_init(&g->io_wrapper, io, r, &owner, g->options.tick_ms);
    g->io_wrapper.hold_ms = kl_placement_hold_ms(g);
}

enum kl_status kl_group_open(const struct kl_group_host *host,
                             const struct kl_group_options *options, struct raft_io *io,
                             struct kl_group **out, char *err, size_t err_len)
{
    struct kl_group *g;
    enum kl_status st;
    int rv;

    assert(options->node_id != 0 && options->tick_ms != 0 &&
           options->election_timeout_ms > options->tick_ms);
    if (strlen(options->address) > KL_ADDRESS_MAX) {
        (void)snprintf(err, err_len, "the address of this node is too long");
        return KL_INVALID_ARGUMENT;
    }
    g = kl_calloc(1, sizeof *g);
    if (g == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    g->host = host;
    g->options = *options;
    (void)snprintf(g->address, sizeof g->address, "%s", options->address);
    g->options.address = g->address;
    if (g->options.log_keep_bytes == 0) {
        g->options.log_keep_bytes = KL_LOG_KEEP_BYTES;
    }
    if (g->options.shred_within_ms == 0) {
        g->options.shred_within_ms = KL_SHRED_WITHIN_MS;
    }
    g->entry_bytes = 1024;
    kl_group_pins_init(g);
    kl_group_archive_init(g);
    atomic_store(&g->gate, KL_GATE_SHUT); /* no reads until Raft has restored the state */
    g->backlog_tail = &g->backlog;
    g->queue_tail = &g->queue;
    g->flights_tail = &g->flights;
    g->steers_tail = &g->steers;
    g->entry = KL_BUF(KL_ENTRY_MAX);
    kl_batch_init(&g->batch, KL_BATCH_MAX);
    kl_mailbox_init(&g->proposals, KL_PROPOSALS_QUEUED_MAX);
    kl_group_fresh_init(g);
    kl_mailbox_init(&g->propagations, KL_PROPOSALS_QUEUED_MAX);
    kl_mailbox_init(&g->read_index.arrivals, KL_PROPOSALS_QUEUED_MAX);
    kl_group_fsm_init(g);
    st = kl_group_store_open(g, err, err_len);
    if (st != KL_OK) {
        goto out;
    }
    rv = raft_init(&g->raft, io, &g->fsm, options->node_id, g->address);
    if (rv != 0) {
        (void)snprintf(err, err_len, "could not open the Raft log: %s: %s", raft_strerror(rv),
                       io->errmsg);
        st = rv == RAFT_CORRUPT || rv == RAFT_MALFORMED ? KL_CORRUPT : KL_IO;
        goto out;
    }
    g->raft_open = true;
    raft_configure(g, io);
    *out = g;
out:
    if (st != KL_OK) {
        group_release(g);
        kl_group_free(g);
    }
    return st;
}

enum kl_status kl_group_bootstrap(struct kl_group *g, const struct kl_member *voters, size_t n)
{
    struct raft_configuration conf;
    enum kl_status st = KL_INVALID_ARGUMENT;
    int rv;

    assert(!g->started);
    raft_configuration_init(&conf);
    if (n == 0 || n > KL_NODES_MAX) {
        goto out;
    }
    for (size_t i = 0; i < n; i++) {
        if (strlen(voters[i].address) > KL_ADDRESS_MAX ||
            raft_configuration_add(&conf, voters[i].node_id, voters[i].address, RAFT_VOTER) != 0) {
            goto out;
        }
    }
    rv = raft_bootstrap(&g->raft, &conf);
    st = rv == 0 ? KL_OK : rv == RAFT_CANTBOOTSTRAP ? KL_ALREADY_EXISTS : KL_IO;
out:
    raft_configuration_close(&conf);
    return st;
}

/*
 * Returns true if the log has lost entries that the store has applied. Entries at or below the
 * applied index are skipped, so new entries written at those indexes would be acknowledged but
 * never applied. With several voters the store may legitimately be ahead of the local log, because
 * other nodes stored the entries and will send them again. But a sole voter applies only entries
 * that it has stored, and no node applies entries without a log.
 */
static bool log_is_short(const struct kl_group *g)
{
    return g->io_wrapper.loaded < atomic_load(&g->applied) &&
           (g->io_wrapper.loaded_alone || g->io_wrapper.loaded == 0);
}

enum kl_status kl_group_start(struct kl_group *g, char *err, size_t err_len)
{
    int rv;

    assert(!g->started && !g->closing);
    g->started_us = kl_group_now_us(g);
    g->space.log_fit_us = g->started_us;
    g->started = true;
    rv = raft_start(&g->raft);
    if (rv != 0 || g->dead) {
        g->started = false;
        (void)snprintf(err, err_len, "could not start Raft: %s: %s", raft_strerror(rv),
                       raft_errmsg(&g->raft));
        return rv == RAFT_CORRUPT || rv == RAFT_MALFORMED ? KL_CORRUPT
               : rv == RAFT_NOSPACE                       ? KL_NO_SPACE
                                                          : KL_IO;
    }
    if (log_is_short(g)) {
        (void)snprintf(err, err_len,
                       "the Raft log in %s ends at entry %llu, but the store has applied entry "
                       "%llu: files are missing",
                       g->options.dir, (unsigned long long)g->io_wrapper.loaded,
                       (unsigned long long)atomic_load(&g->applied));
        return KL_CORRUPT;
    }
    g->brand_new = g->io_wrapper.first_term <= 1 && g->io_wrapper.first_vote == 0;
    kl_stream_recv_abort(g); /* discard a staged store that the restore did not use */
    kl_group_gate_open(g);
    g->round.joined = g->options.rounds != NULL;
    after(g);
    kl_group_publish(g);
    return KL_OK;
}

/* Frees the group once its background work has finished and its readers have left. */
static void close_finish(void *arg)
{
    struct kl_group *g = arg;
    void (*done)(void *) = g->closed;
    void *done_arg = g->closed_arg;

    assert(g->closing && !g->raft_open);
    if (g->works != 0 || !kl_group_gate_empty(g)) {
        g->host->post(g->host->ctx, g, close_finish, g);
        return;
    }
    kl_group_landed_free(g);
    kl_stream_recv_abort(g);
    group_release(g);
    if (!g->retired) {
        kl_group_free(g);
    }
    done(done_arg);
}

static void raft_closed(struct raft *r)
{
    struct kl_io_wrapper *w = r->data;
    struct kl_group *g = w->owner.ctx;

    g->raft_open = false;
    g->host->post(g->host->ctx, g, close_finish, g);
}

void kl_group_close(struct kl_group *g, void (*closed)(void *arg), void *arg)
{
    assert(!g->closing);
    g->closing = true;
    g->closed = closed;
    g->closed_arg = arg;
    kl_group_lease_drop(g);
    atomic_store(&g->leader, 0);
    kl_group_gate_shut(g);
    atomic_store(&g->shut, true);
    kl_mailbox_close(&g->proposals);
    kl_group_rounds_leave(g);
    kl_group_read_index_close(g);
    kl_mailbox_close(&g->propagations);
    kl_group_propagation_fail(g);
    kl_group_write_lost(g);
    kl_group_write_fail(g, KL_UNAVAILABLE);
    kl_group_steer_fail(g);
    kl_stream_send_abort(g);
    if (g->raft_open) {
        raft_close(&g->raft, raft_closed);
    } else {
        g->host->post(g->host->ctx, g, close_finish, g);
    }
}

void kl_group_retire(struct kl_group *g, void (*closed)(void *arg), void *arg)
{
    assert(g->started);
    g->retired = true;
    g->ready = false;
    atomic_store(&g->leader, 0);
    kl_group_publish(g);
    kl_group_close(g, closed, arg);
}

uint16_t kl_group_id(const struct kl_group *g)
{
    return g->options.id;
}
