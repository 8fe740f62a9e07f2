/*
 * Serves the kluis extensions to Azure's API: the placement and the backup status of a vault, and
 * the status and the checks of the cluster.
 */
#include "server/gateway/arm/arm.h"

#include "common/ip.h"
#include "server/gateway/gate_impl.h"

static const struct kl_method *const status_method = KL_RPC(Cluster, Status);

/* Returns NULL for an empty string, which json_pack's "s?" format turns into null. */
static const char *or_null(const char *text)
{
    return text[0] == '\0' ? NULL : text;
}

/* Formats a time like kl_arm_time(), but returns NULL for 0, which means "never". */
static const char *time_or_null(struct kl_exchange *x, uint64_t ms)
{
    return ms == 0 ? NULL : kl_arm_time(x, ms);
}

static json_t *schedule_json(struct kl_exchange *x, const Kluis__V1__BackupSchedule *s)
{
    if (s == NULL) {
        return json_null();
    }
    return json_pack("{s:I, s:I, s:s?, s:s?, s:s?}", "everySeconds", (json_int_t)s->every_s, "keep",
                     (json_int_t)s->keep, "next", time_or_null(x, s->next_ms), "failed",
                     time_or_null(x, s->failed_ms), "failure", or_null(s->failure));
}

/* Returns true if this node is, or is connected to, a node that keeps data in the region. A mirror
 * that is down has no lag until the next write. */
static bool reaches_region(const struct kl_node_view *node, const char *region)
{
    for (size_t i = 0; i < node->nodes_n; i++) {
        const struct kl_node_info *other = &node->nodes[i];

        if (!other->witness && (other->marks & KL_NODE_REMOVED) == 0 &&
            strcmp(other->region, region) == 0 &&
            (other->node_id == node->node_id || node->connected(node->ctx, other->node_id))) {
            return true;
        }
    }
    return false;
}

void kl_arm_vault_placement(struct kl_exchange *x)
{
    const Kluis__V1__Vault *v = kl_arm_vault(x);
    char address[KL_IP_TEXT_SIZE] = "";
    struct kl_ip ip;

    if (v != NULL) {
        /* A browser cannot find out in another way which address the vault's firewall sees. */
        if (kl_ip_parse_remote(kl_bytes_str(x->rpc->remote), &ip, NULL) == KL_OK) {
            kl_ip_format(&ip, address);
        }
        kl_gate_answer(x, 200, "",
                       json_pack("{s:s, s:s?, s:b, s:I, s:s, s:s?, s:s?, s:I, s:s?, s:o}", "home",
                                 v->location, "mirror", or_null(v->mirror), "mirrorConnected",
                                 reaches_region(x->o->node, v->mirror), "mirrorLagEntries",
                                 (json_int_t)v->mirror_lag, "leaderRegion", v->leader_region,
                                 "leader", or_null(v->leader_node), "clientAddress",
                                 or_null(address), "sizeBytes", (json_int_t)v->size_bytes,
                                 "lastBackup", time_or_null(x, v->last_backup_ms), "backupSchedule",
                                 schedule_json(x, v->backup)));
    }
}

/* ---- the cluster ---- */

/* The status responses of all nodes. Every node is asked, because only a group's leader knows the
 * replication progress of its members. */
struct scan {
    const Kluis__V1__ClusterStatusResponse *first;
    const Kluis__V1__ClusterStatusResponse *answers[KL_NODES_MAX];
    size_t n;
};

static const char *name_of(const struct scan *s, uint64_t node_id)
{
    for (size_t i = 0; i < s->first->n_nodes; i++) {
        if (s->first->nodes[i]->node_id == node_id) {
            return s->first->nodes[i]->name;
        }
    }
    return "";
}

/* Returns the entry for a node in a status response, or NULL. */
static const Kluis__V1__NodeStatus *node_in(const Kluis__V1__ClusterStatusResponse *answer,
                                            uint64_t node_id)
{
    for (size_t i = 0; answer != NULL && i < answer->n_nodes; i++) {
        if (answer->nodes[i]->node_id == node_id) {
            return answer->nodes[i];
        }
    }
    return NULL;
}

static json_t *problems_json(const Kluis__V1__ClusterStatusResponse *answer)
{
    json_t *out = json_array();

    for (size_t i = 0; answer != NULL && i < answer->n_problems + answer->n_warnings; i++) {
        const Kluis__V1__ClusterStatusResponse__Problem *p =
            i < answer->n_problems ? answer->problems[i] : answer->warnings[i - answer->n_problems];

        (void)json_array_append_new(out, json_pack("{s:s, s:s, s:s, s:s}", "kind", p->kind,
                                                   "severity", p->severity, "message", p->message,
                                                   "advice", p->advice));
    }
    return out;
}

/* Returns a node's status, or NULL. A witness is asked through Cluster.Relay, which does not show
 * it the caller's token. */
