/* Reads and writes dates in the notation of ISO 8601. Times are Unix seconds, without leap seconds. */
#ifndef KL_DATETIME_H
#define KL_DATETIME_H

#include <stdbool.h>
#include <stdint.h>
#include <time.h>

#define KL_DATETIME_MAX_S INT64_C(253402300799) /* 9999-12-31T23:59:59Z */
enum { KL_DATETIME_LEN = 24 };                  /* The size of a buffer for kl_datetime_format(). */

enum kl_datetime_rules {
    /* A time of day needs "Z" or an offset with hours and minutes. */
    KL_DATETIME_STRICT,
    /* A time of day without a zone is UTC. An offset may follow blanks and may lack its minutes. A
     * leap second is accepted, and a time that its offset moves past 9999 becomes the end of 9999. */
    KL_DATETIME_LENIENT,
};

/*
 * Reads "2026-01-02", which means midnight in UTC, optionally followed by "T03", "T03:04",
 * "T03:04:05" or "T03:04:05.678" and a zone ("Z", "+02:00" or "+0200"). A fraction is dropped.
 * Returns false for any other text, for a date that does not exist, and for a time that is not after
 * the start of 1970 or is after the year 9999.
 */
bool kl_datetime_parse(const char *text, enum kl_datetime_rules rules, uint64_t *seconds);

/* Converts a date in UTC to seconds. Returns false if it does not exist, such as 31 February. */
bool kl_datetime_seconds(const struct tm *date, int64_t *seconds);

/* Writes "2026-01-02T03:04:05Z" and returns true. After the year 9999, writes "" and returns false. */
bool kl_datetime_format(uint64_t seconds, char out[KL_DATETIME_LEN]);

/* These work like kl_datetime_parse(), with strict rules, and kl_datetime_format(), but keep the
 * milliseconds: "2026-01-02T03:04:05.678Z". */
bool kl_datetime_parse_ms(const char *text, uint64_t *ms);
/* Returns the length of the day, hour, minute, second or millisecond that a valid text names. */
uint64_t kl_datetime_precision_ms(const char *text);
struct kl_exact_time {
    char text[KL_DATETIME_LEN + 4];
};
struct kl_exact_time kl_exact_time(uint64_t ms);

#endif
