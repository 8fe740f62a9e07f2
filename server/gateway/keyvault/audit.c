/*
 * Serves GET /auditrecords for a vault. Each node stores only the records of the calls that it
 * served, so the gateway queries every node that holds the vault and merges their pages, newest
 * record first. $skiptoken has the form ".ID-TOKEN.ID-TOKEN", with a node id and a page token for
 * each node that has more records. ".mMEMORY" follows, with struct memory in base64url.
 *
 * The nodes also return their copies of the records of changes. A copy is used only if the node
 * that served the change may lack its record. The memory then prevents a repetition, as long as
 * fewer than SHOWN_MAX changes lie between a record and its copy.
 */
#include "server/gateway/arm/arm.h"

#include "common/base64.h"
#include "common/os/datetime.h"
#include "server/gateway/keyvault/data.h"
#include "server/gateway/odata.h"
#include "server/handlers/vaults/audit.h"

#include <inttypes.h>

static const struct kl_method *const method = KL_RPC(Audit, List);

enum { NEW_VAULT_MS = 3000 }; /* The time that followers get to apply a vault's creation. */
/* These sizes let a link fit into the 8 KiB that nodes and proxies allow. */
enum { SHOWN_MAX = 512, SHOWN_LEN = 5, NODE_SLOTS = 8 };

/* What one page passes to the next. The token leaves out the unused end. */
struct memory {
    /* By node id modulo NODE_SLOTS: the time from which the node may lack records, or 0. */
    uint8_t lacks_since_ms[NODE_SLOTS][sizeof(uint64_t)];
    /* The last numbers of struct kl_audit_shown, newest first. */
    uint8_t shown[SHOWN_MAX][SHOWN_LEN];
};

struct search {
    struct memory memory;
    struct kl_audit_query query;
    Kluis__V1__AuditListRequest request;
    char *operations[KL_AUDIT_OPERATIONS_MAX + 1];
    const Kluis__V1__AuditNode *nodes[KL_NODES_MAX];
    struct kl_audit_cursor cursors[KL_NODES_MAX];
    size_t n;
    bool new_vault;
    json_t *missing; /* The gaps, each with its node, reason and period. */
};

/* ---- the filter ---- */

static char *term(struct kl_exchange *x, const struct kl_odata *odata, const char *name)
{
    const char *value = kl_odata_get(odata, name);

    return kl_gate_text(x, "%s", value == NULL ? "" : value);
}

static bool read_time(const char *text, uint64_t *ms)
{
    *ms = kl_audit_time_ms(text);
    return text[0] == '\0' || *ms != 0;
}

/* Reads $filter into s->query. Returns NULL, or the rule that the filter breaks. */
static const char *read_filter(struct kl_exchange *x, struct search *s)
{
    static const char *const known[] = {"object",  "principal", "operation", "status",
                                        "time ge", "time le",   NULL};
    Kluis__V1__AuditFilter f = KLUIS__V1__AUDIT_FILTER__INIT;
    struct kl_odata odata;
    char *operations;

    if (!kl_odata_parse(x, known, &odata)) {
        return "compare object, principal, operation or status with eq, or time with ge or le, and "
               "join the comparisons with \"and\"";
    }
    for (size_t i = 0; i < odata.n; i++) {
        if (odata.terms[i].value[0] == '\0' ||
            kl_odata_get(&odata, odata.terms[i].name) != odata.terms[i].value) {
            return "give each comparison only once, with a value that is not empty";
        }
    }
    if (!read_time(term(x, &odata, "time ge"), &f.since_ms) ||
        !read_time(term(x, &odata, "time le"), &f.until_ms)) {
        return "a time must be after the start of 1970, in the form 2026-01-02T03:04:05Z";
    }
    f.until_ms += f.until_ms == 0 ? 0 : kl_datetime_precision_ms(term(x, &odata, "time le")) - 1;
    f.object = term(x, &odata, "object");
    f.principal = term(x, &odata, "principal");
    f.result = term(x, &odata, "status");
    f.operations = s->operations;
    operations = kl_odata_get(&odata, "operation") == NULL ? NULL : term(x, &odata, "operation");
    while (operations != NULL && f.n_operations <= KL_AUDIT_OPERATIONS_MAX) {
        operations += strspn(operations, " ");
        f.operations[f.n_operations++] = strsep(&operations, ",");
    }
    if (!kl_audit_query_read("", &f, &s->query)) {
        return kl_gate_text(x, "the %s%s%s is not valid; %s", s->query.field,
                            s->query.value[0] == '\0' ? "" : " ", s->query.value, s->query.rule);
    }
    s->query.vault = x->vault; /* The leader answers for an invalid name, as in other routes. */
    return NULL;
}

