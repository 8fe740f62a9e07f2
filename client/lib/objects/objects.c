/* Implements the operations that secrets, keys and certificates share. */
#include "client/lib/objects/objects.h"

enum kl_status kl_object_require(const struct kluis_client *client, const char *vault,
                                 const char *name)
{
    enum kl_status st = kl_require(client, "client");

    if (st == KL_OK) {
        st = kl_require(vault, "vault");
    }
    if (st == KL_OK) {
        st = kl_require(name, "name");
    }
    return st;
}

/* Returns a request with its method, timeout and routing key set, but no payload yet. */
static struct kl_request request_of(enum kl_object_call call, const struct kl_object *object,
                                    uint32_t timeout_ms)
{
    struct kl_request request = {.method = object->kind->methods[call], .timeout_ms = timeout_ms};

    kl_route_key('s', object->vault, request.key);
    return request;
}

/* Begins a public call, and stores the options that apply to it in *options. */
static enum kl_status begin(enum kl_object_call call, const struct kl_object *object,
                            struct kluis_call_options *options)
{
    const uint64_t pending =
        call == KL_OBJECT_LIST || (call == KL_OBJECT_GET && object->kind->has_pending)
            ? KLUIS_CALL_INCLUDE_PENDING
            : 0;
    const uint64_t accepted =
        call == KL_OBJECT_RESTORE ? KLUIS_CALL_WITH_ACCESS : KL_CALL_READ | pending;

    if (object->is_explicit) {
        return kl_begin_explicit(object->options, accepted, options);
    }
    kl_begin();
    *options = *kl_call_options();
    return KL_OK;
}

/* Packs a request that holds only a vault, an object name and an optional version. */
static enum kl_status pack_named(struct kl_request *request, const struct kl_object *object,
                                 uint64_t flags)
{
    Kluis__V1__CertificateGetRequest message = KLUIS__V1__CERTIFICATE_GET_REQUEST__INIT;

    message.include_pending = object->is_explicit && (flags & KLUIS_CALL_INCLUDE_PENDING) != 0;
    message.vault = kl_pb_text(object->vault);
    message.name = kl_pb_text(object->name);
    message.version = kl_pb_text(object->version == NULL ? "" : object->version);
    return kl_request_pack(request, &message, KL_CLIENT_REQUEST_MAX);
}

/* ---------------------------------------------------------------- one object */

static enum kl_status read_one(const struct kl_kind *kind, const Kluis__V1__Reply *reply,
                               ProtobufCMessage **one)
{
    const enum kl_status st = kl_message_unpack(
        kind->one, (struct kl_bytes){reply->payload.data, reply->payload.len}, one);

    if (st == KL_PROTOCOL) {
        kl_client_explain("the node's reply cannot be decoded");
    }
    return st;
}

enum kl_status kl_object_wait(struct kluis_client *client, const struct kl_kind *kind,
                              struct kl_request *request, bool whole, void *out)
{
    ProtobufCMessage *one = NULL;
    Kluis__V1__Reply *reply = NULL;
    enum kl_status st = kl_call_wait(client, request, &reply);

    if (st == KL_OK && out != NULL) {
        st = read_one(kind, reply, &one);
        if (st == KL_OK) {
            st = kind->object_out(one, whole, out);
        }
        kl_pb_wipe_free(one, &kl_pb_allocator);
    }
    kl_reply_free(reply);
    return st;
}

