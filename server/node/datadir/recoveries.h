/*
 * The record that `kluisd recover` makes, and the file in which a node keeps the records that it
 * knows. later_recovery.h describes how running nodes use them.
 *
 * The structs consist of bytes, so they are also the layout on the disk and between nodes. Integers
 * are big-endian. The file DIR/recoveries is replaced atomically:
 *
 *   size    content
 *      8    "kluisrc1"
 *   1650n   struct kl_known_recovery, n times
 *      4    kl_hash() of the preceding bytes
 */
#ifndef KL_NODE_RECOVERIES_H
#define KL_NODE_RECOVERIES_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"

enum {
    KL_RECOVERIES_MAX = 32,
    /* A survivor can know two directories of one node: the registered one and the last it met. */
    KL_GIVEN_UP_MAX = 2 * KL_NODES_MAX,
    KL_RECOVERY_KEY_LEN = 32,
};

struct kl_named_directory {
    uint8_t node[8]; /* 0 in an unused entry. */
    uint8_t uuid[KL_ID_LEN];
};

struct kl_recovery_record {
    uint8_t id[KL_ID_LEN]; /* A random number. */
    uint8_t time_ms[8];    /* The wall clock of the survivor. */
    struct kl_named_directory survivor;
    uint8_t
        groups[KL_GROUPS_MAX / 8]; /* Bit N % 8 of byte N / 8 is set if group N was taken over. */
    struct kl_named_directory given_up[KL_GIVEN_UP_MAX];
};

enum kl_recovery_state {
    KL_RECOVERY_PENDING = 1, /* The survivor has not started yet, so it can still be undone. */
    KL_RECOVERY_IN_FORCE = 2,
    KL_RECOVERY_OVERRIDDEN = 3,
};

struct kl_known_recovery {
    struct kl_recovery_record record;
    uint8_t state;   /* enum kl_recovery_state */
    uint8_t has_key; /* 1 once `key` is set. */
    /* The proof key under the first seal that this node held with the record. It can prove nothing
     * but this record, and still convinces the old nodes after a reseal. */
    uint8_t key[KL_RECOVERY_KEY_LEN];
};

struct kl_recoveries {
    struct kl_known_recovery known[KL_RECOVERIES_MAX];
    size_t n;
};

struct kl_named_directory kl_directory_name(uint64_t node, const uint8_t uuid[KL_ID_LEN]);
bool kl_recovery_gives_up(const struct kl_recovery_record *r, struct kl_named_directory directory);
/* Adds a directory to the record. Returns false if the record is full. */
bool kl_recovery_give_up(struct kl_recovery_record *r, struct kl_named_directory directory);
/* Adds the directory with which the node last connected to data_dir. Returns false if none has. */
bool kl_recovery_give_up_last_met(struct kl_recovery_record *r, const char *data_dir,
                                  uint64_t node);

/* Returns the recovery with this id, or NULL. */
struct kl_known_recovery *kl_recoveries_find(struct kl_recoveries *list,
                                             const uint8_t id[KL_ID_LEN]);
/* Returns a recovery in force that gives up the directory, or NULL. */
const struct kl_recovery_record *kl_recoveries_against(const struct kl_recoveries *list,
                                                       struct kl_named_directory directory);
/* Adds a record. In a full list, it replaces the oldest one. */
void kl_recoveries_add(struct kl_recoveries *list, const struct kl_recovery_record *record,
                       enum kl_recovery_state state);
/* Takes a group whose recovery was undone out of the pending records, and drops those that have no
 * other group. */
void kl_recoveries_undo(struct kl_recoveries *list, uint16_t group);

/* Reads the file; a missing one is an empty list. These two functions write a message to err if they
 * return KL_IO, KL_CORRUPT or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_recoveries_read(const char *data_dir, struct kl_recoveries *out,
                                              char *err, size_t err_len);
KL_MUST_USE enum kl_status kl_recoveries_write(const char *data_dir,
                                               const struct kl_recoveries *list, char *err,
                                               size_t err_len);
/* Returns KL_FORBIDDEN, with advice in err, if a recovery in force has given up this directory. */
KL_MUST_USE enum kl_status kl_recoveries_check(const struct kl_recoveries *list,
                                               struct kl_named_directory own, char *err,
                                               size_t err_len);

#endif
