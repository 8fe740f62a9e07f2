/* Lists, creates, updates and deletes role definitions: Azure's built-in roles and custom roles. */
#include "server/auth/exclusions.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/access/roles.h"

#include <stdio.h>
#include <strings.h>

enum { ACTIONS_MAX = 100, ACTION_LEN_MAX = 200, ROLES_MAX = 500 };
enum { SCOPES_MAX = 20 }; /* the most assignable scopes that one role can have */

static char **copy_texts(struct kl_arena *arena, size_t n, const char *const *from, size_t *n_out)
{
    /* The strings are only read, so the cast is safe. */
    return kl_arena_texts(arena, n, (char *const *)(uintptr_t)from, n_out);
}

static Kluis__V1__RoleDefinition *role_message(struct kl_arena *arena, const struct kl_role *from,
                                               bool built_in, uint64_t created_ms,
                                               uint64_t updated_ms)
{
    static const char *const everywhere[] = {"/"};
    Kluis__V1__RoleDefinition *to =
        kl_arena_message(arena, &kluis__v1__role_definition__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->id = kl_arena_text(arena, from->id);
    to->name = kl_arena_text(arena, from->name);
    to->description = kl_arena_text(arena, from->description);
    to->condition = kl_arena_text(arena, from->condition);
    to->actions = copy_texts(arena, from->actions_n, from->actions, &to->n_actions);
    to->not_actions = copy_texts(arena, from->not_actions_n, from->not_actions, &to->n_not_actions);
    to->data_actions =
        copy_texts(arena, from->data_actions_n, from->data_actions, &to->n_data_actions);
    to->not_data_actions = copy_texts(arena, from->not_data_actions_n, from->not_data_actions,
                                      &to->n_not_data_actions);
    to->assignable_scopes =
        copy_texts(arena, from->scopes_n == 0 ? 1 : from->scopes_n,
                   from->scopes_n == 0 ? everywhere : from->scopes, &to->n_assignable_scopes);
    to->built_in = built_in;
    to->created_ms = created_ms;
    to->updated_ms = updated_ms;
    return to;
}

static enum kl_status add_role(void *arg, const struct kl_item *item)
{
    const struct kl_role role = kl_custom_role((const Kluis__Item__RoleDefinition *)item->value);
    const struct kl_call *call = arg;
    Kluis__V1__RoleListDefinitionsResponse *r = (void *)call->response;

    r->roles[r->n_roles++] =
        role_message(call->arena, &role, false, item->record->created_ms, item->record->updated_ms);
    return KL_OK;
}

/* Lists role definitions. The first page starts with Azure's built-in roles, which do not count
 * towards the page size. */
enum kl_status kl_plan_role_list_definitions(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleListDefinitionsRequest *req = (const void *)call->request;
    Kluis__V1__RoleListDefinitionsResponse *r = kl_response(call);
    size_t n = 0;
    const struct kl_role *built_in = kl_roles_built_in(&n);

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->roles = kl_arena_array(call->arena, n + KL_PAGE_MAX, sizeof *r->roles);
    if (r->roles == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n && req->page_token[0] == '\0'; i++) {
        r->roles[r->n_roles++] = role_message(call->arena, &built_in[i], true, 0, 0);
    }
    return kl_metadata_page(call, KL_ITEM_ROLE, NULL, req->page_size, req->page_token, add_role,
                            call, &r->next_page_token);
}

struct name_search {
    const char *name;
    char id[KL_UUID_LEN + 1]; /* id of the role with that name, or "" */
    size_t n;
};

static bool visit_name(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleDefinition *r = value;
    struct name_search *s = arg;

    (void)record;
    s->n++;
    if (strcasecmp(r->name, s->name) == 0) {
        (void)snprintf(s->id, sizeof s->id, "%s", r->id);
    }
    return true;
}

/* Checks that a custom role may be assigned at the scope `place`. */
static enum kl_status check_assignable(struct kl_call *call, const Kluis__Item__RoleDefinition *r,
                                       const struct kl_realm *place)
{
    const struct kl_role role = kl_custom_role(r);

    if (!kl_role_assignable_at(&role, place)) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "scope",
            "the scope must be one of the role's assignableScopes, or below one of them");
    }
    return KL_OK;
}

