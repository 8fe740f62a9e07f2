/* Declares the check that the gateway makes before it offers conditional writes. */
#ifndef KL_HANDLERS_OBJECTS_CONDITIONS_H
#define KL_HANDLERS_OBJECTS_CONDITIONS_H

#include "server/handlers/node_view.h"

/* Returns true if every node's release knows the conditions on new versions of keys and
 * certificates. */
bool kl_nodes_know_settings_conditions(const struct kl_node_view *node);

#endif
