/* Decodes text and PEM files as editors, Windows tools and spreadsheets save them. */
#include "client/cli/util/util.h"

#include "common/text.h"

enum { PEM_LINE = 64 };

bool kl_cli_skip(const char **p, const char *word)
{
    const size_t n = strlen(word);
    const bool there = strncmp(*p, word, n) == 0;

    *p += there ? n : 0;
    return there;
}

bool kl_cli_plain_text(struct kl_cli *cli, struct kl_bytes file, struct kl_bytes *out)
{
    char *text = kl_cli_alloc(cli, kl_text_room(file.len));

    out->ptr = (const uint8_t *)text;
    return kl_text_exact(file, text, &out->len);
}

struct kl_bytes kl_cli_to_utf16(struct kl_cli *cli, struct kl_bytes text, bool big)
{
    size_t n = 2 * text.len;
    char *out = kl_cli_alloc(cli, n + 2);

    memcpy(out, big ? "\xfe\xff" : "\xff\xfe", 2);
    return kl_text_convert("utf-8", big ? "utf-16be" : "utf-16le", text, out + 2, &n)
               ? kl_bytes_of(out, n + 2)
               : kl_bytes_of(NULL, 0);
}

const char *kl_cli_text_of(struct kl_cli *cli, struct kl_bytes file)
{
    char *text = kl_cli_alloc(cli, kl_text_room(file.len));

    return kl_text_decode(file, text) ? text : NULL;
}

int kl_cli_saved_text(struct kl_cli *cli, const char *path, struct kl_bytes file, const char **out)
{
    const char *text = kl_cli_text_of(cli, file);
    size_t line = 1;

    if (text == NULL) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s is not text, or is UTF-16 without a byte order mark; save it as UTF-8", path);
    }
    for (const char *p = text; *p != '\0'; line++) {
        const size_t n = strcspn(p, "\n");

        /* Other encodings are rejected, because a wrong guess would silently change a password. */
        if (!kl_cli_utf8((const uint8_t *)p, n)) {
            return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "%s:%zu: this is not UTF-8; save the file as UTF-8, or convert "
                                   "it, for example with iconv -f WINDOWS-1252 -t UTF-8",
                                   path, line);
        }
        p += n + (p[n] != '\0');
    }
    *out = text;
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- PEM */

/* Skips the whitespace, quotes and escapes that spreadsheets, emails, web pages and JSON strings
 * add around PEM lines. */
static void skip_wrapping(const char **p)
{
    do {
        *p += strspn(*p, " \t\n\"',;>\xa0"); /* 0xa0 is a no-break space from UTF-16. */
    } while (kl_cli_skip(p, "\\n") || kl_cli_skip(p, "\\r") || kl_cli_skip(p, KL_CLI_NBSP));
}

/* Copies a "-----BEGIN LABEL-----" or "-----END LABEL-----" line. Returns false if there is none at
 * *p. */
static bool copy_boundary(const char **p, const char *opening, struct kl_buf *to)
{
    const char *from = *p;

    if (!kl_cli_skip(p, opening)) {
        return false;
    }
    *p += strspn(*p, KL_CLI_ALPHANUMERIC " ");
    if (!kl_cli_skip(p, "-----")) {
        return false;
    }
    kl_cli_add(to, from, (size_t)(*p - from));
    kl_cli_add(to, "\n", 1);
    return true;
}

/* Copies a header line of a key with legacy PEM encryption (RFC 1421), if it is present. */
static void copy_header(const char **p, const char *name, const char *end, struct kl_buf *to)
{
    const char *from;

    skip_wrapping(p);
    from = *p;
    if (kl_cli_skip(p, name)) {
        *p += strspn(*p, KL_CLI_ALPHANUMERIC ",-");
        kl_cli_add(to, from, (size_t)(*p - from));
        kl_cli_add(to, end, strlen(end));
    }
}

static bool copy_block(const char **p, struct kl_buf *to)
{
    size_t digits = 0;

    if (!copy_boundary(p, "-----BEGIN ", to)) {
        return false;
    }
    copy_header(p, "Proc-Type: ", "\n", to);
    copy_header(p, "DEK-Info: ", "\n\n", to);
    for (skip_wrapping(p); **p != '\0' && strchr(KL_CLI_ALPHANUMERIC "+/=", **p) != NULL;
         skip_wrapping(p)) {
        kl_cli_add(to, (*p)++, 1);
        kl_cli_add(to, "\n", ++digits % PEM_LINE == 0);
    }
    kl_cli_add(to, "\n", digits % PEM_LINE != 0);
    return copy_boundary(p, "-----END ", to);
}

/* Returns the text of a PEM file, or NULL. A file that has a mark of UTF-16 may be joined from parts
 * in several encodings, and decoding it as a whole would lose some of them. */
static const char *pem_text(struct kl_cli *cli, struct kl_bytes file)
{
    size_t n = 0;
    char *text;

    while (n < file.len &&
           kl_text_mark(kl_bytes_of(file.ptr + n, file.len - n)).len != KL_UTF16_MARK_LEN) {
        n++;
    }
    if (n == file.len) {
        return kl_cli_text_of(cli, file);
    }
    text = kl_cli_copy_text(cli, (const char *)file.ptr, file.len);
    text[kl_pem_reduce((uint8_t *)text, file.len)] = '\0';
    return text;
}

struct kl_bytes kl_cli_saved_pem(struct kl_cli *cli, struct kl_bytes file)
{
    const char *p = pem_text(cli, file);
    struct kl_buf pem = KL_BUF(SIZE_MAX);
    /* A JSON Web Key is returned unchanged, even if it contains PEM text. */
    bool whole = p != NULL && strstr(p, "\"kty\"") == NULL;

    while (whole && (p = strstr(p, "-----BEGIN ")) != NULL) {
        whole = copy_block(&p, &pem);
    }
    if (whole && pem.len != 0 && pem.len <= KL_KEY_FILE_MAX) {
        file = kl_bytes_str(kl_cli_copy_text(cli, (const char *)pem.ptr, pem.len));
    }
    kl_buf_wipe(&pem);
    return file;
}
