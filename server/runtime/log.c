/*
 * Composes and rate-limits log lines. Each conversion of the format string is formatted separately,
 * instead of by one vsnprintf(), to know where each value begins and ends. "peer=%s" with "a b"
 * must become peer="a b", and no value may start a new line.
 */
#include "server/runtime/log_line.h"

#include "server/runtime/clock.h"

#include <errno.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

static const char *const level_names[] = {"error", "warn", "info", "debug"};

/* Process-wide on purpose: the level is a property of the process's stderr, and SIGHUP changes it. */
static _Atomic int log_threshold = KL_LOG_INFO;

/* The rate-limit state of one format string at one level (a "kind" of line) in the current
 * interval. The level counts so that routine lines cannot hide a warning with the same format. */
struct kind {
    const char *format; /* The format string, or NULL if the entry is unused. */
    const char *area;
    enum kl_log_level level;
    uint64_t since_ms;
    unsigned written;
    uint64_t left_out;
    /* True if lines were suppressed in the previous interval, which lowers the limits in this
     * one. */
    bool noisy;
    uint64_t said; /* Hash of the last line with this format. */
    unsigned same; /* How many times in a row that line has been logged in this interval. */
};

/* The process-wide rate-limit table. A linear search is enough for about a hundred formats. */
static struct {
    pthread_mutex_t lock;
    unsigned interval_ms;
    struct kind kinds[KL_LOG_KINDS_MAX];
} log_kinds = {.lock = PTHREAD_MUTEX_INITIALIZER, .interval_ms = KL_LOG_INTERVAL_MS};

static const char cut_mark[] = "...\n";

void kl_log_set_level(enum kl_log_level level)
{
    atomic_store_explicit(&log_threshold, (int)level, memory_order_relaxed);
}

enum kl_status kl_log_level_parse(const char *text, enum kl_log_level *out)
{
    for (size_t i = 0; i < sizeof level_names / sizeof level_names[0]; i++) {
        if (strcmp(text, level_names[i]) == 0) {
            *out = (enum kl_log_level)i;
            return KL_OK;
        }
    }
    return KL_INVALID_ARGUMENT;
}

/* Appends text to the line, truncating it if necessary. Space for the final "..." and newline is
 * always reserved. */
static void put(struct kl_log_line *l, const char *p, size_t n)
{
    size_t room = sizeof l->text - (sizeof cut_mark - 1) - l->len;

    if (l->cut || n > room) {
        n = l->cut ? 0 : room;
        l->cut = true;
    }
    memcpy(l->text + l->len, p, n);
    l->len += n;
}

/* Appends text with all bytes but printable ASCII escaped, so that data from a peer cannot forge a
 * log line. */
static void put_safe(struct kl_log_line *l, const char *p, size_t n, bool quoted)
{
    for (size_t i = 0; i < n; i++) {
        unsigned char c = (unsigned char)p[i];
        char escape[5];

        if (c >= 0x20 && c < 0x7f && !(quoted && (c == '"' || c == '\\'))) {
            put(l, p + i, 1);
        } else if (c == '"' || c == '\\') {
            put(l, "\\", 1);
            put(l, p + i, 1);
        } else {
            int len = snprintf(escape, sizeof escape, "\\x%02x", c);

            put(l, escape, (size_t)len);
        }
    }
}

static bool needs_quotes(const char *p, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (p[i] == ' ' || p[i] == '"' || p[i] == '=' || (p[i] >= '\t' && p[i] <= '\r')) {
            return true;
        }
    }
    return n == 0;
}

/* Extends the open pair's value, or else the message, to cover the text that was just appended. */
static void extend(struct kl_log_line *l)
{
    if (l->ends_pair != 0) {
        l->pairs[l->pairs_n - 1].value.to = l->len;
    } else {
        l->message.to = l->len;
    }
}

/* If the format at p starts with `key=` or `key="`, appends that, opens a pair and returns the
 * length consumed. Otherwise returns 0. */
