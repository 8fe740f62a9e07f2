/*
 * Prefers nodes that have a leader to emergency reads.
 *
 * A call first declines emergency reads. If a node offers one, the call asks each other node that
 * the client can reach, and takes the offer only if none of them serves it. Calls for the same vault
 * then accept emergency reads at once for a short time, so that an outage does not multiply them.
 */
#include "client/lib/client.h"

enum {
    ACCEPT_MS = 2000, /* how long the result of a search that found no leader is used */
    POLL_US = 5000,   /* how often a search checks for new connections */
};

void kl_emergency_begin(struct kluis_client *client, struct kl_call *call)
{
    const struct kl_route_entry *entry = kl_route_find_entry(client, call->key);
    const bool is_discovery = call->internal && !call->anybody;

    call->offer = -1;
    atomic_init(&call->declines_emergency,
                !call->write && !client->no_wait && call->pinned < 0 && !is_discovery &&
                    (entry == NULL || entry->emergency_until_us <= call->began_us));
}

void kl_emergency_offered(struct kluis_client *client, struct kl_call *call, int endpoint)
{
    const uint64_t now_us = kl_client_now_us();
    const uint64_t half_us = call->deadline_us > now_us ? (call->deadline_us - now_us) / 2 : 0;
    /* Node discovery comes first, and then the connections to the new nodes. */
    const uint64_t patience_us = 2 * kl_reach_dial_us(&client->endpoints[endpoint]);

    call->searched |= UINT64_C(1) << endpoint;
    if (call->offer >= 0) {
        return;
    }
    call->offer = endpoint;
    call->search_until_us = now_us + (patience_us < half_us ? patience_us : half_us);
    if (call->token != NULL && client->endpoints[endpoint].region[0] == '\0') {
        kl_regions_lost(client, endpoint);
    }
}

/* Returns a connected endpoint that the search has not asked, or -1. Dials the others, and sets
 * *dialling if one of those dials is worth waiting for. */
static int next_to_ask(struct kluis_client *client, const struct kl_call *call, bool patient,
                       bool *dialling, struct kl_work *work)
{
    for (int i = 0; i < client->endpoints_n; i++) {
        struct kl_endpoint *e = &client->endpoints[i];

        if ((call->searched & UINT64_C(1) << i) != 0 || e->witness ||
            !kl_reach_callable(client, i)) {
            continue;
        }
        if (e->connection == NULL && !kl_work_full(work)) {
            kl_reach_probe(client, i, false, work);
        }
        if (e->connection == NULL) {
            continue;
        }
        if (e->connection->open && e->connection->pinged_us == 0) {
            e->passed_over = false;
            return i;
        }
        e->passed_over |= !patient;
        *dialling |= !e->passed_over;
    }
    return -1;
}

bool kl_emergency_search(struct kluis_client *client, struct kl_call *call, uint64_t *at_us,
                         struct kl_work *work)
{
    const uint64_t now_us = kl_client_now_us();
    const bool patient = now_us < call->search_until_us && !client->closing;
    bool waits;

    if (call->offer < 0 || call->hint >= 0 ||
        !atomic_load_explicit(&call->declines_emergency, memory_order_relaxed)) {
        return true;
    }
    waits = client->endpoints[call->offer].lost_us > client->discovered_us;
    call->hops = 0;
    call->hint = next_to_ask(client, call, patient, &waits, work);
    if (call->hint >= 0) {
        call->searched |= UINT64_C(1) << call->hint;
        return true;
    }
    if (waits && patient) {
        *at_us = now_us + POLL_US;
        return false;
    }
    /* A load balancer prefers ready nodes, but only for a new connection. */
    kl_reach_unfit(client, call, call->offer, true, work);
    atomic_store_explicit(&call->declines_emergency, false, memory_order_relaxed);
    call->hint = call->offer;
    if (call->key[0] != '\0') {
        kl_route_good(client, call->key, call->offer);
        kl_route_find_entry(client, call->key)->emergency_until_us = now_us + ACCEPT_MS * 1000ull;
    }
    return true;
}

/* ---------------------------------------------------------------- the age of answers */

/* Returns false for calls whose answers are no basis for a value or a write. In particular, asking a
 * node that is cut off for its status must not keep an operator from removing it. */
static bool reads_data(const struct kl_call *call)
{
    return !call->anybody && (call->method_flags & KL_METHOD_INFORMS) == 0;
}

void kl_emergency_note(struct kluis_client *client, uint64_t at_us, uint64_t age_ms)
{
    const int64_t as_of_ms =
        (int64_t)(at_us / 1000) - (age_ms > INT64_MAX / 2 ? INT64_MAX / 2 : (int64_t)age_ms);

    if (!client->emergency_seen || as_of_ms < client->emergency_as_of_ms) {
        client->emergency_as_of_ms = as_of_ms;
    }
    client->emergency_seen = true;
}

void kl_emergency_answered(struct kluis_client *client, const struct kl_call *call,
                           const Kluis__V1__Reply *reply)
{
    if (reads_data(call) && !call->for_cache) {
        kl_emergency_note(client, call->attempt_us, reply->age_ms);
    }
}

bool kluis_emergency_seen(struct kluis_client *client, uint64_t *age_ms)
{
    KL_USE_CLIENT(client);
    bool seen;

    if (client == NULL) {
        return false;
    }
    (void)pthread_mutex_lock(&client->lock);
    seen = client->emergency_seen;
    if (seen && age_ms != NULL) {
        *age_ms = (uint64_t)((int64_t)(kl_client_now_us() / 1000) - client->emergency_as_of_ms);
    }
    (void)pthread_mutex_unlock(&client->lock);
    return seen;
}

void kluis_emergency_forget(struct kluis_client *client)
{
    KL_USE_CLIENT(client);
    if (client == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&client->lock);
    client->emergency_seen = false;
    (void)pthread_mutex_unlock(&client->lock);
}

void kluis_emergency_guard_writes(struct kluis_client *client)
{
    KL_USE_CLIENT(client);
    if (client == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&client->lock);
    client->guards_writes = true;
    (void)pthread_mutex_unlock(&client->lock);
}
