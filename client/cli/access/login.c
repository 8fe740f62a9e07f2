/* Implements `kluis login`, `kluis logout` and `kluis whoami`. */
#include "client/cli/access/browser_login.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <string.h>
#include <strings.h>

/* ---------------------------------------------------------------- login */

/* Returns the path given by an option, with "-" translated to /dev/stdin. */
static const char *file_of(const struct kl_cli *cli, enum kl_cli_opt option)
{
    const char *path = cli->args.text[option];

    return path != NULL && strcmp(path, "-") == 0 ? "/dev/stdin" : path;
}

/* Reads the login credential from the options, or prompts for a password or secret if none is
 * given. */
static int read_proof(struct kl_cli *cli, struct kluis_credentials *c)
{
    const bool service = cli->args.given[KL_OPT_SERVICE_PRINCIPAL];
    const char *secret = NULL;
    int code = kl_cli_password(cli, &secret);
    int n;

    c->client_id = cli->args.text[KL_OPT_USERNAME];
    c->certificate_file = file_of(cli, KL_OPT_CERTIFICATE);
    c->token = cli->args.text[KL_OPT_FEDERATED_TOKEN];
    c->token_file = file_of(cli, KL_OPT_FEDERATED_TOKEN_FILE);
    n = (secret != NULL) + (c->certificate_file != NULL) + (c->token != NULL) +
        (c->token_file != NULL);
    if (code != KL_CLI_OK) {
        return code;
    }
    if (n > 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give only one of --password, --password-file, --certificate, "
                               "--federated-token and --federated-token-file");
    }
    if (c->client_id == NULL && c->token == NULL && c->token_file == NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "no user is named; give -u NAME, or --service-principal -u "
                               "CLIENT_ID, or --sso to log in with a browser");
    }
    if (n == 0) {
        code =
            kl_cli_ask(cli, service ? "Secret" : "Password",
                       service ? "the secret is missing; give --password-file FILE (- for standard "
                                 "input) or --certificate FILE"
                               : "the password is missing; give --password-file FILE (- for "
                                 "standard input), or run the command on a terminal to be prompted",
                       &secret);
    }
    c->secret = service ? secret : NULL;
    c->password = service ? NULL : secret;
    return code;
}

/* Returns true if the variable `name` makes later commands log in as the same service. */
static bool is_same_service(const struct kl_cli *cli, const char *name)
{
    const char *given = cli->args.text[KL_OPT_USERNAME];

    return strcmp(name, "KLUIS_CLIENT_ID") == 0 && given != NULL &&
           strcasecmp(given, kl_cli_env(cli, name)) == 0 &&
           (kl_cli_env(cli, "KLUIS_CLIENT_SECRET") != NULL ||
            kl_cli_env(cli, "KLUIS_CLIENT_SECRET_FILE") != NULL ||
            kl_cli_env(cli, "KLUIS_CLIENT_CERTIFICATE_FILE") != NULL);
}

static int show_login(struct kl_cli *cli, const struct kluis_login *login)
{
    static const struct kl_cli_column columns[] = {{"Name", "name"},
                                                   {"PrincipalId", "principalId"},
                                                   {"Tenant", "tenantId"},
                                                   {"Expires", "expires"}};
    const struct kl_cli_override override = kl_cli_login_override(cli);
    json_t *out;

    if (override.name != NULL && !is_same_service(cli, override.name)) {
        kl_cli_fall_short(
            cli,
            "%s takes precedence over this login, so commands keep using that identity; "
            "to use the login, %s",
            override.name, override.remedy);
    }
    out = json_pack("{s:o,s:o,s:o,s:o}", "name", kl_cli_text(login->name), "principalId",
                    kl_cli_text(login->principal_id), "tenantId", kl_cli_text(login->tenant),
                    "expires", kl_cli_date(login->expires_ms / 1000));
    return kl_cli_print(cli, kl_cli_must(out), KL_CLI_COLUMNS(columns));
}

/* Checks the tenant, saves the session and prints it. */
static int keep_login(struct kl_cli *cli, const struct kluis_login *login)
{
    const char *tenant = cli->args.text[KL_OPT_TENANT];
    int code;

    if (tenant != NULL && strcasecmp(tenant, login->tenant) != 0) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "the cluster belongs to the tenant %s, not to %s; check --tenant",
                               login->tenant, tenant);
    }
    code = kl_cli_session_write(cli, login);
    return code == KL_CLI_OK ? show_login(cli, login) : code;
}

