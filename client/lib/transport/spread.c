/*
 * Spreads the expensive key operations of a busy client over the followers in the leader's region.
 * A follower needs a round trip to the leader, so it gains nothing for a light caller, and would
 * delay a call if it were far from the leader.
 *
 * Only a call's first attempt goes to a follower, and only over a connection that is already open.
 * If the follower does not serve the call, the leader gets it at once. That follower, like one that
 * is much slower than the leader, is then excluded for the vault, with an exponential backoff.
 * Afterwards it gets one call at a time until it has served one.
 */
#include "client/lib/client.h"

enum {
    /* A call overlaps if the leader already has this many of the client's key operations. */
    OVERLAP = 2,
    /* A client is busy from this many overlapping calls in one period to the end of the next. */
    BUSY_CALLS = 64,
    BUSY_PERIOD_US = 5000000,
    EXCLUDED_MIN_US = 1000000,
    EXCLUDED_MAX_US = 32000000,
    /* The backoff starts from its minimum if no follower has been excluded for this long. */
    STABLE_US = 10000000,
    /* A follower is slow if it takes this many times as long as the leader, plus the margin. */
    SLOW_TIMES = 3,
    SLOW_MARGIN_US = 10000,
    AVERAGE_OF = 16, /* The inverse weight of one reply in kl_endpoint.serving_us. */
};

static uint64_t bit_of(int endpoint)
{
    return UINT64_C(1) << endpoint;
}

/* ---------------------------------------------------------------- choosing a node */

/* Counts an overlapping call, and returns true if the client is busy. */
static bool count_overlap(struct kluis_client *client, uint64_t now_us)
{
    if (now_us >= client->overlaps_until_us) {
        client->overlaps_until_us = now_us + BUSY_PERIOD_US;
        client->overlaps = 0;
    }
    if (++client->overlaps == BUSY_CALLS) {
        client->busy_until_us = client->overlaps_until_us + BUSY_PERIOD_US;
    }
    return now_us < client->busy_until_us;
}

static bool is_nearby_follower(const struct kl_endpoint *e, const struct kl_endpoint *leader)
{
    return e != leader && !e->witness && !e->shared && e->region[0] != '\0' &&
           strcmp(e->region, leader->region) == 0;
}

/* Returns true if a call would be sent to the endpoint at once. Otherwise, dials or pings it in the
 * background if that is due. */
static bool make_ready(struct kluis_client *client, int endpoint, uint64_t now_us,
                       struct kl_work *work)
{
    const struct kl_endpoint *e = &client->endpoints[endpoint];
    const struct kl_connection *connection = e->connection;

    if (e->blocked_until_us > now_us || kl_work_full(work)) {
        return false;
    }
    if (connection == NULL) {
        if (e->kept_us + KL_CLIENT_KEEP_MIN_MS * 1000ull <= now_us) {
            kl_reach_probe(client, endpoint, false, work);
        }
        return false;
    }
    if (e->doubted) {
        kl_connection_ask(client, endpoint, work);
        return false;
    }
    return connection->open && connection->pinged_us == 0 && connection->queue.first == NULL &&
           connection->sent_n < KL_CALLS_PER_CONN_MAX;
}

/* Returns the replica that has the fewest of this client's key operations, preferring `leader`. */
static int least_loaded(struct kluis_client *client, struct kl_spread *spread, int leader,
                        uint64_t now_us, struct kl_work *work)
{
    int best = leader;

    if (now_us >= spread->excluded_until_us) {
        spread->excluded = 0;
    }
    for (int i = 0; i < client->endpoints_n; i++) {
        const struct kl_endpoint *e = &client->endpoints[i];

        if ((spread->excluded & bit_of(i)) == 0 && is_nearby_follower(e, spread->leader) &&
            make_ready(client, i, now_us, work) && (spread->on_trial & bit_of(i)) == 0 &&
            e->connection->expensive_n < client->endpoints[best].connection->expensive_n) {
            best = i;
        }
    }
    if (best != leader) {
        spread->on_trial |= bit_of(best) & ~spread->proven;
    }
    return best;
}

int kl_spread_choose(struct kluis_client *client, struct kl_call *call, int endpoint,
                     struct kl_work *work)
{
    const struct kl_connection *connection = client->endpoints[endpoint].connection;
    const bool allowed = call->expensive && call->status == KL_OK && !client->forwarding &&
                         atomic_load_explicit(&call->declines_emergency, memory_order_relaxed) &&
                         connection != NULL && connection->expensive_n >= OVERLAP &&
                         kl_route_leader(client, call->key) == endpoint &&
                         count_overlap(client, call->attempt_us);
    struct kl_route_entry *entry = allowed ? kl_route_find_entry(client, call->key) : NULL;
    const int chosen = entry == NULL || entry->spread.leader == NULL
                           ? endpoint
                           : least_loaded(client, &entry->spread, endpoint, call->attempt_us, work);

