/* Implements the HMAC chain that makes the audit log tamper-evident (see chain.h). */
#include "common/formats/chain.h"

#include "common/alloc.h"
#include "common/names.h"

#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/params.h>
#include <stdio.h>

static const char magic[] = {'k', 'l', 'c', 'h', 'a', 'i', 'n', '1'};
static const char number_key[] = ",\"record\":";
static const char mac_key[] = ",\"mac\":\"";

enum {
    DIGEST_LEN = 32,
    DIGITS_MAX = 20,
    MAC_KEY_LEN = sizeof mac_key - 1,
    END_LEN = MAC_KEY_LEN + 2 * KL_CHAIN_MAC_LEN + 2, /* Length of the record suffix ,"mac":"…"} */
    CHECKED_LEN = KL_CHAIN_SAVED_LEN - KL_CHAIN_MAC_LEN,
};

/* ---- keys ---- */

static enum kl_status keyed_hash(struct evp_mac_ctx_st *hmac, const uint8_t key[KL_CHAIN_KEY_LEN],
                                 const void *p, size_t n, uint8_t out[DIGEST_LEN])
{
    size_t len = 0;

    return EVP_MAC_init(hmac, key, KL_CHAIN_KEY_LEN, NULL) == 1 &&
                   EVP_MAC_update(hmac, p, n) == 1 &&
                   EVP_MAC_final(hmac, out, &len, DIGEST_LEN) == 1 && len == DIGEST_LEN
               ? KL_OK
               : KL_CRYPTO;
}

/* Derives a key as the HMAC of a fixed label. No record begins like a label, so the MAC of a record
 * can never equal a key. */
static enum kl_status derive(struct kl_chain *c, const uint8_t from[KL_CHAIN_KEY_LEN],
                             const char *word, uint8_t to[KL_CHAIN_KEY_LEN])
{
    return keyed_hash(c->hmac, from, word, strlen(word), to);
}

/* Starts an epoch: derives its first record key, and the following epoch's key, from the stored
 * epoch key. */
static enum kl_status begin_epoch(struct kl_chain *c)
{
    enum kl_status st = derive(c, c->epoch, "record", c->key);

    return st == KL_OK ? derive(c, c->epoch, "epoch", c->epoch) : st;
}

/* Advances the chain by one record, replacing the record key. */
static enum kl_status step(struct kl_chain *c)
{
    enum kl_status st =
        c->next % KL_CHAIN_EPOCH == 0 ? begin_epoch(c) : derive(c, c->key, "next", c->key);

    c->next += st == KL_OK;
    return st;
}

/* Initialises a chain with an HMAC-SHA256 context and no keys yet. */
static enum kl_status open_hash(struct kl_chain *c)
{
    char digest[] = "SHA256";
    const OSSL_PARAM params[] = {OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, digest, 0),
                                 OSSL_PARAM_END};
    EVP_MAC *mac = EVP_MAC_fetch(NULL, "HMAC", NULL);

    *c = (struct kl_chain){.hmac = mac == NULL ? NULL : EVP_MAC_CTX_new(mac), .next = 1};
    EVP_MAC_free(mac);
    return c->hmac != NULL && EVP_MAC_CTX_set_params(c->hmac, params) == 1 ? KL_OK : KL_CRYPTO;
}

enum kl_status kl_chain_begin(struct kl_chain *c, const uint8_t first[KL_CHAIN_KEY_LEN])
{
    enum kl_status st = open_hash(c);

    memcpy(c->epoch, first, KL_CHAIN_KEY_LEN);
    return st == KL_OK ? begin_epoch(c) : st;
}

void kl_chain_close(struct kl_chain *c)
{
    EVP_MAC_CTX_free(c->hmac);
    kl_wipe(c, sizeof *c);
}

bool kl_chain_same(const struct kl_chain *a, const struct kl_chain *b)
{
    return a->next == b->next && CRYPTO_memcmp(a->key, b->key, sizeof a->key) == 0 &&
           CRYPTO_memcmp(a->epoch, b->epoch, sizeof a->epoch) == 0;
}

enum kl_status kl_chain_forward(struct kl_chain *c, uint64_t number)
{
    enum kl_status st = number < c->next ? KL_INVALID_ARGUMENT : KL_OK;

    while (st == KL_OK && c->next != number) {
        const uint64_t epoch = (c->next - 1) / KL_CHAIN_EPOCH + 1;

        if ((number - 1) / KL_CHAIN_EPOCH >= epoch) {
            st = begin_epoch(c);
            c->next = st == KL_OK ? epoch * KL_CHAIN_EPOCH + 1 : c->next;
        } else {
            st = step(c);
        }
    }
    return st;
}

/* ---- files ---- */

enum kl_status kl_chain_save(const struct kl_chain *c, uint8_t out[KL_CHAIN_SAVED_LEN])
{
    uint8_t digest[DIGEST_LEN];
    enum kl_status st;

