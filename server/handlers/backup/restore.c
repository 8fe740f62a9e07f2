/*
 * Restores a vault backup into an empty vault, one part at a time. Each part is encrypted under a
 * new key and proposed as one VaultStage command; staged data is invisible to clients
 * (server/core/apply/stage.c). After the last part, VaultSwap makes the data visible; only that
 * command carries the request id. Progress is in the replicated state and each response names the
 * next part, so a restore can continue after the loss of a connection, client or leader. Objects
 * whose backups are revoked are skipped and counted.
 */
#include "server/handlers/backup/backups.h"

#include "server/core/records/firewall.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/backup/revocations.h"
#include "server/handlers/objects/objects.h"

#include <inttypes.h>
#include <stdio.h>

/* The staged record that is built from one piece of the backup, and the buffers that it owns. */
struct made {
    uint8_t object_id[KL_ID_LEN];
    struct kl_buf wrapped, sealed, value;
    Kluis__Log__VaultStage__Object object;
    Kluis__Store__ObjectRecord content; /* the piece's object record, with a new id and a new key */
    Kluis__Log__VaultStage__Version version;
    Kluis__Store__VersionRecord record;
};

struct restore {
    Kluis__Store__VaultRecord *vault; /* the vault that is restored into */
    struct kl_archive *archive;
    struct kl_archive_place place;
    bool last;
    uint8_t staged_id[KL_ID_LEN];
    struct kl_buf wrapped_key; /* wrapped key of the staged vault */
    uint64_t objects, versions;
    Kluis__Store__LeftOut left_out;
    uint64_t fence; /* from kl_restore_fence() */
    bool cancels;   /* true if the caller cancels the restore */
    bool whole;     /* true if all parts are staged already */
    bool
        /* true if the staged data contains an object that has since been revoked, so the restore
         * starts over */
        again;

    /* The next three members describe the part that is being processed. */
    struct kl_pieces pieces;
    struct made *made; /* array with one element for each piece */
    Kluis__Log__VaultStage op;
    /* The remaining members describe the object to which the next versions belong. */
    Kluis__Store__ObjectRecord *before; /* the object's record, if an earlier part staged it */
    uint32_t kind;
    struct kl_bytes object_id, object_key;
};

static void part_free(struct restore *r)
{
    for (size_t i = 0; r->made != NULL && i < r->pieces.n; i++) {
        kl_buf_wipe(&r->made[i].wrapped);
        kl_buf_wipe(&r->made[i].sealed);
        kl_buf_wipe(&r->made[i].value);
    }
    kl_free(r->made);
    r->made = NULL;
    kl_free(r->op.objects);
    kl_free(r->op.versions);
    kl_free(r->op.items);
    r->op = (Kluis__Log__VaultStage)KLUIS__LOG__VAULT_STAGE__INIT;
    kl_pieces_free(&r->pieces);
    kl_pb_wipe_free((ProtobufCMessage *)r->before, &kl_pb_allocator);
    r->before = NULL;
}

static void restore_free(void *arg)
{
    struct restore *r = arg;

    part_free(r);
    kl_archive_free(r->archive);
    kl_buf_wipe(&r->wrapped_key);
    kl_pb_wipe_free((ProtobufCMessage *)r->vault, &kl_pb_allocator);
    kl_free(r);
}

/* ---- pieces ---- */

enum kl_status kl_pieces_read(struct kl_bytes plain, struct kl_pieces *out)
{
    /* MIN is the size of the shortest piece, including its length prefix. */
    enum { LENGTH = 4, MIN = 8 };
    const size_t max = plain.len / MIN + 1;
    struct kl_pb_budget memory;

    *out = (struct kl_pieces){kl_calloc(max, sizeof(Kluis__Archive__Piece *)), 0};
    if (out->list == NULL) {
        return KL_NO_MEMORY;
    }
    while (plain.len != 0) {
        const size_t n = plain.len < LENGTH ? 0 : kl_get_be32(plain.ptr);

        if (plain.len < LENGTH || n > plain.len - LENGTH || out->n == max) {
            return KL_BLOB_MALFORMED;
        }
        kl_pb_budget_init(&memory, SIZE_MAX);
        out->list[out->n] = kluis__archive__piece__unpack(&memory.allocator, n, plain.ptr + LENGTH);
        if (out->list[out->n] == NULL) {
            return memory.no_memory ? KL_NO_MEMORY : KL_BLOB_MALFORMED;
        }
        out->n++;
        plain = kl_bytes_of(plain.ptr + LENGTH + n, plain.len - LENGTH - n);
    }
    return KL_OK;
}

