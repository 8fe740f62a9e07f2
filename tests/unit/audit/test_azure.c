/* Tests the lines of audit_format = azure and their operation names. */
#include "server/audit/line.h"
#include "server/handlers/plan.h"
#include "tests/lib/test.h"

#include <ctype.h>
#include <jansson.h>
#include <string.h>

static const struct kl_audit_record example = {
    .time_ms = 1767323045678,
    .principal = "ops",
    .remote = "127.0.0.1:5000",
    .method = "/kluis.v1.Secrets/Get",
    .subject = "team/db",
    .status = "OK",
    .duration_us = 2412,
    .request_id = "00112233445566778899aabbccddeeff",
    .principal_id = "11111111-2222-4333-8444-555555555555",
    .app_id = "app",
    .client_info = "kluis/1",
    .group = 1,
    .index = 204,
};

static json_t *parse(const char *line, size_t n)
{
    json_error_t error;
    json_t *json = json_loadb(line, n, JSON_REJECT_DUPLICATES, &error);

    if (json == NULL) {
        fail_msg("%s in %.*s", error.text, (int)n, line);
    }
    CHECK_EQ(line[n - 1], '\n');
    CHECK(memchr(line, '\n', n) == line + n - 1);
    return json;
}

/* A record is one line with the members of Azure's AuditEvent, followed by those that kluis
 * adds. */
TEST(azure, line)
{
    kl_audit_line line;
    const size_t n = kl_line_record(KL_AUDIT_AZURE, &example, line);

    line[n] = '\0';
    CHECK_STR(line, "{\"time\":\"2026-01-02T03:04:05.678Z\","
                    "\"resourceId\":\"/PROVIDERS/MICROSOFT.KEYVAULT/VAULTS/TEAM\","
                    "\"operationName\":\"SecretGet\",\"operationVersion\":\"kluis.v1\","
                    "\"category\":\"AuditEvent\",\"resultType\":\"Success\","
                    "\"resultSignature\":\"OK\",\"resultDescription\":\"\",\"durationMs\":\"2\","
                    "\"callerIpAddress\":\"127.0.0.1\","
                    "\"correlationId\":\"00112233-4455-6677-8899-aabbccddeeff\","
                    "\"identity\":{\"claim\":{"
                    "\"http://schemas.microsoft.com/identity/claims/objectidentifier\":"
                    "\"11111111-2222-4333-8444-555555555555\",\"appid\":\"app\","
                    "\"http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn\":\"ops\"}},"
                    "\"properties\":{\"id\":\"kluis://team/secrets/db\",\"clientInfo\":\"kluis/1\","
                    "\"requestUri\":\"/kluis.v1.Secrets/Get\",\"httpStatusCode\":200,"
                    "\"status\":\"OK\",\"durationUs\":2412,"
                    "\"requestId\":\"00112233445566778899aabbccddeeff\",\"group\":1,"
                    "\"index\":204}}\n");
}

static const char *text_at(json_t *json, const char *key)
{
    const char *text = json_string_value(json_object_get(json, key));

    return text == NULL ? "(none)" : text;
}

/* Refused calls, their summaries and lost records are all reported in Azure's format. */
TEST(azure, refused_and_lost)
{
    struct kl_audit_record r = example;
    const struct kl_refused sum = {.host = "[2001:db8::7]",
                                   .method = "/kluis.v1.Keys/WrapKey",
                                   .status = "UNAUTHENTICATED",
                                   .count = 17,
                                   .since_ms = 1767323045678,
                                   .time_ms = 1767323045999};
    kl_audit_line line;
    json_t *json;

    r.status = "FORBIDDEN";
    r.remote = "[2001:db8::7]:5000";
    json = parse(line, kl_line_record(KL_AUDIT_AZURE, &r, line));
    CHECK_STR(text_at(json, "resultType"), "Failed");
    CHECK_STR(text_at(json, "resultSignature"), "Forbidden");
    CHECK_STR(text_at(json, "resultDescription"), "permission denied");
    CHECK_STR(text_at(json, "callerIpAddress"), "2001:db8::7");
    json_decref(json);

    json = parse(line, kl_line_refused(KL_AUDIT_AZURE, &sum, line));
    CHECK_STR(text_at(json, "operationName"), "KeyWrap");
    CHECK_STR(text_at(json, "callerIpAddress"), "2001:db8::7");
    CHECK_STR(text_at(json_object_get(json, "properties"), "since"), "2026-01-02T03:04:05.678Z");
    CHECK_EQ(json_integer_value(json_object_get(json_object_get(json, "properties"), "refused")),
             17);
    json_decref(json);

    json = parse(line, kl_line_lost(KL_AUDIT_AZURE, 1767323045678, 5, 0, line));
    CHECK_STR(text_at(json, "operationName"), "AuditRecordsLost");
    CHECK_EQ(json_integer_value(json_object_get(json_object_get(json, "properties"), "lost")), 5);
    json_decref(json);
}

