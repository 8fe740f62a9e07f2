/*
 * Exports a group's committed log entries to the archiver. The state machine is pure, so a copy of
 * a group's state (a base) and its later entries give any later state.
 *
 * The leader reads a range of entries from its tail (server/raft/group/tail.h), encrypts it as a
 * segment, and adds a mark, which says that after a read barrier the log ended here at this time.
 * The caller holds its position in that mark, so any later leader can continue the log.
 * client/cli/archive/ stores the segments, and server/recover/replay.h replays them.
 *
 * A restore from the archive is consistent for these reasons:
 * - A base has every record, including the request ids. Without them, a retry in the log would be
 *   applied twice.
 * - Bases and segments use keys that derive from the archive root, because clusters can share a
 *   backup key. A segment is bound to its base, its group, that group's history and its indexes.
 * - All groups are cut at one calendar time, as exactly as their leaders' clocks agree. Safety does
 *   not depend on that, because the restore decides each vault's group from the states that it finds
 *   (server/recover/settle_moves.h), and rebuilds the name claims.
 * - A node never exports a reseal, whose entry holds the new seal under the old one. It exports
 *   every other keyring also outside the segment, which may need a root key from it.
 * - The archiver reads the metadata group last, and keeps the other groups' entries only if that
 *   log has reached its end. No stored entry therefore needs a key that the archive lacks.
 */
#include "server/handlers/backup/archive.h"

#include "server/core/backups.h"
#include "server/core/calendar.h"
#include "server/core/entry.h"
#include "server/core/level.h"
#include "server/core/move/move.h"
#include "server/core/moves.h"
#include "server/crypto/backup/segment.h"
#include "server/handlers/backup/archive_report.h"
#include "server/handlers/backup/fence.h"

#define OP(name) KLUIS__LOG__COMMAND__OP_##name

enum { PAGE_KEYRINGS_MAX = 4096 }; /* More than the entries of a page can hold. */

static const char keys_changed[] = "the seal, the root key or the backup key has changed";
static const char seal_changed[] = "the seal has changed";
static const char vault_moves[] = "a vault is moving to another group";

/* One call of ArchiveRead. */
struct page {
    struct kl_call *call;
    Kluis__V1__ClusterArchiveReadResponse *response;
    /* The archiver follows changes of keys and groups, and the cluster's release restores them. This
     * is false during an upgrade from release 0.19. */
    bool follows_changes;
    uint32_t root;
    const char *ended;
};

/* ---- the end of a chain ---- */

/* Returns why an archive that does not follow changes must not contain the command, or NULL. */
static const char *why_command_ends(const Kluis__Log__Command *c)
{
    switch ((unsigned)c->op_case) {
    case OP(KEYRING_PUT):
    case OP(KEYRING_CHANGE):
        return keys_changed;
    case OP(TOPOLOGY_PUT):
        return "the regions or their groups have changed";
    case OP(COPY_STEP):
    case OP(CLAIM_REPAIR):
        return "a copy of a vault was fenced or resolved";
    case OP(MOVE_UPDATE):
        return c->move_update->action == KLUIS__STORE__MOVE_UPDATE__ACTION__ADVANCE &&
                       c->move_update->move != NULL &&
                       c->move_update->move->phase != KL_MOVE_IS(COPYING) &&
                       c->move_update->move->phase != KL_MOVE_IS(DONE)
                   ? vault_moves
                   : NULL;
    case OP(MOVE_STEP):
        return c->move_step->action == KL_MOVE_ACTION(BEGIN) ||
                       c->move_step->action == KL_MOVE_ACTION(OPEN) ||
                       c->move_step->action == KL_MOVE_ACTION(SWITCH) ||
                       c->move_step->action == KL_MOVE_ACTION(ACTIVATE)
                   ? vault_moves
                   : NULL;
    default:
        return NULL;
    }
}

