/* Implements `kluis vault set-policy`, `delete-policy` and `list-policies`. */
#include "client/cli/access/access.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <string.h>
#include <strings.h>

static const struct kl_cli_column rows[] = {{"PRINCIPALID", "objectId"},
                                            {"SECRETS", "permissions.secrets"},
                                            {"KEYS", "permissions.keys"},
                                            {"CERTIFICATES", "permissions.certificates"}};

static json_t *policy_json(const struct kluis_access_policy *p)
{
    return kl_cli_must(json_pack("{s:o,s:{s:o,s:o,s:o}}", "objectId", kl_cli_text(p->principal_id),
                                 "permissions", "secrets", kl_cli_texts(p->secrets, p->secrets_n),
                                 "keys", kl_cli_texts(p->keys, p->keys_n), "certificates",
                                 kl_cli_texts(p->certificates, p->certificates_n)));
}

/* ---------------------------------------------------------------- the policy's principal */

static const enum kl_cli_opt principal_options[] = {KL_OPT_OBJECT_ID, KL_OPT_SPN, KL_OPT_UPN,
                                                    KL_OPT_PRINCIPAL_GROUP};
enum { PRINCIPAL_OPTIONS_N = sizeof principal_options / sizeof principal_options[0] };

/* Checks a principal that was found by its name against the kind that the option implies. */
static int check_kind(struct kl_cli *cli, const char *who, const Kluis__V1__Principal *p)
{
    const bool user = strcmp(p->kind, "user") == 0;

    if (strcasecmp(who, p->name) != 0 || user == cli->args.given[KL_OPT_UPN]) {
        return KL_CLI_OK;
    }
    return kl_cli_complain(cli, KL_CLI_NOT_FOUND, "NOT_FOUND: %s is a %s", who,
                           user ? "user, not a service; name it with --upn, or give the client id "
                                  "of a service with that name"
                                : "service, not a user; name it with --spn");
}

/* Sets *out to the principal id given by --object-id, or looked up from --spn, --upn or --group. The
 * text is valid until the command ends. */
static int read_principal(struct kl_cli *cli, const char **out)
{
    Kluis__V1__PrincipalGetResponse *r = NULL;
    const char *who = NULL;
    size_t given = 0;
    enum kluis_status st;
    int code;

    for (size_t i = 0; i < PRINCIPAL_OPTIONS_N; i++) {
        given += cli->args.given[principal_options[i]];
        who = cli->args.text[principal_options[i]] == NULL ? who
                                                           : cli->args.text[principal_options[i]];
    }
    if (given != 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "name the principal with exactly one of --object-id, --spn and "
                               "--upn, or a group with --group");
    }
    *out = who;
    if (cli->args.given[KL_OPT_OBJECT_ID]) {
        return KL_CLI_OK;
    }
    if (cli->args.given[KL_OPT_PRINCIPAL_GROUP]) {
        return kl_cli_group_id(cli, out);
    }
    st = kl_cli_principal_get(cli, who, &r);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    *out = kl_cli_strdup(cli, r->principal->id);
    code = check_kind(cli, who, r->principal);
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    return code;
}

/* ---------------------------------------------------------------- set */

/* Returns the permissions listed in an option, or NULL if it is absent, which keeps the stored
 * ones. */
static const char *const *words_of(const struct kl_cli *cli, enum kl_cli_opt option, size_t *n)
{
    const struct kl_cli_words *own = &cli->args.words_of[option];

    *n = own->n;
    return cli->args.given[option] ? cli->args.words + own->at : NULL;
}

static int finish(struct kl_cli *cli, enum kluis_status st, struct kluis_access_policy_list *list)
{
    static const struct kl_cli_column one[] = {{"PrincipalId", "objectId"},
                                               {"Secrets", "permissions.secrets"},
                                               {"Keys", "permissions.keys"},
                                               {"Certificates", "permissions.certificates"}};
    json_t *out;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = policy_json(&list->items[0]);
    kluis_access_policy_list_free(list);
    kl_cli_vault_add(cli, cli->args.text[KL_OPT_NAME], out);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}

/* Refuses a service's client id after --object-id, because its policy would match no caller. Other
 * ids pass, since the caller may lack principals/read, or the principal may be created later. */
