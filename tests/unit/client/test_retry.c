/* Tests the client's retries and redirects, as the nodes observe them. */
#include "tests/unit/client/fake.h"

#include "client/lib/client.h"
#include "common/alloc.h"

#include <unistd.h>

/* LATE_MS is longer than any scheduling delay, but shorter than the default deadline, which a call
 * would use if it ignored its own. */
enum { SHORT_MS = 400, LATE_MS = KL_DEADLINE_DEFAULT_MS / 2 };

struct pair {
    struct fake a, b;
    struct kluis_client *client;
};

static void pair_start(struct pair *p, fake_fn a, fake_fn b)
{
    struct fake *nodes[2] = {&p->a, &p->b};

    fake_start(&p->a, CERT_SERVER, a, &p->b);
    fake_start(&p->b, CERT_SERVER, b, &p->a);
    p->client = fake_client(nodes, 2, false);
}

static void pair_stop(struct pair *p)
{
    kluis_close(p->client);
    fake_stop(&p->a);
    fake_stop(&p->b);
}

static void one_start(struct pair *p, fake_fn answer)
{
    struct fake *nodes[1] = {&p->a};

    *p = (struct pair){.client = NULL};
    fake_start(&p->a, CERT_SERVER, answer, NULL);
    p->client = fake_client(nodes, 1, false);
}

/* Makes a write that must succeed, and discards its result. */
static void set_ok(struct kluis_client *client, const char *text)
{
    CHECK_EQ(kluis_secret_set(client, "team", "db", text, strlen(text), NULL, 0, NULL), KLUIS_OK);
}

static enum kluis_status get(struct kluis_client *client, uint32_t timeout_ms)
{
    struct kluis_secret *secret = NULL;
    enum kluis_status st = kluis_secret_get(client, "team", "db", NULL, timeout_ms, &secret);

    kluis_secret_free(secret);
    return st;
}

static void hint_to_other(struct fake_call *c)
{
    fake_not_leader(c, 3, c->node->arg);
}

/* A binary value is returned unchanged, and the token is sent as a bearer token. */
TEST(retry, value_and_token_travel)
{
    static const uint8_t value[] = {0, 1, 0xff, '\n', 0};
    struct kluis_secret *secret = NULL;
    struct pair p;

    one_start(&p, fake_serve);
    CHECK_EQ(kluis_secret_set(p.client, "team", "db", value, sizeof value, NULL, 0, &secret),
             KLUIS_OK);
    CHECK_STR(secret->name, "db");
    CHECK(secret->value == NULL);
    kluis_secret_free(secret);
    secret = NULL;
    CHECK_EQ(kluis_secret_get(p.client, "team", "db", NULL, 0, &secret), KLUIS_OK);
    CHECK_EQ(secret->value_len, sizeof value);
    CHECK_MEM(secret->value, value, sizeof value);
    CHECK_STR(p.a.authorization, "Bearer a-token");
    CHECK_STR(kluis_last_error(), "");
    kluis_secret_free(secret);
    pair_stop(&p);
}

/* A leader hint is followed immediately, even to an unconfigured address. It is cached, so the next
 * call for that vault goes straight to the leader. */
TEST(retry, follows_and_remembers_the_leader)
{
    struct fake *nodes[1];
    struct pair p;
    uint64_t began;

    fake_start(&p.a, CERT_SERVER, hint_to_other, &p.b);
    fake_start(&p.b, CERT_SERVER, fake_serve, NULL);
    nodes[0] = &p.a;
    p.client = fake_client(nodes, 1, false);
    began = test_now_ms();
    set_ok(p.client, "x");
    CHECK(test_now_ms() - began < LATE_MS);
    CHECK_EQ(p.a.calls, 1);
    CHECK_EQ(p.b.calls, 1);
    CHECK_MEM(p.a.seen[0].request_id, p.b.seen[0].request_id, KL_ID_LEN);
    CHECK_EQ(get(p.client, 0), KLUIS_OK);
    CHECK_EQ(p.a.calls, 1);
    CHECK_EQ(p.b.calls, 2);
    pair_stop(&p);
}

