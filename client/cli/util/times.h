/* Reads durations and times in the past as people type them. Times are Unix milliseconds. */
#ifndef KL_CLI_TIMES_H
#define KL_CLI_TIMES_H

#include "client/cli/cli.h"
#include "common/os/user_time.h"

#define KL_CLI_DAY_MS           UINT64_C(86400000)
#define KL_CLI_SPAN_MAX_MS      UINT32_MAX
#define KL_CLI_LONG_SPAN_MAX_MS (36500 * KL_CLI_DAY_MS)

/* Returns the time of this machine's clock. */
uint64_t kl_cli_wall_ms(void);

/* Parses a duration such as "500ms", "5s", "2m", "2min", "24h" or "7d". Rejects zero. */
bool kl_cli_span_parse(const char *text, uint64_t max_ms, uint64_t *ms);

/* Works like kl_user_time_read(), and also accepts a duration before `now_ms`, such as "2h". The
 * result may be in the future. */
const char *kl_cli_past_time_read(const char *text, uint64_t now_ms, struct kl_user_time *out);

/* Returns a text such as "2026-01-02T13:05:00.000Z". */
char *kl_cli_exact_time(struct kl_cli *cli, uint64_t ms);

/* Returns a text such as "2026-01-02T13:05:00.000Z (2026-01-02 14:05:00 CET, 25 minutes ago)". */
char *kl_cli_describe_time(struct kl_cli *cli, uint64_t ms, uint64_t now_ms);

#endif