enum kl_status kl_role_find_assignable(struct kl_call *call, const char *who,
                                       const struct kl_realm *place, char id[KL_UUID_LEN + 1])
{
    const struct kl_role *built_in = kl_role_built_in(who);
    struct name_search s = {.name = who};
    struct kl_metadata_entry e = {NULL, NULL};
    enum kl_status st = KL_OK;

    /* A custom role that was stored below feature level 12 may have the name of the built-in role
     * with a condition. */
    if (built_in == NULL || built_in->condition != NULL) {
        st = kl_item_scan(&call->read->view, kl_metadata_id(), KL_ITEM_ROLE, "", visit_name, &s);
    }
    if (st == KL_OK && built_in != NULL) {
        (void)snprintf(id, KL_UUID_LEN + 1, "%s", built_in->id);
        if (s.id[0] != '\0' && strcasecmp(who, built_in->id) != 0) {
            return kl_call_field(
                call, KL_INVALID_ARGUMENT, "role",
                "a built-in role and a custom role both have this name; give the id of the role");
        }
        return KL_OK;
    }
    st = st == KL_OK ? kl_read_metadata(call, KL_ITEM_ROLE, s.id[0] == '\0' ? who : s.id, &e) : st;
    if (st == KL_OK && e.value == NULL) {
        st = kl_call_field(call, KL_NOT_FOUND, "role", "no role has this id or name");
    } else if (st == KL_OK) {
        (void)snprintf(id, KL_UUID_LEN + 1, "%s", ((Kluis__Item__RoleDefinition *)e.value)->id);
        st = check_assignable(call, e.value, place);
    }
    return st;
}

static enum kl_status check_actions(struct kl_call *call, const char *field, size_t n,
                                    char *const *texts)
{
    for (size_t i = 0; i < n; i++) {
        const size_t len = strlen(texts[i]);

        if (n > ACTIONS_MAX || len == 0 || len > ACTION_LEN_MAX ||
            kl_text_check(texts[i], ACTION_LEN_MAX) != KL_OK) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, field,
                                 "the list can have at most 100 actions, each of 1 to 200 bytes");
        }
    }
    return KL_OK;
}

/* Refuses an exclusion that is evidently a mistake, since the role would allow what its author
 * meant to exclude. */
static enum kl_status check_exclusions(struct kl_call *call, bool data, size_t n,
                                       char *const *texts)
{
    char explanation[sizeof call->explanation];

    for (size_t i = 0; i < n; i++) {
        if (kl_exclusion_is_void(texts[i], data)) {
            (void)snprintf(explanation, sizeof explanation,
                           "entry %zu matches no %s, so it would exclude nothing; write "
                           "the action in full, as in %s, or move it to %s",
                           i + 1, data ? "data action" : "management action",
                           data ? "Microsoft.KeyVault/vaults/secrets/purge/action"
                                : "Microsoft.KeyVault/vaults/delete",
                           data ? "notActions" : "notDataActions");
            return kl_call_field(call, KL_INVALID_ARGUMENT,
                                 data ? "role.not_data_actions" : "role.not_actions", explanation);
        }
    }
    return KL_OK;
}

/* Validates the fields that restrict a role: its exclusions, its condition and its assignable
 * scopes. */
static enum kl_status check_limits(struct kl_call *call, const Kluis__V1__RoleDefinition *role)
{
    enum kl_status st = check_exclusions(call, false, role->n_not_actions, role->not_actions);

    st = st == KL_OK
             ? check_exclusions(call, true, role->n_not_data_actions, role->not_data_actions)
             : st;
    if (st == KL_OK && role->condition[0] != '\0') {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "role.condition",
                             "a custom role must not have a condition, because conditions of "
                             "custom roles are not evaluated; to limit which roles a holder "
                             "assigns, use Key Vault Data Access Administrator");
    }
    if (st == KL_OK && role->n_assignable_scopes > SCOPES_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "role.assignable_scopes",
                             "a role can have at most 20 assignable scopes");
    }
    for (size_t i = 0; st == KL_OK && i < role->n_assignable_scopes; i++) {
        struct kl_realm place;
        const char *explanation = "";

        if (kl_role_scope_parse(role->assignable_scopes[i], &place, &explanation) != KL_OK) {
            st = kl_call_field(call, KL_INVALID_ARGUMENT, "role.assignable_scopes", explanation);
        }
    }
    return st;
}

static enum kl_status check_role(struct kl_call *call, const Kluis__V1__RoleDefinition *role)
{
    struct name_search s = {.name = role->name};
    enum kl_status st = check_actions(call, "role.actions", role->n_actions, role->actions);

