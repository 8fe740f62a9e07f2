/* Encrypts and authenticates the header, the parts and the cursors of vault and group backups. */
#include "server/crypto/backup/archive.h"

#include "common/alloc.h"
#include "common/arena.h"
#include "common/formats/recovery_file.h"
#include "common/names.h"
#include "server/crypto/keyring/ring.h"

#include "archive.pb-c.h"

#include <ctype.h>

enum {
    FORMAT = 1,
    FORMAT_WITH_KEY = FORMAT + KL_CARRIES_KEY,
    MAGIC_LEN = 8,
    SALT_LEN = 32,
    AT_FORMAT = 8,
    AT_ZERO = 12,
    AT_ID = 16,
    AT_ROOT_ID = 32,
    AT_SALT = 48,
    AT_GEOGRAPHY = 80,
    AT_SUBSCRIPTION = 144,
    AT_VAULT = 180,
    AT_INDEX = 208,
    AT_TIME = 216,
    AT_TAG = 224,
    GEOGRAPHY_LEN = AT_SUBSCRIPTION - AT_GEOGRAPHY,
    SUBSCRIPTION_LEN = AT_VAULT - AT_SUBSCRIPTION,
    VAULT_LEN = AT_INDEX - AT_VAULT,
    PART_AT_NONCE = 8,
    BINDING_LEN = 2 * KL_TAG_LEN + 8 + 4,
};
_Static_assert(AT_TAG + KL_TAG_LEN == KL_ARCHIVE_HEAD_LEN && KL_TAG_LEN == KL_ARCHIVE_TAG_LEN &&
                   PART_AT_NONCE + KL_NONCE_LEN == KL_ARCHIVE_PART_HEAD,
               "the offsets must match the layout in common/formats/archive.h");
_Static_assert(GEOGRAPHY_LEN >= KL_LOCATION_MAX && VAULT_LEN >= KL_VAULT_NAME_MAX,
               "names must fit their header fields");

static const char key_info[] = "kluis vault backup 1";
static const char group_info[] = "kluis group backup 1";
_Static_assert(sizeof key_info == sizeof group_info,
               "both derivation labels must have the same length");

struct archive_keys {
    uint8_t head[KL_KEY_LEN];
    uint8_t parts[KL_KEY_LEN];
    uint8_t cursors[KL_KEY_LEN];
};

struct kl_archive {
    struct kl_keyring *ring;
    struct kl_archive_head head;
    uint8_t tag[KL_TAG_LEN]; /* The authentication tag of the header. */
    struct archive_keys keys;
};

/* ---- the header ---- */

static bool is_base(const uint8_t *head)
{
    return memcmp(head, KL_ARCHIVE_BASE, MAGIC_LEN) == 0; /* not secret */
}

static bool is_group(const uint8_t *head)
{
    return is_base(head) || memcmp(head, KL_ARCHIVE_GROUP, MAGIC_LEN) == 0; /* not secret */
}

/* Gets the key that the header names. Returns KL_SEALED if the ring lacks it. */
static enum kl_status key_of(const struct kl_keyring *ring, const uint8_t *head,
                             uint8_t key[KL_KEY_LEN])
{
    const uint8_t *backup_key = kl_ring_geography_root(ring, head + AT_ROOT_ID);

    if (is_base(head)) {
        return kl_ring_archive_root(ring, kl_get_be32(head + AT_ROOT_ID), key);
    }
    if (backup_key == NULL) {
        return KL_SEALED;
    }
    memcpy(key, backup_key, KL_KEY_LEN);
    return KL_OK;
}

static enum kl_status derive(const struct kl_keyring *ring, const uint8_t *head,
                             struct archive_keys *keys)
{
    uint8_t info[sizeof key_info - 1 + GEOGRAPHY_LEN + SUBSCRIPTION_LEN];
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = key_of(ring, head, key);

    memcpy(info, is_group(head) ? group_info : key_info, sizeof key_info - 1);
    memcpy(info + sizeof key_info - 1, head + AT_GEOGRAPHY, GEOGRAPHY_LEN + SUBSCRIPTION_LEN);
    _Static_assert(sizeof *keys == (size_t)3 * KL_KEY_LEN, "no padding between the keys");
    if (st == KL_OK) {
        st = kl_hkdf(kl_bytes_of(key, KL_KEY_LEN), kl_bytes_of(head + AT_SALT, SALT_LEN),
                     kl_bytes_of(info, sizeof info), keys->head, sizeof *keys);
    }
    kl_wipe(key, sizeof key);
    return st == KL_SEALED ? KL_BLOB_GEOGRAPHY : st;
}

