/*
 * Tests that diverged replicas and damaged tables are detected before a client reads them. The
 * tests modify the store of a stopped node, as a faulty library or disk would.
 */
#include "server/store/kv.h"
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <glob.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { WAIT_MS = 60000, CALL_MS = 30000, VALUE_LEN = 25000, VALUES = 130 /* three slices */ };

static const char often[] = "verify_interval = 1s\n";

static void set_secret(struct kluis_client *client, const char *name)
{
    static char value[VALUE_LEN];

    memset(value, 'v', sizeof value);
    CHECK_EQ(kluis_secret_set(client, "vault", name, value, sizeof value, NULL, CALL_MS, NULL),
             KLUIS_OK);
}

static void fill(struct kluis_client *client)
{
    cluster_make_vault(client, "vault");
    for (unsigned i = 0; i < VALUES; i++) {
        char name[16];

        (void)snprintf(name, sizeof name, "s%u", i);
        set_secret(client, name);
    }
}

static struct kl_kv *stop_and_open(struct cluster *c, unsigned node, unsigned group)
{
    struct kl_kv *kv = NULL;
    char dir[PATH_MAX];
    char err[256];

    cluster_signal(c, node, SIGTERM);
    CHECK_EQ(cluster_wait(c, node, WAIT_MS), 0);
    CHECK_EQ(truncate(cluster_log(c, node), 0), 0);
    (void)snprintf(dir, sizeof dir, "%s/g%u/state", cluster_data_dir(c, node), group);
    CHECK_OK(kl_kv_leveldb_open(dir, 1 << 20, &kv, err, sizeof err));
    return kv;
}

/* Adds or removes a record that the state machine never reads. "0" sorts before all real keys, and "~" behind them. */
static void change(struct cluster *c, unsigned node, unsigned group, const char *key, bool add)
{
    struct kl_kv *kv = stop_and_open(c, node, group);
    const struct kl_bytes bytes = kl_bytes_of(key, strlen(key));
    struct kl_batch batch;

    kl_batch_init(&batch, 1024);
    if (add) {
        kl_batch_put(&batch, bytes, bytes);
    } else {
        kl_batch_del(&batch, bytes);
    }
    CHECK_OK(kl_kv_write(kv, &batch, true));
    kl_batch_done(&batch);
    kl_kv_close(kv);
    cluster_start(c, node);
}

/* Waits until `kluis cluster status` contains the text, or no longer does. */
static void await_status(struct cluster *c, const char *text, bool present)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);
    static char out[16384];

    do {
        (void)cluster_cli(c, (const char *[]){"cluster", "status", "-o", "table", NULL}, out,
                          sizeof out);

        if ((strstr(out, text) != NULL) == present) {
            return;
        }
        harness_sleep_ms(200);
    } while (harness_now_us() < until_us);
    fail_msg("\"%s\" is %s:\n%s", text, present ? "missing" : "still there", out);
}

static bool is_marked(const struct cluster *c, unsigned node, unsigned group)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/g%u/diverged", cluster_data_dir(c, node), group);
    return access(path, F_OK) == 0;
}

/* Makes a stale read from the replica of exactly one node. */
static enum kluis_status read_stale(struct cluster *c, struct kluis_client *client, unsigned node,
                                    uint32_t timeout_ms)
{
    Kluis__V1__VaultGetRequest request = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    char name[] = "vault";
    uint8_t packed[64];
    uint8_t *response = NULL;
    size_t len = 0;
    enum kluis_status st;

    request.name = name;
    CHECK_EQ(kluis_read_next(&(struct kluis_read){KLUIS_READ_STALE, WAIT_MS}), KLUIS_OK);
    st = kluis_call(client, "/kluis.v1.Vaults/Get", packed,
                    kluis__v1__vault_get_request__pack(&request, packed), false,
                    cluster_endpoint(c, node), timeout_ms, &response, &len);
    kluis_bytes_free(response, len);
    return st;
}

static void await_other_leader(struct cluster *c, struct kluis_client *client, uint32_t group,
                               int odd)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);
    int leader;

    while ((leader = cluster_leader(c, client, group, WAIT_MS)) == odd &&
           harness_now_us() < until_us) {
        harness_sleep_ms(100);
    }
    CHECK(leader >= 0 && leader != odd);
}

/* The odd replica is named and stops serving, also after a restart. A second difference then has no majority against it,
 * so the other two continue to serve. Replacing the data directory ends the finding. */