static const Kluis__V1__ClusterStatusResponse *status_of(struct kl_exchange *x,
                                                         const Kluis__V1__NodeStatus *node)
{
    const Kluis__V1__ClusterStatusRequest direct = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    Kluis__V1__ClusterRelayRequest relay = KLUIS__V1__CLUSTER_RELAY_REQUEST__INIT;
    const Kluis__V1__ClusterRelayResponse__Answer *answer;
    Kluis__V1__ClusterStatusResponse *status = NULL;
    const ProtobufCMessage *response = NULL;
    char *address = node->client_address;

    if (!node->witness || x->o->node->witness) {
        return kl_gate_call_node(x, node->node_id, status_method, &direct.base, &response) == KL_OK
                   ? (const void *)response
                   : NULL;
    }
    relay.method = kl_pb_text(status_method->path);
    relay.addresses = &address;
    relay.n_addresses = 1;
    if (kl_gate_call_node(x, x->o->node->node_id, KL_RPC(Cluster, Relay), &relay.base, &response) !=
        KL_OK) {
        return NULL;
    }
    answer = ((const Kluis__V1__ClusterRelayResponse *)response)->answers[0];
    return kl_status_from_name(answer->status) == KL_OK &&
                   kl_arena_unpack(&x->arena, status_method->response, kl_pb_view(answer->response),
                                   &status) == KL_OK
               ? status
               : NULL;
}

static json_t *ask_node(struct kl_exchange *x, const Kluis__V1__NodeStatus *node, struct scan *s)
{
    const Kluis__V1__HealthCheckRequest check = KLUIS__V1__HEALTH_CHECK_REQUEST__INIT;
    const ProtobufCMessage *response = NULL;
    const char *problem = NULL;
    const Kluis__V1__ClusterStatusResponse *answer = NULL;
    const Kluis__V1__NodeStatus *own;
    uint64_t ends_ms;
    const bool answers =
        kl_gate_call_node(x, node->node_id, KL_RPC(Health, Check), &check.base, &response) == KL_OK;

    if (answers) {
        problem = or_null(((const Kluis__V1__HealthCheckResponse *)response)->reason);
        answer = status_of(x, node);
    }
    if (answer != NULL) {
        s->answers[s->n++] = answer;
    }
    /* Prefer the node's own report: other nodes know only the certificate from their last
     * handshake, which may since have been renewed. */
    own = node_in(answer, node->node_id);
    ends_ms = (own != NULL ? own : node)->certificate_ends_ms;
    return json_pack("{s:I, s:s, s:s, s:b, s:b, s:b, s:b, s:s?, s:o, s:s?, s:s?}", "id",
                     (json_int_t)node->node_id, "name", node->name, "region", node->region,
                     "witness", node->witness, "standby", node->standby, "drained", node->drained,
                     "answers", answers, "trouble", problem, "problems", problems_json(answer),
                     "version", answer == NULL ? NULL : answer->version, "certificateExpires",
                     time_or_null(x, ends_ms));
}

/* Adds to each node whether a node that answered is connected to it. That tells a node behind a cut
 * link from one that is down. */
static void add_connections(const struct scan *s, json_t *nodes)
{
    for (size_t k = 0; k < json_array_size(nodes); k++) {
        json_t *row = json_array_get(nodes, k);
        const uint64_t id = (uint64_t)json_integer_value(json_object_get(row, "id"));
        bool connected = false;

        for (size_t i = 0; !connected && i < s->n; i++) {
            const Kluis__V1__NodeStatus *peer = node_in(s->answers[i], id);

            connected = peer != NULL && peer->connected;
        }
        (void)json_object_set_new(row, "connectedToAny", json_boolean(connected));
    }
}

/* Returns a group's status as reported by the leader with the highest term, or NULL if no leader
 * answered. */
static const Kluis__V1__GroupStatus *as_led(const struct scan *s, uint16_t group)
{
    const Kluis__V1__GroupStatus *best = NULL;

    for (size_t i = 0; i < s->n; i++) {
        for (size_t k = 0; k < s->answers[i]->n_groups; k++) {
            const Kluis__V1__GroupStatus *g = s->answers[i]->groups[k];

            if (g->group == group && strcmp(g->role, "leader") == 0 &&
                (best == NULL || g->term > best->term)) {
                best = g;
            }
        }
    }
    return best;
}

/* Returns the name of a group's leader that an answering node is connected to and follows, or NULL.
 * If no leader answered, such a leader is behind a cut link. */
static const char *followed_leader(const struct scan *s, uint16_t group)
{
    for (size_t i = 0; i < s->n; i++) {
        for (size_t k = 0; k < s->answers[i]->n_groups; k++) {
            const Kluis__V1__GroupStatus *g = s->answers[i]->groups[k];
            const Kluis__V1__NodeStatus *leader = node_in(s->answers[i], g->leader_id);

            if (g->group == group && leader != NULL && leader->connected) {
                return leader->name;
            }
        }
    }
    return NULL;
}

