/*
 * Replaces these placeholders in a template with secret values:
 *
 *   {{ secret NAME }}                 {{ secret VAULT/NAME }}
 *   {{ secret VAULT/NAME/VERSION }}   {{ secret "NAME" | FILTER }}
 *   {{ secret NAME | member MEMBER | FILTER }}
 *
 * All other text is copied unchanged, including the {{ }} of other programs. Inserted values are
 * not scanned for placeholders. Text that is nearly a placeholder is refused; {{ literal "{{" }} and
 * {{ literal "{" }} insert the braces of such text.
 */
#include "client/cli/bulk/bulk.h"
#include "client/cli/bulk/items.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/names.h"
#include "common/text.h"

#define BLANKS " \t"

enum { MEMBERS_MAX = 16, WORD_MAX = 8 };
enum filter { NONE, RAW, JSON, SHELL, XML, URL, BASE64, FILTERS_N };
static const char *const filters[FILTERS_N] = {"", "raw", "json", "shell", "xml", "url", "base64"};

/* ---------------------------------------------------------------- values */

static void add_escaped(struct kl_buf *to, enum filter filter, uint8_t c)
{
    char code[8];

    if (filter == SHELL && c == '\'') {
        kl_cli_add(to, "'\\''", 4);
    } else if (filter == XML && strchr("<>&'\"\t\r\n", c) != NULL) {
        kl_cli_add(to, code, (size_t)snprintf(code, sizeof code, "&#%d;", c));
    } else if (filter == URL && (c == 0 || strchr(KL_CLI_ALPHANUMERIC "-._~", c) == NULL)) {
        kl_cli_add(to, code, (size_t)snprintf(code, sizeof code, "%%%02X", c));
    } else {
        kl_cli_add(to, &c, 1);
    }
}

/* Returns true if XML 1.0 can hold this UTF-8 text. It has no escape for most control characters, or
 * for U+FFFE and U+FFFF. */
static bool fits_xml(struct kl_bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        const uint8_t *p = text.ptr + i;

        if ((*p < ' ' && *p != '\t' && *p != '\r' && *p != '\n') ||
            (*p == 0xef && p[1] == 0xbf && p[2] >= 0xbe)) {
            return false;
        }
    }
    return true;
}

/* Appends a value, escaped for the filter. Returns an error message, or NULL on success. */
static const char *add_value(struct kl_cli *cli, struct kl_buf *to, enum filter filter,
                             struct kl_bytes value)
{
    if (filter != RAW && filter != URL && filter != BASE64 &&
        (!kl_cli_utf8(value.ptr, value.len) || memchr(value.ptr, 0, value.len) != NULL)) {
        return "the value is not UTF-8 text; use the filter base64, url or raw for binary values";
    }
    if (filter == XML && !fits_xml(value)) {
        return "the value has a character that XML cannot hold, such as a control character; use "
               "the filter base64";
    }
    if (filter == NONE && kl_cli_has_line_end(value)) {
        return "the value has a line end, which would add lines to the file; use the filter raw to "
               "allow that, or json to quote the value";
    }
    if (filter == JSON) {
        kl_cli_add_quoted(to, value);
        return NULL;
    }
    value = filter == BASE64 ? kl_bytes_str(kl_cli_base64(cli, value.ptr, value.len)) : value;
    kl_cli_add(to, "'", filter == SHELL);
    for (size_t i = 0; i < value.len; i++) {
        add_escaped(to, filter, value.ptr[i]);
    }
    kl_cli_add(to, "'", filter == SHELL);
    return NULL;
}

/* ---------------------------------------------------------------- placeholders */

/* Returns true and advances *at if the text there starts with "{{ KEYWORD ". */
static bool opens(const char **at, const char *keyword)
{
    const char *p = *at;

    if (!kl_cli_skip(&p, "{{")) {
        return false;
    }
    p += strspn(p, BLANKS);
    if (!kl_cli_skip(&p, keyword) || strspn(p, BLANKS) == 0) {
        return false;
    }
    *at = p + strspn(p, BLANKS);
    return true;
}

/* Returns the braces that a {{ literal }} at *at stands for, and advances *at. Returns NULL for
 * other text. */
static const char *take_literal(const char **at)
{
    const char *p = *at, *braces;

    if (!opens(&p, "literal")) {
        return NULL;
    }
    braces = kl_cli_skip(&p, "\"{{\"") ? "{{" : kl_cli_skip(&p, "\"{\"") ? "{" : NULL;
    p += strspn(p, BLANKS);
    if (braces == NULL || !kl_cli_skip(&p, "}}")) {
        return NULL;
    }
    *at = p;
    return braces;
}

static const char *after_spaces(const char *p)
{
    do {
        p += strspn(p, BLANKS "\r\n");
    } while (kl_cli_skip(&p, KL_CLI_NBSP));
    return p;
}