TEST(diverged, outvoted_then_disputed_then_repaired)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3, .extra_config = often});
    struct kluis_client *client = cluster_client(c);

    fill(client);
    change(c, 0, 1, "~last", true);
    await_status(c, "differs from the majority: on n1", true);
    CHECK(cluster_log_wait(c, 0, "differs from the majority", WAIT_MS));
    CHECK(is_marked(c, 0, 1) && !is_marked(c, 0, 0));
    await_other_leader(c, client, 1, 0);
    CHECK_EQ(read_stale(c, client, 1, CALL_MS), KLUIS_OK);
    CHECK(read_stale(c, client, 0, 2000) != KLUIS_OK);
    set_secret(client, "written-meanwhile");

    change(c, 1, 1, "0first", true);
    await_status(c, "no majority", true);
    CHECK(!is_marked(c, 1, 1) && !is_marked(c, 2, 1));
    CHECK_EQ(cluster_read(client, "vault", "written-meanwhile"), KLUIS_OK);
    change(c, 1, 1, "0first", false);
    await_status(c, "no majority", false);

    /* With one node down nothing is compared, so this verdict can only come from the disk. */
    cluster_kill(c, 2);
    kl_kv_close(stop_and_open(c, 0, 1));
    cluster_start(c, 0);
    CHECK(cluster_log_wait(c, 0, "differs from the majority", WAIT_MS));
    set_secret(client, "quarantined-node-still-votes");
    cluster_start(c, 2);

    cluster_kill(c, 0);
    cluster_wipe(c, 0);
    cluster_start(c, 0);
    if (cluster_replace(c, client, 0, WAIT_MS) != KLUIS_OK) {
        cluster_explain_failure(c, client);
        fail_msg("n1 could not be replaced");
    }
    await_status(c, "all is well", true);
    CHECK(cluster_digests_agree(c, client, 1, WAIT_MS));
    kluis_close(client);
    cluster_free(c);
}

/* A node whose metadata group has diverged cannot authorize anything, so it gives up every group.
 * The witness takes part in the comparison. The quarantine ends when the replica agrees again. */
TEST(diverged, directory_of_the_home_node)
{
    static const char *const region[] = {"west", "east", "hill"};
    struct cluster_options options = cluster_paired();
    struct kluis_client *client;
    struct cluster *c;

    options.nodes = 3;
    options.region = region;
    options.witnesses = 1u << 2;
    options.extra_config = "verify_interval = 1s\nfailback_after = 1s\n";
    c = cluster_new(&options);
    client = cluster_client(c);
    cluster_make_vault(client, "vault");
    change(c, 0, 0, "~last", true);
    CHECK(cluster_log_wait(c, 0, "differs from the majority and serves no client", WAIT_MS));
    await_other_leader(c, client, 0, 0);
    await_other_leader(c, client, 1, 0);
    set_secret(client, "s");

    change(c, 0, 0, "~last", false);
    CHECK(cluster_log_wait(c, 0, "agrees with the majority again", WAIT_MS));
    CHECK(!is_marked(c, 0, 0));
    await_status(c, "all is well", true);
    kluis_close(client);
    cluster_free(c);
}

/* Equal replicas are never reported, although writes and changes of leader happen during the comparisons. */
TEST(diverged, not_under_load)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3, .extra_config = often});
    struct kluis_client *client = cluster_client(c);

    fill(client);
    for (unsigned node = 0; node < 3; node++) {
        const uint64_t until_us = harness_now_us() + 2500000;

        (void)cluster_transfer(c, client, 1, node, CALL_MS);
        while (harness_now_us() < until_us) {
            set_secret(client, "busy");
            harness_sleep_ms(10);
        }
    }
    for (unsigned node = 0; node < 3; node++) {
        CHECK(!cluster_log_has(c, node, "differ") && !cluster_log_has(c, node, "damaged"));
    }
    kluis_close(client);
    cluster_free(c);
}

/* Flips one byte in a table of the node's versions. The caller frees `tables`, whose first path is that table. */
static void flip_byte(struct cluster *c, unsigned node, glob_t *tables)
{
    char pattern[PATH_MAX];
    struct stat st;
    uint8_t byte = 0;
    int fd;

    (void)snprintf(pattern, sizeof pattern, "%s/g1/state/versions/*.ldb",
                   cluster_data_dir(c, node));
    CHECK_EQ(glob(pattern, 0, NULL, tables), 0);
    fd = open(tables->gl_pathv[0], O_RDWR | O_CLOEXEC);
    CHECK(fd >= 0 && fstat(fd, &st) == 0 && pread(fd, &byte, 1, st.st_size / 2) == 1);
    byte ^= 1;
    CHECK_EQ(pwrite(fd, &byte, 1, st.st_size / 2), 1);
    CHECK_EQ(close(fd), 0);
}

