/* Creates, lists and deletes role assignments, which give a principal or a group a role at a scope. */
#include "server/handlers/access/groups.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/access/roles.h"
#include "server/handlers/vaults/written.h"

#include <stdio.h>
#include <strings.h>

enum { ASSIGNMENTS_MAX = 1000 }; /* the most assignments that one principal can have */

/* ---- the scope at which a request is authorised ---- */

static enum kl_status place_of(struct kl_call *call, const char *scope, struct kl_realm *out)
{
    const char *explanation = "";

    if (scope[0] == '\0') {
        return KL_OK; /* An empty scope means the root scope "/". */
    }
    return kl_realm_parse(scope, out, &explanation) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "scope", explanation);
}

enum kl_status kl_realm_of_role_assign(struct kl_call *call, struct kl_realm *out)
{
    return place_of(call, ((const Kluis__V1__RoleAssignRequest *)call->request)->scope, out);
}

enum kl_status kl_realm_of_role_unassign(struct kl_call *call, struct kl_realm *out)
{
    return place_of(call, ((const Kluis__V1__RoleUnassignRequest *)call->request)->scope, out);
}

enum kl_status kl_realm_of_role_list_assignments(struct kl_call *call, struct kl_realm *out)
{
    return place_of(call, ((const Kluis__V1__RoleListAssignmentsRequest *)call->request)->scope,
                    out);
}

/* ---- finding and listing assignments ---- */

enum kl_status kl_assignment_scan(const struct kl_read *read, enum kl_assignment_term by,
                                  const char *text, kl_value_fn fn, void *arg)
{
    struct kl_unpack_scan scan;

    kl_unpack_init(&scan, "", fn, arg);
    return kl_unpack_done(&scan, kl_assignment_candidates(read, by, text, kl_unpack_visit, &scan));
}

/* The state of a search for a role assignment. A criterion that is NULL matches any assignment. */
struct assignment_search {
    const char *role_id;
    const char *id;
    const char *scope;
    char name[KL_OBJECT_NAME_MAX + 1]; /* The item name of the first match, or "". */
};

static bool visit_assignment(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleAssignment *a = value;
    struct assignment_search *s = arg;
    const char *id = strchr(record->name, '/');

    if ((s->id == NULL || (id != NULL && strcasecmp(id + 1, s->id) == 0)) &&
        (s->role_id == NULL || strcasecmp(a->role_id, s->role_id) == 0) &&
        (s->scope == NULL || strcasecmp(a->scope, s->scope) == 0)) {
        (void)snprintf(s->name, sizeof s->name, "%s", record->name);
    }
    return s->name[0] == '\0';
}

/* Reads the first match like kl_metadata_get(). The search must have an id or a role. */
static enum kl_status find_assignment(const struct kl_read *read, struct kl_arena *arena,
                                      struct assignment_search *s, struct kl_metadata_entry *out)
{
    const enum kl_status st =
        s->id != NULL
            ? kl_assignment_scan(read, KL_ASSIGNMENT_ID, s->id, visit_assignment, s)
            : kl_assignment_scan(read, KL_ASSIGNMENT_ROLE, s->role_id, visit_assignment, s);

    *out = (struct kl_metadata_entry){NULL, NULL};
    return st == KL_OK && s->name[0] != '\0'
               ? kl_metadata_get(&read->view, arena, KL_ITEM_ASSIGNMENT, s->name, out)
               : st;
}

enum kl_status kl_role_find_assignment(const struct kl_call *call, const char *role_id,
                                       char id[KL_UUID_LEN + 1])
{
    struct assignment_search s = {.role_id = role_id};
    struct kl_metadata_entry e;
    const enum kl_status st = find_assignment(call->read, call->arena, &s, &e);
    const Kluis__Item__RoleAssignment *found = e.value;

    (void)snprintf(id, KL_UUID_LEN + 1, "%s", found == NULL ? "" : found->id);
    return st;
}

/* Sets the name and the type of the assignment's principal or group, unless that is gone. */
static enum kl_status describe_assignee(struct kl_call *call, struct kl_arena *scratch,
                                        const char *id, Kluis__V1__RoleAssignment *to)
{
    struct kl_metadata_entry e;
    enum kl_status st = kl_metadata_get(&call->read->view, scratch, KL_ITEM_PRINCIPAL, id, &e);

    if (e.value != NULL) {
        const Kluis__Item__Principal *principal = e.value;
        const bool user = principal->kind == KL_PRINCIPAL_USER;

        to->principal_name = kl_arena_text(call->arena, principal->name);
        to->principal_type = kl_arena_text(call->arena, user ? "User" : "ServicePrincipal");
        return KL_OK;
    }
    st = st == KL_OK ? kl_principal_group_find(&call->read->view, scratch, id, &e) : st;
    if (e.value != NULL) {
        const Kluis__Item__PrincipalGroup *group = e.value;

        to->principal_name = kl_arena_text(call->arena, group->name);
        to->principal_type = kl_arena_text(call->arena, "Group");
    }
    return st;
}

