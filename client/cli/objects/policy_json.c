/*
 * Reads and writes certificate and rotation policies as JSON. On input, members may be named as in
 * az or as in Azure's REST API; letter case and underscores are ignored.
 */
#include "client/cli/objects/policy_json.h"

#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"
#include "common/json_reader.h"

#include <stddef.h>
#include <string.h>
#include <strings.h>

enum {
    DOCUMENT_MAX = 65536,
    ACTIONS_MAX = 8,
    DAYS_MAX = 36500,
    SECTIONS_MAX = 16 + 3 * ACTIONS_MAX
};

/* ---------------------------------------------------------------- loading a document */

static bool is_inline(const char *text)
{
    return text[strspn(text, " \t\r\n")] == '{';
}

const char *kl_cli_document_name(struct kl_cli *cli, enum kl_cli_opt option)
{
    const char *name = kl_cli_options[option].name;
    const char *text = cli->args.text[option];

    return is_inline(text) ? name : kl_cli_format(cli, "%s %s", name, text);
}

int kl_cli_document(struct kl_cli *cli, enum kl_cli_opt option, json_t **out)
{
    const char *name = kl_cli_document_name(cli, option);
    const char *text = cli->args.text[option];
    const char *path = text + (text[0] == '@');
    struct kl_bytes bytes = kl_bytes_str(text);
    json_error_t error;
    int code;

    if (!is_inline(text)) {
        uint8_t *file = NULL;
        size_t n = 0;

        code =
            kl_cli_read(cli, path, DOCUMENT_MAX,
                        option == KL_OPT_ROLE_DEFINITION ? "role definition" : "policy", &file, &n);
        if (code != KL_CLI_OK) {
            return code;
        }
        text = kl_cli_text_of(cli, kl_bytes_of(file, n));
        if (text == NULL) {
            return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "%s: the file is not UTF-8 or UTF-16 text", name);
        }
        bytes = kl_bytes_str(text);
    }
    *out = json_loadb((const char *)bytes.ptr, bytes.len, JSON_REJECT_DUPLICATES, &error);
    if (*out == NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: invalid JSON at line %d, column %d: %s",
                               name, error.line, error.column, error.text);
    }
    if (!json_is_object(*out)) {
        json_decref(*out);
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: the document must be a JSON object: { ... }", name);
    }
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- members */

enum kind {
    TEXT,
    TEXTS,
    NUMBER,
    SWITCH,
    REVERSED, /* a boolean that is stored negated */
    SECTION,  /* an object, whose members are listed under the section `inside` */
    NAMED,    /* like SECTION, or a string that stands for the object's first member */
    SECTIONS, /* a list of at most ACTIONS_MAX lifetime action objects */
    GIVEN,    /* a boolean that records only that the member is present */
    IGNORED,  /* a read-only member of responses, which is accepted and ignored */
};

/* Maps a JSON member to the offset `at` in the struct being filled. For TEXTS, the field at that
 * offset is an array pointer that is directly followed by its size_t count. */
struct member {
    const char *section; /* the enclosing section; "" is the top level */
    const char *names;   /* accepted names, separated by spaces; messages use the first */
    enum kind kind;
    size_t at;
    const char *inside; /* for nested objects, the section that lists their members */
};

/* A lifetime action, collected from the "action" and "trigger" objects of a document. */
struct action {
    const char *action, *after_create, *before_expiry;
    uint32_t percent, days;
};
struct certificate {
    struct kluis_certificate_policy policy;
    struct kluis_policy_extras extras;
    struct action actions[ACTIONS_MAX];
    size_t actions_n;
    bool ca;       /* becomes an option of the next call, which must be the one with the policy */
    bool disabled; /* an unsupported setting, parsed only to report an error */
    bool exportable_given, actions_given;
};
struct rotation {
    const char *expires_after;
    struct action actions[ACTIONS_MAX];
    size_t actions_n;
};

