/*
 * Serves OpenID Connect discovery and the OAuth 2.0 token endpoint. Both exist under Microsoft
 * Entra's paths (/TENANT/oauth2/v2.0/token) and under ADFS's (/adfs/oauth2/token), which older
 * clients trust without validating the host with Microsoft.
 */
#include "server/gateway/gate_impl.h"
#include "server/gateway/login/forms.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "server/auth/jwt.h"
#include "server/identity/login.h"

#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/evp.h>
#include <openssl/x509.h>

#include <inttypes.h>
#include <stdio.h>
#include <strings.h>

/* ---- discovery ---- */

static bool is_adfs(const struct kl_exchange *x)
{
    return strcasecmp(x->args[0], "adfs") == 0;
}

/* Returns the issuer URL of tokens for this request. Aliases such as "common" also get the issuer
 * with the real tenant id. */
static const char *issuer_of(struct kl_exchange *x, const struct kl_cluster_ids *ids)
{
    const char *login = kl_gate_url(x, KL_FRONT_LOGIN);

    return is_adfs(x) ? kl_gate_text(x, "%s/adfs", login)
                      : kl_gate_text(x, "%s/%s/v2.0", login, ids->tenant);
}

static void discover(struct kl_exchange *x)
{
    const char *base = kl_gate_text(x, "%s/%s", kl_gate_url(x, KL_FRONT_LOGIN), x->args[0]);
    const char *oauth = kl_gate_text(x, "%s/oauth2%s", base, is_adfs(x) ? "" : "/v2.0");
    struct kl_cluster_ids ids;
    json_t *body;

    if (!kl_login_tenant(x, &ids)) {
        return;
    }
    body = json_pack("{s:s, s:s, s:s, s:s, s:s}", "issuer", issuer_of(x, &ids), "token_endpoint",
                     kl_gate_text(x, "%s/token", oauth), "authorization_endpoint",
                     kl_gate_text(x, "%s/authorize", oauth), "device_authorization_endpoint",
                     kl_gate_text(x, "%s/devicecode", oauth), "jwks_uri",
                     kl_gate_text(x, "%s/discovery%s/keys", base, is_adfs(x) ? "" : "/v2.0"));
    (void)json_object_update_new(
        body,
        json_pack(
            "{s:[s], s:[s, s], s:[s, s, s], s:[s], s:[s], s:[s], s:[s, s, s], s:[s, s, s, s, s, s, "
            "s, s, s, s]}",
            "response_types_supported", "code", "response_modes_supported", "query", "form_post",
            "scopes_supported", "openid", "profile", "offline_access", "subject_types_supported",
            "public", "code_challenge_methods_supported", "S256",
            "id_token_signing_alg_values_supported", "RS256",
            "token_endpoint_auth_methods_supported", "client_secret_post", "private_key_jwt",
            "client_secret_basic", "claims_supported", "sub", "iss", "aud", "exp", "iat", "nonce",
            "tid", "oid", "name", "preferred_username"));
    kl_gate_answer(x, 200, "", body);
}

/* Serves instance discovery, with which clients check that they may trust the login host and learn
 * its aliases. */
static void discover_instance(struct kl_exchange *x)
{
    const char *login = kl_gate_url(x, KL_FRONT_LOGIN);
    const char *host = kl_gate_host(x, KL_FRONT_LOGIN);
    const char *asked = kl_gate_query(x, "authorization_endpoint");
    struct kl_cluster_ids ids;
    json_t *aliases;

    if (!kl_login_tenant(x, &ids)) {
        return;
    }
    /* Clients ask Microsoft's host about any other authority, and trust the one that it confirms. */
    if (x->host.is_alias && asked[0] != '\0' && !kl_is_login_address(&x->o->node->hosts, asked)) {
        kl_login_refuse(x, 400, "invalid_instance", 50049,
                        "The authorization endpoint is not on a login host of this cluster.");
        return;
    }
    aliases = json_pack("[s]", host);
    if (x->port[0] != '\0') {
        (void)json_array_append_new(aliases, json_string(x->host.name));
    }
    kl_gate_answer(
        x, 200, "",
        json_pack("{s:s, s:s, s:[{s:s, s:s, s:o}]}", "tenant_discovery_endpoint",
                  kl_gate_text(x, "%s/%s/v2.0/.well-known/openid-configuration", login, ids.tenant),
                  "api-version", "1.1", "metadata", "preferred_network", host, "preferred_cache",
                  host, "aliases", aliases));
}

