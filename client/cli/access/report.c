/* Implements `kluis vault access`, which lists who has access to a vault or to one object. */
#include "client/cli/commands.h"
#include "client/cli/rpc/rpc.h"

#include "client/cli/util/util.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

struct report {
    struct kl_cli *cli;
    json_t *rows;
    Kluis__V1__AccessReportResponse *last; /* The last page, which also describes the vault. */
    bool external;                         /* Some row is an external group. */
    json_t *tokens; /* The rows of static tokens by their content, so that nodes share a row. */
    size_t nodes_n; /* The number of nodes that have listed their static tokens. */
    json_t *gaps;   /* The reasons why the report is incomplete. */
};

/* ---- rows ---- */

static json_t *entry_json(const Kluis__V1__AccessEntry *e)
{
    const char *source = e->assignment_id[0] != '\0'  ? "role"
                         : e->principal_id[0] != '\0' ? "accessPolicy"
                                                      : "configuration";
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "principalName", kl_cli_text(e->principal_name));
    kl_cli_put(row, "principalId", kl_cli_text(e->principal_id));
    kl_cli_put(row, "principalType", kl_cli_text(e->principal_type));
    kl_cli_put(row, "enabled", json_boolean(!e->disabled));
    kl_cli_put(row, "object", kl_cli_text(e->object));
    kl_cli_put(row, "permissions", kl_cli_pb_texts(e->permissions, e->n_permissions));
    kl_cli_put(row, "canGrant", kl_cli_pb_texts(e->can_grant, e->n_can_grant));
    kl_cli_put(row, "source", kl_cli_text(source));
    kl_cli_put(row, "roleDefinitionName", kl_cli_text(e->role_name));
    kl_cli_put(row, "scope", kl_cli_text(e->scope));
    kl_cli_put(row, "assignmentId", kl_cli_text(e->assignment_id));
    kl_cli_put(row, "groupName", kl_cli_text(e->group_name));
    kl_cli_put(row, "groupId", kl_cli_text(e->group_id));
    kl_cli_put(row, "issuer", kl_cli_text(e->issuer));
    kl_cli_put(row, "claimValue", kl_cli_text(e->claim_value));
    kl_cli_put(row, "nodes", json_null());
    return row;
}

static void add_gap(struct report *r, const char *reason)
{
    kl_cli_append(r->gaps, kl_cli_text(reason));
}

static enum kluis_status fetch_pages(struct report *r)
{
    Kluis__V1__AccessReportRequest request = KLUIS__V1__ACCESS_REPORT_REQUEST__INIT;

    request.vault = kl_cli_pb(r->cli->args.text[KL_OPT_NAME]);
    request.object = kl_cli_pb(r->cli->args.text[KL_OPT_OBJECT]);
    request.page_size = KL_PAGE_MAX;
    do {
        void *answer = NULL;
        const enum kluis_status st =
            kl_cli_rpc(r->cli, KL_RPC(AccessPolicies, Report), &request, NULL, 0, &answer);
        Kluis__V1__AccessReportResponse *page = answer;

        if (st != KLUIS_OK) {
            return st;
        }
        for (size_t i = 0; i < page->n_entries; i++) {
            kl_cli_append(r->rows, entry_json(page->entries[i]));
            r->external |= strcmp(page->entries[i]->principal_type, "ExternalGroup") == 0;
        }
        if (r->last != NULL && r->last->role_based != page->role_based) {
            add_gap(r, "the vault's permission model changed meanwhile; run the command again");
        }
        kl_pb_wipe_free((ProtobufCMessage *)r->last, &kl_pb_allocator);
        r->last = page;
        request.page_token = page->next_page_token;
    } while (request.page_token[0] != '\0');
    return KLUIS_OK;
}

/* ---- static tokens, which each node takes from its own configuration ---- */

static void add_token(struct report *r, const Kluis__V1__AccessEntry *e, uint64_t node_id)
{
    const size_t n = protobuf_c_message_get_packed_size(&e->base);
    uint8_t *packed = kl_cli_alloc(r->cli, n);
    const char *key = kl_cli_base64(r->cli, packed, protobuf_c_message_pack(&e->base, packed));
    json_t *row = json_object_get(r->tokens, key);

    if (row == NULL) {
        row = entry_json(e);
        kl_cli_put(row, "nodes", json_array());
        kl_cli_put(r->tokens, key, row);
        kl_cli_append(r->rows, json_incref(row));
    }
    kl_cli_append(json_object_get(row, "nodes"), kl_cli_integer(node_id));
}

static Kluis__V1__AccessTokensRequest tokens_request(const struct report *r)
{
    Kluis__V1__AccessTokensRequest request = KLUIS__V1__ACCESS_TOKENS_REQUEST__INIT;

    request.object = kl_cli_pb(r->cli->args.text[KL_OPT_OBJECT]);
    request.role_based = r->last->role_based;
    request.not_deletable = r->last->not_deletable;
    return request;
}

