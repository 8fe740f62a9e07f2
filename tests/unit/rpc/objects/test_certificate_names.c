/*
 * Tests that the values in a new certificate policy are validated, and that a renewal keeps the
 * certificate's names.
 */
#include "server/core/level.h"
#include "server/crypto/x509/certificate.h"
#include "tests/unit/rpc/fixtures/certificate_steps.h"

#include <openssl/x509v3.h>

#define OTHER_NAMES "URI:spiffe://example.org/web,RID:1.2.3.4,otherName:1.2.3.5;UTF8:other"
#define EVERY_NAME                                                                                 \
    "DNS:a.example,IP:192.0.2.1,email:a@example.com,otherName:msUPN;UTF8:u@corp," OTHER_NAMES

/* Checks that there are exactly these names, in any order, and frees the actual ones. */
static void check_same(GENERAL_NAMES *actual, const char *names)
{
    X509_EXTENSION *extension = X509V3_EXT_nconf_nid(NULL, NULL, NID_subject_alt_name, names);
    GENERAL_NAMES *wanted = X509V3_EXT_d2i(extension);

    CHECK(wanted != NULL && actual != NULL);
    CHECK_EQ(sk_GENERAL_NAME_num(actual), sk_GENERAL_NAME_num(wanted));
    for (int i = 0; i < sk_GENERAL_NAME_num(wanted); i++) {
        int found = 0;

        for (int k = 0; k < sk_GENERAL_NAME_num(actual); k++) {
            found += GENERAL_NAME_cmp(sk_GENERAL_NAME_value(wanted, i),
                                      sk_GENERAL_NAME_value(actual, k)) == 0;
        }
        CHECK_EQ(found, 1);
    }
    GENERAL_NAMES_free(wanted);
    GENERAL_NAMES_free(actual);
    X509_EXTENSION_free(extension);
}

static void check_certificate(struct fix *f, const char *names)
{
    X509 *cert = web_certificate(f);

    check_same(X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL), names);
    X509_free(cert);
}

static void check_request(struct fix *f, const char *names)
{
    struct answer a = web_ask(f, CERTIFICATES "GetRequest");
    STACK_OF(X509_EXTENSION) * extensions;
    ProtobufCBinaryData der;
    const uint8_t *p;
    X509_REQ *csr;

    CHECK_OK(a.st);
    der = ((Kluis__V1__CertificateGetRequestResponse *)a.response)->request->csr;
    p = der.data;
    csr = d2i_X509_REQ(NULL, &p, (long)der.len);
    CHECK(csr != NULL);
    extensions = X509_REQ_get_extensions(csr);
    check_same(X509V3_get_d2i(extensions, NID_subject_alt_name, NULL, NULL), names);
    sk_X509_EXTENSION_pop_free(extensions, X509_EXTENSION_free);
    X509_REQ_free(csr);
    answer_free(&a);
}

/* Returns the stored policy, as a client reads it before it sends it back. *a owns it. */
static Kluis__V1__CertificatePolicy read_policy(struct fix *f, struct answer *a)
{
    *a = web_ask(f, CERTIFICATES "GetPolicy");
    CHECK_OK(a->st);
    return *((Kluis__V1__CertificateGetPolicyResponse *)a->response)->policy;
}

static struct fix *with_import(Kluis__V1__CertificatePolicy *policy)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    EVP_PKEY *key = EVP_EC_gen("P-256");

    CHECK_OK(web_import(f, key, EVERY_NAME, policy));
    EVP_PKEY_free(key);
    return f;
}

TEST(certificate_names, renewals_keep_imported_names)
{
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct fix *f = with_import(&policy);
    struct answer a;

    web_renew(f);
    check_certificate(f, EVERY_NAME);
    CHECK_OK(web_create(f, NULL));
    check_certificate(f, EVERY_NAME);
    policy = read_policy(f, &a);
    CHECK_EQ(policy.n_upns, 1);
    CHECK_OK(web_create(f, &policy));
    check_certificate(f, EVERY_NAME);
    answer_free(&a);
    fix_free(f);
}

