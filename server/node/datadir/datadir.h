/* Manages a node's data directory: records which node it belongs to, and ensures that only one
 * process uses it.
 *
 *   DIR/lock        locked with flock(2) while the node runs
 *   DIR/identity    a text file, written by --init or --join:
 *                     kluis data directory 1
 *                     cluster NAME
 *                     node ID
 *                     uuid 32-HEX-DIGITS
 *                     initial yes|no
 *                   followed by this line for each group that has a replica here:
 *                     group N
 *   DIR/identity.restoring
 *                   replaces DIR/identity while kluisd restore runs, so that no node starts
 *   DIR/cluster     the cluster's nodes, regions and settings (server/node/datadir/cluster_file.h)
 *   DIR/lives       the incarnation counters (server/peers/peers_incarnation.h)
 *   DIR/search-coverage
 *                   the periods that the audit files should cover (server/audit/coverage.h)
 *   DIR/recoveries  the known runs of kluisd recover (server/node/datadir/recoveries.h)
 *   DIR/regions     the regions that the cluster was created with (server/node/datadir/regions.c)
 *   DIR/seal-id     the id of the keyring's seal, for --check (server/node/tasks/keyring/seal_manager.c)
 *   DIR/temporary   marks a temporary node (server/node/datadir/temporary.h)
 *   DIR/pin-refused, DIR/pin-suspended
 *                   keep checks from trying the HSM's PIN (server/node/checks/start.h)
 *   DIR/left-gN     a text file, written before a replica of group N is shredded:
 *                     term TERM
 *                     index INDEX
 *                     generation GENERATION
 *   DIR/recover-TIME
 *                   the logs from before kluisd recover, until the node starts
 *   DIR/gN          one directory for each group, with log, state and staged
 *   DIR/gN/guest    marks a restored group in which this node would not normally vote
 */
#ifndef KL_DATADIR_H
#define KL_DATADIR_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"
#include "server/runtime/clock.h"

#include <stdbool.h>

struct kl_datadir {
    int lock_fd;
    uint8_t uuid[KL_ID_LEN];
    /* True if --init created the directory, so the node may bootstrap a new cluster. */
    bool initial;
    /* Indexed by group id: true if the group has been opened in this directory before. Such a group
     * is not recreated empty until kl_datadir_shred_group(), because a voter that forgot its votes and log entries would break
     * Raft's safety. */
    bool opened[KL_GROUPS_MAX];
    /* Indexed by group id: true for a group of another region that kluisd restore put here. This
     * node hosts it until a node of that region takes over. */
    bool guest[KL_GROUPS_MAX];
};

/*
 * Creates the data directory (mode 0700) and its identity file. Returns KL_ALREADY_EXISTS if it is
 * already initialised, or KL_IO; err receives a message.
 */
KL_MUST_USE enum kl_status kl_datadir_create(const char *dir, const char *cluster, uint64_t node_id,
                                             bool initial, const struct kl_entropy *entropy,
                                             char *err, size_t err_len);

/*
 * Locks the data directory and checks that it belongs to this node. Returns KL_NOT_FOUND if it is
 * not initialised, KL_EXHAUSTED if another process holds the lock, KL_FORBIDDEN if it belongs to
 * another cluster or node, KL_CORRUPT or KL_IO.
 */
KL_MUST_USE enum kl_status kl_datadir_open(const char *dir, const char *cluster, uint64_t node_id,
                                           struct kl_datadir *out, char *err, size_t err_len);
void kl_datadir_close(struct kl_datadir *d);
/* Reads and checks DIR/identity without taking the lock (lock_fd stays -1). Fails like
 * kl_datadir_open(), but never with KL_EXHAUSTED. */
KL_MUST_USE enum kl_status kl_datadir_peek(const char *dir, const char *cluster, uint64_t node_id,
                                           struct kl_datadir *out, char *err, size_t err_len);

/* Reads the small text file DIR/NAME. Needs no lock. KL_NOT_FOUND: it is missing, empty, unreadable
 * or longer than text_len - 2 bytes. */
