/*
 * Implements `kluis audit search`. It asks each node for its matching records and merges them,
 * newest first. It holds one page of each node and one batch of output at a time.
 */
#include "proto/audit_search.h"
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"

#include <string.h>
#include <unistd.h>

enum {
    BATCH_ROWS = 1000,
    QUERY_ROWS_MAX = 100000, /* --query needs the whole result in memory. */
    NODE_TIMEOUT_MS = 5000,
    RETRIES_MAX = 3,
    RETRY_US = 200000,
    SHOWN_MAX = 100000,          /* A search remembers at least this many of the last changes. */
    GAPS_MAX = 2 * KL_GAP_KINDS, /* A later release may have more kinds. */
};

struct source {
    const char *name, *address;         /* The address is NULL if the node cannot be asked. */
    Kluis__V1__AuditGap gaps[GAPS_MAX]; /* One period for each code. */
    size_t gaps_n;
};

struct search {
    struct kl_cli *cli;
    struct kl_audit_query query;
    Kluis__V1__AuditListRequest request;
    enum kluis_status vault_status; /* The result of asking the vault's leader. */
    const struct kl_method *method; /* The method that fetches the pages. */
    struct source *sources;
    struct kl_audit_cursor *cursors;
    size_t n;
    json_t *rows;     /* The records that are not printed yet. */
    json_t *shown[2]; /* The newer and the older numbers of struct kl_audit_shown, as keys. */
    uint64_t found, summaries;
    uint64_t last_ms; /* The time of the record that reached --maxresults, or 0. */
};

static void release(const void *response)
{
    kl_pb_wipe_free((void *)(uintptr_t)response, &kl_pb_allocator);
}

/* ---- the options ---- */

static int refuse_filter(struct kl_cli *cli, const struct kl_audit_query *q)
{
    const char *(*name)(size_t i) = strcmp(q->field, "operation") == 0 ? kl_audit_operation_name
                                    : strcmp(q->field, "result") == 0  ? kl_audit_result_name
                                                                       : NULL;
    struct kl_cli_nearest nearest;
    const char *best;

    kl_cli_nearest_init(&nearest, q->value);
    for (size_t i = 0; name != NULL && name(i) != NULL; i++) {
        kl_cli_nearest_add(&nearest, name(i));
    }
    best = kl_cli_nearest(&nearest);
    return kl_cli_complain(cli, KL_CLI_USAGE, "the %s%s is not valid; %s", q->field,
                           q->value[0] == '\0' ? "" : kl_cli_format(cli, " '%s'", q->value),
                           best == NULL ? q->rule : kl_cli_format(cli, "did you mean %s?", best));
}

static int read_options(struct search *s)
{
    static const enum kl_cli_opt times[] = {KL_OPT_SINCE, KL_OPT_UNTIL};
    struct kl_cli *cli = s->cli;
    const struct kl_cli_args *a = &cli->args;
    Kluis__V1__AuditFilter f = KLUIS__V1__AUDIT_FILTER__INIT;

    f.object = kl_cli_pb(a->text[KL_OPT_OBJECT]);
    f.principal = kl_cli_pb(a->text[KL_OPT_CALLER]);
    f.result = kl_cli_pb(a->text[KL_OPT_RESULT]);
    f.operations = (char **)(uintptr_t)&a->words[a->words_of[KL_OPT_OPERATION].at];
    f.n_operations = a->words_of[KL_OPT_OPERATION].n;
    f.since_ms = a->number[KL_OPT_SINCE];
    f.until_ms = a->number[KL_OPT_UNTIL];
    if (f.since_ms > kl_cli_wall_ms()) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "--since must not be in the future, but is %s",
                               kl_cli_describe_time(cli, f.since_ms, kl_cli_wall_ms()));
    }
    s->request.vault = kl_cli_pb(a->text[KL_OPT_VAULT_NAME]);
    s->request.filter = &s->query.filter;
    if (!kl_audit_query_read(s->request.vault, &f, &s->query)) {
        return refuse_filter(cli, &s->query);
    }
    for (size_t i = 0; cli->settings.output == KL_OUTPUT_TABLE && i < 2; i++) {
        if (a->given[times[i]]) {
            (void)kl_cli_complain(
                cli, KL_CLI_OK, "%s is %s", kl_cli_options[times[i]].name,
                kl_cli_describe_time(cli, i == 0 ? f.since_ms : f.until_ms, kl_cli_wall_ms()));
        }
    }
    return KL_CLI_OK;
}

