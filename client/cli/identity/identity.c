/*
 * Serves the managed identity endpoint. One thread reads all connections and answers one request at
 * a time. Each request gets a new token from the cluster: the SDKs cache tokens themselves, and a
 * cache here would keep handing out tokens that were revoked.
 */
#include "client/cli/identity/identity.h"

#include "client/cli/identity/request.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/http/listener.h"
#include "common/names.h"

#include <errno.h>
#include <strings.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <unistd.h>

enum {
    CONNECTIONS = 64,
    SECRET_BYTES = 32,
    TOKEN_MS = 10000, /* The default timeout for a token, which outlasts a leader election. */
    RESPONSE_MAX = 65536,
};

#define ENDPOINT_IS "IDENTITY_ENDPOINT=http://127.0.0.1:"
#define HEADER_IS   "IDENTITY_HEADER="

struct kl_cli_identity {
    /* These members do not change while the thread runs. */
    struct kluis_client *client;
    const char *client_id;
    uint32_t timeout_ms;
    uint16_t port;
    char secret[2 * SECRET_BYTES + 1];
    char file[256];
    struct kl_http_listener *listener;

    struct kl_cli cli; /* Only the thread uses this copy of the command. */
    bool failing;      /* The last login has failed, and that has been printed. */
};

/* ---------------------------------------------------------------- responses */

/* Writes a response and releases `body`. Leaves `out` empty on failure. */
static void respond(struct kl_buf *out, unsigned status, json_t *body)
{
    const size_t len = json_dumpb(kl_cli_must(body), NULL, 0, JSON_COMPACT);
    uint8_t *at = NULL;

    *out = KL_BUF(RESPONSE_MAX);
    if (kl_buf_printf(out,
                      "HTTP/1.1 %u %s\r\nContent-Type: application/json\r\nContent-Length: %zu\r\n"
                      "Cache-Control: no-store\r\nAllow: GET\r\nConnection: close\r\n\r\n",
                      status, status == 200 ? "OK" : "Error", len) == KL_OK &&
        kl_buf_grow(out, len, &at) == KL_OK) {
        (void)json_dumpb(body, (char *)at, len, JSON_COMPACT);
    } else {
        kl_buf_wipe(out);
    }
    json_decref(body);
}

/* Writes an error. The SDKs show App Service's `message`; MSAL needs `error` to see a failure. */
static void refuse(struct kl_buf *out, unsigned status, const char *why)
{
    respond(
        out, status,
        json_pack("{s:i, s:s, s:o}", "statusCode", (int)status, "error",
                  status == 429 || status >= 500 ? "temporarily_unavailable" : "invalid_request",
                  "message", kl_cli_text(why)));
}

/* Returns the HTTP status for a failed login. The SDKs retry after 429 and 503. */
static unsigned status_of(enum kluis_status status)
{
    switch (status) {
    case KLUIS_INVALID_ARGUMENT:
        return 400;
    case KLUIS_UNAUTHENTICATED:
    case KLUIS_FORBIDDEN:
        return 403;
    case KLUIS_EXHAUSTED:
        return 429;
    default:
        return 503;
    }
}

static bool selects(const char *given, const char *own)
{
    return given == NULL || strcasecmp(given, own) == 0;
}

/* Gets a token with the client's credentials. Fills `why` after a failure. */
static enum kluis_status get_token(struct kl_cli_identity *identity, const char *audience,
                                   struct kluis_login **out, char why[KL_CLIENT_MESSAGE_MAX])
{
    const enum kluis_status st =
        kluis_login_token(identity->client, NULL, audience, identity->timeout_ms, out);

    (void)snprintf(why, KL_CLIENT_MESSAGE_MAX, "%s", kluis_last_error());
    if (st != KLUIS_OK && st != KLUIS_INVALID_ARGUMENT && !identity->failing) {
        kl_cli_warn(&identity->cli, "kluis %s: the managed identity cannot get a token: %s\n",
                    identity->cli.command->name, why);
        identity->failing = true;
    }
    identity->failing &= st != KLUIS_OK;
    return st;
}