#define POLICY(field) offsetof(struct certificate, policy.field)
#define EXTRA(field)  offsetof(struct certificate, extras.field)
#define ACTION(field) offsetof(struct action, field)
#define ACTION_MEMBERS                                                                             \
    {"action", "trigger", SECTION, 0, "trigger"},                                                  \
        {"action", "action", NAMED, ACTION(action), "type"},                                       \
        {"action", "timeAfterCreate", TEXT, ACTION(after_create), NULL},                           \
        {"action", "timeBeforeExpiry", TEXT, ACTION(before_expiry), NULL},                         \
        {"type", "actionType type", TEXT, ACTION(action), NULL},                                   \
        {"trigger", "lifetimePercentage", NUMBER, ACTION(percent), NULL},                          \
        {"trigger", "daysBeforeExpiry", NUMBER, ACTION(days), NULL},                               \
        {"trigger", "timeAfterCreate", TEXT, ACTION(after_create), NULL},                          \
    {                                                                                              \
        "trigger", "timeBeforeExpiry", TEXT, ACTION(before_expiry), NULL                           \
    }

static const struct member certificate_members[] = {
    {"", "issuerParameters issuer", SECTION, 0, "issuer"},
    {"", "keyProperties keyProps", SECTION, 0, "key"},
    {"", "secretProperties secretProps", SECTION, 0, "secret"},
    {"", "x509CertificateProperties x509Props", SECTION, 0, "x509"},
    {"", "lifetimeActions", SECTIONS, offsetof(struct certificate, actions), "action"},
    {"", "lifetimeActions", GIVEN, offsetof(struct certificate, actions_given), NULL},
    {"", "attributes", SECTION, 0, "attributes"},
    {"", "preserveCertOrder", SWITCH, EXTRA(preserve_order), NULL},
    {"", "id", IGNORED, 0, NULL},
    {"attributes", "enabled", REVERSED, offsetof(struct certificate, disabled), NULL},
    {"attributes", "created updated recoverableDays recoveryLevel", IGNORED, 0, NULL},
    {"issuer", "name", TEXT, POLICY(issuer), NULL},
    {"issuer", "certificateType cty", TEXT, POLICY(certificate_type), NULL},
    {"issuer", "certificateTransparency certTransparency", SWITCH, POLICY(transparency), NULL},
    {"key", "keyType kty", TEXT, POLICY(key_type), NULL},
    {"key", "keySize", NUMBER, POLICY(key_size), NULL},
    {"key", "curve crv", TEXT, POLICY(curve), NULL},
    {"key", "exportable", REVERSED, POLICY(not_exportable), NULL},
    {"key", "exportable", GIVEN, offsetof(struct certificate, exportable_given), NULL},
    {"key", "reuseKey", SWITCH, POLICY(reuse_key), NULL},
    {"secret", "contentType", TEXT, POLICY(content_type), NULL},
    {"x509", "subject", TEXT, POLICY(subject), NULL},
    {"x509", "subjectAlternativeNames sans", SECTION, 0, "names"},
    {"x509", "ekus", TEXTS, POLICY(ekus), NULL},
    {"x509", "keyUsage", TEXTS, POLICY(key_usage), NULL},
    {"x509", "validityInMonths validityMonths", NUMBER, POLICY(validity_months), NULL},
    {"x509", "basicConstraints", SECTION, 0, "constraints"},
    {"constraints", "ca", SWITCH, offsetof(struct certificate, ca), NULL},
    {"names", "dnsNames", TEXTS, POLICY(dns_names), NULL},
    {"names", "emails", TEXTS, POLICY(emails), NULL},
    {"names", "upns", TEXTS, POLICY(upns), NULL},
    {"names", "ipAddresses", TEXTS, EXTRA(ip_addresses), NULL},
    {"names", "uris", TEXTS, EXTRA(uris), NULL},
    ACTION_MEMBERS,
    {NULL, NULL, IGNORED, 0, NULL},
};
static const struct member rotation_members[] = {
    {"", "lifetimeActions", SECTIONS, offsetof(struct rotation, actions), "action"},
    {"", "attributes", SECTION, 0, "attributes"},
    {"", "id createdOn updatedOn", IGNORED, 0, NULL},
    {"", "expiryTime expiresIn", TEXT, offsetof(struct rotation, expires_after), NULL},
    {"attributes", "expiryTime expiresIn", TEXT, offsetof(struct rotation, expires_after), NULL},
    {"attributes", "created updated", IGNORED, 0, NULL},
    ACTION_MEMBERS,
    {NULL, NULL, IGNORED, 0, NULL},
};

