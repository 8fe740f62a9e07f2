/* The stored topology of the metadata group (proto/topology.proto). It needs feature level 14. */
#ifndef KL_CORE_TOPOLOGY_H
#define KL_CORE_TOPOLOGY_H

#include "server/core/core.h"
#include "server/core/records/store_keys.h"

/* Returns the store key of the TopologyRecord, which is the single letter 'T'. */
static inline struct kl_key kl_key_topology(void)
{
    return (struct kl_key){.bytes = {'T'}, .len = 1};
}

/* Loads the topology, which the caller frees like the records of core.h. Returns KL_NOT_FOUND while
 * the configuration files govern. */
KL_MUST_USE enum kl_status kl_core_topology(const struct kl_view *view,
                                            Kluis__Store__TopologyRecord **out);
/* Calls fn for the claim of every vault, deleted or not, in the order of their names. */
KL_MUST_USE enum kl_status kl_core_all_claims(const struct kl_view *view, kl_claim_fn fn,
                                              void *arg);
/* Returns the name of the first field that makes a record inconsistent, or NULL if it is valid. */
const char *kl_check_topology(const Kluis__Store__TopologyRecord *record);

#endif
