/*
 * Restores a vault backup into an empty vault, one part at a time. Each part is encrypted under a
 * new key and proposed as one VaultStage command; staged data is invisible to clients
 * (server/core/apply/stage.c). After the last part, VaultSwap makes the data visible; only that
 * command carries the request id. Progress is in the replicated state and each response names the
 * next part, so a restore can continue after the loss of a connection, client or leader. Objects
 * whose backups are revoked are skipped and counted.
 *
 * The backup's access policies are staged only for the vault that was created for this backup
 * (restore_settings.c). Before the swap, its access is limited to what the original still grants.
 */
#include "server/handlers/backup/backups.h"

#include "server/core/records/firewall.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/backup/original.h"
#include "server/handlers/backup/revocations.h"
#include "server/handlers/certificates/crl_inherit.h"
#include "server/handlers/certificates/restored_keys.h"
#include "server/handlers/objects/objects.h"
#include "server/handlers/vaults/written.h"

#include <inttypes.h>
#include <stdio.h>
#include <strings.h>

struct restore {
    Kluis__Store__VaultRecord *vault; /* the vault that is restored into */
    struct kl_archive *archive;
    struct kl_archive_place place;
    bool last;
    uint8_t staged_id[KL_ID_LEN];
    uint64_t objects, versions;
    Kluis__Store__LeftOut left_out;
    uint64_t fence; /* from kl_restore_fence() */
    bool cancels;   /* true if the caller cancels the restore */
    bool whole;     /* true if all parts are staged already */
    bool again;     /* true if the restore starts over, because a staged object was since revoked */
    struct kl_inheritance *inheritance; /* the restored CAs; set once all parts are staged */
    struct kl_policy_records policies;  /* the staged access policies; likewise */

    /* The part that is being processed, and its command. The records of the command lie in
     * pieces.arena, which is released as soon as the command is packed. */
    struct kl_pieces pieces;
    Kluis__Log__VaultStage op;
    /* The remaining members describe the object to which the next versions belong. */
    uint32_t kind;
    struct kl_bytes object_id, object_key;
};

static bool is_source(const struct restore *r, ProtobufCBinaryData source)
{
    return kl_bytes_eq(kl_pb_view(source), kl_bytes_of(kl_archive_head(r->archive)->id, KL_ID_LEN));
}

/* Returns true if the target was created for this backup. */
static bool is_new_vault(const struct restore *r)
{
    return r->vault->restore_source != NULL && is_source(r, r->vault->restore_source->backup_id);
}

/* ---- pieces ---- */

enum kl_status kl_pieces_read(struct kl_bytes plain, struct kl_pieces *out)
{
    /* MIN is the size of the shortest piece, including its length prefix. */
    enum { LENGTH = 4, MIN = 8 };
    const size_t max = plain.len / MIN + 1;

    kl_arena_init(&out->arena);
    out->n = 0;
    out->list = kl_arena_array(&out->arena, max, sizeof *out->list);
    if (out->list == NULL) {
        return KL_NO_MEMORY;
    }
    while (plain.len != 0) {
        const size_t n = plain.len < LENGTH ? 0 : kl_get_be32(plain.ptr);

        if (plain.len < LENGTH || n > plain.len - LENGTH || out->n == max) {
            return KL_BLOB_MALFORMED;
        }
        out->list[out->n] =
            kluis__archive__piece__unpack(&out->arena.allocator, n, plain.ptr + LENGTH);
        if (out->list[out->n] == NULL) {
            return out->arena.no_memory ? KL_NO_MEMORY : KL_BLOB_MALFORMED;
        }
        out->n++;
        plain = kl_bytes_of(plain.ptr + LENGTH + n, plain.len - LENGTH - n);
    }
    return KL_OK;
}

void kl_pieces_free(struct kl_pieces *pieces)
{
    kl_arena_done(&pieces->arena);
    pieces->n = 0;
}

