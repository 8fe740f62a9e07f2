/*
 * A problem that a node has found with itself. The kinds are the rows of the table in
 * server/node/health.c. Cluster.Status, Health.Check, /readyz, the metrics and the portal all
 * derive their answers from them.
 */
#ifndef KL_PROBLEM_H
#define KL_PROBLEM_H

#include "common/limits.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { KL_PROBLEM_TEXT_LEN = 256 };

enum kl_severity {
    KL_SEVERITY_CRITICAL, /* The node is not ready: /readyz and Health.Check fail. */
    KL_SEVERITY_WARNING,  /* The node serves, but cannot do all of its work. */
    KL_SEVERITY_NOTICE,   /* The node works, but something needs an operator's attention. */
};

struct kl_problem {
    const char *kind; /* Static; a stable name for scripts and the metric. */
    enum kl_severity severity;
    bool present;       /* The remaining fields are only set when this is true. */
    const char *advice; /* Static; what to do. */
    /* Probes show the message without a token, so it names no vault, path or other node. */
    char message[KL_PROBLEM_TEXT_LEN];
    char detail[KL_PROBLEM_TEXT_LEN]; /* For callers who may read the status; may be empty. */
    uint16_t groups[KL_GROUPS_MAX];   /* The affected groups; the texts describe the first. */
    size_t groups_n;                  /* 0: the problem affects the node as a whole. */
};

/* Receives each kind of problem, whether it is present or not. The problem is borrowed. */
typedef void (*kl_problem_fn)(void *arg, const struct kl_problem *problem);

static inline const char *kl_severity_name(enum kl_severity severity)
{
    return severity == KL_SEVERITY_CRITICAL  ? "critical"
           : severity == KL_SEVERITY_WARNING ? "warning"
                                             : "notice";
}

/* A kl_problem_fn that keeps the first of the most severe problems in the struct kl_problem at
 * `worst`, whose `present` must be false to begin with. */
static inline void kl_problem_keep_worst(void *worst, const struct kl_problem *problem)
{
    struct kl_problem *kept = worst;

    if (problem->present && (!kept->present || problem->severity < kept->severity)) {
        *kept = *problem;
    }
}

#endif
