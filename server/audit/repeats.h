/*
 * Aggregates the repeated calls of authenticated callers, so that a principal without permissions
 * cannot push other records out of the audit log. Only records marked `repeatable` come here, and
 * on a nearly full disk those marked `read_only`.
 *
 * Each principal has an allowance of records. Beyond it, the first call of each kind in an interval
 * still gets its record, and the later ones become one summary. A kind is a combination of method,
 * status, reason and existing vault, so varying names create no new kinds. Successful logins have
 * a separate allowance for each address, and successful reads have one for all addresses.
 * A principal's first use of each version of an object, or of each credential, also gets its own record.
 *
 * Principals never share an allowance or a summary. A call that does not fit into the table gets
 * its own record. Once its allowance is used up, a principal's failed calls add at most 166 lines
 * in five minutes, unless a search ends the interval early. All functions are thread-safe.
 */
#ifndef KL_AUDIT_REPEATS_H
#define KL_AUDIT_REPEATS_H

#include "server/audit/line.h"

#include <stdatomic.h>

enum {
    KL_REPEATS_BURST = 1000,     /* Records in a full allowance. */
    KL_REPEATS_REFILL_MS = 3000, /* The allowance regains one record in this time. */
    KL_REPEATS_KINDS_MAX = 32,   /* Further kinds of one principal share one summary. */
    KL_REPEATS_SETS = 256,
    KL_REPEATS_WAYS = 8,
    /* The first uses that one interval remembers. Every further use counts as a first one. */
    KL_REPEATS_USES_MAX = 1 << 16,
};

struct kl_repeat_sum;

struct kl_repeater {
    /* The principal's id, or else its name, and for successful calls the address or "reads". */
    char key[KL_OBJECT_NAME_MAX + 65];
    uint64_t refilled_ms; /* Monotonic time at which the allowance will be full again. */
    struct kl_repeat_sum *sums;
};

/* To initialize it, zero it and initialize the lock. Take all summaries before discarding it. */
struct kl_repeats {
    pthread_mutex_t lock;
    bool pending;          /* Some principal has a summary. */
    atomic_bool has_calls; /* Some summary counts a call. */
    uint64_t began_ms;     /* Monotonic time at which `pending` was set. */
    uint64_t *uses;        /* A hash set of this interval's first uses, or NULL. */
    size_t uses_n;
    atomic_bool on_reserve; /* The log uses its reserve of disk space, so no allowance applies. */
    /* While this is set, the reserve is spent. First uses that disclose nothing are then summarized
     * too, and counted in `unrecorded`. */
    atomic_bool no_space;
    _Atomic uint64_t unrecorded;
    struct kl_repeater callers[KL_REPEATS_SETS][KL_REPEATS_WAYS];
};

/* Counts a call at the monotonic time now_ms. Returns true if it needs its own record. Sets *wake
 * if the audit thread must now schedule the summaries. */
bool kl_repeats_add(struct kl_repeats *r, const struct kl_audit_record *record, uint64_t now_ms,
                    bool *wake);
/* Returns the milliseconds until the summaries are due, or -1 if there are none. */
int kl_repeats_due_ms(struct kl_repeats *r, uint64_t now_ms, unsigned interval_ms);
/* Ends the interval, and passes each summary to `emit` without holding the lock. The callback must
 * set the record's time. Returns false if no interval had begun. */
bool kl_repeats_take(struct kl_repeats *r, void (*emit)(void *arg, struct kl_audit_record *record),
                     void *arg);

#endif
