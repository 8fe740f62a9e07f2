/*
 * Keeps calls working when the client cannot reach the nodes' own addresses, as behind a load
 * balancer or a forwarded port.
 *
 * A redirected call waits only briefly for a connection to the leader. If none opens, the client
 * starts forwarding: its calls ask the node that they reach to pass them on, and use only configured
 * addresses and open connections. Other addresses are dialled in the background, with a backoff.
 * Forwarding ends when one of those connections opens.
 *
 * A configured address may lead to a different node on each connection. If the node behind it
 * cannot serve, the client therefore connects to the same address again.
 *
 * The node that forwards a call checks its token, and the leader checks it again. The call keeps
 * its request id, deadline and read consistency.
 */
#include "client/lib/client.h"

enum {
    /* A dial counts as slow after this many times as long as the last one took. */
    PATIENCE_TIMES = 3,
    PATIENCE_MIN_MS = 250,
    /* A node may be without a leader for this long before the client looks for another node. That
     * outlasts many elections, during which a balancer may still offer the failed leader. */
    UNFIT_MS = 1000,
    /* A call with this many pauses has waited longer than UNFIT_MS. */
    UNFIT_PAUSES = 8,
    /* Limits the handshakes when no node behind an address can serve. */
    RECONNECT_MS = 200,
};

static bool is_open(const struct kl_endpoint *e)
{
    return e->connection != NULL && e->connection->open;
}

bool kl_reach_may_be_balancer(const struct kl_endpoint *e)
{
    return e->configured && (e->shared || e->region[0] == '\0');
}

bool kl_reach_callable(const struct kluis_client *client, int endpoint)
{
    const struct kl_endpoint *e = &client->endpoints[endpoint];

    return !client->forwarding || e->configured || is_open(e);
}

bool kl_reach_is_only_way(const struct kluis_client *client, int endpoint)
{
    for (int i = 0; i < client->endpoints_n; i++) {
        if (i != endpoint && kl_reach_callable(client, i)) {
            return false;
        }
    }
    return kl_reach_may_be_balancer(&client->endpoints[endpoint]);
}

/* ---------------------------------------------------------------- results of dialling */

void kl_reach_opened(struct kluis_client *client, int endpoint)
{
    struct kl_endpoint *e = &client->endpoints[endpoint];

    e->missed = false;
    if (!e->configured || (e->named && !e->shared)) {
        client->forwarding = false;
    }
}

void kl_reach_missed(struct kluis_client *client, int endpoint)
{
    bool balanced = false;

    client->endpoints[endpoint].missed = true;
    if (client->endpoints[endpoint].region[0] == '\0' || client->endpoints[endpoint].configured) {
        return;
    }
    /* A connection that happens to end at the leader gets no redirect. A failed standby connection
     * then shows that the nodes are out of reach, before a failover has to find that out. */
    for (int i = 0; i < client->endpoints_n; i++) {
        const struct kl_endpoint *e = &client->endpoints[i];

        if (is_open(e) && !kl_reach_may_be_balancer(e)) {
            return;
        }
        balanced = balanced || is_open(e);
    }
    client->forwarding |= balanced;
}

/* ---------------------------------------------------------------- the leader's address */

bool kl_reach_in_doubt(const struct kluis_client *client, int endpoint)
{
    const struct kl_endpoint *e = &client->endpoints[endpoint];

    return !is_open(e) && (client->forwarding || e->missed || e->doubted ||
                           e->blocked_until_us > kl_client_now_us());
}

void kl_reach_probe(struct kluis_client *client, int endpoint, bool urgent, struct kl_work *work)
{
    struct kl_endpoint *e = &client->endpoints[endpoint];
    const uint64_t now_us = kl_client_now_us();

    if (e->connection == NULL && !client->closing &&
        (urgent ? e->blocked_until_us : kl_regions_dial_at(e)) <= now_us) {
        e->kept_us = now_us;
        kl_connection_ask(client, endpoint, work);
    }
}

void kl_reach_forward(struct kluis_client *client, struct kl_call *call, int relay)
{
    client->forwarding = true;
    call->hint = relay;
    call->sought = -1;
}

uint64_t kl_reach_dial_us(const struct kl_endpoint *e)
{
    const uint64_t us = e->opening_us * PATIENCE_TIMES;

    if (us == 0 || us > KL_CLIENT_PONG_MS * 1000ull) {
        return KL_CLIENT_PONG_MS * 1000ull;
    }
    return us < PATIENCE_MIN_MS * 1000ull ? PATIENCE_MIN_MS * 1000ull : us;
}

uint64_t kl_reach_patience_us(const struct kluis_client *client, const struct kl_call *call,
                              uint64_t now_us)
{
    const uint64_t us = kl_reach_dial_us(&client->endpoints[call->relay]);
    const uint64_t left_us = call->deadline_us > now_us ? call->deadline_us - now_us : 0;

    return us < left_us / 2 ? us : left_us / 2;
}

void kl_reach_forwarded(struct kluis_client *client, const char *key, int relay,
                        const char *address, struct kl_work *work)
{
    const int leader = kl_route_endpoint(client, address, false);

    if (leader < 0 || leader == relay) {
        return;
    }
    client->endpoints[leader].named = true;
    kl_route_good(client, key, leader);
    if (is_open(&client->endpoints[leader])) {
        client->forwarding = false;
    } else {
        client->favourite = relay;
        kl_reach_probe(client, leader, false, work);
    }
}

/* ---------------------------------------------------------------- the node behind a balancer */

void kl_reach_unfit(struct kluis_client *client, const struct kl_call *call, int endpoint,
                    bool lasting, struct kl_work *work)
{
    struct kl_endpoint *e = &client->endpoints[endpoint];
    struct kl_connection *connection = e->connection;
    const uint64_t now_us = kl_client_now_us();
    uint64_t since_us;

    if (call->pinned >= 0 || !kl_reach_may_be_balancer(e) || !is_open(e) ||
        connection->queue.first != NULL) {
        return;
    }
    if (connection->unfit_us == 0) {
        connection->unfit_us = now_us;
    }
    /* Calls for other groups may succeed meanwhile and reset unfit_us. */
    since_us = call->pauses >= UNFIT_PAUSES ? connection->opened_us : connection->unfit_us;
    if ((lasting || now_us - since_us >= UNFIT_MS * 1000ull) && now_us >= e->reconnect_us) {
        e->reconnect_us = now_us + RECONNECT_MS * 1000ull;
        kl_connection_retire(connection);
        kl_connection_reconcile(connection, 0, work); /* closes it once its calls have ended */
    }
}
