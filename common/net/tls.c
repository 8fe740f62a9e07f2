/*
 * TLS contexts and certificate checks. Connections use TLS 1.3 without session tickets: they are
 * long-lived, so resumption would only keep secrets in memory for longer. HTTPS also accepts TLS
 * 1.2 with forward secrecy and AEAD ciphers. A new context has the versions and ciphers of the
 * machine's openssl.cnf, and this file only removes some of them. A node proves its id with a
 * certificate that the cluster's CA has signed and that has the URI SAN "kluis:node:CLUSTER:ID".
 */
#include "common/net/conn.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/text.h"

#include <assert.h>
#include <errno.h>
#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>

struct kl_tls {
    atomic_uint refs;
    enum kl_tls_role role;
    pthread_mutex_t lock;
    SSL_CTX *ctx;        /* Guarded by `lock`, because a reload replaces it. */
    atomic_uint version; /* Increases, under `lock`, whenever `ctx` is replaced. */
};

/* The ciphers that kluis accepts, by preference. All are secure; AES-128 is the fastest. */
static const int ciphers[] = {NID_aes_128_gcm, NID_aes_256_gcm, NID_chacha20_poly1305};
enum { SUITE_LIST_MAX = 512 };

static const char *last_error(void)
{
    const char *text = ERR_reason_error_string(ERR_peek_last_error());

    return text == NULL ? "unknown error" : text;
}

/* Refuses to supply a password, so that an encrypted key fails to load instead of making the daemon
 * prompt on a terminal. */
static int no_password(char *buf, int size, int writing, void *arg)
{
    (void)buf;
    (void)size;
    (void)writing;
    (void)arg;
    return -1;
}

static enum kl_status open_pem(const char *what, const char *file, BIO **out, char *err,
                               size_t err_len)
{
    if (file == NULL) {
        (void)snprintf(err, err_len, "a TLS %s file is required, but none was given", what);
        return KL_INVALID_ARGUMENT;
    }
    *out = kl_pem_take(kl_os_open_bio(file));
    if (*out == NULL) {
        const int error = errno;

        (void)snprintf(err, err_len, "%s file %s: %s", what, file, strerror(error));
        return error == ENOMEM ? KL_NO_MEMORY : KL_IO;
    }
    return KL_OK;
}

/* Lists the context's suites that have this key exchange and one of the accepted ciphers. The suites
 * of TLS 1.3 have the key exchange NID_kx_any. Returns false if there is none. */
static bool list_suites(const SSL_CTX *ctx, int exchange, char out[SUITE_LIST_MAX])
{
    const STACK_OF(SSL_CIPHER) *allowed = SSL_CTX_get_ciphers(ctx);
    size_t at = 0;

    out[0] = '\0';
    for (size_t c = 0; c < sizeof ciphers / sizeof ciphers[0]; c++) {
        for (int i = 0; i < sk_SSL_CIPHER_num(allowed); i++) {
            const SSL_CIPHER *suite = sk_SSL_CIPHER_value(allowed, i);
            const char *name = SSL_CIPHER_get_name(suite);

            if (SSL_CIPHER_get_kx_nid(suite) == exchange &&
                SSL_CIPHER_get_cipher_nid(suite) == ciphers[c] &&
                at + strlen(name) + 2 <= SUITE_LIST_MAX) {
                at += (size_t)snprintf(out + at, SUITE_LIST_MAX - at, "%s%s", at == 0 ? "" : ":",
                                       name);
            }
        }
    }
    return at != 0;
}

/* Removes the versions and suites that kluis does not accept from those of the machine's policy.
 * Returns NULL, or the reason for a failure. */
