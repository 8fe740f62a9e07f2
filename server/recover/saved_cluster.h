/* Reads the description of a cluster from its backup, for `kluisd --make-cluster --restore-from`. */
#ifndef KL_RECOVER_SAVED_CLUSTER_H
#define KL_RECOVER_SAVED_CLUSTER_H

#include "server/recover/restore_source.h"
#include "server/topology/topology.h"

/* The [principal] that --make-cluster adds to those of the backup, for the new operator.token. */
#define KL_RESTORE_PRINCIPAL "restore-operator"

struct kl_saved_cluster {
    struct kl_restore_file *file; /* The caller closes it, also after a failure. */
    /* The keys of [cluster] but `name`, as kl_config_shared() writes them. Below feature level 18,
     * a backup has only geography and subscription, and no static tokens. */
    char settings[KL_CONFIG_SHARED_LEN];
    bool has_all_settings;
    struct kl_principal tokens[KL_PRINCIPALS_MAX];
    size_t tokens_n;
    struct kl_topology topology;               /* It has no regions below feature level 14. */
    struct kl_config_node nodes[KL_NODES_MAX]; /* The nodes that were not removed. */
    size_t nodes_n;
    uint64_t last_node_id; /* The highest id that was ever used. */
};

/* Reads and verifies the whole backup. `out` must be zeroed. seal_file may be NULL for a seal of
 * shares, which are read from standard input. On failure, err has a message. */
KL_MUST_USE enum kl_status kl_saved_cluster_read(const struct kl_restore_source *source,
                                                 const char *seal_file,
                                                 struct kl_saved_cluster *out, char *err,
                                                 size_t err_len);

#endif
