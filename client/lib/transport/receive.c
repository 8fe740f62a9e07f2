/* Handles the events of a connection: it opened, frames arrived, or it closed. */
#include "client/lib/client.h"

#include <assert.h>

/* The number of replies handled per acquisition of the lock. Each reply can add two sends to the
 * work batch: a retry and a queued call. */
enum { REPLIES_MAX = KL_CLIENT_BATCH_MAX / 4 };

struct replies {
    size_t n;
    struct {
        uint32_t stream;
        enum kl_status status; /* the result of unpacking the reply */
        Kluis__V1__Reply *reply;
    } items[REPLIES_MAX];
    bool goaway;
};

static void on_open(void *user, struct kl_conn *conn, uint64_t peer_node)
{
    struct kl_connection *connection = user;
    struct kluis_client *client = connection->client;
    struct kl_endpoint *e = &client->endpoints[connection->endpoint];
    struct kl_work work;

    (void)peer_node; /* TLS has already verified the host name. */
    kl_work_init(&work);
    (void)pthread_mutex_lock(&client->lock);
    if (connection->conn == NULL) {
        kl_conn_retain(conn);
        connection->conn = conn;
    }
    if (connection->overtaken) {
        kl_connection_catch_up(connection);
    }
    connection->open = true;
    connection->opened_us = kl_client_now_us();
    e->opening_us = connection->opened_us - connection->heard_us;
    connection->heard_us = connection->opened_us;
    kl_reach_opened(client, connection->endpoint);
    e->failures = 0;
    e->blocked_until_us = 0;
    e->hopeless = false;
    kl_route_alive(client, connection->endpoint);
    do {
        kl_work_flush(client, &work);
        kl_connection_reconcile(connection, KL_CLIENT_BATCH_MAX / 2, &work);
    } while (work.sends_n != 0);
    kl_work_flush(client, &work); /* This closes a connection that is no longer needed. */
    if (connection->last_stream == 0) {
        /* A standby connection has no calls, so the timer thread must authenticate it. */
        (void)pthread_cond_signal(&client->timer_wake);
    }
    (void)pthread_mutex_unlock(&client->lock);
}

static void take_message(struct kl_bytes message, uint32_t stream, struct replies *in)
{
    ProtobufCMessage *reply = NULL;
    enum kl_status st = kl_message_unpack(&kluis__v1__reply__descriptor, message, &reply);

    in->items[in->n].stream = stream;
    in->items[in->n].status = st;
    in->items[in->n++].reply = (Kluis__V1__Reply *)reply;
}

static enum kl_status take_reply(struct kl_connection *connection, const struct kl_frame *frame,
                                 struct replies *in)
{
    struct kl_buf whole = KL_BUF(0);
    enum kl_status st = kl_assembler_add(connection->assembler, frame, &whole);

    if (st == KL_OK) {
        take_message(whole.ptr == NULL ? frame->body : kl_buf_bytes(&whole), frame->stream, in);
    } else if (st == KL_NOT_FOUND) {
        st = KL_OK; /* The reply continues in later frames. */
    }
    kl_buf_wipe(&whole);
    return st;
}

static enum kl_status take_frame(struct kl_connection *connection, struct kl_conn *conn,
                                 const struct kl_frame *frame, struct replies *in)
{
    struct kl_frame pong = {.type = KL_FRAME_PONG, .stream = frame->stream};

    switch (frame->type) {
    case KL_FRAME_REPLY:
        return take_reply(connection, frame, in);
    case KL_FRAME_GOAWAY:
        in->goaway = true;
        return KL_OK;
    case KL_FRAME_PING:
        return kl_conn_send(conn, &pong);
    case KL_FRAME_PONG:
        return KL_OK;
    default:
        return KL_PROTOCOL; /* Nodes never send other frame types to clients. */
    }
}

