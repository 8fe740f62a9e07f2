/* Compares the role assignments, the custom roles and the subscriptions. */
#include "server/recover/withdrawals/comparison.h"

#include "server/identity/authority.h"

#include <stdlib.h>
#include <strings.h>

/* ---- the ids that concern one vault ---- */

enum { ID_SIZE = KL_UUID_LEN + 1 };

static int by_id(const void *a, const void *b)
{
    return strcasecmp(a, b);
}

static void note_id(struct kl_state_pair *c, const char *id)
{
    char padded[ID_SIZE] = "";

    (void)snprintf(padded, sizeof padded, "%s", id);
    (void)kl_compare_ok(c, kl_buf_put(&c->ids, padded, sizeof padded));
}

bool kl_compare_concerns(const struct kl_state_pair *c, const char *id)
{
    return c->vault == NULL || (c->ids.len != 0 && bsearch(id, c->ids.ptr, c->ids.len / ID_SIZE,
                                                           ID_SIZE, by_id) != NULL);
}

/* ---- assignments ---- */

struct search {
    const Kluis__Item__RoleAssignment *wanted;
    bool found;
};

static bool is_same(const Kluis__Item__RoleAssignment *a, const Kluis__Item__RoleAssignment *b)
{
    return b != NULL && strcasecmp(a->role_id, b->role_id) == 0 &&
           strcasecmp(a->scope, b->scope) == 0;
}

static bool visit_assignment(void *arg, const void *value, const Kluis__Store__ItemRecord *)
{
    struct search *s = arg;

    s->found = is_same(s->wanted, value);
    return !s->found;
}

/* An assignment that was removed and made again has another id. */
static bool has_assignment(struct kl_state_pair *c, const struct kl_view *in,
                           const Kluis__Item__RoleAssignment *a)
{
    struct search s = {a, false};

    return kl_compare_ok(c, kl_assignments(in, a->principal_id, visit_assignment, &s)) && s.found;
}

static bool is_still_assigned(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    return is_same(item->then.value, item->later.value) ||
           has_assignment(c, &c->metadata.later.view, item->then.value);
}

static const char *role_name(struct kl_state_pair *c, const char *id)
{
    const struct kl_role *built_in = kl_role_built_in(id);
    const Kluis__Item__RoleDefinition *custom =
        kl_compare_item(c, &c->metadata, KL_ITEM_ROLE, id).then.value;

    return built_in != NULL ? built_in->name : custom != NULL ? custom->name : id;
}

/* Returns true if the later state has the assignment's holder, and its role still grants access. */
static bool could_be_assigned(struct kl_state_pair *c, const Kluis__Item__RoleAssignment *a,
                              const struct kl_realm *scope)
{
    struct kl_grant grant = {.at = *scope};

    return kl_compare_ok(c, kl_assigned_grant(&c->metadata.later.view, a->role_id, &grant)) &&
           kl_grant_reach(&grant) != 0 &&
           (kl_compare_item(c, &c->metadata, KL_ITEM_PRINCIPAL, a->principal_id).later.value !=
                NULL ||
            kl_compare_item(c, &c->metadata, KL_ITEM_PRINCIPAL_GROUP, a->principal_id)
                    .later.value != NULL);
}

/* Returns true if an assignment at a purged vault was removed before the purge. */
static bool ended_before_purge(struct kl_state_pair *c, const struct kl_item_pair *item,
                               const Kluis__Store__ClaimRecord *claim)
{
    const Kluis__Item__RoleAssignment *a = item->then.value;
    const struct kl_bytes id = kl_pb_view(claim->vault_id);
    const struct kl_view released = kl_compare_released(c);
    struct kl_why part;

    if (c->st != KL_OK || has_assignment(c, &released, a)) {
        return false;
    }
    /* Once the name is free, the later assignments at it are those of another vault. */
    if (kl_compare_has_claim(c, &released, claim->name, id)) {
        return true;
    }
    if (kl_compare_has_claim(c, &c->metadata.later.view, claim->name, id)) {
        return !is_still_assigned(c, item);
    }
    (void)kl_explain(&part, "state of an assignment (%s for %s)", role_name(c, a->role_id),
                     kl_compare_holder(c, a->principal_id));
    kl_compare_unknown(c, part.text, claim->name);
    return false;
}

