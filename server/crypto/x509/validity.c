/* Reads the node's TLS certificate files and checks their dates, issuer and host name. */
#include "server/crypto/x509/validity.h"

#include "common/limits.h"
#include "common/os/os.h"
#include "common/text.h"
#include "server/crypto/x509/ca.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

enum {
    /* A chain is followed beyond the limit of TLS, so that its length can be named as the fault. */
    DEPTH_MAX = 4 * KL_TLS_INTERMEDIATES_MAX,
    HOST_LEN = 256,
};

static uint64_t ms_of(const ASN1_TIME *time)
{
    struct tm t = {.tm_year = 0};
    time_t s;

    if (ASN1_TIME_to_tm(time, &t) != 1) {
        return 0;
    }
    s = timegm(&t);
    return s <= 0 ? 0 : (uint64_t)s * 1000;
}

static struct kl_validity validity_of(const X509 *cert)
{
    return (struct kl_validity){ms_of(X509_get0_notBefore(cert)), ms_of(X509_get0_notAfter(cert))};
}

/* Loads the certificates of a PEM file, and fails if there are none. The caller frees *certs with
 * unload(), also after a failure. */
static enum kl_status load(const char *path, STACK_OF(X509) * *certs, char *err, size_t err_len)
{
    BIO *f = kl_pem_take(kl_os_open_bio(path));
    X509 *cert;

    if (f == NULL) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    *certs = sk_X509_new_null();
    do {
        cert = PEM_read_bio_X509_AUX(f, NULL, NULL, NULL);
    } while (cert != NULL && sk_X509_push(*certs, cert) > 0);
    BIO_free(f);
    ERR_clear_error();
    if (cert != NULL) {
        X509_free(cert);
        (void)snprintf(err, err_len, "%s: there is not enough memory to read the file", path);
        return KL_NO_MEMORY;
    }
    if (sk_X509_num(*certs) <= 0) {
        (void)snprintf(err, err_len, "%s: the file holds no certificate in PEM format", path);
        return KL_CRYPTO;
    }
    return KL_OK;
}

static void unload(STACK_OF(X509) * certs)
{
    sk_X509_pop_free(certs, X509_free);
}

/* Returns an issuer of cert, preferably a root, or NULL if none of the certificates from the index
 * `first` onwards signed it. Sets *valid to the time from the earliest start to the latest end of
 * all its issuers. */
static X509 *issuer(const STACK_OF(X509) * certs, int first, X509 *cert, struct kl_validity *valid)
{
    X509 *found = NULL;

    *valid = (struct kl_validity){UINT64_MAX, 0};
    for (int i = first; i < sk_X509_num(certs); i++) {
        X509 *ca = sk_X509_value(certs, i);

        if (X509_check_issued(ca, cert) == X509_V_OK &&
            X509_verify(cert, X509_get0_pubkey(ca)) == 1) {
            const struct kl_validity v = validity_of(ca);

            valid->from_ms = v.from_ms < valid->from_ms ? v.from_ms : valid->from_ms;
            valid->until_ms = v.until_ms > valid->until_ms ? v.until_ms : valid->until_ms;
            found = found == NULL || X509_self_signed(ca, 0) == 1 ? ca : found;
        }
    }
    ERR_clear_error();
    return found;
}

/* Returns the earlier of two expiry times, of which the second is 0 if it does not exist. */
static uint64_t earlier_end(uint64_t end_ms, uint64_t other_ms)
{
    return other_ms != 0 && other_ms < end_ms ? other_ms : end_ms;
}

/* Follows the chain upwards, and sets c->ca and c->intermediates if it reaches one of `cas`. */
static void follow_chain(const STACK_OF(X509) * own, const STACK_OF(X509) * cas,
                         struct kl_certificates *c)
{
    struct kl_validity below = {0, 0}; /* The time in which all CAs passed so far are valid. */
    X509 *cert = sk_X509_value(own, 0);

    for (unsigned depth = 0; depth < DEPTH_MAX; depth++) {
        struct kl_validity v;
        X509 *ca = issuer(cas, 0, cert, &v);

        if (ca != NULL) {
            c->ca = v;
            c->intermediates = below;
        }
        cert = ca != NULL ? ca : issuer(own, 1, cert, &v);
        if (cert == NULL || X509_self_signed(cert, 0) == 1) {
            return;
        }
        below.from_ms = v.from_ms > below.from_ms ? v.from_ms : below.from_ms;
        below.until_ms = earlier_end(v.until_ms, below.until_ms);
    }
}

