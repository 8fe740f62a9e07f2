/*
 * Waits for changes of secrets and for signals. The library follows each event feed. Its callback
 * marks the tasks that an event concerns, and wakes the main thread, which does all other work.
 */
#include "client/cli/agent/watch.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/backoff.h"
#include "common/os/os.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <string.h>
#include <strings.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/random.h>
#include <unistd.h>

enum {
    FEEDS_MAX = 64,
    FILTERS_MAX = KLUIS_EVENT_FILTERS_MAX,
    PAUSE_MIN_MS = 500,
    PAUSE_MAX_MS = 30000,
};

struct feed {
    struct kl_cli_watch *watch;
    char *vault;
    size_t n; /* the number of entries in each of the next three arrays */
    struct kluis_event_filter filters[FILTERS_MAX];
    char *names[FILTERS_MAX]; /* a prefix if the filter has no name */
    struct kl_cli_task *tasks[FILTERS_MAX];
    struct kluis_watch *follower; /* NULL until kl_cli_watch_start() */
};

struct kl_cli_watch {
    struct kl_cli *cli;
    sigset_t mask;
    int signals, wake; /* a signalfd and an eventfd */
    struct feed *feeds[FEEDS_MAX];
    size_t feeds_n;
};

/* ---------------------------------------------------------------- tasks */

uint64_t kl_cli_now_ms(void)
{
    return kl_os_monotonic_us() / 1000;
}

uint64_t kl_cli_random_ms(uint64_t max_ms)
{
    uint64_t drawn = 0;

    if (getrandom(&drawn, sizeof drawn, GRND_NONBLOCK) < 0) {
        drawn = kl_os_monotonic_us(); /* The machine has only just started. */
    }
    return drawn % (max_ms + 1);
}

int kl_cli_delay_check(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;

    if (a->given[KL_OPT_RELOAD_DELAY] && !a->given[KL_OPT_WATCH_SECRETS]) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "--reload-delay requires --watch");
    }
    return a->number[KL_OPT_RELOAD_DELAY] > KL_CLI_DELAY_MAX_MS
               ? kl_cli_complain(cli, KL_CLI_USAGE, "--reload-delay must be " KL_CLI_DELAYS)
               : KL_CLI_OK;
}

/* Shortens an interval by up to a quarter, so that many agents do not call at the same moment. */
static uint64_t spread(uint64_t ms)
{
    return ms - kl_cli_random_ms(ms / 4);
}

static uint64_t back_off_ms(unsigned failures)
{
    return spread(kl_backoff(PAUSE_MIN_MS, PAUSE_MAX_MS, failures));
}

bool kl_cli_task_begin(struct kl_cli_task *task)
{
    return atomic_exchange(&task->changed, false) || kl_cli_now_ms() >= task->due_ms;
}

void kl_cli_task_end(struct kl_cli_task *task, bool succeeded, uint64_t refresh_ms)
{
    task->due_ms = kl_cli_now_ms() + (succeeded ? spread(refresh_ms) : back_off_ms(task->failures));
    task->failures = succeeded ? 0 : task->failures + 1;
}

uint64_t kl_cli_refresh_ms(uint64_t usual_ms, bool emergency)
{
    return emergency && usual_ms > PAUSE_MAX_MS ? PAUSE_MAX_MS : usual_ms;
}

/* ---------------------------------------------------------------- event feeds */

/* Marks the tasks that an event of the named object concerns; "" concerns all of them. */
static void mark(struct feed *feed, const char *name)
{
    for (size_t i = 0; i < feed->n; i++) {
        const size_t n = strlen(feed->names[i]) + (feed->filters[i].name != NULL);

        if (name[0] == '\0' || strncasecmp(name, feed->names[i], n) == 0) {
            atomic_store(&feed->tasks[i]->changed, true);
            (void)eventfd_write(feed->watch->wake, 1);
        }
    }
}

static void take_report(void *arg, const struct kluis_watch_report *report)
{
    struct feed *feed = arg;
    const struct kl_cli *cli = feed->watch->cli;

    if (report->status != KLUIS_OK && report->failures == 0) {
        kl_cli_warn(cli, "kluis %s: cannot follow the events of the vault %s: %s; %s\n",
                    cli->command->name, feed->vault, report->message,
                    report->outage ? "trying again" : "reading its secrets every 30 s instead");
    } else if (report->status == KLUIS_OK && report->failures != 0) {
        kl_cli_warn(cli, "kluis %s: following the events of the vault %s again\n",
                    cli->command->name, feed->vault);
    }
    for (size_t i = 0; i < report->events_n; i++) {
        mark(feed, report->events[i].name);
    }
    if (report->missed) {
        mark(feed, "");
    }
}

/* Starts following a feed. A position from before the first read saves a second read, so it is
 * fetched here while *reachable is true. Without it, the first report marks all tasks. */
static enum kluis_status follow(struct feed *feed, bool *reachable)
{
    struct kluis_client *client = feed->watch->cli->client;
    const struct kluis_event_wait now = {.size = sizeof now,
                                         .after = KLUIS_EVENTS_NOW,
                                         .filters = feed->filters,
                                         .filters_n = feed->n};
    struct kluis_watch_options options = {.size = sizeof options,
                                          .filters = feed->filters,
                                          .filters_n = feed->n,
                                          .on_report = take_report,
                                          .arg = feed};
    struct kluis_events *page = NULL;
    enum kluis_status st;

