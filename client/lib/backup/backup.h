/* Declares the internal helpers shared by backing up, restoring and verifying whole vaults. */
#ifndef KL_LIB_BACKUP_BACKUP_H
#define KL_LIB_BACKUP_BACKUP_H

#include "client/lib/results.h"
#include "common/formats/archive.h"

#include <sys/types.h>

struct kl_backup_sum {
    char vault[KL_VAULT_NAME_MAX + 1];
    uint64_t index, time_ms, objects, versions, bytes;
    bool resumed;
    uint64_t vault_created_ms;
    char vault_id[KL_ID_HEX_LEN + 1], cluster_identity[KL_ID_HEX_LEN + 1];
    bool scheduled;
    uint64_t every_ms;
    uint32_t keep;
};
/* Copies the vault name, log index and time from a backup file's header into *sum. */
void kl_backup_head(const uint8_t head[KL_ARCHIVE_HEAD_LEN], struct kl_backup_sum *sum);
/* Allocates the public result for a backup. Does nothing if out is NULL. */
KL_MUST_USE enum kl_status kl_backup_out(const struct kl_backup_sum *sum,
                                         struct kluis_backup **out);
/* Calls the progress callback. Returns KL_CANCELLED, with a message, if the callback asks to
 * stop. */
KL_MUST_USE enum kl_status kl_backup_progress(const struct kluis_backup_options *options,
                                              const struct kl_backup_sum *sum);

/* Calls the progress callback before a retry, while kluis_last_error() still describes the
 * failure. */
KL_MUST_USE enum kl_status kl_backup_stalled(const struct kluis_backup_options *options,
                                             const struct kl_backup_sum *sum);

/* The timeout for ending or cancelling a backup. It is long enough to outlast a leader election. */
enum { KL_BACKUP_END_MS = 10000 };

/* Limits how long a backup or restore keeps retrying without progress. */
struct kl_patience {
    uint64_t ms, since_ms;
    bool waits;  /* false if the client was opened with no_wait */
    bool served; /* A call has succeeded. Until then, failed calls are not repeated. */
};
void kl_patience_new(struct kl_patience *p, const struct kluis_client *client,
                     const struct kluis_backup_options *options);
/* Records the status of a call, and returns true if the call failed and should be repeated. */
bool kl_patience_again(struct kl_patience *p, enum kl_status st);

/* Records "PATH: errno text" as this thread's error and returns KL_IO. */
enum kl_status kl_file_failed(const char *path);
/* Reads n bytes at an offset. Returns the count, which is less at the end of the file, or -1 with
 * errno set. */
ssize_t kl_file_read_at(int fd, void *to, size_t n, uint64_t at);

#endif