struct reader {
    struct kl_cli *cli;
    const char *option;
    const struct member *members;
    size_t *actions_n;
    struct kl_json_reader json;
    /* Each object read so far and its section, used to suggest a name for an unknown member. */
    struct {
        const json_t *object;
        const char *section;
    } seen[SECTIONS_MAX];
    size_t seen_n;
};

static int unknown(const struct reader *r, const struct kl_json_unread *unread)
{
    struct kl_cli_nearest nearest;
    const char *section = "";
    const char *best;

    for (size_t i = 0; i < r->seen_n; i++) {
        section = r->seen[i].object == unread->object ? r->seen[i].section : section;
    }
    kl_cli_nearest_init(&nearest, unread->name);
    for (const struct member *m = r->members; m->section != NULL; m++) {
        if (strcmp(m->section, section) == 0) {
            kl_cli_nearest_add(&nearest,
                               kl_cli_copy_text(r->cli, m->names, strcspn(m->names, " ")));
        }
    }
    best = kl_cli_nearest(&nearest);
    return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: unknown member \"%s\"%s%s", r->option,
                           unread->path, best == NULL ? "" : "; did you mean ",
                           best == NULL ? "" : best);
}

/* Reports an error if a member of the document was given twice or is unknown. */
static int refuse_rest(struct reader *r, const json_t *document)
{
    struct kl_json_unread unread;

    if (r->json.no_memory) {
        (void)kl_cli_must(NULL);
    }
    if (r->json.twice != NULL) {
        return kl_cli_complain(
            r->cli, KL_CLI_BAD_INPUT,
            "%s: member \"%s\" is given twice, in different spellings; remove one", r->option,
            r->json.twice);
    }
    return kl_json_unread(&r->json, document, &unread) ? unknown(r, &unread) : KL_CLI_OK;
}

/* A member of the kind TEXTS, and the count that follows it. */
struct texts {
    const char *const *texts;
    size_t n;
};

static int read_texts(const struct reader *r, const char *key, const json_t *value, void *to)
{
    const size_t n = json_array_size(value);
    const char **texts = kl_cli_alloc(r->cli, (n + 1) * sizeof *texts);
    const struct texts found = {texts, n};

    for (size_t i = 0; i < n; i++) {
        const char *text = json_string_value(json_array_get(value, i));

        if (text == NULL) {
            return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: %s must be a list of strings",
                                   r->option, key);
        }
        texts[i] = kl_cli_strdup(r->cli, text);
    }
    memcpy(to, &found, sizeof found);
    return KL_CLI_OK;
}

static int read_section(struct reader *r, const char *section, json_t *from, void *base);

static int read_sections(struct reader *r, const struct member *m, const json_t *list,
                         struct action *to)
{
    int code = KL_CLI_OK;

    if (json_array_size(list) > ACTIONS_MAX) {
        return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: at most %d entries are allowed in %s",
                               r->option, ACTIONS_MAX, m->names);
    }
    *r->actions_n = json_array_size(list);
    for (size_t i = 0; i < *r->actions_n && code == KL_CLI_OK; i++) {
        json_t *entry = json_array_get(list, i);

        code = json_is_object(entry)
                   ? read_section(r, m->inside, entry, &to[i])
                   : kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: %s must be a list of objects",
                                     r->option, m->names);
    }
    return code;
}

/* Checks the type of a non-null JSON value against `m` and stores the value at `to`. */
static int read_member(struct reader *r, const struct member *m, json_t *value, void *to)
{
    static const char *const wanted[] = {[TEXT] = "a string",
                                         [TEXTS] = "a list of strings",
                                         [NUMBER] = "a whole number from 0 to 4294967295",
                                         [SWITCH] = "true or false",
                                         [REVERSED] = "true or false",
                                         [SECTION] = "an object",
                                         [NAMED] = "an object or a string",
                                         [SECTIONS] = "a list of objects"};
    const char *text = json_string_value(value);

    if ((m->kind == TEXT || m->kind == NAMED) && text != NULL) {
        *(const char **)to = kl_cli_strdup(r->cli, text);
        return KL_CLI_OK;
    }
    if (m->kind == TEXTS && json_is_array(value)) {
        return read_texts(r, m->names, value, to);
    }
    if (m->kind == NUMBER && json_is_integer(value) && json_integer_value(value) >= 0 &&
        json_integer_value(value) <= UINT32_MAX) {
        *(uint32_t *)to = (uint32_t)json_integer_value(value);
        return KL_CLI_OK;
    }
    if ((m->kind == SWITCH || m->kind == REVERSED) && json_is_boolean(value)) {
        *(bool *)to = json_is_true(value) == (m->kind == SWITCH);
        return KL_CLI_OK;
    }
    if (m->kind == GIVEN) {
        *(bool *)to = true;
        return KL_CLI_OK;
    }
    if (m->kind == SECTIONS && json_is_array(value)) {
        return read_sections(r, m, value, to);
    }
    return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: %.*s must be %s", r->option,
                           (int)strcspn(m->names, " "), m->names, wanted[m->kind]);
}

