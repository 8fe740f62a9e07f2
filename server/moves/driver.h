/*
 * Carries out the vault moves that the metadata group has recorded, and starts those of an
 * evacuation. It works only while its node leads the metadata group.
 * Each move has one call or proposal in progress at a time. Every step is idempotent, and the
 * source's log decides the outcome (server/core/move/move.h). A new leader therefore needs no state
 * from the old one, and a deposed leader that continues does no harm.
 * The driver has no thread or lock of its own.
 */
#ifndef KL_MOVES_DRIVER_H
#define KL_MOVES_DRIVER_H

#include "proto/methods.h"
#include "server/core/moves.h"
#include "server/raft/group/group.h"

#define KL_MOVE_CHECK_METHOD KL_RPC(Internal, MoveCheck)

struct kl_move_driver;

/* Receives the result of a call. `reply` is the packed response, and is borrowed. */
typedef void (*kl_move_reply_fn)(void *arg, enum kl_status status, struct kl_bytes reply);

struct kl_move_driver_options {
    struct kl_group *group; /* This node's replica of the metadata group. */
    const struct kl_clock *clock;
    unsigned records; /* The most records in a batch; 0 means KL_MOVE_BATCH_MAX. */
    /* The interval between reports of progress and between searches for vaults to evacuate, and the
     * longest delay after a failed step; 0 means 1,000. */
    unsigned period_ms;
    /* How long an evacuation waits before it tries a vault again; 0 means 60,000. */
    unsigned retry_ms;
    /* Calls KL_MOVE_CHECK_METHOD before the copy and before the freeze of each move. */
    bool checks;
    void *ctx;
    /* Calls a method on the leader of a group, and must not block. If it returns KL_OK, `done` is
     * called exactly once, on any thread. */
    enum kl_status (*call)(void *ctx, uint16_t group, const struct kl_method *method,
                           struct kl_bytes request, kl_move_reply_fn done, void *arg);
    /* Asks for a tick, because a call or proposal has ended. It runs on any thread, also after
     * kl_move_driver_free(). May be NULL. */
    void (*wake)(void *ctx);
    /* Reports, during a tick, a move that this driver has ended. May be NULL. */
    void (*ended)(const Kluis__Store__MoveRecord *move);
};

KL_MUST_USE enum kl_status kl_move_driver_new(const struct kl_move_driver_options *options,
                                              struct kl_move_driver **out);
/* Starts the steps that are due. Call it from one thread at a time, about ten times a second and
 * after each wake(). Returns the result of reading the moves from the local replica. */
enum kl_status kl_move_driver_tick(struct kl_move_driver *driver);
/* Releases the driver. If calls or proposals are in progress, the last one frees the memory.
 * Accepts NULL. */
void kl_move_driver_free(struct kl_move_driver *driver);

#endif
