/*
 * Inspects the log of a stopped group, and makes the one change that restarts a group whose
 * majority is lost. The caller holds the lock of the data directory.
 * Even reading needs that lock: its copy of the store shares tables with the original, and would
 * overwrite one that a running node is writing.
 * All functions block.
 *
 * A damaged log stops a starting node, but not recovery, because the other replicas are lost.
 * Recovery uses the entries before the damage and the store, which may be further ahead.
 */
#ifndef KL_RAFT_LOG_OFFLINE_H
#define KL_RAFT_LOG_OFFLINE_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kl_offline_member {
    uint64_t node_id;
    bool voter;
    char address[KL_ADDRESS_MAX + 1]; /* identifies the data directory: "ID" or "ID.GENERATION" */
};

struct kl_offline_log {
    uint64_t term;                  /* the newest term that this node has seen */
    uint64_t last_term, last_index; /* of the last entry, or else of the snapshot; 0 = none */
    uint64_t applied_index;         /* the last entry applied to the store */
    /* The term of entry applied_index if the log ends before it. It is a lower bound if the exact
     * term is unknown. */
    uint64_t applied_term;
    uint64_t last_ms; /* timestamp of the last command entry; 0 = none */
    bool archived;    /* the replica remembers the call of an archiver (archived.h) */
    size_t members_n; /* number of members in the log's newest configuration */
    struct kl_offline_member members[KL_NODES_MAX];
};

struct kl_logdir_mark;

/*
 * Inclusive bounds on the term of the store's last applied entry when the log ends before it. Terms
 * never decrease along a log, so the bounds follow from the remaining log and from DIR/stored
 * (`mark`, which may be NULL).
 */
struct kl_offline_terms {
    uint64_t at_least, at_most;
};
struct kl_offline_terms kl_offline_terms_of_state(const struct kl_offline_log *log,
                                                  const struct kl_logdir_mark *mark);

/*
 * Reads a group's DIR/log and DIR/state without changing them, and logs a warning if the log is
 * damaged. libraft and LevelDB modify files when they open them, so they are given a temporary
 * copy, DIR/look. It takes little space, because immutable files are hard-linked. On failure err
 * receives a message and the status is KL_NOT_FOUND (no log or store), KL_CORRUPT, KL_IO,
 * KL_NO_MEMORY or KL_TOO_LARGE (too many members).
 */
KL_MUST_USE enum kl_status kl_offline_inspect(const char *dir, uint64_t node_id,
                                              struct kl_offline_log *out, char *err,
                                              size_t err_len);
/* Calls fn with a view of such a copy of the store, and returns its result. Otherwise it fails like
 * kl_offline_inspect(). */
struct kl_view;
KL_MUST_USE enum kl_status
kl_offline_read(const char *dir, enum kl_status (*fn)(void *arg, const struct kl_view *view),
                void *arg, char *err, size_t err_len);
/* Removes a temporary copy left by a killed process. Its hard links would keep tables with purged
 * records on the disk. */
void kl_offline_tidy(const char *dir);

/*
 * Makes this node the group's only voter. In one write it appends, in the new term `term`, a
 * configuration with only this node at `address`, followed by `entry` (server/core/entry.h) unless
 * that is empty. If the store is ahead of the log, a snapshot of the store first replaces the log.
 * The node votes for itself in `term`, which must exceed every term that any voter may have seen.
 * Statuses are as for kl_offline_inspect(). After a failure the new term and vote may be stored, but
 * never half of the write.
 */
KL_MUST_USE enum kl_status kl_offline_take_over(const char *dir, uint64_t node_id, uint64_t term,
                                                const char *address, struct kl_bytes entry,
                                                char *err, size_t err_len);

#endif
