/*
 * Implements kluis migrate vault, which reads the KV secrets engine of HashiCorp Vault or OpenBao.
 * An object's path includes the mount, as in "secret/shop/db".
 */
#include "client/cli/commands.h"
#include "client/cli/migrate/migrate.h"
#include "client/cli/util/times.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <string.h>

/* Vault stores integers of any size. Values are copied as text, so no precision is lost. */
#define JSON_FLAGS (JSON_ALLOW_NUL | JSON_DECODE_INT_AS_REAL)

enum { DEPTH_MAX = 64, PATH_LEN_MAX = 400 };

/* ---------------------------------------------------------------- JSON text */

static void advance(struct kl_bytes *text, size_t n)
{
    text->ptr += n;
    text->len -= n;
}

static void skip_blanks(struct kl_bytes *text)
{
    while (text->len != 0 && text->ptr[0] != '\0' && strchr(" \t\r\n", text->ptr[0]) != NULL) {
        advance(text, 1);
    }
}

static bool take_mark(struct kl_bytes *text, char mark)
{
    skip_blanks(text);
    if (text->len == 0 || text->ptr[0] != (uint8_t)mark) {
        return false;
    }
    advance(text, 1);
    return true;
}

/* Parses the next value, sets *span to its text and returns it, or returns NULL. */
static json_t *take_value(struct kl_bytes *text, struct kl_bytes *span)
{
    json_error_t end;
    json_t *value;

    skip_blanks(text);
    value = json_loadb((const char *)text->ptr, text->len,
                       JSON_FLAGS | JSON_DECODE_ANY | JSON_DISABLE_EOF_CHECK, &end);
    if (value != NULL) {
        *span = kl_bytes_of(text->ptr, (size_t)end.position);
        advance(text, span->len);
    }
    return value;
}

bool kl_migrate_member(struct kl_bytes object, const char *name, struct kl_bytes *out)
{
    for (char mark = '{'; take_mark(&object, mark); mark = ',') {
        struct kl_bytes span = {0};
        json_t *key = take_value(&object, &span);
        json_t *value =
            json_is_string(key) && take_mark(&object, ':') ? take_value(&object, &span) : NULL;
        const bool valid = value != NULL;
        const bool found = valid && strcmp(json_string_value(key), name) == 0;

        json_decref(key);
        json_decref(value);
        if (found) {
            *out = span;
        }
        if (found || !valid) {
            return found;
        }
    }
    return false;
}

/* ---------------------------------------------------------------- requests */

static const char *encoded(struct kl_cli *cli, const char *path)
{
    char *out = kl_cli_alloc(cli, 3 * strlen(path) + 1);

    for (char *to = out; *path != '\0'; path++) {
        if (strchr(KL_CLI_ALPHANUMERIC "/-._~", *path) != NULL) {
            *to++ = *path;
        } else {
            to += snprintf(to, 4, "%%%02X", (unsigned char)*path);
        }
    }
    return out;
}

/* Asks for the mount of --path, as the vault command does. Any capability below a mount allows
 * this request. */
static bool get_mount(struct kl_migrate_worker *w)
{
    return kl_migrate_get(w, kl_cli_format(&w->cli, "%s/v1/sys/internal/ui/mounts/%s", w->run->from,
                                           encoded(&w->cli, w->run->scope)));
}

/* Reads a path. KV version 2 has `part` between the mount and the rest of the path. */
static bool get(struct kl_migrate_worker *w, const char *part, const char *path, const char *query)
{
    const char *mount = w->run->state;

    return kl_migrate_get(w, kl_cli_format(&w->cli, "%s/v1/%s%s%s%s", w->run->from,
                                           encoded(&w->cli, mount), w->run->unversioned ? "" : part,
                                           encoded(&w->cli, path + strlen(mount)), query));
}

/* Records an error response. Vault answers 403 both for a forbidden path and for an expired token,
 * and only the second ends the run. */