/* A subject that is a principal must not appear as a vault in resourceId. */
TEST(azure, what_is_in_no_vault)
{
    struct kl_audit_record r = example;
    kl_audit_line line;
    json_t *json;

    r.method = "/kluis.v1.Roles/Assign";
    r.subject = "team";
    json = parse(line, kl_line_record(KL_AUDIT_AZURE, &r, line));
    CHECK_STR(text_at(json, "operationName"), "RoleAssignmentSet");
    CHECK_STR(text_at(json, "resourceId"), "/PROVIDERS/MICROSOFT.KEYVAULT/VAULTS/");
    CHECK_STR(text_at(json_object_get(json, "properties"), "id"), "team");
    json_decref(json);
}

/* With any client input, a line is valid JSON and within the length limit. */
TEST(azure, any_text_makes_a_line)
{
    static const char *const units[] = {"a", "\"", "\n", "\xff", "\xe2\x82\xac",
                                        "/", ":",  "[",  "."};
    char text[3000];

    for (size_t i = 0; i < sizeof units / sizeof units[0]; i++) {
        for (size_t len = 0; len < sizeof text - 4; len += len / 3 + 1) {
            const struct kl_audit_record r = {.principal = text,
                                              .remote = text,
                                              .method = text,
                                              .subject = text,
                                              .status = text,
                                              .principal_id = text,
                                              .app_id = text,
                                              .client_info = text,
                                              .duration_us = INT64_MAX,
                                              .time_ms = UINT64_MAX,
                                              .index = INT64_MAX,
                                              .group = UINT16_MAX,
                                              .caller_gone = true};
            kl_audit_line line;
            const size_t unit = strlen(units[i]);
            size_t at = 0;

            for (; at + unit <= len; at += unit) {
                memcpy(text + at, units[i], unit);
            }
            text[at] = '\0';
            json_decref(parse(line, kl_line_record(KL_AUDIT_AZURE, &r, line)));
            json_decref(parse(line, kl_line_record(KL_AUDIT_KLUIS, &r, line)));
        }
    }
}

/* The operation names from Azure's Key Vault logging documentation that kluis implements. */
static const char *const documented[] = {"VaultGet",
                                         "VaultPut",
                                         "VaultDelete",
                                         "VaultPatch",
                                         "VaultList",
                                         "VaultPurge",
                                         "VaultRecover",
                                         "VaultGetDeleted",
                                         "VaultListDeleted",
                                         "KeyCreate",
                                         "KeyGet",
                                         "KeyImport",
                                         "KeyDelete",
                                         "KeySign",
                                         "KeyVerify",
                                         "KeyWrap",
                                         "KeyUnwrap",
                                         "KeyEncrypt",
                                         "KeyDecrypt",
                                         "KeyUpdate",
                                         "KeyList",
                                         "KeyListVersions",
                                         "KeyPurge",
                                         "KeyBackup",
                                         "KeyRestore",
                                         "KeyRecover",
                                         "KeyGetDeleted",
                                         "KeyListDeleted",
                                         "KeyRotate",
                                         "KeyRotationPolicyGet",
                                         "KeyRotationPolicySet",
                                         "CertificateGet",
                                         "CertificateCreate",
                                         "CertificateImport",
                                         "CertificateUpdate",
                                         "CertificateList",
                                         "CertificateListVersions",
                                         "CertificateDelete",
                                         "CertificatePurge",
                                         "CertificateBackup",
                                         "CertificateRestore",
                                         "CertificateRecover",
                                         "CertificateGetDeleted",
                                         "CertificateListDeleted",
                                         "CertificatePolicyGet",
                                         "CertificatePolicySet",
                                         "CertificateContactsGet",
                                         "CertificateContactsSet",
                                         "CertificateContactsDelete",
                                         "CertificateIssuerGet",
                                         "CertificateIssuerSet",
                                         "CertificateIssuerDelete",
                                         "CertificateIssuersList",
                                         "CertificatePendingGet",
                                         "CertificatePendingMerge",
                                         "CertificatePendingUpdate",
                                         "CertificatePendingDelete",
                                         "SecretSet",
                                         "SecretGet",
                                         "SecretUpdate",
                                         "SecretDelete",
                                         "SecretList",
                                         "SecretListVersions",
                                         "SecretPurge",
                                         "SecretBackup",
                                         "SecretRestore",
                                         "SecretRecover",
                                         "SecretGetDeleted",
                                         "SecretListDeleted"};
