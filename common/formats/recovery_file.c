/* Parses and compares recovery files, whose layout is described in recovery_file.h. */
#include "common/formats/recovery_file.h"

#include "common/formats/archive.h"
#include "common/names.h"

enum {
    MAGIC_LEN = 8,
    AT_FORMAT = 8,
    AT_KEYS_N = 12,
    AT_RETIRED_N = 16,
    AT_CLUSTER_ID = 20,
    AT_REVISION = 36,
    AT_SEAL_ID = 44,
    AT_GEOGRAPHY = 52,
};
_Static_assert(AT_GEOGRAPHY + KL_LOCATION_MAX == KL_RECOVERY_HEAD_LEN, "the geography comes last");

enum kl_status kl_recovery_parse(struct kl_bytes bytes, struct kl_recovery_file *out)
{
    const uint8_t *p = bytes.ptr;
    struct kl_recovery_file file = {.keys_n = 0};
    size_t body_len;

    if (bytes.len < MAGIC_LEN || memcmp(p, KL_RECOVERY_MAGIC, MAGIC_LEN) != 0) {
        return KL_BLOB_MALFORMED;
    }
    if (bytes.len >= AT_KEYS_N && kl_get_be32(p + AT_FORMAT) != KL_RECOVERY_FORMAT) {
        return KL_BLOB_FORMAT;
    }
    if (bytes.len < KL_RECOVERY_HEAD_LEN) {
        return KL_BLOB_TRUNCATED;
    }
    file.keys_n = kl_get_be32(p + AT_KEYS_N);
    file.retired_n = kl_get_be32(p + AT_RETIRED_N);
    memcpy(file.geography, p + AT_GEOGRAPHY, KL_LOCATION_MAX);
    if (file.keys_n == 0 || file.keys_n > KL_RECOVERY_KEYS_MAX ||
        file.retired_n > KL_GEOGRAPHY_RETIRED_MAX ||
        kl_location_check(file.geography, NULL) != KL_OK) {
        return KL_BLOB_MALFORMED;
    }
    body_len =
        KL_RECOVERY_HEAD_LEN + file.keys_n * KL_RECOVERY_KEY_LEN + file.retired_n * KL_ID_LEN;
    if (bytes.len != body_len + KL_RECOVERY_TAG_LEN) {
        return bytes.len < body_len + KL_RECOVERY_TAG_LEN ? KL_BLOB_TRUNCATED : KL_BLOB_MALFORMED;
    }
    file.cluster_id = p + AT_CLUSTER_ID;
    file.revision = kl_get_be64(p + AT_REVISION);
    file.seal_id = p + AT_SEAL_ID;
    file.keys = p + KL_RECOVERY_HEAD_LEN;
    file.retired = file.keys + file.keys_n * KL_RECOVERY_KEY_LEN;
    file.body = kl_bytes_of(p, body_len);
    file.tag = p + body_len;
    *out = file;
    return KL_OK;
}

struct kl_bytes kl_recovery_within(struct kl_bytes start)
{
    size_t at;

    if (start.len < AT_KEYS_N || (kl_get_be32(start.ptr + AT_FORMAT) & KL_CARRIES_KEY) == 0) {
        return start;
    }
    at = memcmp(start.ptr, KL_ARCHIVE_MAGIC, MAGIC_LEN) == 0
             ? KL_ARCHIVE_HEAD_LEN + KL_ARCHIVE_PART_HEAD
             : KL_CARRIED_KEY_AT_BLOB;
    if (start.len < at) {
        return start;
    }
    start.len -= at;
    return kl_bytes_of(start.ptr + at,
                       start.len < KL_CARRIED_KEY_LEN ? start.len : KL_CARRIED_KEY_LEN);
}

static bool has_id(const uint8_t *list, size_t n, size_t stride, const uint8_t *id)
{
    for (size_t i = 0; i < n; i++) {
        if (memcmp(list + i * stride, id, KL_ID_LEN) == 0) {
            return true;
        }
    }
    return false;
}

bool kl_recovery_supersedes(const struct kl_recovery_file *newer,
                            const struct kl_recovery_file *older)
{
    for (size_t i = 0; i < older->keys_n; i++) {
        const uint8_t *id = kl_recovery_key(older, i);

        if (!has_id(newer->keys, newer->keys_n, KL_RECOVERY_KEY_LEN, id) &&
            !has_id(newer->retired, newer->retired_n, KL_ID_LEN, id)) {
            return false;
        }
    }
    return true;
}