static bool refused(struct kl_migrate_worker *w, const char *what)
{
    (void)kl_migrate_refused(w, what);
    if (w->http == 403 && get_mount(w) && w->http == 403) {
        (void)kl_migrate_fail(w, KL_CLI_DENIED,
                              "the source no longer accepts the token, which may have expired; use "
                              "one that can be renewed, or replace it in its file during the run");
        return kl_migrate_stop(w);
    }
    return false;
}

static json_t *data_of(const struct kl_migrate_worker *w)
{
    return w->http == 200 ? json_object_get(w->json, "data") : NULL;
}

/* Returns true if Vault itself says that nothing is at the path. A 404 for a missing mount has an
 * error text, and that of a gateway has another format. */
static bool is_absent(const struct kl_migrate_worker *w)
{
    const json_t *errors = json_object_get(w->json, "errors");

    return w->http == 404 && (json_is_array(errors) ? json_array_size(errors) == 0
                                                    : json_object_get(w->json, "data") != NULL);
}

/* ---------------------------------------------------------------- lists */

static const char *name_for(struct kl_cli *cli, const char *path)
{
    char *name = kl_cli_alloc(cli, 2 * strlen(path) + 1);

    for (char *to = name; *path != '\0'; path++) {
        if (strchr(KL_CLI_ALPHANUMERIC, *path) != NULL) {
            *to++ = *path;
        } else if (((unsigned char)*path & 0xc0) != 0x80) { /* One dash stands for a character. */
            *to++ = '-';
        }
        if (*path == '/') {
            *to++ = '-';
        }
    }
    return name;
}

/* Returns true unless a segment of the path is empty, "." or "..", which a URL cannot carry. */
static bool is_path(const char *path)
{
    do {
        const size_t n = strcspn(path, "/");

        if (n <= 2 && strspn(path, ".") == n) {
            return false;
        }
        path += n + (path[n] == '/');
    } while (*path != '\0');
    return true;
}

/* Adds a secret. `named` is the end of its path that gives the name. */
static void add_secret(struct kl_migrate_worker *w, const char *path, const char *named)
{
    const char *name = name_for(&w->cli, named);

    if (kl_migrate_add(w, KL_MIGRATE_SECRET, path, name) != NULL && strcmp(name, named) != 0) {
        w->run->renamed++;
    }
}

static void add_failure(struct kl_migrate_worker *w, const char *path)
{
    struct kl_migrate_object *object = kl_migrate_add(w, KL_MIGRATE_FOLDER, path, NULL);

    if (object != NULL) {
        object->result = KL_MIGRATE_FAILED;
        object->code = w->code;
        kl_migrate_note(object, w->why);
    }
}

/* Appends the keys of a folder, whose path ends with a slash. A policy of OpenBao can shorten a
 * list without notice (pagination_limit), so the keys after the highest one are requested until
 * none is new. Vault ignores that parameter, and both answer 404 for an empty list. */
static bool list_keys(struct kl_migrate_worker *w, const char *folder, json_t *keys)
{
    const char *after = NULL;

    while (json_array_size(keys) <= KL_MIGRATE_OBJECTS_MAX) {
        const json_t *page;
        const char *highest = after;

        if (!get(w, "metadata/", folder,
                 after == NULL
                     ? "?list=true"
                     : kl_cli_format(&w->cli, "?list=true&after=%s", encoded(&w->cli, after)))) {
            return false;
        }
        page = json_object_get(data_of(w), "keys");
        if (!json_is_array(page)) {
            return is_absent(w) || refused(w, kl_cli_format(&w->cli, "list %s", folder));
        }
        for (size_t i = 0; i < json_array_size(page); i++) {
            json_t *key = json_array_get(page, i);
            const char *text = json_is_string(key) ? json_string_value(key) : "";

            if (after == NULL || strcmp(text, after) > 0) {
                kl_cli_append(keys, json_incref(key));
                highest = highest == NULL || strcmp(text, highest) > 0 ? text : highest;
            }
        }
        if (highest == after) {
            return true;
        }
        after = highest;
    }
    return kl_migrate_fail(w, KL_CLI_BAD_INPUT, "%s has more than %d entries", folder,
                           KL_MIGRATE_OBJECTS_MAX);
}

