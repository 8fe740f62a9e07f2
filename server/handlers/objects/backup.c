/*
 * Backs up and restores a single secret, key or certificate.
 * A backup decrypts all versions from one snapshot and writes them into a blob
 * (server/crypto/backup/blob.h). Its memory counts against the node's budget for calls, and only
 * one backup runs at a time.
 * A restore authenticates the whole blob and encrypts every version under a new object key. It
 * proposes the versions in stages of bounded size under a new object id, where clients cannot see
 * them. A final command, the only one with the request id, makes the object visible with all its
 * versions at once. The stages of an unfinished restore are garbage-collected.
 */
#include "server/handlers/backup/origin.h"
#include "server/handlers/backup/recovery.h"
#include "server/handlers/backup/revocations.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl_inherit.h"
#include "server/handlers/certificates/restored_keys.h"

#include <assert.h>
#include <stdio.h>

enum {
    STAGE_VERSIONS_MAX = 512, /* The maximum number of versions in one RestoreStage command. */
    /* An upper bound in bytes for the tags, content type and dates of one version. */
    VERSION_META_MAX = 64u << 10,
    VERSION_SIZE_MIN = 64, /* The size in bytes of the smallest version in a blob. */
    COPIES = 2, /* A backup is in memory twice: in the writer and as the finished blob. */
};

/* ---- backup ---- */

struct backup {
    struct kl_call *call;
    const Kluis__Store__VaultRecord *vault;
    const Kluis__Store__ObjectRecord *object;
    struct kl_blob_writer *writer;
    struct kl_buf plain;
    size_t bytes;
    uint32_t n;
    enum kl_status st;
};

static bool add_to_backup(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct backup *b = arg;
    struct kl_blob_version v;

    b->st = version->meta == NULL ? KL_CORRUPT : kl_call_awaited(b->call);
    if (b->st != KL_OK) {
        return false;
    }
    kl_buf_clear(&b->plain);
    b->st = kl_object_open(b->call, b->vault, b->object, version, &b->plain);
    if (b->st != KL_OK) {
        return false;
    }
    b->bytes += b->plain.len;
    if (b->bytes > KL_BLOB_MAX) {
        b->st = KL_TOO_LARGE;
        return false;
    }
    b->st = b->call->charge(b->call, COPIES * (b->plain.len + VERSION_SIZE_MIN));
    if (b->st != KL_OK) {
        return false;
    }
    v = (struct kl_blob_version){.meta = version->meta, .payload = kl_buf_bytes(&b->plain)};
    b->st = kl_blob_writer_add(b->writer, &v);
    b->n += b->st == KL_OK;
    return b->st == KL_OK;
}

static enum kl_status fill_head(struct kl_call *call, const char *name, const struct backup *b,
                                struct kl_blob_head *head)
{
    *head = (struct kl_blob_head){
        .kind = kl_kind_of(call)->number,
        .applied_index = call->read->applied,
        .created_ms = b->object->created_ms,
        .written_ms = call->time_ms,
        .vault_tag = kl_vault_tag(b->vault->name),
        .version_count = (uint32_t)b->object->version_count,
        .format =
            kl_kind_of(call)->number == KL_KIND_SECRET ? KL_BLOB_PLAIN : KL_BLOB_WITH_POLICIES,
    };
    if (b->object->version_count > KL_VERSIONS_MAX || b->object->current_version.len != KL_ID_LEN ||
        strlen(b->vault->subscription) >= sizeof head->subscription) {
        return KL_CORRUPT;
    }
    (void)snprintf(head->geography, sizeof head->geography, "%s",
                   kl_call_placement(call).geography);
    (void)snprintf(head->subscription, sizeof head->subscription, "%s", b->vault->subscription);
    (void)snprintf(head->name, sizeof head->name, "%s", name);
    memcpy(head->current_version, b->object->current_version.data, KL_ID_LEN);
    return kl_cluster_tag(call->node, &head->cluster_tag);
}