static void handle_goaway(struct kl_connection *connection, struct kl_work *work)
{
    struct kluis_client *client = connection->client;
    struct kl_endpoint *e = &client->endpoints[connection->endpoint];
    struct kl_call *call;

    kl_connection_retire(connection);
    /* A load balancer passes the next connection to another node. */
    if (!client->forwarding || !kl_reach_may_be_balancer(e)) {
        e->blocked_until_us = kl_client_now_us() + KL_CLIENT_GOAWAY_PAUSE_MS * 1000u;
    }
    while ((call = connection->queue.first) != NULL) {
        kl_connection_take(call, work);
        kl_attempt_lost(client, call, connection->endpoint, KL_UNAVAILABLE, KL_REASON_NONE, false,
                        "the node is shutting down", work);
        if (kl_work_full(work)) {
            kl_work_flush(client, work);
        }
    }
    kl_connection_reconcile(connection, 0,
                            work); /* closes the connection if it has no calls left */
}

/* Passes each reply to its call. The caller holds the lock. */
static void handle_replies(struct kl_connection *connection, struct replies *in,
                           struct kl_work *work)
{
    struct kluis_client *client = connection->client;

    connection->heard_us = kl_client_now_us();
    connection->pinged_us = 0;
    connection->awaited = false;
    client->endpoints[connection->endpoint].told = false;
    kl_route_alive(client, connection->endpoint);
    for (size_t i = 0; i < in->n; i++) {
        struct kl_call *call = kl_connection_find(connection, in->items[i].stream);

        if (call == NULL) {
            continue; /* The call has already timed out or been cancelled. */
        }
        kl_connection_take(call, work);
        if (in->items[i].status == KL_OK) {
            kl_attempt_replied(client, call, connection->endpoint, in->items[i].reply, work);
            in->items[i].reply = NULL;
        } else {
            kl_attempt_lost(client, call, connection->endpoint, in->items[i].status, KL_REASON_NONE,
                            true, "the node's reply cannot be decoded", work);
        }
    }
    if (in->goaway && !connection->leaving) {
        handle_goaway(connection, work);
    }
}

static void on_frames(void *user, struct kl_conn *conn, const struct kl_frame *frames, size_t n)
{
    struct kl_connection *connection = user;
    struct kluis_client *client = connection->client;
    enum kl_status st = KL_OK;
    size_t i = 0;

    kl_conn_cork(conn); /* Batch the requests that callbacks start into one write. */
    while (i < n && st == KL_OK) {
        struct replies in = {.n = 0, .goaway = false};
        struct kl_work work;

        while (i < n && in.n < REPLIES_MAX && st == KL_OK) {
            st = take_frame(connection, conn, &frames[i++], &in);
        }
        kl_work_init(&work);
        (void)pthread_mutex_lock(&client->lock);
        handle_replies(connection, &in, &work);
        (void)pthread_mutex_unlock(&client->lock);
        for (size_t j = 0; j < in.n; j++) {
            kl_reply_free(in.items[j].reply);
        }
        kl_work_run(client, &work);
    }
    kl_conn_uncork(conn);
    if (st != KL_OK) {
        kl_conn_close(conn);
    }
}

/* Returns any remaining sent or queued call of a closed connection, or NULL. */
static struct kl_call *any_call(struct kl_connection *connection, size_t *bucket)
{
    for (; *bucket < KL_CLIENT_BUCKETS; (*bucket)++) {
        if (connection->buckets[*bucket].first != NULL) {
            return connection->buckets[*bucket].first;
        }
    }
    return connection->queue.first;
}

/*
 * Updates the endpoint's failure state after its connection closed, and describes the cause in
 * `why`. Returns true if the address is a peer port, which demands a client certificate. With TLS
 * 1.3, requests can be sent before that rejection arrives, but the node never reads them.
 */
static bool judge(struct kl_connection *connection, enum kl_status status, const char *reason,
                  char why[KL_CLIENT_MESSAGE_MAX])
{
    struct kl_endpoint *e = &connection->client->endpoints[connection->endpoint];
    const bool for_nodes = connection->open && status == KL_UNAUTHENTICATED;

    (void)snprintf(
        why, KL_CLIENT_MESSAGE_MAX, "%s%s",
        status == KL_UNAUTHENTICATED && !for_nodes ? "its certificate is not trusted: " : "",
        for_nodes ? "this is the node's port for other nodes, not the one for clients" : reason);
    e->rejections = status == KL_UNAUTHENTICATED ? e->rejections + 1 : 0;
    if ((!connection->open && !connection->overtaken) || for_nodes) {
        kl_reach_missed(connection->client, connection->endpoint);
        e->failures++;
        /* Another address of the name may have a good certificate. */
        e->hopeless = e->rejections != 0 && e->rejections >= connection->dial.choices;
        e->blocked_until_us =
            kl_client_now_us() + (for_nodes
                                      ? KL_CLIENT_BACKOFF_MAX_MS * 1000u
                                      : kl_client_backoff_us(connection->client, e->failures - 1));
    }
    return for_nodes;
}