/* Empties the lists of names that a null member stands for. A change of a policy would keep them. */
static void clear_lists(const struct reader *r, const struct member *null, void *base)
{
    for (const struct member *m = r->members; m->section != NULL; m++) {
        if (strcmp(m->section, "names") == 0 &&
            (m == null || (null->kind == SECTION && strcmp(null->inside, "names") == 0))) {
            memset((char *)base + m->at + offsetof(struct texts, n), 0, sizeof(size_t));
        }
    }
}

static int read_section(struct reader *r, const char *section, json_t *from, void *base)
{
    int code = KL_CLI_OK;

    if (r->seen_n < SECTIONS_MAX) {
        r->seen[r->seen_n].object = from;
        r->seen[r->seen_n++].section = section;
    }
    for (const struct member *m = r->members; m->section != NULL; m++) {
        json_t *value;

        if (strcmp(m->section, section) != 0) {
            continue;
        }
        if (m->kind == IGNORED) {
            kl_json_accept(&r->json, from, m->names);
            continue;
        }
        value = kl_json_get(&r->json, from, m->names);
        if (json_is_null(value)) {
            clear_lists(r, m, base);
        }
        if (value == NULL || json_is_null(value)) {
            continue;
        }
        code = (m->kind == SECTION || m->kind == NAMED) && json_is_object(value)
                   ? read_section(r, m->inside, value, base)
                   : read_member(r, m, value, (char *)base + m->at);
        if (code != KL_CLI_OK) {
            return code;
        }
    }
    return code;
}

/* ---------------------------------------------------------------- policies */

/* Converts the parsed actions to the library's form; daysBeforeExpiry becomes a duration like
 * P30D. */
static int finish_actions(const struct reader *r, const struct action *from,
                          const struct kluis_lifetime_action **out)
{
    struct kluis_lifetime_action *to = kl_cli_alloc(r->cli, (*r->actions_n + 1) * sizeof *to);

    for (size_t i = 0; i < *r->actions_n; i++) {
        char days[16];

        to[i] = (struct kluis_lifetime_action){from[i].action, from[i].after_create,
                                               from[i].before_expiry, from[i].percent};
        if (from[i].days > DAYS_MAX) {
            return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT,
                                   "%s: daysBeforeExpiry must be at most %d", r->option, DAYS_MAX);
        }
        if (from[i].days != 0) {
            (void)snprintf(days, sizeof days, "P%uD", from[i].days);
            to[i].before_expiry = kl_cli_strdup(r->cli, days);
        }
    }
    *out = to;
    return KL_CLI_OK;
}

/* Removes the flat member `name` if `object` also has `section`. Reports an error if its value
 * differs from the member `original` of that section. */
static int drop_copy(const struct reader *r, json_t *object, const char *name, const char *section,
                     const char *original)
{
    const json_t *copy = json_object_get(object, name);
    const json_t *inside = json_object_get(object, section);

    if (json_object_size(inside) == 0) {
        return KL_CLI_OK;
    }
    if (json_is_string(copy) && !json_equal(copy, json_object_get(inside, original))) {
        return kl_cli_complain(r->cli, KL_CLI_BAD_INPUT,
                               "%s: %s differs from %s.%s, which is the same setting; give both "
                               "the same value, or remove %s",
                               r->option, name, section, original, name);
    }
    (void)json_object_del(object, name);
    return KL_CLI_OK;
}

/* Removes the duplicate durations from a rotation policy. kluis prints each duration twice: nested,
 * as in the REST API, and flat, as az does. */
