/*
 * Reads and writes .env files. The format has no standard, so this parser accepts the syntax that
 * common parsers agree on. Ambiguous input causes an error or a warning.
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
#include "client/cli/bulk/items.h"
#include "client/cli/util/util.h"

#define BLANKS " \t"

/* A backslash followed by escapes[i] stands for the character escaped[i]. */
static const char escapes[] = "nrt\\\"$`";
static const char escaped[] = "\n\r\t\\\"$`";

struct reader {
    const char *p;
    size_t line;
    struct kl_buf value;
    const char *doubt; /* a warning that other parsers read the value differently, or NULL */
};

/* Sets r->doubt if other parsers would interpret the unescaped character at r->p. `quote` is the
 * enclosing quote, or 0 for an unquoted value. */
static void note_doubt(struct reader *r, char quote)
{
    const char c = r->p[0], next = r->p[1];
    /* In an unquoted value, shells and Java properties drop every backslash. Within double quotes,
     * some parsers drop it before punctuation and support more escape sequences. */
    const bool theirs = quote == '\''  ? next == '\\'
                        : quote == '"' ? strchr(KL_CLI_ALPHANUMERIC, next) == NULL ||
                                             strchr("abfvuUx0", next) != NULL
                                       : true;

    if (next == '\0' || next == quote) {
        return;
    }
    if (quote != '\'' &&
        (c == '`' || (c == '$' && strchr(KL_CLI_ALPHANUMERIC "_{($'", next) != NULL))) {
        r->doubt = "$ and ` are stored literally, not expanded";
    } else if (c == '\\' && theirs) {
        r->doubt = "a backslash is kept that other parsers treat as an escape; check the value, "
                   "and import it from JSON if it should be decoded";
    }
}

/* Parses a quoted value into r->value. Returns an error message, or NULL on success. */
static const char *read_quoted(struct reader *r)
{
    const char quote = *r->p++;
    bool control = false, unknown_escape = false;

    for (; *r->p != quote; r->p++) {
        const char *c = r->p;

        if (*c == '\0') {
            return "the quote that begins its value is never closed";
        }
        r->line += *c == '\n';
        if (quote != '"' || *c != '\\' || strchr(escapes, c[1]) == NULL) {
            note_doubt(r, quote);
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
        return "text follows the closing quote; add the missing quote, or write a quote inside "
               "\"...\" as \\\"";
    }
    return control && unknown_escape
               ? "only some of the backslashes in the value are valid escapes, "
                 "as in a Windows path; put the value between '...' to keep "
                 "them all, or remove those that are not escapes"
               : NULL;
}

/* Returns true if an unquoted value looks like base64 that was wrapped at 64 or 76 columns. The
 * padded second line would otherwise be parsed as NAME=, truncating the value and exposing its end
 * as a name. A line of only capitals before one = is taken as an empty variable. */
static bool is_wrapped(const char *value)
{
    const size_t width = strspn(value, KL_CLI_ALPHANUMERIC "+/");
    const char *rest = value + width;
    size_t n, padding;

    if ((width != 64 && width != 76) || !kl_cli_skip(&rest, "\n")) {
        return false;
    }
    n = strspn(rest, KL_CLI_ALPHANUMERIC "+/");
    padding = strspn(rest + n, "=");
    return (n + padding) % 4 == 0 && strchr("\n", rest[n + padding]) != NULL &&
           (padding == 2 || (padding == 1 && strspn(rest, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") < n));
}

static const char *read_bare(struct reader *r)
{
    static const char *const curly[] = {"\xe2\x80\x98", "\xe2\x80\x9c", "\xe2\x80\x9d",
                                        "\xe2\x80\x9e"};
    const char *from = r->p;
    size_t n = 0;

    for (size_t i = 0; i < sizeof curly / sizeof curly[0]; i++) {
        if (kl_cli_skip(&r->p, curly[i])) {
            return "the value begins with a typographic quote; use plain ASCII quotes";
        }
    }
    if (is_wrapped(from)) {
        return "the base64 value seems to continue on the next line; put the whole value between "
               "quotes";
    }
    for (; strchr("\n", *r->p) == NULL && (*r->p != '#' || strchr(BLANKS, r->p[-1]) == NULL);
         r->p++) {
        n = strchr(BLANKS, *r->p) == NULL ? (size_t)(r->p - from) + 1 : n;
        note_doubt(r, 0);
    }
    if (n >= 2 &&
        (memcmp(from, KL_CLI_NBSP, 2) == 0 || memcmp(from + n - 2, KL_CLI_NBSP, 2) == 0)) {
        return "the value begins or ends with a no-break space; remove it, or put the value "
               "between quotes";
    }
    kl_cli_add(&r->value, from, n);
    return NULL;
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
    const char *wrong;
    size_t n;

    if (kl_cli_skip(&key, "export ") || kl_cli_skip(&key, "export\t")) {
        key += strspn(key, BLANKS);
        key = *key == '=' ? r->p : key;
    }
    n = strspn(key, KL_CLI_ALPHANUMERIC "_.-:");
    if (n != 0 && (key[0] == ':' || key[n - 1] == ':')) { /* A colon must separate two names. */
        n = strcspn(key, ":");
    }
    r->p = key + n + strspn(key + n, BLANKS);
    if (n == 0 || n > KL_OBJECT_NAME_MAX || !kl_cli_skip(&r->p, "=")) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: expected KEY=VALUE: %s", item.place,
                               not_a_pair(key, n));
    }
    item.spelling = kl_cli_copy_text(cli, key, n);
    item.key = kl_cli_sections_joined(cli, item.spelling);
    r->p += strspn(r->p, BLANKS);
    r->doubt = NULL;
    kl_buf_clear(&r->value);
    wrong = *r->p == '"' || *r->p == '\'' ? read_quoted(r) : read_bare(r);
    if (wrong != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s: %s", item.place, item.key, wrong);
    }
    if (r->doubt != NULL) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "%s: %s: %s", item.place, item.key, r->doubt);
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
        (void)kl_cli_skip(&r.p, "\xef\xbb\xbf");
        r.p += strspn(r.p, BLANKS);
        if (strchr("#\n", *r.p) == NULL) {
            code = read_pair(cli, path, &r, items);
        }
        r.p += strcspn(r.p, "\n");
        r.p += *r.p != '\0';
    }
    kl_buf_wipe(&r.value);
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
