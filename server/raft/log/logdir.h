/*
 * Checks a group's Raft log directory, DIR/log, before libraft opens it. Damage stops the node, and
 * crash remains that libraft cannot read are repaired. libraft alone would mistake a damaged end
 * for a crash, forget a vote whose file is gone, and renumber the entries of an open segment whose
 * predecessor is missing.
 *
 * The directory holds:
 * - metadata1 and metadata2: 32 little-endian bytes (format 1, version, term, vote). They are
 *   written alternately, and the higher version is current.
 * - Segments (server/raft/log/segment.h).
 * - Pairs of snapshot-TERM-INDEX-TIME and the same name with .meta.
 *
 * DIR/stored records what this node has promised to others. After a restart the log must hold at
 * least that much:
 *
 *   offset  size  field (big-endian)
 *        0     8  magic "KLSTORE1"
 *        8     8  this node's term
 *       16     8  its vote in that term; 0 = none
 *       24     8  index that the log must reach while the term is unchanged
 *       32     8  index of a committed entry
 *       40     8  term of that entry
 *       48     8  checksum of the fields above
 *       56     8  index of a command entry that the store has applied
 *       64     8  term of that entry
 *       72     8  checksum of those two fields
 *
 * The file is written after the log and is never synced. A power failure may leave an older
 * version, which is still true. Within a term, the part of a log that matches the leader's only
 * grows, so a shorter log has lost entries. A release that does not know the file, or its last
 * fields, leaves them stale, and they remain true then too.
 */
#ifndef KL_RAFT_LOG_LOGDIR_H
#define KL_RAFT_LOG_LOGDIR_H

#include "common/status.h"

#include <raft.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/*
 * Checks and repairs DIR/log before libraft opens it. A missing or empty directory is valid.
 * Blocks. On KL_CORRUPT nothing has been changed, and err names the file and the damage. May also
 * fail with KL_IO or KL_NO_MEMORY.
 */
KL_MUST_USE enum kl_status kl_logdir_check(const char *dir, char *err, size_t err_len);

/*
 * Like kl_logdir_check(), but salvages a damaged log for kluisd recover. On KL_CORRUPT err
 * describes the first damage and the log has been truncated there, because later entries would get
 * wrong indexes. Term and vote are not changed.
 */
KL_MUST_USE enum kl_status kl_logdir_rescue(const char *dir, char *err, size_t err_len);

/*
 * Allocates a block to each metadata file that is still missing, so that the node can store a term
 * and a vote on a full disk. The files stay empty, which libraft takes for missing. Call it after
 * raft_init(), which deletes such files. Blocks. Returns false with errno set.
 */
KL_MUST_USE bool kl_logdir_reserve_votes(const char *dir);

struct kl_logdir_mark {
    int fd; /* -1 if DIR/stored cannot be written; it is then not updated until a restart */
    uint64_t term, vote, stored, settled, settled_term;
    uint64_t applied, applied_term; /* 0 = unknown */
};

/* Reads DIR/stored. Returns false if the file is missing or invalid. */
bool kl_logdir_mark_read(const char *dir, struct kl_logdir_mark *out);
/* Opens DIR/stored and passes its committed index to the raft_io wrapper. Call it after
 * raft_init(), which sets io->data, and before raft_start(). */
void kl_logdir_mark_open(struct kl_logdir_mark *m, const char *dir, struct raft_io *io);
/* Updates *m from libraft's current state. Returns false if nothing has changed. */
bool kl_logdir_mark_follow(struct kl_logdir_mark *m, const struct raft *r);
/* Rewrites DIR/stored, with one small write, if it has changed. Call it after every step of the
 * group. */
void kl_logdir_mark_note(struct kl_logdir_mark *m, const struct raft_io *io);
/* Closes the file. May be called twice. */
void kl_logdir_mark_close(struct kl_logdir_mark *m);
/* Deletes DIR/stored before kluisd recover rewrites the log's history. */
KL_MUST_USE enum kl_status kl_logdir_mark_forget(const char *dir);

#endif
