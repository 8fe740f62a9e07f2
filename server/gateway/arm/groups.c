/*
 * Serves resource groups. A vault may name a group that has no stored record. Such an implied group
 * exists as long as it has vaults, and takes the region of its first vault.
 */
#include "server/gateway/arm/arm.h"

#include "common/names.h"
#include "server/auth/roles.h"

#include <strings.h>

static json_t *group_json(struct kl_exchange *x, const Kluis__V1__ResourceGroup *g)
{
    json_t *out = json_pack("{s:s, s:s, s:s, s:s, s:o, s:{s:s}}", "id",
                            kl_arm_group_id(x, g->subscription, g->name), "name", g->name, "type",
                            "Microsoft.Resources/resourceGroups", "location", g->location, "tags",
                            kl_data_tags_json(g->n_tags, g->tags), "properties",
                            "provisioningState", "Succeeded");

    return kl_arm_written_show(x, out, g->n_written, g->written);
}

/* ---- listing groups ---- */

/* Adds a group to the object `to`, keyed by its lower-case name, unless it is already there. */
static void add(struct kl_exchange *x, json_t *to, const Kluis__V1__ResourceGroup *g)
{
    char name[KL_RESOURCE_GROUP_MAX + 1];

    if (strlen(g->name) < sizeof name) {
        kl_name_fold(g->name, name, sizeof name);
        if (json_object_get(to, name) == NULL) {
            (void)json_object_set_new(to, name, group_json(x, g));
        }
    }
}

/* Adds the subscription's stored groups to `to`. If `one` is not NULL, instead sets *one to the
 * record of the group named in x->args[1]. */
static struct kl_arm_heard add_kept(struct kl_exchange *x, json_t *to,
                                    const Kluis__V1__ResourceGroup **one)
{
    Kluis__V1__SubscriptionListGroupsRequest r = KLUIS__V1__SUBSCRIPTION_LIST_GROUPS_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.subscription = kl_data_arg(x, 0);
    r.page_size = KL_PAGE_MAX;
    /* The handler takes the name as a prefix, so the loop compares it. */
    if (one != NULL && kl_resource_group_check(x->args[1], NULL) == KL_OK) {
        r.resource_group = kl_data_arg(x, 1);
    }
    do {
        const Kluis__V1__SubscriptionListGroupsResponse *page;

        heard = kl_arm_call(x, KL_RPC(Subscriptions, ListGroups), &r.base);
        page = heard.response;
        if (page == NULL) {
            return heard;
        }
        for (size_t i = 0; i < page->n_groups; i++) {
            if (one == NULL) {
                add(x, to, page->groups[i]);
            } else if (strcasecmp(page->groups[i]->name, x->args[1]) == 0) {
                *one = page->groups[i];
                return heard;
            }
        }
        r.page_token = page->next_page_token;
    } while (r.page_token[0] != '\0');
    return heard;
}

struct implied {
    json_t *to;
    bool first; /* Stop after the first group that is found. */
};

static bool add_vault(struct kl_exchange *x, const Kluis__V1__Vault *vault, void *arg)
{
    Kluis__V1__ResourceGroup g = KLUIS__V1__RESOURCE_GROUP__INIT;
    const struct implied *implied = arg;

    if (implied->first && json_object_size(implied->to) != 0) {
        return false;
    }
    g.subscription = vault->subscription;
    g.name = vault->resource_group;
    g.location = vault->location;
    add(x, implied->to, &g);
    return true;
}

static struct kl_arm_heard add_implied(struct kl_exchange *x, json_t *to, const char *group)
{
    struct implied implied = {to, group[0] != '\0'};
    struct kl_arm_walk walk = {
        .subscription = x->args[0], .group = group, .token = "", .see = add_vault, .arg = &implied};

    return kl_arm_walk(x, &walk);
}

/* Adds the groups in which the caller has a role assignment, for a caller that may not list stored
 * groups. The caller may not see their locations either, so the default region is shown. */
static void add_granted(struct kl_exchange *x, json_t *to)
{
    const Kluis__V1__WhoamiRequest r = KLUIS__V1__WHOAMI_REQUEST__INIT;
    const struct kl_arm_heard heard = kl_arm_call(x, KL_RPC(Identity, Whoami), &r.base);
    const Kluis__V1__WhoamiResponse *who = heard.response;

    for (size_t i = 0; who != NULL && i < who->n_assignments; i++) {
        Kluis__V1__ResourceGroup g = KLUIS__V1__RESOURCE_GROUP__INIT;
        struct kl_realm at;
        const char *limit;

        if (kl_realm_parse(who->assignments[i]->scope, &at, &limit) == KL_OK &&
            at.depth == KL_AT_GROUP && strcasecmp(at.subscription, x->args[0]) == 0) {
            g.subscription = at.subscription;
            g.name = at.group;
            g.location = kl_arm_packed(kl_node_layout(x->o->node)->locations[0]);
            add(x, to, &g);
        }
    }
}

