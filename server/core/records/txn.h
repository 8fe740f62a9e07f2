/*
 * The transaction in which one log entry is applied. Writes go to a batch. Reads check that batch
 * before the view of the store, so each command sees the effects of earlier ones. The batch is
 * indexed by a hash table of offsets, so nothing is copied.
 */
#ifndef KL_CORE_RECORDS_TXN_H
#define KL_CORE_RECORDS_TXN_H

#include "common/arena.h"
#include "common/batch.h"
#include "common/view.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"

#include "command.pb-c.h"
#include "record.pb-c.h"

struct kl_txn_slot {
    uint32_t hash;
    uint32_t at; /* 1 + the offset in batch->ops of the key's last operation; 0 = empty slot */
};

struct kl_txn {
    const struct kl_view *view;
    struct kl_batch *batch;
    uint64_t index;
    uint64_t time_ms; /* the entry's time, which is never before that of an earlier entry */
    Kluis__Store__AppliedRecord applied;
    enum kl_status fault; /* the first error of any write; checked after each command */

    struct kl_arena arena; /* memory of the command being applied */
    struct kl_buf value;   /* last value read from the view */
    struct kl_buf packed;  /* message being packed */

    struct kl_txn_slot *slots; /* an open-addressing hash table; slots_n is a power of 2 or 0 */
    size_t slots_n;
    size_t slots_used;
    size_t indexed; /* bytes of batch->ops that are in the index */

    struct kl_arena lasting; /* memory that outlasts a command; it holds the cached vault */
    const Kluis__Store__VaultRecord *vault; /* the vault that kl_txn_vault() has cached, or NULL */
    struct kl_key vault_key;

    bool group_read; /* day_ms and level are loaded; both are 0 if there is no GroupRecord */
    uint64_t day_ms;
    uint32_t level;

    uint32_t records;  /* the number of version records that this entry has written */
    struct kl_buf ids; /* the request ids whose results this entry has stored */
    uint64_t ids_expires_ms;
    bool purges; /* this entry has removed a vault, an object or a version */

    struct kl_buf events; /* packed events of the vault events_of that are not written yet */
    uint8_t events_of[KL_ID_LEN];
    uint32_t events_n;      /* the number of events that this entry has produced so far */
    uint32_t events_before; /* the number of this entry's events that are already written */
    struct kl_buf left; /* lists this entry's event records, so that they can be removed later */

    struct kl_pin_ask pins[KL_PINS_MAX]; /* the snapshots that this entry pins or releases */
    size_t pins_n;

    /* The members below belong to server/core/move. */
    struct kl_arena moves_memory;
    Kluis__Log__MoveTable *moves; /* the group's unfinished moves; NULL if there are none */
    bool moves_changed;           /* the table must be written at the end of the entry */
    /* The COPYING move of the vault that the current command addresses, or NULL. */
    Kluis__Log__MoveState *moving;
    struct kl_key moving_object; /* the logical key of the object that the command addresses */
};

/* Starts a transaction. The caller must set `applied` and `time_ms`, and must not move the
 * struct. */
KL_MUST_USE enum kl_status kl_txn_init(struct kl_txn *txn, const struct kl_view *view,
                                       struct kl_batch *batch);
void kl_txn_done(struct kl_txn *txn);

/* Reads the value at `key`, which stays valid until the next call with txn. Returns KL_OK,
 * KL_NOT_FOUND or a fault. */
KL_MUST_USE enum kl_status kl_txn_get(struct kl_txn *txn, struct kl_key key,
                                      struct kl_bytes *value);
/* Unpacks the record at `key` into arena memory. Returns KL_CORRUPT if it is malformed. */
KL_MUST_USE enum kl_status kl_txn_load(struct kl_txn *txn, struct kl_key key,
                                       const ProtobufCMessageDescriptor *descriptor, void *out);

/* These three write to the batch. They record the first failure in txn->fault instead of returning
 * it. */
void kl_txn_put(struct kl_txn *txn, struct kl_key key, struct kl_bytes value);
void kl_txn_store(struct kl_txn *txn, struct kl_key key, const ProtobufCMessage *record);
void kl_txn_del(struct kl_txn *txn, struct kl_key key);

/* Scans a key range in order, including the uncommitted writes. `fn` must not change the
 * transaction. */
KL_MUST_USE enum kl_status kl_txn_scan(struct kl_txn *txn, struct kl_key from, struct kl_key to,
                                       kl_scan_fn fn, void *arg);
/* Copies up to `max` keys of the range into arena memory. */
KL_MUST_USE enum kl_status kl_txn_keys(struct kl_txn *txn, struct kl_key from, struct kl_key to,
                                       size_t max, struct kl_bytes **keys, size_t *n);

/* Makes a view of the transaction's state, for reads with many scans. It uses arena memory, and is
 * valid until the next write. */
KL_MUST_USE enum kl_status kl_txn_view(struct kl_txn *txn, struct kl_view *view);

/* Gets the length of the group's day, which is cached for the entry. Returns KL_NOT_FOUND before
 * GroupInit. */
KL_MUST_USE enum kl_status kl_txn_day(struct kl_txn *txn, uint64_t *day_ms);
/* Loads the vault at `key` and caches it for consecutive commands on the same vault. The record is
 * valid until a vault record is written or another vault is loaded. Returns KL_OK, KL_NOT_FOUND or
 * a fault. */
KL_MUST_USE enum kl_status kl_txn_vault(struct kl_txn *txn, struct kl_key key,
                                        const Kluis__Store__VaultRecord **out);
/* Gets the log's current feature level, which is KL_LEVEL_1 before GroupInit. Returns KL_OK or a
 * fault. */
KL_MUST_USE enum kl_status kl_txn_level(struct kl_txn *txn, uint32_t *level);
/* Discards the cached day length and feature level. Call it after writing the GroupRecord. */
void kl_txn_group_changed(struct kl_txn *txn);

/* Adds a duration to a time, saturating at UINT64_MAX, because entry times are external input. */
static inline uint64_t kl_time_add(uint64_t time_ms, uint64_t ms)
{
    return time_ms > UINT64_MAX - ms ? UINT64_MAX : time_ms + ms;
}

#endif
