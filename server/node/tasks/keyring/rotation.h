/*
 * Drives key rotations, one step in each reconciler round. The metadata group's leader visits every
 * group until the new root key wraps all keys that the old ones did, and then destroys the old
 * ones. The leader of a vault's group does the same for that vault's key.
 * A group first starts to refuse writes that use an older key, and such a write is planned again.
 * One pass therefore finds all keys to wrap again, even if the leader changes.
 * Each step is an idempotent call (server/handlers/cluster/rewrap.c), so a new leader needs no
 * state from the previous one.
 */
#ifndef KL_NODE_TASKS_ROTATION_H
#define KL_NODE_TASKS_ROTATION_H

#include "common/view.h"
#include "server/node/tasks/env.h"

struct kl_rotation;

KL_MUST_USE enum kl_status kl_rotation_new(const struct kl_task_env *env, struct kl_rotation **out);
/* Frees `r` once no reply to its calls can arrive any more. Accepts NULL. */
void kl_rotation_free(struct kl_rotation *r);
/* These two functions start the next step of a root key rotation (on the metadata group's leader)
 * and of vault key rotations (on a vault group's leader). They run on the reconciler thread, and
 * are cheap when no rotation is in progress. */
void kl_rotation_of_root(struct kl_rotation *r, const Kluis__Store__KeyringRecord *keyring);
void kl_rotation_of_vaults(struct kl_rotation *r, uint16_t group, const struct kl_view *view);
/* Copies the progress of the root key rotation. Thread-safe. */
void kl_rotation_view(struct kl_rotation *r, struct kl_rotation_view *out);
/* Returns for how long the root key rotation that this node leads has made no progress, and puts
 * the reason in why. Returns 0 when it does not wait. Any thread. */
uint64_t kl_rotation_waited_us(struct kl_rotation *r, char why[KL_SEAL_WHY_LEN]);
/* Returns true if a step in the rotation of a vault's key has recently failed with a permanent
 * error. Thread-safe. */
bool kl_rotation_vault_fails(struct kl_rotation *r);

#endif
