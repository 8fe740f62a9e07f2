/*
 * Declares backing up whole vaults to files, and restoring them. Include kluis.h instead of this
 * file.
 *
 * A backup is an encrypted snapshot of a vault: all objects and versions, deleted objects with
 * their dates, access policies, contacts, issuers and signing requests. It can be restored only by a
 * cluster in the same geography, into a vault of the same subscription. The library's memory use
 * does not depend on the size of the backup.
 */
#ifndef KLUIS_BACKUP_H
#define KLUIS_BACKUP_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

struct kluis_backup {
    const char *vault;          /* the name of the backed-up vault */
    uint64_t index;             /* the Raft log index of the snapshot */
    uint64_t time_ms;           /* the time of the snapshot, in Unix milliseconds */
    uint64_t objects, versions; /* counts, including deleted objects and versions */
    uint64_t bytes;             /* the size of the backup file */
    bool resumed;               /* An earlier call started the backup, so time_ms may be old. */
    /*
     * When the vault was created; an older backup belongs to another vault of the same name. Only
     * kluis_vault_backup() sets this; 0 = unknown.
     */
    uint64_t vault_created_ms;
    /*
     * The vault's id and the cluster's identity, which a restore or recovery of the cluster changes,
     * as 32 hex digits each. Only kluis_vault_backup() sets these and the following members.
     */
    const char *vault_id, *cluster_identity;
    bool scheduled;    /* The caller has the token that a node gives to its backup program. */
    uint64_t every_ms; /* the interval of the vault's schedule; set only with `scheduled` */
    uint32_t keep;     /* the number of backups that this schedule keeps; 0 = all */
};

/* Frees the summary of a backup. Accepts NULL. */
KLUIS_API void kluis_backup_free(struct kluis_backup *backup);

/*
 * Reports progress, on the calling thread. Return false to stop with KLUIS_CANCELLED. It is also
 * called before a failed step is retried; kluis_last_error() then gives the cause, and is ""
 * otherwise.
 */
typedef bool (*kluis_backup_fn)(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes);

struct kluis_backup_options { /* NULL or all zero selects the defaults. */
    /* Replace an existing file, or the target of a symbolic link owned by the caller or root. */
    bool replace;
    uint32_t patience_ms;     /* Give up after this long without progress; 0 = 10 minutes. */
    kluis_backup_fn progress; /* NULL = none */
    /*
     * Called when a restore has created the vault but not yet filled it, so that the caller can
     * grant itself an access policy. May be NULL.
     */
    void (*made)(void *arg, const char *vault);
    void *arg; /* passed to `progress` and `made` */
    /* Makes a restore create a temporary vault: it has no purge protection, no purge approvals, no
     * backup schedule and the shortest retention. It keeps the original's firewall and permission
     * model, but gets none of its access policies. */
    bool scratch;
};

/* Writes a backup of the vault to `path`, and blocks until it is complete. Until then the data
 * is in PATH.part. A later call for the same vault within an hour resumes that file; the backup
 * then still reflects the time of the first call. Returns KLUIS_ALREADY_EXISTS or KLUIS_IO for
 * problems with the files, and KLUIS_EXHAUSTED if too many backups are in progress in the
 * vault's Raft group. Free *out with kluis_backup_free(); out may be NULL. The file carries its
 * key, wrapped by the seal; another cluster takes it with kluis operator import-recovery. */
KLUIS_API enum kluis_status kluis_vault_backup(struct kluis_client *client, const char *vault,
                                               const char *path,
                                               const struct kluis_backup_options *options,
                                               struct kluis_backup **out);

/* Restores a backup file into an empty vault, and blocks until it is complete. `vault` is NULL
 * for the original name. An existing vault keeps its settings and access policies. A missing
 * vault is created with those of the backup, less the access that the original has withdrawn. If
 * the original is gone or has left RBAC, the call needs an existing vault or
 * KLUIS_CALL_WITH_ACCESS. It always needs that flag if a CA may lack the revocations since the
 * backup, and gives KLUIS_NOT_ALLOWED otherwise. All objects become visible together at the end.
 * After a failure, a later call within a day resumes the restore. Returns KLUIS_NOT_ALLOWED if the
 * vault is not empty, is less protected than the original or is receiving another backup, and a
 * KLUIS_BLOB_* status if the file is truncated, modified or from another subscription or geography.
 * Free *out with kluis_vault_free(); out may be NULL. Without `vault`, KLUIS_NOT_ALLOWED also
 * refuses a vault that another owner has created under the original name. */
KLUIS_API enum kluis_status kluis_vault_restore(struct kluis_client *client, const char *path,
                                                const char *vault,
                                                const struct kluis_backup_options *options,
                                                struct kluis_vault **out);

