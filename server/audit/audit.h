/*
 * The audit log has one line of JSON for each audited call, written before the reply is sent. Lines
 * go to a file that is rotated by size, to syslog and to standard output. Records never hold secret
 * values, tokens or blobs.
 * Workers write their own records in batches, one thread at a time, so a call wakes no other
 * thread. If the writer blocks on the disk, other threads wait for KL_AUDIT_WAIT_MS once and then
 * stop waiting until it recovers; their records are lost and counted. A background thread writes
 * summaries of repeated calls (refused.h, repeats.h) and retries failed sinks. The records of rare
 * calls are also copied to a second set of files (long_term.h), and to the other replicas
 * (copies.h).
 * A call that discloses a value is refused while the log fails, or once its reserve of disk space
 * (space.h) is nearly spent. The records of those in progress when a failure begins wait in memory
 * until a sink accepts them, or go to the long-term log when the log is closed.
 * With KL_AUDIT_AZURE the file is tamper-evident (common/formats/chain.h). Each line has a number
 * and a keyed hash, and `kluis audit verify` detects changed, removed, reordered and truncated
 * records. KL_AUDIT_KLUIS has no hashes: programs depend on the members of its lines and their
 * order, and a separate hash file could not follow every rename and copy of the log. The chain uses
 * two more files, both with mode 0600:
 *   PATH.key    The first key, created with the log. It can verify and also forge every record,
 *               so the auditor should move it off the node. An attacker who then takes over the
 *               node cannot change older records undetected.
 *   PATH.chain  The number and key of the next record, updated with each write. It marks the end
 *               of the log.
 * An attacker who restores older copies of the log and PATH.chain while the node is down can
 * truncate the log undetected. To detect this, compare with the last audit_records that `kluis
 * cluster status` showed, or send the records to a second sink.
 */
#ifndef KL_AUDIT_H
#define KL_AUDIT_H

#include "common/buf.h"
#include "common/limits.h"
#include "common/status.h"
#include "proto/audit_search.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kl_audit;

enum kl_audit_format { KL_AUDIT_KLUIS, KL_AUDIT_AZURE }; /* line.h describes both formats. */

struct kl_audit_options {
    const char *path; /* Path of the audit file, or NULL for no file. */
    size_t file_max;  /* The file is rotated before it would exceed this many bytes. */
    /* Number of rotated files to keep, 0 to KL_AUDIT_FILES_MAX. PATH.1 is the newest. */
    unsigned files_max;
    size_t long_term_bytes; /* The size limit of the long-term log in data_dir, or 0 for none. */
    /* If not 0, a lower limit that suits the disk. A log that is already larger keeps its size. */
    size_t long_term_fit_bytes;
    uint64_t long_term_ms; /* How far back that log must reach. */
    enum kl_audit_format format;
    bool to_syslog; /* Also send records to syslog, with facility authpriv and severity info. */
    const char *syslog_path; /* The syslog socket; NULL means /dev/log. */
    bool to_stdout;
    bool refuse;        /* Makes kl_audit_takes() return false while no sink accepts records. */
    bool refuse_values; /* Does the same for kl_audit_takes_values(). `refuse` implies it. */
    /* The stores' directory, or NULL. Without it, the logs do not manage their space (space.h). */
    const char *data_dir;
    const char *coverage_path; /* The file that coverage.h describes, or NULL. */
    uint64_t directory_id;     /* Differs for each data directory. */
    bool file_was_missing;     /* The node has run before, but `path` does not exist. */
};

enum {
    /* Maximum bytes of details JSON, which leaves room in a line for all other fields. */
    KL_AUDIT_DETAILS_MAX = 1536,
    KL_AUDIT_VALUE_MAX = 480, /* A value up to this length after escaping is never truncated. */
};

/* The details of a call, as the members of a JSON object whose values are strings. A length of 0
 * means no details. */
struct kl_audit_details {
    size_t len;
    char json[KL_AUDIT_DETAILS_MAX];
};
/*
 * Adds a member unless the key is there already. The key must need no escaping and must not be "subject", which
 * searches look for; the value is escaped, and cut at 512 bytes. Returns false, and adds nothing, if that would leave
 * fewer than `spare` bytes free.
 */
bool kl_audit_detail(struct kl_audit_details *details, const char *key, const char *value,
                     size_t spare);

struct kl_audit_record {
    uint64_t time_ms;
    const char *principal; /* The caller's name, or "" if it is not authenticated. */
    const char *remote;    /* "address:port", or "node ID" */
    const char *method;
    const char *subject; /* "vault/name" */
    const char *status;  /* A status name from common/status.def. */
    uint64_t duration_us;
    char request_id[33];
    /* The caller had received TIMEOUT or had left before the outcome was known. */
    bool caller_gone;
    /* The call of an authenticated principal changed and disclosed nothing, so a summary may
     * replace its record (repeats.h). `reason` is then its reason code, or NULL. */
    bool repeatable;
    /* The call is an ordinary read or key operation of an authenticated principal. It is treated as
     * repeatable while the file would otherwise use up the stores' reserve. */
    bool read_only;
    bool discloses; /* The reply has a value, a backup or the result of a key operation. */
    bool long_term; /* The long-term log keeps a copy. No summary replaces such a record. */
    const char *reason;
    /* The next four are NULL or empty if unknown. */
    const char *principal_id; /* The principal's object id. */
    const char *app_id;
    const char *vault_id; /* The vault's unique id in hex. */
    const struct kl_audit_details *details;
    /* Only KL_AUDIT_AZURE shows the remaining members. NULL and 0 mean unknown. */
    const char *client_info; /* The caller's description of its client program. */
    uint16_t group;
    uint64_t index; /* Raft log index of the state that the answer is based on. */
};

