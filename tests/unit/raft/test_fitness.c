/*
 * Tests the table of fitness reports, as node 1 of five voters sees it. The simulator tests what
 * leader placement makes of it.
 */
#include "tests/unit/raft/lab.h"

#include <string.h>

enum { VOTERS = 5, TIMEOUT_MS = 800, PERIOD_US = KL_FITNESS_PERIOD_MS * 1000, VAULTS = 1 };

struct bench {
    struct kl_fitness *fitness;
    struct kl_fitness_round round;
    bool peers_stalled_recently; /* goes into the reports that hear() delivers */
    unsigned sent_to;            /* one bit for each node that got a report in the last round */
    unsigned heard, reached;     /* the peers that those reports call heard, and reached */
    bool lacks_votes;            /* what those reports say about this node */
};

static void note_report(void *ctx, uint64_t to_node, enum kl_lane lane, struct kl_bytes report)
{
    struct bench *b = ctx;
    Kluis__Peer__Fitness *m = kluis__peer__fitness__unpack(NULL, report.len, report.ptr);

    CHECK(m != NULL && lane == KL_LANE_CONTROL);
    b->sent_to |= 1u << to_node;
    b->lacks_votes = m->lacks_votes != 0;
    b->heard |= m->hears_receiver ? 1u << to_node : 0;
    for (size_t i = 0; i < m->n_reaches; i++) {
        b->reached |= 1u << m->reaches[i];
    }
    kluis__peer__fitness__free_unpacked(m, NULL);
}

static void bench_init(struct bench *b)
{
    *b = (struct bench){.round = {.now_us = 1000000, .send = note_report, .ctx = b}};
    for (uint64_t id = 2; id <= VOTERS; id++) {
        b->round.peers[b->round.peers_n++] = id;
    }
    CHECK_EQ(kl_fitness_new(1, TIMEOUT_MS, 10000000, &b->fitness), KL_OK);
}

static void run_round(struct bench *b, uint64_t after_us)
{
    b->sent_to = b->heard = b->reached = 0;
    b->round.now_us += after_us;
    kl_fitness_report(b->fitness, &b->round);
}

/* Delivers a peer's report. `reaches` has one digit for each node that the peer reaches. */
static void hear(struct bench *b, uint64_t from, const char *reaches, bool has_view,
                 enum kl_disk_state disk)
{
    Kluis__Peer__Fitness m = KLUIS__PEER__FITNESS__INIT;
    uint64_t ids[VOTERS];
    uint8_t packed[64];

    m.reaches = ids;
    for (; reaches[m.n_reaches] != '\0'; m.n_reaches++) {
        ids[m.n_reaches] = (uint64_t)(reaches[m.n_reaches] - '0');
    }
    m.hears_receiver = strchr(reaches, '1') != NULL;
    m.has_view = has_view;
    m.disk = (uint32_t)disk;
    m.stalled_recently = b->peers_stalled_recently;
    kl_fitness_receive(b->fitness, from,
                       kl_bytes_of(packed, kluis__peer__fitness__pack(&m, packed)),
                       b->round.now_us);
}

/* Compares the fitness of the voters with one letter each: Fit, no View, Cut off or Stalled. */
static void check_voters(struct bench *b, uint16_t group, const char *want)
{
    static const uint64_t voters[VOTERS] = {1, 2, 3, 4, 5};
    static const char letters[] = {
        [KL_FIT] = 'F', [KL_FIT_NO_VIEW] = 'V', [KL_FIT_CUT_OFF] = 'C', [KL_FIT_STALLED] = 'S'};
    enum kl_fit fit[VOTERS];
    char got[VOTERS + 1] = "";

    kl_fitness_judge(b->fitness, group, voters, VOTERS, b->round.now_us, fit);
    for (size_t i = 0; i < VOTERS; i++) {
        got[i] = letters[fit[i]];
    }
    CHECK_STR(got, want);
}

/* A node needs messages in both directions with a majority, and its reports expire. */
TEST(fitness, majority)
{
    struct bench b;

    bench_init(&b);
    check_voters(&b, VAULTS, "CCCCC");
    hear(&b, 2, "1", false, KL_DISK_WORKS);
    hear(&b, 3, "45", false, KL_DISK_WORKS);
    check_voters(&b, VAULTS, "CCCCC");
    hear(&b, 5, "134", false, KL_DISK_WORKS);
    check_voters(&b, VAULTS, "FCCCF");
    run_round(&b, PERIOD_US);
    CHECK_EQ(b.heard, 1u << 2 | 1u << 3 | 1u << 5);
    CHECK_EQ(b.reached, 1u << 2 | 1u << 5);
    run_round(&b, TIMEOUT_MS * UINT64_C(1000));
    check_voters(&b, VAULTS, "CCCCC");
    CHECK_EQ(b.heard | b.reached, 0);
    kl_fitness_free(b.fitness);
}

