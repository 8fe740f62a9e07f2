/*
 * Implements `kluis vault move`, `move-status` and `list-moves`. The cluster carries out a move by
 * itself, so these commands only start, cancel and watch it.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"

#include <string.h>

typedef Kluis__V1__VaultMove Move;

static const struct kl_cli_column move_fields[] = {
    {"Vault", "vault"},         {"Phase", "phase"},   {"From", "fromLocation"},
    {"FromGroup", "fromGroup"}, {"To", "toLocation"}, {"ToGroup", "toGroup"},
    {"Started", "started"},     {"Ended", "ended"},   {"Records", "records"},
    {"PausedMs", "pausedMs"},   {"Detail", "detail"},
};
static const struct kl_cli_column move_rows[] = {
    {"VAULT", "vault"},     {"PHASE", "phase"},     {"FROM", "fromLocation"},
    {"GROUP", "fromGroup"}, {"TO", "toLocation"},   {"GROUP", "toGroup"},
    {"STARTED", "started"}, {"RECORDS", "records"}, {"PAUSED_MS", "pausedMs"},
    {"DETAIL", "detail"},
};

static json_t *move_json(const Move *m)
{
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "vault", kl_cli_text(m->vault));
    kl_cli_put(out, "epoch", kl_cli_integer(m->epoch));
    kl_cli_put(out, "fromLocation", kl_cli_text(m->from_location));
    kl_cli_put(out, "toLocation", kl_cli_text(m->to_location));
    kl_cli_put(out, "fromGroup", kl_cli_integer(m->from_group));
    kl_cli_put(out, "toGroup", kl_cli_integer(m->to_group));
    kl_cli_put(out, "phase", kl_cli_text(m->phase));
    kl_cli_put(out, "started", kl_cli_date(m->started_ms / 1000));
    kl_cli_put(out, "ended", kl_cli_date(m->ended_ms / 1000));
    kl_cli_put(out, "records", kl_cli_integer(m->records));
    kl_cli_put(out, "pausedMs", kl_cli_integer(m->paused_ms));
    kl_cli_put(out, "detail", kl_cli_text(m->detail));
    return out;
}

json_t *kl_cli_moves_json(const Kluis__V1__MoveListResponse *list)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < list->n_moves; i++) {
        kl_cli_append(out, move_json(list->moves[i]));
    }
    return out;
}

void kl_cli_moves_table(FILE *out, const json_t *moves)
{
    kl_cli_table(out, moves, KL_CLI_COLUMNS(move_rows));
}

enum kluis_status kl_cli_moves_get(struct kl_cli *cli, uint32_t timeout_ms,
                                   Kluis__V1__MoveListResponse **out)
{
    const Kluis__V1__MoveListRequest request = KLUIS__V1__MOVE_LIST_REQUEST__INIT;
    void *response = NULL;
    const enum kluis_status st =
        kl_cli_rpc(cli, KL_RPC(Moves, List), &request, NULL, timeout_ms, &response);

    *out = response;
    return st;
}

int kl_cli_vault_list_moves(struct kl_cli *cli)
{
    Kluis__V1__MoveListResponse *list = NULL;
    const enum kluis_status st = kl_cli_moves_get(cli, 0, &list);
    json_t *moves;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    moves = kl_cli_moves_json(list);
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
    return kl_cli_print(cli, moves, KL_CLI_COLUMNS(move_rows));
}

/* ---------------------------------------------------------------- waiting */

static uint64_t number_of(const json_t *move, const char *key)
{
    return (uint64_t)json_integer_value(json_object_get(move, key));
}

static bool in_phase(const json_t *move, const char *phases)
{
    return kl_cli_is_choice(phases, kl_cli_get_text(move, "phase"));
}

/* Updates `move` from the vault's newest move. If that is a later one, the cluster has replaced the
 * record, and the group at which the later move started shows how this one ended. */
static void update(json_t *move, const Move *newest)
{
    if (newest->epoch > number_of(move, "epoch")) {
        const bool arrived = newest->from_group == number_of(move, "toGroup");

        kl_cli_put(move, "phase", kl_cli_text(arrived ? "done" : "cancelled"));
        kl_cli_put(move, "detail", kl_cli_text("another move of the vault has started since"));
    } else if (newest->epoch == number_of(move, "epoch") &&
               json_object_update_new(move, move_json(newest)) != 0) {
        (void)kl_cli_must(NULL);
    }
}

/* Polls until the move has ended, and keeps `move` current. */
static enum kluis_status follow(struct kl_cli_wait *w, json_t *move)
{
    Kluis__V1__MoveShowRequest request = KLUIS__V1__MOVE_SHOW_REQUEST__INIT;
    enum kluis_status st = KLUIS_OK;

