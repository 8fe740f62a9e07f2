/* Tests that the audit log and the node's log keep their permissions when they are rotated. */
#include "tests/unit/audit/trail_files.h"

#include "common/fs/rotation.h"
#include "server/runtime/log.h"

#include <endian.h>
#include <fcntl.h>
#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <linux/xattr.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { NODE = 12345, SHIPPER = 12346, FORMER_SHIPPER = 12347 };

/* Lets only the owner and that user read. Skips the test if that is not possible here. */
static void set_acl(const char *path, const char *name, uid_t user)
{
    const struct {
        struct posix_acl_xattr_header header;
        struct posix_acl_xattr_entry entries[5];
    } acl = {{htole32(POSIX_ACL_XATTR_VERSION)},
             {{htole16(ACL_USER_OBJ), htole16(ACL_READ | ACL_WRITE), 0},
              {htole16(ACL_USER), htole16(ACL_READ), htole32(user)},
              {htole16(ACL_GROUP_OBJ), 0, 0},
              {htole16(ACL_MASK), htole16(ACL_READ), 0},
              {htole16(ACL_OTHER), 0, 0}}};

    if (geteuid() != 0 || setxattr(path, name, &acl, sizeof acl, 0) != 0) {
        skip();
    }
}

/* Returns a path in a new directory whose default ACL names the user. */
static void path_with_default(char path[TRAIL_PATH_LEN + 8], uid_t user)
{
    char dir[TRAIL_PATH_LEN];

    trail_path(dir);
    CHECK_EQ(mkdir(dir, 0700), 0);
    set_acl(dir, XATTR_NAME_POSIX_ACL_DEFAULT, user);
    (void)snprintf(path, TRAIL_PATH_LEN + 8, "%s/log", dir);
}

static const char *old_name(const char *path)
{
    static char name[TRAIL_PATH_LEN + 16];

    (void)snprintf(name, sizeof name, "%s.1", path);
    return name;
}

static void check_like_old(const char *path)
{
    char acl[2][256] = {"", ""};
    struct stat now, old;

    CHECK_EQ(stat(path, &now), 0);
    CHECK_EQ(stat(old_name(path), &old), 0);
    CHECK_EQ(now.st_mode, S_IFREG | 0640);
    CHECK_EQ(now.st_gid, old.st_gid);
    CHECK_EQ(getxattr(path, XATTR_NAME_POSIX_ACL_ACCESS, acl[0], sizeof acl[0]),
             getxattr(old_name(path), XATTR_NAME_POSIX_ACL_ACCESS, acl[1], sizeof acl[1]));
    CHECK(memcmp(acl[0], acl[1], sizeof acl[0]) == 0);
}

/* The new file is like the old one after the node's rotation and after another program's, whatever
 * the directory's default ACL says. */
TEST(permissions, audit_log)
{
    char path[TRAIL_PATH_LEN + 8];
    struct kl_audit_options o;
    struct kl_audit *audit;

    path_with_default(path, FORMER_SHIPPER);
    o = trail_options(path);
    audit = trail_open(&o);
    set_acl(path, XATTR_NAME_POSIX_ACL_ACCESS, SHIPPER);
    CHECK_EQ(chown(path, (uid_t)-1, SHIPPER), 0);
    while (access(old_name(path), F_OK) != 0) {
        trail_write(audit, 1);
    }
    check_like_old(path);
    CHECK_EQ(removexattr(path, XATTR_NAME_POSIX_ACL_ACCESS), 0);
    CHECK_EQ(rename(path, old_name(path)), 0);
    trail_write(audit, 1);
    kl_audit_free(audit);
    check_like_old(path);
}

/* A file that was rotated while the node was stopped counts too, even if it is read-only now. */
TEST(permissions, rotated_before_the_start)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct stat s;

    trail_path(path);
    o = trail_options(path);
    trail_run(&o, 1);
    trail_shell(path, "mv $log $log.1; chmod 440 $log.1; touch -d yesterday $log.2");
    trail_run(&o, 1);
    CHECK_EQ(stat(path, &s), 0);
    CHECK_EQ(s.st_mode & 0777, 0640);
}