/* A leader that was learned for one vault also applies to other vaults of the same Raft group. */
TEST(retry, leader_is_known_by_group)
{
    struct pair p;
    struct kluis_secret *secret = NULL;

    pair_start(&p, hint_to_other, fake_serve);
    for (int i = 0; i < 4; i++) {
        CHECK_EQ(kluis_secret_get(p.client, i % 2 == 0 ? "team" : "Other", "db", NULL, 0, &secret),
                 KLUIS_OK);
        kluis_secret_free(secret);
    }
    CHECK(p.a.calls <= 2);
    CHECK_EQ(p.b.calls, 4);
    pair_stop(&p);
}

/* Redirects the second call, to the leader of a group that the client has not heard of. */
static void hint_to_new_group(struct fake_call *c)
{
    if (c->nth == 2) {
        fake_not_leader(c, KL_GROUPS_MAX - 1, c->node->arg);
    } else {
        fake_serve(c);
    }
}

/* After a vault has moved, its calls follow one redirect and keep their request id. */
TEST(retry, follows_a_moved_vault)
{
    struct fake target, *nodes[1];
    struct pair p;

    fake_start(&target, CERT_SERVER, fake_serve, NULL);
    fake_start(&p.b, CERT_SERVER, hint_to_new_group, &target);
    fake_start(&p.a, CERT_SERVER, hint_to_other, &p.b);
    nodes[0] = &p.a;
    p.client = fake_client(nodes, 1, false);
    set_ok(p.client, "before");
    set_ok(p.client, "during");
    CHECK_MEM(p.b.seen[1].request_id, target.seen[0].request_id, KL_ID_LEN);
    set_ok(p.client, "after");
    CHECK_EQ(p.a.calls, 1);
    CHECK_EQ(p.b.calls, 2);
    CHECK_EQ(target.calls, 2);
    pair_stop(&p);
    fake_stop(&target);
}

static void drop_first(struct fake_call *c)
{
    struct fake *other = c->node->arg;

    if (c->nth + (other == NULL ? 0 : other->calls) == 1) {
        fake_drop(c);
    } else {
        fake_serve(c);
    }
}

/* A write whose connection is lost is resent with the same request id and expiry, so the cluster
 * can recognize the duplicate. A new write gets a new id. */
TEST(retry, lost_write_repeats_its_request_id)
{
    struct pair p;

    one_start(&p, drop_first);
    set_ok(p.client, "x");
    set_ok(p.client, "y");
    CHECK_EQ(p.a.calls, 3);
    CHECK(p.a.seen[0].has_id);
    CHECK_MEM(p.a.seen[0].request_id, p.a.seen[1].request_id, KL_ID_LEN);
    CHECK(memcmp(p.a.seen[1].request_id, p.a.seen[2].request_id, KL_ID_LEN) != 0);
    CHECK_EQ(p.a.seen[0].expires_ms, p.a.seen[1].expires_ms);
    pair_stop(&p);
}

/* A read whose connection is lost is retried, on another node if there is one. */
TEST(retry, lost_read_goes_elsewhere)
{
    struct pair p;

    pair_start(&p, drop_first, drop_first);
    CHECK_EQ(get(p.client, 0), KLUIS_OK);
    CHECK_EQ(p.a.calls, 1);
    CHECK_EQ(p.b.calls, 1);
    CHECK(!p.a.seen[0].has_id);
    pair_stop(&p);
}

static void answer_forbidden(struct fake_call *c)
{
    fake_status(c, KL_FORBIDDEN);
}

static void answer_field(struct fake_call *c)
{
    fake_field(c, KL_INVALID_ARGUMENT, "name", "1..127 of [0-9A-Za-z-]");
}

