/*
 * Implements the PrincipalGroups service. server/identity/membership.h describes the stored items.
 * Every change of a membership also rewrites the group's record, and an addition rewrites the
 * principal's record too. Apply compares their ids, so the limits are exact and no membership
 * outlives its group or its principal.
 */
#include "server/handlers/access/groups.h"

#include "server/handlers/access/principals.h"
#include "server/handlers/objects/objects.h"
#include "server/handlers/page.h"

#include <assert.h>
#include <stdio.h>

enum {
    DESCRIPTION_MAX = 1024,
    CLAIM_VALUE_MAX = 512,
    MEMBERS_AT_ONCE = 1000, /* The number of memberships whose deletion fits into one command. */
    MEMBERSHIP_NAME_SIZE = 2 * KL_UUID_LEN + 2,
};
static_assert(KL_MEMBERS_MAX / MEMBERS_AT_ONCE < KL_REPLANS_MAX,
              "a call is planned often enough to delete the largest group");

static const char no_group[] = "no group has this id or name";

/* ---- reading and conversion ---- */

static const Kluis__Item__PrincipalGroup *group_in(const struct kl_metadata_entry *e)
{
    return e->value;
}

/* Reads the group that a request names. */
static enum kl_status group_of(struct kl_call *call, const char *group,
                               struct kl_metadata_entry *out)
{
    enum kl_status st = kl_principal_group_find(&call->read->view, call->arena, group, out);

    (void)snprintf(call->subject, sizeof call->subject, "%s", group);
    return st == KL_OK && out->record == NULL ? kl_call_field(call, KL_NOT_FOUND, "group", no_group)
                                              : st;
}

/* Reads a group like group_of(), and refuses an external one. */
static enum kl_status local_group_of(struct kl_call *call, const char *group,
                                     struct kl_metadata_entry *out)
{
    enum kl_status st = group_of(call, group, out);

    return st == KL_OK && group_in(out)->issuer[0] != '\0'
               ? kl_call_field(call, KL_NOT_ALLOWED, "group",
                               "the group is external, so its issuer decides who is a member; list "
                               "or change the members at the identity provider")
               : st;
}

/* Reads the principal that a request names as a member. */
static enum kl_status member_of(struct kl_call *call, const char *member,
                                struct kl_metadata_entry *out)
{
    struct kl_metadata_entry group = {NULL, NULL};
    enum kl_status st = kl_principal_lookup(&call->read->view, call->arena, member, out);

    if (st != KL_OK || out->record != NULL) {
        return st;
    }
    st = kl_principal_group_find(&call->read->view, call->arena, member, &group);
    if (st == KL_OK && group.record != NULL) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "member",
                           "nested groups are not supported; name a user or a service principal");
    } else if (st == KL_OK) {
        st = kl_call_field(call, KL_NOT_FOUND, "member",
                           "no principal has this id, client id or user name");
    }
    return st;
}

