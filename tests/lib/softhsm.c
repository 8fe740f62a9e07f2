/* Creates and manipulates SoftHSM tokens for tests (see softhsm.h). */
#include "tests/lib/softhsm.h"

#include "tests/lib/test.h"

#include <fcntl.h>
#include <spawn.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

struct path {
    char text[1024];
};

static struct path in(const char *dir, const char *name)
{
    struct path p;

    CHECK((size_t)snprintf(p.text, sizeof p.text, "%s/%s", dir, name) < sizeof p.text);
    return p;
}

static void run(const char *const *args)
{
    posix_spawn_file_actions_t files;
    int status = -1;
    pid_t pid = 0;

    CHECK_EQ(posix_spawn_file_actions_init(&files), 0);
    CHECK_EQ(posix_spawn_file_actions_addopen(&files, 1, "/dev/null", O_WRONLY, 0), 0);
    CHECK_EQ(posix_spawnp(&pid, args[0], &files, NULL, (char *const *)(uintptr_t)args, environ), 0);
    CHECK_EQ(posix_spawn_file_actions_destroy(&files), 0);
    CHECK_EQ(waitpid(pid, &status, 0), pid);
    CHECK_EQ(status, 0);
}

/* Nobody sees half of it. */
static void write_file(const char *dir, const char *name, const char *text)
{
    const struct path fresh = in(dir, "new");
    const struct path file = in(dir, name);
    const int fd = open(fresh.text, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    CHECK(fd >= 0);
    CHECK_EQ(write(fd, text, strlen(text)), strlen(text));
    CHECK_EQ(close(fd), 0);
    CHECK_EQ(rename(fresh.text, file.text), 0);
}

static void prepare(const char *dir)
{
    char text[1200];

    CHECK_EQ(mkdir(dir, 0700), 0);
    (void)snprintf(text, sizeof text, "directories.tokendir = %s/tokens\nlog.level = ERROR\n", dir);
    write_file(dir, "softhsm2.conf", text);
    softhsm_write_pin(dir, SOFTHSM_PIN "\n");
    softhsm_use(dir);
}

const char *softhsm_module(void)
{
    return SOFTHSM_MODULE;
}

void softhsm_make(const char *dir)
{
    const struct path tokens = in(dir, "tokens");

    prepare(dir);
    CHECK_EQ(mkdir(tokens.text, 0700), 0);
    run((const char *[]){"softhsm2-util", "--init-token", "--free", "--label", SOFTHSM_LABEL,
                         "--pin", SOFTHSM_PIN, "--so-pin", "of-the-officer", NULL});
}

void softhsm_clone(const char *from, const char *to)
{
    const struct path tokens = in(from, "tokens");

    prepare(to);
    run((const char *[]){"cp", "-a", tokens.text, to, NULL});
}

void softhsm_use(const char *dir)
{
    const struct path settings = in(dir, "softhsm2.conf");

    CHECK_EQ(setenv("SOFTHSM2_CONF", settings.text, 1), 0);
    CHECK_EQ(setenv("FAULTY_TOKEN", dir, 1), 0);
}

void softhsm_write_pin(const char *dir, const char *text)
{
    write_file(dir, "pin", text);
}

void softhsm_pull(const char *dir)
{
    const struct path tokens = in(dir, "tokens");
    const struct path pulled = in(dir, "pulled");

    CHECK_EQ(rename(tokens.text, pulled.text), 0);
    CHECK_EQ(mkdir(tokens.text, 0700), 0);
}

void softhsm_insert(const char *dir)
{
    const struct path tokens = in(dir, "tokens");
    const struct path pulled = in(dir, "pulled");

    CHECK_EQ(rename(pulled.text, tokens.text), 0);
}

void softhsm_settings(const char *dir, char *out, size_t out_len)
{
    CHECK((size_t)snprintf(out, out_len,
                           "pkcs11_module = %s\npkcs11_token = " SOFTHSM_LABEL
                           "\npkcs11_pin_file = %s/pin\n",
                           FAULTY_TOKEN, dir) < out_len);
}
