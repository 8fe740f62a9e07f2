/*
 * Collects the records that the purges of vaults removed from the metadata group.
 *
 * After a purge, the cluster deletes the vault's role assignments and then releases its name. Those
 * deletions have no request id, unlike a client's, which tells them apart without comparing the
 * clocks of two groups. The deletion of a resource group removes assignments in the same way, but
 * ends with the deletion of the group's record while the vaults still have their names.
 */
#include "server/recover/withdrawals/comparison.h"

#include "server/core/entry.h"
#include "server/identity/authority.h"

#include <strings.h>

/* Returns the claim that a name has in `before`, or NULL if the restored state has another. */
static const Kluis__Store__ClaimRecord *
restored_claim(struct kl_state_pair *c, const struct kl_view *before, const char *name)
{
    Kluis__Store__ClaimRecord *claim = NULL;

    return kl_compare_found(c, kl_core_claim(before, &c->arena, name, &claim)) &&
                   kl_compare_has_claim(c, &c->metadata.then.view, name,
                                        kl_pb_view(claim->vault_id))
               ? claim
               : NULL;
}

/* Stores a record in c->released, or deletes it with NULL. */
static void collect(struct kl_state_pair *c, struct kl_key key, const ProtobufCMessage *record)
{
    struct kl_bytes packed = {};
    struct kl_batch batch;

    kl_batch_init(&batch, KL_BATCH_MAX);
    if (record == NULL) {
        kl_batch_del(&batch, kl_key_bytes(&key));
    } else if (kl_compare_ok(c, kl_arena_pack(&c->arena, record, &packed))) {
        kl_batch_put(&batch, kl_key_bytes(&key), packed);
    }
    if (kl_compare_ok(c, kl_batch_status(&batch))) {
        (void)kl_compare_ok(c, kl_kv_write(c->released.kv, &batch, false));
    }
    kl_batch_done(&batch);
}

static bool is_at_vault(const Kluis__Item__RoleAssignment *a, struct kl_realm *scope)
{
    const char *limit;

    return a != NULL && kl_realm_parse(a->scope, scope, &limit) == KL_OK &&
           scope->depth >= KL_AT_VAULT;
}

static void take_assignment(struct kl_state_pair *c, const struct kl_view *before, const char *name)
{
    struct kl_metadata_entry old = {};
    struct kl_realm scope;

    if (kl_compare_ok(c, kl_metadata_get(before, &c->arena, KL_ITEM_ASSIGNMENT, name, &old)) &&
        is_at_vault(old.value, &scope) && restored_claim(c, before, scope.vault) != NULL) {
        collect(c, kl_key_item(kl_metadata_id(), KL_ITEM_ASSIGNMENT, name), &old.record->base);
    }
}

struct deleted_group {
    struct kl_state_pair *c;
    const struct kl_view *before;
    const char *name; /* SUBSCRIPTION/NAME */
};

/* Forgets an assignment that the deletion of its resource group has removed. */
static bool forget_assignment(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const struct deleted_group *g = arg;
    struct kl_realm scope;
    char name[sizeof scope.subscription + sizeof scope.group];

    if (!is_at_vault(value, &scope)) {
        return true;
    }
    (void)snprintf(name, sizeof name, "%s/%s", scope.subscription, scope.group);
    if (strcasecmp(name, g->name) == 0 && restored_claim(g->c, g->before, scope.vault) != NULL) {
        collect(g->c, kl_key_item(kl_metadata_id(), KL_ITEM_ASSIGNMENT, record->name), NULL);
    }
    return g->c->st == KL_OK;
}

static void take_changes(struct kl_state_pair *c, const struct kl_view *before,
                         const Kluis__Log__Command *command)
{
    const struct kl_view released = kl_kv_view(&c->released);

    for (size_t i = 0; i < command->items_change->n_changes; i++) {
        const Kluis__Store__ItemRecord *item = command->items_change->changes[i]->item;

        if (item == NULL || item->item_id.len != 0) {
            continue;
        }
        if (item->kind == KL_ITEM_ASSIGNMENT && command->request_id.len == 0) {
            take_assignment(c, before, item->name);
        } else if (item->kind == KL_ITEM_RESOURCE_GROUP) {
            struct deleted_group group = {c, before, item->name};

            (void)kl_compare_ok(c, kl_item_scan(&released, kl_metadata_id(), KL_ITEM_ASSIGNMENT, "",
                                                forget_assignment, &group));
        }
    }
}

/* Returns true if the command releases the name of the only vault that is compared. */
static bool take_release(struct kl_state_pair *c, const struct kl_view *before,
                         const Kluis__Log__VaultRelease *op)
{
    const Kluis__Store__ClaimRecord *claim = restored_claim(c, before, op->name);

    if (claim == NULL || !kl_bytes_eq(kl_pb_view(claim->vault_id), kl_pb_view(op->vault_id))) {
        return false;
    }
    collect(c, kl_key_claim(claim->name), &claim->base);
    return c->vault != NULL && strcasecmp(c->vault, claim->name) == 0;
}

/* Returns true if no later command is needed. */
static bool take_command(struct kl_state_pair *c, const struct kl_view *before,
                         struct kl_bytes packed)
{
    Kluis__Log__Command *command = NULL;

    if ((!kl_command_is(packed, KLUIS__LOG__COMMAND__OP_VAULT_RELEASE) &&
         !kl_command_is(packed, KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE)) ||
        !kl_compare_ok(
            c, kl_arena_unpack(&c->arena, &kluis__log__command__descriptor, packed, &command))) {
        return false;
    }
    if (command->op_case == KLUIS__LOG__COMMAND__OP_VAULT_RELEASE) {
        return take_release(c, before, command->vault_release);
    }
    if (command->op_case == KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE) {
        take_changes(c, before, command);
    }
    return false;
}

static bool watch_releases(void *arg, const struct kl_view *before, struct kl_bytes bytes,
                           const struct kl_batch *)
{
    struct kl_state_pair *c = arg;
    const struct kl_arena_mark mark = kl_arena_mark(&c->arena);
    struct kl_entry entry = {};
    struct kl_bytes packed;
    bool done = !kl_compare_ok(c, kl_entry_parse(bytes, &entry));

    for (uint32_t i = 0; !done && i < entry.count; i++) {
        done = !kl_compare_ok(c, kl_entry_next(&entry, &packed)) || take_command(c, before, packed);
    }
    kl_arena_rewind(&c->arena, mark);
    return !done && c->st == KL_OK;
}

struct kl_view kl_compare_released(struct kl_state_pair *c)
{
    if (c->released.kv == NULL && kl_compare_ok(c, kl_kv_memory_new(&c->released.kv))) {
        kl_compare_watch(c, true, watch_releases);
    }
    return kl_kv_view(&c->released);
}
