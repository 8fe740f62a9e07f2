/*
 * Stops a data directory that `kluisd recover` has given up, as soon as it reaches the recovered
 * cluster. Otherwise the old majority could return and serve as a second cluster.
 *
 * 1. When the survivor starts, its record (recoveries.h) comes into force, unless the recovery was
 *    undone. It then rejects the named directories, and reports the record's id to its peers.
 * 2. Such a rejection or report proves nothing. It prompts the receiver to dial the sender at its
 *    configured address, and to send a nonce. A rehearsal on a copy is not at that address.
 * 3. The answer has each record in force, followed by two proofs of 32 bytes: one under the stored
 *    key, and one under the key of the current seal. Node ids have 8 bytes, big-endian.
 *      key   = HMAC-SHA256(seal, "kluis recovery 1" | record)
 *      proof = HMAC-SHA256(key, nonce | asking node | answering node)
 * 4. A node that verifies a proof with its own seal stores the record. If the record names its
 *    directory, it exits and does not start again. Otherwise it acts like the survivor in step 1.
 *
 * A witness has no seal, so it neither asks nor is asked. A sealed node asks once it is unsealed.
 * If the survivor is a witness, the operator copies its records to a node that has the seal.
 */
#ifndef KL_NODE_LATER_RECOVERY_H
#define KL_NODE_LATER_RECOVERY_H

#include "server/node/node_parts.h"

/* The reserved group id of a report, whose body is the ids of the recoveries in force. */
#define KL_NODE_RECOVERY_FRAMES 65529

/* Reads the records in the open data directory. Fails like kl_recoveries_read() and
 * kl_recoveries_check(). */
KL_MUST_USE enum kl_status kl_later_recovery_open(struct kl_node *node, char *err, size_t err_len);
/* Puts pending records into force. Call it after the groups open, and before the tasks start. */
void kl_later_recovery_start(struct kl_node *node);
/* Frees the state after kl_net_free(), which ends a request in progress. Accepts NULL. */
void kl_later_recovery_free(struct kl_later_recovery *l);
/* Asks for proofs, verifies them and reports. Runs in every reconciler round, and may exit. */
void kl_later_recovery_tick(struct kl_node *node);

/* ---- for the callbacks of server/peers, on any thread ---- */

/* Returns true, with the reason for its rejection, if a peer's data directory was given up. */
bool kl_later_recovery_rejects(struct kl_node *node, uint64_t id, const uint8_t uuid[KL_ID_LEN],
                               char *why, size_t why_len);
/* Returns true if a peer gives a recovery as the reason for rejecting this node. */
bool kl_later_recovery_is_cause(const struct kl_peer_refusal *refusal);
/* Takes note of a peer's rejection. Returns true for a few seconds after the first one that mentions
 * a recovery. The node must not exit meanwhile, so that it can get the proof and remember it. */
bool kl_later_recovery_hear_refusal(struct kl_node *node, const struct kl_peer_refusal *refusal);
void kl_later_recovery_hear_report(struct kl_node *node, uint64_t from, struct kl_bytes ids);
/* Implements kl_peers_options.prove_recoveries. */
enum kl_status kl_later_recovery_prove(void *ctx, uint64_t asker, struct kl_bytes nonce,
                                       struct kl_buf *out);

#endif
