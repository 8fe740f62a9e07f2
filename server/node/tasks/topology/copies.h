/*
 * Checks the groups that `kluisd recover` has taken over, and watches for fenced copies of vaults.
 *
 * The recovery writes the file DIR/recovered-gN for each such group. While it exists, the replica is
 * unchecked: it serves no vault, runs no scheduled work and adds no members. It therefore stays the
 * group's only voter, and no other node needs to know of the file. The metadata group is checked too,
 * but is not held back: a stale claim can only lead to a group that refuses the call.
 *
 * The check collects the facts of every group, proposes the repairs that server/moves/copies.h
 * chooses, and starts again until it finds none. Only a cluster that has not stored its topology
 * lets the groups serve while another group does not answer.
 *
 * The check first changes the cluster's identity (server/core/backups.h). The
 * recovery itself cannot, because it may take over a vault group and not the metadata group.
 */
#ifndef KL_NODE_TASKS_COPIES_H
#define KL_NODE_TASKS_COPIES_H

#include "server/node/tasks/env.h"

struct kl_node_copies;

/* Notes durably in a data directory that the group needs the check. Returns KL_OK or KL_IO. */
KL_MUST_USE enum kl_status kl_copies_note_recovery(const char *data_dir, uint16_t group);
/* Sets kl_node_view.unchecked from those notes. Call it before any replica is opened. */
void kl_copies_hold(const char *data_dir, atomic_bool unchecked[KL_GROUPS_MAX]);

/* Adds the task KL_TASK_COPIES, which clears those flags. Stopping it waits for its call in
 * progress. The arguments are borrowed. */
KL_MUST_USE enum kl_status kl_node_copies_new(const struct kl_task_env *env, const char *data_dir,
                                              atomic_bool unchecked[KL_GROUPS_MAX],
                                              struct kl_node_copies **out);
void kl_node_copies_free(struct kl_node_copies *copies); /* NULL is allowed */

/* Returns true if the group awaits its check, and writes what that waits for, or "". Thread-safe,
 * like the next function. */
bool kl_node_copies_unchecked(struct kl_node_copies *copies, uint16_t group,
                              char out[KL_PROBLEM_TEXT_LEN]);
/* Returns true if this node's replica of the group has fenced copies, and names the first one. */
bool kl_node_copies_fenced(struct kl_node_copies *copies, uint16_t group,
                           char out[KL_PROBLEM_TEXT_LEN]);

#endif