static enum kl_status assignment_message(struct kl_call *call, const Kluis__Item__RoleAssignment *a,
                                         uint64_t created_ms, uint64_t updated_ms,
                                         Kluis__V1__RoleAssignment **out)
{
    const struct kl_role *built_in = kl_role_built_in(a->role_id);
    struct kl_arena *arena = call->arena;
    struct kl_arena scratch; /* Principals and roles can be large, and a list reads many. */
    enum kl_status st = KL_OK;
    Kluis__V1__RoleAssignment *to =
        kl_arena_message(arena, &kluis__v1__role_assignment__descriptor);

    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    to->id = kl_arena_text(arena, a->id);
    to->principal_id = kl_arena_text(arena, a->principal_id);
    to->role_id = kl_arena_text(arena, a->role_id);
    to->scope = kl_arena_text(arena, a->scope);
    to->written = kl_tag_messages(arena, a->n_written, a->written, &to->n_written);
    to->created_ms = created_ms;
    to->updated_ms = updated_ms;
    kl_arena_init(&scratch);
    if (built_in != NULL) {
        to->role_name = kl_arena_text(arena, built_in->name);
    } else {
        struct kl_metadata_entry role;

        st = kl_metadata_get(&call->read->view, &scratch, KL_ITEM_ROLE, a->role_id, &role);
        if (role.value != NULL) {
            to->role_name = kl_arena_text(arena, ((Kluis__Item__RoleDefinition *)role.value)->name);
        }
    }
    st = st == KL_OK ? describe_assignee(call, &scratch, a->principal_id, to) : st;
    kl_arena_done(&scratch);
    *out = to;
    return st;
}

struct assignment_list {
    struct kl_call *call;
    size_t *n;
    Kluis__V1__RoleAssignment **to;
    enum kl_status st;
};

static bool append_assignment(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    Kluis__Item__RoleAssignment brief = *(const Kluis__Item__RoleAssignment *)value;
    struct assignment_list *l = arg;

    /* Leave out the descriptions: this list has no pages, and 1,000 of them would not fit into a
     * reply. */
    brief.n_written = 0;
    l->st =
        assignment_message(l->call, &brief, record->created_ms, record->updated_ms, &l->to[*l->n]);
    *l->n += l->st == KL_OK;
    return l->st == KL_OK && *l->n < ASSIGNMENTS_MAX;
}

enum kl_status kl_assignments_message(struct kl_call *call, const char *principal_id, size_t *n,
                                      Kluis__V1__RoleAssignment ***out)
{
    struct assignment_list l = {call, n, *out, KL_OK};
    enum kl_status st;

    if (l.to == NULL) {
        l.to = *out = kl_arena_array(call->arena, ASSIGNMENTS_MAX, sizeof **out);
    }
    if (l.to == NULL) {
        return KL_NO_MEMORY;
    }
    st = *n < ASSIGNMENTS_MAX
             ? kl_assignments(&call->read->view, principal_id, append_assignment, &l)
             : KL_OK;
    return st == KL_OK ? l.st : st;
}

struct listing {
    struct kl_call *call;
    Kluis__V1__RoleListAssignmentsResponse *r;
    struct kl_realm at;
    struct kl_realm related; /* the request's related_scope */
};

static enum kl_status add_assignment(void *arg, const struct kl_item *item)
{
    const Kluis__Item__RoleAssignment *a = (const void *)item->value;
    struct listing *l = arg;
    const Kluis__V1__RoleListAssignmentsRequest *req = (const void *)l->call->request;
    struct kl_realm place;
    const char *explanation;
    enum kl_status st;

    if ((req->id[0] != '\0' && strcasecmp(req->id, a->id) != 0) ||
        kl_realm_parse(a->scope, &place, &explanation) != KL_OK ||
        !kl_realm_within(&place, &l->at) ||
        (!kl_realm_within(&l->related, &place) &&
         (req->above_only || !kl_realm_within(&place, &l->related)))) {
        /* KL_FORBIDDEN also keeps this assignment's name out of the page token. */
        return KL_FORBIDDEN;
    }
    st = assignment_message(l->call, a, item->record->created_ms, item->record->updated_ms,
                            &l->r->assignments[l->r->n_assignments]);
    l->r->n_assignments += st == KL_OK;
    return st;
}

