/*
 * Limits the connection slots and memory that unauthenticated clients, or any single client, can
 * take.
 *
 * An accepted connection is unauthenticated until kl_conn_known() is called: after the first valid
 * token on the client port, or after the certificate check between nodes. Unauthenticated
 * connections get only part of a listener's slots, and one host gets fewer still. At a limit, the
 * oldest is evicted to admit the new one. Connections younger than KL_UNAUTHENTICATED_GRACE_MS are
 * never evicted, because clients that reconnect at once would otherwise keep evicting each other.
 *
 * A listener that shares its slots has spare ones, in which new connections can authenticate. Only
 * then does another authenticated connection lose its slot. While the spare slots are taken, new
 * connections wait in the kernel's queue. Refusing them would favour clients that retry fastest.
 *
 * Each connection counts the memory that it has allocated and that its handler holds for it. Above
 * the set's limit, the service thread closes connections until the total fits: first
 * unauthenticated ones that hold much, then those of the caller that holds the most, ranked by
 * buffered bytes times waiting time. This closes a slow reader, and spares a client that has only
 * just requested a large reply.
 * Connections between nodes are exempt, because their queues have their own limits.
 */
#include "common/net/conn.h"

#include "common/alloc.h"

#include <assert.h>

enum {
    /* A connection that holds fewer bytes is not worth closing, since every connection may keep a
     * read buffer. */
    SMALL_LEN = 2 * KL_NET_READ_MAX,
    /* The most connections above the slot limit while evicted ones are still closing. */
    LEAVING_MAX = 256,
    SLOTS_PER_SPARE = 8,
};

const struct kl_net_limits kl_net_limits = {
    .bytes_max = KL_NET_BYTES_MAX,
    .unauthenticated_bytes_max = KL_UNAUTHENTICATED_BYTES_MAX,
    .frame_ms = KL_FRAME_TIMEOUT_MS,
    .key_records = KL_TLS_KEY_RECORDS,
    .key_bytes = KL_TLS_KEY_BYTES,
};

/* ---- memory ---- */

static bool is_short(struct kl_net *net)
{
    return atomic_load(&net->bytes) > net->limits.bytes_max ||
           atomic_load(&net->unauthenticated_bytes) > net->limits.unauthenticated_bytes_max;
}

void kl_conn_count_locked(struct kl_conn *conn)
{
    struct kl_net *net = conn->net;
    size_t was = atomic_load_explicit(&conn->counted, memory_order_relaxed);
    size_t now = conn->raw_cap + conn->in_seen + conn->chunks * sizeof(struct kl_chunk) +
                 conn->enc.cap + conn->wire.cap + conn->kept;

    if (conn->frame_ms == 0 && conn->kept == 0 &&
        atomic_load_explicit(&conn->queued, memory_order_relaxed) == 0) {
        atomic_store_explicit(&conn->burden_ms, conn->active_ms, memory_order_relaxed);
    }
    if (now == was) {
        return;
    }
    atomic_store_explicit(&conn->counted, now, memory_order_relaxed);
    /* Unsigned wrap-around makes this work for a decrease too. */
    (void)atomic_fetch_add(&net->bytes, now - was);
    if (atomic_load_explicit(&conn->unauthenticated, memory_order_relaxed)) {
        (void)atomic_fetch_add(&net->unauthenticated_bytes, now - was);
    }
    if (now > was && is_short(net) && !atomic_exchange(&net->shortage, true)) {
        kl_poller_wake(net->poller);
    }
}

bool kl_conn_may_queue(const struct kl_conn *conn, size_t n)
{
    const struct kl_net *net = conn->net;

    /* The margin of KL_MESSAGE_MAX covers the time that the service thread needs to close a
     * connection. Any reply fits while the limit is kept, whichever caller holds the memory. */
    return !conn->throttles || n <= SMALL_LEN ||
           atomic_load_explicit(&net->bytes, memory_order_relaxed) +
                   (n < KL_MESSAGE_MAX ? n : KL_MESSAGE_MAX) <=
               net->limits.bytes_max + KL_MESSAGE_MAX;
}

void kl_conn_keep(struct kl_conn *conn, size_t bytes)
{
    kl_conn_lock(conn);
    if (conn->state != KL_CONN_CLOSED) {
        conn->kept = bytes;
        kl_conn_mark_used(conn);
        kl_conn_count_locked(conn);
    }
    kl_conn_unlock(conn);
}

/* ---- unauthenticated connections ---- */

