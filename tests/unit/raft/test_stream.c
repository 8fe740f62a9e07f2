/* Tests state streams to nodes that are too far behind for the log, including their failures. */
#include "tests/unit/raft/lab.h"

#include <unistd.h>

enum { VAULTS = 400, VAULT_BYTES = 5000, KEEP = 64 << 10 };

/* Starts three nodes and isolates node 3 until the leader has dropped the entries that it needs. */
static struct lab *behind(void)
{
    struct lab *lab = lab_new();
    unsigned leader;
    unsigned n = 5000;

    for (unsigned i = 1; i <= LAB_NODES; i++) {
        lab->nodes[i].keep_bytes = KEEP;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    leader = lab_leader(lab);
    if (leader == 3) {
        CHECK_OK(lab_transfer(lab, 3, 1));
        leader = lab_leader(lab);
    }
    lab_converge(lab);
    lab_isolate(lab, 3, true);
    for (unsigned i = 0; i < 10; i++) {
        lab_fill(lab, i * (VAULTS / 10), VAULTS / 10, VAULT_BYTES);
    }
    lab_leave_behind(lab, 3, &n);
    return lab;
}

static void rejoin(struct lab *lab)
{
    lab_isolate(lab, 3, false);
    lab_converge(lab);
    CHECK(lab_has_vault(lab, 3, 0));
    CHECK(lab_has_vault(lab, 3, VAULTS - 1));
}

static bool sent_one(struct lab *lab, void *arg)
{
    return lab->nodes[*(unsigned *)arg].group->streams_sent == 1;
}

/* A follower that is too far behind gets the state, and the rest from the log. */
TEST(stream, follower_behind)
{
    struct lab *lab = behind();
    unsigned leader = lab_leader(lab);

    rejoin(lab);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    CHECK(lab_run_until(lab, sent_one, &leader, 1000));
    lab_fill(lab, 10000, 10, 100);
    lab_converge(lab);
    /* The follower can now become leader. */
    CHECK_OK(lab_transfer(lab, lab_leader(lab), 3));
    CHECK_EQ(lab_leader(lab), 3);
    lab_fill(lab, 11000, 10, 100);
    lab_converge(lab);
    /* It also converges after a restart. */
    lab_node_stop(lab, 3);
    CHECK_OK(lab_node_start(lab, 3, 3));
    lab_converge(lab);
    lab_free(lab);
}

/* A new, empty node also receives the state as a stream. */
TEST(stream, joiner)
{
    struct lab *lab = behind();
    unsigned leader = lab_leader(lab);

    lab_node_stop(lab, 3);
    lab->nodes[4].keep_bytes = KEEP;
    CHECK_OK(lab_node_start(lab, 4, 0));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, 4));
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_STANDBY, 4));
    lab_converge(lab);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_VOTER, 4));
    lab_converge(lab);
    CHECK_EQ(lab->nodes[4].group->streams_received, 1);
    CHECK(lab_has_vault(lab, 4, VAULTS - 1));
    lab_free(lab);
}

struct cutter {
    unsigned chunks, requests;
    unsigned cut_at; /* drop everything from this chunk on, once */
    unsigned flip_at;
    uint64_t resumed_after;
    bool cutting;
    bool deaf; /* also drop stream requests while chunks are dropped */
    uint64_t id;
    unsigned offers;
    /* The streams that carried chunks. After an installation, libraft may ask for one more
     * snapshot, but the receiver declines that offer. */
    unsigned streams;
    uint64_t chunk_stream_id;
    uint64_t acked;
    Kluis__Peer__Message__BodyCase last; /* the type of the last message */
};

static bool watch_stream(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                         struct kl_buf *message)
{
    struct cutter *c = lab->filter_arg;
    Kluis__Peer__Message *m = NULL;
    bool pass = true;

    (void)from;
    (void)to;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    c->last = m->body_case;
    switch (m->body_case) {
    case KLUIS__PEER__MESSAGE__BODY_STREAM_OFFER:
        c->offers += m->stream_offer->stream_id != c->id;
        c->id = m->stream_offer->stream_id;
        break;
    case KLUIS__PEER__MESSAGE__BODY_STREAM_REQUEST:
        if (c->deaf && c->cutting) {
            pass = false;
            break;
        }
        c->requests++;
        c->cutting = false;
        c->resumed_after = m->stream_request->after_seq;
        break;
    case KLUIS__PEER__MESSAGE__BODY_STREAM_CHUNK:
        c->chunks++;
        c->streams += m->stream_chunk->stream_id != c->chunk_stream_id;
        c->chunk_stream_id = m->stream_chunk->stream_id;
        if (c->chunks == c->cut_at) {
            c->cutting = true;
        }
        if (c->chunks == c->flip_at) {
            m->stream_chunk->pairs[0]->value.data[3] ^= 1;
            kl_buf_clear(message);
            CHECK_OK(kl_message_pack(m, message));
        }
        pass = !c->cutting;
        break;
    case KLUIS__PEER__MESSAGE__BODY_STREAM_ACK:
        c->acked = m->stream_ack->seq;
        break;
    default:
        break;
    }
    kl_message_unpacked_free(m);
    return pass;
}

