/*
 * Implements subscriptions and resource groups. Their records only add settings: a vault may also
 * name a subscription or resource group that has no record.
 */
#include "server/handlers/access/orphans.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/vaults/written.h"
#include "server/raft/group/assignment_index.h"

#include <stdio.h>

/* ---- the scope at which a request is authorised ---- */

static void place_in(const char *subscription, const char *group, struct kl_realm *out)
{
    if (strlen(subscription) == KL_UUID_LEN && strlen(group) <= KL_RESOURCE_GROUP_MAX) {
        out->depth = group[0] == '\0' ? KL_AT_SUBSCRIPTION : KL_AT_GROUP;
        kl_name_fold(subscription, out->subscription, sizeof out->subscription);
        kl_name_fold(group, out->group, sizeof out->group);
    } /* Otherwise the scope stays unchanged, and the handler refuses the invalid names. */
}

enum kl_status kl_realm_of_subscription_list_groups(struct kl_call *call, struct kl_realm *out)
{
    const Kluis__V1__SubscriptionListGroupsRequest *req = (const void *)call->request;

    place_in(req->subscription, "", out);
    return KL_OK;
}

enum kl_status kl_realm_of_subscription_set_group(struct kl_call *call, struct kl_realm *out)
{
    const Kluis__V1__SubscriptionSetGroupRequest *req = (const void *)call->request;

    if (req->group != NULL) {
        place_in(req->group->subscription, req->group->name, out);
    }
    return KL_OK;
}

enum kl_status kl_realm_of_subscription_delete_group(struct kl_call *call, struct kl_realm *out)
{
    const Kluis__V1__SubscriptionDeleteGroupRequest *req = (const void *)call->request;

    place_in(req->subscription, req->name, out);
    return KL_OK;
}

enum kl_status kl_realm_of_vault_create(struct kl_call *call, struct kl_realm *out)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;

    place_in(req->subscription[0] == '\0' ? call->node->default_subscription : req->subscription,
             req->resource_group[0] == '\0' ? "default" : req->resource_group, out);
    return KL_OK;
}

/* ---- subscriptions ---- */

static Kluis__V1__Subscription *subscription_message(struct kl_arena *arena,
                                                     const Kluis__Item__Subscription *from,
                                                     uint64_t created_ms)
{
    Kluis__V1__Subscription *to = kl_arena_message(arena, &kluis__v1__subscription__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->id = kl_arena_text(arena, from->id);
    to->name = kl_arena_text(arena, from->name);
    to->not_deletable = from->not_deletable;
    to->created_ms = created_ms;
    return to;
}

static enum kl_status add_subscription(void *arg, const struct kl_item *item)
{
    const struct kl_call *call = arg;
    Kluis__V1__SubscriptionListResponse *r = (void *)call->response;

    r->subscriptions[r->n_subscriptions++] =
        subscription_message(call->arena, (const void *)item->value, item->record->created_ms);
    return KL_OK;
}

enum kl_status kl_plan_subscription_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionListRequest *req = (const void *)call->request;
    Kluis__V1__SubscriptionListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->subscriptions = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->subscriptions);
    }
    return r == NULL || r->subscriptions == NULL
               ? KL_NO_MEMORY
               : kl_metadata_page(call, KL_ITEM_SUBSCRIPTION, NULL, req->page_size, req->page_token,
                                  add_subscription, call, &r->next_page_token);
}

