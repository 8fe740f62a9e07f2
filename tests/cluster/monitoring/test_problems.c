/*
 * Tests how the status, probes, metrics, portal and kluisd --check report the health problems of
 * real nodes.
 */
#include "server/store/kv.h"
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "record.pb-c.h"

enum { WAIT_MS = 60000, TEXT_LEN = 8192, EXIT_CONFIG = 3 };

#define METRICS "listen_metrics = 127.0.0.1:0\n"
#define HTTPS   "listen_https = 127.0.0.1:0\n"
#define DOMAIN  "domain = kv.test\n"

/* Runs a command in the cluster's directory. `get PATH` asks the metrics port of n1, and `portal
 * FILTER` tests the status that its portal shows with jq. */
static bool shell(const struct cluster *c, const char *command)
{
    char script[2 * TEXT_LEN];

    (void)snprintf(
        script, sizeof script,
        "cd '%s' || exit; kluisd='%s'\n"
        "port() { sed -n \"s/.*$1.* port=\\([0-9]*\\).*/\\1/p\" n1.log | tail -n 1; }\n"
        "get() { curl -s --noproxy '*' -m 30 127.0.0.1:$(port 'metrics are served')\"$@\"; }\n"
        "portal() {\n"
        "  curl -sf --noproxy '*' -m 30 --cacert ca.crt -H 'Authorization: Bearer %s' -o portal "
        "\\\n"
        "    --connect-to ::127.0.0.1:$(port 'HTTPS is served') \\\n"
        "    'https://management.kv.test/providers/Kluis.Cluster/status?api-version=2023-07-01' "
        "&&\n"
        "  jq -e \"$1\" portal >/dev/null\n"
        "}\n%s",
        cluster_dir(c), cluster_program(c), cluster_token(c), command);
    return system(script) == 0;
}

static void await(const struct cluster *c, const char *command)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * 1000ull;

    while (!shell(c, command)) {
        if (harness_now_us() > until_us) {
            (void)shell(c, "cat portal; tail n1.log");
            fail_msg("never true: %s", command);
        }
        harness_sleep_ms(100);
    }
}

/* Repeats a command until it succeeds and its output has the text. */
static void await_cli(struct cluster *c, const char *text, const char *const *words)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * 1000ull;
    char out[TEXT_LEN];

    while (cluster_cli(c, words, out, sizeof out) != 0 || strstr(out, text) == NULL) {
        if (harness_now_us() > until_us) {
            fail_msg("kluis %s %s never says '%s': %s", words[0], words[1], text, out);
        }
        harness_sleep_ms(100);
    }
}
#define SAYS(c, text, ...)  await_cli(c, text, (const char *[]){__VA_ARGS__, NULL})
#define HEALTH_HAS(c, text) SAYS(c, text, "cluster", "status", "--query", "health")

/* Runs kluisd --check for n1, and compares its exit code and its output. */
static void check_config(struct cluster *c, int code, const char *text)
{
    char command[TEXT_LEN];

    (void)snprintf(command, sizeof command,
                   "\"$kluisd\" --check --config n1.conf >said 2>&1\n"
                   "[ $? = %d ] && grep -qF -e \"%s\" said || { cat said; false; }",
                   code, text);
    CHECK(shell(c, command));
}

/* A backup of group 1 that never advances. Its first page is read again and again, since the node
 * drops the state of a backup that blocks other work and is not read. */
struct slow_backup {
    struct kluis_client *client;
    uint8_t id[16];
    Kluis__V1__ClusterBackupBeginResponse *begun;
    pthread_t reader;
    atomic_bool stop;
};

