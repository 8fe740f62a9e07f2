/* Tests that ItemsChange updates several items atomically, in a vault or in the metadata group. */
#include "server/core/level.h"
#include "server/core/records/webhooks.h"
#include "tests/unit/core/world.h"

#include <stdio.h>

/* Storage for a command with up to three item changes, and for everything that it points to. */
struct changes {
    Kluis__Log__Command command;
    Kluis__Log__ItemsChange op;
    Kluis__Log__ItemsChange__Change change[3];
    Kluis__Log__ItemsChange__Change *list[3];
    Kluis__Store__ItemRecord item[3];
};

static void begin(struct changes *c, const char *vault, unsigned vault_id)
{
    memset(c, 0, sizeof *c);
    kluis__log__command__init(&c->command);
    kluis__log__items_change__init(&c->op);
    c->command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    c->command.items_change = &c->op;
    c->op.changes = c->list;
    c->op.vault = (char *)(uintptr_t)vault;
    if (vault_id != 0) {
        c->op.vault_id = pb_id(vault_id);
    }
}

/* Adds a change. An `id` of 0 deletes the item, and an `expected` of 0 requires that it does not
 * exist. */
static void add(struct changes *c, uint32_t kind, const char *name, unsigned id, unsigned expected)
{
    const size_t i = c->op.n_changes++;

    kluis__log__items_change__change__init(&c->change[i]);
    kluis__store__item_record__init(&c->item[i]);
    c->item[i].kind = kind;
    c->item[i].name = (char *)(uintptr_t)name;
    if (id != 0) {
        c->item[i].item_id = pb_id(id);
    }
    if (expected != 0) {
        c->change[i].expected_id = pb_id(expected);
    }
    c->change[i].item = &c->item[i];
    c->list[i] = &c->change[i];
}

static void open_world(struct world *w)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
    CHECK_EQ(world_apply(w, vault_create("vault", 2)), KL_OK);
}

static uint64_t revision(struct world *w)
{
    uint64_t index = 0;

    CHECK_OK(kl_core_authority(&w->view, &index));
    return index;
}

/* If one change conflicts, no change is applied, and the record of the last change is untouched. */
TEST(items, all_or_none)
{
    struct world w;
    struct changes c;
    Kluis__Store__ItemRecord *item = NULL;

    open_world(&w);
    CHECK_EQ(revision(&w), 0);
    begin(&c, "", 0);
    add(&c, KL_ITEM_PRINCIPAL, "one", 10, 0);
    add(&c, KL_ITEM_ROLE, "two", 11, 5); /* there is no item 5 */
    CHECK_EQ(world_apply(&w, &c.command), KL_CHANGED);
    CHECK_STATUS(kl_core_item(&w.view, NULL, kl_metadata_id(), KL_ITEM_PRINCIPAL, "one", &item),
                 KL_NOT_FOUND);
    CHECK_EQ(revision(&w), 0);
    begin(&c, "", 0);
    add(&c, KL_ITEM_PRINCIPAL, "one", 10, 0);
    add(&c, KL_ITEM_ROLE, "two", 11, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    CHECK_EQ(w.result->count, 2);
    CHECK_EQ(revision(&w), w.index);
    CHECK_OK(kl_core_item(&w.view, NULL, kl_metadata_id(), KL_ITEM_PRINCIPAL, "ONE", &item));
    CHECK_EQ(item->created_ms, w.now);
    kl_pb_wipe_free(&item->base, &kl_pb_allocator);
    begin(&c, "", 0);
    add(&c, KL_ITEM_PRINCIPAL, "one", 0, 10);
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    CHECK_STATUS(kl_core_item(&w.view, NULL, kl_metadata_id(), KL_ITEM_PRINCIPAL, "one", &item),
                 KL_NOT_FOUND);
    world_done(&w);
}

/* With `any`, a change replaces whichever item exists, and keeps its creation time. */
TEST(items, any)
{
    struct world w;
    struct changes c;
    Kluis__Store__ItemRecord *item = NULL;
    uint64_t made;

    open_world(&w);
    made = w.now;
    for (unsigned i = 0; i < 2; i++) {
        begin(&c, "vault", 2);
        add(&c, KL_ITEM_POLICIES, "", 20 + i, 0);
        c.change[0].any = true;
        CHECK_EQ(world_apply(&w, &c.command), KL_OK);
        w.now += 10;
    }
    CHECK_OK(kl_core_item(&w.view, NULL, id_of(2), KL_ITEM_POLICIES, "", &item));
    CHECK_EQ(item->created_ms, made);
    CHECK_EQ(item->updated_ms, made + 10);
    CHECK_EQ(revision(&w), 0); /* A vault's items do not change the metadata group's revision. */
    kl_pb_wipe_free(&item->base, &kl_pb_allocator);
    world_done(&w);
}

/* A change is refused for a wrong vault id or a wrong kind of owner, and a deleted vault accepts
 * only changes about purges. */
TEST(items, owners)
{
    struct world w;
    struct changes c;

    open_world(&w);
    begin(&c, "vault", 3);
    add(&c, KL_ITEM_POLICY, "p", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_VAULT_NOT_FOUND);
    begin(&c, "", 2);
    add(&c, KL_ITEM_PRINCIPAL, "p", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_INVALID_ARGUMENT);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_PRINCIPAL, "p", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_INVALID_ARGUMENT);
    begin(&c, "", 0);
    add(&c, KL_ITEM_POLICY, "p", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_INVALID_ARGUMENT);
    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_POLICY, "p", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_VAULT_NOT_FOUND);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_PURGE, "1/db", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    world_done(&w);
}

