/*
 * Keeps disk space for the audit logs, and keeps the logs within the disk.
 *
 * The reserve of a log consists of blocks that are allocated to its open file beyond the end. No
 * other program can take them, and a write uses them without a further step. While the disk has
 * space, they are replenished. A file system that cannot preallocate has no reserve.
 */
#ifndef KL_AUDIT_SPACE_H
#define KL_AUDIT_SPACE_H

#include "server/audit/audit.h"
#include "server/audit/trail.h"

/* A zeroed struct means no reserve. Only the trail's writer may use it. */
struct kl_audit_reserve {
    size_t bytes;     /* The size of a full reserve. */
    bool shares_disk; /* The stores are on the same file system, and have the first claim. */
    size_t unchecked; /* Bytes written since the last check. */
    bool low;         /* The disk is nearly full. */
    bool in_use;      /* The reserve cannot be replenished. */
    bool spent;       /* Only the last quarter of the reserve is left. */
};

/* Chooses the size of the reserve, at most `most` bytes, and allocates it. Without a data directory
 * there is none. */
void kl_audit_reserve_init(struct kl_audit_reserve *r, struct kl_trail *t, const char *data_dir,
                           size_t most);
/* Notes a write of n bytes. From time to time, and always if n is 0 or space is low, it replenishes
 * the reserve and updates the three flags. */
void kl_audit_reserve_update(struct kl_audit_reserve *r, struct kl_trail *t, size_t n);

/* Lowers file_max, and then sets long_term_fit_bytes, if the logs could take too much of their
 * disks. */
void kl_audit_fit_limits(struct kl_audit_options *o);

#endif
