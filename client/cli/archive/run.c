/* Implements `kluis archive run`, whose main thread decides when chains start and end, and makes bases. */
#include "client/cli/archive/spool.h"
#include "client/cli/backup/prune.h"
#include "client/cli/commands.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <errno.h>
#include <unistd.h>

enum {
    CHAIN_DAYS = 7,
    CHAIN_FILES = 10000,
    CHAIN_BYTES_MIN = 64 << 20, /* Smaller logs are quick to replay, even after a tiny base. */
    READ_TRIES = 10,
    PAUSE_MAX_S = 8,
    LOCAL_FAILURE_PAUSE_S = 120, /* Each attempt reads the cluster until the disk is full again. */
    SETTLED_S = 30, /* A chain that has lasted this long is followed without a pause. */
    STOP_S = 8,
    TICK_US = 50000,
};

struct run {
    struct kl_cli_archiver a;
    struct kl_cli_job job;
    pthread_t checkers[2];
    size_t checkers_n;
    struct kl_archive_name announced; /* The last chain that was logged as stored. */
    bool accepted; /* The cluster has served this process, so no refusal is a mistake of setup. */
    uint64_t tried_s, pause_s; /* The last attempt to start a chain, and the pause after it. */
    uint64_t said_us;
};

/* Returns the exit code if the failure ends the command, and otherwise KL_CLI_OK. */
static int if_fatal(const struct run *r, int code)
{
    return r->accepted || code == KL_CLI_UNAVAILABLE || code == KL_CLI_CONFLICT ? KL_CLI_OK : code;
}

/* ---- the list of chains ---- */

/* A chain that has ended is older than one that has not, even if the clocks were set back. */
static bool comes_before(struct kl_cli_chain *a, struct kl_cli_chain *b)
{
    const struct kl_cli_chain_state x = kl_cli_chain_state(a);
    const struct kl_cli_chain_state y = kl_cli_chain_state(b);

    return x.ended != y.ended ? x.ended : x.start_ms < y.start_ms;
}

/* Inserts a chain at the end or, if it comes from the spool, by its start. */
static void add_chain(struct kl_cli_archiver *a, struct kl_cli_chain *chain)
{
    size_t at;

    (void)pthread_mutex_lock(&a->chains_lock);
    for (at = a->chains_n++; at != 0 && chain->reopened && comes_before(chain, a->chains[at - 1]);
         at--) {
        a->chains[at] = a->chains[at - 1];
    }
    a->chains[at] = chain;
    (void)pthread_mutex_unlock(&a->chains_lock);
}

static void remove_chain(struct kl_cli_archiver *a, size_t at)
{
    struct kl_cli_chain *chain = a->chains[at];

    (void)pthread_mutex_lock(&a->chains_lock);
    for (a->chains_n--; at < a->chains_n; at++) {
        a->chains[at] = a->chains[at + 1];
    }
    (void)pthread_mutex_unlock(&a->chains_lock);
    kl_cli_chain_free(chain);
}

/* ---- continuing a chain ---- */

static void reopen_chain(struct kl_cli_archiver *a, const char *folder)
{
    struct kl_cli_chain *chain =
        a->chains_n < KL_CLI_CHAINS_MAX ? kl_cli_chain_reopen(a, folder) : NULL;

    if (chain != NULL) {
        add_chain(a, chain);
    }
}

static int resume_chain(struct run *r, const struct kl_archive_chain *listed)
{
    unsigned failed_reads = 0;
    struct kl_why why;

    while (!kl_cli_job_cancelled(&r->job)) {
        struct kl_cli_chain *chain = NULL;
        const enum kluis_status st = kl_cli_chain_resume(&r->a, listed, &chain, &why);

        if (st == KLUIS_OK) {
            add_chain(&r->a, chain);
            break;
        }
        if (st == KLUIS_CHANGED || (st == KLUIS_IO && ++failed_reads == READ_TRIES)) {
            kl_cli_archive_log(r->a.cli, KL_CLI_ARCHIVE_NOTE, "cannot continue the chain %s: %s",
                               listed->folder.text, why.text);
            break;
        }
        if (st != KLUIS_IO && if_fatal(r, kl_cli_exit_of(st)) != KL_CLI_OK) {
            return kl_cli_failed(r->a.cli, st);
        }
        kl_cli_archive_log(r->a.cli, KL_CLI_ARCHIVE_FAILURE, "%s; trying again", why.text);
        (void)sleep(2);
    }
    return KL_CLI_OK;
}