void kl_pieces_free(struct kl_pieces *pieces)
{
    for (size_t i = 0; i < pieces->n; i++) {
        kl_pb_wipe_free(&pieces->list[i]->base, &kl_pb_allocator);
    }
    kl_free(pieces->list);
    *pieces = (struct kl_pieces){NULL, 0};
}

static enum kl_status malformed(struct kl_call *call, const char *what)
{
    return kl_call_field(call, KL_BLOB_MALFORMED, "part", what);
}

static enum kl_status take_object(struct kl_call *call, const Kluis__Archive__Object *o,
                                  struct made *m)
{
    struct restore *r = call->state;
    struct kl_identity id = {.vault_id = kl_bytes_of(r->staged_id, KL_ID_LEN),
                             .object_id = kl_bytes_of(m->object_id, KL_ID_LEN)};
    char revocation[KL_UUID_LEN + 1] = "";
    enum kl_status st;

    if (o->record == NULL || o->current == NULL) {
        return malformed(call, "an object in the backup has no record");
    }
    st = kl_archive_revocation(call, r->archive, o, revocation);
    if (st != KL_OK) {
        return st;
    }
    r->left_out.last = revocation[0] != '\0';
    if (r->left_out.last) {
        r->left_out.objects++;
        return KL_OK;
    }
    id.kind = o->kind;
    st = call->entropy->fill(call->entropy->ctx, m->object_id, KL_ID_LEN);
    st = st == KL_OK
             ? kl_object_key_new(call->keyring, &id, kl_pb_view(r->op.wrapped_key), &m->wrapped)
             : st;
    if (st != KL_OK) {
        return st;
    }
    r->kind = o->kind;
    r->object_id = id.object_id;
    r->object_key = kl_buf_bytes(&m->wrapped);
    m->content = *o->record;
    m->content.object_id = kl_pb_data(r->object_id);
    m->content.wrapped_key = kl_pb_data(r->object_key);
    m->object = (Kluis__Log__VaultStage__Object)KLUIS__LOG__VAULT_STAGE__OBJECT__INIT;
    m->object.kind = o->kind;
    m->object.name = o->name;
    m->object.object = &m->content;
    m->object.current = o->current;
    r->op.objects[r->op.n_objects++] = &m->object;
    return KL_OK;
}

static enum kl_status take_version(struct kl_call *call, const Kluis__Archive__Version *v,
                                   struct made *m)
{
    struct restore *r = call->state;
    struct kl_identity id = {.vault_id = kl_bytes_of(r->staged_id, KL_ID_LEN),
                             .object_id = r->object_id,
                             .kind = r->kind};
    enum kl_status st;

    if (r->left_out.last) {
        r->left_out.versions++;
        return KL_OK;
    }
    if (r->object_id.len == 0 || v->meta == NULL || v->meta->version_id.len != KL_ID_LEN) {
        return malformed(call,
                         "a version in the backup has no valid id or does not follow its object");
    }
    id.version_id = kl_pb_view(v->meta->version_id);
    st = kl_payload_seal(call->keyring, &id, kl_pb_view(r->op.wrapped_key), r->object_key,
                         kl_pb_view(v->payload), &m->sealed);
    m->record = (Kluis__Store__VersionRecord)KLUIS__STORE__VERSION_RECORD__INIT;
    m->record.meta = v->meta;
    m->record.sealed = kl_pb_data(kl_buf_bytes(&m->sealed));
    m->record.previous = v->previous;
    m->version = (Kluis__Log__VaultStage__Version)KLUIS__LOG__VAULT_STAGE__VERSION__INIT;
    m->version.object_id = kl_pb_data(r->object_id);
    m->version.version = &m->record;
    m->version.deleted_ms = v->deleted_ms;
    m->version.purge_ms = v->purge_ms;
    r->op.versions[r->op.n_versions++] = &m->version;
    return st;
}

