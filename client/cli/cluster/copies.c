/*
 * Implements `kluis vault list-copies` and `kluis vault resolve`, for the copies of vaults that the
 * cluster has fenced after `kluisd recover`.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"

static enum kluis_status add_copies(struct kl_cli *cli, uint32_t group, json_t *rows)
{
    Kluis__V1__MoveListCopiesRequest request = KLUIS__V1__MOVE_LIST_COPIES_REQUEST__INIT;
    const Kluis__V1__MoveListCopiesResponse *r;
    void *response = NULL;
    enum kluis_status st;

    request.group = group;
    st = kl_cli_rpc(cli, KL_RPC(Moves, ListCopies), &request, NULL, 0, &response);
    r = response;
    for (size_t i = 0; st == KLUIS_OK && i < r->n_copies; i++) {
        json_t *row = kl_cli_must(json_object());

        kl_cli_put(row, "vault", kl_cli_text(r->copies[i]->vault));
        kl_cli_put(row, "group", kl_cli_integer(r->copies[i]->group));
        kl_cli_put(row, "location", kl_cli_text(r->copies[i]->location));
        kl_cli_put(row, "content", kl_cli_text(r->copies[i]->content));
        kl_cli_put(row, "copied", kl_cli_date(r->copies[i]->copied_ms / 1000));
        kl_cli_append(rows, row);
    }
    if (kl_cli_exit_of(st) == KL_CLI_UNAVAILABLE) {
        cli->failure = kl_cli_format(cli, "group %u did not list its copies: %s", (unsigned)group,
                                     kluis_last_error());
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

int kl_cli_vault_list_copies(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"VAULT", "vault"},
                                                   {"GROUP", "group"},
                                                   {"LOCATION", "location"},
                                                   {"CONTENT", "content"},
                                                   {"COPIED", "copied"}};
    Kluis__V1__RegionListResponse *list = NULL;
    enum kluis_status st = kl_cli_regions_get(cli, 0, &list);
    json_t *rows = kl_cli_must(json_array());

    for (size_t i = 0; st == KLUIS_OK && i < list->n_regions; i++) {
        const Kluis__V1__Region *region = list->regions[i];

        for (size_t k = 0; st == KLUIS_OK && k < region->n_groups; k++) {
            if (kl_cli_is_choice("active", region->groups[k]->state)) {
                st = add_copies(cli, region->groups[k]->group, rows);
            }
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)list, &kl_pb_allocator);
    if (st != KLUIS_OK) {
        json_decref(rows);
        return kl_cli_failed(cli, st);
    }
    return kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
}

int kl_cli_vault_resolve(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Vault", "vault"}, {"Group", "group"}, {"Result", "result"}};
    const struct kl_cli_args *args = &cli->args;
    const bool keep = args->given[KL_OPT_KEEP_COPY];
    Kluis__V1__MoveResolveRequest request = KLUIS__V1__MOVE_RESOLVE_REQUEST__INIT;
    const char *proof = NULL;
    void *response = NULL;
    enum kluis_status st;
    json_t *result;
    const int code =
        keep == args->given[KL_OPT_DISCARD_COPY]
            ? kl_cli_complain(cli, KL_CLI_USAGE, "exactly one of --keep and --discard is required")
            : kl_cli_read_proof(cli, &proof);

    if (code != KL_CLI_OK) {
        return code;
    }
    request.vault = kl_cli_pb(args->text[KL_OPT_NAME]);
    request.group = (uint32_t)args->number[KL_OPT_TO_GROUP];
    request.action = kl_cli_pb(keep ? "keep" : "discard");
    request.proof = kl_cli_pb(proof);
    st = kl_cli_rpc(cli, KL_RPC(Moves, Resolve), &request, NULL, 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    result = kl_cli_must(json_object());
    kl_cli_put(result, "vault", kl_cli_text(request.vault));
    kl_cli_put(result, "group", kl_cli_integer(request.group));
    kl_cli_put(result, "result", kl_cli_text(keep ? "kept" : "discarded"));
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}
