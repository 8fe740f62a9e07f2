/*
 * Checks that the state against which a command was authorized still holds.
 * server/handlers/guards.h records that state, and lists the preconditions that are checked only
 * when a call is planned.
 *
 * The following preconditions are checked when a command is applied, either here or by the
 * command's own function ("apply"). Each item gives a precondition, and then how it is checked.
 * Extend the list when you add a write.
 *
 * - The vault is the one for which the caller was authorized. The guard carries its id.
 * - The vault has not switched between RBAC and access policies. The guard carries the permission
 *   model.
 * - The caller's access policy is unchanged. The guard carries the policy's id.
 * - The access policies of the caller's groups are unchanged. For a caller that has groups, the
 *   guard carries the revision of the vault's policies instead.
 * - A deployer could still grant itself the permission in the same way. The guard carries the
 *   permission model.
 * - A deployment adds no version to a key that exists. The command carries the id of a new object.
 * - A purge destroys the deletion that was approved. The command carries the deletion time. If the
 *   plan saw nothing deleted, it carries a time that matches no deletion. The guard adds the
 *   object's id.
 * - The number of purge approvals has not risen. The guard carries the number. Where approvals are
 *   needed, apply refuses a purge without a guard.
 * - The approvers' access policies are unchanged. The guard carries the revision of the vault's
 *   policies.
 * - Purge protection allows the purge; a scheduled purge is due. Apply reads the vault, the
 *   deadline and the entry's time.
 * - Purge protection, approvals and retention are never lowered. Apply only raises the first two,
 *   and no command changes retention.
 * - The vault, object or version is live or deleted, as the call requires. Apply reads the record.
 * - Version deletion is enabled, and the version is not the current one. Apply reads the vault and
 *   the object.
 * - A new version is encrypted for this vault and object. The command carries both ids.
 * - A reused certificate key is exportable. The command carries the id of the version that the key
 *   came from.
 * - A renewal follows the certificate's current policy. The command carries the policy's time.
 * - A certificate's key and secret change only together with it, and their names are not taken.
 *   Apply reads the records.
 * - The issuer that signed a certificate is unchanged, and its CA's version is current and enabled.
 *   The command carries the ids of both.
 * - A key that the CA certifies again was not revoked there as compromised. The command carries the
 *   id of the CA's revocation lists.
 * - A key that is reused, merged or imported was not revoked as compromised in any CA of the vault.
 *   The command carries the key's fingerprint.
 * - A certificate does not become a CA, and a CA stays one. Apply compares the policy with the
 *   stored one.
 * - A merge answers the pending request. The command carries the request's id.
 * - A pending certificate that is deleted still has only its request. The command carries the
 *   request's id, and apply reads the name.
 * - The request of a deleted certificate is removed only by the purge. Apply reads the certificate
 *   before it changes the request.
 * - A request that is deleted or replaced does not hold the only copy of its key. Apply compares
 *   the keys, and otherwise keeps the request as a deleted certificate.
 * - A key exchange key gets no other operations. Apply reads the key.
 * - A wrapping key is not being retired. Apply compares it with the current root key or vault key.
 * - A restored object's name is free; a vault that is restored into is empty. Apply reads the
 *   vault, and the command carries the vault's id.
 * - The backup of an RBAC vault is restored into an RBAC vault. The staged restore records this
 *   requirement, and its last command checks it.
 * - A vault, or a version's tags and dates, are as the caller of a conditional write has seen them.
 *   The command carries the vault's ETag, or the previous values.
 * - A certificate's policy is the one to which a PATCH was applied. The command carries its time.
 * - A conditional new version replaces the key version or the certificate's policy that its caller
 *   has seen. The command carries their time.
 * - A backup was not revoked during its restore. The command carries the restore fence.
 * - An access policy, issuer, principal, role or other item is the one that was read. The command
 *   carries the item's id. This also covers turning off "not deletable".
 * - A new member's group and principal exist, and both stay within their limits. The command
 *   carries the ids of both items and replaces them. A deletion of either is planned again if a
 *   member was added meanwhile.
 * - A vault's name, a user name, a group's name or claim value, or a federated identity is free; a
 *   code or assertion is unused. Apply refuses a record that exists.
 * - The topology is the one against which a change of regions was planned. The command carries the
 *   next revision.
 * - A group that is retired has no vault and no move, and a region that is dropped has no node.
 *   Apply reads the claims, moves and nodes.
 * - A new vault's group is active, and its region is not being evacuated or removed. Apply reads
 *   the topology.
 * - A new node's region exists, and does not mix witnesses with serving nodes. Apply reads the
 *   topology and the nodes.
 */
#ifndef KL_CORE_APPLY_GUARD_H
#define KL_CORE_APPLY_GUARD_H

#include "server/core/apply/apply.h"

/*
 * Runs before every command from feature level 12 on. Refuses with KL_CHANGED and the field "guard",
 * in out->status, if the state differs from Command.guard, or if a purge that needs approvals does not
 * say which state they were counted in. Returns KL_OK or a fault.
 */
enum kl_status kl_guard_check(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                              struct kl_outcome *out);

/* Refuses a command with KL_CHANGED, in out->status, unless the vault's item is still as `seen`. */
KL_MUST_USE enum kl_status kl_guard_check_item(struct kl_txn *txn,
                                               const Kluis__Store__VaultRecord *vault,
                                               const Kluis__Log__Guard__Item *seen,
                                               struct kl_outcome *out);
/* Refuses a command with KL_CHANGED, in out->status, if a CA of the vault has revoked the key with
 * that fingerprint as compromised. */
KL_MUST_USE enum kl_status kl_guard_check_key(struct kl_txn *txn,
                                              const Kluis__Store__VaultRecord *vault,
                                              uint64_t fingerprint, struct kl_outcome *out);

#endif
