/* Finds the Raft group that serves a call, and caches the home groups of vaults. */
#include "server/rpc/call.h"

#include "common/hash.h"
#include "common/names.h"
#include "server/core/level.h"

#include <stdio.h>

/* ---- the cache of vault names ---- */

void kl_vault_cache_init(struct kl_vault_cache *c)
{
    (void)pthread_mutex_init(&c->lock, NULL);
}

void kl_vault_cache_done(struct kl_vault_cache *c)
{
    (void)pthread_mutex_destroy(&c->lock);
}

static size_t slot_of(const char *folded)
{
    uint32_t h = kl_hash(KL_HASH_START, folded, strlen(folded));

    return (h ^ h >> 16) % KL_VAULT_CACHE_SLOTS;
}

static bool cache_get(struct kl_vault_cache *c, const char *folded, uint16_t *group)
{
    size_t i = slot_of(folded);
    bool found;

    (void)pthread_mutex_lock(&c->lock);
    found = strcmp(c->slots[i].name, folded) == 0;
    *group = c->slots[i].group;
    (void)pthread_mutex_unlock(&c->lock);
    return found;
}

static void cache_put(struct kl_vault_cache *c, const char *folded, uint16_t group)
{
    size_t i = slot_of(folded);

    (void)pthread_mutex_lock(&c->lock);
    (void)snprintf(c->slots[i].name, sizeof c->slots[i].name, "%s", folded);
    c->slots[i].group = group;
    (void)pthread_mutex_unlock(&c->lock);
}

/* ---- groups ---- */

uint64_t kl_find_member(const struct kl_node_view *node, uint16_t id)
{
    const char *home = node->placement(node->ctx, id).home;
    uint64_t best = 0;
    int best_rank = -1;

    for (size_t i = 0; i < node->nodes_n; i++) {
        const struct kl_node_info *n = &node->nodes[i];
        bool at_home = home != NULL && n->region != NULL && strcmp(n->region, home) == 0;
        int rank;

        if (n->witness || n->node_id == node->node_id ||
            (atomic_load(&n->marks) & KL_NODE_REMOVED) != 0 ||
            !node->votes(node->ctx, id, n->node_id)) {
            continue;
        }
        rank = (node->fit != NULL && node->fit(node->ctx, n->node_id) ? 4 : 0) +
               (node->connected(node->ctx, n->node_id) ? 2 : 0) + (at_home ? 1 : 0);
        if (rank > best_rank) {
            best = n->node_id;
            best_rank = rank;
        }
    }
    return best;
}

/* Returns true if a recovered group may serve the route before its vaults are checked. Such a route
 * concerns the replica itself, or is a part of that check. */
static bool needs_no_check(const struct kl_route *route)
{
    return route->keyless || (route->scope == KL_SCOPE_GROUP && !route->barrier &&
                              route->permission != KL_PERMISSION_NODE);
}

/* Turns a call away from a replica below KL_LEVEL_FLOOR. A follower may only be catching up, so it
 * names its leader. */
static enum kl_status await_floor(struct kl_work *w)
{
    const uint64_t leader = kl_group_leader(w->call.group);

    if (leader != 0 && leader != w->d->o.node->node_id) {
        return KL_NOT_LEADER;
    }
    return kl_call_field(&w->call, KL_UNAVAILABLE, "level",
                         "the group has not reached the cluster's feature level yet");
}

/* Sets the call's group to the local replica of group `id`. Returns KL_UNAVAILABLE while that
 * replica is being opened, closed, raised or checked, and KL_NOT_LEADER if another node must serve
 * the call. */
static enum kl_status take_group(struct kl_work *w, uint16_t id)
{
    const struct kl_node_view *node = w->d->o.node;

    w->call.group = node->group(node->ctx, id);
    w->attempt.hint = w->call.group;
    if (w->call.group != NULL && kl_group_level(w->call.group) < KL_LEVEL_FLOOR &&
        !w->call.route->any_level) {
        return await_floor(w);
    }
    if (w->call.group != NULL && kl_node_is_held(node, id) && !needs_no_check(w->call.route)) {
        return kl_call_field(&w->call, KL_UNAVAILABLE, w->call.route->key_field,
                             "the group was recovered, and is still checking that its vaults have "
                             "not moved; kluis cluster status shows what it waits for");
    }
    if (w->call.group != NULL) {
        return KL_OK;
    }
    if (node->votes(node->ctx, id, node->node_id)) {
        return KL_UNAVAILABLE;
    }
    w->attempt.elsewhere = true;
    w->attempt.elsewhere_id = id;
    return KL_NOT_LEADER;
}

