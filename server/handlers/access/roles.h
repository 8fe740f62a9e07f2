/*
 * Declares the role lookups that the dispatcher and the handlers of role definitions and role
 * assignments share.
 */
#ifndef KL_HANDLERS_ACCESS_ROLES_H
#define KL_HANDLERS_ACCESS_ROLES_H

#include "server/handlers/plan.h"
#include "server/identity/metadata.h"
#include "server/raft/group/assignment_index.h"

/* Sets *role_id, for kl_resource.role_id, to the static id of the built-in role that the call
 * assigns or removes. It is "" if the assignment to remove does not exist, and NULL for a custom
 * role or any other call. Only a removal uses `read`. */
KL_MUST_USE enum kl_status kl_role_of_call(const struct kl_call *call, const struct kl_read *read,
                                           const char **role_id);

/* Writes the id of the role that has the id or name `who`, and checks that the role may be assigned
 * at the scope `place`. Call it inside a read. On failure, records the offending field. */
KL_MUST_USE enum kl_status kl_role_find_assignable(struct kl_call *call, const char *who,
                                                   const struct kl_realm *place,
                                                   char id[KL_UUID_LEN + 1]);

/* Writes the id of any one assignment of the role, or "" if the role is not assigned. Call it
 * inside a read. */
KL_MUST_USE enum kl_status kl_role_find_assignment(const struct kl_call *call, const char *role_id,
                                                   char id[KL_UUID_LEN + 1]);

/* Works like kl_assignment_candidates(), and also passes each unpacked assignment to fn. */
KL_MUST_USE enum kl_status kl_assignment_scan(const struct kl_read *read,
                                              enum kl_assignment_term by, const char *text,
                                              kl_value_fn fn, void *arg);

#endif
