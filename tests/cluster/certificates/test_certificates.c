/*
 * Tests how real nodes handle expiring TLS certificates, failed reloads, and changes to settings
 * that must stay fixed.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include "server/crypto/x509/ca.h"

#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

enum { PATH_LEN = 512, OUT_LEN = 8192, WAIT_MS = 30000, CALL_MS = 20000, EXIT_CONFIG = 3 };

struct fixture {
    struct cluster *cluster;
    struct kluis_client *client;
};

static void setup(struct fixture *f, const struct cluster_options *o)
{
    f->cluster = cluster_new(o);
    f->client = cluster_client(f->cluster);
    cluster_make_vault(f->client, "vault");
}

static void teardown(struct fixture *f)
{
    kluis_close(f->client);
    cluster_free(f->cluster);
}

/* Runs kluisd, stores its output in `out`, and returns its exit code. */
static int run(struct cluster *c, const char *const *words, char out[OUT_LEN])
{
    char log[PATH_LEN];
    int code;
    ssize_t n;
    int fd;

    (void)snprintf(log, sizeof log, "%s/run.out", cluster_dir(c));
    (void)unlink(log);
    code = cluster_run_to(c, log, words, WAIT_MS);
    fd = open(log, O_RDONLY);
    n = fd < 0 ? 0 : read(fd, out, OUT_LEN - 1);
    out[n < 0 ? 0 : n] = '\0';
    if (fd >= 0) {
        (void)close(fd);
    }
    return code;
}

static void issue(const struct cluster *c, int days)
{
    char err[1024] = "";

    CHECK_OK(
        kl_ca_issue(cluster_dir(c), "n1", "test", 1, "127.0.0.1,localhost", days, err, sizeof err));
}

static void renew(struct cluster *c)
{
    CHECK_EQ(
        cluster_run(c, 0,
                    (const char *[]){"--issue", cluster_dir(c), "--name", "n1", "--renew", NULL}),
        0);
}

static void reload(struct cluster *c, const char *says)
{
    CHECK_EQ(truncate(cluster_log(c, 0), 0), 0);
    cluster_signal(c, 0, SIGHUP);
    CHECK(cluster_log_wait(c, 0, says, WAIT_MS));
}

/* Makes a write through a new client, and so over a new connection. */
static enum kluis_status write_again(const struct cluster *c, unsigned timeout_ms)
{
    struct kluis_client *client = cluster_client(c);
    enum kluis_status st =
        kluis_secret_set(client, "vault", "name", "x", 1, NULL, timeout_ms, NULL);

    kluis_close(client);
    return st;
}

static void append(const char *path, const char *text)
{
    FILE *f = fopen(path, "a");

    CHECK(f != NULL && fputs(text, f) >= 0 && fclose(f) == 0);
}

/* --check and a reload reject an expired certificate, naming the file and date, and the node keeps
 * its current one. A starting node reports the expiry and continues; the documented command and
 * SIGHUP bring it back. */
TEST(certificates, expired)
{
    struct fixture f;
    char out[OUT_LEN];

    setup(&f, &(struct cluster_options){.nodes = 1});
    issue(f.cluster, -1);
    CHECK_EQ(run(f.cluster,
                 (const char *[]){"--check", "--config", cluster_config(f.cluster, 0), NULL}, out),
             EXIT_CONFIG);
    CHECK(strstr(out, "n1.crt has expired on 20") != NULL && strstr(out, "--renew") != NULL);
    reload(f.cluster, "reload refused; the previous settings stay");
    CHECK(cluster_log_has(f.cluster, 0, "n1.crt has expired on 20"));
    CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);

    cluster_kill(f.cluster, 0);
    CHECK_EQ(truncate(cluster_log(f.cluster, 0), 0), 0);
    cluster_start(f.cluster, 0);
    CHECK(cluster_log_wait(f.cluster, 0, "n1.crt has expired on 20", WAIT_MS));
    CHECK(cluster_log_wait(f.cluster, 0, "started version=", WAIT_MS));
    CHECK_NE(write_again(f.cluster, 1500), KLUIS_OK);
    renew(f.cluster);
    reload(f.cluster, "configuration reloaded");
    CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);
    teardown(&f);
}

/* A certificate in its last 30 days causes a daily warning, and --check and the cluster status
 * report it too. */
