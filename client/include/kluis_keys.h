/*
 * Declares keys and the cryptographic operations on them. Include kluis.h instead of this file.
 *
 * The nodes perform all operations, and none of these calls returns private key material. Types,
 * curves, operations and algorithms have the names of Azure Key Vault and JSON Web Keys (RFC 7517,
 * 7518).
 */
#ifndef KLUIS_KEYS_H
#define KLUIS_KEYS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* One version of a key. Strings that do not apply are "". */
struct kluis_key {
    const char *vault;
    const char *name;
    const char *version; /* 32 hex digits */
    const char *type;    /* "RSA", "EC" or "oct", followed by "-HSM" for an HSM key */
    const char *curve;   /* "P-256", "P-384", "P-521" or "P-256K" */
    uint32_t bits;
    /* Any of "encrypt", "decrypt", "sign", "verify", "wrapKey" and "unwrapKey", or only "import"
     * for a key exchange key (kluis_hsm.h). */
    const char *const *operations;
    size_t operations_n;
    /* The public key, big-endian. RSA's n and e have no leading zeros; EC's x and y are padded to
     * the size of the curve. */
    const uint8_t *n, *e, *x, *y;
    size_t n_len, e_len, x_len, y_len;
    const struct kluis_tag *tags;
    size_t tags_n;
    bool enabled;
    uint64_t not_before_s, expires_s; /* Unix seconds; 0 = not set */
    uint64_t created_ms, updated_ms;  /* Unix milliseconds */
    uint64_t deleted_ms, scheduled_purge_ms;
    uint32_t recoverable_days;
    const char *recovery_level;
    bool managed; /* The key belongs to the certificate of the same name. */
};
struct kluis_key_list {
    struct kluis_key **items;
    size_t n;
    char *next;
};

/* Wipes and frees a key result. Accepts NULL. */
KLUIS_API void kluis_key_free(struct kluis_key *key);

/* Frees a list of keys, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_key_list_free(struct kluis_key_list *list);

struct kluis_key_options {
    const char *type;  /* as in struct kluis_key; kluis_key_import() ignores it */
    uint32_t bits;     /* RSA: 2048 (default), 3072, 4096; oct: 128, 192, 256 (default) */
    const char *curve; /* NULL = "P-256" */
    const char *const *operations; /* empty = all operations that the type supports */
    size_t operations_n;
    const struct kluis_tag *tags;
    size_t tags_n;
    bool disabled;
    /* Unix seconds; 0 = not set. A rotation policy may set expires_s. */
    uint64_t not_before_s, expires_s;
};

/* Generates a key, or a new version of an existing one. Returns KLUIS_DELETED if a deleted key
 * holds the name, KLUIS_NOT_ALLOWED if the key belongs to a certificate, and
 * KLUIS_ALREADY_EXISTS if a certificate of this name is waiting to be signed. Blocks for up to
 * timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_create(struct kluis_client *client, const char *vault,
                                             const char *name,
                                             const struct kluis_key_options *options,
                                             uint32_t timeout_ms, struct kluis_key **out);

/* Imports a private key in JWK, PEM or DER format (up to 65,536 bytes) as a new key or version.
 * password is NULL for an unencrypted file. options may be NULL. Fails as kluis_key_create()
 * does. Blocks for up to timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_import(struct kluis_client *client, const char *vault,
                                             const char *name, const void *file, size_t file_len,
                                             const char *password,
                                             const struct kluis_key_options *options,
                                             uint32_t timeout_ms, struct kluis_key **out);

/* Generates a new version of a key, with the type and size of the current version. Blocks for up
 * to timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_rotate(struct kluis_client *client, const char *vault,
                                             const char *name, uint32_t timeout_ms,
                                             struct kluis_key **out);

/* Reads the public part and attributes of a key version (NULL = the current one). Returns
 * KLUIS_NOT_FOUND if it does not exist. Blocks for up to timeout_ms. Free *out with
 * kluis_key_free(). */
KLUIS_API enum kluis_status kluis_key_get(struct kluis_client *client, const char *vault,
                                          const char *name, const char *version,
                                          uint32_t timeout_ms, struct kluis_key **out);

/* Lists one page of the vault's keys. See kluis.h for paging. Blocks for up to timeout_ms. Free
 * *out with kluis_key_list_free(). */
KLUIS_API enum kluis_status kluis_key_list(struct kluis_client *client, const char *vault,
                                           uint32_t page_size, const char *token,
                                           uint32_t timeout_ms, struct kluis_key_list **out);

/* Lists one page of a key's versions, optionally newest first. Returns KLUIS_NOT_FOUND if there
 * is no such key. Blocks for up to timeout_ms. Free *out with kluis_key_list_free(). */