/* Writes the object's lifetime policy and certificate policy into the blob. */
static enum kl_status write_policies(struct backup *b)
{
    Kluis__Store__ObjectRecord policies = KLUIS__STORE__OBJECT_RECORD__INIT;
    struct kl_bytes packed;
    enum kl_status st;

    if (kl_kind_of(b->call)->number == KL_KIND_SECRET) {
        return KL_OK; /* Secrets use blob format 1, which has no policies. */
    }
    policies.lifetime = b->object->lifetime;
    policies.certificate = b->object->certificate;
    st = kl_arena_pack(b->call->arena, &policies.base, &packed);
    return st == KL_OK ? kl_blob_writer_policies(b->writer, packed) : st;
}

/* Checks the backup key, and adds it to the blob and, in the recovery file, to the response. */
static enum kl_status add_backup_key(struct kl_call *call, struct kl_blob_head *head,
                                     Kluis__V1__SecretBackupResponse *r)
{
    Kluis__V1__RecoveryExportResponse export = KLUIS__V1__RECOVERY_EXPORT_RESPONSE__INIT;
    enum kl_status st = kl_backup_key_check(call, &export);

    if (st == KL_OK) {
        st = kl_backup_key_to_carry(call, &head->carried_key);
    }
    r->recovery_file = export.file;
    r->key_saved = export.saved || head->carried_key != NULL;
    return st;
}

static enum kl_status write_blob(struct kl_call *call, const char *name, struct backup *b)
{
    Kluis__V1__SecretBackupResponse *r = kl_response(call);
    struct kl_buf blob = KL_BUF(KL_BLOB_MAX);
    struct kl_blob_head head;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : fill_head(call, name, b, &head);

    if (st == KL_OK) {
        st = add_backup_key(call, &head, r);
    }
    if (st == KL_OK) {
        st = kl_blob_writer_new(call->keyring, &head, &b->writer);
    }
    st = st == KL_OK ? write_policies(b) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_core_versions(&call->read->view, kl_pb_view(b->object->object_id), kl_bytes_of(NULL, 0),
                          add_to_backup, b);
    if (st == KL_OK) {
        st = b->st;
    }
    if (st == KL_OK && b->n != b->object->version_count) {
        st = KL_CORRUPT;
    }
    if (st == KL_OK) {
        st = kl_blob_writer_finish(b->writer, &blob);
    }
    if (st == KL_OK) {
        r->version_count = b->n;
        r->blob = kl_arena_take(call->arena, &blob);
    } else if (st == KL_TOO_LARGE) {
        st = kl_object_refuse(
            call, st, "name",
            "a backup holds at most 64 MiB, and the versions of this %s exceed that",
            kl_kind_of(call)->name);
    }
    kl_buf_wipe(&blob);
    return st;
}

/* Reports a signing request whose private key is in no version, and therefore not in the blob. */
static enum kl_status note_request(struct kl_call *call, const struct backup *b, const char *name)
{
    Kluis__V1__CertificateBackupResponse *r = (void *)call->response;
    Kluis__Item__CertificateRequest *request = NULL;
    Kluis__Store__VersionRecord *current = NULL;
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st = kl_core_item(&call->read->view, call->arena, kl_pb_view(b->vault->vault_id),
                                     KL_ITEM_REQUEST, name, &item);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = kl_item_unpack(call->arena, item, &request);
    st = st == KL_OK ? kl_object_version(call, b->object, NULL, &current) : st;
    r->request_left_out =
        st == KL_OK && request->key != NULL &&
        (current->meta->key == NULL || !kl_key_part_eq(request->key, current->meta->key));
    return st;
}

enum kl_status kl_plan_object_backup(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretBackupRequest *req = (const void *)call->request;
    struct kl_object_records found;
    struct backup b = {.call = call, .plain = KL_BUF(KL_PAYLOAD_MAX), .st = KL_OK};
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_LIVE, &found) : st;
    st = st == KL_OK ? kl_object_own(call, found.object) : st;
    /* The caller could restore a CA into another vault, and sign any name with it there. */
    st = st == KL_OK && kl_is_ca(found.object) ? kl_ca_permitted(call, found.vault, req->name) : st;
    if (st != KL_OK) {
        return st;
    }
    b.vault = found.vault;
    b.object = found.object;
    st = write_blob(call, kl_object_name(b.object, req->name), &b);
    kl_blob_writer_free(b.writer);
    kl_buf_wipe(&b.plain);
    return st == KL_OK && kl_kind_of(call)->number == KL_KIND_CERTIFICATE
               ? note_request(call, &b, req->name)
               : st;
}