/* Continues the newest chain of whichever cluster in the destination this one is. */
static int resume(struct run *r)
{
    struct kl_archive_catalog catalog;
    struct kl_why why;
    int code = kl_archive_catalog_read(r->a.destination, &catalog, &why)
                   ? KL_CLI_OK
                   : kl_cli_complain(r->a.cli, KL_CLI_LOCAL_IO, "--to: %s", why.text);

    for (size_t i = catalog.n; i-- > 0 && r->a.chains_n == 0 && code == KL_CLI_OK;) {
        const char *cluster = catalog.chains[i].cluster;
        const struct kl_archive_chain *newest =
            i != 0 && strcmp(cluster, catalog.chains[i - 1].cluster) == 0
                ? NULL
                : kl_archive_newest(&catalog, cluster);

        code = newest == NULL ? KL_CLI_OK : resume_chain(r, newest);
    }
    kl_archive_catalog_done(&catalog);
    return code;
}

/* With a chain in the spool, the archiver reads on while its destination fails. */
static int begin(struct run *r)
{
    struct kl_cli_archiver *a = &r->a;
    struct kl_cli_chain_state chains[KL_CLI_CHAINS_MAX];
    bool known = false;
    struct kl_why why;

    a->watched_us = kl_os_monotonic_us();
    if (!kl_cli_spool_open(a, &known, &why)) {
        return kl_cli_complain(a->cli, KL_CLI_LOCAL_IO, "%s", why.text);
    }
    if (known) {
        kl_cli_spool_list(a, reopen_chain);
    }
    if ((!known && !kl_cli_archiver_meet(a, &why)) ||
        (!kl_cli_archiver_watch(a, chains, kl_cli_archiver_states(a, chains), &why) &&
         a->chains_n == 0)) {
        return kl_cli_complain(a->cli, KL_CLI_LOCAL_IO, "--to: %s", why.text);
    }
    while (r->checkers_n < 2) {
        if (!kl_os_thread_start(&r->checkers[r->checkers_n],
                                r->checkers_n == 0 ? kl_cli_archiver_run_watcher
                                                   : kl_cli_archiver_run_inspector,
                                a)) {
            return kl_cli_complain(a->cli, KL_CLI_INTERNAL, "cannot start a thread: %s",
                                   strerror(errno));
        }
        r->checkers_n++;
    }
    return a->chains_n == 0 ? resume(r) : KL_CLI_OK;
}

/* ---- running ---- */

static int start_chain(struct run *r, struct kl_cli *scratch, bool is_needed)
{
    struct kl_cli_chain *chain = NULL;
    int code;

    r->pause_s = kl_cli_monotonic_s() - r->tried_s >= SETTLED_S ? 1
                 : r->pause_s < PAUSE_MAX_S                     ? r->pause_s + 1
                                                                : PAUSE_MAX_S;
    code = kl_cli_chain_start(&r->a, scratch, &r->job, &chain);
    if (code == KL_CLI_OK) {
        r->accepted = true;
        add_chain(&r->a, chain);
    }
    r->pause_s = code == KL_CLI_LOCAL_IO ? LOCAL_FAILURE_PAUSE_S : r->pause_s;
    r->tried_s = kl_cli_monotonic_s();
    if (code != KL_CLI_OK && if_fatal(r, code) == KL_CLI_OK && !kl_cli_job_cancelled(&r->job)) {
        kl_cli_archive_log(
            r->a.cli, KL_CLI_ARCHIVE_FAILURE, "cannot make a base%s; trying again in %u s",
            is_needed ? ", so new writes are not archived" : "", (unsigned)r->pause_s);
    }
    return if_fatal(r, code);
}

/* While a group is silent, a new chain could not replace this one. */
static bool is_long(const struct kl_cli_chain_state *s)
{
    return s->whole && s->answers && s->failing_us == 0 &&
           (s->stored.number >= CHAIN_FILES ||
            (s->log_bytes > s->base_bytes && s->log_bytes > CHAIN_BYTES_MIN) ||
            s->calendar_ms > s->start_ms + CHAIN_DAYS * KL_CLI_DAY_MS);
}

/* Ends the earlier chains once the newest has replaced them, and updates the problem. */
static void follow_states(struct run *r, const struct kl_cli_chain_state *chains, size_t n)
{
    const struct kl_cli_chain_state *newest = &chains[n - 1];
    const bool is_live = !newest->ended && !newest->abandoned;

    if (is_live && newest->settled && strcmp(newest->folder.text, r->announced.text) != 0) {
        kl_cli_archive_log(r->a.cli, KL_CLI_ARCHIVE_NOTE, "archiving to the chain %s",
                           newest->folder.text);
        r->announced = newest->folder;
    }
    for (size_t i = 0; is_live && newest->whole && i + 1 < n; i++) {
        kl_cli_chain_end(r->a.chains[i], true);
    }
    (void)pthread_mutex_lock(&r->a.chains_lock); /* No chain is abandoned meanwhile. */
    if (is_live && newest->whole && !kl_cli_chain_state(r->a.chains[n - 1]).abandoned) {
        (void)pthread_mutex_lock(&r->a.problem_lock);
        r->a.damage.text[0] = '\0';
        (void)pthread_mutex_unlock(&r->a.problem_lock);
    }
    (void)pthread_mutex_unlock(&r->a.chains_lock);
    atomic_store(&r->a.uploads_fail_us, newest->failing_us);
}

