/* Tests the state machine of a vault move, in its source and its target. */
#include "common/formats/wrapped_key.h"
#include "server/core/level.h"
#include "server/core/lifetime.h"
#include "server/core/query/resurrected.h"
#include "tests/unit/core/move_pair.h"

#define ACTION(name) KL_MOVE_ACTION(name)

static Kluis__Log__Command *set(const char *name, unsigned object, unsigned version)
{
    return object_set("vault", VAULT_ID, name, object, version);
}

static void add_secrets(struct pair *p, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        char name[16];

        (void)snprintf(name, sizeof name, "s%u", i);
        CHECK_OK(pair_write(p, set(name, 1000 + i, 100000 + i)));
    }
}

/* Runs the move up to and including the step `action`. */
static void run_through(struct pair *p, Kluis__Log__MoveStep__Action action)
{
    struct step step;

    pair_run_to(p, action, &step);
    CHECK_OK(pair_apply(p, &step));
    step_done(&step);
}

static void check_refused(struct world *w, const Kluis__Log__Command *cmd, const char *field)
{
    CHECK_STATUS(world_apply(w, cmd), KL_UNAVAILABLE);
    CHECK_STR(w->result->field, field);
}

static void check_moved(struct pair *p)
{
    CHECK_EQ(pair_finish(p), KL_MOVE_FINISHED);
    pair_check_same(p, &p->group[p->move.target]);
    pair_check_empty(&p->group[p->move.source]);
}

static void check_stayed(struct pair *p)
{
    CHECK_EQ(pair_finish(p), KL_MOVE_ABANDONED);
    pair_check_same(p, &p->group[p->move.source]);
    pair_check_empty(&p->group[p->move.target]);
}

static enum kl_status apply_step(struct world *w, Kluis__Log__MoveStep *step)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;

    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    cmd.move_step = step;
    return world_apply(w, &cmd);
}

static Kluis__Log__MoveStep step_of(Kluis__Log__MoveStep__Action action, const char *vault,
                                    unsigned id)
{
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;

    step.action = action;
    step.vault = (char *)(uintptr_t)vault;
    step.epoch = 1;
    step.claim_id = step.vault_id = pb_id(id);
    step.location = (char *)(uintptr_t) "east";
    return step;
}

TEST(move, only_one_group_accepts_writes_at_each_step)
{
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Log__MoveState *marker = NULL;
    uint64_t orphans = 1;
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 20);
    pair_start(&p);
    p.move.location = "east";
    run_through(&p, ACTION(PUT));
    CHECK_OK(pair_write(&p, set("during", 3, 30)));
    check_refused(&p.group[1], set("db", 4, 40), KL_MOVE_FIELD_MOVED);
    check_refused(&p.group[1], vault_create("VAULT", 9), KL_MOVE_FIELD_MOVED);
    CHECK_STATUS(kl_core_vault(&p.group[1].view, NULL, "vault", KL_WANT_ANY, &vault),
                 KL_VAULT_NOT_FOUND);
    CHECK_OK(kl_core_orphans(&p.group[1].view, &orphans));
    CHECK_EQ(orphans, 0);

    run_through(&p, ACTION(FREEZE));
    check_refused(&p.group[0], with_request(set("db", 4, 40), 7, 0), KL_MOVE_FIELD_FROZEN);
    check_refused(&p.group[0], vault_delete("Vault"), KL_MOVE_FIELD_FROZEN);
    CHECK_EQ(world_count(&p.group[0], 'q'), 0);
    run_through(&p, ACTION(SWITCH));
    CHECK(pair_home(&p) == NULL);
    check_refused(&p.group[0], set("db", 4, 40), KL_MOVE_FIELD_MOVED);
    check_refused(&p.group[1], set("db", 4, 40), KL_MOVE_FIELD_MOVED);
    run_through(&p, ACTION(ACTIVATE));
    CHECK_OK(world_apply(&p.group[1], with_request(set("db", 4, 40), 7, 0)));
    CHECK_OK(kl_core_vault(&p.group[1].view, NULL, "vault", KL_WANT_LIVE, &vault));
    CHECK_STR(vault->location, "east");
    CHECK_EQ(world_count(&p.group[0], 's'), 21); /* the source keeps its data until CLEAN */

    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    pair_check_empty(&p.group[0]);
    check_refused(&p.group[0], set("db", 4, 41), KL_MOVE_FIELD_MOVED);
    check_refused(&p.group[0], vault_create("vault", VAULT_ID), KL_MOVE_FIELD_MOVED);
    CHECK_OK(kl_move_state(&p.group[0].view, "vault", &marker));
    CHECK(kl_move_is_elsewhere(marker) && marker->peer == 1);
    /* Once the vault is purged in its new group, another vault may take the name here. */
    CHECK_OK(world_apply(&p.group[0], vault_create("vault", 9)));
    CHECK_OK(world_apply(&p.group[0], object_set("vault", 9, "db", 5, 50)));
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    kl_pb_wipe_free(&marker->base, &kl_pb_allocator);
    pair_done(&p);
}

