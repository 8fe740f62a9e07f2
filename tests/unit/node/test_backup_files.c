/* Tests that the node knows the files in backup_dir without listing it for each backup. */
#include "server/node/tasks/backups/backup_files.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 4096, NOW_MS = 1000000 };

static char dir[PATH_LEN];
static char names[KL_BACKUP_NAMES_LEN];

static struct kl_backup_files *begin(void)
{
    struct kl_backup_files *f = kl_backup_files_new();

    CHECK(f != NULL);
    (void)snprintf(dir, sizeof dir, "%s/backups", test_dir());
    CHECK_EQ(mkdir(dir, 0700), 0);
    return f;
}

static const char *path_of(const char *vault, unsigned n)
{
    static char path[2 * PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/%s-20200101T%06uZ.vault", dir, vault, n);
    return path;
}

static void touch(const char *vault, unsigned n)
{
    CHECK_EQ(close(open(path_of(vault, n), O_CREAT | O_WRONLY | O_CLOEXEC, 0600)), 0);
}

static bool ask(struct kl_backup_files *f, const char *vault, uint64_t last_backup_ms)
{
    static const atomic_bool stop = false;
    const struct kl_backup_files_query query = {dir, vault, NOW_MS, last_backup_ms, &stop};

    return kl_backup_files_of(f, &query, names);
}

static void expect(struct kl_backup_files *f, const char *vault, const char *wanted)
{
    CHECK(ask(f, vault, 0));
    CHECK_STR(names, wanted);
}

/* Returns true if the watched directory was opened since the last call. */
static bool was_listed(int watch)
{
    char events[PATH_LEN];

    return read(watch, events, sizeof events) > 0;
}

TEST(backup_files, lists_once_for_all_vaults)
{
    struct kl_backup_files *f = begin();
    const int watch = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);
    unsigned listings = 0;
    char vault[16];

    for (unsigned i = 0; i < 200; i++) {
        (void)snprintf(vault, sizeof vault, "vault%u", i);
        touch(vault, 1);
    }
    CHECK(inotify_add_watch(watch, dir, IN_ACCESS) >= 0);
    for (unsigned i = 0; i < 200; i++) {
        (void)snprintf(vault, sizeof vault, "vault%u", i);
        CHECK(ask(f, vault, NOW_MS - 1));
        CHECK(strstr(names, strrchr(path_of(vault, 1), '/') + 1) == names);
        CHECK(strchr(names, '/')[1] == '\0');
        touch(vault, 2);
        listings += was_listed(watch);
    }
    CHECK_EQ(listings, 1);
    /* Another machine may have made this backup, and inotify would not have reported its file. */
    CHECK(ask(f, "vault0", NOW_MS + 1));
    CHECK(was_listed(watch));
    CHECK_EQ(close(watch), 0);
    kl_backup_files_free(f);
}

TEST(backup_files, sees_files_added_by_hand)
{
    struct kl_backup_files *f = begin();
    char from[2 * PATH_LEN];

    touch("team-a", 1);
    expect(f, "team", "");
    touch("TEAM", 1);
    expect(f, "Team", "TEAM-20200101T000001Z.vault/");
    (void)snprintf(from, sizeof from, "%s", path_of("team-a", 1));
    CHECK_EQ(rename(from, path_of("other", 2)), 0);
    expect(f, "other", "other-20200101T000002Z.vault/");
    kl_backup_files_free(f);
}

TEST(backup_files, directory_is_replaced)
{
    struct kl_backup_files *f = begin();
    char old[2 * PATH_LEN];

    expect(f, "team", "");
    CHECK_EQ(rmdir(dir), 0);
    CHECK_EQ(mkdir(dir, 0700), 0);
    touch("team", 1);
    expect(f, "team", "team-20200101T000001Z.vault/");
    (void)snprintf(old, sizeof old, "%s.old", dir);
    CHECK_EQ(rename(dir, old), 0);
    CHECK_EQ(mkdir(dir, 0700), 0);
    touch("team", 2);
    expect(f, "team", "team-20200101T000002Z.vault/");
    CHECK_EQ(unlink(path_of("team", 2)), 0);
    CHECK_EQ(rmdir(dir), 0);
    CHECK(!ask(f, "team", 0));
    kl_backup_files_free(f);
}

/* More files appear than inotify queues by default, and than one list of names can hold. */
TEST(backup_files, too_many)
{
    struct kl_backup_files *f = begin();

    expect(f, "team", "");
    for (unsigned i = 0; i < 17000; i++) {
        touch("large", i);
    }
    touch("team", 1);
    expect(f, "team", "team-20200101T000001Z.vault/");
    CHECK(!ask(f, "large", 0));
    kl_backup_files_free(f);
}
