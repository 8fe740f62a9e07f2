/*
 * Implements the `kluis principal` commands, `kluis operator init`, which creates the first
 * administrator, and `kluis operator rotate-key`.
 */
#include "client/cli/access/access.h"
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "common/leaf.h"
#include "common/names.h"

#include <stddef.h>
#include <string.h>
#include <strings.h>

static const struct kl_cli_column one[] = {
    {"Name", "name"},
    {"Kind", "kind"},
    {"Id", "id"},
    {"ClientId", "appId"},
    {"Secret", "password"},
    {"Tenant", "tenant"},
    {"Enabled", "accountEnabled"},
    {"Credentials", "credentials[].keyId"},
    {"Created", "created"},
    {"Updated", "updated"},
};

/* ---------------------------------------------------------------- as JSON */

static json_t *credential_json(struct kl_cli *cli, const Kluis__V1__Credential *c)
{
    return kl_cli_must(json_pack(
        "{s:o,s:o,s:o,s:o,s:o,s:o,s:o}", "keyId", kl_cli_text(c->id), "kind", kl_cli_text(c->kind),
        "displayName", kl_cli_text(c->name), "hint", kl_cli_text(c->hint), "thumbprint",
        kl_cli_text(
            c->thumbprint.len == 0 ? NULL : kl_cli_hex(cli, c->thumbprint.data, c->thumbprint.len)),
        "created", kl_cli_date(c->created_ms / 1000), "expires",
        kl_cli_date(c->expires_ms / 1000)));
}

/* Converts a federated credential of `p`, and warns if it shows that `p` has a duplicate. */
static json_t *federated_json(struct kl_cli *cli, const Kluis__V1__Principal *p,
                              const Kluis__V1__Federated *f)
{
    json_t *out = kl_cli_must(json_pack("{s:o,s:o,s:o}", "issuer", kl_cli_text(f->issuer), "claim",
                                        kl_cli_text(f->claim[0] == '\0' ? "sub" : f->claim),
                                        "subject", kl_cli_text(f->value)));

    if (f->linked_subject[0] != '\0') {
        kl_cli_put(out, "linkedSubject", kl_cli_text(f->linked_subject));
    }
    if (f->duplicate[0] != '\0') {
        kl_cli_put(out, "duplicate", kl_cli_text(f->duplicate));
        kl_cli_warn(cli,
                    "kluis: warning: %s and %s appear to be the same account at the issuer %s, and "
                    "count as two approvers of a purge; move the permissions to one of them and "
                    "delete the other\n",
                    p->name, f->duplicate, f->issuer);
    }
    return out;
}

static json_t *principal_json(struct kl_cli *cli, const Kluis__V1__Principal *p)
{
    json_t *credentials = kl_cli_must(json_array());
    json_t *federated = kl_cli_must(json_array());

    for (size_t i = 0; i < p->n_credentials; i++) {
        kl_cli_append(credentials, credential_json(cli, p->credentials[i]));
    }
    for (size_t i = 0; i < p->n_federated; i++) {
        kl_cli_append(federated, federated_json(cli, p, p->federated[i]));
    }
    return kl_cli_must(json_pack("{s:o,s:o,s:o,s:o,s:b,s:o,s:o,s:o,s:o}", "id", kl_cli_text(p->id),
                                 "kind", kl_cli_text(p->kind), "name", kl_cli_text(p->name),
                                 "appId", kl_cli_text(p->app_id), "accountEnabled", !p->disabled,
                                 "credentials", credentials, "federated", federated, "created",
                                 kl_cli_date(p->created_ms / 1000), "updated",
                                 kl_cli_date(p->updated_ms / 1000)));
}

/* Prints the principal `p`, or the error if `st` is one. Frees `response`, which contains `p`. */
static int show(struct kl_cli *cli, enum kluis_status st, void *response,
                const Kluis__V1__Principal *p)
{
    json_t *out = st == KLUIS_OK ? principal_json(cli, p) : NULL;

    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? kl_cli_print(cli, out, KL_CLI_COLUMNS(one)) : kl_cli_failed(cli, st);
}

/* Prints a principal with its new secret, if any, and frees `response`. The notice that the
 * secret is shown only once goes to standard error, because standard output may be redirected to
 * a file. */
