/*
 * Implements --encoding as az does: it converts a file to the value of a secret, and the value back
 * to the file. The tag file-encoding records which encoding was used.
 *
 *   utf-8, ascii         the value is the file, unchanged
 *   utf-16le, utf-16be   the value is the text converted to UTF-8, without the byte order mark
 *   base64, hex          the value is the bytes of the file in that encoding
 */
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"
#include "common/text.h"

#include <string.h>
#include <strings.h>

enum encoding { PLAIN, UTF8, ASCII, UTF16LE, UTF16BE, BASE64, HEX, ENCODINGS_N };

static const struct {
    const char *name;
    size_t file_max;  /* the largest file, in bytes, whose value can fit in a secret */
    const char *file; /* the name for such a file in error messages */
} encodings[ENCODINGS_N] = {
    [PLAIN] = {NULL, KL_SECRET_VALUE_MAX, "value"},
    [UTF8] = {"utf-8", KL_SECRET_VALUE_MAX, "value"},
    [ASCII] = {"ascii", KL_SECRET_VALUE_MAX, "value"},
    [UTF16LE] = {"utf-16le", 2 * KL_SECRET_VALUE_MAX + 2, "text in UTF-16"},
    [UTF16BE] = {"utf-16be", 2 * KL_SECRET_VALUE_MAX + 2, "text in UTF-16"},
    [BASE64] = {"base64", KL_SECRET_VALUE_MAX / 4 * 3, "file to encode as base64"},
    [HEX] = {"hex", KL_SECRET_VALUE_MAX / 2, "file to encode as hex"},
};

/* Returns the encoding with this name, or PLAIN if the name is NULL or unknown. */
static enum encoding encoding_of(const char *name)
{
    for (size_t i = PLAIN + 1; name != NULL && i < ENCODINGS_N; i++) {
        if (strcmp(encodings[i].name, name) == 0) {
            return (enum encoding)i;
        }
    }
    return PLAIN;
}

/* Decodes a base64 or hex value. Returns false if the text is not valid in that encoding. */
static bool decode(struct kl_cli *cli, enum encoding encoding, struct kl_bytes text,
                   struct kl_bytes *out)
{
    return encoding == HEX ? kl_cli_from_hex(cli, text, out) : kl_cli_from_base64(cli, text, out);
}

static struct kl_bytes encode(struct kl_cli *cli, enum encoding encoding, struct kl_bytes bytes)
{
    return kl_bytes_str(encoding == HEX ? kl_cli_hex(cli, bytes.ptr, bytes.len)
                                        : kl_cli_base64(cli, bytes.ptr, bytes.len));
}

/* ---------------------------------------------------------------- file to secret value */

static bool is_ascii(struct kl_bytes text)
{
    size_t i = 0;

    while (i < text.len && text.ptr[i] < 0x80) {
        i++;
    }
    return i == text.len;
}

/* Warns if the file starts with a byte order mark, which would be an invisible part of the
 * value. */
static void warn_of_mark(struct kl_cli *cli, struct kl_bytes file)
{
    const struct kl_text_mark mark = kl_text_mark(file);
    const enum encoding marked = mark.len == 0 ? PLAIN : encoding_of(mark.encoding);
    struct kl_bytes text;

    if (marked > UTF8 && kl_cli_plain_text(cli, file, &text)) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "the file looks like UTF-16 and is stored byte for byte; use "
                              "--encoding %s to store its text as UTF-8",
                              mark.encoding);
    } else if (marked == UTF8) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "the stored value begins with the byte order mark of the file; "
                              "programs that read the secret may not expect it");
    }
}

/* Converts UTF-16 to UTF-8 and drops the byte order mark. Fails if the mark has the other byte
 * order. */
static bool text_of_utf16(struct kl_cli *cli, struct kl_bytes file, enum encoding encoding,
                          struct kl_bytes *out)
{
    const enum encoding marked = encoding_of(kl_text_mark(file).encoding);
    char *text;

    if (marked != UTF8) {
        return marked == encoding && kl_cli_plain_text(cli, file, out);
    }
    text = kl_cli_alloc(cli, kl_text_room(file.len));
    *out = kl_bytes_of(text, kl_text_room(file.len));
    return kl_text_convert(encodings[encoding].name, "utf-8", file, text, &out->len);
}

static bool value_of(struct kl_cli *cli, enum encoding encoding, struct kl_bytes file,
                     struct kl_bytes *value)
{
    *value = file;
    switch (encoding) {
    case UTF8:
        return kl_cli_utf8(file.ptr, file.len);
    case ASCII:
        return is_ascii(file);
    case UTF16LE:
    case UTF16BE:
        return text_of_utf16(cli, file, encoding, value);
    case BASE64:
    case HEX:
        *value = encode(cli, encoding, file);
        return true;
    default:
        return true;
    }
}

