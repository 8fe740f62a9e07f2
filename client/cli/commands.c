/*
 * Builds the tables of groups and commands from the rows of groups.def and commands.def. The tables
 * drive parsing, help, completion, error reports and the generated reference.
 */
#include "client/cli/commands.h"
#include "client/cli/hints.h"
#include "client/cli/objects/object.h"

/* clang-format off */

/* The options of a command. Optional members of struct kl_cli_use may follow an option's id. */
#define REQUIRED(...) {.required = true, .option = __VA_ARGS__}
#define OPTIONAL(...) {.required = false, .option = __VA_ARGS__}
#define NO_OPTIONS    NULL
#define TAKES(...)                                                                                 \
    (const struct kl_cli_use[]){__VA_ARGS__},                                                      \
    .uses_n = sizeof((const struct kl_cli_use[]){__VA_ARGS__}) / sizeof(struct kl_cli_use)

/* The result of a command. A list of vaults or objects has the fields of both live and deleted
 * entries, so that one query works for both. */
#define PRINTS(names)         {.type = KL_RESULT_FIELDS, .fields = names}
#define PRINTS_LIST(names)    {.type = KL_RESULT_FIELDS, .fields = names, .list = true}
#define PRINTS_VAULT          {.type = KL_RESULT_VAULT}
#define PRINTS_DELETED_VAULT  {.type = KL_RESULT_VAULT, .deleted = true}
#define PRINTS_VAULT_LIST     {.type = KL_RESULT_VAULT, .deleted = true, .list = true}
#define PRINTS_OBJECT         {.type = KL_RESULT_OBJECT}
#define PRINTS_WHOLE_OBJECT   {.type = KL_RESULT_OBJECT, .whole = true}
#define PRINTS_DELETED_OBJECT {.type = KL_RESULT_OBJECT, .deleted = true}
#define PRINTS_OBJECT_LIST()  {.type = KL_RESULT_OBJECT, .deleted = true, .list = true}
#define PRINTS_ANY_FIELDS     {.type = KL_RESULT_UNCHECKED}
#define PRINTS_NOTHING        {.type = KL_RESULT_UNCHECKED}

#define IF_OUTCOME_UNKNOWN(advice) advice
#define NO_ADVICE                  NULL

/* The hints of a command or a group. hints.h explains the placeholders in their text. */
#define HINTS(...)              .hints = (const struct kl_cli_hint[]){__VA_ARGS__, {KLUIS_OK, NULL}}
#define ON_STATUS(status, text) {status, text}

#define KL_GROUP(name_, summary_, ...)                                                             \
    {.name = name_, .summary = summary_, .examples = __VA_ARGS__},
#define KL_COMMAND(group_, name_, run_, summary_, details_, examples_, uses_, result_, ...)        \
    {.group = group_, .name = name_, .run = run_, .summary = summary_, .details = details_,        \
     .examples = examples_, .uses = uses_, .result = result_, .outcome_advice = __VA_ARGS__},

/* clang-format on */

const struct kl_cli_group kl_cli_groups[] = {
#include "client/cli/groups.def"
};
const size_t kl_cli_groups_n = sizeof kl_cli_groups / sizeof kl_cli_groups[0];

const struct kl_cli_command kl_cli_commands[] = {
#include "client/cli/commands.def"
};
const size_t kl_cli_commands_n = sizeof kl_cli_commands / sizeof kl_cli_commands[0];