/* Serves user realm discovery. Every user is reported as "Managed" (the password is checked here),
 * so the response does not reveal whether the user exists. */
static void discover_user(struct kl_exchange *x)
{
    kl_gate_answer(x, 200, "",
                   json_pack("{s:s, s:s, s:s, s:s, s:s}", "ver", "1.0", "account_type", "Managed",
                             "domain_name", kl_gate_domain(x), "cloud_instance_name",
                             kl_gate_domain(x), "cloud_audience_urn",
                             "urn:federation:MicrosoftOnline"));
}

/* Serves WebFinger (RFC 7033), with which .NET checks that it may trust an ADFS authority. It
 * compares the link with the URL of the login host, which never has a port. */
static void discover_realm(struct kl_exchange *x)
{
    const char *resource = kl_gate_query(x, "resource");
    const char *own = kl_gate_text(x, "https://%s", x->host.name);

    if (resource[0] == '\0') {
        kl_login_refuse(x, 400, "invalid_request", 900144,
                        "The query must contain the parameter resource.");
    } else if (strcasecmp(resource, own) != 0) {
        kl_login_refuse(x, 404, "invalid_resource", 0, "The only known resource is %s.", own);
    } else {
        kl_gate_answer(x, 200, "",
                       json_pack("{s:s, s:[{s:s, s:s}]}", "subject", own, "links", "rel",
                                 "http://schemas.microsoft.com/rel/trusted-realm", "href", own));
    }
}

/* ---- keys ---- */

static const char *number_text(struct kl_exchange *x, const EVP_PKEY *key, const char *name)
{
    BIGNUM *number = NULL;
    uint8_t bytes[1024]; /* Large enough for the modulus of an 8192-bit RSA key. */
    char *text = NULL;
    int n = 0;

    if (key != NULL && EVP_PKEY_get_bn_param(key, name, &number) == 1 &&
        BN_num_bytes(number) <= (int)sizeof bytes) {
        n = BN_bn2bin(number, bytes);
        text = kl_arena_alloc(&x->arena, kl_base64url_len((size_t)n) + 1);
    }
    if (text != NULL) {
        kl_base64url_encode(kl_bytes_of(bytes, (size_t)n), text);
    }
    BN_free(number);
    return text == NULL ? "" : text;
}

static void answer_keys(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                        const ProtobufCMessage *response)
{
    const Kluis__V1__KeysResponse *r = (const void *)response;
    json_t *keys;

    if (status != KL_OK) {
        kl_login_failed(x, status, reply);
        return;
    }
    keys = json_array();
    for (size_t i = 0; i < r->n_keys; i++) {
        const unsigned char *der = r->keys[i]->public_key.data;
        EVP_PKEY *key = d2i_PUBKEY(NULL, &der, (long)r->keys[i]->public_key.len);

        (void)json_array_append_new(keys,
                                    json_pack("{s:s, s:s, s:s, s:s, s:s, s:s}", "kty", "RSA", "use",
                                              "sig", "alg", "RS256", "kid", r->keys[i]->kid, "n",
                                              number_text(x, key, OSSL_PKEY_PARAM_RSA_N), "e",
                                              number_text(x, key, OSSL_PKEY_PARAM_RSA_E)));
        EVP_PKEY_free(key);
    }
    kl_gate_answer(x, 200, "", json_pack("{s:o}", "keys", keys));
}

static void keys(struct kl_exchange *x)
{
    const Kluis__V1__KeysRequest r = KLUIS__V1__KEYS_REQUEST__INIT;
    struct kl_cluster_ids ids;

    if (kl_login_tenant(x, &ids)) {
        kl_gate_ask(x, KL_RPC(Identity, Keys), &r.base, answer_keys);
    }
}

/* ---- tokens ---- */

/* Returns the token audience for a scope: "https://vault.DOMAIN:8443/.default openid" gives
 * "https://vault.DOMAIN", and so does an alias. Returns NULL if the scope names none of the
 * gateway's APIs. */
