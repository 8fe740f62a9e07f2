/*
 * Checks the settings that must be identical on all nodes, against each peer's handshake and
 * against each group's stored record. server/config/settings.h describes the effect of a difference
 * in each setting. Once the metadata group stores the topology, the settings of regions are no longer
 * compared here; cluster_file.h has the warnings about them.
 */
#include "server/node/node_parts.h"

#include "server/core/topology.h"
#include "server/node/datadir/cluster_file.h"
#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* Bit numbers in kl_node.told_settings. The bit for a peer is TOLD_NODES plus its index. */
enum { TOLD_GEOGRAPHY, TOLD_DAY, TOLD_NODES };
enum { LINE_LEN = 512 };

/* Returns true only on the first call for this bit, so that each mismatch is logged once. */
static bool first(struct kl_node *node, unsigned bit)
{
    const unsigned long long mask = 1ull << (bit % 64);

    return (atomic_fetch_or(&node->told_settings, mask) & mask) == 0;
}

bool kl_node_file_governs(const struct kl_config *config)
{
    return !kl_config_joins(config) && !kl_cluster_file_exists(config->data_dir);
}

/* ---- comparing with other nodes ---- */

void kl_node_settings(struct kl_node *node, uint32_t out[KL_SETTINGS_N])
{
    kl_settings_digest(&node->config, out);
    for (unsigned s = 0; s < KL_SETTINGS_N && kl_join_is_adopted(node->join); s++) {
        out[s] = kl_settings_of_regions((enum kl_setting)s) ? 0 : out[s];
    }
}

void kl_node_compare_settings(struct kl_node *node, uint64_t id, const struct kl_peer_facts *facts)
{
    uint32_t own[KL_SETTINGS_N];
    enum kl_setting s;

    kl_node_settings(node, own);
    s = kl_settings_differ(own, KL_SETTINGS_N, facts->settings, facts->settings_n);
    if (s == KL_SETTINGS_N) {
        return;
    }
    if (s == KL_SETTING_SHARDS && node->fresh && !atomic_load(&node->own_known)) {
        kl_log(KL_LOG_ERROR, "node",
               "the setting %s differs from that of node=%llu: a file cannot change the number "
               "of groups; correct this node's configuration; exiting",
               kl_settings_name(s), (unsigned long long)id);
        _exit(KL_EXIT_CONFIG);
    }
    if (first(node, TOLD_NODES + (unsigned)kl_node_position(node, id))) {
        kl_log(KL_LOG_ERROR, "node",
               "the setting %s differs from that of node=%llu: make it the same in the "
               "configurations of all nodes",
               kl_settings_name(s), (unsigned long long)id);
    }
}

/* Returns the first setting of regions in which the connected node at infos[i] differs from this
 * one, or KL_SETTINGS_N. */
static enum kl_setting differing_region_setting(struct kl_node *node, size_t i)
{
    uint32_t own[KL_SETTINGS_N];
    struct kl_peer_facts facts;