static const char *narrow_policy(SSL_CTX *ctx, bool with_tls_1_2)
{
    const long highest = SSL_CTX_get_max_proto_version(ctx);
    char suites_1_3[SUITE_LIST_MAX];
    char suites_1_2[SUITE_LIST_MAX];

    if ((highest != 0 && highest < TLS1_3_VERSION) ||
        (SSL_CTX_get_options(ctx) & SSL_OP_NO_TLSv1_3) != 0) {
        return "this machine's openssl.cnf forbids TLS 1.3, which kluis needs; allow it in "
               "MaxProtocol and Protocol";
    }
    if (!list_suites(ctx, NID_kx_any, suites_1_3)) {
        return "this machine's openssl.cnf allows no TLS 1.3 suite with AES-GCM or ChaCha20; add "
               "one to Ciphersuites";
    }
    with_tls_1_2 = with_tls_1_2 && SSL_CTX_get_min_proto_version(ctx) <= TLS1_2_VERSION &&
                   list_suites(ctx, NID_kx_ecdhe, suites_1_2);
    return SSL_CTX_set_min_proto_version(ctx, with_tls_1_2 ? TLS1_2_VERSION : TLS1_3_VERSION) ==
                       1 &&
                   SSL_CTX_set_ciphersuites(ctx, suites_1_3) == 1 &&
                   (!with_tls_1_2 || SSL_CTX_set_cipher_list(ctx, suites_1_2) == 1)
               ? NULL
               : last_error();
}

static SSL_CTX *context(void)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());

    if (ctx == NULL || SSL_CTX_set_num_tickets(ctx, 0) != 1) {
        SSL_CTX_free(ctx);
        return NULL;
    }
    (void)SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    (void)SSL_CTX_set_options(ctx, SSL_OP_NO_TICKET | SSL_OP_CLEANSE_PLAINTEXT);
    (void)SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE |
                                    SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_verify_depth(ctx, KL_TLS_INTERMEDIATES_MAX);
    SSL_CTX_set_default_passwd_cb(ctx, no_password);
    return ctx;
}

/* Returns the ID of a URI "kluis:node:CLUSTER:ID", or 0 for any other URI. The URI is not
 * NUL-terminated and may contain any byte. */
static uint64_t node_of_uri(struct kl_bytes uri, const char *cluster)
{
    char prefix[sizeof "kluis:node::" + KL_LOCATION_MAX];
    char digits[8];
    size_t prefix_len;
    size_t n;
    uint64_t id;
    int len = snprintf(prefix, sizeof prefix, "kluis:node:%s:", cluster);

    assert(len > 0 && (size_t)len < sizeof prefix);
    prefix_len = (size_t)len;
    if (uri.len <= prefix_len || memcmp(uri.ptr, prefix, prefix_len) != 0) {
        return 0;
    }
    n = uri.len - prefix_len;
    if (n >= sizeof digits || uri.ptr[prefix_len] == '0') {
        return 0;
    }
    memcpy(digits, uri.ptr + prefix_len, n);
    digits[n] = 0;
    if (strlen(digits) != n || kl_number_parse(digits, 1, KL_NODE_ID_MAX, &id) != KL_OK) {
        return 0;
    }
    return id;
}

/* Returns the id of the node that the certificate identifies, or 0 if there is none. cert may be
 * NULL. */
static uint64_t node_of_cert(const X509 *cert, const char *cluster)
{
    GENERAL_NAMES *names;
    uint64_t found = 0;

    if (cert == NULL) {
        return 0;
    }
    names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        const ASN1_STRING *uri;
        uint64_t id;

        if (name->type != GEN_URI) {
            continue;
        }
        uri = name->d.uniformResourceIdentifier;
        id = node_of_uri(kl_bytes_of(ASN1_STRING_get0_data(uri), (size_t)ASN1_STRING_length(uri)),
                         cluster);
        if (id != 0 && found != 0 && id != found) {
            found = 0; /* A certificate that names two nodes identifies neither. */
            break;
        }
        found = id != 0 ? id : found;
    }
    GENERAL_NAMES_free(names);
    ERR_clear_error();
    return found;
}

