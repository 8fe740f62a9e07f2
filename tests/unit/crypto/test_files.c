/* Tests that secret files are written atomically, and the check for access by other users. */
#include "tests/lib/test.h"

#include "common/text.h"
#include "server/crypto/files.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 512, OTHER_USER = 4711 };

static void at(char path[PATH_LEN], const char *dir, const char *name)
{
    CHECK(snprintf(path, PATH_LEN, "%s/%s", dir, name) < PATH_LEN);
}

static void put(const char *path, mode_t mode)
{
    char err[512] = "";

    CHECK_OK(kl_file_write(path, kl_bytes_str("x"), 0600, true, err, sizeof err));
    CHECK_EQ(chmod(path, mode), 0);
}

static enum kl_status guard(const char *path, enum kl_guard what, char *why, size_t why_len)
{
    why[0] = '\0';
    return kl_file_guard(path, what, geteuid(), why, why_len);
}

/* A file is written atomically with its mode, is overwritten only on request, and leaves no
 * temporary file. */
TEST(files, write)
{
    char path[PATH_LEN];
    char temporary[PATH_LEN + 8];
    char err[512] = "";
    char text[8] = "";
    struct stat s;
    int fd;

    at(path, test_dir(), "key");
    (void)snprintf(temporary, sizeof temporary, "%s.new", path);
    fd = open(temporary, O_WRONLY | O_CREAT, 0666); /* left by an interrupted attempt */
    CHECK(fd >= 0);
    (void)close(fd);
    CHECK_OK(kl_file_write(path, kl_bytes_str("one"), 0600, false, err, sizeof err));
    CHECK_EQ(stat(path, &s), 0);
    CHECK_EQ(s.st_mode & 07777, 0600);
    CHECK_STATUS(kl_file_write(path, kl_bytes_str("two"), 0600, false, err, sizeof err),
                 KL_ALREADY_EXISTS);
    CHECK(strstr(err, path) == err);
    CHECK_OK(kl_file_write(path, kl_bytes_str("three"), 0600, true, err, sizeof err));
    fd = open(path, O_RDONLY);
    CHECK_EQ(read(fd, text, sizeof text), 5);
    (void)close(fd);
    CHECK_MEM(text, "three", 5);
    CHECK_EQ(access(temporary, F_OK), -1);
}

/* When root replaces a file, its owner and group can still read it, and no other user gains
 * access. */
TEST(files, replace_keeps_readers)
{
    static const struct {
        mode_t was, asked, is;
    } rows[] = {{0600, 0600, 0600}, {0640, 0600, 0640}, {0644, 0600, 0640}, {0644, 0644, 0644}};
    const bool root = geteuid() == 0;
    char path[PATH_LEN];
    char err[512] = "";
    mode_t mask = umask(077); /* A strict umask must not lock the owner out. */
    struct stat s;

    at(path, test_dir(), "key");
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        put(path, rows[i].was);
        CHECK_EQ(chown(path, root ? OTHER_USER : (uid_t)-1, root ? OTHER_USER + 1 : (gid_t)-1), 0);
        CHECK_OK(kl_file_write(path, kl_bytes_str("new"), rows[i].asked, true, err, sizeof err));
        CHECK_EQ(stat(path, &s), 0);
        CHECK_EQ(s.st_size, 3);
        CHECK_EQ(s.st_mode & 07777, rows[i].is);
        CHECK_EQ(s.st_uid, root ? OTHER_USER : geteuid());
        CHECK(!root || s.st_gid == OTHER_USER + 1);
    }
    (void)umask(mask);
}

/* Each kept copy of a file gets a unique name. */
TEST(files, keep)
{
    char path[PATH_LEN];
    char kept[PATH_LEN + 16];

    at(path, test_dir(), "key");
    CHECK_STATUS(kl_file_keep(path, kept, sizeof kept), KL_NOT_FOUND);
    put(path, 0600);
    CHECK_OK(kl_file_keep(path, kept, sizeof kept));
    CHECK(strstr(kept, "key.old") != NULL && access(kept, F_OK) == 0);
    CHECK_OK(kl_file_keep(path, kept, sizeof kept));
    CHECK(strstr(kept, "key.old2") != NULL && access(kept, F_OK) == 0);
    for (unsigned i = 0; i < 1100; i++) { /* as with hourly renewals */
        CHECK_OK(kl_file_keep(path, kept, sizeof kept));
    }
    CHECK(strstr(kept, "key.old100") != NULL && access(kept, F_OK) == 0);
}

/* Reading a line strips the extra characters that editors add around it. */
TEST(files, line)
{
    static const char *const rows[] = {"ab",         "ab\n",   "ab\n\n",
                                       "ab\r\n\r\n", "ab\r\n", "\357\273\277ab\r\n"};
    char text[16];

    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        (void)snprintf(text, sizeof text, "%s", rows[i]);
        CHECK_STR(kl_file_line(text), "ab");
    }
    (void)snprintf(text, sizeof text, "a\nb\n");
    CHECK_STR(kl_file_line(text), "a\nb");
    CHECK(kl_text_is_wide(kl_bytes_of("\377\376a\0", 4)));
    CHECK(kl_text_is_wide(kl_bytes_of("a\0b\0", 4)));
    CHECK(!kl_text_is_wide(kl_bytes_of("ab\0\0", 4)));
    CHECK(!kl_text_is_wide(kl_bytes_str("ab")));
}

