/* Declares the helpers that the key and certificate handlers share. */
#ifndef KL_HANDLERS_KEYS_KEYS_H
#define KL_HANDLERS_KEYS_KEYS_H

#include "server/crypto/pkey/pkey.h"
#include "server/handlers/keys/lifetimes.h"
#include "server/handlers/objects/objects.h"
#include "server/hsm/keys.h"

/* The key that a call generates or imports. It is kept in call->state. */
struct kl_key_call {
    /* Must be the first member, because kl_object_keep_vault() writes it through call->state. */
    struct kl_object_call object;
    struct kl_pkey *key;
    uint8_t *packed; /* The plaintext payload of the new version, on the private heap. */
    size_t packed_n;
    /* The operations from the imported file or the rotated version; 0 if there are none. */
    uint32_t operations;
    /* An HSM key. If held.key is set, it is used instead of `key` and `packed`. */
    struct kl_hsm_key held;
};
/* Returns the call's key state, allocating it on first use. Returns NULL if memory runs out. */
struct kl_key_call *kl_key_call(struct kl_call *call);

/* Returns `status`. If it reports invalid or oversized input, also copies the field and explanation
 * from `flaw` into the call. */
enum kl_status kl_call_flaw(struct kl_call *call, enum kl_status status,
                            const struct kl_flaw *flaw);
/* Refuses the call if the machine's policy forbids the curve of `key`. */
KL_MUST_USE enum kl_status kl_call_curve_allowed(struct kl_call *call,
                                                 const Kluis__Store__KeyPart *key);

/* Validates the requested key type, size and curve, and stores them in *out with defaults filled
 * in. */
KL_MUST_USE enum kl_status kl_field_key_type(struct kl_call *call, const char *type,
                                             uint32_t key_size, const char *curve,
                                             Kluis__Store__KeyPart *out);
/* Parses operation names into a bit set and checks that the key type supports them. An empty list
 * gives `otherwise`. */
KL_MUST_USE enum kl_status kl_field_operations(struct kl_call *call, uint32_t type, size_t n,
                                               char *const *names, uint32_t otherwise,
                                               uint32_t *out);
/* Plans a new version of the key named in the request, with the type, tags and operations of its
 * current version. */
KL_MUST_USE enum kl_status kl_key_rotate(struct kl_call *call, struct kl_plan *plan);
/* Generates a key into the call's key state, unless that state already holds one. */
KL_MUST_USE enum kl_status kl_call_new_key(struct kl_call *call,
                                           const Kluis__Store__KeyPart *wanted);

/* ---- key_hsm.c ---- */

/* Converts the outcome of an HSM operation to the call's status, and records the HSM's explanation
 * of a failure. */
enum kl_status kl_call_hsm(struct kl_call *call, enum kl_status status,
                           const struct kl_hsm_key *key, const struct kl_flaw *flaw);
/* Checks that this node has an HSM in which it can create keys. */
KL_MUST_USE enum kl_status kl_call_needs_hsm(struct kl_call *call);
/* Opens the HSM key of a version. Zero *out first, and always release it with kl_hsm_key_end(). The
 * same rules apply to kl_call_transfer(). */
KL_MUST_USE enum kl_status kl_call_open_hsm_key(struct kl_call *call,
                                                const Kluis__Store__VaultRecord *vault,
                                                const Kluis__Store__ObjectRecord *object,
                                                const Kluis__Store__VersionRecord *version,
                                                struct kl_hsm_key *out);
/* Imports the key from the transfer blob of the call's KeyImportRequest into the HSM. */
KL_MUST_USE enum kl_status kl_call_transfer(struct kl_call *call,
                                            const Kluis__Store__VaultRecord *vault,
                                            struct kl_hsm_key *out);
/* Records that an HSM key version was used. On the leader, this may change *plan from a reply to a
 * proposal followed by the reply. If plan is NULL, the use is reported in the background. */
KL_MUST_USE enum kl_status kl_call_note_use(struct kl_call *call,
                                            const Kluis__Store__VaultRecord *vault,
                                            const Kluis__Store__VersionRecord *version,
                                            struct kl_plan *plan);

#endif
