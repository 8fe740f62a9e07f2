/*
 * Declares the lifecycle that secrets, keys and certificates ("objects") share: versions, lists,
 * delete, recover, purge, backup and restore. Each kind has a service, rows in methods.def that
 * use the shared handlers, a struct kl_kind listed in objects.c, and a file with its own handlers.
 * The three services use the same message layout, so the shared handlers cast every message to its
 * Secrets equivalent. In requests, field 1 is the vault and field 2 the object name. In responses,
 * field 1 is the object or the page of objects, and field 2 the next page token.
 * tests/unit/rpc/objects/test_objects.c checks that the layouts match.
 */
#ifndef KL_HANDLERS_OBJECTS_OBJECTS_H
#define KL_HANDLERS_OBJECTS_OBJECTS_H

#include "server/handlers/page.h"
#include "server/handlers/parts.h"

#include "server/core/records/store_keys.h"
#include "server/crypto/backup/blob.h"

#define KL_PAYLOAD_MAX                                                                             \
    (KL_SEALED_MAX -                                                                               \
     KL_CIPHERTEXT_OVERHEAD) /* The maximum size of a version's plaintext, in bytes. */

struct kl_kind {
    uint32_t number; /* The KL_KIND_* value used in store keys, commands, records and blobs. */
    enum kl_service_id service;
    /* Such as "secret". Used in error messages and as the name of the response field. */
    const char *name;
    const ProtobufCMessageDescriptor *message;
    /* Fills a new API message with everything except the decrypted payload. meta and object may be
     * NULL. */
    enum kl_status (*fill)(struct kl_arena *arena, const Kluis__Store__VaultRecord *vault,
                           const char *name, const Kluis__Store__VersionMeta *meta,
                           const Kluis__Store__ObjectRecord *object, ProtobufCMessage *message);
    /* Adds the decrypted payload to a Get response, and may take ownership of the buffer. NULL if
     * the kind returns no payload; Get then also returns disabled versions. */
    enum kl_status (*fill_payload)(struct kl_arena *arena, const Kluis__Store__VersionMeta *meta,
                                   struct kl_buf *payload, ProtobufCMessage *message);
    /* Validates the kind-specific parts of an update and may set kind-specific fields of *op. May
     * be NULL. */
    enum kl_status (*check_update)(struct kl_call *call, const Kluis__V1__SecretUpdateRequest *req,
                                   Kluis__Log__ObjectUpdate *op);
    /* Sees the result of a successful command before it is answered. May be NULL. */
    enum kl_status (*made)(struct kl_call *call, const Kluis__Log__CommandResult *result);
};
extern const struct kl_kind kl_kind_secret;      /* Defined in secrets.c. */
extern const struct kl_kind kl_kind_key;         /* Defined in keys/keys.c. */
extern const struct kl_kind kl_kind_certificate; /* Defined in certificates/certificates.c. */

/* Returns the object kind of the call's service. For a lifetime action, returns the kind named in
 * the request. */
const struct kl_kind *kl_kind_of(const struct kl_call *call);
/* Returns the kind under which the object's payloads are encrypted. The key and secret of a
 * certificate share its payload, so their kind is KL_KIND_CERTIFICATE. */
uint32_t kl_object_kind(const struct kl_call *call, const Kluis__Store__ObjectRecord *object);
/* Returns KL_NOT_ALLOWED if the object is the key or secret of a certificate, which can only be
 * changed through that certificate. */
KL_MUST_USE enum kl_status kl_object_own(struct kl_call *call,
                                         const Kluis__Store__ObjectRecord *object);
/* Returns `status`. If it is KL_NOT_ALLOWED from the state machine, also records that the object
 * belongs to a certificate. */
enum kl_status kl_object_own_status(struct kl_call *call, enum kl_status status);
/* Returns KL_DISABLED. For the key or secret of a certificate, the error says that the certificate
 * must be enabled. */
enum kl_status kl_object_disabled(struct kl_call *call, const Kluis__Store__ObjectRecord *object);

/* Returns the reason code for KL_DELETED when a deleted object of this kind holds a name. */
enum kl_reason kl_deleted_reason(uint32_t kind);