/* The guard checks the modes of both the file and its parent directories. */
TEST(guard, modes)
{
    const char *top = test_dir();
    char why[512];
    char dir[PATH_LEN];
    char path[PATH_LEN];

    at(dir, top, "d");
    at(path, dir, "key");
    CHECK_EQ(mkdir(dir, 0700), 0);
    CHECK_STATUS(guard(path, KL_GUARD_READ, why, sizeof why), KL_NOT_FOUND);
    put(path, 0600);
    CHECK_OK(guard(path, KL_GUARD_READ, why, sizeof why));
    put(path, 0644); /* Other users cannot enter the directory. */
    CHECK_OK(guard(path, KL_GUARD_READ, why, sizeof why));
    CHECK_EQ(chmod(dir, 0755), 0);
    CHECK_EQ(chmod(top, 0755), 0);
    put(path, 0600);
    CHECK_OK(guard(path, KL_GUARD_READ, why, sizeof why));
    put(path, 0644);
    CHECK_OK(guard(path, KL_GUARD_CHANGE, why, sizeof why));
    CHECK_STATUS(guard(path, KL_GUARD_READ, why, sizeof why), KL_FORBIDDEN);
    CHECK(strstr(why, path) == why && strstr(why, "read by others") != NULL);
    put(path, 0622);
    CHECK_STATUS(guard(path, KL_GUARD_CHANGE, why, sizeof why), KL_FORBIDDEN);
    CHECK(strstr(why, "written to by others") != NULL);
    put(path, 0600);
    CHECK_EQ(chmod(dir, 0777), 0);
    CHECK_STATUS(guard(path, KL_GUARD_CHANGE, why, sizeof why), KL_FORBIDDEN);
    CHECK(strstr(why, dir) == why);
    CHECK_EQ(chmod(dir, 01777), 0); /* Like /tmp: other users cannot rename the file. */
    CHECK_OK(guard(path, KL_GUARD_CHANGE, why, sizeof why));
    CHECK_STATUS(guard(dir, KL_GUARD_CHANGE, why, sizeof why),
                 KL_FORBIDDEN); /* Other users could create new files. */
}

/* The guard gives the same result for any spelling of a path, and through symbolic links. */
TEST(guard, ways)
{
    static const char *const names[] = {"d/key",    "d//./key", "e/../d/key",
                                        "link/key", "d/name",   "link/name"};
    const char *top = test_dir();
    char why[512];
    char path[PATH_LEN];
    char target[PATH_LEN];

    at(target, top, "d");
    CHECK_EQ(mkdir(target, 0700), 0);
    at(path, top, "e");
    CHECK_EQ(mkdir(path, 0700), 0);
    at(path, top, "link");
    CHECK_EQ(symlink(target, path), 0);
    at(path, top, "d/name");
    CHECK_EQ(symlink("../d/key", path), 0);
    at(path, top, "d/key");
    put(path, 0600);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        at(path, top, names[i]);
        CHECK_OK(guard(path, KL_GUARD_READ, why, sizeof why));
    }
    CHECK_EQ(chmod(target, 0777), 0);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        at(path, top, names[i]);
        CHECK_STATUS(guard(path, KL_GUARD_READ, why, sizeof why), KL_FORBIDDEN);
        CHECK(strstr(why, target) == why);
    }
    at(path, top, "d/.");
    CHECK_STATUS(guard(path, KL_GUARD_CHANGE, why, sizeof why), KL_FORBIDDEN);
    at(path, top, "loop");
    CHECK_EQ(symlink(path, path), 0);
    CHECK_STATUS(guard(path, KL_GUARD_CHANGE, why, sizeof why), KL_IO);
}

/* A path is refused if another user owns any of its components. The test needs root. */
TEST(guard, other_owners)
{
    const char *top = test_dir();
    char why[512];
    char dir[PATH_LEN];
    char path[PATH_LEN];
    char link[PATH_LEN];

    if (geteuid() != 0) {
        skip();
    }
    at(dir, top, "d");
    at(path, dir, "key");
    at(link, top, "link");
    CHECK_EQ(mkdir(dir, 0700), 0);
    put(path, 0600);
    CHECK_EQ(chown(path, OTHER_USER, OTHER_USER), 0);
    CHECK_STATUS(guard(path, KL_GUARD_CHANGE, why, sizeof why), KL_FORBIDDEN);
    CHECK(strstr(why, "belongs to") != NULL);
    /* The file is accepted for its owner. */
    CHECK_OK(kl_file_guard(path, KL_GUARD_READ, OTHER_USER, why, sizeof why));
    CHECK_EQ(chown(path, 0, 0), 0);
    CHECK_EQ(chown(dir, OTHER_USER, 0), 0);
    CHECK_STATUS(guard(path, KL_GUARD_CHANGE, why, sizeof why), KL_FORBIDDEN);
    CHECK_EQ(chown(dir, 0, 0), 0);
    CHECK_EQ(symlink(path, link), 0);
    CHECK_OK(guard(link, KL_GUARD_READ, why, sizeof why));
    CHECK_EQ(lchown(link, OTHER_USER, 0), 0);
    CHECK_STATUS(guard(link, KL_GUARD_CHANGE, why, sizeof why), KL_FORBIDDEN);
    CHECK(strstr(why, link) == why);
}
