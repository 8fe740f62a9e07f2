/* Creates, lists and deletes role assignments, which give a principal or a group a role at a scope. */
#include "server/handlers/access/groups.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/access/roles.h"
#include "server/handlers/vaults/written.h"
#include "server/raft/group/assignment_index.h"

#include <stdio.h>
#include <strings.h>

enum { ASSIGNMENTS_MAX = 1000 }; /* the most assignments that one principal can have */

/* ---- the scope at which a request is authorised ---- */

static enum kl_status place_of(struct kl_call *call, const char *scope, struct kl_realm *out)
{
    const char *limit = "";

    if (scope[0] == '\0') {
        return KL_OK; /* An empty scope means the root scope "/". */
    }
    return kl_realm_parse(scope, out, &limit) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "scope", limit);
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

/* The state of a search for a role assignment. A criterion that is NULL matches any assignment. */
struct assigned {
    const char *role_id;
    const char *id;
    const char *scope;
    Kluis__Item__RoleAssignment *found; /* the first match, which the caller frees */
    char name[KL_OBJECT_NAME_MAX + 1];
    uint8_t item_id[KL_ID_LEN];
    uint64_t created_ms, updated_ms;
    enum kl_status st;
};

static bool visit_assignment(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct assigned *s = arg;
    const char *id = strchr(record->name, '/');

    if (s->id != NULL && (id == NULL || strcasecmp(id + 1, s->id) != 0)) {
        return true;
    }
    s->found = kluis__item__role_assignment__unpack(&kl_pb_allocator, record->value.len,
                                                    record->value.data);
    if (s->found == NULL) {
        s->st = KL_NO_MEMORY;
        return false;
    }
    if ((s->role_id == NULL || strcasecmp(s->found->role_id, s->role_id) == 0) &&
        (s->scope == NULL || strcasecmp(s->found->scope, s->scope) == 0)) {
        (void)snprintf(s->name, sizeof s->name, "%s", record->name);
        memcpy(s->item_id, record->item_id.data, KL_ID_LEN);
        s->created_ms = record->created_ms;
        s->updated_ms = record->updated_ms;
        return false;
    }
    kl_pb_wipe_free((ProtobufCMessage *)s->found, &kl_pb_allocator);
    s->found = NULL;
    return true;
}

enum kl_status kl_role_find_assignment(const struct kl_call *call, const char *role_id,
                                       char id[KL_UUID_LEN + 1])
{
    struct assigned used = {.role_id = role_id};
    const enum kl_status st =
        kl_assignment_candidates(call->read, KL_ASSIGNMENT_ROLE, role_id, visit_assignment, &used);

    (void)snprintf(id, KL_UUID_LEN + 1, "%s", used.found == NULL ? "" : used.found->id);
    kl_pb_wipe_free((ProtobufCMessage *)used.found, &kl_pb_allocator);
    return st == KL_OK ? used.st : st;
}

/* Sets the name and the type of the assignment's principal or group, unless that is gone. */
static enum kl_status describe_assignee(struct kl_call *call, Kluis__V1__RoleAssignment *to)
{
    const char *name = "";
    const char *type = "";
    struct kl_metadata_entry e;
    enum kl_status st = kl_metadata_read(&call->read->view, KL_ITEM_PRINCIPAL, to->principal_id,
                                         &kluis__item__principal__descriptor, &e);

    if (st == KL_OK && e.value != NULL) {
        const Kluis__Item__Principal *principal = (const void *)e.value;

        name = principal->name;
        type = principal->kind == KL_PRINCIPAL_USER ? "User" : "ServicePrincipal";
    } else if (st == KL_OK) {
        st = kl_principal_group_find(&call->read->view, to->principal_id, &e);
        if (st == KL_OK && e.value != NULL) {
            name = ((const Kluis__Item__PrincipalGroup *)e.value)->name;
            type = "Group";
        }
    }
    st = st == KL_OK ? kl_pb_string(&to->principal_name, name) : st;
    st = st == KL_OK ? kl_pb_string(&to->principal_type, type) : st;
    kl_metadata_end(&e);
    return st;
}