static Kluis__V1__PrincipalGroup *
group_message(struct kl_arena *arena, const Kluis__Item__PrincipalGroup *from, uint64_t created_ms)
{
    Kluis__V1__PrincipalGroup *to =
        kl_arena_message(arena, &kluis__v1__principal_group__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->id = kl_arena_text(arena, from->id);
    to->name = kl_arena_text(arena, from->name);
    to->description = kl_arena_text(arena, from->description);
    to->issuer = kl_arena_text(arena, from->issuer);
    to->claim_value = kl_arena_text(arena, from->claim_value);
    to->members = from->members;
    to->created_ms = created_ms;
    return to;
}

static Kluis__V1__PrincipalGroupMember *member_message(struct kl_arena *arena,
                                                       const Kluis__Item__Principal *from)
{
    Kluis__V1__PrincipalGroupMember *to =
        kl_arena_message(arena, &kluis__v1__principal_group_member__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->id = kl_arena_text(arena, from->id);
    to->name = kl_arena_text(arena, from->name);
    to->app_id = kl_arena_text(arena, from->app_id);
    to->kind = kl_arena_text(arena, from->kind == KL_PRINCIPAL_USER ? "user" : "service");
    return to;
}

static enum kl_status respond_group(struct kl_call *call, const Kluis__Item__PrincipalGroup *group,
                                    uint64_t created_ms)
{
    Kluis__V1__PrincipalGroup *shown = group_message(call->arena, group, created_ms);

    return kl_respond(call, "group", shown);
}

/* Appends the group with this id to a list that has room for it, unless it has been deleted. */
static enum kl_status append_group_id(struct kl_call *call, const char *id,
                                      Kluis__V1__PrincipalGroup **list, size_t *n)
{
    struct kl_metadata_entry e;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_PRINCIPAL_GROUP, id, &e);

    if (st == KL_OK && e.record != NULL) {
        list[(*n)++] = group_message(call->arena, e.value, e.record->created_ms);
    }
    return st;
}

/* ---- changes ---- */

/* Answers the retry of an applied request once its change is in effect on every node. */
static enum kl_status answer_retry(struct kl_call *call, struct kl_plan *plan)
{
    return kl_plan_gone(call, "group", no_group, plan);
}

static const char *membership_name(const char *first, const char *second,
                                   char out[MEMBERSHIP_NAME_SIZE])
{
    (void)snprintf(out, MEMBERSHIP_NAME_SIZE, "%s/%s", first, second);
    return out;
}

static enum kl_status is_member(struct kl_call *call, const char *group_id,
                                const char *principal_id, bool *yes)
{
    char name[MEMBERSHIP_NAME_SIZE];

    return kl_metadata_exists(call, KL_ITEM_MEMBERSHIP,
                              membership_name(group_id, principal_id, name), yes);
}

static enum kl_status drop_membership(struct kl_call *call, struct kl_changes *changes,
                                      const char *group_id, const char *principal_id)
{
    char name[MEMBERSHIP_NAME_SIZE];
    enum kl_status st = kl_metadata_drop(call, changes, KL_ITEM_MEMBERSHIP,
                                         membership_name(group_id, principal_id, name));

    return st == KL_OK ? kl_metadata_drop(call, changes, KL_ITEM_MEMBERSHIP,
                                          membership_name(principal_id, group_id, name))
                       : st;
}

/* Adds the change that stores a group with a new number of members, and returns that group. Its
 * strings are borrowed from `group`. */
static Kluis__Item__PrincipalGroup
put_count(struct kl_changes *changes, const struct kl_metadata_entry *group, uint32_t members)
{
    Kluis__Item__PrincipalGroup now = *group_in(group);

    now.members = members;
    kl_changes_put(changes, KL_ITEM_PRINCIPAL_GROUP, now.id, group->record, &now.base);
    return now;
}

/* ---- create ---- */

static enum kl_status check_create(struct kl_call *call,
                                   const Kluis__V1__PrincipalGroupCreateRequest *req)
{
    const size_t n = strlen(req->name);
    bool known = true;
    enum kl_status st = KL_OK;

    if (n == 0 || kl_text_check(req->name, KL_PRINCIPAL_GROUP_NAME_MAX) != KL_OK ||
        req->name[0] == ' ' || req->name[n - 1] == ' ' ||
        kl_subscription_check(req->name, NULL) == KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                             "the name must be 1 to 120 bytes of text, must not start or end with "
                             "a space, and must not be a UUID");
    }
    if (kl_text_check(req->description, DESCRIPTION_MAX) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "description",
                             "the description must be one line of at most 1024 bytes");
    }
    if ((req->issuer[0] == '\0') != (req->claim_value[0] == '\0') ||
        kl_text_check(req->claim_value, CLAIM_VALUE_MAX) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "claim_value",
                             "an external group needs both an issuer and a claim value of 1 to 512 "
                             "bytes; a local group has neither");
    }
    if (req->issuer[0] != '\0') {
        st = kl_metadata_exists(call, KL_ITEM_TRUST, req->issuer, &known);
    }
    return st == KL_OK && !known
               ? kl_call_field(call, KL_NOT_FOUND, "issuer", "no trusted issuer has this name")
               : st;
}

/* Adds a new item, or refuses the call with the message `taken` if the item exists. */
static enum kl_status put_new(struct kl_call *call, struct kl_changes *changes,
                              enum kl_item_kind kind, const char *name,
                              const ProtobufCMessage *value, const char *field, const char *taken)
{
    bool exists = false;
    enum kl_status st = kl_metadata_exists(call, kind, name, &exists);

    kl_changes_put(changes, kind, name, NULL, value);
    return st == KL_OK && exists ? kl_call_field(call, KL_ALREADY_EXISTS, field, taken) : st;
}