/* An inherited ACL with another number of entries does not pass for one that cannot be copied. */
TEST(permissions, other_inherited_acl)
{
    const struct kl_log_access old = {
        .known = true, .mode = 0640, .group = getegid(), .acl_len = 52, .acl = "invalid"};
    char path[TRAIL_PATH_LEN + 8];
    bool lost = false;

    path_with_default(path, SHIPPER);
    CHECK_EQ(close(kl_log_file_open(path, O_WRONLY | O_CLOEXEC, 0600, &old, &lost)), 0);
    CHECK(lost);
}

/* A file that cannot be renamed keeps its records, and is rotated once that works again. */
TEST(permissions, cannot_rotate)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct kl_audit *audit;
    char said[512];

    trail_path(path);
    o = trail_options(path);
    o.files_max = 1;
    o.file_max = 4000;
    trail_shell(path, "mkdir $log.1");
    audit = trail_open(&o);
    trail_write(audit, 20);
    trail_shell(path, "rmdir $log.1");
    trail_write(audit, 3);
    kl_audit_free(audit);
    CHECK_EQ(trail_verify(path, said, sizeof said), 0);
    CHECK_STR(said, "whole\t1\t23\t2\n");
}

static void open_log(enum kl_log_to to, const char *path)
{
    struct kl_log_sink *sink = NULL;
    char err[256];

    CHECK_OK(
        kl_log_sink_new((struct kl_log_options){.to = to, .path = path}, &sink, err, sizeof err));
    kl_log_sink_take(sink);
}

TEST(permissions, node_log)
{
    char path[TRAIL_PATH_LEN + 8];

    path_with_default(path, FORMER_SHIPPER);
    open_log(KL_LOG_TO_FILE, path);
    set_acl(path, XATTR_NAME_POSIX_ACL_ACCESS, SHIPPER);
    CHECK_EQ(chown(path, (uid_t)-1, SHIPPER), 0);
    CHECK_EQ(rename(path, old_name(path)), 0);
    open_log(KL_LOG_TO_FILE, path);
    open_log(KL_LOG_TO_STDERR, NULL);
    check_like_old(path);
}

TEST(permissions, node_log_is_no_audit_log)
{
    char path[TRAIL_PATH_LEN], err[512];
    struct kl_audit_options o;

    trail_path(path);
    o = trail_options(path);
    trail_run(&o, 1);
    CHECK_STATUS(kl_log_sink_check((struct kl_log_options){.to = KL_LOG_TO_FILE, .path = path}, err,
                                   sizeof err),
                 KL_INVALID_ARGUMENT);
}

/* Creates a file as a user who is not in the old file's group, and returns its mode. */
static mode_t create_without_group(const char *name, bool *lost)
{
    const struct kl_log_access old = {.known = true, .mode = 0640, .group = SHIPPER};
    struct stat s;
    int fd;

    CHECK_EQ(seteuid(NODE), 0);
    fd = kl_log_file_open(name, O_WRONLY | O_CLOEXEC, 0600, &old, lost);
    CHECK_EQ(seteuid(0), 0);
    CHECK_EQ(fstat(fd, &s), 0);
    CHECK_EQ(close(fd), 0);
    return s.st_mode & 0777;
}

/* If the group cannot be kept, no other group gains its access. The advice for that case works. */
TEST(permissions, group_of_others)
{
    char dir[TRAIL_PATH_LEN];
    const int before = open(".", O_PATH | O_CLOEXEC);
    bool lost = false;

    trail_path(dir);
    CHECK_EQ(mkdir(dir, 0700), 0);
    if (chown(dir, NODE, SHIPPER) != 0) {
        skip();
    }
    CHECK_EQ(chdir(dir), 0);
    CHECK_EQ(create_without_group("first", &lost), 0600);
    CHECK(lost);
    CHECK_EQ(chmod(".", S_ISGID | 0750), 0);
    CHECK_EQ(create_without_group("second", &lost), 0640);
    CHECK(!lost);
    CHECK_EQ(fchdir(before), 0);
    CHECK_EQ(close(before), 0);
}
