/*
 * The replicated state machine of a Raft group, and the queries that read its state.
 *
 * kl_core_apply() takes a log entry and a read-only view of the store. It produces a batch of
 * writes and one result per command. The code uses no clock, randomness, I/O or threads, so
 * replicas that apply the same log hold identical bytes.
 *
 * Two kinds of failure are distinguished throughout server/core:
 * - A refusal is a normal result of a command, such as KL_NOT_FOUND. It changes no data.
 * - A fault, such as KL_IO, KL_CORRUPT or KL_NO_MEMORY, means that the work could not be done.
 */
#ifndef KL_CORE_H
#define KL_CORE_H

#include "common/arena.h"
#include "common/batch.h"
#include "common/limits.h"
#include "common/view.h"

#include "command.pb-c.h"
#include "record.pb-c.h"

/* A request from a StatePin command to keep a snapshot of the state, or to release one. */
struct kl_pin_ask {
    uint8_t id[KL_ID_LEN];
    bool release;
};
/* The results of one log entry: a packed kluis.log.CommandResult for each of its commands. */
struct kl_results {
    struct kl_buf bytes; /* the packed results, each preceded by its big-endian 32-bit length */
    size_t count;
    struct kl_pin_ask pins[KL_PINS_MAX];
    size_t pins_n;
    /* If set, it is called for each command that succeeds, with the command's packed length and
     * the object in its result, or NULL. It is not called for a retry. */
    void (*observe)(void *ctx, const Kluis__Log__Command *command, size_t len,
                    const Kluis__Store__ObjectRecord *object);
    void *observe_ctx;
    /* If set, it receives the audit lines of each command that takes effect (AuditCopy). */
    void (*audit)(void *ctx, const char *principal, struct kl_bytes lines);
    void *audit_ctx;
};
void kl_results_init(struct kl_results *r);
void kl_results_done(struct kl_results *r);
/* Borrows the result at *pos and advances *pos, which must start at 0. Returns false after the last
 * result. */
bool kl_results_next(const struct kl_results *r, size_t *pos, struct kl_bytes *result);

/*
 * Applies the log entry at `index` to the state in `view`, and appends all its writes to `batch`,
 * including the AppliedRecord. Each command sees the effects of the commands before it. A refused
 * command changes nothing and reports the reason in its result; this function still succeeds.
 *
 * Returns KL_OK on success. An entry at or below the applied index also returns KL_OK, and leaves
 * `batch` and `results` unchanged. Any other status is a fault: KL_CORRUPT, KL_IO, KL_NO_MEMORY, or
 * KL_UNIMPLEMENTED if the entry or the store comes from a newer release (level.h). After a fault,
 * `batch` and `results` are unchanged and the call may be retried. The caller must never skip an
 * entry.
 *
 * `batch` may already hold writes of earlier entries that are not in the view yet, and the commands
 * see those too. Initialise it with KL_BATCH_MAX, and write it to the store once it exceeds
 * KL_EFFECT_MAX.
 */
KL_MUST_USE enum kl_status kl_core_apply(uint64_t index, struct kl_bytes entry,
                                         const struct kl_view *view, struct kl_batch *batch,
                                         struct kl_results *results);

/*
 * The queries below return a record in `arena`. If that is NULL, the caller frees the record with
 * kl_pb_wipe_free() and kl_pb_allocator. If a record is missing or in the wrong state, a query
 * returns the status that a command would get. Any other error is a fault.
 */
enum kl_want { KL_WANT_LIVE, KL_WANT_DELETED, KL_WANT_ANY };

KL_MUST_USE enum kl_status kl_core_applied(const struct kl_view *view, struct kl_arena *arena,
                                           Kluis__Store__AppliedRecord **out);
KL_MUST_USE enum kl_status kl_core_group(const struct kl_view *view, struct kl_arena *arena,
                                         Kluis__Store__GroupRecord **out);
KL_MUST_USE enum kl_status kl_core_keyring(const struct kl_view *view, struct kl_arena *arena,
                                           Kluis__Store__KeyringRecord **out);
KL_MUST_USE enum kl_status kl_core_node(const struct kl_view *view, struct kl_arena *arena,
                                        uint64_t node_id, Kluis__Store__NodeRecord **out);
KL_MUST_USE enum kl_status kl_core_claim(const struct kl_view *view, struct kl_arena *arena,
                                         const char *name, Kluis__Store__ClaimRecord **out);
