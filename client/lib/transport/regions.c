/*
 * Discovers the cluster's nodes and keeps one connection to each region open, ready for a failover.
 *
 * The client requests the node list after its first call, and periodically from then on, because
 * all the nodes that it knows may be replaced while it is idle. It pings a region's connection when
 * that has been idle, and replaces a lost connection in the background with exponential backoff.
 * The timer thread drives all of this.
 */
#include "client/lib/client.h"

#include <stdio.h>

/* ---------------------------------------------------------------- node discovery */

static void learn(struct kluis_client *client, const Kluis__V1__DiscoveryNode *node)
{
    int at = kl_route_endpoint(client, node->client_address, false);
    struct kl_endpoint *e;

    if (at < 0) {
        return;
    }
    e = &client->endpoints[at];
    e->shared = e->region[0] != '\0';
    (void)snprintf(e->region, sizeof e->region, "%.*s", (int)sizeof e->region - 1, node->region);
    e->node_id = node->node_id;
    e->witness = node->witness && !e->shared;
}

static void learned(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                    const struct kl_failure *failure)
{
    struct kluis_client *client = arg;
    ProtobufCMessage *message = NULL;
    const Kluis__V1__DiscoveryNodesResponse *r;

    (void)failure;
    if (status == KL_OK) {
        status =
            kl_message_unpack(&kluis__v1__discovery_nodes_response__descriptor,
                              (struct kl_bytes){reply->payload.data, reply->payload.len}, &message);
    }
    kl_reply_free(reply);
    (void)pthread_mutex_lock(&client->lock);
    client->discovered_us = kl_client_now_us();
    r = (const void *)message;
    for (int i = 0; status == KL_OK && r->n_nodes != 0 && i < client->endpoints_n; i++) {
        client->endpoints[i].region[0] = '\0'; /* This drops nodes that left the cluster. */
        client->endpoints[i].witness = false;
    }
    for (size_t i = 0; status == KL_OK && i < r->n_nodes && i < KL_NODES_MAX; i++) {
        learn(client, r->nodes[i]);
    }
    (void)pthread_cond_signal(&client->timer_wake); /* The timer thread connects to new regions. */
    (void)pthread_mutex_unlock(&client->lock);
    kl_pb_wipe_free(message, &kl_pb_allocator);
}

bool kl_regions_ask_due(struct kluis_client *client, uint64_t now_us)
{
    if (client->brief || client->closing ||
        (client->answered == client->answered_asked && !client->keeps) ||
        (client->asked_us != 0 && now_us - client->asked_us < KL_CLIENT_NODES_MS * 1000ull)) {
        return false;
    }
    client->asked_us = now_us;
    client->answered_asked = client->answered;
    return true;
}

void kl_regions_ask(struct kluis_client *client)
{
    struct kl_request request = {
        .method = KL_RPC(Discovery, Nodes), .internal = true, .timeout_ms = KL_CLIENT_ASK_MS};

    /* A failure to start is harmless, because discovery is repeated periodically. */
    if (kl_call_start(client, &request, learned, client) != KL_OK) {
        kl_buf_wipe(&request.payload);
    }
}

void kl_regions_lost(struct kluis_client *client, int endpoint)
{
    struct kl_endpoint *e = &client->endpoints[endpoint];

    if (e->lost_us == 0 || kl_client_now_us() - e->lost_us >= KL_CLIENT_NODES_MS * 1000ull) {
        e->lost = true;
        e->lost_us = kl_client_now_us();
        (void)pthread_cond_signal(&client->timer_wake);
    }
}

bool kl_regions_introduce_due(struct kluis_client *client, char address[KL_CLIENT_ADDRESS_MAX])
{
    for (int i = 0; i < client->endpoints_n && !client->closing; i++) {
        struct kl_endpoint *e = &client->endpoints[i];

        if (e->lost) {
            e->lost = false;
            (void)snprintf(address, KL_CLIENT_ADDRESS_MAX, "%s", e->address);
            return true;
        }
        if (e->kept && e->connection != NULL && e->connection->open &&
            e->connection->last_stream == 0 && !e->connection->introduced) {
            e->connection->introduced = true;
            (void)snprintf(address, KL_CLIENT_ADDRESS_MAX, "%s", e->address);
            return true;
        }
    }
    return false;
}

