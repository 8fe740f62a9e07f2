/*
 * Tests that audit records name the caller, the operation and the object, and that an
 * unauthenticated caller cannot be recorded as another principal.
 */
#include "tests/unit/rpc/fixtures/people.h"

#include "server/handlers/parts.h"
#include "server/rpc/details.h"

#include <jansson.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define APP "04b07795-8ddb-461a-bbee-02f9e1bf7b46"

static void forget_records(const struct fix *f)
{
    FILE *file = fopen(f->audit_path, "w");

    CHECK(file != NULL);
    (void)fclose(file);
}

/* Returns the records of a method, oldest first. Every line must be JSON without duplicate keys. */
static json_t *records_of(const struct fix *f, const char *method)
{
    FILE *file = fopen(f->audit_path, "r");
    json_t *all = json_array();
    char line[KL_AUDIT_LINE_MAX + 1];

    CHECK(file != NULL);
    while (fgets(line, sizeof line, file) != NULL) {
        json_t *record = json_loads(line, JSON_REJECT_DUPLICATES, NULL);

        CHECK(record != NULL);
        if (strstr(json_string_value(json_object_get(record, "method")), method) != NULL) {
            (void)json_array_append(all, record);
        }
        json_decref(record);
    }
    (void)fclose(file);
    return all;
}

/* Returns a field, or with a leading dot a detail; "" if it is missing. */
static const char *field_of(const json_t *record, const char *key)
{
    const char *text = json_string_value(
        key[0] == '.' ? json_object_get(json_object_get(record, "details"), key + 1)
                      : json_object_get(record, key));

    return text == NULL ? "" : text;
}

/* Compares the last record of a method with pairs of key and value. */
#define CHECK_RECORD(f, method, ...)                                                               \
    check_record(f, method, (const char *const[]){__VA_ARGS__, NULL})
static void check_record(const struct fix *f, const char *method, const char *const *pairs)
{
    json_t *all = records_of(f, method);
    const json_t *last = json_array_get(all, json_array_size(all) - 1);

    CHECK(last != NULL);
    for (; pairs[0] != NULL; pairs += 2) {
        if (strcmp(field_of(last, pairs[0]), pairs[1]) != 0) {
            fail_msg("%s is not \"%s\" in %s", pairs[0], pairs[1], json_dumps(last, 0));
        }
    }
    json_decref(all);
}

static size_t count_records(const struct fix *f, const char *method)
{
    json_t *all = records_of(f, method);
    const size_t n = json_array_size(all);

    json_decref(all);
    return n;
}

static void vault_id_of(struct fix *f, const char *name, char id[KL_ID_HEX_LEN + 1])
{
    Kluis__V1__VaultGetRequest req = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    struct answer a;

    req.name = TEXT(name);
    a = call(f, "/kluis.v1.Vaults/Get", &req.base);
    CHECK_OK(a.st);
    (void)snprintf(id, KL_ID_HEX_LEN + 1, "%s",
                   ((Kluis__V1__VaultGetResponse *)a.response)->vault->id);
    answer_free(&a);
}

/* ---- unauthenticated callers ---- */

/* A made-up device code is answered, but it is no login of the client that it names, and a flood is one line. */
TEST(records, a_made_up_device_code_is_no_login)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct fix *f = people_new();
    const struct person shop = people_service(f, "shop");

    CHECK_RECORD(f, "Identity/Token", "status", "OK", "principal", "shop", "principal_id", shop.id,
                 "subject", shop.app_id, ".secret", "(hidden)");
    forget_records(f);
    req.app = TEXT(shop.app_id);
    req.device_code = TEXT("made up");
    for (int i = 0; i < 100; i++) {
        CHECK_OK(call_status(f, "/kluis.v1.Identity/Token", &req.base));
    }
    CHECK_RECORD(f, "Identity/Token", "status", "UNAUTHENTICATED", "principal", "", "subject", "",
                 "app_id", "", ".unverified", shop.app_id, ".answered", "true");
    CHECK_EQ(count_records(f, ""), 1);
    fix_free(f);
}

