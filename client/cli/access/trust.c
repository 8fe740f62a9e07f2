/* Implements the `kluis trust` and `kluis subscription` commands. */
#include "client/cli/commands.h"
#include "client/cli/objects/policy_json.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <stddef.h>
#include <stdio.h>
#include <string.h>

/* ---------------------------------------------------------------- trusted issuers */

static json_t *issuer_json(const Kluis__V1__TrustedIssuer *i)
{
    json_t *jwks = json_loads(i->jwks, 0, NULL);
    json_t *hosts = kl_cli_must(json_array());
    json_t *out = kl_cli_must(
        json_pack("{s:o,s:o,s:o,s:o,s:o}", "name", kl_cli_text(i->name), "issuer",
                  kl_cli_text(i->issuer), "audience", kl_cli_text(i->audience), "jwks",
                  jwks == NULL ? json_null() : jwks, "updated", kl_cli_date(i->updated_ms / 1000)));

    for (size_t k = 0; k < i->n_allowed_hosts; k++) {
        kl_cli_append(hosts, kl_cli_text(i->allowed_hosts[k]));
    }
    kl_cli_put(out, "keys",
               kl_cli_text(i->jwks_uri[0] == '\0'        ? "fixed"
                           : i->refresh_error[0] == '\0' ? "fetched"
                                                         : "stale"));
    kl_cli_put(out, "refreshed", kl_cli_date(i->refreshed_ms / 1000));
    kl_cli_put(out, "refreshError", kl_cli_text(i->refresh_error));
    kl_cli_put(out, "jwksUrl", kl_cli_text(i->jwks_url));
    kl_cli_put(out, "jwksUri", kl_cli_text(i->jwks_uri));
    kl_cli_put(out, "ca", kl_cli_text(i->ca));
    kl_cli_put(out, "allowedHosts", hosts);
    kl_cli_put(out, "groupsClaim", kl_cli_text(i->groups_claim));
    if (i->controls_addresses) {
        kl_cli_put(out, "controlsAddresses", json_true());
    }
    kl_cli_put(out, "clientId", kl_cli_text(i->client_id));
    kl_cli_put(out, "hasClientSecret", json_boolean(i->has_client_secret));
    kl_cli_put(out, "scopes", kl_cli_text(i->scopes));
    kl_cli_put(out, "userClaim", kl_cli_text(i->user_claim));
    kl_cli_put(out, "authorizationEndpoint", kl_cli_text(i->authorization_endpoint));
    kl_cli_put(out, "tokenEndpoint", kl_cli_text(i->token_endpoint));
    return out;
}

static void add_issuers(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__TrustListResponse *r = answer;

    for (size_t i = 0; i < r->n_issuers; i++) {
        if (r->issuers[i]->refresh_error[0] != '\0') {
            kl_cli_warn(cli,
                        "the issuer %s keeps its last keys, because their refresh failed: %s\n",
                        r->issuers[i]->name, r->issuers[i]->refresh_error);
        }
        kl_cli_append(list, issuer_json(r->issuers[i]));
    }
}

int kl_cli_trust_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {{"NAME", "name"},
                                                {"ISSUER", "issuer"},
                                                {"AUDIENCE", "audience"},
                                                {"UPDATED", "updated"},
                                                {"KEYS", "keys"}};
    Kluis__V1__TrustListRequest message = KLUIS__V1__TRUST_LIST_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(Trust, List), &message,
        &message.page_token, offsetof(Kluis__V1__TrustListResponse, next_page_token),
        add_issuers,
    };

    return kl_cli_print_pages(cli, &pages, KL_CLI_COLUMNS(rows));
}

/* Reads the text file that an option names, or leaves *out alone if the option is not given. `what`
 * names the content in messages. */
static int read_text(struct kl_cli *cli, enum kl_cli_opt option, const char *what, char **out)
{
    const char *path = cli->args.text[option];
    const char *decoded;
    struct kl_bytes text;
    uint8_t *bytes = NULL;
    size_t n = 0;
    int code = path == NULL ? KL_CLI_OK : kl_cli_read(cli, path, KL_KEY_FILE_MAX, what, &bytes, &n);

    if (path == NULL || code != KL_CLI_OK) {
        return code;
    }
    decoded = kl_cli_text_of(cli, kl_bytes_of(bytes, n));
    text = kl_bytes_str(decoded == NULL ? "" : decoded);
    if (decoded == NULL || !kl_cli_utf8(text.ptr, text.len)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s is not UTF-8 text; it must hold the %s",
                               path, what);
    }
    while (text.len != 0 && text.ptr[text.len - 1] == '\n') {
        text.len--;
    }
    /* An empty field would select discovery, the system's CAs or a public client. */
    if (text.len == 0) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s is empty; it must hold the %s", path,
                               what);
    }
    *out = kl_cli_pb(kl_cli_copy_text(cli, (const char *)text.ptr, text.len));
    return KL_CLI_OK;
}

static char *joined_scopes(struct kl_cli *cli)
{
    const struct kl_cli_words of = cli->args.words_of[KL_OPT_SSO_SCOPES];
    size_t size = 1;
    size_t at = 0;
    char *text;

    for (size_t i = 0; i < of.n; i++) {
        size += strlen(cli->args.words[of.at + i]) + 1;
    }
    text = kl_cli_alloc(cli, size);
    text[0] = '\0';
    for (size_t i = 0; i < of.n; i++) {
        at += (size_t)snprintf(text + at, size - at, "%s%s", i == 0 ? "" : " ",
                               cli->args.words[of.at + i]);
    }
    return text;
}

