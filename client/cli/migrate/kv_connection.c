/*
 * Connects to HashiCorp Vault or OpenBao as the vault command does: with its environment variables
 * and its token file, directly or through its proxy. It also renews the token during a run.
 */
#include "client/cli/migrate/migrate.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>
#include <strings.h>

enum {
    OWN_HEADERS = 3, /* The places in kl_migrate.headers that VAULT_HEADERS cannot use. */
    HOST_NAME_LEN_MAX = 253,
};
static constexpr unsigned RENEW_MIN_MS = 250;
static constexpr unsigned RENEW_MAX_MS = 3600000;

/* ---------------------------------------------------------------- the address */

/* Returns the first of two variables that is set, or NULL. Sets *name to the name of that one. */
static const char *either(const struct kl_cli *cli, const char *first, const char *second,
                          const char **name)
{
    *name = kl_cli_env(cli, first) != NULL ? first : second;
    return kl_cli_env(cli, *name);
}

static int read_address(struct kl_cli *cli, struct kl_migrate *run)
{
    const char *name = "--from";
    const char *text = cli->args.given[KL_OPT_FROM]
                           ? cli->args.text[KL_OPT_FROM]
                           : either(cli, "VAULT_AGENT_ADDR", "VAULT_ADDR", &name);
    const char *path;
    int code;

    if (text == NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "the source has no address; give --from, or set VAULT_ADDR");
    }
    if (kl_cli_skip(&text, "unix://")) {
        run->route.unix_socket = text;
        text = "http://localhost";
    }
    code = kl_migrate_address(cli, name, text, true, &run->url, &run->from);
    if (code != KL_CLI_OK) {
        return code;
    }
    path = strchr(strstr(run->from, "//") + 2, '/');
    run->origin = run->route.unix_socket != NULL
                      ? kl_cli_format(cli, "unix:%s/", run->route.unix_socket)
                      : kl_cli_format(cli, "%s%s/", run->url.origin, path == NULL ? "" : path);
    return KL_CLI_OK;
}

static int read_route(struct kl_cli *cli, struct kl_migrate *run)
{
    const char *no_redirects = kl_cli_env(cli, "VAULT_DISABLE_REDIRECTS");
    const char *server = kl_cli_env(cli, "VAULT_TLS_SERVER_NAME");
    const char *name;

    if (server != NULL && (strlen(server) > HOST_NAME_LEN_MAX ||
                           server[strspn(server, KL_CLI_ALPHANUMERIC ".-_:")] != '\0')) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "VAULT_TLS_SERVER_NAME must be a host name of at most %d characters",
                               HOST_NAME_LEN_MAX);
    }
    run->route.server_name = server;
    run->route.proxy = either(cli, "VAULT_PROXY_ADDR", "VAULT_HTTP_PROXY", &name);
    run->follows_redirects =
        no_redirects == NULL || kl_cli_is_choice("0 f F false False FALSE", no_redirects);
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- certificates */

/* Takes the certificates in all files of a directory as the source's CAs. */
static int read_ca_directory(struct kl_cli *cli, struct kl_migrate *run, const char *path)
{
    struct kl_buf all = KL_BUF(SIZE_MAX);
    DIR *dir = opendir(path);
    const struct dirent *entry;
    int code = KL_CLI_OK;

    if (dir == NULL) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot read VAULT_CAPATH %s: %s", path,
                               strerror(errno));
    }
    while (code == KL_CLI_OK && (entry = readdir(dir)) != NULL) {
        const char *file = kl_cli_format(cli, "%s/%s", path, entry->d_name);
        const char *text = "";
        struct stat st;

        if (stat(file, &st) == 0 && S_ISREG(st.st_mode)) {
            code = kl_migrate_read_text(cli, file, KL_MIGRATE_CA_MAX, "CA file", &text);
        }
        kl_cli_add(&all, text, strlen(text));
        kl_cli_add(&all, "\n", 1);
        if (all.len > KL_MIGRATE_CA_MAX) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "VAULT_CAPATH %s: the files may have at most %d bytes together",
                                   path, KL_MIGRATE_CA_MAX);
        }
    }
    (void)closedir(dir);
    if (code == KL_CLI_OK) {
        code = kl_migrate_set_ca(
            run, kl_cli_format(cli, "VAULT_CAPATH %s", path),
            all.len == 0 ? "" : kl_cli_copy_text(cli, (const char *)all.ptr, all.len));
    }
    kl_buf_wipe(&all);
    return code;
}

