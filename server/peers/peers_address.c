/*
 * Chooses the address at which a peer is dialled. A channel keeps the address that worked last, and
 * moves to the name's next one after each dial that fails.
 */
#include "server/peers/peers_internal.h"

#include "server/peers/introduction.h"
#include "server/runtime/log.h"

enum {
    LOOKUP_APART_MS = 1000, /* The interval between lookups of a disconnected peer's name. */
    /* The same for a connected peer, so that its address is current when DNS fails. */
    LOOKUP_CONNECTED_MS = 30000,
};

/* Returns the index of the address, or known->n if the name does not have it. */
static size_t index_of(const struct kl_resolved_name *known, const char *address)
{
    size_t i = 0;

    while (i < known->n && strcmp(known->addresses[i], address) != 0) {
        i++;
    }
    return i;
}

static void log_change(const struct kl_peer *peer)
{
    const unsigned long long node = peer->node;

    if (!peer->resolved.failing) {
        kl_log(KL_LOG_INFO, "raft", "a peer's name resolves again node=%llu address=%s", node,
               peer->address);
    } else {
        kl_log(KL_LOG_WARN, "raft",
               "cannot resolve a peer's name; %s node=%llu address=%s hint=\"check DNS and "
               "peer_address\"",
               peer->resolved.n != 0 ? "using its last known address" : "no address is known", node,
               peer->address);
    }
}

void kl_peer_resolve_locked(struct kl_peers *peers, struct kl_peer *peer, uint64_t now_ms)
{
    const bool was_failing = peer->resolved.failing;
    const bool connected = peer->resolved.n != 0 && peer->lanes[KL_LANE_CONTROL].live != NULL &&
                           peer->lanes[KL_LANE_BULK].live != NULL;

    kl_name_cache_get(peers->names, peer->address, now_ms,
                      connected ? LOOKUP_CONNECTED_MS : LOOKUP_APART_MS, &peer->resolved);
    if (peer->resolved.failing != was_failing) {
        log_change(peer);
    }
    for (size_t i = 0; i < KL_LANES; i++) {
        struct kl_peer_lane *lane = &peer->lanes[i];

        if (lane->dialing != NULL && lane->dialing->live) {
            lane->dials = 0;
        } else if (lane->dialing != NULL && !lane->dialing->open &&
                   index_of(&peer->resolved, lane->address) == peer->resolved.n) {
            kl_conn_close(lane->dialing->conn); /* The peer has moved. */
        }
    }
}

bool kl_peer_dial_is_due(const struct kl_peer *peer, const struct kl_peer_lane *lane,
                         uint64_t now_ms)
{
    /* The delay applies only after all addresses have been tried. */
    return peer->resolved.n != 0 &&
           (lane->next_dial_ms <= now_ms || lane->dials % peer->resolved.n != 0);
}

const char *kl_peer_next_address(const struct kl_peer *peer, struct kl_peer_lane *lane)
{
    const size_t at = index_of(&peer->resolved, lane->address) + (lane->dials++ != 0);

    memcpy(lane->address, peer->resolved.addresses[at < peer->resolved.n ? at : 0],
           sizeof lane->address);
    return lane->address;
}

enum kl_status kl_peers_resolve(struct kl_peers *peers, const char *address, size_t attempt,
                                char out[KL_RESOLVED_TEXT_SIZE])
{
    struct kl_resolved_name known;

    (void)pthread_mutex_lock(&peers->lock);
    kl_name_cache_get(peers->names, address, kl_peers_now_ms(peers), LOOKUP_APART_MS, &known);
    (void)pthread_mutex_unlock(&peers->lock);
    if (known.n == 0) {
        return KL_NOT_FOUND;
    }
    memcpy(out, known.addresses[attempt % known.n], KL_RESOLVED_TEXT_SIZE);
    return KL_OK;
}
