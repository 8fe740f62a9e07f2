/* Records the vault state that authorized a write and attaches it to the command as a guard. */
#include "server/handlers/guards.h"

#include "server/handlers/parts.h"
#include "server/identity/authority.h"

#include <assert.h>

static struct kl_guard_id id_from(struct kl_bytes bytes)
{
    struct kl_guard_id id = {.present = bytes.len == KL_ID_LEN};

    if (id.present) {
        memcpy(id.bytes, bytes.ptr, KL_ID_LEN);
    }
    return id;
}

static struct kl_bytes id_bytes(const struct kl_guard_id *id)
{
    return kl_bytes_of(id->bytes, id->present ? KL_ID_LEN : 0);
}

static enum kl_status note_item(struct kl_call *call, const struct kl_view *view,
                                const Kluis__Store__VaultRecord *vault, enum kl_item_kind kind,
                                const char *name)
{
    struct kl_write_guard *guard = &call->guard;
    Kluis__Store__ItemRecord *record = NULL;
    enum kl_status st =
        kl_core_item(view, call->arena, kl_pb_view(vault->vault_id), kind, name, &record);

    assert(guard->items_n < KL_GUARD_ITEMS_MAX);
    guard->items[guard->items_n].kind = kind;
    guard->items[guard->items_n].name = name;
    if (st == KL_OK) {
        guard->items[guard->items_n].id = id_from(kl_pb_view(record->item_id));
    }
    guard->items_n++;
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_guard_note(struct kl_call *call, const struct kl_view *view, const char *name,
                             const Kluis__Store__VaultRecord *vault)
{
    struct kl_write_guard *guard = &call->guard;

    if (!kl_method_writes(call->route->method) || (vault == NULL && guard->vault != NULL)) {
        return KL_OK;
    }
    /* A call that is planned again keeps its original roles. They applied to the earlier vault, so
     * the call must not continue in a new vault of the same name. */
    if (vault != NULL && guard->vault_id.present &&
        !kl_bytes_eq(id_bytes(&guard->vault_id), kl_vault_claim_id(vault))) {
        return kl_call_field(
            call, KL_VAULT_NOT_FOUND, call->route->key_field,
            "the vault was purged during the call; another vault has its name now");
    }
    *guard = (struct kl_write_guard){.vault = name};
    if (vault == NULL) {
        return KL_OK;
    }
    /* Restoring a vault does not change its claim id. */
    guard->vault_id = id_from(kl_vault_claim_id(vault));
    guard->role_based = vault->role_based;
    guard->purge_approvals = vault->purge_approvals;
    if (call->who == NULL || vault->role_based || !kl_permission_is_data(call->route->permission)) {
        return KL_OK;
    }
    /* The policy of any of the caller's groups may allow the write. The revision covers them all. */
    return call->who->groups_n == 0 ? note_item(call, view, vault, KL_ITEM_POLICY, call->who->id)
                                    : note_item(call, view, vault, KL_ITEM_POLICIES, "");
}

enum kl_status kl_guard_policies(struct kl_call *call)
{
    const struct kl_view *view = &call->read->view;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_core_vault(view, call->arena, call->guard.vault, KL_WANT_ANY, &vault);

    return st == KL_OK ? note_item(call, view, vault, KL_ITEM_POLICIES, "") : st;
}

void kl_guard_object(struct kl_call *call, struct kl_bytes object_id)
{
    call->guard.object_id = id_from(object_id);
}

/* Plans the call again if apply has refused its guard, and otherwise lets the handler continue. */
static enum kl_status guard_checked(struct kl_call *call, enum kl_status status,
                                    struct kl_bytes packed, struct kl_plan *plan)
{
    Kluis__Log__CommandResult *result = NULL;

    if (status == KL_OK &&
        kl_arena_unpack(call->arena, &kluis__log__command_result__descriptor, packed, &result) ==
            KL_OK &&
        result->status == KL_CHANGED && strcmp(result->field, "guard") == 0) {
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    return call->guard.then(call, status, packed, plan);
}

/* Appends a Command that holds only the guard. Protobuf merges messages that follow each other. */
static enum kl_status append_guard(const struct kl_write_guard *from, struct kl_buf *packed)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Guard guard = KLUIS__LOG__GUARD__INIT;
    Kluis__Log__Guard__Item items[KL_GUARD_ITEMS_MAX];
    Kluis__Log__Guard__Item *list[KL_GUARD_ITEMS_MAX];

    for (size_t i = 0; i < from->items_n; i++) {
        items[i] = (Kluis__Log__Guard__Item)KLUIS__LOG__GUARD__ITEM__INIT;
        items[i].kind = from->items[i].kind;
        items[i].name = kl_pb_text(from->items[i].name);
        items[i].item_id = kl_pb_data(id_bytes(&from->items[i].id));
        list[i] = &items[i];
    }
    guard.vault = kl_pb_text(from->vault);
    guard.vault_id = kl_pb_data(id_bytes(&from->vault_id));
    guard.role_based = from->role_based;
    guard.purge_approvals = from->purge_approvals;
    guard.object_id = kl_pb_data(id_bytes(&from->object_id));
    guard.items = list;
    guard.n_items = from->items_n;
    command.guard = &guard;
    return kl_pb_pack(&command.base, packed);
}

enum kl_status kl_guard_attach(struct kl_call *call, struct kl_plan *plan)
{
    call->guard.then = plan->then;
    plan->then = guard_checked;
    return append_guard(&call->guard, &plan->command);
}
