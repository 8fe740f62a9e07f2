/*
 * Serves the Microsoft Graph routes for groups and their members, as az ad group and the portal need
 * them. The members "issuer" and "claimValue" of an external group are additions of kluis.
 */
#include "server/gateway/graph/graph.h"

#include "server/gateway/odata.h"

#include <string.h>
#include <strings.h>

enum { CHECKED_MAX = 20 }; /* The most groups in one checkMemberGroups request, as in Graph. */

/* ---- groups ---- */

static json_t *text_or_null(const char *text)
{
    return text[0] == '\0' ? json_null() : json_string(text);
}

json_t *kl_graph_group_json(struct kl_exchange *x, const Kluis__V1__PrincipalGroup *g)
{
    return json_pack("{s:s, s:s, s:s, s:o, s:s, s:b, s:b, s:[], s:o, s:o}", "@odata.type",
                     "#microsoft.graph.group", "id", g->id, "displayName", g->name, "description",
                     text_or_null(g->description), "createdDateTime", kl_arm_time(x, g->created_ms),
                     "securityEnabled", true, "mailEnabled", false, "groupTypes", "issuer",
                     text_or_null(g->issuer), "claimValue", text_or_null(g->claim_value));
}

const Kluis__V1__PrincipalGroup *kl_graph_group_find(struct kl_exchange *x, const char *group,
                                                     bool *failed)
{
    Kluis__V1__PrincipalGroupGetRequest r = KLUIS__V1__PRINCIPAL_GROUP_GET_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.group = kl_arm_packed(group);
    heard = kl_arm_call(x, KL_RPC(PrincipalGroups, Get), &r.base);
    *failed = heard.status != KL_OK && heard.status != KL_NOT_FOUND;
    if (*failed) {
        kl_graph_failed(x, &heard);
    }
    return heard.status == KL_OK
               ? ((const Kluis__V1__PrincipalGroupGetResponse *)heard.response)->group
               : NULL;
}

/* Sends the error of a call that names a group and possibly a member. */
static void group_failed(struct kl_exchange *x, const struct kl_arm_heard *heard,
                         const char *member)
{
    const char *field = kl_gate_field(heard->reply);

    if (heard->status == KL_NOT_FOUND && strcmp(field, "member") == 0) {
        kl_graph_not_found(x, member);
    } else if (heard->status == KL_ALREADY_EXISTS && strcmp(field, "member") == 0) {
        /* Scripts compare Graph's text. */
        kl_gate_refuse(x, 400, "Request_BadRequest", NULL,
                       "One or more added object references already exist for the following "
                       "modified properties: 'members'.");
    } else if (heard->status == KL_ALREADY_EXISTS || heard->status == KL_NOT_ALLOWED ||
               strcmp(field, "issuer") == 0) {
        kl_gate_refuse(x, 400, "Request_BadRequest", NULL, "%s: %s.", field,
                       kl_gate_explanation(heard->reply));
    } else {
        kl_graph_failed(x, heard);
    }
}

/* Sends the answer of a change that returns no content. */
static void answer_change(struct kl_exchange *x, struct kl_arm_heard heard, const char *member)
{
    if (heard.status == KL_OK) {
        kl_gate_answer(x, 204, "", NULL);
    } else {
        group_failed(x, &heard, member);
    }
}

void kl_graph_group_get(struct kl_exchange *x)
{
    bool failed;
    const Kluis__V1__PrincipalGroup *g = kl_graph_group_find(x, x->args[0], &failed);

    if (g != NULL) {
        kl_gate_answer(x, 200, "", kl_graph_group_json(x, g));
    } else if (!failed) {
        kl_graph_not_found(x, x->args[0]);
    }
}

