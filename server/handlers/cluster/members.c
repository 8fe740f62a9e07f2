/*
 * Adds, promotes, drains and removes nodes. These handlers only record the change in the metadata
 * group; the leader of each Raft group then adjusts its membership.
 */
#include "server/handlers/parts.h"

#include "server/handlers/cluster/sites.h"

#include <stdio.h>

/* Answers a retry of a completed request from its stored result, without validating it again.
 * Returns false if the request is new. */
static bool repeated(struct kl_call *call, struct kl_plan *plan, enum kl_status *st)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);

    *st = kl_result_stored(call, &stored);
    if (*st == KL_OK) {
        *st = kl_answer_done(call, KL_OK, kl_buf_bytes(&stored), plan);
    }
    kl_buf_wipe(&stored);
    return *st != KL_NOT_FOUND;
}

static void note_subject(struct kl_call *call, uint64_t node_id)
{
    (void)snprintf(call->subject, sizeof call->subject, "node %llu", (unsigned long long)node_id);
}

static const struct kl_node_info *find(const struct kl_call *call, uint64_t node_id)
{
    const size_t n = call->node->nodes_n;

    for (size_t i = 0; i < n; i++) {
        if (call->node->nodes[i].node_id == node_id) {
            return &call->node->nodes[i];
        }
    }
    return NULL;
}

/* Returns a warning if the cluster survives the loss of a site now, but not with the voter `added`
 * or without the node `removed`. Otherwise returns "". */
static char *site_warning(struct kl_call *call, const struct kl_voter *added, uint64_t removed)
{
    const struct kl_voters before = kl_voters_of(call->node, 0);
    struct kl_voters after = kl_voters_of(call->node, removed);
    char why[sizeof call->explanation] = "";

    if (added != NULL) {
        after.list[after.n++] = *added;
    }
    if (after.layout->topology != NULL) {
        (void)kl_voters_depend_on_site(&after, &before, why, sizeof why);
    }
    return kl_arena_text(call->arena, why);
}

/* ---- adding ---- */

static bool address_valid(const char *text)
{
    const char *colon = strrchr(text, ':');
    uint64_t port;

    return colon != NULL && colon != text && strlen(text) <= KL_ADDRESS_MAX &&
           kl_text_check(text, KL_ADDRESS_MAX) == KL_OK &&
           kl_number_parse(colon + 1, 1, 65535, &port) == KL_OK;
}

static enum kl_status check_new(struct kl_call *call, const Kluis__V1__ClusterAddNodeRequest *req)
{
    const size_t n = call->node->nodes_n;
    const char *why = NULL;
    char most[64];
    size_t members = 0;

    if (req->node_id == 0 || req->node_id > KL_NODE_ID_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "node_id",
                             "the node id must be 1 to 65535");
    }
    if (kl_location_check(req->name, &why) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "name", why);
    }
    if (!address_valid(req->client_address)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "client_address",
                             "the address must have the form host:port");
    }
    if (!address_valid(req->peer_address)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "peer_address",
                             "the address must have the form host:port");
    }
    for (size_t i = 0; i < n; i++) {
        if (call->node->nodes[i].node_id == req->node_id) {
            return kl_call_field(
                call, KL_ALREADY_EXISTS, "node_id",
                "a current or removed node has this id; node ids cannot be reused");
        }
        if (strcmp(call->node->nodes[i].name, req->name) == 0) {
            return kl_call_field(call, KL_ALREADY_EXISTS, "name",
                                 "a current or removed node has this name");
        }
        members += (call->node->nodes[i].marks & KL_NODE_REMOVED) == 0;
        /* The address of a removed node may be reused, so that its machine can join again as a new
         * node. */
        if ((call->node->nodes[i].marks & KL_NODE_REMOVED) == 0 &&
            strcmp(call->node->nodes[i].client_address, req->client_address) == 0) {
            return kl_call_field(call, KL_ALREADY_EXISTS, "client_address",
                                 "another node has this address");
        }
    }
    (void)snprintf(most, sizeof most, "a cluster has %d nodes at most", KL_NODES_MAX);
    return members < KL_NODES_MAX ? KL_OK : kl_call_field(call, KL_TOO_LARGE, "node_id", most);
}

