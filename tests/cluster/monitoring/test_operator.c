/*
 * Tests the messages that an operator sees during faults. Each must name the affected object and
 * the next step.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    PATH_LEN = 512,
    OUT_LEN = 16384,
    WAIT_MS = 30000,
    SETTLE_MS = 60000,
    CALL_MS = 30000,
    REPLACE_TRIES = 4,
    EXIT_CONFIG = 3,
    EXIT_DATA_DIR = 4,
    EXIT_DUPLICATE = 8,
    EXIT_CLI_DENIED = 5,
    EXIT_CLI_UNAVAILABLE = 6,
};

static void shell(const char *command)
{
    CHECK_EQ(system(command), 0);
}

/* Runs kluisd for a node with an optional extra argument, and checks its exit code and that it logs
 * `text`. Clears the log first. */
static void check_kluisd(struct cluster *c, unsigned node, const char *word, int code,
                         const char *text)
{
    const char *config = cluster_config(c, node);

    CHECK_EQ(truncate(cluster_log(c, node), 0), 0);
    CHECK_EQ(cluster_run(c, node,
                         word == NULL ? (const char *[]){"--config", config, NULL}
                                      : (const char *[]){word, "--config", config, NULL}),
             code);
    CHECK(cluster_log_has(c, node, text));
}

/* Runs `kluis WORDS...` with this node as the only endpoint, and checks its exit code and
 * output. */
static void check_kluis(struct cluster *c, unsigned node, const char *const *words, int code,
                        const char *text, char out[OUT_LEN])
{
    const char *all[16];
    size_t n = 0;
    int got;

    while (words[n] != NULL) {
        all[n] = words[n];
        n++;
    }
    all[n++] = "--endpoint";
    all[n++] = cluster_endpoint(c, node);
    all[n] = NULL;
    got = cluster_cli(c, all, out, OUT_LEN);
    if (got != code || strstr(out, text) == NULL) {
        print_error("exit code %d, wanted %d and '%s':\n%s\n", got, code, text, out);
    }
    CHECK_EQ(got, code);
    CHECK(strstr(out, text) != NULL);
}

/* ---- a lost disk ---- */

/* Returns true once the cluster has recorded the node's data directory. Until then it would accept
 * any directory as the first. */
static bool is_registered(struct cluster *c, struct kluis_client *client, unsigned node)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(c, client, 0);
    bool yes = s != NULL && s->nodes[node]->member_address[0] != '\0';

    if (s != NULL) {
        kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    }
    return yes;
}

static void lose_disk(struct cluster *c, struct kluis_client *client, unsigned node)
{
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    char command[2 * PATH_LEN];

    while (!is_registered(c, client, node) && harness_now_us() < until) {
        harness_sleep_ms(50);
    }
    CHECK(is_registered(c, client, node));
    cluster_kill(c, node);
    (void)snprintf(command, sizeof command, "rm -r '%s'", cluster_data_dir(c, node));
    shell(command);
    CHECK(cluster_leader(c, client, 0, SETTLE_MS) >= 0); /* This node may have been the leader. */
}

/* Follows the messages from a lost disk to a healthy node, including the mistake of running --init.
 * All commands run on that node and know only its address. */
