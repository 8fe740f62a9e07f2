/*
 * Sends and checks the handshake (kluis.peer.Hello) that starts every peer connection.
 * Two processes must never act under one node id. The certificate and check_uuid catch most cases,
 * but not a second process whose data directory looks right. That one is recognised by its
 * different instance number while the first is still connected.
 * A restarted node looks the same while its old connection lingers, so the old connection is
 * pinged. If it answers, the new process is rejected permanently. If it stays silent for
 * KL_PEER_PROBE_MS, the new process replaces it. Until then, the new process is asked to retry.
 */
#include "server/peers/peers_internal.h"

#include "common/alloc.h"

#include <openssl/crypto.h>
#include <stdio.h>

enum { VERSION = 1, WHY_MAX = KL_PEER_WHY_MAX };

enum kl_status kl_peer_send_hello(struct kl_peer_link *link, uint64_t to_node)
{
    struct kl_peers *peers = link->peers;
    Kluis__Peer__Hello hello = KLUIS__PEER__HELLO__INIT;
    Kluis__Peer__Message message = KLUIS__PEER__MESSAGE__INIT;
    struct kl_frame frame = {.type = KL_FRAME_PEER};
    struct kl_peer_facts own = {0};
    uint8_t body[KL_PEER_HELLO_MAX];

    hello.version = VERSION;
    hello.cluster = peers->cluster;
    hello.node_id = peers->options.node_id;
    hello.to_node_id = to_node;
    hello.data_uuid.data = peers->options.data_uuid;
    hello.data_uuid.len = KL_ID_LEN;
    hello.lane = link->lane;
    hello.instance = peers->instance;
    if (peers->options.facts != NULL) {
        peers->options.facts(peers->options.ctx, &own);
    }
    hello.generation = link->told = own.generation;
    hello.incarnation =
        peers->incarnations.found != 0 ? peers->incarnations.found : own.incarnation;
    hello.level = own.level;
    hello.empty = own.empty;
    hello.election_timeout_ms = own.election_timeout_ms;
    hello.certificate_ends_ms = own.certificate_ends_ms;
    hello.settings = own.settings;
    hello.n_settings = own.settings_n;
    message.body_case = KLUIS__PEER__MESSAGE__BODY_HELLO;
    message.hello = &hello;
    if (kluis__peer__message__get_packed_size(&message) > sizeof body) {
        return KL_TOO_LARGE;
    }
    frame.body = kl_bytes_of(body, kluis__peer__message__pack(&message, body));
    return kl_conn_send(link->conn, &frame);
}

/* ---- checking a Hello ---- */

struct verdict {
    enum kl_status status;
    char why[WHY_MAX];
};

static bool verdict(struct verdict *v, enum kl_status status, const char *why)
{
    v->status = status;
    (void)snprintf(v->why, sizeof v->why, "%s", why);
    return false;
}

static bool check_fields(const struct kl_peer_link *link, const Kluis__Peer__Hello *hello,
                         struct verdict *v)
{
    const struct kl_peers_options *options = &link->peers->options;

    if (hello->version != VERSION) {
        return verdict(v, KL_PROTOCOL, "the peer protocol version is not supported");
    }
    if (strcmp(hello->cluster, link->peers->cluster) != 0) {
        return verdict(v, KL_FORBIDDEN, "the node belongs to another cluster");
    }
    if (hello->node_id != link->node) {
        return verdict(v, KL_FORBIDDEN,
                       "the node id in the handshake differs from the one in the certificate");
    }
    if (hello->to_node_id != options->node_id) {
        return verdict(v, KL_FORBIDDEN,
                       "the dialled address belongs to another node; check peer_address");
    }
    if (hello->data_uuid.len != KL_ID_LEN || hello->lane >= KL_LANES ||
        (link->dialed && hello->lane != (uint32_t)link->lane)) {
        return verdict(v, KL_PROTOCOL, "the handshake message is not valid");
    }
    if (hello->node_id == options->node_id) {
        return verdict(v, KL_ALREADY_EXISTS, "another process holds this node id");
    }
    return true;
}

