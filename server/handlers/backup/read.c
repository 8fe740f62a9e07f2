/*
 * Produces the backup of a whole vault, one page at a time. Begin writes a StatePin command to the
 * log, which makes every replica keep the state of that moment, and each page is read from that
 * state. The caller holds all progress between pages in an encrypted cursor, so a different leader
 * can serve the next page and a lost page can be produced again.
 *
 * Webhooks and purges that wait for approval are not backed up. Signing requests are left out
 * below feature level 20, because no cluster below that level can restore them.
 */
#include "server/handlers/backup/backups.h"

#include "common/formats/wrapped_key.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/backup/recovery.h"
#include "server/handlers/backup/origin.h"
#include "server/handlers/backup/recovery.h"

#include <stdio.h>
#include <strings.h>

/* The sections of a backup, in the order in which they follow the vault's settings. Each kind of
 * item needs one, unless item_kind.def omits it from backups. */
static const struct step {
    uint32_t item; /* enum kl_item_kind, or 0 for a section of objects */
    uint32_t kind;
    enum kl_want want;
} steps[] = {
    {.item = KL_ITEM_ISSUER},
    {.item = KL_ITEM_CONTACTS},
    {.item = KL_ITEM_POLICY},
    {.item = KL_ITEM_POLICIES},
    {.kind = KL_KIND_SECRET, .want = KL_WANT_LIVE},
    {.kind = KL_KIND_SECRET, .want = KL_WANT_DELETED},
    {.kind = KL_KIND_KEY, .want = KL_WANT_LIVE},
    {.kind = KL_KIND_KEY, .want = KL_WANT_DELETED},
    {.kind = KL_KIND_CERTIFICATE, .want = KL_WANT_LIVE},
    {.kind = KL_KIND_CERTIFICATE, .want = KL_WANT_DELETED},
    /* New sections come last, because a cursor holds the position in this table. */
    {.item = KL_ITEM_CRL},
    {.item = KL_ITEM_REQUEST},
};
enum { STEP_VAULT = 0, STEP_FIRST = 1, STEP_END = STEP_FIRST + sizeof steps / sizeof steps[0] };

struct writer {
    struct kl_call *call;
    struct kl_archive *archive;
    struct kl_read read; /* read of the pinned state */
    Kluis__Store__VaultRecord *vault;
    bool with_requests; /* true if the feature level of that state allows signing requests */
    struct kl_archive_place place;
    uint32_t step;
    char name[KL_OBJECT_NAME_MAX + 1]; /* name of the last item or object that was started */
    uint8_t version_id[KL_ID_LEN];     /* id of the last version written for that object */
    bool within; /* true if the current object may have more versions to write */
    bool any;    /* true if version_id is set */
    bool apart;  /* true while the individually deleted versions are being written */
    bool full;   /* true if the current part is full */
    bool cut;    /* true if a full part stopped the scan, so that records may remain */
    uint64_t objects, versions;
    struct kl_buf plain;   /* plaintext of the current part */
    struct kl_buf payload; /* decrypted payload of the current version */
    enum kl_status st;
};

/* ---- pieces ---- */

static enum kl_status put(struct writer *w, Kluis__Archive__Piece *piece)
{
    const size_t n = kluis__archive__piece__get_packed_size(piece);
    enum kl_status st = kl_buf_put_be32(&w->plain, (uint32_t)n);

    st = st == KL_OK ? kl_pb_pack(&piece->base, &w->plain) : st;
    w->full = w->plain.len >= KL_ARCHIVE_PART_FULL;
    return st;
}

static enum kl_status put_vault(struct writer *w)
{
    static const ProtobufCBinaryData none = {0, NULL};
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__Vault vault = KLUIS__ARCHIVE__VAULT__INIT;
    Kluis__Store__VaultRecord settings = *w->vault;