/* ---- helpers for handlers; the records and messages are in the call's arena ---- */

/* Records an error like kl_call_field(), with a printf-style explanation. */
KL_MUST_USE enum kl_status kl_object_refuse(struct kl_call *call, enum kl_status status,
                                            const char *field, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* Reads the named object of the call's kind. On KL_NOT_FOUND, records the field "name". */
KL_MUST_USE enum kl_status kl_object_read(struct kl_call *call,
                                          const Kluis__Store__VaultRecord *vault, const char *name,
                                          enum kl_want want, Kluis__Store__ObjectRecord **out);
/* Reads the version with the given id, or the current version if id is NULL. On KL_NOT_FOUND,
 * records the field "version". */
KL_MUST_USE enum kl_status kl_object_version(struct kl_call *call,
                                             const Kluis__Store__ObjectRecord *object,
                                             const uint8_t *id, Kluis__Store__VersionRecord **out);
/* Returns KL_OK or KL_NOT_FOUND for an object of the call's kind. The arena does not grow. */
KL_MUST_USE enum kl_status kl_object_exists(struct kl_call *call,
                                            const Kluis__Store__VaultRecord *vault,
                                            const char *name, enum kl_want want);

/* The records that a request names. A member is NULL if its record was not read. */
struct kl_object_records {
    Kluis__Store__VaultRecord *vault;
    Kluis__Store__ObjectRecord *object;
    Kluis__Store__VersionRecord *version;
};
/* Reads the live vault and the object that the request names, and explains a missing one. The
 * request must begin with the fields `vault` and `name`. */
KL_MUST_USE enum kl_status kl_requested_object(struct kl_call *call, enum kl_want want,
                                               struct kl_object_records *out);
/* Reads the same records from `view`, but leaves the call's error unchanged. */
KL_MUST_USE enum kl_status kl_requested_object_in(struct kl_call *call, const struct kl_view *view,
                                                  enum kl_want want, struct kl_object_records *out);
/* Validates the request's name and `version`, and reads all three records. "" selects the current
 * version. */
KL_MUST_USE enum kl_status kl_requested_version(struct kl_call *call, const char *version,
                                                struct kl_object_records *out);

/* Decrypts the payload of a version and appends it to *plain. version->meta must not be NULL. */
KL_MUST_USE enum kl_status kl_object_open(struct kl_call *call,
                                          const Kluis__Store__VaultRecord *vault,
                                          const Kluis__Store__ObjectRecord *object,
                                          const Kluis__Store__VersionRecord *version,
                                          struct kl_buf *plain);
/* Decrypts a payload that holds a private key into *n new bytes on the private heap
 * (server/crypto/private.h). Free them with kl_private_free(). */
KL_MUST_USE enum kl_status kl_object_open_private(struct kl_call *call,
                                                  const Kluis__Store__VaultRecord *vault,
                                                  const Kluis__Store__ObjectRecord *object,
                                                  const Kluis__Store__VersionRecord *version,
                                                  uint8_t **plain, size_t *n);
/* Converts an object to its kind's API message, without the payload. `name` is used if the object
 * has no stored name. meta and object may be NULL. */
KL_MUST_USE enum kl_status
kl_object_message(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                  const char *name, const Kluis__Store__VersionMeta *meta,
                  const Kluis__Store__ObjectRecord *object, ProtobufCMessage **out);
/* Puts the result of kl_object_message() into the response. */
KL_MUST_USE enum kl_status
kl_object_respond(struct kl_call *call, const Kluis__Store__VaultRecord *vault, const char *name,
                  const Kluis__Store__VersionMeta *meta, const Kluis__Store__ObjectRecord *object);

/* Returns the object's name as spelled at creation, or `asked` if that spelling is unknown. The
 * result is borrowed. */
const char *kl_object_name(const Kluis__Store__ObjectRecord *object, const char *asked);

/* Builds the Attributes message from a version's dates and state and the vault's retention
 * settings. meta may be NULL. Returns NULL if memory runs out. */
Kluis__V1__Attributes *kl_attributes_message(struct kl_arena *arena,
                                             const Kluis__Store__VaultRecord *vault,
                                             const Kluis__Store__VersionMeta *meta);

/* The start of call->state in a call that changes an object. */
struct kl_object_call {
    const Kluis__Store__VaultRecord *vault; /* Has only a name if the vault does not exist. */
};
/* Reads the request's vault into call->state, for a response that is built after the read. */
KL_MUST_USE enum kl_status kl_object_keep_vault(struct kl_call *call);

/* A new version, as prepared by a kind's kl_make_fn. */
struct kl_version_new {
    Kluis__Store__VersionMeta meta; /* A random version id is generated if meta has none. */
    struct kl_tag_list tags;        /* The storage for kl_version_set_tags(). */
    /* The plaintext, up to KL_PAYLOAD_MAX bytes; kl_object_make() encrypts it. */
    struct kl_bytes payload;
    /* The remaining members are copied into the ObjectSet command; leave unused ones empty or
     * NULL. */
    struct kl_bytes expected_version, ends_item;
    Kluis__Store__CertificatePolicy *certificate;
    Kluis__Store__LifetimePolicy *lifetime;
    uint64_t policy_ms;
    Kluis__Log__ObjectSet__Signer *signer;
    Kluis__Log__Guard__Item *signer_crls;
    uint64_t key_fingerprint;
    uint64_t if_updated_ms;
    uint64_t chain_end_s;
    bool supersedes_item;
};
/* Gives a new version the tags of a request, which must have passed kl_field_tags(). */
void kl_version_set_tags(struct kl_version_new *version, size_t n, Kluis__V1__Tag *const *tags);
/* Prepares a new version after the common checks have passed. `object` is the existing object, or
 * NULL. The data that *out points to must stay valid until kl_object_make() returns. The function
 * is called again if the object changes before the command is applied. */
typedef enum kl_status (*kl_make_fn)(struct kl_call *call, void *arg,
                                     const Kluis__Store__VaultRecord *vault,
                                     const Kluis__Store__ObjectRecord *object,
                                     struct kl_version_new *out);
/*
 * Plans a new version of the object named in the request, and creates the object if it does not
 * exist. The caller must have validated the request. If the caller uses call->state, that state
 * must begin with a struct kl_object_call.
 */
KL_MUST_USE enum kl_status kl_object_make(struct kl_call *call, kl_make_fn make, void *arg,
                                          struct kl_plan *plan);
/* The `then` callback for a proposal whose response is the object. kl_object_keep_vault() must have
 * been called first. */
enum kl_status kl_object_answer(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                struct kl_plan *plan);

/* ---- lists ---- */

KL_MUST_USE enum kl_status kl_next_page(struct kl_call *call, struct kl_bytes owner,
                                        struct kl_bytes after, char **out);
KL_MUST_USE enum kl_status kl_field_page_token(struct kl_call *call, struct kl_bytes owner,
                                               const char *token, struct kl_page *out);

/* Fills the response with a page of the object's versions, newest first. Returns KL_UNIMPLEMENTED
 * if their order was not recorded. */
KL_MUST_USE enum kl_status kl_list_newest(struct kl_call *call,
                                          const struct kl_object_records *records, size_t size);

/* The creation order of the versions in a backup blob. kl_version_order_new() reads all versions
 * and rewinds the reader. */
struct kl_version_order;
KL_MUST_USE enum kl_status kl_version_order_new(struct kl_call *call, struct kl_blob_reader *reader,
                                                struct kl_version_order **out);
/* Returns the value of VersionRecord.previous for a version of the blob. The result is borrowed
 * from `order`. */
struct kl_bytes kl_version_order_previous(const struct kl_version_order *order,
                                          const struct kl_blob_head *head,
                                          const Kluis__Store__VersionMeta *meta);

/* Plans the purge of the object named in the request. If deleted_ms is not 0, the purge applies
 * only to an object that has stayed deleted since that time. */
KL_MUST_USE enum kl_status kl_object_propose_purge(struct kl_call *call, uint64_t deleted_ms,
                                                   kl_then_fn then, struct kl_plan *plan);

/* Validates the condition of the call's update request, if it has one, and sets op->previous. */
KL_MUST_USE enum kl_status kl_object_previous(struct kl_call *call, Kluis__Log__ObjectUpdate *op);

#endif
