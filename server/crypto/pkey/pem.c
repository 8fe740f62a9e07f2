/*
 * Walks over the blocks of an imported PEM file. OpenSSL skips whatever it does not look for, so
 * this file makes sure that no key or certificate is dropped without an error.
 */
#include "server/crypto/pkey/impl.h"

#include <openssl/pem.h>
#include <string.h>

enum { LABEL_MAX = 40 };

/* Counts a boundary outside the lines that are commented out. */
static unsigned count_boundaries(struct kl_bytes text, const char *boundary)
{
    const size_t len = strlen(boundary);
    bool comment = false;
    unsigned n = 0;

    for (size_t i = 0; i + len <= text.len; i++) {
        comment = text.ptr[i] != '\n' && (comment || text.ptr[i] == '#');
        n += !comment && memcmp(text.ptr + i, boundary, len) == 0; /* not secret */
    }
    return n;
}

/* Looks for the object identifier of an algorithm or a curve, which every key and certificate in
 * DER has. Bag attributes may hold other bytes that are not text. */
static bool holds_der(struct kl_bytes text)
{
    for (size_t i = 0; i + 2 < text.len; i++) {
        if (text.ptr[i] == V_ASN1_OBJECT && text.ptr[i + 1] < '\n' &&
            (text.ptr[i + 2] == 0x2a || text.ptr[i + 2] == 0x2b)) { /* 1.2 or 1.3 */
            return true;
        }
    }
    return false;
}

/* Returns the name of another format of which the text has a key or certificate, or NULL. */
static const char *other_format(struct kl_bytes text)
{
    return holds_der(text)                               ? "binary data in DER"
           : kl_text_holds(text, "\"kty\"")              ? "a JSON Web Key"
           : kl_text_holds(text, "PuTTY-User-Key-File-") ? "a PuTTY key"
                                                         : NULL;
}

enum kl_status kl_pem_blocks(struct kl_bytes text, kl_pem_fn fn, void *arg, const char *field,
                             struct kl_flaw *flaw)
{
    BIO *in = BIO_new_mem_buf(text.ptr, (int)text.len);
    struct kl_pem_block b = {.number = 0};
    enum kl_status st = in == NULL ? KL_NO_MEMORY : KL_OK;

    while (st == KL_OK && PEM_read_bio(in, &b.name, &b.header, &b.der, &b.len) == 1) {
        b.number++;
        st = fn(arg, &b);
        OPENSSL_free(b.name);
        OPENSSL_free(b.header);
        OPENSSL_clear_free(b.der, (size_t)b.len);
    }
    BIO_free(in);
    if (st == KL_OK && other_format(text) != NULL) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, KL_FIELD_REST,
                     "besides PEM, the file holds %s; convert that part to PEM, or remove it",
                     other_format(text));
    }
    if (st == KL_OK && (count_boundaries(text, "-----BEGIN ") > b.number ||
                        count_boundaries(text, "-----END ") > b.number)) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, field,
                     "a PEM block in the file is damaged; each block must be complete, with its "
                     "BEGIN and END on lines of their own");
    }
    return st;
}

bool kl_pem_is_private_key(const struct kl_pem_block *block)
{
    static const char ending[] = "PRIVATE KEY";
    const size_t len = strlen(block->name);

    return len >= sizeof ending - 1 && strcmp(block->name + len - (sizeof ending - 1), ending) == 0;
}

enum kl_status kl_pem_check_rest(const struct kl_pem_block *block, const struct kl_buf *known,
                                 size_t n, struct kl_flaw *flaw)
{
    const bool public_key = strcmp(block->name, PEM_STRING_PUBLIC) == 0 ||
                            strcmp(block->name, PEM_STRING_RSA_PUBLIC) == 0;
    /* The label of a damaged block could hold a part of a key. */
    const size_t len = strspn(block->name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789 #");
    const bool plain = len <= LABEL_MAX && block->name[len] == '\0';

    for (size_t i = 0; public_key && i < n; i++) {
        if (memmem(known[i].ptr, known[i].len, block->der, (size_t)block->len) != NULL) {
            return KL_OK;
        }
    }
    return strcmp(block->name, PEM_STRING_ECPARAMETERS) == 0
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
