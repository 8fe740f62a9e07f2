/* Tests that a certificate's non-exportable key never appears in the certificate's secret. */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/certificate_steps.h"

#include <unistd.h>

static Kluis__V1__CertificatePolicy policy_of(bool exportable, bool reuse_key)
{
    Kluis__V1__CertificatePolicy p = web_policy();

    p.not_exportable = !exportable;
    p.reuse_key = reuse_key;
    return p;
}

static enum kl_status create(struct fix *f, bool exportable, bool reuse_key)
{
    Kluis__V1__CertificatePolicy p = policy_of(exportable, reuse_key);

    return web_create(f, &p);
}

static bool secret_has_key(struct fix *f)
{
    struct answer a = web_ask(f, "/kluis.v1.Secrets/Get");
    ProtobufCBinaryData value;
    bool has;

    CHECK_OK(a.st);
    value = ((Kluis__V1__SecretGetResponse *)a.response)->secret->value;
    CHECK(memmem(value.data, value.len, "CERTIFICATE", 11) != NULL);
    has = memmem(value.data, value.len, "PRIVATE KEY", 11) != NULL;
    answer_free(&a);
    return has;
}

static bool has_key_of(struct fix *f, const X509 *earlier)
{
    X509 *now = web_certificate(f);
    const bool same = EVP_PKEY_eq(X509_get0_pubkey(now), X509_get0_pubkey(earlier)) == 1;

    X509_free(now);
    return same;
}

TEST(exportable, not_by_reusing_the_key)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy both = policy_of(true, true);
    X509 *first;

    CHECK_OK(create(f, false, false));
    first = web_certificate(f);
    CHECK_STATUS(web_create(f, &both), KL_INVALID_ARGUMENT);
    CHECK_STATUS(web_set_policy(f, &both), KL_INVALID_ARGUMENT);
    CHECK_OK(create(f, false, true));
    CHECK(has_key_of(f, first) && !secret_has_key(f));
    CHECK_STATUS(web_create(f, &both), KL_INVALID_ARGUMENT);

    both.curve = TEXT("P-384"); /* Changing the curve always generates a new key. */
    CHECK_OK(web_set_policy(f, &both));
    CHECK_OK(web_create(f, NULL));
    CHECK(!has_key_of(f, first) && secret_has_key(f));
    X509_free(first);
    fix_free(f);
}

TEST(exportable, a_new_or_exportable_key_can_be)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    X509 *second;

    CHECK_OK(create(f, false, true));
    CHECK_OK(create(f, true, false));
    CHECK(secret_has_key(f));
    second = web_certificate(f);
    CHECK_OK(create(f, true, true));
    web_renew(f);
    CHECK(has_key_of(f, second) && secret_has_key(f));
    CHECK_OK(create(f, false, true));
    CHECK(has_key_of(f, second) && !secret_has_key(f));
    CHECK_STATUS(create(f, true, true), KL_INVALID_ARGUMENT);
    X509_free(second);
    fix_free(f);
}

/* An earlier release accepted such a policy. It still renews, but without giving out the key. */
TEST(exportable, not_by_a_stored_policy)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__Store__CertificatePolicy both = web_stored_policy();
    X509 *first;

    CHECK_OK(create(f, false, false));
    first = web_certificate(f);
    both.reuse_key = true;
    web_store_policy(f, &both);
    web_renew(f);
    CHECK(has_key_of(f, first) && !secret_has_key(f));
    CHECK_OK(web_create(f, NULL));
    CHECK(has_key_of(f, first) && !secret_has_key(f));
    X509_free(first);
    fix_free(f);
}

TEST(exportable, not_by_a_policy_set_before_the_merge)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificatePolicy request = policy_of(false, false);
    Kluis__V1__CertificatePolicy both = policy_of(true, true);
    X509 *merged;

    CHECK_OK(create(f, true, false));
    request.issuer = TEXT("Unknown");
    CHECK_OK(web_create(f, &request));
    CHECK_OK(web_set_policy(f, &both));
    web_merge(f, NULL);
    CHECK(!secret_has_key(f));
    merged = web_certificate(f);
    web_renew(f);
    CHECK(has_key_of(f, merged) && !secret_has_key(f));
    X509_free(merged);
    fix_free(f);
}

/* Creates a version signed by an external issuer. Returns true if it reuses the previous version's
 * key. */
static bool merge_keeps_key(struct fix *f, bool exportable, bool reuse_key)
{
    Kluis__V1__CertificatePolicy p = policy_of(exportable, reuse_key);
    X509 *before = web_certificate(f);
    bool same;

    p.issuer = TEXT("Unknown");
    CHECK_OK(web_create(f, &p));
    web_merge(f, NULL);
    same = has_key_of(f, before);
    X509_free(before);
    return same;
}

