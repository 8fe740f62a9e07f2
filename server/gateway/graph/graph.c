/*
 * Serves the Microsoft Graph lookups that az uses to identify principals. Every caller may look up
 * itself; looking up others requires permission to read principals.
 */
#include "server/gateway/graph/graph.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/names.h"
#include "server/gateway/odata.h"

#include <strings.h>

/* ---- principals as JSON ---- */

/* Returns a principal's credentials of one kind, "secret" or "certificate", as a JSON array. */
static json_t *credentials_json(struct kl_exchange *x, const Kluis__V1__Principal *p,
                                const char *kind)
{
    json_t *out = json_array();

    for (size_t i = 0; i < p->n_credentials; i++) {
        if (strcmp(p->credentials[i]->kind, kind) == 0) {
            (void)json_array_append_new(out, kl_graph_credential_json(x, p->credentials[i]));
        }
    }
    return out;
}

json_t *kl_graph_credential_json(struct kl_exchange *x, const Kluis__V1__Credential *c)
{
    json_t *out =
        json_pack("{s:s, s:s, s:s, s:s}", "keyId", c->id, "displayName", c->name, "startDateTime",
                  kl_arm_time(x, c->created_ms), "endDateTime", kl_arm_time(x, c->expires_ms));

    if (strcmp(c->kind, "certificate") == 0) {
        (void)json_object_set_new(out, "type", json_string("AsymmetricX509Cert"));
        (void)json_object_set_new(out, "usage", json_string("Verify"));
    } else {
        (void)json_object_set_new(out, "hint", json_string(c->hint));
    }
    return out;
}

/* A principal is either a user or a service. A service is shown both as a service principal and as
 * an application, with the same id. */
json_t *kl_graph_principal_json(struct kl_exchange *x, const Kluis__V1__Principal *p,
                                bool application)
{
    json_t *out = json_pack("{s:s, s:s, s:b}", "id", p->id, "displayName", p->name,
                            "accountEnabled", !p->disabled);

    if (strcmp(p->kind, "user") == 0) {
        (void)json_object_set_new(out, "@odata.type", json_string("#microsoft.graph.user"));
        (void)json_object_set_new(out, "userPrincipalName", json_string(p->name));
        return out;
    }
    (void)json_object_set_new(out, "appId", json_string(p->app_id));
    (void)json_object_set_new(out, "passwordCredentials", credentials_json(x, p, "secret"));
    (void)json_object_set_new(out, "keyCredentials", credentials_json(x, p, "certificate"));
    if (application) {
        (void)json_object_set_new(out, "@odata.type", json_string("#microsoft.graph.application"));
        (void)json_object_set_new(out, "identifierUris", json_array());
        return out;
    }
    (void)json_object_set_new(out, "@odata.type", json_string("#microsoft.graph.servicePrincipal"));
    (void)json_object_set_new(out, "appDisplayName", json_string(p->name));
    (void)json_object_set_new(out, "servicePrincipalNames", json_pack("[s]", p->app_id));
    (void)json_object_set_new(out, "servicePrincipalType", json_string("Application"));
    return out;
}

/* ---- finding a principal ---- */

enum kind { ANY, USER, SERVICE, APPLICATION };

static bool is_kind(enum kind kind, const Kluis__V1__Principal *p)
{
    return kind == ANY || (kind == USER) == (strcmp(p->kind, "user") == 0);
}

static bool is_named(const Kluis__V1__Principal *p, const char *who)
{
    return who[0] != '\0' && (strcasecmp(p->id, who) == 0 || strcasecmp(p->app_id, who) == 0 ||
                              strcasecmp(p->name, who) == 0);
}

/* Returns the caller's client id from the "appid" claim of its token, or "" if there is none. The
 * token must already have been verified. */
static const char *own_app_id(struct kl_exchange *x)
{
    const char *token = kl_http_header(x->head, "Authorization");
    const char *claims = token == NULL ? NULL : strchr(token, '.');
    const size_t n = claims == NULL ? 0 : strcspn(claims + 1, ".");
    uint8_t *text = kl_arena_alloc(&x->arena, n + 3);
    const char *app_id = "";
    size_t len = 0;
    json_t *json;

    if (n == 0 || text == NULL || !kl_base64url_decode(kl_bytes_of(claims + 1, n), text, &len)) {
        return "";
    }
    json = json_loadb((const char *)text, len, 0, NULL);
    if (json_is_string(json_object_get(json, "appid"))) {
        app_id = kl_gate_text(x, "%s", json_string_value(json_object_get(json, "appid")));
    }
    json_decref(json);
    return app_id;
}

/* Returns the caller's own principal, or NULL if the caller is not a principal. If the lookup
 * fails, answers the request and sets *failed. */