/* Adds the tokens of the node at `address`. */
static enum kluis_status ask_node(struct report *r, const char *address)
{
    const Kluis__V1__AccessTokensRequest request = tokens_request(r);
    const Kluis__V1__AccessTokensResponse *tokens;
    void *answer = NULL;
    enum kluis_status st;

    st = kl_cli_rpc(r->cli, KL_RPC(AccessPolicies, ReportTokens), &request, address,
                    kl_cli_probe_ms(r->cli), &answer);
    if (st != KLUIS_OK) {
        return st;
    }
    tokens = answer;
    for (size_t i = 0; i < tokens->n_entries; i++) {
        add_token(r, tokens->entries[i], tokens->node_id);
    }
    r->nodes_n++;
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return KLUIS_OK;
}

static enum kluis_status fetch_tokens(struct report *r)
{
    Kluis__V1__DiscoveryNodesRequest request = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    void *answer = NULL;
    enum kluis_status st = kl_cli_rpc(r->cli, KL_RPC(Discovery, Nodes), &request, NULL, 0, &answer);
    const Kluis__V1__DiscoveryNodesResponse *list = answer;
    const Kluis__V1__AccessTokensRequest each = tokens_request(r);
    struct kl_cli_nodes nodes = {.n = 0};

    if (st != KLUIS_OK) {
        return st;
    }
    for (size_t i = 0; i < list->n_nodes; i++) {
        kl_cli_nodes_add(&nodes, list->nodes[i]->witness ? NULL : list->nodes[i]->client_address);
    }
    kl_cli_relay_prefetch(r->cli, &nodes, KL_RPC(AccessPolicies, ReportTokens), &each,
                          kl_cli_probe_ms(r->cli));
    for (size_t i = 0; i < list->n_nodes; i++) {
        const Kluis__V1__DiscoveryNode *node = list->nodes[i];

        st = node->witness ? KLUIS_OK : ask_node(r, node->client_address);
        if (st != KLUIS_OK) {
            const char *why =
                kluis_last_error()[0] == '\0' ? kluis_status_name(st) : kluis_last_error();

            add_gap(r, kl_cli_format(r->cli, "node %llu (%s) did not list its static tokens: %s",
                                     (unsigned long long)node->node_id, node->client_address, why));
        }
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return KLUIS_OK;
}

/* ---- printing ---- */

static void add_text(struct kl_buf *to, const char *before, const char *text)
{
    if (text[0] != '\0') {
        kl_cli_add(to, before, strlen(before));
        kl_cli_add(to, text, strlen(text));
    }
}

static json_t *take_text(struct kl_buf *text)
{
    json_t *out = json_stringn(text->len == 0 ? "" : (const char *)text->ptr, text->len);

    kl_buf_wipe(text);
    return out;
}

/* Returns a text such as "secrets: get list; keys: sign; can grant: roles/assign". */
static json_t *permissions_text(const json_t *row)
{
    const json_t *permissions = json_object_get(row, "permissions");
    const json_t *can_grant = json_object_get(row, "canGrant");
    struct kl_buf text = KL_BUF(SIZE_MAX);
    const char *previous = "";

    for (size_t i = 0; i < json_array_size(permissions); i++) {
        const char *name = json_string_value(json_array_get(permissions, i));
        const size_t n = strcspn(name, "/");

        if (strncmp(name, previous, n + 1) != 0) {
            add_text(&text, "", i == 0 ? "" : "; ");
            kl_cli_add(&text, name, n);
            add_text(&text, "", ":");
        }
        add_text(&text, " ", name + n + (name[n] == '/'));
        previous = name;
    }
    if (json_array_size(can_grant) != 0) {
        add_text(&text, text.len == 0 ? "" : "; ", "can grant:");
    }
    for (size_t i = 0; i < json_array_size(can_grant); i++) {
        add_text(&text, " ", json_string_value(json_array_get(can_grant, i)));
    }
    return take_text(&text);
}

/* Returns a text such as "Reader on the subscription, as a member of auditors". */
static json_t *source_text(const struct report *r, const json_t *row)
{
    const json_t *nodes = json_object_get(row, "nodes");
    const char *scope = kl_cli_get_text(row, "scope");
    const char *object = kl_cli_get_text(row, "object");
    struct kl_buf text = KL_BUF(SIZE_MAX);

    if (json_is_array(nodes)) {
        add_text(&text, "configuration of ", json_array_size(nodes) == 1 ? "node" : "nodes");
    } else if (scope[0] == '\0') {
        add_text(&text, "", "access policy");
    } else {
        add_text(&text, "", kl_cli_get_text(row, "roleDefinitionName"));
        add_text(&text, " on ",
                 object[0] != '\0'                               ? object
                 : strcasestr(scope, "/vaults/") != NULL         ? "the vault"
                 : strcasestr(scope, "/resourceGroups/") != NULL ? "the resource group"
                 : scope[1] != '\0'                              ? "the subscription"
                                                                 : scope);
    }
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        add_text(&text, i == 0 ? " " : ", ",
                 kl_cli_format(r->cli, "%lld", json_integer_value(json_array_get(nodes, i))));
    }
    add_text(&text, ", as a member of ", kl_cli_get_text(row, "groupName"));
    add_text(&text, ", for logins from ", kl_cli_get_text(row, "issuer"));
    add_text(&text, " with the group ", kl_cli_get_text(row, "claimValue"));
    return take_text(&text);
}

