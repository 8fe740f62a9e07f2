/*
 * Handles full disks. Equal disks fill at the same time, so no rule here assumes that another node
 * has space.
 *
 * A store whose disk is full continues on its reserve (server/store/leveldb/reserve.h). It still
 * applies every committed entry, so the node can lead and serve reads. Only when the reserve is
 * used up too do committed entries wait in the backlog (apply.c).
 *
 * - While its own store or the stores of a majority are full, a leader proposes only commands that
 *   free space or take access away (reserve.c). The others are refused with KL_NO_SPACE.
 * - A node on its reserve shreds purged data at once, because that frees the space.
 * - A leader whose disk is full transfers leadership only if writes can continue at the successor,
 *   or if it cannot serve reads and the successor can.
 */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "server/raft/group/reserve.h"
#include "server/runtime/log.h"

enum {
    PATIENCE_ELECTIONS = 2, /* election timeouts that proposals wait for a successor or for space */
    NOTICE_TICKS = 2, /* a follower whose disk has filled too reports it within so many ticks */
};

static uint64_t notice_us(const struct kl_group *g)
{
    return (uint64_t)NOTICE_TICKS * g->options.tick_ms * 1000;
}

static bool own_log_is_short(const struct kl_group *g)
{
    return g->io_wrapper.io->capacity < KL_LOG_CAPACITY_MIN_KB;
}

/* ---- this node's store ---- */

enum kl_room kl_group_room(const struct kl_group *g)
{
    return g->backlog != NULL ? KL_ROOM_NONE : g->space.on_reserve ? KL_ROOM_RESERVE : KL_ROOM_FREE;
}

void kl_group_room_changed(struct kl_group *g)
{
    const bool full = kl_group_room(g) != KL_ROOM_FREE;

    if (full == g->no_space_store) {
        return;
    }
    g->no_space_store = full;
    g->changed = true;
    if (full) {
        kl_log(KL_LOG_ERROR, "raft",
               "the store's disk is full: enlarge it, or delete and purge what is no longer needed "
               "group=%u",
               (unsigned)g->options.id);
    } else {
        kl_log(KL_LOG_INFO, "raft", "the store's disk has space again group=%u",
               (unsigned)g->options.id);
    }
}

enum kl_status kl_group_read_status(struct kl_group *g, enum kl_status st)
{
    if (st != KL_IO || g->options.store_on_reserve == NULL) {
        return st;
    }
    return g->space.on_reserve || g->options.store_on_reserve(g->host->ctx, g, g->kv, false)
               ? KL_NO_SPACE
               : st;
}

static void hurry_shredding(struct kl_group *g, uint64_t now)
{
    const uint64_t after_us = (uint64_t)KL_SHRED_FULL_MS * 1000;
    struct kl_shred *s = &g->shred;

    if (s->step == KL_SHRED_IDLE && s->owed != 0 && now - s->since_us >= after_us) {
        g->overdue.hurries = true;
    }
    if (s->retry_us > now + after_us) {
        s->retry_us = now + after_us;
    }
}

static void reserve_check(struct kl_group *g, uint64_t now)
{
    struct kl_space *s = &g->space;

    if (g->options.store_on_reserve == NULL ||
        now - s->looked_us < (uint64_t)g->options.tick_ms * 1000) {
        return;
    }
    s->looked_us = now;
    if (!own_log_is_short(g)) {
        s->log_fit_us = now;
    }
    if (g->options.store_release_reserve != NULL && atomic_load(&g->applied) < s->released_below) {
        g->options.store_release_reserve(g->kv); /* A snapshot needs the space. */
        s->on_reserve = true;
    } else {
        /* The log has no reserve of its own, so a log that lacks space also releases the store's
         * reserve. A brief lack of a preallocated segment is normal and is ignored. */
        s->on_reserve = g->options.store_on_reserve(
            g->host->ctx, g, g->kv,
            s->on_reserve || now - s->log_fit_us >= (uint64_t)KL_LOG_PROBE_MS * 1000 / 2);
    }
    kl_group_backlog_retry(g);
    kl_group_room_changed(g);
    if (s->on_reserve) {
        kl_group_pins_drop(g); /* pins keep purged records on the disk */
        hurry_shredding(g, now);
    }
}

/* ---- the other nodes, as their leader sees them ---- */

/* Returns the index of the last committed entry that holds commands. */
static uint64_t last_command(const struct kl_group *g)
{
    return g->backlog != NULL ? g->space.backlog_last : atomic_load(&g->applied);
}

bool kl_group_is_full(const struct kl_ack *ack)
{
    return ack->heard_us != 0 &&
           (ack->capacity < KL_LOG_CAPACITY_MIN_KB || ack->room > KL_ROOM_FREE);
}

static bool log_is_short(const struct kl_ack *ack)
{
    return ack->capacity < KL_LOG_CAPACITY_MIN_KB;
}

