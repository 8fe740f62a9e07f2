/* Tests the loss of a whole region in a real cluster of two paired regions and a witness. */
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/workload.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    WEST_GROUP = 1,
    EAST_GROUP = 2,
    WITNESS = 4,
    LEADER_MS = 30000,
    SETTLE_MS = 60000,
};

static void make_vault_in(struct kluis_client *client, const char *name, const char *region)
{
    const struct kluis_vault_options options = {.location = region};
    struct kluis_vault *vault = NULL;

    CHECK_EQ(kluis_vault_create(client, name, &options, 30000, &vault), KLUIS_OK);
    CHECK_STR(vault->location, region);
    kluis_vault_free(vault);
}

/* Waits until the vault's leader is in the given region. */
static void wait_leader_region(struct kluis_client *client, const char *name, const char *region)
{
    uint64_t until = harness_now_us() + LEADER_MS * 1000ULL;
    char where[65] = "";

    while (strcmp(where, region) != 0 && harness_now_us() < until) {
        struct kluis_vault *vault = NULL;

        if (kluis_vault_get(client, name, 5000, &vault) == KLUIS_OK) {
            (void)snprintf(where, sizeof where, "%s", vault->leader_region);
        }
        kluis_vault_free(vault);
        harness_sleep_ms(50);
    }
    CHECK_STR(where, region);
}

/* A vault reports its home region, its mirror region, and whether the mirror is up to date. */
TEST(regions, vault_show)
{
    const struct cluster_options options = cluster_paired();
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);
    struct kluis_vault *vault = NULL;
    uint64_t until = harness_now_us() + SETTLE_MS * 1000ULL;
    bool current = false;

    make_vault_in(client, "in-east", "east");
    while (!current && harness_now_us() < until) {
        CHECK_EQ(kluis_vault_get(client, "in-east", 20000, &vault), KLUIS_OK);
        CHECK_STR(vault->location, "east");
        CHECK_STR(vault->mirror, "west");
        CHECK(vault->leader_region[0] != '\0');
        current = vault->mirror_current && vault->mirror_lag == 0;
        kluis_vault_free(vault);
        harness_sleep_ms(20);
    }
    CHECK(current);

    wait_leader_region(client, "in-east", "east");
    cluster_kill(c, 0);
    cluster_kill(c, 1);
    until = harness_now_us() + SETTLE_MS * 1000ULL;
    while (current && harness_now_us() < until) {
        CHECK_EQ(kluis_vault_get(client, "in-east", 20000, &vault), KLUIS_OK);
        current = vault->mirror_current;
        kluis_vault_free(vault);
        harness_sleep_ms(20);
    }
    CHECK(!current);
    kluis_close(client);
    cluster_free(c);
}

/* Checks a field of the last failover in the cluster status, which must be reported even after a
 * failback. */
static void check_failover(struct cluster *c, const char *field, const char *value)
{
    char query[64];
    char out[64] = "";

    (void)snprintf(query, sizeof query, "groups[1].lastFailover.%s", field);
    CHECK_EQ(cluster_cli(
                 c,
                 (const char *[]){"cluster", "status", "--query", query, "--output", "tsv", NULL},
                 out, sizeof out),
             0);
    CHECK_STR(out, value);
}

/* When both nodes of the leading region are killed, the paired region takes over reads and writes
 * and loses no acknowledged write. The test then repeats this for the other region. */
TEST(regions, region_lost)
{
    struct cluster_options options = cluster_paired();
    struct kluis_client *client;
    struct workload_result r;
    struct cluster *c;
    struct workload *w;

    options.extra_config = "failback_after = 2s";
    c = cluster_new(&options);
    client = cluster_client(c);
    make_vault_in(client, "load", "west");
    w = workload_start(&(struct workload_options){.client = client,
                                                  .vault = "load",
                                                  .threads = 4,
                                                  .names = 6,
                                                  .round_ms = 2000,
                                                  .timeout_ms = 30000,
                                                  .seed = test_seed()});
    for (unsigned first = 0; first <= 2; first += 2) {
        const char *lost = first == 0 ? "west" : "east";

        if (first == 0) {
            wait_leader_region(client, "load", "west");
        }
        CHECK(workload_progress(w, 100));
        workload_reset_gap(w);
        cluster_kill(c, first);
        cluster_kill(c, first + 1);
        CHECK(workload_progress(w, 100));
        wait_leader_region(client, "load", first == 0 ? "east" : "west");
        printf("  %s lost: no write for %llu ms\n", lost,
               (unsigned long long)(workload_longest_gap_us(w) / 1000));
        cluster_start(c, first);
        cluster_start(c, first + 1);
        if (first == 0) {
            wait_leader_region(client, "load", "west"); /* Leadership returns to the home region. */
            check_failover(c, "fromRegion", "west\n");
            check_failover(c, "toRegion", "east\n");
        }
    }
    wait_leader_region(client, "load", "west"); /* The west is the vault's home region. */
    CHECK(workload_progress(w, 100));
    workload_stop(w, "/tmp/kluis-regions-history.txt", &r);
    printf("  ok %llu refused %llu unknown %llu failed %llu, longest gap %llu ms %s\n",
           (unsigned long long)r.ok, (unsigned long long)r.refused, (unsigned long long)r.unknown,
           (unsigned long long)r.failed, (unsigned long long)(r.longest_gap_us / 1000),
           r.first_failure);
    if (!r.linearizable) {
        printf("%s\n", r.violation);
    }
    CHECK(r.linearizable);
    for (uint32_t group = 0; group <= EAST_GROUP; group++) {
        CHECK(cluster_digests_agree(c, client, group, SETTLE_MS));
    }
    kluis_close(client);
    cluster_free(c);
}

