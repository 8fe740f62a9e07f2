/*
 * The built-in certificate authority. It has no intermediates, and its node certificates identify
 * the cluster and node by a URI. Files are written under a temporary name and renamed, so that a
 * node that reloads never reads a partial file.
 */
#include "server/crypto/x509/ca.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/text.h"
#include "server/crypto/files.h"
#include "server/crypto/x509/impl.h"

#include <errno.h>
#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    PATH_LEN_MAX = 4096,
    NAME_LEN_MAX = 64,  /* The longest common name that X.520 allows. */
    HOSTS_MAX = 32,     /* Maximum number of host names and addresses in a certificate. */
    HOST_LEN_MAX = 253, /* The longest host name (RFC 1035). */
    SERIAL_LEN = 16,    /* RFC 5280 4.1.2.2: at most 20 octets, positive */
    DAYS_MAX = 36500,
    BACKDATE_S = 3600, /* Certificates are backdated, because the nodes' clocks may differ. */
    DAY_S = 86400,
    SAN_LEN_MAX = 2 * KL_LOCATION_MAX + 64,
    DATE_LEN = 16,
};

/* The caller's buffer for an error message. */
struct complaint {
    char *err;
    size_t err_len;
};

static enum kl_status complain(const struct complaint *c, enum kl_status st, const char *what,
                               const char *why)
{
    (void)snprintf(c->err, c->err_len, "%s: %s", what, why);
    return st;
}

/* ---- files ---- */

struct paths {
    char cert[PATH_LEN_MAX];
    char key[PATH_LEN_MAX];
};

static enum kl_status paths_of(const char *dir, const char *name, const struct complaint *c,
                               struct paths *out)
{
    int a = snprintf(out->cert, sizeof out->cert, "%s/%s.crt", dir, name);
    int b = snprintf(out->key, sizeof out->key, "%s/%s.key", dir, name);

    if (a < 0 || b < 0 || (size_t)a >= sizeof out->cert || (size_t)b >= sizeof out->key) {
        return complain(c, KL_TOO_LARGE, "directory", "the path is too long");
    }
    return KL_OK;
}

/* Copies all certificates of a PEM file except the first to `out`. */
static bool copy_others(const char *path, BIO *out)
{
    BIO *f = kl_pem_take(kl_os_open_bio(path));
    bool first = true;
    bool ok = f != NULL;
    X509 *cert;

    while (ok && (cert = PEM_read_bio_X509(f, NULL, NULL, NULL)) != NULL) {
        ok = first || PEM_write_bio_X509(out, cert) == 1;
        first = false;
        X509_free(cert);
    }
    BIO_free(f);
    ERR_clear_error(); /* Reaching the end of the file leaves an entry in OpenSSL's error queue. */
    return ok;
}

/* Writes either cert or key to a PEM file. A key file has mode 0600 from its creation. If `others`
 * is not NULL, that file's certificates after its first are appended. */
static enum kl_status save(const char *path, X509 *cert, EVP_PKEY *key, const char *others,
                           bool replace, const struct complaint *c)
{
    BIO *text = BIO_new(BIO_s_mem()); /* A memory BIO wipes its contents when it is freed. */
    char *p = NULL;
    enum kl_status st;
    long n;

    if (text == NULL ||
        (cert != NULL ? PEM_write_bio_X509(text, cert)
                      : PEM_write_bio_PKCS8PrivateKey(text, key, NULL, NULL, 0, NULL, NULL)) != 1 ||
        (others != NULL && !copy_others(others, text))) {
        BIO_free(text);
        return complain(c, KL_CRYPTO, path, "cannot encode the contents as PEM");
    }
    n = BIO_get_mem_data(text, &p);
    st = kl_file_write(path, kl_bytes_of(p, (size_t)n), cert != NULL ? 0644 : 0600, replace, c->err,
                       c->err_len);
    BIO_free(text);
    return st;
}

