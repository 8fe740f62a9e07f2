/*
 * Tests that a single node detects a purged secret that has reappeared in its store, and that the
 * steps in the manual remove it.
 */
#include "server/store/kv.h"
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <limits.h>
#include <signal.h>
#include <string.h>

enum { WAIT_MS = 90000 };

static char out[16384];

#define CLI(c, ...) cluster_cli(c, (const char *[]){__VA_ARGS__, NULL}, out, sizeof out)
#define SECRET      "--vault-name", "vault", "--name", "customer"

static struct kl_kv *stop_and_open(struct cluster *c)
{
    struct kl_kv *kv = NULL;
    char dir[PATH_MAX];
    char err[256];

    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    (void)snprintf(dir, sizeof dir, "%s/g1/state", cluster_data_dir(c, 0));
    CHECK_OK(kl_kv_leveldb_open(dir, 1 << 20, &kv, err, sizeof err));
    return kv;
}

static bool save_customer(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    if (memmem(key.ptr, key.len, "customer", strlen("customer")) != NULL) {
        kl_batch_put(arg, key, value);
    }
    return true;
}

static void await_status(struct cluster *c, const char *text)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);

    do {
        if (CLI(c, "cluster", "status", "-o", "table") >= 0 && strstr(out, text) != NULL) {
            return;
        }
        harness_sleep_ms(200);
    } while (harness_now_us() < until_us);
    fail_msg("%s", out);
}

/* A restored vault with a certificate and a deleted secret must not be reported as resurrected. */
static void add_sound_records(struct cluster *c)
{
    static char policy[sizeof out];
    char file[PATH_MAX];

    (void)snprintf(file, sizeof file, "%s/backup", cluster_dir(c));
    CHECK_EQ(CLI(c, "vault", "create", "--name", "sound"), 0);
    CHECK_EQ(CLI(c, "vault", "create", "--name", "copy"), 0);
    CHECK_EQ(CLI(c, "certificate", "get-default-policy"), 0);
    memcpy(policy, out, sizeof policy);
    CHECK_EQ(CLI(c, "certificate", "create", "--vault-name", "sound", "--name", "web", "--policy",
                 policy),
             0);
    for (unsigned i = 0; i < 2; i++) {
        CHECK_EQ(CLI(c, "secret", "set", "--vault-name", "sound", "--name", "db", "--value", "x"),
                 0);
    }
    CHECK_EQ(CLI(c, "secret", "delete", "--vault-name", "sound", "--name", "db"), 0);
    CHECK_EQ(CLI(c, "vault", "backup", "--name", "sound", "--file", file), 0);
    CHECK_EQ(CLI(c, "vault", "restore", "--name", "copy", "--file", file), 0);
}

TEST(resurrected, are_reported_and_can_be_removed)
{
    struct cluster *c = cluster_new(
        &(struct cluster_options){.nodes = 1, .extra_config = "verify_interval = 1s\n"});
    struct kl_batch record;
    struct kl_kv *kv;

    kl_batch_init(&record, 1 << 20);
    add_sound_records(c);
    CHECK_EQ(CLI(c, "vault", "create", "--name", "vault"), 0);
    CHECK_EQ(CLI(c, "secret", "set", SECRET, "--value", "x"), 0);
    kv = stop_and_open(c);
    CHECK_OK(kl_kv_scan(kv, NULL, kl_bytes_str("s"), kl_bytes_str("t"), save_customer, &record));
    CHECK_EQ(record.count, 1);
    kl_kv_close(kv);
    cluster_start(c, 0);
    await_status(c, "all is well");
    CHECK_EQ(CLI(c, "secret", "delete", SECRET), 0);
    CHECK_EQ(CLI(c, "secret", "purge", SECRET), 0);
    kv = stop_and_open(c);
    CHECK_OK(kl_kv_write(kv, &record, true));
    kl_kv_close(kv);
    cluster_start(c, 0);

    await_status(c, "holds purged records that came back");
    CHECK(strstr(out, "all is well") == NULL);
    CHECK(cluster_log_wait(c, 0, "vault=vault kind=secret name=\"customer\"", WAIT_MS));
    CHECK(!cluster_log_has(c, 0, "vault=sound kind=") &&
          !cluster_log_has(c, 0, "vault=copy kind="));
    CHECK(!cluster_log_has(c, 0, "records of purged vaults"));
    CHECK_NE(CLI(c, "secret", "delete", SECRET), 0);
    CHECK(cluster_running(c, 0));

    CHECK_EQ(CLI(c, "secret", "set", SECRET, "--value", "x"), 0);
    CHECK_EQ(CLI(c, "secret", "delete", SECRET), 0);
    CHECK_EQ(CLI(c, "secret", "purge", SECRET), 0);
    CHECK_EQ(CLI(c, "secret", "list", "--vault-name", "vault"), 0);
    await_status(c, "all is well");
    kl_batch_done(&record);
    cluster_free(c);
}
