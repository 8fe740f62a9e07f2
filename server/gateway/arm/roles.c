/* Serves role definitions and role assignments at every scope. */
#include "server/gateway/arm/arm.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/auth/roles.h"
#include "server/gateway/odata.h"

#include <strings.h>

static const char provider[] = "/providers/Microsoft.Authorization/";

/* Read-only members of Azure's responses, which clients may send back. */
#define HISTORY "createdOn updatedOn createdBy updatedBy"

/* ---- scopes and ids ---- */

struct target {
    const char *scope; /* The scope: "/" or a path that starts with "/subscriptions/ID". */
    struct kl_realm at;
    /* The id after roleAssignments or roleDefinitions in the path, or "" for a list request. */
    const char *id;
};

/* Parses the scope and id from the raw path, because a scope has a variable number of segments. If
 * the scope is invalid, answers the request and returns false. */
static bool read_target(struct kl_exchange *x, struct target *out)
{
    char *path = kl_gate_text(x, "%s", x->head->path);
    char *end = kl_http_decode(path, false) ? strcasestr(path, provider) : NULL;
    const char *limit = "";
    char *id;

    *out = (struct target){.scope = "/", .id = ""};
    /* Routing has already decoded this path, so only a failed allocation leads here. */
    if (end == NULL) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return false;
    }
    id = strchr(end + strlen(provider), '/');
    out->id = id == NULL ? "" : kl_gate_text(x, "%.*s", (int)strcspn(id + 1, "/"), id + 1);
    *end = '\0';
    path += path[0] == '/' && path[1] == '/';
    out->scope = path[0] == '\0' ? "/" : path;
    if (kl_realm_parse(out->scope, &out->at, &limit) != KL_OK) {
        kl_gate_refuse(x, 400, "BadRequest", NULL, "The scope '%s' is not valid: %s.", out->scope,
                       limit);
        return false;
    }
    return true;
}

/* Returns the resource id of a role definition or assignment at a scope. The root scope adds no
 * prefix. */
static const char *id_at(struct kl_exchange *x, const char *scope, const char *type, const char *id)
{
    return kl_gate_text(x, "%s%s%s/%s", strcmp(scope, "/") == 0 ? "" : scope, provider, type, id);
}

/* Returns the last segment of a resource id, or the whole text if it has no slash. */
static const char *last_part(const char *id)
{
    const char *slash = strrchr(id, '/');

    return slash == NULL ? id : slash + 1;
}

/* Returns a role's resource id as Azure shows it: under the request's subscription, if the request
 * has one. */
static const char *role_path(struct kl_exchange *x, const struct target *at, const char *id)
{
    return id_at(x,
                 at->at.depth == KL_AT_ROOT
                     ? "/"
                     : kl_gate_text(x, "/subscriptions/%s", at->at.subscription),
                 "roleDefinitions", id);
}

/* ---- definitions ---- */

static json_t *texts_json(size_t n, const char *const *texts)
{
    json_t *out = json_array();

    for (size_t i = 0; i < n; i++) {
        (void)json_array_append_new(out, json_string(texts[i]));
    }
    return out;
}

static const char *type_of(bool built_in)
{
    return built_in ? "BuiltInRole" : "CustomRole";
}

static json_t *role_json(struct kl_exchange *x, const struct target *at, const struct kl_role *r,
                         bool built_in)
{
    json_t *permission =
        json_pack("{s:o, s:o, s:o, s:o}", "actions", texts_json(r->actions_n, r->actions),
                  "notActions", texts_json(r->not_actions_n, r->not_actions), "dataActions",
                  texts_json(r->data_actions_n, r->data_actions), "notDataActions",
                  texts_json(r->not_data_actions_n, r->not_data_actions));
    json_t *scopes = r->scopes_n == 0 ? json_pack("[s]", "/") : texts_json(r->scopes_n, r->scopes);

    if (r->condition != NULL) {
        (void)json_object_set_new(permission, "condition", json_string(r->condition));
        (void)json_object_set_new(permission, "conditionVersion", json_string("2.0"));
    }
    return json_pack("{s:s, s:s, s:s, s:{s:s, s:s, s:s, s:o, s:[o]}}", "id",
                     role_path(x, at, r->id), "name", r->id, "type",
                     "Microsoft.Authorization/roleDefinitions", "properties", "roleName", r->name,
                     "description", r->description, "type", type_of(built_in), "assignableScopes",
                     scopes, "permissions", permission);
}

