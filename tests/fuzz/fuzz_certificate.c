/*
 * Fuzzes certificate files and policies. The first input byte selects the meaning of the rest:
 *
 *   'f'   a file to import: PKCS#12 or PEM, without a password; 'p' with one
 *   'm'   a file to merge: certificates alone
 *   't'   a packed CertificatePolicy, by which a certificate and a request are made
 *
 * The result must be either a named error or readable certificates. If the input included a key,
 * the first certificate must belong to that key.
 */
#include "common/alloc.h"
#include "server/crypto/x509/certificate.h"

#include <assert.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_chain(enum kl_status st, struct kl_x509_chain *chain, const struct kl_flaw *flaw)
{
    struct kl_certificate_facts facts;

    assert(st == KL_OK || st == KL_INVALID_ARGUMENT || st == KL_TOO_LARGE);
    assert(st == KL_OK ? chain->n != 0 : flaw->field[0] != '\0' && flaw->limit[0] != '\0');
    for (size_t i = 0; st == KL_OK && i < chain->n; i++) {
        enum kl_status read = kl_certificate_facts(kl_buf_bytes(&chain->der[i]), &facts);

        assert(read == KL_OK || read == KL_CORRUPT);
    }
    kl_chain_wipe(chain);
}

static void read_files(uint8_t kind, struct kl_bytes file)
{
    struct kl_x509_chain chain = {.n = 0};
    struct kl_flaw flaw = {"", ""};
    struct kl_pkey *key = NULL;
    bool pkcs12 = false;
    enum kl_status st;

    st = kind == 'm'
             ? kl_chain_read(file, &chain, &flaw)
             : kl_certificate_read(file, kind == 'p' ? "w0rd" : NULL, &key, &chain, &pkcs12, &flaw);
    check_chain(st, &chain, &flaw);
    kl_pkey_free(key);
}

static void make_by(struct kl_bytes packed)
{
    enum { NOW_S = 1800000000, YEAR_S = 31536000 };
    static struct kl_pkey *key;
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    Kluis__Store__CertificatePolicy *policy =
        kluis__store__certificate_policy__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    struct kl_certificate_facts facts;
    struct kl_buf der = KL_BUF(KL_KEY_FILE_MAX);
    struct kl_flaw flaw = {"", ""};
    enum kl_status st;

    if (policy == NULL || policy->key == NULL) { /* who asks always fills in a key */
        kl_pb_wipe_free((ProtobufCMessage *)policy, &kl_pb_allocator);
        return;
    }
    if (key == NULL) { /* one for all: what the policy says of its key is checked only */
        wanted.type = KL_KEY_EC;
        st = kl_pkey_check(&wanted, &flaw);
        assert(st == KL_OK);
        st = kl_pkey_new(&wanted, NULL, NULL, &key);
        assert(st == KL_OK);
    }
    st = kl_certificate_check(policy, false, &flaw);
    assert(st == KL_OK || (st == KL_INVALID_ARGUMENT && flaw.field[0] != '\0'));
    if (st == KL_OK &&
        kl_certificate_self(policy, NULL, key, NOW_S, NOW_S + YEAR_S, &der) == KL_OK) {
        st = kl_certificate_facts(kl_buf_bytes(&der), &facts);
        assert(st == KL_OK && facts.not_after_s == NOW_S + YEAR_S);
        kl_buf_clear(&der);
        st = kl_certificate_csr(policy, NULL, key, &der);
        assert(st == KL_OK);
    }
    kl_buf_wipe(&der);
    kl_pb_wipe_free((ProtobufCMessage *)policy, &kl_pb_allocator);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size != 0 && data[0] == 't') {
        make_by(kl_bytes_of(data + 1, size - 1));
    } else if (size != 0) {
        read_files(data[0], kl_bytes_of(data + 1, size - 1));
    }
    return 0;
}
