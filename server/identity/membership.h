/*
 * Reads groups of principals and their memberships from the metadata group.
 *
 *   item kind                name                 value
 *   KL_ITEM_PRINCIPAL_GROUP  GROUP                PrincipalGroup
 *   KL_ITEM_MEMBERSHIP       GROUP/PRINCIPAL      Membership, to list a group's members
 *   KL_ITEM_MEMBERSHIP       PRINCIPAL/GROUP      Membership, to list a principal's groups
 *   KL_ITEM_PRINCIPAL_NAME   group-name/DIGEST    PrincipalName with the group's id
 *   KL_ITEM_PRINCIPAL_NAME   group/ISSUER/DIGEST  the same, for the value of an external group
 *
 * Membership of an external group is not stored. A login turns the issuer's groups claim into the
 * "claimed groups", a list of group ids separated by commas, and the tokens of that login carry the
 * list. Callers that log in as the same principal can therefore have different groups.
 */
#ifndef KL_IDENTITY_MEMBERSHIP_H
#define KL_IDENTITY_MEMBERSHIP_H

#include "server/identity/metadata.h"

#define KL_PRINCIPAL_GROUP_NAME_MAX 120
#define KL_MEMBERS_MAX              5000 /* The most members of one local group. */
#define KL_LOCAL_GROUPS_MAX         100  /* The most local groups of one principal. */
/* The most external groups of one login. Their ids must fit into a token of KL_TOKEN_MAX bytes. */
#define KL_CLAIMED_MAX  50
#define KL_CLAIMED_SIZE (KL_CLAIMED_MAX * (KL_UUID_LEN + 1))
/* The claim of an access token that holds the claimed groups. */
#define KL_CLAIM_GROUPS "grp"

/* These build the names of the index items that map a group's name, or a value of an issuer's
 * groups claim, to the group. `issuer` is the name of the trusted issuer. */
KL_MUST_USE enum kl_status kl_group_name_item(const char *name, char out[KL_OBJECT_NAME_MAX + 1]);
KL_MUST_USE enum kl_status kl_group_value_item(const char *issuer, const char *value,
                                               char out[KL_OBJECT_NAME_MAX + 1]);

/* Finds a group by its id or name, like kl_metadata_get(). The entry's value is a
 * Kluis__Item__PrincipalGroup. */
KL_MUST_USE enum kl_status kl_principal_group_find(const struct kl_view *view,
                                                   struct kl_arena *arena, const char *group,
                                                   struct kl_metadata_entry *out);

/* kl_memberships() calls this with the id of each member of a group, or of each local group of a
 * principal, until it returns false. It starts after the id `after`, which may be "". */
typedef bool (*kl_membership_fn)(void *arg, const char *other_id);
KL_MUST_USE enum kl_status kl_memberships(const struct kl_view *view, const char *id,
                                          const char *after, kl_membership_fn fn, void *arg);

/* Writes the claimed groups for a verified token of the trusted issuer. Values that have no group
 * are ignored, and so are unverified addresses. Returns KL_UNAUTHENTICATED, with a message in `why`,
 * if more than KL_CLAIMED_MAX groups match. */
struct kl_jwt;
KL_MUST_USE enum kl_status kl_claimed_groups(const struct kl_view *view, struct kl_arena *arena,
                                             const Kluis__Item__TrustedIssuer *issuer,
                                             const struct kl_jwt *jwt, char out[KL_CLAIMED_SIZE],
                                             char *why, size_t why_len);

#endif