static struct kl_role role_of(const Kluis__V1__RoleDefinition *r)
{
    return (struct kl_role){
        .id = r->id,
        .name = r->name,
        .description = r->description,
        .actions = (const char *const *)r->actions,
        .actions_n = r->n_actions,
        .not_actions = (const char *const *)r->not_actions,
        .not_actions_n = r->n_not_actions,
        .data_actions = (const char *const *)r->data_actions,
        .data_actions_n = r->n_data_actions,
        .not_data_actions = (const char *const *)r->not_data_actions,
        .not_data_actions_n = r->n_not_data_actions,
        .scopes = (const char *const *)r->assignable_scopes,
        .scopes_n = r->n_assignable_scopes,
        .condition = r->condition[0] == '\0' ? NULL : r->condition,
    };
}

/* Adds a time with its milliseconds: Terraform waits until updatedOn differs from createdOn. */
static void add_time(struct kl_exchange *x, json_t *role, const char *name, uint64_t ms)
{
    if (ms != 0) {
        (void)json_object_set_new(
            json_object_get(role, "properties"), name,
            json_string(kl_gate_text(x, "%.19s.%03uZ", kl_arm_time(x, ms), (unsigned)(ms % 1000))));
    }
}

static json_t *definition_json(struct kl_exchange *x, const struct target *at,
                               const Kluis__V1__RoleDefinition *definition)
{
    const struct kl_role role = role_of(definition);
    json_t *out = role_json(x, at, &role, definition->built_in);

    add_time(x, out, "createdOn", definition->created_ms);
    add_time(x, out, "updatedOn", definition->updated_ms);
    return out;
}

/* Filter for role definitions. A NULL id, name or type matches any role. */
struct role_query {
    const struct target *at;
    const char *id, *name, *type;
};

static bool is_wanted(const struct role_query *q, const char *id, const char *name, bool built_in)
{
    return (q->id == NULL || strcasecmp(q->id, id) == 0) &&
           (q->name == NULL || strcasecmp(q->name, name) == 0) &&
           (q->type == NULL || strcasecmp(q->type, type_of(built_in)) == 0);
}

/* Adds the matching built-in roles without a permission check. They are public, and a caller that
 * may assign roles in only one resource group must still look up their names. */
static void add_built_in(struct kl_exchange *x, const struct role_query *q, json_t *to)
{
    size_t n;
    const struct kl_role *roles = kl_roles_built_in(&n);

    for (size_t i = 0; i < n; i++) {
        if (is_wanted(q, roles[i].id, roles[i].name, true)) {
            (void)json_array_append_new(to, role_json(x, q->at, &roles[i], true));
        }
    }
}

/* Adds the matching role definitions to `to`. It scans all of them, since there are at most 500
 * custom roles. */
static struct kl_arm_heard list_roles(struct kl_exchange *x, const struct role_query *q, json_t *to)
{
    Kluis__V1__RoleListDefinitionsRequest r = KLUIS__V1__ROLE_LIST_DEFINITIONS_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.page_size = KL_PAGE_MAX;
    do {
        const Kluis__V1__RoleListDefinitionsResponse *page;

        heard = kl_arm_call(x, KL_RPC(Roles, ListDefinitions), &r.base);
        page = heard.response;
        if (page == NULL) {
            return heard;
        }
        for (size_t i = 0; i < page->n_roles; i++) {
            const Kluis__V1__RoleDefinition *role = page->roles[i];

            if (is_wanted(q, role->id, role->name, role->built_in)) {
                (void)json_array_append_new(to, definition_json(x, q->at, role));
            }
        }
        r.page_token = page->next_page_token;
    } while (r.page_token[0] != '\0');
    return heard;
}

/* Works like list_roles(), but gives the built-in roles to a caller that may not read roles. */
static struct kl_arm_heard find_roles(struct kl_exchange *x, const struct role_query *q, json_t *to)
{
    struct kl_arm_heard heard = list_roles(x, q, to);

