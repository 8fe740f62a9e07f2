/*
 * The health model of a node: one table of everything that can be wrong with it.
 *
 * To add a kind of problem, write its check, add a row to kinds[], and give it an entry in
 * deploy/docs/troubleshooting.md. It then appears in kluis cluster status, the portal, the metric
 * kluis_problem and the alert KluisProblem. A critical one also fails /readyz and kluis health.
 *
 * Checks run on any thread, for every probe. They must not wait for a disk or for another node.
 */
#include "server/node/node_parts.h"

#include "server/core/level.h"
#include "server/node/checks/conditions.h"
#include "server/node/checks/self_check.h"
#include "server/node/tasks/disk_share.h"
#include "server/node/tasks/issuers/issuers.h"
#include "server/node/tasks/topology/copies.h"
#include "server/node/tasks/webhooks/webhooks.h"
#include "server/rpc/emergency.h"

#include <stdio.h>

enum {
    /* The value of RAFT_VOTER; this file does not include the Raft library's header. */
    ROLE_VOTER = 1,
    /* A root key rotation is reported as blocked after this long without progress. Shorter waits
     * are normal. */
    ROTATION_WAIT_US = 5000000,
};

/* The state of one group in which this node should vote, as input for a health check. */
struct replica {
    uint16_t id;
    struct kl_group *group; /* NULL if the group is not open, in which case `status` is not set. */
    struct kl_group_status status;
};

/* The inputs of one health check, and the buffers for the texts that it produces. */
struct check {
    struct kl_node *node;
    const struct replica *replica; /* NULL in a check of the whole node. */
    /* If a check fills this in, it replaces the default message in kinds[]. */
    char message[KL_PROBLEM_TEXT_LEN];
    char detail[KL_PROBLEM_TEXT_LEN];
};

/* ---- checks of the whole node ---- */

static bool is_stopping(struct check *c)
{
    return atomic_load(&c->node->stopping);
}

static bool is_starting(struct check *c)
{
    return !atomic_load(&c->node->started);
}

static bool is_sealed(struct check *c)
{
    char space[KL_PROBLEM_SUMMARY_LEN];
    const char *why;

    if (c->node->view.witness || atomic_load(&c->node->seal.unsealed)) {
        return false;
    }
    why = kl_node_problem_text(c->node, space);
    (void)snprintf(c->message, sizeof c->message, "%s", why == NULL ? "" : why);
    return true;
}

static bool seal_file_is_stale(struct check *c)
{
    return atomic_load(&c->node->seal.unsealed) &&
           kl_seal_manager_file_is_stale(c->node->seal_manager);
}

static bool backup_key_is_exposed(struct check *c)
{
    return atomic_load(&c->node->seal.unsealed) &&
           atomic_load(&c->node->seal.backup_key_is_exposed);
}

static bool needs_reseal(struct check *c)
{
    return atomic_load(&c->node->seal.unsealed) && atomic_load(&c->node->seal.needs_reseal);
}

static bool set_detail(struct check *c, const char *text)
{
    (void)snprintf(c->detail, sizeof c->detail, "%.*s", (int)sizeof c->detail - 1, text);
    return text[0] != '\0';
}

/* Leaves out a cause that the problems `sealed` or `seal_file_stale` already report. */
static bool restart_is_unsafe(struct check *c)
{
    struct kl_self_check_results r;

    kl_self_check_results(c->node->self_check, &r);
    if (r.restart.verdict <= KL_RESTART_UNKNOWN ||
        (r.restart.verdict == KL_RESTART_SEALED &&
         (!atomic_load(&c->node->seal.unsealed) || seal_file_is_stale(c)))) {
        return false;
    }
    return set_detail(c, r.restart.why);
}

static bool reload_was_refused(struct check *c)
{
    struct kl_self_check_results r;

    kl_self_check_results(c->node->self_check, &r);
    return set_detail(c, r.reload_refusal);
}

static bool hsm_has_failed(struct check *c)
{
    struct kl_self_check_results r;

    kl_self_check_results(c->node->self_check, &r);
    return set_detail(c, r.hsm_failure);
}

static bool audit_refuses(struct check *c)
{
    return !kl_audit_takes(c->node->audit);
}

static bool audit_withholds(struct check *c)
{
    return !kl_audit_takes_values(c->node->audit) && kl_audit_takes(c->node->audit);
}

