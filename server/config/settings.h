/*
 * Settings that must be equal on all nodes. Some can never change once the cluster exists. The four
 * settings of regions matter only until the metadata group stores the topology; `kluis region` then
 * changes them, and the files are ignored.
 *   setting            effect if nodes differ                   can it change later
 *   geography          nodes reject each other's backups        no: every group stores it
 *   subscription       new vaults get different default owners  yes, on all nodes; for new vaults
 *   day_ms             none: each group stores its own value    no: the stored value is used
 *   regions, in order  group ids differ, and a node exits       no, except regions of witnesses
 *   pair               leaders keep changing a group's members  yes, on all nodes
 *   region geography   as for geography                         no
 *   shards             vaults go to groups that others lack     no
 *   domain             nodes reject each other's HTTPS tokens   yes, on all nodes
 *   aliases            some nodes refuse names and logins       yes, on all nodes
 *   adfs_challenge     Go and Java fail with some nodes         yes, on all nodes
 * The cluster name and node id are checked against the data directory, the certificate and every
 * peer handshake. All other settings are local to a node.
 */
#ifndef KL_SETTINGS_H
#define KL_SETTINGS_H

#include "server/config/config.h"

/* The order matches kluis.peer.Hello.settings, so new settings must be added at the end. */
enum kl_setting {
    KL_SETTING_GEOGRAPHY,
    KL_SETTING_SUBSCRIPTION,
    KL_SETTING_DAY_MS,
    KL_SETTING_REGIONS,
    KL_SETTING_PAIRS,
    KL_SETTING_REGION_GEOGRAPHIES,
    KL_SETTING_SHARDS,
    KL_SETTING_DOMAIN,
    KL_SETTING_ALIASES,
    KL_SETTING_ADFS_CHALLENGE,
    KL_SETTINGS_N,
};

/* Computes a digest of each setting. Equal settings have equal digests, and no digest is 0. */
void kl_settings_digest(const struct kl_config *config, uint32_t out[KL_SETTINGS_N]);
/* Returns true for the settings that the stored topology replaces. */
bool kl_settings_of_regions(enum kl_setting setting);
/* Returns the first setting whose digests differ, or KL_SETTINGS_N if none does. A setting that
 * only one side reports, or whose digest is 0 on either side, is not compared. */
enum kl_setting kl_settings_differ(const uint32_t *a, size_t a_n, const uint32_t *b, size_t b_n);
/* Returns a setting's name for messages, such as "geography in [cluster]". */
const char *kl_settings_name(enum kl_setting setting);
/* The state of each group in a data directory, indexed by group id. */
struct kl_settings_groups {
    bool noted[KL_GROUPS_MAX];   /* The group has been opened on this node. */
    bool has_log[KL_GROUPS_MAX]; /* The group's log has entries. */
};

/* Checks that each region's `shards` matches the groups in the data directory, and returns
 * KL_INVALID_ARGUMENT with a message in err if not. A group that was opened but has an empty log is
 * left over from a configuration that raised `shards`, and does not prevent going back to the old
 * value. */
KL_MUST_USE enum kl_status kl_settings_check_groups(const struct kl_config *config,
                                                    const struct kl_settings_groups *groups,
                                                    char *err, size_t err_len);

#endif