TEST(operator, lost_disk)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    char command[2 * PATH_LEN];
    char out[OUT_LEN];

    cluster_make_vault(client, "kept");
    /* Make the node that will be lost the leader. */
    CHECK_EQ(cluster_transfer(c, client, 0, 2, SETTLE_MS), KLUIS_OK);
    lose_disk(c, client, 2);
    check_kluisd(c, 2, NULL, EXIT_DATA_DIR, "kluisd --join for a new node or a lost disk");
    check_kluisd(c, 2, "--init", 0, "lost disk in a running cluster, use --join");
    check_kluisd(c, 2, NULL, EXIT_DUPLICATE, "move data_dir away, run kluisd --join --config FILE");
    check_kluisd(c, 2, "--join", EXIT_DATA_DIR, "move it away first");
    (void)snprintf(command, sizeof command, "mv '%s' '%s.away'", cluster_data_dir(c, 2),
                   cluster_data_dir(c, 2));
    shell(command);
    check_kluisd(c, 2, "--join", 0, "kluis cluster replace-node (a lost disk)");
    cluster_start(c, 2);
    CHECK(cluster_log_wait(c, 2, "kluis cluster replace-node --node-id 3", SETTLE_MS));

    check_kluis(c, 2, (const char *[]){"cluster", "status", "--query", "groups[0].role", NULL}, 0,
                "leader", out);
    check_kluis(c, 2, (const char *[]){"cluster", "replace-node", "--node-id", "3", NULL}, 0,
                "voter", out);
    CHECK(strstr(out, "is not connected") == NULL); /* The node is running. */
    CHECK(cluster_all_voters(c, client, 0, SETTLE_MS));
    CHECK(cluster_all_voters(c, client, 1, SETTLE_MS));
    CHECK(cluster_digests_agree(c, client, 1, SETTLE_MS));
    kluis_close(client);
    cluster_free(c);
}

struct replacement {
    struct cluster *c;
    struct kluis_client *client;
    enum kluis_status status;
};

static void *replace_last(void *arg)
{
    struct replacement *r = arg;

    r->status = cluster_replace(r->c, r->client, 2, SETTLE_MS / REPLACE_TRIES);
    return NULL;
}

/* Repeats the --init mistake while an operator readmits the node. The node still exits, and its
 * next start is that of a full member. */
TEST(operator, init_and_replace)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    struct replacement replacement = {c, client, KLUIS_OK};
    pthread_t thread;

    cluster_make_vault(client, "kept");
    lose_disk(c, client, 2);
    check_kluisd(c, 2, "--init", 0, "lost disk in a running cluster, use --join");
    /* Request the replacement before the node starts, because the node soon exits. It must start
     * again if the leader refused it between two requests. */
    for (unsigned tries = 1;; tries++) {
        CHECK_EQ(pthread_create(&thread, NULL, replace_last, &replacement), 0);
        cluster_start(c, 2);
        CHECK_EQ(pthread_join(thread, NULL), 0);
        if (replacement.status == KLUIS_OK || tries == REPLACE_TRIES) {
            break;
        }
        CHECK_EQ(cluster_wait(c, 2, WAIT_MS), EXIT_DUPLICATE);
        CHECK_EQ(truncate(cluster_log(c, 2), 0), 0);
    }
    CHECK_EQ(replacement.status, KLUIS_OK);
    if (cluster_log_wait(c, 2, "; exiting hint=", 5000)) {
        CHECK_EQ(cluster_wait(c, 2, WAIT_MS), EXIT_DUPLICATE);
        cluster_start(c, 2);
    }
    CHECK(cluster_all_voters(c, client, 0, SETTLE_MS));
    CHECK(cluster_all_voters(c, client, 1, SETTLE_MS));
    CHECK(cluster_digests_agree(c, client, 1, SETTLE_MS));
    kluis_close(client);
    cluster_free(c);
}

/* If only the node that waits to join is running, the commands report at once that no cluster
 * member answers. */
TEST(operator, nobody_inside)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    char out[OUT_LEN];

    for (unsigned i = 0; i < 3; i++) {
        cluster_kill(c, i);
    }
    cluster_wipe(c, 2);
    cluster_start(c, 2);
    CHECK(cluster_log_wait(c, 2, "started version=", WAIT_MS));
    check_kluis(c, 2, (const char *[]){"cluster", "replace-node", "--node-id", "3", NULL},
                EXIT_CLI_UNAVAILABLE, "no node that answers belongs to the cluster", out);
    check_kluis(c, 2, (const char *[]){"cluster", "status", NULL}, 0,
                "no node that answers belongs to the cluster", out);
    cluster_free(c);
}

/* If the incarnation counter file cannot be read, the start fails and names it. A directory takes
 * its place, since even root cannot read that as a file. */