/* Verifies the chain in `own` as a handshake does (common/net/tls.c), apart from its dates. Returns
 * OpenSSL's result. `use` is "ssl_server" or "ssl_client". */
static int verify(STACK_OF(X509) * own, STACK_OF(X509) * cas, const char *use, int security_level)
{
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    int error = X509_V_ERR_OUT_OF_MEM;

    if (ctx != NULL && X509_STORE_CTX_init(ctx, NULL, sk_X509_value(own, 0), own) == 1 &&
        X509_STORE_CTX_set_default(ctx, use) == 1) {
        X509_STORE_CTX_set0_trusted_stack(ctx, cas);
        X509_STORE_CTX_set_flags(ctx, X509_V_FLAG_NO_CHECK_TIME);
        X509_STORE_CTX_set_depth(ctx, KL_TLS_INTERMEDIATES_MAX);
        X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(ctx), security_level);
        error = X509_verify_cert(ctx) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(ctx);
    }
    X509_STORE_CTX_free(ctx);
    return error;
}

/* Returns why a handshake would reject the chain in `own`, apart from its dates, or NULL if it
 * would not. A node is a TLS server, and also a TLS client of the other nodes. */
static const char *chain_error(STACK_OF(X509) * own, STACK_OF(X509) * cas)
{
    SSL_CTX *defaults = SSL_CTX_new(TLS_method());
    int error = X509_V_ERR_OUT_OF_MEM;

    if (defaults != NULL) {
        const int level = SSL_CTX_get_security_level(defaults);

        error = verify(own, cas, "ssl_server", level);
        error = error == X509_V_OK ? verify(own, cas, "ssl_client", level) : error;
    }
    SSL_CTX_free(defaults);
    ERR_clear_error();
    return error == X509_V_OK ? NULL : X509_verify_cert_error_string(error);
}

/* Returns true if the certificate is valid for the host of `address`, by the rules that clients
 * apply (common/net/tls.c). */
static bool names(X509 *cert, const char *address)
{
    const char *end = strrchr(address, ':');
    char host[HOST_LEN];

    if (end != NULL && end > address && address[0] == '[' && end[-1] == ']') {
        address++;
        end--;
    }
    (void)snprintf(host, sizeof host, "%.*s", end == NULL ? HOST_LEN : (int)(end - address),
                   address);
    return X509_check_ip_asc(cert, host, 0) == 1 ||
           X509_check_host(cert, host, 0, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, NULL) == 1;
}

enum kl_status kl_certificates_read(const char *cert_file, const char *ca_file, const char *address,
                                    struct kl_certificates *out, char *err, size_t err_len)
{
    STACK_OF(X509) *own = NULL;
    STACK_OF(X509) *cas = NULL;
    struct kl_certificates c = {.own = {0, 0}};
    X509 *cert;
    enum kl_status st = load(cert_file, &own, err, err_len);

    if (st == KL_OK) {
        st = load(ca_file, &cas, err, err_len);
    }
    if (st != KL_OK) {
        goto out;
    }
    cert = sk_X509_value(own, 0);
    c.own = validity_of(cert);
    c.named = names(cert, address);
    follow_chain(own, cas, &c);
    c.chain_error = c.ca.until_ms == 0 ? NULL : chain_error(own, cas);
    *out = c;
out:
    unload(own);
    unload(cas);
    return st;
}

bool kl_certificate_lacks_host(const char *cert_file, const char *host)
{
    STACK_OF(X509) *certs = NULL;
    char err[HOST_LEN];
    const bool lacks = load(cert_file, &certs, err, sizeof err) == KL_OK &&
                       X509_check_host(sk_X509_value(certs, 0), host, 0,
                                       X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, NULL) != 1;

    unload(certs);
    return lacks;
}

static bool has_attribute(const X509_NAME *name, int nid, const char *value)
{
    char text[HOST_LEN];

    return X509_NAME_get_text_by_NID(name, nid, text, sizeof text) >= 0 && strcmp(text, value) == 0;
}

