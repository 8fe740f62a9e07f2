/*
 * Reads the archivers that the cluster monitors. An archiver is a pair of a principal and a
 * destination id, and its id is a digest of both. From feature level 20, its first call registers it
 * as an item of the metadata group, which stays until Cluster.ArchiveRetire. The item says only that
 * the archiver is expected; each group keeps its position (server/raft/group/tail.h).
 */
#ifndef KL_HANDLERS_BACKUP_ARCHIVERS_H
#define KL_HANDLERS_BACKUP_ARCHIVERS_H

#include "common/limits.h"
#include "common/view.h"

struct kl_archiver {
    uint64_t id;
    char name[2 * sizeof(uint64_t) + 1]; /* The id in hex, which is the name of the item. */
    char principal[KL_OBJECT_NAME_MAX + 1];
    char destination[KL_ARCHIVER_TEXT_MAX + 1];
    uint64_t created_ms, updated_ms;
};

struct kl_archivers {
    bool has_registry; /* The feature level allows registrations. Otherwise the list is empty. */
    size_t n;
    struct kl_archiver list[KL_ARCHIVERS_MAX];
};

/* Reads the archivers from a state of the metadata group. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_archivers_read(const struct kl_view *metadata,
                                             struct kl_archivers *out);
/* Returns the archiver with this id, or NULL. */
const struct kl_archiver *kl_archivers_find(const struct kl_archivers *archivers, uint64_t id);

#endif
