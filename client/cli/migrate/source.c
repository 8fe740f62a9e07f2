/* Sends requests to the source of a migration, and holds the helpers that both sources share. */
#include "client/cli/migrate/migrate.h"
#include "common/os/os.h"

#include <stdlib.h>
#include <string.h>
#include <time.h>

enum {
    CA_FILE_MAX = 4 << 20,
    REQUEST_MS = 60000,
    FAILURES_MAX = 5,   /* Retries of one request after a server or connection error. */
    THROTTLED_MAX = 20, /* Retries of one request after HTTP 429. */
    RETRY_AFTER_MAX_S = 600,
    BACKOFF_FIRST_MS = 500,
    BACKOFF_MAX_MS = 16000,
    NAP_NS = 50000000,
};

/* ---------------------------------------------------------------- options */

int kl_migrate_address(struct kl_cli *cli, enum kl_cli_opt option, struct kl_url *url,
                       const char **out)
{
    const char *text = cli->args.text[option];
    const char *name = kl_cli_options[option].name;
    const char *rest = kl_url_parse(text, url) == KL_OK ? strstr(text, "//") + 2 : NULL;

    rest = rest == NULL ? NULL : rest + strcspn(rest, "/?");
    if (rest == NULL || (rest[0] != '\0' && strcmp(rest, "/") != 0)) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "%s must be https://HOST or https://HOST:PORT, without a path",
                               name);
    }
    if (url->plain && !url->loopback) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "%s: http:// would send credentials and secrets unencrypted, so it "
                               "is accepted only for a loopback address; use https://",
                               name);
    }
    *out = kl_cli_keep_text(cli, text, (size_t)(rest - text));
    return KL_CLI_OK;
}

static int read_text(struct kl_cli *cli, enum kl_cli_opt option, size_t max, const char *what,
                     const char **out)
{
    const char *path = cli->args.text[option];
    uint8_t *file = NULL;
    size_t n = 0;
    const int code = kl_cli_read(cli, path, max, what, &file, &n);

    return code == KL_CLI_OK ? kl_cli_saved_text(cli, path, kl_bytes_of(file, n), out) : code;
}

bool kl_migrate_is_token(const char *text)
{
    size_t n = 0;

    while (text[n] > ' ' && text[n] <= '~') {
        n++;
    }
    return n != 0 && n <= KL_MIGRATE_TOKEN_MAX && text[n] == '\0';
}

int kl_migrate_credential(struct kl_cli *cli, enum kl_cli_opt option, const char **out)
{
    const char *text = "";
    const int code = read_text(cli, option, KL_MIGRATE_TOKEN_MAX, "credential", &text);
    size_t n;

    if (code != KL_CLI_OK) {
        return code;
    }
    text += strspn(text, " \t\n");
    n = strlen(text);
    while (n != 0 && strchr(" \t\n", text[n - 1]) != NULL) {
        n--;
    }
    *out = kl_cli_keep_text(cli, text, n);
    return kl_migrate_is_token(*out) && text[0] != '{' && text[0] != '"'
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "%s %s: the file must hold only the credential, on one line and "
                                 "without quotes or blanks; with az, use --output tsv",
                                 kl_cli_options[option].name, cli->args.text[option]);
}

int kl_migrate_open(struct kl_cli *cli, struct kl_migrate *run)
{
    int code = kl_migrate_address(cli, KL_OPT_FROM, &run->url, &run->from);

    run->cli = cli;
    run->scope = "";
    run->token = KL_BUF(SIZE_MAX);
    if (code == KL_CLI_OK && cli->args.given[KL_OPT_FROM_CA_FILE]) {
        code = read_text(cli, KL_OPT_FROM_CA_FILE, CA_FILE_MAX, "CA file", &run->ca);
    }
    if (code == KL_CLI_OK && run->ca != NULL && strstr(run->ca, "CERTIFICATE-----") == NULL) {
        code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "--from-ca-file %s: the file holds no certificate in PEM format",
                               cli->args.text[KL_OPT_FROM_CA_FILE]);
    }
    return code;
}

