/* Converts between bytes and hex, base64 or UTF-8, and creates simple JSON values. */
#include "client/cli/util/util.h"
#include "common/base64.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <assert.h>
#include <string.h>

/* Returns true for whitespace that other programs put between hex or base64 digits. */
static bool is_blank(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

char *kl_cli_hex(struct kl_cli *cli, const uint8_t *p, size_t n)
{
    char *out = kl_cli_alloc(cli, 2 * n + 1);

    kl_hex_encode(p, n, out);
    return out;
}

bool kl_cli_from_hex(struct kl_cli *cli, struct kl_bytes text, struct kl_bytes *out)
{
    char *digits = kl_cli_alloc(cli, text.len + 1);
    uint8_t *bytes = kl_cli_alloc(cli, text.len / 2 + 1);
    size_t n = 0;

    for (size_t i = 0; i < text.len; i++) {
        if (!is_blank(text.ptr[i])) {
            digits[n++] = (char)text.ptr[i];
        }
    }
    if (strlen(digits) != n || kl_hex_decode(digits, bytes, n / 2) != KL_OK) {
        return false;
    }
    *out = kl_bytes_of(bytes, n / 2);
    return true;
}

char *kl_cli_base64(struct kl_cli *cli, const uint8_t *p, size_t n)
{
    char *out = kl_cli_alloc(cli, kl_base64_len(n) + 1);

    kl_base64_encode(kl_bytes_of(p, n), out);
    return out;
}

bool kl_cli_from_base64(struct kl_cli *cli, struct kl_bytes text, struct kl_bytes *out)
{
    uint8_t *bytes = kl_cli_alloc(cli, text.len / 4 * 3 + 3);
    size_t n = 0;

    if (!kl_base64_decode(text, bytes, &n)) {
        return false;
    }
    *out = kl_bytes_of(bytes, n);
    return true;
}

/* Returns the length of the UTF-8 sequence at p, or 0 if it is invalid. RFC 3629 forbids surrogates
 * and overlong forms. */
static size_t sequence(const uint8_t *p, size_t n)
{
    size_t len = p[0] < 0x80   ? 1
                 : p[0] < 0xc2 ? 0
                 : p[0] < 0xe0 ? 2
                 : p[0] < 0xf0 ? 3
                 : p[0] < 0xf5 ? 4
                               : 0;

    if (len == 0 || len > n) {
        return 0;
    }
    for (size_t i = 1; i < len; i++) {
        if ((p[i] & 0xc0) != 0x80) {
            return 0;
        }
    }
    if ((p[0] == 0xe0 && p[1] < 0xa0) || (p[0] == 0xed && p[1] > 0x9f) ||
        (p[0] == 0xf0 && p[1] < 0x90) || (p[0] == 0xf4 && p[1] > 0x8f)) {
        return 0;
    }
    return len;
}

bool kl_cli_utf8(const uint8_t *p, size_t n)
{
    while (n != 0) {
        size_t len = sequence(p, n);

        if (len == 0) {
            return false;
        }
        p += len;
        n -= len;
    }
    return true;
}

size_t kl_cli_character(const uint8_t *p, size_t n, uint32_t *out)
{
    const size_t len = sequence(p, n);

    assert(len != 0);
    *out = len == 1 ? p[0] : p[0] & (0x7fu >> len);
    for (size_t k = 1; k < len; k++) {
        *out = *out << 6 | (p[k] & 0x3fu);
    }
    return len;
}

bool kl_cli_has_line_end(struct kl_bytes text)
{
    return text.len != 0 &&
           (memchr(text.ptr, '\n', text.len) != NULL || memchr(text.ptr, '\r', text.len) != NULL);
}

json_t *kl_cli_text(const char *text)
{
    if (text == NULL || text[0] == '\0') {
        return json_null();
    }
    if (!kl_cli_utf8((const uint8_t *)text, strlen(text))) {
        return json_string("?"); /* no server of ours stores this */
    }
    return kl_cli_must(json_string(text));
}

json_t *kl_cli_base64_json(struct kl_cli *cli, const uint8_t *p, size_t n)
{
    return n == 0 ? json_null() : kl_cli_text(kl_cli_base64(cli, p, n));
}

json_t *kl_cli_integer(uint64_t n)
{
    return json_integer((json_int_t)n);
}

json_t *kl_cli_date(uint64_t seconds)
{
    char text[24];

    if (seconds == 0) {
        return json_null();
    }
    (void)kl_datetime_format(seconds, text);
    return kl_cli_text(text);
}

json_t *kl_cli_texts(const char *const *texts, size_t n)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < n; i++) {
        kl_cli_append(out, kl_cli_text(texts[i]));
    }
    return out;
}
