/*
 * Converts YAML to JSON values with the event parser of libyaml. Aliases are refused, because they
 * let a small file expand without limit, and so are tags, which would change a value's meaning.
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <yaml.h>

struct builder {
    /* The collections that are not closed yet. open[0] is the list of documents and owns them. */
    json_t *open[KL_CLI_NESTING_MAX + 1];
    size_t depth;
    json_t *key; /* The key whose value comes next, or NULL; owned. */
};

static bool is_null(const yaml_event_t *event)
{
    const char *text = (const char *)event->data.scalar.value;

    return event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE && event->data.scalar.tag == NULL &&
           (text[0] == '\0' || strcmp(text, "~") == 0 || strcmp(text, "null") == 0 ||
            strcmp(text, "Null") == 0 || strcmp(text, "NULL") == 0);
}

static bool wants_key(const struct builder *b)
{
    return json_is_object(b->open[b->depth]) && b->key == NULL;
}

/* Puts a value into the innermost collection, which takes ownership. */
static void attach(struct builder *b, json_t *value)
{
    if (b->key == NULL) {
        kl_cli_append(b->open[b->depth], value);
    } else {
        kl_cli_put(b->open[b->depth], json_string_value(b->key), value);
        json_decref(b->key);
        b->key = NULL;
    }
}

static const char *take_scalar(struct builder *b, const yaml_event_t *event)
{
    const char *text = (const char *)event->data.scalar.value;
    const char *tag = (const char *)event->data.scalar.tag;
    const size_t n = event->data.scalar.length;

    if (tag != NULL && strcmp(tag, YAML_STR_TAG) != 0) {
        return "a value begins with !, which makes it a tag; put the value between quotes";
    }
    if (!kl_cli_utf8((const uint8_t *)text, n)) {
        return "an escape sequence does not stand for a character";
    }
    if (!wants_key(b)) {
        attach(b, is_null(event) ? json_null() : json_stringn(text, n));
        return NULL;
    }
    if (strlen(text) != n) {
        return "a name contains a NUL character";
    }
    if (json_object_get(b->open[b->depth], text) != NULL) {
        return "this name appears twice; keep one of them";
    }
    b->key = kl_cli_must(json_string(text));
    return NULL;
}

static const char *open_collection(struct builder *b, bool mapping)
{
    json_t *collection;

    if (wants_key(b)) {
        return "a name must be text; if this is a template, render it first";
    }
    if (b->depth == KL_CLI_NESTING_MAX) {
        return "the YAML is nested more than 64 levels deep";
    }
    collection = kl_cli_must(mapping ? json_object() : json_array());
    attach(b, collection);
    b->open[++b->depth] = collection;
    return NULL;
}

/* Returns an error message, or NULL on success. */
static const char *take_event(struct builder *b, const yaml_event_t *event)
{
    if (event->type == YAML_SCALAR_EVENT) {
        const char *wrong = take_scalar(b, event);

        kl_wipe(event->data.scalar.value, event->data.scalar.length);
        return wrong;
    }
    if (event->type == YAML_MAPPING_START_EVENT || event->type == YAML_SEQUENCE_START_EVENT) {
        return open_collection(b, event->type == YAML_MAPPING_START_EVENT);
    }
    if (event->type == YAML_MAPPING_END_EVENT || event->type == YAML_SEQUENCE_END_EVENT) {
        b->depth--;
    }
    if (event->type == YAML_ALIAS_EVENT) {
        return "aliases are not supported; write the value out, or put one that begins with * "
               "between quotes";
    }
    return NULL;
}

/* Returns true for a value such as &abc, which YAML reads as an anchor on an empty value. */
static bool is_bare_anchor(const yaml_event_t *event)
{
    return event->type == YAML_SCALAR_EVENT && event->data.scalar.anchor != NULL &&
           event->data.scalar.length == 0;
}

int kl_cli_yaml_load(struct kl_cli *cli, const char *path, const char *text, json_t **out)
{
    struct builder b = {.open = {kl_cli_must(json_array())}};
    yaml_parser_t parser;
    const char *wrong = NULL;
    size_t line = 0;
    bool ended = false;

    (void)kl_cli_must(yaml_parser_initialize(&parser) ? &parser : NULL);
    yaml_parser_set_input_string(&parser, (const unsigned char *)text, strlen(text));
    while (!ended && wrong == NULL) {
        yaml_event_t event;

        if (!yaml_parser_parse(&parser, &event)) {
            /* The messages of libyaml are constants, so they never quote the file. */
            wrong = kl_cli_format(cli, "this is not YAML: %s",
                                  parser.problem == NULL ? "out of memory" : parser.problem);
            line = parser.problem_mark.line;
            for (size_t i = 0; parser.error == YAML_READER_ERROR && i < parser.problem_offset;
                 i++) {
                line += text[i] == '\n';
            }
            break;
        }
        line = event.start_mark.line;
        ended = event.type == YAML_STREAM_END_EVENT;
        wrong =
            is_bare_anchor(&event)
                ? "a value begins with &, which makes it an anchor; put the value between quotes"
                : take_event(&b, &event);
        yaml_event_delete(&event);
    }
    kl_wipe(parser.raw_buffer.start, (size_t)(parser.raw_buffer.end - parser.raw_buffer.start));
    kl_wipe(parser.buffer.start, (size_t)(parser.buffer.end - parser.buffer.start));
    yaml_parser_delete(&parser);
    json_decref(b.key);
    if (wrong != NULL) {
        json_decref(b.open[0]);
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s:%zu: %s", path, line + 1, wrong);
    }
    *out = b.open[0];
    return KL_CLI_OK;
}
