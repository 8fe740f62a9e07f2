/*
 * Tests that an internal CA leaves a record of what it signs and never certifies a compromised key,
 * and that the leader reports the lifetime actions that fail.
 */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/objects/lifetimes.h"

#include <stdio.h>

#define ACT "/kluis.v1.Internal/Act"

enum { SERIAL_SIZE = 33 };

static void web_serial(struct fix *f, char out[SERIAL_SIZE])
{
    X509 *cert = web_certificate(f);
    BIGNUM *serial = ASN1_INTEGER_to_BN(X509_get0_serialNumber(cert), NULL);
    char *hex = BN_bn2hex(serial);

    (void)snprintf(out, SERIAL_SIZE, "%s", hex);
    OPENSSL_free(hex);
    BN_free(serial);
    X509_free(cert);
}

/* ---- the audit log ---- */

TEST(issuing, renewal_is_audited)
{
    struct fix *f = with_issued(120);
    char first[SERIAL_SIZE], second[SERIAL_SIZE];

    web_serial(f, first);
    CHECK(is_recorded(f, CERTIFICATES "Create", "serial", first));
    web_renew(f);
    web_serial(f, second);
    CHECK(strcmp(first, second) != 0);
    CHECK(is_recorded(f, ACT, "serial", second));
    CHECK(is_recorded(f, ACT, "dns_names", "web"));
    CHECK(is_recorded(f, ACT, "ca", "root"));
    fix_free(f);
}

/* The node that served the first attempt may have died before it wrote its record. */
TEST(issuing, retry_is_audited)
{
    static const uint8_t id[16] = {1};
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    const struct ask ask = {
        .method = CERTIFICATES "Create", .request = &req.base, .request_id = id};
    struct fix *f = with_issued(120);
    char serial[SERIAL_SIZE];

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    for (int attempt = 0; attempt < 2; attempt++) {
        struct answer a = fix_ask(f, &ask);

        CHECK_OK(a.st);
        answer_free(&a);
        web_serial(f, serial);
        CHECK(is_recorded(f, CERTIFICATES "Create", "serial", serial));
        CHECK(is_recorded(f, CERTIFICATES "Create", "dns_names", "web"));
    }
    fix_free(f);
}

/* ---- compromised keys ---- */

static struct fix *with_reused_key(uint32_t level)
{
    struct fix *f = web_fixture(level);
    Kluis__V1__CertificatePolicy policy = web_policy();

    CHECK_OK(make_ca(f, 120));
    CHECK_OK(make_issuer(f, "web"));
    policy.issuer = TEXT("internal");
    policy.reuse_key = true;
    CHECK_OK(web_create(f, &policy));
    return f;
}

static Kluis__V1__CertificateRevokeRequest revocation_of_web(const char *reason)
{
    Kluis__V1__CertificateRevokeRequest req = KLUIS__V1__CERTIFICATE_REVOKE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("root");
    req.certificate = TEXT("web");
    req.reason = TEXT(reason);
    return req;
}

static bool web_has_key_of(struct fix *f, X509 *other)
{
    X509 *cert = web_certificate(f);
    const bool same = EVP_PKEY_eq(X509_get0_pubkey(cert), X509_get0_pubkey(other)) == 1;

    X509_free(cert);
    return same;
}

/* Only keyCompromise ends the reuse of a key, and it may follow another reason. */
TEST(issuing, compromised_key_is_replaced)
{
    Kluis__V1__CertificateRevokeRequest req = revocation_of_web("superseded");
    struct fix *f = with_reused_key(KL_LEVEL_FLOOR);
    X509 *stolen = web_certificate(f);
    struct answer a;

    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &req.base));
    CHECK_OK(web_create(f, NULL));
    CHECK_OK(web_create(f, NULL));
    CHECK(web_has_key_of(f, stolen));
    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &req.base));
    req.reason = TEXT("keyCompromise");
    a = call(f, CERTIFICATES "Revoke", &req.base);
    CHECK_OK(a.st);
    CHECK_STR(((Kluis__V1__CertificateRevokeResponse *)a.response)->reason, "keyCompromise");
    CHECK_EQ(((Kluis__V1__CertificateRevokeResponse *)a.response)->same_key_revoked, 2);
    answer_free(&a);
    (void)live(f, 25);
    CHECK(!web_has_key_of(f, stolen));
    X509_free(stolen);
    fix_free(f);
}

