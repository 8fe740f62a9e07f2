/* Delays terminating signals while a backup or restore runs, and reports stalls; see job.h. */
#include "client/cli/backup/job.h"
#include "client/cli/objects/object.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <unistd.h>

enum {
    CLEANUP_MS = 10000,
    /* Signals within this time count as one. timeout(1) signals the command and then its group. */
    REPEAT_US = 1000000,
};

/* ---- signals ---- */

/* Lets the signal take its default action, so that the parent sees how the process ended. */
static void end_by(int number)
{
    sigset_t one;

    (void)sigemptyset(&one);
    (void)sigaddset(&one, number);
    (void)pthread_sigmask(SIG_UNBLOCK, &one, NULL);
    (void)raise(number);
}

/* Returns the next signal, 0 when the job has ended, or -1 after timeout_ms. */
static int await(const struct kl_cli_job *job, int timeout_ms)
{
    struct pollfd both[] = {{.fd = job->signal_fd, .events = POLLIN},
                            {.fd = job->end_fd, .events = POLLIN}};
    struct signalfd_siginfo info;
    int n;

    do {
        n = poll(both, 2, timeout_ms);
    } while (n < 0 && errno == EINTR);
    if (n > 0 && both[0].revents != 0 && read(job->signal_fd, &info, sizeof info) == sizeof info) {
        return (int)info.ssi_signo;
    }
    return n == 0 ? -1 : 0;
}

static void *watch(void *arg)
{
    struct kl_cli_job *job = arg;
    const int first = await(job, -1);
    const uint64_t until_us = kl_os_monotonic_us() + REPEAT_US;
    int next;

    atomic_store(&job->signal, first);
    do {
        next = await(job, CLEANUP_MS); /* This returns 0 at once if the job has ended. */
    } while (next > 0 && kl_os_monotonic_us() < until_us);
    if (first != 0 && next != 0) {
        end_by(first);
    }
    return NULL;
}

/* Collects those of SIGINT, SIGTERM and SIGHUP that would end the process. Signals that are ignored
 * or blocked, as under nohup, are left out. */
static void find_fatal_signals(const sigset_t *blocked, sigset_t *out)
{
    static const int numbers[] = {SIGINT, SIGTERM, SIGHUP};

    (void)sigemptyset(out);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        struct sigaction action;

        if (sigismember(blocked, numbers[i]) == 0 && sigaction(numbers[i], NULL, &action) == 0 &&
            action.sa_handler == SIG_DFL) {
            (void)sigaddset(out, numbers[i]);
        }
    }
}

static void stop_delaying(const struct kl_cli_job *job)
{
    if (job->signal_fd >= 0) {
        (void)close(job->signal_fd);
    }
    if (job->end_fd >= 0) {
        (void)close(job->end_fd);
    }
    (void)pthread_sigmask(SIG_SETMASK, &job->before, NULL);
}

void kl_cli_job_begin(struct kl_cli_job *job, struct kl_cli *cli)
{
    sigset_t fatal;

    *job = (struct kl_cli_job){.cli = cli};
    (void)pthread_sigmask(SIG_BLOCK, NULL, &job->before);
    find_fatal_signals(&job->before, &fatal);
    (void)pthread_sigmask(SIG_BLOCK, &fatal, NULL);
    job->signal_fd = signalfd(-1, &fatal, SFD_CLOEXEC);
    job->end_fd = eventfd(0, EFD_CLOEXEC);
    job->watched = job->signal_fd >= 0 && job->end_fd >= 0 &&
                   pthread_create(&job->watcher, NULL, watch, job) == 0;
    if (!job->watched) {
        stop_delaying(job);
    }
}

bool kl_cli_job_cancelled(struct kl_cli_job *job)
{
    return atomic_load(&job->signal) != 0;
}

void kl_cli_job_end(struct kl_cli_job *job)
{
    if (!job->watched) {
        return;
    }
    (void)eventfd_write(job->end_fd, 1);
    (void)pthread_join(job->watcher, NULL);
    (void)fflush(job->cli->world->err);
    stop_delaying(job);
    if (kl_cli_job_cancelled(job)) {
        end_by(atomic_load(&job->signal));
    }
}

