/*
 * Serves subscriptions, the cluster's single tenant, and regions. A caller sees the stored
 * subscriptions if it may list them. It also sees the subscriptions of its role assignments and of
 * its visible vaults, because a vault can name a subscription that is not stored.
 */
#include "server/gateway/arm/arm.h"

#include "common/names.h"

#include <strings.h>

/* ---- collecting subscriptions ---- */

/* Adds a subscription to `to`, which maps lower-case ids to display names. An existing entry is
 * kept. */
static void add(json_t *to, const char *id, const char *name)
{
    char folded[KL_UUID_LEN + 1];

    if (strlen(id) < sizeof folded) {
        kl_name_fold(id, folded, sizeof folded);
        if (json_object_get(to, folded) == NULL) {
            (void)json_object_set_new(to, folded, json_string(name[0] == '\0' ? folded : name));
        }
    }
}

static struct kl_arm_heard add_kept(struct kl_exchange *x, json_t *to)
{
    Kluis__V1__SubscriptionListRequest r = KLUIS__V1__SUBSCRIPTION_LIST_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.page_size = KL_PAGE_MAX;
    do {
        const Kluis__V1__SubscriptionListResponse *page;

        heard = kl_arm_call(x, KL_RPC(Subscriptions, List), &r.base);
        page = heard.response;
        if (page == NULL) {
            return heard;
        }
        for (size_t i = 0; i < page->n_subscriptions; i++) {
            add(to, page->subscriptions[i]->id, page->subscriptions[i]->name);
        }
        r.page_token = page->next_page_token;
    } while (r.page_token[0] != '\0');
    add(to, x->o->node->default_subscription, "default");
    return heard;
}

static bool add_vault(struct kl_exchange *x, const Kluis__V1__Vault *vault, void *arg)
{
    (void)x;
    add(arg, vault->subscription, "");
    return true;
}

/* Returns the subscriptions that the caller can see, as a map from id to name. On failure, answers
 * the request and returns NULL. */
static json_t *subscriptions(struct kl_exchange *x)
{
    json_t *out = json_object();
    struct kl_arm_walk walk = {
        .subscription = "", .group = "", .token = "", .see = add_vault, .arg = out};
    const Kluis__V1__WhoamiResponse *who = kl_arm_who(x);
    struct kl_arm_heard heard;

    if (who == NULL) {
        json_decref(out);
        return NULL;
    }
    heard = add_kept(x, out);
    for (size_t i = 0; i < who->n_assignments; i++) {
        const char *scope = who->assignments[i]->scope;

        if (strncasecmp(scope, "/subscriptions/", 15) == 0) {
            scope += 15;
            add(out, kl_gate_text(x, "%.*s", (int)strcspn(scope, "/"), scope), "");
        } else {
            add(out, x->o->node->default_subscription, "default");
        }
    }
    heard = heard.status == KL_OK || heard.status == KL_FORBIDDEN ? kl_arm_walk(x, &walk) : heard;
    if (heard.status != KL_OK && heard.status != KL_FORBIDDEN) {
        json_decref(out);
        kl_arm_failed(x, &heard);
        return NULL;
    }
    return out;
}

/* ---- responses ---- */

static json_t *subscription_json(struct kl_exchange *x, const char *id, const json_t *name)
{

    return json_pack("{s:s, s:s, s:s, s:s, s:s, s:s, s:[], s:{s:s, s:s, s:s}}", "id",
                     kl_gate_text(x, "/subscriptions/%s", id), "subscriptionId", id, "tenantId",
                     kl_arm_tenant(x), "displayName", json_string_value(name), "state", "Enabled",
                     "authorizationSource", "RoleBased", "managedByTenants", "subscriptionPolicies",
                     "locationPlacementId", "Internal_2014-09-01", "quotaId", "Internal_2014-09-01",
                     "spendingLimit", "Off");
}

void kl_arm_subscription_list(struct kl_exchange *x)
{
    json_t *all = subscriptions(x);
    json_t *values = json_array();
    const char *id;
    json_t *name;

    if (all == NULL) {
        json_decref(values);
        return;
    }
    json_object_foreach(all, id, name)
    {
        (void)json_array_append_new(values, subscription_json(x, id, name));
    }
    json_decref(all);
    kl_gate_answer(x, 200, "",
                   json_pack("{s:o, s:{s:s, s:I}}", "value", values, "count", "type", "Total",
                             "value", (json_int_t)json_array_size(values)));
}

void kl_arm_subscription_get(struct kl_exchange *x)
{
    json_t *all = subscriptions(x);
    char id[KL_UUID_LEN + 1] = "";
    const json_t *name;

    if (all == NULL) {
        return;
    }
    if (strlen(x->args[0]) < sizeof id) {
        kl_name_fold(x->args[0], id, sizeof id);
    }
    name = json_object_get(all, id);
    if (name == NULL) {
        kl_gate_refuse(x, 404, "SubscriptionNotFound", NULL,
                       "The subscription '%s' could not be found.", x->args[0]);
    } else {
        kl_gate_answer(x, 200, "", subscription_json(x, id, name));
    }
    json_decref(all);
}

void kl_arm_tenant_list(struct kl_exchange *x)
{
    const Kluis__V1__WhoamiResponse *who = kl_arm_who(x);

    if (who != NULL) {
        kl_arm_answer_list(x,
                           json_pack("[{s:s, s:s, s:s, s:s, s:s}]", "id",
                                     kl_gate_text(x, "/tenants/%s", who->tenant), "tenantId",
                                     who->tenant, "tenantCategory", "Home", "displayName",
                                     x->o->node->cluster, "defaultDomain", kl_gate_domain(x)),
                           "");
    }
}

void kl_arm_location_list(struct kl_exchange *x)
{
    const struct kl_node_view *node = x->o->node;
    const struct kl_node_layout *layout = kl_node_layout(node);
    json_t *values;

    if (kl_arm_who(x) == NULL) {
        return;
    }
    values = json_array();
    for (size_t i = 0; i < layout->locations_n; i++) {
        const char *name = layout->locations[i];

        (void)json_array_append_new(
            values, json_pack("{s:s, s:s, s:s, s:s, s:s, s:{s:s, s:s, s:s}}", "id",
                              kl_gate_text(x, "/subscriptions/%s/locations/%s", x->args[0], name),
                              "name", name, "displayName", name, "regionalDisplayName", name,
                              "type", "Region", "metadata", "regionType", "Physical",
                              "regionCategory", "Recommended", "geographyGroup", node->geography));
    }
    kl_arm_answer_list(x, values, "");
}
