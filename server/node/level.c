/* Checks and raises feature levels in a running cluster; see level.h. */
#include "server/node/level.h"

#include "common/alloc.h"
#include "server/node/exit_codes.h"
#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* ---- the current level ---- */

uint32_t kl_node_level_here(struct kl_node *node, uint16_t group)
{
    struct kl_host_uv *host = kl_node_host(node, group);
    uint32_t level = KL_LEVEL_1;
    struct kl_read read;

    if (host != NULL && kl_group_read_local(kl_host_uv_group(host), &read) == KL_OK) {
        if (kl_core_level(&read.view, &level) != KL_OK) {
            level = KL_LEVEL_1;
        }
        kl_group_read_local_end(kl_host_uv_group(host), &read);
    }
    return level;
}

/* ---- checking peers and commands against the level ---- */

bool kl_node_level_fits(struct kl_node *node, uint32_t said, char *why, size_t why_len)
{
    const uint32_t level = kl_node_level_here(node, 0);

    if (kl_level_said(said) >= level) {
        return true;
    }
    (void)snprintf(why, why_len,
                   "its kluisd is too old: it supports feature level %u, but the cluster is at "
                   "level %u; install the release that the other nodes run",
                   (unsigned)kl_level_said(said), (unsigned)level);
    return false;
}

bool kl_node_level_allows(struct kl_node *node, uint16_t group, const Kluis__Log__Command *command)
{
    const uint32_t needs = kl_level_of(command);

    return needs <= KL_LEVEL_1 || command->op_case == KLUIS__LOG__COMMAND__OP_LEVEL_RAISE ||
           needs <= kl_node_level_here(node, group);
}

uint32_t kl_node_handshake_level(struct kl_node *node, size_t i)
{
    uint32_t level;

    if (node->infos[i].node_id == node->view.node_id) {
        return KL_LEVEL_NEWEST;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    level = node->seen[i].handshake_done ? kl_level_said(node->seen[i].facts.level) : 0;
    (void)pthread_mutex_unlock(&node->peers_lock);
    return level;
}

static bool is_here(struct kl_node *node, uint64_t id)
{
    return id == node->view.node_id || kl_peers_connected(node->peers, id);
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

    if (i >= 0 && is_here(node, id)) {
        return kl_node_handshake_level(node, (size_t)i);
    }
    if (host != NULL && kl_group_read_local(kl_host_uv_group(host), &read) == KL_OK) {
        level = level_noted(&read.view, id);
        kl_group_read_local_end(kl_host_uv_group(host), &read);
    }
    return level;
}

/* ---- level commands that leaders propose ---- */

static bool raise_to(struct kl_level_command *out, uint32_t level)
{
    out->raise = (Kluis__Log__LevelRaise)KLUIS__LOG__LEVEL_RAISE__INIT;
    out->raise.level = level;
    out->command.op_case = KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    out->command.level_raise = &out->raise;
    return true;
}

/* Returns true if this process created the cluster and every node is connected, supports the newest
 * level and has the same regions. Seeing an older node disables the automatic upgrade permanently. */
static bool all_new(struct kl_node *node)
{
    const size_t n = node->view.nodes_n;
    char why[256];
    bool all = true;

    for (size_t i = 0; i < n && atomic_load(&node->newborn); i++) {
        uint32_t level = kl_node_handshake_level(node, i);

        if ((node->infos[i].marks & KL_NODE_REMOVED) != 0) {
            continue;
        }
        if (level != 0 && level < KL_LEVEL_NEWEST) {
            atomic_store(&node->newborn, false);
        }
        all = all && level != 0 && is_here(node, node->infos[i].node_id);
    }
    return all && atomic_load(&node->newborn) && kl_node_files_agree(node, why, sizeof why);
}

/* Fills `out` with a command to record the level of a connected node whose level differs from its
 * record. Returns false if all records are current. */
static bool note_node(struct kl_node *node, const struct kl_view *metadata,
                      struct kl_level_command *out)
{
    const size_t n = node->view.nodes_n;

    for (size_t i = 0; i < n; i++) {
        uint64_t id = node->infos[i].node_id;
        uint32_t level = is_here(node, id) ? kl_node_handshake_level(node, i) : 0;
        Kluis__Store__NodeRecord *record = NULL;
        bool differs = level != 0 && kl_core_node(metadata, NULL, id, &record) == KL_OK &&
                       !record->removed && record->level != level;

        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
        if (differs) {
            out->note = (Kluis__Log__NodeLevel)KLUIS__LOG__NODE_LEVEL__INIT;
            out->note.node_id = id;
            out->note.level = level;
            out->command.op_case = KLUIS__LOG__COMMAND__OP_NODE_LEVEL;
            out->command.node_level = &out->note;
            return true;
        }
    }
    return false;
}

bool kl_node_level_due(struct kl_node *node, uint16_t group, const struct kl_view *view,
                       struct kl_level_command *out)
{
    uint32_t level;

    out->command = (Kluis__Log__Command)KLUIS__LOG__COMMAND__INIT;
    if (kl_core_level(view, &level) != KL_OK) {
        return false;
    }
    if (group != 0) {
        uint32_t metadata = kl_node_level_here(node, 0);

        return metadata > level && raise_to(out, metadata);
    }
    if (level < KL_LEVEL_NEWEST && all_new(node)) {
        return raise_to(out, KL_LEVEL_NEWEST);
    }
    return level >= KL_LEVEL_2 && note_node(node, view, out);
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
            kl_peers_drop_node(node->peers, other->id);
            if (kl_peers_add_node(node->peers, other->id, other->peer_address) != KL_OK) {
                kl_log(KL_LOG_WARN, "node", "cannot schedule a reconnection to a peer node=%llu",
                       (unsigned long long)other->id);
            }
        }
    }
}