/* What node 3 receives during a transfer whose chunks never arrive. */
struct stalled {
    struct cutter seen;
    uint64_t heartbeat_us, longest_gap_us;
};

static bool stall_stream(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                         struct kl_buf *message)
{
    struct stalled *s = lab->filter_arg;
    const unsigned chunks = s->seen.chunks;

    CHECK(watch_stream(lab, from, to, lane, message));
    if (to == 3 && s->seen.last == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES) {
        const uint64_t gap_us = lab_now_us(lab) - s->heartbeat_us;

        s->longest_gap_us = gap_us > s->longest_gap_us ? gap_us : s->longest_gap_us;
        s->heartbeat_us = lab_now_us(lab);
    }
    return s->seen.chunks == chunks;
}

/* Runs a transfer whose receiver the leader needs for a majority. A few replies are lost, and the
 * transfer outlasts libraft's timeout. */
static struct stalled transfer_to_a_needed_voter(unsigned workarounds_off)
{
    struct lab *lab = behind();
    const unsigned former = lab_leader(lab);
    const unsigned leader = former == 1 ? 2 : 1;
    struct stalled s = {0};
    unsigned n = 8000;

    /* The first leader may have started a stream before it noticed the isolation. libraft then only
     * probes the receiver and never repeats InstallSnapshot, so the test needs a new leader. */
    CHECK_OK(lab_transfer(lab, former, leader));
    lab_leave_behind(lab, 3, &n);
    CHECK(!kl_stream_sending(lab->nodes[leader].group));
    lab->nodes[leader].group->io_wrapper.workarounds &= ~workarounds_off;
    s.heartbeat_us = lab_now_us(lab);
    lab->delay_ms = 5;
    lab->filter = stall_stream;
    lab->filter_arg = &s;
    lab_isolate(lab, 3, false);
    lab_run_ms(lab, LAB_ELECTION_MS);
    lab_node_stop(lab, former);
    lab->cut[3][leader] = true;
    lab_run_ms(lab, 3 * LAB_TICK_MS);
    lab->cut[3][leader] = false;
    lab_run_ms(lab, KL_INSTALL_TIMEOUT_MS + 3 * LAB_ELECTION_MS);
    lab->filter = NULL;
    if (workarounds_off == 0) {
        lab_fill(lab, 10000, 1, 100);
        lab_converge(lab);
        CHECK(lab_has_vault(lab, 3, 0));
    }
    lab_free(lab);
    return s;
}

/* A leader that stepped down would have to start the transfer again, so it might never finish. */
TEST(stream, n29_heartbeats_continue_during_a_long_transfer)
{
    const uint64_t silence_us = LAB_ELECTION_MS * UINT64_C(1000) * 2 / 3;
    const struct stalled with = transfer_to_a_needed_voter(0);
    const struct stalled without = transfer_to_a_needed_voter(KL_WORKAROUND_HEARTBEAT);

    CHECK(with.longest_gap_us < silence_us);
    CHECK_EQ(with.seen.offers, 1);
    CHECK(without.longest_gap_us >= silence_us);
}

/* Chunks that are lost are asked for again from the last one that was written. */
TEST(stream, resumed)
{
    struct lab *lab = behind();
    struct cutter c = {.cut_at = 6};

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    rejoin(lab);
    CHECK_EQ(c.streams, 1);
    CHECK(c.requests >= 2);
    CHECK_EQ(c.resumed_after, 5);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    lab_free(lab);
}

static bool resumed_after_cut(struct lab *lab, void *arg)
{
    const struct cutter *c = arg;

    (void)lab;
    return c->chunks >= c->cut_at && !c->cutting;
}