    if (heard.status == KL_FORBIDDEN) {
        add_built_in(x, q, to);
        heard.status = KL_OK;
    }
    return heard;
}

static void no_role(struct kl_exchange *x, const char *id)
{
    kl_gate_refuse(x, 404, "RoleDefinitionDoesNotExist", NULL,
                   "The specified role definition with ID '%s' does not exist.", id);
}

void kl_arm_roles_get(struct kl_exchange *x)
{
    static const char *const known[] = {"roleName", "type", "atScopeAndBelow()", "atScope()", NULL};
    struct role_query q = {.at = NULL};
    struct kl_arm_heard heard;
    struct kl_odata filter;
    struct target at;
    json_t *found;

    if (!read_target(x, &at) || !kl_odata_read(x, known, &filter)) {
        return;
    }
    q.at = &at;
    q.id = at.id[0] == '\0' ? NULL : at.id;
    q.name = kl_odata_get(&filter, "roleName");
    q.type = kl_odata_get(&filter, "type");
    found = json_array();
    heard = find_roles(x, &q, found);
    if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
    } else if (q.id == NULL) {
        kl_arm_answer_list(x, json_incref(found), "");
    } else if (json_array_size(found) == 0) {
        no_role(x, at.id);
    } else {
        kl_gate_answer(x, 200, "", json_incref(json_array_get(found, 0)));
    }
    json_decref(found);
}

static void read_role(struct kl_exchange *x, Kluis__V1__RoleDefinition *role)
{
    const json_t *in = kl_data_object(x, x->json, "properties");
    const json_t *permissions = kl_data_get(x, in, "permissions");
    const json_t *first = json_array_get(permissions, 0);

    kl_data_text(x, in, "roleName", &role->name);
    kl_data_text(x, in, "description", &role->description);
    if (json_array_size(permissions) != 1 || !json_is_object(first)) {
        kl_data_wrong(x, "permissions", "an array with one object");
        return;
    }
    kl_data_texts(x, first, "actions", &role->n_actions, &role->actions);
    kl_data_texts(x, first, "notActions", &role->n_not_actions, &role->not_actions);
    kl_data_texts(x, first, "dataActions", &role->n_data_actions, &role->data_actions);
    kl_data_texts(x, first, "notDataActions", &role->n_not_data_actions, &role->not_data_actions);
    /* Pass the condition on, so that the handler refuses it. */
    kl_data_text(x, first, "condition", &role->condition);
    kl_data_texts(x, in, "assignableScopes", &role->n_assignable_scopes, &role->assignable_scopes);
    kl_data_accept(x, x->json, "id name type systemData");
    kl_data_accept(x, in, "type roleType isCustom " HISTORY);
    kl_data_accept(x, first, "conditionVersion");
    kl_data_refuse_unread(x, x->json);
}

/* Creates or replaces a custom role. A new role gets the id from the URL if that is a UUID;
 * otherwise the leader generates one. */
void kl_arm_role_put(struct kl_exchange *x)
{
    Kluis__V1__RoleSetDefinitionRequest r = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    struct kl_arm_heard heard;
    struct target at;
    json_t *found;

    if (!read_target(x, &at) || !kl_arm_read(x)) {
        return;
    }
    read_role(x, &role);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    found = json_array();
    heard = find_roles(x, &(struct role_query){.at = &at, .id = at.id}, found);
    if (heard.status == KL_OK) {
        role.id = json_array_size(found) == 0 ? role.id : kl_arm_packed(at.id);
        if (role.id[0] == '\0' && kl_subscription_check(at.id, NULL) == KL_OK) {
            r.new_id = kl_arm_packed(at.id);
        }
        r.role = &role;
        heard = kl_arm_call(x, KL_RPC(Roles, SetDefinition), &r.base);
    }
    json_decref(found);
    if (heard.status == KL_ALREADY_EXISTS) {
        kl_gate_refuse(x, 409, "RoleDefinitionWithSameNameExists", NULL,
                       "A custom role with the same name '%s' already exists in this directory.",
                       role.name);
    } else if (heard.status == KL_NOT_FOUND) {
        kl_gate_refuse(x, 400, "BadRequest", NULL, "Built-in roles cannot be changed.");
    } else if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
    } else {
        kl_gate_answer(
            x, 201, "",
            definition_json(x, &at,
                            ((const Kluis__V1__RoleSetDefinitionResponse *)heard.response)->role));
    }
}

