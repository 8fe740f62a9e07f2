/* Implements Cluster.CheckNode: examines this node's health and tokens, and the groups it leads. */
#include "server/handlers/cluster/findings.h"

#include "server/core/calendar.h"
#include "server/handlers/access/effective.h"
#include "server/handlers/backup/recovery.h"
#include "server/handlers/cluster/archive_status.h"
#include "server/handlers/cluster/sites.h"
#include "server/handlers/parts.h"

enum {
    CLOCK_OFF_MS = 5000,
    BACKUP_LATE_MS = 3600 * 1000,
    UNSCHEDULED_DAYS = 8, /* This allows for a weekly timer. */
};

#define BIT(name) KL_PERMISSION_BIT(KL_PERMISSION_##name)

/* ---- the node ---- */

static void add_problem(void *list, const struct kl_problem *p)
{
    char text[KL_PROBLEM_LINE_LEN];

    /* The check `restart` reports restart_unsafe with its whole cause. */
    if (p->present && strcmp(p->kind, "restart_unsafe") != 0) {
        kl_problem_line(p, text);
        kl_findings_note(list,
                         strcmp(p->kind, "certificate_expiring") == 0 ? KL_CHECK_CERTIFICATES
                                                                      : KL_CHECK_HEALTH,
                         "failed", text, p->advice, NULL);
    }
}

/* Monitoring and backup jobs may use static tokens. They reveal no value and grant no access. */
static void check_tokens(const struct kl_call *call, struct kl_finding_list *list)
{
    const uint64_t narrow = BIT(CLUSTER_READ) | BIT(CLUSTER_ADMIN) | BIT(CLUSTER_BACKUP) |
                            BIT(VAULT_GET) | BIT(VAULT_LIST) | BIT(VAULT_LIST_DELETED) |
                            BIT(SECRET_LIST) | BIT(KEY_LIST) | BIT(CERTIFICATE_LIST) |
                            BIT(SECRET_BACKUP) | BIT(KEY_BACKUP) | BIT(CERTIFICATE_BACKUP) |
                            BIT(ROLE_READ) | BIT(PRINCIPAL_READ) | BIT(SUBSCRIPTION_READ);
    size_t n = 0;
    const struct kl_principal *tokens = kl_auth_principals(call->static_tokens, &n);

    for (size_t i = 0; i < n; i++) {
        const uint64_t broad = tokens[i].permission_mask & ~narrow;
        const enum kl_permission example = (broad & BIT(SECRET_GET)) != 0 || broad == 0
                                               ? KL_PERMISSION_SECRET_GET
                                               : (enum kl_permission)__builtin_ctzll(broad);

        if (broad != 0) {
            kl_findings_fail(list, KL_CHECK_STATIC_TOKENS,
                             "the static token %s never expires, and has permissions such as %s "
                             "throughout the cluster",
                             tokens[i].name, kl_permission_name(example));
        }
    }
}

static void check_clock(const struct kl_node_view *node, struct kl_finding_list *list)
{
    struct kl_clock_view c;
    uint64_t off_ms;

    node->clock(node->ctx, &c);
    off_ms = c.wall_ms > c.calendar_ms ? c.wall_ms - c.calendar_ms : c.calendar_ms - c.wall_ms;
    if (c.calendar_ms == 0 || c.heard < c.majority) {
        kl_findings_unchecked(list, KL_CHECK_CLOCKS, "the node hears too few other clocks", NULL);
    } else if (off_ms > CLOCK_OFF_MS) {
        kl_findings_fail(list, KL_CHECK_CLOCKS, "the clock is %llu s %s the majority",
                         (unsigned long long)(off_ms + 500) / 1000,
                         c.wall_ms > c.calendar_ms ? "ahead of" : "behind");
    }
    if (c.lag_ms != 0) {
        kl_findings_note(list, KL_CHECK_CLOCKS, "failed",
                         "the cluster time differs from the clocks",
                         "See kluis cluster status, and kluis cluster confirm-time --help.", NULL);
    }
}

/* ---- its groups ---- */

struct unsaved {
    size_t n;
    char example[KL_VAULT_NAME_MAX + 1];
};

struct vault_backups {
    uint64_t time_ms, calendar_ms;
    bool exist;           /* Some vault, which may be deleted, has a backup or a schedule. */
    struct unsaved late;  /* Live vaults that have either. */
    struct unsaved never; /* Live vaults that have neither. */
};

static bool count_unsaved(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct vault_backups *b = arg;
    const bool has_backups = vault->backup != NULL || vault->backup_ms != 0;
    const bool late = vault->backup == NULL
                          ? vault->backup_ms + UNSCHEDULED_DAYS * KL_DAY_MS < b->time_ms
                          : vault->backup_failed_ms != 0 ||
                                vault->backup_due_ms + BACKUP_LATE_MS < b->calendar_ms;
    struct unsaved *u = has_backups ? &b->late : &b->never;

    b->exist = b->exist || has_backups;
    if (vault->deleted_ms == 0 && (late || vault->backup_ms == 0) && u->n++ == 0) {
        (void)snprintf(u->example, sizeof u->example, "%s", vault->name);
    }
    return true;
}

/* Marks the findings from place `first` on, which check.c drops if the archive is current. */
static void mark_unless_archived(struct kl_finding_list *list, size_t first)
{
    for (size_t i = first; i < list->n; i++) {
        list->items[i]->unless_archived = true;
    }
}