TEST(certificate_names, a_request_keeps_imported_names)
{
    struct fix *f = with_import(NULL);

    CHECK_OK(web_create(f, NULL));
    check_request(f, EVERY_NAME);
    fix_free(f);
}

/* The issuer has added names that the policy does not have. */
TEST(certificate_names, renewals_keep_merged_names)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy policy = web_policy();
    char *names[] = {TEXT("a.example")};

    policy.issuer = TEXT("Unknown");
    policy.dns_names = names;
    policy.n_dns_names = 1;
    CHECK_OK(web_create(f, &policy));
    web_merge(f, EVERY_NAME);
    CHECK_OK(web_create(f, NULL));
    check_request(f, EVERY_NAME);
    web_merge(f, EVERY_NAME);
    policy.issuer = TEXT("Self");
    CHECK_OK(web_set_policy(f, &policy));
    web_renew(f);
    check_certificate(f, EVERY_NAME);
    fix_free(f);
}

TEST(certificate_names, names_can_be_removed)
{
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct fix *f = with_import(&policy);
    char *names[] = {TEXT("b.example")};

    policy.dns_names = names;
    policy.n_dns_names = 1;
    CHECK_OK(web_set_policy(f, &policy));
    policy.validity_months = 11; /* A second change must not bring the removed names back. */
    CHECK_OK(web_set_policy(f, &policy));
    web_renew(f);
    check_certificate(f, "DNS:b.example," OTHER_NAMES);
    names[0] = TEXT("c.example");
    CHECK_OK(web_create(f, &policy));
    check_certificate(f, "DNS:c.example");
    fix_free(f);
}

/* ---- values ---- */

enum field { DNS, EMAIL, UPN, EKU, SUBJECT };

static Kluis__V1__CertificatePolicy policy_with(enum field field, char **value)
{
    Kluis__V1__CertificatePolicy p = web_policy();

    p.dns_names = p.emails = p.upns = p.ekus = value;
    p.n_dns_names = field == DNS;
    p.n_emails = field == EMAIL;
    p.n_upns = field == UPN;
    p.n_ekus = field == EKU;
    p.subject = field == SUBJECT ? *value : p.subject;
    return p;
}

TEST(certificate_names, new_values_are_checked)
{
#define LABEL_63 "a23456789012345678901234567890123456789012345678901234567890123"
    static const struct {
        enum field field;
        bool valid;
        const char *value;
    } cases[] = {
        {DNS, true, "*.example.com"},
        {DNS, true, "_sip._tcp.xn--bcher-kva.example"},
        {DNS, true, "localhost"},
        {DNS, true, "192.0.2.1"},
        {DNS, true, "2001:db8::1"},
        {DNS, true, LABEL_63 ".example"},
        {DNS, false, LABEL_63 "4.example"},
        {DNS, false, "a.example,b.example"},
        {DNS, false, "https://a.example"},
        {DNS, false, "a.example:443"},
        {DNS, false, "a..example"},
        {DNS, false, "a.example."},
        {DNS, false, "-a.example"},
        {DNS, false, "a-.example"},
        {DNS, false, "a.*.example"},
        {DNS, false, "*"},
        {DNS, false, "192.0.2.300"},
        {EMAIL, true, "o'neil+ops@example.com"},
        {EMAIL, false, "@example.com"},
        {EMAIL, false, "a@"},
        {EMAIL, false, "a@b@example.com"},
        {EMAIL, false, "<a@example.com>"},
        {EMAIL, false, "mailto:a@example.com"},
        {EMAIL, false, "a@*.example.com"},
        {UPN, true, "host$@CORP"},
        {UPN, false, "@"},
        {EKU, true, "1.3.6.1.5.5.7.3.1"},
        {EKU, false, "1.3.6.1."},
        {EKU, false, "1.3..6"},
        {EKU, false, "1.3 6"},
        {SUBJECT, true, "CN=Soci\\C3\\A9t\\C3\\A9"},
        {SUBJECT, false, "CN=a\nb"},
        {SUBJECT, false, "CN=a\\0Ab"},
        {SUBJECT, false, "CN=a, C=Netherlands"},
    };
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy first = web_policy();
    EVP_PKEY *key = EVP_EC_gen("P-256");

    CHECK_OK(web_create(f, &first));
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char *value = TEXT(cases[i].value);
        Kluis__V1__CertificatePolicy policy = policy_with(cases[i].field, &value);
        const enum kl_status wanted = cases[i].valid ? KL_OK : KL_INVALID_ARGUMENT;
        const enum kl_status st = web_create(f, &policy);

        if (st != wanted) {
            print_message("case %zu\n", i);
        }
        CHECK_STATUS(st, wanted);
        CHECK_STATUS(web_set_policy(f, &policy), wanted);
        CHECK_STATUS(web_import(f, key, NULL, &policy), wanted);
    }
    EVP_PKEY_free(key);
    fix_free(f);
}

