/* Tests fenced copies of vaults, the rules that find them, and the return of a switched vault. */
#include "server/core/move/departed.h"
#include "server/core/records/feed.h"
#include "server/moves/copies.h"
#include "tests/unit/core/move_pair.h"

#define COPY(name) KLUIS__LOG__COPY_STEP__ACTION__##name

/* ---- the state machine ---- */

static Kluis__Log__Command *set(const char *name, unsigned id)
{
    return object_set("vault", VAULT_ID, name, id, 100 + id);
}

static void start_with_a_secret(struct pair *p)
{
    pair_init(p);
    CHECK_OK(pair_write(p, set("db", 3)));
    pair_start(p);
}

static void run_through(struct pair *p, Kluis__Log__MoveStep__Action action)
{
    struct step step;

    pair_run_to(p, action, &step);
    CHECK_OK(pair_apply(p, &step));
    step_done(&step);
}

static enum kl_status copy_step(struct world *w, Kluis__Log__CopyStep__Action action,
                                uint64_t epoch, bool with_id)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__CopyStep step = KLUIS__LOG__COPY_STEP__INIT;

    step.action = action;
    step.vault = (char *)(uintptr_t) "vault";
    step.claim_id = with_id ? pb_id(VAULT_ID) : step.claim_id;
    step.epoch = epoch;
    step.group = 1;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_COPY_STEP;
    cmd.copy_step = &step;
    return world_apply(w, &cmd);
}

static enum kl_status move_step(struct world *w, Kluis__Log__MoveStep__Action action,
                                uint64_t epoch, uint32_t return_to)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;

    step.action = action;
    step.vault = (char *)(uintptr_t) "vault";
    step.claim_id = step.vault_id = pb_id(VAULT_ID);
    step.location = (char *)(uintptr_t) "west";
    step.epoch = epoch;
    step.return_to = return_to;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    cmd.move_step = &step;
    return world_apply(w, &cmd);
}

/* Returns true if a list of vaults would show the vault in this group. */
static bool is_listed(struct world *w)
{
    struct kl_departed departed = {w->view, 1, 0};
    const struct kl_view view = kl_departed_view(&departed);
    Kluis__Store__VaultRecord *vault = NULL;
    const enum kl_status st = kl_core_vault(&view, NULL, "vault", KL_WANT_ANY, &vault);

    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return st == KL_OK;
}

TEST(copies, only_an_operator_ends_a_fenced_copy)
{
    struct pair p;
    struct world *w = &p.group[0];

    start_with_a_secret(&p);
    CHECK_OK(world_apply(w, vault_delete("vault")));
    CHECK_OK(copy_step(w, COPY(FENCE), 0, true));
    CHECK(!is_listed(w));
    CHECK_STATUS(world_apply(w, vault_recover("vault")), KL_UNAVAILABLE);
    CHECK_STATUS(world_apply(w, vault_create("vault", 9)), KL_ALREADY_EXISTS);
    CHECK_STATUS(move_step(w, KL_MOVE_ACTION(CLEAN), 1, 0), KL_CHANGED);
    CHECK_OK(move_step(w, KL_MOVE_ACTION(OPEN), 7, 0));
    CHECK_STR(w->result->move->failure, KL_MOVE_FAILED_FENCED);
    pair_wait(&p, 1000 * DAY_MS);
    (void)world_work(w);
    CHECK_EQ(world_count(w, 'S'), 1);
    CHECK_EQ(world_count(w, 's'), 1);

    CHECK_OK(copy_step(w, COPY(DISCARD), 0, false));
    (void)world_work(w);
    pair_check_empty(w);
    CHECK_EQ(world_count(w, 'x'), 0); /* The name belongs to the real vault. */
    CHECK_STATUS(copy_step(w, COPY(DISCARD), 0, false), KL_NOT_FOUND);
    pair_done(&p);
}

TEST(copies, a_fence_fails_if_the_group_has_moved_on)
{
    struct pair p;

    start_with_a_secret(&p);
    run_through(&p, KL_MOVE_ACTION(BEGIN));
    CHECK_STATUS(copy_step(&p.group[0], COPY(FENCE), p.move.epoch - 1, true), KL_CHANGED);
    CHECK_STATUS(copy_step(&p.group[0], COPY(MISSING), p.move.epoch, true), KL_CHANGED);
    CHECK_STATUS(copy_step(&p.group[1], COPY(FENCE), p.move.epoch, true), KL_CHANGED);
    CHECK_STATUS(copy_step(&p.group[0], COPY(OUTRANK), 50, true), KL_ALREADY_EXISTS);
    CHECK(is_listed(&p.group[0]));
    pair_done(&p);
}

