/*
 * Declares the readers for the files that other tools export, which secret_file.c chooses from.
 *
 * A reader adds items with key, value and place set. It returns an exit code and has then printed
 * the error, which never contains a value. `path` names the file in messages.
 */
#ifndef KL_CLI_BULK_FORMATS_H
#define KL_CLI_BULK_FORMATS_H

#include "client/cli/bulk/items.h"
#include "common/json_reader.h"

#define KL_CLI_SOPS_MESSAGE "%s is encrypted by sops; decrypt it with sops and import the result"

enum { KL_CLI_NESTING_MAX = 64 }; /* The deepest nesting of a YAML file. */

/* ---- secret_file.c ---- */
/* Adds an item whose value is a JSON string, whole number or boolean, and refuses other values. */
int kl_cli_member_add(struct kl_cli *cli, const char *place, const char *key, const json_t *value,
                      struct kl_cli_items *items);
/* Refuses a member below `root` that is not empty and that the reader has not read. */
int kl_cli_refuse_unread(struct kl_cli *cli, const char *place, struct kl_json_reader *reader,
                         const json_t *root);

/* ---- records.c: secrets with their metadata, as az and kluis print them ---- */
/* Returns true if `all` is such a secret, or a list that begins with one. */
bool kl_cli_is_records(const json_t *all);
/* Also sets the options of each item. */
int kl_cli_records_read(struct kl_cli *cli, const char *path, json_t *all,
                        struct kl_cli_items *items);
/* Returns the items, which must have been read from a vault, as a new list of such secrets. */
json_t *kl_cli_records_json(struct kl_cli *cli, const struct kl_cli_items *items);

/* ---- foreign.c: Vault, Kubernetes and .NET ---- */
bool kl_cli_is_vault_kv(const json_t *all);
int kl_cli_vault_kv_read(struct kl_cli *cli, const char *path, json_t *all,
                         struct kl_cli_items *items);
/* Returns true if `all` is a Kubernetes object of any kind. */
bool kl_cli_is_kubernetes(const json_t *all);
/* Reads one Kubernetes object, or a JSON array of them. */
int kl_cli_kubernetes_read(struct kl_cli *cli, const char *path, json_t *all,
                           struct kl_cli_items *items);
/* Returns .NET's dialect of JSON as plain JSON with the same lines. Comments and trailing commas
 * become spaces, and numbers get quotes, so that they keep their spelling. */
const char *kl_cli_dotnet_plain(struct kl_cli *cli, const char *text);
int kl_cli_dotnet_read(struct kl_cli *cli, const char *path, json_t *all,
                       struct kl_cli_items *items);

/* ---- yaml.c ---- */
/* Sets *out to a new array with the documents of a YAML file. Every scalar but null becomes a
 * string. */
int kl_cli_yaml_load(struct kl_cli *cli, const char *path, const char *text, json_t **out);
/* Reads a flat file of NAME: value. A value is its text, whatever type YAML would give it. */
int kl_cli_yaml_read(struct kl_cli *cli, const char *path, const char *text,
                     struct kl_cli_items *items);

/* ---- dotenv.c ---- */
/* Returns an error message if the text at an unquoted value looks like base64 that was wrapped at 64
 * or 76 columns, or else NULL. The padded second line would be parsed as NAME=, which truncates the
 * value and exposes its end as a name. */
const char *kl_cli_wrapped_doubt(const char *value);

/* ---- properties.c ---- */
int kl_cli_properties_read(struct kl_cli *cli, const char *path, const char *text,
                           struct kl_cli_items *items);

#endif
