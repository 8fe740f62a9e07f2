/* Implements the durations and times of times.h. */
#include "client/cli/util/times.h"

#include "client/cli/util/util.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <string.h>

#define DIGITS "0123456789"

enum { DAY_S = 86400, TIME_TEXT_MAX = 64 };

uint64_t kl_cli_wall_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
}

bool kl_cli_span_parse(const char *text, uint64_t max_ms, uint64_t *ms)
{
    static const struct {
        const char *unit;
        uint64_t ms;
    } units[] = {{"ms", 1},      {"s", 1000},    {"m", 60000},
                 {"min", 60000}, {"h", 3600000}, {"d", 86400000}};
    size_t n = strspn(text, DIGITS);
    char number[11];
    uint64_t v;

    if (n >= sizeof number) {
        return false;
    }
    (void)snprintf(number, sizeof number, "%.*s", (int)n, text);
    for (size_t i = 0; i < sizeof units / sizeof units[0]; i++) {
        if (strcmp(text + n, units[i].unit) == 0 &&
            kl_number_parse(number, 1, max_ms / units[i].ms, &v) == KL_OK) {
            *ms = v * units[i].ms;
            return true;
        }
    }
    return false;
}

const char *kl_cli_past_time_read(const char *text, uint64_t now_ms, struct kl_user_time *out)
{
    uint64_t age_ms;

    if (!kl_cli_span_parse(text, now_ms - 1, &age_ms)) {
        return kl_user_time_read(text, now_ms, out);
    }
    out->ms = out->last_ms = now_ms - age_ms;
    return NULL;
}

char *kl_cli_exact_time(struct kl_cli *cli, uint64_t ms)
{
    return kl_cli_strdup(cli, kl_exact_time(ms).text);
}

char *kl_cli_describe_time(struct kl_cli *cli, uint64_t ms, uint64_t now_ms)
{
    static const struct {
        const char *name;
        uint64_t seconds;
    } units[] = {{"day", DAY_S}, {"hour", 3600}, {"minute", 60}, {"second", 1}};
    const time_t at = (time_t)(ms / 1000);
    const uint64_t distance_s = (ms > now_ms ? ms - now_ms : now_ms - ms) / 1000;
    char text[TIME_TEXT_MAX];
    struct tm local;
    size_t u = 0;

    while (units[u].seconds > 1 && distance_s < 2 * units[u].seconds) {
        u++;
    }
    if (kl_local_offset_s(at) == 0 || localtime_r(&at, &local) == NULL ||
        strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S %Z", &local) == 0) {
        (void)snprintf(text, sizeof text, "UTC");
    }
    return kl_cli_format(cli, "%s (%s, %llu %s%s %s)", kl_cli_exact_time(cli, ms), text,
                         (unsigned long long)(distance_s / units[u].seconds), units[u].name,
                         distance_s == 1 ? "" : "s", ms > now_ms ? "from now" : "ago");
}