static bool check_data_directory(const struct kl_peer_link *link, const Kluis__Peer__Hello *hello,
                                 struct verdict *v)
{
    const struct kl_peers_options *options = &link->peers->options;
    struct kl_peer_facts facts = {.generation = hello->generation,
                                  .incarnation = hello->incarnation,
                                  .level = hello->level,
                                  .empty = hello->empty,
                                  .election_timeout_ms = hello->election_timeout_ms,
                                  .certificate_ends_ms = hello->certificate_ends_ms};
    enum kl_status st = KL_OK;
    char why[WHY_MAX] = "";

    while (facts.settings_n < hello->n_settings && facts.settings_n < KL_PEER_SETTINGS_MAX) {
        facts.settings[facts.settings_n] = hello->settings[facts.settings_n];
        facts.settings_n++;
    }

    if (options->check_uuid != NULL) {
        st = options->check_uuid(options->ctx, hello->node_id, hello->data_uuid.data, &facts, why,
                                 sizeof why);
    }
    if (st == KL_OK) {
        return true;
    }
    if (why[0] != 0) {
        return verdict(v, st, why);
    }
    if (kl_status_info(st)->retry_safe) {
        return verdict(v, KL_UNAVAILABLE, "the data directory cannot be checked yet; try again");
    }
    if (st == KL_NOT_FOUND) {
        return verdict(v, KL_NOT_FOUND, "the node was removed from the cluster");
    }
    return verdict(v, KL_ALREADY_EXISTS, "the node id is registered with another data directory");
}

static bool same_process(const struct kl_peer_link *a, const struct kl_peer_link *b)
{
    return a->instance == b->instance && CRYPTO_memcmp(a->uuid, b->uuid, KL_ID_LEN) == 0;
}

static void forget(struct kl_peer_link *link)
{
    kl_peer_down_locked(link);
    kl_conn_close(link->conn);
}

/* Returns true if the connected link belongs to an older data directory that the newcomer's has
 * replaced. Such a link is closed, and does not block the node id. */
static bool replaced(const struct kl_peer_link *live, const struct kl_peer_link *newcomer)
{
    return live->generation < newcomer->generation &&
           CRYPTO_memcmp(live->uuid, newcomer->uuid, KL_ID_LEN) != 0;
}

/* Returns true if no other live process is connected under this node id. If one is connected, it is
 * pinged, and the new connection is rejected until the ping is answered or times out. */
static bool check_rival_locked(struct kl_peer_link *link, struct kl_peer *peer, struct verdict *v)
{
    uint64_t now = kl_peers_now_ms(link->peers);
    struct kl_frame ping = {.type = KL_FRAME_PING};
    struct kl_peer_link *rival = NULL;

    for (size_t i = 0; i < KL_LANES; i++) {
        struct kl_peer_link *live = peer->lanes[i].live;

        if (live != NULL && replaced(live, link)) {
            forget(live);
        } else if (live != NULL && !same_process(live, link)) {
            rival = live;
        }
    }
    if (rival == NULL) {
        return true;
    }
    if (peer->answered_ms != 0 && now - peer->answered_ms <= KL_PEER_PROBE_MS) {
        return verdict(v, KL_ALREADY_EXISTS, "another process holds this node id");
    }
    if (peer->probed_ms != 0 && now - peer->probed_ms >= KL_PEER_PROBE_MS) {
        peer->probed_ms = 0; /* The old process did not answer the ping, so treat it as dead. */
        for (size_t i = 0; i < KL_LANES; i++) {
            struct kl_peer_link *live = peer->lanes[i].live;

            if (live != NULL && !same_process(live, link)) {
                forget(live);
            }
        }
        return true;
    }
    if (peer->probed_ms == 0) {
        peer->probed_ms = now;
        peer->answered_ms = 0;
        peer->probe = ++link->peers->next_probe;
        ping.stream = peer->probe;
        (void)!kl_conn_send(rival->conn, &ping);
    }
    return verdict(v, KL_UNAVAILABLE,
                   "the node id is in use; checking whether the connected process is still alive");
}

void kl_peer_pong(struct kl_peer_link *link, uint32_t probe)
{
    struct kl_peer *peer;

    (void)pthread_mutex_lock(&link->peers->lock);
    peer = link->peer;
    if (link->live && peer->probed_ms != 0 && probe == peer->probe) {
        peer->probed_ms = 0;
        peer->answered_ms = kl_peers_now_ms(link->peers);
    }
    (void)pthread_mutex_unlock(&link->peers->lock);
}

