/*
 * Keeps the table of peers, and runs the thread that dials them, pings them, reports connection
 * changes and times out calls. Connections are in peers_link.c, the handshake in peers_handshake.c,
 * and calls in peers_calls.c.
 */
#include "server/peers/peers_internal.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/runtime/log.h"

#include <stdio.h>

enum { TICK_MS = 50, IDLE_TICK_MS = 250, STOPPED_MS = 2000 };

uint64_t kl_peers_now_ms(const struct kl_peers *peers)
{
    return peers->options.clock->mono_us(peers->options.clock->ctx) / 1000;
}

void kl_peers_wait(struct kl_peers *peers, pthread_cond_t *cv, unsigned ms)
{
    const struct timespec until = kl_os_deadline(ms * UINT64_C(1000));

    (void)pthread_cond_clockwait(cv, &peers->lock, CLOCK_MONOTONIC, &until);
}

struct kl_peer *kl_peers_find(struct kl_peers *peers, uint64_t node)
{
    for (size_t i = 0; i < peers->peers_n; i++) {
        if (peers->peers[i].node == node) {
            return &peers->peers[i];
        }
    }
    return NULL;
}

/* Returns true if this entry of the peer table can be reused: it has no address, no connection and
 * no unreported disconnection. */
static bool is_free(const struct kl_peers *peers, const struct kl_peer *peer)
{
    if (peer->address != NULL || peer->reported_up != 0) {
        return false;
    }
    for (const struct kl_peer_link *l = peers->links; l != NULL; l = l->next) {
        if (l->peer == peer) {
            return false;
        }
    }
    return true;
}

/* Returns the table entry of a node, creating it if needed. An entry may have no address, when a
 * newly added node has dialled us and passed the certificate and check_uuid checks. */
struct kl_peer *kl_peers_add(struct kl_peers *peers, uint64_t node)
{
    struct kl_peer *peer = kl_peers_find(peers, node);
    uint64_t now = kl_peers_now_ms(peers);

    if (peer != NULL) {
        return peer;
    }
    if (peers->peers_n < KL_NODES_MAX) {
        peer = &peers->peers[peers->peers_n++];
    }
    for (size_t i = 0; peer == NULL && i < peers->peers_n; i++) {
        if (is_free(peers, &peers->peers[i])) {
            peer = &peers->peers[i];
        }
    }
    if (peer != NULL) {
        atomic_store(&peers->timeouts[peer - peers->peers], 0);
        *peer = (struct kl_peer){.node = node, .lanes = {{.down_ms = now}, {.down_ms = now}}};
    }
    return peer;
}

enum kl_status kl_peers_add_node(struct kl_peers *peers, uint64_t node, const char *address)
{
    char *copy = kl_strdup(address);
    struct kl_peer *peer;
    enum kl_status st = KL_OK;

    if (copy == NULL) {
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_lock(&peers->lock);
    peer = kl_peers_add(peers, node);
    if (peer == NULL) {
        st = KL_EXHAUSTED;
    } else if (peer->address == NULL) {
        peer->address = copy;
        copy = NULL;
        (void)pthread_cond_broadcast(&peers->cv);
    }
    (void)pthread_mutex_unlock(&peers->lock);
    kl_free(copy);
    return st;
}

static void close_links_locked(struct kl_peers *peers, const struct kl_peer *peer)
{
    for (struct kl_peer_link *l = peers->links; peer != NULL && l != NULL; l = l->next) {
        if (l->peer == peer) {
            kl_conn_close(l->conn);
        }
    }
}

void kl_peers_reconnect(struct kl_peers *peers, uint64_t node)
{
    (void)pthread_mutex_lock(&peers->lock);
    close_links_locked(peers, kl_peers_find(peers, node));
    (void)pthread_mutex_unlock(&peers->lock);
}

void kl_peers_drop_node(struct kl_peers *peers, uint64_t node)
{
    struct kl_peer *peer;
    char *address = NULL;

    (void)pthread_mutex_lock(&peers->lock);
    peer = kl_peers_find(peers, node);
    if (peer != NULL) {
        address = peer->address;
        peer->address = NULL;
    }
    close_links_locked(peers, peer);
    (void)pthread_mutex_unlock(&peers->lock);
    kl_free(address);
}

/* ---- sending ---- */

/* Returns the established connection of a channel, or NULL. The caller must release it. */
static struct kl_conn *live_conn(struct kl_peers *peers, uint64_t node, enum kl_lane lane)
{
    struct kl_peer *peer;
    struct kl_conn *conn = NULL;

