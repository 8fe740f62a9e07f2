/* Implements the follower of an event feed (follow.h), and the public watches on top of it. */
#include "client/lib/vaults/follow.h"

#include "client/lib/client.h"
#include "client/lib/dispatch.h"
#include "client/lib/objects/objects.h"
#include "common/backoff.h"
#include "common/event_filter.h"

#include <stdio.h>

enum {
    PAGE = 100,
    POSITION_MAX = 128,
    PAUSE_MIN_MS = 500,
    PAUSE_MAX_MS = 30000,
    OUTAGE_PAUSE_MAX_MS = 2000, /* A follower should resume soon after an outage. */
    REFILTER_US = 20000,        /* the shortest time between two changes of the filters */
    ACCEPTED_US = 1000000,      /* A node that keeps a retried call this long is serving it. */
};

struct kl_follower {
    struct kl_follower *next; /* in client->followers */
    struct kluis_client *client;
    const struct kl_follower_owner *owner;
    void *arg;
    struct kluis_watch *watch; /* owned; NULL for the library's own followers */
    struct kluis_read read;
    char position[POSITION_MAX]; /* "" if there is none yet, or if it was lost */
    uint64_t due_us;             /* the earliest time of the next call */
    uint64_t refilter_us;        /* the earliest time of a call with new filters */
    uint32_t failures;           /* consecutive failed calls */
    struct kl_call *call; /* the call in progress while it is known to be unfinished, or NULL */
    bool calling;         /* A call has started, and call_ended() has not run yet. */
    bool refilter;        /* The filters have changed since the last call started. */
    bool cancelled;       /* The follower has cancelled the call in progress. */
    bool cut_off;         /* The last call did not reach a leader. */
    bool reporting;       /* The watch's notice is queued or running. */
    bool stopped;
    char vault[];
};

struct kluis_watch {
    struct kl_notice notice; /* must be the first member */
    struct kl_follower *follower;
    kluis_watch_fn fn;
    void *arg;
    bool running; /* The callback is running. */
    pthread_cond_t returned;
    struct kluis_watch_report report; /* It points into the next two members. */
    struct kluis_events *page;
    char message[KL_CLIENT_MESSAGE_MAX];
    size_t filters_n;
    struct kluis_event_filter filters[]; /* The strings follow this array. */
};

/* ---------------------------------------------------------------- followers */

static void wake_timer(struct kl_follower *f)
{
    (void)pthread_cond_signal(&f->client->timer_wake);
}

struct kl_follower *kl_follower_new(struct kluis_client *client, const char *vault,
                                    const struct kl_follower_owner *owner, void *arg)
{
    const size_t size = strlen(vault) + 1;
    struct kl_follower *f = kl_calloc(1, sizeof *f + size);

    if (f == NULL) {
        return NULL;
    }
    memcpy(f->vault, vault, size);
    f->client = client;
    f->owner = owner;
    f->arg = arg;
    f->read.consistency = KLUIS_READ_LINEARIZABLE;
    f->next = client->followers;
    client->followers = f;
    wake_timer(f);
    return f;
}

static void follower_free(struct kl_follower *f)
{
    if (f->watch != NULL) {
        kluis_events_free(f->watch->page);
        kl_free(f->watch);
    }
    kl_free(f);
}

void kl_follow_free(struct kluis_client *client)
{
    while (client->followers != NULL) {
        struct kl_follower *f = client->followers;

        client->followers = f->next;
        follower_free(f);
    }
}

void kl_follower_stop(struct kl_follower *f)
{
    f->stopped = true;
    wake_timer(f);
}

void kl_follower_refilter(struct kl_follower *f, bool at_once)
{
    f->refilter = true;
    if (at_once || f->due_us == UINT64_MAX) {
        f->due_us = 0;
    }
    wake_timer(f);
}

bool kl_follower_is_starting(const struct kl_follower *f)
{
    return f->position[0] == '\0' && f->failures == 0;
}

bool kl_follower_has_failed(const struct kl_follower *f)
{
    return f->failures != 0;
}

bool kl_follower_is_cut_off(const struct kl_follower *f, uint64_t now_us)
{
    const struct kl_call *call = f->call;

    /* A call retries until its deadline, so its pauses show an outage long before it fails. */
    return f->cut_off || (call != NULL && call->pauses != 0 &&
                          (call->state != KL_CALL_SENT || now_us < call->attempt_us + ACCEPTED_US));
}

