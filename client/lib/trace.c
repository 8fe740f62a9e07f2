/*
 * Implements kluis_on_trace(). Attempts are recorded under the client's lock, and reported without
 * the lock when the call has ended. Also queues traces and outage reports for an event loop.
 */
#include "client/lib/client.h"

#include <stdio.h>

enum { TRIES_MAX = 16, WHY_MAX = 160 };

struct kl_trace {
    struct kl_notice notice;
    kluis_trace_fn fn;
    void *arg;
    uint64_t start_us;
    char method[KL_METHOD_MAX + 1]; /* This and the next two are set when the call ends. */
    enum kl_status status;
    uint64_t elapsed_us;
    size_t n; /* all attempts, including those that the ring has overwritten */
    struct noted {
        struct kluis_try told;
        char address[KL_CLIENT_ADDRESS_MAX];
        char region[KL_LOCATION_MAX + 1];
        char why[WHY_MAX];
    } ring[TRIES_MAX];
};

void kluis_on_trace(struct kluis_client *client, kluis_trace_fn fn, void *arg)
{
    KL_USE_CLIENT(client);
    (void)pthread_mutex_lock(&client->lock);
    client->tracing = fn;
    client->tracing_arg = arg;
    (void)pthread_mutex_unlock(&client->lock);
}

struct kl_trace *kl_trace_new(const struct kluis_client *client)
{
    struct kl_trace *trace = client->tracing == NULL ? NULL : kl_calloc(1, sizeof *trace);

    if (trace != NULL) {
        trace->fn = client->tracing;
        trace->arg = client->tracing_arg;
        trace->start_us = kl_client_now_us();
    }
    return trace;
}

void kl_trace_try(struct kl_trace *trace, const struct kl_endpoint *at, enum kl_status status,
                  const Kluis__V1__Reply *reply, const char *why)
{
    struct noted *t;

    if (trace == NULL) {
        return;
    }
    t = &trace->ring[trace->n++ % TRIES_MAX];
    (void)snprintf(t->address, sizeof t->address, "%s", at->address);
    (void)snprintf(t->region, sizeof t->region, "%s", reply == NULL ? "" : reply->region);
    (void)snprintf(t->why, sizeof t->why, "%s", why);
    t->told = (struct kluis_try){
        .address = t->address,
        .node_id = reply == NULL ? 0 : reply->node_id,
        .region = t->region,
        .status = kl_public(status),
        .why = t->why,
        .elapsed_us = kl_client_now_us() - trace->start_us,
    };
}

void kl_trace_end(const struct kl_call *call)
{
    struct kl_trace *trace = call->trace;

    if (trace != NULL) {
        memcpy(trace->method, call->method, sizeof trace->method);
        trace->status = call->status;
        trace->elapsed_us = kl_client_now_us() - trace->start_us;
    }
}

static void report(const struct kl_trace *trace)
{
    const struct kluis_try *tries[TRIES_MAX];
    size_t n = 0;

    for (size_t i = trace->n > TRIES_MAX ? trace->n - TRIES_MAX : 0; i < trace->n; i++) {
        tries[n++] = &trace->ring[i % TRIES_MAX].told;
    }
    trace->fn(trace->arg, &(struct kluis_trace){
                              .method = trace->method,
                              .status = kl_public(trace->status),
                              .elapsed_us = trace->elapsed_us,
                              .tries = tries,
                              .tries_n = n,
                          });
}

void kl_trace_tell(const struct kl_call *call)
{
    if (call->trace != NULL) {
        report(call->trace);
    }
}

static void run_trace(struct kl_notice *notice)
{
    report((struct kl_trace *)notice);
    kl_free(notice);
}

void kl_trace_queue(struct kluis_client *client, struct kl_call *call)
{
    struct kl_trace *trace = call->trace;

    if (trace != NULL) {
        call->trace = NULL;
        trace->notice = (struct kl_notice){.run = run_trace};
        kl_dispatch_report(client, &trace->notice);
    }
}

struct outage {
    struct kl_notice notice;
    kluis_waiting_fn fn;
    void *arg;
    char address[KL_CLIENT_ADDRESS_MAX];
    char why[KL_CLIENT_MESSAGE_MAX];
};

static void run_outage(struct kl_notice *notice)
{
    struct outage *outage = (struct outage *)notice;

    outage->fn(outage->arg, outage->address, outage->why);
    kl_free(outage);
}

bool kl_waiting_queue(struct kluis_client *client, kluis_waiting_fn fn, void *arg,
                      const char *address, const char *why)
{
    struct outage *outage;

    if (!kl_dispatch_on_loop(client)) {
        return false;
    }
    outage = kl_malloc(sizeof *outage);
    if (outage != NULL) { /* Without memory, the report is dropped like a trace. */
        *outage = (struct outage){.notice.run = run_outage, .fn = fn, .arg = arg};
        (void)snprintf(outage->address, sizeof outage->address, "%s", address);
        (void)snprintf(outage->why, sizeof outage->why, "%s", why);
        kl_dispatch_report(client, &outage->notice);
    }
    return true;
}