    if ((node->infos[i].marks & KL_NODE_REMOVED) != 0 ||
        !kl_peers_connected(node->peers, node->infos[i].node_id)) {
        return KL_SETTINGS_N;
    }
    kl_node_settings(node, own);
    for (unsigned s = 0; s < KL_SETTINGS_N; s++) {
        own[s] = kl_settings_of_regions((enum kl_setting)s) ? own[s] : 0;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    facts = node->seen[i].facts;
    (void)pthread_mutex_unlock(&node->peers_lock);
    return kl_settings_differ(own, KL_SETTINGS_N, facts.settings, facts.settings_n);
}

struct coverage {
    const struct kl_config *config;
    char *why;
    size_t why_len;
    bool fails;
};

static bool check_claim(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    struct coverage *c = arg;

    c->fails = claim->state == KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED &&
               kl_topology_home(c->config, (uint16_t)claim->group) == NULL;
    if (c->fails) {
        (void)snprintf(c->why, c->why_len,
                       "the configuration lacks the region of vault %s; put the region and one of "
                       "its nodes back into all files, and restart the nodes",
                       claim->name);
    }
    return !c->fails;
}

static bool check_node(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct coverage *c = arg;

    for (size_t i = 0; i < c->config->nodes_n && !record->removed && record->name[0] != 0; i++) {
        const struct kl_config_node *n = &c->config->nodes[i];

        if (n->id == record->node_id && !kl_node_has_place(n, record)) {
            c->fails = true;
            (void)snprintf(c->why, c->why_len,
                           "%s is registered as a %s of region %s; correct the files, or remove "
                           "the node and add it with a new id",
                           n->name, record->witness ? "witness" : "node", record->region);
        }
    }
    return !c->fails;
}

/* Returns false if the configuration gives a node another place than its record, which governs from
 * then on, or if it leaves out the group of a vault. The stored topology would lack
 * that group too, and its replicas would be shredded. */
static bool covers_records(struct kl_node *node, char *why, size_t why_len)
{
    struct coverage c = {&node->config, why, why_len, false};
    struct kl_host_uv *host = kl_node_host(node, 0);
    enum kl_status st = KL_UNAVAILABLE;
    struct kl_read read;

    if (host != NULL && kl_group_read_local(kl_host_uv_group(host), &read) == KL_OK) {
        st = kl_core_all_claims(&read.view, check_claim, &c);
        st = st == KL_OK && !c.fails ? kl_core_nodes(&read.view, check_node, &c) : st;
        kl_group_read_local_end(kl_host_uv_group(host), &read);
    }
    if (st != KL_OK) {
        (void)snprintf(why, why_len, "the metadata group cannot be read; try again");
    }
    return st == KL_OK && !c.fails;
}

bool kl_node_files_agree(void *ctx, char *why, size_t why_len)
{
    struct kl_node *node = ctx;
    const size_t n = node->view.nodes_n;

    for (size_t i = 0; i < n; i++) {
        const enum kl_setting s = differing_region_setting(node, i);

        if (s != KL_SETTINGS_N) {
            (void)snprintf(why, why_len,
                           "the configurations of %s and %s differ in %s; make them equal, and "
                           "restart the changed nodes",
                           node->config.self, node->infos[i].name, kl_settings_name(s));
            return false;
        }
    }
    return covers_records(node, why, why_len);
}

/* ---- comparing with a group's record ---- */

enum kl_status kl_node_check_region(const struct kl_config *config, uint16_t group,
                                    const Kluis__Store__GroupRecord *record, char *err,
                                    size_t err_len)
{
    const struct kl_config_region *home = kl_topology_home(config, group);

    if (home == NULL || strcmp(record->region, home->name) == 0) {
        return KL_OK;
    }
    (void)snprintf(
        err, err_len,
        "group %u belongs to region %s, but the configuration assigns it to %s; regions "
        "must keep their order, and each must keep a node that is not a witness, even if it "
        "was removed from the cluster",
        (unsigned)group, record->region, home->name);
    return KL_INVALID_ARGUMENT;
}

static bool check_geography(const struct kl_config *config, uint16_t group,
                            const Kluis__Store__GroupRecord *record, char *line, size_t line_len)
{
    const struct kl_config_region *home = kl_topology_home(config, group);

    if (home == NULL || strcmp(record->geography, home->geography) == 0) {
        return true;
    }
    (void)snprintf(line, line_len,
                   "the geography of region %s is configured as %s, but its vaults were created in "
                   "%s: earlier backups cannot be restored until the setting is changed back",
                   home->name, home->geography, record->geography);
    return false;
}

static bool check_day(const struct kl_config *config, const Kluis__Store__GroupRecord *record,
                      char *line, size_t line_len)
{
    if (record->day_ms == config->day_ms) {
        return true;
    }
    (void)snprintf(
        line, line_len,
        "day_ms is %llu, but the cluster was made with %llu; the configured value is ignored",
        (unsigned long long)config->day_ms, (unsigned long long)record->day_ms);
    return false;
}

bool kl_node_check_fixed(const struct kl_config *config, uint16_t group,
                         const Kluis__Store__GroupRecord *record, char *line, size_t line_len)
{
    return (!kl_node_file_governs(config) ||
            check_geography(config, group, record, line, line_len)) &&
           check_day(config, record, line, line_len);
}

/* Returns true if the regions of the configuration apply to this node. A data directory from --join
 * cannot tell until its replica of the metadata group has caught up. */
static bool regions_apply(struct kl_node *node)
{
    return !kl_join_is_adopted(node->join) &&
           (node->data.initial || kl_env_has_caught_up(&node->env)) &&
           kl_node_read_layout(node)->topology->revision == 0;
}

void kl_node_compare_record(struct kl_node *node, uint16_t group,
                            const Kluis__Store__GroupRecord *record)
{
    const bool governs = regions_apply(node);
    char line[LINE_LEN];

    if (governs && kl_node_check_region(&node->config, group, record, line, sizeof line) != KL_OK) {
        kl_log(KL_LOG_ERROR, "reconciler", "%s; exiting", line);
        _exit(KL_EXIT_CONFIG);
    }
    if (governs && !check_geography(&node->config, group, record, line, sizeof line) &&
        first(node, TOLD_GEOGRAPHY)) {
        kl_log(KL_LOG_ERROR, "node", "%s", line);
    }
    if (!check_day(&node->config, record, line, sizeof line) && first(node, TOLD_DAY)) {
        kl_log(KL_LOG_ERROR, "node", "%s", line);
    }
}
