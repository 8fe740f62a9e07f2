/*
 * Implements Backups.RestoreObject, which restores one object from the backup of a whole vault. It
 * converts the object's pieces into the backup of a single object, and passes that blob to the
 * ordinary restore (objects/backup.c). The blob has the time and the vault of the original backup,
 * so the same revocations apply to it. It lacks the vault's settings, so it never leaves the node.
 *
 * Each part is authenticated together with its position, so the other parts are not needed.
 */
#include "server/handlers/backup/revocations.h"
#include "server/handlers/certificates/authority.h"

#include <stdio.h>
#include <strings.h>

struct extraction {
    struct kl_call *call;
    const Kluis__V1__BackupRestoreObjectRequest *request;
    Kluis__V1__BackupRestoreObjectResponse *response;
    Kluis__Store__VaultRecord *target;
    struct kl_archive *archive;
    bool admitted;                 /* The target has the protection of the backed-up vault. */
    bool same_vault;               /* The target is the backed-up vault itself. */
    struct kl_blob_writer *writer; /* NULL until the object is found. */
    bool complete;                 /* The piece after the object's last version has been read. */
};

typedef enum kl_status (*piece_fn)(struct extraction *x, const Kluis__Archive__Piece *piece);

static enum kl_status take_settings(struct extraction *x, const Kluis__Archive__Piece *piece)
{
    const Kluis__Store__VaultRecord *source =
        piece->what_case == KLUIS__ARCHIVE__PIECE__WHAT_VAULT ? piece->vault->settings : NULL;
    enum kl_status st;

    if (source == NULL) {
        return KL_OK;
    }
    x->same_vault = kl_restore_is_original(source, x->target);
    if (x->request->name_from_backup && !x->same_vault &&
        !kl_bytes_eq(kl_pb_view(x->target->restored_from),
                     kl_bytes_of(kl_archive_head(x->archive)->id, KL_ID_LEN))) {
        return kl_restore_refuse_namesake(x->call, x->target);
    }
    st = kl_restore_check_protection(x->call, source, x->target, false);
    x->admitted = st == KL_OK;
    return st;
}

/* Checks that the cluster can store a version or an object's policies, which may come from a later
 * release. Either may be NULL. A proposal checks this too, but check_only makes none. */
static enum kl_status check_level(struct kl_call *call, Kluis__Store__VersionMeta *meta,
                                  const Kluis__Store__ObjectRecord *policies)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectSet op = KLUIS__LOG__OBJECT_SET__INIT;
    Kluis__Store__VersionRecord version = KLUIS__STORE__VERSION_RECORD__INIT;

    version.meta = meta;
    op.version = &version;
    op.lifetime = policies == NULL ? NULL : policies->lifetime;
    op.certificate = policies == NULL ? NULL : policies->certificate;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_SET;
    command.object_set = &op;
    return kl_call_may_propose(call, &command);
}

static enum kl_status put_policies(struct extraction *x, const Kluis__Store__ObjectRecord *record)
{
    Kluis__Store__ObjectRecord policies = KLUIS__STORE__OBJECT_RECORD__INIT;
    struct kl_bytes packed = {NULL, 0};
    enum kl_status st;

    policies.lifetime = record->lifetime;
    policies.certificate = record->certificate;
    /* Only the original vault knows which keys were revoked as compromised. */
    if (!x->same_vault && policies.certificate != NULL && policies.certificate->reuse_key) {
        policies.certificate->reuse_key = false;
        x->response->key_reuse_disabled = true;
    }
    st = check_level(x->call, NULL, &policies);
    st = st == KL_OK ? kl_arena_pack(x->call->arena, &policies.base, &packed) : st;
    return st == KL_OK ? kl_blob_writer_policies(x->writer, packed) : st;
}

