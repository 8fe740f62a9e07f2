/*
 * Implements `kluis operator unseal`, `seal-status`, `reseal`, `rotate`, `key-status`, `retire` and
 * `import-recovery`, and `kluis vault rotate-key` and `key-status`.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/formats/recovery_file.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "common/os/os.h"

#include <errno.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

enum {
    FILE_MAX = 4096,
    POLL_MS = 200,
    AWAY_MS = 300,
    PATIENCE_MS = 5000,
    NODES_MAX = KL_NODES_MAX + KL_CLI_ENDPOINTS_MAX
};

#define REWRITTEN_BY                                                                               \
    "nodes with scheduled backups do that now; elsewhere run kluis backup run or kluis operator "  \
    "export-recovery"

/* Reads a small UTF-8 or UTF-16 text file and trims the surrounding white space. Refuses an empty
 * file. */
static int read_text(struct kl_cli *cli, const char *path, const char *what, const char **out)
{
    uint8_t *file = NULL;
    size_t n = 0;
    const char *text = "";
    int code = strncasecmp(path, "kluis-share.", 12) == 0
                   ? kl_cli_complain(cli, KL_CLI_USAGE,
                                     "a share does not belong on a command line, where other users "
                                     "can see it; put it in a file, or enter it at the prompt")
                   : kl_cli_read(cli, path, FILE_MAX, what, &file, &n);

    code = code == KL_CLI_OK ? kl_cli_saved_text(cli, path, kl_bytes_of(file, n), &text) : code;
    text += strspn(text, " \t\n");
    n = strlen(text);
    while (n != 0 && strchr(" \t\n", text[n - 1]) != NULL) {
        n--;
    }
    *out = kl_cli_copy_text(cli, text, n);
    return code == KL_CLI_OK && n == 0
               ? kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: holds no %s",
                                 strcmp(path, "-") == 0 ? "standard input" : path, what)
               : code;
}

int kl_cli_read_proof(struct kl_cli *cli, const char **out)
{
    return read_text(cli, cli->args.text[KL_OPT_PROOF_FILE], "operator token", out);
}

static json_t *node_row(const char *address, const Kluis__V1__SealState *s)
{
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "node", kl_cli_text(s == NULL ? "" : s->node));
    kl_cli_put(row, "address", kl_cli_text(address));
    kl_cli_put(row, "state",
               kl_cli_text(s == NULL    ? "unreachable"
                           : s->witness ? "witness"
                           : s->sealed  ? "sealed"
                                        : "unsealed"));
    kl_cli_put(row, "seal", kl_cli_text(s == NULL ? "" : s->provider));
    kl_cli_put(row, "shares", s == NULL || !s->sealed ? json_null() : kl_cli_integer(s->shares));
    kl_cli_put(row, "threshold",
               s == NULL || s->threshold == 0 ? json_null() : kl_cli_integer(s->threshold));
    return row;
}

/* ---- unseal ---- */

struct ceremony {
    struct kl_cli *cli;
    const char *share;
    const char *addresses[NODES_MAX]; /* the endpoints, then the addresses that nodes reported */
    size_t n;
    bool named;
    json_t *rows; /* keyed by node name, or by address if the node did not answer */
    unsigned taken, repeated, answered;
    int code; /* the exit code of the first refusal */
};

static void add_address(struct ceremony *c, const char *address)
{
    for (size_t i = 0; i < c->n; i++) {
        if (strcmp(c->addresses[i], address) == 0) {
            return;
        }
    }
    if (c->n < NODES_MAX) {
        c->addresses[c->n++] = kl_cli_format(c->cli, "%s", address);
    }
}

static enum kluis_status ask_unseal(struct kl_cli *cli, const char *address, const char *share,
                                    Kluis__V1__UnsealResponse **out)
{
    Kluis__V1__UnsealRequest request = KLUIS__V1__UNSEAL_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    request.share = kl_cli_pb(share);
    st = kl_cli_rpc(cli, KL_RPC(Seal, Unseal), &request, address, kl_cli_probe_ms(cli), &response);
    kl_pb_wipe_free((ProtobufCMessage *)*out, &kl_pb_allocator);
    *out = response;
    return st == KLUIS_OK && (*out)->state == NULL ? KLUIS_PROTOCOL : st;
}

