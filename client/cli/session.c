/*
 * Writes and removes the session file, which holds the access token from `kluis login` for later
 * commands. The library reads the file in client/lib/settings.c.
 */
#include "client/cli/util/util.h"
#include "common/buf.h"
#include "common/os/datetime.h"

#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { SESSION_MAX = 32768 };

static char *join(struct kl_cli *cli, const char *a, const char *b)
{
    const size_t n = strlen(a) + strlen(b) + 1;
    char *out = kl_cli_alloc(cli, n);

    (void)snprintf(out, n, "%s%s", a, b);
    return out;
}

/* Returns the path of the session file, or NULL if neither XDG_CONFIG_HOME nor HOME is set. If
 * `make` is true, creates the parent directories. */
static const char *path_of(struct kl_cli *cli, bool make)
{
    const char *config = kl_cli_env(cli, "XDG_CONFIG_HOME");
    const char *home = kl_cli_env(cli, "HOME");
    const char *folder;

    if (config == NULL || config[0] != '/') {
        config = home == NULL ? NULL : join(cli, home, "/.config");
    }
    if (config == NULL) {
        return NULL;
    }
    folder = join(cli, config, "/kluis");
    if (make) { /* A failure of mkdir() is reported later, when the session file is written. */
        (void)mkdir(config, 0700);
        (void)mkdir(folder, 0700);
    }
    return join(cli, folder, "/session");
}

static void put(struct kl_buf *text, const char *before, const char *value)
{
    if (kl_buf_printf(text, "%s%s", before, value) != KL_OK) {
        (void)kl_cli_must(NULL);
    }
}

int kl_cli_session_write(struct kl_cli *cli, const struct kluis_login *login)
{
    const char *path = path_of(cli, true);
    struct kl_buf text = KL_BUF(SESSION_MAX);
    char expires[24];
    int code;

    if (path == NULL) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                               "cannot locate the session file: HOME is not set");
    }
    (void)kl_datetime_format(login->expires_ms / 1000, expires);
    put(&text, "name = ", login->name);
    put(&text, "\nexpires = ", expires);
    put(&text, "\ntoken = ", login->token);
    for (size_t i = 0; i < cli->settings.endpoints_n; i++) {
        put(&text, i == 0 ? "\nendpoint = " : ",", cli->settings.endpoints[i]);
    }
    put(&text, "\n", "");
    code = kl_cli_write(cli, path, text.ptr, text.len, true);
    kl_buf_wipe(&text);
    return code;
}

int kl_cli_session_remove(struct kl_cli *cli, bool *found)
{
    const char *path = path_of(cli, false);

    *found = path != NULL && unlink(path) == 0;
    return *found || path == NULL || errno == ENOENT || errno == ENOTDIR
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot remove %s: %s", path,
                                 strerror(errno));
}
