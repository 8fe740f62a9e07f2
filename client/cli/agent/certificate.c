/*
 * Produces the agent's files from the secret of a certificate, and keeps a certificate that is
 * expired or not yet valid from replacing one that works.
 */
#include "client/cli/agent/certificate.h"

#include "client/cli/agent/agent.h"
#include "client/cli/util/util.h"
#include "common/fips.h"
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "common/text.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/x509v3.h>
#include <string.h>

enum {
    INSTALLED_MAX = 1 << 18,
    /* The certificates above the direct issuer may be expired cross-signatures, which some clients
     * do not need. They cause a note, but do not keep a file from being replaced. */
    NEEDED_ISSUERS = 1,
};

/* ---------------------------------------------------------------- reading */

struct parts {
    struct kl_bytes pkcs12; /* the stored file, if it has that format */
    EVP_PKEY *key;          /* NULL if the key is not exportable */
    STACK_OF(X509) * chain; /* the certificate, followed by its issuers */
    bool forbidden;         /* The value is a PKCS#12 file that the FIPS provider cannot open. */
};

static void read_pem(struct kl_bytes text, struct parts *parts)
{
    char no_password[] = ""; /* This stops OpenSSL from prompting at the terminal. */
    BIO *in = kl_cli_must(BIO_new_mem_buf(text.ptr, (int)text.len));
    X509 *x;

    parts->key = PEM_read_bio_PrivateKey(in, NULL, NULL, no_password);
    (void)BIO_reset(in);
    while ((x = PEM_read_bio_X509(in, NULL, NULL, no_password)) != NULL) {
        (void)kl_cli_must(sk_X509_push(parts->chain, x) > 0 ? x : NULL);
    }
    BIO_free(in);
}

static void read_pkcs12(struct kl_bytes der, struct parts *parts)
{
    const unsigned char *at = der.ptr;
    PKCS12 *file = d2i_PKCS12(NULL, &at, (long)der.len);
    STACK_OF(X509) *others = NULL;
    X509 *x = NULL;

    /* Without a key, PKCS12_parse() returns the certificate itself among the others. */
    if (file != NULL && PKCS12_parse(file, "", &parts->key, &x, &others) == 1) {
        for (x = x == NULL ? sk_X509_shift(others) : x; x != NULL; x = sk_X509_shift(others)) {
            (void)kl_cli_must(sk_X509_push(parts->chain, x) > 0 ? x : NULL);
        }
    } else {
        parts->forbidden = file != NULL && kl_fips_only();
    }
    sk_X509_pop_free(others, X509_free);
    PKCS12_free(file);
}

/* Reads PEM, or PKCS#12 with or without base64. Free the result with parts_done(). */
static struct parts parts_of(struct kl_cli *cli, struct kl_bytes value)
{
    struct parts parts = {.chain = kl_cli_must(sk_X509_new_null())};
    struct kl_bytes der = value;

    (void)kl_cli_from_base64(cli, value, &der);
    read_pkcs12(der, &parts);
    if (sk_X509_num(parts.chain) != 0) {
        parts.pkcs12 = der;
    } else if (parts.key == NULL) {
        read_pem(value, &parts);
    }
    return parts;
}

static void parts_done(struct parts *parts)
{
    EVP_PKEY_free(parts->key);
    sk_X509_pop_free(parts->chain, X509_free);
    ERR_clear_error();
}

static bool has_issued(const struct parts *parts, int issuer, int subject)
{
    return issuer != subject &&
           X509_check_issued(sk_X509_value(parts->chain, issuer),
                             sk_X509_value(parts->chain, subject)) == X509_V_OK;
}

/* Returns true if the certificate belongs to the key or, without a key, has issued no other. */
static bool is_leaf(const struct parts *parts, int nth)
{
    if (parts->key != NULL) {
        return X509_check_private_key(sk_X509_value(parts->chain, nth), parts->key) == 1;
    }
    for (int i = 0; i < sk_X509_num(parts->chain); i++) {
        if (has_issued(parts, nth, i)) {
            return false;
        }
    }
    return true;
}