static int login_in_browser(struct kl_cli *cli)
{
    static const enum kl_cli_opt credentials[] = {KL_OPT_USERNAME,
                                                  KL_OPT_SERVICE_PRINCIPAL,
                                                  KL_OPT_SECRET,
                                                  KL_OPT_PASSWORD_FILE,
                                                  KL_OPT_CERTIFICATE,
                                                  KL_OPT_FEDERATED_TOKEN,
                                                  KL_OPT_FEDERATED_TOKEN_FILE};
    Kluis__V1__TokenResponse *r = NULL;
    int code;

    for (size_t i = 0; i < sizeof credentials / sizeof credentials[0]; i++) {
        if (cli->args.given[credentials[i]]) {
            return kl_cli_complain(
                cli, KL_CLI_USAGE,
                "--sso, --use-device-code and --login-url log in with a browser; "
                "give no name or credential with them");
        }
    }
    code = kl_cli_browser_login(cli, &r);
    if (code == KL_CLI_OK) {
        const struct kluis_login login = {
            r->access_token, r->calendar_expires_ms != 0 ? r->calendar_expires_ms : r->expires_ms,
            r->principal_id, r->name, r->tenant};

        code = keep_login(cli, &login);
    }
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    return code;
}

static int login_with_proof(struct kl_cli *cli)
{
    struct kluis_credentials credentials = {0};
    struct kluis_login *login = NULL;
    int code = read_proof(cli, &credentials);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_login(cli->client, &credentials, 0, &login);
    if (st != KLUIS_OK) {
        return kl_cli_login_failed(cli, st);
    }
    code = keep_login(cli, login);
    kluis_login_free(login);
    return code;
}

int kl_cli_login(struct kl_cli *cli)
{
    const bool *given = cli->args.given;

    return given[KL_OPT_SSO] || given[KL_OPT_USE_DEVICE_CODE] || given[KL_OPT_LOGIN_URL]
               ? login_in_browser(cli)
               : login_with_proof(cli);
}

int kl_cli_logout(struct kl_cli *cli)
{
    bool found = false;
    int code = kl_cli_session_remove(cli, &found);

    if (code == KL_CLI_OK && !found) {
        kl_cli_warn(cli, "kluis logout: you were not logged in\n");
    }
    return code;
}

/* ---------------------------------------------------------------- whoami */

static json_t *assignments_json(const struct kluis_whoami *me)
{
    json_t *list = kl_cli_must(json_array());

    for (size_t i = 0; i < me->assignments_n; i++) {
        const struct kluis_role_assignment *a = &me->assignments[i];

        kl_cli_append(list,
                      json_pack("{s:o,s:o,s:o,s:o}", "id", kl_cli_text(a->id), "roleDefinitionName",
                                kl_cli_text(a->role_name), "scope", kl_cli_text(a->scope),
                                "principalName", kl_cli_text(a->principal_name)));
    }
    return list;
}

static json_t *groups_json(const struct kluis_whoami *me)
{
    json_t *list = kl_cli_must(json_array());

    for (size_t i = 0; i < me->groups_n; i++) {
        const struct kluis_group *g = &me->groups[i];

        kl_cli_append(list, json_pack("{s:o,s:o,s:o}", "id", kl_cli_text(g->id), "name",
                                      kl_cli_text(g->name), "issuer", kl_cli_text(g->issuer)));
    }
    return list;
}

/* Returns the role assignments as one line, such as "Owner at /, Reader at /subscriptions/...". */
static json_t *roles_text(struct kl_cli *cli, const struct kluis_whoami *me)
{
    size_t n = 1;
    char *text;
    char *at;

    for (size_t i = 0; i < me->assignments_n; i++) {
        n += strlen(me->assignments[i].role_name) + strlen(me->assignments[i].scope) + 6;
    }
    at = text = kl_cli_alloc(cli, n);
    for (size_t i = 0; i < me->assignments_n; i++) {
        at += snprintf(at, n - (size_t)(at - text), "%s%s at %s", i == 0 ? "" : ", ",
                       me->assignments[i].role_name, me->assignments[i].scope);
    }
    return kl_cli_text(text);
}

int kl_cli_whoami(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Kind", "kind"},
        {"Name", "name"},
        {"PrincipalId", "principalId"},
        {"Tenant", "tenantId"},
        {"Roles", "roles"},
        {"Rights", "rights"},
        {"Expires", "expires"},
        {"Groups", "groups[].name"},
    };
    struct kluis_whoami *me = NULL;
    enum kluis_status st = kluis_whoami(cli->client, 0, &me);
    json_t *out;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = json_pack("{s:o,s:o,s:o,s:o,s:o,s:o,s:o,s:o}", "kind", kl_cli_text(me->kind), "name",
                    kl_cli_text(me->name), "principalId", kl_cli_text(me->principal_id), "tenantId",
                    kl_cli_text(me->tenant), "roles", roles_text(cli, me), "assignments",
                    assignments_json(me), "rights", kl_cli_text(me->rights), "expires",
                    kl_cli_date(me->expires_ms / 1000));
    kl_cli_put(kl_cli_must(out), "groups", groups_json(me));
    kluis_whoami_free(me);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}