/* The backoff for slow links does not delay the request after each further loss. */
TEST(stream, resumed_promptly_after_every_loss)
{
    struct lab *lab = behind();
    struct cutter c = {0};

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    lab_isolate(lab, 3, false);
    for (unsigned i = 0; i < 3; i++) {
        const uint64_t began_us = lab_now_us(lab);

        c.cut_at = c.chunks + 2;
        CHECK(lab_run_until(lab, resumed_after_cut, &c, 20000));
        CHECK(lab_now_us(lab) - began_us < KL_STREAM_RETRY_MS * UINT64_C(3500));
    }
    rejoin(lab);
    CHECK_EQ(c.streams, 1);
    lab_free(lab);
}

/* The bulk messages to node 3, which wait in order until the test delivers them. */
struct slow_link {
    struct cutter seen;
    struct kl_buf waiting[256];
    unsigned from, n;
};

static bool hold_bulk(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                      struct kl_buf *message)
{
    struct slow_link *link = lab->filter_arg;

    CHECK(watch_stream(lab, from, to, lane, message));
    if (to != 3 || lane != KL_LANE_BULK || link->seen.chunks == 0) {
        return true;
    }
    CHECK(link->n < sizeof link->waiting / sizeof link->waiting[0]);
    link->from = from;
    link->waiting[link->n] = KL_BUF(KL_PEER_MESSAGE_MAX);
    CHECK_OK(kl_buf_put(&link->waiting[link->n++], message->ptr, message->len));
    return false;
}

static bool holds_a_chunk(struct lab *lab, void *arg)
{
    (void)lab;
    return ((const struct slow_link *)arg)->n != 0;
}

/* Each request makes the sender repeat its whole window. Neither the wait for a slow chunk nor the
 * wait behind those repetitions may therefore lead to ever more requests. */
TEST(stream, a_slow_link_causes_one_repetition)
{
    enum { SLOW_CHUNKS = 2 };
    struct lab *lab = behind();
    struct slow_link link = {0};

    lab->filter = hold_bulk;
    lab->filter_arg = &link;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, holds_a_chunk, &link, 10000));
    for (unsigned i = 0; i < link.n; i++) {
        lab_run_ms(lab, KL_STREAM_RETRY_MS * (i < SLOW_CHUNKS ? 12u : 2u) / 10);
        kl_group_receive(lab->nodes[3].group, link.from, kl_buf_bytes(&link.waiting[i]));
        kl_buf_wipe(&link.waiting[i]);
        CHECK(link.seen.requests <= 2);
    }
    lab->filter = NULL;
    rejoin(lab);
    CHECK_EQ(link.seen.requests, 2);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    lab_free(lab);
}

static bool holds_install(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[3].group->io_wrapper.held.type != 0;
}

static bool offered_again(struct lab *lab, void *arg)
{
    (void)lab;
    return ((const struct cutter *)arg)->offers >= 2;
}

/* A reader of the old store delays the installation until the leader offers another stream. */
TEST(stream, a_delayed_installation_keeps_the_staged_store)
{
    struct lab *lab = behind();
    struct cutter c = {0};

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    CHECK(kl_group_gate_enter(lab->nodes[3].group));
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, holds_install, NULL, 10000));
    lab->skew_us[lab_leader(lab)] += KL_STREAM_INSTALL_MS * UINT64_C(1000);
    CHECK(lab_run_until(lab, offered_again, &c, 10000));
    kl_group_gate_leave(lab->nodes[3].group);
    rejoin(lab);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    lab_free(lab);
}

/* Returns true when chunks are being dropped and all earlier chunks have been acknowledged. */
static bool cut_and_written(struct lab *lab, void *arg)
{
    const struct cutter *c = arg;

    (void)lab;
    return c->cutting && c->acked == c->cut_at - 1;
}

/* Runs the lab while node 3 receives chunks that do not belong to its stream. */
static void run_beside_another_stream(struct lab *lab, unsigned ms)
{
    const unsigned leader = lab_leader(lab);
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    Kluis__Peer__StreamChunk chunk = KLUIS__PEER__STREAM_CHUNK__INIT;
    struct kl_buf packed = KL_BUF(KL_PEER_MESSAGE_MAX);

    m.body_case = KLUIS__PEER__MESSAGE__BODY_STREAM_CHUNK;
    m.stream_chunk = &chunk;
    CHECK_OK(kl_message_pack(&m, &packed));
    for (unsigned i = 0; i < ms / LAB_TICK_MS; i++) {
        kl_group_receive(lab->nodes[3].group, leader, kl_buf_bytes(&packed));
        lab_run_ms(lab, LAB_TICK_MS);
    }
    kl_buf_wipe(&packed);
}

