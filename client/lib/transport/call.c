/* Creates and starts calls, and waits for the result of a blocking call. */
#include "client/lib/client.h"

#include "common/os/os.h"

#include <assert.h>
#include <stdio.h>

void kl_call_retain(struct kl_call *call)
{
    (void)atomic_fetch_add_explicit(&call->refs, 1, memory_order_relaxed);
}

void kl_call_release(struct kl_call *call)
{
    if (atomic_fetch_sub_explicit(&call->refs, 1, memory_order_acq_rel) == 1) {
        kl_buf_wipe(&call->payload);
        kl_reply_free(call->reply);
        kl_token_release(call->token);
        kl_free(call->trace);
        kl_free(call->nodes);
        kl_free(call);
    }
}

void kl_call_discard(struct kl_call *call)
{
    atomic_store(&call->refs, 1);
    kl_call_release(call);
}

void kl_call_show(const struct kluis_client *client, struct kl_call *call)
{
    kl_token_retain(client->token);
    kl_token_release(call->token);
    call->token = client->token;
}

uint64_t kl_call_expiry(struct kluis_client *client, uint64_t now_us, uint32_t timeout_ms)
{
    int64_t server_ms;

    if (!atomic_load_explicit(&client->server_time_known, memory_order_acquire)) {
        return 0;
    }
    server_ms = (int64_t)(now_us / 1000u) +
                atomic_load_explicit(&client->server_ahead_ms, memory_order_relaxed);
    return server_ms <= 0 ? 0 : (uint64_t)server_ms + timeout_ms + KL_CLOCK_SKEW_MS / 2;
}

static enum kl_status call_new(struct kluis_client *client, struct kl_request *request,
                               kl_call_fn done, void *arg, struct kl_call **out)
{
    const struct kl_method *method = request->method;
    const bool write = method->effect != KL_EFFECT_READS;
    const uint32_t default_ms = method->timeout_ms == 0 ? client->timeout_ms : method->timeout_ms;
    uint32_t timeout_ms = request->timeout_ms == 0 ? default_ms : request->timeout_ms;
    uint64_t now_us = kl_client_now_us();
    struct kl_call *call;

    if (timeout_ms > KL_DEADLINE_MAX_MS) {
        kl_client_refuse("timeout_ms", "the timeout may be at most %d milliseconds",
                         KL_DEADLINE_MAX_MS);
        return KL_INVALID_ARGUMENT;
    }
    if (strlen(method->path) > KL_METHOD_MAX) {
        kl_client_refuse("method", "the method name may have at most %d bytes", KL_METHOD_MAX);
        return KL_INVALID_ARGUMENT;
    }
    call = kl_calloc(1, sizeof *call);
    if (call == NULL) {
        return KL_NO_MEMORY;
    }
    if (write && !kl_os_random(call->request_id, KL_ID_LEN)) {
        kl_free(call);
        return KL_CRYPTO;
    }
    atomic_init(&call->refs, 1);
    (void)snprintf(call->method, sizeof call->method, "%s", method->path);
    (void)snprintf(call->key, sizeof call->key, "%s", request->key);
    call->write = write;
    call->read = kl_read_of(client, request);
    call->internal = request->internal;
    call->calls_back = request->calls_back;
    call->login = request->login;
    call->waits = request->waits;
    call->for_cache = request->for_cache;
    call->expensive =
        request->expensive && !client->brief && call->read.consistency == KLUIS_READ_LINEARIZABLE;
    call->anybody = kl_method_has(method, KL_METHOD_NO_TOKEN);
    call->method_flags = method->flags;
    call->began_us = now_us;
    call->deadline_us = now_us + timeout_ms * 1000ull;
    call->wake_us = call->deadline_us;
    call->expires_ms = write ? kl_call_expiry(client, now_us, timeout_ms) : 0;
    call->done = done;
    call->arg = arg;
    call->state = KL_CALL_PAUSED;
    call->pinned = -1;
    call->hint = -1;
    call->avoid = -1;
    call->sought = -1;
    atomic_init(&call->forward, false);
    atomic_init(&call->allows_follower, false);
    call->payload = request->payload; /* The call takes over the payload. */
    request->payload = KL_BUF(0);
    *out = call;
    return KL_OK;
}

/* Validates a comma-separated list of addresses and stores it in the call. Returns the endpoint of
 * the last address, or -1. The caller holds the lock. */
static int take_nodes(struct kluis_client *client, struct kl_call *call, const char *list)
{
    const char *next = list;
    int endpoint;

    do {
        const size_t n = strcspn(next, ",");
        char address[KL_CLIENT_ADDRESS_MAX];

        (void)snprintf(address, sizeof address, "%.*s", (int)n, next);
        endpoint = n < sizeof address ? kl_route_endpoint(client, address, false) : -1;
        next += n;
    } while (endpoint >= 0 && *next++ == ',');
    call->nodes = endpoint < 0 ? NULL : kl_strdup(list);
    return call->nodes == NULL ? -1 : endpoint;
}

