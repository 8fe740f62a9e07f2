/*
 * Parses the subset of JSON that most request bodies use: objects, ASCII strings without \u,
 * unsigned integers, true, false and null. jansson takes about 140 instructions for each byte of a
 * string, which is more than the rest of the gateway needs for a secret. This parser reports no
 * errors; the caller passes every text that it declines to jansson.
 */
#include "server/gateway/gate_impl.h"

#include "common/span.h"

enum { DEPTH_MAX = 4, DIGITS_MAX = 18, USUAL_STRING_LEN = 2048 };

static bool is_space(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

static bool is_digit(uint8_t c)
{
    return c >= '0' && c <= '9';
}

static bool is_literal(uint8_t c)
{
    /* A sum has no branches, which lets kl_span() use vector instructions. */
    return (uint8_t)(((int8_t)c < ' ') + (c == '"') + (c == '\\')) == 0;
}

/* Removes the first n bytes from the input and returns them. */
static struct kl_bytes take(struct kl_bytes *in, size_t n)
{
    const struct kl_bytes taken = {in->ptr, n};

    *in = (struct kl_bytes){in->ptr + n, in->len - n};
    return taken;
}

static void skip_space(struct kl_bytes *in)
{
    while (in->len != 0 && is_space(in->ptr[0])) {
        (void)take(in, 1);
    }
}

/* Removes `word` and returns true if the input starts with it. */
static bool take_word(struct kl_bytes *in, const char *word)
{
    const size_t n = strlen(word);

    if (in->len < n || !kl_bytes_eq(kl_bytes_of(in->ptr, n), kl_bytes_of(word, n))) {
        return false;
    }
    (void)take(in, n);
    return true;
}

static bool take_token(struct kl_bytes *in, const char *word)
{
    skip_space(in);
    return take_word(in, word);
}

static bool take_escape(struct kl_bytes *in, struct kl_buf *out)
{
    static const char names[] = "\"\\/bfnrt";
    static const char named[] = "\"\\/\b\f\n\r\t";
    const char *at = take_word(in, "\\") && in->len != 0
                         ? memchr(names, take(in, 1).ptr[0], sizeof names - 1)
                         : NULL;

    return at != NULL && kl_buf_put(out, &named[at - names], 1) == KL_OK;
}

/* Parses the rest of a string after its opening quote. */
static json_t *take_string(struct kl_bytes *in)
{
    uint8_t room[USUAL_STRING_LEN];
    struct kl_buf text = KL_BUF_IN(room, in->len);
    json_t *string = NULL;

    do {
        const struct kl_bytes run = take(in, kl_span(*in, is_literal));

        if (kl_buf_put(&text, run.ptr, run.len) != KL_OK) {
            break;
        }
        if (take_word(in, "\"")) {
            string = json_stringn_nocheck((const char *)text.ptr, text.len);
            break;
        }
    } while (take_escape(in, &text));
    kl_buf_wipe(&text);
    return string;
}

static json_t *take_integer(struct kl_bytes *in)
{
    const struct kl_bytes digits = take(in, kl_span(*in, is_digit));
    json_int_t n = 0;

    if (digits.len == 0 || digits.len > DIGITS_MAX || (digits.len > 1 && digits.ptr[0] == '0')) {
        return NULL;
    }
    for (size_t i = 0; i < digits.len; i++) {
        n = n * 10 + (digits.ptr[i] - '0');
    }
    return json_integer(n);
}

static json_t *take_value(struct kl_bytes *in, unsigned depth);

/* Adds the next member to the object. Declines a name that has an escape or is a duplicate. */
static bool take_member(struct kl_bytes *in, unsigned depth, json_t *object)
{
    const size_t before = json_object_size(object);
    struct kl_bytes name;

    if (!take_token(in, "\"")) {
        return false;
    }
    name = take(in, kl_span(*in, is_literal));
    return take_word(in, "\"") && take_token(in, ":") &&
           json_object_setn_new_nocheck(object, (const char *)name.ptr, name.len,
                                        take_value(in, depth)) == 0 &&
           json_object_size(object) > before;
}

/* Parses the rest of an object after its opening brace. */
static json_t *take_object(struct kl_bytes *in, unsigned depth)
{
    json_t *object = depth > DEPTH_MAX ? NULL : json_object();

    for (bool first = true; object != NULL && !take_token(in, "}"); first = false) {
        if ((!first && !take_word(in, ",")) || !take_member(in, depth, object)) {
            json_decref(object);
            return NULL;
        }
    }
    return object;
}

static json_t *take_value(struct kl_bytes *in, unsigned depth)
{
    skip_space(in);
    return take_word(in, "\"")      ? take_string(in)
           : take_word(in, "{")     ? take_object(in, depth + 1)
           : take_word(in, "true")  ? json_true()
           : take_word(in, "false") ? json_false()
           : take_word(in, "null")  ? json_null()
                                    : take_integer(in);
}

json_t *kl_gate_json_plain(struct kl_bytes text)
{
    json_t *object = take_token(&text, "{") ? take_object(&text, 1) : NULL;

    skip_space(&text);
    if (text.len != 0) {
        json_decref(object);
        return NULL;
    }
    return object;
}
