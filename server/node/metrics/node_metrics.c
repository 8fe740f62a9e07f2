/*
 * Writes the metrics of the node as a whole; deploy/docs/monitoring.md lists them. Label values
 * come only from constants and node names, never from a client's request.
 */
#include "server/node/metrics/monitor.h"

#include "server/node/metrics/expiry_scan.h"
#include "server/node/node_parts.h"
#include "server/node/tasks/backups/backup_age.h"
#include "server/node/tasks/issuers/issuers.h"
#include "server/node/tasks/webhooks/webhooks.h"

#include <assert.h>
#include <math.h>

/* Converts Unix milliseconds to seconds. Returns NaN for 0, which means that the time is not
 * set. */
static double seconds_of(uint64_t ms)
{
    return ms == 0 ? NAN : (double)ms / 1e3;
}

static bool was_called(const struct kl_tally *t)
{
    for (size_t i = 0; i < KL_BUCKETS; i++) {
        if (atomic_load(&t->duration.buckets[i]) != 0) {
            return true;
        }
    }
    return false;
}

/* Writes the request counters and latencies. Series with a count of zero are omitted, because every
 * operation with every status would give thousands. */
static void expose_requests(struct kl_exposition *e, const struct kl_node *node)
{
    size_t n;
    const struct kl_tally *tallies = kl_dispatch_tallies(node->dispatch, &n);

    kl_expose_family(e, "kluis_requests_total", "Calls that this node has answered.");
    for (size_t i = 0; i < n; i++) {
        for (unsigned status = 0; status < KL_STATUSES; status++) {
            const uint64_t count = atomic_load(&tallies[i].answers[status]);

            if (count != 0) {
                kl_expose_sample(e,
                                 KL_LABELS("operation", tallies[i].operation, "status",
                                           kl_status_name((enum kl_status)status)),
                                 (double)count);
            }
        }
    }
    kl_expose_histograms(e, "kluis_request_duration_seconds",
                         "Time from the arrival of a call until its reply.");
    for (size_t i = 0; i < n; i++) {
        if (was_called(&tallies[i])) {
            kl_expose_histogram(e, KL_LABELS("operation", tallies[i].operation),
                                &tallies[i].duration);
        }
    }
}

static void expose_load(struct kl_exposition *e, const struct kl_node *node)
{
    static const char *const queues[] = {
        [KL_SLOT_NONE] = "worker",     [KL_SLOT_BLOB] = "backup",       [KL_SLOT_DIGEST] = "digest",
        [KL_SLOT_KEY] = "key",         [KL_SLOT_PASSWORD] = "password", [KL_SLOT_HSM] = "token",
        [KL_SLOT_COMPUTE] = "compute",
    };
    struct kl_dispatch_counters calls;
    struct kl_net_counters net;
    size_t waiting[KL_SLOTS];

    static_assert(sizeof queues / sizeof queues[0] == KL_SLOTS,
                  "every concurrency slot needs a queue label");
    kl_dispatch_counters(node->dispatch, &calls);
    kl_dispatch_waiting(node->dispatch, waiting);
    kl_net_counters(node->net, &net);
    kl_expose(e, "kluis_slow_requests_total", "Calls that took slow_call or longer.",
              (double)calls.slow);
    kl_expose(e, "kluis_requests_held_total", "Calls that waited for a vault move to switch.",
              (double)(calls.held_frozen + calls.held_switched));
    kl_expose(e, "kluis_event_waits", "Calls currently waiting for events.",
              (double)calls.event_waits);
    kl_expose(e, "kluis_event_waits_refused_total",
              "Calls that did not wait for events because the limit was reached.",
              (double)calls.event_waits_refused);
    kl_expose(e, "kluis_requests_in_flight", "Calls currently in progress.", (double)calls.active);
    kl_expose_family(
        e, "kluis_requests_queued",
        "Calls waiting for a worker thread, or for a concurrency slot for slow operations.");
    for (size_t i = 0; i < KL_SLOTS; i++) {
        kl_expose_sample(e, KL_LABELS("queue", queues[i]), (double)waiting[i]);
    }
    kl_expose_family(e, "kluis_callers_limited_total",
                     "Times that a limit which callers share was applied to one of them.");
    for (enum kl_shared_limit limit = 0; limit < KL_SHARED_LIMITS; limit++) {
        kl_expose_sample(e, KL_LABELS("limit", kl_shared_limit_name(limit)),
                         (double)calls.limited[limit]);
    }
    kl_expose(e, "kluis_connection_memory_bytes", "Memory used by open connections.",
              (double)net.bytes);
    kl_expose(e, "kluis_connections_shed_total",
              "Connections closed because the memory limit or the connection limit was reached.",
              (double)net.shed);
    kl_expose(e, "kluis_connections_refused_total",
              "New connections rejected because the connection limit was reached.",
              (double)net.refused);
}

