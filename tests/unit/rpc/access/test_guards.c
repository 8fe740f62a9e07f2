/*
 * Tests that a vault's protections hold when the state changes between planning a call and applying
 * it.
 */
#include "server/auth/operator.h"
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <poll.h>

#define SUBSCRIPTION "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
#define SCOPE        "/subscriptions/" SUBSCRIPTION

enum thing { SECRET, VERSION, VAULT, THINGS };

/* A vault "vault" with a secret "db" that has an older version. Ann and Bob may purge all three. */
struct scene {
    struct fix *f;
    struct person ann, bob;
    char version[33];
};

static void create_vault(struct scene *s, uint32_t approvals)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    req.name = TEXT("vault");
    req.purge_approvals = approvals;
    CHECK_OK(call_status(s->f, "/kluis.v1.Vaults/Create", &req.base));
    allow_version_deletion(s->f, "vault", true);
    set_secret(s->f, "vault", "db", "old", s->version);
    set_secret(s->f, "vault", "db", "new", NULL);
}

static struct person purger(struct fix *f, const char *name)
{
    struct person p = people_service(f, name);
    char id[40];

    people_policy(f, &p, "vault", "purge");
    people_assign(f, &p, "Key Vault Purge Operator", SCOPE, id);
    return p;
}

static struct scene scene_new(uint32_t level, uint32_t approvals)
{
    struct scene s = {.f = fix_new(1)};

    fix_raise(s.f, 0, level);
    fix_raise(s.f, 1, level);
    create_vault(&s, approvals);
    s.ann = purger(s.f, "ann");
    s.bob = purger(s.f, "bob");
    return s;
}

/* Plans "Delete", "Recover" or "Purge" of the vault, secret or version. The three request messages
 * of each target have the same layout. */
static struct delayed plan(struct scene *s, const char *token, const char *verb, enum thing thing)
{
    Kluis__V1__VaultPurgeRequest vault = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    Kluis__V1__VersionPurgeRequest object = KLUIS__V1__VERSION_PURGE_REQUEST__INIT;
    char method[64];

    (void)snprintf(method, sizeof method, "/kluis.v1.%s/%s%s",
                   thing == VAULT ? "Vaults" : "Secrets", verb, thing == VERSION ? "Version" : "");
    vault.name = object.vault = TEXT("vault");
    object.name = TEXT("db");
    object.version = thing == VERSION ? s->version : object.version;
    return delayed_start(s->f, token, method, thing == VAULT ? &vault.base : &object.base);
}

static enum kl_status run(struct scene *s, const char *token, const char *verb, enum thing thing)
{
    struct delayed d = plan(s, token, verb, thing);

    return delayed_status(&d);
}

static void update(struct scene *s, Kluis__V1__VaultUpdateRequest *req)
{
    req->name = TEXT("vault");
    CHECK_OK(call_status(s->f, "/kluis.v1.Vaults/Update", &req->base));
}

static void raise_approvals(struct scene *s, uint32_t approvals)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;

    req.purge_approvals = approvals;
    update(s, &req);
}

static void set_disabled(struct scene *s, struct person *p, bool disabled)
{
    Kluis__V1__PrincipalUpdateRequest req = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;

    req.id = p->id;
    req.set_disabled = true;
    req.disabled = disabled;
    CHECK_OK(call_status(s->f, "/kluis.v1.Principals/Update", &req.base));
}

/* The purge is planned while its target is live, and applied after the target was deleted. */
TEST(guards, purge_overlaps_delete)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);

    for (enum thing thing = SECRET; thing < THINGS; thing++) {
        struct delayed purge = plan(&s, s.ann.token, "Purge", thing);

        CHECK_OK(run(&s, ADMIN, "Delete", thing));
        CHECK_STATUS(delayed_status(&purge), KL_NOT_ALLOWED);
        CHECK_OK(run(&s, ADMIN, "Recover", thing));
    }
    fix_free(s.f);
}