enum kl_status kl_plan_subscription_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionSetRequest *req = (const void *)call->request;
    Kluis__Item__Subscription now = KLUIS__ITEM__SUBSCRIPTION__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__Subscription *shown = NULL;
    char id[KL_UUID_LEN + 1];
    const char *explanation = "";
    enum kl_status st = kl_subscription_check(req->id, &explanation);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->id);
    if (st != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "id", explanation);
    }
    kl_name_fold(req->id, id, sizeof id);
    st = kl_text_check(req->name, KL_PRINCIPAL_NAME_MAX) == KL_OK
             ? kl_read_metadata(call, KL_ITEM_SUBSCRIPTION, id, &old)
             : kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                             "the subscription's name must be text of at most 120 bytes");
    if (st != KL_OK) {
        return st;
    }
    if (old.value != NULL) {
        now = *(const Kluis__Item__Subscription *)old.value;
    }
    /* The change applies only if the record is unchanged since this read, so a concurrent update
     * cannot bypass this check. */
    if (now.not_deletable && req->set_not_deletable && !req->not_deletable && !call->by_seal) {
        return kl_call_field(
            call, KL_NOT_ALLOWED, "not_deletable",
            "turning this setting off needs proof of the seal; repeat the call with "
            "a token from kluisd --operator-token");
    }
    now.id = id;
    now.name = req->name[0] == '\0' ? now.name : req->name;
    now.not_deletable = req->set_not_deletable ? req->not_deletable : now.not_deletable;
    shown = subscription_message(call->arena, &now,
                                 old.record == NULL ? call->time_ms : old.record->created_ms);
    st = kl_respond(call, "subscription", shown);
    return st == KL_OK
               ? kl_plan_metadata_put(call, KL_ITEM_SUBSCRIPTION, id, old.record, &now.base, plan)
               : st;
}

/* ---- resource groups ---- */

static Kluis__V1__ResourceGroup *
group_message(struct kl_arena *arena, const Kluis__Item__ResourceGroup *from, uint64_t created_ms)
{
    Kluis__V1__ResourceGroup *to = kl_arena_message(arena, &kluis__v1__resource_group__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->subscription = kl_arena_text(arena, from->subscription);
    to->name = kl_arena_text(arena, from->name);
    to->location = kl_arena_text(arena, from->location);
    to->tags = kl_tag_messages(arena, from->n_tags, from->tags, &to->n_tags);
    to->written = kl_tag_messages(arena, from->n_written, from->written, &to->n_written);
    to->created_ms = created_ms;
    return to;
}

static enum kl_status add_group(void *arg, const struct kl_item *item)
{
    const Kluis__Item__ResourceGroup *group = (const void *)item->value;
    const struct kl_call *call = arg;
    Kluis__V1__SubscriptionListGroupsResponse *r = (void *)call->response;
    Kluis__V1__ResourceGroup *shown = group_message(call->arena, group, item->record->created_ms);

    if (shown == NULL) {
        return KL_NO_MEMORY;
    }
    r->groups[r->n_groups++] = shown;
    return kl_id_text(call->arena, item->record->item_id, &shown->revision);
}

/* Checks the condition of a write. The command then carries the id of `old`, which may be NULL. */
static enum kl_status check_revision(struct kl_call *call, const Kluis__Store__ItemRecord *old,
                                     const char *revision)
{
    char now[KL_ID_HEX_LEN + 1] = "";

    if (old != NULL) {
        kl_hex_encode(old->item_id.data, KL_ID_LEN, now);
    }
    return strcmp(now, revision) == 0 || kl_call_is_retry(call)
               ? KL_OK
               : kl_call_field(call, KL_CONDITION_FAILED, "revision", KL_CHANGED_SINCE_READ);
}

/* Validates both names and writes the record name "subscription/name" in lower case. */
static enum kl_status group_name(struct kl_call *call, const char *subscription, const char *name,
                                 char out[KL_OBJECT_NAME_MAX + 1])
{
    const char *explanation = "";
    const char *field = "subscription";
    char text[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_subscription_check(subscription, &explanation);

    if (st == KL_OK) {
        field = "name";
        st = kl_resource_group_check(name, &explanation);
    }
    if (st != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, field, explanation);
    }
    (void)snprintf(text, sizeof text, "%s/%s", subscription, name);
    kl_name_fold(text, out, KL_OBJECT_NAME_MAX + 1);
    return KL_OK;
}

/* Returns a view with only the resource groups that the request asks for. */
static struct kl_view search_groups(struct kl_call *call, struct kl_search *search)
{
    const Kluis__V1__SubscriptionListGroupsRequest *req = (const void *)call->request;
    const bool valid = kl_subscription_check(req->subscription, NULL) == KL_OK;
    char name[KL_OBJECT_NAME_MAX + 1] = "/"; /* No group has this name, or an invalid one. */

    if (valid && req->resource_group[0] == '\0') {
        return kl_search_items(search, call->read, KL_ITEM_RESOURCE_GROUP, req->subscription);
    }
    if (valid && kl_resource_group_check(req->resource_group, NULL) == KL_OK) {
        (void)snprintf(name, sizeof name, "%s/%s", req->subscription, req->resource_group);
    }
    return kl_search_prefix(search, call->read,
                            kl_key_item(kl_metadata_id(), KL_ITEM_RESOURCE_GROUP, name));
}

enum kl_status kl_plan_subscription_list_groups(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionListGroupsRequest *req = (const void *)call->request;
    struct kl_search search;
    const struct kl_view view = search_groups(call, &search);
    Kluis__V1__SubscriptionListGroupsResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->groups = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->groups);
    }
    if (r == NULL || r->groups == NULL) {
        return KL_NO_MEMORY;
    }
    return kl_metadata_page(call, KL_ITEM_RESOURCE_GROUP, &view, req->page_size, req->page_token,
                            add_group, call, &r->next_page_token);
}