static void move(struct parts *parts, int from, int to)
{
    X509 *x = sk_X509_delete(parts->chain, from);

    (void)kl_cli_must(sk_X509_insert(parts->chain, x, to) > 0 ? x : NULL);
}

/* Puts the leaf first and each issuer after its subject, as TLS requires. A chain that begins with
 * its leaf keeps its order. Returns false if there is no leaf. */
static bool put_in_order(struct parts *parts)
{
    const int n = sk_X509_num(parts->chain);
    int leaf = 0;

    while (leaf < n && !is_leaf(parts, leaf)) {
        leaf++;
    }
    if (leaf == 0 || leaf == n) {
        return leaf != n;
    }
    move(parts, leaf, 0);
    for (int to = 1; to < n; to++) {
        int from = to;

        while (from < n && !has_issued(parts, from, to - 1)) {
            from++;
        }
        move(parts, from == n ? to : from, to);
    }
    return true;
}

/* ---------------------------------------------------------------- dates */

static bool is_current(const X509 *x)
{
    return X509_cmp_current_time(X509_get0_notBefore(x)) < 0 &&
           X509_cmp_current_time(X509_get0_notAfter(x)) > 0;
}

static const char *date_of(struct kl_cli *cli, const ASN1_TIME *when)
{
    char *text = kl_cli_alloc(cli, KL_DATETIME_LEN);
    struct tm date;
    int64_t seconds = 0;

    return ASN1_TIME_to_tm(when, &date) == 1 && kl_datetime_seconds(&date, &seconds) &&
                   seconds >= 0 && kl_datetime_format((uint64_t)seconds, text)
               ? text
               : "an unknown time";
}

/* Returns the position of a certificate's issuer, preferring a copy that is valid now. Returns 0 at
 * the end of the chain. */
static int issuer_of(const struct parts *parts, int subject)
{
    int found = 0;

    for (int i = 1; i < sk_X509_num(parts->chain); i++) {
        if (has_issued(parts, i, subject) &&
            (found == 0 || !is_current(sk_X509_value(parts->chain, found)))) {
            found = i;
        }
    }
    return X509_self_signed(sk_X509_value(parts->chain, subject), 0) == 1 ? 0 : found;
}

/* Returns a message if the leaf, or one of the first `issuers` certificates above it, is not valid
 * now; otherwise NULL. */
static const char *untimely(struct kl_cli *cli, const struct parts *parts, int issuers)
{
    static const char *const names[] = {"the certificate", "the certificate's issuer",
                                        "a higher CA in the certificate's chain"};
    int at = 0;

    for (int depth = 0; depth == 0 || (at != 0 && depth <= issuers); depth++) {
        const X509 *x = sk_X509_value(parts->chain, at);

        if (!is_current(x)) {
            return kl_cli_format(
                cli, "%s %s (it is valid from %s to %s)", names[depth < 2 ? depth : 2],
                X509_cmp_current_time(X509_get0_notBefore(x)) < 0 ? "has expired"
                                                                  : "is not valid yet",
                date_of(cli, X509_get0_notBefore(x)), date_of(cli, X509_get0_notAfter(x)));
        }
        at = issuer_of(parts, at);
    }
    return NULL;
}

/* Returns true if writing the file would replace a certificate that is valid, or a key whose
 * certificate is not among the group's files. */
static bool replaces_working(struct kl_cli *cli, const struct kl_agent_group *group,
                             const struct kl_agent_file *file)
{
    struct kl_agent_found found;
    struct parts parts;
    bool works;

    if (!kl_agent_read(cli, file->path, INSTALLED_MAX, &found) || found.content.len == 0 ||
        kl_bytes_eq(found.content, file->content)) {
        return false;
    }
    if (file->source == KL_AGENT_KEY) {
        return (kl_agent_sources_of(group, file) & ~(1U << KL_AGENT_KEY)) == 0;
    }
    parts = parts_of(cli, found.content);
    works = put_in_order(&parts) && untimely(cli, &parts, NEEDED_ISSUERS) == NULL;
    parts_done(&parts);
    return works;
}

