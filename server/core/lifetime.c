/* Implements ISO 8601 durations and the due times of lifetime actions (see lifetime.h). */
#include "server/core/lifetime.h"

#include "common/limits.h"

#include <string.h>

#define DAY_S     86400u
#define MONTHS    12
#define YEARS_MAX 100u

/* ---- the calendar ---- */

struct date {
    int64_t year;
    unsigned month; /* 0..11 */
    unsigned day;   /* 1..31 */
};

static bool is_leap(int64_t year)
{
    return year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
}

static unsigned days_of(int64_t year, unsigned month)
{
    static const uint8_t days[MONTHS] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};

    return days[month] + (month == 1 && is_leap(year) ? 1u : 0u);
}

/* Returns the number of leap days before the start of the year. */
static int64_t leaps_before(int64_t year)
{
    int64_t last = year - 1;

    return last / 4 - last / 100 + last / 400;
}

static int64_t days_before(int64_t year)
{
    return (year - 1970) * 365 + leaps_before(year) - leaps_before(1970);
}

static struct date date_of(int64_t days)
{
    struct date d = {.year = 1970 + days / 366, .month = 0};

    while (days_before(d.year + 1) <= days) {
        d.year++;
    }
    days -= days_before(d.year);
    while (days >= days_of(d.year, d.month)) {
        days -= days_of(d.year, d.month++);
    }
    d.day = (unsigned)days + 1;
    return d;
}

static int64_t days_to(const struct date *d)
{
    int64_t days = days_before(d->year) + d->day - 1;

    for (unsigned m = 0; m < d->month; m++) {
        days += days_of(d->year, m);
    }
    return days;
}

/* Adds a positive or negative number of months to a day number. If the target month is too short,
 * the result is its last day. */
static int64_t add_months(int64_t days, int64_t months)
{
    struct date d = date_of(days);
    int64_t month = d.year * MONTHS + d.month + months;

    d.year = month / MONTHS;
    d.month = (unsigned)(month % MONTHS);
    if (d.day > days_of(d.year, d.month)) {
        d.day = days_of(d.year, d.month);
    }
    return days_to(&d);
}

/* ---- Durations ---- */

/* The end of the year 9999: later than any real date, and far enough from an overflow. */
#define TIME_END_MS 253402300800000ull

/* Returns the length in milliseconds of a duration measured from time_ms, forwards or (sign < 0)
 * backwards, scaled to day_ms. */
static uint64_t length_ms(uint64_t time_ms, const Kluis__Store__Span *span, int64_t sign,
                          uint64_t day_ms)
{
    const int64_t from = (int64_t)(time_ms / KL_DAY_MS);
    const int64_t to = add_months(from, sign * (int64_t)span->months);
    const uint64_t days = (uint64_t)(sign > 0 ? to - from : from - to);
    const uint64_t seconds = days * DAY_S + span->seconds;

    return day_ms == KL_DAY_MS ? seconds * 1000 : seconds * day_ms / DAY_S;
}

static bool is_sane(uint64_t time_ms, const Kluis__Store__Span *span)
{
    return time_ms < TIME_END_MS && span->months <= YEARS_MAX * MONTHS &&
           span->seconds <= YEARS_MAX * 366ull * DAY_S;
}

uint64_t kl_span_after(uint64_t time_ms, const Kluis__Store__Span *span, uint64_t day_ms)
{
    return is_sane(time_ms, span) ? time_ms + length_ms(time_ms, span, 1, day_ms) : UINT64_MAX;
}

uint64_t kl_span_before(uint64_t time_ms, const Kluis__Store__Span *span, uint64_t day_ms)
{
    uint64_t length;

    if (!is_sane(time_ms, span) || time_ms / KL_DAY_MS < span->months * 31ull) {
        return 0; /* the result would be before 1970, or the input is out of range */
    }
    length = length_ms(time_ms, span, -1, day_ms);
    return length < time_ms ? time_ms - length : 0;
}

/* Parses one number and its unit letter, such as "12D". The letter must be one of those left in
 * *letters. */
