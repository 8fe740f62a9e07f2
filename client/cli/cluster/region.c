/*
 * Implements `kluis region`. A change is recorded in the metadata group, and the cluster carries it
 * out. The command then polls the list of regions and shows the current step until it is done.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"

#include <string.h>
#include <strings.h>

typedef Kluis__V1__RegionListResponse Regions;

static const struct kl_method *const list_method = KL_RPC(Regions, List);
static const Kluis__V1__RegionListRequest list_request = KLUIS__V1__REGION_LIST_REQUEST__INIT;

static const struct kl_cli_column region_rows[] = {
    {"REGION", "name"},   {"GEOGRAPHY", "geography"}, {"PAIR", "pair"},   {"STATE", "state"},
    {"SHARDS", "shards"}, {"VAULTS", "vaults"},       {"NODES", "nodes"},
};
static const struct kl_cli_column region_fields[] = {
    {"Name", "name"},   {"Geography", "geography"},  {"Pair", "pair"},
    {"State", "state"}, {"Shards", "shards"},        {"Vaults", "vaults"},
    {"Nodes", "nodes"}, {"Change", "change.action"}, {"Step", "change.step"},
};
static const struct kl_cli_column group_rows[] = {
    {"GROUP", "group"}, {"STATE", "state"}, {"VAULTS", "vaults"}, {"VOTERS", "voters"}};
static const struct kl_cli_column change_rows[] = {{"CHANGE", "action"},
                                                   {"REGION", "region"},
                                                   {"STARTED", "started"},
                                                   {"STEPS_LEFT", "stepsLeft"},
                                                   {"STEP", "step"}};
static const struct kl_cli_column effect_fields[] = {
    {"Action", "action"}, {"Name", "name"}, {"Done", "done"}, {"Result", "result"}};
static const struct kl_cli_column voter_rows[] = {{"GROUP", "group"},
                                                  {"REGION", "region"},
                                                  {"VOTERS_BEFORE", "votersBefore"},
                                                  {"VOTERS_AFTER", "votersAfter"}};
static const struct kl_cli_column loss_rows[] = {{"LOSS_OF", "region"},
                                                 {"SURVIVED_BEFORE", "survivesBefore"},
                                                 {"SURVIVED_AFTER", "survivesAfter"},
                                                 {"DETAIL", "detail"}};

/* ---------------------------------------------------------------- as JSON */

json_t *kl_cli_region_change_json(const Kluis__V1__RegionChange *change)
{
    json_t *out;

    if (change == NULL) {
        return json_null();
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "action", kl_cli_text(change->action));
    kl_cli_put(out, "region", kl_cli_text(change->region));
    kl_cli_put(out, "started", kl_cli_date(change->started_ms / 1000));
    kl_cli_put(out, "step", kl_cli_text(change->step));
    kl_cli_put(out, "stepsLeft", kl_cli_integer(change->steps_left));
    return out;
}

/* Returns the change in progress if it concerns the named region, or NULL. */
static const Kluis__V1__RegionChange *change_of(const Regions *list, const char *name)
{
    return list->change != NULL && strcasecmp(list->change->region, name) == 0 ? list->change
                                                                               : NULL;
}

static json_t *region_json(const Regions *list, const Kluis__V1__Region *r)
{
    json_t *out = kl_cli_must(json_object());
    json_t *groups = kl_cli_must(json_array());

    for (size_t i = 0; i < r->n_groups; i++) {
        const Kluis__V1__RegionGroup *g = r->groups[i];
        json_t *row = kl_cli_must(json_object());

        kl_cli_put(row, "group", kl_cli_integer(g->group));
        kl_cli_put(row, "state", kl_cli_text(g->state));
        kl_cli_put(row, "voters", kl_cli_pb_texts(g->voters, g->n_voters));
        kl_cli_put(row, "vaults", kl_cli_integer(g->vaults));
        kl_cli_append(groups, row);
    }
    kl_cli_put(out, "name", kl_cli_text(r->name));
    kl_cli_put(out, "geography", kl_cli_text(r->geography));
    kl_cli_put(out, "pair", kl_cli_text(r->pair));
    kl_cli_put(out, "shards", kl_cli_integer(r->shards));
    kl_cli_put(out, "state", kl_cli_text(r->state));
    kl_cli_put(out, "nodes", kl_cli_pb_texts(r->nodes, r->n_nodes));
    kl_cli_put(out, "vaults", kl_cli_integer(r->vaults));
    kl_cli_put(out, "groups", groups);
    kl_cli_put(out, "change", kl_cli_region_change_json(change_of(list, r->name)));
    return out;
}

