/* Looks up a node's groups and peers, and fills in the struct kl_node_view through which request
 * handlers reach the node. */
#include "server/node/node_parts.h"

#include "server/crypto/pkey/cache.h"
#include "server/node/checks/self_check.h"
#include "server/node/membership/level.h"
#include "server/node/tasks/backups/backup_age.h"
#include "server/node/tasks/disk_share.h"
#include "server/node/tasks/topology/copies.h"

#include <sys/statvfs.h>

struct kl_host_uv *kl_node_host(struct kl_node *node, uint16_t group)
{
    return group < KL_GROUPS_MAX ? atomic_load(&node->hosts[group]) : NULL;
}

bool kl_node_cannot_serve(void *ctx)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *metadata = atomic_load(&node->hosts[0]);

    return atomic_load(&node->seal.wrong_seal) ||
           (metadata != NULL && kl_group_quarantined(kl_host_uv_group(metadata)));
}

int kl_node_position(const struct kl_node *node, uint64_t node_id)
{
    const size_t n = node->view.nodes_n;

    for (size_t i = 0; i < n; i++) {
        if (node->config.nodes[i].id == node_id) {
            return (int)i;
        }
    }
    return -1;
}

/* ---- callbacks of struct kl_node_view ---- */

static bool view_votes(void *ctx, uint16_t group, uint64_t node_id)
{
    const struct kl_node *node = ctx;
    int i = kl_node_position(node, node_id);

    return i >= 0 && (node->infos[i].marks & KL_NODE_REMOVED) == 0 &&
           kl_topology_wants(kl_node_topology(node), group, node->config.nodes[i].region,
                             node->config.nodes[i].witness);
}

/* Hides a replica that is leaving its group and no longer hears a leader, so that calls go to the
 * group's members. */
static struct kl_group *view_group(void *ctx, uint16_t id)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = kl_node_host(node, id);
    struct kl_group *group = host == NULL ? NULL : kl_host_uv_group(host);

    return group != NULL && id != 0 && kl_group_leader(group) == 0 && kl_node_adopted(node) &&
                   !view_votes(node, id, node->view.node_id)
               ? NULL
               : group;
}

static uint16_t view_place(void *ctx, const char *location, const uint8_t vault_id[KL_ID_LEN])
{
    return kl_topology_choose_group(kl_node_read_layout(ctx)->topology, location, vault_id);
}

static struct kl_placement view_placement(void *ctx, uint16_t group)
{
    const struct kl_topology *t = kl_node_read_layout(ctx)->topology;
    const struct kl_region *home = kl_topology_home_of(t, group);
    const struct kl_region *mirror = kl_topology_mirror_of(t, group);

    return (struct kl_placement){.home = home == NULL ? "" : home->name,
                                 .geography = home == NULL ? "" : home->geography,
                                 .mirror = mirror == NULL ? NULL : mirror->name};
}

static void view_topology_step(void *ctx, char *text, size_t text_len, unsigned *left)
{
    struct kl_node *node = ctx;

    text[0] = 0;
    *left = 0;
    if (atomic_load(&node->started)) {
        kl_reconciler_topology_step(node->reconciler, text, text_len, left);
    }
}

static bool view_connected(void *ctx, uint64_t node_id)
{
    struct kl_node *node = ctx;

    return kl_peers_connected(node->peers, node_id);
}

static bool view_alive(void *ctx, uint64_t node_id)
{
    const struct kl_node *node = ctx;

    return view_connected(ctx, node_id) ||
           kl_fitness_any_is_connected(node->fitness, node_id,
                                       kl_real_clock.mono_us(kl_real_clock.ctx));
}

static bool view_told_removed(void *ctx)
{
    const struct kl_node *node = ctx;

    return kl_join_was_told_removed(node->join);
}

static bool view_fit(void *ctx, uint64_t node_id)
{
    const struct kl_node *node = ctx;

    return kl_fitness_of(node->fitness, node_id, kl_real_clock.mono_us(kl_real_clock.ctx)) ==
           KL_FIT;
}

