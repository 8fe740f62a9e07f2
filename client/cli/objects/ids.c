/*
 * Parses --id, which takes an id as kluis prints it in place of --vault-name, --name and --version.
 *
 *   kluis://VAULT/secrets/NAME/VERSION   an object (or keys, certificates); VERSION is optional
 *   kluis://VAULT                        a vault
 *   /subscriptions/.../vaults/VAULT      a vault, by its resource id
 */
#include "client/cli/objects/object.h"
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"

#include <string.h>

/* Returns the text up to the next slash, or NULL if that is empty, and moves *p past the slash. */
static const char *part(struct kl_cli *cli, const char **p)
{
    size_t n = strcspn(*p, "/");
    const char *text = n == 0 ? NULL : kl_cli_copy_text(cli, *p, n);

    *p += n + ((*p)[n] == '/');
    return text;
}

/* Skips the collection segment of this kind of object, such as "secrets/". */
static bool take_collection(const struct kl_cli *cli, const char **p)
{
    return kl_cli_skip(p, cli->kind->collection) && kl_cli_skip(p, "/");
}

/* Parses an object id into the arguments. Returns false if it is not an id of this kind of
 * object. */
static bool take_object(struct kl_cli *cli, const char *p)
{
    struct kl_cli_args *a = &cli->args;

    if (!kl_cli_skip(&p, "kluis://")) {
        return false;
    }
    a->text[KL_OPT_VAULT_NAME] = part(cli, &p);
    if (!take_collection(cli, &p)) {
        return false;
    }
    a->text[KL_OPT_NAME] = part(cli, &p);
    a->text[KL_OPT_VERSION] = part(cli, &p);
    return a->text[KL_OPT_VAULT_NAME] != NULL && a->text[KL_OPT_NAME] != NULL && *p == '\0';
}

/* Extracts the vault name from a vault id or an object id. Returns false if the id is neither. */
static bool take_vault(struct kl_cli *cli, const char *p)
{
    struct kl_cli_args *a = &cli->args;
    static const char type[] = "/providers/Microsoft.KeyVault/vaults/";
    const char *name = strcasestr(p, type);

    if (kl_cli_skip(&p, "/subscriptions/") && name != NULL) {
        p = name + strlen(type);
    } else if (!kl_cli_skip(&p, "kluis://")) {
        return false;
    }
    a->text[KL_OPT_VAULT_NAME] = part(cli, &p);
    return a->text[KL_OPT_VAULT_NAME] != NULL && (*p == '\0' || take_collection(cli, &p));
}

static int refuse(struct kl_cli *cli, bool object)
{
    const char *id = cli->args.text[KL_OPT_ID];
    const char *kind = cli->kind->collection;

    return object ? kl_cli_complain(cli, KL_CLI_USAGE,
                                    "--id must be kluis://VAULT/%s/NAME or "
                                    "kluis://VAULT/%s/NAME/VERSION, as kluis prints it, not \"%s\"",
                                    kind, kind, id)
                  : kl_cli_complain(cli, KL_CLI_USAGE,
                                    "--id must be kluis://VAULT or the id of a vault, as kluis "
                                    "prints it, not \"%s\"",
                                    id);
}

int kl_cli_id_take(struct kl_cli *cli)
{
    struct kl_cli_args *a = &cli->args;
    const char *id = a->text[KL_OPT_ID];
    bool object = kl_cli_use_of(cli->command, KL_OPT_NAME) != NULL;

    if (!a->given[KL_OPT_ID]) {
        return KL_CLI_OK;
    }
    if (a->given[KL_OPT_VAULT_NAME] || a->given[KL_OPT_NAME] || a->given[KL_OPT_VERSION]) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--id cannot be combined with --vault-name, --name or --version, "
                               "because it replaces them");
    }
    return (object ? take_object(cli, id) : take_vault(cli, id)) ? KL_CLI_OK : refuse(cli, object);
}