void kl_arm_role_delete(struct kl_exchange *x)
{
    Kluis__V1__RoleDeleteDefinitionRequest r = KLUIS__V1__ROLE_DELETE_DEFINITION_REQUEST__INIT;
    struct kl_arm_heard heard;
    struct target at;
    json_t *found;

    if (!read_target(x, &at)) {
        return;
    }
    found = json_array();
    heard =
        list_roles(x, &(struct role_query){.at = &at, .id = at.id, .type = "CustomRole"}, found);
    /* A role that the caller may not read can still exist, so the deletion must decide. */
    if (heard.status == KL_FORBIDDEN || (heard.status == KL_OK && json_array_size(found) != 0)) {
        r.id = kl_arm_packed(at.id);
        heard = kl_arm_call(x, KL_RPC(Roles, DeleteDefinition), &r.base);
    }
    if (heard.status == KL_NOT_ALLOWED) {
        kl_gate_refuse(x, 400, "RoleDefinitionHasAssignments", NULL,
                       "There are existing role assignments referencing role (code: "
                       "RoleDefinitionHasAssignments).");
    } else if (heard.status == KL_NOT_FOUND) {
        kl_gate_answer(x, 204, "", NULL);
    } else if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
    } else if (json_array_size(found) == 0) {
        kl_gate_answer(x, 204, "", NULL);
    } else {
        kl_gate_answer(x, 200, "", json_incref(json_array_get(found, 0)));
    }
    json_decref(found);
}

/* ---- assignments ---- */

static json_t *assignment_json(struct kl_exchange *x, const struct target *at,
                               const Kluis__V1__RoleAssignment *a)
{
    const char *role = kl_arm_written_find(a->n_written, a->written, KL_WRITTEN_ROLE);
    json_t *p = json_pack("{s:s, s:s, s:s, s:s}", "principalId", a->principal_id, "scope", a->scope,
                          "createdOn", kl_arm_time(x, a->created_ms), "updatedOn",
                          kl_arm_time(x, a->updated_ms == 0 ? a->created_ms : a->updated_ms));
    json_t *out;

    if (a->principal_type[0] != '\0') {
        (void)json_object_set_new(p, "principalType", json_string(a->principal_type));
    }
    out = json_pack("{s:s, s:s, s:s, s:o}", "id", id_at(x, a->scope, "roleAssignments", a->id),
                    "name", a->id, "type", "Microsoft.Authorization/roleAssignments", "properties",
                    p);
    out = kl_arm_written_show(x, out, a->n_written, a->written);
    /* Show the client's own roleDefinitionId only if it is a path that ends with the assigned
     * role's id. */
    if (role == NULL || role[0] != '/' || strcasecmp(last_part(role), a->role_id) != 0) {
        (void)json_object_set_new(json_object_get(out, "properties"), "roleDefinitionId",
                                  json_string(role_path(x, at, a->role_id)));
    }
    return out;
}

/* Filter for role assignments. It matches those at, above and below the target scope. */
struct assignment_query {
    const struct target *at;
    const char *principal; /* Match only this principal's assignments; "" matches all principals. */
    bool above_only; /* Exclude assignments below the scope, as the filter atScope() requests. */
};

/* Adds the matching assignments to `to`. A caller that may not list from the root scope gets only
 * those at and below the target scope. */
