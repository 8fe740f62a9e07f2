/*
 * Handles the options of commands that write a file: --mode, --owner, and file names that refer to
 * standard output.
 */
#include "client/cli/util/util.h"
#include "common/fs/files.h"
#include "common/names.h"

#include <grp.h>
#include <pwd.h>
#include <string.h>
#include <sys/stat.h>

static const struct kl_cli_access private_access = {0600, UINT32_MAX, UINT32_MAX};

struct kl_cli_access kl_cli_file_access(const struct kl_cli *cli)
{
    return cli->args.given[KL_OPT_MODE] || cli->args.given[KL_OPT_OWNER] ? cli->file_access
                                                                         : private_access;
}

static int read_mode(struct kl_cli *cli, const char *prefix, const char *text, uint32_t *out)
{
    const size_t n = strspn(text, "01234567");
    unsigned mode = 0;

    for (size_t i = 0; i < n && mode <= 0777; i++) {
        mode = mode * 8 + (unsigned)(text[i] - '0');
    }
    if (n == 0 || text[n] != '\0' || mode > 0777) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "%smode must be an octal number from 0 to 0777, such as 0640",
                               prefix);
    }
    *out = mode;
    return KL_CLI_OK;
}

/* Resolves a user or group to its id. As in chown, the text is tried as a name first, then as a
 * number. An empty name leaves *id unchanged. */
static int read_id(struct kl_cli *cli, const char *prefix, const char *name, bool is_group,
                   uint32_t *id)
{
    const struct passwd *user = is_group ? NULL : getpwnam(name);
    const struct group *group = is_group ? getgrnam(name) : NULL;
    uint64_t number = *id;

    if (user != NULL || group != NULL) {
        number = user != NULL ? user->pw_uid : group->gr_gid;
    } else if (name[0] != '\0' && kl_number_parse(name, 0, UINT32_MAX - 1, &number) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%sowner: this machine has no %s named %s",
                               prefix, is_group ? "group" : "user", name);
    }
    *id = (uint32_t)number;
    return KL_CLI_OK;
}

static int read_owner(struct kl_cli *cli, const char *prefix, const char *text,
                      struct kl_cli_access *out)
{
    const size_t n = strcspn(text, ":");
    const char *group = text + n + (text[n] == ':');
    int code;

    if (text[0] == '\0' || (text[n] == ':' && group[0] == '\0')) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%sowner must be USER, USER:GROUP or :GROUP",
                               prefix);
    }
    code = read_id(cli, prefix, kl_cli_copy_text(cli, text, n), false, &out->user);
    return code == KL_CLI_OK ? read_id(cli, prefix, group, true, &out->group) : code;
}

int kl_cli_access_read(struct kl_cli *cli, const char *prefix, const char *mode, const char *owner,
                       struct kl_cli_access *out)
{
    int code;

    *out = private_access;
    code = mode == NULL ? KL_CLI_OK : read_mode(cli, prefix, mode, &out->mode);
    return code == KL_CLI_OK && owner != NULL ? read_owner(cli, prefix, owner, out) : code;
}

static bool is_standard_output(const struct kl_cli *cli, const char *path)
{
    char end[PATH_MAX];
    struct stat named, out;

    return kl_link_follow(path, end) == KL_LINK_OPEN_FILE && stat(end, &named) == 0 &&
           fstat(kl_cli_out_fd(cli->world), &out) == 0 && named.st_dev == out.st_dev &&
           named.st_ino == out.st_ino;
}

int kl_cli_output_options(struct kl_cli *cli)
{
    struct kl_cli_args *a = &cli->args;
    const enum kl_cli_opt option =
        kl_cli_use_of(cli->command, KL_OPT_OUT_FILE) != NULL ? KL_OPT_OUT_FILE : KL_OPT_FILE;

    cli->file_access = private_access;
    if (kl_cli_use_of(cli->command, KL_OPT_MODE) == NULL) {
        return KL_CLI_OK;
    }
    if (a->given[option] && is_standard_output(cli, a->text[option])) {
        a->text[option] = "-";
    }
    if ((a->given[KL_OPT_MODE] || a->given[KL_OPT_OWNER]) && !a->given[KL_OPT_DIRECTORY] &&
        (!a->given[option] || strcmp(a->text[option], "-") == 0)) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--mode and --owner need a file, not standard output: give %s FILE",
                               option == KL_OPT_OUT_FILE ? "--out-file" : "--file");
    }
    return kl_cli_access_read(cli, "--", a->text[KL_OPT_MODE], a->text[KL_OPT_OWNER],
                              &cli->file_access);
}