static bool has_reliable_majority(struct bench *b, const char *address)
{
    static const uint64_t voters[VOTERS] = {1, 2, 3, 4, 5};
    struct kl_voter_links links[VOTERS];

    b->round.address = address;
    hear(b, 2, "15", true, KL_DISK_WORKS);
    hear(b, 5, "12", true, KL_DISK_WORKS);
    run_round(b, PERIOD_US);
    kl_fitness_links(b->fitness, voters, VOTERS, b->round.now_us, links);
    CHECK_EQ(links[1].reliable_majority, links[0].reliable_majority);
    CHECK_EQ(b->lacks_votes, !links[0].reliable_majority);
    CHECK_EQ(links[0].reach, 3);
    return links[0].reliable_majority;
}

/* A replaced node may still find its old data directory among the voters. */
TEST(fitness, a_node_that_lacks_a_vote_completes_no_majority)
{
    struct lab *lab = lab_new();
    struct kl_group_status status;
    struct bench b;

    lab_start(lab, 3, 3);
    CHECK_EQ(lab_transfer(lab, lab_leader(lab), 2), KL_OK);
    lab_converge(lab);
    bench_init(&b);
    b.round.groups[b.round.groups_n++] = lab->nodes[1].group;
    kl_group_status(lab->nodes[1].group, &status);
    CHECK(has_reliable_majority(&b, status.members[0].address));
    CHECK(!has_reliable_majority(&b, "1.1"));
    CHECK_EQ(lab_change(lab, lab_leader(lab), KL_MEMBER_STANDBY, 1), KL_OK);
    lab_converge(lab);
    lab_run_ms(lab, 2 * LAB_TICK_MS);
    CHECK(!has_reliable_majority(&b, status.members[0].address));
    kl_fitness_free(b.fitness);
    lab_free(lab);
}

/* A missing view counts only while another node has one, and never in the metadata group. */
TEST(fitness, view)
{
    struct bench b;

    bench_init(&b);
    hear(&b, 2, "15", false, KL_DISK_WORKS);
    hear(&b, 5, "1234", false, KL_DISK_WORKS);
    check_voters(&b, VAULTS, "FFCCF");
    hear(&b, 5, "1234", true, KL_DISK_WORKS);
    check_voters(&b, VAULTS, "VVCCF");
    check_voters(&b, 0, "FFCCF");
    kl_fitness_free(b.fitness);
}

TEST(fitness, a_node_that_only_a_peer_reaches_is_alive)
{
    struct bench b;

    bench_init(&b);
    hear(&b, 2, "13", true, KL_DISK_WORKS);
    CHECK(kl_fitness_any_is_connected(b.fitness, 2, b.round.now_us));
    CHECK(kl_fitness_any_is_connected(b.fitness, 3, b.round.now_us));
    CHECK(!kl_fitness_any_is_connected(b.fitness, 4, b.round.now_us));
    run_round(&b, 2 * TIMEOUT_MS * UINT64_C(1000));
    CHECK(!kl_fitness_any_is_connected(b.fitness, 3, b.round.now_us));
    kl_fitness_free(b.fitness);
}

static void relay_to_node_2(void *ctx, uint64_t to_node, enum kl_lane lane, struct kl_bytes report)
{
    if (to_node == 2 && lane == KL_LANE_CONTROL) {
        kl_fitness_receive(ctx, 1, report, 1000000);
    }
}

/* Node 2 hears only node 1, which is connected to node 3. The disk of node 3 hangs. */
TEST(fitness, a_node_with_a_hung_disk_is_alive)
{
    struct kl_fitness *second = NULL;
    struct bench b;

    bench_init(&b);
    CHECK_EQ(kl_fitness_new(2, TIMEOUT_MS, 10000000, &second), KL_OK);
    b.round.peers_n = 2;
    b.round.send = relay_to_node_2;
    b.round.ctx = second;
    hear(&b, 3, "1", true, KL_DISK_HUNG);
    run_round(&b, 0);
    CHECK(kl_fitness_any_is_connected(second, 3, b.round.now_us));
    CHECK(!kl_fitness_any_is_connected(second, 4, b.round.now_us));
    kl_fitness_free(second);
    kl_fitness_free(b.fitness);
}

