/*
 * Sends rejections of peer handshakes, and handles those that peers send to this node.
 * Any holder of a cluster certificate, including a removed node, can connect to us and claim
 * anything. A rejection therefore counts only on a connection that we dialled, to a known address
 * with the expected certificate. When we are rejected on a connection that the peer dialled, we
 * dial back to confirm it.
 */
#include "server/peers/peers_internal.h"

#include "common/alloc.h"
#include "server/runtime/log.h"

#include "rpc.pb-c.h"

#include <stdio.h>

/* Returns true if a rejection with this status is permanent, so that a retry would fail too. */
static bool is_final(enum kl_status status)
{
    return status == KL_TOO_OLD || !kl_status_info(status)->retry_safe;
}

/* Returns the log level for a rejection: a warning for the first with this status since the last
 * stable connection, and debug for repeats. `ours` is true if this node is the one rejecting. */
static enum kl_log_level refusal_level(struct kl_peer_link *link, bool ours, enum kl_status status)
{
    enum kl_log_level level = KL_LOG_WARN;
    struct kl_peer *peer;
    enum kl_status *said;

    (void)pthread_mutex_lock(&link->peers->lock);
    peer = kl_peers_find(link->peers, link->node);
    if (peer != NULL) {
        said = ours ? &peer->said_refusal : &peer->said_refused;
        level = *said == status ? KL_LOG_DEBUG : KL_LOG_WARN;
        *said = status;
    }
    (void)pthread_mutex_unlock(&link->peers->lock);
    return level;
}

void kl_peer_refuse(struct kl_peer_link *link, enum kl_status status, const char *why)
{
    const struct kl_status_info *info = kl_status_info(status);
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;
    struct kl_frame frame = {.type = KL_FRAME_REPLY};
    uint8_t body[KL_PEER_HELLO_MAX];
    char name[32];
    char text[KL_PEER_WHY_MAX];

    (void)snprintf(name, sizeof name, "%s", info->name);
    (void)snprintf(text, sizeof text, "%s", why);
    reply.code = info->rpc_code;
    reply.status = name;
    reply.message = text;
    frame.body = kl_bytes_of(body, kluis__v1__reply__pack(&reply, body));
    link->ended = true;
    if (is_final(status)) {
        kl_log(refusal_level(link, true, status), "raft",
               "refused a node's connection node=%llu from=%s why=%s",
               (unsigned long long)link->node, kl_conn_remote(link->conn), text);
    }
    if (kl_conn_send(link->conn, &frame) == KL_OK) {
        kl_conn_drain(link->conn);
    } else {
        kl_conn_close(link->conn);
    }
}

void kl_peers_outdated(struct kl_peers *peers, uint64_t node, uint64_t asked_us)
{
    struct kl_peer *peer;
    const struct kl_peer_link *live;

    (void)pthread_mutex_lock(&peers->lock);
    peer = kl_peers_find(peers, node);
    live = peer == NULL ? NULL : peer->lanes[KL_LANE_CONTROL].live;
    if (live != NULL && live->opened_ms <= asked_us / 1000) {
        kl_incarnations_outdate(&peers->incarnations, node);
        peers->incarnations_news = true;
        /* Suppress the usual warning, because the caller has logged a more detailed one. */
        peer->said_refusal = KL_TOO_OLD;
        for (size_t i = 0; i < KL_LANES; i++) {
            if (peer->lanes[i].live != NULL) {
                kl_conn_close(peer->lanes[i].live->conn);
                kl_peer_down_locked(peer->lanes[i].live);
            }
        }
    }
    (void)pthread_mutex_unlock(&peers->lock);
}

/* ---- when peers reject this node ---- */

bool kl_peers_outvoted(const struct kl_peer_stance *words, size_t n)
{
    size_t refusing = 0;
    bool connected = false;
    bool lasting = false;

    for (size_t i = 0; i < n; i++) {
        refusing += words[i].refusing_ms != 0;
        connected = connected || words[i].connected;
        lasting = lasting || words[i].refusing_ms >= KL_PEER_WORD_MS;
    }
    return (refusing >= 2 && refusing > n / 2) || (lasting && !connected);
}

