/*
 * The tools with which the files of this folder compare the restored state, `then`, with the newest
 * one, `later`. Each withdrawal is listed and, under "keep", applied in the same step.
 *
 * The first failure is kept in kl_state_pair.st. After it, reads find nothing, and nothing is listed
 * or written, so the callers check no status. A scan reads a snapshot, so its callback may write.
 */
#ifndef KL_RECOVER_WITHDRAWALS_COMPARISON_H
#define KL_RECOVER_WITHDRAWALS_COMPARISON_H

#include "common/alloc.h"
#include "server/identity/metadata.h"
#include "server/recover/restore_archive.h"

/* The metadata group or one vault, in both states. */
struct kl_owner_pair {
    uint16_t group; /* Its group in the restored state. */
    struct kl_owner_state {
        struct kl_view view;
        struct kl_bytes id;
        Kluis__Store__VaultRecord *vault; /* NULL for the metadata group. */
    } then, later;
};

struct kl_state_pair {
    struct kl_restored_state *restored;
    bool keep;
    const char *vault; /* The only vault whose withdrawals count, or NULL. */
    /* With `vault`, the sorted ids of the principals, groups and roles of its role assignments. */
    struct kl_buf ids;
    struct kl_owner_pair metadata;
    /* The backup revocations of the later state, sorted by name. */
    const Kluis__Item__Revocation **revocations;
    size_t revocations_n;
    struct kl_buf purged;       /* The vaults that were purged later. */
    struct kl_kv_view released; /* The store of kl_compare_released(); opened at its first use. */
    bool continued[KL_GROUPS_MAX]; /* The groups of which kl_compare_watch() found a later part. */
    size_t listed;
    size_t unknown_vaults; /* It counts the calls of kl_compare_unknown(). */
    struct kl_arena arena; /* It is rewound after each item and each vault. */
    enum kl_status st;
    struct kl_why *why; /* It may explain st. */
};

/* Keeps the first failure. Returns true if there has been none. */
bool kl_compare_ok(struct kl_state_pair *c, enum kl_status st);
/* Returns true if a read has found its record, and keeps any other failure than its absence. */
bool kl_compare_found(struct kl_state_pair *c, enum kl_status st);
/* Lists a withdrawal. Returns true if the caller must apply it. */
bool kl_withdrawn(struct kl_state_pair *c, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints a step that the restore cannot take for the operator. */
void kl_compare_advise(const char *text);
/* Reports that a part of a vault, such as its "state", cannot be compared. */
void kl_compare_unknown(struct kl_state_pair *c, const char *part, const char *vault);
/* Shows `fn` the later entries of the metadata group or of the vault groups, with `c` as context. */
void kl_compare_watch(struct kl_state_pair *c, bool metadata, kl_replay_watch_fn fn);
/* Returns an array of pointers in the arena, or NULL. */
void *kl_compare_pointers(struct kl_state_pair *c, size_t n);

/* Returns true if the later vault is a successor: one with the same name, which was restored from a
 * backup after the other's purge. */
bool kl_compare_is_successor(const struct kl_owner_pair *vault);
/* Reads the later state of an object into the arena. Returns NULL if the name now has another, or none. */
const Kluis__Store__ObjectRecord *kl_compare_same_object(struct kl_state_pair *c,
                                                         const struct kl_owner_pair *vault,
                                                         uint32_t kind, const char *name,
                                                         const Kluis__Store__ObjectRecord *then);

/* An item in both states. At least one of them has it. */
struct kl_item_pair {
    const struct kl_owner_pair *owner;
    enum kl_item_kind kind;
    const char *name;
    struct kl_metadata_entry then, later;
};
typedef void (*kl_item_pair_fn)(struct kl_state_pair *c, const struct kl_item_pair *item);
/* Reads an item of both states into the arena. */
struct kl_item_pair kl_compare_item(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                                    enum kl_item_kind kind, const char *name);
/* These call fn for each item of a kind that the restored state has, or that the later one has. */
void kl_compare_items(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                      enum kl_item_kind kind, kl_item_pair_fn fn);
void kl_compare_later_items(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                            enum kl_item_kind kind, kl_item_pair_fn fn);

/* Stores the item in the restored state with this value and a new id, or deletes it with NULL. */
void kl_correct_item(struct kl_state_pair *c, const struct kl_item_pair *item, const void *value);
/* Applies a command to a vault of the restored state, even to a deleted or purge-protected one. */
void kl_correct_vault(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                      const Kluis__Log__Command *command);

/* Returns true unless c->vault is set and none of its role assignments has this id. */
bool kl_compare_concerns(const struct kl_state_pair *c, const char *id);
/* Describes a principal or group of the restored state, such as "user ann". */
const char *kl_compare_holder(struct kl_state_pair *c, const char *id);
/* Returns the names of the permissions in a mask. */
const char *kl_compare_permissions(struct kl_state_pair *c, uint64_t mask);

enum kl_vault_fate { KL_VAULT_EXISTS, KL_VAULT_PURGED, KL_VAULT_UNKNOWN };
/* Finds the vault with this name and claim id in the later state. *out is set if it exists, and is
 * valid until the next call. */
enum kl_vault_fate kl_compare_find_vault(struct kl_state_pair *c, const char *name,
                                         struct kl_bytes claim_id, struct kl_owner_state *out);

/* Does the same for the successor of a purged vault. Returns false if it has none. */
bool kl_compare_find_successor(struct kl_state_pair *c, const char *name,
                               struct kl_owner_state *out);

/* Returns a view of the records that purges removed from the metadata group, for the vaults of the
 * restored state: their role assignments and, once a purge is complete, the claim. The first call
 * replays the archive. The view is valid only if c->st is KL_OK. */
struct kl_view kl_compare_released(struct kl_state_pair *c);
/* Returns true if a view of the metadata group has this claim. */
bool kl_compare_has_claim(struct kl_state_pair *c, const struct kl_view *in, const char *name,
                          struct kl_bytes claim_id);

/* ---- the parts, in the order in which they must run: a list needs the names of principals, groups
 * and roles, which the later parts delete ---- */

void kl_compare_revocations(struct kl_state_pair *c); /* Also fills c->revocations. */
void kl_compare_vaults(struct kl_state_pair *c);
void kl_compare_roles(struct kl_state_pair *c); /* Also fills c->ids. */
void kl_compare_principals(struct kl_state_pair *c);
void kl_compare_keys(struct kl_state_pair *c);

/* kl_compare_vaults() calls these for each vault. The last also takes a vault without a later
 * state, whose later.vault is NULL. */
void kl_compare_objects(struct kl_state_pair *c, const struct kl_owner_pair *vault);
void kl_compare_certificates(struct kl_state_pair *c, const struct kl_owner_pair *vault);
void kl_compare_revoked_objects(struct kl_state_pair *c, const struct kl_owner_pair *vault);

#endif