TEST(move, a_freeze_ends_and_a_late_switch_loses)
{
    struct step freeze, late;
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 3);
    pair_start(&p);
    pair_run_to(&p, ACTION(FREEZE), &freeze);
    CHECK_OK(pair_apply(&p, &freeze));
    pair_run_to(&p, ACTION(SWITCH), &late);
    pair_wait(&p, KL_MOVE_FREEZE_MS - 1);
    check_refused(&p.group[0], set("db", 4, 40), KL_MOVE_FIELD_FROZEN);
    pair_wait(&p, 1);
    CHECK_OK(pair_apply(&p, &freeze)); /* a duplicate does not freeze again */
    CHECK_OK(pair_write(&p, set("db", 4, 40)));
    CHECK_OK(pair_apply(&p, &late));
    CHECK_EQ(p.state[0]->phase, KL_MOVE_PHASE(COPYING));
    run_through(&p, ACTION(FREEZE));
    CHECK_EQ(p.state[0]->frozen_until_ms, p.group[0].now + 2 * KL_MOVE_FREEZE_MS);
    check_moved(&p);
    step_done(&freeze);
    step_done(&late);
    pair_done(&p);
}

/* The batch of the freeze holds only the changes, and the steps after it write few records. */
TEST(move, the_pause_does_not_depend_on_the_size)
{
    struct step step;
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 1500);
    pair_start(&p);
    pair_run_to(&p, ACTION(FREEZE), &step);
    CHECK_OK(pair_write(&p, set("last", 3, 30)));
    CHECK_OK(pair_apply(&p, &step));
    step_done(&step);
    for (int i = 0; i < 3; i++) {
        CHECK(pair_next(&p, &step));
        CHECK(step.command.len < 2000);
        CHECK_OK(pair_apply(&p, &step));
        step_done(&step);
    }
    CHECK_OK(pair_write(&p, set("last", 3, 31)));
    CHECK(pair_home(&p) == &p.group[1]);
    check_moved(&p);
    pair_done(&p);
}

TEST(move, the_source_decides_between_cancel_and_switch)
{
    struct step begin, open, over;
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 300);
    pair_start(&p);
    pair_run_to(&p, ACTION(SWITCH), &over);
    p.move.cancel = true;
    run_through(&p, ACTION(CANCEL));
    CHECK_OK(pair_write(&p, set("db", 4, 40))); /* the cancel ends the freeze */
    CHECK_OK(pair_apply(&p, &over));
    check_stayed(&p);

    /* A cancel overtakes the first steps of the next move. */
    pair_start(&p);
    pair_run_to(&p, ACTION(BEGIN), &begin);
    p.move.cancel = true;
    check_stayed(&p);
    CHECK_OK(pair_apply(&p, &begin));
    CHECK_EQ(p.state[0]->phase, KL_MOVE_PHASE(CANCELLED));
    step_done(&begin);
    pair_start(&p);
    pair_run_to(&p, ACTION(OPEN), &open);
    p.move.cancel = true;
    check_stayed(&p);
    CHECK_OK(pair_apply(&p, &open));
    pair_check_empty(&p.group[1]);

    pair_start(&p);
    run_through(&p, ACTION(SWITCH));
    CHECK_STATUS(pair_apply(&p, &over), KL_CHANGED);
    pair_forget(&p);
    p.move.cancel = true;
    check_moved(&p);
    step_done(&open);
    step_done(&over);
    pair_done(&p);
}

