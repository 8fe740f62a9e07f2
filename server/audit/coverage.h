/*
 * Remembers which periods the audit files should cover. The files alone cannot show whether a node
 * was idle before its oldest record, or whether earlier records are gone.
 *
 * DATA_DIR/search-coverage holds big-endian 8-byte numbers: the magic "kluisac1", each value of
 * enum kl_coverage_value in its order, and kl_hash() of those bytes. Times are Unix milliseconds.
 * A node without a valid file derives a new one from its audit files, and so forgets the gaps that
 * the old one had noted. Records that are lost while the disk hangs are noted only if the node runs
 * until the disk responds.
 *
 * Two more numbers follow, which earlier releases ignore. The first identifies the machine's boot
 * while the log is open, and is otherwise 0. The second has the flags of enum kl_run_flag in its
 * lowest byte, and above them the time of the last line when the log was closed.
 */
#ifndef KL_AUDIT_COVERAGE_H
#define KL_AUDIT_COVERAGE_H

#include "server/audit/search.h"

#include <pthread.h>

enum { KL_COVERAGE_REMOVED_MAX = 250 };

enum kl_coverage_value {
    KL_COVERAGE_DIRECTORY,     /* Identifies the data directory that last used the file. */
    KL_COVERAGE_CARRIED,       /* How often the file was carried over to a new data directory. */
    KL_COVERAGE_BEGAN,         /* When the log began. */
    KL_COVERAGE_FIRST,         /* The time of its first record; 0 = none yet, 1 = unknown. */
    KL_COVERAGE_NEWEST,        /* The time of the first record in the newest file. */
    KL_COVERAGE_MISSING_FROM,  /* A period that includes all those without a file; 0 = none. */
    KL_COVERAGE_MISSING_UNTIL, /* 0 while the file is turned off. */
    KL_COVERAGE_UNREPORTED,    /* The lost records that no line in the files reports yet. */
    /* Pairs of a removed node's id and the time at which this node learned of the removal. */
    KL_COVERAGE_REMOVED,
    KL_COVERAGE_VALUES = KL_COVERAGE_REMOVED + 2 * KL_COVERAGE_REMOVED_MAX
};

/* The owner zeroes it, manages the lock and frees the path. After kl_coverage_init(), any thread
 * may use it. */
struct kl_coverage {
    char *path;             /* NULL keeps the values only in memory. */
    struct kl_trail *trail; /* NULL if the node keeps no audit file. */
    pthread_mutex_t lock;   /* Serializes updates, and is held during their I/O. */
    _Atomic uint64_t values[KL_COVERAGE_VALUES];
    uint64_t boot_id;
    atomic_bool unsaved;
    bool started; /* The first update is over, so any new file is one that this process wrote. */
    _Atomic uint64_t oldest_ms; /* The time of the oldest record at the last update, or 0. */
};

/* Loads the values and updates them. It fails only with KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_coverage_init(struct kl_coverage *c, struct kl_trail *trail,
                                            const struct kl_audit_options *o);
/* Compares the values with the audit files and saves any change, blocking on the disk. If `s` is
 * not NULL, it receives the gaps; with `losing`, they include the period of the newest file. Fails
 * like kl_trail_list(). */
enum kl_status kl_coverage_update(struct kl_coverage *c, bool losing, struct kl_audit_search *s);

/* Says what is missing, without a report in the files, if the run ends now. */
enum kl_run_flag {
    KL_RUN_RECENT_RECORDS = 1 << 0, /* The audit file lacks records of the last minutes. */
    KL_RUN_RECENT_COPIES = 1 << 1,  /* So does the long-term log. */
    KL_RUN_EARLIER_COPIES = 1 << 2, /* The long-term log has a loss that may be older. */
};
/* Saves the flags of this run, blocking on the disk. Only the writer may call it. */
void kl_coverage_save_run(const struct kl_coverage *c, unsigned flags, bool sync);
/* Does the same after the files were synced and closed, with the time of their last line. */
void kl_coverage_end_run(const struct kl_coverage *c, unsigned flags, uint64_t last_ms);
/* Returns the flags with which the previous run ended, and those for a crash of the machine or for
 * an earlier release that has run since. */
unsigned kl_coverage_last_run(const struct kl_coverage *c);

/* Changes a value, which the next update saves. It never blocks. */
void kl_coverage_set(struct kl_coverage *c, enum kl_coverage_value which, uint64_t value);
/* Implements kl_audit_note_removed(). */
uint64_t kl_coverage_removed(struct kl_coverage *c, uint64_t node_id);

#endif