static enum kl_status malformed(struct kl_call *call, const char *what)
{
    return kl_call_field(call, KL_BLOB_MALFORMED, "part", what);
}

static enum kl_status take_object(struct kl_call *call, const Kluis__Archive__Object *o)
{
    struct restore *r = call->state;
    struct kl_arena *arena = &r->pieces.arena;
    Kluis__Log__VaultStage__Object *to =
        kl_arena_message(arena, &kluis__log__vault_stage__object__descriptor);
    uint8_t *object_id = kl_arena_alloc(arena, KL_ID_LEN);
    const struct kl_identity id = {.vault_id = kl_bytes_of(r->staged_id, KL_ID_LEN),
                                   .object_id = kl_bytes_of(object_id, KL_ID_LEN),
                                   .kind = o->kind};
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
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
    if (to == NULL || object_id == NULL) {
        return KL_NO_MEMORY;
    }
    st = call->entropy->fill(call->entropy->ctx, object_id, KL_ID_LEN);
    st = st == KL_OK
             ? kl_object_key_new(call->keyring, &id, kl_pb_view(r->op.wrapped_key), &wrapped)
             : st;
    to->kind = o->kind;
    to->name = o->name;
    to->current = o->current;
    to->object = o->record;
    to->object->object_id = kl_pb_data(id.object_id);
    to->object->wrapped_key = kl_arena_take(arena, &wrapped);
    r->op.objects[r->op.n_objects++] = to;
    r->kind = o->kind;
    r->object_id = id.object_id;
    r->object_key = kl_pb_view(to->object->wrapped_key);
    return st;
}

static enum kl_status take_version(struct kl_call *call, const Kluis__Archive__Version *v)
{
    struct restore *r = call->state;
    struct kl_identity id = {.vault_id = kl_bytes_of(r->staged_id, KL_ID_LEN),
                             .object_id = r->object_id,
                             .kind = r->kind};
    struct kl_arena *arena = &r->pieces.arena;
    Kluis__Log__VaultStage__Version *to =
        kl_arena_message(arena, &kluis__log__vault_stage__version__descriptor);
    Kluis__Store__VersionRecord *record =
        kl_arena_message(arena, &kluis__store__version_record__descriptor);
    struct kl_buf sealed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;

    if (r->left_out.last) {
        r->left_out.versions++;
        return KL_OK;
    }
    if (r->object_id.len == 0 || v->meta == NULL || v->meta->version_id.len != KL_ID_LEN) {
        return malformed(call,
                         "a version in the backup has no valid id or does not follow its object");
    }
    if (to == NULL || record == NULL) {
        return KL_NO_MEMORY;
    }
    id.version_id = kl_pb_view(v->meta->version_id);
    st = kl_payload_seal(call->keyring, &id, kl_pb_view(r->op.wrapped_key), r->object_key,
                         kl_pb_view(v->payload), &sealed);
    record->meta = v->meta;
    record->sealed = kl_arena_take(arena, &sealed);
    record->previous = v->previous;
    to->object_id = kl_pb_data(r->object_id);
    to->version = record;
    to->deleted_ms = v->deleted_ms;
    to->purge_ms = v->purge_ms;
    r->op.versions[r->op.n_versions++] = to;
    return st;
}

static enum kl_status take_item(struct kl_call *call, Kluis__Archive__Item *item)
{
    struct restore *r = call->state;

