/*
 * Removes the role assignments of a purged vault or a deleted resource group. The scope of an
 * assignment consists of names, so the assignments are removed, and every node has applied that,
 * before the name can be used again.
 */
#include "server/handlers/access/orphans.h"

#include "server/handlers/access/principals.h"
#include "server/raft/group/assignment_index.h"

#include <stdio.h>

/* ---- assignments ---- */

enum { AT_ONCE = 1000 }; /* the number of deletions that fit into one command */

struct orphans {
    struct kl_realm at; /* A resource group, or a vault of which only the name is set. */
    struct kl_changes *changes;
    enum kl_status st;
};

static bool is_orphan(const struct orphans *o, const struct kl_realm *place)
{
    return o->at.depth == KL_AT_VAULT
               ? place->depth >= KL_AT_VAULT && strcmp(place->vault, o->at.vault) == 0
               : kl_realm_within(place, &o->at);
}

static bool visit_orphan(void *arg, const Kluis__Store__ItemRecord *record)
{
    Kluis__Item__RoleAssignment *a = kluis__item__role_assignment__unpack(
        &kl_pb_allocator, record->value.len, record->value.data);
    struct orphans *o = arg;
    struct kl_realm place;
    const char *limit;

    if (a == NULL) {
        o->st = KL_NO_MEMORY;
        return false;
    }
    if (kl_realm_parse(a->scope, &place, &limit) == KL_OK && is_orphan(o, &place)) {
        kl_changes_delete(o->changes, record);
    }
    kl_pb_wipe_free(&a->base, &kl_pb_allocator);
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
static enum kl_status gather(struct kl_call *call, struct orphans *o)
{
    const bool vault = o->at.depth == KL_AT_VAULT;
    const enum kl_status st = kl_assignment_candidates(
        call->read, vault ? KL_ASSIGNMENT_VAULT : KL_ASSIGNMENT_RESOURCE_GROUP,
        vault ? o->at.vault : o->at.group, visit_orphan, o);

    return st == KL_OK ? o->st : st;
}

/* Proposes the changes, waits until every node has applied them, and plans the call again. */
static enum kl_status plan_unassign(struct kl_call *call, struct kl_changes *changes,
                                    struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    enum kl_status st = kl_changes_command(changes, &command);

    return st == KL_OK ? kl_plan_propose(call, &command, true, unassigned, plan) : st;
}

enum kl_status kl_plan_vault_unassign(struct kl_call *call, const char *vault, bool *none,
                                      struct kl_plan *plan)
{
    struct orphans o = {.at = {.depth = KL_AT_VAULT}, .st = KL_OK};
    enum kl_status st = kl_changes_new(call->entropy, &o.changes);

    if (st != KL_OK) {
        return st;
    }
    kl_name_fold(vault, o.at.vault, sizeof o.at.vault);
    st = gather(call, &o);
    *none = kl_changes_count(o.changes) == 0;
    st = st == KL_OK && !*none ? plan_unassign(call, o.changes, plan) : st;
    kl_changes_free(o.changes);
    return st;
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

static void removal_free(void *arg)
{
    struct removal *r = arg;

    kl_changes_free(r->changes);
    kl_changes_free(r->record_only);
    kl_free(r);
}

static enum kl_status plan_round(struct kl_call *call, struct kl_plan *plan)
{
    struct removal *r = call->state;
    struct kl_changes *changes = r->changes;

    if (!r->last) {
        return plan_unassign(call, changes, plan);
    }
    if (kl_response(call) == NULL) {
        return KL_NO_MEMORY;
    }
    r->changes = NULL;
    return kl_plan_changes(call, changes, plan);
}

static const char not_kept[] = "no resource group with this name is stored";

/* Plans to delete only the resource group's record. Its role assignments stay, because a live vault
 * still uses the group's name. */
static enum kl_status plan_record_only(struct kl_call *call, struct kl_plan *plan)
{
    struct removal *r = call->state;

    kl_changes_free(r->changes);
    r->changes = r->record_only;
    r->record_only = NULL;
    r->last = true;
    return kl_changes_count(r->changes) == 0 ? kl_call_field(call, KL_NOT_FOUND, "name", not_kept)
                                             : plan_round(call, plan);
}

/*
 * Asks the next Raft group whether it has a live vault in the resource group. A leader of an
 * earlier release cannot answer that; the gateway's own check is then the only one.
 */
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
    if (status != KL_VAULT_NOT_FOUND && status != KL_INVALID_ARGUMENT) {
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
    return kl_plan_remote("/kluis.v1.Internal/ShowVault", (uint16_t)show.group, &show.base,
                          ask_next, plan);
}

/* Fills r->changes with the deletions of this round. They stay empty if the resource group does not
 * exist. */
static enum kl_status fill_round(struct kl_call *call, const char *item, struct removal *r)
{
    const Kluis__V1__SubscriptionDeleteGroupRequest *req = (const void *)call->request;
    Kluis__Item__ResourceGroup group = KLUIS__ITEM__RESOURCE_GROUP__INIT;
    struct orphans o = {.at = {.depth = KL_AT_GROUP}, .changes = r->changes, .st = KL_OK};
    struct kl_metadata_entry old;
    enum kl_status st = kl_metadata_read(&call->read->view, KL_ITEM_RESOURCE_GROUP, item,
                                         &kluis__item__resource_group__descriptor, &old);

    kl_name_fold(req->subscription, o.at.subscription, sizeof o.at.subscription);
    kl_name_fold(req->name, o.at.group, sizeof o.at.group);
    st = st == KL_OK ? gather(call, &o) : st;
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
    kl_metadata_end(&old);
    return st;
}

enum kl_status kl_plan_group_removal(struct kl_call *call, const char *item, struct kl_plan *plan)
{
    struct removal *r = kl_calloc(1, sizeof *r);
    enum kl_status st;

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    call->state = r;
    call->state_free = removal_free;
    r->since_ms = call->time_ms;
    st = kl_changes_new(call->entropy, &r->changes);
    st = st == KL_OK ? kl_changes_new(call->entropy, &r->record_only) : st;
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
