/*
 * Stores how far a group's log has been archived. Integers are big-endian.
 *
 *   DIR/archived = keep(8) stored(8) stored_ms(8) seen_ms(8) position*
 *   position     = archiver(8) stored(8) stored_ms(8) seen_ms(8) length(1) problem(length)
 *
 * The first four numbers describe all archivers together. Release 0.19 reads and writes only those.
 * The leader sends the positions to its followers in the same format. The file omits the problems,
 * so that it fits one sector. It is not synced, because the leader and the archivers repeat it.
 */
#ifndef KL_RAFT_LOG_ARCHIVED_H
#define KL_RAFT_LOG_ARCHIVED_H

#include "common/limits.h"

#include <stddef.h>
#include <stdint.h>

enum {
    /* The spare positions keep retired and refused archivers from displacing the others. */
    KL_ARCHIVER_POSITIONS_MAX = KL_ARCHIVERS_MAX + 6,
    KL_ARCHIVER_POSITION_HEAD = 33,
    KL_ARCHIVER_POSITIONS_LEN_MAX =
        KL_ARCHIVER_POSITIONS_MAX * (KL_ARCHIVER_POSITION_HEAD + KL_ARCHIVER_TEXT_MAX),
};

/* Times are cluster times. All members are 0 if the group has no archiver. */
struct kl_archive_progress {
    uint64_t keep;      /* An archiver may still ask for the entries after this index. */
    uint64_t stored;    /* A destination has the log up to this index. */
    uint64_t stored_ms; /* The log ended there at this time. */
    uint64_t seen_ms;   /* The last call of an archiver. */
};

/* The contents of the file. */
struct kl_archived {
    struct kl_archive_progress progress;
    size_t positions_len;
    uint8_t positions[KL_ARCHIVER_POSITIONS_MAX * KL_ARCHIVER_POSITION_HEAD];
};

/* Both block, and ignore failures. */
struct kl_archived kl_archived_load(const char *dir);
void kl_archived_save(const char *dir, const struct kl_archived *archived);

#endif
