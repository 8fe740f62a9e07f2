/* Implements segment.h. */
#include "server/crypto/backup/segment.h"

#include "common/alloc.h"
#include "server/crypto/keyring/ring.h"

enum {
    HEAD = KL_ARCHIVE_SEGMENT_HEAD,
    AT_SALT = KL_ARCHIVE_SEGMENT_AT_SALT,
    SALT_LEN = HEAD - AT_SALT,
};

/* A zero nonce is safe, because the random salt makes the key unique. */
static const uint8_t nonce[KL_NONCE_LEN];

static enum kl_status derive(const struct kl_keyring *ring, uint32_t root_id, const uint8_t *head,
                             uint8_t key[KL_KEY_LEN])
{
    uint8_t root[KL_KEY_LEN];
    enum kl_status st = kl_ring_archive_root(ring, root_id, root);

    if (st == KL_OK) {
        st = kl_hkdf(kl_bytes_of(root, KL_KEY_LEN), kl_bytes_of(head + AT_SALT, SALT_LEN),
                     kl_bytes_str("kluis archive segment 1"), key, KL_KEY_LEN);
    }
    kl_wipe(root, sizeof root);
    return st;
}

enum kl_status kl_archive_segment_seal(struct kl_keyring *ring,
                                       const struct kl_archive_segment *head,
                                       struct kl_bytes entries, struct kl_buf *out)
{
    uint8_t key[KL_KEY_LEN];
    uint8_t *p = NULL;
    enum kl_status st = kl_buf_grow(out, KL_ARCHIVE_MARK_LEN + entries.len, &p);

    if (st != KL_OK) {
        return st;
    }
    kl_archive_segment_write(head, entries.len, p);
    st = ring->entropy.fill(ring->entropy.ctx, p + AT_SALT, SALT_LEN);
    st = st == KL_OK ? derive(ring, head->root, p, key) : st;
    st = st == KL_OK ? kl_aead_seal(ring->cipher, key, nonce, kl_bytes_of(p, HEAD), entries,
                                    p + HEAD, p + HEAD + entries.len)
                     : st;
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_archive_segment_open(struct kl_keyring *ring, struct kl_bytes segment,
                                       struct kl_archive_segment *head, struct kl_buf *entries)
{
    uint8_t key[KL_KEY_LEN];
    uint8_t nothing[1];
    uint8_t *p = nothing;
    size_t len = 0;
    enum kl_status st = kl_archive_segment_peek(segment, head, &len);

    if (st != KL_OK || len != segment.len) {
        return st != KL_OK ? st : len > segment.len ? KL_BLOB_TRUNCATED : KL_BLOB_TAMPERED;
    }
    len -= KL_ARCHIVE_MARK_LEN;
    kl_buf_clear(entries);
    st = len == 0 ? KL_OK : kl_buf_grow(entries, len, &p);
    st = st == KL_OK ? derive(ring, head->root, segment.ptr, key) : st;
    st = st == KL_OK
             ? kl_aead_open(ring->cipher, key, nonce, kl_bytes_of(segment.ptr, HEAD),
                            kl_bytes_of(segment.ptr + HEAD, len), segment.ptr + HEAD + len, p)
             : st;
    kl_wipe(key, sizeof key);
    return st == KL_SEALED || st == KL_CRYPTO ? KL_BLOB_TAMPERED : st;
}
