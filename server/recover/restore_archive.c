/* Chooses the chain and the time that a restore from an archive uses; see restore_archive.h. */
#include "server/recover/restore_archive.h"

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
    struct kl_scratch_cluster *state;
    struct kl_why why;
};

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
    s->chain.directory = remote ? s->state->dir.path : s->source->from;
    if ((remote &&
         !kl_destination_download(s->source->from, folder, s->state->dir.path, &s->why)) ||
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
                               .into = s->state,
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

static enum kl_status replay_into(struct search *s, const struct kl_config *config,
                                  struct kl_restore_file **file, struct kl_scratch_cluster **state)
{
    enum kl_status st;

    *state = s->state = kl_scratch_new(&s->why);
    if (s->state == NULL) {
        return KL_IO;
    }
    st = open_base(s, config, file);
    return st == KL_OK ? replay_chain(s, *file) : chain_failed(s, st, 0);
}

static void read_later(struct search *s, const struct kl_config *config,
                       struct kl_later_history *later)
{
    const struct kl_restore_source newest = {.from = s->source->from, .newest_per_group = true};
    struct search rest = {
        .source = &newest, .to_ms = NEWEST, .catalog = s->catalog, .cluster = s->cluster};
    struct kl_restore_file *file = NULL;

    rest.chain.listed = kl_archive_newest(&s->catalog, s->cluster);
    later->seal_replaced = strcmp(rest.chain.listed->seal, s->chain.listed->seal) != 0;
    if (replay_into(&rest, config, &file, &later->state) != KL_OK) {
        kl_scratch_free(later->state);
        later->state = NULL;
        later->unread = rest.why;
    }
    later->until_ms = rest.chain.until_ms;
    kl_restore_file_close(file);
}

enum kl_status kl_restore_archive(const struct kl_restore_source *source,
                                  const struct kl_config *config, struct kl_restored_state *out,
                                  struct kl_why *why)
{
    struct search s = {.source = source, .to_ms = NEWEST};
    enum kl_status st = KL_INVALID_ARGUMENT;

    if (source->to != NULL && source->newest_per_group) {
        (void)kl_explain(&s.why, "give either --to or --newest-per-group");
    } else if (source->to != NULL && !kl_datetime_parse_ms(source->to, &s.to_ms)) {
        (void)kl_explain(&s.why, "--to must be a time with a zone, such as 2026-01-02T14:05:00Z or "
                                 "2026-01-02T15:05:00.250+01:00");
    } else if (!kl_archive_catalog_read(source->from, &s.catalog, &s.why)) {
        st = KL_IO;
    } else {
        show(&s.catalog);
        if (choose_cluster(&s) && choose_chain(&s)) {
            st = replay_into(&s, config, &out->file, &out->state);
        }
    }
    if (st == KL_OK && source->to != NULL) {
        read_later(&s, config, &out->later);
    }
    *why = s.why;
    kl_archive_catalog_done(&s.catalog);
    return st;
}

void kl_restored_state_done(struct kl_restored_state *restored)
{
    kl_scratch_free(restored->later.state);
    kl_scratch_free(restored->state);
    kl_restore_file_close(restored->file);
}