static void view_member_address(void *ctx, uint64_t node_id, char out[KL_MEMBER_ADDRESS_LEN])
{
    kl_node_registered_address(ctx, node_id, out);
}

static bool view_sealed(void *ctx)
{
    struct kl_node *node = ctx;

    return !atomic_load(&node->seal.unsealed);
}

static void view_counters(void *ctx, void (*fn)(void *arg, const char *name, uint64_t value),
                          void *arg)
{
    struct kl_node *node = ctx;
    struct kl_dispatch_counters c;
    struct kl_net_counters net;
    uint64_t backups, failing;

    if (!atomic_load(&node->started)) {
        return; /* A peer can request the counters before the reconciler has been created. */
    }
    kl_dispatch_counters(node->dispatch, &c);
    kl_net_counters(node->net, &net);
    fn(arg, "calls_total", c.calls);
    fn(arg, "calls_failed_total", c.errors);
    fn(arg, "calls_refused_total", c.refused);
    fn(arg, "calls_active", c.active);
    fn(arg, "calls_held_frozen_total", c.held_frozen);
    fn(arg, "calls_held_switched_total", c.held_switched);
    fn(arg, "reads_total", c.reads);
    fn(arg, "writes_total", c.writes);
    fn(arg, "connection_bytes", net.bytes);
    fn(arg, "connections_shed_total", net.shed);
    fn(arg, "connections_refused_total", net.refused);
    fn(arg, "audit_lost_total", kl_audit_lost(node->audit));
    fn(arg, "audit_fails", kl_audit_fails(node->audit));
    fn(arg, "audit_records", kl_audit_records(node->audit));
    fn(arg, "purged_total", kl_reconciler_purged(node->reconciler));
    fn(arg, "purges_held", kl_node_clock_held(node->clock));
    kl_backups_counts(node->backups, &backups, &failing);
    fn(arg, "scheduled_backups_total", backups);
    fn(arg, "scheduled_backups_failing", failing);
    fn(arg, "feature_level", kl_env_level(&node->env, 0));
    fn(arg, "clock_jumps_total", kl_node_clock_jumps(node->clock));
    fn(arg, "certificate_days_left", kl_node_certificate_days(node));
    fn(arg, "expiring", atomic_load(&node->expiring));
    fn(arg, "disk_full", atomic_load(&node->disk_full));
    fn(arg, "private_keys_open",
       node->view.pkeys == NULL ? 0 : kl_pkey_cache_count(node->view.pkeys));
}

static void view_clock(void *ctx, struct kl_clock_view *out)
{
    struct kl_node *node = ctx;

    kl_node_clock_view(node->clock, out);
}

/* Returns when a node's certificate or its CA expires, in Unix milliseconds. For a peer, this is
 * the value in its last handshake; 0 if unknown. */
static uint64_t view_certificate_ends(void *ctx, uint64_t node_id)
{
    struct kl_node *node = ctx;
    int i = kl_node_position(node, node_id);
    uint64_t ends_ms = 0;

    if (node_id == node->view.node_id) {
        return atomic_load(&node->certificate_ends_ms);
    }
    if (i >= 0) {
        (void)pthread_mutex_lock(&node->peers_lock);
        ends_ms = node->seen[i].facts.certificate_ends_ms;
        (void)pthread_mutex_unlock(&node->peers_lock);
    }
    return ends_ms;
}

static void view_step_time(void *ctx, uint64_t to_ms)
{
    kl_node_clock_step(((struct kl_node *)ctx)->clock, to_ms);
}

static enum kl_status view_confirm_time(void *ctx, uint64_t shown_ms, bool step)
{
    struct kl_node *node = ctx;

    return kl_node_clock_confirm(node->clock, shown_ms, step);
}

