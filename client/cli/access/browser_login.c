/*
 * Logs a user in through the cluster's login page, which offers passwords and single sign-on. The
 * command either receives an authorization code on a loopback port (RFC 8252, with PKCE) or polls
 * with a device code (RFC 8628). It redeems both over the RPC, so only the browser uses HTTPS.
 */
#include "client/cli/access/browser_login.h"

#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "common/base64.h"
#include "common/http/listener.h"
#include "common/os/os.h"
#include "common/os/spawn.h"
#include "common/pkce.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

enum {
    WAIT_S = 900,
    POLL_S = 2,
    /* Browsers open connections ahead of need and leave some unused, so one is not enough. */
    CONNECTIONS = 8,
    REQUEST_MAX = 32768, /* A browser also sends the cookies of other programs on this host. */
};

static const char app[] = "6b6c7569-7300-4000-8000-636c69000000"; /* This program's client id. */
static const char base64url[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_";

/* ---------------------------------------------------------------- the login page */

static bool is_login_url(const char *url)
{
    static const char scheme[] = "https://";
    static const char host[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-.:";
    const char *rest;

    if (strncmp(url, scheme, strlen(scheme)) != 0) {
        return false;
    }
    url += strlen(scheme);
    rest = url + strspn(url, host);
    return rest != url && (rest[0] == '\0' || strcmp(rest, "/") == 0);
}

/* Sets *out to the address of the login host, without a trailing slash. */
static int find_login_url(struct kl_cli *cli, const char **out)
{
    const Kluis__V1__ProvidersRequest request = KLUIS__V1__PROVIDERS_REQUEST__INIT;
    const char *url = cli->args.text[KL_OPT_LOGIN_URL];
    void *response = NULL;
    enum kluis_status st;

    if (url != NULL && !is_login_url(url)) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--login-url must be https://login.DOMAIN, with an optional port");
    }
    if (url == NULL) {
        st = kl_cli_rpc(cli, KL_RPC(Identity, Providers), &request, NULL, 0, &response);
        if (st != KLUIS_OK) {
            return kl_cli_failed(cli, st);
        }
        url = kl_cli_format(cli, "%s", ((Kluis__V1__ProvidersResponse *)response)->login_url);
        kl_pb_wipe_free(response, &kl_pb_allocator);
    }
    if (!is_login_url(url)) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "the node serves no HTTPS, so it has no login page; give -u NAME, or "
            "--login-url if other nodes serve HTTPS");
    }
    *out = kl_cli_copy_text(cli, url, strlen(url) - (url[strlen(url) - 1] == '/'));
    return KL_CLI_OK;
}

static enum kluis_status ask_token(struct kl_cli *cli, Kluis__V1__TokenRequest *request,
                                   Kluis__V1__TokenResponse **out)
{
    void *response = NULL;
    enum kluis_status st;

    request->app = kl_cli_pb(app);
    st = kl_cli_rpc(cli, KL_RPC(Identity, Token), request, NULL, 0, &response);
    *out = response;
    return st;
}

static int too_late(struct kl_cli *cli)
{
    return kl_cli_complain(cli, kl_cli_exit_of(KLUIS_UNAUTHENTICATED),
                           "the login was not completed within 15 minutes; run the command again");
}

/* ---------------------------------------------------------------- the device code flow */

