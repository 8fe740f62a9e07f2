/* Reports how current the archive is, for the cluster's status and for kluis cluster check. */
#ifndef KL_HANDLERS_CLUSTER_ARCHIVE_STATUS_H
#define KL_HANDLERS_CLUSTER_ARCHIVE_STATUS_H

#include "server/handlers/cluster/findings.h"
#include "server/handlers/node_view.h"

/* Returns a message in the arena, or NULL if the group has no archiver or the arena is full. */
Kluis__V1__GroupArchive *kl_archive_status_message(struct kl_arena *arena, struct kl_group *group);

/* The answer of one group's leader to Cluster.CheckNode. */
struct kl_group_answer {
    bool checked;
    const Kluis__V1__GroupArchive *archive; /* NULL if the group has no archiver. */
};

enum kl_archive_verdict {
    KL_ARCHIVE_ABSENT,    /* No checked group has an archiver. */
    KL_ARCHIVE_UNCHECKED, /* Some group was not checked, and the others are current. */
    KL_ARCHIVE_FAILING,
    KL_ARCHIVE_CURRENT,
};

/* Adds the finding `archive`, unless the archive is absent. `answers` is indexed by group id. */
enum kl_archive_verdict kl_archive_status_judge(const struct kl_node_layout *layout,
                                                const struct kl_group_answer answers[KL_GROUPS_MAX],
                                                struct kl_finding_list *list);

#endif
