/* Implements the shared functions of archiver.h. */
#include "client/cli/archive/chain.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

enum {
    REPEAT_FAILURE_US = 60000000,
    /* The cluster learns of a destination that has failed for this long. */
    OUTAGE_US = 70000000,
    TICK_US = 50000,
};

void kl_cli_archive_log(const struct kl_cli *cli, enum kl_cli_archive_level level,
                        const char *format, ...)
{
    va_list args;

    if (level == KL_CLI_ARCHIVE_NOTE && cli->args.given[KL_OPT_QUIET]) {
        return;
    }
    va_start(args, format);
    flockfile(cli->world->err);
    kl_cli_print_prefix(cli);
    (void)vfprintf(cli->world->err, format, args);
    (void)fputc('\n', cli->world->err);
    (void)fflush(cli->world->err);
    funlockfile(cli->world->err);
    va_end(args);
}

void kl_cli_archive_retrying(const struct kl_cli *cli, uint64_t *said_us, const struct kl_why *why)
{
    const uint64_t now_us = kl_os_monotonic_us();

    if (*said_us == 0 || now_us - *said_us >= REPEAT_FAILURE_US) {
        *said_us = now_us;
        kl_cli_archive_log(cli, KL_CLI_ARCHIVE_FAILURE, "%s; trying again", why->text);
    }
}

size_t kl_cli_archiver_states(struct kl_cli_archiver *a,
                              struct kl_cli_chain_state out[KL_CLI_CHAINS_MAX])
{
    size_t n;

    (void)pthread_mutex_lock(&a->chains_lock);
    for (n = 0; n < a->chains_n; n++) {
        out[n] = kl_cli_chain_state(a->chains[n]);
    }
    (void)pthread_mutex_unlock(&a->chains_lock);
    return n;
}

void kl_cli_archiver_abandon(struct kl_cli_archiver *a, const char *folder,
                             const struct kl_why *damage)
{
    (void)pthread_mutex_lock(&a->chains_lock);
    for (size_t i = 0; i < a->chains_n; i++) {
        const struct kl_cli_chain_state state = kl_cli_chain_state(a->chains[i]);

        if (state.abandoned || strcmp(state.folder.text, folder) != 0) {
            continue;
        }
        kl_cli_chain_abandon(a->chains[i]);
        if (damage != NULL) {
            kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE,
                               "%s, so that chain ends; run kluis archive verify", damage->text);
            (void)pthread_mutex_lock(&a->problem_lock);
            a->damage = *damage;
            (void)pthread_mutex_unlock(&a->problem_lock);
        }
    }
    (void)pthread_mutex_unlock(&a->chains_lock);
}

void kl_cli_archiver_problem(struct kl_cli_archiver *a, char out[KL_CLI_REPORTED_TEXT_LEN])
{
    const uint64_t uploads_fail_us = atomic_load(&a->uploads_fail_us);
    const uint64_t reads_fail_us = atomic_load(&a->reads_fail_us);
    const char *problem = "";
    uint64_t now_us;

    (void)pthread_mutex_lock(&a->problem_lock);
    now_us = kl_os_monotonic_us();
    if (a->marker_missing) {
        problem = "the destination was emptied or replaced, or is not mounted";
    } else if (a->damage.text[0] != '\0') {
        problem =
            "a file of the archive is missing or damaged, and the new chain is not stored yet";
    } else if (now_us - a->watched_us > OUTAGE_US ||
               (reads_fail_us != 0 && now_us - reads_fail_us > OUTAGE_US)) {
        problem = "the destination cannot be read";
    } else if (uploads_fail_us != 0 && now_us - uploads_fail_us > OUTAGE_US) {
        problem = "the destination cannot be written";
    }
    (void)pthread_mutex_unlock(&a->problem_lock);
    (void)snprintf(out, KL_CLI_REPORTED_TEXT_LEN, "%s", problem);
}

void kl_cli_archiver_log_silence(struct kl_cli_archiver *a, uint64_t *said_us)
{
    bool is_silent;

    (void)pthread_mutex_lock(&a->problem_lock);
    is_silent = kl_os_monotonic_us() - a->watched_us > OUTAGE_US;
    (void)pthread_mutex_unlock(&a->problem_lock);
    if (is_silent) {
        kl_cli_archive_retrying(
            a->cli, said_us,
            &(struct kl_why){"the destination has not answered for more than a minute"});
    }
}

bool kl_cli_archiver_rest(const struct kl_cli_archiver *a, uint64_t us)
{
    const uint64_t until_us = kl_os_monotonic_us() + us;

    while (!atomic_load(&a->stopping) && kl_os_monotonic_us() < until_us) {
        kl_os_sleep_us(TICK_US);
    }
    return !atomic_load(&a->stopping);
}