/* Adds the secrets below a folder. */
static bool list_folder(struct kl_migrate_worker *w, const char *folder, unsigned depth)
{
    json_t *keys = kl_cli_must(json_array());

    if (!list_keys(w, folder, keys)) {
        json_decref(keys);
        return false;
    }
    for (size_t i = 0; i < json_array_size(keys) && !atomic_load(&w->run->stop); i++) {
        const char *key = json_string_value(json_array_get(keys, i));
        const char *path = kl_cli_format(&w->cli, "%s%s", folder, key == NULL ? "" : key);

        if (key == NULL || !is_path(key) || depth == DEPTH_MAX) {
            (void)kl_migrate_fail(w, KL_CLI_BAD_INPUT,
                                  "the path has an empty segment, \".\", \"..\" or more than %d "
                                  "levels; move it in the source",
                                  DEPTH_MAX);
            add_failure(w, path);
        } else if (path[strlen(path) - 1] != '/') {
            add_secret(w, path, path + strlen(w->run->scope) + 1);
        } else if (!list_folder(w, path, depth + 1)) {
            add_failure(w, path);
        }
    }
    json_decref(keys);
    return !atomic_load(&w->run->stop);
}

enum presence { ABSENT, PRESENT, UNKNOWN };

/* Looks for --path, as a secret or with a slash as a folder, in the list of its parent. */
static enum presence find_in_parent(struct kl_migrate_worker *w, const char *path)
{
    const size_t n = (size_t)(strrchr(w->run->scope, '/') + 1 - w->run->scope);
    json_t *keys = kl_cli_must(json_array());
    enum presence found = list_keys(w, kl_cli_copy_text(&w->cli, path, n), keys) ? ABSENT : UNKNOWN;

    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *key = json_string_value(json_array_get(keys, i));

        found = key != NULL && strcmp(key, path + n) == 0 ? PRESENT : found;
    }
    json_decref(keys);
    return found;
}

/* Reports that --path is a secret whose folder, if it has one, may not be listed. This is no
 * failure unless the folder is known to exist, because a token for one secret needs no list. */
static void add_denied_folder(struct kl_migrate_worker *w, const char *folder)
{
    const char *why = kl_cli_format(&w->cli, "%s", w->why);
    const enum presence found = find_in_parent(w, folder);
    struct kl_migrate_object *object;

    if (found == PRESENT) {
        (void)kl_migrate_fail(w, KL_CLI_DENIED, "%s", why);
        add_failure(w, folder);
    } else if (found == UNKNOWN &&
               (object = kl_migrate_add(w, KL_MIGRATE_FOLDER, folder, NULL)) != NULL) {
        kl_migrate_note(object, why);
        kl_migrate_note(object, "if this folder exists, its secrets are not copied");
        w->run->unlisted = object->path;
    }
}

/* Handles a --path that could be listed as a folder, and that may not be read as a secret. */
static void add_denied_secret(struct kl_migrate_worker *w, const char *path)
{
    const enum presence found = find_in_parent(w, path);

    if (found == PRESENT) {
        add_secret(w, path, strrchr(path, '/') + 1);
    } else if (found == UNKNOWN && json_object_get(w->run->known, path) == NULL) {
        /* An earlier copy of this secret must not be reported as lost. */
        (void)json_object_set_new_nocheck(w->run->known, path, json_true());
        kl_cli_fall_short(w->run->cli,
                          "the token may not see whether %s is also a secret, so only the "
                          "folder %s/ is copied and compared; let it read that secret or list "
                          "its parent",
                          path, path);
    }
}

