/*
 * Limits how many records one list call may scan. Without a limit, one page could be very
 * expensive: a vault may hold 100,000 deleted secrets and only three live ones. A call therefore
 * scans at most KL_LIST_SCAN_MAX records. Its page may be shorter than requested, or even empty,
 * and the page token says where the scan continues. A search also fetches the version of each
 * object that it skips, so it sets limits of its own, in records and in bytes.
 */
#ifndef KL_HANDLERS_SCAN_BUDGET_H
#define KL_HANDLERS_SCAN_BUDGET_H

#include "server/core/records/store_keys.h"
#include "server/handlers/plan.h"

struct kl_scan_budget {
    const struct kl_call *call;
    struct kl_view under; /* The underlying view, from the call's read. */
    size_t left;          /* The number of records that may still be scanned. */
    size_t bytes;         /* The size of all records that were scanned or fetched. */
    size_t bytes_max;     /* The scan also ends when `bytes` has reached this size. */
    bool more;            /* The budget ran out while unscanned records remained. */
    struct kl_key last;   /* The key of the last scanned record. */
    enum kl_status st;    /* An error if the caller has stopped waiting for the list. */
    kl_scan_fn fn;        /* The callback of the scan in progress. */
    void *arg;
};

/* Returns a view of the store, for use with server/core, that enforces the scan budget. The view
 * borrows `look` and `call` and serves one list request. */
struct kl_view kl_scan_budget_view(struct kl_scan_budget *look, const struct kl_call *call);
/*
 * Returns the position at which the next page starts if the budget ran out: the last scanned key
 * without `prefix`. The result is borrowed from `look`, and is empty if the budget sufficed.
 */
struct kl_bytes kl_scan_budget_position(const struct kl_scan_budget *look, struct kl_key prefix);

#endif
