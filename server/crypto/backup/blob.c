/*
 * Writes and reads backup blobs. Integers are big-endian, and texts are padded with zeros.
 *
 *   offset  size  field
 *        0     8  "KLUISBAK"
 *        8     4  format: 1 for secrets, 4 for keys and certificates; plus 256 if the blob carries
 *                 its key. Releases before 0.20 also wrote 2 and 3, which have the layout of 4
 *       12     4  kind of the object
 *       16     8  bytes of the whole blob
 *       24     4  number of chunks, c
 *       28     4  number of versions
 *       32     8  applied index of the read it was made from
 *       40     8  creation of the object, Unix milliseconds
 *       48    16  id of the current version
 *       64    16  fingerprint of the geography root
 *       80    32  salt: random; or "TIME", 0 (2), Unix milliseconds of the writing (6), tag of the
 *                 vault (4), tag of the cluster or random (4), random (12)
 *      112    64  geography
 *      176    36  subscription, lower case
 *      212   128  name of the object
 *      340    16  tag over bytes 0..339
 *      356   232  the carried key (common/formats/recovery_file.h), if the format says so
 *        .        c chunks: ciphertext, then a tag of 16; all of KL_BLOB_CHUNK_MAX plaintext bytes
 *                 but the last, which has what is left (at least one)
 *
 * Inside the chunks, from format 2 on, first:
 *
 *        0     4  bytes of the packed ObjectRecord, r
 *        4     r  ObjectRecord with the object's policies alone
 *
 * and then, one after the other, for every version:
 *
 *        0     4  bytes of the packed VersionMeta, m
 *        4     4  bytes of the payload, p
 *        8   m+p  VersionMeta, payload
 *
 * HKDF-SHA256 derives two AES-256-GCM keys, one for the header and one for the chunks. Its key is
 * the geography root and its salt is the salt above. Its info is "kluis backup 1", followed by the
 * geography and the subscription, padded as in the header, and by any carried key. The salt makes
 * the keys unique to each blob, so nonces are counters. The header's nonce is 0. A chunk's nonce is
 * 4 bytes that are 1 for the last chunk and otherwise 0, then its index in 8 bytes. A chunk's
 * associated data is the header's tag, its index (4), the chunk count (4) and a final flag (1), so
 * chunks cannot be reordered, dropped or moved to another blob.
 *
 * All header fields have fixed offsets, so the reader finds the tag without trusting any of them.
 * The keys are derived from the geography and subscription in the header. If those were modified,
 * the tag does not match and the blob is reported as tampered. If they are genuine but not the
 * expected ones, the tag matches and the error can say so. The reader trusts the sizes only after
 * the header is authenticated, and the plaintext only after every chunk is.
 */
#include "server/crypto/backup/blob.h"

#include "common/alloc.h"
#include "common/formats/recovery_file.h"
#include "common/names.h"
#include "server/crypto/keyring/ring.h"

#include <assert.h>
#include <ctype.h>

enum {
    MAGIC_LEN = 8,
    SALT_LEN = 32,
    AT_FORMAT = 8,
    AT_KIND = 12,
    AT_TOTAL = 16,
    AT_CHUNKS = 24,
    AT_VERSIONS = 28,
    AT_INDEX = 32,
    AT_CREATED = 40,
    AT_CURRENT = 48,
    AT_ROOT_ID = 64,
    AT_SALT = 80,
    AT_WRITTEN = 84, /* This offset and the next lie within the salt. */
    AT_VAULT_TAG = 92,
    AT_CLUSTER_TAG = 96,
    AT_GEOGRAPHY = 112,
    AT_SUBSCRIPTION = 176,
    AT_NAME = 212,
    AT_TAG = 340,
    HEAD_LEN = AT_TAG + KL_TAG_LEN,
    GEOGRAPHY_LEN = AT_SUBSCRIPTION - AT_GEOGRAPHY,
    SUBSCRIPTION_LEN = AT_NAME - AT_SUBSCRIPTION,
    NAME_LEN = AT_TAG - AT_NAME,
    CHUNK_AAD_LEN = KL_TAG_LEN + 9,
    VERSION_HEAD_LEN = 8,
};