/* Loads a vault by name. Returns KL_VAULT_NOT_FOUND if the vault is missing or is not in the state
 * (live or deleted) that `want` asks for. */
KL_MUST_USE enum kl_status kl_core_vault(const struct kl_view *view, struct kl_arena *arena,
                                         const char *name, enum kl_want want,
                                         Kluis__Store__VaultRecord **out);
/* Loads an object by name. Returns KL_NOT_FOUND if the object is missing or is not in the state
 * that `want` asks for. The state of its vault is not checked. */
KL_MUST_USE enum kl_status kl_core_object(const struct kl_view *view, struct kl_arena *arena,
                                          struct kl_bytes vault_id, uint32_t kind, const char *name,
                                          enum kl_want want, Kluis__Store__ObjectRecord **out);
KL_MUST_USE enum kl_status kl_core_version(const struct kl_view *view, struct kl_arena *arena,
                                           struct kl_bytes object_id, struct kl_bytes version_id,
                                           Kluis__Store__VersionRecord **out);
/* Loads the record of an individually deleted version, which kl_core_version() does not find. For a
 * purged version, the record holds only its link in the version chain (record.proto). */
KL_MUST_USE enum kl_status kl_core_version_deleted(const struct kl_view *view,
                                                   struct kl_arena *arena,
                                                   struct kl_bytes object_id,
                                                   struct kl_bytes version_id,
                                                   Kluis__Store__DeletedVersionRecord **out);
/* A position in an object's version chain, which VersionRecord.previous links from newest to
 * oldest. */
struct kl_version_place {
    uint8_t id[KL_ID_LEN]; /* a version id; all zeros marks the end of the chain */
    bool known;
};
/* Converts a VersionRecord.previous field to a chain position. Returns KL_CORRUPT if it is
 * malformed. */
KL_MUST_USE enum kl_status kl_version_place_of(struct kl_bytes previous,
                                               struct kl_version_place *out);
bool kl_version_place_is_end(const struct kl_version_place *place);
/* Advances *place along the version chain, skipping purged versions and, unless `deleted` is set,
 * individually deleted ones. Reads at most *looks records and subtracts the number read. If *looks
 * reaches 0, the search may be incomplete; call again to continue from *place. Returns KL_OK or a
 * fault. Reaching the end of the chain, an unknown order or an id that is not in the chain is not
 * an error. */
KL_MUST_USE enum kl_status kl_core_version_place(const struct kl_view *view,
                                                 struct kl_bytes object_id, bool deleted,
                                                 size_t *looks, struct kl_version_place *place);
/* Loads an item, such as an issuer or an access policy. `kind` is an enum kl_item_kind
 * (records/item_kind.def). Returns KL_NOT_FOUND if there is none. */
KL_MUST_USE enum kl_status kl_core_item(const struct kl_view *view, struct kl_arena *arena,
                                        struct kl_bytes vault_id, uint32_t kind, const char *name,
                                        Kluis__Store__ItemRecord **out);
/* Writes the name of the deleted certificate that keeps a signing request after its removal. */
void kl_core_kept_request_name(const Kluis__Store__ItemRecord *request,
                               char out[KL_OBJECT_NAME_MAX + 1]);
/* Loads the state of an unfinished restore into the vault, or returns KL_NOT_FOUND. The restore may
 * have expired already, so check its not_before_ms. */
KL_MUST_USE enum kl_status kl_core_staged_vault(const struct kl_view *view, struct kl_arena *arena,
                                                struct kl_bytes vault_id,
                                                Kluis__Store__StagedVaultRecord **out);
/* Returns the id under which the metadata group knows the vault. A restore changes vault_id but not
 * this id. The bytes are borrowed from `vault`. */
struct kl_bytes kl_vault_claim_id(const Kluis__Store__VaultRecord *vault);
/* Gets the index of the last log entry that changed access control data in the metadata group, or 0
 * if no entry has. */
KL_MUST_USE enum kl_status kl_core_authority(const struct kl_view *view, uint64_t *index);
/* Loads the stored result of the request with this id, or returns KL_NOT_FOUND. */
KL_MUST_USE enum kl_status kl_core_request(const struct kl_view *view, struct kl_arena *arena,
                                           struct kl_bytes request_id,
                                           Kluis__Store__RequestRecord **out);

/*
 * The list functions below call `fn` for each record until it returns false. The record is valid
 * only during the call. A list starts after the name or version id in `after`, or at the beginning
 * if `after` is empty. KL_WANT_ANY is not allowed.
 */
