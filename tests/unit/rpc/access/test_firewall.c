/*
 * Tests which routes a vault's firewall covers, and its bound on stale reads.
 * The fixture's calls have no IP address. tests/cluster/access/test_firewall.py uses real ones.
 */
#include "server/core/records/firewall.h"
#include "tests/unit/rpc/fixtures/groups.h"

#define V1 "/kluis.v1."

static enum kl_status set_firewall(struct fix *f, const char *method, const char *action)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    Kluis__V1__FirewallChange change = KLUIS__V1__FIREWALL_CHANGE__INIT;
    Kluis__V1__Firewall settings = KLUIS__V1__FIREWALL__INIT;
    char *everyone[] = {TEXT("0.0.0.0/0"), TEXT("::/0")};

    settings.default_action = TEXT(action);
    settings.ip_rules = everyone;
    settings.n_ip_rules = 2;
    change.settings = &settings;
    req.name = TEXT("team");
    req.firewall = &change;
    return call_status(f, method, &req.base);
}

static struct fix *closed_vault(void)
{
    struct fix *f = people_new();
    char version[33];

    make_vault(f, "team", false);
    set_secret(f, "team", "db", "v", version);
    CHECK_OK(set_firewall(f, V1 "Vaults/UpdateWithFirewall", "Deny"));
    return f;
}

/* Calls the route with a request that has only the vault's name. */
static bool is_refused(struct fix *f, const struct kl_route *route, const char *token)
{
    ProtobufCMessage *req = calloc(1, route->method->request->sizeof_message);
    const char *name = "team";
    struct answer a;
    bool refused;

    CHECK(req != NULL);
    protobuf_c_message_init(route->method->request, req);
    memcpy((uint8_t *)req + kl_route_key_offset(route), &name, sizeof name);
    a = fix_ask(f, &(struct ask){.method = route->method->path, .request = req, .token = token});
    refused = strcmp(a.reply->reason, "FIREWALL_DENIED") == 0;
    if (refused) {
        CHECK_STATUS(a.st, KL_FORBIDDEN);
        CHECK(strstr(a.reply->fields[0]->limit, "address (unknown)") != NULL);
    }
    answer_free(&a);
    free(req);
    return refused;
}

/* A new route of a vault is covered unless it is added to the list here. */
TEST(firewall, an_unknown_address_reaches_only_management)
{
    static const char management[] =
        "Vaults/Get Vaults/Update Vaults/UpdateWithFirewall Vaults/GetDeleted Vaults/Recover "
        "Vaults/Purge AccessPolicies/List AccessPolicies/Set AccessPolicies/Delete Purges/List "
        "Backups/Restore Seal/RotateVault Seal/VaultKey Moves/Start Moves/Cancel Moves/Show "
        "Webhooks/Create Webhooks/List Webhooks/Delete Webhooks/Test AccessPolicies/Report "
        "Vaults/UpdateWithPolicies "
        /* Revocation lists are public, because verifiers have no access to the vault. */
        "Certificates/GetCrl ";
    struct fix *f = closed_vault();
    const struct person owner = people_first(f);
    size_t n, refused = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (size_t i = 0; i < n; i++) {
        char word[80];
        bool covered;

        (void)snprintf(word, sizeof word, "%s ", routes[i].method->path + strlen(V1));
        if (routes[i].scope != KL_SCOPE_VAULT || strcmp(word, "Vaults/Delete ") == 0) {
            continue;
        }
        covered = strstr(management, word) == NULL;
        if (is_refused(f, &routes[i], owner.token) != covered) {
            fail_msg("the firewall %s %s", covered ? "admits" : "refuses", word);
        }
        refused += covered;
    }
    CHECK(refused > 60);
    /* This route reads no state for a static token unless the firewall makes it do so. */
    CHECK(is_refused(f, kl_route_find(V1 "Secrets/Delete"), NULL));
    CHECK_OK(delete_vault(f, "team"));
    fix_free(f);
}

