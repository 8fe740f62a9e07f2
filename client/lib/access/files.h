/* Declares how a running client reads the files that it was configured with again. */
#ifndef KL_LIB_ACCESS_FILES_H
#define KL_LIB_ACCESS_FILES_H

#include "common/buf.h"

#include <limits.h>
#include <time.h>

/* The time between two checks of a client's files while the client is in use. */
#define KL_FILE_CHECK_US UINT64_C(1000000)

/* Writes the name under which a file can be read again after chdir(). Symbolic links stay in the
 * name, because they may be replaced too. Writes "" for a pipe, a device or an open descriptor. */
void kl_file_lasting_name(const char *path, char out[PATH_MAX]);

/* Returns the wall clock in Unix seconds, to compare it with the date of a file or a date in it. */
time_t kl_file_now_s(void);

/* Reads a regular file of up to max bytes, and puts a NUL behind out->len. Never waits for a pipe.
 * Unless `quiet` is NULL, sets *quiet to whether the last write was at least KL_FILE_CHECK_US ago.
 * The caller wipes *out. Returns false with errno set. */
bool kl_file_read_again(const char *path, size_t max, struct kl_buf *out, bool *quiet);

#endif
