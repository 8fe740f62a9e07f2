/* Tests how the end of a chain is found, also for a certificate that was stored below level 20. */
#include "server/core/core.h"
#include "server/core/level.h"
#include "server/core/lifetime.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/x509/certificate.h"
#include "server/runtime/clock.h"
#include "tests/unit/rpc/objects/lifetimes.h"

#include <openssl/pem.h>

enum { DAY_S = 86400, ISSUER_DAYS = 100, LEAF_DAYS = 300 };

/* The validity of a certificate, in days from now. */
struct days {
    long from, until;
};

static void write_certificate(const char *name, EVP_PKEY *key, const char *issuer, EVP_PKEY *signer,
                              struct days days, BIO *to)
{
    X509 *cert = X509_new();

    CHECK(cert != NULL && X509_set_pubkey(cert, key) == 1);
    CHECK(X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), "CN", MBSTRING_ASC,
                                     (const unsigned char *)name, -1, -1, 0) == 1);
    CHECK(X509_NAME_add_entry_by_txt(X509_get_issuer_name(cert), "CN", MBSTRING_ASC,
                                     (const unsigned char *)issuer, -1, -1, 0) == 1);
    CHECK(X509_gmtime_adj(X509_getm_notBefore(cert), days.from * DAY_S) != NULL);
    CHECK(X509_gmtime_adj(X509_getm_notAfter(cert), days.until * DAY_S) != NULL);
    CHECK(X509_sign(cert, signer, EVP_sha256()) > 0 && PEM_write_bio_X509(to, cert) == 1);
    X509_free(cert);
}

/* Returns a file with a key, n copies of its issuer, and its certificate. */
static BIO *file_with(const struct days *copies, size_t n, struct kl_bytes *text)
{
    EVP_PKEY *key = EVP_EC_gen("P-256"), *root = EVP_EC_gen("P-256");
    BIO *file = BIO_new(BIO_s_mem());
    char *start = NULL;

    CHECK(PEM_write_bio_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL) == 1);
    for (size_t i = 0; i < n; i++) {
        write_certificate("root", root, "root", root, copies[i], file);
    }
    write_certificate("web", key, "root", root, (struct days){0, LEAF_DAYS}, file);
    text->len = (size_t)BIO_get_mem_data(file, &start);
    text->ptr = (const uint8_t *)start;
    EVP_PKEY_free(key);
    EVP_PKEY_free(root);
    return file;
}

static void import_with(struct fix *f, const struct days *copies, size_t n)
{
    Kluis__V1__CertificateImportRequest req = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
    struct kl_bytes text;
    BIO *file = file_with(copies, n, &text);

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.file = (ProtobufCBinaryData){text.len, (uint8_t *)(uintptr_t)text.ptr};
    CHECK_OK(call_status(f, CERTIFICATES "Import", &req.base));
    BIO_free(file);
}

static void import_chain(struct fix *f)
{
    import_with(f, &(struct days){0, ISSUER_DAYS}, 1);
}

/* Returns the end of the chain that a list of secrets shows, and checks that it is in `days`. */
static uint64_t listed_end_s(struct fix *f, long days)
{
    Kluis__V1__SecretListRequest req = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
    const Kluis__V1__Attributes *listed;
    struct answer a;
    uint64_t end_s;

    req.vault = TEXT("vault");
    a = call(f, "/kluis.v1.Secrets/List", &req.base);
    CHECK_OK(a.st);
    listed = ((Kluis__V1__SecretListResponse *)a.response)->secrets[0]->attributes;
    end_s = listed->chain_end_s;
    CHECK_EQ((listed->expires_s - end_s) / DAY_S, LEAF_DAYS - days);
    answer_free(&a);
    return end_s;
}

/* Checks the stored end, and whether the expiry event and the notification precede end_s. */
static void check_schedule(struct fix *f, uint64_t end_s, bool follows)
{
    struct kl_kv_view kv_view = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&kv_view);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;

    CHECK_OK(kl_core_vault(&view, NULL, "vault", KL_WANT_LIVE, &vault));
    CHECK_OK(kl_core_object(&view, NULL, kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                            KL_KIND_CERTIFICATE, "web", KL_WANT_LIVE, &object));
    CHECK_EQ(object->chain_end_s, follows ? end_s : 0);
    CHECK_EQ(object->expiry_ms == (end_s - KL_EXPIRY_NOTICE_DAYS * DAY_S) * 1000, follows);
    CHECK_EQ(object->due_ms != 0 && object->due_ms < end_s * 1000, follows);
    kl_pb_wipe_free(&object->base, &kl_pb_allocator);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
}

static enum kl_status read_chain(struct fix *f)
{
    Kluis__V1__ActRequest req = KLUIS__V1__ACT_REQUEST__INIT;
    const struct ask ask = {.method = "/kluis.v1.Internal/Act",
                            .request = &req.base,
                            .from_node = 1,
                            .token = "",
                            .no_request_id = true};
    struct answer a;
    enum kl_status st;

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.group = 1;
    req.kind = KL_KIND_CERTIFICATE;
    req.read_chain = true;
    a = fix_ask(f, &ask);
    st = a.st;
    answer_free(&a);
    return st;
}