/* A driver may give up on an unreachable target. The next move there replaces the old copy. */
TEST(move, a_later_move_replaces_a_forgotten_copy)
{
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 5);
    pair_start(&p);
    run_through(&p, ACTION(FREEZE));
    p.move.cancel = true;
    run_through(&p, ACTION(CANCEL));
    CHECK_OK(pair_write(&p, object_delete("vault", "s1")));
    CHECK_OK(pair_write(&p, object_purge("vault", "s1")));
    pair_start(&p);
    check_moved(&p);
    pair_done(&p);
}

static void damage(struct world *w, struct kl_key key, bool remove)
{
    struct kl_buf value = KL_BUF(KL_ENTRY_MAX);
    struct kl_batch batch;

    kl_batch_init(&batch, KL_BATCH_MAX);
    CHECK_OK(kl_kv_get(w->kv, NULL, kl_key_bytes(&key), &value));
    value.ptr[value.len - 1] ^= 1;
    if (remove) {
        kl_batch_del(&batch, kl_key_bytes(&key));
    } else {
        kl_batch_put(&batch, kl_key_bytes(&key), kl_buf_bytes(&value));
    }
    CHECK_OK(kl_kv_write(w->kv, &batch, false));
    kl_batch_done(&batch);
    kl_buf_wipe(&value);
}

TEST(move, a_copy_that_differs_fails_the_move)
{
    for (int fault = 0; fault < 3; fault++) {
        struct pair p;

        pair_init(&p);
        add_secrets(&p, 10);
        pair_start(&p);
        run_through(&p, ACTION(PUT));
        CHECK(p.state[1]->cursor->scan_done);
        damage(&p.group[1],
               fault == 0   ? kl_key_record(p.group[1].index, 4)
               : fault == 1 ? kl_key_object(id_of(VAULT_ID), KL_KIND_SECRET, "s9")
                            : kl_key_vault_hidden("vault"),
               fault == 2);
        CHECK_EQ(pair_finish(&p), KL_MOVE_ABANDONED);
        CHECK_STR(p.state[1]->failure, KL_MOVE_FAILED_DIGEST);
        check_stayed(&p);
        pair_done(&p);
    }
}

TEST(move, purges_reach_the_copy_but_never_start_there)
{
    const uint64_t due_ms = 1000000 + 7 * DAY_MS;
    uint64_t count = 1, first_ms = 0;
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 2);
    for (unsigned i = 0; i < 3 * KL_PURGE_INLINE_MAX; i++) {
        CHECK_OK(pair_write(&p, set("s0", 1000, 500 + i)));
    }
    CHECK_OK(pair_write(&p, object_delete("vault", "s0")));
    pair_start(&p);
    CHECK_OK(world_apply(&p.group[1], vault_create("other", 9)));
    run_through(&p, ACTION(PUT));
    pair_wait(&p, 1);
    CHECK_OK(world_apply(&p.group[1], vault_delete("other")));
    pair_wait(&p, 7 * DAY_MS);

    CHECK_OK(world_apply(&p.group[1], purge_due(KL_KIND_SECRET, VAULT_ID, "s0", 1000, due_ms)));
    CHECK_OK(kl_core_purges_due(&p.group[1].view, p.group[1].now, 10, &count, &first_ms));
    CHECK(count == 1 && first_ms == due_ms + 1);
    (void)world_work(&p.group[1]);
    CHECK_EQ(world_count(&p.group[1], 'v'), 0); /* the other vault's later purge has run */
    CHECK_EQ(world_count(&p.group[1], 's'), 2);

    (void)world_work(&p.group[0]);
    run_through(&p, ACTION(PUT));
    (void)world_work(&p.group[1]);
    CHECK_EQ(world_count(&p.group[1], 's'), 1);
    CHECK_EQ(world_count(&p.group[1], 'w'), 1);
    check_moved(&p);
    pair_done(&p);
}

TEST(move, a_target_whose_time_is_ahead_does_not_purge_early)
{
    enum { AHEAD_MS = 3000 };
    Kluis__Log__Command *protect = vault_update("vault");
    struct world *target;
    struct pair p;

    pair_init(&p);
    target = &p.group[1];
    target->now += AHEAD_MS;
    protect->vault_update->enable_purge_protection = true;
    CHECK_OK(pair_write(&p, protect));
    add_secrets(&p, 1);
    CHECK_OK(pair_write(&p, object_delete("vault", "s0")));
    pair_start(&p);
    check_moved(&p);
    pair_wait(&p, 7 * DAY_MS - 1);
    CHECK_EQ(world_work(target), 0);
    CHECK_OK(world_apply(target, purge_due(KL_KIND_SECRET, VAULT_ID, "s0", 1000, 1007000)));
    CHECK_STATUS(world_apply(target, object_purge("vault", "s0")), KL_PURGE_PROTECTED);
    pair_wait(&p, 1);
    CHECK_EQ(world_work(target), 1);
    CHECK_EQ(world_count(target, 's'), 0);
    pair_done(&p);
}

