/* Implements kluisd --check, and the change from root to the node's user. */
#include "server/node/checks/start.h"

#include "server/core/level.h"
#include "server/node/node.h"
#include "server/node/node_parts.h"
#include "server/raft/log/offline.h"

#include <errno.h>
#include <grp.h>
#include <libgen.h>
#include <limits.h>
#include <linux/capability.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { USER_LEN = 64 };

static void print_warning(void *path, const char *line)
{
    (void)printf("%s: warning: %s\n", (const char *)path, line);
}

/* ---- the node's user ---- */

static void folder_of(const char *path, char out[PATH_MAX])
{
    char copy[PATH_MAX];

    (void)snprintf(copy, sizeof copy, "%s", path);
    (void)snprintf(out, PATH_MAX, "%s", dirname(copy));
}

/* Finds the file that shows which user the node runs as. The identity file comes first, because a
 * container's volume often belongs to another user than the files in it. A data_dir of root, such
 * as a new mount, does not count if another user owns both its parent and the node's key. */
static bool find_owned(const struct kl_config *c, bool use_identity, char path[PATH_MAX],
                       struct stat *s)
{
    struct stat key;
    bool exists;

    (void)snprintf(path, PATH_MAX, "%s/identity", c->data_dir);
    if (use_identity && lstat(path, s) == 0) {
        return true;
    }
    (void)snprintf(path, PATH_MAX, "%s", c->data_dir);
    exists = stat(path, s) == 0;
    if (exists && s->st_uid != 0) {
        return true;
    }
    folder_of(c->data_dir, path);
    return stat(path, s) == 0 && (s->st_mode & S_IWOTH) == 0 &&
           (!exists || (stat(c->key_file, &key) == 0 && key.st_uid == s->st_uid));
}

/* Changes the user, and keeps only root's permission to lock key memory, if root has it. The usual
 * limit on locked memory is too low, and root cannot raise it in a container. */
static bool set_user(uid_t uid)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct caps[_LINUX_CAPABILITY_U32S_3] = {};
    const uint32_t lock = CAP_TO_MASK(CAP_IPC_LOCK);

    if (syscall(SYS_capget, &header, caps) != 0 || (caps[0].permitted & lock) == 0 ||
        prctl(PR_SET_KEEPCAPS, 1, 0, 0, 0) != 0) {
        return setuid(uid) == 0;
    }
    memset(caps, 0, sizeof caps);
    caps[0].permitted = caps[0].effective = lock;
    return setuid(uid) == 0 && syscall(SYS_capset, &header, caps) == 0;
}

/* Lets root continue as the owner of a file, and writes that user's name. */
static bool become_owner(const struct stat *s, char name[USER_LEN])
{
    char space[4096];
    struct passwd entry;
    struct passwd *user = NULL;

    if (getpwuid_r(s->st_uid, &entry, space, sizeof space, &user) != 0 || user == NULL) {
        (void)snprintf(name, USER_LEN, "%lu", (unsigned long)s->st_uid);
        return setgroups(0, NULL) == 0 && setgid(s->st_gid) == 0 && set_user(s->st_uid);
    }
    (void)snprintf(name, USER_LEN, "%s", user->pw_name);
    /* HSM libraries and rclone look for their settings in HOME. */
    return initgroups(user->pw_name, user->pw_gid) == 0 && setgid(user->pw_gid) == 0 &&
           set_user(user->pw_uid) && setenv("HOME", user->pw_dir, 1) == 0;
}

/* Returns false with a message if DATA_DIR/NAME exists, and is closed to this user. */
static bool may_use(const struct kl_config *c, const char *name, char *err, size_t err_len)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s%s", c->data_dir, name);
    if (access(path, R_OK | W_OK) == 0 || errno != EACCES) {
        return true;
    }
    (void)snprintf(err, err_len, "%.700s: %s; " KL_START_OWNER_HINT, path, strerrordesc_np(EACCES));
    return false;
}

