/* Tests which files a node requires of a replica that it has opened before. */
#include "server/node/datadir/datadir.h"
#include "tests/lib/test.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum { PATH_LEN = 1200 };

/* Writes a file in `dir`, or creates a directory there if `text` is NULL. */
static void make(const char *dir, const char *name, const char *text)
{
    char path[PATH_LEN];
    FILE *f;

    (void)snprintf(path, sizeof path, "%s/%s", dir, name);
    if (text == NULL) {
        CHECK_EQ(mkdir(path, 0700), 0);
        return;
    }
    f = fopen(path, "w");
    CHECK(f != NULL);
    CHECK(fputs(text, f) >= 0);
    CHECK_EQ(fclose(f), 0);
}

/* One of the cluster's first nodes may stop after a change of regions has given it an empty replica,
 * and before the group's leader has sent it a term. */
TEST(datadir, a_replica_needs_a_term_only_after_it_had_one)
{
    const struct kl_datadir d = {.lock_fd = -1, .initial = true, .opened = {[1] = true}};
    const char *dir = test_dir();
    char err[PATH_LEN] = "";

    make(dir, "g1", NULL);
    make(dir, "g1/log", NULL);
    make(dir, "g1/state", NULL);
    CHECK_EQ(kl_datadir_group_check(dir, &d, 1, err, sizeof err), KL_CORRUPT);
    make(dir, "g1/stored", "");
    CHECK_OK(kl_datadir_group_check(dir, &d, 1, err, sizeof err));
    make(dir, "g1/stored", "KLSTORE1");
    CHECK_EQ(kl_datadir_group_check(dir, &d, 1, err, sizeof err), KL_CORRUPT);
    CHECK(strstr(err, "g1/log/metadata1 is missing") != NULL);
}