enum kl_status kl_plan_role_list_assignments(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleListAssignmentsRequest *req = (const void *)call->request;
    Kluis__V1__RoleListAssignmentsResponse *r = kl_response(call);
    struct listing l = {
        .call = call, .r = r, .at = {.depth = KL_AT_ROOT}, .related = {.depth = KL_AT_ROOT}};
    char principal_id[KL_UUID_LEN + 1] = "";
    const char *explanation = "";
    struct kl_search search;
    struct kl_view view;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : place_of(call, req->scope, &l.at);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && req->principal_id[0] != '\0') {
        st = kl_assignee_of(call, "principal_id", req->principal_id, principal_id);
    }
    if (st == KL_OK && (req->related_scope[0] != '\0' || req->above_only) &&
        kl_realm_parse(req->related_scope, &l.related, &explanation) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "related_scope", explanation);
    }
    if (st != KL_OK) {
        return st;
    }
    r->assignments = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->assignments);
    if (r->assignments == NULL) {
        return KL_NO_MEMORY;
    }
    view = kl_search_items(&search, call->read, KL_ITEM_ASSIGNMENT, principal_id);
    if (req->id[0] != '\0') {
        kl_search_for(&search, KL_ASSIGNMENT_ID, req->id);
    } else if (req->related_scope[0] != '\0' && l.related.depth >= l.at.depth) {
        kl_search_scope(&search, req->related_scope, l.related.depth > l.at.depth,
                        !req->above_only);
    } else if (req->scope[0] != '\0') {
        kl_search_scope(&search, req->scope, false, true);
    }
    return kl_metadata_page(call, KL_ITEM_ASSIGNMENT, &view, req->page_size, req->page_token,
                            add_assignment, &l, &r->next_page_token);
}

/* ---- assigning ---- */

/* The state of a search for another assignment with the same principal, role and scope. */
struct duplicate_search {
    const Kluis__Item__RoleAssignment *wanted;
    size_t n;
    bool found;
};

static bool visit_duplicate(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleAssignment *a = value;
    struct duplicate_search *t = arg;

    (void)record;
    t->n++;
    t->found = t->found ||
               (strcmp(a->id, t->wanted->id) != 0 && strcmp(a->role_id, t->wanted->role_id) == 0 &&
                strcasecmp(a->scope, t->wanted->scope) == 0);
    return true;
}

static enum kl_status check_duplicate(struct kl_call *call, const Kluis__Item__RoleAssignment *a)
{
    struct duplicate_search t = {a, 0, false};
    enum kl_status st = kl_assignments(&call->read->view, a->principal_id, visit_duplicate, &t);

    if (st == KL_OK && t.found) {
        st = kl_call_field(call, KL_ALREADY_EXISTS, "role",
                           "the principal has this role at this scope already");
    }
    return st == KL_OK && t.n >= ASSIGNMENTS_MAX
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "principal_id",
                               "the principal has reached the limit of 1000 role assignments")
               : st;
}

/* Writes the id of a new assignment: the UUID that the caller chose, or else one that is derived
 * from the request id. */
static enum kl_status assignment_id(struct kl_call *call, const char *wanted,
                                    char out[KL_UUID_LEN + 1])
{
    if (wanted[0] == '\0') {
        return kl_uuid_derive("kluis assignment", kl_bytes_of(call->request_id, KL_ID_LEN), out);
    }
    if (kl_subscription_check(wanted, NULL) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "id", "the assignment id must be a UUID");
    }
    kl_name_fold(wanted, out, KL_UUID_LEN + 1);
    return KL_OK;
}

/* Refuses an id that belongs to a different assignment. An assignment never changes its principal,
 * role or scope, because the caller was authorised only for the new scope. An id that the caller
 * chose is searched among all principals, so that it stays unique. */