/* Opens the audit log. Without a file, syslog or standard output, auditing is off. On failure `err`
 * holds a message, and the status is KL_IO, KL_TOO_LARGE (the path), KL_CORRUPT (the hash chain
 * cannot be continued), KL_ALREADY_EXISTS (another process uses the file), KL_CRYPTO or
 * KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_audit_open(const struct kl_audit_options *options,
                                         struct kl_audit **out, char *err, size_t err_len);
/* Sets the interval for the summaries of repeated calls, replacing KL_AUDIT_REFUSED_MS.
 * Only tests use it. */
void kl_audit_sum_up_every(struct kl_audit *audit, unsigned interval_ms);

/* Lines that are collected to be written together. A zeroed batch is empty, and a batch needs no
 * cleanup. */
struct kl_audit_batch {
    size_t len;
    unsigned records;
    bool discloses;
    /* The calls of kl_audit_change_begin() that end with this batch, by their `long_term`. */
    unsigned changes[2];
    char lines[KL_AUDIT_BATCH_MAX];
};
/* Adds a record to the batch, flushing the batch first if it is full. Strings are copied and cut at
 * 512 bytes, and NULL counts as "". Returns true if the record is only counted in a summary. */
bool kl_audit_add(struct kl_audit *audit, struct kl_audit_batch *batch,
                  const struct kl_audit_record *record);
/* Writes the batch to the sinks. Records that cannot be written are counted as lost, and a later
 * line reports them. It blocks for as long as the disk does, or for at most KL_AUDIT_WAIT_MS behind
 * another blocked writer. */
void kl_audit_flush(struct kl_audit *audit, struct kl_audit_batch *batch);
/* Adds and flushes a single record. */
void kl_audit_write(struct kl_audit *audit, const struct kl_audit_record *record);

/* Notes that a call is about to change something. Until kl_audit_flush() finds the call counted in
 * a batch's `changes`, a crash shows as a gap. It writes to the disk only after a pause in such
 * calls, and then blocks like kl_audit_flush(). */
void kl_audit_change_begin(struct kl_audit *audit, bool long_term);
/* Appends a record to `lines` in the form of a copy (copies.h), which names this node. */
KL_MUST_USE enum kl_status kl_audit_format_copy(const struct kl_audit_record *record,
                                                uint64_t node_id, struct kl_buf *lines);
/* Keeps the copies that an applied command has carried. It waits for the disk for at most
 * KL_AUDIT_WAIT_MS. */
void kl_audit_keep_copies(struct kl_audit *audit, const char *principal, struct kl_bytes lines);

/* These are for background work, whose threads must not wait for the audit disk. kl_audit_post()
 * hands a record to the audit thread, for both logs. Call it between kl_audit_work_begin() and
 * kl_audit_work_end(); a crash before the record is written then shows as a gap. */
void kl_audit_work_begin(struct kl_audit *audit);
void kl_audit_post(struct kl_audit *audit, const struct kl_audit_record *record);
void kl_audit_work_end(struct kl_audit *audit);

/* Returns false if no sink is configured, so that callers can skip building records. */
bool kl_audit_is_on(const struct kl_audit *audit);

/* Returns false if calls must be refused, because records are being lost and the `refuse` option is
 * set. Any thread may call it; it never blocks. */
bool kl_audit_takes(const struct kl_audit *audit);
/* Does the same for calls that disclose a value. */
bool kl_audit_takes_values(const struct kl_audit *audit);
/* Does the same for purges, for which the long-term log is enough. */
bool kl_audit_takes_purges(const struct kl_audit *audit);

/* Asks the audit thread to reopen the file if it was renamed or removed. Every write checks this
 * too; the function is for closing a renamed file promptly. Any thread may call it; it does not
 * wait. */
void kl_audit_reopen(struct kl_audit *audit);

/* The first returns the number of records lost since the log was opened. The second returns the
 * number of the last record in the hash chain, or 0 without a chain. */
uint64_t kl_audit_lost(const struct kl_audit *audit);
uint64_t kl_audit_records(const struct kl_audit *audit);
/* Returns true while no sink accepts records, the writer is blocked, or first reads get no record. */
bool kl_audit_fails(const struct kl_audit *audit);
/* Returns true while the audit file has a disk of its own that is too full to replenish the reserve.
 * The stores report the state of their disk. */
bool kl_audit_uses_reserve(const struct kl_audit *audit);
/* Writes pending summaries, syncs the file, stops the thread and frees the log. No write may be in
 * progress. NULL is allowed. */