/* An earlier release accepted these values, so they must not stop a renewal or a policy update. */
TEST(certificate_names, stored_values_still_renew)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy policy = web_policy();
    Kluis__Store__CertificatePolicy old = web_stored_policy();
    char *names[] = {TEXT("a..example"), TEXT("b..example")};
    struct answer a;

    CHECK_OK(web_create(f, &policy));
    old.subject = TEXT("CN=a\\09b");
    old.dns_names = names;
    old.n_dns_names = 1;
    web_store_policy(f, &old);
    web_renew(f);
    CHECK_OK(web_create(f, NULL));
    policy = read_policy(f, &a);
    policy.validity_months = 24;
    CHECK_OK(web_set_policy(f, &policy));
    CHECK_OK(web_create(f, &policy));
    check_certificate(f, "DNS:a..example");
    policy.dns_names = names;
    policy.n_dns_names = 2;
    CHECK_STATUS(web_set_policy(f, &policy), KL_INVALID_ARGUMENT);
    answer_free(&a);
    fix_free(f);
}

static void check_issuer(struct fix *f, const char *common_name)
{
    X509 *cert = web_certificate(f);
    char text[128] = "";

    (void)X509_NAME_get_text_by_NID(X509_get_issuer_name(cert), NID_commonName, text, sizeof text);
    CHECK_STR(text, common_name);
    CHECK_EQ(X509_self_signed(cert, 1), 1);
    X509_free(cert);
}

TEST(certificate_names, doubled_quotes_stand_for_one)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy policy = web_policy();

    policy.subject = TEXT("CN=\"The \"\"Best\"\" Shop\"");
    CHECK_OK(web_create(f, &policy));
    check_issuer(f, "The \"Best\" Shop");
    fix_free(f);
}

/* Earlier releases dropped doubled quotes, and a renewal must not change the name. */
TEST(certificate_names, a_stored_subject_still_drops_doubled_quotes)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy policy = web_policy();
    Kluis__Store__CertificatePolicy old = web_stored_policy();

    CHECK_OK(web_create(f, &policy));
    old.subject = TEXT("CN=\"The \"\"Best\"\" Shop\"");
    web_store_policy(f, &old);
    web_renew(f);
    check_issuer(f, "The Best Shop");
    policy.subject = old.subject;
    CHECK_OK(web_create(f, &policy));
    check_issuer(f, "The Best Shop");

    /* A subject that differs only in its doubled quotes is a new one. */
    policy.subject = TEXT("CN=The Best Shop");
    CHECK_OK(web_create(f, &policy));
    policy.subject = old.subject;
    CHECK_OK(web_create(f, &policy));
    check_issuer(f, "The \"Best\" Shop");
    fix_free(f);
}

/* RFC 5280, section 4.1.2.4, requires a non-empty issuer name. */
TEST(certificate_names, the_issuer_is_never_empty)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    char *name = TEXT("a.example");
    Kluis__V1__CertificatePolicy policy = policy_with(DNS, &name);

    policy.subject = TEXT("");
    CHECK_OK(web_create(f, &policy));
    check_issuer(f, "a.example");
    name = TEXT(LABEL_63 ".example");
    CHECK_OK(web_create(f, &policy));
    check_issuer(f, LABEL_63 ".");
    fix_free(f);
}