static bool names_valid(const struct kl_archive_head *head)
{
    return kl_location_check(head->geography, NULL) == KL_OK &&
           kl_subscription_check(head->subscription, NULL) == KL_OK &&
           kl_vault_name_check(head->vault, NULL) == KL_OK;
}

enum kl_status kl_archive_new(struct kl_keyring *ring, const struct kl_archive_head *head,
                              uint8_t out[KL_ARCHIVE_HEAD_LEN])
{
    /* A zero nonce is safe, because the random salt makes the key unique. */
    static const uint8_t nonce[KL_NONCE_LEN];
    struct archive_keys keys;
    enum kl_status st;

    if (!names_valid(head)) {
        return KL_INVALID_ARGUMENT;
    }
    kl_wipe(out, KL_ARCHIVE_HEAD_LEN); /* Text fields are padded with zeros. */
    memcpy(out,
           head->base_root != 0 ? KL_ARCHIVE_BASE
           : head->of_group     ? KL_ARCHIVE_GROUP
                                : KL_ARCHIVE_MAGIC,
           MAGIC_LEN);
    kl_put_be32(out + AT_FORMAT, head->carries_key ? FORMAT_WITH_KEY : FORMAT);
    memcpy(out + AT_ID, head->id, KL_ID_LEN);
    if (head->base_root != 0) {
        kl_put_be32(out + AT_ROOT_ID, head->base_root);
    } else {
        memcpy(out + AT_ROOT_ID, ring->geography_root_ids[0], KL_ID_LEN);
    }
    memcpy(out + AT_GEOGRAPHY, head->geography, strlen(head->geography));
    for (size_t i = 0; i < SUBSCRIPTION_LEN; i++) {
        out[AT_SUBSCRIPTION + i] = (uint8_t)tolower((unsigned char)head->subscription[i]);
    }
    memcpy(out + AT_VAULT, head->vault, strlen(head->vault));
    kl_put_be64(out + AT_INDEX, head->index);
    kl_put_be64(out + AT_TIME, head->time_ms);
    st = ring->entropy.fill(ring->entropy.ctx, out + AT_SALT, SALT_LEN);
    if (head->cluster_tag != 0) {
        kl_put_be32(out + AT_SALT, head->cluster_tag);
    }
    st = st == KL_OK ? derive(ring, out, &keys) : st;
    st = st == KL_OK ? kl_aead_seal(ring->cipher, keys.head, nonce, kl_bytes_of(out, AT_TAG),
                                    kl_bytes_of(NULL, 0), NULL, out + AT_TAG)
                     : st;
    kl_wipe(&keys, sizeof keys);
    return st;
}

/* Copies a zero-padded text field to out, which has room for len + 1 bytes. Returns false if the
 * padding contains a nonzero byte. */
static bool get_text(const uint8_t *p, size_t len, char *out)
{
    const size_t n = strnlen((const char *)p, len);

    memcpy(out, p, n);
    out[n] = '\0';
    for (size_t i = n; i < len; i++) {
        if (p[i] != 0) {
            return false;
        }
    }
    return true;
}

enum kl_status kl_archive_peek(struct kl_bytes in, struct kl_archive_head *head)
{
    const size_t n = in.len < MAGIC_LEN ? in.len : MAGIC_LEN;
    const uint32_t format = in.len < AT_ZERO ? FORMAT : kl_get_be32(in.ptr + AT_FORMAT);
    char vault[VAULT_LEN + 1];

    if (n == 0 || (!kl_bytes_eq(kl_bytes_of(in.ptr, n), kl_bytes_of(KL_ARCHIVE_MAGIC, n)) &&
                   !kl_bytes_eq(kl_bytes_of(in.ptr, n), kl_bytes_of(KL_ARCHIVE_BASE, n)) &&
                   !kl_bytes_eq(kl_bytes_of(in.ptr, n), kl_bytes_of(KL_ARCHIVE_GROUP, n)))) {
        return KL_BLOB_MALFORMED;
    }
    if (format != FORMAT && format != FORMAT_WITH_KEY) {
        return KL_BLOB_FORMAT;
    }
    if (in.len != KL_ARCHIVE_HEAD_LEN) {
        return in.len < KL_ARCHIVE_HEAD_LEN ? KL_BLOB_TRUNCATED : KL_BLOB_MALFORMED;
    }
    *head = (struct kl_archive_head){.of_group = is_group(in.ptr),
                                     .base_root =
                                         is_base(in.ptr) ? kl_get_be32(in.ptr + AT_ROOT_ID) : 0,
                                     .cluster_tag = kl_get_be32(in.ptr + AT_SALT),
                                     .carries_key = format == FORMAT_WITH_KEY,
                                     .index = kl_get_be64(in.ptr + AT_INDEX),
                                     .time_ms = kl_get_be64(in.ptr + AT_TIME)};
    memcpy(head->id, in.ptr + AT_ID, KL_ID_LEN);
    if (!get_text(in.ptr + AT_GEOGRAPHY, GEOGRAPHY_LEN, head->geography) ||
        !get_text(in.ptr + AT_SUBSCRIPTION, SUBSCRIPTION_LEN, head->subscription) ||
        !get_text(in.ptr + AT_VAULT, VAULT_LEN, vault) || strlen(vault) > KL_VAULT_NAME_MAX) {
        return KL_BLOB_TAMPERED; /* kluis never writes such a header. */
    }
    memcpy(head->vault, vault, strlen(vault) + 1);
    return names_valid(head) ? KL_OK : KL_BLOB_TAMPERED;
}

