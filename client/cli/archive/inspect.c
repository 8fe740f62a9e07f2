/*
 * Reads the current chain back from the destination, and removes expired chains. Both list only the
 * folders that they concern, so their work does not grow with the age of the archive.
 */
#include "client/cli/archive/archiver.h"
#include "client/cli/backup/prune.h"
#include "client/cli/util/times.h"
#include "common/archive/timeline.h"
#include "common/os/datetime.h"
#include "common/os/os.h"

enum {
    TICK_US = 200000,
    LIST_S = 600,
    LIST_AGAIN_S = 30, /* After a listing that lacks a file. */
    FAILING_S = 15,
    READ_BACK_S = 12 * 3600,
    READ_BYTES_PER_US = 32, /* The rate at which files are read back. */
    DAMAGED_MAX = 16,
    READ_TRIES = 4,
    REFUSALS_MAX = 2, /* One chain that cannot be removed must not keep all later ones. */
};

struct inspector {
    struct kl_cli_archiver *archiver;
    struct kl_cli_chain_state current;
    uint64_t listed_s, expired_s, next_read_s; /* 0 = that work is due. */
    uint64_t listed_number;                    /* The last stored file at the previous listing. */
    bool lacks_file;                           /* That listing had a gap. */
    struct kl_archive_catalog reading;         /* The chain that is being read back. */
    size_t reading_at;                         /* 0 is the base, and 1 the first file. */
    unsigned failed_reads;    /* How often that file has failed while the marker could be read. */
    uint64_t refused_pause_s; /* The additional pause after a round in which a removal failed. */
    /* Successors of expired chains whose contents were found to be damaged, and the last intact one. */
    struct kl_archive_name damaged[DAMAGED_MAX], intact;
    size_t damaged_n;
    uint64_t said_us;
};

static void say_failure(struct inspector *in, const struct kl_why *why)
{
    struct kl_why full;

    if (!atomic_load(&in->archiver->stopping)) {
        (void)kl_explain(&full, "cannot check the destination: %s", why->text);
        kl_cli_archive_retrying(in->archiver->cli, &in->said_us, &full);
    }
}

/* Reads file number `at` of a listed chain, where 0 is the base, and pauses to keep the rate. */
static enum kl_archive_file_state read_file(const struct inspector *in,
                                            const struct kl_archive_chain *c, size_t at,
                                            struct kl_why *why)
{
    const uint64_t bytes = kl_archive_expected_at(c, at).bytes;
    const enum kl_archive_file_state state =
        kl_archive_verify_listed(in->archiver->destination, c, at, why);

    if (state == KL_FILE_INTACT && bytes >= (uint64_t)READ_BYTES_PER_US * TICK_US / 8) {
        (void)kl_cli_archiver_rest(in->archiver, bytes / READ_BYTES_PER_US);
    }
    return state;
}

/* ---- the current chain ---- */

/* Gives the chain up, unless the whole destination is away. */
static void report_damage(struct inspector *in, const struct kl_why *damage)
{
    struct kl_why why;

    if (kl_cli_archiver_watch(in->archiver, NULL, 0, &why)) {
        kl_cli_archiver_abandon(in->archiver, in->current.folder.text, damage);
    }
}

static bool list_current(struct inspector *in, struct kl_archive_catalog *out)
{
    struct kl_why why;

    kl_archive_catalog_done(out);
    if (!kl_archive_catalog_add_chain(out, in->archiver->destination, in->current.folder.text,
                                      &why)) {
        kl_archive_catalog_done(out);
        say_failure(in, &why);
        return false;
    }
    kl_archive_catalog_sort(out);
    return out->n != 0 && out->chains[0].files_n != 0;
}

/* A listing may lag, so a file counts as missing only if it was stored before the previous one. */
static void look_for_gaps(struct inspector *in)
{
    struct kl_archive_catalog catalog = {};
    struct kl_why why;

    in->lacks_file = list_current(in, &catalog) && !kl_archive_is_intact(&catalog.chains[0], &why);
    if (in->lacks_file &&
        catalog.chains[0].files[catalog.chains[0].usable_n].number <= in->listed_number) {
        report_damage(in, &why);
    }
    kl_archive_catalog_done(&catalog);
    in->listed_number = in->current.stored.number;
    in->listed_s = kl_cli_monotonic_s();
}

/* Encrypted remotes and file systems with checksums report damage as an error. */
static enum kl_archive_file_state judge_unreadable(struct inspector *in, struct kl_why *why)
{
    struct kl_why ignored;

    in->failed_reads =
        kl_cli_archiver_read_marker(in->archiver, &ignored) ? in->failed_reads + 1 : 0;
    if (in->failed_reads < READ_TRIES) {
        return KL_FILE_UNREADABLE;
    }
    (void)kl_explain(why, "%s/%s cannot be read: %s", in->current.folder.text,
                     kl_archive_expected_at(&in->reading.chains[0], in->reading_at).name.text,
                     why->text);
    return KL_FILE_DAMAGED;
}

