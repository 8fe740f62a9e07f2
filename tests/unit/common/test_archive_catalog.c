/* Tests what the names of an archive's files say about its chains, and which chains may be removed. */
#include "common/archive/timeline.h"

#include "tests/lib/test.h"

#include <stdio.h>

enum { DAY_S = 86400, NOW_S = 10 * DAY_S };

static void add_name(struct kl_archive_catalog *catalog, uint8_t cluster, uint64_t start_s,
                     const char *file)
{
    const uint8_t id[KL_ID_LEN] = {cluster};
    char name[2 * KL_ARCHIVE_NAME_LEN + 1];

    (void)snprintf(name, sizeof name, "%s/%s",
                   kl_archive_folder_name(id, 1000 * start_s, id, id).text, file);
    kl_archive_catalog_add(catalog, name, 1);
}

/* Adds the files of release 0.19 that `files` lists: 'b' is the base, and the digit N ends N seconds
 * after it. */
static void add(struct kl_archive_catalog *catalog, uint8_t cluster, uint64_t start_s,
                const char *files)
{
    for (const char *p = files; *p != '\0'; p++) {
        const uint64_t n = (uint64_t)(*p - '0');
        const struct kl_archive_file file = {.number = n,
                                             .until_ms = 1000 * (start_s + n),
                                             .cluster_ms = 1000 * (start_s + n),
                                             .bytes = 1,
                                             .base_bytes = 1};

        add_name(catalog, cluster, start_s, *p == 'b' ? "base" : kl_archive_file_name(&file).text);
    }
}

/* The times in the name of a file, in seconds. */
struct times {
    uint64_t from, until, newest, cluster;
};

static void add_chain(struct kl_archive_catalog *catalog, uint64_t start_s, const struct times *t)
{
    add_name(catalog, 1, start_s, "base");
    for (uint64_t n = 1; t->newest != 0; n++, t++) {
        const struct kl_archive_file file = {.number = n,
                                             .until_ms = 1000 * t->until,
                                             .cluster_ms = 1000 * t->cluster,
                                             .bytes = 1,
                                             .base_bytes = 1,
                                             .from_ms = 1000 * t->from,
                                             .newest_ms = 1000 * t->newest,
                                             .sum = 1};

        add_name(catalog, 1, start_s, kl_archive_file_name(&file).text);
    }
}

#define CHAIN(catalog, start_s, ...) add_chain(catalog, start_s, (struct times[]){__VA_ARGS__, {}})
/* A file of a chain in which no group lags. */
#define AT(start_s, calendar_s, cluster_s)                                                         \
    {                                                                                              \
        start_s, calendar_s, calendar_s, cluster_s                                                 \
    }

/* Returns the place of the chain for that time, -1 for none, or -2 if the time is ambiguous. */
static long chain_for(const struct kl_archive_catalog *catalog, uint64_t to_s)
{
    const struct kl_archive_chain *rival = NULL;
    const struct kl_archive_chain *c =
        kl_archive_chain_for(catalog, catalog->chains[0].cluster, 1000 * to_s, &rival);

    return rival != NULL ? -2 : c == NULL ? -1 : c - catalog->chains;
}

TEST(archive_catalog, a_period_ends_at_the_first_missing_file)
{
    struct kl_archive_catalog catalog = {.n = 0};
    const struct kl_archive_chain *c;
    struct kl_archive_period period;
    struct kl_why why;
    size_t at = 0;

    add(&catalog, 1, 200, "b");
    add(&catalog, 1, 100, "52b21");
    kl_archive_catalog_add(&catalog, "cluster-x/notes", 1);
    kl_archive_catalog_sort(&catalog);
    c = kl_archive_newest(&catalog, catalog.chains[0].cluster);
    CHECK_EQ(catalog.foreign_n, 1);
    CHECK(kl_archive_next_period(c, &at, &period));
    CHECK_EQ(period.from_ms, 100000);
    CHECK_EQ(period.until_ms, 102000);
    CHECK(!kl_archive_next_period(c, &at, &period));
    CHECK(!kl_archive_is_intact(c, &why) && strstr(why.text, "/00000003-") != NULL);
    kl_archive_catalog_done(&catalog);
}

