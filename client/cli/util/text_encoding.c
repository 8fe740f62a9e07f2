/* Decodes text and PEM files as editors, Windows tools and spreadsheets save them. */
#include "client/cli/util/util.h"

#include "common/text.h"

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

struct kl_bytes kl_cli_saved_pem(struct kl_cli *cli, struct kl_bytes file)
{
    struct kl_pem pem;
    const bool whole = kl_pem_extract(file, kl_cli_alloc(cli, kl_pem_room(file.len)), &pem);

    return whole && pem.n != 0 && pem.blocks.len <= KL_KEY_FILE_MAX ? pem.blocks : file;
}
