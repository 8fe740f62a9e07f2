/*
 * Lets a node join a cluster of which it knows only the address of one member (the key `join`).
 * kluisd --join asks the member for an introduction (server/peers/introduction.h) and stores it in
 * the data directory (cluster_file.h). The node then starts with the member's settings, and connects
 * to the nodes of the introduction. It takes the topology from its own replica of the metadata
 * group, which it receives once an operator has added or replaced it.
 */
#ifndef KL_JOIN_H
#define KL_JOIN_H

#include "common/buf.h"
#include "server/config/config.h"
#include "server/node/exit_codes.h"

struct kl_join;
struct kl_node;

/* ---- before the node runs (join.c) ---- */

/* Reads a configuration like kl_config_load(), and completes a file with `join` from the data
 * directory. If that has no description of the cluster yet, the configuration stays incomplete. */
KL_MUST_USE enum kl_status kl_join_load_config(const char *path, struct kl_config *out, char *err,
                                               size_t err_len);
/* Asks the members that `join` names until one answers, checks that this node fits into their
 * cluster, and completes the configuration. It blocks, and retries for a few seconds. `packed`
 * receives the contents for kl_join_store(). On failure, it sets *exit_code and writes a message to
 * err. */
KL_MUST_USE enum kl_status kl_join_ask(struct kl_config *config, struct kl_buf *packed,
                                       enum kl_exit *exit_code, char *err, size_t err_len);
/* Stores the answer of kl_join_ask() in the data directory, which must exist. */
KL_MUST_USE enum kl_status kl_join_store(const struct kl_config *config, struct kl_bytes packed,
                                         char *err, size_t err_len);
/* Asks and stores if the configuration is still incomplete when the node starts, as after the
 * description in the data directory was damaged. Fails like kl_join_ask(). */
KL_MUST_USE enum kl_status kl_join_complete(struct kl_config *config, enum kl_exit *exit_code,
                                            char *err, size_t err_len);

/* ---- while the node runs (join_member.c) ---- */

/* Creates the state of a starting node, and merges the nodes that its data directory names into the
 * configuration. */
KL_MUST_USE enum kl_status kl_join_new(struct kl_config *config, struct kl_join **out);
/* Frees the state after kl_net_free(), which ends a request in progress. Accepts NULL. */
void kl_join_free(struct kl_join *join);
/* Takes the [region] sections of a reloaded configuration, and warns if they disagree with the
 * cluster. */
void kl_join_configure(struct kl_join *join, const struct kl_config *config);
/* Implements kl_node_view.shared_settings with the configuration that was last loaded. */
struct kl_arena;
char *kl_join_shared_settings(void *ctx, struct kl_arena *arena);
/* Keeps the description in the data directory current, and warns when the configuration disagrees
 * with it. While the node knows no leader of the metadata group, it also asks members for nodes
 * that it has not heard of, since the leader may be one. Runs in every reconciler round. */
void kl_join_tick(struct kl_node *node);
/* Returns true if the cluster is known to store its topology, even if this node's replica does not
 * have it yet. Thread-safe. */
bool kl_join_is_adopted(const struct kl_join *join);
/* Notes that another node has refused this one as removed. It has no effect while this node hears a
 * metadata leader. Thread-safe. */
void kl_join_hear_removal(struct kl_node *node, uint64_t from_node);
/* Returns true if this node has no metadata leader, and a member has said that it was removed.
 * Thread-safe. */
bool kl_join_was_told_removed(const struct kl_join *join);
/* Answers a node that asks for an introduction. A callback of struct kl_peers_options. */
enum kl_status kl_join_introduce(void *ctx, uint64_t node_id, struct kl_buf *out, char *why,
                                 size_t why_len);

#endif
