/* Implements user_time.h. It sorts the words of a text into fields, and then combines them. */
#include "common/os/user_time.h"

#include "common/os/datetime.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define DIGITS  "0123456789"
#define UNKNOWN "write it like 2026-01-02T14:05:06Z or 2026-01-02 14:05:06+01:00"
#define NO_ZONE "it has no zone; add Z for UTC, or an offset such as +01:00"

enum { DAY_S = 86400, TEXT_MAX = 80 };

enum field {
    YEAR = 1 << 0,
    MONTH = 1 << 1,
    DAY = 1 << 2,
    DATE = YEAR | MONTH | DAY,
    WEEKDAY = 1 << 3,
    CLOCK = 1 << 4,
    HALF_DAY = 1 << 5, /* AM or PM */
    OFFSET = 1 << 6,
    ZONE_NAME = 1 << 7,
};

struct fields {
    unsigned given; /* The bits of enum field. */
    struct tm tm;
    int weekday;
    bool pm;
    uint64_t fraction_ms, unit_ms;
    long offset_s;
    const char *zone_name;
};

long kl_local_offset_s(int64_t at_s)
{
    const time_t at = at_s;
    struct tm local;

    tzset();
    return localtime_r(&at, &local) == NULL ? 0 : local.tm_gmtoff;
}

/* ---- words ---- */

/* Marks fields as given. Returns false if the text has given one of them before. */
static bool give(struct fields *f, unsigned bits)
{
    const bool first = (f->given & bits) == 0;

    f->given |= bits;
    return first;
}

/* Reads a number of `least` to `most` digits and advances *p. */
static bool number(const char **p, size_t least, size_t most, int *out)
{
    size_t n = 0;

    for (*out = 0; n < most && **p >= '0' && **p <= '9'; n++) {
        *out = *out * 10 + (*(*p)++ - '0');
    }
    return n >= least;
}

static bool skip(const char **p, const char *one_of)
{
    const bool found = **p != '\0' && strchr(one_of, **p) != NULL;

    *p += found;
    return found;
}

static bool read_offset(struct fields *f, const char *p)
{
    const int sign = *p == '-' ? -1 : 1;
    const long before_s = f->offset_s;
    int hours = 0, minutes = 0;

    if (!skip(&p, "Zz") && (!skip(&p, "+-") || !number(&p, 2, 2, &hours) ||
                            ((skip(&p, ":") || *p != '\0') && !number(&p, 2, 2, &minutes)))) {
        return false;
    }
    f->offset_s = sign * (hours * 3600L + minutes * 60L);
    /* Go prints the offset twice if the zone has no name. */
    return *p == '\0' && hours <= 23 && minutes <= 59 &&
           (give(f, OFFSET) || f->offset_s == before_s);
}

static bool read_half_day(struct fields *f, const char *word)
{
    if (strcasecmp(word, "AM") != 0 && strcasecmp(word, "PM") != 0) {
        return false;
    }
    f->pm = strcasecmp(word, "PM") == 0;
    return give(f, HALF_DAY);
}

/* Reads a time of day, and an offset, AM or PM that follows directly. */
static bool read_clock(struct fields *f, const char *p)
{
    int *const units[] = {&f->tm.tm_hour, &f->tm.tm_min, &f->tm.tm_sec};

    f->unit_ms = UINT64_C(60) * 3600000;
    for (size_t i = 0; i < 3 && (i == 0 || skip(&p, ":")); i++) {
        if (!number(&p, 1, 2, units[i])) {
            return false;
        }
        f->unit_ms /= 60;
    }
    if (f->unit_ms == 1000 && skip(&p, ".,")) {
        if (strspn(p, DIGITS) == 0) {
            return false;
        }
        for (uint64_t unit = 100; *p >= '0' && *p <= '9'; unit /= 10) {
            f->fraction_ms += unit * (uint64_t)(*p++ - '0');
        }
        f->unit_ms = 1;
    }
    return give(f, CLOCK) && (*p == '\0' || read_half_day(f, p) || read_offset(f, p));
}

