/*
 * Lists who has access to a vault. The vault's leader reads the access policies, and then the role
 * assignments at, above and below the vault from the metadata replica with which it authorizes
 * calls. The members of a local group follow the group's entry. No other principal is read.
 *
 * The position in a page token is "pITEM" after a policy, or "rITEM" after a role assignment. While
 * a group has more members, a space and the id of the last listed member follow.
 */
#include "server/core/records/firewall.h"
#include "server/handlers/access/effective.h"
#include "server/handlers/access/roles.h"
#include "server/handlers/page.h"
#include "server/identity/authority.h"
#include "server/identity/membership.h"

#include <stdio.h>

enum { SOURCES_MAX = 2 * KL_PAGE_MAX }; /* The most policies and assignments that a page tests. */
enum { POLICIES = 'p', ROLES = 'r' };
#define BEFORE_MEMBERS "0" /* This sorts before every UUID. */

struct report {
    struct kl_call *call;
    Kluis__V1__AccessReportResponse *response;
    Kluis__Store__VaultRecord *vault;
    struct kl_access_target target;
    struct kl_read metadata;
    struct kl_arena scratch; /* Holds the principal, group or role that was read last. */
    size_t page_size, sources_n;
    /* The position: the last item of the phase, and its last member or "" if it has no more. */
    char phase, item[2 * KL_UUID_LEN + 2], member[KL_UUID_LEN + 1];
    Kluis__V1__AccessEntry entry; /* The fields that all entries of the current item share. */
    enum kl_status st;            /* The error of a scan's callback. */
};

static bool has_room(const struct report *r)
{
    return r->st == KL_OK && r->response->n_entries < r->page_size && r->sources_n < SOURCES_MAX;
}

static bool caller_may(const struct report *r, enum kl_permission permission,
                       const struct kl_realm *at)
{
    return kl_call_holds(r->call, permission, &(const struct kl_resource){.at = *at});
}

/* Returns the value of a metadata item, which is valid until the next call, or NULL. */
static const void *look_up(struct report *r, enum kl_item_kind kind, const char *id)
{
    struct kl_metadata_entry e = {NULL, NULL};

    kl_arena_reset(&r->scratch);
    r->st = r->st == KL_OK ? kl_metadata_get(&r->metadata.view, &r->scratch, kind, id, &e) : r->st;
    return r->st == KL_OK ? e.value : NULL;
}

/* ---- entries ---- */

static Kluis__V1__AccessEntry *add_entry(struct report *r, const char *type, const char *id,
                                         const char *name)
{
    Kluis__V1__AccessEntry *to = r->response->entries[r->response->n_entries++];

    *to = r->entry;
    to->principal_type = kl_pb_text(type);
    to->principal_id = kl_arena_text(r->call->arena, id);
    to->principal_name = kl_arena_text(r->call->arena, name);
    return to;
}

/* Adds a principal, unless it has been deleted. */
static void add_principal(struct report *r, const char *id)
{
    const Kluis__Item__Principal *p = look_up(r, KL_ITEM_PRINCIPAL, id);

    if (p != NULL) {
        const char *type = p->kind == KL_PRINCIPAL_USER ? "User" : "ServicePrincipal";

        add_entry(r, type, p->id, p->name)->disabled = p->disabled;
    }
}

static bool visit_member(void *arg, const char *id)
{
    struct report *r = arg;

    add_principal(r, id);
    (void)snprintf(r->member, sizeof r->member, "%s", id);
    return has_room(r);
}

/* Adds the principal or group that holds r->entry, and as many members as the page has room for. */
static void add_holder(struct report *r, const char *id)
{
    const Kluis__Item__PrincipalGroup *group = look_up(r, KL_ITEM_PRINCIPAL_GROUP, id);
    struct kl_arena *arena = r->call->arena;

    if (group == NULL) {
        add_principal(r, id);
        return;
    }
    if (r->member[0] == '\0') {
        Kluis__V1__AccessEntry *to =
            add_entry(r, group->issuer[0] == '\0' ? "Group" : "ExternalGroup", id, group->name);

        if (!r->response->hides_principals) {
            to->issuer = kl_arena_text(arena, group->issuer);
            to->claim_value = kl_arena_text(arena, group->claim_value);
        }
        (void)snprintf(r->member, sizeof r->member, BEFORE_MEMBERS);
    }
    if (has_room(r) && !r->response->hides_principals) {
        enum kl_status st;

        r->entry.group_id = kl_arena_text(arena, id);
        r->entry.group_name = kl_arena_text(arena, group->name);
        st = kl_memberships(&r->metadata.view, id, r->member, visit_member, r);
        r->st = r->st == KL_OK ? st : r->st;
    }
}

