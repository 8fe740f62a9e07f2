/* Tests connections between nodes: admission, message delivery and the loss of a peer. */
#include "tests/unit/net/peers_fixture.h"

#include "common/alloc.h"

#include <unistd.h>

/* Resends a message on a channel until it arrives with the right sender, group and length, since
 * the bulk channel may connect later. Copies of an earlier message can still arrive meanwhile, so
 * the messages to one node must differ. Any other message fails the test. */
static void deliver(struct node *from, struct node *to, uint16_t group, enum kl_lane lane,
                    size_t len)
{
    uint8_t *body = kl_calloc(1, len);
    struct awaited_message *awaited;
    bool arrived = false;

    CHECK(to->awaited_n < AWAITED_MAX); /* Only this thread changes it. */
    (void)pthread_mutex_lock(&to->lock);
    awaited = &to->awaited[to->awaited_n++];
    *awaited = (struct awaited_message){.from = from->id, .group = group, .len = len};
    (void)pthread_mutex_unlock(&to->lock);
    for (int i = 0; i < 600 && !arrived; i++) {
        kl_peers_send(from->peers, to->id, group, lane, kl_bytes_of(body, len));
        for (int j = 0; j < 20 && !arrived; j++) {
            (void)usleep(5000);
            (void)pthread_mutex_lock(&to->lock);
            arrived = awaited->arrived;
            (void)pthread_mutex_unlock(&to->lock);
        }
    }
    CHECK(arrived);
    CHECK_SEEN(to, unexpected, 0);
    kl_free(body);
}

/* n[0] is node 1: the lower id dials, so the higher ones must listen first. */
static void start_all(struct node *n, size_t count)
{
    struct node_setup setup = {0};

    for (size_t id = count; id >= 1; id--) {
        setup.id = id;
        node_start(&n[id - 1], &setup);
        setup.addresses[id] = n[id - 1].port;
    }
    for (size_t a = 1; a <= count; a++) {
        for (size_t b = 1; b <= count; b++) {
            CHECK(a == b || node_wait(&n[a - 1], node_is_up, b));
        }
    }
}

static void stop_all(struct node *n, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        node_stop(&n[i]);
    }
}

/* Two nodes connect and exchange messages on both channels, with the correct group and sender. */
TEST(peers, two)
{
    struct node n[2];

    start_all(n, 2);
    CHECK(kl_peers_connected(n[0].peers, 2));
    CHECK(kl_peers_connected(n[1].peers, 1));
    CHECK(!kl_peers_connected(n[0].peers, 1)); /* itself */
    CHECK(!kl_peers_connected(n[0].peers, 3));
    deliver(&n[0], &n[1], 5, KL_LANE_CONTROL, 100);
    deliver(&n[1], &n[0], 65535, KL_LANE_CONTROL, 1);
    deliver(&n[0], &n[1], 6, KL_LANE_BULK, 256 << 10);
    deliver(&n[1], &n[0], 7, KL_LANE_BULK, 3u << 20); /* split into frames and put together */
    kl_peers_send(n[0].peers, 1, 1, KL_LANE_CONTROL, kl_bytes_str("to myself"));
    kl_peers_send(n[0].peers, 99, 1, KL_LANE_CONTROL, kl_bytes_str("to nobody"));
    CHECK_SEEN(&n[0], ups[2], 1);
    CHECK_SEEN(&n[0], downs[2], 0);
    stop_all(n, 2);
}

TEST(peers, three)
{
    struct node n[3];

    start_all(n, 3);
    for (size_t a = 0; a < 3; a++) {
        for (size_t b = 0; b < 3; b++) {
            if (a != b) {
                deliver(&n[a], &n[b], (uint16_t)(a * 3 + b), KL_LANE_CONTROL, 10);
            }
        }
    }
    stop_all(n, 3);
}

