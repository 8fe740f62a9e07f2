/* Turns a continuous archive into the state that its cluster had at one moment. */
#ifndef KL_RECOVER_RESTORE_ARCHIVE_H
#define KL_RECOVER_RESTORE_ARCHIVE_H

#include "server/recover/replay_cluster.h"
#include "server/recover/restore_source.h"
#include "server/recover/scratch_cluster.h"

/* What the archive knows of the time after that moment. */
struct kl_later_history {
    /* The newest state that can be read with the same seal, or NULL if no later one can. It may
     * lack vault groups. */
    struct kl_scratch_cluster *state;
    uint64_t until_ms;    /* The calendar time of that state. */
    bool seal_replaced;   /* A later chain has another seal. */
    struct kl_why unread; /* Why the archive goes further than `state`; empty if it does not. */
    /* The archive and the restored chain, for kl_watch_later_entries(). */
    struct kl_open_archive archive;
    const struct kl_archive_chain *chain;
};

struct kl_restored_state {
    struct kl_restore_file *file; /* It holds the seal. kl_scratch_save() makes it yield `state`. */
    struct kl_scratch_cluster *state;
    struct kl_later_history later; /* Zeroed if the newest state was asked for. */
};

/* Prints what it finds, replays the archive, and prints the time that it has reached. Returns
 * KL_INVALID_ARGUMENT if the options select nothing, or if the operator must choose. `out` must be
 * zeroed; call kl_restored_state_done() afterwards, also after a failure. */
KL_MUST_USE enum kl_status kl_restore_archive(const struct kl_restore_source *source,
                                              const struct kl_config *config,
                                              struct kl_restored_state *out, struct kl_why *why);
void kl_restored_state_done(struct kl_restored_state *restored);

#endif