    request.vault = kl_cli_pb(w->cli->args.text[KL_OPT_NAME]);
    while (st == KLUIS_OK && !in_phase(move, "done cancelled failed")) {
        const char *detail = kl_cli_get_text(move, "detail");
        const Kluis__V1__MoveShowResponse *r;
        void *response = NULL;

        kl_cli_wait_say(w, "%s to %s: %s, %llu records copied%s%s", kl_cli_get_text(move, "vault"),
                        kl_cli_get_text(move, "toLocation"), kl_cli_get_text(move, "phase"),
                        (unsigned long long)number_of(move, "records"),
                        detail[0] == '\0' ? "" : "; ", detail);
        kl_cli_wait_pause(w);
        st = kl_cli_wait_ask(w, KL_RPC(Moves, Show), &request, &response);
        r = response;
        if (st == KLUIS_OK && r->move == NULL) {
            st = KLUIS_PROTOCOL;
        } else if (st == KLUIS_OK) {
            update(move, r->move);
        }
        kl_pb_wipe_free(response, &kl_pb_allocator);
    }
    return st;
}

/* Returns the exit code for a move that has ended, and reports an end that the user did not ask
 * for. */
static int judge(struct kl_cli *cli, const json_t *move)
{
    const char *detail = kl_cli_get_text(move, "detail");

    if (in_phase(move, "done") != cli->args.given[KL_OPT_CANCEL]) {
        return KL_CLI_OK;
    }
    if (in_phase(move, "done")) {
        return kl_cli_complain(cli, KL_CLI_CONFLICT,
                               "the move had already passed its switch, so the vault is now in %s; "
                               "move it back if necessary",
                               kl_cli_get_text(move, "toLocation"));
    }
    return kl_cli_complain(cli, KL_CLI_CONFLICT, "the move %s, and the vault stays in %s%s%s",
                           in_phase(move, "failed") ? "failed" : "was cancelled",
                           kl_cli_get_text(move, "fromLocation"), detail[0] == '\0' ? "" : ": ",
                           detail);
}

/* Prints the move that a call returned, after waiting for its end if `wait` is true. Returns the
 * exit code. */
static int report(struct kl_cli_wait *w, const Move *first, bool wait)
{
    struct kl_cli *cli = w->cli;
    enum kluis_status st = KLUIS_OK;
    json_t *move;
    int code;

    if (first == NULL) {
        return kl_cli_failed(cli, KLUIS_PROTOCOL);
    }
    move = move_json(first);
    if (wait) {
        st = follow(w, move);
    }
    if (st == KLUIS_VAULT_NOT_FOUND) {
        kl_cli_wait_end(w);
        code = kl_cli_complain(cli, kl_cli_exit_of(st), "the vault was purged during its move");
    } else if (st != KLUIS_OK) {
        code = kl_cli_wait_failed(
            w, st, kl_cli_format(cli, "vault move-status --name %s --wait", first->vault));
    } else {
        kl_cli_wait_end(w);
        code = kl_cli_print(cli, json_incref(move), KL_CLI_COLUMNS(move_fields));
        code = code == KL_CLI_OK && wait ? judge(cli, move) : code;
    }
    json_decref(move);
    return code;
}

/* ---------------------------------------------------------------- commands */

static int start(struct kl_cli_wait *w)
{
    struct kl_cli *cli = w->cli;
    Kluis__V1__MoveStartRequest request = KLUIS__V1__MOVE_START_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;
    int code;

    request.vault = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    request.location = kl_cli_pb(cli->args.text[KL_OPT_LOCATION]);
    request.group = (uint32_t)cli->args.number[KL_OPT_TO_GROUP];
    st = kl_cli_rpc(cli, KL_RPC(Moves, Start), &request, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = report(w, ((const Kluis__V1__MoveStartResponse *)response)->move,
                  !cli->args.given[KL_OPT_NO_WAIT]);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return code;
}

static int cancel(struct kl_cli_wait *w)
{
    struct kl_cli *cli = w->cli;
    Kluis__V1__MoveCancelRequest request = KLUIS__V1__MOVE_CANCEL_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;
    int code;

    request.vault = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    st = kl_cli_rpc(cli, KL_RPC(Moves, Cancel), &request, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = report(w, ((const Kluis__V1__MoveCancelResponse *)response)->move,
                  !cli->args.given[KL_OPT_NO_WAIT]);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return code;
}

int kl_cli_vault_move(struct kl_cli *cli)
{
    const bool *given = cli->args.given;
    const bool target = given[KL_OPT_LOCATION] || given[KL_OPT_TO_GROUP];
    struct kl_cli_wait w = {.cli = cli};

    if (target == given[KL_OPT_CANCEL]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "%s",
                               target ? "--cancel cannot be combined with --location or --group"
                                      : "--location, --group or --cancel is required");
    }
    kl_cli_wait_learn(&w);
    return target ? start(&w) : cancel(&w);
}

int kl_cli_vault_move_status(struct kl_cli *cli)
{
    Kluis__V1__MoveShowRequest request = KLUIS__V1__MOVE_SHOW_REQUEST__INIT;
    struct kl_cli_wait w = {.cli = cli};
    void *response = NULL;
    enum kluis_status st;
    int code;

    if (cli->args.given[KL_OPT_WAIT]) {
        kl_cli_wait_learn(&w);
    }
    request.vault = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    st = kl_cli_rpc(cli, KL_RPC(Moves, Show), &request, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = report(&w, ((const Kluis__V1__MoveShowResponse *)response)->move,
                  cli->args.given[KL_OPT_WAIT]);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return code;
}
