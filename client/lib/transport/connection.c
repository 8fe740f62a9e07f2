/*
 * Manages one connection to a node (struct kl_connection) and its calls. Calls wait in the connection's
 * queue while it is being dialled, and while KL_CALLS_PER_CONN_MAX calls are in progress.
 */
#include "client/lib/access/trust.h"
#include "client/lib/client.h"

#include <assert.h>
#include <stdio.h>

enum { REDIALS_MAX = 3 }; /* further dials of an address while the first is still opening */

static void list_push(struct kl_call_list *list, struct kl_call *call)
{
    call->next = NULL;
    call->prev = list->last;
    if (list->last != NULL) {
        list->last->next = call;
    } else {
        list->first = call;
    }
    list->last = call;
}

static void list_remove(struct kl_call_list *list, struct kl_call *call)
{
    if (call->prev != NULL) {
        call->prev->next = call->next;
    } else {
        list->first = call->next;
    }
    if (call->next != NULL) {
        call->next->prev = call->prev;
    } else {
        list->last = call->prev;
    }
    call->next = NULL;
    call->prev = NULL;
}

static struct kl_call_list *bucket(struct kl_connection *connection, uint32_t stream)
{
    return &connection->buckets[stream & (KL_CLIENT_BUCKETS - 1)];
}

void kl_connection_retain(struct kl_connection *connection)
{
    (void)atomic_fetch_add_explicit(&connection->refs, 1, memory_order_relaxed);
}

void kl_connection_release(struct kl_connection *connection)
{
    if (atomic_fetch_sub_explicit(&connection->refs, 1, memory_order_acq_rel) == 1) {
        assert(connection->sent_n == 0 && connection->queue.first == NULL);
        if (connection->conn != NULL) {
            kl_conn_release(connection->conn);
        }
        if (connection->assembler != NULL) {
            kl_assembler_free(connection->assembler);
        }
        kl_free(connection);
    }
}

/* Creates a connection object. Its initial reference belongs to common/net and is released in
 * on_close. */
static enum kl_status connection_new(struct kluis_client *client, int endpoint,
                                     struct kl_connection **out)
{
    struct kl_endpoint *e = &client->endpoints[endpoint];
    struct kl_connection *connection = kl_calloc(1, sizeof *connection);
    enum kl_status st;

    if (connection == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_assembler_new(KL_MESSAGE_MAX, KL_CALLS_PER_CONN_MAX, &connection->assembler);
    if (st != KL_OK) {
        kl_free(connection);
        return st;
    }
    atomic_init(&connection->refs, 1);
    connection->client = client;
    connection->endpoint = endpoint;
    connection->heard_us = kl_client_now_us();
    (void)snprintf(connection->address, sizeof connection->address, "%s", e->address);
    (void)snprintf(connection->host, sizeof connection->host, "%s", e->host);
    connection->next = client->connections;
    if (client->connections != NULL) {
        client->connections->prev = connection;
    }
    client->connections = connection;
    e->connection = connection;
    *out = connection;
    return KL_OK;
}

struct kl_call *kl_connection_find(struct kl_connection *connection, uint32_t stream)
{
    struct kl_call *call = bucket(connection, stream)->first;

    while (call != NULL && call->stream != stream) {
        call = call->next;
    }
    return call;
}

static void send_call(struct kl_connection *connection, struct kl_call *call, struct kl_work *work)
{
    do {
        connection->last_stream++;
    } while (connection->last_stream == 0 ||
             kl_connection_find(connection, connection->last_stream) != NULL);
    call->stream = connection->last_stream;
    call->state = KL_CALL_SENT;
    call->sought = -1;
    atomic_store_explicit(&call->forward, connection->client->forwarding && call->pinned < 0,
                          memory_order_relaxed);
    list_push(bucket(connection, call->stream), call);
    /* Silence counts from the first unanswered call, even if that call has timed out since. */
    if (connection->sent_n++ == connection->waiting_n && !connection->awaited) {
        connection->heard_us = kl_client_now_us();
        connection->pinged_us = 0;
    }
    connection->waiting_n += call->waits;
    connection->expensive_n += call->expensive;
    connection->awaited = true;
    kl_work_send(work, connection, call);
}

static bool may_send(const struct kl_connection *connection)
{
    return connection->open && !connection->leaving && connection->sent_n < KL_CALLS_PER_CONN_MAX;
}

void kl_connection_reconcile(struct kl_connection *connection, size_t sends_max,
                             struct kl_work *work)
{
    for (size_t i = 0; i < sends_max && connection->queue.first != NULL && may_send(connection);
         i++) {
        struct kl_call *call = connection->queue.first;

        list_remove(&connection->queue, call);
        send_call(connection, call, work);
    }
    if (connection->leaving && !connection->closed && connection->conn != NULL &&
        connection->sent_n == 0 && connection->queue.first == NULL) {
        kl_work_connection(work, connection, KL_CONNECTION_CLOSE);
    }
}

enum kl_status kl_connection_open(struct kluis_client *client, int endpoint, struct kl_work *work)
{
    struct kl_connection *connection = NULL;
    enum kl_status st = connection_new(client, endpoint, &connection);