static enum kl_status check_node(SSL_CTX *ctx, const struct kl_tls_files *files, char *err,
                                 size_t err_len)
{
    uint64_t id = node_of_cert(SSL_CTX_get0_certificate(ctx), files->cluster);

    if (id == files->node_id) {
        return KL_OK;
    }
    if (id == 0) {
        (void)snprintf(err, err_len,
                       "certificate file %s: it identifies no node of cluster %s; node %" PRIu64
                       " needs its own certificate",
                       files->cert_file, files->cluster, files->node_id);
    } else {
        (void)snprintf(err, err_len,
                       "certificate file %s: it identifies node %" PRIu64
                       ", but this is node %" PRIu64,
                       files->cert_file, id, files->node_id);
    }
    return KL_INVALID_ARGUMENT;
}

/* Uses the first certificate of a PEM text as the context's own, and the others as its chain. */
static bool use_chain(SSL_CTX *ctx, BIO *pem)
{
    X509 *cert = PEM_read_bio_X509_AUX(pem, NULL, no_password, NULL);
    bool ok = cert != NULL && SSL_CTX_use_certificate(ctx, cert) == 1;

    X509_free(cert);
    while (ok && (cert = PEM_read_bio_X509(pem, NULL, no_password, NULL)) != NULL) {
        ok = SSL_CTX_add1_chain_cert(ctx, cert) == 1;
        X509_free(cert);
    }
    /* Any other error than the end of the text means that a certificate is damaged. */
    if (!ok || ERR_GET_LIB(ERR_peek_last_error()) != ERR_LIB_PEM ||
        ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE) {
        return false;
    }
    ERR_clear_error();
    return true;
}

static bool use_key(SSL_CTX *ctx, BIO *pem)
{
    EVP_PKEY *key = PEM_read_bio_PrivateKey(pem, NULL, no_password, NULL);
    const bool ok = key != NULL && SSL_CTX_use_PrivateKey(ctx, key) == 1;

    EVP_PKEY_free(key);
    return ok;
}

static enum kl_status use_own(SSL_CTX *ctx, const struct kl_tls_files *files, BIO *chain, BIO *key,
                              char *err, size_t err_len)
{
    ERR_clear_error();
    if (!use_chain(ctx, chain)) {
        const int reason = ERR_GET_REASON(ERR_peek_last_error());
        const bool weak = reason == SSL_R_EE_KEY_TOO_SMALL || reason == SSL_R_CA_KEY_TOO_SMALL ||
                          reason == SSL_R_CA_MD_TOO_WEAK;

        (void)snprintf(err, err_len, "certificate file %s cannot be loaded (%s); %s",
                       files->cert_file, last_error(),
                       weak ? "this machine's openssl.cnf demands a stronger certificate"
                            : "it must be in PEM format, with a line break after each certificate");
        return KL_CRYPTO;
    }
    if (!use_key(ctx, key) && ERR_GET_REASON(ERR_peek_last_error()) != X509_R_KEY_VALUES_MISMATCH) {
        (void)snprintf(err, err_len,
                       "key file %s cannot be loaded (%s); it must hold a private key in PEM "
                       "format, without a password",
                       files->key_file, last_error());
        return KL_CRYPTO;
    }
    if (SSL_CTX_check_private_key(ctx) != 1) {
        (void)snprintf(err, err_len, "key file %s does not belong to certificate file %s",
                       files->key_file, files->cert_file);
        return KL_CRYPTO;
    }
    return files->cluster == NULL ? KL_OK : check_node(ctx, files, err, err_len);
}

static enum kl_status load_own(SSL_CTX *ctx, const struct kl_tls_files *files, char *err,
                               size_t err_len)
{
    BIO *chain = NULL;
    BIO *key = NULL;
    enum kl_status st = open_pem("certificate", files->cert_file, &chain, err, err_len);

    st = st == KL_OK ? open_pem("key", files->key_file, &key, err, err_len) : st;
    st = st == KL_OK ? use_own(ctx, files, chain, key, err, err_len) : st;
    BIO_free(chain);
    BIO_free(key);
    return st;
}

