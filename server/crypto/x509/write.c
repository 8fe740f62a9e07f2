/*
 * Exports a certificate as the value of a secret, in Azure's format. The PKCS#12 file has no
 * password and is encrypted only because some programs require it; 3DES works with every version of
 * Java and Windows. The FIPS provider has neither 3DES nor the key derivation of the MAC, so under
 * that policy the file uses AES and has no MAC. The salts come from the version id, so every read
 * returns the same bytes.
 */
#include "server/crypto/x509/certificate.h"

#include "common/alloc.h"
#include "common/fips.h"
#include "server/crypto/private.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>

enum { ITERATIONS = 1 }; /* The password is empty, so more iterations would protect nothing. */

static X509 *parse(struct kl_bytes der)
{
    const uint8_t *p = der.ptr;

    return d2i_X509(NULL, &p, (long)der.len);
}

static struct kl_bytes view(ProtobufCBinaryData data)
{
    return kl_bytes_of(data.data, data.len);
}

/* Returns certificate i of the chain with the leaf inserted at leaf_at. */
static struct kl_bytes nth(struct kl_bytes leaf, size_t leaf_at, const ProtobufCBinaryData *chain,
                           size_t i)
{
    return i == leaf_at ? leaf : view(chain[i < leaf_at ? i : i - 1]);
}

/* ---- PEM ---- */

static bool put_pem(BIO *to, struct kl_bytes key, struct kl_bytes leaf, size_t leaf_at, size_t n,
                    const ProtobufCBinaryData *chain)
{
    bool ok =
        key.len == 0 || PEM_write_bio(to, PEM_STRING_PKCS8INF, "", key.ptr, (long)key.len) > 0;

    for (size_t i = 0; ok && i <= n; i++) {
        const struct kl_bytes der = nth(leaf, leaf_at, chain, i);

        ok = PEM_write_bio(to, PEM_STRING_X509, "", der.ptr, (long)der.len) > 0;
    }
    return ok;
}

/* ---- PKCS#12 ---- */

static bool add_certificate(STACK_OF(PKCS12_SAFEBAG) * *bags, struct kl_bytes der, bool leaf)
{
    X509 *cert = parse(der);
    PKCS12_SAFEBAG *bag = cert == NULL ? NULL : PKCS12_add_cert(bags, cert);
    uint8_t id[EVP_MAX_MD_SIZE];
    unsigned n = 0;
    bool ok = bag != NULL && (!leaf || (X509_digest(cert, EVP_sha1(), id, &n) == 1 &&
                                        PKCS12_add_localkeyid(bag, id, (int)n) == 1));

    X509_free(cert);
    return ok;
}

static PKCS12_SAFEBAG *key_bag(PKCS8_PRIV_KEY_INFO *key, uint8_t salt[KL_ID_LEN])
{
    if (kl_fips_only()) {
        return kl_pkcs12_key_bag(key, salt);
    }
    return kl_pkcs12_encrypted_bag(PKCS8_encrypt(NID_pbe_WithSHA1And3_Key_TripleDES_CBC, NULL, "",
                                                 0, salt, KL_ID_LEN, ITERATIONS, key));
}

static bool add_key(STACK_OF(PKCS12_SAFEBAG) * *bags, struct kl_bytes key, struct kl_bytes leaf,
                    uint8_t salt[KL_ID_LEN])
{
    const uint8_t *p = key.ptr;
    PKCS8_PRIV_KEY_INFO *info = d2i_PKCS8_PRIV_KEY_INFO(NULL, &p, (long)key.len);
    PKCS12_SAFEBAG *bag = info == NULL ? NULL : key_bag(info, salt);
    X509 *cert = parse(leaf);
    uint8_t id[EVP_MAX_MD_SIZE];
    unsigned n = 0;
    bool ok = bag != NULL && cert != NULL && X509_digest(cert, EVP_sha1(), id, &n) == 1 &&
              PKCS12_add_localkeyid(bag, id, (int)n) == 1;

    if (ok && *bags == NULL) {
        *bags = sk_PKCS12_SAFEBAG_new_null();
    }
    ok = ok && *bags != NULL && sk_PKCS12_SAFEBAG_push(*bags, bag) > 0;
    if (!ok) {
        PKCS12_SAFEBAG_free(bag);
    }
    X509_free(cert);
    PKCS8_PRIV_KEY_INFO_free(info);
    return ok;
}