/* Sends all groups whose name starts with `prefix`, or one page of groups if it is NULL. */
static void search(struct kl_exchange *x, const char *prefix)
{
    Kluis__V1__PrincipalGroupListRequest r = KLUIS__V1__PRINCIPAL_GROUP_LIST_REQUEST__INIT;
    json_t *values = json_array();

    r.page_size = KL_PAGE_MAX;
    r.page_token = kl_arm_packed(kl_gate_query(x, "$skiptoken"));
    do {
        const struct kl_arm_heard heard = kl_arm_call(x, KL_RPC(PrincipalGroups, List), &r.base);
        const Kluis__V1__PrincipalGroupListResponse *page = heard.response;

        if (page == NULL) {
            json_decref(values);
            kl_graph_failed(x, &heard);
            return;
        }
        for (size_t i = 0; i < page->n_groups; i++) {
            if (prefix == NULL || strncasecmp(page->groups[i]->name, prefix, strlen(prefix)) == 0) {
                (void)json_array_append_new(values, kl_graph_group_json(x, page->groups[i]));
            }
        }
        r.page_token = page->next_page_token;
    } while (prefix != NULL && r.page_token[0] != '\0');
    kl_graph_answer_list(x, values, r.page_token);
}

void kl_graph_group_list(struct kl_exchange *x)
{
    static const char *const known[] = {"displayName", "startswith()", "mailNickname", NULL};
    const Kluis__V1__PrincipalGroup *g;
    struct kl_odata filter;
    const char *prefix;
    const char *name;
    json_t *values;
    bool failed;

    if (!kl_odata_read(x, known, &filter)) {
        return;
    }
    /* kluis stores no mail nickname. az sends it beside the name, which is unique. */
    prefix = kl_odata_get(&filter, "startswith()");
    name = kl_odata_get(&filter, "displayName");
    name = name == NULL ? kl_odata_get(&filter, "mailNickname") : name;
    if (name == NULL) {
        search(x, prefix);
        return;
    }
    g = kl_graph_group_find(x, name, &failed);
    if (failed) {
        return;
    }
    values = json_array();
    if (g != NULL && strcasecmp(g->name, name) == 0 &&
        (prefix == NULL || strncasecmp(name, prefix, strlen(prefix)) == 0)) {
        (void)json_array_append_new(values, kl_graph_group_json(x, g));
    }
    kl_graph_answer_list(x, values, "");
}

void kl_graph_group_post(struct kl_exchange *x)
{
    Kluis__V1__PrincipalGroupCreateRequest r = KLUIS__V1__PRINCIPAL_GROUP_CREATE_REQUEST__INIT;
    const Kluis__V1__PrincipalGroupCreateResponse *made;
    struct kl_arm_heard heard;
    bool security = true;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "displayName", &r.name);
    kl_data_text(x, x->json, "description", &r.description);
    kl_data_text(x, x->json, "issuer", &r.issuer);
    kl_data_text(x, x->json, "claimValue", &r.claim_value);
    kl_data_bool(x, x->json, "securityEnabled", &security);
    if (r.name[0] == '\0') {
        kl_data_wrong(x, "displayName", "present and be a string");
    }
    if (!security) {
        kl_data_wrong(x, "securityEnabled", "true, because every group can be given roles");
    }
    kl_data_accept(x, x->json, "@odata.type mailEnabled mailNickname");
    kl_data_refuse_unread(x, x->json);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    heard = kl_arm_call(x, KL_RPC(PrincipalGroups, Create), &r.base);
    made = heard.response;
    if (made == NULL) {
        group_failed(x, &heard, "");
    } else {
        kl_gate_answer(x, 201, "", kl_graph_group_json(x, made->group));
    }
}

void kl_graph_group_delete(struct kl_exchange *x)
{
    Kluis__V1__PrincipalGroupDeleteRequest r = KLUIS__V1__PRINCIPAL_GROUP_DELETE_REQUEST__INIT;

    r.group = kl_arm_packed(x->args[0]);
    answer_change(x, kl_arm_call(x, KL_RPC(PrincipalGroups, Delete), &r.base), "");
}

/* ---- members ---- */