/* Returns the status. When type is not NULL, *out receives the response. */
static enum kluis_status call(struct kluis_client *client, const char *method, bool write,
                              const ProtobufCMessage *request,
                              const ProtobufCMessageDescriptor *type, void **out)
{
    uint8_t packed[TEXT_LEN];
    uint8_t *response = NULL;
    size_t len = 0;
    const enum kluis_status st =
        kluis_call(client, method, packed, protobuf_c_message_pack(request, packed), write, NULL,
                   WAIT_MS, &response, &len);

    if (st == KLUIS_OK && type != NULL) {
        *out = protobuf_c_message_unpack(type, NULL, len, response);
    }
    kluis_bytes_free(response, len);
    return st;
}

static void *read_first_page(void *arg)
{
    struct slow_backup *b = arg;
    Kluis__V1__ClusterBackupReadRequest request = KLUIS__V1__CLUSTER_BACKUP_READ_REQUEST__INIT;

    request.group = 1;
    request.head = b->begun->head;
    request.cursor = b->begun->cursor;
    while (!atomic_load(&b->stop)) {
        (void)call(b->client, "/kluis.v1.Cluster/BackupRead", false, &request.base, NULL, NULL);
        harness_sleep_ms(500);
    }
    return NULL;
}

/* The result is static, so that the reader may outlive a test that fails. */
static struct slow_backup *backup_begin(struct kluis_client *client)
{
    Kluis__V1__ClusterBackupBeginRequest request = KLUIS__V1__CLUSTER_BACKUP_BEGIN_REQUEST__INIT;
    static struct slow_backup b = {.id = {1}};
    void *begun = NULL;

    request.group = 1;
    request.id = (ProtobufCBinaryData){sizeof b.id, b.id};
    CHECK_EQ(call(client, "/kluis.v1.Cluster/BackupBegin", true, &request.base,
                  &kluis__v1__cluster_backup_begin_response__descriptor, &begun),
             KLUIS_OK);
    b.client = client;
    b.begun = begun;
    CHECK_EQ(pthread_create(&b.reader, NULL, read_first_page, &b), 0);
    return &b;
}

static void backup_end(struct slow_backup *b)
{
    Kluis__V1__ClusterBackupEndRequest request = KLUIS__V1__CLUSTER_BACKUP_END_REQUEST__INIT;

    atomic_store(&b->stop, true);
    CHECK_EQ(pthread_join(b->reader, NULL), 0);
    request.group = 1;
    request.id = (ProtobufCBinaryData){sizeof b->id, b->id};
    CHECK_EQ(call(b->client, "/kluis.v1.Cluster/BackupEnd", true, &request.base, NULL, NULL),
             KLUIS_OK);
    protobuf_c_message_free_unpacked(&b->begun->base, NULL);
}

/* A backup that holds up shredding and a rotation shows in the status and the metrics until it
 * ends. The node stays ready, since it serves. */
TEST(problems, work_blocked_by_a_backup)
{
    struct cluster *c = cluster_new(&(struct cluster_options){
        .nodes = 1, .extra_config = "shred_within = 10s", .this_config = METRICS});
    struct kluis_client *client = cluster_client(c);
    struct slow_backup *backup;

    cluster_make_vault(client, "team");
    CHECK_EQ(kluis_secret_set(client, "team", "db", "x", 1, NULL, WAIT_MS, NULL), KLUIS_OK);
    HEALTH_HAS(c, "all is well");
    backup = backup_begin(client);
    SAYS(c, "", "secret", "delete", "--vault-name", "team", "--name", "db");
    SAYS(c, "", "secret", "purge", "--vault-name", "team", "--name", "db");
    SAYS(c, "", "operator", "rotate", "--no-wait");

    HEALTH_HAS(c, "n1: group 1 cannot shred (erase from disk) purged data yet: a running backup "
                  "still reads the purged data");
    HEALTH_HAS(c, "n1: the root key rotation is blocked: a backup of group 1 is being read");
    SAYS(c, "see kluis operator key-status", "cluster", "status");
    await(c, "[ $(get /metrics | grep -c '^kluis_problem{kind=\"[a-z]*_blocked\".* 1$') = 2 ]");
    await(c, "get /readyz -f | grep -qx ok");

    backup_end(backup);
    HEALTH_HAS(c, "all is well");
    await(c, "get /metrics | grep ^kluis_problem >series && ! grep -qv ' 0$' series");
    kluis_close(client);
    cluster_free(c);
}

