/*
 * Prints a command's result in each output format. Tables are for people, so libsmartcols escapes
 * stored control characters before they reach the terminal. TSV and --query are for scripts.
 */
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/buf.h"

#include <libsmartcols.h>
#include <string.h>

/* ---------------------------------------------------------------- cells */

/* Appends a string unquoted, nothing for null, and any other value as compact JSON. */
static void add_plain(struct kl_buf *to, const json_t *value)
{
    if (json_is_string(value)) {
        kl_cli_add(to, json_string_value(value), json_string_length(value));
    } else if (value != NULL && !json_is_null(value)) {
        kl_cli_add_json(to, value, JSON_COMPACT);
    }
}

/* Appends the elements of an array or the members of an object on one line, as in "a=1 b=2". */
static void add_parts(struct kl_buf *to, json_t *value)
{
    const char *key;
    json_t *part;

    for (size_t i = 0; i < json_array_size(value); i++) {
        kl_cli_add(to, " ", i != 0);
        add_plain(to, json_array_get(value, i));
    }
    json_object_foreach(value, key, part)
    {
        kl_cli_add(to, " ", to->len != 0);
        kl_cli_add(to, key, strlen(key));
        kl_cli_add(to, "=", 1);
        add_plain(to, part);
    }
}

/* Returns the text of one table cell. The caller frees it with kl_buf_wipe(). */
static struct kl_buf cell_of(json_t *row, const char *path)
{
    struct kl_buf text = KL_BUF(SIZE_MAX);
    json_t *value = kl_cli_path(row, path);

    if (json_is_array(value) || json_is_object(value)) {
        add_parts(&text, value);
    } else if (json_is_real(value)) {
        if (kl_buf_printf(&text, "%.1f", json_real_value(value)) != KL_OK) {
            (void)kl_cli_must(NULL);
        }
    } else {
        add_plain(&text, value);
    }
    json_decref(value);
    return text;
}

/* ---------------------------------------------------------------- table */

static struct libscols_table *new_table(FILE *out)
{
    struct libscols_table *table = kl_cli_must(scols_new_table());

    (void)scols_table_set_stream(table, out);
    (void)scols_table_enable_maxout(table, 0);
    (void)scols_table_set_column_separator(table, "  ");
    return table;
}

static void add_column(struct libscols_table *table, const char *name)
{
    /* Columns are never truncated, because a truncated name is useless. */
    (void)kl_cli_must(scols_table_new_column(table, name, 0, SCOLS_FL_NOEXTREMES));
}

/* Sets a table cell and wipes `text`. libsmartcols escapes control characters, but a NUL would end
 * its string, so NUL is escaped here. */
static void set_cell(struct libscols_line *line, size_t column, struct kl_buf *text)
{
    struct kl_buf shown = KL_BUF(SIZE_MAX);
    const char *p = (const char *)text->ptr;
    size_t left = text->len;

    while (left != 0) {
        size_t n = strnlen(p, left);

        kl_cli_add(&shown, p, n);
        kl_cli_add(&shown, "\\0", n < left ? 2 : 0);
        n += n < left;
        p += n;
        left -= n;
    }
    kl_cli_add(&shown, "", 1);
    if (scols_line_set_data(line, column, (const char *)shown.ptr) != 0) {
        (void)kl_cli_must(NULL);
    }
    kl_buf_wipe(&shown);
    kl_buf_wipe(text);
}

void kl_cli_table(FILE *out, const json_t *rows, const struct kl_cli_column *columns,
                  size_t columns_n)
{
    struct libscols_table *table = new_table(out);

    for (size_t c = 0; c < columns_n; c++) {
        add_column(table, columns[c].title);
    }
    for (size_t r = 0; r < json_array_size(rows); r++) {
        struct libscols_line *line = kl_cli_must(scols_table_new_line(table, NULL));

        for (size_t c = 0; c < columns_n; c++) {
            struct kl_buf text = cell_of(json_array_get(rows, r), columns[c].path);

            set_cell(line, c, &text);
        }
    }
    if (json_array_size(rows) != 0) {
        (void)scols_print_table(table);
    }
    scols_unref_table(table);
}

