/*
 * Implements subscriptions and resource groups. Their records only add settings: a vault may also
 * name a subscription or resource group that has no record.
 */
#include "server/handlers/access/orphans.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/vaults/written.h"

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

static enum kl_status subscription_message(const Kluis__Item__Subscription *from,
                                           uint64_t created_ms, Kluis__V1__Subscription **out)
{
    Kluis__V1__Subscription *to = kl_pb_new(&kluis__v1__subscription__descriptor);
    enum kl_status st = to == NULL ? KL_NO_MEMORY : kl_pb_string(&to->id, from->id);

    st = st == KL_OK ? kl_pb_string(&to->name, from->name) : st;
    if (st != KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)to, &kl_pb_allocator);
        return st;
    }
    to->not_deletable = from->not_deletable;
    to->created_ms = created_ms;
    *out = to;
    return KL_OK;
}

static enum kl_status add_subscription(void *arg, const struct kl_item *item)
{
    Kluis__V1__SubscriptionListResponse *r = arg;
    enum kl_status st =
        subscription_message((const Kluis__Item__Subscription *)item->value,
                             item->record->created_ms, &r->subscriptions[r->n_subscriptions]);

    r->n_subscriptions += st == KL_OK;
    return st;
}

enum kl_status kl_plan_subscription_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionListRequest *req = (const void *)call->request;
    Kluis__V1__SubscriptionListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->subscriptions = kl_calloc(KL_PAGE_MAX, sizeof *r->subscriptions);
    }
    return r == NULL || r->subscriptions == NULL
               ? KL_NO_MEMORY
               : kl_metadata_list(call, KL_ITEM_SUBSCRIPTION,
                                  &kluis__item__subscription__descriptor, req->page_size,
                                  req->page_token, add_subscription, r, &r->next_page_token);
}

enum kl_status kl_plan_subscription_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionSetRequest *req = (const void *)call->request;
    Kluis__Item__Subscription now = KLUIS__ITEM__SUBSCRIPTION__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__Subscription *shown = NULL;
    struct kl_changes *changes = NULL;
    char id[KL_UUID_LEN + 1];
    const char *limit = "";
    enum kl_status st = kl_subscription_check(req->id, &limit);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->id);
    if (st != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "id", limit);
    }
    kl_name_fold(req->id, id, sizeof id);
    st = kl_text_check(req->name, KL_PRINCIPAL_NAME_MAX) == KL_OK
             ? kl_metadata_read(&call->read->view, KL_ITEM_SUBSCRIPTION, id,
                                &kluis__item__subscription__descriptor, &old)
             : kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                             "the subscription's name must be text of at most 120 bytes");
    if (st == KL_OK && old.value != NULL) {
        now = *(const Kluis__Item__Subscription *)old.value;
    }
    /* The change applies only if the record is unchanged since this read, so a concurrent update
     * cannot bypass this check. */
    if (st == KL_OK && now.not_deletable && req->set_not_deletable && !req->not_deletable &&
        !call->by_seal) {
        st = kl_call_field(call, KL_NOT_ALLOWED, "not_deletable",
                           "turning this setting off needs proof of the seal; repeat the call with "
                           "a token from kluisd --operator-token");
    }
    now.id = id;
    now.name = req->name[0] == '\0' ? now.name : req->name;
    now.not_deletable = req->set_not_deletable ? req->not_deletable : now.not_deletable;
    st = st == KL_OK
             ? subscription_message(
                   &now, old.record == NULL ? call->time_ms : old.record->created_ms, &shown)
             : st;
    st = st == KL_OK ? kl_respond(call, "subscription", shown) : st;
    st = st == KL_OK ? kl_changes_new(call->entropy, &changes) : st;
    if (st == KL_OK) {
        kl_changes_put(changes, KL_ITEM_SUBSCRIPTION, id, old.record, &now.base);
        st = kl_plan_changes(call, changes, plan);
    }
    kl_metadata_end(&old);
    return st;
}

/* ---- resource groups ---- */

static enum kl_status group_message(const Kluis__Item__ResourceGroup *from, uint64_t created_ms,
                                    Kluis__V1__ResourceGroup **out)
{
    Kluis__V1__ResourceGroup *to = kl_pb_new(&kluis__v1__resource_group__descriptor);
    enum kl_status st =
        to == NULL ? KL_NO_MEMORY : kl_pb_string(&to->subscription, from->subscription);

    st = st == KL_OK ? kl_pb_string(&to->name, from->name) : st;
    st = st == KL_OK ? kl_pb_string(&to->location, from->location) : st;
    st = st == KL_OK ? kl_pb_tags(from->n_tags, from->tags, &to->n_tags, &to->tags) : st;
    st =
        st == KL_OK ? kl_pb_tags(from->n_written, from->written, &to->n_written, &to->written) : st;
    if (st != KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)to, &kl_pb_allocator);
        return st;
    }
    to->created_ms = created_ms;
    *out = to;
    return KL_OK;
}