static enum kl_status begin_blob(struct extraction *x, const Kluis__Archive__Object *object)
{
    const struct kl_archive_head *from = kl_archive_head(x->archive);
    const Kluis__Store__ObjectRecord *record = object->record;
    struct kl_blob_head head = {.kind = object->kind,
                                .format = object->kind == KL_KIND_SECRET ? KL_BLOB_PLAIN
                                                                         : KL_BLOB_WITH_POLICIES,
                                .applied_index = from->index,
                                .cluster_tag = from->cluster_tag,
                                .vault_tag = kl_vault_tag(from->vault)};
    enum kl_status st;

    if (record == NULL || record->current_version.len != KL_ID_LEN) {
        return kl_call_field(x->call, KL_BLOB_MALFORMED, "parts",
                             "the object in the backup has no valid record");
    }
    if (kl_is_ca(record)) {
        return kl_call_field(x->call, KL_NOT_ALLOWED, "name",
                             "a CA cannot be restored alone, because it would lose its "
                             "revocations; restore the whole vault");
    }
    if (record->pending) {
        return kl_call_field(x->call, KL_NOT_ALLOWED, "name",
                             "a certificate that waits to be signed cannot be restored alone; "
                             "restore the whole vault");
    }
    head.version_count = (uint32_t)record->version_count;
    head.created_ms = record->created_ms;
    /* Revocations judge a deleted object by the time of its deletion, which a blob cannot hold. */
    head.written_ms = record->deleted_ms != 0 ? record->deleted_ms : from->time_ms;
    memcpy(head.current_version, record->current_version.data, KL_ID_LEN);
    (void)snprintf(head.geography, sizeof head.geography, "%s", from->geography);
    (void)snprintf(head.subscription, sizeof head.subscription, "%s", from->subscription);
    (void)snprintf(head.name, sizeof head.name, "%s", object->name);
    x->response->was_deleted = record->deleted_ms != 0;
    st = kl_blob_writer_new(x->call->keyring, &head, &x->writer);
    return st == KL_OK && object->kind != KL_KIND_SECRET ? put_policies(x, record) : st;
}

static enum kl_status take_version(struct extraction *x, const Kluis__Archive__Version *version)
{
    const struct kl_blob_version copy = {version->meta, kl_pb_view(version->payload)};
    enum kl_status st;

    /* The restore of an object could only bring a deleted version back as a live one. */
    if (version->deleted_ms != 0) {
        x->response->deleted_versions++;
        return KL_OK;
    }
    x->response->versions++;
    st = version->meta == NULL ? KL_BLOB_MALFORMED : check_level(x->call, version->meta, NULL);
    return st == KL_OK ? kl_blob_writer_add(x->writer, &copy) : st;
}

static enum kl_status take_content(struct extraction *x, const Kluis__Archive__Piece *piece)
{
    if (x->writer != NULL) {
        x->complete = piece->what_case != KLUIS__ARCHIVE__PIECE__WHAT_VERSION;
        return x->complete ? KL_OK : take_version(x, piece->version);
    }
    return piece->what_case == KLUIS__ARCHIVE__PIECE__WHAT_OBJECT &&
                   piece->object->kind == kl_kind_of(x->call)->number &&
                   strcasecmp(piece->object->name, x->request->name) == 0
               ? begin_blob(x, piece->object)
               : KL_OK;
}

/* Decrypts consecutive parts and passes their pieces to `take`, until the object is complete. */
static enum kl_status read_parts(struct extraction *x, const char *field, struct kl_bytes parts,
                                 struct kl_archive_place place, piece_fn take)
{
    enum kl_status st = KL_OK;