static int show_secret(struct kl_cli *cli, void *response, const Kluis__V1__Principal *p,
                       const char *secret, const char *tenant)
{
    json_t *out = principal_json(cli, p);

    if (secret[0] != '\0') {
        kl_cli_put(out, "password", kl_cli_text(secret));
        kl_cli_warn(cli,
                    "The secret is shown only once. To log in with it:\n"
                    "  kluis login --service-principal -u %s\n",
                    p->app_id);
    }
    if (tenant != NULL) {
        kl_cli_put(out, "tenant", kl_cli_text(tenant));
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}

/* ---------------------------------------------------------------- create */

int kl_cli_operator_init(struct kl_cli *cli)
{
    Kluis__V1__FirstAdministratorRequest message = KLUIS__V1__FIRST_ADMINISTRATOR_REQUEST__INIT;
    const Kluis__V1__FirstAdministratorResponse *r;
    void *response = NULL;
    enum kluis_status st;

    message.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    st = kl_cli_rpc(cli, KL_RPC(Identity, FirstAdministrator), &message, NULL, 0, &response);
    r = response;
    return st == KLUIS_OK ? show_secret(cli, response, r->principal, r->secret, r->tenant)
                          : kl_cli_failed(cli, st);
}

int kl_cli_operator_rotate(struct kl_cli *cli)
{
    Kluis__V1__RotateKeyRequest message = KLUIS__V1__ROTATE_KEY_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.revoke = cli->args.given[KL_OPT_REVOKE];
    st = kl_cli_rpc(cli, KL_RPC(Identity, RotateKey), &message, NULL, 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

int kl_cli_principal_create(struct kl_cli *cli)
{
    Kluis__V1__PrincipalCreateRequest message = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    const char *kind = cli->args.text[KL_OPT_KIND];
    const bool user = kind != NULL && strcmp(kind, "user") == 0;
    const Kluis__V1__PrincipalCreateResponse *r;
    const char *password = NULL;
    void *response = NULL;
    int code = kl_cli_password(cli, &password);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    message.kind = kl_cli_pb(kind);
    message.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    message.password = kl_cli_pb(password);
    message.with_secret = !user && !cli->args.given[KL_OPT_NO_SECRET];
    message.secret_expires_ms = cli->args.number[KL_OPT_EXPIRES] * 1000;
    st = kl_cli_rpc(cli, KL_RPC(Principals, Create), &message, NULL, 0, &response);
    r = response;
    return st == KLUIS_OK ? show_secret(cli, response, r->principal, r->secret, r->tenant)
                          : kl_cli_failed(cli, st);
}

/* ---------------------------------------------------------------- a service's name */

/* The cluster knows a service only by its id and client id, because several services may have the
 * same name. The name is therefore looked up only after the cluster has found nothing, so ids and
 * the names of users and groups take precedence. */

enum { IDS_SHOWN_MAX = 5 };

/* The principals that have one name. */
struct namesakes {
    const char *name;
    bool has_user;
    size_t services_n;
    const char *ids; /* The ids of the first services, separated by commas. */
};

static void add_namesakes(struct kl_cli *cli, const Kluis__V1__PrincipalListResponse *page,
                          struct namesakes *all)
{
    for (size_t i = 0; i < page->n_principals; i++) {
        const Kluis__V1__Principal *p = page->principals[i];

        if (strcasecmp(p->name, all->name) != 0) {
            continue;
        }
        if (strcmp(p->kind, "user") == 0) {
            all->has_user = true;
        } else if (all->services_n++ == 0) {
            all->ids = kl_cli_strdup(cli, p->id);
        } else if (all->services_n <= IDS_SHOWN_MAX) {
            all->ids = kl_cli_format(cli, "%s, %s", all->ids, p->id);
        }
    }
}

static enum kluis_status find_namesakes(struct kl_cli *cli, struct namesakes *all)
{
    Kluis__V1__PrincipalListRequest message = KLUIS__V1__PRINCIPAL_LIST_REQUEST__INIT;
    enum kluis_status st;

    message.page_size = KL_PAGE_MAX;
    do {
        void *answer = NULL;

        st = kl_cli_rpc(cli, KL_RPC(Principals, List), &message, NULL, 0, &answer);
        if (st == KLUIS_OK) {
            const Kluis__V1__PrincipalListResponse *page = answer;

            add_namesakes(cli, page, all);
            message.page_token = kl_cli_strdup(cli, page->next_page_token);
        }
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    } while (st == KLUIS_OK && message.page_token[0] != '\0');
    return st;
}

/* Returns true if the last call failed on the field that names a principal. */
static bool is_unknown_principal(enum kluis_status st)
{
    const char *field = kluis_last_field();

    return st == KLUIS_NOT_FOUND && (strcmp(field, "id") == 0 || strcmp(field, "member") == 0 ||
                                     strcmp(field, "principal_id") == 0);
}

bool kl_cli_find_service(struct kl_cli *cli, char **who, enum kluis_status *st)
{
    struct namesakes all = {.name = *who};
    struct kl_cli_cause cause;
    const char *failure;
    enum kluis_status listed;

    /* An id is never read as a name, or a service could stand in for a deleted principal. */
    if (!is_unknown_principal(*st) || kl_subscription_check(*who, NULL) == KL_OK) {
        return false;
    }
    cause = kl_cli_last_cause();
    failure = kl_cli_strdup(cli, kluis_last_error());
    listed = find_namesakes(cli, &all);
    if (listed == KLUIS_FORBIDDEN) {
        failure = kl_cli_format(cli,
                                "%s; finding a service by its name needs the permission "
                                "principals/read at /, so give its client id",
                                failure);
    } else if (listed != KLUIS_OK) {
        *st = listed;
        return false;
    } else if (!all.has_user && all.services_n == 1) {
        *who = kl_cli_pb(all.ids);
        return true;
    } else if (!all.has_user && all.services_n != 0) {
        *st = KLUIS_INVALID_ARGUMENT;
        (void)snprintf(cause.reason, sizeof cause.reason, "%s", kluis_status_name(*st));
        failure = kl_cli_format(cli, "%zu services have the name %s; give one of their ids: %s%s",
                                all.services_n, all.name, all.ids,
                                all.services_n > IDS_SHOWN_MAX ? ", ..." : "");
    }
    cli->failure = failure;
    cli->failure_cause = cause;
    return false;
}

enum kluis_status kl_cli_principal_rpc(struct kl_cli *cli, const struct kl_method *method,
                                       const void *request, char **who, void **out)
{
    enum kluis_status st = kl_cli_rpc(cli, method, request, NULL, 0, out);

    return kl_cli_find_service(cli, who, &st) ? kl_cli_rpc(cli, method, request, NULL, 0, out) : st;
}

/* ---------------------------------------------------------------- show, update, delete */

enum kluis_status kl_cli_principal_get(struct kl_cli *cli, const char *who,
                                       Kluis__V1__PrincipalGetResponse **out)
{
    Kluis__V1__PrincipalGetRequest message = KLUIS__V1__PRINCIPAL_GET_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.id = kl_cli_pb(who);
    st = kl_cli_principal_rpc(cli, KL_RPC(Principals, Get), &message, &message.id, &response);
    *out = response;
    return st;
}

int kl_cli_principal_show(struct kl_cli *cli)
{
    Kluis__V1__PrincipalGetResponse *r = NULL;
    enum kluis_status st = kl_cli_principal_get(cli, cli->args.text[KL_OPT_PRINCIPAL], &r);

    return show(cli, st, r, r == NULL ? NULL : r->principal);
}

static void add_principals(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__PrincipalListResponse *r = answer;

    for (size_t i = 0; i < r->n_principals; i++) {
        kl_cli_append(list, principal_json(cli, r->principals[i]));
    }
}

int kl_cli_principal_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"NAME", "name"},
        {"KIND", "kind"},
        {"ID", "id"},
        {"CLIENTID", "appId"},
        {"ENABLED", "accountEnabled"},
    };
    Kluis__V1__PrincipalListRequest message = KLUIS__V1__PRINCIPAL_LIST_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(Principals, List), &message,
        &message.page_token,      offsetof(Kluis__V1__PrincipalListResponse, next_page_token),
        add_principals,
    };

    return kl_cli_print_pages(cli, &pages, KL_CLI_COLUMNS(rows));
}