    if (*reachable) {
        st = kluis_events_wait(client, feed->vault, &now, 0, &page);
        *reachable = kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE;
    }
    options.after = page == NULL ? NULL : page->position;
    st = kluis_watch_start(client, feed->vault, &options, &feed->follower);
    kluis_events_free(page);
    return st;
}

int kl_cli_watch_add(struct kl_cli_watch *watch, const char *vault, const char *name,
                     bool is_prefix, struct kl_cli_task *task)
{
    struct feed *feed = NULL;

    for (size_t i = 0; i < watch->feeds_n; i++) {
        if (strcasecmp(watch->feeds[i]->vault, vault) == 0 && watch->feeds[i]->n < FILTERS_MAX) {
            feed = watch->feeds[i];
        }
    }
    if (feed == NULL && watch->feeds_n == FEEDS_MAX) {
        return kl_cli_complain(watch->cli, KL_CLI_BAD_INPUT,
                               "TOO_LARGE: one process can watch at most %d vaults, and a vault "
                               "counts once for every %d secrets; divide the work among several",
                               FEEDS_MAX, FILTERS_MAX);
    }
    if (feed == NULL) {
        feed = watch->feeds[watch->feeds_n++] = kl_cli_must(kl_calloc(1, sizeof *feed));
        feed->watch = watch;
        feed->vault = kl_cli_must(kl_strdup(vault));
    }
    feed->names[feed->n] = kl_cli_must(kl_strdup(name));
    feed->filters[feed->n] =
        (struct kluis_event_filter){"secret", is_prefix ? NULL : feed->names[feed->n]};
    feed->tasks[feed->n++] = task;
    return KL_CLI_OK;
}

void kl_cli_watch_clear(struct kl_cli_watch *watch)
{
    while (watch->feeds_n != 0) {
        struct feed *feed = watch->feeds[--watch->feeds_n];

        kluis_watch_stop(feed->follower);
        for (size_t i = 0; i < feed->n; i++) {
            kl_free(feed->names[i]);
        }
        kl_free(feed->vault);
        kl_free(feed);
    }
}

int kl_cli_watch_start(struct kl_cli_watch *watch)
{
    bool reachable = true;

    for (size_t i = 0; i < watch->feeds_n; i++) {
        struct feed *feed = watch->feeds[i];
        const enum kluis_status st = feed->follower == NULL ? follow(feed, &reachable) : KLUIS_OK;

        if (st != KLUIS_OK) {
            return kl_cli_failed(watch->cli, st);
        }
    }
    return KL_CLI_OK;
}

/* ---------------------------------------------------------------- the watch */

int kl_cli_watch_new(struct kl_cli *cli, struct kl_cli_watch **out)
{
    static const int handled[] = {SIGHUP,  SIGINT,  SIGQUIT, SIGTERM, SIGUSR1,
                                  SIGUSR2, SIGALRM, SIGCHLD, SIGWINCH};
    struct kl_cli_watch *watch = kl_cli_must(kl_calloc(1, sizeof *watch));
    sigset_t set;

    watch->cli = cli;
    (void)prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    (void)signal(SIGCHLD, SIG_DFL); /* An inherited SIG_IGN would discard exit statuses. */
    (void)sigemptyset(&set);
    for (size_t i = 0; i < sizeof handled / sizeof handled[0]; i++) {
        (void)sigaddset(&set, handled[i]);
    }
    watch->signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    watch->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (watch->signals < 0 || watch->wake < 0) {
        const int error = errno;

        kl_cli_watch_free(watch);
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot wait for signals: %s",
                               strerror(error));
    }
    (void)sigaddset(&set, SIGPIPE); /* The process must outlive the reader of its messages. */
    (void)pthread_sigmask(SIG_BLOCK, &set, &watch->mask);
    *out = watch;
    return KL_CLI_OK;
}

static void close_if_open(int fd)
{
    if (fd >= 0) {
        (void)close(fd);
    }
}

void kl_cli_watch_free(struct kl_cli_watch *watch)
{
    if (watch == NULL) {
        return;
    }
    kl_cli_watch_clear(watch);
    close_if_open(watch->signals);
    close_if_open(watch->wake);
    kl_free(watch);
}

struct signalfd_siginfo kl_cli_watch_wait(struct kl_cli_watch *watch, uint64_t until_ms)
{
    struct pollfd fds[] = {{.fd = watch->signals, .events = POLLIN},
                           {.fd = watch->wake, .events = POLLIN}};
    const uint64_t now_ms = kl_cli_now_ms();
    const uint64_t left_ms = until_ms > now_ms ? until_ms - now_ms : 0;
    struct signalfd_siginfo info = {0};
    eventfd_t count;

    (void)poll(fds, 2, left_ms > INT32_MAX ? INT32_MAX : (int)left_ms);
    (void)eventfd_read(watch->wake, &count);
    if (read(watch->signals, &info, sizeof info) != (ssize_t)sizeof info) {
        info.ssi_signo = 0;
    }
    return info;
}

const sigset_t *kl_cli_watch_mask(const struct kl_cli_watch *watch)
{
    return &watch->mask;
}
