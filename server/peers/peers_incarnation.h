/* The incarnation counter detects a data directory that was restored from an old copy.
 *
 * A restored copy, such as a nightly file backup or a machine snapshot, has forgotten the votes and
 * log entries that its node acknowledged later. So each data directory keeps a counter, which rises
 * at every start and several times a second while its logs change. A new value is on disk before it
 * is sent to any peer. Peers remember each node's highest value, and reject a process that found a
 * lower one at start-up.
 *
 * The counter misses a copy made in the last quarter of a second before a crash. If such a copy
 * lacks acknowledged entries, the leader notices (group/acknowledged.c) and rejects every process
 * on that directory from then on. A rejected directory resets its counter, so that every peer that
 * remembers it rejects it too.
 *
 * The file DIR/lives has two slots of 4096 bytes. They are written alternately, so that one is
 * always intact. Integers are big-endian.
 *
 *   offset  size   content
 *        0     8   "kluislv1"
 *        8     8   write sequence number; the slot with the higher one is current
 *       16     8   this directory's incarnation counter
 *       24     4   longest election timeout that its promises may rely on, in milliseconds
 *       28     4   n, the number of remembered nodes
 *       32   48n   node id (8), instance (8), counter (8), reserved (8), data directory uuid (16)
 *     4064    32   SHA-256 of the preceding bytes
 *
 * The counter 0 means unknown, and is always accepted.
 *
 * This module has no locks or threads; server/peers/peers_incarnation_writer.c provides them.
 */
#ifndef KL_PEERS_PEERS_INCARNATION_H
#define KL_PEERS_PEERS_INCARNATION_H

#include "common/limits.h"
#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum {
    KL_INCARNATIONS_SLOT = 4096,
    KL_INCARNATIONS_MAX = 2 * KL_NODES_MAX,
    /* The counter of a directory without the file; lower than that of any directory that has run
     * with it. */
    KL_INCARNATIONS_UNCOUNTED = 1,
};

/* The incarnation counter that this node remembers for one peer. */
struct kl_incarnation {
    uint64_t node;
    uint8_t uuid[KL_ID_LEN]; /* The id of the peer's data directory. */
    uint64_t instance;       /* The random instance number of the peer's last admitted process. */
    uint64_t incarnation;    /* The highest counter value that the peer has reported. */
};

struct kl_incarnations {
    int fd; /* The open incarnation file; -1 if there is none, in which case nothing is counted. */
    uint64_t writes;
    uint64_t found; /* This directory's counter as found at start-up; 0 if nothing is counted. */
    uint64_t incarnation; /* This directory's counter as last written to disk. */
    /* The longest election timeout on which lease promises made from this directory may still
     * rely. */
    uint32_t timeout_ms;
    /* The remembered peers, with the most recently admitted one last. */
    struct kl_incarnation known[KL_INCARNATIONS_MAX];
    size_t known_n;
};

/* Returns true if a connecting process runs on an old copy: the counter that it found at start-up
 * (`found`) is lower than the one remembered for the same data directory. `known` is NULL if the
 * node is not remembered. */
bool kl_incarnation_is_stale(const struct kl_incarnation *known, const uint8_t uuid[KL_ID_LEN],
                             uint64_t instance, uint64_t found);

/*
 * Opens DIR/lives, or recreates it if it is missing or damaged, and increments the counter for this
 * process.
 * timeout_ms is the new election timeout. If the previous process had a longer one, out->timeout_ms
 * keeps that value. The caller must wait out the difference before lowering it, so that the next
 * process still waits if this one is killed.
 * On failure, err receives a message. After KL_NO_SPACE, *out is still usable, but may count
 * nothing. After KL_IO the file is unchanged, and the node must not start, because an old copy
 * would go undetected.
 */
KL_MUST_USE enum kl_status kl_incarnations_open(const char *dir, uint32_t timeout_ms,
                                                struct kl_incarnations *out, char *err,
                                                size_t err_len);
void kl_incarnations_close(struct kl_incarnations *l);
/* Reads DIR/lives without changing it or keeping it open. Returns true if it has a valid slot. */
bool kl_incarnations_peek(const char *dir, struct kl_incarnations *out);

/* Returns the remembered entry of a node, or NULL if there is none. */
const struct kl_incarnation *kl_incarnations_of(const struct kl_incarnations *l, uint64_t node);
/* Remembers the data directory, instance number and counter of a peer process whose handshake was
 * accepted. */
void kl_incarnations_admit(struct kl_incarnations *l, uint64_t node, const uint8_t uuid[KL_ID_LEN],
                           uint64_t instance, uint64_t found);
/* Marks the node's data directory as an old copy although its counter is current, so that every
 * later process on it is rejected. */
void kl_incarnations_outdate(struct kl_incarnations *l, uint64_t node);
/* Records a counter value that a connected peer process reported. Returns true if it is higher than
 * the remembered one. */
bool kl_incarnations_heard(struct kl_incarnations *l, uint64_t node, uint64_t instance,
                           uint64_t incarnation);

/* Serialises the next slot, with `incarnation` as this directory's counter. The caller can then
 * release its lock and pass the slot to kl_incarnations_write(). */
void kl_incarnations_pack(const struct kl_incarnations *l, uint64_t incarnation,
                          uint8_t slot[KL_INCARNATIONS_SLOT]);
KL_MUST_USE enum kl_status kl_incarnations_write(int fd, const uint8_t slot[KL_INCARNATIONS_SLOT]);
/* Updates `l` after kl_incarnations_write() has stored a slot with this counter value. */
void kl_incarnations_written(struct kl_incarnations *l, uint64_t incarnation);

#endif
