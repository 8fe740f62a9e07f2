/*
 * Declares the lookups of revoked backups. A purge can also revoke the object's backups. A backup
 * can be restored into any vault of its subscription, so the metadata group stores the revocations
 * and every restore checks them.
 *
 * A backup identifies an object by kind, name and creation time in milliseconds, all of which a
 * restore preserves. Objects that were created at the same moment with the same name in several
 * vaults share these values. The backup must therefore also come from the same vault, or from a
 * copy of the object, which is recognised by a current version that is among the purged versions.
 * If that cannot be determined, the backup counts as revoked.
 *
 * A backup that was provably written after the revocation is not affected, so a surviving copy can be
 * backed up again. A later time proves that only if the backup has the tag (origin.h) of the cluster
 * that made the revocation, or of this one, which has inherited it. Any other cluster, such as the
 * lost original of a restored one, has a time of its own.
 */
#ifndef KL_HANDLERS_BACKUP_REVOCATIONS_H
#define KL_HANDLERS_BACKUP_REVOCATIONS_H

#include "server/crypto/backup/blob.h"
#include "server/handlers/backup/backups.h"
#include "server/identity/metadata.h"

/*
 * Sets `id` to the revocation that applies to the object in an authenticated backup, or to "" if
 * there is none. Reads this node's replica of the metadata group, and returns KL_UNAVAILABLE if
 * that replica is older than the view lease.
 */
KL_MUST_USE enum kl_status kl_blob_revocation(struct kl_call *call, const struct kl_blob_head *head,
                                              char id[KL_UUID_LEN + 1]);
/* Like kl_blob_revocation(), for one object in the backup of a whole vault. */
KL_MUST_USE enum kl_status kl_archive_revocation(struct kl_call *call,
                                                 const struct kl_archive *archive,
                                                 const Kluis__Archive__Object *object,
                                                 char id[KL_UUID_LEN + 1]);
/* Sets *yes if a signing request in the backup of a vault holds the key of a certificate whose
 * backups are revoked. Fails like kl_blob_revocation(). */
KL_MUST_USE enum kl_status kl_request_revoked(struct kl_call *call,
                                              const struct kl_archive *archive,
                                              const Kluis__Store__ItemRecord *request, bool *yes);
/* Sets *yes if the restore `staged_id` has staged an object whose backups have since been revoked.
 * Call it inside a read. Fails like kl_blob_revocation(). */
KL_MUST_USE enum kl_status kl_staged_revoked(struct kl_call *call, const struct kl_archive *archive,
                                             struct kl_bytes staged_id, bool *yes);

/* Returns true if the version with this id may be one of the purged object. */
bool kl_revocation_has_version(const Kluis__Item__Revocation *r, struct kl_bytes id);

/*
 * Reads the number that the last command of a restore must carry. Call it inside the read, before
 * revocations are looked up: apply refuses the command if backups were revoked in between.
 */
KL_MUST_USE enum kl_status kl_restore_fence(const struct kl_call *call, uint64_t *fence);

/* Returns the hash of a vault name for kl_blob_head.vault_tag. Backups store the result, so the
 * function must never change. */
uint32_t kl_vault_tag(const char *vault);

#endif
