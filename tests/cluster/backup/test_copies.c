/*
 * Tests that no acknowledged write is lost when an operator puts back old copies of data
 * directories, and that the nodes tell the operator what to do.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

enum {
    VAULT_GROUP = 1,
    SECRETS = 25,
    SEEN = 10,
    CALL_MS = 30000,
    SHORT_MS = 1500,
    SETTLE_MS = 60000,
    RUN_MS = 20000,
    PATH_LEN = 512,
};

static const char is_old[] = "this data directory is an old copy";

struct fixture {
    struct cluster *cluster;
    struct kluis_client *client;
};

static void setup(struct fixture *f)
{
    f->cluster = cluster_new(&(struct cluster_options){.nodes = 3});
    f->client = cluster_client(f->cluster);
    cluster_make_vault(f->client, "kept");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK(cluster_all_voters(f->cluster, f->client, g, SETTLE_MS));
    }
}

static void teardown(struct fixture *f)
{
    kluis_close(f->client);
    cluster_free(f->cluster);
}

static enum kluis_status write_one(struct fixture *f, const char *name, unsigned timeout_ms)
{
    return kluis_secret_set(f->client, "kept", name, name, strlen(name), NULL, timeout_ms, NULL);
}

static void write_secrets(struct fixture *f, const char *prefix)
{
    char name[32];

    for (int i = 0; i < SECRETS; i++) {
        (void)snprintf(name, sizeof name, "%s-%d", prefix, i);
        CHECK_EQ(write_one(f, name, CALL_MS), KLUIS_OK);
    }
}

static void check_secrets(struct fixture *f, const char *prefix)
{
    char name[32];

    for (int i = 0; i < SECRETS; i++) {
        struct kluis_secret *s = NULL;

        (void)snprintf(name, sizeof name, "%s-%d", prefix, i);
        CHECK_EQ(kluis_secret_get(f->client, "kept", name, NULL, CALL_MS, &s), KLUIS_OK);
        CHECK_EQ(s->value_len, strlen(name));
        CHECK_EQ(memcmp(s->value, name, s->value_len), 0);
        kluis_secret_free(s);
    }
}

static void stop(struct fixture *f, unsigned node)
{
    cluster_signal(f->cluster, node, SIGTERM);
    CHECK_EQ(cluster_wait(f->cluster, node, SETTLE_MS), 0);
}

/* Copies a node's data directory to DIR/copyN or, with `back`, restores it from there. */
static void copy(struct fixture *f, unsigned node, bool back)
{
    const char *data = cluster_data_dir(f->cluster, node);
    char kept[PATH_LEN];
    char command[4 * PATH_LEN];

    (void)snprintf(kept, sizeof kept, "%s/copy%u", cluster_dir(f->cluster), node);
    (void)snprintf(command, sizeof command, "rm -rf '%s' && cp -a '%s' '%s'", back ? data : kept,
                   back ? kept : data, back ? data : kept);
    CHECK_EQ(system(command), 0);
}

static bool sees(struct fixture *f, unsigned node, unsigned other)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(f->cluster, f->client, node);
    bool yes = false;

    for (size_t i = 0; s != NULL && i < s->n_nodes; i++) {
        yes = yes || (s->nodes[i]->node_id == other + 1 && s->nodes[i]->connected);
    }
    if (s != NULL) {
        kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    }
    return yes;
}

/* Starts a node and waits until `other` has seen it continuously for a while, because a new node
 * connects and disconnects once. */
static void start_and_join(struct fixture *f, unsigned node, unsigned other)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    unsigned seen = 0;

    cluster_start(f->cluster, node);
    while (seen < SEEN && harness_now_us() < until) {
        seen = sees(f, other, node) ? seen + 1 : 0;
        harness_sleep_ms(20);
    }
    CHECK_EQ(seen, SEEN);
}

/* The layout of the incarnation counter file (server/peers/peers_incarnation.h). */
enum { SLOT = 4096, WRITES_AT = 8, INCARNATION_AT = 16, KNOWN_N_AT = 28, KNOWN_AT = 32 };
enum { KNOWN_LEN = 48, KNOWN_INCARNATION_AT = 16 };