static bool is_removed(struct kl_state_pair *c, const struct kl_item_pair *item,
                       const struct kl_realm *scope)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    struct kl_owner_state vault;

    if (scope->depth < KL_AT_VAULT ||
        !kl_compare_found(c,
                          kl_core_claim(&c->metadata.then.view, &c->arena, scope->vault, &claim)) ||
        kl_compare_find_vault(c, scope->vault, kl_pb_view(claim->vault_id), &vault) !=
            KL_VAULT_PURGED) {
        return !is_still_assigned(c, item);
    }
    return !could_be_assigned(c, item->then.value, scope) ||
           (kl_compare_find_successor(c, scope->vault, &vault) && !is_still_assigned(c, item)) ||
           ended_before_purge(c, item, claim);
}

static void compare_assignment(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Item__RoleAssignment *a = item->then.value;
    struct kl_realm scope;
    const char *limit;

    if (kl_realm_parse(a->scope, &scope, &limit) != KL_OK) {
        return; /* It grants nothing. */
    }
    if (c->vault != NULL) {
        if (scope.depth < KL_AT_VAULT || strcasecmp(scope.vault, c->vault) != 0) {
            return;
        }
        note_id(c, a->principal_id);
        note_id(c, a->role_id);
    }
    if (is_removed(c, item, &scope) &&
        kl_withdrawn(c, "%s: role %s at %s removed", kl_compare_holder(c, a->principal_id),
                     role_name(c, a->role_id), a->scope)) {
        kl_correct_item(c, item, NULL);
    }
}

/* ---- custom roles ---- */

/* Returns what the role allows wherever it can be assigned. */
static struct kl_grant grant_of(const Kluis__Item__RoleDefinition *definition)
{
    struct kl_role role = kl_custom_role(definition);
    struct kl_grant grant = {};

    role.scopes_n = 0;
    kl_role_grant(&role, &grant);
    return grant;
}

/* Returns what `a` allows and `b` does not. Its not_deployed has what only `b` excludes. */
static struct kl_grant excess(struct kl_grant a, struct kl_grant b)
{
    return (struct kl_grant){.permission_mask = a.permission_mask & ~b.permission_mask,
                             .methods = a.methods & ~b.methods,
                             .not_deployed = b.not_deployed & ~a.not_deployed & a.permission_mask};
}

static bool is_empty(struct kl_grant g)
{
    return g.permission_mask == 0 && g.methods == 0 && g.not_deployed == 0;
}

/* Adds an entry to a list of a role unless it has it. Returns true if the list has grown. */
static bool add_entry(struct kl_state_pair *c, char ***list, size_t *n, const char *entry)
{
    char **longer;

    for (size_t i = 0; i < *n; i++) {
        if (strcasecmp((*list)[i], entry) == 0) {
            return false;
        }
    }
    longer = kl_compare_pointers(c, *n + 1);
    if (longer == NULL) {
        return false;
    }
    for (size_t i = 0; i < *n; i++) {
        longer[i] = (*list)[i];
    }
    longer[(*n)++] = kl_pb_text(entry);
    *list = longer;
    return true;
}

/* Excludes each action whose exclusion takes away something that `limit` lacks. With `exactly`, it
 * must take away nothing else. */
static void exclude_excess(struct kl_state_pair *c, Kluis__Item__RoleDefinition *role,
                           struct kl_grant limit, bool exactly)
{
    struct kl_action action;

    for (size_t i = 0; kl_action_at(i, &action); i++) {
        Kluis__Item__RoleDefinition less = *role;
        struct kl_grant lost;

        if (!add_entry(c, action.data ? &less.not_data_actions : &less.not_actions,
                       action.data ? &less.n_not_data_actions : &less.n_not_actions, action.text)) {
            continue;
        }
        lost = excess(grant_of(role), grant_of(&less));
        if (((lost.permission_mask & ~limit.permission_mask) != 0 ||
             (lost.methods & ~limit.methods) != 0) &&
            (!exactly || ((lost.permission_mask & limit.permission_mask) == 0 &&
                          (lost.methods & limit.methods) == 0))) {
            *role = less;
        }
    }
}

