/*
 * Handles the calls that the source and the target of a vault move receive: the check that the
 * vault can move, and the steps of the move.
 */
#include "server/handlers/moves/moves.h"

#include "server/core/move/move.h"
#include "server/core/records/store_keys.h"
#include "server/core/records/wrapped.h"
#include "server/crypto/pkey/held.h"
#include "server/handlers/keys/keys.h"
#include "server/moves/driver.h"
#include "server/moves/plan.h"
#include "server/moves/step.h"

#include <stdio.h>

/* A move leaves this much free on the disk of the target's leader, for the vaults that are there. */
enum { FREE_MIN_MIB = 64 };

static bool lacks_space(const struct kl_node_view *node)
{
    return node->free_bytes != NULL && node->free_bytes(node->ctx) >> 20 < FREE_MIN_MIB;
}

/* ---- MoveStep ---- */

static enum kl_status carry_out(struct kl_call *call, enum kl_status status,
                                struct kl_move_step_plan *next, struct kl_plan *plan);

static enum kl_status after_step(struct kl_call *call, enum kl_move_step_next done,
                                 enum kl_status status, struct kl_bytes result,
                                 struct kl_plan *plan)
{
    struct kl_move_step_plan next;

    return status != KL_OK
               ? status
               : carry_out(call, kl_move_step_continue(done, result, &next), &next, plan);
}

static enum kl_status proposed(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                               struct kl_plan *plan)
{
    return after_step(call, KL_MOVE_STEP_PROPOSE, status, result, plan);
}

static enum kl_status fetched(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                              struct kl_plan *plan)
{
    return after_step(call, KL_MOVE_STEP_CALL, status, result, plan);
}

/* Converts *next into the dispatcher's plan if `status` is KL_OK, and consumes it. */
static enum kl_status carry_out(struct kl_call *call, enum kl_status status,
                                struct kl_move_step_plan *next, struct kl_plan *plan)
{
    const bool calls = next->next == KL_MOVE_STEP_CALL;

    if (status == KL_OK && next->next != KL_MOVE_STEP_REPLY) {
        *plan = (struct kl_plan){.step = calls ? KL_STEP_REMOTE : KL_STEP_PROPOSE,
                                 .command = next->bytes,
                                 .method = KL_MOVE_STEP_METHOD,
                                 .group = next->group,
                                 .then = calls ? fetched : proposed};
        return KL_OK;
    }
    status = kl_answer_relayed(call, status, kl_buf_bytes(&next->bytes), plan);
    kl_buf_wipe(&next->bytes);
    return status;
}

enum kl_status kl_plan_internal_move_step(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveStepRequest *req = (const void *)call->request;
    struct kl_move_step_plan next;

    if (kl_group_id(call->group) == 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "group", "group 0 holds no vaults");
    }
    if (req->source != 0 && lacks_space(call->node)) {
        return KL_NO_SPACE;
    }
    return carry_out(call, kl_move_step_begin(req, &call->read->view, &next), &next, plan);
}

/* ---- MoveCheck in the source ---- */

/* The search for an HSM key. One key is enough, because a region has only one wrap key. */
struct sample {
    struct kl_call *call;
    char key[KL_OBJECT_NAME_MAX + 1];
    struct kl_buf object_record, version_record;
    uint64_t created_ms;
    enum kl_status st;
};

/* Keeps the newest HSM version of the key. */
static bool visit_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct sample *s = arg;
    const Kluis__Store__VersionMeta *meta = version->meta;

    if (meta->key != NULL && meta->key->hsm && meta->attributes->created_ms >= s->created_ms) {
        s->created_ms = meta->attributes->created_ms;
        s->st = kl_move_pack(&version->base, &s->version_record);
    }
    return s->st == KL_OK;
}

static bool visit_deleted_version(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                                  const Kluis__Store__VersionRecord *version)
{
    (void)deleted;
    return version == NULL || visit_version(arg, version);
}