static enum kl_status load_cert(const char *path, const struct complaint *c, X509 **cert)
{
    BIO *f = kl_pem_take(kl_os_open_bio(path));

    if (f == NULL) {
        return complain(c, KL_IO, path, strerrordesc_np(errno));
    }
    *cert = PEM_read_bio_X509(f, NULL, NULL, NULL);
    BIO_free(f);
    return *cert != NULL ? KL_OK
                         : complain(c, KL_CRYPTO, path, "the file holds no PEM certificate");
}

static enum kl_status load_ca(const struct paths *paths, const struct complaint *c, X509 **cert,
                              EVP_PKEY **key)
{
    enum kl_status st = load_cert(paths->cert, c, cert);
    BIO *f;

    if (st != KL_OK) {
        return st;
    }
    f = kl_pem_take(kl_os_open_bio(paths->key));
    if (f == NULL) {
        return complain(c, KL_IO, paths->key, strerrordesc_np(errno));
    }
    *key = PEM_read_bio_PrivateKey(f, NULL, NULL, NULL);
    BIO_free(f);
    if (*key == NULL || X509_check_private_key(*cert, *key) != 1) {
        return complain(c, KL_CRYPTO, paths->key,
                        "the file does not hold the private key of the CA certificate");
    }
    return KL_OK;
}

/* ---- certificates ---- */

static bool set_serial(X509 *cert)
{
    uint8_t bytes[SERIAL_LEN];
    BIGNUM *number = NULL;
    bool ok;

    if (RAND_bytes(bytes, sizeof bytes) != 1) {
        return false;
    }
    /* Makes the serial number positive and of full length. */
    bytes[0] = (uint8_t)((bytes[0] & 0x7fu) | 0x40u);
    number = BN_bin2bn(bytes, sizeof bytes, NULL);
    ok = number != NULL && BN_to_ASN1_INTEGER(number, X509_get_serialNumber(cert)) != NULL;
    BN_free(number);
    return ok;
}

/* Sets the validity period. With a negative number of days, the certificate is already expired and
 * was valid for one day. */
static bool set_validity(X509 *cert, int days)
{
    int first_day = days < 0 ? days - 1 : 0;

    return X509_time_adj_ex(X509_getm_notBefore(cert), first_day, days < 0 ? 0 : -BACKDATE_S,
                            NULL) != NULL &&
           X509_time_adj_ex(X509_getm_notAfter(cert), days, 0, NULL) != NULL;
}

static bool set_name(X509_NAME *name, const char *organisation, const char *common)
{
    return X509_NAME_add_entry_by_txt(name, "O", MBSTRING_ASC, (const unsigned char *)organisation,
                                      -1, -1, 0) == 1 &&
           X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC, (const unsigned char *)common, -1,
                                      -1, 0) == 1;
}

static bool add_extension(X509 *cert, X509V3_CTX *ctx, int nid, const char *value)
{
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, ctx, nid, value);
    bool ok = extension != NULL && X509_add_ext(cert, extension, -1) == 1;

    X509_EXTENSION_free(extension);
    return ok;
}

/* Creates an unsigned certificate with the fields common to CA and leaf. If issuer is NULL, it is
 * self-issued. */
static X509 *new_cert(EVP_PKEY *key, X509 *issuer, const char *cluster, const char *common,
                      int days)
{
    X509 *cert = X509_new();

    if (cert == NULL || X509_set_version(cert, X509_VERSION_3) != 1 || !set_serial(cert) ||
        !set_validity(cert, days) || X509_set_pubkey(cert, key) != 1 ||
        !set_name(X509_get_subject_name(cert), cluster, common) ||
        X509_set_issuer_name(cert, X509_get_subject_name(issuer == NULL ? cert : issuer)) != 1) {
        X509_free(cert);
        return NULL;
    }
    return cert;
}