/* Returns true and advances *p if the word there is "secret", in any case and with at most one
 * typing error. */
static bool skip_keyword(const char **p)
{
    const size_t n = strspn(*p, KL_CLI_ALPHANUMERIC "_");
    char word[WORD_MAX] = "", folded[WORD_MAX];
    struct kl_cli_nearest nearest;

    if (n < strlen("secret") - 1 || n >= sizeof word) {
        return false;
    }
    memcpy(word, *p, n);
    kl_name_fold(word, folded, sizeof folded);
    kl_cli_nearest_init(&nearest, folded);
    kl_cli_nearest_add(&nearest, "secret");
    *p += n;
    return nearest.distance <= 1;
}

/* Returns true if the text at `p`, which is not a placeholder, was probably meant to be one. */
static bool is_mistyped(const char *text, const char *p)
{
    const bool after_dollar = p != text && p[-1] == '$';
    const char *name;

    if (!kl_cli_skip(&p, "{")) {
        return false;
    }
    name = after_spaces(p);
    if (kl_cli_skip(&name, "{")) {
        /* Go templates have "{{-" and "with secret". GitHub Actions has "${{ secrets.NAME }}". */
        p = after_spaces(name + (*name == '-'));
        p = kl_cli_skip(&p, "with ") ? after_spaces(p) : p;
        return skip_keyword(&p) && !(after_dollar && *p == '.');
    }
    /* Many formats have single braces, so the rest must have the form of a placeholder. */
    p += strspn(p, BLANKS);
    if (!skip_keyword(&p) || strspn(p, BLANKS) == 0) {
        return false;
    }
    name = p + strspn(p, BLANKS);
    p = name + strspn(name, KL_CLI_ALPHANUMERIC "_.-/\"");
    return p != name && strspn(p + strspn(p, BLANKS), "|}") != 0;
}

static const char *read_word(struct kl_cli *cli, const char **p)
{
    const char *word = kl_cli_copy_text(cli, *p, strspn(*p, KL_CLI_ALPHANUMERIC "_.-"));

    *p += strlen(word);
    return word;
}

static const char *read_secret(struct kl_cli *cli, const char **p, struct kl_cli_item *item)
{
    const bool quoted = kl_cli_skip(p, "\"");
    uint8_t id[KL_ID_LEN];

    item->vault = kl_cli_vault_of(cli);
    item->name = read_word(cli, p);
    if (kl_cli_skip(p, "/")) {
        item->vault = item->name;
        item->name = read_word(cli, p);
    }
    item->version = kl_cli_skip(p, "/") ? read_word(cli, p) : NULL;
    item->name = kl_cli_name_for(cli, item->name);
    if (kl_object_name_check(item->name, NULL) != KL_OK || (quoted && !kl_cli_skip(p, "\""))) {
        return "the name of a secret must have 1 to 127 letters, digits or dashes, optionally "
               "between double quotes";
    }
    if (item->vault == NULL) {
        return "no vault is named; give --vault-name, or write VAULT/NAME";
    }
    if (kl_vault_name_check(item->vault, NULL) != KL_OK) {
        return "the name of a vault must have 3 to 24 letters, digits or dashes, and begin with a "
               "letter";
    }
    return item->version != NULL && kl_hex_decode(item->version, id, sizeof id) != KL_OK
               ? "a version must be 32 hex digits"
               : NULL;
}

const char *kl_cli_reference_read(struct kl_cli *cli, const char *text, struct kl_cli_item *item)
{
    const char *wrong = read_secret(cli, &text, item);

    return wrong == NULL && *text != '\0'
               ? "write NAME, VAULT/NAME or VAULT/NAME/VERSION; a name has only letters, digits "
                 "and dashes"
               : wrong;
}

/* The part of a placeholder that follows the secret. */
struct steps {
    const char *members[MEMBERS_MAX]; /* from the outermost to the innermost */
    size_t members_n;
    enum filter filter;
};

static const char *read_member(struct kl_cli *cli, const char **p, struct steps *steps)
{
    const char *name;

    if (steps->members_n == MEMBERS_MAX) {
        return kl_cli_format(cli, "a placeholder may name at most %d members", MEMBERS_MAX);
    }
    if (kl_cli_skip(p, "\"")) {
        name = kl_cli_copy_text(cli, *p, strcspn(*p, "\"\n"));
        *p += strlen(name);
        name = kl_cli_skip(p, "\"") ? name : "";
    } else {
        name = read_word(cli, p);
    }
    steps->members[steps->members_n++] = name;
    return name[0] == '\0' ? "the member has no name; write | member NAME or | member \"NAME\""
                           : NULL;
}

