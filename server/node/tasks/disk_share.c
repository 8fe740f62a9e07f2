/* Keeps one vault from filling a disk that other vaults need; see disk_share.h. */
#include "server/node/tasks/disk_share.h"

#include "server/node/node_parts.h"

#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    PAUSE_US = 200000,
    /* The time that a round may spend on measuring: normally, until every vault has been measured,
     * and while a limit applies. */
    WORK_US = 2000,
    WORK_FIRST_US = 20000,
    WORK_URGENT_US = 100000,
    TIMES_FREE = 8,
    /* Log segments and tables appear in steps of several MiB, so this much does not count as free. */
    MARGIN_BYTES = 2 * KL_STORE_HEADROOM,
    /* Until a vault is measured, its known part may reach only this fraction of the limit. */
    UNMEASURED_PART = 32,
};

static uint64_t less(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* Returns the space that is kept for the audit logs, which grow with every call. Deleting a small
 * secret adds more to them than the secret's own size, and is never refused. */
static uint64_t audit_margin(const struct kl_config *c, uint64_t total)
{
    const uint64_t most =
        kl_audit_bytes_max(c->audit_file_bytes, c->audit_files, c->audit_long_term_bytes);

    return most < total / KL_AUDIT_DISK_PART ? most : total / KL_AUDIT_DISK_PART;
}

struct share {
    uint64_t limit; /* 0 for none. */
    bool warns;
};

/* Returns the limit that this node would have with `taken` fewer free bytes. */
static struct share share_without(struct kl_node *node, uint64_t taken)
{
    const struct kl_sizes_summary sizes = kl_disk_share_summary(node);
    struct share share = {0, false};
    uint64_t total, room, least;
    struct statvfs fs;

    if (sizes.live < 2 || statvfs(node->config.data_dir, &fs) != 0) {
        return share;
    }
    total = (uint64_t)fs.f_blocks * fs.f_frsize;
    room = less((uint64_t)fs.f_bavail * fs.f_frsize,
                taken + MARGIN_BYTES + audit_margin(&node->config, total));
    least = total / 100; /* A smaller vault is not the cause of a shortage. */
    if (room < total / 4) {
        share.limit = room * TIMES_FREE > least ? room * TIMES_FREE : least;
        /* Small values use several times their estimate, so the warning cannot wait for the limit. */
        share.warns = room == 0 || sizes.bytes + sizes.deleted_bytes > least;
    }
    return share;
}

/* Returns the lowest limit of the group's nodes, or UINT64_MAX. */
static uint64_t group_limit(struct kl_node *node, uint16_t group)
{
    uint64_t lowest = UINT64_MAX;

    for (size_t i = 0; i < node->view.nodes_n; i++) {
        const uint64_t limit = atomic_load(&node->vault_bytes_max[i]);
        const uint64_t id = node->infos[i].node_id;

        if (limit != 0 && limit < lowest && node->view.votes(node, group, id) &&
            kl_env_reaches(&node->env, id)) {
            lowest = limit;
        }
    }
    return lowest;
}

/* Measures until the round has used its time. Each replica gets at least one step. */
static enum kl_status measure(struct kl_node *node, struct kl_group *group, uint64_t began_us)
{
    struct kl_vault_sizes *sizes = kl_group_vault_sizes(group);
    const struct kl_sizes_summary summary = kl_vault_sizes_summary(sizes);
    const uint64_t limit = group_limit(node, kl_group_id(group));
    const bool urgent = limit != UINT64_MAX && (!summary.complete || summary.bytes > limit / 2);
    const uint64_t work_us = urgent ? WORK_URGENT_US : summary.complete ? WORK_US : WORK_FIRST_US;
    struct kl_read read;
    enum kl_status st;

    do {
        st = kl_group_read_local(group, &read);
        if (st == KL_OK) {
            st = kl_vault_sizes_step(sizes, &read.view, read.applied);
            kl_group_read_local_end(group, &read);
        }
    } while (st == KL_OK && kl_vault_sizes_has_work(sizes) &&
             kl_clock_mono_us(node->env.clock) - began_us < work_us);
    return st;
}

struct kl_round kl_disk_share_round(void *ctx)
{
    struct kl_node *node = ctx;
    const uint64_t began_us = kl_clock_mono_us(node->env.clock);
    enum kl_status fault = KL_OK;
    struct share share = {0, false};

    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = kl_env_replica(&node->env, id);

        if (group != NULL && kl_vault_sizes_has_work(kl_group_vault_sizes(group)) &&
            !node->view.damaged(node, id)) {
            fault = kl_first_fault(fault, measure(node, group, began_us));
        }
    }
    if (!atomic_load(&node->disk_full)) {
        share = share_without(node, 0);
    }
    atomic_store(&node->vault_bytes_max[kl_node_position(node, node->view.node_id)], share.limit);
    atomic_store(&node->vaults_near_limit, share.warns);
    return (struct kl_round){fault, PAUSE_US};
}

uint64_t kl_disk_share_limit(void *ctx)
{
    struct kl_node *node = ctx;

    return atomic_load(&node->vault_bytes_max[kl_node_position(node, node->view.node_id)]);
}

struct kl_sizes_summary kl_disk_share_summary(struct kl_node *node)
{
    struct kl_sizes_summary all = {.complete = true};

    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = kl_env_replica(&node->env, id);
        struct kl_sizes_summary one;

        if (group == NULL) {
            continue;
        }
        one = kl_vault_sizes_summary(kl_group_vault_sizes(group));
        all.complete &= one.complete;
        all.deleted_bytes += one.deleted_bytes;
        all.live += one.live;
        if (one.bytes > all.bytes) {
            all.bytes = one.bytes;
            memcpy(all.largest, one.largest, sizeof all.largest);
        }
        if (one.versions > all.versions) {
            all.versions = one.versions;
            memcpy(all.object, one.object, sizeof all.object);
        }
    }
    return all;
}

bool kl_disk_share_may_grow(void *ctx, struct kl_group *group, const char *vault)
{
    const uint64_t limit = group_limit(ctx, kl_group_id(group));
    uint64_t bytes;

    if (limit == UINT64_MAX) {
        return true;
    }
    return kl_vault_sizes_get(kl_group_vault_sizes(group), vault, &bytes)
               ? bytes <= limit
               : bytes <= limit / UNMEASURED_PART;
}

bool kl_disk_share_backup_fits(void *ctx, struct kl_group *group, const char *vault,
                               const char *dir)
{
    struct kl_node *node = ctx;
    struct kl_vault_sizes *sizes = kl_group_vault_sizes(group);
    struct stat backups, data;
    uint64_t bytes, limit;

    if (stat(dir, &backups) != 0 || stat(node->config.data_dir, &data) != 0 ||
        backups.st_dev != data.st_dev) {
        return true;
    }
    (void)kl_vault_sizes_get(sizes, vault, &bytes);
    bytes = less(bytes, kl_vault_sizes_events(sizes, vault)); /* A backup has no events. */
    limit = share_without(node, bytes).limit;
    return limit == 0 || bytes <= limit;
}