/* Returns the current slot of a data directory's incarnation counter file, in a static buffer. */
static const uint8_t *read_slot(const char *dir)
{
    static uint8_t slots[2 * SLOT];
    char path[2 * PATH_LEN];
    int fd;

    (void)snprintf(path, sizeof path, "%s/lives", dir);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    CHECK_EQ(read(fd, slots, sizeof slots), sizeof slots);
    (void)close(fd);
    return kl_get_be64(slots + WRITES_AT) > kl_get_be64(slots + SLOT + WRITES_AT) ? slots
                                                                                  : slots + SLOT;
}

/* Returns the node's incarnation counter as `other` has stored it, or 0 if it has none. */
static uint64_t remembered(struct fixture *f, unsigned node, unsigned other)
{
    const uint8_t *slot = read_slot(cluster_data_dir(f->cluster, other));

    for (size_t i = 0; i < kl_get_be32(slot + KNOWN_N_AT); i++) {
        const uint8_t *known = slot + KNOWN_AT + i * KNOWN_LEN;

        if (kl_get_be64(known) == node + 1) {
            return kl_get_be64(known + KNOWN_INCARNATION_AT);
        }
    }
    return 0;
}

/* Waits until `other` has stored a higher incarnation counter for the node than its copy has. Nodes
 * advance and store these counters in the background, a few times a second. */
static void await_outdated(struct fixture *f, unsigned node, unsigned other)
{
    const uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    char kept[PATH_LEN];
    uint64_t copied;

    (void)snprintf(kept, sizeof kept, "%s/copy%u", cluster_dir(f->cluster), node);
    copied = kl_get_be64(read_slot(kept) + INCARNATION_AT);
    while (remembered(f, node, other) <= copied) {
        CHECK(harness_now_us() < until);
        harness_sleep_ms(20);
    }
}

/* Readmits a node with an empty data directory, as the error message advises. */
static void take_in_again(struct fixture *f, unsigned node)
{
    if (cluster_running(f->cluster, node)) {
        stop(f, node);
    }
    cluster_wipe(f->cluster, node);
    CHECK_EQ(truncate(cluster_log(f->cluster, node), 0), 0);
    cluster_start(f->cluster, node);
    CHECK(cluster_log_wait(f->cluster, node, "waits to be accepted", SETTLE_MS));
    CHECK_EQ(cluster_replace(f->cluster, f->client, node, SETTLE_MS), KLUIS_OK);
}

static void check_whole(struct fixture *f)
{
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK(cluster_all_voters(f->cluster, f->client, g, SETTLE_MS));
        CHECK(cluster_digests_agree(f->cluster, f->client, g, SETTLE_MS));
    }
}

/* Node 3 is rolled back to before the writes that it and node 1 acknowledged while node 2 was down.
 * Then node 1 fails. The old copy and node 2 must not continue without those writes. */
TEST(copies, of_a_stopped_node)
{
    struct fixture f;

    setup(&f);
    write_secrets(&f, "before");
    stop(&f, 2);
    copy(&f, 2, false);
    start_and_join(&f, 2, 1);
    await_outdated(&f, 2, 1);
    cluster_kill(f.cluster, 1);
    write_secrets(&f, "kept"); /* acknowledged by nodes 1 and 3 */
    stop(&f, 2);
    copy(&f, 2, true);
    cluster_kill(f.cluster, 0);

    cluster_start(f.cluster, 2);
    cluster_start(f.cluster, 1);
    CHECK(cluster_log_wait(f.cluster, 2, is_old, SETTLE_MS));
    CHECK(cluster_log_has(f.cluster, 2, "kluis cluster replace-node --node-id 3"));
    CHECK_NE(write_one(&f, "lost", SHORT_MS), KLUIS_OK);
    cluster_start(f.cluster, 0);
    check_secrets(&f, "before");
    check_secrets(&f, "kept");
    write_secrets(&f, "later");
    /* The node answers queries, but does not take part in Raft. */
    CHECK(cluster_running(f.cluster, 2));
    take_in_again(&f, 2);
    check_whole(&f);
    cluster_kill(f.cluster, 0);
    check_secrets(&f, "kept");
    check_secrets(&f, "later");
    teardown(&f);
}

