/* Tests reads that request a consistency level other than the default. */
#include "tests/unit/rpc/fixtures/fixture.h"

#define GET     "/kluis.v1.Secrets/Get"
#define SET     "/kluis.v1.Secrets/Set"
#define TEXT(s) ((char *)(uintptr_t)(s))
#define QUORUM  KLUIS__V1__CONSISTENCY__QUORUM
#define STALE   KLUIS__V1__CONSISTENCY__STALE

static struct fix *with_secret(void)
{
    struct fix *f = fix_new(1);

    make_vault(f, "vault", false);
    set_secret(f, "vault", "s", "value", NULL);
    return f;
}

static struct answer read_as(struct fix *f, unsigned node, const char *vault,
                             Kluis__V1__Consistency consistency, uint32_t max_age_ms)
{
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const struct ask ask = {.method = GET,
                            .request = &get.base,
                            .node = &f->nodes[node - 1],
                            .consistency = consistency,
                            .max_age_ms = max_age_ms};

    get.vault = TEXT(vault);
    get.name = TEXT("s");
    return fix_ask(f, &ask);
}

static void expect(struct fix *f, unsigned node, const char *vault,
                   Kluis__V1__Consistency consistency, uint32_t max_age_ms, enum kl_status st)
{
    struct answer a = read_as(f, node, vault, consistency, max_age_ms);

    CHECK_STATUS(a.st, st);
    answer_free(&a);
}

/* Any replica serves a stale read, and reports its node id and the age of its state, rounded up. */
TEST(read, stale)
{
    struct fix *f = with_secret();
    struct answer a;

    fake_store_lead(f->stores[0], 0);
    fake_store_lead(f->stores[1], 0);
    fake_store_age(f->stores[1], 1, 0);
    fake_store_age(f->stores[1], 2, 4999001);
    a = read_as(f, 2, "vault", STALE, 0);
    CHECK_STATUS(a.st, KL_OK);
    CHECK_EQ(a.reply->age_ms, 5000);
    CHECK_EQ(a.reply->node_id, 2);
    CHECK_STR(a.reply->region, f->nodes[1].view.nodes[1].region);
    answer_free(&a);
    a = read_as(f, 1, "vault", STALE, 0);
    CHECK_STATUS(a.st, KL_OK);
    CHECK_EQ(a.reply->age_ms, 0);
    CHECK_EQ(a.reply->node_id, 1);
    answer_free(&a);
    expect(f, 1, "vault", KLUIS__V1__CONSISTENCY__LINEARIZABLE, 0, KL_UNAVAILABLE);
    fix_free(f);
}

/* The bound holds to the millisecond, and a refusal names age and bound. */
TEST(read, too_old)
{
    struct fix *f = with_secret();
    struct answer a;

    fake_store_age(f->stores[1], 2, 5000000);
    expect(f, 2, "vault", STALE, 5000, KL_OK);
    fake_store_age(f->stores[1], 2, 5000001);
    a = read_as(f, 2, "vault", STALE, 5000);
    CHECK_STATUS(a.st, KL_TOO_OLD);
    CHECK_EQ(a.reply->code, 14);
    CHECK(strstr(a.reply->message, "5001 ms old") != NULL);
    CHECK(strstr(a.reply->message, "5000 ms") != NULL);
    CHECK(a.reply->retry_after_ms != 0);
    CHECK_EQ(a.reply->payload.len, 0);
    answer_free(&a);
    fake_store_age(f->stores[1], 2, UINT64_MAX);
    a = read_as(f, 2, "vault", STALE, 0);
    CHECK_STATUS(a.st, KL_UNAVAILABLE);
    CHECK_STR(a.reply->fields[0]->field, "consistency");
    answer_free(&a);
    fix_free(f);
}

/* A stale read reports an unknown vault only if the local metadata replica is within the age bound,
 * because the vault may be new. */
TEST(read, stale_directory)
{
    struct fix *f = with_secret();

    fake_store_age(f->stores[0], 2, 3000000);
    expect(f, 2, "unknown", STALE, 3000, KL_VAULT_NOT_FOUND);
    expect(f, 2, "unknown", STALE, 0, KL_VAULT_NOT_FOUND);
    expect(f, 2, "unknown", STALE, 2000, KL_TOO_OLD);
    fix_free(f);
}

