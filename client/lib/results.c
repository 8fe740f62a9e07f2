/* Allocates results that own their protobuf message, and sends the requests that produce them. */
#include "client/lib/results.h"

#include <stdalign.h>
#include <stdio.h>

struct head {
    alignas(max_align_t) ProtobufCMessage *message;
    size_t size; /* bytes in the whole allocation, including this header */
};

void *kl_result_new(size_t size, ProtobufCMessage **message)
{
    struct head *head = kl_calloc(1, sizeof *head + size);

    if (head == NULL) {
        return NULL;
    }
    *head = (struct head){*message, sizeof *head + size};
    *message = NULL;
    return head + 1;
}

void kl_result_free(void *result)
{
    if (result != NULL) {
        struct head *head = (struct head *)result - 1;

        kl_pb_wipe_free(head->message, &kl_pb_allocator);
        kl_wipe(head, head->size);
        kl_free(head);
    }
}

/* The layout that the public lists of keys, certificates, requests and issuers share. Pages are
 * copied to and from this type with memcpy(), because their own types differ. */
struct page {
    void **items;
    size_t n;
    char *next;
};
#define SAME_LAYOUT(list)                                                                          \
    (sizeof(struct list) == sizeof(struct page) &&                                                 \
     offsetof(struct list, n) == offsetof(struct page, n) &&                                       \
     offsetof(struct list, next) == offsetof(struct page, next))
_Static_assert(SAME_LAYOUT(kluis_key_list) && SAME_LAYOUT(kluis_certificate_list) &&
                   SAME_LAYOUT(kluis_certificate_request_list) && SAME_LAYOUT(kluis_issuer_list),
               "a public list differs from struct page");

static void page_done(struct page *page)
{
    for (size_t i = 0; i < page->n; i++) {
        void *item;

        memcpy(&item, &page->items[i], sizeof item);
        kl_result_free(item);
    }
    kl_free(page->items);
    kl_free(page->next);
}

enum kl_status kl_result_page(void *messages, size_t n, const char *token, kl_take_fn take,
                              void *out)
{
    struct page page = {.items = kl_calloc(n + 1, sizeof(void *))};
    void *list = kl_malloc(sizeof page);
    enum kl_status st = page.items == NULL || list == NULL ? KL_NO_MEMORY : KL_OK;

    if (st == KL_OK && token[0] != '\0') {
        page.next = kl_strdup(token);
        st = page.next == NULL ? KL_NO_MEMORY : KL_OK;
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        st = take((ProtobufCMessage **)messages + i, &page.items[i]);
        page.n += st == KL_OK;
    }
    if (st != KL_OK) {
        page_done(&page);
        kl_free(list);
        return st;
    }
    memcpy(list, &page, sizeof page);
    memcpy(out, &list, sizeof list);
    return KL_OK;
}

void kl_result_page_free(void *list)
{
    struct page page;

    if (list != NULL) {
        memcpy(&page, list, sizeof page);
        page_done(&page);
        kl_free(list);
    }
}

void kl_result_tags(Kluis__V1__Tag *const *from, size_t n, struct kluis_tag *to)
{
    for (size_t i = 0; i < n; i++) {
        to[i] = (struct kluis_tag){from[i]->key, from[i]->value};
    }
}

void kl_result_actions(Kluis__V1__LifetimeAction *const *from, size_t n,
                       struct kluis_lifetime_action *to)
{
    for (size_t i = 0; i < n; i++) {
        to[i] = (struct kluis_lifetime_action){from[i]->action, from[i]->after_create,
                                               from[i]->before_expiry, from[i]->percent};
    }
}

enum kl_status kl_texts_in(const char *const *texts, size_t n, const char *field, char ***list,
                           size_t *list_n)
{
    union { /* protobuf-c needs non-const pointers but does not write through them. */
        const char *const *in;
        char **out;
    } u = {.in = texts};
    enum kl_status st = n == 0 ? KL_OK : kl_require(texts, field);

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        st = kl_require(texts[i], field);
    }
    if (st == KL_OK) {
        *list = u.out;
        *list_n = n;
    }
    return st;
}

