/* Implements the public functions that manage keys. Cryptographic operations are in key_use.c. */
#include "client/lib/results.h"

static enum kl_status key_take(void *message, void *result)
{
    Kluis__V1__Key **slot = message;
    struct kluis_key **out = result;
    static const Kluis__V1__Attributes none = KLUIS__V1__ATTRIBUTES__INIT;
    const Kluis__V1__Key *from = *slot;
    const Kluis__V1__Attributes *a = from->attributes == NULL ? &none : from->attributes;
    struct kluis_tag *tags;
    struct kluis_key *key =
        kl_result_new(sizeof *key + from->n_tags * sizeof *tags, (ProtobufCMessage **)slot);

    if (key == NULL) {
        return KL_NO_MEMORY;
    }
    tags = (struct kluis_tag *)(key + 1);
    kl_result_tags(from->tags, from->n_tags, tags);
    *key = (struct kluis_key){
        .vault = from->vault,
        .name = from->name,
        .version = from->version,
        .type = from->key_type,
        .curve = from->curve,
        .bits = from->key_size,
        .operations = (const char *const *)from->operations,
        .operations_n = from->n_operations,
        .n = from->n.data,
        .n_len = from->n.len,
        .e = from->e.data,
        .e_len = from->e.len,
        .x = from->x.data,
        .x_len = from->x.len,
        .y = from->y.data,
        .y_len = from->y.len,
        .tags = from->n_tags == 0 ? NULL : tags,
        .tags_n = from->n_tags,
        .enabled = a->enabled,
        .not_before_s = a->not_before_s,
        .expires_s = a->expires_s,
        .created_ms = a->created_ms,
        .updated_ms = a->updated_ms,
        .deleted_ms = from->deleted_ms,
        .scheduled_purge_ms = from->scheduled_purge_ms,
        .recoverable_days = a->recoverable_days,
        .recovery_level = a->recovery_level,
        .managed = from->managed,
    };
    *out = key;
    return KL_OK;
}

static enum kl_status key_out(ProtobufCMessage *one, bool whole, void *out)
{
    Kluis__V1__KeyGetResponse *r = (Kluis__V1__KeyGetResponse *)one;

    (void)whole;
    return r->key == NULL ? KL_PROTOCOL : key_take(&r->key, out);
}

static enum kl_status page_out(ProtobufCMessage *page, void *out)
{
    Kluis__V1__KeyListResponse *r = (Kluis__V1__KeyListResponse *)page;

    return kl_result_page(r->keys, r->n_keys, r->next_page_token, key_take, out);
}

static void tell(void (*done)(void), void *arg, enum kl_status status, ProtobufCMessage *one,
                 bool whole, const char *text)
{
    struct kluis_key *key = NULL;
    const enum kluis_status st = kl_object_result(key_out, status, one, whole, &text, &key);

    ((kluis_key_fn)done)(arg, st, key, text);
}

static const struct kl_kind keys = {
    .methods = KL_OBJECT_METHODS(Keys),
    .one = &kluis__v1__key_get_response__descriptor,
    .page = &kluis__v1__key_list_response__descriptor,
    .object_out = key_out,
    .page_out = page_out,
    .tell = tell,
};

void kluis_key_free(struct kluis_key *key)
{
    kl_result_free(key);
}

void kluis_key_list_free(struct kluis_key_list *list)
{
    kl_result_page_free(list);
}

/* ---------------------------------------- create, import, rotate, update */

static enum kluis_status create_key(struct kluis_client *client, const char *vault,
                                    const char *name, const struct kluis_key_options *options,
                                    uint64_t flags, uint32_t timeout_ms, struct kluis_key **out)
{
    Kluis__V1__KeyCreateRequest message = KLUIS__V1__KEY_CREATE_REQUEST__INIT;
    struct kl_tag_array tags = {NULL, NULL};
    enum kluis_status end;
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(options, "options") : st;
    st = st == KL_OK ? kl_texts_in(options->operations, options->operations_n, "operations",
                                   &message.operations, &message.n_operations)
                     : st;
    st = st == KL_OK ? kl_tags_in(options->tags, options->tags_n, KL_TAGS_MAX, &tags) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.key_type = kl_pb_text_or_empty(options->type);
    message.key_size = options->bits;
    message.curve = kl_pb_text_or_empty(options->curve);
    message.tags = tags.list;
    message.n_tags = options->tags_n;
    message.disabled = options->disabled;
    message.not_before_s = options->not_before_s;
    message.expires_s = options->expires_s;
    message.keep_hsm = (flags & KLUIS_CALL_KEEP_HSM) != 0;
    message.keep_operations = (flags & KLUIS_CALL_KEEP_OPERATIONS) != 0;
    message.keep_type = (flags & KLUIS_CALL_KEEP_TYPE) != 0;
    message.keep_size = (flags & KLUIS_CALL_KEEP_SIZE) != 0;
    end = kl_finish(
        kl_ask_object(client, &keys, KL_RPC(Keys, Create), vault, timeout_ms, &message, out));
    kl_tags_done(&tags);
    return end;
}