static_assert(GEOGRAPHY_LEN >= KL_LOCATION_MAX && NAME_LEN >= KL_OBJECT_NAME_MAX,
              "names must fit their header fields");
static_assert((int)HEAD_LEN == (int)KL_CARRIED_KEY_AT_BLOB, "the carried key follows the header");

static const char magic[] = "KLUISBAK";
/* The two zeros are also the high bytes of the 8-byte timestamp. */
static const uint8_t dated[] = {'T', 'I', 'M', 'E', 0, 0};
static const char key_info[] = "kluis backup 1";

struct blob_keys {
    uint8_t head[KL_KEY_LEN];
    uint8_t chunks[KL_KEY_LEN];
};

struct kl_blob_writer {
    struct kl_keyring *ring;
    struct kl_blob_head head;
    uint32_t added;
    struct kl_buf plain;
};

struct kl_blob_reader {
    struct kl_blob_head head;
    struct kl_buf plain; /* The plaintext of all chunks, already authenticated. */
    size_t first;        /* Offset of the first version in `plain`. */
    size_t at;           /* Offset of the next version to read. */
};

/* ---- shared by writer and reader ---- */

/* Returns the length of the key that follows this header, or 0. */
static size_t carried_len(const uint8_t *head)
{
    return (kl_get_be32(head + AT_FORMAT) & KL_CARRIES_KEY) != 0 ? KL_CARRIED_KEY_LEN : 0;
}

/* `head` includes the carried key. */
static enum kl_status derive(const struct kl_keyring *ring, const uint8_t *head,
                             struct blob_keys *keys)
{
    enum { AT_CARRIED = sizeof key_info - 1 + GEOGRAPHY_LEN + SUBSCRIPTION_LEN };
    uint8_t info[AT_CARRIED + KL_CARRIED_KEY_LEN];

    memcpy(info, key_info, sizeof key_info - 1);
    memcpy(info + sizeof key_info - 1, head + AT_GEOGRAPHY, GEOGRAPHY_LEN + SUBSCRIPTION_LEN);
    memcpy(info + AT_CARRIED, head + HEAD_LEN, carried_len(head));
    static_assert(sizeof *keys == (size_t)2 * KL_KEY_LEN, "no padding between the keys");
    return kl_hkdf(kl_bytes_of(kl_ring_geography_root(ring, head + AT_ROOT_ID), KL_KEY_LEN),
                   kl_bytes_of(head + AT_SALT, SALT_LEN),
                   kl_bytes_of(info, AT_CARRIED + carried_len(head)), keys->head, sizeof *keys);
}

static void chunk_binding(const uint8_t *head, uint32_t index, uint32_t count,
                          uint8_t nonce[KL_NONCE_LEN], uint8_t aad[CHUNK_AAD_LEN])
{
    bool final = index + 1 == count;

    kl_put_be32(nonce, final ? 1 : 0);
    kl_put_be64(nonce + 4, index);
    memcpy(aad, head + AT_TAG, KL_TAG_LEN);
    kl_put_be32(aad + KL_TAG_LEN, index);
    kl_put_be32(aad + KL_TAG_LEN + 4, count);
    aad[KL_TAG_LEN + 8] = final ? 1 : 0;
}

static size_t chunk_count(size_t plain_len)
{
    return (plain_len + KL_BLOB_CHUNK_MAX - 1) / KL_BLOB_CHUNK_MAX;
}

static size_t blob_len(const struct kl_blob_writer *w, size_t plain_len)
{
    const size_t carried = w->head.carried_key != NULL ? KL_CARRIED_KEY_LEN : 0;

    return HEAD_LEN + carried + plain_len + chunk_count(plain_len) * KL_TAG_LEN;
}

static void lower(char *text)
{
    for (; *text != '\0'; text++) {
        *text = (char)tolower((unsigned char)*text);
    }
}

static bool names_valid(const struct kl_blob_head *head)
{
    return kl_location_check(head->geography, NULL) == KL_OK &&
           kl_subscription_check(head->subscription, NULL) == KL_OK &&
           kl_object_name_check(head->name, NULL) == KL_OK;
}

/* Returns true if the metadata has the version id and attributes that a restore needs. */
static bool meta_is_whole(const Kluis__Store__VersionMeta *meta)
{
    return meta->version_id.len == KL_ID_LEN && meta->attributes != NULL;
}

