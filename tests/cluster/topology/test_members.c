/*
 * Tests adding, draining and removing nodes with the kluis command while the cluster serves a
 * workload whose results are checked.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/workload.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    VAULT_GROUP = 1,
    WITNESS = 4, /* of cluster_paired() */
    EXIT_CLI_CONFLICT = 4,
    EXIT_CLI_UNAVAILABLE = 6,
    EXIT_CLI_BAD_INPUT = 7,
    EXIT_DUPLICATE = 8,
    LEADER_MS = 20000,
    SETTLE_MS = 60000,
    CALL_MS = 30000,
    WORDS_MAX = 24,
    PATH_LEN = 512,
};

struct fixture {
    struct cluster *cluster;
    struct kluis_client *client;
    struct workload *load;
    char out[PATH_LEN];
};

static void setup(struct fixture *f, const struct cluster_options *options)
{
    f->cluster = cluster_new(options);
    f->client = cluster_client(f->cluster);
    (void)snprintf(f->out, sizeof f->out, "%s/kluis.out", cluster_dir(f->cluster));
    cluster_make_vault(f->client, "load");
    f->load = workload_start(&(struct workload_options){.client = f->client,
                                                        .vault = "load",
                                                        .threads = 4,
                                                        .names = 8,
                                                        .round_ms = 1000,
                                                        .timeout_ms = CALL_MS,
                                                        .seed = test_seed()});
}

/* Checks that no call failed and that the history is linearizable, and frees the fixture. */
static void teardown(struct fixture *f)
{
    struct workload_result r;

    workload_stop(f->load, NULL, &r);
    if (r.failed != 0 || !r.linearizable) {
        print_error("failed %llu (%s), %s\n", (unsigned long long)r.failed, r.first_failure,
                    r.violation);
    }
    CHECK_EQ(r.failed, 0);
    CHECK_EQ(r.unknown, 0);
    CHECK(r.linearizable);
    CHECK(r.writes_acknowledged != 0);
    kluis_close(f->client);
    cluster_free(f->cluster);
}

static void exec_kluis(struct fixture *f, const char *const *words)
{
    char token[PATH_LEN];
    char program[PATH_LEN];
    char self[PATH_LEN / 2];
    const char *argv[WORDS_MAX] = {program, "cluster"};
    char *out[WORDS_MAX];
    ssize_t len = readlink("/proc/self/exe", self, sizeof self - 1);
    size_t n = 2;
    int fd = open(f->out, O_WRONLY | O_CREAT | O_TRUNC, 0600);

    self[len < 0 ? 0 : len] = 0;
    *strrchr(self, '/') = 0;
    (void)snprintf(program, sizeof program, "%s/../../client/cli/kluis", self);
    (void)snprintf(token, sizeof token, "%s/token", cluster_dir(f->cluster));
    for (size_t i = 0; words[i] != NULL && n < WORDS_MAX - 7; i++) {
        argv[n++] = words[i];
    }
    argv[n++] = "--endpoint";
    argv[n++] = cluster_endpoint(f->cluster, 0);
    argv[n++] = "--ca-file";
    argv[n++] = cluster_ca(f->cluster);
    argv[n++] = "--token-file";
    argv[n++] = token;
    argv[n] = NULL;
    memcpy(out, argv, sizeof out);
    (void)dup2(fd, STDOUT_FILENO);
    (void)dup2(fd, STDERR_FILENO);
    (void)execv(program, out);
    _exit(127);
}

static bool said(const struct fixture *f, const char *text)
{
    char line[4096];
    bool found = text[0] == 0;
    FILE *in = fopen(f->out, "r");

    while (in != NULL && !found && fgets(line, sizeof line, in) != NULL) {
        found = strstr(line, text) != NULL;
    }
    if (in != NULL) {
        (void)fclose(in);
    }
    return found;
}

static bool says(const struct fixture *f, const char *text)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;

    while (!said(f, text) && harness_now_us() < until) {
        harness_sleep_ms(20);
    }
    return said(f, text);
}

/* Starts `kluis cluster WORDS...` in the background. */
static pid_t start_kluis(struct fixture *f, const char *const *words)
{
    pid_t pid = fork();

    if (pid == 0) {
        exec_kluis(f, words);
    }
    return pid;
}