static enum kl_status claim_group(const struct kl_view *view, const char *name, uint16_t *group)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    enum kl_status st = kl_core_claim(view, NULL, name, &claim);

    if (st == KL_OK) {
        *group = (uint16_t)claim->group;
        kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    }
    return st;
}

/* Looks up a vault's home group in the local replica of the metadata group. If the name is not
 * there, it reads again with the consistency that the call asks for. */
static enum kl_status ask_metadata_group(struct kl_work *w, const char *name, uint16_t *group)
{
    const struct kl_node_view *node = w->d->o.node;
    struct kl_group *metadata = node->group(node->ctx, 0);
    struct kl_read read;
    enum kl_status ended;
    enum kl_status st;

    if (metadata == NULL) {
        return KL_UNAVAILABLE;
    }
    w->attempt.hint = metadata;
    st = kl_group_read_local(metadata, &read);
    if (st != KL_OK) {
        return st;
    }
    st = claim_group(&read.view, name, group);
    kl_group_read_local_end(metadata, &read);
    if (st != KL_NOT_FOUND && st != KL_VAULT_NOT_FOUND) {
        return st;
    }
    st = kl_read_open(w, metadata, &read);
    if (st != KL_OK) {
        return st; /* With KL_NOT_LEADER, the client is sent to the metadata group's leader. */
    }
    st = claim_group(&read.view, name, group);
    ended = kl_read_close(w, metadata, &read);
    if (ended != KL_OK) {
        return ended;
    }
    return st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND
               ? kl_call_field(&w->call, KL_VAULT_NOT_FOUND, w->call.route->key_field,
                               "no vault has this name")
               : st;
}

static enum kl_status find_vault(struct kl_work *w, const char *name, bool fresh)
{
    char folded[KL_VAULT_NAME_MAX + 1];
    const char *limit = NULL;
    uint16_t group = 0;
    enum kl_status st = kl_vault_name_check(name, &limit);

    if (st != KL_OK) {
        return kl_call_field(&w->call, st, w->call.route->key_field, limit);
    }
    memcpy(w->call.subject, name, strlen(name) + 1); /* The check has limited its length. */
    kl_name_fold(name, folded, sizeof folded);
    w->attempt.home = 0;
    w->attempt.cached = !fresh && cache_get(&w->d->cache, folded, &group);
    if (!w->attempt.cached) {
        st = ask_metadata_group(w, name, &group);
        if (st != KL_OK) {
            return st;
        }
        cache_put(&w->d->cache, folded, group);
    }
    w->attempt.home = group;
    return take_group(w, group);
}

static enum kl_status find_numbered(struct kl_work *w, uint32_t id)
{
    if (kl_node_has_group(w->d->o.node, id)) {
        return take_group(w, (uint16_t)id);
    }
    return kl_call_field(&w->call, KL_NOT_FOUND, w->call.route->key_field,
                         "the cluster has no group with this number");
}

const char *kl_work_vault_name(const struct kl_work *w)
{
    const char *name = NULL;

    memcpy(&name, (const uint8_t *)w->call.request + kl_route_key_offset(w->call.route),
           sizeof name);
    return name;
}

enum kl_status kl_find_group(struct kl_work *w, bool fresh)
{
    const struct kl_route *route = w->call.route;
    const uint8_t *request = (const uint8_t *)w->call.request;
    const char *name = NULL;
    uint32_t number = 0;
    uint16_t id = 0;
    enum kl_status st;

    switch (route->scope) {
    case KL_SCOPE_NODE:
        return KL_OK;
    case KL_SCOPE_METADATA:
        return take_group(w, 0);
    case KL_SCOPE_GROUP:
        memcpy(&number, request + kl_route_key_offset(route), sizeof number);
        return find_numbered(w, number);
    case KL_SCOPE_VAULT:
        return find_vault(w, kl_work_vault_name(w), fresh);
    case KL_SCOPE_VAULTS:
        memcpy(&name, request + kl_route_key_offset(route), sizeof name);
        st = kl_vaults_page_group(route, name, w->d->o.node, &id);
        return st == KL_OK
                   ? take_group(w, id)
                   : kl_call_field(
                         &w->call, st, route->key_field,
                         "the page token must come from the previous page of the same list");
    }
    return KL_INTERNAL;
}
