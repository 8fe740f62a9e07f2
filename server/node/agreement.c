/* What the configurations of all nodes must have alike: compared with each greeting of another node, and
 * with what a group has on record. server/config/settings.h says what each setting does when it differs. */
#include "server/node/node_parts.h"

#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* Bits of told_settings; those of the other nodes begin at the last one. */
enum { TOLD_GEOGRAPHY, TOLD_DAY, TOLD_NODES };
enum { LINE_LEN = 512 };

/* Each is said once. */
static bool first(struct kl_node *node, unsigned bit)
{
    const unsigned long long mask = 1ull << (bit % 64);

    return (atomic_fetch_or(&node->told_settings, mask) & mask) == 0;
}

void kl_node_compare_settings(struct kl_node *node, uint64_t id, const struct kl_peer_facts *facts)
{
    uint32_t own[KL_SETTINGS_N];
    enum kl_setting s;

    kl_settings_digest(&node->config, own);
    s = kl_settings_differ(own, KL_SETTINGS_N, facts->settings, facts->settings_n);
    if (s == KL_SETTINGS_N) {
        return;
    }
    if (s == KL_SETTING_SHARDS && node->fresh && !atomic_load(&node->own_known)) {
        kl_log(KL_LOG_ERROR, "node",
               "%s is not what node=%llu has: the number of groups was fixed when the cluster was "
               "made and is the same on all nodes; this process ends",
               kl_settings_name(s), (unsigned long long)id);
        _exit(KL_EXIT_CONFIG);
    }
    if (first(node, TOLD_NODES + (unsigned)kl_node_position(node, id))) {
        kl_log(
            KL_LOG_ERROR, "node",
            "%s is not what node=%llu has: it must be the same in the configurations of all nodes",
            kl_settings_name(s), (unsigned long long)id);
    }
}

enum kl_status kl_node_check_region(const struct kl_config *config, uint16_t group,
                                    const Kluis__Store__GroupRecord *record, char *err,
                                    size_t err_len)
{
    const struct kl_config_region *home = kl_topology_home(config, group);

    if (strcmp(record->region, home->name) == 0) {
        return KL_OK;
    }
    (void)snprintf(
        err, err_len,
        "group %u is of region %s, but the configuration gives it to %s; regions must "
        "keep their order and each a node that serves vaults, be it one that was removed "
        "from the cluster",
        (unsigned)group, record->region, home->name);
    return KL_INVALID_ARGUMENT;
}

static bool check_geography(const struct kl_config *config, uint16_t group,
                            const Kluis__Store__GroupRecord *record, char *line, size_t line_len)
{
    const struct kl_config_region *home = kl_topology_home(config, group);

    if (strcmp(record->geography, home->geography) == 0) {
        return true;
    }
    (void)snprintf(line, line_len,
                   "geography of region %s is %s, but its vaults were made in %s: backups made "
                   "before cannot be restored until it is put back",
                   home->name, home->geography, record->geography);
    return false;
}

static bool check_day(const struct kl_config *config, const Kluis__Store__GroupRecord *record,
                      char *line, size_t line_len)
{
    if (record->day_ms == config->day_ms) {
        return true;
    }
    (void)snprintf(line, line_len,
                   "day_ms is %llu, but the cluster was made with %llu, which counts",
                   (unsigned long long)config->day_ms, (unsigned long long)record->day_ms);
    return false;
}

bool kl_node_check_fixed(const struct kl_config *config, uint16_t group,
                         const Kluis__Store__GroupRecord *record, char *line, size_t line_len)
{
    return check_geography(config, group, record, line, line_len) &&
           check_day(config, record, line, line_len);
}

void kl_node_compare_record(struct kl_node *node, uint16_t group,
                            const Kluis__Store__GroupRecord *record)
{
    char line[LINE_LEN];

    if (!check_geography(&node->config, group, record, line, sizeof line) &&
        first(node, TOLD_GEOGRAPHY)) {
        kl_log(KL_LOG_ERROR, "node", "%s", line);
    }
    if (!check_day(&node->config, record, line, sizeof line) && first(node, TOLD_DAY)) {
        kl_log(KL_LOG_ERROR, "node", "%s", line);
    }
}