/* Sends the share to one node. The node is first probed without it, so that a witness never sees
 * the share and a node with two addresses does not get it twice. An unsealed node gets it only to
 * obtain the addresses of the other nodes. */
static void visit(struct ceremony *c, const char *address)
{
    const bool alone = c->cli->args.given[KL_OPT_NODE];
    Kluis__V1__UnsealResponse *r = NULL;
    enum kluis_status st = ask_unseal(c->cli, address, "", &r);
    const bool sealed = st == KLUIS_OK && r->state->sealed;
    json_t *row;

    if (st == KLUIS_OK && json_object_get(c->rows, r->state->node) != NULL) {
        kl_pb_wipe_free(&r->base, &kl_pb_allocator);
        return;
    }
    if (st == KLUIS_OK && !r->state->witness && (sealed || !c->named)) {
        st = ask_unseal(c->cli, address, c->share, &r);
        c->named = c->named || st == KLUIS_OK;
        c->taken += st == KLUIS_OK && sealed && !r->repeated;
        c->repeated += st == KLUIS_OK && r->repeated;
    }
    for (size_t i = 0; st == KLUIS_OK && !alone && i < r->n_addresses; i++) {
        add_address(c, r->addresses[i]);
    }
    c->answered += st == KLUIS_OK;
    row = node_row(address, st == KLUIS_OK ? r->state : NULL);
    if (st != KLUIS_OK && kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE) {
        kl_cli_put(row, "state", kl_cli_text("refuses it"));
        c->code = c->code == KL_CLI_OK ? kl_cli_failed(c->cli, st) : c->code;
    }
    kl_cli_put(row, "note", kl_cli_text(st == KLUIS_OK ? r->state->waits : kluis_last_error()));
    kl_cli_put(c->rows, st == KLUIS_OK ? r->state->node : address, row);
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
}

int kl_cli_operator_unseal(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Node", "node"},     {"Address", "address"},  {"State", "state"},
        {"Shares", "shares"}, {"Needed", "threshold"},
    };
    const struct kl_cli_args *a = &cli->args;
    struct ceremony c = {.cli = cli, .code = KL_CLI_OK};
    const char *key;
    json_t *rows;
    json_t *row;
    int code = a->given[KL_OPT_FILE] ? read_text(cli, a->text[KL_OPT_FILE], "share", &c.share)
                                     : kl_cli_ask(cli, "Share",
                                                  "a share is needed; give --file FILE, or run the "
                                                  "command on a terminal to be prompted",
                                                  &c.share);

    if (code != KL_CLI_OK || c.share[0] == 0) {
        return code != KL_CLI_OK ? code
                                 : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "no share was given");
    }
    for (size_t i = 0; i < (a->given[KL_OPT_NODE] ? 1 : cli->settings.endpoints_n); i++) {
        add_address(&c, a->given[KL_OPT_NODE] ? a->text[KL_OPT_NODE] : cli->settings.endpoints[i]);
    }
    c.rows = kl_cli_must(json_object());
    for (size_t i = 0; i < c.n; i++) {
        visit(&c, c.addresses[i]);
    }
    rows = kl_cli_must(json_array());
    json_object_foreach(c.rows, key, row)
    {
        kl_cli_append(rows, json_incref(row));
    }
    json_decref(c.rows);
    if (!c.named) {
        row = json_object_get(json_array_get(rows, 0), "note");
        code = c.code != KL_CLI_OK
                   ? c.code
                   : kl_cli_complain(cli, KL_CLI_UNAVAILABLE, "no node received the share: %s",
                                     c.answered != 0 ? "only witnesses answer; name another node"
                                                     : json_string_value(row));
        json_decref(rows);
        return code;
    }
    code = kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
    if (code == KL_CLI_OK && c.taken == 0 && c.repeated != 0) {
        code = kl_cli_complain(cli, KL_CLI_CONFLICT,
                               "that share was given before; a different share is needed");
    }
    return code == KL_CLI_OK ? c.code : code;
}

/* ---- seal and key status ---- */

/* Asks any node for the state of the keyring. */
static enum kluis_status ask_status(struct kl_cli *cli, uint32_t timeout_ms,
                                    Kluis__V1__SealStatusResponse **out)
{
    Kluis__V1__SealStatusRequest request = KLUIS__V1__SEAL_STATUS_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    request.keys_only = true;
    st = kl_cli_rpc(cli, KL_RPC(Seal, Status), &request, NULL, timeout_ms, &response);
    *out = response;
    return st;
}

