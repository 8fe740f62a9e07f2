/*
 * Handles new versions and the update, delete, recover and purge methods for all object kinds.
 * The payload of a new version is encrypted before it is proposed, under the existing object's key
 * or under a new key if the name is free. If the object changes in the meantime, the state machine
 * returns KL_CHANGED without storing that result, and the call is planned again under the same
 * request id.
 */
#include "server/core/records/conditions.h"
#include "server/handlers/keys/lifetimes.h"
#include "server/handlers/objects/objects.h"
#include "server/handlers/vaults/purge_approvals.h"

/* Gives access to the vault and object name, which all object requests have at the same offsets. */
static const Kluis__V1__SecretDeleteRequest *named(const struct kl_call *call)
{
    return (const void *)call->request;
}

/* ---- keys created by template deployments ---- */

/* Returns the request if the call creates a key, else NULL. */
static const Kluis__V1__KeyCreateRequest *key_creation(const struct kl_call *call)
{
    return call->route->method->request == &kluis__v1__key_create_request__descriptor
               ? (const void *)call->request
               : NULL;
}

static bool deploys_key(const struct kl_call *call)
{
    return key_creation(call) != NULL && key_creation(call)->deploy;
}

/* Builds the response for a deployed key. It omits the public key, because the caller may lack the
 * permission to get the key. */
static enum kl_status answer_deployed_key(struct kl_call *call, Kluis__Store__VersionMeta *meta,
                                          const Kluis__Store__ObjectRecord *object)
{
    const struct kl_object_call *state = call->state;

    if (meta == NULL || meta->key == NULL) {
        return KL_CORRUPT;
    }
    meta->key->n = meta->key->e = meta->key->x = meta->key->y = (ProtobufCBinaryData){0, NULL};
    return kl_object_respond(call, state->vault, named(call)->name, meta, object);
}

/* Answers a deployment of an existing key without changing the key. The tags are omitted, because
 * the caller did not write them. */
static enum kl_status keep_deployed_key(struct kl_call *call,
                                        const Kluis__Store__ObjectRecord *object,
                                        struct kl_plan *plan)
{
    Kluis__Store__VersionRecord *current = NULL;
    enum kl_status st = kl_object_version(call, object, NULL, &current);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    current->meta->n_tags = 0;
    return answer_deployed_key(call, current->meta, object);
}

/* Gives the new version the rotation policy of the request, if it has one. */
static enum kl_status read_deployed_policy(struct kl_call *call, struct kl_lifetime *room,
                                           struct kl_version_new *version)
{
    const Kluis__V1__KeyCreateRequest *req = key_creation(call);

    if (req == NULL || req->policy == NULL) {
        return KL_OK;
    }
    /* Without deploy, the dispatcher has not checked the permission to set a policy. */
    if (!req->deploy) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                             "a rotation policy can be given only together with deploy");
    }
    version->lifetime = &room->policy;
    return kl_field_lifetime(call, false, req->policy->n_actions, req->policy->actions,
                             req->policy->expires_after, room);
}

/* ---- answers ---- */

enum kl_status kl_object_answer(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                struct kl_plan *plan)
{
    const struct kl_object_call *state = call->state;
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && kl_kind_of(call)->made != NULL) {
        st = kl_kind_of(call)->made(call, result);
    }
    if (st != KL_OK) {
        return st;
    }
    /* The lifetime-action runner ignores the contents of the response. */
    if (call->route->plan == kl_plan_internal_act) {
        return kl_response(call) == NULL ? KL_NO_MEMORY : KL_OK;
    }
    if (deploys_key(call)) {
        return answer_deployed_key(call, result->version, result->object);
    }
    return kl_object_respond(call, state->vault, named(call)->name, result->version,
                             result->object);
}

