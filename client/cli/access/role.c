/* Implements the `kluis role definition` and `kluis role assignment` commands. */
#include "client/cli/access/access.h"
#include "client/cli/commands.h"
#include "client/cli/rpc/rpc.h"

#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/json_reader.h"
#include "common/names.h"

#include <stddef.h>
#include <string.h>
#include <strings.h>

/* ---------------------------------------------------------------- definitions as JSON */

static json_t *role_json(const Kluis__V1__RoleDefinition *r)
{
    json_t *permission = kl_cli_must(
        json_pack("{s:o,s:o,s:o,s:o}", "actions", kl_cli_pb_texts(r->actions, r->n_actions),
                  "notActions", kl_cli_pb_texts(r->not_actions, r->n_not_actions), "dataActions",
                  kl_cli_pb_texts(r->data_actions, r->n_data_actions), "notDataActions",
                  kl_cli_pb_texts(r->not_data_actions, r->n_not_data_actions)));
    json_t *scopes = kl_cli_pb_texts(r->assignable_scopes, r->n_assignable_scopes);

    if (r->condition[0] != '\0') {
        kl_cli_put(permission, "condition", kl_cli_text(r->condition));
        kl_cli_put(permission, "conditionVersion", kl_cli_text("2.0"));
    }
    return kl_cli_must(json_pack(
        "{s:o,s:o,s:o,s:s,s:o,s:[o],s:o,s:s,s:o,s:o}", "id", kl_cli_text(r->id), "name",
        kl_cli_text(r->id), "roleName", kl_cli_text(r->name), "roleType",
        r->built_in ? "BuiltInRole" : "CustomRole", "description", kl_cli_text(r->description),
        "permissions", permission, "assignableScopes", scopes, "type",
        "Microsoft.Authorization/roleDefinitions", "createdOn", kl_cli_date(r->created_ms / 1000),
        "updatedOn", kl_cli_date(r->updated_ms / 1000)));
}

static void add_roles(struct kl_cli *cli, json_t *list, const void *answer)
{
    const Kluis__V1__RoleListDefinitionsResponse *r = answer;
    const char *name = cli->args.text[KL_OPT_NAME];

    for (size_t i = 0; i < r->n_roles; i++) {
        const Kluis__V1__RoleDefinition *role = r->roles[i];

        if ((name == NULL || strcasecmp(name, role->name) == 0 ||
             strcasecmp(name, role->id) == 0) &&
            (!cli->args.given[KL_OPT_CUSTOM] || !role->built_in)) {
            kl_cli_append(list, role_json(role));
        }
    }
}

static enum kluis_status list_roles(struct kl_cli *cli, json_t **out)
{
    Kluis__V1__RoleListDefinitionsRequest message = KLUIS__V1__ROLE_LIST_DEFINITIONS_REQUEST__INIT;
    const struct kl_cli_pages pages = {
        KL_RPC(Roles, ListDefinitions),
        &message,
        &message.page_token,
        offsetof(Kluis__V1__RoleListDefinitionsResponse, next_page_token),
        add_roles,
    };

    return kl_cli_pages(cli, &pages, out);
}

int kl_cli_role_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {
        {"NAME", "roleName"}, {"TYPE", "roleType"}, {"ID", "id"}, {"DESCRIPTION", "description"}};
    json_t *list = NULL;
    enum kluis_status st = list_roles(cli, &list);

    return st == KLUIS_OK ? kl_cli_print(cli, list, KL_CLI_COLUMNS(rows)) : kl_cli_failed(cli, st);
}

/* The functions below read a role definition from JSON. They accept az's input format ("Name",
 * "Actions") and its output format ("roleName", "permissions": [{"actions": ...}]). The Azure
 * portal and the REST API wrap the latter in "properties". */
enum { ACTIONS, NOT_ACTIONS, DATA_ACTIONS, NOT_DATA_ACTIONS, SCOPES, LISTS };
/* Larger than the limit for a role's lists, which the cluster enforces. */
enum { ENTRIES_MAX = 128 };

struct lists {
    char *texts[LISTS][ENTRIES_MAX];
    size_t n[LISTS];
};

struct reading {
    struct kl_cli *cli;
    struct kl_json_reader reader;
    struct lists *lists;
    size_t blocks; /* how many objects listed actions: the document, and entries of "permissions" */
    int code;      /* the exit code of the first error */
};