TEST(certificates, warned_of_daily)
{
    char command[2 * PATH_LEN];
    char copy[PATH_LEN];
    struct fixture f;
    char out[OUT_LEN];

    setup(&f, &(struct cluster_options){.nodes = 1, .fake_clocks = true});
    issue(f.cluster, 20);
    (void)snprintf(copy, sizeof copy, "%s/copy.conf", cluster_dir(f.cluster));
    (void)snprintf(command, sizeof command,
                   "sed 's,^data_dir = .*,data_dir = /nowhere,' '%s' >'%s'",
                   cluster_config(f.cluster, 0), copy);
    CHECK_EQ(system(command), 0);
    CHECK_EQ(run(f.cluster, (const char *[]){"--check", "--config", copy, NULL}, out), 0);
    CHECK(strstr(out, "n1.crt expires on 20") != NULL && strstr(out, "/nowhere") != NULL);
    reload(f.cluster, "n1.crt expires on 20");
    CHECK_EQ(cluster_cli(f.cluster, (const char *[]){"cluster", "status", "--output", "json", NULL},
                         out, sizeof out),
             0);
    CHECK(strstr(out, "\"certificate_days_left\": 19") != NULL);
    CHECK_EQ(truncate(cluster_log(f.cluster, 0), 0), 0);
    cluster_set_clock(f.cluster, 0, "+25h");
    CHECK(cluster_log_wait(f.cluster, 0, "in 18 days", WAIT_MS));
    teardown(&f);
}

/* If one part of a reload fails, no other part is applied. Here the CA file is missing, and the new
 * node certificate is from a CA that no client trusts. */
TEST(certificates, failed_reload_changes_nothing)
{
    char command[2 * PATH_LEN];
    struct cluster *other;
    struct fixture f;

    setup(&f, &(struct cluster_options){.nodes = 1});
    other = cluster_new(&(struct cluster_options){.nodes = 1, .only_files = true});
    (void)snprintf(
        command, sizeof command,
        "cp '%s'/n1.crt '%s'/n1.key '%s' && sed -i 's,^ca_file = .*,ca_file = /nowhere,' '%s'",
        cluster_dir(other), cluster_dir(other), cluster_dir(f.cluster),
        cluster_config(f.cluster, 0));
    CHECK_EQ(system(command), 0);
    reload(f.cluster, "reload refused; the previous settings stay");
    CHECK(cluster_log_has(f.cluster, 0, "/nowhere"));
    CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);
    cluster_free(other);
    teardown(&f);
}

/* If a reload cannot create the last of its three TLS contexts, it frees the other two exactly
 * once. */
TEST(certificates, reload_with_a_wrong_key_for_https)
{
    char command[4 * PATH_LEN];
    struct fixture f;

    setup(&f, &(struct cluster_options){.nodes = 1});
    (void)snprintf(command, sizeof command,
                   "sed -i -e '/^.cluster/a domain = kluis.localhost' "
                   "-e '/^.this/a listen_https = 127.0.0.1:1' "
                   "-e '/^.this/a https_cert_file = %s/n1.crt' "
                   "-e '/^.this/a https_key_file = %s/ca.key' '%s'",
                   cluster_dir(f.cluster), cluster_dir(f.cluster), cluster_config(f.cluster, 0));
    CHECK_EQ(system(command), 0);
    reload(f.cluster, "reload refused; the previous settings stay");
    CHECK(cluster_log_has(f.cluster, 0, "ca.key"));
    CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);
    teardown(&f);
}

/* A reload refuses a certificate or CA that would lock out current clients or peers. --check
 * reports both cases, and a start accepts them because it has no alternative. */
TEST(certificates, reload_shuts_nobody_out)
{
    static const struct {
        const char *edit, *says;
    } cases[] = {
        {"s,n1.crt,away.crt,; s,n1.key,away.key,",
         "away.crt does not name the host of this node's client_address"},
        {"s,^ca_file = .*,ca_file = other/ca.crt,", "no certificate in CA file"},
    };
    char command[4 * PATH_LEN];
    char other[PATH_LEN];
    char err[1024] = "";
    struct fixture f;
    char out[OUT_LEN];
    const char *config;

    setup(&f, &(struct cluster_options){.nodes = 1});
    config = cluster_config(f.cluster, 0);
    CHECK_OK(kl_ca_issue(cluster_dir(f.cluster), "away", "test", 1, "elsewhere.example", 100, err,
                         sizeof err));
    (void)snprintf(other, sizeof other, "%s/other", cluster_dir(f.cluster));
    CHECK_OK(kl_ca_create(other, "test", 10, err, sizeof err));
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        (void)snprintf(command, sizeof command,
                       "cp '%s' '%s.good'; sed -i -e '%s' -e 's, other/, %s/,' '%s'", config,
                       config, cases[i].edit, other, config);
        CHECK_EQ(system(command), 0);
        reload(f.cluster, "reload refused; the previous settings stay");
        CHECK(cluster_log_has(f.cluster, 0, cases[i].says));
        CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);
        CHECK_EQ(run(f.cluster, (const char *[]){"--check", "--config", config, NULL}, out), 0);
        CHECK(strstr(out, cases[i].says) != NULL);
        (void)snprintf(command, sizeof command, "mv '%s.good' '%s'", config, config);
        CHECK_EQ(system(command), 0);
    }
    teardown(&f);
}

static void reload_all(struct cluster *c)
{
    for (unsigned i = 0; i < cluster_size(c); i++) {
        CHECK_EQ(truncate(cluster_log(c, i), 0), 0);
        cluster_signal(c, i, SIGHUP);
        CHECK(cluster_log_wait(c, i, "configuration reloaded", WAIT_MS));
    }
}

