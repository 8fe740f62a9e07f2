/*
 * Holds a client's credentials and builds token requests from them. With a certificate, the request
 * carries a signed assertion (RFC 7523) that names the client, is meant for kluis, can be used once
 * and expires after a few minutes.
 */
#include "client/lib/access/credentials.h"

#include "client/lib/access/files.h"
#include "client/lib/client.h"
#include "client/lib/settings.h"
#include "common/base64.h"
#include "common/names.h"
#include "common/os/fork.h"
#include "common/os/os.h"
#include "common/text.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/ecdsa.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <stdio.h>
#include <unistd.h>

enum {
    CLIENT_ID_MAX = 256,
    ASSERTION_S = 600, /* the assertion's lifetime; clocks may differ by half of it */
    CLAIMS_MAX = 1024,
    ASSERTION_MAX = 4096,
    TOKEN_FILE_MAX = KL_FOREIGN_TOKEN_MAX + 2, /* a token and the end of its line */
    SCALAR = 32,                               /* bytes in each of r and s of a P-256 signature */
};

enum kind { SECRET, PASSWORD, CERTIFICATE, FOREIGN, BEARER };

struct kl_credentials {
    atomic_uint refs;
    enum kind kind;
    char *client_id; /* NULL = none */
    char *proof;     /* the secret, password or token, or the PEM text that `key` comes from */
    EVP_PKEY *key;
    char *path;      /* the file that has the proof; NULL if there is none to read again */
    char *endpoints; /* for a session, the endpoints that it must be for; otherwise NULL */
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
        kl_client_explain("cannot read %s: %s", kl_text_shown_path(path), strerror(errno));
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

/* Replaces the content of the credentials' file with its plain text, followed by a NUL. */
static enum kl_status decode(const struct kl_credentials *c, struct kl_buf *file)
{
    BIO *pem = NULL;
    struct kl_buf text = KL_BUF(kl_text_room(file->len));
    uint8_t *at = NULL;
    enum kl_status st = kl_buf_grow(&text, kl_text_room(file->len), &at);