static const Kluis__V1__Principal *self(struct kl_exchange *x, bool *failed)
{
    const Kluis__V1__WhoamiResponse *who = kl_arm_who(x);
    Kluis__V1__Principal *p = NULL;

    *failed = who == NULL;
    if (who != NULL && who->principal_id[0] != '\0') {
        p = kl_arena_alloc(&x->arena, sizeof *p);
    }
    if (p != NULL) {
        *p = (Kluis__V1__Principal)KLUIS__V1__PRINCIPAL__INIT;
        p->id = who->principal_id;
        p->kind = who->kind;
        p->name = who->name;
        p->app_id = strcmp(who->kind, "user") == 0 ? p->app_id : kl_arm_packed(own_app_id(x));
    }
    return p;
}

void kl_graph_not_found(struct kl_exchange *x, const char *id)
{
    kl_gate_refuse(x, 404, "Request_ResourceNotFound", NULL,
                   "Resource '%s' does not exist or one of its queried reference-property objects "
                   "are not present.",
                   id);
}

void kl_graph_failed(struct kl_exchange *x, const struct kl_arm_heard *heard)
{
    if (heard->status == KL_FORBIDDEN) {
        kl_gate_refuse(x, 403, "Authorization_RequestDenied", NULL,
                       "Insufficient privileges to complete the operation.");
    } else if (heard->status == KL_NOT_FOUND) {
        kl_graph_not_found(x, x->args[0] == NULL ? "" : x->args[0]);
    } else {
        kl_arm_failed(x, heard);
    }
}

const Kluis__V1__Principal *kl_graph_find(struct kl_exchange *x, const char *who, bool *failed)
{
    Kluis__V1__PrincipalGetRequest r = KLUIS__V1__PRINCIPAL_GET_REQUEST__INIT;
    struct kl_arm_heard heard;
    const Kluis__V1__Principal *own;

    *failed = false;
    r.id = kl_arm_packed(who);
    heard = kl_arm_call(x, KL_RPC(Principals, Get), &r.base);
    if (heard.status == KL_OK) {
        return ((const Kluis__V1__PrincipalGetResponse *)heard.response)->principal;
    }
    if (heard.status == KL_NOT_FOUND || heard.status == KL_INVALID_ARGUMENT) {
        return NULL;
    }
    if (heard.status == KL_FORBIDDEN) {
        own = self(x, failed);
        if (*failed || (own != NULL && is_named(own, who))) {
            return own;
        }
    }
    kl_graph_failed(x, &heard);
    *failed = true;
    return NULL;
}

/* ---- getting one principal ---- */

static void get_one(struct kl_exchange *x)
{
    const enum kind kind = (enum kind)x->route->what;
    bool failed;
    const Kluis__V1__Principal *p = kl_graph_find(x, x->args[0], &failed);

    if (failed) {
        return;
    }
    if (p == NULL || !is_kind(kind, p)) {
        kl_graph_not_found(x, x->args[0]);
        return;
    }
    kl_gate_answer(x, 200, "", kl_graph_principal_json(x, p, kind == APPLICATION));
}

static void get_me(struct kl_exchange *x)
{
    bool failed;
    const Kluis__V1__Principal *p = self(x, &failed);

    if (failed) {
        return;
    }
    if (p == NULL || !is_kind(USER, p)) {
        kl_gate_refuse(x, 400, "BadRequest", NULL,
                       "/me request is only valid with delegated authentication flow.");
        return;
    }
    kl_gate_answer(x, 200, "", kl_graph_principal_json(x, p, false));
}

static void change_password(struct kl_exchange *x)
{
    Kluis__V1__PrincipalChangePasswordRequest r =
        KLUIS__V1__PRINCIPAL_CHANGE_PASSWORD_REQUEST__INIT;
    struct kl_arm_heard heard;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "currentPassword", &r.current_password);
    kl_data_text(x, x->json, "newPassword", &r.password);
    kl_data_refuse_unread(x, x->json);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    heard = kl_arm_call(x, KL_RPC(Principals, ChangePassword), &r.base);
    if (heard.status == KL_OK) {
        kl_gate_answer(x, 204, "", NULL);
    } else if (heard.status == KL_INVALID_ARGUMENT) {
        kl_gate_refuse(x, 400, "BadRequest", NULL, "The password was not changed: %s.",
                       kl_gate_explanation(heard.reply));
    } else {
        kl_graph_failed(x, &heard);
    }
}

/* ---- lists ---- */

void kl_graph_answer_list(struct kl_exchange *x, json_t *values, const char *token)
{
    json_t *out = json_pack(
        "{s:s, s:o}", "@odata.context",
        kl_gate_text(x, "%s/v1.0/$metadata#directoryObjects", kl_gate_url(x, KL_FRONT_GRAPH)),
        "value", values);

    if (token[0] != '\0') {
        (void)json_object_set_new(
            out, "@odata.nextLink",
            json_string(kl_gate_text(x, "%s%s?$skiptoken=%s", kl_gate_url(x, KL_FRONT_GRAPH),
                                     x->head->path, token)));
    }
    kl_gate_answer(x, 200, "", out);
}