/* ---- writer ---- */

enum kl_status kl_blob_writer_new(struct kl_keyring *ring, const struct kl_blob_head *head,
                                  struct kl_blob_writer **out)
{
    struct kl_blob_writer *w;

    if (!names_valid(head) || head->version_count == 0) {
        return KL_INVALID_ARGUMENT;
    }
    w = kl_calloc(1, sizeof *w);
    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    w->ring = ring;
    w->head = *head;
    lower(w->head.subscription);
    w->head.format = head->format == 0 ? KL_BLOB_PLAIN : head->format;
    w->plain = KL_BUF(KL_BLOB_MAX);
    *out = w;
    return KL_OK;
}

enum kl_status kl_blob_writer_policies(struct kl_blob_writer *w, struct kl_bytes packed)
{
    enum kl_status st;

    if (w->head.format == KL_BLOB_PLAIN || w->plain.len != 0 || packed.len > KL_RECORD_MAX) {
        return KL_INTERNAL;
    }
    st = kl_buf_put_be32(&w->plain, (uint32_t)packed.len);
    return st == KL_OK ? kl_buf_put(&w->plain, packed.ptr, packed.len) : st;
}

enum kl_status kl_blob_writer_add(struct kl_blob_writer *w, const struct kl_blob_version *version)
{
    size_t meta_len = kluis__store__version_meta__get_packed_size(version->meta);
    enum kl_status st;
    uint8_t *p;

    if (w->added == w->head.version_count) {
        return KL_INTERNAL;
    }
    if (!meta_is_whole(version->meta)) {
        return KL_CORRUPT; /* Fail now rather than write a backup that cannot be restored. */
    }
    if (meta_len > KL_RECORD_MAX || version->payload.len > KL_BLOB_MAX ||
        blob_len(w, w->plain.len + VERSION_HEAD_LEN + meta_len + version->payload.len) >
            KL_BLOB_MAX) {
        return KL_TOO_LARGE;
    }
    st = kl_buf_grow(&w->plain, VERSION_HEAD_LEN + meta_len + version->payload.len, &p);
    if (st != KL_OK) {
        return st;
    }
    kl_put_be32(p, (uint32_t)meta_len);
    kl_put_be32(p + 4, (uint32_t)version->payload.len);
    p += VERSION_HEAD_LEN;
    p += kluis__store__version_meta__pack(version->meta, p);
    if (version->payload.len != 0) {
        memcpy(p, version->payload.ptr, version->payload.len);
    }
    w->added++;
    return KL_OK;
}

/* Writes the header, except for its authentication tag, and the carried key. */
static enum kl_status put_head(const struct kl_blob_writer *w, uint8_t *head)
{
    enum kl_status st;

    kl_wipe(head, HEAD_LEN); /* Text fields are padded with zeros. */
    memcpy(head, magic, MAGIC_LEN);
    kl_put_be32(head + AT_FORMAT, w->head.format);
    if (w->head.carried_key != NULL) {
        kl_put_be32(head + AT_FORMAT, w->head.format + KL_CARRIES_KEY);
        memcpy(head + HEAD_LEN, w->head.carried_key, KL_CARRIED_KEY_LEN);
    }
    kl_put_be32(head + AT_KIND, w->head.kind);
    kl_put_be64(head + AT_TOTAL, blob_len(w, w->plain.len));
    kl_put_be32(head + AT_CHUNKS, (uint32_t)chunk_count(w->plain.len));
    kl_put_be32(head + AT_VERSIONS, w->head.version_count);
    kl_put_be64(head + AT_INDEX, w->head.applied_index);
    kl_put_be64(head + AT_CREATED, w->head.created_ms);
    memcpy(head + AT_CURRENT, w->head.current_version, KL_ID_LEN);
    memcpy(head + AT_ROOT_ID, w->ring->geography_root_ids[0], KL_ID_LEN);
    memcpy(head + AT_GEOGRAPHY, w->head.geography, strlen(w->head.geography));
    memcpy(head + AT_SUBSCRIPTION, w->head.subscription, SUBSCRIPTION_LEN);
    memcpy(head + AT_NAME, w->head.name, strlen(w->head.name));
    st = w->ring->entropy.fill(w->ring->entropy.ctx, head + AT_SALT, SALT_LEN);
    if (w->head.written_ms != 0) {
        kl_put_be64(head + AT_WRITTEN, w->head.written_ms);
        kl_put_be32(head + AT_VAULT_TAG, w->head.vault_tag);
        memcpy(head + AT_SALT, dated, sizeof dated);
    }
    if (w->head.cluster_tag != 0) {
        kl_put_be32(head + AT_CLUSTER_TAG, w->head.cluster_tag);
    }
    return st;
}