/* A node that stops is reported as down, and is reconnected when it restarts. */
TEST(peers, restart)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};

    start_all(n, 2);
    setup.port = n[1].port;
    for (unsigned round = 1; round <= 3; round++) {
        node_stop(&n[1]);
        CHECK(node_wait(&n[0], node_is_down, 2));
        CHECK(!kl_peers_connected(n[0].peers, 2));
        kl_peers_send(n[0].peers, 2, 1, KL_LANE_CONTROL, kl_bytes_str("lost"));
        node_start(&n[1], &setup);
        CHECK(node_wait(&n[0], node_is_up, 2));
        CHECK(node_wait(&n[1], node_is_up, 1));
        deliver(&n[0], &n[1], 1, KL_LANE_CONTROL, 10);
        CHECK_SEEN(&n[0], ups[2], round + 1);
        CHECK_SEEN(&n[0], downs[2], round);
        CHECK_SEEN(&n[1], refused, 0);
    }
    stop_all(n, 2);
}

/* The dialling side restarts: the new process takes the old one's place without a refusal. */
TEST(peers, restart_of_dialler)
{
    struct node n[2];
    struct node_setup setup = {.id = 1};

    start_all(n, 2);
    setup.addresses[2] = n[1].port;
    for (int round = 0; round < 3; round++) {
        node_stop(&n[0]);
        node_start(&n[0], &setup);
        CHECK(node_wait(&n[0], node_is_up, 2));
        deliver(&n[1], &n[0], 1, KL_LANE_CONTROL, 10);
        CHECK_SEEN(&n[0], refused, 0);
    }
    stop_all(n, 2);
}

/* A single node works without a listener or any peers. */
TEST(peers, alone)
{
    struct kl_peers_options options = {.cluster = CLUSTER, .node_id = 1, .clock = &kl_real_clock};
    struct kl_peers *peers = NULL;
    char err[256];

    CHECK_OK(kl_peers_new(&options, &peers, err, sizeof err));
    CHECK_EQ(kl_peers_port(peers), 0);
    CHECK(!kl_peers_connected(peers, 1));
    kl_peers_send(peers, 2, 1, KL_LANE_BULK, kl_bytes_str("x"));
    CHECK_STATUS(kl_peers_call(peers, 1, kl_bytes_str("x"), 100, node_on_reply, NULL), KL_CLOSED);
    kl_peers_free(peers);
}

/* ---- two processes under one id ---- */

static void check_second_is_refused(uint8_t uuid)
{
    struct node n[2];
    struct node second;
    struct node_setup setup = {.id = 1, .uuid = uuid};

    start_all(n, 2);
    deliver(&n[0], &n[1], 1, KL_LANE_BULK, 10);
    setup.addresses[2] = n[1].port;
    node_start(&second, &setup);
    CHECK(node_wait(&second, node_was_refused, 1));
    CHECK_SEEN(&second, refused_by, 2);
    node_check_why(&second, "another process holds this node id");
    CHECK(node_wait(&second, node_was_refused, 2)); /* every further attempt is refused too */
    CHECK_SEEN(&second, ups[2], 0);
    deliver(&n[0], &n[1], 2, KL_LANE_CONTROL, 10);
    CHECK_SEEN(&n[0], refused, 0);
    CHECK_SEEN(&n[0], downs[2], 0);
    CHECK_SEEN(&n[1], downs[1], 0);
    node_stop(&second);
    stop_all(n, 2);
}

/* The second process of an id is refused, with the same data directory (a copy) or another one;
 * the first does not notice. */
TEST(peers, duplicate_same_directory)
{
    check_second_is_refused(1);
}

TEST(peers, duplicate_other_directory)
{
    check_second_is_refused(77);
}

/* A node with an unregistered data directory is refused even if no other process has its id. A
 * check that fails temporarily is not reported as a refusal. */
TEST(peers, registered_directory)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};

    node_start(&n[1], &setup);
    n[1].uuid_status = KL_UNAVAILABLE;
    setup = (struct node_setup){.id = 1, .addresses = {0, 0, n[1].port}};
    node_start(&n[0], &setup);
    (void)usleep(500000);
    CHECK_SEEN(&n[0], refused, 0);
    CHECK_SEEN(&n[0], ups[2], 0);
    (void)pthread_mutex_lock(&n[1].lock);
    n[1].uuid_status = KL_ALREADY_EXISTS;
    (void)pthread_mutex_unlock(&n[1].lock);
    node_clock_advance(KL_REDIAL_MAX_MS);
    CHECK(node_wait(&n[0], node_was_refused, 1));
    node_check_why(&n[0], "the node id is registered with another data directory");
    CHECK_SEEN(&n[0], ups[2], 0);
    (void)pthread_mutex_lock(&n[1].lock);
    n[1].uuid_status = KL_OK;
    (void)pthread_mutex_unlock(&n[1].lock);
    node_clock_advance(KL_REDIAL_MAX_MS);
    CHECK(node_wait(&n[0], node_is_up, 2));
    stop_all(n, 2);
}