    settings.vault_id = settings.wrapped_key = none;
    settings.claim_id = kl_pb_data(kl_vault_claim_id(w->vault));
    settings.restored_from = none;
    settings.restore_source = NULL;
    settings.revision = 0;
    settings.backup_key_id = settings.scheduled_key_id = none;
    settings.restored_ms = settings.backup_ms = settings.restore_left_out = 0;
    vault.settings = &settings;
    vault.index = kl_archive_head(w->archive)->index;
    vault.time_ms = kl_archive_head(w->archive)->time_ms;
    piece.what_case = KLUIS__ARCHIVE__PIECE__WHAT_VAULT;
    piece.vault = &vault;
    return put(w, &piece);
}

static enum kl_status put_end(struct writer *w)
{
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__End end = KLUIS__ARCHIVE__END__INIT;

    end.objects = w->objects;
    end.versions = w->versions;
    piece.what_case = KLUIS__ARCHIVE__PIECE__WHAT_END;
    piece.end = &end;
    return put(w, &piece);
}

static bool add_item(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct writer *w = arg;
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__Item item = KLUIS__ARCHIVE__ITEM__INIT;
    Kluis__Store__ItemRecord content = *record;
    const struct kl_arena_mark mark = kl_arena_mark(w->call->arena);

    kl_buf_clear(&w->payload);
    w->st = kl_item_secret_open(w->call, w->vault, &content, &w->payload);
    item.record = &content;
    item.secret = kl_pb_data(kl_buf_bytes(&w->payload));
    piece.what_case = KLUIS__ARCHIVE__PIECE__WHAT_ITEM;
    piece.item = &item;
    (void)snprintf(w->name, sizeof w->name, "%s", record->name);
    w->st = w->st == KL_OK ? put(w, &piece) : w->st;
    kl_arena_rewind(w->call->arena, mark);
    /* A kind of item without a name has only one record, so its scan is complete. */
    w->cut = w->full && record->name[0] != '\0';
    return w->st == KL_OK && !w->cut;
}

/* ---- objects ---- */

struct versions {
    struct writer *w;
    const Kluis__Store__ObjectRecord *object;
};

/* Finds the predecessor of a version, skipping purged versions, because the backup does not contain
 * them. */
static enum kl_status find_previous(const struct versions *of, ProtobufCBinaryData previous,
                                    struct kl_version_place *place)
{
    /* No limit is needed: the search passes only purged versions, and there are few
     * (apply/version.c). */
    size_t looks = SIZE_MAX;
    enum kl_status st = kl_version_place_of(kl_pb_view(previous), place);

    return st == KL_OK && of->object->versions_apart
               ? kl_core_version_place(&of->w->read.view, kl_pb_view(of->object->object_id), true,
                                       &looks, place)
               : st;
}

static bool put_version(const struct versions *of, const Kluis__Store__VersionRecord *record,
                        uint64_t deleted_ms, uint64_t purge_ms)
{
    struct writer *w = of->w;
    struct kl_version_place previous;
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__Version version = KLUIS__ARCHIVE__VERSION__INIT;
    struct kl_identity id = {
        .vault_id = kl_pb_view(w->vault->vault_id),
        .object_id = kl_pb_view(of->object->object_id),
        .kind = steps[w->step - STEP_FIRST].kind,
    };

    if (record->meta == NULL || record->meta->version_id.len != KL_ID_LEN) {
        w->st = KL_CORRUPT;
        return false;
    }
    id.version_id = kl_pb_view(record->meta->version_id);
    kl_buf_clear(&w->payload);
    w->st = kl_payload_open(w->call->keyring, &id, kl_pb_view(w->vault->wrapped_key),
                            kl_pb_view(of->object->wrapped_key), kl_pb_view(record->sealed),
                            &w->payload);
    w->st = w->st == KL_OK ? find_previous(of, record->previous, &previous) : w->st;
    if (w->st != KL_OK) {
        return false;
    }
    version.meta = record->meta;
    version.payload = kl_pb_data(kl_buf_bytes(&w->payload));
    version.previous = kl_pb_data(kl_bytes_of(previous.id, previous.known ? KL_ID_LEN : 0));
    version.deleted_ms = deleted_ms;
    version.purge_ms = purge_ms;
    piece.what_case = KLUIS__ARCHIVE__PIECE__WHAT_VERSION;
    piece.version = &version;
    memcpy(w->version_id, record->meta->version_id.data, KL_ID_LEN);
    w->any = true;
    w->versions++;
    w->st = put(w, &piece);
    w->cut = w->full;
    return w->st == KL_OK && !w->cut;
}

