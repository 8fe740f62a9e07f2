/* Implements the functions that read a vault's event feed (kluis_events.h). */
#include "client/lib/client.h"
#include "client/lib/results.h"
#include "client/lib/vaults/follow.h"
#include "common/event_filter.h"

#include <assert.h>
#include <errno.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

static_assert(KLUIS_EVENT_FILTERS_MAX == KL_EVENT_FILTERS_MAX, "the public limit must match");

enum { POLL_MS = 1000 }; /* The pause after a stale read, for which a node does not wait. */

struct result {
    struct kluis_events events;
    struct kluis_event items[];
};

void kluis_events_free(struct kluis_events *events)
{
    kl_result_free(events);
}

static enum kl_status take(ProtobufCMessage **message, void *out)
{
    const Kluis__V1__EventListResponse *r = (const Kluis__V1__EventListResponse *)*message;
    struct result *result =
        kl_result_new(sizeof *result + r->n_events * sizeof result->items[0], message);

    if (result == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < r->n_events; i++) {
        const Kluis__V1__Event *from = r->events[i];

        result->items[i] = (struct kluis_event){
            .position = from->position,
            .time_ms = from->time_ms,
            .type = from->type,
            .kind = from->kind,
            .name = from->name,
            .version = from->version,
            .not_before_s = from->not_before_s,
            .expires_s = from->expires_s,
        };
    }
    result->events = (struct kluis_events){result->items, r->n_events, r->position, r->more};
    *(struct kluis_events **)out = &result->events;
    return KL_OK;
}

static enum kluis_status ask(struct kluis_client *client, Kluis__V1__EventListRequest *message,
                             const char *vault, uint32_t timeout_ms, struct kluis_events **out)
{
    const struct kl_ask ask = {KL_RPC(Events, List), vault, timeout_ms};
    enum kl_status st = kl_object_require(client, vault, "");

    st = st == KL_OK ? kl_require(out, "out") : st;
    message->vault = kl_pb_text(vault);
    return kl_ask_and_finish(client, &ask, st, message, take, out);
}

enum kluis_status kluis_events_list(struct kluis_client *client, const char *vault,
                                    const char *after, uint32_t max, uint32_t timeout_ms,
                                    struct kluis_events **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__EventListRequest message = KLUIS__V1__EVENT_LIST_REQUEST__INIT;

    kl_begin();
    message.after = kl_pb_text_or_empty(after);
    message.page_size = max;
    return ask(client, &message, vault, timeout_ms, out);
}

enum kluis_status kluis_events_now(struct kluis_client *client, const char *vault,
                                   uint32_t timeout_ms, struct kluis_events **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__EventListRequest message = KLUIS__V1__EVENT_LIST_REQUEST__INIT;

    kl_begin();
    message.now = true;
    return ask(client, &message, vault, timeout_ms, out);
}

/* ---- one call that waits for events ---- */

enum kl_status kl_events_check_filters(const struct kluis_event_filter *filters, size_t n)
{
    if (n > KL_EVENT_FILTERS_MAX) {
        kl_client_refuse("filters", "a call may have at most %d filters", KL_EVENT_FILTERS_MAX);
        return KL_TOO_LARGE;
    }
    if (n != 0 && filters == NULL) {
        return kl_require(NULL, "filters");
    }
    for (size_t i = 0; i < n; i++) {
        const char *kind = kl_pb_text_or_empty(filters[i].kind);

        if (strcmp(kind, "secret") != 0 && strcmp(kind, "key") != 0 &&
            strcmp(kind, "certificate") != 0) {
            kl_client_refuse("filters.kind", "the kind must be secret, key or certificate");
            return KL_INVALID_ARGUMENT;
        }
    }
    return KL_OK;
}

