/* Chooses the chain and the time that a restore from an archive uses; see restore_source.h. */
#include "server/recover/restore_source.h"

#include "common/names.h"
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "server/recover/replay.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define NEWEST UINT64_MAX

enum { LAGGING_MS = 15000 }; /* A group that ends this long before another needs a decision. */

struct search {
    const struct kl_restore_source *source;
    uint64_t to_ms;
    struct kl_archive_catalog catalog;
    const char *cluster;
    struct kl_checked_chain chain;
    char scratch[PATH_MAX];
    pid_t cleaner;
    int cleaner_fd;
    struct kl_why why;
};

/* ---- the scratch directory ---- */

/* The replayed stores hold purged data, which nothing would shred. A child process therefore removes
 * them when this one closes the pipe, even if it is killed. */
static void clean_at_end(const char *dir, const int ends[2])
{
    sigset_t all;
    size_t n;
    char byte;

    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_BLOCK, &all, NULL);
    (void)close(ends[1]);
    (void)kl_os_read_all(ends[0], &byte, 1, &n);
    _exit(kl_os_remove_tree(dir) ? 0 : 1);
}

static bool make_scratch(struct search *s)
{
    int ends[2];

    (void)snprintf(s->scratch, sizeof s->scratch, "%s/kluis-restore-XXXXXX", kl_os_temporary_dir());
    if (mkdtemp(s->scratch) == NULL || pipe2(ends, O_CLOEXEC) != 0) {
        return kl_explain(&s->why, "cannot create a directory in %s: %s; set TMPDIR to another one",
                          kl_os_temporary_dir(), strerror(errno));
    }
    s->cleaner = fork();
    if (s->cleaner == 0) {
        clean_at_end(s->scratch, ends);
    }
    (void)close(ends[0]);
    s->cleaner_fd = ends[1];
    return true;
}

static void remove_scratch(const struct search *s)
{
    /* The module of an HSM may have started a process that also holds the pipe. */
    if (s->cleaner > 0 && kill(s->cleaner, SIGKILL) == 0) {
        (void)waitpid(s->cleaner, NULL, 0);
    }
    (void)close(s->cleaner_fd);
    (void)kl_os_remove_tree(s->scratch);
}

/* ---- choosing ---- */

static void show(const struct kl_archive_catalog *catalog)
{
    struct kl_why why;

    for (size_t i = 0; i < catalog->n; i++) {
        const struct kl_archive_chain *c = &catalog->chains[i];
        const struct kl_archive_period period = kl_archive_period_of(c);

        if (i == 0 || strcmp(c->cluster, c[-1].cluster) != 0) {
            (void)printf("found cluster %s\n", c->cluster);
        }
        if (c->usable_n != 0) {
            (void)printf("  %s to %s, seal %s\n", kl_exact_time(period.from_ms).text,
                         kl_exact_time(period.until_ms).text, c->seal);
        } else if (c->files_n == 0) {
            (void)printf("  %s has no segments, and may be incomplete\n", c->folder.text);
        }
        if (!kl_archive_is_intact(c, &why) || !kl_archive_ends_cleanly(c, &why)) {
            (void)printf("  %s\n", why.text);
        }
    }
    if (catalog->foreign_n != 0) {
        (void)printf("%s\n", catalog->foreign.text);
    }
    (void)fflush(stdout);
}

static bool choose_cluster(struct search *s)
{
    const char *wanted = s->source->cluster;

    for (size_t i = 0; i < s->catalog.n; i++) {
        const struct kl_archive_chain *c = &s->catalog.chains[i];

        if (c->files_n == 0 || (wanted != NULL && strcmp(wanted, c->cluster) != 0)) {
            continue;
        }
        if (s->cluster != NULL && strcmp(s->cluster, c->cluster) != 0) {
            return kl_explain(&s->why,
                              "the archive holds several clusters, as it does after a "
                              "restore or a recovery; choose one with %s ID",
                              s->source->cluster_option);
        }
        s->cluster = c->cluster;
    }
    return s->cluster != NULL ||
           (wanted != NULL
                ? kl_explain(&s->why, "the archive has no complete chain of cluster %s", wanted)
                : kl_explain(&s->why,
                             "%s holds no complete chain; give the destination of kluis "
                             "archive run, or the file of a cluster backup",
                             s->source->from));
}

