/* Tests what the names of an archive's files say about its chains, and which chains may be removed. */
#include "common/archive/catalog.h"

#include "tests/lib/test.h"

#include <stdio.h>

/* Adds the files that `files` lists: 'b' is the base, and the digit N ends N seconds after it. */
static void add(struct kl_archive_catalog *catalog, uint8_t cluster, uint64_t start_s,
                const char *files)
{
    const uint8_t id[KL_ID_LEN] = {cluster};
    char name[2 * KL_ARCHIVE_NAME_LEN];

    for (const char *p = files; *p != '\0'; p++) {
        const uint64_t n = (uint64_t)(*p - '0');
        const struct kl_archive_file file = {n, 1000 * (start_s + n), 1000 * (start_s + n), 1, 1,
                                             0};

        (void)snprintf(name, sizeof name, "%s/%s",
                       kl_archive_folder_name(id, 1000 * start_s, id, id).text,
                       *p == 'b' ? "base" : kl_archive_file_name(&file).text);
        kl_archive_catalog_add(catalog, name, 1);
    }
}

TEST(archive_catalog, a_period_ends_at_the_first_missing_file)
{
    struct kl_archive_catalog catalog = {.n = 0};
    struct kl_why why;

    add(&catalog, 1, 200, "b");
    add(&catalog, 1, 100, "52b21");
    kl_archive_catalog_add(&catalog, "cluster-x/notes", 1);
    kl_archive_catalog_sort(&catalog);
    CHECK_EQ(catalog.foreign_n, 1);
    CHECK_EQ(kl_archive_period_of(&catalog.chains[0]).from_ms, 100000);
    CHECK_EQ(kl_archive_period_of(&catalog.chains[0]).until_ms, 102000);
    CHECK(!kl_archive_is_intact(&catalog.chains[0], &why) &&
          strstr(why.text, "/00000003-") != NULL);
    CHECK(kl_archive_newest(&catalog, catalog.chains[0].cluster) == &catalog.chains[0]);
    kl_archive_catalog_done(&catalog);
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
        CHECK_EQ(kl_archive_has_expired(&catalog, &catalog.chains[0],
                                        1000 * next[i].calendar_limit_s,
                                        1000 * next[i].cluster_limit_s),
                 next[i].expired);
        CHECK(!kl_archive_has_expired(&catalog, &catalog.chains[1], UINT64_MAX, UINT64_MAX));
        kl_archive_catalog_done(&catalog);
    }
}