    st = st == KL_OK
             ? check_actions(call, "role.not_actions", role->n_not_actions, role->not_actions)
             : st;
    st = st == KL_OK
             ? check_actions(call, "role.data_actions", role->n_data_actions, role->data_actions)
             : st;
    st = st == KL_OK ? check_actions(call, "role.not_data_actions", role->n_not_data_actions,
                                     role->not_data_actions)
                     : st;
    st = st == KL_OK ? check_limits(call, role) : st;
    if (st == KL_OK &&
        (role->name[0] == '\0' || kl_text_check(role->name, KL_PRINCIPAL_NAME_MAX) != KL_OK ||
         kl_text_check(role->description, 1024) != KL_OK)) {
        st = kl_call_field(
            call, KL_INVALID_ARGUMENT, "role.name",
            "the role name must be text of 1 to 120 bytes, and the description at most 1024 bytes");
    }
    st = st == KL_OK
             ? kl_item_scan(&call->read->view, kl_metadata_id(), KL_ITEM_ROLE, "", visit_name, &s)
             : st;
    if (st == KL_OK && s.n >= ROLES_MAX && role->id[0] == '\0') {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "role",
                           "the cluster has reached the limit of 500 custom roles");
    }
    /* A role may keep its name although a later release has given that name to a built-in role. */
    if (st == KL_OK &&
        ((s.id[0] == '\0' && kl_role_built_in(role->name) != NULL) ||
         (s.id[0] != '\0' && strcasecmp(s.id, role->id) != 0 && !kl_call_is_retry(call)))) {
        st = kl_call_field(call, KL_ALREADY_EXISTS, "role.name", "another role has this name");
    }
    return st;
}

/* Reads the custom role that the request updates, and writes its id in the stored, lower-case
 * form. */
static enum kl_status read_custom_role(struct kl_call *call, const char *wanted,
                                       char id[KL_UUID_LEN + 1], struct kl_metadata_entry *out)
{
    enum kl_status st = KL_OK;

    if (strlen(wanted) == KL_UUID_LEN) {
        kl_name_fold(wanted, id, KL_UUID_LEN + 1);
        st = kl_read_metadata(call, KL_ITEM_ROLE, id, out);
    }
    return st == KL_OK && out->record == NULL
               ? kl_call_field(call, KL_NOT_FOUND, "role.id", "no custom role has this id")
               : st;
}

/* The state of a search for an assignment of the role outside its assignable scopes. */
struct scope_search {
    const struct kl_role *role;
    bool found;
};

static bool visit_outside(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleAssignment *a = value;
    struct scope_search *o = arg;
    struct kl_realm place;
    const char *explanation;

    (void)record;
    o->found = strcasecmp(a->role_id, o->role->id) == 0 &&
               kl_realm_parse(a->scope, &place, &explanation) == KL_OK &&
               !kl_role_assignable_at(o->role, &place);
    return !o->found;
}

/* Checks that the role, as it would be stored, has an effect and fits its assignments. */
static enum kl_status check_stored(struct kl_call *call, const struct kl_role *role)
{
    struct scope_search o = {role, false};
    enum kl_status st = KL_OK;

    if (!kl_role_allows_something(role)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "role.actions",
                             "the role must allow at least one action that kluis supports, such as "
                             "Microsoft.KeyVault/vaults/read");
    }
    for (size_t i = 0; i < role->not_actions_n; i++) {
        if (kl_role_misplaces_exclusion(role, role->not_actions[i])) {
            return kl_call_field(
                call, KL_INVALID_ARGUMENT, "role.not_actions",
                "an entry matches only data actions of this role, which notActions "
                "never excludes; move it to notDataActions, or remove it");
        }
    }
    if (role->scopes_n != 0) {
        st = kl_assignment_scan(call->read, KL_ASSIGNMENT_ROLE, role->id, visit_outside, &o);
    }
    return st == KL_OK && o.found
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "role.assignable_scopes",
                               "the assignable scopes must include every assignment of the role; "
                               "remove the other assignments first")
               : st;
}

/* Gives `value` the scopes of the request. A request without scopes keeps the stored ones. "/"
 * alone is stored as no scopes. */
static void take_scopes(const Kluis__V1__RoleDefinition *role,
                        const Kluis__Item__RoleDefinition *old, Kluis__Item__RoleDefinition *value)
{
    const bool keep = role->n_assignable_scopes == 0 && old != NULL;
    struct kl_role taken;

    value->assignable_scopes = keep ? old->assignable_scopes : role->assignable_scopes;
    value->n_assignable_scopes = keep ? old->n_assignable_scopes : role->n_assignable_scopes;
    taken = kl_custom_role(value);
    if (!kl_role_is_scoped(&taken) && taken.scopes_n == 1) {
        value->n_assignable_scopes = 0;
    }
}

/* Refuses the id of a deleted role that is still assigned, because a new role would inherit the
 * assignment. That happens when an assignment overlaps the deletion. */
