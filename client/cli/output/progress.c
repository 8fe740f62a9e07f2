/*
 * Shows a progress line on standard error during slow operations, but only if that is a terminal.
 */
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <ctype.h>
#include <pthread.h>
#include <stdarg.h>
#include <time.h>
#include <unistd.h>

struct kl_cli_progress {
    const struct kl_cli_world *world;
    const char *what;
    char at[64]; /* The progress detail, protected by `lock`. */
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool over;
};

static void *tick(void *arg)
{
    struct kl_cli_progress *p = arg;
    struct timespec until;
    unsigned seconds = 0;

    (void)clock_gettime(CLOCK_MONOTONIC, &until);
    (void)pthread_mutex_lock(&p->lock);
    while (!p->over) {
        until.tv_sec++;
        while (!p->over &&
               pthread_cond_clockwait(&p->cond, &p->lock, CLOCK_MONOTONIC, &until) == 0) {
        }
        if (!p->over) {
            kl_cli_clear_line(p->world);
            (void)fprintf(p->world->err, "%s... %u s%s%s", p->what, ++seconds,
                          p->at[0] == '\0' ? "" : ", ", p->at);
        }
    }
    (void)pthread_mutex_unlock(&p->lock);
    if (seconds != 0) {
        kl_cli_clear_line(p->world);
    }
    return NULL;
}

static bool at_terminal(const struct kl_cli *cli)
{
    return cli->world->err_terminal != NULL && !cli->args.given[KL_OPT_QUIET];
}

/* Reports an unreachable node in place of any progress line. */
static void say_waiting(void *arg, const char *address, const char *why)
{
    const struct kl_cli *cli = arg;

    kl_cli_clear_line(cli->world);
    (void)fprintf(cli->world->err, "kluis: %s: %c%s, trying again\n", address,
                  tolower((unsigned char)why[0]), why[0] == '\0' ? "" : why + 1);
    (void)fflush(cli->world->err);
}

void kl_cli_progress_waiting(struct kl_cli *cli)
{
    if (at_terminal(cli)) {
        kluis_on_waiting(cli->client, say_waiting, cli);
    }
}

struct kl_cli_progress *kl_cli_progress_start(struct kl_cli *cli, const char *what)
{
    struct kl_cli_progress *p;
    sigset_t ending, before;
    bool started;

    if (!at_terminal(cli) || kl_cli_is_verbose(cli)) {
        return NULL;
    }
    p = kl_cli_alloc(cli, sizeof *p);
    p->world = cli->world;
    p->what = what;
    (void)pthread_mutex_init(&p->lock, NULL);
    (void)pthread_cond_init(&p->cond, NULL);
    /* Blocks terminating signals in the new thread, so that the command controls when they take
     * effect. */
    kl_cli_ending_signals(&ending);
    (void)pthread_sigmask(SIG_BLOCK, &ending, &before);
    started = pthread_create(&p->thread, NULL, tick, p) == 0;
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    return started ? p : NULL;
}

void kl_cli_progress_at(struct kl_cli_progress *p, const char *format, ...)
{
    va_list args;

    if (p == NULL) {
        return;
    }
    va_start(args, format);
    (void)pthread_mutex_lock(&p->lock);
    (void)vsnprintf(p->at, sizeof p->at, format, args);
    (void)pthread_mutex_unlock(&p->lock);
    va_end(args);
}

void kl_cli_progress_end(struct kl_cli_progress *p)
{
    if (p == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&p->lock);
    p->over = true;
    (void)pthread_cond_signal(&p->cond);
    (void)pthread_mutex_unlock(&p->lock);
    (void)pthread_join(p->thread, NULL);
    (void)pthread_cond_destroy(&p->cond);
    (void)pthread_mutex_destroy(&p->lock);
}
