/* Declares the input and the JSON output of the commands for secrets, keys and certificates. */
#ifndef KL_CLI_OBJECTS_H
#define KL_CLI_OBJECTS_H

#include "client/cli/cli.h"

/* ---- ids.c ---- */
/* Splits --id into the values of --vault-name, --name and --version. Returns an exit code. */
int kl_cli_id_take(struct kl_cli *cli);

/* ---- encodings.c: the --encoding option, which is stored in the tag file-encoding ---- */
#define KL_CLI_ENCODING_TAG "file-encoding"
/* Returns the value of the secret's tag `key`, or NULL if it has no such tag. */
const char *kl_cli_tag_of(const struct kluis_secret *secret, const char *key);
/* Reads a secret's value from --value, or from --file converted by --encoding. With neither option
 * it prompts on the terminal. The value is freed when the command ends. */
int kl_cli_value_read(struct kl_cli *cli, struct kl_bytes *value);
/* Works like kl_cli_value_file(), but prints no error. Returns the name of the encoding that the
 * value does not fit, or NULL on success. */
const char *kl_cli_value_convert(struct kl_cli *cli, const struct kluis_secret *secret,
                                 struct kl_bytes *file);
/* Converts a secret's value to file contents, using --encoding or else the stored encoding tag.
 * *file points into the secret, or into memory that is freed when the command ends. */
int kl_cli_value_file(struct kl_cli *cli, const struct kluis_secret *secret, struct kl_bytes *file);

/* ---- objects/object_json.c ---- */
json_t *kl_cli_vault_json(const struct kluis_vault *vault);
/* Returns az's networkAcls for the firewall, or that of an open vault for NULL. */
json_t *kl_cli_network_acls(const struct kluis_firewall *firewall);
/* Sets networkAcls and publicNetworkAccess in a vault's properties, unless the firewall is NULL. */
void kl_cli_put_firewall(json_t *properties, const struct kluis_firewall *firewall);
/* Returns a secret as JSON. Its value, if present, is shown in `encoding`; NULL means plain text,
 * or base64 if the value is not UTF-8. */
json_t *kl_cli_secret_json(struct kl_cli *cli, const struct kluis_secret *secret,
                           const char *encoding);
/* Returns the id kluis://VAULT/COLLECTION/NAME/VERSION. A NULL `version` is left out. */
json_t *kl_cli_id(const char *vault, const char *collection, const char *name, const char *version);
/* Adds recoveryId, which is kluis://VAULT/deletedCOLLECTION/NAME, if the object is deleted. */
void kl_cli_put_recovery_id(json_t *object, const char *vault, const char *collection,
                            const char *name);
/* Adds a null member for each name in the space-separated list `names`. */
void kl_cli_put_nulls(json_t *object, const char *names);
/* The attributes that secrets, keys and certificates share, named as in kluis.h. */
struct kl_cli_lifecycle {
    bool enabled;
    uint64_t not_before_s, expires_s, created_ms, updated_ms, deleted_ms, scheduled_purge_ms;
    uint32_t recoverable_days;
    const char *recovery_level;
    const struct kluis_tag *tags;
    size_t tags_n;
};
#define KL_CLI_LIFECYCLE(object)                                                                   \
    {                                                                                              \
        (object)->enabled, (object)->not_before_s, (object)->expires_s, (object)->created_ms,      \
            (object)->updated_ms, (object)->deleted_ms, (object)->scheduled_purge_ms,              \
            (object)->recoverable_days, (object)->recovery_level, (object)->tags, (object)->tags_n \
    }
/* Adds the attributes and tags to an object's JSON, and the deletion dates if it is deleted. */
void kl_cli_put_lifecycle(json_t *object, const struct kl_cli_lifecycle *life);

/* ---- purge_approvals.c ---- */
/* Reports a failed purge like kl_cli_failed(). If the purge only waits for approvals, it prints how
 * many are missing and the deadline, and returns KL_CLI_WAITS. `kind` is "vault", "secret", "key"
 * or "certificate". */
int kl_cli_purge_failed(struct kl_cli *cli, enum kluis_status status, const char *vault,
                        const char *kind, const char *name);

/* ---- objects/policy_json.c ---- */
/* Parses the JSON object that an option gives inline, as @FILE or as FILE. A file may be UTF-8 or
 * UTF-16. The caller releases *out. */
int kl_cli_document(struct kl_cli *cli, enum kl_cli_opt option, json_t **out);
/* Returns the label of that JSON object in messages: the option's name, and the file if any. */
const char *kl_cli_document_name(struct kl_cli *cli, enum kl_cli_opt option);
/* Read a certificate or rotation policy from the JSON of an option. Members may be named as in az
 * or as in Azure's REST API. The policy is freed when the command ends. *call receives the
 * options that must be sent with a certificate policy. extras->preserve_order is the default. */
int kl_cli_certificate_policy(struct kl_cli *cli, enum kl_cli_opt option,
                              struct kluis_certificate_policy **out,
                              struct kluis_policy_extras *extras, struct kluis_call_options *call);
/* Works like kl_cli_certificate_policy(), but members that the JSON omits come from `stored`, which
 * the library has returned and the result borrows from. */
int kl_cli_certificate_policy_change(struct kl_cli *cli, enum kl_cli_opt option,
                                     const struct kluis_certificate_policy *stored,
                                     struct kluis_certificate_policy **out,
                                     struct kluis_policy_extras *extras,
                                     struct kluis_call_options *call);
int kl_cli_rotation_policy(struct kl_cli *cli, enum kl_cli_opt option,
                           struct kluis_rotation_policy **out);
/* Return a policy as JSON, with the member names that az uses. `extras` may be NULL. */
json_t *kl_cli_certificate_policy_json(const struct kluis_certificate_policy *policy,
                                       const struct kluis_policy_extras *extras);
json_t *kl_cli_rotation_policy_json(const struct kluis_rotation_policy *policy);

#endif