static bool store_is_full(const struct kl_ack *ack)
{
    return ack->room == KL_ROOM_RESERVE || ack->room == KL_ROOM_NONE;
}

/* Returns true if fewer than a majority of voters have space. `own` says that this node lacks
 * it. */
static bool majority_lacks(struct kl_group *g, bool own, bool (*lacks)(const struct kl_ack *ack))
{
    const struct raft *r = &g->raft;
    unsigned voters = 0;
    unsigned lacking = 0;

    for (unsigned i = 0; i < r->configuration.n; i++) {
        const struct raft_server *s = &r->configuration.servers[i];
        const struct kl_ack *ack;

        if (s->role != RAFT_VOTER) {
            continue;
        }
        voters++;
        if (s->id == r->id) {
            lacking += own;
            continue;
        }
        ack = kl_group_ack(g, s->id);
        lacking += ack != NULL && ack->heard_us != 0 && lacks(ack);
    }
    return voters != 0 && voters - lacking <= voters / 2;
}

/* ---- the log ---- */

/*
 * Checks that enough voters have log space for a few segments. It replaces libraft's check, which
 * would also refuse Raft's internal entries. Segments are preallocated, and a busy disk may be late
 * with them, so proposals first wait and are refused only if the shortage lasts. A probe (an empty
 * entry) makes the storage try to allocate again after it has stopped trying.
 */
static void log_check(struct kl_group *g, uint64_t now)
{
    const struct raft *r = &g->raft;
    const bool own = own_log_is_short(g);
    bool full;

    if (!(g->lead_term == 0 ? own : majority_lacks(g, own, log_is_short))) {
        g->short_since_us = 0;
    } else if (g->short_since_us == 0) {
        g->short_since_us = now;
    }
    full = g->short_since_us != 0 && now - g->short_since_us >= (uint64_t)KL_LOG_PROBE_MS * 1000;
    if (full != g->no_space_log) {
        g->no_space_log = full;
        g->changed = true;
    }
    if (g->short_since_us != 0 && g->lead_term != 0 && raft_transferee(r) == 0 &&
        now - g->probe_us >= (uint64_t)KL_LOG_PROBE_MS * 1000 &&
        (g->probe_term != g->lead_term || r->last_applied >= g->probe_index)) {
        g->probe_us = now;
        g->probe_term = g->lead_term;
        g->probe_index = raft_last_index(&g->raft) + 1;
        memset(&g->probe, 0, sizeof g->probe);
        (void)raft_barrier(&g->raft, &g->probe, NULL);
    }
}

/* ---- handing over ---- */

/* Returns the voter that a leader with a full disk should hand over to, or NULL. */
static const struct kl_ack *relief(struct kl_group *g)
{
    const uint64_t node = kl_group_successor(g);
    const struct kl_ack *ack = node == 0 ? NULL : kl_group_ack(g, node);

    /* A witness, a drained node or an unfit one would only hand leadership back. */
    if (ack == NULL || ack->withholds || kl_placement_distance(g, node) >= KL_DISTANCE_DRAINED ||
        !kl_placement_is_fit(g, node)) {
        return NULL;
    }
    if (!g->ready && g->backlog != NULL) { /* this leader cannot serve reads */
        return ack->room == KL_ROOM_NONE ? NULL : ack;
    }
    return g->space.majority_full || kl_group_is_full(ack) ? NULL : ack;
}

/*
 * A full disk on the leader alone must not stop writes. A full store is certain at once; the log's
 * prepared space may run short for a moment on any busy node.
 */
static void hand_over_check(struct kl_group *g, uint64_t now)
{
    struct kl_space *s = &g->space;
    const struct kl_ack *ack;

    if (g->lead_term == 0 || !(g->no_space_store || (!g->no_space_log && own_log_is_short(g)))) {
        s->full_since_us = 0;
        return;
    }
    if (s->full_since_us == 0) {
        s->full_since_us = now;
    }
    if (!g->no_space_store && now - s->full_since_us < (uint64_t)KL_LOG_PROBE_MS * 1000) {
        return;
    }
    ack = relief(g);
    /* A node notices that its store is full only when it writes. So the successor must have applied
     * the entries that this node failed on. */
    if (ack != NULL && ack->sent_us > s->full_since_us + notice_us(g) &&
        (!g->no_space_store || ack->applied >= last_command(g)) && kl_group_may_yield(g)) {
        kl_log(KL_LOG_INFO, "raft", "handing leadership over group=%u to=%llu why=\"%s\"",
               (unsigned)g->options.id, (unsigned long long)ack->node, "this node's disk is full");
        kl_group_yield(g, ack->node, NULL);
    }
}

