/*
 * Implements the Webhooks service. The deliveries are the work of server/node/tasks/webhooks/webhooks.c.
 *
 * The query of a webhook's URL is encrypted together with the HMAC key and is never returned,
 * because services such as Azure Functions expect a credential there.
 */
#include "server/handlers/vaults/webhooks.h"

#include "server/handlers/items.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <stdio.h>

enum {
    BACKLOG_COUNT_MAX = 10000,
    PLAIN_MAX = KL_WEBHOOK_SECRET_MAX + 1 + KL_URL_MAX + 1,
};

static const char suspended[] =
    "the cluster was restored from a backup; delete the webhook and create it again";

/* ---- parts that the delivery task shares ---- */

enum kl_status kl_destination_decrypt(struct kl_destination *to, struct kl_keyring *ring)
{
    const struct kl_webhook *w = &to->webhook;
    const struct kl_identity id = {.vault_id = kl_pb_view(w->vault->vault_id),
                                   .object_id = kl_pb_view(w->record->item_id),
                                   .version_id = kl_pb_view(w->record->item_id),
                                   .kind = KL_KIND_CERTIFICATE}; /* as in kl_item_seal() */
    struct kl_buf plain = KL_BUF(2 * (size_t)PLAIN_MAX);
    enum kl_status st =
        kl_payload_open(ring, &id, kl_pb_view(w->vault->wrapped_key),
                        kl_pb_view(w->value->wrapped_key), kl_pb_view(w->value->sealed), &plain);

    st = st == KL_OK ? kl_buf_put(&plain, "\0", 2) : st;
    if (st == KL_OK) {
        const char *secret = (const char *)plain.ptr;

        (void)snprintf(to->secret, sizeof to->secret, "%s", secret);
        (void)snprintf(to->url, sizeof to->url, "%s%s", w->value->url, secret + strlen(secret) + 1);
    }
    kl_buf_wipe(&plain);
    return st;
}

void kl_destination_done(struct kl_destination *to)
{
    kl_webhook_done(&to->webhook);
    kl_wipe(to->url, sizeof to->url);
    kl_wipe(to->secret, sizeof to->secret);
}

struct kl_webhook_progress kl_webhook_stored_progress(const Kluis__Item__Webhook *webhook)
{
    return (struct kl_webhook_progress){.cursor = {webhook->after_index, webhook->after_n},
                                        .delivered_ms = webhook->delivered_ms,
                                        .gaps = webhook->gaps};
}

void kl_webhook_change(struct kl_webhook_change *change, const Kluis__Store__VaultRecord *vault,
                       Kluis__Store__ItemRecord *record, ProtobufCBinaryData expected_id)
{
    kluis__log__command__init(&change->command);
    kluis__log__items_change__init(&change->op);
    kluis__log__items_change__change__init(&change->one);
    change->one.item = record;
    change->one.expected_id = expected_id;
    change->list = &change->one;
    change->op.vault = vault->name;
    change->op.vault_id = vault->vault_id;
    change->op.changes = &change->list;
    change->op.n_changes = 1;
    change->command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    change->command.items_change = &change->op;
}

/* ---- reading ---- */

static enum kl_status read_webhook(struct kl_call *call, const char *vault, const char *name,
                                   struct kl_item *item)
{
    enum kl_status st = kl_field_object(call, vault, name);

    *item = (struct kl_item){NULL, NULL, NULL};
    return st == KL_OK ? kl_item_read(call, vault, KL_ITEM_WEBHOOK, name, item) : st;
}

static enum kl_status no_webhook(struct kl_call *call)
{
    return kl_call_field(call, KL_NOT_FOUND, "name", "the vault has no webhook with this name");
}

static enum kl_status add_webhook(void *arg, const struct kl_item *item)
{
    struct kl_call *call = arg;
    Kluis__V1__WebhookListResponse *r = (void *)call->response;
    Kluis__V1__Webhook *to = r->webhooks[r->n_webhooks++];
    const Kluis__Item__Webhook *value = (const void *)item->value;
    const struct kl_webhook_view *task = call->node->webhooks;
    struct kl_webhook_progress progress = kl_webhook_stored_progress(value);
    struct kl_backlog backlog;
    enum kl_status st;