void kl_arm_group_list(struct kl_exchange *x)
{
    json_t *groups = json_object();
    struct kl_arm_heard kept = add_kept(x, groups, NULL);
    struct kl_arm_heard heard =
        kept.status == KL_OK || kept.status == KL_FORBIDDEN ? add_implied(x, groups, "") : kept;
    json_t *values;
    const char *name;
    json_t *group;

    if (kept.status == KL_FORBIDDEN) {
        add_granted(x, groups);
    }
    if (heard.status != KL_OK &&
        (heard.status != KL_FORBIDDEN || (kept.status != KL_OK && json_object_size(groups) == 0))) {
        json_decref(groups);
        kl_arm_failed(x, &heard);
        return;
    }
    values = json_array();
    json_object_foreach(groups, name, group)
    {
        (void)json_array_append(values, group);
    }
    json_decref(groups);
    kl_arm_answer_list(x, values, "");
}

/* ---- a single group ---- */

static void not_found(struct kl_exchange *x)
{
    kl_gate_refuse(x, 404, "ResourceGroupNotFound", NULL, "Resource group '%s' could not be found.",
                   x->args[1]);
}

/* Returns the JSON of the group named in x->args[0] and [1]. Returns NULL if the group does not
 * exist (heard->status is KL_OK) or if the lookup failed. */
static json_t *find(struct kl_exchange *x, struct kl_arm_heard *heard)
{
    const Kluis__V1__ResourceGroup *stored = NULL;
    json_t *groups = json_object();
    char name[KL_RESOURCE_GROUP_MAX + 1] = "";
    json_t *found;

    if (strlen(x->args[1]) < sizeof name) {
        kl_name_fold(x->args[1], name, sizeof name);
    }
    *heard = add_kept(x, NULL, &stored);
    found = stored == NULL ? NULL : group_json(x, stored);
    if (found == NULL && (heard->status == KL_OK || heard->status == KL_FORBIDDEN)) {
        const bool forbidden = heard->status == KL_FORBIDDEN;
        const struct kl_arm_heard kept = *heard;

        *heard = add_implied(x, groups, x->args[1]);
        if (forbidden) {
            add_granted(x, groups);
        }
        found = json_incref(json_object_get(groups, name));
        *heard = found == NULL && forbidden ? kept : *heard;
    }
    json_decref(groups);
    return found;
}

void kl_arm_group_get(struct kl_exchange *x)
{
    struct kl_arm_heard heard;
    json_t *group = find(x, &heard);

    if (group == NULL && heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
    } else if (strcmp(x->head->method, "HEAD") == 0) { /* A response to HEAD has no body. */
        kl_gate_answer(x, group != NULL ? 204 : 404, "", NULL);
        json_decref(group);
    } else if (group != NULL) {
        kl_gate_answer(x, 200, "", group);
    } else {
        not_found(x);
    }
}

/* Stores the group and answers. Returns false, without an answer, if `if_unchanged` is set and the
 * group has changed since it was read. */
static bool store(struct kl_exchange *x, Kluis__V1__ResourceGroup *group, bool if_unchanged,
                  unsigned status)
{
    Kluis__V1__SubscriptionSetGroupRequest r = KLUIS__V1__SUBSCRIPTION_SET_GROUP_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.group = group;
    r.if_unchanged = if_unchanged;
    heard = kl_arm_call(x, KL_RPC(Subscriptions, SetGroup), &r.base);
    if (heard.status == KL_CONDITION_FAILED) {
        return false;
    }
    if (heard.status == KL_OK) {
        kl_gate_answer(
            x, status, "",
            group_json(x,
                       ((const Kluis__V1__SubscriptionSetGroupResponse *)heard.response)->group));
    } else {
        kl_arm_failed(x, &heard);
    }
    return true;
}