/* Encrypts an issuer's password again, under a new key of the staged vault. */
static enum kl_status seal_password(struct kl_call *call, Kluis__Archive__Item *item,
                                    struct made *m)
{
    const struct restore *r = call->state;
    Kluis__Store__VaultRecord as = *r->vault;
    Kluis__Item__Issuer *issuer = kluis__item__issuer__unpack(
        &kl_pb_allocator, item->record->value.len, item->record->value.data);
    Kluis__Item__Issuer fresh;
    struct kl_identity id;
    enum kl_status st = issuer == NULL ? KL_NO_MEMORY : KL_OK;

    if (st != KL_OK) {
        return st;
    }
    as.vault_id = kl_pb_data(kl_bytes_of(r->staged_id, KL_ID_LEN));
    fresh = *issuer;
    id = kl_issuer_identity(&as, issuer);
    st = kl_object_key_new(call->keyring, &id, kl_pb_view(r->op.wrapped_key), &m->wrapped);
    st = st == KL_OK
             ? kl_payload_seal(call->keyring, &id, kl_pb_view(r->op.wrapped_key),
                               kl_buf_bytes(&m->wrapped), kl_pb_view(item->secret), &m->sealed)
             : st;
    fresh.wrapped_key = kl_pb_data(kl_buf_bytes(&m->wrapped));
    fresh.sealed_password = kl_pb_data(kl_buf_bytes(&m->sealed));
    st = st == KL_OK ? kl_pb_pack(&fresh.base, &m->value) : st;
    kl_pb_wipe_free(&issuer->base, &kl_pb_allocator);
    return st;
}

static enum kl_status take_item(struct kl_call *call, Kluis__Archive__Item *item, struct made *m)
{
    struct restore *r = call->state;
    enum kl_status st = KL_OK;

    if (item->record == NULL) {
        return malformed(call, "an item in the backup has no record");
    }
    if (item->secret.len != 0) {
        st = seal_password(call, item, m);
        kl_wipe(item->record->value.data, item->record->value.len);
        kl_free(item->record->value.data);
        /* The record takes ownership of the buffer. */
        item->record->value = (ProtobufCBinaryData){m->value.len, m->value.ptr};
        m->value = KL_BUF(0);
    }
    r->op.items[r->op.n_items++] = item->record;
    return st;
}

static enum kl_status take_end(struct kl_call *call, const Kluis__Archive__End *end)
{
    const struct restore *r = call->state;

    return r->last && end->objects == r->objects + r->op.n_objects + r->left_out.objects &&
                   end->versions == r->versions + r->op.n_versions + r->left_out.versions
               ? KL_OK
               : malformed(
                     call,
                     "the number of objects or versions does not match the backup's end record");
}

#define REHEARSAL "rehearsal-" /* The command line gives its scratch vaults this prefix. */

static enum kl_status refuse_without_roles(struct kl_call *call)
{
    return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                         "the backup is of a vault that uses RBAC, and this one uses access "
                         "policies: enable RBAC on it, or give a new name");
}

/*
 * Refuses a target vault that is less protected than the vault in the backup. The target keeps its
 * own settings. Purge protection and approvals are never lowered, so checking them once is enough.
 * RBAC can be turned off, so from level 12 on apply checks it again when the restore ends.
 *
 * The scratch vault that the client library creates for a restore rehearsal is purged afterwards.
 * It is therefore exempt from the purge checks, but not from those of RBAC and the firewall.
 */
static enum kl_status check_protection(struct kl_call *call,
                                       const Kluis__Store__VaultRecord *source)
{
    struct restore *r = call->state;
    const Kluis__Store__VaultRecord *target = r->vault;
    const bool scratch = target->retention_days == KL_RETENTION_DAYS_MIN &&
                         !target->purge_protection && target->purge_approvals == 0;
    uint32_t level = 0;
    enum kl_status st;

    if (source == NULL) {
        return malformed(call, "the vault's settings are missing from the backup");
    }
    if (source->role_based && !target->role_based && scratch &&
        strncmp(target->name, REHEARSAL, strlen(REHEARSAL)) == 0) {
        return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                             "the backup is of a vault that uses RBAC, and earlier releases "
                             "rehearse in a vault that does not: upgrade the kluis command");
    }
    if (source->role_based && !target->role_based) {
        return refuse_without_roles(call);
    }
    /* The rules are not compared, because the clients of a restored vault may be elsewhere. */
    if (kl_firewall_is_closed(source->firewall) && !kl_firewall_is_closed(target->firewall)) {
        return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                             "the backup is of a vault with a firewall, and this one admits every "
                             "address: set its default action to Deny, or give a new name to a "
                             "current kluis command");
    }
    if (!scratch && source->purge_protection && !target->purge_protection) {
        return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                             "the backup is of a vault with purge protection, and this one has "
                             "none: enable it, or give a new name");
    }
    if (!scratch && source->purge_approvals > target->purge_approvals) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "vault",
                                "the backup is of a vault that needs %" PRIu32 " purge approvals, "
                                "and this one needs fewer: raise the number, or give a new name",
                                source->purge_approvals);
    }
    st = kl_call_level(call, &level);
    r->op.needs_roles = source->role_based && level >= KL_LEVEL_12;
    return st;
}