    if (st == KL_OK) {
        kl_work_connection(work, connection, KL_CONNECTION_DIAL);
        (void)pthread_cond_signal(&client->timer_wake); /* The timer thread watches the dial. */
    }
    return st;
}

void kl_connection_ask(struct kluis_client *client, int endpoint, struct kl_work *work)
{
    struct kl_connection *connection = client->endpoints[endpoint].connection;

    if (connection == NULL) {
        /* If memory is short, a later call probes again. */
        (void)!kl_connection_open(client, endpoint, work);
    } else if (connection->open && connection->conn != NULL && connection->pinged_us == 0) {
        connection->pinged_us = kl_client_now_us();
        kl_work_connection(work, connection, KL_CONNECTION_PING);
    }
}

enum kl_status kl_connection_put(struct kluis_client *client, int endpoint, struct kl_call *call,
                                 struct kl_work *work)
{
    struct kl_connection *connection = client->endpoints[endpoint].connection;

    if (connection == NULL) {
        enum kl_status st = kl_connection_open(client, endpoint, work);

        if (st != KL_OK) {
            return st;
        }
        connection = client->endpoints[endpoint].connection;
    }
    call->connection = connection;
    if (connection->queue.first == NULL && may_send(connection)) {
        send_call(connection, call, work);
    } else {
        call->state = KL_CALL_QUEUED;
        list_push(&connection->queue, call);
    }
    return KL_OK;
}

void kl_connection_take(struct kl_call *call, struct kl_work *work)
{
    struct kl_connection *connection = call->connection;

    if (call->state == KL_CALL_QUEUED) {
        list_remove(&connection->queue, call);
    } else {
        assert(call->state == KL_CALL_SENT);
        list_remove(bucket(connection, call->stream), call);
        connection->sent_n--;
        connection->waiting_n -= call->waits;
        connection->expensive_n -= call->expensive;
    }
    call->connection = NULL;
    kl_connection_reconcile(connection, 1, work);
}

void kl_connection_retire(struct kl_connection *connection)
{
    struct kl_endpoint *e = &connection->client->endpoints[connection->endpoint];

    connection->leaving = true;
    if (e->connection == connection) {
        e->connection = NULL;
    }
}

void kl_connection_dial(struct kl_connection *connection, bool foreign)
{
    struct kluis_client *client = connection->client;
    struct kl_conn *conn = NULL;
    struct kl_conn_options options = {
        .handler = &kl_connection_handler,
        .user = connection,
        .expect_host = connection->host,
        .out_max = KL_CONN_OUT_MAX,
    };
    struct kl_trust *trust = kl_trust_current(client);
    enum kl_status st;

    connection->withdrawals = trust->withdrawals; /* It is read only after the connection opens. */
    st = kl_conn_dial(client->net, trust->tls, connection->address, &options, &conn);
    kl_trust_release(trust);
    if (st != KL_OK) {
        kl_connection_closed(connection, st, kl_status_info(st)->text, foreign);
        return;
    }
    (void)pthread_mutex_lock(&client->lock);
    if (connection->conn == NULL) {
        connection->conn = conn;
        conn = NULL;
    }
    (void)pthread_mutex_unlock(&client->lock);
    if (conn != NULL) {
        kl_conn_release(conn); /* on_open ran first and took its own reference. */
    }
}

void kl_connection_close(struct kl_connection *connection)
{
    kl_conn_close(connection->conn);
}

/*
 * Sends a PING to a silent node. The PING is postponed while our own output is still queued,
 * because no reply can be expected yet; common/net has its own timeout for a peer that stops
 * reading.
 */
void kl_connection_ping(struct kl_connection *connection)
{
    struct kl_frame frame = {.type = KL_FRAME_PING};

    if (kl_conn_queued(connection->conn) != 0 || kl_conn_send(connection->conn, &frame) != KL_OK) {
        (void)pthread_mutex_lock(&connection->client->lock);
        connection->heard_us = kl_client_now_us();
        connection->pinged_us = 0;
        (void)pthread_mutex_unlock(&connection->client->lock);
    }
}

/* Makes `to` the connection of its endpoint, and hands it the calls that wait for `from`. */
static void overtake(struct kl_connection *from, struct kl_connection *to)
{
    from->overtaken = true;
    to->overtaken = false;
    to->client->endpoints[to->endpoint].connection = to;
    while (from->queue.first != NULL) {
        struct kl_call *call = from->queue.first;

        list_remove(&from->queue, call);
        list_push(&to->queue, call);
        call->connection = to;
    }
}

void kl_connection_catch_up(struct kl_connection *connection)
{
    struct kl_endpoint *e = &connection->client->endpoints[connection->endpoint];

    if (e->connection == NULL) {
        connection->overtaken = false;
        e->connection = connection;
    } else if (!e->connection->open) {
        overtake(e->connection, connection);
    } else {
        kl_connection_retire(connection);
    }
}

/* Dials the address of a slow connection again, because a load balancer may have chosen a dead
 * node. The first dial continues, in case the network is merely slow. */
static void dial_again(struct kl_connection *connection, struct kl_work *work)
{
    struct kluis_client *client = connection->client;

    if (connection->redials < REDIALS_MAX && connection->queue.first != NULL &&
        kl_connection_open(client, connection->endpoint, work) == KL_OK) {
        struct kl_connection *next = client->endpoints[connection->endpoint].connection;

        next->redials = connection->redials + 1;
        overtake(connection, next);
    }
}

/* Moves queued calls to other endpoints when a connection is slow to open. */
static void leave_slow_dial(struct kl_connection *connection, uint64_t now_us, struct kl_work *work)
{
    struct kluis_client *client = connection->client;

    if (client->endpoints_n < 2) {
        return;
    }
    kl_reach_missed(client, connection->endpoint);
    kl_route_silent(client, connection->endpoint);
    client->endpoints[connection->endpoint].blocked_until_us =
        now_us + KL_CLIENT_BACKOFF_MAX_MS * 1000u;
    while (connection->queue.first != NULL && !kl_work_full(work)) {
        struct kl_call *call = connection->queue.first;

        if (call->pinned >= 0) {
            break; /* This call must use this node, so it waits, and so do the calls behind it. */
        }
        kl_connection_take(call, work);
        kl_attempt_lost(client, call, connection->endpoint, KL_UNAVAILABLE, KL_REASON_NONE, false,
                        "the connection attempt timed out", work);
    }
}

/* Returns how long a handshake or a PONG may take. A client behind a load balancer is less patient,
 * because its calls to every leader depend on this one node, and a new connection reaches another. */
static uint64_t answer_within_us(const struct kl_connection *connection)
{
    const struct kluis_client *client = connection->client;

    return client->forwarding && kl_reach_is_only_way(client, connection->endpoint)
               ? kl_reach_dial_us(&client->endpoints[connection->endpoint])
               : KL_CLIENT_PONG_MS * 1000ull;
}

/* Handles a connection that is slow to open, and returns the time of its next check. */
static uint64_t sweep_dial(struct kl_connection *connection, uint64_t now_us, struct kl_work *work)
{
    const struct kluis_client *client = connection->client;
    const bool only_way = kl_reach_is_only_way(client, connection->endpoint);
    const uint64_t slow_us = connection->heard_us + answer_within_us(connection);

    if (now_us < slow_us) {
        return slow_us;
    }
    if (connection->conn != NULL && only_way) {
        dial_again(connection, work);
    } else if (connection->conn != NULL) {
        leave_slow_dial(connection, now_us, work);
    }
    return UINT64_MAX;
}

/* Counts any received bytes as proof that the node is alive. On a slow link, a large reply takes
 * long to complete and delays the PONG behind it. */
static void hear_bytes(struct kl_connection *connection, uint64_t now_us)
{
    const uint64_t silent_us = (kl_conn_silent_ms(connection->conn) + 1) * 1000u;

    if (silent_us < now_us - connection->heard_us) {
        connection->heard_us = now_us - silent_us;
        if (connection->heard_us > connection->pinged_us) {
            connection->pinged_us = 0;
        }
    }
}

/* Takes a call off its connection, and lets the timer attempt it again without counting a
 * failure. */
static void hand_back(struct kl_call *call, uint64_t now_us, struct kl_work *work)
{
    struct kluis_client *client = call->connection->client;

    kl_connection_take(call, work);
    call->state = KL_CALL_PAUSED;
    kl_timer_move(client, call, now_us);
}

/* Ends a connection whose CA may have been withdrawn. Its calls in progress get their replies,
 * except that waits for events, which can last a minute, continue on a new connection. */
static void phase_out(struct kl_connection *connection, uint64_t now_us, struct kl_work *work)
{
    if (!connection->leaving) {
        kl_connection_retire(connection);
        kl_connection_reconcile(connection, 0, work);
    }
    while (connection->queue.first != NULL && !kl_work_full(work)) {
        hand_back(connection->queue.first, now_us, work);
    }
    for (size_t i = 0; i < KL_CLIENT_BUCKETS && connection->waiting_n != 0; i++) {
        struct kl_call *next = connection->buckets[i].first;

        while (next != NULL && !kl_work_full(work)) {
            struct kl_call *call = next;

            next = call->next;
            if (call->waits) {
                hand_back(call, now_us, work);
            }
        }
    }
}

/* Pings or closes a silent connection, and returns the time of its next check. */
static uint64_t sweep_one(struct kl_connection *connection, uint64_t now_us, struct kl_work *work)
{
    struct kl_endpoint *e = &connection->client->endpoints[connection->endpoint];
    /* Silence is normal while calls wait for events, so they are watched like a standby
     * connection. Frequent pings would cost the node more than polling. */
    const bool idle = connection->sent_n == connection->waiting_n && !connection->awaited;
    const bool kept = (e->kept && !connection->leaving) || connection->waiting_n != 0;
    const uint64_t silence_us =
        idle ? KL_CLIENT_KEEP_IDLE_MS * 1000u : KL_CLIENT_SILENCE_MS * 1000u;
    const uint64_t pong_us =
        now_us < e->patient_us ? KL_CLIENT_PONG_MS * 1000ull : answer_within_us(connection);

    if (connection->closed || connection->overtaken) {
        return UINT64_MAX;
    }
    if (!connection->open) {
        return sweep_dial(connection, now_us, work);
    }
    if (connection->withdrawals < connection->client->trust->withdrawals) {
        phase_out(connection, now_us, work);
    }
    hear_bytes(connection, now_us);
    if (idle && !kept && connection->pinged_us == 0) {
        return UINT64_MAX;
    }
    if (connection->pinged_us == 0) {
        if (now_us - connection->heard_us < silence_us) {
            return connection->heard_us + silence_us;
        }
        connection->pinged_us = now_us;
        kl_work_connection(work, connection, KL_CONNECTION_PING);
    } else if (now_us - connection->pinged_us >= pong_us) {
        /* A large message can delay a PONG too, and its retry must not be cut off again. */
        e->patient_us = now_us + KL_DEADLINE_MAX_MS * 1000ull;
        kl_route_silent(connection->client, connection->endpoint);
        kl_connection_retire(connection); /* on_close retries the connection's calls elsewhere. */
        kl_work_connection(work, connection, KL_CONNECTION_CLOSE);
        connection->pinged_us = now_us;
    }
    return connection->pinged_us + pong_us;
}

void kl_connection_sweep(struct kluis_client *client, uint64_t now_us, uint64_t *next_us,
                         struct kl_work *work)
{
    for (struct kl_connection *connection = client->connections;
         connection != NULL && !kl_work_full(work); connection = connection->next) {
        uint64_t at_us = sweep_one(connection, now_us, work);

        if (at_us < *next_us) {
            *next_us = at_us;
        }
    }
}
