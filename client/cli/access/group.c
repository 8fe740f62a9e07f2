/* Implements the `kluis group` commands, which manage groups of principals and their members. */
#include "client/cli/access/access.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <stddef.h>
#include <string.h>

/* ---------------------------------------------------------------- groups */

static json_t *group_json(const Kluis__V1__PrincipalGroup *g)
{
    const bool local = g->issuer[0] == '\0';

    return kl_cli_must(json_pack("{s:o,s:o,s:s,s:o,s:o,s:o,s:o,s:o}", "id", kl_cli_text(g->id),
                                 "name", kl_cli_text(g->name), "kind", local ? "local" : "external",
                                 "description", kl_cli_text(g->description), "issuer",
                                 kl_cli_text(g->issuer), "claimValue", kl_cli_text(g->claim_value),
                                 "members", local ? json_integer(g->members) : json_null(),
                                 "created", kl_cli_date(g->created_ms / 1000)));
}

/* Prints the group `g`, and frees `response`, which contains it. */
static int show(struct kl_cli *cli, void *response, const Kluis__V1__PrincipalGroup *g)
{
    static const struct kl_cli_column one[] = {
        {"Name", "name"},       {"Kind", "kind"},
        {"Id", "id"},           {"Description", "description"},
        {"Issuer", "issuer"},   {"ClaimValue", "claimValue"},
        {"Members", "members"}, {"Created", "created"},
    };
    json_t *out = group_json(g);

    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}

/* Sends a change whose response is not printed. */
static int finish(struct kl_cli *cli, enum kluis_status st, void *response)
{
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

int kl_cli_group_create(struct kl_cli *cli)
{
    Kluis__V1__PrincipalGroupCreateRequest message =
        KLUIS__V1__PRINCIPAL_GROUP_CREATE_REQUEST__INIT;
    const Kluis__V1__PrincipalGroupCreateResponse *r;
    void *response = NULL;
    enum kluis_status st;

    message.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    message.description = kl_cli_pb(cli->args.text[KL_OPT_DESCRIPTION]);
    message.issuer = kl_cli_pb(cli->args.text[KL_OPT_ISSUER]);
    message.claim_value = kl_cli_pb(cli->args.text[KL_OPT_CLAIM_VALUE]);
    st = kl_cli_rpc(cli, KL_RPC(PrincipalGroups, Create), &message, NULL, 0, &response);
    r = response;
    return st == KLUIS_OK ? show(cli, response, r->group) : kl_cli_failed(cli, st);
}

static enum kluis_status get(struct kl_cli *cli, Kluis__V1__PrincipalGroupGetResponse **out)
{
    Kluis__V1__PrincipalGroupGetRequest message = KLUIS__V1__PRINCIPAL_GROUP_GET_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.group = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL_GROUP]);
    st = kl_cli_rpc(cli, KL_RPC(PrincipalGroups, Get), &message, NULL, 0, &response);
    *out = response;
    return st;
}

int kl_cli_group_show(struct kl_cli *cli)
{
    Kluis__V1__PrincipalGroupGetResponse *r = NULL;
    enum kluis_status st = get(cli, &r);

    return st == KLUIS_OK ? show(cli, r, r->group) : kl_cli_failed(cli, st);
}

int kl_cli_group_id(struct kl_cli *cli, const char **id)
{
    Kluis__V1__PrincipalGroupGetResponse *r = NULL;
    enum kluis_status st = get(cli, &r);

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    *id = kl_cli_strdup(cli, r->group->id);
    kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    return KL_CLI_OK;
}

static void add_groups(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__PrincipalGroupListResponse *r = answer;

    (void)cli;
    for (size_t i = 0; i < r->n_groups; i++) {
        kl_cli_append(list, group_json(r->groups[i]));
    }
}

/* Works like kl_cli_pages() for a request whose field *member may be the name of a service. */
static enum kluis_status member_pages(struct kl_cli *cli, const struct kl_cli_pages *pages,
                                      char **member, json_t **out)
{
    enum kluis_status st = kl_cli_pages(cli, pages, out);

    return kl_cli_find_service(cli, member, &st) ? kl_cli_pages(cli, pages, out) : st;
}

