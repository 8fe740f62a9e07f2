/*
 * Tests the metrics, probes and logs of real nodes with an operator's tools: curl, jq and promtool.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WAIT_MS = 60000, TEXT_LEN = 4096 };

/* Runs a command in the cluster's directory, where $n is the node's name and $port its metrics
 * port. */
static bool shell(const struct cluster *c, unsigned node, const char *command)
{
    char script[2 * TEXT_LEN];

    (void)snprintf(script, sizeof script,
                   "cd '%s' || exit; n=n%u; touch $n.log\n"
                   "port=$(sed -n 's/.*metrics are served.* port=//p' $n.log | tail -n 1)\n"
                   "get() { [ \"$port\" ] && curl -s --noproxy '*' -m 30 127.0.0.1:$port\"$@\"; }\n"
                   "add() { for line; do sed -i \"/^.this.$/a $line\" $n.conf; done; }\n"
                   "%s",
                   cluster_dir(c), node + 1, command);
    return system(script) == 0;
}

static void await(const struct cluster *c, unsigned node, const char *command)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * 1000ull;

    while (!shell(c, node, command)) {
        if (harness_now_us() > until_us) {
            (void)shell(c, node, "get /readyz; get /metrics | grep -v '^#\\|_bucket'; tail $n.log");
            fail_msg("n%u: never true: %s", node + 1, command);
        }
        harness_sleep_ms(50);
    }
}

/* Waits until a metric meets `condition`, an awk comparison such as "> 0". */
static void await_metric(const struct cluster *c, unsigned node, const char *series,
                         const char *condition)
{
    char command[TEXT_LEN];

    (void)snprintf(command, sizeof command,
                   "get /metrics | awk -v s='%s' '$1 == s && $2 %s { ok = 1 } END { exit !ok }'",
                   series, condition);
    await(c, node, command);
}

/* A new cluster raises its feature level a moment after it has begun to serve. */
static void await_ready(const struct cluster *c, unsigned node)
{
    await_metric(c, node, "kluis_feature_level{group=\"1\"}", "> 19");
    await(c, node, "get /readyz -f | grep -qx ok");
}

static void cli(struct cluster *c, const char *const *words)
{
    char out[TEXT_LEN];

    if (cluster_cli(c, words, out, sizeof out) != 0) {
        fail_msg("kluis %s %s: %s", words[0], words[1], out);
    }
}
#define KLUIS(c, ...) cli(c, (const char *[]){__VA_ARGS__, NULL})

/* Creates a cluster with a metrics listener on every node, without starting it. */
static struct cluster *watched(struct cluster_options options)
{
    struct cluster *c;

    options.only_files = true;
    c = cluster_new(&options);
    for (unsigned i = 0; i < options.nodes; i++) {
        CHECK(shell(c, i, "add 'listen_metrics = 127.0.0.1:0'"));
    }
    return c;
}

/* Metrics and probes must track a cluster from its first node to the loss of its majority. n1 is in
 * the home region, so it is the leader. */
TEST(watch, a_cluster)
{
    struct cluster *c = watched((struct cluster_options){
        .nodes = 3,
        .day_ms = 3600000,
        .extra_config = "failback_after = 1s",
        .regions = cluster_paired().regions,
        .region = (const char *[]){"west", "east", "hill"},
        .witnesses = 1u << 2,
    });

    CHECK_EQ(setenv("SERVED", SERVED, 1), 0);
    cluster_start(c, 0);
    await(c, 0, "get /readyz | grep -q sealed && ! get /readyz -f && get /livez -f | grep -qx ok");
    await_metric(c, 0, "kluis_purges_held", "== 1");
    cluster_start(c, 1);
    cluster_start(c, 2);
    for (unsigned i = 0; i < 3; i++) {
        await_ready(c, i);
    }
    KLUIS(c, "operator", "init");
    KLUIS(c, "vault", "create", "--name", "hush-vault", "--location", "west");
    do { /* a busy machine may move the lead for a while */
        await_metric(c, 0, "kluis_raft_is_leader{group=\"1\"}", "== 1");
        KLUIS(c, "secret", "set", "--vault-name", "hush-vault", "--name", "hush", "--value",
              "hush");
    } while (!shell(c, 0, "get /metrics | grep -q 'operation=\"Secrets/Set\",status=\"OK\"'"));
    await_metric(c, 0, "kluis_raft_commit_duration_seconds_sum{group=\"1\"}", "> 0");
    await_metric(c, 0, "kluis_store_size_bytes{group=\"1\"}", "> 0");
    await_metric(c, 0, "kluis_token_key_expiry_timestamp_seconds", "> 0");
    await_metric(c, 2, "kluis_vaults{group=\"1\"}", "== 1");
    await(c, 0,
          "get /metrics >scrape && grep -q ^kluis_raft_lag scrape && grep -q ^kluis_clock scrape");
    CHECK(shell(c, 0, "\"$SERVED\" <scrape && ! grep hush scrape"));
    CHECK(
        shell(c, 0, "grep -v ^kluis_ready scrape | \"$SERVED\" | grep -q 'used, but not served'"));

    cluster_kill(c, 2);
    KLUIS(c, "secret", "delete", "--vault-name", "hush-vault", "--name", "hush");
    await_metric(c, 0, "kluis_peer_connected{peer=\"n3\"}", "== 0");
    await_metric(c, 0, "kluis_raft_lag_entries{group=\"1\",peer=\"n3\"}", "> 0");
    await_metric(c, 0, "kluis_raft_lag_seconds{group=\"1\",peer=\"n3\"}", "> 0");
    cluster_kill(c, 1);
    await(c, 0, "get /readyz | grep -q 'no leader' && get /livez -f | grep -qx ok");
    await_metric(c, 0, "kluis_raft_leader_id{group=\"1\"}", "== 0");
    await_metric(c, 0, "kluis_ready", "== 0");
    cluster_free(c);
}

