/* Converts between a topology in memory and its record in the metadata group. */
#ifndef KL_TOPOLOGY_RECORD_H
#define KL_TOPOLOGY_RECORD_H

#include "server/core/core.h"
#include "server/topology/topology.h"

/* Builds the value of a record. Returns KL_CORRUPT if the record is not valid. */
KL_MUST_USE enum kl_status kl_topology_from_record(const Kluis__Store__TopologyRecord *record,
                                                   struct kl_topology *out);
/* Reads the topology from a view of the metadata group. Returns KL_NOT_FOUND if the configuration
 * files still govern. */
KL_MUST_USE enum kl_status kl_topology_read(const struct kl_view *metadata,
                                            struct kl_topology *out);

/* A TopologyPut command and the storage that it points to. It is about 40 KiB large, must not be
 * copied, and needs no cleanup. */
struct kl_topology_command {
    Kluis__Log__Command command;
    Kluis__Log__TopologyPut put;
    Kluis__Store__TopologyRecord record;
    Kluis__Store__TopologyChange change;
    Kluis__Store__TopologyRegion regions[KL_REGIONS_MAX];
    Kluis__Store__TopologyRegion *region_list[KL_REGIONS_MAX];
    Kluis__Store__TopologyGroup groups[KL_GROUPS_MAX];
    Kluis__Store__TopologyGroup *group_list[KL_GROUPS_MAX];
    char action[16];
    struct kl_topology value;
};
/* Fills in the command that stores `wanted` as revision wanted->revision + 1. The command is
 * refused with KL_CHANGED unless the stored revision is still wanted->revision. A value from the
 * configuration has revision 0, so its command adopts it. */
void kl_topology_command_init(struct kl_topology_command *c, const struct kl_topology *wanted);

#endif
