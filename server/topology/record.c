/* Converts between a topology in memory and its record in the metadata group. */
#include "server/topology/record.h"

#include "common/alloc.h"
#include "server/core/topology.h"
#include "server/topology/parts.h"

#include <string.h>

enum kl_status kl_topology_from_record(const Kluis__Store__TopologyRecord *record,
                                       struct kl_topology *out)
{
    if (kl_check_topology(record) != NULL) {
        return KL_CORRUPT;
    }
    memset(out, 0, sizeof *out);
    out->revision = record->revision;
    out->next_group = (uint16_t)record->next_group;
    for (size_t i = 0; i < record->n_regions; i++) {
        const Kluis__Store__TopologyRegion *from = record->regions[i];
        struct kl_region *r = &out->regions[out->regions_n++];

        kl_location_copy(r->name, from->name);
        kl_location_copy(r->geography, from->geography);
        kl_location_copy(r->pair, from->pair);
        kl_location_copy(r->evacuate_to, from->evacuate_to);
        r->shards = from->shards;
        r->evacuating = from->evacuating;
        r->removing = from->removing;
        r->lost = from->lost;
    }
    for (size_t i = 0; i < record->n_groups; i++) {
        const Kluis__Store__TopologyGroup *from = record->groups[i];
        struct kl_shard *g = &out->groups[out->groups_n++];

        g->id = (uint16_t)from->id;
        g->region = (uint8_t)(kl_topology_region(out, from->region) - out->regions);
        g->state = (enum kl_shard_state)from->state;
        g->bootstrap_node = from->bootstrap_node;
        g->nodes_lost = from->nodes_lost;
        if (from->bootstrap_node != 0) {
            memcpy(g->bootstrap_uuid, from->bootstrap_uuid.data, KL_ID_LEN);
        }
    }
    if (record->change != NULL) {
        out->change.action = kl_region_action_named(record->change->action);
        kl_location_copy(out->change.region, record->change->region);
        out->change.started_ms = record->change->started_ms;
        out->change.witnesses = record->change->witnesses;
    }
    return KL_OK;
}

enum kl_status kl_topology_read(const struct kl_view *metadata, struct kl_topology *out)
{
    Kluis__Store__TopologyRecord *record = NULL;
    enum kl_status st = kl_core_topology(metadata, &record);

    if (st == KL_OK) {
        st = kl_topology_from_record(record, out);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st;
}

static void fill_regions(struct kl_topology_command *c)
{
    for (size_t i = 0; i < c->value.regions_n; i++) {
        struct kl_region *from = &c->value.regions[i];
        Kluis__Store__TopologyRegion *r = &c->regions[i];

        kluis__store__topology_region__init(r);
        r->name = from->name;
        r->geography = from->geography;
        r->pair = from->pair;
        r->shards = from->shards;
        r->evacuating = from->evacuating;
        r->evacuate_to = from->evacuate_to;
        r->removing = from->removing;
        r->lost = from->lost;
        c->region_list[i] = r;
    }
    c->record.regions = c->region_list;
    c->record.n_regions = c->value.regions_n;
}

static void fill_groups(struct kl_topology_command *c)
{
    for (size_t i = 0; i < c->value.groups_n; i++) {
        struct kl_shard *from = &c->value.groups[i];
        Kluis__Store__TopologyGroup *g = &c->groups[i];

        kluis__store__topology_group__init(g);
        g->id = from->id;
        g->region = c->value.regions[from->region].name;
        g->state = (Kluis__Store__TopologyGroup__State)from->state;
        g->bootstrap_node = from->bootstrap_node;
        g->nodes_lost = from->nodes_lost;
        if (from->bootstrap_node != 0) {
            g->bootstrap_uuid = (ProtobufCBinaryData){KL_ID_LEN, from->bootstrap_uuid};
        }
        c->group_list[i] = g;
    }
    c->record.groups = c->group_list;
    c->record.n_groups = c->value.groups_n;
}

void kl_topology_command_init(struct kl_topology_command *c, const struct kl_topology *wanted)
{
    c->value = *wanted;
    kluis__store__topology_record__init(&c->record);
    c->record.revision = wanted->revision + 1;
    c->record.next_group = wanted->next_group;
    fill_regions(c);
    fill_groups(c);
    if (wanted->change.action != KL_REGION_NO_ACTION) {
        (void)snprintf(c->action, sizeof c->action, "%s",
                       kl_region_action_name(wanted->change.action));
        kluis__store__topology_change__init(&c->change);
        c->change.action = c->action;
        c->change.region = c->value.change.region;
        c->change.started_ms = wanted->change.started_ms;
        c->change.witnesses = wanted->change.witnesses;
        c->record.change = &c->change;
    }
    kluis__log__topology_put__init(&c->put);
    c->put.topology = &c->record;
    kluis__log__command__init(&c->command);
    c->command.op_case = KLUIS__LOG__COMMAND__OP_TOPOLOGY_PUT;
    c->command.topology_put = &c->put;
}