static bool add_version(void *arg, const Kluis__Store__VersionRecord *record)
{
    return put_version(arg, record, 0, 0);
}

static bool add_deleted_version(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                                const Kluis__Store__VersionRecord *record)
{
    return put_version(arg, record, deleted->deleted_ms, deleted->purge_ms);
}

/* Writes the remaining versions of the current object, until the part is full. */
static enum kl_status put_versions(struct writer *w, const Kluis__Store__ObjectRecord *object)
{
    struct versions of = {w, object};
    const struct kl_bytes object_id = kl_pb_view(object->object_id);
    enum kl_status st = KL_OK;

    w->cut = false;
    if (!w->apart) {
        st = kl_core_versions(&w->read.view, object_id,
                              kl_bytes_of(w->version_id, w->any ? KL_ID_LEN : 0), add_version, &of);
        st = st == KL_OK ? w->st : st;
        if (st == KL_OK && !w->cut && object->versions_apart) {
            w->apart = true;
            w->any = false;
        }
    }
    if (st == KL_OK && w->apart) {
        st = kl_core_versions_deleted(&w->read.view, object_id,
                                      kl_bytes_of(w->version_id, w->any ? KL_ID_LEN : 0),
                                      add_deleted_version, &of);
        st = st == KL_OK ? w->st : st;
    }
    if (st == KL_OK && !w->cut) {
        w->within = w->any = w->apart = false;
    }
    return st;
}

static enum kl_status put_object(struct writer *w, const char *name,
                                 const Kluis__Store__ObjectRecord *record)
{
    static const ProtobufCBinaryData none = {0, NULL};
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__Object object = KLUIS__ARCHIVE__OBJECT__INIT;
    Kluis__Store__ObjectRecord content = *record;
    Kluis__Store__VersionRecord *current = NULL;
    const struct kl_arena_mark mark = kl_arena_mark(w->call->arena);
    enum kl_status st =
        kl_core_version(&w->read.view, w->call->arena, kl_pb_view(record->object_id),
                        kl_pb_view(record->current_version), &current);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    content.object_id = content.wrapped_key = none;
    content.request_deleted = none; /* The format has no state of completed requests. */
    /* Each Raft log tracks expiry events itself, so these fields are not copied. */
    content.expiry_ms = content.expiry_s = 0;
    /* The format of backups has no corrections for this cluster's time. */
    content.allowance = NULL;
    content.dated_ms = 0;
    content.misdated = false;
    object.kind = steps[w->step - STEP_FIRST].kind;
    object.name = kl_pb_text(record->name[0] != 0 ? record->name : name);
    object.record = &content;
    object.current = current->meta->attributes;
    piece.what_case = KLUIS__ARCHIVE__PIECE__WHAT_OBJECT;
    piece.object = &object;
    st = put(w, &piece);
    kl_arena_rewind(w->call->arena, mark);
    return st;
}

static bool add_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct writer *w = arg;

    w->st = kl_call_awaited(w->call);
    if (w->st != KL_OK) {
        return false;
    }
    (void)snprintf(w->name, sizeof w->name, "%s", name);
    if (object->managed) {
        return true; /* The key and secret of a certificate are restored with the certificate. */
    }
    if (object->pending && !w->with_requests) {
        return true; /* The object only marks a signing request as deleted. */
    }
    w->st = put_object(w, name, object);
    w->objects++;
    w->within = true;
    if (w->st == KL_OK && !w->full) {
        w->st = put_versions(w, object);
    }
    w->cut = w->full;
    return w->st == KL_OK && !w->cut;
}