enum kluis_status kluis_key_create(struct kluis_client *client, const char *vault, const char *name,
                                   const struct kluis_key_options *options, uint32_t timeout_ms,
                                   struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return create_key(client, vault, name, options, 0, timeout_ms, out);
}

enum kluis_status kluis_key_create_ex(struct kluis_client *client, const char *vault,
                                      const char *name, const struct kluis_key_options *options,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call,
                                                KLUIS_CALL_KEEP_HSM | KLUIS_CALL_KEEP_OPERATIONS |
                                                    KLUIS_CALL_KEEP_TYPE | KLUIS_CALL_KEEP_SIZE,
                                                &own);

    return st != KL_OK ? kl_finish(st)
                       : create_key(client, vault, name, options, own.flags, timeout_ms, out);
}

enum import_way { AS_SOFTWARE, AS_CHECKED_SOFTWARE, INTO_TOKEN, FROM_TRANSFER };

static enum kluis_status import_key(struct kluis_client *client, enum import_way way,
                                    uint64_t flags, const char *vault, const char *name,
                                    const void *file, size_t file_len, const char *password,
                                    const struct kluis_key_options *options, uint32_t timeout_ms,
                                    struct kluis_key **out)
{
    static const struct kluis_key_options defaults;
    const struct kluis_key_options *o = options == NULL ? &defaults : options;
    const bool software = way == AS_SOFTWARE || way == AS_CHECKED_SOFTWARE;
    Kluis__V1__KeyImportRequest message = KLUIS__V1__KEY_IMPORT_REQUEST__INIT;
    struct kl_tag_array tags = {NULL, NULL};
    enum kluis_status end;
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_file_check(file, file_len) : st;
    st = st == KL_OK ? kl_texts_in(o->operations, o->operations_n, "operations",
                                   &message.operations, &message.n_operations)
                     : st;
    st = st == KL_OK ? kl_tags_in(o->tags, o->tags_n, KL_TAGS_MAX, &tags) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    *(way == FROM_TRANSFER ? &message.key_hsm : &message.file) = kl_pb_bytes(file, file_len);
    if (way != AS_SOFTWARE) {
        message.key_type = kl_pb_text_or_empty(o->type);
        message.curve = kl_pb_text_or_empty(o->curve);
    }
    message.has_password = password != NULL;
    message.password = kl_pb_text_or_empty(password);
    message.tags = tags.list;
    message.n_tags = o->tags_n;
    message.disabled = o->disabled;
    message.not_before_s = o->not_before_s;
    message.expires_s = o->expires_s;
    message.keep_hsm = (flags & KLUIS_CALL_KEEP_HSM) != 0;
    message.keep_operations = (flags & KLUIS_CALL_KEEP_OPERATIONS) != 0;
    end = kl_finish(kl_ask_object(client, &keys,
                                  software ? KL_RPC(Keys, Import) : KL_RPC(Keys, ImportHsm), vault,
                                  timeout_ms, &message, out));
    kl_tags_done(&tags);
    return end;
}

enum kluis_status kluis_key_import(struct kluis_client *client, const char *vault, const char *name,
                                   const void *file, size_t file_len, const char *password,
                                   const struct kluis_key_options *options, uint32_t timeout_ms,
                                   struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return import_key(client, AS_SOFTWARE, 0, vault, name, file, file_len, password, options,
                      timeout_ms, out);
}

enum kluis_status kluis_key_import_checked(struct kluis_client *client, const char *vault,
                                           const char *name, const void *file, size_t file_len,
                                           const char *password,
                                           const struct kluis_key_options *options,
                                           uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return import_key(client, AS_CHECKED_SOFTWARE, 0, vault, name, file, file_len, password,
                      options, timeout_ms, out);
}

enum kluis_status kluis_key_import_hsm(struct kluis_client *client, const char *vault,
                                       const char *name, const void *file, size_t file_len,
                                       const char *password,
                                       const struct kluis_key_options *options, uint32_t timeout_ms,
                                       struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return import_key(client, INTO_TOKEN, 0, vault, name, file, file_len, password, options,
                      timeout_ms, out);
}

enum kluis_status kluis_key_import_byok(struct kluis_client *client, const char *vault,
                                        const char *name, const void *blob, size_t blob_len,
                                        const struct kluis_key_options *options,
                                        uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return import_key(client, FROM_TRANSFER, 0, vault, name, blob, blob_len, NULL, options,
                      timeout_ms, out);
}

