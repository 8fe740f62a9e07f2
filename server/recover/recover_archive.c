/* Implements recover_archive.h. */
#include "server/recover/recover_archive.h"

#include "common/os/datetime.h"
#include "server/handlers/backup/archivers.h"
#include "server/raft/log/archived.h"

#include <limits.h>
#include <stdio.h>

static enum kl_status read_archivers(void *archivers, const struct kl_view *metadata)
{
    return kl_archivers_read(metadata, archivers);
}

/* Finds an archiver that is not registered: below feature level 20, or if the store is behind its
 * log or unreadable. */
static bool has_heard_an_archiver(const char *data_dir, const struct kl_recover_report *own)
{
    for (size_t i = 0; i < own->groups_n; i++) {
        char dir[PATH_MAX];

        (void)snprintf(dir, sizeof dir, "%s/g%u", data_dir, (unsigned)own->groups[i].id);
        if (kl_archived_load(dir).progress.seen_ms != 0) {
            return true;
        }
    }
    return false;
}

bool kl_recover_print_archive(const char *data_dir, const struct kl_recover_report *own,
                              const struct kl_recover_verdict *verdicts)
{
    struct kl_archivers archivers = {};
    char dir[PATH_MAX], err[256];

    (void)snprintf(dir, sizeof dir, "%s/g0", data_dir);
    if (kl_offline_read(dir, read_archivers, &archivers, err, sizeof err) != KL_OK) {
        archivers.n = 0; /* An unreadable store must not prevent the recovery. */
    }
    if (archivers.n == 0 && !has_heard_an_archiver(data_dir, own)) {
        return false;
    }
    (void)printf(
        "\nthis cluster was archived, and the archive may hold newer writes than this node\n");
    for (const struct kl_archiver *a = archivers.list; a < archivers.list + archivers.n; a++) {
        (void)printf("  archiver: principal %s, destination %s\n", a->principal,
                     a->destination[0] == '\0' ? "not reported" : a->destination);
    }
    for (size_t i = 0; i < own->groups_n; i++) {
        const struct kl_recover_group *g = &own->groups[i];

        if (verdicts[i].what == KL_RECOVER_TAKE) {
            (void)printf("  group %u: this node's state reaches %s\n", (unsigned)g->id,
                         g->log.last_ms == 0 ? "no write" : kl_exact_time(g->log.last_ms).text);
        }
    }
    (void)printf("  compare: kluis archive list --from DESTINATION shows the archive's last time\n"
                 "  if that is later, and clients wrote in between, restore the archive instead:\n"
                 "        kluisd restore --config FILE --from DESTINATION (see its --help)\n");
    (void)fflush(stdout);
    return true;
}