    if (item->record == NULL) {
        return malformed(call, "an item in the backup has no record");
    }
    if (item->record->kind == KL_ITEM_REQUEST) {
        bool revoked = false;
        enum kl_status st = kl_call_needs_level(call, KL_LEVEL_20);

        if (st == KL_OK) {
            st = kl_request_revoked(call, r->archive, item->record, &revoked);
        }
        if (st != KL_OK || revoked) {
            return st;
        }
    }
    if ((item->record->kind == KL_ITEM_POLICY || item->record->kind == KL_ITEM_POLICIES) &&
        !is_new_vault(r)) {
        return KL_OK;
    }
    r->op.items[r->op.n_items++] = item->record;
    return kl_item_secret_seal(call, &r->pieces.arena, kl_bytes_of(r->staged_id, KL_ID_LEN),
                               kl_pb_view(r->op.wrapped_key), item);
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

static bool is_scratch(const Kluis__Store__VaultRecord *vault)
{
    return vault->retention_days == KL_RETENTION_DAYS_MIN && !vault->purge_protection &&
           vault->purge_approvals == 0;
}

bool kl_restore_is_rehearsal(const Kluis__Store__VaultRecord *vault)
{
    return is_scratch(vault) && strncmp(vault->name, REHEARSAL, strlen(REHEARSAL)) == 0;
}

static enum kl_status refuse_without_roles(struct kl_call *call)
{
    return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                         "the backup is of a vault that uses RBAC, and this one uses access "
                         "policies: enable RBAC on it, or give a new name");
}

enum kl_status kl_restore_check_protection(struct kl_call *call,
                                           const Kluis__Store__VaultRecord *source,
                                           const Kluis__Store__VaultRecord *target, bool scratch)
{
    if (source->role_based && !target->role_based) {
        return refuse_without_roles(call);
    }
    /* The rules are not compared, because the clients of a restored vault may be elsewhere. */
    if (kl_firewall_is_closed(source->firewall) && !kl_firewall_is_closed(target->firewall)) {
        return kl_call_field(call, KL_NOT_ALLOWED, "vault",
                             "the backup is of a vault with a firewall, and this one admits every "
                             "address: set its default action to Deny, or give a new name");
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
    return KL_OK;
}

bool kl_restore_is_original(const Kluis__Store__VaultRecord *source,
                            const Kluis__Store__VaultRecord *target)
{
    if (source->claim_id.len != 0) {
        return kl_bytes_eq(kl_pb_view(source->claim_id), kl_vault_claim_id(target));
    }
    return strcasecmp(source->name, target->name) == 0 && source->created_ms == target->created_ms;
}

enum kl_status kl_restore_refuse_namesake(struct kl_call *call,
                                          const Kluis__Store__VaultRecord *target)
{
    return kl_object_refuse(call, KL_NOT_ALLOWED, "vault",
                            "the vault %s in the resource group %.48s only has the name of the "
                            "backed-up vault; check who can read it, and choose the target with "
                            "--name",
                            target->name, target->resource_group);
}

/* Compares two authors. A vault that was created below feature level 12 has none. */
static bool is_same_author(const Kluis__Store__Author *a, const Kluis__Store__Author *b)
{
    return a == NULL || b == NULL ? a == b : a->user == b->user && strcmp(a->name, b->name) == 0;
}

/* Refuses a target that the user has not named, unless it is the original or its replacement. That
 * is a vault in the same resource group, created by the caller or by the original's creator. */
static enum kl_status check_owner(struct kl_call *call, const Kluis__Store__VaultRecord *source,
                                  const Kluis__Store__VaultRecord *target)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    const Kluis__Store__Author caller = kl_written_author(call);

    if (!req->name_from_backup || kl_restore_is_original(source, target)) {
        return KL_OK;
    }
    return strcasecmp(source->resource_group, target->resource_group) == 0 &&
                   (is_same_author(target->created_by, &caller) ||
                    is_same_author(target->created_by, source->created_by))
               ? KL_OK
               : kl_restore_refuse_namesake(call, target);
}

/*
 * Refuses a target vault that is less protected than the vault in the backup. The target keeps its
 * own settings. Purge protection and approvals are never lowered, so checking them once is enough.
 * RBAC can be turned off, so apply checks it again when the restore ends.
 *
 * The scratch vault that the client library creates for a restore rehearsal is purged afterwards.
 * It is therefore exempt from the purge checks, but not from those of RBAC and the firewall.
 */