/* With read_leases, only a quorum read makes the leader contact a majority. A failure to reach one
 * is returned to the caller. */
TEST(read, quorum)
{
    struct fix *f = with_secret();
    uint64_t rounds = fake_store_confirms(f->stores[1]);
    struct answer a;

    kl_dispatch_set_read_leases(f->nodes[0].dispatch, true);
    a = read_as(f, 1, "vault", QUORUM, 0);
    CHECK_STATUS(a.st, KL_OK);
    CHECK_EQ(a.reply->age_ms, 0);
    CHECK_EQ(a.reply->node_id, 1);
    answer_free(&a);
    CHECK_EQ(fake_store_confirms(f->stores[1]), rounds + 1);
    expect(f, 1, "vault", KLUIS__V1__CONSISTENCY__LINEARIZABLE, 0, KL_OK);
    expect(f, 1, "vault", STALE, 0, KL_OK);
    CHECK_EQ(fake_store_confirms(f->stores[1]), rounds + 1);
    a = read_as(f, 2, "vault", QUORUM, 0);
    CHECK_STATUS(a.st, KL_NOT_LEADER);
    CHECK_EQ(a.reply->leader->node_id, 1);
    answer_free(&a);
    for (enum kl_status st = KL_OK; st <= KL_TIMEOUT; st++) {
        if (st == KL_EXHAUSTED || st == KL_UNAVAILABLE || st == KL_TIMEOUT) {
            fake_store_confirm(f->stores[1], st);
            expect(f, 1, "vault", QUORUM, 0, st);
        }
    }
    fake_store_confirm(f->stores[1], KL_OK);
    fake_store_lead(f->stores[1], 0);
    expect(f, 1, "vault", QUORUM, 0, KL_UNAVAILABLE);
    fix_free(f);
}

/* An unknown name needs a majority of the metadata group, and a wrongly cached name needs
 * majorities of both groups. */
TEST(read, quorum_directory)
{
    struct fix *f = with_secret();
    uint64_t rounds = fake_store_confirms(f->stores[0]);

    expect(f, 1, "unknown", QUORUM, 0, KL_VAULT_NOT_FOUND);
    CHECK_EQ(fake_store_confirms(f->stores[0]), rounds + 1);
    expect(f, 1, "vault", QUORUM, 0, KL_OK);
    CHECK_OK(delete_vault(f, "vault"));
    expect(f, 1, "vault", QUORUM, 0, KL_VAULT_NOT_FOUND);
    fake_store_confirm(f->stores[0], KL_UNAVAILABLE);
    expect(f, 1, "unknown", QUORUM, 0, KL_UNAVAILABLE);
    fix_free(f);
}

/* Permissions are checked as for any read, a sealed node serves no reads, and writes cannot choose
 * a consistency. */
TEST(read, refusals)
{
    struct fix *f = with_secret();
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    struct ask ask = {.method = GET, .request = &get.base, .consistency = STALE};
    struct answer a;

    get.vault = set.vault = TEXT("vault");
    get.name = set.name = TEXT("s");
    ask.token = "";
    a = fix_ask(f, &ask);
    CHECK_STATUS(a.st, KL_UNAUTHENTICATED);
    answer_free(&a);
    ask.token = NULL;
    ask.consistency = (Kluis__V1__Consistency)3;
    a = fix_ask(f, &ask);
    CHECK_STATUS(a.st, KL_INVALID_ARGUMENT);
    CHECK_STR(a.reply->fields[0]->field, "consistency");
    answer_free(&a);
    ask.consistency = QUORUM;
    ask.max_age_ms = 1;
    a = fix_ask(f, &ask);
    CHECK_STATUS(a.st, KL_INVALID_ARGUMENT);
    CHECK_STR(a.reply->fields[0]->field, "max_age_ms");
    answer_free(&a);
    ask = (struct ask){.method = SET, .request = &set.base, .consistency = STALE};
    a = fix_ask(f, &ask);
    CHECK_STATUS(a.st, KL_INVALID_ARGUMENT);
    CHECK_STR(a.reply->fields[0]->field, "consistency");
    answer_free(&a);
    fix_seal(f, &f->nodes[1], true);
    expect(f, 2, "vault", STALE, 0, KL_SEALED);
    fix_free(f);
}