/* A node that is normally dialled by its peer learns why it is refused by dialling that peer. */
TEST(peers, asks_back)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};

    start_all(n, 2); /* only to obtain free ports */
    node_stop(&n[0]);
    node_stop(&n[1]);
    setup = (struct node_setup){.id = 1, .port = n[0].port, .addresses = {0, 0, n[1].port}};
    node_start(&n[0], &setup);
    n[0].uuid_status = KL_NOT_FOUND;
    setup = (struct node_setup){.id = 2, .port = n[1].port, .addresses = {0, n[0].port}};
    node_start(&n[1], &setup);
    CHECK(node_wait(&n[1], node_was_refused, 1));
    CHECK_SEEN(&n[1], refused_by, 1);
    CHECK_SEEN(&n[1], refused_as, KL_NOT_FOUND);
    node_check_why(&n[1], "the node was removed from the cluster");
    CHECK(node_wait(&n[1], node_was_refused, 2)); /* the refusal repeats while its cause lasts */
    (void)pthread_mutex_lock(&n[0].lock);
    n[0].uuid_status = KL_OK;
    (void)pthread_mutex_unlock(&n[0].lock);
    node_clock_advance(KL_REDIAL_MAX_MS);
    CHECK(node_wait(&n[0], node_is_up, 2));
    CHECK(node_wait(&n[1], node_is_up, 1));
    deliver(&n[0], &n[1], 1, KL_LANE_BULK, 10);
    stop_all(n, 2);
}

/* A node is outvoted if at least two peers and a majority of all refuse it, or if the only
 * reachable peer keeps refusing it. */
TEST(peers, outvoted)
{
    enum { LONG = 3600000 };
    const struct kl_peer_stance yes = {.connected = true};
    const struct kl_peer_stance gone = {.connected = false};
    const struct kl_peer_stance no = {.refusing_ms = 1};
    const struct kl_peer_stance never = {.refusing_ms = LONG};

    CHECK(!kl_peers_outvoted(NULL, 0));
    CHECK(!kl_peers_outvoted((const struct kl_peer_stance[]){no}, 1));
    CHECK(kl_peers_outvoted((const struct kl_peer_stance[]){never}, 1));
    CHECK(kl_peers_outvoted((const struct kl_peer_stance[]){no, no}, 2));
    CHECK(!kl_peers_outvoted((const struct kl_peer_stance[]){never, yes}, 2));
    CHECK(!kl_peers_outvoted((const struct kl_peer_stance[]){no, gone}, 2));
    CHECK(kl_peers_outvoted((const struct kl_peer_stance[]){never, gone}, 2));
    CHECK(!kl_peers_outvoted((const struct kl_peer_stance[]){never, never, yes, yes}, 4));
    CHECK(kl_peers_outvoted((const struct kl_peer_stance[]){no, no, no, yes}, 4));
    CHECK(!kl_peers_outvoted((const struct kl_peer_stance[]){gone, gone, gone, yes}, 4));
}

static bool has_reconnected(const struct node *n, size_t node)
{
    return n->ups[node] >= 2;
}

/* Only node 1 knows an address, so the connection returns only if node 1 keeps dialling. */
TEST(peers, reconnect)
{
    struct node n[2];

    start_all(n, 2);
    kl_peers_reconnect(n[0].peers, 3); /* an unknown node is ignored */
    kl_peers_reconnect(n[0].peers, 2);
    CHECK(node_wait(&n[0], has_reconnected, 2));
    deliver(&n[0], &n[1], 5, KL_LANE_CONTROL, 100);
    deliver(&n[0], &n[1], 6, KL_LANE_BULK, 100);
    stop_all(n, 2);
}

