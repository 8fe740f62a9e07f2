/*
 * Is a history linearizable? Wing and Gong's search with remembered states (as in Lowe's and
 * Porcupine's checkers), per object name, over this model of an object:
 *
 *   absent   --set-->  live(current, versions)  --set-->  live  --delete-->  deleted
 *   deleted  --recover-->  live (as it was)     deleted  --purge or its retention-->  absent
 *
 * set on a deleted name answers DELETED; whatever else does not fit answers NOT_FOUND and changes
 * nothing. Any other refusal says nothing about the object and is ignored. An operation of unknown
 * outcome may take effect at any time after its invocation, or never; with kl_history.retention_us
 * every deletion may also end by itself when that time has passed since the delete was invoked.
 *
 * A conditional set answers CONDITION_FAILED, and changes nothing, unless its condition holds. The
 * version in a condition must come from an answer in the history that also has its value.
 *
 * The answer is exact: LINEARIZABLE and VIOLATION are proofs. UNDECIDED means that the limits were
 * reached first.
 */
#ifndef KL_CHECKER_H
#define KL_CHECKER_H

#include "tests/lib/history.h"

enum kl_check_verdict { KL_CHECK_LINEARIZABLE, KL_CHECK_VIOLATION, KL_CHECK_UNDECIDED };

struct kl_check_limits {
    uint64_t steps_max; /* Search step limit for each object name; 0 means 50 million. */
    /* Memory limit in bytes for the cached states of each name; 0 means 256 MiB. */
    size_t memory_max;
};

struct kl_check_result {
    enum kl_check_verdict verdict;
    uint64_t steps;
    /* For VIOLATION or UNDECIDED: the object's name and a description of the offending
     * operations. */
    char name[KL_HISTORY_WORD_MAX + 1];
    char text[2048];
};

/* Checks a history and returns KL_OK with a verdict. Returns KL_INVALID_ARGUMENT, with the reason
 * in the result's text, if the history is malformed (for example, two sets write the same value),
 * or KL_NO_MEMORY. limits may be NULL. */
KL_MUST_USE enum kl_status kl_check_history(const struct kl_history *h,
                                            const struct kl_check_limits *limits,
                                            struct kl_check_result *out);

const char *kl_check_verdict_name(enum kl_check_verdict verdict);

#endif