/* Continues with the versions of the object at which the previous part ended. */
static enum kl_status resume_object(struct writer *w)
{
    const struct step *s = &steps[w->step - STEP_FIRST];
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st =
        kl_core_object(&w->read.view, w->call->arena, kl_pb_view(w->vault->vault_id), s->kind,
                       w->name, s->want, &object);

    st = st == KL_OK ? put_versions(w, object) : st;
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

static enum kl_status walk(struct writer *w)
{
    const struct step *s = &steps[w->step - STEP_FIRST];
    const struct kl_bytes vault_id = kl_pb_view(w->vault->vault_id);
    enum kl_status st = w->within ? resume_object(w) : KL_OK;

    if (st != KL_OK || w->full) {
        return st;
    }
    w->cut = false;
    if (s->item == 0) {
        st = kl_core_objects(&w->read.view, vault_id, s->kind, s->want, w->name, add_object, w);
    } else if (s->item != KL_ITEM_REQUEST || w->with_requests) {
        st = kl_core_items(&w->read.view, vault_id, s->item, w->name, add_item, w);
    }
    st = st == KL_OK ? w->st : st;
    if (st == KL_OK && !w->cut) {
        w->step++;
        w->name[0] = '\0';
    }
    return st;
}

/* ---- pages ---- */

static enum kl_status put_carried_key(struct writer *w)
{
    const uint8_t *key = NULL;
    const enum kl_status st = kl_backup_key_to_carry(w->call, &key);

    if (st != KL_OK) {
        return st;
    }
    /* A replica that lags can still be below the level at which the backup began. */
    return key == NULL ? KL_UNAVAILABLE : kl_buf_put(&w->plain, key, KL_CARRIED_KEY_LEN);
}

static enum kl_status fill_part(struct writer *w, bool *last)
{
    enum kl_status st;

    kl_buf_clear(&w->plain);
    st = kl_archive_carried_len(w->archive, &w->place) != 0 ? put_carried_key(w) : KL_OK;
    w->full = *last = false;
    while (st == KL_OK && !w->full && !*last) {
        if (w->step == STEP_VAULT) {
            st = put_vault(w);
            w->step++;
        } else if (w->step < STEP_END) {
            st = walk(w);
        } else {
            st = put_end(w);
            *last = true;
        }
    }
    return st;
}

static enum kl_status fill_page(struct writer *w, struct kl_buf *parts, bool *last)
{
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_core_level(&w->read.view, &level);

    w->with_requests = level >= KL_LEVEL_20;
    *last = false;
    while (st == KL_OK && !*last && parts->len < KL_ARCHIVE_PAGE_BYTES) {
        st = fill_part(w, last);
        st = st == KL_OK
                 ? kl_archive_put(w->archive, &w->place, *last, kl_buf_bytes(&w->plain), parts)
                 : st;
    }
    return st;
}

enum kl_status kl_cursor_write(struct kl_arena *arena, const struct kl_archive *archive,
                               const struct kl_archive_place *place, Kluis__Archive__Cursor *c,
                               ProtobufCBinaryData *slot)
{
    struct kl_bytes plain;
    struct kl_buf sealed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;

    c->part = place->number;
    c->before = kl_pb_data(kl_bytes_of(place->before, sizeof place->before));
    st = kl_arena_pack(arena, &c->base, &plain);
    st = st == KL_OK ? kl_archive_seal_cursor(archive, plain, &sealed) : st;
    *slot = kl_arena_take(arena, &sealed);
    return st;
}

enum kl_status kl_cursor_read(struct kl_call *call, const struct kl_archive *archive,
                              ProtobufCBinaryData from, uint32_t last_step,
                              struct kl_archive_place *place, Kluis__Archive__Cursor **out)
{
    struct kl_buf plain = KL_BUF(KL_RECORD_MAX);
    Kluis__Archive__Cursor *c = NULL;
    enum kl_status st = kl_archive_open_cursor(archive, kl_pb_view(from), &plain);