static void refuse(struct reading *r, const char *member, const char *why)
{
    if (r->code == KL_CLI_OK) {
        r->code =
            kl_cli_complain(r->cli, KL_CLI_BAD_INPUT, "%s: %s: %s",
                            kl_cli_document_name(r->cli, KL_OPT_ROLE_DEFINITION), member, why);
    }
}

/* Appends the entries of one list member of `in` to r->lists, and returns how many there are. */
static size_t take_list(struct reading *r, const json_t *in, size_t which)
{
    static const char *const names[LISTS] = {"actions", "notActions", "dataActions",
                                             "notDataActions", "assignableScopes"};
    const json_t *value = kl_json_get(&r->reader, in, names[which]);
    struct lists *lists = r->lists;

    if (value != NULL && !json_is_array(value) && !json_is_null(value)) {
        refuse(r, names[which], "the value must be a list");
    }
    for (size_t i = 0; i < json_array_size(value); i++) {
        const char *text = json_string_value(json_array_get(value, i));

        if (text == NULL || lists->n[which] == ENTRIES_MAX) {
            refuse(r, names[which], "the value must be a list of up to 100 strings");
            break;
        }
        lists->texts[which][lists->n[which]++] = kl_cli_strdup(r->cli, text);
    }
    return json_array_size(value);
}

/* Reads the four lists of actions from the document itself or from an entry of its permissions. */
static void take_block(struct reading *r, const json_t *in)
{
    size_t entries = 0;

    for (size_t which = ACTIONS; which <= NOT_DATA_ACTIONS; which++) {
        entries += take_list(r, in, which);
    }
    r->blocks += entries != 0;
    if (!kl_json_is_empty(kl_json_get(&r->reader, in, "condition"))) {
        refuse(r, "condition",
               "conditions of custom roles are not evaluated, so the role would allow too much; to "
               "limit which roles a holder assigns, use Key Vault Data Access Administrator");
    }
    kl_json_accept(&r->reader, in, "conditionVersion");
}

static void take_permissions(struct reading *r, const json_t *document)
{
    const json_t *permissions = kl_json_get(&r->reader, document, "permissions");

    take_block(r, document);
    if (permissions != NULL && !json_is_array(permissions) && !json_is_null(permissions)) {
        refuse(r, "permissions", "the value must be a list of objects");
    }
    for (size_t i = 0; i < json_array_size(permissions); i++) {
        if (!json_is_object(json_array_get(permissions, i))) {
            refuse(r, "permissions", "the value must be a list of objects");
        }
        take_block(r, json_array_get(permissions, i));
    }
    /* In Azure an exclusion applies only to its own permissions entry, but kluis stores one merged
     * entry for each role. */
    if (r->blocks > 1 && r->lists->n[NOT_ACTIONS] + r->lists->n[NOT_DATA_ACTIONS] != 0) {
        refuse(r, "permissions",
               "several entries cannot be merged when one of them excludes actions; write one "
               "entry, or one role for each");
    }
}

/* Reads a string member into *out, which is left unchanged if the member is missing or null. */
static void take_text(struct reading *r, const json_t *document, const char *name, char **out)
{
    const json_t *value = kl_json_get(&r->reader, document, name);
    const char *text = json_string_value(value);

    if (text != NULL) {
        *out = kl_cli_strdup(r->cli, text);
    } else if (value != NULL && !json_is_null(value)) {
        refuse(r, name, "the value must be a string");
    }
}

static void take_document(struct reading *r, const json_t *document,
                          Kluis__V1__RoleDefinition *role)
{
    const json_t *properties = kl_json_get(&r->reader, document, "properties");
    const json_t *in =
        json_is_object(properties) && !kl_json_is_empty(properties) ? properties : document;
    struct kl_json_unread unread;

    if (in == document && !kl_json_is_empty(properties)) {
        refuse(r, "properties", "the value must be an object");
    }
    /* If "roleName" is also present, "name" is the role's id and is overwritten on the next
     * line. */
    take_text(r, document, "name", &role->name);
    take_text(r, in, "roleName", &role->name);
    take_text(r, in, "description", &role->description);
    take_text(r, document, "id", &role->id);
    if (strrchr(role->id, '/') != NULL) { /* A full resource id ends with the role's id. */
        role->id = strrchr(role->id, '/') + 1;
    }
    take_permissions(r, in);
    (void)take_list(r, in, SCOPES);
    /* These members appear in listings and restrict nothing, so they are accepted and ignored. */
    kl_json_accept(&r->reader, document, "type");
    kl_json_accept(&r->reader, in,
                   "isCustom roleType type createdOn updatedOn createdBy updatedBy");
    if (r->reader.twice != NULL) {
        refuse(r, r->reader.twice, "the member is given twice, in different spellings; keep one");
    }
    if (kl_json_unread(&r->reader, document, &unread)) {
        refuse(r, unread.path,
               "the member is not supported and would have no effect; use only Name, Description, "
               "Id, Actions, NotActions, DataActions, NotDataActions and AssignableScopes");
    }
}

