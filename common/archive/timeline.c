/* Implements timeline.h. */
#include "common/archive/timeline.h"

static bool has_period(const struct kl_archive_file *f)
{
    return f->from_ms <= f->until_ms;
}

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* ---- one chain ---- */

bool kl_archive_next_period(const struct kl_archive_chain *chain, size_t *at,
                            struct kl_archive_period *out)
{
    bool found = false;

    for (; *at < chain->usable_n; ++*at) {
        const struct kl_archive_file *f = &chain->files[*at];

        if (has_period(f) && !found) {
            *out = (struct kl_archive_period){f->from_ms, f->until_ms};
            found = true;
        } else if (has_period(f) && f->from_ms > out->until_ms) {
            break;
        } else if (has_period(f)) {
            out->until_ms = later(out->until_ms, f->until_ms);
        }
    }
    return found;
}

uint64_t kl_archive_last_time(const struct kl_archive_chain *chain, uint64_t limit_ms)
{
    struct kl_archive_period period;
    uint64_t last_ms = 0;

    for (size_t at = 0; kl_archive_next_period(chain, &at, &period);) {
        if (period.from_ms <= limit_ms) {
            last_ms = later(last_ms, period.until_ms < limit_ms ? period.until_ms : limit_ms);
        }
    }
    return last_ms;
}

uint64_t kl_archive_end_ms(const struct kl_archive_chain *chain)
{
    uint64_t end_ms = 0;

    for (size_t i = 0; i < chain->usable_n; i++) {
        end_ms = later(end_ms, chain->files[i].newest_ms);
    }
    return end_ms;
}

size_t kl_archive_files_for(const struct kl_archive_chain *chain, uint64_t to_ms)
{
    for (size_t i = 0; i < chain->usable_n; i++) {
        const struct kl_archive_file *f = &chain->files[i];

        if (has_period(f) && f->from_ms <= to_ms && to_ms <= f->until_ms) {
            return i + 1;
        }
    }
    return 0;
}

size_t kl_archive_files_for_metadata(const struct kl_archive_chain *chain, uint64_t to_ms)
{
    for (size_t i = 0; i < chain->usable_n && chain->start_ms <= to_ms; i++) {
        if (to_ms <= chain->files[i].newest_ms) {
            return i + 1;
        }
    }
    return kl_archive_files_for(chain, to_ms);
}

/* ---- choosing a chain ---- */

struct kl_archive_shared kl_archive_newest_shared(const struct kl_archive_catalog *catalog,
                                                  const char *cluster)
{
    struct kl_archive_shared newest = {.cluster_ms = INT64_MIN};

    for (const struct kl_archive_chain *c = catalog->chains; c != catalog->chains + catalog->n;
         c++) {
        const size_t n = strcmp(c->cluster, cluster) == 0 ? c->usable_n : 0;

        for (size_t i = 0; i < n; i++) {
            const struct kl_archive_file *f = &c->files[i];
            /* A file that repeats UNTIL adds nothing, and the clocks may have jumped since. */
            const bool advances = i == 0 || f->until_ms != f[-1].until_ms;
            const int64_t cluster_ms =
                (int64_t)f->cluster_ms - (int64_t)(later(f->newest_ms, f->until_ms) - f->until_ms);

            if (has_period(f) && advances && cluster_ms >= newest.cluster_ms) {
                newest = (struct kl_archive_shared){c, f->until_ms, cluster_ms};
            }
        }
    }
    return newest;
}

/* Returns true if another chain of the cluster starts or ends between the two times. */
static bool has_chain_between(const struct kl_archive_catalog *catalog,
                              const struct kl_archive_chain *c, uint64_t from_ms, uint64_t until_ms)
{
    for (const struct kl_archive_chain *o = catalog->chains; o != catalog->chains + catalog->n;
         o++) {
        const uint64_t ms = o > c ? o->start_ms : kl_archive_end_ms(o);

        if (o != c && strcmp(o->cluster, c->cluster) == 0 && from_ms <= ms + KL_ARCHIVE_JUMP_MS &&
            ms <= until_ms + KL_ARCHIVE_JUMP_MS) {
            return true;
        }
    }
    return false;
}

/* Returns the cluster time between the end of a file and that of its predecessor. */
static uint64_t duration_ms(const struct kl_archive_file *f)
{
    return later(f->cluster_ms, f[-1].cluster_ms) - f[-1].cluster_ms;
}

static bool jumps(const struct kl_archive_chain *c, const struct kl_archive_file *f)
{
    return f != c->files && f->newest_ms > f[-1].newest_ms + duration_ms(f) + KL_ARCHIVE_JUMP_MS;
}

static bool is_skipped(const struct kl_archive_catalog *catalog, const struct kl_archive_chain *c,
                       const struct kl_archive_file *f)
{
    /* If the cluster has run at a time that was skipped, the clocks were wrong on one side. */
    return jumps(c, f) && f->newest_ms >= f[-1].newest_ms + 2 * duration_ms(f) &&
           has_chain_between(catalog, c, f[-1].newest_ms + duration_ms(f),
                             f->newest_ms - duration_ms(f));
}

bool kl_archive_next_part(const struct kl_archive_catalog *catalog,
                          const struct kl_archive_chain *c, struct kl_archive_period *rest,
                          struct kl_archive_part *out)
{
    if (rest->from_ms > rest->until_ms) {
        return false;
    }
    *out = (struct kl_archive_part){rest->from_ms, rest->until_ms, false};
    for (size_t i = 1; i < c->usable_n; i++) {
        const struct kl_archive_file *f = &c->files[i];
        const uint64_t jump_ms = f[-1].newest_ms;

        if (jump_ms < rest->until_ms && rest->from_ms <= f->newest_ms &&
            is_skipped(catalog, c, f)) {
            out->skipped = rest->from_ms > jump_ms;
            out->until_ms = out->skipped ? f->newest_ms : jump_ms;
            break;
        }
    }
    rest->from_ms = out->until_ms + 1;
    return true;
}