    if (task != NULL) {
        task->progress(task->ctx, kl_group_id(call->group), item->vault->vault_id.data,
                       kl_pb_view(item->record->item_id), &progress);
    }
    st = kl_core_backlog(&call->read->view, kl_pb_view(item->vault->vault_id), progress.cursor,
                         BACKLOG_COUNT_MAX, &backlog);
    if (st != KL_OK) {
        return st;
    }
    to->created_ms = item->record->created_ms;
    to->backlog = backlog.count;
    to->backlog_more = backlog.more;
    to->oldest_ms = backlog.oldest_ms;
    to->delivered_ms = progress.delivered_ms;
    to->failures = progress.failures;
    to->retry_ms = progress.retry_ms;
    to->gaps = progress.gaps + (backlog.gap ? 1 : 0);
    to->name = kl_arena_text(call->arena, item->record->name);
    to->url = kl_arena_text(call->arena, value->url);
    to->state = kl_arena_text(call->arena, backlog.suspended        ? "suspended"
                                           : progress.failures != 0 ? "failing"
                                                                    : "active");
    to->error = kl_arena_text(call->arena, backlog.suspended ? suspended : progress.error);
    return KL_OK;
}

enum kl_status kl_plan_webhook_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__WebhookListRequest *req = (const void *)call->request;
    Kluis__V1__WebhookListResponse *r = kl_response(call);
    char *next = NULL; /* Apply enforces the limit, so all webhooks fit on one page. */

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    plan->step = KL_STEP_REPLY;
    r->webhooks = kl_arena_messages(call->arena, &kluis__v1__webhook__descriptor, KL_WEBHOOKS_MAX);
    if (r->webhooks == NULL) {
        return KL_NO_MEMORY;
    }
    return kl_item_list(call, req->vault, KL_ITEM_WEBHOOK, KL_WEBHOOKS_MAX, "", add_webhook, call,
                        &next);
}

/* ---- creating ---- */

static bool is_secret(const char *text)
{
    size_t n = 0;

    while (text[n] > ' ' && text[n] <= '~') {
        n++;
    }
    return text[n] == '\0' && n >= KL_WEBHOOK_SECRET_MIN && n <= KL_WEBHOOK_SECRET_MAX;
}

/* A password callback that always fails, so that OpenSSL does not prompt on the node's terminal. */
static int no_password(char *out, int size, int writing, void *arg)
{
    (void)out;
    (void)size;
    (void)writing;
    (void)arg;
    return -1;
}

/* Returns true if the PEM text has a certificate and no damaged block. The text is parsed as
 * libcurl parses it for each delivery. */
static bool has_certificates(const char *text)
{
    BIO *in = BIO_new_mem_buf(text, -1);
    STACK_OF(X509_INFO) *blocks =
        in == NULL ? NULL : PEM_X509_INFO_read_bio(in, NULL, no_password, NULL);
    bool found = false;

    for (int i = 0; i < sk_X509_INFO_num(blocks); i++) {
        found = found || sk_X509_INFO_value(blocks, i)->x509 != NULL;
    }
    sk_X509_INFO_pop_free(blocks, X509_INFO_free);
    BIO_free(in);
    ERR_clear_error();
    return found;
}

static enum kl_status check_request(struct kl_call *call,
                                    const Kluis__V1__WebhookCreateRequest *req)
{
    const struct kl_webhook_view *task = call->node->webhooks;
    char text[sizeof call->explanation];
    struct kl_url url;

    if (!kl_fetch_load(text, sizeof text)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "url", text);
    }
    if (kl_url_parse(req->url, &url) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "url",
                             "the URL must start with https:// or http://, have at most 1,024 "
                             "visible ASCII characters, and have no user name or fragment");
    }
    if (!is_secret(req->secret)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "secret",
                             "the secret must have 32 to 256 visible ASCII characters");
    }
    if (req->ca[0] != '\0' && (url.plain || strlen(req->ca) > KL_WEBHOOK_CA_MAX ||
                               strstr(req->ca, "PRIVATE KEY") != NULL)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "ca",
                             "the CA must be at most 16 KiB of certificates in PEM without a "
                             "private key, and needs an https:// URL");
    }
    if (req->ca[0] != '\0' && !has_certificates(req->ca)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "ca",
                             "the destination's CA holds no certificate in PEM, or a damaged one; "
                             "check the file with openssl x509");
    }
    if (task != NULL && task->allows(task->ctx, req->url)) {
        return KL_OK;
    }
    (void)snprintf(text, sizeof text,
                   "the destination is not on the allow-list; ask an operator to add %s://%.100s "
                   "to webhook_destinations on every node",
                   url.plain ? "http" : "https", url.origin);
    return kl_call_field(call, KL_INVALID_ARGUMENT, "url", text);
}