/* The purge is planned while the vault is deleted, and applied after the vault was recovered. */
TEST(guards, purge_overlaps_vault_recovery)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    struct delayed purge;

    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_OK(run(&s, ADMIN, "Delete", VAULT));
    purge = plan(&s, s.ann.token, "Purge", SECRET);
    CHECK_OK(run(&s, ADMIN, "Recover", VAULT));
    CHECK_STATUS(delayed_status(&purge), KL_NOT_ALLOWED);
    CHECK_OK(run(&s, ADMIN, "Recover", SECRET));
    fix_free(s.f);
}

TEST(guards, approvals_raised_before_apply)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 0);
    struct delayed purge;

    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    purge = plan(&s, s.ann.token, "Purge", SECRET);
    raise_approvals(&s, 1);
    CHECK_STATUS(delayed_status(&purge), KL_NOT_ALLOWED);

    purge = plan(&s, s.bob.token, "Purge", SECRET);
    delayed_apply(&purge); /* This applies Bob's approval; the purge itself is planned next. */
    raise_approvals(&s, 2);
    CHECK_STATUS(delayed_status(&purge), KL_NOT_ALLOWED);
    CHECK_OK(run(&s, ADMIN, "Purge", SECRET));
    fix_free(s.f);
}

/* The log of an earlier release may hold a purge that does not name the deletion, and that was
 * planned before the feature level rose. */
TEST(guards, apply_refuses_a_purge_without_state)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectPurge object = KLUIS__LOG__OBJECT_PURGE__INIT;
    Kluis__Log__VaultPurge vault = KLUIS__LOG__VAULT_PURGE__INIT;

    object.kind = KL_KIND_SECRET;
    object.vault = vault.name = TEXT("vault");
    object.name = TEXT("db");
    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_PURGE;
    command.object_purge = &object;
    CHECK_STATUS(fake_store_apply(s.f->stores[1], &command), KL_CHANGED);
    CHECK_OK(run(&s, ADMIN, "Delete", VAULT));
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_PURGE;
    command.vault_purge = &vault;
    CHECK_STATUS(fake_store_apply(s.f->stores[1], &command), KL_CHANGED);
    fix_free(s.f);
}

/* While the cluster's time stands still, two objects of one name have the same deletion time. */
TEST(guards, approved_purge_spares_a_new_object)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    struct delayed purge;

    s.f->wall_stands_ms = s.f->clock.wall_ms(s.f);
    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
    purge = plan(&s, s.bob.token, "Purge", SECRET);
    delayed_apply(&purge);
    CHECK_OK(run(&s, s.ann.token, "Purge", SECRET));
    set_secret(s.f, "vault", "db", "another", NULL);
    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_STATUS(delayed_status(&purge), KL_NOT_ALLOWED);
    fix_free(s.f);
}

/* The retry of a completed purge gets the original response, and does not approve the purge of a
 * later object. */
TEST(guards, retry_approves_no_later_object)
{
    static const uint8_t request_id[KL_ID_LEN] = {9};
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    Kluis__V1__SecretPurgeRequest req = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    const struct ask ask = {
        .method = "/kluis.v1.Secrets/Purge", .request = &req.base, .request_id = request_id};

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    for (int i = 0; i < 2; i++) {
        struct answer a;

        set_secret(s.f, "vault", "db", "value", NULL);
        CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
        CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
        a = fix_ask(s.f, &ask);
        CHECK_OK(a.st);
        answer_free(&a);
    }
    CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
    fix_free(s.f);
}

TEST(guards, approver_must_keep_the_permission)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);

    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
    people_policy(s.f, &s.ann, "vault", "get");
    CHECK_STATUS(run(&s, s.bob.token, "Purge", SECRET), KL_NOT_ALLOWED);
    CHECK_OK(run(&s, ADMIN, "Purge", SECRET));
    fix_free(s.f);
}