static bool audit_loses(struct check *c)
{
    return kl_audit_fails(c->node->audit) && kl_audit_takes_values(c->node->audit);
}

static bool audit_disk_is_full(struct check *c)
{
    return kl_audit_uses_reserve(c->node->audit) && !kl_audit_fails(c->node->audit);
}

static bool long_term_audit_fails(struct check *c)
{
    return kl_audit_long_term_fails(c->node->audit);
}

static bool long_term_audit_fills(struct check *c)
{
    struct kl_audit_usage usage;

    if (!kl_audit_long_term_fills(c->node->audit, &usage)) {
        return false;
    }
    if (usage.has_dropped || usage.limits_principals) {
        (void)snprintf(c->message, sizeof c->message, "the long-term audit log %s",
                       usage.has_dropped ? "is full, and has dropped records too early"
                                         : "has filled quickly, so it limits busy principals");
    }
    (void)snprintf(c->detail, sizeof c->detail,
                   "records of the last %u days use %u%%, and about %u%% of them are from %s",
                   c->node->config.audit_long_term_days, usage.percent, usage.principal_percent,
                   usage.principal[0] == '\0' ? "the cluster itself" : usage.principal);
    return true;
}

static bool disk_is_full(struct check *c)
{
    return atomic_load(&c->node->disk_full);
}

static bool growth_is_refused(struct check *c)
{
    const uint64_t limit = kl_disk_share_limit(c->node);
    struct kl_sizes_summary sizes;

    if (limit == 0) {
        return false;
    }
    sizes = kl_disk_share_summary(c->node);
    (void)snprintf(
        c->detail, sizeof c->detail,
        "the vault %s holds %llu MiB, the limit is now %llu MiB, and deleted vaults hold %llu MiB",
        sizes.largest, (unsigned long long)(sizes.bytes >> 20), (unsigned long long)(limit >> 20),
        (unsigned long long)(sizes.deleted_bytes >> 20));
    return sizes.bytes > limit;
}

static bool vault_is_large(struct check *c)
{
    return !growth_is_refused(c) && atomic_load(&c->node->vaults_near_limit);
}

static bool has_many_versions(struct check *c)
{
    const struct kl_sizes_summary sizes = kl_disk_share_summary(c->node);

    (void)snprintf(c->detail, sizeof c->detail, "%s has %llu of %d", sizes.object,
                   (unsigned long long)sizes.versions, KL_VERSIONS_MAX);
    return sizes.versions != 0;
}

static bool disk_is_hung(struct check *c)
{
    return kl_fitness_disk(c->node->fitness, c->node->view.node_id) == KL_DISK_HUNG;
}

static bool disk_is_stalled(struct check *c)
{
    return kl_fitness_disk(c->node->fitness, c->node->view.node_id) == KL_DISK_STALLED;
}

static bool rotation_is_blocked(struct check *c)
{
    char why[KL_SEAL_WHY_LEN];

    if (kl_rotation_waited_us(c->node->rotation, why) < ROTATION_WAIT_US) {
        return false;
    }
    (void)snprintf(c->detail, sizeof c->detail, "%s", why);
    return true;
}

static bool vault_rotation_fails(struct check *c)
{
    return kl_rotation_vault_fails(c->node->rotation);
}

/* Lists the other nodes that `selects` is true for in the detail text. Returns true if there are any. */
static bool name_peers(struct check *c, bool (*selects)(const struct kl_node *node, uint64_t peer))
{
    const struct kl_node *node = c->node;
    const size_t n = node->view.nodes_n;

    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *peer = &node->infos[i];
        const size_t used = strlen(c->detail);

        if (peer->node_id != node->view.node_id && (peer->marks & KL_NODE_REMOVED) == 0 &&
            selects(node, peer->node_id)) {
            (void)snprintf(c->detail + used, sizeof c->detail - used, "%s%s", used == 0 ? "" : ", ",
                           peer->name);
        }
    }
    return c->detail[0] != '\0';
}

static bool is_disconnected(const struct kl_node *node, uint64_t peer)
{
    return !kl_peers_connected(node->peers, peer);
}

static bool is_poorly_connected(const struct kl_node *node, uint64_t peer)
{
    return kl_peers_connected(node->peers, peer) &&
           kl_fitness_link_is_poor(node->fitness, peer, kl_clock_mono_us(&kl_real_clock));
}