/* ---- gaps ---- */

static void add_gap(struct search *s, struct source *source, const Kluis__V1__AuditGap *gap)
{
    size_t i = 0;

    while (i < source->gaps_n && strcmp(source->gaps[i].code, gap->code) != 0) {
        i++;
    }
    if (i < source->gaps_n) {
        kl_audit_gap_extend(&source->gaps[i], gap);
    } else if (i < GAPS_MAX) {
        source->gaps[source->gaps_n++] = *gap;
        source->gaps[i].code = kl_cli_strdup(s->cli, gap->code);
        source->gaps[i].reason = kl_cli_strdup(s->cli, gap->reason);
    }
}

/* Prints the gaps that may have changed the result, and returns the exit code. */
static int report_gaps(struct search *s)
{
    struct kl_cli *cli = s->cli;
    int code = KL_CLI_OK;

    for (const struct source *source = s->sources; source < s->sources + s->n; source++) {
        for (const Kluis__V1__AuditGap *g = source->gaps; g < source->gaps + source->gaps_n; g++) {
            if (g->until_ms == 0 || g->until_ms >= s->last_ms) {
                code = kl_cli_complain(
                    cli, KL_CLI_PARTIAL, "records of %s may be missing from %s until %s: %s (%s)",
                    source->name,
                    g->from_ms == 0 ? "the start" : kl_cli_exact_time(cli, g->from_ms),
                    g->until_ms == 0 ? "now" : kl_cli_exact_time(cli, g->until_ms), g->reason,
                    g->code);
            }
        }
    }
    kl_cli_say_out_of_reach(cli);
    return code;
}

/* ---- finding the nodes ---- */

/* Asks one node, which need not lead, or any node if `address` is NULL. */
static enum kluis_status ask(struct search *s, const struct kl_method *method, const char *address,
                             const Kluis__V1__AuditListResponse **out)
{
    const bool brief = address != NULL && s->cli->settings.timeout_ms == 0;
    void *response = NULL;
    enum kluis_status st;

    st = kl_cli_rpc(s->cli, method, &s->request, address, brief ? NODE_TIMEOUT_MS : 0, &response);
    *out = response;
    return st;
}

static void use_nodes(struct search *s, const struct kl_method *method,
                      const Kluis__V1__AuditListResponse *r)
{
    s->sources = kl_cli_alloc(s->cli, (r->n_nodes + 1) * sizeof *s->sources);
    s->cursors = kl_cli_alloc(s->cli, (r->n_nodes + 1) * sizeof *s->cursors);
    s->method = method;
    for (s->n = 0; s->n < r->n_nodes; s->n++) {
        const Kluis__V1__AuditNode *node = r->nodes[s->n];
        struct source *source = &s->sources[s->n];

        *source = (struct source){.name = kl_cli_strdup(s->cli, node->name)};
        if (node->gap == NULL) {
            source->address = kl_cli_strdup(s->cli, node->client_address);
        } else {
            add_gap(s, source, node->gap);
        }
    }
}

/* Finds all nodes for an administrator. */
static enum kluis_status find_all_nodes(struct search *s)
{
    const struct kl_method *method = KL_RPC(Audit, Search);
    const Kluis__V1__AuditListResponse *r = NULL;
    const enum kluis_status st = ask(s, method, NULL, &r);

    if (st == KLUIS_OK) {
        use_nodes(s, method, r);
    }
    release(r);
    return st;
}

/* Finds the nodes for a vault's name. The leader checks the caller's current permissions. */
static enum kluis_status find_vault_nodes(struct search *s)
{
    struct kl_cli *cli = s->cli;
    const Kluis__V1__AuditListResponse *r = NULL;
    enum kluis_status st = ask(s, KL_RPC(Audit, List), NULL, &r);

    s->vault_status = st;
    if (st != KLUIS_OK) {
        /* An administrator needs neither the vault nor its leader. Others get the first error. */
        cli->failure = kl_cli_strdup(cli, kluis_last_error());
        cli->failure_cause = kl_cli_last_cause();
        return st != KLUIS_UNAUTHENTICATED && find_all_nodes(s) == KLUIS_OK ? KLUIS_OK : st;
    }
    s->request.vault_created_ms = r->vault_created_ms;
    s->request.vault_id = kl_cli_pb(kl_cli_strdup(cli, r->vault_id));
    if (r->may_search) {
        const Kluis__V1__AuditFilter *f = &s->query.filter;

        /* An administrator can ask for the time of an earlier vault with this name. */
        if (f->since_ms != 0 || (f->until_ms != 0 && f->until_ms < r->vault_created_ms)) {
            s->request.vault_created_ms = 0;
        }
        st = find_all_nodes(s);
    } else {
        use_nodes(s, KL_RPC(Audit, List), r);
    }
    release(r);
    return st;
}

