/* Tests which calls wait for a majority, and that they obey a change that the wait reveals. */
#include "tests/unit/rpc/fixtures/people.h"

#define GET "/kluis.v1.Secrets/Get"
#define SET "/kluis.v1.Secrets/Set"

enum { BOTH = KL_PROVE_LEADER | KL_PROVE_METADATA };

struct scene {
    struct fix *f;
    struct fake_store *metadata, *vaults;
    struct person app;
    Kluis__V1__SecretGetRequest get;
    Kluis__V1__SecretSetRequest set;
};

/* Creates a vault with a secret, and a principal that has one permission there. */
static struct scene scene_new(const char *permission)
{
    struct scene s = {.f = people_new(),
                      .get = KLUIS__V1__SECRET_GET_REQUEST__INIT,
                      .set = KLUIS__V1__SECRET_SET_REQUEST__INIT};
    char version[33];

    s.metadata = s.f->stores[0];
    s.vaults = s.f->stores[1];
    s.app = people_service(s.f, "app");
    make_vault(s.f, "team", false);
    set_secret(s.f, "team", "db", "old", version);
    people_policy(s.f, &s.app, "team", permission);
    s.get.vault = s.set.vault = TEXT("team");
    s.get.name = s.set.name = TEXT("db");
    s.set.value = (ProtobufCBinaryData){3, (uint8_t *)TEXT("new")};
    return s;
}

/* Starts a call, and returns once it waits for a round of the store with these proofs. */
static struct pending *start_waiting(struct scene *s, struct fake_store *store, unsigned proofs,
                                     const struct ask *ask)
{
    struct pending *p;

    fake_store_hold_round(store);
    p = fix_start(s->f, ask);
    CHECK_EQ(fake_store_await_round(store), proofs);
    CHECK(!fix_answered(p));
    return p;
}

static enum kl_status end_round(struct fake_store *store, enum kl_status status, struct pending *p)
{
    struct answer a;
    enum kl_status st;

    fake_store_end_round(store, status);
    a = fix_wait(p);
    st = a.st;
    answer_free(&a);
    return st;
}

TEST(confirm, a_read_fails_without_a_majority)
{
    struct scene s = scene_new("get");
    struct ask ask = {.method = GET, .request = &s.get.base, .token = s.app.token};

    CHECK_STATUS(end_round(s.vaults, KL_UNAVAILABLE, start_waiting(&s, s.vaults, BOTH, &ask)),
                 KL_UNAVAILABLE);
    CHECK_OK(end_round(s.vaults, KL_OK, start_waiting(&s, s.vaults, BOTH, &ask)));
    ask.token = NULL; /* A static token needs nothing from the metadata group. */
    CHECK_OK(end_round(s.vaults, KL_OK, start_waiting(&s, s.vaults, KL_PROVE_LEADER, &ask)));
    fix_free(s.f);
}

TEST(confirm, a_read_obeys_a_revocation_that_arrives_during_its_round)
{
    struct scene s = scene_new("get");
    struct pending *p =
        start_waiting(&s, s.vaults, BOTH,
                      &(struct ask){.method = GET, .request = &s.get.base, .token = s.app.token});

    CHECK_OK(people_revoke(s.f, &s.app));
    CHECK_STATUS(end_round(s.vaults, KL_OK, p), KL_UNAUTHENTICATED);
    fix_free(s.f);
}

TEST(confirm, a_refusal_obeys_a_role_that_arrives_during_its_round)
{
    struct scene s = scene_new("get");
    Kluis__V1__PrincipalListRequest list = KLUIS__V1__PRINCIPAL_LIST_REQUEST__INIT;
    const struct ask ask = {
        .method = "/kluis.v1.Principals/List", .request = &list.base, .token = s.app.token};
    struct pending *p = start_waiting(&s, s.metadata, KL_PROVE_METADATA, &ask);
    char id[40];

    CHECK_STATUS(end_round(s.metadata, KL_OK, p), KL_FORBIDDEN);
    p = start_waiting(&s, s.metadata, KL_PROVE_METADATA, &ask);
    people_assign(s.f, &s.app, "Owner", "/", id);
    CHECK_OK(end_round(s.metadata, KL_OK, p));
    fix_free(s.f);
}

TEST(confirm, a_login_waits_for_a_round)
{
    struct scene s = scene_new("get");
    const uint64_t rounds = fake_store_confirms(s.metadata);

    people_login(s.f, &s.app);
    CHECK(fake_store_confirms(s.metadata) > rounds);
    fix_free(s.f);
}

/* A commit in the vault's group says nothing about the metadata replica. A node that was paused
 * during a withdrawal can still become that group's leader. */
TEST(confirm, a_write_waits_if_it_needs_the_permissions_of_a_principal)
{
    struct scene s = scene_new("set");
    const uint64_t rounds = fake_store_confirms(s.vaults);
    char version[33];
    uint64_t index;
    struct pending *p;

    set_secret(s.f, "team", "db", "by a static token", version);
    CHECK_EQ(fake_store_confirms(s.vaults), rounds);
    index = fake_store_index(s.vaults);
    p = start_waiting(&s, s.vaults, BOTH,
                      &(struct ask){.method = SET, .request = &s.set.base, .token = s.app.token});
    CHECK_OK(people_revoke(s.f, &s.app));
    CHECK_STATUS(end_round(s.vaults, KL_OK, p), KL_UNAUTHENTICATED);
    CHECK_EQ(fake_store_index(s.vaults), index);
    fix_free(s.f);
}

/* The refusal rests on a read of the vault, and no commit follows that would prove that read. */
TEST(confirm, a_refused_write_waits_like_a_read)
{
    struct scene s = scene_new("get");
    const struct ask ask = {.method = SET, .request = &s.set.base, .token = s.app.token};
    struct pending *p;

    CHECK_STATUS(end_round(s.vaults, KL_UNAVAILABLE, start_waiting(&s, s.vaults, BOTH, &ask)),
                 KL_UNAVAILABLE);
    p = start_waiting(&s, s.vaults, BOTH, &ask);
    people_policy(s.f, &s.app, "team", "set");
    CHECK_OK(end_round(s.vaults, KL_OK, p));
    fix_free(s.f);
}

TEST(confirm, leases_replace_all_rounds)
{
    struct scene s = scene_new("get");

    kl_dispatch_set_read_leases(s.f->nodes[0].dispatch, true);
    fake_store_confirm(s.metadata, KL_UNAVAILABLE);
    fake_store_confirm(s.vaults, KL_UNAVAILABLE);
    people_login(s.f, &s.app);
    CHECK_OK(people_status(s.f, &s.app, GET, &s.get.base));
    CHECK_STATUS(people_status(s.f, &s.app, SET, &s.set.base), KL_FORBIDDEN);
    fix_free(s.f);
}