static bool read_date(struct fields *f, const char *p)
{
    if (!number(&p, 4, 4, &f->tm.tm_year) || !skip(&p, "-") || !number(&p, 1, 2, &f->tm.tm_mon) ||
        !skip(&p, "-") || !number(&p, 1, 2, &f->tm.tm_mday)) {
        return false;
    }
    f->tm.tm_year -= 1900;
    f->tm.tm_mon -= 1;
    return give(f, DATE) && (*p == '\0' || (skip(&p, "Tt") && read_clock(f, p)));
}

static bool matches(const char *word, const char *format, struct tm *out)
{
    const char *end = strptime(word, format, out);

    return end != NULL && *end == '\0';
}

static bool read_name(struct fields *f, const char *word)
{
    struct tm tm = {0};

    if (matches(word, "%b", &tm)) {
        f->tm.tm_mon = tm.tm_mon;
        return give(f, MONTH);
    }
    if (matches(word, "%a", &tm) || matches(word, "%a,", &tm)) {
        f->weekday = tm.tm_wday;
        return give(f, WEEKDAY);
    }
    /* Go appends the reading of its monotonic clock. */
    if (read_half_day(f, word) || strncmp(word, "m=+", 3) == 0) {
        return true;
    }
    f->zone_name = word;
    return word[strspn(word, "ABCDEFGHIJKLMNOPQRSTUVWXYZ")] == '\0' && give(f, ZONE_NAME);
}

static bool read_word(struct fields *f, const char *word)
{
    const size_t n = strspn(word, DIGITS);

    if (n == 0) {
        return strchr("+-", word[0]) != NULL || strcasecmp(word, "Z") == 0 ? read_offset(f, word)
                                                                           : read_name(f, word);
    }
    if (n == 4 && word[n] == '-') {
        return read_date(f, word);
    }
    if (n == 8 && strlen(word) == strlen("20260102T140506Z")) {
        f->unit_ms = 1000;
        return matches(word, "%Y%m%dT%H%M%SZ", &f->tm) && give(f, DATE | CLOCK | OFFSET);
    }
    if (n == 4 && word[n] == '\0' && number(&word, 4, 4, &f->tm.tm_year)) {
        f->tm.tm_year -= 1900;
        return give(f, YEAR);
    }
    if (n <= 2 && (word[n] == '\0' || strcmp(word + n, ",") == 0) && (f->given & DAY) == 0) {
        return number(&word, 1, 2, &f->tm.tm_mday) && give(f, DAY);
    }
    return read_clock(f, word);
}

/* ---- zones ---- */

/* Finds the offset of a zone that is UTC, or that is the local zone within a day of `near`. The
 * names of other zones are ambiguous. */