void kl_arm_group_put(struct kl_exchange *x)
{
    Kluis__V1__ResourceGroup g = KLUIS__V1__RESOURCE_GROUP__INIT;
    struct kl_arm_heard heard;
    char *location = NULL;
    json_t *old;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "location", &location);
    kl_data_tags(x, x->json, &g.n_tags, &g.tags);
    (void)kl_arm_written_read(x, KL_WRITTEN_OF_GROUP, &g.n_written, &g.written);
    if (location == NULL) {
        kl_data_wrong(x, "location", "present and be a string");
    }
    if (kl_arm_is_wrong(x)) {
        return;
    }
    g.subscription = kl_data_arg(x, 0);
    g.name = kl_data_arg(x, 1);
    g.location = kl_arm_packed(kl_arm_region(x, location));
    if (g.location == NULL) {
        kl_gate_refuse(x, 400, "LocationNotAvailableForResourceGroup", NULL,
                       "The provided location '%.80s' is not available for resource group. List of "
                       "available regions is '%s'.",
                       location, kl_arm_regions(x));
        return;
    }
    old = find(x, &heard);
    if (old != NULL &&
        strcmp(json_string_value(json_object_get(old, "location")), g.location) != 0) {
        kl_gate_refuse(x, 409, "InvalidResourceGroupLocation", NULL,
                       "Invalid resource group location '%s'. The Resource group already exists in "
                       "location '%s'.",
                       g.location, json_string_value(json_object_get(old, "location")));
        json_decref(old);
        return;
    }
    (void)store(x, &g, false, old == NULL ? 201 : 200);
    json_decref(old);
}

/* Describes a group that exists only because vaults name it. If there is none, answers the request
 * and returns false. */
static bool find_implied(struct kl_exchange *x, Kluis__V1__ResourceGroup *out)
{
    struct kl_arm_heard heard;
    json_t *found = find(x, &heard);

    if (found == NULL) {
        if (heard.status == KL_OK) {
            not_found(x);
        } else {
            kl_arm_failed(x, &heard);
        }
        return false;
    }
    out->subscription = kl_data_arg(x, 0);
    out->name = kl_gate_text(x, "%s", json_string_value(json_object_get(found, "name")));
    out->location = kl_gate_text(x, "%s", json_string_value(json_object_get(found, "location")));
    json_decref(found);
    return true;
}

/* Makes one attempt at a PATCH, and returns true if it has answered. */
static bool try_patch(struct kl_exchange *x)
{
    Kluis__V1__ResourceGroup g = KLUIS__V1__RESOURCE_GROUP__INIT;
    const Kluis__V1__ResourceGroup *kept = NULL;
    const struct kl_arm_heard heard = add_kept(x, NULL, &kept);

    if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
        return true;
    }
    if (kept != NULL) {
        g = *kept;
    } else if (!find_implied(x, &g)) {
        return true;
    }
    if (!kl_arm_read(x)) {
        return true;
    }
    if (kl_data_object(x, x->json, "tags") != NULL) {
        g.n_tags = 0;
        kl_data_tags(x, x->json, &g.n_tags, &g.tags);
    }
    (void)kl_arm_written_read(x, KL_WRITTEN_OF_GROUP, &g.n_written, &g.written);
    return kl_arm_is_wrong(x) || store(x, &g, true, 200);
}

/* Updates a group and keeps the properties that the body omits. The caller therefore needs
 * permission to read the group's record. */
void kl_arm_group_patch(struct kl_exchange *x)
{
    kl_arm_patch(x, try_patch);
}

static bool is_in_it(struct kl_exchange *x, const Kluis__V1__Vault *vault, void *arg)
{
    const char **name = arg;

    (void)x;
    *name = vault->name;
    return false;
}

/* Deletes a group only if it has no vaults. Azure deletes a group's resources with it unless they
 * are locked, so kluis reports every vault as a lock. */
void kl_arm_group_delete(struct kl_exchange *x)
{
    Kluis__V1__SubscriptionDeleteGroupRequest r =
        KLUIS__V1__SUBSCRIPTION_DELETE_GROUP_REQUEST__INIT;
    const char *vault = NULL;
    struct kl_arm_walk walk = {.subscription = x->args[0],
                               .group = x->args[1],
                               .token = "",
                               .see = is_in_it,
                               .arg = &vault};
    struct kl_arm_heard heard = kl_arm_walk(x, &walk);

    if (vault != NULL) {
        const char *id = kl_arm_group_id(x, x->args[0], x->args[1]);

        kl_gate_refuse(x, 409, "ScopeLocked", NULL,
                       "The scope '%s' cannot perform delete operation because following scope(s) "
                       "are locked: '%s/providers/Microsoft.KeyVault/vaults/%s'. Only a group "
                       "without vaults can be deleted: delete the vault and try again.",
                       id, id, vault);
        return;
    }
    r.subscription = kl_data_arg(x, 0);
    r.name = kl_data_arg(x, 1);
    heard =
        heard.status == KL_OK ? kl_arm_call(x, KL_RPC(Subscriptions, DeleteGroup), &r.base) : heard;
    if (heard.status == KL_OK) {
        kl_gate_answer(x, 200, "", NULL);
    } else if (heard.status == KL_NOT_FOUND) {
        not_found(x);
    } else {
        kl_arm_failed(x, &heard);
    }
}