enum kl_status kl_archive_open(struct kl_keyring *ring, struct kl_bytes head, const char *geography,
                               struct kl_archive **out)
{
    static const uint8_t nonce[KL_NONCE_LEN];
    struct kl_archive_head h;
    struct kl_archive *a;
    uint8_t nothing[1];
    enum kl_status st = kl_archive_peek(head, &h);

    if (st != KL_OK) {
        return st;
    }
    if (geography != NULL && strcmp(h.geography, geography) != 0) {
        return KL_BLOB_GEOGRAPHY;
    }
    a = kl_calloc(1, sizeof *a);
    if (a == NULL) {
        return KL_NO_MEMORY;
    }
    a->ring = ring;
    a->head = h;
    memcpy(a->tag, head.ptr + AT_TAG, KL_TAG_LEN);
    st = derive(ring, head.ptr, &a->keys);
    if (st == KL_OK &&
        kl_aead_open(ring->cipher, a->keys.head, nonce, kl_bytes_of(head.ptr, AT_TAG),
                     kl_bytes_of(NULL, 0), a->tag, nothing) != KL_OK) {
        st = KL_BLOB_TAMPERED;
    }
    if (st != KL_OK) {
        kl_archive_free(a);
        return st;
    }
    *out = a;
    return KL_OK;
}

const struct kl_archive_head *kl_archive_head(const struct kl_archive *a)
{
    return &a->head;
}

void kl_archive_free(struct kl_archive *a)
{
    if (a != NULL) {
        kl_wipe(a, sizeof *a);
        kl_free(a);
    }
}

/* ---- parts ---- */

enum kl_status kl_backup_add_record(struct kl_buf *plain, struct kl_bytes key,
                                    struct kl_bytes value)
{
    Kluis__Archive__Record record = KLUIS__ARCHIVE__RECORD__INIT;
    enum kl_status st;

    record.key = kl_pb_data(key);
    record.value = kl_pb_data(value);
    st = kl_buf_put_be32(plain, (uint32_t)kluis__archive__record__get_packed_size(&record));
    return st == KL_OK ? kl_pb_pack(&record.base, plain) : st;
}

size_t kl_archive_carried_len(const struct kl_archive *a, const struct kl_archive_place *place)
{
    return a->head.carries_key && place->number == 0 ? KL_CARRIED_KEY_LEN : 0;
}

/* Writes the associated data of a part, which ends with any carried key. */
static void bind_part(const struct kl_archive *a, const struct kl_archive_place *place,
                      const uint8_t *part, uint8_t out[BINDING_LEN + KL_CARRIED_KEY_LEN])
{
    memcpy(out, a->tag, KL_TAG_LEN);
    memcpy(out + KL_TAG_LEN, place->before, KL_TAG_LEN);
    kl_put_be64(out + 2 * (size_t)KL_TAG_LEN, place->number);
    kl_put_be32(out + 2 * (size_t)KL_TAG_LEN + 8, kl_archive_part_is_last(part) ? 1 : 0);
    memcpy(out + BINDING_LEN, part + KL_ARCHIVE_PART_HEAD, kl_archive_carried_len(a, place));
}

static void move_on(struct kl_archive_place *place, const uint8_t *tag)
{
    place->number++;
    memcpy(place->before, tag, KL_TAG_LEN);
}

enum kl_status kl_archive_put(const struct kl_archive *a, struct kl_archive_place *place, bool last,
                              struct kl_bytes plain, struct kl_buf *out)
{
    uint8_t binding[BINDING_LEN + KL_CARRIED_KEY_LEN];
    const size_t carried = kl_archive_carried_len(a, place);
    const size_t before = out->len;
    uint8_t *p = NULL;
    enum kl_status st =
        plain.len <= carried || plain.len > KL_ARCHIVE_PLAIN_MAX ? KL_TOO_LARGE : KL_OK;

