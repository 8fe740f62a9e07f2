/* Tests a client that cannot reach the leader's address, or that is behind a load balancer. */
#include "tests/unit/client/fake.h"

#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PATIENCE_MS = 60000, POLL_MS = 20 };

/* ---- redirects ---- */

struct entry {
    struct fake node, leader;
    bool can_forward;
    atomic_uint redirects;
};

/* Answers like a follower: with a redirect, or with the leader's reply to a forwarded call. */
static void follow(struct fake_call *c)
{
    struct entry *e = c->node->arg;
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;
    Kluis__V1__LeaderHint hint = KLUIS__V1__LEADER_HINT__INIT;
    char status[] = "NOT_LEADER";
    uint8_t packed[256];

    hint.node_id = 7;
    hint.address = e->leader.address;
    reply.leader = &hint;
    if (!c->call->forward || !e->can_forward) {
        reply.code = kl_status_info(KL_NOT_LEADER)->rpc_code;
        reply.status = status;
        reply.can_forward = e->can_forward;
        e->redirects++;
    }
    fake_raw(c, packed, kluis__v1__reply__pack(&reply, packed));
}

static void lead(struct fake_call *c)
{
    const Kluis__V1__SecretSetResponse empty = KLUIS__V1__SECRET_SET_RESPONSE__INIT;

    fake_ok(c, &empty);
}

static enum kluis_status write_one(struct kluis_client *client, uint32_t timeout_ms)
{
    uint8_t *response = NULL;
    size_t len = 0;
    const enum kluis_status st = kluis_call(client, "/kluis.v1.Secrets/Set", NULL, 0, true, NULL,
                                            timeout_ms, &response, &len);

    kluis_bytes_free(response, len);
    return st;
}

static struct kluis_client *entry_start(struct entry *e, bool can_forward)
{
    struct fake *nodes[1] = {&e->node};

    e->can_forward = can_forward;
    atomic_init(&e->redirects, 0);
    fake_start(&e->leader, CERT_SERVER, lead, NULL);
    fake_start(&e->node, CERT_SERVER, follow, e);
    return fake_client(nodes, 1, false);
}

TEST(forward, a_silent_leader_is_remembered_and_tried_again)
{
    struct entry e;
    struct kluis_client *client = entry_start(&e, true);

    fake_dark(&e.leader);
    for (int i = 0; i < 5; i++) {
        CHECK_EQ(write_one(client, 0), KLUIS_OK);
    }
    CHECK_EQ(e.redirects, 1);
    CHECK_EQ(memcmp(e.node.seen[0].request_id, e.node.seen[1].request_id, KL_ID_LEN), 0);

    fake_light(&e.leader);
    for (int ms = 0; ms < PATIENCE_MS && e.leader.calls == 0; ms += POLL_MS) {
        CHECK_EQ(write_one(client, 0), KLUIS_OK);
        (void)poll(NULL, 0, POLL_MS);
    }
    CHECK(e.leader.calls != 0);
    kluis_close(client);
    fake_stop(&e.node);
    fake_stop(&e.leader);
}

/* A witness only redirects. The next connection may lead to another node. */
TEST(forward, a_node_that_cannot_forward_is_left_and_the_leader_is_named)
{
    struct entry e;
    struct kluis_client *client = entry_start(&e, false);

    fake_stop(&e.leader);
    for (int ms = 0; ms < PATIENCE_MS && e.node.conns < 2; ms += 1000) {
        CHECK(write_one(client, 1000) != KLUIS_OK);
    }
    CHECK(e.node.conns >= 2);
    for (int ms = 0; ms < PATIENCE_MS && strstr(kluis_last_error(), "forward") == NULL;
         ms += 1000) {
        CHECK(write_one(client, 1000) != KLUIS_OK);
    }
    CHECK(strstr(kluis_last_error(), "does not forward") != NULL);
    CHECK(strstr(kluis_last_error(), e.leader.address) != NULL);
    kluis_close(client);
    fake_stop(&e.node);
}

/* ---- slow connections ---- */

/* A balancer that relays nothing until it has two connections. It then relays the one with the
 * index `winner`, and the other one after the node has seen a call. */
struct balancer {
    struct fake node;
    int listener;
    unsigned winner;
    atomic_bool stop;
    atomic_bool loser_closed;
};

/* Relays the bytes that have arrived. Returns false if the source has closed. */
static bool relay(int from, int to)
{
    char bytes[4096];
    const ssize_t n = recv(from, bytes, sizeof bytes, MSG_DONTWAIT);

    return n < 0 || (n > 0 && send(to, bytes, (size_t)n, MSG_NOSIGNAL) == n);
}

static void *balance(void *arg)
{
    struct balancer *b = arg;
    const unsigned loser = 1 - b->winner;
    int near[2];
    int far[2];

    for (int i = 0; i < 2; i++) {
        near[i] = accept(b->listener, NULL, NULL);
    }
    for (int i = 0; i < 2; i++) {
        far[i] = raw_connect(kl_listener_port(b->node.listener));
    }
    while (!b->stop) {
        (void)relay(near[b->winner], far[b->winner]);
        (void)relay(far[b->winner], near[b->winner]);
        if (b->node.calls != 0 && !b->loser_closed) {
            b->loser_closed = !relay(near[loser], far[loser]) || !relay(far[loser], near[loser]);
        }
        (void)poll(NULL, 0, 1);
    }
    for (int i = 0; i < 2; i++) {
        (void)close(near[i]);
        (void)close(far[i]);
    }
    return NULL;
}

static void race(unsigned winner)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof at;
    struct balancer b = {.winner = winner};
    struct fake *nodes[1] = {&b.node};
    struct kluis_client *client;
    pthread_t thread;

    fake_start(&b.node, CERT_SERVER, lead, NULL);
    b.listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    CHECK(b.listener >= 0);
    CHECK_EQ(bind(b.listener, (const struct sockaddr *)&at, sizeof at), 0);
    CHECK_EQ(listen(b.listener, 8), 0);
    CHECK_EQ(getsockname(b.listener, (struct sockaddr *)&at, &len), 0);
    (void)snprintf(b.node.address, sizeof b.node.address, "127.0.0.1:%u",
                   (unsigned)ntohs(at.sin_port));
    CHECK_EQ(pthread_create(&thread, NULL, balance, &b), 0);
    client = fake_client(nodes, 1, false);
    CHECK_EQ(write_one(client, 0), KLUIS_OK);
    for (int ms = 0; ms < PATIENCE_MS && !b.loser_closed; ms += POLL_MS) {
        (void)poll(NULL, 0, POLL_MS);
    }
    CHECK(b.loser_closed);
    CHECK_EQ(b.node.calls, 1);
    kluis_close(client);
    b.stop = true;
    CHECK_EQ(pthread_join(thread, NULL), 0);
    (void)close(b.listener);
    fake_stop(&b.node);
}

/* Whichever dial opens first gets the call, and the client closes the other one. */
TEST(forward, a_slow_connection_is_dialled_again)
{
    race(0);
    race(1);
}
