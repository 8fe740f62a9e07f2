/*
 * Tests the library's access policy and role assignment functions, including concurrent policy
 * updates.
 */
#include "tests/unit/client/fake.h"

#define TEXT(s) ((char *)(uintptr_t)(s))

/* A fake vault with one policy. A simulated second client wins the update race `faster` times. */
struct vault {
    struct fake node;
    struct kluis_client *client;
    unsigned faster;
    char said[128]; /* the revision, keys and secrets of the last Set request */
};

static void list_policies(struct fake_call *c)
{
    Kluis__V1__AccessPolicyListResponse r = KLUIS__V1__ACCESS_POLICY_LIST_RESPONSE__INIT;
    Kluis__V1__AccessPolicy policy = KLUIS__V1__ACCESS_POLICY__INIT;
    Kluis__V1__AccessPolicy *list[] = {&policy};
    char *secrets[] = {TEXT("get"), TEXT("list")};
    char revision[16];

    (void)snprintf(revision, sizeof revision, "r%u", ((struct vault *)c->node->arg)->faster);
    policy.principal_id = TEXT("an-id");
    policy.secrets = secrets;
    policy.n_secrets = 2;
    r.policies = list;
    r.n_policies = 1;
    r.revision = revision;
    fake_ok(c, &r);
}

static void set_policy(struct fake_call *c, struct vault *v)
{
    Kluis__V1__AccessPolicySetRequest *req = kluis__v1__access_policy_set_request__unpack(
        NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__AccessPolicySetResponse r = KLUIS__V1__ACCESS_POLICY_SET_RESPONSE__INIT;
    const Kluis__V1__AccessPolicy *p = req->policies[0];

    (void)snprintf(v->said, sizeof v->said, "%s %s %zu", req->revision,
                   p->n_keys == 0 ? "-" : p->keys[0], p->n_secrets);
    if (v->faster != 0) {
        v->faster--;
        fake_reason_field(c, KL_NOT_ALLOWED, "REVISION_CHANGED", "revision",
                          "somebody has changed it");
    } else {
        r.policies = req->policies;
        r.n_policies = 1;
        fake_ok(c, &r);
    }
    kluis__v1__access_policy_set_request__free_unpacked(req, NULL);
}

static void answer(struct fake_call *c)
{
    if (strcmp(c->call->method, "/kluis.v1.AccessPolicies/List") == 0) {
        list_policies(c);
    } else if (strcmp(c->call->method, "/kluis.v1.AccessPolicies/Set") == 0) {
        set_policy(c, c->node->arg);
    } else {
        fake_status(c, KL_UNIMPLEMENTED);
    }
}

static void start(struct vault *v, unsigned faster)
{
    struct fake *nodes[1] = {&v->node};

    *v = (struct vault){.faster = faster};
    fake_start(&v->node, CERT_SERVER, answer, v);
    v->client = fake_client(nodes, 1, false);
}

static void stop(struct vault *v)
{
    kluis_close(v->client);
    fake_stop(&v->node);
}

/* An omitted permission list is preserved. A client that loses a race retries from the new policy,
 * a limited number of times. */
TEST(access, policy_keeps_the_rest)
{
    static const char *const sign[] = {"sign"};
    const struct kluis_access_policy keys = {.principal_id = "AN-ID", .keys = sign, .keys_n = 1};
    struct kluis_access_policy_list *now = NULL;
    struct vault v;

    start(&v, 2);
    CHECK_EQ(kluis_access_policy_set(v.client, "team", &keys, 0, &now), KLUIS_OK);
    CHECK_STR(v.said, "r0 sign 2");
    CHECK_EQ(now->n, 1);
    CHECK_STR(now->items[0].keys[0], "sign");
    CHECK_STR(now->items[0].secrets[1], "list");
    CHECK(now->items[0].certificates != NULL && now->items[0].certificates_n == 0);
    kluis_access_policy_list_free(now);
    v.faster = 1000;
    CHECK_EQ(kluis_access_policy_set(v.client, "team", &keys, 0, NULL), KLUIS_CHANGED);
    CHECK(v.faster > 900);
    stop(&v);
}

/* A policy with all three lists is set without reading the old policy. */
TEST(access, whole_policy)
{
    static const char *const none[1];
    const struct kluis_access_policy all = {
        .principal_id = "an-id", .keys = none, .secrets = none, .certificates = none};
    struct vault v;

    start(&v, 0);
    CHECK_EQ(kluis_access_policy_set(v.client, "team", &all, 0, NULL), KLUIS_OK);
    CHECK_STR(v.said, " - 0");
    CHECK_EQ(v.node.calls, 1);
    stop(&v);
}

/* A missing argument is reported without contacting a node. */
TEST(access, missing_arguments)
{
    const struct kluis_access_policy nobody = {.principal_id = NULL};
    struct kluis_whoami *me = NULL;
    struct vault v;

    start(&v, 0);
    CHECK_EQ(kluis_access_policy_set(v.client, "team", &nobody, 0, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_error(), "principal_id: must not be NULL");
    CHECK_EQ(kluis_access_policy_set(v.client, "team", NULL, 0, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_access_policy_delete(v.client, NULL, "x", 0), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_role_assign(v.client, "ann", NULL, "/", 0, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_role_unassign(v.client, "id", NULL, 0), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_whoami(v.client, 0, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(v.node.calls, 0);
    /* The fake does not implement this method. */
    CHECK_EQ(kluis_whoami(v.client, 0, &me), KLUIS_UNIMPLEMENTED);
    CHECK(me == NULL);
    stop(&v);
}