static enum kl_status seal_chunks(const struct kl_blob_writer *w, const struct blob_keys *keys,
                                  const uint8_t *head, uint8_t *to)
{
    uint32_t count = (uint32_t)chunk_count(w->plain.len);
    struct kl_bytes rest = kl_buf_bytes(&w->plain);
    enum kl_status st = KL_OK;

    for (uint32_t i = 0; st == KL_OK && i < count; i++) {
        size_t n = rest.len < KL_BLOB_CHUNK_MAX ? rest.len : KL_BLOB_CHUNK_MAX;
        uint8_t nonce[KL_NONCE_LEN];
        uint8_t aad[CHUNK_AAD_LEN];

        chunk_binding(head, i, count, nonce, aad);
        st = kl_aead_seal(w->ring->cipher, keys->chunks, nonce, kl_bytes_of(aad, sizeof aad),
                          kl_bytes_of(rest.ptr, n), to, to + n);
        to += n + KL_TAG_LEN;
        rest.ptr += n;
        rest.len -= n;
    }
    return st;
}

enum kl_status kl_blob_writer_finish(struct kl_blob_writer *w, struct kl_buf *out)
{
    static const uint8_t nonce[KL_NONCE_LEN];
    size_t before = out->len;
    struct blob_keys keys;
    enum kl_status st;
    uint8_t *blob;

    if (w->added != w->head.version_count) {
        return KL_INTERNAL;
    }
    assert(blob_len(w, w->plain.len) <=
           KL_BLOB_MAX); /* kl_blob_writer_add() enforces this limit. */
    st = kl_buf_grow(out, blob_len(w, w->plain.len), &blob);
    if (st != KL_OK) {
        return st;
    }
    st = put_head(w, blob);
    if (st == KL_OK) {
        st = derive(w->ring, blob, &keys);
    }
    if (st == KL_OK) {
        st = kl_aead_seal(w->ring->cipher, keys.head, nonce, kl_bytes_of(blob, AT_TAG),
                          kl_bytes_of(NULL, 0), NULL, blob + AT_TAG);
    }
    if (st == KL_OK) {
        st = seal_chunks(w, &keys, blob, blob + HEAD_LEN + carried_len(blob));
    }
    if (st != KL_OK) {
        kl_wipe(blob, out->len - before);
        out->len = before;
    }
    kl_wipe(&keys, sizeof keys);
    return st;
}

void kl_blob_writer_free(struct kl_blob_writer *w)
{
    if (w != NULL) {
        kl_buf_wipe(&w->plain);
        kl_free(w);
    }
}

/* ---- reader ---- */

/* Copies a zero-padded text field to out, which has room for len + 1 bytes. Returns false if the
 * padding contains a nonzero byte. */
static bool get_text(const uint8_t *p, size_t len, char *out)
{
    size_t n = strnlen((const char *)p, len);

    for (size_t i = n; i < len; i++) {
        if (p[i] != 0) {
            return false;
        }
    }
    memcpy(out, p, n);
    out[n] = '\0';
    return true;
}

enum kl_status kl_blob_peek(struct kl_bytes blob, struct kl_blob_head *head)
{
    struct kl_blob_head h = {.kind = 0};
    char name[NAME_LEN + 1];
    size_t n = blob.len < MAGIC_LEN ? blob.len : MAGIC_LEN;

