/*
 * Detects a full disk, logs a stalled one, and summarises for the Health call why a node is sealed
 * or cannot write. A disk counts as full only after two seconds, because a busy Raft log sometimes
 * runs out of preallocated space for a moment.
 */
#include "server/node/node_parts.h"

#include "server/runtime/log.h"

#include <stdio.h>

/* The disk state must last 20 reconciler rounds (two seconds) before it is reported. */
enum { LASTS_ROUNDS = 20 };

static bool lacks_space(struct kl_node *node)
{
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[i]);
        struct kl_group_status status;

        if (host != NULL) {
            kl_group_status(kl_host_uv_group(host), &status);
            if (status.no_space_here) {
                return true;
            }
        }
    }
    return false;
}

static void log_disk(struct kl_node *node, enum kl_disk_state disk)
{
    if (disk == node->logged_disk) {
        return;
    }
    node->logged_disk = disk;
    if (disk == KL_DISK_WORKS) {
        kl_log(KL_LOG_INFO, "node", "the disk makes progress again data_dir=%s",
               node->config.data_dir);
    } else {
        kl_log(KL_LOG_ERROR, "node",
               "the disk makes no progress; check the storage data_dir=%s calls=%s",
               node->config.data_dir, disk == KL_DISK_HUNG ? "refused" : "accepted");
    }
}

/* The watchdog does not write these lines itself, because the log may be on the disk that hangs.
 * A stall that has blocked this thread too is logged after its end. */
static void log_stall(struct kl_node *node)
{
    const enum kl_disk_state disk = kl_fitness_disk(node->fitness, node->view.node_id);
    const enum kl_disk_state missed = atomic_exchange(&node->last_stall, KL_DISK_WORKS);

    if (node->logged_disk == KL_DISK_WORKS && missed != KL_DISK_WORKS) {
        log_disk(node, missed);
    } else {
        log_disk(node, disk);
    }
}

void kl_node_watch_space(struct kl_node *node)
{
    const bool full = lacks_space(node);

    log_stall(node);
    if (full == atomic_load(&node->disk_full)) {
        node->disk_rounds = 0;
    } else if (++node->disk_rounds >= LASTS_ROUNDS) {
        atomic_store(&node->disk_full, full);
        node->disk_rounds = 0;
        if (full) {
            kl_log(KL_LOG_ERROR, "node",
                   "no disk space: enlarge the disk, or delete and purge data that is no longer "
                   "needed data_dir=%s",
                   node->config.data_dir);
        } else {
            kl_log(KL_LOG_INFO, "node", "there is disk space again data_dir=%s",
                   node->config.data_dir);
        }
    }
}

const char *kl_node_problem_text(void *ctx, char space[KL_PROBLEM_SUMMARY_LEN])
{
    const struct kl_node *node = ctx;
    const bool full = atomic_load(&node->disk_full);
    char why[KL_SEAL_WHY_LEN];

    if (node->view.witness || atomic_load(&node->seal.unsealed)) {
        return full ? "no disk space" : NULL;
    }
    if (kl_seal_manager_waits(node->seal_manager, why)) {
        (void)snprintf(space, KL_PROBLEM_SUMMARY_LEN, "the node is sealed: %s", why);
        return space;
    }
    return full ? "the node is sealed: it has no disk space to store the cluster's keyring"
                : "the node is sealed: it has not received the cluster's keyring yet";
}