TEST(move, a_deleted_vault_moves_and_a_purged_one_ends_its_move)
{
    struct pair p;

    pair_init(&p);
    add_secrets(&p, 4);
    CHECK_OK(pair_write(&p, vault_delete("vault")));
    pair_start(&p);
    check_moved(&p);
    pair_start(&p);
    run_through(&p, ACTION(PUT));
    pair_wait(&p, 7 * DAY_MS);
    (void)world_work(&p.group[1]);
    CHECK_EQ(pair_finish(&p), KL_MOVE_ABANDONED);
    CHECK_STR(p.state[1]->failure, KL_MOVE_FAILED_MISSING);
    CHECK_EQ(world_count(&p.group[1], 'x'), 1);
    pair_check_empty(&p.group[0]);
    pair_check_empty(&p.group[1]);
    pair_done(&p);
}

TEST(move, large_records_and_a_long_journal)
{
    enum { SEALED = 60000 };
    char *sealed = kl_calloc(SEALED + 1, 1);
    struct pair p;

    pair_init(&p);
    assert_non_null(sealed);
    memset(sealed, 'x', SEALED);
    pair_start(&p);
    run_through(&p, ACTION(PUT));
    for (unsigned i = 0; i < 20; i++) {
        Kluis__Log__Command *cmd = set("large", 3, 30 + i);

        cmd->object_set->version = a_version(30 + i, sealed);
        CHECK_OK(pair_write(&p, cmd));
    }
    add_secrets(&p, 2500);
    run_through(&p, ACTION(TRIM));
    CHECK(p.state[0]->trimmed >= 4096);
    CHECK_EQ(world_count(&p.group[0], 'J'), p.state[0]->journal - p.state[0]->trimmed);
    check_moved(&p);
    pair_start(&p);
    check_moved(&p);
    kl_free(sealed);
    pair_done(&p);
}

/* Changes the counters of the source's journal, which would otherwise take millions of writes. */
static void lengthen_journal(struct world *w, uint64_t journal, uint64_t trimmed)
{
    const struct kl_key key = kl_key_moves();
    Kluis__Log__MoveTable *table = NULL;
    struct kl_batch batch;
    uint8_t *packed;
    size_t len;

    CHECK_OK(kl_move_table(&w->view, &table));
    table->moves[0]->journal = journal;
    table->moves[0]->trimmed = trimmed;
    packed = packed_of(&table->base, &len);
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key), kl_bytes_of(packed, len));
    CHECK_OK(kl_kv_write(w->kv, &batch, false));
    kl_batch_done(&batch);
    kl_free(packed);
    kl_pb_wipe_free(&table->base, &kl_pb_allocator);
}

TEST(move, a_target_that_is_too_far_behind_fails_the_move)
{
    struct pair p;

    pair_init(&p);
    pair_start(&p);
    run_through(&p, ACTION(PUT));
    lengthen_journal(&p.group[0], 5, 5);
    check_stayed(&p);
    CHECK_STR(p.state[1]->failure, KL_MOVE_FAILED_JOURNAL);
    pair_start(&p);
    run_through(&p, ACTION(PUT));
    lengthen_journal(&p.group[0], KL_MOVE_JOURNAL_MAX, 0);
    add_secrets(&p, 1);
    pair_forget(&p);
    run_through(&p, ACTION(BEGIN));
    CHECK_EQ(p.state[0]->phase, KL_MOVE_PHASE(CANCELLED));
    CHECK_STR(p.state[0]->failure, KL_MOVE_FAILED_JOURNAL);
    pair_done(&p);
}