TEST(archive_catalog, the_gap_of_one_group_divides_a_period)
{
    struct kl_archive_catalog catalog = {.n = 0};

    CHAIN(&catalog, 100, {100, 99, 101, 101}, {102, 110, 110, 110}, {102, 112, 150, 150},
          {155, 160, 160, 160});
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(kl_archive_files_for(catalog.chains, 101000), 0);
    CHECK_EQ(kl_archive_files_for(catalog.chains, 111000), 3);
    CHECK_EQ(kl_archive_files_for(catalog.chains, 130000), 0);
    CHECK_EQ(kl_archive_files_for_metadata(catalog.chains, 130000), 3);
    CHECK_EQ(kl_archive_last_time(catalog.chains, 154000), 112000);
    CHECK_EQ(kl_archive_last_time(catalog.chains, 156000), 156000);
    kl_archive_catalog_done(&catalog);
}

TEST(archive_catalog, a_chain_with_all_groups_is_preferred)
{
    struct kl_archive_catalog catalog = {.n = 0};

    CHAIN(&catalog, 100, AT(100, 110, 110), AT(100, 230, 230));
    CHAIN(&catalog, 200, {200, 199, 210, 210}, {220, 240, 240, 240}, {220, 240, 300, 300});
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(chain_for(&catalog, 205), 0);
    CHECK_EQ(chain_for(&catalog, 225), 1);
    CHECK_EQ(chain_for(&catalog, 290), 1);
    CHECK_EQ(chain_for(&catalog, 301), -1);
    CHECK_EQ(kl_archive_newest_shared(&catalog, catalog.chains[0].cluster).until_ms, 240000);
    kl_archive_catalog_done(&catalog);
}

TEST(archive_catalog, clocks_that_were_fast_claim_no_time)
{
    struct kl_archive_catalog catalog = {.n = 0};

    CHAIN(&catalog, NOW_S, AT(NOW_S, NOW_S + 10, 10), AT(NOW_S, NOW_S + 2 * DAY_S, 15),
          AT(NOW_S, NOW_S + 2 * DAY_S + 5, 20));
    CHAIN(&catalog, NOW_S + 22, AT(NOW_S + 22, NOW_S + 23, 23), AT(NOW_S + 22, NOW_S + 60, 60));
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(chain_for(&catalog, NOW_S + 5), 0);
    CHECK_EQ(chain_for(&catalog, NOW_S + 50), 1);
    CHECK_EQ(chain_for(&catalog, NOW_S + 70), -1);
    CHECK_EQ(chain_for(&catalog, NOW_S + 18), -1);
    CHECK_EQ(chain_for(&catalog, NOW_S + 2 * DAY_S + 3), -2);
    CHECK_EQ(kl_archive_last_reliable_time(&catalog, catalog.chains, 1000 * (NOW_S + 18ULL)),
             1000 * (NOW_S + 10ULL));
    CHECK(kl_archive_set_back(&catalog, catalog.chains) == &catalog.chains[1]);
    CHECK(kl_archive_newest_shared(&catalog, catalog.chains[0].cluster).chain ==
          &catalog.chains[1]);
    kl_archive_catalog_done(&catalog);
}

TEST(archive_catalog, clocks_that_were_slow_claim_no_time)
{
    struct kl_archive_catalog catalog = {.n = 0};
    const uint64_t wrong_s = NOW_S - 2 * DAY_S;

    CHAIN(&catalog, DAY_S, AT(DAY_S, DAY_S + 1, DAY_S + 1), AT(DAY_S, NOW_S, NOW_S));
    CHAIN(&catalog, wrong_s, AT(wrong_s, wrong_s + 1, NOW_S + 2),
          AT(wrong_s, NOW_S + 12, NOW_S + 12), AT(wrong_s, NOW_S + 99, NOW_S + 99));
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(chain_for(&catalog, NOW_S - DAY_S), 0);
    CHECK_EQ(chain_for(&catalog, NOW_S + 50), 1);
    CHECK_EQ(chain_for(&catalog, NOW_S + 5), -1);
    CHECK_EQ(chain_for(&catalog, wrong_s + 1), -2);
    kl_archive_catalog_done(&catalog);
}

TEST(archive_catalog, the_time_in_which_the_cluster_was_off_can_be_restored)
{
    struct kl_archive_catalog catalog = {.n = 0};

    CHAIN(&catalog, 100, AT(100, 110, 110), AT(100, 200, 200));
    CHAIN(&catalog, 190, AT(190, 200, 200), AT(190, 900, 900), AT(190, NOW_S, 930));
    CHAIN(&catalog, NOW_S - 1, AT(NOW_S - 1, NOW_S + 1, 931));
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(chain_for(&catalog, DAY_S), 1);
    kl_archive_catalog_done(&catalog);
}