static json_t *table_row(const struct report *r, const json_t *row)
{
    return json_pack("{s:s,s:s+,s:o,s:o}", "name", kl_cli_get_text(row, "principalName"), "type",
                     kl_cli_get_text(row, "principalType"),
                     json_is_true(json_object_get(row, "enabled")) ? "" : " (disabled)", "through",
                     source_text(r, row), "permissions", permissions_text(row));
}

static int compare_rows(const void *a, const void *b)
{
    static const char *const keys[] = {"principalName", "principalId", "groupName", "scope",
                                       "roleDefinitionName"};
    int order = 0;

    for (size_t i = 0; order == 0 && i < sizeof keys / sizeof keys[0]; i++) {
        order = strcasecmp(kl_cli_get_text(*(json_t *const *)a, keys[i]),
                           kl_cli_get_text(*(json_t *const *)b, keys[i]));
    }
    return order;
}

static int print_rows(const struct report *r)
{
    static const struct kl_cli_column columns[] = {{"PRINCIPAL", "name"},
                                                   {"TYPE", "type"},
                                                   {"THROUGH", "through"},
                                                   {"PERMISSIONS", "permissions"}};
    const enum kl_cli_output output = r->cli->settings.output;
    const bool table =
        (output == KL_OUTPUT_TABLE || output == KL_OUTPUT_TSV) && !r->cli->args.given[KL_OPT_QUERY];
    const size_t n = json_array_size(r->rows);
    json_t **sorted = kl_cli_alloc(r->cli, (n + 1) * sizeof *sorted);
    json_t *list = kl_cli_must(json_array());

    for (size_t i = 0; i < n; i++) {
        sorted[i] = json_array_get(r->rows, i);
    }
    qsort(sorted, n, sizeof *sorted, compare_rows);
    for (size_t i = 0; i < n; i++) {
        kl_cli_append(list, table ? table_row(r, sorted[i]) : json_incref(sorted[i]));
    }
    return kl_cli_print(r->cli, list, KL_CLI_COLUMNS(columns));
}

static void note(const struct report *r, bool applies, const char *text)
{
    if (applies) {
        (void)kl_cli_complain(r->cli, KL_CLI_OK, "%s", text);
    }
}

/* Prints the facts that the rows do not show, and returns the exit code. */
static int print_notes(struct report *r)
{
    bool differ = false;
    const char *key;
    json_t *row;
    int code = KL_CLI_OK;

    json_object_foreach(r->tokens, key, row)
    {
        differ = differ || json_array_size(json_object_get(row, "nodes")) != r->nodes_n;
    }
    note(r, differ,
         "the static tokens differ between nodes, so their access depends on which node serves the "
         "vault; compare the [principal] sections of the configuration files");
    note(r, r->external,
         "the members of an external group are not listed, because the identity provider names "
         "them at each login");
    note(r, r->last->firewall,
         "the vault's firewall also applies, and can refuse any of these callers; see kluis vault "
         "network-rule list");
    note(r, r->last->object_unchecked && r->last->firewall,
         "the firewall hides whether the object exists; the report holds for any object of this "
         "name");
    note(r, r->last->object_unchecked && !r->last->firewall,
         "your permissions do not allow checking that the object exists; the report holds for any "
         "object of this name");
    if (r->last->hides_inherited) {
        add_gap(r, "it omits the roles at wider scopes where you lack the permission roles/read");
    }
    if (r->last->hides_principals) {
        add_gap(r, "it omits the members of groups and the static tokens, which need the "
                   "permission principals/read at the scope /");
    }
    for (size_t i = 0; i < json_array_size(r->gaps); i++) {
        code = kl_cli_complain(r->cli, KL_CLI_PARTIAL, "the report is incomplete: %s",
                               json_string_value(json_array_get(r->gaps, i)));
    }
    return code;
}

int kl_cli_vault_access(struct kl_cli *cli)
{
    struct report r = {.cli = cli};
    enum kluis_status st;
    int code;

    r.rows = kl_cli_must(json_array());
    r.tokens = kl_cli_must(json_object());
    r.gaps = kl_cli_must(json_array());
    st = fetch_pages(&r);
    st = st == KLUIS_OK && !r.last->hides_principals ? fetch_tokens(&r) : st;
    if (st != KLUIS_OK) {
        code = kl_cli_failed(cli, st);
    } else {
        code = print_rows(&r);
        code = code == KL_CLI_OK ? print_notes(&r) : code;
    }
    kl_pb_wipe_free((ProtobufCMessage *)r.last, &kl_pb_allocator);
    json_decref(r.rows);
    json_decref(r.tokens);
    json_decref(r.gaps);
    return code;
}