/* The slots of removed nodes are reused for new nodes. */
TEST(peers, room_for_new_nodes)
{
    struct kl_peers_options options = {.cluster = CLUSTER, .node_id = 500, .clock = &kl_real_clock};
    struct kl_peers *peers = NULL;
    char err[256];

    options.tls = fixture_tls(KL_TLS_PEER, CERT_NODE1); /* needed because added nodes are dialled */
    CHECK_OK(kl_net_new(&options.net));
    CHECK_OK(kl_peers_new(&options, &peers, err, sizeof err));
    for (uint64_t id = 1; id <= 3 * KL_NODES_MAX; id++) {
        CHECK_OK(kl_peers_add_node(peers, id, "127.0.0.1:1"));
        if (id >= KL_NODES_MAX / 2) {
            kl_peers_drop_node(peers, id);
        }
    }
    for (uint64_t id = 1001; id <= 1000 + KL_NODES_MAX / 2 + 1; id++) {
        CHECK_OK(kl_peers_add_node(peers, id, "127.0.0.1:1"));
    }
    CHECK_STATUS(kl_peers_add_node(peers, 2000, "127.0.0.1:1"), KL_EXHAUSTED);
    kl_peers_free(peers);
    kl_net_free(options.net);
    kl_tls_free(options.tls);
}

/* The handshake carries the node's generation, incarnation counter, level and election timeout. */
TEST(peers, facts)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};

    node_start(&n[1], &setup);
    n[1].uuid_status = KL_UNIMPLEMENTED;
    (void)snprintf(n[1].uuid_why, sizeof n[1].uuid_why, "its kluisd is too old");
    setup = (struct node_setup){.id = 1, .generation = 3, .addresses = {0, 0, n[1].port}};
    node_start(&n[0], &setup);
    (void)usleep(300000);
    CHECK_SEEN(&n[0], ups[2], 0);
    CHECK_SEEN(&n[0], refused, 0); /* only refusals of its identity are reported */
    (void)pthread_mutex_lock(&n[1].lock);
    n[1].uuid_status = KL_OK;
    (void)pthread_mutex_unlock(&n[1].lock);
    node_clock_advance(KL_REDIAL_MAX_MS);
    CHECK(node_wait(&n[0], node_is_up, 2));
    CHECK_SEEN(&n[1], facts.generation, 3);
    CHECK_SEEN(&n[1], facts.incarnation, 1001);
    CHECK_SEEN(&n[1], facts.level, 7);
    CHECK_SEEN(&n[1], facts.election_timeout_ms, 300);
    CHECK_EQ(kl_peers_timeout_ms(n[1].peers, 1), 300);
    CHECK_EQ(kl_peers_timeout_ms(n[1].peers, 3), 0);
    stop_all(n, 2);
}

static bool node_was_refused_as(const struct node *n, size_t generation)
{
    return n->refused_generation == generation;
}

/* A refusal reports the generation that was sent in the refused handshake. */
TEST(peers, refused_handshake)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};

    node_start(&n[1], &setup);
    n[1].uuid_status = KL_ALREADY_EXISTS;
    setup = (struct node_setup){.id = 1, .generation = 3, .addresses = {0, 0, n[1].port}};
    node_start(&n[0], &setup);
    CHECK(node_wait(&n[0], node_was_refused, 1));
    CHECK_SEEN(&n[0], refused_generation, 3);
    (void)pthread_mutex_lock(&n[0].lock);
    n[0].generation = 4;
    (void)pthread_mutex_unlock(&n[0].lock);
    CHECK(node_wait(&n[0], node_was_refused_as, 4));
    stop_all(n, 2);
}

/* A process with a newer data directory generation takes over the node id from a running process,
 * which is then refused. */
TEST(peers, replaced_while_running)
{
    struct node n[2];
    struct node second;
    struct node_setup setup = {.id = 1, .uuid = 77, .generation = 1};

    start_all(n, 2);
    deliver(&n[0], &n[1], 1, KL_LANE_BULK, 10);
    setup.addresses[2] = n[1].port;
    node_start(&second, &setup);
    CHECK(node_wait(&second, node_is_up, 2));
    CHECK(node_wait(&n[0], node_was_refused, 1));
    CHECK_SEEN(&n[0], refused_generation, 0);
    node_check_why(&n[0], "another process holds this node id");
    deliver(&n[1], &second, 1, KL_LANE_CONTROL, 10);
    CHECK_SEEN(&second, refused, 0);
    node_stop(&second);
    stop_all(n, 2);
}