static bool offset_of_zone(const char *name, time_t near, long *offset_s)
{
    *offset_s = 0;
    if (strcmp(name, "UTC") == 0 || strcmp(name, "GMT") == 0) {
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

/* Sets the offset from the zone's name. Go prints both, and then the name may be unknown. */
static const char *resolve_zone_name(struct fields *f, time_t near)
{
    long offset_s;

    if (!offset_of_zone(f->zone_name, near, &offset_s)) {
        return (f->given & OFFSET) != 0 ? NULL
                                        : "its zone is neither UTC nor this machine's; give the "
                                          "offset instead, such as +01:00";
    }
    if (!give(f, OFFSET) && offset_s != f->offset_s) {
        return "its offset and its zone differ; give only one of them";
    }
    f->offset_s = offset_s;
    return NULL;
}

/* Finds the offset of a local time that was read as if it were UTC. */
static const char *resolve_local(struct fields *f, int64_t read_s)
{
    const long before = kl_local_offset_s(read_s - DAY_S),
               after = kl_local_offset_s(read_s + DAY_S);
    const bool fits_before = kl_local_offset_s(read_s - before) == before;
    const bool fits_after = after != before && kl_local_offset_s(read_s - after) == after;

    f->offset_s = fits_before ? before : after;
    return fits_before != fits_after ? NULL
                                     : "a change of summer time skips or repeats this local time; "
                                       "add an offset such as +01:00";
}

/* ---- the whole text ---- */

static void default_to_today(struct fields *f, time_t now)
{
    const time_t at = now + ((f->given & OFFSET) != 0 ? f->offset_s : kl_local_offset_s(now));
    struct tm today = {0};

    (void)gmtime_r(&at, &today);
    f->tm.tm_year = today.tm_year;
    f->tm.tm_mon = today.tm_mon;
    f->tm.tm_mday = today.tm_mday;
    f->given |= DATE;
}

/* Sets *read_s to the date and time as if they were UTC, and completes the offset. */
static const char *combine(struct fields *f, time_t now, int64_t *read_s)
{
    const bool has_clock = (f->given & CLOCK) != 0, has_date = (f->given & DATE) != 0;
    const char *why = NULL;

    if (has_clock ? (f->given & DATE) != DATE && (has_date || now == 0 || f->unit_ms > 60000)
                  : (f->given & ~(unsigned)WEEKDAY) != DATE) {
        return has_clock && f->unit_ms <= 60000 ? "it needs a full date, such as 2026-01-02"
                                                : UNKNOWN;
    }
    if ((f->given & HALF_DAY) != 0) {
        if (f->tm.tm_hour < 1 || f->tm.tm_hour > 12) {
            return "with AM or PM, the hour must be from 1 to 12";
        }
        f->tm.tm_hour = f->tm.tm_hour % 12 + (f->pm ? 12 : 0);
    }
    if (!has_date) {
        why = f->zone_name == NULL ? NULL : resolve_zone_name(f, now);
        default_to_today(f, now);
    }
    if (!kl_datetime_seconds(&f->tm, read_s)) {
        return "this date or time of day does not exist";
    }
    if ((f->given & WEEKDAY) != 0 && (*read_s / DAY_S + 4) % 7 != f->weekday) {
        return "its date falls on another day of the week";
    }
    if (f->zone_name != NULL) {
        return has_date ? resolve_zone_name(f, *read_s) : why;
    }
    if ((f->given & OFFSET) != 0) {
        return NULL;
    }
    return now != 0 ? resolve_local(f, *read_s) : has_clock ? NO_ZONE : NULL;
}

/* Reads Unix seconds or milliseconds since 2001. Other numbers are more likely to be mistakes. */
static bool read_unix_time(const char *text, struct kl_user_time *out)
{
    const size_t n = strlen(text);

    if ((n != 10 && n != 13) || strspn(text, DIGITS) != n || text[0] == '0') {
        return false;
    }
    out->ms = out->last_ms = strtoull(text, NULL, 10) * (n == 10 ? 1000 : 1);
    return true;
}

const char *kl_user_time_read(const char *text, uint64_t now_ms, struct kl_user_time *out)
{
    const char *remark = strstr(text, "Z (");
    const size_t n = remark != NULL && text[strlen(text) - 1] == ')' ? (size_t)(remark + 1 - text)
                                                                     : strlen(text);
    struct fields f = {.unit_ms = DAY_S * UINT64_C(1000)};
    char words[TEXT_MAX + 1], *rest = NULL;
    const char *why;
    int64_t read_s = 0, at_s;

    if (n == strlen("2026010214") && strspn(text, DIGITS) == n &&
        matches(text, "20%y%m%d%H", &(struct tm){0})) {
        return "it could be a date with an hour, or Unix seconds; write it like 2026-01-02T14:00Z, "
               "or put @ before the seconds";
    }
    if (read_unix_time(text + (text[0] == '@'), out)) {
        return NULL;
    }
    if (n > TEXT_MAX) {
        return UNKNOWN;
    }
    (void)snprintf(words, sizeof words, "%.*s", (int)n, text);
    for (char *word = strtok_r(words, " ", &rest); word != NULL;
         word = strtok_r(NULL, " ", &rest)) {
        if (!read_word(&f, word)) {
            return UNKNOWN;
        }
    }
    why = combine(&f, (time_t)(now_ms / 1000), &read_s);
    at_s = read_s - f.offset_s;
    if (why != NULL || at_s <= 0 || at_s > KL_DATETIME_MAX_S) {
        return why != NULL ? why : "it must be in the years 1970 to 9999";
    }
    if ((f.given & CLOCK) == 0 && now_ms != 0) {
        /* A local day is shorter or longer if summer time begins or ends in it. */
        f.unit_ms = 1000 * (uint64_t)(DAY_S + f.offset_s - kl_local_offset_s(at_s + DAY_S));
    }
    out->ms = (uint64_t)at_s * 1000 + f.fraction_ms;
    out->last_ms = out->ms + f.unit_ms - 1;
    return NULL;
}
