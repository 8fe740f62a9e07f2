/* Reads durations and times in the past as people type them. Times are Unix milliseconds. */
#ifndef KL_CLI_TIMES_H
#define KL_CLI_TIMES_H

#include "client/cli/cli.h"

#define KL_CLI_DAY_MS           UINT64_C(86400000)
#define KL_CLI_SPAN_MAX_MS      UINT32_MAX
#define KL_CLI_LONG_SPAN_MAX_MS (36500 * KL_CLI_DAY_MS)

/* Returns the time of this machine's clock. */
uint64_t kl_cli_wall_ms(void);

/* Parses a duration such as "500ms", "5s", "2m", "2min", "24h" or "7d". Rejects zero. */
bool kl_cli_span_parse(const char *text, uint64_t max_ms, uint64_t *ms);

/*
 * Parses a date in UTC or a time with a zone, as KL_DATETIME_STRICT does, into Unix seconds. Also
 * accepts the other forms that kluis prints: "2026-01-02 14:05 UTC", the same with the name of the
 * local zone, "20260102T140506Z", Unix seconds or milliseconds, and kl_cli_describe_time()'s text.
 */
bool kl_cli_time_parse(const char *text, uint64_t *seconds);

/*
 * Parses a date with an optional time of day ("2026-01-02T14:05:06.789+01:00", "2026-01-02 14:05"),
 * a time of today ("14:05", "14:05Z"), or a duration before `now_ms` ("2h"). Without a zone, the
 * time is local, and is rejected if a change to or from summer time skips or repeats it. The result
 * may be in the future. The other forms of kl_cli_time_parse() are accepted too.
 */
bool kl_cli_past_time_parse(const char *text, uint64_t now_ms, uint64_t *ms);

/* Returns the last millisecond of the day, hour, minute or second that `text` names. `ms` is what
 * kl_cli_past_time_parse() made of it. */
uint64_t kl_cli_past_time_end(const char *text, uint64_t ms);

/* Returns a text such as "2026-01-02T13:05:00.000Z". */
char *kl_cli_exact_time(struct kl_cli *cli, uint64_t ms);

/* Returns a text such as "2026-01-02T13:05:00.000Z (2026-01-02 14:05:00 CET, 25 minutes ago)". */
char *kl_cli_describe_time(struct kl_cli *cli, uint64_t ms, uint64_t now_ms);

#endif
