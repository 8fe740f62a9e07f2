/* Tests that a lifetime action which meets a correction of the clocks keeps no wrong time. */
#include "server/core/core.h"
#include "server/handlers/parts.h"
#include "tests/unit/rpc/objects/lifetimes.h"

#include <time.h>

static const uint64_t error_ms = 56 * KL_DAY_MS;

static time_t true_time(struct fix *f)
{
    return (time_t)(kl_clock_wall_ms(&f->clock) / 1000);
}

static bool has_valid_list(struct fix *f)
{
    Kluis__V1__CertificateGetCrlRequest req = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("root");
    struct answer a = call(f, CERTIFICATES "GetCrl", &req.base);
    CHECK_OK(a.st);
    const Kluis__V1__CertificateGetCrlResponse *r = (const void *)a.response;
    const uint8_t *der = r->der.data;
    X509_CRL *crl = d2i_X509_CRL(nullptr, &der, (long)r->der.len);
    CHECK(crl != nullptr);
    const bool valid = ASN1_TIME_cmp_time_t(X509_CRL_get0_lastUpdate(crl), true_time(f)) <= 0 &&
                       ASN1_TIME_cmp_time_t(X509_CRL_get0_nextUpdate(crl), true_time(f)) > 0;

    X509_CRL_free(crl);
    answer_free(&a);
    return valid;
}

static bool has_valid_certificate(struct fix *f)
{
    X509 *cert = web_certificate(f);
    const bool valid = ASN1_TIME_cmp_time_t(X509_get0_notBefore(cert), true_time(f)) <= 0 &&
                       ASN1_TIME_cmp_time_t(X509_get0_notAfter(cert), true_time(f)) > 0;

    X509_free(cert);
    return valid;
}

/* The group's time is right, but the call has taken the time of a follower that is still ahead. */
TEST(wrong_clocks, action_waits_for_the_time_of_its_group)
{
    struct fix *f = with_issued(120);

    (void)live(f, 0);
    atomic_store(&f->lag_ms, error_ms);
    (void)live(f, 31);
    atomic_store(&f->lag_ms, 0);
    CHECK_EQ(live(f, 0).n, 0);
    CHECK(has_valid_list(f));
    CHECK(has_valid_certificate(f));
    fix_free(f);
}

/* The correction of the due times has overtaken an outcome that was planned under wrong clocks. */
TEST(wrong_clocks, late_outcome_does_not_postpone_the_next_action)
{
    struct fix *f = with_issued(120);
    struct kl_kv_view kv = {fake_store_kv(f->stores[1]), nullptr};
    const struct kl_view view = kl_kv_view(&kv);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectActed op = KLUIS__LOG__OBJECT_ACTED__INIT;
    Kluis__Store__VaultRecord *vault = nullptr;
    Kluis__Store__ObjectRecord *ca = nullptr;

    (void)live(f, 0);
    CHECK_OK(kl_core_vault(&view, nullptr, "vault", KL_WANT_LIVE, &vault));
    CHECK_OK(kl_core_object(&view, nullptr, kl_pb_view(vault->vault_id), KL_KIND_CERTIFICATE,
                            "root", KL_WANT_LIVE, &ca));
    op.kind = KL_KIND_CERTIFICATE;
    op.vault = TEXT("vault");
    op.name = TEXT("root");
    op.vault_id = vault->vault_id;
    op.object_id = ca->object_id;
    op.due_ms = ca->due_ms;
    op.again_ms = kl_clock_wall_ms(&f->clock) + error_ms + KL_DAY_MS;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_ACTED;
    command.object_acted = &op;
    CHECK_OK(fake_store_apply(f->stores[1], &command));

    (void)live(f, 10);
    CHECK(has_valid_list(f));
    kl_pb_wipe_free(&ca->base, &kl_pb_allocator);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    fix_free(f);
}