static enum kl_status fill_create(struct kl_call *call, struct kl_changes *changes,
                                  const Kluis__Item__PrincipalGroup *group)
{
    Kluis__Item__PrincipalName index = KLUIS__ITEM__PRINCIPAL_NAME__INIT;
    char item[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_group_name_item(group->name, item);

    index.principal_id = group->id;
    st = st == KL_OK ? put_new(call, changes, KL_ITEM_PRINCIPAL_NAME, item, &index.base, "name",
                               "another group has this name")
                     : st;
    if (st == KL_OK && group->issuer[0] != '\0') {
        st = kl_group_value_item(group->issuer, group->claim_value, item);
        st = st == KL_OK ? put_new(call, changes, KL_ITEM_PRINCIPAL_NAME, item, &index.base,
                                   "claim_value", "another group has this issuer and claim value")
                         : st;
    }
    return st == KL_OK ? put_new(call, changes, KL_ITEM_PRINCIPAL_GROUP, group->id, &group->base,
                                 "request_id",
                                 "an earlier request with this id has already created a group; use "
                                 "a new request id")
                       : st;
}

enum kl_status kl_plan_principal_group_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGroupCreateRequest *req = (const void *)call->request;
    Kluis__Item__PrincipalGroup group = KLUIS__ITEM__PRINCIPAL_GROUP__INIT;
    struct kl_changes *changes = NULL;
    char id[KL_UUID_LEN + 1];
    enum kl_status st;

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    st = check_create(call, req);
    st = st == KL_OK ? kl_uuid_derive("kluis group", kl_bytes_of(call->request_id, KL_ID_LEN), id)
                     : st;
    group.id = id;
    group.name = req->name;
    group.description = req->description;
    group.issuer = req->issuer;
    group.claim_value = req->claim_value;
    st = st == KL_OK ? respond_group(call, &group, call->time_ms) : st;
    if (st == KL_OK && kl_call_is_retry(call)) {
        return answer_retry(call, plan);
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? fill_create(call, changes, &group) : st;
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

/* ---- get and list ---- */

enum kl_status kl_plan_principal_group_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGroupGetRequest *req = (const void *)call->request;
    struct kl_metadata_entry e;
    enum kl_status st = group_of(call, req->group, &e);

    plan->step = KL_STEP_REPLY;
    return st == KL_OK ? respond_group(call, group_in(&e), e.record->created_ms) : st;
}

/* One page of the members of a group, or of the groups of a principal. */
struct page {
    struct kl_call *call;
    enum kl_status (*add)(struct kl_call *call, const char *id);
    size_t left;
    char last[KL_UUID_LEN + 1];
    bool more;
    enum kl_status st;
};

static bool visit_page(void *arg, const char *id)
{
    struct page *p = arg;

    p->more = p->left == 0;
    if (p->more) {
        return false;
    }
    p->left--;
    (void)snprintf(p->last, sizeof p->last, "%s", id);
    p->st = p->add(p->call, id);
    return p->st == KL_OK;
}

/* Passes one page of the memberships of the group or principal `id` to p->add(). */
static enum kl_status list_memberships(struct page *p, const char *id, uint32_t page_size,
                                       const char *page_token, char **next)
{
    /* The start of the id ties the page token to this list. */
    const struct kl_bytes owner = kl_bytes_of(id, KL_ID_LEN);
    struct kl_page from;
    enum kl_status st = kl_field_page_size(p->call, page_size, &p->left);

    st = st == KL_OK ? kl_field_page_token(p->call, owner, page_token, &from) : st;
    st = st == KL_OK
             ? kl_memberships(&p->call->read->view, id, (const char *)from.after, visit_page, p)
             : st;
    st = st == KL_OK ? p->st : st;
    return st == KL_OK && p->more ? kl_next_page(p->call, owner, kl_bytes_str(p->last), next) : st;
}

static enum kl_status add_group(void *arg, const struct kl_item *item)
{
    const struct kl_call *call = arg;
    Kluis__V1__PrincipalGroupListResponse *r = (void *)call->response;

    r->groups[r->n_groups++] =
        group_message(call->arena, (const void *)item->value, item->record->created_ms);
    return KL_OK;
}

static enum kl_status add_group_id(struct kl_call *call, const char *id)
{
    Kluis__V1__PrincipalGroupListResponse *r = (void *)call->response;

    return append_group_id(call, id, r->groups, &r->n_groups);
}

enum kl_status kl_plan_principal_group_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGroupListRequest *req = (const void *)call->request;
    Kluis__V1__PrincipalGroupListResponse *r = kl_response(call);
    struct page p = {.call = call, .add = add_group_id, .st = KL_OK};
    struct kl_metadata_entry member;
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->groups = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->groups);
    }
    if (r == NULL || r->groups == NULL) {
        return KL_NO_MEMORY;
    }
    if (req->member[0] == '\0') {
        return kl_metadata_page(call, KL_ITEM_PRINCIPAL_GROUP, NULL, req->page_size,
                                req->page_token, add_group, call, &r->next_page_token);
    }
    st = member_of(call, req->member, &member);
    return st == KL_OK ? list_memberships(&p, ((const Kluis__Item__Principal *)member.value)->id,
                                          req->page_size, req->page_token, &r->next_page_token)
                       : st;
}

