/*
 * Holds the token for the source of a migration. A run can outlast its token, so it gets a new one
 * from the source's login, or from the token's file if another program has replaced that.
 */
#include "client/cli/migrate/migrate.h"

#include <string.h>

bool kl_migrate_is_token(const char *text)
{
    size_t n = 0;

    while (text[n] > ' ' && text[n] <= '~') {
        n++;
    }
    return n != 0 && n <= KL_MIGRATE_TOKEN_MAX && text[n] == '\0';
}

int kl_migrate_credential(struct kl_cli *cli, const char *given_as, const char *path,
                          const char **out)
{
    const char *text = "";
    const int code = kl_migrate_read_text(cli, path, KL_MIGRATE_TOKEN_MAX, "credential", &text);
    size_t n;

    if (code != KL_CLI_OK) {
        return code;
    }
    text += strspn(text, " \t\n");
    n = strlen(text);
    while (n != 0 && strchr(" \t\n", text[n - 1]) != NULL) {
        n--;
    }
    *out = kl_cli_copy_text(cli, text, n);
    return kl_migrate_is_token(*out) && text[0] != '{' && text[0] != '"'
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "%s %s: the file must hold only the credential, on one line and "
                                 "without quotes or blanks; with az, use --output tsv",
                                 given_as, path);
}

void kl_migrate_set_token(struct kl_migrate *run, const char *token)
{
    kl_buf_clear(&run->token);
    kl_cli_add(&run->token, run->source.token_header, strlen(run->source.token_header));
    kl_cli_add(&run->token, token, strlen(token) + 1);
    run->logins++;
}

static int read_token(struct kl_migrate *run, struct kl_cli *cli, const char *given_as,
                      const char *path)
{
    const char *token = "";
    const int code = kl_migrate_credential(cli, given_as, path, &token);

    if (code == KL_CLI_OK) {
        kl_migrate_set_token(run, token);
    }
    return code;
}

int kl_migrate_token_file(struct kl_migrate *run, const char *given_as, const char *path)
{
    /* A pipe can be read only once. */
    if (strcmp(path, "-") != 0 && stat(path, &run->token_stat) == 0 &&
        S_ISREG(run->token_stat.st_mode)) {
        run->token_path = path;
    }
    return read_token(run, run->cli, given_as, path);
}

/* Reads the token's file if it has changed since it was last read. */
static bool read_again(struct kl_migrate_worker *w)
{
    struct kl_migrate *run = w->run;
    const struct stat *last = &run->token_stat;
    struct stat now;
    int code;

    if (run->token_path == NULL || stat(run->token_path, &now) != 0 || now.st_size == 0 ||
        (now.st_ino == last->st_ino && now.st_size == last->st_size &&
         now.st_mtim.tv_sec == last->st_mtim.tv_sec &&
         now.st_mtim.tv_nsec == last->st_mtim.tv_nsec)) {
        return false;
    }
    run->token_stat = now;
    code = read_token(run, &w->cli, "the changed token file", run->token_path);
    w->cli.errors = NULL;
    return code == KL_CLI_OK;
}

bool kl_migrate_replace_token(struct kl_migrate_worker *w, unsigned login)
{
    struct kl_migrate *run = w->run;
    bool replaced;

    (void)pthread_mutex_lock(&run->login_lock);
    replaced =
        run->logins != login || (run->source.log_in != NULL ? run->source.log_in : read_again)(w);
    (void)pthread_mutex_unlock(&run->login_lock);
    return replaced;
}

const char *const *kl_migrate_headers(struct kl_migrate_worker *w, unsigned *login)
{
    struct kl_migrate *run = w->run;
    const char **headers = kl_cli_alloc(&w->cli, (run->headers_n + 2) * sizeof *headers);

    memcpy(headers, run->headers, run->headers_n * sizeof *headers);
    (void)pthread_mutex_lock(&run->login_lock);
    if (run->logins != 0) {
        headers[run->headers_n] =
            kl_cli_copy_text(&w->cli, (const char *)run->token.ptr, run->token.len);
    }
    *login = run->logins;
    (void)pthread_mutex_unlock(&run->login_lock);
    return headers;
}