    if (st == KL_OK && c->kind == CERTIFICATE) {
        size_t n = 0;

        kl_fork_block();
        pem = kl_pem_from_text(kl_buf_bytes(file));
        st = pem == NULL ? KL_NO_MEMORY : KL_OK;
        at[pem != NULL && BIO_read_ex(pem, at, file->len, &n) == 1 ? n : 0] = '\0';
        BIO_free(pem);
        kl_fork_unblock();
    } else if (st == KL_OK) {
        kl_fork_block(); /* iconv_open() takes a lock. */
        /* Only the first line matters, but a fault within it must not leave a part of the proof. */
        if (!kl_text_decode(kl_buf_bytes(file), (char *)at) && strchr((char *)at, '\n') == NULL &&
            kl_text_is_wide(kl_buf_bytes(file))) {
            at[0] = '\0';
        }
        kl_fork_unblock();
    }
    kl_buf_wipe(file);
    *file = text;
    return st;
}

/* Returns the proof in the text of the credentials' file, which is modified. Returns NULL, with an
 * explanation, if there is none. */
static const char *proof_in(const struct kl_credentials *c, const char *path, char *text)
{
    const char *proof = text;

    if (c->kind == CERTIFICATE) {
        return text;
    }
    if (c->kind == FOREIGN) {
        text += strspn(text, " \t\n");
        text[strcspn(text, " \t\n")] = '\0';
        proof = kl_text_unquote(text); /* A JWT has no quotes of its own. */
    } else {
        proof = c->endpoints == NULL ? kl_settings_first_line(text)
                                     : kl_settings_session_token(text, c->endpoints);
    }
    if (proof == NULL || proof[0] == '\0' || (c->kind == BEARER && !kl_token_ok(proof))) {
        kl_client_explain("%s is empty, or does not begin with a %s in UTF-8", path,
                          c->kind == SECRET ? "client secret" : "token");
        return NULL;
    }
    return proof;
}

static size_t file_max(const struct kl_credentials *c)
{
    return c->kind == CERTIFICATE ? KL_KEY_FILE_MAX
           : c->kind == FOREIGN   ? TOKEN_FILE_MAX
                                  : KL_SETTINGS_FILE_MAX;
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

/* Returns false if the PEM file has certificates, and none of them belongs to the private key. */
static bool fits(BIO *pem, EVP_PKEY *key)
{
    bool encrypted = false, any = false, found = false;
    X509 *x;

    (void)BIO_seek(pem, 0);
    while (!found && (x = PEM_read_bio_X509(pem, NULL, no_password, &encrypted)) != NULL) {
        any = true;
        found = X509_check_private_key(x, key) == 1;
        X509_free(x);
    }
    return found || !any;
}

static bool is_p256(const EVP_PKEY *key)
{
    char curve[32] = "";

    return EVP_PKEY_get_base_id(key) == EVP_PKEY_EC &&
           EVP_PKEY_get_group_name(key, curve, sizeof curve, NULL) == 1 &&
           strcmp(curve, "prime256v1") == 0;
}

static enum kl_status parse_key(const char *path, const char *text, EVP_PKEY **out)
{
    bool encrypted = false;
    enum kl_status st;
    BIO *pem;
    EVP_PKEY *key;

    kl_fork_block();
    pem = BIO_new_mem_buf(text, -1);
    st = pem == NULL ? KL_NO_MEMORY : KL_OK;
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

struct kl_credentials *kl_credentials_retain(struct kl_credentials *c)
{
    if (c != NULL) {
        (void)atomic_fetch_add(&c->refs, 1);
    }
    return c;
}

void kl_credentials_free(struct kl_credentials *c)
{
    if (c != NULL && atomic_fetch_sub(&c->refs, 1) == 1) {
        wipe_text(c->client_id);
        wipe_text(c->proof);
        kl_free(c->path);
        kl_free(c->endpoints);
        kl_fork_block();
        EVP_PKEY_free(c->key);
        kl_fork_unblock();
        kl_free(c);
    }
}

const char *kl_credentials_bearer(const struct kl_credentials *c)
{
    return c->kind == BEARER ? c->proof : NULL;
}

bool kl_credentials_have_file(const struct kl_credentials *c)
{
    return c->path != NULL;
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

/* Creates credentials without a proof. `path` may be "". Returns NULL if memory runs out. */
static struct kl_credentials *create(enum kind kind, const char *client_id, const char *path)
{
    struct kl_credentials *c = kl_calloc(1, sizeof *c);

    if (c == NULL) {
        return NULL;
    }
    atomic_init(&c->refs, 1);
    c->kind = kind;
    if (copy(client_id, &c->client_id) != KL_OK ||
        copy(path[0] == '\0' ? NULL : path, &c->path) != KL_OK) {
        kl_credentials_free(c);
        return NULL;
    }
    return c;
}

/* Gives new credentials their proof and stores them in *out, if `st` is KL_OK. Frees them after any
 * failure. `path` names the proof's file in messages. */
static enum kl_status complete(enum kl_status st, struct kl_credentials *c, const char *proof,
                               const char *path, struct kl_credentials **out)
{
    st = st == KL_OK ? copy(proof, &c->proof) : st;
    st = st == KL_OK && c->kind == CERTIFICATE ? parse_key(path, proof, &c->key) : st;
    if (st == KL_OK) {
        *out = c;
    } else {
        kl_credentials_free(c);
    }
    return st;
}

static enum kl_status from_file(enum kind kind, const char *client_id, const char *path,
                                struct kl_credentials **out)
{
    struct kl_credentials *c;
    struct kl_buf text = KL_BUF(0);
    const char *proof = NULL;
    char name[PATH_MAX];
    enum kl_status st;

    kl_file_lasting_name(path, name);
    c = create(kind, client_id, name);
    st = c == NULL ? KL_NO_MEMORY : read_file(path, file_max(c), &text);
    st = st == KL_OK ? decode(c, &text) : st;
    if (st == KL_OK) {
        proof = proof_in(c, path, (char *)text.ptr);
        st = proof == NULL ? KL_IO : KL_OK;
    }
    st = complete(st, c, proof, path, out);
    kl_buf_wipe(&text);
    return st;
}

enum kl_status kl_credentials_new(const struct kluis_credentials *from, struct kl_credentials **out)
{
    const enum kind kind = from->secret != NULL     ? SECRET
                           : from->password != NULL ? PASSWORD
                                                    : FOREIGN;
    const char *proof = kind == SECRET     ? from->secret
                        : kind == PASSWORD ? from->password
                                           : from->token;
    const enum kl_status st = check(from);
    struct kl_credentials *c;

    if (st != KL_OK) {
        return st;
    }
    if (from->certificate_file != NULL) {
        return from_file(CERTIFICATE, from->client_id, from->certificate_file, out);
    }
    if (from->token_file != NULL) {
        return from_file(FOREIGN, from->client_id, from->token_file, out);
    }
    c = create(kind, from->client_id, "");
    return complete(c == NULL ? KL_NO_MEMORY : KL_OK, c, proof, "", out);
}

static enum kl_status copy_endpoints(const struct kluis_settings *settings, char **to)
{
    struct kl_buf all = KL_BUF(KL_SETTINGS_FILE_MAX);
    enum kl_status st = KL_OK;

    for (size_t i = 0; i < settings->endpoints_n && st == KL_OK; i++) {
        st = kl_buf_printf(&all, "%s,", settings->endpoints[i]);
    }
    st = st == KL_OK ? kl_buf_put_u8(&all, 0) : st;
    st = st == KL_OK ? copy((const char *)all.ptr, to) : st;
    kl_buf_wipe(&all);
    return st;
}

enum kl_status kl_credentials_of_settings(const struct kluis_settings *settings,
                                          struct kl_credentials **out)
{
    const struct kluis_credentials service = {
        .client_id = settings->client_id,
        .secret = settings->client_secret,
        .certificate_file = settings->client_certificate_file,
    };
    const char *token = settings->token;
    bool session = false;
    const char *path = kl_settings_file(settings, &session);
    enum kl_status st = token == NULL ? check(&service) : KL_OK;
    struct kl_credentials *c;

    if (token != NULL && !kl_token_ok(token)) {
        kl_client_refuse("token",
                         "the token must have 1 to %d visible ASCII characters without "
                         "blanks",
                         KL_TOKEN_MAX);
        return KL_INVALID_ARGUMENT;
    }
    if (st != KL_OK || (token == NULL && service.secret == NULL)) {
        return st == KL_OK ? kl_credentials_new(&service, out) : st;
    }
    c = create(token == NULL ? SECRET : BEARER, service.client_id, path);
    st = c == NULL ? KL_NO_MEMORY : session ? copy_endpoints(settings, &c->endpoints) : KL_OK;
    return complete(st, c, token == NULL ? service.secret : token, path, out);
}

enum kl_status kl_credentials_reread(const struct kl_credentials *old, struct kl_credentials **out)
{
    struct kl_buf text;
    const char *proof;
    enum kl_status st;

    *out = NULL;
    if (old->path == NULL) {
        return KL_OK;
    }
    if (!kl_file_read_again(old->path, file_max(old), &text, NULL)) {
        kl_client_explain("cannot read %s: %s", old->path, strerror(errno));
        return KL_IO;
    }
    st = decode(old, &text);
    proof = st == KL_OK ? proof_in(old, old->path, (char *)text.ptr) : NULL;
    st = st == KL_OK && proof == NULL ? KL_IO : st;
    if (st == KL_OK && strcmp(proof, old->proof) != 0) {
        struct kl_credentials *c = create(old->kind, old->client_id, old->path);

        st = c == NULL ? KL_NO_MEMORY : copy(old->endpoints, &c->endpoints);
        st = complete(st, c, proof, old->path, out);
    }
    kl_buf_wipe(&text);
    return st;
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

/* The key id is a digest of the public key. It lets a node throttle the logins with a removed
 * certificate without delaying those with another one. */
static enum kl_status put_header(struct kl_buf *out, const EVP_PKEY *key)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    char id[2 * KL_ID_LEN + 1];
    char header[sizeof id + 64];
    unsigned char *der = NULL;
    const int n = i2d_PublicKey(key, &der);
    const bool ok = n > 0 && EVP_Digest(der, (size_t)n, digest, NULL, EVP_sha256(), NULL) == 1;

    OPENSSL_free(der);
    if (!ok) {
        ERR_clear_error();
        return KL_CRYPTO;
    }
    kl_hex_encode(digest, KL_ID_LEN, id);
    (void)snprintf(header, sizeof header, "{\"alg\":\"%s\",\"typ\":\"JWT\",\"kid\":\"%s\"}",
                   EVP_PKEY_get_base_id(key) == EVP_PKEY_EC ? "ES256" : "RS256", id);
    return put_base64(out, kl_bytes_str(header));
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
    enum kl_status st = put_header(out, c->key);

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

    request->method = c->kind == PASSWORD ? KL_RPC(Identity, UserToken) : KL_RPC(Identity, Token);
    request->login = true;
    message.audience = kl_pb_text(audience);
    message.client_id = kl_pb_text(c->client_id == NULL ? "" : c->client_id);
    message.secret = kl_pb_text(c->kind == SECRET ? c->proof : "");
    message.password = kl_pb_text(c->kind == PASSWORD ? c->proof : "");
    message.foreign = kl_pb_text(c->kind == FOREIGN ? c->proof : "");
    if (c->key != NULL) {
        kl_fork_block();
        st = sign(c, now_ms, &made);
        kl_fork_unblock();
        message.assertion = (char *)made.ptr;
    }
    st = st == KL_OK ? kl_request_pack(request, &message, KL_CLIENT_REQUEST_MAX) : st;
    kl_buf_wipe(&made);
    return st;
}
