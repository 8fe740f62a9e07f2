/*
 * Reads and writes .env files. The format has no standard, so this parser accepts the syntax that
 * common parsers agree on. Ambiguous input is refused.
 *
 *   # a comment
 *   [export] KEY = bare     ends at the line end, or at a # after a space; spaces are trimmed
 *   KEY='literal'           may span several lines
 *   KEY="with escapes"      may span several lines; decodes \n \r \t \\ \" \$ \`
 *
 * Variables are not expanded. The writer emits one line for each secret, so that a line-based
 * parser cannot mistake part of a value for a variable. It quotes values so that a shell can source
 * the file without running commands.
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/util/util.h"
#include "common/text.h"

#define BLANKS   " \t"
#define CAPITALS "ABCDEFGHIJKLMNOPQRSTUVWXYZ"

/* A backslash followed by escapes[i] stands for the character escaped[i]. */
static const char escapes[] = "nrt\\\"$`";
static const char escaped[] = "\n\r\t\\\"$`";

struct reader {
    const char *p;
    size_t line;
    struct kl_buf value;
    const char
        *tight; /* The text after the =, or NULL if a blank precedes it, as no shell allows. */
    bool exported;
    bool dotted;         /* A name has a dot, as in Java's properties. */
    size_t comment_line; /* The last line with a comment after an unquoted value, or 0. */
};

/* Returns an error message if other parsers would interpret the unescaped character at `p`, or else
 * NULL. `quote` is the enclosing double quote, or 0 for an unquoted value. */
static const char *doubt_at(const char *p, char quote)
{
    const char c = p[0], next = p[1];

    if (next == '\0' || next == quote) {
        return NULL;
    }
    if (c == '`' || (c == '$' && strchr(KL_CLI_ALPHANUMERIC "_{($'", next) != NULL)) {
        return "$ and ` are not expanded; write the value out, or put it between '...' to store "
               "this text";
    }
    /* In an unquoted value, shells and Java properties drop every backslash. Within double quotes,
     * some parsers drop it before punctuation and support more escape sequences. */
    return c == '\\' && (quote == 0 || strchr(KL_CLI_ALPHANUMERIC, next) == NULL ||
                         strchr("abfvuUx0", next) != NULL)
               ? "some parsers keep a backslash of this value, and others take it for an escape; "
                 "put the value between '...' to keep it, or write the character itself"
               : NULL;
}

/* Parses a quoted value into r->value. Returns an error message, or NULL on success. */
static const char *read_quoted(struct reader *r)
{
    const char quote = *r->p++;
    const char *doubt = NULL;
    bool control = false, unknown_escape = false;

    for (; *r->p != quote; r->p++) {
        const char *c = r->p;

        if (*c == '\0') {
            return "the quote that begins its value is never closed";
        }
        r->line += *c == '\n';
        if (doubt == NULL && quote == '"' && (*c != '\\' || strchr(escapes, c[1]) == NULL)) {
            doubt = doubt_at(c, quote);
        }
        if (quote == '"' && *c == '\\' && c[1] != '\0') {
            const char *known = strchr(escapes, c[1]);

            unknown_escape |= known == NULL;
            if (known != NULL) {
                c = &escaped[known - escapes];
                control |= *c < ' ';
                r->p++;
            }
        }
        kl_cli_add(&r->value, c, 1);
    }
    r->p += 1 + strspn(r->p + 1, BLANKS);
    if (strchr(r->p[-1] == quote ? "\n" : "#\n", *r->p) == NULL) {
        return "text follows the closing quote; put each variable on its own line, add the missing "
               "quote, or write a quote inside \"...\" as \\\"";
    }
    return control && unknown_escape
               ? "only some of the backslashes in the value are valid escapes, "
                 "as in a Windows path; put the value between '...' to keep "
                 "them all, or remove those that are not escapes"
               : doubt;
}

const char *kl_cli_wrapped_doubt(const char *value)
{
    const size_t width = strspn(value, KL_CLI_ALPHANUMERIC "+/");
    const char *rest = value + width;
    size_t n, padding;

    if ((width != 64 && width != 76) || strspn(value, "0123456789abcdefABCDEF") == width ||
        !kl_cli_skip(&rest, "\n")) {
        return NULL;
    }
    n = strspn(rest, KL_CLI_ALPHANUMERIC "+/");
    padding = strspn(rest + n, "=");
    /* One = ends an empty variable, if the name has only capitals or a last character that base64
     * never has there. */
    return (n + padding) % 4 == 0 && strchr("\n", rest[n + padding]) != NULL &&
                   (padding == 2 || (padding == 1 && strspn(rest, CAPITALS) < n &&
                                     strchr("AEIMQUYcgkosw048", rest[n - 1]) != NULL))
               ? "the base64 value seems to continue on the next line; join the lines"
               : NULL;
}