static bool lacks_peer(struct check *c)
{
    return name_peers(c, is_disconnected);
}

static bool has_poor_link(struct check *c)
{
    return name_peers(c, is_poorly_connected);
}

/* Names the certificate that expires first in the detail text, and returns that time. */
static uint64_t name_first_expiry(struct check *c)
{
    const struct {
        const char *name;
        uint64_t ends_ms; /* 0 if there is no such certificate. */
    } all[] = {
        {"node", atomic_load(&c->node->own_ends_ms)},
        {"intermediate CA", atomic_load(&c->node->intermediate_ends_ms)},
        {"CA", atomic_load(&c->node->ca_ends_ms)},
        {"HTTPS", atomic_load(&c->node->https_ends_ms)},
    };
    char date[KL_DATE_LEN];
    size_t first = 0;

    for (size_t i = 1; i < sizeof all / sizeof all[0]; i++) {
        first = all[i].ends_ms != 0 && all[i].ends_ms < all[first].ends_ms ? i : first;
    }
    kl_validity_date(all[first].ends_ms, date);
    (void)snprintf(c->detail, sizeof c->detail, "the %s certificate is valid until %s",
                   all[first].name, date);
    return all[first].ends_ms;
}

static bool certificate_expires(struct check *c)
{
    return name_first_expiry(c) <
           kl_clock_wall_ms(&kl_real_clock) + KL_CERT_WARN_DAYS * (uint64_t)KL_DAY_MS;
}

/* Nodes often share their HTTPS certificate. If its expiry made them all unready, a load balancer
 * would also turn away the RPC clients. */
static bool certificate_has_expired(struct check *c)
{
    const unsigned conditions = kl_node_conditions(c->node);

    return (conditions & KL_CERTIFICATE_EXPIRED) != 0 ||
           ((conditions & KL_HTTPS_EXPIRED) != 0 &&
            kl_node_serving_peer_has(c->node, KL_HTTPS_VALID));
}

static bool https_has_expired(struct check *c)
{
    return (kl_node_conditions(c->node) & KL_HTTPS_EXPIRED) != 0 && !certificate_has_expired(c);
}

static bool https_is_untrusted(struct check *c)
{
    return atomic_load(&c->node->https_untrusted);
}

static bool backups_fail(struct check *c)
{
    uint64_t made;
    uint64_t failing;

    kl_backups_counts(c->node->backups, &made, &failing);
    return failing != 0;
}

static bool webhooks_fail(struct check *c)
{
    struct kl_webhook_counts n;

    kl_webhooks_count(c->node->webhooks, &n);
    (void)snprintf(c->detail, sizeof c->detail, "%llu failing and %llu suspended, such as %s",
                   (unsigned long long)n.failing, (unsigned long long)n.suspended, n.example);
    return n.failing + n.suspended != 0;
}

static bool issuer_keys_are_stale(struct check *c)
{
    return kl_issuers_failing(c->node->issuers) != 0;
}

static bool purges_are_held(struct check *c)
{
    struct kl_clock_view clock;

    kl_node_clock_view(c->node->clock, &clock);
    (void)snprintf(c->detail, sizeof c->detail, "%s", clock.held ? clock.why : "");
    return clock.held;
}

/* Lists the stuck or the failing tasks in the detail text. A disk that hangs or is full stops tasks
 * too, but it has a problem of its own, with different advice. */
static bool list_tasks(struct check *c, bool stuck)
{
    if (disk_is_hung(c) || disk_is_stalled(c) || disk_is_full(c)) {
        return false;
    }
    for (enum kl_task_id id = 0; id < KL_TASKS; id++) {
        const size_t used = strlen(c->detail);
        struct kl_task_report task;

        if (kl_runner_report(c->node->env.runner, id, &task) &&
            (stuck ? task.stuck : task.failing)) {
            (void)snprintf(c->detail + used, sizeof c->detail - used, "%s%s (%s)",
                           used == 0 ? "" : ", ", task.name,
                           stuck ? "no progress" : kl_status_info(task.fault)->text);
        }
    }
    return c->detail[0] != '\0';
}

static bool task_is_stuck(struct check *c)
{
    return list_tasks(c, true);
}

static bool task_fails(struct check *c)
{
    return list_tasks(c, false);
}

