/*
 * Declares the option structs that can grow, and the functions that take them. Include kluis.h
 * instead of this file.
 *
 * A struct that the caller allocates can grow only if it starts with `size`. In any other, a new
 * member would break programs that are already linked. New options of clients and calls are
 * appended to the two structs below.
 *
 * Set `size` to the sizeof of the struct, and leave unused members zero, which always means the
 * default. A newer library treats the members beyond `size` as zero. An older library accepts a
 * larger struct if all members and flags that it does not know are zero. Otherwise it returns
 * KLUIS_UNIMPLEMENTED, so an option is never dropped silently.
 */
#ifndef KLUIS_OPTIONS_H
#define KLUIS_OPTIONS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* Takes missing settings from the environment and the profile, as kluis_open_default() does. */
#define KLUIS_OPEN_USE_ENVIRONMENT UINT64_C(1)

/* The options of a client. */
struct kluis_open_options {
    size_t size; /* sizeof(struct kluis_open_options) */
    struct kluis_options base;
    uint64_t flags; /* KLUIS_OPEN_* */
};

/* Opens a client as kluis_open() does, with options that can grow. Also returns
 * KLUIS_INVALID_ARGUMENT if `size` is invalid, and KLUIS_UNIMPLEMENTED for an unknown option.
 * Unlike kluis_open(), it also reports every failure through kluis_last_reason(). */
KLUIS_API enum kluis_status kluis_open_with(const struct kluis_open_options *options,
                                            struct kluis_client **out, char *err, size_t err_len);

/* Makes kluis_certificate_list_ex() and kluis_certificate_get_ex() include certificates whose first
 * version is waiting to be signed. They have no `der`. */
#define KLUIS_CALL_INCLUDE_PENDING UINT64_C(1)
/* Makes kluis_certificate_delete_request_ex() delete the completed request of the current version
 * if no request is pending. */
#define KLUIS_CALL_DELETE_COMPLETED UINT64_C(2)
/* Makes kluis_vault_update_ex() replace all IP rules with those of `firewall`. */
#define KLUIS_CALL_REPLACE_IP_RULES UINT64_C(4)
/* Makes kluis_vault_update_ex() remove the IP rules of `firewall`, instead of adding them. */
#define KLUIS_CALL_REMOVE_IP_RULES UINT64_C(8)
/* Makes kluis_secret_set_ex() and kluis_secret_set_async_ex() write only if no secret has the name.
 * They fail with KLUIS_CONDITION_FAILED otherwise. */
#define KLUIS_CALL_IF_MISSING UINT64_C(16)
/* Makes kluis_certificate_create_ex() create a new certificate as a CA that issuers can use. Its
 * policy must have not_exportable. The certificate then stays a CA, with or without this flag. With
 * kluis_certificate_set_policy_ex(), the flag requires a CA. */
#define KLUIS_CALL_CA UINT64_C(32)
/* Makes kluis_vault_restore_ex() give a new vault all access policies and firewall rules of the
 * backup, including those that were withdrawn since. Also lets that function and
 * kluis_certificate_restore_ex() undo later withdrawals in a CA: its revocations, the DNS names of
 * its issuers, and the keys that it knows to be compromised. */
#define KLUIS_CALL_WITH_ACCESS UINT64_C(4096)
/* Makes kluis_key_import_ex() work like kluis_key_import_hsm(). */
#define KLUIS_CALL_HSM UINT64_C(0x2000)
/* Makes kluis_key_import_ex() work like kluis_key_import_byok(). */
#define KLUIS_CALL_BYOK UINT64_C(0x4000)

/* Nodes before release 0.20 ignore the remaining flags. To protect a new version on such a node,
 * also read the current settings and give them in the call. */

/* Keeps a certificate non-exportable, whatever the given policy says. */
#define KLUIS_CALL_KEEP_NOT_EXPORTABLE UINT64_C(0x8000)
/* Makes kluis_certificate_import_ex() keep the stored issuer, lifetime actions, content type,
 * protection and reuse of the key. Only a node that ignores the flag uses the given policy.
 * For kluis_certificate_set_policy_ex(), the policy is a changed copy of the stored one: empty
 * `ekus` stay empty, and an outdated updated_ms gives KLUIS_CONDITION_FAILED. */
#define KLUIS_CALL_KEEP_POLICY UINT64_C(0x10000)
/* Refuses a policy that names a new issuer which does not exist. An import stores the policy's key
 * type, size and curve for future versions, instead of those of the file. */
#define KLUIS_CALL_STRICT_POLICY UINT64_C(0x20000)
/* Puts a new version of a key into the HSM if the current version is there. */
#define KLUIS_CALL_KEEP_HSM UINT64_C(0x40000)
/* Permits a new version of a key only the operations that the current version and an imported file
 * also permit. A current version with all operations of its type sets no limit. */
#define KLUIS_CALL_KEEP_OPERATIONS UINT64_C(0x80000)
/* Gives a new version of a key the current type. options->type is for a first version. */
#define KLUIS_CALL_KEEP_TYPE UINT64_C(0x100000)
/* Makes the current size and curve of a key the defaults for a new version of the same type. */
#define KLUIS_CALL_KEEP_SIZE UINT64_C(0x200000)