/* Prints a single object with one field on each line, omitting empty fields. */
static void print_fields(FILE *out, json_t *row, const struct kl_cli_column *columns,
                         size_t columns_n)
{
    struct libscols_table *table = new_table(out);

    (void)scols_table_enable_noheadings(table, 1);
    add_column(table, "FIELD");
    add_column(table, "VALUE");
    for (size_t c = 0; c < columns_n; c++) {
        struct kl_buf text = cell_of(row, columns[c].path);

        if (text.len != 0) {
            struct libscols_line *line = kl_cli_must(scols_table_new_line(table, NULL));
            struct kl_buf title = KL_BUF(SIZE_MAX);

            kl_cli_add(&title, columns[c].title, strlen(columns[c].title));
            set_cell(line, 0, &title);
            set_cell(line, 1, &text);
        }
    }
    (void)scols_print_table(table);
    scols_unref_table(table);
}

/* ---------------------------------------------------------------- tsv, query */

/* Prints a TSV field, escaping the tabs and line breaks that would look like separators. */
static void print_escaped(FILE *out, struct kl_bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        switch (text.ptr[i]) {
        case '\t':
            (void)fputs("\\t", out);
            break;
        case '\n':
            (void)fputs("\\n", out);
            break;
        case '\r':
            (void)fputs("\\r", out);
            break;
        case '\\':
            (void)fputs("\\\\", out);
            break;
        default:
            (void)fputc(text.ptr[i], out);
            break;
        }
    }
}

static void print_tsv_row(FILE *out, json_t *row, const struct kl_cli_column *columns,
                          size_t columns_n)
{
    for (size_t c = 0; c < columns_n; c++) {
        struct kl_buf text = cell_of(row, columns[c].path);

        (void)fputs(c == 0 ? "" : "\t", out);
        print_escaped(out, kl_buf_bytes(&text));
        kl_buf_wipe(&text);
    }
    (void)fputc('\n', out);
}

static void print_json(FILE *out, const json_t *value)
{
    if (json_dumpf(value, out, JSON_INDENT(2) | JSON_ENCODE_ANY | kl_cli_real_digits(value)) != 0) {
        (void)kl_cli_must(NULL);
    }
    (void)fputc('\n', out);
}

/* Prints a value as JSON or YAML, according to --output. */
static void print_document(struct kl_cli *cli, json_t *value)
{
    const bool stream = cli->args.given[KL_OPT_FOLLOW] || cli->args.given[KL_OPT_WATCH];
    struct kl_buf text = KL_BUF(SIZE_MAX);

    if (cli->settings.output == KL_OUTPUT_YAML) {
        kl_cli_add(&text, "---\n", stream ? 4 : 0);
        kl_cli_add_yaml(&text, value);
    } else if (cli->settings.coloured) {
        kl_cli_print_coloured(cli->world, value);
    } else {
        print_json(cli->world->out, value);
        return;
    }
    kl_cli_add(&text, "\n", 1);
    (void)fwrite(text.ptr, 1, text.len, cli->world->out);
    kl_buf_wipe(&text);
}

static bool wants_document(const struct kl_cli *cli)
{
    return cli->settings.output == KL_OUTPUT_JSON || cli->settings.output == KL_OUTPUT_YAML;
}

/* Prints one string of a list on one line, escaping line breaks that would look like the next
 * element. */
static void print_line(FILE *out, const json_t *text)
{
    const char *p = json_string_value(text);

    for (size_t i = 0; i < json_string_length(text); i++) {
        if (p[i] == '\n' || p[i] == '\r') {
            (void)fputs(p[i] == '\n' ? "\\n" : "\\r", out);
        } else {
            (void)fputc(p[i], out);
        }
    }
    (void)fputc('\n', out);
}

/* Prints a query result without table formatting. A single string is printed unescaped, so that
 * scripts get the exact value. */
