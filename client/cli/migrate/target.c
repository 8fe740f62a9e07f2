/* Reads and writes the target vault of a migration, and owns the tag that migrate.h describes. */
#include "client/cli/migrate/migrate.h"
#include "client/cli/objects/objects.h"
#include "common/hash.h"
#include "common/json_reader.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <string.h>
#include <strings.h>
#include <sys/random.h>

static const char *vault_of(const struct kl_migrate_worker *w)
{
    return w->cli.args.text[KL_OPT_VAULT_NAME];
}

static bool is_certificate(const struct kl_migrate_worker *w)
{
    return w->object->kind == KL_MIGRATE_CERTIFICATE;
}

static bool is_dry_run(const struct kl_migrate_worker *w)
{
    return w->cli.args.given[KL_OPT_DRY_RUN];
}

/* Returns true for KLUIS_OK. Otherwise it records the failure, and ends the run if every other
 * object would fail too. */
static bool succeeded(struct kl_migrate_worker *w, enum kluis_status st, const char *what)
{
    const int code = kl_cli_exit_of(st);

    if (st == KLUIS_OK) {
        return true;
    }
    (void)kl_migrate_fail(w, code, "cannot %s in the target: %s: %s", what, kluis_status_name(st),
                          kluis_last_error());
    return code == KL_CLI_UNAVAILABLE || st == KLUIS_UNAUTHENTICATED || st == KLUIS_NO_SPACE ||
                   st == KLUIS_VAULT_NOT_FOUND || st == KLUIS_VAULT_DELETED
               ? kl_migrate_stop(w)
               : false;
}

bool kl_migrate_target_check(struct kl_migrate_worker *w)
{
    struct kluis_secret_list *page = NULL;
    const enum kluis_status st = kluis_secret_list(w->cli.client, vault_of(w), 1, NULL, 0, &page);

    kluis_secret_list_free(page);
    return succeeded(w, st, "list the secrets");
}

/* ---------------------------------------------------------------- the tag */

/* Later runs compare this with stored tags, so the input of the hash must not change. */
static uint32_t checksum(const struct kl_migrate_version *v)
{
    char facts[64];
    const int n = snprintf(facts, sizeof facts, "%d %llu %llu ", v->enabled,
                           (unsigned long long)v->not_before_s, (unsigned long long)v->expires_s);
    uint32_t hash = kl_hash(KL_HASH_START, facts, (size_t)n);

    hash = kl_hash(hash, v->content_type, strlen(v->content_type) + 1);
    for (size_t i = 0; i < v->tags_n; i++) {
        hash = kl_hash(hash, v->tags[i].key, strlen(v->tags[i].key) + 1);
        hash = kl_hash(hash, v->tags[i].value, strlen(v->tags[i].value) + 1);
    }
    return hash;
}

/* Splits a copy of the tag into ID, SERIAL and CHECKSUM, and returns ORIGIN, which may contain
 * blanks. Returns NULL if there are too few words. */
static const char *split_tag(struct kl_cli *cli, const char *text, const char *words[3])
{
    char *copy = kl_cli_strdup(cli, text);

    for (size_t i = 3; i-- > 0;) {
        char *blank = strrchr(copy, ' ');

        if (blank == NULL) {
            return NULL;
        }
        *blank = '\0';
        words[i] = blank + 1;
    }
    return copy;
}

void kl_migrate_read_tag(struct kl_cli *cli, const char *text, const char *origin,
                         struct kl_migrate_version *version)
{
    const char *words[3];
    const char *found = split_tag(cli, text, words);

    version->tagged = true;
    if (found != NULL && strcmp(found, origin) == 0 &&
        kl_number_parse(words[1], 0, UINT32_MAX, &version->serial) == KL_OK) {
        version->id = words[0];
        version->edited = strcmp(words[2], kl_cli_format(cli, "%08x", checksum(version))) != 0;
    }
}

static const char *origin_of(struct kl_migrate_worker *w)
{
    return kl_cli_format(&w->cli, "%s%s", w->run->origin, w->object->path);
}