TEST(exportable, other_issuers_reuse_the_key_but_never_export_it)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);

    CHECK_OK(create(f, true, false));
    CHECK(merge_keeps_key(f, true, true) && secret_has_key(f));
    CHECK(!merge_keeps_key(f, false, false));
    CHECK(merge_keeps_key(f, false, true) && !secret_has_key(f));
    CHECK(!merge_keeps_key(f, true, true) && secret_has_key(f));
    fix_free(f);
}

TEST(exportable, not_by_importing_the_key_again)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    Kluis__V1__CertificatePolicy closed = policy_of(false, false);
    Kluis__V1__CertificatePolicy open = policy_of(true, false);
    EVP_PKEY *key = EVP_EC_gen("P-256");
    EVP_PKEY *other = EVP_EC_gen("P-256");
    struct answer a;

    CHECK_OK(web_import(f, key, NULL, &closed));
    CHECK_OK(web_import(f, key, NULL, NULL));
    CHECK(!secret_has_key(f));
    a = web_ask(f, CERTIFICATES "GetPolicy");
    CHECK_OK(a.st);
    CHECK(((Kluis__V1__CertificateGetPolicyResponse *)a.response)->policy->not_exportable);
    CHECK_STATUS(web_import(f, key, NULL, &open), KL_INVALID_ARGUMENT);
    CHECK_OK(web_import(f, other, NULL, &open));
    CHECK(secret_has_key(f));
    answer_free(&a);
    EVP_PKEY_free(key);
    EVP_PKEY_free(other);
    fix_free(f);
}

TEST(exportable, not_by_a_restore)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificateRestoreRequest restore = KLUIS__V1__CERTIFICATE_RESTORE_REQUEST__INIT;
    struct answer blob, deleted, purged;

    CHECK_OK(create(f, false, false));
    blob = web_ask(f, CERTIFICATES "Backup");
    CHECK_OK(blob.st);
    deleted = web_ask(f, CERTIFICATES "Delete");
    purged = web_ask(f, CERTIFICATES "Purge");
    CHECK_OK(purged.st);
    restore.vault = TEXT("vault");
    restore.blob = ((Kluis__V1__CertificateBackupResponse *)blob.response)->blob;
    CHECK_OK(call_status(f, CERTIFICATES "Restore", &restore.base));
    CHECK(!secret_has_key(f));
    CHECK_STATUS(create(f, true, true), KL_INVALID_ARGUMENT);
    answer_free(&blob);
    answer_free(&deleted);
    answer_free(&purged);
    fix_free(f);
}

/* ---- calls that are planned before another one is applied ---- */

/* Starts a call while the group is paused, and returns once its proposal is the nth in the
 * queue. */
static struct pending *propose(struct fix *f, const struct ask *ask, size_t nth)
{
    struct pending *p = fix_start(f, ask);

    for (unsigned ms = 0; fake_store_waiting(f->stores[1]) < nth; ms++) {
        CHECK(ms < 60000);
        (void)usleep(1000);
    }
    return p;
}

/* Plans both calls on the same state, applies them in order, and returns the second's status. */
static enum kl_status race(struct fix *f, const char *method, const ProtobufCMessage *request,
                           Kluis__V1__CertificatePolicy *policy)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    const struct ask first = {.method = method, .request = request, .deadline_ms = 60000};
    const struct ask second = {
        .method = CERTIFICATES "Create", .request = &req.base, .deadline_ms = 60000};
    struct pending *p, *q;
    struct answer a, b;
    enum kl_status st;

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.policy = policy;
    fake_store_hold(f->stores[1], true);
    p = propose(f, &first, 1);
    q = propose(f, &second, 2);
    fake_store_hold(f->stores[1], false);
    a = fix_wait(p);
    b = fix_wait(q);
    CHECK_OK(a.st);
    st = b.st;
    answer_free(&a);
    answer_free(&b);
    return st;
}

TEST(exportable, not_by_a_version_planned_earlier)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy closed = policy_of(false, true);
    Kluis__V1__CertificatePolicy open = policy_of(true, true);

    CHECK_OK(create(f, true, false));
    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.policy = &closed;
    CHECK_STATUS(race(f, CERTIFICATES "Create", &req.base, &open), KL_INVALID_ARGUMENT);
    CHECK(!secret_has_key(f));
    fix_free(f);
}

TEST(exportable, not_by_a_policy_that_was_just_replaced)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);
    Kluis__V1__CertificateSetPolicyRequest req = KLUIS__V1__CERTIFICATE_SET_POLICY_REQUEST__INIT;
    Kluis__V1__CertificatePolicy closed = policy_of(false, false);

    CHECK_OK(create(f, true, false));
    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.policy = &closed;
    CHECK_OK(race(f, CERTIFICATES "SetPolicy", &req.base, NULL));
    CHECK(!secret_has_key(f));
    fix_free(f);
}