    if (n == 0 || !kl_bytes_eq(kl_bytes_of(blob.ptr, n), kl_bytes_of(magic, n))) {
        return KL_BLOB_MALFORMED;
    }
    if (blob.len < AT_KIND) {
        return KL_BLOB_TRUNCATED;
    }
    h.format = kl_get_be32(blob.ptr + AT_FORMAT) & ~(uint32_t)KL_CARRIES_KEY;
    if (h.format < KL_BLOB_PLAIN || h.format > KL_BLOB_WITH_POLICIES) {
        return KL_BLOB_FORMAT;
    }
    if (blob.len < HEAD_LEN + carried_len(blob.ptr)) {
        return KL_BLOB_TRUNCATED;
    }
    if (!get_text(blob.ptr + AT_GEOGRAPHY, GEOGRAPHY_LEN, h.geography) ||
        !get_text(blob.ptr + AT_SUBSCRIPTION, SUBSCRIPTION_LEN, h.subscription) ||
        !get_text(blob.ptr + AT_NAME, NAME_LEN, name) || strlen(name) >= sizeof h.name) {
        return KL_BLOB_TAMPERED; /* kluis never writes such a header. */
    }
    memcpy(h.name, name, strlen(name) + 1);
    if (!names_valid(&h)) {
        return KL_BLOB_TAMPERED;
    }
    h.kind = kl_get_be32(blob.ptr + AT_KIND);
    h.version_count = kl_get_be32(blob.ptr + AT_VERSIONS);
    h.applied_index = kl_get_be64(blob.ptr + AT_INDEX);
    h.created_ms = kl_get_be64(blob.ptr + AT_CREATED);
    if (kl_bytes_eq(kl_bytes_of(blob.ptr + AT_SALT, sizeof dated),
                    kl_bytes_of(dated, sizeof dated))) {
        h.written_ms = kl_get_be64(blob.ptr + AT_WRITTEN);
        h.vault_tag = kl_get_be32(blob.ptr + AT_VAULT_TAG);
        h.cluster_tag = kl_get_be32(blob.ptr + AT_CLUSTER_TAG);
    }
    memcpy(h.current_version, blob.ptr + AT_CURRENT, KL_ID_LEN);
    *head = h;
    return KL_OK;
}

/* Authenticates the header. An unknown root fingerprint is replaced with this cluster's before the
 * check. If the tag then matches, only the fingerprint was tampered with; if not, the blob is from
 * another geography. */
static enum kl_status open_head(const struct kl_keyring *ring, struct kl_bytes blob,
                                struct blob_keys *keys)
{
    static const uint8_t nonce[KL_NONCE_LEN];
    bool ours = kl_ring_geography_root(ring, blob.ptr + AT_ROOT_ID) != NULL;
    uint8_t head[HEAD_LEN + KL_CARRIED_KEY_LEN];
    uint8_t nothing[1];
    enum kl_status st;

    memcpy(head, blob.ptr, HEAD_LEN + carried_len(blob.ptr));
    if (!ours) {
        memcpy(head + AT_ROOT_ID, ring->geography_root_ids[0], KL_ID_LEN);
    }
    st = derive(ring, head, keys);
    if (st != KL_OK) {
        return st;
    }
    st = kl_aead_open(ring->cipher, keys->head, nonce, kl_bytes_of(head, AT_TAG),
                      kl_bytes_of(NULL, 0), head + AT_TAG, nothing);
    if (st == KL_OK) {
        return ours ? KL_OK : KL_BLOB_TAMPERED;
    }
    return ours ? KL_BLOB_TAMPERED : KL_BLOB_GEOGRAPHY;
}

/* Checks that an authenticated header has the expected geography, subscription and object kind. */
static enum kl_status check_head(const struct kl_blob_head *head, const char *geography,
                                 const char *subscription, uint32_t kind)
{
    char wanted[sizeof head->subscription] = {0};

    if (strcmp(head->geography, geography) != 0) {
        return KL_BLOB_GEOGRAPHY;
    }
    memcpy(wanted, subscription, strnlen(subscription, sizeof wanted - 1));
    lower(wanted);
    if (strlen(subscription) >= sizeof wanted || strcmp(head->subscription, wanted) != 0) {
        return KL_BLOB_SUBSCRIPTION;
    }
    return head->kind == kind ? KL_OK : KL_BLOB_KIND;
}

/* Compares the blob's length with the authenticated header, to distinguish truncation from appended
 * data. */