enum kluis_status kl_object_run(struct kluis_client *client, enum kl_object_call call,
                                const struct kl_object *object, uint32_t timeout_ms, void *out)
{
    struct kluis_call_options options;
    struct kl_request request;
    enum kl_status st = begin(call, object, &options);

    st = st == KL_OK ? kl_object_require(client, object->vault, object->name) : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    request = request_of(call, object, timeout_ms);
    if (object->is_explicit) {
        request.read = kl_read_explicit(client, &options);
    }
    st = pack_named(&request, object, options.flags);
    if (st == KL_OK) {
        st = kl_object_wait(client, object->kind, &request, call == KL_OBJECT_GET, out);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

/* ---------------------------------------------------------------- asynchronous calls */

struct told { /* the application callback of an asynchronous call */
    const struct kl_kind *kind;
    bool whole;
    void (*done)(void);
    void *arg;
};

static void deliver(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                    const struct kl_failure *failure)
{
    struct told *to = arg;
    ProtobufCMessage *one = NULL;
    const char *text = failure->text;

    if (status == KL_OK) {
        kl_failure_clear();
        status = read_one(to->kind, reply, &one);
        text = kl_status_info(status)->text;
    } else {
        *kl_failure_last() = *failure;
    }
    kl_failure_finish(status);
    kl_reply_free(reply);
    to->kind->tell(to->done, to->arg, status, one, to->whole, text);
    kl_pb_wipe_free(one, &kl_pb_allocator);
    kl_free(to);
}

enum kluis_status kl_object_result(enum kl_status (*object_out)(ProtobufCMessage *, bool, void *),
                                   enum kl_status status, ProtobufCMessage *one, bool whole,
                                   const char **text, void *out)
{
    if (status == KL_OK) {
        status = object_out(one, whole, out);
        *text = status == KL_OK ? "" : kl_status_info(status)->text;
        kl_failure_finish(status);
    }
    return kl_public(status);
}

enum kl_status kl_object_send(struct kluis_client *client, const struct kl_kind *kind,
                              struct kl_request *request, bool whole, void (*done)(void), void *arg)
{
    struct told *to = kl_malloc(sizeof *to);
    enum kl_status st;

    if (to == NULL) {
        kl_buf_wipe(&request->payload);
        return KL_NO_MEMORY;
    }
    *to = (struct told){kind, whole, done, arg};
    request->calls_back = true;
    st = kl_call_start(client, request, deliver, to);
    if (st != KL_OK) {
        kl_free(to);
    }
    return st;
}

enum kluis_status kl_object_start(struct kluis_client *client, enum kl_object_call call,
                                  const struct kl_object *object, uint32_t timeout_ms,
                                  void (*done)(void), void *arg)
{
    struct kluis_call_options options;
    struct kl_request request;
    enum kl_status st = begin(call, object, &options);

    st = st == KL_OK ? kl_object_require(client, object->vault, object->name) : st;
    if (st == KL_OK && done == NULL) {
        st = kl_require(NULL, "done");
    }
    if (st != KL_OK) {
        return kl_finish(st);
    }
    request = request_of(call, object, timeout_ms);
    if (object->is_explicit) {
        request.read = kl_read_explicit(client, &options);
    }
    st = pack_named(&request, object, options.flags);
    if (st == KL_OK) {
        st = kl_object_send(client, object->kind, &request, call == KL_OBJECT_GET, done, arg);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

/* ---------------------------------------------------------------- lists */

static enum kl_status pack_list(struct kl_request *request, const struct kl_object *object,
                                enum kl_object_call call, uint64_t flags, uint32_t page_size,
                                const char *token)
{
    Kluis__V1__CertificateListRequest all = KLUIS__V1__CERTIFICATE_LIST_REQUEST__INIT;
    Kluis__V1__SecretListVersionsRequest one = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;

    if (call == KL_OBJECT_LIST_VERSIONS) {
        one.vault = kl_pb_text(object->vault);
        one.name = kl_pb_text(object->name);
        one.page_size = page_size;
        one.page_token = kl_pb_text(token == NULL ? "" : token);
        one.newest_first = object->newest_first;
        return kl_request_pack(request, &one, KL_CLIENT_REQUEST_MAX);
    }
    all.vault = kl_pb_text(object->vault);
    all.include_pending = call == KL_OBJECT_LIST && object->kind->has_pending &&
                          (flags & KLUIS_CALL_INCLUDE_PENDING) != 0;
    all.page_size = page_size;
    all.page_token = kl_pb_text(token == NULL ? "" : token);
    return kl_request_pack(request, &all, KL_CLIENT_REQUEST_MAX);
}

enum kluis_status kl_object_list(struct kluis_client *client, enum kl_object_call call,
                                 const struct kl_object *object, uint32_t page_size,
                                 const char *token, uint32_t timeout_ms, void *out)
{
    const bool versions = call == KL_OBJECT_LIST_VERSIONS;
    ProtobufCMessage *page = NULL;
    struct kluis_call_options options;
    struct kl_request request;
    enum kl_status st = begin(call, object, &options);

    st = st == KL_OK ? kl_object_require(client, object->vault, versions ? object->name : "") : st;
    if (st == KL_OK) {
        st = kl_require(out, "out");
    }
    if (st != KL_OK) {
        return kl_finish(st);
    }
    request = request_of(call, object, timeout_ms);
    if (object->is_explicit) {
        request.read = kl_read_explicit(client, &options);
    }
    st = pack_list(&request, object, call, options.flags, page_size, token);
    if (st == KL_OK) {
        st = kl_request_run(client, &request, object->kind->page, &page);
    }
    if (st == KL_OK) {
        st = object->kind->page_out(page, out);
    }
    kl_pb_wipe_free(page, &kl_pb_allocator);
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

/* ---------------------------------------------------------------- backup, restore */

/* The responses of the other kinds lack only request_left_out. */
static enum kl_status blob_out(Kluis__V1__CertificateBackupResponse *response,
                               struct kluis_blob **out)
{
    struct kluis_blob *blob = kl_calloc(1, sizeof *blob);

    if (blob == NULL) {
        return KL_NO_MEMORY;
    }
    blob->len = response->blob.len;
    blob->version_count = response->version_count;
    blob->data = response->blob.data; /* The blob takes over this kl_malloc() buffer. */
    response->blob = (ProtobufCBinaryData){0, NULL};
    blob->recovery_file = response->recovery_file.data;
    blob->recovery_file_len = response->recovery_file.len;
    blob->key_saved = response->key_saved;
    blob->request_left_out = response->request_left_out;
    response->recovery_file = (ProtobufCBinaryData){0, NULL};
    *out = blob;
    return KL_OK;
}

enum kluis_status kl_object_backup(struct kluis_client *client, const struct kl_object *object,
                                   uint32_t timeout_ms, struct kluis_blob **out)
{
    ProtobufCMessage *response = NULL;
    struct kl_request request;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, object->vault, object->name);
    if (st == KL_OK) {
        st = kl_require(out, "out");
    }
    if (st != KL_OK) {
        return kl_finish(st);
    }
    request = request_of(KL_OBJECT_BACKUP, object, timeout_ms);
    st = pack_named(&request, object, 0);
    if (st == KL_OK) {
        st = kl_request_run(client, &request, &kluis__v1__certificate_backup_response__descriptor,
                            &response);
    }
    if (st == KL_OK) {
        st = blob_out((Kluis__V1__CertificateBackupResponse *)response, out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

enum kluis_status kl_object_restore(struct kluis_client *client, const struct kl_object *object,
                                    const void *blob, size_t blob_len, uint32_t timeout_ms,
                                    void *out)
{
    /* The requests of the other kinds lack only with_access. */
    Kluis__V1__CertificateRestoreRequest message = KLUIS__V1__CERTIFICATE_RESTORE_REQUEST__INIT;
    struct kluis_call_options options;
    struct kl_request request;
    enum kl_status st = begin(KL_OBJECT_RESTORE, object, &options);

    st = st == KL_OK ? kl_object_require(client, object->vault, "") : st;
    if (st == KL_OK && blob_len != 0) {
        st = kl_require(blob, "blob");
    }
    if (st == KL_OK && blob_len > KL_BLOB_MAX) {
        kl_client_refuse("blob", "the backup may have at most %u bytes", KL_BLOB_MAX);
        st = KL_TOO_LARGE;
    }
    if (st != KL_OK) {
        return kl_finish(st);
    }
    request = request_of(KL_OBJECT_RESTORE, object, timeout_ms);
    message.vault = kl_pb_text(object->vault);
    message.blob = kl_pb_bytes(blob, blob_len);
    message.with_access = object->is_explicit && (options.flags & KLUIS_CALL_WITH_ACCESS) != 0;
    st = kl_request_pack(&request, &message, KL_MESSAGE_MAX - KL_CLIENT_REQUEST_MAX);
    if (st == KL_OK) {
        st = kl_object_wait(client, object->kind, &request, false, out);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}