void kl_group_space_step(struct kl_group *g)
{
    const uint64_t now = kl_group_now_us(g);
    bool majority_full;

    reserve_check(g, now);
    if (g->dead) {
        return;
    }
    log_check(g, now);
    majority_full = g->lead_term != 0 && majority_lacks(g, g->no_space_store, store_is_full);
    g->changed = g->changed || majority_full != g->space.majority_full;
    g->space.majority_full = majority_full;
    if (g->space.reserve.used != 0 && !kl_group_lacks_space(g)) {
        g->space.reserve = (struct kl_reserve_budget){};
    }
    hand_over_check(g, now);
}

/* ---- which commands are proposed ---- */

static bool leads_to_space(const Kluis__Log__Command *c)
{
    switch (c->op_case) {
    case KLUIS__LOG__COMMAND__OP_OBJECT_DELETE:
    case KLUIS__LOG__COMMAND__OP_OBJECT_PURGE:
    case KLUIS__LOG__COMMAND__OP_VERSIONS_DELETE:
    case KLUIS__LOG__COMMAND__OP_VERSION_PURGE:
    case KLUIS__LOG__COMMAND__OP_VAULT_DELETE:
    case KLUIS__LOG__COMMAND__OP_VAULT_PURGE:
    case KLUIS__LOG__COMMAND__OP_ITEM_DELETE:
    case KLUIS__LOG__COMMAND__OP_PURGE_DUE:
    case KLUIS__LOG__COMMAND__OP_CLOCK_UPDATE: /* Purges wait for corrected deadlines. */
    case KLUIS__LOG__COMMAND__OP_LEVEL_RAISE:  /* Nothing is served below KL_LEVEL_FLOOR. */
    /* The following commands complete a purge. */
    case KLUIS__LOG__COMMAND__OP_COLLECT:
    case KLUIS__LOG__COMMAND__OP_CLEANUP:
    case KLUIS__LOG__COMMAND__OP_VAULT_RELEASE:
    case KLUIS__LOG__COMMAND__OP_OUTBOX_DONE:
    /* A purge may need a role assignment, an approval or the revocation of backups. */
    case KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE:
    case KLUIS__LOG__COMMAND__OP_RESTORE_FENCE:
    /* A recovered group serves no call, and so no purge, until its copies are checked. */
    case KLUIS__LOG__COMMAND__OP_COPY_STEP:
    case KLUIS__LOG__COMMAND__OP_CLAIM_REPAIR:
        return true;
    case KLUIS__LOG__COMMAND__OP_NODE_MARK: /* a removed node loses its access to the cluster */
        return c->node_mark != NULL && c->node_mark->mark == KLUIS__LOG__NODE_MARK__MARK__REMOVE;
    case KLUIS__LOG__COMMAND__OP_STATE_PIN: /* a pinned state keeps purged records on the disk */
        return c->state_pin != NULL && c->state_pin->release;
    case KLUIS__LOG__COMMAND__OP_VAULT_STAGE: /* keep_ms 0 cancels a restore */
        return c->vault_stage != NULL && c->vault_stage->keep_ms == 0;
    /* A move must be able to end, because a switched vault is unavailable until then, and its end
     * removes one of the two copies. Only the copying needs space. */
    case KLUIS__LOG__COMMAND__OP_MOVE_STEP:
        return c->move_step != NULL &&
               c->move_step->action != KLUIS__LOG__MOVE_STEP__ACTION__OPEN &&
               c->move_step->action != KLUIS__LOG__MOVE_STEP__ACTION__PUT;
    case KLUIS__LOG__COMMAND__OP_MOVE_UPDATE:
        return c->move_update != NULL &&
               c->move_update->action != KLUIS__STORE__MOVE_UPDATE__ACTION__START;
    default:
        return false;
    }
}

static bool may_use_reserve(struct kl_bytes command)
{
    Kluis__Log__Command *c =
        kluis__log__command__unpack(&kl_pb_allocator, command.len, command.ptr);
    const bool may =
        c != NULL && (leads_to_space(c) || kl_reserve_may_restrict(c) || kl_reserve_is_recovery(c));

    kl_pb_wipe_free((ProtobufCMessage *)c, &kl_pb_allocator);
    return may;
}

bool kl_group_lacks_space(const struct kl_group *g)
{
    return g->no_space_log || g->no_space_store || g->space.majority_full;
}

bool kl_group_awaits_relief(struct kl_group *g, uint64_t now)
{
    return g->no_space_store && !g->no_space_log &&
           now - g->space.full_since_us <=
               notice_us(g) + PATIENCE_ELECTIONS * kl_group_timeout_us(g) &&
           relief(g) != NULL;
}

bool kl_group_refuses(const struct kl_group *g, struct kl_bytes command, uint64_t now)
{
    return g->no_space_log ||
           (g->backlog != NULL &&
            now - g->space.backlog_us > PATIENCE_ELECTIONS * kl_group_timeout_us(g)) ||
           !may_use_reserve(command);
}