int kl_agent_check_dates(struct kl_cli *cli, const struct kl_agent_group *group)
{
    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        if (file->untimely != NULL && replaces_working(cli, group, file)) {
            return kl_cli_complain(
                cli, KL_CLI_BAD_INPUT,
                "%s: %s: %s, so the file is not replaced; store a valid version, "
                "or check the clock of this machine",
                file->path, file->items.at->name, file->untimely);
        }
    }
    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        if (file->chain_untimely != NULL) {
            (void)kl_cli_complain(cli, KL_CLI_OK, "%s: %s: %s, so clients %s refuse it", file->path,
                                  file->items.at->name, file->chain_untimely,
                                  file->untimely != NULL ? "will" : "may");
        }
    }
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- writing */

static struct kl_bytes pem_of(struct kl_cli *cli, const struct parts *parts,
                              enum kl_agent_source source)
{
    BIO *out = kl_cli_must(BIO_new(BIO_s_secmem()));
    bool ok = source == KL_AGENT_CHAIN ||
              PEM_write_bio_PrivateKey(out, parts->key, NULL, NULL, 0, NULL, NULL) == 1;
    const char *copy;
    char *text = NULL;
    size_t n;

    for (int i = 0; source != KL_AGENT_KEY && i < sk_X509_num(parts->chain); i++) {
        ok = ok && PEM_write_bio_X509(out, sk_X509_value(parts->chain, i)) == 1;
    }
    n = (size_t)BIO_get_mem_data(out, &text);
    copy = kl_cli_copy_text(cli, kl_cli_must(ok ? text : NULL), n);
    BIO_free(out);
    return kl_bytes_of(copy, n);
}

static PKCS12_SAFEBAG *key_bag(EVP_PKEY *key, unsigned char *salt)
{
    PKCS8_PRIV_KEY_INFO *plain = kl_cli_must(EVP_PKEY2PKCS8(key));
    PKCS12_SAFEBAG *bag = kl_cli_must(kl_pkcs12_key_bag(plain, salt));

    PKCS8_PRIV_KEY_INFO_free(plain);
    return bag;
}

/* Returns a PKCS#12 file with an empty password. Its salts come from the certificate, because
 * random ones would change the file and cause a reload at every refresh. They protect nothing, and
 * neither does the MAC, which the FIPS provider cannot compute. */
static struct kl_bytes pkcs12_of(struct kl_cli *cli, const struct parts *parts)
{
    STACK_OF(PKCS12_SAFEBAG) *bags = kl_cli_must(sk_PKCS12_SAFEBAG_new_null());
    STACK_OF(PKCS7) *safes = NULL;
    unsigned char id[EVP_MAX_MD_SIZE] = {0}, *der, *end;
    bool ok = X509_digest(sk_X509_value(parts->chain, 0), EVP_sha256(), id, NULL) == 1 &&
              sk_PKCS12_SAFEBAG_push(bags, key_bag(parts->key, id)) > 0;
    PKCS12 *file;
    int n;

    for (int i = 0; ok && i < sk_X509_num(parts->chain); i++) {
        ok = PKCS12_add_cert(&bags, sk_X509_value(parts->chain, i)) != NULL;
    }
    for (int i = 0; ok && i < 2; i++) { /* The same id pairs the key with the leaf. */
        ok = PKCS12_add_localkeyid(sk_PKCS12_SAFEBAG_value(bags, i), id, KL_PKCS12_SALT_LEN) == 1;
    }
    ok = ok && PKCS12_add_safe(&safes, bags, -1, 0, NULL) == 1;
    file = kl_cli_must(ok ? PKCS12_add_safes(safes, 0) : NULL);
    ok = kl_fips_only() ||
         PKCS12_set_mac(file, "", 0, id, KL_PKCS12_SALT_LEN, KL_PKCS12_ROUNDS, EVP_sha256()) == 1;
    n = i2d_PKCS12(file, NULL);
    der = end = kl_cli_must(ok && n > 0 ? kl_cli_alloc(cli, (size_t)n) : NULL);
    (void)i2d_PKCS12(file, &end);
    PKCS12_free(file);
    sk_PKCS7_pop_free(safes, PKCS7_free);
    sk_PKCS12_SAFEBAG_pop_free(bags, PKCS12_SAFEBAG_free);
    return kl_bytes_of(der, (size_t)n);
}