/* Packs the bags into a safe and appends it. Frees the bags, even on failure. */
static bool add_safe(STACK_OF(PKCS7) * safes, STACK_OF(PKCS12_SAFEBAG) * bags)
{
    PKCS7 *safe = PKCS12_pack_p7data(bags);
    bool ok = safe != NULL && sk_PKCS7_push(safes, safe) > 0;

    if (!ok) {
        PKCS7_free(safe);
    }
    sk_PKCS12_SAFEBAG_pop_free(bags, PKCS12_SAFEBAG_free);
    return ok;
}

static PKCS12 *make_pkcs12(struct kl_bytes key, struct kl_bytes leaf, size_t leaf_at, size_t n,
                           const ProtobufCBinaryData *chain, uint8_t salt[KL_ID_LEN])
{
    STACK_OF(PKCS12_SAFEBAG) *certs = NULL;
    STACK_OF(PKCS12_SAFEBAG) *keys = NULL;
    STACK_OF(PKCS7) *safes = sk_PKCS7_new_null();
    PKCS12 *p12 = NULL;
    bool ok = true;

    for (size_t i = 0; ok && i <= n; i++) {
        ok = add_certificate(&certs, nth(leaf, leaf_at, chain, i), i == leaf_at);
    }
    ok = ok && (key.len == 0 || add_key(&keys, key, leaf, salt));
    ok = add_safe(safes, certs) && ok;
    if (keys != NULL) {
        ok = add_safe(safes, keys) && ok;
    }
    if (ok) {
        p12 = PKCS12_add_safes(safes, 0);
    }
    sk_PKCS7_pop_free(safes, PKCS7_free);
    if (p12 != NULL && !kl_fips_only() &&
        PKCS12_set_mac(p12, "", 0, salt, KL_ID_LEN, ITERATIONS, EVP_sha1()) != 1) {
        PKCS12_free(p12);
        p12 = NULL;
    }
    return p12;
}

/* Appends the PKCS#12 file as a single line of base64, as Azure does. */
static enum kl_status put_pkcs12(PKCS12 *p12, struct kl_buf *out)
{
    int n = i2d_PKCS12(p12, NULL);
    uint8_t *der = n <= 0 ? NULL : kl_private_alloc((size_t)n);
    uint8_t *at = der;
    uint8_t *to = NULL;
    enum kl_status st = der == NULL ? KL_NO_MEMORY : KL_OK;

    if (st == KL_OK) {
        (void)i2d_PKCS12(p12, &at);
        st = kl_buf_grow(out, ((size_t)n + 2) / 3 * 4 + 1, &to);
    }
    if (st == KL_OK) {
        (void)EVP_EncodeBlock(to, der, n);
        out->len--; /* Drop the NUL that EVP_EncodeBlock() appends. */
    }
    kl_private_free(der, n <= 0 ? 0 : (size_t)n);
    return st;
}

enum kl_status kl_certificate_write(const char *content_type, struct kl_bytes key,
                                    struct kl_bytes leaf, size_t leaf_at, size_t n,
                                    const ProtobufCBinaryData *chain, const uint8_t salt[KL_ID_LEN],
                                    struct kl_buf *out)
{
    uint8_t own_salt[KL_ID_LEN]; /* A copy, because OpenSSL takes the salt as non-const. */
    enum kl_status st = KL_CRYPTO;

    if (leaf_at > n) {
        return KL_CORRUPT;
    }
    memcpy(own_salt, salt, KL_ID_LEN);
    kl_private_enter();
    if (strcmp(content_type, KL_PEM_TYPE) == 0) {
        BIO *to = BIO_new(BIO_s_secmem());
        char *text = NULL;

        if (to != NULL && put_pem(to, key, leaf, leaf_at, n, chain)) {
            long len = BIO_get_mem_data(to, &text);

            st = kl_buf_put(out, text, (size_t)len);
        }
        BIO_free(to);
    } else {
        PKCS12 *p12 = make_pkcs12(key, leaf, leaf_at, n, chain, own_salt);

        st = p12 == NULL ? KL_CRYPTO : put_pkcs12(p12, out);
        PKCS12_free(p12);
    }
    ERR_clear_error();
    kl_private_leave();
    return st;
}