TEST(move, refusals)
{
    Kluis__Log__VaultRekey rekey = KLUIS__LOG__VAULT_REKEY__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep step = step_of(ACTION(BEGIN), "vault", VAULT_ID);
    struct world old;
    struct pair p;

    world_init(&old);
    world_group(&old);
    CHECK_OK(world_apply(&old, level_raise(KL_LEVEL_13)));
    CHECK_STATUS(apply_step(&old, &step), KL_UNIMPLEMENTED);
    world_done(&old);

    pair_init(&p);
    step = step_of(ACTION(BEGIN), "absent", VAULT_ID);
    CHECK_OK(apply_step(&p.group[0], &step));
    CHECK_STR(p.group[0].result->move->failure, KL_MOVE_FAILED_MISSING);
    step = step_of(ACTION(OPEN), "vault", 9);
    CHECK_OK(apply_step(&p.control, &step));
    CHECK_STR(p.control.result->move->failure, KL_MOVE_FAILED_NAME);
    CHECK_EQ(world_work(&p.control), 0);
    step = step_of(ACTION(OPEN), "a b", 9);
    CHECK_STATUS(apply_step(&p.group[1], &step), KL_INVALID_ARGUMENT);
    step = step_of(ACTION(ACTIVATE), "vault", VAULT_ID);
    CHECK_STATUS(apply_step(&p.group[1], &step), KL_CHANGED);

    pair_start(&p);
    run_through(&p, ACTION(PUT));
    CHECK_STATUS(apply_step(&p.group[1], &step), KL_CHANGED); /* the copy is not compared yet */
    rekey.vault = (char *)(uintptr_t) "vault";
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_REKEY;
    cmd.vault_rekey = &rekey;
    CHECK_STATUS(world_apply(&p.group[0], &cmd), KL_NOT_ALLOWED);
    CHECK_STR(p.group[0].result->field, KL_MOVE_FIELD_MOVING);
    for (unsigned i = 1; i <= KL_GROUP_MOVES_MAX; i++) {
        char name[16];

        (void)snprintf(name, sizeof name, "more%u", i);
        step = step_of(ACTION(OPEN), name, 50 + i);
        CHECK_STATUS(apply_step(&p.group[1], &step), i < KL_GROUP_MOVES_MAX ? KL_OK : KL_EXHAUSTED);
    }
    pair_done(&p);
}

static void check_fails(struct pair *p, uint32_t group, const char *failure)
{
    pair_start(p);
    CHECK_EQ(pair_finish(p), KL_MOVE_ABANDONED);
    CHECK_STR(p->state[group]->failure, failure);
    pair_check_empty(&p->group[1]);
}

TEST(move, a_restore_comes_first_and_a_restored_vault_moves)
{
    Kluis__Log__VaultStage stage = KLUIS__LOG__VAULT_STAGE__INIT;
    Kluis__Log__VaultSwap swap = KLUIS__LOG__VAULT_SWAP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    struct pair p;

    pair_init(&p);
    stage.vault = swap.vault = (char *)(uintptr_t) "vault";
    stage.vault_id = swap.vault_id = pb_id(VAULT_ID);
    stage.staged_id = swap.staged_id = stage.source = stage.tag = pb_id(8);
    stage.wrapped_key = pb_text("a key");
    stage.last = true;
    stage.keep_ms = KEEP_MS;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_STAGE;
    cmd.vault_stage = &stage;
    CHECK_OK(pair_write(&p, &cmd));
    check_fails(&p, 0, KL_MOVE_FAILED_RESTORE);
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_SWAP;
    cmd.vault_swap = &swap;
    CHECK_OK(pair_write(&p, &cmd));
    pair_start(&p);
    run_through(&p, ACTION(PUT));
    CHECK_OK(pair_write(&p, object_set("vault", 8, "db", 3, 30)));
    check_moved(&p);
    pair_done(&p);
}

TEST(move, a_key_rotation_comes_first)
{
    uint8_t key[KL_WRAPPED_KEY_CIPHERTEXT_LEN] = {1, 3, 0, 0, 0, 0, 0, 1};
    Kluis__Log__VaultRekey rekey = KLUIS__LOG__VAULT_REKEY__INIT;
    Kluis__Log__Rewrap rewrap = KLUIS__LOG__REWRAP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Command *create = vault_create("vault", VAULT_ID);
    struct pair p;

    pair_init(&p);
    CHECK_OK(pair_write(&p, vault_delete("vault")));
    CHECK_OK(pair_write(&p, vault_purge("vault")));
    (void)world_work(&p.group[0]);
    pair_wait(&p, 1);
    CHECK_OK(world_apply(&p.group[0], outbox_done(VAULT_ID)));
    create->vault_create->vault->wrapped_key = (ProtobufCBinaryData){sizeof key, key};
    CHECK_OK(world_apply(&p.group[0], create));

    /* The target no longer accepts the root key that wraps the vault's key. */
    rewrap.root_floor = 2;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_REWRAP;
    cmd.rewrap = &rewrap;
    CHECK_OK(world_apply(&p.group[1], &cmd));
    check_fails(&p, 1, KL_MOVE_FAILED_ROTATION);

    key[3] = 1; /* the next generation */
    rekey.vault = (char *)(uintptr_t) "vault";
    rekey.vault_id = pb_id(VAULT_ID);
    rekey.wrapped_key = (ProtobufCBinaryData){sizeof key, key};
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_REKEY;
    cmd.vault_rekey = &rekey;
    CHECK_OK(world_apply(&p.group[0], &cmd));
    check_fails(&p, 0, KL_MOVE_FAILED_ROTATION);
    pair_done(&p);
}