static enum kl_status assignment_message(struct kl_call *call, const Kluis__Item__RoleAssignment *a,
                                         uint64_t created_ms, uint64_t updated_ms,
                                         Kluis__V1__RoleAssignment **out)
{
    Kluis__V1__RoleAssignment *to = kl_pb_new(&kluis__v1__role_assignment__descriptor);
    const struct kl_role *built_in = kl_role_built_in(a->role_id);
    struct kl_metadata_entry role = {NULL, NULL};
    enum kl_status st = to == NULL ? KL_NO_MEMORY : kl_pb_string(&to->id, a->id);

    if (st == KL_OK && built_in == NULL) {
        st = kl_metadata_read(&call->read->view, KL_ITEM_ROLE, a->role_id,
                              &kluis__item__role_definition__descriptor, &role);
    }
    st = st == KL_OK ? kl_pb_string(&to->principal_id, a->principal_id) : st;
    st = st == KL_OK ? describe_assignee(call, to) : st;
    st = st == KL_OK ? kl_pb_string(&to->role_id, a->role_id) : st;
    if (st == KL_OK && (built_in != NULL || role.value != NULL)) {
        st = kl_pb_string(&to->role_name, built_in != NULL
                                              ? built_in->name
                                              : ((Kluis__Item__RoleDefinition *)role.value)->name);
    }
    st = st == KL_OK ? kl_pb_string(&to->scope, a->scope) : st;
    st = st == KL_OK ? kl_pb_tags(a->n_written, a->written, &to->n_written, &to->written) : st;
    kl_metadata_end(&role);
    if (st != KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)to, &kl_pb_allocator);
        return st;
    }
    to->created_ms = created_ms;
    to->updated_ms = updated_ms;
    *out = to;
    return KL_OK;
}

struct all {
    struct kl_call *call;
    size_t *n;
    Kluis__V1__RoleAssignment **to;
    enum kl_status st;
};

static bool add_all(void *arg, const Kluis__Item__RoleAssignment *a,
                    const Kluis__Store__ItemRecord *record)
{
    Kluis__Item__RoleAssignment brief = *a;
    struct all *l = arg;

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
    struct all l = {call, n, *out != NULL ? *out : kl_calloc(ASSIGNMENTS_MAX, sizeof **out), KL_OK};
    enum kl_status st;

    *out = l.to;
    if (l.to == NULL) {
        return KL_NO_MEMORY;
    }
    st =
        *n < ASSIGNMENTS_MAX ? kl_assignments(&call->read->view, principal_id, add_all, &l) : KL_OK;
    return st == KL_OK ? l.st : st;
}

struct listing {
    struct kl_call *call;
    Kluis__V1__RoleListAssignmentsResponse *r;
    struct kl_realm at;
    const char *id;                     /* "" lists the assignments with any id */
    char principal_id[KL_UUID_LEN + 1]; /* "" lists the assignments of all principals */
};

static enum kl_status add_assignment(void *arg, const struct kl_item *item)
{
    const Kluis__Item__RoleAssignment *a = (const void *)item->value;
    struct listing *l = arg;
    struct kl_realm place;
    const char *limit;
    enum kl_status st = KL_OK;

    if ((l->id[0] != '\0' && strcasecmp(l->id, a->id) != 0) ||
        kl_realm_parse(a->scope, &place, &limit) != KL_OK || !kl_realm_within(&place, &l->at)) {
        /* KL_FORBIDDEN also keeps this assignment's name out of the page token. */
        return KL_FORBIDDEN;
    }
    if (l->principal_id[0] == '\0' || strcmp(l->principal_id, a->principal_id) == 0) {
        st = assignment_message(l->call, a, item->record->created_ms, item->record->updated_ms,
                                &l->r->assignments[l->r->n_assignments]);
        l->r->n_assignments += st == KL_OK;
    }
    return st;
}

static enum kl_status search_id(struct kl_call *call, kl_item_fn fn, void *arg)
{
    const Kluis__V1__RoleListAssignmentsRequest *req = (const void *)call->request;

