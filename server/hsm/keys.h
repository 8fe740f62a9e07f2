/*
 * User keys protected by an HSM. A key is inside the HSM only while it is used. What kluis stores
 * and replicates is its private part wrapped by the HSM's wrap key (Wrapped in proto/hsm.proto),
 * which only HSMs with the same wrap key can use.
 * Functions fail with the statuses in hsm.h, or KL_UNIMPLEMENTED if the HSM does not support an
 * operation. KL_NOT_FOUND can also mean that the HSM has a different wrap key than the key needs.
 */
#ifndef KL_HSM_KEYS_H
#define KL_HSM_KEYS_H

#include "server/crypto/pkey/held.h"
#include "server/hsm/hsm.h"

/* An open HSM key, for use by one thread. The struct must not be moved until kl_hsm_key_end(). */
struct kl_hsm_key {
    /* For kl_pkey_sign() and similar calls, which can then fail with the HSM statuses. */
    struct kl_pkey *key;
    struct kl_buf wrapped;
    char why[240]; /* Message that describes the last HSM failure. */
    /* The remaining members are private. */
    struct kl_hsm *hsm;
    struct kl_pkey_holder holder;
};

/* The next four functions initialise *out; call kl_hsm_key_end() on it even after a failure. With
 * KL_INVALID_ARGUMENT, *flaw describes the invalid input. */

/* Opens a stored key without contacting the HSM. If hsm is NULL, operations that need the private
 * part fail with KL_NOT_FOUND. */
KL_MUST_USE enum kl_status kl_hsm_key_open(struct kl_hsm *hsm, const Kluis__Store__KeyPart *part,
                                           struct kl_bytes wrapped, struct kl_hsm_key *out,
                                           struct kl_flaw *flaw);
/* Generates a key with the type, size and curve in `wanted`, which has passed kl_pkey_check(). */
KL_MUST_USE enum kl_status kl_hsm_key_make(struct kl_hsm *hsm, const Kluis__Store__KeyPart *wanted,
                                           struct kl_hsm_key *out, struct kl_flaw *flaw);
/* Imports a key of that type that was encrypted for the key exchange key
 * (server/crypto/pkey/transfer.c). */
KL_MUST_USE enum kl_status kl_hsm_key_transfer(const struct kl_hsm_key *exchange_key, uint32_t type,
                                               struct kl_bytes cipher_text, struct kl_hsm_key *out,
                                               struct kl_flaw *flaw);
/* Imports a software key, including its private part, into the HSM. */
KL_MUST_USE enum kl_status kl_hsm_key_import(struct kl_hsm *hsm, const struct kl_pkey *key,
                                             struct kl_hsm_key *out, struct kl_flaw *flaw);
/* Releases the key. Also accepts a zero-initialised struct. */
void kl_hsm_key_end(struct kl_hsm_key *key);

/* Returns false if there is no HSM, or if it holds only the seal key. */
bool kl_hsm_holds_keys(struct kl_hsm *hsm);

/* Generates, wraps and unwraps a temporary key, and signs with it. KL_UNIMPLEMENTED means that the
 * HSM lacks a mechanism. *wrap_check receives the wrap key's 24-bit check value, or 0 if unknown. */
KL_MUST_USE enum kl_status kl_hsm_test(struct kl_hsm *hsm, uint32_t *wrap_check, char *err,
                                       size_t err_len);

#endif
