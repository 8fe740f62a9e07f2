/* Adapts to a machine whose OpenSSL offers only the algorithms of its FIPS provider. */
#ifndef KL_FIPS_H
#define KL_FIPS_H

#include <openssl/pkcs12.h>
#include <stdbool.h>

/* The start of every message of a node about something that this policy forbids. */
#define KL_FIPS_FORBIDS "the node's FIPS policy forbids "

enum { KL_PKCS12_SALT_LEN = 16, KL_PKCS12_ROUNDS = 2048 };

/* Returns true if openssl.cnf, or the kernel's FIPS mode, restricts OpenSSL to the FIPS provider.
 * It then lacks scrypt, P-256K, 3DES and the key derivation of PKCS#12. */
bool kl_fips_only(void);

/* Returns false if OpenSSL lacks even SHA-256, as when the policy demands a provider that is not
 * loaded. Its own errors do not show that cause. */
bool kl_openssl_has_algorithms(void);

/* Returns a PKCS#12 bag that owns the encrypted key. Returns NULL if the key is NULL, and when out
 * of memory, in which case it frees the key. */
PKCS12_SAFEBAG *kl_pkcs12_encrypted_bag(X509_SIG *key);

/* Returns a PKCS#12 bag with the key, or NULL when out of memory. Java reads only encrypted keys,
 * so the key is encrypted with PBKDF2, AES and an empty password, which protects nothing. If the
 * FIPS provider refuses that password, the key is not encrypted. */
PKCS12_SAFEBAG *kl_pkcs12_key_bag(PKCS8_PRIV_KEY_INFO *key, unsigned char salt[KL_PKCS12_SALT_LEN]);

#endif