TEST(guards, approver_loses_its_policy_before_apply)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    struct delayed purge;

    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
    purge = plan(&s, s.bob.token, "Purge", SECRET);
    delayed_apply(&purge);
    people_policy(s.f, &s.ann, "vault", "");
    CHECK_STATUS(delayed_status(&purge), KL_NOT_ALLOWED);
    fix_free(s.f);
}

TEST(guards, approver_must_exist_and_be_enabled)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    Kluis__V1__PrincipalDeleteRequest gone = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;

    CHECK_OK(run(&s, ADMIN, "Delete", VAULT));
    CHECK_STATUS(run(&s, s.ann.token, "Purge", VAULT), KL_NOT_ALLOWED);
    set_disabled(&s, &s.ann, true);
    CHECK_STATUS(run(&s, s.bob.token, "Purge", VAULT), KL_NOT_ALLOWED);
    gone.id = s.bob.id;
    CHECK_OK(call_status(s.f, "/kluis.v1.Principals/Delete", &gone.base));
    CHECK_STATUS(run(&s, ADMIN, "Purge", VAULT), KL_NOT_ALLOWED);
    set_disabled(&s, &s.ann, false);
    CHECK_OK(run(&s, s.ann.token, "Purge", VAULT));
    fix_free(s.f);
}

/* An approval may have come from the stolen token, so the principal must give it again. */
TEST(guards, approval_ends_with_the_tokens)
{
    struct scene s = scene_new(KL_LEVEL_20, 2);

    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
    for (int i = 0; i < 2; i++) {
        const struct person stolen = s.ann;

        s.ann = people_with_new_secret(s.f, stolen);
        CHECK_OK(people_revoke(s.f, &stolen));
        CHECK_STATUS(run(&s, i == 0 ? s.ann.token : s.bob.token, "Purge", SECRET), KL_NOT_ALLOWED);
    }
    CHECK_STATUS(run(&s, ADMIN, "Purge", SECRET), KL_NOT_ALLOWED);
    CHECK_OK(run(&s, s.ann.token, "Purge", SECRET));
    fix_free(s.f);
}

/* Checks that the only pending purge has this requester and number of approvers. `first` is NULL if
 * no purge must be listed. */
static void check_listed(struct scene *s, const struct person *first, size_t others)
{
    Kluis__V1__PurgeListRequest req = KLUIS__V1__PURGE_LIST_REQUEST__INIT;
    const Kluis__V1__PurgeListResponse *r;
    struct answer a;

    req.vault = TEXT("vault");
    a = call(s->f, "/kluis.v1.Purges/List", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->n_purges, first != NULL);
    if (first != NULL) {
        CHECK(strcmp(r->purges[0]->requested_by, first->id) == 0);
        CHECK_EQ(r->purges[0]->n_approved_by, others);
    }
    answer_free(&a);
}

/* The list shows only approvals that are still valid, because clients compute the number of missing
 * approvals from it. */
TEST(guards, list_has_only_approvals_that_count)
{
    for (enum thing thing = SECRET; thing < THINGS; thing++) {
        struct scene s = scene_new(KL_LEVEL_FLOOR, 2);

        CHECK_OK(run(&s, ADMIN, "Delete", thing));
        CHECK_STATUS(run(&s, s.ann.token, "Purge", thing), KL_NOT_ALLOWED);
        CHECK_STATUS(run(&s, s.bob.token, "Purge", thing), KL_NOT_ALLOWED);
        check_listed(&s, &s.ann, 1);
        set_disabled(&s, &s.ann, true);
        check_listed(&s, &s.bob, 0);
        if (thing == VAULT) {
            set_disabled(&s, &s.bob, true);
        } else {
            people_policy(s.f, &s.bob, "vault", "get");
        }
        check_listed(&s, NULL, 0);
        fix_free(s.f);
    }
}