bool kl_start_as_owner(const struct kl_config *config, char *err, size_t err_len)
{
    char path[PATH_MAX];
    char user[USER_LEN];
    struct stat s;

    if (geteuid() != 0 || !find_owned(config, true, path, &s) || s.st_uid == 0) {
        return true;
    }
    if (!become_owner(&s, user)) {
        (void)snprintf(err, err_len,
                       "cannot change from root to the user %s, who owns %.700s: %s; run kluisd as "
                       "that user, who could not use the files that root creates",
                       user, path, strerrordesc_np(errno));
        return false;
    }
    (void)kl_crypto_harden(); /* A change of user resets the protection against core dumps. */
    (void)fprintf(stderr, "kluisd: note: running as the user %s, who owns %s\n", user, path);
    return may_use(config, "", err, err_len);
}

/* ---- the check ---- */

/* An HSM that cannot be reached is only a warning, because its library may depend on the
 * environment of the node's service. */
static enum kl_status check_hsm(void *path, const struct kl_config *config,
                                const struct kl_needed_seal *needed, char why[KL_START_WHY_LEN])
{
    struct kl_hsm_trial trial;

    /* Without a data directory, a refused PIN could not be remembered. */
    if ((config->pkcs11_module[0] == '\0' && !kl_start_needs_hsm(needed)) ||
        access(config->data_dir, W_OK) != 0) {
        return KL_OK;
    }
    if (kl_start_is_suspended(config, why)) {
        print_warning(path, why);
        return KL_OK;
    }
    kl_start_try_hsm(config, NULL, needed, &trial);
    if (trial.login == KL_UNAVAILABLE || trial.login == KL_TIMEOUT) {
        (void)snprintf(why, KL_START_WHY_LEN,
                       "the HSM could not be checked: %s; repair it, or run this command with the "
                       "environment variables of the node",
                       trial.why);
        print_warning(path, why);
    } else if (trial.login != KL_OK || trial.seal != KL_OK) {
        (void)snprintf(why, KL_START_WHY_LEN, "%s", trial.why);
        return KL_CRYPTO;
    } else if (trial.wrap != KL_OK) {
        print_warning(path, trial.why);
    }
    return KL_OK;
}

/* Checks what a node can start without. A running node has health problems for the long-term log,
 * and must not wait for its disk. */
static bool check_audit(void *path, const struct kl_config *config, char why[KL_START_WHY_LEN])
{
    static const char *const names[] = {KL_AUDIT_LONG_TERM_DIR, KL_AUDIT_LONG_TERM_FILE,
                                        KL_AUDIT_LONG_TERM_FILE ".chain", KL_AUDIT_COPIES_FILE};
    char file[KL_NODE_PATH_LEN];
    char name[PATH_MAX];

    if (!kl_node_audit_file(config, file) || access(config->data_dir, W_OK) != 0) {
        return true;
    }
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        (void)snprintf(name, sizeof name, "/%s", names[i]);
        if (!may_use(config, name, why, KL_START_WHY_LEN)) {
            return false;
        }
    }
    folder_of(file, name);
    if (access(name, W_OK) != 0) {
        (void)snprintf(why, KL_START_WHY_LEN,
                       "the node cannot rotate audit_file in %.700s: %s; let its user write to "
                       "that directory, unless another program rotates the file",
                       name, strerrordesc_np(errno));
        print_warning(path, why);
    }
    return true;
}

/* Checks that the node's user can read the configuration. A file in a directory that is closed to
 * that user is probably a draft, which has yet to be installed. */
static bool check_readable(const char *path, char why[KL_START_WHY_LEN])
{
    struct stat s;

    if (access(path, R_OK) == 0) {
        return true;
    }
    (void)snprintf(why, KL_START_WHY_LEN,
                   "the configuration %.700s cannot be read by the node's user, so kluisd will not "
                   "start with it; change the file's owner or mode (chown, chmod)",
                   path);
    if (stat(path, &s) == 0 && S_ISREG(s.st_mode)) {
        return false;
    }
    print_warning((void *)(uintptr_t)path, why);
    return true;
}

