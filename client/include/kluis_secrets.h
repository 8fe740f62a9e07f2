/*
 * Declares secrets and the blocking and asynchronous calls on them. Include kluis.h instead of this
 * file.
 */
#ifndef KLUIS_SECRETS_H
#define KLUIS_SECRETS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

struct kluis_secret {
    const char *vault;
    const char *name;
    const char *version;  /* 32 hex digits */
    const uint8_t *value; /* NULL where the call does not return one */
    size_t value_len;
    const char *content_type;
    const struct kluis_tag *tags;
    size_t tags_n;
    bool enabled;
    uint64_t not_before_s, expires_s; /* Unix seconds; 0 = not set */
    uint64_t created_ms, updated_ms;
    uint64_t deleted_ms, scheduled_purge_ms;
    uint32_t recoverable_days;
    const char *recovery_level;
    bool managed; /* The secret belongs to the certificate of the same name. */
};

/* Wipes and frees a secret, including its value. Accepts NULL. */
KLUIS_API void kluis_secret_free(struct kluis_secret *secret);

struct kluis_secret_list {
    struct kluis_secret **items;
    size_t n;
    char *next;
};

/* Frees a list of secrets, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_secret_list_free(struct kluis_secret_list *list);

struct kluis_secret_options {
    const char *content_type; /* NULL = "" */
    const struct kluis_tag *tags;
    size_t tags_n;
    bool disabled;
    uint64_t not_before_s, expires_s; /* Unix seconds; 0 = not set */
};

/* Creates a secret, or adds a version to an existing one. The value is 0 to 25,600 arbitrary
 * bytes. options may be NULL. The result does not contain the value. Returns KLUIS_DELETED if a
 * deleted secret holds the name. Blocks for up to timeout_ms. Free *out with
 * kluis_secret_free(); out may be NULL. kluis_secret_set_ex() can make the write conditional. */
KLUIS_API enum kluis_status kluis_secret_set(struct kluis_client *client, const char *vault,
                                             const char *name, const void *value, size_t value_len,
                                             const struct kluis_secret_options *options,
                                             uint32_t timeout_ms, struct kluis_secret **out);

/* Reads a secret version (NULL = the current one) with its value. Returns KLUIS_NOT_FOUND if it
 * does not exist, and KLUIS_DISABLED if it is disabled. Blocks for up to timeout_ms. Free *out
 * with kluis_secret_free(). */
KLUIS_API enum kluis_status kluis_secret_get(struct kluis_client *client, const char *vault,
                                             const char *name, const char *version,
                                             uint32_t timeout_ms, struct kluis_secret **out);

/* Lists one page of the vault's secrets without values. See kluis.h for paging. Blocks for up to
 * timeout_ms. Free *out with kluis_secret_list_free(). */
KLUIS_API enum kluis_status kluis_secret_list(struct kluis_client *client, const char *vault,
                                              uint32_t page_size, const char *token,
                                              uint32_t timeout_ms, struct kluis_secret_list **out);

/* Lists one page of a secret's versions without values. Returns KLUIS_NOT_FOUND if there is no
 * such secret. Blocks for up to timeout_ms. Free *out with kluis_secret_list_free(). */
KLUIS_API enum kluis_status kluis_secret_list_versions(struct kluis_client *client,
                                                       const char *vault, const char *name,
                                                       uint32_t page_size, const char *token,
                                                       uint32_t timeout_ms,
                                                       struct kluis_secret_list **out);

/* Lists up to n (1 to 1,000) of a secret's newest versions, newest first, in a single page.
 * Versions that were written below feature level 3 have no stored order. The library then reads and
 * sorts the whole list, within the one timeout. Blocks for up to timeout_ms. Free *out with
 * kluis_secret_list_free(). */
KLUIS_API enum kluis_status kluis_secret_list_newest(struct kluis_client *client, const char *vault,
                                                     const char *name, uint32_t n,
                                                     uint32_t timeout_ms,
                                                     struct kluis_secret_list **out);

struct kluis_secret_update {
    bool set_enabled, enabled;
    bool set_not_before;
    uint64_t not_before_s;
    bool set_expires;
    uint64_t expires_s;
    const char *content_type; /* NULL = unchanged */
    bool set_tags;
    const struct kluis_tag *tags;
    size_t tags_n;
};

/* Changes the attributes of a secret version (NULL = the current one). Returns KLUIS_NOT_FOUND
 * if it does not exist. Blocks for up to timeout_ms. Free *out with kluis_secret_free(); out may
 * be NULL. */
KLUIS_API enum kluis_status kluis_secret_update(struct kluis_client *client, const char *vault,
                                                const char *name, const char *version,
                                                const struct kluis_secret_update *update,
                                                uint32_t timeout_ms, struct kluis_secret **out);

