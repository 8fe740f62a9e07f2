/*
 * Counts the objects and credentials of one replica that expire soon or have expired.
 *
 * The index of expiry events forgets an object when it expires, so a count must pass over all
 * objects. A pass is divided into steps of bounded cost, each of which may read a newer state.
 */
#ifndef KL_NODE_METRICS_EXPIRY_COUNT_H
#define KL_NODE_METRICS_EXPIRY_COUNT_H

#include "common/view.h"
#include "server/core/records/store_keys.h"

enum kl_expiry_kind {
    KL_EXPIRY_CREDENTIAL, /* The metadata group has only this kind, and no other group has it. */
    KL_EXPIRY_SECRET = KL_KIND_SECRET,
    KL_EXPIRY_KEY = KL_KIND_KEY,
    KL_EXPIRY_CERTIFICATE = KL_KIND_CERTIFICATE,
    KL_EXPIRY_CA,
    KL_EXPIRY_CRL,
    KL_EXPIRY_KINDS,
};

struct kl_expiry_counts {
    uint64_t expiring[KL_EXPIRY_KINDS]; /* These counts include those in `expired`. */
    uint64_t expired[KL_EXPIRY_KINDS];
};

/* Receives a certificate whose ObjectRecord.chain_end_s is not set. The names are borrowed. */
typedef void (*kl_unread_chain_fn)(void *arg, const char *vault, const char *name);

/* The state of one pass. It starts zeroed. Times are Unix milliseconds. */
struct kl_expiry_pass {
    bool done;
    struct kl_expiry_counts counts;
    uint64_t changes_ms; /* When the counts will change without a write; 0 if they never will. */
    /* For each kind, the counted entry that expires first, as NAME or VAULT/NAME. */
    struct kl_expiry_example {
        uint64_t expires_ms;
        char name[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
    } first[KL_EXPIRY_KINDS];
    char after[KL_OBJECT_NAME_MAX + 1]; /* The last vault or principal that is fully counted. */
    struct kl_key next;                 /* The first object that the last step had to leave. */
    char within[KL_VAULT_NAME_MAX + 1]; /* The vault of that object. */
    bool unread_chains; /* The chain of a certificate is unknown, so only its own dates counted. */
    /* The caller may set these before a step, which then ends after a few such certificates. */
    kl_unread_chain_fn on_unread;
    void *arg;
};

/* Continues a pass over about `records` more records, which must be at least 2. Returns
 * KL_NOT_FOUND if the group has no state yet. After any error, the pass must start again. */
KL_MUST_USE enum kl_status kl_expiry_pass_step(struct kl_expiry_pass *pass,
                                               const struct kl_view *view, bool metadata,
                                               uint64_t now_ms, unsigned records);

#endif
