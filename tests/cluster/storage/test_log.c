/*
 * Tests a node whose Raft log was damaged while it was down. The node must not rejoin with fewer
 * entries than it acknowledged. It must exit with code 5 and print steps to replace it, and those
 * steps must work.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { EXIT_CORRUPT = 5, CALL_MS = 20000, WAIT_MS = 60000, PATH_LEN = 1024, SECRETS = 200 };

enum harm { MISSING, EMPTY, SHORT, FLIPPED };

static void fill(struct kluis_client *client, unsigned from, unsigned to)
{
    char value[3000];
    char name[32];

    memset(value, 'v', sizeof value);
    for (unsigned i = from; i < to; i++) {
        (void)snprintf(name, sizeof name, "s%u", i);
        CHECK_EQ(kluis_secret_set(client, "log", name, value, sizeof value, NULL, CALL_MS, NULL),
                 KLUIS_OK);
    }
}

/* Finds the newest non-empty file in a directory whose name starts with `begin`. */
static void find(const char *dir, const char *begin, char out[PATH_LEN])
{
    char newest[256] = "";
    DIR *d = opendir(dir);

    assert_non_null(d);
    for (const struct dirent *e; (e = readdir(d)) != NULL;) {
        char path[PATH_LEN];
        char head[8] = "";
        int fd;

        (void)snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        if (strncmp(e->d_name, begin, strlen(begin)) != 0 || strcmp(e->d_name, newest) <= 0) {
            continue;
        }
        fd = open(path, O_RDONLY | O_CLOEXEC);
        if (fd >= 0 && read(fd, head, sizeof head) == (ssize_t)sizeof head && head[0] != 0) {
            (void)snprintf(newest, sizeof newest, "%s", e->d_name);
        }
        if (fd >= 0) {
            (void)close(fd);
        }
    }
    (void)closedir(d);
    CHECK(newest[0] != 0);
    (void)snprintf(out, PATH_LEN, "%s/%s", dir, newest);
}

/* Returns the length of the written part of an open segment, which is followed by zeros. */
static off_t written(int fd)
{
    static char block[4096];
    off_t end = lseek(fd, 0, SEEK_END);

    while (end >= (off_t)sizeof block) {
        CHECK_EQ(pread(fd, block, sizeof block, end - (off_t)sizeof block), (ssize_t)sizeof block);
        for (size_t i = 0; i < sizeof block; i++) {
            if (block[i] != 0) {
                return end;
            }
        }
        end -= (off_t)sizeof block;
    }
    return end;
}

static void harm(const char *path, enum harm how)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);
    off_t end;
    char byte;

    CHECK(fd >= 0);
    end = written(fd);
    if (how == MISSING) {
        CHECK_EQ(unlink(path), 0);
    } else if (how == FLIPPED) {
        CHECK_EQ(pread(fd, &byte, 1, end / 10), 1);
        byte ^= 1;
        CHECK_EQ(pwrite(fd, &byte, 1, end / 10), 1);
    } else {
        CHECK_EQ(ftruncate(fd, how == EMPTY ? 0 : end < 200 ? end / 2 : end - 100), 0);
    }
    (void)close(fd);
}

/* A flipped byte in an open log segment loses no acknowledged write, even if the node was needed
 * for that write's majority. */
TEST(log, flipped_byte)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    char dir[PATH_LEN];
    char path[PATH_LEN];

    cluster_make_vault(client, "log");
    cluster_kill(c, 1);
    fill(client, 0, SECRETS);
    cluster_kill(c, 2);
    (void)snprintf(dir, sizeof dir, "%s/g1/log", cluster_data_dir(c, 2));
    find(dir, "open-", path);
    harm(path, FLIPPED);
    cluster_start(c, 2);
    CHECK_EQ(cluster_wait(c, 2, WAIT_MS), EXIT_CORRUPT);
    CHECK(cluster_log_has(c, 2, "damaged after byte"));
    CHECK(cluster_log_has(c, 2, "kluis cluster replace-node --node-id 3"));

    cluster_start(c, 1);
    cluster_wipe(c, 2);
    cluster_start(c, 2);
    CHECK_EQ(cluster_replace(c, client, 2, WAIT_MS), KLUIS_OK);
    CHECK(cluster_digests_agree(c, client, 1, WAIT_MS));
    CHECK_EQ(cluster_read(client, "log", "s199"), KLUIS_OK);
    kluis_close(client);
    cluster_free(c);
}

