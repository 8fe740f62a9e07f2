/*
 * Tests running external programs: the node always learns how they ended, and they inherit none of
 * its descriptors or environment.
 */
#include "server/node/tasks/backups/program.h"
#include "server/runtime/clock.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LIMIT_MS = 60000, SHORT_LIMIT_MS = 1000, SAID_LEN = 64 };

static char *words(const char *text)
{
    return (char *)(uintptr_t)text;
}

static bool shell_within(uint64_t limit_ms, const char *script, bool stop, char said[SAID_LEN])
{
    char *const args[] = {words("sh"), words("-c"), words(script), NULL};
    char *const env[] = {words("PATH=/usr/bin:/bin"), NULL};
    const atomic_bool stopped = stop;
    const struct kl_program program = {
        .args = args, .env = env, .limit_ms = limit_ms, .stop = &stopped};

    return kl_program_run(&program, said, SAID_LEN);
}

static bool shell(const char *script, bool stop, char said[SAID_LEN])
{
    return shell_within(LIMIT_MS, script, stop, said);
}

static uint64_t now_ms(void)
{
    return kl_real_clock.mono_us(kl_real_clock.ctx) / 1000;
}

TEST(program, ends)
{
    char said[SAID_LEN];
    char *const none[] = {words("/nowhere/program"), NULL};
    const atomic_bool stop = false;
    const struct kl_program missing = {
        .args = none, .env = none + 1, .limit_ms = LIMIT_MS, .stop = &stop};

    CHECK(shell("exit 0", false, said));
    CHECK_STR(said, "");
    CHECK(!shell("exit 3", false, said));
    CHECK_STR(said, "the program ended with status 3");
    CHECK(!shell("kill -9 $$", false, said));
    CHECK_STR(said, "the program ended with signal 9");
    CHECK(!shell("echo >&2; echo no space >&2; echo more >&2; exit 1", false, said));
    CHECK_STR(said, "no space");
    CHECK(!shell("echo 'kluis x: warning: w' >&2; echo no >&2; exit 1", false, said));
    CHECK_STR(said, "no");
    CHECK(!shell("echo 'kluis x: warning: w' >&2; exit 1", false, said));
    CHECK_STR(said, "the program ended with status 1");
    CHECK(shell("echo 'kluis x: warning: w' >&2", false, said));
    CHECK(kl_program_is_warning(said));
    CHECK(!kl_program_run(&missing, said, sizeof said));
    CHECK_STR(said, "cannot run /nowhere/program: No such file or directory");
}

/* A program that writes megabytes to stderr without a newline finishes, and its output is
 * truncated. */
TEST(program, says_much)
{
    char said[SAID_LEN];

    CHECK(shell("head -c 5000000 /dev/zero | tr '\\0' x >&2", false, said));
    CHECK_EQ(strlen(said), SAID_LEN - 1);
}

/* The caller is not blocked by a program that hangs with stderr closed, ignores SIGTERM, or leaves
 * a child running. */
TEST(program, hangs)
{
    char said[SAID_LEN];
    uint64_t begun_ms = now_ms();

    CHECK(!shell_within(SHORT_LIMIT_MS, "exec 2>&-; sleep 100", false, said));
    CHECK(strstr(said, "the program was stopped at its time limit") == said);
    CHECK(!shell_within(SHORT_LIMIT_MS, "trap '' TERM; while :; do sleep 100; done", false, said));
    CHECK(!shell("sleep 100", true, said));
    CHECK(shell("sleep 100 & exit 0", false, said));
    CHECK(now_ms() - begun_ms < 30000);
}

/* A program inherits no extra descriptors, environment variables or blocked signals, and its stdin
 * is /dev/null. */
TEST(program, gets_nothing)
{
    const int fd = open("/dev/null", O_RDONLY); /* no O_CLOEXEC: a library may forget it */
    char said[SAID_LEN];

    CHECK(fd >= 3);
    CHECK_EQ(setenv("SECRET", "s3cret", 1), 0);
    CHECK(
        shell("for i in 3 4 5 6 7 8 9; do [ ! -e /proc/$$/fd/$i ] || echo $i >&2; done; "
              "echo \"$SECRET\" >&2; grep SigBlk /proc/self/status | grep -v 0000000000000000 >&2; "
              "[ $(readlink /proc/$$/fd/0) = /dev/null ]",
              false, said));
    CHECK_STR(said, "");
    (void)close(fd);
}

/* Running a program works if the node inherited an ignored SIGCHLD, which hides the exit status. */
TEST(program, children_ignored)
{
    char said[SAID_LEN];

    CHECK(signal(SIGCHLD, SIG_IGN) != SIG_ERR);
    CHECK(shell("echo no space >&2; exit 0", false, said));
    CHECK_STR(said, "no space");
    CHECK(signal(SIGCHLD, SIG_DFL) != SIG_ERR);
}