/* The name of a user may be given to somebody else later, so a login in a browser has the id too. */
TEST(records, a_login_in_a_browser_names_the_user)
{
    Kluis__V1__PrincipalCreateRequest create = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__AuthorizeRequest req = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    struct fix *f = people_new();
    struct answer a;

    people_tend(f);
    create.kind = TEXT("user");
    create.name = req.name = TEXT("ann");
    create.password = req.password = TEXT("a long enough password");
    a = call(f, "/kluis.v1.Principals/Create", &create.base);
    CHECK_OK(a.st);
    req.app = TEXT(APP);
    req.redirect = TEXT("http://localhost/");
    req.challenge = TEXT("0123456789012345678901234567890123456789012");
    CHECK_OK(call_status(f, "/kluis.v1.Identity/Authorize", &req.base));
    CHECK_RECORD(f, "Identity/Authorize", "status", "OK", "principal", "ann", "principal_id",
                 ((Kluis__V1__PrincipalCreateResponse *)a.response)->principal->id, ".app", APP,
                 ".password", "(hidden)");
    answer_free(&a);
    fix_free(f);
}

/* Programs that watch for failed logins read the client id from the subject, as earlier releases wrote it. */
TEST(records, a_failed_login_has_a_subject_but_no_principal)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct fix *f = people_new();
    const struct person shop = people_service(f, "shop");

    req.client_id = TEXT(shop.app_id);
    req.secret = TEXT("wrong");
    CHECK_EQ(call_status(f, "/kluis.v1.Identity/Token", &req.base), KL_UNAUTHENTICATED);
    CHECK_RECORD(f, "Identity/Token", "status", "UNAUTHENTICATED", "principal", "", "subject",
                 shop.app_id, "principal_id", "", ".unverified", shop.app_id, ".answered", "");
    fix_free(f);
}

/* Calling every route without a token leaves only one audit record, whose status is not OK. */
TEST(records, no_route_lets_an_unauthenticated_caller_fill_the_audit_log)
{
    Kluis__V1__DeviceCodeRequest begin = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    Kluis__V1__FindDeviceCodeRequest find = KLUIS__V1__FIND_DEVICE_CODE_REQUEST__INIT;
    struct fix *f = people_new();
    size_t n;
    const struct kl_route *routes = kl_routes(&n);
    struct answer a;

    people_tend(f);
    forget_records(f);
    f->token = "";
    f->nodes[0].view.hosts = (struct kl_host_names){.domain = "kluis.test"};
    begin.app = TEXT(APP);
    a = call(f, "/kluis.v1.Identity/DeviceCode", &begin.base);
    CHECK_OK(a.st);
    find.user_code = ((Kluis__V1__DeviceCodeResponse *)a.response)->user_code;
    CHECK_OK(call_status(f, "/kluis.v1.Identity/FindDeviceCode", &find.base));
    answer_free(&a);
    for (size_t i = 0; i < n; i++) {
        struct kl_arena arena;

        kl_arena_init(&arena);
        (void)call_status(f, routes[i].method->path,
                          kl_arena_message(&arena, routes[i].method->request));
        kl_arena_done(&arena);
    }
    CHECK_EQ(count_records(f, ""), 1);
    CHECK_RECORD(f, "Identity/DeviceCode", "status", "UNAUTHENTICATED", "subject", "");
    fix_free(f);
}

/* ---- callers and targets ---- */

TEST(records, namesakes_differ_by_their_ids)
{
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    struct fix *f = people_new();
    const struct person one = people_service(f, "shop");
    const struct person two = people_service(f, "shop");
    char vault_id[KL_ID_HEX_LEN + 1];
    char version[33];

    make_vault(f, "team", false);
    vault_id_of(f, "team", vault_id);
    CHECK_RECORD(f, "Vaults/Create", "subject", "team", "vault_id", vault_id);
    set_secret(f, "team", "db", "x", version);
    CHECK_RECORD(f, "Secrets/Set", "principal", "admin", "vault_id", vault_id, ".version", version);
    people_policy(f, &one, "team", "get");
    get.vault = TEXT("team");
    get.name = TEXT("db");
    CHECK_OK(people_status(f, &one, "/kluis.v1.Secrets/Get", &get.base));
    CHECK_RECORD(f, "Secrets/Get", "principal", "shop", "principal_id", one.id, "app_id",
                 one.app_id, "vault_id", vault_id, ".version", version);
    CHECK_EQ(people_status(f, &two, "/kluis.v1.Secrets/Get", &get.base), KL_FORBIDDEN);
    CHECK_RECORD(f, "Secrets/Get", "status", "FORBIDDEN", "principal_id", two.id, "subject",
                 "team/db", "vault_id", vault_id);
    CHECK_OK(delete_vault(f, "team"));
    CHECK_RECORD(f, "Vaults/Delete", "subject", "team", "vault_id", vault_id);
    fix_free(f);
}