/* Returns the tags to store for a source version, with KL_MIGRATE_TAG if there is room. */
static struct kluis_tag *tags_for(struct kl_migrate_worker *w, const struct kl_migrate_version *v,
                                  uint64_t serial, size_t *n)
{
    struct kluis_tag *tags = kl_cli_alloc(&w->cli, (v->tags_n + 1) * sizeof *tags);

    for (*n = 0; *n < v->tags_n; ++*n) {
        tags[*n] = v->tags[*n];
    }
    if (*n < KL_TAGS_MAX) {
        tags[(*n)++] = (struct kluis_tag){
            KL_MIGRATE_TAG, kl_cli_format(&w->cli, "%s %s %llu %08x", origin_of(w), v->id,
                                          (unsigned long long)serial, checksum(v))};
    }
    return tags;
}

bool kl_migrate_same_tags(const struct kl_migrate_version *a, const struct kl_migrate_version *b)
{
    bool same = a->tags_n == b->tags_n;

    for (size_t i = 0; same && i < a->tags_n; i++) {
        same = strcmp(a->tags[i].key, b->tags[i].key) == 0 &&
               strcmp(a->tags[i].value, b->tags[i].value) == 0;
    }
    return same;
}

bool kl_migrate_same_attributes(const struct kl_migrate_version *a,
                                const struct kl_migrate_version *b)
{
    return a->enabled == b->enabled && a->not_before_s == b->not_before_s &&
           a->expires_s == b->expires_s && strcmp(a->content_type, b->content_type) == 0 &&
           kl_migrate_same_tags(a, b);
}

/* ---------------------------------------------------------------- reading */

static void take_tags(struct kl_migrate_worker *w, const struct kluis_tag *tags, size_t n,
                      struct kl_migrate_version *to)
{
    json_t *all = kl_cli_must(json_object());

    for (size_t i = 0; i < n; i++) {
        kl_cli_put(all, tags[i].key, kl_cli_must(json_string(tags[i].value)));
    }
    kl_migrate_take_tags(&w->cli, all, to);
    if (json_object_get(all, KL_MIGRATE_TAG) != NULL) {
        kl_migrate_read_tag(&w->cli, kl_migrate_text(all, KL_MIGRATE_TAG), origin_of(w), to);
    }
    json_decref(all);
}

static const char *kept(struct kl_migrate_worker *w, const char *text)
{
    return kl_cli_strdup(&w->cli, text);
}

/* Appends one page of versions, or only the current one, and advances *token. */
static enum kluis_status secret_page(struct kl_migrate_worker *w, bool current, const char **token,
                                     struct kl_migrate_versions *out)
{
    struct kluis_secret_list *page = NULL;
    const enum kluis_status st =
        current ? kluis_secret_list_newest(w->cli.client, vault_of(w), w->object->name, 1, 0, &page)
                : kluis_secret_list_versions(w->cli.client, vault_of(w), w->object->name,
                                             KL_PAGE_MAX, *token, 0, &page);

    for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
        const struct kluis_secret *s = page->items[i];
        struct kl_migrate_version *v = kl_migrate_version_add(&w->cli, out);

        v->key = kept(w, s->version);
        v->order = s->created_ms;
        v->enabled = s->enabled;
        v->not_before_s = s->not_before_s;
        v->expires_s = s->expires_s;
        v->content_type = kept(w, s->content_type);
        take_tags(w, s->tags, s->tags_n, v);
    }
    *token = st == KLUIS_OK ? kept(w, page->next) : NULL;
    kluis_secret_list_free(page);
    return st;
}