/* ---- restore ---- */

struct restore {
    struct kl_blob_reader *reader;
    const struct kl_blob_head *head;
    Kluis__Store__VaultRecord *vault;
    uint8_t object_id[KL_ID_LEN];
    struct kl_buf wrapped_key;
    struct kl_version_order *order;       /* The order of the blob's versions. */
    Kluis__Store__ObjectRecord *policies; /* The policies from the blob, or NULL if it has none. */
    /* From kl_restore_fence(); lets the commit detect a revocation made during the restore. */
    uint64_t fence;
    struct kl_inheritance *inheritance; /* NULL unless the object is a CA. */
    struct kl_known_crls *crls; /* Those of the vault, if the versions are checked against them. */
    uint32_t staged;
    bool responds; /* The response is that of the kind's own Restore method. */
    bool current;  /* The blob's current version has been staged. */
    bool ended;    /* The blob reader has returned its last version. */
};

static void restore_release(void *arg)
{
    struct restore *state = arg;

    kl_blob_reader_free(state->reader);
    kl_buf_wipe(&state->wrapped_key);
}

static enum kl_status restore_done(struct kl_call *call, enum kl_status status,
                                   struct kl_bytes packed, struct kl_plan *plan)
{
    const struct restore *state = call->state;
    Kluis__V1__SecretRestoreResponse *r = kl_response(call);
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_result_open(call, status, packed, &result);

    /* KL_CHANGED occurs, for example, if the vault key was rotated during the restore. */
    plan->step = st == KL_CHANGED ? KL_STEP_AGAIN : KL_STEP_REPLY;
    if (st != KL_OK || !state->responds) {
        return st == KL_CHANGED ? KL_OK : st;
    }
    r->version_count = result->count;
    st = kl_object_respond(call, state->vault, state->head->name, result->version, result->object);
    if (st == KL_OK && state->inheritance != NULL) {
        const Kluis__V1__CertificateRestoreResponse *of_ca = (const void *)r;

        of_ca->certificate->revocations_kept = kl_inheritance_report(state->inheritance)[0] == '\0';
    }
    return st;
}