/* Returns true for the failures that leave the position valid and end without any action. */
static bool is_outage(enum kl_status st)
{
    return st == KL_UNAVAILABLE || st == KL_NOT_LEADER || st == KL_SEALED || st == KL_TIMEOUT ||
           st == KL_EXPIRED || st == KL_CLOSED || st == KL_TOO_OLD || st == KL_NO_SPACE;
}

/* Returns the pause after a failure, shortened at random so that clients do not call together. */
static uint64_t back_off_us(struct kl_follower *f)
{
    const uint64_t max_ms = f->cut_off ? OUTAGE_PAUSE_MAX_MS : PAUSE_MAX_MS;
    const uint64_t us = 1000 * kl_backoff(PAUSE_MIN_MS, max_ms, f->failures);

    return us - kl_client_random(f->client) % (us / 4);
}

static void failed(struct kl_follower *f, enum kl_status st, const char *message)
{
    const struct kluis_watch_report report = {.status = kl_public(st),
                                              .message = message,
                                              .failures = f->failures,
                                              .outage = is_outage(st),
                                              .missed = !is_outage(st)};

    if (st == KL_NOT_FOUND && f->position[0] != '\0') {
        f->position[0] = '\0'; /* The next call fetches a new one, and reports the gap. */
        return;
    }
    f->cut_off = report.outage;
    /* The old filters may have caused a refusal, so new ones are tried at once. */
    f->due_us = f->refilter && !report.outage ? 0 : kl_client_now_us() + back_off_us(f);
    f->failures += f->failures != UINT32_MAX;
    f->owner->report(f->arg, &report);
}

static void advance(struct kl_follower *f, const struct kluis_events *page)
{
    const struct kluis_watch_report report = {.message = "",
                                              .events = page->items,
                                              .events_n = page->n,
                                              .failures = f->failures,
                                              .missed = f->position[0] == '\0'};

    f->failures = 0;
    if (page->n == 0 && !page->more && !report.missed && f->owner->holds_position(f->arg)) {
        return;
    }
    (void)snprintf(f->position, sizeof f->position, "%s", page->position);
    f->owner->report(f->arg, &report);
}

static void call_ended(void *arg, enum kl_status st, Kluis__V1__Reply *reply,
                       const struct kl_failure *failure)
{
    struct kl_follower *f = arg;
    struct kluis_client *client = f->client;
    const char *message = st == KL_OK ? "" : failure->text;
    struct kluis_events *page = NULL;
    struct kl_notice *notice = NULL;
    uint32_t pause_ms = 0;

    (void)pthread_mutex_lock(&client->lock);
    st = st == KL_OK ? kl_events_page(reply, &page, &pause_ms) : st;
    f->calling = false;
    f->call = NULL;
    if (!f->stopped && !f->cancelled && !client->closing) {
        if (st == KL_OK) {
            f->cut_off = reply->emergency;
            f->due_us = kl_client_now_us() + pause_ms * 1000ull;
            advance(f, page);
        } else {
            failed(f, st, message[0] == '\0' ? kl_status_info(st)->text : message);
        }
    }
    if (f->reporting) {
        notice = &f->watch->notice;
        f->watch->page = page;
        page = NULL;
    }
    wake_timer(f);
    (void)pthread_mutex_unlock(&client->lock);
    if (notice != NULL) {
        kl_dispatch(client, notice);
    }
    kluis_events_free(page);
    kl_reply_free(reply);
}

struct kl_call *kl_call_find(const struct kluis_client *client, const void *arg)
{
    for (size_t i = 0; i < client->heap_n; i++) {
        if (client->heap[i]->arg == arg) {
            return client->heap[i];
        }
    }
    return NULL;
}

