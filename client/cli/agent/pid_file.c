/* Signals the process that a pid file names, after checking that the file can mean that process. */
#include "client/cli/agent/agent.h"
#include "client/cli/agent/family.h"
#include "client/cli/util/util.h"
#include "common/names.h"

#include <errno.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    PID_FILE_MAX = 256,
    CLOCK_ERROR_S = 3, /* allows for coarse file times and small corrections of the clock */
};

bool kl_agent_is_trusted(uid_t user)
{
    return user == 0 || user == geteuid();
}

/* Returns the process id at the start of a file, or 0 unless a whole one is there. */
static pid_t pid_of(struct kl_cli *cli, struct kl_bytes content)
{
    const char *text = (const char *)content.ptr;
    const size_t from = strspn(text, " \t");
    const size_t to = from + strcspn(text + from, " \t\r\n");
    /* A NUL inside the first word, as in UTF-16, would cut the number short. */
    const bool whole = text[to] != '\0' || (to + 1 >= content.len && content.len < PID_FILE_MAX);
    uint64_t pid = 0;

    return whole && kl_number_parse(kl_cli_copy_text(cli, text + from, to - from), 1, INT32_MAX,
                                    &pid) == KL_OK
               ? (pid_t)pid
               : 0;
}

/* Returns true if the process exists and is not known to run as `user`. */
static bool runs_as_another(struct kl_cli *cli, pid_t pid, uid_t user)
{
    struct stat st;

    return stat(kl_cli_format(cli, "/proc/%d", (int)pid), &st) == 0 ? st.st_uid != user
                                                                    : kill(pid, 0) == 0;
}

/* Returns true if the process started after the file was written, so the file cannot mean it. */
static bool is_newer(const struct kl_cli_process *process, const struct stat *file)
{
    struct timespec now, uptime;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    (void)clock_gettime(CLOCK_BOOTTIME, &uptime);
    return now.tv_sec - uptime.tv_sec + (time_t)(process->start_ms / 1000) - CLOCK_ERROR_S >
           file->st_mtime;
}

/* Reports a failure with the errno `error`. A program that is not running needs no reload. */
static int not_sent(struct kl_cli *cli, const struct kl_agent_reload *reload, int error)
{
    return error == ENOENT || error == ESRCH
               ? kl_cli_complain(cli, KL_CLI_OK, "sent no signal: the program of %s is not running",
                                 reload->pid_file)
               : kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot send SIG%s to the program of %s: %s",
                                 kl_cli_signal_name(reload->signal), reload->pid_file,
                                 strerror(error));
}

int kl_agent_signal(struct kl_cli *cli, const struct kl_agent_reload *reload)
{
    const char *name = kl_cli_signal_name(reload->signal);
    struct kl_agent_found file;
    struct kl_cli_process process;
    bool shown;
    pid_t pid;

    if (!kl_agent_read(cli, reload->pid_file, PID_FILE_MAX, &file)) {
        return not_sent(cli, reload, errno);
    }
    pid = S_ISREG(file.st.st_mode) ? pid_of(cli, file.content) : 0;
    if (pid == 0) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                               "cannot send SIG%s: %s does not begin with a process id", name,
                               reload->pid_file);
    }
    shown = kl_cli_process_read(pid, &process);
    if (pid == getpid() || (shown && process.ended)) {
        return not_sent(cli, reload, ESRCH);
    }
    if (shown && is_newer(&process, &file.st)) {
        /* A step of the clock looks the same, so the running agent reports this until it is solved.
         * --once must succeed, because it usually runs just before the program starts. */
        return kl_cli_complain(
            cli, cli->args.given[KL_OPT_ONCE] ? KL_CLI_OK : KL_CLI_LOCAL_IO,
            "sent no signal: process %d started after %s was written, so it "
            "is another program; remove that file, or touch it if the id is right",
            (int)pid, reload->pid_file);
    }
    if (!kl_agent_is_trusted(file.st.st_uid) && runs_as_another(cli, pid, file.st.st_uid)) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                               "cannot send SIG%s: process %d does not run as the owner of %s; "
                               "correct that file or its owner",
                               name, (int)pid, reload->pid_file);
    }
    return kill(pid, reload->signal) == 0
               ? kl_cli_complain(cli, KL_CLI_OK, "sent SIG%s to process %d", name, (int)pid)
               : not_sent(cli, reload, errno);
}
