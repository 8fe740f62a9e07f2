/*
 * The internals of the state machine: one apply function per command, and their shared helpers.
 *
 * To refuse a command, a function sets out->status and returns KL_OK. Any other return value is a
 * fault, such as an I/O error. Each function finishes its checks before it writes anything, so a
 * refused command changes nothing but its stored result.
 */
#ifndef KL_CORE_APPLY_APPLY_H
#define KL_CORE_APPLY_APPLY_H

#include "common/names.h"
#include "server/core/calendar.h"
#include "server/core/level.h"
#include "server/core/records/events.h"
#include "server/core/records/tags.h"
#include "server/core/records/txn.h"

#include <assert.h>

/* The result of a command before packing. Its pointers refer to the arena or to the command. */
struct kl_outcome {
    enum kl_status status;
    const char *field; /* the name of the rejected RPC request field, or NULL */
    const Kluis__Store__VersionMeta *version;
    const Kluis__Store__ObjectRecord *object;
    const Kluis__Store__VaultRecord *vault;
    uint32_t count;
    uint64_t purged; /* A PurgeDue sets bit i if it purges item i. The result does not have it. */
    const Kluis__Log__MoveState *move;
};

/* Records a refusal in *out. Always returns KL_OK, because a refusal is not a fault. */
static inline enum kl_status kl_refuse(struct kl_outcome *out, enum kl_status status,
                                       const char *field)
{
    *out = (struct kl_outcome){.status = status, .field = field};
    return KL_OK;
}

/* Refuses a command with KL_CONDITION_FAILED, in out->status, unless `if_match` is empty or is the
 * vault's ETag. */
KL_MUST_USE enum kl_status kl_vault_check_etag(struct kl_txn *txn,
                                               const Kluis__Store__VaultRecord *vault,
                                               const char *if_match, struct kl_outcome *out);

/* Applies all changes of items, or writes nothing and reports a refusal in out->status. */
KL_MUST_USE enum kl_status kl_change_items(struct kl_txn *txn, const Kluis__Log__ItemsChange *op,
                                           struct kl_outcome *out);

typedef enum kl_status (*kl_apply_fn)(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);