/* A verification callback that records which certificate is expired or not yet valid, because
 * OpenSSL's message does not name it. Returns `ok` unchanged. */
static int note_date(int ok, X509_STORE_CTX *store)
{
    int error = X509_STORE_CTX_get_error(store);
    const SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    X509 *cert = X509_STORE_CTX_get_current_cert(store);
    bool early = error == X509_V_ERR_CERT_NOT_YET_VALID;
    char name[KL_NET_WHO_MAX] = "?";
    struct kl_conn *conn;
    struct tm day;

    if (ok == 1 || (!early && error != X509_V_ERR_CERT_HAS_EXPIRED) || cert == NULL ||
        ASN1_TIME_to_tm(early ? X509_get0_notBefore(cert) : X509_get0_notAfter(cert), &day) != 1) {
        return ok;
    }
    (void)X509_NAME_get_text_by_NID(X509_get_subject_name(cert), NID_commonName, name, sizeof name);
    conn = BIO_get_data(SSL_get_rbio(ssl));
    (void)snprintf(conn->wrong_date, sizeof conn->wrong_date,
                   "certificate %s: subject %s, %s %04d-%02d-%02d",
                   early ? "is not yet valid" : "has expired", name, early ? "from" : "on",
                   day.tm_year + 1900, day.tm_mon + 1, day.tm_mday);
    return ok;
}

/* Trusts the certificates in a PEM text. Returns false if there is none, or if any is damaged. */
static bool trust_pem(SSL_CTX *ctx, BIO *in)
{
    STACK_OF(X509_INFO) *all =
        in == NULL ? NULL : PEM_X509_INFO_read_bio(in, NULL, no_password, NULL);
    bool any = false;
    bool ok = true;

    for (int i = 0; i < sk_X509_INFO_num(all) && ok; i++) {
        X509 *cert = sk_X509_INFO_value(all, i)->x509;

        any |= cert != NULL;
        ok = cert == NULL || X509_STORE_add_cert(SSL_CTX_get_cert_store(ctx), cert) == 1;
    }
    sk_X509_INFO_pop_free(all, X509_INFO_free);
    return any && ok;
}

static enum kl_status load_ca(SSL_CTX *ctx, const struct kl_tls_files *files, char *err,
                              size_t err_len)
{
    const bool given = files->ca_pem.len != 0;
    BIO *pem = given ? kl_pem_from_text(files->ca_pem) : NULL;
    enum kl_status st = given ? KL_OK : open_pem("CA", files->ca_file, &pem, err, err_len);
    bool trusted;

    if (pem == NULL) {
        return given ? KL_NO_MEMORY : st;
    }
    ERR_clear_error();
    trusted = trust_pem(ctx, pem);
    BIO_free(pem);
    if (!trusted) {
        (void)snprintf(err, err_len, "CA file %s: %s", files->ca_file,
                       ERR_peek_last_error() != 0
                           ? last_error()
                           : "no certificate found; the file must be in PEM format, with a line "
                             "-----BEGIN CERTIFICATE-----");
        return KL_CRYPTO;
    }
    SSL_CTX_set_verify(ctx, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, note_date);
    return KL_OK;
}

/* The ALPN callback. It selects "http/1.1", or "http/1.0" if the client offers only that, so that
 * such a client gets an HTTP error instead of a TLS alert. A client without ALPN is served
 * HTTP/1.1. */
static int choose_protocol(SSL *ssl, const unsigned char **out, unsigned char *out_len,
                           const unsigned char *in, unsigned in_len, void *arg)
{
    static const unsigned char http[] = "\x08http/1.1\x08http/1.0";
    unsigned char *chosen = NULL;

    (void)ssl;
    (void)arg;
    if (SSL_select_next_proto(&chosen, out_len, http, sizeof http - 1, in, in_len) !=
        OPENSSL_NPN_NEGOTIATED) {
        return SSL_TLSEXT_ERR_ALERT_FATAL;
    }
    *out = chosen;
    return SSL_TLSEXT_ERR_OK;
}

