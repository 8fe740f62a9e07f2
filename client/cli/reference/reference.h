/*
 * Declares the writers that turn the command table into reference documentation.
 *
 * A command's entry names all of its options. The description of an option is in the first of these
 * places that has its name: the entry, the start of the top group ("key" for "key version"), and
 * the shared options at the start of the page.
 */
#ifndef KL_CLI_REFERENCE_REFERENCE_H
#define KL_CLI_REFERENCE_REFERENCE_H

#include "client/cli/cli.h"

#define KL_REFERENCE_UPDATE "cmake --build BUILD-DIRECTORY --target update-reference"

/* Sentences that both pages have. */
#define KL_REFERENCE_RULES                                                                         \
    "Besides the options of every command, a command takes only those that its entry names. If "   \
    "the entry does not describe an option, look at the start of the command's top group, such "   \
    "as key for key version delete, and then in the list below.\n"                                 \
    "In a command that takes --id, that option can replace a required --vault-name, --name and "   \
    "--version. A default vault can replace a required --vault-name, unless the entry says "       \
    "otherwise."
#define KL_REFERENCE_GROUP_OPTIONS    "Several of these commands share the following options:"
#define KL_REFERENCE_NO_DEFAULT_VAULT "The default vault does not apply."

enum kl_reference_place { KL_REFERENCE_COMMAND, KL_REFERENCE_GROUP, KL_REFERENCE_GLOBAL };

struct kl_reference_item {
    const struct kl_cli_use *use;
    size_t users; /* The number of commands that have this description. */
};

/* Descriptions of options, at most one for each name. */
struct kl_reference_list {
    struct kl_reference_item items[KL_OPT_N];
    size_t n;
};

/* The descriptions that are printed once, sorted by name. */
struct kl_reference_shared {
    struct kl_reference_list global; /* Commands of several top groups have these. */
    struct kl_reference_list group;  /* Several commands of the current top group have these. */
};

/* Finds the global descriptions. */
void kl_reference_shared_init(struct kl_reference_shared *shared);

/* Makes the top group of `group` the current one. "" stands for the commands without a group. */
void kl_reference_shared_enter(struct kl_reference_shared *shared, const char *group);

/* Returns where an option of a command in the current top group is described. */
enum kl_reference_place kl_reference_place_of(const struct kl_reference_shared *shared,
                                              const struct kl_cli_use *use);

/* Returns the description that --help prints for an option of a command. */
const char *kl_reference_help(const struct kl_cli_use *use);

/* Returns true if the command requires --vault-name even when there is a default vault. */
bool kl_reference_ignores_default_vault(const struct kl_cli_command *command);

/* Writes the whole of client/docs/command-reference.md. */
void kl_reference_markdown(FILE *out);

/* Writes the command and option sections of kluis(1) in the mdoc language. */
void kl_reference_mdoc(FILE *out);

#endif