static enum kl_status add_member_id(struct kl_call *call, const char *id)
{
    Kluis__V1__PrincipalGroupListMembersResponse *r = (void *)call->response;
    struct kl_metadata_entry e;
    struct kl_arena scratch; /* A principal with certificates is much larger than its message. */
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(&call->read->view, &scratch, KL_ITEM_PRINCIPAL, id, &e);
    if (e.value != NULL) {
        r->members[r->n_members++] = member_message(call->arena, e.value);
    }
    kl_arena_done(&scratch);
    return st;
}

/* Adds the principal `who` to the list of members if it is a member of the group. */
static enum kl_status add_if_member(struct kl_call *call, const char *group_id, const char *who)
{
    struct kl_metadata_entry e;
    bool yes = false;
    enum kl_status st = member_of(call, who, &e);
    const Kluis__Item__Principal *p = e.value;

    st = st == KL_OK ? is_member(call, group_id, p->id, &yes) : st;
    return st == KL_OK && yes ? add_member_id(call, p->id) : st;
}

enum kl_status kl_plan_principal_group_list_members(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGroupListMembersRequest *req = (const void *)call->request;
    Kluis__V1__PrincipalGroupListMembersResponse *r = kl_response(call);
    struct page p = {.call = call, .add = add_member_id, .st = KL_OK};
    struct kl_metadata_entry group;
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->members = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->members);
    }
    if (r == NULL || r->members == NULL) {
        return KL_NO_MEMORY;
    }
    st = local_group_of(call, req->group, &group);
    if (st == KL_OK) {
        st = req->member[0] != '\0' ? add_if_member(call, group_in(&group)->id, req->member)
                                    : list_memberships(&p, group_in(&group)->id, req->page_size,
                                                       req->page_token, &r->next_page_token);
    }
    return st;
}

/* ---- adding and removing members ---- */

static bool count_one(void *arg, const char *id)
{
    (void)id;
    ++*(size_t *)arg;
    return true;
}

static enum kl_status fill_add(struct kl_call *call, struct kl_changes *changes,
                               const Kluis__Item__PrincipalGroup *group,
                               const struct kl_metadata_entry *member)
{
    static const char taken[] = "the principal is already a member of this group";
    const Kluis__Item__Principal *p = member->value;
    Kluis__Item__Membership value = KLUIS__ITEM__MEMBERSHIP__INIT;
    char name[MEMBERSHIP_NAME_SIZE];
    size_t groups_n = 0;
    enum kl_status st;

    value.group_id = group->id;
    value.principal_id = p->id;
    st = put_new(call, changes, KL_ITEM_MEMBERSHIP, membership_name(group->id, p->id, name),
                 &value.base, "member", taken);
    kl_changes_put(changes, KL_ITEM_MEMBERSHIP, membership_name(p->id, group->id, name), NULL,
                   &value.base);
    kl_changes_put(changes, KL_ITEM_PRINCIPAL, p->id, member->record, &p->base);
    st = st == KL_OK ? kl_memberships(&call->read->view, p->id, "", count_one, &groups_n) : st;
    if (st == KL_OK && groups_n >= KL_LOCAL_GROUPS_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "member",
                             "the principal has reached the limit of 100 local groups; remove it "
                             "from another group first");
    }
    return st == KL_OK && group->members >= KL_MEMBERS_MAX
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "group",
                               "the group has reached the limit of 5000 members; use a second "
                               "group or an external group")
               : st;
}