void kl_migrate_set_token(struct kl_migrate *run, const char *token)
{
    kl_buf_clear(&run->token);
    kl_cli_add(&run->token, run->source.token_header, strlen(run->source.token_header));
    kl_cli_add(&run->token, token, strlen(token) + 1);
    run->logins++;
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

static enum kl_status attempt(struct kl_migrate_worker *w, const struct kl_fetch *request,
                              char *why, size_t why_len)
{
    struct kl_migrate *run = w->run;
    enum kl_status st;

    while (!atomic_load(&run->stop) && kl_os_monotonic_us() < atomic_load(&run->pause_until_us)) {
        (void)nanosleep(&(struct timespec){.tv_nsec = NAP_NS}, NULL);
    }
    kl_buf_clear(&w->body);
    json_decref(w->json);
    w->json = NULL;
    w->http = 0;
    st = atomic_load(&run->stop) ? KL_CANCELLED
                                 : kl_fetch(request, &w->http, &w->body, why, why_len);
    if (st == KL_OK && w->body.len != 0) {
        /* The parser's error text is dropped, because it quotes the response. */
        w->json = json_loadb((const char *)w->body.ptr, w->body.len, run->source.json_flags, NULL);
    }
    return st;
}

static bool not_sent(struct kl_migrate_worker *w, const char *url, enum kl_status st,
                     const char *why)
{
    const char *host = strstr(url, "//") + 2;

    if (atomic_load(&w->run->stop)) {
        return kl_migrate_fail(w, KL_CLI_UNAVAILABLE, "the run ended before this object was done");
    }
    (void)kl_migrate_fail(
        w, st == KL_TOO_LARGE || st == KL_INVALID_ARGUMENT ? KL_CLI_BAD_INPUT : KL_CLI_UNAVAILABLE,
        "the request to %.*s failed: %s%s", (int)strcspn(host, "/?"), host, why,
        st == KL_UNAUTHENTICATED ? "; give its CA with --from-ca-file"
        : st == KL_PROTOCOL      ? "; give the address of the active server"
                                 : "");
    return st == KL_TOO_LARGE ? false : kl_migrate_stop(w);
}

bool kl_migrate_send(struct kl_migrate_worker *w, struct kl_fetch request)
{
    struct kl_migrate *run = w->run;
    unsigned failures = 0, throttled = 0, after_s = 0;

    request.ca = run->ca;
    request.timeout_ms = REQUEST_MS;
    request.stop = &run->stop;
    request.allow_http = true; /* kl_migrate_address() has limited this to loopback addresses. */
    request.session = w->session;
    request.retry_after_s = &after_s;
    for (uint64_t backoff_ms = BACKOFF_FIRST_MS;;) {
        char why[512] = "the run has ended";
        const enum kl_status st = attempt(w, &request, why, sizeof why);

        if (st != KL_OK) {
            /* A source that never answered probably has a wrong address, so it gets no retry. */
            if ((st != KL_UNAVAILABLE && st != KL_TIMEOUT) || !atomic_load(&run->answered) ||
                ++failures > FAILURES_MAX) {
                return not_sent(w, request.url, st, why);
            }
            after_s = 0;
        } else if (w->http != 429 && w->http != 408 && w->http != 412 && w->http < 500) {
            /* Vault answers 412 while a replica is catching up. */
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
        backoff_ms = backoff_ms < BACKOFF_MAX_MS ? 2 * backoff_ms : backoff_ms;
    }
}

/* Returns the header with the token. It first logs in again if login number *login was the last,
 * so that the workers renew an expired token only once. Returns NULL if that fails. */
static const char *token_header(struct kl_migrate_worker *w, unsigned *login)
{
    struct kl_migrate *run = w->run;
    const char *header = NULL;

    (void)pthread_mutex_lock(&run->login_lock);
    if (run->logins != *login || run->source.log_in(w)) {
        header = kl_cli_keep_text(&w->cli, (const char *)run->token.ptr, run->token.len);
    }
    *login = run->logins;
    (void)pthread_mutex_unlock(&run->login_lock);
    return header;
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
    for (int tries = run->source.log_in == NULL ? 1 : 2; tries > 0; tries--) {
        const char *headers[] = {token_header(w, &login), run->extra_header, NULL};

        if (headers[0] == NULL ||
            !kl_migrate_send(w, (struct kl_fetch){.url = url, .headers = headers})) {
            return false;
        }
        if (w->http != 401) {
            return true;
        }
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
        to->at = kl_cli_keep(cli, to->room * sizeof *to->at);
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

    to->tags = kl_cli_keep(cli, json_object_size(tags) * sizeof *to->tags);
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
