/* Implements the public functions for secrets, both blocking and asynchronous. */
#include "client/lib/cache/cache.h"
#include "client/lib/objects/objects.h"

static enum kl_status secret_out(ProtobufCMessage *one, bool whole, void *out)
{
    const Kluis__V1__SecretGetResponse *r = (const Kluis__V1__SecretGetResponse *)one;

    return r->secret == NULL ? KL_PROTOCOL : kl_secret_out(r->secret, whole, out);
}

static enum kl_status page_out(ProtobufCMessage *page, void *out)
{
    const Kluis__V1__SecretListResponse *r = (const Kluis__V1__SecretListResponse *)page;

    return kl_secrets_out(r->secrets, r->n_secrets, r->next_page_token, out);
}

static void tell(void (*done)(void), void *arg, enum kl_status status, ProtobufCMessage *one,
                 bool whole, const char *text)
{
    struct kluis_secret *secret = NULL;
    const enum kluis_status st = kl_object_result(secret_out, status, one, whole, &text, &secret);

    ((kluis_secret_fn)done)(arg, st, secret, text);
}

const struct kl_kind kl_secrets = {
    .methods = KL_OBJECT_METHODS(Secrets),
    .one = &kluis__v1__secret_get_response__descriptor,
    .page = &kluis__v1__secret_list_response__descriptor,
    .object_out = secret_out,
    .page_out = page_out,
    .tell = tell,
};

/* ---------------------------------------------------------------- set */

#define CONDITIONS (KL_CALL_IF_VERSION | KLUIS_CALL_IF_MISSING)