static size_t begin_pair(struct kl_log_line *l, const char *p)
{
    const size_t key_len = strspn(p, "abcdefghijklmnopqrstuvwxyz0123456789_");
    const size_t at = l->len;
    bool quoted;

    if (key_len == 0 || p[key_len] != '=' || l->text[at - 1] != ' ' || l->ends_pair != 0 ||
        l->pairs_n == KL_LOG_PAIRS_MAX) {
        return 0;
    }
    quoted = p[key_len + 1] == '"';
    put(l, p, key_len + 1 + quoted);
    if (!l->cut) {
        l->pairs[l->pairs_n++] = (struct kl_log_pair){.key = {.from = at, .to = at + key_len},
                                                      .value = {.from = l->len, .to = l->len}};
        l->ends_pair = quoted ? '"' : ' ';
    }
    return key_len + 1 + quoted;
}

/* Appends the literal text between two conversions of the format string. */
static void put_literal(struct kl_log_line *l, const char *p, const char *end)
{
    while (p < end && !l->cut) {
        const size_t begun = begin_pair(l, p);

        if (begun != 0) {
            p += begun;
            continue;
        }
        put_safe(l, p, 1, false);
        if (*p == l->ends_pair) {
            l->ends_pair = 0;
        } else if (*p != ' ') {
            extend(l);
        }
        p++;
    }
}

static void put_value(struct kl_log_line *l, const char *p, size_t n, bool is_value)
{
    const bool quote = is_value && needs_quotes(p, n);

    if (l->cut) {
        return;
    }
    if (quote) {
        put(l, "\"", 1);
    }
    if (quote && l->ends_pair == ' ') {
        l->pairs[l->pairs_n - 1].value = (struct kl_log_span){.from = l->len, .escaped = true};
    }
    put_safe(l, p, n, quote);
    extend(l);
    if (quote) {
        put(l, "\"", 1);
    }
}

/* A parsed printf conversion: '%', flags, width, precision, length modifier and letter. */
struct conversion {
    char spec[24]; /* The conversion's text, with each * replaced by its argument. */
    /* The length modifier: 0, 'h' (also for hh), 'l', 'L' (for ll), 'z', 'j' or 't'. */
    char length;
    char letter;
};

/* Parses the conversion at *p, which points just after its '%'. Returns false if it is not
 * supported. */
static bool conversion_parse(const char **p, va_list *args, struct conversion *c)
{
    size_t n = 1;

    *c = (struct conversion){.spec = "%"};
    for (; **p != '\0' && strchr("-+ #0123456789.*hljzt", **p) != NULL; (*p)++) {
        if (n + 12 >= sizeof c->spec) {
            return false;
        }
        if (**p == '*') {
            n += (size_t)snprintf(c->spec + n, sizeof c->spec - n, "%d", va_arg(*args, int));
            continue;
        }
        if (strchr("hljzt", **p) != NULL) {
            c->length = (**p == 'l' && c->length == 'l') ? 'L' : **p;
        }
        c->spec[n++] = **p;
    }
    c->letter = **p;
    if (c->letter == '\0' || strchr("diuxXocspeEfFgG", c->letter) == NULL) {
        return false;
    }
    c->spec[n++] = c->letter;
    c->spec[n] = '\0';
    (*p)++;
    return true;
}

/* The specs are pieces of a format that the compiler has checked against its arguments. */
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"

static int format_integer(const struct conversion *c, va_list *args, char *out, size_t out_len)
{
    switch (c->length) {
    case 'l':
        return snprintf(out, out_len, c->spec, va_arg(*args, unsigned long));
    case 'L':
        return snprintf(out, out_len, c->spec, va_arg(*args, unsigned long long));
    case 'z':
        return snprintf(out, out_len, c->spec, va_arg(*args, size_t));
    case 'j':
        return snprintf(out, out_len, c->spec, va_arg(*args, uintmax_t));
    case 't':
        return snprintf(out, out_len, c->spec, va_arg(*args, ptrdiff_t));
    default:
        return snprintf(out, out_len, c->spec, va_arg(*args, unsigned));
    }
}

