/*
 * The logical records of which a moving vault consists. A logical key names a record independently
 * of the group that stores it. Its first byte names its kind:
 *
 *   key                              value
 *   s kind(1) NAME 0                 ObjectRecord
 *   s kind(1) NAME 0 o version_id    VersionRecord
 *   s kind(1) NAME 0 z version_id    DeletedVersionRecord, with the VersionRecord as its position
 *   v                                VaultRecord
 *   y item_kind(1) NAME 0            ItemRecord
 *
 * events.c and expiring.c describe the kinds h, m and q.
 *
 * Indexes are not logical records; the target derives them. To add a kind, define a struct
 * kl_move_kind and list it in kinds.c.
 */
#ifndef KL_CORE_MOVE_KIND_H
#define KL_CORE_MOVE_KIND_H

#include "server/core/move/move.h"
#include "server/core/records/txn.h"

/* Receives a logical record. `value` is NULL for a key that is not to be copied, which still
 * advances the scan; only a kind that is not compared may pass that. Returns false to stop. */
typedef bool (*kl_move_fn)(void *arg, struct kl_bytes key, const struct kl_bytes *value);

/* In these functions, `move` is the state in the group that `view` or `txn` belongs to. A logical
 * key includes its letter and is shorter than KL_KEY_MAX. */
struct kl_move_kind {
    uint8_t letter;
    /* The digests cover these records, so walk() and get() must give the same bytes in both groups,
     * and every change must be noted. Leave it false for records that expire. */
    bool compared;
    /* Calls `fn` with each logical key above `after` and its value, in ascending order, until `fn`
     * returns false. `after` is empty or starts with the letter. */
    enum kl_status (*walk)(const struct kl_view *view, const Kluis__Log__MoveState *move,
                           struct kl_bytes after, kl_move_fn fn, void *arg);
    /* Replaces *value with the value of a noted key. Returns KL_OK, KL_NOT_FOUND or a fault. */
    enum kl_status (*get)(const struct kl_view *view, const Kluis__Log__MoveState *move,
                          struct kl_bytes key, struct kl_buf *value);
    /* Returns true if put() can take the record. `value` is NULL for a removal. */
    bool (*valid)(struct kl_txn *txn, struct kl_bytes key, const struct kl_bytes *value);
    /* Stores a valid record in the target, or removes it if `value` is NULL. The same record may
     * arrive many times. Returns KL_OK or a fault. */
    enum kl_status (*put)(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                          struct kl_bytes key, const struct kl_bytes *value);
    /* Sees each write to the store while the group has a move, and calls kl_move_note() if a record
     * of this kind has changed. `value` is NULL for a deletion. It may be NULL. */
    void (*written)(struct kl_txn *txn, struct kl_bytes store_key, const struct kl_bytes *value);
    /* Runs once, in constant time, when a step takes effect: BEGIN, FREEZE, SWITCH, CLEAN or CANCEL in
     * the source, or ACTIVATE in the target. `move` is already changed. It may be NULL. */
    enum kl_status (*stepped)(struct kl_txn *txn, Kluis__Log__MoveState *move,
                              Kluis__Log__MoveStep__Action action);
    /* Removes records of a MOVED or DISCARDED vault, and subtracts their number from *budget. The
     * kind is finished when it leaves some budget. *after is the letter alone at first, and keeps
     * its value between calls. It may be NULL if the records expire. */
    enum kl_status (*sweep)(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                            struct kl_key *after, size_t *budget);
};

extern const struct kl_move_kind kl_move_objects, kl_move_vault, kl_move_items;
extern const struct kl_move_kind kl_move_events, kl_move_uses, kl_move_requests;
/* All kinds, by ascending letter, followed by NULL. */
extern const struct kl_move_kind *const kl_move_kinds[];

/* Returns the move in the group's table for this vault id or claim id, in any phase, or NULL. The
 * state is valid until the next MoveStep is applied. */
Kluis__Log__MoveState *kl_move_of(const struct kl_txn *txn, struct kl_bytes id);
/* Works like kl_move_of(), by the vault's name. */
Kluis__Log__MoveState *kl_move_named(const struct kl_txn *txn, const char *vault);
/* Returns true if the vault must not change at time_ms, because it is frozen, is not served here
 * yet, or is no longer served here. `move` may be NULL. */
bool kl_move_is_still(const Kluis__Log__MoveState *move, uint64_t time_ms);
/* Returns the name of the vault that a command addresses in its home group, or NULL. */
const char *kl_command_vault(const Kluis__Log__Command *cmd);
/* Writes a changed logical key to the journal. Does nothing unless `move` is COPYING; it may be
 * NULL. A note delays the switch until the target has read it, so do not note expiries. */
void kl_move_note(struct kl_txn *txn, Kluis__Log__MoveState *move, struct kl_bytes key);

#endif
