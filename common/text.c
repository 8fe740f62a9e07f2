/* Implements the decoding of saved text files; see text.h. */
#include "common/text.h"

#include "common/alloc.h"
#include "common/buf.h"

#include <errno.h>
#include <iconv.h>
#include <limits.h>
#include <openssl/asn1.h>
#include <openssl/bio.h>

#define CAPITALS     "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define SMALL        "abcdefghijklmnopqrstuvwxyz"
#define ALPHANUMERIC CAPITALS SMALL "0123456789"
#define BEGIN        "-----BEGIN "
#define END          "-----END "

enum { PEM_FILE_MAX = 64 << 20, PEM_LINE = 64, PART = 4096, DOS_END_OF_FILE = 0x1a };

struct kl_text_mark kl_text_mark(struct kl_bytes file)
{
    static const char *const marks[][2] = {
        {KL_BYTE_ORDER_MARK, "utf-8"}, {"\xff\xfe", "utf-16le"}, {"\xfe\xff", "utf-16be"}};

    for (size_t i = 0; i < sizeof marks / sizeof marks[0]; i++) {
        const size_t n = strlen(marks[i][0]);

        if (file.len >= n && memcmp(file.ptr, marks[i][0], n) == 0) {
            return (struct kl_text_mark){marks[i][1], n};
        }
    }
    return (struct kl_text_mark){"utf-8", 0};
}

bool kl_text_is_wide(struct kl_bytes file)
{
    while (file.len != 0 && file.ptr[file.len - 1] == 0) {
        file.len--;
    }
    return kl_text_mark(file).len == KL_UTF16_MARK_LEN ||
           (file.len != 0 && memchr(file.ptr, 0, file.len) != NULL);
}

/* A direct conversion would leave the text in a buffer of glibc that is not wiped. Conversions to
 * and from wchar_t use no such buffer. */
bool kl_text_convert(const char *from, const char *to, struct kl_bytes text, char *out, size_t *len)
{
    const iconv_t steps[] = {iconv_open("WCHAR_T", from), iconv_open(to, "WCHAR_T")};
    char *in = (char *)(uintptr_t)text.ptr; /* iconv() does not write to its input. */
    wchar_t wide[PART / sizeof(wchar_t)];
    size_t room = *len;
    bool valid = (intptr_t)steps[0] != -1 && (intptr_t)steps[1] != -1;

    while (valid && text.len != 0) {
        char *p = (char *)wide;
        size_t n = sizeof wide;

        valid = iconv(steps[0], &in, &text.len, &p, &n) == 0 || errno == E2BIG;
        p = (char *)wide;
        n = sizeof wide - n;
        valid = iconv(steps[1], &p, &n, &out, &room) == 0 && valid;
    }
    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++) {
        if ((intptr_t)steps[i] != -1) {
            (void)iconv_close(steps[i]);
        }
    }
    kl_wipe(wide, sizeof wide);
    *len -= room;
    return valid;
}

bool kl_text_exact(struct kl_bytes file, char *out, size_t *len)
{
    const struct kl_text_mark mark = kl_text_mark(file);

    if (mark.len == KL_UTF16_MARK_LEN) {
        *len = kl_text_room(file.len) - 1;
        return kl_text_convert(mark.encoding, "utf-8",
                               kl_bytes_of(file.ptr + mark.len, file.len - mark.len), out, len);
    }
    *len = file.len - mark.len;
    if (*len != 0) {
        memcpy(out, file.ptr + mark.len, *len);
    }
    return true;
}

/* Replaces CR LF and CR with LF, in place. Returns the new length. */
static size_t unify_line_ends(uint8_t *text, size_t len)
{
    bool after_cr = false;
    size_t n = 0;

    for (size_t i = 0; i < len; i++) {
        const uint8_t c = text[i];

        if (c != '\n' || !after_cr) {
            text[n++] = c == '\r' ? (uint8_t)'\n' : c;
        }
        after_cr = c == '\r';
    }
    return n;
}

