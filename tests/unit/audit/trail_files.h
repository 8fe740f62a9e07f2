/*
 * Helpers for the audit tests. They write distinguishable records, read the audit files into memory
 * and run the verifier.
 */
#ifndef TRAIL_FILES_H
#define TRAIL_FILES_H

#include "server/audit/audit.h"
#include "tests/lib/test.h"

enum { TRAIL_PATH_LEN = 300, TRAIL_FILES_MAX = 32 };

/* Returns a new path in the test's directory. */
void trail_path(char path[TRAIL_PATH_LEN]);
/* Returns options for a log at `path` in the Azure format, with 20 old files of 20,000 bytes. */
struct kl_audit_options trail_options(const char *path);
struct kl_audit *trail_open(const struct kl_audit_options *options);
/* Writes n records, each about another secret. */
void trail_write(struct kl_audit *audit, unsigned n);
/* Simulates one run of a node: opens the log, writes n records and closes it. */
void trail_run(const struct kl_audit_options *options, unsigned n);
/* Returns the record of a secret's deletion, always with the same request id. */
struct kl_audit_record trail_deletion(const char *subject, uint64_t time_ms);
/* Keeps a copy of that record, as a replica does. */
void trail_keep_copy(struct kl_audit *audit, const char *subject, uint64_t time_ms);

struct trail_file {
    char path[TRAIL_PATH_LEN + 8];
    char *text; /* NUL-terminated; the test framework frees it. */
    size_t n;
    bool changed; /* A flag that tests may use freely. */
};
struct trail_files {
    struct trail_file list[TRAIL_FILES_MAX]; /* Ordered from oldest to newest. */
    size_t n;
};
/* Reads all files of the audit log. */
void trail_read(const char *path, struct trail_files *out);
void trail_free(struct trail_files *files);
void trail_put(const char *path, const void *p, size_t n);
/* Renames the file `path` + `from` to `path` + `to`, and compresses it if `to` ends with .gz. */
void trail_move(const char *path, const char *from, const char *to);
/* Runs a shell command, in which $log is `path`. */
void trail_shell(const char *path, const char *command);

/* Runs `kluis audit verify` with these arguments and returns its exit code. `err` receives its
 * standard output and standard error, truncated to fit. */
int trail_verify(const char *words, char *err, size_t err_len);

#endif