    st = st == KL_OK ? kl_arena_unpack(call->arena, &kluis__archive__cursor__descriptor,
                                       kl_buf_bytes(&plain), &c)
                     : st;
    if (st == KL_OK && (c->before.len != sizeof place->before || c->step > last_step ||
                        strlen(c->name) > KL_OBJECT_NAME_MAX || c->version_id.len > KL_ID_LEN ||
                        c->key.len > KL_KEY_MAX)) {
        st = KL_BLOB_FORMAT; /* The cursor was written by a later release. */
    }
    kl_buf_wipe(&plain);
    if (st != KL_OK) {
        return st == KL_NO_MEMORY
                   ? st
                   : kl_call_field(
                         call, st, "cursor",
                         "the cursor must be passed exactly as the previous response returned it");
    }
    place->number = c->part;
    memcpy(place->before, c->before.data, sizeof place->before);
    *out = c;
    return KL_OK;
}

static enum kl_status write_cursor(const struct writer *w, ProtobufCBinaryData *slot)
{
    Kluis__Archive__Cursor c = KLUIS__ARCHIVE__CURSOR__INIT;

    c.step = w->step;
    c.name = kl_pb_text(w->name);
    c.objects = w->objects;
    c.versions = w->versions;
    c.apart = w->apart;
    /* A version id of one byte, which no real version has, means that the object was started but
     * none of its versions was written yet. */
    c.version_id = kl_pb_data(kl_bytes_of(w->version_id, !w->within ? 0 : w->any ? KL_ID_LEN : 1));
    return kl_cursor_write(w->call->arena, w->archive, &w->place, &c, slot);
}

static enum kl_status read_cursor(struct writer *w, ProtobufCBinaryData from)
{
    Kluis__Archive__Cursor *c = NULL;
    enum kl_status st = kl_cursor_read(w->call, w->archive, from, STEP_END, &w->place, &c);

