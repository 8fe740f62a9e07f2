/* Tests that a deleted pending certificate is protected like any other deleted object. */
#include "server/core/core.h"
#include "server/core/level.h"
#include "tests/lib/due_work.h"
#include "tests/unit/rpc/fixtures/certificate_steps.h"
#include "tests/unit/rpc/fixtures/delayed.h"

#include <stdio.h>

static enum kl_status ask(struct fix *f, const char *method)
{
    struct answer a = web_ask(f, method);
    const enum kl_status st = a.st;

    answer_free(&a);
    return st;
}

static struct delayed plan(struct fix *f, const char *method)
{
    Kluis__V1__CertificateDeleteRequest req = KLUIS__V1__CERTIFICATE_DELETE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("web");
    return delayed_start(f, ADMIN, method, &req.base);
}

static struct fix *with_request(uint32_t level)
{
    struct fix *f = web_fixture(level);
    Kluis__V1__CertificatePolicy policy = web_policy();

    fix_raise(f, 0, level);
    policy.issuer = TEXT("Unknown");
    CHECK_OK(web_create(f, &policy));
    return f;
}

static void protect(struct fix *f, bool purge_protection, uint32_t approvals)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;

    req.name = TEXT("vault");
    req.enable_purge_protection = purge_protection;
    req.purge_approvals = approvals;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Update", &req.base));
}

TEST(pending, request_is_merged_after_a_recovery)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);

    CHECK_OK(ask(f, CERTIFICATES "GetPolicy"));
    CHECK_STATUS(ask(f, CERTIFICATES "Get"), KL_NOT_FOUND);
    CHECK_OK(ask(f, CERTIFICATES "Delete"));
    CHECK_OK(ask(f, CERTIFICATES "Recover"));
    web_merge(f, "DNS:web");
    CHECK_OK(ask(f, "/kluis.v1.Secrets/Get"));
    fix_free(f);
}

TEST(pending, purge_needs_approvals)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);

    protect(f, false, 1);
    CHECK_OK(ask(f, CERTIFICATES "Delete"));
    CHECK_STATUS(ask(f, CERTIFICATES "Purge"), KL_NOT_ALLOWED);
    CHECK_OK(ask(f, CERTIFICATES "GetDeleted"));
    fix_free(f);
}

/* The deletion of the request is planned while the certificate is live, and applied afterwards. */
TEST(pending, purge_protection_keeps_the_key)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);
    struct delayed late;

    late = plan(f, CERTIFICATES "DeleteRequest");
    protect(f, true, 0);
    CHECK_OK(ask(f, CERTIFICATES "Delete"));
    CHECK_STATUS(delayed_status(&late), KL_NOT_FOUND);
    CHECK_STATUS(ask(f, CERTIFICATES "Purge"), KL_PURGE_PROTECTED);
    CHECK_OK(ask(f, CERTIFICATES "Recover"));
    web_merge(f, "DNS:web");
    fix_free(f);
}

/* ---- requests that are deleted or replaced ---- */

enum { NAME_SIZE = KL_OBJECT_NAME_MAX + 1 };