/* Adds the object's record to the batch, with one bit of its wrapped key changed. */
static bool damage_key(void *batch, struct kl_bytes key, struct kl_bytes value)
{
    Kluis__Store__ObjectRecord *object =
        kluis__store__object_record__unpack(NULL, value.len, value.ptr);
    uint8_t packed[TEXT_LEN];

    CHECK(object != NULL && value.len <= sizeof packed);
    object->wrapped_key.data[object->wrapped_key.len - 1] ^= 1;
    kl_batch_put(batch, key,
                 kl_bytes_of(packed, kluis__store__object_record__pack(object, packed)));
    kluis__store__object_record__free_unpacked(object, NULL);
    return true;
}

/* An object whose key does not open stops the rotation of its vault's key until it is purged. */
TEST(problems, vault_rotation_fails)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1, .this_config = METRICS});
    struct kl_kv *kv = NULL;
    struct kl_batch batch;
    char dir[TEXT_LEN];
    char err[256];

    SAYS(c, "", "vault", "create", "--name", "team");
    SAYS(c, "", "secret", "set", "--vault-name", "team", "--name", "db", "--value", "x");
    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    (void)snprintf(dir, sizeof dir, "%s/g1/state", cluster_data_dir(c, 0));
    CHECK_OK(kl_kv_leveldb_open(dir, 1 << 20, &kv, err, sizeof err));
    kl_batch_init(&batch, 1 << 20);
    CHECK_OK(kl_kv_scan(kv, NULL, kl_bytes_str("s"), kl_bytes_str("t"), damage_key, &batch));
    CHECK_OK(kl_kv_write(kv, &batch, true));
    kl_batch_done(&batch);
    kl_kv_close(kv);
    cluster_start(c, 0);

    SAYS(c, "", "vault", "rotate-key", "--name", "team", "--no-wait");
    HEALTH_HAS(c, "n1: the rotation of a vault's encryption key keeps failing");
    CHECK(cluster_log_wait(c, 0, "cannot continue the rotation of a vault's key vault=team",
                           WAIT_MS));
    await(c, "get /metrics | grep -q '^kluis_problem{kind=\"vault_rotation_failing\".* 1$'");
    await(c, "get /readyz -f | grep -qx ok");
    SAYS(c, "", "secret", "delete", "--vault-name", "team", "--name", "db");
    SAYS(c, "", "secret", "purge", "--vault-name", "team", "--name", "db");
    HEALTH_HAS(c, "all is well");
    cluster_free(c);
}

/* The portal shows a renewed certificate of another node at once, and a mirror that is gone although
 * nobody has written since. */
TEST(problems, portal)
{
    struct cluster *c = cluster_new(&(struct cluster_options){
        .nodes = 3,
        .extra_config = DOMAIN,
        .this_config = HTTPS,
        .regions = "[region west]\npair = east\n[region east]\npair = west\n",
        .region = (const char *[]){"west", "west", "east"},
    });

    CHECK(cluster_log_has(c, 0, "lacks the names *.vault.kv.test,management.kv.test,"));
    check_config(c, 0, "lacks the names *.vault.kv.test,management.kv.test,");
    CHECK(shell(c, "\"$kluisd\" --issue . --name n1 --cluster test --node-id 1 --hosts "
                   "'127.0.0.1,localhost,*.vault.kv.test,management.kv.test,login.kv.test,"
                   "graph.kv.test' 2>/dev/null"));
    check_config(c, 0, ": ok");
    CHECK(shell(c, "! grep 'lacks the names' said"));
    cluster_signal(c, 0, SIGHUP);
    await(c, "portal '[.nodes[].problems[]] == [] and ([.groups[].members[].connected] | "
             "length == 9 and all)'");

    CHECK(shell(c, "\"$kluisd\" --issue . --name n2 --renew --days 20 2>/dev/null"));
    cluster_signal(c, 1, SIGHUP);
    await(c, "portal '.nodes[1].certificateExpires < .nodes[2].certificateExpires[:4] and "
             "[.nodes[1].problems[].kind] == [\"certificate_expiring\"]'");

    cluster_kill(c, 2);
    await(c, "portal '[.groups[1].members[] | select(.connected | not).node] == [\"n3\"]'");
    await(c, "portal '[.nodes[].connectedToAny] == [true, true, false]'");
    cluster_free(c);
}

