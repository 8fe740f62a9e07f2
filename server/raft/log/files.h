/*
 * Replaces some of libraft's file operations, mainly so that log appends do not stall. libraft is
 * linked statically, and the linker redirects only its calls of UvOsFallocate(), UvOsIoSetup() and
 * UvOsIoDestroy() to files.c (--wrap in server/raft/CMakeLists.txt).
 *
 * Segments are filled with zeros. libraft preallocates each segment and appends with non-blocking
 * direct writes (RWF_NOWAIT). A file system that must convert preallocated blocks during such a
 * write returns EAGAIN, and libraft repeats the append on libuv's pool, behind other work.
 * Overwriting blocks that were already written avoids this. The zeros are written on that pool when
 * libraft prepares the segment, ahead of need, and libraft reads them as unused space. On a slow
 * disk, or one busy with many starting groups, only the start of a segment is filled; appends to
 * the rest take the slow path.
 *
 * AIO contexts are destroyed on another thread. io_destroy() waits tens of milliseconds for an RCU
 * grace period, and libraft calls it on the group's thread at the end of each segment. The call is
 * moved to a pool chosen by that thread.
 */
#ifndef KL_RAFT_LOG_FILES_H
#define KL_RAFT_LOG_FILES_H

#include "server/runtime/pool.h"

/* Sets the pool on which the calling thread's AIO contexts are destroyed; NULL means on the thread
 * itself. A pool runs all queued jobs before it ends, so no context leaks. */
void kl_log_files_pool(struct kl_pool *pool);

/* Closes the unnamed temporary files in a group's log directory. libraft leaks two of them if it is
 * closed while it writes a snapshot. Call this after it has been closed. */
void kl_log_files_close_abandoned(const char *group_dir);

#endif
