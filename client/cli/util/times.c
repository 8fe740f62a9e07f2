/* Implements the durations and times of times.h. */
#include "client/cli/util/times.h"

#include "client/cli/util/util.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <string.h>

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
    } units[] = {{"ms", 1}, {"s", 1000}, {"m", 60000}, {"h", 3600000}, {"d", 86400000}};
    size_t n = strspn(text, "0123456789");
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

/* Returns the offset of the local zone from UTC at a time, in seconds. */
static long local_offset_s(time_t at)
{
    struct tm local;

    tzset();
    return localtime_r(&at, &local) == NULL ? 0 : local.tm_gmtoff;
}

/* Converts a local time that was read as if it were UTC. Fails unless it occurs exactly once. */
static bool from_local(uint64_t *seconds)
{
    const time_t read = (time_t)*seconds;
    const long before = local_offset_s(read - DAY_S);
    const long after = local_offset_s(read + DAY_S);
    const bool fits_before = local_offset_s(read - before) == before;
    const bool fits_after = after != before && local_offset_s(read - after) == after;
    const time_t utc = read - (fits_before ? before : after);

    *seconds = (uint64_t)utc;
    return fits_before != fits_after && utc > 0;
}

/* Writes today's date in a zone such as "+02:00", or in the local zone if `zone` is NULL. */
static bool today(const char *zone, uint64_t now_s, char date[KL_DATETIME_LEN])
{
    char midnight[TIME_TEXT_MAX + KL_DATETIME_LEN];
    uint64_t midnight_s;

    if (zone == NULL) {
        return kl_datetime_format(now_s + (uint64_t)local_offset_s((time_t)now_s), date);
    }
    /* The start of a known day in that zone gives the zone's offset. */
    (void)snprintf(midnight, sizeof midnight, "1970-01-02T00%s", zone);
    return kl_datetime_parse(midnight, KL_DATETIME_LENIENT, &midnight_s) &&
           kl_datetime_format(now_s + DAY_S - midnight_s, date);
}

static uint64_t fraction_ms(const char *time_of_day)
{
    const char *p = strchr(time_of_day, '.');
    uint64_t ms = 0;

    for (uint64_t unit = 100; p != NULL && p[1] >= '0' && p[1] <= '9'; unit /= 10) {
        ms += unit * (uint64_t)(*++p - '0');
    }
    return ms;
}

bool kl_cli_past_time_parse(const char *text, uint64_t now_ms, uint64_t *ms)
{
    const bool has_date = text[strspn(text, "0123456789")] != ':';
    const size_t date_n = has_date ? strcspn(text, "Tt ") : strlen("2026-01-02");
    const char *time_of_day = text;
    const char *zone;
    char date[KL_DATETIME_LEN] = "";
    char full[TIME_TEXT_MAX + KL_DATETIME_LEN];
    uint64_t value;

    if (kl_cli_span_parse(text, now_ms - 1, &value)) {
        *ms = now_ms - value;
        return true;
    }
    if (has_date) {
        time_of_day = text[date_n] == '\0' ? "00" : text + date_n + 1;
    }
    zone = strpbrk(time_of_day, "Zz+-");
    if (strlen(text) > TIME_TEXT_MAX || (!has_date && !today(zone, now_ms / 1000, date))) {
        return false;
    }
    (void)snprintf(full, sizeof full, "%.*sT%s", (int)date_n, has_date ? text : date, time_of_day);
    if (!kl_datetime_parse(full, KL_DATETIME_LENIENT, &value) ||
        (zone == NULL && !from_local(&value)) || value > KL_DATETIME_MAX_S) {
        return false;
    }
    *ms = value * 1000 + fraction_ms(time_of_day);
    return true;
}

char *kl_cli_exact_time(struct kl_cli *cli, uint64_t ms)
{
    char text[KL_DATETIME_LEN];

    (void)kl_datetime_format(ms / 1000, text);
    return kl_cli_format(cli, "%.19s.%03uZ", text, (unsigned)(ms % 1000));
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
    if (local_offset_s(at) == 0 || localtime_r(&at, &local) == NULL ||
        strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S %Z", &local) == 0) {
        (void)snprintf(text, sizeof text, "UTC");
    }
    return kl_cli_format(cli, "%s (%s, %llu %s%s %s)", kl_cli_exact_time(cli, ms), text,
                         (unsigned long long)(distance_s / units[u].seconds), units[u].name,
                         distance_s == 1 ? "" : "s", ms > now_ms ? "from now" : "ago");
}
