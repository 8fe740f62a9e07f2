/*
 * Names the files of a continuous archive, and derives its chains from a listing of those names:
 *
 *   cluster-IDENTITY/START-SEAL-CHAIN/base
 *   cluster-IDENTITY/START-SEAL-CHAIN/NUMBER-UNTIL-CLUSTERTIME-BYTES-BASEBYTES.segments
 *
 * START and UNTIL are calendar times, such as 20260102T030405.678Z, and CHAIN is the start of the
 * chain's id. The files of segments are numbered from 1. A number can occur twice if an archiver was
 * restarted during an upload. Each file ends with a mark of every group, the metadata group's last.
 * UNTIL is the earliest of their times, and CLUSTERTIME is that of the last. The first file also
 * starts with the marks of the base, and is stored after it.
 *
 * BYTES and BASEBYTES are the sizes of the file and of the base. Some remotes show a file under its
 * name during the upload, so a short file is ignored if it is the last, or if its number is reused.
 *
 * Names are not authenticated. A restore compares them with the contents.
 */
#ifndef KL_ARCHIVE_CATALOG_H
#define KL_ARCHIVE_CATALOG_H

#include "common/archive/destination.h"
#include "common/buf.h"
#include "common/limits.h"

enum { KL_ARCHIVE_SEAL_ID_LEN = 8 };

struct kl_archive_name {
    char text[KL_ARCHIVE_NAME_LEN];
};

struct kl_archive_file {
    uint64_t number, until_ms, cluster_ms, bytes, base_bytes;
    uint64_t found_bytes; /* The size in the listing. */
};

struct kl_archive_chain {
    struct kl_archive_name folder;
    char cluster[KL_ID_HEX_LEN + 1], seal[2 * KL_ARCHIVE_SEAL_ID_LEN + 1];
    uint64_t start_ms;
    uint64_t base_bytes, segment_bytes; /* base_bytes is 0 if the base is missing. */
    struct kl_archive_file *files;      /* In ascending order. An unfinished chain has none. */
    size_t files_n, files_room;
    size_t usable_n; /* The number of files before the first missing or damaged one. */
    struct kl_archive_file incomplete; /* An ignored last file; its number is 0 if there is none. */
};

struct kl_archive_catalog {
    struct kl_archive_chain *chains; /* Ordered by cluster, and then by their start. */
    size_t n, room;
    size_t foreign_n;      /* The number of files with other names, */
    struct kl_why foreign; /* and a warning that names the first. */
    bool no_memory;
};

struct kl_archive_name kl_archive_folder_name(const uint8_t cluster[KL_ID_LEN], uint64_t start_ms,
                                              const uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN],
                                              const uint8_t chain[KL_ID_LEN]);
struct kl_archive_name kl_archive_file_name(const struct kl_archive_file *file);

/* Lists a destination. Call kl_archive_catalog_done() afterwards, also after a failure. */
bool kl_archive_catalog_read(const char *destination, struct kl_archive_catalog *out,
                             struct kl_why *why);
/* These are its two steps: the first takes each file, and the second orders them. */
void kl_archive_catalog_add(void *catalog, const char *name, uint64_t bytes);
void kl_archive_catalog_sort(struct kl_archive_catalog *catalog);
void kl_archive_catalog_done(struct kl_archive_catalog *catalog);

/* Returns the cluster's chain with the latest file, even if it is damaged, or NULL. */
const struct kl_archive_chain *kl_archive_newest(const struct kl_archive_catalog *catalog,
                                                 const char *cluster);

/* The calendar times that a chain can restore, both inclusive; zeros if there are none. */
struct kl_archive_period {
    uint64_t from_ms, until_ms;
};
struct kl_archive_period kl_archive_period_of(const struct kl_archive_chain *chain);
/* Returns false, and names the file, if one is missing or has the wrong size. */
bool kl_archive_is_intact(const struct kl_archive_chain *chain, struct kl_why *why);
/* Returns false, with a warning, if the last file is ignored because it is incomplete. */
bool kl_archive_ends_cleanly(const struct kl_archive_chain *chain, struct kl_why *why);

/* Returns true if no restore to a time after the limit needs the chain, because it ends earlier and
 * an intact chain of its cluster follows it by then. The limit must have passed in calendar time and
 * in cluster time. */
bool kl_archive_has_expired(const struct kl_archive_catalog *catalog,
                            const struct kl_archive_chain *chain, uint64_t calendar_limit_ms,
                            uint64_t cluster_limit_ms);

#endif
