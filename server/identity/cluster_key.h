/*
 * Manages the cluster's own keys, which the metadata group stores encrypted under a root key
 * (ClusterKey in proto/item.proto). Their names are:
 *   digest     Computes the digests of client secrets. It only verifies, and is never replaced.
 *   seed/ID    Derives one client secret, so that a retry returns the same secret. It is deleted
 *              after KL_SEED_LIFE_MS.
 *   sign/KID   Signs access tokens.
 *   tickets    Authenticates refresh tokens and codes (ticket.h). Each revocation replaces it.
 *              Until the first revocation "digest" is used instead.
 */
#ifndef KL_CLUSTER_KEY_H
#define KL_CLUSTER_KEY_H

#include "server/crypto/keyring/keyring.h"
#include "server/identity/metadata.h"

#define KL_SEED_PREFIX  "seed/"
#define KL_SEED_LIFE_MS 300000ull /* Much longer than a request and its stored result last. */

/* Encrypts `plain` and adds it to `changes` as a new key with that name. public_key is empty unless
 * it is a signing key. */
KL_MUST_USE enum kl_status kl_cluster_key_put(struct kl_changes *changes, struct kl_keyring *ring,
                                              const struct kl_entropy *entropy, const char *name,
                                              struct kl_bytes plain, struct kl_bytes public_key,
                                              uint64_t now_ms);
/* Decrypts the key and appends it to *plain, which the caller must wipe. Fails with KL_CRYPTO or
 * KL_CORRUPT. */
KL_MUST_USE enum kl_status kl_cluster_key_open(struct kl_keyring *ring,
                                               const Kluis__Item__ClusterKey *key,
                                               struct kl_buf *plain);

/* Gets the key for the digests of client secrets; the caller must wipe it. If it does not exist
 * yet, the function generates it and adds it to `changes`, or returns KL_NOT_FOUND if `changes` is
 * NULL. */
KL_MUST_USE enum kl_status kl_digest_key(const struct kl_view *view, struct kl_keyring *ring,
                                         const struct kl_entropy *entropy, uint64_t now_ms,
                                         struct kl_changes *changes, uint8_t out[32]);

/* Gets the key for tickets. Otherwise like kl_digest_key(). */
KL_MUST_USE enum kl_status kl_ticket_key(const struct kl_view *view, struct kl_keyring *ring,
                                         const struct kl_entropy *entropy, uint64_t now_ms,
                                         struct kl_changes *changes, uint8_t out[32]);

/* Decrypts the 32-byte key with that name, or returns KL_NOT_FOUND. The caller must wipe it. */
KL_MUST_USE enum kl_status kl_symmetric_key(const struct kl_view *view, struct kl_keyring *ring,
                                            const char *name, uint8_t out[32]);
/* Adds a random 32-byte key to `changes`. The name must still be free when the change is
 * applied. */
KL_MUST_USE enum kl_status kl_symmetric_key_add(struct kl_changes *changes, struct kl_keyring *ring,
                                                const struct kl_entropy *entropy, const char *name,
                                                uint64_t now_ms);
/* Adds a new ticket key to `changes`, which invalidates all existing refresh tokens and codes. */
KL_MUST_USE enum kl_status kl_ticket_key_replace(const struct kl_view *view,
                                                 struct kl_changes *changes,
                                                 struct kl_keyring *ring,
                                                 const struct kl_entropy *entropy, uint64_t now_ms);

/* Calls fn for each seed that is older than KL_SEED_LIFE_MS, until it returns false. */
KL_MUST_USE enum kl_status kl_expired_seeds(const struct kl_view *view, uint64_t now_ms,
                                            kl_item_fn fn, void *arg);

/* Gets the current signing key and its name, "sign/KID", or returns KL_NOT_FOUND. Free the key with
 * kl_pb_wipe_free(). */
KL_MUST_USE enum kl_status kl_signing_key(const struct kl_view *view, uint64_t now_ms,
                                          Kluis__Item__ClusterKey **out,
                                          char name[KL_OBJECT_NAME_MAX + 1]);

/* ---- rotation and cleanup ---- */

/* The next maintenance step for the signing keys and for expired assertions and seeds. */
enum kl_key_step {
    KL_KEYS_FINE,
    KL_KEYS_MAKE,   /* Generate a key, because there is none or the newest is old. */
    KL_KEYS_USE,    /* Start signing with the newest key, once every node has it. */
    KL_KEYS_RETIRE, /* Remove an older key, because all tokens that it signed have expired. */
    KL_KEYS_SWEEP,  /* Delete expired assertions and seeds. */
};
/* Finds the maintenance step that is due, and the name of the key that it concerns, if any. `name`
 * must hold KL_OBJECT_NAME_MAX + 1 bytes. No step is due while the cluster has neither
 * principals nor single sign-on. */
KL_MUST_USE enum kl_status kl_keys_due(const struct kl_view *view, uint64_t now_ms,
                                       uint64_t calendar_ms, enum kl_key_step *step, char *name);
/* Generates a 2,048-bit RSA key, which takes a few tenths of a second. It appends the private key
 * to pkcs8, which the caller must wipe, and the SubjectPublicKeyInfo to spki, both in DER. */
KL_MUST_USE enum kl_status kl_signing_key_make(struct kl_buf *pkcs8, struct kl_buf *spki);

#endif