/* Adds the condition of the call's options, if there is one, and chooses the method. */
static enum kl_status set_condition(struct kl_request *request,
                                    const struct kluis_call_options *call,
                                    Kluis__V1__SecretSetRequest *message)
{
    const char *version = call->if_version;

    message->if_missing = (call->flags & KLUIS_CALL_IF_MISSING) != 0;
    message->if_version = kl_pb_text(version == NULL ? "" : version);
    request->method =
        version != NULL || message->if_missing ? KL_RPC(Secrets, SetIf) : KL_RPC(Secrets, Set);
    if (version != NULL && message->if_missing) {
        kl_client_refuse("if_version", "cannot be combined with KLUIS_CALL_IF_MISSING");
        return KL_INVALID_ARGUMENT;
    }
    if (version != NULL && strlen(version) != 2 * (size_t)KL_ID_LEN) {
        kl_client_refuse("if_version", "the version must be 32 hex digits");
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

static enum kl_status set_request(struct kl_request *request, const char *vault, const char *name,
                                  const void *value, size_t value_len,
                                  const struct kluis_secret_options *options,
                                  const struct kluis_call_options *call)
{
    static const struct kluis_secret_options defaults;
    Kluis__V1__SecretSetRequest message = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const struct kluis_secret_options *o = options == NULL ? &defaults : options;
    struct kl_tag_array tags = {NULL, NULL};
    enum kl_status st;

    if (value_len > KL_SECRET_VALUE_MAX) {
        kl_client_refuse("value", "the secret's value may have at most %d bytes",
                         KL_SECRET_VALUE_MAX);
        return KL_TOO_LARGE;
    }
    if (value_len != 0) {
        st = kl_require(value, "value");
        if (st != KL_OK) {
            return st;
        }
    }
    st = set_condition(request, call, &message);
    st = st == KL_OK ? kl_tags_in(o->tags, o->tags_n, KL_TAGS_MAX, &tags) : st;
    if (st != KL_OK) {
        return st;
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.value = kl_pb_bytes(value, value_len);
    message.content_type = kl_pb_text(o->content_type == NULL ? "" : o->content_type);
    message.tags = tags.list;
    message.n_tags = o->tags_n;
    message.disabled = o->disabled;
    message.not_before_s = o->not_before_s;
    message.expires_s = o->expires_s;
    kl_route_key('s', vault, request->key);
    st = kl_request_pack(request, &message, KL_CLIENT_REQUEST_MAX);
    kl_tags_done(&tags);
    return st;
}

static enum kluis_status set_and_wait(struct kluis_client *client, const char *vault,
                                      const char *name, const void *value, size_t value_len,
                                      const struct kluis_secret_options *options,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      struct kluis_secret **out)
{
    struct kl_request request = {.timeout_ms = timeout_ms};
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    if (st == KL_OK) {
        st = set_request(&request, vault, name, value, value_len, options, call);
    }
    if (st == KL_OK) {
        st = kl_object_wait(client, &kl_secrets, &request, false, out);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

enum kluis_status kluis_secret_set(struct kluis_client *client, const char *vault, const char *name,
                                   const void *value, size_t value_len,
                                   const struct kluis_secret_options *options, uint32_t timeout_ms,
                                   struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return set_and_wait(client, vault, name, value, value_len, options, kl_call_options(),
                        timeout_ms, out);
}

enum kluis_status kluis_secret_set_ex(struct kluis_client *client, const char *vault,
                                      const char *name, const void *value, size_t value_len,
                                      const struct kluis_secret_options *options,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call, CONDITIONS, &own);

    return st != KL_OK ? kl_finish(st)
                       : set_and_wait(client, vault, name, value, value_len, options, &own,
                                      timeout_ms, out);
}

static enum kluis_status start_set(struct kluis_client *client, const char *vault, const char *name,
                                   const void *value, size_t value_len,
                                   const struct kluis_secret_options *options,
                                   const struct kluis_call_options *call, uint32_t timeout_ms,
                                   kluis_secret_fn done, void *arg)
{
    struct kl_request request = {.timeout_ms = timeout_ms};
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    if (st == KL_OK && done == NULL) {
        st = kl_require(NULL, "done");
    }
    if (st == KL_OK) {
        st = set_request(&request, vault, name, value, value_len, options, call);
    }
    if (st == KL_OK) {
        st = kl_object_send(client, &kl_secrets, &request, false, (void (*)(void))done, arg);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

enum kluis_status kluis_secret_set_async(struct kluis_client *client, const char *vault,
                                         const char *name, const void *value, size_t value_len,
                                         const struct kluis_secret_options *options,
                                         uint32_t timeout_ms, kluis_secret_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return start_set(client, vault, name, value, value_len, options, kl_call_options(), timeout_ms,
                     done, arg);
}

enum kluis_status kluis_secret_set_async_ex(struct kluis_client *client, const char *vault,
                                            const char *name, const void *value, size_t value_len,
                                            const struct kluis_secret_options *options,
                                            const struct kluis_call_options *call,
                                            uint32_t timeout_ms, kluis_secret_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call, CONDITIONS, &own);

    return st != KL_OK ? kl_finish(st)
                       : start_set(client, vault, name, value, value_len, options, &own, timeout_ms,
                                   done, arg);
}

/* ---------------------------------------------------------------- update */

static enum kl_status update_request(struct kl_request *request, const char *vault,
                                     const char *name, const char *version,
                                     const struct kluis_secret_update *u)
{
    Kluis__V1__SecretUpdateRequest message = KLUIS__V1__SECRET_UPDATE_REQUEST__INIT;
    struct kl_tag_array tags = {NULL, NULL};
    enum kl_status st = kl_tags_in(u->tags, u->tags_n, KL_TAGS_MAX, &tags);

    if (st != KL_OK) {
        return st;
    }
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.version = kl_pb_text(version == NULL ? "" : version);
    message.set_enabled = u->set_enabled;
    message.enabled = u->enabled;
    message.set_not_before = u->set_not_before;
    message.not_before_s = u->not_before_s;
    message.set_expires = u->set_expires;
    message.expires_s = u->expires_s;
    message.set_content_type = u->content_type != NULL;
    message.content_type = kl_pb_text(u->content_type == NULL ? "" : u->content_type);
    message.set_tags = u->set_tags;
    message.tags = tags.list;
    message.n_tags = u->tags_n;
    kl_route_key('s', vault, request->key);
    st = kl_request_pack(request, &message, KL_CLIENT_REQUEST_MAX);
    kl_tags_done(&tags);
    return st;
}

enum kluis_status kluis_secret_update(struct kluis_client *client, const char *vault,
                                      const char *name, const char *version,
                                      const struct kluis_secret_update *update, uint32_t timeout_ms,
                                      struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    struct kl_request request = {.method = KL_RPC(Secrets, Update), .timeout_ms = timeout_ms};
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    if (st == KL_OK) {
        st = kl_require(update, "update");
    }
    if (st == KL_OK) {
        st = update_request(&request, vault, name, version, update);
    }
    if (st == KL_OK) {
        st = kl_object_wait(client, &kl_secrets, &request, false, out);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

/* ---------------------------------------------------------------- operations shared by all
 * kinds */

static enum kluis_status get(struct kluis_client *client, const struct kl_object *secret,
                             uint32_t timeout_ms, struct kluis_secret **out)
{
    const struct kl_cache_reader reader = {.out = out};
    enum kluis_status status;

    if (kl_cache_read(client, secret, timeout_ms, &reader, &status)) {
        return status;
    }
    return kl_object_run(client, KL_OBJECT_GET, secret, timeout_ms, out);
}

static enum kluis_status get_async(struct kluis_client *client, const struct kl_object *secret,
                                   uint32_t timeout_ms, kluis_secret_fn done, void *arg)
{
    const struct kl_cache_reader reader = {.done = done, .arg = arg};
    enum kluis_status status;

    if (kl_cache_read(client, secret, timeout_ms, &reader, &status)) {
        return status;
    }
    return kl_object_start(client, KL_OBJECT_GET, secret, timeout_ms, (void (*)(void))done, arg);
}

enum kluis_status kluis_secret_get(struct kluis_client *client, const char *vault, const char *name,
                                   const char *version, uint32_t timeout_ms,
                                   struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {
        .kind = &kl_secrets, .vault = vault, .name = name, .version = version};

    return get(client, &secret, timeout_ms, out);
}

enum kluis_status kluis_secret_delete(struct kluis_client *client, const char *vault,
                                      const char *name, uint32_t timeout_ms,
                                      struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_DELETE, &secret, timeout_ms, out);
}

enum kluis_status kluis_secret_get_deleted(struct kluis_client *client, const char *vault,
                                           const char *name, uint32_t timeout_ms,
                                           struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_GET_DELETED, &secret, timeout_ms, out);
}

enum kluis_status kluis_secret_recover(struct kluis_client *client, const char *vault,
                                       const char *name, uint32_t timeout_ms,
                                       struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_RECOVER, &secret, timeout_ms, out);
}

enum kluis_status kluis_secret_purge(struct kluis_client *client, const char *vault,
                                     const char *name, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_PURGE, &secret, timeout_ms, NULL);
}

enum kluis_status kluis_secret_list(struct kluis_client *client, const char *vault,
                                    uint32_t page_size, const char *token, uint32_t timeout_ms,
                                    struct kluis_secret_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault};

    return kl_object_list(client, KL_OBJECT_LIST, &secret, page_size, token, timeout_ms, out);
}

enum kluis_status kluis_secret_list_deleted(struct kluis_client *client, const char *vault,
                                            uint32_t page_size, const char *token,
                                            uint32_t timeout_ms, struct kluis_secret_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault};

    return kl_object_list(client, KL_OBJECT_LIST_DELETED, &secret, page_size, token, timeout_ms,
                          out);
}

enum kluis_status kluis_secret_list_versions(struct kluis_client *client, const char *vault,
                                             const char *name, uint32_t page_size,
                                             const char *token, uint32_t timeout_ms,
                                             struct kluis_secret_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_list(client, KL_OBJECT_LIST_VERSIONS, &secret, page_size, token, timeout_ms,
                          out);
}

enum kluis_status kluis_secret_backup(struct kluis_client *client, const char *vault,
                                      const char *name, uint32_t timeout_ms,
                                      struct kluis_blob **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_backup(client, &secret, timeout_ms, out);
}

enum kluis_status kluis_secret_restore(struct kluis_client *client, const char *vault,
                                       const void *blob, size_t blob_len, uint32_t timeout_ms,
                                       struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault};

    return kl_object_restore(client, &secret, blob, blob_len, timeout_ms, out);
}