static bool is_away(const Kluis__V1__SealStatusResponse *r, size_t address)
{
    bool is = false;

    for (size_t i = 0; i < r->n_away; i++) {
        is = is || strcmp(r->away[i], r->addresses[address]) == 0;
    }
    return is;
}

/* The seal status collected from all nodes. */
struct scan {
    bool restarts; /* the nodes also check whether they would survive a restart */
    json_t *rows;
    Kluis__V1__SealStatusResponse *best; /* the answer with the newest keyring */
    unsigned away;                       /* nodes that do not answer */
    unsigned unready;                    /* nodes that could not unseal after a restart */
};

static void scan_end(struct scan *s)
{
    json_decref(s->rows);
    kl_pb_wipe_free((ProtobufCMessage *)s->best, &kl_pb_allocator);
    *s = (struct scan){.restarts = s->restarts};
}

static json_t *status_row(const char *address, const Kluis__V1__SealStatusResponse *r)
{
    json_t *row = node_row(address, r == NULL ? NULL : r->state);

    kl_cli_put(row, "afterRestart",
               kl_cli_text(r == NULL || r->state == NULL ? ""
                           : r->at_restart[0] != 0       ? r->at_restart
                           : r->state->threshold != 0    ? "waits for shares"
                           : r->root != 0                ? "unseals itself"
                                                         : ""));
    return row;
}

static void prefetch(struct kl_cli *cli, const Kluis__V1__SealStatusResponse *first,
                     const Kluis__V1__SealStatusRequest *request)
{
    struct kl_cli_nodes nodes = {.n = 0};

    for (size_t i = 0; i < first->n_addresses; i++) {
        kl_cli_nodes_add(&nodes, first->addresses[i]);
    }
    /* The nodes log in to an HSM one at a time, so that a wrong PIN is tried only once. */
    if (!request->keys_only && first->state != NULL &&
        strcmp(first->state->provider, "pkcs11") == 0) {
        kl_cli_relay_consider(cli, &nodes);
    } else {
        kl_cli_relay_prefetch(cli, &nodes, KL_RPC(Seal, Status), request, 2 * kl_cli_probe_ms(cli));
    }
}

static enum kluis_status scan(struct kl_cli *cli, struct scan *s)
{
    Kluis__V1__SealStatusRequest request = KLUIS__V1__SEAL_STATUS_REQUEST__INIT;
    Kluis__V1__SealStatusResponse *first = NULL;
    enum kluis_status st = ask_status(cli, 0, &first);

    if (st != KLUIS_OK) {
        return st;
    }
    scan_end(s);
    s->rows = kl_cli_must(json_array());
    s->best = first;
    request.keys_only = !s->restarts;
    prefetch(cli, first, &request);
    for (size_t i = 0; i < first->n_addresses; i++) {
        Kluis__V1__SealStatusResponse *r;
        void *response = NULL;

        if (kl_cli_rpc(cli, KL_RPC(Seal, Status), &request, first->addresses[i],
                       is_away(first, i) ? AWAY_MS : 2 * kl_cli_probe_ms(cli),
                       &response) != KLUIS_OK) {
            kl_cli_append(s->rows, status_row(first->addresses[i], NULL));
            s->away++;
            continue;
        }
        r = response;
        kl_cli_append(s->rows, status_row(first->addresses[i], r));
        s->unready += r->at_restart[0] != 0;
        if (r->revision > s->best->revision ||
            (r->revision == s->best->revision && r->groups != 0)) {
            Kluis__V1__SealStatusResponse *worse = s->best == first ? NULL : s->best;

            s->best = r;
            r = worse;
        }
        kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    }
    if (s->best != first) {
        kl_pb_wipe_free(&first->base, &kl_pb_allocator);
    }
    return KLUIS_OK;
}