static enum kluis_status certificate_page(struct kl_migrate_worker *w, bool current,
                                          const char **token, struct kl_migrate_versions *out)
{
    struct kluis_certificate_list *page = NULL;
    const enum kluis_status st =
        kluis_certificate_list_versions(w->cli.client, vault_of(w), w->object->name, current,
                                        current ? 1 : KL_PAGE_MAX, *token, 0, &page);

    for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
        const struct kluis_certificate *c = page->items[i];
        struct kl_migrate_version *v = kl_migrate_version_add(&w->cli, out);

        v->key = kept(w, c->version);
        v->order = c->created_ms;
        v->enabled = c->enabled;
        v->valid_until_s = c->expires_s;
        if (c->thumbprint != NULL) {
            memcpy(v->thumbprint, c->thumbprint, sizeof v->thumbprint);
        }
        take_tags(w, c->tags, c->tags_n, v);
    }
    *token = st == KLUIS_OK ? kept(w, page->next) : NULL;
    kluis_certificate_list_free(page);
    return st;
}

bool kl_migrate_target_versions(struct kl_migrate_worker *w, struct kl_migrate_versions *out)
{
    enum kluis_status (*const page)(struct kl_migrate_worker *, bool, const char **,
                                    struct kl_migrate_versions *) =
        is_certificate(w) ? certificate_page : secret_page;
    struct kl_migrate_versions current = {0};
    const char *token = NULL;
    enum kluis_status st;

    do {
        st = page(w, false, &token, out);
    } while (token != NULL);
    if (st == KLUIS_NOT_FOUND && out->n == 0) {
        return true;
    }
    if (st != KLUIS_OK || out->n < 2) {
        return succeeded(w, st, "list the versions");
    }
    kl_migrate_versions_sort(out);
    /* Creation times can be equal, and can go back when the leader changes. */
    if (!succeeded(w, page(w, true, &token, &current), "list the versions")) {
        return false;
    }
    for (size_t i = 0; current.n != 0 && i < out->n; i++) {
        if (strcmp(out->at[i].key, current.at[0].key) == 0) {
            kl_migrate_make_current(out, i);
            return true;
        }
    }
    return kl_migrate_fail(w, KL_CLI_CONFLICT,
                           "the target changed while it was read; run the command again");
}

bool kl_migrate_target_read(struct kl_migrate_worker *w, struct kl_migrate_version *version)
{
    struct kluis_secret *s = NULL;
    const enum kluis_status st =
        kluis_secret_get(w->cli.client, vault_of(w), w->object->name, version->key, 0, &s);

    if (st == KLUIS_OK) {
        version->value =
            kl_bytes_of(kl_cli_copy_text(&w->cli, s->value_len == 0 ? "" : (const char *)s->value,
                                         s->value_len),
                        s->value_len);
    }
    kluis_secret_free(s);
    return succeeded(w, st, "read the value");
}

/* ---------------------------------------------------------------- predicting refusals
 *
 * The API cannot check a write without making it, and only the cluster knows the caller's
 * permissions and the files that it can import. A prediction therefore sends the write with one
 * member that every release refuses. If that member is the only complaint, the earlier checks have
 * passed. */

static const struct kluis_tag nameless_tag = {"", ""};

static bool tags_fit(const struct kluis_tag *tags, size_t n)
{
    bool fit = n <= KL_TAGS_MAX;

    for (size_t i = 0; fit && i < n; i++) {
        fit = tags[i].key[0] != '\0' && kl_characters_check(tags[i].key, KL_TAG_KEY_MAX) == KL_OK &&
              kl_characters_check(tags[i].value, KL_SECRET_TAG_VALUE_MAX) == KL_OK;
    }
    return fit;
}

