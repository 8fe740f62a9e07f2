/*
 * Implements Backups.Check, which verifies a backup and lists its content without restoring it. A
 * call checks one part of a vault backup, or the backup of a single object. Values are decrypted
 * and then discarded.
 */
#include "server/handlers/backup/backups.h"

#include "server/auth/roles.h"

#include "server/core/records/store_keys.h"
#include "server/handlers/backup/recovery.h"
#include "server/handlers/backup/revocations.h"

enum kl_status kl_realm_of_backup_check(struct kl_call *call, struct kl_realm *out)
{
    const Kluis__V1__BackupCheckRequest *req = (const void *)call->request;
    const bool one = req->blob.len != 0;
    struct kl_archive_head archive = {.index = 0};
    struct kl_blob_head blob = {.kind = 0};
    enum kl_status st = one ? kl_blob_peek(kl_pb_view(req->blob), &blob)
                            : kl_archive_peek(kl_pb_view(req->head), &archive);

    if (st != KL_OK) {
        return kl_call_field(call, st, one ? "blob" : "head", kl_status_info(st)->text);
    }
    out->depth = KL_AT_SUBSCRIPTION;
    kl_name_fold(one ? blob.subscription : archive.subscription, out->subscription,
                 sizeof out->subscription);
    return KL_OK;
}

static enum kl_status add_object(struct kl_call *call, uint32_t kind, const char *name,
                                 uint64_t versions, uint64_t deleted_ms, uint64_t purge_ms,
                                 const char *revocation)
{
    Kluis__V1__BackupCheckResponse *r = (void *)call->response;
    Kluis__V1__BackupObject *o =
        kl_arena_message(call->arena, &kluis__v1__backup_object__descriptor);

    if (o == NULL) {
        return KL_NO_MEMORY;
    }
    r->objects[r->n_objects++] = o;
    o->kind = kl_arena_text(call->arena, kl_kind_name(kind));
    o->name = kl_arena_text(call->arena, name);
    o->version_count = versions;
    o->deleted_ms = deleted_ms;
    o->scheduled_purge_ms = purge_ms;
    o->revocation = kl_arena_text(call->arena, revocation);
    return KL_OK;
}

static enum kl_status add_archived(struct kl_call *call, const struct kl_archive *archive,
                                   const Kluis__Archive__Object *o)
{
    char revocation[KL_UUID_LEN + 1];
    enum kl_status st;

    if (o->record == NULL) {
        return kl_call_field(call, KL_BLOB_MALFORMED, "part",
                             "an object in the backup has no record");
    }
    st = kl_archive_revocation(call, archive, o, revocation);
    return st == KL_OK ? add_object(call, o->kind, o->name, o->record->version_count,
                                    o->record->deleted_ms, o->record->purge_ms, revocation)
                       : st;
}

static enum kl_status add_piece(struct kl_call *call, Kluis__V1__BackupCheckResponse *r,
                                const struct kl_archive *archive,
                                const Kluis__Archive__Piece *piece)
{
    switch (piece->what_case) {
    case KLUIS__ARCHIVE__PIECE__WHAT_VAULT:
        if (piece->vault->settings == NULL) {
            return kl_call_field(call, KL_BLOB_MALFORMED, "part",
                                 "the vault's settings are missing from the backup");
        }
        r->index = piece->vault->index;
        r->time_ms = piece->vault->time_ms;
        return kl_vault_message(call->arena, piece->vault->settings, &r->vault);
    case KLUIS__ARCHIVE__PIECE__WHAT_OBJECT:
        return add_archived(call, archive, piece->object);
    case KLUIS__ARCHIVE__PIECE__WHAT_VERSION:
        r->versions++;
        return KL_OK;
    case KLUIS__ARCHIVE__PIECE__WHAT_ITEM:
        if (piece->item->record != NULL && piece->item->record->kind == KL_ITEM_REQUEST) {
            r->requests[r->n_requests++] = kl_arena_text(call->arena, piece->item->record->name);
        }
        return KL_OK;
    default:
        return KL_OK;
    }
}

static enum kl_status check_part(struct kl_call *call, const Kluis__V1__BackupCheckRequest *req,
                                 Kluis__V1__BackupCheckResponse *r)
{
    struct kl_archive_place place = {.number = req->number};
    struct kl_buf plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    struct kl_pieces pieces = {.n = 0};
    struct kl_archive *archive = NULL;
    bool last = false;
    enum kl_status st = kl_backup_open(call, req->head, NULL, NULL, &archive);

    if (st == KL_OK && req->before.len != sizeof place.before) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "before",
                           "the tag that precedes the part must be 16 bytes");
    }
    if (st == KL_OK) {
        memcpy(place.before, req->before.data, sizeof place.before);
        st = kl_archive_get(archive, &place, kl_pb_view(req->part), &plain, &last);
        st = st == KL_OK || st == KL_NO_MEMORY
                 ? st
                 : kl_call_field(call, st, "part", kl_status_info(st)->text);
    }
    st = st == KL_OK ? kl_pieces_read(kl_buf_bytes(&plain), &pieces) : st;
    if (st == KL_OK) {
        r->objects = kl_arena_array(call->arena, pieces.n, sizeof *r->objects);
        r->requests = kl_arena_array(call->arena, pieces.n, sizeof *r->requests);
        st = r->objects == NULL || r->requests == NULL ? KL_NO_MEMORY : KL_OK;
    }
    for (size_t i = 0; st == KL_OK && i < pieces.n; i++) {
        st = add_piece(call, r, archive, pieces.list[i]);
    }
    r->last = last;
    kl_pieces_free(&pieces);
    kl_archive_free(archive);
    kl_buf_wipe(&plain);
    return st;
}

static enum kl_status check_blob(struct kl_call *call, const Kluis__V1__BackupCheckRequest *req,
                                 Kluis__V1__BackupCheckResponse *r)
{
    struct kl_blob_reader *reader = NULL;
    struct kl_blob_head head;
    char revocation[KL_UUID_LEN + 1];
    enum kl_status st = kl_blob_peek(kl_pb_view(req->blob), &head);

    /* Charge the memory budget for the reader's copy of the blob. */
    st = st == KL_OK ? call->charge(call, req->blob.len) : st;
    st = st == KL_OK ? kl_blob_reader_new(call->keyring, kl_pb_view(req->blob), head.geography,
                                          head.subscription, head.kind, &reader)
                     : st;
    kl_blob_reader_free(reader);
    if (st != KL_OK) {
        return st == KL_NO_MEMORY || st == KL_EXHAUSTED
                   ? st
                   : kl_call_field(call, st, "blob", kl_backup_refusal(st));
    }
    r->objects = kl_arena_alloc(call->arena, sizeof *r->objects);
    r->last = true;
    r->versions = head.version_count;
    r->index = head.applied_index;
    r->time_ms = head.created_ms;
    st = r->objects == NULL ? KL_NO_MEMORY : kl_blob_revocation(call, &head, revocation);
    return st == KL_OK
               ? add_object(call, head.kind, head.name, head.version_count, 0, 0, revocation)
               : st;
}

enum kl_status kl_plan_backup_check(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupCheckRequest *req = (const void *)call->request;
    Kluis__V1__BackupCheckResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    return r == NULL            ? KL_NO_MEMORY
           : req->blob.len != 0 ? check_blob(call, req, r)
                                : check_part(call, req, r);
}
