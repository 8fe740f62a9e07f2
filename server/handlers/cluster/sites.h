/* Judges whether the cluster's groups keep a majority when a site, which is a region, is lost. */
#ifndef KL_HANDLERS_CLUSTER_SITES_H
#define KL_HANDLERS_CLUSTER_SITES_H

#include "server/handlers/node_view.h"

enum { KL_RAFT_VOTER = 1 }; /* RAFT_VOTER; this layer does not include raft.h. */

/* The voters of a cluster, now or after a change. The strings are borrowed. */
struct kl_voters {
    const struct kl_node_layout *layout;
    size_t n;
    struct kl_voter {
        const char *region;
        bool witness;
    } list[KL_NODES_MAX + 1];
};

/* Lists the present voters, except the node `without`, which may be 0. One more can be appended. */
struct kl_voters kl_voters_of(const struct kl_node_view *node, uint64_t without);
/* Counts a group's voters in one region, or in all if `region` is NULL. */
size_t kl_voters_count(const struct kl_voters *v, uint16_t group, const char *region);
/* Returns true, with a description in `why`, if the loss of a site would stop a group. If `before`
 * is not NULL, only a loss counts that those voters would have survived. */
bool kl_voters_depend_on_site(const struct kl_voters *v, const struct kl_voters *before, char *why,
                              size_t why_len);

#endif