/* No connection forms with a node that has an unexpected id, or a certificate of another cluster or
 * CA. */
TEST(peers, foreign_nodes)
{
    struct node two;
    struct node one;
    struct node_setup setup = {.id = 2};

    node_start(&two, &setup);
    /* node 2's port is given as node 3's address */
    setup = (struct node_setup){.id = 1, .addresses = {0, 0, 0, two.port}};
    node_start(&one, &setup);
    (void)usleep(500000);
    CHECK_SEEN(&one, ups[2] + one.ups[3], 0);
    CHECK_SEEN(&two, ups[1], 0);
    node_stop(&one);
    setup =
        (struct node_setup){.id = 1, .cert = CERT_FOREIGN, .addresses = {0, 0, two.port, two.port}};
    node_start(&one, &setup);
    (void)usleep(500000);
    CHECK_SEEN(&one, ups[2] + one.ups[3], 0);
    CHECK_SEEN(&two, ups[1], 0);
    CHECK_SEEN(&one, refused, 0);
    node_stop(&one);
    setup.cert = CERT_ALIEN;
    node_start(&one, &setup);
    (void)usleep(500000);
    CHECK_SEEN(&one, ups[2] + one.ups[3], 0);
    CHECK_SEEN(&two, ups[1], 0);
    node_stop(&one);
    node_stop(&two);
}

/* ---- calls ---- */

/* Both sides call the other over the one control connection; each call is answered once. */
TEST(peers, calls)
{
    enum { N = 500 };
    struct node n[2];

    start_all(n, 2);
    for (unsigned i = 0; i < N; i++) {
        CHECK_OK(
            kl_peers_call(n[0].peers, 2, kl_bytes_str("question"), 10000, node_on_reply, &n[0]));
        CHECK_OK(kl_peers_call(n[1].peers, 1, kl_bytes_str("why"), 10000, node_on_reply, &n[1]));
    }
    CHECK(node_wait(&n[0], node_has_replies, N));
    CHECK(node_wait(&n[1], node_has_replies, N));
    CHECK_SEEN(&n[0], reply_status, KL_OK);
    CHECK_SEEN(&n[0], reply_bytes, 8);
    CHECK_SEEN(&n[1], reply_bytes, 3);
    CHECK_SEEN(&n[0], requests, N);
    CHECK_SEEN(&n[1], requests, N);
    CHECK_STATUS(kl_peers_call(n[0].peers, 3, kl_bytes_str("x"), 1000, node_on_reply, &n[0]),
                 KL_CLOSED);
    CHECK_STATUS(kl_peers_call(n[0].peers, 1, kl_bytes_str("x"), 1000, node_on_reply, &n[0]),
                 KL_CLOSED);
    stop_all(n, 2);
    CHECK_SEEN(&n[0], replies, N);
    CHECK_SEEN(&n[1], replies, N);
}

/* A call longer than a frame comes back whole. */
TEST(peers, big_call)
{
    const size_t len = 3u * KL_FRAME_BODY_MAX + 17;
    uint8_t *body = kl_calloc(1, len);
    struct node n[2];

    start_all(n, 2);
    node_clock_stop(true);
    CHECK_OK(kl_peers_call(n[0].peers, 2, kl_bytes_of(body, len), 20000, node_on_reply, &n[0]));
    CHECK(node_wait(&n[0], node_has_replies, 1));
    node_clock_stop(false);
    CHECK_SEEN(&n[0], reply_status, KL_OK);
    CHECK_SEEN(&n[0], reply_bytes, len);
    stop_all(n, 2);
    kl_free(body);
}

/* A call fails at its deadline if unanswered, and at once if its connection is lost or its own node
 * stops. */