void kl_peer_accepted_locked(struct kl_peer *peer)
{
    peer->ask = false;
    peer->refused_ms = peer->refused_since_ms = 0;
}

/* Fills `words` with whether each peer of known address is connected or rejects us. Returns the
 * number of entries. */
static size_t words_locked(struct kl_peers *peers, uint64_t now, struct kl_peer_stance *words)
{
    size_t n = 0;

    for (size_t i = 0; i < peers->peers_n; i++) {
        const struct kl_peer *p = &peers->peers[i];
        bool refuses = p->refused_ms != 0 && now - p->refused_ms <= KL_PEER_WORD_MS;

        if (p->address != NULL) {
            words[n++] = (struct kl_peer_stance){
                .node = p->node,
                .connected = !refuses && p->lanes[KL_LANE_CONTROL].live != NULL,
                .refusing_ms = refuses ? now - p->refused_since_ms + 1 : 0,
            };
        }
    }
    return n;
}

/* Schedules a dial to a peer that rejected us on its own connection, to confirm the rejection. */
static void ask_back(struct kl_peer_link *link)
{
    struct kl_peer *peer;

    (void)pthread_mutex_lock(&link->peers->lock);
    peer = kl_peers_find(link->peers, link->node);
    if (peer != NULL && peer->address != NULL) {
        peer->ask = true;
        (void)pthread_cond_broadcast(&link->peers->cv);
    }
    (void)pthread_mutex_unlock(&link->peers->lock);
}

/* Closes all peer connections and prevents new ones, because this data directory is an old copy. */
static void withdraw(struct kl_peers *peers)
{
    (void)pthread_mutex_lock(&peers->lock);
    peers->withdrawn = true;
    peers->incarnations_news = true;
    for (struct kl_peer_link *l = peers->links; l != NULL; l = l->next) {
        kl_conn_close(l->conn);
    }
    (void)pthread_mutex_unlock(&peers->lock);
}

static void note_refusal(struct kl_peer_link *link, enum kl_status status, const char *why)
{
    struct kl_peers *peers = link->peers;
    const struct kl_peers_options *options = &peers->options;
    struct kl_peer_stance words[KL_NODES_MAX];
    struct kl_peer_refusal r = {.by_node = link->node,
                                .status = status,
                                .generation = link->told,
                                .why = why,
                                .words = words};
    struct kl_peer *peer;
    uint64_t now;

    if (options->on_refused == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&peers->lock);
    now = kl_peers_now_ms(peers);
    peer = link->peer;
    if (peer->refused_ms == 0 || now - peer->refused_ms > KL_PEER_WORD_MS) {
        peer->refused_since_ms = now;
    }
    peer->refused_ms = now;
    peer->ask = true;
    r.words_n = words_locked(peers, now, words);
    (void)pthread_mutex_unlock(&peers->lock);
    if (options->on_refused(options->ctx, &r) && status == KL_TOO_OLD) {
        withdraw(peers);
    }
}

void kl_peer_refused(struct kl_peer_link *link, struct kl_bytes body)
{
    struct kl_pb_budget budget;
    Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    link->ended = true;
    if (!link->dialed) {
        ask_back(link);
        kl_conn_close(link->conn);
        return;
    }
    kl_pb_budget_init(&budget, 4 * KL_PEER_HELLO_MAX);
    if (body.len <= KL_PEER_HELLO_MAX) {
        reply = kluis__v1__reply__unpack(&budget.allocator, body.len, body.ptr);
    }
    st = reply == NULL ? KL_UNAVAILABLE : kl_status_from_name(reply->status);
    if (is_final(st)) {
        kl_log(refusal_level(link, false, st), "raft",
               "a peer refused this node's connection node=%llu why=%s",
               (unsigned long long)link->node, reply->message);
        if (st == KL_ALREADY_EXISTS || st == KL_NOT_FOUND || st == KL_TOO_OLD) {
            note_refusal(link, st, reply->message);
        }
    }
    kluis__v1__reply__free_unpacked(reply, &budget.allocator);
    kl_conn_close(link->conn);
}
