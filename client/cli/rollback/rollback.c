/* Implements `kluis vault rollback` and `kluis secret rollback`. See rollback.h. */
#include "client/cli/rollback/rollback.h"

#include "client/cli/bulk/items.h"
#include "client/cli/commands.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/names.h"

#include <strings.h>
#include <termios.h>
#include <unistd.h>

/* Shows the plan and asks whether to apply it. Returns an exit code. */
static int confirm(struct kl_rollback *r)
{
    const struct kl_cli_world *world = r->cli->world;
    const int in = fileno(world->in);
    char answer[16] = "";

    kl_rollback_show(r, world->err, false);
    if (in < 0 || isatty(in) != 1) {
        return kl_cli_complain(r->cli, KL_CLI_USAGE,
                               "nothing was changed, because there is no terminal to confirm the "
                               "plan; add --yes to apply it");
    }
    (void)tcflush(in, TCIFLUSH); /* Input from before the plan is no answer to it. */
    (void)fputs("Continue? [y/N] ", world->err);
    (void)fflush(world->err);
    if (fgets(answer, sizeof answer, world->in) == NULL) {
        answer[0] = '\0';
    }
    (void)fputc('\n', world->err);
    return strcasecmp(answer, "y\n") == 0 || strcasecmp(answer, "yes\n") == 0
               ? KL_CLI_OK
               : kl_cli_complain(r->cli, KL_CLI_USAGE, "cancelled; nothing was changed");
}

/* Applies the plan and reports the results. A signal takes effect after the report. */
static int apply(struct kl_rollback *r)
{
    static const int signals[] = {KL_ROLLBACK_SIGNALS};
    sigset_t before;
    int code;

    (void)sigemptyset(&r->signals);
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++) {
        struct sigaction action;

        /* A signal that is ignored, as under nohup, must not stop the work. */
        if (sigaction(signals[i], NULL, &action) == 0 && action.sa_handler != SIG_IGN) {
            (void)sigaddset(&r->signals, signals[i]);
        }
    }
    (void)pthread_sigmask(SIG_BLOCK, &r->signals, &before);
    r->applying = true;
    /* All recoveries precede the first write, so that one time undoes all writes. */
    kl_rollback_each(r, "recovering", kl_rollback_recover);
    kl_rollback_each(r, "writing", kl_rollback_revert);
    code = kl_rollback_report(r);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    return code;
}

/* Reports an error if `secret rollback` has asked for a version that does not exist. */
static int check_version(const struct kl_rollback *r, const struct kl_rollback_object *o)
{
    if (o->reason == KL_ROLLBACK_CREATED) {
        return kl_cli_complain(r->cli, KL_CLI_NOT_FOUND, "the secret %s has no previous version",
                               o->name);
    }
    return o->reason == KL_ROLLBACK_VERSION_DELETED && r->cli->args.text[KL_OPT_VERSION] != NULL
               ? kl_cli_complain(r->cli, KL_CLI_NOT_FOUND,
                                 "the secret %s has no version %s; see kluis secret list-versions "
                                 "and kluis secret version list-deleted",
                                 o->name, o->target.id)
               : KL_CLI_OK;
}

static int plan(struct kl_rollback *r)
{
    const int code = r->secret != NULL ? kl_rollback_read_secret(r) : kl_rollback_read_vault(r);
    uint64_t age_ms = 0;

    if (code != KL_CLI_OK) {
        return code;
    }
    if (r->secret == NULL) {
        kl_rollback_decide(r);
    }
    kl_rollback_each(r, "planning", kl_rollback_prepare);
    if (r->stopped) {
        return kl_cli_complain(r->cli, kl_cli_failed(r->cli, r->status), "nothing was changed");
    }
    if (kluis_emergency_seen(r->cli->client, &age_ms)) {
        return kl_cli_complain(r->cli, KL_CLI_UNAVAILABLE,
                               "UNAVAILABLE: nothing was changed, because only a node without a "
                               "leader has answered; run the command again when there is a leader");
    }
    if (r->secret != NULL) {
        return check_version(r, &r->objects[0]);
    }
    kl_rollback_check_time(r);
    return KL_CLI_OK;
}

static int roll_back(struct kl_cli *cli, const char *vault, const char *secret)
{
    struct kl_rollback r = {.cli = cli,
                            .vault = vault,
                            .secret = secret,
                            .complete = true,
                            .warnings = kl_cli_must(json_array())};
    int code = plan(&r);
    bool work = false;

    code = code == KL_CLI_OK ? kl_rollback_check_versions(&r) : code;
    for (size_t i = 0; i < r.n && !cli->args.given[KL_OPT_DRY_RUN]; i++) {
        const struct kl_rollback_object *o = &r.objects[i];

        work |=
            (o->recover || o->revert) && o->status == KLUIS_OK && o->reason != KL_ROLLBACK_CHANGED;
    }
    if (code == KL_CLI_OK && work && !cli->args.given[KL_OPT_YES]) {
        code = confirm(&r);
    } else if (code == KL_CLI_OK && work) {
        kl_rollback_announce(&r);
    }
    if (code == KL_CLI_OK) {
        code = work ? apply(&r) : kl_rollback_report(&r);
    }
    json_decref(r.warnings);
    kl_free(r.objects);
    return code;
}

int kl_cli_vault_rollback(struct kl_cli *cli)
{
    const int code = kl_cli_prefix_check(cli);

    return code == KL_CLI_OK ? roll_back(cli, kl_cli_name_of(cli), NULL) : code;
}

int kl_cli_secret_rollback(struct kl_cli *cli)
{
    const char *version = cli->args.text[KL_OPT_VERSION];
    uint8_t id[KL_ID_LEN];

    if (version != NULL && kl_hex_decode(version, id, sizeof id) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "--version must be %d hex digits",
                               KL_ID_HEX_LEN);
    }
    return roll_back(cli, kl_cli_vault_of(cli), kl_cli_name_of(cli));
}
