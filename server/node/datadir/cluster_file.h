/*
 * Keeps the file DATA_DIR/cluster, which describes the cluster to a node before its replica of the
 * metadata group is open or has caught up. It holds one packed kluis.peer.Introduction, followed by
 * its kl_hash() in four big-endian bytes. A node that joins receives the first version from a
 * member, and every node rewrites it from its own replica.
 * The file exists only once the metadata group stores the topology. Its presence therefore tells
 * the start-up checks that the [region] sections no longer govern.
 */
#ifndef KL_CLUSTER_FILE_H
#define KL_CLUSTER_FILE_H

#include "common/buf.h"
#include "server/config/config.h"
#include "server/core/core.h"

#include "introduction.pb-c.h"

/* Unpacks an introduction and checks that it is complete. Returns NULL if it is not. The caller
 * frees the result with kl_introduction_free(), which accepts NULL. */
Kluis__Peer__Introduction *kl_introduction_unpack(struct kl_bytes packed);
void kl_introduction_free(Kluis__Peer__Introduction *introduction);
/* Appends a packed introduction with these settings and the nodes and topology of a replica of the
 * metadata group. The addresses in `known` replace the registered ones, because an operator changes
 * an address in the configuration. Returns KL_NOT_FOUND while the replica has no topology. */
KL_MUST_USE enum kl_status kl_introduction_pack(const struct kl_view *metadata,
                                                const char *settings,
                                                const struct kl_config_node *known, size_t known_n,
                                                struct kl_buf *out);

/* Reads the file. Returns NULL if it is missing, unreadable or damaged. */
Kluis__Peer__Introduction *kl_cluster_file_read(const char *data_dir);
/* Returns true if the file exists. */
bool kl_cluster_file_exists(const char *data_dir);
/* Replaces the file atomically. On KL_IO the previous version stays, and errno has the cause. */
KL_MUST_USE enum kl_status kl_cluster_file_write(const char *data_dir, struct kl_bytes packed);

/* Calls fn with a warning for each way in which the regions of a configuration contradict the stored
 * topology. A region that the configuration leaves out is no contradiction. */
void kl_cluster_file_compare(const struct kl_config_region *regions, size_t n,
                             const Kluis__Store__TopologyRecord *topology,
                             void (*fn)(void *arg, const char *line), void *arg);
/* Does the same for each node to which the configuration gives another region or role. */
void kl_cluster_file_compare_nodes(const struct kl_config *config,
                                   const Kluis__Peer__Introduction *stored,
                                   void (*fn)(void *arg, const char *line), void *arg);
/* Returns true if a [node] section has the region and the role of the node's record. */
bool kl_node_has_place(const struct kl_config_node *configured,
                       const Kluis__Store__NodeRecord *record);

#endif