TEST(peers, calls_that_fail)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};
    uint64_t start;

    start_all(n, 2);
    (void)pthread_mutex_lock(&n[1].lock);
    n[1].mute = true;
    (void)pthread_mutex_unlock(&n[1].lock);
    start = node_clock_ms();
    CHECK_OK(kl_peers_call(n[0].peers, 2, kl_bytes_str("x"), 400, node_on_reply, &n[0]));
    node_clock_advance(300); /* Less than the timeout, so that an early end is still detected. */
    CHECK(node_wait(&n[0], node_has_replies, 1));
    CHECK_SEEN(&n[0], reply_status, KL_TIMEOUT);
    CHECK_SEEN(&n[0], reply_bytes, 0);
    CHECK(node_clock_ms() - start >= 399);

    for (int i = 0; i < 10; i++) {
        CHECK_OK(kl_peers_call(n[0].peers, 2, kl_bytes_str("x"), 60000, node_on_reply, &n[0]));
    }
    setup.port = n[1].port;
    node_stop(&n[1]);
    CHECK(node_wait(&n[0], node_has_replies, 11));
    CHECK_SEEN(&n[0], reply_status, KL_CLOSED);
    CHECK(node_wait(&n[0], node_is_down, 2));

    node_start(&n[1], &setup);
    n[1].mute = true;
    CHECK(node_wait(&n[0], node_is_up, 2));
    CHECK_OK(kl_peers_call(n[0].peers, 2, kl_bytes_str("x"), 60000, node_on_reply, &n[0]));
    kl_peers_free(n[0].peers);
    n[0].peers = NULL;
    CHECK_SEEN(&n[0], replies, 12);
    CHECK_SEEN(&n[0], reply_status, KL_CLOSED);
    stop_all(n, 2);
}

/* Calls beyond KL_PEER_CALLS_MAX are refused, not queued. */
TEST(peers, call_limit)
{
    struct node n[2];
    enum kl_status st = KL_OK;
    unsigned calls = 0;

    start_all(n, 2);
    (void)pthread_mutex_lock(&n[1].lock);
    n[1].mute = true;
    (void)pthread_mutex_unlock(&n[1].lock);
    while (st == KL_OK && calls <= KL_PEER_CALLS_MAX) {
        st = kl_peers_call(n[0].peers, 2, kl_bytes_str("x"), 60000, node_on_reply, &n[0]);
        calls += st == KL_OK;
    }
    CHECK_EQ(st, KL_EXHAUSTED);
    CHECK_EQ(calls, KL_PEER_CALLS_MAX);
    kl_peers_free(n[0].peers);
    n[0].peers = NULL;
    CHECK_SEEN(&n[0], replies, calls);
    stop_all(n, 2);
}

/* ---- stopping under load ---- */

struct pusher {
    pthread_t thread;
    struct node *from;
    uint64_t to;
    atomic_bool stop;
};

static void *push(void *arg)
{
    struct pusher *p = arg;

    for (unsigned i = 0; !atomic_load(&p->stop); i++) {
        kl_peers_send(p->from->peers, p->to, 1, i % 2 == 0 ? KL_LANE_CONTROL : KL_LANE_BULK,
                      kl_bytes_str("a message of some length"));
        if (i % 64 == 0) {
            (void)!kl_peers_call(p->from->peers, p->to, kl_bytes_str("?"), 1000, node_on_reply,
                                 p->from);
        }
    }
    return NULL;
}

/* A node may stop and start while the other pushes messages and calls at it. */
TEST(peers, restart_under_load)
{
    struct node n[2];
    struct node_setup setup = {.id = 2};
    struct pusher p = {.from = &n[0], .to = 2};

    start_all(n, 2);
    setup.port = n[1].port;
    CHECK_EQ(pthread_create(&p.thread, NULL, push, &p), 0);
    for (int round = 0; round < 5; round++) {
        CHECK(node_wait(&n[1], node_has_messages, 200));
        node_stop(&n[1]);
        node_start(&n[1], &setup);
    }
    CHECK(node_wait(&n[1], node_has_messages, 200));
    atomic_store(&p.stop, true);
    CHECK_EQ(pthread_join(p.thread, NULL), 0);
    CHECK(node_wait(&n[0], node_is_up, 2));
    stop_all(n, 2);
}