    st = st == KL_OK ? kl_buf_grow(out, KL_ARCHIVE_PART_HEAD + plain.len + KL_TAG_LEN, &p) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_put_be32(p, (uint32_t)plain.len);
    kl_put_be32(p + 4, last ? 1 : 0);
    memcpy(p + KL_ARCHIVE_PART_HEAD, plain.ptr, carried);
    bind_part(a, place, p, binding);
    st = a->ring->entropy.fill(a->ring->entropy.ctx, p + PART_AT_NONCE, KL_NONCE_LEN);
    st = st == KL_OK ? kl_aead_seal(a->ring->cipher, a->keys.parts, p + PART_AT_NONCE,
                                    kl_bytes_of(binding, BINDING_LEN + carried),
                                    kl_bytes_of(plain.ptr + carried, plain.len - carried),
                                    p + KL_ARCHIVE_PART_HEAD + carried,
                                    p + KL_ARCHIVE_PART_HEAD + plain.len)
                     : st;
    if (st != KL_OK) {
        kl_wipe(p, out->len - before);
        out->len = before;
        return st;
    }
    move_on(place, p + KL_ARCHIVE_PART_HEAD + plain.len);
    return KL_OK;
}

enum kl_status kl_archive_get(const struct kl_archive *a, struct kl_archive_place *place,
                              struct kl_bytes part, struct kl_buf *plain, bool *last)
{
    const size_t len = part.len < KL_ARCHIVE_PART_HEAD ? 0 : kl_archive_part_len(part.ptr);
    const size_t n = len - KL_ARCHIVE_PART_HEAD - KL_TAG_LEN;
    const size_t carried = kl_archive_carried_len(a, place);
    uint8_t binding[BINDING_LEN + KL_CARRIED_KEY_LEN];
    uint8_t *p = NULL;
    enum kl_status st;

    if (len == 0 || part.len != len || n <= carried) {
        return part.len < KL_ARCHIVE_PART_HEAD || part.len < len ? KL_BLOB_TRUNCATED
                                                                 : KL_BLOB_TAMPERED;
    }
    *last = kl_archive_part_is_last(part.ptr);
    bind_part(a, place, part.ptr, binding);
    kl_buf_clear(plain);
    st = kl_buf_grow(plain, n - carried, &p);
    if (st != KL_OK) {
        return st;
    }
    if (kl_aead_open(a->ring->cipher, a->keys.parts, part.ptr + PART_AT_NONCE,
                     kl_bytes_of(binding, BINDING_LEN + carried),
                     kl_bytes_of(part.ptr + KL_ARCHIVE_PART_HEAD + carried, n - carried),
                     part.ptr + KL_ARCHIVE_PART_HEAD + n, p) != KL_OK) {
        kl_buf_clear(plain);
        return KL_BLOB_TAMPERED;
    }
    move_on(place, part.ptr + KL_ARCHIVE_PART_HEAD + n);
    return KL_OK;
}

/* ---- cursors: nonce, ciphertext, tag ---- */

enum kl_status kl_archive_seal_cursor(const struct kl_archive *a, struct kl_bytes plain,
                                      struct kl_buf *out)
{
    uint8_t *p = NULL;
    enum kl_status st = kl_buf_grow(out, KL_NONCE_LEN + plain.len + KL_TAG_LEN, &p);

    st = st == KL_OK ? a->ring->entropy.fill(a->ring->entropy.ctx, p, KL_NONCE_LEN) : st;
    return st == KL_OK
               ? kl_aead_seal(a->ring->cipher, a->keys.cursors, p, kl_bytes_of(a->tag, KL_TAG_LEN),
                              plain, p + KL_NONCE_LEN, p + KL_NONCE_LEN + plain.len)
               : st;
}

enum kl_status kl_archive_open_cursor(const struct kl_archive *a, struct kl_bytes cursor,
                                      struct kl_buf *plain)
{
    size_t n;
    uint8_t *p = NULL;
    enum kl_status st;

    if (cursor.len <= KL_NONCE_LEN + KL_TAG_LEN) {
        return KL_BLOB_TAMPERED;
    }
    n = cursor.len - KL_NONCE_LEN - KL_TAG_LEN;
    kl_buf_clear(plain);
    st = kl_buf_grow(plain, n, &p);
    if (st == KL_OK &&
        kl_aead_open(a->ring->cipher, a->keys.cursors, cursor.ptr, kl_bytes_of(a->tag, KL_TAG_LEN),
                     kl_bytes_of(cursor.ptr + KL_NONCE_LEN, n), cursor.ptr + KL_NONCE_LEN + n,
                     p) != KL_OK) {
        kl_buf_clear(plain);
        st = KL_BLOB_TAMPERED;
    }
    return st;
}