static int format_one(const struct conversion *c, va_list *args, char *out, size_t out_len)
{
    const char *s;

    switch (c->letter) {
    case 's':
        s = va_arg(*args, const char *);
        return snprintf(out, out_len, c->spec, s == NULL ? "(null)" : s);
    case 'p':
        return snprintf(out, out_len, c->spec, va_arg(*args, void *));
    case 'e':
    case 'E':
    case 'f':
    case 'F':
    case 'g':
    case 'G':
        return snprintf(out, out_len, c->spec, va_arg(*args, double));
    default:
        return format_integer(c, args, out, out_len);
    }
}

#pragma GCC diagnostic pop

static void put_format(struct kl_log_line *l, const char *format, va_list *args)
{
    char value[KL_LOG_LINE_MAX];

    while (*format != '\0') {
        const char *plain = format;
        struct conversion c;
        bool is_value;
        int n;

        while (*format != '\0' && *format != '%') {
            format++;
        }
        put_literal(l, plain, format);
        if (*format == '\0') {
            break;
        }
        is_value = format != plain && format[-1] == '=';
        format++;
        if (*format == '%') {
            put_literal(l, format, format + 1);
            format++;
            continue;
        }
        if (!conversion_parse(&format, args, &c)) {
            /* The argument of an unknown conversion cannot be skipped, so the rest of the format is
             * dropped. */
            put(l, "?", 1);
            return;
        }
        n = format_one(&c, args, value, sizeof value);
        if (n >= 0) {
            put_value(l, value, (size_t)n < sizeof value ? (size_t)n : sizeof value - 1, is_value);
        }
    }
}

static struct kl_log_span put_word(struct kl_log_line *l, const char *word)
{
    struct kl_log_span span = {.from = l->len};

    put_safe(l, word, strlen(word), false);
    span.to = l->len;
    put(l, " ", 1);
    return span;
}

static void put_head(struct kl_log_line *l, const char *area)
{
    char text[64] = "";
    uint64_t wall_ms = kl_real_clock.wall_ms(NULL);
    time_t seconds = (time_t)(wall_ms / 1000u);
    struct tm utc;
    size_t n;

    (void)gmtime_r(&seconds, &utc);
    n = strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &utc);
    (void)snprintf(text + n, sizeof text - n, ".%03uZ", (unsigned)(wall_ms % 1000u));
    l->time = put_word(l, text);
    l->level_name = put_word(l, level_names[l->level]);
    l->area = put_word(l, area);
    l->message = (struct kl_log_span){.from = l->len, .to = l->len};
}

static void compose(struct kl_log_line *l, enum kl_log_level level, const char *area,
                    const char *format, va_list *args)
{
    *l = (struct kl_log_line){.level = level};
    put_head(l, area);
    put_format(l, format, args);
    /* put() has reserved space for the truncation mark or the newline. */
    if (l->cut) {
        memcpy(l->text + l->len, cut_mark, sizeof cut_mark - 1);
        l->len += sizeof cut_mark - 1;
    } else {
        l->text[l->len++] = '\n';
    }
}

