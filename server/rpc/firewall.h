/* Enforces the firewalls of vaults. client/docs/firewall.md states the rules. */
#ifndef KL_RPC_FIREWALL_H
#define KL_RPC_FIREWALL_H

#include "server/rpc/call.h"

/* Returns true if the route uses the contents of a vault, so that its firewall applies. */
bool kl_firewall_applies(const struct kl_route *route);

/* Returns KL_FORBIDDEN if the vault's firewall refuses the call. Sets *closed if the firewall
 * applies to the call and can refuse clients. Call kl_work_load_vault() first. */
KL_MUST_USE enum kl_status kl_firewall_check(struct kl_work *w, bool *closed);

/* Returns KL_TOO_OLD if a closed firewall was read from a replica that is too far behind. Call it
 * after the read is closed. */
KL_MUST_USE enum kl_status kl_firewall_check_age(struct kl_work *w);

#endif