static enum kl_status export_keyring(struct page *p, const Kluis__Store__KeyringRecord *ring)
{
    Kluis__V1__ClusterArchiveReadResponse *r = p->response;
    struct kl_bytes packed;
    enum kl_status st;

    if (ring == NULL || ring->n_handovers != 0) {
        p->ended = seal_changed;
        return KL_OK;
    }
    if (r->keyrings == NULL) {
        r->keyrings = kl_arena_array(p->call->arena, PAGE_KEYRINGS_MAX, sizeof *r->keyrings);
    }
    if (r->keyrings == NULL || r->n_keyrings == PAGE_KEYRINGS_MAX) {
        return KL_NO_MEMORY;
    }
    st = kl_arena_pack(p->call->arena, &ring->base, &packed);
    if (st == KL_OK) {
        r->keyrings[r->n_keyrings++] = kl_pb_data(packed);
    }
    return st;
}

static enum kl_status check_command(struct page *p, struct kl_bytes packed)
{
    const struct kl_arena_mark mark = kl_arena_mark(p->call->arena);
    Kluis__Log__Command *command = NULL;
    enum kl_status st;

    /* Nearly all commands need not be unpacked. */
    if (p->follows_changes ? !kl_command_is(packed, OP(KEYRING_CHANGE))
                           : kl_command_is(packed, OP(OBJECT_SET))) {
        return KL_OK;
    }
    st = kl_arena_unpack(p->call->arena, &kluis__log__command__descriptor, packed, &command);
    if (st != KL_OK) {
        return st;
    }
    if (p->follows_changes) {
        return export_keyring(p, command->keyring_change->keyring);
    }
    p->ended = why_command_ends(command);
    kl_arena_rewind(p->call->arena, mark);
    return KL_OK;
}

static enum kl_status check_entries(struct page *p, struct kl_bytes entries)
{
    enum kl_status st = KL_OK;
    struct kl_bytes bytes;
    uint64_t index;

    while (st == KL_OK && p->ended == NULL && kl_archive_entries_next(&entries, &index, &bytes)) {
        struct kl_entry entry;
        struct kl_bytes command;

        st = kl_entry_parse(bytes, &entry);
        for (uint32_t i = 0; st == KL_OK && p->ended == NULL && i < entry.count; i++) {
            st = kl_entry_next(&entry, &command);
            if (st == KL_OK) {
                st = check_command(p, command);
            }
        }
    }
    return st;
}

/* ---- marks and segments ---- */

enum kl_status kl_archive_root(const struct kl_call *call, const struct kl_view *view, uint32_t *id)
{
    uint32_t level = KL_LEVEL_1;
    const enum kl_status st = kl_core_level(view, &level);

    *id = level >= KL_LEVEL_20 ? kl_keyring_archive_root(call->keyring)
                               : kl_keyring_root(call->keyring);
    return st;
}

static enum kl_status check_time(struct kl_call *call)
{
    return call->time_ms != 0 && call->calendar_ms != 0
               ? KL_OK
               : kl_call_field(call, KL_UNAVAILABLE, "group",
                               "the node does not know the cluster time yet; try again shortly");
}

static void set_times(const struct kl_call *call, const struct kl_view *view, uint64_t cluster_ms,
                      struct kl_archive_segment *s)
{
    s->cluster_ms = cluster_ms;
    s->offset_ms = (int64_t)call->calendar_ms - (int64_t)kl_core_calendar_ms(view, call->time_ms);
    s->until_ms = (uint64_t)((int64_t)kl_core_calendar_ms(view, cluster_ms) + s->offset_ms);
}

static enum kl_status seal(struct kl_call *call, const struct kl_archive_segment *s,
                           struct kl_bytes entries, ProtobufCBinaryData *slot)
{
    struct kl_buf sealed = KL_BUF(KL_ARCHIVE_SEGMENT_MAX);
    const enum kl_status st = kl_archive_segment_seal(call->keyring, s, entries, &sealed);