/* Damage to any log file gives exit code 5 with advice, and the node starts again once the files
 * are restored. */
TEST(log, every_file)
{
    static const struct {
        const char *begin;
        enum harm how;
    } cases[] = {{"0", SHORT},         {"0", EMPTY},          {"0", MISSING},
                 {"0", FLIPPED},       {"metadata1", SHORT},  {"metadata1", MISSING},
                 {"metadata2", EMPTY}, {"metadata2", MISSING}};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    char command[3 * PATH_LEN];
    char dir[PATH_LEN];
    char path[PATH_LEN];

    cluster_make_vault(client, "log");
    /* Cause enough elections to write both Raft metadata files. */
    for (unsigned i = 0; i < 3; i++) {
        CHECK_EQ(cluster_transfer(c, client, 1, i, WAIT_MS), KLUIS_OK);
    }
    fill(client, 0, SECRETS);
    cluster_signal(c, 2, SIGTERM);
    CHECK_EQ(cluster_wait(c, 2, WAIT_MS), 0);
    (void)snprintf(dir, sizeof dir, "%s/g1/log", cluster_data_dir(c, 2));
    (void)snprintf(command, sizeof command, "cp -r '%s' '%s/keep'", dir, cluster_dir(c));
    CHECK_EQ(system(command), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        find(dir, cases[i].begin, path);
        harm(path, cases[i].how);
        cluster_start(c, 2);
        CHECK_EQ(cluster_wait(c, 2, WAIT_MS), EXIT_CORRUPT);
        CHECK(cluster_log_has(c, 2, "kluis cluster replace-node --node-id 3"));
        CHECK_EQ(truncate(cluster_log(c, 2), 0), 0);
        (void)snprintf(command, sizeof command, "rm -r '%s' && cp -r '%s/keep' '%s'", dir,
                       cluster_dir(c), dir);
        CHECK_EQ(system(command), 0);
    }
    cluster_start(c, 2);
    CHECK(cluster_digests_agree(c, client, 1, WAIT_MS));
    CHECK(cluster_running(c, 2));
    kluis_close(client);
    cluster_free(c);
}

/* The cluster still starts if each node's first start was killed just after libraft wrote the term
 * of a vault group. */
TEST(log, first_start_killed)
{
    static const uint8_t begun[32] = {[0] = 1, [8] = 1, [16] = 1}; /* format, version, term, vote */
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3, .only_files = true});
    struct kluis_client *client;
    char path[PATH_LEN];

    for (unsigned i = 0; i < 3; i++) {
        int fd;

        (void)snprintf(path, sizeof path, "%s/g1", cluster_data_dir(c, i));
        CHECK_EQ(mkdir(path, 0700), 0);
        (void)snprintf(path, sizeof path, "%s/g1/log", cluster_data_dir(c, i));
        CHECK_EQ(mkdir(path, 0700), 0);
        (void)snprintf(path, sizeof path, "%s/g1/log/metadata1", cluster_data_dir(c, i));
        fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
        CHECK(fd >= 0);
        CHECK_EQ(write(fd, begun, sizeof begun), (ssize_t)sizeof begun);
        (void)close(fd);
        cluster_start(c, i);
    }
    client = cluster_client(c);
    CHECK(cluster_leader(c, client, 1, WAIT_MS) >= 0);
    cluster_make_vault(client, "log");
    fill(client, 0, 1);
    kluis_close(client);
    cluster_free(c);
}