/* Replaces the saved login, which the change of the password has ended. */
static void log_in_again(struct kl_cli *cli, const char *name, const char *password)
{
    const struct kluis_credentials credentials = {.client_id = name, .password = password};
    struct kluis_login *login = NULL;

    if (kluis_login(cli->client, &credentials, 0, &login) != KLUIS_OK ||
        kl_cli_session_write(cli, login) != KL_CLI_OK) {
        kl_cli_fall_short(
            cli,
            "the password was changed, which ended your login; run kluis login with the new one");
    }
    kluis_login_free(login);
}

static int change_own_password(struct kl_cli *cli, const char *password)
{
    Kluis__V1__PrincipalChangePasswordRequest message =
        KLUIS__V1__PRINCIPAL_CHANGE_PASSWORD_REQUEST__INIT;
    const Kluis__V1__PrincipalChangePasswordResponse *r;
    const char *current = NULL;
    void *response = NULL;
    enum kluis_status st;
    int code;

    if (password == NULL || cli->args.given[KL_OPT_ENABLED]) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--current-password-file needs --password-file, and cannot be "
                               "combined with --enabled");
    }
    /* The new password has been read, so its option can now name the other file. */
    cli->args.text[KL_OPT_PASSWORD] = NULL;
    cli->args.text[KL_OPT_PASSWORD_FILE] = cli->args.text[KL_OPT_CURRENT_PASSWORD_FILE];
    code = kl_cli_password(cli, &current);
    if (code != KL_CLI_OK) {
        return code;
    }
    message.id = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL]);
    message.current_password = kl_cli_pb(current);
    message.password = kl_cli_pb(password);
    st = kl_cli_rpc(cli, KL_RPC(Principals, ChangePassword), &message, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    r = response;
    if (cli->settings.session != NULL) {
        log_in_again(cli, r->principal->name, password);
    }
    return show(cli, st, response, r->principal);
}

