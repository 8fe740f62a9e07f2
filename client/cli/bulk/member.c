/*
 * Takes a member out of a secret that holds a JSON object, and keeps its numbers as they are
 * written. Jansson would round them or refuse them, so it parses a copy in which each number is
 * replaced by its offset in the secret. The offsets in the result are then replaced by the numbers.
 */
#include "client/cli/bulk/bulk.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/names.h"

#include <string.h>

#define DIGITS "0123456789"

/* Returns the length of the JSON number at the start of `text`, or 0 if there is none or a stray
 * character of a number follows it. */
static size_t number_length(const char *text)
{
    const char *p = text + (text[0] == '-');
    size_t digits = p[0] == '0' ? 1 : strspn(p, DIGITS);

    p += digits;
    if (digits != 0 && *p == '.') {
        digits = strspn(++p, DIGITS);
        p += digits;
    }
    if (digits != 0 && (*p == 'e' || *p == 'E')) {
        p += 1 + (p[1] == '+' || p[1] == '-');
        digits = strspn(p, DIGITS);
        p += digits;
    }
    return digits == 0 || strspn(p, DIGITS "+-.eE") != 0 ? 0 : (size_t)(p - text);
}

/* Returns the length of the text before the first number outside a string. */
static size_t before_number(const char *text)
{
    bool quoted = false;
    size_t n = 0;

    for (; text[n] != '\0' && (quoted || strchr(DIGITS "-", text[n]) == NULL); n++) {
        if (text[n] == '"') {
            quoted = !quoted;
        } else if (text[n] == '\\' && text[n + 1] != '\0') {
            n++;
        }
    }
    return n;
}

/* Parses `text` with offsets in place of its numbers. Returns NULL if it is not valid JSON. */
static json_t *parse(const char *text, size_t len, json_error_t *error)
{
    struct kl_buf copy = KL_BUF(SIZE_MAX);
    const char *p = text;
    json_t *value;

    for (;;) {
        const size_t skipped = before_number(p);
        const size_t n = number_length(p + skipped);
        char offset[24];

        kl_cli_add(&copy, p, skipped);
        p += skipped;
        if (n == 0) {
            break;
        }
        kl_cli_add(&copy, offset, (size_t)snprintf(offset, sizeof offset, " %td", p - text));
        p += n;
    }
    kl_cli_add(&copy, p == text + len ? " " : "?", 1); /* An invalid number or a NUL is an error. */
    value = json_loadb((const char *)copy.ptr, copy.len,
                       JSON_DECODE_ANY | JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL, error);
    kl_buf_wipe(&copy);
    return value;
}

/* Returns a part of the result of parse() as compact JSON, with the numbers of `text`. */
static struct kl_bytes print(struct kl_cli *cli, const json_t *value, const char *text)
{
    const size_t flags = JSON_ENCODE_ANY | JSON_COMPACT;
    const size_t size = json_dumpb(value, NULL, 0, flags);
    char *p = kl_cli_alloc(cli, size + 1);
    struct kl_buf out = KL_BUF(SIZE_MAX);
    struct kl_bytes kept;

    (void)json_dumpb(value, p, size, flags);
    while (*p != '\0') {
        const size_t skipped = before_number(p);
        const size_t digits = strspn(p + skipped, DIGITS);
        uint64_t offset = 0;

        kl_cli_add(&out, p, skipped);
        if (kl_number_parse(kl_cli_copy_text(cli, p + skipped, digits), 0, SIZE_MAX, &offset) ==
            KL_OK) {
            kl_cli_add(&out, text + offset, number_length(text + offset));
        }
        p += skipped + digits;
    }
    kept = kl_bytes_of(kl_cli_copy_text(cli, (const char *)out.ptr, out.len), out.len);
    kl_buf_wipe(&out);
    return kept;
}

/* Explains why a value is no JSON object. The parser's own text would quote the secret. */
static const char *cause_of(struct kl_cli *cli, const json_t *parsed, const json_error_t *error)
{
    if (parsed != NULL) {
        return "is not a JSON object";
    }
    return json_error_code(error) == json_error_duplicate_key
               ? kl_cli_format(cli, "has two members with the same name, the second in line %d",
                               error->line)
               : kl_cli_format(cli, "is not a JSON object; it has invalid JSON in line %d",
                               error->line);
}

const char *kl_cli_member_take(struct kl_cli *cli, const char *name, struct kl_bytes *value)
{
    struct kl_bytes plain;
    const bool is_text = kl_cli_plain_text(cli, *value, &plain) && plain.len != 0;
    const char *text = is_text ? kl_cli_copy_text(cli, (const char *)plain.ptr, plain.len) : "";
    json_error_t error;
    json_t *object = parse(text, is_text ? plain.len : 0, &error);
    const json_t *member = json_object_get(object, name);
    const char *wrong = NULL;

    if (!json_is_object(object)) {
        wrong = kl_cli_format(cli, "cannot take the member \"%s\": the value %s", name,
                              cause_of(cli, object, &error));
    } else if (member == NULL || json_is_null(member)) {
        wrong = kl_cli_format(cli, "the member \"%s\" is missing or null", name);
    } else if (json_is_string(member)) {
        const size_t n = json_string_length(member);

        *value = kl_bytes_of(kl_cli_copy_text(cli, json_string_value(member), n), n);
    } else {
        *value = print(cli, member, text);
    }
    kl_wipe(&error, sizeof error);
    json_decref(object);
    return wrong;
}