static void expose_cluster(struct kl_exposition *e, struct kl_node *node)
{
    const size_t n = node->view.nodes_n;
    struct kl_clock_view clock;

    kl_expose_family(e, "kluis_peer_connected", "1 when the other node is connected.");
    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *peer = &node->infos[i];

        if (peer->node_id != node->view.node_id && (peer->marks & KL_NODE_REMOVED) == 0) {
            kl_expose_sample(e, KL_LABELS("peer", peer->name),
                             kl_peers_connected(node->peers, peer->node_id));
        }
    }
    kl_node_clock_view(node->clock, &clock);
    kl_expose_family(e, "kluis_clock_offset_seconds",
                     "How far this node's clock is ahead of the cluster's time.");
    for (size_t i = 0; i < clock.nodes_n; i++) {
        if (clock.nodes[i].node_id == node->view.node_id && clock.nodes[i].known) {
            kl_expose_sample(e, NULL, (double)clock.nodes[i].ahead_ms / 1e3);
        }
    }
    kl_expose(e, "kluis_cluster_time_lag_seconds",
              "How far the cluster's time is behind the majority of the clocks; 0 if they agree.",
              (double)clock.lag_ms / 1e3);
    kl_expose(e, "kluis_purges_held",
              "1 while scheduled purges wait because the clocks are in doubt.", clock.held);
}

static void expose_maintenance(struct kl_exposition *e, const struct kl_node *node)
{
    uint64_t made;
    uint64_t failing;

    kl_backups_counts(node->backups, &made, &failing);
    kl_expose(e, "kluis_backups_total", "Scheduled backups that this node has made.", (double)made);
    kl_expose(e, "kluis_cluster_backup_age_seconds",
              "Age of the newest complete cluster backup that was reported to this node.",
              kl_backup_age_s(node));
    kl_expose(e, "kluis_purges_total", "Scheduled purges that this node has carried out.",
              (double)kl_reconciler_purged(node->reconciler));
    kl_expose(e, "kluis_log_dropped_lines_total", "Log lines that no destination has accepted.",
              (double)kl_log_dropped());
    kl_expose(e, "kluis_audit_lost_records_total",
              "Audit records that could not be written to any destination.",
              (double)kl_audit_lost(node->audit));
    kl_expose(e, "kluis_audit_failing",
              "1 while audit records cannot be written to any destination.",
              (double)kl_audit_fails(node->audit));
    kl_expose(e, "kluis_audit_log_span_seconds",
              "Age of the oldest record in this node's audit files; 0 without a file or a record.",
              (double)kl_audit_span_ms(node->audit) / 1000);
}

static void expose_tasks(struct kl_exposition *e, struct kl_runner *runner)
{
    struct kl_task_report tasks[KL_TASKS];
    size_t n = 0;

    for (enum kl_task_id id = 0; id < KL_TASKS; id++) {
        n += kl_runner_report(runner, id, &tasks[n]);
    }
    kl_expose_family(e, "kluis_task_last_success_timestamp_seconds",
                     "When a round of a background task last succeeded, in Unix time, or 0.");
    for (size_t i = 0; i < n; i++) {
        kl_expose_sample(e, KL_LABELS("task", tasks[i].name), (double)tasks[i].success_ms / 1e3);
    }
    kl_expose_family(e, "kluis_task_last_failure_timestamp_seconds",
                     "When a round of a background task last failed, in Unix time, or 0.");
    for (size_t i = 0; i < n; i++) {
        kl_expose_sample(e, KL_LABELS("task", tasks[i].name), (double)tasks[i].failure_ms / 1e3);
    }
}

