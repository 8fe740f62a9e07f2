/*
 * Converts the result of --query to a table. Columns are named after the keys, in order of first
 * appearance.
 */
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>

/* Returns the index of the named column as a string, and adds the column if it is new. */
static const char *column_of(json_t *names, const char *name)
{
    if (json_object_get(names, name) == NULL) {
        kl_cli_put(names, name, json_sprintf("%zu", json_object_size(names)));
    }
    return json_string_value(json_object_get(names, name));
}

/* Returns a new reference to the value to display. A real number becomes a string, because table
 * cells would round it. */
static json_t *shown(json_t *value)
{
    char text[40];

    if (!json_is_real(value)) {
        return json_incref(value);
    }
    return json_stringn(
        text, json_dumpb(value, text, sizeof text, JSON_ENCODE_ANY | kl_cli_real_digits(value)));
}

/* Builds one row. Its fields are keyed by column index, because the original keys may contain path
 * syntax. */
static json_t *row_of(json_t *names, json_t *item)
{
    json_t *row = kl_cli_must(json_object());
    const char *key;
    json_t *value;
    char name[32];

    json_object_foreach(item, key, value)
    {
        kl_cli_put(row, column_of(names, key), shown(value));
    }
    for (size_t i = 0; i < json_array_size(item); i++) {
        (void)snprintf(name, sizeof name, "Column%zu", i + 1);
        kl_cli_put(row, column_of(names, name), shown(json_array_get(item, i)));
    }
    if (!json_is_object(item) && !json_is_array(item)) {
        kl_cli_put(row, column_of(names, "Result"), shown(item));
    }
    return row;
}

/* Builds the columns. As in az, each title is the key with its first letter capitalised. */
static void name_columns(struct kl_cli *cli, json_t *names, struct kl_cli_rows *out)
{
    const char *key;
    json_t *number;

    out->columns = kl_cli_alloc(cli, json_object_size(names) * sizeof(struct kl_cli_column) + 1);
    out->columns_n = 0;
    json_object_foreach(names, key, number)
    {
        const char *path = json_string_value(number);
        char *title = kl_cli_strdup(cli, key);

        title[0] = (char)(title[0] >= 'a' && title[0] <= 'z' ? title[0] - 'a' + 'A' : title[0]);
        out->columns[out->columns_n++] = (struct kl_cli_column){title, kl_cli_strdup(cli, path)};
    }
}

static bool has_rows(const json_t *value)
{
    bool rows = json_is_object(value);

    for (size_t i = 0; !rows && i < json_array_size(value); i++) {
        rows = json_is_object(json_array_get(value, i)) || json_is_array(json_array_get(value, i));
    }
    return rows;
}

bool kl_cli_rows(struct kl_cli *cli, json_t *value, struct kl_cli_rows *out)
{
    size_t n = json_is_object(value) ? 1 : json_array_size(value);
    json_t *names;

    if (!has_rows(value)) {
        return false;
    }
    names = kl_cli_must(json_object());
    out->rows = kl_cli_must(json_array());
    for (size_t i = 0; i < n; i++) {
        json_t *item = json_is_object(value) ? value : json_array_get(value, i);

        if (json_array_append_new(out->rows, row_of(names, item)) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    name_columns(cli, names, out);
    json_decref(names);
    return true;
}