int kl_cli_principal_update(struct kl_cli *cli)
{
    Kluis__V1__PrincipalUpdateRequest message = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    const Kluis__V1__PrincipalUpdateResponse *r;
    const char *password = NULL;
    void *response = NULL;
    int code = kl_cli_password(cli, &password);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    if (cli->args.given[KL_OPT_CURRENT_PASSWORD_FILE]) {
        return change_own_password(cli, password);
    }
    if (password == NULL && !cli->args.given[KL_OPT_ENABLED]) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "nothing to change; give --enabled true, --enabled false or --password-file");
    }
    message.id = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL]);
    message.password = kl_cli_pb(password);
    message.set_disabled = cli->args.given[KL_OPT_ENABLED];
    message.disabled = cli->args.number[KL_OPT_ENABLED] == 0;
    st = kl_cli_principal_rpc(cli, KL_RPC(Principals, Update), &message, &message.id, &response);
    r = response;
    code = show(cli, st, response, r == NULL ? NULL : r->principal);
    if (st == KLUIS_FORBIDDEN && password != NULL) {
        kl_cli_warn(cli, "hint: to change your own password, add --current-password-file\n");
    }
    return code;
}

int kl_cli_principal_delete(struct kl_cli *cli)
{
    Kluis__V1__PrincipalDeleteRequest message = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.id = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL]);
    st = kl_cli_principal_rpc(cli, KL_RPC(Principals, Delete), &message, &message.id, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

/* ---------------------------------------------------------------- credentials */

enum { OUTDATED = -1, ATTEMPTS_MAX = 10 };

/* Normalises a claim name: "sub" is the default claim, and is stored as "". */
static const char *claim_of(const char *claim)
{
    return claim == NULL || strcmp(claim, "sub") == 0 ? "" : claim;
}

static bool is_same(const Kluis__V1__Federated *a, const Kluis__V1__Federated *b)
{
    return strcmp(a->issuer, b->issuer) == 0 && strcmp(a->value, b->value) == 0 &&
           strcmp(claim_of(a->claim), claim_of(b->claim)) == 0;
}

static Kluis__V1__Federated named_federated(const struct kl_cli *cli)
{
    Kluis__V1__Federated f = KLUIS__V1__FEDERATED__INIT;

    f.issuer = kl_cli_pb(cli->args.text[KL_OPT_ISSUER]);
    f.claim = kl_cli_pb(claim_of(cli->args.text[KL_OPT_CLAIM]));
    f.value = kl_cli_pb(cli->args.text[KL_OPT_SUBJECT]);
    return f;
}

/* Adds a federated credential, which lets a trusted issuer's token log in as the principal, or
 * removes one and keeps its tokens. The request replaces the principal's whole list, so it is
 * conditional: an outdated list would bring back a removed credential. With `may_repeat`, returns
 * OUTDATED after such a failure, and prints nothing. */
static int try_federated(struct kl_cli *cli, bool add, bool may_repeat)
{
    enum { FEDERATED_MAX = 64 }; /* more federated credentials than a principal can have */
    Kluis__V1__PrincipalUpdateRequest message = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__Federated one_more = named_federated(cli);
    Kluis__V1__Federated *list[FEDERATED_MAX + 1];
    Kluis__V1__PrincipalGetResponse *there = NULL;
    const Kluis__V1__PrincipalUpdateResponse *r;
    void *response = NULL;
    enum kluis_status st = kl_cli_principal_get(cli, cli->args.text[KL_OPT_PRINCIPAL], &there);

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    for (size_t i = 0; i < there->principal->n_federated && i < FEDERATED_MAX; i++) {
        Kluis__V1__Federated *f = there->principal->federated[i];

        if (!is_same(f, &one_more)) {
            list[message.n_federated++] = f;
        }
    }
    if (!add && message.n_federated == there->principal->n_federated) {
        kl_pb_wipe_free((ProtobufCMessage *)there, &kl_pb_allocator);
        return kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                               "NOT_FOUND: the principal has no such issuer and subject; run kluis "
                               "principal show to list its credentials");
    }
    if (add) {
        list[message.n_federated++] = &one_more;
    }
    message.id = there->principal->id;
    message.set_federated = true;
    message.federated = list;
    message.keep_tokens = !add;
    message.if_updated_ms = there->principal->updated_ms;
    st = kl_cli_rpc(cli, KL_RPC(Principals, Update), &message, NULL, 0, &response);
    kl_pb_wipe_free((ProtobufCMessage *)there, &kl_pb_allocator);
    if (st == KLUIS_CONDITION_FAILED && may_repeat) {
        return OUTDATED;
    }
    r = response;
    return show(cli, st, response, r == NULL ? NULL : r->principal);
}