static void expose_webhooks(struct kl_exposition *e, struct kl_webhooks *webhooks)
{
    struct kl_webhook_counts n;

    if (webhooks == NULL) {
        return;
    }
    kl_webhooks_count(webhooks, &n);
    kl_expose_family(e, "kluis_webhooks", "Webhooks of the vaults that this node leads.");
    kl_expose_sample(e, KL_LABELS("state", "active"), (double)n.active);
    kl_expose_sample(e, KL_LABELS("state", "failing"), (double)n.failing);
    kl_expose_sample(e, KL_LABELS("state", "suspended"), (double)n.suspended);
    kl_expose(e, "kluis_webhook_backlog_events",
              "Events that wait for delivery; at most 1,000 are counted for each webhook.",
              (double)n.backlog);
    kl_expose(e, "kluis_webhook_backlog_age_seconds",
              "Age of the oldest event that waits for delivery to a webhook.",
              (double)n.backlog_age_ms / 1000);
    kl_expose_family(e, "kluis_webhook_deliveries_total", "Attempts to deliver to a webhook.");
    kl_expose_sample(e, KL_LABELS("result", "delivered"), (double)n.delivered);
    kl_expose_sample(e, KL_LABELS("result", "failed"), (double)n.failed);
    kl_expose(e, "kluis_webhook_gaps_total",
              "Times that events expired before they could be delivered to a webhook.",
              (double)n.gaps);
}

static void expose_keys(struct kl_exposition *e, const struct kl_node *node,
                        const struct kl_findings *found)
{
    kl_expose(e, "kluis_sealed",
              "1 while the node is sealed and cannot decrypt secrets; always 0 on a witness.",
              !node->view.witness && !atomic_load(&node->seal.unsealed));
    kl_expose(e, "kluis_root_key_created_timestamp_seconds",
              "Creation time of the newest root key, in Unix time.",
              seconds_of(node->seal.root_ms));
    kl_expose(e, "kluis_older_root_keys",
              "Previous root keys that the running rotation has not destroyed yet.",
              (double)node->seal.older_roots);
    kl_expose_family(e, "kluis_certificate_expiry_timestamp_seconds",
                     "Expiry time of a certificate that this node uses, in Unix time.");
    kl_expose_sample(e, KL_LABELS("certificate", "node"), seconds_of(node->own_ends_ms));
    kl_expose_sample(e, KL_LABELS("certificate", "ca"), seconds_of(node->ca_ends_ms));
    kl_expose_sample(e, KL_LABELS("certificate", "https"), seconds_of(node->https_ends_ms));
    kl_expose(e, "kluis_token_key_expiry_timestamp_seconds",
              "When the key that signs access tokens is to be replaced, in Unix time.",
              seconds_of(found->token_key_ends_ms));
    kl_expose(e, "kluis_issuer_refreshes_failing",
              "Trusted issuers whose last key refresh failed; 0 unless this node leads group 0.",
              (double)kl_issuers_failing(node->issuers));
    expose_webhooks(e, node->webhooks);
}

static void expose_disk(struct kl_exposition *e, const struct kl_node *node,
                        const struct kl_findings *found)
{
    if (found->disk_bytes != 0) {
        kl_expose(e, "kluis_disk_size_bytes", "Size of the file system of data_dir.",
                  (double)found->disk_bytes);
        kl_expose(e, "kluis_disk_available_bytes", "Free space in the file system of data_dir.",
                  (double)found->disk_free_bytes);
    }
    kl_expose(e, "kluis_disk_full", "1 while this node has no space to write.",
              atomic_load(&node->disk_full));
    kl_expose(e, "kluis_survey_age_seconds",
              "Time since the last complete disk scan, which supplies the size, vault, purge and "
              "backup metrics.",
              (double)(kl_real_clock.mono_us(kl_real_clock.ctx) - found->whole_us) / 1e6);
}

static void expose_problem(void *arg, const struct kl_problem *p)
{
    kl_expose_sample(arg, KL_LABELS("kind", p->kind, "level", kl_severity_name(p->severity)),
                     p->present);
}

void kl_expose_node(struct kl_exposition *e, struct kl_node *node, const struct kl_findings *found)
{
    kl_expose_family(e, "kluis_problem", "1 while this node has a problem of this kind.");
    kl_node_problems(node, expose_problem, e);
    expose_requests(e, node);
    expose_load(e, node);
    expose_cluster(e, node);
    expose_maintenance(e, node);
    expose_tasks(e, node->env.runner);
    expose_keys(e, node, found);
    kl_expose_expiry(e, node->expiry_scan);
    expose_disk(e, node, found);
}
