/*
 * The task with which a running node finds out whether it would survive a restart, and whether its
 * HSM works. It reads the configuration file again, and applies the checks of start.h.
 *
 * The files are checked every 10 s, and every second after a failure. A trial of the HSM needs a
 * login, and an HSM locks after a few wrong PINs. The nodes therefore take turns by the cluster
 * time, and no node makes a trial while any node reports a refused PIN.
 */
#ifndef KL_NODE_CHECKS_SELF_CHECK_H
#define KL_NODE_CHECKS_SELF_CHECK_H

#include "server/node/checks/start.h"

struct kl_node;
struct kl_self_check;

enum kl_restart_verdict {
    KL_RESTART_SAFE,
    KL_RESTART_UNKNOWN, /* The files are usable, but the HSM has not been tried with them. */
    KL_RESTART_SEALED,  /* The node would start, but would not obtain its seal. */
    KL_RESTART_FAILS,
};

struct kl_prediction {
    enum kl_restart_verdict verdict;
    char why[KL_START_WHY_LEN]; /* Empty if a restart is safe. */
};

struct kl_self_check_results {
    struct kl_prediction restart;
    char hsm_failure[KL_PROBLEM_TEXT_LEN];    /* Empty unless the HSM has failed. */
    char reload_refusal[KL_PROBLEM_TEXT_LEN]; /* Empty unless the last reload was refused. */
};

/* Adds the task KL_TASK_SELF_CHECK. `config` was read from `path`, which is borrowed. */
KL_MUST_USE enum kl_status kl_self_check_new(struct kl_node *node, const char *path,
                                             const struct kl_config *config,
                                             struct kl_self_check **out);
void kl_self_check_free(struct kl_self_check *s); /* NULL is allowed */

/* The functions below are thread-safe. */

/* Copies the latest results without waiting for a check. */
void kl_self_check_results(struct kl_self_check *s, struct kl_self_check_results *out);
/* Records the outcome of a reload, for which `refusal` is "" if it succeeded. */
void kl_self_check_note_reload(struct kl_self_check *s, const char *refusal);
/* Checks the files now, and uses the last trial of the HSM. Passes the configuration and its path
 * to `examine`, unless that is NULL or the file is invalid. Blocks. */
typedef void (*kl_config_fn)(void *arg, const char *path, const struct kl_config *config);
void kl_self_check_now(struct kl_self_check *s, kl_config_fn examine, void *arg,
                       struct kl_prediction *out);

/* These callbacks of struct kl_node_view take the node as `ctx`. */
void kl_node_at_restart(void *ctx, char *why, size_t why_len);
void kl_node_try_seal(void *ctx, const char *label, const uint8_t *seal_id, char *why,
                      size_t why_len);
void kl_node_examine(void *ctx, struct kl_node_findings *findings); /* findings.c */

#endif