/* A group still has a metric series when all its nodes are down, because the KluisNoLeader alert
 * needs one. */
TEST(watch, region_without_pair_lost)
{
    struct cluster *c = watched((struct cluster_options){
        .nodes = 3,
        .regions = "[region west]\n[region east]\n",
        .region = (const char *[]){"west", "west", "east"},
    });

    cluster_start(c, 0);
    cluster_start(c, 1);
    await(c, 0, "get /readyz -f | grep -qx ok");
    await_metric(c, 0, "kluis_raft_leader_id{group=\"1\"}", "> 0");
    await_metric(c, 0, "kluis_raft_leader_id{group=\"2\"}", "== 0");
    CHECK(shell(c, 0, "[ $(get /metrics | grep -c 'group=\"2\"') = 1 ]"));
    cluster_free(c);
}

/* The metrics show a hanging backup as late, and a failed backup as failing while its schedule
 * exists, even after a restart or a backup by hand. */
TEST(watch, scheduled_backups)
{
    struct cluster *c = watched((struct cluster_options){.nodes = 1, .day_ms = 1000});
    char file[TEXT_LEN];

    CHECK(shell(
        c, 0,
        "printf '#!/bin/sh\\nwhile [ -e %s/hang ]; do sleep 0.1; done; exit 1\\n' $PWD >backup\n"
        "chmod 700 backup && touch hang && add \"backup_command = $PWD/backup\""));
    cluster_start(c, 0);
    await_ready(c, 0);
    KLUIS(c, "vault", "create", "--name", "team");
    await_metric(c, 0, "kluis_backup_unscheduled_age_seconds{group=\"1\"}", "> 0");
    KLUIS(c, "vault", "schedule-backup", "--name", "team", "--every", "24h");
    await_metric(c, 0, "kluis_backup_overdue_seconds{group=\"1\"}", "> 0.3");
    await_metric(c, 0, "kluis_backup_age_seconds{group=\"1\"}", "> 0.3");
    await_metric(c, 0, "kluis_backups_failing{group=\"1\"}", "== 0");
    CHECK(shell(c, 0, "rm hang"));
    await_metric(c, 0, "kluis_backups_failing{group=\"1\"}", "== 1");
    await_metric(c, 0, "kluis_backup_overdue_seconds{group=\"1\"}", "== 0");
    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    CHECK(shell(c, 0, "touch hang && : >$n.log"));
    cluster_start(c, 0);
    await_metric(c, 0, "kluis_backups_failing{group=\"1\"}", "== 1");
    (void)snprintf(file, sizeof file, "%s/team.vault", cluster_dir(c));
    KLUIS(c, "vault", "backup", "--name", "team", "--file", file);
    await_metric(c, 0, "kluis_backups_failing{group=\"1\"}", "== 1");
    KLUIS(c, "vault", "schedule-backup", "--name", "team", "--never");
    await_metric(c, 0, "kluis_backups_failing{group=\"1\"}", "== 0");
    cluster_free(c);
}

/* SIGHUP switches to a new log path and closes a rotated file, but refuses a path that cannot be
 * written. */
TEST(watch, log_file)
{
    struct cluster *c = watched((struct cluster_options){.nodes = 1, .day_ms = 3600000});
    const char *const check[] = {"--check", "--config", cluster_config(c, 0), NULL};

    cluster_start(c, 0);
    await_ready(c, 0);
    CHECK(shell(
        c, 0, "add 'log_to = file' \"log_file = $PWD/log\" 'log_format = json' 'slow_call = 1ms'"));
    cluster_signal(c, 0, SIGHUP);
    await(c, 0, "grep -qs '\"what\":\"slow_call\"' log");
    KLUIS(c, "vault", "create", "--name", "team");
    KLUIS(c, "key", "create", "--vault-name", "team", "--name", "rsa");
    await(c, 0,
          "jq -r 'select(.message == \"slow call\").fields.operation' log | grep -q Keys/Create");
    CHECK(shell(c, 0, "mv log log.1 && sed -i 's,/log$,/nowhere/log,' $n.conf"));
    cluster_signal(c, 0, SIGHUP);
    await(c, 0, "grep -qs 'reload refused.*log_file .*/nowhere/log: No such file' log");
    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, WAIT_MS), 0);
    CHECK(shell(c, 0, "jq empty log log.1"));
    CHECK_EQ(cluster_run(c, 0, check), 3);
    CHECK_EQ(cluster_run(c, 0, check + 1), 3);
    cluster_free(c);
}

/* A metrics address that is in use fails the start like any other listener, and the message names
 * the configuration key. */
TEST(watch, address_taken)
{
    struct cluster *c = watched((struct cluster_options){.nodes = 2});

    cluster_start(c, 0);
    await(c, 0, "get /livez | grep -qx ok && sed -i \"/^listen_metrics/s/:0/:$port/\" n2.conf");
    CHECK_EQ(cluster_run(c, 1, (const char *[]){"--config", cluster_config(c, 1), NULL}), 6);
    CHECK(cluster_log_has(c, 1, "listen_metrics: cannot listen on 127.0.0.1:"));
    cluster_free(c);
}