static const char *no_context(void)
{
    return ERR_GET_REASON(ERR_peek_last_error()) == SSL_R_LIBRARY_HAS_NO_CIPHERS
               ? "OpenSSL has no ciphers; check the providers in this machine's openssl.cnf"
               : last_error();
}

static enum kl_status load(enum kl_tls_role role, const struct kl_tls_files *files, SSL_CTX **out,
                           char *err, size_t err_len)
{
    SSL_CTX *ctx = context();
    const char *why = ctx == NULL ? no_context() : narrow_policy(ctx, role == KL_TLS_WEB);
    enum kl_status st = KL_OK;

    if (why != NULL) {
        (void)snprintf(err, err_len, "cannot create a TLS context: %s", why);
        st = KL_CRYPTO;
        goto out;
    }
    if (role == KL_TLS_WEB) {
        SSL_CTX_set_alpn_select_cb(ctx, choose_protocol, NULL);
        (void)SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_CIPHER_SERVER_PREFERENCE);
    }
    if (role != KL_TLS_SERVER && role != KL_TLS_WEB) {
        st = load_ca(ctx, files, err, err_len);
        if (st != KL_OK) {
            goto out;
        }
    }
    if (role != KL_TLS_CLIENT || files->cert_file != NULL) {
        st = load_own(ctx, files, err, err_len);
        if (st != KL_OK) {
            goto out;
        }
    }
    *out = ctx;
    ctx = NULL;
out:
    SSL_CTX_free(ctx);
    ERR_clear_error();
    return st;
}

enum kl_status kl_tls_new(enum kl_tls_role role, const struct kl_tls_files *files,
                          struct kl_tls **out, char *err, size_t err_len)
{
    SSL_CTX *ctx = NULL;
    struct kl_tls *tls;
    enum kl_status st = load(role, files, &ctx, err, err_len);

    if (st != KL_OK) {
        return st;
    }
    tls = kl_calloc(1, sizeof *tls);
    if (tls == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        SSL_CTX_free(ctx);
        return KL_NO_MEMORY;
    }
    atomic_init(&tls->refs, 1);
    tls->role = role;
    tls->ctx = ctx;
    (void)pthread_mutex_init(&tls->lock, NULL);
    *out = tls;
    return KL_OK;
}

void kl_tls_renew(struct kl_tls *tls, struct kl_tls *fresh)
{
    SSL_CTX *old;

    assert(tls->role == fresh->role);
    (void)pthread_mutex_lock(&tls->lock);
    old = tls->ctx;
    tls->ctx = fresh->ctx;
    (void)atomic_fetch_add(&tls->version, 1);
    (void)pthread_mutex_unlock(&tls->lock);
    fresh->ctx = old; /* Existing SSL objects hold their own references to the old context. */
    kl_tls_free(fresh);
}

void kl_tls_retain(struct kl_tls *tls)
{
    (void)atomic_fetch_add(&tls->refs, 1);
}

void kl_tls_free(struct kl_tls *tls)
{
    if (tls == NULL || atomic_fetch_sub(&tls->refs, 1) != 1) {
        return;
    }
    SSL_CTX_free(tls->ctx);
    (void)pthread_mutex_destroy(&tls->lock);
    kl_free(tls);
}

enum kl_tls_role kl_tls_role(const struct kl_tls *tls)
{
    return tls->role;
}

SSL *kl_tls_ssl(struct kl_tls *tls, unsigned *version)
{
    SSL *ssl;

    (void)pthread_mutex_lock(&tls->lock);
    ssl = SSL_new(tls->ctx);
    *version = atomic_load(&tls->version);
    (void)pthread_mutex_unlock(&tls->lock);
    return ssl;
}

