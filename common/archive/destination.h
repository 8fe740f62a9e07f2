/*
 * Reads and writes the files of a continuous archive. A destination is a directory, or
 * "rclone:REMOTE:PATH", for which the program rclone does the work. Names are relative to the
 * destination; catalog.h describes them.
 *
 * All functions block and are thread-safe. One that returns false has explained why in *why.
 */
#ifndef KL_ARCHIVE_DESTINATION_H
#define KL_ARCHIVE_DESTINATION_H

#include <stdatomic.h>
#include <stdint.h>

enum { KL_DESTINATION_MAX = 1024, KL_ARCHIVE_NAME_LEN = 240 };
#define KL_ARCHIVE_CLUSTER_PREFIX "cluster-"
#define KL_ARCHIVE_MARKER_PREFIX  "destination-"
#define KL_ARCHIVE_BASE_NAME      "base"
#define KL_ARCHIVE_FILE_ENDING    ".segments"

struct kl_why {
    char text[2048];
};
/* Writes the explanation, with "?" for each byte that is not printable ASCII, and returns false. */
bool kl_explain(struct kl_why *why, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Makes the calling thread's later calls of rclone fail as soon as *flag is set. */
void kl_destination_cancel_on(const atomic_bool *flag);

bool kl_destination_is_remote(const char *destination);
/* Checks the spelling of a remote, or that a directory exists. Call it before the others. */
bool kl_destination_check(const char *destination, struct kl_why *why);
/* Calls fn for each file in the folders of clusters, in any order. */
typedef void (*kl_destination_fn)(void *arg, const char *name, uint64_t bytes);
bool kl_destination_list(const char *destination, kl_destination_fn fn, void *arg,
                         struct kl_why *why);
/* Calls fn for each entry of one folder, which may be "". The name of a subfolder ends with "/". */
bool kl_destination_list_folder(const char *destination, const char *folder, kl_destination_fn fn,
                                void *arg, struct kl_why *why);
/* Gets the size of a file, or -1 if there is none. It needs no listing, which may lag. */
bool kl_destination_size(const char *destination, const char *folder, const char *name,
                         int64_t *bytes, struct kl_why *why);
/* Stores the local file `source` durably. A call that fails may have stored it all the same. In a
 * directory, only a base creates its folder. */
bool kl_destination_put(const char *destination, const char *folder, const char *name,
                        const char *source, struct kl_why *why);
/* Opens a file, or a copy of it, for reading. The caller closes *fd. From a remote, a missing
 * file reads as empty. */
bool kl_destination_get(const char *destination, const char *folder, const char *name, int *fd,
                        struct kl_why *why);
/* Reads a whole folder of a remote with one process, and calls fn with the checksum (records.h) of each
 * file in place of its size. After a failure it calls fn for none. */
void kl_destination_checksums(const char *destination, const char *folder, kl_destination_fn fn,
                              void *arg);
/* Copies a folder of a remote destination to the same name below the directory `to`. */
bool kl_destination_download(const char *destination, const char *folder, const char *to,
                             struct kl_why *why);
bool kl_destination_remove_file(const char *destination, const char *folder, const char *name,
                                struct kl_why *why);
/* Removes the files of a chain, the base last, and then its folder if that is empty. */
bool kl_destination_remove(const char *destination, const char *folder, struct kl_why *why);

#endif