static bool limits_caller(struct check *c)
{
    return c->node->dispatch != NULL &&
           kl_dispatch_list_limited(c->node->dispatch, c->detail, sizeof c->detail);
}

/* ---- checks of each group ---- */

static bool is_closed(struct check *c)
{
    return c->replica->group == NULL;
}

static bool has_no_leader(struct check *c)
{
    return kl_group_readiness(c->replica->group, KL_VIEW_LEASE_US) == KL_READY_NO_LEADER;
}

/* Returns true if the replica has not caught up with its leader. A rolling restart waits until this
 * clears before it stops the next node. */
static bool is_behind(struct check *c)
{
    return kl_group_readiness(c->replica->group, KL_VIEW_LEASE_US) == KL_READY_BEHIND;
}

/* Leaves out a replica that the problems no_leader and behind already report. */
static bool is_below_floor(struct check *c)
{
    const uint32_t level = kl_level_said(kl_group_level(c->replica->group));

    (void)snprintf(c->detail, sizeof c->detail, "the group is at level %u", (unsigned)level);
    return level < KL_LEVEL_FLOOR &&
           kl_group_readiness(c->replica->group, KL_VIEW_LEASE_US) == KL_READY;
}

static bool withholds(struct check *c)
{
    return kl_group_withholds(c->replica->group) && !kl_group_quarantined(c->replica->group);
}

/* A quarantined metadata replica is critical, because the node uses it to authorize every call.
 * Calls to other groups can be served by other replicas. */
static bool metadata_is_quarantined(struct check *c)
{
    return c->replica->id == 0 && kl_group_quarantined(c->replica->group);
}

/* Returns true if the last replica comparison gave any node this verdict, and lists those nodes in
 * the detail text. */
static bool has_verdict(struct check *c, enum kl_replica_verdict verdict)
{
    struct kl_verified found;

    kl_verifier_findings(c->node->verifier, c->replica->id, &found);
    for (size_t i = 0; i < found.differing_n; i++) {
        const int at = kl_node_position(c->node, found.differing[i].node_id);
        const size_t used = strlen(c->detail);

        if (at >= 0 && found.differing[i].verdict == verdict) {
            (void)snprintf(c->detail + used, sizeof c->detail - used, "%s%s",
                           used == 0 ? "on " : ", ", c->node->infos[at].name);
        }
    }
    return c->detail[0] != '\0';
}

static bool has_outvoted_replica(struct check *c)
{
    return has_verdict(c, KL_REPLICA_OUTVOTED);
}

static bool has_disputed_replicas(struct check *c)
{
    return has_verdict(c, KL_REPLICA_DISPUTED);
}

static bool serves_emergency_reads(struct check *c)
{
    const uint64_t fresher = kl_emergency_fresher(c->node->dispatch, c->replica->id);
    uint64_t age_us = 0;

    if (!atomic_load(&c->node->seal.unsealed) ||
        !kl_emergency_serves(c->node->dispatch, c->replica->id, &age_us)) {
        return false;
    }
    (void)snprintf(c->detail, sizeof c->detail, "the data is %llu s old",
                   (unsigned long long)(age_us / 1000000));
    if (fresher != 0) {
        const size_t n = strlen(c->detail);

        (void)snprintf(c->detail + n, sizeof c->detail - n,
                       "; node %llu has newer data and answers instead",
                       (unsigned long long)fresher);
    }
    return true;
}

static bool is_unchecked(struct check *c)
{
    if (c->replica->id == 0) {
        (void)snprintf(c->message, sizeof c->message,
                       "was recovered, and has not yet checked where the vaults are");
    }
    return kl_node_copies_unchecked(c->node->copies, c->replica->id, c->detail);
}

static bool has_fenced_copy(struct check *c)
{
    return kl_node_copies_fenced(c->node->copies, c->replica->id, c->detail);
}

static bool has_damaged_table(struct check *c)
{
    return kl_verifier_damaged(c->node->verifier, c->replica->status.id);
}

static bool does_not_vote(struct check *c)
{
    const struct kl_node *node = c->node;
    const struct kl_group_status *status = &c->replica->status;

    for (size_t i = 0; i < status->members_n; i++) {
        if (status->members[i].node_id == node->view.node_id &&
            status->members[i].role == ROLE_VOTER) {
            return false;
        }
    }
    return (node->infos[kl_node_position(node, node->view.node_id)].marks & KL_NODE_STANDBY) == 0;
}

