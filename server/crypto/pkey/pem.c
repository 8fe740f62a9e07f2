/*
 * Walks over the blocks of an imported PEM file. OpenSSL skips whatever it does not look for, so
 * this file makes sure that no key or certificate is dropped without an error.
 */
#include "server/crypto/pkey/impl.h"

#include "common/text.h"

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <string.h>

enum { LABEL_MAX = 40 };

static enum kl_status walk(const struct kl_pem *pem, kl_pem_fn fn, void *arg, const char *field,
                           struct kl_flaw *flaw)
{
    BIO *in = BIO_new_mem_buf(pem->blocks.ptr, (int)pem->blocks.len);
    struct kl_pem_block b;
    enum kl_status st = in == NULL ? KL_NO_MEMORY : KL_OK;

    for (b.number = 1; st == KL_OK && b.number <= pem->n; b.number++) {
        if (PEM_read_bio(in, &b.name, &b.header, &b.der, &b.len) != 1) {
            st = ERR_GET_REASON(ERR_peek_last_error()) == ERR_R_MALLOC_FAILURE
                     ? KL_NO_MEMORY
                     : kl_flaw(flaw, KL_INVALID_ARGUMENT, field,
                               "PEM block %u is damaged; copy it again", b.number);
            break;
        }
        st = fn(arg, &b);
        OPENSSL_free(b.name);
        OPENSSL_free(b.header);
        OPENSSL_clear_free(b.der, (size_t)b.len);
    }
    BIO_free(in);
    return st;
}

enum kl_status kl_pem_blocks(struct kl_bytes text, kl_pem_fn fn, void *arg, const char *field,
                             struct kl_flaw *flaw)
{
    struct kl_buf room = KL_BUF(kl_pem_room(text.len));
    struct kl_pem pem;
    uint8_t *at = NULL;
    enum kl_status st = kl_buf_grow(&room, kl_pem_room(text.len), &at);

    if (st != KL_OK) {
        return st;
    }
    if (kl_pem_extract(text, (char *)at, &pem)) {
        st = walk(&pem, fn, arg, field, flaw);
    } else if (pem.other != NULL) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                     "besides PEM, the file holds %s; convert that part to PEM, or remove it",
                     pem.other);
    } else {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, field, "line %u of the file " KL_PEM_STRAY,
                     pem.stray_line);
    }
    kl_buf_wipe(&room);
    return st;
}

bool kl_pem_is_private_key(const struct kl_pem_block *block)
{
    static const char ending[] = "PRIVATE KEY";
    const size_t len = strlen(block->name);

    return len >= sizeof ending - 1 && strcmp(block->name + len - (sizeof ending - 1), ending) == 0;
}

static bool is_among(const uint8_t *der, size_t len, const struct kl_buf *known, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (memmem(known[i].ptr, known[i].len, der, len) != NULL) {
            return true;
        }
    }
    return false;
}

/* Returns true if one of the encodings has the block's public key, in either form of an EC point. */
static bool is_known(const struct kl_pem_block *block, const struct kl_buf *known, size_t n)
{
    static const char *const forms[] = {"uncompressed", "compressed"};
    const uint8_t *p = block->der;
    bool found = is_among(block->der, (size_t)block->len, known, n);
    EVP_PKEY *key = found ? NULL : d2i_PUBKEY(NULL, &p, block->len);

    for (size_t i = 0; key != NULL && p == block->der + block->len && !found && i < 2; i++) {
        uint8_t *der = NULL;
        int len;

        (void)EVP_PKEY_set_utf8_string_param(key, OSSL_PKEY_PARAM_EC_POINT_CONVERSION_FORMAT,
                                             forms[i]);
        len = i2d_PUBKEY(key, &der);
        found = len > 0 && is_among(der, (size_t)len, known, n);
        OPENSSL_free(der);
    }
    EVP_PKEY_free(key);
    return found;
}

enum kl_status kl_pem_check_rest(const struct kl_pem_block *block, const struct kl_buf *known,
                                 size_t n, struct kl_flaw *flaw)
{
    const bool public_key = strcmp(block->name, PEM_STRING_PUBLIC) == 0 ||
                            strcmp(block->name, PEM_STRING_RSA_PUBLIC) == 0;
    /* The label of a damaged block could hold a part of a key. */
    const size_t len = strspn(block->name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 #.");
    const bool plain = len <= LABEL_MAX && block->name[len] == '\0';

    return strcmp(block->name, PEM_STRING_ECPARAMETERS) == 0 ||
                   (public_key && is_known(block, known, n))
               ? KL_OK
               : kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                         "PEM block %u (%s) %s; remove it from the file", block->number,
                         plain ? block->name : "unknown label",
                         public_key ? "belongs to another key" : "would not be stored");
}

bool kl_der_ends_at(struct kl_bytes data, const uint8_t *at)
{
    while (at < data.ptr + data.len && memchr(" \t\r\n", *at, sizeof " \t\r\n") != NULL) {
        at++;
    }
    return at == data.ptr + data.len;
}