static int drop_copies(const struct reader *r, json_t *document)
{
    static const char *const triggers[] = {"timeAfterCreate", "timeBeforeExpiry"};
    const json_t *actions = json_object_get(document, "lifetimeActions");
    int code = drop_copy(r, document, "expiresIn", "attributes", "expiryTime");

    for (size_t i = 0; code == KL_CLI_OK && i < 2 * json_array_size(actions); i++) {
        code = drop_copy(r, json_array_get(actions, i / 2), triggers[i % 2], "trigger",
                         triggers[i % 2]);
    }
    return code;
}

static int read_policy(struct reader *r, enum kl_cli_opt option, void *to)
{
    json_t *document = NULL;
    int code = kl_cli_document(r->cli, option, &document);

    r->json.skip_underscores = true;
    if (code == KL_CLI_OK) {
        code = r->members == rotation_members ? drop_copies(r, document) : code;
        code = code == KL_CLI_OK ? read_section(r, "", document, to) : code;
        code = code == KL_CLI_OK ? refuse_rest(r, document) : code;
        kl_json_reader_done(&r->json);
        json_decref(document);
    }
    return code;
}

/* Reads a policy into `c`, which holds the defaults. */
static int read_certificate(struct kl_cli *cli, enum kl_cli_opt option, struct certificate *c)
{
    struct reader r = {.cli = cli,
                       .option = kl_cli_document_name(cli, option),
                       .members = certificate_members,
                       .actions_n = &c->actions_n};
    int code = read_policy(&r, option, c);

    if (code == KL_CLI_OK && c->disabled) {
        code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%s: attributes.enabled is false, but a policy cannot be disabled; "
                               "disable the certificate instead",
                               r.option);
    }
    if (code == KL_CLI_OK && c->actions_given) {
        code = finish_actions(&r, c->actions, &c->policy.actions);
        c->policy.actions_n = c->actions_n;
    }
    return code;
}

static struct kluis_call_options call_of(const struct certificate *c, uint64_t flags)
{
    return (struct kluis_call_options){.size = sizeof(struct kluis_call_options),
                                       .flags = flags | KLUIS_CALL_STRICT_POLICY |
                                                (c->ca ? KLUIS_CALL_CA : 0)};
}

int kl_cli_certificate_policy(struct kl_cli *cli, enum kl_cli_opt option,
                              struct kluis_certificate_policy **out,
                              struct kluis_policy_extras *extras, struct kluis_call_options *call)
{
    struct certificate *c = kl_cli_alloc(cli, sizeof *c);
    const int code = read_certificate(cli, option, c);

    *out = &c->policy;
    *extras = c->extras;
    *call = call_of(c, c->exportable_given ? 0 : KLUIS_CALL_KEEP_NOT_EXPORTABLE);
    return code;
}

int kl_cli_certificate_policy_change(struct kl_cli *cli, enum kl_cli_opt option,
                                     const struct kluis_certificate_policy *stored,
                                     struct kluis_certificate_policy **out,
                                     struct kluis_policy_extras *extras,
                                     struct kluis_call_options *call)
{
    struct certificate *c = kl_cli_alloc(cli, sizeof *c);
    int code;

    c->policy = *stored;
    c->extras = *kluis_certificate_policy_extras(stored);
    /* The stored size and curve apply only to the stored type. */
    c->policy.key_size = 0;
    c->policy.curve = NULL;
    code = read_certificate(cli, option, c);
    if (strcasecmp(c->policy.key_type, stored->key_type) == 0) {
        c->policy.key_size = c->policy.key_size == 0 ? stored->key_size : c->policy.key_size;
        c->policy.curve = c->policy.curve == NULL ? stored->curve : c->policy.curve;
    }
    *out = &c->policy;
    *extras = c->extras;
    *call = call_of(c, KLUIS_CALL_KEEP_POLICY);
    return code;
}

int kl_cli_rotation_policy(struct kl_cli *cli, enum kl_cli_opt option,
                           struct kluis_rotation_policy **out)
{
    struct kluis_rotation_policy *policy = kl_cli_alloc(cli, sizeof *policy);
    struct rotation *from = kl_cli_alloc(cli, sizeof *from);
    struct reader r = {.cli = cli,
                       .option = kl_cli_document_name(cli, option),
                       .members = rotation_members,
                       .actions_n = &from->actions_n};
    int code = read_policy(&r, option, from);