/* A stale copy is also detected if it is a machine snapshot of a running node, which then ran on
 * for only a few writes. */
TEST(copies, of_a_running_node)
{
    struct fixture f;

    setup(&f);
    write_secrets(&f, "before");
    cluster_signal(f.cluster, 2, SIGSTOP);
    copy(&f, 2, false);
    cluster_signal(f.cluster, 2, SIGCONT);
    write_secrets(&f, "kept");
    await_outdated(&f, 2, 0);
    cluster_kill(f.cluster, 2);
    copy(&f, 2, true);
    cluster_start(f.cluster, 2);
    CHECK(cluster_log_wait(f.cluster, 2, is_old, SETTLE_MS));
    check_secrets(&f, "kept");
    write_secrets(&f, "later");
    take_in_again(&f, 2);
    check_whole(&f);
    check_secrets(&f, "later");
    teardown(&f);
}

/* Waits until the node has recorded that its data directory is stale
 * (server/peers/peers_incarnation.h). */
static bool counts_again(struct fixture *f, unsigned node)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;

    while (harness_now_us() < until) {
        if (kl_get_be64(read_slot(cluster_data_dir(f->cluster, node)) + INCARNATION_AT) == 1) {
            return true;
        }
        harness_sleep_ms(20);
    }
    return false;
}

static bool leads(struct fixture *f, unsigned node)
{
    return cluster_leader(f->cluster, f->client, VAULT_GROUP, SETTLE_MS) == (int)node;
}

/* A copy from just before a node failed has the same incarnation counter as the original, but lacks
 * the last acknowledged writes. The leader reports this, and the node stays out of the cluster even
 * after that leader is gone. */
TEST(copies, of_the_last_moment)
{
    static const char line[] = "a node that lacks log entries it had acknowledged";
    char command[4 * PATH_LEN];
    char incarnations[PATH_LEN];
    struct fixture f;

    setup(&f);
    write_secrets(&f, "before");
    CHECK_EQ(cluster_transfer(f.cluster, f.client, VAULT_GROUP, 0, SETTLE_MS), KLUIS_OK);
    CHECK_EQ(cluster_transfer(f.cluster, f.client, 0, 0, SETTLE_MS), KLUIS_OK);
    cluster_signal(f.cluster, 2, SIGSTOP);
    copy(&f, 2, false);
    cluster_signal(f.cluster, 2, SIGCONT);
    write_secrets(&f, "kept");
    CHECK(cluster_digests_agree(f.cluster, f.client, VAULT_GROUP, SETTLE_MS));
    cluster_kill(f.cluster, 2);
    /* Keep the newest incarnation counter file, so that the counter does not reveal the stale
     * copy. */
    (void)snprintf(incarnations, sizeof incarnations, "%s/lives", cluster_dir(f.cluster));
    (void)snprintf(command, sizeof command, "cp -a '%s/lives' '%s'", cluster_data_dir(f.cluster, 2),
                   incarnations);
    CHECK_EQ(system(command), 0);
    copy(&f, 2, true);
    (void)snprintf(command, sizeof command, "cp -a '%s' '%s/lives'", incarnations,
                   cluster_data_dir(f.cluster, 2));
    CHECK_EQ(system(command), 0);
    CHECK(leads(&f, 0));

    cluster_start(f.cluster, 2);
    CHECK(cluster_log_wait(f.cluster, 2, is_old, SETTLE_MS));
    CHECK(cluster_log_has(f.cluster, 0, line));
    CHECK(!cluster_log_has(f.cluster, 1, line));
    write_secrets(&f, "later");
    check_secrets(&f, "kept");

    CHECK(counts_again(&f, 2));
    cluster_kill(f.cluster, 2);
    cluster_kill(f.cluster, 0);
    CHECK_EQ(truncate(cluster_log(f.cluster, 2), 0), 0);
    cluster_start(f.cluster, 2); /* If undetected, it could form a majority with node 2. */
    CHECK(cluster_log_wait(f.cluster, 2, is_old, SETTLE_MS));
    CHECK_NE(write_one(&f, "lost", SHORT_MS), KLUIS_OK);
    cluster_start(f.cluster, 0);
    write_secrets(&f, "again");
    take_in_again(&f, 2);
    check_whole(&f);
    check_secrets(&f, "later");
    teardown(&f);
}