static enum kl_status check_id(struct kl_call *call, const Kluis__Item__RoleAssignment *a,
                               const struct kl_metadata_entry *old)
{
    const Kluis__V1__RoleAssignRequest *req = (const void *)call->request;
    const Kluis__Item__RoleAssignment *there = old->value;
    struct assignment_search s = {.id = a->id};
    enum kl_status st = KL_OK;

    if (there == NULL && req->id[0] != '\0') {
        struct kl_metadata_entry other;

        st = find_assignment(call->read, call->arena, &s, &other);
        there = other.value;
    }
    if (st == KL_OK && there != NULL &&
        (strcmp(there->principal_id, a->principal_id) != 0 ||
         strcmp(there->role_id, a->role_id) != 0 || strcasecmp(there->scope, a->scope) != 0)) {
        st = kl_call_field(call, KL_ALREADY_EXISTS, "id", "another role assignment has this id");
    }
    return st;
}

enum kl_status kl_plan_role_assign(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleAssignRequest *req = (const void *)call->request;
    Kluis__Item__RoleAssignment a = KLUIS__ITEM__ROLE_ASSIGNMENT__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__RoleAssignment *shown = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    char assignee[KL_UUID_LEN + 1];
    char role_id[KL_UUID_LEN + 1];
    char id[KL_UUID_LEN + 1];
    struct kl_tag_list written;
    struct kl_realm place;
    const char *explanation = "";
    enum kl_status st = kl_assignee_of(call, "principal_id", req->principal_id, assignee);

    if (st == KL_OK && kl_realm_parse(req->scope, &place, &explanation) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "scope", explanation);
    }
    st = st == KL_OK ? kl_role_find_assignable(call, req->role, &place, role_id) : st;
    st = st == KL_OK ? assignment_id(call, req->id, id) : st;
    if (st == KL_OK) {
        a.id = id;
        a.principal_id = assignee;
        a.role_id = role_id;
        a.scope = req->scope;
        (void)snprintf(name, sizeof name, "%s/%s", a.principal_id, id);
        st = kl_read_metadata(call, KL_ITEM_ASSIGNMENT, name, &old);
    }
    st = st == KL_OK ? check_id(call, &a, &old) : st;
    st = st == KL_OK ? check_duplicate(call, &a) : st;
    st = st == KL_OK ? kl_written_take(call, KL_WRITTEN_OF_ASSIGNMENT, req->n_written, req->written,
                                       &written, &a.n_written, &a.written)
                     : st;
    st = st == KL_OK
             ? assignment_message(call, &a,
                                  old.record == NULL ? call->time_ms : old.record->created_ms,
                                  call->time_ms, &shown)
             : st;
    st = st == KL_OK ? kl_respond(call, "assignment", shown) : st;
    return st == KL_OK
               ? kl_plan_metadata_put(call, KL_ITEM_ASSIGNMENT, name, old.record, &a.base, plan)
               : st;
}

/* Looks for the assignment that the call removes. */
static enum kl_status find_to_remove(const struct kl_call *call, const struct kl_read *read,
                                     struct kl_metadata_entry *out)
{
    const Kluis__V1__RoleUnassignRequest *req = (const void *)call->request;
    struct assignment_search s = {.id = req->id, .scope = req->scope[0] == '\0' ? "/" : req->scope};

    return find_assignment(read, call->arena, &s, out);
}

enum kl_status kl_role_of_call(const struct kl_call *call, const struct kl_read *read,
                               const char **role_id)
{
    const struct kl_role *role = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = KL_OK;

    if (call->route->method->request == &kluis__v1__role_assign_request__descriptor) {
        role = kl_role_built_in(((const Kluis__V1__RoleAssignRequest *)call->request)->role);
    } else if (call->route->method->request == &kluis__v1__role_unassign_request__descriptor) {
        st = find_to_remove(call, read, &e);
        if (e.value == NULL) {
            *role_id = "";
            return st;
        }
        role = kl_role_built_in(((const Kluis__Item__RoleAssignment *)e.value)->role_id);
    }
    *role_id = role == NULL ? NULL : role->id;
    return st;
}

enum kl_status kl_plan_role_unassign(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleUnassignRequest *req = (const void *)call->request;
    struct kl_metadata_entry e;
    Kluis__V1__RoleAssignment *shown = NULL;
    enum kl_status st = find_to_remove(call, call->read, &e);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->id);
    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && e.value == NULL) {
        return kl_plan_gone(call, "id", "no role assignment at exactly this scope has this id",
                            plan);
    }
    st = st == KL_OK
             ? assignment_message(call, e.value, e.record->created_ms, e.record->updated_ms, &shown)
             : st;
    st = st == KL_OK ? kl_respond(call, "assignment", shown) : st;
    return st == KL_OK ? kl_plan_metadata_delete(call, e.record, plan) : st;
}
