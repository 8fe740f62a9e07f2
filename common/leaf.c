/* Implements leaf.h. */
#include "common/leaf.h"

#include "common/limits.h"
#include "common/text.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>

/* Adds the certificates that follow each other in DER, without duplicates. Returns false if the
 * data has anything else but padding. */
static bool add_der(STACK_OF(X509) * certs, const uint8_t *p, const uint8_t *end)
{
    bool ok = true;

    while (ok && p < end) {
        X509 *cert;

        if (strchr(" \t\r\n", *p) != NULL) {
            p++;
            continue;
        }
        cert = d2i_X509(NULL, &p, end - p);
        ok = cert != NULL &&
             X509_add_cert(certs, cert, X509_ADD_FLAG_UP_REF | X509_ADD_FLAG_NO_DUP) == 1;
        X509_free(cert);
    }
    return ok;
}

/* Adds the certificates of all blocks. Returns false if a block is neither a certificate nor one of
 * the things that are often saved with it. */
static bool add_pem(STACK_OF(X509) * certs, const struct kl_pem *pem)
{
    BIO *in = BIO_new_mem_buf(pem->blocks.ptr, (int)pem->blocks.len);
    bool ok = in != NULL;

    for (unsigned i = 0; ok && i < pem->n; i++) {
        char *name = NULL, *header = NULL;
        uint8_t *der = NULL;
        long n = 0;

        ok = PEM_read_bio(in, &name, &header, &der, &n) == 1 &&
             (strstr(name, " KEY") != NULL || strstr(name, " PARAMETERS") != NULL ||
              strstr(name, " REQUEST") != NULL || add_der(certs, der, der + n));
        OPENSSL_free(name);
        OPENSSL_free(header);
        OPENSSL_clear_free(der, (size_t)n);
    }
    BIO_free(in);
    return ok;
}

/* Returns the only certificate that has issued none of the others, or NULL. */
static X509 *leaf_of(STACK_OF(X509) * certs)
{
    X509 *leaf = NULL;
    unsigned leaves = 0;

    /* The limit bounds the signatures that are checked. */
    for (int i = 0; i < sk_X509_num(certs) && sk_X509_num(certs) <= KL_CHAIN_MAX; i++) {
        X509 *cert = sk_X509_value(certs, i);
        bool issuer = false;

        for (int k = 0; !issuer && k < sk_X509_num(certs); k++) {
            issuer = k != i && X509_check_issued(cert, sk_X509_value(certs, k)) == X509_V_OK &&
                     X509_verify(sk_X509_value(certs, k), X509_get0_pubkey(cert)) == 1;
        }
        leaf = issuer ? leaf : cert;
        leaves += !issuer;
    }
    return leaves == 1 ? leaf : NULL;
}

static enum kl_status put_der(X509 *cert, struct kl_buf *der)
{
    const int n = i2d_X509(cert, NULL);
    uint8_t *to = NULL;
    const enum kl_status st = n <= 0 ? KL_NO_MEMORY : kl_buf_grow(der, (size_t)n, &to);

    if (st == KL_OK) {
        (void)i2d_X509(cert, &to);
    }
    return st;
}

enum kl_status kl_leaf_read(struct kl_bytes file, struct kl_buf *der, char why[KL_LEAF_WHY_LEN])
{
    struct kl_buf room = KL_BUF(kl_pem_room(file.len));
    STACK_OF(X509) *certs = sk_X509_new_null();
    struct kl_pem pem;
    uint8_t *at = NULL;
    X509 *leaf;
    bool whole;
    enum kl_status st =
        certs == NULL ? KL_NO_MEMORY : kl_buf_grow(&room, kl_pem_room(file.len), &at);

    if (st != KL_OK) {
        goto out;
    }
    whole = kl_pem_extract(file, (char *)at, &pem);
    whole =
        pem.n == 0 ? add_der(certs, file.ptr, file.ptr + file.len) : add_pem(certs, &pem) && whole;
    st = KL_INVALID_ARGUMENT;
    if (!whole && pem.other == NULL && pem.stray_line != 0) {
        (void)snprintf(why, KL_LEAF_WHY_LEN, "line %u of the file " KL_PEM_STRAY, pem.stray_line);
    } else if (!whole || sk_X509_num(certs) == 0) {
        (void)snprintf(why, KL_LEAF_WHY_LEN, "the file has %s; give a PEM or DER certificate file",
                       sk_X509_num(certs) == 0 ? "no certificate"
                                               : "a part that is damaged or in another format");
    } else if ((leaf = leaf_of(certs)) == NULL) {
        (void)snprintf(why, KL_LEAF_WHY_LEN,
                       "the file has %d certificates that are not one chain; add each of the "
                       "service's certificates from a file of its own",
                       sk_X509_num(certs));
    } else {
        st = put_der(leaf, der);
    }
out:
    sk_X509_pop_free(certs, X509_free);
    kl_buf_wipe(&room);
    ERR_clear_error();
    return st;
}
