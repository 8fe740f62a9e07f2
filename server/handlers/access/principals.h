/* Declares the limits and helpers that the handlers of principals, credentials and roles share. */
#ifndef KL_HANDLERS_ACCESS_PRINCIPALS_H
#define KL_HANDLERS_ACCESS_PRINCIPALS_H

#include "server/handlers/items.h"
#include "server/identity/authority.h"

#define KL_PRINCIPAL_NAME_MAX 120
#define KL_CREDENTIALS_MAX    20
#define KL_CREDENTIAL_LIFE_MS (730 * KL_DAY_MS)

/* Puts a principal that the call creates or changes into the response's field "principal". */
KL_MUST_USE enum kl_status kl_respond_principal(struct kl_call *call,
                                                const Kluis__Item__Principal *principal,
                                                uint64_t created_ms);
/* Returns "secret", "certificate" or "password". */
const char *kl_credential_kind_name(const Kluis__Item__Credential *credential);
/* Converts a stored credential to its API message. */
KL_MUST_USE enum kl_status kl_credential_message(struct kl_arena *arena,
                                                 const Kluis__Item__Credential *from,
                                                 Kluis__V1__Credential **out);
/* Reads the principal that `who` names by id, client id or user name. Returns KL_NOT_FOUND, with
 * `field` as the offending field, if there is none. */
KL_MUST_USE enum kl_status kl_principal_of(struct kl_call *call, const char *field, const char *who,
                                           struct kl_metadata_entry *out);

/* Records in `now` which credentials of `old` it lacks, and ends their tokens unless `keep_tokens`
 * is set. */
KL_MUST_USE enum kl_status kl_note_removed_credentials(struct kl_call *call,
                                                       const Kluis__Item__Principal *old,
                                                       bool keep_tokens,
                                                       Kluis__Item__Principal *now);
/* Ends every token that the principal has obtained so far. */
KL_MUST_USE enum kl_status kl_end_all_tokens(struct kl_call *call, Kluis__Item__Principal *p);
/* Adds the deletion of the item that maps a federated credential to its principal. */
KL_MUST_USE enum kl_status kl_drop_federated_name(struct kl_call *call, struct kl_changes *changes,
                                                  const Kluis__Item__Federated *f);

/* Adds the deletion of all role assignments of a principal or group. */
KL_MUST_USE enum kl_status kl_drop_assignments(struct kl_call *call, struct kl_changes *changes,
                                               const char *id);

/* Appends the role assignments of a principal or group as API messages to *out, which starts as
 * NULL and holds at most 1,000. */
KL_MUST_USE enum kl_status kl_assignments_message(struct kl_call *call, const char *principal_id,
                                                  size_t *n, Kluis__V1__RoleAssignment ***out);

/* A client secret and its credential record, as kl_make_secret() generates them. The credential
 * borrows its strings and bytes from this struct. Wipe the struct after use: `text` is the
 * plaintext secret. */
struct kl_made_secret {
    Kluis__Item__Credential credential;
    char id[KL_UUID_LEN + 1];
    char hint[8];
    uint8_t digest[32];
    char text[64];
    bool needs_seed; /* The secret is a placeholder until its seed is stored. */
};
/* Generates a client secret and its credential in *made. A retry by the same caller gets the same
 * secret. Returns KL_ALREADY_EXISTS if the request was completed before and its secret cannot be
 * shown again. Plan the changes with kl_plan_with_secret(). */
KL_MUST_USE enum kl_status kl_make_secret(struct kl_call *call, struct kl_changes *changes,
                                          const char *principal_id, const char *name,
                                          uint64_t expires_ms, struct kl_made_secret *made);
/* Works like kl_plan_metadata_changes(), for changes that may contain a secret from
 * kl_make_secret(); if they contain none, *made must be zeroed. If the secret has no seed yet, it
 * drops the changes, stores a seed, and plans the call again. */
KL_MUST_USE enum kl_status kl_plan_with_secret(struct kl_call *call, struct kl_changes *changes,
                                               const struct kl_made_secret *made,
                                               struct kl_plan *plan);

/* Stores the cluster's tenant id in a string field of a response. */
static inline enum kl_status kl_add_tenant(struct kl_call *call, char **slot)
{
    struct kl_cluster_ids ids;
    enum kl_status st = kl_cluster_ids(&call->read->view, &ids);

    *slot = kl_arena_text(call->arena, st == KL_OK ? ids.tenant : "");
    return st;
}

#endif
