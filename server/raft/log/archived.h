/*
 * Stores how far a group's log has been archived. The file DIR/archived holds the four numbers of
 * the struct, big-endian. It is not synced, because the leader and the archiver repeat them.
 */
#ifndef KL_RAFT_LOG_ARCHIVED_H
#define KL_RAFT_LOG_ARCHIVED_H

#include <stdint.h>

/* Times are cluster times. All members are 0 if the group has no archiver. */
struct kl_archive_progress {
    uint64_t keep;      /* An archiver may still ask for the entries after this index. */
    uint64_t stored;    /* A destination has the log up to this index. */
    uint64_t stored_ms; /* The log ended there at this time. */
    uint64_t seen_ms;   /* The last call of an archiver. */
};

/* Both block, and ignore failures. */
struct kl_archive_progress kl_archive_progress_load(const char *dir);
void kl_archive_progress_save(const char *dir, const struct kl_archive_progress *progress);

#endif
