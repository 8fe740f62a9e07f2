/* Takes note of what an archiver reports in Cluster.ArchiveRead, and registers it (archivers.h). */
#ifndef KL_HANDLERS_BACKUP_ARCHIVE_REPORT_H
#define KL_HANDLERS_BACKUP_ARCHIVE_REPORT_H

#include "common/formats/archive_segment.h"
#include "server/handlers/parts.h"

/* Answers the read (archive.c). The method's handler calls it, and then registers the caller. */
enum kl_status kl_plan_cluster_archive_read(struct kl_call *call, struct kl_plan *plan);
/* `read` is the caller's position in the group's log, and `stored` that of its destination, or NULL. */
void kl_archive_report(struct kl_call *call, const struct kl_archive_segment *read,
                       const struct kl_archive_segment *stored);

#endif
