/*
 * Tests nodes whose block device hangs. Their file system is on a loop device, whose image lies in
 * a second file system. Freezing that one stops all I/O of the first, as a stalled SAN does.
 */
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include <limits.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mount.h>
#include <unistd.h>

enum {
    NODES = 3,
    CALL_MS = 30000,
    SHARED_STALL_MS = 20000,
    SHARED_CALL_MS = 60000,
    COMMAND_LEN = 4 * PATH_MAX,
};

#define HEALTH "kluis cluster status --query health -o tsv"

struct storage {
    char dir[sizeof "/tmp/kluis-stall-XXXXXX"];
    char data[NODES][PATH_MAX];
    const char *data_dirs[NODES];
    FILE *freezer;
};

static bool run_in(const struct storage *s, const char *line)
{
    char command[COMMAND_LEN];

    (void)snprintf(command, sizeof command, "cd '%s' && %s", s->dir, line);
    return system(command) == 0;
}

/* Puts the first `stalling` nodes on the device that can hang. The mounts are private, so they
 * disappear with this process even if the test fails. */
static bool storage_make(struct storage *s, unsigned stalling)
{
    *s = (struct storage){.dir = "/tmp/kluis-stall-XXXXXX"};
    assert_non_null(mkdtemp(s->dir));
    for (unsigned i = 0; i < NODES; i++) {
        (void)snprintf(s->data[i], PATH_MAX, "%s/%s/n%u", s->dir, i < stalling ? "disk" : ".", i);
        s->data_dirs[i] = s->data[i];
    }
    if (unshare(CLONE_NEWNS) == 0 && mount("none", "/", NULL, MS_REC | MS_PRIVATE, NULL) == 0 &&
        run_in(s, "mkdir san disk && truncate -s 2G san.img && mkfs.ext4 -q san.img && "
                  "mount -o loop san.img san && truncate -s 1G san/disk.img && "
                  "mkfs.ext4 -q san/disk.img && mount -o loop san/disk.img disk")) {
        return true;
    }
    print_message("SKIPPED LOUDLY: cannot mount loop devices\n");
    (void)run_in(s, "umount san; rm -r \"$PWD\"");
    return false;
}

static void storage_remove(const struct storage *s)
{
    CHECK(run_in(s, "umount disk && umount -l san && rm -r \"$PWD\""));
}

/* The shell thaws the file system when its input ends, so also when this process is killed. */
static void storage_freeze(struct storage *s)
{
    char command[COMMAND_LEN];

    (void)snprintf(command, sizeof command,
                   "cd '%s' && exec setsid -w sh -c 'fsfreeze -f san && touch frozen; "
                   "timeout 150 cat; fsfreeze -u san'",
                   s->dir);
    s->freezer = popen(command, "we");
    CHECK(s->freezer != NULL);
    CHECK(run_in(s, "timeout 60 sh -c 'until [ -e frozen ]; do sleep 0.05; done'"));
}

static void storage_thaw(struct storage *s)
{
    CHECK_EQ(pclose(s->freezer), 0);
}

/* Writes one secret after the other, and counts the outcomes. */
struct writer {
    struct kluis_client *client;
    unsigned timeout_ms;
    pthread_t thread;
    atomic_bool stop;
    atomic_uint written, failed;
};

static void *write_secrets(void *arg)
{
    struct writer *w = arg;

    while (!atomic_load(&w->stop)) {
        const enum kluis_status st =
            kluis_secret_set(w->client, "app", "db", "x", 1, NULL, w->timeout_ms, NULL);

        atomic_fetch_add(st == KLUIS_OK ? &w->written : &w->failed, 1);
        harness_sleep_ms(50);
    }
    return NULL;
}

static void await_writes(struct writer *w)
{
    const unsigned wanted = atomic_load(&w->written) + 5;

    while (atomic_load(&w->written) < wanted) {
        CHECK_EQ(atomic_load(&w->failed), 0);
        harness_sleep_ms(50);
    }
}

/* Starts a cluster whose first node leads both groups, and a writer. The writer is static, so that
 * its thread may outlive a test that fails. */
static struct writer *start(struct shell *sh, const struct storage *s, unsigned timeout_ms)
{
    static struct writer writers[3];
    static size_t used;
    struct writer *w = &writers[used++];