static bool visit_key(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct sample *s = arg;
    const struct kl_view *view = &s->call->read->view;
    const struct kl_bytes id = kl_pb_view(object->object_id);
    enum kl_status st = kl_call_awaited(s->call);

    st = st == KL_OK ? kl_core_versions(view, id, kl_bytes_of(NULL, 0), visit_version, s) : st;
    if (st == KL_OK && s->st == KL_OK && object->versions_apart) {
        st = kl_core_versions_deleted(view, id, kl_bytes_of(NULL, 0), visit_deleted_version, s);
    }
    s->st = st == KL_OK ? s->st : st;
    if (s->st == KL_OK && s->version_record.len != 0) {
        (void)snprintf(s->key, sizeof s->key, "%s", name);
        s->st = kl_move_pack(&object->base, &s->object_record);
    }
    return s->st == KL_OK && s->key[0] == '\0';
}

static enum kl_status ask_target(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 struct kl_plan *plan)
{
    const Kluis__V1__MoveCheckRequest *req = (const void *)call->request;
    Kluis__V1__MoveCheckRequest ask = KLUIS__V1__MOVE_CHECK_REQUEST__INIT;
    Kluis__Store__VaultRecord keyed = KLUIS__STORE__VAULT_RECORD__INIT;
    struct kl_bytes vault_record = {NULL, 0};
    struct sample s = {.call = call,
                       .object_record = KL_BUF(KL_RECORD_MAX),
                       .version_record = KL_BUF(KL_RECORD_MAX)};
    enum kl_status st = KL_OK;

    for (int i = 0; st == KL_OK && i < 2 && s.key[0] == '\0'; i++) {
        st = kl_core_objects(&call->read->view, kl_pb_view(vault->vault_id), KL_KIND_KEY,
                             i == 0 ? KL_WANT_LIVE : KL_WANT_DELETED, "", visit_key, &s);
        st = st == KL_OK ? s.st : st;
    }
    if (st == KL_OK && s.key[0] != '\0') {
        keyed.vault_id = vault->vault_id;
        keyed.wrapped_key = vault->wrapped_key;
        st = kl_arena_pack(call->arena, &keyed.base, &vault_record);
    }
    ask.group = req->target;
    ask.vault = req->vault;
    ask.key = s.key;
    ask.vault_record = kl_pb_data(vault_record);
    ask.object_record = kl_pb_data(kl_buf_bytes(&s.object_record));
    ask.version_record = kl_pb_data(kl_buf_bytes(&s.version_record));
    if (st == KL_OK) {
        st = kl_plan_remote(KL_MOVE_CHECK_METHOD, (uint16_t)req->target, &ask.base,
                            kl_answer_relayed, plan);
    }
    kl_buf_wipe(&s.object_record);
    kl_buf_wipe(&s.version_record);
    return st;
}

/* Sets *failure if a restore or a rotation of the vault is in progress. The first step of the move
 * checks this again. */
static enum kl_status find_obstacle(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                    const char **failure)
{
    const struct kl_view *view = &call->read->view;
    Kluis__Store__StagedVaultRecord *staged = NULL;
    Kluis__Store__RekeyRecord *rekey = NULL;
    enum kl_status st =
        kl_core_staged_vault(view, call->arena, kl_pb_view(vault->vault_id), &staged);

