/* Parses JSON request bodies, with limits on nesting depth and on the number of values, and writes
 * JSON response bodies. */
#include "server/gateway/gate_impl.h"

#include "common/span.h"

#include <stdio.h>

/* ---- reading ---- */

/* A two-byte JSON value can take 300 bytes of memory once parsed, so limiting the body's size is
 * not enough. The largest legitimate body is a vault with all its access policies. */
enum { DEPTH_MAX = 32, VALUES_MAX = 100000 };

/* Returns the offset of the closing quote of the string whose content starts at `at`, or the length
 * of the text if the string is unterminated. */
static size_t end_of_string(struct kl_bytes text, size_t at)
{
    const size_t start = at;
    const uint8_t *mark;

    while (at < text.len && (mark = memchr(text.ptr + at, '"', text.len - at)) != NULL) {
        size_t slashes = 0;

        at = (size_t)(mark - text.ptr);
        while (at - slashes > start && text.ptr[at - slashes - 1] == '\\') {
            slashes++;
        }
        if (slashes % 2 == 0) {
            return at;
        }
        at++;
    }
    return text.len;
}

/* Estimates depth and value count from brackets and commas, without checking the syntax. Returns a
 * description of the exceeded limit, or NULL if none is exceeded. */
static const char *over_limit(struct kl_bytes text)
{
    size_t values = 1;
    size_t depth = 0;

    for (size_t i = 0; i < text.len; i++) {
        switch (text.ptr[i]) {
        case '"':
            i = end_of_string(text, i + 1);
            break;
        case '[':
        case '{':
            depth++;
            values++;
            break;
        case ']':
        case '}':
            depth -= depth != 0;
            break;
        case ',':
            values++;
            break;
        default:
            break;
        }
        if (depth > DEPTH_MAX) {
            return "is nested deeper than 32 levels";
        }
        if (values > VALUES_MAX) {
            return "has more than 100000 values";
        }
    }
    return NULL;
}

/* Returns the text without its leading UTF-8 byte order mark, if it has one. */
static struct kl_bytes skip_mark(struct kl_bytes text)
{
    const bool marked = text.len >= 3 && memcmp(text.ptr, "\xef\xbb\xbf", 3) == 0;

    return kl_bytes_of(text.ptr + (marked ? 3 : 0), text.len - (marked ? 3 : 0));
}

json_t *kl_gate_json(struct kl_bytes body, char *why, size_t why_len)
{
    const struct kl_bytes text = skip_mark(body);
    const char *over = over_limit(text);
    json_error_t error;
    json_t *json;

    if (over != NULL) {
        (void)snprintf(why, why_len, "%s", over);
        return NULL;
    }
    why[0] = '\0';
    json = json_loadb((const char *)text.ptr, text.len, JSON_REJECT_DUPLICATES, &error);
    if (json == NULL && (json_error_code(&error) == json_error_null_character ||
                         json_error_code(&error) == json_error_null_byte_in_key)) {
        (void)snprintf(why, why_len,
                       "contains \\u0000 (line %d, column %d), which is not supported; encode "
                       "binary data as base64",
                       error.line, error.column);
    } else if (json == NULL && json_error_code(&error) != json_error_out_of_memory) {
        (void)snprintf(why, why_len, "is not JSON in UTF-8%s (line %d, column %d)",
                       json_error_code(&error) == json_error_duplicate_key
                           ? ", or has a duplicate member name"
                           : "",
                       error.line, error.column);
    }
    if (json != NULL && !json_is_object(json)) {
        (void)snprintf(why, why_len, "is not an object");
        json_decref(json);
        json = NULL;
    }
    return json;
}

/* ---- writing ---- */

static bool put(struct kl_buf *out, const char *text)
{
    return kl_buf_put(out, text, strlen(text)) == KL_OK;
}

static bool put_char(struct kl_buf *out, char c)
{
    return kl_buf_put_u8(out, (uint8_t)c) == KL_OK;
}

static int put_dumped(const char *text, size_t n, void *out)
{
    return kl_buf_put(out, text, n) == KL_OK ? 0 : -1;
}

static bool needs_no_escape(uint8_t c)
{
    return (uint8_t)((c < ' ') + (c == '"') + (c == '\\')) == 0;
}

static bool put_escape(struct kl_buf *out, uint8_t c)
{
    static const char named[] = "\"\\\b\f\n\r\t";
    static const char names[] = "\"\\bfnrt";
    static const char hex[] = "0123456789ABCDEF";
    const char *at = memchr(named, c, sizeof named - 1);

    return at != NULL
               ? put(out, (const char[]){'\\', names[at - named], '\0'})
               : put(out, (const char[]){'\\', 'u', '0', '0', hex[c >> 4], hex[c & 15], '\0'});
}

/* Writes a string without checking that it is UTF-8; the code that created the value did that. */
static bool put_string(struct kl_buf *out, const char *text, size_t len)
{
    bool ok = put_char(out, '"');

    for (size_t at = 0; ok && at < len; at++) {
        const size_t n = kl_span(kl_bytes_of(text + at, len - at), needs_no_escape);

        ok = kl_buf_put(out, text + at, n) == KL_OK;
        at += n;
        ok = ok && (at == len || put_escape(out, (uint8_t)text[at]));
    }
    return ok && put_char(out, '"');
}

static bool put_integer(struct kl_buf *out, json_int_t value)
{
    uint64_t n = value < 0 ? 0 - (uint64_t)value : (uint64_t)value;
    char digits[20];
    size_t at = sizeof digits;

    do {
        digits[--at] = (char)('0' + n % 10);
        n /= 10;
    } while (n != 0);
    return (value >= 0 || put_char(out, '-')) &&
           kl_buf_put(out, digits + at, sizeof digits - at) == KL_OK;
}

static bool put_object(struct kl_buf *out, json_t *object)
{
    bool first = true;
    bool ok = put_char(out, '{');

    for (void *at = json_object_iter(object); ok && at != NULL;
         at = json_object_iter_next(object, at)) {
        ok = (first || put_char(out, ',')) &&
             put_string(out, json_object_iter_key(at), json_object_iter_key_len(at)) &&
             put_char(out, ':') && kl_gate_json_write(json_object_iter_value(at), out);
        first = false;
    }
    return ok && put_char(out, '}');
}

static bool put_array(struct kl_buf *out, json_t *array)
{
    bool ok = put_char(out, '[');

    for (size_t i = 0; ok && i < json_array_size(array); i++) {
        ok = (i == 0 || put_char(out, ',')) && kl_gate_json_write(json_array_get(array, i), out);
    }
    return ok && put_char(out, ']');
}

bool kl_gate_json_write(json_t *json, struct kl_buf *out)
{
    switch (json_typeof(json)) {
    case JSON_OBJECT:
        return put_object(out, json);
    case JSON_ARRAY:
        return put_array(out, json);
    case JSON_STRING:
        return put_string(out, json_string_value(json), json_string_length(json));
    case JSON_INTEGER:
        return put_integer(out, json_integer_value(json));
    case JSON_REAL:
        return json_dump_callback(json, put_dumped, out, JSON_ENCODE_ANY) == 0;
    default:
        return put(out, json_is_null(json) ? "null" : json_is_true(json) ? "true" : "false");
    }
}
