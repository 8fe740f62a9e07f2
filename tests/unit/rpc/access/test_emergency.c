/* Tests when a node without a leader serves emergency reads, and what it refuses. */
#include "server/core/level.h"
#include "server/rpc/emergency.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <stdio.h>

#define GET    "/kluis.v1.Secrets/Get"
#define SECOND UINT64_C(1000000)

enum { DURATION_MS = 600000, ELECTION_MS = 800, METADATA = 0, VAULTS = 1 };

struct outage {
    struct fix *f;
    struct kl_dispatch *d;
    struct person reader;
    Kluis__V1__SecretGetRequest get;
};

static void outage_init(struct outage *o, unsigned duration_ms)
{
    char assignment[40];

    o->f = people_new();
    o->d = o->f->nodes[0].dispatch;
    make_vault(o->f, "vault", false);
    set_secret(o->f, "vault", "s", "value", NULL);
    o->reader = people_service(o->f, "reader");
    people_policy(o->f, &o->reader, "vault", "get");
    people_assign(o->f, &o->reader, "Reader", "/", assignment);
    o->get = (Kluis__V1__SecretGetRequest)KLUIS__V1__SECRET_GET_REQUEST__INIT;
    o->get.vault = TEXT("vault");
    o->get.name = TEXT("s");
    kl_emergency_configure(o->d, duration_ms, ELECTION_MS);
}

static void lose_leader(struct fix *f, size_t group, uint64_t age_s)
{
    fake_store_lead(f->stores[group], 0);
    fake_store_age(f->stores[group], 1, age_s * SECOND);
    kl_emergency_watch(f->nodes[0].dispatch);
}

static void pass(struct fix *f, uint64_t seconds)
{
    atomic_fetch_add(&f->mono_ahead_us, seconds * SECOND);
    kl_emergency_watch(f->nodes[0].dispatch);
}

static void lose_majority(struct outage *o)
{
    lose_leader(o->f, METADATA, 100);
    lose_leader(o->f, VAULTS, 100);
    pass(o->f, 10);
}

/* Reads the secret as the service. An age of 0 expects an answer that is no emergency read. */
static void expect(struct outage *o, struct ask ask, enum kl_status st, uint64_t age_s)
{
    struct answer a;

    ask.method = GET;
    ask.request = &o->get.base;
    ask.token = ask.token == NULL ? o->reader.token : ask.token;
    a = fix_ask(o->f, &ask);
    CHECK_STATUS(a.st, st);
    CHECK_EQ(a.reply->emergency, age_s != 0);
    CHECK_EQ(a.reply->emergency ? a.reply->age_ms : 0, age_s * 1000);
    CHECK_EQ(a.reply->emergency_offered, ask.decline_emergency && st == KL_UNAVAILABLE);
    answer_free(&a);
}

static void expect_plain(struct outage *o, enum kl_status st, uint64_t age_s)
{
    expect(o, (struct ask){.node = NULL}, st, age_s);
}

TEST(emergency, off_by_default)
{
    struct outage o;

    outage_init(&o, 0);
    lose_majority(&o);
    expect_plain(&o, KL_UNAVAILABLE, 0);
    CHECK(!kl_emergency_status(o.d).serving);
    fix_free(o.f);
}

/* Old data alone does not start them, and each new leader restarts the wait. */
TEST(emergency, start_only_after_a_long_time_without_a_leader)
{
    struct outage o;

    outage_init(&o, DURATION_MS);
    for (int round = 0; round < 2; round++) {
        lose_leader(o.f, METADATA, 100);
        lose_leader(o.f, VAULTS, 100);
        pass(o.f, 5);
        expect_plain(&o, KL_UNAVAILABLE, 0);
        pass(o.f, 5);
        expect_plain(&o, KL_OK, 100);
        for (size_t group = METADATA; group <= VAULTS; group++) {
            fake_store_lead(o.f->stores[group], 1);
            fake_store_age(o.f->stores[group], 1, 0);
        }
        expect_plain(&o, KL_OK, 0);
        pass(o.f, 1);
    }
    CHECK_EQ(kl_emergency_status(o.d).answers, 2);
    fix_free(o.f);
}

TEST(emergency, the_older_replica_decides)
{
    struct outage o;

    outage_init(&o, DURATION_MS);
    lose_majority(&o);
    for (size_t group = METADATA; group <= VAULTS; group++) {
        fake_store_age(o.f->stores[group], 1, 600 * SECOND);
        expect_plain(&o, KL_OK, 600);
        expect(&o, (struct ask){.token = ADMIN}, KL_OK, 600);
        fake_store_age(o.f->stores[group], 1, 600 * SECOND + 1);
        expect_plain(&o, KL_UNAVAILABLE, 0);
        expect(&o, (struct ask){.token = ADMIN}, KL_UNAVAILABLE, 0);
        fake_store_age(o.f->stores[group], 1, UINT64_MAX);
        expect_plain(&o, KL_UNAVAILABLE, 0);
        fake_store_age(o.f->stores[group], 1, 100 * SECOND);
        fake_store_quarantine(o.f->stores[group], true);
        expect_plain(&o, KL_UNAVAILABLE, 0);
        expect(&o, (struct ask){.token = ADMIN}, KL_UNAVAILABLE, 0);
        fake_store_quarantine(o.f->stores[group], false);
    }
    fix_free(o.f);
}

