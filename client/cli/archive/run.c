/*
 * Implements `kluis archive run`: decides when a chain starts, makes its base, and removes expired
 * chains. The archiver has no state of its own; after a restart it continues from the destination.
 */
#include "client/cli/archive/chain.h"
#include "client/cli/backup/backup.h"
#include "client/cli/backup/prune.h"
#include "client/cli/commands.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"
#include "common/os/datetime.h"
#include "common/os/os.h"

#include <errno.h>
#include <unistd.h>

enum {
    CHAIN_DAYS = 7,
    CHAIN_FILES = 10000,
    CHAIN_BYTES_MIN = 64 << 20, /* Smaller segments are quick to replay, even after a tiny base. */
    READ_TRIES = 10,
    PAUSE_MAX_S = 8,
    LOCAL_FAILURE_PAUSE_S = 120, /* Each attempt reads the cluster until the disk is full again. */
    SETTLED_S = 30, /* A chain that has lasted this long is followed without a pause. */
    INSPECT_S = 600,
    INSPECT_FAILING_S = 15,
    STOP_S = 8,
    CLOCKS_AGREE_MS = 300000,
};

struct archiver {
    struct kl_cli *cli;
    const char *destination;
    struct kl_cli_job job;
    /* The previous chain continues until the current one is stored. Any of these may be NULL. */
    struct kl_cli_chain *previous, *current, *captured;
    bool announced; /* The current chain is in the destination, and that has been logged. */
    bool accepted;  /* The cluster has served this process, so no refusal is a mistake of setup. */
    uint64_t tried_s, pause_s; /* The last attempt to start a chain, and the pause after it. */
    uint64_t inspected_s;      /* 0 = the destination is to be inspected now. */
};

static uint64_t now_s(void)
{
    return kl_os_monotonic_us() / 1000000;
}

static void tick(void)
{
    (void)nanosleep(&(struct timespec){0, 100000000}, NULL);
}

static struct kl_cli_chain_state state_of(struct kl_cli_chain *chain)
{
    static const struct kl_cli_chain_state none;

    return chain == NULL ? none : kl_cli_chain_state(chain);
}

/* Returns the exit code if the failure ends the command, and otherwise KL_CLI_OK. */
static int if_fatal(const struct archiver *a, int code)
{
    return a->accepted || code == KL_CLI_UNAVAILABLE || code == KL_CLI_CONFLICT ? KL_CLI_OK : code;
}

/* ---- starting a chain ---- */

static int resume_chain(struct archiver *a, const struct kl_archive_chain *listed)
{
    unsigned failed_reads = 0;
    struct kl_why why;

    while (!kl_cli_job_cancelled(&a->job)) {
        const enum kluis_status st = kl_cli_chain_resume(a->cli, listed, &a->current, &why);

        if (st == KLUIS_OK) {
            a->accepted = true;
            break;
        }
        if (st == KLUIS_CHANGED || (st == KLUIS_IO && ++failed_reads == READ_TRIES)) {
            kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "cannot continue the chain %s: %s",
                               listed->folder.text, why.text);
            break;
        }
        if (st != KLUIS_IO && if_fatal(a, kl_cli_exit_of(st)) != KL_CLI_OK) {
            return kl_cli_failed(a->cli, st);
        }
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE, "%s; trying again", why.text);
        (void)sleep(2);
    }
    return KL_CLI_OK;
}

/* Continues the newest chain of whichever cluster in the destination this one is. */
static int resume(struct archiver *a, const struct kl_archive_catalog *catalog)
{
    int code = KL_CLI_OK;

    for (size_t i = 0; i < catalog->n && a->current == NULL && code == KL_CLI_OK; i++) {
        const char *cluster = catalog->chains[i].cluster;
        const struct kl_archive_chain *newest =
            i != 0 && strcmp(cluster, catalog->chains[i - 1].cluster) == 0
                ? NULL
                : kl_archive_newest(catalog, cluster);

        code = newest == NULL ? KL_CLI_OK : resume_chain(a, newest);
    }
    return code;
}

static int on_captured(void *arg, Kluis__V1__ClusterBackupBeginResponse *const *begun, size_t n)
{
    struct archiver *a = arg;
    struct kl_why why;

    a->accepted = true;
    a->captured = kl_cli_chain_start(a->cli, begun, n, &why);
    if (a->captured == NULL) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE, "%s", why.text);
    }
    return a->captured == NULL ? KL_CLI_LOCAL_IO : KL_CLI_OK;
}