/* A node that is repeatedly killed and restarted with its own data is never mistaken for a stale
 * copy. */
TEST(copies, restarts_are_none)
{
    struct fixture f;

    setup(&f);
    for (unsigned round = 0; round < 6; round++) {
        unsigned node = round % 3;

        write_secrets(&f, "again");
        cluster_kill(f.cluster, node);
        start_and_join(&f, node, (node + 1) % 3);
    }
    for (unsigned node = 0; node < 3; node++) {
        stop(&f, node);
    }
    for (unsigned node = 0; node < 3; node++) {
        cluster_start(f.cluster, node);
    }
    check_secrets(&f, "again");
    for (unsigned node = 0; node < 3; node++) {
        CHECK(!cluster_log_has(f.cluster, node, is_old));
    }
    check_whole(&f);
    teardown(&f);
}

static void report(struct fixture *f, unsigned node, char path[PATH_LEN])
{
    (void)snprintf(path, PATH_LEN, "%s/n%u.report", cluster_dir(f->cluster), node + 1);
    CHECK_EQ(cluster_run_to(f->cluster, path,
                            (const char *[]){"recover", "--config",
                                             cluster_config(f->cluster, node), "--report", NULL},
                            RUN_MS),
             0);
}

static void check_recover(struct fixture *f, unsigned node, const char *const *more,
                          const char *text)
{
    const char *words[8] = {"recover", "--config", cluster_config(f->cluster, node)};

    for (size_t i = 0; i < 4 && more[i] != NULL; i++) {
        words[3 + i] = more[i];
    }
    CHECK_EQ(cluster_run(f->cluster, node, words), 0);
    CHECK(cluster_log_has(f->cluster, node, text));
}

/* All three nodes are restored from copies made at different times. They report the mismatch,
 * `kluisd recover` names the most advanced node, and the cluster continues from that node. */
TEST(copies, all_of_one_night)
{
    char reports[2 * PATH_LEN + 2];
    char first[PATH_LEN];
    char second[PATH_LEN];
    struct fixture f;

    setup(&f);
    write_secrets(&f, "evening");
    for (unsigned node = 0; node < 3; node++) {
        stop(&f, node);
        copy(&f, node, false);
        start_and_join(&f, node, (node + 1) % 3);
        write_secrets(&f, "night");
    }
    write_secrets(&f, "morning");
    for (unsigned node = 0; node < 3; node++) {
        stop(&f, node);
        copy(&f, node, true);
    }
    for (unsigned node = 0; node < 3; node++) {
        cluster_start(f.cluster, node);
    }
    CHECK(cluster_log_wait(f.cluster, 0, is_old, SETTLE_MS));
    CHECK(cluster_log_wait(f.cluster, 1, is_old, SETTLE_MS));
    CHECK(cluster_log_has(f.cluster, 0, "kluisd recover"));
    CHECK(!cluster_log_has(f.cluster, 2, is_old));
    CHECK_NE(write_one(&f, "lost", SHORT_MS), KLUIS_OK);

    for (unsigned node = 0; node < 3; node++) {
        cluster_kill(f.cluster, node); /* There is no leader, so no handover is needed. */
    }
    report(&f, 1, first);
    report(&f, 2, second);
    (void)snprintf(reports, sizeof reports, "%s,%s", first, second);
    check_recover(&f, 0, (const char *[]){"--reports", reports, NULL}, "continue with node 3");
    check_recover(&f, 2, (const char *[]){"--lost", "1,2", "--accept-data-loss", NULL}, "done");
    cluster_start(f.cluster, 2);
    check_secrets(&f, "evening");
    write_secrets(&f, "later");
    take_in_again(&f, 0);
    take_in_again(&f, 1);
    check_whole(&f);
    cluster_kill(f.cluster, 2);
    check_secrets(&f, "evening");
    check_secrets(&f, "later");
    teardown(&f);
}