static void describe_assignment(struct report *r, const Kluis__Item__RoleAssignment *a,
                                const struct kl_realm *at)
{
    const struct kl_role *built_in = kl_role_built_in(a->role_id);
    const Kluis__Item__RoleDefinition *custom =
        built_in == NULL ? look_up(r, KL_ITEM_ROLE, a->role_id) : NULL;
    struct kl_arena *arena = r->call->arena;

    r->entry.assignment_id = kl_arena_text(arena, a->id);
    r->entry.scope = kl_arena_text(arena, a->scope);
    if (built_in != NULL || custom != NULL) {
        r->entry.role_name = kl_arena_text(arena, custom != NULL ? custom->name : built_in->name);
    }
    if (at->depth == KL_AT_OBJECT) {
        char object[sizeof at->kind + sizeof at->object];

        /* A scope has the plural of the kind. */
        (void)snprintf(object, sizeof object, "%.*s/%s", (int)strlen(at->kind) - 1, at->kind,
                       at->object);
        r->entry.object = kl_arena_text(arena, object);
    }
}

/* Adds the entries of a policy or a role assignment. */
static bool visit_source(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    struct report *r = arg;
    const Kluis__Item__RoleAssignment *a = r->phase == ROLES ? value : NULL;
    struct kl_access_source source = {.policy = 0};
    struct kl_grant grant = {.permission_mask = 0};
    const char *limit;

    if (a == NULL) {
        source.policy = ((const Kluis__Item__AccessPolicy *)value)->permission_mask;
    } else if (kl_realm_parse(a->scope, &grant.at, &limit) == KL_OK &&
               caller_may(r, KL_PERMISSION_ROLE_READ, &grant.at)) {
        source.grant = &grant;
        r->st = kl_assigned_grant(&r->metadata.view, a->role_id, &grant);
    } else {
        return true; /* A hidden assignment must not appear in a page token either. */
    }
    (void)snprintf(r->item, sizeof r->item, "%s", record->name);
    r->sources_n++;
    kluis__v1__access_entry__init(&r->entry);
    if (r->st == KL_OK && kl_access_describe(r->call->arena, &r->target, &source, &r->entry)) {
        if (a != NULL) {
            describe_assignment(r, a, &grant.at);
        }
        add_holder(r, a != NULL ? a->principal_id : record->name);
    }
    if (has_room(r)) {
        r->member[0] = '\0';
    }
    return has_room(r);
}

/* ---- pages ---- */

/* Continues the current phase, first with the remaining members of a group. */
static enum kl_status scan(struct report *r, const struct kl_view *view, struct kl_bytes owner,
                           enum kl_item_kind kind)
{
    struct kl_unpack_scan items;
    enum kl_status st = KL_OK;
    bool more = true;

    kl_unpack_init(&items, "", visit_source, r);
    if (r->member[0] != '\0') {
        Kluis__Store__ItemRecord *record = NULL;

        st = kl_core_item(view, r->call->arena, owner, kind, r->item, &record);
        more = st == KL_OK ? kl_unpack_visit(&items, record) : st == KL_NOT_FOUND;
    }
    if (more) {
        r->member[0] = '\0';
        st = kl_core_items(view, owner, kind, r->item, kl_unpack_visit, &items);
    }
    return kl_unpack_done(&items, st == KL_OK ? r->st : st);
}

static enum kl_status fill_page(struct report *r)
{
    const struct kl_realm *at = &r->target.vault.at;
    const Kluis__Item__Subscription *owner = look_up(r, KL_ITEM_SUBSCRIPTION, at->subscription);
    struct kl_search search;
    const struct kl_view view = kl_search_items(&search, &r->metadata, KL_ITEM_ASSIGNMENT, "");
    char scope[KL_SCOPE_MAX];
    enum kl_status st = r->st;

    r->target.vault.not_deletable = owner != NULL && owner->not_deletable;
    r->response->not_deletable = r->target.vault.not_deletable;
    if (st == KL_OK && r->phase == POLICIES) {
        st = scan(r, &r->call->read->view, kl_pb_view(r->vault->vault_id), KL_ITEM_POLICY);
        if (has_room(r)) {
            r->phase = ROLES;
            r->item[0] = '\0';
        }
    }
    (void)snprintf(scope, sizeof scope,
                   "/subscriptions/%s/resourceGroups/%s/providers/Microsoft.KeyVault/vaults/%s",
                   at->subscription, at->group, at->vault);
    kl_search_scope(&search, scope, true, true);
    return st == KL_OK && has_room(r) ? scan(r, &view, kl_metadata_id(), KL_ITEM_ASSIGNMENT) : st;
}

/* Fills the page from this node's metadata replica, which must be as recent as for any call. */
static enum kl_status read_metadata(struct report *r)
{
    struct kl_group *group = r->call->node->group(r->call->node->ctx, 0);
    uint64_t applied;
    uint64_t age_us;
    enum kl_status st;

    if (group == NULL || kl_group_age(group, &applied, &age_us) != KL_OK ||
        age_us > KL_VIEW_LEASE_US || kl_group_read_local(group, &r->metadata) != KL_OK) {
        return kl_call_field(r->call, KL_UNAVAILABLE, "vault",
                             "this node cannot read the current roles, because it has not heard "
                             "from the metadata group's leader for too long");
    }
    kl_arena_init(&r->scratch);
    st = fill_page(r);
    kl_arena_done(&r->scratch);
    kl_group_read_local_end(group, &r->metadata);
    return st;
}

