/* Authenticates the segments of an archive's chain, and finds out how far each group reaches. */
#ifndef KL_RECOVER_CHAIN_CHECK_H
#define KL_RECOVER_CHAIN_CHECK_H

#include "common/archive/catalog.h"
#include "server/crypto/backup/segment.h"

struct kl_checked_chain {
    /* The caller sets these, and zeroes the rest. `directory` is the destination or a copy of it. */
    const char *directory;
    const struct kl_archive_chain *listed;
    struct kl_keyring *ring;

    uint8_t id[KL_ID_LEN];
    size_t files_n;    /* The number of files that were found to be intact. */
    uint64_t until_ms; /* The calendar time up to which they cover every group; 0 without files. */
    size_t groups_n;
    struct kl_checked_group {
        uint64_t base;              /* The index of its base; 0 if the chain lacks the group. */
        uint64_t through, until_ms; /* The end of its segments. */
    } groups[KL_GROUPS_MAX];
};

/* Checks the files in order, until every group has reached to_ms or the chain ends. Returns
 * KL_BLOB_*, and names the file, if one of them is missing or invalid; or KL_IO or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_check_archive_chain(struct kl_checked_chain *chain, uint64_t to_ms,
                                                  struct kl_why *why);

#endif
