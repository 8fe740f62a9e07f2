/* Serialises JSON values as plain JSON, coloured JSON or YAML. */
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <strings.h>

void kl_cli_add_json(struct kl_buf *to, const json_t *value, size_t layout)
{
    const size_t flags = layout | JSON_ENCODE_ANY | kl_cli_real_digits(value);
    const size_t n = json_dumpb(value, NULL, 0, flags);
    uint8_t *room = NULL;

    if (kl_buf_grow(to, n, &room) != KL_OK) {
        (void)kl_cli_must(NULL);
    }
    (void)json_dumpb(value, (char *)room, n, flags);
}

/* Returns the length, including quotes, of the JSON string that starts at p. */
static size_t string_length(const char *p)
{
    size_t n = 1;

    while (p[n] != '"') {
        n += p[n] == '\\' ? 2 : 1;
    }
    return n + 1;
}

void kl_cli_print_coloured(const struct kl_cli_world *world, const json_t *value)
{
    static const char between[] = "{}[]:, \n";
    struct kl_buf text = KL_BUF(SIZE_MAX);

    kl_cli_add_json(&text, value, JSON_INDENT(2));
    kl_cli_add(&text, "", 1);
    for (const char *p = (const char *)text.ptr; *p != '\0';) {
        size_t n = strspn(p, between);

        if (n != 0) {
            (void)fwrite(p, 1, n, world->out);
        } else {
            n = *p == '"' ? string_length(p) : strcspn(p, between);
            kl_cli_control(world, *p != '"' ? "\033[35m" : p[n] == ':' ? "\033[36m" : "\033[32m");
            (void)fwrite(p, 1, n, world->out);
            kl_cli_control(world, "\033[0m");
        }
        p += n;
    }
    kl_buf_wipe(&text);
}

/* ---------------------------------------------------------------- YAML */

/* Escapes more than JSON requires, because YAML forbids more characters and treats others as line
 * breaks. */
void kl_cli_add_quoted(struct kl_buf *to, struct kl_bytes text)
{
    static const char escaped[] = "\"\\\n\r\t", escapes[] = "\"\\nrt";

    kl_cli_add(to, "\"", 1);
    for (size_t i = 0; i < text.len;) {
        uint32_t c = 0;
        const size_t n = kl_cli_character(text.ptr + i, text.len - i, &c);
        const char *known = c == 0 || c > 0x7f ? NULL : strchr(escaped, (int)c);
        char code[12];

        if (known != NULL) {
            kl_cli_add(to, "\\", 1);
            kl_cli_add(to, &escapes[known - escaped], 1);
        } else if (c < ' ' || (c >= 0x7f && c < 0xa0) || c == 0x2028 || c == 0x2029 ||
                   c == 0xfeff || c == 0xfffe || c == 0xffff) {
            kl_cli_add(to, code, (size_t)snprintf(code, sizeof code, "\\u%04x", c));
        } else {
            kl_cli_add(to, text.ptr + i, n);
        }
        i += n;
    }
    kl_cli_add(to, "\"", 1);
}

/* Appends a YAML string. It is unquoted only if neither YAML 1.1 nor 1.2 could read it as another
 * type. */
static void add_text(struct kl_buf *to, const char *text, size_t n)
{
    static const char *const words[] = {"y",   "n",    "yes",   "no",  "on",
                                        "off", "true", "false", "null"};
    bool bare = strspn(text, KL_CLI_LETTERS "/") != 0 &&
                strspn(text, KL_CLI_ALPHANUMERIC "_-+./:") == n && text[n - 1] != ':';

    for (size_t i = 0; bare && i < sizeof words / sizeof words[0]; i++) {
        bare = strcasecmp(text, words[i]) != 0;
    }
    if (bare) {
        kl_cli_add(to, text, n);
    } else {
        kl_cli_add_quoted(to, kl_bytes_of(text, n));
    }
}

static void new_line(struct kl_buf *to, size_t depth)
{
    kl_cli_add(to, "\n", 1);
    for (size_t i = 0; i < depth; i++) {
        kl_cli_add(to, "  ", 2);
    }
}

static bool has_parts(const json_t *value)
{
    return json_object_size(value) + json_array_size(value) != 0;
}

/* Appends a value as YAML. The first line continues at the current position in the buffer. */
static void add_node(struct kl_buf *to, json_t *value, size_t depth)
{
    const size_t start = to->len;
    const char *key;
    json_t *part;

    if (json_is_string(value)) {
        add_text(to, json_string_value(value), json_string_length(value));
    } else if (!has_parts(value)) {
        kl_cli_add_json(to, value, JSON_COMPACT);
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        if (i != 0) {
            new_line(to, depth);
        }
        kl_cli_add(to, "- ", 2);
        add_node(to, json_array_get(value, i), depth + 1);
    }
    json_object_foreach(value, key, part)
    {
        if (to->len != start) {
            new_line(to, depth);
        }
        add_text(to, key, strlen(key));
        kl_cli_add(to, ": ", has_parts(part) ? 1 : 2);
        if (has_parts(part)) {
            new_line(to, depth + 1);
        }
        add_node(to, part, depth + 1);
    }
}

void kl_cli_add_yaml(struct kl_buf *to, json_t *value)
{
    add_node(to, value, 0);
}
