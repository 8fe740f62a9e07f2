/* Implements kluis migrate azure, which reads a key vault over version 7.4 of the REST API. */
#include "client/cli/commands.h"
#include "client/cli/migrate/migrate.h"
#include "client/cli/output/output.h"
#include "common/base64.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <string.h>

#define API           "api-version=7.4"
#define PAGED         "?" API "&maxresults=25"
#define PUBLIC_VAULTS ".vault.azure.net:443"
#define PUBLIC_LOGIN  "https://login.microsoftonline.com"

enum { PAGES_MAX = 200000, VERSION_LEN_MAX = 64 };

struct principal {
    const char *token_url, *client_id, *secret, *scope;
};

/* ---------------------------------------------------------------- lists */

typedef bool (*item_fn)(struct kl_migrate_worker *w, json_t *item, void *arg);

/* Calls `each` for every item of a list. A page may be empty and still have a successor. */
static bool walk(struct kl_migrate_worker *w, const char *url, const char *what, item_fn each,
                 void *arg)
{
    for (size_t pages = 0; pages < PAGES_MAX; pages++) {
        const json_t *items;
        const char *next;

        if (!kl_migrate_get(w, url)) {
            return false;
        }
        items = json_object_get(w->json, "value");
        if (w->http != 200 || !(json_is_array(items) || json_is_null(items))) {
            return kl_migrate_refused(w, what);
        }
        for (size_t i = 0; i < json_array_size(items); i++) {
            if (!each(w, json_array_get(items, i), arg)) {
                return false;
            }
        }
        next = kl_migrate_text(w->json, "nextLink");
        if (next[0] == '\0') {
            return true;
        }
        if (strcmp(next, url) == 0) {
            break;
        }
        url = kl_cli_format(&w->cli, "%s", next);
    }
    return kl_migrate_fail(w, KL_CLI_BAD_INPUT,
                           "cannot %s: nextLink repeats a page, or there are more than %d pages",
                           what, PAGES_MAX);
}

/* Returns a segment of the id https://HOST/COLLECTION/NAME/VERSION, where 0 is the collection. Only
 * segments are used, so that an id cannot direct a request. */
static const char *segment(struct kl_migrate_worker *w, const char *id, unsigned nth)
{
    for (unsigned i = 0; i < nth + 3 && id != NULL; i++) {
        id = strchr(id, '/');
        id = id == NULL ? NULL : id + 1;
    }
    return id == NULL ? "" : kl_cli_copy_text(&w->cli, id, strcspn(id, "/"));
}

static bool add_object(struct kl_migrate_worker *w, json_t *item, void *arg)
{
    static const char *const collections[] = {"secrets", "certificates", "keys"};
    enum kl_migrate_kind kind = *(const enum kl_migrate_kind *)arg;
    const char *name = segment(w, kl_migrate_text(item, kind == KL_MIGRATE_KEY ? "kid" : "id"), 1);
    struct kl_migrate_object *object;

    if (kl_object_name_check(name, NULL) != KL_OK) {
        return kl_migrate_refused(w, "read the name of an object");
    }
    /* A managed secret or key belongs to the certificate of its name. */
    kind = json_is_true(json_object_get(item, "managed")) ? KL_MIGRATE_CERTIFICATE : kind;
    object = kl_migrate_add(w, kind, kl_cli_format(&w->cli, "%s/%s", collections[kind], name),
                            kind == KL_MIGRATE_KEY ? NULL : name);
    if (object != NULL && kind == KL_MIGRATE_KEY) {
        kl_migrate_note(object, "a key vault does not release private keys; import the key from "
                                "its origin, or create a new one");
    }
    return !atomic_load(&w->run->stop);
}

static bool list_kind(struct kl_migrate_worker *w, enum kl_migrate_kind kind, const char *name,
                      const char *query)
{
    struct kl_migrate_object *object;

    if (walk(w, kl_cli_format(&w->cli, "%s/%s" PAGED "%s", w->run->from, name, query),
             kl_cli_format(&w->cli, "list the source's %s", name), add_object, &kind)) {
        return true;
    }
    if (w->http != 403 || kind == KL_MIGRATE_SECRET) {
        return false;
    }
    /* A principal for secrets alone can still migrate those. */
    object = kl_migrate_add(w, KL_MIGRATE_FOLDER, name, NULL);
    if (object != NULL) {
        kl_migrate_note(object, w->why);
    }
    return true;
}