/* Returns true if the text begins with NAME=, and is not the padded end of base64. */
static bool is_assignment(const char *p)
{
    const size_t n = strspn(p, KL_CLI_ALPHANUMERIC "_");

    return n != 0 && p[n] == '=' &&
           (strchr("=\n" BLANKS, p[n + 1]) == NULL || strspn(p, CAPITALS "0123456789_") == n);
}

/* Returns true if the value is like that of A=1;B=2 or A=1&&B=2. A connection string has a = or :
 * before its first semicolon, or names that are not in capitals. */
static bool is_chained(const char *value, const char *end)
{
    const char *p = value + strcspn(value, ";&=:\n");

    return p < end && (kl_cli_skip(&p, ";") || kl_cli_skip(&p, "&&")) && strspn(p, CAPITALS) != 0 &&
           p[strspn(p, CAPITALS "0123456789_")] == '=';
}

/* Returns true if a shell would end the unquoted value before `end`. Without "export", this counts
 * only if an assignment follows, and not in a connection string such as "A=a;User Id=b". */
static bool has_more(const struct reader *r, const char *value, const char *end)
{
    bool pair = false, equals = false, connection = false;

    /* In "A= B=2", the value is empty. */
    for (const char *p = r->tight != NULL && value != end ? r->tight : value; p < end; p++) {
        const bool blank = strchr(BLANKS, *p) != NULL;

        if (r->exported && r->tight != NULL && (blank || strchr(";&|<>()'\"", *p) != NULL)) {
            return true;
        }
        equals |= *p == '=';
        connection |= equals && *p == ';';
        pair |= blank && is_assignment(p + 1);
    }
    return (pair && !connection) || is_chained(value, end);
}

static const char *read_bare(struct reader *r)
{
    static const char *const curly[] = {"\xe2\x80\x98", "\xe2\x80\x9c", "\xe2\x80\x9d",
                                        "\xe2\x80\x9e"};
    const char *from = r->p, *doubt = kl_cli_wrapped_doubt(from);
    size_t n = 0;

    for (size_t i = 0; i < sizeof curly / sizeof curly[0]; i++) {
        if (kl_cli_skip(&r->p, curly[i])) {
            return "the value begins with a typographic quote; use plain ASCII quotes";
        }
    }
    if (doubt != NULL) {
        return doubt;
    }
    for (; strchr("\n", *r->p) == NULL && (*r->p != '#' || strchr(BLANKS, r->p[-1]) == NULL);
         r->p++) {
        n = strchr(BLANKS, *r->p) == NULL ? (size_t)(r->p - from) + 1 : n;
        doubt = doubt == NULL ? doubt_at(r->p, 0) : doubt;
    }
    if (has_more(r, from, from + n)) {
        return "a shell would end the value at a blank or a sign such as ; or &, or drop its "
               "quotes; put each variable on its own line, or the whole value between quotes";
    }
    r->comment_line = *r->p == '#' ? r->line : r->comment_line;
    if (n >= 2 &&
        (memcmp(from, KL_CLI_NBSP, 2) == 0 || memcmp(from + n - 2, KL_CLI_NBSP, 2) == 0)) {
        return "the value begins or ends with a no-break space; remove it, or put the value "
               "between quotes";
    }
    kl_cli_add(&r->value, from, n);
    return doubt;
}

/* Returns the likely reason why a line is not KEY=VALUE. The line itself is never printed, because
 * it may be part of a secret value. */
static const char *not_a_pair(const char *line, size_t key_len)
{
    const char next = line[key_len];

    if (strncmp(line, "-----BEGIN ", 11) == 0) {
        return "this is PEM data; store it with kluis secret set --file, kluis key import or kluis "
               "certificate import";
    }
    if (line[0] == '"' || next == ',' || next == ';' || next == '\t') {
        return "this looks like a row of a spreadsheet; it needs = between name and value, and no "
               "quotes around the name";
    }
    if (line[strcspn(line, "=\n")] == '=') {
        return "a name must have 1 to 127 letters, digits, underscores, dots or dashes";
    }
    return "there is no = in the line; start a title or comment with #, and put a value of several "
           "lines between quotes";
}

static int read_pair(struct kl_cli *cli, const char *path, struct reader *r,
                     struct kl_cli_items *items)
{
    struct kl_cli_item item = {.place = kl_cli_format(cli, "%s:%zu", path, r->line)};
    const char *key = r->p;
    const char *line = r->p, *wrong;
    size_t n;