const char *kl_migrate_target_bad_attributes(struct kl_migrate_worker *w,
                                             const struct kl_migrate_version *version)
{
    struct kl_cli *cli = &w->cli;
    size_t n = 0;
    const struct kluis_tag *tags = tags_for(w, version, 1, &n);

    if ((version->expires_s != 0 && version->expires_s <= version->not_before_s) ||
        (version->valid_until_s != 0 && version->valid_until_s <= version->valid_from_s)) {
        return "has an expiry date that is not after its activation date";
    }
    if (version->expires_s > KL_DATETIME_MAX_S || version->not_before_s > KL_DATETIME_MAX_S) {
        return "has a date after the year 9999";
    }
    if (kl_text_check(version->content_type, KL_CONTENT_TYPE_MAX) != KL_OK) {
        return kl_cli_format(cli, "has a content type with control characters or over %d bytes",
                             KL_CONTENT_TYPE_MAX);
    }
    if (!tags_fit(version->tags, version->tags_n)) {
        return kl_cli_format(
            cli, "has more than %d tags, or a tag with control characters or over %d characters",
            KL_TAGS_MAX, KL_SECRET_TAG_VALUE_MAX);
    }
    return tags_fit(tags, n) ? NULL
                             : kl_cli_format(cli,
                                             "has a path with control characters, or one too long "
                                             "for the %d characters of the tag " KL_MIGRATE_TAG,
                                             KL_SECRET_TAG_VALUE_MAX);
}

static bool check_file(struct kl_migrate_worker *w, struct kl_migrate_version *version,
                       const char **why)
{
    /* The cluster reads the file before the policy. */
    const struct kluis_certificate_policy invalid = {.content_type = "none"};
    const enum kluis_status st =
        kluis_certificate_import(w->cli.client, vault_of(w), w->object->name, version->value.ptr,
                                 version->value.len, NULL, &invalid, NULL, 0, NULL);

    if (st != KLUIS_INVALID_ARGUMENT && st != KLUIS_TOO_LARGE) {
        return succeeded(w, st, kl_cli_format(&w->cli, "store version %s", version->key));
    }
    version->accepted = strcmp(kluis_last_field(), "policy.content_type") == 0;
    if (!version->accepted) {
        *why = kl_cli_format(&w->cli, "cannot be imported (%s)", kluis_last_error());
    }
    return true;
}

bool kl_migrate_target_would_refuse(struct kl_migrate_worker *w, struct kl_migrate_version *version,
                                    const char **why)
{
    *why = !is_certificate(w) && version->value.len > KL_SECRET_VALUE_MAX
               ? kl_cli_format(&w->cli, "has %zu bytes, and the limit is %d", version->value.len,
                               KL_SECRET_VALUE_MAX)
               : kl_migrate_target_bad_attributes(w, version);
    /* A version that was not read has a copy already. */
    return *why != NULL || !is_certificate(w) || version->value.ptr == NULL || version->accepted ||
           check_file(w, version, why);
}

/* Returns the kind of object that keeps a new object from getting its name, or NULL. */
static const char *holder_of_name(struct kl_migrate_worker *w)
{
    struct kluis_client *client = w->cli.client;
    const char *name = w->object->name;
    struct kluis_secret *secret = NULL;
    struct kluis_certificate *certificate = NULL;
    struct kluis_secret_list *secrets = NULL;
    struct kluis_key *key = NULL;
    const char *holder = NULL;

    if (kluis_certificate_get_deleted(client, vault_of(w), name, 0, &certificate) == KLUIS_OK) {
        holder = "deleted certificate";
    } else if (kluis_secret_get_deleted(client, vault_of(w), name, 0, &secret) == KLUIS_OK) {
        holder = "deleted secret";
    } else if (!is_certificate(w)) {
        holder = NULL; /* Only a certificate needs the name for a key and a secret too. */
    } else if (kluis_secret_list_newest(client, vault_of(w), name, 1, 0, &secrets) == KLUIS_OK) {
        holder = "secret";
    } else if (kluis_key_get_deleted(client, vault_of(w), name, 0, &key) == KLUIS_OK) {
        holder = "deleted key";
    } else if (kluis_key_get(client, vault_of(w), name, NULL, 0, &key) == KLUIS_OK) {
        holder = "key";
    }
    kluis_certificate_free(certificate);
    kluis_secret_free(secret);
    kluis_secret_list_free(secrets);
    kluis_key_free(key);
    return holder;
}

