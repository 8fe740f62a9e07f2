/*
 * Declares logging in, role assignments and access policies. Include kluis.h instead of this file.
 */
#ifndef KLUIS_ACCESS_H
#define KLUIS_ACCESS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* ---------------------------------------------------------------- logging in */

/* Set client_id with one of secret, password and certificate_file, or set one of token and
 * token_file. Leave the other members NULL. */
struct kluis_credentials {
    const char *client_id; /* a service's client id, or a user name */
    const char *secret;    /* a service's client secret */
    const char *password;  /* a user's password */
    /* A PEM file with a service's certificate and private key (RSA, or EC on P-256), in either
     * order. The key only signs the login request and is never sent. */
    const char *certificate_file;
    const char *token;      /* a token from an external issuer that the cluster trusts */
    const char *token_file; /* a file with such a token */
};
struct kluis_login {
    const char *token;   /* usable as kluis_options.token in any client of this cluster */
    uint64_t expires_ms; /* Unix milliseconds on the cluster's clock */
    const char *principal_id, *name, *tenant;
};

/*
 * Logs in, and uses the new access token for all later calls of the client. The client keeps a
 * copy of the credentials, and wipes it on close. It logs in again before the token expires, when
 * a node refuses the token, and when certificate_file or token_file has been replaced; a pipe is
 * read only once. If `credentials` is NULL, the client logs in now with those that it has.
 *
 * A login is always linearizable, and goes to the leader even with no_wait. After a failure, the
 * client keeps its previous identity. Returns KLUIS_UNAUTHENTICATED for wrong credentials,
 * KLUIS_EXHAUSTED after too many failed logins, and KLUIS_IO or KLUIS_CRYPTO for an unusable file.
 * Blocks for up to timeout_ms. Free *out with kluis_login_free(); out may be NULL.
 */
KLUIS_API enum kluis_status kluis_login(struct kluis_client *client,
                                        const struct kluis_credentials *credentials,
                                        uint32_t timeout_ms, struct kluis_login **out);

/* Requests an access token for one of the cluster's HTTPS services, without changing the client's
 * own identity. `audience` is "https://vault.DOMAIN", or the same with "management" or "graph" in
 * place of "vault"; for any other service the call returns KLUIS_INVALID_ARGUMENT. Otherwise it
 * takes credentials, fails and blocks as kluis_login() does. Free *out with kluis_login_free(). */
KLUIS_API enum kluis_status kluis_login_token(struct kluis_client *client,
                                              const struct kluis_credentials *credentials,
                                              const char *audience, uint32_t timeout_ms,
                                              struct kluis_login **out);

/* Makes the client use the token or the service's credentials in `settings`, which must come from
 * kluis_settings_load(), and follow their file as kluis_open_default() does. A service logs in on
 * its first call. Blocks only to read a certificate file. Returns KLUIS_INVALID_ARGUMENT if the
 * settings have no credentials, and KLUIS_IO or KLUIS_CRYPTO for an unusable file. */
KLUIS_API enum kluis_status kluis_use_settings(struct kluis_client *client,
                                               const struct kluis_settings *settings);

/* Wipes and frees a login result, including its token. Accepts NULL. */
KLUIS_API void kluis_login_free(struct kluis_login *login);

/* Changes the password of the user as whom the client is logged in, and ends all of the user's
 * tokens. The client keeps its old credentials, so call kluis_login() with the new password next.
 * Returns KLUIS_INVALID_ARGUMENT if the current password is wrong or the new one does not have 12
 * to 1,024 bytes, and KLUIS_EXHAUSTED after too many wrong passwords. Blocks for up to
 * timeout_ms. */
KLUIS_API enum kluis_status kluis_password_change(struct kluis_client *client,
                                                  const char *current_password,
                                                  const char *password, uint32_t timeout_ms);

/* ---------------------------------------------------------------- access control */

/* Grants a role to a principal for a scope and everything below it. Scopes nest as "/",
 * "/subscriptions/ID", ".../resourceGroups/NAME", ".../providers/Microsoft.KeyVault/vaults/NAME"
 * and ".../secrets/NAME". */
struct kluis_role_assignment {
    const char *id;
    const char *principal_id, *principal_name;
    const char *role_id, *role_name;
    const char *scope;
    uint64_t created_ms;
};
/* A group of principals. */
struct kluis_group {
    const char *id, *name;
    const char *issuer; /* the trusted issuer of an external group; "" for a local group */
};
struct kluis_whoami {
    const char *kind;         /* "service", "user", or "token" for a static token */
    const char *principal_id; /* "" for a static token, whose tenant may be "" too */
    const char *name, *tenant;
    const struct kluis_role_assignment *assignments;
    size_t assignments_n;
    const char *rights;  /* a static token's permissions, separated by commas */
    uint64_t expires_ms; /* when the access token expires; 0 = never */
    const struct kluis_group *groups;
    size_t groups_n;
};

/* Returns the caller's identity, its groups, and its role assignments or static permissions. The
 * assignments include those of the groups, up to 1,000 in all. Blocks for up to timeout_ms.
 * Free *out with kluis_whoami_free(). */
