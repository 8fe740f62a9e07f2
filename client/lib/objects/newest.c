/*
 * Finds the newest versions of a secret. Normally the node lists versions newest first, and only
 * the first pages are read. Versions that were stored before feature level 3 have no order. For
 * them, all pages are read and sorted, keeping only as many versions as were requested.
 */
#include "client/lib/client.h"
#include "client/lib/results.h"

#include <stdlib.h>

struct search {
    struct kluis_client *client;
    const char *vault, *name;
    uint64_t deadline_us;
    bool newest_first; /* false once the node has proved unable to sort */
    size_t want;
    struct kluis_secret
        *best[KL_NEWEST_MAX + KL_PAGE_MAX]; /* the newest versions so far, plus room for a page */
    size_t n;
    char token[KL_PAGE_TOKEN_MAX + 1]; /* the next page's token; "" = no more pages */
};

static void forget(struct search *s, size_t keep)
{
    while (s->n > keep) {
        kluis_secret_free(s->best[--s->n]);
    }
}

static int by_age(const void *a, const void *b)
{
    const struct kluis_secret *const *x = a;
    const struct kluis_secret *const *y = b;

    return ((*x)->created_ms < (*y)->created_ms) - ((*x)->created_ms > (*y)->created_ms);
}

/* Adds a page to the result, and drops the versions beyond the requested number. */
static enum kl_status take_page(struct search *s, const Kluis__V1__SecretListVersionsResponse *page)
{
    if (page->n_secrets > KL_PAGE_MAX || strlen(page->next_page_token) > KL_PAGE_TOKEN_MAX) {
        kl_client_explain("the node's reply cannot be decoded");
        return KL_PROTOCOL;
    }
    for (size_t i = 0; i < page->n_secrets; i++) {
        enum kl_status st = kl_secret_out(page->secrets[i], false, &s->best[s->n]);

        if (st != KL_OK) {
            return st;
        }
        s->n++;
    }
    if (!s->newest_first) {
        qsort(s->best, s->n, sizeof s->best[0], by_age);
    }
    forget(s, s->want);
    (void)snprintf(s->token, sizeof s->token, "%s", page->next_page_token);
    return KL_OK;
}

static enum kl_status read_page(struct search *s)
{
    const struct kl_ask ask = {KL_RPC(Secrets, ListVersions), s->vault,
                               kl_client_left_ms(s->deadline_us)};
    Kluis__V1__SecretListVersionsRequest message = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    message.vault = kl_pb_text(s->vault);
    message.name = kl_pb_text(s->name);
    message.page_size =
        s->newest_first && s->want - s->n < KL_PAGE_MAX ? (uint32_t)(s->want - s->n) : KL_PAGE_MAX;
    message.page_token = s->token;
    message.newest_first = s->newest_first;
    st = kl_ask(s->client, &ask, &message, &response);
    if (st == KL_OK) {
        st = take_page(s, (const Kluis__V1__SecretListVersionsResponse *)response);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

/* Reads pages until there are enough sorted versions, or all pages if they are unsorted. */
static enum kl_status read_pages(struct search *s)
{
    enum kl_status st;

    do {
        st = read_page(s);
    } while (st == KL_OK && s->token[0] != '\0' && (!s->newest_first || s->n < s->want));
    return st;
}

/* Returns true if the search must restart unsorted: the versions have no stored order, or the
 * version that the page token names has been purged. */
static bool without_order(const struct search *s, enum kl_status st)
{
    return s->newest_first &&
           (st == KL_UNIMPLEMENTED || (st == KL_INVALID_ARGUMENT && s->token[0] != '\0'));
}

static enum kl_status hand_over(struct search *s, struct kluis_secret_list **out)
{
    struct kluis_secret_list *list = kl_calloc(1, sizeof *list);

    if (list != NULL && s->n != 0) {
        list->items = kl_calloc(s->n, sizeof(struct kluis_secret *));
    }
    if (list == NULL || (s->n != 0 && list->items == NULL)) {
        kl_free(list);
        return KL_NO_MEMORY;
    }
    for (; list->n < s->n; list->n++) {
        list->items[list->n] = s->best[list->n];
    }
    s->n = 0;
    *out = list;
    return KL_OK;
}

static enum kl_status check(const struct kluis_client *client, const char *vault, const char *name,
                            uint32_t n, const void *out)
{
    enum kl_status st = kl_object_require(client, vault, name);

    if (st == KL_OK) {
        st = kl_require(out, "out");
    }
    if (st == KL_OK && (n == 0 || n > KL_NEWEST_MAX)) {
        kl_client_refuse("n", "the number of versions must be 1 to %d", KL_NEWEST_MAX);
        st = KL_INVALID_ARGUMENT;
    }
    return st;
}

enum kluis_status kluis_secret_list_newest(struct kluis_client *client, const char *vault,
                                           const char *name, uint32_t n, uint32_t timeout_ms,
                                           struct kluis_secret_list **out)
{
    KL_USE_CLIENT(client);
    struct search s = {
        .client = client, .vault = vault, .name = name, .newest_first = true, .want = n};
    enum kl_status st;

    kl_begin();
    st = check(client, vault, name, n, out);
    if (st != KL_OK) {
        return kl_finish(st);
    }
    s.deadline_us = kl_client_until_us(client, timeout_ms);
    st = read_pages(&s);
    if (without_order(&s, st)) {
        forget(&s, 0);
        s.token[0] = '\0';
        s.newest_first = false;
        kl_failure_clear();
        st = read_pages(&s);
    }
    if (st == KL_OK) {
        st = hand_over(&s, out);
    }
    forget(&s, 0);
    return kl_finish(st);
}