static enum kl_status check_sizes(struct kl_bytes blob, size_t *plain_len)
{
    uint64_t total = kl_get_be64(blob.ptr + AT_TOTAL);
    uint64_t chunks = kl_get_be32(blob.ptr + AT_CHUNKS);
    const uint64_t overhead = HEAD_LEN + carried_len(blob.ptr) + chunks * KL_TAG_LEN;

    if (total > KL_BLOB_MAX || total <= overhead ||
        chunk_count((size_t)(total - overhead)) != chunks) {
        /* The header is authentic but inconsistent, so another program with the same key wrote
         * it. */
        return KL_BLOB_MALFORMED;
    }
    if (blob.len != total) {
        return blob.len < total ? KL_BLOB_TRUNCATED : KL_BLOB_TAMPERED;
    }
    *plain_len = (size_t)(total - overhead);
    return KL_OK;
}

static enum kl_status open_chunks(const struct kl_keyring *ring, const struct blob_keys *keys,
                                  struct kl_bytes blob, uint8_t *plain, size_t plain_len)
{
    uint32_t count = kl_get_be32(blob.ptr + AT_CHUNKS);
    const uint8_t *from = blob.ptr + HEAD_LEN + carried_len(blob.ptr);
    enum kl_status st = KL_OK;

    for (uint32_t i = 0; st == KL_OK && i < count; i++) {
        size_t n = plain_len < KL_BLOB_CHUNK_MAX ? plain_len : KL_BLOB_CHUNK_MAX;
        uint8_t nonce[KL_NONCE_LEN];
        uint8_t aad[CHUNK_AAD_LEN];

        chunk_binding(blob.ptr, i, count, nonce, aad);
        if (kl_aead_open(ring->cipher, keys->chunks, nonce, kl_bytes_of(aad, sizeof aad),
                         kl_bytes_of(from, n), from + n, plain) != KL_OK) {
            st = KL_BLOB_TAMPERED;
        }
        from += n + KL_TAG_LEN;
        plain += n;
        plain_len -= n;
    }
    return st;
}

/* Locates the version at offset `at`. Returns false if it extends beyond the plaintext. */
static bool version_at(const struct kl_buf *plain, size_t at, struct kl_bytes *meta,
                       struct kl_bytes *payload)
{
    size_t left = plain->len - at;
    size_t meta_len;
    size_t payload_len;

    if (left < VERSION_HEAD_LEN) {
        return false;
    }
    meta_len = kl_get_be32(plain->ptr + at);
    payload_len = kl_get_be32(plain->ptr + at + 4);
    left -= VERSION_HEAD_LEN;
    if (meta_len > KL_RECORD_MAX || meta_len > left || payload_len > left - meta_len) {
        return false;
    }
    *meta = kl_bytes_of(plain->ptr + at + VERSION_HEAD_LEN, meta_len);
    *payload = kl_bytes_of(plain->ptr + at + VERSION_HEAD_LEN + meta_len, payload_len);
    return true;
}

static enum kl_status check_versions(struct kl_blob_reader *r)
{
    struct kl_bytes meta;
    struct kl_bytes payload;
    uint32_t count = 0;
    size_t at = 0;

    if (r->head.format != KL_BLOB_PLAIN) {
        if (r->plain.len < 4 || kl_get_be32(r->plain.ptr) > r->plain.len - 4) {
            return KL_BLOB_MALFORMED;
        }
        at = 4 + (size_t)kl_get_be32(r->plain.ptr);
    }
    r->first = r->at = at;
    while (at < r->plain.len && version_at(&r->plain, at, &meta, &payload)) {
        at += VERSION_HEAD_LEN + meta.len + payload.len;
        count++;
    }
    return at == r->plain.len && count == r->head.version_count ? KL_OK : KL_BLOB_MALFORMED;
}

enum kl_status kl_blob_reader_new(struct kl_keyring *ring, struct kl_bytes blob,
                                  const char *geography, const char *subscription, uint32_t kind,
                                  struct kl_blob_reader **out)
{
    struct kl_blob_reader *r = NULL;
    struct blob_keys keys;
    struct kl_blob_head head;
    size_t plain_len = 0;
    enum kl_status st;
    uint8_t *plain;

