/* Sends requests to the source of a migration, and holds the helpers that both sources share. */
#include "client/cli/migrate/migrate.h"
#include "common/backoff.h"
#include "common/os/os.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

enum {
    REDIRECTS_MAX = 3,
    REQUEST_MS = 60000,
    FAILURES_MAX = 5,   /* Retries of one request after a server or connection error. */
    THROTTLED_MAX = 20, /* Retries of one request after HTTP 429. */
    RETRY_AFTER_MAX_S = 600,
    BACKOFF_FIRST_MS = 500,
    BACKOFF_MAX_MS = 16000,
    POLL_US = 50000,
};

/* ---------------------------------------------------------------- options */

int kl_migrate_address(struct kl_cli *cli, const char *given_as, const char *text, bool with_path,
                       struct kl_url *url, const char **out)
{
    const char *path = kl_url_parse(text, url) == KL_OK ? strstr(text, "//") + 2 : NULL;
    size_t n = strlen(text);
    char why[200];

    if (path == NULL && !kl_fetch_load(why, sizeof why)) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s", why);
    }
    path = path == NULL || strchr(text, '?') != NULL ? NULL : path + strcspn(path, "/");
    if (path == NULL || (!with_path && strlen(path) > 1)) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE, "%s must be https://HOST or https://HOST:PORT, %s", given_as,
            with_path ? "with or without a path, or unix://PATH" : "without a path");
    }
    if (url->plain && !url->loopback) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "%s: http:// would send credentials and secrets unencrypted, so it "
                               "is accepted only for a loopback address; use https://",
                               given_as);
    }
    n -= text[n - 1] == '/';
    *out = kl_cli_copy_text(cli, text, n);
    return KL_CLI_OK;
}

int kl_migrate_read_text(struct kl_cli *cli, const char *path, size_t max, const char *what,
                         const char **out)
{
    uint8_t *file = NULL;
    size_t n = 0;
    const int code = kl_cli_read(cli, path, max, what, &file, &n);

    return code == KL_CLI_OK ? kl_cli_saved_text(cli, path, kl_bytes_of(file, n), out) : code;
}

int kl_migrate_set_ca(struct kl_migrate *run, const char *given_as, const char *pem)
{
    run->ca = pem;
    return strstr(pem, "CERTIFICATE-----") != NULL
               ? KL_CLI_OK
               : kl_cli_complain(run->cli, KL_CLI_BAD_INPUT,
                                 "%s holds no certificate in PEM format", given_as);
}

int kl_migrate_ca_file(struct kl_migrate *run, const char *given_as, const char *path)
{
    const char *pem = "";
    const int code = kl_migrate_read_text(run->cli, path, KL_MIGRATE_CA_MAX, "CA file", &pem);

    return code == KL_CLI_OK
               ? kl_migrate_set_ca(run, kl_cli_format(run->cli, "%s %s: the file", given_as, path),
                                   pem)
               : code;
}

int kl_migrate_open(struct kl_cli *cli, struct kl_migrate *run)
{
    run->cli = cli;
    run->token = KL_BUF(SIZE_MAX);
    return cli->args.given[KL_OPT_FROM_CA_FILE]
               ? kl_migrate_ca_file(run, "--from-ca-file", cli->args.text[KL_OPT_FROM_CA_FILE])
               : KL_CLI_OK;
}

/* ---------------------------------------------------------------- requests */

/* Makes all workers wait, because a service throttles the caller and not one connection. */
static void pause_all(struct kl_migrate *run, uint64_t ms)
{
    const uint64_t until = kl_os_monotonic_us() + ms * 1000;
    uint64_t before = atomic_load(&run->pause_until_us);

    while (before < until && !atomic_compare_exchange_weak(&run->pause_until_us, &before, until)) {
    }
}

bool kl_migrate_wait(struct kl_migrate *run, uint64_t ms)
{
    const uint64_t until_us = kl_os_monotonic_us() + ms * 1000;

    while (!atomic_load(&run->finished) && kl_os_monotonic_us() < until_us) {
        kl_os_sleep_us(POLL_US);
    }
    return !atomic_load(&run->finished);
}