/* Works like kl_object_answer(), and explains a refusal to change a certificate's key or secret. */
static enum kl_status object_done(struct kl_call *call, enum kl_status status,
                                  struct kl_bytes packed, struct kl_plan *plan)
{
    return kl_object_own_status(call, kl_object_answer(call, status, packed, plan));
}

static enum kl_status purge_done(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    const enum kl_status st = kl_answer_done(call, status, packed, plan);

    return kl_object_own_status(call, kl_purge_again_if_changed(st, plan));
}

/* ---- a new version ---- */

void kl_version_set_tags(struct kl_version_new *version, size_t n, Kluis__V1__Tag *const *tags)
{
    kl_tag_list_fill(&version->tags, n, tags);
    version->meta.tags = version->tags.ptrs;
    version->meta.n_tags = n;
}

/* Returns KL_TOO_LARGE, which clients do not retry, if the object has reached the version limit. */
static enum kl_status check_versions(struct kl_call *call, const Kluis__Store__ObjectRecord *object)
{
    if (object == NULL || object->version_count < KL_VERSIONS_MAX) {
        return KL_OK;
    }
    return kl_object_refuse(call, KL_TOO_LARGE, "name",
                            "a %s has at most %d versions; delete old versions if the vault allows "
                            "that, or use another name",
                            kl_kind_of(call)->name, KL_VERSIONS_MAX);
}

/*
 * Finds the cause of KL_EXHAUSTED from the state machine, which uses that retryable status both for
 * the version limit and for temporary limits. Reads the leader's state and returns KL_TOO_LARGE if
 * the version limit was the cause.
 */
static enum kl_status explain_exhausted(struct kl_call *call)
{
    struct kl_read read;
    struct kl_object_records found;
    enum kl_status st = kl_group_read_local(call->group, &read);

    if (st != KL_OK) {
        return KL_EXHAUSTED;
    }
    st = kl_requested_object_in(call, &read.view, KL_WANT_LIVE, &found);
    kl_group_read_local_end(call->group, &read);
    st = st == KL_OK ? check_versions(call, found.object) : st;
    return st == KL_TOO_LARGE ? st : KL_EXHAUSTED;
}

static enum kl_status set_done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    enum kl_status st = kl_object_answer(call, status, packed, plan);

    if (st == KL_CHANGED) {
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    /* A certificate took the name after this call read it. */
    if (status == KL_OK && st == KL_NOT_ALLOWED) {
        return kl_object_own_status(call, st);
    }
    if (status == KL_OK && st == KL_ALREADY_EXISTS) {
        const bool pending = strcmp(call->field, "certificate") == 0;

        return kl_call_reason(
            call, pending ? KL_REASON_CERTIFICATE_PENDING : KL_REASON_NONE,
            kl_call_field(
                call, st, "name",
                pending
                    ? "a certificate of this name waits to be signed; choose another name"
                    : "a key or secret that does not belong to a certificate has this name; choose "
                      "another name"));
    }
    return status == KL_OK && st == KL_EXHAUSTED ? explain_exhausted(call) : st;
}

/* The ids, object key and ciphertext of a new version. */
struct set_keys {
    uint8_t version_id[KL_ID_LEN];
    uint8_t fresh_id[KL_ID_LEN]; /* The object id to use if the object is new. */
    struct kl_identity id;
    /* The wrapped key of a new object; empty if the object already exists. */
    struct kl_buf wrapped;
    struct kl_buf sealed;
};