    (void)pthread_mutex_lock(&peers->lock);
    peer = kl_peers_find(peers, node);
    if (peer != NULL && peer->lanes[lane].live != NULL) {
        conn = peer->lanes[lane].live->conn;
        kl_conn_retain(conn);
    }
    (void)pthread_mutex_unlock(&peers->lock);
    return conn;
}

void kl_peers_send(struct kl_peers *peers, uint64_t to_node, uint16_t group, enum kl_lane lane,
                   struct kl_bytes message)
{
    struct kl_frame frame = {.type = KL_FRAME_PEER, .group = group, .body = message};
    struct kl_conn *conn = live_conn(peers, to_node, lane);

    if (conn == NULL) {
        return;
    }
    if (kl_conn_queued(conn) <= KL_PEER_QUEUE_MAX) {
        /* A send failure is ignored, because Raft retransmits lost messages. */
        (void)!kl_conn_send(conn, &frame);
    }
    kl_conn_release(conn);
}

bool kl_peers_connected(struct kl_peers *peers, uint64_t node)
{
    struct kl_conn *conn = live_conn(peers, node, KL_LANE_CONTROL);

    kl_conn_release(conn);
    return conn != NULL;
}

unsigned kl_peers_timeout_ms(struct kl_peers *peers, uint64_t node)
{
    for (size_t i = 0; i < KL_NODES_MAX; i++) {
        uint64_t entry = atomic_load(&peers->timeouts[i]);

        if (entry >> 32 == node) {
            return (unsigned)(entry & UINT32_MAX);
        }
    }
    return 0;
}

/* ---- the peer thread; functions named _locked are entered and left with the lock held ---- */

static void dial_locked(struct kl_peers *peers, struct kl_peer *peer, enum kl_lane number)
{
    struct kl_peer_lane *lane = &peer->lanes[number];
    struct kl_peer_link *link = kl_peer_link_new(peers);
    struct kl_conn_options options = {.handler = &kl_peer_link_handler,
                                      .user = link,
                                      .cluster = peers->cluster,
                                      .expect_node = peer->node};
    enum kl_status st = KL_NO_MEMORY;

    if (link != NULL) {
        link->dialed = true;
        link->peer = peer;
        link->lane = number;
        st = kl_conn_dial(peers->options.net, peers->options.tls, kl_peer_next_address(peer, lane),
                          &options, &link->conn);
    }
    if (st != KL_OK) {
        kl_peer_link_free(link);
        lane->next_dial_ms = kl_peers_now_ms(peers) + KL_REDIAL_MAX_MS;
        kl_log(KL_LOG_WARN, "raft", "cannot connect to a peer node=%llu address=%s why=%s",
               (unsigned long long)peer->node, peer->address, kl_status_info(st)->text);
        return;
    }
    /* It is safe to register the link after dialling, because its callbacks take the lock first. */
    lane->dialing = link;
    link->next = peers->links;
    peers->links = link;
    peers->links_n++;
}

/* Returns true if this node should dial the peer. Normally the lower node id dials. The higher id
 * also dials to verify a rejection, or after KL_PEER_ALONE_MS without a connection, because it may
 * have been removed or its address may be wrong. */
static bool is_ours_to_dial(const struct kl_peers *peers, const struct kl_peer *peer, unsigned lane,
                            uint64_t now_ms)
{
    return peer->node > peers->options.node_id || (peer->ask && lane == KL_LANE_CONTROL) ||
           (peer->lanes[lane].live == NULL &&
            now_ms - peer->lanes[lane].down_ms >= KL_PEER_ALONE_MS);
}

/* Dials every channel whose retry time has come. Returns true if any channel still needed
 * dialling. */
static bool dial_due_locked(struct kl_peers *peers, uint64_t now_ms)
{
    bool waiting = false;

    for (size_t i = 0; !peers->withdrawn && i < peers->peers_n; i++) {
        struct kl_peer *peer = &peers->peers[i];

        if (peer->address == NULL) {
            continue;
        }
        kl_peer_resolve_locked(peers, peer, now_ms);
        for (unsigned lane = 0; lane < KL_LANES; lane++) {
            if (peer->lanes[lane].dialing == NULL && is_ours_to_dial(peers, peer, lane, now_ms)) {
                waiting = true;
                if (kl_peer_dial_is_due(peer, &peer->lanes[lane], now_ms)) {
                    dial_locked(peers, peer, (enum kl_lane)lane);
                }
            }
        }
    }
    return waiting;
}

static void ping_locked(struct kl_peer_link *link, uint64_t now_ms)
{
    const struct kl_frame ping = {.type = KL_FRAME_PING};

    link->asked_ms = link->asked_ms == 0 ? now_ms : link->asked_ms;
    (void)!kl_conn_send(link->conn, &ping);
}

/*
 * Marks a link whose node does not answer a PING, so that its calls can go to another node long
 * before the link is closed. The times are those of the client library. Any byte counts as an answer,
 * because a PONG can wait behind a long reply.
 */
static void watch_calls_locked(struct kl_peer_link *link, uint64_t now_ms)
{
    const uint64_t quiet_ms = kl_conn_silent_ms(link->conn);

    if (link->asked_ms == 0 && link->peers->calls_n != 0 && quiet_ms >= KL_PEER_ASK_MS) {
        ping_locked(link, now_ms);
    }
    link->silent = link->asked_ms != 0 && now_ms - link->asked_ms >= KL_PEER_PONG_MS &&
                   quiet_ms >= KL_PEER_ASK_MS + KL_PEER_PONG_MS;
}

/* Pings established connections, and closes those that are silent or did not finish the handshake.
 * TCP alone would take minutes to notice a dead host or a broken route. */
static void check_links_locked(struct kl_peers *peers, uint64_t now_ms, bool was_stopped)
{
    for (struct kl_peer_link *link = peers->links; link != NULL; link = link->next) {
        if (!link->open) {
            /* common/net enforces the timeouts for connecting and for the TLS handshake. */
            continue;
        }
        if (was_stopped) {
            /* This process was suspended, so the silence is not the peer's fault; restart the
             * timers. */
            link->heard_ms = link->opened_ms = now_ms;
            link->asked_ms = 0;
        }
        if (link->live && link->lane == KL_LANE_CONTROL) {
            watch_calls_locked(link, now_ms);
        }
        if ((!link->handshake_done && now_ms - link->opened_ms >= KL_HANDSHAKE_TIMEOUT_MS) ||
            now_ms - link->heard_ms >= KL_PEER_SILENCE_MS) {
            kl_conn_close(link->conn);
        } else if (link->live && now_ms - link->pinged_ms >= KL_PEER_PING_MS) {
            link->peer->said_refused = link->peer->said_refusal = KL_OK;
            kl_peer_accepted_locked(link->peer);
            link->pinged_ms = now_ms;
            ping_locked(link, now_ms);
        }
    }
}

/* Calls on_peer for every connection change, in order, with the lock released. A disconnection and
 * reconnection between two rounds is reported as two events. */
static void report_locked(struct kl_peers *peers)
{
    const struct kl_peers_options *options = &peers->options;

    for (size_t i = 0; i < peers->peers_n; i++) {
        struct kl_peer *peer = &peers->peers[i];
        /* Copy the id, because the entry may be reused while the lock is released. */
        const uint64_t node = peer->node;
        bool up = peer->lanes[KL_LANE_CONTROL].live != NULL;
        bool down_first = peer->reported_up != 0 && (!up || peer->reported_up != peer->ups);

        if (down_first) {
            peer->reported_up = 0;
        }
        if (up && peer->reported_up == 0) {
            peer->reported_up = peer->ups;
        } else if (!down_first) {
            continue;
        }
        if (options->on_peer == NULL) {
            continue;
        }
        (void)pthread_mutex_unlock(&peers->lock);
        if (down_first) {
            options->on_peer(options->ctx, node, false);
        }
        if (up) {
            options->on_peer(options->ctx, node, true);
        }
        (void)pthread_mutex_lock(&peers->lock);
    }
}

static void run(void *arg)
{
    struct kl_peers *peers = arg;
    uint64_t last = kl_peers_now_ms(peers);

    (void)pthread_mutex_lock(&peers->lock);
    while (!peers->stopping) {
        uint64_t now = kl_peers_now_ms(peers);
        bool busy = dial_due_locked(peers, now);

        check_links_locked(peers, now, now - last >= STOPPED_MS);
        last = now;
        report_locked(peers);
        (void)pthread_mutex_unlock(&peers->lock);
        kl_peer_expire_calls(peers, now);
        (void)pthread_mutex_lock(&peers->lock);
        busy = busy || peers->calls_n != 0;
        if (!peers->stopping) {
            kl_peers_wait(peers, &peers->cv, busy ? TICK_MS : IDLE_TICK_MS);
        }
    }
    report_locked(peers);
    (void)pthread_mutex_unlock(&peers->lock);
}

/* ---- creating and freeing ---- */

static enum kl_status copy_options(struct kl_peers *peers, const struct kl_peers_options *options)
{
    peers->options = *options;
    /* `listen`, `peers` and `data_dir` are valid only during kl_peers_new(), so do not keep
     * them. */
    peers->options.listen = NULL;
    peers->options.peers = NULL;
    peers->options.data_dir = NULL;
    peers->incarnations.fd = -1;
    peers->cluster = kl_strdup(options->cluster);
    if (peers->cluster == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < options->peers_n; i++) {
        const struct kl_peer_address *from = &options->peers[i];
        struct kl_peer *peer;

        if (from->node_id == options->node_id) {
            continue;
        }
        peer = kl_peers_add(peers, from->node_id);
        if (peer == NULL) {
            return KL_EXHAUSTED;
        }
        peer->address = kl_strdup(from->address);
        if (peer->address == NULL) {
            return KL_NO_MEMORY;
        }
    }
    return KL_OK;
}

static enum kl_status listen_on(struct kl_peers *peers, const char *address, char *err,
                                size_t err_len)
{
    struct kl_listener_options options = {
        .conn = {.handler = &kl_peer_link_handler, .user = peers, .cluster = peers->cluster},
        .on_accept = kl_peer_link_accept,
    };

    if (address == NULL || address[0] == 0) {
        return KL_OK;
    }
    return kl_listener_new(peers->options.net, peers->options.tls, address, &options,
                           &peers->listener, err, err_len);
}

enum kl_status kl_peers_new(const struct kl_peers_options *options, struct kl_peers **out,
                            char *err, size_t err_len)
{
    struct kl_peers *peers = kl_calloc(1, sizeof *peers);
    uint8_t random[16];
    enum kl_status st = KL_NO_MEMORY;

    (void)snprintf(err, err_len, "out of memory");
    if (peers == NULL) {
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_init(&peers->lock, NULL);
    (void)pthread_cond_init(&peers->cv, NULL);
    (void)pthread_cond_init(&peers->keeper_cv, NULL);
    st = copy_options(peers, options);
    st = st == KL_OK ? kl_name_cache_new(options->net, &peers->names) : st;
    if (st == KL_OK) {
        st = kl_real_entropy.fill(kl_real_entropy.ctx, random, sizeof random);
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s", kl_status_info(st)->text);
        goto out;
    }
    peers->instance = kl_get_be64(random);
    peers->random = kl_get_be64(random + 8) | 1;
    if (options->data_dir != NULL) {
        st = kl_peers_start_incarnation_writer(peers, options->data_dir, err, err_len);
    }
    if (st == KL_OK) {
        st = listen_on(peers, options->listen, err, err_len);
    }
    if (st != KL_OK) {
        goto out;
    }
    if (nng_thread_create(&peers->thread, run, peers) != 0) {
        peers->thread = NULL;
        st = KL_NO_MEMORY;
        goto out;
    }
    *out = peers;
    peers = NULL;
out:
    kl_peers_free(peers);
    return st;
}

uint16_t kl_peers_port(const struct kl_peers *peers)
{
    return peers->listener == NULL ? 0 : kl_listener_port(peers->listener);
}

void kl_peers_stop(struct kl_peers *peers)
{
    if (peers == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&peers->lock);
    peers->stopping = true;
    (void)pthread_cond_broadcast(&peers->cv);
    (void)pthread_mutex_unlock(&peers->lock);
    if (peers->thread != NULL) {
        nng_thread_destroy(peers->thread); /* This waits for the thread to exit. */
        peers->thread = NULL;
    }
    kl_peers_stop_incarnation_writer(peers);
    kl_listener_free(peers->listener);
    peers->listener = NULL;
    (void)pthread_mutex_lock(&peers->lock);
    for (struct kl_peer_link *link = peers->links; link != NULL; link = link->next) {
        kl_conn_close(link->conn);
    }
    while (peers->links_n != 0) {
        (void)pthread_cond_wait(&peers->cv, &peers->lock);
    }
    (void)pthread_mutex_unlock(&peers->lock);
}

void kl_peers_free(struct kl_peers *peers)
{
    if (peers == NULL) {
        return;
    }
    kl_peers_stop(peers);
    kl_name_cache_free(peers->names);
    kl_incarnations_close(&peers->incarnations);
    (void)pthread_cond_destroy(&peers->keeper_cv);
    (void)pthread_cond_destroy(&peers->cv);
    (void)pthread_mutex_destroy(&peers->lock);
    for (size_t i = 0; i < peers->peers_n; i++) {
        kl_free(peers->peers[i].address);
    }
    kl_free(peers->cluster);
    kl_free(peers);
}
