/*
 * A custom LevelDB environment. It differs from the default one as follows:
 *
 * - The remains of a power failure are repaired once the directory is locked, before LevelDB reads
 *   it.
 * - Each instance has its own background thread. LevelDB has one per process, so every store would
 *   wait for the others' compactions.
 * - A missing table is reported as corruption. LevelDB reports "not found", which a get cannot tell
 *   from a missing record.
 * - A truncated table is corruption and an unreadable one is an I/O error. LevelDB maps tables, so
 *   the process would die of SIGBUS.
 * - Records in another instance are synced before the files that reference them.
 * - A rename is durable when it returns, so CURRENT names the new manifest before the old one is
 *   deleted.
 * - The manifest is reopened for each edit, so it can be replaced between edits (manifest.h).
 * - Keys are kept out of the LOG file, because they contain names.
 * - LOG becomes LOG.old after KL_LEVELDB_LOG_LINES lines. LevelDB rotates it only when it opens.
 * - Only its own errors can end a manual compaction (leveldb.c).
 */
#ifndef KL_STORE_LEVELDB_ENV_H
#define KL_STORE_LEVELDB_ENV_H

#include "common/status.h"

#include <leveldb/c.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

enum { KL_LEVELDB_WHY_MAX = 256, KL_LEVELDB_LOG_LINES = 1000 };

/* The error of a write that may_begin_log() has refused. Nothing was written. */
#define KL_LEVELDB_LATER "IO error: no new log during a manual compaction"

struct kl_leveldb_hooks {
    void *ctx;
    /* Called once the directory is locked. Any status but KL_OK fails the open, with the reason in
     * why[KL_LEVELDB_WHY_MAX]. */
    enum kl_status (*locked)(void *ctx, char *why);
    /* Runs fn(arg) soon, on another thread, and does not wait for it. */
    void (*run)(void *ctx, void (*fn)(void *arg), void *arg);
    void (*sync_dir_of)(const char *path); /* syncs the file's directory, ignoring errors */
    /* Called on the syncing thread before any log or table is synced. Returning false, with errno
     * set, fails that sync. May be NULL. */
    bool (*sync_first)(void *ctx);
    /* Returns false if LevelDB must not begin a new log and memtable now. Must not block. */
    bool (*may_begin_log)(void *ctx);
    /* Called on the writer's thread before LevelDB learns that its log could not be synced. May
     * block. */
    void (*log_sync_failed)(void *ctx);
    /* Works like kl_manifest_append(). */
    int (*append_manifest)(void *ctx, const char *path, uint64_t offset, const char *bytes,
                           size_t len);
};

/* Creates an environment for leveldb_options_set_env(); it must outlive the store. Returns NULL if
 * out of memory or if LevelDB's C interface has changed its layout. */
leveldb_env_t *kl_leveldb_env_new(const struct kl_leveldb_hooks *hooks);
void kl_leveldb_env_free(leveldb_env_t *env);

/* Calls found(), in key order, with the first and last key of each table in dir; a key may repeat.
 * Unreadable tables are skipped: they are being created or removed, or have damage that a
 * compaction will report. Returns KL_OK or KL_IO. */
enum kl_status kl_leveldb_bounds(const char *dir,
                                 void (*found)(void *ctx, const char *key, size_t len), void *ctx);

#ifdef __cplusplus
}
#endif

#endif