static int start_chain(struct archiver *a)
{
    struct kl_cli scratch = kl_cli_scratch(a->cli);
    const int fd = kl_os_temporary_file();
    FILE *base = fd < 0 ? NULL : kl_cli_must(fdopen(fd, "w"));
    int code;

    /* The pause limits the number of bases while many vaults move. */
    a->pause_s = now_s() - a->tried_s >= SETTLED_S ? 1
                 : a->pause_s < PAUSE_MAX_S        ? a->pause_s + 1
                                                   : PAUSE_MAX_S;
    code = base != NULL ? kl_cli_cluster_base(&scratch, &a->job, base, on_captured, a)
                        : kl_cli_complain(&scratch, KL_CLI_LOCAL_IO,
                                          "cannot create a temporary file in %s: %s; set TMPDIR to "
                                          "another directory",
                                          kl_os_temporary_dir(), strerror(errno));
    if (code == KL_CLI_OK) {
        kl_cli_chain_give_base(a->captured, base);
        a->previous = a->current != NULL ? a->current : a->previous;
        a->current = a->captured;
        a->announced = false;
    } else {
        kl_cli_chain_free(a->captured);
        (void)(base == NULL ? 0 : fclose(base));
    }
    a->pause_s = code == KL_CLI_LOCAL_IO ? LOCAL_FAILURE_PAUSE_S : a->pause_s;
    if (code != KL_CLI_OK && if_fatal(a, code) == KL_CLI_OK && !kl_cli_job_cancelled(&a->job)) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE,
                           "cannot make a base%s; trying again in %u s",
                           a->current == NULL || kl_cli_chain_state(a->current).ended
                               ? ", so new writes are not archived"
                               : "",
                           (unsigned)a->pause_s);
    }
    a->captured = NULL;
    a->tried_s = now_s();
    kl_cli_relay_forget(&scratch);
    kl_cli_free_all(&scratch);
    return if_fatal(a, code);
}

static bool needs_new_chain(const struct kl_cli_chain_state *s)
{
    return s->files != 0 &&
           (s->ended || s->files >= CHAIN_FILES ||
            (s->segment_bytes > s->base_bytes && s->segment_bytes > CHAIN_BYTES_MIN) ||
            s->calendar_ms > s->start_ms + CHAIN_DAYS * KL_CLI_DAY_MS);
}

/* ---- inspecting the destination ---- */

static void remove_expired(struct archiver *a, const struct kl_archive_catalog *catalog,
                           const struct kl_cli_chain_state *now)
{
    const uint64_t keep_ms = a->cli->args.number[KL_OPT_KEEP_FOR];
    const uint64_t own_ms = kl_cli_wall_ms();
    const size_t cluster_len = strcspn(now->folder.text, "/");
    struct kl_why why;

    if (!a->cli->args.given[KL_OPT_KEEP_FOR] || keep_ms >= now->calendar_ms ||
        keep_ms >= now->cluster_ms) {
        return;
    }
    if (own_ms > now->calendar_ms + CLOCKS_AGREE_MS ||
        now->calendar_ms > own_ms + CLOCKS_AGREE_MS) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE,
                           "--keep removes nothing, because this machine's clock shows %s and the "
                           "cluster's %s; check the clocks",
                           kl_exact_time(own_ms).text, kl_exact_time(now->calendar_ms).text);
        return;
    }
    for (size_t i = 0; i < catalog->n && !kl_cli_job_cancelled(&a->job); i++) {
        const char *folder = catalog->chains[i].folder.text;

        if (strncmp(folder, now->folder.text, cluster_len) != 0 ||
            strcmp(folder, now->folder.text) == 0 ||
            !kl_archive_has_expired(catalog, &catalog->chains[i], now->calendar_ms - keep_ms,
                                    now->cluster_ms - keep_ms)) {
            continue;
        }
        /* After a long outage, the previous chain can expire before its last file is stored. */
        if (strcmp(folder, state_of(a->previous).folder.text) == 0) {
            kl_cli_chain_free(a->previous);
            a->previous = NULL;
        }
        if (!kl_destination_remove(a->destination, folder, &why)) {
            kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE,
                               "the expired chain %s stays for now: %s", folder, why.text);
            continue;
        }
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "removed the expired chain %s", folder);
        /* The report comes second, because a locked bucket refuses many removals. */
        if (kl_cli_audit_removal(a->cli, NULL, folder) != KLUIS_OK) {
            kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "the audit log lacks that removal: %s",
                               kluis_last_error());
        }
    }
}