/* Returns true if an existing object takes no version of w->object, whatever --force says. */
static bool takes_no_version(struct kl_migrate_worker *w)
{
    struct kluis_certificate_policy *policy = NULL;
    struct kluis_secret_list *secrets = NULL;
    const bool closed =
        is_certificate(w) ? kluis_certificate_get_policy(w->cli.client, vault_of(w),
                                                         w->object->name, 0, &policy) == KLUIS_OK &&
                                kluis_certificate_policy_is_ca(policy)
                          : kluis_secret_list_newest(w->cli.client, vault_of(w), w->object->name, 1,
                                                     0, &secrets) == KLUIS_OK &&
                                secrets->n != 0 && secrets->items[0]->managed;

    kluis_certificate_policy_free(policy);
    kluis_secret_list_free(secrets);
    return closed;
}

/* Checks the permissions to write a secret, and to read it for the comparison. */
static bool may_write_secret(struct kl_migrate_worker *w, const char *what)
{
    const struct kluis_secret_options invalid = {.tags = &nameless_tag, .tags_n = 1};
    struct kluis_secret *s = NULL;
    enum kluis_status st =
        kluis_secret_set(w->cli.client, vault_of(w), w->object->name, "", 0, &invalid, 0, NULL);

    if (st != KLUIS_INVALID_ARGUMENT) {
        return succeeded(w, st, what);
    }
    st = kluis_secret_get(w->cli.client, vault_of(w), w->object->name, NULL, 0, &s);
    kluis_secret_free(s);
    return st != KLUIS_FORBIDDEN || succeeded(w, st, "read the value");
}

/* Fails if the first write to w->object would be refused for another reason than its content. */
static bool predict_write(struct kl_migrate_worker *w, bool exists, const char *what)
{
    const char *holder = exists ? NULL : holder_of_name(w);

    if (!is_certificate(w) && !may_write_secret(w, what)) {
        return false;
    }
    if (holder != NULL) {
        const bool deleted = strncmp(holder, "deleted", strlen("deleted")) == 0;

        return kl_migrate_fail(w, KL_CLI_CONFLICT, "the name belongs to a %s in the target; %s",
                               holder, deleted ? "recover or purge it first" : "use --prefix");
    }
    return !exists || !takes_no_version(w) ||
           kl_migrate_fail(w, KL_CLI_DENIED, "the name belongs to a %s in the target; use --prefix",
                           is_certificate(w) ? "CA" : "certificate");
}

/* ---------------------------------------------------------------- writing */

/* Adds a version only if `head` is still the current one, so that no other write is overwritten. */
static enum kluis_status set_secret(struct kl_migrate_worker *w, struct kl_bytes value,
                                    const struct kluis_secret_options *options, const char *head,
                                    struct kluis_secret **out)
{
    const struct kluis_call_options condition = {
        .size = sizeof condition,
        .flags = head == NULL ? KLUIS_CALL_IF_MISSING : 0,
        .if_version = head,
    };

    return kluis_secret_set_ex(w->cli.client, vault_of(w), w->object->name, value.ptr, value.len,
                               options, &condition, 0, out);
}

bool kl_migrate_target_write(struct kl_migrate_worker *w, struct kl_migrate_version *from,
                             uint64_t serial, const char **head)
{
    const char *what = kl_cli_format(&w->cli, "store version %s", from->key);
    size_t n = 0;
    const struct kluis_tag *tags = tags_for(w, from, serial, &n);
    enum kluis_status st;

    if (is_dry_run(w)) {
        const bool exists = *head != NULL;

        *head = "";
        return w->object->written != 0 || predict_write(w, exists, what);
    }
    if (is_certificate(w)) {
        /* The source's policy follows the last version. If it came first, the cluster could renew
         * an expired version in the middle of the migration. Without any policy, the cluster also
         * accepts a certificate that it could not issue itself. */
        const struct kluis_certificate_options options = {tags, n, !from->enabled};
        struct kluis_certificate *c = NULL;

        st = kluis_certificate_import(w->cli.client, vault_of(w), w->object->name, from->value.ptr,
                                      from->value.len, NULL, NULL, &options, 0, &c);
        from->valid_until_s = st == KLUIS_OK ? c->expires_s : from->valid_until_s;
        *head = st == KLUIS_OK ? kept(w, c->version) : *head;
        kluis_certificate_free(c);
    } else {
        const struct kluis_secret_options options = {
            from->content_type, tags, n, !from->enabled, from->not_before_s, from->expires_s};
        struct kluis_secret *s = NULL;

        st = set_secret(w, from->value, &options, *head, &s);
        *head = st == KLUIS_OK ? kept(w, s->version) : *head;
        kluis_secret_free(s);
    }
    return succeeded(w, st, what);
}