/* An approval no longer counts after its token is removed from the configuration. */
TEST(guards, approver_must_stay_in_the_configuration)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 1);
    struct kl_auth *empty = NULL;

    CHECK_OK(run(&s, ADMIN, "Delete", SECRET));
    CHECK_STATUS(run(&s, ADMIN, "Purge", SECRET), KL_NOT_ALLOWED);
    CHECK_OK(kl_auth_new(NULL, 0, &empty));
    kl_dispatch_set_auth(s.f->nodes[0].dispatch, empty);
    CHECK_STATUS(run(&s, s.ann.token, "Purge", SECRET), KL_NOT_ALLOWED);
    CHECK_OK(run(&s, s.bob.token, "Purge", SECRET));
    fix_free(s.f);
}

/* A write that an access policy allowed is refused once that policy no longer applies. */
TEST(guards, write_loses_its_permission_before_apply)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 0);
    Kluis__V1__VaultUpdateRequest rbac = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    struct delayed write;

    people_policy(s.f, &s.ann, "vault", "delete");
    write = plan(&s, s.ann.token, "Delete", SECRET);
    people_policy(s.f, &s.ann, "vault", "get");
    CHECK_STATUS(delayed_status(&write), KL_FORBIDDEN);

    people_policy(s.f, &s.ann, "vault", "delete");
    write = plan(&s, s.ann.token, "Delete", VERSION);
    people_policy(s.f, &s.ann, "vault", "all");
    CHECK_OK(delayed_status(&write)); /* The write is planned again, and is still allowed. */

    write = plan(&s, s.ann.token, "Delete", SECRET);
    rbac.set_role_based = rbac.role_based = true;
    update(&s, &rbac);
    CHECK_STATUS(delayed_status(&write), KL_FORBIDDEN);
    fix_free(s.f);
}

/* A write that was allowed in one vault does not reach a new vault with the same name. */
TEST(guards, vault_replaced_before_apply)
{
    struct scene s = scene_new(KL_LEVEL_FLOOR, 0);
    struct delayed secret;
    struct delayed vault;
    char id[40];

    people_policy(s.f, &s.ann, "vault", "delete");
    people_assign(s.f, &s.bob, "Contributor",
                  SCOPE "/resourceGroups/default/providers/Microsoft.KeyVault/vaults/vault", id);
    secret = plan(&s, s.ann.token, "Delete", SECRET);
    vault = plan(&s, s.bob.token, "Delete", VAULT);
    CHECK_OK(run(&s, ADMIN, "Delete", VAULT));
    CHECK_OK(run(&s, ADMIN, "Purge", VAULT));
    create_vault(&s, 0);
    CHECK_STATUS(delayed_status(&secret), KL_FORBIDDEN);
    CHECK_STATUS(delayed_status(&vault), KL_VAULT_NOT_FOUND);
    fix_free(s.f);
}

static bool token_key(void *ctx, bool backups, uint8_t out[KL_KEY_LEN])
{
    (void)ctx;
    memset(out, backups ? 1 : 2, KL_KEY_LEN);
    return true;
}

static enum kl_status set_not_deletable(struct fix *f, const char *token, const char *id, bool yes)
{
    Kluis__V1__SubscriptionSetRequest req = KLUIS__V1__SUBSCRIPTION_SET_REQUEST__INIT;
    struct delayed d;

    req.id = TEXT(id);
    req.set_not_deletable = true;
    req.not_deletable = yes;
    d = delayed_start(f, token, "/kluis.v1.Subscriptions/Set", &req.base);
    return delayed_status(&d);
}