/* Filter for a list of principals. */
struct search {
    enum kind kind;
    const char *name; /* The display name to match; NULL matches any name. */
    bool begins;      /* Match `name` as a prefix. */
};

static bool fits(const struct search *s, const Kluis__V1__Principal *p)
{
    return is_kind(s->kind, p) &&
           (s->name == NULL || (s->begins ? strncasecmp(p->name, s->name, strlen(s->name)) == 0
                                          : strcasecmp(p->name, s->name) == 0));
}

/* Sends all principals that match the name, or one page of principals if no name is given. */
static void search(struct kl_exchange *x, const struct search *s)
{
    Kluis__V1__PrincipalListRequest r = KLUIS__V1__PRINCIPAL_LIST_REQUEST__INIT;
    json_t *values = json_array();

    r.page_size = KL_PAGE_MAX;
    r.page_token = kl_arm_packed(kl_gate_query(x, "$skiptoken"));
    do {
        const struct kl_arm_heard heard = kl_arm_call(x, KL_RPC(Principals, List), &r.base);
        const Kluis__V1__PrincipalListResponse *page = heard.response;

        if (page == NULL) {
            json_decref(values);
            kl_graph_failed(x, &heard);
            return;
        }
        for (size_t i = 0; i < page->n_principals; i++) {
            const Kluis__V1__Principal *p = page->principals[i];

            if (fits(s, p)) {
                (void)json_array_append_new(values,
                                            kl_graph_principal_json(x, p, s->kind == APPLICATION));
            }
        }
        r.page_token = page->next_page_token;
    } while (s->name != NULL && r.page_token[0] != '\0');
    kl_graph_answer_list(x, values, r.page_token);
}

/* Lists principals. A filter on the display name may match several; any other filter identifies at
 * most one. */
static void list(struct kl_exchange *x)
{
    static const char *const known[] = {"appId",
                                        "servicePrincipalNames/any()",
                                        "displayName",
                                        "startswith()",
                                        "userPrincipalName",
                                        "id",
                                        NULL};
    struct search s = {.kind = (enum kind)x->route->what};
    const Kluis__V1__Principal *p;
    struct kl_odata filter;
    json_t *values;
    bool failed;

    if (!kl_odata_read(x, known, &filter)) {
        return;
    }
    s.name = kl_odata_get(&filter, "startswith()");
    s.begins = s.name != NULL;
    s.name = s.begins ? s.name : kl_odata_get(&filter, "displayName");
    if (filter.n == 0 || s.name != NULL) {
        search(x, &s);
        return;
    }
    p = kl_graph_find(x, filter.terms[0].value, &failed);
    if (failed) {
        return;
    }
    values = json_array();
    if (p != NULL && is_kind(s.kind, p)) {
        (void)json_array_append_new(values, kl_graph_principal_json(x, p, s.kind == APPLICATION));
    }
    kl_graph_answer_list(x, values, "");
}

/* Returns the principal or group with this object id as JSON, or NULL if there is none. If the
 * lookup fails, answers the request and sets *failed. */
static json_t *directory_object(struct kl_exchange *x, const char *id, bool *failed)
{
    const Kluis__V1__Principal *p = kl_graph_find(x, id, failed);
    const Kluis__V1__PrincipalGroup *g =
        *failed || p != NULL ? NULL : kl_graph_group_find(x, id, failed);

    if (p != NULL && strcasecmp(p->id, id) == 0) {
        return kl_graph_principal_json(x, p, false);
    }
    return g != NULL && strcasecmp(g->id, id) == 0 ? kl_graph_group_json(x, g) : NULL;
}

static void get_directory_object(struct kl_exchange *x)
{
    bool failed;
    json_t *found = directory_object(x, x->args[0], &failed);

    if (found != NULL) {
        kl_gate_answer(x, 200, "", found);
    } else if (!failed) {
        kl_graph_not_found(x, x->args[0]);
    }
}

enum { IDS_MAX = 1000 };

/* Serves getByIds: sends the principals and groups listed in {"ids": […]}, and skips ids that do
 * not exist. */
static void get_by_ids(struct kl_exchange *x)
{
    json_t *values;
    char **ids = NULL;
    size_t n = 0;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_texts(x, x->json, "ids", &n, &ids);
    if (n == 0 || n > IDS_MAX) {
        kl_data_wrong(x, "ids", "an array of 1 to 1000 ids");
    }
    if (kl_arm_is_wrong(x)) {
        return;
    }
    values = json_array();
    for (size_t i = 0; i < n; i++) {
        bool failed;
        json_t *found = directory_object(x, ids[i], &failed);

        if (failed) {
            json_decref(values);
            return;
        }
        if (found != NULL) {
            (void)json_array_append_new(values, found);
        }
    }
    kl_graph_answer_list(x, values, "");
}

