/*
 * Remembers the names of the backup files in backup_dir, so that the backup program need not list
 * the files of all vaults to remove the old ones of a single vault.
 * The directory is listed once, and inotify reports the files that appear afterwards. It does not
 * report those that another machine adds to a shared directory, so the directory is listed again
 * if a vault was backed up since the last listing. The backup program examines each named file
 * itself: a removed file is not counted, and an unknown one only delays the removal of another.
 */
#ifndef KL_NODE_TASKS_BACKUP_FILES_H
#define KL_NODE_TASKS_BACKUP_FILES_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The size of a list of names. It holds over 1,000 and fits into an environment variable. */
enum { KL_BACKUP_NAMES_LEN = 65536 };

struct kl_backup_files;

struct kl_backup_files_query {
    const char *dir, *vault;
    uint64_t now_ms;         /* The cluster time. */
    uint64_t last_backup_ms; /* The time of the vault's last backup; 0 if it has none. */
    const atomic_bool *stop; /* The query gives up when this becomes true. */
};

/* Returns NULL if memory runs out. */
struct kl_backup_files *kl_backup_files_new(void);
/* Writes the names of the vault's backup files to `names`, each followed by a slash. Returns false
 * if they are unknown or too many. Thread-safe. It blocks for at most 10 seconds, even if the file
 * system hangs. */
bool kl_backup_files_of(struct kl_backup_files *f, const struct kl_backup_files_query *query,
                        char names[KL_BACKUP_NAMES_LEN]);
/* Frees `f`, unless a file system that hangs still holds its thread. Accepts NULL. */
void kl_backup_files_free(struct kl_backup_files *f);

#endif
