/* Builds protobuf responses and converts stored vault records to API messages. */
#include "server/handlers/parts.h"

#include "server/handlers/vaults/firewall.h"

#include <assert.h>

enum kl_status kl_id_text(struct kl_arena *arena, ProtobufCBinaryData id, char **out)
{
    char text[KL_ID_HEX_LEN + 1];

    if (id.len != 0 && id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    kl_hex_encode(id.data, id.len, text);
    *out = kl_arena_text(arena, text);
    return KL_OK;
}

Kluis__V1__Tag **kl_tag_messages(struct kl_arena *arena, size_t n, Kluis__Store__Tag *const *from,
                                 size_t *n_out)
{
    Kluis__V1__Tag **tags = kl_arena_messages(arena, &kluis__v1__tag__descriptor, n);

    *n_out = tags == NULL ? 0 : n;
    for (size_t i = 0; tags != NULL && i < n; i++) {
        tags[i]->key = kl_arena_text(arena, from[i]->key);
        tags[i]->value = kl_arena_text(arena, from[i]->value);
    }
    return tags;
}

void *kl_response(struct kl_call *call)
{
    if (call->response == NULL) {
        call->response = kl_arena_message(call->arena, call->route->method->response);
    }
    return call->response;
}

enum kl_status kl_respond(struct kl_call *call, const char *field, void *message)
{
    ProtobufCMessage *response = kl_response(call);
    const ProtobufCFieldDescriptor *f =
        protobuf_c_message_descriptor_get_field_by_name(call->route->method->response, field);

    if (response == NULL || message == NULL) {
        return KL_NO_MEMORY;
    }
    assert(f != NULL && f->type == PROTOBUF_C_TYPE_MESSAGE &&
           f->label != PROTOBUF_C_LABEL_REPEATED &&
           ((ProtobufCMessage *)message)->descriptor == f->descriptor);
    memcpy((uint8_t *)response + f->offset, &message, sizeof message);
    return KL_OK;
}

enum kl_status kl_answer_ok(struct kl_call *call, struct kl_plan *plan)
{
    plan->step = KL_STEP_REPLY;
    return kl_response(call) == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kl_status kl_answer_relayed(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    plan->step = KL_STEP_REPLY;
    return status == KL_OK ? kl_arena_unpack(call->arena, call->route->method->response, packed,
                                             &call->response)
                           : status;
}

static enum kl_status fill_schedule(struct kl_arena *arena, const Kluis__Store__VaultRecord *r,
                                    Kluis__V1__Vault *v)
{
    v->backup = kl_arena_message(arena, &kluis__v1__backup_schedule__descriptor);
    if (v->backup == NULL) {
        return KL_NO_MEMORY;
    }
    v->backup->every_s = r->backup->every_s;
    v->backup->first_s = r->backup->first_s;
    v->backup->keep = r->backup->keep;
    v->backup->next_ms = r->backup_due_ms;
    v->backup->failed_ms = r->backup_failed_ms;
    v->backup->failure = kl_arena_text(arena, r->backup_failure);
    return KL_OK;
}

static void fill_author(struct kl_arena *arena, const Kluis__Store__Author *author, char **name,
                        char **type)
{
    if (author != NULL) {
        *name = kl_arena_text(arena, author->name);
        *type = kl_arena_text(arena, author->user ? "User" : "Application");
    }
}

enum kl_status kl_vault_message(struct kl_arena *arena, const Kluis__Store__VaultRecord *r,
                                Kluis__V1__Vault **out)
{
    Kluis__V1__Vault *v = kl_arena_message(arena, &kluis__v1__vault__descriptor);
    enum kl_status st = v == NULL ? KL_NO_MEMORY : kl_id_text(arena, r->vault_id, &v->id);

    st = st == KL_OK ? kl_firewall_show(arena, r, v) : st;
    st = st == KL_OK && r->backup != NULL ? fill_schedule(arena, r, v) : st;
    if (st != KL_OK) {
        return st;
    }
    v->name = kl_arena_text(arena, r->name);
    v->subscription = kl_arena_text(arena, r->subscription);
    v->resource_group = kl_arena_text(arena, r->resource_group);
    v->location = kl_arena_text(arena, r->location);
    v->tags = kl_tag_messages(arena, r->n_tags, r->tags, &v->n_tags);
    v->written = kl_tag_messages(arena, r->n_written, r->written, &v->n_written);
    fill_author(arena, r->created_by, &v->created_by, &v->created_by_type);
    fill_author(arena, r->updated_by, &v->updated_by, &v->updated_by_type);
    v->retention_days = r->retention_days;
    v->purge_protection = r->purge_protection;
    v->role_based = r->role_based;
    v->purge_approvals = r->purge_approvals;
    v->created_ms = r->created_ms;
    v->updated_ms = r->updated_ms;
    v->deleted_ms = r->deleted_ms;
    v->scheduled_purge_ms = r->purge_ms;
    v->last_backup_ms = r->backup_ms;
    v->restore_left_out = r->restore_left_out;
    v->version_deletion = r->version_deletion;
    *out = v;
    return KL_OK;
}

enum kl_status kl_read_vault(struct kl_call *call, const char *name, enum kl_want want,
                             Kluis__Store__VaultRecord **out)
{
    enum kl_status st;

    if (call->vault != NULL && call->vault->deleted_ms == 0 && want != KL_WANT_DELETED &&
        strcmp(call->vault->name, name) == 0) {
        *out = call->vault;
        return KL_OK;
    }
    st = kl_core_vault(&call->read->view, call->arena, name, want, out);
    return st == KL_VAULT_NOT_FOUND
               ? kl_call_field(call, st, call->route->key_field,
                               want == KL_WANT_DELETED ? "no deleted vault has this name"
                                                       : "no vault has this name")
               : st;
}

const char *kl_kind_name(uint32_t kind)
{
    static const char *const names[] = {"vault", "secret", "key", "certificate"};

    return kind < sizeof names / sizeof names[0] ? names[kind] : "";
}