enum kl_status kl_plan_subscription_set_group(struct kl_call *call, struct kl_plan *plan)
{
    static const Kluis__V1__ResourceGroup none = KLUIS__V1__RESOURCE_GROUP__INIT;
    const Kluis__V1__SubscriptionSetGroupRequest *req = (const void *)call->request;
    const Kluis__V1__ResourceGroup *group = req->group == NULL ? &none : req->group;
    Kluis__Item__ResourceGroup now = KLUIS__ITEM__RESOURCE_GROUP__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__ResourceGroup *shown = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_tag_list tags, written;
    enum kl_status st = group_name(call, group->subscription, group->name, name);

    (void)snprintf(call->subject, sizeof call->subject, "%s", group->name);
    st = st == KL_OK ? kl_field_tags(call, KL_TAGS_OF_VAULT, group->n_tags, group->tags) : st;
    st = st == KL_OK ? kl_written_take(call, KL_WRITTEN_OF_GROUP, group->n_written, group->written,
                                       &written, &now.n_written, &now.written)
                     : st;
    if (st == KL_OK && kl_text_check(group->location, KL_LOCATION_MAX) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "location",
                           "the location must be text of at most 64 bytes");
    }
    if (st != KL_OK) {
        return st;
    }
    kl_tag_list_fill(&tags, group->n_tags, group->tags);
    now.subscription = group->subscription;
    now.name = group->name;
    now.location = group->location;
    now.tags = tags.ptrs;
    now.n_tags = group->n_tags;
    st = kl_read_metadata(call, KL_ITEM_RESOURCE_GROUP, name, &old);
    if (st == KL_OK && req->if_unchanged) {
        st = check_revision(call, old.record, group->revision);
    }
    if (st != KL_OK) {
        return st;
    }
    shown = group_message(call->arena, &now,
                          old.record == NULL ? call->time_ms : old.record->created_ms);
    st = kl_respond(call, "group", shown);
    return st == KL_OK ? kl_plan_metadata_put(call, KL_ITEM_RESOURCE_GROUP, name, old.record,
                                              &now.base, plan)
                       : st;
}

enum kl_status kl_plan_subscription_delete_group(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionDeleteGroupRequest *req = (const void *)call->request;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = group_name(call, req->subscription, req->name, name);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    plan->step = KL_STEP_REPLY;
    return st == KL_OK ? kl_plan_group_removal(call, name, plan) : st;
}