    return kl_assignment_candidates(call->read, KL_ASSIGNMENT_ID, req->id, fn, arg);
}

enum kl_status kl_plan_role_list_assignments(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleListAssignmentsRequest *req = (const void *)call->request;
    Kluis__V1__RoleListAssignmentsResponse *r = kl_response(call);
    struct listing l = {.call = call, .r = r, .at = {.depth = KL_AT_ROOT}, .id = req->id};
    const ProtobufCMessageDescriptor *type = &kluis__item__role_assignment__descriptor;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : place_of(call, req->scope, &l.at);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && req->principal_id[0] != '\0') {
        st = kl_assignee_of(call, "principal_id", req->principal_id, l.principal_id);
    }
    if (st != KL_OK) {
        return st;
    }
    r->assignments = kl_calloc(KL_PAGE_MAX, sizeof *r->assignments);
    if (r->assignments == NULL) {
        return KL_NO_MEMORY;
    }
    return req->id[0] != '\0'
               ? kl_metadata_search(call, search_id, type, req->page_size, req->page_token,
                                    add_assignment, &l, &r->next_page_token)
               : kl_metadata_list(call, KL_ITEM_ASSIGNMENT, type, req->page_size, req->page_token,
                                  add_assignment, &l, &r->next_page_token);
}

/* ---- assigning ---- */

/* The state of a search for another assignment with the same principal, role and scope. */
struct twin {
    const Kluis__Item__RoleAssignment *wanted;
    size_t n;
    bool found;
};

static bool visit_twin(void *arg, const Kluis__Item__RoleAssignment *a,
                       const Kluis__Store__ItemRecord *record)
{
    struct twin *t = arg;

    (void)record;
    t->n++;
    t->found = t->found ||
               (strcmp(a->id, t->wanted->id) != 0 && strcmp(a->role_id, t->wanted->role_id) == 0 &&
                strcasecmp(a->scope, t->wanted->scope) == 0);
    return true;
}

static enum kl_status check_twin(struct kl_call *call, const Kluis__Item__RoleAssignment *a)
{
    struct twin t = {a, 0, false};
    enum kl_status st = kl_assignments(&call->read->view, a->principal_id, visit_twin, &t);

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
    const Kluis__Item__RoleAssignment *there = (const void *)old->value;
    struct assigned s = {.id = a->id};
    enum kl_status st = KL_OK;

    if (there == NULL && req->id[0] != '\0') {
        st = kl_assignment_candidates(call->read, KL_ASSIGNMENT_ID, a->id, visit_assignment, &s);
        st = st == KL_OK ? s.st : st;
        there = s.found;
    }
    if (st == KL_OK && there != NULL &&
        (strcmp(there->principal_id, a->principal_id) != 0 ||
         strcmp(there->role_id, a->role_id) != 0 || strcasecmp(there->scope, a->scope) != 0)) {
        st = kl_call_field(call, KL_ALREADY_EXISTS, "id", "another role assignment has this id");
    }
    kl_pb_wipe_free((ProtobufCMessage *)s.found, &kl_pb_allocator);
    return st;
}