/* A damaged batch is refused, or fails the move, but never stops the target or harms the source. */
TEST(move, damaged_batches)
{
    uint64_t seed = test_seed();

    for (int round = 0; round < 300; round++) {
        struct step step;
        struct pair p;

        pair_init(&p);
        add_secrets(&p, 2);
        CHECK_OK(pair_write(&p, set("s0", 1000, 30)));
        CHECK_OK(pair_write(&p, versions_delete("vault", "s0", 100000, 0)));
        pair_start(&p);
        pair_run_to(&p, ACTION(PUT), &step);
        step.command.ptr[test_random(&seed) % step.command.len] ^=
            (uint8_t)(1u << test_random(&seed) % 8);
        (void)world_try_bytes(&p.group[1], kl_buf_bytes(&step.command));
        step_done(&step);
        pair_forget(&p);
        p.move.cancel = true;
        CHECK_EQ(pair_finish(&p), KL_MOVE_ABANDONED);
        pair_check_same(&p, &p.group[0]);
        CHECK_EQ(world_count(&p.group[1], 'v') + world_count(&p.group[1], 's'), 0);
        pair_done(&p);
    }
}

/* ---- Random writes, steps and faults ---- */

enum { NAMES = 6, OLD_STEPS = 16 };

struct play {
    struct pair p;
    uint64_t seed;
    unsigned ids;
    unsigned object[NAMES];           /* the id that a write to the name gives its object */
    unsigned versions[NAMES][4];      /* recent versions of each name */
    struct step held, old[OLD_STEPS]; /* the step on its way, and earlier ones to repeat */
    unsigned finished, abandoned, accepted;
};

static unsigned draw(struct play *g, unsigned n)
{
    return (unsigned)(test_random(&g->seed) >> 33) % n;
}

/* Sends a command to both groups. Exactly the group that serves the vault may run it. */
static enum kl_status offer(struct play *g, const Kluis__Log__Command *cmd)
{
    struct world *home = pair_home(&g->p);
    enum kl_status st = KL_UNAVAILABLE;

    for (size_t i = 0; i < 2; i++) {
        struct world *w = &g->p.group[i];
        const enum kl_status got = world_apply(w, cmd);

        st = w == home ? got : st;
        CHECK(w == home || got == KL_UNAVAILABLE || got == KL_VAULT_NOT_FOUND);
    }
    if (st != KL_UNAVAILABLE) {
        CHECK_STATUS(world_apply(&g->p.control, cmd), st);
        g->accepted += st == KL_OK;
    }
    return st;
}

/* Names 0 and 1 are certificates, which have a lifetime action and copies as a key and a secret. */
static uint32_t kind_at(unsigned n)
{
    return n < 2 ? KL_KIND_CERTIFICATE : KL_KIND_SECRET;
}