TEST(fitness, bad_reports_are_ignored)
{
    static const uint8_t truncated[] = {0x08, 0x01, 0x12, 0x05, 0x01};
    uint8_t too_many[4 + KL_NODES_MAX + 1] = {0x08, 0x01, 0x12, KL_NODES_MAX + 1};
    struct bench b;

    bench_init(&b);
    memset(too_many + 4, 1, KL_NODES_MAX + 1);
    kl_fitness_receive(b.fitness, 2, kl_bytes_of(truncated, sizeof truncated), b.round.now_us);
    kl_fitness_receive(b.fitness, 3, kl_bytes_of(too_many, sizeof too_many), b.round.now_us);
    hear(&b, 1, "12345", true, KL_DISK_HUNG);
    run_round(&b, PERIOD_US);
    CHECK_EQ(b.heard, 0);
    CHECK_EQ(kl_fitness_disk(b.fitness, 1), KL_DISK_WORKS);
    kl_fitness_free(b.fitness);
}

/* Runs rounds in which the replica makes no progress, and returns the state of its disk. */
static enum kl_disk_state disk_after(struct bench *b, unsigned rounds, enum kl_disk_state peers)
{
    for (unsigned i = 0; i < rounds; i++) {
        for (uint64_t id = 2; id <= VOTERS; id++) {
            hear(b, id, "12345", false, peers);
        }
        run_round(b, PERIOD_US);
    }
    return kl_fitness_disk(b->fitness, 1);
}

/* A replica that stands still stalls the node. It withdraws only if the others can take over. */
TEST(fitness, stalled_disk)
{
    struct lab *lab = lab_new();
    struct bench b;

    lab_start(lab, VOTERS, VOTERS);
    lab_init_group(lab);
    lab_converge_stored(lab);
    bench_init(&b);
    b.round.groups[b.round.groups_n++] = lab->nodes[1].group;
    b.round.address = "1";
    CHECK_EQ(disk_after(&b, 1, KL_DISK_WORKS), KL_DISK_WORKS);
    run_round(&b, 60000000); /* The whole process was suspended for a minute. */
    CHECK_EQ(disk_after(&b, 8, KL_DISK_WORKS), KL_DISK_WORKS);
    CHECK_EQ(disk_after(&b, 3, KL_DISK_WORKS), KL_DISK_HUNG);
    check_voters(&b, VAULTS, "SFFFF");
    CHECK_EQ(disk_after(&b, 1, KL_DISK_STALLED), KL_DISK_STALLED);
    check_voters(&b, VAULTS, "SSSSS");
    b.peers_stalled_recently = true;
    CHECK_EQ(disk_after(&b, 1, KL_DISK_WORKS), KL_DISK_STALLED);
    check_voters(&b, VAULTS, "SSSSS");
    b.peers_stalled_recently = false;
    /* Behind a cut link, only the witness sees the majority that can take over. */
    run_round(&b, TIMEOUT_MS * UINT64_C(1000));
    hear(&b, 2, "15", false, KL_DISK_WORKS);
    hear(&b, 5, "1234", false, KL_DISK_WORKS);
    run_round(&b, PERIOD_US);
    CHECK_EQ(kl_fitness_disk(b.fitness, 1), KL_DISK_HUNG);
    lab_run_ms(lab, 2 * LAB_TICK_MS);
    CHECK_EQ(disk_after(&b, 1, KL_DISK_WORKS), KL_DISK_WORKS);
    kl_fitness_free(b.fitness);
    lab_free(lab);
}

/* ---- the quality of a link, between the real tables of nodes 1 and 2 ---- */

enum { SECOND = 1000 / KL_FITNESS_PERIOD_MS, DELAY_MAX = 16 }; /* in rounds */

struct wire {
    struct kl_fitness *ends[2];
    unsigned round;
    /* These describe the direction from node 1 to node 2. */
    struct kl_buf queue[DELAY_MAX]; /* indexed by the round of arrival */
    unsigned delay, silent_until, probes;
    bool drops_large;
};

static uint64_t wire_us(const struct wire *w)
{
    return (uint64_t)w->round * PERIOD_US;
}

static void carry(void *ctx, uint64_t to_node, enum kl_lane lane, struct kl_bytes report)
{
    struct wire *w = ctx;

    if (to_node == 1) {
        kl_fitness_receive(w->ends[0], 2, report, wire_us(w));
        return;
    }
    if (report.len > 9000) {
        w->probes++;
        CHECK_EQ(lane, KL_LANE_BULK); /* A lost probe must not hang the control connection. */
        if (!w->drops_large) {
            kl_fitness_receive(w->ends[1], 1, report, wire_us(w));
        }
    } else if (w->round >= w->silent_until) {
        struct kl_buf *slot = &w->queue[(w->round + w->delay) % DELAY_MAX];

        *slot = KL_BUF(report.len);
        CHECK_EQ(kl_buf_put(slot, report.ptr, report.len), KL_OK);
    }
}