static enum kl_status seal(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                           const Kluis__Store__ObjectRecord *object,
                           const struct kl_version_new *version, struct set_keys *k)
{
    const struct kl_bytes given = kl_pb_view(version->meta.version_id);
    struct kl_bytes object_key;
    enum kl_status st = KL_OK;

    if (given.len == KL_ID_LEN) {
        memcpy(k->version_id, given.ptr, KL_ID_LEN);
    } else {
        st = call->entropy->fill(call->entropy->ctx, k->version_id, KL_ID_LEN);
    }
    if (st == KL_OK && object == NULL) {
        st = call->entropy->fill(call->entropy->ctx, k->fresh_id, KL_ID_LEN);
    }
    if (st != KL_OK) {
        return st;
    }
    k->id = (struct kl_identity){
        .vault_id = kl_pb_view(vault->vault_id),
        .object_id =
            object != NULL ? kl_pb_view(object->object_id) : kl_bytes_of(k->fresh_id, KL_ID_LEN),
        .version_id = kl_bytes_of(k->version_id, KL_ID_LEN),
        .kind = kl_kind_of(call)->number,
    };
    if (object == NULL) {
        st = kl_object_key_new(call->keyring, &k->id, kl_pb_view(vault->wrapped_key), &k->wrapped);
        if (st != KL_OK) {
            return st;
        }
    }
    object_key = object != NULL ? kl_pb_view(object->wrapped_key) : kl_buf_bytes(&k->wrapped);
    return kl_payload_seal(call->keyring, &k->id, kl_pb_view(vault->wrapped_key), object_key,
                           version->payload, &k->sealed);
}

static enum kl_status propose_set(struct kl_call *call, const struct kl_version_new *made,
                                  const struct set_keys *k, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectSet op = KLUIS__LOG__OBJECT_SET__INIT;
    Kluis__Store__VersionRecord version = KLUIS__STORE__VERSION_RECORD__INIT;
    Kluis__Store__VersionMeta with_id = made->meta;

    with_id.version_id = kl_pb_data(k->id.version_id);
    version.meta = &with_id;
    version.sealed = kl_pb_data(kl_buf_bytes(&k->sealed));
    op.kind = kl_kind_of(call)->number;
    op.vault = named(call)->vault;
    op.name = named(call)->name;
    op.object_id = kl_pb_data(k->id.object_id);
    op.wrapped_key = kl_pb_data(kl_buf_bytes(&k->wrapped));
    op.vault_id = kl_pb_data(k->id.vault_id);
    op.version = &version;
    op.expected_version = kl_pb_data(made->expected_version);
    op.ends_item = kl_pb_data(made->ends_item);
    op.certificate = made->certificate;
    op.lifetime = made->lifetime;
    op.policy_ms = made->policy_ms;
    op.signer = made->signer;
    op.signer_crls = made->signer_crls;
    op.key_fingerprint = made->key_fingerprint;
    op.if_updated_ms = made->if_updated_ms;
    op.chain_end_s = made->chain_end_s;
    op.supersedes_item = made->supersedes_item;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_SET;
    command.object_set = &op;
    return kl_plan_propose(call, &command, false, set_done, plan);
}

/* Checks that the object can get another version. `object` is NULL if it does not exist yet. */
static enum kl_status check_object(struct kl_call *call, const Kluis__Store__ObjectRecord *object)
{
    if (object != NULL && object->deleted_ms != 0) {
        return kl_call_reason(
            call, kl_deleted_reason(kl_object_kind(call, object)),
            kl_object_refuse(call, KL_DELETED, "name", "recover or purge the deleted %s first",
                             object->managed ? "certificate" : kl_kind_of(call)->name));
    }
    if (object != NULL && kl_object_own(call, object) != KL_OK) {
        return KL_NOT_ALLOWED;
    }
    return check_versions(call, object);
}

/* Refuses a conditional version if the settings that it replaces have changed. From feature level
 * 20 on, the state machine repeats the check, and the call is then planned again and fails here. */
static enum kl_status check_settings(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                     struct kl_version_new *version)
{
    Kluis__Store__VersionRecord *current = NULL;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = object == NULL ? KL_OK : kl_object_version(call, object, NULL, &current);

    if (st != KL_OK) {
        return st;
    }
    if (object == NULL || kl_settings_updated_ms(object, current->meta) != version->if_updated_ms) {
        return kl_call_field(call, KL_CONDITION_FAILED, "if_updated_ms", KL_CHANGED_SINCE_READ);
    }
    st = kl_call_level(call, &level);
    version->if_updated_ms = level >= KL_LEVEL_20 ? version->if_updated_ms : 0;
    return st;
}