/* Returns true if shredding (erasing purged data from disk) is late. Shredding starts a quarter of
 * shred_within after a purge, and is retried every sixteenth of it. A known obstacle is reported
 * after two retries; any other delay after the whole of shred_within. */
static bool shredding_is_blocked(struct check *c)
{
    const uint64_t within_us = (uint64_t)c->node->config.shred_within_ms * 1000;
    const uint64_t since_us = atomic_load(&c->node->shredded_us[c->replica->id]);
    const uint64_t waited_us = since_us == 0 ? 0 : kl_clock_mono_us(&kl_real_clock) - since_us;
    const char *why = kl_group_pins(c->replica->group) != 0
                          ? "a running backup still reads the purged data"
                      : atomic_load(&c->node->disk_full) ? "the disk is full"
                                                         : NULL;

    (void)snprintf(c->detail, sizeof c->detail, "%s",
                   why == NULL ? "shredding has taken longer than shred_within" : why);
    return waited_us > (why == NULL ? within_us : within_us / 8 * 3);
}

static bool lifetime_actions_fail(struct check *c)
{
    struct kl_action_failures failures;

    kl_reconciler_failures(c->node->reconciler, &c->replica->status, &failures);
    (void)snprintf(c->detail, sizeof c->detail, "%llu in all; %.220s",
                   (unsigned long long)failures.n, failures.first);
    return failures.n != 0;
}

static bool has_resurrected(struct check *c)
{
    struct kl_verified found;

    kl_verifier_findings(c->node->verifier, c->replica->id, &found);
    return found.resurrected != 0;
}

/* ---- the table ---- */

enum scope {
    PROCESS, /* The check applies to the node, even before it has finished starting. */
    /* A health check of the whole node, which is skipped until start-up has finished. */
    NODE,
    NODE_MAY_RESTART, /* Like NODE, for a problem that does not make a restart unsafe. */
    /* The check applies to each group in which the node should vote. Its message is prefixed with
     * "group N ". */
    GROUPS,
    REPLICAS, /* Like GROUPS, but the check skips groups that are not open. */
};

