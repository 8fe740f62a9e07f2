/* Implements kluis_call(), which calls any RPC method with a packed protobuf message. */
#include "client/lib/request.h"

static enum kl_status call_any(struct kluis_client *client, struct kl_request *request,
                               const void *bytes, size_t bytes_len, uint8_t **response,
                               size_t *response_len)
{
    Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    request->payload = KL_BUF(KL_MESSAGE_MAX - KL_CLIENT_REQUEST_MAX);
    st = kl_buf_put(&request->payload, bytes, bytes_len);
    if (st == KL_OK) {
        st = kl_call_wait(client, request, &reply);
    }
    kl_buf_wipe(&request->payload);
    if (st == KL_OK) {
        *response = reply->payload.data; /* The caller takes over this kl_malloc() buffer. */
        *response_len = reply->payload.len;
        reply->payload = (ProtobufCBinaryData){0, NULL};
    }
    kl_reply_free(reply);
    return st;
}

enum kluis_status kluis_call(struct kluis_client *client, const char *method, const void *request,
                             size_t request_len, bool write, const char *node, uint32_t timeout_ms,
                             uint8_t **response, size_t *response_len)
{
    KL_USE_CLIENT(client);
    const struct kl_method *known = method == NULL ? NULL : kl_method_find(method);
    /* The method may be one of a later release, so the caller says whether it writes. */
    const struct kl_method described = {.path = method,
                                        .effect = write ? KL_EFFECT_WRITES : KL_EFFECT_READS,
                                        .flags = known == NULL ? 0 : known->flags};
    struct kl_request r = {.method = &described, .node = node, .timeout_ms = timeout_ms};
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    if (st == KL_OK) {
        st = kl_require(method, "method");
    }
    if (st == KL_OK && request_len != 0) {
        st = kl_require(request, "request");
    }
    if (st == KL_OK) {
        st = kl_require(response, "response");
    }
    if (st == KL_OK) {
        st = kl_require(response_len, "response_len");
    }
    if (st == KL_OK) {
        st = call_any(client, &r, request, request_len, response, response_len);
    }
    return kl_finish(st);
}

void kluis_bytes_free(uint8_t *bytes, size_t len)
{
    if (bytes != NULL) {
        kl_wipe(bytes, len);
        kl_free(bytes);
    }
}