enum kl_status kl_plan_cluster_add_node(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterAddNodeRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__V1__ClusterAddNodeResponse *r = kl_response(call);
    Kluis__Log__NodeAdd op = KLUIS__LOG__NODE_ADD__INIT;
    Kluis__Store__NodeRecord node = KLUIS__STORE__NODE_RECORD__INIT;
    char why[sizeof call->explanation] = "";
    enum kl_status st;

    note_subject(call, req->node_id);
    if (repeated(call, plan, &st)) {
        return st;
    }
    st = check_new(call, req);
    if (st != KL_OK) {
        return st;
    }
    st = call->node->may_add(call->node->ctx, req->region, req->witness, why, sizeof why);
    if (st != KL_OK) {
        return kl_call_field(call, st, "region", why);
    }
    if (r != NULL && !req->standby) {
        r->warning = site_warning(call, &(struct kl_voter){req->region, req->witness}, 0);
    }
    node.node_id = req->node_id;
    node.name = req->name;
    node.region = req->region;
    node.client_address = req->client_address;
    node.peer_address = req->peer_address;
    node.witness = req->witness;
    node.standby = req->standby;
    op.node = &node;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_ADD;
    command.node_add = &op;
    return kl_plan_propose(call, &command, false, kl_answer_done, plan);
}

/* ---- promoting, removing and draining ---- */

/* Checks that the metadata group has a record of each node. A node from the initial configuration
 * gets its record shortly after it first joins. */
static enum kl_status check_registered(struct kl_call *call, const uint64_t *ids, size_t n)
{
    char why[sizeof call->explanation];
    struct kl_read read;
    enum kl_status st = kl_group_read_local(call->group, &read);

    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        Kluis__Store__NodeRecord *record = NULL;

        st = kl_core_node(&read.view, call->arena, ids[i], &record);
        if (st == KL_NOT_FOUND) {
            (void)snprintf(why, sizeof why,
                           "node %llu has not joined yet; it must be started at least once",
                           (unsigned long long)ids[i]);
            st = kl_call_field(call, KL_UNAVAILABLE, "node_id", why);
        }
    }
    kl_group_read_local_end(call->group, &read);
    return st;
}

static enum kl_status propose_mark(struct kl_call *call, uint64_t *ids, size_t n,
                                   Kluis__Log__NodeMark__Mark mark, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeMark op = KLUIS__LOG__NODE_MARK__INIT;
    const enum kl_status st = check_registered(call, ids, n);

    if (st != KL_OK) {
        return st;
    }
    op.node_ids = ids;
    op.n_node_ids = n;
    op.mark = mark;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_MARK;
    command.node_mark = &op;
    return kl_plan_propose(call, &command, false, kl_answer_done, plan);
}

static enum kl_status check_known(struct kl_call *call, uint64_t node_id)
{
    const struct kl_node_info *info = find(call, node_id);

    note_subject(call, node_id);
    return info != NULL && (info->marks & KL_NODE_REMOVED) == 0
               ? KL_OK
               : kl_call_field(call, KL_NOT_FOUND, "node_id",
                               "the cluster has no node with this id, or the node was removed");
}

enum kl_status kl_call_begin_leaving(struct kl_call *call, const char *field)
{
    if (atomic_exchange(call->node->leaving, true)) {
        return kl_call_field(call, KL_UNAVAILABLE, field,
                             "another drain or removal is being recorded");
    }
    call->leaving = true;
    return KL_OK;
}

