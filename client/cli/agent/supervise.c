/*
 * Runs the program of `kluis exec --watch` and `kluis exec --managed-identity`. kluis stays as the
 * parent: it forwards signals, restarts or signals the program when its secrets change, and ends
 * with the program's exit status.
 *
 * A restart sends SIGTERM to the program. When that has ended, or after STOP_MS, its other
 * processes get SIGTERM. Those that remain after STOP_MS in all, and at least LAST_MS after their
 * SIGTERM, get SIGKILL.
 *
 * HUP, INT, QUIT, TERM, USR1, USR2, ALRM and WINCH are forwarded to the program alone. If it ends
 * after INT, QUIT or TERM, kluis stops its other processes. If kluis is killed, the program gets
 * SIGTERM. Both share the terminal and the process group, so job control works as usual.
 */
#include "client/cli/agent/family.h"
#include "client/cli/agent/watch.h"
#include "client/cli/bulk/items.h"
#include "client/cli/identity/identity.h"
#include "client/cli/objects/objects.h"
#include "client/cli/util/util.h"

#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    STOP_MS = 30000,   /* how long the program may take to end before a restart */
    LAST_MS = 5000,    /* how long its other processes have at least, after their own SIGTERM */
    KILL_MS = 5000,    /* how long those processes may take to end after SIGKILL */
    POLL_MS = 200,     /* the interval of the search for them */
    SETTLE_MS = 250,   /* the pause that lets a burst of writes cause one restart */
    ENDING_MS = 90000, /* how long a request to end the program postpones restarts */
    SIGNALLED = 128,   /* As in a shell, the exit status is this plus the fatal signal. */
};

struct supervisor {
    struct kl_cli *cli;
    struct kl_cli_watch *watch;
    struct kl_cli_identity *identity;
    struct kl_cli_task task;
    int signal;           /* the value of --signal, or 0 to restart */
    struct kl_cli memory; /* owns `environment` after the first change */
    char **environment;
    json_t *variables; /* the variables that each secret had at its first read */
    struct kl_cli_family family;
    /* `environment` has no change that was made after this time of kl_cli_now_ms(). */
    uint64_t read_ms;
    bool emergency;     /* The last read was an emergency read. */
    pid_t child;        /* 0 if the program is not running */
    int status;         /* the exit status of the program that ended last */
    uint64_t ending_ms; /* The program may be shutting down at the user's request until then. */
    uint64_t delay_ms;  /* the end of the random delay of a change; 0 if no change is waiting */
};

static int read_environment(struct supervisor *s, struct kl_cli *scratch, char ***out)
{
    uint64_t age_ms = 0;
    int code;

    kluis_emergency_forget(scratch->client);
    code = kl_cli_exec_environment(scratch, s->variables, out);
    s->emergency = kluis_emergency_seen(scratch->client, &age_ms);
    if (code == KL_CLI_OK && s->emergency && s->child != 0 &&
        s->read_ms + age_ms >= kl_cli_now_ms()) {
        code = KL_CLI_UNAVAILABLE; /* The program may already have newer secrets. */
    }
    s->read_ms = code == KL_CLI_OK ? kl_cli_now_ms() : s->read_ms;
    if (code == KL_CLI_OK && s->identity != NULL) {
        *out = kl_cli_identity_environment(scratch, s->identity, *out);
    }
    return code;
}

static int start(struct supervisor *s)
{
    const struct kl_cli_program program = {s->cli->args.program, s->environment, NULL};

    return kl_cli_spawn(s->cli, s->watch, &program, &s->child);
}

/* Handles at most one signal, and waits for it until `until_ms` or the next event. */
static void attend(struct supervisor *s, uint64_t until_ms)
{
    const struct signalfd_siginfo info = kl_cli_watch_wait(s->watch, until_ms);
    const int number = (int)info.ssi_signo;
    /* A terminal signals the whole process group, except that a hangup goes to the session's
     * leader. The program must not get such a signal twice. */
    const bool delivered =
        info.ssi_code == SI_KERNEL && (number != SIGHUP || getsid(0) != getpid());
    int status = 0;
    pid_t pid;

    if (number == SIGINT || number == SIGQUIT || number == SIGTERM) {
        s->ending_ms = kl_cli_now_ms() + ENDING_MS;
        if (s->cli->args.given[KL_OPT_WATCH_SECRETS]) {
            (void)kl_cli_family_signal(&s->family, s->child, 0); /* This is for stop(). */
        }
    }
    if (number != 0 && number != SIGCHLD && !delivered && s->child != 0) {
        (void)kill(s->child, number);
    }
    /* As process 1 of a container, kluis also inherits orphans. */
    while (number == SIGCHLD && (pid = waitpid(-1, &status, WNOHANG)) > 0) {
        if (pid == s->child) {
            s->child = 0;
            s->status = WIFEXITED(status) ? WEXITSTATUS(status) : SIGNALLED + WTERMSIG(status);
        }
    }
}

