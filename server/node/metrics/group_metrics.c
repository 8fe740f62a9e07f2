/* Metrics of the replicas that this node holds, labelled with their group;
 * deploy/docs/monitoring.md lists them. */
#include "server/node/metrics/monitor.h"

#include "common/alloc.h"
#include "server/handlers/cluster/archive_status.h"
#include "server/node/node_parts.h"

#include <stddef.h>
#include <stdio.h>

/* A snapshot of one replica's state. It is copied once per scrape, so that all metric families
 * describe the same moment. */
struct replica {
    struct kl_group *group;
    char label[8];
    struct kl_group_status status;
    struct kl_group_findings found;
    struct kl_verified verified;
    struct kl_action_failures failures;
    const Kluis__V1__GroupArchive *archive; /* NULL if the replica reports nothing about it. */
    uint64_t leads, queued, compared_ms, tables_ms, archive_lag_ms, archiver_silent_ms;
};

/* Selects the replicas that report a metric: all, those that have been scanned, scanned ones
 * that hold vaults, or those that know how current the archive is. */
enum scope { ALL, SCANNED, VAULTS, ARCHIVED };

/* A replica whose state is older than this reports nothing about the archive. */
enum { ARCHIVE_REPLICA_AGE_MAX_US = 10 * 1000 * 1000 };

#define COUNT(member) offsetof(struct replica, member), 1
#define MS(member)    offsetof(struct replica, member), 1e3

static const struct metric {
    const char *name;
    enum scope scope;
    size_t at; /* The offset of the metric's uint64_t value in struct replica. */
    double per_unit;
    const char *help;
} metrics[] = {
    {"kluis_raft_term", ALL, COUNT(status.term), "The current Raft term of this replica."},
    {"kluis_raft_is_leader", ALL, COUNT(leads), "1 when this node leads the group."},
    {"kluis_raft_leader_changes_total", ALL, COUNT(status.leader_changes),
     "Changes of leader that this node has seen."},
    {"kluis_raft_last_index", ALL, COUNT(status.last_index),
     "Index of the last entry in this replica's Raft log."},
    {"kluis_raft_commit_index", ALL, COUNT(status.commit_index),
     "Index of the last Raft log entry known to be committed."},
    {"kluis_raft_applied_index", ALL, COUNT(status.applied_index),
     "Index of the last Raft log entry applied to the store."},
    {"kluis_raft_proposals_queued", ALL, COUNT(queued),
     "Writes waiting to be appended to the Raft log."},
    {"kluis_raft_snapshots_received_total", ALL, COUNT(status.streams_received),
     "Snapshots that this replica has received from other nodes."},
    {"kluis_replica_compared_age_seconds", ALL, MS(compared_ms),
     "Time since this replica last agreed with a majority, or since the node started."},
    {"kluis_store_verified_age_seconds", ALL, MS(tables_ms),
     "Time since all table files of the store were last verified, or since the node started."},
    {"kluis_feature_level", SCANNED, COUNT(found.level), "The feature level of the group."},
    {"kluis_raft_log_size_bytes", SCANNED, COUNT(found.log_bytes),
     "Disk space used by the Raft log."},
    {"kluis_store_size_bytes", SCANNED, COUNT(found.store_bytes),
     "Disk space used by the store, including its reserved space."},
    {"kluis_vaults", VAULTS, COUNT(found.vaults),
     "Number of vaults in the group that are not deleted."},
    {"kluis_purges_due", VAULTS, COUNT(found.purges_due),
     "Deleted vaults and objects that are past their retention period but not yet purged, counted "
     "up to 10000."},
    {"kluis_purge_overdue_seconds", VAULTS, MS(found.purge_overdue_ms),
     "Time since the oldest pending purge became due."},
    {"kluis_lifetime_actions_failing", VAULTS, COUNT(failures.n),
     "Keys and certificates whose rotation, renewal or revocation list fails; 0 on followers."},
    {"kluis_backups_scheduled", VAULTS, COUNT(found.backups_scheduled),
     "Number of vaults that have a backup schedule."},
    {"kluis_backups_failing", VAULTS, COUNT(found.backups_failing),
     "Vaults whose last scheduled backup has failed."},
    {"kluis_backups_due", VAULTS, COUNT(found.backups_due),
     "Vaults whose scheduled backup is due or running."},
    {"kluis_backup_overdue_seconds", VAULTS, MS(found.backup_overdue_ms),
     "Time since the oldest pending scheduled backup became due."},
    {"kluis_backup_age_seconds", VAULTS, MS(found.backup_age_ms),
     "Longest time since the last backup, among vaults with a backup schedule."},
    {"kluis_backup_unscheduled_age_seconds", VAULTS, MS(found.unscheduled_age_ms),
     "Longest time since the last backup, among vaults without a backup schedule."},
    {"kluis_archive_lag_seconds", ARCHIVED, MS(archive_lag_ms),
     "Age of the oldest write that is not archived; 0 if there is none."},
    {"kluis_archiver_silent_seconds", ARCHIVED, MS(archiver_silent_ms),
     "Time since an archiver last called."},
};

