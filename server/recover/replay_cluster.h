/*
 * Replays all groups of a cluster to one time. One chain supplies the metadata group, which says what
 * the other groups are. A group of which that chain has no base comes from an earlier chain.
 */
#ifndef KL_RECOVER_REPLAY_CLUSTER_H
#define KL_RECOVER_REPLAY_CLUSTER_H

#include "server/recover/replay.h"

/* An archive that is being read. The caller fills `from`, the catalog and keys.seal. */
struct kl_open_archive {
    const char *from;
    struct kl_archive_catalog catalog;
    struct kl_archive_keys keys;
    struct kl_checked_chain *chains; /* Indexed like the catalog; allocated at its first use. */
    struct kl_scratch_dir downloads;
};

/* Gets a chain of the catalog, after downloading it if the destination is remote. */
KL_MUST_USE enum kl_status kl_open_archive_chain(struct kl_open_archive *archive,
                                                 const struct kl_archive_chain *listed,
                                                 struct kl_checked_chain **out, struct kl_why *why);
void kl_open_archive_done(struct kl_open_archive *archive);

struct kl_cluster_replay {
    struct kl_open_archive *archive;
    struct kl_checked_chain *chain;
    uint64_t to_ms; /* UINT64_MAX = the newest state of each group. */
    struct kl_scratch_cluster *into;
    void (*replayed)(const struct kl_replayed_group *group); /* May be NULL. */
    /* The source of each active group. Its chain is NULL if the archive has nothing of the group. */
    struct kl_replay groups[KL_GROUPS_MAX];
};

/* Finds the source of one group. The chain must have been checked as far as the time needs. */
KL_MUST_USE enum kl_status kl_cluster_replay_find(struct kl_cluster_replay *r, uint16_t group,
                                                  struct kl_why *why);
/* Replays the metadata group, marks its active groups in r->into, and finds their sources. */
KL_MUST_USE enum kl_status kl_cluster_replay_begin(struct kl_cluster_replay *r, struct kl_why *why);
/* Replays the vault groups, and makes all groups fit together. Appends lines for the operator to
 * *notes. */
KL_MUST_USE enum kl_status kl_cluster_replay_finish(struct kl_cluster_replay *r,
                                                    struct kl_buf *notes, struct kl_why *why);

/* Shows `watch` what the metadata group, or else every vault group, did after `state`, which was
 * replayed from `chain`. The chains are read from the oldest on. An entry may be shown twice, or
 * although `state` has it. Parts that are damaged or need another seal are skipped. */
KL_MUST_USE enum kl_status kl_watch_later_entries(struct kl_open_archive *archive,
                                                  const struct kl_archive_chain *chain,
                                                  const struct kl_scratch_cluster *state,
                                                  bool metadata, struct kl_replay_watch *watch,
                                                  struct kl_why *why);

#endif