    if (kl_cli_skip(&key, "export ") || kl_cli_skip(&key, "export\t")) {
        key += strspn(key, BLANKS);
        key = *key == '=' ? r->p : key;
    }
    n = strspn(key, KL_CLI_ALPHANUMERIC "_.-:");
    /* A colon must separate two names. In NAME:BASE64==, the second would be a value. */
    if (n != 0 && (key[0] == ':' || key[n - 1] == ':' ||
                   (memchr(key, ':', n) != NULL && strncmp(key + n, "==", 2) == 0))) {
        n = strcspn(key, ":");
    }
    r->p = key + n + strspn(key + n, BLANKS);
    if (n == 0 || n > KL_OBJECT_NAME_MAX || !kl_cli_skip(&r->p, "=")) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: expected KEY=VALUE: %s", item.place,
                               not_a_pair(key, n));
    }
    item.spelling = kl_cli_copy_text(cli, key, n);
    item.key = kl_cli_sections_joined(cli, item.spelling);
    r->tight = key[n] == '=' ? r->p : NULL;
    r->exported = key != line;
    r->p += strspn(r->p, BLANKS);
    r->dotted |= strchr(item.key, '.') != NULL;
    kl_buf_clear(&r->value);
    wrong = *r->p == '"' || *r->p == '\'' ? read_quoted(r) : read_bare(r);
    if (wrong != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s: %s", item.place, item.key, wrong);
    }
    item.value = kl_bytes_str(
        r->value.len == 0 ? "" : kl_cli_copy_text(cli, (const char *)r->value.ptr, r->value.len));
    return kl_cli_items_add(cli, items, &item);
}

int kl_cli_dotenv_read(struct kl_cli *cli, const char *path, const char *text,
                       struct kl_cli_items *items)
{
    struct reader r = {.p = text, .line = 1, .value = KL_BUF(SIZE_MAX)};
    int code = KL_CLI_OK;

    for (; *r.p != '\0' && code == KL_CLI_OK; r.line++) {
        /* Concatenated files may have a byte order mark on any line. */
        (void)kl_cli_skip(&r.p, KL_BYTE_ORDER_MARK);
        r.p += strspn(r.p, BLANKS);
        if (strchr("#\n", *r.p) == NULL) {
            code = read_pair(cli, path, &r, items);
        }
        r.p += strcspn(r.p, "\n");
        r.p += *r.p != '\0';
    }
    kl_buf_wipe(&r.value);
    if (code == KL_CLI_OK && r.dotted && r.comment_line != 0 && !cli->args.given[KL_OPT_FORM] &&
        strstr(basename(path), ".env") == NULL) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s:%zu: the # starts a comment in a .env file, but is part of the value in Java's "
            "properties; give --format env or --format properties",
            path, r.comment_line);
    }
    return code;
}

/* Returns the weakest quote that protects the value: none, ' or ". Backslashes need " because some
 * parsers decode escapes inside '...'. zsh expands an unquoted = at the start or after a colon. */
static const char *quote_for(struct kl_bytes value)
{
    const char *quote = "";

    for (size_t i = 0; i < value.len; i++) {
        const uint8_t c = value.ptr[i];

        if (strchr("'\\\n\r", c) != NULL) {
            return "\"";
        }
        if (strchr(KL_CLI_ALPHANUMERIC "_-.,:/@%+=", c) == NULL ||
            (c == '=' && (i == 0 || value.ptr[i - 1] == ':'))) {
            quote = "'";
        }
    }
    return quote;
}

const char *kl_cli_dotenv_doubt(struct kl_bytes value)
{
    if (kl_cli_has_line_end(value)) {
        return "line ends are written as \\n"
               " and \\r, which .env parsers decode but shells do not";
    }
    if (memmem(value.ptr, value.len, "${", 2) != NULL) {
        return "python-dotenv expands ${...} even inside quotes; export as JSON or use kluis exec "
               "to pass the exact value";
    }
    return *quote_for(value) == '"' && (memchr(value.ptr, '$', value.len) != NULL ||
                                        memchr(value.ptr, '`', value.len) != NULL)
               ? "$ and ` are escaped with a backslash for shells, but python-dotenv keeps that "
                 "backslash; export as JSON or use kluis exec to pass the exact value"
               : NULL;
}

void kl_cli_dotenv_add(struct kl_buf *to, const char *key, struct kl_bytes value)
{
    const char *quote = quote_for(value);

    kl_cli_add(to, key, strlen(key));
    kl_cli_add(to, "=", 1);
    kl_cli_add(to, quote, strlen(quote));
    for (size_t i = 0; i < value.len; i++) {
        const char *known =
            *quote == '"' && value.ptr[i] != '\t' ? strchr(escaped, value.ptr[i]) : NULL;

        if (known != NULL) {
            kl_cli_add(to, "\\", 1);
            kl_cli_add(to, &escapes[known - escaped], 1);
        } else {
            kl_cli_add(to, &value.ptr[i], 1);
        }
    }
    kl_cli_add(to, quote, strlen(quote));
    kl_cli_add(to, "\n", 1);
}
