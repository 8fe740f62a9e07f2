/* Implements archive_report.h. */
#include "server/handlers/backup/archive_report.h"

#include "server/handlers/backup/archivers.h"
#include "server/handlers/items.h"
#include "server/identity/authority.h"

#include <stdio.h>

enum {
    /* Two processes can give one destination different names, which must not flood the log. */
    RENAME_MS = 600000,
    /* An archiver of release 0.19 was upgraded if it has stopped calling for STOPPED_MS, at most
     * OVERLAP_MS after its principal first called with a destination id. */
    STOPPED_MS = 5000,
    OVERLAP_MS = 60000,
};

/* Copies an archiver's text for terminals and pages. A bad text is repaired instead of refused,
 * because a refusal would stop the archive. */
static void copy_printable(const char *text, char out[KL_ARCHIVER_TEXT_MAX + 1])
{
    (void)snprintf(out, KL_ARCHIVER_TEXT_MAX + 1, "%s", text);
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)(*c >= ' ' && *c <= '~' ? *c : '?');
    }
}

/* Describes the caller as the archiver of a destination, whose id may be empty. */
static enum kl_status identify(const struct kl_call *call, struct kl_bytes destination_id,
                               struct kl_archiver *out)
{
    const Kluis__V1__ClusterArchiveReadRequest *req = (const void *)call->request;
    const char *name = call->who != NULL ? call->who->name : call->principal->name;
    char label[KL_OBJECT_NAME_MAX + 32];
    char uuid[KL_UUID_LEN + 1];
    uint8_t id[sizeof out->id];
    enum kl_status st;

    (void)snprintf(label, sizeof label, "archiver %s%s", call->who != NULL ? "" : KL_APPROVER_TOKEN,
                   call->who != NULL ? call->who->id : name);
    st = kl_uuid_derive(label, destination_id, uuid);
    if (st != KL_OK) {
        return st;
    }
    (void)snprintf(out->name, sizeof out->name, "%.4s%.12s", uuid, uuid + KL_UUID_LEN - 12);
    st = kl_hex_decode(out->name, id, sizeof id);
    if (st != KL_OK) {
        return st;
    }
    out->id = kl_get_be64(id);
    (void)snprintf(out->principal, sizeof out->principal, "%s", name);
    copy_printable(req->destination, out->destination);
    return KL_OK;
}

void kl_archive_report(struct kl_call *call, const struct kl_archive_segment *read,
                       const struct kl_archive_segment *stored)
{
    const Kluis__V1__ClusterArchiveReadRequest *req = (const void *)call->request;
    const struct kl_archiver *caller = call->state;
    struct kl_archive_progress progress = {.keep = read->through, .seen_ms = call->time_ms};
    char problem[KL_ARCHIVER_TEXT_MAX + 1];

    if (stored != NULL) {
        progress.keep = progress.stored = stored->through;
        progress.stored_ms = stored->cluster_ms;
    }
    copy_printable(req->problem, problem);
    kl_group_archive_report(call->group, &progress);
    kl_group_archiver_report(call->group, caller->id, &progress, problem);
}

/* ---- the registration ---- */

/* Returns the entry that the caller had before it was upgraded from release 0.19, or NULL. */
static const struct kl_archiver *find_predecessor(const struct kl_call *call,
                                                  const struct kl_archivers *archivers)
{
    const struct kl_archiver *caller = call->state;
    const struct kl_archiver *own = kl_archivers_find(archivers, caller->id);
    const struct kl_archiver *old;
    struct kl_archive_status status;
    struct kl_archiver unnamed;

    if (identify(call, kl_bytes_of(NULL, 0), &unnamed) != KL_OK) {
        return NULL;
    }
    old = kl_archivers_find(archivers, unnamed.id);
    if (old == NULL || old == own) {
        return NULL;
    }
    status = kl_group_archiver_status(call->group, old->id, old->created_ms);
    if (status.silent_ms < STOPPED_MS ||
        (own != NULL && own->created_ms + OVERLAP_MS + status.silent_ms < call->time_ms)) {
        return NULL;
    }
    return old;
}

static bool needs_item(const struct kl_call *call, const struct kl_archiver *own)
{
    const struct kl_archiver *caller = call->state;

    return own == NULL || (own->updated_ms + RENAME_MS < call->time_ms &&
                           (strcmp(own->principal, caller->principal) != 0 ||
                            strcmp(own->destination, caller->destination) != 0));
}

/* Answers even if the registration has failed, because a cluster that cannot write must still be
 * archived. The next call repeats it. */
static enum kl_status answer(struct kl_call *call, enum kl_status, struct kl_bytes,
                             struct kl_plan *plan)
{
    return kl_answer_ok(call, plan);
}

/* Plans a command if the registered archivers must change. Otherwise the plan stays the reply. */
static enum kl_status plan_registration(struct kl_call *call, struct kl_plan *plan)
{
    struct kl_archiver *caller = call->state;
    Kluis__Item__Archiver item = KLUIS__ITEM__ARCHIVER__INIT;
    const struct kl_archiver *own, *predecessor;
    struct kl_changes *changes = NULL;
    struct kl_archivers archivers;
    enum kl_status st = kl_archivers_read(&call->read->view, &archivers);

    if (st != KL_OK || !archivers.has_registry) {
        return st;
    }
    own = kl_archivers_find(&archivers, caller->id);
    predecessor = find_predecessor(call, &archivers);
    if (predecessor == NULL && !needs_item(call, own)) {
        return KL_OK;
    }
    if (predecessor == NULL && own == NULL && archivers.n == KL_ARCHIVERS_MAX) {
        static_assert(KL_ARCHIVERS_MAX == 8);
        return kl_call_field(call, KL_NOT_ALLOWED, "destination_id",
                             "limit of 8 archivers reached; find one that is no longer used with "
                             "kluis cluster check, and run kluis archive retire");
    }
    st = kl_call_changes(call, &changes);
    if (st != KL_OK) {
        return st;
    }
    if (predecessor != NULL) {
        st = kl_metadata_drop(call, changes, KL_ITEM_ARCHIVER, predecessor->name);
    }
    if (own != NULL || archivers.n < KL_ARCHIVERS_MAX) {
        item.principal = caller->principal;
        item.destination = caller->destination;
        kl_changes_set(changes, KL_ITEM_ARCHIVER, caller->name, &item.base);
    }
    return st == KL_OK ? kl_propose_changes(call, changes, true, answer, plan) : st;
}

enum kl_status kl_plan_archiver_call(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterArchiveReadRequest *req = (const void *)call->request;
    enum kl_status st;

    if (req->destination_id.len != 0 && req->destination_id.len != KL_ID_LEN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "destination_id",
                             "the id of a destination must have 16 bytes");
    }
    call->state = kl_arena_alloc(call->arena, sizeof(struct kl_archiver));
    if (call->state == NULL) {
        return KL_NO_MEMORY;
    }
    st = identify(call, kl_pb_view(req->destination_id), call->state);
    if (st != KL_OK) {
        return st;
    }
    st = kl_plan_cluster_archive_read(call, plan);
    return st == KL_OK && kl_group_id(call->group) == 0 ? plan_registration(call, plan) : st;
}