TEST(records, assignments_name_role_scope_and_assignee)
{
    static const char scope[] = "/subscriptions/00000000-0000-0000-0000-000000000000";
    Kluis__V1__RoleUnassignRequest unassign = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    Kluis__V1__PrincipalDeleteRequest remove = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    struct fix *f = people_new();
    const struct person shop = people_service(f, "shop");
    char id[40];

    CHECK_RECORD(f, "Principals/Create", ".target_id", shop.id, ".target_app_id", shop.app_id);
    people_assign(f, &shop, "Reader", scope, id);
    CHECK_RECORD(f, "Roles/Assign", ".id", id, ".role", "Reader", ".scope", scope, ".assignee",
                 "shop", ".assignee_id", shop.id);
    unassign.id = id;
    unassign.scope = TEXT(scope);
    CHECK_OK(call_status(f, "/kluis.v1.Roles/Unassign", &unassign.base));
    CHECK_RECORD(f, "Roles/Unassign", ".id", id, ".role", "Reader", ".scope", scope, ".assignee",
                 "shop", ".assignee_id", shop.id);
    remove.id = TEXT(shop.app_id);
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Delete", &remove.base));
    CHECK_RECORD(f, "Principals/Delete", ".target", "shop", ".target_id", shop.id);
    fix_free(f);
}

/* The caller has the permission nowhere, so it is denied before its request is needed. */
TEST(records, an_early_denial_names_its_object_if_the_request_is_small)
{
    static uint8_t blob[128 << 10];
    Kluis__V1__RoleAssignRequest assign = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    Kluis__V1__VaultPurgeRequest purge = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    Kluis__V1__BackupRestoreRequest restore = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;
    struct fix *f = people_new();
    const struct person shop = people_service(f, "shop");
    const struct ask malformed = {
        .method = "/kluis.v1.Vaults/Purge", .payload = kl_bytes_str("\xff"), .token = shop.token};
    struct answer a;

    f->token = shop.token;
    assign.principal_id = TEXT(shop.id);
    assign.role = TEXT("Owner");
    assign.scope = TEXT("/");
    CHECK_EQ(call_status(f, "/kluis.v1.Roles/Assign", &assign.base), KL_FORBIDDEN);
    CHECK_RECORD(f, "Roles/Assign", ".role", "Owner", ".scope", "/", ".assignee_id", shop.id);
    purge.name = restore.vault = TEXT("team");
    CHECK_EQ(call_status(f, "/kluis.v1.Vaults/Purge", &purge.base), KL_FORBIDDEN);
    CHECK_RECORD(f, "Vaults/Purge", "subject", "team");
    restore.part = (ProtobufCBinaryData){sizeof blob, blob};
    CHECK_EQ(call_status(f, "/kluis.v1.Backups/Restore", &restore.base), KL_FORBIDDEN);
    CHECK_RECORD(f, "Backups/Restore", "principal_id", shop.id, "subject", "");
    a = fix_ask(f, &malformed);
    CHECK_EQ(a.st, KL_FORBIDDEN);
    CHECK_STR(a.reply->fields[0]->field, "authorization");
    answer_free(&a);
    fix_free(f);
}

/* An update shows the settings that it changes, also to false, and no others. */
TEST(records, an_update_names_what_it_changes)
{
    Kluis__V1__SecretUpdateRequest update = KLUIS__V1__SECRET_UPDATE_REQUEST__INIT;
    struct fix *f = people_new();
    char version[33];

    make_vault(f, "team", false);
    set_secret(f, "team", "db", "x", version);
    update.vault = TEXT("team");
    update.name = TEXT("db");
    update.set_enabled = update.set_tags = true;
    update.expires_s = 4000000000;
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/Update", &update.base));
    CHECK_RECORD(f, "Secrets/Update", ".enabled", "false", ".tags", "(changed)", ".expires_s", "",
                 ".version", version);
    fix_free(f);
}

/* ---- long requests ---- */

/* Every access policy of a change is recorded, while a denied caller gets one record however many
 * policies it sends. */