/* ---- the order of a subject ---- */

/* Checks the certificate's subject. `wanted` lists its components in encoding order. */
static void check_subject(struct fix *f, const char *wanted)
{
    X509 *cert = web_certificate(f);
    char text[256];

    CHECK_STR(X509_NAME_oneline(X509_get_subject_name(cert), text, sizeof text), wanted);
    X509_free(cert);
}

TEST(certificate_names, a_new_subject_is_encoded_last_part_first)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    Kluis__V1__CertificatePolicy policy = web_policy();

    policy.subject = TEXT("CN=web, PostalCode=1234, S=Utrecht, C=NL");
    CHECK_OK(web_create(f, &policy));
    check_subject(f, "/C=NL/ST=Utrecht/postalCode=1234/CN=web");
    web_renew(f);
    check_subject(f, "/C=NL/ST=Utrecht/postalCode=1234/CN=web");
    fix_free(f);
}

/* A policy from below feature level 12 lacks subject_last_first. */
TEST(certificate_names, an_earlier_subject_keeps_its_order_until_it_changes)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    Kluis__V1__CertificatePolicy policy = web_policy();
    Kluis__Store__CertificatePolicy old = web_stored_policy();
    struct answer a;

    CHECK_OK(web_create(f, &policy));
    old.subject = TEXT("CN=web, O=Shop");
    web_store_policy(f, &old);
    web_renew(f);
    check_subject(f, "/CN=web/O=Shop");
    policy = read_policy(f, &a);
    CHECK_STR(policy.subject, "CN=web, O=Shop");
    CHECK_OK(web_set_policy(f, &policy));
    CHECK_OK(web_create(f, NULL));
    check_subject(f, "/CN=web/O=Shop");
    policy.subject = TEXT("cn=web,O=\"Shop\"");
    CHECK_OK(web_create(f, &policy));
    check_subject(f, "/CN=web/O=Shop");
    policy.subject = TEXT("CN=web, O=Store");
    CHECK_OK(web_create(f, &policy));
    check_subject(f, "/O=Store/CN=web");
    answer_free(&a);
    fix_free(f);
}

/* ---- IP addresses and URIs ---- */

TEST(certificate_names, a_client_that_knows_no_uris_does_not_drop_them)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    Kluis__V1__CertificatePolicy policy = web_policy();
    char *address = TEXT("2001:DB8:0::1");
    char *uri = TEXT("spiffe://example.org/web");

    policy.ip_addresses = &address;
    policy.uris = &uri;
    policy.n_ip_addresses = policy.n_uris = 1;
    CHECK_OK(web_create(f, &policy));
    policy = web_policy();
    CHECK_OK(web_set_policy(f, &policy));
    CHECK_OK(web_create(f, &policy));
    check_certificate(f, "IP:2001:db8::1,URI:spiffe://example.org/web");
    policy.written_empty = KL_EMPTY_URIS;
    CHECK_OK(web_set_policy(f, &policy));
    web_renew(f);
    check_certificate(f, "IP:2001:db8::1");
    fix_free(f);
}

/* ---- the operations of the key ---- */

/* Gives the current version's key every operation, as the releases below feature level 12 did. */
static void allow_all_operations(struct fix *f)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectUpdate op = KLUIS__LOG__OBJECT_UPDATE__INIT;

    op.kind = KL_KIND_CERTIFICATE;
    op.vault = TEXT("vault");
    op.name = TEXT("web");
    op.operations = kl_key_operations_of(KL_KEY_RSA);
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE;
    command.object_update = &op;
    CHECK_OK(fake_store_apply(f->stores[1], &command));
}

TEST(certificate_names, a_renewal_keeps_the_operations_of_an_earlier_key)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct answer a;

    policy.key_type = TEXT("RSA");
    policy.reuse_key = true;
    CHECK_OK(web_create(f, &policy));
    allow_all_operations(f);
    web_renew(f);
    a = web_ask(f, "/kluis.v1.Keys/Get");
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__KeyGetResponse *)a.response)->key->n_operations, 6);
    answer_free(&a);
    fix_free(f);
}