/* Soft-deletes a secret with all its versions. It can be recovered until it is purged. Returns
 * KLUIS_NOT_ALLOWED if the secret belongs to a certificate. Returns KLUIS_NOT_FOUND if it does
 * not exist. Blocks for up to timeout_ms. Free *out with kluis_secret_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_secret_delete(struct kluis_client *client, const char *vault,
                                                const char *name, uint32_t timeout_ms,
                                                struct kluis_secret **out);

/* Reads the attributes and purge date of a deleted secret. Returns KLUIS_NOT_FOUND if no deleted
 * secret has this name. Blocks for up to timeout_ms. Free *out with kluis_secret_free(). */
KLUIS_API enum kluis_status kluis_secret_get_deleted(struct kluis_client *client, const char *vault,
                                                     const char *name, uint32_t timeout_ms,
                                                     struct kluis_secret **out);

/* Lists one page of the vault's deleted secrets. See kluis.h for paging. Blocks for up to
 * timeout_ms. Free *out with kluis_secret_list_free(). */
KLUIS_API enum kluis_status kluis_secret_list_deleted(struct kluis_client *client,
                                                      const char *vault, uint32_t page_size,
                                                      const char *token, uint32_t timeout_ms,
                                                      struct kluis_secret_list **out);

/* Recovers a deleted secret with its versions. Returns KLUIS_NOT_FOUND if no deleted secret has
 * this name. Blocks for up to timeout_ms. Free *out with kluis_secret_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_secret_recover(struct kluis_client *client, const char *vault,
                                                 const char *name, uint32_t timeout_ms,
                                                 struct kluis_secret **out);

/* Permanently destroys a deleted secret. Returns KLUIS_NOT_FOUND if no deleted secret has this
 * name, and KLUIS_PURGE_PROTECTED if the vault has purge protection. Blocks for up to
 * timeout_ms. */
KLUIS_API enum kluis_status kluis_secret_purge(struct kluis_client *client, const char *vault,
                                               const char *name, uint32_t timeout_ms);

/* Exports all versions of a secret as an encrypted blob for kluis_secret_restore(). Returns
 * KLUIS_NOT_FOUND if the secret does not exist. Blocks for up to timeout_ms. Free *out with
 * kluis_blob_free(). */
KLUIS_API enum kluis_status kluis_secret_backup(struct kluis_client *client, const char *vault,
                                                const char *name, uint32_t timeout_ms,
                                                struct kluis_blob **out);

/* Restores a secret from the blob of kluis_secret_backup(). Returns KLUIS_ALREADY_EXISTS or
 * KLUIS_DELETED if the name is taken, and a KLUIS_BLOB_* status if the blob is rejected. Blocks
 * for up to timeout_ms. Free *out with kluis_secret_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_secret_restore(struct kluis_client *client, const char *vault,
                                                 const void *blob, size_t blob_len,
                                                 uint32_t timeout_ms, struct kluis_secret **out);

/* Receives the result of an asynchronous call. It runs exactly once, on a thread of the client,
 * possibly before the starting function returns. It does not run if the starting function fails.
 * After kluis_loop_fd(), it runs in the program's event loop instead.
 *
 * The callback must not block: a blocking call inside it returns KLUIS_INVALID_ARGUMENT, and
 * kluis_close() aborts. `result` is NULL unless the status is KLUIS_OK; free it with
 * kluis_secret_free(). `message` is borrowed. kluis_last_reason() and the related functions
 * describe the completed call until the callback starts another. */
typedef void (*kluis_secret_fn)(void *arg, enum kluis_status status, struct kluis_secret *result,
                                const char *message);

/* Starts kluis_secret_set() without blocking. The arguments are copied before this returns. */
KLUIS_API enum kluis_status kluis_secret_set_async(struct kluis_client *client, const char *vault,
                                                   const char *name, const void *value,
                                                   size_t value_len,
                                                   const struct kluis_secret_options *options,
                                                   uint32_t timeout_ms, kluis_secret_fn done,
                                                   void *arg);

/* Starts kluis_secret_get() without blocking. `done` receives the secret with its value. */
KLUIS_API enum kluis_status kluis_secret_get_async(struct kluis_client *client, const char *vault,
                                                   const char *name, const char *version,
                                                   uint32_t timeout_ms, kluis_secret_fn done,
                                                   void *arg);

/* Starts kluis_secret_delete() without blocking. `done` receives the deleted secret's
 * attributes. */
KLUIS_API enum kluis_status kluis_secret_delete_async(struct kluis_client *client,
                                                      const char *vault, const char *name,
                                                      uint32_t timeout_ms, kluis_secret_fn done,
                                                      void *arg);

#ifdef __cplusplus
}
#endif

#endif
