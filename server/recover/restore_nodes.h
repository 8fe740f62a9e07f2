/*
 * Adapts the node records of a cluster backup to the restored cluster. The restored node's record
 * names its new data directory. The places of the other nodes become vacant (KL_VACANT_UUID), so
 * that their old data directories are rejected and empty ones are admitted.
 */
#ifndef KL_RESTORE_NODES_H
#define KL_RESTORE_NODES_H

#include "server/node/membership/membership.h"

struct kl_restored_nodes {
    /* The caller sets these, and zeroes the rest. */
    const struct kl_config *config;
    bool replace;        /* Remove the old nodes that the configuration does not list. */
    uint64_t now_s;      /* Unix seconds by this machine's clock. */
    const uint8_t *uuid; /* The id of the restored node's data directory. */
    void (*put)(void *ctx, const Kluis__Store__NodeRecord *record);

    bool has_record[KL_NODES_MAX]; /* The configured node at this position is a restored member. */
    bool in_backup[KL_NODES_MAX];  /* The backup has a record of it, perhaps as removed. */
    char address[KL_MEMBER_ADDRESS_LEN]; /* The restored node's address in the Raft groups. */
};

/* Adapts a record of the backup, and passes it to `put` with `ctx`. Returns KL_NOT_ALLOWED, with a
 * message in err, if the restore would reuse the id of a removed node. */
KL_MUST_USE enum kl_status kl_restored_take_node(struct kl_restored_nodes *nodes, void *ctx,
                                                 const Kluis__Store__NodeRecord *old, char *err,
                                                 size_t err_len);
/* Passes the records of the configured nodes that the backup does not know to `put`. Call it after
 * the backup's last node record. */
void kl_restored_add_nodes(struct kl_restored_nodes *nodes, void *ctx);

#endif