/* Waits for the command, and checks its exit code and that its output contains `text`. */
static void end_kluis(struct fixture *f, pid_t pid, int code, const char *text)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    int status = 0;
    pid_t done = 0;

    while ((done = waitpid(pid, &status, WNOHANG)) == 0 && harness_now_us() < until) {
        harness_sleep_ms(20);
    }
    if (done == 0) {
        (void)kill(pid, SIGKILL);
        (void)waitpid(pid, &status, 0);
        fail_msg("kluis does not end, see %s", f->out);
    }
    if (!WIFEXITED(status) || WEXITSTATUS(status) != code || !said(f, text)) {
        print_error("status %d, wanted %d and '%s', see %s\n", status, code, text, f->out);
    }
    CHECK(WIFEXITED(status));
    CHECK_EQ(WEXITSTATUS(status), code);
    CHECK(said(f, text));
}

static void check_kluis(struct fixture *f, const char *const *words, int code, const char *text)
{
    end_kluis(f, start_kluis(f, words), code, text);
}

static pid_t start_add(struct fixture *f, unsigned node, const char *region, const char *more)
{
    char id[16];
    char name[16];

    (void)snprintf(id, sizeof id, "%u", node + 1);
    (void)snprintf(name, sizeof name, "n%u", node + 1);
    return start_kluis(f, (const char *[]){"add-node", "--node-id", id, "--name", name, "--region",
                                           region, "--client-address",
                                           cluster_endpoint(f->cluster, node), "--peer-address",
                                           cluster_peer_address(f->cluster, node), more, NULL});
}

static void check_add(struct fixture *f, unsigned node, const char *region, const char *more,
                      int code, const char *text)
{
    end_kluis(f, start_add(f, node, region, more), code, text);
}

/* A member as the group's leader reports it. Both fields are empty for a non-member. */
struct member {
    char role[16];
    char address[48];
};

static struct member member_in(struct fixture *f, uint32_t group, uint64_t node_id)
{
    struct member m = {"", ""};
    int leader = cluster_leader(f->cluster, f->client, group, LEADER_MS);
    Kluis__V1__ClusterStatusResponse *s = NULL;

    CHECK(leader >= 0);
    s = cluster_status(f->cluster, f->client, (unsigned)leader);
    CHECK(s != NULL);
    for (size_t g = 0; s != NULL && g < s->n_groups; g++) {
        for (size_t i = 0; s->groups[g]->group == group && i < s->groups[g]->n_members; i++) {
            const Kluis__V1__GroupStatus__Member *listed = s->groups[g]->members[i];

            if (listed->node_id == node_id) {
                (void)snprintf(m.role, sizeof m.role, "%s", listed->role);
                (void)snprintf(m.address, sizeof m.address, "%s", listed->address);
            }
        }
    }
    kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    return m;
}

/* Returns true if the node sees all n nodes as connected. */
static bool sees(struct fixture *f, unsigned node, size_t n)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    size_t connected = 0;

    while (connected < n && harness_now_us() < until) {
        Kluis__V1__ClusterStatusResponse *s = cluster_status(f->cluster, f->client, node);

        connected = 0;
        for (size_t i = 0; s != NULL && i < s->n_nodes; i++) {
            connected += s->nodes[i]->connected ? 1 : 0;
        }
        if (s != NULL) {
            kluis__v1__cluster_status_response__free_unpacked(s, NULL);
        }
        harness_sleep_ms(50);
    }
    return connected == n;
}

/* A fourth node joins as a standby, is promoted and becomes the leader. The others still know it
 * after restarting with configurations that omit it. One of the first three is then removed
 * permanently, and the cluster continues. */