json_t *kl_cli_regions_json(const Regions *list)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < list->n_regions; i++) {
        kl_cli_append(out, region_json(list, list->regions[i]));
    }
    return out;
}

static bool declares_loss(const Kluis__V1__RegionChangeRequest *request)
{
    return strcmp(request->action, "remove-lost") == 0;
}

static json_t *effect_json(const Kluis__V1__RegionChangeRequest *request,
                           const Kluis__V1__RegionChangeResponse *r)
{
    json_t *out = kl_cli_must(json_object());
    json_t *groups = kl_cli_must(json_array());
    json_t *losses = kl_cli_must(json_array());

    for (size_t i = 0; i < r->n_groups; i++) {
        const Kluis__V1__RegionGroupChange *g = r->groups[i];
        json_t *row = kl_cli_must(json_object());

        kl_cli_put(row, "group", kl_cli_integer(g->group));
        kl_cli_put(row, "region", kl_cli_text(g->region));
        kl_cli_put(row, "votersBefore", kl_cli_pb_texts(g->voters_before, g->n_voters_before));
        kl_cli_put(row, "votersAfter", kl_cli_pb_texts(g->voters_after, g->n_voters_after));
        kl_cli_append(groups, row);
    }
    for (size_t i = 0; i < r->n_losses; i++) {
        json_t *row = kl_cli_must(json_object());

        kl_cli_put(row, "region", kl_cli_text(r->losses[i]->region));
        kl_cli_put(row, "survivesBefore", json_boolean(r->losses[i]->survives_before));
        kl_cli_put(row, "survivesAfter", json_boolean(r->losses[i]->survives_after));
        kl_cli_put(row, "detail", kl_cli_text(r->losses[i]->detail));
        kl_cli_append(losses, row);
    }
    kl_cli_put(out, "action", kl_cli_text(request->action));
    kl_cli_put(out, "name", kl_cli_text(request->name));
    kl_cli_put(out, "dryRun", json_boolean(request->dry_run));
    kl_cli_put(out, "revision", kl_cli_integer(r->revision));
    kl_cli_put(out, "vaults", kl_cli_integer(r->vaults));
    kl_cli_put(out, "groups", groups);
    kl_cli_put(out, "siteLosses", losses);
    kl_cli_put(out, "warnings", kl_cli_pb_texts(r->warnings, r->n_warnings));
    if (declares_loss(request)) {
        kl_cli_put(out, "lostVaults", kl_cli_pb_texts(r->lost_vaults, r->n_lost_vaults));
        kl_cli_put(out, "returnedVaults",
                   kl_cli_pb_texts(r->returned_vaults, r->n_returned_vaults));
        kl_cli_put(out, "fencedNodes", kl_cli_pb_texts(r->fenced_nodes, r->n_fenced_nodes));
    }
    return out;
}

/* ---------------------------------------------------------------- waiting */

static const Kluis__V1__Region *find(const Regions *list, const char *name)
{
    for (size_t i = 0; i < list->n_regions; i++) {
        if (strcasecmp(list->regions[i]->name, name) == 0) {
            return list->regions[i];
        }
    }
    return NULL;
}

static bool in_state(const Kluis__V1__Region *region, const char *state)
{
    return region != NULL && strcmp(region->state, state) == 0;
}

/* Replaces *list, which may be NULL, with the current list of regions. */
static enum kluis_status poll_list(struct kl_cli_wait *w, Regions **list)
{
    void *response = NULL;
    const enum kluis_status st = kl_cli_wait_ask(w, list_method, &list_request, &response);

    kl_pb_wipe_free((ProtobufCMessage *)*list, &kl_pb_allocator);
    *list = response;
    return st;
}

/* A change that a command waits for. */
struct watch {
    struct kl_cli_wait wait;
    const char *action, *name;
    uint64_t revision; /* The revision of the topology that holds the change. */
    /* For an evacuation, the newest move from before the command. The cluster repeats failed moves,
     * and the user may have removed their cause since, so only later failures count. */
    uint64_t epoch;
    char note[256]; /* Says why one of the evacuation's moves makes no progress, or is empty. */
};