static void respond_with_token(struct kl_cli_identity *identity, struct kl_buf *out,
                               const struct kl_identity_request *request)
{
    const char *client_id = identity->client_id;
    struct kluis_login *login = NULL;
    char text[KL_CLIENT_MESSAGE_MAX + 2 * KL_IDENTITY_RESOURCE_MAX];
    char why[KL_CLIENT_MESSAGE_MAX];
    const enum kluis_status st = get_token(identity, request->audience, &login, why);

    if (st != KLUIS_OK) {
        (void)snprintf(text, sizeof text, "kluis cannot get a token for %s: %s", request->audience,
                       why);
        refuse(out, status_of(st), text);
    } else if (!selects(request->client_id, client_id) ||
               !selects(request->principal_id, login->principal_id)) {
        (void)snprintf(text, sizeof text,
                       "the program selects an identity that this endpoint does not serve; select "
                       "the client id %s, or none",
                       client_id);
        refuse(out, 400, text);
    } else {
        (void)snprintf(text, sizeof text, "%llu", (unsigned long long)(login->expires_ms / 1000));
        respond(out, 200,
                json_pack("{s:o, s:s, s:s, s:s, s:s}", "access_token", kl_cli_text(login->token),
                          "expires_on", text, "resource", request->resource, "token_type", "Bearer",
                          "client_id", client_id));
    }
    kluis_login_free(login);
}

/* Answers once the head of the request is complete. */
static enum kl_http_step handle(void *arg, struct kl_http_transfer *t)
{
    struct kl_cli_identity *identity = arg;
    struct kl_identity_request request;
    const char *why = "the request exceeds the limit of 8192 bytes";
    unsigned status = 431;

    if (memmem(t->request, t->request_len, "\r\n\r\n", 4) != NULL) {
        status = kl_identity_request_parse(t->request, identity->secret, &request, &why);
    } else if (t->request_len < KL_IDENTITY_REQUEST_MAX) {
        return KL_HTTP_READ;
    }
    if (status == 200) {
        respond_with_token(identity, &t->response, &request);
    } else {
        refuse(&t->response, status, why);
    }
    return t->response.len == 0 ? KL_HTTP_CLOSE : KL_HTTP_SEND;
}

/* ---------------------------------------------------------------- starting and stopping */

/* Listens on a port of 127.0.0.1, or on a free one for 0. Returns false with errno set. */
static bool listen_on(struct kl_cli_identity *identity, uint16_t port)
{
    const struct kl_http_listener_options options = {
        .connections_max = CONNECTIONS,
        .request_max = KL_IDENTITY_REQUEST_MAX,
        .handle = handle,
        .arg = identity,
    };

    identity->listener = kl_http_listener_new_local(&options, port);
    return identity->listener != NULL;
}

/* Copies the characters from `allowed` that follow `before` in a saved file, as far as they fit. */
static void saved_value(const char *saved, const char *before, const char *allowed, char *out,
                        size_t size)
{
    const char *at = saved == NULL ? NULL : strstr(saved, before);

    at = at == NULL ? "" : at + strlen(before);
    (void)snprintf(out, size, "%.*s", (int)strspn(at, allowed), at);
}

/* Chooses the secret and the port. Running programs know the saved ones, so those are preferred,
 * unless another process has taken the port and may have received the secret. Returns false with
 * errno set. */
static bool open_endpoint(struct kl_cli_identity *identity, uint16_t port, const char *saved)
{
    uint8_t random[SECRET_BYTES];
    uint64_t saved_port = 0;
    char digits[8];
    bool kept;

    saved_value(saved, ENDPOINT_IS, "0123456789", digits, sizeof digits);
    saved_value(saved, HEADER_IS, "0123456789abcdef", identity->secret, sizeof identity->secret);
    kept = kl_number_parse(digits, 1, UINT16_MAX, &saved_port) == KL_OK &&
           (port == 0 || port == saved_port) && listen_on(identity, (uint16_t)saved_port);
    if (!kept && !listen_on(identity, port)) {
        return false;
    }
    if (!kept || strlen(identity->secret) != sizeof identity->secret - 1) {
        if (getentropy(random, sizeof random) != 0) {
            return false;
        }
        kl_hex_encode(random, sizeof random, identity->secret);
        kl_wipe(random, sizeof random);
    }
    identity->port = kl_http_listener_port(identity->listener);
    (void)snprintf(identity->file, sizeof identity->file,
                   ENDPOINT_IS "%u" KL_IDENTITY_PATH "\n" HEADER_IS "%s\n",
                   (unsigned)identity->port, identity->secret);
    return true;
}

int kl_cli_identity_start(struct kl_cli *cli, uint16_t port, const char *saved,
                          struct kl_cli_identity **out)
{
    const struct kl_cli_settings *s = &cli->settings;
    struct kl_cli_identity *identity;