TEST(archive_catalog, clusters_are_ordered_by_their_end)
{
    struct kl_archive_catalog catalog = {.n = 0};

    add(&catalog, 1, 300, "b1");
    add(&catalog, 2, 200, "b1");
    add(&catalog, 1, 100, "b1");
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(catalog.chains[0].start_ms, 200000);
    CHECK_EQ(catalog.chains[1].start_ms, 100000);
    CHECK_EQ(catalog.chains[2].start_ms, 300000);
    kl_archive_catalog_done(&catalog);
}

/* Returns true if the chain of cluster 1 that starts at that time has expired. */
static bool has_expired(const struct kl_archive_catalog *catalog, uint64_t start_s,
                        uint64_t calendar_limit_s, uint64_t cluster_limit_s)
{
    const struct kl_archive_chain *c = catalog->chains;

    while (c->start_ms != 1000 * start_s) {
        c++;
    }
    return kl_archive_successor(catalog, c, 1000 * calendar_limit_s, 1000 * cluster_limit_s) !=
           NULL;
}

TEST(archive_catalog, a_chain_expires_only_behind_an_intact_one)
{
    /* The first chain lasts from second 100 to second 103. */
    static const struct {
        const char *files;
        uint64_t start_s, calendar_limit_s, cluster_limit_s;
        uint8_t cluster;
        bool expired;
    } next[] = {
        {"b12", 200, 201, 201, 1, true},    {"b12", 200, 150, 150, 1, false},
        {"b1234", 101, 102, 300, 1, false}, {"b12", 200, 300, 102, 1, false},
        {"b12", 200, 300, 300, 2, false},   {"b", 200, 300, 300, 1, false},
        {"12", 200, 300, 300, 1, false},    {"b13", 200, 300, 300, 1, false},
        {"b1", 101, 300, 300, 1, false},
    };

    for (size_t i = 0; i < sizeof next / sizeof next[0]; i++) {
        struct kl_archive_catalog catalog = {.n = 0};

        add(&catalog, 1, 100, "b123");
        add(&catalog, next[i].cluster, next[i].start_s, next[i].files);
        kl_archive_catalog_sort(&catalog);
        CHECK_EQ(has_expired(&catalog, 100, next[i].calendar_limit_s, next[i].cluster_limit_s),
                 next[i].expired);
        /* A base without files is of no use once a later chain exists. */
        CHECK(!has_expired(&catalog, next[i].start_s, NOW_S, NOW_S) ||
              strcmp(next[i].files, "b") == 0);
        kl_archive_catalog_done(&catalog);
    }
}

TEST(archive_catalog, the_last_copy_of_a_silent_group_does_not_expire)
{
    struct kl_archive_catalog catalog = {.n = 0};

    CHAIN(&catalog, 100, AT(100, 110, 110));
    CHAIN(&catalog, 200, {200, 199, 210, 210}, {200, 199, 900, 900}, {950, 960, 960, 960});
    kl_archive_catalog_sort(&catalog);
    CHECK(!has_expired(&catalog, 100, 940, 940));
    CHECK(has_expired(&catalog, 100, 955, 955));
    kl_archive_catalog_done(&catalog);
}

/* The digit N is file N of one archiver, and the Nth letter is file N of another. */
static size_t usable_of_two_archivers(const char *files)
{
    struct kl_archive_catalog catalog = {.n = 0};

    add_name(&catalog, 1, 100, "base");
    for (const char *p = files; *p != '\0'; p++) {
        const bool is_second = *p >= 'a';
        const uint64_t n = (uint64_t)(*p - (is_second ? 'a' - 1 : '0'));
        const struct kl_archive_file file = {.number = n,
                                             .until_ms = 100000,
                                             .cluster_ms = 10 * n + is_second,
                                             .bytes = 1,
                                             .base_bytes = 1,
                                             .sum = 1,
                                             .previous_ms = 10 * (n - 1) + (is_second && n > 2)};

        add_name(&catalog, 1, 100, kl_archive_file_name(&file).text);
    }
    kl_archive_catalog_sort(&catalog);
    const size_t usable_n = catalog.chains[0].usable_n;

    kl_archive_catalog_done(&catalog);
    return usable_n;
}

TEST(archive_catalog, a_second_archiver_hides_no_missing_file)
{
    CHECK_EQ(usable_of_two_archivers("1234bc"), 6);
    CHECK_EQ(usable_of_two_archivers("124bc"), 4);
    CHECK_EQ(usable_of_two_archivers("1234c"), 3);
}