static int read_ca(struct kl_cli *cli, struct kl_migrate *run)
{
    const char *text;

    if (run->ca != NULL) {
        return KL_CLI_OK;
    }
    if ((text = kl_cli_env(cli, "VAULT_CACERT")) != NULL) {
        return kl_migrate_ca_file(run, "VAULT_CACERT", text);
    }
    if ((text = kl_cli_env(cli, "VAULT_CACERT_BYTES")) != NULL) {
        return kl_migrate_set_ca(run, "VAULT_CACERT_BYTES", text);
    }
    text = kl_cli_env(cli, "VAULT_CAPATH");
    return text == NULL ? KL_CLI_OK : read_ca_directory(cli, run, text);
}

static int read_client_certificate(struct kl_cli *cli, struct kl_fetch_route *route)
{
    const char *certificate = kl_cli_env(cli, "VAULT_CLIENT_CERT");
    const char *key = kl_cli_env(cli, "VAULT_CLIENT_KEY");
    int code;

    if (certificate == NULL || key == NULL) {
        return certificate == NULL && key == NULL
                   ? KL_CLI_OK
                   : kl_cli_complain(cli, KL_CLI_USAGE,
                                     "set both VAULT_CLIENT_CERT and VAULT_CLIENT_KEY, or neither");
    }
    code = kl_migrate_read_text(cli, certificate, KL_KEY_FILE_MAX,
                                "certificate of VAULT_CLIENT_CERT", &route->certificate);
    return code == KL_CLI_OK ? kl_migrate_read_text(cli, key, KL_KEY_FILE_MAX,
                                                    "key of VAULT_CLIENT_KEY", &route->key)
                             : code;
}

/* ---------------------------------------------------------------- headers */

static void add_header(struct kl_migrate *run, const char *name, const char *value)
{
    if (value != NULL) {
        run->headers[run->headers_n++] = kl_cli_format(run->cli, "%s: %s", name, value);
    }
}

/* Adds the headers of VAULT_HEADERS. They may be credentials, so no message quotes them. */
static int read_custom_headers(struct kl_cli *cli, struct kl_migrate *run)
{
    const char *text = kl_cli_env(cli, "VAULT_HEADERS");
    json_t *all = json_loads(text == NULL ? "{}" : text, 0, NULL);
    bool valid =
        json_is_object(all) && json_object_size(all) <= KL_MIGRATE_HEADERS_MAX - OWN_HEADERS;

    for (void *at = json_object_iter(all); valid && at != NULL;
         at = json_object_iter_next(all, at)) {
        const char *name = json_object_iter_key(at);
        const char *value = json_string_value(json_object_iter_value(at));

        valid = value != NULL && kl_migrate_is_token(name) && strchr(name, ':') == NULL &&
                strncasecmp(name, "X-Vault-", strlen("X-Vault-")) != 0;
        add_header(run, name, value);
    }
    json_decref(all);
    return valid ? KL_CLI_OK
                 : kl_cli_complain(cli, KL_CLI_USAGE,
                                   "VAULT_HEADERS must be a JSON object of at most %d strings, and "
                                   "no header's name may begin with X-Vault-",
                                   KL_MIGRATE_HEADERS_MAX - OWN_HEADERS);
}

static int read_headers(struct kl_cli *cli, struct kl_migrate *run)
{
    const char *space = cli->args.given[KL_OPT_KV_NAMESPACE] ? cli->args.text[KL_OPT_KV_NAMESPACE]
                                                             : kl_cli_env(cli, "VAULT_NAMESPACE");

    if (space != NULL) {
        const size_t n = strlen(space);

        if (!kl_migrate_is_token(space)) {
            return kl_cli_complain(cli, KL_CLI_USAGE,
                                   "the namespace must be printable ASCII without blanks");
        }
        run->origin =
            kl_cli_format(cli, "%s%.*s/", run->origin, (int)n - (space[n - 1] == '/'), space);
    }
    /* A proxy or listener with require_request_header refuses every request without this one. */
    add_header(run, "X-Vault-Request", "true");
    add_header(run, "X-Vault-Namespace", space);
    add_header(run, "X-Vault-MFA", kl_cli_env(cli, "VAULT_MFA"));
    return read_custom_headers(cli, run);
}