static struct kl_arm_heard find_assignments(struct kl_exchange *x, const struct assignment_query *q,
                                            json_t *to)
{
    Kluis__V1__RoleListAssignmentsRequest r = KLUIS__V1__ROLE_LIST_ASSIGNMENTS_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.page_size = KL_PAGE_MAX;
    r.principal_id = kl_arm_packed(q->principal);
    r.scope = kl_arm_packed("/");
    r.related_scope = kl_arm_packed(q->at->scope);
    r.above_only = q->above_only;
    r.id = kl_arm_packed(kl_subscription_check(q->at->id, NULL) == KL_OK ? q->at->id : "");
    do {
        const Kluis__V1__RoleListAssignmentsResponse *page;

        heard = kl_arm_call(x, KL_RPC(Roles, ListAssignments), &r.base);
        if (heard.status == KL_FORBIDDEN && strcmp(r.scope, q->at->scope) != 0) {
            r.scope = kl_arm_packed(q->at->scope);
            continue;
        }
        page = heard.response;
        if (page == NULL) {
            return heard;
        }
        for (size_t i = 0; i < page->n_assignments; i++) {
            /* An id that is no UUID is not sent as a filter, and matches nothing. */
            if (q->at->id[0] == '\0' || strcasecmp(q->at->id, page->assignments[i]->id) == 0) {
                (void)json_array_append_new(to, assignment_json(x, q->at, page->assignments[i]));
            }
        }
        r.page_token = page->next_page_token;
    } while (heard.status == KL_FORBIDDEN || r.page_token[0] != '\0');
    return heard;
}

/* Adds the matching assignments of the local groups of q->principal, for the filter assignedTo(). */
static struct kl_arm_heard find_in_groups(struct kl_exchange *x, const struct assignment_query *q,
                                          json_t *to)
{
    Kluis__V1__PrincipalGroupListRequest r = KLUIS__V1__PRINCIPAL_GROUP_LIST_REQUEST__INIT;
    const Kluis__V1__PrincipalGroupListResponse *page;
    struct assignment_query of_group = *q;
    struct kl_arm_heard heard;

    r.member = kl_arm_packed(q->principal);
    r.page_size = KL_PAGE_MAX; /* One page holds all local groups of a principal. */
    heard = kl_arm_call(x, KL_RPC(PrincipalGroups, List), &r.base);
    page = heard.response;
    /* The direct assignments are the whole answer if the assignee is itself a group, or if the
     * caller may not read groups. */
    if (heard.status == KL_INVALID_ARGUMENT || heard.status == KL_FORBIDDEN) {
        heard.status = KL_OK;
    }
    for (size_t i = 0; page != NULL && heard.status == KL_OK && i < page->n_groups; i++) {
        of_group.principal = page->groups[i]->id;
        heard = find_assignments(x, &of_group, to);
    }
    return heard;
}

static void no_assignment(struct kl_exchange *x, const char *id)
{
    kl_gate_refuse(x, 404, "RoleAssignmentNotFound", NULL, "The role assignment '%s' is not found.",
                   id);
}

void kl_arm_assignments_get(struct kl_exchange *x)
{
    static const char *const known[] = {"principalId", "atScope()", "assignedTo()", NULL};
    struct assignment_query q = {.principal = ""};
    struct kl_arm_heard heard;
    struct kl_odata filter;
    struct target at;
    json_t *found;

    if (!read_target(x, &at) || !kl_odata_read(x, known, &filter)) {
        return;
    }
    q.at = &at;
    q.above_only = kl_odata_get(&filter, "atScope()") != NULL;
    q.principal = kl_odata_get(&filter, "principalId");
    q.principal = q.principal == NULL ? kl_odata_get(&filter, "assignedTo()") : q.principal;
    q.principal = q.principal == NULL ? "" : q.principal;
    found = json_array();
    heard = find_assignments(x, &q, found);
    if (heard.status == KL_OK && q.principal[0] != '\0' &&
        kl_odata_get(&filter, "principalId") == NULL) {
        heard = find_in_groups(x, &q, found);
    }
    /* KL_NOT_FOUND means that the principal does not exist, so no assignment matches. */
    if (heard.status != KL_OK && heard.status != KL_NOT_FOUND) {
        kl_arm_failed(x, &heard);
    } else if (at.id[0] == '\0') {
        kl_arm_answer_list(x, json_incref(found), "");
    } else if (json_array_size(found) == 0) {
        no_assignment(x, at.id);
    } else {
        kl_gate_answer(x, 200, "", json_incref(json_array_get(found, 0)));
    }
    json_decref(found);
}

