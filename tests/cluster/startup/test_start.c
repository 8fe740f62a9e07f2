/*
 * Tests common mistakes in a first setup of kluisd: directories that other users can access, files
 * that already exist, and invalid input. Each error must say what to do.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 512, OUT_LEN = 8192, WAIT_MS = 30000, OTHER_USER = 4711, EXIT_CONFIG = 3 };

static struct cluster *files_only(void)
{
    return cluster_new(&(struct cluster_options){.nodes = 1, .only_files = true});
}

static void slurp(const char *path, char out[OUT_LEN])
{
    int fd = open(path, O_RDONLY);
    ssize_t n = fd < 0 ? 0 : read(fd, out, OUT_LEN - 1);

    out[n < 0 ? 0 : n] = '\0';
    if (fd >= 0) {
        (void)close(fd);
    }
}

/* Runs kluisd, stores its output in `out`, and returns its exit code. */
static int run(struct cluster *c, const char *const *words, char out[OUT_LEN])
{
    char log[PATH_LEN];
    int code;

    (void)snprintf(log, sizeof log, "%s/start.out", cluster_dir(c));
    (void)unlink(log);
    code = cluster_run_to(c, log, words, WAIT_MS);
    slurp(log, out);
    return code;
}

static void make_dir(char path[PATH_LEN], const struct cluster *c, const char *name, mode_t mode)
{
    (void)snprintf(path, PATH_LEN, "%s/%s", cluster_dir(c), name);
    CHECK_EQ(mkdir(path, 0700), 0);
    CHECK_EQ(chmod(path, mode), 0);
}

static void check_dev_refuses(struct cluster *c, const char *dir, const char *why)
{
    char out[OUT_LEN];

    CHECK_EQ(run(c, (const char *[]){"--dev", "--dir", dir, "--listen", "127.0.0.1:0", NULL}, out),
             EXIT_CONFIG);
    CHECK(strstr(out, why) != NULL);
    CHECK(strstr(out, "--dir ~/kluis-dev") != NULL);
}

/* --dev refuses a directory that another user owns or can write to, including any parent
 * directory. */
TEST(start, dev_refuses_the_directories_of_others)
{
    struct cluster *c = files_only();
    char dir[PATH_LEN];
    char below[PATH_LEN + 16];
    char other[PATH_LEN];

    make_dir(dir, c, "open", 0777);
    check_dev_refuses(c, dir, "written to by others");
    (void)snprintf(below, sizeof below, "%s/below", dir);
    check_dev_refuses(c, below, "written to by others");
    CHECK_EQ(access(below, F_OK), -1); /* nothing is left behind */
    if (geteuid() == 0) {
        make_dir(dir, c, "his", 0700);
        CHECK_EQ(chown(dir, OTHER_USER, OTHER_USER), 0);
        check_dev_refuses(c, dir, "belongs to");
        make_dir(dir, c, "mine", 0700);
        (void)snprintf(other, sizeof other, "%s/link", cluster_dir(c));
        CHECK_EQ(symlink(dir, other), 0);
        CHECK_EQ(lchown(other, OTHER_USER, OTHER_USER), 0);
        check_dev_refuses(c, other, "belongs to");
        /* a token file that another user owns */
        (void)snprintf(below, sizeof below, "%s/admin.token", dir);
        CHECK_EQ(close(open(below, O_WRONLY | O_CREAT, 0600)), 0);
        CHECK_EQ(chown(below, OTHER_USER, OTHER_USER), 0);
        check_dev_refuses(c, dir, "admin.token belongs to");
    }
    cluster_free(c);
}

/* --dev accepts its own directory below a sticky directory such as /tmp, and finds its data again
 * on a second start. */
TEST(start, dev_below_a_sticky_directory)
{
    struct cluster *c = files_only();
    char sticky[PATH_LEN];
    char dir[PATH_LEN + 8];

    make_dir(sticky, c, "tmp", 01777);
    (void)snprintf(dir, sizeof dir, "%s/dev", sticky);
    for (int i = 0; i < 2; i++) {
        (void)unlink(cluster_log(c, 0));
        CHECK(cluster_run_until(
            c, 0, (const char *[]){"--dev", "--dir", dir, "--listen", "127.0.0.1:0", NULL},
            "kluis is ready", WAIT_MS));
    }
    cluster_free(c);
}

/* Issuing a certificate again prints a notice and keeps the old key file, and --renew needs only
 * the name. */