static int check_object_id(struct kl_cli *cli, const char *id)
{
    Kluis__V1__PrincipalGetRequest request = KLUIS__V1__PRINCIPAL_GET_REQUEST__INIT;
    void *response = NULL;
    int code = KL_CLI_OK;

    request.id = kl_cli_pb(id);
    if (kl_cli_rpc(cli, KL_RPC(Principals, Get), &request, NULL, kl_cli_probe_ms(cli), &response) ==
        KLUIS_OK) {
        const Kluis__V1__Principal *p = ((Kluis__V1__PrincipalGetResponse *)response)->principal;

        if (strcasecmp(id, p->app_id) == 0 && strcasecmp(id, p->id) != 0) {
            code = kl_cli_complain(
                cli, KL_CLI_BAD_INPUT,
                "--object-id: %s is the client id of %s, not its object id; give it with --spn", id,
                p->name);
        }
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return code;
}

/* Reports a change that has no effect. It is made anyway, for a switch to access policies. */
static void report_role_based(struct kl_cli *cli, const char *vault, bool stored)
{
    struct kluis_vault *v = NULL;

    if (kluis_vault_get(cli->client, vault, 0, &v) == KLUIS_OK && v->role_based) {
        kl_cli_fall_short(cli,
                          "the policy is %s, but that has no effect while the vault %s uses RBAC; "
                          "run kluis role assignment %s",
                          stored ? "stored" : "deleted", vault, stored ? "create" : "delete");
    }
    kluis_vault_free(v);
}

int kl_cli_policy_set(struct kl_cli *cli)
{
    const char *vault = cli->args.text[KL_OPT_NAME];
    struct kluis_access_policy policy = {0};
    struct kluis_access_policy_list *list = NULL;
    enum kluis_status st;
    int code;

    policy.secrets = words_of(cli, KL_OPT_SECRET_PERMISSIONS, &policy.secrets_n);
    policy.keys = words_of(cli, KL_OPT_KEY_PERMISSIONS, &policy.keys_n);
    policy.certificates = words_of(cli, KL_OPT_CERTIFICATE_PERMISSIONS, &policy.certificates_n);
    if (policy.secrets == NULL && policy.keys == NULL && policy.certificates == NULL) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "no permissions are given; use --secret-permissions, --key-permissions or "
            "--certificate-permissions, for example --secret-permissions get list");
    }
    code = read_principal(cli, &policy.principal_id);
    if (code == KL_CLI_OK && cli->args.given[KL_OPT_OBJECT_ID]) {
        code = check_object_id(cli, policy.principal_id);
    }
    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_access_policy_set(cli->client, vault, &policy, 0, &list);
    if (st == KLUIS_OK) {
        report_role_based(cli, vault, true);
    }
    return finish(cli, st, list);
}

/* ---------------------------------------------------------------- delete, list */

int kl_cli_policy_delete(struct kl_cli *cli)
{
    const char *principal = NULL;
    int code = read_principal(cli, &principal);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_access_policy_delete(cli->client, cli->args.text[KL_OPT_NAME], principal, 0);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    report_role_based(cli, cli->args.text[KL_OPT_NAME], false);
    return KL_CLI_OK;
}

enum kluis_status kl_cli_policies(struct kl_cli *cli, const char *vault, json_t **list)
{
    json_t *out = kl_cli_must(json_array());
    const char *token = NULL;
    enum kluis_status st;

    do {
        struct kluis_access_policy_list *page = NULL;

        st = kluis_access_policy_list(cli->client, vault, KL_PAGE_MAX, token, 0, &page);
        for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
            kl_cli_append(out, policy_json(&page->items[i]));
        }
        token = st == KLUIS_OK && page->next != NULL ? kl_cli_strdup(cli, page->next) : NULL;
        kluis_access_policy_list_free(page);
    } while (token != NULL);
    if (st != KLUIS_OK) {
        json_decref(out);
        return st;
    }
    *list = out;
    return KLUIS_OK;
}

int kl_cli_policy_list(struct kl_cli *cli)
{
    json_t *list = NULL;
    enum kluis_status st = kl_cli_policies(cli, cli->args.text[KL_OPT_NAME], &list);

    return st == KLUIS_OK ? kl_cli_print(cli, list, KL_CLI_COLUMNS(rows)) : kl_cli_failed(cli, st);
}

/* ---------------------------------------------------------------- the creator of a vault */

void kl_cli_policy_of_creator(struct kl_cli *cli, const char *vault)
{
    static const char *const all[] = {"all"};
    struct kluis_access_policy policy = {.keys = all,
                                         .secrets = all,
                                         .certificates = all,
                                         .keys_n = 1,
                                         .secrets_n = 1,
                                         .certificates_n = 1};
    struct kluis_whoami *me = NULL;
    enum kluis_status st;

    /* A static token gets its permissions from the node configuration and needs no policy. */
    if (!kl_cli_has_logged_in(cli)) {
        return;
    }
    st = kluis_whoami(cli->client, 0, &me);
    if (st == KLUIS_OK && me->principal_id[0] != '\0') {
        policy.principal_id = me->principal_id;
        st = kluis_access_policy_set(cli->client, vault, &policy, 0, NULL);
    }
    kluis_whoami_free(me);
    if (st != KLUIS_OK) {
        kl_cli_fall_short(
            cli,
            "the vault was created, but your access policy could not be set, so you cannot "
            "use its contents: %s; ask an administrator to run kluis vault set-policy --name %s",
            kluis_last_error(), vault);
    }
}