static enum kl_status take_piece(struct kl_call *call, size_t i)
{
    const struct restore *r = call->state;
    Kluis__Archive__Piece *piece = r->pieces.list[i];

    switch (piece->what_case) {
    case KLUIS__ARCHIVE__PIECE__WHAT_VAULT:
        return check_protection(call, piece->vault->settings);
    case KLUIS__ARCHIVE__PIECE__WHAT_OBJECT:
        return take_object(call, piece->object, &r->made[i]);
    case KLUIS__ARCHIVE__PIECE__WHAT_VERSION:
        return take_version(call, piece->version, &r->made[i]);
    case KLUIS__ARCHIVE__PIECE__WHAT_ITEM:
        return take_item(call, piece->item, &r->made[i]);
    case KLUIS__ARCHIVE__PIECE__WHAT_END:
        return take_end(call, piece->end);
    default:
        return KL_OK;
    }
}

/* Converts all pieces of a part into the VaultStage command r->op. */
static enum kl_status take_part(struct kl_call *call, struct kl_bytes plain)
{
    struct restore *r = call->state;
    enum kl_status st = kl_pieces_read(plain, &r->pieces);
    const size_t n = r->pieces.n;

    r->made = kl_calloc(n + 1, sizeof *r->made);
    r->op.objects = kl_calloc(n + 1, sizeof *r->op.objects);
    r->op.versions = kl_calloc(n + 1, sizeof *r->op.versions);
    r->op.items = kl_calloc(n + 1, sizeof *r->op.items);
    if (st == KL_OK && (r->made == NULL || r->op.objects == NULL || r->op.versions == NULL ||
                        r->op.items == NULL)) {
        st = KL_NO_MEMORY;
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        r->made[i].wrapped = r->made[i].value = KL_BUF(KL_RECORD_MAX);
        r->made[i].sealed = KL_BUF(KL_RECORD_MAX);
        st = take_piece(call, i);
    }
    return st == KL_BLOB_MALFORMED && call->field[0] == 0
               ? malformed(call, "the part contains an incomplete or malformed record")
               : st;
}

/* ---- steps ---- */

static enum kl_status answer(struct kl_call *call, uint64_t next)
{
    const struct restore *r = call->state;
    Kluis__V1__BackupRestoreResponse *out = kl_response(call);

    if (out == NULL) {
        return KL_NO_MEMORY;
    }
    out->next = next;
    out->objects = r->objects;
    out->versions = r->versions;
    return KL_OK;
}

static enum kl_status answer_done(struct kl_call *call, const Kluis__Store__VaultRecord *record)
{
    const struct restore *r = call->state;
    Kluis__V1__Vault *vault = NULL;
    enum kl_status st = answer(call, r->place.number);

    st = st == KL_OK ? kl_vault_message(record, &vault) : st;
    st = st == KL_OK ? kl_respond(call, "vault", vault) : st;
    if (st == KL_OK) {
        ((Kluis__V1__BackupRestoreResponse *)call->response)->done = true;
    }
    return st;
}