/* ---- merging and printing ---- */

/* Replaces a node's page with its next one. A failure becomes a gap. */
static void fetch_page(struct search *s, size_t i)
{
    struct source *source = &s->sources[i];
    const Kluis__V1__AuditListResponse *page = NULL;
    Kluis__V1__AuditGap gap;
    enum kluis_status st;

    s->request.page_token = kl_cli_pb(kl_audit_next_token(&s->cursors[i]));
    st = ask(s, s->method, source->address, &page);
    /* A follower may not have applied a new vault or permission yet. */
    for (int n = 0; n < RETRIES_MAX && (st == KLUIS_VAULT_NOT_FOUND || st == KLUIS_FORBIDDEN);
         n++) {
        (void)usleep(RETRY_US);
        st = ask(s, s->method, source->address, &page);
    }
    if (kl_audit_gap_of_reply(&s->query, (enum kl_status)st, page, &gap)) {
        add_gap(s, source, &gap);
    }
    for (size_t n = 0; page != NULL && n < page->n_gaps; n++) {
        add_gap(s, source, page->gaps[n]);
    }
    release(s->cursors[i].page);
    s->cursors[i] = (struct kl_audit_cursor){.page = page};
}

/* Prints the rows as a part of one JSON array. */
static int print_json_part(struct search *s, json_t *rows, bool last)
{
    struct kl_buf text = KL_BUF(SIZE_MAX);
    FILE *out = s->cli->world->out;

    kl_cli_add_json(&text, rows, JSON_INDENT(2));
    text.ptr[0] = s->cli->printed ? ',' : '[';
    (void)fwrite(text.ptr, 1, text.len - strlen("\n]"), out);
    (void)fputs(last ? "\n]\n" : "", out);
    s->cli->printed = true;
    kl_buf_wipe(&text);
    json_decref(rows);
    return fflush(out) == 0 && ferror(out) == 0
               ? KL_CLI_OK
               : kl_cli_complain(s->cli, KL_CLI_LOCAL_IO, "cannot write to standard output");
}

static int print_rows(struct search *s, bool last)
{
    static const struct kl_cli_column columns[] = {
        {"TIME", "time"},    {"PRINCIPAL", "principal"}, {"OPERATION", "operation"},
        {"VAULT", "vault"},  {"OBJECT", "object"},       {"RESULT", "status"},
        {"FROM", "address"}, {"NODE", "node"},           {"REPEATED", "details.repeated"},
    };
    struct kl_cli *cli = s->cli;
    const bool quiet = cli->args.given[KL_OPT_QUIET];
    json_t *rows = s->rows;
    int code;

    s->rows = kl_cli_must(json_array());
    if (cli->settings.output == KL_OUTPUT_JSON && (cli->printed || !last)) {
        return print_json_part(s, rows, last);
    }
    /* This suppresses the notice of a stale read, because a follower's audit log is current. */
    cli->args.given[KL_OPT_QUIET] = true;
    code = kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
    cli->args.given[KL_OPT_QUIET] = quiet;
    return code;
}

static int add_row(struct search *s, const struct source *source, const Kluis__V1__AuditRecord *r)
{
    const char *const members[][2] = {
        {"time", r->time},
        {"vault", s->method == KL_RPC(Audit, List) ? s->query.vault : r->vault},
        {"operation", r->operation},
        {"object", r->object},
        {"principal", r->principal},
        {"address", r->remote},
        {"status", r->status},
        {"node", source->name},
        {"principalId", r->principal_id},
        {"appId", r->app_id},
        {"vaultId", r->vault_id},
    };
    const bool whole = s->cli->args.given[KL_OPT_QUERY];
    int code = KL_CLI_OK;
    json_t *row, *details;

    if (whole && s->found == QUERY_ROWS_MAX) {
        return kl_cli_complain(
            s->cli, KL_CLI_USAGE,
            "--query handles at most %d records; narrow the search, or give --maxresults",
            QUERY_ROWS_MAX);
    }
    if (!whole && json_array_size(s->rows) == BATCH_ROWS) {
        code = print_rows(s, false);
    }
    row = kl_cli_must(json_object());
    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++) {
        kl_cli_put(row, members[i][0], kl_cli_text(members[i][1]));
    }
    details = json_loads(r->details, 0, NULL);
    s->summaries += json_object_get(details, "repeated") != NULL;
    kl_cli_put(row, "details", details == NULL ? json_object() : details);
    kl_cli_append(s->rows, row);
    if (++s->found == s->cli->args.number[KL_OPT_MAXRESULTS]) {
        s->last_ms = kl_audit_time_ms(r->time);
    }
    return code;
}

