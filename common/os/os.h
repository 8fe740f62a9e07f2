/*
 * System calls that clients and nodes both need, with their retries and their cleanup. A function
 * that returns false leaves the cause in errno.
 */
#ifndef KL_OS_H
#define KL_OS_H

#include "common/bytes.h"

#include <openssl/types.h>
#include <pthread.h>
#include <time.h>

/* Flushes the entries of a directory, so that a created, renamed or removed name survives a crash. */
bool kl_os_sync_dir(const char *dir);

/* Flushes the entries of the directory that contains `path`. Unlike kl_os_sync_dir(), it also
 * succeeds on a file system that cannot do that, such as some network shares. */
bool kl_os_sync_parent(const char *path);

/* Flushes a file. On a file system without fsync(), it reports the errors that close() would. */
bool kl_os_sync_file(int fd);

/* Renames a file, but fails with EEXIST if `to` exists. That check is atomic if the file system has
 * RENAME_NOREPLACE or hard links. With the latter, a crash can leave the file with both names. */
bool kl_os_rename_new(const char *from, const char *to);

/* Writes all bytes, continuing after short writes and signals. It does not flush them. */
bool kl_os_write_all(int fd, struct kl_bytes bytes);

/* Reads until the file ends or `room` bytes have been read, and sets *len, also on failure. To
 * detect a file that is too long, offer one byte more than the limit. Unlike stdio, this keeps no
 * copy of the data, which may be a secret. */
bool kl_os_read_all(int fd, void *out, size_t room, size_t *len);

/* Opens a file for reading with OpenSSL. Unlike BIO_new_file(), this keeps no copy of the data in a
 * buffer of stdio. Returns NULL with errno set. */
BIO *kl_os_open_bio(const char *path);

/* Copies the rest of a file, which may be a secret, and flushes the copy with kl_os_sync_file(). */
bool kl_os_copy(int from, int to);

/* Returns the directory for large temporary files: $TMPDIR, or /var/tmp. */
const char *kl_os_temporary_dir(void);
/* Creates a file without a name in that directory. Returns its descriptor, or -1. */
int kl_os_temporary_file(void);
/* Removes a directory and everything in it, without following links. */
bool kl_os_remove_tree(const char *dir);

/* Returns the time of CLOCK_MONOTONIC in microseconds. A node uses struct kl_clock instead, which
 * tests can replace. */
uint64_t kl_os_monotonic_us(void);

/* Sleeps for that many microseconds, or until a signal is handled. */
void kl_os_sleep_us(uint64_t us);

/* Returns the deadline that is `us` microseconds from now, for a timed wait on CLOCK_MONOTONIC. */
struct timespec kl_os_deadline(uint64_t us);

/* Fills up to 256 bytes from the kernel's generator. It has no state in the process, so a child
 * never repeats the numbers of its parent. */
bool kl_os_random(void *out, size_t n);

/* Starts a thread with all signals blocked except faults, so that the application decides which of
 * its own threads handle signals. */
bool kl_os_thread_start(pthread_t *thread, void *(*run)(void *), void *arg);

#endif
