/*
 * Collects the findings of kluis cluster check. Each node examines itself and the groups that it
 * leads (check_node.c, server/node/checks/findings.c). The node that the caller has reached merges
 * their findings, and judges the layout (check.c).
 */
#ifndef KL_HANDLERS_CLUSTER_FINDINGS_H
#define KL_HANDLERS_CLUSTER_FINDINGS_H

#include "common/arena.h"
#include "common/limits.h"

#include "rpc.pb-c.h"

enum kl_check_id {
#define CHECK(id, ...) KL_CHECK_##id,
#include "server/handlers/cluster/findings.def"
    KL_CHECKS
};

extern const struct kl_check {
    const char *name;
    enum { KL_NEEDS_NODES, KL_NEEDS_GROUPS, KL_NEEDS_CLUSTER } scope;
    const char *passed, *advice;
} kl_checks[KL_CHECKS];

/* A list in an arena, which reports a lack of memory. It starts zeroed, except for `arena`. */
struct kl_finding_list {
    struct kl_arena *arena;
    Kluis__V1__Finding **items;
    size_t n, capacity;
};

/* Adds a copy of a finding for `node`, which is NULL for the cluster as a whole. Equal findings of
 * several nodes become one. */
void kl_findings_add(struct kl_finding_list *list, const Kluis__V1__Finding *finding,
                     const char *node);
/* Works like kl_findings_add() with the parts of a finding. */
void kl_findings_note(struct kl_finding_list *list, enum kl_check_id id, const char *result,
                      const char *message, const char *advice, const char *node);
/* These add a check that has failed, with its usual advice, or one that could not be made. */
void kl_findings_fail(struct kl_finding_list *list, enum kl_check_id id, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void kl_findings_unchecked(struct kl_finding_list *list, enum kl_check_id id, const char *why,
                           const char *node);

/* The argument of kl_node_view.examine. */
struct kl_node_findings {
    struct kl_finding_list list;
    bool leads[KL_GROUPS_MAX];      /* The groups to examine. */
    bool has_recent_cluster_backup; /* The node sets this. */
};

#endif