static bool list(struct kl_migrate_worker *w)
{
    return list_kind(w, KL_MIGRATE_SECRET, "secrets", "") &&
           list_kind(w, KL_MIGRATE_CERTIFICATE, "certificates", "&includePending=true") &&
           list_kind(w, KL_MIGRATE_KEY, "keys", "");
}

/* ---------------------------------------------------------------- versions */

static uint64_t seconds(const json_t *attributes, const char *name)
{
    const json_int_t value = json_integer_value(json_object_get(attributes, name));

    return value < 0 ? 0 : (uint64_t)value;
}

static bool take_thumbprint(const json_t *item, struct kl_migrate_version *to)
{
    const struct kl_bytes text = kl_bytes_str(kl_migrate_text(item, "x5t"));
    uint8_t bytes[KL_MIGRATE_THUMBPRINT_LEN + 1];
    size_t n = 0;

    if (text.len > kl_base64_len(sizeof to->thumbprint) || !kl_base64url_decode(text, bytes, &n) ||
        n != sizeof to->thumbprint) {
        return false;
    }
    memcpy(to->thumbprint, bytes, n);
    return true;
}

static bool add_version(struct kl_migrate_worker *w, json_t *item, void *arg)
{
    struct kl_migrate_versions *all = arg;
    const json_t *attributes = json_object_get(item, "attributes");
    const char *key = segment(w, kl_migrate_text(item, "id"), 2);
    const size_t n = strspn(key, KL_CLI_ALPHANUMERIC);
    struct kl_migrate_version v = {.key = key, .content_type = ""};
    char created[KL_DATETIME_LEN] = "";

    if (n == 0 || n > VERSION_LEN_MAX || key[n] != '\0' || !json_is_object(attributes)) {
        return kl_migrate_refused(w, "list the versions");
    }
    if (all->n == KL_VERSIONS_MAX) {
        return kl_migrate_fail(w, KL_CLI_BAD_INPUT, "an object can have at most %d versions",
                               KL_VERSIONS_MAX);
    }
    if (w->object->kind == KL_MIGRATE_SECRET) {
        v.content_type = kl_cli_format(&w->cli, "%s", kl_migrate_text(item, "contentType"));
        v.not_before_s = seconds(attributes, "nbf");
        v.expires_s = seconds(attributes, "exp");
    } else if (!take_thumbprint(item, &v)) {
        kl_migrate_note(w->object, "a version waits to be signed, and cannot be copied yet");
        return true;
    } else {
        v.valid_from_s = seconds(attributes, "nbf");
        v.valid_until_s = seconds(attributes, "exp");
    }
    v.order = seconds(attributes, "created");
    (void)kl_datetime_format(v.order, created);
    v.id = kl_cli_format(&w->cli, "%s@%s", key, created);
    v.enabled = !json_is_false(json_object_get(attributes, "enabled"));
    v.unreadable = v.enabled ? NULL : "is disabled";
    kl_migrate_take_tags(&w->cli, json_object_get(item, "tags"), &v);
    *kl_migrate_version_add(&w->cli, all) = v;
    return true;
}

static bool get_secret(struct kl_migrate_worker *w, const char *version)
{
    return kl_migrate_get(w, kl_cli_format(&w->cli, "%s/secrets%s/%s?" API, w->run->from,
                                           strchr(w->object->path, '/'), version));
}

static bool is_disabled(const struct kl_migrate_worker *w)
{
    const json_t *inner = json_object_get(json_object_get(w->json, "error"), "innererror");

    return w->http == 403 && strstr(kl_migrate_text(inner, "code"), "Disabled") != NULL;
}

/* Asks which of the versions of the last second is current, since dates have no fractions. */
static bool find_current(struct kl_migrate_worker *w, struct kl_migrate_versions *all)
{
    const char *key;

    if (!get_secret(w, "")) {
        return false;
    }
    if (w->http != 200 && !is_disabled(w)) {
        return kl_migrate_refused(w, "read the current version");
    }
    key = segment(w, kl_migrate_text(w->json, "id"), 2);
    for (size_t i = all->n; i-- > 0 && all->at[i].order == all->at[all->n - 1].order;) {
        if (w->http == 200 ? strcmp(all->at[i].key, key) == 0 : !all->at[i].enabled) {
            kl_migrate_make_current(all, i);
            return true;
        }
    }
    return kl_migrate_fail(w, KL_CLI_CONFLICT,
                           "the source changed while it was read; run the command again");
}