static enum kl_status swapped(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    /* Backups may have been revoked since the call was planned, so check again. */
    if (st == KL_CHANGED) {
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    plan->step = KL_STEP_REPLY;
    if (st == KL_NOT_ALLOWED && strcmp(call->field, "policies") == 0) {
        return kl_call_field(call, st, "vault",
                             "the vault and the backup together have more than 1024 access "
                             "policies; remove some from the vault");
    }
    if (st == KL_NOT_ALLOWED && strcmp(call->field, "crls") == 0) {
        return kl_call_field(
            call, st, "vault",
            "the revocation lists of the vault's purged CAs are too large to join "
            "those of the backup (224 KiB for a CA, 4 MiB in all); give a new name");
    }
    if (st == KL_NOT_ALLOWED && strcmp(call->field, "role_based") == 0) {
        return refuse_without_roles(call);
    }
    if (st == KL_NOT_ALLOWED) {
        return kl_call_field(
            call, st, "vault",
            "the target vault must be empty, but an object was added to it during the restore");
    }
    if (st == KL_OK) {
        st = result->vault == NULL ? KL_INTERNAL : answer_done(call, result->vault);
    }
    kl_pb_wipe_free((ProtobufCMessage *)result, &kl_pb_allocator);
    return st;
}

static enum kl_status plan_swap(struct kl_call *call, struct kl_plan *plan)
{
    const struct restore *r = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultSwap op = KLUIS__LOG__VAULT_SWAP__INIT;

    op.vault = r->vault->name;
    op.vault_id = r->vault->vault_id;
    op.staged_id = kl_pb_data(kl_bytes_of(r->staged_id, KL_ID_LEN));
    op.fence = r->fence;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_SWAP;
    command.vault_swap = &op;
    return kl_plan_propose(call, &command, false, swapped, plan);
}

static enum kl_status staged(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    struct restore *r = call->state;
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    /* Plan the call again, so that revocations are checked once more before the swap. */
    if (r->last) {
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    return answer(call, r->place.number);
}

static enum kl_status plan_stage(struct kl_call *call, uint64_t number, struct kl_plan *plan)
{
    struct restore *r = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultStage *op = &r->op;
    uint8_t source[KL_ID_LEN];
    enum kl_status st;

    memcpy(source, kl_archive_head(r->archive)->id, KL_ID_LEN);
    op->vault = r->vault->name;
    op->vault_id = r->vault->vault_id;
    op->staged_id = kl_pb_data(kl_bytes_of(r->staged_id, KL_ID_LEN));
    op->source = kl_pb_data(kl_bytes_of(source, sizeof source));
    op->part = number;
    op->tag = kl_pb_data(kl_bytes_of(r->place.before, sizeof r->place.before));
    op->last = r->last;
    op->left_out = r->left_out.objects == 0 ? NULL : &r->left_out;
    op->keep_ms = r->cancels ? 0 : KL_VAULT_KEEP_MS;
    if (number != 0) {
        op->wrapped_key = (ProtobufCBinaryData){0, NULL};
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_STAGE;
    command.vault_stage = op;
    command.expires_ms = call->expires_ms;
    st = kl_plan_propose(call, &command, true, staged, plan);
    r->objects += op->n_objects;
    r->versions += op->n_versions;
    part_free(r);
    return st;
}

/* ---- planning the call ---- */

static bool is_source(const struct restore *r, ProtobufCBinaryData source)
{
    return kl_bytes_eq(kl_pb_view(source), kl_bytes_of(kl_archive_head(r->archive)->id, KL_ID_LEN));
}

/* Sets r->again if a staged object has been revoked. The check runs when a restore starts or
 * resumes, and before it ends. */
static enum kl_status look_for_revoked(struct kl_call *call,
                                       const Kluis__Store__StagedVaultRecord *s)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    struct restore *r = call->state;
    const bool ends = s->whole || (req->part.len >= KL_ARCHIVE_PART_HEAD &&
                                   kl_archive_part_is_last(req->part.data));

    return is_source(r, s->source) && (req->number == 0 || ends)
               ? kl_staged_revoked(call, r->archive, kl_pb_view(s->staged_id), &r->again)
               : KL_OK;
}

/* Loads the progress of this backup's restore into the vault, and sets *next to the number of the
 * next part. */
static enum kl_status read_staged(struct kl_call *call, uint64_t *next)
{
    struct restore *r = call->state;
    Kluis__Store__StagedVaultRecord *s = NULL;
    enum kl_status st =
        kl_core_staged_vault(&call->read->view, NULL, kl_pb_view(r->vault->vault_id), &s);

    if (st == KL_NOT_FOUND) {
        return KL_OK;
    }
    st = st == KL_OK ? look_for_revoked(call, s) : st;
    if (st == KL_OK && kl_staged_is_live(call, s) && !is_source(r, s->source) &&
        call->time_ms < s->updated_ms + KL_VAULT_IDLE_MS) {
        st = kl_call_field(
            call, KL_NOT_ALLOWED, "vault",
            "another backup is being restored into this vault; wait, or give a new name");
    } else if (st == KL_OK && kl_staged_is_live(call, s) && is_source(r, s->source) && !r->again) {
        *next = s->parts;
        memcpy(r->staged_id, s->staged_id.data, KL_ID_LEN);
        memcpy(r->place.before, s->tag.data, sizeof r->place.before);
        r->place.number = s->parts;
        r->objects = s->objects;
        r->versions = s->versions;
        r->whole = s->whole;
        if (s->left_out != NULL) {
            r->left_out.objects = s->left_out->objects;
            r->left_out.versions = s->left_out->versions;
            r->left_out.last = s->left_out->last;
        }
        st = kl_buf_put(&r->wrapped_key, s->wrapped_key.data, s->wrapped_key.len);
        if (st == KL_OK && s->name[0] != 0) {
            st = kl_core_object(&call->read->view, NULL, kl_pb_view(s->staged_id), s->kind, s->name,
                                KL_WANT_ANY, &r->before);
        }
        if (st == KL_OK && r->before != NULL) {
            r->kind = s->kind;
            r->object_id = kl_pb_view(r->before->object_id);
            r->object_key = kl_pb_view(r->before->wrapped_key);
        }
        /* KL_NOT_FOUND means that the staged object reached its purge date and was purged. */
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    kl_pb_wipe_free((ProtobufCMessage *)s, &kl_pb_allocator);
    return st;
}

static bool any_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    (void)key;
    (void)value;
    *(bool *)arg = true;
    return false;
}

static bool any_item(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    enum { KIND_AT = 1 + KL_ID_LEN };

    (void)value;
    *(bool *)arg = key.len > KIND_AT && key.ptr[KIND_AT] != KL_ITEM_POLICY &&
                   key.ptr[KIND_AT] != KL_ITEM_POLICIES && key.ptr[KIND_AT] != KL_ITEM_CRL;
    return !*(bool *)arg;
}

static enum kl_status holds_objects(struct kl_call *call, bool *yes)
{
    const struct restore *r = call->state;
    const struct kl_key from = kl_key_content_of(kl_pb_view(r->vault->vault_id));
    const struct kl_key to = kl_key_prefix_end(&from);
    const struct kl_view *view = &call->read->view;

    *yes = false;
    return view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), any_record, yes);
}

