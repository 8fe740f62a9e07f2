/*
 * The details of a failed call: its message, reason code and field. Each call carries its own, and
 * each thread keeps those of its last call for kluis_last_error() and the related functions.
 */
#ifndef KL_CLIENT_FAILURE_H
#define KL_CLIENT_FAILURE_H

#include "common/limits.h"
#include "common/reason.h"

#include <stdbool.h>
#include <stdint.h>

enum { KL_FAILURE_NAME_MAX = 96 }; /* bytes of a reason code or field name, including the NUL */

struct kl_failure {
    enum kl_status status;            /* the status that `reason` belongs to */
    bool outcome_unknown;             /* The call is a write that may have been applied. */
    bool emergency;                   /* An emergency read has returned the failure. */
    uint64_t age_ms;                  /* the age of that read's data */
    char reason[KL_FAILURE_NAME_MAX]; /* "" if the status is the whole reason */
    char field[KL_FAILURE_NAME_MAX];  /* "" if no single field is at fault */
    char text[KL_CLIENT_MESSAGE_MAX];
};

/* Replaces the status, reason and message of a failure, and clears its other members. */
void kl_failure_format(struct kl_failure *failure, enum kl_status status, enum kl_reason reason,
                       const char *format, ...) __attribute__((format(printf, 4, 5)));

/* Returns the calling thread's failure record, which the caller may read or overwrite. */
struct kl_failure *kl_failure_last(void);

/* Clears the calling thread's failure record. */
void kl_failure_clear(void);

/* Completes the calling thread's failure record for a call that ends with this status. After a
 * failure, the message and the reason code are never empty. After KL_OK, the record is clear. */
void kl_failure_finish(enum kl_status status);

/* Returns true if the calling thread's last call failed for this reason. */
bool kl_failure_is(enum kl_status status, enum kl_reason reason);

/* Records a failure with this message on the calling thread. */
void kl_client_explain(const char *format, ...) __attribute__((format(printf, 1, 2)));

/* Records an invalid argument on the calling thread. The message becomes "FIELD: TEXT". */
void kl_client_refuse(const char *field, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

#endif
