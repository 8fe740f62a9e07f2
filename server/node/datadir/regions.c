/*
 * Rejects a configuration that adds a region with vaults to a cluster that does not store its
 * topology yet. No node would bootstrap that region's groups, so calls that need every group would
 * fail. Nothing in this file applies once the topology is stored.
 * Each node records the original regions in the file DIR/regions, with one line "POSITION NAME" for
 * each region with vaults, counted from 1. The file is written once, so a region that was
 * temporarily left out of the configuration may return.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/core/topology.h"
#include "server/runtime/log.h"

#include <stdio.h>

enum {
    LINE_LEN = KL_LOCATION_MAX + 16,
    NOTE_LEN = KL_REGIONS_MAX * LINE_LEN,
    /* The regions are checked every 10 reconciler rounds, which is once a second. */
    CHECK_ROUNDS = 10,
};

static const char note_name[] = "regions";

/* Returns the first group of the region at this position of the configuration. */
static uint16_t first_group(size_t position)
{
    return (uint16_t)(position + 1);
}

static bool has_vaults(const struct kl_config *c, size_t position)
{
    return kl_topology_home(c, first_group(position)) != NULL;
}

/* ---- refusing an added region ---- */

static bool names_region(const char *note, const char *name)
{
    char line_end[LINE_LEN];

    (void)snprintf(line_end, sizeof line_end, " %s\n", name);
    return strstr(note, line_end) != NULL;
}

/* Returns true if the region recorded at this position is no longer in the configuration.
 * kl_node_check_region() rejects such a renaming with a better message. */
static bool is_renamed(const struct kl_config *c, const char *note, size_t position)
{
    char number[16];
    const size_t len = (size_t)snprintf(number, sizeof number, "%zu ", position + 1);
    const char *line = note;

    while (line != NULL && strncmp(line, number, len) != 0) {
        line = strchr(line, '\n');
        line = line == NULL ? NULL : line + 1;
    }
    for (size_t i = 0; line != NULL && i < c->regions_n; i++) {
        const size_t name_len = strlen(c->regions[i].name);

        if (strncmp(line + len, c->regions[i].name, name_len) == 0 &&
            line[len + name_len] == '\n') {
            return false;
        }
    }
    return line != NULL;
}

enum kl_status kl_node_check_regions(const struct kl_config *c, char *err, size_t err_len)
{
    char note[NOTE_LEN];

    if (kl_datadir_note_read(c->data_dir, note_name, note, sizeof note) != KL_OK) {
        return KL_OK;
    }
    for (size_t i = 0; i < c->regions_n; i++) {
        const char *name = c->regions[i].name;

        if (has_vaults(c, i) && !names_region(note, name) && !is_renamed(c, note, i)) {
            (void)snprintf(err, err_len,
                           "region %s was added to the configuration, but a file cannot add a "
                           "region with vaults to an existing cluster: remove [region %s] and its "
                           "nodes, then run kluis region add (if the "
                           "cluster was created with this region, delete %s/%s instead)",
                           name, name, c->data_dir, note_name);
            return KL_INVALID_ARGUMENT;
        }
    }
    return KL_OK;
}

/* Writes DIR/regions unless it exists. Returns false if the write fails, for example on a full
 * disk; the caller then retries. */
static bool note_regions(const struct kl_config *c)
{
    char note[NOTE_LEN] = "";
    size_t len = 0;

    if (kl_datadir_note_read(c->data_dir, note_name, note, sizeof note) == KL_OK) {
        return true;
    }
    for (size_t i = 0; i < c->regions_n; i++) {
        if (has_vaults(c, i)) {
            len += (size_t)snprintf(note + len, sizeof note - len, "%zu %s\n", i + 1,
                                    c->regions[i].name);
        }
    }
    return kl_datadir_note_write(c->data_dir, note_name, note) == KL_OK;
}

/* ---- releasing vault names that were reserved in a region without groups ---- */

/* Returns true if the vault of this name reservation (claim) can never be created, because its
 * region has no groups and no serving node. A region that is merely missing from this node's
 * configuration does not count. */
static bool is_stuck(const struct kl_node *node, const Kluis__Store__ClaimRecord *claim)
{
    const size_t n = node->view.nodes_n;

    if (claim->vault == NULL || claim->group >= KL_GROUPS_MAX ||
        kl_topology_home(&node->config, (uint16_t)claim->group) != NULL ||
        kl_node_has_log(&node->config, claim->group)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *info = &node->infos[i];

        if (!info->witness && (info->marks & KL_NODE_REMOVED) == 0 &&
            strcmp(info->region, claim->vault->location) == 0) {
            return false;
        }
    }
    return true;
}

struct sweep {
    const struct kl_node *node;
    struct kl_group_work *work;
};

/* Proposes to release the first stuck claim. The next one is found in a later round. */
static bool release_if_stuck(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    const struct sweep *sweep = arg;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultRelease release = KLUIS__LOG__VAULT_RELEASE__INIT;

    if (!is_stuck(sweep->node, claim)) {
        return true;
    }
    release.name = claim->name;
    release.vault_id = claim->vault_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RELEASE;
    command.vault_release = &release;
    if (kl_reconciler_propose(sweep->work, &command, NULL, NULL)) {
        kl_log(KL_LOG_INFO, "reconciler",
               "freeing the name of a vault whose region does not exist vault=%s region=%s",
               claim->name, claim->vault->location);
    }
    return false;
}

/* Returns true unless the metadata group is known to have no topology. */
static bool is_stored(const struct kl_view *metadata)
{
    Kluis__Store__TopologyRecord *topology = NULL;
    const enum kl_status st = kl_core_topology(metadata, &topology);

    kl_pb_wipe_free((ProtobufCMessage *)topology, &kl_pb_allocator);
    return st != KL_NOT_FOUND;
}

void kl_regions_maintain(struct kl_node *node, const struct kl_reconciler_visit *metadata)
{
    struct sweep sweep = {node, metadata->work};

    if (node->upkeep.region_rounds++ % CHECK_ROUNDS != 0 || is_stored(metadata->view)) {
        return;
    }
    /* Record the regions only after the cluster has accepted this node, because its configuration
     * may be corrected until then. */
    if (!node->upkeep.regions_noted && atomic_load(&node->own_known)) {
        node->upkeep.regions_noted = note_regions(&node->config);
    }
    if (metadata->leads &&
        kl_core_pending_claims(metadata->view, release_if_stuck, &sweep) != KL_OK) {
        kl_log(KL_LOG_DEBUG, "reconciler", "could not read the pending vault names; trying again");
    }
}