TEST(operator, unreadable_incarnations)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char command[4 * PATH_LEN];

    cluster_kill(c, 0);
    (void)snprintf(command, sizeof command, "cd '%s' && mv lives lives.kept && mkdir lives",
                   cluster_data_dir(c, 0));
    shell(command);
    (void)snprintf(command, sizeof command, "cannot start why=\"%s/lives: Is a directory",
                   cluster_data_dir(c, 0));
    check_kluisd(c, 0, NULL, EXIT_DATA_DIR, command);
    cluster_free(c);
}

/* ---- reloads ---- */

static void reload(struct cluster *c, const char *says)
{
    CHECK_EQ(truncate(cluster_log(c, 0), 0), 0);
    cluster_signal(c, 0, SIGHUP);
    /* The node's self-check may log the same reason before the reload has ended. */
    CHECK(cluster_log_wait(c, 0, "configuration reload", WAIT_MS));
    if (!cluster_log_wait(c, 0, says, WAIT_MS)) {
        fail_msg("'%s' does not come, see %s", says, cluster_log(c, 0));
    }
}

/* A reload refuses a configuration that the next start would refuse, with the same message, and
 * applies no part of it, not even a changed token. */
TEST(operator, reload_of_what_stays)
{
    static const struct {
        const char *edit, *says;
        bool at_start; /* the next start fails with the same message */
    } cases[] = {
        {"$a [region west]\\nshards = 2",
         "region west: shards = 2, but the cluster was made with 1", true},
        {"s,^region = west,region = north,",
         "group 0 belongs to region west, but the configuration assigns it to north", true},
        {"s,^name = test,name = other,", "other", true},
        {"s,^id = 1,id = 4,", "it identifies node 1, but this is node 4", true},
        {"s,^seal_file = .*,&2,", "this seal does not open the cluster's keyring", false},
        {"s,^seal_file = .*,&3,", "seal3: No such file", true},
        {"s,^data_dir = .*,&\\naudit_file = /nowhere/trail,", "/nowhere/trail: No such file", true},
    };
    struct cluster *c = cluster_new_without_upgrade((struct cluster_options){0});
    const char *config = cluster_config(c, 0);
    struct kluis_client *client = cluster_client(c);
    char command[4 * PATH_LEN];
    char seal[PATH_LEN];

    cluster_make_vault(client, "kept");
    (void)snprintf(seal, sizeof seal, "%s/seal2", cluster_dir(c));
    CHECK_EQ(cluster_run(c, 0, (const char *[]){"--make-seal", seal, NULL}), 0);
    (void)snprintf(command, sizeof command, "cp '%s' '%s.good'", config, config);
    shell(command);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        (void)snprintf(command, sizeof command,
                       "sed -e 's,^token_sha256 = ..,token_sha256 = 00,' -e '%s' '%s.good' >'%s'",
                       cases[i].edit, config, config);
        shell(command);
        reload(c, cases[i].says);
        (void)snprintf(command, sizeof command,
                       "grep -q \"reload refused; the previous settings stay.*%s\" '%s'",
                       cases[i].says, cluster_log(c, 0));
        shell(command);
        CHECK_EQ(kluis_secret_set(client, "kept", "still", "x", 1, NULL, CALL_MS, NULL), KLUIS_OK);
    }
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        if (cases[i].at_start) {
            cluster_kill(c, 0);
            (void)snprintf(command, sizeof command, "sed -e '%s' '%s.good' >'%s'", cases[i].edit,
                           config, config);
            shell(command);
            check_kluisd(c, 0, NULL, EXIT_CONFIG, cases[i].says);
        }
    }
    kluis_close(client);
    cluster_free(c);
}

/* The check warns about settings that the next start would accept but that do harm: a geography
 * other than that of the vaults, and a missing data directory. */