static X509 *make_ca(EVP_PKEY *key, const char *cluster, int days)
{
    X509 *cert = new_cert(key, NULL, cluster, KL_CA_COMMON_NAME, days);
    X509V3_CTX ctx;

    if (cert == NULL) {
        return NULL;
    }
    X509V3_set_ctx(&ctx, cert, cert, NULL, NULL, 0);
    if (!add_extension(cert, &ctx, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") ||
        !add_extension(cert, &ctx, NID_key_usage, "critical,keyCertSign,cRLSign") ||
        !add_extension(cert, &ctx, NID_subject_key_identifier, "hash") ||
        !add_extension(cert, &ctx, NID_authority_key_identifier, "keyid:always") ||
        X509_sign(cert, key, EVP_sha256()) <= 0) {
        X509_free(cert);
        return NULL;
    }
    return cert;
}

static bool add_general_name(GENERAL_NAMES *names, int type, const void *p, size_t len)
{
    ASN1_STRING *value =
        type == GEN_IPADD ? ASN1_OCTET_STRING_new() : (ASN1_STRING *)ASN1_IA5STRING_new();

    if (value != NULL && ASN1_STRING_set(value, p, (int)len) != 1) {
        ASN1_STRING_free(value);
        return false;
    }
    return kl_general_name_add(names, type, value);
}

static bool is_host_name(const char *host)
{
    size_t n = strlen(host);

    return n <= HOST_LEN_MAX && strspn(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                             "0123456789.-*") == n;
}

/* Adds one host, an IP address or a DNS name, to the alternative names. */
static bool add_host(GENERAL_NAMES *names, const char *host)
{
    ASN1_OCTET_STRING *address = a2i_IPADDRESS(host); /* IPv4 or IPv6 */

    if (address != NULL) {
        bool ok = add_general_name(names, GEN_IPADD, ASN1_STRING_get0_data(address),
                                   (size_t)ASN1_STRING_length(address));

        ASN1_OCTET_STRING_free(address);
        return ok;
    }
    return is_host_name(host) && add_general_name(names, GEN_DNS, host, strlen(host));
}

static enum kl_status add_hosts(GENERAL_NAMES *names, const char *hosts, const struct complaint *c)
{
    size_t count = 0;

    while (*hosts != '\0') {
        char host[HOST_LEN_MAX + 1] = {0};
        size_t n = strcspn(hosts, ",");

        if (n == 0 || n >= sizeof host || ++count > HOSTS_MAX) {
            return complain(c, KL_INVALID_ARGUMENT, "hosts",
                            "give 1 to 32 host names or IP addresses, separated by commas");
        }
        memcpy(host, hosts, n);
        if (!add_host(names, host)) {
            return complain(c, KL_INVALID_ARGUMENT, host,
                            "is neither a host name nor an IP address");
        }
        hosts += n + (hosts[n] == ',' ? 1 : 0);
    }
    return KL_OK;
}

struct leaf {
    const char *name;
    const char *cluster;
    uint64_t node_id;
    const char *hosts;
    X509 *old; /* If not NULL, the names are copied from this certificate instead. */
    int days;
};

static enum kl_status add_names(X509 *cert, const struct leaf *leaf, const struct complaint *c)
{
    GENERAL_NAMES *names = leaf->old != NULL
                               ? X509_get_ext_d2i(leaf->old, NID_subject_alt_name, NULL, NULL)
                               : GENERAL_NAMES_new();
    char uri[SAN_LEN_MAX];
    enum kl_status st = KL_OK;

    if (leaf->old == NULL) {
        (void)snprintf(uri, sizeof uri, "kluis:node:%s:%" PRIu64, leaf->cluster, leaf->node_id);
        if (names == NULL ||
            (leaf->node_id != 0 && !add_general_name(names, GEN_URI, uri, strlen(uri)))) {
            st = complain(c, KL_NO_MEMORY, "certificate", "out of memory");
            goto out;
        }
        st = add_hosts(names, leaf->hosts, c);
    }
    if (st != KL_OK) {
        goto out;
    }
    if (names == NULL || sk_GENERAL_NAME_num(names) == 0) {
        st = complain(c, KL_INVALID_ARGUMENT, "hosts",
                      "a server certificate needs at least one host name or IP address");
    } else if (X509_add1_ext_i2d(cert, NID_subject_alt_name, names, 0, X509V3_ADD_DEFAULT) != 1) {
        st = complain(c, KL_CRYPTO, "certificate",
                      "the subject alternative names could not be added");
    }
out:
    GENERAL_NAMES_free(names);
    return st;
}

/* Returns true if the certificate needs client authentication. Nodes do, because they connect to
 * each other. */
static bool is_client(const struct leaf *leaf)
{
    return leaf->old == NULL ? leaf->node_id != 0
                             : (X509_get_extended_key_usage(leaf->old) & XKU_SSL_CLIENT) != 0;
}

static enum kl_status make_leaf(const struct leaf *leaf, EVP_PKEY *key, X509 *ca, EVP_PKEY *ca_key,
                                const struct complaint *c, X509 **out)
{
    X509 *cert = new_cert(key, ca, leaf->cluster, leaf->name, leaf->days);
    const char *usage = is_client(leaf) ? "serverAuth,clientAuth" : "serverAuth";
    enum kl_status st;
    X509V3_CTX ctx;

    if (cert == NULL ||
        (leaf->old != NULL && X509_set_subject_name(cert, X509_get_subject_name(leaf->old)) != 1) ||
        (ASN1_TIME_compare(X509_get0_notAfter(ca), X509_get0_notAfter(cert)) < 0 &&
         X509_set1_notAfter(cert, X509_get0_notAfter(ca)) != 1)) {
        st = complain(c, KL_CRYPTO, leaf->name, "the certificate could not be created");
        goto out;
    }
    st = add_names(cert, leaf, c);
    if (st != KL_OK) {
        goto out;
    }
    X509V3_set_ctx(&ctx, ca, cert, NULL, NULL, 0);
    if (!add_extension(cert, &ctx, NID_basic_constraints, "critical,CA:FALSE") ||
        !add_extension(cert, &ctx, NID_key_usage, "critical,digitalSignature") ||
        !add_extension(cert, &ctx, NID_ext_key_usage, usage) ||
        !add_extension(cert, &ctx, NID_subject_key_identifier, "hash") ||
        !add_extension(cert, &ctx, NID_authority_key_identifier, "keyid:always") ||
        X509_sign(cert, ca_key, EVP_sha256()) <= 0) {
        st = complain(c, KL_CRYPTO, leaf->name, "the certificate could not be signed");
        goto out;
    }
    *out = cert;
    cert = NULL;
out:
    X509_free(cert);
    return st;
}

/* ---- public functions ---- */

static enum kl_status check_common(const char *cluster, int days, const struct complaint *c)
{
    const char *limit = NULL;

    if (kl_location_check(cluster, &limit) != KL_OK) {
        return complain(c, KL_INVALID_ARGUMENT, "cluster", limit);
    }
    if (days == 0 || days > DAYS_MAX || days < -DAYS_MAX) {
        return complain(c, KL_INVALID_ARGUMENT, "days", "the validity must be 1 to 36500 days");
    }
    return KL_OK;
}

/* Validates a certificate's name, which is used as a file name and as the common name. */
static enum kl_status check_name(const char *name, const struct complaint *c)
{
    size_t n = strlen(name);

    if (n == 0 || n > NAME_LEN_MAX || name[0] == '.' || strcmp(name, "ca") == 0 ||
        strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-") != n) {
        return complain(c, KL_INVALID_ARGUMENT, "name",
                        "the name must have 1 to 64 letters, digits or the characters . _ -, must "
                        "not start with a dot, and must not be \"ca\"");
    }
    return KL_OK;
}

enum kl_status kl_ca_create(const char *dir, const char *cluster, unsigned days, char *err,
                            size_t err_len)
{
    const struct complaint c = {err, err_len};
    EVP_PKEY *key = NULL;
    X509 *cert = NULL;
    struct paths paths = {.cert = ""};
    enum kl_status st;

    st = check_common(cluster, days > DAYS_MAX ? 0 : (int)days, &c);
    if (st == KL_OK) {
        st = paths_of(dir, "ca", &c, &paths);
    }
    if (st != KL_OK) {
        return st;
    }
    if (access(paths.cert, F_OK) == 0) {
        return complain(&c, KL_ALREADY_EXISTS, paths.cert,
                        "File exists; it is not overwritten, because all issued certificates "
                        "depend on this CA");
    }
    if (mkdir(dir, 0700) != 0 && errno != EEXIST) {
        return complain(&c, KL_IO, dir, strerrordesc_np(errno));
    }
    key = EVP_EC_gen("P-256");
    cert = key == NULL ? NULL : make_ca(key, cluster, (int)days);
    if (cert == NULL) {
        st = complain(&c, KL_CRYPTO, paths.cert, "the CA certificate could not be created");
        goto out;
    }
    st = save(paths.key, NULL, key, NULL, false,
              &c); /* Write the key first, because a certificate without its key is useless. */
    if (st == KL_OK) {
        st = save(paths.cert, cert, NULL, NULL, false, &c);
    }
out:
    X509_free(cert);
    EVP_PKEY_free(key); /* This also wipes the key. */
    return st;
}

/* Formats a date like "2027-03-20". */
static void date_of(const ASN1_TIME *time, char out[DATE_LEN])
{
    struct tm t = {.tm_year = 0};

    (void)ASN1_TIME_to_tm(time, &t);
    (void)strftime(out, DATE_LEN, "%Y-%m-%d", &t);
}

static enum kl_status check_ca(const char *path, const X509 *ca, const struct complaint *c)
{
    char why[128];
    char date[DATE_LEN];

    if (X509_cmp_current_time(X509_get0_notAfter(ca)) > 0) {
        return KL_OK;
    }
    date_of(X509_get0_notAfter(ca), date);
    (void)snprintf(
        why, sizeof why,
        "the CA has expired on %s and cannot sign; renew it with kluisd --make-ca DIR --renew",
        date);
    return complain(c, KL_CRYPTO, path, why);
}

/* The backup of a file that is being replaced. */
struct kept {
    enum kl_status had; /* KL_NOT_FOUND if there was no file to back up. */
    char name[PATH_LEN_MAX];
};

static bool keep(const char *path, struct kept *kept)
{
    kept->had = kl_file_keep(path, kept->name, sizeof kept->name);
    return kept->had == KL_OK || kept->had == KL_NOT_FOUND;
}

static void undo(const struct kept *kept, const char *path)
{
    if (kept->had == KL_OK) {
        kl_file_put_back(kept->name, path);
    } else if (kept->had == KL_NOT_FOUND) {
        (void)unlink(path);
    }
}

/* Replaces a certificate and its key, keeps the old files as backups, and writes the old key's new
 * path to `note`. The key is written first. On failure both old files are restored, because a node
 * cannot start with a mismatched pair. */
static enum kl_status replace_pair(const struct paths *paths, X509 *cert, EVP_PKEY *key,
                                   const struct complaint *c, char note[PATH_LEN_MAX])
{
    struct kept old_key;
    struct kept old_cert;
    enum kl_status st;

    old_cert.had = KL_IO;
    if (!keep(paths->key, &old_key) || !keep(paths->cert, &old_cert)) {
        st = complain(c, KL_IO, paths->cert, "cannot keep a backup of the old certificate and key");
    } else {
        st = save(paths->key, NULL, key, NULL, true, c);
        if (st == KL_OK) {
            st = save(paths->cert, cert, NULL, NULL, true, c);
        }
    }
    if (st != KL_OK) {
        undo(&old_key, paths->key);
        undo(&old_cert, paths->cert);
    } else if (old_key.had == KL_OK) {
        (void)snprintf(note, PATH_LEN_MAX, "%s", old_key.name);
    }
    return st;
}

/* Returns true if the CA's organization name is the cluster's name, or if it has none. */
static bool ca_is_of(const X509 *ca, const char *cluster)
{
    char name[KL_LOCATION_MAX + 2] = "";
    int n = X509_NAME_get_text_by_NID(X509_get_subject_name(ca), NID_organizationName, name,
                                      sizeof name);

    return n < 0 || strcmp(name, cluster) == 0;
}

/* Writes notices about the new certificate to the message buffer: a cluster name mismatch, the old
 * key's path, and a shortened validity. */
static void write_notices(const struct paths *paths, const struct leaf *leaf, const X509 *cert,
                          const X509 *ca, const char *kept, const struct complaint *c)
{
    char date[DATE_LEN];
    int left = 0;
    int seconds = 0;
    size_t n = 0;

    c->err[0] = '\0';
    if (leaf->old == NULL && !ca_is_of(ca, leaf->cluster)) {
        n = (size_t)snprintf(c->err, c->err_len,
                             "this CA was not made for the cluster \"%s\"; check the cluster name",
                             leaf->cluster);
    }
    if (kept[0] != '\0' && n < c->err_len) {
        n += (size_t)snprintf(c->err + n, c->err_len - n, "%sthe old key is now %s",
                              n == 0 ? "" : "; ", kept);
    }
    if (leaf->days > 0 && n < c->err_len &&
        ASN1_TIME_diff(&left, &seconds, NULL, X509_get0_notAfter(cert)) == 1 &&
        left + 1 < leaf->days) {
        date_of(X509_get0_notAfter(ca), date);
        (void)snprintf(c->err + n, c->err_len - n,
                       "%s%s expires on %s together with its CA; extend the CA with kluisd "
                       "--make-ca DIR --renew",
                       n == 0 ? "" : "; ", paths->cert, date);
    }
}

/* Issues a certificate with a new key. With `renew`, loads the existing certificate into leaf->old
 * to reuse its names. */
static enum kl_status issue(const char *dir, struct leaf *leaf, bool renew,
                            const struct complaint *c)
{
    struct paths ca_paths = {.cert = ""};
    struct paths paths = {.cert = ""};
    char kept[PATH_LEN_MAX] = "";
    EVP_PKEY *ca_key = NULL;
    EVP_PKEY *key = NULL;
    X509 *cert = NULL;
    X509 *ca = NULL;
    enum kl_status st = paths_of(dir, "ca", c, &ca_paths);

    if (st == KL_OK) {
        st = load_ca(&ca_paths, c, &ca, &ca_key);
    }
    if (st == KL_OK) {
        st = check_ca(ca_paths.cert, ca, c);
    }
    if (st == KL_OK) {
        st = paths_of(dir, leaf->name, c, &paths);
    }
    if (st == KL_OK && renew && access(paths.cert, F_OK) != 0) {
        st = complain(c, KL_IO, paths.cert,
                      "the certificate does not exist, so there are no names to keep; issue it "
                      "without --renew");
    }
    if (st == KL_OK && renew) {
        st = load_cert(paths.cert, c, &leaf->old);
    }
    if (st != KL_OK) {
        goto out;
    }
    key = EVP_EC_gen("P-256");
    if (key == NULL) {
        st = complain(c, KL_CRYPTO, leaf->name, "the key could not be generated");
        goto out;
    }
    st = make_leaf(leaf, key, ca, ca_key, c, &cert);
    if (st == KL_OK) {
        st = replace_pair(&paths, cert, key, c, kept);
    }
    if (st == KL_OK) {
        write_notices(&paths, leaf, cert, ca, kept, c);
    }
out:
    X509_free(cert);
    X509_free(ca);
    X509_free(leaf->old);
    EVP_PKEY_free(key);
    EVP_PKEY_free(ca_key);
    return st;
}

enum kl_status kl_ca_issue(const char *dir, const char *name, const char *cluster, uint64_t node_id,
                           const char *hosts, int days, char *err, size_t err_len)
{
    const struct complaint c = {err, err_len};
    struct leaf leaf = {
        .name = name, .cluster = cluster, .node_id = node_id, .hosts = hosts, .days = days};
    enum kl_status st = check_common(cluster, days, &c);

    if (st == KL_OK) {
        st = check_name(name, &c);
    }
    if (st == KL_OK && node_id > KL_NODE_ID_MAX) {
        st = complain(&c, KL_INVALID_ARGUMENT, "node id", "the id must be 0 to 65535");
    }
    return st == KL_OK ? issue(dir, &leaf, false, &c) : st;
}

bool kl_ca_was_made_for(const char *dir, const char *cluster)
{
    char ignored[1];
    const struct complaint c = {ignored, sizeof ignored};
    X509_NAME *name = X509_NAME_new();
    struct paths paths = {.cert = ""};
    X509 *ca = NULL;
    const bool is = name != NULL && set_name(name, cluster, KL_CA_COMMON_NAME) &&
                    paths_of(dir, "ca", &c, &paths) == KL_OK &&
                    load_cert(paths.cert, &c, &ca) == KL_OK &&
                    X509_NAME_cmp(X509_get_subject_name(ca), name) == 0;

    X509_free(ca);
    X509_NAME_free(name);
    ERR_clear_error();
    return is;
}

enum kl_status kl_ca_renew_leaf(const char *dir, const char *name, int days, char *err,
                                size_t err_len)
{
    const struct complaint c = {err, err_len};
    /* The cluster name is a placeholder: the subject is copied from the old certificate. */
    struct leaf leaf = {.name = name, .cluster = "kluis", .days = days};
    enum kl_status st = check_common(leaf.cluster, days, &c);

    if (st == KL_OK) {
        st = check_name(name, &c);
    }
    return st == KL_OK ? issue(dir, &leaf, true, &c) : st;
}

enum kl_status kl_ca_renew(const char *dir, unsigned days, char *err, size_t err_len)
{
    const struct complaint c = {err, err_len};
    struct paths paths = {.cert = ""};
    char kept[PATH_LEN_MAX];
    EVP_PKEY *key = NULL;
    X509 *old = NULL;
    X509 *cert = NULL;
    enum kl_status st = check_common("kluis", days > DAYS_MAX ? 0 : (int)days, &c);

    if (st == KL_OK) {
        st = paths_of(dir, "ca", &c, &paths);
    }
    if (st == KL_OK) {
        st = load_ca(&paths, &c, &old, &key);
    }
    if (st != KL_OK) {
        goto out;
    }
    cert = X509_dup(old);
    if (cert == NULL || !set_serial(cert) || !set_validity(cert, (int)days) ||
        X509_sign(cert, key, EVP_sha256()) <= 0) {
        st = complain(&c, KL_CRYPTO, paths.cert, "the CA certificate could not be renewed");
        goto out;
    }
    st = kl_file_keep(paths.cert, kept, sizeof kept);
    if (st != KL_OK) {
        st = complain(&c, st, paths.cert, "cannot keep a backup of the old CA certificate");
        goto out;
    }
    /* Keep the file's other certificates: it holds two CAs while one replaces the other. */
    st = save(paths.cert, cert, NULL, kept, true, &c);
    if (st != KL_OK) {
        kl_file_put_back(kept, paths.cert);
    }
out:
    X509_free(cert);
    X509_free(old);
    EVP_PKEY_free(key);
    return st;
}
