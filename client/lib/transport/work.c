/*
 * Performs the work that was queued under the client's lock but must run without it: dialling,
 * sending and calling callbacks.
 */
#include "client/lib/cache/cache.h"
#include "client/lib/client.h"

#include <assert.h>

/* One step of one call adds at most this many entries to each array of struct kl_work. */
enum { STEP_MAX = 6 };

void kl_work_init(struct kl_work *work)
{
    work->foreign = false;
    work->sends_n = 0;
    work->cancels_n = 0;
    work->ends_n = 0;
    work->connections_n = 0;
}

bool kl_work_empty(const struct kl_work *work)
{
    return work->sends_n + work->cancels_n + work->ends_n + work->connections_n == 0;
}

bool kl_work_full(const struct kl_work *work)
{
    const size_t limit = KL_CLIENT_BATCH_MAX - STEP_MAX;

    return work->sends_n > limit || work->cancels_n > limit || work->ends_n > limit ||
           work->connections_n > limit;
}

void kl_work_send(struct kl_work *work, struct kl_connection *connection, struct kl_call *call)
{
    assert(work->sends_n < KL_CLIENT_BATCH_MAX);
    kl_call_retain(call);
    kl_connection_retain(connection);
    kl_call_show(connection->client, call);
    kl_token_retain(call->token);
    work->sends[work->sends_n++] = (struct kl_send){call, connection, call->stream, call->token};
}

void kl_work_connection(struct kl_work *work, struct kl_connection *connection,
                        enum kl_connection_do what)
{
    assert(work->connections_n < KL_CLIENT_BATCH_MAX);
    kl_connection_retain(connection);
    work->connections[work->connections_n].what = what;
    work->connections[work->connections_n++].connection = connection;
}

void kl_client_leave(struct kluis_client *client, size_t n)
{
    (void)pthread_mutex_lock(&client->lock);
    assert(client->active >= n);
    client->active -= n;
    if (client->active == 0 && client->closing) {
        (void)pthread_cond_signal(&client->timer_wake);
    }
    (void)pthread_mutex_unlock(&client->lock);
}

static void do_connections(struct kl_work *work)
{
    for (size_t i = 0; i < work->connections_n; i++) {
        struct kl_connection *connection = work->connections[i].connection;

        switch (work->connections[i].what) {
        case KL_CONNECTION_DIAL:
            kl_connection_dial(connection, work->foreign);
            break;
        case KL_CONNECTION_PING:
            kl_connection_ping(connection);
            break;
        case KL_CONNECTION_CLOSE:
            kl_connection_close(connection);
            break;
        }
        kl_connection_release(connection);
    }
    work->connections_n = 0;
}

static void do_cancels(struct kl_work *work)
{
    for (size_t i = 0; i < work->cancels_n; i++) {
        struct kl_send *s = &work->cancels[i];
        struct kl_frame frame = {.type = KL_FRAME_CANCEL, .stream = s->stream};

        if (kl_conn_send(s->connection->conn, &frame) != KL_OK) {
            /* Cancelling is best effort; a late reply is ignored. */
        }
        kl_connection_release(s->connection);
    }
    work->cancels_n = 0;
}

static enum kl_status send_one(const struct kl_send *s)
{
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    enum kl_status st = kl_message_pack(s->call, s->token, kl_client_now_us(), &packed);
    struct kl_frame frame = {.type = KL_FRAME_REQUEST, .stream = s->stream};

    if (st == KL_OK) {
        frame.body = kl_buf_bytes(&packed);
        st = kl_conn_send(s->connection->conn, &frame);
    }
    kl_buf_wipe(&packed);
    return st;
}

/* Retries a call whose request could not be sent, unless the call has moved on in the meantime. */
static void not_sent(struct kluis_client *client, const struct kl_send *s, enum kl_status st,
                     struct kl_work *next)
{
    struct kl_call *call = s->call;