bool kl_certificate_has_former_ca(const char *cert_file, const char *ca_file, const char *cluster)
{
    STACK_OF(X509) *own = NULL;
    STACK_OF(X509) *cas = NULL;
    struct kl_validity unused;
    char err[HOST_LEN];
    X509 *cert = load(cert_file, &own, err, sizeof err) == KL_OK ? sk_X509_value(own, 0) : NULL;
    const bool former =
        cert != NULL &&
        has_attribute(X509_get_issuer_name(cert), NID_commonName, KL_CA_COMMON_NAME) &&
        has_attribute(X509_get_issuer_name(cert), NID_organizationName, cluster) &&
        load(ca_file, &cas, err, sizeof err) == KL_OK && issuer(cas, 0, cert, &unused) == NULL;

    unload(own);
    unload(cas);
    return former;
}

enum kl_status kl_validity_read(const char *cert_file, const char *ca_file, struct kl_validity *out,
                                char *err, size_t err_len)
{
    STACK_OF(X509) *own = NULL;
    STACK_OF(X509) *cas = NULL;
    enum kl_status st = load(cert_file, &own, err, err_len);
    X509 *cert;

    st = st == KL_OK ? load(ca_file, &cas, err, err_len) : st;
    cert = st == KL_OK ? sk_X509_value(own, 0) : NULL;
    if (cert != NULL) {
        *out = validity_of(cert);
    }
    for (unsigned depth = 0; cert != NULL && X509_self_signed(cert, 0) != 1 && depth < DEPTH_MAX;
         depth++) {
        struct kl_validity v;
        X509 *ca = issuer(cas, 0, cert, &v);

        cert = ca != NULL ? ca : issuer(own, 1, cert, &v);
        if (cert != NULL) {
            out->from_ms = v.from_ms > out->from_ms ? v.from_ms : out->from_ms;
            out->until_ms = earlier_end(out->until_ms, v.until_ms);
        }
    }
    unload(own);
    unload(cas);
    return st;
}

uint64_t kl_certificates_ca_end_ms(const struct kl_certificates *c)
{
    return earlier_end(c->ca.until_ms, c->intermediates.until_ms);
}

uint64_t kl_certificates_end_ms(const struct kl_certificates *c)
{
    return earlier_end(c->own.until_ms, kl_certificates_ca_end_ms(c));
}

void kl_validity_date(uint64_t ms, char out[KL_DATE_LEN])
{
    time_t s = (time_t)(ms / 1000);
    struct tm t = {.tm_year = 0};

    (void)gmtime_r(&s, &t);
    (void)strftime(out, KL_DATE_LEN, "%Y-%m-%d %H:%M UTC", &t);
}

/* Returns KL_FORBIDDEN with a message if a certificate is expired or not yet valid. Returns KL_OK
 * otherwise, with a warning in `line` if it expires soon. */
static enum kl_status check(const struct kl_validity *v, const char *what, const char *file,
                            const char *cure, uint64_t now_ms, char *line, size_t line_len)
{
    char date[KL_DATE_LEN];

    if (now_ms >= v->until_ms) {
        kl_validity_date(v->until_ms, date);
        (void)snprintf(line, line_len, "%s %s has expired on %s; %s", what, file, date, cure);
        return KL_FORBIDDEN;
    }
    if (now_ms < v->from_ms) {
        kl_validity_date(v->from_ms, date);
        (void)snprintf(line, line_len, "%s %s is not valid before %s; check this machine's clock",
                       what, file, date);
        return KL_FORBIDDEN;
    }
    if (v->until_ms - now_ms <= KL_CERT_WARN_DAYS * KL_DAY_MS) {
        kl_validity_date(v->until_ms, date);
        (void)snprintf(line, line_len, "%s %s expires on %s, in %u days; %s", what, file, date,
                       (unsigned)((v->until_ms - now_ms) / KL_DAY_MS), cure);
    }
    return KL_OK;
}

enum kl_status kl_validity_check(const struct kl_validity *v, const char *cert_file,
                                 uint64_t now_ms, char *line, size_t line_len)
{
    line[0] = '\0';
    return check(v, "certificate file", cert_file,
                 "renew the certificate, or the CA in its chain that has this date, then send "
                 "SIGHUP to kluisd",
                 now_ms, line, line_len);
}

