/*
 * Helpers around a LevelDB directory: error messages, syncing, the ballast file (reserved disk
 * space) and the MARK file.
 */
#ifndef KL_STORE_LEVELDB_FILES_H
#define KL_STORE_LEVELDB_FILES_H

#include "server/store/kv.h"

/* Maps a LevelDB error message to KL_NO_SPACE, KL_CORRUPT or KL_IO. */
enum kl_status kl_leveldb_status(const char *err);
/* Writes a readable message about a failed open into err. `why` may be NULL and err_len may be
 * 0. */
void kl_leveldb_explain(enum kl_status status, const char *dir, const char *why, char *err,
                        size_t err_len);
/* Returns KL_CORRUPT if the directory holds LevelDB data but no CURRENT file. LevelDB would treat
 * it as empty and start again. */
KL_MUST_USE enum kl_status kl_leveldb_check_dir(const char *dir);

/* Returns true if the directory's file system has this many free bytes. */
bool kl_leveldb_room_for(const char *dir, uint64_t bytes);
/* Creates the ballast file if there is space to spare. Returns true if it now exists. */
bool kl_leveldb_ballast_make(const char *dir);
void kl_leveldb_ballast_drop(const char *dir);

/* Syncs the directory that contains the file, ignoring errors. */
void kl_leveldb_sync_dir_of(const char *path);

/* Syncs all write-ahead logs, including closed ones: LevelDB never syncs those, although it needs
 * them until their tables are written. Returns false with errno set on failure. */
KL_MUST_USE bool kl_leveldb_sync_logs(const char *dir);

/* Reads a whole file into *out, which the caller wipes. KL_NOT_FOUND, KL_NO_MEMORY, or KL_IO
 * with errno. */
KL_MUST_USE enum kl_status kl_leveldb_load(const char *dir, const char *name, struct kl_buf *out);
/* Syncs the directory, then appends to an existing file and syncs it. Returns an errno or 0. */
int kl_leveldb_append(const char *dir, const char *name, struct kl_bytes bytes);
/* Replaces the manifest of that name, durably and atomically. KL_NO_SPACE, KL_IO. */
KL_MUST_USE enum kl_status kl_leveldb_replace(const char *dir, const char *name,
                                              struct kl_bytes bytes);
/* Removes the temporary file that a crash during kl_leveldb_replace() has left. */
void kl_leveldb_replace_drop(const char *dir);

/* Reads the number of the last flush known to be durable from the MARK file; 0 if there was
 * none. */
KL_MUST_USE enum kl_status kl_leveldb_mark_read(const char *dir, uint64_t *mark);
/* Replaces the MARK file durably and atomically. Returns false on failure, when the old number may
 * remain. */
bool kl_leveldb_mark_write(const char *dir, uint64_t mark);
void kl_leveldb_mark_drop(const char *dir);

/* Removes an emptied directory; KL_OK when there is none, KL_IO when something is left in it. */
KL_MUST_USE enum kl_status kl_leveldb_remove_dir(const char *dir);

#endif