static bool was_shown(void *search, uint64_t number)
{
    const struct search *s = search;
    const char *key = (const char *)&number;

    return json_object_getn(s->shown[0], key, sizeof number) != NULL ||
           json_object_getn(s->shown[1], key, sizeof number) != NULL;
}

static void note_shown(void *search, uint64_t number)
{
    struct search *s = search;

    if (s->shown[0] == NULL || json_object_size(s->shown[0]) == SHOWN_MAX) {
        json_decref(s->shown[1]);
        s->shown[1] = s->shown[0];
        s->shown[0] = kl_cli_must(json_object());
    }
    /* Without memory, a change may be shown twice. */
    (void)json_object_setn_new_nocheck(s->shown[0], (const char *)&number, sizeof number,
                                       json_null());
}

static int merge(struct search *s)
{
    const struct kl_audit_shown shown = {was_shown, note_shown, s};
    const struct kl_cli_args *a = &s->cli->args;
    const uint64_t max = a->given[KL_OPT_MAXRESULTS] ? a->number[KL_OPT_MAXRESULTS] : UINT64_MAX;
    struct kl_cli_nodes nodes = {.n = 0};
    int code = KL_CLI_OK;

    s->request.list_nodes = false;
    s->request.with_copies = true;
    s->request.large_page = max > KL_PAGE_MAX;
    s->rows = kl_cli_must(json_array());
    for (size_t i = 0; i < s->n; i++) {
        kl_cli_nodes_add(&nodes, s->sources[i].address);
    }
    kl_cli_relay_prefetch(s->cli, &nodes, s->method, &s->request,
                          s->cli->settings.timeout_ms == 0 ? NODE_TIMEOUT_MS : 0);
    for (size_t i = 0; i < s->n; i++) {
        if (s->sources[i].address != NULL) {
            fetch_page(s, i);
        }
    }
    while (code == KL_CLI_OK && s->found < max) {
        const size_t i = kl_audit_newest(s->cursors, s->n);
        struct kl_audit_cursor *c = &s->cursors[i];

        if (i == s->n) {
            break;
        }
        if (c->taken == c->page->n_records) {
            fetch_page(s, i);
        } else if (kl_audit_is_new(&shown, c->page->records[c->taken++])) {
            code = add_row(s, &s->sources[i], c->page->records[c->taken - 1]);
        }
    }
    code = code == KL_CLI_OK ? print_rows(s, true) : code;
    json_decref(s->rows);
    json_decref(s->shown[0]);
    json_decref(s->shown[1]);
    for (size_t i = 0; i < s->n; i++) {
        release(s->cursors[i].page);
    }
    return code;
}

int kl_cli_audit_search(struct kl_cli *cli)
{
    struct search s = {.cli = cli, .request = KLUIS__V1__AUDIT_LIST_REQUEST__INIT};
    int code = read_options(&s);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    s.request.list_nodes = true;
    s.request.page_size = KL_PAGE_MAX;
    st = s.query.vault[0] == '\0' ? find_all_nodes(&s) : find_vault_nodes(&s);
    code = st == KLUIS_OK ? merge(&s) : kl_cli_failed(cli, st);
    if (code != KL_CLI_OK) {
        return code;
    }
    if (s.summaries != 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "the result includes summaries of repeated calls, which can also "
                              "count calls that do not match; --output json shows their details");
    }
    code = report_gaps(&s);
    if (s.found == 0 && s.vault_status == KLUIS_VAULT_NOT_FOUND) {
        return kl_cli_complain(cli, code == KL_CLI_OK ? KL_CLI_NOT_FOUND : code,
                               "no vault is named %s, and no record of an earlier vault matches",
                               s.query.vault);
    }
    if (s.found == 0 && cli->settings.output == KL_OUTPUT_TABLE) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "no record matches");
    }
    return code;
}