static bool count_item(void *arg, const Kluis__Store__ItemRecord *record)
{
    (void)record;
    return ++*(size_t *)arg < KL_WEBHOOKS_MAX;
}

static enum kl_status check_room(struct kl_call *call, const struct kl_item *item)
{
    size_t n = 0;
    enum kl_status st;

    if (item->record != NULL) {
        return kl_call_field(call, KL_ALREADY_EXISTS, "name",
                             "the vault has a webhook with this name; delete it first");
    }
    st = kl_core_items(&call->read->view, kl_pb_view(item->vault->vault_id), KL_ITEM_WEBHOOK, "",
                       count_item, &n);
    return st == KL_OK && n == KL_WEBHOOKS_MAX
               ? kl_call_field(call, KL_NOT_ALLOWED, "vault",
                               "a vault can have at most 16 webhooks; delete one first")
               : st;
}

static enum kl_status answer_created(struct kl_call *call, const char *name, const char *url)
{
    Kluis__V1__Webhook *to = kl_arena_message(call->arena, &kluis__v1__webhook__descriptor);

    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    to->created_ms = call->time_ms;
    to->name = kl_arena_text(call->arena, name);
    to->url = kl_arena_text(call->arena, url);
    to->state = kl_arena_text(call->arena, "active");
    return kl_respond(call, "webhook", to);
}

/* Plans the command that stores the webhook. `url` is the request's URL without its query. */
static enum kl_status plan_store(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 char *url, struct kl_plan *plan)
{
    const Kluis__V1__WebhookCreateRequest *req = (const void *)call->request;
    Kluis__Item__Webhook value = KLUIS__ITEM__WEBHOOK__INIT;
    Kluis__Store__ItemRecord record = KLUIS__STORE__ITEM_RECORD__INIT;
    struct kl_buf plain = KL_BUF(PLAIN_MAX);
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    struct kl_buf sealed = KL_BUF(KL_RECORD_MAX);
    struct kl_bytes packed = {NULL, 0};
    struct kl_event_place end = {0, 0};
    struct kl_webhook_change change;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = call->entropy->fill(call->entropy->ctx, id, sizeof id);

    st = st == KL_OK ? kl_core_feed_end(&call->read->view, kl_pb_view(vault->vault_id), &end) : st;
    st = st == KL_OK ? kl_buf_put(&plain, req->secret, strlen(req->secret) + 1) : st;
    st = st == KL_OK ? kl_buf_printf(&plain, "%s", req->url + strlen(url)) : st;
    st = st == KL_OK ? kl_item_seal(call, vault, id, id, kl_buf_bytes(&plain), &wrapped, &sealed)
                     : st;
    value.vault = vault->name;
    value.url = url;
    value.ca = req->ca;
    value.sealed = (ProtobufCBinaryData){sealed.len, sealed.ptr};
    value.wrapped_key = (ProtobufCBinaryData){wrapped.len, wrapped.ptr};
    value.after_index = end.index;
    value.after_n = end.n;
    st = st == KL_OK ? kl_arena_pack(call->arena, &value.base, &packed) : st;
    record.kind = KL_ITEM_WEBHOOK;
    record.name = req->name;
    record.item_id = (ProtobufCBinaryData){sizeof id, id};
    record.value = kl_pb_data(packed);
    kl_webhook_change(&change, vault, &record, (ProtobufCBinaryData){0, NULL});
    st = st == KL_OK ? kl_plan_propose(call, &change.command, false, kl_item_done, plan) : st;
    kl_buf_wipe(&plain);
    kl_buf_wipe(&wrapped);
    kl_buf_wipe(&sealed);
    return st;
}