static enum kl_status check_protection(struct kl_call *call,
                                       const Kluis__Store__VaultRecord *source)
{
    struct restore *r = call->state;
    const Kluis__Store__VaultRecord *target = r->vault;
    enum kl_status st;

    if (source == NULL) {
        return malformed(call, "the vault's settings are missing from the backup");
    }
    st = check_owner(call, source, target);
    r->op.needs_roles = source->role_based;
    return st == KL_OK ? kl_restore_check_protection(call, source, target, is_scratch(target)) : st;
}

static enum kl_status take_piece(struct kl_call *call, const Kluis__Archive__Piece *piece)
{
    switch (piece->what_case) {
    case KLUIS__ARCHIVE__PIECE__WHAT_VAULT:
        return check_protection(call, piece->vault->settings);
    case KLUIS__ARCHIVE__PIECE__WHAT_OBJECT:
        return take_object(call, piece->object);
    case KLUIS__ARCHIVE__PIECE__WHAT_VERSION:
        return take_version(call, piece->version);
    case KLUIS__ARCHIVE__PIECE__WHAT_ITEM:
        return take_item(call, piece->item);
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
    struct kl_arena *arena = &r->pieces.arena;
    const size_t n = r->pieces.n;

    r->op.objects = kl_arena_array(arena, n, sizeof *r->op.objects);
    r->op.versions = kl_arena_array(arena, n, sizeof *r->op.versions);
    r->op.items = kl_arena_array(arena, n, sizeof *r->op.items);
    for (size_t i = 0; st == KL_OK && !arena->no_memory && i < n; i++) {
        st = take_piece(call, r->pieces.list[i]);
    }
    if (arena->no_memory) {
        return KL_NO_MEMORY;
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
    Kluis__V1__BackupRestoreResponse *out = kl_response(call);
    enum kl_status st = out == NULL ? KL_NO_MEMORY : answer(call, r->place.number);

    if (st != KL_OK) {
        return st;
    }
    out->done = true;
    st = kl_vault_message(call->arena, record, &out->vault);
    if (st == KL_OK) {
        out->vault->cas_lacking_revocations = kl_inheritance_report(r->inheritance);
    }
    return st;
}

/* Collects the restored CAs, which are stored under `id`. */
static enum kl_status find_cas(struct kl_call *call, struct kl_bytes id)
{
    struct restore *r = call->state;
    const struct kl_archive_head *head = kl_archive_head(r->archive);

    r->inheritance = kl_inheritance_new(call, r->vault, kl_vault_tag(head->vault), head->time_ms);
    return r->inheritance == NULL ? KL_NO_MEMORY : kl_inheritance_add_vault(r->inheritance, id);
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
    return st;
}

static enum kl_status narrow(struct kl_call *call, struct kl_original original,
                             Kluis__Log__VaultSwap *op)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    const struct restore *r = call->state;
    enum kl_status st = req->with_access ? KL_OK : kl_original_check(call, &original, r->vault);

    if (st != KL_OK || original.vault == NULL) {
        return st;
    }
    st = kl_original_narrow_firewall(call->arena, &original, r->vault->firewall,
                                     &op->narrowed_firewall);
    if (st != KL_OK) {
        return st;
    }
    /* A switch to RBAC withdraws all access policies. */
    if (original.vault->role_based && !r->vault->role_based) {
        original.n_policies = 0;
    }
    return kl_original_narrow_policies(call->arena, &original, &r->policies, op);
}

/* Proposes the swap. `original` is NULL if the access needs no comparison. */
static enum kl_status propose_swap(struct kl_call *call, const struct kl_original *original,
                                   struct kl_plan *plan)
{
    const struct restore *r = call->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultSwap op = KLUIS__LOG__VAULT_SWAP__INIT;
    const enum kl_status st = original == NULL ? KL_OK : narrow(call, *original, &op);

