/*
 * Reads, merges and signs the revocation lists of one certificate authority, for crl.c and
 * revoke.c. The lists are one item of the vault (Crls in proto/item.proto).
 *
 * Verifiers take a list to be complete for its issuer's name, whichever key has signed it
 * (RFC 5280, 5.2.5 and 6.3.3). The list of each key therefore has all entries of the authority.
 */
#ifndef KL_HANDLERS_CERTIFICATES_CRL_ITEM_H
#define KL_HANDLERS_CERTIFICATES_CRL_ITEM_H

#include "server/crypto/x509/crl.h"
#include "server/handlers/items.h"

/* An unexpired key of the authority, with the newest version that has it. */
struct kl_crl_key {
    uint8_t id[KL_CRL_KEY_ID_LEN];
    Kluis__Store__VersionRecord *version;
};

/* A revoked certificate. */
struct kl_revoked {
    struct kl_crl_entry entry;
    uint64_t expires_s; /* The certificate has expired by this time. */
    uint32_t lists;     /* Bit i is set if the list of keys[i] has the entry. */
};

/* Set `call` and `name`, and zero the others. The records and arrays are in the call's arena.
 * They can be large, so a handler rewinds the arena before it waits for a proposal. */
struct kl_crls {
    struct kl_call *call;
    const char *name;
    size_t room; /* Optional: how many further entries kl_crls_merge() makes room for. */

    /* kl_crls_read() sets these. */
    struct kl_item item;
    Kluis__Store__ObjectRecord *object;

    /* kl_crls_read_keys() sets these. */
    struct kl_crl_key keys[KL_CRL_KEYS_MAX];
    size_t keys_n;
    bool too_many;      /* There are more keys than `keys` holds; it has the newest ones. */
    uint64_t expires_s; /* The latest expiry of any version, even of one that was purged since. */
    uint64_t day_ms;
    uint64_t period_ms; /* The time between two scheduled signatures. */

    /* kl_crls_merge() sets these. Each array has room for one more element. */
    struct kl_revoked *revoked;
    size_t revoked_n;
    uint64_t *compromised; /* The fingerprints of compromised keys, oldest first. */
    size_t compromised_n;
};

/* Reads an authority of a live vault and its item. Returns KL_NOT_FOUND if it is no authority. */
KL_MUST_USE enum kl_status kl_crls_read(struct kl_crls *a, const char *vault, enum kl_want want);
/* Finds the authority's keys. Disabled and deleted versions count too, because the certificates
 * that they signed are still in use. */
KL_MUST_USE enum kl_status kl_crls_read_keys(struct kl_crls *a);
/* Refuses the call if the FIPS policy forbids one of those keys. The lists of the other keys are
 * not signed alone, because a revocation would then succeed without reaching all verifiers. */
KL_MUST_USE enum kl_status kl_crls_keys_allowed(const struct kl_crls *a);
/* Collects the entries that are still needed from all stored lists. Read the keys first. */
KL_MUST_USE enum kl_status kl_crls_merge(struct kl_crls *a);
/* Signs the merged entries with each key, and plans the command that stores the lists unless the
 * item has changed. The list of a key that is gone is dropped. `event` may be NULL. */
KL_MUST_USE enum kl_status kl_crls_plan(struct kl_crls *a, Kluis__Store__EventRecord *event,
                                        kl_then_fn then, struct kl_plan *plan);
/* Works like kl_crls_plan(), with an event for each of n versions. The call is then planned again.
 * `own` makes it an intermediate step without the request id. */
KL_MUST_USE enum kl_status kl_crls_plan_several(struct kl_crls *a, size_t n,
                                                Kluis__Store__EventRecord **events, bool own,
                                                struct kl_plan *plan);
/* Plans to replace the item with a packed value, as an intermediate step without the request id. */
KL_MUST_USE enum kl_status kl_crls_plan_step(const struct kl_crls *a, struct kl_bytes value,
                                             kl_then_fn then, struct kl_plan *plan);

/* Returns the stored lists, which may be none. */
const Kluis__Item__Crls *kl_crls_stored(const struct kl_crls *a);
/* Returns the key's stored list, or NULL. Sets *outdated if the item may have further entries, as
 * after a restore. */
const Kluis__Item__Crls__List *kl_crls_list_of(const struct kl_crls *a, const uint8_t *key_id,
                                               bool *outdated);
/* Appends the DER of the key's list, which kl_crls_list_of() has found. */
KL_MUST_USE enum kl_status kl_crls_der(const Kluis__Item__Crls__List *list, const uint8_t *key_id,
                                       struct kl_buf *der);
/* Returns the list->n_expires_s entries of a list. */
KL_MUST_USE enum kl_status kl_crls_entries(struct kl_arena *arena,
                                           const Kluis__Item__Crls__List *list,
                                           struct kl_crl_entry **out);
/* Converts an element of Crls.inherited, or returns KL_CORRUPT. */
KL_MUST_USE enum kl_status kl_crls_inherited(const Kluis__Item__Crls__Entry *from,
                                             struct kl_crl_entry *out);

/* Returns the merged entry with that serial number, or NULL. */
struct kl_revoked *kl_crls_find(const struct kl_crls *a, const uint8_t serial[KL_SERIAL_LEN]);
/* Adds a revocation to the merged entries, and replaces *revoked with the result. An existing entry
 * keeps its date, and its reason unless the key is now known to be compromised. Sets *news if the
 * entry or its reason is new. Returns false if the authority has reached its limit. */
bool kl_crls_add(struct kl_crls *a, struct kl_revoked *revoked, bool *news);
/* Adds a fingerprint to a->compromised, and returns false if it was there already. */
bool kl_crls_add_compromised(struct kl_crls *a, uint64_t fingerprint);
/* Returns the value of kl_revoked.lists for an entry that is in every list. */
static inline uint32_t kl_crls_all_lists(const struct kl_crls *a)
{
    return (uint32_t)((UINT64_C(1) << a->keys_n) - 1);
}
/* Returns the time that a list and a new entry carry, in Unix seconds. */
uint64_t kl_crls_date_s(const struct kl_crls *a);

#endif