static int print_seal_status(struct kl_cli *cli, bool resealed)
{
    static const struct kl_cli_column columns[] = {
        {"Node", "node"},
        {"Address", "address"},
        {"State", "state"},
        {"Seal", "seal"},
        {"Shares", "shares"},
        {"Needed", "threshold"},
        {"AfterRestart", "afterRestart"},
    };
    struct scan s = {.restarts = true};
    enum kluis_status st = scan(cli, &s);
    int code = st == KLUIS_OK ? kl_cli_print(cli, json_incref(s.rows), KL_CLI_COLUMNS(columns))
                              : kl_cli_failed(cli, st);

    if (s.away != 0 && resealed) {
        (void)kl_cli_complain(
            cli, KL_CLI_OK,
            "%u of the nodes do not answer; they will be sealed until they get the new seal",
            s.away);
    }
    if (s.unready != 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "%u of the nodes could not unseal after a restart; remove the cause "
                              "in AfterRestart. After a reseal, give them the seal file, or set "
                              "seal_file = off if the seal uses shares or an HSM",
                              s.unready);
    }
    scan_end(&s);
    return code;
}

int kl_cli_operator_seal_status(struct kl_cli *cli)
{
    return print_seal_status(cli, false);
}

static const char *rotation_text(struct kl_cli *cli, const Kluis__V1__SealStatusResponse *r)
{
    if (r->older_roots == 0 || r->groups == 0) {
        return r->older_roots == 0 ? "" : "under way";
    }
    return kl_cli_format(cli, "%u of %u groups done, %llu vault keys%s%s", (unsigned)r->groups_done,
                         (unsigned)r->groups, (unsigned long long)r->rewrapped,
                         r->rotation_waits[0] == 0 ? "" : "; waits: ", r->rotation_waits);
}

static int print_keys(struct kl_cli *cli, const Kluis__V1__SealStatusResponse *r)
{
    static const struct kl_cli_column columns[] = {
        {"RootKey", "rootKey"},
        {"Created", "created"},
        {"OlderRootKeys", "olderRootKeys"},
        {"Rotation", "rotation"},
        {"BackupKey", "backupKey"},
        {"OlderBackupKeys", "olderBackupKeys"},
    };
    json_t *out = kl_cli_must(json_object());
    json_t *older = kl_cli_must(json_object());

    kl_cli_put(out, "rootKey", kl_cli_integer(r->root));
    kl_cli_put(out, "created", kl_cli_date(r->root_ms / 1000));
    kl_cli_put(out, "olderRootKeys", kl_cli_integer(r->older_roots));
    kl_cli_put(out, "rotation", kl_cli_text(rotation_text(cli, r)));
    kl_cli_put(out, "backupKey",
               kl_cli_text(r->n_backup_keys == 0 ? "" : r->backup_keys[r->n_backup_keys - 1]->id));
    for (size_t i = 0; i + 1 < r->n_backup_keys; i++) {
        kl_cli_put(older, r->backup_keys[i]->id,
                   kl_cli_date(r->backup_keys[i]->replaced_ms / 1000));
    }
    kl_cli_put(out, "olderBackupKeys", older);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}

/* Prints the status of the root and backup keys. With `wait`, first waits until no older root key
 * is left. */
static int show_keys(struct kl_cli *cli, bool wait)
{
    struct kl_cli_progress *progress = wait ? kl_cli_progress_start(cli, "rotating") : NULL;
    struct scan s = {.rows = NULL};
    enum kluis_status st = scan(cli, &s);
    unsigned waited_ms = 0;
    int code;

    while (st == KLUIS_OK && wait && s.best->older_roots != 0) {
        waited_ms = s.best->rotation_waits[0] == 0 ? 0 : waited_ms + POLL_MS;
        if (waited_ms == PATIENCE_MS) {
            (void)kl_cli_complain(cli, KL_CLI_OK,
                                  "the rotation is waiting and will continue automatically: %s",
                                  s.best->rotation_waits);
        }
        kl_cli_progress_at(progress, "%s", rotation_text(cli, s.best));
        kl_os_sleep_us(POLL_MS * 1000ull);
        st = scan(cli, &s);
    }
    kl_cli_progress_end(progress);
    code = st == KLUIS_OK ? print_keys(cli, s.best) : kl_cli_failed(cli, st);
    scan_end(&s);
    return code;
}

int kl_cli_operator_key_status(struct kl_cli *cli)
{
    return show_keys(cli, cli->args.given[KL_OPT_WAIT]);
}

/* ---- changes ---- */