/* Writes one line without rate limiting. */
static bool write_plain(enum kl_log_level level, const char *area, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

static bool write_plain(enum kl_log_level level, const char *area, const char *format, ...)
{
    struct kl_log_line l;
    va_list args;

    va_start(args, format);
    compose(&l, level, area, format, &args);
    va_end(args);
    return kl_log_write(&l);
}

/* Logs the number of lines that were dropped since the last such report. */
static void report_dropped(void)
{
    static _Atomic uint64_t log_drops_told;
    uint64_t before = atomic_load(&log_drops_told);
    const uint64_t dropped = kl_log_dropped();

    if (dropped != before && atomic_compare_exchange_strong(&log_drops_told, &before, dropped) &&
        !write_plain(KL_LOG_WARN, "log",
                     "dropped log lines because their destination was full lines=%llu",
                     (unsigned long long)(dropped - before))) {
        atomic_fetch_sub(&log_drops_told, dropped - before);
    }
}

/* ---- limits ---- */

/* Hashes the line, without its time and level, with FNV-1a. A collision only suppresses a line,
 * which is still counted. */
static uint64_t hash_said(const struct kl_log_line *l)
{
    uint64_t h = 14695981039346656037u;

    for (size_t i = l->area.from; i < l->len; i++) {
        h = (h ^ (uint8_t)l->text[i]) * 1099511628211u;
    }
    return h;
}

/* Logs how many lines were suppressed in the interval that has ended, and starts the next
 * interval. */
static void renew_kind(struct kind *k, uint64_t now_ms)
{
    if (k->left_out != 0) {
        (void)write_plain(k->level, k->area, "lines like this one were left out count=%llu kind=%s",
                          (unsigned long long)k->left_out, k->format);
    }
    k->noisy = k->left_out != 0;
    k->since_ms = now_ms;
    k->written = 0;
    k->same = 0;
    k->left_out = 0;
}

/* Returns the rate-limit entry of a format, evicting the oldest entry if the table is full. Also
 * reports the suppressed lines of every format whose interval has ended, so that a count does not
 * wait for that format's next line. */
static struct kind *find_kind(enum kl_log_level level, const char *area, const char *format,
                              uint64_t now_ms)
{
    struct kind *oldest = &log_kinds.kinds[0];
    struct kind *found = NULL;

    for (size_t i = 0; i < KL_LOG_KINDS_MAX; i++) {
        struct kind *k = &log_kinds.kinds[i];
        const bool matches = k->format == format && k->level == level;

        if (k->format != NULL && now_ms - k->since_ms >= log_kinds.interval_ms &&
            (k->left_out != 0 || matches)) {
            renew_kind(k, now_ms);
        }
        if (matches) {
            found = k;
        }
        if (k->format == NULL || (oldest->format != NULL && k->since_ms < oldest->since_ms)) {
            oldest = k;
        }
    }
    if (found == NULL) {
        renew_kind(oldest, now_ms);
        *oldest = (struct kind){.format = format, .area = area, .level = level, .since_ms = now_ms};
        found = oldest;
    }
    return found;
}

/* Counts the line and returns true if the rate limits allow it to be written. */
static bool admit(enum kl_log_level level, const char *area, const char *format,
                  const struct kl_log_line *l)
{
    uint64_t now_ms = kl_real_clock.mono_us(NULL) / 1000u;
    uint64_t said = hash_said(l);
    struct kind *k;
    bool yes;

    (void)pthread_mutex_lock(&log_kinds.lock);
    k = find_kind(level, area, format, now_ms);
    k->same = k->said == said ? k->same + 1 : 1;
    k->said = said;
    yes = k->written < (k->noisy ? KL_LOG_NOISY_MAX : KL_LOG_KIND_MAX) &&
          k->same <= (k->noisy ? 1 : KL_LOG_SAME_MAX);
    if (yes) {
        k->written++;
    } else if (k->left_out++ == 0) {
        (void)write_plain(
            level, area, "more lines like this one are only counted for_ms=%llu kind=%s",
            (unsigned long long)(k->since_ms + log_kinds.interval_ms - now_ms), format);
    }
    (void)pthread_mutex_unlock(&log_kinds.lock);
    return yes;
}

void kl_log_set_interval(unsigned interval_ms)
{
    (void)pthread_mutex_lock(&log_kinds.lock);
    log_kinds.interval_ms = interval_ms;
    (void)pthread_mutex_unlock(&log_kinds.lock);
}

void kl_log(enum kl_log_level level, const char *area, const char *format, ...)
{
    struct kl_log_line l;
    va_list args;
    int error = errno;

    if ((int)level > atomic_load_explicit(&log_threshold, memory_order_relaxed)) {
        return;
    }
    va_start(args, format);
    compose(&l, level, area, format, &args);
    va_end(args);
    if ((level == KL_LOG_DEBUG || admit(level, area, format, &l)) && kl_log_write(&l)) {
        report_dropped();
    }
    errno = error; /* Restore errno, which the caller may still need. */
}
