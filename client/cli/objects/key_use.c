/*
 * Implements the cryptographic `kluis key` commands, such as encrypt and sign. Input and output are
 * base64, as in az. With --data-type plaintext, the plaintext is taken and shown as text.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>

/* Decodes an option given in base64 or base64url. *out is empty if the option is absent. */
static int bytes_of(struct kl_cli *cli, enum kl_cli_opt option, struct kl_bytes *out)
{
    const char *text = cli->args.text[option];
    char *plain;
    size_t n;

    *out = kl_bytes_of(NULL, 0);
    if (text == NULL) {
        return KL_CLI_OK;
    }
    n = strlen(text);
    plain = kl_cli_alloc(cli, n + 4);
    memcpy(plain, text, n);
    for (size_t i = 0; i < n; i++) {
        plain[i] = plain[i] == '-' ? '+' : plain[i] == '_' ? '/' : plain[i];
    }
    while (n % 4 != 0 && plain[n - 1] != '=' && n % 4 != 1) {
        plain[n++] = '=';
    }
    return kl_cli_from_base64(cli, kl_bytes_of((uint8_t *)plain, n), out)
               ? KL_CLI_OK
               : kl_cli_complain(
                     cli, KL_CLI_BAD_INPUT, "%s is not base64%s", kl_cli_options[option].name,
                     option == KL_OPT_VALUE    ? "; to pass text, add --data-type plaintext"
                     : option == KL_OPT_DIGEST ? " or a SHA-256, SHA-384 or SHA-512 digest in hex"
                                               : "");
}

/* Decodes --digest. 64, 96 or 128 hex digits, as openssl prints them, are read as hex; anything
 * else is read as base64. */
static int digest_of(struct kl_cli *cli, struct kl_bytes *out)
{
    const char *text = cli->args.text[KL_OPT_DIGEST];
    const size_t n = strlen(text);

    return (n == 64 || n == 96 || n == 128) && strspn(text, "0123456789abcdefABCDEF") == n &&
                   kl_cli_from_hex(cli, kl_bytes_str(text), out)
               ? KL_CLI_OK
               : bytes_of(cli, KL_OPT_DIGEST, out);
}

static bool is_plain(const struct kl_cli *cli)
{
    const char *type = cli->args.text[KL_OPT_DATA_TYPE];

    return type != NULL && strcmp(type, "plaintext") == 0;
}

/* Reads the data to encrypt or decrypt from --value or --file. `opens` is true for decrypt and
 * unwrap. */
static int input(struct kl_cli *cli, bool opens, struct kl_bytes *out)
{
    const char *path = cli->args.text[KL_OPT_FILE];
    const char *text = cli->args.text[KL_OPT_VALUE];
    uint8_t *file = NULL;
    size_t n = 0;
    int code;

    if ((path == NULL) == (text == NULL)) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "give the data with either --value or --file");
    }
    if (path != NULL) {
        code =
            kl_cli_read(cli, path, opens ? KL_KEY_SEALED_MAX : KL_KEY_DATA_MAX, "value", &file, &n);
        *out = kl_bytes_of(file, n);
        return code;
    }
    if (!opens && is_plain(cli)) {
        *out = kl_bytes_str(text);
        return KL_CLI_OK;
    }
    return bytes_of(cli, KL_OPT_VALUE, out);
}

static json_t *result_json(struct kl_cli *cli, const struct kluis_crypted *c, bool opens)
{
    json_t *out = kl_cli_must(json_object());
    const bool plain = opens && is_plain(cli) && kl_cli_utf8(c->value, c->value_len);

    kl_cli_put(out, "algorithm", kl_cli_text(cli->args.text[KL_OPT_ALGORITHM]));
    kl_cli_put(out, "kid",
               kl_cli_id(kl_cli_vault_of(cli), "keys", kl_cli_name_of(cli), c->version));
    kl_cli_put(out, "result", /* An empty result is printed as "", not as null. */
               plain ? json_stringn((const char *)c->value, c->value_len)
                     : json_string(kl_cli_base64(cli, c->value, c->value_len)));
    if (!opens && c->tag_len != 0) {
        kl_cli_put(out, "iv", kl_cli_base64_json(cli, c->iv, c->iv_len));
        kl_cli_put(out, "tag", kl_cli_base64_json(cli, c->tag, c->tag_len));
    } else if (!opens) {
        kl_cli_put_nulls(out, "iv tag");
    }
    if (!opens) {
        kl_cli_put(out, "aad", kl_cli_text(cli->args.text[KL_OPT_AAD]));
    }
    return out;
}

static int print_result(struct kl_cli *cli, const struct kluis_crypted *c, bool opens)
{
    static const struct kl_cli_column columns[] = {
        {"Algorithm", "algorithm"},
        {"Key", "kid"},
        {"Result", "result"},
        {"Iv", "iv"},
        {"Tag", "tag"},
    };
    json_t *result = result_json(cli, c, opens);

    /* A program would take the base64 text for the plaintext. */
    if (opens && is_plain(cli) && !kl_cli_utf8(c->value, c->value_len) &&
        kl_cli_prints_member(cli, result, "result")) {
        json_decref(result);
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "the result is not UTF-8 text; omit --data-type plaintext, and "
                               "decode the result with base64 -d");
    }
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}