static int change_federated(struct kl_cli *cli, bool add)
{
    int code = OUTDATED;

    for (unsigned attempt = 1; code == OUTDATED; attempt++) {
        code = try_federated(cli, add, attempt < ATTEMPTS_MAX);
    }
    return code;
}

/* Reads the --certificate file. Only the service's own certificate is sent, without the issuers and
 * the private key that the file may have too. */
static int read_certificate(struct kl_cli *cli, ProtobufCBinaryData *out)
{
    const char *path = cli->args.text[KL_OPT_CERTIFICATE];
    struct kl_buf der = KL_BUF(SIZE_MAX);
    char why[KL_LEAF_WHY_LEN];
    uint8_t *file = NULL;
    size_t n = 0;
    enum kl_status st;
    const int code = path == NULL
                         ? KL_CLI_OK
                         : kl_cli_read(cli, path, KL_KEY_FILE_MAX, "certificate", &file, &n);

    if (path == NULL || code != KL_CLI_OK) {
        return code;
    }
    st = kl_leaf_read(kl_bytes_of(file, n), &der, why);
    if (st == KL_INVALID_ARGUMENT) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s", path, why);
    }
    out->data =
        (uint8_t *)kl_cli_copy_text(cli, kl_cli_must(st == KL_OK ? der.ptr : NULL), der.len);
    out->len = der.len;
    kl_buf_wipe(&der);
    return KL_CLI_OK;
}

/* Sets *federated if the options describe a federated credential. Refuses an incomplete one, or one
 * combined with an option of another kind of credential. */