TEST(members, grow_and_shrink)
{
    const struct cluster_options options = {.nodes = 3};
    struct fixture f;
    unsigned fresh;
    pid_t adding;

    setup(&f, &options);
    CHECK(workload_progress(f.load, 50));
    fresh = cluster_grow(f.cluster, &options);
    check_add(&f, fresh, "nowhere", NULL, EXIT_CLI_BAD_INPUT, "region");
    check_add(&f, fresh, "west", "--witness", EXIT_CLI_BAD_INPUT, "home of vaults");
    check_add(&f, 1, "west", NULL, EXIT_CLI_CONFLICT, "node_id");
    adding = start_add(&f, fresh, "west", "--standby");
    CHECK(says(&f, "n4 is not connected: start kluisd there"));
    cluster_start(f.cluster, fresh);
    end_kluis(&f, adding, 0, "standby");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_STR(member_in(&f, g, fresh + 1).role, "standby");
    }
    check_kluis(&f, (const char *[]){"promote", "--node-id", "4", NULL}, 0, "voter");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_STR(member_in(&f, g, fresh + 1).role, "voter");
        CHECK_EQ(cluster_transfer(f.cluster, f.client, g, fresh, LEADER_MS), KLUIS_OK);
    }
    CHECK(workload_progress(f.load, 50));
    for (unsigned i = 0; i < fresh; i++) {
        cluster_signal(f.cluster, i, SIGTERM);
        CHECK_EQ(cluster_wait(f.cluster, i, SETTLE_MS), 0);
        cluster_start(f.cluster, i);
        CHECK(sees(&f, i, 4));
        CHECK(workload_progress(f.load, 50));
    }
    CHECK(cluster_running(f.cluster, fresh));
    check_kluis(&f, (const char *[]){"remove-node", "--node-id", "9", NULL}, 3, "node_id");
    check_kluis(&f, (const char *[]){"remove-node", "--node-id", "2", NULL}, 0, "GROUP");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_STR(member_in(&f, g, 2).role, "");
    }
    check_kluis(&f, (const char *[]){"promote", "--node-id", "2", NULL}, 3, "the node was removed");
    /* The node exits when it learns of its removal. */
    CHECK_EQ(cluster_wait(f.cluster, 1, SETTLE_MS), EXIT_DUPLICATE);
    cluster_start(f.cluster, 1);
    /* It exits again after a restart. */
    CHECK_EQ(cluster_wait(f.cluster, 1, SETTLE_MS), EXIT_DUPLICATE);
    CHECK(workload_progress(f.load, 50));
    teardown(&f);
}

/* When replace-node returns, every group has the new data directory as a voter instead of the old
 * one. The digest command then covers all nodes, and reports any that is down. */
TEST(members, replace)
{
    const struct cluster_options options = {.nodes = 3};
    struct fixture f;
    pid_t replacing;

    setup(&f, &options);
    CHECK(workload_progress(f.load, 50));
    cluster_kill(f.cluster, 2);
    cluster_wipe(f.cluster, 2);
    check_kluis(&f, (const char *[]){"replace-node", "--node-id", "9", NULL}, 3,
                "no node with this id");
    check_kluis(&f, (const char *[]){"replace-node", "--node-id", "3", "--no-wait", NULL}, 3,
                "--join");
    replacing = start_kluis(&f, (const char *[]){"replace-node", "--node-id", "3", NULL});
    CHECK(says(&f, "n3 has not connected with a new data directory yet: start kluisd there"));
    cluster_start(f.cluster, 2);
    end_kluis(&f, replacing, 0, "voter");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_STR(member_in(&f, g, 3).address, "3.1");
        CHECK_STR(member_in(&f, g, 3).role, "voter");
    }
    check_kluis(&f, (const char *[]){"digest", NULL}, 0, cluster_endpoint(f.cluster, 2));
    cluster_kill(f.cluster, 2);
    check_kluis(&f, (const char *[]){"digest", NULL}, EXIT_CLI_UNAVAILABLE, "UNAVAILABLE");
    cluster_start(f.cluster, 2);
    CHECK(workload_progress(f.load, 50));
    teardown(&f);
}

/* Removing the leader of all groups transfers leadership first, so no call fails. A removal that
 * would leave no majority is refused. */
TEST(members, remove_the_leader)
{
    const struct cluster_options options = {.nodes = 3};
    struct fixture f;

    setup(&f, &options);
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_EQ(cluster_transfer(f.cluster, f.client, g, 2, LEADER_MS), KLUIS_OK);
    }
    CHECK(workload_progress(f.load, 50));
    check_kluis(&f, (const char *[]){"remove-node", "--node-id", "3", NULL}, 0, "GROUP");
    CHECK_EQ(cluster_wait(f.cluster, 2, SETTLE_MS), EXIT_DUPLICATE);
    CHECK(workload_progress(f.load, 50));
    teardown(&f);
}

/* With one of three nodes down, no other node can be removed, and the last node that can lead
 * cannot be drained. */
