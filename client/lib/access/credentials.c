/*
 * Holds a client's credentials and builds token requests from them. With a certificate, the request
 * carries a signed assertion (RFC 7523) that names the client, is meant for kluis, can be used once
 * and expires after a few minutes.
 */
#include "client/lib/access/credentials.h"

#include "common/base64.h"
#include "common/names.h"
#include "common/os/fork.h"
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/ecdsa.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    CLIENT_ID_MAX = 256,
    ASSERTION_S = 600, /* the assertion's lifetime; clocks may differ by half of it */
    CLAIMS_MAX = 1024,
    ASSERTION_MAX = 4096,
    TOKEN_FILE_MAX = KL_FOREIGN_TOKEN_MAX + 2, /* a token and the end of its line */
    SCALAR = 32,                               /* bytes in each of r and s of a P-256 signature */
};

struct kl_credentials {
    char *client_id, *secret, *password, *token, *token_file; /* NULL = none */
    EVP_PKEY *key;
};

/* ---------------------------------------------------------------- files */

/* Reads up to max bytes and appends a NUL. Avoids stdio, whose buffer would keep a copy of a
 * secret. */
static enum kl_status read_file(const char *path, size_t max, struct kl_buf *out)
{
    uint8_t *at = NULL;
    enum kl_status st;
    int fd;

    *out = KL_BUF(max + 2);
    st = kl_buf_grow(out, max + 2, &at);
    out->len = 0;
    fd = st == KL_OK ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (st == KL_OK && (fd < 0 || !kl_os_read_all(fd, at, max + 1, &out->len))) {
        kl_client_explain("cannot read %s: %s", path, strerror(errno));
        st = KL_IO;
    } else if (st == KL_OK && out->len > max) {
        kl_client_explain("%s: the file may have at most %zu bytes", path, max);
        st = KL_TOO_LARGE;
    }
    if (fd >= 0) {
        (void)close(fd);
    }
    if (st == KL_OK) {
        at[out->len] = '\0';
    } else {
        kl_buf_wipe(out);
    }
    return st;
}

/* Reads a token from a file. The token ends at the first whitespace character. */
static enum kl_status read_token(const char *path, struct kl_buf *out)
{
    enum kl_status st = read_file(path, TOKEN_FILE_MAX, out);
    char *text = (char *)out->ptr;

    if (st == KL_OK) {
        text[strcspn(text, " \t\r\n")] = '\0';
        if (text[0] == '\0') {
            kl_client_explain("%s is empty, or does not begin with a token", path);
            kl_buf_wipe(out);
            return KL_IO;
        }
    }
    return st;
}

/* Stops OpenSSL from prompting for a password, and records that the key is encrypted. */
static int no_password(char *out, int size, int writing, void *encrypted)
{
    (void)writing;
    *(bool *)encrypted = true;
    if (size > 0) {
        out[0] = '\0';
    }
    return -1;
}

/* Returns false if the PEM file has a certificate that does not belong to the private key. */
static bool fits(BIO *pem, EVP_PKEY *key)
{
    X509 *x = BIO_seek(pem, 0) == 0 ? PEM_read_bio_X509(pem, NULL, no_password, NULL) : NULL;
    const bool ok = x == NULL || X509_check_private_key(x, key) == 1;

    X509_free(x);
    return ok;
}

static bool is_p256(const EVP_PKEY *key)
{
    char curve[32] = "";

    return EVP_PKEY_get_base_id(key) == EVP_PKEY_EC &&
           EVP_PKEY_get_group_name(key, curve, sizeof curve, NULL) == 1 &&
           strcmp(curve, "prime256v1") == 0;
}

static enum kl_status read_key(const char *path, EVP_PKEY **out)
{
    struct kl_buf file;
    bool encrypted = false;
    enum kl_status st = read_file(path, KL_KEY_FILE_MAX, &file);
    BIO *pem;
    EVP_PKEY *key;

    kl_fork_block();
    pem = st == KL_OK ? BIO_new_mem_buf(file.ptr, (int)file.len) : NULL;
    key = pem == NULL ? NULL : PEM_read_bio_PrivateKey(pem, NULL, no_password, &encrypted);
    if (st == KL_OK && key == NULL) {
        kl_client_explain(encrypted ? "%s: the private key is encrypted; save it without a password"
                                    : "%s has no private key in PEM format",
                          path);
        st = KL_CRYPTO;
    } else if (st == KL_OK && EVP_PKEY_get_base_id(key) != EVP_PKEY_RSA && !is_p256(key)) {
        kl_client_explain("%s: the key must be RSA, or EC on P-256", path);
        st = KL_CRYPTO;
    } else if (st == KL_OK && !fits(pem, key)) {
        kl_client_explain("%s: the private key does not match the certificate", path);
        st = KL_CRYPTO;
    }
    BIO_free(pem);
    kl_buf_wipe(&file);
    ERR_clear_error();
    if (st != KL_OK) {
        EVP_PKEY_free(key);
    } else {
        *out = key;
    }
    kl_fork_unblock();
    return st;
}