enum kl_status kl_plan_webhook_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__WebhookCreateRequest *req = (const void *)call->request;
    char url[KL_URL_MAX + 1];
    struct kl_item item;
    enum kl_status st = read_webhook(call, req->vault, req->name, &item);

    plan->step = KL_STEP_REPLY;
    (void)snprintf(url, sizeof url, "%.*s", (int)strcspn(req->url, "?"), req->url);
    if (st == KL_OK && (item.record == NULL || !kl_call_is_retry(call))) {
        st = check_request(call, req);
        st = st == KL_OK ? check_room(call, &item) : st;
        st = st == KL_OK ? plan_store(call, item.vault, url, plan) : st;
    }
    return st == KL_OK ? answer_created(call, req->name, url) : st;
}

/* ---- deleting ---- */

enum kl_status kl_plan_webhook_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__WebhookDeleteRequest *req = (const void *)call->request;
    Kluis__Store__ItemRecord record = KLUIS__STORE__ITEM_RECORD__INIT;
    struct kl_webhook_change change;
    struct kl_item item;
    enum kl_status st = read_webhook(call, req->vault, req->name, &item);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
    if (st == KL_OK && item.record != NULL) {
        record.kind = KL_ITEM_WEBHOOK;
        record.name = item.record->name;
        kl_webhook_change(&change, item.vault, &record, item.record->item_id);
        st = kl_plan_propose(call, &change.command, false, kl_item_done, plan);
    } else if (st == KL_OK && !kl_call_is_retry(call)) {
        st = no_webhook(call);
    }
    return st;
}

/* ---- testing ---- */

static void start_test(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    call->node->webhooks->test(call->node->webhooks->ctx, call->state, done, arg);
}

static enum kl_status answer_test(struct kl_call *call, enum kl_status status,
                                  struct kl_bytes result, struct kl_plan *plan)
{
    const struct kl_webhook_test *test = call->state;
    Kluis__V1__WebhookTestResponse *r = status == KL_OK ? kl_response(call) : NULL;

    (void)result;
    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return status == KL_OK ? KL_NO_MEMORY : status;
    }
    r->http_status = test->answer.http_status;
    r->error = kl_arena_text(call->arena, test->answer.error);
    return KL_OK;
}

/* Refuses to test a suspended webhook, because a success would suggest that it gets events. */
static enum kl_status check_not_suspended(struct kl_call *call, const struct kl_item *item)
{
    const struct kl_webhook_progress stored = kl_webhook_stored_progress((const void *)item->value);
    struct kl_backlog backlog;
    const enum kl_status st = kl_core_backlog(&call->read->view, kl_pb_view(item->vault->vault_id),
                                              stored.cursor, 0, &backlog);

    return st == KL_OK && backlog.suspended ? kl_call_field(call, KL_NOT_ALLOWED, "name", suspended)
                                            : st;
}

enum kl_status kl_plan_webhook_test(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__WebhookTestRequest *req = (const void *)call->request;
    struct kl_webhook_test *test = NULL;
    struct kl_item item;
    enum kl_status st = read_webhook(call, req->vault, req->name, &item);

    st = st == KL_OK && item.record == NULL ? no_webhook(call) : st;
    st = st == KL_OK ? check_not_suspended(call, &item) : st;
    st = st == KL_OK && call->node->webhooks == NULL ? KL_UNAVAILABLE : st;
    test = st == KL_OK ? kl_arena_alloc(call->arena, sizeof *test) : NULL;
    if (test == NULL) {
        return st == KL_OK ? KL_NO_MEMORY : st;
    }
    call->state = test;
    test->to.webhook = (struct kl_webhook){item.vault, item.record, (void *)item.value};
    test->group = kl_group_id(call->group);
    test->deadline_us = call->deadline_us;
    *plan = (struct kl_plan){.step = KL_STEP_WAIT, .start = start_test, .then = answer_test};
    return kl_destination_decrypt(&test->to, call->keyring);
}
