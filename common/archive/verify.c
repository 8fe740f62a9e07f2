/* Implements verify.h. */
#include "common/archive/verify.h"

#include "common/archive/records.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

struct kl_archive_expected kl_archive_expected_base(const struct kl_archive_file *any)
{
    return (struct kl_archive_expected){{KL_ARCHIVE_BASE_NAME}, any->base_bytes, any->base_sum};
}

struct kl_archive_expected kl_archive_expected_file(const struct kl_archive_file *file)
{
    return (struct kl_archive_expected){kl_archive_file_name(file), file->bytes, file->sum};
}

enum kl_archive_file_state kl_archive_look_for(const char *destination, const char *folder,
                                               const struct kl_archive_expected *file,
                                               struct kl_why *why)
{
    int64_t bytes = 0;

    if (!kl_destination_size(destination, folder, file->name.text, &bytes, why)) {
        return KL_FILE_UNREADABLE;
    }
    if (bytes >= 0 && (uint64_t)bytes == file->bytes) {
        return KL_FILE_UNCHECKED;
    }
    (void)kl_explain(why, "%s/%s %s", folder, file->name.text,
                     bytes < 0 ? "is missing" : "is damaged: it has the wrong size");
    return bytes < 0 ? KL_FILE_MISSING : KL_FILE_DAMAGED;
}

enum kl_archive_file_state kl_archive_verify_file(const char *destination, const char *folder,
                                                  const struct kl_archive_expected *file,
                                                  struct kl_why *why)
{
    enum kl_archive_file_state state;
    struct kl_why failure;
    uint64_t bytes = 0;
    uint64_t sum = 0;
    int fd = -1;

    if (file->sum == 0) {
        return kl_archive_look_for(destination, folder, file, why);
    }
    if (kl_destination_get(destination, folder, file->name.text, &fd, &failure)) {
        /* The page cache would hide damage on the disk. */
        (void)posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
        const bool was_read = kl_archive_checksum(fd, &bytes, &sum);

        (void)kl_explain(&failure, "%s/%s: %s", folder, file->name.text,
                         was_read ? "the destination did not deliver all of it" : strerror(errno));
        (void)close(fd);
    }
    if (sum == file->sum) {
        return KL_FILE_INTACT;
    }
    if (sum != 0 && bytes == file->bytes) {
        (void)kl_explain(why, "%s/%s is damaged: it does not match its checksum", folder,
                         file->name.text);
        return KL_FILE_DAMAGED;
    }
    /* rclone 1.60 can report an outage of S3 as an empty file. */
    state = kl_archive_look_for(destination, folder, file, why);
    if (state == KL_FILE_UNCHECKED) {
        *why = failure;
        return KL_FILE_UNREADABLE;
    }
    return state;
}

struct kl_archive_expected kl_archive_expected_at(const struct kl_archive_chain *chain, size_t at)
{
    return at == 0 ? kl_archive_expected_base(&chain->files[0])
                   : kl_archive_expected_file(&chain->files[at - 1]);
}

enum kl_archive_file_state kl_archive_verify_listed(const char *destination,
                                                    const struct kl_archive_chain *chain, size_t at,
                                                    struct kl_why *why)
{
    const struct kl_archive_expected file = kl_archive_expected_at(chain, at);

    return file.sum == 0 ? KL_FILE_UNCHECKED
                         : kl_archive_verify_file(destination, chain->folder.text, &file, why);
}
