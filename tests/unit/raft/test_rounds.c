/* Tests the confirmation rounds, which prove that a node is current without relying on its clock. */
#include "tests/unit/raft/lab.h"

#include "server/raft/group/read_index.h"

enum { WAIT_MS = 20000 };

struct asked {
    struct kl_confirm c; /* first */
    unsigned times;
    enum kl_status status;
};

static void answered(struct kl_confirm *c, enum kl_status status)
{
    ((struct asked *)c)->times++;
    ((struct asked *)c)->status = status;
}

static void ask(struct lab *lab, unsigned node, unsigned proofs, struct asked *a, unsigned ms)
{
    struct kl_group *g = lab->nodes[node].group;

    *a = (struct asked){.c = {.proofs = proofs,
                              .give_up_us = kl_group_now_us(g) + ms * UINT64_C(1000),
                              .done = answered}};
    CHECK_OK(kl_group_confirm(g, &a->c));
}

static bool was_answered(struct lab *lab, void *asked)
{
    (void)lab;
    return ((const struct asked *)asked)->times != 0;
}

static enum kl_status result_of(struct lab *lab, struct asked *a)
{
    CHECK(lab_run_until(lab, was_answered, a, WAIT_MS));
    CHECK_EQ(a->times, 1);
    return a->status;
}

static enum kl_status prove(struct lab *lab, unsigned node, unsigned proofs)
{
    struct asked a;

    ask(lab, node, proofs, &a, WAIT_MS);
    return result_of(lab, &a);
}

/* Starts a metadata group that node 1 leads. */
static struct lab *started(unsigned voters)
{
    struct lab *lab = lab_new();

    lab->metadata = true;
    lab_start(lab, voters, voters);
    lab_init_group(lab);
    CHECK_OK(lab_transfer(lab, lab_leader(lab), 1));
    lab_fill(lab, 0, 1, 10);
    lab_converge_stored(lab);
    return lab;
}

static bool drop_raft_messages(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                               struct kl_buf *message)
{
    const unsigned *deaf = lab->filter_arg; /* a bit for each node that Raft does not reach */

    (void)lane;
    (void)message;
    return (*deaf >> from & 1) == (*deaf >> to & 1);
}

/* Stops the lab's clock for WAIT_MS of real time, so that no heartbeat or repeated round helps a
 * call before then. Returns the time at which it stands. */
static uint64_t stop_clock(struct lab *lab)
{
    lab->stopped_until_us = kl_clock_mono_us(&kl_real_clock) + WAIT_MS * UINT64_C(1000);
    return lab_now_us(lab);
}

/* ---- leadership ---- */

TEST(rounds, confirm_the_leader_without_a_heartbeat)
{
    struct lab *lab = started(3);
    const uint64_t stopped_us = stop_clock(lab);

    for (unsigned i = 0; i < 20; i++) {
        CHECK_OK(prove(lab, 1, KL_PROVE_LEADER));
    }
    CHECK_EQ(lab_now_us(lab), stopped_us);
    CHECK_STATUS(prove(lab, 2, KL_PROVE_LEADER), KL_NOT_LEADER);
    lab_free(lab);
}

TEST(rounds, need_no_lease_and_fail_without_a_majority)
{
    struct lab *lab = started(3);
    struct asked many[50];

    lab->nodes[1].group->lease_off_term = lab->nodes[1].group->lead_term;
    CHECK_OK(prove(lab, 1, KL_PROVE_LEADER));
    lab_isolate(lab, 1, true);
    ask(lab, 1, KL_PROVE_LEADER, &many[0], LAB_ELECTION_MS / 4);
    CHECK_STATUS(result_of(lab, &many[0]), KL_TIMEOUT);
    for (unsigned i = 0; i < 50; i++) {
        ask(lab, 1, KL_PROVE_LEADER, &many[i], WAIT_MS);
    }
    for (unsigned i = 0; i < 50; i++) {
        CHECK_STATUS(result_of(lab, &many[i]), KL_UNAVAILABLE);
    }
    lab_free(lab);
}

static bool two_or_three_leads(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[2].group->ready || lab->nodes[3].group->ready;
}

/* The clocks of the old leader stand still, so it keeps its lease while the others replace it. */
TEST(rounds, expose_a_leader_that_was_paused)
{
    struct lab *lab = started(3);
    unsigned deaf = 1u << 1;
    struct asked a;

    lab_pause_machine(lab, 1, true);
    lab->filter = drop_raft_messages;
    lab->filter_arg = &deaf;
    CHECK(lab_run_until(lab, two_or_three_leads, NULL, WAIT_MS));
    lab_pause_machine(lab, 1, false);
    CHECK_OK(kl_group_may_read(lab->nodes[1].group));
    ask(lab, 1, KL_PROVE_LEADER, &a, WAIT_MS);
    CHECK_STATUS(result_of(lab, &a), KL_UNAVAILABLE);
    lab_free(lab);
}

