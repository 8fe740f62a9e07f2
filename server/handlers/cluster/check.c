/*
 * Implements Cluster.Check. It merges the findings of all nodes and judges the layout. A check
 * passes only if every answer that it needs has arrived.
 */
#include "server/handlers/cluster/findings.h"

#include "server/handlers/cluster/archive_status.h"
#include "server/handlers/cluster/sites.h"
#include "server/handlers/parts.h"

enum { NODE_MS = 10000 };

struct check {
    struct kl_fan_out fan_out;
    const struct kl_node_info *infos[KL_NODES_MAX]; /* In the order of fan_out.nodes. */
    struct kl_finding_list list;
    struct kl_group_answer groups[KL_GROUPS_MAX];
    bool has_cluster_backup, has_vault_backups, lacks_answer;
};

/* ---- the layout ---- */

static bool same_host(const char *a, const char *b)
{
    const char *port = strrchr(a, ':');

    return port != NULL && strncmp(a, b, (size_t)(port - a) + 1) == 0;
}

static void check_machines(struct check *c)
{
    for (size_t i = 0; i < c->fan_out.n; i++) {
        for (size_t k = 0; k < c->fan_out.n; k++) {
            if (k != i && same_host(c->infos[i]->client_address, c->infos[k]->client_address)) {
                kl_findings_note(&c->list, KL_CHECK_MACHINES, "failed",
                                 "the node has the same host in client_address as another",
                                 kl_checks[KL_CHECK_MACHINES].advice, c->infos[i]->name);
                break;
            }
        }
    }
}

/* Returns false if the cluster has only one site, so that the check `sites` does not apply. */
static bool check_voters(struct check *c, const struct kl_node_view *node)
{
    const struct kl_voters v = kl_voters_of(node, 0);
    const bool several_sites = v.n != 0 && kl_voters_count(&v, 0, v.list[0].region) < v.n;
    char why[256];

    for (size_t i = 0; i < v.layout->groups_n; i++) {
        const size_t n = kl_voters_count(&v, v.layout->groups[i], NULL);

        if (n < 3 || n % 2 == 0) {
            kl_findings_fail(&c->list, KL_CHECK_VOTERS,
                             "the number of voters in group %u is %zu, but should be odd and at "
                             "least three",
                             (unsigned)v.layout->groups[i], n);
            break;
        }
    }
    if (several_sites && kl_voters_depend_on_site(&v, NULL, why, sizeof why)) {
        kl_findings_fail(&c->list, KL_CHECK_SITES, "%s", why);
    }
    return several_sites;
}

/* ---- the nodes' answers ---- */

