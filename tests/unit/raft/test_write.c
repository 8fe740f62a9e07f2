/* Tests how callers share a group's queue of proposals, and which ones enlarge a vault. */
#include "server/core/level.h"
#include "server/core/records/item_kind.h"
#include "server/raft/group/reserve.h"
#include "server/raft/group/vault_sizes.h"
#include "tests/unit/core/world.h"
#include "tests/unit/raft/lab.h"

#include <stdlib.h>
#include <string.h>

struct waiting {
    struct kl_proposal p;
    uint64_t index;
};

static void done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                 struct kl_bytes result)
{
    (void)result;
    CHECK_OK(status);
    ((struct waiting *)p)->index = index;
}

static bool is_done(struct lab *lab, void *arg)
{
    (void)lab;
    return ((struct waiting *)arg)->index != 0;
}

static enum kl_status propose(struct kl_group *g, struct waiting *w, uint64_t caller)
{
    enum kl_status st;

    *w = (struct waiting){.p = {.command = KL_BUF(16), .caller = caller, .done = done}};
    CHECK_OK(kl_buf_put(&w->p.command, "\xff", 1));
    st = kl_group_propose(g, &w->p);
    if (st != KL_OK) {
        kl_buf_wipe(&w->p.command);
    }
    return st;
}

/* A writer that queues all it can neither blocks nor delays another one, and keeps its order. */
TEST(write, a_busy_writer_leaves_room)
{
    struct waiting *busy = calloc(KL_PROPOSALS_QUEUED_MAX + 1, sizeof *busy);
    struct lab *lab = lab_new();
    struct waiting quiet, own;
    struct kl_group *g;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    g = lab->nodes[lab_leader(lab)].group;
    for (unsigned round = 0; round < 2; round++) {
        size_t n = 0;

        while (propose(g, &busy[n], 7) == KL_OK) {
            n++;
        }
        CHECK(n > KL_PROPOSALS_QUEUED_MAX / 2);
        CHECK_OK(propose(g, &quiet, 8));
        CHECK_OK(propose(g, &own, 0));
        CHECK(lab_run_until(lab, is_done, &busy[n - 1], 20000));
        CHECK_EQ(quiet.index, busy[0].index);
        CHECK_EQ(own.index, busy[0].index);
        for (size_t i = 1; i < n; i++) {
            CHECK(busy[i - 1].index <= busy[i].index);
        }
    }
    lab_free(lab);
    free(busy);
}

static void commit(struct lab *lab, const Kluis__Log__Command *command)
{
    struct lab_call *c = lab_propose(lab, lab_leader(lab), command);

    CHECK(lab_run_until(lab, lab_is_done, c, 10000));
    CHECK(c->status == KL_OK && c->result == KL_OK);
    lab_call_free(c);
}

static bool enlarges_for(struct lab *lab, uint64_t caller, const Kluis__Log__Command *command)
{
    struct kl_group *g = lab->nodes[lab_leader(lab)].group;
    struct kl_proposal p = {.command = KL_BUF(KL_COMMAND_MAX), .caller = caller};
    struct kl_read read;
    bool result;

    CHECK_OK(kl_group_read_local(g, &read));
    while (kl_vault_sizes_has_work(g->sizes)) {
        CHECK_OK(kl_vault_sizes_step(g->sizes, &read.view, read.applied));
    }
    kl_group_read_local_end(g, &read);
    CHECK_OK(kl_pb_pack(&command->base, &p.command));
    result = kl_proposal_enlarges_vault(g, &p);
    kl_buf_wipe(&p.command);
    return result;
}

static bool enlarges(struct lab *lab, const Kluis__Log__Command *command)
{
    return enlarges_for(lab, 1, command);
}

static Kluis__Log__Command *enable(bool enabled)
{
    Kluis__Log__Command *command = object_update("team", "switched");

    command->object_update->set_enabled = true;
    command->object_update->enabled = enabled;
    return command;
}