KLUIS_API enum kluis_status kluis_whoami(struct kluis_client *client, uint32_t timeout_ms,
                                         struct kluis_whoami **out);

/* Wipes and frees the result of kluis_whoami(). Accepts NULL. */
KLUIS_API void kluis_whoami_free(struct kluis_whoami *whoami);

/* One page of role assignments. `next` is the next page's token, or NULL after the last page. */
struct kluis_role_assignment_list {
    const struct kluis_role_assignment *items;
    size_t n;
    const char *next;
};

/* Frees a list of role assignments, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_role_assignment_list_free(struct kluis_role_assignment_list *list);

/* Lists one page of role assignments, filtered by principal and by scope (that scope and those
 * below it). NULL disables a filter. A principal is given as in kluis_role_assign(). Blocks for
 * up to timeout_ms. Free *out with kluis_role_assignment_list_free(). */
KLUIS_API enum kluis_status kluis_role_assignment_list(struct kluis_client *client,
                                                       const char *principal_id, const char *scope,
                                                       uint32_t page_size, const char *token,
                                                       uint32_t timeout_ms,
                                                       struct kluis_role_assignment_list **out);

/* Assigns a role to a principal at a scope. `principal` is a principal id, client id or user
 * name, or the id or name of a group. `role` is an id or a name such as "Key Vault Secrets User".
 * The result is a list with the one new assignment. Returns KLUIS_ALREADY_EXISTS if the assignment
 * exists. Blocks for up to timeout_ms.
 * Free *out with kluis_role_assignment_list_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_role_assign(struct kluis_client *client, const char *principal,
                                              const char *role, const char *scope,
                                              uint32_t timeout_ms,
                                              struct kluis_role_assignment_list **out);

/* Deletes the role assignment with this id and scope. Returns KLUIS_NOT_FOUND if there is none.
 * Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_role_unassign(struct kluis_client *client, const char *id,
                                                const char *scope, uint32_t timeout_ms);

/* Removes a credential, and ends the tokens that were obtained with it. `principal` is a principal
 * id, client id or user name. The credential may have been removed recently; any other unknown id
 * gives KLUIS_NOT_FOUND. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_credential_revoke(struct kluis_client *client,
                                                    const char *principal,
                                                    const char *credential_id, uint32_t timeout_ms);

/* A principal's permissions on the objects of a vault that does not use RBAC. Permissions have
 * Azure's names, such as "get", "list", "set" and "purge". "all" means all except "purge". */
struct kluis_access_policy {
    const char *principal_id; /* the id of a principal or of a group */
    const char *const *keys, *const *secrets, *const *certificates;
    size_t keys_n, secrets_n, certificates_n;
};
struct kluis_access_policy_list {
    const struct kluis_access_policy *items;
    size_t n;
    const char *next;
};

/* Frees a list of access policies, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_access_policy_list_free(struct kluis_access_policy_list *list);

/* Lists one page of a vault's access policies. See kluis.h for paging. Blocks for up to
 * timeout_ms. Free *out with kluis_access_policy_list_free(). */
KLUIS_API enum kluis_status kluis_access_policy_list(struct kluis_client *client, const char *vault,
                                                     uint32_t page_size, const char *token,
                                                     uint32_t timeout_ms,
                                                     struct kluis_access_policy_list **out);

/* Sets a principal's permissions in a vault. A permission list that is NULL stays unchanged, and
 * a policy without any permissions is deleted. The result is a list with the updated policy.
 * Returns KLUIS_CHANGED if concurrent updates to the vault's policies defeat every attempt.
 * Blocks for up to timeout_ms. Free *out with kluis_access_policy_list_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_access_policy_set(struct kluis_client *client, const char *vault,
                                                    const struct kluis_access_policy *policy,
                                                    uint32_t timeout_ms,
                                                    struct kluis_access_policy_list **out);

/* Deletes a principal's access policy from a vault. Returns KLUIS_NOT_FOUND if there is none.
 * Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_access_policy_delete(struct kluis_client *client,
                                                       const char *vault, const char *principal_id,
                                                       uint32_t timeout_ms);

/* The access control settings of a vault. */
struct kluis_vault_access {
    bool set_role_based, role_based; /* RBAC; creating a vault ignores set_role_based */
    uint32_t purge_approvals;        /* 0 to 10; 0 = unchanged; lowering it gives KLUIS_FIXED */
};

/* Works like kluis_vault_create(), and also sets how access is controlled. access may be NULL.
 * Blocks for up to timeout_ms. Free *out with kluis_vault_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_vault_create_with(struct kluis_client *client, const char *name,
                                                    const struct kluis_vault_options *options,
                                                    const struct kluis_vault_access *access,
                                                    uint32_t timeout_ms, struct kluis_vault **out);

/* Works like kluis_vault_update(), and also changes how access is controlled. access may be
 * NULL. Blocks for up to timeout_ms. Free *out with kluis_vault_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_vault_update_with(struct kluis_client *client, const char *name,
                                                    const struct kluis_vault_update *update,
                                                    const struct kluis_vault_access *access,
                                                    uint32_t timeout_ms, struct kluis_vault **out);

#ifdef __cplusplus
}
#endif

#endif