/* ---------------------------------------------------------------- copying credentials */

static void wipe_text(char *text)
{
    if (text != NULL) {
        kl_wipe(text, strlen(text));
        kl_free(text);
    }
}

void kl_credentials_free(struct kl_credentials *c)
{
    if (c != NULL) {
        wipe_text(c->client_id);
        wipe_text(c->secret);
        wipe_text(c->password);
        wipe_text(c->token);
        wipe_text(c->token_file);
        kl_fork_block();
        EVP_PKEY_free(c->key);
        kl_fork_unblock();
        kl_free(c);
    }
}

bool kl_credentials_sign(const struct kl_credentials *c)
{
    return c->key != NULL;
}

/* Validates a client id. It is inserted into JSON unescaped, so quotes and backslashes are
 * rejected. */
static bool id_ok(const char *id)
{
    const size_t n = strlen(id);

    for (size_t i = 0; i < n; i++) {
        if (id[i] <= ' ' || id[i] > '~' || id[i] == '"' || id[i] == '\\') {
            return false;
        }
    }
    return n != 0 && n <= CLIENT_ID_MAX;
}

static enum kl_status check(const struct kluis_credentials *from)
{
    const char *const proofs[] = {from->secret, from->password, from->certificate_file, from->token,
                                  from->token_file};
    size_t n = 0;