TEST(firewall, a_restore_passes_only_for_a_caller_that_may_change_the_firewall)
{
    struct fix *f = closed_vault();
    const struct kl_route *restore = kl_route_find(V1 "Backups/Restore");
    const struct person keeper = people_service(f, "keeper");
    const struct person team = group_new(f, "team", "");
    Kluis__V1__RoleSetDefinitionRequest req = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *action = TEXT("Microsoft.KeyVault/vaults/accessPolicies/write");
    char id[40];

    role.name = TEXT("policies");
    role.n_actions = 1;
    role.actions = &action;
    req.role = &role;
    CHECK_OK(call_status(f, V1 "Roles/SetDefinition", &req.base));
    people_assign(f, &keeper, "policies", "/", id);
    CHECK(is_refused(f, restore, keeper.token));
    people_assign(f, &team, "Key Vault Contributor", "/", id);
    CHECK_OK(group_member(f, true, team.id, keeper.id));
    CHECK(!is_refused(f, restore, keeper.token));
    CHECK_OK(group_member(f, false, team.id, keeper.id));
    CHECK(is_refused(f, restore, keeper.token));
    people_assign(f, &keeper, "Key Vault Contributor", "/", id);
    CHECK(!is_refused(f, restore, keeper.token));
    fix_free(f);
}

TEST(firewall, needs_its_own_method)
{
    struct fix *f = fix_new(1);

    make_vault(f, "team", false);
    CHECK_STATUS(set_firewall(f, V1 "Vaults/Update", "Deny"), KL_INVALID_ARGUMENT);
    CHECK_STATUS(set_firewall(f, V1 "Vaults/UpdateWithFirewall", "Drop"), KL_INVALID_ARGUMENT);
    CHECK(!is_refused(f, kl_route_find(V1 "Secrets/List"), NULL));
    CHECK_OK(set_firewall(f, V1 "Vaults/UpdateWithFirewall", "dENY"));
    CHECK(is_refused(f, kl_route_find(V1 "Secrets/List"), NULL));
    fix_free(f);
}

static enum kl_status stale_list(struct fix *f, uint64_t age_s)
{
    Kluis__V1__SecretListRequest req = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
    struct answer a;
    enum kl_status st;

    req.vault = TEXT("team");
    fake_store_age(f->stores[1], 2, age_s * 1000000);
    a = fix_ask(f, &(struct ask){.method = V1 "Secrets/List",
                                 .request = &req.base,
                                 .consistency = KLUIS__V1__CONSISTENCY__STALE,
                                 .node = &f->nodes[1]});
    st = a.st;
    answer_free(&a);
    return st;
}

TEST(firewall, a_stale_read_uses_rules_of_at_most_60_s)
{
    struct fix *f = closed_vault();

    CHECK_STATUS(stale_list(f, 59), KL_FORBIDDEN);
    CHECK_STATUS(stale_list(f, 61), KL_TOO_OLD);
    CHECK_OK(set_firewall(f, V1 "Vaults/UpdateWithFirewall", "Allow"));
    CHECK_OK(stale_list(f, 61));
    fix_free(f);
}

TEST(firewall, malformed_stored_rules_are_invalid)
{
    struct kl_ip_rule rule = {.text = kl_bytes_str("10.0.0.0/8")};
    Kluis__Store__Firewall firewall = KLUIS__STORE__FIREWALL__INIT;
    uint8_t bytes[KL_IP_RULE_HEAD + KL_IP_RULE_MAX];
    size_t n;

    CHECK_OK(kl_ip_range_parse(rule.text, &rule.range));
    n = kl_ip_rule_put(&rule, bytes);
    for (size_t len = 0; len <= n; len++) {
        firewall.ip_rules = (ProtobufCBinaryData){len, bytes};
        CHECK_EQ(kl_firewall_valid(&firewall), len == 0 || len == n);
    }
    rule.range.prefix = 33;
    (void)kl_ip_rule_put(&rule, bytes);
    CHECK(!kl_firewall_valid(&firewall));
}