static const char *read_rest(struct kl_cli *cli, const char **p, struct steps *steps)
{
    const char *wrong = NULL;

    *p += strspn(*p, BLANKS);
    while (wrong == NULL && steps->filter == NONE && kl_cli_skip(p, "|")) {
        const char *word;

        *p += strspn(*p, BLANKS);
        word = read_word(cli, p);
        *p += strspn(*p, BLANKS);
        for (int i = RAW; i < FILTERS_N; i++) {
            steps->filter = strcmp(word, filters[i]) == 0 ? (enum filter)i : steps->filter;
        }
        if (strcmp(word, "member") == 0) {
            wrong = read_member(cli, p, steps);
            *p += strspn(*p, BLANKS);
        } else if (steps->filter == NONE) {
            wrong = "the filter must be json, shell, xml, url, base64 or raw, or member NAME";
        }
    }
    return wrong != NULL || kl_cli_skip(p, "}}")
               ? wrong
               : "}} is missing; write {{ secret NAME }} or {{ secret NAME | FILTER }}";
}

size_t kl_cli_secret_index(struct kl_cli *cli, json_t *seen, const struct kl_cli_item *item)
{
    const char *id = kl_cli_folded(cli, kl_cli_format(cli, "%s/%s/%s", item->vault, item->name,
                                                      item->version == NULL ? "" : item->version));

    if (json_object_get(seen, id) == NULL) {
        kl_cli_put(seen, id, json_integer((json_int_t)json_object_size(seen)));
    }
    return (size_t)json_integer_value(json_object_get(seen, id));
}

struct walk {
    const char *p;
    json_t *seen;
    struct kl_cli_items *items;
    struct kl_buf *out;
};

static int take_place(struct kl_cli *cli, struct walk *w, const char *place)
{
    struct kl_cli_item item = {.place = place};
    struct steps steps = {.filter = NONE};
    struct kl_bytes value;
    const char *wrong = read_secret(cli, &w->p, &item);
    size_t nth;

    wrong = wrong == NULL ? read_rest(cli, &w->p, &steps) : wrong;
    if (wrong != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s", place, wrong);
    }
    nth = kl_cli_secret_index(cli, w->seen, &item);
    if (w->out == NULL) {
        return nth < w->items->n ? KL_CLI_OK : kl_cli_items_add(cli, w->items, &item);
    }
    value = w->items->at[nth].value;
    for (size_t i = 0; i < steps.members_n && wrong == NULL; i++) {
        wrong = kl_cli_member_take(cli, steps.members[i], &value);
    }
    wrong = wrong == NULL ? add_value(cli, w->out, steps.filter, value) : wrong;
    if (wrong == NULL && w->out->len > KL_CLI_TEXT_MAX) {
        wrong =
            kl_cli_format(cli, "the filled-in template may have at most %d bytes", KL_CLI_TEXT_MAX);
    }
    return wrong == NULL
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s: %s", place, item.name, wrong);
}

int kl_cli_template_walk(struct kl_cli *cli, const char *path, const char *text,
                         struct kl_cli_items *items, struct kl_buf *out)
{
    struct walk w = {.p = text, .seen = kl_cli_must(json_object()), .items = items, .out = out};
    size_t line = 1;
    int code = KL_CLI_OK;

    while (*w.p != '\0' && code == KL_CLI_OK) {
        const char *braces = take_literal(&w.p);

        if (braces != NULL) {
            if (out != NULL) {
                kl_cli_add(out, braces, strlen(braces));
            }
        } else if (opens(&w.p, "secret")) {
            code = take_place(cli, &w, kl_cli_format(cli, "%s:%zu", path, line));
        } else if (is_mistyped(text, w.p)) {
            /* The message does not quote the text, because a template may hold secrets. */
            code =
                kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                "%s:%zu: this text looks like a placeholder, but is not one; write "
                                "{{ secret NAME }} to insert a secret, or keep the text by writing "
                                "its opening braces as {{ literal \"{{\" }} or {{ literal \"{\" }}",
                                path, line);
        } else {
            const size_t n = 1 + strcspn(w.p + 1, "{\n");

            if (out != NULL) {
                kl_cli_add(out, w.p, n);
            }
            line += *w.p == '\n';
            w.p += n;
        }
    }
    json_decref(w.seen);
    return code;
}

int kl_cli_template_read(struct kl_cli *cli, const char **path, const char **text,
                         struct kl_cli_items *items)
{
    uint8_t *file = NULL;
    size_t n = 0;
    int code = kl_cli_read(cli, *path, KL_CLI_TEXT_MAX, "template", &file, &n);

    if (code != KL_CLI_OK) {
        return code;
    }
    *text = (const char *)file;
    *path = strcmp(*path, "-") == 0 ? "standard input" : *path;
    if (strlen(*text) != n) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s " KL_TEXT_WIDE, *path);
    }
    code = kl_cli_template_walk(cli, *path, *text, items, NULL);
    if (code == KL_CLI_OK && items->n == 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "%s has no {{ secret NAME }} placeholder", *path);
    }
    return code;
}