/* Reads the next file back. */
static void read_back(struct inspector *in)
{
    enum kl_archive_file_state state;
    struct kl_why why;

    if (in->reading_at == 0 && !list_current(in, &in->reading)) {
        in->next_read_s = kl_cli_monotonic_s() + FAILING_S;
        return;
    }
    state = read_file(in, &in->reading.chains[0], in->reading_at, &why);
    state = state == KL_FILE_UNREADABLE ? judge_unreadable(in, &why) : state;
    if (state != KL_FILE_UNREADABLE) {
        in->failed_reads = 0;
        atomic_store(&in->archiver->reads_fail_us, 0);
    } else if (atomic_load(&in->archiver->reads_fail_us) == 0) {
        atomic_store(&in->archiver->reads_fail_us, kl_os_monotonic_us());
    }
    if (state == KL_FILE_UNREADABLE) {
        say_failure(in, &why);
    } else if (state == KL_FILE_MISSING || state == KL_FILE_DAMAGED) {
        report_damage(in, &why);
    } else if (++in->reading_at > in->reading.chains[0].files_n) {
        in->reading_at = 0;
        in->next_read_s = kl_cli_monotonic_s() + READ_BACK_S;
        return;
    } else {
        return;
    }
    in->next_read_s = kl_cli_monotonic_s() + FAILING_S;
}

/* ---- expired chains ---- */

struct old_chains {
    const struct inspector *in;
    char cluster[KL_ARCHIVE_NAME_LEN];
    uint64_t limit_ms;
    struct kl_archive_catalog catalog;
    bool ok;
    struct kl_why why;
};

/* Lists a chain if it started before the limit. Only such chains can expire or take another's place. */
static void add_if_old(void *arg, const char *name, uint64_t bytes)
{
    struct old_chains *o = arg;
    struct kl_archive_chain named = {};
    char folder[3 * KL_ARCHIVE_NAME_LEN];

    (void)bytes;
    (void)snprintf(folder, sizeof folder, "%s/%s", o->cluster, name);
    if (o->ok && kl_archive_parse_folder(folder, &named) && named.start_ms <= o->limit_ms) {
        o->ok = kl_archive_catalog_add_chain(&o->catalog, o->in->archiver->destination,
                                             named.folder.text, &o->why);
    }
}

/* Reads a chain before it takes the place of another. */
static enum kl_archive_file_state check_successor(struct inspector *in,
                                                  const struct kl_archive_chain *c)
{
    enum kl_archive_file_state state = KL_FILE_INTACT;
    struct kl_why why;

    for (size_t i = 0; i < in->damaged_n && i < DAMAGED_MAX; i++) {
        if (strcmp(in->damaged[i].text, c->folder.text) == 0) {
            return KL_FILE_DAMAGED;
        }
    }
    for (size_t at = 0; at <= c->files_n && strcmp(in->intact.text, c->folder.text) != 0; at++) {
        state =
            atomic_load(&in->archiver->stopping) ? KL_FILE_UNREADABLE : read_file(in, c, at, &why);
        if (state == KL_FILE_DAMAGED) {
            kl_cli_archive_log(in->archiver->cli, KL_CLI_ARCHIVE_FAILURE,
                               "%s, so the chain before it is kept", why.text);
            in->damaged[in->damaged_n++ % DAMAGED_MAX] = c->folder;
        }
        if (state != KL_FILE_INTACT && state != KL_FILE_UNCHECKED) {
            return state;
        }
    }
    in->intact = c->folder;
    return KL_FILE_INTACT;
}

static bool has_expired(struct inspector *in, struct old_chains *o, size_t i, uint64_t keep_ms)
{
    for (;;) {
        const struct kl_archive_chain *next = kl_archive_successor(
            &o->catalog, &o->catalog.chains[i], o->limit_ms, in->current.cluster_ms - keep_ms);
        const enum kl_archive_file_state state =
            next == NULL ? KL_FILE_MISSING : check_successor(in, next);

        if (state != KL_FILE_DAMAGED) {
            return state == KL_FILE_INTACT;
        }
        o->catalog.chains[next - o->catalog.chains].usable_n = 0;
    }
}

static bool remove_chain(const struct inspector *in, const struct kl_archive_chain *c)
{
    struct kl_cli_archiver *a = in->archiver;
    const char *folder = c->folder.text;
    struct kl_why why;

    /* After a long outage, the previous chain can expire before its last file is stored. */
    kl_cli_archiver_abandon(a, folder, NULL);
    /* Storage that keeps each file for some time releases the newest last. If that one goes first, a
     * refusal leaves the chain whole. */
    if ((c->files_n != 0 &&
         !kl_destination_remove_file(a->destination, folder,
                                     kl_archive_expected_at(c, c->files_n).name.text, &why)) ||
        !kl_destination_remove(a->destination, folder, &why)) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "the expired chain %s stays for now: %s",
                           folder, why.text);
        return false;
    }
    kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "removed the expired chain %s", folder);
    /* The report comes second, because a locked bucket refuses many removals. */
    if (kl_cli_audit_removal(a->cli, NULL, folder) != KLUIS_OK) {
        kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "the audit log lacks that removal: %s",
                           kluis_last_error());
    }
    return true;
}