static enum kl_status fill_remove(struct kl_call *call, struct kl_changes *changes,
                                  const Kluis__Item__PrincipalGroup *group,
                                  const struct kl_metadata_entry *member)
{
    const Kluis__Item__Principal *p = member->value;
    enum kl_status st = drop_membership(call, changes, group->id, p->id);

    return st == KL_OK && kl_changes_count(changes) == 0
               ? kl_call_field(call, KL_NOT_FOUND, "member",
                               "the principal is not a member of this group")
               : st;
}

static enum kl_status respond_membership(struct kl_call *call,
                                         const Kluis__Item__PrincipalGroup *group,
                                         uint64_t created_ms, const Kluis__Item__Principal *member)
{
    Kluis__V1__PrincipalGroupMember *shown = member_message(call->arena, member);
    const enum kl_status st = kl_respond(call, "member", shown);

    return st == KL_OK ? respond_group(call, group, created_ms) : st;
}

static enum kl_status plan_membership(struct kl_call *call, bool add, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGroupMemberRequest *req = (const void *)call->request;
    struct kl_metadata_entry member = {NULL, NULL};
    struct kl_metadata_entry group;
    struct kl_changes *changes = NULL;
    const bool retry = kl_call_is_retry(call);
    enum kl_status st = local_group_of(call, req->group, &group);

    st = st == KL_OK ? member_of(call, req->member, &member) : st;
    if (st == KL_OK && !retry) {
        st = kl_call_changes(call, &changes);
        st = st == KL_OK ? (add ? fill_add : fill_remove)(call, changes, group_in(&group), &member)
                         : st;
    }
    if (st == KL_OK) {
        const uint32_t had = group_in(&group)->members;
        const Kluis__Item__PrincipalGroup now =
            retry ? *group_in(&group) : put_count(changes, &group, add ? had + 1 : had - 1);

        st = respond_membership(call, &now, group.record->created_ms, member.value);
    }
    if (retry) {
        return answer_retry(call, plan);
    }
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

enum kl_status kl_plan_principal_group_add_member(struct kl_call *call, struct kl_plan *plan)
{
    return plan_membership(call, true, plan);
}

enum kl_status kl_plan_principal_group_remove_member(struct kl_call *call, struct kl_plan *plan)
{
    return plan_membership(call, false, plan);
}

/* ---- deleting groups and principals ---- */

/* The state of a scan that deletes the memberships of the group or principal `id`. */
struct sweep {
    struct kl_call *call;
    struct kl_changes *changes;
    const char *id;
    uint32_t n;
    enum kl_status st;
};

static bool leave_group(void *arg, const char *group_id)
{
    struct sweep *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(s->call->arena);
    struct kl_metadata_entry group;

    s->st = kl_read_metadata(s->call, KL_ITEM_PRINCIPAL_GROUP, group_id, &group);
    if (s->st == KL_OK && group.record != NULL) {
        (void)put_count(s->changes, &group, group_in(&group)->members - 1);
    }
    s->st = s->st == KL_OK ? drop_membership(s->call, s->changes, group_id, s->id) : s->st;
    kl_arena_rewind(s->call->arena, mark);
    return s->st == KL_OK;
}

enum kl_status kl_leave_groups(struct kl_call *call, struct kl_changes *changes,
                               const char *principal_id)
{
    struct sweep s = {call, changes, principal_id, 0, KL_OK};
    enum kl_status st = kl_memberships(&call->read->view, principal_id, "", leave_group, &s);

    return st == KL_OK ? s.st : st;
}

static bool drop_member(void *arg, const char *principal_id)
{
    struct sweep *s = arg;

    s->st = drop_membership(s->call, s->changes, s->id, principal_id);
    return ++s->n < MEMBERS_AT_ONCE && s->st == KL_OK;
}

/* Adds the deletion of a group that has no members left. */
static enum kl_status fill_delete(struct kl_call *call, struct kl_changes *changes,
                                  const struct kl_metadata_entry *e)
{
    const Kluis__Item__PrincipalGroup *group = group_in(e);
    char item[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_group_name_item(group->name, item);

    st = st == KL_OK ? kl_metadata_drop(call, changes, KL_ITEM_PRINCIPAL_NAME, item) : st;
    if (st == KL_OK && group->issuer[0] != '\0') {
        st = kl_group_value_item(group->issuer, group->claim_value, item);
        st = st == KL_OK ? kl_metadata_drop(call, changes, KL_ITEM_PRINCIPAL_NAME, item) : st;
    }
    kl_changes_delete(changes, e->record);
    st = st == KL_OK ? kl_drop_assignments(call, changes, group->id) : st;
    return st == KL_OK ? respond_group(call, group, e->record->created_ms) : st;
}

/* Deletes the memberships in rounds, and then the group. The last round waits for every node, which
 * covers the earlier rounds too. An interrupted deletion leaves a group with fewer members. */
enum kl_status kl_plan_principal_group_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGroupDeleteRequest *req = (const void *)call->request;
    struct sweep s = {.call = call, .st = KL_OK};
    struct kl_metadata_entry e;
    enum kl_status st = group_of(call, req->group, &e);

    /* A retry must not touch a newer group with the same name. */
    if (kl_call_is_retry(call)) {
        return answer_retry(call, plan);
    }
    st = st == KL_OK ? kl_call_changes(call, &s.changes) : st;
    if (st == KL_OK) {
        s.id = group_in(&e)->id;
        st = kl_memberships(&call->read->view, s.id, "", drop_member, &s);
        st = st == KL_OK ? s.st : st;
    }
    if (st == KL_OK && s.n != 0) {
        (void)put_count(s.changes, &e, group_in(&e)->members - s.n);
        return kl_propose_changes(call, s.changes, true, kl_item_step_done, plan);
    }
    st = st == KL_OK ? fill_delete(call, s.changes, &e) : st;
    return st == KL_OK ? kl_plan_metadata_changes(call, s.changes, plan) : st;
}

/* ---- groups in other services ---- */

enum kl_status kl_assignee_of(struct kl_call *call, const char *field, const char *who,
                              char id[KL_UUID_LEN + 1])
{
    struct kl_metadata_entry principal = {NULL, NULL};
    struct kl_metadata_entry group;
    enum kl_status st = kl_principal_group_find(&call->read->view, call->arena, who, &group);

    (void)snprintf(call->subject, sizeof call->subject, "%s", who);
    /* A group's id always means the group, even if a user has that id as its name. */
    if (st == KL_OK && (group.record == NULL || kl_subscription_check(who, NULL) != KL_OK)) {
        st = kl_principal_lookup(&call->read->view, call->arena, who, &principal);
    }
    if (st == KL_OK && principal.record != NULL && group.record != NULL) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, field,
                           "both a user and a group have this name; give the id instead");
    } else if (st == KL_OK && principal.record == NULL && group.record == NULL) {
        st = kl_call_field(call, KL_NOT_FOUND, field,
                           "no principal has this id, client id or user name, and no group has "
                           "this id or name");
    } else if (st == KL_OK) {
        (void)snprintf(id, KL_UUID_LEN + 1, "%s",
                       group.record != NULL ? group_in(&group)->id
                                            : ((Kluis__Item__Principal *)principal.value)->id);
    }
    return st;
}

enum kl_status kl_whoami_access(struct kl_call *call, Kluis__V1__WhoamiResponse *r)
{
    const struct kl_who *who = call->who;
    enum kl_status st = kl_assignments_message(call, who->id, &r->n_assignments, &r->assignments);

    r->groups = kl_arena_array(call->arena, who->groups_n, sizeof *r->groups);
    st = st == KL_OK && r->groups == NULL ? KL_NO_MEMORY : st;
    for (size_t i = 0; st == KL_OK && i < who->groups_n; i++) {
        const char *id = who->groups[i]->id;

        st = append_group_id(call, id, r->groups, &r->n_groups);
        st =
            st == KL_OK ? kl_assignments_message(call, id, &r->n_assignments, &r->assignments) : st;
    }
    return st;
}
