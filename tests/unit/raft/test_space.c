/* Tests full disks on several nodes at once: which node leads, and which requests still succeed. */
#include "tests/unit/raft/lab.h"

enum { WAIT_MS = 20000, QUIET_MS = 10 * LAB_ELECTION_MS };

static struct lab *started(unsigned nodes)
{
    struct lab *lab = lab_new();

    lab->failback_ms = LAB_ELECTION_MS;
    lab_start(lab, nodes, nodes);
    lab_init_group(lab);
    CHECK_OK(lab_transfer(lab, lab_leader(lab), 1));
    lab_fill(lab, 0, 3, 100);
    lab_converge_stored(lab);
    return lab;
}

static void fill_all(struct lab *lab, unsigned nodes)
{
    for (unsigned id = 1; id <= nodes; id++) {
        lab->nodes[id].on_reserve = true;
    }
}

static bool serves(struct lab *lab, void *node)
{
    struct kl_group *g = lab->nodes[*(unsigned *)node].group;
    struct kl_read read;

    return kl_group_read_begin(g, &read) == KL_OK && kl_group_read_end(g, &read) == KL_OK;
}

/* Returns the newest term, which every hand-over raises by one. */
static uint64_t term(const struct lab *lab)
{
    uint64_t newest = 0;

    for (unsigned id = 1; id <= LAB_NODES; id++) {
        const struct kl_group *g = lab->nodes[id].group;

        newest = g != NULL && g->raft.current_term > newest ? g->raft.current_term : newest;
    }
    return newest;
}

/* Checks that the node serves reads and that no node hands over for a while. */
static void check_stays(struct lab *lab, unsigned node)
{
    uint64_t before;

    CHECK(lab_run_until(lab, serves, &node, WAIT_MS));
    before = term(lab);
    lab_run_ms(lab, QUIET_MS);
    CHECK_EQ(term(lab), before);
    CHECK(lab_run_until(lab, serves, &node, WAIT_MS));
}

static enum kl_status outcome(struct lab *lab, struct lab_call *call)
{
    enum kl_status st;

    CHECK(lab_run_until(lab, lab_is_done, call, WAIT_MS));
    st = call->status;
    lab_call_free(call);
    return st;
}

static enum kl_status pin(struct lab *lab, unsigned node, bool release)
{
    uint8_t id[KL_ID_LEN] = {1};
    Kluis__Log__StatePin op = KLUIS__LOG__STATE_PIN__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;

    op.pin_id = (ProtobufCBinaryData){sizeof id, id};
    op.release = release;
    command.op_case = KLUIS__LOG__COMMAND__OP_STATE_PIN;
    command.state_pin = &op;
    return outcome(lab, lab_propose(lab, node, &command));
}

static void check_all_stores_refuse(struct lab *lab)
{
    const uint64_t before = term(lab);
    struct lab_call *stuck;

    for (unsigned id = 1; id <= 3; id++) {
        lab->nodes[id].full = true;
    }
    stuck = lab_vault(lab, 1, 10, 100);
    check_stays(lab, 1);
    CHECK_EQ(term(lab), before);
    CHECK_STATUS(outcome(lab, lab_vault(lab, 1, 11, 100)), KL_NO_SPACE);
    CHECK_STATUS(lab_transfer(lab, 1, 2), KL_NO_SPACE);
    for (unsigned id = 1; id <= 3; id++) {
        lab->nodes[id].full = false;
    }
    CHECK_OK(outcome(lab, stuck));
    lab_free(lab);
}

/* When all stores refuse writes, the leader stays and serves reads. */
TEST(space, all_stores_refuse)
{
    check_all_stores_refuse(started(3));
}

static enum kl_status move_step(struct lab *lab, Kluis__Log__MoveStep__Action action)
{
    static char vault[] = "moving";
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;

    step.action = action;
    step.vault = vault;
    step.epoch = 1;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    cmd.move_step = &step;
    return outcome(lab, lab_propose(lab, 1, &cmd));
}

static enum kl_status move_update(struct lab *lab, Kluis__Store__MoveUpdate__Action action)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__MoveUpdate update = KLUIS__STORE__MOVE_UPDATE__INIT;

    update.action = action;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_UPDATE;
    cmd.move_update = &update;
    return outcome(lab, lab_propose(lab, 1, &cmd));
}

/* With all disks on their reserve, only commands that free space are accepted, and a new leader
 * serves reads. */