/* Item changes are refused below level 6, because older releases do not know the command. */
TEST(items, level)
{
    struct world w;
    struct changes c;

    world_init(&w);
    world_group(&w);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_5)), KL_OK);
    begin(&c, "", 0);
    add(&c, KL_ITEM_PRINCIPAL, "p", 10, 0);
    CHECK_EQ(kl_level_of(&c.command), KL_LEVEL_6);
    CHECK_EQ(world_apply(&w, &c.command), KL_UNIMPLEMENTED);
    world_done(&w);
}

/* A purge that names a deletion time does not affect another deletion, and the number of required
 * approvals never decreases. */
TEST(items, purges)
{
    struct world w;
    Kluis__Log__Command *purge;
    Kluis__Log__Command *update;

    open_world(&w);
    CHECK_EQ(world_apply(&w, object_set("vault", 2, "db", 5, 6)), KL_OK);
    CHECK_EQ(world_apply(&w, object_delete("vault", "db")), KL_OK);
    purge = object_purge("vault", "db");
    purge->object_purge->deleted_ms = w.now - 1;
    CHECK_EQ(world_apply(&w, purge), KL_CHANGED);
    purge = object_purge("vault", "db");
    purge->object_purge->deleted_ms = w.now;
    CHECK_EQ(world_apply(&w, purge), KL_OK);
    for (uint32_t n = 2; n != 0; n--) {
        update = vault_update("vault");
        update->vault_update->purge_approvals = n;
        CHECK_EQ(world_apply(&w, update), KL_OK);
        CHECK_EQ(w.result->vault->purge_approvals, 2);
    }
    update = vault_update("vault");
    update->vault_update->purge_approvals = KL_PURGE_APPROVALS_MAX + 1;
    CHECK_EQ(world_apply(&w, update), KL_INVALID_ARGUMENT);
    world_done(&w);
}

/* Checks that a command of more than `max` bytes is refused at the level, and not at the next. */
static void check_size_limit(uint32_t level, size_t max)
{
    const size_t value_len = max / 3 + 1;
    static const char *const names[] = {"one", "two", "three"};
    uint8_t *value = kl_calloc(1, value_len);
    struct world w;
    struct changes c;

    CHECK(value != NULL);
    world_init(&w);
    world_group(&w);
    begin(&c, "", 0);
    for (unsigned i = 0; i < 3; i++) {
        add(&c, KL_ITEM_ROLE, names[i], 10 + i, 0);
        c.item[i].value = (ProtobufCBinaryData){value_len, value};
    }
    CHECK_EQ(world_apply(&w, level_raise(level)), KL_OK);
    CHECK_EQ(world_apply(&w, &c.command), KL_INVALID_ARGUMENT);
    CHECK_EQ(world_apply(&w, level_raise(level + 1)), KL_OK);
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    kl_free(value);
    world_done(&w);
}