/* All kinds of health problem, the most severe first. */
static const struct kind {
    const char *name;
    enum kl_severity severity;
    enum scope scope;
    bool (*is_present)(struct check *c);
    const char *message, *advice;
} kinds[] = {
    {"stopping", KL_SEVERITY_CRITICAL, PROCESS, is_stopping, "the node is stopping",
     "Wait until the node has stopped, then start it again."},
    {"starting", KL_SEVERITY_CRITICAL, PROCESS, is_starting, "the node is starting",
     "Wait until the node has opened its data directory."},
    {"sealed", KL_SEVERITY_CRITICAL, NODE, is_sealed, "the node is sealed",
     "Provide the seal file, the HSM or the shares; the node's log says which is needed."},
    {"certificate_expired", KL_SEVERITY_CRITICAL, NODE, certificate_has_expired,
     "a certificate has expired, so clients refuse this node",
     "Renew the certificate that the node's log names, then send SIGHUP to the node."},
    {"disk_hung", KL_SEVERITY_CRITICAL, NODE, disk_is_hung,
     "the disk makes no progress, so the node sends its callers to other nodes",
     "Check the storage of data_dir. The node serves again as soon as its disk does."},
    {"audit_refusing", KL_SEVERITY_CRITICAL, NODE, audit_refuses,
     "the audit log cannot be written, so audited calls are refused",
     "Free space for audit_file, or repair the other destinations in audit_to."},
    {"directory_quarantined", KL_SEVERITY_CRITICAL, REPLICAS, metadata_is_quarantined,
     "is quarantined on this node because its data differs from the majority, so this node cannot "
     "authorize calls",
     "Replace this node's data directory; see \"Replicas that differ\" in kluisd(8)."},
    {"group_closed", KL_SEVERITY_CRITICAL, GROUPS, is_closed, "is not open on this node",
     "Check the node's log for the error that closed the group."},
    {"no_leader", KL_SEVERITY_CRITICAL, REPLICAS, has_no_leader,
     "has no leader that this node can reach",
     "Check that a majority of the group's nodes are running and can reach each other."},
    {"behind", KL_SEVERITY_CRITICAL, REPLICAS, is_behind,
     "has not caught up with its leader on this node",
     "If this lasts, check the node's disk and its connection to the leader."},
    {"level_too_low", KL_SEVERITY_CRITICAL, REPLICAS, is_below_floor,
     "is not served by this node until it has reached feature level 19",
     "If this lasts, a node of 0.19.2 leads the cluster: run kluis cluster upgrade."},
    {"purge_overdue", KL_SEVERITY_CRITICAL, REPLICAS, withholds,
     "is not served by this node until overdue purged data has been erased from its disk",
     "Wait; erasing the data takes 30 seconds at most."},
    {"group_unchecked", KL_SEVERITY_WARNING, REPLICAS, is_unchecked,
     "was recovered, and serves no vault until it has compared its vaults with the other groups",
     "Start or recover the groups that have no leader. For a permanently lost region, run kluis "
     "region remove --lost."},
    {"copy_fenced", KL_SEVERITY_WARNING, REPLICAS, has_fenced_copy,
     "has a fenced copy of a vault, which may hold purged data",
     "Run kluis vault list-copies, and keep or discard each copy with kluis vault resolve."},
    {"replica_outvoted", KL_SEVERITY_WARNING, REPLICAS, has_outvoted_replica,
     "has a replica that differs from the majority",
     "Replace the data directory of the named node; see \"Replicas that differ\" in kluisd(8)."},
    {"replicas_disputed", KL_SEVERITY_WARNING, REPLICAS, has_disputed_replicas,
     "has replicas whose data differs, and no majority agrees on one state",
     "See \"Replicas that differ\" in kluisd(8)."},
    {"emergency_reads", KL_SEVERITY_WARNING, REPLICAS, serves_emergency_reads,
     "serves emergency reads, which may be out of date",
     "Restore a majority before the data is older than emergency_reads, and do not restart this "
     "node."},
    {"table_damaged", KL_SEVERITY_WARNING, REPLICAS, has_damaged_table, "has a damaged table file",
     "Replace this node's data directory; see \"Damaged or lost disk\" in kluisd(8)."},
    {"audit_withholding", KL_SEVERITY_WARNING, NODE, audit_withholds,
     "the audit log has no space or cannot be written, so this node returns no values",
     "Free space for audit_file, or repair the other destinations in audit_to."},
    {"disk_full", KL_SEVERITY_WARNING, NODE, disk_is_full, "no disk space",
     "Free space in the file system of data_dir, enlarge it, or delete and purge data."},
    {"disk_stalled", KL_SEVERITY_WARNING, NODE, disk_is_stalled,
     "the disk makes no progress, and the other nodes cannot take over",
     "Check the storage of data_dir, and any storage that the nodes share. Do not restart the "
     "node."},
    {"audit_losing", KL_SEVERITY_WARNING, NODE, audit_loses,
     "the audit log cannot be written, so audit records are lost",
     "Free space for audit_file, or repair the other destinations in audit_to."},
    {"audit_disk_full", KL_SEVERITY_WARNING, NODE, audit_disk_is_full,
     "the disk of the audit log is full, so the log uses up its reserve",
     "Free space in the file system of audit_file, or enlarge it."},
    {"task_stuck", KL_SEVERITY_WARNING, NODE, task_is_stuck, "a background task is stuck",
     "Check the storage of data_dir, seal_file and the log, and any HSM. If they work, save the "
     "node's log and restart the node."},
    {"task_failing", KL_SEVERITY_WARNING, NODE, task_fails, "a background task keeps failing",
     "Check the node's log, its memory, and the storage and permissions of data_dir. The task "
     "retries automatically."},
    {"rotation_blocked", KL_SEVERITY_WARNING, NODE, rotation_is_blocked,
     "the root key rotation is blocked",
     "Wait for the running backup, or start the node that the rotation waits for; see kluis "
     "operator key-status."},
    {"vault_rotation_failing", KL_SEVERITY_WARNING, NODE, vault_rotation_fails,
     "the rotation of a vault's encryption key keeps failing",
     "The node's log names the vault and the cause."},
    {"shredding_blocked", KL_SEVERITY_WARNING, REPLICAS, shredding_is_blocked,
     "cannot shred (erase from disk) purged data yet",
     "Wait for the running backup, or free disk space; see kluis vault purge-status and the node's "
     "log."},
    {"stray_records", KL_SEVERITY_WARNING, REPLICAS, has_resurrected,
     "holds purged records that came back",
     "The node's log names the records; see \"Records that came back\" in kluisd(8)."},
    {"https_untrusted", KL_SEVERITY_WARNING, NODE, https_is_untrusted,
     "the HTTPS certificate comes from a CA that the node no longer trusts",
     "Issue the HTTPS certificate from the current CA, then send SIGHUP; the node's log has the "
     "command."},
    {"https_expired", KL_SEVERITY_WARNING, NODE_MAY_RESTART, https_has_expired,
     "the HTTPS certificate has expired, and no other node has a valid one",
     "Renew the HTTPS certificate, then send SIGHUP to the nodes."},
    {"hsm_failed", KL_SEVERITY_WARNING, NODE_MAY_RESTART, hsm_has_failed, "the HSM has failed",
     "Repair the HSM or its connection. The node tries it again once a minute."},
    {"seal_replaced", KL_SEVERITY_WARNING, NODE_MAY_RESTART, needs_reseal,
     "a restore has brought back a seal that had been replaced",
     "Run kluis operator reseal with a new seal; the old one still makes its holder an Owner."},
    {"backup_key_exposed", KL_SEVERITY_WARNING, NODE_MAY_RESTART, backup_key_is_exposed,
     "vault and object backups are refused, because a reseal could not replace the backup key",
     "Run kluis operator rotate --backup-key."},
    {"vault_growth_refused", KL_SEVERITY_WARNING, NODE_MAY_RESTART, growth_is_refused,
     "disk space is low, so the largest vaults cannot grow",
     "Enlarge the file system of data_dir, purge data, or move the vault with kluis vault move."},
    {"restart_unsafe", KL_SEVERITY_NOTICE, NODE, restart_is_unsafe,
     "the node would not survive a restart",
     "Do not restart the node until you have repaired the named file or device."},
    {"audit_long_term_failing", KL_SEVERITY_WARNING, NODE_MAY_RESTART, long_term_audit_fails,
     "the long-term audit log cannot be written",
     "Remove the cause, which the node's log names. If this problem stays, restart the node."},
    {"audit_long_term_filling", KL_SEVERITY_WARNING, NODE_MAY_RESTART, long_term_audit_fills,
     "the long-term audit log is filling up, and drops its oldest records when it is full",
     "Check the job that uses the named principal. Then raise audit_long_term_bytes, enlarge a "
     "small disk, and restart the node."},
    {"reload_refused", KL_SEVERITY_NOTICE, NODE_MAY_RESTART, reload_was_refused,
     "the last reload was refused, so the earlier settings and static tokens still apply",
     "Remove the cause, then reload the node again."},
    {"vault_near_limit", KL_SEVERITY_NOTICE, NODE_MAY_RESTART, vault_is_large,
     "disk space is getting low, so the largest vaults may soon be unable to grow",
     "Check what fills the disk. Enlarge the file system of data_dir, or purge data."},
    {"versions_near_limit", KL_SEVERITY_NOTICE, NODE_MAY_RESTART, has_many_versions,
     "an object is close to its limit of versions",
     "Check the application that writes the object, and delete old versions."},
    {"seal_file_stale", KL_SEVERITY_NOTICE, NODE, seal_file_is_stale,
     "seal_file is not the cluster's seal, so the node would be sealed after a restart",
     "Copy the cluster's current seal to the path in seal_file."},
    {"link_unreliable", KL_SEVERITY_NOTICE, NODE, has_poor_link,
     "the link to another node is slow or keeps failing",
     "Check the link's bandwidth, packet loss and MTU, and whether either machine is overloaded."},
    {"peer_disconnected", KL_SEVERITY_NOTICE, NODE, lacks_peer, "another node is not connected",
     "Check that the other node is running; if it is, check its log, its peer_address and its "
     "certificate."},
    {"not_voting", KL_SEVERITY_NOTICE, REPLICAS, does_not_vote,
     "does not count this node as a voter yet",
     "Wait until the node has caught up. After a disk replacement, run kluis cluster "
     "replace-node."},
    {"certificate_expiring", KL_SEVERITY_NOTICE, NODE, certificate_expires,
     "a certificate needs to be renewed", "Renew the certificate, then send SIGHUP to the node."},
    {"backups_failing", KL_SEVERITY_NOTICE, NODE, backups_fail, "scheduled backups are failing",
     "The node's log names the vault and the cause."},
    {"lifetime_actions_failing", KL_SEVERITY_NOTICE, REPLICAS, lifetime_actions_fail,
     "cannot renew a certificate or a revocation list, or rotate a key",
     "Remove the cause; the next attempt follows within a day. The node's log names each object."},
    {"webhooks_failing", KL_SEVERITY_NOTICE, NODE, webhooks_fail,
     "events cannot be delivered to a webhook", "Run kluis webhook list to see the cause."},
    {"issuer_keys_stale", KL_SEVERITY_NOTICE, NODE, issuer_keys_are_stale,
     "the keys of a trusted issuer cannot be refreshed",
     "Run kluis trust list to see the issuer and the cause."},
    {"purges_held", KL_SEVERITY_NOTICE, NODE, purges_are_held,
     "scheduled purges wait because the cluster time is in doubt",
     "Correct the clocks, or confirm them with kluis cluster confirm-time."},
    {"caller_limited", KL_SEVERITY_NOTICE, NODE, limits_caller,
     "a caller has reached a limit in the last minute",
     "Check the application that uses the named principal, and reduce its calls or connections."},
};