static void leave_unauthenticated_locked(struct kl_conn *conn)
{
    if (!atomic_exchange(&conn->unauthenticated, false)) {
        return;
    }
    (void)atomic_fetch_sub(&conn->net->unauthenticated_bytes, atomic_load(&conn->counted));
    (void)atomic_fetch_sub(&conn->listener->unauthenticated_n, 1);
    (void)atomic_fetch_sub(&conn->listener->hosts[conn->host], 1);
}

void kl_conn_known_locked(struct kl_conn *conn)
{
    leave_unauthenticated_locked(conn);
}

void kl_conn_known(struct kl_conn *conn)
{
    kl_conn_mark_used(conn);
    if (!atomic_load_explicit(&conn->unauthenticated, memory_order_relaxed)) {
        return; /* This is the common case, and needs no lock. */
    }
    kl_conn_lock(conn);
    /* The listener and the set are alive while the connection counts as unauthenticated. */
    if (atomic_load(&conn->unauthenticated)) {
        leave_unauthenticated_locked(conn);
        if (atomic_load(&conn->listener->conns) > conn->listener->options.conns_max) {
            atomic_store(&conn->net->crowded, true);
            kl_poller_wake(conn->net->poller);
        }
    }
    kl_conn_unlock(conn);
}

/* ---- callers ---- */

void kl_conn_used_by(struct kl_conn *conn, const struct kl_caller *caller)
{
    if (atomic_load_explicit(&conn->caller_key, memory_order_relaxed) != caller->key) {
        kl_conn_lock(conn);
        conn->caller = *caller;
        atomic_store(&conn->caller_key, caller->key);
        kl_conn_unlock(conn);
    }
    kl_conn_known(conn);
}

struct kl_caller kl_conn_caller(struct kl_conn *conn)
{
    struct kl_caller caller;

    kl_conn_lock(conn);
    caller = conn->caller;
    kl_conn_unlock(conn);
    return caller;
}

enum kl_net_limit kl_conn_limited(const struct kl_conn *conn)
{
    return conn->limited;
}

/* ---- eviction ---- */

/* Closes a connection with KL_EXHAUSTED and releases the reference to it. It stops counting as
 * unauthenticated at once, before it has finished closing. */
static void shed(struct kl_conn *conn, enum kl_net_limit limit, const char *why)
{
    kl_conn_lock(conn);
    if (conn->state != KL_CONN_CLOSED) {
        conn->limited = conn->caller.key != 0 ? limit : KL_NET_NO_LIMIT;
        leave_unauthenticated_locked(conn);
        (void)atomic_fetch_add(&conn->net->shed, 1);
        kl_conn_fail_locked(conn, KL_EXHAUSTED, why);
    }
    kl_conn_unlock(conn);
    kl_conn_release(conn);
}

/* The next functions choose a connection to evict. They hold net->lock but not conn->lock, so they
 * read only atomic or constant members of a connection. */

struct choice {
    /* Choose among this listener's connections; if NULL, choose by memory use. */
    const struct kl_listener *listener;
    int host; /* Choose only connections with this host hash, or -1 for any host. */
    bool unauthenticated;
    size_t at_least; /* Choose only connections that hold at least this many bytes. */
    size_t keep;     /* Choose none unless there are more candidates than this. */
    uint64_t now_ms;
};

/* Returns the eviction priority of a connection (highest goes first), or 0 if it is not a
 * candidate. */
static uint64_t weight(const struct choice *c, const struct kl_conn *conn)
{
    bool unauthenticated = atomic_load_explicit(&conn->unauthenticated, memory_order_relaxed);
    size_t bytes = atomic_load_explicit(&conn->counted, memory_order_relaxed);
    uint64_t since = atomic_load_explicit(&conn->burden_ms, memory_order_relaxed);
    uint64_t age;

    if (conn->ended || conn->listener == NULL || unauthenticated != c->unauthenticated) {
        return 0;
    }
    if (c->listener != NULL && !unauthenticated) {
        return conn->listener == c->listener ? UINT64_MAX - atomic_load(&conn->used_us) : 0;
    }
    if (c->listener != NULL) {
        age = c->now_ms > conn->born_ms ? c->now_ms - conn->born_ms : 0;
        return conn->listener == c->listener && (c->host < 0 || conn->host == (unsigned)c->host) &&
                       age >= KL_UNAUTHENTICATED_GRACE_MS
                   ? age
                   : 0;
    }
    if (bytes < c->at_least || (!unauthenticated && !conn->throttles)) {
        return 0;
    }
    age = c->now_ms > since ? c->now_ms - since : 0;
    return (bytes >> 10) * (age + 1) + 1;
}