bool kl_text_decode(struct kl_bytes file, char *out)
{
    uint8_t *text = (uint8_t *)out;
    size_t n = 0;
    const bool valid = kl_text_exact(file, out, &n);

    n -= n != 0 && text[n - 1] == DOS_END_OF_FILE;
    n = unify_line_ends(text, n);
    text[n] = '\0';
    return valid && strlen(out) == n;
}

char *kl_text_unquote(char *text)
{
    const size_t n = strlen(text);

    if (n < 2 || (text[0] != '"' && text[0] != '\'') || text[n - 1] != text[0]) {
        return text;
    }
    text[n - 1] = '\0';
    return text + 1;
}

char *kl_text_setting(char *text)
{
    char *value = text + strspn(text, " \t");
    char *end = *value == '"' || *value == '\'' ? strchr(value + 1, *value) : NULL;

    for (end = end == NULL ? value : end; *end != '\0'; end++) {
        if (*end == '#' && end != text && strchr(" \t", end[-1]) != NULL) {
            break;
        }
    }
    while (end != value && strchr(" \t", end[-1]) != NULL) {
        end--;
    }
    *end = '\0';
    return kl_text_unquote(value);
}

const char *kl_text_shown_path(const char *path)
{
    enum { SECRET_MIN = 32, SHOWN_MAX = 400 };
    const size_t n = strlen(path);
    const bool encoded =
        n >= SECRET_MIN && path[0] != '/' &&
        (strspn(path, "0123456789abcdef") == n || strncmp(path, "eyJ", 3) == 0 ||
         (strspn(path, ALPHANUMERIC "+/=_-") == n && strpbrk(path, CAPITALS) != NULL));

    return encoded || n > SHOWN_MAX || strpbrk(path, "\n\"") != NULL || strstr(path, BEGIN) != NULL
               ? "(a name that is not shown, because it looks like a file's content)"
               : path;
}

/* ---------------------------------------------------------------- PEM */

/* PEM is ASCII, so dropping the zero bytes decodes UTF-16 of either byte order, wherever it
 * starts. */
size_t kl_pem_reduce(uint8_t *text, size_t len)
{
    size_t n = 0;

    for (size_t i = 0; i < len;) {
        const size_t mark = kl_text_mark(kl_bytes_of(text + i, len - i)).len;

        /* Like OpenSSL, ignore what trails a line. CR CR LF must not become an empty line. */
        while (text[i] == '\n' && n != 0 && strchr("\r \t", text[n - 1]) != NULL) {
            n--;
        }
        if (mark == 0 && text[i] != 0) {
            text[n++] = text[i];
        }
        i += mark == 0 ? 1 : mark;
    }
    return unify_line_ends(text, n);
}

/* Reduces a PEM text to plain lines, in place, and returns them in a BIO. */
static BIO *pem_of(struct kl_buf *text)
{
    BIO *pem = text->len > INT_MAX ? NULL : BIO_new(BIO_s_mem());
    const size_t n = kl_pem_reduce(text->ptr, text->len);

    if (pem != NULL && n != 0 && BIO_write(pem, text->ptr, (int)n) != (int)n) {
        BIO_free(pem);
        return NULL;
    }
    if (pem != NULL) {
        (void)BIO_set_mem_eof_return(pem, 0);
    }
    return pem;
}

BIO *kl_pem_from_text(struct kl_bytes text)
{
    struct kl_buf copy = KL_BUF(text.len);
    BIO *pem = kl_buf_put(&copy, text.ptr, text.len) == KL_OK ? pem_of(&copy) : NULL;

    kl_buf_wipe(&copy);
    return pem;
}

