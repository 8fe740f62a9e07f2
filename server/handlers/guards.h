/*
 * Records the state of a vault against which a write was authorized, and adds it to the write's
 * command. The state machine refuses the command if that state has changed
 * (server/core/apply/guard.h), and the call is then authorized and planned again.
 *
 * Every write to a vault by a principal that has logged in, every vault update and every purge
 * carries a guard. A static token has the same permissions in every vault, so its other writes need
 * none.
 *
 * The state machine cannot read another group's state or a node's configuration, so the following
 * preconditions are checked only when a call is planned. Each item gives a precondition, and then
 * why that is enough. A change to one of the first four holds for every call that begins after the
 * change was answered, but a call that is already in progress can still finish.
 * server/raft/group/propagation.c explains the view lease.
 *
 * - The caller exists, is enabled and has the role, itself or through a group. The view lease makes
 *   every node use an acknowledged change.
 * - Each approver exists, is enabled and may still make the same purge call. The view lease
 *   applies. The approvers are checked again each time the purge is planned, with their current
 *   local groups and the external groups with which they approved.
 * - The subscription is deletable. The view lease applies.
 * - The caller may use the CA of an issuer. The guard covers the caller's access policy, and the
 *   view lease its roles.
 * - A static token has the permission. The leader's configuration decides, as of its last reload.
 * - The caller of a purge may revoke the object's backups. The revocation comes before the purge.
 *   If the purge is then refused, the revocation stays and can be lifted.
 * - The target of a restore has the source's purge protection and approvals. Neither setting can be
 *   lowered.
 * - A restore grants nothing that the backed-up vault has withdrawn. The call that ends the restore
 *   reads that vault.
 * - The vault's firewall admits the caller; the target of a restore has a closed firewall if the
 *   source had. The check reads the group's current state, so a change holds for every later call.
 *   A caller that opens the target during a restore could also open it afterwards.
 * - An assignment's principal or group and its role exist, and the role is assignable at its scope.
 *   An assignment that fails these checks grants nothing when a call is authorized. A new role
 *   cannot take the id of a deleted role that an assignment still names.
 * - The issuer of a new external group exists. No login can match a group whose issuer was deleted,
 *   and a new issuer cannot take a name that a group refers to.
 * - A role name, an assignment or a trusted issuer's URL is not a duplicate; no Owner exists for
 *   `operator init`; counts are within their limits. Concurrent calls can both pass. Each caller
 *   was allowed to make its entry, and lists show both entries.
 * - A node can be added, drained or removed without loss of a majority. This depends on
 *   connections, which are not replicated state.
 */
#ifndef KL_HANDLERS_GUARDS_H
#define KL_HANDLERS_GUARDS_H

#include "common/buf.h"
#include "server/core/core.h"

struct kl_call;
struct kl_plan;

/* Room for the caller's access policy and for the revision of all access policies. */
enum { KL_GUARD_ITEMS_MAX = 2 };

struct kl_guard_id {
    bool present;
    uint8_t bytes[KL_ID_LEN];
};

struct kl_write_guard {
    /* The vault name, borrowed from the request; NULL if the call needs no guard. */
    const char *vault;
    struct kl_guard_id vault_id;
    bool role_based;
    uint32_t purge_approvals;
    struct kl_guard_id object_id; /* The id of the object that the call purges. */
    size_t items_n;
    struct {
        uint32_t kind;
        const char *name; /* The item's name; the string must stay valid until the call ends. */
        struct kl_guard_id id;
    } items[KL_GUARD_ITEMS_MAX];
    /* The handler's next step, which runs unless the guard was refused. */
    enum kl_status (*then)(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                           struct kl_plan *plan);
};

/* Records what the authorization of a write has read. vault is NULL if no vault has that name. */
KL_MUST_USE enum kl_status kl_guard_note(struct kl_call *call, const struct kl_view *view,
                                         const char *name, const Kluis__Store__VaultRecord *vault);
/* Adds the revision of the vault's access policies. Call it inside the read. */
KL_MUST_USE enum kl_status kl_guard_policies(struct kl_call *call);
/* Adds the id of the object that the call purges. */
void kl_guard_object(struct kl_call *call, struct kl_bytes object_id);
/* Adds the call's guard, which must exist, to a planned proposal. */
KL_MUST_USE enum kl_status kl_guard_attach(struct kl_call *call, struct kl_plan *plan);

#endif