/* --check refuses a seal that would leave the node sealed, whether the node runs or not, and
 * follows a reseal. */
TEST(problems, wrong_seal)
{
    static const char refusal[] = "this seal does not open the cluster's keyring";
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char proof[TEXT_LEN];
    char other[TEXT_LEN];

    await(c, "[ -s */seal-id ]");
    check_config(c, 0, ": ok");
    CHECK(shell(c, "\"$kluisd\" --make-seal other && cp -p seal first && cp other seal"));
    check_config(c, EXIT_CONFIG, refusal);
    cluster_kill(c, 0);
    check_config(c, EXIT_CONFIG, refusal);

    CHECK(shell(c, "cp first seal && umask 077 && \"$kluisd\" --operator-token seal >proof && "
                   "cat */seal-id >before"));
    cluster_start(c, 0);
    HEALTH_HAS(c, "all is well");
    (void)snprintf(proof, sizeof proof, "%s/proof", cluster_dir(c));
    (void)snprintf(other, sizeof other, "%s/other", cluster_dir(c));
    SAYS(c, "", "operator", "reseal", "--provider", "file", "--file", other, "--proof-file", proof);
    await(c, "! cmp -s */seal-id before");
    check_config(c, EXIT_CONFIG, refusal);
    HEALTH_HAS(c, "would be sealed after a restart");
    CHECK(shell(c, "cp other seal"));
    HEALTH_HAS(c, "all is well");
    check_config(c, 0, ": ok");
    cluster_free(c);
}

static void restart_two(struct cluster *c)
{
    cluster_kill(c, 0);
    cluster_kill(c, 1);
    cluster_start(c, 0);
    cluster_start(c, 1);
}

/* Until the cluster stores its topology, an added region is refused by --check, by a reload and at
 * the start. Earlier releases accepted it; the name of a vault that was then to be created there
 * becomes free once it is taken out. n3 never runs, so the topology is not stored. */
TEST(problems, added_region)
{
    static const char refusal[] = "region north was added to the configuration";
    struct cluster *c = cluster_new(
        &(struct cluster_options){.nodes = 3, .regions = "[region west]\n", .only_files = true});
    const struct cluster_options grown = {.regions = "[region west]\n[region north]\n",
                                          .region =
                                              (const char *[]){"west", "west", "west", "north"}};
    char out[TEXT_LEN];

    restart_two(c);
    await(c, "[ $(ls */regions 2>/dev/null | wc -l) = 2 ]");
    (void)cluster_grow(c, &grown); /* n4 never runs. */
    CHECK(shell(c, "for n in n1 n2; do cp $n.conf $n.good; echo '[region north]' >>$n.conf\n"
                   "sed -n '/^.node n4/,/^witness/p' n4.conf >>$n.conf; done"));
    check_config(c, EXIT_CONFIG, refusal);
    cluster_signal(c, 0, SIGHUP);
    CHECK(cluster_log_wait(c, 0, "reload refused", WAIT_MS));
    cluster_kill(c, 0);
    cluster_start(c, 0);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), EXIT_CONFIG);
    CHECK(shell(c, "grep -q 'cannot start.*region north was added' n1.log"));

    CHECK(shell(c, "rm */regions")); /* as in the data directory of an earlier release */
    restart_two(c);
    SAYS(c, "", "vault", "create", "--name", "fine", "--location", "west");
    CHECK_NE(cluster_cli(c,
                         (const char *[]){"vault", "create", "--name", "stuck", "--location",
                                          "north", "--timeout", "3", NULL},
                         out, sizeof out),
             0);
    CHECK(shell(c, "! grep 'freeing the name' n1.log n2.log"));
    CHECK(shell(c, "cp n1.good n1.conf; cp n2.good n2.conf"));
    restart_two(c);
    SAYS(c, "", "vault", "create", "--name", "stuck", "--location", "west");
    SAYS(c, "fine", "vault", "list");
    cluster_free(c);
}

