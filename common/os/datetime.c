/* Implements the date parser and formatter of datetime.h. */
#include "common/os/datetime.h"

#include <stdio.h>
#include <string.h>

/* Reads a number of `least` to `most` digits and advances *p. */
static bool digits(const char **p, int least, int most, int *out)
{
    int n = 0;
    int v = 0;

    while (n < most && (*p)[n] >= '0' && (*p)[n] <= '9') {
        v = v * 10 + ((*p)[n++] - '0');
    }
    *p += n;
    *out = v;
    return n >= least;
}

/* Advances *p if it points at the character, in upper or lower case. */
static bool take(const char **p, char c)
{
    char got = **p;

    if (got != c && !(c >= 'A' && c <= 'Z' && got == c - 'A' + 'a')) {
        return false;
    }
    (*p)++;
    return true;
}

/* Reads the hours, and the minutes, seconds and fraction if they are present. */
static bool clock_parse(const char **p, struct tm *tm)
{
    if (!digits(p, 1, 2, &tm->tm_hour)) {
        return false;
    }
    if (!take(p, ':')) {
        return true;
    }
    if (!digits(p, 1, 2, &tm->tm_min)) {
        return false;
    }
    if (!take(p, ':')) {
        return true;
    }
    if (!digits(p, 1, 2, &tm->tm_sec)) {
        return false;
    }
    if (take(p, '.')) {
        size_t n = strspn(*p, "0123456789");

        *p += n;
        return n != 0;
    }
    return true;
}

/* Reads a zone and sets *east to its offset from UTC in seconds. */
static bool zone_parse(const char **p, enum kl_datetime_rules rules, int *east)
{
    int sign;
    int hours = 0;
    int minutes = 0;

    *p += rules == KL_DATETIME_LENIENT ? strspn(*p, " ") : 0;
    sign = **p == '-' ? -1 : 1;
    if (take(p, 'Z') || (rules == KL_DATETIME_LENIENT && **p == '\0')) {
        return true;
    }
    if ((!take(p, '+') && !take(p, '-')) || !digits(p, 2, 2, &hours)) {
        return false;
    }
    if (rules == KL_DATETIME_STRICT || **p != '\0') {
        (void)take(p, ':');
        if (!digits(p, 2, 2, &minutes)) {
            return false;
        }
    }
    *east = sign * (hours * 60 + minutes) * 60;
    return hours <= 23 && minutes <= 59;
}

bool kl_datetime_seconds(const struct tm *date, int64_t *seconds)
{
    struct tm normal = *date;

    /* timegm() turns a date that does not exist into another one. */
    *seconds = timegm(&normal);
    return normal.tm_mon == date->tm_mon && normal.tm_mday == date->tm_mday &&
           normal.tm_hour == date->tm_hour && normal.tm_min == date->tm_min &&
           normal.tm_sec == date->tm_sec;
}

bool kl_datetime_parse(const char *text, enum kl_datetime_rules rules, uint64_t *seconds)
{
    struct tm tm = {0};
    const char *p = text;
    int east = 0;
    int64_t t;

    if (!digits(&p, 4, 4, &tm.tm_year) || !take(&p, '-') || !digits(&p, 1, 2, &tm.tm_mon) ||
        !take(&p, '-') || !digits(&p, 1, 2, &tm.tm_mday)) {
        return false;
    }
    if (*p != '\0' && (!take(&p, 'T') || !clock_parse(&p, &tm) || !zone_parse(&p, rules, &east))) {
        return false;
    }
    tm.tm_year -= 1900;
    tm.tm_mon -= 1;
    if (rules == KL_DATETIME_LENIENT && tm.tm_sec == 60) { /* a leap second */
        tm.tm_sec--;
        east--;
    }
    if (*p != '\0' || !kl_datetime_seconds(&tm, &t)) {
        return false;
    }
    t -= east;
    if (t <= 0 || (rules == KL_DATETIME_STRICT && t > KL_DATETIME_MAX_S)) {
        return false;
    }
    *seconds = (uint64_t)(t > KL_DATETIME_MAX_S ? KL_DATETIME_MAX_S : t);
    return true;
}

bool kl_datetime_format(uint64_t seconds, char out[KL_DATETIME_LEN])
{
    const time_t t = (time_t)seconds;
    struct tm tm;

    out[0] = '\0';
    return seconds <= KL_DATETIME_MAX_S && gmtime_r(&t, &tm) != NULL &&
           strftime(out, KL_DATETIME_LEN, "%Y-%m-%dT%H:%M:%SZ", &tm) != 0;
}

bool kl_datetime_parse_ms(const char *text, uint64_t *ms)
{
    const char *p = strchr(text, '.');

    if (!kl_datetime_parse(text, KL_DATETIME_STRICT, ms)) {
        return false;
    }
    *ms *= 1000;
    for (uint64_t unit = 100; p != NULL && p[1] >= '0' && p[1] <= '9'; p++, unit /= 10) {
        *ms += unit * (uint64_t)(p[1] - '0');
    }
    return true;
}

uint64_t kl_datetime_precision_ms(const char *text)
{
    const char *at = strpbrk(text, "Tt");
    uint64_t ms = 3600000;

    if (at == NULL) {
        return 24 * ms;
    }
    for (; *at != '\0' && strchr("Zz+-", *at) == NULL; at++) {
        ms = *at == '.' ? 1 : *at == ':' ? ms / 60 : ms;
    }
    return ms;
}

struct kl_exact_time kl_exact_time(uint64_t ms)
{
    struct kl_exact_time out = {""};
    char seconds[KL_DATETIME_LEN];

    if (kl_datetime_format(ms / 1000, seconds)) {
        (void)snprintf(out.text, sizeof out.text, "%.19s.%03uZ", seconds, (unsigned)(ms % 1000));
    }
    return out;
}