/*
 * The options of one call, which the functions below and the asynchronous key operations take as
 * the argument `call`. NULL means no options.
 *
 * Each of these functions names the options that it accepts. For any other option, or an invalid
 * `size`, it returns KLUIS_INVALID_ARGUMENT and sends nothing. It neither uses nor withdraws the
 * settings of kluis_options_next() and kluis_read_next().
 */
struct kluis_call_options {
    size_t size;    /* sizeof(struct kluis_call_options) */
    uint64_t flags; /* KLUIS_CALL_* */
    /* The firewall of a new vault, or the change to the firewall of an existing one. */
    const struct kluis_firewall *firewall;
    /* Makes a secret be written only if this is its current version. The call fails with
     * KLUIS_CONDITION_FAILED otherwise. It must not be empty. */
    const char *if_version;
    /* The settings of an issuer with the provider "Kluis". */
    const struct kluis_issuer_authority *authority;
    /* The consistency of a read; zero = the client's setting. */
    struct kluis_read read;
};

/* Works like kluis_secret_set(). Accepts one condition: if_version or KLUIS_CALL_IF_MISSING. */
KLUIS_API enum kluis_status kluis_secret_set_ex(struct kluis_client *client, const char *vault,
                                                const char *name, const void *value,
                                                size_t value_len,
                                                const struct kluis_secret_options *options,
                                                const struct kluis_call_options *call,
                                                uint32_t timeout_ms, struct kluis_secret **out);

/* Starts kluis_secret_set_ex() without blocking. The arguments are copied before this returns. */
KLUIS_API enum kluis_status kluis_secret_set_async_ex(
    struct kluis_client *client, const char *vault, const char *name, const void *value,
    size_t value_len, const struct kluis_secret_options *options,
    const struct kluis_call_options *call, uint32_t timeout_ms, kluis_secret_fn done, void *arg);

/* Works like kluis_secret_get(). Accepts `read`. */
KLUIS_API enum kluis_status kluis_secret_get_ex(struct kluis_client *client, const char *vault,
                                                const char *name, const char *version,
                                                const struct kluis_call_options *call,
                                                uint32_t timeout_ms, struct kluis_secret **out);

/* Starts kluis_secret_get_ex() without blocking. `done` receives the secret with its value. */
KLUIS_API enum kluis_status
kluis_secret_get_async_ex(struct kluis_client *client, const char *vault, const char *name,
                          const char *version, const struct kluis_call_options *call,
                          uint32_t timeout_ms, kluis_secret_fn done, void *arg);

/* Works like kluis_key_get(). Accepts `read`. */
KLUIS_API enum kluis_status kluis_key_get_ex(struct kluis_client *client, const char *vault,
                                             const char *name, const char *version,
                                             const struct kluis_call_options *call,
                                             uint32_t timeout_ms, struct kluis_key **out);

/* Works like kluis_key_create(). Accepts KLUIS_CALL_KEEP_HSM, KLUIS_CALL_KEEP_OPERATIONS,
 * KLUIS_CALL_KEEP_TYPE and KLUIS_CALL_KEEP_SIZE. */
KLUIS_API enum kluis_status kluis_key_create_ex(struct kluis_client *client, const char *vault,
                                                const char *name,
                                                const struct kluis_key_options *options,
                                                const struct kluis_call_options *call,
                                                uint32_t timeout_ms, struct kluis_key **out);

/* Works like kluis_key_import_checked(). Accepts KLUIS_CALL_HSM, KLUIS_CALL_BYOK,
 * KLUIS_CALL_KEEP_HSM and KLUIS_CALL_KEEP_OPERATIONS. */
KLUIS_API enum kluis_status kluis_key_import_ex(struct kluis_client *client, const char *vault,
                                                const char *name, const void *file, size_t file_len,
                                                const char *password,
                                                const struct kluis_key_options *options,
                                                const struct kluis_call_options *call,
                                                uint32_t timeout_ms, struct kluis_key **out);

/* Works like kluis_certificate_get(). Accepts `read` and KLUIS_CALL_INCLUDE_PENDING. */
KLUIS_API enum kluis_status kluis_certificate_get_ex(struct kluis_client *client, const char *vault,
                                                     const char *name, const char *version,
                                                     const struct kluis_call_options *call,
                                                     uint32_t timeout_ms,
                                                     struct kluis_certificate **out);

/* Works like kluis_certificate_list(). Accepts `read` and KLUIS_CALL_INCLUDE_PENDING. */
KLUIS_API enum kluis_status
kluis_certificate_list_ex(struct kluis_client *client, const char *vault, uint32_t page_size,
                          const char *token, const struct kluis_call_options *call,
                          uint32_t timeout_ms, struct kluis_certificate_list **out);

/* Works like kluis_certificate_create_with(). Accepts KLUIS_CALL_KEEP_NOT_EXPORTABLE,
 * KLUIS_CALL_STRICT_POLICY, and KLUIS_CALL_CA together with a policy. */