/* The operation names that exist only in kluis. */
static const char *const own[] = {
    "VaultHsmUsage",
    "VaultRandom",
    "CertificatePendingList",
    "CertificateRevoke",
    "VaultScheduleBackup",
    "SecretDeleteVersion",
    "SecretListDeletedVersions",
    "SecretRecoverVersion",
    "SecretPurgeVersion",
    "KeyDeleteVersion",
    "KeyListDeletedVersions",
    "KeyRecoverVersion",
    "KeyPurgeVersion",
    "CertificateDeleteVersion",
    "CertificateListDeletedVersions",
    "CertificateRecoverVersion",
    "CertificatePurgeVersion",
    "SecretPurgeWithBackups",
    "KeyPurgeWithBackups",
    "CertificatePurgeWithBackups",
};

static bool is_among(const char *name, const char *const *names, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (strcmp(names[i], name) == 0) {
            return true;
        }
    }
    return false;
}

/* Each documented operation name belongs to one route, and each audited route for a vault or its
 * contents has a listed name. */
TEST(azure, every_route_has_its_operation)
{
    enum { DOCUMENTED = sizeof documented / sizeof documented[0] };
    static const char *const services[] = {"Vaults/",       "Secrets/",  "Keys/",
                                           "Certificates/", "Contacts/", "Issuers/"};
    bool seen[DOCUMENTED] = {false};
    char name[KL_OPERATION_MAX];
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        const char *method = strrchr(routes[i].method->path, '.') + 1;
        bool azure = false;

        if (routes[i].audit == KL_AUDIT_NONE) {
            continue;
        }
        (void)kl_audit_operation(routes[i].method->path, name);
        for (size_t k = 0; k < sizeof services / sizeof services[0]; k++) {
            azure = azure || strncmp(method, services[k], strlen(services[k])) == 0;
        }
        for (size_t k = 0; k < DOCUMENTED; k++) {
            if (strcmp(documented[k], name) == 0) {
                /* Azure has one operation name for a method and its variant. */
                CHECK(!seen[k] || strcmp(method, "Keys/ImportHsm") == 0 ||
                      strcmp(method, "Secrets/SetIf") == 0 ||
                      strstr(method, "WithFirewall") != NULL ||
                      strcmp(method, "Vaults/UpdateWithPolicies") == 0 ||
                      strcmp(method, "Vaults/CreateFromBackup") == 0);
                seen[k] = true;
            }
        }
        if (azure && !is_among(name, documented, DOCUMENTED) &&
            !is_among(name, own, sizeof own / sizeof own[0])) {
            fail_msg("%s is %s, which Azure does not know", routes[i].method->path, name);
        }
        CHECK(isupper((unsigned char)name[0]) && strpbrk(name, "/. ") == NULL);
    }
    for (size_t k = 0; k < DOCUMENTED; k++) {
        if (!seen[k]) {
            fail_msg("no route is %s", documented[k]);
        }
    }
}
