/*
 * Handles ISO 8601 durations ("spans"), and calculates when an action of a key's or certificate's
 * lifetime policy is due. This is pure calendar arithmetic in UTC, so all replicas get the same
 * result.
 *
 * The parameter day_ms is the length of a day (GroupRecord.day_ms). Test clusters use a short day,
 * and durations shrink in proportion.
 */
#ifndef KL_LIFETIME_H
#define KL_LIFETIME_H

#include "common/status.h"

#include "record.pb-c.h"

#include <stdbool.h>
#include <stddef.h>

enum kl_lifetime_action {
    KL_LIFETIME_NONE = 0,
    KL_LIFETIME_RENEW = 1,  /* creates a new version; Azure calls it Rotate or AutoRenew */
    KL_LIFETIME_NOTIFY = 2, /* only notifies; Azure calls it Notify or EmailContacts */
};

enum { KL_SPAN_TEXT_MAX = 64 };

/* The value of CertificatePolicy.issuer for a self-signed certificate. */
#define KL_ISSUER_SELF "Self"

/* Parses an ISO 8601 duration such as "P90D", "P1Y6M" or "PT48H". It must be above zero and at most
 * 100 years. P3M is three months and PT3M is three minutes. Returns KL_OK and initialises *out, or
 * returns KL_INVALID_ARGUMENT. */
KL_MUST_USE enum kl_status kl_span_parse(const char *text, Kluis__Store__Span *out);
/* Formats a duration in ISO 8601. A NULL or zero duration gives an empty string. */
void kl_span_format(const Kluis__Store__Span *span, char out[KL_SPAN_TEXT_MAX]);

/* These two add a duration to time_ms or subtract it, in Unix milliseconds. One month after 31
 * January is the last day of February. Out-of-range results become UINT64_MAX or 0. */
uint64_t kl_span_after(uint64_t time_ms, const Kluis__Store__Span *span, uint64_t day_ms);
uint64_t kl_span_before(uint64_t time_ms, const Kluis__Store__Span *span, uint64_t day_ms);

/* Returns the due time, in Unix milliseconds, of the object's next lifetime action, and stores the
 * action in *action. The time may be in the past. `current` holds the attributes of the current
 * version. For a certificate that kluis does not sign, a renewal becomes a notification. Returns 0
 * with KL_LIFETIME_NONE if no action will ever be due. */
uint64_t kl_lifetime_due(const Kluis__Store__ObjectRecord *object,
                         const Kluis__Store__Attributes *current, uint64_t day_ms,
                         enum kl_lifetime_action *action);

/* Returns the calendar time at which the object's current version was created. */
static inline uint64_t kl_version_dated_ms(const Kluis__Store__ObjectRecord *object,
                                           const Kluis__Store__Attributes *current)
{
    return object->dated_ms != 0 ? object->dated_ms : current->created_ms;
}

/* Returns the expiry of the object's current version for reports, in Unix seconds. That of a
 * certificate is the earliest end in its chain. */
static inline uint64_t kl_version_end_s(const Kluis__Store__ObjectRecord *object,
                                        const Kluis__Store__Attributes *current)
{
    return object->chain_end_s != 0 ? object->chain_end_s : current->expires_s;
}

#endif