static void write_version(struct play *g, unsigned n, const char *name)
{
    Kluis__Store__CertificatePolicy certificate = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    Kluis__Store__LifetimePolicy lifetime = KLUIS__STORE__LIFETIME_POLICY__INIT;
    Kluis__Store__LifetimeAction action = KLUIS__STORE__LIFETIME_ACTION__INIT;
    Kluis__Store__LifetimeAction *actions[] = {&action};
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Log__Command *cmd;

    if (kl_core_object(&g->p.control.view, NULL, id_of(VAULT_ID), kind_at(n), name, KL_WANT_ANY,
                       &object) != KL_OK) {
        g->object[n] = ++g->ids;
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    cmd = set(name, g->object[n], ++g->ids);
    cmd->object_set->kind = kind_at(n);
    cmd->object_set->version->meta->attributes->expires_s =
        draw(g, 2) == 0 ? 0 : g->p.control.now / 1000 + draw(g, 60);
    if (kind_at(n) == KL_KIND_CERTIFICATE) {
        action.action = KL_LIFETIME_NOTIFY;
        action.percent = 50;
        lifetime.actions = actions;
        lifetime.n_actions = 1;
        cmd->object_set->certificate = &certificate;
        cmd->object_set->lifetime = &lifetime;
    }
    if (offer(g, cmd) == KL_OK) {
        g->versions[n][draw(g, 4)] = g->ids;
    }
}

/* Restores a secret, sometimes with more versions than a purge removes at once. */
static void write_restore(struct play *g, unsigned n, const char *name)
{
    const unsigned count = draw(g, 4) == 0 ? KL_PURGE_INLINE_MAX + 6 : 1 + draw(g, 5);
    const unsigned object = ++g->ids;
    const unsigned first = g->ids + 1;

    g->ids += count;
    if (pair_home(&g->p) == NULL || kind_at(n) != KL_KIND_SECRET) {
        return;
    }
    CHECK_OK(pair_write(&g->p, restore_stage(VAULT_ID, object, first, count)));
    if (offer(g, restore_commit("vault", VAULT_ID, name, object, first, count)) == KL_OK) {
        g->object[n] = object;
        g->versions[n][0] = first + count - 1;
    }
}

static void write_item(struct play *g, const char *name)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&change};
    Kluis__Store__ItemRecord item = KLUIS__STORE__ITEM_RECORD__INIT;

    item.kind = KL_ITEM_POLICY;
    item.name = (char *)(uintptr_t)name;
    item.item_id = draw(g, 3) == 0 ? item.item_id : pb_id(++g->ids);
    change.item = &item;
    change.any = true;
    op.vault = (char *)(uintptr_t) "vault";
    op.vault_id = pb_id(VAULT_ID);
    op.changes = changes;
    op.n_changes = 1;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    cmd.items_change = &op;
    (void)offer(g, &cmd);
}

static void write_vault(struct play *g)
{
    Kluis__Store__BackupSchedule backup = KLUIS__STORE__BACKUP_SCHEDULE__INIT;
    Kluis__Log__Command *cmd = vault_update("vault");

    backup.every_s = KL_BACKUP_EVERY_MIN_S + draw(g, 1000);
    cmd->vault_update->set_backup = true;
    cmd->vault_update->backup = draw(g, 3) == 0 ? NULL : &backup;
    (void)offer(g, cmd);
}

/* Builds one of the commands that change an existing object or version. */
static Kluis__Log__Command *change_of(struct play *g, unsigned n, const char *name)
{
    const unsigned version = g->versions[n][draw(g, 4)];
    Kluis__Log__Command *cmd;

    switch (draw(g, 9)) {
    case 0:
        cmd = object_update("vault", name);
        cmd->object_update->kind = kind_at(n);
        cmd->object_update->version_id = pb_id(version);
        cmd->object_update->set_expires = true;
        cmd->object_update->expires_s = g->p.control.now / 1000 + draw(g, 60);
        return cmd;
    case 1:
        cmd = object_delete("vault", name);
        cmd->object_delete->kind = kind_at(n);
        return cmd;
    case 2:
        cmd = object_recover("vault", name);
        cmd->object_recover->kind = kind_at(n);
        return cmd;
    case 3:
    case 4:
        cmd = object_purge("vault", name);
        cmd->object_purge->kind = kind_at(n);
        return cmd;
    case 5:
        return version_recover("vault", name, version);
    case 6:
        return version_purge("vault", name, version);
    default:
        return versions_delete("vault", name, version, 0);
    }
}

static void play_write(struct play *g)
{
    const unsigned n = draw(g, NAMES);
    const char name[] = {'n', (char)('0' + n), 0};
    const unsigned what = draw(g, 20);

    if (what < 6) {
        write_version(g, n, name);
    } else if (what == 6) {
        write_restore(g, n, name);
    } else if (what == 7) {
        write_item(g, name);
    } else if (what == 8) {
        write_vault(g);
    } else {
        (void)offer(g, change_of(g, n, name));
    }
}

static bool count_action(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    (void)due_ms;
    (void)due;
    ++*(unsigned *)arg;
    return true;
}