/* Plans a new version for a request that has no stored result: reads the vault and the object,
 * encrypts the payload and proposes it. */
static enum kl_status plan_set(struct kl_call *call, kl_make_fn make, void *arg,
                               struct kl_plan *plan)
{
    const Kluis__V1__SecretDeleteRequest *req = named(call);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    struct set_keys keys = {.wrapped = KL_BUF(KL_RECORD_MAX), .sealed = KL_BUF(KL_SEALED_MAX)};
    struct kl_version_new version = {.meta = KLUIS__STORE__VERSION_META__INIT};
    struct kl_lifetime lifetime;
    enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    if (st != KL_OK) {
        return st;
    }
    st = kl_core_object(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                        kl_kind_of(call)->number, req->name, KL_WANT_ANY, &object);
    if (st == KL_OK || st == KL_NOT_FOUND) {
        st = check_object(call, object);
    }
    if (st == KL_OK && object != NULL && deploys_key(call)) {
        st = keep_deployed_key(call, object, plan);
    } else if (st == KL_OK) {
        st = read_deployed_policy(call, &lifetime, &version);
        st = st == KL_OK ? make(call, arg, vault, object, &version) : st;
        if (st == KL_OK && version.if_updated_ms != 0) {
            st = check_settings(call, object, &version);
        }
        st = st == KL_OK ? seal(call, vault, object, &version, &keys) : st;
        st = st == KL_OK ? propose_set(call, &version, &keys, plan) : st;
    }
    kl_buf_wipe(&keys.wrapped);
    kl_buf_wipe(&keys.sealed);
    return st;
}

enum kl_status kl_object_make(struct kl_call *call, kl_make_fn make, void *arg,
                              struct kl_plan *plan)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_object_keep_vault(call);

    if (st == KL_OK) {
        st = kl_result_stored(call, &stored);
        if (st == KL_OK) {
            st = set_done(call, KL_OK, kl_buf_bytes(&stored), plan);
        } else if (st == KL_NOT_FOUND) {
            st = plan_set(call, make, arg, plan);
        }
    }
    kl_buf_wipe(&stored);
    return st;
}

/* ---- update ---- */

static enum kl_status check_update(struct kl_call *call, const Kluis__V1__SecretUpdateRequest *req,
                                   uint8_t version[KL_ID_LEN], bool *given)
{
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK) {
        st = kl_field_version(call, req->version, version, given);
    }
    if (st == KL_OK) {
        st = kl_field_content_type(call, req->content_type);
    }
    if (st == KL_OK) {
        st = kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags);
    }
    if (st == KL_OK && !req->set_tags && req->n_tags != 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "tags",
                           "tags can be given only together with set_tags");
    }
    return st == KL_OK ? kl_field_times(call, req->not_before_s, req->expires_s) : st;
}

enum kl_status kl_object_previous(struct kl_call *call, Kluis__Log__ObjectUpdate *op)
{
    const Kluis__V1__PreviousValues *from =
        ((const Kluis__V1__SecretUpdateRequest *)(const void *)call->request)->previous;
    struct kl_tag_list *tags;
    enum kl_status st;

    if (from == NULL) {
        return KL_OK;
    }
    st = kl_field_tags(call, KL_TAGS_OF_SECRET, from->n_tags, from->tags);
    if (st != KL_OK) {
        return st;
    }
    tags = kl_arena_alloc(call->arena, sizeof *tags);
    op->previous = kl_arena_message(call->arena, &kluis__log__object_update__previous__descriptor);
    if (tags == NULL || op->previous == NULL) {
        return KL_NO_MEMORY;
    }
    kl_tag_list_fill(tags, from->n_tags, from->tags);
    op->previous->tags = tags->ptrs;
    op->previous->n_tags = from->n_tags;
    op->previous->not_before_s = from->not_before_s;
    op->previous->expires_s = from->expires_s;
    return KL_OK;
}