/* Returns true if the peer's certificate leads to one of the CAs. Dates are ignored, so that
 * renewing one expired certificate does not cut the connections that the other nodes still have. */
static bool leads_to(X509_STORE *cas, const SSL *ssl)
{
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    bool leads = check != NULL && X509_STORE_CTX_init(check, cas, SSL_get0_peer_certificate(ssl),
                                                      SSL_get_peer_cert_chain(ssl)) == 1;

    if (leads) {
        X509_STORE_CTX_set_flags(check, X509_V_FLAG_NO_CHECK_TIME);
        X509_STORE_CTX_set_depth(check, KL_TLS_INTERMEDIATES_MAX);
        leads = X509_verify_cert(check) == 1;
    }
    X509_STORE_CTX_free(check);
    ERR_clear_error();
    return leads;
}

bool kl_tls_still_trusts_locked(struct kl_conn *conn)
{
    struct kl_tls *tls = conn->tls;
    bool trusts;

    if (conn->tls_version == atomic_load(&tls->version) || kl_tls_serves_clients(tls)) {
        return true;
    }
    (void)pthread_mutex_lock(&tls->lock);
    conn->tls_version = atomic_load(&tls->version);
    trusts = leads_to(SSL_CTX_get_cert_store(tls->ctx), conn->ssl);
    (void)pthread_mutex_unlock(&tls->lock);
    return trusts;
}

enum kl_status kl_tls_expect_host(SSL *ssl, const char *host)
{
    X509_VERIFY_PARAM *param = SSL_get0_param(ssl);
    bool v6;

