/*
 * Regions with vaults are created with the cluster. No node would ever begin the groups of a region
 * that is added to the configuration later, so calls that need every group would fail. Each node
 * therefore notes the regions in its data directory, and refuses a configuration with another one.
 *
 * The note DIR/regions has a line "POSITION NAME" for each region with vaults, counted from 1. It is
 * written once, so a region that was left out of the configuration for a while may come back.
 */
#include "server/node/steward_parts.h"
