/* Implements restore_topology.h. */
#include "server/recover/restore_topology.h"

#include "common/alloc.h"

#include <stdio.h>
#include <string.h>

const ProtobufCMessage *kl_restored_take_topology(struct kl_restored_topology *t,
                                                  struct kl_bytes value)
{
    Kluis__Store__TopologyRecord *r;
    size_t n = 0;

    kl_pb_wipe_free((ProtobufCMessage *)t->record, &kl_pb_allocator);
    t->record = r = kluis__store__topology_record__unpack(&kl_pb_allocator, value.len, value.ptr);
    if (r == NULL || kl_check_topology(r) != NULL) {
        return NULL;
    }
    for (size_t i = 0; i < r->n_groups; i++) {
        if (r->groups[i]->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__ACTIVE) {
            r->groups[n++] = r->groups[i];
        } else {
            kl_pb_wipe_free(&r->groups[i]->base, &kl_pb_allocator);
        }
    }
    r->n_groups = n;
    return &r->base;
}

const ProtobufCMessage *kl_restored_take_moves(struct kl_restored_topology *t,
                                               struct kl_bytes value)
{
    kl_pb_wipe_free((ProtobufCMessage *)t->moves, &kl_pb_allocator);
    t->moves = kluis__store__moves_record__unpack(&kl_pb_allocator, value.len, value.ptr);
    for (size_t i = 0; t->moves != NULL && i < t->moves->n_moves; i++) {
        Kluis__Store__MoveRecord *m = t->moves->moves[i];

        /* The target's copy may be newer than the restored source, so the move cannot continue. */
        if (m->phase == KL_MOVE_IS(COPYING)) {
            m->phase = KL_MOVE_IS(CANCELLING);
        }
    }
    return (const ProtobufCMessage *)t->moves;
}

bool kl_restored_matches(const struct kl_restored_topology *t, struct kl_bytes fence)
{
    uint8_t bytes[KL_BACKUP_FENCE_MAX];

    return t->record == NULL
               ? fence.len == 0
               : kl_bytes_eq(fence,
                             kl_bytes_of(bytes, kl_backup_fence(t->record, t->moves, bytes)));
}

static bool has_groups(const Kluis__Store__TopologyRecord *r, const char *region)
{
    for (size_t i = 0; i < r->n_groups; i++) {
        if (strcmp(r->groups[i]->region, region) == 0) {
            return true;
        }
    }
    return false;
}

static bool has_region(const Kluis__Store__TopologyRecord *r, const char *region)
{
    for (size_t i = 0; i < r->n_regions; i++) {
        if (strcmp(r->regions[i]->name, region) == 0) {
            return true;
        }
    }
    return false;
}

/* Ends a message with the names of the backup's regions, or of those that have vault groups. */
static enum kl_status refuse(const Kluis__Store__TopologyRecord *r, bool with_groups, char *err,
                             size_t err_len)
{
    const char *comma = "";

    for (size_t i = 0; i < r->n_regions; i++) {
        const size_t used = strlen(err);

        if (!with_groups || has_groups(r, r->regions[i]->name)) {
            (void)snprintf(err + used, err_len - used, "%s%s", comma, r->regions[i]->name);
            comma = ", ";
        }
    }
    return KL_INVALID_ARGUMENT;
}

enum kl_status kl_restored_check_nodes(const struct kl_restored_topology *t,
                                       const struct kl_config *config,
                                       const bool is_restored[KL_NODES_MAX], char *err,
                                       size_t err_len)
{
    const struct kl_config_node *self = kl_config_self(config);

    if (t->record == NULL) {
        return KL_OK;
    }
    if (!has_groups(t->record, self->region)) {
        (void)snprintf(err, err_len,
                       "node %s is in region %s, which holds no vaults in the backup; set its "
                       "region to one of: ",
                       self->name, self->region);
        return refuse(t->record, true, err, err_len);
    }
    for (size_t i = 0; i < config->nodes_n; i++) {
        const struct kl_config_node *n = &config->nodes[i];

        if (is_restored[i] && !has_region(t->record, n->region)) {
            (void)snprintf(err, err_len,
                           "node %s is in region %s, which the backup does not have; set its "
                           "region to one of: ",
                           n->name, n->region);
            return refuse(t->record, false, err, err_len);
        }
    }
    return KL_OK;
}

void kl_restored_done(struct kl_restored_topology *t)
{
    kl_pb_wipe_free((ProtobufCMessage *)t->record, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)t->moves, &kl_pb_allocator);
    *t = (struct kl_restored_topology){NULL, NULL};
}