/* Sends a request, and follows the redirects by which a standby node of Vault names the active one.
 * Each request starts at the source's own address, so a run survives a failover. */
static enum kl_status fetch(struct kl_migrate_worker *w, struct kl_fetch request, char *why,
                            size_t why_len)
{
    struct kl_migrate *run = w->run;
    char location[KL_URL_MAX + 1] = "";

    request.ca = run->ca;
    request.route = run->route;
    request.timeout_ms = REQUEST_MS;
    request.allow_http = true; /* kl_migrate_address() has limited this to loopback addresses. */
    request.session = w->session;
    request.location = location;
    for (unsigned redirects = 0;; redirects++) {
        const enum kl_status st = kl_fetch(&request, &w->http, &w->body, why, why_len);
        struct kl_url to;

        if (st != KL_PROTOCOL || !run->follows_redirects || kl_url_parse(location, &to) != KL_OK) {
            return st;
        }
        if (to.plain && !(run->url.plain && to.loopback)) {
            (void)snprintf(why, why_len,
                           "the server redirects to http://%s, which would send the token "
                           "unencrypted",
                           to.origin);
            return st;
        }
        atomic_store(&run->answered, true);
        if (redirects == REDIRECTS_MAX) {
            /* Nodes can name each other during an election, so this failure may be temporary. */
            (void)snprintf(why, why_len, "there were more than %d redirects", REDIRECTS_MAX);
            return KL_UNAVAILABLE;
        }
        request.url = kl_cli_format(&w->cli, "%s", location);
        request.route.unix_socket = NULL;
    }
}

static enum kl_status attempt(struct kl_migrate_worker *w, const struct kl_fetch *request,
                              char *why, size_t why_len)
{
    const struct kl_migrate *run = w->run;
    enum kl_status st;

    kl_buf_clear(&w->body);
    json_decref(w->json);
    w->json = NULL;
    w->http = 0;
    st = atomic_load(request->stop) ? KL_CANCELLED : fetch(w, *request, why, why_len);
    if (st == KL_OK && w->body.len != 0) {
        /* The parser's error text is dropped, because it quotes the response. */
        w->json = json_loadb((const char *)w->body.ptr, w->body.len, run->source.json_flags, NULL);
    }
    return st;
}

/* Returns true for a status that may change soon. Vault answers 412 while a replica catches up. */
static bool is_temporary(unsigned http)
{
    return http == 429 || http == 408 || http == 412 || http >= 500;
}

bool kl_migrate_send_once(struct kl_migrate_worker *w, const char *url, const char *json,
                          unsigned *after_s)
{
    unsigned login = 0;
    const struct kl_fetch request = {.url = url,
                                     .stop = &w->run->finished,
                                     .retry_after_s = after_s,
                                     .headers = kl_migrate_headers(w, &login),
                                     .content_type = json == NULL ? NULL : "application/json",
                                     .content = kl_bytes_str(json == NULL ? "" : json)};

    return attempt(w, &request, w->why, sizeof w->why) == KL_OK && !is_temporary(w->http);
}

static bool not_sent(struct kl_migrate_worker *w, const char *url, enum kl_status st,
                     const char *why)
{
    const char *socket = w->run->route.unix_socket;
    const char *host = socket != NULL ? socket : strstr(url, "//") + 2;
    /* Only the source for Vault has headers of its own. */
    const bool unverified =
        w->run->headers_n != 0 && kl_cli_env(&w->cli, "VAULT_SKIP_VERIFY") != NULL;

    if (atomic_load(&w->run->stop)) {
        return kl_migrate_fail(w, KL_CLI_UNAVAILABLE, "the run ended before this object was done");
    }
    (void)kl_migrate_fail(
        w, st == KL_TOO_LARGE || st == KL_INVALID_ARGUMENT ? KL_CLI_BAD_INPUT : KL_CLI_UNAVAILABLE,
        "the request to %.*s failed: %s%s", (int)strcspn(host, socket != NULL ? "" : "/?"), host,
        why,
        st == KL_UNAUTHENTICATED && unverified
            ? "; kluis ignores VAULT_SKIP_VERIFY, so give the CA with --from-ca-file"
        : st == KL_UNAUTHENTICATED && w->run->route.server_name != NULL
            ? "; check VAULT_TLS_SERVER_NAME, and give the server's CA with --from-ca-file"
        : st == KL_UNAUTHENTICATED ? "; give its CA with --from-ca-file"
        : st == KL_PROTOCOL        ? "; give the address of the active server"
                                   : "");
    return st == KL_TOO_LARGE ? false : kl_migrate_stop(w);
}

