/* Implements kluisd --check, and the change from root to the node's user. */
#include "server/node/checks/start.h"

#include "server/node/node.h"

#include <errno.h>
#include <grp.h>
#include <libgen.h>
#include <limits.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { USER_LEN = 64 };

static void print_warning(void *path, const char *line)
{
    (void)printf("%s: warning: %s\n", (const char *)path, line);
}

/* ---- the node's user ---- */

/* Finds the file that shows which user the node runs as. The identity file comes first, because a
 * container's volume often belongs to another user than the files in it. */
static bool find_owned(const char *data_dir, char path[PATH_MAX], struct stat *s)
{
    char copy[PATH_MAX];

    (void)snprintf(path, PATH_MAX, "%s/identity", data_dir);
    if (lstat(path, s) == 0) {
        return true;
    }
    (void)snprintf(path, PATH_MAX, "%s", data_dir);
    if (stat(path, s) == 0) {
        return true;
    }
    memcpy(copy, path, sizeof copy);
    (void)snprintf(path, PATH_MAX, "%s", dirname(copy));
    return stat(path, s) == 0 && (s->st_mode & S_IWOTH) == 0;
}

/* Lets root continue as the owner of a file, and writes that user's name. */
static bool become_owner(const struct stat *s, char name[USER_LEN])
{
    char space[4096];
    struct passwd entry;
    struct passwd *user = NULL;

    if (getpwuid_r(s->st_uid, &entry, space, sizeof space, &user) != 0 || user == NULL) {
        (void)snprintf(name, USER_LEN, "%lu", (unsigned long)s->st_uid);
        return setgroups(0, NULL) == 0 && setgid(s->st_gid) == 0 && setuid(s->st_uid) == 0;
    }
    (void)snprintf(name, USER_LEN, "%s", user->pw_name);
    /* HSM libraries and rclone look for their settings in HOME. */
    return initgroups(user->pw_name, user->pw_gid) == 0 && setgid(user->pw_gid) == 0 &&
           setuid(user->pw_uid) == 0 && setenv("HOME", user->pw_dir, 1) == 0;
}

bool kl_start_as_owner(const struct kl_config *config, char *err, size_t err_len)
{
    char path[PATH_MAX];
    char user[USER_LEN];
    struct stat s;

    if (geteuid() != 0 || !find_owned(config->data_dir, path, &s) || s.st_uid == 0) {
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
    return true;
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

static enum kl_status check(void *path, const struct kl_config *config, char why[KL_START_WHY_LEN])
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
         (find_owned(config->data_dir, owned, &s) && s.st_uid != 0)) &&
        !become_owner(&s, user)) {
        print_warning(arg, "cannot become the owner of data_dir, so the files are checked as root");
        user[0] = '\0';
    }
    (void)kl_crypto_harden();
    if (check(arg, config, why) != KL_OK) {
        (void)fflush(stdout);
        (void)fprintf(stderr, "kluisd: %s\n", why);
        if (user[0] != '\0') {
            (void)fprintf(stderr, "kluisd: the check ran as the user %s, who owns data_dir\n",
                          user);
        }
        return KL_EXIT_CONFIG;
    }
    /* This is no error, because the file may be a draft that has yet to be installed. */
    if (user[0] != '\0' && access(path, R_OK) != 0) {
        (void)printf(
            "%s: warning: the configuration %s cannot be read by %s, who owns data_dir, so "
            "kluisd will not start as that user; change the file's owner (chown)\n",
            path, path, user);
    }
    kl_node_warn(config, path, print_warning, arg);
    (void)printf("%s: ok\n", path);
    return KL_EXIT_OK;
}