KLUIS_API enum kluis_status kluis_certificate_create_ex(
    struct kluis_client *client, const char *vault, const char *name,
    const struct kluis_certificate_policy *policy, const struct kluis_policy_extras *more,
    const struct kluis_certificate_options *options, const struct kluis_call_options *call,
    uint32_t timeout_ms, struct kluis_certificate **certificate,
    struct kluis_certificate_request **request);

/* Works like kluis_certificate_import_with(). Accepts KLUIS_CALL_KEEP_POLICY and the flags of
 * kluis_certificate_create_ex(). KLUIS_CALL_CA has no effect: an imported certificate is never a CA
 * that issuers can use. */
KLUIS_API enum kluis_status kluis_certificate_import_ex(
    struct kluis_client *client, const char *vault, const char *name, const void *file,
    size_t file_len, const char *password, const struct kluis_certificate_policy *policy,
    const struct kluis_policy_extras *more, const struct kluis_certificate_options *options,
    const struct kluis_call_options *call, uint32_t timeout_ms, struct kluis_certificate **out);

/* Works like kluis_certificate_set_policy_with(). Accepts KLUIS_CALL_KEEP_POLICY and the flags
 * of kluis_certificate_create_ex(). */
KLUIS_API enum kluis_status
kluis_certificate_set_policy_ex(struct kluis_client *client, const char *vault, const char *name,
                                const struct kluis_certificate_policy *policy,
                                const struct kluis_policy_extras *more,
                                const struct kluis_call_options *call, uint32_t timeout_ms,
                                struct kluis_certificate_policy **out);

/* Works like kluis_certificate_delete_request(). Accepts KLUIS_CALL_DELETE_COMPLETED. */
KLUIS_API enum kluis_status
kluis_certificate_delete_request_ex(struct kluis_client *client, const char *vault,
                                    const char *name, const struct kluis_call_options *call,
                                    uint32_t timeout_ms, struct kluis_certificate_request **out);

/* Works like kluis_certificate_restore(). Accepts KLUIS_CALL_WITH_ACCESS. */
KLUIS_API enum kluis_status
kluis_certificate_restore_ex(struct kluis_client *client, const char *vault, const void *blob,
                             size_t blob_len, const struct kluis_call_options *call,
                             uint32_t timeout_ms, struct kluis_certificate **out);

/* Works like kluis_issuer_set(). Accepts `authority`. */
KLUIS_API enum kluis_status kluis_issuer_set_ex(struct kluis_client *client, const char *vault,
                                                const char *name,
                                                const struct kluis_issuer_options *options,
                                                const struct kluis_call_options *call,
                                                uint32_t timeout_ms, struct kluis_issuer **out);

/* Works like kluis_issuer_update(). Accepts `authority`. */
KLUIS_API enum kluis_status kluis_issuer_update_ex(struct kluis_client *client, const char *vault,
                                                   const char *name,
                                                   const struct kluis_issuer_update *update,
                                                   const struct kluis_call_options *call,
                                                   uint32_t timeout_ms, struct kluis_issuer **out);

/* Works like kluis_vault_restore(). Accepts KLUIS_CALL_WITH_ACCESS. */
KLUIS_API enum kluis_status kluis_vault_restore_ex(struct kluis_client *client, const char *path,
                                                   const char *vault,
                                                   const struct kluis_backup_options *options,
                                                   const struct kluis_call_options *call,
                                                   struct kluis_vault **out);

/* Works like kluis_vault_create_with(). Accepts `firewall`. */
KLUIS_API enum kluis_status kluis_vault_create_ex(struct kluis_client *client, const char *name,
                                                  const struct kluis_vault_options *options,
                                                  const struct kluis_vault_access *access,
                                                  const struct kluis_call_options *call,
                                                  uint32_t timeout_ms, struct kluis_vault **out);

/* Works like kluis_vault_update_with(). Accepts `firewall`, whose IP rules are added unless the
 * call also has KLUIS_CALL_REPLACE_IP_RULES or KLUIS_CALL_REMOVE_IP_RULES. */
KLUIS_API enum kluis_status kluis_vault_update_ex(struct kluis_client *client, const char *name,
                                                  const struct kluis_vault_update *update,
                                                  const struct kluis_vault_access *access,
                                                  const struct kluis_call_options *call,
                                                  uint32_t timeout_ms, struct kluis_vault **out);

/* Remains for existing programs; use the functions above instead. Sets options, except `read`, for
 * this thread's next call to the cluster, whichever function that is. A function without an _ex
 * form discards them, so a read before a conditional write removes the condition. The struct is
 * copied, but what it points to must stay valid until that call returns. NULL withdraws the
 * options. Never blocks. Returns KLUIS_INVALID_ARGUMENT if `size` is invalid or `read` is set, and
 * KLUIS_UNIMPLEMENTED for an unknown option. After a failure, no options are set. */
KLUIS_API enum kluis_status kluis_options_next(const struct kluis_call_options *options);

#ifdef __cplusplus
}
#endif

#endif