/* ---- running the checks ---- */

static void check_node(struct kl_node *node, const struct kind *kind, struct kl_problem *p)
{
    struct check c = {.node = node};

    p->present = kind->is_present(&c);
    (void)snprintf(p->message, sizeof p->message, "%s",
                   c.message[0] == '\0' ? kind->message : c.message);
    memcpy(p->detail, c.detail, sizeof p->detail);
}

static void check_groups(struct kl_node *node, const struct kind *kind, struct kl_problem *p)
{
    struct replica r;

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_host_uv *host = kl_node_host(node, id);
        struct check c;

        /* A replica that is still joining its group does not take the node out of service. */
        if ((kind->severity == KL_SEVERITY_CRITICAL && !atomic_load(&node->expected[id])) ||
            !node->view.votes(node, id, node->view.node_id) ||
            (host == NULL && kind->scope == REPLICAS)) {
            continue;
        }
        c = (struct check){.node = node, .replica = &r};
        r.id = id;
        r.group = host == NULL ? NULL : kl_host_uv_group(host);
        if (r.group != NULL) {
            kl_group_status(r.group, &r.status);
        }
        if (!kind->is_present(&c)) {
            continue;
        }
        if (!p->present) {
            (void)snprintf(p->message, sizeof p->message, "group %u %.200s", (unsigned)id,
                           c.message[0] == '\0' ? kind->message : c.message);
            memcpy(p->detail, c.detail, sizeof p->detail);
        }
        p->present = true;
        p->groups[p->groups_n++] = id;
    }
}

