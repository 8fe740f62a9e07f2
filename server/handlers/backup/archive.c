/*
 * Exports a group's committed log entries to the archiver. The state machine is pure, so a copy of
 * a group's state (a base) and its later entries give any later state.
 *
 * The leader reads a range of entries from its tail (server/raft/group/tail.h), encrypts it as a
 * segment, and adds a mark, which says that after a read barrier the log ended here at this time.
 * The caller holds its position in that authenticated mark, so any later leader can continue the
 * chain. client/cli/archive/ stores the segments, and server/recover/replay.h replays them.
 *
 * A restore from the archive is consistent for these reasons:
 * - A base has every record, including the request ids. Without them, a retry in the log would be
 *   applied twice.
 * - Bases and segments use keys that derive from the archive root, because clusters can share a
 *   backup key. A segment is bound to its chain, its group, that group's history and its indexes.
 * - All groups are cut at one calendar time, as exactly as their leaders' clocks agree. Safety does
 *   not depend on that, because no chain holds a step of a move or a change of groups that needs a
 *   step in another group. The restore rebuilds the name claims.
 * - A node never exports a change of the keyring, which can hold the new seal under the old one.
 * - The archiver reads the metadata group last, and keeps the other groups' entries only if that
 *   log has reached its end without such a change. No stored entry therefore needs a key that the
 *   base lacks.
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

#define OP(name) KLUIS__LOG__COMMAND__OP_##name

static const char keys_changed[] = "the seal, the root key or the backup key has changed";
static const char vault_moves[] = "a vault is moving to another group";

/* ---- the end of a chain ---- */

/* Returns why no chain may contain the command, or NULL. A restore cuts the groups at slightly
 * different moments, so a chain must not hold a step that depends on a step of another group. A
 * change of the keyring may also hold the new seal, wrapped by the old one. */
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

static enum kl_status check_entry(struct kl_call *call, struct kl_bytes bytes, const char **ended)
{
    struct kl_entry entry;
    enum kl_status st = kl_entry_parse(bytes, &entry);

    for (uint32_t i = 0; st == KL_OK && *ended == NULL && i < entry.count; i++) {
        const struct kl_arena_mark mark = kl_arena_mark(call->arena);
        Kluis__Log__Command *command = NULL;
        struct kl_bytes packed;

        st = kl_entry_next(&entry, &packed);
        /* Nearly all commands store a version, and need not be unpacked. */
        if (st == KL_OK && !kl_command_is(packed, OP(OBJECT_SET))) {
            st = kl_arena_unpack(call->arena, &kluis__log__command__descriptor, packed, &command);
            *ended = st == KL_OK ? why_command_ends(command) : NULL;
            kl_arena_rewind(call->arena, mark);
        }
    }
    return st;
}

static enum kl_status check_entries(struct kl_call *call, struct kl_bytes entries,
                                    const char **ended)
{
    enum kl_status st = KL_OK;
    struct kl_bytes entry;
    uint64_t index;

    while (st == KL_OK && *ended == NULL && kl_archive_entries_next(&entries, &index, &entry)) {
        st = check_entry(call, entry, ended);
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

/* Returns true if this group has issued the mark since it was last restored. */
static bool open_mark(struct kl_call *call, ProtobufCBinaryData bytes,
                      const uint8_t history[KL_ID_LEN], struct kl_archive_segment *mark)
{
    struct kl_buf nothing = KL_BUF(0);

    return kl_archive_segment_open(call->keyring, kl_pb_view(bytes), mark, &nothing) == KL_OK &&
           mark->group == kl_group_id(call->group) &&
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
                      open_mark(call, req->stored, mark->history, &stored) ? &stored : NULL);
}

/* Answers with the entries after the mark `s`, or sets *ended. */
static enum kl_status read_on(struct kl_call *call, struct kl_archive_segment *s,
                              Kluis__V1__ClusterArchiveReadResponse *r, const char **ended)
{
    struct kl_log_position position = {s->through, s->through_ms};
    struct kl_buf entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX);
    bool more = false;
    enum kl_status st = kl_group_archive_read(call->group, &position, &entries, &more);

    if (st == KL_NOT_FOUND) {
        *ended = "the leader no longer has the next log entries";
        return KL_OK;
    }
    st = st == KL_OK ? call->charge(call, 2 * entries.len) : st;
    st = st == KL_OK ? check_entries(call, kl_buf_bytes(&entries), ended) : st;
    if (st == KL_OK && *ended == NULL) {
        s->through = position.index;
        s->through_ms = position.time_ms;
        /* The call's time was taken before the read barrier. */
        set_times(call, &call->read->view,
                  more || position.time_ms > call->time_ms ? position.time_ms : call->time_ms, s);
        st = entries.len == 0 ? KL_OK : seal(call, s, kl_buf_bytes(&entries), &r->segment);
        s->after = s->through;
        st = st == KL_OK ? seal(call, s, kl_bytes_of(NULL, 0), &r->mark) : st;
        r->more = more;
    }
    kl_buf_wipe(&entries);
    return st;
}

enum kl_status kl_plan_cluster_archive_read(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterArchiveReadRequest *req = (const void *)call->request;
    Kluis__V1__ClusterArchiveReadResponse *r = kl_response(call);
    struct kl_archive_segment mark;
    uint8_t history[KL_ID_LEN];
    const char *ended = NULL;
    uint32_t root = 0;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : check_time(call);

    plan->step = KL_STEP_REPLY;
    if (req->mark.len != KL_ARCHIVE_MARK_LEN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "mark",
                             "the mark must be the 144 bytes from an earlier response");
    }
    if (call->stale) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "consistency",
                             "a stale read cannot prove where the log ends; use a strong read");
    }
    st = st == KL_OK ? kl_core_cluster_identity(&call->read->view, history) : st;
    if (st == KL_OK) {
        st = kl_archive_root(call, &call->read->view, &root);
    }
    if (st != KL_OK) {
        return st;
    }
    if (!open_mark(call, req->mark, history, &mark)) {
        ended = "the root key or the identity of the cluster has changed";
    } else if (mark.root != root) {
        ended = keys_changed;
    } else if (mark.until_ms > call->calendar_ms + KL_CLOCK_AGREE_MS) {
        ended = "the clocks were set back";
    } else {
        report(call, &mark);
        st = read_on(call, &mark, r, &ended);
    }
    r->ended = ended == NULL ? r->ended : (char *)(uintptr_t)ended;
    return st;
}
