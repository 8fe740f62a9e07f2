/* Reports how current each archiver is, for the status, the metrics and kluis cluster check. */
#ifndef KL_HANDLERS_CLUSTER_ARCHIVE_STATUS_H
#define KL_HANDLERS_CLUSTER_ARCHIVE_STATUS_H

#include "server/handlers/backup/archivers.h"
#include "server/handlers/cluster/findings.h"
#include "server/handlers/node_view.h"

/* Reads the archivers from this node's replica of the metadata group. */
KL_MUST_USE enum kl_status kl_archivers_of_node(const struct kl_node_view *node,
                                                struct kl_archivers *out);
/* Returns a message in the arena, or NULL if the group has no archiver or the arena is full. */
Kluis__V1__GroupArchive *kl_archive_status_message(struct kl_arena *arena,
                                                   const struct kl_archivers *archivers,
                                                   struct kl_group *group);

/* The answer of one group's leader to Cluster.CheckNode. */
struct kl_group_answer {
    bool checked;
    const Kluis__V1__GroupArchive *archive; /* NULL if the group has no archiver. */
};

/* The state of an archiver, from the worst to the best. */
enum kl_archive_verdict {
    KL_ARCHIVE_ABSENT,
    KL_ARCHIVE_FAILING,
    KL_ARCHIVE_UNCHECKED, /* Some group was not checked, and the others are current. */
    KL_ARCHIVE_CURRENT,
};

/* Adds a finding `archive` for each archiver, and returns the state of the best one. `answers` is
 * indexed by group id. */
enum kl_archive_verdict kl_archive_status_judge(const struct kl_node_view *node,
                                                const struct kl_group_answer answers[KL_GROUPS_MAX],
                                                struct kl_finding_list *list);

#endif