    *slot = kl_arena_take(call->arena, &sealed);
    return st;
}

/* Returns true if the mark names this group as it is since it was last restored. The mark is not
 * authenticated, because a rotation may have destroyed its key. The tail checks its position. */
static bool take_mark(struct kl_call *call, ProtobufCBinaryData bytes,
                      const uint8_t history[KL_ID_LEN], struct kl_archive_segment *mark)
{
    size_t len = 0;

    return kl_archive_segment_peek(kl_pb_view(bytes), mark, &len) == KL_OK &&
           mark->group == kl_group_id(call->group) &&
           mark->cluster_ms <= call->time_ms + KL_CLOCK_AGREE_MS &&
           mark->through_ms <= mark->cluster_ms &&
           kl_bytes_eq(kl_bytes_of(mark->history, KL_ID_LEN), kl_bytes_of(history, KL_ID_LEN));
}

/* ---- the start of a chain ---- */

enum kl_status kl_archive_prepare_chain(struct kl_call *call)
{
    const enum kl_status st = check_time(call);

    if (st == KL_OK) {
        kl_group_archive_report(
            call->group,
            &(struct kl_archive_progress){.keep = call->read->applied, .seen_ms = call->time_ms});
    }
    return st;
}

static enum kl_status add_seal_id(struct kl_call *call, const struct kl_view *pinned,
                                  ProtobufCBinaryData *slot)
{
    const struct kl_seal_view *view = call->node->seal;
    Kluis__Store__KeyringRecord *ring = NULL;
    struct kl_seal *held = NULL;
    enum kl_status st = kl_core_keyring(pinned, call->arena, &ring);

    st = st != KL_OK ? st : view == NULL ? KL_SEALED : view->held(view->ctx, &held);
    st = st == KL_OK && !kl_keyring_is_under(ring, held) ? KL_SEALED : st;
    if (st == KL_OK) {
        *slot = kl_arena_bytes(call->arena, kl_bytes_of(kl_seal_id(held), KL_SEAL_ID_LEN));
    }
    kl_seal_free(held);
    return st;
}

enum kl_status kl_archive_start_chain(struct kl_call *call, const uint8_t id[KL_ID_LEN],
                                      const struct kl_view *pinned,
                                      Kluis__V1__ClusterBackupBeginResponse *r)
{
    struct kl_archive_segment mark = {.group = kl_group_id(call->group)};
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st = kl_core_applied(pinned, call->arena, &applied);

    if (st == KL_OK) {
        st = kl_archive_root(call, pinned, &mark.root);
    }
    st = st == KL_OK ? kl_core_cluster_identity(pinned, mark.history) : st;
    st = st == KL_OK && mark.group == 0 ? add_seal_id(call, pinned, &r->seal_id) : st;
    if (st != KL_OK) {
        return st;
    }
    memcpy(mark.chain, id, KL_ID_LEN);
    mark.after = mark.through = applied->index;
    mark.through_ms = applied->time_ms;
    set_times(call, pinned, applied->time_ms, &mark);
    return seal(call, &mark, kl_bytes_of(NULL, 0), &r->mark);
}

/* ---- reading ---- */

static void report(struct kl_call *call, const struct kl_archive_segment *mark)
{
    const Kluis__V1__ClusterArchiveReadRequest *req = (const void *)call->request;
    struct kl_archive_segment stored;

    kl_archive_report(call, mark,
                      take_mark(call, req->stored, mark->history, &stored) ? &stored : NULL);
}

/* Adds what an archiver needs to follow the metadata group. */
static enum kl_status describe_cluster(struct page *p, uint32_t mark_root, bool more)
{
    const struct kl_view *view = &p->call->read->view;
    Kluis__Store__KeyringRecord *ring = NULL;
    enum kl_status st =
        kl_backup_active_groups(p->call->arena, view, &p->response->groups, &p->response->n_groups);

