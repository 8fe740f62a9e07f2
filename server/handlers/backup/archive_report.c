/* Implements archive_report.h. */
#include "server/handlers/backup/archive_report.h"

void kl_archive_report(struct kl_call *call, const struct kl_archive_segment *read,
                       const struct kl_archive_segment *stored)
{
    struct kl_archive_progress progress = {.keep = read->through, .seen_ms = call->time_ms};

    if (stored != NULL) {
        progress.keep = progress.stored = stored->through;
        progress.stored_ms = stored->cluster_ms;
    }
    kl_group_archive_report(call->group, &progress);
}