static enum kl_status read_position(struct report *r, const char *token)
{
    struct kl_page page;
    const char *item = (const char *)page.after + 1;
    const enum kl_status st =
        kl_page_read(r->call->route->method->path, kl_pb_view(r->vault->vault_id), token, &page);
    size_t n;

    if (st != KL_OK) {
        return kl_call_field(r->call, st, "page_token", "the page token is not from this list");
    }
    n = strcspn(item, " ");
    r->phase = page.after[0] == ROLES ? ROLES : POLICIES;
    (void)snprintf(r->item, sizeof r->item, "%.*s", (int)n, item);
    (void)snprintf(r->member, sizeof r->member, "%.*s", KL_UUID_LEN, item + n + (item[n] == ' '));
    return KL_OK;
}

static enum kl_status write_position(struct report *r)
{
    struct kl_page page = {0};
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    enum kl_status st;

    page.after_len = (size_t)snprintf((char *)page.after, sizeof page.after, "%c%s%s%s", r->phase,
                                      r->item, r->member[0] == '\0' ? "" : " ", r->member);
    st = kl_page_write(r->call->route->method->path, kl_pb_view(r->vault->vault_id), &page, token);
    r->response->next_page_token = kl_arena_text(r->call->arena, token);
    return st;
}

/* ---- handlers ---- */

/* Refuses an unknown object, provided that the caller could find that out with other calls. The
 * report passes the firewall as a management call, so it reads no object behind a closed one. */
static enum kl_status check_object(struct report *r)
{
    struct kl_call *call = r->call;
    const struct kl_access_target *t = &r->target;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = call->may_list(call, r->vault, t->kind, t->object);

    if (st == KL_FORBIDDEN && call->who != NULL &&
        kl_who_could_grant(call->who, KL_PERMISSION_SECRET_LIST, &t->vault)) {
        st = KL_OK;
    }
    if (st == KL_FORBIDDEN || r->response->firewall) {
        r->response->object_unchecked = true;
        return KL_OK;
    }
    st = st == KL_OK
             ? kl_core_object(&call->read->view, call->arena, kl_pb_view(r->vault->vault_id),
                              t->kind, t->object, KL_WANT_ANY, &object)
             : st;
    return st == KL_NOT_FOUND
               ? kl_call_field(call, st, "object",
                               "the vault has no live or deleted object of this kind and name")
               : st;
}

enum kl_status kl_plan_access_report(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AccessReportRequest *req = (const void *)call->request;
    const struct kl_realm root = {.depth = KL_AT_ROOT};
    Kluis__V1__AccessReportResponse *to = kl_response(call);
    struct report r = {.call = call, .response = to, .st = KL_OK};
    enum kl_status st =
        to == NULL ? KL_NO_MEMORY : kl_access_target_read(call, req->object, &r.target);

    st = st == KL_OK ? kl_field_page_size(call, req->page_size, &r.page_size) : st;
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &r.vault) : st;
    st = st == KL_OK ? read_position(&r, req->page_token) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_realm_of_vault(r.vault, KL_PERMISSION_VAULT_GET, &r.target.vault.at);
    r.target.vault.role_based = r.vault->role_based;
    to->role_based = r.vault->role_based;
    to->firewall = kl_firewall_is_closed(r.vault->firewall);
    to->hides_inherited = !caller_may(&r, KL_PERMISSION_ROLE_READ, &root);
    to->hides_principals = !caller_may(&r, KL_PERMISSION_PRINCIPAL_READ, &root);
    to->entries = kl_arena_messages(call->arena, &kluis__v1__access_entry__descriptor, r.page_size);
    st = to->entries == NULL ? KL_NO_MEMORY : KL_OK;
    st = st == KL_OK && r.target.kind != KL_KIND_VAULT ? check_object(&r) : st;
    st = st == KL_OK ? read_metadata(&r) : st;
    st = st == KL_OK && !has_room(&r) ? write_position(&r) : st;
    return st == KL_OK ? kl_answer_ok(call, plan) : st;
}

enum kl_status kl_plan_access_tokens(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AccessTokensRequest *req = (const void *)call->request;
    Kluis__V1__AccessTokensResponse *r = kl_response(call);
    struct kl_access_target target = {
        .vault = {.role_based = req->role_based, .not_deletable = req->not_deletable}};
    size_t n;
    const struct kl_principal *tokens = kl_auth_principals(call->static_tokens, &n);
    const enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_access_target_read(call, req->object, &target);

    if (st != KL_OK) {
        return st;
    }
    r->node_id = call->node->node_id;
    r->entries = kl_arena_messages(call->arena, &kluis__v1__access_entry__descriptor, n);
    if (r->entries == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        const struct kl_access_source source = {.token = &tokens[i]};
        Kluis__V1__AccessEntry *to = r->entries[r->n_entries];

        to->principal_type = kl_pb_text("StaticToken");
        to->principal_name = kl_arena_text(call->arena, tokens[i].name);
        r->n_entries += kl_access_describe(call->arena, &target, &source, to);
    }
    return kl_answer_ok(call, plan);
}
