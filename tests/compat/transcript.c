/*
 * Runs the commands of a transcript and compares their output with the recorded one (see
 * transcript.h).
 */
#include "tests/compat/transcript.h"

#include <errno.h>
#include <jansson.h>
#include <regex.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>

enum { TEXT_MAX = 1 << 20, LINE_MAX_BYTES = 4096 };
static constexpr int NEAR_S = 100 * 86400;

struct text {
    char bytes[TEXT_MAX];
    size_t len;
};

static void add(struct text *t, const char *bytes, size_t n)
{
    if (t->len + n >= sizeof t->bytes) {
        (void)fputs("transcript: a text is too long\n", stderr);
        exit(1);
    }
    memcpy(t->bytes + t->len, bytes, n);
    t->len += n;
    t->bytes[t->len] = 0;
}

/* ---- what differs from run to run ---- */

static bool is_near(const char *stamp)
{
    struct timespec now;
    struct tm t = {0};
    double off;

    if (strptime(stamp, "%Y-%m-%d", &t) == NULL) {
        return false;
    }
    (void)clock_gettime(CLOCK_REALTIME, &now);
    off = difftime(timegm(&t), now.tv_sec);
    return off > -NEAR_S && off < NEAR_S;
}

static void replace(struct text *t, const char *pattern, const char *by, bool times)
{
    static struct text out;
    regex_t re;
    regmatch_t m;
    const char *at = t->bytes;

    if (regcomp(&re, pattern, REG_EXTENDED) != 0) {
        (void)fprintf(stderr, "transcript: bad pattern %s\n", pattern);
        exit(1);
    }
    out.len = 0;
    out.bytes[0] = 0;
    while (regexec(&re, at, 1, &m, at == t->bytes ? 0 : REG_NOTBOL) == 0 && m.rm_eo > m.rm_so) {
        add(&out, at, (size_t)m.rm_so);
        if (times && !is_near(at + m.rm_so)) {
            add(&out, at + m.rm_so, (size_t)(m.rm_eo - m.rm_so));
        } else {
            add(&out, by, strlen(by));
        }
        at += m.rm_eo;
    }
    add(&out, at, strlen(at));
    regfree(&re);
    *t = out;
}

static void normalise(struct text *t, bool exact)
{
    replace(t, "127\\.0\\.0\\.1:[0-9]+", "<address>", false);
    if (exact) {
        return;
    }
    /* A new node has caught up when it is a few entries behind, or none. */
    replace(t, "  [0-9][0-9 ]      true\n", "  0       true\n", false);
    replace(t, "[0-9a-f]{64}", "<hash>", false);
    replace(t, "[0-9a-f]{32}", "<id>", false);
    replace(t, "[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}:[0-9]{2}(\\.[0-9]+)?(Z|\\+00:00)?",
            "<time>", true);
}

/* ---- comparing ---- */

/* Is all of `was` in `is`? Objects may have gained members, anywhere. */
static bool covers(json_t *was, json_t *is)
{
    const char *key;
    json_t *value;
    size_t i;

    if (json_is_object(was) && json_is_object(is)) {
        json_object_foreach(was, key, value)
        {
            json_t *other = json_object_get(is, key);

            if (other == NULL || !covers(value, other)) {
                return false;
            }
        }
        return true;
    }
    if (json_is_array(was) && json_is_array(is) && json_array_size(was) == json_array_size(is)) {
        json_array_foreach(was, i, value)
        {
            if (!covers(value, json_array_get(is, i))) {
                return false;
            }
        }
        return true;
    }
    return json_equal(was, is) != 0;
}

/* Line by line the same; lines of columns may have gained some at their end. */
static bool lines_cover(const char *was, const char *is)
{
    while (*was != 0 && *is != 0) {
        size_t a = strcspn(was, "\n");
        size_t b = strcspn(is, "\n");
        bool columns = memchr(was, '\t', a) != NULL;

        if (strncmp(was, is, a) != 0 || (a != b && !(columns && is[a] == '\t'))) {
            return false;
        }
        was += a + (was[a] != 0);
        is += b + (is[b] != 0);
    }
    return *was == *is;
}