/* The answers to the first call's round are on their way when the second call arrives. */
TEST(rounds, an_answer_covers_only_earlier_calls)
{
    struct lab *lab = started(3);
    struct asked first, second;

    (void)stop_clock(lab);
    ask(lab, 1, KL_PROVE_LEADER, &first, WAIT_MS);
    lab->rounds_to_deliver = 2; /* The questions are sent, and these are their answers. */
    ask(lab, 1, KL_PROVE_LEADER, &second, LAB_ELECTION_MS / 2);
    CHECK_OK(result_of(lab, &first));
    lab->stopped_until_us = 0;
    CHECK_STATUS(result_of(lab, &second), KL_TIMEOUT);
    lab_free(lab);
}

TEST(rounds, are_shared_by_waiting_calls)
{
    struct lab *lab = started(3);
    struct asked many[100];

    (void)stop_clock(lab);
    lab->rounds_to_deliver = 8; /* one round for the first call, and one for all others */
    for (unsigned i = 0; i < 100; i++) {
        ask(lab, 1, KL_PROVE_LEADER | KL_PROVE_METADATA, &many[i], WAIT_MS);
    }
    for (unsigned i = 0; i < 100; i++) {
        CHECK_OK(result_of(lab, &many[i]));
    }
    lab_free(lab);
}

TEST(rounds, wait_for_their_release)
{
    struct lab *lab = started(3);
    struct asked a = {.c = {.proofs = KL_PROVE_LEADER, .releases = true, .done = answered}};

    lab->rounds_to_deliver = 100;
    CHECK_OK(kl_group_confirm(lab->nodes[1].group, &a.c));
    CHECK_EQ(lab->rounds_to_deliver, 100);
    kl_rounds_release(lab->nodes[1].rounds);
    CHECK_EQ(lab->rounds_to_deliver, 98);
    CHECK_OK(result_of(lab, &a));
    CHECK_OK(kl_group_confirm(lab->nodes[1].group, &a.c)); /* This round is never released. */
    a.times = 0;
    CHECK_OK(result_of(lab, &a));
    lab_free(lab);
}

/* Makes a leader so busy that it asks only the fastest majority. */
static void prove_many(struct lab *lab, unsigned node)
{
    struct asked many[10];

    for (unsigned i = 0; i < 10; i++) {
        many[i] =
            (struct asked){.c = {.proofs = KL_PROVE_LEADER, .releases = true, .done = answered}};
        CHECK_OK(kl_group_confirm(lab->nodes[node].group, &many[i].c));
    }
    kl_rounds_release(lab->nodes[node].rounds);
    for (unsigned i = 0; i < 10; i++) {
        CHECK_OK(result_of(lab, &many[i]));
    }
}

TEST(rounds, turn_to_other_voters_if_the_fastest_fails)
{
    struct lab *lab = started(3);

    for (unsigned gone = 2; gone <= 3; gone++) {
        CHECK_OK(prove(lab, 1, KL_PROVE_LEADER));
        lab_cut(lab, 1, gone, true);
        prove_many(lab, 1);
        lab_cut(lab, 1, gone, false);
        lab_converge_stored(lab);
    }
    lab_free(lab);
}

/* Node 1 answers first, but with an old term, like a node whose disk hangs. */
TEST(rounds, do_not_rely_on_a_fast_voter_that_has_missed_an_election)
{
    struct lab *lab = started(3);
    unsigned deaf = 1u << 1;
    uint64_t stopped_us;

    CHECK_OK(lab_transfer(lab, 1, 2));
    lab_converge_stored(lab);
    lab->filter = drop_raft_messages;
    lab->filter_arg = &deaf;
    CHECK_OK(lab_transfer(lab, 2, 3));
    CHECK_EQ(lab_leader(lab), 3);
    stopped_us = stop_clock(lab);
    CHECK_OK(prove(lab, 3, KL_PROVE_LEADER));
    prove_many(lab, 3);
    CHECK_EQ(lab_now_us(lab), stopped_us);
    lab_free(lab);
}

TEST(rounds, are_repeated_after_a_loss_and_end_with_the_group)
{
    struct lab *lab = started(3);
    struct asked a;

    lab->rounds_to_deliver = 0;
    ask(lab, 1, KL_PROVE_LEADER, &a, WAIT_MS);
    lab->rounds_to_deliver = UINT64_MAX;
    CHECK_OK(result_of(lab, &a));
    lab->rounds_to_deliver = 0;
    ask(lab, 1, KL_PROVE_LEADER, &a, WAIT_MS);
    lab_node_stop(lab, 1);
    CHECK_STATUS(result_of(lab, &a), KL_UNAVAILABLE);
    lab_free(lab);
}

