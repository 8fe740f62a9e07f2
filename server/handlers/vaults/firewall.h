/* Converts a vault's firewall between the API and its stored form. */
#ifndef KL_HANDLERS_VAULTS_FIREWALL_H
#define KL_HANDLERS_VAULTS_FIREWALL_H

#include "server/core/records/firewall.h"
#include "server/handlers/parts.h"

#define KL_IP_RULES_LIMIT "a firewall can have at most 1000 rules; combine addresses into ranges"

/* Validate the firewall of a Create or an Update request, and add it to the record or the command.
 * The result lies in the call's arena and borrows the request's settings. */
KL_MUST_USE enum kl_status kl_firewall_of_create(struct kl_call *call,
                                                 Kluis__Store__VaultRecord *vault);
KL_MUST_USE enum kl_status kl_firewall_of_update(struct kl_call *call,
                                                 Kluis__Log__VaultUpdate *update);

/* Returns true if the vault's firewall, which must exist, has the bypass AzureServices. */
bool kl_firewall_has_bypass(const Kluis__Store__VaultRecord *vault);

/* Adds the vault's firewall, if it has one, to its API message. */
KL_MUST_USE enum kl_status kl_firewall_show(struct kl_arena *arena,
                                            const Kluis__Store__VaultRecord *vault,
                                            Kluis__V1__Vault *to);

#endif