enum kl_status kl_events_request(const struct kluis_client *client, const char *vault,
                                 const struct kluis_event_wait *wait, uint32_t timeout_ms,
                                 struct kl_request *request)
{
    Kluis__V1__EventListRequest message = KLUIS__V1__EVENT_LIST_REQUEST__INIT;
    Kluis__V1__EventFilter filters[KL_EVENT_FILTERS_MAX];
    Kluis__V1__EventFilter *list[KL_EVENT_FILTERS_MAX];
    uint64_t total_ms = timeout_ms == 0 ? client->timeout_ms : timeout_ms;
    enum kl_status st;

    for (size_t i = 0; i < wait->filters_n; i++) {
        kluis__v1__event_filter__init(&filters[i]);
        filters[i].kind = kl_pb_text(wait->filters[i].kind);
        filters[i].name = kl_pb_text_or_empty(wait->filters[i].name);
        list[i] = &filters[i];
    }
    message.vault = kl_pb_text(vault);
    message.now = wait->after != NULL && strcmp(wait->after, KLUIS_EVENTS_NOW) == 0;
    message.after = kl_pb_text_or_empty(message.now ? NULL : wait->after);
    message.page_size = wait->max;
    message.wait_ms = message.now ? 0 : wait->wait_ms;
    message.filters = list;
    message.n_filters = wait->filters_n;
    total_ms += message.wait_ms;
    request->method = KL_RPC(Events, List);
    request->timeout_ms = total_ms < KL_DEADLINE_MAX_MS ? (uint32_t)total_ms : KL_DEADLINE_MAX_MS;
    request->waits = message.wait_ms != 0;
    kl_route_key('s', vault, request->key);
    st = kl_request_pack(request, &message, KL_CLIENT_REQUEST_MAX);
    if (st != KL_OK) {
        kl_buf_wipe(&request->payload);
    }
    return st;
}