/* ---- groups that are held elsewhere ---- */

enum { NORTH = 1, SOUTH = 2 }; /* groups, and the regions of nodes 1 and 2 */

/* For any request, a node that does not hold the vault's group redirects to a node that does. */
TEST(elsewhere, hint)
{
    struct fix *f = with_secret();
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const struct ask write = {.method = SET, .request = &set.base, .node = &f->nodes[1]};
    struct answer a;

    set.vault = TEXT("vault");
    set.name = TEXT("s");
    atomic_store(&f->nodes[1].lacks, 1u << NORTH);
    for (int i = 0; i < 4; i++) {
        a = i == 3 ? fix_ask(f, &write) : read_as(f, 2, "vault", (Kluis__V1__Consistency)i, 0);
        CHECK_STATUS(a.st, KL_NOT_LEADER);
        CHECK_EQ(a.reply->leader->group, NORTH);
        CHECK_EQ(a.reply->leader->node_id, 1);
        CHECK_STR(a.reply->leader->address, "127.0.0.1:1001");
        answer_free(&a);
    }
    /* If no node holds the group, the reply has no redirect. */
    atomic_store(&f->nodes[0].lacks, 1u << NORTH);
    a = read_as(f, 2, "vault", STALE, 0);
    CHECK_STATUS(a.st, KL_NOT_LEADER);
    CHECK_EQ(a.reply->leader->node_id, 0);
    answer_free(&a);
    fix_free(f);
}

static enum kl_status create_in(struct fix *f, const char *name, const char *location)
{
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    create.name = TEXT(name);
    create.location = TEXT(location);
    return call_status(f, "/kluis.v1.Vaults/Create", &create.base);
}

/*
 * To create a vault in a group that it does not hold, the metadata group's leader asks a member and
 * follows its redirect. It gives up if the members only redirect to each other.
 */
TEST(elsewhere, remote_step)
{
    struct fix *f = fix_new(2);

    atomic_store(&f->nodes[0].lacks, 1u << SOUTH);
    fake_store_lead(f->stores[2], 2);
    CHECK_OK(create_in(f, "direct", "south"));
    fake_store_lead(f->stores[2], 3); /* Node 2, in the home region, redirects to node 3. */
    CHECK_OK(create_in(f, "hop", "south"));
    /* Node 1 does not hold the group, so this redirect is wrong. */
    fake_store_lead(f->stores[2], 1);
    CHECK_STATUS(create_in(f, "circle", "south"), KL_UNAVAILABLE);
    fake_store_lead(f->stores[2], 0);
    CHECK_STATUS(create_in(f, "nobody", "south"), KL_UNAVAILABLE);
    atomic_store(&f->nodes[1].lacks, 1u << SOUTH);
    atomic_store(&f->nodes[2].lacks, 1u << SOUTH);
    CHECK_STATUS(create_in(f, "none", "south"), KL_UNAVAILABLE);
    fix_free(f);
}

/* A witness holds every group but serves none: it redirects to the leader, or to another node if it
 * is the leader itself. */
TEST(elsewhere, witness)
{
    struct fix *f = with_secret();
    struct answer a;

    fix_seal(f, &f->nodes[1], true);
    f->nodes[1].view.witness = true;
    for (int i = 0; i < 2; i++) {
        fake_store_lead(f->stores[1], i == 0 ? 1 : 2);
        a = read_as(f, 2, "vault", i == 0 ? STALE : KLUIS__V1__CONSISTENCY__LINEARIZABLE, 0);
        CHECK_STATUS(a.st, KL_NOT_LEADER);
        CHECK_EQ(a.reply->leader->group, NORTH);
        CHECK_EQ(a.reply->leader->node_id, 1);
        answer_free(&a);
    }
    fix_free(f);
}