TEST(copies, a_complete_copy_can_be_kept_at_any_step_of_its_move)
{
    static const struct {
        Kluis__Log__MoveStep__Action after;
        size_t group;
        enum kl_status kept;
    } cases[] = {{KL_MOVE_ACTION(OPEN), 0, KL_OK},
                 {KL_MOVE_ACTION(OPEN), 1, KL_INVALID_ARGUMENT},
                 {KL_MOVE_ACTION(SWITCH), 0, KL_OK},
                 {KL_MOVE_ACTION(SWITCH), 1, KL_OK}};

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct pair p;
        struct world *w = &p.group[cases[i].group];

        start_with_a_secret(&p);
        run_through(&p, KL_MOVE_ACTION(BEGIN));
        CHECK_OK(pair_write(&p, set("during", 4)));
        run_through(&p, cases[i].after);
        CHECK_OK(copy_step(w, COPY(FENCE), p.move.epoch, true));
        CHECK(!is_listed(w));
        CHECK_OK(copy_step(w, COPY(OUTRANK), 50, true));
        CHECK_STATUS(copy_step(w, COPY(KEEP), 49, true), KL_CHANGED);
        CHECK_STATUS(copy_step(w, COPY(KEEP), 50, true), cases[i].kept);
        if (cases[i].kept == KL_OK) {
            (void)world_work(w);
            pair_check_same(&p, w);
            CHECK_EQ(world_count(w, 'J') + world_count(w, 'A'), 0);
            CHECK_OK(world_apply(w, set("after", 5)));
        }
        pair_done(&p);
    }
}

TEST(copies, discarding_a_missing_vault_releases_its_name)
{
    struct pair p;

    pair_init(&p);
    CHECK_OK(copy_step(&p.group[1], COPY(MISSING), 0, true));
    CHECK_STATUS(copy_step(&p.group[1], COPY(KEEP), 1, true), KL_INVALID_ARGUMENT);
    CHECK_OK(copy_step(&p.group[1], COPY(DISCARD), 0, true));
    CHECK_EQ(world_count(&p.group[1], 'x'), 1);
    CHECK_EQ(world_count(&p.group[1], 'A'), 0);
    pair_done(&p);
}

/* The vault has moved before, so its feed does not use the indexes of the group's log. */
TEST(copies, a_source_takes_a_switched_vault_back_and_continues_its_feed)
{
    struct kl_feed before, after;
    struct pair p;
    struct world *source = &p.group[1];

    start_with_a_secret(&p);
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    pair_start(&p);
    CHECK_OK(kl_core_feed(&source->view, id_of(VAULT_ID), &before));
    run_through(&p, KL_MOVE_ACTION(SWITCH));
    const uint64_t last = kl_feed_index(&before, source->index);

    CHECK_OK(move_step(source, KL_MOVE_ACTION(CANCEL), p.move.epoch, 0));
    CHECK_EQ(source->result->move->phase, KL_MOVE_PHASE(SWITCHED));
    CHECK_OK(move_step(source, KL_MOVE_ACTION(CANCEL), p.move.epoch, 1));
    CHECK_EQ(source->result->move->phase, KL_MOVE_PHASE(CANCELLED));
    CHECK_OK(move_step(source, KL_MOVE_ACTION(CLEAN), p.move.epoch, 0));
    (void)world_work(source);
    pair_check_same(&p, source);
    CHECK_OK(kl_core_feed(&source->view, id_of(VAULT_ID), &after));
    CHECK(!after.away && after.base == last);

    CHECK_OK(world_apply(source, vault_delete("vault")));
    CHECK_OK(world_apply(source, vault_purge("vault")));
    CHECK(!is_listed(source));
    pair_done(&p);
}

static enum kl_status count_fact(void *arg, const struct kl_copy *fact)
{
    ((size_t *)arg)[fact->kind]++;
    return KL_OK;
}

TEST(copies, pages_list_each_fact_once)
{
    size_t kinds[KL_COPY_KINDS] = {0};
    struct kl_buf after = KL_BUF(KL_KEY_MAX);
    struct pair p;
    struct world *w = &p.group[0];

    start_with_a_secret(&p);
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    CHECK_OK(world_apply(w, vault_create("one", 10)));
    CHECK_OK(world_apply(w, vault_create("two", 11)));
    CHECK_OK(world_apply(w, vault_create("three", 12)));
    CHECK_OK(world_apply(w, vault_delete("three")));
    CHECK_OK(world_apply(w, vault_purge("three")));
    do {
        struct kl_buf next = KL_BUF(KL_KEY_MAX);

        CHECK_OK(kl_copies_list(&w->view, 1, kl_buf_bytes(&after), 1, count_fact, kinds, &next));
        kl_buf_wipe(&after);
        after = next;
    } while (after.len != 0);
    CHECK(kinds[KL_COPY_TRACE] == 1 && kinds[KL_COPY_SERVED] == 2 && kinds[KL_COPY_PURGED] == 1);
    kl_buf_wipe(&after);
    pair_done(&p);
}