int kl_cli_group_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"NAME", "name"},       {"KIND", "kind"},     {"ID", "id"},
        {"MEMBERS", "members"}, {"ISSUER", "issuer"}, {"CLAIMVALUE", "claimValue"},
    };
    Kluis__V1__PrincipalGroupListRequest message = KLUIS__V1__PRINCIPAL_GROUP_LIST_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(PrincipalGroups, List),
        &message,
        &message.page_token,
        offsetof(Kluis__V1__PrincipalGroupListResponse, next_page_token),
        add_groups,
    };
    json_t *list = NULL;
    enum kluis_status st;

    message.member = kl_cli_pb(cli->args.text[KL_OPT_MEMBER]);
    st = member_pages(cli, &pages, &message.member, &list);
    return st == KLUIS_OK ? kl_cli_print(cli, list, KL_CLI_COLUMNS(rows)) : kl_cli_failed(cli, st);
}

int kl_cli_group_delete(struct kl_cli *cli)
{
    Kluis__V1__PrincipalGroupDeleteRequest message =
        KLUIS__V1__PRINCIPAL_GROUP_DELETE_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.group = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL_GROUP]);
    st = kl_cli_rpc(cli, KL_RPC(PrincipalGroups, Delete), &message, NULL, 0, &response);
    return finish(cli, st, response);
}

/* ---------------------------------------------------------------- members */

static int change_member(struct kl_cli *cli, const struct kl_method *method)
{
    Kluis__V1__PrincipalGroupMemberRequest message =
        KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.group = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL_GROUP]);
    message.member = kl_cli_pb(cli->args.text[KL_OPT_MEMBER]);
    st = kl_cli_principal_rpc(cli, method, &message, &message.member, &response);
    return finish(cli, st, response);
}

int kl_cli_group_member_add(struct kl_cli *cli)
{
    return change_member(cli, KL_RPC(PrincipalGroups, AddMember));
}

int kl_cli_group_member_remove(struct kl_cli *cli)
{
    return change_member(cli, KL_RPC(PrincipalGroups, RemoveMember));
}

static void add_members(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__PrincipalGroupListMembersResponse *r = answer;

    (void)cli;
    for (size_t i = 0; i < r->n_members; i++) {
        const Kluis__V1__PrincipalGroupMember *m = r->members[i];

        kl_cli_append(list, json_pack("{s:o,s:o,s:o,s:o}", "id", kl_cli_text(m->id), "kind",
                                      kl_cli_text(m->kind), "name", kl_cli_text(m->name), "appId",
                                      kl_cli_text(m->app_id)));
    }
}

/* Lists the members of the group, or only the one that --member names. */
static enum kluis_status find_members(struct kl_cli *cli, json_t **out)
{
    Kluis__V1__PrincipalGroupListMembersRequest message =
        KLUIS__V1__PRINCIPAL_GROUP_LIST_MEMBERS_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(PrincipalGroups, ListMembers),
        &message,
        &message.page_token,
        offsetof(Kluis__V1__PrincipalGroupListMembersResponse, next_page_token),
        add_members,
    };

    message.group = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL_GROUP]);
    message.member = kl_cli_pb(cli->args.text[KL_OPT_MEMBER]);
    return member_pages(cli, &pages, &message.member, out);
}

int kl_cli_group_member_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"NAME", "name"}, {"KIND", "kind"}, {"ID", "id"}, {"CLIENTID", "appId"}};
    json_t *list = NULL;
    enum kluis_status st = find_members(cli, &list);

    return st == KLUIS_OK ? kl_cli_print(cli, list, KL_CLI_COLUMNS(rows)) : kl_cli_failed(cli, st);
}

int kl_cli_group_member_check(struct kl_cli *cli)
{
    static const struct kl_cli_column one[] = {{"Member", "value"}};
    json_t *list = NULL;
    enum kluis_status st;
    bool yes;

    st = find_members(cli, &list);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    yes = json_array_size(list) != 0;
    json_decref(list);
    return kl_cli_print(cli, kl_cli_must(json_pack("{s:b}", "value", yes)), KL_CLI_COLUMNS(one));
}
