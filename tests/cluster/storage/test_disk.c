/* Tests a full disk on a single node, on the leader of three nodes, and on all three. */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { CALL_MS = 20000, WAIT_MS = 30000 };

static enum kluis_status set(struct kluis_client *client, const char *name, const void *value,
                             size_t len, unsigned timeout_ms)
{
    return kluis_secret_set(client, "disk", name, value, len, NULL, timeout_ms, NULL);
}

/* Mounts a 192 MiB file system on a new directory. Only this process and its children see it, so it
 * disappears with them even if the test fails. */
static bool small_disk(char *mount_point)
{
    static bool alone;

    assert_non_null(mkdtemp(mount_point));
    alone = alone ||
            (unshare(CLONE_NEWNS) == 0 && mount("none", "/", NULL, MS_REC | MS_PRIVATE, NULL) == 0);
    if (!alone || mount("tmpfs", mount_point, "tmpfs", 0, "size=192m") != 0) {
        print_message("SKIPPED LOUDLY: no right to mount a small file system (%s)\n",
                      strerror(errno));
        (void)rmdir(mount_point);
        return false;
    }
    return true;
}

static void small_disk_gone(const char *mount_point)
{
    CHECK_EQ(umount(mount_point), 0);
    (void)rmdir(mount_point);
}

/* Fills all remaining disk space with the file `ballast`. */
static void fill_up(const char *ballast)
{
    char block[4096];
    int fd = open(ballast, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);

    CHECK(fd >= 0);
    memset(block, 'b', sizeof block);
    while (write(fd, block, sizeof block) > 0) {
    }
    (void)close(fd);
}

/* Returns the number of versions of a secret. */
static unsigned versions(struct kluis_client *client, const char *name)
{
    struct kluis_secret_list *list = NULL;
    char *token = NULL;
    unsigned n = 0;

    do {
        CHECK_EQ(kluis_secret_list_versions(client, "disk", name, 25, token, CALL_MS, &list),
                 KLUIS_OK);
        n += (unsigned)list->n;
        free(token);
        token = list->next == NULL || list->next[0] == 0 ? NULL : strdup(list->next);
        kluis_secret_list_free(list);
    } while (token != NULL);
    return n;
}

/* Returns how often the text occurs in the node's log. */
static unsigned told(const struct cluster *c, const char *text)
{
    char line[4096];
    FILE *f = fopen(cluster_log(c, 0), "re");
    unsigned n = 0;

    CHECK(f != NULL);
    while (fgets(line, sizeof line, f) != NULL) {
        n += strstr(line, text) != NULL;
    }
    (void)fclose(f);
    return n;
}

/* Waits until the output of `kluis COMMAND` contains the text. */
static void check_says(struct cluster *c, const char *const *command, const char *text)
{
    uint64_t until = harness_now_us() + WAIT_MS * 1000ull;
    char out[16384];

    do {
        harness_sleep_ms(100);
        (void)cluster_cli(c, command, out, sizeof out);
    } while (strstr(out, text) == NULL && harness_now_us() < until);
    if (strstr(out, text) == NULL) {
        print_error("no \"%s\" in: %s\n", text, out);
    }
    CHECK(strstr(out, text) != NULL);
}

static const char *const health[] = {"health", NULL};
static const char *const status[] = {"cluster", "status", NULL};

/* When the only node's disk fills up, writes are refused with a clear status and reads continue.
 * Writes resume without a restart when space returns. The log, health and status report both
 * changes. */
TEST(disk, full)
{
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char ballast[64];
    char value[20000];
    const char *dirs[1];
    char data[64];
    struct kluis_client *client;
    enum kluis_status st = KLUIS_OK;
    struct cluster *c;
    uint64_t until;

    if (!small_disk(mount_point)) {
        skip();
    }
    memset(value, 'x', sizeof value);
    (void)snprintf(data, sizeof data, "%s/data", mount_point);
    (void)snprintf(ballast, sizeof ballast, "%s/ballast", mount_point);
    dirs[0] = data;
    c = cluster_new(&(struct cluster_options){.nodes = 1, .data_dirs = dirs});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    CHECK_EQ(set(client, "before", "x", 1, CALL_MS), KLUIS_OK);

    fill_up(ballast);
    until = harness_now_us() + 60000000u;
    while (st != KLUIS_NO_SPACE && harness_now_us() < until) {
        st = set(client, "filler", value, sizeof value, 2000);
    }
    CHECK_EQ(st, KLUIS_NO_SPACE);
    CHECK_EQ(cluster_read(client, "disk", "before"), KLUIS_OK);
    check_says(c, health, " SERVING  no disk space");
    check_says(c, status, "writes in west stopped; no disk space on n1\n");
    CHECK_EQ(told(c, "no disk space"), 1);

    (void)unlink(ballast);
    until = harness_now_us() + 60000000u;
    while (st != KLUIS_OK && harness_now_us() < until) {
        st = set(client, "after", "y", 1, 2000);
    }
    CHECK_EQ(st, KLUIS_OK);
    CHECK_EQ(cluster_read(client, "disk", "after"), KLUIS_OK);
    check_says(c, status, "all is well\n");
    CHECK_EQ(told(c, "there is disk space again"), 1);
    CHECK(cluster_running(c, 0));
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}