static bool reports(const struct replica *r, enum scope scope)
{
    if (scope == ARCHIVED) {
        return r->archive != NULL;
    }
    return scope == ALL || (r->found.known && (scope == SCANNED || r->status.id != 0));
}

static void expose_metric(struct kl_exposition *e, const struct metric *f,
                          const struct replica *replicas, size_t n)
{
    kl_expose_family(e, f->name, f->help);
    for (const struct replica *r = replicas; r < replicas + n; r++) {
        uint64_t value;

        if (reports(r, f->scope)) {
            memcpy(&value, (const char *)r + f->at, sizeof value);
            kl_expose_sample(e, KL_LABELS("group", r->label), (double)value / f->per_unit);
        }
    }
}

/* Reports the leader of every active group, as 0 for groups that this node does not host. Otherwise no
 * series would remain to alert on when all nodes that host a group are down. */
static void expose_leaders(struct kl_exposition *e, struct kl_node *node,
                           const struct kl_node_layout *layout)
{
    kl_expose_family(e, "kluis_raft_leader_id",
                     "Node id of the group's leader; 0 when no leader is known.");
    for (size_t i = 0; i < layout->groups_n; i++) {
        struct kl_host_uv *host = kl_node_host(node, layout->groups[i]);
        char label[8];

        (void)snprintf(label, sizeof label, "%u", (unsigned)layout->groups[i]);
        kl_expose_sample(e, KL_LABELS("group", label),
                         host == NULL ? 0 : (double)kl_group_leader(kl_host_uv_group(host)));
    }
}

static double lag_entries(const struct replica *r, const struct kl_group_member *m)
{
    return (double)r->status.last_index - (double)m->match_index;
}

static double lag_seconds(const struct replica *r, const struct kl_group_member *m)
{
    (void)r;
    return (double)m->lag_ms / 1e3;
}

/* Reports each follower's replication lag for the groups that this node leads. Followers do not
 * know the lag. */
static void expose_lag(struct kl_exposition *e, const struct kl_node *node,
                       const struct replica *replicas, size_t n,
                       double (*lag)(const struct replica *r, const struct kl_group_member *m))
{
    for (const struct replica *r = replicas; r < replicas + n; r++) {
        for (size_t i = 0; r->leads != 0 && i < r->status.members_n; i++) {
            const struct kl_group_member *m = &r->status.members[i];
            const int at = kl_node_position(node, m->node_id);

            if (at >= 0 && m->node_id != node->view.node_id) {
                kl_expose_sample(e, KL_LABELS("group", r->label, "peer", node->infos[at].name),
                                 lag(r, m));
            }
        }
    }
}

static bool differs(const struct replica *r, uint64_t node_id)
{
    for (size_t i = 0; i < r->verified.differing_n; i++) {
        if (r->verified.differing[i].node_id == node_id) {
            return true;
        }
    }
    return false;
}

static void expose_differing(struct kl_exposition *e, const struct kl_node *node,
                             const struct replica *replicas, size_t n)
{
    kl_expose_family(e, "kluis_replica_differs",
                     "1 when the named replica's data differs from that of the other replicas.");
    for (const struct replica *r = replicas; r < replicas + n; r++) {
        for (size_t i = 0; i < r->status.members_n; i++) {
            const uint64_t id = r->status.members[i].node_id;
            const int at = kl_node_position(node, id);

            if (at >= 0) {
                kl_expose_sample(e, KL_LABELS("group", r->label, "replica", node->infos[at].name),
                                 differs(r, id));
            }
        }
    }
}

static double destination_lag(const Kluis__V1__ArchiverStatus *a)
{
    return (double)a->lag_ms / 1e3;
}

static double destination_silence(const Kluis__V1__ArchiverStatus *a)
{
    return (double)a->silent_ms / 1e3;
}

static double destination_is_empty(const Kluis__V1__ArchiverStatus *a)
{
    return a->empty;
}

static double destination_is_broken(const Kluis__V1__ArchiverStatus *a)
{
    return a->problem[0] != '\0';
}

static const struct archiver_metric {
    const char *name;
    double (*value)(const Kluis__V1__ArchiverStatus *a);
    const char *help;
} archiver_metrics[] = {
    {"kluis_archive_destination_lag_seconds", destination_lag,
     "Age of the oldest write that this archiver has not stored; 0 if there is none."},
    {"kluis_archive_destination_silent_seconds", destination_silence,
     "Time since this archiver last called."},
    {"kluis_archive_destination_empty", destination_is_empty,
     "1 when the group cannot be restored from this archiver's destination."},
    {"kluis_archive_destination_broken", destination_is_broken,
     "1 when this archiver reports that its destination is lost or damaged."},
};