    if (kl_address_literal(host, &v6)) {
        return X509_VERIFY_PARAM_set1_ip_asc(param, host) == 1 ? KL_OK : KL_NO_MEMORY;
    }
    X509_VERIFY_PARAM_set_hostflags(param, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
    if (host[0] == 0 || X509_VERIFY_PARAM_set1_host(param, host, 0) != 1 ||
        SSL_set_tlsext_host_name(ssl, host) != 1) {
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

uint64_t kl_tls_peer_node(const SSL *ssl, const char *cluster)
{
    return node_of_cert(SSL_get0_peer_certificate(ssl), cluster);
}

enum kl_status kl_tls_failure(const struct kl_conn *conn, const char **text)
{
    const SSL *ssl = conn->ssl;
    long verify = SSL_get_verify_result(ssl);
    int reason = ERR_GET_REASON(ERR_peek_last_error());
    enum kl_status st = KL_PROTOCOL;

    *text = last_error();
    if (verify != X509_V_OK) {
        *text = conn->wrong_date[0] != 0 ? conn->wrong_date : X509_verify_cert_error_string(verify);
        st = KL_UNAUTHENTICATED;
    } else if (reason == SSL_AD_REASON_OFFSET + SSL_AD_CERTIFICATE_EXPIRED) {
        *text = "the other side reports that this node's certificate has expired: issue a new one "
                "with kluisd --issue, then send SIGHUP";
        st = KL_UNAUTHENTICATED;
    } else if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE ||
               (reason >= SSL_AD_REASON_OFFSET + SSL_AD_BAD_CERTIFICATE &&
                reason <= SSL_AD_REASON_OFFSET + SSL_AD_CERTIFICATE_UNKNOWN) ||
               reason == SSL_AD_REASON_OFFSET + SSL_AD_UNKNOWN_CA ||
               reason == SSL_AD_REASON_OFFSET + SSL_AD_ACCESS_DENIED ||
               reason == SSL_AD_REASON_OFFSET + TLS13_AD_CERTIFICATE_REQUIRED) {
        st = KL_UNAUTHENTICATED; /* The peer rejected the local certificate. */
    }
    ERR_clear_error();
    return st;
}

void kl_tls_count_locked(struct kl_conn *conn, size_t bytes)
{
    const struct kl_net_limits *limits = &conn->net->limits;

    conn->key_records++;
    conn->key_bytes += bytes;
    if (conn->key_records < limits->key_records && conn->key_bytes < limits->key_bytes) {
        return;
    }
    if (SSL_version(conn->ssl) < TLS1_3_VERSION) {
        atomic_store_explicit(&conn->worn, true, memory_order_relaxed);
        return;
    }
    /* The key update is sent with the next read or write, and asks the peer to update its keys
     * too. */
    if (SSL_key_update(conn->ssl, SSL_KEY_UPDATE_REQUESTED) == 1) {
        conn->key_records = conn->key_bytes = 0;
    } else {
        ERR_clear_error(); /* Try the key update again at the next record. */
    }
}

void kl_tls_trim_locked(struct kl_conn *conn)
{
    if ((SSL_get_mode(conn->ssl) & SSL_MODE_RELEASE_BUFFERS) != 0) {
        return; /* OpenSSL frees the buffers itself. */
    }
    /* Before version 3.0.14, OpenSSL would free the buffer between a record's header and its body
     * (CVE-2024-4741). "RH" means that it waits for a header. */
    if (SSL_has_pending(conn->ssl) != 0 || strcmp(SSL_rstate_string(conn->ssl), "RH") != 0) {
        return;
    }
    /* Since version 3.2, SSL_free_buffers() crashes while wiping a buffer that is already freed. */
    if (SSL_alloc_buffers(conn->ssl) == 1 && SSL_free_buffers(conn->ssl) == 1) {
        (void)SSL_set_mode(conn->ssl, SSL_MODE_RELEASE_BUFFERS);
    }
}

/* ---- the BIO, through which TLS reads conn->raw and appends to conn->enc ---- */

static int bio_read(BIO *bio, char *out, int n)
{
    struct kl_conn *conn = BIO_get_data(bio);
    size_t have = conn->raw_len - conn->raw_pos;
    size_t take = n < 0 ? 0 : (size_t)n;

    BIO_clear_retry_flags(bio);
    if (have == 0) {
        BIO_set_retry_read(bio);
        return -1;
    }
    take = take < have ? take : have;
    memcpy(out, conn->raw + conn->raw_pos, take);
    conn->raw_pos += take;
    return (int)take;
}

static int bio_write(BIO *bio, const char *in, int n)
{
    struct kl_conn *conn = BIO_get_data(bio);
    struct kl_cipher *enc = &conn->enc;
    size_t need = enc->len + (n < 0 ? 0 : (size_t)n);

    BIO_clear_retry_flags(bio);
    if (n <= 0 || need > KL_NET_CIPHER_MAX) {
        /* This disconnects a peer that keeps provoking TLS messages without reading them. */
        return -1;
    }
    if (need > enc->cap) {
        size_t cap = enc->cap == 0 ? KL_NET_READ_MIN : enc->cap;
        uint8_t *p;

        while (cap < need) {
            cap *= 2;
        }
        p = kl_realloc(enc->ptr, cap);
        if (p == NULL) {
            return -1;
        }
        enc->ptr = p;
        enc->cap = cap;
    }
    memcpy(enc->ptr + enc->len, in, (size_t)n);
    enc->len = need;
    return n;
}

static long bio_ctrl(BIO *bio, int cmd, long num, void *ptr)
{
    (void)bio;
    (void)num;
    (void)ptr;
    return cmd == BIO_CTRL_FLUSH ? 1 : 0;
}

static int bio_create(BIO *bio)
{
    BIO_set_init(bio, 1);
    return 1;
}

BIO_METHOD *kl_tls_bio_method(void)
{
    BIO_METHOD *method = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "kluis connection");

    if (method == NULL || BIO_meth_set_read(method, bio_read) != 1 ||
        BIO_meth_set_write(method, bio_write) != 1 || BIO_meth_set_ctrl(method, bio_ctrl) != 1 ||
        BIO_meth_set_create(method, bio_create) != 1) {
        BIO_meth_free(method);
        return NULL;
    }
    return method;
}