TEST(start, issue_again)
{
    struct cluster *c = files_only();
    const char *dir = cluster_dir(c);
    char out[OUT_LEN];
    char before[OUT_LEN];
    char after[OUT_LEN];
    char path[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/n1.key", dir);
    slurp(path, before);
    CHECK_EQ(run(c,
                 (const char *[]){"--issue", dir, "--name", "n1", "--cluster", "test", "--node-id",
                                  "1", "--hosts", "127.0.0.1", NULL},
                 out),
             0);
    CHECK(strstr(out, "n1.key.old") != NULL && strstr(out, "--renew") != NULL);
    (void)snprintf(path, sizeof path, "%s/n1.key.old", dir);
    slurp(path, after);
    CHECK_STR(after, before);
    CHECK_EQ(run(c, (const char *[]){"--issue", dir, "--name", "n1", "--renew", NULL}, out), 0);
    CHECK_EQ(run(c, (const char *[]){"--check", "--config", cluster_config(c, 0), NULL}, out), 0);
    CHECK_EQ(run(c, (const char *[]){"--issue", dir, "--name", "n9", "--renew", NULL}, out),
             EXIT_CONFIG);
    CHECK(strstr(out, "n9.crt") != NULL && strstr(out, "no names to keep") != NULL);
    cluster_free(c);
}

/* --dev stops on request even while it is not ready. Here it is not ready because the seal in its
 * directory was replaced. */
TEST(start, dev_ends_while_not_ready)
{
    struct cluster *c = files_only();
    char program[PATH_LEN];
    char seal[2 * PATH_LEN];
    FILE *f;

    (void)snprintf(program, sizeof program, "%s/dev", cluster_dir(c));
    f = fopen(program, "we");
    CHECK(f != NULL);
    CHECK(fprintf(f, "#!/bin/sh\nexec '%s' --dev --dir '%s.d' --listen 127.0.0.1:0\n",
                  cluster_program(c), program) > 0);
    CHECK_EQ(fclose(f), 0);
    CHECK_EQ(chmod(program, 0700), 0);
    cluster_set_program(c, 0, program);
    cluster_start(c, 0);
    CHECK(cluster_log_wait(c, 0, "kluis is ready", WAIT_MS));
    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);

    CHECK_EQ(truncate(cluster_log(c, 0), 0), 0);
    (void)snprintf(seal, sizeof seal, "%s.d/seal.key", program);
    CHECK_EQ(unlink(seal), 0);
    cluster_start(c, 0);
    CHECK(cluster_log_wait(c, 0, "does not open this cluster's keyring", WAIT_MS));
    cluster_signal(c, 0, SIGTERM);
    CHECK(cluster_log_wait(c, 0, "draining signal=15",
                           WAIT_MS / 2)); /* The wait for readiness would last twice as long. */
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    CHECK(!cluster_log_has(c, 0, "kluis is ready"));
    cluster_free(c);
}

/* A node with the wrong seal stays sealed and retries ten times a second, but logs this only
 * once. */
/* If a node with the wrong seal is made leader, it hands leadership over, so the vaults are still
 * served. */
TEST(start, another_seal_does_not_lead)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    char fresh[PATH_LEN];
    char seal[PATH_LEN];
    char out[OUT_LEN];

    cluster_make_vault(client, "team");
    CHECK(cluster_all_voters(c, client, 1, WAIT_MS));
    cluster_signal(c, 2, SIGTERM);
    CHECK_EQ(cluster_wait(c, 2, WAIT_MS), 0);
    (void)snprintf(seal, sizeof seal, "%s/seal", cluster_dir(c));
    (void)snprintf(fresh, sizeof fresh, "%s/another", cluster_dir(c));
    CHECK_EQ(run(c, (const char *[]){"--make-seal", fresh, NULL}, out), 0);
    CHECK_EQ(rename(fresh, seal), 0);
    cluster_start(c, 2);
    CHECK(cluster_log_wait(c, 2, "the node stays sealed", WAIT_MS));
    CHECK(cluster_all_voters(c, client, 1, WAIT_MS));
    (void)cluster_transfer(c, client, 1, 2, WAIT_MS);
    CHECK_EQ(cluster_cli(c,
                         (const char *[]){"secret", "set", "--vault-name", "team", "--name", "db",
                                          "--value", "x", NULL},
                         out, sizeof out),
             0);
    kluis_close(client);
    cluster_free(c);
}

TEST(start, another_seal)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    static const char said[] = "the seal file does not open this cluster's keyring";
    char fresh[PATH_LEN];
    char seal[PATH_LEN];
    char out[OUT_LEN];
    const char *line;

    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    (void)snprintf(seal, sizeof seal, "%s/seal", cluster_dir(c));
    (void)snprintf(fresh, sizeof fresh, "%s/another", cluster_dir(c));
    CHECK_EQ(run(c, (const char *[]){"--make-seal", fresh, NULL}, out), 0);
    CHECK_EQ(rename(fresh, seal), 0);
    CHECK_EQ(truncate(cluster_log(c, 0), 0), 0);
    cluster_start(c, 0);
    CHECK(cluster_log_wait(c, 0, said, WAIT_MS));
    harness_sleep_ms(2000); /* Give the node time to repeat the message, which it must not do. */
    slurp(cluster_log(c, 0), out);
    line = strstr(out, said);
    CHECK(line != NULL);
    CHECK(strstr(line + 1, said) == NULL);
    CHECK_NE(cluster_cli(c, (const char *[]){"health", NULL}, out, sizeof out), 0);
    CHECK(strstr(out, "its seal file does not open the cluster's keyring") != NULL);
    cluster_free(c);
}