static json_t *member_json(const Kluis__V1__PrincipalGroupMember *m)
{
    const bool user = strcmp(m->kind, "user") == 0;

    return json_pack("{s:s, s:s, s:s, s:s}", "@odata.type",
                     user ? "#microsoft.graph.user" : "#microsoft.graph.servicePrincipal", "id",
                     m->id, "displayName", m->name, user ? "userPrincipalName" : "appId",
                     user ? m->name : m->app_id);
}

void kl_graph_member_list(struct kl_exchange *x)
{
    static const char *const known[] = {NULL};
    Kluis__V1__PrincipalGroupListMembersRequest r =
        KLUIS__V1__PRINCIPAL_GROUP_LIST_MEMBERS_REQUEST__INIT;
    const Kluis__V1__PrincipalGroupListMembersResponse *page;
    struct kl_arm_heard heard;
    struct kl_odata filter;
    json_t *values;

    if (!kl_odata_read(x, known, &filter)) {
        return;
    }
    r.group = kl_arm_packed(x->args[0]);
    r.page_size = KL_PAGE_MAX;
    r.page_token = kl_arm_packed(kl_gate_query(x, "$skiptoken"));
    heard = kl_arm_call(x, KL_RPC(PrincipalGroups, ListMembers), &r.base);
    page = heard.response;
    if (page == NULL) {
        group_failed(x, &heard, "");
        return;
    }
    values = json_array();
    for (size_t i = 0; i < page->n_members; i++) {
        (void)json_array_append_new(values, member_json(page->members[i]));
    }
    kl_graph_answer_list(x, values, page->next_page_token);
}

void kl_graph_member_add(struct kl_exchange *x)
{
    Kluis__V1__PrincipalGroupMemberRequest r = KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
    char *url = kl_arm_packed("");
    char *slash;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "@odata.id", &url);
    slash = strrchr(url, '/');
    if (slash == NULL || slash[1] == '\0') {
        kl_data_wrong(x, "@odata.id", "a URL that ends with /directoryObjects/ID");
    } else {
        r.member = slash + 1;
    }
    kl_data_refuse_unread(x, x->json);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    r.group = kl_arm_packed(x->args[0]);
    answer_change(x, kl_arm_call(x, KL_RPC(PrincipalGroups, AddMember), &r.base), r.member);
}

void kl_graph_member_remove(struct kl_exchange *x)
{
    Kluis__V1__PrincipalGroupMemberRequest r = KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;

    r.group = kl_arm_packed(x->args[0]);
    r.member = kl_arm_packed(x->args[1]);
    answer_change(x, kl_arm_call(x, KL_RPC(PrincipalGroups, RemoveMember), &r.base), r.member);
}

/* Sends those of the ids in {"groupIds": […]} that are local groups of the principal. */
void kl_graph_member_check(struct kl_exchange *x)
{
    Kluis__V1__PrincipalGroupListRequest r = KLUIS__V1__PRINCIPAL_GROUP_LIST_REQUEST__INIT;
    const Kluis__V1__PrincipalGroupListResponse *groups;
    struct kl_arm_heard heard;
    json_t *values;
    char **ids = NULL;
    size_t n = 0;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_texts(x, x->json, "groupIds", &n, &ids);
    if (n == 0 || n > CHECKED_MAX) {
        kl_data_wrong(x, "groupIds", "an array of 1 to 20 ids");
    }
    if (kl_arm_is_wrong(x)) {
        return;
    }
    r.member = kl_arm_packed(x->args[0]);
    r.page_size = KL_PAGE_MAX; /* One page holds all local groups of a principal. */
    heard = kl_arm_call(x, KL_RPC(PrincipalGroups, List), &r.base);
    groups = heard.response;
    if (groups == NULL) {
        group_failed(x, &heard, x->args[0]);
        return;
    }
    values = json_array();
    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; k < groups->n_groups; k++) {
            if (strcasecmp(ids[i], groups->groups[k]->id) == 0) {
                (void)json_array_append_new(values, json_string(ids[i]));
            }
        }
    }
    kl_graph_answer_list(x, values, "");
}