    if (st != KL_OK) {
        return st;
    }
    op.vault = r->vault->name;
    op.vault_id = r->vault->vault_id;
    op.staged_id = kl_pb_data(kl_bytes_of(r->staged_id, KL_ID_LEN));
    op.fence = r->fence;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_SWAP;
    command.vault_swap = &op;
    return kl_plan_propose(call, &command, false, swapped, plan);
}

/* Returns true if the restore may undo later withdrawals in the vault's CAs. */
static bool may_undo(const struct kl_call *call, const struct restore *r)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;

    return req->with_access || kl_restore_is_rehearsal(r->vault);
}

static enum kl_status plan_swap(struct kl_call *call, struct kl_plan *plan)
{
    const struct restore *r = call->state;
    const enum kl_status st = may_undo(call, r)
                                  ? KL_OK
                                  : kl_restored_keys_check(call, kl_pb_view(r->vault->vault_id),
                                                           kl_bytes_of(r->staged_id, KL_ID_LEN));

    if (st != KL_OK) {
        return st;
    }
    return is_new_vault(r) && !r->vault->restore_source->with_access
               ? kl_original_plan(call, r->vault->restore_source, propose_swap, plan)
               : propose_swap(call, NULL, plan);
}

/* Plans the steps that end a restore whose parts are all staged. */
static enum kl_status plan_end(struct kl_call *call, struct kl_plan *plan)
{
    struct restore *r = call->state;
    const struct kl_bytes id = kl_bytes_of(r->staged_id, KL_ID_LEN);
    enum kl_status st = kl_policy_records_read(call, id, &r->policies);

    if (st == KL_OK) {
        st = find_cas(call, id);
    }
    return st == KL_OK ? kl_inheritance_plan(r->inheritance, may_undo(call, r), plan_swap, plan)
                       : st;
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

    op->vault = r->vault->name;
    op->vault_id = r->vault->vault_id;
    op->staged_id = kl_pb_data(kl_bytes_of(r->staged_id, KL_ID_LEN));
    op->source = kl_pb_data(kl_bytes_of(kl_archive_head(r->archive)->id, KL_ID_LEN));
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
    r->objects += op->n_objects;
    r->versions += op->n_versions;
    return kl_plan_propose(call, &command, true, staged, plan);
}

/* ---- planning the call ---- */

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
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st =
        kl_core_staged_vault(&call->read->view, call->arena, kl_pb_view(r->vault->vault_id), &s);

    if (st == KL_NOT_FOUND) {
        return KL_OK;
    }
    st = st == KL_OK ? look_for_revoked(call, s) : st;
    if (st != KL_OK || !kl_staged_is_live(call, s)) {
        return st;
    }
    if (!is_source(r, s->source) && call->time_ms < s->updated_ms + KL_VAULT_IDLE_MS) {
        return kl_call_field(
            call, KL_NOT_ALLOWED, "vault",
            "another backup is being restored into this vault; wait, or give a new name");
    }
    if (!is_source(r, s->source) || r->again) {
        return KL_OK;
    }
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
    r->op.wrapped_key = s->wrapped_key;
    if (s->name[0] != 0) {
        st = kl_core_object(&call->read->view, call->arena, kl_pb_view(s->staged_id), s->kind,
                            s->name, KL_WANT_ANY, &object);
    }
    if (st == KL_OK && object != NULL) {
        r->kind = s->kind;
        r->object_id = kl_pb_view(object->object_id);
        r->object_key = kl_pb_view(object->wrapped_key);
    }
    /* KL_NOT_FOUND means that the staged object reached its purge date and was purged. */
    return st == KL_NOT_FOUND ? KL_OK : st;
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
    *(bool *)arg =
        key.len > KIND_AT && kl_item_rules(key.ptr[KIND_AT])->backup != KL_ITEM_BACKUP_MERGE;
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

/* Draws the id and the key of the staged vault. */
static enum kl_status new_staged_vault(struct kl_call *call)
{
    struct restore *r = call->state;
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = call->entropy->fill(call->entropy->ctx, r->staged_id, KL_ID_LEN);