static const char *audience_of(struct kl_exchange *x, const char *scope)
{
    const struct kl_host_names *names = &x->o->node->hosts;
    const char *url = strcasestr(scope, "https://");
    char audience[KL_AUDIENCE_MAX];
    struct kl_host host;

    if (url == NULL || kl_host_find_url(names, url, &host) == NULL ||
        host.front == KL_FRONT_LOGIN) {
        return NULL;
    }
    kl_host_audience(names, host.front, audience);
    return kl_gate_text(x, "%s", audience);
}

static const char *scope_of(const struct kl_form *form)
{
    const char *scope = kl_form_get(form, "scope");

    return scope[0] == '\0' ? kl_form_get(form, "resource") : scope;
}

static char *text(const char *s)
{
    /* protobuf-c fields are not const, but serialising only reads them. */
    return (char *)(uintptr_t)s;
}

/* An OAuth grant type: how to read its credentials from the form, and the error to send if they are
 * rejected. */
struct grant {
    const char *name;
    void (*fill)(const struct kl_form *form, Kluis__V1__TokenRequest *r);
    const char *error;
    unsigned status, number;
    bool person;
    const char *said;
};

/* State of a token request while its RPC call is in progress. */
struct asked {
    bool no_audience; /* The scope names none of the gateway's hosts. */
    const struct grant *grant;
    const char *scope;
    const char *resource; /* The parameter that replaces the scope in version 1, or "". */
    bool client_info;
    bool is_signed; /* The client authenticates with a signed assertion instead of a secret. */
};

/* Reads client credentials from the form. An assertion whose issuer is the client itself is the
 * client's own; any other is a federated token from an external identity provider. */
static void fill_client(const struct kl_form *form, Kluis__V1__TokenRequest *r)
{
    const char *assertion = kl_form_get(form, "client_assertion");
    char issuer[512] = "";

    r->client_id = text(kl_form_get(form, "client_id"));
    r->secret = text(kl_form_get(form, "client_secret"));
    /* Only an external token grows beyond the limit, and its refusal must not count as a guess. */
    if (strlen(assertion) <= KL_FOREIGN_TOKEN_MAX &&
        (kl_jwt_peek(kl_bytes_str(assertion), "iss", issuer, sizeof issuer) != KL_OK ||
         strcasecmp(issuer, r->client_id) == 0)) {
        r->assertion = text(assertion);
    } else {
        r->foreign = text(assertion);
    }
}

static void fill_password(const struct kl_form *form, Kluis__V1__TokenRequest *r)
{
    r->client_id = text(kl_form_get(form, "username"));
    r->password = text(kl_form_get(form, "password"));
}

static void fill_refresh(const struct kl_form *form, Kluis__V1__TokenRequest *r)
{
    r->refresh_token = text(kl_form_get(form, "refresh_token"));
}

static void fill_code(const struct kl_form *form, Kluis__V1__TokenRequest *r)
{
    r->code = text(kl_form_get(form, "code"));
    r->redirect = text(kl_form_get(form, "redirect_uri"));
    r->verifier = text(kl_form_get(form, "code_verifier"));
}

static void fill_device(const struct kl_form *form, Kluis__V1__TokenRequest *r)
{
    r->device_code = text(kl_form_get(form, "device_code"));
}

/* The supported grant types. JavaScript clients send the short name "device_code" for the device
 * code grant. */
static const struct grant grants[] = {
    {"client_credentials", fill_client, "invalid_client", 401, 7000215, false,
     "Invalid client secret provided"},
    {"password", fill_password, "invalid_grant", 400, 50126, true,
     "Error validating credentials due to invalid username or password"},
    {"refresh_token", fill_refresh, "invalid_grant", 400, 70008, true,
     "The refresh token is not valid or has expired"},
    {"authorization_code", fill_code, "invalid_grant", 400, 70008, true,
     "The authorization code is not valid or has expired"},
    {"urn:ietf:params:oauth:grant-type:device_code", fill_device, "invalid_grant", 400, 70008, true,
     "The device code is not valid or has expired"},
    {"device_code", fill_device, "invalid_grant", 400, 70008, true,
     "The device code is not valid or has expired"},
};

