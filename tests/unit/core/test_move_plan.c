/* Tests the metadata group's record of vault moves, and the decisions that start a move. */
#include "tests/unit/core/world.h"

#include "server/moves/plan.h"
#include "server/topology/record.h"

#include <stdio.h>

#define ACTION(name) KLUIS__STORE__MOVE_UPDATE__ACTION__##name

enum { WEST_1 = 1, WEST_2, EAST_1, EAST_2 };

static struct kl_topology topology;

static enum kl_status put_topology(struct world *w)
{
    static struct kl_topology_command c;
    enum kl_status st;

    kl_topology_command_init(&c, &topology);
    st = world_apply(w, &c.command);
    topology.revision += st == KL_OK;
    return st;
}

/* Makes a metadata group with the regions west and east, which have two groups each. */
static void begin(struct world *w)
{
    world_init(w);
    world_group(w);
    CHECK_OK(world_apply(w, level_raise(14)));
    topology = (struct kl_topology){
        .regions = {{.name = "west", .geography = "europe", .shards = 2},
                    {.name = "east", .geography = "europe", .shards = 2}},
        .regions_n = 2,
        .groups = {{.id = WEST_1},
                   {.id = WEST_2},
                   {.id = EAST_1, .region = 1},
                   {.id = EAST_2, .region = 1}},
        .groups_n = 4,
        .next_group = 5,
    };
    CHECK_OK(put_topology(w));
}

static const char *name_of(unsigned n)
{
    static char name[16];

    (void)snprintf(name, sizeof name, "vault-%03u", n);
    return name;
}

static void add_vault(struct world *w, unsigned n, uint32_t group)
{
    CHECK_OK(world_apply(w, vault_claim(name_of(n), n, group)));
    CHECK_OK(world_apply(w, vault_confirm(name_of(n), n)));
}

static enum kl_status plan(struct world *w, unsigned n, const char *to, struct kl_move_command *c)
{
    return kl_move_plan_start(&w->view, &(struct kl_move_wish){name_of(n), to, 0}, c);
}

/* Returns the numbers and flags of the vault's newest move, or epoch 0 if it has none. */
static Kluis__Store__MoveRecord move_of(struct world *w, unsigned n)
{
    Kluis__Store__MoveRecord copy = KLUIS__STORE__MOVE_RECORD__INIT;
    Kluis__Store__MovesRecord *moves = NULL;
    const Kluis__Store__MoveRecord *move;

    CHECK_OK(kl_core_moves(&w->view, &moves));
    move = kl_moves_find(moves, id_of(n));
    copy = move == NULL ? copy : *move;
    kl_pb_wipe_free(&moves->base, &kl_pb_allocator);
    return copy;
}

static uint64_t start(struct world *w, unsigned n, const char *to)
{
    struct kl_move_command c;

    CHECK_OK(plan(w, n, to, &c));
    CHECK_OK(world_apply(w, &c.command));
    return move_of(w, n).epoch;
}

static enum kl_status advance(struct world *w, uint64_t epoch, Kluis__Store__MoveRecord__Phase to)
{
    struct kl_move_command c;

    kl_move_command_init(&c, ACTION(ADVANCE), epoch);
    c.move.phase = to;
    return world_apply(w, &c.command);
}

static enum kl_status cancel(struct world *w, uint64_t epoch)
{
    struct kl_move_command c;

    kl_move_command_init(&c, ACTION(CANCEL), epoch);
    return world_apply(w, &c.command);
}

static uint32_t group_of(struct world *w, unsigned n)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    uint32_t group;

    CHECK_OK(kl_core_claim(&w->view, NULL, name_of(n), &claim));
    group = claim->group;
    kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    return group;
}

TEST(moves, a_move_right_after_the_upgrade_may_be_retried)
{
    static struct kl_move_command c;
    struct world w;

    world_init(&w);
    world_group(&w);
    CHECK_OK(world_apply(&w, level_raise(19)));
    CHECK_STATUS(plan(&w, 1, "east", &c), KL_UNAVAILABLE);
    world_done(&w);
}

/* A switch wins against a cancellation that the source has not seen, and late commands of a deposed
 * leader change nothing. */