static int read_role(struct kl_cli *cli, Kluis__V1__RoleDefinition *role, struct lists *lists)
{
    struct reading r = {.cli = cli, .reader.skip_underscores = true, .lists = lists};
    json_t *document = NULL;

    r.code = kl_cli_document(cli, KL_OPT_ROLE_DEFINITION, &document);
    if (r.code == KL_CLI_OK) {
        take_document(&r, document, role);
    }
    kl_json_reader_done(&r.reader);
    json_decref(document);
    role->actions = lists->texts[ACTIONS];
    role->n_actions = lists->n[ACTIONS];
    role->not_actions = lists->texts[NOT_ACTIONS];
    role->n_not_actions = lists->n[NOT_ACTIONS];
    role->data_actions = lists->texts[DATA_ACTIONS];
    role->n_data_actions = lists->n[DATA_ACTIONS];
    role->not_data_actions = lists->texts[NOT_DATA_ACTIONS];
    role->n_not_data_actions = lists->n[NOT_DATA_ACTIONS];
    role->assignable_scopes = lists->texts[SCOPES];
    role->n_assignable_scopes = lists->n[SCOPES];
    return r.code;
}

/* ---------------------------------------------------------------- definitions: changes */

/* Returns the id of the custom role with this name or id. On failure, prints the error, sets *code
 * and returns NULL. */
static const char *own_role(struct kl_cli *cli, const char *name, int *code)
{
    json_t *list = NULL;
    const char *id = NULL;
    enum kluis_status st;

    cli->args.text[KL_OPT_NAME] = name;
    cli->args.given[KL_OPT_CUSTOM] = true;
    st = list_roles(cli, &list);
    if (st != KLUIS_OK) {
        *code = kl_cli_failed(cli, st);
        return NULL;
    }
    id = json_string_value(json_object_get(json_array_get(list, 0), "id"));
    id = kl_cli_strdup(cli, id);
    json_decref(list);
    if (id == NULL) {
        *code = kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                                "NOT_FOUND: there is no custom role \"%s\"; run kluis role "
                                "definition list --custom-role-only to list them",
                                name);
    }
    return id;
}

/* Creates or updates a role and prints it. `new_id` is the id to give a new role, or NULL. */
static int set_role(struct kl_cli *cli, const char *new_id, Kluis__V1__RoleDefinition *role)
{
    static const struct kl_cli_column one[] = {
        {"Name", "roleName"},
        {"Id", "id"},
        {"Description", "description"},
        {"Actions", "permissions[0].actions"},
        {"NotActions", "permissions[0].notActions"},
        {"DataActions", "permissions[0].dataActions"},
        {"NotDataActions", "permissions[0].notDataActions"},
        {"AssignableScopes", "assignableScopes"},
    };
    Kluis__V1__RoleSetDefinitionRequest message = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;
    json_t *out;

    message.role = role;
    message.new_id = kl_cli_pb(new_id);
    st = kl_cli_rpc(cli, KL_RPC(Roles, SetDefinition), &message, NULL, 0, &response);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = role_json(((Kluis__V1__RoleSetDefinitionResponse *)response)->role);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}

/* Returns true if the text is a UUID that no role is known to have. */
static bool is_free_id(struct kl_cli *cli, const char *id)
{
    json_t *list = NULL;
    bool is_free;

    if (kl_subscription_check(id, NULL) != KL_OK) {
        return false;
    }
    cli->args.text[KL_OPT_NAME] = id;
    is_free = list_roles(cli, &list) == KLUIS_OK && json_array_size(list) == 0;
    cli->args.text[KL_OPT_NAME] = NULL;
    json_decref(list);
    return is_free;
}

