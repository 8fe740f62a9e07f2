/*
 * Moves a vault from one Raft group (the source) to another (the target) while it is in use. A
 * driver asks kl_move_next() for each MoveStep (proto/move.proto) and proposes it in one of the two
 * groups. The result of every step carries that group's MoveState.
 *
 *   BEGIN     The source starts a journal of the vault's changed records.
 *   OPEN      The target starts an invisible copy, whose scheduled work does not run.
 *   PUT       The target applies a batch that kl_move_read() has read from the source. The batches
 *             scan the vault, follow the journal, and then compare the two copies by digest.
 *   FREEZE    The source refuses the vault's writes for a short time, so that a last PUT can reach
 *             the end of the journal. The freeze ends when that time has passed.
 *   SWITCH    The source gives the vault up, provided that its journal ends where the target has
 *             read it. This is the commit point. Its safety depends on no clock or freeze.
 *   ACTIVATE  The target publishes the copy, in constant time.
 *   CLEAN     The source makes its data garbage, which its retention scheduler then removes.
 *
 * CANCEL competes with SWITCH in the source's log. DISCARD follows a CANCEL that has won. Only the
 * loss of the target's region undoes a SWITCH, which is safe because the operator has confirmed
 * that the target's nodes are off. fence.c handles copies that a recovery has left.
 *
 * No write is lost, because a write that gets in after a freeze extends the journal. The SWITCH
 * then has no effect, and the move freezes again. No snapshot is kept between batches, so a move
 * survives restarts, and a purge reaches the copy as a deletion. Values stay encrypted. If the
 * digests differ, the move fails and the vault stays in the source. They do not cover the indexes,
 * which the target derives. A move makes no progress if the vault adds more than KL_MOVE_BATCH_MAX
 * journal entries in each round trip between the groups; one write adds several.
 *
 * Purge dates move unchanged, but the target's entry time may be ahead of the source's. The target
 * therefore delays the vault's purges by the lead that it measured at the last batch
 * (MoveState.lead_ms), and at most by KL_CLOCK_SKEW_MS.
 */
#ifndef KL_CORE_MOVE_MOVE_H
#define KL_CORE_MOVE_MOVE_H

#include "server/core/core.h"

#include "move.pb-c.h"

#define KL_MOVE_PHASE(name)  KLUIS__LOG__MOVE_STATE__PHASE__##name
#define KL_MOVE_ACTION(name) KLUIS__LOG__MOVE_STEP__ACTION__##name

/* The most moves that one group takes part in at a time, including those being swept. */
#define KL_GROUP_MOVES_MAX 16
/* The most fenced copies that one group keeps, in addition to its moves. */
#define KL_GROUP_FENCED_MAX 1000
/* The most records that one batch copies or compares. */
#define KL_MOVE_BATCH_MAX 1024
/* The length of a move's first freeze. Each further freeze lasts twice as long, up to the limit. */
#define KL_MOVE_FREEZE_MS     1500
#define KL_MOVE_FREEZE_MAX_MS 12000
/* The most journal entries that the source keeps. A move whose target is further behind fails. */
#define KL_MOVE_JOURNAL_MAX 4000000

/* A command for a vault that is frozen, or that a move has taken away or not yet delivered, is
 * refused with KL_UNAVAILABLE and one of these fields. The refusal is not stored under the request
 * id. */
#define KL_MOVE_FIELD_FROZEN "frozen"
#define KL_MOVE_FIELD_MOVED  "moved"
/* A vault restore or a vault key rotation during a move is refused with KL_NOT_ALLOWED and this
 * field. */
#define KL_MOVE_FIELD_MOVING "moving"
/* The creation of a vault that has the name of a fenced copy is refused with KL_ALREADY_EXISTS and
 * this field. */
#define KL_MOVE_FIELD_FENCED "fenced"

/* The values of MoveState.failure. */
#define KL_MOVE_FAILED_MISSING  "missing"  /* the source has no such vault, or it was purged */
#define KL_MOVE_FAILED_RESTORE  "restore"  /* a restore into the vault is in progress */
#define KL_MOVE_FAILED_ROTATION "rotation" /* the vault's key or the root key is being rotated */
#define KL_MOVE_FAILED_JOURNAL  "journal"  /* the target fell KL_MOVE_JOURNAL_MAX changes behind */
#define KL_MOVE_FAILED_NAME     "name"     /* the target has a vault of that name */
#define KL_MOVE_FAILED_DIGEST   "digest"   /* the two copies differ */
#define KL_MOVE_FAILED_FENCED   "fenced"   /* the group has a fenced copy of that name */

/* Describes a move to kl_move_next(). All members are borrowed. */
struct kl_move {
    const char *vault;
    struct kl_bytes claim_id;
    uint64_t epoch; /* not 0, and higher than that of every earlier move of this vault name */
    uint32_t source, target;
    const char *location;
    bool cancel; /* ends the move, unless the source has switched */
    /* The newest states that steps of this epoch have returned, or NULL if there is none yet. A
     * driver that starts or takes over passes NULL for both. */
    const Kluis__Log__MoveState *at_source, *at_target;
};

enum kl_move_turn {
    KL_MOVE_TO_SOURCE, /* propose the step in the source */
    KL_MOVE_TO_TARGET, /* propose the step in the target */
    KL_MOVE_READ,      /* call kl_move_read() on the source, and propose its step in the target */
    KL_MOVE_FINISHED,  /* the vault has moved */
    KL_MOVE_ABANDONED, /* the vault stays; MoveState.failure of either side may say why */
};

/* Decides the next step of a move. This is a pure function, and *step borrows from *move. Point
 * the vault's claim at the target before proposing a CLEAN. */
enum kl_move_turn kl_move_next(const struct kl_move *move, Kluis__Log__MoveStep *step);

/* Reads the batch that follows the target's state from a snapshot of the source, and packs it into
 * *step as a MoveStep of less than KL_COMMAND_MAX bytes. Returns KL_CHANGED if the source is not
 * copying for that epoch or the snapshot is too old; the driver then forgets at_source. `records` limits
 * the records of the batch, and is at most KL_MOVE_BATCH_MAX. */
KL_MUST_USE enum kl_status kl_move_read(const struct kl_view *source,
                                        const Kluis__Log__MoveState *target, size_t records,
                                        struct kl_buf *step);

/* Loads the state of the newest move of a vault name in this group, or returns KL_NOT_FOUND. Free
 * it with kl_pb_wipe_free() and kl_pb_allocator. */
KL_MUST_USE enum kl_status kl_move_state(const struct kl_view *view, const char *vault,
                                         Kluis__Log__MoveState **out);
/* Loads the group's moves that are unfinished or being swept; the table may be empty. */
KL_MUST_USE enum kl_status kl_move_table(const struct kl_view *view, Kluis__Log__MoveTable **out);
/* Loads the record of a vault that is STAGING or SWITCHED here, which kl_core_vault() does not
 * find. Returns KL_NOT_FOUND if there is none. */
KL_MUST_USE enum kl_status kl_move_hidden_vault(const struct kl_view *view, const char *vault,
                                                Kluis__Store__VaultRecord **out);
/* Returns true if the state explains why the group has no vault of that name: the vault has left
 * for the group `peer`, or is arriving from it. */
bool kl_move_is_elsewhere(const Kluis__Log__MoveState *state);
/* Returns true if the hidden copy of a SWITCHED or STAGING state holds the whole vault. */
bool kl_move_is_complete(const Kluis__Log__MoveState *state);

#endif