/* Gives up a chain if the destination lacks anything that it had in the state `before`. */
static void drop_if_lost(const struct archiver *a, const struct kl_archive_catalog *catalog,
                         const struct kl_cli_chain_state *before, struct kl_cli_chain **chain)
{
    bool whole = before->base_bytes == 0;

    for (size_t i = 0; i < catalog->n; i++) {
        const struct kl_archive_chain *c = &catalog->chains[i];

        whole = whole || (strcmp(c->folder.text, before->folder.text) == 0 &&
                          c->base_bytes == before->base_bytes && c->usable_n >= before->files);
    }
    if (!whole) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE,
                           "the chain %s ends, because the destination has lost some of its files; "
                           "run kluis archive list",
                           before->folder.text);
        kl_cli_chain_free(*chain);
        *chain = NULL;
    }
}

static void inspect(struct archiver *a, const struct kl_cli_chain_state *previous,
                    const struct kl_cli_chain_state *current)
{
    struct kl_archive_catalog catalog;
    struct kl_why why;

    if (kl_archive_catalog_read(a->destination, &catalog, &why)) {
        drop_if_lost(a, &catalog, previous, &a->previous);
        drop_if_lost(a, &catalog, current, &a->current);
        remove_expired(a, &catalog, current);
    } else if (!current->failing) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_FAILURE, "cannot list the destination: %s",
                           why.text);
    }
    kl_archive_catalog_done(&catalog);
    a->inspected_s = now_s();
}

/* ---- the command ---- */

static int step(struct archiver *a)
{
    const struct kl_cli_chain_state previous = state_of(a->previous);
    const struct kl_cli_chain_state current = state_of(a->current);
    const uint64_t keep_s = a->cli->args.number[KL_OPT_KEEP_FOR] / 1000;
    const uint64_t inspect_s = previous.failing || current.failing ? INSPECT_FAILING_S
                               : keep_s != 0 && keep_s < INSPECT_S ? keep_s
                                                                   : INSPECT_S;

    if (current.files != 0 && !a->announced) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "archiving to the chain %s",
                           current.folder.text);
        a->announced = true;
        a->inspected_s = 0;
        if (a->previous != NULL) {
            kl_cli_chain_end(a->previous);
        }
    } else if (previous.finished) {
        kl_cli_chain_free(a->previous);
        a->previous = NULL;
    } else if (now_s() >= a->tried_s + a->pause_s &&
               (a->current == NULL || (a->previous == NULL && needs_new_chain(&current)))) {
        return start_chain(a);
    } else if (a->current != NULL &&
               (a->inspected_s == 0 || now_s() >= a->inspected_s + inspect_s)) {
        inspect(a, &previous, &current);
    } else {
        tick();
    }
    return KL_CLI_OK;
}

/* Stores the last entries. Returns true if the archive has everything that was committed. */
static bool stop(struct archiver *a)
{
    struct kl_cli_chain *const chains[] = {a->previous, a->current};
    const uint64_t give_up_s = now_s() + STOP_S;
    /* A previous chain that was ended earlier lacks the writes since then. */
    const bool still_reads[] = {!a->announced && !state_of(a->previous).ended, true};
    bool complete = false;

    for (size_t i = 0; i < 2; i++) {
        if (chains[i] != NULL) {
            kl_cli_chain_end(chains[i]);
        }
    }
    for (size_t i = 0; i < 2; i++) {
        while (chains[i] != NULL && !state_of(chains[i]).finished && now_s() < give_up_s) {
            tick();
        }
        complete = complete || (still_reads[i] && state_of(chains[i]).finished &&
                                state_of(chains[i]).caught_up);
    }
    return complete;
}

int kl_cli_archive_run(struct kl_cli *cli)
{
    struct archiver a = {.cli = cli, .destination = cli->args.text[KL_OPT_TO_ARCHIVE]};
    struct kl_archive_catalog catalog;
    struct kl_why why;
    int code;

    if (!kl_archive_catalog_read(a.destination, &catalog, &why) ||
        !(kl_destination_is_remote(a.destination) || access(a.destination, W_OK) == 0 ||
          kl_explain(&why, "%s: %s", a.destination, strerror(errno)))) {
        kl_archive_catalog_done(&catalog);
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "--to: %s", why.text);
    }
    kl_cli_job_begin(&a.job, cli);
    code = resume(&a, &catalog);
    kl_archive_catalog_done(&catalog);
    while (code == KL_CLI_OK && !kl_cli_job_cancelled(&a.job)) {
        code = step(&a);
    }
    if (code == KL_CLI_OK && stop(&a)) {
        atomic_store(&a.job.signal, 0); /* A signal is the normal end of this command. */
    } else if (code == KL_CLI_OK) {
        kl_cli_archive_log(cli, KL_CLI_ARCHIVE_FAILURE,
                           "stopped before the newest writes were stored; kluis archive list shows "
                           "how far the archive goes");
    }
    kl_cli_chain_free(a.previous);
    kl_cli_chain_free(a.current);
    kl_cli_job_end(&a.job);
    return code;
}
