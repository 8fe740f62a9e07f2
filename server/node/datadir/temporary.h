/*
 * A temporary node serves a restored copy of a cluster that may still be running, and must not
 * disturb that cluster. `kluisd restore --temporary` marks all other nodes as removed, so the node
 * has no address to dial or to give to a client, and writes the file DATA_DIR/temporary. With that
 * file, the node has no peer listener, adds no node, allows no webhook destination, and runs no
 * scheduled backup, purge or lifetime action. It signs tokens with keys of its own. An HSM needs no rule, because a running node creates
 * only session objects in it (server/hsm/keys.h).
 */
#ifndef KL_NODE_TEMPORARY_H
#define KL_NODE_TEMPORARY_H

#include "server/config/config.h"

/* Marks the data directory durably. Returns KL_OK or KL_IO. */
KL_MUST_USE enum kl_status kl_temporary_mark(const char *data_dir);
bool kl_temporary_is_marked(const char *data_dir);
/* Checks that the configuration leads neither the node nor its clients to another node. Returns
 * KL_INVALID_ARGUMENT, with a message in err, if it could. */
KL_MUST_USE enum kl_status kl_temporary_check(const struct kl_config *config, char *err,
                                              size_t err_len);

#endif