/* Appends a warning to `line` that no CA in ca_file signed the certificate. */
static void say_unsigned(const char *cert_file, const char *ca_file, char *line, size_t line_len)
{
    size_t n = strlen(line);

    (void)snprintf(line + n, line_len - n,
                   "%sno certificate in CA file %s has signed certificate file %s: other nodes "
                   "will refuse it",
                   n == 0 ? "" : "; ", ca_file, cert_file);
}

static void say_invalid(const char *cert_file, const char *why, char *line, size_t line_len)
{
    size_t n = strlen(line);

    (void)snprintf(line + n, line_len - n,
                   "%sthe chain in certificate file %s is invalid (%s), so clients and other nodes "
                   "will refuse it; use a chain that its CAs permit, that allows both TLS server "
                   "and client authentication, and whose root is in ca_file",
                   n == 0 ? "" : "; ", cert_file, why);
}

static void say_unnamed(const char *cert_file, char *line, size_t line_len)
{
    size_t n = strlen(line);

    (void)snprintf(line + n, line_len - n,
                   "%scertificate file %s does not name the host of this node's client_address, so "
                   "clients will refuse it; issue it again with that host in --hosts",
                   n == 0 ? "" : "; ", cert_file);
}

enum kl_status kl_certificates_check(const struct kl_certificates *c, const char *cert_file,
                                     const char *ca_file, uint64_t now_ms, char *line,
                                     size_t line_len)
{
    static const char renew_ca[] = "renew it with kluisd --make-ca DIR --renew, copy it to all "
                                   "nodes and clients, then send SIGHUP to kluisd";
    static const char renew[] =
        "renew it with kluisd --issue DIR --name NAME --renew, then send SIGHUP to kluisd";
    static const char renew_chain[] =
        "replace it with a newer certificate of that CA, then send SIGHUP to kluisd";
    const struct {
        const struct kl_validity *validity;
        const char *what, *file, *cure;
    } parts[] = {
        {&c->ca, "CA file", ca_file, renew_ca},
        {&c->intermediates, "an intermediate CA of certificate file", cert_file, renew_chain},
        {&c->own, "certificate file", cert_file, renew},
    };
    uint64_t warned_ms = UINT64_MAX;
    enum kl_status st = KL_OK;

    /* Report the first error, or else the certificate that expires first. */
    line[0] = '\0';
    for (size_t i = 0; st == KL_OK && i < sizeof parts / sizeof parts[0]; i++) {
        const struct kl_validity *v = parts[i].validity;
        char text[1024] = "";

        if (v->until_ms == 0 && v != &c->own) {
            continue;
        }
        st = check(v, parts[i].what, parts[i].file, parts[i].cure, now_ms, text, sizeof text);
        if (st != KL_OK || (text[0] != '\0' && v->until_ms <= warned_ms)) {
            (void)snprintf(line, line_len, "%s", text);
            warned_ms = v->until_ms;
        }
    }
    if (st == KL_OK && c->ca.until_ms == 0) {
        say_unsigned(cert_file, ca_file, line, line_len);
    }
    if (st == KL_OK && c->chain_error != NULL) {
        say_invalid(cert_file, c->chain_error, line, line_len);
    }
    if (st == KL_OK && !c->named) {
        say_unnamed(cert_file, line, line_len);
    }
    return st;
}

enum kl_status kl_certificates_compare(const struct kl_certificates *old,
                                       const struct kl_certificates *now, const char *cert_file,
                                       const char *ca_file, char *line, size_t line_len)
{
    line[0] = '\0';
    if (old->ca.until_ms != 0 && now->ca.until_ms == 0) {
        say_unsigned(cert_file, ca_file, line, line_len);
        return KL_FORBIDDEN;
    }
    if (old->ca.until_ms != 0 && old->chain_error == NULL && now->chain_error != NULL) {
        say_invalid(cert_file, now->chain_error, line, line_len);
        return KL_FORBIDDEN;
    }
    if (old->named && !now->named) {
        say_unnamed(cert_file, line, line_len);
        return KL_FORBIDDEN;
    }
    return KL_OK;
}