/* Shows the step of a change, which may be NULL, and pauses before the next poll. */
static void show_step(struct kl_cli_wait *w, const Kluis__V1__RegionChange *change,
                      const char *note)
{
    if (change != NULL && change->steps_left == 0) {
        kl_cli_wait_say(w, "%s %s: %s%s", change->action, change->region, change->step, note);
    } else if (change != NULL) {
        kl_cli_wait_say(w, "%s %s, %u left: %s%s", change->action, change->region,
                        (unsigned)change->steps_left, change->step, note);
    }
    kl_cli_wait_pause(w);
}

/* Prepares the waiting. Call it before the change is requested. */
static void begin_watch(struct watch *w)
{
    Kluis__V1__MoveListResponse *r = NULL;

    kl_cli_wait_learn(&w->wait);
    if (strcmp(w->action, "evacuate") == 0 && kl_cli_moves_get(w->wait.cli, 0, &r) == KLUIS_OK) {
        for (size_t i = 0; i < r->n_moves; i++) {
            w->epoch = r->moves[i]->epoch > w->epoch ? r->moves[i]->epoch : w->epoch;
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
}

static bool has_failed(const struct watch *w, const Kluis__V1__VaultMove *m)
{
    return strcmp(m->phase, "failed") == 0 && strcmp(m->from_location, w->name) == 0 &&
           m->epoch > w->epoch;
}

/* Returns true, and names each vault with its cause, if the evacuation has failed to move all the
 * vaults that are left, or as many as the cluster remembers. Also sets w->note. */
static bool is_stuck(struct watch *w, uint64_t vaults)
{
    enum { ENDED_MOVES_MAX = 100 };
    struct kl_cli *cli = w->wait.cli;
    Kluis__V1__MoveListResponse *r = NULL;
    uint64_t failed = 0;
    bool copying = false;
    bool stuck;

    w->note[0] = '\0';
    if (kl_cli_moves_get(cli, kl_cli_probe_ms(cli), &r) != KLUIS_OK) {
        return false;
    }
    for (size_t i = 0; i < r->n_moves; i++) {
        const Kluis__V1__VaultMove *m = r->moves[i];

        failed += has_failed(w, m);
        copying = copying || (strcmp(m->from_location, w->name) == 0 &&
                              kl_cli_is_choice("copying comparing", m->phase));
        if (m->detail[0] != '\0' && strcmp(m->from_location, w->name) == 0 &&
            (m->ended_ms == 0 || strcmp(m->phase, "failed") == 0)) {
            (void)snprintf(w->note, sizeof w->note, "; %s: %s", m->vault, m->detail);
        }
    }
    /* The count alone is not enough, because a failed move may be that of a purged vault. */
    stuck = !copying && failed != 0 && (failed >= vaults || failed >= ENDED_MOVES_MAX);
    for (size_t i = 0; stuck && i < r->n_moves; i++) {
        if (has_failed(w, r->moves[i])) {
            kl_cli_wait_end(&w->wait);
            (void)kl_cli_complain(cli, KL_CLI_CONFLICT, "the vault %s cannot move: %s",
                                  r->moves[i]->vault, r->moves[i]->detail);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    return stuck;
}

enum progress { RUNNING, DONE, CANCELLED, STUCK };

static enum progress progress_of(struct watch *w, const Regions *list)
{
    const Kluis__V1__RegionChange *change = change_of(list, w->name);
    const Kluis__V1__Region *region = find(list, w->name);

    if (list->revision < w->revision) {
        return RUNNING;
    }
    if (strcmp(w->action, "evacuate") != 0 || region == NULL) {
        return change != NULL && strcmp(change->action, w->action) == 0 ? RUNNING : DONE;
    }
    if (in_state(region, "evacuating")) {
        return is_stuck(w, region->vaults) ? STUCK : RUNNING;
    }
    return in_state(region, "evacuated") || in_state(region, "removing") ? DONE : CANCELLED;
}

static int report_progress(struct kl_cli_wait *w, enum progress progress, const char *name)
{
    kl_cli_wait_end(w);
    if (progress == CANCELLED) {
        return kl_cli_complain(w->cli, KL_CLI_CONFLICT,
                               "the evacuation of %s was cancelled; vaults that had moved stay in "
                               "their new region",
                               name);
    }
    if (progress == STUCK) {
        return kl_cli_complain(w->cli, KL_CLI_CONFLICT,
                               "the evacuation of %s stays in progress; remove the causes and run "
                               "kluis region list --wait, or run kluis region evacuate --name %s "
                               "--cancel",
                               name, name);
    }
    return KL_CLI_OK;
}

/* Waits until the cluster has carried out the change, and returns the exit code. On success, *list
 * is the last list of regions; the caller frees it in any case. */
static int await_change(struct watch *w, Regions **list)
{
    for (;;) {
        const enum kluis_status st = poll_list(&w->wait, list);
        enum progress progress;

        if (st != KLUIS_OK) {
            return kl_cli_wait_failed(&w->wait, st, "region list --wait");
        }
        progress = progress_of(w, *list);
        if (progress != RUNNING) {
            return report_progress(&w->wait, progress, w->name);
        }
        show_step(&w->wait, change_of(*list, w->name), w->note);
    }
}

int kl_cli_region_await_groups(struct kl_cli_wait *w, const char *name)
{
    Regions *list = NULL;
    enum kluis_status st;

    while ((st = poll_list(w, &list)) == KLUIS_OK &&
           (in_state(find(list, name), "waiting") || in_state(find(list, name), "creating"))) {
        if (change_of(list, name) == NULL) {
            kl_cli_wait_say(w, "the cluster is creating the Raft groups of %s", name);
        }
        show_step(w, change_of(list, name), "");
    }
    kl_cli_wait_end(w);
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_wait_failed(w, st, "region list --wait");
}

/* ---------------------------------------------------------------- list and show */

static bool prints_tables(const struct kl_cli *cli)
{
    return cli->settings.output == KL_OUTPUT_TABLE && !cli->args.given[KL_OPT_QUERY];
}

void kl_cli_region_change_table(FILE *out, json_t *change)
{
    json_t *rows = kl_cli_must(json_array());

    if (json_is_object(change)) {
        kl_cli_append(rows, json_incref(change));
        (void)fputc('\n', out);
        kl_cli_table(out, rows, KL_CLI_COLUMNS(change_rows));
    }
    json_decref(rows);
}

enum kluis_status kl_cli_regions_get(struct kl_cli *cli, uint32_t timeout_ms, Regions **out)
{
    void *response = NULL;
    const enum kluis_status st =
        kl_cli_rpc(cli, list_method, &list_request, NULL, timeout_ms, &response);

    *out = response;
    return st;
}

static int print_list(struct kl_cli *cli, const Regions *list)
{
    const int code = kl_cli_print(cli, kl_cli_regions_json(list), KL_CLI_COLUMNS(region_rows));

    if (prints_tables(cli)) {
        json_t *change = kl_cli_region_change_json(list->change);

        kl_cli_region_change_table(cli->world->out, change);
        json_decref(change);
    }
    if (list->revision == 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "these regions come from the configuration files; run kluis cluster "
                              "upgrade before you change them");
    }
    return code;
}

int kl_cli_region_list(struct kl_cli *cli)
{
    Regions *list = NULL;
    const enum kluis_status st = kl_cli_regions_get(cli, 0, &list);
    int code = st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);

    if (st == KLUIS_OK && list->change != NULL && cli->args.given[KL_OPT_WAIT]) {
        struct watch w = {.wait = {.cli = cli},
                          .action = kl_cli_format(cli, "%s", list->change->action),
                          .name = kl_cli_format(cli, "%s", list->change->region),
                          .revision = list->revision};

        begin_watch(&w);
        code = await_change(&w, &list);
    }
    if (code == KL_CLI_OK && list != NULL) {
        code = print_list(cli, list);
    }
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
    return code;
}

int kl_cli_region_show(struct kl_cli *cli)
{
    const char *name = cli->args.text[KL_OPT_NAME];
    Regions *list = NULL;
    const enum kluis_status st = kl_cli_regions_get(cli, 0, &list);
    const Kluis__V1__Region *region = st == KLUIS_OK ? find(list, name) : NULL;
    int code;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    if (region == NULL) {
        code = kl_cli_complain(
            cli, KL_CLI_NOT_FOUND,
            "there is no region \"%s\"; run kluis region list to see the regions", name);
    } else {
        json_t *result = region_json(list, region);

        code = kl_cli_print(cli, json_incref(result), KL_CLI_COLUMNS(region_fields));
        if (prints_tables(cli) && region->n_groups != 0) {
            (void)fputc('\n', cli->world->out);
            kl_cli_table(cli->world->out, json_object_get(result, "groups"),
                         KL_CLI_COLUMNS(group_rows));
        }
        json_decref(result);
    }
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
    return code;
}

/* ---------------------------------------------------------------- changes */

/* Returns the sentence that ends a change's output. `list` is NULL if the command did not wait. */
static const char *result_of(struct kl_cli *cli, const Kluis__V1__RegionChangeRequest *request,
                             uint64_t vaults, const Regions *list)
{
    const bool evacuate = strcmp(request->action, "evacuate") == 0 && !request->cancel;
    const char *name = request->name;

    if (request->dry_run) {
        return evacuate
                   ? kl_cli_format(cli, "dry run: nothing was changed; %llu %s would move",
                                   (unsigned long long)vaults, vaults == 1 ? "vault" : "vaults")
                   : "dry run: nothing was changed";
    }
    if (request->cancel) {
        return kl_cli_format(cli, "%s takes new vaults again", name);
    }
    if (list == NULL) {
        return "the change was accepted; follow it with kluis region list --wait";
    }
    if (evacuate) {
        return kl_cli_format(cli, "%s holds no vaults and takes no new ones", name);
    }
    if (in_state(find(list, name), "waiting")) {
        return kl_cli_format(cli,
                             "%s has no nodes yet; add them with kluis cluster add-node "
                             "--region %s",
                             name, name);
    }
    return kl_cli_format(cli, "%s was %s", name,
                         strcmp(request->action, "add") == 0      ? "added"
                         : strcmp(request->action, "update") == 0 ? "updated"
                                                                  : "removed");
}

static void print_rows(FILE *out, const json_t *rows, const struct kl_cli_column *columns, size_t n)
{
    if (json_array_size(rows) != 0) {
        kl_cli_table(out, rows, columns, n);
        (void)fputc('\n', out);
    }
}

/* Prints a heading and one name on each line. `total` may exceed the number of names. */
static void print_names(FILE *out, const char *heading, char *const *names, size_t n,
                        uint64_t total)
{
    (void)fprintf(out, "%s: %llu\n", heading, (unsigned long long)total);
    for (size_t i = 0; i < n; i++) {
        (void)fprintf(out, "  %s\n", names[i]);
    }
}

static int print_effect(struct kl_cli *cli, const Kluis__V1__RegionChangeRequest *request,
                        const Kluis__V1__RegionChangeResponse *r, const Regions *list)
{
    FILE *out = cli->world->out;
    const char *text = result_of(cli, request, r->vaults, list);
    json_t *result = effect_json(request, r);

    kl_cli_put(result, "done",
               json_boolean(list != NULL || (request->cancel && !request->dry_run)));
    kl_cli_put(result, "result", kl_cli_text(text));
    if (!prints_tables(cli)) {
        return kl_cli_print(cli, result, KL_CLI_COLUMNS(effect_fields));
    }
    print_rows(out, json_object_get(result, "groups"), KL_CLI_COLUMNS(voter_rows));
    print_rows(out, json_object_get(result, "siteLosses"), KL_CLI_COLUMNS(loss_rows));
    if (declares_loss(request) && r->n_groups != 0) { /* A retry returns only the revision. */
        print_names(out, "Vaults that are lost, including deleted ones", r->lost_vaults,
                    r->n_lost_vaults, r->vaults);
        print_names(out, "Vaults that return to their source", r->returned_vaults,
                    r->n_returned_vaults, r->n_returned_vaults);
        print_names(out, "Nodes that are refused from then on", r->fenced_nodes, r->n_fenced_nodes,
                    r->n_fenced_nodes);
    }
    (void)fprintf(out, "%s\n", text);
    json_decref(result);
    return KL_CLI_OK;
}

static void fill_request(const struct kl_cli *cli, Kluis__V1__RegionChangeRequest *request)
{
    const struct kl_cli_args *args = &cli->args;

    request->name = kl_cli_pb(args->text[KL_OPT_NAME]);
    request->geography = kl_cli_pb(args->text[KL_OPT_GEOGRAPHY]);
    request->shards = (uint32_t)args->number[KL_OPT_SHARDS];
    request->set_pair = args->given[KL_OPT_PAIR];
    request->pair = kl_cli_pb(args->text[KL_OPT_PAIR]);
    request->to = kl_cli_pb(args->text[KL_OPT_TO_REGION]);
    request->cancel = args->given[KL_OPT_CANCEL];
    request->dry_run = args->given[KL_OPT_DRY_RUN];
}

/* Makes the request that of `region remove --lost`, which is a dry run until the user confirms it.
 * Returns the exit code. */
static int fill_loss(struct kl_cli *cli, Kluis__V1__RegionChangeRequest *request)
{
    const bool *given = cli->args.given;
    const char *proof = NULL;
    int code = KL_CLI_OK;

    if (!given[KL_OPT_LOST]) {
        return given[KL_OPT_ACCEPT_DATA_LOSS] || given[KL_OPT_PROOF_FILE]
                   ? kl_cli_complain(cli, KL_CLI_USAGE,
                                     "--accept-data-loss and --proof-file need --lost")
                   : KL_CLI_OK;
    }
    request->action = kl_cli_pb("remove-lost");
    request->dry_run = request->dry_run || !given[KL_OPT_ACCEPT_DATA_LOSS];
    if (given[KL_OPT_PROOF_FILE]) {
        code = kl_cli_read_proof(cli, &proof);
    } else if (!request->dry_run) {
        code = kl_cli_complain(cli, KL_CLI_USAGE,
                               "--accept-data-loss needs --proof-file, with the output of kluisd "
                               "--operator-token");
    }
    request->proof = kl_cli_pb(proof);
    return code;
}

static int change_region(struct kl_cli *cli, const char *action)
{
    const bool *given = cli->args.given;
    Kluis__V1__RegionChangeRequest request = KLUIS__V1__REGION_CHANGE_REQUEST__INIT;
    const Kluis__V1__RegionChangeResponse *r;
    struct watch w = {.wait = {.cli = cli}, .action = action, .name = cli->args.text[KL_OPT_NAME]};
    Regions *list = NULL;
    void *response = NULL;
    enum kluis_status st;
    bool waits;
    int code;

    request.action = kl_cli_pb(action);
    fill_request(cli, &request);
    code = fill_loss(cli, &request);
    if (code != KL_CLI_OK) {
        return code;
    }
    waits = !request.dry_run && !given[KL_OPT_NO_WAIT] && !given[KL_OPT_CANCEL];
    if (given[KL_OPT_CANCEL] && given[KL_OPT_TO_REGION]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "--cancel cannot be combined with --to");
    }
    if (waits) {
        begin_watch(&w);
    }
    st = kl_cli_rpc(cli, KL_RPC(Regions, Change), &request, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    r = response;
    for (size_t i = 0; i < r->n_warnings; i++) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "warning: %s", r->warnings[i]);
    }
    if (waits) {
        w.revision = r->revision;
        code = await_change(&w, &list);
    }
    if (code == KL_CLI_OK) {
        code = print_effect(cli, &request, r, list);
    }
    if (code == KL_CLI_OK && request.dry_run && !given[KL_OPT_DRY_RUN]) {
        code = kl_cli_complain(cli, KL_CLI_CONFLICT,
                               "nothing was changed; make sure that the region's nodes are off and "
                               "stay off, then add --accept-data-loss and --proof-file");
    }
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return code;
}

int kl_cli_region_add(struct kl_cli *cli)
{
    return change_region(cli, "add");
}

int kl_cli_region_update(struct kl_cli *cli)
{
    if (!cli->args.given[KL_OPT_PAIR] && !cli->args.given[KL_OPT_SHARDS]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "--pair or --shards is required");
    }
    return change_region(cli, "update");
}

int kl_cli_region_evacuate(struct kl_cli *cli)
{
    return change_region(cli, "evacuate");
}

int kl_cli_region_remove(struct kl_cli *cli)
{
    return change_region(cli, "remove");
}