static enum kl_status check(void *path, const struct kl_config *config, bool as_owner,
                            char why[KL_START_WHY_LEN])
{
    const struct kl_needed_seal needed = kl_needed_seal_read(config->data_dir);
    const enum kl_status st =
        kl_start_check_files(config, (struct kl_start_demands){.data = false}, why);

    if (st != KL_OK) {
        return st;
    }
    if (why[0] != '\0') {
        print_warning(path, why);
    }
    if (!check_audit(path, config, why) ||
        (as_owner &&
         (!may_use(config, "", why, KL_START_WHY_LEN) ||
          !may_use(config, "/identity", why, KL_START_WHY_LEN) || !check_readable(path, why)))) {
        return KL_IO;
    }
    if (kl_config_self(config)->witness) {
        return KL_OK;
    }
    if (kl_start_check_seal_file(config, &needed, why) != KL_OK) {
        (void)snprintf(why, KL_START_WHY_LEN,
                       "%.700s: this seal does not open the cluster's keyring, so the node would "
                       "stay sealed: put the cluster's current seal at seal_file (if the cluster "
                       "was resealed while this node was down, start the node and check again)",
                       config->seal_file[0] == 0 ? "seal_file = off" : config->seal_file);
        return KL_CRYPTO;
    }
    return check_hsm(path, config, &needed, why);
}

static enum kl_status read_level(void *level, const struct kl_view *view)
{
    return kl_core_level(view, level);
}

/* Warns if a start would raise the data directory to the floor. It leaves the directory of a
 * running node alone, and only a start judges an unreadable store. */
static void check_level(void *path, const struct kl_config *config)
{
    char dir[KL_NODE_PATH_LEN];
    char text[KL_START_WHY_LEN];
    struct kl_datadir data;
    uint32_t level = 0;
    enum kl_status st;

    if (kl_datadir_open(config->data_dir, config->cluster, kl_config_self(config)->id, &data, text,
                        sizeof text) != KL_OK) {
        return;
    }
    (void)snprintf(dir, sizeof dir, "%s/g0", config->data_dir);
    st = kl_offline_read(dir, read_level, &level, text, sizeof text);
    kl_datadir_close(&data);
    if (st != KL_OK || level >= KL_LEVEL_FLOOR) {
        return;
    }
    (void)snprintf(text, sizeof text,
                   "the data directory is at feature level %u, and this release raises it to %d "
                   "when it starts, which cannot be undone; stop all nodes and copy their data "
                   "directories before you start any, or first run kluis cluster upgrade on 0.19.2",
                   (unsigned)level, KL_LEVEL_FLOOR);
    print_warning(path, text);
}

int kl_start_check_main(const char *path, const struct kl_config *config)
{
    void *arg = (void *)(uintptr_t)path;
    char why[KL_START_WHY_LEN] = "";
    char user[USER_LEN] = "";
    char owned[PATH_MAX];
    struct stat s;

    /* Access depends on every parent directory, on groups and on ACLs, so only the node's user can
     * judge it. The directory comes first here, so that an identity file of root is reported. */
    if (geteuid() == 0 &&
        ((stat(config->data_dir, &s) == 0 && s.st_uid != 0) ||
         (find_owned(config, true, owned, &s) && s.st_uid != 0) ||
         (find_owned(config, false, owned, &s) && s.st_uid != 0)) &&
        !become_owner(&s, user)) {
        print_warning(arg, "cannot become the owner of data_dir, so the files are checked as root");
        user[0] = '\0';
    }
    (void)kl_crypto_harden();
    if (check(arg, config, user[0] != '\0', why) != KL_OK) {
        (void)fflush(stdout);
        (void)fprintf(stderr, "kluisd: %s\n", why);
        if (user[0] != '\0') {
            (void)fprintf(stderr, "kluisd: the check ran as the node's user, %s\n", user);
        }
        return KL_EXIT_CONFIG;
    }
    kl_node_warn(config, path, print_warning, arg);
    check_level(arg, config);
    (void)printf("%s: ok\n", path);
    return KL_EXIT_OK;
}
