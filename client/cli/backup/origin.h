/*
 * Reads and writes origin files. The backup NAME has the origin file .origin-NAME.json beside it,
 * which proves whose backup it is. It is hidden, so that patterns for backups do not match it.
 * It holds one JSON object, with ids in hex and times in milliseconds:
 *
 *   backup, bytes  the id in the backup's header and the size of the file, which bind the two
 *   cluster        the cluster's identity
 *   vault          the vault's id; "" for a cluster backup
 *   scheduled      true if the run had a scheduler's token; otherwise the rest is 0
 *   every          the interval of the schedule
 *   keepFor        how long after the backup's time the schedule keeps it; 0 = permanently
 *   written        the wall clock of the machine that wrote the file
 *   elapsed        how long the vault's schedules had been running; see prune.c
 */
#ifndef KL_CLI_BACKUP_ORIGIN_H
#define KL_CLI_BACKUP_ORIGIN_H

#include "client/cli/cli.h"
#include "common/formats/archive.h"

struct kl_cli_origin {
    char cluster[KL_ID_HEX_LEN + 1];
    char vault[KL_ID_HEX_LEN + 1];
    bool scheduled;
    uint64_t every_ms, keep_for_ms, written_ms, elapsed_ms;
};

/* A backup file of a vault or of the cluster. */
struct kl_cli_backup_file {
    const char *name; /* borrowed */
    uint64_t bytes;
    bool has_head;
    uint8_t head[KL_ARCHIVE_HEAD_LEN]; /* in a cluster backup, that of the first group */
    bool proven;                       /* It is complete, and `origin` is that of this backup. */
    struct kl_cli_origin origin;
};

/* Examines a file in the open directory `dir`. Returns false unless it is a regular file. */
bool kl_cli_backup_examine(int dir, const char *name, struct kl_cli_backup_file *out);
/* Writes the origin file of an examined backup. Returns false, with errno set, on failure. */
bool kl_cli_origin_write(int dir, const struct kl_cli_backup_file *file);
/* Removes the origin file of the backup `name`, if there is one. */
void kl_cli_origin_remove(int dir, const char *name);
/* Removes the directory entry if it is an origin file whose backup is gone. */
void kl_cli_origin_tidy(int dir, const char *entry);

#endif