    if (st == KL_OK && staged->not_before_ms > call->time_ms) {
        *failure = KL_MOVE_FAILED_RESTORE;
    } else if (st == KL_OK || st == KL_NOT_FOUND) {
        st = kl_core_rekey(view, kl_pb_view(vault->vault_id), &rekey);
        st = st == KL_OK ? kl_arena_adopt(call->arena, rekey) : st;
        *failure = st == KL_OK ? KL_MOVE_FAILED_ROTATION : NULL;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status check_source(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveCheckRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    const char *failure = NULL;
    enum kl_status st =
        kl_core_vault(&call->read->view, call->arena, req->vault, KL_WANT_ANY, &vault);

    if (st == KL_VAULT_NOT_FOUND) {
        return kl_move_refuse(call, KL_CHANGED, "vault", "the vault was purged or has just moved");
    }
    st = st == KL_OK ? find_obstacle(call, vault, &failure) : st;
    if (st == KL_OK) {
        st = failure != NULL ? kl_move_refuse(call, KL_NOT_ALLOWED, "vault", "%s",
                                              kl_move_failure_text(failure))
                             : ask_target(call, vault, plan);
    }
    return st;
}

/* ---- MoveCheck in the target ---- */

/* Uses the HSM key once, which succeeds only if this node's HSM has the right wrap key. */
static enum kl_status prove(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                            const Kluis__Store__ObjectRecord *object,
                            const Kluis__Store__VersionRecord *version, struct kl_hsm_key *key)
{
    const struct kl_identity id = {
        .vault_id = kl_pb_view(vault->vault_id),
        .object_id = kl_pb_view(object->object_id),
        .version_id = kl_pb_view(version->meta->version_id),
        .kind = object->managed ? KL_KIND_CERTIFICATE : KL_KIND_KEY,
    };
    struct kl_buf wrapped = KL_BUF(KL_PAYLOAD_MAX);
    struct kl_flaw flaw;
    enum kl_status st =
        kl_payload_open(call->keyring, &id, kl_pb_view(vault->wrapped_key),
                        kl_pb_view(object->wrapped_key), kl_pb_view(version->sealed), &wrapped);

    if (st == KL_OK) {
        st = kl_hsm_key_open(call->node->hsm, version->meta->key, kl_buf_bytes(&wrapped), key,
                             &flaw);
    }
    kl_buf_wipe(&wrapped);
    return st == KL_OK ? kl_pkey_prove(key->key, &flaw) : st;
}

static enum kl_status check_hsm(struct kl_call *call, const char *region)
{
    const Kluis__V1__MoveCheckRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = kluis__store__vault_record__unpack(
        &call->arena->allocator, req->vault_record.len, req->vault_record.data);
    Kluis__Store__ObjectRecord *object = kluis__store__object_record__unpack(
        &call->arena->allocator, req->object_record.len, req->object_record.data);
    Kluis__Store__VersionRecord *version = kluis__store__version_record__unpack(
        &call->arena->allocator, req->version_record.len, req->version_record.data);
    struct kl_hsm_key key = {.key = NULL};
    enum kl_status st = KL_INVALID_ARGUMENT;

    if (vault != NULL && object != NULL && version != NULL && version->meta != NULL &&
        version->meta->key != NULL && vault->vault_id.len == KL_ID_LEN &&
        object->object_id.len == KL_ID_LEN && version->meta->version_id.len == KL_ID_LEN) {
        st = prove(call, vault, object, version, &key);
    }
    if (st != KL_OK && st != KL_EXHAUSTED && key.why[0] != '\0') {
        st = kl_move_refuse(call, KL_NOT_ALLOWED, "location",
                            "the HSM in region %s cannot use the vault's HSM key %.40s: %s", region,
                            req->key, key.why);
    }
    kl_hsm_key_end(&key);
    return st;
}

static enum kl_status check_target(struct kl_call *call)
{
    const Kluis__V1__MoveCheckRequest *req = (const void *)call->request;
    const char *region = kl_call_placement(call).home;
    struct kl_group_status status;

    kl_group_status(call->group, &status);
    if (status.no_space || status.no_space_here || lacks_space(call->node)) {
        /* Clients would retry KL_NO_SPACE until their deadline. */
        return kl_move_refuse(call, KL_NOT_ALLOWED, "location",
                              "region %s has less than %d MiB of free disk space; free space "
                              "there and try again",
                              region, FREE_MIN_MIB);
    }
    if (req->key[0] != '\0' && !kl_hsm_holds_keys(call->node->hsm)) {
        return kl_move_refuse(call, KL_NOT_ALLOWED, "location",
                              "the vault has the HSM key %.40s, and region %s has no HSM for "
                              "keys; configure one with the same wrap key",
                              req->key, region);
    }
    return req->key[0] != '\0' ? check_hsm(call, region) : KL_OK;
}

enum kl_status kl_plan_internal_move_check(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__MoveCheckRequest *req = (const void *)call->request;
    const enum kl_slot slot = req->target != 0      ? KL_SLOT_DIGEST
                              : req->key[0] != '\0' ? KL_SLOT_HSM
                                                    : KL_SLOT_NONE;
    const char *why = NULL;
    enum kl_status st = kl_vault_name_check(req->vault, &why);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return kl_call_field(call, st, "vault", why);
    }
    if (req->target >= KL_GROUPS_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "target", "no group has this id");
    }
    if (call->slot != slot) {
        call->slot = slot;
        return KL_CHANGED;
    }
    if (req->target != 0) {
        return check_source(call, plan);
    }
    st = check_target(call);
    return st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
}
