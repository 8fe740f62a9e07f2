/*
 * Describes a health problem that a node has detected in itself. The kinds are the rows of the
 * table in server/node/metrics/health.c. Cluster.Status, Health.Check, /readyz, the metrics and the
 * portal all derive their answers from them.
 */
#ifndef KL_PROBLEM_H
#define KL_PROBLEM_H

#include "common/limits.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

enum { KL_PROBLEM_TEXT_LEN = 256, KL_PROBLEM_LINE_LEN = 2 * KL_PROBLEM_TEXT_LEN + 2 };

enum kl_severity {
    KL_SEVERITY_CRITICAL, /* The node is not ready: /readyz and Health.Check fail. */
    KL_SEVERITY_WARNING,  /* The node serves, but cannot do all of its work. */
    KL_SEVERITY_NOTICE,   /* The node works, but something needs an operator's attention. */
};

struct kl_problem {
    const char *kind; /* A static, stable name of the problem for scripts and metrics. */
    enum kl_severity severity;
    bool allows_restart; /* The status lists it under `warnings`, so kluis-restart continues. */
    bool present;        /* The remaining fields are only set when this is true. */
    const char *advice;  /* A static text that tells the operator what to do. */
    /* Probes show the message without a token, so it names no vault, path or other node. */
    char message[KL_PROBLEM_TEXT_LEN];
    char detail[KL_PROBLEM_TEXT_LEN]; /* For callers who may read the status; may be empty. */
    uint16_t groups[KL_GROUPS_MAX];   /* The affected groups; the texts describe the first. */
    size_t groups_n; /* The number of affected groups; 0 if the problem affects the whole node. */
};

/* Receives each kind of problem, whether it is present or not. The problem is borrowed. */
typedef void (*kl_problem_fn)(void *arg, const struct kl_problem *problem);

static inline const char *kl_severity_name(enum kl_severity severity)
{
    return severity == KL_SEVERITY_CRITICAL  ? "critical"
           : severity == KL_SEVERITY_WARNING ? "warning"
                                             : "notice";
}

/* Writes the message and its detail, for a caller who may read the status. */
static inline void kl_problem_line(const struct kl_problem *p, char out[KL_PROBLEM_LINE_LEN])
{
    (void)snprintf(out, KL_PROBLEM_LINE_LEN, "%s%s%s", p->message, p->detail[0] == 0 ? "" : ": ",
                   p->detail);
}

/* The answer to a health probe. A zeroed struct describes a node without problems. */
struct kl_probe {
    bool unready;
    /* The first critical problem and all warnings: a full disk may be why a group is behind. */
    char reason[KL_PROBLEM_TEXT_LEN];
};

/* A kl_problem_fn that adds a problem to the struct kl_probe at `arg`. */
static inline void kl_probe_add(void *arg, const struct kl_problem *problem)
{
    struct kl_probe *probe = arg;
    const bool critical = problem->severity == KL_SEVERITY_CRITICAL;
    const size_t used = strlen(probe->reason);

    if (!problem->present || problem->severity == KL_SEVERITY_NOTICE ||
        (critical && probe->unready)) {
        return;
    }
    probe->unready = probe->unready || critical;
    if (snprintf(probe->reason + used, sizeof probe->reason - used, "%s%s", used == 0 ? "" : "; ",
                 problem->message) < 0) {
        probe->reason[used] = '\0';
    }
}

#endif