/* Reports what a completed reseal has left open. Returns the exit code. */
static int judge_reseal(struct kl_cli *cli, const Kluis__V1__ResealResponse *r)
{
    if (r->earlier_seal) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "warning: the cluster has used this seal before, so every old copy "
                              "of it opens the cluster again; if it may have leaked, follow the "
                              "steps for a leaked seal in the manual (deploy/docs/seal.md)");
    }
    return r->backup_key_replaced
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_PARTIAL,
                                 "the backup key was not replaced, so %s until you run kluis "
                                 "operator rotate --backup-key. That command says if you must "
                                 "first retire a key or change geography_key_file",
                                 r->backups_refused ? "vault and object backups are refused"
                                                    : "the old seal opens new backups");
}

static int change_at(struct kl_cli *cli, const char *nodes, const struct kl_method *method,
                     const void *request)
{
    void *response = NULL;
    enum kluis_status st = kl_cli_rpc(cli, method, request, nodes, 0, &response);
    int code = KL_CLI_OK;

    if (st == KLUIS_OK && method->response == &kluis__v1__reseal_response__descriptor) {
        code = judge_reseal(cli, response);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    cli->committed = st == KLUIS_OK;
    return st == KLUIS_OK ? code : kl_cli_failed(cli, st);
}

static int change(struct kl_cli *cli, const struct kl_method *method, const void *request)
{
    return change_at(cli, NULL, method, request);
}

/* Sends a change whose request contains a seal. A witness stores all data and must never see a
 * seal, so the call goes only to the other nodes. It is a single call with a single request id. */
static int change_without_witnesses(struct kl_cli *cli, const struct kl_method *method,
                                    const void *request)
{
    Kluis__V1__SealStatusResponse *status = NULL;
    const enum kluis_status st = ask_status(cli, 0, &status);
    const char *nodes = NULL;

    if (st != KLUIS_OK) {
        /* Nothing has been sent, so even after a timeout the outcome is known. */
        return kl_cli_failed(cli, st == KLUIS_TIMEOUT ? KLUIS_UNAVAILABLE : st);
    }
    for (int away = 0; away <= 1; away++) { /* Disconnected nodes are listed last. */
        for (size_t i = 0; i < status->n_addresses; i++) {
            if (is_away(status, i) == (away == 1)) {
                nodes = kl_cli_format(cli, "%s%s%s", nodes == NULL ? "" : nodes,
                                      nodes == NULL ? "" : ",", status->addresses[i]);
            }
        }
    }
    kl_pb_wipe_free(&status->base, &kl_pb_allocator);
    if (nodes == NULL) {
        return kl_cli_failed(cli, KLUIS_PROTOCOL);
    }
    /* A single address is listed twice, because the library waits for a leader only if given a
     * list. */
    nodes = strchr(nodes, ',') != NULL ? nodes : kl_cli_format(cli, "%s,%s", nodes, nodes);
    return change_at(cli, nodes, method, request);
}

/* Prints the key status after a completed change. The command succeeds even if the status is
 * unavailable or denied. */
static int show_changed_keys(struct kl_cli *cli)
{
    const int code = show_keys(cli, false);

    return code == KL_CLI_UNAVAILABLE || code == KL_CLI_DENIED ? KL_CLI_OK : code;
}

static int read_shares(struct kl_cli *cli, const char *dir, Kluis__V1__ResealRequest *request)
{
    int code = KL_CLI_OK;

    request->shares = kl_cli_alloc(cli, KL_SHARES_MAX * sizeof *request->shares);
    while (code == KL_CLI_OK && request->n_shares < KL_SHARES_MAX) {
        const char *path = kl_cli_format(cli, "%s/share-%zu", dir, request->n_shares + 1);
        const char *share = NULL;

        if (request->n_shares >= 2 && access(path, F_OK) != 0 && errno == ENOENT) {
            break;
        }
        code = read_text(cli, path, "share", &share);
        request->shares[request->n_shares++] = kl_cli_pb(share);
    }
    return code;
}

int kl_cli_operator_reseal(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const char *provider = a->text[KL_OPT_PROVIDER];
    const bool file = strcmp(provider, "file") == 0;
    const bool shares = strcmp(provider, "shares") == 0;
    Kluis__V1__ResealRequest request = KLUIS__V1__RESEAL_REQUEST__INIT;
    const char *proof = NULL;
    const char *text = "";
    int code;

    if (a->given[KL_OPT_FILE] != file || a->given[KL_OPT_DIRECTORY] != shares ||
        (a->given[KL_OPT_LABEL] && (file || shares))) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--provider file takes --file, --provider shares takes --directory, "
                               "and --provider pkcs11 may take --label");
    }
    code = kl_cli_read_proof(cli, &proof);
    if (code == KL_CLI_OK && (file || shares)) {
        code = file ? read_text(cli, a->text[KL_OPT_FILE], "seal", &text)
                    : read_shares(cli, a->text[KL_OPT_DIRECTORY], &request);
    }
    if (code == KL_CLI_OK && cli->settings.token != NULL &&
        strcmp(text, cli->settings.token) == 0) {
        code = kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "--file: that is your token, not a seal; create a seal with kluisd --make-seal");
    }
    request.provider = kl_cli_pb(provider);
    request.force = a->given[KL_OPT_FORCE];
    request.proof = kl_cli_pb(proof);
    request.file = (ProtobufCBinaryData){strlen(text), (uint8_t *)kl_cli_pb(text)};
    request.label = kl_cli_pb(a->text[KL_OPT_LABEL]);
    if (code == KL_CLI_OK) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "requesting the new seal; if this command is interrupted, the change "
                              "may still take effect, so keep both seals");
        (void)fflush(cli->world->err);
    }
    code = code == KL_CLI_OK ? change_without_witnesses(cli, KL_RPC(Seal, Reseal), &request) : code;
    if (code == KL_CLI_OK || code == KL_CLI_PARTIAL) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "the seal is changed. Earlier cluster backups open only with the old "
                              "seal, so make a new cluster backup%s",
                              shares ? ". Hand the shares out, and keep no two in one place" : "");
        (void)kl_cli_complain(
            cli, KL_CLI_OK,
            "existing recovery files open only with the old seal, and lack later "
            "backup keys. Keep that seal until they are written again: " REWRITTEN_BY);
        /* The reseal has succeeded, even if the status cannot be shown. */
        (void)print_seal_status(cli, true);
    }
    return code;
}

