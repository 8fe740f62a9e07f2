/* Declares the handlers of the PrincipalGroups service, and what other handlers need of groups. */
#ifndef KL_HANDLERS_ACCESS_GROUPS_H
#define KL_HANDLERS_ACCESS_GROUPS_H

#include "server/handlers/plan.h"
#include "server/identity/membership.h"

/* Writes the id of the principal or group that `who` names, and records `who` as the call's
 * subject. Refuses a name that both a user and a group have. On failure, records `field`. */
KL_MUST_USE enum kl_status kl_assignee_of(struct kl_call *call, const char *field, const char *who,
                                          char id[KL_UUID_LEN + 1]);

/* Adds the changes that remove a principal from all its local groups. */
KL_MUST_USE enum kl_status kl_leave_groups(struct kl_call *call, struct kl_changes *changes,
                                           const char *principal_id);

/* Adds the role assignments and the groups of call->who to the response. */
KL_MUST_USE enum kl_status kl_whoami_access(struct kl_call *call, Kluis__V1__WhoamiResponse *r);

#endif
