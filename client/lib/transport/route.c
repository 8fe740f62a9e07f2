/*
 * Chooses the node for each attempt, from a bounded table of addresses and a cache of leaders. The
 * cache may be out of date; a node that is not the leader corrects it with a hint.
 *
 * After a node has been silent, calls also avoid the rest of its region until those nodes respond.
 * If a name has several addresses, the next connection after a failure goes to another of them.
 */
#include "client/lib/client.h"
#include "common/hash.h"
#include "common/names.h"

#include <assert.h>
#include <stdio.h>

enum kl_status kl_endpoint_split(const char *address, char *host, size_t host_len)
{
    const char *colon = strrchr(address, ':');
    const char *begin = address;
    const char *end = colon;
    uint64_t port;

    if (colon == NULL || strlen(address) >= KL_CLIENT_ADDRESS_MAX ||
        kl_number_parse(colon + 1, 1, UINT16_MAX, &port) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    if (address[0] == '[') {
        begin++;
        end--;
        if (end <= begin || *end != ']') {
            return KL_INVALID_ARGUMENT;
        }
    } else if (memchr(address, ':', (size_t)(colon - address)) != NULL) {
        return KL_INVALID_ARGUMENT; /* An IPv6 address must be in brackets. */
    }
    if (begin == end || (size_t)(end - begin) >= host_len) {
        return KL_INVALID_ARGUMENT;
    }
    for (const char *p = begin; p < end; p++) {
        if (*p <= ' ' || *p > '~' || *p == '/') {
            return KL_INVALID_ARGUMENT;
        }
    }
    memcpy(host, begin, (size_t)(end - begin));
    host[end - begin] = '\0';
    return KL_OK;
}

/* Returns a free slot in the endpoint table, evicting the least recently used discovered endpoint
 * if necessary. Returns -1 if every slot is in use. */
static int free_slot(struct kluis_client *client)
{
    int best = -1;

    if (client->endpoints_n < KL_CLIENT_ENDPOINTS_MAX) {
        return client->endpoints_n++;
    }
    for (int i = 0; i < client->endpoints_n; i++) {
        const struct kl_endpoint *e = &client->endpoints[i];

        if (e->configured || e->connection != NULL || e->pins != 0) {
            continue;
        }
        if (best < 0 || e->used < client->endpoints[best].used) {
            best = i;
        }
    }
    return best;
}

int kl_route_endpoint(struct kluis_client *client, const char *address, bool configured)
{
    char host[KL_CLIENT_ADDRESS_MAX];
    struct kl_endpoint *e;
    int at;

    for (int i = 0; i < client->endpoints_n; i++) {
        if (strcmp(client->endpoints[i].address, address) == 0) {
            client->endpoints[i].configured |= configured;
            return i;
        }
    }
    if (kl_endpoint_split(address, host, sizeof host) != KL_OK) {
        return -1;
    }
    at = free_slot(client);
    if (at < 0) {
        return -1;
    }
    e = &client->endpoints[at];
    *e = (struct kl_endpoint){.configured = configured, .used = ++client->uses};
    (void)snprintf(e->address, sizeof e->address, "%s", address);
    (void)snprintf(e->host, sizeof e->host, "%s", host);
    return at;
}

void kl_route_key(char kind, const char *vault, char key[KL_ROUTE_KEY_MAX])
{
    size_t n = strlen(vault);

    key[0] = '\0';
    if (n != 0 && n <= KL_VAULT_NAME_MAX) {
        key[0] = kind;
        kl_name_fold(vault, key + 1, KL_ROUTE_KEY_MAX - 1);
    }
}

/* Returns a key's slot in the leader cache. The cache is direct-mapped; a collision costs one
 * redirect. */
static struct kl_route_entry *entry_of(struct kluis_client *client, const char *key)
{
    uint32_t h = kl_hash(KL_HASH_START, key, strlen(key));

    return &client->routes[h & (KL_CLIENT_ROUTES_MAX - 1)];
}

struct kl_route_entry *kl_route_find_entry(struct kluis_client *client, const char *key)
{
    struct kl_route_entry *entry = entry_of(client, key);

    return key[0] != '\0' && strcmp(entry->key, key) == 0 ? entry : NULL;
}

/* Returns a key's entry in the leader cache, evicting another key from the slot if necessary. */
static struct kl_route_entry *claim(struct kluis_client *client, const char *key)
{
    struct kl_route_entry *entry = entry_of(client, key);