int kl_cli_operator_rotate_root(struct kl_cli *cli)
{
    Kluis__V1__RotateRequest request = KLUIS__V1__ROTATE_REQUEST__INIT;
    int code;

    request.backup_key = cli->args.given[KL_OPT_BACKUP_KEY];
    code = change(cli, KL_RPC(Seal, Rotate), &request);
    if (code != KL_CLI_OK) {
        return code;
    }
    return request.backup_key || cli->args.given[KL_OPT_NO_WAIT] ? show_changed_keys(cli)
                                                                 : show_keys(cli, true);
}

/* Explains which backups would become unreadable if the key were retired. Runs when --force is
 * absent. */
static int say_cost(struct kl_cli *cli, const char *id)
{
    struct scan s = {.rows = NULL};
    enum kluis_status st = scan(cli, &s);
    char until[24] = "";
    char from[32] = "";
    bool imported = false;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    for (size_t i = 0; i + 1 < s.best->n_backup_keys && until[0] == 0; i++) {
        if (s.best->backup_keys[i]->replaced_ms == 0) {
            imported = imported || strcmp(s.best->backup_keys[i]->id, id) == 0;
        } else if (strcmp(s.best->backup_keys[i]->id, id) == 0) {
            (void)kl_datetime_format(s.best->backup_keys[i]->replaced_ms / 1000, until);
        } else {
            memcpy(from, "after ", 6);
            (void)kl_datetime_format(s.best->backup_keys[i]->replaced_ms / 1000, from + 6);
        }
    }
    scan_end(&s);
    if (imported) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "this key was imported; if it is retired, the backups that the other cluster made with "
            "it will never open in this cluster again. Restore what you need, then repeat this "
            "command with --force and --proof-file");
    }
    if (until[0] == 0) {
        return kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                               "--key-id is not one of the older backup keys; run kluis operator "
                               "key-status to list them");
    }
    return kl_cli_complain(
        cli, KL_CLI_USAGE,
        "if the key is retired, backups of objects and vaults that were made %s%suntil %s will "
        "never open in this cluster again, including scheduled ones. Make new backups, then repeat "
        "this command with --force and --proof-file",
        from, from[0] == 0 ? "" : " and ", until);
}