void kl_audit_free(struct kl_audit *audit);

/* ---- the long-term log ---- */

/* These are relative to the data directory. */
#define KL_AUDIT_LONG_TERM_DIR  "long-term-audit"
#define KL_AUDIT_LONG_TERM_FILE KL_AUDIT_LONG_TERM_DIR "/records.log"
#define KL_AUDIT_COPIES_FILE    KL_AUDIT_LONG_TERM_DIR "/copies.log"

enum {
    KL_AUDIT_COPIES_PART = 2, /* The copies get this fraction of the long-term log's size. */
    KL_AUDIT_DISK_PART = 5,   /* The logs take at most this fraction of the stores' disk. */
};
/* Returns the most that all logs take with these limits. */
uint64_t kl_audit_bytes_max(uint64_t file_max, unsigned files_max, uint64_t long_term_bytes);

struct kl_audit_usage {
    unsigned percent; /* The part of the size limit that the records of long_term_ms take. */
    /* The principal with the most of those records, and an estimate of its share. */
    char principal[KL_OBJECT_NAME_MAX + 1];
    unsigned principal_percent;
    bool limits_principals; /* Each principal has an allowance (long_term.h). */
    bool has_dropped;       /* It has dropped records that are younger than long_term_ms. */
};
/* Returns true, and sets *out, if the usage has reached half of the limit. Does not block. */
bool kl_audit_long_term_fills(struct kl_audit *audit, struct kl_audit_usage *out);
/* Returns false if a call that needs a long-term record must be refused, because its principal has
 * used up its allowance. Does not block. */
bool kl_audit_admits(struct kl_audit *audit, const char *principal);
/* Returns true while the long-term log or the copies cannot be written. */
bool kl_audit_long_term_fails(const struct kl_audit *audit);

/* ---- searching the audit log ---- */

/* Length of a time such as "2026-01-02T03:04:05.678Z". Such times sort correctly as strings. */
enum { KL_AUDIT_TIME_LEN = 24 };

/* The position of the end of a line: a file id that survives rotation, and an offset. All zeros
 * means the end of the audit log. */
struct kl_audit_place {
    uint64_t file, end;
};

/* A search result. Its strings are never NULL and are valid only during the callback. */
struct kl_audit_found {
    struct kl_audit_place place;
    const char *method, *subject;
    /* Its vault and object are the parts of the subject, even for a call outside any vault. */
    Kluis__V1__AuditRecord record;
    bool vault_in_details; /* The vault comes from the details instead. */
    enum kl_audit_match match;
};

struct kl_audit_search {
    const struct kl_audit_query *query;
    uint64_t replacements; /* How often the node has received a new data directory. */
    bool in_copies;        /* Searches the copies (copies.h) instead of the node's own records. */
    /* Maximum bytes to read in one step. It must exceed the length of a line. */
    size_t bytes_max;
    /* Receives each match. If it returns false, the step ends, and the next step starts with the
     * same record. */
    bool (*see)(void *arg, const struct kl_audit_found *found);
    void *arg;
    /* The position at which the step starts; it is updated for the next step. */
    struct kl_audit_place place;
    bool more; /* Set if another step may find more records. */
    /* Time of the last line that was read, or "" if there was none. */
    char reached[KL_AUDIT_TIME_LEN + 1];
    /* For the search's own use. If not 0, every match since this time was copied to the long-term
     * log, so only that log's losses count. */
    uint64_t copied_from_ms;
    /* The earliest start of a loss that was found, even if it is no gap for that reason; or 0. */
    uint64_t dropped_since_ms;
    /* For each kind, one period that includes the gaps found so far. Unused ones have no code. */
    Kluis__V1__AuditGap gaps[KL_GAP_KINDS];
};
/* Searches one step backwards through the audit files, newest record first. A step may find nothing
 * and still set `more`. The first step writes the pending summaries. Any thread may call it; it
 * blocks on the disk. Returns KL_NOT_FOUND if there is no audit file, KL_IO or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_audit_search(struct kl_audit *audit, struct kl_audit_search *search);
/* Adds a gap to the search, unless it lies outside the query's period. */
void kl_audit_add_gap(struct kl_audit_search *s, enum kl_audit_gap kind, uint64_t from_ms,
                      uint64_t until_ms);

/* Notes that a node was removed. Returns when that was first noted, which ends the period of the
 * node's records, or 0 if that is unknown. Any thread may call it; it never blocks. */
uint64_t kl_audit_note_removed(struct kl_audit *audit, uint64_t node_id);
/* Returns the age of the oldest record in the audit files, or 0 if there is none. It never blocks,
 * so only the next call notices that another program has deleted a file. */
uint64_t kl_audit_span_ms(struct kl_audit *audit);
/* Returns true if the files no longer reach back to the log's first record. Does not block. */
bool kl_audit_has_dropped_files(const struct kl_audit *audit);

/* Checks that the hash chain of the audit file at `path` could be continued, and changes nothing.
 * Fails like kl_audit_open(). */
KL_MUST_USE enum kl_status kl_audit_check_chain(const char *path, char *err, size_t err_len);

#endif