/* ---- stalls ---- */

bool kl_cli_job_continues(struct kl_cli_job *job)
{
    const char *why = kluis_last_error();

    if (kl_cli_job_cancelled(job)) {
        return false;
    }
    if (why[0] != '\0' && strncmp(why, job->stall, sizeof job->stall - 1) != 0) {
        kl_cli_clear_line(job->cli->world);
        kl_cli_warn(job->cli, "kluis: no progress: %s; trying again for up to 10 minutes\n", why);
        (void)fflush(job->cli->world->err);
    }
    (void)snprintf(job->stall, sizeof job->stall, "%s", why);
    return true;
}

/* ---- backups and restores of a vault ---- */

struct transfer {
    struct kl_cli_job job;
    const struct kluis_backup_options *caller;
    /* a copy of the caller's options, with wrapper callbacks */
    struct kluis_backup_options options;
};

static bool on_progress(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    struct transfer *t = arg;

    return kl_cli_job_continues(&t->job) &&
           (t->caller->progress == NULL ||
            t->caller->progress(t->caller->arg, objects, versions, bytes));
}

static void on_made(void *arg, const char *vault)
{
    const struct transfer *t = arg;

    if (t->caller->made != NULL) {
        t->caller->made(t->caller->arg, vault);
    }
}

static void transfer_begin(struct transfer *t, struct kl_cli *cli,
                           const struct kluis_backup_options *options)
{
    t->caller = options;
    t->options = *options;
    t->options.progress = on_progress;
    t->options.made = on_made;
    t->options.arg = t;
    kl_cli_job_begin(&t->job, cli);
}

static void report_cancel(const struct kl_cli *cli, enum kluis_status st, const char *done,
                          const char *left)
{
    kl_cli_clear_line(cli->world);
    if (st == KLUIS_OK) {
        kl_cli_warn(cli, "kluis: cancelled: %s\n", done);
    } else {
        kl_cli_warn(cli, "kluis: cancelled, but %s (%s: %s)\n", left, kluis_status_name(st),
                    kluis_last_error());
    }
}

enum kluis_status kl_cli_job_backup(struct kl_cli *cli, const char *vault, const char *path,
                                    const struct kluis_backup_options *options,
                                    struct kluis_backup **out)
{
    struct transfer t;
    enum kluis_status st;

    transfer_begin(&t, cli, options);
    st = kluis_vault_backup(cli->client, vault, path, &t.options, out);
    /* A resumed backup lacks the changes since its first attempt, so a current one replaces it. */
    if (st == KLUIS_OK && (*out)->resumed) {
        kluis_backup_free(*out);
        *out = NULL;
        t.options.replace = true;
        st = kluis_vault_backup(cli->client, vault, path, &t.options, out);
    }
    if (st != KLUIS_OK && kl_cli_job_cancelled(&t.job)) {
        report_cancel(cli, kluis_vault_backup_cancel(cli->client, vault, path),
                      "no backup was written",
                      "the cluster keeps the state of the backup for up to an hour");
    }
    kl_cli_job_end(&t.job);
    return st;
}

enum kluis_status kl_cli_job_restore(struct kl_cli *cli, const char *path, const char *vault,
                                     const struct kluis_backup_options *options,
                                     struct kluis_vault **out)
{
    const struct kluis_call_options call = kl_cli_restore_options(cli);
    struct transfer t;
    enum kluis_status st;

    transfer_begin(&t, cli, options);
    st = kluis_vault_restore_ex(cli->client, path, vault, &t.options, &call, out);
    if (st != KLUIS_OK && kl_cli_job_cancelled(&t.job)) {
        report_cancel(
            cli, kluis_vault_restore_cancel(cli->client, path, vault),
            "the cluster has discarded the unfinished restore",
            "the cluster keeps the unfinished restore for a day, or until its vault is purged");
    }
    kl_cli_job_end(&t.job);
    return st;
}