/* The missing chunks may be queued behind another stream, so only a long wait causes a request. */
TEST(stream, waits_behind_another_stream)
{
    struct lab *lab = behind();
    struct cutter c = {.cut_at = 4};
    _Atomic uint64_t last_chunk_us = 0;
    unsigned requests;

    lab->nodes[3].group->options.last_chunk_us = &last_chunk_us;
    lab->filter = watch_stream;
    lab->filter_arg = &c;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, cut_and_written, &c, 10000));
    requests = c.requests;
    run_beside_another_stream(lab, 5 * KL_STREAM_RETRY_MS / 2);
    CHECK_EQ(c.requests, requests);
    lab->skew_us[3] += 16 * KL_STREAM_RETRY_MS * UINT64_C(1000);
    run_beside_another_stream(lab, 10 * LAB_TICK_MS);
    CHECK_EQ(c.requests, requests + 1);
    rejoin(lab);
    CHECK_EQ(c.streams, 1);
    lab_free(lab);
}

/* A connection that breaks in the middle and comes back does not start from the beginning. */
TEST(stream, disconnected)
{
    struct lab *lab = behind();
    struct cutter c = {.cut_at = 8, .deaf = true};
    unsigned leader = lab_leader(lab);

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, cut_and_written, &c, 10000));
    lab_run_ms(lab, 0); /* deliver the messages in flight */
    c.deaf = false;
    kl_group_peer(lab->nodes[3].group, leader, false);
    kl_group_peer(lab->nodes[3].group, leader, true);
    lab_run_ms(lab, 0); /* one loop iteration is enough for the request to resume */
    CHECK(!c.cutting);
    CHECK_EQ(c.resumed_after, 7);
    rejoin(lab);
    CHECK_EQ(c.streams, 1);
    lab_free(lab);
}

/* A chunk that was corrupted in transit is refused, and a new stream replaces the failed one. */
TEST(stream, digest)
{
    struct lab *lab = behind();
    struct cutter c = {.flip_at = 4};

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    rejoin(lab);
    CHECK_EQ(c.streams, 2);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    lab_free(lab);
}

/* The leader keeps accepting writes while it sends a stream. */
TEST(stream, leader_continues)
{
    struct lab *lab = behind();
    unsigned leader = lab_leader(lab);
    uint64_t longest = 0;
    unsigned n = 0;

    lab_isolate(lab, 3, false);
    while (lab->nodes[3].group->streams_received == 0) {
        struct lab_call *c = lab_vault(lab, leader, 20000 + n, 100);
        uint64_t begun = lab_now_us(lab);

        while (!c->done) {
            lab_run_ms(lab, 1);
        }
        CHECK_EQ(c->status, KL_OK);
        if (lab_now_us(lab) - begun > longest) {
            longest = lab_now_us(lab) - begun;
        }
        lab_call_free(c);
        n++;
        CHECK(n < 10000);
    }
    CHECK(n > 1);
    print_message("%u writes during the stream, the slowest %llu us\n", n,
                  (unsigned long long)longest);
    lab_converge(lab);
    lab_free(lab);
}

static struct {
    struct kl_group_host host; /* the lab's original host */
    void (*work)(void *arg);   /* the previous job */
    uint64_t began_us, least_us;
    unsigned gaps;
} slow;

/* Runs a job, adds 2 ms to the node's clock, and records the shortest gap between stream jobs. */
static void work_slowly(void *ctx, struct kl_group *g, void (*work)(void *arg),
                        void (*done)(void *arg), void *arg)
{
    struct lab_node *node = ctx;
    const uint64_t now = kl_group_now_us(g);

    if (kl_stream_sending(g) && work == slow.work) {
        slow.least_us = now - slow.began_us < slow.least_us ? now - slow.began_us : slow.least_us;
        slow.gaps++;
    }
    slow.work = kl_stream_sending(g) ? work : NULL;
    slow.began_us = now;
    node->lab->skew_us[node->id] += 2000;
    slow.host.work(ctx, g, work, done, arg);
}