/* Reads the rest of a BIO. Returns 0 or an error number. */
static int read_rest(BIO *from, struct kl_buf *out)
{
    uint8_t part[PART];
    int error = 0;

    for (int got = 1; got != 0 && error == 0;) {
        enum kl_status st = KL_OK;

        got = BIO_read(from, part, sizeof part);
        if (got < 0 && errno != EINTR) {
            error = errno == 0 ? EIO : errno;
        } else if (got > 0 && (st = kl_buf_put(out, part, (size_t)got)) != KL_OK) {
            error = st == KL_TOO_LARGE ? EFBIG : ENOMEM;
        }
    }
    kl_wipe(part, sizeof part);
    return error;
}

BIO *kl_pem_take(BIO *file)
{
    struct kl_buf text = KL_BUF(PEM_FILE_MAX);
    BIO *pem;
    int error;

    if (file == NULL) {
        return NULL;
    }
    error = read_rest(file, &text);
    BIO_free(file);
    pem = error == 0 ? pem_of(&text) : NULL;
    kl_buf_wipe(&text);
    errno = error == 0 ? ENOMEM : error;
    return pem;
}

/* ---------------------------------------------------------------- the blocks of a PEM file */

static bool starts_with(const char *p, const char *word)
{
    return strncmp(p, word, strlen(word)) == 0;
}

static bool skip(const char **p, const char *word)
{
    const bool there = starts_with(*p, word);

    *p += there ? strlen(word) : 0;
    return there;
}

/* Skips the whitespace, quotes and escapes that spreadsheets, emails, web pages and JSON strings
 * add around PEM lines. */
static void skip_wrapping(const char **p)
{
    do {
        *p += strspn(*p, " \t\n\"',;>\xa0"); /* 0xa0 is a no-break space from UTF-16. */
    } while (skip(p, "\\n") || skip(p, "\\r") || skip(p, "\xc2\xa0"));
}

/* Copies a "-----BEGIN LABEL-----" or "-----END LABEL-----" line. Returns false if there is none at
 * *p. */
static bool copy_boundary(const char **p, const char *opening, char **to)
{
    const char *from = *p;

    if (!skip(p, opening)) {
        return false;
    }
    *p += strspn(*p, ALPHANUMERIC " #.");
    if (!skip(p, "-----")) {
        return false;
    }
    *to = mempcpy(*to, from, (size_t)(*p - from));
    *(*to)++ = '\n';
    return true;
}

/* Copies a header line of a key with legacy PEM encryption (RFC 1421), if it is present. */
static void copy_header(const char **p, const char *name, const char *end, char **to)
{
    const char *from;

    skip_wrapping(p);
    from = *p;
    if (skip(p, name)) {
        *p += strspn(*p, ALPHANUMERIC ",-");
        *to = mempcpy(mempcpy(*to, from, (size_t)(*p - from)), end, strlen(end));
    }
}

/* Copies the block at *p, and counts its base64 digits. Returns false if it is incomplete. */
static bool copy_block(const char **p, char **to, size_t *digits)
{
    if (!copy_boundary(p, BEGIN, to)) {
        return false;
    }
    copy_header(p, "Proc-Type: ", "\n", to);
    copy_header(p, "DEK-Info: ", "\n\n", to);
    for (skip_wrapping(p); **p != '\0' && strchr(ALPHANUMERIC "+/=", **p) != NULL;
         skip_wrapping(p)) {
        *(*to)++ = *(*p)++;
        if (++*digits % PEM_LINE == 0) {
            *(*to)++ = '\n';
        }
    }
    if (*digits % PEM_LINE != 0) {
        *(*to)++ = '\n';
    }
    return copy_boundary(p, END, to);
}

/* Looks for the object identifier of an algorithm or a curve, or for the start of an RSA key in
 * PKCS#1, which has none. Other bytes that are not text occur in bag attributes, and in comments
 * that were in UTF-16. */
static bool holds_der(const char *text)
{
    for (const char *p = text; (p = strchr(p, V_ASN1_OBJECT)) != NULL; p++) {
        if (p[1] > 0 && p[1] < '\n' && (p[2] == 0x2a || p[2] == 0x2b)) { /* 1.2 or 1.3 */
            return true;
        }
    }
    /* These are the version, whose zero byte kl_pem_reduce() has dropped, and a long modulus. */
    return strstr(text, "\2\1\2\x81") != NULL || strstr(text, "\2\1\2\x82") != NULL;
}

