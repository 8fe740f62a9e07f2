/*
 * Support for old PKCS#12 files, such as those from `openssl pkcs12 -legacy`, which encrypt
 * certificates with 40-bit RC2. OpenSSL has that cipher in its legacy provider, which is loaded
 * only to read such files.
 */
#ifndef KL_CRYPTO_X509_OLD_CIPHERS_H
#define KL_CRYPTO_X509_OLD_CIPHERS_H

#include <openssl/pkcs12.h>

struct kl_old_ciphers {
    OSSL_LIB_CTX *ctx;
    OSSL_PROVIDER *each[2];
};
/* Loads the legacy provider. If it is not installed, as some systems package it separately, only
 * modern ciphers are available. Under the FIPS policy it loads nothing, because the separate
 * context would evade that policy. */
void kl_old_ciphers_begin(struct kl_old_ciphers *old);
/* Unloads the provider. Call it after freeing everything that was read with it. */
void kl_old_ciphers_end(struct kl_old_ciphers *old);
/* Returns an empty PKCS12 to decode into, or NULL when out of memory. */
PKCS12 *kl_old_pkcs12_new(const struct kl_old_ciphers *old);

#endif
