/*
 * Implements `kluis exec`, which runs a program with secrets in its environment. The program
 * replaces the kluis process, so it receives signals directly, its exit status is preserved, and no
 * parent process keeps a token in memory. With --watch or --managed-identity, kluis must stay as the
 * parent; see agent/supervise.c.
 */
#include "client/cli/agent/watch.h"
#include "client/cli/bulk/bulk.h"
#include "client/cli/bulk/items.h"
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <string.h>
#include <unistd.h>

/* Refuses to replace a variable that the user has not named in --allow or --secrets KEY=NAME,
 * because the writers of the vault choose the names. Keeping it would pass a wrong secret, and with
 * --watch that also holds after the next change of an equal secret. */
static int check_inherited(struct kl_cli *cli, const struct kl_cli_items *items)
{
    int code = KL_CLI_OK;

    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];
        const char *set = cli->world->env(cli->world->ctx, item->key);

        if (set != NULL && !kl_cli_is_allowed(cli, item) &&
            (cli->args.given[KL_OPT_WATCH_SECRETS] || strlen(set) != item->value.len ||
             (item->value.len != 0 && CRYPTO_memcmp(set, item->value.ptr, item->value.len) != 0))) {
            code = kl_cli_complain(
                cli, KL_CLI_CONFLICT,
                "%s is already set, and its secret has another value or may get one; give "
                "--allow %s to replace it, or select other secrets with --secrets",
                item->key, item->key);
        }
    }
    return code;
}

/* Returns the current environment plus the secrets; it is freed when the command ends. */
static char **environment_with(struct kl_cli *cli, const struct kl_cli_items *items)
{
    json_t *added = kl_cli_must(json_object());
    size_t inherited = 0, n = 0;
    char **all;

    while (environ[inherited] != NULL) {
        inherited++;
    }
    all = kl_cli_alloc(cli, (inherited + items->n + 1) * sizeof *all);
    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];

        all[n++] =
            kl_cli_format(cli, "%s=%s", item->key,
                          kl_cli_copy_text(cli, (const char *)item->value.ptr, item->value.len));
        kl_cli_put(added, item->key, json_true());
    }
    for (size_t i = 0; i < inherited; i++) {
        if (json_object_getn(added, environ[i], strcspn(environ[i], "=")) == NULL &&
            (cli->args.given[KL_OPT_KEEP_CREDENTIALS] || !kl_cli_is_credential(environ[i]))) {
            all[n++] = environ[i];
        }
    }
    json_decref(added);
    return all;
}

/* Replaces this process with the program, and returns only on failure. The program is searched in
 * the PATH of kluis, even if a secret sets PATH. */
static int become(struct kl_cli *cli, char **environment)
{
    char **program = cli->args.program;

    kluis_close(cli->client);
    cli->client = NULL;
    (void)fflush(cli->world->err);
    (void)execvpe(program[0], program, environment);
    return kl_cli_cannot_run(cli, program[0], errno);
}

/* Returns true if the program gets secrets. With a managed identity, a default vault alone selects
 * none, because the program reads the secrets itself. */
static bool takes_secrets(const struct kl_cli_args *a)
{
    return !a->given[KL_OPT_MANAGED_IDENTITY] || a->given[KL_OPT_VAULT_NAME] ||
           a->given[KL_OPT_SECRETS] || a->given[KL_OPT_PREFIX];
}

int kl_cli_exec_environment(struct kl_cli *cli, json_t *known, char ***out)
{
    struct kl_cli_items items = {0}, variables = {0};
    int code = takes_secrets(&cli->args) ? kl_cli_items_select(cli, &items) : KL_CLI_OK;

    code = code == KL_CLI_OK ? kl_cli_items_read(cli, &items) : code;
    code = code == KL_CLI_OK ? kl_cli_variables_of(cli, &items, known, &variables) : code;
    code = code == KL_CLI_OK ? check_inherited(cli, &variables) : code;
    if (code == KL_CLI_OK) {
        *out = environment_with(cli, &variables);
    }
    kl_cli_items_done(&items);
    return code;
}

/* Returns a message if the options do not fit together, or NULL. */
static const char *misuse(const struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;

    if (takes_secrets(a) && kl_cli_vault_of(cli) == NULL) {
        return "--vault-name is required, or set a default with kluis configure --defaults "
               "vault=NAME";
    }
    if (a->given[KL_OPT_WATCH_SECRETS] && !takes_secrets(a)) {
        return "--watch has no secrets to watch; give --vault-name, --secrets or --prefix";
    }
    if (a->given[KL_OPT_SIGNAL] && !a->given[KL_OPT_WATCH_SECRETS]) {
        return "--signal requires --watch";
    }
    if (a->given[KL_OPT_SIGNAL] && kl_cli_signal_named(a->text[KL_OPT_SIGNAL]) == 0) {
        return "--signal must be " KL_CLI_SIGNALS;
    }
    return a->given[KL_OPT_MANAGED_IDENTITY] && a->given[KL_OPT_KEEP_CREDENTIALS]
               ? "give either --managed-identity or --keep-credentials, not both"
               : NULL;
}

int kl_cli_exec(struct kl_cli *cli)
{
    const char *wrong = misuse(cli);
    char **environment = NULL;
    json_t *known;
    int code =
        wrong == NULL ? kl_cli_delay_check(cli) : kl_cli_complain(cli, KL_CLI_USAGE, "%s", wrong);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (cli->args.given[KL_OPT_WATCH_SECRETS] || cli->args.given[KL_OPT_MANAGED_IDENTITY]) {
        return kl_cli_supervise(cli);
    }
    known = kl_cli_must(json_object());
    code = kl_cli_exec_environment(cli, known, &environment);
    json_decref(known);
    return code == KL_CLI_OK ? become(cli, environment) : code;
}