static void start_call(struct kl_follower *f)
{
    struct kluis_client *client = f->client;
    struct kluis_event_filter filters[KL_EVENT_FILTERS_MAX];
    /* A call with new filters does not wait and is never cancelled, so that a series of changes
     * cannot keep events from arriving. A call after a failure reports the recovery at once. */
    const struct kluis_event_wait wait = {
        .after = f->position[0] == '\0' ? KLUIS_EVENTS_NOW : f->position,
        .filters = filters,
        .filters_n = f->owner->filters(f->arg, filters),
        .max = PAGE,
        .wait_ms = f->refilter || f->failures != 0 || f->cut_off ? 0 : KL_EVENT_WAIT_MAX_MS,
    };
    struct kl_request request = {.read = f->read};
    enum kl_status st;

    f->refilter_us = f->refilter ? kl_client_now_us() + REFILTER_US : f->refilter_us;
    f->refilter = false;
    f->cancelled = false;
    if (wait.filters_n == 0) {
        f->due_us = UINT64_MAX;
        return;
    }
    kl_failure_clear();
    f->calling = true;
    st = kl_events_request(client, f->vault, &wait, 0, &request);
    (void)pthread_mutex_unlock(&client->lock);
    st = st == KL_OK ? kl_call_start(client, &request, call_ended, f) : st;
    if (st != KL_OK) {
        call_ended(f, st, NULL, kl_failure_last());
    }
    (void)pthread_mutex_lock(&client->lock);
    f->call = kl_call_find(client, f);
}

/* Ends the call in progress, and tells its node to stop waiting. */
static void cancel_call(struct kl_follower *f)
{
    struct kl_call *call = f->call;
    struct kl_work work;

    kl_work_init(&work);
    if (call->state == KL_CALL_SENT) {
        kl_connection_retain(call->connection);
        work.cancels[work.cancels_n++] =
            (struct kl_send){.connection = call->connection, .stream = call->stream};
    }
    f->cut_off = kl_follower_is_cut_off(f, kl_client_now_us());
    f->cancelled = true;
    kl_failure_format(&call->failure, KL_CANCELLED, KL_REASON_NONE,
                      "the wait for these events is no longer needed");
    kl_attempt_end(f->client, call, KL_CANCELLED, NULL, &work);
    kl_work_flush(f->client, &work);
}

bool kl_follow_on_timer(struct kluis_client *client, uint64_t *next_us)
{
    for (struct kl_follower **at = &client->followers; *at != NULL && !client->closing;
         at = &(*at)->next) {
        struct kl_follower *f = *at;

        if (f->refilter && !f->stopped && kl_client_now_us() < f->refilter_us) {
            *next_us = f->refilter_us < *next_us ? f->refilter_us : *next_us;
            continue;
        }
        if (f->call != NULL && f->call->state != KL_CALL_DONE &&
            (f->stopped || (f->refilter && f->call->waits))) {
            cancel_call(f);
            return true;
        }
        if (f->calling || f->reporting) {
            continue;
        }
        if (f->stopped) {
            *at = f->next;
            if (f->watch != NULL) { /* follower_free() cannot, as it may block after a fork. */
                (void)pthread_cond_destroy(&f->watch->returned);
            }
            follower_free(f);
            return true;
        }
        if (f->due_us <= kl_client_now_us()) {
            start_call(f);
            return true;
        }
        *next_us = f->due_us < *next_us ? f->due_us : *next_us;
    }
    return false;
}

/* ---------------------------------------------------------------- public watches */

static size_t watch_filters(void *arg, struct kluis_event_filter *out)
{
    const struct kluis_watch *watch = arg;

    memcpy(out, watch->filters, watch->filters_n * sizeof *out);
    return watch->filters_n;
}

static bool watch_holds_position(void *arg)
{
    (void)arg;
    return false; /* The filters of a watch never change. */
}

/* Keeps a report for the callback. The follower makes no call until the callback has returned, so
 * reports do not pile up when the application is slow. */
static void watch_report(void *arg, const struct kluis_watch_report *report)
{
    struct kluis_watch *watch = arg;

    if (report->status != KLUIS_OK || report->events_n != 0 || report->missed ||
        report->failures != 0) {
        (void)snprintf(watch->message, sizeof watch->message, "%s", report->message);
        watch->report = *report;
        watch->report.message = watch->message;
        watch->follower->reporting = true;
    }
}

void kl_notice_leave(struct kl_notice *notice)
{
    (void)notice;
}

static void run_callback(struct kl_notice *notice)
{
    struct kluis_watch *watch = (struct kluis_watch *)notice;
    struct kl_follower *f = watch->follower;
    struct kluis_client *client = f->client;

    (void)pthread_mutex_lock(&client->lock);
    if (!f->stopped) {
        watch->running = true;
        (void)pthread_mutex_unlock(&client->lock);
        watch->fn(watch->arg, &watch->report);
        (void)pthread_mutex_lock(&client->lock);
        watch->running = false;
        (void)pthread_cond_broadcast(&watch->returned);
    }
    kluis_events_free(watch->page);
    watch->page = NULL;
    f->reporting = false;
    wake_timer(f);
    (void)pthread_mutex_unlock(&client->lock);
}