typedef bool (*kl_vault_fn)(void *arg, const Kluis__Store__VaultRecord *vault);
typedef bool (*kl_object_fn)(void *arg, const char *name, const Kluis__Store__ObjectRecord *object);
typedef bool (*kl_version_fn)(void *arg, const Kluis__Store__VersionRecord *version);
typedef bool (*kl_version_deleted_fn)(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                                      const Kluis__Store__VersionRecord *version);
typedef bool (*kl_item_fn)(void *arg, const Kluis__Store__ItemRecord *item);
typedef bool (*kl_claim_fn)(void *arg, const Kluis__Store__ClaimRecord *claim);
typedef bool (*kl_outbox_fn)(void *arg, const Kluis__Store__OutboxRecord *item);
typedef bool (*kl_node_fn)(void *arg, const Kluis__Store__NodeRecord *node);

KL_MUST_USE enum kl_status kl_core_vaults(const struct kl_view *view, enum kl_want want,
                                          const char *after, kl_vault_fn fn, void *arg);
KL_MUST_USE enum kl_status kl_core_objects(const struct kl_view *view, struct kl_bytes vault_id,
                                           uint32_t kind, enum kl_want want, const char *after,
                                           kl_object_fn fn, void *arg);
KL_MUST_USE enum kl_status kl_core_versions(const struct kl_view *view, struct kl_bytes object_id,
                                            struct kl_bytes after, kl_version_fn fn, void *arg);
/* Lists the individually deleted versions of an object. */
KL_MUST_USE enum kl_status kl_core_versions_deleted(const struct kl_view *view,
                                                    struct kl_bytes object_id,
                                                    struct kl_bytes after, kl_version_deleted_fn fn,
                                                    void *arg);
KL_MUST_USE enum kl_status kl_core_items(const struct kl_view *view, struct kl_bytes vault_id,
                                         uint32_t kind, const char *after, kl_item_fn fn,
                                         void *arg);
KL_MUST_USE enum kl_status kl_core_pending_claims(const struct kl_view *view, kl_claim_fn fn,
                                                  void *arg);
KL_MUST_USE enum kl_status kl_core_nodes(const struct kl_view *view, kl_node_fn fn, void *arg);
KL_MUST_USE enum kl_status kl_core_outbox(const struct kl_view *view, kl_outbox_fn fn, void *arg);

/*
 * Finds retention work that is due at now_ms, and packs one bounded PurgeDue, Collect, ExpiryDue or
 * MoveStep command into *command. Returns KL_NOT_FOUND if nothing is due. Sets *next_ms to the time at which
 * to call again, or to UINT64_MAX if nothing is scheduled. The cost depends on the amount of due
 * work, not on the size of the store.
 *
 * The scan for purges starts at *from_ms (initially 0), which skips the tombstones of earlier
 * purges, and *from_ms is set to the first due time found. Reuse *from_ms only for calls within a
 * few seconds of each other. purges_max, from 1 to KL_PURGE_BATCH_MAX, limits the purges in one
 * command and scales the budget of a Collect command in proportion.
 */
KL_MUST_USE enum kl_status kl_core_due_on(const struct kl_view *view, uint64_t now_ms,
                                          uint64_t *from_ms, size_t purges_max,
                                          struct kl_buf *command, uint64_t *next_ms);
/* kl_core_actions() calls this for each lifetime action (lifetime.h) or scheduled backup that is
 * due at now_ms, earliest first. The record is valid only during the call. Return false to stop. */
typedef bool (*kl_due_fn)(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due);
KL_MUST_USE enum kl_status kl_core_actions(const struct kl_view *view, uint64_t now_ms,
                                           kl_due_fn fn, void *arg);
/* Works like kl_core_due_on() but proposes no purges. It finds only garbage from earlier purges and
 * due expiry events. */
KL_MUST_USE enum kl_status kl_core_due_collect(const struct kl_view *view, uint64_t now_ms,
                                               struct kl_buf *command, uint64_t *next_ms);
/* Counts the purges that are due at now_ms, up to `max`. Sets *first_ms to the earliest due time,
 * or to UINT64_MAX if none is due. */
KL_MUST_USE enum kl_status kl_core_purges_due(const struct kl_view *view, uint64_t now_ms,
                                              uint64_t max, uint64_t *count, uint64_t *first_ms);

#endif