/* Lists --path, which can be a folder, a secret or both. */
static bool list(struct kl_migrate_worker *w)
{
    const char *scope = w->run->scope;
    const char *folder = kl_cli_format(&w->cli, "%s/", scope);
    unsigned as_secret = 404;

    if (strlen(scope) > strlen(w->run->state)) {
        if (!get(w, "metadata/", scope, "")) {
            return false;
        }
        if (w->http != 200 && w->http != 403 && !is_absent(w)) {
            return refused(w, kl_cli_format(&w->cli, "read %s", scope));
        }
        as_secret = w->http;
    }
    if (as_secret == 200) {
        add_secret(w, scope, strrchr(scope, '/') + 1);
    }
    if (!list_folder(w, folder, 0)) {
        if (as_secret != 200 || w->code != KL_CLI_DENIED || atomic_load(&w->run->stop)) {
            return false;
        }
        add_denied_folder(w, folder);
    } else if (as_secret == 403) {
        add_denied_secret(w, scope);
    }
    if (atomic_load(&w->run->stop)) {
        return false;
    }
    return w->run->objects_n != 0 ||
           kl_migrate_fail(w, KL_CLI_NOT_FOUND,
                           "the source has no secret at or below %s; give --path as for vault kv "
                           "list, without data/ or metadata/",
                           scope);
}

/* ---------------------------------------------------------------- versions */

static bool add_version(struct kl_migrate_worker *w, const char *key, const json_t *facts,
                        struct kl_migrate_version *v)
{
    const char *created = kl_migrate_text(facts, "created_time");
    const char *deletion = kl_migrate_text(facts, "deletion_time");
    uint64_t deletion_s = 0;

    if (kl_number_parse(key, 1, UINT64_MAX, &v->order) != KL_OK || !kl_migrate_is_token(created) ||
        (deletion[0] != '\0' && !kl_datetime_parse(deletion, KL_DATETIME_STRICT, &deletion_s))) {
        return kl_migrate_refused(w, "list the versions");
    }
    v->key = kl_cli_format(&w->cli, "%s", key);
    /* The numbers start at 1 again after vault kv metadata delete, so the id needs the time. */
    v->id = kl_cli_format(&w->cli, "%s@%s", key, created);
    v->content_type = "application/json";
    if (json_is_true(json_object_get(facts, "destroyed"))) {
        v->unreadable = "is destroyed";
    } else if (deletion_s > kl_cli_wall_ms() / 1000 + 1) {
        v->expires_s = deletion_s; /* It comes from delete_version_after. */
    } else if (deletion_s != 0) {
        v->unreadable = "is deleted";
    }
    v->removed = v->unreadable != NULL;
    v->enabled = !v->removed;
    return true;
}

static bool versions(struct kl_migrate_worker *w, struct kl_migrate_versions *out)
{
    struct kl_migrate_version shared = {0};
    json_t *all, *facts;
    const char *key;

    if (w->run->unversioned) {
        *kl_migrate_version_add(&w->cli, out) = (struct kl_migrate_version){
            .key = "1", .id = "-", .enabled = true, .content_type = "application/json"};
        return true;
    }
    if (!get(w, "metadata/", w->object->path, "")) {
        return false;
    }
    all = json_object_get(data_of(w), "versions");
    if (!json_is_object(all) || json_object_size(all) > KL_VERSIONS_MAX) {
        return refused(w, "list the versions");
    }
    kl_migrate_take_tags(&w->cli, json_object_get(data_of(w), "custom_metadata"), &shared);
    if (json_object_get(json_object_get(data_of(w), "custom_metadata"), KL_MIGRATE_TAG) != NULL) {
        kl_migrate_note(w->object, "the custom metadata " KL_MIGRATE_TAG " is ignored");
    }
    /* Every version needs the tag with its path, so one place stays free. */
    for (size_t i = KL_TAGS_MAX - 1; i < shared.tags_n; i++) {
        kl_migrate_note(
            w->object, kl_cli_format(&w->cli, "the custom metadata %s exceeds the limit of %d tags",
                                     shared.tags[i].key, KL_TAGS_MAX - 1));
    }
    shared.tags_n = shared.tags_n < KL_TAGS_MAX ? shared.tags_n : KL_TAGS_MAX - 1;
    json_object_foreach(all, key, facts)
    {
        struct kl_migrate_version *v = kl_migrate_version_add(&w->cli, out);

        *v = shared;
        if (!add_version(w, key, facts, v)) {
            return false;
        }
    }
    kl_migrate_versions_sort(out);
    return true;
}

