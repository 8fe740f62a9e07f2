/*
 * Declares the option structs that can grow. Include kluis.h instead of this file.
 *
 * All other structs that a caller allocates are frozen: they carry no size, so a new member would
 * break programs that are already linked. New options are appended to the two structs below.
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

/* Makes kluis_certificate_list() include certificates whose first version is waiting to be signed.
 * They have no `der`. Nodes of releases before feature level 12 ignore this flag. */
#define KLUIS_CALL_INCLUDE_PENDING UINT64_C(1)
/* Makes kluis_certificate_delete_request() delete the completed request of the current version if
 * no request is pending. Requires feature level 12. */
#define KLUIS_CALL_DELETE_COMPLETED UINT64_C(2)
/* Makes kluis_vault_update() replace all IP rules with those of `firewall`, instead of adding. */
#define KLUIS_CALL_REPLACE_IP_RULES UINT64_C(4)
/* Makes kluis_vault_update() remove the IP rules of `firewall`, instead of adding them. */
#define KLUIS_CALL_REMOVE_IP_RULES UINT64_C(8)
/* Makes kluis_secret_set() and kluis_secret_set_async() write only if no secret has the name. They
 * fail with KLUIS_CONDITION_FAILED otherwise. Requires feature level 15. */
#define KLUIS_CALL_IF_MISSING UINT64_C(16)
/* Makes kluis_certificate_create() create a new certificate as a CA that issuers can use. Its policy
 * must have not_exportable. The certificate then stays a CA, with or without this flag. With
 * kluis_certificate_set_policy(), the flag requires a CA. Requires feature level 15. */
#define KLUIS_CALL_CA UINT64_C(32)

struct kluis_firewall;         /* kluis_vaults.h */
struct kluis_issuer_authority; /* kluis_issuers.h */

/* Additional options for one call on vaults, secrets, keys, certificates or any other subject. Each
 * option names the functions that use it, and other functions ignore it. */
struct kluis_call_options {
    size_t size;    /* sizeof(struct kluis_call_options) */
    uint64_t flags; /* KLUIS_CALL_* */
    /* The firewall for kluis_vault_create(), or the change to it for kluis_vault_update(), also in
     * their _with forms. It must stay valid until that call returns. */
    const struct kluis_firewall *firewall;
    /* Makes kluis_secret_set() and kluis_secret_set_async() write only if this is the secret's
     * current version. They fail with KLUIS_CONDITION_FAILED otherwise. The string must stay valid
     * until that call returns, and must not be empty. Requires feature level 15. */
    const char *if_version;
    /* The settings of the provider "Kluis" for kluis_issuer_set() or kluis_issuer_update(). They
     * must stay valid until that call returns. Requires feature level 15. */
    const struct kluis_issuer_authority *authority;
};

/* Sets options for this thread's next call to the cluster, blocking or asynchronous, and for
 * that call only. The struct is copied; NULL withdraws the options. Never blocks. Returns
 * KLUIS_INVALID_ARGUMENT if `size` is invalid, and KLUIS_UNIMPLEMENTED for an unknown option.
 * After a failure, no options are set. */
KLUIS_API enum kluis_status kluis_options_next(const struct kluis_call_options *options);

#ifdef __cplusplus
}
#endif

#endif