KLUIS_API enum kluis_status kluis_key_list_versions(struct kluis_client *client, const char *vault,
                                                    const char *name, bool newest_first,
                                                    uint32_t page_size, const char *token,
                                                    uint32_t timeout_ms,
                                                    struct kluis_key_list **out);

struct kluis_key_update {
    bool set_enabled, enabled;
    bool set_not_before;
    uint64_t not_before_s;
    bool set_expires;
    uint64_t expires_s;
    const char *const *operations; /* empty = unchanged */
    size_t operations_n;
    bool set_tags;
    const struct kluis_tag *tags;
    size_t tags_n;
};

/* Changes the attributes of a key version (NULL = the current one). Returns KLUIS_NOT_FOUND if
 * it does not exist. Blocks for up to timeout_ms. Free *out with kluis_key_free(); out may be
 * NULL. */
KLUIS_API enum kluis_status kluis_key_update(struct kluis_client *client, const char *vault,
                                             const char *name, const char *version,
                                             const struct kluis_key_update *update,
                                             uint32_t timeout_ms, struct kluis_key **out);

/* Soft-deletes a key with all its versions. It can be recovered until it is purged. Returns
 * KLUIS_NOT_ALLOWED if the key belongs to a certificate. Returns KLUIS_NOT_FOUND if it does not
 * exist. Blocks for up to timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_delete(struct kluis_client *client, const char *vault,
                                             const char *name, uint32_t timeout_ms,
                                             struct kluis_key **out);

/* Reads the attributes and purge date of a deleted key. Returns KLUIS_NOT_FOUND if no deleted
 * key has this name. Blocks for up to timeout_ms. Free *out with kluis_key_free(). */
KLUIS_API enum kluis_status kluis_key_get_deleted(struct kluis_client *client, const char *vault,
                                                  const char *name, uint32_t timeout_ms,
                                                  struct kluis_key **out);

/* Lists one page of the vault's deleted keys. See kluis.h for paging. Blocks for up to
 * timeout_ms. Free *out with kluis_key_list_free(). */
KLUIS_API enum kluis_status kluis_key_list_deleted(struct kluis_client *client, const char *vault,
                                                   uint32_t page_size, const char *token,
                                                   uint32_t timeout_ms,
                                                   struct kluis_key_list **out);

/* Recovers a deleted key with its versions. Returns KLUIS_NOT_FOUND if no deleted key has this
 * name. Blocks for up to timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_recover(struct kluis_client *client, const char *vault,
                                              const char *name, uint32_t timeout_ms,
                                              struct kluis_key **out);

/* Permanently destroys a deleted key. Returns KLUIS_NOT_FOUND if no deleted key has this name,
 * and KLUIS_PURGE_PROTECTED if the vault has purge protection. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_key_purge(struct kluis_client *client, const char *vault,
                                            const char *name, uint32_t timeout_ms);

/* Exports all versions of a key as an encrypted blob for kluis_key_restore(). Returns
 * KLUIS_NOT_FOUND if the key does not exist. Blocks for up to timeout_ms. Free *out with
 * kluis_blob_free(). */
KLUIS_API enum kluis_status kluis_key_backup(struct kluis_client *client, const char *vault,
                                             const char *name, uint32_t timeout_ms,
                                             struct kluis_blob **out);

/* Restores a key from the blob of kluis_key_backup(). Returns KLUIS_ALREADY_EXISTS or
 * KLUIS_DELETED if the name is taken, and a KLUIS_BLOB_* status if the blob is rejected. Blocks
 * for up to timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_restore(struct kluis_client *client, const char *vault,
                                              const void *blob, size_t blob_len,
                                              uint32_t timeout_ms, struct kluis_key **out);

/* A scheduled action on a key or certificate. Set one of after_create, before_expiry and percent.
 * Durations are ISO 8601 and at least 7 days, such as "P90D" or "P1Y". Note that "P3M" is three
 * months and "PT3M" is three minutes. */
struct kluis_lifetime_action {
    /* "Rotate" or "Notify" for keys; "AutoRenew" or "EmailContacts" for certificates. */
    const char *action;
    const char *after_create; /* NULL or "" = not set, also for before_expiry */
    const char *before_expiry;
    uint32_t percent; /* certificates only: 1 to 99 percent of the validity period */
};
struct kluis_rotation_policy {
    const struct kluis_lifetime_action *actions; /* each action at most once */
    size_t actions_n;
    const char *expires_after; /* the lifetime of new versions, at least 28 days; "" = unlimited */
    uint64_t created_ms;       /* set in results; 0 = the key has no policy of its own */
    uint64_t updated_ms;
};

