/*
 * Implements --query. The JMESPath expression is parsed before the command runs, and then applied
 * to the result.
 * Plain paths such as a.b or [].a keep their own rules, which released scripts rely on: a missing
 * field is an error, [] keeps nulls so that the rows of two queries line up, and tag keys need no
 * quotes.
 */
#include "client/cli/jmespath/jmespath.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>

#define DIGITS  "0123456789"
#define LETTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_" DIGITS

/* ---------------------------------------------------------------- plain paths */

/* Returns the position after the next name or bracket of a plain path, or NULL if there is none.
 * *lists records a [], which a plain path may contain only once. */
static const char *path_step(const char *p, bool *lists)
{
    size_t digits = strspn(p, DIGITS);

    if (*p != '[') {
        size_t n = strspn(p, LETTERS);

        return n == 0 || digits != 0 ? NULL : p + n;
    }
    digits = strspn(p + 1, DIGITS);
    if (p[1 + digits] != ']' || (digits == 0 && *lists)) {
        return NULL;
    }
    *lists |= digits == 0;
    return p + digits + 2;
}

/* Returns true for a plain path such as a.b, [0].a or [].a. The empty path selects the whole
 * result. */
static bool is_path(const char *p)
{
    bool lists = false;

    p += *p == '.';
    while (p != NULL && *p != '\0') {
        p = path_step(p, &lists);
        if (p != NULL && *p == '.') {
            p = p[1] == '\0' || p[1] == '[' ? NULL : p + 1;
        } else if (p != NULL && *p != '[' && *p != '\0') {
            p = NULL;
        }
    }
    return p != NULL;
}

/* Returns true for a plain path to a tag, such as tags.cost-center. The key may contain any
 * character that is not JMESPath syntax. */
static bool is_tag(struct kl_cli *cli, const char *text)
{
    const char *tags = strstr(text, "tags.");
    const char *key = tags == NULL ? "" : tags + strlen("tags.");

    return key[0] != '\0' && key[strcspn(key, ".[]{}()\"'`|&!<>=*@,?")] == '\0' &&
           (tags == text || tags[-1] == '.') &&
           is_path(kl_cli_copy_text(cli, text, (size_t)(key - 1 - text)));
}

static json_t *each(json_t *from, const char *rest)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < json_array_size(from); i++) {
        json_t *got = kl_cli_path(json_array_get(from, i), rest);

        if (got != NULL && json_array_append_new(out, got) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    return out;
}

json_t *kl_cli_path(json_t *from, const char *path)
{
    size_t at = 0;
    size_t n;

    if (from == NULL || path[0] == '\0') {
        return json_incref(from);
    }
    if (path[0] != '[') {
        path += path[0] == '.';
        n = strcspn(path, ".[");
        return kl_cli_path(json_object_getn(from, path, n), path + n);
    }
    n = strspn(path + 1, DIGITS) + 2;
    if (n == 2) {
        return json_is_array(from) ? each(from, path + n) : NULL;
    }
    for (size_t i = 1; i < n - 1 && at < 1000000000; i++) {
        at = at * 10 + (size_t)(path[i] - '0');
    }
    return kl_cli_path(json_array_get(from, at), path + n);
}

/* ---------------------------------------------------------------- error messages */

/* Bytes of the expression that are shown before and after an error. */
enum { BEFORE_MAX = 60, AFTER_MAX = 30 };

/* Prints one character, replacing control characters and invalid bytes with "?". Returns the number
 * of bytes consumed. */
static size_t show_character(FILE *err, const char *p, bool utf8)
{
    unsigned char c = (unsigned char)p[0];
    size_t n = 1;

    while (utf8 && ((unsigned char)p[n] & 0xc0) == 0x80) {
        n++;
    }
    if (c < 0x20 || c == 0x7f || (c >= 0x80 && !utf8) ||
        (c == 0xc2 && (unsigned char)p[1] < 0xa0)) {
        (void)fputc('?', err);
    } else {
        (void)fwrite(p, 1, n, err);
    }
    return n;
}

/* Prints the part of the expression around byte `at`, with a caret below that position. */
static void show_place(FILE *err, const char *text, size_t at)
{
    bool utf8 = kl_cli_utf8((const uint8_t *)text, strlen(text));
    size_t from = at;
    size_t to = at;
    int column = 2;

    while (from > 0 && text[from - 1] != '\n' && at - from < BEFORE_MAX) {
        from--;
    }
    while (utf8 && ((unsigned char)text[from] & 0xc0) == 0x80) {
        from++;
    }
    while (text[to] != '\0' && text[to] != '\n' && to - at < AFTER_MAX) {
        to++;
    }
    (void)fputs("  ", err);
    while (from < to) {
        column += from < at;
        from += show_character(err, text + from, utf8);
    }
    (void)fprintf(err, "\n%*s^\n", column, "");
}

static int refuse(struct kl_cli *cli, const char *done, const struct kl_jmespath_error *error)
{
    (void)kl_cli_complain(cli, KL_CLI_USAGE, "%s--query: %s", done, error->text);
    show_place(cli->world->err, cli->args.text[KL_OPT_QUERY], error->at);
    return KL_CLI_USAGE;
}

/* ---------------------------------------------------------------- parsing and applying --query */

int kl_cli_query_read(struct kl_cli *cli)
{
    const char *text = cli->args.text[KL_OPT_QUERY];
    struct kl_jmespath_error error;

    if (text == NULL || is_path(text)) {
        return KL_CLI_OK;
    }
    cli->query = kl_jmespath_read(text, &error);
    return cli->query != NULL || is_tag(cli, text) ? KL_CLI_OK : refuse(cli, "", &error);
}

int kl_cli_query_find(struct kl_cli *cli, json_t *result, json_t **out)
{
    const char *text = cli->args.text[KL_OPT_QUERY];
    struct kl_jmespath_error error;

    if (cli->query != NULL) {
        *out = kl_jmespath_find(cli->query, result, &error);
        return *out != NULL
                   ? KL_CLI_OK
                   : refuse(cli,
                            "the command succeeded, but its result could not be filtered with ",
                            &error);
    }
    *out = kl_cli_path(result, text);
    return *out != NULL
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_USAGE,
                                 "the command succeeded, but --query failed: there is no "
                                 "\"%s\" in the result; use --output json to see all fields",
                                 text);
}

/* Works like kl_cli_query_find(), but returns NULL instead of reporting an error. */
static json_t *find_quietly(const struct kl_cli *cli, json_t *result)
{
    struct kl_jmespath_error error;

    return cli->query != NULL ? kl_jmespath_find(cli->query, result, &error)
                              : kl_cli_path(result, cli->args.text[KL_OPT_QUERY]);
}

bool kl_cli_prints_member(const struct kl_cli *cli, json_t *result, const char *name)
{
    json_t *other, *found, *found_in_other;
    bool same;

    if (cli->settings.output == KL_OUTPUT_NONE || !cli->args.given[KL_OPT_QUERY]) {
        return cli->settings.output != KL_OUTPUT_NONE;
    }
    other = kl_cli_must(json_copy(result));
    kl_cli_put(other, name, json_null());
    found = find_quietly(cli, result);
    found_in_other = find_quietly(cli, other);
    same = json_equal(found, found_in_other);
    json_decref(found_in_other);
    json_decref(found);
    json_decref(other);
    return !same;
}