void kl_regions_introduce(struct kluis_client *client, const char *address)
{
    struct kl_request request = {.method = KL_RPC(Discovery, Nodes),
                                 .node = address,
                                 .internal = true,
                                 .timeout_ms = KL_CLIENT_ASK_MS};

    if (kl_call_start(client, &request, learned, client) != KL_OK) {
        /* The node will close the unauthenticated connection, and its replacement is tried
         * again. */
        kl_buf_wipe(&request.payload);
    }
}

/* ---------------------------------------------------------------- one connection per region */

uint64_t kl_regions_dial_at(const struct kl_endpoint *e)
{
    uint64_t us = KL_CLIENT_KEEP_MIN_MS * 1000ull;

    if (e->failures == 0) {
        return 0;
    }
    for (unsigned i = 1; i < e->failures && us < KL_CLIENT_KEEP_MAX_MS * 1000ull; i++) {
        us *= 2;
    }
    if (us > KL_CLIENT_KEEP_MAX_MS * 1000ull) {
        us = KL_CLIENT_KEEP_MAX_MS * 1000ull;
    }
    return e->kept_us + us > e->blocked_until_us ? e->kept_us + us : e->blocked_until_us;
}

static bool in_region(const struct kl_endpoint *e, const char *region)
{
    return !e->witness && strcmp(e->region, region) == 0;
}

/* Returns an endpoint of the region that has a connection, preferring an open one, or -1. */
static int connected(const struct kluis_client *client, const char *region)
{
    int best = -1;

    for (int i = 0; i < client->endpoints_n; i++) {
        const struct kl_endpoint *e = &client->endpoints[i];

        if (!in_region(e, region) || e->connection == NULL) {
            continue;
        }
        if (best < 0 || (e->connection->open && !client->endpoints[best].connection->open)) {
            best = i;
        }
    }
    return best;
}

/* Dials one endpoint of the region if its backoff has passed, and lowers *next_us to the next
 * check. */
static void connect_one(struct kluis_client *client, const char *region, uint64_t now_us,
                        uint64_t *next_us, struct kl_work *work)
{
    uint64_t first_us = UINT64_MAX;
    int best = -1;

    for (int i = 0; i < client->endpoints_n; i++) {
        struct kl_endpoint *e = &client->endpoints[i];

        if (in_region(e, region) && kl_regions_dial_at(e) < first_us) {
            first_us = kl_regions_dial_at(e);
            best = i;
        }
    }
    if (best >= 0 && first_us <= now_us) {
        client->endpoints[best].kept_us = now_us;
        if (kl_connection_open(client, best, work) != KL_OK) {
            client->endpoints[best].failures++; /* Out of memory; retry after a backoff. */
        }
        first_us = now_us + KL_CLIENT_KEEP_MIN_MS * 1000ull;
    }
    *next_us = first_us < *next_us ? first_us : *next_us;
}

static bool is_first_of_region(const struct kluis_client *client, int at)
{
    const struct kl_endpoint *e = &client->endpoints[at];

    if (e->region[0] == '\0' || e->witness) {
        return false;
    }
    for (int i = 0; i < at; i++) {
        if (in_region(&client->endpoints[i], e->region)) {
            return false;
        }
    }
    return true;
}

bool kl_regions_keep(struct kluis_client *client, uint64_t now_us, uint64_t *next_us,
                     struct kl_work *work)
{
    unsigned regions = 0;

    if (client->brief || client->closing) {
        return false;
    }
    for (int i = 0; i < client->endpoints_n; i++) {
        client->endpoints[i].kept = false;
    }
    for (int i = 0; i < client->endpoints_n && regions < KL_CLIENT_REGIONS_MAX; i++) {
        const char *region = client->endpoints[i].region;
        int at;

        if (!is_first_of_region(client, i) || kl_work_full(work)) {
            continue;
        }
        regions++;
        at = connected(client, region);
        if (at < 0) {
            connect_one(client, region, now_us, next_us, work);
        } else {
            client->endpoints[at].kept = true;
        }
    }
    return regions != 0;
}