/* Returns true if the current version of the key has no expiry, so that no action with
 * before_expiry runs. The library must have returned the policy. Nodes before release 0.20 give
 * false. Never blocks. */
KLUIS_API bool kluis_rotation_policy_lacks_expiry(const struct kluis_rotation_policy *policy);

/* Wipes and frees a rotation policy that the library returned. Accepts NULL. */
KLUIS_API void kluis_rotation_policy_free(struct kluis_rotation_policy *policy);

/* Reads a key's rotation policy. Its created_ms is 0 if no policy was ever set. Blocks for up to
 * timeout_ms. Free *out with kluis_rotation_policy_free(). */
KLUIS_API enum kluis_status kluis_key_get_rotation_policy(struct kluis_client *client,
                                                          const char *vault, const char *name,
                                                          uint32_t timeout_ms,
                                                          struct kluis_rotation_policy **out);

/* Replaces a key's rotation policy. Blocks for up to timeout_ms. Free *out with
 * kluis_rotation_policy_free(); out may be NULL. */
KLUIS_API enum kluis_status
kluis_key_set_rotation_policy(struct kluis_client *client, const char *vault, const char *name,
                              const struct kluis_rotation_policy *policy, uint32_t timeout_ms,
                              struct kluis_rotation_policy **out);

/*
 * The input for encrypting, decrypting, wrapping and unwrapping.
 *
 * A cryptographic operation has the consistency of a read. The leader performs it, or a follower if
 * it is expensive or a stale read. These calls return KLUIS_DISABLED for a disabled key, and
 * KLUIS_NOT_ALLOWED if the key's operations or validity period forbid the use. Decrypting,
 * unwrapping and verifying also work outside the validity period.
 */
struct kluis_crypt {
    const char *algorithm; /* such as "RSA-OAEP-256", "A256GCM", "A128CBC" or "A256KW" */
    const void *value;     /* up to 25,600 bytes; 25,616 to decrypt and unwrap */
    size_t value_len;
    /* 16 bytes for CBC; 12 to decrypt with GCM. GCM encryption generates its own IV. */
    const void *iv;
    size_t iv_len;
    const void *aad; /* additional authenticated data for GCM */
    size_t aad_len;
    const void *tag; /* the 16-byte authentication tag, to decrypt with GCM */
    size_t tag_len;
};
struct kluis_crypted {
    const char *version;  /* the key version used; needed to decrypt later */
    const uint8_t *value; /* never NULL */
    size_t value_len;
    const uint8_t *iv, *tag; /* set by GCM encryption */
    size_t iv_len, tag_len;
};

/* Wipes and frees the result of a cryptographic operation. Accepts NULL. */
KLUIS_API void kluis_crypted_free(struct kluis_crypted *crypted);

/* Encrypts in->value with a key version (NULL = the current one). Keep the result's version, and
 * with GCM its iv and tag, for decryption. Blocks for up to timeout_ms. Free *out with
 * kluis_crypted_free(). */
KLUIS_API enum kluis_status kluis_key_encrypt(struct kluis_client *client, const char *vault,
                                              const char *name, const char *version,
                                              const struct kluis_crypt *in, uint32_t timeout_ms,
                                              struct kluis_crypted **out);

/* Decrypts in->value. Pass the key version that encrypted it (NULL = the current one). Blocks
 * for up to timeout_ms. Free *out with kluis_crypted_free(). */
KLUIS_API enum kluis_status kluis_key_decrypt(struct kluis_client *client, const char *vault,
                                              const char *name, const char *version,
                                              const struct kluis_crypt *in, uint32_t timeout_ms,
                                              struct kluis_crypted **out);

/* Wraps (encrypts) the key material in in->value with a key version (NULL = the current one).
 * Blocks for up to timeout_ms. Free *out with kluis_crypted_free(). */
KLUIS_API enum kluis_status kluis_key_wrap(struct kluis_client *client, const char *vault,
                                           const char *name, const char *version,
                                           const struct kluis_crypt *in, uint32_t timeout_ms,
                                           struct kluis_crypted **out);

/* Unwraps the key material in in->value. Pass the key version that wrapped it (NULL = the
 * current one). Blocks for up to timeout_ms. Free *out with kluis_crypted_free(). */
KLUIS_API enum kluis_status kluis_key_unwrap(struct kluis_client *client, const char *vault,
                                             const char *name, const char *version,
                                             const struct kluis_crypt *in, uint32_t timeout_ms,
                                             struct kluis_crypted **out);

/* Signs a SHA-2 digest, whose length must match the algorithm ("RS256", "PS384", "ES256",
 * "ES256K" and so on). The result's value is the signature; for ES algorithms it is r followed
 * by s, each padded to full length. Blocks for up to timeout_ms. Free *out with
 * kluis_crypted_free(). */