    if (code == KL_CLI_OK) {
        code = finish_actions(&r, from->actions, &policy->actions);
    }
    policy->actions_n = from->actions_n;
    policy->expires_after = from->expires_after;
    *out = policy;
    return code;
}

/* ---------------------------------------------------------------- key files */

/* Marks the members of a key file that need no warning: those that the import uses, and those that
 * only describe the key. */
static void accept_known(struct kl_json_reader *r, enum kl_cli_key_file kind, const json_t *file)
{
    if (kind == KL_KEY_FILE_JWK) {
        kl_json_accept(r, file, "kty key_ops use alg crv x y n e d p q dp dq qi k kid ext");
    } else if (kind == KL_KEY_FILE_TRANSFER) {
        kl_json_accept(r, file, "schema_version ciphertext generator");
        kl_json_accept(r, kl_json_get(r, file, "header"), "kid alg enc");
    } else {
        const json_t *keys = kl_json_get(r, file, "keys");

        for (size_t i = 0; i < json_array_size(keys); i++) {
            kl_json_accept(r, json_array_get(keys, i),
                           "kty kid alg use key_ops crv x y n e x5c x5t x5t#S256");
        }
    }
}

static bool is_among(const char *name, const char *const *names)
{
    while (*names != NULL && strcmp(*names, name) != 0) {
        names++;
    }
    return *names != NULL;
}

int kl_cli_warn_ignored(struct kl_cli *cli, enum kl_cli_key_file kind, struct kl_bytes file)
{
    enum { WARNINGS_MAX = 8 };
    /* These standard members only describe a key. Identity providers add their own to a key set. */
    static const char *const describing[] = {"x5t", "x5t#S256", "x5u", "iat", NULL};
    static const char *const ending[] = {"exp", "revoked", NULL};
    json_t *document = json_loadb((const char *)file.ptr, file.len, 0, NULL);
    /* The server says best what is wrong with any other document. */
    const bool is_key = kind != KL_KEY_FILE_JWK || json_object_get(document, "kty") != NULL;
    struct kl_json_reader reader = {.exact_case = true};
    struct kl_json_unread unread;
    int code = KL_CLI_OK;
    int warnings = 0;

    accept_known(&reader, kind, document);
    while (is_key && code == KL_CLI_OK && kl_json_unread(&reader, document, &unread)) {
        if (kind == KL_KEY_FILE_JWK && strcmp(unread.name, "x5c") == 0) {
            code = kl_cli_complain(
                cli, KL_CLI_BAD_INPUT,
                "the member \"x5c\" of the key holds a certificate, which would "
                "not be stored; remove it, or import both as PEM with kluis certificate import");
        } else if (kind == KL_KEY_FILE_JWK && !is_among(unread.name, describing)) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "the member \"%s\" of the key is not supported; remove it, and "
                                   "restrict the key with --ops, --not-before or --expires",
                                   unread.path);
        } else if (kind == KL_KEY_FILE_JWKS && is_among(unread.name, ending)) {
            kl_cli_fall_short(cli,
                              "the member \"%s\" of the file is not supported, so its key is "
                              "trusted without that limit; remove the key when it must end",
                              unread.path);
        } else if (warnings++ < WARNINGS_MAX) {
            kl_cli_warn(cli,
                        "kluis: warning: the member \"%s\" of the file is not supported and has no "
                        "effect\n",
                        unread.path);
        }
        (void)json_object_del((json_t *)(uintptr_t)unread.object, unread.name);
    }
    kl_json_reader_done(&reader);
    json_decref(document);
    return code;
}

/* ---------------------------------------------------------------- policies to JSON */

static json_t *number_or_null(uint32_t n)
{
    return n == 0 ? json_null() : json_integer(n);
}

