/*
 * Serves GET /auditrecords for a vault. Each node stores only the records of the calls that it
 * served, so the gateway queries every node that holds the vault and merges their pages, newest
 * record first. $skiptoken has the form ".ID-TOKEN.ID-TOKEN", with a node id and a page token for
 * each node that has more records.
 */
#include "server/gateway/arm/arm.h"

#include <inttypes.h>

static const struct kl_method *const method = KL_RPC(Audit, List);

struct source {
    const struct kl_node_info *node;
    const Kluis__V1__AuditListResponse *page;
    size_t taken;
};

struct sources {
    struct source list[KL_NODES_MAX];
    size_t n;
    json_t *missing; /* The nodes whose records could not be read, each with the reason. */
};

/* ---- querying the nodes ---- */

static bool is_skiptoken(const char *text)
{
    enum { TOKEN_LEN = 32 };

    while (*text == '.') {
        text += 1 + strspn(text + 1, "0123456789");
        if (*text != '-' || strspn(text + 1, "0123456789abcdef") != TOKEN_LEN) {
            return false;
        }
        text += 1 + TOKEN_LEN;
    }
    return *text == '\0';
}

/* Returns a node's page token from $skiptoken: "" for the first page, or NULL if the node has no
 * more records. */
static const char *token_of(struct kl_exchange *x, const char *skiptoken, uint64_t node_id)
{
    const char *mark = kl_gate_text(x, ".%" PRIu64 "-", node_id);
    const char *at = strstr(skiptoken, mark);

    if (at == NULL) {
        return skiptoken[0] == '\0' ? "" : NULL;
    }
    at += strlen(mark);
    return kl_gate_text(x, "%.*s", (int)strcspn(at, "."), at);
}

static void ask_node(struct kl_exchange *x, const struct kl_node_info *node, const char *token,
                     struct sources *to)
{
    Kluis__V1__AuditListRequest r = KLUIS__V1__AUDIT_LIST_REQUEST__INIT;
    const Kluis__V1__AuditListResponse *page;
    const ProtobufCMessage *response = NULL;
    enum kl_status st;

    r.vault = x->vault;
    r.page_size = KL_PAGE_MAX;
    r.page_token = kl_arm_packed(token);
    st = kl_gate_call_node(x, node->node_id, method, &r.base, &response);
    page = (const void *)response;
    if (st == KL_OK && !page->no_file) {
        to->list[to->n++] = (struct source){.node = node, .page = page};
        return;
    }
    (void)json_array_append_new(to->missing,
                                json_pack("{s:s, s:s}", "node", node->name, "reason",
                                          st == KL_OK            ? "the node keeps no audit file"
                                          : st == KL_UNAVAILABLE ? "the node does not answer"
                                                                 : kl_status_info(st)->text));
}

static bool held_earlier(const struct kl_node_view *view, const Kluis__V1__AuditListResponse *first,
                         uint64_t node_id)
{
    for (size_t i = 0; i < first->n_earlier_groups; i++) {
        if (view->votes(view->ctx, (uint16_t)first->earlier_groups[i], node_id)) {
            return true;
        }
    }
    return false;
}

/* Queries the nodes that hold the vault. A node that held it only before a move cannot check the
 * caller's permissions any more, so it is reported as missing. */
static void ask_nodes(struct kl_exchange *x, const Kluis__V1__AuditListResponse *first,
                      const char *skiptoken, struct sources *to)
{
    const struct kl_node_view *view = x->o->node;
    const size_t n = atomic_load(&view->nodes_n);

    for (size_t i = 0; i < n && to->n < KL_NODES_MAX; i++) {
        const struct kl_node_info *node = &view->nodes[i];
        const char *token = token_of(x, skiptoken, node->node_id);

        if (token == NULL || node->witness || (atomic_load(&node->marks) & KL_NODE_REMOVED) != 0) {
            continue;
        }
        if (view->votes(view->ctx, (uint16_t)first->group, node->node_id)) {
            ask_node(x, node, token, to);
        } else if (held_earlier(view, first, node->node_id)) {
            (void)json_array_append_new(
                to->missing,
                json_pack("{s:s, s:s}", "node", node->name, "reason",
                          "the vault has moved away from the node; read the node's audit file"));
        }
    }
}