/* The candidates of one caller. */
struct share {
    uint64_t key;
    size_t held;          /* Their number, or their bytes if the choice is by memory use. */
    struct kl_conn *best; /* The one with the highest weight, or NULL if the entry is unused. */
    uint64_t weight;
};

/* Returns the connection's entry in a hash table that has more entries than callers. */
static struct share *share_of(struct share *table, size_t size, const struct kl_conn *conn)
{
    const uint64_t key = atomic_load(&conn->caller_key);
    size_t i = key % size;

    while (table[i].best != NULL && table[i].key != key) {
        i = (i + 1) % size;
    }
    table[i].key = key;
    return &table[i];
}

/*
 * Returns a new reference to the best candidate of the caller that holds the most, or NULL if there
 * are at most c->keep candidates. The shares are counted here, so that they cost nothing below the
 * limits. Without memory for that, all candidates count as one caller's.
 */
static struct kl_conn *choose_locked(struct kl_net *net, const struct choice *c)
{
    const size_t size = 2 * net->conns + 1;
    struct share *table = c->unauthenticated ? NULL : kl_calloc(size, sizeof *table);
    struct share all = {0};
    struct share most = {0};
    size_t candidates = 0;

    for (size_t i = 0; i < KL_NET_SLOTS; i++) {
        for (struct kl_link *node = net->slots[i].next; node != &net->slots[i]; node = node->next) {
            struct kl_conn *conn = (struct kl_conn *)(void *)node;
            const uint64_t w = weight(c, conn);
            struct share *s;

            if (w == 0) {
                continue;
            }
            candidates++;
            s = table == NULL ? &all : share_of(table, size, conn);
            s->held += c->listener != NULL ? 1 : atomic_load(&conn->counted);
            if (w > s->weight) {
                s->weight = w;
                s->best = conn;
            }
            if (s->held > most.held || (s->held == most.held && s->weight > most.weight)) {
                most = *s;
            }
        }
    }
    kl_free(table);
    if (candidates <= c->keep) {
        return NULL;
    }
    kl_conn_retain(most.best);
    return most.best;
}

void kl_net_relieve_locked(struct kl_net *net, uint64_t now_ms)
{
    struct choice c = {.host = -1, .unauthenticated = true, .now_ms = now_ms};
    struct kl_conn *conn;

    atomic_store(&net->shortage, false);
    if (!is_short(net)) {
        return; /* The next allocation that exceeds the limit sets the flag again. */
    }
    atomic_store(&net->shortage, true);
    if (atomic_load(&net->unauthenticated_bytes) <= net->limits.unauthenticated_bytes_max) {
        c.at_least = SMALL_LEN;
    }
    conn = choose_locked(net, &c);
    if (conn == NULL && atomic_load(&net->bytes) > net->limits.bytes_max) {
        c.unauthenticated = false;
        c.at_least = SMALL_LEN;
        conn = choose_locked(net, &c);
    }
    if (conn == NULL) {
        /* No connection may be closed (nodes hold the memory), so try again at the next tick. */
        net->relief_ms = now_ms + KL_NET_TICK_MS;
        return;
    }
    (void)pthread_mutex_unlock(&net->lock);
    shed(conn, KL_NET_LIMIT_MEMORY,
         "the connection was closed because connections exceed their memory limit");
    (void)pthread_mutex_lock(&net->lock);
}

void kl_net_share_slots_locked(struct kl_net *net)
{
    struct kl_conn *conn = NULL;

    atomic_store(&net->crowded, false);
    for (struct kl_link *node = net->listeners.next; node != &net->listeners && conn == NULL;
         node = node->next) {
        const struct kl_listener *listener = (struct kl_listener *)(void *)node;
        const struct choice c = {.listener = listener, .keep = listener->options.conns_max};

        if (listener->options.shares_slots && atomic_load(&listener->conns) > c.keep) {
            conn = choose_locked(net, &c);
        }
    }
    if (conn == NULL) {
        return;
    }
    atomic_store(&net->crowded, true);
    (void)pthread_mutex_unlock(&net->lock);
    shed(conn, KL_NET_LIMIT_SLOTS,
         "the connection limit was reached and this principal had the most connections");
    (void)pthread_mutex_lock(&net->lock);
}

/* ---- connection slots ---- */

void kl_listener_release(struct kl_listener *listener)
{
    if (atomic_fetch_sub(&listener->refs, 1) == 1) {
        kl_tls_free(listener->tls);
        kl_free(listener);
    }
}