/* The entry leaves the list after its certificate has expired, but the key stays compromised. */
TEST(issuing, compromise_outlasts_the_entry)
{
    Kluis__V1__CertificateRevokeRequest req = revocation_of_web("keyCompromise");
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);
    X509 *stolen = web_certificate(f);

    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &req.base));
    CHECK_OK(make_issuer(f, "other")); /* This stops the renewals. */
    for (int i = 0; i < 3; i++) {
        (void)live(f, 40);
    }
    CHECK(web_has_key_of(f, stolen));
    CHECK_OK(make_issuer(f, "web"));
    CHECK_OK(web_create(f, NULL));
    CHECK(!web_has_key_of(f, stolen));
    X509_free(stolen);
    fix_free(f);
}

TEST(issuing, request_with_a_compromised_key_is_not_merged)
{
    Kluis__V1__CertificateRevokeRequest req = revocation_of_web("keyCompromise");
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);

    policy.issuer = TEXT("Unknown");
    policy.reuse_key = true;
    CHECK_OK(web_create(f, &policy));
    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &req.base));
    CHECK_STATUS(web_try_merge(f, "DNS:web"), KL_NOT_ALLOWED);
    fix_free(f);
}

/* The key is revoked after it was certified again and before that version is stored. */
TEST(issuing, compromise_before_apply)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificateRevokeRequest revocation = revocation_of_web("keyCompromise");
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);
    X509 *stolen = web_certificate(f);
    struct delayed create, revoke;

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    create = delayed_start(f, ADMIN, CERTIFICATES "Create", &req.base);
    CHECK(create.proposal != NULL);
    revoke = delayed_start(f, ADMIN, CERTIFICATES "Revoke", &revocation.base);
    CHECK_OK(delayed_status(&revoke));
    CHECK_OK(delayed_status(&create));
    CHECK(!web_has_key_of(f, stolen));
    X509_free(stolen);
    fix_free(f);
}

static bool is_revoked(struct fix *f, const char *ca, X509 *cert)
{
    Kluis__V1__CertificateGetCrlRequest req = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;
    X509_REVOKED *entry = NULL;
    ProtobufCBinaryData der;
    const uint8_t *p;
    struct answer a;
    X509_CRL *list;
    bool listed;

    req.vault = TEXT("vault");
    req.name = TEXT(ca);
    a = call(f, CERTIFICATES "GetCrl", &req.base);
    CHECK_OK(a.st);
    der = ((Kluis__V1__CertificateGetCrlResponse *)a.response)->der;
    p = der.data;
    list = d2i_X509_CRL(NULL, &p, (long)der.len);
    CHECK(list != NULL);
    listed = X509_CRL_get0_by_cert(list, &entry, cert) == 1;
    X509_CRL_free(list);
    answer_free(&a);
    return listed;
}

/* Creates the CA "second", and points the issuer at it. */
static void switch_ca(struct fix *f)
{
    Kluis__V1__CertificateCreateRequest ca = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__IssuerSetRequest issuer = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = web_policy();
    char *names[] = {TEXT("web")};

    policy.subject = TEXT("CN=Second CA");
    policy.ca = policy.not_exportable = true;
    ca.vault = issuer.vault = TEXT("vault");
    ca.name = issuer.ca = TEXT("second");
    ca.policy = &policy;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &ca.base));
    issuer.name = TEXT("internal");
    issuer.dns_names = names;
    issuer.n_dns_names = 1;
    issuer.max_lifetime = TEXT("P30D");
    CHECK_OK(call_status(f, "/kluis.v1.Issuers/Set", &issuer.base));
}

/* The key is certified again after its revocation was planned and before that is stored. */
TEST(issuing, renewal_before_the_compromise_is_applied)
{
    Kluis__V1__CertificateRevokeRequest req = revocation_of_web("keyCompromise");
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);
    X509 *stolen = web_certificate(f);
    struct delayed revoke = delayed_start(f, ADMIN, CERTIFICATES "Revoke", &req.base);
    X509 *renewed;

    CHECK_OK(web_create(f, NULL));
    CHECK(web_has_key_of(f, stolen));
    renewed = web_certificate(f);
    CHECK_OK(delayed_status(&revoke));
    CHECK(is_revoked(f, "root", stolen) && is_revoked(f, "root", renewed));
    X509_free(renewed);
    X509_free(stolen);
    fix_free(f);
}

TEST(issuing, compromise_before_apply_in_another_ca)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificateRevokeRequest revocation = revocation_of_web("keyCompromise");
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);
    X509 *stolen = web_certificate(f);
    struct delayed create;

    switch_ca(f);
    req.vault = TEXT("vault");
    req.name = TEXT("web");
    create = delayed_start(f, ADMIN, CERTIFICATES "Create", &req.base);
    CHECK(create.proposal != NULL);
    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &revocation.base));
    CHECK_OK(delayed_status(&create));
    CHECK(!web_has_key_of(f, stolen));
    X509_free(stolen);
    fix_free(f);
}

