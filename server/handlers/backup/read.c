/*
 * Produces the backup of a whole vault, one page at a time. Begin writes a StatePin command to the
 * log, which makes every replica keep the state of that moment, and each page is read from that
 * state. The caller holds all progress between pages in an encrypted cursor, so a different leader
 * can serve the next page and a lost page can be produced again.
 * vault_writer.h produces the content.
 */
#include "server/handlers/backup/backups.h"

#include "common/formats/wrapped_key.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/backup/recovery.h"
#include "server/handlers/backup/origin.h"
#include "server/handlers/backup/recovery.h"
#include "server/handlers/backup/vault_writer.h"

#include <stdio.h>
#include <strings.h>

/* The state of one call for a page. */
struct page {
    struct kl_call *call;
    struct kl_archive *archive;
    struct kl_read read; /* read of the pinned state */
    struct kl_vault_writer writer;
};

/* ---- cursors ---- */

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

static enum kl_status write_cursor(const struct page *p, ProtobufCBinaryData *slot)
{
    Kluis__Archive__Cursor c = kl_vault_writer_cursor(&p->writer);

    return kl_cursor_write(p->call->arena, p->archive, &p->writer.place, &c, slot);
}

static enum kl_status read_cursor(struct page *p, ProtobufCBinaryData from)
{
    Kluis__Archive__Cursor *c = NULL;
    const enum kl_status st = kl_cursor_read(p->call, p->archive, from, kl_vault_writer_last_step(),
                                             &p->writer.place, &c);

    if (st == KL_OK) {
        kl_vault_writer_resume(&p->writer, c);
    }
    return st;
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
static enum kl_status check_root_exists(const struct page *p, enum kl_status st)
{
    return st == KL_SEALED && kl_wrapped_key_root(kl_pb_view(p->writer.vault->wrapped_key)) <
                                  kl_keyring_root(p->call->keyring)
               ? kl_call_field(p->call, KL_NOT_FOUND, "head",
                               "the root key was rotated after the backup began; begin again")
               : st;
}

/* Opens the header, which must name the current backup key. A backup that began before a reseal
 * would open with the old seal, whose holder could also forge a header for any pinned state. */
static enum kl_status open_head(struct page *p, ProtobufCBinaryData head)
{
    enum kl_status st = kl_backup_key_check(p->call, NULL);

    if (st != KL_OK) {
        return st;
    }
    st = kl_backup_open(p->call, head, NULL, NULL, &p->archive);
    if (st != KL_OK) {
        return st;
    }
    return kl_recovery_is_current_id(p->call->keyring,
                                     kl_bytes_of(head.data + KL_ARCHIVE_AT_KEY_ID, KL_ID_LEN))
               ? KL_OK
               : kl_call_field(p->call, KL_NOT_FOUND, "head",
                               "the backup key was replaced after the backup began; begin again");
}

/* Opens the pinned state, and checks that the backup is of the vault that has this name now,
 * because the caller's permissions were checked for that vault. */
static enum kl_status open_state(struct page *p, const char *name)
{
    const struct kl_archive_head *head = kl_archive_head(p->archive);
    Kluis__Store__VaultRecord *now = NULL;
    enum kl_status st = kl_read_vault(p->call, name, KL_WANT_LIVE, &now);

    if (st == KL_OK && strcasecmp(head->vault, name) != 0) {
        st = kl_call_field(p->call, KL_INVALID_ARGUMENT, "head",
                           "the header must come from a backup of this vault");
    }
    st = st == KL_OK ? kl_backup_read_pinned(p->call, p->archive, &p->read) : st;
    if (st == KL_OK) {
        st = kl_core_vault(&p->read.view, p->call->arena, name, KL_WANT_LIVE, &p->writer.vault);
        if (st == KL_OK &&
            !kl_bytes_eq(kl_pb_view(p->writer.vault->vault_id), kl_pb_view(now->vault_id))) {
            st = kl_call_field(
                p->call, KL_NOT_FOUND, "head",
                "the header is from a backup of an earlier vault with this name; begin again");
        }
    }
    return st;
}

/* Tells the caller whose backup this is, and what its schedule promises. */
static enum kl_status describe_origin(const struct page *p, Kluis__V1__BackupReadResponse *r)
{
    struct kl_call *call = p->call;
    Kluis__Store__GroupRecord *group = NULL;
    uint8_t identity[KL_ID_LEN];
    enum kl_status st = kl_cluster_identity(call->node, identity);

    st = st == KL_OK ? kl_core_group(&p->read.view, call->arena, &group) : st;
    if (st != KL_OK) {
        return st;
    }
    r->cluster_identity = kl_arena_bytes(call->arena, kl_bytes_of(identity, sizeof identity));
    r->vault_id = p->writer.vault->vault_id;
    r->scheduled = call->by_schedule;
    if (call->by_schedule && p->writer.vault->backup != NULL) {
        r->every_ms = p->writer.vault->backup->every_s * group->day_ms / (KL_DAY_MS / 1000);
        r->keep = p->writer.vault->backup->keep;
    }
    return KL_OK;
}

static enum kl_status is_awaited(const void *call)
{
    return kl_call_awaited(call);
}

static enum kl_status fill_page(struct page *p, struct kl_buf *parts, bool *last)
{
    struct kl_vault_writer *w = &p->writer;

    if (kl_archive_carried_len(p->archive, &w->place) != 0) {
        const enum kl_status st = kl_backup_key_to_carry(p->call, &w->carried_key);

        if (st != KL_OK) {
            return st;
        }
        if (w->carried_key == NULL) {
            /* A replica that lags can still be below the level at which the backup began. */
            return KL_UNAVAILABLE;
        }
    }
    w->archive = p->archive;
    w->view = p->read.view;
    return kl_vault_writer_page(w, parts, last);
}

enum kl_status kl_plan_backup_read(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__BackupReadRequest *req = (const void *)call->request;
    Kluis__V1__BackupReadResponse *r = kl_response(call);
    struct page p = {.call = call,
                     .writer = {.arena = call->arena,
                                .keyring = call->keyring,
                                .may_continue = is_awaited,
                                .arg = call}};
    struct kl_buf parts = KL_BUF(KL_VAULT_PAGE_MAX);
    bool last = false;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : call->charge(call, 2 * parts.max);

    plan->step = KL_STEP_REPLY;
    (void)snprintf(call->subject, sizeof call->subject, "%.*s", KL_VAULT_NAME_MAX, req->vault);
    st = st == KL_OK ? open_head(&p, req->head) : st;
    st = st == KL_OK ? read_cursor(&p, req->cursor) : st;
    st = st == KL_OK ? open_state(&p, req->vault) : st;
    st = st == KL_OK ? check_root_exists(&p, fill_page(&p, &parts, &last)) : st;
    st = st == KL_OK && !last ? write_cursor(&p, &r->cursor) : st;
    st = st == KL_OK && last ? describe_origin(&p, r) : st;
    if (st == KL_OK) {
        r->parts = kl_arena_take(call->arena, &parts);
        r->objects = p.writer.objects;
        r->versions = p.writer.versions;
        r->vault_created_ms = p.writer.vault->created_ms;
    }
    if (p.read.store.kv != NULL) {
        kl_group_read_pinned_end(call->group, &p.read);
    }
    kl_archive_free(p.archive);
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