static int read_kind(struct kl_cli *cli, bool *federated)
{
    static const enum kl_cli_opt others[] = {KL_OPT_CERTIFICATE, KL_OPT_KEY_ID, KL_OPT_EXPIRES,
                                             KL_OPT_DISPLAY_NAME};
    const bool issuer = cli->args.given[KL_OPT_ISSUER];

    *federated = issuer || cli->args.given[KL_OPT_SUBJECT] || cli->args.given[KL_OPT_CLAIM];
    if (*federated && (!issuer || !cli->args.given[KL_OPT_SUBJECT])) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "a federated credential needs both --issuer and --subject");
    }
    for (size_t i = 0; *federated && i < sizeof others / sizeof others[0]; i++) {
        if (cli->args.given[others[i]]) {
            return kl_cli_complain(cli, KL_CLI_USAGE, "give either %s or --issuer, not both",
                                   kl_cli_options[others[i]].name);
        }
    }
    return KL_CLI_OK;
}

int kl_cli_credential_add(struct kl_cli *cli)
{
    Kluis__V1__PrincipalAddCredentialRequest message =
        KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;
    const Kluis__V1__PrincipalAddCredentialResponse *r;
    void *response = NULL;
    bool federated = false;
    int code = read_kind(cli, &federated);
    enum kluis_status st;

    if (code != KL_CLI_OK || federated) {
        return code == KL_CLI_OK ? change_federated(cli, true) : code;
    }
    code = read_certificate(cli, &message.certificate);
    if (code != KL_CLI_OK) {
        return code;
    }
    message.id = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL]);
    message.name = kl_cli_pb(cli->args.text[KL_OPT_DISPLAY_NAME]);
    message.expires_ms = cli->args.number[KL_OPT_EXPIRES] * 1000;
    st = kl_cli_principal_rpc(cli, KL_RPC(Principals, AddCredential), &message, &message.id,
                              &response);
    r = response;
    return st == KLUIS_OK ? show_secret(cli, response, r->principal, r->secret, NULL)
                          : kl_cli_failed(cli, st);
}

static int revoke_credential(struct kl_cli *cli, bool federated)
{
    Kluis__V1__PrincipalRevokeCredentialRequest message =
        KLUIS__V1__PRINCIPAL_REVOKE_CREDENTIAL_REQUEST__INIT;
    Kluis__V1__Federated named = named_federated(cli);
    const Kluis__V1__PrincipalRevokeCredentialResponse *r;
    void *response = NULL;
    enum kluis_status st;

    message.id = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL]);
    message.credential_id = kl_cli_pb(cli->args.text[KL_OPT_KEY_ID]);
    message.federated = federated ? &named : NULL;
    st = kl_cli_principal_rpc(cli, KL_RPC(Principals, RevokeCredential), &message, &message.id,
                              &response);
    r = response;
    return show(cli, st, response, r == NULL ? NULL : r->principal);
}

int kl_cli_credential_remove(struct kl_cli *cli)
{
    Kluis__V1__PrincipalRemoveCredentialRequest message =
        KLUIS__V1__PRINCIPAL_REMOVE_CREDENTIAL_REQUEST__INIT;
    const Kluis__V1__PrincipalRemoveCredentialResponse *r;
    void *response = NULL;
    bool federated = false;
    int code = read_kind(cli, &federated);
    enum kluis_status st;

    if (code != KL_CLI_OK) {
        return code;
    }
    if (!federated && !cli->args.given[KL_OPT_KEY_ID]) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "no credential is named; give --key-id (see kluis principal show), "
                               "or --issuer and --subject");
    }
    if (cli->args.given[KL_OPT_KEEP_TOKENS] && cli->args.given[KL_OPT_REVOKE_TOKENS]) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give either --keep-tokens or --revoke-tokens, not both");
    }
    if (!cli->args.given[KL_OPT_KEEP_TOKENS]) {
        return revoke_credential(cli, federated);
    }
    if (federated) {
        return change_federated(cli, false);
    }
    message.id = kl_cli_pb(cli->args.text[KL_OPT_PRINCIPAL]);
    message.credential_id = kl_cli_pb(cli->args.text[KL_OPT_KEY_ID]);
    message.keep_tokens = true;
    st = kl_cli_principal_rpc(cli, KL_RPC(Principals, RemoveCredential), &message, &message.id,
                              &response);
    r = response;
    return show(cli, st, response, r == NULL ? NULL : r->principal);
}
