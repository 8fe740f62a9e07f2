/* Declares the helpers of the commands that read or write many secrets at once. */
#ifndef KL_CLI_BULK_H
#define KL_CLI_BULK_H

#include "client/cli/cli.h"

/* ---- template.c ---- */
struct kl_cli_item;
struct kl_cli_items;
/* Reads and checks the template at *path, and adds an item for each secret that it references.
 * Replaces the path "-" with a name for messages. Returns an exit code. */
int kl_cli_template_read(struct kl_cli *cli, const char **path, const char **text,
                         struct kl_cli_items *items);
/* Sets an item's vault, name and version from NAME, VAULT/NAME or VAULT/NAME/VERSION. Returns an
 * error message, or NULL on success. */
const char *kl_cli_reference_read(struct kl_cli *cli, const char *text, struct kl_cli_item *item);
/* Returns the index of a secret in order of first appearance, which the JSON object `seen` records.
 * A secret that appears twice can thus be read once, so that both places get the same value. */
size_t kl_cli_secret_index(struct kl_cli *cli, json_t *seen, const struct kl_cli_item *item);

/* ---- spellings.c ---- */
/* Sets *out to one item with a key for each variable of the secrets that were read. It borrows from
 * `items`, and needs no kl_cli_items_done(). The JSON object `known` starts empty, and records the
 * variables for later calls. Returns an exit code. */
int kl_cli_variables_of(struct kl_cli *cli, const struct kl_cli_items *items, json_t *known,
                        struct kl_cli_items *out);

/* ---- member.c ---- */
/* Replaces a JSON object with one of its members: the text of a string, or else the member as
 * compact JSON with its numbers as they are written. Returns an error message, or NULL on success. */
const char *kl_cli_member_take(struct kl_cli *cli, const char *name, struct kl_bytes *value);

#endif
