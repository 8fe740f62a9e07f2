/* Fuzzes what comes from an archive's destination: a listing with one name on each line, and a file. */
#include "common/archive/catalog.h"
#include "common/archive/reader.h"
#include "common/os/os.h"

#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void must(bool holds)
{
    if (!holds) {
        abort();
    }
}

static void take_listing(const uint8_t *data, size_t size)
{
    struct kl_archive_catalog catalog = {.n = 0};
    char *text = strndup(size == 0 ? "" : (const char *)data, size);
    char *rest = text;
    struct kl_why why;

    while (rest != NULL) {
        kl_archive_catalog_add(&catalog, strsep(&rest, "\n"), 1);
    }
    kl_archive_catalog_sort(&catalog);
    for (size_t i = 0; i < catalog.n; i++) {
        const struct kl_archive_chain *c = &catalog.chains[i];

        must(strstr(c->folder.text, "..") == NULL);
        must(kl_archive_is_intact(c, &why) == (c->usable_n == c->files_n));
        must(c != kl_archive_newest(&catalog, c->cluster) ||
             !kl_archive_has_expired(&catalog, c, UINT64_MAX, UINT64_MAX));
    }
    kl_archive_catalog_done(&catalog);
    free(text);
}

static enum kl_status take_segment(void *arg, const struct kl_archive_segment *head,
                                   struct kl_bytes segment)
{
    struct kl_bytes rest =
        kl_bytes_of(segment.ptr + KL_ARCHIVE_SEGMENT_HEAD, segment.len - KL_ARCHIVE_MARK_LEN);
    uint8_t again[KL_ARCHIVE_SEGMENT_HEAD];
    struct kl_bytes entry;
    uint64_t index;

    *(size_t *)arg += segment.len;
    kl_archive_segment_write(head, rest.len, again);
    must(memcmp(again, segment.ptr, KL_ARCHIVE_SEGMENT_AT_SALT) == 0);
    while (kl_archive_entries_next(&rest, &index, &entry)) {
        must(entry.ptr + entry.len < segment.ptr + segment.len);
    }
    return KL_OK;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const int fd = memfd_create("file", 0);
    size_t taken = 0;
    enum kl_status st;

    take_listing(data, size);
    must(fd >= 0 && kl_os_write_all(fd, kl_bytes_of(data, size)) && lseek(fd, 0, SEEK_SET) == 0);
    st = kl_archive_read_segments(fd, KL_ARCHIVE_ALL_GROUPS, take_segment, &taken);
    must((st == KL_OK) == (taken == size));
    return 0;
}
