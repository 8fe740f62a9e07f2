/*
 * Implements the commands that secrets, keys and certificates share: list, delete, recover, purge,
 * backup and restore. Each kind has a descriptor that names its functions in kluis.h and its output
 * format. The commands that only one kind has are in secret.c, key.c and certificate.c.
 */
#ifndef KL_CLI_OBJECTS_OBJECT_H
#define KL_CLI_OBJECTS_OBJECT_H

#include "client/cli/output/output.h"

/* The shared operations that return a single object. */
enum kl_cli_object_call {
    KL_CLI_DELETE,
    KL_CLI_GET_DELETED,
    KL_CLI_RECOVER,
    KL_CLI_RESTORE,
};
enum kl_cli_object_list {
    KL_CLI_LIST,
    KL_CLI_LIST_VERSIONS,
    KL_CLI_LIST_NEWEST,
    KL_CLI_LIST_DELETED,
};

/* The lines that the table of a single secret, key or certificate has for its attributes. */
/* clang-format off */
#define KL_CLI_LIFECYCLE_COLUMNS                                                                   \
    {"Enabled", "attributes.enabled"}, {"NotBefore", "attributes.notBefore"},                      \
    {"Expires", "attributes.expires"}, {"Created", "attributes.created"},                          \
    {"Updated", "attributes.updated"}, {"Deleted", "deletedDate"},                                 \
    {"ScheduledPurge", "scheduledPurgeDate"}, {"RecoveryLevel", "attributes.recoveryLevel"}
/* clang-format on */

struct kl_cli_columns {
    const struct kl_cli_column *items;
    size_t n;
};

/*
 * Describes one kind of object. Its functions act on the vault and name given by kl_cli_vault_of()
 * and kl_cli_name_of(), and block until the cluster answers. They set their output only on
 * KLUIS_OK, and the caller owns it. The JSON of an object has at least version, deletedDate,
 * scheduledPurgeDate and attributes.recoveryLevel.
 */
struct kl_cli_object_kind {
    const char *name;       /* the name of the kind in requests, such as "secret" */
    const char *collection; /* the path segment in ids, such as "secrets" */
    /* The table columns for a single object, for `list`, and for `list-versions`. */
    struct kl_cli_columns one, rows, version_rows;
    /* Returns a dummy object that has every possible JSON field. `whole` adds the fields that only
     * `show` prints; `deleted` adds the deletion and purge dates. */
    json_t *(*sample)(struct kl_cli *cli, bool whole, bool deleted);
    /* Performs one operation and returns the object as JSON. Only KL_CLI_RESTORE uses `blob`. */
    enum kluis_status (*run)(struct kl_cli *cli, enum kl_cli_object_call call, struct kl_bytes blob,
                             json_t **out);
    /* Fetches one page of at most `n` objects and adds them to `found`. *token is the page token:
     * pass NULL for the first page. It is replaced by the next token, which is valid until the
     * command ends, or by NULL after the last page. */
    enum kluis_status (*list_page)(struct kl_cli *cli, enum kl_cli_object_list which, uint32_t n,
                                   const char **token, struct kl_cli_found *found);
    enum kluis_status (*purge)(struct kluis_client *client, const char *vault, const char *name,
                               uint32_t timeout_ms);
    enum kluis_status (*backup)(struct kluis_client *client, const char *vault, const char *name,
                                uint32_t timeout_ms, struct kluis_blob **out);
};
extern const struct kl_cli_object_kind kl_cli_secrets;      /* defined in secret.c */
extern const struct kl_cli_object_kind kl_cli_keys;         /* defined in key.c */
extern const struct kl_cli_object_kind kl_cli_certificates; /* defined in certificate.c */

/* Return the values of --vault-name and --name, or the matching parts of --id. */
const char *kl_cli_vault_of(const struct kl_cli *cli);
const char *kl_cli_name_of(const struct kl_cli *cli);

/* Prints like kl_cli_print(). A table gets a "Managed" column if it shows a secret or key that
 * belongs to a certificate. */
int kl_cli_object_print(struct kl_cli *cli, json_t *result, const struct kl_cli_columns *columns);

/* Returns the call options of a restore, for --with-access. */
struct kluis_call_options kl_cli_restore_options(const struct kl_cli *cli);

#endif