/* Without its ballast, as when another program takes the released space, a store cannot reopen.
 * Reads must then fail with a status that makes clients try other nodes. */
TEST(disk, without_space_to_reopen)
{
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    static const char *const stores[] = {"g0/state", "g1/state", "g1/state/versions"};
    char filler[64], ballast[96], data[64];
    const char *dirs[1] = {data};
    struct kluis_client *client;
    enum kluis_status st = KLUIS_OK;
    struct cluster *c;

    if (!small_disk(mount_point)) {
        skip();
    }
    (void)snprintf(data, sizeof data, "%s/data", mount_point);
    (void)snprintf(filler, sizeof filler, "%s/filler", mount_point);
    c = cluster_new(&(struct cluster_options){.nodes = 1, .data_dirs = dirs});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    CHECK_EQ(set(client, "before", "x", 1, CALL_MS), KLUIS_OK);
    CHECK_EQ(set(client, "other", "x", 1, CALL_MS), KLUIS_OK);
    for (size_t i = 0; i < sizeof stores / sizeof stores[0]; i++) {
        (void)snprintf(ballast, sizeof ballast, "%s/%s/BALLAST", data, stores[i]);
        CHECK(unlink(ballast) == 0 || errno == ENOENT);
    }
    /* These writes go to the main store, which every read needs. */
    for (uint64_t until = harness_now_us() + 60000000u; st != KLUIS_UNAVAILABLE;) {
        struct kluis_secret *secret = NULL;

        CHECK(harness_now_us() < until);
        fill_up(filler);
        (void)!kluis_secret_delete(client, "disk", "other", 500, NULL);
        (void)!kluis_secret_recover(client, "disk", "other", 500, NULL);
        st = kluis_secret_get(client, "disk", "before", NULL, 1000, &secret);
        kluis_secret_free(secret);
        CHECK(st != KLUIS_NO_MEMORY && st != KLUIS_IO);
    }

    CHECK_EQ(unlink(filler), 0);
    CHECK_EQ(cluster_read(client, "disk", "before"), KLUIS_OK);
    CHECK(cluster_running(c, 0));
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}

static void resize(const char *mount_point, const char *size)
{
    CHECK_EQ(mount("tmpfs", mount_point, "tmpfs", MS_REMOUNT, size), 0);
}

/* At its first start a node has space for only one of two groups. It reports this once, keeps
 * retrying, and continues automatically when there is space. */
TEST(disk, nearly_full_at_first_start)
{
    static const char said[] = "new group group=1 ";
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char data[64];
    const char *dirs[1] = {data};
    struct cluster *c;
    char out[4096];

    if (!small_disk(mount_point)) {
        skip();
    }
    resize(mount_point, "size=48m");
    (void)snprintf(data, sizeof data, "%s/data", mount_point);
    c = cluster_new(&(struct cluster_options){.nodes = 1, .data_dirs = dirs, .only_files = true});
    cluster_start(c, 0);
    CHECK(cluster_log_wait(c, 0, said, WAIT_MS));
    harness_sleep_ms(2000); /* Give the node time to repeat the message, which it must not do. */
    CHECK(!cluster_log_has(c, 0, "the new group was created group=1"));
    check_says(c, health, "no disk space");
    CHECK(!cluster_log_has(c, 0, "seal file"));
    CHECK_NE(cluster_cli(
                 c, (const char *[]){"vault", "create", "--name", "full", "--timeout", "3", NULL},
                 out, sizeof out),
             0);
    CHECK(strstr(out, "seal_file") == NULL);
    resize(mount_point, "size=256m");
    CHECK(cluster_log_wait(c, 0, "the new group was created group=1", WAIT_MS));
    CHECK_EQ(told(c, said), 1);
    cluster_free(c);
    small_disk_gone(mount_point);
}

