/*
 * Decides whether the link to one peer is reliable enough for a leader to depend on.
 *
 * Each fitness report carries a timestamp, which the peer echoes in its own reports. The reports
 * queue behind the Raft messages on the same connection, so a late echo shows that real traffic is
 * late, even if handshakes and some heartbeats still pass.
 *
 *     RELIABLE --late echo--> LATE --timely echo--> WAITING --delay--> PROBING --echo--> RELIABLE
 *
 * A late echo leads to LATE from every state, and counts as one failure. The first failure has no
 * delay, and further ones double it. A probe is larger than any packet, so an idle link that drops
 * large packets stays unreliable: unanswered probes are a failure too, and lead back to WAITING.
 * Probes use the bulk connection, because one that hangs must not hold up small Raft messages.
 */
#ifndef KL_RAFT_GROUP_LINK_TRUST_H
#define KL_RAFT_GROUP_LINK_TRUST_H

#include <stdbool.h>
#include <stdint.h>

enum kl_link_state { KL_LINK_RELIABLE, KL_LINK_LATE, KL_LINK_WAITING, KL_LINK_PROBING };

/* All times are on this node's monotonic clock. A new link needs only echoed_us. */
struct kl_link_trust {
    enum kl_link_state state;
    uint64_t since_us;                   /* when the link entered that state */
    uint64_t echoed_us;                  /* the newest timestamp that the peer has echoed */
    uint64_t probed_us, probe_echoed_us; /* the timestamps of the last probe sent, and echoed */
    unsigned failures;
};

/* Advances the state. An echo is late once its timestamp is older than late_us. Returns true if a
 * probe with the timestamp now_us must be sent. */
bool kl_link_trust_step(struct kl_link_trust *link, uint64_t now_us, uint64_t late_us);
/* Returns true if the link is late, or has failed a moment ago and is waiting. */
bool kl_link_trust_is_failing(const struct kl_link_trust *link, uint64_t now_us, uint64_t late_us);
/* Returns true if the link keeps failing and returning, as opposed to being cut. */
bool kl_link_trust_flaps(const struct kl_link_trust *link, uint64_t now_us, uint64_t late_us);

#endif
