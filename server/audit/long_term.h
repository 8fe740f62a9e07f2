/*
 * The long-term audit log holds a second copy of the rare records, such as deletions and changes of
 * access, so that routine calls cannot rotate them out. It has its own rotated files, hash chain and
 * coverage. Its folder is always in the data directory, away from logrotate and from the scripts
 * that handle the audit files.
 *
 * A line is that of the audit file with one more member, "copy_of":"FIRST_MS-END". It gives the time
 * of the first record in the file that has the original, and the offset of the original's end. A
 * search uses it to show each record once.
 *
 * The folder may be on a disk of its own, so only a thread of the log writes to it. While that disk
 * hangs or fails, lines wait in memory, and those that do not fit are reported as lost.
 *
 * Only the size limit removes files, so a wrong clock cannot delete any history.
 *
 * A job that loops must not push out the records of others. While more than 5/8 of the size holds
 * records of the last quarter of long_term_ms, each principal therefore has an allowance. It holds
 * 1/128 of the size, and refills at the rate that would fill half of the log in long_term_ms.
 * The dispatcher refuses calls beyond it, so the log keeps every record. Only a node that may lose
 * records (without `refuse_values`) leaves them out instead, and reports them once an hour.
 */
#ifndef KL_AUDIT_LONG_TERM_H
#define KL_AUDIT_LONG_TERM_H

#include "server/audit/audit.h"
#include "server/audit/trail.h"

/* Any thread may call these functions, which accept NULL for a node without this log. */
struct kl_long_term;

/* Opens the log. The names are relative to the data directory; without the second, the coverage is
 * not saved. Fails only with KL_NO_MEMORY or KL_TOO_LARGE: a node must start even if these files
 * are unusable, which kl_long_term_fails() then reports. */
KL_MUST_USE enum kl_status kl_long_term_open(const struct kl_audit_options *o, const char *name,
                                             const char *coverage_name, struct kl_long_term **out);
void kl_long_term_free(struct kl_long_term *l);

/* Hands the log's thread a copy of the line that the caller has just written to `original`, which is
 * NULL if there is none. It does not touch the log's disk. */
void kl_long_term_post(struct kl_long_term *l, const char *principal, const char *line, size_t n,
                       const struct kl_trail *original);
/* Waits until the posted lines are written or counted as lost, like kl_writer_await_posted(). */
void kl_long_term_await(struct kl_long_term *l);
/* Has the losses reported now, and waits in the same way. */
void kl_long_term_report(struct kl_long_term *l);
/* Implements kl_audit_admits(). */
bool kl_long_term_admits(struct kl_long_term *l, const char *principal);
/* Counts a lost record, which is not older than since_ms. That is 0 if the time is unknown. */
void kl_long_term_lose(struct kl_long_term *l, uint64_t since_ms);
/* Returns true if no line reports some lost records yet, or if a crash would lose some. */
bool kl_long_term_has_loss(const struct kl_long_term *l);
bool kl_long_term_fails(const struct kl_long_term *l);
bool kl_long_term_fills(struct kl_long_term *l, struct kl_audit_usage *out);
struct kl_trail *kl_long_term_trail(struct kl_long_term *l);
/* Returns when the log began, if it receives every record that the query can match; otherwise 0. */
uint64_t kl_long_term_answers_from_ms(const struct kl_long_term *l, const struct kl_audit_query *q);
/* Completes the gaps of a search's step. With `check_files`, it blocks on the disk. */
KL_MUST_USE enum kl_status kl_long_term_add_gaps(struct kl_long_term *l, bool check_files,
                                                 struct kl_audit_search *s);

#endif