TEST(operator, reload_warns)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    const char *config = cluster_config(c, 0);
    char command[4 * PATH_LEN];

    cluster_await_file(c, 0, "cluster");
    (void)snprintf(command, sizeof command,
                   "cp '%s' '%s.good'; sed -i 's,^geography = .*,geography = atlantis,' '%s'",
                   config, config, config);
    shell(command);
    reload(c, "geography of region west is configured as atlantis, but its vaults were created in "
              "testland");
    CHECK(cluster_log_wait(c, 0, "only after a restart what=\"geography\"", WAIT_MS));
    (void)snprintf(command, sizeof command, "sed 's,^data_dir = .*,&-new,' '%s.good' >'%s'", config,
                   config);
    shell(command);
    reload(c, "-new: the data directory is not initialised");
    CHECK(cluster_log_wait(c, 0, "only after a restart what=\"data_dir\"", WAIT_MS));
    cluster_free(c);
}

/* If a region's nodes leave a file that governs or become witnesses, its vaults would silently
 * disappear. The region of the metadata group cannot be removed at all. */
TEST(operator, region_without_nodes)
{
    static const char *const regions[] = {"west", "east", "hill"};
    static const struct {
        const char *edit, *says;
    } cases[] = {
        {"/^.region east/d; s,^region = east,region = west,", "region 2, hill has no node"},
        {"/^seal_file/d; /^.node n2/,$s,^witness = no,witness = yes,",
         "region 2, east has no node"},
    };
    struct cluster *c = cluster_new_without_upgrade(
        (struct cluster_options){.regions = "[region west]\n[region east]\n[region hill]\n",
                                 .region = regions,
                                 .witnesses = 1u << 2});
    const char *config = cluster_config(c, 1);
    char command[4 * PATH_LEN];

    check_kluisd(c, 1, "--check", 0, ": ok");
    CHECK(!cluster_log_has(c, 1, "has no node"));
    cluster_kill(c, 1);
    (void)snprintf(command, sizeof command, "cp '%s' '%s.good'", config, config);
    shell(command);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        (void)snprintf(command, sizeof command, "sed '%s' '%s.good' >'%s'", cases[i].edit, config,
                       config);
        shell(command);
        check_kluisd(c, 1, "--check", 0, cases[i].says);
    }
    cluster_start(c, 1);
    CHECK(cluster_log_wait(c, 1, "has no node in the configuration that serves vaults", WAIT_MS));
    (void)snprintf(command, sizeof command,
                   "sed '/^.region west/d; s,^region = west,region = east,' '%s.good' >'%s'",
                   config, config);
    shell(command);
    cluster_kill(c, 1);
    check_kluisd(c, 1, NULL, EXIT_CONFIG,
                 "regions must keep their order, and each must keep a node");
    cluster_free(c);
}

/* After a reload, the log names the certificate in use and its expiry, and says so if the
 * certificate has not changed. */
TEST(operator, renewed_certificate)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char text[2 * PATH_LEN];

    (void)snprintf(text, sizeof text, "same certificate in use file=%s/n1.crt", cluster_dir(c));
    reload(c, text);
    CHECK_EQ(cluster_run(c, 0,
                         (const char *[]){"--issue", cluster_dir(c), "--name", "n1", "--renew",
                                          "--days", "400", NULL}),
             0);
    (void)snprintf(text, sizeof text, "new certificate in use file=%s/n1.crt from=\"20",
                   cluster_dir(c));
    reload(c, text);
    CHECK(cluster_log_has(c, 0, "until=\"20"));
    cluster_free(c);
}

/* A SIGHUP during startup is deferred and does not kill the node. The configuration is a pipe, so
 * that the signal arrives before the node has read it. */
TEST(operator, early_reload)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char command[4 * PATH_LEN];
    char pipe[PATH_LEN];
    int fd;

    cluster_kill(c, 0);
    CHECK_EQ(truncate(cluster_log(c, 0), 0), 0);
    (void)snprintf(pipe, sizeof pipe, "%s", cluster_config(c, 0));
    (void)snprintf(command, sizeof command, "mv '%s' '%s.good' && mkfifo '%s'", pipe, pipe, pipe);
    shell(command);
    cluster_start(c, 0);
    fd = open(pipe, O_WRONLY | O_CLOEXEC); /* waits for the node */
    CHECK(fd >= 0);
    cluster_signal(c, 0, SIGHUP);
    CHECK_EQ(unlink(pipe), 0);
    (void)snprintf(command, sizeof command, "cp '%s.good' '%s' && cat '%s.good' >/dev/fd/%d", pipe,
                   pipe, pipe, fd);
    CHECK_EQ(fcntl(fd, F_SETFD, 0), 0);
    shell(command);
    CHECK_EQ(close(fd), 0);
    CHECK(cluster_log_wait(c, 0, "started version=", WAIT_MS));
    CHECK(cluster_log_wait(c, 0, "configuration reloaded", WAIT_MS));
    cluster_free(c);
}

