/* Opens what a restore reads: a cluster backup, or one moment of a continuous archive. */
#ifndef KL_RECOVER_RESTORE_SOURCE_H
#define KL_RECOVER_RESTORE_SOURCE_H

#include "server/recover/restore_file.h"

/* The options of kluisd restore. All texts but `from` may be NULL. */
struct kl_restore_source {
    const char *from, *to, *cluster;
    const char *cluster_option; /* The name of the option for `cluster`, for messages. */
    const char *withdrawals;    /* "keep" or "undo". */
    const char *vault;          /* Limits the withdrawals to those of the vault with this name. */
    bool newest_per_group;
    bool show_digests;
    bool check_only; /* Lists the withdrawals without demanding a choice. */
};

/* Works like kl_restore_file_open(). For an archive, it prints what it finds, replays it and prints
 * the time that it has reached. It returns KL_INVALID_ARGUMENT if the options select nothing, or if
 * the operator must choose. */
KL_MUST_USE enum kl_status kl_restore_source_open(const struct kl_restore_source *source,
                                                  const struct kl_config *config,
                                                  struct kl_restore_file **out, char *err,
                                                  size_t err_len);

/* Does the same, but leaves the state of an archive or a cluster backup in temporary stores
 * (restore_archive.h). Call kl_restored_state_done() afterwards, also after a failure. */
struct kl_restored_state;
struct kl_why;
KL_MUST_USE enum kl_status kl_restore_source_load(const struct kl_restore_source *source,
                                                  const struct kl_config *config,
                                                  struct kl_restored_state *out,
                                                  struct kl_why *why);

#endif
