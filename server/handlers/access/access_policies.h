/* Lets the update of a vault replace its access policies in the same command. */
#ifndef KL_HANDLERS_ACCESS_POLICIES_H
#define KL_HANDLERS_ACCESS_POLICIES_H

#include "server/handlers/parts.h"

/* Validates the policies of a VaultUpdateRequest and, for UpdateWithPolicies, adds their changes to
 * the update. The changes last as long as the call's arena. */
KL_MUST_USE enum kl_status kl_policies_of_update(struct kl_call *call,
                                                 Kluis__Log__VaultUpdate *update);

#endif
