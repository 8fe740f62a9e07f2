/*
 * Names the files of a continuous archive, and derives its chains from a listing of those names:
 *
 *   destination-ID
 *   cluster-IDENTITY/START-SEAL-CHAIN/base
 *   cluster-IDENTITY/START-SEAL-CHAIN/NUMBER-UNTIL-CLUSTERTIME-BYTES-BASEBYTES
 *                                     -FROM-NEWEST-BASESUM-SUM-ATTEMPT-PREVIOUS.segments
 *
 * The first file marks the destination. `base` has the header of a cluster backup and the metadata
 * group. The numbered files (records.h) have the logs of all groups and the bases of the vault groups.
 * They are numbered from 1 and stored after the base. A number can occur twice if an archiver was
 * restarted, an upload was interrupted, or two archivers extend the chain. PREVIOUS is therefore the
 * CLUSTERTIME of the file that this one continues, or 0 in the first.
 *
 * With a file and its predecessors, every group can be restored to the calendar times FROM to UNTIL,
 * of which there may be none. The metadata group can be restored from START to NEWEST, which is
 * CLUSTERTIME in cluster time. START and UNTIL are written like 20260102T030405.678Z, and the other
 * times in milliseconds. CHAIN is the start of the chain's id.
 *
 * BYTES and SUM are the size and the checksum of the file, and BASEBYTES and BASESUM those of the base.
 * Some remotes show a file under its name during the upload, so a short file is ignored if it is the
 * last, or if its number is reused. ATTEMPT gives the next upload another name.
 *
 * In release 0.19, names end after BASEBYTES, and `base` has all groups. BASESUM is 0 in a chain
 * which that release has started.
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
    uint64_t from_ms, newest_ms, base_sum, attempt, previous_ms;
    uint64_t sum;         /* 0 in a file of release 0.19, which has no checksum. */
    uint64_t found_bytes; /* The size in the listing. */
};

struct kl_archive_chain {
    struct kl_archive_name folder;
    char cluster[KL_ID_HEX_LEN + 1], seal[2 * KL_ARCHIVE_SEAL_ID_LEN + 1];
    uint64_t start_ms;
    uint64_t cluster_end_ms; /* The calendar time at which the newest chain of its cluster ends. */
    uint64_t base_bytes, segment_bytes; /* base_bytes is 0 if the base is missing. */
    struct kl_archive_file *files;      /* In ascending order. An unfinished chain has none. */
    size_t files_n, files_room;
    size_t usable_n; /* The number of files before the first missing or damaged one. */
    struct kl_archive_file incomplete; /* An ignored last file; its number is 0 if there is none. */
};

struct kl_archive_catalog {
    /* The oldest cluster comes first. Its chains are ordered by cluster time, because calendar times
     * are wrong when the clocks are. */
    struct kl_archive_chain *chains;
    size_t n, room;
    size_t foreign_n;      /* The number of files with other names, */
    struct kl_why foreign; /* and a warning that names the first. */
    bool no_memory;
};

struct kl_archive_name kl_archive_folder_name(const uint8_t cluster[KL_ID_LEN], uint64_t start_ms,
                                              const uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN],
                                              const uint8_t chain[KL_ID_LEN]);
struct kl_archive_name kl_archive_file_name(const struct kl_archive_file *file);
/* These reverse the two functions above, for a zeroed output. The first reads the start of `name`. */
bool kl_archive_parse_folder(const char *name, struct kl_archive_chain *chain);
bool kl_archive_parse_file(const char *name, struct kl_archive_file *file);

/* Lists a destination. Call kl_archive_catalog_done() afterwards, also after a failure. */
bool kl_archive_catalog_read(const char *destination, struct kl_archive_catalog *out,
                             struct kl_why *why);
/* These are its two steps: the first takes each file, and the second orders them. */
void kl_archive_catalog_add(void *catalog, const char *name, uint64_t bytes);
void kl_archive_catalog_sort(struct kl_archive_catalog *catalog);
/* Adds the files of one chain's folder to a catalog, which must be sorted afterwards. */
bool kl_archive_catalog_add_chain(struct kl_archive_catalog *catalog, const char *destination,
                                  const char *folder, struct kl_why *why);
/* Returns false if a subfolder holds an archive of one of the catalog's clusters, or of any cluster if
 * the catalog is empty. A copy into an existing folder has that effect. */
bool kl_archive_is_not_nested(const char *destination, const struct kl_archive_catalog *catalog,
                              struct kl_why *why);
void kl_archive_catalog_done(struct kl_archive_catalog *catalog);

/* Returns the cluster's chain with the latest file, even if it is damaged, or NULL. */
const struct kl_archive_chain *kl_archive_newest(const struct kl_archive_catalog *catalog,
                                                 const char *cluster);

/* Returns false, and names the file, if one is missing or has the wrong size. */
bool kl_archive_is_intact(const struct kl_archive_chain *chain, struct kl_why *why);
/* Returns false, with a warning, if the last file is ignored because it is incomplete. */
bool kl_archive_ends_cleanly(const struct kl_archive_chain *chain, struct kl_why *why);

#endif
