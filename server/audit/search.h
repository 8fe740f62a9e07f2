/* Reads the audit files backwards, in both formats (line.h). It never delays the writer. */
#ifndef KL_AUDIT_SEARCH_H
#define KL_AUDIT_SEARCH_H

#include "server/audit/audit.h"
#include "server/audit/trail.h"

/* The readable files of a log that are not empty, newest first. */
struct kl_trail_files {
    struct kl_trail_file {
        struct kl_audit_place end;
        uint64_t inode;      /* Identifies the file in page tokens of earlier releases. */
        uint64_t first_ms;   /* The time of the first record, or changed_ms if that is damaged. */
        uint64_t changed_ms; /* The time of the last write. */
        unsigned age;        /* The N of PATH.N, or 0 for PATH. */
        bool after_hole;     /* A rotated file between this one and the next newer one is gone. */
    } list[KL_AUDIT_FILES_MAX + 1];
    size_t n;
};
/* Lists the files as they are between two rotations. Returns KL_IO if they never pause, or if a
 * file cannot be opened for a reason that may pass. Any thread may call it. */
KL_MUST_USE enum kl_status kl_trail_list(struct kl_trail *t, struct kl_trail_files *out);

/* Implements one step of kl_audit_search(), and reports the gaps that the lines show. */
KL_MUST_USE enum kl_status kl_trail_search(struct kl_trail *t, struct kl_audit_search *s);

#endif