/* Abandons an unfinished kluis_vault_backup(): the cluster releases its snapshot, and PATH.part
 * is removed. Blocks for up to 10 s. Also returns KLUIS_OK if there is no such backup. After a
 * failure the file remains, and the cluster releases the snapshot within an hour. */
KLUIS_API enum kluis_status kluis_vault_backup_cancel(struct kluis_client *client,
                                                      const char *vault, const char *path);

/* Abandons an unfinished kluis_vault_restore(): the cluster discards what it has received, and the
 * vault stays empty. Blocks for up to 10 s. Also returns KLUIS_OK if there is no such restore.
 * After a failure, the cluster discards the data within a day. */
KLUIS_API enum kluis_status kluis_vault_restore_cancel(struct kluis_client *client,
                                                       const char *path, const char *vault);

/* A schedule for automatic backups of a vault, into the backup directory configured on the
 * nodes. */
struct kluis_backup_schedule {
    uint64_t every_s; /* the interval, from 1 hour to 30 days */
    uint64_t first_s; /* any one time of the schedule, in Unix seconds; 0 = now */
    uint32_t keep;    /* the number of backup files to keep; 0 = all */
    /* The following members are set only in results. Times are Unix milliseconds. */
    uint64_t next_ms;    /* when the next backup is attempted */
    uint64_t failed_ms;  /* when a backup last failed; 0 if one has succeeded since */
    const char *failure; /* the cause of that failure */
};

/* Sets a vault's backup schedule, or removes it if schedule is NULL. Blocks for up to timeout_ms.
 * Free *out with kluis_vault_free(); out may be NULL. */
KLUIS_API enum kluis_status
kluis_vault_schedule_backup(struct kluis_client *client, const char *vault,
                            const struct kluis_backup_schedule *schedule, uint32_t timeout_ms,
                            struct kluis_vault **out);

struct kluis_backup_object {
    const char *kind; /* "secret", "key", "certificate" */
    const char *name;
    uint64_t versions;
    uint64_t deleted_ms, scheduled_purge_ms; /* Unix milliseconds; 0 = not deleted */
    const char *revocation; /* the id of a revocation that blocks restoring it, or "" */
    uint64_t part; /* the part of a vault backup in which the object begins, counted from 0 */
};
typedef void (*kluis_backup_object_fn)(void *arg, const struct kluis_backup_object *object);

/* Verifies the backup file of a vault or of one object, and blocks until all of it is read.
 * `each`, unless NULL, is called for every object, even if corruption is found later. For a
 * single object, the result's vault is "". Returns a KLUIS_BLOB_* status for a bad backup, and
 * KLUIS_IO for an unreadable file. Free *out with kluis_backup_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_backup_verify(struct kluis_client *client, const char *path,
                                                kluis_backup_object_fn each, void *arg,
                                                struct kluis_backup **out);

/* Purges a deleted object and revokes the existing backups of it and of its copies. In this
 * cluster, restoring such a backup then returns KLUIS_NOT_ALLOWED, and restoring a whole vault
 * omits the object (kluis_vault.restore_left_out). kind is "secret", "key" or "certificate".
 * Requires permission to purge the object, and vaults/purge in its subscription. Just after a node
 * was lost, the call can take up to 10 s longer. Fails as kluis_secret_purge() does; after a
 * failure, the backups may be revoked while the object still exists. Blocks for up to
 * timeout_ms. */
KLUIS_API enum kluis_status kluis_purge_with_backups(struct kluis_client *client, const char *kind,
                                                     const char *vault, const char *name,
                                                     uint32_t timeout_ms);

struct kluis_revocation {            /* valid only during the callback that receives it */
    const char *id;                  /* a UUID */
    const char *vault, *kind, *name; /* the object that was purged */
    uint64_t created_ms;             /* when that object was created, in Unix milliseconds */
    uint64_t revoked_ms;             /* Backups made up to this time are revoked. */
};
typedef void (*kluis_revocation_fn)(void *arg, const struct kluis_revocation *revocation);

/* Calls `each` for every backup revocation in a subscription (NULL = the cluster's default), in
 * no particular order. Requires vaults/purge in that subscription. Blocks; timeout_ms applies to
 * each page. */
KLUIS_API enum kluis_status kluis_revocation_list(struct kluis_client *client,
                                                  const char *subscription, uint32_t timeout_ms,
                                                  kluis_revocation_fn each, void *arg);

/* Deletes a revocation, so that its backups can be restored again. Requires vaults/purge in the
 * subscription. Returns KLUIS_NOT_FOUND if there is no such revocation. Blocks for up to
 * timeout_ms. */
KLUIS_API enum kluis_status kluis_revocation_delete(struct kluis_client *client,
                                                    const char *subscription, const char *id,
                                                    uint32_t timeout_ms);

#ifdef __cplusplus
}
#endif

#endif