enum kluis_status kluis_secret_get_async(struct kluis_client *client, const char *vault,
                                         const char *name, const char *version, uint32_t timeout_ms,
                                         kluis_secret_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {
        .kind = &kl_secrets, .vault = vault, .name = name, .version = version};

    return get_async(client, &secret, timeout_ms, done, arg);
}

enum kluis_status kluis_secret_get_ex(struct kluis_client *client, const char *vault,
                                      const char *name, const char *version,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      struct kluis_secret **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &kl_secrets,
                                     .vault = vault,
                                     .name = name,
                                     .version = version,
                                     .is_explicit = true,
                                     .options = call};

    return get(client, &object, timeout_ms, out);
}

enum kluis_status kluis_secret_get_async_ex(struct kluis_client *client, const char *vault,
                                            const char *name, const char *version,
                                            const struct kluis_call_options *call,
                                            uint32_t timeout_ms, kluis_secret_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &kl_secrets,
                                     .vault = vault,
                                     .name = name,
                                     .version = version,
                                     .is_explicit = true,
                                     .options = call};

    return get_async(client, &object, timeout_ms, done, arg);
}

enum kluis_status kluis_secret_delete_async(struct kluis_client *client, const char *vault,
                                            const char *name, uint32_t timeout_ms,
                                            kluis_secret_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    const struct kl_object secret = {.kind = &kl_secrets, .vault = vault, .name = name};

    return kl_object_start(client, KL_OBJECT_DELETE, &secret, timeout_ms, (void (*)(void))done,
                           arg);
}