    st = st == KL_OK
             ? kl_vault_key_new(call->keyring, kl_bytes_of(r->staged_id, KL_ID_LEN), &wrapped)
             : st;
    r->op.wrapped_key = kl_arena_take(call->arena, &wrapped);
    return call->arena->no_memory ? KL_NO_MEMORY : st;
}

static enum kl_status stage_part(struct kl_call *call, const Kluis__V1__BackupRestoreRequest *req,
                                 struct kl_plan *plan)
{
    struct restore *r = call->state;
    struct kl_buf plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    enum kl_status st = call->charge(call, 4 * req->part.len);

    st = st == KL_OK && req->number == 0 ? new_staged_vault(call) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_archive_get(r->archive, &r->place, kl_pb_view(req->part), &plain, &r->last);
    if (st != KL_OK && st != KL_NO_MEMORY) {
        st = kl_call_field(call, st, "part", kl_status_info(st)->text);
    }
    st = st == KL_OK ? take_part(call, kl_buf_bytes(&plain)) : st;
    st = st == KL_OK ? plan_stage(call, req->number, plan) : st;
    kl_pieces_free(&r->pieces);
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
        kl_core_staged_vault(&call->read->view, call->arena, kl_pb_view(r->vault->vault_id), &s);

    r->cancels = st == KL_OK && kl_staged_is_live(call, s) && is_source(r, s->source);
    if (!r->cancels) {
        plan->step = KL_STEP_REPLY;
        return st == KL_OK || st == KL_NOT_FOUND ? answer(call, 0) : st;
    }
    st = new_staged_vault(call);
    return st == KL_OK ? plan_stage(call, 0, plan) : st;
}

static void close_archive(void *state)
{
    kl_archive_free(((struct restore *)state)->archive);
}

static enum kl_status restore(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    struct restore *r = call->state;
    char why[sizeof call->explanation];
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
        st = st == KL_OK ? find_cas(call, kl_pb_view(r->vault->vault_id)) : st;
        return st == KL_OK ? answer_done(call, r->vault) : st;
    }
    if (is_new_vault(r) && r->vault->restore_source->with_access && !req->with_access) {
        return kl_call_field(call, KL_NOT_ALLOWED, "with_access",
                             "an unfinished restore with --with-access has created this vault with "
                             "the access of the backup; repeat that option, or give a new name");
    }
    st = kl_restore_fence(call, &r->fence);
    st = st == KL_OK ? read_staged(call, &next) : st;
    if (st == KL_OK && r->whole) {
        return plan_end(call, plan);
    }
    st = st == KL_OK && next == 0 ? check_empty(call) : st;
    if (st != KL_OK || req->part.len == 0 || req->number < next || (r->again && req->number != 0)) {
        plan->step = KL_STEP_REPLY;
        return st == KL_OK ? answer(call, next) : st;
    }
    if (req->number > next) {
        (void)snprintf(why, sizeof why, "parts must be sent in order; part %" PRIu64 " comes next",
                       next);
        return kl_call_field(call, KL_INVALID_ARGUMENT, "number", why);
    }
    return stage_part(call, req, plan);
}

enum kl_status kl_plan_backup_restore(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupRestoreRequest *req = (const void *)call->request;
    struct restore *r = kl_arena_alloc(call->arena, sizeof *r);

    if (r == NULL || kl_arena_defer(call->arena, close_archive, r) != KL_OK) {
        return KL_NO_MEMORY;
    }
    r->op = (Kluis__Log__VaultStage)KLUIS__LOG__VAULT_STAGE__INIT;
    r->left_out = (Kluis__Store__LeftOut)KLUIS__STORE__LEFT_OUT__INIT;
    call->state = r;
    (void)snprintf(call->subject, sizeof call->subject, "%.*s", KL_VAULT_NAME_MAX, req->vault);
    return restore(call, plan);
}
