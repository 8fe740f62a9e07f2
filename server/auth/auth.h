/*
 * Defines the permissions, and authenticates and authorizes the principals of the configuration. It
 * does no I/O and reads no clock. Tokens are stored as SHA-256 digests and compared in constant
 * time.
 */
#ifndef KL_AUTH_H
#define KL_AUTH_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"

/* The permissions, each with its bit and its name, which follows Azure's access policies. Each
 * route names exactly one. The value 0 is not a permission, not even "none", so a route that omits
 * its permission is invalid rather than open. */
#define KL_PERMISSIONS(X)                                                                          \
    X(VAULT_CREATE, 1, "vaults/create")                                                            \
    X(VAULT_GET, 2, "vaults/get")                                                                  \
    X(VAULT_LIST, 3, "vaults/list")                                                                \
    X(VAULT_UPDATE, 4, "vaults/update")                                                            \
    X(VAULT_DELETE, 5, "vaults/delete")                                                            \
    X(VAULT_LIST_DELETED, 6, "vaults/list-deleted")                                                \
    X(VAULT_RECOVER, 7, "vaults/recover")                                                          \
    X(VAULT_PURGE, 8, "vaults/purge")                                                              \
    X(VAULT_SET_POLICY, 9, "vaults/setpolicy")                                                     \
    X(SECRET_GET, 10, "secrets/get")                                                               \
    X(SECRET_LIST, 11, "secrets/list")                                                             \
    X(SECRET_SET, 12, "secrets/set")                                                               \
    X(SECRET_DELETE, 13, "secrets/delete")                                                         \
    X(SECRET_RECOVER, 14, "secrets/recover")                                                       \
    X(SECRET_BACKUP, 15, "secrets/backup")                                                         \
    X(SECRET_RESTORE, 16, "secrets/restore")                                                       \
    X(SECRET_PURGE, 17, "secrets/purge")                                                           \
    X(KEY_GET, 18, "keys/get")                                                                     \
    X(KEY_LIST, 19, "keys/list")                                                                   \
    X(KEY_CREATE, 20, "keys/create")                                                               \
    X(KEY_IMPORT, 21, "keys/import")                                                               \
    X(KEY_UPDATE, 22, "keys/update")                                                               \
    X(KEY_DELETE, 23, "keys/delete")                                                               \
    X(KEY_RECOVER, 24, "keys/recover")                                                             \
    X(KEY_BACKUP, 25, "keys/backup")                                                               \
    X(KEY_RESTORE, 26, "keys/restore")                                                             \
    X(KEY_PURGE, 27, "keys/purge")                                                                 \
    X(KEY_ENCRYPT, 28, "keys/encrypt")                                                             \
    X(KEY_DECRYPT, 29, "keys/decrypt")                                                             \
    X(KEY_SIGN, 30, "keys/sign")                                                                   \
    X(KEY_VERIFY, 31, "keys/verify")                                                               \
    X(KEY_WRAP, 32, "keys/wrapkey")                                                                \
    X(KEY_UNWRAP, 33, "keys/unwrapkey")                                                            \
    X(KEY_ROTATE, 34, "keys/rotate")                                                               \
    X(KEY_GET_POLICY, 35, "keys/getrotationpolicy")                                                \
    X(KEY_SET_POLICY, 36, "keys/setrotationpolicy")                                                \
    X(ROLE_READ, 37, "roles/read")                                                                 \
    X(ROLE_ASSIGN, 38, "roles/assign")                                                             \
    X(ROLE_DEFINE, 39, "roles/define")                                                             \
    X(CLUSTER_READ, 40, "cluster/read")                                                            \
    X(CLUSTER_ADMIN, 41, "cluster/admin")                                                          \
    X(VAULT_MOVE, 42, "vaults/move")                                                               \
    X(CLUSTER_BACKUP, 43, "cluster/backup")                                                        \
    X(CERTIFICATE_GET, 44, "certificates/get")                                                     \
    X(CERTIFICATE_LIST, 45, "certificates/list")                                                   \
    X(CERTIFICATE_CREATE, 46, "certificates/create")                                               \
    X(CERTIFICATE_IMPORT, 47, "certificates/import")                                               \
    X(CERTIFICATE_UPDATE, 48, "certificates/update")                                               \
    X(CERTIFICATE_DELETE, 49, "certificates/delete")                                               \
    X(CERTIFICATE_RECOVER, 50, "certificates/recover")                                             \
    X(CERTIFICATE_BACKUP, 51, "certificates/backup")                                               \
    X(CERTIFICATE_RESTORE, 52, "certificates/restore")                                             \
    X(CERTIFICATE_PURGE, 53, "certificates/purge")                                                 \
    X(CONTACTS, 54, "certificates/managecontacts")                                                 \
    X(ISSUER_GET, 55, "certificates/getissuers")                                                   \
    X(ISSUER_LIST, 56, "certificates/listissuers")                                                 \
    X(ISSUER_SET, 57, "certificates/setissuers")                                                   \
    X(ISSUER_DELETE, 58, "certificates/deleteissuers")                                             \
    X(PRINCIPAL_READ, 59, "principals/read")                                                       \
    X(PRINCIPAL_WRITE, 60, "principals/write")                                                     \
    X(SUBSCRIPTION_READ, 61, "subscriptions/read")                                                 \
    X(SUBSCRIPTION_WRITE, 62, "subscriptions/write")                                               \
    X(GROUP_WRITE, 63, "subscriptions/setgroups")                                                  \
    X(NODE, 64, "node")                                                                            \
    X(NONE, 65, "none")