    if (s->token != NULL || s->client_id == NULL) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "a managed identity needs the credentials of a service principal, because a token "
            "cannot be renewed; set KLUIS_CLIENT_ID with KLUIS_CLIENT_SECRET_FILE or "
            "KLUIS_CLIENT_CERTIFICATE_FILE, and unset KLUIS_TOKEN and KLUIS_TOKEN_FILE");
    }
    /* A program of the same user could otherwise read the credentials through /proc. */
    (void)prctl(PR_SET_DUMPABLE, 0UL);
    identity = kl_cli_must(kl_calloc(1, sizeof *identity));
    identity->client = cli->client;
    identity->client_id = s->client_id;
    identity->cli = kl_cli_scratch(cli);
    identity->timeout_ms = s->timeout_ms == 0 ? TOKEN_MS : s->timeout_ms;
    if (!open_endpoint(identity, port, saved) ||
        !kl_http_listener_start(identity->listener, "kluis-identity")) {
        const int error = errno;

        kl_cli_identity_stop(identity);
        return kl_cli_complain(
            cli, KL_CLI_LOCAL_IO, "cannot serve the managed identity on 127.0.0.1:%u: %s%s",
            (unsigned)port, strerror(error),
            error == EADDRINUSE || error == EACCES ? "; choose another port" : "");
    }
    *out = identity;
    return KL_CLI_OK;
}

int kl_cli_identity_check(struct kl_cli *cli, struct kl_cli_identity *identity)
{
    const Kluis__V1__DiscoveryNodesRequest request = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    const Kluis__V1__DiscoveryHttps *https;
    struct kluis_login *login = NULL;
    const char *audience;
    void *response = NULL;
    enum kluis_status st = kl_cli_rpc(cli, KL_RPC(Discovery, Nodes), &request, NULL, 0, &response);

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    https = ((const Kluis__V1__DiscoveryNodesResponse *)response)->https;
    /* Without a domain from this node, only check the login. */
    audience = https == NULL || https->domain[0] == '\0'
                   ? ""
                   : kl_cli_format(cli, "https://vault.%s", https->domain);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    st = kluis_login_token(identity->client, NULL, audience, 0, &login);
    kluis_login_free(login);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_login_failed(cli, st);
}

void kl_cli_identity_stop(struct kl_cli_identity *identity)
{
    if (identity == NULL) {
        return;
    }
    kl_http_listener_free(identity->listener);
    kl_cli_free_all(&identity->cli);
    kl_wipe(identity, sizeof *identity);
    kl_free(identity);
}

/* ---------------------------------------------------------------- the program's environment */

/* Returns true if an environment entry holds a credential, or makes an SDK look for another one. */
static bool is_withheld(const char *entry)
{
    static const char *const starts[] = {
        "KLUIS_TOKEN",       "KLUIS_CLIENT_",    "AZURE_CLIENT_",
        "AZURE_USERNAME=",   "AZURE_PASSWORD=",  "AZURE_FEDERATED_TOKEN_FILE=",
        "ARM_CLIENT_",       "IMDS_ENDPOINT=",   "MSI_ENDPOINT=",
        "MSI_SECRET=",       "IDENTITY_HEADER=", "IDENTITY_SERVER_THUMBPRINT=",
        "IDENTITY_ENDPOINT="};

    for (size_t i = 0; i < sizeof starts / sizeof starts[0]; i++) {
        if (strncmp(entry, starts[i], strlen(starts[i])) == 0) {
            return true;
        }
    }
    return false;
}

char **kl_cli_identity_environment(struct kl_cli *cli, const struct kl_cli_identity *identity,
                                   char *const *environment)
{
    size_t inherited = 0, n = 0;
    char **all;

    while (environment[inherited] != NULL) {
        inherited++;
    }
    all = kl_cli_alloc(cli, (inherited + 3) * sizeof *all);
    all[n++] = kl_cli_format(cli, ENDPOINT_IS "%u" KL_IDENTITY_PATH, (unsigned)identity->port);
    all[n++] = kl_cli_format(cli, HEADER_IS "%s", identity->secret);
    for (size_t i = 0; i < inherited; i++) {
        if (!is_withheld(environment[i])) {
            all[n++] = environment[i];
        }
    }
    return all;
}

const char *kl_cli_identity_file(const struct kl_cli_identity *identity)
{
    return identity->file;
}
