/*
 * Reads the access-control items of the metadata group (proto/item.proto,
 * server/core/records/store_keys.h), and builds sets of changes that are applied atomically.
 */
#ifndef KL_IDENTITY_METADATA_H
#define KL_IDENTITY_METADATA_H

#include "server/core/core.h"
#include "server/core/records/store_keys.h"
#include "server/runtime/clock.h"

#include "item.pb-c.h"

#define KL_UUID_LEN 36

/* A stored item and its unpacked value. Both are NULL if the item does not exist. */
struct kl_metadata_entry {
    Kluis__Store__ItemRecord *record;
    void *value; /* A message of the type that item_kind.def gives for the record's kind. */
};
/* Reads an item into the arena. Returns KL_OK even if the item does not exist. */
KL_MUST_USE enum kl_status kl_metadata_get(const struct kl_view *view, struct kl_arena *arena,
                                           enum kl_item_kind kind, const char *name,
                                           struct kl_metadata_entry *out);
/* Reads a principal like kl_metadata_get(), by its id, client id or user name. */
KL_MUST_USE enum kl_status kl_principal_lookup(const struct kl_view *view, struct kl_arena *arena,
                                               const char *who, struct kl_metadata_entry *out);
/* Unpacks the value of any item, like kl_arena_unpack(). */
KL_MUST_USE enum kl_status kl_item_unpack(struct kl_arena *arena,
                                          const Kluis__Store__ItemRecord *record, void *out);

/* These build the names of the index items that map a client id or a user name to a principal.
 * `out` must hold KL_OBJECT_NAME_MAX + 1 bytes. */
void kl_principal_app_name(const char *app_id, char *out);
void kl_principal_user_name(const char *name, char *out);
/* Builds the name of the index item for a federated credential. `issuer` is the name of the trusted
 * issuer, and an empty `claim` means "sub". Names for other claims start with the prefix from
 * kl_federated_claims(). */
KL_MUST_USE enum kl_status kl_federated_name(const char *issuer, const char *claim,
                                             const char *value, char *out);
void kl_federated_claims(const char *issuer, char *out);

/* Receives an item and its unpacked value, which are valid only during the callback. Returns false
 * to end the scan. */
typedef bool (*kl_value_fn)(void *arg, const void *value, const Kluis__Store__ItemRecord *record);
/* Calls fn for the items whose names continue `prefix`. The owner is a vault's id or
 * kl_metadata_id(). */
KL_MUST_USE enum kl_status kl_item_scan(const struct kl_view *view, struct kl_bytes owner,
                                        enum kl_item_kind kind, const char *prefix, kl_value_fn fn,
                                        void *arg);
/* Calls fn for each role assignment of a principal or group. */
KL_MUST_USE enum kl_status kl_assignments(const struct kl_view *view, const char *principal_id,
                                          kl_value_fn fn, void *arg);

/* Adapts a kl_value_fn to any scan of records. Pass kl_unpack_visit() and this struct to the scan,
 * and then the scan's status to kl_unpack_done(), which returns the first error. */
struct kl_unpack_scan {
    const char *prefix; /* The scan ends at the first name without this prefix. */
    kl_value_fn fn;
    void *arg;
    struct kl_arena scratch;
    enum kl_status st;
};
void kl_unpack_init(struct kl_unpack_scan *scan, const char *prefix, kl_value_fn fn, void *arg);
bool kl_unpack_visit(void *arg, const Kluis__Store__ItemRecord *record);
KL_MUST_USE enum kl_status kl_unpack_done(struct kl_unpack_scan *scan, enum kl_status st);

/* Derives a UUID (version 8, RFC 9562) from a label and non-secret input, so that a retried request
 * creates the same id. */
KL_MUST_USE enum kl_status kl_uuid_derive(const char *label, struct kl_bytes from,
                                          char out[KL_UUID_LEN + 1]);
void kl_uuid_format(const uint8_t id[KL_ID_LEN], char out[KL_UUID_LEN + 1]);

/* ---- changes ---- */

struct kl_changes; /* The item changes of one command. */
KL_MUST_USE enum kl_status kl_changes_new(const struct kl_entropy *entropy,
                                          struct kl_changes **out);
/* Wipes and removes the changes that were added. */
void kl_changes_clear(struct kl_changes *changes);
/* Wipes and frees the changes. NULL is allowed. */
void kl_changes_free(struct kl_changes *changes);
/* Applies the changes to a vault's items instead of the metadata group's. The arguments are
 * borrowed until the command is packed. */
void kl_changes_of_vault(struct kl_changes *changes, const char *vault,
                         ProtobufCBinaryData vault_id);
/* Applies the changes only if the vault has this ETag, which is borrowed; "" = always. */
void kl_changes_if_match(struct kl_changes *changes, const char *etag);
/* Adds a change that replaces `old`, the record that was read, with `value`; `old` is NULL for a
 * new item. The value is packed at once. kl_changes_command() reports any error. */
void kl_changes_put(struct kl_changes *changes, enum kl_item_kind kind, const char *name,
                    const Kluis__Store__ItemRecord *old, const ProtobufCMessage *value);
/* Adds a change like kl_changes_put(), but overwrites the item regardless of its current state. */
void kl_changes_set(struct kl_changes *changes, enum kl_item_kind kind, const char *name,
                    const ProtobufCMessage *value);
void kl_changes_delete(struct kl_changes *changes, const Kluis__Store__ItemRecord *old);
size_t kl_changes_count(const struct kl_changes *changes);
/* Returns the 16-byte id of the item that was added last. The result is borrowed. */
const uint8_t *kl_changes_last_id(const struct kl_changes *changes);
/* Fills in the command, which borrows from `changes`. Returns the first error of the earlier calls,
 * such as KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_changes_command(struct kl_changes *changes,
                                              Kluis__Log__Command *command);

#endif
