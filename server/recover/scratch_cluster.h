/*
 * The state of a whole cluster in temporary stores, one for each Raft group. A restore reads and
 * corrects it there, and then turns it into a cluster backup.
 *
 * Only the metadata group and one vault group are open at a time, so memory does not grow with the
 * number of groups. Functions fail with KL_IO, KL_NO_SPACE, KL_NO_MEMORY or KL_CORRUPT.
 */
#ifndef KL_RECOVER_SCRATCH_CLUSTER_H
#define KL_RECOVER_SCRATCH_CLUSTER_H

#include "server/core/core.h"
#include "server/recover/restore_file.h"
#include "server/recover/scratch_dir.h"
#include "server/store/kv.h"

struct kl_scratch_cluster {
    struct kl_scratch_group {
        bool present;
        bool active; /* The metadata group had the group, although the archive may lack it. */
        struct kl_archive_head head; /* It has the calendar time of the group's state. */
        struct kl_kv_view store;     /* store.kv is NULL while the store is closed. */
    } groups[KL_GROUPS_MAX];
    struct kl_buf settings; /* The packed kluis.archive.Settings; empty below feature level 18. */
    struct kl_scratch_dir dir;
};

/* Returns a cluster without groups, or NULL. */
struct kl_scratch_cluster *kl_scratch_new(struct kl_why *why);
/* Removes the stores. Accepts NULL. */
void kl_scratch_free(struct kl_scratch_cluster *c);

/* Reads the next group of a file, and replaces any earlier state of that group. Returns KL_NOT_FOUND
 * after the last group, and KL_BLOB_* if the file is invalid. */
KL_MUST_USE enum kl_status kl_scratch_load_group(struct kl_scratch_cluster *c,
                                                 struct kl_restore_file *file, uint16_t *group,
                                                 struct kl_why *why);
/* Gets a view of a group that is present. The view of a vault group, and its store in `groups`, are
 * valid until any of these functions is called for another vault group. */
KL_MUST_USE enum kl_status kl_scratch_view(struct kl_scratch_cluster *c, uint16_t group,
                                           struct kl_view *out);
/* Replaces one record, or deletes it if `record` is NULL. No index is updated. */
KL_MUST_USE enum kl_status kl_scratch_put(struct kl_scratch_cluster *c, uint16_t group,
                                          struct kl_bytes key, const ProtobufCMessage *record);
/* Has the state machine apply a command as the group's next entry, at the time of its last one.
 * Returns the status of a refusal too. */
KL_MUST_USE enum kl_status kl_scratch_apply(struct kl_scratch_cluster *c, uint16_t group,
                                            const Kluis__Log__Command *command);
/* Makes `file` yield this cluster, under the keyring of its metadata group. */
KL_MUST_USE enum kl_status kl_scratch_save(struct kl_scratch_cluster *c,
                                           struct kl_restore_file *file);

#endif