/* A command over the size limit of an earlier level is refused there, as released nodes refuse it. */
TEST(items, large_command_needs_a_level)
{
    check_size_limit(KL_LEVEL_10, KL_COMMAND_LEVEL_10_MAX);
    check_size_limit(KL_LEVEL_19, KL_COMMAND_LEVEL_19_MAX);
}

/* Switches the vault to RBAC, together with the changes. */
static enum kl_status update_with(struct world *w, struct changes *c, const char *if_match)
{
    Kluis__Log__Command *update = vault_update("vault");

    update->vault_update->set_role_based = update->vault_update->role_based = true;
    update->vault_update->if_match = (char *)(uintptr_t)if_match;
    update->vault_update->policies = &c->op;
    return world_apply(w, update);
}

/* An update changes the vault and its policies together, or neither of them. */
TEST(items, policies_of_an_update)
{
    struct world w;
    struct changes c;

    open_world(&w);
    CHECK_EQ(world_apply(&w, vault_create("other", 3)), KL_OK);
    begin(&c, "other", 3);
    add(&c, KL_ITEM_POLICY, "p", 10, 0);
    CHECK_EQ(update_with(&w, &c, ""), KL_VAULT_NOT_FOUND);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_POLICY, "p", 10, 0);
    CHECK_EQ(update_with(&w, &c, "outdated"), KL_CONDITION_FAILED);
    add(&c, KL_ITEM_POLICY, "q", 0, 5); /* there is no item 5 */
    CHECK_EQ(update_with(&w, &c, ""), KL_CHANGED);
    CHECK_EQ(world_apply(&w, vault_update("vault")), KL_OK);
    CHECK(!w.result->vault->role_based);

    c.op.n_changes = 1; /* This change requires that no earlier attempt has stored "p". */
    CHECK_EQ(update_with(&w, &c, ""), KL_OK);
    CHECK(w.result->vault->role_based);
    CHECK_EQ(update_with(&w, &c, ""), KL_CHANGED);
    world_done(&w);
}

/* Webhooks need level 15, a vault has a limited number of them, and the index lists each one. */
TEST(items, webhooks)
{
    struct world w;
    struct changes c;
    char name[16];

    world_init(&w);
    world_group(&w);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_14)), KL_OK);
    CHECK_EQ(world_apply(&w, vault_create("vault", 2)), KL_OK);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_WEBHOOK, "early", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_INVALID_ARGUMENT);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_15)), KL_OK);
    for (unsigned i = 0; i <= KL_WEBHOOKS_MAX; i++) {
        (void)snprintf(name, sizeof name, "hook%u", i);
        begin(&c, "vault", 2);
        add(&c, KL_ITEM_WEBHOOK, name, 10 + i, 0);
        CHECK_EQ(world_apply(&w, &c.command), i < KL_WEBHOOKS_MAX ? KL_OK : KL_CHANGED);
    }
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_WEBHOOK, "hook0", 10, 10); /* A full vault still advances its cursors. */
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    CHECK_EQ(world_count(&w, 'W'), KL_WEBHOOKS_MAX);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_WEBHOOK, "HOOK0", 0, 10);
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    CHECK_EQ(world_count(&w, 'W'), KL_WEBHOOKS_MAX - 1);
    begin(&c, "vault", 2);
    add(&c, KL_ITEM_WEBHOOK, "hook0", 10, 10); /* A late cursor does not bring a webhook back. */
    CHECK_EQ(world_apply(&w, &c.command), KL_CHANGED);
    world_done(&w);
}

/* Replicas of level 10 refuse this kind, so newer replicas must too until the level is raised. */
TEST(items, saved_key_needs_level_11)
{
    struct world w;
    struct changes c;

    world_init(&w);
    world_group(&w);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_10)), KL_OK);
    begin(&c, "", 0);
    add(&c, KL_ITEM_SAVED_KEY, "backup-key", 10, 0);
    CHECK_EQ(world_apply(&w, &c.command), KL_INVALID_ARGUMENT);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_11)), KL_OK);
    CHECK_EQ(world_apply(&w, &c.command), KL_OK);
    CHECK_EQ(revision(&w), 0);
    world_done(&w);
}
