/*
 * An in-memory index of the role assignments in a group's store. The store orders assignments by
 * principal, so any other search would have to read all of them.
 *
 * The index only names candidates; their records are read from the caller's snapshot. An assignment
 * is added before it is written, and stays listed for a while after its removal. The candidates
 * therefore include every match in that snapshot. If the snapshot is too old for that, or memory
 * ran out, the search scans the store instead. The state machine never uses the index.
 *
 * One thread changes the index and any thread may search it. An assignment takes about 250 bytes.
 */
#ifndef KL_RAFT_GROUP_ASSIGNMENT_INDEX_H
#define KL_RAFT_GROUP_ASSIGNMENT_INDEX_H

#include "common/batch.h"
#include "server/raft/group/group.h"

enum { KL_ASSIGNMENTS_REMOVED_MAX = 4096 }; /* removed assignments that stay listed */

/* The property by which assignments are searched. */
enum kl_assignment_term {
    KL_ASSIGNMENT_ID,
    KL_ASSIGNMENT_ROLE,           /* the role's id */
    KL_ASSIGNMENT_RESOURCE_GROUP, /* the name of the resource group in the scope */
    KL_ASSIGNMENT_VAULT,          /* the name of the vault in the scope */
    KL_ASSIGNMENT_TERMS,
};

/* Builds the index from a store that no thread is writing to. Returns KL_NO_MEMORY or the error of
 * the view. Free the index with kl_assignment_index_free(), which accepts NULL. */
KL_MUST_USE enum kl_status kl_assignment_index_load(const struct kl_view *view,
                                                    struct kl_assignment_index **out);
void kl_assignment_index_free(struct kl_assignment_index *index);

/* Notes the changes that the log entry `entry` makes; call it before writing the entry's batch. If
 * the write fails, the same entry must be the next one to be noted. */
void kl_assignment_index_expect(struct kl_assignment_index *index, const struct kl_batch *batch,
                                uint64_t entry);

/* Calls fn, in key order and until it returns false, for every assignment in the read's snapshot
 * whose `term` equals `value`, ignoring case. It may call fn for other assignments too, so fn must
 * check each record. Returns KL_NO_MEMORY or the error of the store. */
KL_MUST_USE enum kl_status kl_assignment_candidates(const struct kl_read *read,
                                                    enum kl_assignment_term term, const char *value,
                                                    kl_item_fn fn, void *arg);

#endif
