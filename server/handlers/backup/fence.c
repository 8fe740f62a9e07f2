/* Implements fence.h. */
#include "server/handlers/backup/fence.h"

#include "common/alloc.h"
#include "server/core/backup_fence.h"
#include "server/core/move/move.h"
#include "server/handlers/backup/backups.h"

#include "archive.pb-c.h"

/* A move that the local metadata replica has never heard of is awaited for this long after its
 * switch. After kluisd recover, that replica may never hear of it. */
enum { UNKNOWN_MOVE_MS = 600000 };
/* For this long after a move has ended, another is likely to start, as in a script's loop. */
enum { RECENT_MOVE_MS = 600000 };

/* ---- the metadata group ---- */

/* Appends a ClusterHead as further fields of the packed keyring. Clients compare those bytes before
 * and after the backup, and store them, so they handle the fence without knowing it. */
static enum kl_status append_fence(struct kl_arena *arena, struct kl_bytes fence,
                                   uint64_t last_move_epoch, ProtobufCBinaryData *keyring)
{
    Kluis__Archive__ClusterHead head = KLUIS__ARCHIVE__CLUSTER_HEAD__INIT;
    struct kl_buf both = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_buf_put(&both, keyring->data, keyring->len);

    head.fence = kl_pb_data(fence);
    head.last_move_epoch = last_move_epoch;
    st = st == KL_OK ? kl_pb_pack(&head.base, &both) : st;
    *keyring = kl_arena_take(arena, &both);
    return st;
}

static enum kl_status list_groups(struct kl_arena *arena, struct kl_bytes fence, uint32_t **out,
                                  size_t *out_n)
{
    uint16_t ids[KL_GROUPS_MAX];
    const size_t n = kl_backup_fence_groups(fence, ids);
    uint32_t *groups = n == 0 ? NULL : kl_arena_array(arena, n, sizeof *groups);

    if (groups == NULL) {
        return n == 0 ? KL_CORRUPT : KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        groups[i] = ids[i];
    }
    *out = groups;
    *out_n = n;
    return KL_OK;
}

enum kl_status kl_backup_active_groups(struct kl_arena *arena, const struct kl_view *metadata,
                                       uint32_t **groups, size_t *n)
{
    Kluis__Store__TopologyRecord *topology = NULL;
    uint8_t fence[KL_BACKUP_FENCE_MAX];
    enum kl_status st = kl_core_topology(metadata, &topology);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = list_groups(arena, kl_bytes_of(fence, kl_backup_fence(topology, NULL, fence)), groups, n);
    kl_pb_wipe_free(&topology->base, &kl_pb_allocator);
    return st;
}

static bool is_moving(struct kl_arena *arena, const struct kl_view *pinned,
                      const Kluis__Store__TopologyRecord *topology,
                      const Kluis__Store__MovesRecord *moves)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    const uint64_t now_ms =
        kl_core_applied(pinned, arena, &applied) == KL_OK ? applied->time_ms : 0;
    bool moving = false;

    for (size_t i = 0; i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *m = moves->moves[i];

        moving = moving || !kl_move_has_ended(m) || m->ended_ms + RECENT_MOVE_MS > now_ms;
    }
    for (size_t i = 0; i < topology->n_regions; i++) {
        moving = moving || topology->regions[i]->evacuating;
    }
    return moving;
}

