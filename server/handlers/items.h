/*
 * Reads, lists, replaces and deletes items (ItemRecord). An item is a record that is not a secret,
 * key or certificate, such as a vault's issuers, contacts and access policies, or a principal in
 * the metadata group.
 */
#ifndef KL_HANDLERS_ITEMS_H
#define KL_HANDLERS_ITEMS_H

#include "server/core/records/store_keys.h"
#include "server/handlers/parts.h"
#include "server/identity/metadata.h"

#include "item.pb-c.h"

struct kl_item {
    Kluis__Store__VaultRecord *vault; /* The vault that owns the item. */
    Kluis__Store__ItemRecord *record; /* The stored record, or NULL if the item does not exist. */
    ProtobufCMessage *value;          /* The unpacked value of the record. */
};
/* Reads an item of a live vault into the call's arena. Returns KL_OK even if the item does not
 * exist. The name is "" for contacts. */
KL_MUST_USE enum kl_status kl_item_read(struct kl_call *call, const char *vault,
                                        enum kl_item_kind kind, const char *name,
                                        struct kl_item *out);

/* Reads an item like kl_metadata_get(). The call's group must be the metadata group. */
KL_MUST_USE enum kl_status kl_read_metadata(const struct kl_call *call, enum kl_item_kind kind,
                                            const char *name, struct kl_metadata_entry *out);
/* Sets *yes if the metadata group has the item. */
KL_MUST_USE enum kl_status kl_metadata_exists(const struct kl_call *call, enum kl_item_kind kind,
                                              const char *name, bool *yes);

/* kl_item_list() passes one page of a vault's items of one kind to add(), which borrows each item.
 * page_size and page_token come from the request. *next is set to the next page's token if more
 * items follow. add() returns KL_FORBIDDEN to skip an item that the caller may not see; a skipped
 * item never appears in a page token. */
typedef enum kl_status (*kl_item_add_fn)(void *arg, const struct kl_item *item);
KL_MUST_USE enum kl_status kl_item_list(struct kl_call *call, const char *vault,
                                        enum kl_item_kind kind, uint32_t page_size,
                                        const char *page_token, kl_item_add_fn add, void *arg,
                                        char **next);

/* Lists items like kl_item_list(), but from the metadata group, which must be the call's group.
 * item->vault is NULL. Unless `search` is NULL, the items are read through that view. */
KL_MUST_USE enum kl_status kl_metadata_page(struct kl_call *call, enum kl_item_kind kind,
                                            const struct kl_view *search, uint32_t page_size,
                                            const char *page_token, kl_item_add_fn add, void *arg,
                                            char **next);

/* Encrypts the secret part of an item into *sealed under a new key, and stores that key, wrapped,
 * in *wrapped. Both ids have 16 bytes. */
KL_MUST_USE enum kl_status kl_item_seal(struct kl_call *call,
                                        const Kluis__Store__VaultRecord *vault,
                                        const uint8_t *object_id, const uint8_t *version_id,
                                        struct kl_bytes plain, struct kl_buf *wrapped,
                                        struct kl_buf *sealed);
/* Plans a command that replaces `item`, as it was read, with `value`. item_id is the id of the new
 * record. */
KL_MUST_USE enum kl_status kl_item_put(struct kl_call *call, const struct kl_item *item,
                                       enum kl_item_kind kind, const char *name,
                                       const uint8_t item_id[KL_ID_LEN],
                                       const ProtobufCMessage *value, kl_then_fn then,
                                       struct kl_plan *plan);
/* Plans a command that deletes `item`, unless it has changed since it was read. */
KL_MUST_USE enum kl_status kl_item_delete(struct kl_call *call, const struct kl_item *item,
                                          kl_then_fn then, struct kl_plan *plan);
/* Starts a propagation barrier for KL_STEP_WAIT. The barrier ends when no node can still decide
 * requests from a state older than the current state of the call's group. */
void kl_start_propagation(struct kl_call *call, kl_group_done_fn done, void *arg);

/* Creates an empty set of changes, which the call's arena frees. The changes that are added lie
 * outside the arena, so a loop can add some and then rewind. */
KL_MUST_USE enum kl_status kl_call_changes(struct kl_call *call, struct kl_changes **out);
/* Adds the deletion of an item of the metadata group, if it exists. */
KL_MUST_USE enum kl_status kl_metadata_drop(const struct kl_call *call, struct kl_changes *changes,
                                            enum kl_item_kind kind, const char *name);
/* Plans a command with the changes, like kl_plan_propose(), and leaves `changes` empty. */
KL_MUST_USE enum kl_status kl_propose_changes(struct kl_call *call, struct kl_changes *changes,
                                              bool own, kl_then_fn then, struct kl_plan *plan);
/* Plans a command with changes to the metadata group. The response, which may be empty, is sent
 * once the changes are in effect on every node. If the records have changed since they were read,
 * the call is planned again. */
KL_MUST_USE enum kl_status
kl_plan_metadata_changes(struct kl_call *call, struct kl_changes *changes, struct kl_plan *plan);
/* These plan a single kl_changes_put() or kl_changes_delete() in the same way. */
KL_MUST_USE enum kl_status kl_plan_metadata_put(struct kl_call *call, enum kl_item_kind kind,
                                                const char *name,
                                                const Kluis__Store__ItemRecord *old,
                                                const ProtobufCMessage *value,
                                                struct kl_plan *plan);
KL_MUST_USE enum kl_status kl_plan_metadata_delete(struct kl_call *call,
                                                   const Kluis__Store__ItemRecord *old,
                                                   struct kl_plan *plan);

/* Handles a request to delete a metadata item that does not exist. Returns KL_NOT_FOUND and records
 * the field, unless the call is a retry of the deletion. A retry succeeds once the deletion is in
 * effect on every node, as the first attempt would have. */
KL_MUST_USE enum kl_status kl_plan_gone(struct kl_call *call, const char *field,
                                        const char *explanation, struct kl_plan *plan);

/* Returns true if the call is a retry of an applied request, which means that the call itself
 * deleted the missing item. */
bool kl_call_is_retry(struct kl_call *call);
/* Returns KL_CONDITION_FAILED unless `updated_ms` is 0, the item exists and has that time, or the
 * call is a retry. kl_item_put() then checks that the item is still the same. */
KL_MUST_USE enum kl_status kl_item_check_time(struct kl_call *call, const struct kl_item *item,
                                              uint64_t updated_ms);
/* The `then` callback for kl_item_put() and kl_item_delete() when the response is already filled
 * in. Plans the call again if the item has changed since it was read. */
enum kl_status kl_item_done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan);

/* The `then` callback for an intermediate command. Plans the call again if the command was applied
 * or its items have changed since they were read. */
enum kl_status kl_item_step_done(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan);

#endif