enum kl_permission {
#define KL_PERMISSION_ENUM(name, bit, text) KL_PERMISSION_##name = (bit),
    KL_PERMISSIONS(KL_PERMISSION_ENUM)
#undef KL_PERMISSION_ENUM
};

/* Returns the permission's bit in a mask. "node" and "none" cannot be granted, and have none. */
#define KL_PERMISSION_BIT(permission) ((permission) < 64 ? 1ull << ((permission) % 64) : 0)

const char *kl_permission_name(enum kl_permission permission);
/* Returns the mask with the permissions that it implies: cluster/admin includes cluster/backup. */
uint64_t kl_permissions_with_implied(uint64_t mask);

/*
 * Parses a comma-separated list of permissions into a bit mask. Spaces around the commas are
 * allowed. Each element has one of these forms:
 *   secrets/get     one permission
 *   secrets/        every permission of the family except its purge; a star may follow the
 *                   slash, and "vaults/" and "cluster/" are families too
 *   *               every permission except the purges and "node"
 * A purge permission must always be named. "node" comes only from a node's certificate and cannot
 * be granted, nor can "none". The mask includes implied permissions. Returns KL_INVALID_ARGUMENT
 * for an invalid element.
 */
KL_MUST_USE enum kl_status kl_permissions_parse(const char *text, uint64_t *out);

struct kl_principal {
    char name[64];
    /* Bit n is set if the principal has the kl_permission with value n. */
    uint64_t permission_mask;
    uint8_t token_sha256[32];
};

/* An immutable table of principals. Replace it as a whole, and free it when no call uses it. */
struct kl_auth;

/* Creates a table from a copy of the principals. Returns KL_INVALID_ARGUMENT for a duplicate name
 * or token, an empty name, or an all-zero token digest. */
KL_MUST_USE enum kl_status kl_auth_new(const struct kl_principal *principals, size_t n,
                                       struct kl_auth **out);
void kl_auth_free(struct kl_auth *auth);

/* Extracts the token from an "authorization" value ("Bearer TOKEN"); *token is borrowed from it.
 * Returns false if there is no well-formed token. */
bool kl_auth_bearer(const char *authorization, struct kl_bytes *token);
/* Computes the SHA-256 of a token, or returns KL_CRYPTO. `auth` may be NULL, which is slower. */
KL_MUST_USE enum kl_status kl_auth_digest(const struct kl_auth *auth, struct kl_bytes token,
                                          uint8_t out[32]);
/* Finds the principal whose token has this digest, or returns KL_UNAUTHENTICATED. *out is borrowed
 * from the table. The time taken does not depend on which principal matches. */
KL_MUST_USE enum kl_status kl_auth_find(const struct kl_auth *auth, const uint8_t digest[32],
                                        const struct kl_principal **out);
/* Returns the principal of that name, borrowed from the table, or NULL. */
const struct kl_principal *kl_auth_named(const struct kl_auth *auth, const char *name);
/* Returns all *n principals, borrowed from the table, which may be NULL. */
const struct kl_principal *kl_auth_principals(const struct kl_auth *auth, size_t *n);
/* Returns KL_OK if the principal has the permission, and otherwise KL_FORBIDDEN. A NULL principal
 * is an anonymous caller and has only KL_PERMISSION_NONE. */
KL_MUST_USE enum kl_status kl_auth_allow(const struct kl_principal *principal,
                                         enum kl_permission permission);

/* Computes the SHA-256 of a token. On failure it writes all zeros, a digest that no principal may
 * have. */
void kl_auth_token_hash(struct kl_bytes token, uint8_t out[32]);

#endif