enum kl_status kl_backup_add_fence(struct kl_arena *arena, const struct kl_view *pinned,
                                   Kluis__V1__ClusterBackupBeginResponse *r)
{
    Kluis__Store__TopologyRecord *topology = NULL;
    Kluis__Store__MovesRecord *moves = NULL;
    uint8_t bytes[KL_BACKUP_FENCE_MAX];
    enum kl_status st = kl_core_topology(pinned, &topology);

    if (st == KL_NOT_FOUND) {
        /* The topology is about to be stored, which changes the fence as a move does. */
        r->moving = true;
        return KL_OK;
    }
    st = st == KL_OK ? kl_arena_adopt(arena, topology) : st;
    st = st == KL_OK ? kl_core_moves(pinned, &moves) : st;
    st = st == KL_OK ? kl_arena_adopt(arena, moves) : st;
    if (st == KL_OK) {
        const struct kl_bytes fence = kl_bytes_of(bytes, kl_backup_fence(topology, moves, bytes));

        r->moving = is_moving(arena, pinned, topology, moves);
        st = append_fence(arena, fence, moves->last_epoch, &r->keyring);
        st = st == KL_OK ? list_groups(arena, fence, &r->groups, &r->n_groups) : st;
    }
    return st;
}

/* ---- vault groups ---- */

struct check {
    struct kl_arena *arena;
    Kluis__Store__MovesRecord *recorded; /* From the local metadata replica, which may lag. */
    uint64_t time_ms;
    enum kl_status st;
};

static bool is_settled(const struct check *c, const Kluis__Log__MoveState *state)
{
    if (state->phase != KL_MOVE_PHASE(ACTIVE)) {
        return state->phase != KL_MOVE_PHASE(SWITCHED) || state->fenced;
    }
    if (state->epoch > c->recorded->last_epoch) {
        return c->time_ms > state->switch_ms + UNKNOWN_MOVE_MS;
    }
    for (size_t i = 0; i < c->recorded->n_moves; i++) {
        const Kluis__Store__MoveRecord *m = c->recorded->moves[i];

        if (m->epoch == state->epoch) {
            return m->phase != KL_MOVE_IS(COPYING) && m->phase != KL_MOVE_IS(CANCELLING);
        }
    }
    return true;
}

static bool check_finished(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct check *c = arg;
    const struct kl_arena_mark mark = kl_arena_mark(c->arena);
    Kluis__Log__MoveState *state = NULL;

    (void)key;
    c->st = kl_arena_unpack(c->arena, &kluis__log__move_state__descriptor, value, &state);
    c->st = c->st == KL_OK && !is_settled(c, state) ? KL_CHANGED : c->st;
    kl_arena_rewind(c->arena, mark);
    return c->st == KL_OK;
}

static struct kl_group *metadata_of(const struct kl_call *call)
{
    return call->node->group == NULL ? NULL : call->node->group(call->node->ctx, 0);
}

enum kl_status kl_backup_check_moves(const struct kl_call *call, const struct kl_view *pinned,
                                     uint64_t time_ms)
{
    struct kl_group *metadata = metadata_of(call);
    struct check c = {.arena = call->arena, .time_ms = time_ms};
    Kluis__Log__MoveTable *table = NULL;
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_moves(&read.view, &c.recorded);
        kl_group_read_local_end(metadata, &read);
    }
    st = st == KL_OK ? kl_arena_adopt(call->arena, c.recorded) : st;
    st = st == KL_OK ? kl_move_table(pinned, &table) : st;
    st = st == KL_OK ? kl_arena_adopt(call->arena, table) : st;
    for (size_t i = 0; st == KL_OK && i < table->n_moves; i++) {
        st = is_settled(&c, table->moves[i]) ? KL_OK : KL_CHANGED;
    }
    /* The key family 'V' holds the last finished move of each vault name. */
    st = st == KL_OK ? pinned->scan(pinned->ctx, kl_bytes_of("V", 1), kl_bytes_of("W", 1),
                                    check_finished, &c)
                     : st;
    return st == KL_OK ? c.st : st;
}

static enum kl_status released(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                               struct kl_plan *plan)
{
    const enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    return st != KL_OK ? st
                       : kl_call_field(call, KL_UNAVAILABLE, "group",
                                       "a vault is switching between this group and another; try "
                                       "again shortly");
}

enum kl_status kl_backup_release_and_retry(struct kl_call *call, ProtobufCBinaryData id,
                                           struct kl_plan *plan)
{
    return kl_backup_plan_pin(call, KL_PIN_RELEASE, id.data, true, released, plan);
}
