/* Prints the result of a command in the format that --output and --query ask for. */
#ifndef KL_CLI_OUTPUT_H
#define KL_CLI_OUTPUT_H

#include "client/cli/cli.h"

/* ---- serialize.c: no function adds a final newline ---- */
/* Appends a value as JSON text. `layout` is JSON_COMPACT or JSON_INDENT(). */
void kl_cli_add_json(struct kl_buf *to, const json_t *value, size_t layout);
void kl_cli_print_coloured(const struct kl_cli_world *world, const json_t *value);
void kl_cli_add_yaml(struct kl_buf *to, json_t *value);
/* Appends UTF-8 text as a quoted string that means the same in JSON, YAML and TOML. */
void kl_cli_add_quoted(struct kl_buf *to, struct kl_bytes text);

/* ---- progress.c: a progress line on the terminal for operations longer than a second ---- */
struct kl_cli_progress;
/* Makes the client print a line on the terminal as soon as it cannot reach any node. */
void kl_cli_progress_waiting(struct kl_cli *cli);
struct kl_cli_progress *kl_cli_progress_start(struct kl_cli *cli, const char *what);
/* Sets the detail that the progress line shows after the elapsed seconds. `progress` may be
 * NULL. */
void kl_cli_progress_at(struct kl_cli_progress *progress, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void kl_cli_progress_end(struct kl_cli_progress *progress);

/* ---- print.c: printing of results ---- */
struct kl_cli_column {
    const char *title;
    /* The path of the column's value in a row's JSON, such as "attributes.enabled". */
    const char *path;
};
/* Expands to an array of columns and its length. */
#define KL_CLI_COLUMNS(array) (array), sizeof(array) / sizeof((array)[0])
/* Prints `result` according to --output and --query, and releases it. In a table, an array is
 * printed as rows, and an object with one field on each line. Returns an exit code. */
int kl_cli_print(struct kl_cli *cli, json_t *result, const struct kl_cli_column *columns,
                 size_t columns_n);
/* Prints the maximum age of the last read to standard error if it was a stale read. Commands that
 * do not call kl_cli_print() use this. */
void kl_cli_say_age(struct kl_cli *cli);
/* Prints rows as a table, regardless of --output. */
void kl_cli_table(FILE *out, const json_t *rows, const struct kl_cli_column *columns,
                  size_t columns_n);

/* ---- found.c: the rows of a list ---- */
/* The rows that a list command has collected: `n` are in use, `cap` are allocated, and at most
 * `max` are kept. */
struct kl_cli_found {
    struct kl_cli_row {
        uint64_t created_ms;
        size_t nth;
        json_t *json;
    } * items;
    size_t n, cap, max;
};
/* Adds an object's JSON to the list and takes ownership of it. `created_ms` is the creation time in
 * Unix milliseconds. Rows beyond `max` are dropped. */
void kl_cli_found_add(struct kl_cli_found *to, json_t *object, uint64_t created_ms);
/* Sorts the rows by creation time, oldest first. The cluster lists versions by id, which is not a
 * useful order for a reader. */
void kl_cli_found_sort(struct kl_cli_found *found);
/* Moves the rows into a JSON array, which the caller owns, and frees the row storage. */
json_t *kl_cli_found_take(struct kl_cli_found *found);

/* ---- query.c: the --query option ---- */
/* Parses --query and reports syntax errors. Call it before the command changes anything. */
int kl_cli_query_read(struct kl_cli *cli);
/* Applies --query to `result`. On KL_CLI_OK, *out is a new reference. */
int kl_cli_query_find(struct kl_cli *cli, json_t *result, json_t **out);
/* Returns true if the output for the object `result` depends on its member `name`. */
bool kl_cli_prints_member(const struct kl_cli *cli, json_t *result, const char *name);
/* Returns a new reference to the value at a plain path such as "a.b", "[0].a" or "[].a", or NULL if
 * there is none. */
json_t *kl_cli_path(json_t *from, const char *path);

/* ---- rows.c: tables for query results ---- */
struct kl_cli_rows {
    json_t *rows; /* A JSON array with one object for each row. */
    struct kl_cli_column *columns;
    size_t columns_n;
};
/* Converts an object, or an array of objects or arrays, to rows whose columns are named after the
 * keys. The caller releases out->rows; the columns last until the command ends. Returns false for
 * any other value. */
bool kl_cli_rows(struct kl_cli *cli, json_t *value, struct kl_cli_rows *out);

#endif