enum kl_status kl_plan_role_assign(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleAssignRequest *req = (const void *)call->request;
    Kluis__Item__RoleAssignment a = KLUIS__ITEM__ROLE_ASSIGNMENT__INIT;
    struct kl_metadata_entry old = {NULL, NULL};
    Kluis__V1__RoleAssignment *shown = NULL;
    struct kl_changes *changes = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    char assignee[KL_UUID_LEN + 1];
    char role_id[KL_UUID_LEN + 1];
    char id[KL_UUID_LEN + 1];
    struct kl_tag_list written;
    struct kl_realm place;
    const char *limit = "";
    enum kl_status st = kl_assignee_of(call, "principal_id", req->principal_id, assignee);

    if (st == KL_OK && kl_realm_parse(req->scope, &place, &limit) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "scope", limit);
    }
    st = st == KL_OK ? kl_role_find_assignable(call, req->role, &place, role_id) : st;
    st = st == KL_OK ? assignment_id(call, req->id, id) : st;
    if (st == KL_OK) {
        a.id = id;
        a.principal_id = assignee;
        a.role_id = role_id;
        a.scope = req->scope;
        (void)snprintf(name, sizeof name, "%s/%s", a.principal_id, id);
        st = kl_metadata_read(&call->read->view, KL_ITEM_ASSIGNMENT, name,
                              &kluis__item__role_assignment__descriptor, &old);
    }
    st = st == KL_OK ? check_id(call, &a, &old) : st;
    st = st == KL_OK ? check_twin(call, &a) : st;
    st = st == KL_OK ? kl_written_take(call, KL_WRITTEN_OF_ASSIGNMENT, req->n_written, req->written,
                                       &written, &a.n_written, &a.written)
                     : st;
    st = st == KL_OK
             ? assignment_message(call, &a,
                                  old.record == NULL ? call->time_ms : old.record->created_ms,
                                  call->time_ms, &shown)
             : st;
    st = st == KL_OK ? kl_respond(call, "assignment", shown) : st;
    st = st == KL_OK ? kl_changes_new(call->entropy, &changes) : st;
    if (st == KL_OK) {
        kl_changes_put(changes, KL_ITEM_ASSIGNMENT, name, old.record, &a.base);
        st = kl_plan_changes(call, changes, plan);
    }
    kl_metadata_end(&old);
    return st;
}

/* Looks for the assignment that the call removes. The caller frees out->found. */
static enum kl_status find_unassigned(const struct kl_call *call, const struct kl_read *read,
                                      struct assigned *out)
{
    const Kluis__V1__RoleUnassignRequest *req = (const void *)call->request;
    enum kl_status st;

    *out = (struct assigned){.id = req->id, .scope = req->scope[0] == '\0' ? "/" : req->scope};
    st = kl_assignment_candidates(read, KL_ASSIGNMENT_ID, req->id, visit_assignment, out);
    return st == KL_OK ? out->st : st;
}

enum kl_status kl_role_of_call(const struct kl_call *call, const struct kl_read *read,
                               const char **role_id)
{
    const struct kl_role *role = NULL;
    struct assigned s = {.found = NULL};
    enum kl_status st = KL_OK;

    if (call->route->request == &kluis__v1__role_assign_request__descriptor) {
        role = kl_role_built_in(((const Kluis__V1__RoleAssignRequest *)call->request)->role);
    } else if (call->route->request == &kluis__v1__role_unassign_request__descriptor) {
        st = find_unassigned(call, read, &s);
        if (s.found == NULL) {
            *role_id = "";
            return st;
        }
        role = kl_role_built_in(s.found->role_id);
        kl_pb_wipe_free(&s.found->base, &kl_pb_allocator);
    }
    *role_id = role == NULL ? NULL : role->id;
    return st;
}

enum kl_status kl_plan_role_unassign(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RoleUnassignRequest *req = (const void *)call->request;
    struct assigned s;
    Kluis__Store__ItemRecord record = KLUIS__STORE__ITEM_RECORD__INIT;
    Kluis__V1__RoleAssignment *shown = NULL;
    struct kl_changes *changes = NULL;
    enum kl_status st = find_unassigned(call, call->read, &s);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->id);
    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && s.found == NULL) {
        return kl_plan_gone(call, "id", "no role assignment at exactly this scope has this id",
                            plan);
    }
    record.kind = KL_ITEM_ASSIGNMENT;
    record.name = s.name;
    record.item_id = (ProtobufCBinaryData){KL_ID_LEN, s.item_id};
    st = st == KL_OK ? assignment_message(call, s.found, s.created_ms, s.updated_ms, &shown) : st;
    st = st == KL_OK ? kl_respond(call, "assignment", shown) : st;
    st = st == KL_OK ? kl_changes_new(call->entropy, &changes) : st;
    if (st == KL_OK) {
        kl_changes_delete(changes, &record);
        st = kl_plan_changes(call, changes, plan);
    }
    kl_pb_wipe_free((ProtobufCMessage *)s.found, &kl_pb_allocator);
    return st;
}
