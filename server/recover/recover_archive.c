/* Implements recover_archive.h. */
#include "server/recover/recover_archive.h"

#include "common/alloc.h"
#include "common/os/datetime.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"

#include "item.pb-c.h"

#include <limits.h>
#include <stdio.h>

static void announce(bool *archived)
{
    if (!*archived) {
        (void)printf("\nthis cluster was archived, and the archive may hold newer writes\n");
    }
    *archived = true;
}

static bool print_archiver(void *archived, const Kluis__Store__ItemRecord *record)
{
    Kluis__Item__Archiver *a =
        kluis__item__archiver__unpack(&kl_pb_allocator, record->value.len, record->value.data);

    announce(archived);
    if (a != NULL) {
        (void)printf("  archiver: principal %s, destination %s\n", a->principal,
                     a->destination[0] == '\0' ? "not reported" : a->destination);
    }
    kl_pb_wipe_free((ProtobufCMessage *)a, &kl_pb_allocator);
    return true;
}

static enum kl_status print_archivers(void *archived, const struct kl_view *metadata)
{
    return kl_core_items(metadata, kl_metadata_id(), KL_ITEM_ARCHIVER, "", print_archiver,
                         archived);
}

bool kl_recover_print_archive(const char *data_dir, const struct kl_recover_report *own,
                              const struct kl_recover_verdict *verdicts)
{
    char dir[PATH_MAX], err[256];
    bool archived = false;

    /* The logs also know an archiver that is not registered: below feature level 20, or if the
     * store is behind or unreadable. */
    for (size_t i = 0; i < own->groups_n; i++) {
        if (own->groups[i].log.archived) {
            announce(&archived);
        }
    }
    (void)snprintf(dir, sizeof dir, "%s/g0", data_dir);
    if (kl_offline_read(dir, print_archivers, &archived, err, sizeof err) != KL_OK && archived) {
        (void)printf("  the archivers cannot be named: %s\n", err);
    }
    if (!archived) {
        return false;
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