static enum kl_status check_unassigned(struct kl_call *call, const char *role_id)
{
    char explanation[sizeof call->explanation];
    char assignment[KL_UUID_LEN + 1];
    const enum kl_status st = kl_role_find_assignment(call, role_id, assignment);

    if (st != KL_OK || assignment[0] == '\0') {
        return st;
    }
    (void)snprintf(explanation, sizeof explanation,
                   "assignment %s still refers to a deleted role with this UUID; delete that "
                   "assignment first",
                   assignment);
    return kl_call_field(call, KL_INVALID_ARGUMENT, "new_id", explanation);
}

/* Sets `id` to the UUID that the caller chose for a new role. If a role with that id exists, sets
 * role->id so that the call updates it. */
static enum kl_status take_new_id(struct kl_call *call, char *wanted,
                                  Kluis__V1__RoleDefinition *role, char id[KL_UUID_LEN + 1])
{
    struct kl_metadata_entry e = {NULL, NULL};
    enum kl_status st;

    if (role->id[0] != '\0' || kl_subscription_check(wanted, NULL) != KL_OK ||
        kl_role_built_in(wanted) != NULL) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "new_id",
                             "the new id must be a UUID that no built-in role has, and cannot be "
                             "combined with role.id");
    }
    kl_name_fold(wanted, id, KL_UUID_LEN + 1);
    st = kl_read_metadata(call, KL_ITEM_ROLE, id, &e);
    if (st == KL_OK && e.record != NULL) {
        role->id = wanted;
    } else if (st == KL_OK) {
        st = check_unassigned(call, id);
    }
    return st;
}

enum kl_status kl_plan_role_set_definition(struct kl_call *call, struct kl_plan *plan)
{
    static const Kluis__V1__RoleDefinition none = KLUIS__V1__ROLE_DEFINITION__INIT;
    const Kluis__V1__RoleSetDefinitionRequest *req = (const void *)call->request;
    Kluis__V1__RoleDefinition wanted = req->role == NULL ? none : *req->role;
    const Kluis__V1__RoleDefinition *role = &wanted;
    Kluis__Item__RoleDefinition value = KLUIS__ITEM__ROLE_DEFINITION__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__RoleDefinition *shown = NULL;
    char id[KL_UUID_LEN + 1];
    struct kl_role kept;
    enum kl_status st =
        req->new_id[0] != '\0'
            ? take_new_id(call, req->new_id, &wanted, id)
            : kl_uuid_derive("kluis role", kl_bytes_of(call->request_id, KL_ID_LEN), id);

    (void)snprintf(call->subject, sizeof call->subject, "%s", role->name);
    st = st == KL_OK ? check_role(call, role) : st;
    if (st == KL_OK && role->id[0] != '\0') {
        st = read_custom_role(call, role->id, id, &old);
    }
    value.exact_actions = true;
    value.id = id;
    value.name = role->name;
    value.description = role->description;
    value.actions = role->actions;
    value.n_actions = role->n_actions;
    value.not_actions = role->not_actions;
    value.n_not_actions = role->n_not_actions;
    value.data_actions = role->data_actions;
    value.n_data_actions = role->n_data_actions;
    value.not_data_actions = role->not_data_actions;
    value.n_not_data_actions = role->n_not_data_actions;
    take_scopes(role, old.value, &value);
    kept = kl_custom_role(&value);
    st = st == KL_OK ? check_stored(call, &kept) : st;
    if (st != KL_OK) {
        return st;
    }
    shown =
        role_message(call->arena, &kept, false,
                     old.record == NULL ? call->time_ms : old.record->created_ms, call->time_ms);
    st = kl_respond(call, "role", shown);
    return st == KL_OK ? kl_plan_metadata_put(call, KL_ITEM_ROLE, id, old.record, &value.base, plan)
                       : st;
}

enum kl_status kl_plan_role_delete_definition(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleDeleteDefinitionRequest *req = (const void *)call->request;
    char assignment[KL_UUID_LEN + 1];
    struct kl_metadata_entry e;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_ROLE, req->id, &e);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->id);
    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && e.record == NULL) {
        return kl_plan_gone(call, "id", "no custom role has this id", plan);
    }
    st = st == KL_OK ? kl_role_find_assignment(call, req->id, assignment) : st;
    if (st == KL_OK && assignment[0] != '\0') {
        st = kl_call_field(call, KL_NOT_ALLOWED, "id",
                           "the role is still assigned; delete its assignments first");
    }
    return st == KL_OK ? kl_plan_metadata_delete(call, e.record, plan) : st;
}
