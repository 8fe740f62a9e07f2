/* Reads the node's TLS certificate files and checks their dates, issuer and host name. */
#include "server/crypto/x509/validity.h"

#include "common/limits.h"
#include "server/crypto/x509/ca.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

enum {
    DEPTH_MAX = 4,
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
    FILE *f = fopen(path, "re");
    X509 *cert;

    if (f == NULL) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    *certs = sk_X509_new_null();
    do {
        cert = PEM_read_X509_AUX(f, NULL, NULL, NULL);
    } while (cert != NULL && sk_X509_push(*certs, cert) > 0);
    (void)fclose(f);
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

/* Returns the issuer of cert that expires last, or NULL if none of the certificates from the index
 * `first` onwards signed it. */
static X509 *issuer(const STACK_OF(X509) * certs, int first, X509 *cert)
{
    X509 *found = NULL;

    for (int i = first; i < sk_X509_num(certs); i++) {
        X509 *ca = sk_X509_value(certs, i);

        if (X509_check_issued(ca, cert) == X509_V_OK &&
            X509_verify(cert, X509_get0_pubkey(ca)) == 1 &&
            (found == NULL || validity_of(ca).until_ms > validity_of(found).until_ms)) {
            found = ca;
        }
    }
    ERR_clear_error();
    return found;
}

/* Returns why OpenSSL rejects the chain in `own`, apart from its dates, or NULL if it does not. */
static const char *chain_error(STACK_OF(X509) * own, STACK_OF(X509) * cas)
{
    X509_STORE_CTX *ctx = X509_STORE_CTX_new();
    int error = X509_V_ERR_OUT_OF_MEM;

    if (ctx != NULL && X509_STORE_CTX_init(ctx, NULL, sk_X509_value(own, 0), own) == 1) {
        X509_STORE_CTX_set0_trusted_stack(ctx, cas);
        X509_STORE_CTX_set_flags(ctx, X509_V_FLAG_NO_CHECK_TIME | X509_V_FLAG_PARTIAL_CHAIN);
        error = X509_verify_cert(ctx) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(ctx);
    }
    X509_STORE_CTX_free(ctx);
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
    uint64_t until_ms = UINT64_MAX; /* The earliest expiry among the intermediate certificates. */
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
    for (unsigned depth = 0; cert != NULL && depth < DEPTH_MAX; depth++) {
        X509 *ca = issuer(cas, 0, cert);

        if (ca != NULL) {
            c.chain_error = chain_error(own, cas);
            c.ca = validity_of(ca);
            c.intermediate_ends_first = until_ms < c.ca.until_ms;
            c.ca.until_ms = c.intermediate_ends_first ? until_ms : c.ca.until_ms;
            break;
        }
        cert = issuer(own, 1, cert);
        if (cert != NULL && validity_of(cert).until_ms < until_ms) {
            until_ms = validity_of(cert).until_ms;
        }
    }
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
    char err[HOST_LEN];
    X509 *cert = load(cert_file, &own, err, sizeof err) == KL_OK ? sk_X509_value(own, 0) : NULL;
    const bool former =
        cert != NULL &&
        has_attribute(X509_get_issuer_name(cert), NID_commonName, KL_CA_COMMON_NAME) &&
        has_attribute(X509_get_issuer_name(cert), NID_organizationName, cluster) &&
        load(ca_file, &cas, err, sizeof err) == KL_OK && issuer(cas, 0, cert) == NULL;

    unload(own);
    unload(cas);
    return former;
}

enum kl_status kl_validity_read(const char *cert_file, struct kl_validity *out, char *err,
                                size_t err_len)
{
    STACK_OF(X509) *certs = NULL;
    enum kl_status st = load(cert_file, &certs, err, err_len);

    if (st == KL_OK) {
        *out = validity_of(sk_X509_value(certs, 0));
    }
    unload(certs);
    return st;
}

uint64_t kl_certificates_end_ms(const struct kl_certificates *c)
{
    return c->ca.until_ms != 0 && c->ca.until_ms < c->own.until_ms ? c->ca.until_ms
                                                                   : c->own.until_ms;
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
                 "replace it with a newer certificate, then send SIGHUP to kluisd", now_ms, line,
                 line_len);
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
                   "will refuse it; issue a certificate that the CA permits",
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
        "get a newer chain from the CA that issued it, then send SIGHUP to kluisd";
    enum kl_status st = KL_OK;

    line[0] = '\0';
    if (c->intermediate_ends_first && now_ms >= c->ca.from_ms) {
        st = check(&c->ca, "an intermediate CA in certificate file", cert_file, renew_chain, now_ms,
                   line, line_len);
    } else if (c->ca.until_ms != 0) {
        st = check(&c->ca, "CA file", ca_file, renew_ca, now_ms, line, line_len);
    }
    /* Report the certificate that expires first. A warning about a CA that outlasts the leaf can
     * wait. */
    if (st == KL_OK && (line[0] == '\0' || c->own.until_ms <= kl_certificates_end_ms(c) ||
                        now_ms < c->own.from_ms)) {
        char own[1024] = "";

        st = check(&c->own, "certificate file", cert_file, renew, now_ms, own, sizeof own);
        if (own[0] != '\0') {
            (void)snprintf(line, line_len, "%s", own);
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