    for (size_t i = 0; i < sizeof proofs / sizeof proofs[0]; i++) {
        n += proofs[i] != NULL;
        if (proofs[i] != NULL && proofs[i][0] == '\0') {
            kl_client_refuse("credentials", "the %s is empty",
                             i == 0   ? "secret"
                             : i == 1 ? "password"
                             : i == 3 ? "token"
                                      : "file name");
            return KL_INVALID_ARGUMENT;
        }
    }
    if (n != 1) {
        kl_client_refuse(
            "credentials",
            "exactly one of secret, password, certificate_file, token and token_file must be set");
        return KL_INVALID_ARGUMENT;
    }
    if (from->client_id == NULL ? from->token == NULL && from->token_file == NULL
                                : !id_ok(from->client_id)) {
        kl_client_refuse("client_id",
                         "the client id or user name must have 1 to %d visible ASCII characters, "
                         "without quotes or backslashes",
                         CLIENT_ID_MAX);
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

static enum kl_status copy(const char *from, char **to)
{
    *to = from == NULL ? NULL : kl_strdup(from);
    return from != NULL && *to == NULL ? KL_NO_MEMORY : KL_OK;
}

/* Reads the token now if its file is not a regular file. A pipe delivers its token only once, and
 * opening it again could block forever. */
static enum kl_status keep_token(struct kl_credentials *c)
{
    struct kl_buf token;
    struct stat info;
    enum kl_status st;

    if (stat(c->token_file, &info) != 0 || S_ISREG(info.st_mode)) {
        return KL_OK;
    }
    st = read_token(c->token_file, &token);
    if (st == KL_OK) {
        wipe_text(c->token_file);
        c->token_file = NULL;
        st = copy((const char *)token.ptr, &c->token);
        kl_buf_wipe(&token);
    }
    return st;
}

enum kl_status kl_credentials_new(const struct kluis_credentials *from, struct kl_credentials **out)
{
    struct kl_credentials *c = NULL;
    enum kl_status st = check(from);

    if (st != KL_OK) {
        return st;
    }
    c = kl_calloc(1, sizeof *c);
    if (c == NULL) {
        return KL_NO_MEMORY;
    }
    st = copy(from->client_id, &c->client_id);
    st = st == KL_OK ? copy(from->secret, &c->secret) : st;
    st = st == KL_OK ? copy(from->password, &c->password) : st;
    st = st == KL_OK ? copy(from->token, &c->token) : st;
    st = st == KL_OK ? copy(from->token_file, &c->token_file) : st;
    if (st == KL_OK && from->certificate_file != NULL) {
        st = read_key(from->certificate_file, &c->key);
    }
    if (st == KL_OK && c->token_file != NULL) {
        st = keep_token(c);
    }
    if (st != KL_OK) {
        kl_credentials_free(c);
        return st;
    }
    *out = c;
    return KL_OK;
}

/* ---------------------------------------------------------------- the assertion */

static enum kl_status put_base64(struct kl_buf *out, struct kl_bytes bytes)
{
    const size_t n = kl_base64url_len(bytes.len);
    uint8_t *at = NULL;
    enum kl_status st = kl_buf_grow(out, n + 1, &at);

    if (st == KL_OK) {
        kl_base64url_encode(bytes, (char *)at);
        out->len--; /* Drop the NUL that the encoder wrote. */
    }
    return st;
}

static enum kl_status put_claims(struct kl_buf *out, const char *client_id, uint64_t now_ms)
{
    const uint64_t now = now_ms / 1000;
    char claims[CLAIMS_MAX];
    uint8_t random[KL_ID_LEN];
    char id[2 * KL_ID_LEN + 1];

    if (RAND_bytes(random, sizeof random) != 1) {
        return KL_CRYPTO;
    }
    kl_hex_encode(random, sizeof random, id);
    (void)snprintf(claims, sizeof claims,
                   "{\"iss\":\"%s\",\"sub\":\"%s\",\"aud\":\"kluis\",\"jti\":\"%s\",\"iat\":%llu,"
                   "\"exp\":%llu}",
                   client_id, client_id, id, (unsigned long long)now,
                   (unsigned long long)now + ASSERTION_S);
    return put_base64(out, kl_bytes_str(claims));
}

/* Converts a DER ECDSA signature to the JWS format: r and s, each padded to full length. */
static bool flat(struct kl_bytes der, uint8_t out[2 * SCALAR])
{
    const unsigned char *at = der.ptr;
    ECDSA_SIG *sig = d2i_ECDSA_SIG(NULL, &at, (long)der.len);
    const bool ok = sig != NULL && BN_bn2binpad(ECDSA_SIG_get0_r(sig), out, SCALAR) == SCALAR &&
                    BN_bn2binpad(ECDSA_SIG_get0_s(sig), out + SCALAR, SCALAR) == SCALAR;

    ECDSA_SIG_free(sig);
    return ok;
}

static enum kl_status put_signature(struct kl_buf *out, EVP_PKEY *key)
{
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    uint8_t signature[KL_KEY_FILE_MAX / 64]; /* large enough for an 8,192-bit RSA key */
    uint8_t raw[2 * SCALAR];
    size_t n = sizeof signature;
    bool ok = ctx != NULL && (size_t)EVP_PKEY_get_size(key) <= sizeof signature &&
              EVP_DigestSignInit(ctx, NULL, EVP_sha256(), NULL, key) == 1 &&
              EVP_DigestSign(ctx, signature, &n, out->ptr, out->len) == 1;
    enum kl_status st;

    EVP_MD_CTX_free(ctx);
    if (ok && EVP_PKEY_get_base_id(key) == EVP_PKEY_EC) {
        ok = flat(kl_bytes_of(signature, n), raw);
        memcpy(signature, raw, sizeof raw);
        n = sizeof raw;
    }
    ERR_clear_error();
    if (!ok) {
        kl_client_explain("cannot sign the login request with the certificate's private key");
        return KL_CRYPTO;
    }
    st = kl_buf_put(out, ".", 1);
    return st == KL_OK ? put_base64(out, kl_bytes_of(signature, n)) : st;
}

/* Writes a signed JWT assertion to *out as a NUL-terminated string. */
static enum kl_status sign(const struct kl_credentials *c, uint64_t now_ms, struct kl_buf *out)
{
    const char *head = EVP_PKEY_get_base_id(c->key) == EVP_PKEY_EC
                           ? "{\"alg\":\"ES256\",\"typ\":\"JWT\"}"
                           : "{\"alg\":\"RS256\",\"typ\":\"JWT\"}";
    enum kl_status st = put_base64(out, kl_bytes_str(head));

    st = st == KL_OK ? kl_buf_put(out, ".", 1) : st;
    st = st == KL_OK ? put_claims(out, c->client_id, now_ms) : st;
    st = st == KL_OK ? put_signature(out, c->key) : st;
    return st == KL_OK ? kl_buf_put(out, "", 1) : st;
}

/* ---------------------------------------------------------------- the request */

enum kl_status kl_credentials_request(const struct kl_credentials *c, const char *audience,
                                      uint64_t now_ms, struct kl_request *request)
{
    Kluis__V1__TokenRequest message = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct kl_buf made = KL_BUF(ASSERTION_MAX);
    enum kl_status st = KL_OK;

    request->method =
        c->password == NULL ? "/kluis.v1.Identity/Token" : "/kluis.v1.Identity/UserToken";
    message.audience = kl_pb_text(audience);
    message.client_id = kl_pb_text(c->client_id == NULL ? "" : c->client_id);
    message.secret = kl_pb_text(c->secret == NULL ? "" : c->secret);
    message.password = kl_pb_text(c->password == NULL ? "" : c->password);
    message.foreign = kl_pb_text(c->token == NULL ? "" : c->token);
    if (c->key != NULL) {
        kl_fork_block();
        st = sign(c, now_ms, &made);
        kl_fork_unblock();
        message.assertion = (char *)made.ptr;
    } else if (c->token_file != NULL) {
        st = read_token(c->token_file, &made);
        message.foreign = (char *)made.ptr;
    }
    st = st == KL_OK ? kl_request_pack(request, &message, KL_CLIENT_REQUEST_MAX) : st;
    kl_buf_wipe(&made);
    return st;
}