TEST(stream, is_throttled_while_in_demand)
{
    struct lab *lab = behind();
    struct lab_node *leader = &lab->nodes[lab_leader(lab)];

    slow.host = leader->host;
    slow.least_us = UINT64_MAX;
    leader->host.work = work_slowly;
    atomic_store(&leader->group->demand.until_us, UINT64_MAX);
    rejoin(lab);
    CHECK(slow.gaps > 0);
    CHECK(slow.least_us >= KL_STREAM_REST_MAX_US);
    lab_free(lab);
}

static bool is_cut(struct lab *lab, void *arg)
{
    (void)lab;
    return ((const struct cutter *)arg)->cutting;
}

static bool no_put(struct lab *lab, void *arg)
{
    (void)lab;
    return !((const struct kl_group *)arg)->io_wrapper.put.busy;
}

/* While a stream is sent the leader takes no snapshot, so that the log after it stays. */
TEST(stream, log_is_kept)
{
    struct lab *lab = behind();
    unsigned leader = lab_leader(lab);
    struct kl_group *g = lab->nodes[leader].group;
    struct cutter c = {.cut_at = 3};
    uint64_t taken;

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, is_cut, &c, 10000));
    CHECK(lab_run_until(lab, no_put, g, 10000));
    taken = g->snapshots_taken;
    for (unsigned i = 0; i < 50 && kl_stream_sending(g); i++) {
        lab_fill(lab, 20000 + i * 8, 8, VAULT_BYTES);
        c.cutting = true;
        if (kl_stream_sending(g)) {
            CHECK_EQ(g->snapshots_taken, taken);
        }
    }
    c.cut_at = 0;
    c.cutting = false;
    lab_converge(lab);
    lab_free(lab);
}

static bool receiving(struct lab *lab, void *arg)
{
    struct cutter *c = arg;

    (void)lab;
    return c->chunks >= 5;
}

/* If the leader stops during a stream, the next leader brings the receiver up to date. */
TEST(stream, leader_lost)
{
    struct lab *lab = behind();
    unsigned leader = lab_leader(lab);
    struct cutter c = {0};

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, receiving, &c, 5000));
    lab_node_stop(lab, leader);
    CHECK_NE(lab_leader(lab), leader);
    lab_converge(lab);
    CHECK_OK(lab_node_start(lab, leader, 3));
    lab_converge(lab);
    lab_free(lab);
}

/* A receiver that restarts during a stream receives it again from the beginning. */
TEST(stream, receiver_restarts)
{
    struct lab *lab = behind();
    struct cutter c = {0};

    lab->filter = watch_stream;
    lab->filter_arg = &c;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, receiving, &c, 5000));
    lab_node_stop(lab, 3);
    CHECK_OK(lab_node_start(lab, 3, 3));
    c.resumed_after = 1;
    rejoin(lab);
    CHECK_EQ(c.resumed_after, 0);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    lab_free(lab);
}

static bool staged(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[3].group->streams_received == 1;
}

static bool is_shut(struct lab *lab, void *arg)
{
    (void)arg;
    return (atomic_load(&lab->nodes[3].group->gate) & KL_GATE_SHUT) != 0;
}

static bool no_installs(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                        struct kl_buf *message)
{
    Kluis__Peer__Message *m = NULL;
    bool pass;

    (void)lab;
    (void)from;
    (void)to;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    pass = m->body_case != KLUIS__PEER__MESSAGE__BODY_INSTALL_SNAPSHOT;
    kl_message_unpacked_free(m);
    return pass;
}

/* A lost InstallSnapshot message is sent again without repeating the stream. */
TEST(stream, install_lost)
{
    struct lab *lab = behind();

    lab->filter = no_installs;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, staged, NULL, 10000));
    lab_run_ms(lab, 300);
    CHECK(!lab_has_vault(lab, 3, VAULTS - 1));
    lab->filter = NULL;
    rejoin(lab);
    CHECK_EQ(lab->nodes[3].group->streams_received, 1);
    lab_free(lab);
}

