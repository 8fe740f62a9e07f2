/* Reads the time in an option of kluis or kluisd, as people type it or paste it from a program. */
#ifndef KL_USER_TIME_H
#define KL_USER_TIME_H

#include <stdint.h>

/* The first and the last Unix millisecond of the day, hour, minute or second that a text names. */
struct kl_user_time {
    uint64_t ms, last_ms;
};

/*
 * Reads a time in one of these forms:
 *
 *   2026-01-02T14:05:06.789+01:00     ISO 8601; the smaller units are optional
 *   2026-01-02 14:05:06+01            databases; a space may precede the zone
 *   Fri Jan  2 02:05:06 PM CET 2026   date, openssl and git, in English and in any order
 *   20260102T140506Z                  the name of a backup
 *   1767362706, 1767362706789         Unix seconds or milliseconds, after @ if they look like
 *                                     a date with an hour, such as 2030010214
 *
 * A zone is Z, UTC, GMT, an offset, or the name of the local zone. A remark in parentheses after Z
 * is ignored, because kluis prints one.
 *
 * If `now_ms` is 0, a date alone is midnight in UTC, and a time of day needs a date and a zone.
 * Otherwise, the zone defaults to the local one, and the date to the day of `now_ms`.
 *
 * Returns NULL, or a static clause that says what is wrong, such as "it has no zone; …".
 */
const char *kl_user_time_read(const char *text, uint64_t now_ms, struct kl_user_time *out);

/* Returns the offset of the local zone from UTC at a time, in seconds. */
long kl_local_offset_s(int64_t at_s);

#endif