static void narrow_actions(struct kl_state_pair *c, Kluis__Item__RoleDefinition *then,
                           const Kluis__Item__RoleDefinition *later)
{
    if (is_empty(excess(grant_of(later), grant_of(then)))) {
        const Kluis__Item__RoleDefinition old = *then;

        *then = *later;
        then->name = old.name;
        then->assignable_scopes = old.assignable_scopes;
        then->n_assignable_scopes = old.n_assignable_scopes;
        return;
    }
    /* The later role has gained something too, and patterns cannot be intersected. */
    for (size_t i = 0; i < later->n_not_actions; i++) {
        (void)add_entry(c, &then->not_actions, &then->n_not_actions, later->not_actions[i]);
    }
    exclude_excess(c, then, grant_of(later), true);
    exclude_excess(c, then, grant_of(later), false);
}

/* Adds the scopes of `from` at which `other` can be assigned too. Returns false if it left one out. */
static bool add_common_scopes(struct kl_state_pair *c, const Kluis__Item__RoleDefinition *from,
                              const Kluis__Item__RoleDefinition *other, char ***list, size_t *n)
{
    const struct kl_role role = kl_custom_role(other);
    bool all = from->n_assignable_scopes != 0 || !kl_role_is_scoped(&role);

    for (size_t i = 0; i < from->n_assignable_scopes; i++) {
        struct kl_realm scope;
        const char *limit;

        if (kl_role_scope_parse(from->assignable_scopes[i], &scope, &limit) == KL_OK &&
            kl_role_assignable_at(&role, &scope)) {
            (void)add_entry(c, list, n, from->assignable_scopes[i]);
        } else {
            all = false;
        }
    }
    return all;
}

static void compare_role(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    Kluis__Item__RoleDefinition *then = item->then.value;
    const Kluis__Item__RoleDefinition *later = item->later.value;
    struct kl_grant lost;
    char **scopes = NULL;
    size_t n = 0;

    if (!kl_compare_concerns(c, item->name)) {
        return;
    }
    if (later == NULL) {
        if (kl_withdrawn(c, "role %s: deleted", then->name)) {
            kl_correct_item(c, item, NULL);
        }
        return;
    }
    lost = excess(grant_of(then), grant_of(later));
    if (!is_empty(lost) && kl_withdrawn(c, "role %s: lost %s", then->name,
                                        kl_compare_permissions(c, lost.permission_mask))) {
        narrow_actions(c, then, later);
        kl_correct_item(c, item, then);
    }
    if (!add_common_scopes(c, then, later, &scopes, &n) &&
        kl_withdrawn(c, "role %s: assignable scopes narrowed", then->name)) {
        (void)add_common_scopes(c, later, then, &scopes, &n);
        then->assignable_scopes = scopes;
        then->n_assignable_scopes = n;
        kl_correct_item(c, item, n == 0 ? NULL : then); /* No scope would mean every scope. */
    }
}

/* ---- subscriptions ---- */

static void compare_subscription(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Item__Subscription *later = item->later.value;
    Kluis__Item__Subscription *then = item->then.value;

    if (!later->not_deletable || (then != NULL && then->not_deletable) ||
        !kl_withdrawn(c, "subscription %s: marked as not deletable", item->name)) {
        return;
    }
    if (then != NULL) {
        then->not_deletable = true;
    }
    kl_correct_item(c, item, then != NULL ? then : later);
}

void kl_compare_roles(struct kl_state_pair *c)
{
    kl_compare_items(c, &c->metadata, KL_ITEM_ASSIGNMENT, compare_assignment);
    if (c->ids.len != 0) {
        qsort(c->ids.ptr, c->ids.len / ID_SIZE, ID_SIZE, by_id);
    }
    kl_compare_items(c, &c->metadata, KL_ITEM_ROLE, compare_role);
    if (c->vault == NULL) {
        kl_compare_later_items(c, &c->metadata, KL_ITEM_SUBSCRIPTION, compare_subscription);
    }
}
