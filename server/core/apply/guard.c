/* Checks a command's Guard, which describes the vault state that its authorization relied on. */
#include "server/core/apply/guard.h"

#include "server/core/core.h"

#include "item.pb-c.h"

static const ProtobufCBinaryData no_id = {0, NULL};

static enum kl_status refuse_changed(struct kl_outcome *out)
{
    return kl_refuse(out, KL_CHANGED, "guard");
}

/* Finds the live or deleted vault of that name. Leaves *vault NULL if there is none. */
static enum kl_status find_vault(struct kl_txn *txn, const char *name,
                                 const Kluis__Store__VaultRecord **vault)
{
    enum kl_status st = kl_vault_name_check(name, NULL) == KL_OK
                            ? kl_txn_vault(txn, kl_key_vault(name), vault)
                            : KL_NOT_FOUND;

    if (st == KL_OK && !kl_is_id((*vault)->vault_id)) {
        return KL_CORRUPT;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_guard_check_item(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                   const Kluis__Log__Guard__Item *seen, struct kl_outcome *out)
{
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st;

    if (!kl_item_name_valid(false, seen->kind, seen->name)) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "guard");
    }
    st = kl_txn_load(txn, kl_key_item(kl_pb_bytes(vault->vault_id), seen->kind, seen->name),
                     &kluis__store__item_record__descriptor, &item);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    return kl_pb_eq(st == KL_OK ? item->item_id : no_id, seen->item_id) ? KL_OK
                                                                        : refuse_changed(out);
}

struct key_search {
    uint64_t fingerprint;
    bool found;
    bool no_memory;
};

static bool search_crls(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct key_search *s = arg;
    const Kluis__Item__Crls *crls;
    struct kl_arena arena;

    kl_arena_init(&arena);
    crls = kluis__item__crls__unpack(&arena.allocator, item->value.len, item->value.data);
    for (size_t i = 0; crls != NULL && i < crls->n_compromised; i++) {
        s->found = s->found || crls->compromised[i] == s->fingerprint;
    }
    s->no_memory = arena.no_memory;
    kl_arena_done(&arena);
    return !s->found && !s->no_memory;
}

enum kl_status kl_guard_check_key(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                  uint64_t fingerprint, struct kl_outcome *out)
{
    struct key_search s = {.fingerprint = fingerprint};
    struct kl_view view;
    enum kl_status st = kl_txn_view(txn, &view);

    if (st != KL_OK) {
        return st;
    }
    st = kl_core_items(&view, kl_pb_bytes(vault->vault_id), KL_ITEM_CRL, "", search_crls, &s);
    if (st != KL_OK || s.no_memory) {
        return s.no_memory ? KL_NO_MEMORY : st;
    }
    return s.found ? kl_refuse(out, KL_CHANGED, NULL) : KL_OK;
}

/* Checks that the name still belongs to the object whose purge was planned. */
static enum kl_status check_purged_object(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                          struct kl_outcome *out)
{
    const Kluis__Log__ObjectPurge *op = cmd->object_purge;
    struct kl_target t;
    enum kl_status st = kl_find_object(txn, op->kind, op->vault, op->name, true, &t, out);

    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    return kl_pb_eq(t.object->object_id, cmd->guard->object_id) ? KL_OK : refuse_changed(out);
}

static enum kl_status check_state(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out)
{
    const Kluis__Log__Guard *guard = cmd->guard;
    const Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = find_vault(txn, guard->vault, &vault);

    if (st != KL_OK) {
        return st;
    }
    if (vault == NULL) {
        return kl_refuse(out, KL_VAULT_NOT_FOUND, NULL);
    }
    if (!kl_bytes_eq(kl_vault_claim_id(vault), kl_pb_bytes(guard->vault_id)) ||
        !vault->role_based != !guard->role_based ||
        vault->purge_approvals != guard->purge_approvals) {
        return refuse_changed(out);
    }
    for (size_t i = 0; i < guard->n_items && st == KL_OK && out->status == KL_OK; i++) {
        st = kl_guard_check_item(txn, vault, guard->items[i], out);
    }
    if (st == KL_OK && out->status == KL_OK && guard->object_id.len != 0 &&
        cmd->op_case == KLUIS__LOG__COMMAND__OP_OBJECT_PURGE) {
        st = check_purged_object(txn, cmd, out);
    }
    return st;
}

/* Returns the name of the vault that a client's purge command addresses, or NULL for any other
 * command. */
static const char *purged_in(const Kluis__Log__Command *cmd, uint64_t *deleted_ms)
{
    switch (cmd->op_case) {
    case KLUIS__LOG__COMMAND__OP_OBJECT_PURGE:
        *deleted_ms = cmd->object_purge->deleted_ms;
        return cmd->object_purge->vault;
    case KLUIS__LOG__COMMAND__OP_VERSION_PURGE:
        *deleted_ms = cmd->version_purge->deleted_ms;
        return cmd->version_purge->vault;
    case KLUIS__LOG__COMMAND__OP_VAULT_PURGE:
        *deleted_ms = cmd->vault_purge->deleted_ms;
        return cmd->vault_purge->name;
    default:
        return NULL;
    }
}

enum kl_status kl_guard_check(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                              struct kl_outcome *out)
{
    const Kluis__Store__VaultRecord *vault = NULL;
    uint64_t deleted_ms = 0;
    const char *name = purged_in(cmd, &deleted_ms);

    if (name != NULL && (cmd->guard == NULL || deleted_ms == 0)) {
        const enum kl_status st = find_vault(txn, name, &vault);

        if (st != KL_OK) {
            return st;
        }
        if (vault != NULL && vault->purge_approvals != 0) {
            return refuse_changed(out);
        }
    }
    return cmd->guard == NULL ? KL_OK : check_state(txn, cmd, out);
}