/* Sets *yes if the vault was recently restored from this same backup, in which case the call is a
 * retry with nothing left to do. */
static enum kl_status was_restored(struct kl_call *call, uint64_t number, bool *yes)
{
    const struct restore *r = call->state;
    const bool same = is_source(r, r->vault->restored_from) &&
                      call->time_ms < r->vault->restored_ms + 2ull * KL_DEADLINE_MAX_MS;

    /* The vault may be empty because every object was skipped as revoked. */
    *yes = same && number != 0 && r->vault->restore_left_out != 0;
    return same && !*yes ? holds_objects(call, yes) : KL_OK;
}

/* Checks that the target vault is empty before any part is staged. VaultSwap checks this again. */
static enum kl_status check_empty(struct kl_call *call)
{
    const struct restore *r = call->state;
    const struct kl_key from = kl_key_items(kl_pb_view(r->vault->vault_id));
    const struct kl_key to = kl_key_prefix_end(&from);
    const struct kl_view *view = &call->read->view;
    bool any = false;
    enum kl_status st = holds_objects(call, &any);

    if (st == KL_OK && !any) {
        st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), any_item, &any);
    }
    return st == KL_OK && any
               ? kl_call_field(call, KL_NOT_ALLOWED, "vault",
                               "the target vault must be empty, without objects (even deleted "
                               "ones), issuers, contacts, webhooks or certificate requests; give a "
                               "new name")
               : st;
}

static enum kl_status begin(struct kl_call *call)
{
    struct restore *r = call->state;
    enum kl_status st = call->entropy->fill(call->entropy->ctx, r->staged_id, KL_ID_LEN);

    return st == KL_OK ? kl_vault_key_new(call->keyring, kl_bytes_of(r->staged_id, KL_ID_LEN),
                                          &r->wrapped_key)
                       : st;
}

