/* Implements the functions that manage webhooks (kluis_webhooks.h). */
#include "client/lib/results.h"

#include <stdio.h>

/* The array of pointers follows the items. */
struct result {
    struct kluis_webhooks webhooks;
    struct kluis_webhook items[];
};

void kluis_webhooks_free(struct kluis_webhooks *webhooks)
{
    kl_result_free(webhooks);
}

static enum kl_status take(ProtobufCMessage **message, void *out)
{
    const Kluis__V1__WebhookListResponse *r = (const void *)*message;
    struct result *result = kl_result_new(
        sizeof *result + r->n_webhooks * (sizeof result->items[0] + sizeof(void *)), message);
    const struct kluis_webhook **list;

    if (result == NULL) {
        return KL_NO_MEMORY;
    }
    list = (void *)&result->items[r->n_webhooks];
    for (size_t i = 0; i < r->n_webhooks; i++) {
        const Kluis__V1__Webhook *from = r->webhooks[i];

        result->items[i] = (struct kluis_webhook){
            .name = from->name,
            .url = from->url,
            .state = from->state,
            .created_ms = from->created_ms,
            .backlog = from->backlog,
            .backlog_more = from->backlog_more,
            .oldest_ms = from->oldest_ms,
            .delivered_ms = from->delivered_ms,
            .failures = from->failures,
            .error = from->error,
            .retry_ms = from->retry_ms,
            .gaps = from->gaps,
        };
        list[i] = &result->items[i];
    }
    result->webhooks = (struct kluis_webhooks){list, r->n_webhooks};
    *(struct kluis_webhooks **)out = &result->webhooks;
    return KL_OK;
}

enum kluis_status kluis_webhook_create(struct kluis_client *client, const char *vault,
                                       const char *name, const char *url, const char *secret,
                                       const char *ca, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Webhooks, Create), vault, timeout_ms};
    Kluis__V1__WebhookCreateRequest message = KLUIS__V1__WEBHOOK_CREATE_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(url, "url") : st;
    st = st == KL_OK ? kl_require(secret, "secret") : st;
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.url = kl_pb_text(url);
    message.secret = kl_pb_text(secret);
    message.ca = kl_pb_text_or_empty(ca);
    return kl_ask_and_finish(client, &ask, st, &message, NULL, NULL);
}

enum kluis_status kluis_webhook_list(struct kluis_client *client, const char *vault,
                                     uint32_t timeout_ms, struct kluis_webhooks **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Webhooks, List), vault, timeout_ms};
    Kluis__V1__WebhookListRequest message = KLUIS__V1__WEBHOOK_LIST_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    return kl_ask_and_finish(client, &ask, st, &message, take, out);
}

enum kluis_status kluis_webhook_delete(struct kluis_client *client, const char *vault,
                                       const char *name, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Webhooks, Delete), vault, timeout_ms};
    Kluis__V1__WebhookDeleteRequest message = KLUIS__V1__WEBHOOK_DELETE_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    return kl_ask_and_finish(client, &ask, st, &message, NULL, NULL);
}

static enum kl_status answer_out(ProtobufCMessage **response, void *result)
{
    const Kluis__V1__WebhookTestResponse *r = (const void *)*response;
    struct kluis_webhook_answer *out = result;

    out->delivered = r->error[0] == '\0';
    out->http_status = r->http_status;
    (void)snprintf(out->error, sizeof out->error, "%s", r->error);
    return KL_OK;
}

enum kluis_status kluis_webhook_test(struct kluis_client *client, const char *vault,
                                     const char *name, uint32_t timeout_ms,
                                     struct kluis_webhook_answer *out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Webhooks, Test), vault, timeout_ms};
    Kluis__V1__WebhookTestRequest message = KLUIS__V1__WEBHOOK_TEST_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    return kl_ask_and_finish(client, &ask, st, &message, answer_out, out);
}