/* A vault group without a majority stops a rolling restart, but leaves the balancer a backup pool. */
TEST(problems, one_group_has_no_leader)
{
    static const char *const regions[] = {"west", "west", "east", "east", "east"};
    struct cluster *c =
        cluster_new(&(struct cluster_options){.nodes = 5,
                                              .region = regions,
                                              .regions = "[region west]\n[region east]\n",
                                              .this_config = METRICS});

    await(c, "get /readyz -f >/dev/null");
    cluster_kill(c, 1);
    await(c, "get /readyz | grep -q 'group 1 has no leader' && get /emergencyz -f >/dev/null");
    cluster_kill(c, 2);
    cluster_kill(c, 3);
    await(c, "get /emergencyz | grep -q 'group 0 has no leader'");
    cluster_free(c);
}

/* A file in the place of a new group's directory makes the task for replicas fail until the file is
 * removed. The node stays ready. */
TEST(problems, a_task_keeps_failing)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1, .this_config = METRICS});
    char path[TEXT_LEN];
    FILE *obstacle;

    HEALTH_HAS(c, "all is well");
    await(c, "[ $(get /metrics | grep -c '^kluis_task_last_success.* [1-9]') = 13 ]");
    (void)snprintf(path, sizeof path, "%s/g2", cluster_data_dir(c, 0));
    obstacle = fopen(path, "w");
    CHECK(obstacle != NULL && fclose(obstacle) == 0);
    SAYS(c, "", "region", "update", "--name", "west", "--shards", "2", "--no-wait");

    HEALTH_HAS(c, "n1: a background task keeps failing: replicas (");
    SAYS(c, "permissions of data_dir", "cluster", "status");
    await(c, "get /metrics | grep -q '^kluis_problem{kind=\"task_failing\".* 1$'");
    await(c, "get /metrics | grep '^kluis_task_last_failure.* [1-9]' >series && "
             "! grep -qv replicas series");
    CHECK(shell(c, "get /readyz -f | grep -qx ok"));

    CHECK_EQ(remove(path), 0);
    HEALTH_HAS(c, "all is well");
    cluster_free(c);
}

/* No round of a task fails while the node has no majority, during elections, or while it is
 * sealed. */
TEST(problems, tasks_do_not_fail_for_other_problems)
{
    static const char none_failed[] =
        "get /metrics >series && [ $(grep -c '^kluis_task_last_failure.* 0$' series) = 13 ] && "
        "[ $(grep -c '^kluis_task_last_success.* [1-9]' series) = 13 ]";
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3, .this_config = METRICS});

    HEALTH_HAS(c, "all is well");
    cluster_signal(c, 1, SIGSTOP);
    cluster_signal(c, 2, SIGSTOP);
    await(c, "get /readyz | grep -q 'has no leader'");
    cluster_signal(c, 1, SIGCONT);
    cluster_signal(c, 2, SIGCONT);
    HEALTH_HAS(c, "all is well");
    await(c, none_failed);

    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    CHECK(shell(c, "sed -i 's/^seal_file.*/seal_file = off/' n1.conf"));
    cluster_start(c, 0);
    await(c, "get /readyz | grep -q 'cannot load the seal'");
    await(c, none_failed);
    cluster_free(c);
}