static bool take_part(const char **text, const char **letters, uint64_t *number, char *letter)
{
    const char *p = *text;
    const char *at;
    uint64_t n = 0;
    size_t digits = 0;

    for (; *p >= '0' && *p <= '9'; p++, digits++) {
        n = n * 10 + (uint64_t)(*p - '0');
    }
    if (digits == 0 || digits > 9 || *p == '\0') {
        return false;
    }
    *letter = (char)(*p >= 'a' && *p <= 'z' ? *p - 'a' + 'A' : *p);
    at = strchr(*letters, *letter);
    if (at == NULL) {
        return false;
    }
    *letters = at + 1; /* each unit may appear only once, and in this order */
    *number = n;
    *text = p + 1;
    return true;
}

static void add_part(Kluis__Store__Span *span, bool time, char letter, uint64_t n)
{
    switch (letter) {
    case 'Y':
        span->months += (uint32_t)(n > YEARS_MAX ? YEARS_MAX + 1 : n) * MONTHS;
        break;
    case 'W':
        span->seconds += n * 7 * DAY_S;
        break;
    case 'D':
        span->seconds += n * DAY_S;
        break;
    case 'H':
        span->seconds += n * 3600;
        break;
    case 'S':
        span->seconds += n;
        break;
    default: /* 'M' means minutes after the 'T', and months before it */
        if (time) {
            span->seconds += n * 60;
        } else {
            span->months += (uint32_t)(n > YEARS_MAX * MONTHS ? YEARS_MAX * MONTHS + 1 : n);
        }
    }
}

enum kl_status kl_span_parse(const char *text, Kluis__Store__Span *out)
{
    Kluis__Store__Span span = KLUIS__STORE__SPAN__INIT;
    const char *letters = "YMWD";
    bool time = false;

    if (text[0] != 'P' && text[0] != 'p') {
        return KL_INVALID_ARGUMENT;
    }
    for (text++; *text != '\0';) {
        uint64_t n = 0;
        char letter = 0;

        if (!time && (*text == 'T' || *text == 't') && text[1] != '\0') {
            time = true;
            letters = "HMS";
            text++;
        }
        if (!take_part(&text, &letters, &n, &letter)) {
            return KL_INVALID_ARGUMENT;
        }
        add_part(&span, time, letter, n);
    }
    if ((span.months == 0 && span.seconds == 0) || span.months > YEARS_MAX * MONTHS ||
        span.seconds > YEARS_MAX * 365ull * DAY_S ||
        span.months / MONTHS + span.seconds / (365 * DAY_S) > YEARS_MAX) {
        return KL_INVALID_ARGUMENT;
    }
    *out = span;
    return KL_OK;
}

/* Appends a number and its unit letter, such as "12D", unless the number is 0. */
static char *put_part(char *to, uint64_t n, char letter)
{
    char digits[20];
    size_t i = sizeof digits;

    if (n == 0) {
        return to;
    }
    for (; n != 0; n /= 10) {
        digits[--i] = (char)('0' + n % 10);
    }
    memcpy(to, digits + i, sizeof digits - i);
    to += sizeof digits - i;
    *to++ = letter;
    return to;
}

void kl_span_format(const Kluis__Store__Span *span, char out[KL_SPAN_TEXT_MAX])
{
    char *to = out;
    uint64_t s;

    if (span != NULL && (span->months != 0 || span->seconds != 0)) {
        s = span->seconds;
        *to++ = 'P';
        to = put_part(to, span->months / MONTHS, 'Y');
        to = put_part(to, span->months % MONTHS, 'M');
        to = put_part(to, s / DAY_S, 'D');
        s %= DAY_S;
        if (s != 0) {
            *to++ = 'T';
            to = put_part(to, s / 3600, 'H');
            to = put_part(to, s % 3600 / 60, 'M');
            to = put_part(to, s % 60, 'S');
        }
    }
    *to = '\0';
}

/* ---- Due times of lifetime actions ---- */

