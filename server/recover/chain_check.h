/* Authenticates the files of an archive's chain, and finds out what they have of each group. */
#ifndef KL_RECOVER_CHAIN_CHECK_H
#define KL_RECOVER_CHAIN_CHECK_H

#include "common/archive/records.h"
#include "common/archive/timeline.h"
#include "server/crypto/backup/segment.h"
#include "server/recover/archive_keys.h"

/* A base of one group, and the log that follows it without a gap. */
struct kl_archive_run {
    uint16_t group;
    uint8_t id[KL_ID_LEN];
    uint64_t base;     /* The log index of the base; 0 until its mark has been read. */
    uint64_t start_ms; /* Its calendar time, or 0 for a base that starts the chain. */
    uint64_t after, through, until_ms; /* The range of the log, and the time of its end. */
    long base_at; /* The group's offset in the file `base`, or 0 if its base comes in chunks, */
    uint64_t base_bytes, chunk_bytes; /* of which chunk_bytes have been found. */
    size_t first_file, last_chunk_file;
};

struct kl_checked_chain {
    /* The caller sets these, and zeroes the rest. `directory` is the destination or a copy of it. */
    const char *directory;
    const struct kl_archive_chain *listed;
    struct kl_archive_keys *keys;

    uint8_t id[KL_ID_LEN];
    size_t files_n;     /* The number of files that were found to be intact. */
    struct kl_buf runs; /* An array of struct kl_archive_run. */
    /* Why the download of some files failed, or "". The check of such a file gives KL_UNAVAILABLE. */
    struct kl_why undelivered;
    /* The groups that were active at the end of the first of those files, and of the last. */
    bool active_first[KL_GROUPS_MAX], active_last[KL_GROUPS_MAX];
};

/* Checks the files in order, until files_n of them are known to be intact. If that is more than the
 * chain has, checks that none is missing. Returns KL_BLOB_*, and names the file, if one is missing or
 * invalid; or KL_IO or KL_NO_MEMORY. It may be called again. */
KL_MUST_USE enum kl_status kl_check_archive_chain(struct kl_checked_chain *chain, size_t files_n,
                                                  struct kl_why *why);
/* Returns the group's run that gets closest to a time without starting after it, or NULL. It is valid
 * until more files are checked. */
const struct kl_archive_run *kl_checked_run(const struct kl_checked_chain *chain, uint16_t group,
                                            uint64_t to_ms);
void kl_checked_chain_done(struct kl_checked_chain *chain);

#endif