/* Returns the last time up to limit_ms in the other chains that do not need the seal `other_than`. */
static uint64_t last_time(const struct search *s, uint64_t limit_ms, const char *other_than)
{
    uint64_t last_ms = 0;

    for (size_t i = 0; i < s->catalog.n; i++) {
        const struct kl_archive_chain *c = &s->catalog.chains[i];
        const struct kl_archive_period period = kl_archive_period_of(c);
        const uint64_t ms = period.until_ms < limit_ms ? period.until_ms : limit_ms;

        if (c != s->chain.listed && strcmp(c->cluster, s->cluster) == 0 &&
            strcmp(c->seal, other_than) != 0 && period.from_ms <= limit_ms && ms > last_ms) {
            last_ms = ms;
        }
    }
    return last_ms;
}

/* Adds the last time that can be restored to the explanation: reached_ms or, if that is 0, a time
 * up to limit_ms. */
static void suggest_time(struct search *s, uint64_t reached_ms, uint64_t limit_ms,
                         const char *other_than)
{
    const uint64_t last_ms = reached_ms != 0 ? reached_ms : last_time(s, limit_ms, other_than);
    const uint64_t overlap_ms = last_time(s, s->to_ms, other_than);

    if (last_ms != 0) {
        (void)kl_explain(&s->why, "%s; the last earlier time that %s is --to %s", s->why.text,
                         other_than[0] == '\0' ? "can be restored" : "needs another seal",
                         kl_exact_time(last_ms).text);
    } else if (other_than[0] == '\0') {
        (void)kl_explain(&s->why, "%s; no earlier time can be restored", s->why.text);
    }
    if (overlap_ms > last_ms) {
        (void)kl_explain(&s->why, "%s; if you move this folder away, another chain reaches %s",
                         s->why.text, kl_exact_time(overlap_ms).text);
    }
}

/* Of several chains that cover the time, the last needs the shortest replay. */
static bool choose_chain(struct search *s)
{
    s->chain.listed = s->to_ms == NEWEST ? kl_archive_newest(&s->catalog, s->cluster) : NULL;
    for (size_t i = 0; i < s->catalog.n; i++) {
        const struct kl_archive_chain *c = &s->catalog.chains[i];
        const struct kl_archive_period period = kl_archive_period_of(c);

        if (strcmp(c->cluster, s->cluster) == 0 && period.from_ms <= s->to_ms &&
            s->to_ms <= period.until_ms) {
            s->chain.listed = c;
        }
    }
    if (s->chain.listed == NULL) {
        (void)kl_explain(&s->why, "--to: no period of the archive contains %s",
                         kl_exact_time(s->to_ms).text);
        suggest_time(s, 0, s->to_ms, "");
    }
    return s->chain.listed != NULL;
}

/* Returns false if the newest common time would give up much that other groups have. */
static bool groups_end_together(struct search *s)
{
    const struct kl_checked_group *groups = s->chain.groups;
    unsigned first = 0;
    unsigned last = 0;

    for (unsigned id = 1; id < KL_GROUPS_MAX; id++) {
        first = groups[id].base != 0 && groups[id].until_ms < groups[first].until_ms ? id : first;
        last = groups[id].until_ms > groups[last].until_ms ? id : last;
    }
    return groups[last].until_ms - groups[first].until_ms < LAGGING_MS ||
           kl_explain(
               &s->why,
               "group %u lags: other groups were archived until %s; give --to %s for the last "
               "moment that all groups share, or --newest-per-group for the newest state of each",
               first, kl_exact_time(groups[last].until_ms).text,
               kl_exact_time(s->chain.until_ms).text);
}

/* ---- replaying ---- */

static void show_digest(const struct kl_replayed_group *group)
{
    char digest[2 * sizeof group->digest + 1];

    kl_hex_encode(group->digest, sizeof group->digest, digest);
    (void)printf("replayed %llu entries of group %u, up to entry %llu, digest %s\n",
                 (unsigned long long)group->entries, (unsigned)group->id,
                 (unsigned long long)group->index, digest);
    (void)fflush(stdout);
}

static enum kl_status open_base(struct search *s, const struct kl_config *config,
                                struct kl_restore_file **out)
{
    const char *folder = s->chain.listed->folder.text;
    const bool remote = kl_destination_is_remote(s->source->from);
    char name[KL_ARCHIVE_NAME_LEN + sizeof KL_ARCHIVE_BASE_NAME];
    int fd = -1;

    if (s->chain.listed->usable_n == 0 && !kl_archive_is_intact(s->chain.listed, &s->why)) {
        return KL_BLOB_TRUNCATED;
    }
    s->chain.directory = remote ? s->scratch : s->source->from;
    if ((remote && !kl_destination_download(s->source->from, folder, s->scratch, &s->why)) ||
        !kl_destination_get(s->chain.directory, folder, KL_ARCHIVE_BASE_NAME, &fd, &s->why)) {
        return KL_IO;
    }
    (void)snprintf(name, sizeof name, "%s/" KL_ARCHIVE_BASE_NAME, folder);
    return kl_restore_file_adopt(fd, name, config, out, s->why.text, sizeof s->why.text);
}