/* One flipped byte in a table that nobody reads is reported, and the only node continues to serve what is intact. */
TEST(diverged, damaged_table)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1, .extra_config = often});
    struct kluis_client *client = cluster_client(c);
    struct kl_kv *kv;
    glob_t tables;

    fill(client);
    kv = stop_and_open(c, 0, 1);
    CHECK_OK(kl_kv_flush(kv));
    kl_kv_close(kv);
    cluster_start(c, 0);
    await_status(c, "all is well", true);

    flip_byte(c, 0, &tables);
    await_status(c, "has a damaged table file", true);
    CHECK(cluster_log_wait(c, 0, tables.gl_pathv[0], WAIT_MS));
    set_secret(client, "new");
    CHECK_EQ(cluster_read(client, "vault", "new"), KLUIS_OK);
    globfree(&tables);
    kluis_close(client);
    cluster_free(c);
}

/* Changes verify_interval from 1s to 1h in the configuration of one node. */
static void verify_rarely(const struct cluster *c, unsigned node)
{
    static char text[16384];
    const int fd = open(cluster_config(c, node), O_RDWR | O_CLOEXEC);
    const ssize_t len = read(fd, text, sizeof text - 1);
    const char *line;

    CHECK(len > 0);
    text[len] = '\0';
    line = strstr(text, often);
    CHECK(line != NULL);
    CHECK_EQ(pwrite(fd, "h", 1, line - text + (off_t)strlen(often) - 2), 1);
    CHECK_EQ(close(fd), 0);
}

/* Two of three nodes have damage that their own check has not found yet. The comparison meets it and stops neither. */
TEST(diverged, comparison_meets_damaged_tables)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3, .extra_config = often});
    struct kluis_client *client = cluster_client(c);
    glob_t tables[3];

    fill(client);
    CHECK(cluster_digests_agree(c, client, 1, WAIT_MS));
    for (unsigned node = 1; node < 3; node++) {
        struct kl_kv *kv = stop_and_open(c, node, 1);

        CHECK_OK(kl_kv_flush(kv));
        kl_kv_close(kv);
        flip_byte(c, node, &tables[node]);
        verify_rarely(c, node);
    }
    cluster_start(c, 1);
    cluster_start(c, 2);
    CHECK(cluster_all_voters(c, client, 1, WAIT_MS));
    for (unsigned tries = 0; cluster_transfer(c, client, 1, 0, CALL_MS) != KLUIS_OK; tries++) {
        CHECK(tries < 5 && cluster_running(c, 1) && cluster_running(c, 2));
        harness_sleep_ms(1000);
    }
    await_status(c, "has a damaged table file", true);
    for (unsigned node = 1; node < 3; node++) {
        CHECK(cluster_running(c, node));
        globfree(&tables[node]);
    }
    set_secret(client, "new");
    kluis_close(client);
    cluster_free(c);
}

/* As the only voter, a quarantined replica would serve no client, and its status would advise to replace the last copy. */
TEST(diverged, recover_refuses_a_quarantined_replica)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3, .extra_config = often});
    struct kluis_client *client = cluster_client(c);
    const char *const words[] = {
        "recover", "--config", cluster_config(c, 0), "--lost", "2,3", "--accept-data-loss", NULL};
    char path[PATH_MAX];

    cluster_make_vault(client, "vault");
    change(c, 0, 1, "~last", true);
    CHECK(cluster_log_wait(c, 0, "differs from the majority", WAIT_MS));
    for (unsigned node = 0; node < 3; node++) {
        cluster_kill(c, node);
    }
    (void)snprintf(path, sizeof path, "%s/g1/diverged", cluster_data_dir(c, 0));
    CHECK_EQ(cluster_run(c, 0, words), 9);
    CHECK(cluster_log_has(c, 0, path));
    CHECK_EQ(unlink(path), 0);
    CHECK_EQ(cluster_run(c, 0, words), 0);
    cluster_start(c, 0);
    set_secret(client, "after-recovery");
    kluis_close(client);
    cluster_free(c);
}