TEST(moves, phases_only_advance)
{
    struct world w;
    uint64_t first, second;

    begin(&w);
    add_vault(&w, 1, WEST_1);
    first = start(&w, 1, "east");
    CHECK_STATUS(advance(&w, first, KL_MOVE_IS(DONE)), KL_CHANGED);
    CHECK_OK(cancel(&w, first));
    CHECK_OK(advance(&w, first, KL_MOVE_IS(COPYING)));
    CHECK_EQ(move_of(&w, 1).phase, KL_MOVE_IS(CANCELLING));
    CHECK_EQ(group_of(&w, 1), WEST_1);
    CHECK_OK(advance(&w, first, KL_MOVE_IS(CLEANING)));
    CHECK_EQ(group_of(&w, 1), EAST_1);
    CHECK_STATUS(cancel(&w, first), KL_CHANGED);
    CHECK_STATUS(advance(&w, first, KL_MOVE_IS(DISCARDING)), KL_CHANGED);
    CHECK_OK(advance(&w, first, KL_MOVE_IS(DONE)));

    second = start(&w, 1, "west");
    CHECK(second > first);
    CHECK_OK(advance(&w, second, KL_MOVE_IS(CLEANING)));
    CHECK_STATUS(advance(&w, first, KL_MOVE_IS(CLEANING)), KL_CHANGED);
    CHECK_EQ(group_of(&w, 1), WEST_1);
    world_done(&w);
}

TEST(moves, a_new_vault_of_the_same_name_does_not_follow)
{
    struct world w;
    uint64_t epoch;

    begin(&w);
    add_vault(&w, 1, WEST_1);
    epoch = start(&w, 1, "east");
    CHECK_OK(world_apply(&w, vault_release(name_of(1), 1)));
    CHECK_OK(world_apply(&w, vault_claim(name_of(1), 2, WEST_2)));
    CHECK_OK(advance(&w, epoch, KL_MOVE_IS(CLEANING)));
    CHECK_EQ(group_of(&w, 1), WEST_2);
    world_done(&w);
}

/* The state can change between the plan and its application. */
TEST(moves, apply_checks_again)
{
    struct kl_move_command c;
    struct world w;
    uint64_t epoch;

    begin(&w);
    add_vault(&w, 1, WEST_1);
    CHECK_OK(plan(&w, 1, "east", &c));
    epoch = start(&w, 1, "east");
    CHECK_STATUS(world_apply(&w, &c.command), KL_CHANGED);

    topology.groups[EAST_1 - 1].state = KL_SHARD_RETIRING;
    CHECK_STATUS(put_topology(&w), KL_NOT_ALLOWED);
    CHECK_OK(advance(&w, epoch, KL_MOVE_IS(DISCARDING)));
    CHECK_OK(put_topology(&w));
    CHECK_STATUS(world_apply(&w, &c.command), KL_CHANGED);
    (void)start(&w, 1, "east");
    CHECK_EQ(move_of(&w, 1).to_group, EAST_2);
    world_done(&w);
}

TEST(moves, no_move_starts_during_a_root_key_rotation)
{
    struct kl_move_command c;
    struct world w;

    begin(&w);
    add_vault(&w, 1, WEST_1);
    topology.regions[0].evacuating = true;
    (void)snprintf(topology.regions[0].evacuate_to, KL_LOCATION_MAX, "east");
    CHECK_OK(put_topology(&w));
    CHECK_OK(world_apply(&w, keyring_put(2, 0)));
    CHECK_STATUS(plan(&w, 1, "east", &c), KL_NOT_ALLOWED);
    CHECK(strstr(c.why, "root key rotation") != NULL);
    CHECK_STATUS(kl_move_plan_evacuation(&w.view, "", 0, &c), KL_EXHAUSTED);
    world_done(&w);
}