static bool has_check(const Kluis__V1__ClusterCheckNodeResponse *r, enum kl_check_id id)
{
    for (size_t i = 0; r != NULL && i < r->n_checks; i++) {
        if (strcmp(r->checks[i], kl_checks[id].name) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns KL_CHECKS for a check that only a later release has. */
static enum kl_check_id id_of(const Kluis__V1__Finding *f)
{
    enum kl_check_id id = 0;

    while (id < KL_CHECKS && strcmp(kl_checks[id].name, f->check) != 0) {
        id++;
    }
    return id;
}

static void merge_answer(struct check *c, size_t i)
{
    const struct kl_node_answer *answer = &c->fan_out.nodes[i];
    const char *name = c->infos[i]->name;
    Kluis__V1__ClusterCheckNodeResponse *r = NULL;
    const enum kl_status st =
        answer->status != KL_OK
            ? answer->status
            : kl_arena_unpack(c->list.arena, c->fan_out.method->response, answer->response, &r);
    const bool silent = st == KL_UNAVAILABLE || st == KL_TIMEOUT;
    const char *why = silent ? "the node does not answer" : kl_status_info(st)->text;
    const char *advice = silent ? kl_checks[KL_CHECK_HEALTH].advice : "Run the check again.";

    if (st == KL_OK) {
        why = "the node runs an earlier release";
        advice = "Upgrade the node.";
    } else if (st == KL_UNAUTHENTICATED || st == KL_FORBIDDEN) {
        why = "the node refuses this token";
        advice = "Give all nodes the same [principal] sections, and reload them.";
    }
    for (enum kl_check_id id = 0; id < KL_CHECKS; id++) {
        if (id == KL_CHECK_HEALTH && silent) {
            kl_findings_note(&c->list, id, "failed", why, advice, name);
        } else if (!has_check(r, id) && (kl_checks[id].scope == KL_NEEDS_NODES ||
                                         (kl_checks[id].scope == KL_NEEDS_GROUPS && r != NULL))) {
            kl_findings_note(&c->list, id, "unchecked", why, advice, name);
        }
    }
    if (r == NULL) {
        c->lacks_answer = true;
        return;
    }
    c->has_cluster_backup = c->has_cluster_backup || r->has_recent_cluster_backup;
    c->has_vault_backups = c->has_vault_backups || !r->lacks_vault_backups;
    for (size_t k = 0; k < r->n_findings; k++) {
        const enum kl_check_id id = id_of(r->findings[k]);

        kl_findings_add(&c->list, r->findings[k],
                        id < KL_CHECKS && kl_checks[id].scope == KL_NEEDS_GROUPS ? NULL : name);
    }
    for (size_t k = 0; k < r->n_groups && r->groups[k] < KL_GROUPS_MAX; k++) {
        c->groups[r->groups[k]].checked = true;
    }
    for (size_t k = 0; k < r->n_archives && r->archives[k]->group < KL_GROUPS_MAX; k++) {
        c->groups[r->archives[k]->group].archive = r->archives[k];
    }
}

static void note_missing_groups(struct check *c, const struct kl_node_layout *layout)
{
    for (size_t i = 0; i < layout->groups_n; i++) {
        for (enum kl_check_id id = 0; !c->groups[layout->groups[i]].checked && id < KL_CHECKS;
             id++) {
            if (kl_checks[id].scope == KL_NEEDS_GROUPS) {
                kl_findings_unchecked(&c->list, id,
                                      "a group has no leader, or its leader could not be checked",
                                      NULL);
            }
        }
    }
}

/* Drops the demands that an archive meets. A recovery file is needed only for vault backups. */
static void credit_archive(struct check *c, enum kl_archive_verdict archive)
{
    bool dropped[KL_CHECKS + 1] = {}, kept[KL_CHECKS + 1] = {};
    size_t n = 0;

    for (size_t i = 0; i < c->list.n; i++) {
        Kluis__V1__Finding *f = c->list.items[i];
        const enum kl_check_id id = id_of(f);

        if (f->unless_archived && (id != KL_CHECK_RECOVERY_FILE || !c->has_vault_backups)) {
            dropped[id] = true;
        } else {
            kept[id] = true;
            c->list.items[n++] = f;
        }
    }
    c->list.n = n;
    for (enum kl_check_id id = 0; id < KL_CHECKS; id++) {
        if (!dropped[id] || kept[id]) {
            continue;
        }
        if (archive != KL_ARCHIVE_CURRENT) {
            kl_findings_unchecked(&c->list, id, "the archive could not be checked", NULL);
            continue;
        }
        kl_findings_note(&c->list, id, "passed",
                         id == KL_CHECK_RECOVERY_FILE
                             ? "the cluster has a current archive, and no vault backups"
                             : "the current archive protects the vaults that have no backups",
                         "", NULL);
    }
}

static void check_backups(struct check *c, const struct kl_node_view *node)
{
    const enum kl_archive_verdict archive = kl_archive_status_judge(node, c->groups, &c->list);

    if (archive >= KL_ARCHIVE_UNCHECKED) {
        credit_archive(c, archive);
    }
    if (archive == KL_ARCHIVE_CURRENT) {
        kl_findings_note(&c->list, KL_CHECK_CLUSTER_BACKUP, "passed",
                         "the cluster has a current archive", "", NULL);
    } else if (!c->has_cluster_backup && (c->lacks_answer || archive == KL_ARCHIVE_UNCHECKED)) {
        /* A backup through a load balancer is reported to only one node. */
        kl_findings_unchecked(&c->list, KL_CHECK_CLUSTER_BACKUP,
                              "the nodes that answer know of no recent cluster backup", NULL);
    } else if (!c->has_cluster_backup) {
        kl_findings_fail(
            &c->list, KL_CHECK_CLUSTER_BACKUP,
            "no cluster backup was made in the last 26 hours, and there is no current archive");
    }
}

/* Puts the findings in the order of the table, with one for each check that has passed. */
static void respond(struct check *c, bool several_sites, Kluis__V1__ClusterCheckResponse *r)
{
    bool found[KL_CHECKS + 1] = {false};

    for (size_t i = 0; i < c->list.n; i++) {
        found[id_of(c->list.items[i])] = true;
    }
    for (enum kl_check_id id = 0; id < KL_CHECKS; id++) {
        /* A cluster without an archive gets no finding about it. */
        if (!found[id] && id != KL_CHECK_ARCHIVE) {
            kl_findings_note(&c->list, id, "passed", kl_checks[id].passed, "", NULL);
        }
    }
    r->findings = kl_arena_array(c->list.arena, c->list.n, sizeof(Kluis__V1__Finding *));
    for (unsigned id = 0; r->findings != NULL && id <= KL_CHECKS; id++) {
        for (size_t i = 0; i < c->list.n; i++) {
            if (id_of(c->list.items[i]) == id && (id != KL_CHECK_SITES || several_sites)) {
                r->findings[r->n_findings++] = c->list.items[i];
            }
        }
    }
}

static enum kl_status answered(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                               struct kl_plan *plan)
{
    struct check *c = call->state;
    Kluis__V1__ClusterCheckResponse *r = kl_response(call);

    (void)result;
    if (status != KL_OK || r == NULL) {
        return status != KL_OK ? status : KL_NO_MEMORY;
    }
    for (size_t i = 0; i < c->fan_out.n; i++) {
        merge_answer(c, i);
    }
    note_missing_groups(c, kl_node_layout(call->node));
    check_backups(c, call->node);
    check_machines(c);
    respond(c, check_voters(c, call->node), r);
    return kl_answer_ok(call, plan);
}

enum kl_status kl_plan_cluster_check(struct kl_call *call, struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    struct check *c = kl_arena_alloc(call->arena, sizeof *c);

    if (c == NULL || node->witness) {
        return c == NULL ? KL_NO_MEMORY : KL_SEALED; /* That reply names another node. */
    }
    c->list.arena = call->arena;
    c->fan_out.method = KL_RPC(Cluster, CheckNode);
    c->fan_out.timeout_ms = NODE_MS;
    for (size_t i = 0; i < node->nodes_n && c->fan_out.n < KL_NODES_MAX; i++) {
        if ((node->nodes[i].marks & KL_NODE_REMOVED) == 0) {
            c->infos[c->fan_out.n] = &node->nodes[i];
            c->fan_out.nodes[c->fan_out.n++].node_id = node->nodes[i].node_id;
        }
    }
    call->state = c;
    *plan = (struct kl_plan){.step = KL_STEP_FAN_OUT, .fan_out = &c->fan_out, .then = answered};
    return KL_OK;
}
