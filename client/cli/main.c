/* The entry point of kluis, the command line client of the vault service. See kluis(1). */
#include "client/cli/util/util.h"

#include <locale.h>
#include <signal.h>
#include <stdlib.h>

static const char *environment(void *ctx, const char *name)
{
    (void)ctx;
    return getenv(name);
}

/* Handles SIGXFSZ so that an oversized write fails and its temporary file is removed. SIG_IGN is
 * not used, because the program started by `kluis exec` would inherit it. */
static void file_too_large(int number)
{
    (void)number;
}

int main(int argc, char **argv)
{
    struct kl_cli_world world = {
        .in = stdin, .out = stdout, .err = stderr, .env = environment, .ctx = NULL};

    /* Each category is a file to load, and no command depends on the others. */
    (void)setlocale(LC_CTYPE, "");
    (void)setlocale(LC_MESSAGES, "");
    (void)setlocale(LC_NUMERIC, "");
    /* Exits silently when a reader such as `head` closes the pipe. */
    (void)signal(SIGPIPE, SIG_DFL);
    (void)signal(SIGXFSZ, file_too_large);
    kl_cli_wipe_json();
    return kl_cli_run(&world, argc, argv);
}