static struct kl_conn *choose_oldest_locked(struct kl_listener *listener, int host)
{
    const struct choice c = {
        .listener = listener, .host = host, .unauthenticated = true, .now_ms = kl_net_now_ms()};

    return choose_locked(listener->net, &c);
}

static bool evict_oldest(struct kl_listener *listener, int host)
{
    struct kl_conn *conn;

    (void)pthread_mutex_lock(&listener->net->lock);
    conn = choose_oldest_locked(listener, host);
    (void)pthread_mutex_unlock(&listener->net->lock);
    if (conn == NULL) {
        return false;
    }
    shed(conn, KL_NET_NO_LIMIT,
         "the connection limit was reached, so this unauthenticated connection was closed");
    return true;
}

/* Returns the number of slots, including the spare ones. */
static unsigned all_slots(const struct kl_listener_options *options)
{
    const unsigned spare = (options->conns_max + SLOTS_PER_SPARE - 1) / SLOTS_PER_SPARE;

    return options->conns_max + (options->shares_slots ? spare : 0);
}

bool kl_listener_must_wait_locked(struct kl_listener *listener)
{
    struct kl_conn *oldest;

    if (!listener->options.shares_slots ||
        atomic_load(&listener->conns) < all_slots(&listener->options)) {
        return false;
    }
    oldest = choose_oldest_locked(listener, -1);
    if (oldest == NULL) {
        return true;
    }
    kl_conn_release(oldest);
    return false;
}

static bool is_host_full(struct kl_listener *listener, unsigned host)
{
    return host != KL_NET_PROXY_HOST &&
           atomic_load(&listener->hosts[host]) >= listener->options.unauthenticated_per_host;
}

bool kl_listener_admit(struct kl_listener *listener, unsigned host)
{
    const struct kl_listener_options *options = &listener->options;
    unsigned conns = atomic_load(&listener->conns);
    bool ok = conns < all_slots(options) + LEAVING_MAX;

    if (ok && is_host_full(listener, host)) {
        ok = evict_oldest(listener, (int)host);
    } else if (ok && atomic_load(&listener->unauthenticated_n) >= options->unauthenticated_max) {
        ok = evict_oldest(listener, -1);
    } else if (ok && conns >= all_slots(options)) {
        /* A listener that shares its slots saw room before it accepted this connection. */
        ok = evict_oldest(listener, -1) || options->shares_slots;
    }
    if (!ok) {
        (void)atomic_fetch_add(&listener->net->refused, 1);
    }
    return ok;
}

void kl_conn_is_unauthenticated(struct kl_conn *conn, struct kl_listener *listener, unsigned host)
{
    conn->listener = listener;
    conn->host = host;
    conn->known_ms = listener->options.known_within_ms;
    (void)atomic_fetch_add(&listener->conns, 1);
    (void)atomic_fetch_add(&listener->refs, 1);
    (void)atomic_fetch_add(&listener->unauthenticated_n, 1);
    (void)atomic_fetch_add(&listener->hosts[host], 1);
    atomic_store(&conn->unauthenticated, true);
}

bool kl_conn_count_as(struct kl_conn *conn, const struct kl_ip *client)
{
    const unsigned host = kl_address_host(client, conn->net->seed);
    struct kl_listener *listener = conn->listener;
    bool full;

    /* The listener is alive for as long as the connection counts as unauthenticated. */
    kl_conn_lock(conn);
    if (!atomic_load(&conn->unauthenticated) || conn->host == host) {
        kl_conn_unlock(conn);
        return true;
    }
    (void)atomic_fetch_add(&listener->refs, 1);
    kl_conn_unlock(conn);
    full = is_host_full(listener, host) && !evict_oldest(listener, (int)host);
    kl_conn_lock(conn);
    if (full) {
        (void)atomic_fetch_add(&conn->net->refused, 1);
    } else if (atomic_load(&conn->unauthenticated)) {
        (void)atomic_fetch_sub(&listener->hosts[atomic_exchange(&conn->host, host)], 1);
        (void)atomic_fetch_add(&listener->hosts[host], 1);
    }
    kl_conn_unlock(conn);
    kl_listener_release(listener);
    return !full;
}

void kl_net_counters(struct kl_net *net, struct kl_net_counters *out)
{
    *out = (struct kl_net_counters){
        .bytes = atomic_load(&net->bytes),
        .shed = atomic_load(&net->shed),
        .refused = atomic_load(&net->refused),
    };
}