static void attend_for(struct supervisor *s, uint64_t ms)
{
    const uint64_t until_ms = kl_cli_now_ms() + ms;

    while (s->child != 0 && kl_cli_now_ms() < until_ms) {
        attend(s, until_ms);
    }
}

/* Starts the program for the first time, unless the user has asked kluis to end meanwhile. A
 * Ctrl-C from before the start would never reach the program. */
static int start_unless_ended(struct supervisor *s)
{
    static const int ending[] = {SIGINT, SIGQUIT, SIGTERM};
    sigset_t pending;

    (void)sigpending(&pending);
    for (size_t i = 0; i < sizeof ending / sizeof ending[0]; i++) {
        if (sigismember(&pending, ending[i]) == 1) {
            s->cli->printed = true;
            return SIGNALLED + ending[i];
        }
    }
    return start(s);
}

/* Waits until the program and its other processes have ended, and keeps sending the latter the
 * signal `number` unless that is 0. Returns false if one of them still runs at `until_ms`. */
static bool await_family(struct supervisor *s, int number, uint64_t until_ms)
{
    while (kl_cli_family_signal(&s->family, s->child, number) != 0 || s->child != 0) {
        if (kl_cli_now_ms() >= until_ms) {
            return false;
        }
        attend(s, kl_cli_now_ms() + POLL_MS);
    }
    return true;
}

/* Ends the program and all processes that it has started. The program gets the signal first,
 * because a server usually stops its workers in an order of its own. */
static void stop(struct supervisor *s)
{
    const char *program = s->cli->args.program[0];
    uint64_t until_ms = kl_cli_now_ms() + STOP_MS;

    if (s->child != 0) {
        (void)kl_cli_family_signal(&s->family, s->child, 0); /* Descent is still visible now. */
        (void)kill(s->child, SIGTERM);
        attend_for(s, STOP_MS);
    }
    until_ms = until_ms < kl_cli_now_ms() + LAST_MS ? kl_cli_now_ms() + LAST_MS : until_ms;
    (void)kl_cli_family_signal(&s->family, s->child, SIGTERM);
    if (await_family(s, 0, until_ms)) {
        return;
    }
    kl_cli_warn(s->cli, "kluis exec: %s did not end within %d s of SIGTERM; killing it\n", program,
                STOP_MS / 1000);
    if (s->child != 0) {
        (void)kill(s->child, SIGKILL);
    }
    if (!await_family(s, SIGKILL, kl_cli_now_ms() + KILL_MS)) {
        kl_cli_warn(
            s->cli,
            "kluis exec: a process of %s still runs after SIGKILL; it may belong to another "
            "user, so stop it yourself\n",
            program);
    }
    while (s->child != 0) {
        attend(s, UINT64_MAX);
    }
}

static void restart(struct supervisor *s)
{
    kl_cli_warn(s->cli, "kluis exec: a secret has changed; restarting %s\n",
                s->cli->args.program[0]);
    stop(s);
    if (kl_cli_now_ms() >= s->ending_ms) {
        s->status = start(s);
    }
}

static bool is_same(char *const *a, char *const *b)
{
    while (*a != NULL && *b != NULL && strcmp(*a, *b) == 0) {
        a++;
        b++;
    }
    return *a == NULL && *b == NULL;
}

/* Starts the random delay of a change, after which the secrets are read again. Returns false if
 * there is no delay or it has passed. */
static bool starts_delay(struct supervisor *s)
{
    const uint64_t max_ms = s->cli->args.number[KL_OPT_RELOAD_DELAY];
    const uint64_t ms = kl_cli_random_ms(max_ms);

    if (max_ms == 0 || s->delay_ms != 0) {
        return false;
    }
    kl_cli_warn(s->cli, "kluis exec: a secret has changed; waiting %.1f s\n", (double)ms / 1000);
    s->delay_ms = s->task.due_ms = kl_cli_now_ms() + ms;
    return true;
}