/* When root checks the configuration for another user, exactly the files that this user cannot read
 * are reported. */
TEST(operator, files_of_root)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char command[4 * PATH_LEN];

    cluster_kill(c, 0);
    if (geteuid() == 0) {
        (void)snprintf(command, sizeof command, "chmod 755 '%s' && chown -R nobody '%s'",
                       cluster_dir(c), cluster_data_dir(c, 0));
        shell(command);
        check_kluisd(c, 0, "--check", 3, "n1.key: Permission denied");
        CHECK(cluster_log_has(c, 0, "nobody"));
        (void)snprintf(command, sizeof command, "chown nobody '%s'/n1.key '%s'/seal*",
                       cluster_dir(c), cluster_dir(c));
        shell(command);
        check_kluisd(c, 0, "--check", 0, ": ok");
    }
    cluster_free(c);
}

/* ---- tokens ---- */

/* A token that one node or all nodes do not know is not reported as an unreachable node. */
TEST(operator, unknown_token)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    char command[2 * PATH_LEN];
    char out[OUT_LEN];
    char path[PATH_LEN];

    CHECK(cluster_all_voters(c, client, 0, SETTLE_MS));
    kluis_close(client);
    (void)snprintf(command, sizeof command,
                   "sed -i 's,^token_sha256 = ........,token_sha256 = 00000000,' '%s'",
                   cluster_config(c, 1));
    shell(command);
    cluster_signal(c, 1, SIGHUP);
    CHECK(cluster_log_wait(c, 1, "applied a changed setting what=\"principal admin changed\"",
                           WAIT_MS));
    check_kluis(c, 0, (const char *[]){"cluster", "status", NULL}, 0,
                "n2 runs, but does not know this token", out);
    CHECK(strstr(out, "unauthenticated") != NULL);
    CHECK(strstr(out, "unreachable") == NULL);

    (void)snprintf(path, sizeof path, "%s/wrong", cluster_dir(c));
    CHECK_EQ(cluster_run(c, 0, (const char *[]){"--make-token", path, NULL}), 0);
    check_kluis(c, 0, (const char *[]){"cluster", "status", "--token-file", path, NULL},
                EXIT_CLI_DENIED, "the token is not known to 127.0.0.1:", out);
    cluster_free(c);
}

/* ---- inspection ---- */

/* `kluisd recover --report` is run by root on a node that another user is to start again: it must leave every file
 * as it was, and none of its own. */
TEST(operator, report_writes_nothing)
{
    static const char list[] =
        "cd '%s' && find . -type f -printf '%%p %%i %%s %%u %%T@\\n' | sort >'%s/%s'";
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    struct kluis_client *client = cluster_client(c);
    char command[4 * PATH_LEN];

    cluster_make_vault(client, "kept");
    CHECK_EQ(kluis_secret_set(client, "kept", "one", "x", 1, NULL, CALL_MS, NULL), KLUIS_OK);
    kluis_close(client);
    cluster_kill(c, 0);
    (void)snprintf(command, sizeof command, list, cluster_data_dir(c, 0), cluster_dir(c), "before");
    shell(command);
    CHECK_EQ(
        cluster_run(
            c, 0, (const char *[]){"recover", "--config", cluster_config(c, 0), "--report", NULL}),
        0);
    (void)snprintf(command, sizeof command, list, cluster_data_dir(c, 0), cluster_dir(c), "after");
    shell(command);
    (void)snprintf(command, sizeof command, "cd '%s' && diff before after", cluster_dir(c));
    shell(command);
    cluster_free(c);
}