#define ROUTE(verb, place, function, first, kind)                                                  \
    {                                                                                              \
        .method = (verb), .path = (place), .serve = (function), .rpc = (first), .blocks = true,    \
        .what = (kind)                                                                             \
    }

const struct kl_gate_route kl_graph_routes[] = {
    ROUTE("GET", "/v1.0/me", get_me, NULL, USER),
    ROUTE("POST", "/v1.0/me/changePassword", change_password, KL_RPC(Principals, ChangePassword),
          USER),
    ROUTE("GET", "/v1.0/users", list, KL_RPC(Principals, List), USER),
    ROUTE("GET", "/v1.0/users/{id}", get_one, KL_RPC(Principals, Get), USER),
    ROUTE("GET", "/v1.0/servicePrincipals", list, KL_RPC(Principals, List), SERVICE),
    ROUTE("GET", "/v1.0/servicePrincipals/{id}", get_one, KL_RPC(Principals, Get), SERVICE),
    ROUTE("GET", "/v1.0/applications", list, KL_RPC(Principals, List), APPLICATION),
    ROUTE("GET", "/v1.0/applications/{id}", get_one, KL_RPC(Principals, Get), APPLICATION),
    ROUTE("POST", "/v1.0/applications", kl_graph_application_post, KL_RPC(Principals, Create), ANY),
    ROUTE("PATCH", "/v1.0/applications/{id}", kl_graph_patch, KL_RPC(Principals, Get), ANY),
    ROUTE("DELETE", "/v1.0/applications/{id}", kl_graph_delete, KL_RPC(Principals, Delete), ANY),
    ROUTE("POST", "/v1.0/applications/{id}/addPassword", kl_graph_password_add,
          KL_RPC(Principals, AddCredential), ANY),
    ROUTE("POST", "/v1.0/applications/{id}/removePassword", kl_graph_password_remove,
          KL_RPC(Principals, RemoveCredential), ANY),
    ROUTE("POST", "/v1.0/servicePrincipals", kl_graph_service_post, KL_RPC(Principals, Get), ANY),
    ROUTE("PATCH", "/v1.0/servicePrincipals/{id}", kl_graph_patch, KL_RPC(Principals, Get), ANY),
    ROUTE("DELETE", "/v1.0/servicePrincipals/{id}", kl_graph_delete, KL_RPC(Principals, Delete),
          ANY),
    ROUTE("POST", "/v1.0/servicePrincipals/{id}/addPassword", kl_graph_password_add,
          KL_RPC(Principals, AddCredential), ANY),
    ROUTE("POST", "/v1.0/servicePrincipals/{id}/removePassword", kl_graph_password_remove,
          KL_RPC(Principals, RemoveCredential), ANY),
    ROUTE("GET", "/v1.0/directoryObjects/{id}", get_directory_object, KL_RPC(Principals, Get), ANY),
    ROUTE("POST", "/v1.0/directoryObjects/getByIds", get_by_ids, KL_RPC(Principals, Get), ANY),
    /* PowerShell uses the qualified name of the action. */
    ROUTE("POST", "/v1.0/directoryObjects/microsoft.graph.getByIds", get_by_ids,
          KL_RPC(Principals, Get), ANY),
    ROUTE("POST", "/v1.0/directoryObjects/{id}/checkMemberGroups", kl_graph_member_check,
          KL_RPC(PrincipalGroups, List), ANY),
    ROUTE("GET", "/v1.0/groups", kl_graph_group_list, KL_RPC(PrincipalGroups, List), ANY),
    ROUTE("POST", "/v1.0/groups", kl_graph_group_post, KL_RPC(PrincipalGroups, Create), ANY),
    ROUTE("GET", "/v1.0/groups/{id}", kl_graph_group_get, KL_RPC(PrincipalGroups, Get), ANY),
    ROUTE("DELETE", "/v1.0/groups/{id}", kl_graph_group_delete, KL_RPC(PrincipalGroups, Delete),
          ANY),
    ROUTE("GET", "/v1.0/groups/{id}/members", kl_graph_member_list,
          KL_RPC(PrincipalGroups, ListMembers), ANY),
    ROUTE("POST", "/v1.0/groups/{id}/members/$ref", kl_graph_member_add,
          KL_RPC(PrincipalGroups, AddMember), ANY),
    ROUTE("DELETE", "/v1.0/groups/{id}/members/{member}/$ref", kl_graph_member_remove,
          KL_RPC(PrincipalGroups, RemoveMember), ANY),
    {.path = NULL},
};