KL_MUST_USE enum kl_status kl_datadir_note_read(const char *dir, const char *name, char *text,
                                                size_t text_len);
/* Replaces DIR/NAME atomically. On KL_IO the old note is removed, so that it cannot mislead. */
KL_MUST_USE enum kl_status kl_datadir_note_write(const char *dir, const char *name,
                                                 const char *text);

/* Writes the path of a group's directory, DIR/gN, to `out`, and creates that directory if it is
 * missing. */
KL_MUST_USE enum kl_status kl_datadir_group(const char *dir, uint16_t group, char *out,
                                            size_t out_len);

/* Checks that the log and the store of a previously opened group still exist. Returns KL_CORRUPT if
 * one is missing. */
KL_MUST_USE enum kl_status kl_datadir_group_check(const char *dir, const struct kl_datadir *d,
                                                  uint16_t group, char *err, size_t err_len);
/* Checks that the groups' folders exist, and that this process may change them and the node's own
 * files. It reads neither the logs nor the stores. Returns KL_IO or KL_CORRUPT. */
KL_MUST_USE enum kl_status kl_datadir_check(const char *dir, const struct kl_datadir *d, char *err,
                                            size_t err_len);
/* Records in the identity file that these groups have been opened. Writes nothing if all are
 * already recorded. */
KL_MUST_USE enum kl_status kl_datadir_note_groups(const char *dir, struct kl_datadir *d,
                                                  const uint16_t *groups, size_t n, char *err,
                                                  size_t err_len);

/* The contents of DIR/left-gN: the term and commit index at which this generation of the data
 * directory left a group (struct kl_departure). Both are 0 for a group that was retired. */
struct kl_datadir_left {
    uint64_t term, index, generation;
};
/* Stores DIR/left-gN atomically. On KL_IO an earlier file stays as it was. */
KL_MUST_USE enum kl_status kl_datadir_note_left(const char *dir, uint16_t group,
                                                const struct kl_datadir_left *left);
/* Reads DIR/left-gN. Returns KL_NOT_FOUND if the file is missing, or KL_CORRUPT. */
KL_MUST_USE enum kl_status kl_datadir_read_left(const char *dir, uint16_t group,
                                                struct kl_datadir_left *out);
/* Removes a closed replica from the identity file, and then deletes DIR/gN. After a crash or an
 * error between the two steps, a repeated call deletes the rest. */
KL_MUST_USE enum kl_status kl_datadir_shred_group(const char *dir, struct kl_datadir *d,
                                                  uint16_t group, char *err, size_t err_len);
/* Deletes the copies that kluisd recover leaves, because shredding does not reach them. These are
 * DIR/recover-TIME and, after an interruption, DIR/gN/look. On KL_IO, err names one that remains. */
KL_MUST_USE enum kl_status kl_datadir_shred_copies(const char *dir, char *err, size_t err_len);

/*
 * Prepares a missing or empty data directory for kluisd restore: creates it, locks it, and writes a
 * provisional identity with these groups. No node can start on it until kl_datadir_filled(). Files
 * of an interrupted restore are removed.
 * Returns KL_ALREADY_EXISTS if the directory is not empty, KL_EXHAUSTED if another process is
 * restoring into it, KL_IO or KL_NO_SPACE.
 */
KL_MUST_USE enum kl_status kl_datadir_fill(const char *dir, const char *cluster, uint64_t node_id,
                                           const uint16_t *groups, size_t n,
                                           const struct kl_entropy *entropy, struct kl_datadir *out,
                                           char *err, size_t err_len);
/* Creates the marker file DIR/gN/guest, which makes this node host a restored group of another
 * region. */
KL_MUST_USE enum kl_status kl_datadir_note_guest(const char *dir, uint16_t group);
/* Completes a restore: syncs all files to disk, then renames the provisional identity so that a
 * node can start on the directory. */
KL_MUST_USE enum kl_status kl_datadir_filled(const char *dir, char *err, size_t err_len);
/* Removes everything that a failed restore wrote. Call it before kl_datadir_close(), while the lock
 * is held. */
void kl_datadir_unfill(const char *dir);

#endif