bool kl_migrate_target_update(struct kl_migrate_worker *w, const struct kl_migrate_version *version,
                              const struct kl_migrate_version *from)
{
    struct kluis_secret_update update = {.set_enabled = true,
                                         .enabled = from->enabled,
                                         .set_not_before = true,
                                         .not_before_s = from->not_before_s,
                                         .set_expires = true,
                                         .expires_s = from->expires_s,
                                         .content_type = from->content_type,
                                         .set_tags = true};
    enum kluis_status st;

    update.tags = tags_for(w, from, version->serial, &update.tags_n);
    if (is_dry_run(w)) {
        update.tags = &nameless_tag;
        update.tags_n = 1;
    }
    if (is_certificate(w)) {
        const struct kluis_certificate_update change = {true, from->enabled, true, update.tags,
                                                        update.tags_n};

        st = kluis_certificate_update(w->cli.client, vault_of(w), w->object->name, version->key,
                                      &change, 0, NULL);
    } else {
        st = kluis_secret_update(w->cli.client, vault_of(w), w->object->name, version->key, &update,
                                 0, NULL);
    }
    return (is_dry_run(w) && st == KLUIS_INVALID_ARGUMENT) ||
           succeeded(w, st, kl_cli_format(&w->cli, "update version %s", from->key));
}

/* ---------------------------------------------------------------- policies */

/* Returns true if `stored` has every setting of `wanted`. The cluster fills in the settings that a
 * policy omits, and may reorder its lists. */
static bool covers(json_t *stored, json_t *wanted)
{
    const char *key;
    json_t *value;
    bool all = true;

    if (kl_json_is_empty(wanted) || (json_is_integer(wanted) && json_integer_value(wanted) == 0)) {
        return true;
    }
    json_object_foreach(wanted, key, value)
    {
        json_t *counterpart = json_object_get(stored, key);

        /* Names have no defaults, so a name that the source has removed is a difference. */
        all = all && covers(counterpart, value) &&
              (strcmp(key, "subjectAlternativeNames") != 0 || covers(value, counterpart));
    }
    for (size_t i = 0; i < json_array_size(wanted); i++) {
        bool found = false;

        for (size_t k = 0; !found && k < json_array_size(stored); k++) {
            found = covers(json_array_get(stored, k), json_array_get(wanted, i));
        }
        all = all && found && json_array_size(stored) == json_array_size(wanted);
    }
    return json_is_object(wanted) || json_is_array(wanted) ? all : json_equal(stored, wanted);
}

/* Parses a policy as the option --policy is parsed, and turns a complaint into a failure. */
static bool parse_policy(struct kl_migrate_worker *w, const char *text,
                         struct kluis_certificate_policy **policy,
                         struct kluis_policy_extras *extras)
{
    const struct kl_cli_world *real = w->cli.world;
    struct kl_cli_world world = *real;
    char said[KL_MIGRATE_WHY_LEN / 2] = "";
    /* Unused: a policy of Azure marks an imported CA certificate, which issuers cannot use. */
    struct kluis_call_options as_ca;
    const char *why;
    int code;

