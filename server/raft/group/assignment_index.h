/*
 * An in-memory index of the role assignments and vaults in a group's store. The store orders
 * assignments by principal and vaults by name, so any other search would have to read all of them.
 *
 * The index only names candidates; their records are read from the caller's snapshot. A record is
 * added before it is written, and stays listed for a while after its removal. The candidates
 * therefore include every match in that snapshot. If the snapshot is too old for that, or memory
 * ran out, the search scans the store instead. The state machine never uses the index.
 *
 * The index also notes which vaults have changed, for the delivery to webhooks.
 *
 * One thread changes the index and any thread may search it. A record takes about 250 bytes.
 */
#ifndef KL_RAFT_GROUP_ASSIGNMENT_INDEX_H
#define KL_RAFT_GROUP_ASSIGNMENT_INDEX_H

#include "common/batch.h"
#include "server/core/records/store_keys.h"
#include "server/raft/group/group.h"

enum { KL_ASSIGNMENTS_REMOVED_MAX = 4096 }; /* removed records that stay listed */

/* The property by which records are searched. Vaults have only the first three. */
enum kl_assignment_term {
    KL_ASSIGNMENT_ID,
    KL_ASSIGNMENT_SUBSCRIPTION,   /* the subscription in the scope */
    KL_ASSIGNMENT_RESOURCE_GROUP, /* SUBSCRIPTION/NAME of the resource group in the scope */
    KL_ASSIGNMENT_VAULT,          /* the name of the vault in the scope */
    KL_ASSIGNMENT_SCOPE,          /* the whole scope */
    KL_ASSIGNMENT_ROLE,           /* the role's id */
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

/* ---- searching ---- */

enum { KL_SEARCH_TERMS_MAX = 5 }; /* one for each level of a scope */

/* Narrows the scans of one key family to a range of keys. If the search has terms, the scans also
 * skip records that match none of them. They may not skip all, so check each record. */
struct kl_search {
    const struct kl_read *read;
    struct kl_key from, to;
    size_t terms_n;
    struct kl_search_term {
        enum kl_assignment_term term;
        uint32_t hash;
    } terms[KL_SEARCH_TERMS_MAX];
};

/* Starts a search for the keys with a prefix. Returns a view of the read that borrows *search. */
struct kl_view kl_search_prefix(struct kl_search *search, const struct kl_read *read,
                                struct kl_key prefix);
/* Starts a search for the items of the metadata group whose names start with "OWNER/", or for all
 * of the kind if `owner` is empty. The owner must be a valid UUID. */
struct kl_view kl_search_items(struct kl_search *search, const struct kl_read *read,
                               enum kl_item_kind kind, const char *owner);
/* Starts a search for the vaults of a subscription and a resource group; "" matches any. */
struct kl_view kl_search_vaults(struct kl_search *search, const struct kl_read *read,
                                const char *subscription, const char *resource_group);

/* Adds a term for the assignments whose property equals `value`, ignoring case. */
void kl_search_for(struct kl_search *search, enum kl_assignment_term term, const char *value);
/* Sets the terms for the assignments at a valid scope, and optionally above and below it. */
void kl_search_scope(struct kl_search *search, const char *scope, bool above, bool below);

/* Calls fn, in key order and until it returns false, for every assignment in the read's snapshot
 * whose `term` equals `value`, ignoring case. It may call fn for other assignments too, so fn must
 * check each record. Returns KL_NO_MEMORY or the error of the store. */
KL_MUST_USE enum kl_status kl_assignment_candidates(const struct kl_read *read,
                                                    enum kl_assignment_term term, const char *value,
                                                    kl_item_fn fn, void *arg);

/* ---- changed vaults ---- */

/* A bucket is a range of vault ids. The ids are hashes, so few vaults share a bucket. */
enum { KL_VAULT_BUCKET_SHIFT = 20, KL_VAULT_BUCKETS = 1 << (32 - KL_VAULT_BUCKET_SHIFT) };

static inline unsigned kl_vault_bucket(const uint8_t *vault_id)
{
    return kl_get_be32(vault_id) >> KL_VAULT_BUCKET_SHIFT;
}

/* Returns false if no log entry after `entry` has changed the record, the events or the webhooks of
 * a vault in the bucket. */
bool kl_vault_bucket_changed(const struct kl_read *read, unsigned bucket, uint64_t entry);
/* Starts a search for the webhooks of the vaults in this bucket and in all later ones. */
struct kl_view kl_search_webhooks(struct kl_search *search, const struct kl_read *read,
                                  unsigned bucket);

#endif
