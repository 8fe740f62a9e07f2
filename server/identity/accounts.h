/*
 * Maps an account at a trusted issuer to its principal. Federated logins and single sign-on both use
 * this mapping, so that one account is one principal, however it logs in.
 *
 * A federated credential for the claim "sub" names one account. A credential for another claim is a
 * "link". A link is personal if its claim is "email", or if it belongs to a user and its claim is
 * "phone_number", "oid", "upn" or "preferred_username". Other links may be shared by many accounts,
 * so single sign-on ignores them.
 *
 * An account is, in this order, the principal that has its "sub", the user whose link has recorded
 * that "sub", or the principal whose link matches a claim. A user's personal link records the "sub"
 * of the first account that uses it for single sign-on. A federated login records nothing, because
 * some issuers give its tokens another "sub". The record is part of the link's index item, so it
 * ends with the link.
 *
 * If an account also matches the personal link of another principal, the two are duplicates. They
 * are never merged. The link records the duplicate, so that an administrator can be told.
 */
#ifndef KL_IDENTITY_ACCOUNTS_H
#define KL_IDENTITY_ACCOUNTS_H

#include "server/identity/login.h"

#define KL_FEDERATED_MAX 20  /* The most federated credentials of one principal. */
#define KL_SUBJECT_MAX   255 /* The limit of OpenID Connect for the claim "sub". */

/* An account that has presented a verified token. */
struct kl_account {
    const Kluis__Item__TrustedIssuer *issuer;
    const struct kl_jwt *jwt;
    bool signs_on; /* The token is the ID token of a single sign-on. */
};

/* Reads the account's principal into out->who, which stays empty if the account has none. The caller
 * must check that the principal is enabled. It sets out->duplicate_id, and may add to `changes`.
 * It sets out->origin_id to the link that matched, or else to the credential for the "sub".
 * Returns KL_UNAUTHENTICATED, with a message in `why`, if the account might belong to a principal
 * but cannot be mapped to it safely, or if its duplicate is disabled. */
KL_MUST_USE enum kl_status kl_account_find(const struct kl_login *login,
                                           const struct kl_account *account,
                                           struct kl_changes *changes, struct kl_session *out,
                                           char *why, size_t why_len);

/* Returns true if the federated credential is a link, and false if it names a "sub". */
bool kl_federated_is_link(const Kluis__Item__Federated *federated);
/* Writes the "sub" of the account that the link has recorded, or "". */
KL_MUST_USE enum kl_status kl_link_subject(const struct kl_view *view, struct kl_arena *arena,
                                           const Kluis__Item__Federated *link,
                                           char out[KL_SUBJECT_MAX + 1]);
/* Writes the name of the duplicate of the principal that has this link, or "". That is the user
 * whom a login has recorded, or else the one whom single sign-on named after the link's value. */
KL_MUST_USE enum kl_status kl_link_duplicate(const struct kl_view *view, struct kl_arena *arena,
                                             const Kluis__Item__Federated *link,
                                             char out[KL_OBJECT_NAME_MAX + 1]);

#endif