/* A region without a pair can keep the leader of its vaults. Old permissions then allow no write. */
TEST(emergency, only_the_metadata_group_has_no_leader)
{
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    struct outage o;

    outage_init(&o, DURATION_MS);
    people_policy(o.f, &o.reader, "vault", "all");
    set.vault = TEXT("vault");
    set.name = TEXT("s");
    CHECK_OK(people_status(o.f, &o.reader, "/kluis.v1.Secrets/Set", &set.base));
    lose_leader(o.f, METADATA, 100);
    pass(o.f, 10);
    expect_plain(&o, KL_OK, 100);
    expect(&o, (struct ask){.token = ADMIN}, KL_OK, 0);
    expect(&o, (struct ask){.consistency = KLUIS__V1__CONSISTENCY__QUORUM}, KL_UNAVAILABLE, 0);
    CHECK_STATUS(people_status(o.f, &o.reader, "/kluis.v1.Secrets/Set", &set.base), KL_UNAVAILABLE);
    fake_store_lead(o.f->stores[VAULTS], 2);
    expect_plain(&o, KL_NOT_LEADER, 0);
    fix_free(o.f);
}

TEST(emergency, the_caller_can_limit_them)
{
    const Kluis__V1__Consistency stale = KLUIS__V1__CONSISTENCY__STALE;
    struct outage o;

    outage_init(&o, DURATION_MS);
    lose_majority(&o);
    expect(&o, (struct ask){.decline_emergency = true}, KL_UNAVAILABLE, 0);
    expect(&o, (struct ask){.consistency = KLUIS__V1__CONSISTENCY__QUORUM}, KL_UNAVAILABLE, 0);
    expect(&o, (struct ask){.consistency = stale}, KL_OK, 100);
    expect(&o, (struct ask){.consistency = stale, .max_age_ms = 99000}, KL_TOO_OLD, 0);
    /* The metadata group has a leader, so only the vault's access policies are old. */
    fake_store_lead(o.f->stores[METADATA], 1);
    fake_store_age(o.f->stores[METADATA], 1, 0);
    expect(&o, (struct ask){.consistency = stale}, KL_OK, 100);
    expect(&o, (struct ask){.consistency = stale, .decline_emergency = true}, KL_UNAVAILABLE, 0);
    fix_free(o.f);
}

static void log_in(struct fix *f, struct person *p)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct answer a;

    req.client_id = p->app_id;
    req.secret = p->secret;
    a = call(f, "/kluis.v1.Identity/Token", &req.base);
    CHECK_OK(a.st);
    CHECK(a.reply->emergency);
    (void)snprintf(p->token, sizeof p->token, "Bearer %s",
                   ((Kluis__V1__TokenResponse *)a.response)->access_token);
    answer_free(&a);
}

TEST(emergency, the_last_known_permissions_apply)
{
    struct outage o;
    struct person other;

    outage_init(&o, DURATION_MS);
    other = people_service(o.f, "other");
    lose_majority(&o);
    log_in(o.f, &o.reader);
    log_in(o.f, &other);
    expect_plain(&o, KL_OK, 100);
    expect(&o, (struct ask){.token = other.token}, KL_FORBIDDEN, 100);
    fix_seal(o.f, &o.f->nodes[0], true);
    expect_plain(&o, KL_SEALED, 0);
    fix_free(o.f);
}

/* A recovered replica may hold a vault that has moved, so it is neither served nor reported. */
TEST(emergency, a_recovered_replica_waits_for_its_check)
{
    struct outage o;
    uint64_t age_us = 0;

    outage_init(&o, DURATION_MS);
    lose_majority(&o);
    CHECK(kl_emergency_serves(o.d, VAULTS, &age_us));
    atomic_store(&o.f->nodes[0].view.unchecked[VAULTS], true);
    expect_plain(&o, KL_UNAVAILABLE, 0);
    CHECK(!kl_emergency_serves(o.d, VAULTS, &age_us));
    fix_free(o.f);
}

TEST(emergency, need_the_feature_level)
{
    struct fix *f = fix_new(1);
    struct kl_dispatch *d = f->nodes[0].dispatch;

    fix_raise(f, METADATA, KL_LEVEL_15);
    kl_emergency_configure(d, DURATION_MS, ELECTION_MS);
    lose_leader(f, VAULTS, 100);
    pass(f, 10);
    CHECK(kl_emergency_lacks_level(d) && !kl_emergency_status(d).serving);
    fix_raise(f, METADATA, KL_LEVEL_16);
    pass(f, 1);
    CHECK(!kl_emergency_lacks_level(d) && kl_emergency_status(d).serving);
    fix_free(f);
}

TEST(emergency, cover_no_write_backup_or_call_of_a_node)
{
    size_t n;
    const struct kl_route *routes = kl_routes(&n);

    CHECK(kl_method_has(kl_route_find(GET)->method, KL_METHOD_EMERGENCY));
    for (const struct kl_route *r = routes; r < routes + n; r++) {
        if (kl_method_has(r->method, KL_METHOD_EMERGENCY)) {
            CHECK(!kl_method_writes(r->method) && r->slot == KL_SLOT_NONE &&
                  r->permission != KL_PERMISSION_NODE);
            CHECK(strstr(r->method->path, "Backup") == NULL &&
                  strstr(r->method->path, "Export") == NULL);
        }
    }
}

TEST(emergency, refuses_a_revoked_token)
{
    struct outage o;

    outage_init(&o, DURATION_MS);
    expect(&o, (struct ask){0}, KL_OK, 0);
    CHECK_OK(people_revoke(o.f, &o.reader));
    lose_majority(&o);
    CHECK_STATUS(people_status(o.f, &o.reader, GET, &o.get.base), KL_UNAUTHENTICATED);
    fix_free(o.f);
}