int kl_cli_role_create(struct kl_cli *cli)
{
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    struct lists lists = {.n = {0}};
    int code = read_role(cli, &role, &lists);
    const char *id = role.id;

    /* A document copied from another role has that role's id, so an id is used only if it is
     * free. */
    role.id = kl_cli_pb(NULL);
    return code == KL_CLI_OK ? set_role(cli, is_free_id(cli, id) ? id : NULL, &role) : code;
}

int kl_cli_role_update(struct kl_cli *cli)
{
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    struct lists lists = {.n = {0}};
    int code = read_role(cli, &role, &lists);

    if (code == KL_CLI_OK) {
        role.id = kl_cli_pb(own_role(cli, role.id[0] == '\0' ? role.name : role.id, &code));
    }
    return code == KL_CLI_OK ? set_role(cli, NULL, &role) : code;
}

int kl_cli_role_delete(struct kl_cli *cli)
{
    Kluis__V1__RoleDeleteDefinitionRequest message =
        KLUIS__V1__ROLE_DELETE_DEFINITION_REQUEST__INIT;
    void *response = NULL;
    int code = KL_CLI_OK;
    enum kluis_status st;

    message.id = kl_cli_pb(own_role(cli, cli->args.text[KL_OPT_NAME], &code));
    if (code != KL_CLI_OK) {
        return code;
    }
    st = kl_cli_rpc(cli, KL_RPC(Roles, DeleteDefinition), &message, NULL, 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

/* ---------------------------------------------------------------- assignments */

/* Returns the name of the resource group in a scope, or JSON null if it has none. */
static json_t *group_json(const char *scope)
{
    static const char before[] = "/resourceGroups/";
    const char *group = strcasestr(scope, before);

    if (group == NULL) {
        return json_null();
    }
    group += strlen(before);
    return json_stringn(group, strcspn(group, "/"));
}

static json_t *assignment_json(const struct kluis_role_assignment *a)
{
    json_t *out = kl_cli_must(
        json_pack("{s:o,s:o,s:o,s:o,s:o,s:o,s:o}", "id", kl_cli_text(a->id), "principalId",
                  kl_cli_text(a->principal_id), "principalName", kl_cli_text(a->principal_name),
                  "roleDefinitionId", kl_cli_text(a->role_id), "roleDefinitionName",
                  kl_cli_text(a->role_name), "scope", kl_cli_text(a->scope), "createdOn",
                  kl_cli_date(a->created_ms / 1000)));

    kl_cli_put(out, "name", kl_cli_text(a->id));
    kl_cli_put(out, "type", json_string("Microsoft.Authorization/roleAssignments"));
    kl_cli_put(out, "resourceGroup", group_json(a->scope));
    kl_cli_put(out, "condition", json_null()); /* always null; conditions are not supported */
    kl_cli_put(out, "conditionVersion", json_null());
    return out;
}

/* Works like kl_cli_find_service(), and replaces the value of --assignee. Returns true at most
 * once, because the new value is an id. */
static bool assignee_is_service(struct kl_cli *cli, enum kluis_status *st)
{
    char *who = kl_cli_pb(cli->args.text[KL_OPT_ASSIGNEE]);

    if (!kl_cli_find_service(cli, &who, st)) {
        return false;
    }
    cli->args.text[KL_OPT_ASSIGNEE] = who;
    return true;
}

static bool is_within(const char *scope, const char *upper)
{
    const size_t n = strlen(upper);

    return n <= 1 || (strncasecmp(scope, upper, n) == 0 && (scope[n] == '\0' || scope[n] == '/'));
}

/* Returns true if a role is known to serve only for access to objects. Built-in roles are told by
 * their names, because the owner of a vault may not list roles. Key Vault Reader does not count,
 * because it is also assigned to show the vault itself. */
static bool is_for_objects(struct kl_cli *cli, const char *role)
{
    json_t *list = NULL;
    const json_t *permissions;
    bool found;

    if (kl_cli_skip(&role, "Key Vault Secrets ") || kl_cli_skip(&role, "Key Vault Crypto ") ||
        kl_cli_skip(&role, "Key Vault Certificate") ||
        strcmp(role, "Key Vault Administrator") == 0) {
        return true;
    }
    cli->args.text[KL_OPT_NAME] = role;
    if (list_roles(cli, &list) != KLUIS_OK) {
        return false;
    }
    permissions = json_array_get(json_object_get(json_array_get(list, 0), "permissions"), 0);
    found = permissions != NULL && json_array_size(json_object_get(permissions, "actions")) == 0;
    json_decref(list);
    return found;
}

/* Reports a created or deleted assignment at a vault or object that changes no access now. The
 * change stays, because it may prepare a switch to RBAC or a new vault. A vault that does not exist
 * yet, or that the caller may not read, is not reported. */
static void report_no_effect(struct kl_cli *cli, const json_t *assignment, bool created)
{
    static const char before[] = "/providers/Microsoft.KeyVault/vaults/";
    const char *scope = json_string_value(json_object_get(assignment, "scope"));
    const char *role = json_string_value(json_object_get(assignment, "roleDefinitionName"));
    const char *name = strcasestr(scope, before);
    struct kluis_vault *v = NULL;
    const char *group;

    if (name == NULL) {
        return;
    }
    name += strlen(before);
    name = kl_cli_copy_text(cli, name, strcspn(name, "/"));
    if (kluis_vault_get(cli->client, name, kl_cli_probe_ms(cli), &v) != KLUIS_OK) {
        return;
    }
    group = kl_cli_format(cli, "/subscriptions/%s/resourceGroups/%s", v->subscription,
                          v->resource_group);
    if (created && !is_within(scope, group)) {
        kl_cli_fall_short(cli,
                          "the assignment is stored, but has no effect, because the vault %s is in "
                          "%s; delete it, and use the id from kluis vault show as the scope",
                          name, group);
    } else if (is_within(scope, group) && !v->role_based && role != NULL &&
               is_for_objects(cli, role)) {
        kl_cli_fall_short(cli,
                          "the assignment is %s, but access to the objects stays the same while "
                          "the vault %s uses access policies; run kluis vault %s",
                          created ? "stored" : "deleted", name,
                          created ? "set-policy" : "delete-policy");
    }
    kluis_vault_free(v);
}

int kl_cli_assignment_create(struct kl_cli *cli)
{
    static const struct kl_cli_column one[] = {
        {"Principal", "principalName"},
        {"PrincipalId", "principalId"},
        {"Role", "roleDefinitionName"},
        {"Scope", "scope"},
        {"Id", "id"},
        {"Created", "createdOn"},
    };
    struct kluis_role_assignment_list *made = NULL;
    const char *const *text = cli->args.text;
    json_t *out;
    enum kluis_status st;

    do {
        st = kluis_role_assign(cli->client, text[KL_OPT_ASSIGNEE], text[KL_OPT_ROLE],
                               text[KL_OPT_SCOPE], 0, &made);
    } while (assignee_is_service(cli, &st));
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    out = assignment_json(&made->items[0]);
    kluis_role_assignment_list_free(made);
    report_no_effect(cli, out, true);
    return kl_cli_print(cli, out, KL_CLI_COLUMNS(one));
}

/* Selects role assignments, in addition to the options --role and --ids. */
struct selection {
    const char *scope; /* NULL selects every scope. */
    bool above, below; /* The assignments above or below `scope` match too. */
    /* The scope that the cluster is asked for, and at which the caller needs roles/read. */
    const char *asked;
    json_t *found;
};

static bool is_wanted(const struct kl_cli *cli, const struct selection *s,
                      const struct kluis_role_assignment *a)
{
    const char *role = cli->args.text[KL_OPT_ROLE];
    const char *id = cli->args.text[KL_OPT_ASSIGNMENT];

    return (s->scope == NULL || strcasecmp(s->scope, a->scope) == 0 ||
            (s->above && is_within(s->scope, a->scope)) ||
            (s->below && is_within(a->scope, s->scope))) &&
           (role == NULL || strcasecmp(role, a->role_name) == 0 ||
            strcasecmp(role, a->role_id) == 0) &&
           (id == NULL || strcasecmp(id, a->id) == 0);
}

static void add_assignments(struct kl_cli *cli, const struct selection *s,
                            const Kluis__V1__RoleListAssignmentsResponse *page)
{
    for (size_t i = 0; i < page->n_assignments; i++) {
        const Kluis__V1__RoleAssignment *from = page->assignments[i];
        const struct kluis_role_assignment a = {
            from->id,        from->principal_id, from->principal_name, from->role_id,
            from->role_name, from->scope,        from->created_ms};

        if (is_wanted(cli, s, &a)) {
            kl_cli_append(s->found, assignment_json(&a));
        }
    }
}

/* Appends the selected assignments of `assignee`, or of all assignees if that is NULL. */
static enum kluis_status find_assignments(struct kl_cli *cli, const struct selection *s,
                                          const char *assignee)
{
    Kluis__V1__RoleListAssignmentsRequest message = KLUIS__V1__ROLE_LIST_ASSIGNMENTS_REQUEST__INIT;
    enum kluis_status st;

    message.page_size = KL_PAGE_MAX;
    message.principal_id = kl_cli_pb(assignee);
    message.scope = kl_cli_pb(s->asked);
    message.related_scope = kl_cli_pb(s->above ? s->scope : NULL);
    do {
        void *answer = NULL;

        st = kl_cli_rpc(cli, KL_RPC(Roles, ListAssignments), &message, NULL, 0, &answer);
        if (st == KLUIS_OK) {
            const Kluis__V1__RoleListAssignmentsResponse *page = answer;

            add_assignments(cli, s, page);
            message.page_token = kl_cli_strdup(cli, page->next_page_token);
        }
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    } while (st == KLUIS_OK && message.page_token[0] != '\0');
    return st;
}

/* Finds the assignments of --assignee from the widest scope at which the caller may list them. */
static enum kluis_status find_inherited(struct kl_cli *cli, struct selection *s)
{
    /* The number of slashes in a subscription's scope, a resource group's and a vault's. */
    static const size_t slashes[] = {2, 4, 8, SIZE_MAX};
    const char *assignee = cli->args.text[KL_OPT_ASSIGNEE];
    size_t len = 0;
    size_t seen = 0;
    struct kluis_role_assignment_list *page = NULL;
    /* This call refuses an invalid scope, and a caller who may not read that scope itself. */
    enum kluis_status st =
        kluis_role_assignment_list(cli->client, assignee, s->scope, 1, NULL, 0, &page);

    kluis_role_assignment_list_free(page);
    if (st != KLUIS_OK) {
        return st;
    }
    s->asked = NULL;
    st = find_assignments(cli, s, assignee);
    for (size_t i = 0;
         st == KLUIS_FORBIDDEN && s->scope[len] != '\0' && i < sizeof slashes / sizeof slashes[0];
         i++) {
        for (; seen < slashes[i] && s->scope[len] != '\0'; seen++) {
            len += 1 + strcspn(s->scope + len + 1, "/");
        }
        s->asked = kl_cli_copy_text(cli, s->scope, len);
        (void)json_array_clear(s->found);
        st = find_assignments(cli, s, assignee);
    }
    return st;
}

static enum kluis_status find_in_groups(struct kl_cli *cli, const struct selection *s)
{
    Kluis__V1__PrincipalGroupListRequest message = KLUIS__V1__PRINCIPAL_GROUP_LIST_REQUEST__INIT;
    const Kluis__V1__PrincipalGroupListResponse *page;
    void *answer = NULL;
    enum kluis_status st;

    message.member = kl_cli_pb(cli->args.text[KL_OPT_ASSIGNEE]);
    message.page_size = KL_PAGE_MAX; /* One page holds all local groups of a principal. */
    st = kl_cli_rpc(cli, KL_RPC(PrincipalGroups, List), &message, NULL, 0, &answer);
    if (st == KLUIS_INVALID_ARGUMENT) {
        return KLUIS_OK; /* The assignee is itself a group, and groups cannot be nested. */
    }
    page = answer;
    for (size_t i = 0; st == KLUIS_OK && i < page->n_groups; i++) {
        st = find_assignments(cli, s, page->groups[i]->id);
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st;
}

static int default_subscription(struct kl_cli *cli, const char **out)
{
    Kluis__V1__DiscoveryNodesRequest message = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    void *answer = NULL;
    enum kluis_status st = kl_cli_rpc(cli, KL_RPC(Discovery, Nodes), &message, NULL, 0, &answer);
    const Kluis__V1__DiscoveryNodesResponse *r = answer;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    *out = kl_cli_strdup(cli, r->subscription);
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return KL_CLI_OK;
}

/* Sets *scope from --scope, --resource-group and --subscription. Returns the exit code. */
static int read_scope(struct kl_cli *cli, const char **scope)
{
    const bool *given = cli->args.given;
    const char *group = cli->args.text[KL_OPT_RESOURCE_GROUP];
    const char *subscription = cli->args.text[KL_OPT_SUBSCRIPTION];
    const char *limit = "";
    int code = KL_CLI_OK;

    if (given[KL_OPT_ALL] + given[KL_OPT_SCOPE] + given[KL_OPT_RESOURCE_GROUP] > 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give only one of --all, --scope and --resource-group");
    }
    if (group != NULL && kl_resource_group_check(group, &limit) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "--resource-group: %s", limit);
    }
    if (subscription != NULL && kl_subscription_check(subscription, &limit) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT, "--subscription: %s", limit);
    }
    if (group != NULL && subscription == NULL) {
        code = default_subscription(cli, &subscription);
    }
    *scope = cli->args.text[KL_OPT_SCOPE];
    if (*scope == NULL && subscription != NULL) {
        *scope = kl_cli_format(cli, "/subscriptions/%s%s%s", subscription,
                               group == NULL ? "" : "/resourceGroups/", kl_cli_pb(group));
    }
    return code;
}

int kl_cli_assignment_list(struct kl_cli *cli)
{
    static const struct kl_cli_column rows[] = {{"PRINCIPAL", "principalName"},
                                                {"ROLE", "roleDefinitionName"},
                                                {"SCOPE", "scope"},
                                                {"ID", "id"}};
    const bool has_assignee = kl_cli_pb(cli->args.text[KL_OPT_ASSIGNEE])[0] != '\0';
    struct selection s = {.below = true};
    enum kluis_status st;
    int code = read_scope(cli, &s.scope);

    if (code != KL_CLI_OK) {
        return code;
    }
    s.asked = s.scope;
    s.above = s.scope != NULL && cli->args.given[KL_OPT_INCLUDE_INHERITED];
    s.found = kl_cli_must(json_array());
    do {
        st = s.above ? find_inherited(cli, &s)
                     : find_assignments(cli, &s, cli->args.text[KL_OPT_ASSIGNEE]);
    } while (assignee_is_service(cli, &st));
    /* Without an assignee, the list already has the assignments of all groups. */
    if (st == KLUIS_OK && has_assignee && cli->args.given[KL_OPT_INCLUDE_GROUPS]) {
        st = find_in_groups(cli, &s);
    }
    if (st != KLUIS_OK) {
        json_decref(s.found);
        return kl_cli_failed(cli, st);
    }
    code = kl_cli_print(cli, s.found, KL_CLI_COLUMNS(rows));
    if (code == KL_CLI_OK && s.above && s.asked != NULL) {
        code = kl_cli_complain(cli, KL_CLI_PARTIAL,
                               "the list omits the assignments above %s, because you lack the "
                               "permission roles/read there",
                               s.asked);
    }
    return code;
}

int kl_cli_assignment_delete(struct kl_cli *cli)
{
    const char *scope = cli->args.text[KL_OPT_SCOPE];
    json_t *list = NULL;
    enum kluis_status st;

    if (cli->args.text[KL_OPT_ASSIGNMENT] == NULL &&
        (cli->args.text[KL_OPT_ASSIGNEE] == NULL || cli->args.text[KL_OPT_ROLE] == NULL ||
         cli->args.text[KL_OPT_SCOPE] == NULL)) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "no assignment is named; give --assignee, --role and --scope, or "
                               "--ids (see kluis role assignment list)");
    }
    list = kl_cli_must(json_array());
    do {
        st = find_assignments(cli,
                              &(struct selection){.scope = scope, .asked = scope, .found = list},
                              cli->args.text[KL_OPT_ASSIGNEE]);
    } while (assignee_is_service(cli, &st));
    if (st == KLUIS_OK && json_array_size(list) == 0) {
        json_decref(list);
        return kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                               "NOT_FOUND: there is no such assignment; run kluis role assignment "
                               "list to see the existing ones");
    }
    for (size_t i = 0; st == KLUIS_OK && i < json_array_size(list); i++) {
        const json_t *a = json_array_get(list, i);

        st = kluis_role_unassign(cli->client, json_string_value(json_object_get(a, "id")),
                                 json_string_value(json_object_get(a, "scope")), 0);
        if (st == KLUIS_OK) {
            report_no_effect(cli, a, false);
        }
    }
    json_decref(list);
    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}