/* ---- merging ---- */

/* Returns the page token for a node's remaining records, or "" if it has none. */
static const char *next_token(const struct source *s)
{
    return s->taken < s->page->n_records ? s->page->records[s->taken]->page_token
                                         : s->page->next_page_token;
}

/* Returns an upper bound for the time of a node's next record. */
static const char *next_time(const struct source *s)
{
    if (s->taken < s->page->n_records) {
        return s->page->records[s->taken]->time;
    }
    return s->page->reached[0] == '\0' ? "9999" : s->page->reached;
}

/* Returns the source with the newest remaining record. Returns NULL if no records remain, or if a
 * node's next page is needed to decide the order. */
static struct source *newest(struct sources *all)
{
    struct source *best = NULL;

    for (size_t i = 0; i < all->n; i++) {
        struct source *s = &all->list[i];

        if (next_token(s)[0] != '\0' &&
            (best == NULL || strcmp(next_time(s), next_time(best)) > 0)) {
            best = s;
        }
    }
    return best != NULL && best->taken < best->page->n_records ? best : NULL;
}

/* Returns an audit record as JSON. Records from earlier releases have no ids or details. */
static json_t *record_json(const Kluis__V1__AuditRecord *r, const char *node)
{
    json_t *details = json_loads(r->details, 0, NULL);

    return json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:s, s:o}", "time", r->time,
                     "operation", r->operation, "object", r->object, "principal", r->principal,
                     "address", r->remote, "status", r->status, "node", node, "principalId",
                     r->principal_id, "appId", r->app_id, "vaultId", r->vault_id, "details",
                     details == NULL ? json_object() : details);
}

static json_t *merge(struct sources *all)
{
    json_t *values = json_array();
    struct source *s;

    for (size_t n = 0; n < KL_PAGE_MAX && (s = newest(all)) != NULL; n++) {
        const Kluis__V1__AuditRecord *r = s->page->records[s->taken++];

        (void)json_array_append_new(values, record_json(r, s->node->name));
    }
    return values;
}

static json_t *next_link(struct kl_exchange *x, const struct sources *all)
{
    const char *token = "";

    for (size_t i = 0; i < all->n; i++) {
        const struct source *s = &all->list[i];

        if (next_token(s)[0] != '\0') {
            token = kl_gate_text(x, "%s.%" PRIu64 "-%s", token, s->node->node_id, next_token(s));
        }
    }
    if (token[0] == '\0') {
        return json_null();
    }
    return json_string(kl_gate_text(x, "%s/auditrecords?api-version=%s&$skiptoken=%s",
                                    kl_gate_vault_url(x, x->vault), x->api, token));
}

/* Lists a vault's audit records. The leader is called first, because it checks the caller's current
 * permissions, while other nodes may check stale ones. */
static void list(struct kl_exchange *x)
{
    Kluis__V1__AuditListRequest r = KLUIS__V1__AUDIT_LIST_REQUEST__INIT;
    const char *skiptoken = kl_gate_query(x, "$skiptoken");
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    struct sources all = {.n = 0};
    json_t *values;
    enum kl_status st;

    if (!is_skiptoken(skiptoken)) {
        kl_gate_refuse(
            x, 400, "BadParameter", NULL,
            "$skiptoken is malformed. Use the value from the nextLink of the previous page.");
        return;
    }
    r.vault = x->vault;
    r.page_size = 1;
    st = kl_gate_call(x, method, &r.base, &reply, &response);
    if (st != KL_OK) {
        kl_gate_failed(x, st, reply);
        return;
    }
    all.missing = json_array();
    ask_nodes(x, (const Kluis__V1__AuditListResponse *)response, skiptoken, &all);
    values = merge(&all);
    kl_gate_answer(x, 200, "",
                   json_pack("{s:o, s:o, s:o}", "value", values, "missing", all.missing, "nextLink",
                             next_link(x, &all)));
}

const struct kl_gate_route kl_audit_routes[] = {
    {.method = "GET", .path = "/auditrecords", .serve = list, .blocks = true},
    {.path = NULL},
};
