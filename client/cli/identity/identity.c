/*
 * Serves the managed identity endpoint. One thread reads all connections and answers one request at
 * a time. Each request gets a new token from the cluster: the SDKs cache tokens themselves, and a
 * cache here would keep handing out tokens that were revoked.
 */
#include "client/cli/identity/identity.h"

#include "client/cli/agent/watch.h"
#include "client/cli/cluster/cluster.h"
#include "client/cli/identity/request.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/names.h"

#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <strings.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    CONNECTIONS = 64,
    LISTENER = CONNECTIONS, /* The last two entries of `fds`. */
    STOP,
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
    pthread_t thread;
    bool runs;

    struct kl_cli cli; /* Only the thread uses this copy of the command. */
    bool failing;      /* The last login has failed, and that has been printed. */

    atomic_bool stopping;
    struct pollfd fds[STOP + 1];
    struct {
        size_t len;
        char text[KL_IDENTITY_REQUEST_MAX + 1];
    } requests[CONNECTIONS];
    size_t next; /* The entry to replace if all are in use. */
};

/* ---------------------------------------------------------------- responses */

/* Sends a response and releases `body`. A response fits into the buffer of a new socket. */
static void respond(int fd, unsigned status, json_t *body)
{
    const size_t len = json_dumpb(kl_cli_must(body), NULL, 0, JSON_COMPACT);
    struct kl_buf out = KL_BUF(RESPONSE_MAX);
    uint8_t *at = NULL;

    if (kl_buf_printf(&out,
                      "HTTP/1.1 %u %s\r\nContent-Type: application/json\r\nContent-Length: %zu\r\n"
                      "Cache-Control: no-store\r\nAllow: GET\r\nConnection: close\r\n\r\n",
                      status, status == 200 ? "OK" : "Error", len) == KL_OK &&
        kl_buf_grow(&out, len, &at) == KL_OK) {
        (void)json_dumpb(body, (char *)at, len, JSON_COMPACT);
        (void)send(fd, out.ptr, out.len, MSG_NOSIGNAL);
    }
    kl_buf_wipe(&out);
    json_decref(body);
}