enum kl_status kl_events_page(const Kluis__V1__Reply *reply, struct kluis_events **out,
                              uint32_t *pause_ms)
{
    ProtobufCMessage *response = NULL;
    enum kl_status st =
        kl_message_unpack(&kluis__v1__event_list_response__descriptor,
                          kl_bytes_of(reply->payload.data, reply->payload.len), &response);
    const bool waited = st == KL_OK && ((const Kluis__V1__EventListResponse *)response)->waited;

    st = st == KL_OK ? take(&response, out) : st;
    *pause_ms = st == KL_OK && !waited && (*out)->n == 0 && !(*out)->more ? POLL_MS : 0;
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

/* ---- kluis_events_wait() ---- */

/* The result of a waiting call. The caller may leave before the call ends, so both hold a
 * reference. */
struct pending {
    atomic_uint refs;
    atomic_bool ended; /* The members below are set. */
    int fd;            /* An eventfd that becomes readable when the call has ended. */
    enum kl_status status;
    Kluis__V1__Reply *reply;
    struct kl_failure failure;
};

static void pending_release(struct pending *p)
{
    if (atomic_fetch_sub(&p->refs, 1) == 1) {
        kl_reply_free(p->reply);
        (void)close(p->fd);
        kl_free(p);
    }
}

static void call_ended(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                       const struct kl_failure *failure)
{
    struct pending *p = arg;

    p->status = status;
    p->reply = reply;
    if (status != KL_OK) {
        p->failure = *failure;
    }
    atomic_store(&p->ended, true);
    (void)eventfd_write(p->fd, 1);
    pending_release(p);
}

/* Sleeps until `fd` is readable or timeout_ms has passed; -1 disables either. Returns KL_CANCELLED
 * if the caller's descriptor ended the sleep. */
static enum kl_status sleep_on(int fd, const int *stop_fd, int timeout_ms)
{
    struct pollfd fds[] = {{.fd = fd, .events = POLLIN},
                           {.fd = stop_fd == NULL ? -1 : *stop_fd, .events = POLLIN}};

    if (poll(fds, 2, timeout_ms) < 0 && errno != EINTR) {
        return KL_NO_MEMORY;
    }
    if ((fds[1].revents & POLLNVAL) != 0) {
        kl_client_refuse("stop_fd", "the file descriptor is not open");
        return KL_INVALID_ARGUMENT;
    }
    if (fds[1].revents != 0) {
        kl_client_explain("the application stopped the wait for events");
        return KL_CANCELLED;
    }
    return KL_OK;
}

/* Makes a blocking call that `stop_fd` can interrupt. An interrupted call continues in the
 * background until it ends or the client is closed. */
static enum kl_status run(struct kluis_client *client, struct kl_request *request,
                          const int *stop_fd, Kluis__V1__Reply **reply)
{
    const struct kluis_read read = kl_read_of(client, request);
    struct pending *p = kl_calloc(1, sizeof *p);
    enum kl_status st;

    if (p == NULL || (p->fd = eventfd(0, EFD_CLOEXEC)) < 0) {
        kl_free(p);
        kl_client_explain("the process has no memory or no file descriptor left");
        return KL_NO_MEMORY;
    }
    atomic_init(&p->refs, 2);
    st = kl_call_start(client, request, call_ended, p);
    if (st != KL_OK) {
        atomic_store(&p->refs, 1);
    }
    while (st == KL_OK && !atomic_load(&p->ended)) {
        st = sleep_on(p->fd, stop_fd, -1);
    }
    if (st == KL_OK && p->status != KL_OK) {
        st = p->status;
        *kl_failure_last() = p->failure;
    } else if (st == KL_OK) {
        kl_read_served(&read, p->reply);
        *reply = p->reply;
        p->reply = NULL;
    }
    pending_release(p);
    return st;
}

static enum kl_status check_wait(const struct kluis_event_wait *wait)
{
    if (!kl_client_may_block()) {
        kl_client_explain(
            "a blocking call is not allowed inside a callback, because it would deadlock");
        return KL_INVALID_ARGUMENT;
    }
    if (wait->wait_ms > KL_EVENT_WAIT_MAX_MS) {
        kl_client_refuse("wait_ms", "a call may wait for at most %d ms", KL_EVENT_WAIT_MAX_MS);
        return KL_INVALID_ARGUMENT;
    }
    return kl_events_check_filters(wait->filters, wait->filters_n);
}

static enum kl_status wait_for(struct kluis_client *client, const char *vault,
                               const struct kluis_event_wait *wait, uint32_t timeout_ms,
                               struct kluis_events **out)
{
    struct kl_request request = {0};
    Kluis__V1__Reply *reply = NULL;
    struct kluis_events *page = NULL;
    uint32_t pause_ms = 0;
    enum kl_status st = sleep_on(-1, wait->stop_fd, 0);

    st = st == KL_OK ? kl_events_request(client, vault, wait, timeout_ms, &request) : st;
    st = st == KL_OK ? run(client, &request, wait->stop_fd, &reply) : st;
    st = st == KL_OK ? kl_events_page(reply, &page, &pause_ms) : st;
    if (st == KL_OK && pause_ms != 0) {
        const uint32_t wait_ms = request.waits ? wait->wait_ms : 0;

        st = sleep_on(-1, wait->stop_fd, (int)(wait_ms < pause_ms ? wait_ms : pause_ms));
    }
    if (st == KL_OK) {
        *out = page;
    } else {
        kluis_events_free(page);
    }
    kl_reply_free(reply);
    kl_buf_wipe(&request.payload);
    return st;
}

enum kluis_status kluis_events_wait(struct kluis_client *client, const char *vault,
                                    const struct kluis_event_wait *wait, uint32_t timeout_ms,
                                    struct kluis_events **out)
{
    KL_USE_CLIENT(client);
    struct kluis_event_wait own = {0};
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(wait, "wait") : st;
    st = st == KL_OK ? kl_require(out, "out") : st;
    if (st == KL_OK) {
        const size_t size_min = offsetof(struct kluis_event_wait, wait_ms) + sizeof own.wait_ms;

        st = kl_options_copy(wait, size_min, &own, sizeof own);
    }
    st = st == KL_OK ? check_wait(&own) : st;
    return kl_finish(st == KL_OK ? wait_for(client, vault, &own, timeout_ms, out) : st);
}
