/* Writes and parses the unencrypted parts of the format in archive_segment.h. */
#include "common/formats/archive_segment.h"

enum { FORMAT = 1 };
static const uint8_t magic[8] = {'K', 'L', 'U', 'I', 'S', 'S', 'E', 'G'};

void kl_archive_segment_write(const struct kl_archive_segment *s, size_t entries_len,
                              uint8_t out[KL_ARCHIVE_SEGMENT_HEAD])
{
    memcpy(out, magic, sizeof magic);
    kl_put_be32(out + 8, FORMAT);
    kl_put_be32(out + 12, (uint32_t)entries_len);
    memcpy(out + 16, s->chain, KL_ID_LEN);
    memcpy(out + 32, s->history, KL_ID_LEN);
    kl_put_be32(out + 48, s->group);
    kl_put_be32(out + 52, s->root);
    kl_put_be64(out + 56, s->after);
    kl_put_be64(out + 64, s->through);
    kl_put_be64(out + 72, s->through_ms);
    kl_put_be64(out + 80, s->until_ms);
    kl_put_be64(out + 88, s->cluster_ms);
    kl_put_be64(out + 96, (uint64_t)s->offset_ms);
}

enum kl_status kl_archive_segment_peek(struct kl_bytes in, struct kl_archive_segment *out,
                                       size_t *len)
{
    const uint8_t *p = in.ptr;

    if (in.len < KL_ARCHIVE_SEGMENT_HEAD) {
        return KL_BLOB_TRUNCATED;
    }
    if (!kl_bytes_eq(kl_bytes_of(p, sizeof magic), kl_bytes_of(magic, sizeof magic))) {
        return KL_BLOB_MALFORMED;
    }
    if (kl_get_be32(p + 8) != FORMAT) {
        return KL_BLOB_FORMAT;
    }
    *len = KL_ARCHIVE_MARK_LEN + (size_t)kl_get_be32(p + 12);
    memcpy(out->chain, p + 16, KL_ID_LEN);
    memcpy(out->history, p + 32, KL_ID_LEN);
    out->group = kl_get_be32(p + 48);
    out->root = kl_get_be32(p + 52);
    out->after = kl_get_be64(p + 56);
    out->through = kl_get_be64(p + 64);
    out->through_ms = kl_get_be64(p + 72);
    out->until_ms = kl_get_be64(p + 80);
    out->cluster_ms = kl_get_be64(p + 88);
    out->offset_ms = (int64_t)kl_get_be64(p + 96);
    return kl_get_be32(p + 12) <= KL_ARCHIVE_ENTRIES_MAX && out->group < KL_GROUPS_MAX
               ? KL_OK
               : KL_BLOB_MALFORMED;
}

bool kl_archive_entries_next(struct kl_bytes *entries, uint64_t *index, struct kl_bytes *entry)
{
    if (entries->len < KL_ARCHIVE_ENTRY_HEAD ||
        kl_get_be32(entries->ptr + 8) > entries->len - KL_ARCHIVE_ENTRY_HEAD) {
        return false;
    }
    *index = kl_get_be64(entries->ptr);
    *entry = kl_bytes_of(entries->ptr + KL_ARCHIVE_ENTRY_HEAD, kl_get_be32(entries->ptr + 8));
    *entries =
        kl_bytes_of(entry->ptr + entry->len, entries->len - KL_ARCHIVE_ENTRY_HEAD - entry->len);
    return true;
}
