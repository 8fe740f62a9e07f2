/* Examines this node's files, settings and process for kluis cluster check. */
#include "server/handlers/cluster/findings.h"

#include "server/crypto/memory.h"
#include "server/crypto/private.h"
#include "server/node/checks/self_check.h"
#include "server/node/metrics/expiry_scan.h"
#include "server/node/node_parts.h"
#include "server/node/tasks/backups/backup_age.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <sys/sysinfo.h>
#include <unistd.h>

enum { DISK_FREE_PERCENT = 10, AUDIT_DAYS = 30, HOUR_MS = 3600000 };
static constexpr int CLUSTER_BACKUP_S = 26 * 3600;

/* ---- the configuration file ---- */

struct file_check {
    struct kl_finding_list *list;
    bool done;
};

static void add_warning(void *list, const char *line)
{
    kl_findings_fail(list, KL_CHECK_CONFIGURATION, "%s", line);
}

/* Fails the check if the node has the file, with which an intruder could do `harm`. */
static void look_for(struct kl_finding_list *list, enum kl_check_id id, const char *path,
                     const char *harm)
{
    char text[PATH_MAX + 64];

    if (realpath(path, text) != NULL) {
        kl_findings_fail(list, id, "the node has %s, with which an intruder could %s", text, harm);
    } else if (errno != ENOENT && errno != ENOTDIR) {
        (void)snprintf(text, sizeof text, "the node's user cannot look for %s", path);
        kl_findings_note(list, id, "unchecked", text,
                         "Look for the file as root, and move its folder away from the node.",
                         NULL);
    }
}

static void look_for_ca_key(struct kl_finding_list *list, const char *beside)
{
    static const char *const names[] = {"ca.key", "ca/ca.key"};
    const char *slash = strrchr(beside, '/');
    char path[KL_NODE_PATH_LEN];

    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        (void)snprintf(path, sizeof path, "%.*s%s", slash == NULL ? 0 : (int)(slash - beside) + 1,
                       beside, names[i]);
        look_for(list, KL_CHECK_CA_KEY, path, "act as any node");
    }
}

static void check_file(void *arg, const char *path, const struct kl_config *config)
{
    static const char temporary[] = "/run/";
    struct file_check *c = arg;

    c->done = true;
    kl_node_warn(config, path, add_warning, c->list);
    if (strncmp(config->seal_file, temporary, strlen(temporary)) == 0) {
        kl_findings_note(c->list, KL_CHECK_RESTART, "unchecked",
                         "the node sees only a temporary copy of its seal, in /run",
                         "Check that the original exists, such as the file that LoadCredential "
                         "names, or the Secret in Kubernetes.",
                         NULL);
    }
    look_for_ca_key(c->list, path);
    look_for_ca_key(c->list, config->ca_file);
    look_for_ca_key(c->list, config->key_file);
}

static void check_next_start(struct kl_node *node, struct kl_finding_list *list)
{
    struct file_check file = {.list = list};
    struct kl_prediction p = {.verdict = KL_RESTART_UNKNOWN, .why = "the node is starting"};

    if (atomic_load(&node->started)) {
        kl_self_check_now(node->self_check, check_file, &file, &p);
    }
    if (p.verdict == KL_RESTART_UNKNOWN) {
        kl_findings_unchecked(list, KL_CHECK_RESTART, p.why, NULL);
    } else if (p.verdict != KL_RESTART_SAFE) {
        kl_findings_fail(list, KL_CHECK_RESTART, "the node would not survive a restart: %s", p.why);
    }
    if (!file.done) {
        kl_findings_unchecked(list, KL_CHECK_CONFIGURATION, p.why, NULL);
        kl_findings_unchecked(list, KL_CHECK_CA_KEY, p.why, NULL);
    }
}

/* ---- the running process ---- */

static void check_settings(const struct kl_node *node, struct kl_finding_list *list)
{
    if (node->config.test_cluster) {
        add_warning(list, "test_cluster is set, which allows a shortened retention");
    }
    if (node->config.listen_metrics[0] == '\0') {
        kl_findings_fail(list, KL_CHECK_METRICS,
                         "the node serves no metrics, so no alert covers it");
    }
    if (!atomic_load(&node->certificate_is_accepted)) {
        kl_findings_fail(list, KL_CHECK_CERTIFICATES,
                         "clients or other nodes refuse the node's certificate; its log says why");
    }
}