enum kluis_status kluis_key_import_ex(struct kluis_client *client, const char *vault,
                                      const char *name, const void *file, size_t file_len,
                                      const char *password, const struct kluis_key_options *options,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(
        call, KLUIS_CALL_HSM | KLUIS_CALL_BYOK | KLUIS_CALL_KEEP_HSM | KLUIS_CALL_KEEP_OPERATIONS,
        &own);
    const enum import_way way = (own.flags & KLUIS_CALL_BYOK) != 0  ? FROM_TRANSFER
                                : (own.flags & KLUIS_CALL_HSM) != 0 ? INTO_TOKEN
                                                                    : AS_CHECKED_SOFTWARE;

    return st != KL_OK ? kl_finish(st)
                       : import_key(client, way, own.flags, vault, name, file, file_len, password,
                                    options, timeout_ms, out);
}

static enum kl_status usage_out(ProtobufCMessage **response, void *result)
{
    *(uint64_t *)result = ((const Kluis__V1__VaultHsmUsageResponse *)*response)->versions;
    return KL_OK;
}

enum kluis_status kluis_key_hsm_usage(struct kluis_client *client, const char *vault,
                                      uint32_t timeout_ms, uint64_t *versions)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Vaults, HsmUsage), vault, timeout_ms};
    Kluis__V1__VaultHsmUsageRequest message = KLUIS__V1__VAULT_HSM_USAGE_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(versions, "versions") : st;
    message.vault = kl_pb_text(vault);
    return kl_ask_and_finish(client, &ask, st, &message, usage_out, versions);
}

enum kluis_status kluis_key_rotate(struct kluis_client *client, const char *vault, const char *name,
                                   uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__KeyRotateRequest message = KLUIS__V1__KEY_ROTATE_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    return kl_finish(
        kl_ask_object(client, &keys, KL_RPC(Keys, Rotate), vault, timeout_ms, &message, out));
}

enum kluis_status kluis_key_update(struct kluis_client *client, const char *vault, const char *name,
                                   const char *version, const struct kluis_key_update *update,
                                   uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__KeyUpdateRequest message = KLUIS__V1__KEY_UPDATE_REQUEST__INIT;
    struct kl_tag_array tags = {NULL, NULL};
    enum kluis_status end;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(update, "update") : st;
    st = st == KL_OK ? kl_texts_in(update->operations, update->operations_n, "operations",
                                   &message.operations, &message.n_operations)
                     : st;
    st = st == KL_OK ? kl_tags_in(update->tags, update->tags_n, KL_TAGS_MAX, &tags) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.version = kl_pb_text_or_empty(version);
    message.set_enabled = update->set_enabled;
    message.enabled = update->enabled;
    message.set_not_before = update->set_not_before;
    message.not_before_s = update->not_before_s;
    message.set_expires = update->set_expires;
    message.expires_s = update->expires_s;
    message.set_tags = update->set_tags;
    message.tags = tags.list;
    message.n_tags = update->tags_n;
    end = kl_finish(
        kl_ask_object(client, &keys, KL_RPC(Keys, Update), vault, timeout_ms, &message, out));
    kl_tags_done(&tags);
    return end;
}

/* ---------------------------------------------------------------- rotation policy */

/* Every rotation policy that the library returns is embedded in this struct. */
struct whole_policy {
    struct kluis_rotation_policy policy;
    bool never_expires;
};

bool kluis_rotation_policy_lacks_expiry(const struct kluis_rotation_policy *policy)
{
    return policy != NULL && ((const struct whole_policy *)policy)->never_expires;
}

/* Converts the response of GetPolicy or SetPolicy, which have the same layout. */
static enum kl_status policy_out(ProtobufCMessage **response, void *result)
{
    Kluis__V1__KeyGetPolicyResponse *r = (void *)*response;
    struct kluis_rotation_policy **out = result;
    const Kluis__V1__RotationPolicy *from = r->policy;
    struct kluis_lifetime_action *actions;
    struct whole_policy *policy;

    if (from == NULL) {
        return KL_PROTOCOL;
    }
    policy = kl_result_new(sizeof *policy + from->n_actions * sizeof *actions,
                           (ProtobufCMessage **)&r->policy);
    if (policy == NULL) {
        return KL_NO_MEMORY;
    }
    actions = (struct kluis_lifetime_action *)(policy + 1);
    kl_result_actions(from->actions, from->n_actions, actions);
    *policy = (struct whole_policy){
        {actions, from->n_actions, from->expires_after, from->created_ms, from->updated_ms},
        r->never_expires};
    *out = &policy->policy;
    return KL_OK;
}

void kluis_rotation_policy_free(struct kluis_rotation_policy *policy)
{
    kl_result_free(policy);
}

enum kluis_status kluis_key_get_rotation_policy(struct kluis_client *client, const char *vault,
                                                const char *name, uint32_t timeout_ms,
                                                struct kluis_rotation_policy **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Keys, GetPolicy), vault, timeout_ms};
    Kluis__V1__KeyGetPolicyRequest message = KLUIS__V1__KEY_GET_POLICY_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    return kl_ask_and_finish(client, &ask, st, &message, policy_out, out);
}