/* Explains what remains after the chosen chain has failed beyond reached_ms, or wholly with 0. */
static enum kl_status chain_failed(struct search *s, enum kl_status st, uint64_t reached_ms)
{
    const struct kl_archive_chain *c = s->chain.listed;
    const uint64_t before_ms =
        (c->usable_n == 0 ? c->start_ms : kl_archive_period_of(c).from_ms) - 1;

    if (st == KL_CRYPTO) {
        (void)kl_explain(&s->why, "%s; this period needs the seal %s", s->why.text, c->seal);
        suggest_time(s, 0, before_ms, c->seal);
    } else if (st >= KL_BLOB_MALFORMED && st <= KL_BLOB_KIND) {
        suggest_time(s, reached_ms > before_ms ? reached_ms : 0, before_ms, "");
    }
    return st;
}

static enum kl_status replay_chain(struct search *s, struct kl_restore_file *base)
{
    struct kl_replay replay = {.chain = &s->chain,
                               .to_ms = s->to_ms,
                               .scratch = s->scratch,
                               .replayed = s->source->show_digests ? show_digest : NULL};
    enum kl_status st;

    s->chain.ring = kl_restore_file_keyring(base);
    st = kl_check_archive_chain(&s->chain, s->to_ms, &s->why);
    if (st != KL_OK) {
        return chain_failed(s, st, s->chain.until_ms);
    }
    if (s->to_ms == NEWEST && !s->source->newest_per_group) {
        if (!groups_end_together(s)) {
            return KL_INVALID_ARGUMENT;
        }
        replay.to_ms = s->chain.until_ms;
    }
    st = kl_replay(&replay, base, &s->why);
    if (st != KL_OK) {
        return chain_failed(s, st, 0);
    }
    (void)printf("reached %s%s\n",
                 kl_exact_time(replay.to_ms == NEWEST ? s->chain.until_ms : replay.to_ms).text,
                 replay.to_ms == NEWEST ? " or later in each group" : "");
    return KL_OK;
}

static enum kl_status open_archive(struct search *s, const struct kl_config *config,
                                   struct kl_restore_file **out)
{
    struct kl_restore_file *base = NULL;
    enum kl_status st;

    if (!kl_archive_catalog_read(s->source->from, &s->catalog, &s->why)) {
        return KL_IO;
    }
    show(&s->catalog);
    if (!choose_cluster(s) || !choose_chain(s)) {
        return KL_INVALID_ARGUMENT;
    }
    if (!make_scratch(s)) {
        return KL_IO;
    }
    st = open_base(s, config, &base);
    st = st == KL_OK ? replay_chain(s, base) : chain_failed(s, st, 0);
    remove_scratch(s);
    if (st == KL_OK) {
        *out = base;
    } else {
        kl_restore_file_close(base);
    }
    return st;
}

enum kl_status kl_restore_source_open(const struct kl_restore_source *source,
                                      const struct kl_config *config, struct kl_restore_file **out,
                                      char *err, size_t err_len)
{
    struct search s = {.source = source, .to_ms = NEWEST};
    enum kl_status st = KL_INVALID_ARGUMENT;
    struct stat info;
    const bool remote = kl_destination_is_remote(source->from);
    const bool exists = !remote && stat(source->from, &info) == 0;

    if (!remote && !(exists && S_ISDIR(info.st_mode))) {
        if (!exists ||
            (source->to == NULL && source->cluster == NULL && !source->newest_per_group)) {
            return kl_restore_file_open(source->from, config, out, err, err_len);
        }
        (void)kl_explain(&s.why,
                         "--to, %s and --newest-per-group need an archive, but %s is "
                         "a single backup",
                         source->cluster_option, source->from);
    } else if (source->to != NULL && source->newest_per_group) {
        (void)kl_explain(&s.why, "give either --to or --newest-per-group");
    } else if (source->to != NULL && !kl_datetime_parse_ms(source->to, &s.to_ms)) {
        (void)kl_explain(&s.why, "--to must be a time with a zone, such as 2026-01-02T14:05:00Z or "
                                 "2026-01-02T15:05:00.250+01:00");
    } else {
        st = open_archive(&s, config, out);
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s", s.why.text);
    }
    kl_archive_catalog_done(&s.catalog);
    return st;
}
