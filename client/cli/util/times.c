/* Implements the durations and times of times.h. */
#include "client/cli/util/times.h"

#include "client/cli/util/util.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <stdlib.h>
#include <string.h>

#define DIGITS "0123456789"

enum { DAY_S = 86400, TIME_TEXT_MAX = 64, ISO_SIZE = 2 * TIME_TEXT_MAX };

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

/* ---- the other forms in which kluis prints a time ---- */

/* Rewrites Unix seconds or milliseconds since 2001. Other numbers are more likely to be mistakes. */
static bool rewrite_number(const char *text, char out[ISO_SIZE])
{
    const size_t n = strlen(text);
    char date[KL_DATETIME_LEN];
    uint64_t value;

    if ((n != 10 && n != 13) || text[0] == '0' ||
        kl_number_parse(text, 1, UINT64_MAX, &value) != KL_OK) {
        return false;
    }
    (void)kl_datetime_format(n == 10 ? value : value / 1000, date);
    (void)snprintf(out, ISO_SIZE, "%.19s.%.3sZ", date, n == 10 ? "0" : text + 10);
    return true;
}

/* Rewrites the time in the name of a backup, such as "20260102T140506Z". */
static bool rewrite_stamp(const char *t, char out[ISO_SIZE])
{
    if (strspn(t, DIGITS) != 8 || t[8] != 'T' || strspn(t + 9, DIGITS) != 6 ||
        strcmp(t + 15, "Z") != 0) {
        return false;
    }
    (void)snprintf(out, ISO_SIZE, "%.4s-%.2s-%.2sT%.2s:%.2s:%.2sZ", t, t + 4, t + 6, t + 9, t + 11,
                   t + 13);
    return true;
}

/* Finds the offset of a zone that is UTC, or that is the local zone within a day of `near`. The
 * names of other zones are ambiguous. */
static bool offset_of_zone(const char *name, time_t near, long *offset_s)
{
    *offset_s = 0;
    if (strcmp(name, "UTC") == 0) {
        return true;
    }
    tzset();
    for (time_t at = near - DAY_S; at <= near + DAY_S; at += DAY_S) {
        struct tm local;

        if (localtime_r(&at, &local) != NULL && strcmp(local.tm_zone, name) == 0) {
            *offset_s = local.tm_gmtoff;
            return true;
        }
    }
    return false;
}

/* Rewrites a time with a named zone, such as "2026-01-02 14:05 UTC" or "2026-01-02 14:05:06 CET". */
static bool rewrite_named_zone(const char *text, char out[ISO_SIZE])
{
    const char *first = strchr(text, ' ');
    const char *last = strrchr(text, ' ');
    uint64_t seconds;
    long offset_s;
    size_t n;

    if (first == last || strlen(text) > TIME_TEXT_MAX) {
        return false;
    }
    n = (size_t)snprintf(out, ISO_SIZE, "%.*s", (int)(last - text), text);
    out[first - text] = 'T';
    if (!kl_datetime_parse(out, KL_DATETIME_LENIENT, &seconds) ||
        !offset_of_zone(last + 1, (time_t)seconds, &offset_s)) {
        return false;
    }
    (void)snprintf(out + n, ISO_SIZE - n, "%c%02ld:%02ld", offset_s < 0 ? '-' : '+',
                   labs(offset_s) / 3600, labs(offset_s) / 60 % 60);
    return true;
}

/* Removes the explanation that kl_cli_describe_time() adds to a time. */
static bool rewrite_described(const char *text, char out[ISO_SIZE])
{
    const char *zone = strstr(text, "Z (");

    if (zone == NULL || zone - text >= TIME_TEXT_MAX || text[strlen(text) - 1] != ')') {
        return false;
    }
    (void)snprintf(out, ISO_SIZE, "%.*sZ", (int)(zone - text), text);
    return true;
}

/* Returns a printed time in the notation of kl_datetime_parse(), and any other text unchanged. */
static const char *as_iso(const char *text, char space[ISO_SIZE])
{
    return rewrite_number(text, space) || rewrite_stamp(text, space) ||
                   rewrite_described(text, space) || rewrite_named_zone(text, space)
               ? space
               : text;
}

/* ---- reading and printing ---- */

bool kl_cli_time_parse(const char *text, uint64_t *seconds)
{
    char space[ISO_SIZE];

    return kl_datetime_parse(as_iso(text, space), KL_DATETIME_STRICT, seconds);
}

static bool parse_past(const char *text, uint64_t now_ms, uint64_t *ms)
{
    const bool has_date = text[strspn(text, DIGITS)] != ':';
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

bool kl_cli_past_time_parse(const char *text, uint64_t now_ms, uint64_t *ms)
{
    char space[ISO_SIZE];

    return parse_past(as_iso(text, space), now_ms, ms);
}

uint64_t kl_cli_past_time_end(const char *text, uint64_t ms)
{
    char space[ISO_SIZE];
    const uint64_t unit_ms = kl_datetime_precision_ms(as_iso(text, space));
    uint64_t span_ms;

    if (kl_cli_span_parse(text, KL_CLI_LONG_SPAN_MAX_MS, &span_ms)) {
        return ms;
    }
    if (unit_ms == KL_CLI_DAY_MS) {
        /* A local day is shorter or longer if summer time begins or ends in it. */
        const time_t start = (time_t)(ms / 1000), next = start + DAY_S;
        const long added_s = local_offset_s(start) - local_offset_s(next);

        return (uint64_t)(next + added_s) * 1000 - 1;
    }
    return ms + unit_ms - 1;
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
    if (local_offset_s(at) == 0 || localtime_r(&at, &local) == NULL ||
        strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S %Z", &local) == 0) {
        (void)snprintf(text, sizeof text, "UTC");
    }
    return kl_cli_format(cli, "%s (%s, %llu %s%s %s)", kl_cli_exact_time(cli, ms), text,
                         (unsigned long long)(distance_s / units[u].seconds), units[u].name,
                         distance_s == 1 ? "" : "s", ms > now_ms ? "from now" : "ago");
}
