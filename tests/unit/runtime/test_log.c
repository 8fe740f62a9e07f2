/* Tests the format, escaping and rate limits of log lines. */
#include "tests/lib/test.h"

#include "common/limits.h"
#include "server/runtime/log.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>

enum { OUT_MAX = 16384 };

/* Captures stderr in a pipe, so that a test can read what was logged. */
struct capture {
    int saved;
    int from;
    char text[OUT_MAX];
};

static void capture_begin(struct capture *c)
{
    int fds[2];

    assert_int_equal(pipe(fds), 0);
    assert_int_equal(fcntl(fds[0], F_SETFL, O_NONBLOCK), 0);
    c->saved = dup(STDERR_FILENO);
    assert_true(c->saved >= 0 && dup2(fds[1], STDERR_FILENO) >= 0);
    (void)close(fds[1]);
    c->from = fds[0];
}

static size_t capture_end(struct capture *c)
{
    ssize_t n = read(c->from, c->text, sizeof c->text - 1);

    (void)dup2(c->saved, STDERR_FILENO);
    (void)close(c->saved);
    (void)close(c->from);
    c->text[n < 0 ? 0 : n] = '\0';
    return n < 0 ? 0 : (size_t)n;
}

/* Returns the captured line after its timestamp. */
static const char *rest(const struct capture *c)
{
    return c->text + strlen("2026-01-02T03:04:05.678Z");
}

/* A line is time, level, area, message and pairs, then one newline. */
TEST(log, line_format)
{
    struct capture c;

    capture_begin(&c);
    kl_log(KL_LOG_WARN, "raft", "group=%u term=%" PRIu64 " \"leader lost\"", 1u, UINT64_C(7));
    CHECK(capture_end(&c) != 0);
    CHECK_STR(rest(&c), " warn raft group=1 term=7 \"leader lost\"\n");
    for (size_t i = 0; i < 24; i++) {
        static const char form[] = "dddd-dd-ddTdd:dd:dd.dddZ";

        if (form[i] == 'd') {
            CHECK(c.text[i] >= '0' && c.text[i] <= '9');
        } else {
            CHECK_EQ(c.text[i], form[i]);
        }
    }
}

/* Values with blanks are quoted, and neither a quote nor a newline in one can forge anything. */
TEST(log, values_are_quoted)
{
    struct capture c;

    capture_begin(&c);
    kl_log(KL_LOG_ERROR, "rpc", "\"bad peer\" remote=%s name=%s why=%s none=%s n=%d", "127.0.0.1:1",
           "a b", "x\"y\n2026 error", "", -3);
    (void)capture_end(&c);
    CHECK_STR(rest(&c), " error rpc \"bad peer\" remote=127.0.0.1:1 name=\"a b\" "
                        "why=\"x\\\"y\\x0a2026 error\" none=\"\" n=-3\n");
}

/* Text outside of values cannot begin a new line either, and bytes that are not ASCII are escaped. */
TEST(log, control_characters_are_escaped)
{
    struct capture c;

    capture_begin(&c);
    kl_log(KL_LOG_ERROR, "main", "said %s", "one\ntwo\x1b[31m\xc3\xa9");
    (void)capture_end(&c);
    CHECK_STR(rest(&c), " error main said one\\x0atwo\\x1b[31m\\xc3\\xa9\n");
}

/* Every conversion the code base uses comes out as printf has it. */
TEST(log, conversions)
{
    struct capture c;

    capture_begin(&c);
    errno = ENOENT;
    kl_log(KL_LOG_INFO, "t", "a=%zu b=%ld c=%llu d=%x e=%5.2f f=%c g=%% h=%.*s j=%hhu k=%-4dl",
           (size_t)1, -2L, 3ULL, 0xabu, 1.5, 'z', 2, "xyz", (unsigned char)200, 7);
    CHECK_EQ(errno, ENOENT);
    (void)capture_end(&c);
    CHECK_STR(rest(&c), " info t a=1 b=-2 c=3 d=ab e=\" 1.50\" f=z g=% h=xy "
                        "j=200 k=\"7   \"l\n");
}

/* A line over the limit is cut, still ends with a newline, and says so. */
TEST(log, long_lines_are_cut)
{
    static const size_t head_len = sizeof "2026-01-02T03:04:05.678Z info main " - 1;
    struct capture c;
    char text[3 * KL_LOG_LINE_MAX];
    bool cut;
    size_t n;

    for (size_t len = KL_LOG_LINE_MAX - 60; len < KL_LOG_LINE_MAX + 10; len++) {
        for (size_t i = 0; i < len; i++) {
            text[i] = 'a';
        }
        text[0] = (char)('a' + len % 26); /* consecutive lines differ, so none is suppressed */
        text[len] = '\0';
        capture_begin(&c);
        kl_log(KL_LOG_INFO, "main", "%s", text);
        n = capture_end(&c);
        CHECK(n <= KL_LOG_LINE_MAX);
        CHECK(strchr(c.text, '\n') == c.text + n - 1);
        cut = strcmp(c.text + n - 4, "...\n") == 0;
        CHECK_EQ(cut, len + head_len + 4 > KL_LOG_LINE_MAX);
        if (!cut) {
            CHECK_EQ(n, head_len + len + 1);
        }
    }
}