/* What a chain has of one calendar time. */
struct claim {
    bool exists;
    bool jumps; /* The calendar jumps around that time, as it does while the cluster is off. */
    int64_t cluster_ms; /* The latest cluster time that it can stand for. */
};

static struct claim claim_of(const struct kl_archive_catalog *catalog,
                             const struct kl_archive_chain *c, uint64_t to_ms)
{
    const size_t n = kl_archive_files_for_metadata(c, to_ms);
    const struct kl_archive_file *f;

    if (n == 0) {
        return (struct claim){.exists = false};
    }
    f = &c->files[n - 1];
    if (!jumps(c, f)) {
        return (struct claim){true, false, (int64_t)(f->cluster_ms - (f->newest_ms - to_ms))};
    }
    return (struct claim){!is_skipped(catalog, c, f), true, (int64_t)f->cluster_ms};
}

/* Returns a chain that started after the cluster time, but before the calendar time; or NULL. */
static const struct kl_archive_chain *find_rival(const struct kl_archive_catalog *catalog,
                                                 const struct kl_archive_chain *after,
                                                 int64_t cluster_ms, uint64_t calendar_ms)
{
    for (const struct kl_archive_chain *r = after + 1; r != catalog->chains + catalog->n; r++) {
        int64_t later_ms;

        if (strcmp(r->cluster, after->cluster) != 0 || r->files_n == 0 ||
            r->start_ms > calendar_ms) {
            continue;
        }
        later_ms =
            (int64_t)(r->files[0].cluster_ms - (r->files[0].newest_ms - r->start_ms)) - cluster_ms;
        if (later_ms > 0 && (uint64_t)later_ms + (calendar_ms - r->start_ms) > KL_ARCHIVE_JUMP_MS) {
            return r;
        }
    }
    return NULL;
}

const struct kl_archive_chain *kl_archive_set_back(const struct kl_archive_catalog *catalog,
                                                   const struct kl_archive_chain *c)
{
    const struct kl_archive_file *last = &c->files[c->files_n - 1];

    return find_rival(catalog, c, (int64_t)last->cluster_ms, last->newest_ms);
}

const struct kl_archive_chain *kl_archive_chain_for(const struct kl_archive_catalog *catalog,
                                                    const char *cluster, uint64_t to_ms,
                                                    const struct kl_archive_chain **rival)
{
    const struct kl_archive_chain *best = NULL;
    unsigned best_rank = 0;

    *rival = NULL;
    for (const struct kl_archive_chain *c = catalog->chains; c != catalog->chains + catalog->n;
         c++) {
        const struct claim claim = claim_of(catalog, c, to_ms);
        const unsigned rank = (claim.jumps ? 0u : 2u) + (kl_archive_files_for(c, to_ms) != 0);

        if (strcmp(c->cluster, cluster) != 0 || !claim.exists) {
            continue;
        }
        *rival = find_rival(catalog, c, claim.cluster_ms, to_ms);
        /* A rival that has only jumped over the time is no alternative. */
        if (*rival != NULL && (kl_archive_files_for_metadata(*rival, to_ms) == 0 ||
                               claim_of(catalog, *rival, to_ms).exists)) {
            return c;
        }
        *rival = NULL;
        /* Of equal chains, the last needs the shortest replay. */
        if (rank >= best_rank) {
            best = c;
            best_rank = rank;
        }
    }
    return best;
}

uint64_t kl_archive_last_reliable_time(const struct kl_archive_catalog *catalog,
                                       const struct kl_archive_chain *chain, uint64_t limit_ms)
{
    uint64_t ms = kl_archive_last_time(chain, limit_ms);

    while (ms != 0 && !claim_of(catalog, chain, ms).exists) {
        const size_t n = kl_archive_files_for_metadata(chain, ms);

        ms = n < 2 ? 0
                   : kl_archive_last_time(chain, chain->files[n - 2].newest_ms < ms
                                                     ? chain->files[n - 2].newest_ms
                                                     : 0);
    }
    return ms;
}

/* ---- expiry ---- */

static struct kl_archive_file latest_times(const struct kl_archive_chain *c)
{
    struct kl_archive_file latest = {.newest_ms = c->start_ms};

    for (size_t i = 0; i < c->files_n; i++) {
        latest.newest_ms = later(latest.newest_ms, c->files[i].newest_ms);
        latest.cluster_ms = later(latest.cluster_ms, c->files[i].cluster_ms);
    }
    return latest;
}

const struct kl_archive_chain *kl_archive_successor(const struct kl_archive_catalog *catalog,
                                                    const struct kl_archive_chain *chain,
                                                    uint64_t calendar_limit_ms,
                                                    uint64_t cluster_limit_ms)
{
    const struct kl_archive_file end = latest_times(chain);

    if (end.newest_ms >= calendar_limit_ms || end.cluster_ms >= cluster_limit_ms) {
        return NULL;
    }
    for (const struct kl_archive_chain *c = chain + 1; c != catalog->chains + catalog->n; c++) {
        if (strcmp(c->cluster, chain->cluster) == 0 && c->usable_n == c->files_n &&
            kl_archive_last_time(c, calendar_limit_ms) != 0 &&
            latest_times(c).cluster_ms > end.cluster_ms) {
            return c;
        }
    }
    return NULL;
}
