/*
 * Implements the parts that are specific to secrets. objects.h describes the shared object
 * lifecycle.
 */
#include "server/handlers/certificates/certificates.h"
#include "server/handlers/objects/conditions.h"
#include "server/handlers/objects/objects.h"

/* ---- struct kl_kind for secrets ---- */

static enum kl_status fill(struct kl_arena *arena, const Kluis__Store__VaultRecord *vault,
                           const char *name, const Kluis__Store__VersionMeta *meta,
                           const Kluis__Store__ObjectRecord *object, ProtobufCMessage *message)
{
    Kluis__V1__Secret *s = (void *)message;

    s->vault = kl_arena_text(arena, vault->name);
    s->name = kl_arena_text(arena, name);
    s->attributes = kl_attributes_message(arena, vault, meta);
    if (object != NULL) {
        s->deleted_ms = object->deleted_ms;
        s->scheduled_purge_ms = object->purge_ms;
        s->managed = object->managed;
    }
    if (meta == NULL) {
        return KL_OK;
    }
    s->content_type = kl_arena_text(arena, meta->content_type);
    s->tags = kl_tag_messages(arena, meta->n_tags, meta->tags, &s->n_tags);
    return kl_id_text(arena, meta->version_id, &s->version);
}

/* Puts the plaintext value into the response, where it stays until the reply has been sent. */
static enum kl_status fill_value(struct kl_arena *arena, const Kluis__Store__VersionMeta *meta,
                                 struct kl_buf *payload, ProtobufCMessage *message)
{
    Kluis__V1__Secret *s = (void *)message;

    if (meta->certificate.len != 0) {
        return kl_certificate_value(arena, meta, kl_buf_bytes(payload), &s->value);
    }
    s->value = kl_arena_take(arena, payload);
    return KL_OK;
}

const struct kl_kind kl_kind_secret = {
    .number = KL_KIND_SECRET,
    .service = KL_SERVICE_Secrets,
    .name = "secret",
    .message = &kluis__v1__secret__descriptor,
    .fill = fill,
    .fill_payload = fill_value,
};

/* ---- set ---- */

static enum kl_status check_set(struct kl_call *call, const Kluis__V1__SecretSetRequest *req)
{
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK && req->value.len > KL_SECRET_VALUE_MAX) {
        st = kl_call_field(call, KL_TOO_LARGE, "value",
                           "a secret value must be at most 25600 bytes");
    }
    if (st == KL_OK) {
        st = kl_field_content_type(call, req->content_type);
    }
    if (st == KL_OK) {
        st = kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags);
    }
    return st == KL_OK ? kl_field_times(call, req->not_before_s, req->expires_s) : st;
}

bool kl_nodes_know_settings_conditions(const struct kl_node_view *node)
{
    for (size_t i = 0; node->level != NULL && i < node->nodes_n; i++) {
        if ((node->nodes[i].marks & KL_NODE_REMOVED) == 0 &&
            node->level(node->ctx, node->nodes[i].node_id) < KL_LEVEL_20) {
            return false;
        }
    }
    return node->level != NULL;
}

/* Checks that SetIf has one well-formed condition, and that Set has none. */
static enum kl_status check_condition(struct kl_call *call, const Kluis__V1__SecretSetRequest *req)
{
    const int given = (req->if_version[0] != '\0') + req->if_missing + req->if_exists;
    uint8_t id[KL_ID_LEN];
    bool has_version;

    if (!kl_method_has(call->route->method, KL_METHOD_CONDITIONAL)) {
        return given == 0 ? KL_OK
                          : kl_call_field(call, KL_INVALID_ARGUMENT, "condition",
                                          "a conditional write requires the method SetIf");
    }
    if (given != 1) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "condition",
                             "give exactly one of if_version, if_missing and if_exists");
    }
    if (kl_field_version(call, req->if_version, id, &has_version) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "if_version",
                             "the version must be 32 hex digits");
    }
    /* A caller that may only deploy must not be able to probe the versions of a secret. */
    if (req->deploy) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "deploy",
                             "a deployment cannot write conditionally");
    }
    return KL_OK;
}

/*
 * Refuses the write if its condition does not hold for `object`, which is NULL for a free name.
 *
 * The state machine has the last word. It refuses the command with KL_CHANGED if the name was taken
 * or freed since this read, because the command names the object's id, or if the current version
 * is no longer *expected. The call is then planned again and fails here. A retry of a write that
 * was applied gets its stored result and does not come here.
 */
static enum kl_status hold_condition(struct kl_call *call, const Kluis__V1__SecretSetRequest *req,
                                     const Kluis__Store__ObjectRecord *object,
                                     struct kl_bytes *expected)
{
    uint8_t id[KL_ID_LEN];
    bool has_version;
    const enum kl_status st = kl_field_version(call, req->if_version, id, &has_version);

    if (st != KL_OK) {
        return st;
    }
    if (object == NULL) {
        return has_version || req->if_exists
                   ? kl_call_field(call, KL_CONDITION_FAILED, "name", "the secret does not exist")
                   : KL_OK;
    }
    if (req->if_missing) {
        return kl_call_field(call, KL_CONDITION_FAILED, "name", "the secret already exists");
    }
    if (has_version) {
        *expected = kl_pb_view(object->current_version);
        if (!kl_bytes_eq(*expected, kl_bytes_of(id, KL_ID_LEN))) {
            return kl_call_field(call, KL_CONDITION_FAILED, "if_version",
                                 "the secret has another current version");
        }
    }
    return KL_OK;
}

/* The kl_make_fn for secrets. `arg` is the Attributes message built from the request. */
static enum kl_status make_version(struct kl_call *call, void *arg,
                                   const Kluis__Store__VaultRecord *vault,
                                   const Kluis__Store__ObjectRecord *object,
                                   struct kl_version_new *out)
{
    const Kluis__V1__SecretSetRequest *req = (const void *)call->request;

    (void)vault;
    out->meta.attributes = arg;
    out->meta.content_type = req->content_type;
    kl_version_set_tags(out, req->n_tags, req->tags);
    out->payload = kl_pb_view(req->value);
    return hold_condition(call, req, object, &out->expected_version);
}

enum kl_status kl_plan_secret_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretSetRequest *req = (const void *)call->request;
    Kluis__Store__Attributes attributes = KLUIS__STORE__ATTRIBUTES__INIT;
    enum kl_status st = check_set(call, req);

    st = st == KL_OK ? check_condition(call, req) : st;
    if (st != KL_OK) {
        return st;
    }
    attributes.enabled = !req->disabled;
    attributes.not_before_s = req->not_before_s;
    attributes.expires_s = req->expires_s;
    return kl_object_make(call, make_version, &attributes, plan);
}
