/* Starts the program of `kluis exec` and the reload commands of the agent as child processes. */
#include "client/cli/agent/watch.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

static const struct {
    const char *name;
    int number;
} signals[] = {{"HUP", SIGHUP},   {"INT", SIGINT},   {"QUIT", SIGQUIT},  {"TERM", SIGTERM},
               {"USR1", SIGUSR1}, {"USR2", SIGUSR2}, {"WINCH", SIGWINCH}};

int kl_cli_signal_named(const char *name)
{
    (void)kl_cli_skip(&name, "SIG");
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++) {
        if (strcmp(name, signals[i].name) == 0) {
            return signals[i].number;
        }
    }
    return 0;
}

const char *kl_cli_signal_name(int number)
{
    for (size_t i = 0; i < sizeof signals / sizeof signals[0]; i++) {
        if (signals[i].number == number) {
            return signals[i].name;
        }
    }
    return "";
}

bool kl_cli_is_credential(const char *entry)
{
    return kl_cli_skip(&entry, "KLUIS_TOKEN") || kl_cli_skip(&entry, "KLUIS_CLIENT_");
}

int kl_cli_cannot_run(struct kl_cli *cli, const char *program, int error)
{
    return kl_cli_complain(
        cli, error == ENOENT ? KL_CLI_NO_PROGRAM : KL_CLI_CANNOT_RUN, "cannot run %s: %s", program,
        error == E2BIG ? "the secrets exceed the size limit of the environment (getconf "
                         "ARG_MAX); select fewer with --secrets or --prefix"
                       : strerror(error));
}

/* Replaces the forked child with the program, and returns only on failure. The parent has other
 * threads, so this function must not allocate memory or take locks. */
static void become(const struct kl_cli_program *program, const sigset_t *mask, pid_t parent)
{
    if (program->folder != NULL) {
        const int nothing = open("/dev/null", O_RDONLY | O_CLOEXEC);

        if (nothing < 0 || dup2(nothing, STDIN_FILENO) < 0 || setpgid(0, 0) != 0 ||
            chdir(program->folder) != 0) {
            return;
        }
    } else if (prctl(PR_SET_PDEATHSIG, SIGTERM, 0, 0, 0) != 0 || getppid() != parent) {
        return;
    }
    (void)sigprocmask(SIG_SETMASK, mask, NULL);
    (void)execvpe(program->words[0], program->words, program->environment);
}

int kl_cli_spawn(struct kl_cli *cli, const struct kl_cli_watch *watch,
                 const struct kl_cli_program *program, pid_t *out)
{
    const pid_t parent = getpid();
    int report[2]; /* carries the child's errno; a successful exec closes it */
    int error = 0;
    size_t n = 0;
    pid_t pid;

    (void)fflush(cli->world->err);
    if (pipe2(report, O_CLOEXEC) != 0) {
        return kl_cli_cannot_run(cli, program->words[0], errno);
    }
    pid = fork();
    if (pid == 0) {
        become(program, kl_cli_watch_mask(watch), parent);
        error = errno;
        (void)kl_os_write_all(report[1], kl_bytes_of(&error, sizeof error));
        _exit(KL_CLI_CANNOT_RUN);
    }
    error = pid < 0 ? errno : 0;
    (void)close(report[1]);
    if (pid > 0 && kl_os_read_all(report[0], &error, sizeof error, &n) && n != 0) {
        (void)waitpid(pid, NULL, 0);
    }
    (void)close(report[0]);
    if (pid < 0 || n != 0) {
        return kl_cli_cannot_run(cli, program->words[0], error);
    }
    *out = pid;
    return KL_CLI_OK;
}
