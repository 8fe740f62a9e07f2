/* Implements records.h. */
#include "common/archive/records.h"

#include "common/alloc.h"

#include <errno.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <unistd.h>

enum { HEAD = KL_ARCHIVE_RECORD_HEAD };
static const uint8_t magic[8] = {'K', 'L', 'U', 'I', 'S', 'R', 'E', 'C'};

static_assert(HEAD + KL_ARCHIVE_CONTENT_MAX <= KL_ARCHIVE_SEGMENT_MAX,
              "one buffer must hold every kind of record");

void kl_archive_record_write(const struct kl_archive_record *record, uint8_t out[HEAD])
{
    memcpy(out, magic, sizeof magic);
    kl_put_be32(out + 8, record->kind);
    kl_put_be32(out + 12, (uint32_t)record->content.len);
    memcpy(out + 16, record->base, KL_ID_LEN);
    kl_put_be32(out + 32, record->group);
    kl_put_be32(out + 36, 0);
    kl_put_be64(out + 40, record->offset);
    kl_put_be64(out + 48, record->base_bytes);
}

static enum kl_status parse_head(const uint8_t *head, struct kl_archive_record *r)
{
    const uint32_t kind = kl_get_be32(head + 8);

    if (kind == KL_ARCHIVE_SEGMENT || kind > KL_ARCHIVE_AWAITED) {
        return KL_BLOB_FORMAT;
    }
    r->kind = (enum kl_archive_record_kind)kind;
    r->content = kl_bytes_of(head + HEAD, kl_get_be32(head + 12));
    memcpy(r->base, head + 16, KL_ID_LEN);
    r->group = kl_get_be32(head + 32);
    r->offset = kl_get_be64(head + 40);
    r->base_bytes = kl_get_be64(head + 48);
    return r->content.len <= KL_ARCHIVE_CONTENT_MAX && r->group < KL_GROUPS_MAX &&
                   r->offset <= INT64_MAX && r->base_bytes <= INT64_MAX
               ? KL_OK
               : KL_BLOB_MALFORMED;
}

/* Reads the next header into `bytes`, and sets *len to its size. Returns KL_NOT_FOUND at the end. */
static enum kl_status read_head(FILE *f, uint8_t *bytes, size_t *len, struct kl_archive_record *r)
{
    enum kl_status st;

    *len = fread(bytes, 1, HEAD, f);
    if (*len != HEAD) {
        return *len == 0 ? KL_NOT_FOUND : KL_BLOB_TRUNCATED;
    }
    if (memcmp(bytes, magic, sizeof magic) == 0) {
        return parse_head(bytes, r);
    }
    *len += fread(bytes + HEAD, 1, KL_ARCHIVE_SEGMENT_HEAD - HEAD, f);
    r->content.ptr = bytes;
    st = kl_archive_segment_peek(kl_bytes_of(bytes, *len), &r->segment, &r->content.len);
    r->group = r->segment.group;
    memcpy(r->base, r->segment.chain, KL_ID_LEN);
    return st;
}

static enum kl_status read_all(FILE *f, uint8_t *bytes, uint32_t group, kl_archive_record_fn fn,
                               void *arg)
{
    for (;;) {
        struct kl_archive_record r = {.kind = KL_ARCHIVE_SEGMENT};
        size_t head = 0;
        size_t rest;
        enum kl_status st = read_head(f, bytes, &head, &r);

        if (st != KL_OK) {
            return st == KL_NOT_FOUND ? KL_OK : st;
        }
        rest = r.content.len - (r.kind == KL_ARCHIVE_SEGMENT ? head : 0);
        if (group != KL_ARCHIVE_ALL_GROUPS && group != r.group) {
            st = fseek(f, (long)rest, SEEK_CUR) == 0 ? KL_OK : KL_IO;
        } else {
            st = fread(bytes + head, 1, rest, f) == rest ? fn(arg, &r) : KL_BLOB_TRUNCATED;
        }
        if (st != KL_OK) {
            return st;
        }
    }
}

enum kl_status kl_archive_read_records(int fd, uint32_t group, kl_archive_record_fn fn, void *arg)
{
    FILE *f = fdopen(fd, "r");
    uint8_t *bytes = kl_malloc(KL_ARCHIVE_SEGMENT_MAX);
    enum kl_status st =
        f == NULL || bytes == NULL ? KL_NO_MEMORY : read_all(f, bytes, group, fn, arg);

    st = f != NULL && ferror(f) != 0 ? KL_IO : st;
    (void)(f == NULL ? close(fd) : fclose(f));
    kl_free(bytes);
    return st;
}

bool kl_archive_checksum(int fd, uint64_t *bytes, uint64_t *sum)
{
    EVP_MD_CTX *sha = EVP_MD_CTX_new();
    uint8_t block[65536];
    bool ok = sha != NULL && EVP_DigestInit_ex(sha, EVP_sha256(), NULL) == 1;
    ssize_t n = 0;

    errno = ENOMEM;
    for (*bytes = 0; ok && (n = pread(fd, block, sizeof block, (off_t)*bytes)) > 0;) {
        ok = EVP_DigestUpdate(sha, block, (size_t)n) == 1;
        *bytes += (uint64_t)n;
    }
    ok = ok && n == 0 && EVP_DigestFinal_ex(sha, block, NULL) == 1;
    *sum = ok ? kl_get_be64(block) | 1 : 0;
    EVP_MD_CTX_free(sha);
    return ok;
}