static int with_device_code(struct kl_cli *cli, const char *url, Kluis__V1__TokenResponse **out)
{
    Kluis__V1__DeviceCodeRequest begin = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__TokenRequest request = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__DeviceCodeResponse *codes;
    void *response = NULL;
    enum kluis_status st;

    begin.app = kl_cli_pb(app);
    st = kl_cli_rpc(cli, KL_RPC(Identity, DeviceCode), &begin, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    codes = response;
    (void)fprintf(cli->world->err, "To log in, open %s/device in a browser and enter the code %s\n",
                  url, codes->user_code);
    (void)fflush(cli->world->err);
    request.device_code = codes->device_code;
    do {
        kl_pb_wipe_free((ProtobufCMessage *)*out, &kl_pb_allocator);
        (void)sleep(POLL_S);
        st = ask_token(cli, &request, out);
    } while (st == KLUIS_OK && strcmp((*out)->device, "pending") == 0);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    return (*out)->device[0] == '\0' ? KL_CLI_OK : too_late(cli);
}

/* ---------------------------------------------------------------- the authorization code flow */

/* The browser's redirect that this login waits for. */
struct redirect {
    struct kl_cli *cli;
    const char *state;
    char *code; /* NULL until the code has arrived. */
};

/* Returns 32 random bytes in base64url, or NULL. */
static char *draw(struct kl_cli *cli)
{
    uint8_t *bytes = kl_cli_alloc(cli, 32);
    char *text = kl_cli_alloc(cli, kl_base64url_len(32) + 1);

    if (getentropy(bytes, 32) != 0) {
        return NULL;
    }
    kl_base64url_encode(kl_bytes_of(bytes, 32), text);
    return text;
}

/* Starts $BROWSER, or xdg-open on a desktop. A failure is harmless, because the URL is printed. */
static void open_browser(const struct kl_cli *cli, char *url)
{
    const char *chosen = kl_cli_env(cli, "BROWSER");
    const bool desktop =
        kl_cli_env(cli, "DISPLAY") != NULL || kl_cli_env(cli, "WAYLAND_DISPLAY") != NULL;
    char *const words[] = {kl_cli_pb(chosen == NULL ? "xdg-open" : chosen), url, NULL};
    /* The browser may outlive this command, so it must not hold the command's pipes open. */
    const struct kl_spawn browser = {.program = words[0],
                                     .args = words,
                                     .env = environ,
                                     .fds = {KL_SPAWN_NULL, KL_SPAWN_NULL, KL_SPAWN_NULL},
                                     .fds_n = 3};
    pid_t pid;

    if (chosen != NULL || desktop) {
        (void)kl_os_spawn(&browser, &pid);
    }
}

/* Returns the code if the request is exactly the login page's redirect for this login, or NULL. */
static char *code_in(struct kl_cli *cli, const char *request, const char *state)
{
    const char *code;
    size_t n;

    if (!kl_cli_skip(&request, "GET /?code=")) {
        return NULL;
    }
    code = request;
    n = strspn(code, base64url);
    request += n;
    return n != 0 && kl_cli_skip(&request, "&state=") && kl_cli_skip(&request, state) &&
                   request[0] == ' '
               ? kl_cli_copy_text(cli, code, n)
               : NULL;
}

/* Answers once the request's head is complete. Refuses all requests but the redirect. */
static enum kl_http_step handle(void *arg, struct kl_http_transfer *t)
{
    static const char thanks[] = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nCache-Control: "
                                 "no-store\r\nConnection: close\r\n\r\nThe kluis command has "
                                 "received your login. You can close this page.\n";
    static const char unknown[] = "HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n";
    struct redirect *redirect = arg;
    enum kl_status st;

    if (redirect->code != NULL) {
        return KL_HTTP_CLOSE;
    }
    if (strstr(t->request, "\r\n\r\n") == NULL && t->request_len < REQUEST_MAX) {
        return KL_HTTP_READ;
    }
    redirect->code = code_in(redirect->cli, t->request, redirect->state);
    t->response = KL_BUF(sizeof thanks);
    st = kl_buf_printf(&t->response, "%s", redirect->code == NULL ? unknown : thanks);
    return st == KL_OK ? KL_HTTP_SEND : KL_HTTP_CLOSE;
}

/* Waits for the redirect and frees the listener. Returns the code, or NULL after WAIT_S seconds. */
static char *await_code(struct kl_http_listener *listener, const struct redirect *redirect)
{
    const uint64_t end_us = kl_os_monotonic_us() + WAIT_S * UINT64_C(1000000);

    while (redirect->code == NULL && kl_os_monotonic_us() < end_us) {
        kl_http_listener_poll(listener, 1000);
    }
    kl_http_listener_free(listener);
    return redirect->code;
}

static int with_redirect(struct kl_cli *cli, const char *url, Kluis__V1__TokenResponse **out)
{
    Kluis__V1__TokenRequest request = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct redirect redirect = {.cli = cli, .state = draw(cli)};
    const struct kl_http_listener_options options = {
        .connections_max = CONNECTIONS,
        .request_max = REQUEST_MAX,
        .handle = handle,
        .arg = &redirect,
    };
    struct kl_http_listener *listener = NULL;
    char challenge[KL_CHALLENGE_LEN + 1];
    enum kluis_status st;
    unsigned port;
    char *page;

    request.verifier = draw(cli);
    if (redirect.state != NULL && request.verifier != NULL &&
        kl_pkce_challenge(request.verifier, challenge) == KL_OK) {
        listener = kl_http_listener_new_local(&options, 0);
    }
    if (listener == NULL) {
        return kl_cli_complain(
            cli, kl_cli_exit_of(KLUIS_IO),
            "cannot wait for the browser on 127.0.0.1: %s; give --use-device-code",
            strerror(errno));
    }
    port = kl_http_listener_port(listener);
    request.redirect = kl_cli_format(cli, "http://127.0.0.1:%u/", port);
    page = kl_cli_format(cli,
                         "%s/common/oauth2/v2.0/authorize?client_id=%s&response_type=code&redirect_"
                         "uri=http%%3A%%2F%%2F127.0.0.1%%3A%u%%2F&state=%s&code_challenge=%s&code_"
                         "challenge_method=S256",
                         url, app, port, redirect.state, challenge);
    (void)fprintf(cli->world->err,
                  "To log in, open this page in a browser on this machine:\n%s\nIf your browser "
                  "runs on another machine, press Ctrl-C and give --use-device-code.\n",
                  page);
    (void)fflush(cli->world->err);
    open_browser(cli, page);
    request.code = await_code(listener, &redirect);
    if (request.code == NULL) {
        return too_late(cli);
    }
    st = ask_token(cli, &request, out);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

int kl_cli_browser_login(struct kl_cli *cli, Kluis__V1__TokenResponse **out)
{
    const char *url = "";
    const int code = find_login_url(cli, &url);

    *out = NULL;
    if (code != KL_CLI_OK) {
        return code;
    }
    return cli->args.given[KL_OPT_USE_DEVICE_CODE] ? with_device_code(cli, url, out)
                                                   : with_redirect(cli, url, out);
}
