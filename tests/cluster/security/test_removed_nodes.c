/*
 * Tests that the certificate of a removed node gives its holder no access to the remaining nodes.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include "common/limits.h"
#include "common/net/net.h"

#include "peer.pb-c.h"

#include <pthread.h>
#include <string.h>
#include <unistd.h>

enum { EXIT_DUPLICATE = 8, CALL_MS = 30000, SETTLE_MS = 60000, PATH_LEN = 512, OUT_LEN = 4096 };

/* One connection made with the removed node's certificate. */
struct session {
    pthread_mutex_t lock; /* guards the members below */
    pthread_cond_t changed;
    bool closed;
    unsigned answers;    /* the number of replies to requests */
    const char *refusal; /* the first frame; NULL sends a handshake and a request */
    uint64_t to;
};

static void refuse(struct kl_conn *conn, const char *status)
{
    Kluis__V1__Reply reply = KLUIS__V1__REPLY__INIT;
    struct kl_frame frame = {.type = KL_FRAME_REPLY};
    uint8_t body[256];

    reply.status = (char *)(uintptr_t)status; /* packing does not write */
    reply.message = (char *)(uintptr_t) "the node was removed from the cluster";
    frame.body = kl_bytes_of(body, kluis__v1__reply__pack(&reply, body));
    (void)!kl_conn_send(conn, &frame);
}

static void handshake_and_ask(struct kl_conn *conn, uint64_t to)
{
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    Kluis__Peer__Hello h = KLUIS__PEER__HELLO__INIT;
    struct kl_frame frame = {.type = KL_FRAME_PEER};
    struct kl_frame request = {.type = KL_FRAME_REQUEST, .stream = 1, .body = kl_bytes_str("x")};
    uint8_t uuid[KL_ID_LEN] = {1};
    uint8_t body[256];

    h.version = 1;
    h.cluster = (char *)(uintptr_t) "test";
    h.node_id = 2;
    h.to_node_id = to;
    h.data_uuid = (ProtobufCBinaryData){sizeof uuid, uuid};
    h.generation = 1000000;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_HELLO;
    m.hello = &h;
    frame.body = kl_bytes_of(body, kluis__peer__message__pack(&m, body));
    (void)!kl_conn_send(conn, &frame);
    (void)!kl_conn_send(conn, &request);
}

static void on_open(void *user, struct kl_conn *conn, uint64_t node)
{
    const struct session *s = user;

    (void)node;
    if (s->refusal != NULL) {
        refuse(conn, s->refusal);
    } else {
        handshake_and_ask(conn, s->to);
    }
}

static void on_frames(void *user, struct kl_conn *conn, const struct kl_frame *frames, size_t n)
{
    struct session *s = user;

    (void)conn;
    (void)pthread_mutex_lock(&s->lock);
    for (size_t i = 0; i < n; i++) {
        s->answers += frames[i].type == KL_FRAME_REPLY && frames[i].stream != 0;
    }
    (void)pthread_mutex_unlock(&s->lock);
}

static void on_close(void *user, struct kl_conn *conn, enum kl_status status, const char *reason)
{
    struct session *s = user;

    (void)conn;
    (void)status;
    (void)reason;
    (void)pthread_mutex_lock(&s->lock);
    s->closed = true;
    (void)pthread_cond_signal(&s->changed);
    (void)pthread_mutex_unlock(&s->lock);
}

/* Connects to a node, and checks that it closes the connection without answering. */
static void visit(struct cluster *c, struct kl_net *net, struct kl_tls *tls, unsigned node,
                  const char *refusal)
{
    static const struct kl_conn_handler handler = {on_open, on_frames, on_close};
    struct session s = {.refusal = refusal, .to = node + 1};
    const struct kl_conn_options options = {
        .handler = &handler, .user = &s, .cluster = "test", .expect_node = node + 1};
    struct kl_conn *conn = NULL;

    (void)pthread_mutex_init(&s.lock, NULL);
    (void)pthread_cond_init(&s.changed, NULL);
    CHECK_OK(kl_conn_dial(net, tls, cluster_peer_address(c, node), &options, &conn));
    (void)pthread_mutex_lock(&s.lock);
    while (!s.closed) {
        (void)pthread_cond_wait(&s.changed, &s.lock); /* no later than the handshake timeout */
    }
    CHECK_EQ(s.answers, 0);
    (void)pthread_mutex_unlock(&s.lock);
    kl_conn_release(conn);
    (void)pthread_cond_destroy(&s.changed);
    (void)pthread_mutex_destroy(&s.lock);
}

/* Nodes ignore a peer that uses a removed node's certificate: they answer no request, and do not
 * exit when it claims that they are removed, duplicates or stale copies. */
TEST(removed_nodes, removed_certificate)
{
    static const char *const refusals[] = {"NOT_FOUND", "ALREADY_EXISTS", "TOO_OLD", NULL};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 3});
    struct kluis_client *client = cluster_client(c);
    char paths[3][PATH_LEN];
    char out[OUT_LEN] = "";
    struct kl_tls_files files = {.ca_file = paths[0], .cert_file = paths[1], .key_file = paths[2]};
    struct kl_tls *tls = NULL;
    struct kl_net *net = NULL;

    cluster_make_vault(client, "kept");
    CHECK(cluster_digests_agree(c, client, 0, SETTLE_MS));
    CHECK_EQ(cluster_cli(c, (const char *[]){"cluster", "remove-node", "--node-id", "2", NULL}, out,
                         sizeof out),
             0);
    CHECK_EQ(cluster_wait(c, 1, SETTLE_MS), EXIT_DUPLICATE);

    (void)snprintf(paths[0], PATH_LEN, "%s/ca.crt", cluster_dir(c));
    (void)snprintf(paths[1], PATH_LEN, "%s/n2.crt", cluster_dir(c));
    (void)snprintf(paths[2], PATH_LEN, "%s/n2.key", cluster_dir(c));
    CHECK_OK(kl_tls_new(KL_TLS_PEER, &files, &tls, out, sizeof out));
    CHECK_OK(kl_net_new(&net));
    for (unsigned node = 0; node < 3; node += 2) {
        for (size_t i = 0; i < sizeof refusals / sizeof refusals[0]; i++) {
            visit(c, net, tls, node, refusals[i]);
        }
    }
    kl_net_free(net);
    kl_tls_free(tls);
    CHECK_EQ(kluis_secret_set(client, "kept", "still", "x", 1, NULL, CALL_MS, NULL), KLUIS_OK);
    CHECK(cluster_running(c, 0));
    CHECK(cluster_running(c, 2));
    kluis_close(client);
    cluster_free(c);
}