TEST(records, every_policy_of_a_change_is_recorded)
{
    enum { POLICIES = 100 };
    Kluis__V1__AccessPolicySetRequest set = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    Kluis__V1__AccessPolicyDeleteRequest remove = KLUIS__V1__ACCESS_POLICY_DELETE_REQUEST__INIT;
    Kluis__V1__AccessPolicy policies[POLICIES];
    Kluis__V1__AccessPolicy *list[POLICIES];
    char ids[POLICIES][40];
    char *words[] = {TEXT("get"), TEXT("purge")};
    struct fix *f = people_new();
    const struct person shop = people_service(f, "shop");
    json_t *all;

    make_vault(f, "team", false);
    for (unsigned i = 0; i < POLICIES; i++) {
        (void)snprintf(ids[i], sizeof ids[i], "00000000-0000-0000-0000-%012u", i);
        kluis__v1__access_policy__init(&policies[i]);
        policies[i].principal_id = ids[i];
        policies[i].secrets = words;
        policies[i].n_secrets = 2;
        list[i] = &policies[i];
    }
    set.vault = remove.vault = TEXT("team");
    set.policies = list;
    set.n_policies = POLICIES;
    CHECK_OK(call_status(f, "/kluis.v1.AccessPolicies/Set", &set.base));
    all = records_of(f, "AccessPolicies/Set");
    CHECK_EQ(json_array_size(all), POLICIES);
    for (size_t i = 0; i < POLICIES; i++) {
        CHECK_STR(field_of(json_array_get(all, i), ".assignee_id"), ids[i]);
        CHECK_STR(field_of(json_array_get(all, i), ".secrets"), "get,purge");
    }
    json_decref(all);
    CHECK_RECORD(f, "AccessPolicies/Set", "subject", "team", ".part", "100");
    remove.principal_id = ids[7];
    CHECK_OK(call_status(f, "/kluis.v1.AccessPolicies/Delete", &remove.base));
    CHECK_RECORD(f, "AccessPolicies/Delete", "subject", "team", ".assignee_id", ids[7]);
    forget_records(f);
    CHECK_EQ(people_status(f, &shop, "/kluis.v1.AccessPolicies/Set", &set.base), KL_FORBIDDEN);
    CHECK_EQ(count_records(f, ""), 1);
    CHECK_RECORD(f, "AccessPolicies/Set", ".assignee_id", ids[0], ".truncated", "true");
    fix_free(f);
}

/* Quotes take twice their length in JSON, and must not push the last action out of the record. */
TEST(records, quotes_hide_no_action)
{
    Kluis__V1__RoleSetDefinitionRequest set = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char quotes[100] = "";
    char *actions[] = {quotes, quotes, quotes, TEXT("*")};
    struct fix *f = people_new();
    json_t *all;

    memset(quotes, '"', sizeof quotes - 1);
    role.name = TEXT("Padded");
    role.actions = actions;
    role.n_actions = 4;
    set.role = &role;
    CHECK_OK(call_status(f, "/kluis.v1.Roles/SetDefinition", &set.base));
    all = records_of(f, "Roles/SetDefinition");
    CHECK(strstr(field_of(json_array_get(all, json_array_size(all) - 1), ".actions"), ",*") !=
          NULL);
    json_decref(all);
    fix_free(f);
}

TEST(records, a_long_role_definition_continues_in_further_lines)
{
    enum { ACTIONS = 30 };
    Kluis__V1__RoleSetDefinitionRequest set = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *actions[ACTIONS];
    struct fix *f = people_new();
    json_t *all;

    for (size_t i = 0; i < ACTIONS; i++) {
        actions[i] = TEXT(i < ACTIONS - 1 ? "Microsoft.KeyVault/vaults/read" : "*");
    }
    role.name = TEXT("Padded");
    role.actions = actions;
    role.n_actions = ACTIONS;
    set.role = &role;
    CHECK_OK(call_status(f, "/kluis.v1.Roles/SetDefinition", &set.base));
    all = records_of(f, "Roles/SetDefinition");
    CHECK_EQ(json_array_size(all), 2);
    CHECK_STR(field_of(json_array_get(all, 0), ".name"), "Padded");
    CHECK(strstr(field_of(json_array_get(all, 1), ".actions"), "read,*") != NULL);
    json_decref(all);
    fix_free(f);
}

/* ---- every route ---- */

/* Sets each string of a request to its own name behind "x-", and bytes to "x-bytes". */
static ProtobufCMessage *filled(struct kl_arena *arena,
                                const ProtobufCMessageDescriptor *descriptor)
{
    ProtobufCMessage *message = kl_arena_message(arena, descriptor);

    CHECK(message != NULL);
    for (unsigned i = 0; i < descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &descriptor->fields[i];
        void *slot = (uint8_t *)message + field->offset;
        char text[80];

        (void)snprintf(text, sizeof text, "x-%s", field->name);
        if (field->label != PROTOBUF_C_LABEL_REPEATED && field->type == PROTOBUF_C_TYPE_STRING) {
            *(char **)slot = kl_arena_text(arena, text);
        } else if (field->label != PROTOBUF_C_LABEL_REPEATED &&
                   field->type == PROTOBUF_C_TYPE_BYTES) {
            *(ProtobufCBinaryData *)slot = kl_pb_data(kl_bytes_str("x-bytes"));
        }
    }
    return message;
}