KLUIS_API enum kluis_status kluis_key_sign(struct kluis_client *client, const char *vault,
                                           const char *name, const char *version,
                                           const char *algorithm, const void *digest,
                                           size_t digest_len, uint32_t timeout_ms,
                                           struct kluis_crypted **out);

/* Verifies the signature of a digest, and stores the verdict in *valid. A signature that does
 * not match gives KLUIS_OK with *valid false. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status
kluis_key_verify(struct kluis_client *client, const char *vault, const char *name,
                 const char *version, const char *algorithm, const void *digest, size_t digest_len,
                 const void *signature, size_t signature_len, uint32_t timeout_ms, bool *valid);

/* Gets n (1 to 128) random bytes from a node. Free *out with kluis_bytes_free(). Blocks for up
 * to timeout_ms. */
KLUIS_API enum kluis_status kluis_random(struct kluis_client *client, const char *vault, size_t n,
                                         uint32_t timeout_ms, uint8_t **out);

/*
 * The asynchronous forms copy their arguments before they return. `call` may be NULL, and accepts
 * only `read`. Their callbacks follow the rules of kluis_secret_fn: each runs exactly once unless
 * the starting function fails, must not block, and borrows `message`.
 */
struct kluis_call_options; /* kluis_options.h */

/* Receives a key, which is NULL unless the status is KLUIS_OK. Free it with kluis_key_free(). */
typedef void (*kluis_key_fn)(void *arg, enum kluis_status status, struct kluis_key *result,
                             const char *message);
/* Receives a result, which is NULL unless the status is KLUIS_OK. Wipe and free it with
 * kluis_crypted_free(). */
typedef void (*kluis_crypted_fn)(void *arg, enum kluis_status status, struct kluis_crypted *result,
                                 const char *message);
/* Receives the verdict on a signature. `valid` is false unless the status is KLUIS_OK. */
typedef void (*kluis_verdict_fn)(void *arg, enum kluis_status status, bool valid,
                                 const char *message);

/* Starts kluis_key_get() without blocking. */
KLUIS_API enum kluis_status kluis_key_get_async(struct kluis_client *client, const char *vault,
                                                const char *name, const char *version,
                                                const struct kluis_call_options *call,
                                                uint32_t timeout_ms, kluis_key_fn done, void *arg);

/* Starts kluis_key_encrypt() without blocking. */
KLUIS_API enum kluis_status kluis_key_encrypt_async(struct kluis_client *client, const char *vault,
                                                    const char *name, const char *version,
                                                    const struct kluis_crypt *in,
                                                    const struct kluis_call_options *call,
                                                    uint32_t timeout_ms, kluis_crypted_fn done,
                                                    void *arg);

/* Starts kluis_key_decrypt() without blocking. */
KLUIS_API enum kluis_status kluis_key_decrypt_async(struct kluis_client *client, const char *vault,
                                                    const char *name, const char *version,
                                                    const struct kluis_crypt *in,
                                                    const struct kluis_call_options *call,
                                                    uint32_t timeout_ms, kluis_crypted_fn done,
                                                    void *arg);

/* Starts kluis_key_wrap() without blocking. */
KLUIS_API enum kluis_status kluis_key_wrap_async(struct kluis_client *client, const char *vault,
                                                 const char *name, const char *version,
                                                 const struct kluis_crypt *in,
                                                 const struct kluis_call_options *call,
                                                 uint32_t timeout_ms, kluis_crypted_fn done,
                                                 void *arg);

/* Starts kluis_key_unwrap() without blocking. */
KLUIS_API enum kluis_status kluis_key_unwrap_async(struct kluis_client *client, const char *vault,
                                                   const char *name, const char *version,
                                                   const struct kluis_crypt *in,
                                                   const struct kluis_call_options *call,
                                                   uint32_t timeout_ms, kluis_crypted_fn done,
                                                   void *arg);

/* Starts kluis_key_sign() without blocking. */
KLUIS_API enum kluis_status
kluis_key_sign_async(struct kluis_client *client, const char *vault, const char *name,
                     const char *version, const char *algorithm, const void *digest,
                     size_t digest_len, const struct kluis_call_options *call, uint32_t timeout_ms,
                     kluis_crypted_fn done, void *arg);

/* Starts kluis_key_verify() without blocking. */
KLUIS_API enum kluis_status
kluis_key_verify_async(struct kluis_client *client, const char *vault, const char *name,
                       const char *version, const char *algorithm, const void *digest,
                       size_t digest_len, const void *signature, size_t signature_len,
                       const struct kluis_call_options *call, uint32_t timeout_ms,
                       kluis_verdict_fn done, void *arg);

#ifdef __cplusplus
}
#endif

#endif
