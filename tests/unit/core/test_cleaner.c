/* Tests that a group without writes removes its expired records, and none too early. */
#include "tests/unit/core/fake_group.h"

#include "server/core/level.h"
#include "server/retention/cleaner.h"
#include "server/retention/scheduler.h"

#include "item.pb-c.h"

#include <stdio.h>

enum { V = 2, O = 20, REQUEST = 5000, TICK_MS = 1000, CLEAN_MS = 4 * KL_CLEANER_ROUND_MS };

struct quiet {
    struct world w;
    struct kl_group group;
    struct kl_scheduler *scheduler;
};

static void setup(struct quiet *q, uint32_t level)
{
    const struct kl_scheduler_options options = {.group = &q->group, .clock = &q->group.clock};

    world_init(&q->w);
    world_group(&q->w);
    CHECK_OK(world_apply(&q->w, level_raise(level)));
    CHECK_OK(world_apply(&q->w, vault_create("vault", V)));
    fake_group_init(&q->group, &q->w, 1);
    CHECK_OK(kl_scheduler_new(&options, &q->scheduler));
}

static void idle(struct quiet *q, uint64_t ms)
{
    for (uint64_t passed = 0; passed < ms; passed += TICK_MS) {
        fake_group_sleep(&q->group, TICK_MS);
        kl_scheduler_tick(q->scheduler);
        if (q->group.held != NULL) {
            fake_group_deliver(&q->group, KL_OK);
        }
    }
}

/* Checks that the group has stopped writing, and frees it. */
static void teardown(struct quiet *q)
{
    const unsigned proposals = q->group.proposals;

    idle(q, CLEAN_MS);
    CHECK_EQ(q->group.proposals, proposals);
    kl_scheduler_free(q->scheduler);
    world_done(&q->w);
}

static void set(struct quiet *q, unsigned version, unsigned request)
{
    CHECK_OK(world_apply(&q->w, with_request(object_set("vault", V, "db", O, version), request,
                                             q->w.now + KL_DEADLINE_MAX_MS)));
}

TEST(cleaner, replies_and_events)
{
    struct quiet q;

    setup(&q, KL_LEVEL_18);
    for (unsigned i = 0; i < KL_REQUEST_SWEEP_MAX + 10; i++) {
        set(&q, 100 + i, REQUEST + i);
    }
    CHECK_OK(world_apply(&q.w, vault_delete("vault")));
    CHECK_OK(world_apply(&q.w, vault_purge("vault")));
    idle(&q, CLEAN_MS);
    CHECK_EQ(world_count(&q.w, 'q') + world_count(&q.w, 'e'), 0);
    CHECK_EQ(world_count(&q.w, 'h'), 0);
    teardown(&q);
}

TEST(cleaner, waits_for_its_level)
{
    struct quiet q;

    setup(&q, KL_LEVEL_17);
    set(&q, 100, REQUEST);
    teardown(&q);
}

/* The cluster time steps by days between the retries, which start at any point of a round. */
TEST(cleaner, retries_survive_steps)
{
    for (uint64_t start_ms = 0; start_ms <= 2 * KL_CLEANER_ROUND_MS; start_ms += 7 * TICK_MS) {
        struct quiet q;

        setup(&q, KL_LEVEL_18);
        idle(&q, start_ms);
        for (unsigned i = 0; i <= KL_DEADLINE_MAX_MS / TICK_MS; i++) {
            set(&q, 100 + i, REQUEST);
            CHECK_EQ(q.w.result->object->version_count, 1);
            q.w.now += 3 * KL_DAY_MS;
            idle(&q, TICK_MS);
        }
        idle(&q, CLEAN_MS);
        CHECK_EQ(world_count(&q.w, 'q'), 0);
        teardown(&q);
    }
}

TEST(cleaner, uses_of_keys)
{
    Kluis__Log__KeyUsed op = KLUIS__LOG__KEY_USED__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct quiet q;

    setup(&q, KL_LEVEL_18);
    idle(&q, CLEAN_MS);
    op.claim_id = op.version_id = pb_id(V);
    command.op_case = KLUIS__LOG__COMMAND__OP_KEY_USED;
    command.key_used = &op;
    CHECK_OK(world_apply(&q.w, &command));
    idle(&q, CLEAN_MS);
    CHECK_EQ(world_count(&q.w, 'm'), 0);
    teardown(&q);
}

TEST(cleaner, abandoned_restore)
{
    Kluis__Log__VaultStage op = KLUIS__LOG__VAULT_STAGE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    char vault[] = "vault";
    struct quiet q;

    setup(&q, KL_LEVEL_18);
    op.vault = vault;
    op.vault_id = pb_id(V);
    op.staged_id = op.source = op.tag = pb_id(V + 1);
    op.wrapped_key = pb_text("a key");
    op.keep_ms = CLEAN_MS;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_STAGE;
    command.vault_stage = &op;
    CHECK_OK(world_apply(&q.w, &command));
    idle(&q, CLEAN_MS);
    CHECK_EQ(world_count(&q.w, 'b'), 1);
    idle(&q, CLEAN_MS);
    CHECK_EQ(world_count(&q.w, 'b'), 0);
    teardown(&q);
}

static void request_purge(struct quiet *q, const char *vault, unsigned id, unsigned n,
                          uint64_t life_ms)
{
    Kluis__Item__PurgeRequest request = KLUIS__ITEM__PURGE_REQUEST__INIT;
    Kluis__Store__ItemRecord item = KLUIS__STORE__ITEM_RECORD__INIT;
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes = &change;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    char name[32];

    (void)snprintf(name, sizeof name, "1/Secret-%u", n);
    request.expires_ms = q->w.now + life_ms;
    item.kind = KL_ITEM_PURGE;
    item.name = name;
    item.item_id = pb_id(O + n);
    item.value.data = packed_of(&request.base, &item.value.len);
    change.item = &item;
    op.vault = (char *)(uintptr_t)vault;
    op.vault_id = pb_id(id);
    op.changes = &changes;
    op.n_changes = 1;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command.items_change = &op;
    CHECK_OK(world_apply(&q->w, &command));
    kl_free(item.value.data);
}

/* There are more vaults than one round visits, and more requests than one command removes. */
TEST(cleaner, requests_for_purges)
{
    enum { FIRST = 100, LAST = 399, REQUESTS = 40 };
    struct quiet q;
    char name[32];

    setup(&q, KL_LEVEL_18);
    for (unsigned id = FIRST; id <= LAST; id++) {
        Kluis__Log__Command *create;

        (void)snprintf(name, sizeof name, "Team-%u", id);
        create = vault_create(name, id);
        create->vault_create->vault->purge_approvals = id % 2;
        CHECK_OK(world_apply(&q.w, create));
    }
    for (unsigned n = 0; n < REQUESTS; n++) {
        request_purge(&q, name, LAST, n, n == 0 ? 2 * CLEAN_MS : 0);
    }
    idle(&q, 2 * CLEAN_MS);
    CHECK_EQ(world_count(&q.w, 'y'), 1);
    idle(&q, CLEAN_MS);
    CHECK_EQ(world_count(&q.w, 'y'), 0);
    teardown(&q);
}