    while (st == KL_OK && parts.len != 0 && !x->complete) {
        const size_t len = parts.len < KL_ARCHIVE_PART_HEAD ? 0 : kl_archive_part_len(parts.ptr);
        struct kl_buf plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
        struct kl_pieces pieces = {.n = 0};
        bool last = false;

        if (len == 0 || len > parts.len) {
            return kl_call_field(x->call, KL_BLOB_TRUNCATED, field, "a part is incomplete");
        }
        st = kl_archive_get(x->archive, &place, kl_bytes_of(parts.ptr, len), &plain, &last);
        st = st == KL_OK ? kl_pieces_read(kl_buf_bytes(&plain), &pieces) : st;
        if (st != KL_OK && st != KL_NO_MEMORY) {
            st = kl_call_field(x->call, st, field, kl_status_info(st)->text);
        }
        for (size_t i = 0; st == KL_OK && i < pieces.n && !x->complete; i++) {
            st = take(x, pieces.list[i]);
        }
        kl_pieces_free(&pieces);
        kl_buf_wipe(&plain);
        parts = kl_bytes_of(parts.ptr + len, parts.len - len);
        st = st == KL_OK ? kl_call_awaited(x->call) : st;
    }
    return st;
}

static enum kl_status extract(struct extraction *x, struct kl_buf *blob)
{
    const Kluis__V1__BackupRestoreObjectRequest *req = x->request;
    struct kl_archive_place place = {.number = 0};
    enum kl_status st;

    memcpy(place.before, req->head.data + req->head.len - sizeof place.before, sizeof place.before);
    st = read_parts(x, "first_part", kl_pb_view(req->first_part), place, take_settings);
    if (st == KL_OK && !x->admitted) {
        return kl_call_field(x->call, KL_BLOB_MALFORMED, "first_part",
                             "the vault's settings are missing from the backup");
    }
    place.number = req->number;
    memcpy(place.before, req->before.data, sizeof place.before);
    st = st == KL_OK ? read_parts(x, "parts", kl_pb_view(req->parts), place, take_content) : st;
    if (st == KL_OK && !x->complete) {
        return kl_call_field(x->call, KL_INVALID_ARGUMENT, "parts",
                             "the parts must hold the object, all its versions and the record "
                             "that follows them");
    }
    return st == KL_OK ? kl_blob_writer_finish(x->writer, blob) : st;
}

static enum kl_status check_request(struct kl_call *call,
                                    const Kluis__V1__BackupRestoreObjectRequest *req)
{
    enum kl_status st;

    /* This comes first, because it also answers the call of server/rpc/permission_check.h. */
    if (req->head.len != KL_ARCHIVE_HEAD_LEN) {
        return kl_call_field(call, KL_BLOB_MALFORMED, "head", "the header must be 240 bytes");
    }
    st = kl_field_object(call, req->vault, req->name);
    if (st == KL_OK && strcmp(req->kind, kl_kind_of(call)->name) != 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "kind",
                             "the kind must be secret, key or certificate");
    }
    if (st == KL_OK && req->before.len != KL_ARCHIVE_TAG_LEN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "before",
                             "the tag that precedes the parts must be 16 bytes");
    }
    return st;
}

enum kl_status kl_plan_backup_restore_object(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupRestoreObjectRequest *req = (const void *)call->request;
    struct extraction x = {.call = call, .request = req, .response = kl_response(call)};
    struct kl_buf blob = KL_BUF(KL_BLOB_MAX);
    enum kl_status st = x.response == NULL ? KL_NO_MEMORY : check_request(call, req);

    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &x.target) : st;
    st = st == KL_OK ? kl_backup_open(call, req->head, kl_call_placement(call).geography,
                                      x.target->subscription, &x.archive)
                     : st;
    /* This covers the blob. The restore charges for its reader, which replaces the writer. */
    st = st == KL_OK ? call->charge(call, req->parts.len) : st;
    st = st == KL_OK ? extract(&x, &blob) : st;
    kl_blob_writer_free(x.writer);
    kl_archive_free(x.archive);
    if (st == KL_OK) {
        const Kluis__V1__SecretRestoreRequest restore = {.vault = req->vault,
                                                         .blob = kl_pb_data(kl_buf_bytes(&blob))};

        st = kl_object_restore(call, &restore, req->check_only, plan);
    }
    if (strcmp(call->field, "blob") == 0) {
        (void)snprintf(call->field, sizeof call->field, "name"); /* This request has no blob. */
    }
    kl_buf_wipe(&blob);
    return st;
}
