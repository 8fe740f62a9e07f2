/*
 * Declares all handlers and the helpers that they share: validation of request fields, proposal of
 * commands, decoding of command results, and conversion of stored records to API messages.
 */
#ifndef KL_HANDLERS_PARTS_H
#define KL_HANDLERS_PARTS_H

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/level.h"
#include "server/core/records/tags.h"
#include "server/handlers/node_view.h"
#include "server/handlers/plan.h"

/* ---- handlers; kl_plan_object_*() serve all kinds of object ---- */

#define METHOD(service, name, messages, effect, rate, timeout_ms, audit_name, flags, handler, ...) \
    enum kl_status kl_plan_##handler(struct kl_call *call, struct kl_plan *plan);
#include "proto/methods.def"

/* The handlers of certificates/pending.c call these for an issued certificate. */
enum kl_status kl_plan_certificate_get_policy(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_certificate_set_policy(struct kl_call *call, struct kl_plan *plan);

/* The kl_realm_of_* functions find the access-control scope of a request to the metadata group (see
 * kl_route.realm). */
enum kl_status kl_realm_of_vault_create(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_backup_check(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_revocations(struct kl_call *call, struct kl_realm *out);
enum kl_permission kl_also_of_vault_update(const struct kl_call *call,
                                           const Kluis__Store__VaultRecord *vault);
enum kl_status kl_realm_of_role_assign(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_role_unassign(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_role_list_assignments(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_subscription_list_groups(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_subscription_set_group(struct kl_call *call, struct kl_realm *out);
enum kl_status kl_realm_of_subscription_delete_group(struct kl_call *call, struct kl_realm *out);

/* ---- field checks; on failure they set call->field and call->explanation ---- */

/* Validates an object name, and records "vault/name" as the call's subject for the audit log. */
KL_MUST_USE enum kl_status kl_field_object(struct kl_call *call, const char *vault,
                                           const char *name);
/* Parses a version id of 32 hex digits into `id`. An empty string is accepted and sets *given to
 * false. */
KL_MUST_USE enum kl_status kl_field_version(struct kl_call *call, const char *version,
                                            uint8_t id[KL_ID_LEN], bool *given);
KL_MUST_USE enum kl_status kl_field_content_type(struct kl_call *call, const char *text);
KL_MUST_USE enum kl_status kl_field_times(struct kl_call *call, uint64_t not_before_s,
                                          uint64_t expires_s);
KL_MUST_USE enum kl_status kl_field_tags(struct kl_call *call, enum kl_tag_owner owner, size_t n,
                                         Kluis__V1__Tag *const *tags);
/* Returns the regions that store the vaults of the call's group. */
struct kl_placement kl_call_placement(const struct kl_call *call);
/* Validates the requested page size and stores it in *size; 0 selects the default. */
KL_MUST_USE enum kl_status kl_field_page_size(struct kl_call *call, uint32_t asked, size_t *size);

/* ---- commands ---- */

/* A request's tags, converted for use in a command. The strings are borrowed from the request. */
struct kl_tag_list {
    Kluis__Store__Tag tags[KL_VAULT_TAGS_MAX];
    Kluis__Store__Tag *ptrs[KL_VAULT_TAGS_MAX];
};
/* Fills `list` from a request's tags, which must have passed kl_field_tags(). */
void kl_tag_list_fill(struct kl_tag_list *list, size_t n, Kluis__V1__Tag *const *tags);

/*
 * Checks that the call's group has reached a feature level (server/core/level.h). Returns KL_QUORUM
 * and names the nodes to upgrade if it has not, or KL_UNAVAILABLE while the group still has to
 * catch up with the metadata group's level. kl_plan_propose() checks every command, so a handler
 * calls this only if it must know earlier.
 */
KL_MUST_USE enum kl_status kl_call_needs_level(struct kl_call *call, uint32_t level);
/* Reads the feature level of the call's group. Returns KL_NOT_FOUND if the group has not applied
 * its first entry yet. */
KL_MUST_USE enum kl_status kl_call_level(struct kl_call *call, uint32_t *level);
KL_MUST_USE enum kl_status kl_call_may_propose(struct kl_call *call,
                                               const Kluis__Log__Command *command);

typedef enum kl_status (*kl_then_fn)(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes result, struct kl_plan *plan);

/* Plans a proposal, and adds the call's request id, expiry and write guard to the command. Set
 * `own` to omit these for an intermediate step that is safe to repeat. */
KL_MUST_USE enum kl_status kl_plan_propose(struct kl_call *call, Kluis__Log__Command *command,
                                           bool own, kl_then_fn then, struct kl_plan *plan);
/* Gives a command the packed copy of an audit record from a request of another node, if there is
 * one and the group's feature level allows it. */
KL_MUST_USE enum kl_status kl_command_add_copy(struct kl_call *call, ProtobufCBinaryData copy,
                                               Kluis__Log__Command *command);
/* Plans a call to the Internal service on the leader of `group`. The remote method must be safe to
 * repeat. */
KL_MUST_USE enum kl_status kl_plan_remote(const struct kl_method *method, uint16_t group,
                                          const ProtobufCMessage *request, kl_then_fn then,
                                          struct kl_plan *plan);

/* The explanation of KL_CONDITION_FAILED for an outdated ETag or previous value. */
#define KL_CHANGED_SINCE_READ "another request changed it after it was read; read it again"

/*
 * Decodes the outcome of a proposal. Returns the error if the proposal failed or the state machine
 * refused the command, and records the refused field. *out is in the call's arena.
 */
KL_MUST_USE enum kl_status kl_result_open(struct kl_call *call, enum kl_status status,
                                          struct kl_bytes packed, Kluis__Log__CommandResult **out);
/* Returns the status of a proposal like kl_result_open(), and discards the result. */
KL_MUST_USE enum kl_status kl_result_status(struct kl_call *call, enum kl_status status,
                                            struct kl_bytes packed);

/* The `then` callback for a proposal whose response only reports success. */
enum kl_status kl_answer_done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan);

/* Appends the result stored under the call's request id to *out, so that a retry gets the original
 * answer regardless of the current state. Returns KL_NOT_FOUND if the request has not been applied
 * before. */
KL_MUST_USE enum kl_status kl_result_stored(struct kl_call *call, struct kl_buf *out);

/* Makes this call the only one that drains or removes nodes, until it ends. Two such calls could
 * otherwise each count on the nodes of the other. While another call is in progress, returns
 * KL_UNAVAILABLE for `field`, which clients retry. */
KL_MUST_USE enum kl_status kl_call_begin_leaving(struct kl_call *call, const char *field);

/* ---- building responses in the call's arena ---- */

/* Copies a stored id, which may be empty, as hex digits. Returns KL_CORRUPT for a wrong length. */
KL_MUST_USE enum kl_status kl_id_text(struct kl_arena *arena, ProtobufCBinaryData id, char **out);
/* Copies a stored record's tags for an API message, and sets *n_out to the length of the result. */
Kluis__V1__Tag **kl_tag_messages(struct kl_arena *arena, size_t n, Kluis__Store__Tag *const *from,
                                 size_t *n_out);

/* Returns the call's response message, allocating it on first use. Returns NULL if memory runs
 * out. */
void *kl_response(struct kl_call *call);
/* Stores `message` in the named field of the response. NULL gives KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_respond(struct kl_call *call, const char *field, void *message);
/* Ends the call successfully with its response, which is empty unless the handler has filled it. */
KL_MUST_USE enum kl_status kl_answer_ok(struct kl_call *call, struct kl_plan *plan);
/* The `then` callback for a remote call whose reply is also the response of this call. */
enum kl_status kl_answer_relayed(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan);

/* ---- clocks ---- */

/* Returns the time of the call as the group's due times count it (server/core/calendar.h). The call
 * must have a read of its group. */
uint64_t kl_call_schedule_ms(const struct kl_call *call);
/* Returns the earlier of the call's cluster time and calendar time. Data that is kept until a date
 * may be dropped only when both have passed it. */
static inline uint64_t kl_call_earlier_ms(const struct kl_call *call)
{
    return call->time_ms < call->calendar_ms ? call->time_ms : call->calendar_ms;
}
/* kl_clock_message() converts this node's view of the cluster time to an API message.
 * kl_clock_of_node() adds one node's clock to that node's status. */
KL_MUST_USE enum kl_status kl_clock_message(struct kl_arena *arena,
                                            const struct kl_clock_view *view,
                                            Kluis__V1__ClockStatus **out);
void kl_clock_of_node(const struct kl_clock_view *view, Kluis__V1__NodeStatus *node);

/* ---- conversion ---- */

/* Returns the static name of a KL_KIND_* value: "vault", "secret", "key" or "certificate", or ""
 * for any other value. */
const char *kl_kind_name(uint32_t kind);

KL_MUST_USE enum kl_status kl_vault_message(struct kl_arena *arena,
                                            const Kluis__Store__VaultRecord *record,
                                            Kluis__V1__Vault **out);
/* Reads the named vault in the state given by `want`. On KL_VAULT_NOT_FOUND, records the request's
 * vault field for the reply. */
KL_MUST_USE enum kl_status kl_read_vault(struct kl_call *call, const char *name, enum kl_want want,
                                         Kluis__Store__VaultRecord **out);

#endif