static void token_failed(struct kl_exchange *x, enum kl_status status,
                         const Kluis__V1__Reply *reply)
{
    const struct asked *asked = x->state;
    const struct grant *g = asked->grant;

    if (status == KL_UNAUTHENTICATED && asked->is_signed) {
        kl_login_refuse(x, 401, "invalid_client", 700027, "The client assertion is not valid: %s.",
                        kl_gate_explanation(reply));
    } else if (status == KL_UNAUTHENTICATED) {
        kl_login_refuse(x, g->status, g->error, g->number, "%s: %s.", g->said,
                        kl_gate_explanation(reply));
    } else {
        kl_login_failed(x, status, reply);
    }
}

/* Returns the client_info value, which holds the user's and the tenant's id. Clients use it as the
 * key of their token cache. */
static const char *client_info(struct kl_exchange *x, const Kluis__V1__TokenResponse *r)
{
    const char *json =
        kl_gate_text(x, "{\"uid\":\"%s\",\"utid\":\"%s\"}", r->principal_id, r->tenant);
    char *out = kl_arena_alloc(&x->arena, kl_base64url_len(strlen(json)) + 1);

    if (out == NULL) {
        return "";
    }
    kl_base64url_encode(kl_bytes_str(json), out);
    return out;
}

static void refuse_scope(struct kl_exchange *x)
{
    const struct kl_host_names *names = &x->o->node->hosts;
    const struct kl_host vault = kl_host_of(names, KL_FRONT_VAULT, x->host.is_alias);
    const struct kl_host management = kl_host_of(names, KL_FRONT_MANAGEMENT, x->host.is_alias);
    const struct kl_host graph = kl_host_of(names, KL_FRONT_GRAPH, x->host.is_alias);

    kl_login_refuse(x, 400, "invalid_scope", 500011,
                    "The scope must be https://%s/.default, https://%s/.default or "
                    "https://%s/.default.",
                    vault.name, management.name, graph.name);
}

/* Adds the members that only the token endpoint of version 1 has. Its times are strings. */
static void add_version_1(struct kl_exchange *x, const Kluis__V1__TokenResponse *r, uint64_t now_ms,
                          json_t *body)
{
    const struct asked *asked = x->state;
    const uint64_t expires_ms =
        r->calendar_expires_ms != 0 ? r->calendar_expires_ms : r->expires_ms;

    now_ms += expires_ms - r->expires_ms;
    (void)json_object_set_new(body, "not_before", json_sprintf("%" PRIu64, now_ms / 1000));
    (void)json_object_set_new(body, "expires_on", json_sprintf("%" PRIu64, expires_ms / 1000));
    if (asked->resource[0] != '\0') {
        (void)json_object_set_new(body, "resource", json_string(asked->resource));
    }
}

static void issued(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                   const ProtobufCMessage *response)
{
    const Kluis__V1__TokenResponse *r = (const void *)response;
    const uint64_t now_ms = x->o->agreed->wall_ms(x->o->agreed->ctx);
    const struct asked *asked = x->state;
    json_int_t left_s;
    json_t *body;

    if (status != KL_OK) {
        token_failed(x, status, reply);
        return;
    }
    if (r->device[0] == '\0') { /* A token was issued, so the connection counts as authenticated. */
        kl_http_known(x->http);
    }
    if (asked->no_audience) {
        refuse_scope(x);
        return;
    }
    if (strcmp(r->device, "pending") == 0) {
        kl_login_refuse(x, 400, "authorization_pending", 70016,
                        "The user has not approved this device code yet. Continue polling.");
        return;
    }
    if (r->device[0] != '\0') {
        kl_login_refuse(x, 400, "expired_token", 70019,
                        "The device code has expired or was already used. Start the login again.");
        return;
    }
    left_s = r->expires_ms > now_ms ? (json_int_t)((r->expires_ms - now_ms) / 1000) : 0;
    body =
        json_pack("{s:s, s:s, s:I, s:I, s:s}", "token_type", "Bearer", "scope", asked->scope,
                  "expires_in", left_s, "ext_expires_in", left_s, "access_token", r->access_token);
    if (strstr(x->route->path, "/v2.0/") == NULL) {
        add_version_1(x, r, now_ms, body);
    }
    if (r->id_token[0] != '\0') {
        (void)json_object_set_new(body, "id_token", json_string(r->id_token));
        (void)json_object_set_new(body, "refresh_token", json_string(r->refresh_token));
    }
    if (r->id_token[0] != '\0' && asked->client_info) {
        (void)json_object_set_new(body, "client_info", json_string(client_info(x, r)));
    }
    kl_gate_answer(x, 200, "", body);
}