static void assign_failed(struct kl_exchange *x, const struct kl_arm_heard *heard,
                          const Kluis__V1__RoleAssignRequest *r)
{
    if (heard->status == KL_ALREADY_EXISTS) {
        kl_gate_refuse(x, 409, "RoleAssignmentExists", NULL, "The role assignment already exists.");
    } else if (heard->status == KL_NOT_FOUND && strcmp(kl_gate_field(heard->reply), "role") == 0) {
        no_role(x, r->role);
    } else if (heard->status == KL_NOT_FOUND) {
        kl_gate_refuse(x, 400, "PrincipalNotFound", NULL,
                       "Principal %s does not exist in the directory.", r->principal_id);
    } else {
        kl_arm_failed(x, heard);
    }
}

static bool is_same_place(const char *scope, const struct kl_realm *place)
{
    struct kl_realm other;
    const char *limit;

    return kl_realm_parse(scope, &other, &limit) == KL_OK && kl_realm_within(&other, place) &&
           kl_realm_within(place, &other);
}

static void read_assignment(struct kl_exchange *x, const struct target *at,
                            Kluis__V1__RoleAssignRequest *r)
{
    const json_t *in = kl_data_object(x, x->json, "properties");
    char *condition = kl_arm_packed("");
    char *scope = kl_arm_packed("");

    kl_data_text(x, in, "principalId", &r->principal_id);
    kl_data_text(x, in, "roleDefinitionId", &r->role);
    kl_data_text(x, in, "condition", &condition);
    kl_data_text(x, in, "scope", &scope);
    if (r->principal_id[0] == '\0' || r->role[0] == '\0') {
        kl_data_wrong(x, r->role[0] == '\0' ? "roleDefinitionId" : "principalId",
                      "present and be a string");
    }
    if (condition[0] != '\0') {
        kl_data_wrong(x, "condition",
                      "omitted, because kluis does not evaluate conditions of assignments and "
                      "could not enforce it");
    }
    if (scope[0] != '\0' && !is_same_place(scope, &at->at)) {
        kl_data_wrong(x, "scope", "the scope in the URL, or be omitted");
    }
    (void)kl_arm_written_read(x, KL_WRITTEN_OF_ASSIGNMENT, &r->n_written, &r->written);
    kl_data_accept(x, x->json, "id name type systemData");
    kl_data_accept(x, in, "description principalType conditionVersion canDelegate " HISTORY);
    kl_data_refuse_unread(x, x->json);
}

void kl_arm_assignment_check(struct kl_exchange *x)
{
    Kluis__V1__RoleAssignRequest r = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;

    read_assignment(x, &(const struct target){.scope = "/", .id = ""}, &r);
}

void kl_arm_assignment_put(struct kl_exchange *x)
{
    Kluis__V1__RoleAssignRequest r = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    struct kl_arm_heard heard;
    struct target at;

    if (!read_target(x, &at) || !kl_arm_read(x)) {
        return;
    }
    read_assignment(x, &at, &r);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    r.id = kl_arm_packed(at.id);
    r.scope = kl_arm_packed(at.scope);
    r.role = kl_arm_packed(last_part(r.role));
    heard = kl_arm_call(x, KL_RPC(Roles, Assign), &r.base);
    if (heard.status == KL_OK) {
        kl_gate_answer(
            x, 201, "",
            assignment_json(x, &at,
                            ((const Kluis__V1__RoleAssignResponse *)heard.response)->assignment));
    } else {
        assign_failed(x, &heard, &r);
    }
}

void kl_arm_assignment_delete(struct kl_exchange *x)
{
    Kluis__V1__RoleUnassignRequest r = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    struct kl_arm_heard heard;
    struct target at;

    if (!read_target(x, &at)) {
        return;
    }
    r.id = kl_arm_packed(at.id);
    r.scope = kl_arm_packed(at.scope);
    heard = kl_arm_call(x, KL_RPC(Roles, Unassign), &r.base);
    if (heard.status == KL_OK) {
        kl_gate_answer(
            x, 200, "",
            assignment_json(x, &at,
                            ((const Kluis__V1__RoleUnassignResponse *)heard.response)->assignment));
    } else if (heard.status == KL_NOT_FOUND) {
        kl_gate_answer(x, 204, "", NULL);
    } else {
        kl_arm_failed(x, &heard);
    }
}