/* A permanent error is not retried, and its message names the field and the limit. */
TEST(retry, final_answers_are_final)
{
    struct pair p;

    one_start(&p, answer_forbidden);
    CHECK_EQ(get(p.client, 0), KLUIS_FORBIDDEN);
    CHECK_EQ(p.a.calls, 1);
    CHECK_STR(kluis_last_error(), "permission denied");
    p.a.answer = answer_field;
    CHECK_EQ(get(p.client, 0), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(p.a.calls, 2);
    CHECK_STR(kluis_last_error(),
              "a field of the request is not valid; name: 1..127 of [0-9A-Za-z-]");
    pair_stop(&p);
}

/* If the node never answers, the call ends at its deadline and is cancelled on the node. A write
 * reports that its outcome is unknown. */
TEST(retry, deadline_is_exact)
{
    struct pair p;
    uint64_t began;
    uint64_t took;

    one_start(&p, fake_serve);
    CHECK_EQ(get(p.client, 0), KLUIS_OK); /* Connect first, so later calls are sent immediately. */
    p.a.answer = fake_silent;
    began = test_now_ms();
    CHECK_EQ(get(p.client, SHORT_MS), KLUIS_TIMEOUT);
    took = test_now_ms() - began;
    CHECK(took >= SHORT_MS - 1 && took < LATE_MS);
    CHECK(strstr(kluis_last_error(), "not known") == NULL);
    CHECK(fake_cancels(&p.a, 1));
    CHECK(p.a.seen[1].deadline_ms <= SHORT_MS && p.a.seen[1].deadline_ms > 0);
    began = test_now_ms();
    CHECK_EQ(kluis_secret_set(p.client, "team", "db", "x", 1, NULL, SHORT_MS, NULL), KLUIS_TIMEOUT);
    took = test_now_ms() - began;
    CHECK(took >= SHORT_MS - 1 && took < LATE_MS);
    CHECK(strstr(kluis_last_error(), "whether the write was done is not known") != NULL);
    CHECK(fake_cancels(&p.a, 2));
    CHECK_EQ(p.a.calls, 3);
    pair_stop(&p);
}

static void answer_unavailable(struct fake_call *c)
{
    fake_status(c, KL_UNAVAILABLE);
}

/* Without a leader, a call backs off and retries until its deadline. A read then fails with
 * UNAVAILABLE, and a write with TIMEOUT because an attempt may have been applied. */
TEST(retry, backs_off_until_the_deadline)
{
    struct pair p;
    uint64_t began;

    pair_start(&p, answer_unavailable, answer_unavailable);
    began = test_now_ms();
    CHECK_EQ(get(p.client, 4000), KLUIS_UNAVAILABLE);
    CHECK(test_now_ms() - began < LATE_MS);
    CHECK(p.a.calls + p.b.calls >= 4);
    CHECK(p.a.calls + p.b.calls <= 20);
    CHECK(p.a.calls >= 1 && p.b.calls >= 1);
    /* The client closes connections that keep failing, so the write may need a new handshake. */
    CHECK_EQ(kluis_secret_set(p.client, "team", "db", "x", 1, NULL, 3000, NULL), KLUIS_TIMEOUT);
    CHECK(strstr(kluis_last_error(), "whether the write was done is not known") != NULL);
    pair_stop(&p);
}

/* Refuses the first call so that its retry starts shortly before the deadline, and never answers
 * that retry. */
static void refuse_until_the_end(struct fake_call *c)
{
    if (c->nth == 1 && c->call->deadline_ms > SHORT_MS) {
        fake_retry_after(c, KL_UNAVAILABLE, c->call->deadline_ms - SHORT_MS);
    }
}

static void refuse_then_silent(struct fake_call *c)
{
    if (c->nth == 1) {
        fake_status(c, KL_UNAVAILABLE);
    }
}

/* A call reports the last refusal if its final retry had little time for an answer. The outcome of
 * a write is then unknown. A node that had enough time is reported as not answering. */
TEST(retry, late_retry_keeps_the_refusal)
{
    struct pair p;

    one_start(&p, refuse_until_the_end);
    CHECK_EQ(get(p.client, 3000), KLUIS_UNAVAILABLE);
    CHECK(strstr(kluis_last_error(), "no answer in time") == NULL);
    pair_stop(&p);

    one_start(&p, refuse_until_the_end);
    CHECK_EQ(kluis_secret_set(p.client, "team", "db", "x", 1, NULL, 3000, NULL), KLUIS_TIMEOUT);
    CHECK(strstr(kluis_last_error(), kl_status_info(KL_UNAVAILABLE)->text) != NULL);
    CHECK(strstr(kluis_last_error(), "whether the write was done is not known") != NULL);
    CHECK(kluis_last_outcome_unknown());
    pair_stop(&p);

    one_start(&p, refuse_then_silent);
    CHECK_EQ(get(p.client, 4000), KLUIS_TIMEOUT);
    CHECK(strstr(kluis_last_error(), "no answer in time") != NULL);
    pair_stop(&p);
}

static void slow_hint(struct fake_call *c)
{
    (void)usleep(2 * SHORT_MS * 1000);
    hint_to_other(c);
}

/* On a slow link, a redirect may leave little time. That is a timeout, not a lack of a leader. */
TEST(retry, late_redirect_is_a_timeout)
{
    struct fake *nodes[1];
    struct pair p;

    fake_start(&p.a, CERT_SERVER, hint_to_other, &p.b);
    fake_start(&p.b, CERT_SERVER, fake_serve, &p.a);
    nodes[0] = &p.a;
    p.client = fake_client(nodes, 1, false);
    CHECK_EQ(get(p.client, 0), KLUIS_OK); /* Connect to both nodes first. */
    p.a.answer = fake_silent;
    p.b.answer = slow_hint;
    CHECK_EQ(get(p.client, 3 * SHORT_MS), KLUIS_TIMEOUT);
    pair_stop(&p);
}

/* Two nodes that redirect to each other do not make the client spin. */
TEST(retry, hops_are_bounded)
{
    struct pair p;

    pair_start(&p, hint_to_other, hint_to_other);
    CHECK_EQ(get(p.client, 3000), KLUIS_NOT_LEADER);
    CHECK(p.a.calls + p.b.calls >= KL_CLIENT_HOPS_MAX);
    CHECK(p.a.calls + p.b.calls <= 20 * KL_CLIENT_HOPS_MAX);
    pair_stop(&p);
}

static void no_hint(struct fake_call *c)
{
    fake_not_leader(c, 1, NULL);
}

/* If a node does not know the leader, the client tries another node. */
TEST(retry, tries_others_without_a_hint)
{
    struct pair p;

    pair_start(&p, no_hint, fake_serve);
    for (int i = 0; i < 4; i++) {
        CHECK_EQ(get(p.client, 0), KLUIS_OK);
    }
    CHECK(p.a.calls <= 1);
    CHECK_EQ(p.b.calls, 4);
    pair_stop(&p);
}

/* The only endpoint is a node outside the cluster, such as one being replaced. The client gets the
 * node list from it and completes the call on another node. */
TEST(retry, one_address_that_knows_no_leader)
{
    struct pair p;
    const struct fake_region nodes[] = {{&p.a, "west", false}, {&p.b, "west", false}};
    const char *endpoints[1];
    struct kluis_options options = {
        .endpoints = endpoints, .endpoints_n = 1, .brief = true, .token = "token"};
    struct kluis_client *client = NULL;

    pair_start(&p, no_hint, fake_serve);
    p.a.regions = nodes;
    p.a.regions_n = 2;
    endpoints[0] = p.a.address;
    options.ca_file = fixture_files(CERT_SERVER).ca_file;
    CHECK_EQ(kluis_open(&options, &client, NULL, 0), KLUIS_OK);
    for (int i = 0; i < 4; i++) {
        CHECK_EQ(get(client, 0), KLUIS_OK);
    }
    CHECK_EQ(p.a.asked, 1);
    CHECK_EQ(p.b.calls, 4);
    kluis_close(client);
    pair_stop(&p);
}

static void busy_then_serve(struct fake_call *c)
{
    if (c->nth == 1) {
        fake_retry_after(c, KL_EXHAUSTED, 300);
    } else {
        fake_serve(c);
    }
}

/* The client waits for the retry_after time that a busy node sends. */
TEST(retry, respects_retry_after)
{
    struct pair p;

    one_start(&p, busy_then_serve);
    CHECK_EQ(get(p.client, 0), KLUIS_OK);
    CHECK_EQ(p.a.calls, 2);
    CHECK(p.a.seen[1].at_ms - p.a.seen[0].at_ms >= 299);
    pair_stop(&p);
}

static void answer_changed(struct fake_call *c)
{
    fake_status(c, KL_CHANGED);
}

/* CHANGED is retried a few times, not until the deadline. */
TEST(retry, changed_is_bounded)
{
    struct pair p;
    uint64_t began = test_now_ms();

    one_start(&p, answer_changed);
    CHECK_EQ(kluis_secret_delete(p.client, "team", "db", 0, NULL), KLUIS_CHANGED);
    CHECK_EQ(p.a.calls, KL_CLIENT_CHANGED_MAX);
    CHECK(test_now_ms() - began < 20000);
    pair_stop(&p);
}

static void answer_no_space(struct fake_call *c)
{
    fake_retry_after(c, KL_NO_SPACE, 1);
}

/* Answers NO_SPACE so that a retry would start with a tenth of the time left, and never answers
 * that retry. */
static void no_space_then_silent(struct fake_call *c)
{
    if (c->nth == 1) {
        fake_retry_after(c, KL_NO_SPACE, LATE_MS / 10 * 9);
    }
}

/* A full disk is reported after a few attempts, and no last-moment attempt turns it into
 * TIMEOUT. */
TEST(retry, no_space_is_bounded)
{
    struct pair p;

    one_start(&p, answer_no_space);
    CHECK_EQ(kluis_secret_delete(p.client, "team", "db", 0, NULL), KLUIS_NO_SPACE);
    CHECK_EQ(p.a.calls, KL_CLIENT_NO_SPACE_MAX);
    pair_stop(&p);

    one_start(&p, no_space_then_silent);
    CHECK_EQ(kluis_secret_delete(p.client, "team", "db", LATE_MS, NULL), KLUIS_NO_SPACE);
    CHECK_EQ(p.a.calls, 1);
    pair_stop(&p);
}

static void lost_then_no_space(struct fake_call *c)
{
    if (c->nth == 1) {
        fake_drop(c);
    } else if (c->nth <= 1 + KL_CLIENT_NO_SPACE_MAX) {
        answer_no_space(c);
    } else {
        fake_serve(c);
    }
}

/* NO_SPACE does not show whether an earlier attempt was applied, so the client keeps retrying. */
TEST(retry, no_space_does_not_end_an_unknown_write)
{
    struct pair p;

    one_start(&p, lost_then_no_space);
    set_ok(p.client, "x");
    pair_stop(&p);
}

/* With no_wait, the client makes exactly one attempt. */
TEST(retry, no_wait_is_one_try)
{
    struct pair p = {.client = NULL};
    struct fake *nodes[1] = {&p.a};

    fake_start(&p.a, CERT_SERVER, answer_unavailable, NULL);
    p.client = fake_client(nodes, 1, true);
    CHECK_EQ(get(p.client, 0), KLUIS_UNAVAILABLE);
    CHECK_EQ(p.a.calls, 1);
    p.a.answer = fake_drop;
    CHECK_EQ(get(p.client, 0), KLUIS_UNAVAILABLE);
    CHECK_EQ(p.a.calls, 2);
    pair_stop(&p);
}

/* A leader that is deposed after it has proposed a write answers UNAVAILABLE, and its successor may
 * still apply the write. A client that does not retry must report that as TIMEOUT too. */
TEST(retry, no_wait_write_with_an_unknown_outcome)
{
    struct pair p = {.client = NULL};
    struct fake *nodes[1] = {&p.a};

    fake_start(&p.a, CERT_SERVER, answer_unavailable, NULL);
    p.client = fake_client(nodes, 1, true);
    CHECK_EQ(kluis_secret_set(p.client, "team", "db", "x", 1, NULL, 0, NULL), KLUIS_TIMEOUT);
    CHECK(kluis_last_outcome_unknown());
    CHECK(strstr(kluis_last_error(), "whether the write was done is not known") != NULL);
    CHECK_EQ(p.a.calls, 1);
    pair_stop(&p);
}

static void deposed_after_proposing(struct fake_call *c)
{
    fake_status(c, c->nth == 1 ? KL_UNAVAILABLE : KL_NOT_LEADER);
}

/* The same holds for a write to a named node, which cannot follow the redirect of its retry. */
TEST(retry, pinned_write_with_an_unknown_outcome)
{
    const char *method = "/kluis.v1.Secrets/Set";
    uint8_t *reply = NULL;
    size_t len = 0;
    struct pair p;

    one_start(&p, deposed_after_proposing);
    CHECK_EQ(kluis_call(p.client, method, "", 0, true, p.a.address, 0, &reply, &len),
             KLUIS_TIMEOUT);
    CHECK(kluis_last_outcome_unknown());
    CHECK_EQ(kluis_call(p.client, method, "", 0, true, p.a.address, 0, &reply, &len),
             KLUIS_NOT_LEADER);
    CHECK(!kluis_last_outcome_unknown());
    pair_stop(&p);
}

/* A write has no expiry before the first reply. Afterwards, its expiry is the cluster's time plus
 * the remaining timeout plus half the allowed clock skew. Reads have no expiry. */
TEST(retry, expiry_follows_the_servers_clock)
{
    struct pair p;
    uint64_t expires;

    one_start(&p, fake_serve);
    set_ok(p.client, "x");
    CHECK_EQ(p.a.seen[0].expires_ms, 0);
    set_ok(p.client, "y");
    expires = p.a.seen[1].expires_ms;
    CHECK(expires >= p.a.server_time_ms + KL_DEADLINE_DEFAULT_MS + KL_CLOCK_SKEW_MS / 2 - 1);
    CHECK(expires < p.a.server_time_ms + KL_DEADLINE_DEFAULT_MS + KL_CLOCK_SKEW_MS / 2 + 20000);
    CHECK_EQ(get(p.client, 0), KLUIS_OK);
    CHECK_EQ(p.a.seen[2].expires_ms, 0);
    pair_stop(&p);
}

/* Acts as a node whose time jumps forward by days between two calls. */
static void later_by_days(struct fake_call *c)
{
    if (c->nth == 2) {
        c->node->server_time_ms += 100 * KL_DAY_MS;
        fake_status(c, KL_EXPIRED);
    } else {
        fake_serve(c);
    }
}

static void always_expired(struct fake_call *c)
{
    fake_status(c, KL_EXPIRED);
}

/* A write that is rejected as expired before its deadline is retried once, with the same id and an
 * expiry based on the cluster's new time. */
TEST(retry, servers_time_moves_on)
{
    struct pair p;

    one_start(&p, later_by_days);
    set_ok(p.client, "x");
    set_ok(p.client, "y");
    CHECK_EQ(p.a.calls, 3);
    CHECK_MEM(p.a.seen[1].request_id, p.a.seen[2].request_id, KL_ID_LEN);
    CHECK(p.a.seen[2].expires_ms > p.a.seen[1].expires_ms + 99 * KL_DAY_MS);
    p.a.answer = always_expired;
    CHECK_EQ(kluis_secret_set(p.client, "team", "db", "z", 1, NULL, 0, NULL), KLUIS_EXPIRED);
    CHECK_EQ(p.a.calls, 5);
    pair_stop(&p);
}

static void garbage(struct fake_call *c)
{
    if (c->nth == 1) {
        fake_raw(c, "\xff\xff\xff", 3);
    } else {
        fake_serve(c);
    }
}

/* A malformed reply fails its call, and the client stays usable. */
TEST(retry, malformed_reply)
{
    struct pair p;

    one_start(&p, garbage);
    CHECK_EQ(get(p.client, 0), KLUIS_PROTOCOL);
    CHECK_EQ(get(p.client, 0), KLUIS_OK);
    pair_stop(&p);
}

/* If nothing listens at the endpoint, the call reports the refused connection by its deadline. */
TEST(retry, nobody_listens)
{
    struct pair p;
    uint64_t began;

    one_start(&p, fake_serve);
    fake_stop(&p.a);
    began = test_now_ms();
    CHECK_EQ(get(p.client, SHORT_MS), KLUIS_UNAVAILABLE);
    CHECK(test_now_ms() - began < LATE_MS);
    CHECK(strstr(kluis_last_error(), "127.0.0.1:") != NULL);
    kluis_close(p.client);
}

/* If the node's certificate is from another CA, the call fails immediately and gives that cause. */
TEST(retry, untrusted_node)
{
    struct pair p = {.client = NULL};
    struct fake *nodes[1] = {&p.a};
    uint64_t began;

    fake_start(&p.a, CERT_ALIEN, fake_serve, NULL);
    p.client = fake_client(nodes, 1, false);
    began = test_now_ms();
    CHECK_EQ(get(p.client, 30000), KLUIS_UNAVAILABLE);
    CHECK(test_now_ms() - began < 10000);
    CHECK(strstr(kluis_last_error(), "certificate is not trusted: ") != NULL);
    CHECK_EQ(p.a.calls, 0);
    pair_stop(&p);
}

/* The certificate must name the host that was dialled. */
TEST(retry, certificate_of_another_host)
{
    struct pair p = {.client = NULL};
    struct kluis_options options = {.endpoints_n = 1};
    const char *endpoints[1];
    char address[64];
    char err[256];

    fake_start(&p.a, CERT_SERVER, fake_serve, NULL);
    /* Use another name for this machine, which is not in the certificate. */
    (void)snprintf(address, sizeof address, "127.1:%s", strchr(p.a.address, ':') + 1);
    endpoints[0] = address;
    options.endpoints = endpoints;
    options.ca_file = fixture_files(CERT_SERVER).ca_file;
    CHECK_EQ(kluis_open(&options, &p.client, err, sizeof err), KLUIS_OK);
    CHECK_EQ(get(p.client, 3000), KLUIS_UNAVAILABLE);
    CHECK_EQ(p.a.calls, 0);
    pair_stop(&p);
}

static void answer_sealed(struct fake_call *c)
{
    fake_status(c, KL_SEALED);
}

/* Sealed nodes do not keep a call from the node that serves, whichever node is tried first. */
TEST(retry, sealed_nodes_are_passed)
{
    enum { NODES = 5, SERVING = 3 };
    struct fake *all = kl_calloc(NODES, sizeof *all);
    struct fake *nodes[NODES];

    CHECK(all != NULL);
    for (size_t i = 0; i < NODES; i++) {
        nodes[i] = &all[i];
        fake_start(nodes[i], CERT_SERVER, i == SERVING ? fake_serve : answer_sealed, NULL);
    }
    for (int first = 0; first < NODES; first++) {
        struct kluis_client *client = fake_client(nodes, NODES, false);

        (void)pthread_mutex_lock(&client->lock);
        client->next_try = first;
        (void)pthread_mutex_unlock(&client->lock);
        CHECK_EQ(get(client, LATE_MS), KLUIS_OK);
        kluis_close(client);
    }
    for (size_t i = 0; i < NODES; i++) {
        CHECK(all[i].calls <= NODES); /* No call asked a node twice. */
        fake_stop(nodes[i]);
    }
    kl_free(all);
}

/* A client whose only address is a sealed node asks that node for the other nodes. */
TEST(retry, one_address_that_is_sealed)
{
    struct pair p;
    const struct fake_region nodes[] = {{&p.a, "west", false}, {&p.b, "west", false}};

    one_start(&p, answer_sealed);
    fake_start(&p.b, CERT_SERVER, fake_serve, NULL);
    p.a.regions = nodes;
    p.a.regions_n = 2;
    CHECK_EQ(get(p.client, LATE_MS), KLUIS_OK);
    CHECK_EQ(p.b.calls, 1);
    pair_stop(&p);
}