/* Returns in how many of the rounds either node finds the link reliable. */
static unsigned wire_run(struct wire *w, unsigned rounds)
{
    unsigned reliable = 0;

    for (unsigned i = 0; i < rounds; i++) {
        struct kl_buf *due = &w->queue[++w->round % DELAY_MAX];
        struct kl_voter_links links[2];

        for (size_t end = 0; end < 2; end++) {
            const struct kl_fitness_round round = {
                .now_us = wire_us(w), .peers = {2 - end}, .peers_n = 1, .send = carry, .ctx = w};

            kl_fitness_report(w->ends[end], &round);
            kl_fitness_links(w->ends[end], &round.peers[0], 1, wire_us(w), &links[end]);
        }
        if (due->len != 0) {
            kl_fitness_receive(w->ends[1], 1, kl_buf_bytes(due), wire_us(w));
            kl_buf_wipe(due);
        }
        reliable += links[0].reliable || links[1].reliable;
    }
    return reliable;
}

static void wire_init(struct wire *w)
{
    *w = (struct wire){.round = 1};
    for (size_t end = 0; end < 2; end++) {
        CHECK_EQ(kl_fitness_new(end + 1, TIMEOUT_MS, 10000000, &w->ends[end]), KL_OK);
    }
    CHECK_EQ(wire_run(w, 10 * SECOND), 10 * SECOND);
    CHECK_EQ(w->probes, 0);
}

static void wire_free(struct wire *w)
{
    for (size_t i = 0; i < DELAY_MAX; i++) {
        kl_buf_wipe(&w->queue[i]);
    }
    kl_fitness_free(w->ends[0]);
    kl_fitness_free(w->ends[1]);
}

static void interrupt(struct wire *w)
{
    w->silent_until = w->round + 3 * SECOND;
    CHECK(wire_run(w, 3 * SECOND) < 2 * SECOND);
}

/* Returns the whole seconds that the link needs to become reliable after an interruption. */
static unsigned seconds_to_recover(struct wire *w)
{
    interrupt(w);
    return (25 * SECOND - wire_run(w, 25 * SECOND)) / SECOND;
}

TEST(links, that_keep_failing_are_trusted_slowly)
{
    static const unsigned seconds[] = {0, 3, 5, 10, 19, 19};
    struct wire w;

    wire_init(&w);
    for (size_t i = 0; i < sizeof seconds / sizeof seconds[0]; i++) {
        CHECK_EQ(seconds_to_recover(&w), seconds[i]);
        CHECK_EQ(w.probes, i + 1);
    }
    CHECK_EQ(wire_run(&w, 40 * SECOND), 40 * SECOND);
    CHECK_EQ(seconds_to_recover(&w), 0);
    wire_free(&w);
}

TEST(links, that_drop_large_packets_stay_unreliable)
{
    struct wire w;

    wire_init(&w);
    w.drops_large = true;
    interrupt(&w);
    CHECK_EQ(wire_run(&w, 300 * SECOND), 0);
    CHECK(kl_fitness_link_is_poor(w.ends[0], 2, wire_us(&w)));
    w.drops_large = false;
    CHECK(wire_run(&w, 30 * SECOND) != 0);
    CHECK(!kl_fitness_link_is_poor(w.ends[0], 2, wire_us(&w)));
    wire_free(&w);
}

/* The delay grows slowly, so there is never a long gap between two reports. */
TEST(links, that_deliver_late_are_unreliable)
{
    struct wire w;

    wire_init(&w);
    for (w.delay = 1; w.delay <= 3; w.delay++) {
        CHECK_EQ(wire_run(&w, 5 * SECOND), 5 * SECOND);
    }
    for (; w.delay < 2 * SECOND; w.delay++) {
        (void)wire_run(&w, SECOND);
    }
    CHECK_EQ(wire_run(&w, 60 * SECOND), 0);
    CHECK(kl_fitness_link_is_poor(w.ends[0], 2, wire_us(&w)));
    wire_free(&w);
}

TEST(links, are_not_blamed_for_suspensions_and_restarts)
{
    struct wire w;

    wire_init(&w);
    w.round += 60 * SECOND;
    CHECK_EQ(wire_run(&w, 5 * SECOND), 5 * SECOND);
    for (unsigned i = 0; i < 5; i++) {
        interrupt(&w);
        kl_fitness_free(w.ends[1]);
        CHECK_EQ(kl_fitness_new(2, TIMEOUT_MS, 10000000, &w.ends[1]), KL_OK);
        (void)wire_run(&w, SECOND);
        CHECK_EQ(wire_run(&w, SECOND), SECOND);
    }
    wire_free(&w);
}

TEST(links, survive_one_lost_probe)
{
    struct wire w;

    wire_init(&w);
    w.drops_large = true;
    interrupt(&w);
    CHECK_EQ(wire_run(&w, SECOND), 0);
    CHECK_EQ(w.probes, 1);
    w.drops_large = false;
    CHECK(wire_run(&w, 2 * SECOND) != 0);
    wire_free(&w);
}