static void check_route(struct fix *f, const struct person *caller, const struct kl_route *route)
{
    static const char *const targets[] = {"vault",        "name", "id",    "version",
                                          "principal_id", "role", "scope", "credential_id"};
    static const char *const secrets[] = {"x-bytes",  "x-password", "x-proof",
                                          "x-secret", "x-share",    "x-value"};
    ProtobufCMessage *request;
    struct kl_arena arena;
    char line[KL_AUDIT_LINE_MAX] = "";
    json_t *all;

    kl_arena_init(&arena);
    request = filled(&arena, route->method->request);
    forget_records(f);
    (void)people_status(f, caller, route->method->path, request);
    CHECK_RECORD(f, route->method->path, "principal_id", caller->id);
    all = records_of(f, route->method->path);
    (void)json_dumpb(all, line, sizeof line - 1, 0);
    json_decref(all);
    for (size_t i = 0; i < sizeof targets / sizeof targets[0]; i++) {
        /* Recovery/Export shares its request with ExportForVault, and ignores the vault. */
        if (route->method != KL_RPC(Recovery, Export) &&
            strstr(line, kl_message_text(request, targets[i])) == NULL) {
            fail_msg("%s is not in %s", targets[i], line);
        }
    }
    for (size_t i = 0; i < sizeof secrets / sizeof secrets[0]; i++) {
        if (strstr(line, secrets[i]) != NULL) {
            fail_msg("%s is in %s", secrets[i], line);
        }
    }
    kl_arena_done(&arena);
}

/* With and without permissions, each audited route records its caller and all that its request names, and no secret. */
TEST(records, every_route_names_caller_and_target)
{
    struct fix *f = people_new();
    const struct person owner = people_first(f);
    const struct person nobody = people_service(f, "nobody");
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    make_vault(f, "x-vault", false);
    for (size_t i = 0; i < n; i++) {
        if (routes[i].audit != KL_AUDIT_NONE && routes[i].permission != KL_PERMISSION_NODE &&
            routes[i].permission != KL_PERMISSION_NONE) {
            check_route(f, &nobody, &routes[i]);
            check_route(f, &owner, &routes[i]);
        }
    }
    fix_free(f);
}

/* A connection that notes the size of the audit log at the moment when its reply is sent. */
struct watched_conn {
    const char *audit_path;
    bool held;
    off_t audit_size;
    atomic_bool sent;
};

static void watched_send(void *arg)
{
    struct watched_conn *c = arg;
    struct stat info;

    c->audit_size = stat(c->audit_path, &info) == 0 ? info.st_size : 0;
    atomic_store(&c->sent, true);
}

static void watched_hold(void *arg)
{
    ((struct watched_conn *)arg)->held = true;
}

static void watched_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    (void)stream;
    (void)reply;
    if (!((const struct watched_conn *)arg)->held) {
        watched_send(arg);
    }
}

/* The record is in the file first, whether the reply is sent at once or held for a batch. */
TEST(records, are_written_before_the_reply)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const struct ask ask = {.method = "/kluis.v1.Secrets/Get", .request = &get.base};

    make_vault(f, "vault", false);
    set_secret(f, "vault", "db", "value", NULL);
    get.vault = TEXT("vault");
    get.name = TEXT("db");
    for (int batched = 0; batched < 2; batched++) {
        struct watched_conn conn = {.audit_path = f->audit_path};
        const struct kl_origin origin = {.reply = watched_reply,
                                         .arg = &conn,
                                         .hold = batched ? watched_hold : NULL,
                                         .release = watched_send};
        struct kl_buf packed = fix_pack(f, &ask);

        forget_records(f);
        kl_dispatch_calls(f->nodes[0].dispatch, &kl_rpc_front_end, &packed, &origin, 1);
        while (!atomic_load(&conn.sent)) {
            (void)usleep(1000);
        }
        CHECK(conn.audit_size != 0);
        CHECK_EQ(conn.held, batched);
        CHECK_RECORD(f, ask.method, "subject", "vault/db", "status", "OK");
    }
    fix_free(f);
}