static const char *append_text(char **tail, const char *text)
{
    const size_t size = strlen(text) + 1;
    const char *copy = memcpy(*tail, text, size);

    *tail += size;
    return copy;
}

static struct kluis_watch *watch_new(const struct kluis_watch_options *o)
{
    size_t size = sizeof(struct kluis_watch) + o->filters_n * sizeof o->filters[0];
    struct kluis_watch *watch;
    char *tail;

    for (size_t i = 0; i < o->filters_n; i++) {
        size += strlen(o->filters[i].kind) + 1;
        size += o->filters[i].name == NULL ? 0 : strlen(o->filters[i].name) + 1;
    }
    watch = kl_calloc(1, size);
    if (watch == NULL) {
        return NULL;
    }
    tail = (char *)(watch->filters + o->filters_n);
    for (size_t i = 0; i < o->filters_n; i++) {
        const char *name = o->filters[i].name;

        watch->filters[i].kind = append_text(&tail, o->filters[i].kind);
        watch->filters[i].name = name == NULL ? NULL : append_text(&tail, name);
    }
    watch->filters_n = o->filters_n;
    watch->notice = (struct kl_notice){.run = run_callback, .discard = kl_notice_leave};
    watch->fn = o->on_report;
    watch->arg = o->arg;
    return watch;
}

static enum kl_status check_options(const struct kluis_watch_options *o)
{
    if (o->on_report == NULL) {
        return kl_require(NULL, "on_report");
    }
    if (o->filters_n == 0) {
        kl_client_refuse("filters", "a watch needs 1 to %d filters", KL_EVENT_FILTERS_MAX);
        return KL_INVALID_ARGUMENT;
    }
    if (o->after != NULL && strlen(o->after) >= POSITION_MAX) {
        kl_client_refuse("after", "a position has at most %d bytes", POSITION_MAX - 1);
        return KL_INVALID_ARGUMENT;
    }
    return kl_events_check_filters(o->filters, o->filters_n);
}

static enum kl_status watch_start(struct kluis_client *client, const char *vault,
                                  const struct kluis_watch_options *o, struct kluis_watch **out)
{
    static const struct kl_follower_owner owner = {watch_filters, watch_holds_position,
                                                   watch_report};
    const bool now = o->after == NULL || strcmp(o->after, KLUIS_EVENTS_NOW) == 0;
    struct kluis_watch *watch = watch_new(o);
    struct kl_follower *f;

    if (watch == NULL) {
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_lock(&client->lock);
    f = kl_follower_new(client, vault, &owner, watch);
    if (f != NULL) {
        (void)pthread_cond_init(&watch->returned, NULL);
        (void)snprintf(f->position, sizeof f->position, "%s", now ? "" : o->after);
        f->read = client->read;
        f->watch = watch;
        watch->follower = f;
        *out = watch;
    } else {
        kl_free(watch);
    }
    (void)pthread_mutex_unlock(&client->lock);
    return f == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kluis_status kluis_watch_start(struct kluis_client *client, const char *vault,
                                    const struct kluis_watch_options *options,
                                    struct kluis_watch **out)
{
    KL_USE_CLIENT(client);
    struct kluis_watch_options own = {0};
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_inherited_check(client) : st;
    st = st == KL_OK ? kl_require(options, "options") : st;
    st = st == KL_OK ? kl_require(out, "out") : st;
    if (st == KL_OK) {
        const size_t size_min = offsetof(struct kluis_watch_options, arg) + sizeof own.arg;

        st = kl_options_copy(options, size_min, &own, sizeof own);
    }
    st = st == KL_OK ? check_options(&own) : st;
    return kl_finish(st == KL_OK ? watch_start(client, vault, &own, out) : st);
}

void kluis_watch_stop(struct kluis_watch *watch)
{
    KL_USE_CLIENT(watch == NULL ? NULL : watch->follower->client);
    struct kluis_client *client;

    if (watch == NULL) {
        return;
    }
    client = watch->follower->client;
    (void)pthread_mutex_lock(&client->lock);
    while (watch->running && kl_client_may_block() && !client->inherited) {
        (void)pthread_cond_wait(&watch->returned, &client->lock);
    }
    kl_follower_stop(watch->follower);
    (void)pthread_mutex_unlock(&client->lock);
}