    if (st != KL_OK) {
        return st;
    }
    w->step = c->step;
    memcpy(w->name, c->name, strlen(c->name) + 1);
    w->within = c->version_id.len != 0;
    w->any = c->version_id.len == KL_ID_LEN;
    w->apart = c->apart;
    if (w->any) {
        memcpy(w->version_id, c->version_id.data, KL_ID_LEN);
    }
    w->objects = c->objects;
    w->versions = c->versions;
    return KL_OK;
}

/* ---- RPC handlers ---- */

enum kl_status kl_backup_open(struct kl_call *call, ProtobufCBinaryData head, const char *geography,
                              const char *subscription, struct kl_archive **out)
{
    enum kl_status st = kl_archive_open(call->keyring, kl_pb_view(head), geography, out);

    if (st == KL_OK && kl_archive_head(*out)->of_group) {
        st = KL_BLOB_MALFORMED; /* This is a cluster backup, not a vault backup. */
    }
    if (st == KL_OK && subscription != NULL &&
        strcasecmp(kl_archive_head(*out)->subscription, subscription) != 0) {
        st = KL_BLOB_SUBSCRIPTION;
    }
    return st == KL_OK || st == KL_NO_MEMORY
               ? st
               : kl_call_field(call, st, "head", kl_backup_refusal(st));
}

enum kl_status kl_backup_plan_pin(struct kl_call *call, enum kl_pin_action action,
                                  const uint8_t id[KL_ID_LEN], bool own, kl_then_fn then,
                                  struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__StatePin op = KLUIS__LOG__STATE_PIN__INIT;

    op.pin_id = kl_pb_data(kl_bytes_of(id, KL_ID_LEN));
    op.release = action == KL_PIN_RELEASE;
    command.op_case = KLUIS__LOG__COMMAND__OP_STATE_PIN;
    command.state_pin = &op;
    return kl_plan_propose(call, &command, own, then, plan);
}

enum kl_status kl_backup_start(struct kl_call *call, const struct kl_archive_head *head,
                               ProtobufCBinaryData *head_out, ProtobufCBinaryData *cursor_out)
{
    Kluis__Archive__Cursor cursor = KLUIS__ARCHIVE__CURSOR__INIT;
    struct kl_archive_place place = {.number = 0};
    struct kl_archive *archive = NULL;
    uint8_t bytes[KL_ARCHIVE_HEAD_LEN];
    enum kl_status st = kl_archive_new(call->keyring, head, bytes);

    st = st == KL_OK
             ? kl_archive_open(call->keyring, kl_bytes_of(bytes, sizeof bytes), NULL, &archive)
             : st;
    if (st != KL_OK) {
        return st;
    }
    memcpy(place.before, bytes + sizeof bytes - sizeof place.before, sizeof place.before);
    *head_out = kl_arena_bytes(call->arena, kl_bytes_of(bytes, sizeof bytes));
    st = kl_cursor_write(call->arena, archive, &place, &cursor, cursor_out);
    kl_archive_free(archive);
    return st;
}

/* Runs once the state is pinned, and returns the backup's header and first cursor. The backup shows
 * the vault as it is in the pinned state. */
static enum kl_status begun(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    struct kl_archive_head *head = call->state;
    Kluis__V1__BackupBeginResponse *r = kl_response(call);
    Kluis__Log__CommandResult *result = NULL;
    struct kl_read read;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    st = r == NULL ? KL_NO_MEMORY : kl_group_read_pinned(call->group, head->id, &read);
    if (st != KL_OK) {
        /* KL_NOT_FOUND means that the state was pinned before this node started. */
        return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
    }
    r->time_ms = head->time_ms = result->time_ms;
    r->index = head->index = read.applied;
    kl_group_read_pinned_end(call->group, &read);
    return kl_backup_start(call, head, &r->head, &r->cursor);
}

static enum kl_status released(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    plan->step = KL_STEP_AGAIN;
    return kl_result_status(call, status, packed);
}

enum kl_status kl_backup_make_room(struct kl_call *call, const char *field, struct kl_plan *plan)
{
    uint8_t id[KL_ID_LEN];