struct groups {
    Kluis__V1__SubscriptionListGroupsResponse *r;
    const char *subscription;
};

static enum kl_status add_group(void *arg, const struct kl_item *item)
{
    const Kluis__Item__ResourceGroup *group = (const void *)item->value;
    struct groups *g = arg;
    enum kl_status st;

    if (strcasecmp(group->subscription, g->subscription) != 0) {
        /* KL_FORBIDDEN also keeps this resource group's name out of the page token. */
        return KL_FORBIDDEN;
    }
    st = group_message(group, item->record->created_ms, &g->r->groups[g->r->n_groups]);
    g->r->n_groups += st == KL_OK;
    return st;
}

/* Validates both names and writes the record name "subscription/name" in lower case. */
static enum kl_status group_name(struct kl_call *call, const char *subscription, const char *name,
                                 char out[KL_OBJECT_NAME_MAX + 1])
{
    const char *limit = "";
    const char *field = "subscription";
    char text[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_subscription_check(subscription, &limit);

    if (st == KL_OK) {
        field = "name";
        st = kl_resource_group_check(name, &limit);
    }
    if (st != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, field, limit);
    }
    (void)snprintf(text, sizeof text, "%s/%s", subscription, name);
    kl_name_fold(text, out, KL_OBJECT_NAME_MAX + 1);
    return KL_OK;
}

static enum kl_status search_group(struct kl_call *call, kl_item_fn fn, void *arg)
{
    const Kluis__V1__SubscriptionListGroupsRequest *req = (const void *)call->request;
    Kluis__Store__ItemRecord *record = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st;

    if (kl_subscription_check(req->subscription, NULL) != KL_OK ||
        kl_resource_group_check(req->resource_group, NULL) != KL_OK) {
        return KL_OK; /* No stored group has an invalid name. */
    }
    st = group_name(call, req->subscription, req->resource_group, name);
    st = st == KL_OK ? kl_core_item(&call->read->view, NULL, kl_metadata_id(),
                                    KL_ITEM_RESOURCE_GROUP, name, &record)
                     : st;
    if (st == KL_OK) {
        (void)fn(arg, record);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_plan_subscription_list_groups(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SubscriptionListGroupsRequest *req = (const void *)call->request;
    const ProtobufCMessageDescriptor *type = &kluis__item__resource_group__descriptor;
    struct groups g = {kl_response(call), req->subscription};

    plan->step = KL_STEP_REPLY;
    if (g.r != NULL) {
        g.r->groups = kl_calloc(KL_PAGE_MAX, sizeof *g.r->groups);
    }
    if (g.r == NULL || g.r->groups == NULL) {
        return KL_NO_MEMORY;
    }
    return req->resource_group[0] != '\0'
               ? kl_metadata_search(call, search_group, type, req->page_size, req->page_token,
                                    add_group, &g, &g.r->next_page_token)
               : kl_metadata_list(call, KL_ITEM_RESOURCE_GROUP, type, req->page_size,
                                  req->page_token, add_group, &g, &g.r->next_page_token);
}

enum kl_status kl_plan_subscription_set_group(struct kl_call *call, struct kl_plan *plan)
{
    static const Kluis__V1__ResourceGroup none = KLUIS__V1__RESOURCE_GROUP__INIT;
    const Kluis__V1__SubscriptionSetGroupRequest *req = (const void *)call->request;
    const Kluis__V1__ResourceGroup *group = req->group == NULL ? &none : req->group;
    Kluis__Item__ResourceGroup now = KLUIS__ITEM__RESOURCE_GROUP__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__ResourceGroup *shown = NULL;
    struct kl_changes *changes = NULL;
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
    st = kl_metadata_read(&call->read->view, KL_ITEM_RESOURCE_GROUP, name,
                          &kluis__item__resource_group__descriptor, &old);
    st = st == KL_OK
             ? group_message(&now, old.record == NULL ? call->time_ms : old.record->created_ms,
                             &shown)
             : st;
    st = st == KL_OK ? kl_respond(call, "group", shown) : st;
    st = st == KL_OK ? kl_changes_new(call->entropy, &changes) : st;
    if (st == KL_OK) {
        kl_changes_put(changes, KL_ITEM_RESOURCE_GROUP, name, old.record, &now.base);
        st = kl_plan_changes(call, changes, plan);
    }
    kl_metadata_end(&old);
    return st;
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