/* Checks that the nodes can be drained, or removed if permanently is set. */
static enum kl_status check_may_leave(struct kl_call *call, const uint64_t *ids, size_t n,
                                      bool permanently, const char *field)
{
    char why[sizeof call->explanation] = "";
    enum kl_status st = kl_call_begin_leaving(call, field);

    if (st != KL_OK) {
        return st;
    }
    st = call->node->may_leave(call->node->ctx, ids, n, permanently, why, sizeof why);
    return st == KL_QUORUM ? kl_call_field(call, st, field, why) : st;
}

enum kl_status kl_plan_cluster_promote_node(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterPromoteNodeRequest *req = (const void *)call->request;
    uint64_t id = req->node_id;
    const struct kl_node_info *info = find(call, id);
    Kluis__V1__ClusterPromoteNodeResponse *r = kl_response(call);
    enum kl_status st = check_known(call, id);

    if (r != NULL && info != NULL) {
        r->warning = site_warning(call, &(struct kl_voter){info->region, info->witness}, id);
    }
    return st != KL_OK ? st
                       : propose_mark(call, &id, 1, KLUIS__LOG__NODE_MARK__MARK__PROMOTE, plan);
}

enum kl_status kl_plan_cluster_remove_node(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterRemoveNodeRequest *req = (const void *)call->request;
    Kluis__V1__ClusterRemoveNodeResponse *r = kl_response(call);
    uint64_t id = req->node_id;
    enum kl_status st;

    if (r != NULL) {
        r->warning = site_warning(call, NULL, id);
    }
    note_subject(call, id);
    if (repeated(call, plan, &st)) {
        return st;
    }
    st = check_known(call, id);
    if (st != KL_OK) {
        return st;
    }
    st = check_may_leave(call, &id, 1, true, "node_id");
    if (st != KL_OK) {
        return st;
    }
    return propose_mark(call, &id, 1, KLUIS__LOG__NODE_MARK__MARK__REMOVE, plan);
}

/* Collects the ids of the nodes that a drain request selects: one node, or all nodes of a
 * region. */
static enum kl_status drained_ids(struct kl_call *call, const Kluis__V1__ClusterDrainRequest *req,
                                  uint64_t ids[KL_NODES_MAX], size_t *n)
{
    const size_t known = call->node->nodes_n;

    if ((req->node_id == 0) == (req->region[0] == 0)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "node_id",
                             "give either a node or a region, but not both");
    }
    if (req->node_id != 0) {
        ids[(*n)++] = req->node_id;
        return check_known(call, req->node_id);
    }
    (void)snprintf(call->subject, sizeof call->subject, "region %.40s", req->region);
    for (size_t i = 0; i < known; i++) {
        const struct kl_node_info *info = &call->node->nodes[i];

        if (*n < KL_NODES_MAX && strcmp(info->region, req->region) == 0 &&
            (info->marks & KL_NODE_REMOVED) == 0) {
            ids[(*n)++] = info->node_id;
        }
    }
    return *n != 0 ? KL_OK
                   : kl_call_field(call, KL_NOT_FOUND, "region",
                                   "the cluster has no nodes in this region");
}

enum kl_status kl_plan_cluster_drain(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterDrainRequest *req = (const void *)call->request;
    uint64_t ids[KL_NODES_MAX];
    size_t n = 0;
    enum kl_status st;

    if (repeated(call, plan, &st)) {
        return st;
    }
    st = drained_ids(call, req, ids, &n);
    if (st != KL_OK) {
        return st;
    }
    if (req->undrain) {
        return propose_mark(call, ids, n, KLUIS__LOG__NODE_MARK__MARK__UNDRAIN, plan);
    }
    st = check_may_leave(call, ids, n, false, req->region[0] != 0 ? "region" : "node_id");
    if (st != KL_OK) {
        return st;
    }
    return propose_mark(call, ids, n, KLUIS__LOG__NODE_MARK__MARK__DRAIN, plan);
}