/* The first version is imported, so no CA of the vault can revoke it. */
TEST(issuing, compromise_reaches_every_ca)
{
    Kluis__V1__CertificateRevokeRequest req = revocation_of_web("keyCompromise");
    Kluis__V1__CertificatePolicy policy = web_policy();
    const Kluis__V1__CertificateRevokeResponse *r;
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);
    X509 *unrelated = web_certificate(f), *first;
    EVP_PKEY *key = EVP_EC_gen("P-256");
    struct answer a;

    CHECK_OK(web_import(f, key, "DNS:web", NULL));
    policy.issuer = TEXT("internal");
    policy.reuse_key = true;
    CHECK_OK(web_create(f, &policy));
    first = web_certificate(f);
    switch_ca(f);
    for (int i = 0; i < 40; i++) {
        CHECK_OK(web_create(f, NULL));
    }
    req.name = TEXT("second");
    a = call(f, CERTIFICATES "Revoke", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->same_key_revoked, 40);
    CHECK_EQ(r->same_key_versions, 1);
    CHECK(strstr(r->same_key_details, "web/") == r->same_key_details);
    CHECK(is_revoked(f, "root", first) && !is_revoked(f, "root", unrelated));
    CHECK_STATUS(web_import(f, key, "DNS:web", NULL), KL_NOT_ALLOWED);
    answer_free(&a);
    EVP_PKEY_free(key);
    X509_free(first);
    X509_free(unrelated);
    fix_free(f);
}

/* The entry of a certificate that expired long ago leaves the list at once. */
TEST(issuing, compromise_of_an_expired_version)
{
    Kluis__V1__CertificateRevokeRequest req = revocation_of_web("keyCompromise");
    struct fix *f = with_reused_key(KL_LEVEL_NEWEST);
    struct answer old = web_ask(f, CERTIFICATES "Get");
    X509 *current;

    for (int i = 0; i < 2; i++) {
        (void)live(f, 25);
    }
    current = web_certificate(f);
    req.version = ((Kluis__V1__CertificateGetResponse *)old.response)->certificate->version;
    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &req.base));
    CHECK(is_revoked(f, "root", current));
    X509_free(current);
    answer_free(&old);
    fix_free(f);
}

/* ---- failures ---- */

static void check_failure(struct kl_action_failures failures, const char *text)
{
    CHECK_EQ(failures.n, 1);
    CHECK(strstr(failures.first, text) != NULL);
}

/* Each call of live() has a new runner, as a new leader does. */
TEST(issuing, failed_renewal_is_reported)
{
    struct fix *f = with_issued(120);

    CHECK_OK(make_issuer(f, "other"));
    CHECK_EQ(live(f, 23).n, 0);
    check_failure(live(f, 2), "vault/web: it cannot be renewed: each common name");
    check_failure(live(f, 0), "vault/web");
    CHECK_OK(make_issuer(f, "web"));
    CHECK_EQ(live(f, 1).n, 0);

    CHECK_OK(make_issuer(f, "other"));
    check_failure(live(f, 25), "vault/web");
    CHECK_OK(delete_vault(f, "vault"));
    CHECK_EQ(live(f, 0).n, 0);
    fix_free(f);
}

TEST(issuing, disabled_certificate_is_no_failure)
{
    Kluis__V1__CertificateUpdateRequest req = KLUIS__V1__CERTIFICATE_UPDATE_REQUEST__INIT;
    struct fix *f = with_issued(120);

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.set_enabled = true;
    CHECK_OK(call_status(f, CERTIFICATES "Update", &req.base));
    CHECK_EQ(live(f, 25).n, 0);
    fix_free(f);
}

TEST(issuing, failed_list_is_reported)
{
    struct fix *f = with_issued(120);

    flip_ca_key(f);
    check_failure(live(f, 2), "vault/root: a revocation list cannot be signed");
    flip_ca_key(f);
    CHECK_EQ(live(f, 1).n, 0);
    fix_free(f);
}

/* An action that cannot even be recorded stays due, and only the leader knows of its errors. */
TEST(issuing, repeated_errors_are_reported)
{
    struct fix *f = with_issued(120);

    (void)live(f, 0);
    fix_seal(f, &f->nodes[0], true);
    check_failure(live(f, 2), "vault/root: its action keeps ending with SEALED");
    fix_seal(f, &f->nodes[0], false);
    CHECK_EQ(live(f, 0).n, 0);
    fix_free(f);
}
