/* Implements the public functions for the signing requests of certificates. */
#include "client/lib/results.h"

enum kl_status kl_signing_request_take(void *message, void *result)
{
    Kluis__V1__CertificateRequest **slot = message;
    struct kluis_certificate_request **out = result;
    const Kluis__V1__CertificateRequest *from = *slot;
    struct kluis_certificate_request *request;

    if (from == NULL) {
        return KL_PROTOCOL;
    }
    request = kl_result_new(sizeof *request, (ProtobufCMessage **)slot);
    if (request == NULL) {
        return KL_NO_MEMORY;
    }
    *request = (struct kluis_certificate_request){
        .vault = from->vault,
        .name = from->name,
        .id = from->request_id,
        .csr = from->csr.data,
        .csr_len = from->csr.len,
        .issuer = from->issuer,
        .status = from->status,
        .status_details = from->status_details,
        .cancelled = from->cancelled,
        .created_ms = from->created_ms,
        .preserve_order = from->preserve_order,
    };
    *out = request;
    return KL_OK;
}

void kluis_certificate_request_free(struct kluis_certificate_request *request)
{
    kl_result_free(request);
}

void kluis_certificate_request_list_free(struct kluis_certificate_request_list *list)
{
    kl_result_page_free(list);
}

static enum kl_status requests_out(ProtobufCMessage **response, void *result)
{
    Kluis__V1__CertificateListRequestsResponse *r = (void *)*response;

    return kl_result_page(r->requests, r->n_requests, r->next_page_token, kl_signing_request_take,
                          result);
}

enum kluis_status kluis_certificate_list_requests(struct kluis_client *client, const char *vault,
                                                  uint32_t page_size, const char *token,
                                                  uint32_t timeout_ms,
                                                  struct kluis_certificate_request_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Certificates, ListRequests), vault, timeout_ms};
    Kluis__V1__CertificateListRequestsRequest message =
        KLUIS__V1__CERTIFICATE_LIST_REQUESTS_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    message.page_size = page_size;
    message.page_token = kl_pb_text_or_empty(token);
    return kl_ask_and_finish(client, &ask, st, &message, requests_out, out);
}

static enum kl_status request_out(ProtobufCMessage **response, void *result)
{
    return kl_signing_request_take(
        &((Kluis__V1__CertificateGetRequestResponse *)*response)->request, result);
}

/* Gets, cancels or deletes a signing request. The three methods have compatible messages. */
static enum kluis_status on_request(struct kluis_client *client, const struct kl_method *method,
                                    const char *vault, const char *name, uint64_t flags,
                                    uint32_t timeout_ms, struct kluis_certificate_request **out)
{
    const struct kl_ask ask = {method, vault, timeout_ms};
    Kluis__V1__CertificateDeleteRequestRequest message =
        KLUIS__V1__CERTIFICATE_DELETE_REQUEST_REQUEST__INIT;

    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.also_completed = (flags & KLUIS_CALL_DELETE_COMPLETED) != 0;
    return kl_ask_and_finish(client, &ask, kl_object_require(client, vault, name), &message,
                             request_out, out);
}

enum kluis_status kluis_certificate_get_request(struct kluis_client *client, const char *vault,
                                                const char *name, uint32_t timeout_ms,
                                                struct kluis_certificate_request **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return on_request(client, KL_RPC(Certificates, GetRequest), vault, name, 0, timeout_ms, out);
}

enum kluis_status kluis_certificate_cancel_request(struct kluis_client *client, const char *vault,
                                                   const char *name, uint32_t timeout_ms,
                                                   struct kluis_certificate_request **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return on_request(client, KL_RPC(Certificates, CancelRequest), vault, name, 0, timeout_ms, out);
}

enum kluis_status kluis_certificate_delete_request(struct kluis_client *client, const char *vault,
                                                   const char *name, uint32_t timeout_ms,
                                                   struct kluis_certificate_request **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return on_request(client, KL_RPC(Certificates, DeleteRequest), vault, name,
                      kl_call_options()->flags, timeout_ms, out);
}

enum kluis_status kluis_certificate_delete_request_ex(struct kluis_client *client,
                                                      const char *vault, const char *name,
                                                      const struct kluis_call_options *call,
                                                      uint32_t timeout_ms,
                                                      struct kluis_certificate_request **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call, KLUIS_CALL_DELETE_COMPLETED, &own);

    return st != KL_OK ? kl_finish(st)
                       : on_request(client, KL_RPC(Certificates, DeleteRequest), vault, name,
                                    own.flags, timeout_ms, out);
}