static void note_unsaved(struct kl_call *call, const struct unsaved *u, uint16_t group,
                         const char *lack, struct kl_finding_list *list)
{
    const struct kl_resource root = {.method = call->route->method};

    if (u->n != 0 && !kl_call_holds(call, KL_PERMISSION_VAULT_LIST, &root)) {
        kl_findings_fail(list, KL_CHECK_VAULT_BACKUPS, "group %u has vaults without a %s (%zu)",
                         (unsigned)group, lack, u->n);
    } else if (u->n == 1) {
        kl_findings_fail(list, KL_CHECK_VAULT_BACKUPS, "the vault %s has no %s", u->example, lack);
    } else if (u->n != 0) {
        kl_findings_fail(list, KL_CHECK_VAULT_BACKUPS,
                         "%zu vaults of group %u have no %s, such as %s", u->n, (unsigned)group,
                         lack, u->example);
    }
}

static enum kl_status check_vaults(struct kl_call *call, const struct kl_view *view, uint16_t group,
                                   struct kl_finding_list *list)
{
    Kluis__V1__ClusterCheckNodeResponse *r = kl_response(call);
    struct vault_backups b = {.time_ms = call->time_ms,
                              .calendar_ms = kl_core_calendar_ms(view, call->time_ms)};
    enum kl_status st = kl_core_vaults(view, KL_WANT_LIVE, "", count_unsaved, &b);
    size_t first;

    if (st == KL_OK && !b.exist) {
        st = kl_core_vaults(view, KL_WANT_DELETED, "", count_unsaved, &b);
    }
    r->lacks_vault_backups = r->lacks_vault_backups && !b.exist;
    note_unsaved(call, &b.late, group, "recent backup", list);
    first = list->n;
    note_unsaved(call, &b.never, group, "backup", list);
    mark_unless_archived(list, first);
    return st;
}

/* check.c judges the planned voters, which says nothing while the group has different ones. */
static void check_members(const struct kl_node_view *node, struct kl_group *group,
                          struct kl_finding_list *list)
{
    static const char why[] = "a change of the voters is not complete";
    const struct kl_voters planned = kl_voters_of(node, 0);
    struct kl_group_status status;
    bool as_planned = true;
    size_t n = 0;

    kl_group_status(group, &status);
    for (const struct kl_group_member *m = status.members; m < status.members + status.members_n;
         m++) {
        if (m->role == KL_RAFT_VOTER) {
            as_planned = as_planned && node->votes(node->ctx, status.id, m->node_id);
            n++;
        }
    }
    if (!as_planned || n != kl_voters_count(&planned, status.id, NULL)) {
        kl_findings_unchecked(list, KL_CHECK_VOTERS, why, NULL);
        kl_findings_unchecked(list, KL_CHECK_SITES, why, NULL);
    }
}

static enum kl_status check_group(struct kl_call *call, struct kl_group *group,
                                  struct kl_finding_list *list)
{
    uint32_t level = KL_LEVEL_NEWEST;
    bool saved = true;
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st != KL_OK) {
        return st;
    }
    st = kl_group_id(group) == 0 ? kl_backup_key_is_saved(call, &read.view, &saved)
                                 : check_vaults(call, &read.view, kl_group_id(group), list);
    st = st == KL_OK ? kl_core_level(&read.view, &level) : st;
    kl_group_read_local_end(group, &read);
    check_members(call->node, group, list);
    if (!saved) {
        const size_t first = list->n;

        kl_findings_fail(
            list, KL_CHECK_RECOVERY_FILE,
            "the backup key has no copy outside the cluster under the current seal, so "
            "older vault backups may be lost with the cluster");
        mark_unless_archived(list, first);
    }
    if (level < KL_LEVEL_NEWEST) {
        kl_findings_fail(list, KL_CHECK_FEATURE_LEVEL,
                         "the cluster is at feature level %u, but this release supports %d",
                         (unsigned)level, KL_LEVEL_NEWEST);
    }
    return st;
}

enum kl_status kl_plan_cluster_check_node(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    const struct kl_node_layout *layout = kl_node_layout(node);
    Kluis__V1__ClusterCheckNodeResponse *r = kl_response(call);
    struct kl_node_findings f = {.list = {.arena = call->arena}};
    struct kl_archivers archivers;
    const bool has_archivers = kl_archivers_of_node(node, &archivers) == KL_OK;

    if (r == NULL || node->examine == NULL || call->time_ms == 0) {
        return r == NULL ? KL_NO_MEMORY : KL_UNAVAILABLE;
    }
    r->lacks_vault_backups = true;
    r->groups = kl_arena_array(call->arena, layout->groups_n, sizeof *r->groups);
    r->archives = kl_arena_array(call->arena, layout->groups_n, sizeof(Kluis__V1__GroupArchive *));
    for (size_t i = 0; r->groups != NULL && r->archives != NULL && i < layout->groups_n; i++) {
        struct kl_group *group = node->group(node->ctx, layout->groups[i]);

        if (has_archivers && group != NULL && kl_group_leader(group) == node->node_id &&
            check_group(call, group, &f.list) == KL_OK) {
            r->groups[r->n_groups++] = layout->groups[i];
            f.leads[layout->groups[i]] = true;
            r->archives[r->n_archives] = kl_archive_status_message(call->arena, &archivers, group);
            r->n_archives += r->archives[r->n_archives] != NULL;
        }
    }
    node->examine(node->ctx, &f); /* This also brings the problems up to date. */
    node->problems(node->ctx, add_problem, &f.list);
    check_tokens(call, &f.list);
    check_clock(node, &f.list);
    r->checks = kl_arena_array(call->arena, KL_CHECKS, sizeof *r->checks);
    for (; r->checks != NULL && r->n_checks < KL_CHECKS; r->n_checks++) {
        r->checks[r->n_checks] = kl_pb_text(kl_checks[r->n_checks].name);
    }
    r->findings = f.list.items;
    r->n_findings = f.list.n;
    r->has_recent_cluster_backup = f.has_recent_cluster_backup;
    return kl_answer_ok(call, plan);
}
