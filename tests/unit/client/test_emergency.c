/* Tests that a client prefers nodes with a leader to emergency reads. */
#include "tests/unit/client/fake.h"

#include <poll.h>

enum { AGE_MS = 90000, PATIENCE_MS = 60000, POLL_MS = 20 };

/* Answers like a node that serves emergency reads, and counts its offers in `arg`. */
static void leaderless(struct fake_call *c)
{
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;
    char unavailable[] = "UNAVAILABLE";
    uint8_t packed[64];

    if (c->call->decline_emergency) {
        reply.code = kl_status_info(KL_UNAVAILABLE)->rpc_code;
        reply.status = unavailable;
        reply.emergency_offered = true;
        atomic_fetch_add((atomic_uint *)c->node->arg, 1);
    } else {
        reply.emergency = true;
        reply.age_ms = AGE_MS;
    }
    fake_raw(c, packed, kluis__v1__reply__pack(&reply, packed));
}

static void lead(struct fake_call *c)
{
    const Kluis__V1__SecretListResponse empty = KLUIS__V1__SECRET_LIST_RESPONSE__INIT;

    fake_ok(c, &empty);
}

/* Lists a vault, and returns true if an emergency read has answered. */
static bool read_is_old(struct kluis_client *client)
{
    struct kluis_secret_list *page = NULL;
    struct kluis_served served;

    CHECK_EQ(kluis_secret_list(client, "vault", 10, NULL, 0, &page), KLUIS_OK);
    kluis_secret_list_free(page);
    kluis_last_served(&served);
    CHECK_EQ(served.age_ms, served.stale ? AGE_MS : 0);
    return served.stale;
}

TEST(emergency, a_silent_node_is_passed_over_and_preferred_once_it_has_a_leader)
{
    struct fake alone, other;
    struct fake *nodes[] = {&alone, &other};
    struct kluis_client *client;
    atomic_uint offers = 0;
    bool old = true;

    fake_start(&alone, CERT_SERVER, leaderless, &offers);
    fake_start(&other, CERT_SERVER, lead, NULL);
    fake_dark(&other);
    client = fake_client(nodes, 2, false);
    for (int i = 0; i < 20; i++) {
        CHECK(read_is_old(client));
    }
    CHECK(offers >= 1 && offers < 20); /* The calls share the result of a search. */
    fake_light(&other);
    for (int ms = 0; ms < PATIENCE_MS && old; ms += POLL_MS) {
        old = read_is_old(client);
        (void)poll(NULL, 0, POLL_MS);
    }
    CHECK(!old && !read_is_old(client));
    kluis_close(client);
    fake_stop(&alone);
    fake_stop(&other);
}

/* The first connection ends at a node without a leader, and later ones at a ready node. */
static void balance(struct fake_call *c)
{
    if (c->node->conns == 1) {
        leaderless(c);
    } else {
        lead(c);
    }
}

TEST(emergency, a_load_balancer_is_asked_for_another_node)
{
    struct fake balancer;
    struct fake *nodes[] = {&balancer};
    struct kluis_client *client;
    atomic_uint offers = 0;

    fake_start(&balancer, CERT_SERVER, balance, &offers);
    client = fake_client(nodes, 1, false);
    CHECK(!read_is_old(client));
    CHECK_EQ(offers, 1);
    kluis_close(client);
    fake_stop(&balancer);
}

/* Gives out an emergency token and then an ordinary one, and accepts only the second. */
static void confirm(struct fake_call *c)
{
    atomic_uint *logins = c->node->arg;
    Kluis__V1__TokenResponse token = KLUIS__V1__TOKEN_RESPONSE__INIT;
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;
    char text[] = "token";
    uint8_t payload[64], packed[128];

    if (strcmp(c->call->method, "/kluis.v1.Identity/Token") == 0) {
        token.access_token = text;
        token.expires_ms = UINT64_C(1) << 42;
        reply.payload =
            (ProtobufCBinaryData){kluis__v1__token_response__pack(&token, payload), payload};
        reply.emergency = atomic_fetch_add(logins, 1) == 0;
        fake_raw(c, packed, kluis__v1__reply__pack(&reply, packed));
    } else if (*logins < 2) {
        fake_field(c, KL_UNAUTHENTICATED, "authorization", "the credential has been removed");
    } else {
        lead(c);
    }
}

TEST(emergency, a_refused_emergency_token_causes_a_new_login)
{
    const struct kluis_credentials secret = {.client_id = "app", .secret = "secret"};
    struct fake node;
    struct fake *nodes[] = {&node};
    struct kluis_client *client;
    atomic_uint logins = 0;

    fake_start(&node, CERT_SERVER, confirm, &logins);
    client = fake_client(nodes, 1, false);
    CHECK_EQ(kluis_login(client, &secret, 0, NULL), KLUIS_OK);
    CHECK(!read_is_old(client));
    CHECK_EQ(logins, 2);
    kluis_close(client);
    fake_stop(&node);
}

TEST(emergency, a_guarded_client_does_not_write_after_an_old_answer)
{
    struct fake alone;
    struct fake *nodes[] = {&alone};
    struct kluis_client *client;
    atomic_uint offers = 0;
    uint8_t *response = NULL;
    uint64_t age_ms = 0;
    size_t len = 0;

    fake_start(&alone, CERT_SERVER, leaderless, &offers);
    client = fake_client(nodes, 1, true);
    kluis_emergency_guard_writes(client);
    CHECK_EQ(
        kluis_call(client, "/kluis.v1.Cluster/Status", NULL, 0, false, NULL, 0, &response, &len),
        KLUIS_OK);
    kluis_bytes_free(response, len);
    CHECK(!kluis_emergency_seen(client, &age_ms));
    CHECK(read_is_old(client));
    CHECK_EQ(offers, 0); /* A client with no_wait has only one attempt. */
    CHECK(kluis_emergency_seen(client, &age_ms) && age_ms >= AGE_MS);
    CHECK_EQ(kluis_call(client, "/kluis.v1.Secrets/Set", NULL, 0, true, NULL, 0, &response, &len),
             KLUIS_UNAVAILABLE);
    CHECK_EQ(alone.calls, 2);
    kluis_emergency_forget(client);
    CHECK_EQ(kluis_call(client, "/kluis.v1.Secrets/Set", NULL, 0, true, NULL, 0, &response, &len),
             KLUIS_OK);
    kluis_bytes_free(response, len);
    kluis_close(client);
    fake_stop(&alone);
}