static void view_replace(void *ctx, uint64_t node_id, Kluis__Log__AuditCopy *copy,
                         kl_group_done_fn done, void *arg)
{
    struct kl_node *node = ctx;

    /* The node can lead the metadata group, and receive forwarded calls, while it opens the other
     * groups. The reconciler is created after them. */
    if (!atomic_load(&node->started)) {
        done(arg, KL_UNAVAILABLE);
        return;
    }
    kl_reconciler_replace(node->reconciler, node_id, copy, done, arg);
}

static void view_compared(void *ctx, const Kluis__V1__CompareResultRequest *result)
{
    kl_verifier_compared(((struct kl_node *)ctx)->verifier, result);
}

static bool view_damaged(void *ctx, uint16_t group)
{
    return kl_verifier_damaged(((struct kl_node *)ctx)->verifier, group);
}

static uint64_t view_free_bytes(void *ctx)
{
    const struct kl_node *node = ctx;
    struct statvfs disk;

    return statvfs(node->config.data_dir, &disk) == 0 ? (uint64_t)disk.f_bavail * disk.f_frsize
                                                      : UINT64_MAX;
}

static uint64_t view_vault_bytes(struct kl_group *group, const char *vault)
{
    uint64_t bytes;

    return kl_vault_sizes_get(kl_group_vault_sizes(group), vault, &bytes) ? bytes : 0;
}

static uint64_t view_largest_vault(struct kl_group *group, char name[KL_VAULT_NAME_MAX + 1])
{
    const struct kl_sizes_summary sizes = kl_vault_sizes_summary(kl_group_vault_sizes(group));

    memcpy(name, sizes.largest, sizeof sizes.largest);
    return sizes.bytes;
}

void kl_node_init_view(struct kl_node *node)
{
    const struct kl_config *c = &node->config;

    kl_node_topology_init(node);
    for (size_t i = 0; i < c->nodes_n; i++) {
        kl_node_describe(node, i);
    }
    node->view = (struct kl_node_view){
        .ctx = node,
        .cluster = c->cluster,
        .geography = c->geography,
        .default_subscription = c->subscription,
        .hosts = c->hosts,
        .node_id = kl_config_self(c)->id,
        .witness = kl_config_self(c)->witness,
        .nodes = node->infos,
        .nodes_n = c->nodes_n,
        .layout = kl_node_read_layout,
        .topology_step = view_topology_step,
        .started_us = kl_real_clock.mono_us(kl_real_clock.ctx),
        .group = view_group,
        .votes = view_votes,
        .shared_settings = kl_join_shared_settings,
        .place = view_place,
        .placement = view_placement,
        .connected = view_connected,
        .fit = view_fit,
        .alive = view_alive,
        .told_removed = view_told_removed,
        .member_address = view_member_address,
        .sealed = view_sealed,
        .problem = kl_node_problem_text,
        .problems = kl_node_problems,
        .at_restart = kl_node_at_restart,
        .try_seal = kl_node_try_seal,
        .examine = kl_node_examine,
        .counters = view_counters,
        .may_add = kl_node_may_add,
        .may_leave = kl_node_may_leave,
        .leaving = &node->leaving,
        .replace_node = view_replace,
        .clock = view_clock,
        .level = kl_node_level,
        .files_agree = kl_node_files_agree,
        .confirm_time = view_confirm_time,
        .step_time = view_step_time,
        .certificate_ends_ms = view_certificate_ends,
        .rsa1_5 = c->rsa1_5,
        .crl_url = c->crl_url,
        .key_used = kl_node_key_used,
        .compared = view_compared,
        .damaged = view_damaged,
        .free_bytes = view_free_bytes,
        .vault_bytes = view_vault_bytes,
        .largest_vault = view_largest_vault,
        .may_grow = kl_disk_share_may_grow,
        .backed_up = kl_backup_age_record,
    };
    kl_backup_age_load(node);
    kl_copies_hold(c->data_dir, node->view.unchecked);
}