static int read_file(struct kl_cli *cli, enum encoding encoding, struct kl_bytes *value)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    uint8_t *bytes = NULL;
    size_t n = 0;
    int code =
        kl_cli_read(cli, path, encodings[encoding].file_max, encodings[encoding].file, &bytes, &n);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (!value_of(cli, encoding, kl_bytes_of(bytes, n), value)) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "%s is not valid %s; omit --encoding to store the file byte for byte", path,
            encodings[encoding].name);
    }
    if (value->len > KL_SECRET_VALUE_MAX) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "TOO_LARGE: %s: the value may have at most %d bytes after conversion to UTF-8", path,
            KL_SECRET_VALUE_MAX);
    }
    if (encoding == PLAIN || encoding == UTF8) {
        warn_of_mark(cli, *value);
    }
    return KL_CLI_OK;
}

int kl_cli_value_read(struct kl_cli *cli, struct kl_bytes *value)
{
    static const char how[] =
        "give the value with either --value TEXT or --file FILE (- is standard input)";
    const struct kl_cli_args *a = &cli->args;
    enum encoding encoding = encoding_of(a->text[KL_OPT_ENCODING]);
    struct kl_bytes bytes;
    const char *text = a->text[KL_OPT_VALUE];
    int code;

    if (a->given[KL_OPT_FILE]) {
        return text == NULL ? read_file(cli, encoding, value)
                            : kl_cli_complain(cli, KL_CLI_USAGE, "%s", how);
    }
    if (text == NULL && (code = kl_cli_ask_value(cli, how, &text)) != KL_CLI_OK) {
        return code;
    }
    /* A value given as text is stored unchanged; --encoding only sets the tag that download
     * uses. */
    *value = kl_bytes_str(text);
    if ((encoding == BASE64 || encoding == HEX) && !decode(cli, encoding, *value, &bytes)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "with --encoding %s, --value must already be in that encoding; use "
                               "--file to have the data encoded",
                               encodings[encoding].name);
    }
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- secret value to file */

const char *kl_cli_tag_of(const struct kluis_secret *secret, const char *key)
{
    for (size_t i = 0; i < secret->tags_n; i++) {
        if (strcmp(secret->tags[i].key, key) == 0) {
            return secret->tags[i].value;
        }
    }
    return NULL;
}

/* Returns true if the content type is PKCS#12. Azure stores such a file in base64 without an
 * encoding tag. */
static bool is_pkcs12(const struct kluis_secret *secret)
{
    return strcasecmp(secret->content_type, "application/x-pkcs12") == 0 ||
           strcasecmp(secret->content_type, "application/pkcs12") == 0;
}

/* Encodes the value if --encoding names another encoding than the secret's own, and otherwise
 * decodes it. Returns false if the value is not valid in the secret's own encoding. */
static bool decode_or_encode(struct kl_cli *cli, const struct kluis_secret *secret,
                             enum encoding encoding, struct kl_bytes *file)
{
    const char *tag = kl_cli_tag_of(secret, KL_CLI_ENCODING_TAG);

    if (!cli->args.given[KL_OPT_ENCODING] || encoding_of(tag) == encoding ||
        (tag == NULL && encoding == BASE64 && is_pkcs12(secret))) {
        return decode(cli, encoding, *file, file);
    }
    *file = encode(cli, encoding, *file);
    (void)kl_cli_complain(
        cli, KL_CLI_OK,
        "the secret is not marked as %s, so its value is encoded as %s instead of "
        "being decoded",
        encodings[encoding].name, encodings[encoding].name);
    return true;
}

const char *kl_cli_value_convert(struct kl_cli *cli, const struct kluis_secret *secret,
                                 struct kl_bytes *file)
{
    const char *asked = cli->args.text[KL_OPT_ENCODING];
    enum encoding encoding =
        encoding_of(asked == NULL ? kl_cli_tag_of(secret, KL_CLI_ENCODING_TAG) : asked);
    bool valid = true;

    if (asked == NULL && secret->managed && is_pkcs12(secret)) {
        /* Decode a certificate's secret, so that the result is a binary PKCS#12 file. */
        encoding = BASE64;
    }

    *file = kl_bytes_of(secret->value, secret->value_len);
    if (encoding == BASE64 || encoding == HEX) {
        valid = decode_or_encode(cli, secret, encoding, file);
    } else if (encoding == UTF16LE || encoding == UTF16BE) {
        *file = kl_cli_to_utf16(cli, *file, encoding == UTF16BE);
        valid = file->len != 0;
    }
    return valid ? NULL : encodings[encoding].name;
}

int kl_cli_value_file(struct kl_cli *cli, const struct kluis_secret *secret, struct kl_bytes *file)
{
    const char *name = kl_cli_value_convert(cli, secret, file);
    const enum encoding encoding = encoding_of(name);

    return name == NULL
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "%s: the value is not %s, which the encoding %s needs; correct "
                                 "the tag " KL_CLI_ENCODING_TAG
                                 ", or write the value byte for byte with kluis "
                                 "secret download --encoding utf-8",
                                 secret->name,
                                 encoding == BASE64 || encoding == HEX ? name : "UTF-8 text", name);
}
