/*
 * Removes the role assignments of a purged vault or a deleted resource group. The scope of an
 * assignment consists of names, so the assignments are removed, and every node has applied that,
 * before the name can be used again.
 */
#include "server/handlers/access/orphans.h"

#include "server/handlers/access/principals.h"
#include "server/handlers/access/roles.h"

#include <stdio.h>

/* ---- assignments ---- */

enum { AT_ONCE = 1000 }; /* the number of deletions that fit into one command */

struct orphans {
    struct kl_realm at; /* A resource group, or a vault of which only the name is set. */
    struct kl_changes *changes;
};

static bool is_orphan(const struct orphans *o, const struct kl_realm *place)
{
    return o->at.depth == KL_AT_VAULT
               ? place->depth >= KL_AT_VAULT && strcmp(place->vault, o->at.vault) == 0
               : kl_realm_within(place, &o->at);
}

static bool visit_orphan(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleAssignment *a = value;
    struct orphans *o = arg;
    struct kl_realm place;
    const char *explanation;

    if (kl_realm_parse(a->scope, &place, &explanation) == KL_OK && is_orphan(o, &place)) {
        kl_changes_delete(o->changes, record);
    }
    return kl_changes_count(o->changes) < AT_ONCE;
}

static enum kl_status plan_again(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes result, struct kl_plan *plan)
{
    (void)call;
    (void)result;
    plan->step = KL_STEP_AGAIN;
    return status;
}

static enum kl_status unassigned(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    if (st == KL_OK) {
        *plan = (struct kl_plan){
            .step = KL_STEP_WAIT, .start = kl_start_propagation, .then = plan_again};
        return KL_OK;
    }
    plan->step = KL_STEP_AGAIN;
    return st == KL_CHANGED ? KL_OK : st;
}

/* Adds the deletion of up to AT_ONCE assignments to o->changes. */
static enum kl_status drop_orphans(struct kl_call *call, struct orphans *o)
{
    const bool vault = o->at.depth == KL_AT_VAULT;
    char group[sizeof o->at.subscription + sizeof o->at.group];

    (void)snprintf(group, sizeof group, "%s/%s", o->at.subscription, o->at.group);
    return kl_assignment_scan(call->read,
                              vault ? KL_ASSIGNMENT_VAULT : KL_ASSIGNMENT_RESOURCE_GROUP,
                              vault ? o->at.vault : group, visit_orphan, o);
}

/* Proposes the changes, waits until every node has applied them, and plans the call again. */
static enum kl_status plan_unassign(struct kl_call *call, struct kl_changes *changes,
                                    struct kl_plan *plan)
{
    return kl_propose_changes(call, changes, true, unassigned, plan);
}

enum kl_status kl_plan_vault_unassign(struct kl_call *call, const char *vault, bool *none,
                                      struct kl_plan *plan)
{
    struct orphans o = {.at = {.depth = KL_AT_VAULT}};
    enum kl_status st = kl_call_changes(call, &o.changes);

    if (st != KL_OK) {
        return st;
    }
    kl_name_fold(vault, o.at.vault, sizeof o.at.vault);
    st = drop_orphans(call, &o);
    *none = kl_changes_count(o.changes) == 0;
    return st == KL_OK && !*none ? plan_unassign(call, o.changes, plan) : st;
}

/* ---- resource groups ---- */

/* The state of one round of deleting a resource group. The role assignments are deleted first, and
 * the group's record in the last round. */
struct removal {
    struct kl_changes *changes;
    /* Changes that delete only the resource group's record; empty if it has none. */
    struct kl_changes *record_only;
    bool last;
    uint16_t asked;    /* The id of the Raft group that was asked last. */
    uint64_t since_ms; /* The cluster time before the first group was asked. */
};

static enum kl_status plan_round(struct kl_call *call, struct kl_plan *plan)
{
    const struct removal *r = call->state;

    return r->last ? kl_plan_metadata_changes(call, r->changes, plan)
                   : plan_unassign(call, r->changes, plan);
}

static const char not_kept[] = "no resource group with this name is stored";

/* Plans to delete only the resource group's record. Its role assignments stay, because a live vault
 * still uses the group's name. */
static enum kl_status plan_record_only(struct kl_call *call, struct kl_plan *plan)
{
    const struct removal *r = call->state;

    return kl_changes_count(r->record_only) == 0
               ? kl_call_field(call, KL_NOT_FOUND, "name", not_kept)
               : kl_plan_metadata_changes(call, r->record_only, plan);
}