void kl_node_problems(void *ctx, kl_problem_fn fn, void *arg)
{
    struct kl_node *node = ctx;
    const bool started = atomic_load(&node->started);

    for (const struct kind *k = kinds; k < kinds + sizeof kinds / sizeof kinds[0]; k++) {
        struct kl_problem p = {.kind = k->name,
                               .severity = k->severity,
                               .allows_restart = k->scope == NODE_MAY_RESTART,
                               .advice = k->advice};

        if (k->scope == PROCESS || (started && (k->scope == NODE || p.allows_restart))) {
            check_node(node, k, &p);
        } else if (started) {
            check_groups(node, k, &p);
        }
        fn(arg, &p);
    }
}

void kl_node_watch_shredding(struct kl_node *node)
{
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[i]);
        struct kl_group_status status;
        uint64_t applied;
        uint64_t age_us;

        if (host == NULL) {
            continue;
        }
        /* shredded_ms advances with every heartbeat while nothing is left to shred. It also stops
         * at a replica that has lost its leader, but that is reported as another problem, so it
         * resets the timer. */
        kl_group_status(kl_host_uv_group(host), &status);
        if (status.shredded_ms != node->shredded_ms[i] || status.leader_id == 0 ||
            kl_group_age(kl_host_uv_group(host), &applied, &age_us) != KL_OK ||
            age_us > KL_VIEW_LEASE_US || atomic_load(&node->shredded_us[i]) == 0) {
            node->shredded_ms[i] = status.shredded_ms;
            atomic_store(&node->shredded_us[i], kl_clock_mono_us(&kl_real_clock));
        }
    }
}
