/* Linearizable reads on a follower, with Raft's read index. */
#ifndef KL_RAFT_GROUP_READ_INDEX_H
#define KL_RAFT_GROUP_READ_INDEX_H

#include "server/raft/group/group.h"

/*
 * Waits until this follower has applied everything that a read at the leader would see now. With
 * KL_PROVE_LEADER in c->proofs, that leader asks a majority; otherwise it relies on its lease. Then
 * c->done receives KL_OK, on the group's thread. It receives KL_UNAVAILABLE if the leader refuses or
 * changes, or after half of the election timeout plus one tick; c->give_up_us is not used. Returns
 * KL_UNAVAILABLE without calling c->done if the wait is unlikely to succeed. [any]
 */
KL_MUST_USE enum kl_status kl_group_catch_up(struct kl_group *group, struct kl_confirm *c);

/* Begins a read after that wait has succeeded. Returns KL_UNAVAILABLE if only the leader can serve
 * it after all. End it with kl_group_read_local_end(). [any] */
KL_MUST_USE enum kl_status kl_group_read_caught_up(struct kl_group *group, struct kl_read *read);

#endif