/* Reads the secrets again, and acts on a difference. After a failure the program keeps running. */
static void refresh(struct supervisor *s)
{
    struct kl_cli scratch = kl_cli_scratch(s->cli);
    char **environment = NULL;
    bool changed = s->delay_ms != 0; /* A delayed change takes effect even if this read fails. */
    int code;

    scratch.args.given[KL_OPT_QUIET] = true; /* The first read has printed the warnings. */
    code = read_environment(s, &scratch, &environment);
    kl_cli_task_end(&s->task, code == KL_CLI_OK,
                    kl_cli_refresh_ms(KL_CLI_REFRESH_MS, s->emergency));
    if (code != KL_CLI_OK || is_same(environment, s->environment)) {
        kl_cli_free_all(&scratch);
    } else {
        kl_cli_free_all(&s->memory);
        s->memory = scratch;
        s->environment = environment;
        changed = true;
    }
    if (!changed || starts_delay(s)) {
        return;
    }
    s->delay_ms = 0;
    if (s->signal == 0) {
        restart(s);
    } else {
        kl_cli_warn(s->cli, "kluis exec: a secret has changed; sending SIG%s to %s\n",
                    kl_cli_signal_name(s->signal), s->cli->args.program[0]);
        (void)kill(s->child, s->signal);
    }
}

static int run(struct supervisor *s)
{
    const bool watching = s->cli->args.given[KL_OPT_WATCH_SECRETS];

    kl_cli_task_end(&s->task, true, kl_cli_refresh_ms(KL_CLI_REFRESH_MS, s->emergency));
    while (s->child != 0) {
        if (!watching) {
            attend(s, UINT64_MAX);
        } else if (kl_cli_now_ms() < s->ending_ms) {
            attend(s, s->ending_ms);
        } else if (kl_cli_now_ms() < s->delay_ms) {
            attend(s, s->delay_ms);
        } else if (!kl_cli_task_begin(&s->task)) {
            attend(s, s->task.due_ms);
        } else {
            attend_for(s, SETTLE_MS);
            s->task.due_ms = 0; /* The task stays due if the user has interrupted the pause. */
            if (s->child != 0 && kl_cli_now_ms() >= s->ending_ms && kl_cli_task_begin(&s->task)) {
                refresh(s);
            }
        }
    }
    if (watching && kl_cli_now_ms() < s->ending_ms) {
        stop(s); /* A wrapper may have ended without passing the user's request on. */
    }
    s->cli->printed = true; /* The program's exit status is not an error of kluis. */
    return s->status;
}

static int watch_secrets(struct supervisor *s)
{
    struct kl_cli *cli = s->cli;
    struct kl_cli_items items = {0};
    int code =
        cli->args.given[KL_OPT_SECRETS]
            ? kl_cli_items_select(cli, &items)
            : kl_cli_watch_add(s->watch, kl_cli_vault_of(cli), kl_cli_prefix(cli), true, &s->task);

    for (size_t i = 0; i < items.n && code == KL_CLI_OK; i++) {
        code = kl_cli_watch_add(s->watch, items.at[i].vault, items.at[i].name, false, &s->task);
    }
    kl_cli_items_done(&items);
    return code == KL_CLI_OK ? kl_cli_watch_start(s->watch) : code;
}

int kl_cli_supervise(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    struct supervisor s = {
        .cli = cli, .memory = kl_cli_scratch(cli), .variables = kl_cli_must(json_object())};
    int code = kl_cli_watch_new(cli, &s.watch);

    s.signal = a->given[KL_OPT_SIGNAL] ? kl_cli_signal_named(a->text[KL_OPT_SIGNAL]) : 0;
    if (code == KL_CLI_OK && a->given[KL_OPT_MANAGED_IDENTITY]) {
        code = kl_cli_identity_start(cli, 0, NULL, &s.identity);
        code = code == KL_CLI_OK ? kl_cli_identity_check(cli, s.identity) : code;
    }
    if (code == KL_CLI_OK && a->given[KL_OPT_WATCH_SECRETS]) {
        kl_cli_family_init(&s.family);
        code = watch_secrets(&s);
    }
    if (code == KL_CLI_OK) {
        code = read_environment(&s, cli, &s.environment);
    }
    code = code == KL_CLI_OK ? start_unless_ended(&s) : code;
    code = code == KL_CLI_OK ? run(&s) : code;
    kl_cli_watch_free(s.watch);
    kl_cli_identity_stop(s.identity);
    kl_cli_family_done(&s.family);
    json_decref(s.variables);
    kl_cli_free_all(&s.memory);
    return code;
}