/* Returns true if a word of n base64 digits could be a line of a block. Fingerprints, host names
 * and other words are shorter, or have letters of only one case. A path, or the rest of a URL, has a
 * slash at its start or a character before it that no line of a block has. */
static bool is_base64(const char *word, size_t n, char before)
{
    const bool is_path = word[0] == '/' || strchr(".-_%~", before) != NULL;

    return n >= PEM_LINE && !(is_path && memchr(word, '/', n) != NULL) &&
           strspn(word, CAPITALS "0123456789+/") < n && strspn(word, SMALL "0123456789+/") < n;
}

/* Returns true if the copy of an incomplete block shows data instead of the words of a sentence.
 * DER begins with an M in base64. */
static bool is_begun(const char *copy, const char *end, size_t digits)
{
    return digits >= PEM_LINE || memmem(copy, (size_t)(end - copy), "-\nM", 3) != NULL;
}

/* Copies the blocks of a reduced text. Returns the first place outside them that has base64, an
 * incomplete block, or a boundary at the start of a line. Returns NULL if there is none. */
static const char *copy_blocks(const char *p, char *to, struct kl_pem *out)
{
    const char *const text = p;

    for (bool line_start = true; *p != '\0';) {
        const char *end = p;
        char *start = to + out->blocks.len, *filled = start;
        const size_t word = strspn(p, ALPHANUMERIC "+/");
        size_t digits = 0;

        if (copy_block(&end, &filled, &digits)) {
            /* A sentence that quotes both boundaries has too little between them for a key. */
            if (line_start || digits >= PEM_LINE) {
                out->blocks.len = (size_t)(filled - to);
                out->n++;
            }
            p = end;
        } else if (is_base64(p, word, p == text ? '\n' : p[-1]) ||
                   is_begun(start, filled, digits) ||
                   (line_start && (starts_with(p, BEGIN) || starts_with(p, END)))) {
            return p;
        } else if (line_start && *p == '#') {
            p += strcspn(p, "\n");
        } else {
            line_start = *p == '\n' || (line_start && strchr(" \t\">", *p) != NULL);
            p += word == 0 ? 1 : word;
        }
    }
    return NULL;
}

bool kl_pem_extract(struct kl_bytes file, char *room, struct kl_pem *out)
{
    char *text = room, *blocks = room + file.len + 1;
    const char *stray;

    if (file.len != 0) {
        memcpy(text, file.ptr, file.len);
    }
    text[kl_pem_reduce((uint8_t *)text, file.len)] = '\0';
    *out = (struct kl_pem){.blocks = kl_bytes_of(blocks, 0)};
    out->other = holds_der(text)                                ? "binary data in DER"
                 : strstr(text, "\"kty\"") != NULL              ? "a JSON Web Key"
                 : strstr(text, "PuTTY-User-Key-File-") != NULL ? "a PuTTY key"
                                                                : NULL;
    stray = copy_blocks(text, blocks, out);
    blocks[out->blocks.len] = '\0';
    for (const char *p = text; stray != NULL && p <= stray; p++) {
        out->stray_line += p == text || p[-1] == '\n';
    }
    return out->other == NULL && stray == NULL;
}

/* ---------------------------------------------------------------- shells */

enum kl_status kl_text_put_shell_word(struct kl_buf *out, const char *text)
{
    static const char plain[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-:";
    enum kl_status st;

    if (text[0] != '\0' && text[strspn(text, plain)] == '\0') {
        return kl_buf_put(out, text, strlen(text));
    }
    st = kl_buf_put(out, "'", 1);
    for (; st == KL_OK && *text != '\0'; text++) {
        st = *text == '\'' ? kl_buf_put(out, "'\\''", 4) : kl_buf_put(out, text, 1);
    }
    return st == KL_OK ? kl_buf_put(out, "'", 1) : st;
}
