/* Implements archivers.h and Cluster.ArchiveRetire. */
#include "server/handlers/backup/archivers.h"

#include "server/handlers/items.h"

#include <stdio.h>

static bool add_archiver(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__Archiver *item = value;
    struct kl_archivers *archivers = arg;
    struct kl_archiver *a = &archivers->list[archivers->n];
    uint8_t id[sizeof a->id];

    if (kl_hex_decode(record->name, id, sizeof id) != KL_OK) {
        return true;
    }
    *a = (struct kl_archiver){
        .id = kl_get_be64(id), .created_ms = record->created_ms, .updated_ms = record->updated_ms};
    kl_hex_encode(id, sizeof id, a->name);
    (void)snprintf(a->principal, sizeof a->principal, "%s", item->principal);
    (void)snprintf(a->destination, sizeof a->destination, "%s", item->destination);
    return ++archivers->n < KL_ARCHIVERS_MAX;
}

enum kl_status kl_archivers_read(const struct kl_view *metadata, struct kl_archivers *out)
{
    uint32_t level = KL_LEVEL_1;
    const enum kl_status st = kl_core_level(metadata, &level);

    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    out->has_registry = level >= KL_LEVEL_20;
    out->n = 0;
    return kl_item_scan(metadata, kl_metadata_id(), KL_ITEM_ARCHIVER, "", add_archiver, out);
}

const struct kl_archiver *kl_archivers_find(const struct kl_archivers *archivers, uint64_t id)
{
    for (size_t i = 0; i < archivers->n; i++) {
        if (archivers->list[i].id == id) {
            return &archivers->list[i];
        }
    }
    return NULL;
}

enum kl_status kl_plan_cluster_archive_retire(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterArchiveRetireRequest *req = (const void *)call->request;
    Kluis__V1__ClusterArchiveRetireResponse *r = kl_response(call);
    const Kluis__Item__Archiver *item;
    struct kl_metadata_entry entry;
    uint8_t id[sizeof(uint64_t)];
    char name[2 * sizeof id + 1];
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_call_needs_level(call, KL_LEVEL_20);

    if (st != KL_OK) {
        return st;
    }
    if (kl_hex_decode(req->id, id, sizeof id) != KL_OK) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "id",
            "the id of an archiver has 16 hex digits; kluis cluster check prints it");
    }
    kl_hex_encode(id, sizeof id, name);
    (void)snprintf(call->subject, sizeof call->subject, "archiver %s", name);
    st = kl_read_metadata(call, KL_ITEM_ARCHIVER, name, &entry);
    if (st != KL_OK) {
        return st;
    }
    if (entry.record == NULL) {
        return kl_plan_gone(
            call, "id", "the cluster has no archiver with this id; kluis cluster check lists them",
            plan);
    }
    item = entry.value;
    r->principal = item->principal;
    r->destination = item->destination;
    return kl_plan_metadata_delete(call, entry.record, plan);
}