TEST(space, all_on_reserve)
{
    struct lab *lab = started(3);

    fill_all(lab, 3);
    check_stays(lab, 1);
    CHECK_STATUS(outcome(lab, lab_vault(lab, 1, 10, 100)), KL_NO_SPACE);
    CHECK_STATUS(pin(lab, 1, false), KL_NO_SPACE);
    CHECK_OK(pin(lab, 1, true));
    CHECK_STATUS(move_step(lab, KLUIS__LOG__MOVE_STEP__ACTION__PUT), KL_NO_SPACE);
    CHECK_OK(move_step(lab, KLUIS__LOG__MOVE_STEP__ACTION__DISCARD));
    CHECK_OK(move_step(lab, KLUIS__LOG__MOVE_STEP__ACTION__CLEAN));
    CHECK_STATUS(move_update(lab, KLUIS__STORE__MOVE_UPDATE__ACTION__START), KL_NO_SPACE);
    CHECK_OK(move_update(lab, KLUIS__STORE__MOVE_UPDATE__ACTION__ADVANCE));
    CHECK_OK(move_update(lab, KLUIS__STORE__MOVE_UPDATE__ACTION__CANCEL));
    CHECK_OK(lab_transfer(lab, 1, 0)); /* as a node that stops does */
    CHECK_NE(lab_leader(lab), 1);
    check_stays(lab, lab_leader(lab));
    lab_free(lab);
}

static bool has_backlog(struct lab *lab, void *node)
{
    return lab->nodes[*(unsigned *)node].group->backlog != NULL;
}

/* A store that could not reopen for lack of space fails reads; the node waits and reports no
 * damage. */
TEST(space, closed_store_is_not_damage)
{
    struct lab *lab = started(3);
    unsigned node = 2;

    lab->nodes[node].on_reserve = true;
    lab->nodes[node].unreadable = true;
    lab_fill(lab, 10, 3, 100);
    CHECK(lab_run_until(lab, has_backlog, &node, WAIT_MS));
    lab->nodes[node].unreadable = false;
    lab->nodes[node].on_reserve = false;
    lab_converge_stored(lab);
    CHECK(!has_backlog(lab, &node));
    lab_free(lab);
}

/* A leader with space refuses writes if a majority is on its disk reserve, but not if one node
 * is. */
TEST(space, majority_on_reserve)
{
    struct lab *lab = started(3);

    lab->nodes[2].on_reserve = lab->nodes[3].on_reserve = true;
    check_stays(lab, 1);
    CHECK_STATUS(outcome(lab, lab_vault(lab, 1, 10, 100)), KL_NO_SPACE);
    lab->nodes[3].on_reserve = false;
    lab_run_ms(lab, 3 * LAB_ELECTION_MS);
    CHECK_OK(outcome(lab, lab_vault(lab, 1, 10, 100)));
    lab_free(lab);
}

/* Leadership moves from a full home region to the paired one, and returns only when home has
 * space. */
TEST(space, home_is_full)
{
    struct lab *lab = started(5);

    lab->distance[3] = lab->distance[4] = KL_DISTANCE_PAIR;
    lab->distance[5] = KL_DISTANCE_WITNESS;
    fill_all(lab, 2);
    lab_node_stop(lab, 4);
    check_stays(lab, 3);
    lab->nodes[2].on_reserve = false;
    CHECK(lab_run_until(lab, serves, &(unsigned){2}, WAIT_MS));
    lab_free(lab);
}

/* A witness serves no reads, so it hands over to a full node, which does not hand back. */
TEST(space, witness_hands_over_to_a_full_node)
{
    struct lab *lab = started(3);

    lab->nodes[2].on_reserve = lab->nodes[3].on_reserve = true;
    lab->distance[3] = KL_DISTANCE_PAIR;
    lab_run_ms(lab, LAB_ELECTION_MS);
    lab->distance[1] = KL_DISTANCE_WITNESS;
    check_stays(lab, 2);
    lab_free(lab);
}

/* Two nodes that each take the other for the better leader hand over only rarely. */
TEST(space, own_hand_overs_are_limited)
{
    struct lab *lab = started(2);
    const uint64_t before = term(lab);
    const uint64_t begun_us = lab_now_us(lab);
    uint64_t timeouts;

    while (lab_now_us(lab) - begun_us < QUIET_MS * UINT64_C(1000)) {
        for (unsigned id = 1; id <= 2; id++) {
            lab->distance[id] =
                lab->nodes[id].group->lead_term != 0 ? KL_DISTANCE_WITNESS : KL_DISTANCE_HOME;
        }
        lab_run_ms(lab, LAB_TICK_MS);
    }
    timeouts = (lab_now_us(lab) - begun_us) / 1000 / LAB_ELECTION_MS;
    CHECK(term(lab) > before);
    CHECK(term(lab) - before <= 2 * (timeouts / 4 + 1));
    lab_free(lab);
}

/* Transfers that are asked for in quick succession all happen, but spaced out. */
TEST(space, requested_hand_overs_are_spaced)
{
    enum { ROUNDS = 4 };
    struct lab *lab = started(2);
    const uint64_t begun_us = lab_now_us(lab);

    for (unsigned i = 0; i < ROUNDS; i++) {
        CHECK_OK(lab_transfer(lab, 1, 2));
        CHECK_OK(lab_transfer(lab, 2, 1));
    }
    CHECK(lab_now_us(lab) - begun_us >= (ROUNDS - 1) * LAB_ELECTION_MS * UINT64_C(1000) / 2);
    lab_free(lab);
}