/* Sends an error. The SDKs show App Service's `message`; MSAL also needs `error` to see a failure. */
static void refuse(int fd, unsigned status, const char *why)
{
    respond(
        fd, status,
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

static void send_token(struct kl_cli_identity *identity, int fd,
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
        refuse(fd, status_of(st), text);
    } else if (!selects(request->client_id, client_id) ||
               !selects(request->principal_id, login->principal_id)) {
        (void)snprintf(text, sizeof text,
                       "the program selects an identity that this endpoint does not serve; select "
                       "the client id %s, or none",
                       client_id);
        refuse(fd, 400, text);
    } else {
        (void)snprintf(text, sizeof text, "%llu", (unsigned long long)(login->expires_ms / 1000));
        respond(fd, 200,
                json_pack("{s:o, s:s, s:s, s:s, s:s}", "access_token", kl_cli_text(login->token),
                          "expires_on", text, "resource", request->resource, "token_type", "Bearer",
                          "client_id", client_id));
    }
    kluis_login_free(login);
}

/* ---------------------------------------------------------------- connections */

static void hang_up(struct kl_cli_identity *identity, size_t i)
{
    if (identity->fds[i].fd >= 0) {
        (void)close(identity->fds[i].fd);
    }
    identity->fds[i].fd = -1;
}

/* Reads from a connection, and answers once the head of its request is complete. */
static void receive(struct kl_cli_identity *identity, size_t i)
{
    const int fd = identity->fds[i].fd;
    char *text = identity->requests[i].text;
    size_t *len = &identity->requests[i].len;
    const ssize_t n = recv(fd, text + *len, KL_IDENTITY_REQUEST_MAX - *len, 0);

    if (n < 0 && errno == EAGAIN) {
        return;
    }
    if (n > 0) {
        struct kl_identity_request request;
        const char *why = "the request exceeds the limit of 8192 bytes";
        unsigned status = 431;

        *len += (size_t)n;
        text[*len] = '\0';
        if (memmem(text, *len, "\r\n\r\n", 4) != NULL) {
            status = kl_identity_request_parse(text, identity->secret, &request, &why);
        } else if (*len < KL_IDENTITY_REQUEST_MAX) {
            return;
        }
        if (status == 200) {
            send_token(identity, fd, &request);
        } else {
            refuse(fd, status, why);
        }
    }
    kl_wipe(text, *len);
    hang_up(identity, i);
}

/* Accepts a connection. At the limit it replaces another one, so that idle connections cannot
 * block the endpoint. */
static void admit(struct kl_cli_identity *identity)
{
    const int fd = accept4(identity->fds[LISTENER].fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    size_t i = 0;

    if (fd < 0) {
        /* The listener stays readable while descriptors are short, so pause before the next try. */
        (void)poll(&identity->fds[STOP], 1, 100);
        return;
    }
    while (i < CONNECTIONS && identity->fds[i].fd >= 0) {
        i++;
    }
    if (i == CONNECTIONS) {
        i = identity->next;
        identity->next = (i + 1) % CONNECTIONS;
        hang_up(identity, i);
    }
    identity->fds[i].fd = fd;
    identity->requests[i].len = 0;
}

static void *serve(void *arg)
{
    struct kl_cli_identity *identity = arg;

    while (!atomic_load(&identity->stopping)) {
        if (poll(identity->fds, STOP + 1, -1) <= 0) {
            continue;
        }
        for (size_t i = 0; i < CONNECTIONS && !atomic_load(&identity->stopping); i++) {
            if (identity->fds[i].revents != 0) {
                receive(identity, i);
            }
        }
        if (identity->fds[LISTENER].revents != 0) {
            admit(identity);
        }
    }
    return NULL;
}

/* ---------------------------------------------------------------- starting and stopping */

/* Listens on a port of 127.0.0.1, or on a free one for 0. Returns false with errno set. */
static bool listen_on(struct kl_cli_identity *identity, uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof address;
    const int yes = 1;
    int fd;

    hang_up(identity, LISTENER);
    fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    identity->fds[LISTENER].fd = fd;
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes) != 0 ||
        bind(fd, (struct sockaddr *)&address, len) != 0 || listen(fd, SOMAXCONN) != 0 ||
        getsockname(fd, (struct sockaddr *)&address, &len) != 0) {
        return false;
    }
    identity->port = ntohs(address.sin_port);
    return true;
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
    (void)snprintf(identity->file, sizeof identity->file,
                   ENDPOINT_IS "%u" KL_IDENTITY_PATH "\n" HEADER_IS "%s\n",
                   (unsigned)identity->port, identity->secret);
    return true;
}

/* Starts the thread with all signals blocked. Returns false with errno set. */
static bool start_thread(struct kl_cli_identity *identity)
{
    sigset_t all, before;
    int error;

    identity->fds[STOP].fd = eventfd(0, EFD_CLOEXEC);
    if (identity->fds[STOP].fd < 0) {
        return false;
    }
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    error = pthread_create(&identity->thread, NULL, serve, identity);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    identity->runs = error == 0;
    errno = error;
    return identity->runs;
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
    atomic_init(&identity->stopping, false);
    for (size_t i = 0; i <= STOP; i++) {
        identity->fds[i] = (struct pollfd){.fd = -1, .events = POLLIN};
    }
    if (!open_endpoint(identity, port, saved) || !start_thread(identity)) {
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
    enum kluis_status st = kl_cli_rpc(cli, "/kluis.v1.Discovery/Nodes", &request, false, NULL, 0,
                                      &kluis__v1__discovery_nodes_response__descriptor, &response);

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    https = ((const Kluis__V1__DiscoveryNodesResponse *)response)->https;
    /* Without a domain from this node, which may be of an older release, only check the login. */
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
    if (identity->runs) {
        atomic_store(&identity->stopping, true);
        (void)eventfd_write(identity->fds[STOP].fd, 1);
        (void)pthread_join(identity->thread, NULL);
    }
    for (size_t i = 0; i <= STOP; i++) {
        hang_up(identity, i);
    }
    kl_cli_forget(&identity->cli);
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
    all = kl_cli_keep(cli, (inherited + 3) * sizeof *all);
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
