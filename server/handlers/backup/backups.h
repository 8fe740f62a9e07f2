/*
 * Declares the helpers that the handlers of whole-vault backups share. common/formats/archive.h
 * defines the file format, and proto/archive.proto its content.
 */
#ifndef KL_HANDLERS_BACKUP_BACKUPS_H
#define KL_HANDLERS_BACKUP_BACKUPS_H

#include "server/crypto/backup/archive.h"
#include "server/handlers/parts.h"

#include "archive.pb-c.h"
#include "item.pb-c.h"

/* Opens the backup header from a request and checks that it belongs to this geography and
 * subscription (NULL accepts any). On failure, records "head" as the offending field. */
KL_MUST_USE enum kl_status kl_backup_open(struct kl_call *call, ProtobufCBinaryData head,
                                          const char *geography, const char *subscription,
                                          struct kl_archive **out);

/* Plans the command that pins the group's state under `id`, or that releases this pin. `own` and
 * `then` are passed to kl_plan_propose(). */
enum kl_pin_action { KL_PIN_CREATE, KL_PIN_RELEASE };
KL_MUST_USE enum kl_status kl_backup_plan_pin(struct kl_call *call, enum kl_pin_action action,
                                              const uint8_t id[KL_ID_LEN], bool own,
                                              kl_then_fn then, struct kl_plan *plan);
/* Creates the header of a new backup and the cursor of its first page, in the call's arena. */
KL_MUST_USE enum kl_status kl_backup_start(struct kl_call *call, const struct kl_archive_head *head,
                                           ProtobufCBinaryData *head_out,
                                           ProtobufCBinaryData *cursor_out);

/*
 * Plans to release an idle pin (a state that is kept for a backup) and then to plan the call again.
 * Returns KL_EXHAUSTED, with `field` as the offending field, if all pins are in use.
 */
KL_MUST_USE enum kl_status kl_backup_make_room(struct kl_call *call, const char *field,
                                               struct kl_plan *plan);
/* Starts a read of the state that is pinned for this backup. Returns KL_NOT_FOUND, with an
 * explanation for the client, if that state is no longer kept. */
KL_MUST_USE enum kl_status
kl_backup_read_pinned(struct kl_call *call, const struct kl_archive *archive, struct kl_read *read);

/* Returns true if a restore can continue with the staged data: it has not expired or been
 * cancelled. */
static inline bool kl_staged_is_live(const struct kl_call *call,
                                     const Kluis__Store__StagedVaultRecord *staged)
{
    return call->time_ms < staged->not_before_ms && staged->updated_ms < staged->not_before_ms;
}

/* Adds `place` to the cursor `c` and writes the encrypted cursor to *slot. The cursor says where
 * the next page of the backup starts. */
KL_MUST_USE enum kl_status kl_cursor_write(struct kl_arena *arena, const struct kl_archive *archive,
                                           const struct kl_archive_place *place,
                                           Kluis__Archive__Cursor *c, ProtobufCBinaryData *slot);
/* Decrypts a cursor and checks its field lengths and that its step is at most `last_step`. *out
 * is in the call's arena. On failure, records "cursor" as the offending field. */
KL_MUST_USE enum kl_status kl_cursor_read(struct kl_call *call, const struct kl_archive *archive,
                                          ProtobufCBinaryData from, uint32_t last_step,
                                          struct kl_archive_place *place,
                                          Kluis__Archive__Cursor **out);

/* The decoded pieces (records) of one authenticated part of a backup. */
struct kl_pieces {
    Kluis__Archive__Piece **list;
    size_t n;
    /* Holds the pieces apart from the call's arena, so that their plaintext can be wiped early. */
    struct kl_arena arena;
};
/* Decodes the plaintext of a part into pieces. Fails with KL_BLOB_MALFORMED or KL_NO_MEMORY. Call
 * kl_pieces_free() even after a failure. */
KL_MUST_USE enum kl_status kl_pieces_read(struct kl_bytes plain, struct kl_pieces *out);
void kl_pieces_free(struct kl_pieces *pieces);

/* Returns KL_NOT_ALLOWED, with an explanation, if `target` is less protected than the backed-up
 * vault. A scratch vault needs neither purge protection nor purge approvals. */
KL_MUST_USE enum kl_status kl_restore_check_protection(struct kl_call *call,
                                                       const Kluis__Store__VaultRecord *source,
                                                       const Kluis__Store__VaultRecord *target,
                                                       bool scratch);

/* Returns true for the temporary vault of a rehearsal, to whose lists no certificate points. */
bool kl_restore_is_rehearsal(const Kluis__Store__VaultRecord *vault);
/* Returns true if `target` is the backed-up vault. A backup from before release 0.20 holds no id,
 * but two vaults of one name cannot have been created in the same millisecond. */
bool kl_restore_is_original(const Kluis__Store__VaultRecord *source,
                            const Kluis__Store__VaultRecord *target);
/* Returns KL_NOT_ALLOWED, and explains that `target` has only the name of the backed-up vault. */
enum kl_status kl_restore_refuse_namesake(struct kl_call *call,
                                          const Kluis__Store__VaultRecord *target);

/* Gives the new vault of Vaults.CreateFromBackup the backup's settings (restore_settings.c), and
 * continues with `then`. `vault` has its name, place, id and author, and is copied. */
typedef enum kl_status (*kl_settings_fn)(struct kl_call *call, Kluis__Store__VaultRecord *vault,
                                         struct kl_plan *plan);
KL_MUST_USE enum kl_status kl_restore_plan_settings(struct kl_call *call,
                                                    const Kluis__Store__VaultRecord *vault,
                                                    kl_settings_fn then, struct kl_plan *plan);

/* Plans the restore of one object of the call's kind, or only makes its checks (objects/backup.c).
 * `req` is borrowed until this returns. Unless it is the call's own request, the caller fills in
 * the response. The call's own request must start with the same vault. */
KL_MUST_USE enum kl_status kl_object_restore(struct kl_call *call,
                                             const Kluis__V1__SecretRestoreRequest *req,
                                             bool check_only, struct kl_plan *plan);

/* ---- item_secret.c: the password of an issuer, and the private key of a signing request ---- */

/* Appends the decrypted secret of a vault's item to *secret, and replaces record->value with one in
 * `arena` that lacks the ciphertext. Does nothing if the item has no secret. */
KL_MUST_USE enum kl_status kl_item_secret_open(struct kl_arena *arena, struct kl_keyring *keyring,
                                               const Kluis__Store__VaultRecord *vault,
                                               Kluis__Store__ItemRecord *record,
                                               struct kl_buf *secret);
/* Encrypts item->secret under a new key of the given vault, and replaces the item's value with one
 * in `arena` that holds the ciphertext. Does nothing if the secret is empty. */
KL_MUST_USE enum kl_status kl_item_secret_seal(struct kl_call *call, struct kl_arena *arena,
                                               struct kl_bytes vault_id, struct kl_bytes vault_key,
                                               Kluis__Archive__Item *item);

#endif