/* ---- the rules ---- */

/* The vault was created in group 1, and the move with the epoch 5 leads to group 2. */
#define FACT(name, ...)                                                                            \
    {                                                                                              \
        .vault = "vault", .kind = KL_COPY_##name, __VA_ARGS__                                      \
    }
#define CLAIM(at, e)     FACT(CLAIM, .owner = (at), .epoch = (e), .rank = 2 * (e) + 1)
#define RUNNING(name)    FACT(name, .source = 1, .owner = 2, .epoch = 5)
#define SERVED(at)       FACT(SERVED, .group = (at), .owner = (at))
#define LEFT(name, to)   FACT(name, .group = 1, .owner = (to), .epoch = 5, .rank = 11, .journal = 7)
#define ARRIVED          FACT(TRACE, .group = 2, .owner = 2, .epoch = 5, .rank = 11)
#define STAGED(position) FACT(STAGED, .group = 2, .epoch = 5, .journal = (position))

/* Returns the next repair in words. `recovered` has a bit for each group; 0 to 2 are active. */
static const char *verdict(unsigned recovered, const struct kl_copy *facts, size_t n)
{
    static char text[64];
    struct kl_copies_groups groups = {.active = {true, true, true}};
    struct kl_copy_repair r;

    for (size_t i = 0; i < 3; i++) {
        groups.recovered[i] = (recovered >> i & 1u) != 0;
    }
    if (!kl_copies_judge(&groups, facts, n, &r)) {
        return "agreed";
    }
    if (r.claim_repair.ends_move != 0) {
        return "end the move";
    }
    if (r.releases) {
        return "free the name";
    }
    (void)snprintf(text, sizeof text, "%s %u",
                   r.group == 0                                   ? "claim"
                   : r.move_step.action == KL_MOVE_ACTION(CANCEL) ? "cancel"
                   : r.move_step.action == KL_MOVE_ACTION(SWEEP)  ? "sweep"
                   : r.copy_step.action == COPY(MISSING)          ? "missing"
                                                                  : "fence",
                   r.group == 0 ? r.claim_repair.group : r.group);
    return text;
}

enum { METADATA = 1, SOURCE = 2, TARGET = 4 };

#define CHECK_VERDICT(wanted, recovered, ...)                                                      \
    do {                                                                                           \
        static const struct kl_copy facts[] = {__VA_ARGS__};                                       \
                                                                                                   \
        CHECK_STR(verdict(recovered, facts, sizeof facts / sizeof facts[0]), wanted);              \
    } while (0)

TEST(copies, the_highest_switch_in_any_group_decides)
{
    CHECK_VERDICT("agreed", SOURCE, CLAIM(1, 0), SERVED(1));
    CHECK_VERDICT("fence 1", SOURCE, CLAIM(2, 5), SERVED(1), SERVED(2), ARRIVED);
    CHECK_VERDICT("fence 1", SOURCE, CLAIM(2, 5), LEFT(SWITCHED, 2), SERVED(2), ARRIVED);
    CHECK_VERDICT("claim 2", METADATA, CLAIM(1, 0), LEFT(TRACE, 2), SERVED(2), ARRIVED);
    CHECK_VERDICT("claim 2", METADATA | SOURCE, CLAIM(1, 0), SERVED(1), SERVED(2), ARRIVED);
    CHECK_VERDICT("claim 2", METADATA | TARGET, CLAIM(1, 0), LEFT(TRACE, 2));
    CHECK_VERDICT("agreed", SOURCE, CLAIM(2, 5), FACT(FENCED, .group = 1), SERVED(2), ARRIVED);
}

TEST(copies, a_vault_that_exists_nowhere_is_reported)
{
    CHECK_VERDICT("missing 2", TARGET, CLAIM(2, 5), LEFT(TRACE, 2));
    CHECK_VERDICT("sweep 2", TARGET, CLAIM(2, 5), FACT(TRACE, .group = 2, .sweeping = true));
    CHECK_VERDICT("agreed", TARGET, CLAIM(2, 5), ARRIVED, FACT(PURGED, .group = 2));
    /* The metadata group has lost the creation of the target group too. */
    CHECK_VERDICT("missing 1", METADATA, CLAIM(1, 0), LEFT(TRACE, 3));
}