TEST(guards, only_the_seal_lifts_not_deletable)
{
    static const struct kl_seal_view seal = {.token_key = token_key};
    static const uint8_t random[16] = {1};
    struct scene s = scene_new(KL_LEVEL_FLOOR, 0);
    const struct person owner = people_first(s.f);
    char token[KL_OPERATOR_TOKEN_LEN + 8] = "Bearer ";
    uint8_t key[KL_KEY_LEN];

    CHECK_OK(run(&s, ADMIN, "Delete", VAULT));
    /* This call succeeds because it does not change the setting. */
    CHECK_OK(set_not_deletable(s.f, owner.token, SUBSCRIPTION, false));
    CHECK_OK(set_not_deletable(s.f, owner.token, SUBSCRIPTION, true));
    CHECK_STATUS(set_not_deletable(s.f, owner.token, SUBSCRIPTION, false), KL_NOT_ALLOWED);
    CHECK_STATUS(set_not_deletable(s.f, ADMIN, "AAAAAAAA-BBBB-CCCC-DDDD-EEEEEEEEEEEE", false),
                 KL_NOT_ALLOWED);
    CHECK_STATUS(run(&s, owner.token, "Purge", VAULT), KL_FORBIDDEN);

    s.f->nodes[0].view.seal = &seal;
    CHECK(token_key(NULL, false, key));
    CHECK_OK(kl_operator_token(key, KL_OPERATOR_LIFE_MS, s.f->clock.wall_ms(s.f), random,
                               token + strlen(token)));
    CHECK_OK(set_not_deletable(s.f, token, SUBSCRIPTION, false));
    CHECK_OK(run(&s, owner.token, "Purge", VAULT));
    fix_free(s.f);
}

/* Starts a call, and returns once its command is blocked in the metadata group's store, which the
 * test has paused. */
static struct pending *plan_in_directory(struct fix *f, const char *method,
                                         const ProtobufCMessage *request)
{
    const struct ask ask = {
        .method = method, .request = request, .token = ADMIN, .deadline_ms = KL_DEADLINE_MAX_MS};
    const size_t before = fake_store_waiting(f->stores[0]);
    struct pending *p = fix_start(f, &ask);

    while (fake_store_waiting(f->stores[0]) == before && !fix_answered(p)) {
        (void)poll(NULL, 0, 1);
    }
    return p;
}

/* An assignment that is created while its role is being deleted remains, and must never grant any
 * permission. */
TEST(guards, new_role_inherits_no_assignment)
{
    static const char role_id[] = "aaaaaaaa-bbbb-4ccc-8ddd-000000000001";
    static const char assignment_id[] = "aaaaaaaa-bbbb-4ccc-8ddd-000000000002";
    Kluis__V1__RoleSetDefinitionRequest set = KLUIS__V1__ROLE_SET_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleDeleteDefinitionRequest drop = KLUIS__V1__ROLE_DELETE_DEFINITION_REQUEST__INIT;
    Kluis__V1__RoleAssignRequest assign = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    Kluis__V1__RoleUnassignRequest unassign = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    Kluis__V1__RoleDefinition role = KLUIS__V1__ROLE_DEFINITION__INIT;
    char *action = TEXT("*/read");
    struct fix *f = people_new();
    struct person ann = people_service(f, "ann");
    struct pending *calls[2];

    role.name = TEXT("custom");
    role.n_actions = 1;
    role.actions = &action;
    set.role = &role;
    set.new_id = drop.id = assign.role = TEXT(role_id);
    assign.id = unassign.id = TEXT(assignment_id);
    assign.scope = unassign.scope = TEXT(SCOPE);
    assign.principal_id = ann.id;
    CHECK_OK(call_status(f, "/kluis.v1.Roles/SetDefinition", &set.base));

    fake_store_hold(f->stores[0], true);
    calls[0] = plan_in_directory(f, "/kluis.v1.Roles/DeleteDefinition", &drop.base);
    calls[1] = plan_in_directory(f, "/kluis.v1.Roles/Assign", &assign.base);
    fake_store_hold(f->stores[0], false);
    for (size_t i = 0; i < 2; i++) {
        struct answer a = fix_wait(calls[i]);

        CHECK_OK(a.st);
        answer_free(&a);
    }

    check_call(f, "/kluis.v1.Roles/SetDefinition", &set.base, KL_INVALID_ARGUMENT, "new_id",
               assignment_id);
    CHECK_OK(call_status(f, "/kluis.v1.Roles/Unassign", &unassign.base));
    CHECK_OK(call_status(f, "/kluis.v1.Roles/SetDefinition", &set.base));
    fix_free(f);
}