/* Each removal first reads a whole successor, so refusals end the round and delay the next. */
static void remove_chains(struct inspector *in, struct old_chains *o, uint64_t keep_ms)
{
    unsigned refusals = 0;

    in->intact.text[0] = '\0';
    for (size_t i = 0;
         i < o->catalog.n && refusals < REFUSALS_MAX && !atomic_load(&in->archiver->stopping);
         i++) {
        const struct kl_archive_chain *c = &o->catalog.chains[i];

        if (strcmp(c->folder.text, in->current.folder.text) != 0 &&
            has_expired(in, o, i, keep_ms)) {
            refusals += !remove_chain(in, c);
        }
    }
    in->refused_pause_s = refusals == 0 ? 0 : 4 * in->refused_pause_s + FAILING_S;
    in->refused_pause_s = in->refused_pause_s < READ_BACK_S ? in->refused_pause_s : READ_BACK_S;
}

static void remove_expired(struct inspector *in, uint64_t keep_ms)
{
    const struct kl_cli_chain_state *now = &in->current;
    const uint64_t own_ms = kl_cli_wall_ms();
    struct old_chains o = {.in = in, .limit_ms = now->calendar_ms - keep_ms, .ok = true};

    if (keep_ms >= now->calendar_ms || keep_ms >= now->cluster_ms) {
        return;
    }
    if (own_ms > now->calendar_ms + KL_ARCHIVE_CLOCKS_AGREE_MS ||
        now->calendar_ms > own_ms + KL_ARCHIVE_CLOCKS_AGREE_MS) {
        kl_cli_archive_log(in->archiver->cli, KL_CLI_ARCHIVE_FAILURE,
                           "--keep removes nothing, because this machine's clock shows %s and the "
                           "cluster's %s; check the clocks",
                           kl_exact_time(own_ms).text, kl_exact_time(now->calendar_ms).text);
        return;
    }
    (void)snprintf(o.cluster, sizeof o.cluster, "%.*s", (int)strcspn(now->folder.text, "/"),
                   now->folder.text);
    if (!kl_destination_list_folder(in->archiver->destination, o.cluster, add_if_old, &o, &o.why) ||
        !o.ok) {
        say_failure(in, &o.why);
    } else {
        kl_archive_catalog_sort(&o.catalog);
        remove_chains(in, &o, keep_ms);
    }
    kl_archive_catalog_done(&o.catalog);
}

/* ---- the thread ---- */

/* Does one piece of work. Returns false if none is due. */
static bool step(struct inspector *in)
{
    const struct kl_cli_args *args = &in->archiver->cli->args;
    const uint64_t keep_s = args->number[KL_OPT_KEEP_FOR] / 1000;
    struct kl_cli_chain_state chains[KL_CLI_CHAINS_MAX];
    const size_t n = kl_cli_archiver_states(in->archiver, chains);
    uint64_t expire_s = keep_s < LIST_S ? keep_s : LIST_S;

    if (n == 0 || chains[n - 1].abandoned || !atomic_load(&in->archiver->may_write)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        expire_s = chains[i].failing_us != 0 && expire_s > FAILING_S ? FAILING_S : expire_s;
    }
    if (strcmp(chains[n - 1].folder.text, in->current.folder.text) != 0 ||
        chains[n - 1].settled != in->current.settled) {
        in->expired_s = in->listed_number = 0;
        in->listed_s = in->listed_s == 0 ? 0 : kl_cli_monotonic_s();
    }
    if (strcmp(chains[n - 1].folder.text, in->current.folder.text) != 0) {
        in->next_read_s = in->reading_at = in->failed_reads = 0;
    }
    in->current = chains[n - 1];
    if (args->given[KL_OPT_KEEP_FOR] && in->current.calendar_ms != 0 &&
        (in->expired_s == 0 ||
         kl_cli_monotonic_s() > in->expired_s + expire_s + in->refused_pause_s)) {
        remove_expired(in, args->number[KL_OPT_KEEP_FOR]);
        in->expired_s = kl_cli_monotonic_s();
    } else if (in->current.stored.number != 0 &&
               (in->listed_s == 0 ||
                kl_cli_monotonic_s() >= in->listed_s + (in->lacks_file ? LIST_AGAIN_S : LIST_S))) {
        look_for_gaps(in);
    } else if (in->current.settled && kl_cli_monotonic_s() >= in->next_read_s) {
        read_back(in);
    } else {
        return false;
    }
    return true;
}

void *kl_cli_archiver_run_inspector(void *archiver)
{
    struct inspector in = {.archiver = archiver};

    kl_destination_cancel_on(&in.archiver->stopping);
    while (kl_cli_archiver_rest(archiver, step(&in) ? 0 : TICK_US)) {
    }
    kl_archive_catalog_done(&in.reading);
    return NULL;
}