TEST(moves, the_record_is_bounded)
{
    enum { N = KL_MOVES_RUNNING_MAX + KL_MOVES_ENDED_MAX + 1 };
    struct kl_move_command c;
    struct world w;

    begin(&w);
    for (unsigned n = 1; n <= N + 1; n++) {
        add_vault(&w, n, WEST_1);
    }
    for (unsigned n = 1; n <= N; n++, w.now++) {
        const uint64_t epoch = start(&w, n, "east");

        CHECK_EQ(move_of(&w, n).to_group, n % 2 == 1 ? EAST_1 : EAST_2);
        if (n <= KL_MOVES_ENDED_MAX + 1) {
            CHECK_OK(advance(&w, epoch, KL_MOVE_IS(CLEANING)));
            CHECK_OK(advance(&w, epoch, KL_MOVE_IS(DONE)));
        }
    }
    CHECK_EQ(move_of(&w, 1).epoch, 0);
    CHECK_EQ(move_of(&w, 2).phase, KL_MOVE_IS(DONE));
    CHECK_STATUS(plan(&w, N + 1, "east", &c), KL_NOT_ALLOWED);
    CHECK(strstr(c.why, "limit of 32") != NULL);
    world_done(&w);
}

static void evacuates(struct world *w, uint64_t retry_before_ms, unsigned n)
{
    struct kl_move_command c;

    CHECK_OK(kl_move_plan_evacuation(&w->view, "", retry_before_ms, &c));
    CHECK_STR(c.vault, name_of(n));
    CHECK_OK(world_apply(w, &c.command));
}

/* Neither a group without a leader nor a vault whose move has failed holds up the other vaults. */
TEST(moves, an_evacuation_passes_obstacles)
{
    static char waits[] = "waiting for group 1";
    struct kl_move_command c;
    struct world w;

    begin(&w);
    for (unsigned n = 1; n <= 7; n++) {
        add_vault(&w, n, n <= 5 ? WEST_1 : n == 6 ? WEST_2 : EAST_1);
    }
    topology.regions[0].evacuating = true;
    (void)snprintf(topology.regions[0].evacuate_to, KL_LOCATION_MAX, "east");
    CHECK_OK(put_topology(&w));
    for (unsigned n = 1; n <= 4; n++) {
        evacuates(&w, 0, n);
    }
    CHECK_STATUS(kl_move_plan_evacuation(&w.view, "", 0, &c), KL_EXHAUSTED);
    kl_move_command_init(&c, ACTION(ADVANCE), move_of(&w, 1).epoch);
    c.move.detail = waits;
    CHECK_OK(world_apply(&w, &c.command));
    evacuates(&w, 0, 6);

    CHECK_OK(advance(&w, move_of(&w, 6).epoch, KL_MOVE_IS(DISCARDING)));
    CHECK_OK(advance(&w, move_of(&w, 6).epoch, KL_MOVE_IS(FAILED)));
    CHECK_STATUS(kl_move_plan_evacuation(&w.view, "", w.now - 1, &c), KL_NOT_FOUND);
    CHECK_STATUS(kl_move_plan_evacuation(&w.view, name_of(6), w.now, &c), KL_NOT_FOUND);
    evacuates(&w, w.now, 6);
    world_done(&w);
}

/* The record forgets the first failure, which must not make the evacuation repeat it at once. */
TEST(moves, an_evacuation_pauses_after_more_failures_than_are_remembered)
{
    struct kl_move_command c;
    struct world w;
    uint64_t before_ms;

    begin(&w);
    before_ms = w.now - 1;
    for (unsigned n = 1; n <= KL_MOVES_ENDED_MAX + 1; n++) {
        uint64_t epoch;

        add_vault(&w, n, WEST_1);
        epoch = start(&w, n, "east");
        CHECK_OK(advance(&w, epoch, KL_MOVE_IS(DISCARDING)));
        CHECK_OK(advance(&w, epoch, KL_MOVE_IS(FAILED)));
    }
    add_vault(&w, KL_MOVES_ENDED_MAX + 2, WEST_1);
    topology.regions[0].evacuating = true;
    (void)snprintf(topology.regions[0].evacuate_to, KL_LOCATION_MAX, "east");
    CHECK_OK(put_topology(&w));
    CHECK_STATUS(kl_move_plan_evacuation(&w.view, "", before_ms, &c), KL_EXHAUSTED);
    CHECK_OK(kl_move_plan_evacuation(&w.view, name_of(KL_MOVES_ENDED_MAX + 1), before_ms, &c));
    evacuates(&w, w.now, 1);
    world_done(&w);
}
