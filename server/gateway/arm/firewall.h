/* Reads and shows networkAcls and publicNetworkAccess, the members of a vault's firewall. */
#ifndef KL_GATEWAY_ARM_FIREWALL_H
#define KL_GATEWAY_ARM_FIREWALL_H

#include "server/gateway/arm/arm.h"

/* Reads the change that a vault's properties ask for into memory of the exchange, and records any
 * errors. Returns NULL if they have no network settings, which leaves the firewall as it is. A PUT
 * resets the members that its networkAcls omits; a PATCH keeps them. */
Kluis__V1__FirewallChange *kl_arm_firewall_read(struct kl_exchange *x, const json_t *properties,
                                                bool patch);

/* Returns true if the change must be sent for the vault, which is NULL for a new one. Settings that
 * restrict nothing are only stored as written while a vault has no firewall. */
bool kl_arm_firewall_needed(const Kluis__V1__FirewallChange *change, const Kluis__V1__Vault *vault);

/* Reduces a change, in place, to the part that closes the firewall: networkAcls if it denies by
 * default, and publicNetworkAccess if it is disabled. Returns NULL if nothing is left. */
Kluis__V1__FirewallChange *kl_arm_firewall_closing(Kluis__V1__FirewallChange *change);

/* Writes the firewall, which may be NULL, over the defaults in a vault's properties. */
void kl_arm_firewall_show(json_t *properties, const Kluis__V1__Firewall *firewall);

#endif