    if (!kl_group_pin_idle(call->group, id)) {
        return kl_call_field(call, KL_EXHAUSTED, field,
                             "a region allows 8 backups at a time; wait for one to end");
    }
    return kl_backup_plan_pin(call, KL_PIN_RELEASE, id, true, released, plan);
}

enum kl_status kl_plan_backup_begin(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupBeginRequest *req = (const void *)call->request;
    struct kl_archive_head *head = kl_arena_alloc(call->arena, sizeof *head);
    Kluis__Store__VaultRecord *vault = NULL;
    const uint8_t *key = NULL;
    enum kl_status st =
        head == NULL ? KL_NO_MEMORY : kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    st = st == KL_OK ? kl_cluster_tag(call->node, &head->cluster_tag) : st;
    if (st == KL_OK) {
        st = kl_backup_key_to_carry(call, &key);
    }
    if (st != KL_OK) {
        return st;
    }
    if (kl_group_pins(call->group) >= KL_PINS_MAX) {
        return kl_backup_make_room(call, "vault", plan);
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s", vault->name);
    (void)snprintf(head->vault, sizeof head->vault, "%s", vault->name);
    (void)snprintf(head->subscription, sizeof head->subscription, "%s", vault->subscription);
    (void)snprintf(head->geography, sizeof head->geography, "%s",
                   kl_call_placement(call).geography);
    memcpy(head->id, call->request_id, KL_ID_LEN);
    head->carries_key = key != NULL;
    call->state = head;
    return kl_backup_plan_pin(call, KL_PIN_CREATE, head->id, false, begun, plan);
}

enum kl_status kl_backup_read_pinned(struct kl_call *call, const struct kl_archive *archive,
                                     struct kl_read *read)
{
    enum kl_status st = kl_group_read_pinned(call->group, kl_archive_head(archive)->id, read);

    /* A repeated request pins another state under the same id, and a follower may lag behind it. */
    if (st == KL_OK && read->applied != kl_archive_head(archive)->index) {
        kl_group_read_pinned_end(call->group, read);
        st = KL_NOT_FOUND;
    }
    return st == KL_NOT_FOUND
               ? kl_call_field(call, st, "head",
                               "this node no longer keeps the state that the backup reads: it was "
                               "restarted, the vault was moved, or the backup took over an hour or "
                               "was idle while it blocked other work; begin again")
               : st;
}

/*
 * Turns KL_SEALED into a permanent error if the pinned state needs a root key that has been
 * destroyed. A rotation waits only for the leader's pins, so another replica can still hold such a
 * state, and no retry could decrypt it.
 */
static enum kl_status check_root_exists(const struct writer *w, enum kl_status st)
{
    return st == KL_SEALED && kl_wrapped_key_root(kl_pb_view(w->vault->wrapped_key)) <
                                  kl_keyring_root(w->call->keyring)
               ? kl_call_field(w->call, KL_NOT_FOUND, "head",
                               "the root key was rotated after the backup began; begin again")
               : st;
}

/* Opens the header, which must name the current backup key. A backup that began before a reseal
 * would open with the old seal, whose holder could also forge a header for any pinned state. */
static enum kl_status open_head(struct writer *w, ProtobufCBinaryData head)
{
    enum kl_status st = kl_backup_key_check(w->call, NULL);

    if (st != KL_OK) {
        return st;
    }
    st = kl_backup_open(w->call, head, NULL, NULL, &w->archive);
    if (st != KL_OK) {
        return st;
    }
    return kl_recovery_is_current_id(w->call->keyring,
                                     kl_bytes_of(head.data + KL_ARCHIVE_AT_KEY_ID, KL_ID_LEN))
               ? KL_OK
               : kl_call_field(w->call, KL_NOT_FOUND, "head",
                               "the backup key was replaced after the backup began; begin again");
}

/* Opens the pinned state, and checks that the backup is of the vault that has this name now,
 * because the caller's permissions were checked for that vault. */
static enum kl_status open_state(struct writer *w, const char *name)
{
    const struct kl_archive_head *head = kl_archive_head(w->archive);
    Kluis__Store__VaultRecord *now = NULL;
    enum kl_status st = kl_read_vault(w->call, name, KL_WANT_LIVE, &now);

    if (st == KL_OK && strcasecmp(head->vault, name) != 0) {
        st = kl_call_field(w->call, KL_INVALID_ARGUMENT, "head",
                           "the header must come from a backup of this vault");
    }
    st = st == KL_OK ? kl_backup_read_pinned(w->call, w->archive, &w->read) : st;
    if (st == KL_OK) {
        st = kl_core_vault(&w->read.view, w->call->arena, name, KL_WANT_LIVE, &w->vault);
        if (st == KL_OK &&
            !kl_bytes_eq(kl_pb_view(w->vault->vault_id), kl_pb_view(now->vault_id))) {
            st = kl_call_field(
                w->call, KL_NOT_FOUND, "head",
                "the header is from a backup of an earlier vault with this name; begin again");
        }
    }
    return st;
}

/* Tells the caller whose backup this is, and what its schedule promises. */
static enum kl_status describe_origin(const struct writer *w, Kluis__V1__BackupReadResponse *r)
{
    struct kl_call *call = w->call;
    Kluis__Store__GroupRecord *group = NULL;
    uint8_t identity[KL_ID_LEN];
    enum kl_status st = kl_cluster_identity(call->node, identity);

    st = st == KL_OK ? kl_core_group(&w->read.view, call->arena, &group) : st;
    if (st != KL_OK) {
        return st;
    }
    r->cluster_identity = kl_arena_bytes(call->arena, kl_bytes_of(identity, sizeof identity));
    r->vault_id = w->vault->vault_id;
    r->scheduled = call->by_schedule;
    if (call->by_schedule && w->vault->backup != NULL) {
        r->every_ms = w->vault->backup->every_s * group->day_ms / (KL_DAY_MS / 1000);
        r->keep = w->vault->backup->keep;
    }
    return KL_OK;
}

enum kl_status kl_plan_backup_read(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupReadRequest *req = (const void *)call->request;
    Kluis__V1__BackupReadResponse *r = kl_response(call);
    struct writer w = {.call = call,
                       .plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX),
                       .payload = KL_BUF(KL_RECORD_MAX),
                       .st = KL_OK};
    struct kl_buf parts = KL_BUF(KL_ARCHIVE_PAGE_BYTES + KL_ARCHIVE_PART_MAX);
    bool last = false;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : call->charge(call, 2 * parts.max);

    plan->step = KL_STEP_REPLY;
    (void)snprintf(call->subject, sizeof call->subject, "%.*s", KL_VAULT_NAME_MAX, req->vault);
    st = st == KL_OK ? open_head(&w, req->head) : st;
    st = st == KL_OK ? read_cursor(&w, req->cursor) : st;
    st = st == KL_OK ? open_state(&w, req->vault) : st;
    st = st == KL_OK ? check_root_exists(&w, fill_page(&w, &parts, &last)) : st;
    st = st == KL_OK && !last ? write_cursor(&w, &r->cursor) : st;
    st = st == KL_OK && last ? describe_origin(&w, r) : st;
    if (st == KL_OK) {
        r->parts = kl_arena_take(call->arena, &parts);
        r->objects = w.objects;
        r->versions = w.versions;
        r->vault_created_ms = w.vault->created_ms;
    }
    if (w.read.store.kv != NULL) {
        kl_group_read_pinned_end(call->group, &w.read);
    }
    kl_archive_free(w.archive);
    kl_buf_wipe(&w.plain);
    kl_buf_wipe(&w.payload);
    kl_buf_wipe(&parts);
    return st;
}

enum kl_status kl_plan_backup_end(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupEndRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__StatePin op = KLUIS__LOG__STATE_PIN__INIT;
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_archive *archive = NULL;
    const bool cancelled = req->cancelled_head.len != 0;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st =
        kl_backup_open(call, cancelled ? req->cancelled_head : req->head, NULL, NULL, &archive);

    (void)snprintf(call->subject, sizeof call->subject, "%.*s", KL_VAULT_NAME_MAX, req->vault);
    if (st == KL_OK && strcasecmp(kl_archive_head(archive)->vault, req->vault) != 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "head",
                           "the header must come from a backup of this vault");
    }
    if (st == KL_OK) {
        op.pin_id = kl_pb_data(kl_bytes_of(kl_archive_head(archive)->id, KL_ID_LEN));
        op.release = true;
        st = kl_core_vault(&call->read->view, call->arena, req->vault, KL_WANT_LIVE, &vault);
        st = st == KL_VAULT_NOT_FOUND || st == KL_VAULT_DELETED ? KL_OK : st;
    }
    if (!cancelled && vault != NULL && vault->created_ms <= kl_archive_head(archive)->time_ms &&
        vault->restored_ms <= kl_archive_head(archive)->time_ms) {
        /* Record the backup time only if the vault was not created again or restored since the
         * backup began. */
        op.vault = vault->name;
        op.vault_id = vault->vault_id;
        op.backup_ms = kl_archive_head(archive)->time_ms;
        st = kl_call_level(call, &level);
    }
    if (level >= KL_LEVEL_18) {
        op.key_id = kl_pb_data(kl_bytes_of(req->head.data + KL_ARCHIVE_AT_KEY_ID, KL_ID_LEN));
        op.scheduled = call->by_schedule;
    }
    if (st == KL_OK) {
        command.op_case = KLUIS__LOG__COMMAND__OP_STATE_PIN;
        command.state_pin = &op;
        st = kl_plan_propose(call, &command, false, kl_answer_done, plan);
    }
    kl_archive_free(archive);
    return st;
}