    atomic_store_explicit(&call->allows_follower, allowed, memory_order_relaxed);
    call->at_follower = chosen != endpoint;
    if (call->at_follower) {
        kl_timer_move(client, call, kl_spread_recall_us(call, &client->endpoints[chosen]));
    }
    return chosen;
}

uint64_t kl_spread_recall_us(const struct kl_call *call, const struct kl_endpoint *follower)
{
    const uint64_t since_us =
        follower->served_us > call->attempt_us ? follower->served_us : call->attempt_us;
    const uint64_t silent_us = since_us + KL_CLIENT_SILENCE_MS * 1000ull;
    const uint64_t halfway_us = (call->attempt_us + call->deadline_us) / 2;

    return silent_us < halfway_us ? silent_us : halfway_us;
}

/* ---------------------------------------------------------------- the results of attempts */

void kl_spread_exclude(struct kluis_client *client, const struct kl_call *call, int endpoint)
{
    struct kl_route_entry *entry = kl_route_find_entry(client, call->key);
    const uint64_t now_us = kl_client_now_us();
    struct kl_spread *spread;

    if (!call->at_follower || entry == NULL) {
        return;
    }
    spread = &entry->spread;
    if (now_us >= spread->excluded_until_us) {
        if (spread->backoff_us == 0 || now_us - spread->excluded_until_us >= STABLE_US) {
            spread->backoff_us = EXCLUDED_MIN_US;
        } else if (spread->backoff_us < EXCLUDED_MAX_US) {
            spread->backoff_us *= 2;
        }
        spread->excluded_until_us = now_us + spread->backoff_us;
    }
    spread->excluded |= bit_of(endpoint);
    spread->proven &= ~bit_of(endpoint);
    spread->on_trial &= ~bit_of(endpoint);
    client->endpoints[endpoint].serving_us = 0;
}

/* Returns the endpoint that node discovery gave for a node, or NULL. The client may be connected to
 * that node under another name. */
static const struct kl_endpoint *endpoint_of_node(const struct kluis_client *client, uint64_t id)
{
    for (int i = 0; i < client->endpoints_n; i++) {
        if (client->endpoints[i].node_id == id && client->endpoints[i].region[0] != '\0') {
            return &client->endpoints[i];
        }
    }
    return NULL;
}

/* Returns true if the leader would have given the same answer. */
static bool is_final(const Kluis__V1__Reply *reply, enum kl_status st)
{
    return st == KL_OK ||
           (reply->by_follower && !kl_status_info(st)->retry_safe && st != KL_UNAUTHENTICATED &&
            st != KL_INTERNAL && st != KL_CORRUPT && st != KL_IO && st != KL_CRYPTO);
}

static void measure(struct kl_endpoint *e, const struct kl_call *call)
{
    const uint64_t now_us = kl_client_now_us();
    const uint64_t us = now_us - call->attempt_us;

    e->served_us = now_us;
    /* The average of a follower starts at 0, so that one delayed reply does not exclude it. */
    e->serving_us = e->serving_us == 0 && !call->at_follower
                        ? us
                        : (e->serving_us * (AVERAGE_OF - 1) + us) / AVERAGE_OF;
}

static bool is_slow(struct kluis_client *client, const struct kl_call *call, int endpoint)
{
    const int leader = kl_route_leader(client, call->key);

    return leader >= 0 && client->endpoints[endpoint].serving_us >
                              client->endpoints[leader].serving_us * SLOW_TIMES + SLOW_MARGIN_US;
}

bool kl_spread_replied(struct kluis_client *client, const struct kl_call *call, int endpoint,
                       const Kluis__V1__Reply *reply, enum kl_status status)
{
    struct kl_route_entry *entry;

    if (!call->expensive) {
        return true;
    }
    if (!is_final(reply, status)) {
        kl_spread_exclude(client, call, endpoint);
        return !call->at_follower;
    }
    measure(&client->endpoints[endpoint], call);
    entry = kl_route_find_entry(client, call->key);
    if (entry == NULL || !atomic_load_explicit(&call->allows_follower, memory_order_relaxed)) {
        return true;
    }
    entry->spread.on_trial &= ~bit_of(endpoint);
    if (!reply->by_follower) {
        entry->spread.leader =
            reply->followers_serve ? endpoint_of_node(client, reply->node_id) : NULL;
    } else if (!call->at_follower) {
        /* The node no longer leads. The next call allows no follower, so it is redirected. */
        kl_route_bad(client, call->key, endpoint);
    } else if ((entry->spread.excluded & bit_of(endpoint)) != 0 ||
               is_slow(client, call, endpoint)) {
        kl_spread_exclude(client, call, endpoint);
    } else {
        entry->spread.proven |= bit_of(endpoint);
    }
    return true;
}