/* Returns true when the group's leader has a connection to the member. */
static bool is_connected(const struct scan *s, const Kluis__V1__GroupStatus *g, uint64_t node_id)
{
    for (size_t i = 0; i < s->n; i++) {
        const Kluis__V1__NodeStatus *member = node_in(s->answers[i], node_id);

        if (s->answers[i]->node_id == g->leader_id) {
            return member != NULL && member->connected;
        }
    }
    return false;
}

/* Returns the number of log entries by which a member lags, or JSON null if the leader has not
 * heard from it yet. */
static json_t *lag_json(const Kluis__V1__GroupStatus *g, const Kluis__V1__GroupStatus__Member *m)
{
    if (m->node_id == g->leader_id || m->match_index >= g->last_index) {
        return json_integer(0);
    }
    return m->match_index == 0 ? json_null()
                               : json_integer((json_int_t)(g->last_index - m->match_index));
}

static json_t *archive_json(const Kluis__V1__GroupStatus *g)
{
    json_t *archivers;

    if (g == NULL || g->archive == NULL) {
        return json_null();
    }
    archivers = json_array();
    for (size_t i = 0; i < g->archive->n_archivers; i++) {
        const Kluis__V1__ArchiverStatus *a = g->archive->archivers[i];

        (void)json_array_append_new(
            archivers,
            json_pack("{s:s?, s:s?, s:s?, s:I, s:I, s:b, s:s?}", "id", or_null(a->id), "principal",
                      or_null(a->principal), "destination", or_null(a->destination), "lagMs",
                      (json_int_t)a->lag_ms, "silentMs", (json_int_t)a->silent_ms, "empty",
                      a->empty, "problem", or_null(a->problem)));
    }
    return json_pack("{s:I, s:I, s:o}", "lagMs", (json_int_t)g->archive->lag_ms, "silentMs",
                     (json_int_t)g->archive->silent_ms, "archivers", archivers);
}

static json_t *group_json(const struct kl_node_view *node, const struct scan *s, uint16_t group)
{
    const struct kl_placement place = node->placement(node->ctx, group);
    const Kluis__V1__GroupStatus *g = as_led(s, group);
    json_t *members = json_array();

    for (size_t i = 0; g != NULL && i < g->n_members; i++) {
        const Kluis__V1__GroupStatus__Member *m = g->members[i];

        (void)json_array_append_new(
            members, json_pack("{s:s, s:s, s:b, s:o, s:I}", "node", name_of(s, m->node_id), "role",
                               m->role, "connected", is_connected(s, g, m->node_id), "lagEntries",
                               lag_json(g, m), "lagMs", (json_int_t)m->lag_ms));
    }
    return json_pack("{s:i, s:s?, s:s?, s:s?, s:s?, s:o, s:o}", "id", (int)group, "home",
                     place.home, "mirror", place.mirror, "leader",
                     g == NULL ? NULL : name_of(s, g->leader_id), "unreachableLeader",
                     g == NULL ? followed_leader(s, group) : NULL, "members", members, "archive",
                     archive_json(g));
}

/* ---- regions and moves ---- */

/* Sends a request to the metadata group's leader. Returns NULL if there is no leader or the call
 * fails. The call is not retried, so that the status stays available during an outage. */
static const void *ask_metadata(struct kl_exchange *x, const struct scan *s,
                                const struct kl_method *method, const ProtobufCMessage *request)
{
    const Kluis__V1__GroupStatus *g = as_led(s, 0);
    const ProtobufCMessage *response = NULL;

    return g != NULL && kl_gate_call_node(x, g->leader_id, method, request, &response) == KL_OK
               ? response
               : NULL;
}

/* Returns the ids of the region's groups that are being created or retired, and so hold no vaults. */
static json_t *inactive_json(const Kluis__V1__Region *r)
{
    json_t *out = json_array();

    for (size_t i = 0; i < r->n_groups; i++) {
        if (strcmp(r->groups[i]->state, "active") != 0) {
            (void)json_array_append_new(out, json_integer(r->groups[i]->group));
        }
    }
    return out;
}

static json_t *regions_json(const Kluis__V1__RegionListResponse *list)
{
    json_t *out = list == NULL ? json_null() : json_array();

    for (size_t i = 0; list != NULL && i < list->n_regions; i++) {
        const Kluis__V1__Region *r = list->regions[i];

        (void)json_array_append_new(out, json_pack("{s:s, s:s, s:s?, s:s, s:i, s:I, s:o}", "name",
                                                   r->name, "geography", r->geography, "pair",
                                                   or_null(r->pair), "state", r->state, "shards",
                                                   (int)r->shards, "vaults", (json_int_t)r->vaults,
                                                   "inactiveGroups", inactive_json(r)));
    }
    return out;
}