bool kl_migrate_send(struct kl_migrate_worker *w, struct kl_fetch request)
{
    struct kl_migrate *run = w->run;
    unsigned failures = 0, throttled = 0, after_s = 0;

    request.stop = &run->stop;
    request.retry_after_s = &after_s;
    for (uint64_t backoff_ms = BACKOFF_FIRST_MS;;) {
        char why[512] = "the run has ended";
        enum kl_status st;

        while (!atomic_load(&run->stop) &&
               kl_os_monotonic_us() < atomic_load(&run->pause_until_us)) {
            kl_os_sleep_us(POLL_US);
        }
        st = attempt(w, &request, why, sizeof why);
        if (st != KL_OK) {
            /* A source that never answered probably has a wrong address, so it gets no retry. */
            if ((st != KL_UNAVAILABLE && st != KL_TIMEOUT) || !atomic_load(&run->answered) ||
                ++failures > FAILURES_MAX) {
                return not_sent(w, request.url, st, why);
            }
            after_s = 0;
        } else if (!is_temporary(w->http)) {
            atomic_store(&run->answered, true);
            return true;
        } else if (after_s > RETRY_AFTER_MAX_S) {
            (void)kl_migrate_fail(w, KL_CLI_UNAVAILABLE,
                                  "the source asks to wait %u s, and the limit is %d s", after_s,
                                  RETRY_AFTER_MAX_S);
            return kl_migrate_stop(w);
        } else if (w->http == 429 ? ++throttled > THROTTLED_MAX : ++failures > FAILURES_MAX) {
            /* HTTP 500 can be the fault of one object, which must not block all the others. */
            (void)kl_migrate_refused(w, "read from the source");
            return w->http == 500 ? false : kl_migrate_stop(w);
        }
        pause_all(run, after_s != 0 ? (uint64_t)after_s * 1000 : backoff_ms);
        backoff_ms = kl_backoff(backoff_ms, BACKOFF_MAX_MS, 1);
    }
}

bool kl_migrate_get(struct kl_migrate_worker *w, const char *url)
{
    struct kl_migrate *run = w->run;
    struct kl_url to;
    unsigned login = 0;

    if (kl_url_parse(url, &to) != KL_OK) {
        return kl_migrate_fail(w, KL_CLI_BAD_INPUT,
                               "a name or link of the source does not give a valid URL of at most "
                               "%d bytes",
                               KL_URL_MAX);
    }
    if (to.plain != run->url.plain || strcmp(to.origin, run->url.origin) != 0) {
        (void)kl_migrate_fail(w, KL_CLI_BAD_INPUT,
                              "the source's nextLink leads to %s://%s, and the token is sent only "
                              "to %s; if that is the vault's own address, give it as --from",
                              to.plain ? "http" : "https", to.origin, run->from);
        return kl_migrate_stop(w);
    }
    if (run->source.log_in != NULL && !kl_migrate_replace_token(w, 0)) {
        return false;
    }
    for (bool again = true;; again = false) {
        const struct kl_fetch request = {.url = url, .headers = kl_migrate_headers(w, &login)};

        if (!kl_migrate_send(w, request)) {
            return false;
        }
        /* Vault refuses an expired token with 403, which is no reason for a new login to Azure. */
        if (!again || (w->http != 401 && (w->http != 403 || run->source.log_in != NULL))) {
            break;
        }
        if (!kl_migrate_replace_token(w, login)) {
            if (run->source.log_in != NULL) {
                return false;
            }
            break;
        }
    }
    if (w->http != 401) {
        return true;
    }
    (void)kl_migrate_refused(w, "use the token, which may have expired or be for another service");
    return kl_migrate_stop(w);
}

