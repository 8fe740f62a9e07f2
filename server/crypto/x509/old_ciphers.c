/* Loads OpenSSL's legacy provider into a separate library context. */
#include "server/crypto/x509/old_ciphers.h"

#include "common/fips.h"

#include <openssl/err.h>
#include <openssl/provider.h>

void kl_old_ciphers_end(struct kl_old_ciphers *old)
{
    for (size_t i = 0; i < 2; i++) {
        if (old->each[i] != NULL) {
            (void)OSSL_PROVIDER_unload(old->each[i]);
        }
    }
    OSSL_LIB_CTX_free(old->ctx);
    *old = (struct kl_old_ciphers){NULL, {NULL, NULL}};
}

void kl_old_ciphers_begin(struct kl_old_ciphers *old)
{
    *old = (struct kl_old_ciphers){kl_fips_only() ? NULL : OSSL_LIB_CTX_new(), {NULL, NULL}};
    if (old->ctx != NULL) {
        old->each[0] = OSSL_PROVIDER_load(old->ctx, "default");
        old->each[1] = OSSL_PROVIDER_load(old->ctx, "legacy");
    }
    if (old->each[0] == NULL || old->each[1] == NULL) {
        kl_old_ciphers_end(old);
        ERR_clear_error();
    }
}

PKCS12 *kl_old_pkcs12_new(const struct kl_old_ciphers *old)
{
    return PKCS12_init_ex(NID_pkcs7_data, old->ctx, NULL);
}
