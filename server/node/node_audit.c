/* Opens the audit log that the configuration specifies, for a node or for an offline command. */
#include "server/node/node_parts.h"

#include "server/audit/space.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = KL_NODE_PATH_LEN };

bool kl_node_audit_file(const struct kl_config *c, char path[PATH_LEN])
{
    if (c->audit_file[0] == 0) {
        (void)snprintf(path, PATH_LEN, "%s/audit.log", c->data_dir);
    } else {
        (void)snprintf(path, PATH_LEN, "%s", c->audit_file);
    }
    return strcmp(c->audit_file, "off") != 0 && (c->audit_to & KL_CONFIG_AUDIT_FILE) != 0;
}

/* Does not create the audit file: if root ran kluisd --check, the node's own user could not write
 * to it. */
enum kl_status kl_node_check_audit(const struct kl_config *c, char *err, size_t err_len)
{
    const size_t data_len = strlen(c->data_dir);
    char path[PATH_LEN], dir[PATH_LEN];
    bool usable = false;
    struct stat s;

    if (!kl_node_audit_file(c, path) || (strncmp(path, c->data_dir, data_len) == 0 &&
                                         path[data_len] == '/' && access(c->data_dir, X_OK) != 0)) {
        return KL_OK; /* The check of data_dir reports that directory. */
    }
    memcpy(dir, path, sizeof dir);
    if (stat(path, &s) != 0) {
        usable = errno == ENOENT && access(dirname(dir), W_OK | X_OK) == 0;
    } else if (S_ISREG(s.st_mode)) {
        usable = access(path, R_OK | W_OK) == 0;
    } else {
        errno = EINVAL;
    }
    if (!usable) {
        (void)snprintf(err, err_len, "cannot use audit_file %s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    return c->audit_format == KL_CONFIG_AUDIT_AZURE ? kl_audit_check_chain(path, err, err_len)
                                                    : KL_OK;
}

enum kl_status kl_node_audit_open(const struct kl_config *c, struct kl_audit **out, char *err,
                                  size_t err_len)
{
    char path[PATH_LEN], coverage_path[PATH_LEN];
    struct kl_datadir data;
    struct kl_audit_options o = {
        .file_max = c->audit_file_bytes,
        .files_max = c->audit_files,
        .long_term_bytes = c->audit_long_term_bytes,
        .long_term_ms = c->audit_long_term_days * KL_DAY_MS,
        .format = c->audit_format == KL_CONFIG_AUDIT_AZURE ? KL_AUDIT_AZURE : KL_AUDIT_KLUIS,
        .to_syslog = (c->audit_to & KL_CONFIG_AUDIT_SYSLOG) != 0,
        .to_stdout = (c->audit_to & KL_CONFIG_AUDIT_STDOUT) != 0,
        .refuse = c->audit_on_loss == KL_CONFIG_AUDIT_REFUSE,
        .refuse_values = c->audit_on_loss == KL_CONFIG_AUDIT_WITHHOLD,
        .data_dir = c->data_dir,
    };

    o.path = kl_node_audit_file(c, path) ? path : NULL;
    if (kl_datadir_peek(c->data_dir, c->cluster, kl_config_self(c)->id, &data, err, err_len) ==
        KL_OK) {
        (void)snprintf(coverage_path, sizeof coverage_path, "%s/search-coverage", c->data_dir);
        o.coverage_path = coverage_path;
        o.directory_id = kl_get_be64(data.uuid);
        o.file_was_missing = data.opened[0] && access(path, F_OK) != 0;
    }
    kl_audit_fit_limits(&o);
    return kl_audit_open(&o, out, err, err_len);
}

enum kl_status kl_node_audit_offline(const struct kl_config *c, const char *method,
                                     const char *subject, enum kl_status result, char *err,
                                     size_t err_len)
{
    struct kl_audit *audit = NULL;
    char principal[32];
    const struct kl_audit_record line = {.time_ms = kl_real_clock.wall_ms(kl_real_clock.ctx),
                                         .principal = principal,
                                         .remote = "local",
                                         .method = method,
                                         .subject = subject,
                                         .status = kl_status_name(result),
                                         .long_term = true};
    enum kl_status st = kl_node_audit_open(c, &audit, err, err_len);

    if (st == KL_OK) {
        (void)snprintf(principal, sizeof principal, "uid %llu", (unsigned long long)getuid());
        kl_audit_write(audit, &line);
        kl_audit_free(audit);
    }
    return st;
}

void kl_node_reopen_audit(struct kl_node *node)
{
    kl_audit_reopen(node->audit);
}
