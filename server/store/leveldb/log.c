/* Parses and writes LevelDB's log format. */
#include "server/store/leveldb/log.h"

enum { BLOCK = 32768, HEADER = 7 };
enum type { WHOLE = 1, FIRST, MIDDLE, LAST };

static uint32_t le32(const uint8_t *p)
{
    return (uint32_t)p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16 | (uint32_t)p[3] << 24;
}

void kl_leveldb_log_init(struct kl_leveldb_log *log, struct kl_bytes file)
{
    *log = (struct kl_leveldb_log){.file = file, .joined = KL_BUF(file.len)};
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t c = i;

        for (int bit = 0; bit < 8; bit++) {
            c = c >> 1 ^ ((c & 1) != 0 ? 0x82f63b78u : 0);
        }
        log->crc[i] = c;
    }
}

void kl_leveldb_log_done(struct kl_leveldb_log *log)
{
    kl_buf_wipe(&log->joined);
}

static uint32_t checksum(const struct kl_leveldb_log *log, const uint8_t *p, size_t n)
{
    uint32_t c = 0xffffffffu;

    for (size_t i = 0; i < n; i++) {
        c = c >> 8 ^ log->crc[(c ^ p[i]) & 0xff];
    }
    c = ~c;
    return (c >> 15 | c << 17) + 0xa282ead8u;
}

/* Reads the fragment at *at and advances *at past it. With `begins`, it must be the first fragment
 * of a record. */
static bool fragment(const struct kl_leveldb_log *log, size_t *at, bool begins, enum type *type,
                     struct kl_bytes *bytes)
{
    size_t room = BLOCK - (size_t)((log->origin + *at) % BLOCK);
    const uint8_t *p;
    size_t len;

    if (room < HEADER) {
        *at += room;
        room = BLOCK;
    }
    if (*at > log->file.len || log->file.len - *at < HEADER) {
        return false;
    }
    p = log->file.ptr + *at;
    len = (size_t)p[4] | (size_t)p[5] << 8;
    if (begins ? p[6] != WHOLE && p[6] != FIRST : p[6] != MIDDLE && p[6] != LAST) {
        return false;
    }
    if (len > room - HEADER || len > log->file.len - *at - HEADER ||
        checksum(log, p + 6, len + 1) != le32(p)) {
        return false;
    }
    *type = (enum type)p[6];
    *bytes = kl_bytes_of(p + HEADER, len);
    *at += HEADER + len;
    return true;
}

enum kl_status kl_leveldb_log_next(struct kl_leveldb_log *log)
{
    size_t at = log->pos;
    struct kl_bytes part;
    enum type type;
    enum kl_status st;

    if (!fragment(log, &at, true, &type, &part)) {
        return KL_NOT_FOUND;
    }
    if (type == WHOLE) {
        log->record = part;
        log->pos = at;
        return KL_OK;
    }
    kl_buf_clear(&log->joined);
    st = kl_buf_put(&log->joined, part.ptr, part.len);
    while (st == KL_OK && type != LAST) {
        st = fragment(log, &at, false, &type, &part) ? kl_buf_put(&log->joined, part.ptr, part.len)
                                                     : KL_NOT_FOUND;
    }
    if (st == KL_OK) {
        log->record = kl_buf_bytes(&log->joined);
        log->pos = at;
    }
    return st;
}

enum kl_status kl_leveldb_log_find(struct kl_leveldb_log *log)
{
    enum kl_status st = KL_NOT_FOUND;

    while (log->pos < log->file.len) {
        st = kl_leveldb_log_next(log);
        if (st != KL_NOT_FOUND) {
            break;
        }
        log->pos++;
    }
    return st;
}

/* Stores the checksum of a fragment that has its type and `len` bytes. */
static void set_checksum(const struct kl_leveldb_log *log, uint8_t *header, size_t len)
{
    const uint32_t sum = checksum(log, header + 6, len + 1);

    for (unsigned i = 0; i < 4; i++) {
        header[i] = (uint8_t)(sum >> 8 * i);
    }
}

void kl_leveldb_log_replace(const struct kl_leveldb_log *log, uint8_t *file, size_t at,
                            struct kl_bytes record)
{
    struct kl_bytes part;
    enum type type = FIRST;
    size_t done = 0;

    for (bool begins = true;
         type != WHOLE && type != LAST && fragment(log, &at, begins, &type, &part);
         begins = false) {
        uint8_t *header = file + at - part.len - HEADER;

        memcpy(header + HEADER, record.ptr + done, part.len);
        done += part.len;
        set_checksum(log, header, part.len);
    }
}

enum kl_status kl_leveldb_log_put(const struct kl_leveldb_log *log, struct kl_bytes record,
                                  uint64_t origin, struct kl_buf *out)
{
    for (bool begins = true; begins || record.len != 0; begins = false) {
        const size_t left = BLOCK - (size_t)((origin + out->len) % BLOCK);
        const size_t skipped = left < HEADER ? left : 0;
        const size_t room = (left < HEADER ? BLOCK : left) - HEADER;
        const bool ends = record.len <= room;
        const size_t len = ends ? record.len : room;
        uint8_t *p = NULL;
        const enum kl_status st = kl_buf_grow(out, skipped + HEADER + len, &p);

        if (st != KL_OK) {
            return st;
        }
        memset(p, 0, skipped);
        p += skipped;
        p[4] = (uint8_t)len;
        p[5] = (uint8_t)(len >> 8);
        p[6] = begins ? (ends ? WHOLE : FIRST) : (ends ? LAST : MIDDLE);
        memcpy(p + HEADER, record.ptr, len);
        set_checksum(log, p, len);
        record = kl_bytes_of(record.ptr + len, record.len - len);
    }
    return KL_OK;
}

bool kl_leveldb_take_varint(struct kl_bytes *b, uint64_t *value)
{
    *value = 0;
    for (unsigned shift = 0; b->len > 0 && shift < 64; shift += 7) {
        uint8_t byte = *b->ptr;

        *b = kl_bytes_of(b->ptr + 1, b->len - 1);
        *value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return true;
        }
    }
    return false;
}