enum kl_status kl_actions_in(const struct kluis_lifetime_action *actions, size_t n,
                             struct kl_action_array *out)
{
    enum { ACTIONS_MAX = 16 }; /* This only bounds memory; the cluster enforces the real limit. */
    struct kl_action_array a = {NULL, NULL};

    *out = a;
    if (n == 0) {
        return KL_OK;
    }
    if (actions == NULL) {
        return kl_require(actions, "actions");
    }
    if (n > ACTIONS_MAX) {
        kl_client_refuse("actions", "at most %d lifetime actions are allowed", ACTIONS_MAX);
        return KL_INVALID_ARGUMENT;
    }
    a.actions = kl_calloc(n, sizeof *a.actions);
    a.list = kl_calloc(n, sizeof(Kluis__V1__LifetimeAction *));
    if (a.actions == NULL || a.list == NULL) {
        kl_actions_done(&a);
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        kluis__v1__lifetime_action__init(&a.actions[i]);
        a.actions[i].action = kl_pb_text_or_empty(actions[i].action);
        a.actions[i].after_create = kl_pb_text_or_empty(actions[i].after_create);
        a.actions[i].before_expiry = kl_pb_text_or_empty(actions[i].before_expiry);
        a.actions[i].percent = actions[i].percent;
        a.list[i] = &a.actions[i];
    }
    *out = a;
    return KL_OK;
}

void kl_actions_done(struct kl_action_array *actions)
{
    kl_free(actions->actions);
    kl_free(actions->list);
    *actions = (struct kl_action_array){NULL, NULL};
}

enum kl_status kl_file_check(const void *file, size_t len)
{
    enum kl_status st = kl_require(file, "file");

    if (st == KL_OK && len > KL_KEY_FILE_MAX) {
        kl_client_refuse("file", "the file may have at most %d bytes", KL_KEY_FILE_MAX);
        st = KL_TOO_LARGE;
    }
    return st;
}

/* Works like kl_ask(), but decodes the response as another type that has the same fields. */
static enum kl_status ask_as(struct kluis_client *client, const struct kl_ask *ask,
                             const ProtobufCMessageDescriptor *type, const void *message,
                             ProtobufCMessage **response)
{
    struct kl_request request = {.method = ask->method, .timeout_ms = ask->timeout_ms};
    enum kl_status st;

    kl_route_key('s', ask->vault, request.key);
    st = kl_request_pack(&request, message, KL_CLIENT_REQUEST_MAX);
    if (st == KL_OK) {
        st = kl_request_run(client, &request, type, response);
    }
    kl_buf_wipe(&request.payload);
    return st;
}

enum kl_status kl_ask(struct kluis_client *client, const struct kl_ask *ask, const void *message,
                      ProtobufCMessage **response)
{
    return ask_as(client, ask, ask->method->response, message, response);
}

enum kluis_status kl_ask_and_finish(struct kluis_client *client, const struct kl_ask *ask,
                                    enum kl_status checked, const void *message,
                                    kl_convert_fn convert, void *out)
{
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    if (checked != KL_OK) {
        return kl_finish(checked);
    }
    st = kl_ask(client, ask, message, &response);
    if (st == KL_OK && out != NULL) {
        st = convert(&response, out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kl_status kl_ask_object(struct kluis_client *client, const struct kl_kind *kind,
                             const struct kl_method *method, const char *vault, uint32_t timeout_ms,
                             const void *message, void *out)
{
    const struct kl_ask ask = {method, vault, timeout_ms};
    ProtobufCMessage *response = NULL;
    enum kl_status st = ask_as(client, &ask, kind->one, message, &response);

    if (st == KL_OK && out != NULL) {
        st = kind->object_out(response, true, out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

enum kl_status kl_method_of_kind(const char *kind, const struct kl_method *const *methods,
                                 const struct kl_method **out)
{
    static const char *const kinds[] = {"secret", "key", "certificate"};

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        if (strcmp(kinds[i], kind) == 0) {
            *out = methods[i];
            return KL_OK;
        }
    }
    kl_client_refuse("kind", "the kind must be \"secret\", \"key\" or \"certificate\"");
    return KL_INVALID_ARGUMENT;
}