enum kl_status kl_plan_object_update(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretUpdateRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectUpdate op = KLUIS__LOG__OBJECT_UPDATE__INIT;
    struct kl_tag_list tags;
    uint8_t version[KL_ID_LEN];
    bool given = false;
    enum kl_status st = check_update(call, req, version, &given);

    if (st == KL_OK) {
        st = kl_object_keep_vault(call);
    }
    if (st == KL_OK && kl_kind_of(call)->check_update != NULL) {
        st = kl_kind_of(call)->check_update(call, req, &op);
    }
    if (st == KL_OK) {
        st = kl_object_previous(call, &op);
    }
    if (st != KL_OK) {
        return st;
    }
    kl_tag_list_fill(&tags, req->n_tags, req->tags);
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    op.version_id = kl_pb_data(kl_bytes_of(version, given ? KL_ID_LEN : 0));
    op.set_enabled = req->set_enabled;
    op.enabled = req->enabled;
    op.set_not_before = req->set_not_before;
    op.not_before_s = req->not_before_s;
    op.set_expires = req->set_expires;
    op.expires_s = req->expires_s;
    op.set_content_type = req->set_content_type;
    op.content_type = req->content_type;
    op.set_tags = req->set_tags;
    op.n_tags = req->n_tags;
    op.tags = tags.ptrs;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE;
    command.object_update = &op;
    return kl_plan_propose(call, &command, false, object_done, plan);
}

/* ---- delete, recover, purge ---- */

enum kl_status kl_plan_object_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretDeleteRequest *req = named(call);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectDelete op = KLUIS__LOG__OBJECT_DELETE__INIT;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK) {
        st = kl_object_keep_vault(call);
    }
    if (st != KL_OK) {
        return st;
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_DELETE;
    command.object_delete = &op;
    return kl_plan_propose(call, &command, false, object_done, plan);
}

enum kl_status kl_plan_object_recover(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretDeleteRequest *req = named(call);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectRecover op = KLUIS__LOG__OBJECT_RECOVER__INIT;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK) {
        st = kl_object_keep_vault(call);
    }
    if (st != KL_OK) {
        return st;
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_RECOVER;
    command.object_recover = &op;
    return kl_plan_propose(call, &command, false, object_done, plan);
}

enum kl_status kl_object_propose_purge(struct kl_call *call, uint64_t deleted_ms, kl_then_fn then,
                                       struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectPurge op = KLUIS__LOG__OBJECT_PURGE__INIT;

    op.kind = kl_kind_of(call)->number;
    op.vault = named(call)->vault;
    op.name = named(call)->name;
    op.deleted_ms = deleted_ms;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_PURGE;
    command.object_purge = &op;
    return kl_plan_propose(call, &command, false, then, plan);
}

enum kl_status kl_plan_object_purge(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretDeleteRequest *req = named(call);
    struct kl_object_records found;
    uint64_t deleted_ms = 0;
    bool may = true;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st != KL_OK) {
        return st;
    }
    st = kl_requested_object_in(call, &call->read->view, KL_WANT_DELETED, &found);
    if (st == KL_OK) {
        const struct kl_purge_of of = {.vault = found.vault,
                                       .kind = kl_kind_of(call)->number,
                                       .name = req->name,
                                       .id = kl_pb_view(found.object->object_id),
                                       .deleted_ms = found.object->deleted_ms};

        st = kl_purge_prepare(call, &of, &deleted_ms, &may, plan);
    } else if (st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND) {
        /* The state machine reports that the object is missing. */
        st = kl_purge_prepare(call, NULL, &deleted_ms, &may, plan);
    }
    return st == KL_OK && may ? kl_object_propose_purge(call, deleted_ms, purge_done, plan) : st;
}