/* ---- querying the nodes ---- */

/* Checks $skiptoken, and reads its memory if it has one. */
static bool read_skiptoken(const char *text, struct memory *memory)
{
    enum { PLACE_LEN = 32 }; /* The page token of release 0.19 has one place, not two. */

    while (*text == '.') {
        size_t n;

        if (text[1] == 'm') {
            n = strlen(text + 2);
            return n <= kl_base64url_len(sizeof *memory) &&
                   kl_base64url_decode(kl_bytes_of(text + 2, n), (uint8_t *)memory, &n);
        }
        text += 1 + strspn(text + 1, "0123456789");
        n = *text == '-' ? strspn(text + 1, "0123456789abcdef") : 0;
        if (n != PLACE_LEN && n != 2 * PLACE_LEN) {
            return false;
        }
        text += 1 + n;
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

static json_t *time_json(uint64_t ms)
{
    char text[KL_DATETIME_LEN];

    return ms == 0 || !kl_datetime_format(ms / 1000, text)
               ? json_null()
               : json_sprintf("%.19s.%03uZ", text, (unsigned)(ms % 1000));
}

static void note_lack(struct search *s, const Kluis__V1__AuditNode *node, uint64_t since_ms)
{
    uint8_t *slot = s->memory.lacks_since_ms[node->node_id % NODE_SLOTS];

    if (kl_get_be64(slot) == 0 || since_ms < kl_get_be64(slot)) {
        kl_put_be64(slot, since_ms == 0 ? 1 : since_ms);
    }
}

static void add_gap(struct search *s, const Kluis__V1__AuditNode *node,
                    const Kluis__V1__AuditGap *gap)
{
    /* These gaps leave the long-term log whole. */
    if (strcmp(gap->code, "rotated") != 0 && strcmp(gap->code, "summarized") != 0) {
        note_lack(s, node, gap->from_ms);
    }
    (void)json_array_append_new(s->missing, json_pack("{s:s, s:s, s:s, s:o, s:o}", "node",
                                                      node->name, "reason", gap->reason, "code",
                                                      gap->code, "from", time_json(gap->from_ms),
                                                      "until", time_json(gap->until_ms)));
}

static void ask_node(struct kl_exchange *x, const Kluis__V1__AuditNode *node, const char *token,
                     struct search *s)
{
    const Kluis__V1__AuditListResponse *page;
    const ProtobufCMessage *response = NULL;
    Kluis__V1__AuditGap gap;
    enum kl_status st;

    s->request.page_token = kl_arm_packed(token);
    st = kl_gate_call_node(x, node->node_id, method, &s->request.base, &response);
    if (st == KL_VAULT_NOT_FOUND && s->new_vault) {
        return; /* The node does not have the vault yet, so it has served none of its calls. */
    }
    page = (const void *)response;
    if (kl_audit_gap_of_reply(&s->query, st, page, &gap)) {
        add_gap(s, node, &gap);
    }
    if (st != KL_OK) {
        return;
    }
    for (size_t i = 0; i < page->n_gaps; i++) {
        add_gap(s, node, page->gaps[i]);
    }
    if (page->dropped_since_ms != 0) {
        note_lack(s, node, page->dropped_since_ms);
    }
    s->nodes[s->n] = node;
    s->cursors[s->n++].page = page;
}

static void ask_nodes(struct kl_exchange *x, const Kluis__V1__AuditListResponse *first,
                      const char *skiptoken, struct search *s)
{
    s->request.list_nodes = false;
    s->request.with_copies = kl_audit_may_have_copies(x->o->node);
    s->request.page_size = KL_PAGE_MAX;
    s->request.vault_created_ms = first->vault_created_ms;
    s->request.vault_id = first->vault_id;
    for (size_t i = 0; i < first->n_nodes; i++) {
        const Kluis__V1__AuditNode *node = first->nodes[i];
        const char *token = token_of(x, skiptoken, node->node_id);

        if (token != NULL && node->gap != NULL) {
            add_gap(s, node, node->gap);
        } else if (token != NULL && s->n < KL_NODES_MAX) {
            ask_node(x, node, token, s);
        }
    }
}

/* ---- merging ---- */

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

static void fold(uint64_t number, uint8_t out[SHOWN_LEN])
{
    uint8_t bytes[sizeof number];

    kl_put_be64(bytes, number ^ number << 8 * (sizeof number - SHOWN_LEN));
    memcpy(out, bytes, SHOWN_LEN);
}

/* Returns the position of the number, or SHOWN_MAX. */
static size_t find_shown(const struct memory *m, uint64_t number)
{
    uint8_t folded[SHOWN_LEN];
    size_t i = 0;

    fold(number, folded);
    while (i < SHOWN_MAX &&
           !kl_bytes_eq(kl_bytes_of(m->shown[i], SHOWN_LEN), kl_bytes_of(folded, SHOWN_LEN))) {
        i++;
    }
    return i;
}

static bool was_shown(void *memory, uint64_t number)
{
    return find_shown(memory, number) != SHOWN_MAX;
}

/* Makes room for records that are far from their copies, such as that of a retry. */
static void forget_record(struct memory *m, const Kluis__V1__AuditRecord *copy)
{
    size_t i = find_shown(m, kl_audit_number_of_original(copy, false));

    i = i == SHOWN_MAX ? find_shown(m, kl_audit_number_of_original(copy, true)) : i;
    if (i != SHOWN_MAX) {
        memmove(m->shown + i, m->shown + i + 1, (SHOWN_MAX - 1 - i) * SHOWN_LEN);
        memset(m->shown[SHOWN_MAX - 1], 0, SHOWN_LEN);
    }
}

static void note_shown(void *memory, uint64_t number)
{
    struct memory *m = memory;

    if (!was_shown(m, number)) { /* A change can have a thousand lines. */
        memmove(m->shown + 1, m->shown, sizeof m->shown - sizeof m->shown[0]);
        fold(number, m->shown[0]);
    }
}

/* Returns false for a copy whose original must be among the results. A witness is not asked. */
static bool is_needed(const struct search *s, const Kluis__V1__AuditListResponse *first,
                      const Kluis__V1__AuditRecord *r)
{
    const uint64_t since_ms = kl_get_be64(s->memory.lacks_since_ms[r->copied_from % NODE_SLOTS]);

    for (size_t i = 0; i < first->n_nodes; i++) {
        if (first->nodes[i]->node_id == r->copied_from) {
            /* A copy has the time of the proposal, and the original that of the reply. */
            return since_ms != 0 &&
                   kl_audit_time_ms(r->time) + KL_DEADLINE_MAX_MS + KL_AUDIT_DISORDER_MS >=
                       since_ms;
        }
    }
    return true;
}

/* Takes the same copy from the other replicas at once. They have one order, but it is not that of
 * the times, so the merge could run far ahead in one of them. */
static void skip_twins(struct search *s, const Kluis__V1__AuditRecord *copy)
{
    for (struct kl_audit_cursor *c = s->cursors; c < s->cursors + s->n; c++) {
        const Kluis__V1__AuditRecord *r =
            c->taken < c->page->n_records ? c->page->records[c->taken] : NULL;

        c->taken += r != NULL && r->copied_from == copy->copied_from && r->change == copy->change &&
                    strcmp(r->details, copy->details) == 0;
    }
}

static json_t *merge(struct search *s, const Kluis__V1__AuditListResponse *first)
{
    const struct kl_audit_shown shown = {was_shown, note_shown, &s->memory};
    json_t *values = json_array();

    while (json_array_size(values) < KL_PAGE_MAX) {
        const size_t i = kl_audit_newest(s->cursors, s->n);
        struct kl_audit_cursor *c = &s->cursors[i];
        const Kluis__V1__AuditRecord *r;

        if (i == s->n || c->taken == c->page->n_records) {
            break;
        }
        r = c->page->records[c->taken++];
        if (r->copied_from != 0) {
            skip_twins(s, r);
        }
        if (!is_needed(s, first, r)) {
            forget_record(&s->memory, r);
        } else if (kl_audit_is_new(&shown, r)) {
            (void)json_array_append_new(values, record_json(r, s->nodes[i]->name));
        }
    }
    return values;
}

static json_t *next_link(struct kl_exchange *x, const struct search *s)
{
    const char *filter = kl_gate_query(x, "$filter");
    const char *token = "";
    struct kl_bytes used = kl_bytes_of(&s->memory, sizeof s->memory);
    char memory[2 * sizeof s->memory];

    for (size_t i = 0; i < s->n; i++) {
        const char *next = kl_audit_next_token(&s->cursors[i]);

        if (next[0] != '\0') {
            token = kl_gate_text(x, "%s.%" PRIu64 "-%s", token, s->nodes[i]->node_id, next);
        }
    }
    if (token[0] == '\0') {
        return json_null();
    }
    while (used.len != 0 && used.ptr[used.len - 1] == 0) {
        used.len--;
    }
    kl_base64url_encode(used, memory);
    token = s->request.with_copies ? kl_gate_text(x, "%s.m%s", token, memory) : token;
    return json_string(kl_gate_text(
        x, "%s/auditrecords?api-version=%s%s%s&$skiptoken=%s", kl_gate_vault_url(x, x->vault),
        x->api, filter[0] == '\0' ? "" : "&$filter=", kl_data_encode(x, filter), token));
}

/* Lists a vault's audit records. The leader is called first, because it checks the caller's current
 * permissions, while other nodes may check stale ones. */
static void list(struct kl_exchange *x)
{
    struct search s = {.request = KLUIS__V1__AUDIT_LIST_REQUEST__INIT};
    const char *broken_rule = read_filter(x, &s);
    const char *skiptoken = kl_gate_query(x, "$skiptoken");
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    const Kluis__V1__AuditListResponse *first;
    json_t *values;
    enum kl_status st;

    if (!read_skiptoken(skiptoken, &s.memory)) {
        kl_gate_refuse(
            x, 400, "BadParameter", NULL,
            "$skiptoken is malformed. Use the value from the nextLink of the previous page.");
        return;
    }
    if (broken_rule != NULL) {
        kl_gate_refuse(x, 400, "InvalidFilterInQueryString", NULL, "Invalid $filter: %s.",
                       broken_rule);
        return;
    }
    s.request.vault = x->vault;
    s.request.filter = &s.query.filter;
    s.request.list_nodes = true;
    s.request.page_size = 1;
    st = kl_gate_call(x, method, &s.request.base, &reply, &response);
    if (st != KL_OK) {
        kl_gate_failed(x, st, reply);
        return;
    }
    first = (const void *)response;
    s.new_vault = reply->server_time_ms < first->vault_created_ms + NEW_VAULT_MS;
    s.missing = json_array();
    ask_nodes(x, first, skiptoken, &s);
    values = merge(&s, first);
    kl_gate_answer(x, 200, "",
                   json_pack("{s:o, s:b, s:o, s:o}", "value", values, "filtered", true, "missing",
                             s.missing, "nextLink", next_link(x, &s)));
}

const struct kl_gate_route kl_audit_routes[] = {
    {.method = "GET",
     .path = "/auditrecords",
     .serve = list,
     .rpc = KL_RPC(Audit, List),
     .blocks = true},
    {.path = NULL},
};