/* Lines below the level are not written; errors always are. */
TEST(log, level)
{
    struct capture c;
    enum kl_log_level level = KL_LOG_DEBUG;

    CHECK_OK(kl_log_level_parse("warn", &level));
    CHECK_EQ(level, KL_LOG_WARN);
    CHECK_STATUS(kl_log_level_parse("Warn", &level), KL_INVALID_ARGUMENT);
    CHECK_STATUS(kl_log_level_parse("", &level), KL_INVALID_ARGUMENT);
    CHECK_EQ(level, KL_LOG_WARN); /* untouched on failure */
    kl_log_set_level(level);
    capture_begin(&c);
    kl_log(KL_LOG_INFO, "main", "not this");
    kl_log(KL_LOG_WARN, "main", "this");
    kl_log(KL_LOG_DEBUG, "main", "not this");
    (void)capture_end(&c);
    kl_log_set_level(KL_LOG_INFO);
    CHECK_STR(rest(&c), " warn main this\n");
}

static unsigned count_of(const char *text, const char *part)
{
    unsigned n = 0;

    for (const char *at = strstr(text, part); at != NULL; at = strstr(at + 1, part)) {
        n++;
    }
    return n;
}

/* Logs n lines of one kind, which are identical if `same` is set and all different otherwise. */
static void flood(struct capture *c, unsigned n, bool same)
{
    kl_log_set_interval(600000);
    capture_begin(c);
    for (unsigned i = 0; i < n; i++) {
        kl_log(KL_LOG_WARN, "raft", "refused from=%u", same ? 7 : i);
    }
    (void)capture_end(c);
}

/* Ends the rate-limit interval by logging another line, which triggers the report of suppressed
 * lines. */
static void end_interval(struct capture *c)
{
    kl_log_set_interval(0);
    capture_begin(c);
    kl_log(KL_LOG_INFO, "rpc", "something else");
    (void)capture_end(c);
}

/* Lines of one kind are limited per interval, and the rest are counted. A continuing flood gets a
 * lower limit, which is reset after a quiet interval. */
TEST(log, repeating_lines_are_limited)
{
    enum { FLOOD = 5000 };
    struct capture c;

    for (unsigned round = 0; round < 3; round++) {
        unsigned want = round == 0 ? KL_LOG_KIND_MAX : KL_LOG_NOISY_MAX;
        char left_out[32];

        flood(&c, FLOOD, false);
        CHECK_EQ(count_of(c.text, " refused from="), want);
        CHECK_EQ(count_of(c.text, "are only counted"), 1);
        end_interval(&c);
        (void)snprintf(left_out, sizeof left_out, " count=%u ", FLOOD - want);
        CHECK_EQ(count_of(c.text, left_out), 1);
        CHECK_EQ(count_of(c.text, "kind=\"refused from=%u\""), 1);
        CHECK_EQ(count_of(c.text, "something else"), 1);
    }
    capture_begin(&c);
    kl_log(KL_LOG_WARN, "raft", "refused from=%u", 0u); /* an interval with one line: quiet */
    (void)capture_end(&c);
    flood(&c, KL_LOG_KIND_MAX - 1, false);
    CHECK_EQ(count_of(c.text, " refused from="), KL_LOG_KIND_MAX - 1);
    CHECK_EQ(count_of(c.text, "are only counted"), 0);
    kl_log_set_interval(KL_LOG_INTERVAL_MS);
}

/* An identical line is written a few times, then once per interval, without suppressing different
 * lines of the same kind. */
TEST(log, same_line_again)
{
    struct capture c;

    kl_log_set_interval(0);
    capture_begin(&c);
    /* ends any interval left by earlier tests */
    kl_log(KL_LOG_WARN, "raft", "refused from=%u", 0u);
    (void)capture_end(&c);
    for (unsigned round = 0; round < 3; round++) {
        char left_out[32];

        flood(&c, 50, true);
        CHECK_EQ(count_of(c.text, " refused from=7"), round == 0 ? KL_LOG_SAME_MAX : 1);
        CHECK_EQ(count_of(c.text, "are only counted"), 1);
        flood(&c, 2, false);
        CHECK_EQ(count_of(c.text, " refused from="), 2);
        end_interval(&c);
        (void)snprintf(left_out, sizeof left_out, " count=%u ",
                       50 - (round == 0 ? KL_LOG_SAME_MAX : 1));
        CHECK_EQ(count_of(c.text, left_out), 1);
    }
    kl_log_set_interval(KL_LOG_INTERVAL_MS);
}

/* The dispatcher logs routine notes and warnings with one format. */
TEST(log, routine_lines_do_not_hide_a_warning)
{
    struct capture c;

    kl_log_set_interval(600000);
    capture_begin(&c);
    for (unsigned i = 0; i <= 2 * KL_LOG_KIND_MAX; i++) {
        kl_log(i < 2 * KL_LOG_KIND_MAX ? KL_LOG_INFO : KL_LOG_WARN, "rpc", "note n=%u", i);
    }
    (void)capture_end(&c);
    CHECK_EQ(count_of(c.text, " info rpc note n="), KL_LOG_KIND_MAX);
    CHECK_EQ(count_of(c.text, " warn rpc note n="), 1);
    end_interval(&c);
    kl_log_set_interval(KL_LOG_INTERVAL_MS);
}