static enum kl_status propose_commit(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretRestoreRequest *req = (const void *)call->request;
    const struct restore *state = call->state;
    const struct kl_blob_head *head = state->head;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__RestoreCommit op = KLUIS__LOG__RESTORE_COMMIT__INIT;
    Kluis__Store__ObjectRecord object = KLUIS__STORE__OBJECT_RECORD__INIT;

    if (state->staged != head->version_count) {
        return KL_BLOB_TAMPERED;
    }
    /* Without the current version, the state machine would return KL_CHANGED on every retry. */
    if (!state->current) {
        return kl_call_field(call, KL_BLOB_MALFORMED, "blob",
                             "the backup does not contain its current version");
    }
    object.object_id = kl_pb_data(kl_bytes_of(state->object_id, KL_ID_LEN));
    object.current_version = kl_pb_data(kl_bytes_of(head->current_version, KL_ID_LEN));
    object.wrapped_key = kl_pb_data(kl_buf_bytes(&state->wrapped_key));
    object.version_count = head->version_count;
    object.created_ms = head->created_ms;
    if (state->policies != NULL) {
        object.lifetime = state->policies->lifetime;
        object.certificate = state->policies->certificate;
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = kl_pb_text(head->name);
    op.vault_id = state->vault->vault_id;
    op.object = &object;
    op.fence = state->fence;
    command.op_case = KLUIS__LOG__COMMAND__OP_RESTORE_COMMIT;
    command.restore_commit = &op;
    return kl_plan_propose(call, &command, false, restore_done, plan);
}

/* Returns true if the caller lets the restore of a certificate undo a revocation. */
static bool with_access(const struct kl_call *call)
{
    const Kluis__V1__CertificateRestoreRequest *req = (const void *)call->request;

    return call->route->method == KL_RPC(Certificates, Restore) && req->with_access;
}

/* Reads the next version from the blob, and encrypts it under the new object key. Returns
 * KL_NOT_FOUND after the last version. */
static enum kl_status encrypt_next_version(struct kl_call *call, struct kl_buf *plain,
                                           Kluis__Store__VersionRecord *record)
{
    struct restore *state = call->state;
    struct kl_buf sealed = KL_BUF(KL_SEALED_MAX);
    Kluis__Store__VersionMeta *meta = NULL;
    struct kl_identity id;
    enum kl_status st = kl_blob_reader_next(state->reader, &meta, plain);

    st = st == KL_OK ? kl_arena_adopt(call->arena, meta) : st;
    if (st == KL_OK && state->inheritance != NULL) {
        st = kl_inheritance_add_key(state->inheritance, meta);
    }
    st = st == KL_OK ? kl_restored_key_check(call, state->crls, meta) : st;
    if (st != KL_OK) {
        return st;
    }
    id = (struct kl_identity){
        .vault_id = kl_pb_view(state->vault->vault_id),
        .object_id = kl_bytes_of(state->object_id, KL_ID_LEN),
        .version_id = kl_pb_view(meta->version_id),
        .kind = kl_kind_of(call)->number,
    };
    if (kl_bytes_eq(id.version_id, kl_bytes_of(state->head->current_version, KL_ID_LEN))) {
        state->current = true;
    }
    record->previous = kl_pb_data(kl_version_order_previous(state->order, state->head, meta));
    st = kl_payload_seal(call->keyring, &id, kl_pb_view(state->vault->wrapped_key),
                         kl_buf_bytes(&state->wrapped_key), kl_buf_bytes(plain), &sealed);
    record->meta = meta;
    record->sealed = kl_arena_take(call->arena, &sealed);
    return call->arena->no_memory ? KL_NO_MEMORY : st;
}

/* Adds the blob's next versions to op->versions, which has room for STAGE_VERSIONS_MAX. */
static enum kl_status fill_stage(struct kl_call *call, Kluis__Log__RestoreStage *op)
{
    struct restore *state = call->state;
    struct kl_buf plain = KL_BUF(KL_PAYLOAD_MAX);
    size_t bytes = 0;
    enum kl_status st = KL_OK;

    while (st == KL_OK && op->n_versions < STAGE_VERSIONS_MAX &&
           bytes + KL_SEALED_MAX + VERSION_META_MAX <= KL_RESTORE_STAGE_BYTES) {
        Kluis__Store__VersionRecord *record =
            kl_arena_message(call->arena, &kluis__store__version_record__descriptor);

        st = record == NULL ? KL_NO_MEMORY : encrypt_next_version(call, &plain, record);
        if (st == KL_OK) {
            op->versions[op->n_versions++] = record;
            bytes += kluis__store__version_record__get_packed_size(record);
        }
    }
    kl_buf_wipe(&plain);
    state->ended = st == KL_NOT_FOUND;
    return state->ended ? KL_OK : st;
}

static enum kl_status staged(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan);

/* Proposes the next stage, or the commit when everything is staged. */
static enum kl_status propose_next(struct kl_call *call, struct kl_plan *plan)
{
    struct restore *state = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__RestoreStage op = KLUIS__LOG__RESTORE_STAGE__INIT;
    Kluis__Store__VersionRecord *versions[STAGE_VERSIONS_MAX];
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    enum kl_status st;

    op.versions = versions;
    st = state->ended ? KL_OK : fill_stage(call, &op);
    if (st != KL_OK) {
        return st;
    }
    if (op.n_versions == 0) {
        return state->inheritance == NULL
                   ? propose_commit(call, plan)
                   : kl_inheritance_plan(state->inheritance, with_access(call), propose_commit,
                                         plan);
    }
    state->staged += (uint32_t)op.n_versions;
    op.vault_id = state->vault->vault_id;
    op.object_id = kl_pb_data(kl_bytes_of(state->object_id, KL_ID_LEN));
    op.keep_ms = KL_RESTORE_KEEP_MS;
    command.op_case = KLUIS__LOG__COMMAND__OP_RESTORE_STAGE;
    command.restore_stage = &op;
    command.expires_ms = call->expires_ms;
    st = kl_plan_propose(call, &command, true, staged, plan);
    kl_arena_rewind(call->arena, mark); /* The plan holds a packed copy of the stage. */
    return st;
}

static enum kl_status staged(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    const enum kl_status st = kl_result_status(call, status, packed);

    kl_arena_rewind(call->arena, mark);
    return st == KL_OK ? propose_next(call, plan) : st;
}

static enum kl_status open_blob(struct kl_call *call, struct restore *state,
                                const Kluis__V1__SecretRestoreRequest *req)
{
    struct kl_bytes policies;
    const struct kl_blob_head *head;
    enum kl_status st;

    if (req->blob.len > KL_BLOB_MAX) {
        return kl_call_field(call, KL_TOO_LARGE, "blob", "a backup must be at most 64 MiB");
    }
    st = call->charge(call, req->blob.len); /* The blob reader makes its own copy of the blob. */
    if (st != KL_OK) {
        return st;
    }
    st = kl_blob_reader_new(call->keyring, kl_pb_view(req->blob), kl_call_placement(call).geography,
                            state->vault->subscription, kl_kind_of(call)->number, &state->reader);
    if (st != KL_OK) {
        return kl_call_field(call, st, "blob", kl_backup_refusal(st));
    }
    head = state->head = kl_blob_reader_head(state->reader);
    policies = kl_blob_reader_policies(state->reader);
    if (policies.len != 0 && kl_arena_unpack(call->arena, &kluis__store__object_record__descriptor,
                                             policies, &state->policies) == KL_NO_MEMORY) {
        return KL_NO_MEMORY;
    }
    if ((kl_kind_of(call)->number == KL_KIND_CERTIFICATE) !=
        (state->policies != NULL && state->policies->certificate != NULL)) {
        return kl_call_field(
            call, KL_BLOB_MALFORMED, "blob",
            "the certificate policy in the backup is missing or belongs to another kind of object");
    }
    st = kl_object_name_check(head->name, NULL);
    if (st != KL_OK || head->version_count == 0 || head->version_count > KL_VERSIONS_MAX) {
        return kl_call_field(call, KL_BLOB_MALFORMED, "blob",
                             "the backup has an invalid object name or number of versions");
    }
    return kl_field_object(call, req->vault, head->name);
}

static enum kl_status check_not_revoked(struct kl_call *call, const struct restore *state)
{
    char id[KL_UUID_LEN + 1];
    enum kl_status st = kl_blob_revocation(call, state->head, id);

    return st == KL_OK && id[0] != '\0'
               ? kl_call_reason(
                     call, KL_REASON_BACKUP_REVOKED,
                     kl_object_refuse(call, KL_NOT_ALLOWED, "blob",
                                      "the %s was purged with its backups: revocation %s",
                                      kl_kind_of(call)->name, id))
               : st;
}

/* Checks that no object uses the restored name. The commit command checks this again. */
static enum kl_status check_name_unused(struct kl_call *call, const struct restore *state)
{
    const struct kl_kind *kind = kl_kind_of(call);
    const char *name = state->head->name;
    Kluis__Store__ObjectRecord *object = NULL;
    const enum kl_status st =
        kl_core_object(&call->read->view, call->arena, kl_pb_view(state->vault->vault_id),
                       kind->number, name, KL_WANT_ANY, &object);

    if (st == KL_NOT_FOUND) {
        return kind->number == KL_KIND_CERTIFICATE ? kl_certificate_names(call, state->vault, name)
                                                   : kl_certificate_waits(call, state->vault, name);
    }
    if (st != KL_OK) {
        return st;
    }
    if (object->deleted_ms == 0) {
        return kl_object_refuse(call, KL_ALREADY_EXISTS, "blob",
                                "the vault already holds a %s of this name", kind->name);
    }
    return kl_call_reason(call, kl_deleted_reason(kind->number),
                          kl_object_refuse(call, KL_DELETED, "blob",
                                           "recover or purge the deleted %s of this name first",
                                           kind->name));
}

/* Lets a restored certificate be renewed by a CA only if the caller may use that CA. The backup may
 * come from another vault, in which an issuer of the same name had another CA. */
static enum kl_status admit_issuer(struct kl_call *call, struct restore *state)
{
    Kluis__Store__CertificatePolicy *policy =
        state->policies == NULL ? NULL : state->policies->certificate;
    const enum kl_status st =
        policy != NULL && policy->internal_issuer ? kl_issuer_admit(call, policy) : KL_OK;

    if (st == KL_FORBIDDEN) {
        call->field[0] = call->explanation[0] = 0;
        return KL_OK;
    }
    return st;
}

static enum kl_status note_ca(struct kl_call *call, struct restore *state)
{
    const struct kl_blob_head *head = state->head;

    state->inheritance = kl_inheritance_new(call, state->vault, head->vault_tag, head->written_ms);
    return state->inheritance == NULL
               ? KL_NO_MEMORY
               : kl_inheritance_add(state->inheritance, head->name, head->created_ms);
}

static enum kl_status begin_restore(struct kl_call *call, struct restore *state,
                                    const Kluis__V1__SecretRestoreRequest *req, bool check_only,
                                    struct kl_plan *plan)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    struct kl_identity id;
    enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &state->vault);

    if (st == KL_OK) {
        st = open_blob(call, state, req);
    }
    st = st == KL_OK && kl_is_ca(state->policies) ? note_ca(call, state) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_result_stored(call, &stored);
    if (st == KL_OK) {
        st = restore_done(call, KL_OK, kl_buf_bytes(&stored), plan);
        kl_buf_wipe(&stored);
        return st;
    }
    if (st != KL_NOT_FOUND) {
        return st;
    }
    st = kl_restore_fence(call, &state->fence);
    st = st == KL_OK ? check_not_revoked(call, state) : st;
    st = st == KL_OK ? check_name_unused(call, state) : st;
    st = st == KL_OK ? admit_issuer(call, state) : st;
    if (st == KL_OK && check_only) {
        return kl_answer_ok(call, plan);
    }
    if (st == KL_OK && kl_kind_of(call)->number == KL_KIND_CERTIFICATE && !with_access(call)) {
        st = kl_known_crls_add(call, &call->read->view, kl_pb_view(state->vault->vault_id),
                               &state->crls);
    }
    if (st == KL_OK) {
        st = kl_version_order_new(call, state->reader, &state->order);
    }
    if (st == KL_OK) {
        st = call->entropy->fill(call->entropy->ctx, state->object_id, KL_ID_LEN);
    }
    if (st != KL_OK) {
        return st;
    }
    id = (struct kl_identity){
        .vault_id = kl_pb_view(state->vault->vault_id),
        .object_id = kl_bytes_of(state->object_id, KL_ID_LEN),
        .kind = kl_kind_of(call)->number,
    };
    st = kl_object_key_new(call->keyring, &id, kl_pb_view(state->vault->wrapped_key),
                           &state->wrapped_key);
    return st == KL_OK ? propose_next(call, plan) : st;
}

enum kl_status kl_object_restore(struct kl_call *call, const Kluis__V1__SecretRestoreRequest *req,
                                 bool check_only, struct kl_plan *plan)
{
    struct restore *state = kl_arena_alloc(call->arena, sizeof *state);

    assert(call->state == NULL);
    if (state == NULL || kl_arena_defer(call->arena, restore_release, state) != KL_OK) {
        return KL_NO_MEMORY;
    }
    state->wrapped_key = KL_BUF(KL_RECORD_MAX);
    state->responds = &req->base == call->request;
    call->state = state;
    return begin_restore(call, state, req, check_only, plan);
}

enum kl_status kl_plan_object_restore(struct kl_call *call, struct kl_plan *plan)
{
    return kl_object_restore(call, (const void *)call->request, false, plan);
}
