/* Reads the table of purge permissions from client/docs/roles.md and checks each row against a
 * node. */
#include "tests/unit/rpc/fixtures/people.h"

#include <stdio.h>

#define SUB_SCOPE "/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"

enum { KINDS = 4 }; /* vaults, secrets, keys, certificates */

/* Returns "yes" if the purge passes authorization. Nothing is deleted, so it then fails for that reason. */
static const char *may_purge(struct fix *f, const struct person *p, const char *vault, size_t kind)
{
    static const char *const methods[KINDS] = {"/kluis.v1.Vaults/Purge", "/kluis.v1.Secrets/Purge",
                                               "/kluis.v1.Keys/Purge",
                                               "/kluis.v1.Certificates/Purge"};
    Kluis__V1__VaultPurgeRequest whole = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    Kluis__V1__SecretPurgeRequest secret = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    Kluis__V1__KeyPurgeRequest key = KLUIS__V1__KEY_PURGE_REQUEST__INIT;
    Kluis__V1__CertificatePurgeRequest certificate = KLUIS__V1__CERTIFICATE_PURGE_REQUEST__INIT;
    const ProtobufCMessage *requests[KINDS] = {&whole.base, &secret.base, &key.base,
                                               &certificate.base};
    enum kl_status st;

    whole.name = secret.vault = key.vault = certificate.vault = TEXT(vault);
    secret.name = key.name = certificate.name = TEXT("absent");
    st = people_status(f, p, methods[kind], requests[kind]);
    if (st == KL_FORBIDDEN) {
        return "no";
    }
    CHECK_EQ(st, kind == 0 ? KL_VAULT_NOT_FOUND : KL_NOT_FOUND);
    return "yes";
}

static void unassign(struct fix *f, const char *id, const char *scope)
{
    Kluis__V1__RoleUnassignRequest req = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;

    req.id = TEXT(id);
    req.scope = TEXT(scope);
    CHECK_OK(call_status(f, "/kluis.v1.Roles/Unassign", &req.base));
}

static bool page_has(const char *row)
{
    FILE *page = fopen(KLUIS_SOURCE_DIR "/client/docs/roles.md", "r");
    char line[1024];
    bool found = false;

    CHECK(page != NULL);
    while (!found && fgets(line, sizeof line, page) != NULL) {
        found = strcmp(line, row) == 0;
    }
    (void)fclose(page);
    return found;
}

TEST(purge_table, every_built_in_role)
{
    struct fix *f = people_new();
    const struct person p = people_service(f, "app");
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    size_t n;
    const struct kl_role *roles = kl_roles_built_in(&n);

    create.name = TEXT("roles");
    create.role_based = true;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Create", &create.base));
    make_vault(f, "plain", false);
    CHECK(page_has("| role | vaults | secrets | keys | certificates |\n"));
    for (size_t i = 0; i < n; i++) {
        char row[200];
        char id[40];

        people_assign(f, &p, roles[i].id, SUB_SCOPE, id);
        (void)snprintf(row, sizeof row, "| %s | %s | %s | %s | %s |\n", roles[i].name,
                       may_purge(f, &p, "roles", 0), may_purge(f, &p, "roles", 1),
                       may_purge(f, &p, "roles", 2), may_purge(f, &p, "roles", 3));
        if (!page_has(row)) {
            fail_msg("client/docs/roles.md lacks the row %s", row);
        }
        for (size_t kind = 1; kind < KINDS; kind++) {
            CHECK_STR(may_purge(f, &p, "plain", kind), "no");
        }
        unassign(f, id, SUB_SCOPE);
    }
    fix_free(f);
}

/* Checks the notes below the table: purging a vault needs a role at the subscription, and access
 * policies and tokens must name the purge permission explicitly. */
TEST(purge_table, scopes_policies_and_tokens)
{
    struct fix *f = people_new();
    const struct person p = people_service(f, "app");
    uint64_t permission_mask = 0;
    char id[40];

    make_vault(f, "plain", false);
    people_assign(f, &p, "Owner", SUB_SCOPE "/resourceGroups/default", id);
    CHECK_STR(may_purge(f, &p, "plain", 0), "no");
    people_policy(f, &p, "plain", "all");
    CHECK_STR(may_purge(f, &p, "plain", 1), "no");
    people_policy(f, &p, "plain", "purge");
    CHECK_STR(may_purge(f, &p, "plain", 1), "yes");
    CHECK_STR(may_purge(f, &p, "plain", 2), "no");
    CHECK_OK(
        kl_permissions_parse("*, vaults/, secrets/, keys/*, certificates/purge", &permission_mask));
    for (unsigned permission = 1; permission < 64; permission++) {
        if (kl_permission_is_purge((enum kl_permission)permission)) {
            CHECK_EQ(permission_mask >> permission & 1,
                     permission == KL_PERMISSION_CERTIFICATE_PURGE);
        }
    }
    fix_free(f);
}
