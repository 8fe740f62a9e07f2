/* Tests that TLS contexts narrow the versions and ciphers of openssl.cnf, and never widen them. */
#include "tests/unit/net/net_fixture.h"

#include "common/net/conn.h"

#include <openssl/conf.h>

#define AES_128  "TLS_AES_128_GCM_SHA256"
#define AES_256  "TLS_AES_256_GCM_SHA384"
#define CHACHA20 "TLS_CHACHA20_POLY1305_SHA256"

/* Makes `settings` the policy of this process, as the section system_default of openssl.cnf. */
static void set_policy(const char *settings)
{
    BIO *text = BIO_new(BIO_s_mem());
    CONF *conf = NCONF_new(NULL);

    CHECK(BIO_printf(text, "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\n%s",
                     settings) > 0);
    CHECK_EQ(NCONF_load_bio(conf, text, NULL), 1);
    CHECK_EQ(CONF_modules_load(conf, NULL, 0), 1);
    NCONF_free(conf);
    BIO_free(text);
}

/* Checks the suites that a role offers under a policy, or the error message if it has none. */
static void expect(const char *settings, enum kl_tls_role role, const char *expected)
{
    const struct kl_tls_files files = fixture_files(CERT_NODE1);
    struct kl_tls *tls = NULL;
    char found[512] = "";
    enum kl_status st;

    CHECK_EQ(OPENSSL_init_ssl(0, NULL), 1); /* This loads the machine's own policy. */
    set_policy(settings);
    st = kl_tls_new(role, &files, &tls, found, sizeof found);
    set_policy("MinProtocol = None");
    if (st == KL_OK) {
        unsigned version = 0;
        SSL *ssl = kl_tls_ssl(tls, &version);
        STACK_OF(SSL_CIPHER) *suites = SSL_get1_supported_ciphers(ssl);

        for (int i = 0; i < sk_SSL_CIPHER_num(suites); i++) {
            const size_t at = strlen(found);

            (void)snprintf(found + at, sizeof found - at, "%s%s", i == 0 ? "" : " ",
                           SSL_CIPHER_get_name(sk_SSL_CIPHER_value(suites, i)));
        }
        sk_SSL_CIPHER_free(suites);
        SSL_free(ssl);
        kl_tls_free(tls);
    }
    assert_string_equal(found, expected);
}

TEST(tls_policy, is_not_widened)
{
    for (enum kl_tls_role role = KL_TLS_CLIENT; role <= KL_TLS_WEB; role++) {
        expect("MinProtocol = TLSv1.3\nCiphersuites = " AES_256, role, AES_256);
    }
    expect("CipherString = ECDHE-RSA-AES256-GCM-SHA384\nCiphersuites = " AES_256, KL_TLS_WEB,
           AES_256 " ECDHE-RSA-AES256-GCM-SHA384");
}

TEST(tls_policy, is_narrowed)
{
    static const char lax[] =
        "MinProtocol = TLSv1\n"
        "CipherString = AES256-GCM-SHA384:ECDHE-RSA-AES128-SHA:ECDHE-RSA-CHACHA20-POLY1305\n"
        "Ciphersuites = TLS_AES_128_CCM_SHA256:" CHACHA20 ":" AES_256 ":" AES_128;

    expect(lax, KL_TLS_CLIENT, AES_128 " " AES_256 " " CHACHA20);
    expect(lax, KL_TLS_WEB, AES_128 " " AES_256 " " CHACHA20 " ECDHE-RSA-CHACHA20-POLY1305");
    expect("CipherString = AES256-GCM-SHA384\nCiphersuites = " AES_128, KL_TLS_WEB, AES_128);
}

TEST(tls_policy, that_allows_nothing_is_named)
{
    static const char no_version[] = "cannot create a TLS context: this machine's openssl.cnf "
                                     "forbids TLS 1.3, which kluis needs; allow it in MaxProtocol "
                                     "and Protocol";

    expect("MaxProtocol = TLSv1.2", KL_TLS_CLIENT, no_version);
    expect("Protocol = -TLSv1.3", KL_TLS_SERVER, no_version);
    expect("Ciphersuites = TLS_AES_128_CCM_SHA256", KL_TLS_SERVER,
           "cannot create a TLS context: this machine's openssl.cnf allows no TLS 1.3 suite with "
           "AES-GCM or ChaCha20; add one to Ciphersuites");
}

TEST(tls_policy, that_refuses_the_certificate_is_named)
{
    char expected[512];

    (void)snprintf(expected, sizeof expected,
                   "certificate file %s cannot be loaded (ee key too small); this machine's "
                   "openssl.cnf demands a stronger certificate",
                   fixture_files(CERT_NODE1).cert_file);
    expect("CipherString = DEFAULT@SECLEVEL=5", KL_TLS_SERVER, expected);
}