static enum kl_status take(struct kl_call *call, const Kluis__V1__BackupRestoreRequest *req,
                           struct kl_plan *plan)
{
    struct restore *r = call->state;
    struct kl_buf plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    enum kl_status st = call->charge(call, 4 * req->part.len);

    st = st == KL_OK && req->number == 0 ? begin(call) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_archive_get(r->archive, &r->place, kl_pb_view(req->part), &plain, &r->last);
    if (st != KL_OK && st != KL_NO_MEMORY) {
        st = kl_call_field(call, st, "part", kl_status_info(st)->text);
    }
    r->op.wrapped_key = kl_pb_data(kl_buf_bytes(&r->wrapped_key));
    st = st == KL_OK ? take_part(call, kl_buf_bytes(&plain)) : st;
    st = st == KL_OK ? plan_stage(call, req->number, plan) : st;
    kl_buf_wipe(&plain);
    return st;
}

/* Cancels a restore by replacing its staged data with an empty first part that expires
 * immediately. */
static enum kl_status cancel(struct kl_call *call, struct kl_plan *plan)
{
    struct restore *r = call->state;
    Kluis__Store__StagedVaultRecord *s = NULL;
    enum kl_status st =
        kl_core_staged_vault(&call->read->view, NULL, kl_pb_view(r->vault->vault_id), &s);

    r->cancels = st == KL_OK && kl_staged_is_live(call, s) && is_source(r, s->source);
    kl_pb_wipe_free((ProtobufCMessage *)s, &kl_pb_allocator);
    if (!r->cancels) {
        plan->step = KL_STEP_REPLY;
        return st == KL_OK || st == KL_NOT_FOUND ? answer(call, 0) : st;
    }
    st = begin(call);
    r->op.wrapped_key = kl_pb_data(kl_buf_bytes(&r->wrapped_key));
    return st == KL_OK ? plan_stage(call, 0, plan) : st;
}

static enum kl_status restore(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    struct restore *r = call->state;
    char limit[sizeof call->explanation];
    uint64_t next = 0;
    bool done = false;
    enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &r->vault);

    st = st == KL_OK ? kl_backup_open(call, req->head, kl_call_placement(call).geography,
                                      r->vault->subscription, &r->archive)
                     : st;
    if (st != KL_OK) {
        return st;
    }
    memcpy(r->place.before, req->head.data + req->head.len - sizeof r->place.before,
           sizeof r->place.before);
    if (req->cancel) {
        return req->part.len == 0
                   ? cancel(call, plan)
                   : kl_call_field(call, KL_INVALID_ARGUMENT, "part",
                                   "a request that cancels a restore must not contain a part");
    }
    st = req->part.len == 0 ? KL_OK : was_restored(call, req->number, &done);
    /* If `done` is set, the client is retrying because the response to the last part was lost. */
    if (st != KL_OK || done) {
        plan->step = KL_STEP_REPLY;
        return st == KL_OK ? answer_done(call, r->vault) : st;
    }
    st = kl_restore_fence(call, &r->fence);
    st = st == KL_OK ? read_staged(call, &next) : st;
    if (st == KL_OK && r->whole) {
        return plan_swap(call, plan);
    }
    st = st == KL_OK && next == 0 ? check_empty(call) : st;
    if (st != KL_OK || req->part.len == 0 || req->number < next || (r->again && req->number != 0)) {
        plan->step = KL_STEP_REPLY;
        return st == KL_OK ? answer(call, next) : st;
    }
    if (req->number > next) {
        (void)snprintf(limit, sizeof limit,
                       "parts must be sent in order; part %" PRIu64 " comes next", next);
        return kl_call_field(call, KL_INVALID_ARGUMENT, "number", limit);
    }
    return take(call, req, plan);
}

enum kl_status kl_plan_backup_restore(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    struct restore *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->wrapped_key = KL_BUF(KL_RECORD_MAX);
    r->op = (Kluis__Log__VaultStage)KLUIS__LOG__VAULT_STAGE__INIT;
    r->left_out = (Kluis__Store__LeftOut)KLUIS__STORE__LEFT_OUT__INIT;
    call->state = r;
    call->state_free = restore_free;
    (void)snprintf(call->subject, sizeof call->subject, "%.*s", KL_VAULT_NAME_MAX, req->vault);
    return restore(call, plan);
}
