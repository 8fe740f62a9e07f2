/*
 * Converts YAML to JSON values with the event parser of libyaml. Aliases are refused, because they
 * let a small file expand without limit, and so are tags and anchors, which would take a part of a
 * value. A flat file, NAME: value, is read with the same events.
 */
#include "client/cli/bulk/formats.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/text.h"

#include <yaml.h>

struct builder {
    /* The collections that are not closed yet. open[0] is the list of documents and owns them. */
    json_t *open[KL_CLI_NESTING_MAX + 1];
    size_t depth;
    json_t *key;    /* The key whose value comes next, or NULL; owned. */
    json_t *lines;  /* For a flat file, receives the line of each name; otherwise NULL. */
    const char *at; /* The character with the number at_index in the text. */
    size_t at_index;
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

/* Returns true if a # with text right behind it follows the event, as in the password "abc #1". */
static bool is_cut_short(struct builder *b, const yaml_event_t *event)
{
    const char *p;

    for (; b->at_index < event->end_mark.index && *b->at != '\0'; b->at_index++) {
        do {
            b->at++;
        } while (((uint8_t)*b->at & 0xc0) == 0x80); /* libyaml counts characters, not bytes. */
    }
    p = b->at + strspn(b->at, " \t");
    return p[0] == '#' && strchr(" \t\n", p[1]) == NULL;
}

static const char *take_scalar(struct builder *b, const yaml_event_t *event)
{
    const char *text = (const char *)event->data.scalar.value;
    const char *tag = (const char *)event->data.scalar.tag;
    const size_t n = event->data.scalar.length;
    const bool flat = b->lines != NULL && b->depth != 0;

    if (event->data.scalar.anchor != NULL) {
        return "a value begins with &, which makes it an anchor; put the value between quotes";
    }
    if (tag != NULL && strcmp(tag, YAML_STR_TAG) != 0) {
        return "a value begins with !, which makes it a tag; put the value between quotes";
    }
    if (!kl_cli_utf8((const uint8_t *)text, n)) {
        return "an escape sequence does not stand for a character";
    }
    if (flat && event->data.scalar.style == YAML_PLAIN_SCALAR_STYLE && is_cut_short(b, event)) {
        return "the # may be part of the value; put the value between quotes, or a blank after "
               "the # of a comment";
    }
    if (b->lines != NULL && !flat && !is_null(event)) {
        return "expected NAME: value, with a blank after the colon";
    }
    if (!wants_key(b)) {
        attach(b, !flat && is_null(event) ? json_null() : json_stringn(text, n));
        return NULL;
    }
    if (strlen(text) != n) {
        return "a name contains a NUL character";
    }
    if (json_object_get(b->open[b->depth], text) != NULL) {
        return "this name appears twice; keep one of them";
    }
    if (flat) {
        kl_cli_append(b->lines, kl_cli_integer(event->start_mark.line + 1));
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
    if (b->lines != NULL && (b->depth != 0 || !mapping)) {
        return "expected NAME: value, without lists or nesting; put a value that begins with [ or "
               "{ between quotes, or store the whole file with kluis secret set --file";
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

static int load(struct kl_cli *cli, const char *path, const char *text, json_t *lines, json_t **out)
{
    struct builder b = {.open = {kl_cli_must(json_array())}, .lines = lines};
    yaml_parser_t parser;
    const char *wrong = NULL;
    size_t line = 0;
    bool ended = false;

    /* libyaml would skip a further mark without counting it. */
    while (kl_cli_skip(&text, KL_BYTE_ORDER_MARK)) {
    }
    b.at = text;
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
        wrong = take_event(&b, &event);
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

int kl_cli_yaml_load(struct kl_cli *cli, const char *path, const char *text, json_t **out)
{
    return load(cli, path, text, NULL, out);
}

int kl_cli_yaml_read(struct kl_cli *cli, const char *path, const char *text,
                     struct kl_cli_items *items)
{
    json_t *lines = kl_cli_must(json_array()), *all = NULL;
    size_t nth = 0;
    int code = load(cli, path, text, lines, &all);

    for (size_t i = 0; i < json_array_size(all); i++) {
        json_t *pairs = json_array_get(all, i);

        for (void *at = json_object_iter(pairs); at != NULL && code == KL_CLI_OK;
             at = json_object_iter_next(pairs, at)) {
            const long long line = json_integer_value(json_array_get(lines, nth++));

            code = kl_cli_member_add(cli, kl_cli_format(cli, "%s:%lld", path, line),
                                     json_object_iter_key(at), json_object_iter_value(at), items);
        }
    }
    json_decref(lines);
    json_decref(all);
    return code;
}