enum kl_status kl_apply_group_init(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out);
enum kl_status kl_apply_node_register(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_node_add(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out);
enum kl_status kl_apply_node_mark(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out);
enum kl_status kl_apply_level_raise(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_node_level(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out);
enum kl_status kl_apply_keyring_put(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_keyring_change(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                       struct kl_outcome *out);
enum kl_status kl_apply_rewrap(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                               struct kl_outcome *out);
enum kl_status kl_apply_vault_rekey(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_vault_claim(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_move_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_vault_confirm(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_vault_release(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_vault_create(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_vault_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_vault_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_vault_recover(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_vault_purge(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_outbox_done(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_object_set(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out);
enum kl_status kl_apply_object_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_object_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_object_recover(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                       struct kl_outcome *out);
enum kl_status kl_apply_object_purge(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_object_policy(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_object_acted(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_item_put(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out);
enum kl_status kl_apply_item_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_items_change(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_versions_delete(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                        struct kl_outcome *out);
enum kl_status kl_apply_version_recover(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                        struct kl_outcome *out);
enum kl_status kl_apply_version_purge(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_restore_stage(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_restore_commit(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                       struct kl_outcome *out);
enum kl_status kl_apply_restore_fence(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_state_pin(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out);
enum kl_status kl_apply_vault_stage(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out);
enum kl_status kl_apply_vault_swap(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out);
enum kl_status kl_apply_backup_failed(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                      struct kl_outcome *out);
enum kl_status kl_apply_purge_due(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                  struct kl_outcome *out);
enum kl_status kl_apply_clock_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out);
enum kl_status kl_apply_cleanup(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                struct kl_outcome *out);
enum kl_status kl_apply_collect(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                struct kl_outcome *out);
enum kl_status kl_apply_key_used(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out);
enum kl_status kl_apply_expiry_due(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out);

/* ---- Validation (check.c). A returned string names the invalid field; NULL means valid. ---- */

/* Validates a vault record against the limits of the log's feature level. */
const char *kl_check_vault(const Kluis__Store__VaultRecord *vault, uint32_t level);
/* Validates the id, attributes, dates, content type, tags and size of a proposed version. */
const char *kl_check_version(const Kluis__Store__VersionRecord *version, uint32_t level);
bool kl_check_dates(const Kluis__Store__Attributes *attributes);
bool kl_check_kind(uint32_t kind);

static inline struct kl_bytes kl_pb_bytes(ProtobufCBinaryData data)
{
    return (struct kl_bytes){data.data, data.len};
}

static inline bool kl_is_id(ProtobufCBinaryData data)
{
    return data.len == KL_ID_LEN;
}

static inline bool kl_pb_eq(ProtobufCBinaryData a, ProtobufCBinaryData b)
{
    return kl_bytes_eq(kl_pb_bytes(a), kl_pb_bytes(b));
}

/* ---- Helpers shared by several commands ---- */

/* Returns the log's feature level, which is read before any command is applied. */
static inline uint32_t kl_log_level(const struct kl_txn *txn)
{
    assert(txn->group_read);
    return kl_level_said(txn->level);
}

/* Loads a live or deleted vault by name. Returns KL_OK, KL_NOT_FOUND or a fault. */
enum kl_status kl_load_vault(struct kl_txn *txn, const char *name, Kluis__Store__VaultRecord **out);

/* ---- Key rotation (rewrap.c). Call these checks before storing a wrapped key. ---- */

/* Refuses the command with KL_CHANGED if the vault key is wrapped by a root key that the group no
 * longer accepts. */
enum kl_status kl_root_is_current(struct kl_txn *txn, struct kl_bytes wrapped,
                                  struct kl_outcome *out);
/* Returns true if the object key is wrapped by the vault's newest key. */
bool kl_vault_key_is_current(const Kluis__Store__VaultRecord *vault, struct kl_bytes wrapped);
/* Refuses the command with KL_CHANGED if the item brings a key that is wrapped by an outdated root
 * key or vault key. vault_name must name an existing vault, or be "" for the metadata group. */
enum kl_status kl_item_key_is_current(struct kl_txn *txn, const char *vault_name,
                                      const Kluis__Store__ItemRecord *item, struct kl_outcome *out);

/* ---- scheduled backups (backup.c) ---- */

/* Returns true if the backup schedule is within the limits. NULL, for no schedule, is valid. */
bool kl_backup_schedule_valid(const Kluis__Store__BackupSchedule *schedule);
/* Schedules the vault's next backup at at_ms or, if that is 0, by the vault's schedule. Updates the
 * DueRecord and *vault, which the caller must then store. A deleted vault, or one without a
 * schedule, gets no backup. */
enum kl_status kl_backup_plan(struct kl_txn *txn, Kluis__Store__VaultRecord *vault, uint64_t at_ms);
/* Brings the next backup forward after the calendar time was set back from wrong_ms, and stores the
 * vault. */
enum kl_status kl_backup_plan_again(struct kl_txn *txn, Kluis__Store__VaultRecord *vault,
                                    uint64_t wrong_ms);
/* Records a completed backup in its vault, if that still exists. */
enum kl_status kl_backup_note(struct kl_txn *txn, const Kluis__Log__StatePin *op);

/* The vault and the object that a command addresses. */
struct kl_target {
    const Kluis__Store__VaultRecord *vault; /* never a deleted vault */
    Kluis__Store__ObjectRecord *object;     /* NULL if no object has the name */
};
/* Validates the kind and the names, and loads the live vault and the object. Reports a refusal in
 * out->status. A certificate's key or secret is refused, because it changes only with the
 * certificate. */
enum kl_status kl_find_target(struct kl_txn *txn, uint32_t kind, const char *vault,
                              const char *name, struct kl_target *target, struct kl_outcome *out);
/* Works like kl_find_target(), but refuses with KL_NOT_FOUND unless the object exists and its state
 * matches `deleted`. */
enum kl_status kl_find_object(struct kl_txn *txn, uint32_t kind, const char *vault,
                              const char *name, bool deleted, struct kl_target *target,
                              struct kl_outcome *out);
/*
 * Records the original case of the object's name, if it has none yet and the log is at feature
 * level 3 or later. Responses then spell the name as its creator did or, for an older object, as
 * its first write since level 3 did. Azure documents only that names are case-insensitive; a write
 * in another case adds a version to the same object. `name` is borrowed.
 */
void kl_object_named(const struct kl_txn *txn, Kluis__Store__ObjectRecord *object, char *name);
/* Returns the object's name in its recorded case, or `name` if none is recorded. The result is
 * borrowed. */
const char *kl_object_name_of(const Kluis__Store__ObjectRecord *object, const char *name);
/* Loads the object's current version. Returns KL_CORRUPT if that version is missing. */
enum kl_status kl_load_current(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object,
                               Kluis__Store__VersionRecord **out);

/* ---- Object records (records/object.c) ---- */

/* Writes the object's record. For a certificate, also writes the copies for its key and its
 * secret. */
void kl_object_store(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind, const char *name,
                     const Kluis__Store__ObjectRecord *object);
/* Adds the object to the index of deleted objects, or removes it if `deleted` is false. */
void kl_object_list_deleted(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind,
                            const char *name, const Kluis__Store__ObjectRecord *object,
                            bool deleted);
/* Removes the object's record and its entry in the index of deleted objects. */
void kl_object_drop(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind, const char *name,
                    const Kluis__Store__ObjectRecord *object);
/* Refuses a new certificate, in out->status, if a key or a secret already has its name. */
enum kl_status kl_certificate_fits(struct kl_txn *txn, struct kl_bytes vault_id, const char *name,
                                   struct kl_outcome *out);
/* Refuses a new key or secret, in out->status, if a pending certificate request has its name. The
 * request reserves that name, because it could not be merged otherwise. */
enum kl_status kl_name_is_free(struct kl_txn *txn, struct kl_bytes vault_id, const char *name,
                               struct kl_outcome *out);
/* Schedules the object's next lifetime action and expiry event. Updates the DueRecords and *object,
 * which the caller must then store. `current` holds the attributes of the current version, or is
 * NULL for a deleted object, which cancels both. A non-zero at_ms overrides the action time that
 * the policy gives. */
enum kl_status kl_object_schedule(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                  uint32_t kind, const char *name,
                                  Kluis__Store__ObjectRecord *object,
                                  const Kluis__Store__Attributes *current, uint64_t at_ms);

/*
 * Schedules only the object's expiry event (expiry.c); kl_object_schedule() also calls this. Sets
 * *changed if the caller must store the object. Does nothing below feature level 8.
 */
enum kl_status kl_expiry_schedule(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                  uint32_t kind, const char *name,
                                  Kluis__Store__ObjectRecord *object,
                                  const Kluis__Store__Attributes *current, bool *changed);
/* Resets the expiry state when a new version becomes current, so that events sent for the old
 * version do not suppress those for the new one. */
void kl_expiry_reschedule(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, uint32_t kind,
                          const char *name, Kluis__Store__ObjectRecord *object);
/* Starts the incremental scan that schedules expiry events for existing objects. It is called when
 * the log reaches feature level 8. */
enum kl_status kl_expiry_begin(struct kl_txn *txn);
/* Postpones the object's expiry event to at_ms if it is scheduled earlier. */
void kl_expiry_not_before(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, uint32_t kind,
                          const char *name, Kluis__Store__ObjectRecord *object, uint64_t at_ms);

/* ---- The event feed (records/events.c) ---- */

/* Records an event for a successful command. For an event about the vault itself, pass
 * KL_KIND_VAULT and the name "". `version` is the current version, or NULL. Does nothing below
 * feature level 8. */
void kl_event_note(struct kl_txn *txn, enum kl_event_type type, struct kl_bytes vault_id,
                   uint32_t kind, const char *name, const Kluis__Store__VersionMeta *version);
/* Writes the entry's events and removes expired ones. Call it after the last command. */
enum kl_status kl_events_finish(struct kl_txn *txn);

/* Sets the timestamps of a new policy. old_created_ms is the creation time of the policy that it
 * replaces, or 0 if there is none. */
void kl_policy_stamp(const struct kl_txn *txn, uint64_t old_created_ms, uint64_t *created_ms,
                     uint64_t *updated_ms);
/* Returns true if the policy would turn a CA into an ordinary certificate, or the reverse. Either
 * policy may be NULL. */
bool kl_changes_authority(const Kluis__Store__CertificatePolicy *policy,
                          const Kluis__Store__CertificatePolicy *stored);

/* ---- Version records (records/version.c) ---- */

/* Loads a version, whose meta and attributes are never NULL. Returns KL_OK, KL_NOT_FOUND or a
 * fault. */
enum kl_status kl_version_load(struct kl_txn *txn, ProtobufCBinaryData object_id,
                               ProtobufCBinaryData version_id, Kluis__Store__VersionRecord **out);
/* Stores a version that does not exist yet. */
void kl_version_add(struct kl_txn *txn, ProtobufCBinaryData object_id,
                    const Kluis__Store__VersionRecord *version);
/* Stores a version, replacing any version with the same id. Returns KL_OK or a fault. */
enum kl_status kl_version_put(struct kl_txn *txn, ProtobufCBinaryData object_id,
                              const Kluis__Store__VersionRecord *version);
/* Removes up to `max` versions of an object. Sets *n to the number found, counting up to max + 1,
 * so *n > max means that some remain. */
enum kl_status kl_version_drop(struct kl_txn *txn, struct kl_bytes object_id, size_t max,
                               size_t *n);
/* Removes all versions of an object that has few versions and no individually deleted ones. It
 * tolerates versions that were already collected with their vault. */
enum kl_status kl_version_drop_all(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object);

/* ---- Individually deleted versions (version.c) ---- */

struct kl_owner { /* the object that a version belongs to; all members are borrowed */
    ProtobufCBinaryData vault_id;
    uint32_t kind;
    char *name;
    ProtobufCBinaryData object_id;
};
/* Soft-deletes an existing version. The caller updates the object's record. grace_ms is as for
 * kl_allowance_new(). Returns KL_OK or a fault. */
enum kl_status kl_version_take_apart(struct kl_txn *txn, const struct kl_owner *owner,
                                     const Kluis__Store__VersionRecord *version,
                                     uint64_t deleted_ms, uint64_t purge_ms, uint64_t grace_ms);
/* Purges a version that the scheduler found due, if it is still deleted and still has this
 * deadline. */
enum kl_status kl_version_purge_due(struct kl_txn *txn, const Kluis__Store__PurgeRecord *item,
                                    uint64_t due_ms, bool *purged);
/* Works like kl_version_drop(), for the individually deleted versions of a purged object. */
enum kl_status kl_version_drop_apart(struct kl_txn *txn, struct kl_bytes object_id, size_t max,
                                     size_t *n);

/* Purges an object. Its record and wrapped key are removed at once. Its versions are too if there
 * are few; otherwise they become garbage. */
enum kl_status kl_purge_object(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind,
                               const char *name, const Kluis__Store__ObjectRecord *object);
/* Purges a deleted vault. Its record and wrapped key are removed at once, and its content becomes
 * garbage. */
enum kl_status kl_purge_vault(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault);
/* Makes the content of an unfinished restore into that vault garbage now, if there is one. */
enum kl_status kl_staged_vault_discard(struct kl_txn *txn, ProtobufCBinaryData vault_id);
/* Refuses with KL_CHANGED, in out->status, if a RestoreFence was applied since `fence` was read. */
enum kl_status kl_restore_fence_check(struct kl_txn *txn, uint64_t fence, struct kl_outcome *out);

/* The state of an object restore that is being staged, decoded from its 'r' record. */
struct kl_stage {
    uint64_t not_before_ms;
    uint8_t vault_id[KL_ID_LEN];
    uint64_t count;
};
/* Loads the state of a staged object restore. Returns KL_OK, KL_NOT_FOUND or a fault. */
enum kl_status kl_stage_load(struct kl_txn *txn, struct kl_bytes object_id, struct kl_stage *stage);

/* ---- Exactly-once execution of requests (requests.c) ---- */

/*
 * Checks a command's request id and expiry before the command runs. If the request has run before,
 * sets *replay to its packed result, in arena memory. If it must be refused, sets out->status. If
 * neither is set and the return value is KL_OK, the caller runs the command.
 */
enum kl_status kl_requests_begin(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                 struct kl_outcome *out, struct kl_bytes *replay);
/* Stores the packed result under the command's request id, unless it is a refusal that a retry
 * might overcome. */
void kl_requests_end(struct kl_txn *txn, const Kluis__Log__Command *cmd, enum kl_status status,
                     struct kl_bytes result);
/* Removes up to `max` expired request ids. Call it before the entry's first command. */
enum kl_status kl_requests_sweep(struct kl_txn *txn, size_t max);
/* Removes a batch of the request ids that expired before before_ms, even after a jump in time, and
 * adds their number to *removed. */
enum kl_status kl_requests_clean(struct kl_txn *txn, uint64_t before_ms, size_t *removed);
/* Writes the expiry record ('e') for the entry's request ids. Call it after the last command. */
void kl_requests_finish(struct kl_txn *txn);

/* Returns true if the ids, the kind and the name of a scheduled purge are well formed. */
bool kl_purge_record_valid(const Kluis__Store__PurgeRecord *item);

#endif
