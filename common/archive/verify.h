/* Compares the files of a continuous archive with their checksums. It needs no key. */
#ifndef KL_ARCHIVE_VERIFY_H
#define KL_ARCHIVE_VERIFY_H

#include "common/archive/catalog.h"

enum kl_archive_file_state {
    KL_FILE_INTACT,
    KL_FILE_UNCHECKED, /* It has the right size, and comes from a release without checksums. */
    KL_FILE_MISSING,
    KL_FILE_DAMAGED,
    KL_FILE_UNREADABLE, /* The destination has failed, so nothing is known. */
};

/* A file as its name, or that of a later file, describes it. */
struct kl_archive_expected {
    struct kl_archive_name name;
    uint64_t bytes, sum;
};
struct kl_archive_expected kl_archive_expected_base(const struct kl_archive_file *any);
struct kl_archive_expected kl_archive_expected_file(const struct kl_archive_file *file);

/* Checks only that the file exists and has its size, which counts as unchecked. Both functions explain
 * the last three states. */
enum kl_archive_file_state kl_archive_look_for(const char *destination, const char *folder,
                                               const struct kl_archive_expected *file,
                                               struct kl_why *why);
/* Reads the file. */
enum kl_archive_file_state kl_archive_verify_file(const char *destination, const char *folder,
                                                  const struct kl_archive_expected *file,
                                                  struct kl_why *why);
/* Describes file number `at` of a chain that has files, where 0 is the base. */
struct kl_archive_expected kl_archive_expected_at(const struct kl_archive_chain *chain, size_t at);
/* Reads that file, unless it has no checksum. The listing has already shown its size. */
enum kl_archive_file_state kl_archive_verify_listed(const char *destination,
                                                    const struct kl_archive_chain *chain, size_t at,
                                                    struct kl_why *why);

#endif
