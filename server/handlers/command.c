/* Plans proposals and remote calls, and decodes the results that the state machine returns. */
#include "server/handlers/parts.h"

#include "server/core/move/move.h"

#include <assert.h>

void kl_tag_list_fill(struct kl_tag_list *list, size_t n, Kluis__V1__Tag *const *tags)
{
    assert(n <= KL_VAULT_TAGS_MAX);
    for (size_t i = 0; i < n; i++) {
        list->tags[i] = (Kluis__Store__Tag)KLUIS__STORE__TAG__INIT;
        list->tags[i].key = tags[i]->key;
        list->tags[i].value = tags[i]->value;
        list->ptrs[i] = &list->tags[i];
    }
}

/* Works like kl_call_may_propose(), but is much cheaper at the newest level. */
static enum kl_status check_level(struct kl_call *call, const Kluis__Log__Command *command)
{
    uint32_t level = KL_LEVEL_1;

    if (kl_call_level(call, &level) == KL_OK && kl_level_with(command, level) == level) {
        return KL_OK;
    }
    return kl_call_may_propose(call, command);
}

enum kl_status kl_plan_propose(struct kl_call *call, Kluis__Log__Command *command, bool own,
                               kl_then_fn then, struct kl_plan *plan)
{
    struct kl_plan next = {
        .step = KL_STEP_PROPOSE, .command = KL_BUF(KL_COMMAND_MAX), .then = then};
    /* Only the main command needs the guard; other steps prepare it or clean up after it. */
    const bool guarded = !own && call->guard.vault != NULL;
    enum kl_status st = check_level(call, command);

    if (st != KL_OK) {
        return st;
    }
    /* Internal calls between nodes are not marked as writes and have no request id. */
    if (!own && kl_method_writes(call->route->method)) {
        command->request_id = kl_pb_data(kl_bytes_of(call->request_id, KL_ID_LEN));
        command->expires_ms = call->expires_ms;
        next.copy = KL_COPY_CHANGE;
    }
    st = kl_pb_pack(&command->base, &next.command);
    if (st == KL_OK && guarded) {
        st = kl_guard_attach(call, &next);
    }
    if (st == KL_OK && next.command.len > KL_COMMAND_LEVEL_19_MAX) {
        st = kl_call_needs_level(call, KL_LEVEL_20);
    }
    if (st != KL_OK) {
        kl_buf_wipe(&next.command);
        return st;
    }
    *plan = next;
    return KL_OK;
}

enum kl_status kl_command_add_copy(struct kl_call *call, ProtobufCBinaryData copy,
                                   Kluis__Log__Command *command)
{
    uint32_t level = KL_LEVEL_1;

    if (copy.len == 0 || kl_call_level(call, &level) != KL_OK || level < KL_LEVEL_20) {
        return KL_OK;
    }
    return kl_arena_unpack(call->arena, &kluis__log__audit_copy__descriptor, kl_pb_view(copy),
                           &command->audit);
}

enum kl_status kl_plan_remote(const struct kl_method *method, uint16_t group,
                              const ProtobufCMessage *request, kl_then_fn then,
                              struct kl_plan *plan)
{
    struct kl_buf packed = KL_BUF(KL_CLIENT_REQUEST_MAX);
    enum kl_status st = kl_pb_pack(request, &packed);

    if (st != KL_OK) {
        kl_buf_wipe(&packed);
        return st;
    }
    *plan = (struct kl_plan){
        .step = KL_STEP_REMOTE,
        .command = packed,
        .method = method,
        .group = group,
        .then = then,
    };
    return KL_OK;
}

enum kl_status kl_result_open(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              Kluis__Log__CommandResult **out)
{
    Kluis__Log__CommandResult *result;
    enum kl_status st;

    if (status != KL_OK) {
        return status;
    }
    result = kluis__log__command_result__unpack(&call->arena->allocator, packed.len, packed.ptr);
    if (result == NULL) {
        return KL_NO_MEMORY;
    }
    /* An unknown status number becomes KL_INTERNAL. */
    st = kl_status_info((enum kl_status)result->status)->status;
    if (st == KL_OK) {
        *out = result;
        return KL_OK;
    }
    if (st == KL_NOT_FOUND && result->field != NULL && strcmp(result->field, "version") == 0) {
        st = kl_call_reason(call, KL_REASON_VERSION_NOT_FOUND,
                            kl_call_field(call, st, "version", "no such version of this object"));
    } else if (st == KL_CONDITION_FAILED) {
        st = kl_call_field(call, st, result->field, KL_CHANGED_SINCE_READ);
    } else if (result->field != NULL && strcmp(result->field, KL_MOVE_FIELD_MOVING) == 0) {
        st = kl_call_field(call, st, "vault",
                           "the vault is being moved; wait with kluis vault move-status --wait, or "
                           "cancel the move");
    } else if (result->field != NULL && result->field[0] != 0) {
        st = kl_call_field(call, st, result->field, kl_status_info(st)->text);
    }
    return st;
}

enum kl_status kl_result_status(struct kl_call *call, enum kl_status status, struct kl_bytes packed)
{
    Kluis__Log__CommandResult *result = NULL;

    return kl_result_open(call, status, packed, &result);
}

enum kl_status kl_answer_done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    return kl_response(call) == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kl_status kl_result_stored(struct kl_call *call, struct kl_buf *out)
{
    Kluis__Store__RequestRecord *record = NULL;
    enum kl_status st = !kl_method_writes(call->route->method)
                            ? KL_NOT_FOUND
                            : kl_core_request(&call->read->view, call->arena,
                                              kl_bytes_of(call->request_id, KL_ID_LEN), &record);

    return st == KL_OK ? kl_buf_put(out, record->result.data, record->result.len) : st;
}