/* Ends the command if the cluster has refused a continued chain from its first call on. */
static int check_acceptance(struct run *r, const struct kl_cli_chain_state *newest)
{
    struct kl_why why;
    const enum kluis_status st = kl_cli_chain_refusal(r->a.chains[r->a.chains_n - 1], &why);

    r->accepted = r->accepted || newest->calendar_ms != 0;
    return st == KLUIS_OK || if_fatal(r, kl_cli_exit_of(st)) == KL_CLI_OK
               ? KL_CLI_OK
               : kl_cli_complain(r->a.cli, kl_cli_exit_of(st), "%s", why.text);
}

static int step(struct run *r, struct kl_cli *scratch)
{
    struct kl_cli_chain_state chains[KL_CLI_CHAINS_MAX];
    const size_t n = kl_cli_archiver_states(&r->a, chains);
    size_t live_n = 0;

    for (size_t i = 0; i < n; i++) {
        if (chains[i].abandoned || chains[i].finished) {
            remove_chain(&r->a, i);
            return KL_CLI_OK;
        }
        live_n += !chains[i].ended;
    }
    if (n != 0) {
        const int code = check_acceptance(r, &chains[n - 1]);

        if (code != KL_CLI_OK) {
            return code;
        }
        follow_states(r, chains, n);
    }
    if (n < KL_CLI_CHAINS_MAX && kl_cli_monotonic_s() >= r->tried_s + r->pause_s &&
        (n == 0 || chains[n - 1].ended || (live_n == 1 && is_long(&chains[n - 1])))) {
        return start_chain(r, scratch, live_n == 0);
    }
    for (size_t i = n; i-- > 0;) {
        if (kl_cli_chain_add_base(r->a.chains[i], scratch, &r->job)) {
            return KL_CLI_OK;
        }
    }
    kl_os_sleep_us(TICK_US);
    return KL_CLI_OK;
}

/* Stores the last entries. Returns true if the archive has everything that was committed. */
static bool stop(struct run *r)
{
    struct kl_cli_chain_state before[KL_CLI_CHAINS_MAX];
    const size_t n = kl_cli_archiver_states(&r->a, before);
    const uint64_t give_up_s = kl_cli_monotonic_s() + STOP_S;
    bool complete = false;

    for (size_t i = 0; i < n; i++) {
        kl_cli_chain_end(r->a.chains[i], false);
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_cli_chain_state state = kl_cli_chain_state(r->a.chains[i]);

        while (!state.finished && !state.abandoned && kl_cli_monotonic_s() < give_up_s) {
            kl_os_sleep_us(TICK_US);
            state = kl_cli_chain_state(r->a.chains[i]);
        }
        /* A chain that had ended earlier lacks the writes since then. */
        complete =
            complete || (!before[i].ended && state.finished && state.caught_up && !state.abandoned);
    }
    return complete;
}

int kl_cli_archive_run(struct kl_cli *cli)
{
    struct run r = {.a = {.cli = cli,
                          .destination = cli->args.text[KL_OPT_TO_ARCHIVE],
                          .spool_fd = -1,
                          .chains_lock = PTHREAD_MUTEX_INITIALIZER,
                          .problem_lock = PTHREAD_MUTEX_INITIALIZER}};
    int code;

    kl_cli_job_begin(&r.job, cli);
    code = begin(&r);
    while (code == KL_CLI_OK && !kl_cli_job_cancelled(&r.job)) {
        struct kl_cli scratch = kl_cli_scratch(cli);

        kl_cli_archiver_log_silence(&r.a, &r.said_us);
        code = step(&r, &scratch);
        kl_cli_relay_forget(&scratch);
        kl_cli_free_all(&scratch);
    }
    if (code == KL_CLI_OK && stop(&r)) {
        atomic_store(&r.job.signal, 0); /* A signal is the normal end of this command. */
    } else if (code == KL_CLI_OK) {
        kl_cli_archive_log(
            cli, KL_CLI_ARCHIVE_FAILURE,
            "stopped before the newest writes were stored; what was read waits in %s for "
            "the next start",
            r.a.spool);
    }
    atomic_store(&r.a.stopping, true);
    for (size_t i = 0; i < r.checkers_n; i++) {
        (void)pthread_join(r.checkers[i], NULL);
    }
    while (r.a.chains_n != 0) {
        remove_chain(&r.a, 0);
    }
    kl_cli_spool_close(&r.a);
    kl_cli_job_end(&r.job);
    return code;
}