TEST(members, refusals)
{
    const struct cluster_options options = {.nodes = 3};
    struct fixture f;

    setup(&f, &options);
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_EQ(cluster_transfer(f.cluster, f.client, g, 0, LEADER_MS), KLUIS_OK);
    }
    cluster_kill(f.cluster, 2);
    CHECK(cluster_log_wait(f.cluster, 0, "peer lost node=3", SETTLE_MS));
    check_kluis(&f, (const char *[]){"remove-node", "--node-id", "2", NULL}, EXIT_CLI_CONFLICT,
                "group 0 would keep 2 voters, of which 1");
    check_kluis(&f, (const char *[]){"drain-node", "--node-id", "2", NULL}, 0, "GROUP");
    check_kluis(&f, (const char *[]){"drain-node", "--node-id", "1", NULL}, EXIT_CLI_CONFLICT,
                "no other node that can lead it");
    check_kluis(&f, (const char *[]){"drain-region", "--region", "west", NULL}, EXIT_CLI_CONFLICT,
                "no other node that can lead it");
    teardown(&f);
}

struct drain {
    struct kluis_client *client;
    Kluis__V1__ClusterDrainRequest request;
    enum kluis_status status;
    pthread_t thread;
};

static enum kluis_status send_change(struct kluis_client *client, const char *method,
                                     const ProtobufCMessage *request)
{
    uint8_t packed[64];
    uint8_t *response = NULL;
    size_t len = protobuf_c_message_pack(request, packed);
    const enum kluis_status st =
        kluis_call(client, method, packed, len, true, NULL, CALL_MS, &response, &len);

    if (st == KLUIS_OK) {
        kluis_bytes_free(response, len);
    }
    return st;
}

static void *send_drain(void *arg)
{
    struct drain *d = arg;

    d->status = send_change(d->client, "/kluis.v1.Cluster/Drain", &d->request.base);
    return NULL;
}

/* Asks to drain each of three nodes, checks that exactly one request is refused, and undoes the
 * drains. */
static void drain_every_node(struct kluis_client *client, bool together)
{
    struct drain drains[3];
    unsigned refused = 0;

    for (unsigned i = 0; i < 3; i++) {
        drains[i] =
            (struct drain){.client = client, .request = KLUIS__V1__CLUSTER_DRAIN_REQUEST__INIT};
        drains[i].request.node_id = i + 1;
        if (together) {
            CHECK_EQ(pthread_create(&drains[i].thread, NULL, send_drain, &drains[i]), 0);
        } else {
            (void)send_drain(&drains[i]);
        }
    }
    for (unsigned i = 0; together && i < 3; i++) {
        CHECK_EQ(pthread_join(drains[i].thread, NULL), 0);
    }
    for (unsigned i = 0; i < 3; i++) {
        CHECK(drains[i].status == KLUIS_OK || drains[i].status == KLUIS_QUORUM);
        refused += drains[i].status == KLUIS_QUORUM;
        drains[i].request.undrain = true;
        (void)send_drain(&drains[i]);
        CHECK_EQ(drains[i].status, KLUIS_OK);
    }
    CHECK_EQ(refused, 1);
}

static void check_one_node_stays_undrained(bool together)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);

    for (unsigned round = 0; round < 4; round++) {
        drain_every_node(client, together);
    }
    kluis_close(client);
    cluster_free(c);
}

/* The check of a drain includes the drain that was acknowledged a moment earlier. */
TEST(members, drains_in_quick_succession)
{
    check_one_node_stays_undrained(false);
}

/* The check of a drain includes the drains that other callers request at the same time. */
TEST(members, drains_at_the_same_time)
{
    check_one_node_stays_undrained(true);
}

/* Sends a request that makes the only node of the east leave. The only node of the west must then
 * stay, because the witness cannot serve. */
