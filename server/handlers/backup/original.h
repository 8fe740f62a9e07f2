/*
 * Finds the vault that a backup was made of, the original, and limits the backup's access to what
 * the original still grants. The original may be live or deleted, and in any group.
 */
#ifndef KL_HANDLERS_BACKUP_ORIGINAL_H
#define KL_HANDLERS_BACKUP_ORIGINAL_H

#include "server/handlers/parts.h"

struct kl_original {
    /* NULL if the vault was purged, is fenced or belongs to another cluster. */
    const Kluis__Store__VaultRecord *vault;
    size_t n_policies;
    Kluis__V1__ShowVaultResponse__Policy **policies;
};

/* Plans to read the original, and continues with `then`. `source` must stay valid until then. Fails
 * with KL_UNAVAILABLE if the original's group does not answer. */
typedef enum kl_status (*kl_original_fn)(struct kl_call *call, const struct kl_original *original,
                                         struct kl_plan *plan);
KL_MUST_USE enum kl_status kl_original_plan(struct kl_call *call,
                                            const Kluis__Store__RestoreSource *source,
                                            kl_original_fn then, struct kl_plan *plan);

/* Refuses a copy whose access cannot be limited to that of the original. Either the original is
 * gone, or it has left RBAC, and the holders of roles above the vault would regain access. */
KL_MUST_USE enum kl_status kl_original_check(struct kl_call *call,
                                             const struct kl_original *original,
                                             const Kluis__Store__VaultRecord *copy);

/* Adds the access policies of the vault with this id to the response of Internal.ShowVault. */
KL_MUST_USE enum kl_status kl_original_show_policies(struct kl_call *call, struct kl_bytes vault_id,
                                                     Kluis__V1__ShowVaultResponse *r);

/* The records of access policies, sorted by principal. */
struct kl_policy_records {
    Kluis__Store__ItemRecord **list;
    size_t n;
};
/* Copies the access policies that are stored under an id to the call's arena. call->read must be
 * open. */
KL_MUST_USE enum kl_status kl_policy_records_read(struct kl_call *call, struct kl_bytes vault_id,
                                                  struct kl_policy_records *out);

/* Reduces a policy to the permissions in the mask *now, or to none if `now` is NULL. Sets *changed
 * if it granted more. A policy that is left without permissions loses its id. */
KL_MUST_USE enum kl_status kl_policy_narrow(struct kl_arena *arena,
                                            Kluis__Store__ItemRecord *staged, const uint64_t *now,
                                            bool *changed);
/* Sets op->narrowed_policies to those of `staged` that grant more than the original, after reducing
 * them. */
KL_MUST_USE enum kl_status kl_original_narrow_policies(struct kl_arena *arena,
                                                       const struct kl_original *original,
                                                       const struct kl_policy_records *staged,
                                                       Kluis__Log__VaultSwap *op);
/* Sets *out to a firewall that admits only what both `own` and the original admit. NULL is a
 * firewall that admits everything. The original must exist. */
KL_MUST_USE enum kl_status kl_original_narrow_firewall(struct kl_arena *arena,
                                                       const struct kl_original *original,
                                                       Kluis__Store__Firewall *own,
                                                       Kluis__Store__Firewall **out);

#endif
