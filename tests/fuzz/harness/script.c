/* Expands the tags in a fuzzer's input (see script.h). */
#include "tests/fuzz/harness/script.h"

#include "common/base64.h"
#include "common/formats/frame.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

enum {
    TAGS_MAX = 128,
    DEPTH_MAX = 8,
    DIGITS_MAX = 7,
    OUTPUT_MAX = 5 << 20,             /* This exceeds every limit for a caller without a token. */
    BLOCK_BYTES_MAX = 8 * OUTPUT_MAX, /* Bounds the work of all blocks of one input. */
};

struct tag {
    const char *name;
    char *text;
    unsigned *option;
    script_block_fn block;
    bool used;
};

static struct tag tags[TAGS_MAX];
static size_t tags_n;
static unsigned stream, group;
static size_t block_bytes;

void fuzz_fail(const char *condition, const char *file, int line)
{
    (void)fprintf(stderr, "%s:%d: this does not hold: %s\n", file, line, condition);
    abort();
}

/* ---- tags ---- */

static struct tag *find(struct kl_bytes name)
{
    for (size_t i = 0; i < tags_n; i++) {
        if (kl_bytes_eq(kl_bytes_str(tags[i].name), name)) {
            return &tags[i];
        }
    }
    return NULL;
}

static void define(struct tag tag)
{
    MUST(tags_n < TAGS_MAX && find(kl_bytes_str(tag.name)) == NULL);
    tags[tags_n++] = tag;
}

void script_text(const char *name, const char *text)
{
    char *copy = strdup(text);

    MUST(copy != NULL && copy[0] != '\0');
    define((struct tag){.name = name, .text = copy});
}

void script_option(const char *name, unsigned *value)
{
    define((struct tag){.name = name, .option = value});
}

void script_block(const char *name, script_block_fn fn)
{
    define((struct tag){.name = name, .block = fn});
}

const char *script_text_of(const char *name)
{
    const struct tag *tag = find(kl_bytes_str(name));

    MUST(tag != NULL && tag->text != NULL);
    return tag->text;
}

bool script_used(const char *name)
{
    const struct tag *tag = find(kl_bytes_str(name));

    MUST(tag != NULL);
    return tag->used;
}

bool script_contains(struct kl_bytes bytes, struct kl_bytes part)
{
    for (size_t at = 0; part.len != 0 && at + part.len <= bytes.len; at++) {
        const uint8_t *first = memchr(bytes.ptr + at, part.ptr[0], bytes.len - part.len - at + 1);
        size_t same = 1;

        if (first == NULL) {
            return false;
        }
        while (same < part.len && first[same] == part.ptr[same]) {
            same++;
        }
        if (same == part.len) {
            return true;
        }
        at = (size_t)(first - bytes.ptr);
    }
    return false;
}

/* ---- blocks ---- */

void script_put(struct kl_buf *out, struct kl_bytes bytes)
{
    if (bytes.len != 0 && bytes.len <= OUTPUT_MAX - out->len) {
        MUST(kl_buf_put(out, bytes.ptr, bytes.len) == KL_OK);
    }
}

void script_put_base64(struct kl_buf *out, struct kl_bytes bytes)
{
    char *text = malloc(kl_base64url_len(bytes.len) + 1);

    MUST(text != NULL);
    kl_base64url_encode(bytes, text);
    script_put(out, kl_bytes_str(text));
    free(text);
}

struct kl_buf script_take(struct kl_buf *out, size_t start)
{
    struct kl_buf content = KL_BUF(OUTPUT_MAX);

    if (out->len > start) {
        script_put(&content, kl_bytes_of(out->ptr + start, out->len - start));
    }
    out->len = start;
    return content;
}

static void surround(struct kl_buf *out, size_t start, struct kl_bytes before, const char *after)
{
    struct kl_buf content = script_take(out, start);

    script_put(out, before);
    script_put(out, kl_buf_bytes(&content));
    script_put(out, kl_bytes_str(after));
    kl_buf_wipe(&content);
}

static void repeat(struct kl_buf *out, size_t start, unsigned n)
{
    const size_t len = out->len - start;
    uint8_t *copies = NULL;

    if (n == 0 || len == 0) {
        out->len = start;
        return;
    }
    if (n == 1 || (size_t)(n - 1) > (OUTPUT_MAX - out->len) / len) {
        return;
    }
    MUST(kl_buf_grow(out, (n - 1) * len, &copies) == KL_OK);
    for (size_t done = len; done < n * len; done *= 2) {
        memcpy(out->ptr + start + done, out->ptr + start,
               done < n * len - done ? done : n * len - done);
    }
}

static void from_hex(struct kl_buf *out, size_t start, unsigned)
{
    size_t digits = 0;

    for (size_t i = start; i < out->len; i++) {
        const int c = tolower(out->ptr[i]);
        uint8_t *to = &out->ptr[start + digits / 2];

        if (isxdigit(c)) {
            *to =
                (uint8_t)((digits++ % 2 == 0 ? 0 : *to << 4) | (c <= '9' ? c - '0' : c - 'a' + 10));
        }
    }
    out->len = start + digits / 2;
}