json_t *kl_cli_rotation_policy_json(const struct kluis_rotation_policy *policy)
{
    json_t *out = kl_cli_must(json_object());
    json_t *attributes = kl_cli_must(json_object());
    json_t *list = kl_cli_must(json_array());

    for (size_t i = 0; i < policy->actions_n; i++) {
        const struct kluis_lifetime_action *a = &policy->actions[i];

        kl_cli_append(list, json_pack("{s:{s:s},s:{s:o,s:o},s:o,s:o}", "action", "type", a->action,
                                      "trigger", "timeAfterCreate", kl_cli_text(a->after_create),
                                      "timeBeforeExpiry", kl_cli_text(a->before_expiry),
                                      "timeAfterCreate", kl_cli_text(a->after_create),
                                      "timeBeforeExpiry", kl_cli_text(a->before_expiry)));
    }
    kl_cli_put(attributes, "created", kl_cli_date(policy->created_ms / 1000));
    kl_cli_put(attributes, "expiryTime", kl_cli_text(policy->expires_after));
    kl_cli_put(attributes, "updated", kl_cli_date(policy->updated_ms / 1000));
    kl_cli_put(out, "attributes", attributes);
    kl_cli_put(out, "lifetimeActions", list);
    kl_cli_put(out, "createdOn", kl_cli_date(policy->created_ms / 1000));
    kl_cli_put(out, "expiresIn", kl_cli_text(policy->expires_after));
    kl_cli_put(out, "updatedOn", kl_cli_date(policy->updated_ms / 1000));
    return out;
}

/* Converts a duration such as "P90D" to the number of days that az prints. Other durations stay
 * strings. */
static json_t *days_json(const char *span)
{
    char *end = NULL;
    unsigned long days = span[0] == 'P' ? strtoul(span + 1, &end, 10) : 0;

    return end != NULL && strcmp(end, "D") == 0 ? json_integer((json_int_t)days)
                                                : kl_cli_text(span);
}

static json_t *policy_json(const struct kluis_certificate_policy *p)
{
    json_t *actions = kl_cli_must(json_array());

    for (size_t i = 0; i < p->actions_n; i++) {
        const struct kluis_lifetime_action *a = &p->actions[i];

        kl_cli_append(actions, json_pack("{s:{s:s},s:{s:o,s:o}}", "action", "actionType", a->action,
                                         "trigger", "daysBeforeExpiry", days_json(a->before_expiry),
                                         "lifetimePercentage", number_or_null(a->percent)));
    }
    return kl_cli_must(json_pack(
        "{s:{s:b,s:o,s:o},s:{s:o,s:b,s:o,s:o,s:b},s:o,s:{s:o},s:{s:o,s:o,s:o,s:{s:o,s:o,s:o},s:i}}",
        "issuerParameters", "certificateTransparency", p->transparency, "certificateType",
        kl_cli_text(p->certificate_type), "name", kl_cli_text(p->issuer), "keyProperties", "curve",
        kl_cli_text(p->curve), "exportable", !p->not_exportable, "keySize",
        number_or_null(p->key_size), "keyType", kl_cli_text(p->key_type), "reuseKey", p->reuse_key,
        "lifetimeActions", actions, "secretProperties", "contentType", kl_cli_text(p->content_type),
        "x509CertificateProperties", "ekus", kl_cli_texts(p->ekus, p->ekus_n), "keyUsage",
        kl_cli_texts(p->key_usage, p->key_usage_n), "subject", kl_cli_text(p->subject),
        "subjectAlternativeNames", "dnsNames", kl_cli_texts(p->dns_names, p->dns_names_n), "emails",
        kl_cli_texts(p->emails, p->emails_n), "upns", kl_cli_texts(p->upns, p->upns_n),
        "validityInMonths", (int)p->validity_months));
}

/* Returns null for an empty list, because sending an empty list back would remove stored names. */
static json_t *texts_or_null(const char *const *texts, size_t n)
{
    return n == 0 ? json_null() : kl_cli_texts(texts, n);
}

json_t *kl_cli_certificate_policy_json(const struct kluis_certificate_policy *policy,
                                       const struct kluis_policy_extras *extras)
{
    json_t *out = policy_json(policy);
    json_t *names = json_object_get(json_object_get(out, "x509CertificateProperties"),
                                    "subjectAlternativeNames");

    if (extras != NULL) {
        kl_cli_put(names, "ipAddresses",
                   texts_or_null(extras->ip_addresses, extras->ip_addresses_n));
        kl_cli_put(names, "uris", texts_or_null(extras->uris, extras->uris_n));
        kl_cli_put(out, "preserveCertOrder", extras->preserve_order ? json_true() : json_null());
    }
    return out;
}
