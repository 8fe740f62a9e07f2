/*
 * The authority maps an access token to a principal, its groups and their role assignments, which
 * the metadata group stores. Each node decides from its own replica, provided that the replica is no older than
 * the view lease. The metadata leader acknowledges a change only when no node can still decide from
 * the earlier state (server/raft/group/propagation.c), so an acknowledged change applies to the
 * next request at every node. A paused machine overstays its lease, so the dispatcher also has a
 * majority confirm the replica (server/rpc/confirm.c).
 * Principals and signing keys are cached until the metadata group changes either. A token's
 * signature is verified once; its validity period and permissions are checked for every request.
 * All functions are thread-safe.
 */
#ifndef KL_AUTHORITY_H
#define KL_AUTHORITY_H

#include "common/reason.h"
#include "server/auth/roles.h"
#include "server/identity/metadata.h"
#include "server/raft/group/group.h"

#include <stdatomic.h>

/* Maximum age of the replica used for authorization. It outlasts an election, so losing the leader
 * refuses no callers. */
#define KL_VIEW_LEASE_US 10000000ull
/* Maximum age of that replica for stale reads, which need no leader. */
#define KL_VIEW_LEASE_STALE_US 60000000ull
#define KL_TOKEN_LIFE_MS       3600000ull
#define KL_SIGNING_KEY_DAYS    90

/* No stored principal has the kind KL_PRINCIPAL_GROUP; it marks the entries of kl_who.groups. */
enum kl_principal_kind { KL_PRINCIPAL_SERVICE = 1, KL_PRINCIPAL_USER = 2, KL_PRINCIPAL_GROUP = 3 };

/* An immutable, reference-counted snapshot of a principal and its grants, taken when a request
 * began. */
struct kl_who {
    atomic_size_t refs; /* Only authority.c uses this. */
    char id[KL_UUID_LEN + 1];
    char app_id[KL_UUID_LEN + 1]; /* The client id of a service principal; "" for a user. */
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_principal_kind kind;
    uint64_t revocation_serial; /* See credential.h. */
    /* The union of the permissions of all grants, including those of the groups. */
    uint64_t permission_mask;
    char *claimed; /* The claimed groups (membership.h) of the caller's token, or "". */
    /* The local and external groups, each with its own grants. All members share these entries. */
    struct kl_who **groups;
    size_t groups_n;
    size_t grants_n;
    struct kl_grant grants[];
};
void kl_who_release(struct kl_who *who); /* NULL is allowed */
/* These apply kl_decide() and kl_could_grant() to the grants of a principal and of its groups. */
bool kl_who_may(const struct kl_who *who, enum kl_permission permission,
                const struct kl_resource *resource);
bool kl_who_could_grant(const struct kl_who *who, enum kl_permission permission,
                        const struct kl_resource *object);
/* Converts a stored role. The result borrows from it. */
struct kl_role kl_custom_role(const Kluis__Item__RoleDefinition *r);
/* Applies kl_role_grant() for a built-in or custom role. A deleted role leaves *grant unchanged. */
KL_MUST_USE enum kl_status kl_assigned_grant(const struct kl_view *view, const char *role_id,
                                             struct kl_grant *grant);

struct kl_authority;
struct kl_authority_options {
    const struct kl_clock *clock; /* Supplies monotonic time. */
    /* Returns the local replica of the metadata group, or NULL if it is not open. */
    struct kl_group *(*metadata)(void *ctx);
    void *ctx;
};
KL_MUST_USE enum kl_status kl_authority_new(const struct kl_authority_options *options,
                                            struct kl_authority **out);
void kl_authority_free(struct kl_authority *authority); /* NULL is allowed */

/* The result of checking an access token. */
struct kl_token_holder {
    struct kl_who *who;    /* The principal; release it with kl_who_release(). */
    uint64_t expires_ms;   /* Expiry time of the token. */
    enum kl_reason reason; /* Set only for a disabled or deleted principal. */
};
struct kl_verified_token {
    struct kl_bytes text;
    const uint8_t *digest; /* The result of kl_auth_digest() for `text`. */
    const char *audience;  /* The audience that the token must have. */
};
/*
 * Verifies an access token and returns its principal. now_ms is the cluster time, and lease_us is
 * the maximum age of the local replica. Returns KL_UNAUTHENTICATED if the token is invalid or its
 * principal is disabled or deleted, and KL_UNAVAILABLE if this node has not heard from the metadata
 * leader for too long. `why` then holds a message for the user.
 */
KL_MUST_USE enum kl_status kl_authority_check(struct kl_authority *authority,
                                              const struct kl_verified_token *token,
                                              uint64_t now_ms, uint64_t lease_us,
                                              struct kl_token_holder *out, char *why,
                                              size_t why_len);

/* Finds the current state of the principal with that id and those claimed groups; release *out.
 * Returns KL_UNAUTHENTICATED if it is disabled or deleted, and KL_UNAVAILABLE if the local replica
 * is too old. */
KL_MUST_USE enum kl_status kl_authority_principal(struct kl_authority *authority, const char *id,
                                                  const char *claimed, struct kl_who **out);

/* Sets *yes if the subscription is marked as not deletable. Returns KL_UNAVAILABLE if the local
 * replica is too old. */
KL_MUST_USE enum kl_status kl_authority_not_deletable(struct kl_authority *authority,
                                                      const char *subscription, bool *yes);

/* The tenant id and issuer name that the cluster puts into its tokens. kl_cluster_ids() reads them,
 * and returns KL_UNAVAILABLE before the cluster is initialized. */
struct kl_cluster_ids {
    char tenant[KL_UUID_LEN + 1];
    char issuer[KL_UUID_LEN + 16]; /* "urn:kluis:TENANT" */
};
KL_MUST_USE enum kl_status kl_cluster_ids(const struct kl_view *metadata,
                                          struct kl_cluster_ids *out);
/* Returns the ids like kl_cluster_ids(), for callers that have no view of the metadata group. */
KL_MUST_USE enum kl_status kl_authority_ids(struct kl_authority *authority,
                                            struct kl_cluster_ids *out);
/* The "aud" claim of tokens for the RPC. Tokens for HTTPS have audiences such as
 * "https://vault.DOMAIN". */
#define KL_AUDIENCE "kluis"
/* The "use" claim of access tokens. Other tokens that the same keys sign have a different value or
 * none, so they are never accepted as access tokens. */
#define KL_USE_ACCESS "access"

#endif
