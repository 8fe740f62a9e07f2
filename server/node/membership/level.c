/* Checks the feature levels of the nodes in a running cluster; see level.h. */
#include "server/node/membership/level.h"

#include "common/alloc.h"
#include "server/node/exit_codes.h"
#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* ---- checking peers against the level ---- */

bool kl_node_level_fits(struct kl_node *node, uint32_t said, char *why, size_t why_len)
{
    const uint32_t supported = kl_level_said(said);
    const uint32_t level = kl_env_level(&node->env, 0);

    if (supported < KL_LEVEL_FLOOR) {
        (void)snprintf(why, why_len,
                       "its kluisd is too old: it supports feature level %u, but this release "
                       "needs %d; stop it, and install the release that the other nodes run",
                       (unsigned)supported, KL_LEVEL_FLOOR);
        return false;
    }
    if (supported < level) {
        (void)snprintf(why, why_len,
                       "its kluisd is too old: it supports feature level %u, but the cluster is at "
                       "level %u; install the release that the other nodes run",
                       (unsigned)supported, (unsigned)level);
        return false;
    }
    return true;
}

void kl_node_level_yield(struct kl_node *node, uint64_t peer, uint32_t said)
{
    struct kl_group *metadata = kl_env_replica(&node->env, 0);
    const uint32_t level = metadata == NULL ? 0 : kl_group_level(metadata);

    if (level == 0 || level >= KL_LEVEL_FLOOR) {
        return;
    }
    kl_log(
        KL_LOG_ERROR, "node",
        "node=%llu runs a release of feature level %u, which cannot work with this one; exiting "
        "hint=\"this data directory is not raised yet; stop all nodes of that release before you "
        "start this one, or first upgrade all nodes to 0.19.2 and run kluis cluster upgrade\"",
        (unsigned long long)peer, (unsigned)kl_level_said(said));
    _exit(KL_EXIT_DATA_DIR);
}

uint32_t kl_node_handshake_level(void *ctx, size_t i)
{
    struct kl_node *node = ctx;
    uint32_t level;

    if (node->infos[i].node_id == node->view.node_id) {
        return KL_LEVEL_NEWEST;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    level = node->seen[i].handshake_done ? kl_level_said(node->seen[i].facts.level) : 0;
    (void)pthread_mutex_unlock(&node->peers_lock);
    return level;
}

/* Returns the feature level that the metadata group has recorded for a node, or 0 if there is
 * none. */
static uint32_t level_noted(const struct kl_view *metadata, uint64_t id)
{
    Kluis__Store__NodeRecord *record = NULL;
    uint32_t level = kl_core_node(metadata, NULL, id, &record) == KL_OK ? record->level : 0;

    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return level;
}

uint32_t kl_node_level(void *ctx, uint64_t id)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = kl_node_host(node, 0);
    int i = kl_node_position(node, id);
    uint32_t level = 0;
    struct kl_read read;

    if (i >= 0 && kl_env_reaches(&node->env, id)) {
        return kl_node_handshake_level(node, (size_t)i);
    }
    if (host != NULL && kl_group_read_local(kl_host_uv_group(host), &read) == KL_OK) {
        level = level_noted(&read.view, id);
        kl_group_read_local_end(kl_host_uv_group(host), &read);
    }
    return level;
}

/* ---- after the level has risen ---- */

void kl_node_level_watch(struct kl_node *node, const struct kl_view *metadata)
{
    const size_t n = node->view.nodes_n;
    uint32_t level;

    if (kl_core_level(metadata, &level) != KL_OK) {
        return;
    }
    if (level > KL_LEVEL_NEWEST) {
        kl_log(KL_LOG_ERROR, "node",
               "this data directory is at feature level %u, but this kluisd supports only level "
               "%d; install the release that the other nodes run; exiting",
               (unsigned)level, KL_LEVEL_NEWEST);
        _exit(KL_EXIT_FATAL);
    }
    for (size_t i = 0; i < n; i++) {
        const struct kl_config_node *other = &node->config.nodes[i];
        uint32_t peer_level = kl_node_handshake_level(node, i);

        if (peer_level != 0 && peer_level < level && kl_peers_connected(node->peers, other->id)) {
            /* The peer will reconnect, and its handshake will be rejected as too old. */
            kl_peers_reconnect(node->peers, other->id);
        }
    }
}