TEST(chain_end, is_listed_at_once_and_stored_from_level_20)
{
    struct fix *f = web_fixture(KL_LEVEL_19);
    uint64_t end_s;

    import_chain(f);
    end_s = listed_end_s(f, ISSUER_DAYS);
    CHECK(read_chain(f) != KL_OK);
    check_schedule(f, end_s, false);
    fix_raise(f, 1, KL_LEVEL_20);
    for (int i = 0; i < 2; i++) {
        CHECK_OK(read_chain(f));
        check_schedule(f, end_s, true);
    }
    CHECK_EQ(listed_end_s(f, ISSUER_DAYS), end_s);
    import_chain(f);
    check_schedule(f, listed_end_s(f, ISSUER_DAYS), true);
    fix_free(f);
}

TEST(chain_end, follows_copies_of_an_issuer_until_a_gap)
{
    static const struct {
        struct days copies[2];
        long end;
    } cases[] = {
        {{{-9, 20}, {10, 200}}, 200},
        {{{-9, 20}, {30, 200}}, 20},
        {{{60, 200}, {-9, -3}}, -3},
    };
    struct fix *f = web_fixture(KL_LEVEL_20);

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        import_with(f, cases[i].copies, 2);
        (void)listed_end_s(f, cases[i].end);
    }
    fix_free(f);
}

TEST(chain_end, is_notified_before_the_end_of_the_certificate)
{
    Kluis__Store__LifetimeAction action = KLUIS__STORE__LIFETIME_ACTION__INIT, *actions = &action;
    Kluis__Store__LifetimePolicy policy = KLUIS__STORE__LIFETIME_POLICY__INIT;
    Kluis__Store__ObjectRecord object = KLUIS__STORE__OBJECT_RECORD__INIT;
    Kluis__Store__Attributes dates = KLUIS__STORE__ATTRIBUTES__INIT;
    /* The end of the chain, and the notifications at 50% of a validity from 1000 to 2000. */
    static const uint64_t cases[][4] = {
        {1200, 1100, 1500}, {1800, 1400}, {900, 1500}, {2000, 1500}};
    enum kl_lifetime_action due;

    action.action = KL_LIFETIME_NOTIFY;
    action.percent = 50;
    policy.actions = &actions;
    policy.n_actions = 1;
    object.lifetime = &policy;
    dates.not_before_s = 1000;
    dates.expires_s = 2000;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const uint64_t *expected = cases[i];

        object.chain_end_s = *expected;
        object.noted_ms = 0;
        do {
            object.noted_ms = kl_lifetime_due(&object, &dates, KL_DAY_MS, &due);
            CHECK_EQ(object.noted_ms, *++expected * 1000);
        } while (*expected != 0);
    }
}

TEST(chain_end, an_expired_copy_of_an_issuer_does_not_come_first)
{
    struct kl_x509_chain chain = {.n = 0};
    struct kl_flaw flaw = {.field = ""};
    struct kl_pkey *key = NULL;
    struct kl_bytes text;
    BIO *file = file_with((struct days[]){{-9, -3}, {-9, 20}, {-9, 200}}, 3, &text);
    bool pkcs12;

    CHECK_OK(kl_certificate_read(text, NULL, &key, &chain, &pkcs12, &flaw));
    CHECK_EQ(chain.given[1], 1);
    kl_chain_wipe(&chain);
    kl_pkey_free(key);
    BIO_free(file);
}

TEST(chain_end, ignores_a_copy_under_an_expired_root)
{
    EVP_PKEY *key = EVP_EC_gen("P-256"); /* The signatures are not checked. */
    struct kl_x509_chain chain = {.n = 0};
    struct kl_flaw flaw = {.field = ""};
    struct kl_chain_limits limits;
    BIO *file = BIO_new(BIO_s_mem());
    const uint64_t now_s = kl_clock_wall_ms(&kl_real_clock) / 1000;
    char *text = NULL;
    long n;

    write_certificate("web", key, "issuing", key, (struct days){-9, 300}, file);
    write_certificate("issuing", key, "old", key, (struct days){-9, 900}, file);
    write_certificate("issuing", key, "new", key, (struct days){-9, 200}, file);
    write_certificate("old", key, "old", key, (struct days){-9, -3}, file);
    n = BIO_get_mem_data(file, &text);
    CHECK_OK(kl_chain_read(kl_bytes_of(text, (size_t)n), &chain, &flaw));
    CHECK_OK(kl_issuance_limits(&chain, now_s, &limits));
    CHECK_EQ((limits.not_after_s - now_s) / DAY_S, 200);
    kl_chain_wipe(&chain);
    BIO_free(file);
    EVP_PKEY_free(key);
}