TEST(rounds, are_not_needed_by_a_single_voter)
{
    struct lab *lab = started(1);
    struct asked a;

    ask(lab, 1, KL_PROVE_LEADER | KL_PROVE_METADATA, &a, WAIT_MS);
    CHECK(a.times == 1 && a.status == KL_OK);
    lab_free(lab);
}

TEST(rounds, reach_the_previous_release)
{
    struct lab *lab = started(3);

    lab->rounds_to_deliver = 0;
    kl_rounds_set_without_rounds(lab->nodes[1].rounds, 2, true);
    CHECK_OK(prove(lab, 1, KL_PROVE_LEADER));
    kl_rounds_set_without_rounds(lab->nodes[3].rounds, 2, true);
    CHECK_OK(prove(lab, 3, KL_PROVE_METADATA));
    lab_free(lab);
}

/* ---- the metadata replica ---- */

TEST(rounds, prove_a_metadata_replica_without_a_leader)
{
    struct lab *lab = started(3);
    unsigned deaf = 1u << 2;

    lab->filter = drop_raft_messages;
    lab->filter_arg = &deaf;
    lab_node_stop(lab, 1);
    CHECK_OK(prove(lab, 2, KL_PROVE_METADATA));
    lab_node_stop(lab, 3);
    CHECK_STATUS(prove(lab, 2, KL_PROVE_METADATA), KL_UNAVAILABLE);
    lab_free(lab);
}

/* Nodes 4 and 5 have both missed a write, so they confirm each other. A third voter does not. */
TEST(rounds, expose_replicas_that_were_paused_together)
{
    struct lab *lab = started(5);
    unsigned deaf = 1u << 4 | 1u << 5;
    struct asked a;

    lab->filter = drop_raft_messages;
    lab->filter_arg = &deaf;
    lab_fill(lab, 1, 1, 10);
    CHECK_STATUS(prove(lab, 4, KL_PROVE_METADATA), KL_UNAVAILABLE);
    ask(lab, 4, KL_PROVE_METADATA, &a, WAIT_MS);
    deaf = 0;
    CHECK_OK(result_of(lab, &a));
    CHECK(lab_has_vault(lab, 4, 1));
    lab_free(lab);
}

TEST(rounds, show_each_acknowledged_write_on_a_follower)
{
    struct lab *lab = started(3);

    for (unsigned n = 1; n <= 10; n++) {
        lab_fill(lab, n, 1, 10);
        CHECK_OK(prove(lab, 2, KL_PROVE_METADATA));
        CHECK(lab_has_vault(lab, 2, n));
    }
    lab_free(lab);
}

TEST(rounds, use_the_read_index_if_only_the_leader_answers)
{
    struct lab *lab = started(5);

    for (unsigned other = 2; other <= 4; other++) {
        lab_cut(lab, 5, other, true);
    }
    lab_fill(lab, 1, 1, 10);
    CHECK_OK(prove(lab, 5, KL_PROVE_METADATA));
    CHECK(lab_has_vault(lab, 5, 1));
    lab_free(lab);
}

/* ---- the read index ---- */

static enum kl_status catch_up(struct lab *lab, unsigned proofs)
{
    struct asked a = {.c = {.proofs = proofs, .done = answered}};

    CHECK_OK(kl_group_catch_up(lab->nodes[2].group, &a.c));
    return result_of(lab, &a);
}

TEST(rounds, precede_the_answer_to_a_read_index)
{
    struct lab *lab = started(3);

    CHECK_OK(catch_up(lab, KL_PROVE_LEADER));
    lab->rounds_to_deliver = 0;
    CHECK_OK(catch_up(lab, 0));
    CHECK_STATUS(catch_up(lab, KL_PROVE_LEADER), KL_UNAVAILABLE);
    lab_free(lab);
}

/* The answer to the second request covers both reads, and must not precede a round. */
TEST(rounds, precede_a_later_read_index_that_accepts_the_lease)
{
    struct lab *lab = started(3);
    struct asked strict = {.c = {.proofs = KL_PROVE_LEADER, .done = answered}};
    struct kl_group *follower = lab->nodes[2].group;

    lab->rounds_to_deliver = 0;
    CHECK_OK(kl_group_catch_up(follower, &strict.c));
    kl_group_read_index_step(follower);
    (void)catch_up(lab, 0);
    CHECK_STATUS(result_of(lab, &strict), KL_UNAVAILABLE);
    lab_free(lab);
}