/* Notes a signing request, which the list of versions may omit. Its key stays in the source. */
static bool note_request(struct kl_migrate_worker *w)
{
    if (!kl_migrate_get(
            w, kl_cli_format(&w->cli, "%s/%s/pending?" API, w->run->from, w->object->path))) {
        return false;
    }
    if (w->http == 200 && strcmp(kl_migrate_text(w->json, "status"), "inProgress") == 0) {
        kl_migrate_note(w->object, "a request waits to be signed, and cannot be copied; merge or "
                                   "delete it in the source, and run the command again");
    } else if (w->http != 200 && w->http != 404) {
        (void)kl_migrate_refused(w, "look for a pending request");
        kl_migrate_note(w->object, w->why);
    }
    return true;
}

static bool versions(struct kl_migrate_worker *w, struct kl_migrate_versions *out)
{
    if (!walk(w, kl_cli_format(&w->cli, "%s/%s/versions" PAGED, w->run->from, w->object->path),
              "list the versions", add_version, out)) {
        /* A certificate whose first version waits to be signed may have no list. */
        if (w->http != 404 || w->object->kind != KL_MIGRATE_CERTIFICATE) {
            return false;
        }
    }
    if (w->object->kind == KL_MIGRATE_CERTIFICATE && !w->object->incomplete && !note_request(w)) {
        return false;
    }
    kl_migrate_versions_sort(out);
    return out->n < 2 || out->at[out->n - 2].order != out->at[out->n - 1].order ||
           find_current(w, out);
}

static bool contains(struct kl_bytes all, const char *part)
{
    const size_t n = strlen(part);

    for (size_t i = 0; i + n <= all.len; i++) {
        if (memcmp(all.ptr + i, part, n) == 0) {
            return true;
        }
    }
    return false;
}

/* Converts the secret of a certificate to a file for import. The policy tells only whether the next
 * version is exportable, so the file itself is searched for a private key. */
static bool take_file(struct kl_migrate_worker *w, struct kl_migrate_version *v)
{
    /* The start of the object identifiers of a plain and an encrypted key bag (RFC 7292). */
#define BAG "\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01"
    const bool pem = contains(v->value, "-----BEGIN ");

    if (!pem && !kl_cli_from_base64(&w->cli, v->value, &v->value)) {
        return kl_migrate_refused(w, "read the certificate's secret");
    }
    if (pem ? !contains(v->value, "PRIVATE KEY-----")
            : !contains(v->value, BAG "\x01") && !contains(v->value, BAG "\x02")) {
        v->unreadable = "has a private key that is not exportable";
    }
    return true;
}

static bool read_version(struct kl_migrate_worker *w, struct kl_migrate_version *v)
{
    const json_t *value;

    if (!get_secret(w, v->key)) {
        return false;
    }
    if (is_disabled(w)) {
        v->unreadable = "is disabled";
        v->enabled = false;
        return true;
    }
    value = json_object_get(w->json, "value");
    if (w->http != 200 || !json_is_string(value)) {
        return kl_migrate_refused(w, "read the value");
    }
    v->value.len = json_string_length(value);
    v->value.ptr = (uint8_t *)kl_cli_copy_text(&w->cli, json_string_value(value), v->value.len);
    return w->object->kind == KL_MIGRATE_SECRET || take_file(w, v);
}

static bool policy(struct kl_migrate_worker *w, const char **out)
{
    struct kl_buf text = KL_BUF(SIZE_MAX);

    if (!kl_migrate_get(
            w, kl_cli_format(&w->cli, "%s/%s/policy?" API, w->run->from, w->object->path))) {
        return false;
    }
    if (w->http != 200 || !json_is_object(w->json)) {
        return kl_migrate_refused(w, "read the policy");
    }
    /* These members describe the stored policy and certificate, and cannot be chosen. */
    (void)json_object_del(w->json, "attributes");
    (void)json_object_del(json_object_get(w->json, "x509_props"), "basic_constraints");
    kl_cli_add_json(&text, w->json, JSON_COMPACT);
    *out = kl_cli_copy_text(&w->cli, (const char *)text.ptr, text.len);
    kl_buf_wipe(&text);
    return true;
}

/* ---------------------------------------------------------------- credentials */

