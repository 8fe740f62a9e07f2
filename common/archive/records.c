/* Implements reader.h. */
#include "common/archive/reader.h"

#include "common/alloc.h"

#include <stdio.h>
#include <unistd.h>

enum { HEAD = KL_ARCHIVE_SEGMENT_HEAD };

enum kl_status kl_archive_read_segments(int fd, uint32_t group, kl_archive_segment_fn fn, void *arg)
{
    FILE *f = fdopen(fd, "r");
    uint8_t *bytes = kl_malloc(KL_ARCHIVE_SEGMENT_MAX);
    enum kl_status st = f == NULL || bytes == NULL ? KL_NO_MEMORY : KL_OK;
    size_t len;

    while (st == KL_OK && (len = fread(bytes, 1, HEAD, f)) != 0) {
        struct kl_archive_segment head;

        st = kl_archive_segment_peek(kl_bytes_of(bytes, len), &head, &len);
        if (st == KL_OK && group != KL_ARCHIVE_ALL_GROUPS && group != head.group) {
            st = fseek(f, (long)(len - HEAD), SEEK_CUR) == 0 ? KL_OK : KL_IO;
        } else if (st == KL_OK) {
            st = fread(bytes + HEAD, 1, len - HEAD, f) == len - HEAD
                     ? fn(arg, &head, kl_bytes_of(bytes, len))
                     : KL_BLOB_TRUNCATED;
        }
    }
    st = f != NULL && ferror(f) != 0 ? KL_IO : st;
    (void)(f == NULL ? close(fd) : fclose(f));
    kl_free(bytes);
    return st;
}
