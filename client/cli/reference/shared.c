/*
 * Decides where the reference describes each option, so that a description that several commands
 * share is printed once. reference.h has the rule by which a reader finds it.
 */
#include "client/cli/reference/reference.h"
#include "client/cli/util/util.h"

#include <string.h>

static const char *name_of(const struct kl_cli_use *use)
{
    return kl_cli_options[use->option].name;
}

const char *kl_reference_help(const struct kl_cli_use *use)
{
    return use->help != NULL ? use->help : kl_cli_options[use->option].help;
}

static bool same_description(const struct kl_cli_use *a, const struct kl_cli_use *b)
{
    return a->option == b->option && strcmp(kl_reference_help(a), kl_reference_help(b)) == 0;
}

/* Returns true if two groups have the same first word, as "key" and "key version" do. */
static bool same_top_group(const char *a, const char *b)
{
    const size_t n = strcspn(a, " ");

    return n == strcspn(b, " ") && strncmp(a, b, n) == 0;
}

/* Counts the commands below the top group of `group` that describe an option as `use` does. If
 * `elsewhere` is true, counts those of all other groups instead. */
static size_t count_users(const struct kl_cli_use *use, const char *group, bool elsewhere)
{
    size_t users = 0;

    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        const struct kl_cli_use *other = kl_cli_use_of(&kl_cli_commands[i], use->option);

        if (other != NULL && same_description(use, other) &&
            same_top_group(group, kl_cli_commands[i].group) != elsewhere) {
            users++;
        }
    }
    return users;
}

/* Returns the index of the option with this name, or list->n if the list has none. */
static size_t find(const struct kl_reference_list *list, const char *name)
{
    size_t at = 0;

    while (at < list->n && strcmp(name_of(list->items[at].use), name) != 0) {
        at++;
    }
    return at;
}

/* Adds a description to the list, unless another one for the same name has as many users. */
static void offer(struct kl_reference_list *list, const struct kl_cli_use *use, size_t users)
{
    const size_t at = find(list, name_of(use));

    if (at == list->n) {
        list->n++;
    } else if (list->items[at].users >= users) {
        return;
    }
    list->items[at] = (struct kl_reference_item){use, users};
}

static bool describes(const struct kl_reference_list *list, const struct kl_cli_use *use)
{
    const size_t at = find(list, name_of(use));

    return at < list->n && same_description(list->items[at].use, use);
}

static void sort_by_name(struct kl_reference_list *list)
{
    for (size_t i = 1; i < list->n; i++) {
        const struct kl_reference_item item = list->items[i];
        size_t at = i;

        for (; at > 0 && strcmp(name_of(list->items[at - 1].use), name_of(item.use)) > 0; at--) {
            list->items[at] = list->items[at - 1];
        }
        list->items[at] = item;
    }
}

void kl_reference_shared_init(struct kl_reference_shared *shared)
{
    *shared = (struct kl_reference_shared){0};
    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        const struct kl_cli_command *c = &kl_cli_commands[i];

        for (size_t j = 0; j < c->uses_n; j++) {
            const size_t elsewhere = count_users(&c->uses[j], c->group, true);

            /* A global text for --name would be misread as that of every command. */
            if (elsewhere != 0 && c->uses[j].option != KL_OPT_NAME) {
                offer(&shared->global, &c->uses[j],
                      elsewhere + count_users(&c->uses[j], c->group, false));
            }
        }
    }
    sort_by_name(&shared->global);
}

void kl_reference_shared_enter(struct kl_reference_shared *shared, const char *group)
{
    struct kl_reference_list common = {0};

    for (size_t i = 0; i < kl_cli_commands_n; i++) {
        const struct kl_cli_command *c = &kl_cli_commands[i];

        for (size_t j = 0; j < c->uses_n && same_top_group(group, c->group); j++) {
            offer(&common, &c->uses[j], count_users(&c->uses[j], group, false));
        }
    }
    shared->group.n = 0;
    for (size_t i = 0; i < common.n; i++) {
        if (common.items[i].users > 1 && !describes(&shared->global, common.items[i].use)) {
            shared->group.items[shared->group.n++] = common.items[i];
        }
    }
    sort_by_name(&shared->group);
}

enum kl_reference_place kl_reference_place_of(const struct kl_reference_shared *shared,
                                              const struct kl_cli_use *use)
{
    if (find(&shared->group, name_of(use)) < shared->group.n) {
        return describes(&shared->group, use) ? KL_REFERENCE_GROUP : KL_REFERENCE_COMMAND;
    }
    return describes(&shared->global, use) ? KL_REFERENCE_GLOBAL : KL_REFERENCE_COMMAND;
}

bool kl_reference_ignores_default_vault(const struct kl_cli_command *command)
{
    const struct kl_cli_use *use = kl_cli_use_of(command, KL_OPT_VAULT_NAME);

    return use != NULL && use->required && !kl_cli_has_default(command, KL_OPT_VAULT_NAME);
}