static void expose_archivers(struct kl_exposition *e, const struct archiver_metric *f,
                             const struct replica *replicas, size_t n)
{
    kl_expose_family(e, f->name, f->help);
    for (const struct replica *r = replicas; r < replicas + n; r++) {
        for (size_t i = 0; r->archive != NULL && i < r->archive->n_archivers; i++) {
            const Kluis__V1__ArchiverStatus *a = r->archive->archivers[i];

            kl_expose_sample(e,
                             KL_LABELS("group", r->label, "archiver", a->id, "principal",
                                       a->principal, "destination", a->destination),
                             f->value(a));
        }
    }
}

static uint64_t ms_since(uint64_t at_us)
{
    return (kl_real_clock.mono_us(kl_real_clock.ctx) - at_us) / 1000;
}

/* Returns true if the replica can judge the archive. One that is cut off sees neither new writes nor
 * the archiver's calls, and a group that is being created or retired holds no vaults. */
static bool follows_archive(const struct kl_node_layout *layout, struct kl_group *group)
{
    for (size_t i = 0; i < layout->groups_n; i++) {
        if (layout->groups[i] == kl_group_id(group)) {
            return kl_group_is_current(group, ARCHIVE_REPLICA_AGE_MAX_US);
        }
    }
    return false;
}

static void copy_archives(struct kl_node *node, const struct kl_node_layout *layout,
                          struct kl_arena *arena, struct replica *replicas, size_t n)
{
    struct kl_archivers archivers;

    if (kl_archivers_of_node(&node->view, &archivers) != KL_OK) {
        return;
    }
    for (struct replica *r = replicas; r < replicas + n; r++) {
        if (follows_archive(layout, r->group)) {
            r->archive = kl_archive_status_message(arena, &archivers, r->group);
        }
        if (r->archive != NULL) {
            r->archive_lag_ms = r->archive->lag_ms;
            r->archiver_silent_ms = r->archive->silent_ms;
        }
    }
}

static size_t copy_replicas(struct kl_node *node, const struct kl_node_layout *layout,
                            const struct kl_findings *found, struct replica *out)
{
    size_t n = 0;

    for (size_t i = 0; i < layout->all_n; i++) {
        const uint16_t id = layout->all[i];
        struct kl_host_uv *host = kl_node_host(node, id);

        if (host != NULL) {
            struct replica *r = &out[n++];

            r->group = kl_host_uv_group(host);
            (void)snprintf(r->label, sizeof r->label, "%u", (unsigned)id);
            kl_group_status(r->group, &r->status);
            r->found = found->groups[id];
            r->leads = r->status.leader_id == node->view.node_id;
            kl_reconciler_failures(node->reconciler, &r->status, &r->failures);
            r->queued = kl_group_queued(r->group);
            kl_verifier_findings(node->verifier, id, &r->verified);
            r->compared_ms = ms_since(r->verified.compared_us);
            r->tables_ms = ms_since(r->verified.tables_us);
        }
    }
    return n;
}

void kl_expose_groups(struct kl_exposition *e, struct kl_node *node,
                      const struct kl_findings *found)
{
    const struct kl_node_revision *revision = atomic_load(&node->revision);
    const struct kl_node_layout *layout = &revision->layout;
    struct replica *replicas = kl_calloc(layout->all_n, sizeof *replicas);
    struct kl_arena arena;
    size_t n;

    if (replicas == NULL) {
        e->status = KL_NO_MEMORY;
        return;
    }
    n = copy_replicas(node, layout, found, replicas);
    kl_arena_init(&arena);
    copy_archives(node, layout, &arena, replicas, n);
    expose_leaders(e, node, layout);
    expose_differing(e, node, replicas, n);
    for (size_t i = 0; i < sizeof metrics / sizeof metrics[0]; i++) {
        expose_metric(e, &metrics[i], replicas, n);
    }
    for (size_t i = 0; i < sizeof archiver_metrics / sizeof archiver_metrics[0]; i++) {
        expose_archivers(e, &archiver_metrics[i], replicas, n);
    }
    kl_expose_family(
        e, "kluis_raft_lag_entries",
        "Raft log entries that a follower has not replicated yet; reported by the leader.");
    expose_lag(e, node, replicas, n, lag_entries);
    kl_expose_family(
        e, "kluis_raft_lag_seconds",
        "Time for which a follower has been missing a log entry; reported by the leader.");
    expose_lag(e, node, replicas, n, lag_seconds);
    kl_expose_histograms(e, "kluis_raft_commit_duration_seconds",
                         "Time from proposing a log entry until it is committed and applied; "
                         "reported by the leader.");
    for (size_t i = 0; i < n; i++) {
        kl_expose_histogram(e, KL_LABELS("group", replicas[i].label),
                            kl_group_commits(replicas[i].group));
    }
    kl_arena_done(&arena);
    kl_free(replicas);
}
