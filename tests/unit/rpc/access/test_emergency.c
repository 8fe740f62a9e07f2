/* Tests when a node without a leader serves emergency reads, and what it refuses. */
#include "server/core/level.h"
#include "server/rpc/emergency.h"
#include "tests/unit/rpc/fixtures/people.h"

#include "peer.pb-c.h"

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

TEST(emergency, need_the_floor)
{
    struct fix *f = fix_new_at(1, KL_LEVEL_18);
    struct kl_dispatch *d = f->nodes[0].dispatch;

    kl_emergency_configure(d, DURATION_MS, ELECTION_MS);
    lose_leader(f, VAULTS, 100);
    pass(f, 10);
    CHECK(!kl_emergency_status(d).serving);
    fix_raise(f, METADATA, KL_LEVEL_FLOOR);
    fix_raise(f, VAULTS, KL_LEVEL_FLOOR);
    CHECK(kl_emergency_status(d).serving);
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

/* ---- several survivors ---- */

/* Delivers a report of node 2, whose indexes are this far ahead of ours. */
static void hear(struct outage *o, int metadata_ahead, int vaults_ahead, size_t groups_n)
{
    Kluis__Peer__Survivor m = KLUIS__PEER__SURVIVOR__INIT;
    uint32_t groups[] = {METADATA, VAULTS, UINT32_MAX};
    uint64_t applied[] = {fake_store_index(o->f->stores[METADATA]) + (uint64_t)metadata_ahead,
                          fake_store_index(o->f->stores[VAULTS]) + (uint64_t)vaults_ahead, 1};
    uint8_t packed[64];

    m.metadata = applied[METADATA];
    m.groups = groups;
    m.applied = applied;
    m.n_groups = m.n_applied = groups_n;
    atomic_store(&o->f->nodes[0].reaches_all, true);
    kl_emergency_hear(o->d, 2, kl_bytes_of(packed, kluis__peer__survivor__pack(&m, packed)));
}

static void expect_redirect(struct outage *o)
{
    struct answer a = people_ask(o->f, &o->reader, GET, &o->get.base);

    CHECK_STATUS(a.st, KL_NOT_LEADER);
    CHECK_EQ(a.reply->leader->node_id, 2);
    CHECK(a.reply->can_forward && !a.reply->emergency);
    answer_free(&a);
}

/* Returns the number of groups in this node's report, or -1 if it sends none. */
static int reported(struct outage *o)
{
    struct kl_buf packed;
    int n = -1;

    if (kl_emergency_report(o->d, &packed)) {
        Kluis__Peer__Survivor *m = kluis__peer__survivor__unpack(NULL, packed.len, packed.ptr);

        n = (int)m->n_groups;
        kluis__peer__survivor__free_unpacked(m, NULL);
    }
    kl_buf_wipe(&packed);
    return n;
}

/* The other node sees the opposite differences, so at most one of the two defers. */
TEST(emergency, the_metadata_decides_first_between_survivors)
{
    struct outage o;

    outage_init(&o, DURATION_MS);
    lose_majority(&o);
    for (int metadata = -1; metadata <= 1; metadata++) {
        for (int vaults = -1; vaults <= 1; vaults++) {
            hear(&o, metadata, vaults, 3);
            if (2 * metadata + vaults > 0) {
                expect_redirect(&o);
            } else {
                expect_plain(&o, KL_OK, 100);
            }
        }
    }
    o.get.vault = TEXT("created-later");
    expect_redirect(&o);
    fix_free(o.f);
}

TEST(emergency, defer_only_to_a_survivor_that_answers)
{
    struct outage o;

    outage_init(&o, DURATION_MS);
    lose_majority(&o);
    hear(&o, 1, 1, 1); /* It has no replica of the vault. */
    expect_plain(&o, KL_OK, 100);
    hear(&o, 1, 1, 2);
    atomic_store(&o.f->nodes[0].reaches_all, false);
    expect_plain(&o, KL_OK, 100);
    hear(&o, 1, 1, 2);
    pass(o.f, 3);
    expect_plain(&o, KL_OK, 100);
    hear(&o, 1, 1, 2);
    fake_store_lead(o.f->stores[VAULTS], 1); /* It would send the call back to this leader. */
    expect_plain(&o, KL_OK, 100);
    fix_free(o.f);
}

TEST(emergency, report_only_the_groups_that_this_node_answers_for)
{
    struct outage o;

    outage_init(&o, DURATION_MS);
    CHECK_EQ(reported(&o), -1);
    lose_leader(o.f, VAULTS, 100);
    pass(o.f, 10);
    CHECK_EQ(reported(&o), 1);
    lose_leader(o.f, METADATA, 100);
    CHECK_EQ(reported(&o), 0);
    pass(o.f, 10);
    CHECK_EQ(reported(&o), 2);
    fix_seal(o.f, &o.f->nodes[0], true);
    CHECK_EQ(reported(&o), 0);
    CHECK_EQ(reported(&o), -1);
    fix_seal(o.f, &o.f->nodes[0], false);
    hear(&o, 0, 1, 2);
    CHECK_EQ(reported(&o), 1);
    hear(&o, 0, 0, 2);
    fake_store_age(o.f->stores[VAULTS], 1, 601 * SECOND);
    CHECK_EQ(reported(&o), 1);
    kl_emergency_configure(o.d, 0, ELECTION_MS);
    CHECK_EQ(reported(&o), 0);
    fix_free(o.f);
}
