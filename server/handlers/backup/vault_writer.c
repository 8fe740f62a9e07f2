/* Turns the records of a vault into the parts of its backup; see vault_writer.h. */
#include "server/handlers/backup/vault_writer.h"

#include "common/formats/recovery_file.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/backup/backups.h"

#include <stdio.h>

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

/* ---- pieces ---- */

static enum kl_status put(struct kl_vault_writer *w, Kluis__Archive__Piece *piece)
{
    const size_t n = kluis__archive__piece__get_packed_size(piece);
    enum kl_status st = kl_buf_put_be32(&w->plain, (uint32_t)n);

    st = st == KL_OK ? kl_pb_pack(&piece->base, &w->plain) : st;
    w->full = w->plain.len >= KL_ARCHIVE_PART_FULL;
    return st;
}

static enum kl_status put_vault(struct kl_vault_writer *w)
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

static enum kl_status put_end(struct kl_vault_writer *w)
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
    struct kl_vault_writer *w = arg;
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__Item item = KLUIS__ARCHIVE__ITEM__INIT;
    Kluis__Store__ItemRecord content = *record;
    const struct kl_arena_mark mark = kl_arena_mark(w->arena);

    kl_buf_clear(&w->payload);
    w->st = kl_item_secret_open(w->arena, w->keyring, w->vault, &content, &w->payload);
    item.record = &content;
    item.secret = kl_pb_data(kl_buf_bytes(&w->payload));
    piece.what_case = KLUIS__ARCHIVE__PIECE__WHAT_ITEM;
    piece.item = &item;
    (void)snprintf(w->name, sizeof w->name, "%s", record->name);
    w->st = w->st == KL_OK ? put(w, &piece) : w->st;
    kl_arena_rewind(w->arena, mark);
    /* A kind of item without a name has only one record, so its scan is complete. */
    w->cut = w->full && record->name[0] != '\0';
    return w->st == KL_OK && !w->cut;
}

/* ---- objects ---- */

struct versions {
    struct kl_vault_writer *w;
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
               ? kl_core_version_place(&of->w->view, kl_pb_view(of->object->object_id), true,
                                       &looks, place)
               : st;
}

static bool put_version(const struct versions *of, const Kluis__Store__VersionRecord *record,
                        uint64_t deleted_ms, uint64_t purge_ms)
{
    struct kl_vault_writer *w = of->w;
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
    w->st = kl_payload_open(w->keyring, &id, kl_pb_view(w->vault->wrapped_key),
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
static enum kl_status put_versions(struct kl_vault_writer *w,
                                   const Kluis__Store__ObjectRecord *object)
{
    struct versions of = {w, object};
    const struct kl_bytes object_id = kl_pb_view(object->object_id);
    enum kl_status st = KL_OK;

    w->cut = false;
    if (!w->apart) {
        st = kl_core_versions(&w->view, object_id,
                              kl_bytes_of(w->version_id, w->any ? KL_ID_LEN : 0), add_version, &of);
        st = st == KL_OK ? w->st : st;
        if (st == KL_OK && !w->cut && object->versions_apart) {
            w->apart = true;
            w->any = false;
        }
    }
    if (st == KL_OK && w->apart) {
        st = kl_core_versions_deleted(&w->view, object_id,
                                      kl_bytes_of(w->version_id, w->any ? KL_ID_LEN : 0),
                                      add_deleted_version, &of);
        st = st == KL_OK ? w->st : st;
    }
    if (st == KL_OK && !w->cut) {
        w->within = w->any = w->apart = false;
    }
    return st;
}

static enum kl_status put_object(struct kl_vault_writer *w, const char *name,
                                 const Kluis__Store__ObjectRecord *record)
{
    static const ProtobufCBinaryData none = {0, NULL};
    Kluis__Archive__Piece piece = KLUIS__ARCHIVE__PIECE__INIT;
    Kluis__Archive__Object object = KLUIS__ARCHIVE__OBJECT__INIT;
    Kluis__Store__ObjectRecord content = *record;
    Kluis__Store__VersionRecord *current = NULL;
    const struct kl_arena_mark mark = kl_arena_mark(w->arena);
    enum kl_status st = kl_core_version(&w->view, w->arena, kl_pb_view(record->object_id),
                                        kl_pb_view(record->current_version), &current);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    content.object_id = content.wrapped_key = none;
    content.request_deleted = none; /* The format has no state of completed requests. */
    /* Each Raft log tracks expiry events itself, so these fields are not copied. */
    content.expiry_ms = content.expiry_s = content.chain_end_s = 0;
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
    kl_arena_rewind(w->arena, mark);
    return st;
}

static bool add_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct kl_vault_writer *w = arg;

    w->st = w->may_continue == NULL ? KL_OK : w->may_continue(w->arg);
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
static enum kl_status resume_object(struct kl_vault_writer *w)
{
    const struct step *s = &steps[w->step - STEP_FIRST];
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_core_object(&w->view, w->arena, kl_pb_view(w->vault->vault_id), s->kind,
                                       w->name, s->want, &object);

    st = st == KL_OK ? put_versions(w, object) : st;
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

static enum kl_status walk(struct kl_vault_writer *w)
{
    const struct step *s = &steps[w->step - STEP_FIRST];
    const struct kl_bytes vault_id = kl_pb_view(w->vault->vault_id);
    enum kl_status st = w->within ? resume_object(w) : KL_OK;

    if (st != KL_OK || w->full) {
        return st;
    }
    w->cut = false;
    if (s->item == 0) {
        st = kl_core_objects(&w->view, vault_id, s->kind, s->want, w->name, add_object, w);
    } else if (s->item != KL_ITEM_REQUEST || w->with_requests) {
        st = kl_core_items(&w->view, vault_id, s->item, w->name, add_item, w);
    }
    st = st == KL_OK ? w->st : st;
    if (st == KL_OK && !w->cut) {
        w->step++;
        w->name[0] = '\0';
    }
    return st;
}

/* ---- pages ---- */

static enum kl_status fill_part(struct kl_vault_writer *w, bool *last)
{
    enum kl_status st;

    kl_buf_clear(&w->plain);
    st = kl_archive_carried_len(w->archive, &w->place) != 0
             ? kl_buf_put(&w->plain, w->carried_key, KL_CARRIED_KEY_LEN)
             : KL_OK;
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

enum kl_status kl_vault_writer_page(struct kl_vault_writer *w, struct kl_buf *parts, bool *last)
{
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_core_level(&w->view, &level);

    w->plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    w->payload = KL_BUF(KL_RECORD_MAX);
    w->with_requests = level >= KL_LEVEL_20;
    *last = false;
    while (st == KL_OK && !*last && parts->len < KL_ARCHIVE_PAGE_BYTES) {
        st = fill_part(w, last);
        st = st == KL_OK
                 ? kl_archive_put(w->archive, &w->place, *last, kl_buf_bytes(&w->plain), parts)
                 : st;
    }
    kl_buf_wipe(&w->plain);
    kl_buf_wipe(&w->payload);
    return st;
}

/* ---- cursors ---- */

uint32_t kl_vault_writer_last_step(void)
{
    return STEP_END;
}

Kluis__Archive__Cursor kl_vault_writer_cursor(const struct kl_vault_writer *w)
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
    return c;
}

void kl_vault_writer_resume(struct kl_vault_writer *w, const Kluis__Archive__Cursor *c)
{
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
}
