/* Decides which commands may use the last space on a disk. Only the group's thread uses it. */
#ifndef KL_RAFT_GROUP_RESERVE_H
#define KL_RAFT_GROUP_RESERVE_H

#include "server/raft/group/group.h"

/* Returns true for the kinds of update that can take access away. */
bool kl_reserve_may_restrict(const Kluis__Log__Command *c);
/* Returns true for a command that undoes a deletion. It adds no content, and must be possible on a
 * full disk, because scheduled purges continue there. */
bool kl_reserve_is_recovery(const Kluis__Log__Command *c);

/* Returns true if the proposal may enter the log of a group that lacks space, and charges it to its
 * caller. The leader must be ready and have no backlog, and kl_group_refuses() must be false. */
bool kl_reserve_admits(struct kl_group *g, struct kl_proposal *p);

/* Returns true if the proposal would add content to a vault. In a vault that consists mostly of
 * events, it also returns true for undoing a deletion or disabling of the last hour, and for changes
 * of access beyond the caller's hourly share, to which it charges them. A retry that gets a stored
 * result never counts. The leader must be ready. */
bool kl_proposal_enlarges_vault(struct kl_group *g, const struct kl_proposal *p);

#endif
