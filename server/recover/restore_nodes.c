/* Implements restore_nodes.h. */
#include "server/recover/restore_nodes.h"

#include "server/core/level.h"

#include <stdio.h>
#include <string.h>

static const struct kl_config_node *node_of(const struct kl_config *c, uint64_t id)
{
    for (size_t i = 0; i < c->nodes_n; i++) {
        if (c->nodes[i].id == id) {
            return &c->nodes[i];
        }
    }
    return NULL;
}

/* Returns a node's new generation, which is at least the current Unix time. A data directory with a
 * higher generation than the recorded one is accepted (kl_may_act_as_node()). The time exceeds any
 * generation that replacing nodes after the backup, or an earlier restore, can have produced. */
static uint64_t generation_of(const struct kl_restored_nodes *r, const Kluis__Store__NodeRecord *n)
{
    return n->generation + 1 > r->now_s ? n->generation + 1 : r->now_s;
}

/* Writes a node's record with a new data directory. It gets the details of `now`, if that is set. */
static void put_node(struct kl_restored_nodes *r, void *ctx, const Kluis__Store__NodeRecord *n,
                     const struct kl_config_node *now)
{
    const bool self = now == kl_config_self(r->config);
    Kluis__Store__NodeRecord record = *n; /* A shallow copy that is only used for packing. */
    uint8_t uuid[KL_ID_LEN];

    if (self) {
        memcpy(uuid, r->uuid, sizeof uuid);
        record.drained = record.standby = false;
    } else {
        memcpy(uuid, KL_VACANT_UUID, sizeof uuid);
    }
    if (!n->removed) {
        record.generation = generation_of(r, n);
        record.data_uuid = (ProtobufCBinaryData){sizeof uuid, uuid};
    }
    record.removed = n->removed || (r->replace && now == NULL);
    record.drained = record.drained && !r->replace;
    if (now != NULL) {
        r->has_record[now - r->config->nodes] = !n->removed;
        record.name = (char *)(uintptr_t)now->name;
        record.region = (char *)(uintptr_t)now->region;
        record.client_address = (char *)(uintptr_t)now->client_address;
        record.peer_address = (char *)(uintptr_t)now->peer_address;
        record.witness = now->witness;
    }
    if (self) {
        kl_member_address(record.node_id, record.generation, r->address);
    }
    r->put(ctx, &record);
}

enum kl_status kl_restored_take_node(struct kl_restored_nodes *nodes, void *ctx,
                                     const Kluis__Store__NodeRecord *old, char *err, size_t err_len)
{
    const struct kl_config_node *now = node_of(nodes->config, old->node_id);

    if (now != NULL) {
        if (old->removed && (nodes->replace || now == kl_config_self(nodes->config))) {
            (void)snprintf(err, err_len,
                           "node %llu was removed from the cluster, and its id cannot be reused; "
                           "give this node another id",
                           (unsigned long long)old->node_id);
            return KL_NOT_ALLOWED;
        }
        nodes->in_backup[now - nodes->config->nodes] = true;
    }
    put_node(nodes, ctx, old, now);
    return KL_OK;
}

void kl_restored_add_nodes(struct kl_restored_nodes *nodes, void *ctx)
{
    const struct kl_config *c = nodes->config;
    bool lists_old_node = false;

    for (size_t i = 0; i < c->nodes_n; i++) {
        lists_old_node = lists_old_node || nodes->in_backup[i];
    }
    for (size_t i = 0; i < c->nodes_n; i++) {
        const struct kl_config_node *now = &c->nodes[i];
        const bool self = now == kl_config_self(c);
        Kluis__Store__NodeRecord n = KLUIS__STORE__NODE_RECORD__INIT;

        if (nodes->in_backup[i]) {
            continue;
        }
        n.node_id = now->id;
        n.level = self ? KL_LEVEL_NEWEST : 0;
        if (self || nodes->replace) {
            put_node(nodes, ctx, &n, now);
        } else if (lists_old_node) {
            /* The node may have been added after the backup, and then has old data. The record has
             * no details until the node joins, because the operator may still correct the files. */
            put_node(nodes, ctx, &n, NULL);
        }
    }
}