/* Returns the number of deleted certificates, and the name of the last one. */
static size_t list_deleted(struct fix *f, char name[NAME_SIZE])
{
    Kluis__V1__CertificateListDeletedRequest req =
        KLUIS__V1__CERTIFICATE_LIST_DELETED_REQUEST__INIT;
    const Kluis__V1__CertificateListDeletedResponse *r;
    struct answer a;
    size_t n;

    req.vault = TEXT("vault");
    a = call(f, CERTIFICATES "ListDeleted", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    n = r->n_certificates;
    (void)snprintf(name, NAME_SIZE, "%s", n == 0 ? "" : r->certificates[n - 1]->name);
    answer_free(&a);
    return n;
}

static enum kl_status ask_for(struct fix *f, const char *method, const char *name)
{
    Kluis__V1__CertificateDeleteRequest req = KLUIS__V1__CERTIFICATE_DELETE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    return call_status(f, method, &req.base);
}

static const Kluis__V1__CertificateRequest *request_in(const struct answer *a)
{
    CHECK_OK(a->st);
    return ((const Kluis__V1__CertificateGetRequestResponse *)a->response)->request;
}

/* Checks that the only deleted certificate is protected, and is the request in `before`. */
static void check_kept(struct fix *f, struct answer *before)
{
    Kluis__V1__CertificateGetRequestRequest req = KLUIS__V1__CERTIFICATE_GET_REQUEST_REQUEST__INIT;
    char name[NAME_SIZE];
    struct answer after;

    CHECK_EQ(list_deleted(f, name), 1);
    CHECK_STATUS(ask_for(f, CERTIFICATES "DeleteRequest", name), KL_NOT_FOUND);
    CHECK_STATUS(ask_for(f, CERTIFICATES "Purge", name), KL_PURGE_PROTECTED);
    CHECK_OK(ask_for(f, CERTIFICATES "Recover", name));
    req.vault = TEXT("vault");
    req.name = name;
    after = call(f, CERTIFICATES "GetRequest", &req.base);
    CHECK_STR(request_in(&after)->status, "inProgress");
    CHECK(kl_bytes_eq(kl_pb_view(request_in(&after)->csr), kl_pb_view(request_in(before)->csr)));
    answer_free(&after);
    answer_free(before);
}

TEST(pending, deleted_request_is_kept)
{
    struct fix *f = with_request(KL_LEVEL_20);
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct answer before = web_ask(f, CERTIFICATES "GetRequest");

    protect(f, true, 0);
    CHECK_OK(ask(f, CERTIFICATES "CancelRequest"));
    CHECK_OK(ask(f, CERTIFICATES "DeleteRequest"));
    CHECK_STATUS(ask(f, CERTIFICATES "GetRequest"), KL_NOT_FOUND);
    CHECK_OK(web_create(f, &policy)); /* The name is free at once. */
    check_kept(f, &before);
    fix_free(f);
}

TEST(pending, protected_request_is_not_destroyed_below_level_20)
{
    for (int approvals = 0; approvals < 2; approvals++) {
        struct fix *f = with_request(KL_LEVEL_19);

        protect(f, !approvals, approvals ? 2 : 0);
        CHECK_STATUS(ask(f, CERTIFICATES "DeleteRequest"), KL_QUORUM);
        web_merge(f, "DNS:web");
        fix_free(f);
    }
}

/* The level at which the deletion is applied decides, not the one at which it was planned. */
TEST(pending, level_20_keeps_requests)
{
    for (uint32_t level = KL_LEVEL_19; level <= KL_LEVEL_20; level++) {
        struct fix *f = with_request(KL_LEVEL_19);
        struct delayed late = plan(f, CERTIFICATES "DeleteRequest");
        char name[NAME_SIZE];

        fix_raise(f, 1, level);
        CHECK_OK(delayed_status(&late));
        CHECK_EQ(list_deleted(f, name), level == KL_LEVEL_20);
        fix_free(f);
    }
}

/* Returns a fixture in which AutoRenew has created a request for "web". */
static struct fix *with_automatic_request(bool reuse_key)
{
    struct fix *f = web_fixture(KL_LEVEL_20);
    Kluis__V1__CertificatePolicy policy = web_policy();
    Kluis__V1__LifetimeAction action = KLUIS__V1__LIFETIME_ACTION__INIT, *actions = &action;

    action.action = TEXT("AutoRenew");
    action.percent = 50;
    policy.actions = &actions;
    policy.n_actions = 1;
    policy.reuse_key = reuse_key;
    CHECK_OK(web_create(f, &policy));
    policy.issuer = TEXT("Unknown");
    CHECK_OK(web_set_policy(f, &policy));
    CHECK_EQ(web_act(f), 0);
    protect(f, true, 0);
    return f;
}

TEST(pending, replaced_request_is_kept)
{
    for (int route = 0; route < 3; route++) {
        struct fix *f = with_automatic_request(false);
        struct answer before = web_ask(f, CERTIFICATES "GetRequest");
        Kluis__V1__CertificatePolicy policy = web_policy();
        EVP_PKEY *key = EVP_EC_gen("P-256");

        policy.issuer = TEXT(route == 0 ? "Unknown" : "Self");
        policy.reuse_key = true;
        CHECK_OK(route == 2 ? web_import(f, key, "DNS:web", NULL) : web_create(f, &policy));
        check_kept(f, &before);
        EVP_PKEY_free(key);
        fix_free(f);
    }
}

/* A further copy of the key would outlast the purge of the certificate. */
TEST(pending, key_that_lives_on_is_not_copied)
{
    for (int reused = 0; reused < 2; reused++) {
        struct fix *f = with_automatic_request(reused);
        Kluis__V1__CertificatePolicy policy = web_policy();
        char name[NAME_SIZE];

        policy.issuer = TEXT("Unknown");
        CHECK_OK(reused ? ask(f, CERTIFICATES "DeleteRequest") : web_create(f, &policy));
        CHECK_EQ(list_deleted(f, name), 0);
        fix_free(f);
    }
}

TEST(pending, request_with_the_longest_name_is_deleted_repeatedly)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = web_policy();
    struct fix *f = web_fixture(KL_LEVEL_20);
    char name[NAME_SIZE] = "";

    memset(name, 'n', KL_OBJECT_NAME_MAX);
    policy.issuer = TEXT("Unknown");
    req.vault = TEXT("vault");
    req.name = name;
    req.policy = &policy;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    for (int i = 0; i < 3; i++) {
        CHECK_OK(ask_for(f, CERTIFICATES "DeleteRequest", name));
        CHECK_EQ(list_deleted(f, name), 1);
        CHECK_OK(ask_for(f, CERTIFICATES "Recover", name));
    }
    fix_free(f);
}

