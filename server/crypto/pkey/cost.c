/*
 * Limits the work of opening password-protected files. Such a file sets its own number of key
 * derivation rounds, which can be billions, so the rounds are counted before any is run.
 */
#include "server/crypto/pkey/impl.h"

#include <openssl/asn1t.h>
#include <openssl/objects.h>
#include <openssl/pkcs12.h>

static bool spend(uint64_t *left, const ASN1_INTEGER *rounds, uint64_t times)
{
    uint64_t n = 1; /* OpenSSL uses one round if the file gives no count. */

    if (rounds != NULL && ASN1_INTEGER_get_uint64(&n, rounds) != 1) {
        return false;
    }
    if (n > *left || (times != 0 && n > *left / times)) {
        return false;
    }
    *left -= n * times;
    return true;
}

/* Charges scrypt's rounds to the budget. One takes about as long as a round of PBKDF2. */
static bool spend_scrypt(const X509_ALGOR *kdf, uint64_t *left)
{
    SCRYPT_PARAMS *p = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(SCRYPT_PARAMS), kdf->parameter);
    uint64_t r = 0;
    uint64_t lanes = 0;
    bool ok = p != NULL && ASN1_INTEGER_get_uint64(&r, p->blockSize) == 1 &&
              ASN1_INTEGER_get_uint64(&lanes, p->parallelizationParameter) == 1 && r != 0 &&
              r < UINT32_MAX && lanes < UINT32_MAX && spend(left, p->costParameter, r * lanes);

    SCRYPT_PARAMS_free(p);
    return ok;
}

/* The parameters of PBMAC1 have the same form as those of PBES2 (RFC 8018, A.4 and A.5). */
static bool spend_pbes2(const X509_ALGOR *algorithm, uint64_t *left, uint64_t times)
{
    PBE2PARAM *p = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(PBE2PARAM), algorithm->parameter);
    PBKDF2PARAM *kdf = NULL;
    bool ok = false;

    if (p != NULL && OBJ_obj2nid(p->keyfunc->algorithm) == NID_id_scrypt) {
        ok = spend_scrypt(p->keyfunc, left);
    } else if (p != NULL) {
        kdf = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(PBKDF2PARAM), p->keyfunc->parameter);
        /* OpenSSL rejects unparsable parameters too, so they cost nothing. */
        ok = kdf == NULL || spend(left, kdf->iter, times);
    }
    PBKDF2PARAM_free(kdf);
    PBE2PARAM_free(p);
    return ok;
}

bool kl_sealed_is_cheap(const X509_ALGOR *algorithm, uint64_t *left)
{
    PBEPARAM *p;
    bool ok;

    if (OBJ_obj2nid(algorithm->algorithm) == NID_pbes2) {
        return spend_pbes2(algorithm, left, 1);
    }
    p = ASN1_TYPE_unpack_sequence(ASN1_ITEM_rptr(PBEPARAM), algorithm->parameter);
    ok = p == NULL || spend(left, p->iter, 1);
    PBEPARAM_free(p);
    return ok;
}

bool kl_pkcs12_mac_is_cheap(const PKCS12 *file, uint64_t *left)
{
    /* The MAC may be tried with the password, an empty password and no password. */
    enum { TRIES = 3 };
    const ASN1_INTEGER *rounds = NULL;
    const X509_ALGOR *mac = NULL;

    if (PKCS12_mac_present(file) != 1) {
        return true;
    }
    PKCS12_get0_mac(NULL, &mac, NULL, &rounds, file);
    return OBJ_obj2nid(mac->algorithm) == NID_pbmac1 ? spend_pbes2(mac, left, TRIES)
                                                     : spend(left, rounds, TRIES);
}