    if (strcmp(entry->key, key) != 0) {
        (void)snprintf(entry->key, sizeof entry->key, "%s", key);
        entry->endpoint = -1;
        entry->group = KL_NO_GROUP;
        entry->emergency_until_us = 0;
        entry->spread = (struct kl_spread){0};
    }
    return entry;
}

int kl_route_leader(struct kluis_client *client, const char *key)
{
    const struct kl_route_entry *entry = kl_route_find_entry(client, key);

    if (entry == NULL) {
        return -1;
    }
    return entry->group == KL_NO_GROUP ? entry->endpoint : client->leaders[entry->group];
}

void kl_route_good(struct kluis_client *client, const char *key, int endpoint)
{
    struct kl_route_entry *entry;

    client->favourite = endpoint;
    if (key[0] == '\0') {
        return;
    }
    entry = claim(client, key);
    entry->endpoint = endpoint;
    if (entry->group != KL_NO_GROUP) {
        client->leaders[entry->group] = endpoint;
    }
}

void kl_route_hint(struct kluis_client *client, const char *key, uint32_t group, int endpoint)
{
    struct kl_route_entry *entry;

    if (group >= KL_GROUPS_MAX) {
        return;
    }
    client->leaders[group] = endpoint;
    if (key[0] == '\0') {
        return;
    }
    entry = claim(client, key);
    entry->endpoint = endpoint;
    entry->group = group;
}

void kl_route_bad(struct kluis_client *client, const char *key, int endpoint)
{
    struct kl_route_entry *entry = kl_route_find_entry(client, key);

    if (client->favourite == endpoint) {
        client->favourite = -1;
    }
    if (entry == NULL) {
        return;
    }
    if (entry->endpoint == endpoint) {
        entry->endpoint = -1;
    }
    if (entry->group != KL_NO_GROUP && client->leaders[entry->group] == endpoint) {
        client->leaders[entry->group] = -1;
    }
}

static bool usable(const struct kluis_client *client, int endpoint, uint64_t now_us)
{
    return endpoint >= 0 && client->endpoints[endpoint].blocked_until_us <= now_us;
}

/* Returns true if the endpoint has not yet answered a PING. */
static bool silent(const struct kluis_client *client, int endpoint)
{
    const struct kl_connection *connection = client->endpoints[endpoint].connection;

    return connection != NULL && connection->pinged_us != 0;
}

static bool connected(const struct kluis_client *client, int endpoint)
{
    const struct kl_connection *connection = client->endpoints[endpoint].connection;

    return connection != NULL && connection->open && !silent(client, endpoint);
}

/* The requirements for choosing an endpoint, from the strictest to the most lenient. */
enum wish { WARM, TRUSTED, CONNECTED, SERVES, ANY, WISHES };

static bool grants(const struct kluis_client *client, int endpoint, enum wish wish)
{
    const struct kl_endpoint *e = &client->endpoints[endpoint];

    switch (wish) {
    case WARM:
        return !e->witness && !e->doubted && connected(client, endpoint);
    case TRUSTED:
        return !e->witness && !e->doubted;
    case CONNECTED:
        return !e->witness && connected(client, endpoint);
    case SERVES:
        return !e->witness;
    default:
        return true;
    }
}

void kl_route_silent(struct kluis_client *client, int endpoint)
{
    const char *region = client->endpoints[endpoint].region;

    if (client->endpoints[endpoint].doubted) {
        /* The region's other endpoints were marked at the same time, and any that have answered
         * since stay cleared. */
        return;
    }
    for (int i = 0; i < client->endpoints_n; i++) {
        struct kl_endpoint *e = &client->endpoints[i];

        e->doubted |= i == endpoint || (region[0] != '\0' && strcmp(e->region, region) == 0);
    }
}

void kl_route_alive(struct kluis_client *client, int endpoint)
{
    client->endpoints[endpoint].doubted = false;
}

/* Returns true if calls must avoid this endpoint: it is suspected to be down, and a healthy
 * connection to another node exists. */
static bool shunned(const struct kluis_client *client, int endpoint, uint64_t now_us)
{
    if (!client->endpoints[endpoint].doubted) {
        return false;
    }
    for (int i = 0; i < client->endpoints_n; i++) {
        if (usable(client, i, now_us) && grants(client, i, WARM)) {
            return true;
        }
    }
    return false;
}

_Static_assert(KL_CLIENT_ENDPOINTS_MAX <= 64, "kl_call.tried has a bit for each endpoint");

static uint64_t bit_of(int endpoint)
{
    return endpoint < 0 ? 0 : UINT64_C(1) << endpoint;
}

/* Returns the next usable endpoint in round-robin order that meets `wish` and is not in `skip`, or
 * -1. */
static int next_as(struct kluis_client *client, uint64_t skip, uint64_t now_us, enum wish wish)
{
    for (int i = 0; i < client->endpoints_n; i++) {
        int at = (client->next_try + i) % client->endpoints_n;

        if ((skip & bit_of(at)) == 0 && usable(client, at, now_us) && grants(client, at, wish) &&
            kl_reach_callable(client, at) && !shunned(client, at, now_us)) {
            client->next_try = (at + 1) % client->endpoints_n;
            return at;
        }
    }
    return -1;
}

/*
 * Returns an endpoint that the call has not tried in this round, or starts a new round when none is
 * left. The client's position in the round is not enough for that, because every choice of every
 * call moves it.
 */
static int next_untried(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                        enum wish wish)
{
    int at = next_as(client, call->tried | bit_of(call->avoid), now_us, wish);

    if (at < 0) {
        at = next_as(client, bit_of(call->avoid), now_us, wish);
        call->tried = at < 0 ? call->tried : 0;
    }
    return at;
}

/* Returns the next endpoint that is suspected to be down or out of reach and is not already being
 * probed, or -1. */
static int next_doubted(const struct kluis_client *client, uint64_t now_us)
{
    for (int i = 0; i < client->endpoints_n; i++) {
        int at = (client->next_try + i) % client->endpoints_n;
        const struct kl_endpoint *e = &client->endpoints[at];

        if ((e->doubted || !kl_reach_callable(client, at)) && usable(client, at, now_us) &&
            (e->connection == NULL || connected(client, at))) {
            return at;
        }
    }
    return -1;
}

/*
 * Picks an endpoint in round-robin order, preferring open connections and then nodes that are not
 * witnesses. After every second pause, open connections get no preference, because they may all
 * lead to the minority side of a partition. The same applies after SEALED, because a node is
 * unlikely to be unsealed within one call.
 */
static int next_in_rotation(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                            int *ask)
{
    const bool all = call->pauses % 2 != 0 || call->status == KL_SEALED;
    int at = -1;

    if (all && *ask < 0) {
        *ask = next_doubted(client, now_us);
    }
    for (enum wish wish = WARM; wish < WISHES && at < 0; wish++) {
        if (!all) {
            at = next_as(client, bit_of(call->avoid), now_us, wish);
        } else if (wish != WARM && wish != CONNECTED) {
            at = next_untried(client, call, now_us, wish);
        }
    }
    return at;
}

static uint64_t first_unblocked(const struct kluis_client *client)
{
    uint64_t at_us = UINT64_MAX;

    for (int i = 0; i < client->endpoints_n; i++) {
        if (kl_reach_callable(client, i) && client->endpoints[i].blocked_until_us < at_us) {
            at_us = client->endpoints[i].blocked_until_us;
        }
    }
    return at_us;
}

/* Returns true if the call may use this preferred endpoint. If the endpoint is suspected to be
 * down, stores it in *ask to be probed instead. */
static bool fits(const struct kluis_client *client, int endpoint, uint64_t now_us, int *ask)
{
    if (!usable(client, endpoint, now_us)) {
        return false;
    }
    if (shunned(client, endpoint, now_us)) {
        *ask = endpoint;
        return false;
    }
    return true;
}

/* Picks an endpoint in this order: the last reply's hint, the cached leader, the node that answered
 * last, then round robin. */
static int candidate(struct kluis_client *client, struct kl_call *call, uint64_t now_us, int *ask)
{
    int leader = kl_route_leader(client, call->key);
    bool any = call->read.consistency == KLUIS_READ_STALE; /* Any replica can serve a stale read. */

    if (fits(client, call->hint, now_us, ask)) {
        return call->hint;
    }
    if (client->forwarding && leader >= 0 && kl_reach_in_doubt(client, leader)) {
        leader = -1;
    }
    if (client->favourite >= 0 && !kl_reach_callable(client, client->favourite)) {
        client->favourite = -1;
    }
    if (leader != call->avoid && fits(client, leader, now_us, ask) &&
        !(any && silent(client, leader))) {
        return leader;
    }
    if (client->favourite != call->avoid && fits(client, client->favourite, now_us, ask) &&
        !(any && silent(client, client->favourite))) {
        return client->favourite;
    }
    return next_in_rotation(client, call, now_us, ask);
}

int kl_route_choose(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                    uint64_t *at_us, int *ask)
{
    int at;

    *ask = -1;
    if (call->pinned >= 0) {
        at = usable(client, call->pinned, now_us) ? call->pinned : -1;
        *at_us = client->endpoints[call->pinned].blocked_until_us;
    } else {
        at = candidate(client, call, now_us, ask);
        if (at < 0 && usable(client, call->avoid, now_us) &&
            kl_reach_callable(client, call->avoid)) {
            at = call->avoid; /* This endpoint just failed, but no other is usable. */
        }
        *at_us = first_unblocked(client);
    }
    call->hint = -1;
    call->tried |= bit_of(at);
    if (at >= 0) {
        client->endpoints[at].used = ++client->uses;
    }
    return at;
}