static bool read_version(struct kl_migrate_worker *w, struct kl_migrate_version *v)
{
    const bool unversioned = w->run->unversioned;
    struct kl_bytes data;

    if (!get(w, "data/", w->object->path,
             unversioned ? "" : kl_cli_format(&w->cli, "?version=%s", v->key))) {
        return false;
    }
    if (is_absent(w) && !unversioned) {
        v->unreadable = "is deleted";
        v->removed = true;
        v->enabled = false;
        return true;
    }
    if (data_of(w) == NULL || !kl_migrate_member(kl_buf_bytes(&w->body), "data", &data) ||
        (!unversioned && !kl_migrate_member(data, "data", &data)) || data.ptr[0] != '{') {
        return refused(w, "read the value");
    }
    v->value = kl_bytes_of(kl_cli_copy_text(&w->cli, (const char *)data.ptr, data.len), data.len);
    return true;
}

/* ---------------------------------------------------------------- the command */

/* Returns the end of the mount's path that begins --path, or "". Vault can report a mount together
 * with its namespaces. */
static const char *mount_of(struct kl_migrate_worker *w)
{
    const char *folder = kl_cli_format(&w->cli, "%s/", w->run->scope);
    const char *mount = kl_migrate_text(data_of(w), "path");

    while (strchr(mount, '/') != NULL && strncmp(folder, mount, strlen(mount)) != 0) {
        mount = strchr(mount, '/') + 1;
    }
    return mount[0] != '\0' && mount[strlen(mount) - 1] == '/' ? mount : "";
}

/* Finds the mount of --path and the version of its engine. */
static bool start(struct kl_migrate_worker *w)
{
    struct kl_migrate *run = w->run;
    const char *mount, *type;

    if (!get_mount(w)) {
        return false;
    }
    if (run->logins == 0 && (w->http == 403 || w->http == 400)) {
        return kl_migrate_fail(w, KL_CLI_USAGE, KL_MIGRATE_NO_TOKEN);
    }
    if (w->http == 403) {
        return kl_migrate_fail(w, KL_CLI_DENIED,
                               "the source denies access to %s: the token is not valid, has no "
                               "policy for this path, or no engine is mounted there",
                               run->scope);
    }
    mount = mount_of(w);
    type = kl_migrate_text(data_of(w), "type");
    if (mount[0] == '\0') {
        return kl_migrate_refused(w, "find the mount of --path");
    }
    /* Reading from another engine could create credentials. "generic" is the old name of KV. */
    if (strcmp(type, "kv") != 0 && strcmp(type, "generic") != 0) {
        return kl_migrate_fail(w, KL_CLI_BAD_INPUT,
                               "%s is an engine of type %.64s; only KV engines can be migrated",
                               mount, type);
    }
    if (run->logins == 0) {
        run->source.keep_token = NULL; /* Vault's proxy renews the token that it adds. */
    }
    run->state = kl_cli_format(run->cli, "%s", mount);
    run->unversioned =
        strcmp(kl_migrate_text(json_object_get(data_of(w), "options"), "version"), "2") != 0;
    return true;
}

static int read_path(struct kl_cli *cli, const char **out)
{
    const char *path = cli->args.text[KL_OPT_KV_PATH];
    size_t n;

    path += path[0] == '/';
    n = strlen(path);
    if (!is_path(path) || kl_text_check(path, PATH_LEN_MAX) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--path must be MOUNT or MOUNT/PATH, such as secret/shop, with at "
                               "most %d bytes",
                               PATH_LEN_MAX);
    }
    *out = kl_cli_copy_text(cli, path, n - (path[n - 1] == '/'));
    return KL_CLI_OK;
}

int kl_cli_migrate_vault(struct kl_cli *cli)
{
    struct kl_migrate run = {.source = {.token_header = "X-Vault-Token: ",
                                        .json_flags = JSON_FLAGS,
                                        .list = list,
                                        .versions = versions,
                                        .read = read_version,
                                        .keep_token = kl_migrate_kv_keep_token}};
    int code = read_path(cli, &run.scope);

    code = code == KL_CLI_OK ? kl_migrate_kv_connect(cli, &run) : code;
    return code == KL_CLI_OK ? kl_migrate_run(&run, start) : code;
}