const char *kl_migrate_text(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text == NULL ? "" : text;
}

bool kl_migrate_refused(struct kl_migrate_worker *w, const char *what)
{
    /* These are the error formats of Azure Key Vault, of OAuth 2.0 and of Vault. */
    const char *text = kl_migrate_text(json_object_get(w->json, "error"), "message");
    const char *first = json_string_value(json_array_get(json_object_get(w->json, "errors"), 0));

    if (w->http == 200) {
        return kl_migrate_fail(w, KL_CLI_BAD_INPUT,
                               "cannot %s: the response does not have the documented format; "
                               "check --from",
                               what);
    }
    text = text[0] != '\0' ? text : kl_migrate_text(w->json, "error_description");
    text = first == NULL ? text : first;
    return kl_migrate_fail(w,
                           w->http == 401 || w->http == 403   ? KL_CLI_DENIED
                           : w->http == 404                   ? KL_CLI_NOT_FOUND
                           : w->http == 429 || w->http >= 500 ? KL_CLI_UNAVAILABLE
                                                              : KL_CLI_BAD_INPUT,
                           "cannot %s: HTTP %u%s%.400s", what, w->http, text[0] == '\0' ? "" : ": ",
                           text);
}

/* ---------------------------------------------------------------- versions */

struct kl_migrate_version *kl_migrate_version_add(struct kl_cli *cli,
                                                  struct kl_migrate_versions *to)
{
    if (to->n == to->room) {
        const struct kl_migrate_version *before = to->at;

        to->room = 2 * to->room + 4;
        to->at = kl_cli_alloc(cli, to->room * sizeof *to->at);
        if (to->n != 0) {
            memcpy(to->at, before, to->n * sizeof *to->at);
        }
    }
    to->at[to->n].content_type = "";
    return &to->at[to->n++];
}

static int by_order(const void *left, const void *right)
{
    const struct kl_migrate_version *a = left, *b = right;

    if (a->order != b->order) {
        return a->order < b->order ? -1 : 1;
    }
    if (a->serial != b->serial) {
        return a->serial < b->serial ? -1 : 1;
    }
    return strcmp(a->key, b->key);
}

void kl_migrate_versions_sort(struct kl_migrate_versions *versions)
{
    if (versions->n > 1) {
        qsort(versions->at, versions->n, sizeof *versions->at, by_order);
    }
}

void kl_migrate_make_current(struct kl_migrate_versions *versions, size_t nth)
{
    const struct kl_migrate_version current = versions->at[nth];

    memmove(&versions->at[nth], &versions->at[nth + 1], (versions->n - nth - 1) * sizeof current);
    versions->at[versions->n - 1] = current;
}

static int by_key(const void *a, const void *b)
{
    return strcmp(((const struct kluis_tag *)a)->key, ((const struct kluis_tag *)b)->key);
}

void kl_migrate_take_tags(struct kl_cli *cli, json_t *tags, struct kl_migrate_version *to)
{
    const char *key;
    json_t *value;

    to->tags = kl_cli_alloc(cli, json_object_size(tags) * sizeof *to->tags);
    json_object_foreach(tags, key, value)
    {
        if (strcmp(key, KL_MIGRATE_TAG) != 0) {
            to->tags[to->tags_n++] = (struct kluis_tag){
                kl_cli_format(cli, "%s", key),
                kl_cli_format(cli, "%s", json_is_string(value) ? json_string_value(value) : "")};
        }
    }
    qsort(to->tags, to->tags_n, sizeof *to->tags, by_key);
}
