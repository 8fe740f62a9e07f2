/*
 * The state of a node's certificates and HSM, which it reports to its peers every second. A node
 * with such a fault can still do a part of its work, so it yields only to a node that is better
 * off. A fault that all nodes share therefore causes no election and takes no node out of service.
 * The functions are thread-safe and do not block.
 */
#ifndef KL_NODE_CHECKS_CONDITIONS_H
#define KL_NODE_CHECKS_CONDITIONS_H

#include <stdbool.h>
#include <stdint.h>

struct kl_node;

/* The values are a part of the protocol between nodes. */
enum kl_condition {
    KL_CERTIFICATE_EXPIRED = 1 << 0,
    KL_HTTPS_VALID = 1 << 1, /* A node without HTTPS has neither this condition nor the next. */
    KL_HTTPS_EXPIRED = 1 << 2,
    KL_HSM_WORKS = 1 << 3, /* A node without HSM keys has neither this condition nor the next. */
    KL_HSM_FAILED = 1 << 4,
    KL_PIN_REFUSED = 1 << 5,
    KL_AUDIT_FAILED = 1 << 6, /* The node returns no values, because it cannot record them. */
};
enum { KL_WRAP_CHECK_SHIFT = 8 }; /* The higher bits hold the check value of the HSM's wrap key. */

/* Returns this node's conditions. `ctx` is the node. */
unsigned kl_node_conditions(void *ctx);
/* Returns true if a connected peer that can serve has the condition. */
bool kl_node_serving_peer_has(struct kl_node *node, enum kl_condition condition);
/* Returns the name of a peer whose last report had the condition, even if it is down, or NULL. */
const char *kl_node_peer_that_reported(const struct kl_node *node, enum kl_condition condition);
/* Returns the name of a peer that shares a vault group with this node, and whose different wrap key
 * is at least as common among that group's voters. Returns NULL if there is none. */
const char *kl_node_peer_with_other_wrap_key(struct kl_node *node);
/* Returns true if a peer has the wrap key with this check value, or if no peer serves vaults. */
bool kl_node_shares_wrap_key(struct kl_node *node, unsigned check);
/* Returns true if the node with this id should leave the group's leadership to another voter. */
bool kl_node_should_yield(struct kl_node *node, uint16_t group, uint64_t node_id);

#endif