    st = kl_blob_peek(blob, &head);
    if (st != KL_OK) {
        return st;
    }
    st = open_head(ring, blob, &keys);
    if (st == KL_OK) {
        st = check_head(&head, geography, subscription, kind);
    }
    if (st == KL_OK) {
        st = check_sizes(blob, &plain_len);
    }
    if (st != KL_OK) {
        goto out;
    }
    r = kl_calloc(1, sizeof *r);
    if (r == NULL) {
        st = KL_NO_MEMORY;
        goto out;
    }
    r->head = head;
    r->plain = KL_BUF(KL_BLOB_MAX);
    st = kl_buf_grow(&r->plain, plain_len, &plain);
    if (st == KL_OK) {
        st = open_chunks(ring, &keys, blob, plain, plain_len);
    }
    if (st == KL_OK) {
        st = check_versions(r);
    }
    if (st != KL_OK) {
        goto out;
    }
    *out = r;
    r = NULL;
out:
    kl_blob_reader_free(r);
    kl_wipe(&keys, sizeof keys);
    return st;
}

const struct kl_blob_head *kl_blob_reader_head(const struct kl_blob_reader *r)
{
    return &r->head;
}

struct kl_bytes kl_blob_reader_policies(const struct kl_blob_reader *r)
{
    return r->first == 0 ? kl_bytes_of(NULL, 0) : kl_bytes_of(r->plain.ptr + 4, r->first - 4);
}

/* An allocator that records failures. protobuf-c returns NULL both when it is out of memory and for
 * invalid input, and this tells the two apart. */
struct noting_allocator {
    ProtobufCAllocator allocator;
    bool failed;
};

static void *noting_alloc(void *data, size_t n)
{
    struct noting_allocator *a = data;
    void *p = kl_pb_allocator.alloc(kl_pb_allocator.allocator_data, n);

    a->failed = a->failed || p == NULL;
    return p;
}

static void noting_free(void *data, void *p)
{
    (void)data;
    kl_pb_allocator.free(kl_pb_allocator.allocator_data, p);
}

static enum kl_status unpack_meta(struct kl_bytes packed, Kluis__Store__VersionMeta **out)
{
    struct noting_allocator a = {.failed = false};
    Kluis__Store__VersionMeta *meta;

    a.allocator = (ProtobufCAllocator){noting_alloc, noting_free, &a};
    meta = kluis__store__version_meta__unpack(&a.allocator, packed.len, packed.ptr);
    if (meta == NULL) {
        return a.failed ? KL_NO_MEMORY : KL_BLOB_MALFORMED;
    }
    if (!meta_is_whole(meta)) {
        kluis__store__version_meta__free_unpacked(meta, &kl_pb_allocator);
        return KL_BLOB_MALFORMED;
    }
    *out = meta;
    return KL_OK;
}

enum kl_status kl_blob_reader_next(struct kl_blob_reader *r, Kluis__Store__VersionMeta **meta,
                                   struct kl_buf *payload)
{
    Kluis__Store__VersionMeta *unpacked = NULL;
    struct kl_bytes packed;
    struct kl_bytes text;
    enum kl_status st;

    if (r->at == r->plain.len) {
        return KL_NOT_FOUND;
    }
    if (!version_at(&r->plain, r->at, &packed, &text)) {
        return KL_BLOB_MALFORMED; /* Unreachable: check_versions() has validated every version. */
    }
    if (text.len > payload->max) {
        return KL_TOO_LARGE;
    }
    st = unpack_meta(packed, &unpacked);
    if (st != KL_OK) {
        return st;
    }
    kl_buf_clear(payload);
    st = kl_buf_put(payload, text.ptr, text.len);
    if (st != KL_OK) {
        kluis__store__version_meta__free_unpacked(unpacked, &kl_pb_allocator);
        return st;
    }
    r->at += VERSION_HEAD_LEN + packed.len + text.len;
    *meta = unpacked;
    return KL_OK;
}

void kl_blob_reader_rewind(struct kl_blob_reader *r)
{
    r->at = r->first;
}

void kl_blob_reader_free(struct kl_blob_reader *r)
{
    if (r != NULL) {
        kl_buf_wipe(&r->plain);
        kl_free(r);
    }
}