static int read_issuer(struct kl_cli *cli, Kluis__V1__TrustedIssuer *issuer)
{
    const struct kl_cli_words hosts = cli->args.words_of[KL_OPT_ALLOWED_HOSTS];
    int code;

    if (!cli->args.given[KL_OPT_AUDIENCE] && !cli->args.given[KL_OPT_SSO_CLIENT_ID]) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "give --audience for the issuer's tokens, --client-id for single sign-on, or both");
    }
    issuer->name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    issuer->issuer = kl_cli_pb(cli->args.text[KL_OPT_ISSUER]);
    issuer->audience = kl_cli_pb(cli->args.text[KL_OPT_AUDIENCE]);
    issuer->jwks_url = kl_cli_pb(cli->args.text[KL_OPT_JWKS_URL]);
    issuer->groups_claim = kl_cli_pb(cli->args.text[KL_OPT_GROUPS_CLAIM]);
    issuer->controls_addresses = cli->args.given[KL_OPT_CONTROLS_ADDRESSES];
    issuer->client_id = kl_cli_pb(cli->args.text[KL_OPT_SSO_CLIENT_ID]);
    issuer->user_claim = kl_cli_pb(cli->args.text[KL_OPT_USER_CLAIM]);
    issuer->scopes = joined_scopes(cli);
    issuer->allowed_hosts = kl_cli_alloc(cli, (hosts.n + 1) * sizeof *issuer->allowed_hosts);
    issuer->n_allowed_hosts = hosts.n;
    for (size_t i = 0; i < hosts.n; i++) {
        issuer->allowed_hosts[i] = kl_cli_pb(cli->args.words[hosts.at + i]);
    }
    code = read_text(cli, KL_OPT_JWKS, "JSON Web Key Set", &issuer->jwks);
    code =
        code == KL_CLI_OK ? read_text(cli, KL_OPT_ISSUER_CA, "CA certificates", &issuer->ca) : code;
    return code == KL_CLI_OK
               ? read_text(cli, KL_OPT_SSO_SECRET_FILE, "client secret", &issuer->client_secret)
               : code;
}

int kl_cli_trust_set(struct kl_cli *cli)
{
    static const struct kl_cli_column one[] = {{"Name", "name"},
                                               {"Issuer", "issuer"},
                                               {"Audience", "audience"},
                                               {"Updated", "updated"},
                                               {"Keys", "keys"}};
    Kluis__V1__TrustSetRequest message = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;
    const Kluis__V1__TrustedIssuer *stored;
    void *response = NULL;
    json_t *out;
    enum kluis_status st;
    const int code = read_issuer(cli, &issuer);

    if (code != KL_CLI_OK) {
        return code;
    }
    message.issuer = &issuer;
    message.replace_keys = cli->args.given[KL_OPT_REPLACE_KEYS];
    st = kl_cli_rpc(cli, KL_RPC(Trust, Set), &message, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    kl_cli_warn_ignored(cli, KL_KEY_FILE_JWKS, kl_bytes_str(issuer.jwks));
    stored = ((Kluis__V1__TrustSetResponse *)response)->issuer;
    if (issuer.controls_addresses && !stored->controls_addresses) {
        kl_cli_fall_short(cli,
                          "--controls-addresses was not stored, because the cluster runs release "
                          "0.19; upgrade it and repeat this command");
    }
    out = issuer_json(stored);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}

int kl_cli_trust_delete(struct kl_cli *cli)
{
    Kluis__V1__TrustDeleteRequest message = KLUIS__V1__TRUST_DELETE_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    message.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    st = kl_cli_rpc(cli, KL_RPC(Trust, Delete), &message, NULL, 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

/* ---------------------------------------------------------------- subscriptions */

static json_t *subscription_json(const Kluis__V1__Subscription *s)
{
    return kl_cli_must(json_pack("{s:o,s:o,s:b,s:o}", "id", kl_cli_text(s->id), "name",
                                 kl_cli_text(s->name), "notDeletable", s->not_deletable, "created",
                                 kl_cli_date(s->created_ms / 1000)));
}

static void add_subscriptions(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__SubscriptionListResponse *r = answer;

    (void)cli;
    for (size_t i = 0; i < r->n_subscriptions; i++) {
        kl_cli_append(list, subscription_json(r->subscriptions[i]));
    }
}

int kl_cli_subscription_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"ID", "id"}, {"NAME", "name"}, {"NOTDELETABLE", "notDeletable"}, {"CREATED", "created"}};
    Kluis__V1__SubscriptionListRequest message = KLUIS__V1__SUBSCRIPTION_LIST_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(Subscriptions, List), &message,
        &message.page_token,         offsetof(Kluis__V1__SubscriptionListResponse, next_page_token),
        add_subscriptions,
    };

    return kl_cli_print_pages(cli, &pages, KL_CLI_COLUMNS(rows));
}

int kl_cli_subscription_set(struct kl_cli *cli)
{
    static const struct kl_cli_column one[] = {
        {"Id", "id"}, {"Name", "name"}, {"NotDeletable", "notDeletable"}, {"Created", "created"}};
    Kluis__V1__SubscriptionSetRequest message = KLUIS__V1__SUBSCRIPTION_SET_REQUEST__INIT;
    void *response = NULL;
    json_t *out;
    enum kluis_status st;

    message.id = kl_cli_pb(cli->args.text[KL_OPT_SUBSCRIPTION]);
    message.name = kl_cli_pb(cli->args.text[KL_OPT_NAME]);
    message.set_not_deletable = cli->args.given[KL_OPT_NOT_DELETABLE];
    message.not_deletable = cli->args.number[KL_OPT_NOT_DELETABLE] != 0;
    st = kl_cli_rpc(cli, KL_RPC(Subscriptions, Set), &message, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = subscription_json(((Kluis__V1__SubscriptionSetResponse *)response)->subscription);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}