static void check_hardening(struct kl_finding_list *list)
{
    struct sysinfo machine;
    const bool may_swap = sysinfo(&machine) != 0 || machine.totalswap != 0;
    const char *const weaknesses[] = {kl_crypto_weakness(may_swap), kl_private_weakness(may_swap),
                                      geteuid() == 0 ? "the node runs as root" : NULL};

    for (size_t i = 0; i < sizeof weaknesses / sizeof weaknesses[0]; i++) {
        if (weaknesses[i] != NULL) {
            kl_findings_fail(list, KL_CHECK_HARDENING, "%s", weaknesses[i]);
        }
    }
}

static void check_disk(const char *data_dir, struct kl_finding_list *list)
{
    struct statvfs disk;

    if (statvfs(data_dir, &disk) != 0 || disk.f_blocks == 0) {
        kl_findings_unchecked(list, KL_CHECK_DISK, "the size of data_dir's disk is unknown", NULL);
    } else if (disk.f_bavail * 100 / disk.f_blocks < DISK_FREE_PERCENT) {
        kl_findings_fail(list, KL_CHECK_DISK, "only %u%% of the disk is free",
                         (unsigned)(disk.f_bavail * 100 / disk.f_blocks));
    }
}

static void check_audit(struct kl_node *node, struct kl_finding_list *list)
{
    const struct kl_config *c = &node->config;
    const bool sent = (c->audit_to & (KL_CONFIG_AUDIT_SYSLOG | KL_CONFIG_AUDIT_STDOUT)) != 0;
    const uint64_t span_ms = kl_audit_span_ms(node->audit);
    char path[KL_NODE_PATH_LEN], key[KL_NODE_PATH_LEN + sizeof ".key"];
    const bool has_file = kl_node_audit_file(c, path);
    const uint64_t wanted =
        kl_audit_bytes_max(c->audit_file_bytes, c->audit_files, c->audit_long_term_bytes);
    struct statvfs disk;

    if (!sent && !has_file) {
        kl_findings_note(list, KL_CHECK_AUDIT, "failed", "the node keeps no audit log",
                         "Remove audit_file = off, and restart the node.", NULL);
    } else if (!sent && kl_audit_has_dropped_files(node->audit) &&
               span_ms < AUDIT_DAYS * KL_DAY_MS) {
        kl_findings_fail(list, KL_CHECK_AUDIT, "the audit files reach back less than %llu h",
                         (unsigned long long)span_ms / HOUR_MS + 1);
    } else if (!sent && statvfs(path, &disk) == 0 && disk.f_blocks != 0 &&
               wanted > (uint64_t)disk.f_blocks * disk.f_frsize) {
        kl_findings_note(list, KL_CHECK_AUDIT, "failed",
                         "the audit limits exceed the disk, so the node keeps a shorter history",
                         "Enlarge the disk, or lower audit_file_bytes and audit_long_term_bytes.",
                         NULL);
    }
    (void)snprintf(key, sizeof key, "%s.key", path);
    if (has_file && c->audit_format == KL_CONFIG_AUDIT_AZURE) {
        look_for(list, KL_CHECK_AUDIT_KEY, key, "rewrite its audit log");
        (void)snprintf(key, sizeof key, "%s/" KL_AUDIT_LONG_TERM_FILE ".key", c->data_dir);
        look_for(list, KL_CHECK_AUDIT_KEY, key, "rewrite its long-term audit log");
    }
}

static void check_expiring(struct kl_node *node, uint16_t group, struct kl_finding_list *list)
{
    uint64_t n = 0;

    if (!atomic_load(&node->started) || !kl_expiry_scan_count(node->expiry_scan, group, &n)) {
        kl_findings_unchecked(list, KL_CHECK_EXPIRING, "a node is still counting its objects",
                              NULL);
    } else if (n != 0) {
        kl_findings_fail(
            list, KL_CHECK_EXPIRING, "%s in group %u that expire soon or have expired: %llu",
            group == 0 ? "credentials" : "objects", (unsigned)group, (unsigned long long)n);
    }
}

void kl_node_examine(void *ctx, struct kl_node_findings *findings)
{
    struct kl_node *node = ctx;

    check_next_start(node, &findings->list);
    check_settings(node, &findings->list);
    check_hardening(&findings->list);
    check_disk(node->config.data_dir, &findings->list);
    check_audit(node, &findings->list);
    for (uint16_t group = 0; group < KL_GROUPS_MAX; group++) {
        if (findings->leads[group]) {
            check_expiring(node, group, &findings->list);
        }
    }
    findings->has_recent_cluster_backup = kl_backup_age_s(node) < CLUSTER_BACKUP_S;
}
