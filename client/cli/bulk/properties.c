/*
 * Reads Java's .properties files, in UTF-8. A value is the one that java.util.Properties gives:
 *
 *   # or ! starts a comment, but only at the start of a line
 *   KEY = VALUE or KEY: VALUE    keeps #, and the blanks at its end; decodes \t \n \r \f \uXXXX
 *   KEY = VALUE \                continues after the blanks of the next line
 *
 * Text that Java accepts is refused if its author probably meant something else.
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/util/util.h"

#define BLANKS " \t\f"

enum { UNIT_LEN = 6 }; /* The length of \uXXXX. */

struct reader {
    const char *p;
    size_t line;
    struct kl_buf value;
};

/* Decodes a run of \uXXXX at once, because one character may take two. JSON has the same syntax. */
static const char *read_units(struct kl_cli *cli, struct reader *r)
{
    size_t n = 0;
    json_t *text;

    while (strncmp(r->p + n, "\\u", 2) == 0 && strnlen(r->p + n, UNIT_LEN) == UNIT_LEN) {
        n += UNIT_LEN;
    }
    text = n == 0 ? NULL
                  : json_loads(kl_cli_format(cli, "\"%.*s\"", (int)n, r->p), JSON_DECODE_ANY, NULL);
    if (text == NULL) {
        return "\\u is not followed by the four hex digits of a character; write a backslash as "
               "\\\\";
    }
    kl_cli_add(&r->value, json_string_value(text), json_string_length(text));
    json_decref(text);
    r->p += n;
    return NULL;
}

static const char *read_escape(struct kl_cli *cli, struct reader *r)
{
    static const char escapes[] = "tnrf", escaped[] = "\t\n\r\f";
    const char *c = r->p + 1;
    const char *known = strchr(escapes, *c);

    if (*c == 'u') {
        return read_units(cli, r);
    }
    if (*c == '\0' || *c == '\n') {
        r->p = *c == '\0' ? c : c + 1 + strspn(c + 1, BLANKS);
        r->line++;
        return NULL;
    }
    if (known == NULL && strchr(KL_CLI_ALPHANUMERIC, *c) != NULL) {
        return "Java would drop a backslash of the value; write it as \\\\, or remove it";
    }
    kl_cli_add(&r->value, known == NULL ? c : &escaped[known - escapes], 1);
    r->p += 2;
    return NULL;
}

/* Parses a value into r->value. Returns an error message, or NULL on success. */
static const char *read_value(struct kl_cli *cli, struct reader *r)
{
    const char *from = r->p;
    const char *wrong = kl_cli_wrapped_doubt(from);

    while (wrong == NULL && strchr("\n", *r->p) == NULL) {
        if (*r->p == '\\') {
            wrong = read_escape(cli, r);
        } else if (strncmp(r->p, "${", 2) == 0) {
            wrong = "${...} is not expanded; write the value out, or write \\${ to store this text";
        } else {
            kl_cli_add(&r->value, r->p++, 1);
        }
    }
    return wrong == NULL && r->p - from >= 2 && strchr("\"'", *from) != NULL && r->p[-1] == *from
               ? "Java keeps the quotes around the value; remove them, put a backslash before the "
                 "first to keep them, or give --format env"
               : wrong;
}

static int read_pair(struct kl_cli *cli, const char *path, struct reader *r,
                     struct kl_cli_items *items)
{
    const size_t n = strspn(r->p, KL_CLI_ALPHANUMERIC "_.-");
    struct kl_cli_item item = {.key = kl_cli_copy_text(cli, r->p, n),
                               .place = kl_cli_format(cli, "%s:%zu", path, r->line)};
    const char *wrong;

    r->p += n + strspn(r->p + n, BLANKS);
    /* Java needs neither sign, so it would take the rest of a wrapped value for a name. */
    if (!kl_cli_is_key(item.key) || (!kl_cli_skip(&r->p, "=") && !kl_cli_skip(&r->p, ":"))) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s: expected KEY=VALUE or KEY:VALUE, with a name of 1 to 127 "
            "letters, digits, underscores, dots or dashes; for a .env file, give "
            "--format env",
            item.place);
    }
    r->p += strspn(r->p, BLANKS);
    kl_buf_clear(&r->value);
    if ((wrong = read_value(cli, r)) != NULL) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s: %s", item.place, item.key, wrong);
    }
    item.value = kl_bytes_str(
        r->value.len == 0 ? "" : kl_cli_copy_text(cli, (const char *)r->value.ptr, r->value.len));
    return kl_cli_items_add(cli, items, &item);
}

int kl_cli_properties_read(struct kl_cli *cli, const char *path, const char *text,
                           struct kl_cli_items *items)
{
    struct reader r = {.p = text, .line = 1, .value = KL_BUF(SIZE_MAX)};
    int code = KL_CLI_OK;

    for (; *r.p != '\0' && code == KL_CLI_OK; r.line++) {
        r.p += strspn(r.p, BLANKS);
        if (strchr("#!\n", *r.p) == NULL) {
            code = read_pair(cli, path, &r, items);
        }
        r.p += strcspn(r.p, "\n");
        r.p += *r.p != '\0';
    }
    kl_buf_wipe(&r.value);
    return code;
}
