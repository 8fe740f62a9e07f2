/* The command that stores the topology, and the checks that other commands make against it. */
#ifndef KL_CORE_APPLY_TOPOLOGY_H
#define KL_CORE_APPLY_TOPOLOGY_H

#include "server/core/apply/apply.h"
#include "server/core/topology.h"

enum kl_status kl_apply_topology_put(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_claim_repair(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);

/* Sets *yes if there is a stored topology in which the group is not active. Returns KL_OK or a
 * fault. */
enum kl_status kl_txn_group_is_gone(struct kl_txn *txn, uint32_t group, bool *yes);
/* Sets *yes if the group may receive a vault: it is active, and its region is not being evacuated
 * or removed. Without a stored topology, every group may. Returns KL_OK or a fault. */
enum kl_status kl_txn_group_takes_vaults(struct kl_txn *txn, uint32_t group, bool *yes);
/* Refuses a new node, in out->status, if the stored topology lacks its region, is removing that
 * region, or if the region would hold both witnesses and serving nodes. */
enum kl_status kl_txn_check_new_node(struct kl_txn *txn, const Kluis__Store__NodeRecord *node,
                                     struct kl_outcome *out);

#endif