/* Returns true if the node has closed a connection that served and was no longer in use. */
static bool ended_idle(const struct kl_connection *connection, enum kl_status status)
{
    return status == KL_CLOSED && connection->last_stream != 0 && !connection->leaving &&
           connection->sent_n == 0 && !connection->awaited && connection->unfit_us == 0;
}

/* Returns the reason code for the calls of a connection that closed with this status. */
static enum kl_reason reason_of_close(enum kl_status status, bool peer_port)
{
    if (status == KL_UNAUTHENTICATED) {
        return peer_port ? KL_REASON_PEER_PORT : KL_REASON_NODE_CERTIFICATE_UNTRUSTED;
    }
    return status == KL_NOT_FOUND ? KL_REASON_HOST_NOT_RESOLVED : KL_REASON_NONE;
}

/* Calls the kluis_on_waiting() callback, once per outage of an endpoint. */
static void report_waiting(struct kl_connection *connection, const char *why)
{
    struct kluis_client *client = connection->client;
    const bool could_block = kl_client_may_block();
    kluis_waiting_fn waiting;
    void *arg;

    (void)pthread_mutex_lock(&client->lock);
    waiting = client->endpoints[connection->endpoint].told ? NULL : client->waiting;
    arg = client->waiting_arg;
    client->endpoints[connection->endpoint].told |= waiting != NULL;
    (void)pthread_mutex_unlock(&client->lock);
    if (waiting != NULL && !kl_waiting_queue(client, waiting, arg, connection->address, why)) {
        kl_client_in_callback(true);
        waiting(arg, connection->address, why);
        kl_client_in_callback(!could_block);
    }
}

void kl_connection_closed(struct kl_connection *connection, enum kl_status status,
                          const char *reason, bool foreign)
{
    struct kluis_client *client = connection->client;
    struct kl_work work;
    struct kl_call *call;
    char why[KL_CLIENT_MESSAGE_MAX];
    bool waits = false;
    bool for_nodes;
    size_t bucket = 0;

    kl_work_init(&work);
    work.foreign = foreign;
    (void)pthread_mutex_lock(&client->lock);
    if (ended_idle(connection, status)) {
        kl_net_dial_worked(client->net, connection->dial);
    }
    kl_connection_retire(connection);
    connection->closed = true;
    for_nodes = judge(connection, status, reason, why);
    while ((call = any_call(connection, &bucket)) != NULL) {
        bool sent = call->state == KL_CALL_SENT && !for_nodes;

        kl_connection_take(call, &work);
        kl_attempt_lost(client, call, connection->endpoint, KL_UNAVAILABLE,
                        reason_of_close(status, for_nodes), sent, why, &work);
        waits |= call->state == KL_CALL_PAUSED && call->pinned < 0 && !call->internal;
        if (kl_work_full(&work)) {
            kl_work_flush(client, &work);
        }
    }
    if (connection->prev != NULL) {
        connection->prev->next = connection->next;
    } else {
        client->connections = connection->next;
    }
    if (connection->next != NULL) {
        connection->next->prev = connection->prev;
    }
    (void)pthread_mutex_unlock(&client->lock);
    kl_work_run(client, &work);
    if (waits) {
        report_waiting(connection, why);
    }
    kl_connection_release(connection);
}

static void on_close(void *user, struct kl_conn *conn, enum kl_status status, const char *reason)
{
    struct kl_connection *connection = user;

    connection->dial = kl_conn_last_dial(conn);
    kl_connection_closed(connection, status, reason, false);
}

const struct kl_conn_handler kl_connection_handler = {
    .on_open = on_open,
    .on_frames = on_frames,
    .on_close = on_close,
};