TEST(copies, an_unclaimed_vault_gets_its_name_only_from_a_group_that_lost_nothing)
{
    CHECK_VERDICT("claim 1", METADATA, SERVED(1));
    CHECK_VERDICT("fence 1", SOURCE, SERVED(1));
    CHECK_VERDICT("fence 1", METADATA | SOURCE, SERVED(1));
    CHECK_VERDICT("fence 1", METADATA, SERVED(1), ARRIVED);
    CHECK_VERDICT("fence 1", SOURCE, FACT(PENDING, .owner = 1, .claim_id = {9}), SERVED(1));
    CHECK_VERDICT("agreed", SOURCE, FACT(PENDING, .owner = 1), SERVED(1));
}

TEST(copies, a_claim_of_a_purged_vault_gives_way_to_the_vault_that_took_its_name)
{
    CHECK_VERDICT("free the name", METADATA, FACT(CLAIM, .owner = 1, .claim_id = {9}), SERVED(1));
    CHECK_VERDICT("free the name", METADATA | SOURCE, FACT(CLAIM, .owner = 2, .claim_id = {9}),
                  SERVED(1));
    /* The claim is right if the metadata group has lost nothing, or if its vault exists. */
    CHECK_VERDICT("fence 1", SOURCE, FACT(CLAIM, .owner = 1, .claim_id = {9}), SERVED(1));
    CHECK_VERDICT("fence 1", METADATA, FACT(CLAIM, .owner = 2, .claim_id = {9}), SERVED(1),
                  FACT(SERVED, .group = 2, .owner = 2, .claim_id = {9}));
    CHECK_VERDICT("fence 1", METADATA, FACT(PENDING, .owner = 2, .claim_id = {9}), SERVED(1));
}

/* The purged vault {9} was created at the time 10, and its group has gone back with the metadata. */
TEST(copies, a_purged_vault_that_is_back_gives_way_to_a_later_one)
{
#define OLD_CLAIM      FACT(CLAIM, .owner = 1, .claim_id = {9}, .created_ms = 10)
#define OLD_COPY(kind) FACT(kind, .group = 1, .owner = 1, .claim_id = {9}, .created_ms = 11)
#define OTHER(time)    FACT(SERVED, .group = 2, .owner = 2, .created_ms = (time))
    CHECK_VERDICT("fence 1", METADATA | SOURCE, OLD_CLAIM, OLD_COPY(SERVED), OTHER(20));
    CHECK_VERDICT("free the name", METADATA | SOURCE, OLD_CLAIM, OLD_COPY(FENCED), OTHER(20));
    CHECK_VERDICT("claim 2", METADATA | SOURCE, OLD_COPY(FENCED), OTHER(20));
    CHECK_VERDICT("fence 2", METADATA | TARGET, OLD_CLAIM, OLD_COPY(SERVED), OTHER(5));
    CHECK_VERDICT("fence 2", SOURCE, OLD_CLAIM, OLD_COPY(SERVED), OTHER(20));
}

TEST(copies, a_running_move_continues_only_if_its_groups_agree)
{
    CHECK_VERDICT("agreed", METADATA, CLAIM(1, 0), RUNNING(MOVING), SERVED(1), STAGED(3));
    CHECK_VERDICT("agreed", SOURCE, CLAIM(1, 0), RUNNING(MOVING), LEFT(SWITCHED, 2), STAGED(7));
    CHECK_VERDICT("agreed", SOURCE, CLAIM(2, 5), RUNNING(CLEANING), LEFT(SWITCHED, 2), SERVED(2),
                  ARRIVED);
    CHECK_VERDICT("agreed", SOURCE, CLAIM(1, 0), RUNNING(DISCARDING), SERVED(1), STAGED(3));
    CHECK_VERDICT("end the move", SOURCE, CLAIM(1, 0), RUNNING(MOVING), SERVED(1), ARRIVED);
    CHECK_VERDICT("end the move", TARGET, CLAIM(1, 0), RUNNING(MOVING), LEFT(SWITCHED, 2),
                  STAGED(3));
    CHECK_VERDICT("end the move", TARGET, CLAIM(2, 5), RUNNING(CLEANING), LEFT(SWITCHED, 2),
                  STAGED(7));
    CHECK_VERDICT("end the move", METADATA, CLAIM(1, 0), RUNNING(MOVING),
                  FACT(TRACE, .group = 2, .epoch = 6));
    CHECK_VERDICT("cancel 1", SOURCE, CLAIM(1, 0), FACT(LEAVING, .group = 1, .epoch = 5));
}
