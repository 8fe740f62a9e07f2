/*
 * Declares what the long-running commands (kluis agent, template --watch and exec --watch) share:
 * waiting for changes and signals, and starting programs.
 *
 * A function that returns an exit code has already printed the error.
 */
#ifndef KL_CLI_AGENT_WATCH_H
#define KL_CLI_AGENT_WATCH_H

#include "client/cli/cli.h"

#include <stdatomic.h>
#include <sys/signalfd.h>
#include <sys/types.h>

enum {
    KL_CLI_REFRESH_MS = 5 * 60000, /* the default interval for reading without an event */
    KL_CLI_DELAY_MAX_MS = 3600000, /* the limit of a random delay of reloads */
};
#define KL_CLI_DELAYS "a duration from 1ms to 1h, such as 30s"

/* The schedule of work that is repeated after a change, after a failure and at an interval. A
 * zeroed task is due. */
struct kl_cli_task {
    atomic_bool changed; /* An event has arrived since the last attempt began. */
    uint64_t due_ms;     /* the time of the next attempt, by kl_cli_now_ms() */
    unsigned failures;   /* consecutive failed attempts */
};

/* ---- watch.c ---- */
struct kl_cli_watch;

/* Returns the time of a monotonic clock in milliseconds. */
uint64_t kl_cli_now_ms(void);
/* Returns a random time from 0 to `max_ms`. */
uint64_t kl_cli_random_ms(uint64_t max_ms);
/* Reports a usage error if --reload-delay is too long or lacks --watch. Returns an exit code. */
int kl_cli_delay_check(struct kl_cli *cli);
/* Returns true if the task is due. The caller then attempts it and calls kl_cli_task_end(). */
bool kl_cli_task_begin(struct kl_cli_task *task);
/* Schedules the next attempt: within `refresh_ms` after a success, or with a back-off. */
void kl_cli_task_end(struct kl_cli_task *task, bool succeeded, uint64_t refresh_ms);
/* Returns the interval until the next refresh. It is at most 30 s after an emergency read, because
 * the event feed may already be past the changes that such a read has missed. */
uint64_t kl_cli_refresh_ms(uint64_t usual_ms, bool emergency);

/* Disables core dumps, and blocks the signals that kl_cli_watch_wait() reports. They stay blocked
 * until the process ends. Returns an exit code. */
int kl_cli_watch_new(struct kl_cli *cli, struct kl_cli_watch **out);
/* Stops following the feeds and frees the watch. Accepts NULL. */
void kl_cli_watch_free(struct kl_cli_watch *watch);
/* Makes the task due whenever the named secret changes. If `is_prefix`, this applies to all secrets
 * whose names begin with `name`. The task must outlive the watch. Call it before
 * kl_cli_watch_start(). Returns an exit code. */
int kl_cli_watch_add(struct kl_cli_watch *watch, const char *vault, const char *name,
                     bool is_prefix, struct kl_cli_task *task);
/* Stops the feeds and undoes all calls of kl_cli_watch_add(). Later changes are missed until the
 * next kl_cli_watch_start(). */
void kl_cli_watch_clear(struct kl_cli_watch *watch);
/* Starts following the event feeds, unless that has been done. No change after the call is missed.
 * Returns an exit code; an unreachable cluster is not a failure. */
int kl_cli_watch_start(struct kl_cli_watch *watch);
/* Blocks until a signal arrives, a task becomes due through an event, or kl_cli_now_ms() reaches
 * `until_ms`. Returns the signal, whose ssi_signo is 0 in the other cases. */
struct signalfd_siginfo kl_cli_watch_wait(struct kl_cli_watch *watch, uint64_t until_ms);
/* Returns the signal mask from before kl_cli_watch_new(), for the programs that kluis starts. */
const sigset_t *kl_cli_watch_mask(const struct kl_cli_watch *watch);

/* ---- process.c ---- */
struct kl_cli_program {
    char *const *words; /* the program and its arguments, NULL-terminated */
    char *const *environment;
    /* NULL for the program of kluis exec, which shares the terminal and ends with kluis. Otherwise
     * the working directory of a reload command, which gets no input and its own process group. */
    const char *folder;
};
/* Starts a program, which is searched in the PATH of kluis. Returns an exit code. */
int kl_cli_spawn(struct kl_cli *cli, const struct kl_cli_watch *watch,
                 const struct kl_cli_program *program, pid_t *out);
/* Reports that a program could not be started because of the errno `error`. Returns 126 or 127. */
int kl_cli_cannot_run(struct kl_cli *cli, const char *program, int error);
/* Returns true if an environment entry is a kluis credential. Those are withheld by default,
 * because they give access to more than the secrets that a program receives. */
bool kl_cli_is_credential(const char *entry);
/* Returns the number of a signal such as "HUP" or "SIGHUP", or 0 if it is not in KL_CLI_SIGNALS. */
int kl_cli_signal_named(const char *name);
/* Returns the name, without "SIG", of a result of kl_cli_signal_named(). */
const char *kl_cli_signal_name(int number);
#define KL_CLI_SIGNALS "HUP, INT, QUIT, TERM, USR1, USR2 or WINCH"

/* ---- exec.c ---- */
/* Reads the selected secrets, and sets *out to the environment for the program of kluis exec. It is
 * freed when the command ends. See kl_cli_variables_of() for `known`. Returns an exit code. */
int kl_cli_exec_environment(struct kl_cli *cli, json_t *known, char ***out);

/* ---- supervise.c ---- */
/* Runs the program of kluis exec as a child, for --watch and --managed-identity. Returns the
 * program's exit status. */
int kl_cli_supervise(struct kl_cli *cli);

#endif