static const struct grant *grant_of(struct kl_exchange *x, const struct kl_form *form)
{
    const char *name = kl_form_get(form, "grant_type");

    for (size_t i = 0; i < sizeof grants / sizeof grants[0]; i++) {
        if (strcmp(grants[i].name, name) == 0) {
            return &grants[i];
        }
    }
    kl_login_refuse(x, 400, "unsupported_grant_type", 70003,
                    "The grant type must be client_credentials, password, refresh_token, "
                    "authorization_code or urn:ietf:params:oauth:grant-type:device_code.");
    return NULL;
}

/* Returns the token audience for the scope. A user whose scope names no resource gets a Graph
 * token. For a service with an unknown scope, returns "", so that the error is reported only after
 * its secret was verified, as in Azure. For a user with an unknown scope, answers the request and
 * returns NULL. */
static const char *wanted(struct kl_exchange *x, const struct grant *grant, const char *scope)
{
    const char *audience = audience_of(x, scope);

    if (audience == NULL && grant->person && strstr(scope, "://") == NULL) {
        return kl_gate_text(x, "https://graph.%s", kl_gate_domain(x));
    }
    if (audience == NULL && !grant->person) {
        return "";
    }
    if (audience == NULL) {
        refuse_scope(x);
    }
    return audience;
}

/* Returns true if the token request has any credential. Otherwise answers with an error and returns
 * false. */
static bool has_proof(struct kl_exchange *x, const struct grant *grant,
                      const Kluis__V1__TokenRequest *r)
{
    const char *const proofs[] = {r->secret,        r->password, r->assertion,  r->foreign,
                                  r->refresh_token, r->code,     r->device_code};

    for (size_t i = 0; i < sizeof proofs / sizeof proofs[0]; i++) {
        if (proofs[i][0] != '\0') {
            return true;
        }
    }
    if (grant->person) {
        kl_login_refuse(x, 400, "invalid_request", 900144,
                        "The request body must contain the credential for the grant type %s.",
                        grant->name);
    } else {
        kl_login_refuse(x, 401, "invalid_client", 7000218,
                        "The request body must contain the following parameter: "
                        "'client_assertion' or 'client_secret'.");
    }
    return false;
}