static void print_plain(FILE *out, const json_t *value)
{
    if (json_is_string(value)) {
        (void)fwrite(json_string_value(value), 1, json_string_length(value), out);
        (void)fputc('\n', out);
    } else if (json_is_null(value)) {
        (void)fputc('\n', out);
    } else if (json_is_array(value)) {
        for (size_t i = 0; i < json_array_size(value); i++) {
            const json_t *item = json_array_get(value, i);

            (json_is_string(item) ? print_line : print_plain)(out, item);
        }
    } else {
        print_json(out, value);
    }
}

static void print_all(struct kl_cli *cli, json_t *result, const struct kl_cli_column *columns,
                      size_t columns_n)
{
    FILE *out = cli->world->out;

    switch (cli->settings.output) {
    case KL_OUTPUT_TABLE:
        if (json_is_array(result)) {
            kl_cli_table(out, result, columns, columns_n);
        } else {
            print_fields(out, result, columns, columns_n);
        }
        break;
    case KL_OUTPUT_JSON:
    case KL_OUTPUT_YAML:
        print_document(cli, result);
        break;
    case KL_OUTPUT_TSV:
        if (!json_is_array(result)) {
            print_tsv_row(out, result, columns, columns_n);
        }
        for (size_t i = 0; i < json_array_size(result); i++) {
            print_tsv_row(out, json_array_get(result, i), columns, columns_n);
        }
        break;
    case KL_OUTPUT_NONE:
        break;
    }
}

/* Prints the result of --query. Without --output, an object selected by a plain path is printed as
 * JSON, because released scripts rely on that. */
static int print_query(struct kl_cli *cli, json_t *result)
{
    bool as_json = cli->query == NULL && !cli->args.given[KL_OPT_OUTPUT];
    struct kl_cli_rows table;
    json_t *value = NULL;
    int code = kl_cli_query_find(cli, result, &value);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (wants_document(cli)) {
        print_document(cli, value);
    } else if (cli->settings.output != KL_OUTPUT_NONE && !as_json &&
               kl_cli_rows(cli, value, &table)) {
        print_all(cli, table.rows, table.columns, table.columns_n);
        json_decref(table.rows);
    } else if (cli->settings.output != KL_OUTPUT_NONE) {
        print_plain(cli->world->out, value);
    }
    json_decref(value);
    return KL_CLI_OK;
}

void kl_cli_say_age(struct kl_cli *cli)
{
    struct kluis_served served;

    kluis_last_served(&served);
    if (served.stale) {
        (void)kl_cli_complain(
            cli, KL_CLI_OK, "stale: at most %llu.%03llu s old, read from node %llu in %s",
            (unsigned long long)(served.age_ms / 1000), (unsigned long long)(served.age_ms % 1000),
            (unsigned long long)served.node_id, served.region);
    }
}

/* Reports the age of a stale read: in the field staleRead if the result is a single JSON or YAML
 * object, and otherwise on standard error. */
static void tell_age(struct kl_cli *cli, json_t *result)
{
    struct kluis_served served;
    json_t *read;

    kluis_last_served(&served);
    if (!served.stale || !wants_document(cli) || !json_is_object(result)) {
        kl_cli_say_age(cli);
        return;
    }
    read = kl_cli_must(json_object());
    kl_cli_put(read, "ageMs", json_integer((json_int_t)served.age_ms));
    kl_cli_put(read, "nodeId", json_integer((json_int_t)served.node_id));
    kl_cli_put(read, "region", kl_cli_text(served.region));
    kl_cli_put(result, "staleRead", read);
}

int kl_cli_print(struct kl_cli *cli, json_t *result, const struct kl_cli_column *columns,
                 size_t columns_n)
{
    int code = KL_CLI_OK;

    tell_age(cli, result);
    cli->printed = true;
    if (cli->args.given[KL_OPT_QUERY]) {
        code = print_query(cli, result);
    } else {
        print_all(cli, result, columns, columns_n);
    }
    json_decref(result);
    if (code == KL_CLI_OK && (fflush(cli->world->out) != 0 || ferror(cli->world->out) != 0)) {
        code = kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write to standard output");
    }
    return code;
}