/* Waits until a file of the node's data directory has at least this size. The node must run. */
static void await_file(struct cluster *c, const char *data, const char *name, off_t size)
{
    const uint64_t end_us = harness_now_us() + WAIT_MS * 1000ull;
    char path[128];
    struct stat st;

    (void)snprintf(path, sizeof path, "%s/%s", data, name);
    while (stat(path, &st) != 0 || st.st_size < size) {
        CHECK(cluster_running(c, 0) && harness_now_us() < end_us);
        harness_sleep_ms(20);
    }
}

/* A node whose disk fills before it has heard of any term still stores one, and keeps running. */
TEST(disk, full_before_the_first_term)
{
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char ballast[64];
    char data[64];
    const char *dirs[3] = {data};
    struct kluis_client *client;
    struct cluster *c;

    if (!small_disk(mount_point)) {
        skip();
    }
    (void)snprintf(data, sizeof data, "%s/data", mount_point);
    (void)snprintf(ballast, sizeof ballast, "%s/ballast", mount_point);
    c = cluster_new(&(struct cluster_options){.nodes = 3, .data_dirs = dirs});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    cluster_kill(c, 0);
    cluster_wipe(c, 0);
    cluster_start(c, 0);
    await_file(c, data, "g0/stored", 0);
    await_file(c, data, "g1/stored", 0);
    fill_up(ballast);
    CHECK_EQ(cluster_replace(c, client, 0, WAIT_MS), KLUIS_OK);
    await_file(c, data, "g0/log/metadata1", 1);
    CHECK_EQ(unlink(ballast), 0);
    CHECK(cluster_all_voters(c, client, 1, WAIT_MS));
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}

/* When the disk of the leader of three nodes fills up, leadership moves and no write fails or is
 * applied twice. The node catches up without a restart when space returns. */
TEST(disk, full_on_the_leader)
{
    enum { WRITES = 300 };
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char value[20000];
    char ballast[64];
    char data[64];
    const char *dirs[3] = {data};
    struct kluis_client *client;
    struct cluster *c;

    if (!small_disk(mount_point)) {
        skip();
    }
    (void)snprintf(data, sizeof data, "%s/data", mount_point);
    (void)snprintf(ballast, sizeof ballast, "%s/ballast", mount_point);
    c = cluster_new(&(struct cluster_options){.nodes = 3, .data_dirs = dirs});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    for (uint32_t g = 0; g < 2; g++) {
        CHECK_EQ(cluster_transfer(c, client, g, 0, WAIT_MS), KLUIS_OK);
    }
    memset(value, 'x', sizeof value);
    fill_up(ballast);
    for (unsigned i = 0; i < WRITES; i++) {
        CHECK_EQ(set(client, "filler", value, sizeof value, WAIT_MS), KLUIS_OK);
    }
    CHECK(cluster_log_has(c, 0, "the store's disk is full"));
    CHECK(cluster_leader(c, client, 1, WAIT_MS) > 0);
    CHECK(cluster_running(c, 0));

    (void)unlink(ballast);
    for (uint32_t g = 0; g < 2; g++) {
        CHECK(cluster_digests_agree(c, client, g, 2 * WAIT_MS));
    }
    CHECK_EQ(versions(client, "filler"), WRITES);
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}

static enum kluis_status create(struct kluis_client *client, const char *name, unsigned timeout_ms)
{
    struct kluis_vault *vault = NULL;
    enum kluis_status st = kluis_vault_create(client, name, NULL, timeout_ms, &vault);

    kluis_vault_free(vault);
    return st;
}

/* If only the vault group is out of space, creating a vault reports a full disk, and the name is
 * free again once space returns. */