/* Asks the next Raft group whether it has a live vault in the resource group. */
static enum kl_status ask_next(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                               struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionDeleteGroupRequest *req = (const void *)call->request;
    Kluis__V1__ShowVaultRequest show = KLUIS__V1__SHOW_VAULT_REQUEST__INIT;
    struct removal *r = call->state;

    (void)result;
    if (status == KL_OK) {
        return plan_record_only(call, plan);
    }
    if (status != KL_VAULT_NOT_FOUND) {
        return status;
    }
    r->asked = kl_node_group_after(call->node, r->asked);
    if (r->asked == 0) {
        r->asked = KL_GROUPS_MAX;
        return plan_round(call, plan);
    }
    show.group = r->asked;
    show.since_ms = r->since_ms;
    show.subscription = req->subscription;
    show.resource_group = req->name;
    return kl_plan_remote(KL_RPC(Internal, ShowVault), (uint16_t)show.group, &show.base, ask_next,
                          plan);
}

/* Fills r->changes with the deletions of this round. They stay empty if the resource group does not
 * exist. */
static enum kl_status fill_round(struct kl_call *call, const char *item, struct removal *r)
{
    const Kluis__V1__SubscriptionDeleteGroupRequest *req = (const void *)call->request;
    Kluis__Item__ResourceGroup group = KLUIS__ITEM__RESOURCE_GROUP__INIT;
    struct orphans o = {.at = {.depth = KL_AT_GROUP}, .changes = r->changes};
    struct kl_metadata_entry old;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_RESOURCE_GROUP, item, &old);

    kl_name_fold(req->subscription, o.at.subscription, sizeof o.at.subscription);
    kl_name_fold(req->name, o.at.group, sizeof o.at.group);
    st = st == KL_OK ? drop_orphans(call, &o) : st;
    r->last = kl_changes_count(r->changes) == 0;
    if (st == KL_OK && old.record != NULL) {
        kl_changes_delete(r->record_only, old.record);
    }
    if (st == KL_OK && r->last && old.record != NULL) {
        kl_changes_delete(r->changes, old.record);
    } else if (st == KL_OK && !r->last && old.record == NULL) {
        /* The resource group has no record; only vaults have used its name. Create a record, so
         * that the last round finds the group. */
        group.subscription = req->subscription;
        group.name = req->name;
        kl_changes_put(r->changes, KL_ITEM_RESOURCE_GROUP, item, NULL, &group.base);
    }
    return st;
}

enum kl_status kl_plan_group_removal(struct kl_call *call, const char *item, struct kl_plan *plan)
{
    struct removal *r = kl_arena_alloc(call->arena, sizeof *r);
    enum kl_status st;

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    call->state = r;
    r->since_ms = call->time_ms;
    st = kl_call_changes(call, &r->changes);
    st = st == KL_OK ? kl_call_changes(call, &r->record_only) : st;
    /* A retry of a completed deletion changes nothing, because a new resource group may have the
     * name by now. */
    st = st == KL_OK && !kl_call_is_retry(call) ? fill_round(call, item, r) : st;
    if (st != KL_OK) {
        return st;
    }
    return kl_changes_count(r->changes) == 0
               ? kl_plan_gone(call, "name", not_kept, plan)
               : ask_next(call, KL_VAULT_NOT_FOUND, kl_bytes_of(NULL, 0), plan);
}

enum kl_status kl_vault_outlived_group(const struct kl_node_view *node,
                                       const Kluis__Store__VaultRecord *vault, bool *yes)
{
    struct kl_group *metadata = node->group(node->ctx, 0);
    Kluis__Store__ItemRecord *group = NULL;
    char item[KL_OBJECT_NAME_MAX + 1];
    struct kl_read read;
    enum kl_status st;

    if (metadata == NULL || kl_group_read_local(metadata, &read) != KL_OK) {
        return KL_UNAVAILABLE;
    }
    (void)snprintf(item, sizeof item, "%s/%s", vault->subscription, vault->resource_group);
    st = kl_core_item(&read.view, NULL, kl_metadata_id(), KL_ITEM_RESOURCE_GROUP, item, &group);
    kl_group_read_local_end(metadata, &read);
    *yes = st == KL_OK && vault->deleted_ms != 0 && group->created_ms > vault->deleted_ms;
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}
