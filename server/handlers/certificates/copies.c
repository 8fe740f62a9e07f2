/* Finds the copies of a certificate authority that lack a revocation; see copies.h. */
#include "server/handlers/certificates/copies.h"

#include "server/core/move/departed.h"
#include "server/handlers/backup/backups.h"
#include "server/handlers/certificates/authority.h"

#include <stdio.h>
#include <strings.h>

enum { PATIENCE_US = 5000000 }; /* The revocation is in effect, so its reply must not wait long. */

/* ---- the search in one group ---- */

struct search {
    struct kl_call *call;
    const Kluis__V1__FindCopyRequest *request;
    char found[KL_VAULT_NAME_MAX + 1];
    enum kl_status st;
};

static bool shares_key(const struct kl_crls *a, ProtobufCBinaryData key_ids)
{
    for (size_t i = 0; i < a->keys_n; i++) {
        if (memmem(key_ids.data, key_ids.len, a->keys[i].id, KL_CRL_KEY_ID_LEN) != NULL) {
            return true;
        }
    }
    return false;
}

/* Returns KL_NOT_FOUND unless the vault has a copy that lacks the entry. */
static enum kl_status search_vault(const struct search *s, const Kluis__Store__VaultRecord *vault)
{
    const Kluis__V1__FindCopyRequest *req = s->request;
    const struct kl_view *view = &s->call->read->view;
    const struct kl_bytes id = kl_pb_view(vault->vault_id);
    struct kl_arena *arena = s->call->arena;
    struct kl_crls a = {.call = s->call, .name = req->name};
    const struct kl_revoked *there;
    enum kl_status st =
        kl_core_object(view, arena, id, KL_KIND_CERTIFICATE, a.name, KL_WANT_LIVE, &a.object);

    if (st != KL_OK || !kl_is_ca(a.object) || a.object->created_ms != req->created_ms) {
        return st == KL_OK ? KL_NOT_FOUND : st;
    }
    st = kl_core_item(view, arena, id, KL_ITEM_CRL, a.name, &a.item.record);
    st = st == KL_OK ? kl_item_unpack(arena, a.item.record, &a.item.value) : st;
    st = st == KL_OK || st == KL_NOT_FOUND ? kl_crls_read_keys(&a) : st;
    st = st == KL_OK ? kl_crls_merge(&a) : st;
    if (st != KL_OK || !shares_key(&a, req->key_ids)) {
        return st == KL_OK ? KL_NOT_FOUND : st;
    }
    there = kl_crls_find(&a, req->serial.data);
    return there == NULL || (req->compromised && there->entry.reason != KL_CRL_KEY_COMPROMISE)
               ? KL_OK
               : KL_NOT_FOUND;
}

static bool visit_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct search *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(s->call->arena);

    if (s->st != KL_NOT_FOUND) {
        return false;
    }
    if (vault->deleted_ms != 0 || kl_restore_is_rehearsal(vault) ||
        strcasecmp(vault->name, s->request->vault) == 0 ||
        strcasecmp(vault->subscription, s->request->subscription) != 0) {
        return true;
    }
    s->st = search_vault(s, vault);
    kl_arena_rewind(s->call->arena, mark);
    if (s->st == KL_OK) {
        (void)snprintf(s->found, sizeof s->found, "%s", vault->name);
    }
    return s->st == KL_NOT_FOUND;
}

enum kl_status kl_plan_internal_find_copy(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__FindCopyResponse *r = kl_response(call);
    struct search s = {.call = call, .request = (const void *)call->request, .st = KL_NOT_FOUND};
    const struct kl_departed departed = {call->read->view, kl_group_id(call->group),
                                         s.request->since_ms};
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_field_object(call, s.request->vault, s.request->name);

    if (st != KL_OK) {
        return st;
    }
    if (s.request->serial.len != KL_SERIAL_LEN || s.request->key_ids.len == 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "serial",
                             "the request needs a serial number of 16 bytes and a key id");
    }
    st = kl_departed_search(&departed, false, visit_vault, &s);
    st = st == KL_OK && s.st != KL_NOT_FOUND ? s.st : st;
    r->vault = kl_arena_text(call->arena, s.found);
    return st == KL_OK ? kl_answer_ok(call, plan) : st;
}

/* ---- asking all groups ---- */

struct copies {
    Kluis__V1__FindCopyRequest ask; /* `group` is the one that was asked last. */
    char subscription[KL_UUID_LEN + 1];
    uint8_t key_ids[KL_CRL_KEYS_MAX][KL_CRL_KEY_ID_LEN];
    uint8_t serial[KL_SERIAL_LEN];
    uint32_t level;
    uint64_t give_up_us;
};

enum kl_status kl_copies_begin(struct kl_call *call)
{
    call->state = kl_arena_alloc(call->arena, sizeof(struct copies));
    return call->state == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kl_status kl_copies_describe(const struct kl_crls *ca, const struct kl_crl_entry *entry)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)ca->call->request;
    struct copies *c = ca->call->state;

    (void)snprintf(c->subscription, sizeof c->subscription, "%s", ca->item.vault->subscription);
    memcpy(c->serial, entry->serial, KL_SERIAL_LEN);
    for (size_t i = 0; i < ca->keys_n; i++) {
        memcpy(c->key_ids[i], ca->keys[i].id, KL_CRL_KEY_ID_LEN);
    }
    kluis__v1__find_copy_request__init(&c->ask);
    c->ask.subscription = c->subscription;
    c->ask.vault = req->vault;
    c->ask.name = req->name;
    c->ask.created_ms = ca->object->created_ms;
    c->ask.key_ids = kl_pb_data(kl_bytes_of(c->key_ids, ca->keys_n * KL_CRL_KEY_ID_LEN));
    c->ask.serial = kl_pb_data(kl_bytes_of(c->serial, KL_SERIAL_LEN));
    c->ask.compromised = entry->reason == KL_CRL_KEY_COMPROMISE;
    c->ask.since_ms = kl_clock_wall_ms(ca->call->clock);
    return kl_call_level(ca->call, &c->level);
}

static enum kl_status answered(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    Kluis__V1__CertificateRevokeResponse *r = (void *)call->response;
    Kluis__V1__FindCopyResponse *answer = NULL;
    const enum kl_status st =
        status == KL_OK ? kl_arena_unpack(call->arena, &kluis__v1__find_copy_response__descriptor,
                                          packed, &answer)
                        : status;

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        r->copies_unknown = true;
        return KL_OK;
    }
    r->copy_vault = answer->vault;
    return answer->vault[0] == '\0' ? kl_copies_plan(call, plan) : KL_OK;
}

enum kl_status kl_copies_plan(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    struct copies *c = call->state;

    if (c->ask.group == 0) {
        const uint64_t now_us = call->clock->mono_us(call->clock->ctx);
        const uint64_t half_us = now_us / 2 + call->deadline_us / 2;

        c->give_up_us = half_us < now_us + PATIENCE_US ? half_us : now_us + PATIENCE_US;
    }
    for (uint16_t group = kl_node_group_after(node, (uint16_t)c->ask.group);
         c->level >= KL_LEVEL_20 && group != 0; group = kl_node_group_after(node, group)) {
        if (strcmp(node->placement(node->ctx, group).geography,
                   kl_call_placement(call).geography) == 0) {
            enum kl_status st;

            c->ask.group = group;
            st = kl_plan_remote(KL_RPC(Internal, FindCopy), group, &c->ask.base, answered, plan);
            plan->give_up_us = c->give_up_us;
            return st;
        }
    }
    return KL_OK;
}