TEST(disk, name_of_a_vault)
{
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char value[20000];
    char ballast[64];
    char group[512];
    struct kluis_client *client;
    enum kluis_status st = KLUIS_OK;
    struct cluster *c;
    uint64_t until;

    if (!small_disk(mount_point)) {
        skip();
    }
    memset(value, 'x', sizeof value);
    (void)snprintf(ballast, sizeof ballast, "%s/ballast", mount_point);
    c = cluster_new(&(struct cluster_options){.nodes = 1, .only_files = true});
    (void)snprintf(group, sizeof group, "%s/g1", cluster_data_dir(c, 0));
    CHECK_EQ(symlink(mount_point, group), 0);
    cluster_start(c, 0);
    client = cluster_client(c);
    cluster_make_vault(client, "disk");

    fill_up(ballast);
    until = harness_now_us() + 60000000u;
    while (st != KLUIS_NO_SPACE && harness_now_us() < until) {
        st = set(client, "filler", value, sizeof value, 2000);
    }
    CHECK_EQ(st, KLUIS_NO_SPACE);
    CHECK_EQ(create(client, "team", 2000), KLUIS_NO_SPACE);

    (void)unlink(ballast);
    /* The first attempt may last as long as a call's deadline. */
    until = harness_now_us() + 90000000u;
    do {
        st = create(client, "team", CALL_MS);
    } while (st != KLUIS_OK && harness_now_us() < until);
    CHECK_EQ(st, KLUIS_OK);
    CHECK_EQ(kluis_secret_set(client, "team", "mine", "x", 1, NULL, CALL_MS, NULL), KLUIS_OK);
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}

enum { NODES = 3, SECRETS = 20 };

static const char *numbered(unsigned i, char name[32])
{
    (void)snprintf(name, 32, "big-%u", i);
    return name;
}

/* Writes versions of SECRETS secrets in turn until a write is refused for lack of space. */
static void write_until_full(struct kluis_client *client)
{
    static const char value[25000];
    enum kluis_status st = KLUIS_OK;
    char name[32];

    /* A busy machine may let a call time out. */
    for (unsigned n = 0; st == KLUIS_OK || st == KLUIS_TIMEOUT; n++) {
        st = set(client, numbered(n % SECRETS, name), value, sizeof value, 5000);
    }
    CHECK_EQ(st, KLUIS_NO_SPACE);
}

static void purge_first(struct kluis_client *client, unsigned secrets)
{
    char name[32];

    for (unsigned i = 0; i < secrets; i++) {
        CHECK_EQ(kluis_secret_delete(client, "disk", numbered(i, name), CALL_MS, NULL), KLUIS_OK);
        CHECK_EQ(kluis_secret_purge(client, "disk", name, CALL_MS), KLUIS_OK);
    }
}

/* Waits until a write of a new secret succeeds. */
static void check_writes_return(struct kluis_client *client)
{
    const uint64_t until = harness_now_us() + 120000000u;
    enum kluis_status st;

    do {
        st = set(client, "after", "y", 1, 2000);
    } while (st != KLUIS_OK && harness_now_us() < until);
    CHECK_EQ(st, KLUIS_OK);
}

/* Three equal disks are filled by writes. Reads continue, also after the leader is killed and
 * restarted, and deleting and purging free enough space for writes to return. */
static void fill_all_and_purge(bool restart_before_purge)
{
    char mount_points[NODES][32];
    char data[NODES][64];
    const char *dirs[NODES] = {data[0], data[1], data[2]};
    struct kluis_client *client;
    struct cluster *c;
    unsigned leader;

    for (unsigned i = 0; i < NODES; i++) {
        (void)snprintf(mount_points[i], sizeof mount_points[i], "/tmp/kluis-full-XXXXXX");
        if (!small_disk(mount_points[i])) {
            skip();
        }
        resize(mount_points[i], "size=150m");
        (void)snprintf(data[i], sizeof data[i], "%.31s/data", mount_points[i]);
    }
    /* A leader keeps its log for an absent node for half of shred_within. */
    c = cluster_new(&(struct cluster_options){
        .nodes = NODES,
        .data_dirs = dirs,
        .extra_config = restart_before_purge ? NULL : "shred_within = 10s"});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    CHECK_EQ(set(client, "before", "x", 1, CALL_MS), KLUIS_OK);
    write_until_full(client);
    CHECK_EQ(cluster_read(client, "disk", "before"), KLUIS_OK);

    leader = (unsigned)cluster_leader(c, client, 1, WAIT_MS);
    CHECK(leader < NODES);
    cluster_kill(c, leader);
    CHECK_EQ(cluster_read(client, "disk", "before"), KLUIS_OK);
    if (restart_before_purge) {
        cluster_start(c, leader);
    }

    purge_first(client, SECRETS);
    check_writes_return(client);
    if (!restart_before_purge) {
        for (unsigned i = 0; i < NODES; i++) {
            CHECK(i == leader || cluster_log_wait(c, i, "shredded purged data group=1", WAIT_MS));
        }
        cluster_start(c, leader);
        CHECK(cluster_log_wait(c, leader, "installed a snapshot group=1", WAIT_MS));
    }
    check_says(c, status, "all is well\n");
    CHECK_EQ(cluster_read(client, "disk", "before"), KLUIS_OK);
    CHECK(cluster_digests_agree(c, client, 1, 2 * WAIT_MS));
    kluis_close(client);
    cluster_free(c);
    for (unsigned i = 0; i < NODES; i++) {
        small_disk_gone(mount_points[i]);
    }
}