/* Registers the call with the client. After success, its callback is certain to run. The caller
 * holds the lock. */
static enum kl_status admit(struct kluis_client *client, struct kl_call *call, const char *node)
{
    int pinned = -1;
    enum kl_status st = kl_client_check_open(client);

    if (st != KL_OK) {
        return st;
    }
    if (call->write && client->guards_writes && client->emergency_seen) {
        kl_client_explain("nothing was changed, because an earlier read returned old data from a "
                          "node without a leader; start again when the cluster has a leader");
        return KL_UNAVAILABLE;
    }
    if (call->calls_back && kl_dispatch_admit(client) != KL_OK) {
        return KL_EXHAUSTED;
    }
    if (node != NULL) {
        pinned = strchr(node, ',') != NULL ? take_nodes(client, call, node)
                                           : kl_route_endpoint(client, node, false);
        if (pinned < 0) {
            kl_client_refuse(
                "node",
                "\"%.100s\" is not \"host:port\", or the client has too many addresses in use",
                node);
            return KL_INVALID_ARGUMENT;
        }
    }
    st = kl_timer_add(client, call);
    if (st == KL_EXHAUSTED) {
        kl_client_explain("at most %d calls of one client may be in progress", KL_CLIENT_CALLS_MAX);
    }
    if (st != KL_OK) {
        return st;
    }
    call->trace = kl_trace_new(client);
    call->pinned = pinned;
    if (pinned >= 0) {
        client->endpoints[pinned].pins++;
    }
    kl_emergency_begin(client, call);
    client->started++;
    client->active += 2; /* one for the call, one for this thread until kl_client_leave() */
    return KL_OK;
}

enum kl_status kl_call_start(struct kluis_client *client, struct kl_request *request,
                             kl_call_fn done, void *arg)
{
    struct kl_call *call = NULL;
    struct kl_work work;
    enum kl_status st = kl_inherited_check(client);

    st = st == KL_OK ? call_new(client, request, done, arg, &call) : st;
    if (st != KL_OK) {
        goto out;
    }
    kl_work_init(&work);
    work.foreign = true;
    (void)pthread_mutex_lock(&client->lock);
    st = admit(client, call, request->node);
    if (st == KL_OK) {
        kl_attempt(client, call, &work);
    }
    (void)pthread_mutex_unlock(&client->lock);
    if (st != KL_OK) {
        kl_call_release(call);
        goto out;
    }
    kl_work_run(client, &work);
    kl_client_leave(client, 1);
out:
    kl_buf_wipe(&request->payload);
    return st;
}

/* ---------------------------------------------------------------- blocking calls */

struct waiter {
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool done;
    enum kl_status status;
    Kluis__V1__Reply *reply;
    struct kl_failure failure;
};

static void wake_waiter(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                        const struct kl_failure *failure)
{
    struct waiter *w = arg;

    (void)pthread_mutex_lock(&w->lock);
    w->status = status;
    w->reply = reply;
    if (status != KL_OK) {
        w->failure = *failure;
    }
    w->done = true;
    (void)pthread_cond_signal(&w->cond);
    (void)pthread_mutex_unlock(&w->lock); /* The waiter may free *w as soon as this unlocks. */
}

enum kl_status kl_call_wait(struct kluis_client *client, struct kl_request *request,
                            Kluis__V1__Reply **reply)
{
    struct waiter w;
    enum kl_status st;

    if (!kl_client_may_block()) {
        kl_buf_wipe(&request->payload);
        kl_client_explain(
            "a blocking call is not allowed inside a callback, because it would deadlock");
        return KL_INVALID_ARGUMENT;
    }
    w.done = false;
    (void)pthread_mutex_init(&w.lock, NULL);
    (void)pthread_cond_init(&w.cond, NULL);
    st = kl_call_start(client, request, wake_waiter, &w);
    if (st == KL_OK) {
        (void)pthread_mutex_lock(&w.lock);
        while (!w.done) {
            (void)pthread_cond_wait(&w.cond, &w.lock);
        }
        (void)pthread_mutex_unlock(&w.lock);
        st = w.status;
        if (st == KL_OK) {
            const struct kluis_read read = kl_read_of(client, request);

            *reply = w.reply;
            kl_read_served(&read, w.reply);
        } else {
            *kl_failure_last() = w.failure;
        }
    }
    (void)pthread_cond_destroy(&w.cond);
    (void)pthread_mutex_destroy(&w.lock);
    return st;
}