/* A loop that stores only events can be stopped, but never at a step that takes access away. */
TEST(write, undoing_enlarges_a_vault_of_events)
{
    static uint8_t value[2000];
    Kluis__Log__Command *set;
    struct lab *lab = lab_new();

    lab_start(lab, 1, 1);
    lab_init_group(lab);
    commit(lab, level_raise(KL_LEVEL_NEWEST));
    commit(lab, vault_create("team", 1));
    set = object_set("team", 1, "switched", 2, 2);
    set->object_set->version->sealed = (ProtobufCBinaryData){sizeof value, value};
    commit(lab, set);
    commit(lab, object_set("team", 1, "deleted", 3, 3));
    commit(lab, object_delete("team", "deleted"));
    commit(lab, enable(false));
    CHECK(!enlarges(lab, object_recover("team", "deleted")) && !enlarges(lab, enable(true)));
    for (unsigned i = 0; i < 30; i++) {
        commit(lab, enable(true));
        commit(lab, enable(false));
    }
    CHECK(enlarges(lab, object_recover("team", "deleted")) && enlarges(lab, enable(true)));
    commit(lab, enable(true));
    CHECK(!enlarges(lab, enable(false)) && !enlarges(lab, object_delete("team", "switched")));
    lab_free(lab);
}

/* Events stay for as long as the shortest retention, so a lasting refusal would lose the secret. */
TEST(write, a_vault_of_events_can_recover_before_the_purge)
{
    Kluis__Log__Command *create = vault_create("team", 1);
    struct lab *lab = lab_new();

    lab_start(lab, 1, 1);
    lab_init_group(lab);
    commit(lab, level_raise(KL_LEVEL_NEWEST));
    create->vault_create->vault->version_deletion = true;
    commit(lab, create);
    commit(lab, object_set("team", 1, "switched", 2, 2));
    commit(lab, object_set("team", 1, "switched", 2, 3));
    commit(lab, object_set("team", 1, "deleted", 4, 4));
    commit(lab, versions_delete("team", "switched", 2, 0));
    commit(lab, object_delete("team", "deleted"));
    for (unsigned i = 0; i < 30; i++) {
        commit(lab, enable(true));
        commit(lab, enable(false));
    }
    CHECK(enlarges(lab, version_recover("team", "switched", 2)));
    lab->later_ms = KL_DAY_MS / 24;
    commit(lab, vault_update("team"));
    CHECK(!enlarges(lab, object_recover("team", "deleted")));
    CHECK(!enlarges(lab, version_recover("team", "switched", 2)));
    CHECK(!enlarges(lab, enable(true)));
    commit(lab, object_recover("team", "deleted"));
    commit(lab, object_delete("team", "deleted"));
    CHECK(enlarges(lab, object_recover("team", "deleted")));
    lab_free(lab);
}

/* A loop of changes to a vault's access uses up only its own caller's share, and for one hour. */
TEST(write, changes_of_access_to_a_vault_of_events_have_shares)
{
    enum { LOOP = 1, OTHER = 2, ROUNDS_MAX = 50000 };
    static uint8_t id[KL_ID_LEN] = {1};
    static char name[] = "app";
    Kluis__Store__ItemRecord item = KLUIS__STORE__ITEM_RECORD__INIT;
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&change};
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__Command policy = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Command *create = vault_create("team", 1);
    struct lab *lab = lab_new();
    unsigned rounds = 0;

    item.kind = KL_ITEM_POLICY;
    item.name = name;
    item.item_id = (ProtobufCBinaryData){sizeof id, id};
    change.item = &item;
    change.any = true;
    op.vault = create->vault_create->vault->name;
    op.vault_id = create->vault_create->vault->vault_id;
    op.changes = changes;
    op.n_changes = 1;
    policy.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    policy.items_change = &op;
    lab_start(lab, 1, 1);
    lab_init_group(lab);
    commit(lab, level_raise(KL_LEVEL_NEWEST));
    commit(lab, create);
    for (unsigned i = 0; i < 30; i++) {
        commit(lab, &policy);
    }
    while (!enlarges_for(lab, LOOP, &policy)) {
        CHECK(++rounds < ROUNDS_MAX);
    }
    CHECK(rounds > 100 && enlarges_for(lab, LOOP, vault_update("team")));
    CHECK(!enlarges_for(lab, OTHER, &policy));
    item.item_id.len = 0; /* The loop's caller can still remove the policy. */
    CHECK(!enlarges_for(lab, LOOP, &policy));
    lab->later_ms = KL_DAY_MS / 24;
    commit(lab, vault_update("team"));
    CHECK(!enlarges_for(lab, LOOP, vault_update("team")));
    lab_free(lab);
}
