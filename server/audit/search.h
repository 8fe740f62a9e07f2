/* Reads the audit files backwards, in both formats (line.h). It never delays the writer. */
#ifndef KL_AUDIT_SEARCH_H
#define KL_AUDIT_SEARCH_H

#include "server/audit/audit.h"
#include "server/audit/trail.h"

/* The readable files of a log that are not empty, newest first. */
struct kl_trail_files {
    struct kl_trail_file {
        struct kl_audit_place end;
        uint64_t first_ms;   /* The time of the first record, or changed_ms if that is damaged. */
        uint64_t changed_ms; /* The time of the last write. */
        uint32_t first_hash; /* The hash of the first line, which a copy of the file shares. */
        unsigned age;        /* The N of PATH.N, or 0 for PATH. */
        bool after_hole;     /* A rotated file between this one and the next newer one is gone. */
    } list[KL_AUDIT_FILES_MAX + 1];
    size_t n;
};
/* Lists the files as they are between two rotations. Returns KL_IO if they never pause, or if a
 * file cannot be opened for a reason that may pass. Any thread may call it. */
KL_MUST_USE enum kl_status kl_trail_list(struct kl_trail *t, struct kl_trail_files *out);

/* These return the time of the open file's first and last line, or 0. Only its writer may call them. */
uint64_t kl_trail_first_ms(const struct kl_trail *t);
uint64_t kl_trail_last_ms(const struct kl_trail *t);

/* The start of the member that names the original of a line in the long-term log (long_term.h). */
#define KL_COPY_OF "\"copy_of\":\""

/* The detail of a replica's copy that names the node which served the call (copies.h). */
#define KL_COPIED_FROM "copied_from"

/* Implements one step of kl_audit_search(), and reports the gaps that the lines show. After the
 * files of `t`, it continues with those records of `long_term` that they lack. That may be NULL. */
KL_MUST_USE enum kl_status kl_trail_search(struct kl_trail *t, struct kl_trail *long_term,
                                           struct kl_audit_search *s);

#endif
