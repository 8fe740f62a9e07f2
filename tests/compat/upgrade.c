/*
 * Tests a rolling upgrade from the last release while clients write and read. No acknowledged write
 * may be lost or applied twice, no read may be stale, and all nodes must hold the same data during
 * and after the upgrade. Halfway through, one node is downgraded again. KLUIS_PREVIOUS names
 * the build of the last release; without it the test is skipped.
 */
#include "server/core/level.h"
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/workload.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <string.h>
#include <unistd.h>

enum { NODES = 3, WRITES = 300, STOP_MS = 20000, AGREE_MS = 60000, CALL_MS = 30000 };
enum { NEWEST = KL_LEVEL_NEWEST };

static void old_program(char out[512])
{
    const char *dir = getenv("KLUIS_PREVIOUS");

    if (dir == NULL) {
        (void)printf("SKIPPED: KLUIS_PREVIOUS names no build of the last release\n");
        exit(77);
    }
    (void)snprintf(out, 512, "%s/server/kluisd", dir);
    if (access(out, X_OK) != 0) {
        fail_msg("%s: not there", out);
    }
}

/* kluisd of this build. */
static void new_program(char out[512])
{
    const char *given = getenv("KLUISD");
    char self[400] = "";
    ssize_t n = readlink("/proc/self/exe", self, sizeof self - 1);

    CHECK(n > 0);
    *strrchr(self, '/') = 0;
    (void)snprintf(out, 512, given != NULL ? "%s" : "%s/../../server/kluisd",
                   given != NULL ? given : self);
}

/* Stops a node cleanly and restarts it with another release. Writes must continue throughout. */
static void change(struct cluster *c, struct workload *w, unsigned node, const char *program)
{
    struct kluis_client *client = cluster_client(c);

    cluster_signal(c, node, SIGTERM);
    CHECK_EQ(cluster_wait(c, node, STOP_MS), 0);
    cluster_set_program(c, node, program);
    CHECK(workload_progress(w, WRITES));
    cluster_start(c, node);
    CHECK(cluster_all_voters(c, client, 0, AGREE_MS));
    CHECK(cluster_all_voters(c, client, 1, AGREE_MS));
    CHECK(workload_progress(w, WRITES));
    kluis_close(client);
}

static void make_leader(struct cluster *c, unsigned node)
{
    struct kluis_client *client = cluster_client(c);

    CHECK_EQ(cluster_transfer(c, client, 0, node, CALL_MS), KLUIS_OK);
    CHECK_EQ(cluster_transfer(c, client, 1, node, CALL_MS), KLUIS_OK);
    kluis_close(client);
}

/* Nodes are compared at the same place of their logs, which they are at when nobody writes. */
static void check_same(struct cluster *c, struct workload *w)
{
    struct kluis_client *client = cluster_client(c);

    workload_pause(w, true);
    CHECK(cluster_digests_agree(c, client, 0, AGREE_MS));
    CHECK(cluster_digests_agree(c, client, 1, AGREE_MS));
    workload_pause(w, false);
    kluis_close(client);
}

static void check_shown(struct kluis_client *client, const char *vault, const char *name)
{
    struct kluis_secret *s = NULL;

    CHECK_EQ(kluis_secret_get(client, vault, "db-password", NULL, CALL_MS, &s), KLUIS_OK);
    CHECK_STR(s->name, name);
    kluis_secret_free(s);
}

/* The lowest feature level of any group, as the leaders of all have it. */
static uint32_t level_of(struct cluster *c, struct kluis_client *client)
{
    uint32_t level = UINT32_MAX;

    for (uint32_t group = 0; group <= 1; group++) {
        int leader = cluster_leader(c, client, group, AGREE_MS);
        Kluis__V1__ClusterStatusResponse *s;

        CHECK(leader >= 0);
        s = cluster_status(c, client, (unsigned)leader);
        for (size_t i = 0; s != NULL && i < s->n_groups; i++) {
            if (s->groups[i]->group == group && s->groups[i]->level < level) {
                level = s->groups[i]->level;
            }
        }
        kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    }
    return level;
}

/* Stores names in mixed case and long tags, and restores a secret, through the nodes that lead now.
 * All nodes must hold the same data afterwards. */
