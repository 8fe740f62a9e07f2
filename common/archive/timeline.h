/*
 * Derives from the names of an archive's files which calendar times it can restore, and with which
 * chain. Cluster time orders the chains. Calendar times are only labels: wrong clocks make a chain
 * skip times that it has never seen, or give two states the same time.
 */
#ifndef KL_ARCHIVE_TIMELINE_H
#define KL_ARCHIVE_TIMELINE_H

#include "common/archive/catalog.h"

/* Groups that end less far apart than this count as ending together. */
enum { KL_ARCHIVE_LAGGING_MS = 15000 };

/* A larger change of the difference between calendar time and cluster time counts as a jump. */
enum { KL_ARCHIVE_JUMP_MS = 5000 };

/* The largest difference that a command accepts between its own clock and the cluster's. */
enum { KL_ARCHIVE_CLOCKS_AGREE_MS = 300000 };

/* Calendar times, both inclusive. */
struct kl_archive_period {
    uint64_t from_ms, until_ms;
};

/* Gets the chain's next period in which every group can be restored. *at starts at 0. */
bool kl_archive_next_period(const struct kl_archive_chain *chain, size_t *at,
                            struct kl_archive_period *out);
/* Returns the last time up to limit_ms in those periods, or 0. */
uint64_t kl_archive_last_time(const struct kl_archive_chain *chain, uint64_t limit_ms);
/* Returns the end of the metadata group's log in the usable files, or 0. */
uint64_t kl_archive_end_ms(const struct kl_archive_chain *chain);
/* Returns the number of files that restore every group to that time, or 0 if none do. */
size_t kl_archive_files_for(const struct kl_archive_chain *chain, uint64_t to_ms);
/* Returns the number of files that restore the metadata group to that time, or 0 if none do. */
size_t kl_archive_files_for_metadata(const struct kl_archive_chain *chain, uint64_t to_ms);

/* The newest moment of a cluster that all groups share. */
struct kl_archive_shared {
    const struct kl_archive_chain *chain; /* NULL if there is none. */
    uint64_t until_ms;
    int64_t cluster_ms;
};
struct kl_archive_shared kl_archive_newest_shared(const struct kl_archive_catalog *catalog,
                                                  const char *cluster);
/* Returns a chain that started after the end of `c`, but at an earlier calendar time; or NULL. `c` must
 * have files. */
const struct kl_archive_chain *kl_archive_set_back(const struct kl_archive_catalog *catalog,
                                                   const struct kl_archive_chain *c);

struct kl_archive_part {
    uint64_t from_ms, until_ms;
    bool skipped; /* Wrong clocks have jumped over these times, so the chain cannot restore them. */
};
/* Takes the first part off a period of `c`. Returns false if nothing is left of the period. */
bool kl_archive_next_part(const struct kl_archive_catalog *catalog,
                          const struct kl_archive_chain *c, struct kl_archive_period *rest,
                          struct kl_archive_part *out);
/* Works like kl_archive_last_time(), without the times that wrong clocks have jumped over. */
uint64_t kl_archive_last_reliable_time(const struct kl_archive_catalog *catalog,
                                       const struct kl_archive_chain *chain, uint64_t limit_ms);
/* Returns the cluster's best chain for a time, or NULL. If *rival is set, the time is ambiguous. */
const struct kl_archive_chain *kl_archive_chain_for(const struct kl_archive_catalog *catalog,
                                                    const char *cluster, uint64_t to_ms,
                                                    const struct kl_archive_chain **rival);

/* If no restore to a time after the limit needs the chain, returns the intact chain that follows it
 * with all groups by then; otherwise NULL. The limit must have passed in both kinds of time. */
const struct kl_archive_chain *kl_archive_successor(const struct kl_archive_catalog *catalog,
                                                    const struct kl_archive_chain *chain,
                                                    uint64_t calendar_limit_ms,
                                                    uint64_t cluster_limit_ms);

#endif
