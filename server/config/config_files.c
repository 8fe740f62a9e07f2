/*
 * Checks that log_file and audit_file do not refer, under any name, to another file that the node
 * needs. Both are appended to, and the audit log is also truncated and renamed, so such a mistake
 * could destroy the seal file. The check includes files that do not exist yet.
 */
#include "server/config/config_parse.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static const char digits[] = "0123456789";

/* Makes a path absolute and resolves ".", ".." and the symbolic links in the part that exists.
 * Returns false if the path cannot be resolved. */
static bool resolve(const char *path, char out[PATH_MAX])
{
    if (realpath(path[0] == '/' ? "/" : ".", out) == NULL) {
        return false;
    }
    for (path += strspn(path, "/"); *path != '\0'; path += strspn(path, "/")) {
        const size_t n = strcspn(path, "/");
        char next[PATH_MAX];
        const int len =
            snprintf(next, sizeof next, "%s/%.*s", out[1] == '\0' ? "" : out, (int)n, path);

        if (len < 0 || (size_t)len >= sizeof next) {
            return false;
        }
        if (n == 2 && strncmp(path, "..", n) == 0) {
            char *slash = strrchr(out, '/');

            slash[slash == out ? 1 : 0] = '\0';
        } else if (n != 1 || path[0] != '.') {
            char real[PATH_MAX];

            (void)snprintf(out, PATH_MAX, "%s", realpath(next, real) == NULL ? next : real);
        }
        path += n;
    }
    return true;
}

/* Returns the rest of `text` after the prefix `start`, or NULL if it lacks that prefix. */
static const char *behind(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0 ? text + strlen(start) : NULL;
}

static bool is_same(const char *a, const char *b)
{
    struct stat x;
    struct stat y;

    return strcmp(a, b) == 0 ||
           (stat(a, &x) == 0 && stat(b, &y) == 0 && x.st_dev == y.st_dev && x.st_ino == y.st_ino);
}

/* Returns true if `path` is a rotated file or the hash-chain state file of the audit log
 * (server/audit/file.h). */
static bool is_beside(const char *audit, const char *path)
{
    const char *rest = behind(path, audit);

    return rest != NULL && rest[0] == '.' && rest[1] != '\0' &&
           (rest[1 + strspn(rest + 1, digits)] == '\0' || strcmp(rest, ".chain") == 0);
}

static bool is_audit_file(const char *audit, const char *path)
{
    const char *rest = behind(path, audit);

    return is_same(audit, path) || is_beside(audit, path) ||
           (rest != NULL && strcmp(rest, ".key") == 0);
}

/* Returns true if `path` is one of the node's own files in the data directory
 * (server/node/datadir/datadir.h). Other names in that directory may be used freely. */
static bool is_data(const char *dir, const char *path)
{
    static const char *const own[] = {
        "/lock",      "/identity", "/identity.new", "/identity.restoring", "/lives",
        "/lives.new", "/cluster",  "/cluster.new",  "/backed-up",          "/search-coverage"};
    const char *rest = behind(path, dir);
    const char *group = rest == NULL ? NULL : behind(rest, "/g");
    const size_t n = group == NULL ? 0 : strspn(group, digits);

    for (size_t i = 0; rest != NULL && i < sizeof own / sizeof own[0]; i++) {
        if (strcmp(rest, own[i]) == 0) {
            return true;
        }
    }
    return n != 0 && (group[n] == '/' || group[n] == '\0');
}

static bool hits(const char *written, bool is_audit, const char *path)
{
    char other[PATH_MAX];

    return path[0] != '\0' && resolve(path, other) &&
           (is_same(written, other) || (is_audit && is_beside(written, other)));
}

/* Returns a description of the file that writing to `path` would damage, or NULL if there is none.
 * `path` is c->log_file or c->audit_file. */
static const char *victim_of(const struct kl_config *c, const char *file, const char *path)
{
    const bool is_audit = path == c->audit_file;
    size_t keys_n;
    const struct kl_config_key *keys = kl_config_keys(&keys_n);
    char written[PATH_MAX];
    char other[PATH_MAX];
    struct stat s;

    if (path[0] == '\0' || !resolve(path, written) ||
        (stat(path, &s) == 0 && !S_ISREG(s.st_mode))) {
        return NULL; /* A device such as /dev/null holds no data that could be damaged. */
    }
    for (size_t i = 0; i < keys_n; i++) {
        const char *value = (const char *)c + keys[i].offset;

        if (keys[i].section == SECTION_THIS && keys[i].kind == KIND_PATH && value != c->log_file &&
            value != c->audit_file && value != c->https_cert_file && value != c->https_key_file &&
            hits(written, is_audit, value)) {
            return keys[i].name;
        }
    }
    /* The HTTPS files are checked last, because they default to cert_file and key_file. */
    if (hits(written, is_audit, c->https_cert_file) || hits(written, is_audit, c->https_key_file)) {
        return "https_cert_file or https_key_file";
    }
    if (hits(written, is_audit, file)) {
        return "this configuration file";
    }
    if (resolve(c->data_dir, other) && is_data(other, written)) {
        return "a file of data_dir";
    }
    return !is_audit && strcmp(c->audit_file, "off") != 0 && resolve(c->audit_file, other) &&
                   is_audit_file(other, written)
               ? "the audit log"
               : NULL;
}

/* Returns an error for a value that names no file and is probably no path, or else NULL. */
static const char *misused_path(const struct kl_config *c)
{
    return strchr(c->backup_command, ' ') != NULL && access(c->backup_command, F_OK) != 0
               ? "backup_command: there is no such program, and the value cannot have arguments; "
                 "put them in a script"
               : NULL;
}

enum kl_status kl_config_check_files(const struct kl_config *c, const char *file, char *err,
                                     size_t err_len)
{
    const char *misuse = misused_path(c);
    const char *key = "log_file";
    const char *victim = victim_of(c, file, c->log_file);

    if (misuse != NULL) {
        (void)snprintf(err, err_len, "%s: %s", file, misuse);
        return KL_INVALID_ARGUMENT;
    }
    if (victim == NULL && strcmp(c->audit_file, "off") != 0) {
        key = "audit_file";
        victim = victim_of(c, file, c->audit_file);
    }
    if (victim == NULL) {
        return KL_OK;
    }
    (void)snprintf(err, err_len, "%s: %s: the node would write to %s; choose a separate file", file,
                   key, victim);
    return KL_INVALID_ARGUMENT;
}