enum kluis_status kluis_key_set_rotation_policy(struct kluis_client *client, const char *vault,
                                                const char *name,
                                                const struct kluis_rotation_policy *policy,
                                                uint32_t timeout_ms,
                                                struct kluis_rotation_policy **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Keys, SetPolicy), vault, timeout_ms};
    Kluis__V1__KeySetPolicyRequest message = KLUIS__V1__KEY_SET_POLICY_REQUEST__INIT;
    Kluis__V1__RotationPolicy wanted = KLUIS__V1__ROTATION_POLICY__INIT;
    struct kl_action_array actions = {NULL, NULL};
    enum kluis_status end;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(policy, "policy") : st;
    st = st == KL_OK ? kl_actions_in(policy->actions, policy->actions_n, &actions) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.policy = &wanted;
    wanted.actions = actions.list;
    wanted.n_actions = policy->actions_n;
    wanted.expires_after = kl_pb_text_or_empty(policy->expires_after);
    end = kl_ask_and_finish(client, &ask, st, &message, policy_out, out);
    kl_actions_done(&actions);
    return end;
}

/* ---------------------------------------------------------------- operations shared by all
 * kinds */

enum kluis_status kluis_key_get(struct kluis_client *client, const char *vault, const char *name,
                                const char *version, uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &keys, .vault = vault, .name = name, .version = version};

    return kl_object_run(client, KL_OBJECT_GET, &object, timeout_ms, out);
}

enum kluis_status kluis_key_get_ex(struct kluis_client *client, const char *vault, const char *name,
                                   const char *version, const struct kluis_call_options *call,
                                   uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys,
                                     .vault = vault,
                                     .name = name,
                                     .version = version,
                                     .is_explicit = true,
                                     .options = call};

    return kl_object_run(client, KL_OBJECT_GET, &object, timeout_ms, out);
}

enum kluis_status kluis_key_get_async(struct kluis_client *client, const char *vault,
                                      const char *name, const char *version,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      kluis_key_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys,
                                     .vault = vault,
                                     .name = name,
                                     .version = version,
                                     .is_explicit = true,
                                     .options = call};

    return kl_object_start(client, KL_OBJECT_GET, &object, timeout_ms, (void (*)(void))done, arg);
}

enum kluis_status kluis_key_delete(struct kluis_client *client, const char *vault, const char *name,
                                   uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_DELETE, &object, timeout_ms, out);
}

enum kluis_status kluis_key_get_deleted(struct kluis_client *client, const char *vault,
                                        const char *name, uint32_t timeout_ms,
                                        struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_GET_DELETED, &object, timeout_ms, out);
}

enum kluis_status kluis_key_recover(struct kluis_client *client, const char *vault,
                                    const char *name, uint32_t timeout_ms, struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_RECOVER, &object, timeout_ms, out);
}

enum kluis_status kluis_key_purge(struct kluis_client *client, const char *vault, const char *name,
                                  uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_PURGE, &object, timeout_ms, NULL);
}

enum kluis_status kluis_key_list(struct kluis_client *client, const char *vault, uint32_t page_size,
                                 const char *token, uint32_t timeout_ms,
                                 struct kluis_key_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault};

    return kl_object_list(client, KL_OBJECT_LIST, &object, page_size, token, timeout_ms, out);
}

enum kluis_status kluis_key_list_deleted(struct kluis_client *client, const char *vault,
                                         uint32_t page_size, const char *token, uint32_t timeout_ms,
                                         struct kluis_key_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault};

    return kl_object_list(client, KL_OBJECT_LIST_DELETED, &object, page_size, token, timeout_ms,
                          out);
}

enum kluis_status kluis_key_list_versions(struct kluis_client *client, const char *vault,
                                          const char *name, bool newest_first, uint32_t page_size,
                                          const char *token, uint32_t timeout_ms,
                                          struct kluis_key_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &keys, .vault = vault, .name = name, .newest_first = newest_first};

    return kl_object_list(client, KL_OBJECT_LIST_VERSIONS, &object, page_size, token, timeout_ms,
                          out);
}

enum kluis_status kluis_key_backup(struct kluis_client *client, const char *vault, const char *name,
                                   uint32_t timeout_ms, struct kluis_blob **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault, .name = name};

    return kl_object_backup(client, &object, timeout_ms, out);
}

enum kluis_status kluis_key_restore(struct kluis_client *client, const char *vault,
                                    const void *blob, size_t blob_len, uint32_t timeout_ms,
                                    struct kluis_key **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &keys, .vault = vault};

    return kl_object_restore(client, &object, blob, blob_len, timeout_ms, out);
}