static void to_base64(struct kl_buf *out, size_t start, unsigned)
{
    struct kl_buf content = script_take(out, start);

    script_put_base64(out, kl_buf_bytes(&content));
    kl_buf_wipe(&content);
}

static void to_body(struct kl_buf *out, size_t start, unsigned)
{
    char header[64];

    (void)snprintf(header, sizeof header, "Content-Length: %zu\r\n\r\n", out->len - start);
    surround(out, start, kl_bytes_str(header), "");
}

static void to_chunk(struct kl_buf *out, size_t start, unsigned)
{
    char size[32];

    (void)snprintf(size, sizeof size, "%zx\r\n", out->len - start);
    surround(out, start, kl_bytes_str(size), "\r\n");
}

static size_t put_varint(uint8_t *to, uint64_t value)
{
    size_t n = 0;

    for (; value >= 0x80; value >>= 7) {
        to[n++] = (uint8_t)(value | 0x80);
    }
    to[n] = (uint8_t)value;
    return n + 1;
}

static void to_field(struct kl_buf *out, size_t start, unsigned number)
{
    enum { LENGTH_PREFIXED = 2 };
    uint8_t head[20];
    size_t n = put_varint(head, (uint64_t)number << 3 | LENGTH_PREFIXED);

    n += put_varint(head + n, out->len - start);
    surround(out, start, kl_bytes_of(head, n), "");
}

static void put_frame(struct kl_buf *out, size_t start, unsigned type, uint8_t flags)
{
    uint8_t head[KL_FRAME_HEAD] = {
        [4] = (uint8_t)type, [5] = flags, [6] = (uint8_t)(group >> 8), [7] = (uint8_t)group};

    kl_put_be32(head, (uint32_t)(out->len - start));
    kl_put_be32(head + 8, stream);
    surround(out, start, kl_bytes_of(head, sizeof head), "");
}

static void to_last_frame(struct kl_buf *out, size_t start, unsigned type)
{
    put_frame(out, start, type, 0);
}

static void to_unfinished_frame(struct kl_buf *out, size_t start, unsigned type)
{
    put_frame(out, start, type, KL_FRAME_MORE);
}

__attribute__((constructor)) static void define_common_tags(void)
{
    script_block("times", repeat);
    script_block("hex", from_hex);
    script_block("base64", to_base64);
    script_block("body", to_body);
    script_block("chunk", to_chunk);
    script_block("field", to_field);
    script_block("frame", to_last_frame);
    script_block("more", to_unfinished_frame);
    script_option("stream", &stream);
    script_option("group", &group);
}

/* ---- expanding ---- */

static void skip(struct kl_bytes *in, size_t n)
{
    in->ptr += n;
    in->len -= n;
}

/* Reads a defined tag from an input that starts with '<'. Returns NULL, and consumes nothing, if
 * there is none. */
static struct tag *read_tag(struct kl_bytes *in, unsigned *number)
{
    struct tag *tag;
    size_t at = 1;

    while (at < in->len && (isalnum(in->ptr[at]) || in->ptr[at] == '-')) {
        at++;
    }
    tag = find(kl_bytes_of(in->ptr + 1, at - 1));
    *number = 1;
    if (at < in->len && in->ptr[at] == ' ') {
        const size_t end = ++at + DIGITS_MAX;

        for (*number = 0; at < in->len && at < end && isdigit(in->ptr[at]); at++) {
            *number = *number * 10 + (unsigned)(in->ptr[at] - '0');
        }
    }
    if (tag == NULL || at == in->len || in->ptr[at] != '>') {
        return NULL;
    }
    skip(in, at + 1);
    return tag;
}

/* Expands up to the end of the current block, which the end of the input also is. */
static void expand(struct kl_bytes *in, struct kl_buf *out, unsigned depth)
{
    while (in->len != 0) {
        const uint8_t *next = memchr(in->ptr + 1, '<', in->len - 1);
        const size_t start = out->len;
        unsigned number = 0;
        struct tag *tag;

        if (depth != 0 && in->len >= 3 && memcmp(in->ptr, "</>", 3) == 0) {
            skip(in, 3);
            return;
        }
        tag = in->ptr[0] == '<' ? read_tag(in, &number) : NULL;
        if (tag == NULL) {
            const size_t n = next == NULL ? in->len : (size_t)(next - in->ptr);

            script_put(out, kl_bytes_of(in->ptr, n));
            skip(in, n);
            continue;
        }
        tag->used = true;
        if (tag->text != NULL) {
            script_put(out, kl_bytes_str(tag->text));
        } else if (tag->option != NULL) {
            *tag->option = number;
        } else if (depth < DEPTH_MAX && block_bytes < BLOCK_BYTES_MAX) {
            expand(in, out, depth + 1);
            tag->block(out, start, number);
            block_bytes += out->len - start;
        }
    }
}

struct kl_bytes script_expand(struct kl_bytes input)
{
    static struct kl_buf out = {.max = OUTPUT_MAX};

    for (size_t i = 0; i < tags_n; i++) {
        tags[i].used = false;
        if (tags[i].option != NULL) {
            *tags[i].option = 0;
        }
    }
    stream = 1;
    block_bytes = 0;
    out.len = 0;
    expand(&input, &out, 0);
    return out.len == 0 ? kl_bytes_str("") : kl_buf_bytes(&out);
}