/* ---------------------------------------------------------------- the token */

/* Finds the token. There may be none, because Vault's proxy can add its own. */
static int read_token(struct kl_cli *cli, struct kl_migrate *run)
{
    const char *token = kl_cli_env(cli, "VAULT_TOKEN");
    const char *home = kl_cli_env(cli, "HOME");
    const char *saved = home == NULL ? "" : kl_cli_format(cli, "%s/.vault-token", home);
    struct stat st;

    if (cli->args.given[KL_OPT_FROM_TOKEN_FILE]) {
        return kl_migrate_token_file(run, "--from-token-file",
                                     cli->args.text[KL_OPT_FROM_TOKEN_FILE]);
    }
    if (token == NULL) {
        return stat(saved, &st) == 0 && st.st_size != 0
                   ? kl_migrate_token_file(run, "the token file", saved)
                   : KL_CLI_OK;
    }
    if (!kl_migrate_is_token(token)) {
        return kl_cli_complain(cli, KL_CLI_USAGE, KL_MIGRATE_NO_TOKEN);
    }
    kl_migrate_set_token(run, token);
    return KL_CLI_OK;
}

int kl_migrate_kv_connect(struct kl_cli *cli, struct kl_migrate *run)
{
    int code = read_address(cli, run);

    code = code == KL_CLI_OK ? kl_migrate_open(cli, run) : code;
    code = code == KL_CLI_OK ? read_route(cli, run) : code;
    /* Variables that are set for another server must not stop a run that needs no TLS. */
    if (code == KL_CLI_OK && !(run->url.plain && cli->args.given[KL_OPT_FROM])) {
        code = read_ca(cli, run);
        code = code == KL_CLI_OK ? read_client_certificate(cli, &run->route) : code;
    }
    code = code == KL_CLI_OK ? read_headers(cli, run) : code;
    return code == KL_CLI_OK ? read_token(cli, run) : code;
}

/* Looks the token up, or renews it. Returns the time until the next request in milliseconds, or 0
 * if the token cannot be renewed. Sets *renew once the next request should be a renewal. */
static uint64_t tend_token(struct kl_migrate_worker *w, bool *renew)
{
    const bool renewing = *renew;
    const json_t *facts;
    unsigned after_s = 0;
    double half_ms;

    if (!kl_migrate_send_once(w,
                              kl_cli_format(&w->cli, "%s/v1/auth/token/%s-self", w->run->from,
                                            renewing ? "renew" : "lookup"),
                              renewing ? "{}" : NULL, &after_s)) {
        return after_s == 0 ? RENEW_MIN_MS : (uint64_t)after_s * 1000;
    }
    *renew = true;
    if (w->http != 200) {
        /* A policy may allow the renewal and not the lookup. */
        return !renewing && w->http == 403 ? RENEW_MIN_MS : 0;
    }
    facts = json_object_get(w->json, renewing ? "auth" : "data");
    if (!json_is_true(json_object_get(facts, "renewable"))) {
        return 0;
    }
    half_ms = 500 * json_number_value(json_object_get(facts, renewing ? "lease_duration" : "ttl"));
    return half_ms < RENEW_MIN_MS   ? RENEW_MIN_MS
           : half_ms > RENEW_MAX_MS ? RENEW_MAX_MS
                                    : (uint64_t)half_ms;
}

void kl_migrate_kv_keep_token(struct kl_migrate_worker *w)
{
    bool renew = false;
    uint64_t wait_ms;

    do {
        wait_ms = tend_token(w, &renew);
        kl_cli_free_all(&w->cli);
    } while (wait_ms != 0 && kl_migrate_wait(w->run, wait_ms));
}