/* Gets a token with the client credentials grant of OAuth 2.0. */
static bool log_in(struct kl_migrate_worker *w)
{
    const struct principal *p = w->run->state;
    struct kl_buf form = KL_BUF(SIZE_MAX);
    bool sent;

    if (kl_form_add(&form, "grant_type", "client_credentials") != KL_OK ||
        kl_form_add(&form, "client_id", p->client_id) != KL_OK ||
        kl_form_add(&form, "client_secret", p->secret) != KL_OK ||
        kl_form_add(&form, "scope", p->scope) != KL_OK) {
        (void)kl_cli_must(NULL);
    }
    sent = kl_migrate_send(w, (struct kl_fetch){.url = p->token_url, .form = kl_buf_bytes(&form)});
    kl_buf_wipe(&form);
    if (sent && w->http == 200 && kl_migrate_is_token(kl_migrate_text(w->json, "access_token"))) {
        kl_migrate_set_token(w->run, kl_migrate_text(w->json, "access_token"));
        return true;
    }
    if (sent) {
        (void)kl_migrate_refused(w, "log in as the service principal");
        w->code = KL_CLI_DENIED;
    }
    return kl_migrate_stop(w);
}

static int read_principal(struct kl_cli *cli, struct kl_migrate *run, struct principal *p)
{
    const char *tenant = cli->args.text[KL_OPT_TENANT];
    const char *origin = run->url.origin;
    /* The resource of https://NAME.DOMAIN is https://DOMAIN. */
    const char *domain = origin + strcspn(origin, ".:");
    const char *authority = PUBLIC_LOGIN;
    struct kl_url url;
    int code = KL_CLI_OK;

    if (cli->args.given[KL_OPT_FROM_AUTHORITY]) {
        code = kl_migrate_address(cli, "--from-authority", cli->args.text[KL_OPT_FROM_AUTHORITY],
                                  false, &url, &authority);
    } else if (strcmp(domain, PUBLIC_VAULTS) != 0) {
        code = kl_cli_complain(cli, KL_CLI_USAGE,
                               "the source is not in Azure's public cloud; give the address of its "
                               "login service with --from-authority");
    }
    if (code == KL_CLI_OK &&
        (tenant[0] == '\0' || tenant[strspn(tenant, KL_CLI_ALPHANUMERIC ".-")] != '\0')) {
        code = kl_cli_complain(cli, KL_CLI_USAGE, "--tenant must be a UUID or a domain name");
    }
    domain += domain[0] == '.';
    p->scope = kl_cli_format(cli, "https://%.*s/.default", (int)strcspn(domain, ":"), domain);
    p->token_url = kl_cli_format(cli, "%s/%s/oauth2/v2.0/token", authority, tenant);
    p->client_id = cli->args.text[KL_OPT_FROM_CLIENT_ID];
    run->source.log_in = log_in;
    run->state = p;
    return code == KL_CLI_OK
               ? kl_migrate_credential(cli, "--from-client-secret-file",
                                       cli->args.text[KL_OPT_FROM_SECRET_FILE], &p->secret)
               : code;
}

int kl_cli_migrate_azure(struct kl_cli *cli)
{
    const bool *given = cli->args.given;
    const int parts =
        given[KL_OPT_TENANT] + given[KL_OPT_FROM_CLIENT_ID] + given[KL_OPT_FROM_SECRET_FILE];
    struct kl_migrate run = {.source = {.token_header = "Authorization: Bearer ",
                                        .json_flags = JSON_ALLOW_NUL,
                                        .list = list,
                                        .versions = versions,
                                        .read = read_version,
                                        .policy = policy},
                             .scope = ""};
    struct principal principal = {0};
    int code =
        kl_migrate_address(cli, "--from", cli->args.text[KL_OPT_FROM], false, &run.url, &run.from);

    code = code == KL_CLI_OK ? kl_migrate_open(cli, &run) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    if (given[KL_OPT_FROM_TOKEN_FILE] ? parts != 0 || given[KL_OPT_FROM_AUTHORITY] : parts != 3) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give either --from-token-file, or all of --tenant, "
                               "--from-client-id and --from-client-secret-file");
    }
    code = parts == 0 ? kl_migrate_token_file(&run, "--from-token-file",
                                              cli->args.text[KL_OPT_FROM_TOKEN_FILE])
                      : read_principal(cli, &run, &principal);
    if (code != KL_CLI_OK) {
        return code;
    }
    run.origin = kl_cli_format(cli, "%s/", run.url.origin);
    return kl_migrate_run(&run, NULL);
}