const char *kl_agent_certificate_render(struct kl_cli *cli, struct kl_agent_file *file,
                                        bool managed)
{
    struct parts parts = parts_of(cli, file->items.at->value);
    /* A plain secret without a key may be a list of trusted CAs, which has no leaf. */
    const bool has_leaf = parts.key != NULL || managed;
    const char *wrong = NULL;

    if (parts.forbidden) {
        wrong = "this machine's FIPS policy forbids the algorithms of the secret's PKCS#12 file; "
                "give the nodes the same policy, or create a version with the content type "
                "application/x-pem-file";
    } else if (sk_X509_num(parts.chain) == 0) {
        wrong = "the secret holds no certificate in PEM or PKCS#12 format; check the name, and "
                "that the certificate has been issued";
    } else if (file->source != KL_AGENT_CHAIN && parts.key == NULL) {
        wrong = "the certificate's key is not exportable; create a version whose policy has "
                "\"exportable\": true, or write only the \"chain\"";
    } else if (has_leaf && !put_in_order(&parts) && parts.key != NULL) {
        wrong =
            kl_fips_only()
                ? "the key belongs to none of the certificates in the secret, or this machine's "
                  "FIPS policy forbids its curve"
                : "the key belongs to none of the certificates in the secret; store the key "
                  "together with its certificate";
    } else {
        file->content = file->source != KL_AGENT_PFX ? pem_of(cli, &parts, file->source)
                        : parts.pkcs12.len == 0
                            ? pkcs12_of(cli, &parts)
                            : kl_bytes_of(kl_cli_copy_text(cli, (const char *)parts.pkcs12.ptr,
                                                           parts.pkcs12.len),
                                          parts.pkcs12.len);
        file->untimely = has_leaf ? untimely(cli, &parts, NEEDED_ISSUERS) : NULL;
        file->chain_untimely = has_leaf ? untimely(cli, &parts, KL_CHAIN_MAX) : NULL;
    }
    parts_done(&parts);
    return wrong;
}

/* ---- for other commands; see certificate.h ---- */

static uint64_t seconds_of(const ASN1_TIME *at)
{
    struct tm t;

    return at != NULL && ASN1_TIME_to_tm(at, &t) == 1 ? (uint64_t)timegm(&t) : 0;
}

bool kl_cli_is_ca(struct kl_bytes der)
{
    X509 *x = der.len == 0 ? NULL : d2i_X509(NULL, &der.ptr, (long)der.len);
    const bool ca = x != NULL && (X509_get_extension_flags(x) & EXFLAG_CA) != 0;

    X509_free(x);
    ERR_clear_error();
    return ca;
}

bool kl_cli_is_self_issued(struct kl_bytes der)
{
    X509 *x = der.len == 0 ? NULL : d2i_X509(NULL, &der.ptr, (long)der.len);
    const bool self = x != NULL && (X509_get_extension_flags(x) & EXFLAG_SI) != 0;

    X509_free(x);
    ERR_clear_error();
    return self;
}

uint64_t kl_cli_crl_expiry_s(struct kl_bytes der)
{
    X509_CRL *crl = der.len == 0 ? NULL : d2i_X509_CRL(NULL, &der.ptr, (long)der.len);
    const uint64_t expires_s = crl == NULL ? 0 : seconds_of(X509_CRL_get0_nextUpdate(crl));

    X509_CRL_free(crl);
    ERR_clear_error();
    return expires_s;
}

uint64_t kl_cli_pem_file_expiry_s(const char *path)
{
    BIO *file = kl_pem_take(kl_os_open_bio(path));
    uint64_t latest_s = 0;
    X509 *x;

    while (file != NULL && (x = PEM_read_bio_X509_AUX(file, NULL, NULL, NULL)) != NULL) {
        const uint64_t expires_s = seconds_of(X509_get0_notAfter(x));

        latest_s = expires_s > latest_s ? expires_s : latest_s;
        X509_free(x);
    }
    BIO_free(file);
    ERR_clear_error();
    return latest_s;
}
