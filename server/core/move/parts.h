/* The declarations that the files of server/core/move share. */
#ifndef KL_CORE_MOVE_PARTS_H
#define KL_CORE_MOVE_PARTS_H

#include "server/core/move/apply.h"

/* The bytes that follow an object's logical key to name one of its versions or, in the journal
 * only, all of them. */
enum { KL_MOVE_VERSION = 'o', KL_MOVE_DELETED_VERSION = 'z', KL_MOVE_ALL_VERSIONS = '*' };

/* Copies a key of at most KL_KEY_MAX bytes. */
static inline struct kl_key kl_move_key(struct kl_bytes bytes)
{
    struct kl_key key = {.len = bytes.len};

    assert(bytes.len <= KL_KEY_MAX);
    if (bytes.len != 0) {
        memcpy(key.bytes, bytes.ptr, bytes.len);
    }
    return key;
}

/* Borrows bytes for a message. The cast is safe: packing only reads them. */
static inline ProtobufCBinaryData kl_move_data(struct kl_bytes bytes)
{
    return (ProtobufCBinaryData){bytes.len, (uint8_t *)(uintptr_t)bytes.ptr};
}

/* ---- The states of moves (table.c) ---- */

/* Returns true if the move is unfinished or is being swept, so that it belongs in the table. */
bool kl_move_is_open(const Kluis__Log__MoveState *move);
/* Loads the newest state for a valid vault name, or sets *out to NULL. */
enum kl_status kl_move_load(struct kl_txn *txn, const char *vault, Kluis__Log__MoveState **out);
/* Makes a copy of *move the state of its vault, and points *move at the copy. */
enum kl_status kl_move_save(struct kl_txn *txn, Kluis__Log__MoveState **move);

/* Cancels a COPYING move that is in the table (steps.c). `failure` is a static string. */
enum kl_status kl_move_cancel(struct kl_txn *txn, Kluis__Log__MoveState *move, const char *failure);
/* Writes or removes a vault's record with its entries in the indexes (steps.c). */
void kl_move_publish(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, bool visible);
/* Publishes the complete hidden copy of a SWITCHED or STAGING state again, in the group with the id
 * `group` (fence.c). The caller then changes the state's phase. */
enum kl_status kl_move_reveal(struct kl_txn *txn, const Kluis__Log__MoveState *move,
                              uint32_t group);

/* Applies a PUT to a STAGING move (batch.c). Afterwards *move borrows from the batch. */
enum kl_status kl_move_put(struct kl_txn *txn, Kluis__Log__MoveState *move,
                           const Kluis__Log__MoveBatch *batch, struct kl_outcome *out);

/* ---- Objects (records.c) ---- */

/* Returns the length of the object's logical key with which `key` starts, or 0 if there is none. */
size_t kl_move_object_len(struct kl_bytes key);

#endif