    shell_open(sh, &(struct cluster_options){.nodes = NODES, .data_dirs = s->data_dirs});
    w->client = cluster_client(sh->c);
    w->timeout_ms = timeout_ms;
    cluster_make_vault(w->client, "app");
    CHECK_EQ(cluster_transfer(sh->c, w->client, 0, 0, CALL_MS), KLUIS_OK);
    CHECK_EQ(cluster_transfer(sh->c, w->client, 1, 0, CALL_MS), KLUIS_OK);
    CHECK_EQ(pthread_create(&w->thread, NULL, write_secrets, w), 0);
    await_writes(w);
    return w;
}

/* Checks that no node has exited, no call has failed, and every write made exactly one version. */
static void finish(struct shell *sh, const struct storage *s, struct writer *w)
{
    SOON(sh, 0, "all is well", HEALTH);
    await_writes(w);
    atomic_store(&w->stop, true);
    CHECK_EQ(pthread_join(w->thread, NULL), 0);
    CHECK_EQ(atomic_load(&w->failed), 0);
    DOES(sh,
         "[ $(kluis secret list-versions --vault-name app --name db --query 'length(@)') = %u ]",
         atomic_load(&w->written));
    for (unsigned i = 0; i < NODES; i++) {
        CHECK(cluster_running(sh->c, i));
    }
    kluis_close(w->client);
    cluster_free(sh->c);
    storage_remove(s);
}

/* The other nodes take over both groups, also the idle metadata group, and the callers follow. */
TEST(stalled_storage, of_the_leader)
{
    struct storage s;
    struct shell sh;
    struct writer *w;

    if (!storage_make(&s, 1)) {
        skip();
    }
    w = start(&sh, &s, CALL_MS);
    storage_freeze(&s);
    SOON(&sh, 0, "n1: the disk makes no progress, so the node sends its callers to other nodes",
         HEALTH);
    SOON(&sh, 0, "false", "kluis cluster status --query \"contains(groups[].leader, 'n1')\"");
    await_writes(w);
    DOES(&sh, "kluis vault create --name second --endpoint %s,%s", cluster_endpoint(sh.c, 0),
         cluster_endpoint(sh.c, 1));
    DOES(&sh, "! kluis health --endpoint %s", cluster_endpoint(sh.c, 0));
    storage_thaw(&s);
    CHECK(cluster_log_wait(sh.c, 0, "the disk makes progress again", CALL_MS));
    finish(&sh, &s, w);
}

/* The reconciler writes the log lines about a stall, but may itself wait for the disk until the
 * stall has ended. Here it keeps writing the file `cluster`, whose place a directory has taken. */
TEST(stalled_storage, is_logged_after_it_has_blocked_the_reconciler)
{
    struct storage s;
    struct shell sh;
    struct writer *w;

    if (!storage_make(&s, 1)) {
        skip();
    }
    w = start(&sh, &s, CALL_MS);
    SOON(&sh, 0, "", "rm '%s/cluster' && mkdir '%s/cluster'", s.data[0], s.data[0]);
    DOES(&sh, "kluis region update --name west --shards 2");
    storage_freeze(&s);
    SOON(&sh, 0, "n1: the disk makes no progress", HEALTH);
    storage_thaw(&s);
    CHECK(cluster_log_wait(sh.c, 0, "the disk makes no progress; check the storage", CALL_MS));
    CHECK(cluster_log_wait(sh.c, 0, "the disk makes progress again", CALL_MS));
    finish(&sh, &s, w);
}

/* No node exits or withdraws when all have the same fault, and the waiting write completes. */
TEST(stalled_storage, of_all_nodes)
{
    struct storage s;
    struct shell sh;
    struct writer *w;
    uint64_t until_us;

    if (!storage_make(&s, NODES)) {
        skip();
    }
    w = start(&sh, &s, SHARED_CALL_MS);
    storage_freeze(&s);
    until_us = harness_now_us() + SHARED_STALL_MS * UINT64_C(1000);
    SOON(&sh, 0, "the disk makes no progress, and the other nodes cannot take over", HEALTH);
    while (harness_now_us() < until_us) {
        harness_sleep_ms(100);
    }
    storage_thaw(&s);
    finish(&sh, &s, w);
}
