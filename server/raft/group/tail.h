/*
 * The tail is a copy in memory of the newest committed entries, for the archiver. libraft has no
 * function that reads its log, and a copy lets shredding cut that log without waiting for an
 * archiver. Every replica has a tail, so that a chain continues at the next leader.
 *
 * The tail is empty unless an archiver has called within a week. It is limited in size and in age,
 * and an archiver that needs an older entry must start a new chain. All functions are thread-safe.
 *
 * The tail also has the position of each archiver, for monitoring. Positions are not in the log,
 * because every new one would be a write to archive. A replica that lacks one reports the group as
 * not stored, so a lost position can raise a false alarm but hides no failure.
 */
#ifndef KL_RAFT_GROUP_TAIL_H
#define KL_RAFT_GROUP_TAIL_H

#include "server/raft/group/group.h"

#include <pthread.h>

/* Times are cluster times. */
struct kl_tail_position {
    uint64_t archiver;
    /* As in struct kl_archive_progress. While `stored` is 0, stored_ms is the start of the lag. */
    uint64_t stored, stored_ms, seen_ms;
    uint64_t oldest_ms;    /* The time of the first entry after `stored`; 0 = none. */
    uint64_t confirmed_ms; /* The last call that has set `stored` and `problem`. */
    char problem[KL_ARCHIVER_TEXT_MAX + 1];
};

struct kl_tail {
    pthread_mutex_t lock;
    const struct kl_clock *clock;
    size_t bytes, bytes_max;
    uint64_t age_max_us;
    /* entries[first] to entries[n - 1] are all command entries after `base`, up to `last`. */
    struct kl_tail_entry **entries;
    size_t first, n, room;
    uint64_t base, last;
    uint64_t base_ms; /* The timestamp of entry `base`; 0 = unknown. */
    struct kl_archive_progress progress;
    uint64_t oldest_ms; /* The time of the first entry that is not archived; 0 = none. */
    /* The lowest position that any archiver has reported since window_us. */
    uint64_t window_keep, window_us;
    struct kl_tail_position positions[KL_ARCHIVER_POSITIONS_MAX];
    size_t positions_n;
    _Atomic bool positions_changed;
};

void kl_tail_init(struct kl_tail *t, const struct kl_clock *clock, size_t bytes_max,
                  uint64_t age_max_us);
void kl_tail_done(struct kl_tail *t);
/* Adds the next committed command entry. */
void kl_tail_add(struct kl_tail *t, uint64_t index, struct kl_bytes entry);
/* Empties the tail if it ends before `index`, after which the next entry will follow. */
void kl_tail_skip(struct kl_tail *t, uint64_t index);
/* Drops the entries that are no longer needed. Returns the index after which entries are kept, or
 * UINT64_MAX if none are, and copies the progress. */
uint64_t kl_tail_trim(struct kl_tail *t, struct kl_archive_progress *progress);
/* Takes the progress from the leader or from the disk, unless newer progress is known. */
void kl_tail_learn(struct kl_tail *t, const struct kl_archive_progress *progress);

/* These implement kl_group_archive_report(), kl_group_archive_read() and
 * kl_group_archive_status(). */
void kl_tail_report(struct kl_tail *t, const struct kl_archive_progress *report);
KL_MUST_USE enum kl_status kl_tail_read(struct kl_tail *t, struct kl_log_position *position,
                                        struct kl_buf *entries, bool *more);
struct kl_archive_status kl_tail_status(struct kl_tail *t);

/* These implement kl_group_archiver_report() and kl_group_archiver_status(). */
void kl_tail_report_position(struct kl_tail *t, uint64_t archiver,
                             const struct kl_archive_progress *report, const char *problem);
struct kl_archive_status kl_tail_position_status(struct kl_tail *t, uint64_t archiver,
                                                 uint64_t since_ms);
/* Encodes the positions (server/raft/log/archived.h), and returns their length. */
size_t kl_tail_write_positions(struct kl_tail *t, bool with_problems, uint8_t *out);
/* Takes the encoded positions that are newer than the known ones. */
void kl_tail_learn_positions(struct kl_tail *t, struct kl_bytes positions);
/* Returns true if a position has changed since the last call. */
bool kl_tail_positions_changed(struct kl_tail *t);

#endif
