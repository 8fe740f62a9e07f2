/* Fuzzes what comes from an archive's destination: a listing with one name on each line, and a file. */
#include "common/archive/records.h"
#include "common/archive/timeline.h"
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
        const struct kl_archive_chain *rival = NULL;
        const struct kl_archive_chain *chosen =
            kl_archive_chain_for(&catalog, c->cluster, kl_archive_end_ms(c), &rival);
        const struct kl_archive_shared shared = kl_archive_newest_shared(&catalog, c->cluster);

        must(strstr(c->folder.text, "..") == NULL);
        must(kl_archive_is_intact(c, &why) == (c->usable_n == c->files_n));
        must(c != kl_archive_newest(&catalog, c->cluster) ||
             kl_archive_successor(&catalog, c, UINT64_MAX, UINT64_MAX) == NULL);
        must(chosen == NULL || kl_archive_files_for_metadata(chosen, kl_archive_end_ms(c)) != 0);
        must(shared.chain == NULL || kl_archive_files_for(shared.chain, shared.until_ms) != 0);
    }
    kl_archive_catalog_done(&catalog);
    free(text);
}

static void take_segment(void *arg, const struct kl_archive_segment *head, struct kl_bytes segment)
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
}

static enum kl_status take_record(void *arg, const struct kl_archive_record *record)
{
    if (record->kind == KL_ARCHIVE_SEGMENT) {
        take_segment(arg, &record->segment, record->content);
    } else {
        *(size_t *)arg += KL_ARCHIVE_RECORD_HEAD + record->content.len;
    }
    must(record->group < KL_GROUPS_MAX);
    return KL_OK;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const int fd = memfd_create("file", 0);
    size_t taken = 0;
    enum kl_status st;

    take_listing(data, size);
    must(fd >= 0 && kl_os_write_all(fd, kl_bytes_of(data, size)) && lseek(fd, 0, SEEK_SET) == 0);
    st = kl_archive_read_records(fd, KL_ARCHIVE_ALL_GROUPS, take_record, &taken);
    must((st == KL_OK) == (taken == size));
    return 0;
}