int kl_cli_operator_retire(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    Kluis__V1__RetireRequest request = KLUIS__V1__RETIRE_REQUEST__INIT;
    const char *proof = NULL;
    int code;

    if (!a->given[KL_OPT_FORCE]) {
        return say_cost(cli, a->text[KL_OPT_KEY_ID]);
    }
    if (!a->given[KL_OPT_PROOF_FILE]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "--force needs --proof-file");
    }
    code = kl_cli_read_proof(cli, &proof);
    request.id = kl_cli_pb(a->text[KL_OPT_KEY_ID]);
    request.proof = kl_cli_pb(proof);
    code = code == KL_CLI_OK ? change(cli, KL_RPC(Seal, Retire), &request) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    (void)kl_cli_complain(
        cli, KL_CLI_OK,
        "the key is retired. Older copies of the recovery file, older cluster backups and the "
        "backups that it encrypted still hold it: destroy them. Write the recovery file "
        "again: " REWRITTEN_BY);
    return show_changed_keys(cli);
}

/* ---- the keys of a recovery file ---- */

static int read_some_shares(struct kl_cli *cli, const char *dir,
                            Kluis__V1__RecoveryImportRequest *request)
{
    int code = KL_CLI_OK;

    request->shares = kl_cli_alloc(cli, KL_SHARES_MAX * sizeof *request->shares);
    for (unsigned number = 1; code == KL_CLI_OK && number <= KL_SHARES_MAX; number++) {
        const char *path = kl_cli_format(cli, "%s/share-%u", dir, number);
        const char *share = NULL;

        if (access(path, F_OK) == 0 || errno != ENOENT) {
            code = read_text(cli, path, "share", &share);
            request->shares[request->n_shares++] = kl_cli_pb(share);
        }
    }
    return code == KL_CLI_OK && request->n_shares == 0
               ? kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s holds no file named share-N", dir)
               : code;
}

static int read_import(struct kl_cli *cli, Kluis__V1__RecoveryImportRequest *request,
                       struct kl_recovery_file *file)
{
    const struct kl_cli_args *a = &cli->args;
    const char *path = a->text[KL_OPT_FILE];
    const char *proof = NULL;
    const char *seal = "";
    enum kl_status st;
    int code = kl_cli_read_start(cli, path, KL_RECOVERY_FILE_MAX, "recovery file",
                                 &request->file.data, &request->file.len);

    if (code != KL_CLI_OK) {
        return code;
    }
    request->file = kl_pb_data(kl_recovery_within(kl_pb_view(request->file)));
    st = kl_recovery_parse(kl_pb_view(request->file), file);
    if (st != KL_OK) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT, "%s %s", path,
            st == KL_BLOB_FORMAT ? "was written by a newer release; import it with that release"
            : st == KL_BLOB_TRUNCATED ? "is incomplete; use another copy"
                                      : "is not a recovery file, or a backup that carries its key; "
                                        "give a file named cluster-ID.recovery");
    }
    code = kl_cli_read_proof(cli, &proof);
    if (code == KL_CLI_OK && a->given[KL_OPT_SEAL_FILE]) {
        code = read_text(cli, a->text[KL_OPT_SEAL_FILE], "seal", &seal);
    }
    if (code == KL_CLI_OK && a->given[KL_OPT_DIRECTORY]) {
        code = read_some_shares(cli, a->text[KL_OPT_DIRECTORY], request);
    }
    request->proof = kl_cli_pb(proof);
    request->seal_file = (ProtobufCBinaryData){strlen(seal), (uint8_t *)kl_cli_pb(seal)};
    request->label = kl_cli_pb(a->text[KL_OPT_LABEL]);
    request->key_id = kl_cli_pb(a->text[KL_OPT_KEY_ID]);
    return code;
}

/* Warns about the keys that the import skipped because they were retired. `only` is the value of
 * --key-id, or "" for all keys. */
static void say_retired(struct kl_cli *cli, const struct kl_recovery_file *file, const char *only)
{
    Kluis__V1__SealStatusResponse *status = NULL;

    if (ask_status(cli, kl_cli_probe_ms(cli), &status) != KLUIS_OK) {
        return;
    }
    for (size_t i = 0; i < file->keys_n; i++) {
        char id[KL_ID_HEX_LEN + 1];
        bool skipped;

        kl_hex_encode(kl_recovery_key(file, i), KL_ID_LEN, id);
        skipped = only[0] == 0 || strcasecmp(only, id) == 0;
        for (size_t k = 0; k < status->n_backup_keys; k++) {
            skipped = skipped && strcmp(status->backup_keys[k]->id, id) != 0;
        }
        if (skipped) {
            cli->shortfall =
                kl_cli_complain(cli, only[0] == 0 ? KL_CLI_OK : KL_CLI_PARTIAL,
                                "backup key %s was not imported, because it has been retired", id);
        }
    }
    kl_pb_wipe_free(&status->base, &kl_pb_allocator);
}