/* One status command shows every node, every group's home, mirror and leader, and each member's
 * lag, even while a node is down. */
TEST(regions, status)
{
    const struct cluster_options options = cluster_paired();
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);
    static char out[65536];

    CHECK_EQ(cluster_transfer(c, client, WEST_GROUP, 3, LEADER_MS), KLUIS_OK);
    cluster_kill(c, 3);
    /* Waits for the election, and chooses a leader that is not the command's first endpoint. */
    CHECK_EQ(cluster_transfer(c, client, WEST_GROUP, 1, LEADER_MS), KLUIS_OK);
    CHECK_EQ(cluster_cli(c, (const char *[]){"cluster", "status", NULL}, out, sizeof out), 0);
    for (unsigned i = 0; i < 5; i++) {
        CHECK(strstr(out, cluster_endpoint(c, i)) != NULL);
    }
    CHECK(strstr(out, "unreachable") != NULL);
    CHECK(strstr(out, "witness") != NULL);
    CHECK(strstr(out, "MIRROR") != NULL && strstr(out, "BEHIND_S") != NULL);
    CHECK(strstr(out, " 0.0") != NULL); /* The running members have no lag. */
    CHECK_EQ(cluster_cli(c,
                         (const char *[]){"cluster", "status", "--query", "groups[].home",
                                          "--output", "tsv", NULL},
                         out, sizeof out),
             0);
    CHECK_STR(out, "west\nwest\neast\n");
    CHECK_EQ(cluster_cli(c,
                         (const char *[]){"cluster", "status", "--query", "groups[1].role",
                                          "--output", "tsv", NULL},
                         out, sizeof out),
             0);
    CHECK_STR(out, "leader\n"); /* The leader's view is shown, whichever node was asked. */
    kluis_close(client);
    cluster_free(c);
}

/* A witness stores the log, votes and reports its own status, but holds no key and so serves no
 * vault. */
TEST(regions, witness)
{
    const struct cluster_options options = cluster_paired();
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);
    Kluis__V1__ClusterStatusResponse *status;
    struct kluis_client *alone = NULL;
    struct kluis_vault *vault = NULL;
    const char *endpoint = cluster_endpoint(c, WITNESS);
    const struct kluis_options o = {.endpoints = &endpoint,
                                    .endpoints_n = 1,
                                    .ca_file = cluster_ca(c),
                                    .token = cluster_token(c),
                                    .no_wait = true};

    make_vault_in(client, "load", "west");
    cluster_kill(c, 0);
    cluster_kill(c, 2); /* one of each region is left: the witness makes the majority */
    CHECK_EQ(kluis_vault_get(client, "load", 30000, &vault), KLUIS_OK);
    CHECK(strcmp(vault->leader_region, "hill") != 0);
    kluis_vault_free(vault);
    status = cluster_status(c, client, WITNESS);
    CHECK(status != NULL && status->sealed && status->n_groups == 3);
    kluis__v1__cluster_status_response__free_unpacked(status, NULL);
    CHECK(!cluster_log_has(c, WITNESS, "level=error"));
    CHECK_EQ(kluis_open(&o, &alone, NULL, 0), KLUIS_OK);
    CHECK_NE(kluis_vault_get(alone, "load", 5000, &vault), KLUIS_OK);
    kluis_close(alone);
    kluis_close(client);
    cluster_free(c);
}

static void check_cli(struct cluster *c, const char *const *words, int code, const char *shown,
                      const char *hidden)
{
    char out[8192] = "";
    const int got = cluster_cli(c, words, out, sizeof out);

    if (got != code || strstr(out, shown) == NULL || strstr(out, hidden) != NULL) {
        fail_msg("exit status %d instead of %d, or the wrong output: %s", got, code, out);
    }
}

/* With an unpaired region down, a vault list and a backup run name the missing groups, do the rest
 * and exit with status 10. The library's own list still fails. */
TEST(regions, list_and_backup_without_a_region)
{
    static const char *const region[] = {"west", "east", "east"};
    const struct cluster_options options = {
        .nodes = 3, .regions = "[region west]\n[region east]\n", .region = region};
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);
    struct kluis_vault_list *page = NULL;
    char dir[512], part[600];
    FILE *file;

    make_vault_in(client, "in-west", "west");
    make_vault_in(client, "in-east", "east");
    (void)snprintf(dir, sizeof dir, "%s/backups", cluster_dir(c));
    (void)snprintf(part, sizeof part, "%s/.kluis-in-west.part", dir);
    CHECK_EQ(mkdir(dir, 0700), 0);
    file = fopen(part, "w");
    CHECK(file != NULL && fclose(file) == 0);
    CHECK_EQ(cluster_transfer(c, client, 0, 1, LEADER_MS), KLUIS_OK);
    cluster_kill(c, 0);
    wait_leader_region(client, "in-east", "east");

    CHECK(kluis_vault_list(client, 0, NULL, 300, &page) != KLUIS_OK);
    check_cli(c, (const char *[]){"vault", "list", "--timeout", "2", NULL}, 10, "in-east",
              "in-west");
    check_cli(c, (const char *[]){"backup", "run", "--directory", dir, "--timeout", "4", NULL}, 10,
              "group 1 of region west did not answer", "no new backup");
    check_cli(c, (const char *[]){"vault", "show", "--name", "in-east", NULL}, 0, "in-east",
              "\"lastBackup\": null");
    CHECK_EQ(access(part, F_OK), 0); /* The next complete run can resume it. */
    kluis_close(client);
    cluster_free(c);
}