    world.err = kl_cli_must(fmemopen(said, sizeof said - 1, "w"));
    w->cli.world = &world;
    w->cli.args.text[KL_OPT_POLICY] = text;
    code = kl_cli_certificate_policy(&w->cli, KL_OPT_POLICY, policy, extras, &as_ca);
    w->cli.world = real;
    w->cli.errors = NULL;
    (void)fclose(world.err);
    why = strstr(said, "--policy: ");
    return code == KL_CLI_OK ||
           kl_migrate_fail(w, code, "the versions are copied, but not the policy: %s",
                           why == NULL ? said : why + strlen("--policy: "));
}

/* Gives a parsed policy the form of one that the library returns, so that both can be compared. */
static void normalise(struct kl_cli *cli, struct kluis_certificate_policy *policy)
{
    struct kluis_lifetime_action *actions = kl_cli_alloc(cli, policy->actions_n * sizeof *actions);

    for (size_t i = 0; i < policy->actions_n; i++) {
        actions[i] = policy->actions[i];
        actions[i].action = actions[i].action == NULL ? "" : actions[i].action;
        actions[i].before_expiry = actions[i].before_expiry == NULL ? "" : actions[i].before_expiry;
    }
    policy->actions = actions;
    if (policy->curve != NULL) {
        policy->key_size = 0; /* The REST API also states the size of the curve. */
    }
}

/* Takes AutoRenew out of a normalised policy, because the cluster would renew an expired version at
 * once, and the current version would then be one that the source never had. */
static void hold_renewal(struct kl_migrate_worker *w, struct kluis_certificate_policy *policy)
{
    enum { DEFAULT_PERCENT = 80 };
    struct kluis_lifetime_action *notice = kl_cli_alloc(&w->cli, sizeof *notice);
    /* Without any action, the cluster renews each certificate that it signs itself. */
    bool renews = policy->actions_n == 0 &&
                  (policy->issuer == NULL || strcasecmp(policy->issuer, "Unknown") != 0);

    *notice = (struct kluis_lifetime_action){.before_expiry = "", .percent = DEFAULT_PERCENT};
    for (size_t i = 0; i < policy->actions_n; i++) {
        const bool renewal = strcasecmp(policy->actions[i].action, "AutoRenew") == 0;

        *notice = i == 0 || !renewal ? policy->actions[i] : *notice;
        renews = renews || renewal;
    }
    if (renews) {
        notice->action = "EmailContacts";
        policy->actions = notice;
        policy->actions_n = 1;
        kl_migrate_note(w->object, "the certificate has expired, so its policy has EmailContacts "
                                   "instead of AutoRenew, which would replace it at once");
    }
}

static bool has_policy(const struct kluis_certificate_policy *stored,
                       const struct kluis_certificate_policy *wanted,
                       const struct kluis_policy_extras *wanted_extras)
{
    struct kluis_policy_extras extras = *kluis_certificate_policy_extras(stored);
    json_t *a, *b;
    bool same;

    /* A policy of Azure cannot state these names, and the cluster keeps the certificate's. */
    extras.uris_n = wanted_extras->uris == NULL ? 0 : extras.uris_n;
    extras.ip_addresses_n = wanted_extras->ip_addresses == NULL ? 0 : extras.ip_addresses_n;
    a = kl_cli_certificate_policy_json(stored, &extras);
    b = kl_cli_certificate_policy_json(wanted, wanted_extras);
    same = covers(a, b);
    json_decref(a);
    json_decref(b);
    return same;
}

/* Stores a policy. A dry run sends it for a random name, because the cluster checks the whole
 * policy before it looks for the certificate. */
static bool set_policy(struct kl_migrate_worker *w, const struct kluis_certificate_policy *policy,
                       const struct kluis_policy_extras *extras)
{
    const char *name = w->object->name;
    uint8_t drawn[16];
    enum kluis_status st;

    if (is_dry_run(w)) {
        if (getrandom(drawn, sizeof drawn, 0) != sizeof drawn) {
            return kl_migrate_fail(w, KL_CLI_LOCAL_IO, "cannot get random bytes from the system");
        }
        name = kl_cli_format(&w->cli, "dry-run-%s", kl_cli_hex(&w->cli, drawn, sizeof drawn));
    }
    st = kluis_certificate_set_policy_with(w->cli.client, vault_of(w), name, policy, extras, 0,
                                           NULL);
    return (is_dry_run(w) && st == KLUIS_NOT_FOUND) ||
           succeeded(w, st, "store the policy of the copied versions");
}