static void list_keys(const struct kl_cli *cli, const struct kl_recovery_file *file)
{
    (void)fputs("hint: the file holds these keys, oldest first, for --key-id:\n", cli->world->err);
    for (size_t i = 0; i < file->keys_n; i++) {
        char id[KL_ID_HEX_LEN + 1];

        kl_hex_encode(kl_recovery_key(file, i), KL_ID_LEN, id);
        (void)fprintf(cli->world->err, "  %s\n", id);
    }
}

int kl_cli_operator_import_recovery(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    Kluis__V1__RecoveryImportRequest request = KLUIS__V1__RECOVERY_IMPORT_REQUEST__INIT;
    struct kl_recovery_file file = {.keys_n = 0};
    int code;

    if (a->given[KL_OPT_SEAL_FILE] + a->given[KL_OPT_DIRECTORY] + a->given[KL_OPT_LABEL] > 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give only one of --seal-file, --directory and --label");
    }
    code = read_import(cli, &request, &file);
    code = code == KL_CLI_OK ? change_without_witnesses(cli, KL_RPC(Recovery, Import), &request)
                             : code;
    /* The user needs the key ids if --key-id is malformed, or if not all keys fit. */
    if (code == KL_CLI_BAD_INPUT && (strcmp(kluis_last_field(), "key_id") == 0 ||
                                     strcmp(kluis_last_reason(), "TOO_LARGE") == 0)) {
        list_keys(cli, &file);
    }
    if (code != KL_CLI_OK) {
        return code;
    }
    say_retired(cli, &file, request.key_id);
    return show_changed_keys(cli);
}

/* ---- the key of one vault ---- */

static int show_vault_key(struct kl_cli *cli, bool wait)
{
    static const struct kl_cli_column columns[] = {
        {"Vault", "vault"},       {"Rotations", "rotations"}, {"RootKey", "rootKey"},
        {"Rotating", "rotating"}, {"Rewrapped", "rewrapped"},
    };
    struct kl_cli_progress *progress = wait ? kl_cli_progress_start(cli, "rotating") : NULL;
    Kluis__V1__VaultKeyRequest request = KLUIS__V1__VAULT_KEY_REQUEST__INIT;
    Kluis__V1__VaultKeyResponse *r = NULL;
    enum kluis_status st;
    json_t *out;

    request.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    for (;;) {
        void *response = NULL;

        st = kl_cli_rpc(cli, KL_RPC(Seal, VaultKey), &request, NULL, 0, &response);
        r = response;
        if (st != KLUIS_OK || !wait || !r->rotating) {
            break;
        }
        kl_cli_progress_at(progress, "%llu object keys rewrapped",
                           (unsigned long long)r->rewrapped);
        kl_pb_wipe_free(response, &kl_pb_allocator);
        kl_os_sleep_us(POLL_MS * 1000ull);
    }
    kl_cli_progress_end(progress);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "vault", kl_cli_text(request.name));
    kl_cli_put(out, "rotations", kl_cli_integer(r->rotations));
    kl_cli_put(out, "rootKey", kl_cli_integer(r->root));
    kl_cli_put(out, "rotating", json_boolean(r->rotating));
    kl_cli_put(out, "rewrapped", r->rotating ? kl_cli_integer(r->rewrapped) : json_null());
    kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}

int kl_cli_vault_key_status(struct kl_cli *cli)
{
    return show_vault_key(cli, cli->args.given[KL_OPT_WAIT]);
}

int kl_cli_vault_rotate_key(struct kl_cli *cli)
{
    Kluis__V1__RotateVaultRequest request = KLUIS__V1__ROTATE_VAULT_REQUEST__INIT;
    int code;

    request.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    code = change(cli, KL_RPC(Seal, RotateVault), &request);
    return code == KL_CLI_OK ? show_vault_key(cli, !cli->args.given[KL_OPT_NO_WAIT]) : code;
}
