/* Chooses the chain and the time that a restore from an archive uses; see restore_archive.h. */
#include "server/recover/restore_archive.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "common/os/user_time.h"

#define NEWEST UINT64_MAX

enum { HOUR_MS = 3600000, DAY_MS = 24 * HOUR_MS };

struct search {
    const struct kl_restore_source *source;
    uint64_t to_ms; /* The time that the operator has asked for. */
    struct kl_open_archive archive;
    const char *cluster;
    const struct kl_archive_chain *listed; /* The chosen chain. */
    struct kl_cluster_replay replay;
    struct kl_why why;
};

/* ---- choosing ---- */

static void show(const struct kl_archive_catalog *catalog)
{
    struct kl_archive_period period;
    struct kl_archive_part part;
    struct kl_why why;

    for (size_t i = 0; i < catalog->n; i++) {
        const struct kl_archive_chain *c = &catalog->chains[i];

        if (i == 0 || strcmp(c->cluster, c[-1].cluster) != 0) {
            (void)printf("found cluster %s\n", c->cluster);
        }
        for (size_t at = 0; kl_archive_next_period(c, &at, &period);) {
            while (kl_archive_next_part(catalog, c, &period, &part)) {
                if (!part.skipped) {
                    (void)printf("  %s to %s, seal %s\n", kl_exact_time(part.from_ms).text,
                                 kl_exact_time(part.until_ms).text, c->seal);
                }
            }
        }
        if (c->files_n == 0) {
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
    const struct kl_archive_catalog *catalog = &s->archive.catalog;
    const char *wanted = s->source->cluster;
    const struct kl_archive_chain *newest = NULL;
    bool several = false;

    for (const struct kl_archive_chain *c = catalog->chains; c != catalog->chains + catalog->n;
         c++) {
        if (c->files_n == 0) {
            continue;
        }
        several = several || (newest != NULL && strcmp(newest->cluster, c->cluster) != 0);
        newest = c;
        s->listed = wanted != NULL && strcmp(wanted, c->folder.text) == 0 ? c : s->listed;
        if (wanted == NULL || strcmp(wanted, c->cluster) == 0 || s->listed == c) {
            s->cluster = c->cluster;
        }
    }
    if (newest == NULL) {
        return kl_explain(
            &s->why,
            "%s holds no complete chain; give the destination of kluis archive run, or "
            "the file of a cluster backup",
            s->source->from);
    }
    if (s->cluster == NULL) {
        return kl_explain(&s->why, "the archive has no complete chain of cluster %s", wanted);
    }
    if (strcmp(s->cluster, newest->cluster) != 0) {
        (void)printf("cluster %s is newer than the chosen one, and reaches %s\n", newest->cluster,
                     kl_exact_time(newest->cluster_end_ms).text);
    }
    return wanted != NULL || !several ||
           kl_explain(
               &s->why,
               "the archive holds several clusters, as it does after a restore or a recovery; "
               "choose one with %s ID; the newest is %s",
               s->source->cluster_option, newest->cluster);
}

/* Returns the last time up to limit_ms in the other chains that do not need the seal `other_than`. */
static uint64_t last_time(const struct search *s, uint64_t limit_ms, const char *other_than)
{
    const struct kl_archive_catalog *catalog = &s->archive.catalog;
    uint64_t last_ms = 0;

    for (const struct kl_archive_chain *c = catalog->chains; c != catalog->chains + catalog->n;
         c++) {
        const uint64_t ms = kl_archive_last_reliable_time(catalog, c, limit_ms);

        if (ms > last_ms && c != s->listed && strcmp(c->cluster, s->cluster) == 0 &&
            strcmp(c->seal, other_than) != 0) {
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

/* Returns true if the names of a chain claim the time, although no chain was chosen for it. */
static bool was_skipped(const struct search *s)
{
    const struct kl_archive_catalog *catalog = &s->archive.catalog;

    for (size_t i = 0; s->listed == NULL && i < catalog->n; i++) {
        if (strcmp(catalog->chains[i].cluster, s->cluster) == 0 &&
            kl_archive_files_for_metadata(&catalog->chains[i], s->to_ms) != 0) {
            return true;
        }
    }
    return false;
}

static bool choose_chain(struct search *s)
{
    const struct kl_archive_catalog *catalog = &s->archive.catalog;
    const struct kl_archive_chain *rival = NULL;

    if (s->to_ms == NEWEST) {
        s->listed = s->listed != NULL ? s->listed : kl_archive_newest(catalog, s->cluster);
        return true;
    }
    if (s->listed == NULL) {
        s->listed = kl_archive_chain_for(catalog, s->cluster, s->to_ms, &rival);
    }
    if (rival != NULL) {
        return kl_explain(&s->why,
                          "--to: %s is ambiguous, because the clocks were set back to %s after it; "
                          "choose the earlier state with %s %s, or the later one with %s %s",
                          kl_exact_time(s->to_ms).text, kl_exact_time(rival->start_ms).text,
                          s->source->cluster_option, s->listed->folder.text,
                          s->source->cluster_option, rival->folder.text);
    }
    if (s->listed == NULL || kl_archive_files_for_metadata(s->listed, s->to_ms) == 0) {
        (void)kl_explain(&s->why, "--to: no period of the archive contains %s%s",
                         kl_exact_time(s->to_ms).text,
                         was_skipped(s) ? ", which wrong clocks have jumped over" : "");
        s->listed = NULL;
        suggest_time(s, 0, s->to_ms, "");
        return false;
    }
    return true;
}

/* ---- checking ---- */

/* Explains what remains after the chosen chain has failed beyond `files_n` of its files. */
static enum kl_status chain_failed(struct search *s, enum kl_status st, size_t files_n)
{
    struct kl_archive_chain intact = *s->listed;
    const uint64_t before_ms = s->listed->start_ms - 1;

    intact.usable_n = files_n;
    if (st == KL_CRYPTO) {
        (void)kl_explain(&s->why, "%s; this period needs the seal %s", s->why.text, intact.seal);
        suggest_time(s, 0, before_ms, intact.seal);
    } else if ((st >= KL_BLOB_MALFORMED && st <= KL_BLOB_KIND) || st == KL_UNAVAILABLE) {
        suggest_time(s, kl_archive_last_time(&intact, s->to_ms), before_ms, "");
    }
    return st == KL_UNAVAILABLE ? KL_IO : st;
}

/* Obtains the seal, and opens the keys of the chosen chain with it. */
static enum kl_status unlock(struct search *s, const struct kl_config *config,
                             struct kl_restore_file **out)
{
    const char *folder = s->listed->folder.text;
    char name[KL_ARCHIVE_NAME_LEN + sizeof KL_ARCHIVE_BASE_NAME];
    int fd = -1;
    enum kl_status st = kl_open_archive_chain(&s->archive, s->listed, &s->replay.chain, &s->why);

    if (st != KL_OK) {
        return st;
    }
    if (!kl_destination_get(s->replay.chain->directory, folder, KL_ARCHIVE_BASE_NAME, &fd,
                            &s->why)) {
        return KL_IO;
    }
    (void)snprintf(name, sizeof name, "%s/" KL_ARCHIVE_BASE_NAME, folder);
    st = kl_restore_file_adopt(fd, name, config, out, s->why.text, sizeof s->why.text);
    s->archive.keys.seal = st == KL_OK ? kl_restore_file_seal(*out) : NULL;
    return st;
}

/* Checks the files of the chosen chain that s->replay.to_ms needs. */
static enum kl_status check_chain(struct search *s)
{
    const uint64_t to_ms = s->replay.to_ms;
    const size_t files_n = kl_archive_files_for(s->listed, to_ms);
    enum kl_status st = kl_open_archive_chain(&s->archive, s->listed, &s->replay.chain, &s->why);

    if (st != KL_OK) {
        return chain_failed(s, st, 0);
    }
    st = kl_check_archive_chain(s->replay.chain, files_n != 0 ? files_n : SIZE_MAX, &s->why);
    /* Files after the time can only add groups that fall short without them. */
    if (st != KL_OK && st != KL_IO && st != KL_UNAVAILABLE && files_n == 0 && to_ms != NEWEST &&
        s->replay.chain->files_n >= kl_archive_files_for_metadata(s->listed, to_ms)) {
        (void)printf("%s\n", s->why.text);
        return KL_OK;
    }
    return st == KL_OK ? st : chain_failed(s, st, s->replay.chain->files_n);
}

static uint64_t end_of(const struct search *s, size_t group)
{
    return s->replay.groups[group].run.until_ms;
}

/* Moves the cut to the newest time that all groups share, unless that would give up much. */
static enum kl_status choose_shared_time(struct search *s)
{
    const struct kl_archive_chain *newest = s->listed;
    struct kl_archive_catalog candidates = s->archive.catalog;
    struct kl_archive_shared shared;
    uint16_t first = 0;
    uint16_t last = 0;

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        const bool active = s->replay.chain->active_last[id];
        const enum kl_status st = active ? kl_cluster_replay_find(&s->replay, id, &s->why) : KL_OK;

        if (st != KL_OK) {
            return st;
        }
        first = active && end_of(s, id) < end_of(s, first) ? id : first;
        last = active && end_of(s, id) > end_of(s, last) ? id : last;
    }
    if (s->source->cluster != NULL && strcmp(s->source->cluster, newest->folder.text) == 0) {
        candidates.n = (size_t)(newest - candidates.chains) + 1;
    }
    shared = kl_archive_newest_shared(&candidates, s->cluster);
    if (shared.chain != NULL && strcmp(shared.chain->seal, newest->seal) == 0 &&
        end_of(s, last) < shared.until_ms + KL_ARCHIVE_LAGGING_MS &&
        (int64_t)newest->files[newest->files_n - 1].cluster_ms <
            shared.cluster_ms + KL_ARCHIVE_LAGGING_MS) {
        s->listed = shared.chain;
        s->replay.to_ms = shared.until_ms;
        return check_chain(s);
    }
    (void)kl_explain(
        &s->why,
        "group %u lags: other groups were archived until %s; give --newest-per-group for "
        "the newest state of each",
        (unsigned)first, kl_exact_time(end_of(s, last)).text);
    if (shared.chain != NULL) {
        (void)kl_explain(&s->why, "%s, or --to %s for the last moment that all groups share",
                         s->why.text, kl_exact_time(shared.until_ms).text);
    }
    return KL_INVALID_ARGUMENT;
}

/* Names each group that ends before the time. Returns false if the operator has not allowed any. */
static bool accept_short_groups(struct search *s, uint64_t time_ms)
{
    size_t short_n = 0;

    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        if (!s->replay.into->groups[id].active || end_of(s, id) >= time_ms) {
            continue;
        }
        short_n++;
        if (s->replay.groups[id].chain == NULL) {
            (void)printf("group %zu is not in the archive by then, so its vaults are left out\n",
                         id);
        } else {
            (void)printf("group %zu falls short: its vaults are as of %s\n", id,
                         kl_exact_time(end_of(s, id)).text);
        }
    }
    (void)fflush(stdout);
    if (short_n == 0 || s->source->newest_per_group) {
        return true;
    }
    (void)kl_explain(
        &s->why,
        "%zu of the groups cannot be restored to %s; add --newest-per-group to take them "
        "as they were last archived",
        short_n, kl_exact_time(time_ms).text);
    s->listed = NULL;
    suggest_time(s, 0, time_ms, "");
    return false;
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

static void show_reached(const struct search *s)
{
    const uint64_t now_ms = kl_real_clock.wall_ms(kl_real_clock.ctx);
    uint64_t reached_ms = s->replay.to_ms;
    bool falls_short = false;

    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        if (s->replay.into->groups[id].present && end_of(s, id) < reached_ms) {
            reached_ms = end_of(s, id);
        }
        falls_short =
            falls_short || (s->replay.into->groups[id].active && end_of(s, id) < s->to_ms);
    }
    if (s->to_ms != NEWEST) {
        (void)printf("reached %s%s\n", kl_exact_time(s->to_ms).text,
                     falls_short ? " in the other groups" : "");
        return;
    }
    (void)printf("reached %s%s\n", kl_exact_time(reached_ms).text,
                 s->replay.to_ms == NEWEST ? " or later in each group" : "");
    if (now_ms >= end_of(s, 0) + 2 * HOUR_MS) {
        const uint64_t age_ms = now_ms - end_of(s, 0);
        const bool in_days = age_ms >= 2 * DAY_MS;

        (void)printf("this archive ends %llu %s ago; check that it is the newest copy\n",
                     (unsigned long long)(age_ms / (in_days ? DAY_MS : HOUR_MS)),
                     in_days ? "days" : "hours");
    }
}

/* The chains from before a reseal cannot be opened, but may have the vaults of a lost region. */
static void mention_earlier_seal(const struct search *s)
{
    const struct kl_archive_catalog *catalog = &s->archive.catalog;

    for (size_t i = (size_t)(s->listed - catalog->chains); i-- > 0;) {
        const struct kl_archive_chain *c = &catalog->chains[i];
        const uint64_t last_ms = kl_archive_last_time(c, s->listed->start_ms);

        if (strcmp(c->cluster, s->cluster) == 0 && strcmp(c->seal, s->listed->seal) != 0 &&
            last_ms != 0) {
            (void)printf("a vault that is left out may be in an earlier chain; give kluisd "
                         "extract-vault the seal %s and --to %s\n",
                         c->seal, kl_exact_time(last_ms).text);
            return;
        }
    }
}

static enum kl_status replay_chosen(struct search *s)
{
    struct kl_buf notes = KL_BUF(SIZE_MAX);
    enum kl_status st = check_chain(s);

    if (st == KL_OK && s->to_ms == NEWEST && !s->source->newest_per_group) {
        st = choose_shared_time(s);
    }
    if (st != KL_OK) {
        return st;
    }
    st = kl_cluster_replay_begin(&s->replay, &s->why);
    if (st != KL_OK) {
        return chain_failed(s, st, 0);
    }
    if (!accept_short_groups(s, s->replay.to_ms == NEWEST ? end_of(s, 0) - KL_ARCHIVE_LAGGING_MS
                                                          : s->replay.to_ms)) {
        return KL_INVALID_ARGUMENT;
    }
    st = kl_cluster_replay_finish(&s->replay, &notes, &s->why);
    if (st == KL_OK) {
        (void)printf("%.*s", (int)notes.len, notes.len == 0 ? "" : (const char *)notes.ptr);
        if (s->source->newest_per_group) {
            mention_earlier_seal(s);
        }
        show_reached(s);
    }
    kl_buf_wipe(&notes);
    return st == KL_OK ? st : chain_failed(s, st, 0);
}

/* ---- the later history ---- */

/* Replays as much of a chain as is intact. */
static enum kl_status replay_later(struct search *s, const struct kl_archive_chain *listed,
                                   struct kl_later_history *later)
{
    struct kl_cluster_replay *r = &s->replay;
    struct kl_buf notes = KL_BUF(SIZE_MAX);
    enum kl_status st = kl_open_archive_chain(&s->archive, listed, &r->chain, &s->why);

    if (st != KL_OK) {
        return st;
    }
    st = kl_check_archive_chain(r->chain, SIZE_MAX, &s->why);
    if (r->chain->files_n == 0 || st == KL_IO || st == KL_NO_MEMORY) {
        return st;
    }
    if (st != KL_OK && later->unread.text[0] == '\0') {
        later->unread = s->why;
    }
    r->to_ms = NEWEST;
    r->replayed = NULL;
    r->into = kl_scratch_new(&s->why);
    st = r->into == NULL ? KL_IO : kl_cluster_replay_begin(r, &s->why);
    if (st == KL_OK) {
        st = kl_cluster_replay_finish(r, &notes, &s->why);
    }
    kl_buf_wipe(&notes);
    if (st != KL_OK) {
        kl_scratch_free(r->into);
        return st;
    }
    later->state = r->into;
    later->until_ms = end_of(s, 0);
    return KL_OK;
}

/* Tries the chains from the newest to the chosen one. A failure of this machine ends the restore. */
static enum kl_status read_later(struct search *s, struct kl_later_history *later)
{
    const struct kl_archive_chain *chains = s->archive.catalog.chains;

    for (size_t i = s->archive.catalog.n;
         later->state == NULL && i-- > (size_t)(s->listed - chains);) {
        enum kl_status st = KL_CRYPTO;

        if (strcmp(chains[i].cluster, s->cluster) != 0) {
            continue;
        }
        if (strcmp(chains[i].seal, s->listed->seal) == 0) {
            st = replay_later(s, &chains[i], later);
        } else {
            later->seal_replaced = true;
            (void)kl_explain(&s->why, "from %s on, the archive needs the later seal %s",
                             kl_exact_time(chains[i].start_ms).text, chains[i].seal);
        }
        if (st == KL_IO || st == KL_NO_SPACE || st == KL_NO_MEMORY) {
            return st;
        }
        if (st != KL_OK) {
            later->unread = s->why;
        }
    }
    /* kl_open_archive_chain() renews a chain's pointers into the archive, so that can move. */
    later->archive = s->archive;
    later->chain = s->listed;
    s->archive = (struct kl_open_archive){};
    return KL_OK;
}

/* Notes what may follow the last entry that was read, and may have withdrawn access. */
static void note_continuation(const struct kl_archive_catalog *catalog, const char *cluster,
                              struct kl_why *unread)
{
    const char *newest = catalog->chains[catalog->n - 1].cluster;

    if (kl_archive_ends_cleanly(kl_archive_newest(catalog, cluster), unread) &&
        strcmp(newest, cluster) != 0) {
        (void)kl_explain(unread, "the newer cluster %s may have been restored from this one",
                         newest);
    }
}

static enum kl_status restore(struct search *s, const struct kl_config *config,
                              struct kl_restored_state *out)
{
    struct kl_user_time to = {0, 0};
    const char *wrong = s->source->to == NULL ? NULL : kl_user_time_read(s->source->to, 0, &to);
    enum kl_status st;
    bool is_newest;

    if (wrong != NULL) {
        (void)kl_explain(&s->why, "--to must be a time, not \"%s\": %s", s->source->to, wrong);
        return KL_INVALID_ARGUMENT;
    }
    s->to_ms = s->source->to == NULL ? s->to_ms : to.ms;
    if (!kl_archive_catalog_read(s->source->from, &s->archive.catalog, &s->why)) {
        return KL_IO;
    }
    show(&s->archive.catalog);
    if (!kl_archive_is_not_nested(s->source->from, &s->archive.catalog, &s->why) ||
        !choose_cluster(s) || !choose_chain(s)) {
        return KL_INVALID_ARGUMENT;
    }
    s->replay.archive = &s->archive;
    s->replay.to_ms = s->to_ms;
    s->replay.replayed = s->source->show_digests ? show_digest : NULL;
    s->replay.into = out->state = kl_scratch_new(&s->why);
    if (out->state == NULL) {
        return KL_IO;
    }
    st = unlock(s, config, &out->file);
    if (st != KL_OK) {
        return chain_failed(s, st, 0);
    }
    is_newest =
        s->to_ms == NEWEST && s->listed == kl_archive_newest(&s->archive.catalog, s->cluster);
    st = replay_chosen(s);
    note_continuation(&s->archive.catalog, s->cluster, &out->later.unread);
    return st == KL_OK && !is_newest ? read_later(s, &out->later) : st;
}

enum kl_status kl_restore_archive(const struct kl_restore_source *source,
                                  const struct kl_config *config, struct kl_restored_state *out,
                                  struct kl_why *why)
{
    struct search s = {.source = source, .to_ms = NEWEST, .archive.from = source->from};
    const enum kl_status st = restore(&s, config, out);

    (void)fflush(stdout);
    if (st != KL_OK) {
        *why = s.why;
    }
    kl_open_archive_done(&s.archive);
    return st;
}

void kl_restored_state_done(struct kl_restored_state *restored)
{
    kl_open_archive_done(&restored->later.archive);
    kl_scratch_free(restored->later.state);
    kl_scratch_free(restored->state);
    kl_restore_file_close(restored->file);
}