TEST(pending, delete_overlaps_merge)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);
    struct delayed late = plan(f, CERTIFICATES "Delete");

    web_merge(f, "DNS:web");
    CHECK_OK(delayed_status(&late));
    CHECK_OK(ask(f, CERTIFICATES "Recover"));
    CHECK_OK(ask(f, "/kluis.v1.Secrets/Get")); /* The merged version was deleted, not replaced. */
    fix_free(f);
}

/* A client of an earlier API version cannot send the URIs back when it changes something else. */
TEST(pending, policy_keeps_unmentioned_names)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);
    Kluis__V1__CertificatePolicy policy = web_policy();
    char *uri = TEXT("spiffe://a/b");
    struct answer a;

    policy.uris = &uri;
    policy.n_uris = 1;
    CHECK_OK(web_set_policy(f, &policy));
    policy.n_uris = 0;
    CHECK_OK(web_set_policy(f, &policy));
    a = web_ask(f, CERTIFICATES "GetPolicy");
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__CertificateGetPolicyResponse *)a.response)->policy->n_uris, 1);
    answer_free(&a);
    fix_free(f);
}

TEST(pending, retry_after_merge)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);
    Kluis__V1__CertificateSetPolicyRequest req = KLUIS__V1__CERTIFICATE_SET_POLICY_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = web_policy();
    uint8_t id[KL_ID_LEN];
    const struct ask set = {
        .method = CERTIFICATES "SetPolicy", .request = &req.base, .request_id = id};
    struct answer a;

    draw_id(f, id);
    req.vault = TEXT("vault");
    req.name = TEXT("web");
    req.policy = &policy;
    a = fix_ask(f, &set);
    CHECK_OK(a.st);
    answer_free(&a);
    web_merge(f, "DNS:web");
    a = fix_ask(f, &set);
    CHECK_OK(a.st);
    answer_free(&a);
    fix_free(f);
}

/* Applies the purges that are due after `days` days. Returns KL_NOT_FOUND if there are none. */
static enum kl_status purge_after(struct fix *f, uint64_t days)
{
    struct kl_kv_view kv_view = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&kv_view);
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    uint64_t next_ms = 0;
    enum kl_status st = KL_NOT_FOUND;

    atomic_fetch_add(&f->wall_ahead_ms, days * KL_DAY_MS);
    CHECK_OK(find_due_work(&view, f->clock.wall_ms(f), &packed, &next_ms));
    if (packed.len != 0) {
        Kluis__Log__Command *command =
            kluis__log__command__unpack(&kl_pb_allocator, packed.len, packed.ptr);

        CHECK(command != NULL);
        st = fake_store_apply(f->stores[1], command);
        kl_pb_wipe_free(&command->base, &kl_pb_allocator);
    }
    kl_buf_wipe(&packed);
    return st;
}

TEST(pending, retention_ends)
{
    struct fix *f = with_request(KL_LEVEL_FLOOR);

    CHECK_OK(ask(f, CERTIFICATES "Delete"));
    CHECK_OK(purge_after(f, 91));
    CHECK_STATUS(ask(f, CERTIFICATES "GetDeleted"), KL_NOT_FOUND);
    CHECK_STATUS(ask(f, CERTIFICATES "GetRequest"), KL_NOT_FOUND);
    fix_free(f);
}

TEST(pending, retention_of_a_deleted_request_ends)
{
    struct fix *f = with_request(KL_LEVEL_20);
    char name[NAME_SIZE], none[NAME_SIZE];

    CHECK_OK(ask(f, CERTIFICATES "DeleteRequest"));
    CHECK_EQ(list_deleted(f, name), 1);
    CHECK_OK(purge_after(f, 91));
    CHECK_EQ(list_deleted(f, none), 0);
    CHECK_STATUS(ask_for(f, CERTIFICATES "CancelRequest", name), KL_NOT_FOUND);
    fix_free(f);
}
