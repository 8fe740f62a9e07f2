/* Runs shell commands against a test cluster and checks their output (see shell.h). */
#include "tests/cluster/harness/shell.h"

#include "tests/lib/test.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

enum { WAIT_MS = 60000, LINE_LEN = 4096 };

static int run(struct shell *s, const char *line)
{
    char command[2 * LINE_LEN];
    size_t n;
    FILE *p;

    n = (size_t)snprintf(command, sizeof command,
                         "cd '%s' && export KLUIS_CA_FILE='%s' KLUIS_TOKEN_FILE=\"$PWD/token\" "
                         "KLUIS_ENDPOINT=",
                         cluster_dir(s->c), cluster_ca(s->c));
    for (unsigned i = 0; i < cluster_size(s->c); i++) {
        n += (size_t)snprintf(command + n, sizeof command - n, "%s%s", i == 0 ? "" : ",",
                              cluster_endpoint(s->c, i));
    }
    (void)snprintf(command + n, sizeof command - n, " && { %s; } 2>&1 </dev/null", line);
    p = popen(command, "re");
    CHECK(p != NULL);
    s->out[fread(s->out, 1, sizeof s->out - 1, p)] = '\0';
    return WEXITSTATUS(pclose(p));
}

void shell_expect(struct shell *s, bool soon, int code, const char *text, const char *format, ...)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);
    char line[LINE_LEN];
    va_list arguments;

    va_start(arguments, format);
    (void)vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    for (;;) {
        const int ended = run(s, line);

        if (ended == code && strstr(s->out, text) != NULL) {
            return;
        }
        if (!soon || harness_now_us() > until_us) {
            fail_msg("%s: expected exit code %d and \"%s\", got %d:\n%s", line, code, text, ended,
                     s->out);
        }
        harness_sleep_ms(200);
    }
}

void shell_open(struct shell *s, const struct cluster_options *options)
{
    char path[2 * LINE_LEN];
    char *dir;

    s->c = cluster_new(options);
    dir = realpath(cluster_program(s->c), NULL);
    CHECK(dir != NULL);
    *strrchr(dir, '/') = '\0';
    (void)snprintf(path, sizeof path, "%s:%s/../client/cli:%s", dir, dir, getenv("PATH"));
    free(dir);
    CHECK_EQ(setenv("PATH", path, 1), 0);
    SOON(s, 0, "", "kluis cluster upgrade");
}

void shell_configure(struct shell *s, const char *line)
{
    for (unsigned i = 0; i < cluster_size(s->c); i++) {
        DOES(s, "sed -i '/^\\[this\\]/a %s' '%s'", line, cluster_config(s->c, i));
        cluster_kill(s->c, i);
        cluster_start(s->c, i);
    }
    SOON(s, 0, "", "kluis vault list");
}