/* A CA whose key is lost can be replaced without downtime, as kluisd(8) describes, by first
 * trusting both CAs everywhere. */
TEST(certificates, another_ca)
{
    char command[4 * PATH_LEN];
    char name[8];
    char old[PATH_LEN];
    char err[1024] = "";
    struct fixture f;

    setup(&f, &(struct cluster_options){.nodes = 3});
    (void)snprintf(old, sizeof old, "%s/old", cluster_dir(f.cluster));
    (void)snprintf(command, sizeof command, "cd '%s' && mkdir old && mv ca.crt ca.key old",
                   cluster_dir(f.cluster));
    CHECK_EQ(system(command), 0);
    CHECK_OK(kl_ca_create(cluster_dir(f.cluster), "test", 100, err, sizeof err));
    (void)snprintf(command, sizeof command,
                   "cd '%s' && cp ca.crt new.crt && cat old/ca.crt >>ca.crt",
                   cluster_dir(f.cluster));
    CHECK_EQ(system(command), 0);
    reload_all(f.cluster);
    for (unsigned i = 0; i < 3; i++) {
        (void)snprintf(name, sizeof name, "n%u", i + 1);
        CHECK_OK(kl_ca_renew_leaf(cluster_dir(f.cluster), name, 50, err, sizeof err));
        /* Restarts each node, so that all connections between nodes are established again. */
        cluster_signal(f.cluster, i, SIGTERM);
        CHECK_EQ(cluster_wait(f.cluster, i, WAIT_MS), 0);
        cluster_start(f.cluster, i);
        CHECK(cluster_log_wait(f.cluster, i, "main started",
                               WAIT_MS)); /* the others can write without it */
        CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);
    }
    (void)snprintf(command, sizeof command, "cd '%s' && mv new.crt ca.crt", cluster_dir(f.cluster));
    CHECK_EQ(system(command), 0);
    reload_all(f.cluster);
    cluster_kill(f.cluster, 0);
    cluster_start(f.cluster, 0);
    cluster_kill(f.cluster, 1);
    CHECK_EQ(write_again(f.cluster, CALL_MS), KLUIS_OK);
    teardown(&f);
}

/* While the files govern the regions, `shards` keeps its value from the cluster's creation. Both
 * --check and the start report a changed value. */
TEST(certificates, shards_raised)
{
    struct cluster *c = cluster_new_without_upgrade((struct cluster_options){0});
    const char *config = cluster_config(c, 0);
    char out[OUT_LEN];

    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    append(config, "[region west]\nshards = 2\n");
    CHECK_EQ(run(c, (const char *[]){"--check", "--config", config, NULL}, out), EXIT_CONFIG);
    CHECK(strstr(out, "region west: shards = 2, but the cluster was made with 1") != NULL);
    CHECK_EQ(run(c, (const char *[]){"--config", config, NULL}, out), EXIT_CONFIG);
    CHECK(strstr(out, "region west: shards = 2, but the cluster was made with 1") != NULL);
    cluster_free(c);
}

/* While the files govern the regions, a node that joins with a different `shards` value exits and
 * names the setting. */
TEST(certificates, joins_with_other_shards)
{
    struct cluster *c = cluster_new_without_upgrade((struct cluster_options){0});

    cluster_wipe(c, 2);
    append(cluster_config(c, 2), "[region west]\nshards = 2\n");
    cluster_start(c, 2);
    CHECK_EQ(cluster_wait(c, 2, WAIT_MS), EXIT_CONFIG);
    CHECK(cluster_log_has(c, 2, "shards in a [region] differs from that of node="));
    cluster_free(c);
}

TEST(certificates, status_shows_the_expiry_of_every_node)
{
    Kluis__V1__ClusterStatusResponse *status;
    struct fixture f;

    setup(&f, &(struct cluster_options){.nodes = 3});
    status = cluster_status(f.cluster, f.client, 0);
    CHECK(status != NULL && status->n_nodes == 3);
    for (size_t i = 0; i < status->n_nodes; i++) {
        CHECK(status->nodes[i]->certificate_ends_ms != 0);
    }
    kluis__v1__cluster_status_response__free_unpacked(status, NULL);
    teardown(&f);
}

/* A node logs a configured geography that differs from that of its vaults, because their backups
 * would not open. */
TEST(certificates, another_geography)
{
    char command[2 * PATH_LEN];
    struct fixture f;

    setup(&f, &(struct cluster_options){.nodes = 1});
    cluster_kill(f.cluster, 0);
    (void)snprintf(command, sizeof command, "sed -i 's,^geography = .*,geography = atlantis,' '%s'",
                   cluster_config(f.cluster, 0));
    CHECK_EQ(system(command), 0);
    cluster_start(f.cluster, 0);
    CHECK(cluster_log_wait(f.cluster, 0,
                           "geography of region west is configured as atlantis, but its vaults",
                           WAIT_MS));
    teardown(&f);
}
