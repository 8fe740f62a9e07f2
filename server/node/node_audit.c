/* Opens the audit log that the configuration specifies, for a node or for an offline command. */
#include "server/node/node_parts.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PATH_LEN = 1200 };

enum kl_status kl_node_audit_open(const struct kl_config *c, struct kl_audit **out, char *err,
                                  size_t err_len)
{
    const bool off = strcmp(c->audit_file, "off") == 0;
    char path[PATH_LEN], coverage_path[PATH_LEN];
    struct kl_datadir data;
    struct kl_audit_options o = {
        .file_max = c->audit_file_bytes,
        .files_max = c->audit_files,
        .format = c->audit_format == KL_CONFIG_AUDIT_AZURE ? KL_AUDIT_AZURE : KL_AUDIT_KLUIS,
        .to_syslog = (c->audit_to & KL_CONFIG_AUDIT_SYSLOG) != 0,
        .to_stdout = (c->audit_to & KL_CONFIG_AUDIT_STDOUT) != 0,
        .refuse = c->audit_on_loss == KL_CONFIG_AUDIT_REFUSE,
        .data_dir = c->data_dir,
    };

    if (c->audit_file[0] == 0) {
        (void)snprintf(path, sizeof path, "%s/audit.log", c->data_dir);
    } else {
        (void)snprintf(path, sizeof path, "%s", c->audit_file);
    }
    o.path = off || (c->audit_to & KL_CONFIG_AUDIT_FILE) == 0 ? NULL : path;
    if (kl_datadir_peek(c->data_dir, c->cluster, kl_config_self(c)->id, &data, err, err_len) ==
        KL_OK) {
        (void)snprintf(coverage_path, sizeof coverage_path, "%s/search-coverage", c->data_dir);
        o.coverage_path = coverage_path;
        o.directory_id = kl_get_be64(data.uuid);
        o.file_was_missing = data.opened[0] && access(path, F_OK) != 0;
    }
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
                                         .status = kl_status_name(result)};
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