static bool same(const struct text *was, const struct text *is)
{
    json_t *a = NULL;
    json_t *b = NULL;
    bool yes = lines_cover(was->bytes, is->bytes);

    if (!yes && (was->bytes[0] == '{' || was->bytes[0] == '[')) {
        a = json_loads(was->bytes, 0, NULL);
        b = json_loads(is->bytes, 0, NULL);
        yes = a != NULL && b != NULL && covers(a, b);
        json_decref(a);
        json_decref(b);
    }
    return yes;
}

/* ---- running ---- */

static int run(const char *command, struct text *out)
{
    char line[LINE_MAX_BYTES + 32];
    char chunk[4096];
    FILE *f;
    size_t n;
    int status;

    (void)snprintf(line, sizeof line, "exec 2>/dev/null; %s", command);
    out->len = 0;
    out->bytes[0] = 0;
    f = popen(line, "r");
    if (f == NULL) {
        (void)fprintf(stderr, "transcript: popen: %s\n", strerror(errno));
        exit(1);
    }
    while ((n = fread(chunk, 1, sizeof chunk, f)) > 0) {
        add(out, chunk, n);
    }
    status = pclose(f);
    if (out->len > 0 && out->bytes[out->len - 1] != '\n') {
        add(out, "\n", 1);
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
}

static bool ends_with_status(const char *line, int *status)
{
    char *end;

    if (strncmp(line, "= ", 2) != 0) {
        return false;
    }
    *status = (int)strtol(line + 2, &end, 10);
    return end != line + 2 && *end == '\n';
}

/* What was recorded for the command whose line was just read. */
static void read_expected(FILE *in, struct text *was, int *status)
{
    char line[TEXT_MAX / 4];

    was->len = 0;
    was->bytes[0] = 0;
    while (fgets(line, sizeof line, in) != NULL) {
        if (ends_with_status(line, status)) {
            return;
        }
        add(was, line, strlen(line));
    }
    (void)fputs("transcript: the last command has no status\n", stderr);
    exit(1);
}

static FILE *open_file(const char *path, const char *mode)
{
    FILE *f = fopen(path, mode);

    if (f == NULL) {
        (void)fprintf(stderr, "transcript: %s: %s\n", path, strerror(errno));
        exit(1);
    }
    return f;
}

/* One command; true when it did what it did before. */
static bool step(const struct transcript_options *o, FILE *in, FILE *record, const char *command)
{
    static struct text was;
    static struct text is;
    int status_was = 0;
    int status = run(command, &is);

    normalise(&is, o->exact);
    read_expected(in, &was, &status_was);
    if (record != NULL) {
        (void)fprintf(record, "$ %s\n%s= %d\n", command, is.bytes, status);
        return true;
    }
    if (status == status_was && same(&was, &is)) {
        return true;
    }
    (void)printf("$ %s\nwas:\n%s= %d\nis:\n%s= %d\n\n", command, was.bytes, status_was, is.bytes,
                 status);
    return false;
}

unsigned transcript_run(const struct transcript_options *o, unsigned *commands)
{
    char line[LINE_MAX_BYTES];
    FILE *in = open_file(o->file, "r");
    FILE *record = o->record == NULL ? NULL : open_file(o->record, "w");
    unsigned differ = 0;

    *commands = 0;
    while (fgets(line, sizeof line, in) != NULL) {
        if (strncmp(line, "$ ", 2) == 0) {
            line[strcspn(line, "\n")] = 0;
            differ += !step(o, in, record, line + 2);
            ++*commands;
        } else if (line[0] == '#' || line[0] == '\n') {
            if (record != NULL) {
                (void)fputs(line, record);
            }
        } else {
            (void)fprintf(stderr, "transcript: %s: neither command nor comment: %s", o->file, line);
            exit(1);
        }
    }
    (void)fclose(in);
    if (record != NULL) {
        (void)fclose(record);
    }
    return differ;
}