static uint64_t due_of(const Kluis__Store__LifetimeAction *action,
                       const Kluis__Store__Attributes *current, uint64_t day_ms)
{
    const uint64_t from_ms =
        current->not_before_s != 0 ? current->not_before_s * 1000 : current->created_ms;
    const uint64_t until_ms = current->expires_s * 1000;

    if (action->after_create != NULL) {
        return kl_span_after(current->created_ms, action->after_create, day_ms);
    }
    if (current->expires_s == 0 || current->expires_s > TIME_END_MS / 1000) {
        return UINT64_MAX;
    }
    if (action->before_expiry != NULL) {
        return kl_span_before(until_ms, action->before_expiry, day_ms);
    }
    return action->percent == 0 || until_ms <= from_ms
               ? UINT64_MAX
               : from_ms + (until_ms - from_ms) / 100 * action->percent;
}

/* Delays a renewal that is based on the expiry time until half of the version's lifetime has
 * passed, or 1% if the policy gives a percentage. Otherwise each new version could be due for
 * renewal as soon as it is created. */
static uint64_t not_at_once(const Kluis__Store__LifetimeAction *action,
                            const Kluis__Store__Attributes *current, uint64_t due_ms)
{
    const uint64_t until_ms = current->expires_s * 1000;
    const uint64_t life_ms = until_ms > current->created_ms ? until_ms - current->created_ms : 0;
    const uint64_t first_ms = current->created_ms + life_ms / (action->percent != 0 ? 100 : 2);

    return action->after_create != NULL || due_ms >= first_ms ? due_ms : first_ms;
}

/* Returns the effective action. kluis cannot renew a certificate that an external issuer signs, so
 * that renewal becomes a notification. */
static enum kl_lifetime_action action_of(const Kluis__Store__ObjectRecord *object,
                                         const Kluis__Store__LifetimeAction *action)
{
    return action->action == KL_LIFETIME_RENEW && object->certificate != NULL &&
                   !object->certificate->internal_issuer &&
                   strcmp(object->certificate->issuer, KL_ISSUER_SELF) != 0
               ? KL_LIFETIME_NOTIFY
               : (enum kl_lifetime_action)action->action;
}

/* Returns when the contacts are told of the end of the chain. If the certificate's own notification
 * falls after that end, it follows, because clients may not need the part that has ended. */
static uint64_t notice_with_chain(const Kluis__Store__ObjectRecord *object,
                                  const Kluis__Store__LifetimeAction *action,
                                  Kluis__Store__Attributes dated, uint64_t day_ms)
{
    const uint64_t own_ms = due_of(action, &dated, day_ms);
    uint64_t chain_ms;

    dated.expires_s = object->chain_end_s;
    chain_ms = due_of(action, &dated, day_ms);
    chain_ms += chain_ms == 0;
    return chain_ms == UINT64_MAX ||
                   (chain_ms <= object->noted_ms && own_ms / 1000 >= object->chain_end_s)
               ? own_ms
               : chain_ms;
}

uint64_t kl_lifetime_due(const Kluis__Store__ObjectRecord *object,
                         const Kluis__Store__Attributes *current, uint64_t day_ms,
                         enum kl_lifetime_action *action)
{
    const Kluis__Store__LifetimePolicy *policy = object->lifetime;
    Kluis__Store__Attributes dated = *current;
    uint64_t first = UINT64_MAX;

    dated.created_ms = kl_version_dated_ms(object, current);
    *action = KL_LIFETIME_NONE;
    for (size_t i = 0; policy != NULL && i < policy->n_actions; i++) {
        const enum kl_lifetime_action wanted = action_of(object, policy->actions[i]);
        uint64_t due;

        /* A renewal ignores the chain. A certificate that kluis signs ends with its chain anyway,
         * and an imported one must not be replaced early. */
        due = due_of(policy->actions[i], &dated, day_ms);
        if (wanted == KL_LIFETIME_NOTIFY && object->chain_end_s != 0) {
            due = notice_with_chain(object, policy->actions[i], dated, day_ms);
        }
        if (wanted == KL_LIFETIME_RENEW && due != UINT64_MAX) {
            due =
                object->misdated ? dated.created_ms : not_at_once(policy->actions[i], &dated, due);
        }
        due += due == 0; /* turn a due time of 0 into 1, because 0 means that nothing is due */
        if (wanted == KL_LIFETIME_NOTIFY && due <= object->noted_ms) {
            continue; /* this notification was already given */
        }
        if (due < first) {
            first = due;
            *action = wanted;
        }
    }
    return first == UINT64_MAX ? 0 : first;
}