static void check_the_west_stays(const char *method, const ProtobufCMessage *request)
{
    static const char *const region[] = {"west", "east", "hill"};
    Kluis__V1__ClusterRemoveNodeRequest west = KLUIS__V1__CLUSTER_REMOVE_NODE_REQUEST__INIT;
    struct cluster_options options = cluster_paired();
    struct kluis_client *client;
    struct cluster *c;

    options.nodes = 3;
    options.region = region;
    options.witnesses = 1u << 2;
    c = cluster_new(&options);
    client = cluster_client(c);
    CHECK_EQ(cluster_transfer(c, client, 0, 0, LEADER_MS), KLUIS_OK);
    CHECK_EQ(send_change(client, method, request), KLUIS_OK);
    west.node_id = 1;
    CHECK_EQ(send_change(client, "/kluis.v1.Cluster/RemoveNode", &west.base), KLUIS_QUORUM);
    kluis_close(client);
    cluster_free(c);
}

TEST(members, removals_in_quick_succession)
{
    Kluis__V1__ClusterRemoveNodeRequest east = KLUIS__V1__CLUSTER_REMOVE_NODE_REQUEST__INIT;

    east.node_id = 2;
    check_the_west_stays("/kluis.v1.Cluster/RemoveNode", &east.base);
}

TEST(members, removal_while_a_region_is_removed)
{
    Kluis__V1__RegionChangeRequest east = KLUIS__V1__REGION_CHANGE_REQUEST__INIT;

    east.action = (char[]){"remove"};
    east.name = (char[]){"east"};
    check_the_west_stays("/kluis.v1.Regions/Change", &east.base);
}

/* The metadata group does not know the node yet, so the command must wait instead of reporting an
 * unknown node. */
TEST(members, not_joined_yet)
{
    const char *drain[] = {"drain-node", "--node-id", "3", "--timeout", "3", NULL};
    struct fixture f = {.cluster =
                            cluster_new(&(struct cluster_options){.nodes = 3, .only_files = true})};
    pid_t waiting;

    (void)snprintf(f.out, sizeof f.out, "%s/kluis.out", cluster_dir(f.cluster));
    cluster_start(f.cluster, 0);
    cluster_start(f.cluster, 1);
    CHECK(cluster_log_wait(f.cluster, 0, "seal unsealed", SETTLE_MS));
    check_kluis(&f, drain, EXIT_CLI_UNAVAILABLE, "node 3 has not joined yet");
    drain[4] = "50";
    waiting = start_kluis(&f, drain);
    cluster_start(f.cluster, 2);
    end_kluis(&f, waiting, 0, "GROUP");
    cluster_free(f.cluster);
}

/* Draining the leader of all groups moves its leadership without a failed call, and the node can
 * lead again once the drain is undone. */
TEST(members, drain_node)
{
    const struct cluster_options options = {.nodes = 3};
    struct fixture f;

    setup(&f, &options);
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_EQ(cluster_transfer(f.cluster, f.client, g, 1, LEADER_MS), KLUIS_OK);
    }
    CHECK(workload_progress(f.load, 100));
    check_kluis(&f, (const char *[]){"drain-node", "--node-id", "2", NULL}, 0, "GROUP");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_NE(cluster_leader(f.cluster, f.client, g, LEADER_MS), 1);
    }
    CHECK(workload_progress(f.load, 100));
    check_kluis(&f, (const char *[]){"undrain-node", "--node-id", "2", NULL}, 0, "");
    CHECK(workload_progress(f.load, 100));
    teardown(&f);
}

/* Draining a region moves all its leadership to the paired region, as in a planned failover. */
TEST(members, drain_region)
{
    const struct cluster_options options = cluster_paired();
    struct fixture f;
    int leader;

    setup(&f, &options);
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        CHECK_EQ(cluster_transfer(f.cluster, f.client, g, 0, LEADER_MS), KLUIS_OK);
    }
    CHECK(workload_progress(f.load, 100));
    check_kluis(&f, (const char *[]){"drain-region", "--region", "west", NULL}, 0, "GROUP");
    for (uint32_t g = 0; g <= VAULT_GROUP; g++) {
        const uint64_t until = harness_now_us() + LEADER_MS * 1000ULL;

        /* If the east is slow to answer, leadership gets there by way of the witness. */
        while ((leader = cluster_leader(f.cluster, f.client, g, LEADER_MS)) == WITNESS &&
               harness_now_us() < until) {
            harness_sleep_ms(50);
        }
        CHECK(leader == 2 || leader == 3);
    }
    CHECK(workload_progress(f.load, 100));
    check_kluis(&f, (const char *[]){"undrain-region", "--region", "west", NULL}, 0, "");
    teardown(&f);
}