static void mix(struct cluster *c, struct kluis_client *client, struct workload *w, unsigned round)
{
    static char longer[258];
    const struct kluis_tag fits = {"Key", "\xc3\xa9"};
    const struct kluis_tag long_value = {"key", memset(longer, 'v', sizeof longer - 1)};
    const struct kluis_vault_options vault = {.tags = &fits, .tags_n = 1};
    struct kluis_secret_options secret = {.tags = &fits, .tags_n = 1};
    struct kluis_blob *blob = NULL;
    char from[20];
    char into[20];

    (void)snprintf(from, sizeof from, "Mixed-%u", round);
    (void)snprintf(into, sizeof into, "Into-%u", round);
    CHECK_EQ(kluis_vault_create(client, from, &vault, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_vault_create(client, into, NULL, CALL_MS, NULL), KLUIS_OK);
    for (unsigned i = 0; i < 3; i++) {
        CHECK_EQ(kluis_secret_set(client, from, i == 0 ? "Db-Password" : "db-PASSWORD", "v", 1,
                                  &secret, CALL_MS, NULL),
                 KLUIS_OK);
    }
    secret.tags = &long_value;
    CHECK_EQ(kluis_secret_set(client, from, "Long", "v", 1, &secret, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_secret_backup(client, from, "db-password", CALL_MS, &blob), KLUIS_OK);
    CHECK_EQ(kluis_secret_restore(client, into, blob->data, blob->len, CALL_MS, NULL), KLUIS_OK);
    check_shown(client, from, "Db-Password");
    check_shown(client, into, "Db-Password");
    kluis_blob_free(blob);
    check_same(c, w);
}

/* Asks for the newest feature level; KLUIS_OK once it was taken. */
static enum kluis_status upgrade(struct kluis_client *client)
{
    uint8_t *response = NULL;
    size_t len = 0;
    enum kluis_status st = kluis_call(client, "/kluis.v1.Cluster/Upgrade", "", 0, true, NULL,
                                      CALL_MS, &response, &len);

    kluis_bytes_free(response, len);
    return st;
}

/* From the new level on nothing goes back: a node of the last release is let in by nobody, and the others
 * do not mind. */
static void try_old_node(struct cluster *c, struct workload *w, unsigned node, const char *old,
                         const char *new)
{
    struct kluis_client *client = cluster_client(c);

    cluster_signal(c, node, SIGTERM);
    CHECK_EQ(cluster_wait(c, node, STOP_MS), 0);
    cluster_set_program(c, node, old);
    cluster_start(c, node);
    CHECK(cluster_log_wait(c, (node + 1) % NODES, "feature level", AGREE_MS));
    CHECK(workload_progress(w, WRITES));
    cluster_kill(c, node);
    cluster_set_program(c, node, new);
    cluster_start(c, node);
    CHECK(cluster_all_voters(c, client, 1, AGREE_MS));
    kluis_close(client);
}

static struct workload *load(struct kluis_client *client, uint64_t seed)
{
    const struct workload_options o = {.client = client,
                                       .vault = "team",
                                       .threads = 8,
                                       .names = 12,
                                       .round_ms = 3000,
                                       .timeout_ms = CALL_MS,
                                       .pace_ms = 5,
                                       .seed = seed};

    return workload_start(&o);
}

static void check_result(struct workload *w)
{
    struct workload_result r;

    workload_stop(w, NULL, &r);
    if (r.failed != 0 || !r.linearizable) {
        fail_msg("failed %llu (%s) %s", (unsigned long long)r.failed, r.first_failure, r.violation);
    }
    CHECK(r.writes_acknowledged > WRITES);
}

/* Starts a cluster of the program `old`, with the vault of the workload. */
static struct cluster *old_cluster(const char *old, const char *new, struct kluis_client **client)
{
    struct cluster *c;

    (void)setenv("KLUISD", old, 1); /* of which the harness makes the cluster */
    c = cluster_new(&(struct cluster_options){.nodes = NODES});
    (void)setenv("KLUISD", new, 1);
    *client = cluster_client(c);
    CHECK(cluster_all_voters(c, *client, 1, AGREE_MS));
    cluster_make_vault(*client, "team");
    return c;
}

/* Raises the level of a cluster whose nodes all run this release, and uses it before and after. */
static void raise_level(struct cluster *c, struct kluis_client *client, struct workload *w)
{
    const uint32_t before = level_of(c, client);

    CHECK(before >= 1 && before < NEWEST);
    mix(c, client, w, 2);
    CHECK_EQ(upgrade(client), KLUIS_OK);
    for (unsigned i = 0; i < 500 && level_of(c, client) != NEWEST; i++) {
        harness_sleep_ms(20);
    }
    CHECK_EQ(level_of(c, client), NEWEST);
    mix(c, client, w, 3);
}

static void finish(struct cluster *c, struct kluis_client *client, struct workload *w)
{
    CHECK(workload_progress(w, WRITES));
    check_same(c, w);
    check_result(w);
    kluis_close(client);
    cluster_free(c);
}

TEST(upgrade, node_by_node)
{
    struct cluster *c;
    struct kluis_client *client;
    struct workload *w;
    char old[512];
    char new[512];

    old_program(old);
    new_program(new);
    c = old_cluster(old, new, &client);
    w = load(client, test_seed());
    change(c, w, 0, new);
    make_leader(c, 0); /* a new leader of old followers */
    CHECK(workload_progress(w, WRITES));
    mix(c, client, w, 0);
    change(c, w, 1, new);
    make_leader(c, 2); /* an old leader of new followers */
    CHECK(workload_progress(w, WRITES));
    mix(c, client, w, 1);
    change(c, w, 1, old); /* and back */
    change(c, w, 1, new);
    make_leader(c, 1);
    CHECK(upgrade(client) != KLUIS_OK); /* one node is still old */
    change(c, w, 2, new);
    raise_level(c, client, w);
    try_old_node(c, w, 0, old, new);
    finish(c, client, w);
}
