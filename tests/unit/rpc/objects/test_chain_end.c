/* Tests that the end of a chain is found for a certificate that was stored below level 20. */
#include "server/core/core.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "tests/unit/rpc/objects/lifetimes.h"

#include <openssl/pem.h>

enum { DAY_S = 86400, ISSUER_DAYS = 100, LEAF_DAYS = 300 };

static void write_certificate(const char *name, EVP_PKEY *key, EVP_PKEY *signer, long days, BIO *to)
{
    X509 *cert = X509_new();

    CHECK(cert != NULL && X509_set_pubkey(cert, key) == 1);
    CHECK(X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), "CN", MBSTRING_ASC,
                                     (const unsigned char *)name, -1, -1, 0) == 1);
    CHECK(X509_NAME_add_entry_by_txt(X509_get_issuer_name(cert), "CN", MBSTRING_ASC,
                                     (const unsigned char *)"root", -1, -1, 0) == 1);
    CHECK(X509_gmtime_adj(X509_getm_notBefore(cert), 0) != NULL);
    CHECK(X509_gmtime_adj(X509_getm_notAfter(cert), days * DAY_S) != NULL);
    CHECK(X509_sign(cert, signer, EVP_sha256()) > 0 && PEM_write_bio_X509(to, cert) == 1);
    X509_free(cert);
}

static void import_chain(struct fix *f)
{
    Kluis__V1__CertificateImportRequest req = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
    EVP_PKEY *key = EVP_EC_gen("P-256"), *root = EVP_EC_gen("P-256");
    BIO *file = BIO_new(BIO_s_mem());
    char *text = NULL;

    CHECK(PEM_write_bio_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL) == 1);
    write_certificate("root", root, root, ISSUER_DAYS, file);
    write_certificate("web", key, root, LEAF_DAYS, file);
    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.file.len = (size_t)BIO_get_mem_data(file, &text);
    req.file.data = (uint8_t *)text;
    CHECK_OK(call_status(f, CERTIFICATES "Import", &req.base));
    BIO_free(file);
    EVP_PKEY_free(key);
    EVP_PKEY_free(root);
}

/* Returns the end of the chain that a list of secrets shows. */
static uint64_t listed_end_s(struct fix *f)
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
    CHECK_EQ((listed->expires_s - end_s) / DAY_S, LEAF_DAYS - ISSUER_DAYS);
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
    end_s = listed_end_s(f);
    CHECK(read_chain(f) != KL_OK);
    check_schedule(f, end_s, false);
    fix_raise(f, 1, KL_LEVEL_20);
    for (int i = 0; i < 2; i++) {
        CHECK_OK(read_chain(f));
        check_schedule(f, end_s, true);
    }
    CHECK_EQ(listed_end_s(f), end_s);
    import_chain(f);
    check_schedule(f, listed_end_s(f), true);
    fix_free(f);
}