    memcpy(out, magic, sizeof magic);
    kl_put_be64(out + 8, c->next);
    memcpy(out + 16, c->key, KL_CHAIN_KEY_LEN);
    memcpy(out + 48, c->epoch, KL_CHAIN_KEY_LEN);
    st = keyed_hash(c->hmac, c->epoch, out, CHECKED_LEN, digest);
    memcpy(out + CHECKED_LEN, digest, KL_CHAIN_MAC_LEN);
    return st;
}

enum kl_status kl_chain_load(struct kl_chain *c, struct kl_bytes saved)
{
    uint8_t digest[DIGEST_LEN];
    enum kl_status st = open_hash(c);

    if (st != KL_OK) {
        return st;
    }
    if (saved.len != KL_CHAIN_SAVED_LEN || memcmp(saved.ptr, magic, sizeof magic) != 0) {
        return KL_CORRUPT;
    }
    c->next = kl_get_be64(saved.ptr + 8);
    memcpy(c->key, saved.ptr + 16, KL_CHAIN_KEY_LEN);
    memcpy(c->epoch, saved.ptr + 48, KL_CHAIN_KEY_LEN);
    st = keyed_hash(c->hmac, c->epoch, saved.ptr, CHECKED_LEN, digest);
    if (st == KL_OK &&
        (c->next == 0 || CRYPTO_memcmp(digest, saved.ptr + CHECKED_LEN, KL_CHAIN_MAC_LEN) != 0)) {
        st = KL_CORRUPT;
    }
    return st;
}

uint64_t kl_chain_oldest(struct kl_bytes file)
{
    uint64_t oldest = 0;

    if (file.len != KL_CHAIN_FILE_LEN) {
        return 0;
    }
    for (size_t at = KL_CHAIN_SAVED_LEN; at < file.len && kl_get_be64(file.ptr + at) != 0;
         at += 8) {
        oldest = kl_get_be64(file.ptr + at);
    }
    return oldest;
}

/* ---- lines ---- */

enum kl_status kl_chain_seal(struct kl_chain *c, struct kl_bytes line, struct kl_buf *out)
{
    const size_t start = out->len;
    char hex[2 * KL_CHAIN_MAC_LEN + 1];
    struct kl_chain before = *c;
    uint8_t digest[DIGEST_LEN];
    enum kl_status st = kl_buf_put(out, line.ptr, line.len - 2);

    if (st == KL_OK) {
        st = kl_buf_printf(out, "%s%llu", number_key, (unsigned long long)c->next);
    }
    if (st == KL_OK) {
        st = keyed_hash(c->hmac, c->key, out->ptr + start, out->len - start, digest);
    }
    if (st == KL_OK) {
        kl_hex_encode(digest, KL_CHAIN_MAC_LEN, hex);
        st = kl_buf_printf(out, "%s%s\"}\n", mac_key, hex);
    }
    if (st == KL_OK) {
        st = step(c);
    }
    if (st != KL_OK) {
        out->len = start;
        *c = before;
    }
    kl_wipe(&before, sizeof before);
    return st;
}

/* Returns the length of the line before its `,"mac":` suffix, or 0 if it has no such suffix. */
static size_t body_len(struct kl_bytes line)
{
    size_t n = line.len;
    size_t at;

    n -= n != 0 && line.ptr[n - 1] == '\n';
    if (n <= END_LEN || memcmp(line.ptr + n - 2, "\"}", 2) != 0) {
        return 0;
    }
    at = n - END_LEN;
    return memcmp(line.ptr + at, mac_key, MAC_KEY_LEN) == 0 ? at : 0;
}

uint64_t kl_chain_number(struct kl_bytes line)
{
    const size_t end = body_len(line);
    const size_t key_len = sizeof number_key - 1;
    size_t at = end;
    char digits[DIGITS_MAX + 1];
    uint64_t number = 0;

    while (at > 0 && end - at < DIGITS_MAX && line.ptr[at - 1] >= '0' && line.ptr[at - 1] <= '9') {
        at--;
    }
    if (at < key_len || memcmp(line.ptr + at - key_len, number_key, key_len) != 0) {
        return 0;
    }
    (void)snprintf(digits, sizeof digits, "%.*s", (int)(end - at), (const char *)line.ptr + at);
    return kl_number_parse(digits, 1, UINT64_MAX - 1, &number) == KL_OK ? number : 0;
}

enum kl_status kl_chain_check(struct kl_chain *c, struct kl_bytes line)
{
    const size_t n = body_len(line);
    char hex[2 * KL_CHAIN_MAC_LEN + 1];
    uint8_t digest[DIGEST_LEN];
    enum kl_status st;

    if (kl_chain_number(line) != c->next) {
        return KL_CORRUPT;
    }
    st = keyed_hash(c->hmac, c->key, line.ptr, n, digest);
    if (st != KL_OK) {
        return st;
    }
    /* The hex text is compared, so that changing "00ab" to "00AB" also counts as tampering. */
    kl_hex_encode(digest, KL_CHAIN_MAC_LEN, hex);
    return CRYPTO_memcmp(hex, line.ptr + n + MAC_KEY_LEN, 2 * KL_CHAIN_MAC_LEN) == 0 ? step(c)
                                                                                     : KL_CORRUPT;
}