typedef enum kluis_status (*crypt_fn)(struct kluis_client *client, const char *vault,
                                      const char *name, const char *version,
                                      const struct kluis_crypt *in, uint32_t timeout_ms,
                                      struct kluis_crypted **out);

static int run_crypt(struct kl_cli *cli, crypt_fn call, bool decrypts)
{
    struct kl_bytes value, iv, aad, tag;
    struct kluis_crypted *crypted = NULL;
    struct kluis_crypt in;
    enum kluis_status st;
    int code;

    code = input(cli, decrypts, &value);
    code = code == KL_CLI_OK ? bytes_of(cli, KL_OPT_IV, &iv) : code;
    code = code == KL_CLI_OK ? bytes_of(cli, KL_OPT_AAD, &aad) : code;
    code = code == KL_CLI_OK ? bytes_of(cli, KL_OPT_TAG, &tag) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    in = (struct kluis_crypt){cli->args.text[KL_OPT_ALGORITHM],
                              value.ptr,
                              value.len,
                              iv.ptr,
                              iv.len,
                              aad.ptr,
                              aad.len,
                              tag.ptr,
                              tag.len};
    st = call(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
              cli->args.text[KL_OPT_VERSION], &in, 0, &crypted);
    code = st == KLUIS_OK ? print_result(cli, crypted, decrypts) : kl_cli_failed(cli, st);
    kluis_crypted_free(crypted);
    return code;
}

int kl_cli_key_encrypt(struct kl_cli *cli)
{
    return run_crypt(cli, kluis_key_encrypt, false);
}

int kl_cli_key_decrypt(struct kl_cli *cli)
{
    return run_crypt(cli, kluis_key_decrypt, true);
}

int kl_cli_key_wrap(struct kl_cli *cli)
{
    return run_crypt(cli, kluis_key_wrap, false);
}

int kl_cli_key_unwrap(struct kl_cli *cli)
{
    return run_crypt(cli, kluis_key_unwrap, true);
}

int kl_cli_key_sign(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Algorithm", "algorithm"}, {"Key", "kid"}, {"Signature", "signature"}};
    struct kluis_crypted *signature = NULL;
    struct kl_bytes digest;
    json_t *out;
    enum kluis_status st;
    int code = digest_of(cli, &digest);

    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_key_sign(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                        cli->args.text[KL_OPT_VERSION], cli->args.text[KL_OPT_ALGORITHM],
                        digest.ptr, digest.len, 0, &signature);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "algorithm", kl_cli_text(cli->args.text[KL_OPT_ALGORITHM]));
    kl_cli_put(out, "kid",
               kl_cli_id(kl_cli_vault_of(cli), "keys", kl_cli_name_of(cli), signature->version));
    kl_cli_put(out, "keyId", json_incref(json_object_get(out, "kid")));
    kl_cli_put(out, "signature", kl_cli_base64_json(cli, signature->value, signature->value_len));
    kluis_crypted_free(signature);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}

int kl_cli_key_verify(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"Algorithm", "algorithm"},
                                                   {"Valid", "isValid"}};
    struct kl_bytes digest;
    struct kl_bytes signature;
    bool valid = false;
    enum kluis_status st;
    json_t *out;
    int code = digest_of(cli, &digest);

    code = code == KL_CLI_OK ? bytes_of(cli, KL_OPT_SIGNATURE, &signature) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_key_verify(cli->client, kl_cli_vault_of(cli), kl_cli_name_of(cli),
                          cli->args.text[KL_OPT_VERSION], cli->args.text[KL_OPT_ALGORITHM],
                          digest.ptr, digest.len, signature.ptr, signature.len, 0, &valid);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    if (!valid && strncmp(cli->args.text[KL_OPT_ALGORITHM], "ES", 2) == 0 && signature.len > 2 &&
        signature.ptr[0] == 0x30 && signature.len % 64 != 0 && signature.len != 96 &&
        signature.len != 132) {
        kl_cli_warn(cli, "hint: the signature looks DER-encoded, as openssl writes it; convert it "
                         "to the raw concatenation of r and s that the ES algorithms use\n");
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "algorithm", kl_cli_text(cli->args.text[KL_OPT_ALGORITHM]));
    kl_cli_put(out, "isValid", json_boolean(valid));
    kl_cli_put(out, "keyId",
               kl_cli_id(kl_cli_vault_of(cli), "keys", kl_cli_name_of(cli),
                         cli->args.text[KL_OPT_VERSION]));
    code = kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
    return code == KL_CLI_OK && !valid ? KL_CLI_BAD_INPUT : code;
}

int kl_cli_key_random(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"Value", "value"}};
    const size_t n = (size_t)cli->args.number[KL_OPT_COUNT];
    uint8_t *bytes = NULL;
    enum kluis_status st = kluis_random(cli->client, kl_cli_vault_of(cli), n, 0, &bytes);
    json_t *out;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = kl_cli_must(json_object());
    kl_cli_put(out, "value", kl_cli_base64_json(cli, bytes, n));
    kluis_bytes_free(bytes, n);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(columns));
}
