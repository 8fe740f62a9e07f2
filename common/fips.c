/* Detects OpenSSL's FIPS policy, and packs keys for PKCS#12 files in a way that it allows. */
#include "common/fips.h"

#include <openssl/err.h>
#include <openssl/provider.h>

bool kl_fips_only(void)
{
    /* The first call loads openssl.cnf, which OSSL_PROVIDER_available() does not. */
    return EVP_default_properties_is_fips_enabled(NULL) == 1 ||
           (OSSL_PROVIDER_available(NULL, "fips") == 1 &&
            OSSL_PROVIDER_available(NULL, "default") != 1);
}

bool kl_openssl_has_algorithms(void)
{
    EVP_MD *digest = EVP_MD_fetch(NULL, "SHA2-256", NULL);
    const bool found = digest != NULL;

    EVP_MD_free(digest);
    ERR_clear_error();
    return found;
}

PKCS12_SAFEBAG *kl_pkcs12_encrypted_bag(X509_SIG *key)
{
    PKCS12_SAFEBAG *bag = key == NULL ? NULL : PKCS12_SAFEBAG_create0_pkcs8(key);

    if (bag == NULL) {
        X509_SIG_free(key);
    }
    return bag;
}

static PKCS12_SAFEBAG *plain_bag(const PKCS8_PRIV_KEY_INFO *key)
{
    PKCS8_PRIV_KEY_INFO *copy = ASN1_item_dup(ASN1_ITEM_rptr(PKCS8_PRIV_KEY_INFO), key);
    PKCS12_SAFEBAG *bag = copy == NULL ? NULL : PKCS12_SAFEBAG_create0_p8inf(copy);

    if (bag == NULL) {
        PKCS8_PRIV_KEY_INFO_free(copy);
    }
    return bag;
}

PKCS12_SAFEBAG *kl_pkcs12_key_bag(PKCS8_PRIV_KEY_INFO *key, unsigned char salt[KL_PKCS12_SALT_LEN])
{
    X509_ALGOR *scheme = PKCS5_pbe2_set_iv(EVP_aes_256_cbc(), KL_PKCS12_ROUNDS, salt,
                                           KL_PKCS12_SALT_LEN, salt, NID_hmacWithSHA256);
    X509_SIG *encrypted = scheme == NULL ? NULL : PKCS8_set0_pbe("", 0, key, scheme);

    if (encrypted == NULL) {
        X509_ALGOR_free(scheme);
        ERR_clear_error();
        return kl_fips_only() ? plain_bag(key) : NULL;
    }
    return kl_pkcs12_encrypted_bag(encrypted);
}