bool kl_migrate_target_policy(struct kl_migrate_worker *w, const char *text, bool expired,
                              bool *same)
{
    struct kluis_certificate_policy *wanted = NULL, *stored = NULL;
    struct kluis_policy_extras extras = {0};
    enum kluis_status st;

    if (!parse_policy(w, text, &wanted, &extras)) {
        return false;
    }
    normalise(&w->cli, wanted);
    if (expired) {
        hold_renewal(w, wanted);
    }
    st = kluis_certificate_get_policy(w->cli.client, vault_of(w), w->object->name, 0, &stored);
    if (st != KLUIS_OK && st != KLUIS_NOT_FOUND) {
        return succeeded(w, st, "read the policy");
    }
    /* The imports that a dry run has left out would have replaced the stored policy. */
    *same = st == KLUIS_OK && !(is_dry_run(w) && w->object->written != 0) &&
            has_policy(stored, wanted, &extras);
    kluis_certificate_policy_free(stored);
    return *same || w->run->comparing || set_policy(w, wanted, &extras);
}

/* ---------------------------------------------------------------- objects that the source lost */

/* Returns true if the path is below a folder that could not be listed. Only such a folder is among
 * the known paths. */
static bool is_hidden(const struct kl_migrate *run, const char *path)
{
    for (const char *at = strchr(path, '/'); at != NULL; at = strchr(at + 1, '/')) {
        if (json_object_getn(run->known, path, (size_t)(at + 1 - path)) != NULL) {
            return true;
        }
    }
    return false;
}

static void check_leftover(struct kl_migrate_worker *w, enum kl_migrate_kind kind, const char *name,
                           const struct kluis_tag *tags, size_t tags_n)
{
    const size_t n = strlen(w->run->scope);

    for (size_t i = 0; i < tags_n; i++) {
        const char *words[3];
        const char *path = strcmp(tags[i].key, KL_MIGRATE_TAG) == 0
                               ? split_tag(&w->cli, tags[i].value, words)
                               : NULL;
        struct kl_migrate_object *object;

        if (path == NULL || !kl_cli_skip(&path, w->run->origin) ||
            strncmp(path, w->run->scope, n) != 0 || (n != 0 && path[n] != '/' && path[n] != '\0')) {
            continue;
        }
        object = is_hidden(w->run, path) ? NULL : kl_migrate_add(w, kind, path, NULL);
        if (object != NULL) {
            object->name = kl_cli_format(w->run->cli, "%s", name);
            object->result = KL_MIGRATE_ONLY_IN_TARGET;
            kl_migrate_note(object, "the source no longer has it, and the copy is kept as it is; "
                                    "delete it if it is not needed");
        }
    }
}

bool kl_migrate_target_leftovers(struct kl_migrate_worker *w)
{
    const char *token = NULL;
    enum kluis_status st;

    do {
        struct kluis_secret_list *page = NULL;

        /* The secret of a certificate has the certificate's tags. */
        st = kluis_secret_list(w->cli.client, vault_of(w), KL_PAGE_MAX, token, 0, &page);
        for (size_t i = 0; st == KLUIS_OK && i < page->n; i++) {
            const struct kluis_secret *s = page->items[i];

            check_leftover(w, s->managed ? KL_MIGRATE_CERTIFICATE : KL_MIGRATE_SECRET, s->name,
                           s->tags, s->tags_n);
        }
        token = st == KLUIS_OK ? kept(w, page->next) : NULL;
        kluis_secret_list_free(page);
    } while (token != NULL);
    return succeeded(w, st, "list the secrets");
}