/* Returns the number of lifetime actions and backups that a group would run now. */
static unsigned actions_in(struct world *w)
{
    unsigned n = 0;

    CHECK_OK(kl_core_actions(&w->view, w->now, count_action, &n));
    return n;
}

/* Runs the scheduled work. The control group waits for as long as the vault must not change. */
static void play_work(struct play *g)
{
    struct world *home = pair_home(&g->p);
    Kluis__Log__MoveState *state = NULL;
    unsigned actions = 0;

    (void)world_work(&g->p.group[0]);
    (void)world_work(&g->p.group[1]);
    if (home != NULL && (kl_move_state(&home->view, "vault", &state) == KL_NOT_FOUND ||
                         !kl_move_is_still(state, home->now))) {
        (void)world_work(&g->p.control);
        actions = actions_in(&g->p.control);
    }
    CHECK_EQ(actions_in(&g->p.group[0]) + actions_in(&g->p.group[1]), actions);
    kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
}

/* Builds the next step, or delivers the one that is on its way, or starts the next move. */
static void play_step(struct play *g)
{
    struct pair *p = &g->p;

    if (g->held.command.len != 0) {
        const enum kl_status st = pair_apply(p, &g->held);
        struct step *slot = &g->old[draw(g, OLD_STEPS)];

        CHECK(st == KL_OK || st == KL_EXHAUSTED);
        step_done(slot);
        *slot = g->held;
        g->held = (struct step){0};
    } else if (!pair_next(p, &g->held)) {
        CHECK_STR(p->state[p->move.source]->failure, "");
        CHECK(p->state[p->move.target] == NULL || p->state[p->move.target]->failure[0] == 0);
        g->finished += pair_home(p) == &p->group[p->move.target];
        g->abandoned += pair_home(p) == &p->group[p->move.source];
        CHECK(p->move.cancel || pair_home(p) == &p->group[p->move.target]);
        pair_start(p);
        p->records = draw(g, 2) == 0 ? 1 + draw(g, 8) : 1 + draw(g, 200);
    }
}

static void play_fault(struct play *g)
{
    const struct step *old = &g->old[draw(g, OLD_STEPS)];
    const unsigned what = draw(g, 40);

    if (what == 0) {
        g->p.move.cancel = true;
    } else if (what < 6) {
        pair_forget(&g->p);
    } else if (what < 16 && g->held.action != ACTION(PUT)) {
        /* A slow batch would rightly delay purges, and then the control group would be ahead. */
        pair_wait(&g->p, draw(g, 2 * KL_MOVE_FREEZE_MS));
    } else if (what < 24) {
        play_work(g);
    } else if (old->command.len != 0) {
        (void)world_apply_bytes(&g->p.group[old->group], kl_buf_bytes(&old->command));
    }
}

static void play_end(struct play *g)
{
    struct pair *p = &g->p;

    if (g->held.command.len != 0) {
        play_step(g);
    }
    p->records = KL_MOVE_BATCH_MAX;
    (void)pair_finish(p);
    pair_wait(p, KEEP_MS); /* restores that were staged and never committed become garbage */
    (void)pair_finish(p);
    pair_check_same(p, pair_home(p));
    pair_check_empty(&p->group[pair_home(p) == &p->group[0]]);
    for (size_t i = 0; i < OLD_STEPS; i++) {
        step_done(&g->old[i]);
    }
    pair_done(p);
}

/* The vault moves back and forth under writes, with late steps, lost drivers and cancels. Every
 * write gets the status that it gets in a group without moves, and the stores end up equal. */
TEST(move, random_moves_equal_no_move)
{
    unsigned finished = 0, abandoned = 0, accepted = 0;
    uint64_t seed = test_seed();

    for (int round = 0; round < 40; round++) {
        struct play g = {.seed = test_random(&seed) | 1, .ids = 10};

        pair_init(&g.p);
        pair_start(&g.p);
        for (int i = 0; i < 1000; i++) {
            const unsigned what = draw(&g, 10);

            (what < 3 ? play_write : what < 9 ? play_step : play_fault)(&g);
        }
        play_end(&g);
        finished += g.finished;
        abandoned += g.abandoned;
        accepted += g.accepted;
    }
    print_message("%u moves finished, %u were cancelled, %u writes succeeded\n", finished,
                  abandoned, accepted);
    CHECK(finished > 40 && abandoned > 5 && accepted > 1000);
}