    (void)pthread_mutex_lock(&client->lock);
    if (call->state == KL_CALL_SENT && call->connection == s->connection &&
        call->stream == s->stream) {
        kl_connection_take(call, next);
        kl_attempt_lost(client, call, s->connection->endpoint,
                        st == KL_CLOSED ? KL_UNAVAILABLE : st, KL_REASON_NONE, false,
                        st == KL_CLOSED ? "the connection was lost" : kl_status_info(st)->text,
                        next);
    }
    (void)pthread_mutex_unlock(&client->lock);
}

static void do_sends(struct kluis_client *client, struct kl_work *work, struct kl_work *next)
{
    struct kl_conn *corked = NULL;

    for (size_t i = 0; i < work->sends_n; i++) {
        struct kl_send *s = &work->sends[i];
        enum kl_status st;

        if (work->sends_n > 1 && s->connection->conn != corked) {
            if (corked != NULL) {
                kl_conn_uncork(corked);
            }
            corked = s->connection->conn;
            kl_conn_cork(corked);
        }
        st = send_one(s);
        if (st != KL_OK) {
            if (kl_work_full(next)) {
                kl_work_run(client, next); /* KL_CLIENT_HOPS_MAX bounds this recursion. */
            }
            not_sent(client, s, st, next);
        }
    }
    if (corked != NULL) {
        kl_conn_uncork(corked);
    }
    for (size_t i = 0; i < work->sends_n; i++) {
        kl_call_release(work->sends[i].call);
        kl_connection_release(work->sends[i].connection);
        kl_token_release(work->sends[i].token);
    }
    work->sends_n = 0;
}

static void leave_to_timer(struct kluis_client *client, struct kl_work *work)
{
    (void)pthread_mutex_lock(&client->lock);
    for (size_t i = 0; i < work->ends_n; i++) {
        work->ends[i]->next = client->ended;
        client->ended = work->ends[i];
    }
    (void)pthread_cond_signal(&client->timer_wake);
    (void)pthread_mutex_unlock(&client->lock);
}

/* Runs the callbacks of an ended call, and releases the client's reference to it. */
static void complete(struct kl_notice *notice)
{
    struct kl_call *call = (struct kl_call *)notice;
    Kluis__V1__Reply *reply = call->reply;

    call->reply = NULL;
    if (reply != NULL) {
        kl_read_served(&call->read, reply);
    }
    kl_trace_tell(call);
    call->done(call->arg, call->status, reply, &call->failure);
    kl_call_release(call);
}

static void discard(struct kl_notice *notice)
{
    kl_call_discard((struct kl_call *)notice);
}

static void do_ends(struct kluis_client *client, struct kl_work *work)
{
    size_t n = work->ends_n;

    if (n == 0) {
        return;
    }
    if (work->foreign) {
        leave_to_timer(client, work);
        work->ends_n = 0;
        return;
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_call *call = work->ends[i];
        const bool on_loop = kl_dispatch_on_loop(client);

        kl_trace_end(call);
        if (call->write) {
            kl_cache_wrote(client, call);
        }
        if (on_loop && call->calls_back) {
            call->notice = (struct kl_notice){.run = complete, .discard = discard};
            kl_dispatch(client, &call->notice);
            continue;
        }
        if (on_loop) { /* Only the trace of such a call waits for the loop. */
            kl_trace_queue(client, call);
        }
        kl_client_in_callback(true);
        complete(&call->notice);
        kl_client_in_callback(false);
    }
    work->ends_n = 0;
    kl_client_leave(client, n);
}

void kl_work_run(struct kluis_client *client, struct kl_work *work)
{
    /* A failed send leads to one more try, and so on, at most KL_CLIENT_HOPS_MAX times each. */
    while (!kl_work_empty(work)) {
        struct kl_work next;

        kl_work_init(&next);
        next.foreign = work->foreign;
        do_connections(work);
        do_sends(client, work, &next);
        do_cancels(work);
        do_ends(client, work);
        *work = next; /* Continue with the retries that failed sends have queued. */
    }
}

void kl_work_flush(struct kluis_client *client, struct kl_work *work)
{
    (void)pthread_mutex_unlock(&client->lock);
    kl_work_run(client, work);
    (void)pthread_mutex_lock(&client->lock);
}