static void token(struct kl_exchange *x)
{
    Kluis__V1__TokenRequest r = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct asked *asked = kl_arena_alloc(&x->arena, sizeof *asked);
    const struct grant *grant;
    struct kl_cluster_ids ids;
    struct kl_form form;

    if (asked == NULL) {
        kl_login_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    if (!kl_login_tenant(x, &ids) || !kl_form_read(x, &form)) {
        return;
    }
    grant = grant_of(x, &form);
    if (grant == NULL) {
        return;
    }
    /* Applications that sign users in have no secret, so the Basic header can only supply their
     * client id. */
    if ((!grant->person || kl_form_get(&form, "client_id")[0] == '\0') &&
        !kl_form_add_basic(x, &form)) {
        return;
    }
    x->state = asked;
    asked->grant = grant;
    asked->scope = scope_of(&form);
    asked->resource = kl_form_get(&form, "resource");
    asked->client_info = strcmp(kl_form_get(&form, "client_info"), "1") == 0;
    grant->fill(&form, &r);
    asked->is_signed = !grant->person && r.secret[0] == '\0';
    if (grant->person) {
        r.app = text(kl_form_get(&form, "client_id"));
        r.issuer = text(issuer_of(x, &ids));
    }
    if ((grant->person && !kl_login_app(x, r.app)) || !has_proof(x, grant, &r)) {
        return;
    }
    r.audience = text(wanted(x, grant, asked->scope));
    if (r.audience != NULL) {
        asked->no_audience = r.audience[0] == '\0';
        r.audience_is_default = r.device_code[0] != '\0' && audience_of(x, asked->scope) == NULL;
        kl_gate_ask(x,
                    r.password[0] == '\0' ? KL_RPC(Identity, Token) : KL_RPC(Identity, UserToken),
                    &r.base, issued);
    }
}

/* ---- the device code flow ---- */

static void device_begun(struct kl_exchange *x, enum kl_status status,
                         const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__DeviceCodeResponse *r = (const void *)response;
    const uint64_t now_ms = x->o->agreed->wall_ms(x->o->agreed->ctx);
    const char *page = kl_gate_text(x, "%s/device", kl_gate_url(x, KL_FRONT_LOGIN));

    if (status != KL_OK) {
        kl_login_failed(x, status, reply);
        return;
    }
    kl_gate_answer(
        x, 200, "",
        json_pack("{s:s, s:s, s:s, s:I, s:i, s:s}", "device_code", r->device_code, "user_code",
                  r->user_code, "verification_uri", page, "expires_in",
                  r->expires_ms > now_ms ? (json_int_t)((r->expires_ms - now_ms) / 1000) : 0,
                  "interval", 5, "message",
                  kl_gate_text(x,
                               "To sign in, use a web browser to open the page %s and enter the "
                               "code %s to authenticate.",
                               page, r->user_code)));
}

static void begin_device(struct kl_exchange *x)
{
    Kluis__V1__DeviceCodeRequest r = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    const char *audience;
    struct kl_cluster_ids ids;
    struct kl_form form;

    if (!kl_login_tenant(x, &ids) || !kl_form_read(x, &form) ||
        !kl_login_app(x, kl_form_get(&form, "client_id"))) {
        return;
    }
    r.app = text(kl_form_get(&form, "client_id"));
    /* A client that follows RFC 8628 names its scope only here, and not when it polls. */
    audience = audience_of(x, scope_of(&form));
    r.audience = text(audience == NULL ? "" : audience);
    kl_gate_ask(x, KL_RPC(Identity, DeviceCode), &r.base, device_begun);
}

#define OPEN(Method, Path, Serve)                                                                  \
    {                                                                                              \
        .method = (Method), .path = (Path), .serve = (Serve), .open = true                         \
    }

/* The login routes. Most exist twice: with "v2.0" for Entra clients and without it for ADFS
 * clients. */
const struct kl_gate_route kl_login_routes[] = {
    OPEN("POST", "/{tenant}/oauth2/v2.0/token", token),
    OPEN("POST", "/{tenant}/oauth2/token", token),
    /* Terraform appends its tenant to the metadata's loginEndpoint, which ends in /adfs. */
    OPEN("POST", "/adfs/{tenant}/oauth2/v2.0/token", token),
    OPEN("GET", "/{tenant}/v2.0/.well-known/openid-configuration", discover),
    OPEN("GET", "/{tenant}/.well-known/openid-configuration", discover),
    OPEN("GET", "/{tenant}/discovery/v2.0/keys", keys),
    OPEN("GET", "/{tenant}/discovery/keys", keys),
    OPEN("GET", "/{tenant}/discovery/instance", discover_instance),
    OPEN("GET", "/{tenant}/userrealm/{user}", discover_user),
    OPEN("GET", "/.well-known/webfinger", discover_realm),
    OPEN("GET", "/{tenant}/oauth2/v2.0/authorize", kl_login_authorize),
    OPEN("GET", "/{tenant}/oauth2/authorize", kl_login_authorize),
    OPEN("POST", "/{tenant}/oauth2/v2.0/authorize", kl_login_authorized),
    OPEN("POST", "/{tenant}/oauth2/authorize", kl_login_authorized),
    OPEN("POST", "/{tenant}/oauth2/v2.0/devicecode", begin_device),
    OPEN("POST", "/{tenant}/oauth2/devicecode", begin_device),
    OPEN("GET", "/device", kl_login_device),
    OPEN("POST", "/device", kl_login_device_allowed),
    OPEN("GET", "/sso", kl_login_providers),
    OPEN("GET", "/sso/{provider}", kl_login_signed_on),
    {.path = NULL},
};