/* The store is not replaced during a read: the installation waits, and new reads are refused. */
TEST(stream, readers_are_waited_for)
{
    struct lab *lab = behind();
    struct kl_group *g = lab->nodes[3].group;
    struct kl_read read;
    struct kl_read other;
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    uint64_t before = atomic_load(&g->applied);

    CHECK_OK(kl_group_read_local(g, &read));
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, staged, NULL, 10000));
    CHECK(lab_run_until(lab, is_shut, NULL, 10000));
    lab_run_ms(lab, 500);
    CHECK_EQ(atomic_load(&g->applied), before);
    CHECK_STATUS(kl_group_read_local(g, &other), KL_UNAVAILABLE);
    CHECK_STATUS(read.view.get(read.view.ctx, kl_bytes_str("a"), &value), KL_OK);
    kl_buf_wipe(&value);
    kl_group_read_local_end(g, &read);
    rejoin(lab);
    CHECK_OK(kl_group_read_local(g, &read));
    kl_group_read_local_end(g, &read);
    lab_free(lab);
}

/* Builds a lab whose node 3 crashed after storing Raft's snapshot but before replacing its
 * store. */
static struct lab *crashed_before_swap(void)
{
    struct lab *lab = behind();
    char from[400];
    char to[400];
    char cmd[1000];

    lab->filter = no_installs;
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, staged, NULL, 10000));
    /* Keep a copy of store and staged store as they are before the install... */
    (void)snprintf(from, sizeof from, "%s/staged", lab->nodes[3].dir);
    (void)snprintf(to, sizeof to, "%s/keep-staged", lab->nodes[3].dir);
    (void)snprintf(cmd, sizeof cmd, "cp -r %s %s", from, to);
    CHECK_EQ(system(cmd), 0);
    (void)snprintf(cmd, sizeof cmd, "cp -r %s/state %s/keep-state", lab->nodes[3].dir,
                   lab->nodes[3].dir);
    CHECK_EQ(system(cmd), 0);
    lab->filter = NULL;
    rejoin(lab);
    lab_node_stop(lab, 3);
    /* ... and put them back under the log that has the snapshot already. */
    (void)snprintf(cmd, sizeof cmd,
                   "cd %s && rm -rf state && mv keep-state state && mv keep-staged staged",
                   lab->nodes[3].dir);
    CHECK_EQ(system(cmd), 0);
    return lab;
}

/* At startup, a staged store that matches the log's snapshot is adopted. */
TEST(stream, adopted_at_boot)
{
    struct lab *lab = crashed_before_swap();

    CHECK_OK(lab_node_start(lab, 3, 3));
    rejoin(lab);
    lab_free(lab);
}

/* If a full disk prevents the adoption at startup, no damage is reported and a later start
 * succeeds. */
TEST(stream, adopted_at_a_later_boot)
{
    struct lab *lab = crashed_before_swap();
    struct lab_node *n = &lab->nodes[3];

    n->no_staged = true;
    CHECK(lab_node_start(lab, 3, 3) != KL_OK);
    n->no_staged = false;
    n->no_adopting = true;
    CHECK(lab_node_start(lab, 3, 3) != KL_OK);
    n->no_adopting = false;
    CHECK_EQ(n->fatals, 2);
    CHECK_EQ(n->damages, 0);
    CHECK_OK(lab_node_start(lab, 3, 3));
    rejoin(lab);
    lab_free(lab);
}

/* If the store is behind the snapshot and no staged store exists, the start fails and reports
 * damage. */
TEST(stream, state_missing_at_boot)
{
    struct lab *lab = behind();
    char cmd[1000];

    (void)snprintf(cmd, sizeof cmd, "cp -r %s/state %s/keep-state", lab->nodes[3].dir,
                   lab->nodes[3].dir);
    CHECK_EQ(system(cmd), 0);
    rejoin(lab);
    lab_node_stop(lab, 3);
    (void)snprintf(cmd, sizeof cmd, "cd %s && rm -rf state && mv keep-state state",
                   lab->nodes[3].dir);
    CHECK_EQ(system(cmd), 0);
    CHECK(lab_node_start(lab, 3, 3) != KL_OK);
    CHECK_EQ(lab->nodes[3].damages, 1);
    assert_non_null(strstr(lab->nodes[3].why, "snapshot"));
    lab_free(lab);
}

/* A receiver without space gives up clearly, and succeeds when space is back. */
TEST(stream, receiver_full)
{
    struct lab *lab = behind();

    lab->nodes[3].full = true;
    lab_isolate(lab, 3, false);
    lab_run_ms(lab, 1000);
    CHECK_EQ(lab->nodes[3].group->streams_received, 0);
    CHECK_EQ(lab->nodes[3].fatals, 0);
    lab->nodes[3].full = false;
    rejoin(lab);
    lab_free(lab);
}
