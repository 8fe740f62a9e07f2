/*
 * Aggregates the refused calls of unauthenticated clients by address, so that they cannot push
 * other records out of the audit log. The first call from an address gets a normal record; later
 * ones in the same interval become one summary line at its end. Addresses beyond the first
 * KL_AUDIT_HOSTS_MAX share one summary. It is thread-safe and uses bounded memory.
 */
#ifndef KL_AUDIT_REFUSED_H
#define KL_AUDIT_REFUSED_H

#include "common/limits.h"
#include "server/audit/audit.h"

#include <pthread.h>

struct kl_refused {
    /* The address without its port, or "others" for all addresses that did not fit into the
     * table. */
    char host[64];
    char method[KL_METHOD_MAX + 1]; /* `method` and `status` are those of the latest call. */
    char status[32];
    uint64_t count; /* Number of calls, excluding the first, which has its own record. */
    uint64_t since_ms, time_ms; /* Wall-clock times of the first and the last counted call. */
};

struct kl_refusals {
    pthread_mutex_t lock;
    unsigned interval_ms;
    uint64_t began_us; /* Monotonic time at which the current interval began. */
    size_t hosts_n;
    bool counted; /* At least one call was counted, so a summary line is pending. */
    /* The last entry collects the addresses that did not fit. */
    struct kl_refused hosts[KL_AUDIT_HOSTS_MAX + 1];
};

/* Returns the length of the host in "address:port", or of the whole string if it has no port,
 * limited to the size of kl_refused.host. */
size_t kl_refused_host_len(const char *remote);

void kl_refusals_init(struct kl_refusals *r);
void kl_refusals_done(struct kl_refusals *r);

/* Returns true if the record is a refused call of an unauthenticated client. Calls of nodes never
 * match. */
bool kl_refusals_match(const struct kl_audit_record *record);
/* Counts a refused call. Returns true if it is the first from its address in this interval and
 * needs its own record. Sets *wake if the audit thread must now schedule a summary. */
bool kl_refusals_add(struct kl_refusals *r, const struct kl_audit_record *record, bool *wake);
/* Returns the milliseconds until summaries are due, or -1 if nothing has been counted. */
int kl_refusals_due_ms(struct kl_refusals *r);
/* Moves the summaries to `out` if the interval has ended or `all` is set, and returns their
 * number. */
size_t kl_refusals_take(struct kl_refusals *r, bool all,
                        struct kl_refused out[KL_AUDIT_HOSTS_MAX + 1]);

#endif