/* Runs the last handshake checks and makes the link the active one of its channel, closing the
 * previous link. Returns false, with the reason in `v`, to reject it. */
static bool admit_locked(struct kl_peer_link *link, struct verdict *v)
{
    struct kl_peers *peers = link->peers;
    struct kl_peer *peer = kl_peers_add(peers, link->node);
    struct kl_peer_lane *lane;
    struct kl_peer_link *old;

    if (peers->stopping) {
        return verdict(v, KL_UNAVAILABLE, "the node is stopping");
    }
    if (peer == NULL) {
        return verdict(v, KL_EXHAUSTED, "the peer table is full: there are too many nodes");
    }
    if (peers->withdrawn) {
        return verdict(v, KL_UNAVAILABLE, "this node's data directory is an old copy");
    }
    if (!check_rival_locked(link, peer, v)) {
        return false;
    }
    if (kl_incarnation_is_stale(kl_incarnations_of(&peers->incarnations, link->node), link->uuid,
                                link->instance, link->found)) {
        return verdict(
            v, KL_TOO_OLD,
            "the data directory is an old copy: the rejecting node has seen a newer state of it");
    }
    /* Our Hello must be the first message, so send it before other threads can use the link. */
    if (!link->dialed && kl_peer_send_hello(link, link->node) != KL_OK) {
        return verdict(v, KL_UNAVAILABLE, "the handshake reply cannot be sent");
    }
    kl_incarnations_admit(&peers->incarnations, link->node, link->uuid, link->instance,
                          link->found);
    peers->incarnations_news = true;
    atomic_store(&peers->timeouts[peer - peers->peers], link->node << 32 | link->timeout_ms);
    if (link->dialed) {
        /* The peer answered our Hello with its own, so it no longer rejects us. */
        kl_peer_accepted_locked(peer);
    }
    lane = &peer->lanes[link->lane];
    old = lane->live;
    link->peer = peer;
    link->live = link->handshake_done = true;
    lane->live = link;
    lane->backoff_ms = 0;
    if (old != NULL) {
        old->live = false;
        kl_conn_close(old->conn);
    } else if (link->lane == KL_LANE_CONTROL) {
        peer->ups++;
        (void)pthread_cond_broadcast(&peers->cv);
    }
    kl_peer_tell_incarnation_locked(link);
    return true;
}

void kl_peer_check_handshake(struct kl_peer_link *link, struct kl_bytes message)
{
    struct kl_peers *peers = link->peers;
    struct verdict v = {KL_PROTOCOL, "the first message is not a handshake"};
    struct kl_pb_budget budget;
    Kluis__Peer__Message *m = NULL;
    bool ok = false;

    kl_pb_budget_init(&budget, 4 * KL_PEER_HELLO_MAX);
    if (message.len <= KL_PEER_HELLO_MAX) {
        m = kluis__peer__message__unpack(&budget.allocator, message.len, message.ptr);
    }
    if (m != NULL && m->body_case == KLUIS__PEER__MESSAGE__BODY_RECOVERY_NONCE && !link->dialed) {
        kl_peer_prove_recoveries(link, kl_bytes_of(m->recovery_nonce.data, m->recovery_nonce.len));
        ok = true;
    } else if (m != NULL && m->body_case == KLUIS__PEER__MESSAGE__BODY_HELLO &&
               check_fields(link, m->hello, &v) && check_data_directory(link, m->hello, &v)) {
        (void)pthread_mutex_lock(&peers->lock);
        link->instance = m->hello->instance;
        memcpy(link->uuid, m->hello->data_uuid.data, KL_ID_LEN);
        link->generation = m->hello->generation;
        link->found = m->hello->incarnation;
        link->timeout_ms = m->hello->election_timeout_ms;
        link->lane = (enum kl_lane)m->hello->lane;
        ok = admit_locked(link, &v);
        (void)pthread_mutex_unlock(&peers->lock);
    }
    kluis__peer__message__free_unpacked(m, &budget.allocator);
    if (!ok) {
        kl_peer_refuse(link, v.status, v.why);
    }
}