    if (st != KL_OK || !more || mark_root == p->root) {
        return st;
    }
    /* The page is encrypted with a key that only a later page introduces. */
    if (kl_archive_root_reseals(mark_root) != kl_archive_root_reseals(p->root)) {
        p->ended = seal_changed;
        return KL_OK;
    }
    st = kl_core_keyring(view, p->call->arena, &ring);
    return st == KL_OK ? export_keyring(p, ring) : st;
}

static enum kl_status seal_page(struct page *p, struct kl_archive_segment *s,
                                const struct kl_log_position *end, struct kl_bytes entries)
{
    struct kl_call *call = p->call;
    enum kl_status st = KL_OK;

    s->root = p->root;
    s->after = s->through;
    s->through = end->index;
    s->through_ms = end->time_ms;
    /* The call's time was taken before the read barrier. */
    set_times(call, &call->read->view,
              p->response->more || end->time_ms > call->time_ms ? end->time_ms : call->time_ms, s);
    if (entries.len != 0) {
        st = seal(call, s, entries, &p->response->segment);
    }
    s->after = s->through;
    return st == KL_OK ? seal(call, s, kl_bytes_of(NULL, 0), &p->response->mark) : st;
}

/* Answers with the entries after the mark `s`, or sets p->ended. */
static enum kl_status read_on(struct page *p, struct kl_archive_segment *s)
{
    struct kl_call *call = p->call;
    struct kl_log_position position = {s->through, s->through_ms};
    struct kl_buf entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX);
    bool more = false;
    enum kl_status st = kl_group_archive_read(call->group, &position, &entries, &more);

    if (st == KL_NOT_FOUND) {
        p->ended = "the leader no longer has the next log entries";
        return KL_OK;
    }
    if (st != KL_OK || (st = call->charge(call, 2 * entries.len)) != KL_OK ||
        (st = check_entries(p, kl_buf_bytes(&entries))) != KL_OK) {
        goto out;
    }
    if (p->ended == NULL && s->group == 0) {
        st = describe_cluster(p, s->root, more);
    }
    if (st == KL_OK && p->ended == NULL) {
        p->response->more = more;
        st = seal_page(p, s, &position, kl_buf_bytes(&entries));
    }
out:
    kl_buf_wipe(&entries);
    return st;
}

enum kl_status kl_plan_cluster_archive_read(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterArchiveReadRequest *req = (const void *)call->request;
    struct page p = {.call = call, .response = kl_response(call)};
    struct kl_archive_segment mark;
    uint8_t history[KL_ID_LEN];
    uint32_t level = 0;
    enum kl_status st = p.response == NULL ? KL_NO_MEMORY : check_time(call);

    plan->step = KL_STEP_REPLY;
    if (req->mark.len != KL_ARCHIVE_MARK_LEN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "mark",
                             "the mark must be the 144 bytes from an earlier response");
    }
    if (call->stale) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "consistency",
                             "a stale read cannot prove where the log ends; use a strong read");
    }
    if (st != KL_OK || (st = kl_core_cluster_identity(&call->read->view, history)) != KL_OK ||
        (st = kl_core_level(&call->read->view, &level)) != KL_OK ||
        (st = kl_archive_root(call, &call->read->view, &p.root)) != KL_OK) {
        return st;
    }
    p.follows_changes = level >= KL_LEVEL_20 && req->destination_id.len != 0;
    if (!take_mark(call, req->mark, history, &mark)) {
        p.ended = "the identity of the cluster has changed";
    } else if (!p.follows_changes && mark.root != p.root) {
        p.ended = keys_changed;
    } else if (mark.until_ms > call->calendar_ms + KL_CLOCK_AGREE_MS) {
        p.ended = "the clocks were set back";
    } else {
        report(call, &mark);
        st = read_on(&p, &mark);
    }
    if (p.ended != NULL) {
        kluis__v1__cluster_archive_read_response__init(p.response);
        p.response->ended = (char *)(uintptr_t)p.ended;
    }
    return st;
}