TEST(disk, full_everywhere)
{
    fill_all_and_purge(true);
}

/* The purges are no longer in the log, so the node must receive a snapshot on its full disk. */
TEST(disk, full_node_misses_the_purges)
{
    fill_all_and_purge(false);
}

/* The disk has more free space than a store needs to keep its reserve, but the snapshot fits only
 * if the reserve stays released. */
TEST(disk, snapshot_uses_the_reserve)
{
    enum { BEHIND = 2, FREE_MIB = 24, VALUES = 1300 };
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char data[NODES][PATH_MAX];
    const char *dirs[NODES] = {data[0], data[1], data[2]};
    uint64_t rng = test_seed();
    struct kluis_client *client;
    struct statvfs fs;
    struct cluster *c;
    char name[32];
    char size[32];

    if (!small_disk(mount_point)) {
        skip();
    }
    for (unsigned i = 0; i < NODES; i++) {
        (void)snprintf(data[i], sizeof data[i], "%s/data", i == BEHIND ? mount_point : test_dir());
    }
    c = cluster_new(&(struct cluster_options){
        .nodes = NODES, .data_dirs = dirs, .extra_config = "shred_within = 10s"});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    CHECK_EQ(set(client, numbered(0, name), "x", 1, CALL_MS), KLUIS_OK);
    CHECK(cluster_digests_agree(c, client, 1, WAIT_MS));
    cluster_kill(c, BEHIND);
    for (unsigned i = 0; i < VALUES; i++) {
        static uint64_t value[3000]; /* random, so that it cannot be compressed */

        for (size_t k = 0; k < sizeof value / sizeof value[0]; k++) {
            value[k] = test_random(&rng);
        }
        CHECK_EQ(set(client, "kept", value, sizeof value, CALL_MS), KLUIS_OK);
    }
    purge_first(client, 1);
    for (unsigned i = 0; i < BEHIND; i++) {
        CHECK(cluster_log_wait(c, i, "shredded purged data group=1", 2 * WAIT_MS));
    }

    CHECK_EQ(statvfs(mount_point, &fs), 0);
    (void)snprintf(size, sizeof size, "size=%llum",
                   ((unsigned long long)(fs.f_blocks - fs.f_bfree) * fs.f_frsize >> 20) + FREE_MIB);
    resize(mount_point, size);
    cluster_start(c, BEHIND);
    CHECK(cluster_log_wait(c, BEHIND, "could not receive a snapshot", 2 * WAIT_MS));
    CHECK(cluster_log_wait(c, BEHIND, "installed a snapshot group=1", WAIT_MS));
    resize(mount_point, "size=192m");
    check_says(c, status, "all is well\n");
    CHECK(cluster_digests_agree(c, client, 1, 2 * WAIT_MS));
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}

/* The purged versions lie between all the others, which do not fit into the reserve at once. Purging
 * frees their space all the same. */
TEST(disk, scattered_purges_free_space)
{
    char mount_point[] = "/tmp/kluis-full-XXXXXX";
    char data[64];
    const char *dirs[1] = {data};
    struct kluis_client *client;
    struct cluster *c;
    char name[32];

    if (!small_disk(mount_point)) {
        skip();
    }
    resize(mount_point, "size=210m");
    (void)snprintf(data, sizeof data, "%s/data", mount_point);
    c = cluster_new(&(struct cluster_options){
        .nodes = 1, .data_dirs = dirs, .extra_config = "shred_within = 10s\n"});
    client = cluster_client(c);
    cluster_make_vault(client, "disk");
    write_until_full(client);
    purge_first(client, SECRETS / 3);
    CHECK(cluster_log_wait(c, 0, "shredded purged data group=1", 2 * WAIT_MS));
    check_writes_return(client);
    CHECK_EQ(cluster_read(client, "disk", numbered(SECRETS - 1, name)), KLUIS_OK);
    kluis_close(client);
    cluster_free(c);
    small_disk_gone(mount_point);
}