static json_t *change_json(struct kl_exchange *x, const Kluis__V1__RegionListResponse *list)
{
    const Kluis__V1__RegionChange *c = list == NULL ? NULL : list->change;

    return c == NULL ? json_null()
                     : json_pack("{s:s, s:s, s:s?, s:s?, s:I}", "action", c->action, "region",
                                 c->region, "started", time_or_null(x, c->started_ms), "step",
                                 or_null(c->step), "stepsLeft", (json_int_t)c->steps_left);
}

static json_t *moves_json(struct kl_exchange *x, const Kluis__V1__MoveListResponse *list)
{
    json_t *out = list == NULL ? json_null() : json_array();

    for (size_t i = 0; list != NULL && i < list->n_moves; i++) {
        const Kluis__V1__VaultMove *m = list->moves[i];

        (void)json_array_append_new(
            out, json_pack("{s:s, s:s, s:s, s:i, s:i, s:s, s:s, s:s?, s:I, s:I, s:s?}", "vault",
                           m->vault, "fromLocation", m->from_location, "toLocation", m->to_location,
                           "fromGroup", (int)m->from_group, "toGroup", (int)m->to_group, "phase",
                           m->phase, "started", kl_arm_time(x, m->started_ms), "ended",
                           time_or_null(x, m->ended_ms), "records", (json_int_t)m->records,
                           "pausedMs", (json_int_t)m->paused_ms, "detail", or_null(m->detail)));
    }
    return out;
}

void kl_arm_cluster_status(struct kl_exchange *x)
{
    const Kluis__V1__ClusterStatusRequest r = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    const struct kl_arm_heard heard = kl_arm_call(x, status_method, &r.base);
    const struct kl_node_view *node = x->o->node;
    const struct kl_node_layout *layout = kl_node_layout(node);
    struct scan s = {.first = heard.response};
    const Kluis__V1__RegionListRequest list_regions = KLUIS__V1__REGION_LIST_REQUEST__INIT;
    const Kluis__V1__MoveListRequest list_moves = KLUIS__V1__MOVE_LIST_REQUEST__INIT;
    const Kluis__V1__RegionListResponse *regions;
    const Kluis__V1__MoveListResponse *moves;
    json_t *nodes, *groups;

    if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
        return;
    }
    nodes = json_array();
    for (size_t i = 0; i < s.first->n_nodes && s.n < KL_NODES_MAX; i++) {
        if (!s.first->nodes[i]->removed) {
            (void)json_array_append_new(nodes, ask_node(x, s.first->nodes[i], &s));
        }
    }
    add_connections(&s, nodes);
    groups = json_array();
    for (size_t i = 0; i < layout->all_n; i++) {
        (void)json_array_append_new(groups, group_json(node, &s, layout->all[i]));
    }
    regions = ask_metadata(x, &s, KL_RPC(Regions, List), &list_regions.base);
    moves = ask_metadata(x, &s, KL_RPC(Moves, List), &list_moves.base);
    kl_gate_answer(
        x, 200, "",
        json_pack("{s:s, s:s, s:s?, s:o, s:o, s:o, s:o, s:o}", "name", s.first->cluster,
                  "geography", s.first->geography, "purgesHeld",
                  s.first->clock != NULL && s.first->clock->held ? s.first->clock->reason : NULL,
                  "nodes", nodes, "groups", groups, "regions", regions_json(regions),
                  "topologyChange", change_json(x, regions), "moves", moves_json(x, moves)));
}

void kl_arm_cluster_checks(struct kl_exchange *x)
{
    const Kluis__V1__ClusterCheckRequest request = KLUIS__V1__CLUSTER_CHECK_REQUEST__INIT;
    const struct kl_arm_heard heard = kl_arm_call(x, KL_RPC(Cluster, Check), &request.base);
    const Kluis__V1__ClusterCheckResponse *r = heard.response;
    json_t *findings;

    if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
        return;
    }
    findings = json_array();
    for (size_t i = 0; i < r->n_findings; i++) {
        const Kluis__V1__Finding *f = r->findings[i];
        json_t *nodes = json_array();

        for (size_t k = 0; k < f->n_nodes; k++) {
            (void)json_array_append_new(nodes, json_string(f->nodes[k]));
        }
        /* A message with a path that is not UTF-8 becomes null, so that its finding remains. */
        (void)json_array_append_new(findings, json_pack("{s:s, s:s, s:o, s:o?, s:s?}", "check",
                                                        f->check, "result", f->result, "nodes",
                                                        nodes, "message", json_string(f->message),
                                                        "advice", or_null(f->advice)));
    }
    kl_gate_answer(x, 200, "", json_pack("{s:o}", "value", findings));
}
