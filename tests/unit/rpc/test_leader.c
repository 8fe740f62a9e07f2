/* Tests the internal calls that a node makes to the leader of a group. */
#include "server/rpc/leader.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define TEXT(s) ((char *)(uintptr_t)(s))

struct told {
    struct kl_leader_ask ask;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* `lock` guards the members below. */
    unsigned n;
    enum kl_status status;
    size_t len;
    uint64_t leader;
};

static void on_told(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    struct told *t = arg;

    (void)pthread_mutex_lock(&t->lock);
    t->n++;
    t->status = status;
    t->len = response.len;
    t->leader = leader;
    (void)pthread_cond_signal(&t->changed);
    (void)pthread_mutex_unlock(&t->lock);
}

/* Sends a request from the first node to node `to`, and stores the answer in *t. */
static enum kl_status ask_node(struct fix *f, struct told *t, const char *method,
                               const ProtobufCMessage *request, uint64_t to)
{
    uint8_t packed[200];

    *t = (struct told){.ask = {.done = on_told, .arg = t},
                       .lock = PTHREAD_MUTEX_INITIALIZER,
                       .changed = PTHREAD_COND_INITIALIZER};
    CHECK(protobuf_c_message_get_packed_size(request) <= sizeof packed);
    CHECK_OK(kl_leader_ask_pack(&t->ask, kl_method_find(method),
                                kl_bytes_of(packed, protobuf_c_message_pack(request, packed)),
                                5000));
    CHECK_OK(kl_leader_ask_send(&t->ask, f->nodes[0].dispatch, to, 5000));
    (void)pthread_mutex_lock(&t->lock);
    while (t->n == 0) {
        (void)pthread_cond_wait(&t->changed, &t->lock);
    }
    (void)pthread_mutex_unlock(&t->lock);
    kl_leader_ask_wipe(&t->ask);
    return t->status;
}

static Kluis__V1__ShowVaultRequest show_request(void)
{
    Kluis__V1__ShowVaultRequest req = KLUIS__V1__SHOW_VAULT_REQUEST__INIT;

    req.name = TEXT("vault");
    req.group = 1;
    return req;
}

/* A local or remote leader answers the request, and any other node names the leader. */
TEST(leader, answers)
{
    struct fix *f = fix_new(1);
    Kluis__V1__ShowVaultRequest show = show_request();
    struct told t;

    make_vault(f, "vault", false);
    CHECK_EQ(kl_leader_find(&f->nodes[0].view, 1, 3), 1);
    CHECK_OK(ask_node(f, &t, "/kluis.v1.Internal/ShowVault", &show.base, 1));
    CHECK(t.len > 0);
    CHECK_STATUS(ask_node(f, &t, "/kluis.v1.Internal/ShowVault", &show.base, 2), KL_NOT_LEADER);
    CHECK_EQ(t.leader, 1);
    CHECK_EQ(t.len, 0);
    fake_store_lead(f->stores[1], 2);
    CHECK_EQ(kl_leader_find(&f->nodes[0].view, 1, 3), 2);
    CHECK_OK(ask_node(f, &t, "/kluis.v1.Internal/ShowVault", &show.base, 2));
    CHECK_STATUS(kl_leader_ask_send(&t.ask, f->nodes[0].dispatch, 0, 5000), KL_UNAVAILABLE);
    fix_free(f);
}

/* A node without a replica must not keep calling a leader that has died since it was named. */
TEST(leader, a_hint_needs_a_connection)
{
    struct fix *f = fix_new(1);
    struct node *n = &f->nodes[0];

    atomic_store(&n->lacks, 1u << 1);
    atomic_store(&n->reaches_all, true);
    CHECK_EQ(kl_leader_find(&n->view, 1, 3), 3);
    atomic_store(&n->reaches_all, false);
    CHECK_EQ(kl_leader_find(&n->view, 1, 3), kl_find_member(&n->view, 1));
    fix_free(f);
}

/* A witness receives only the calls between nodes that need no keys. */
TEST(leader, witness_rule)
{
    static const struct kl_node_info nodes[] = {{.node_id = 1}, {.node_id = 2, .witness = true}};
    const struct kl_node_view view = {.nodes = nodes, .nodes_n = 2};
    size_t n = 0, allowed = 0;
    const struct kl_route *routes = kl_routes(&n);

    for (const struct kl_route *route = routes; route < routes + n; route++) {
        CHECK(!kl_leader_may_receive(&view, route, 0));
        CHECK(kl_leader_may_receive(&view, route, 1));
        CHECK_EQ(kl_leader_may_receive(&view, route, 3), route->permission == KL_PERMISSION_NODE);
        if (kl_leader_may_receive(&view, route, 2)) {
            CHECK(route->permission == KL_PERMISSION_NODE && route->keyless);
            allowed++;
        }
    }
    CHECK(allowed > 0);
}

/* Two nodes that name each other as the leader cannot keep a call circling. */
TEST(leader, hops_are_limited)
{
    static const struct kl_node_info nodes[] = {{.node_id = 1}, {.node_id = 2}};
    const struct kl_node_view view = {.nodes = nodes, .nodes_n = 2};
    const struct kl_route *route = kl_route_find("/kluis.v1.Secrets/Get");
    struct kl_hops hops = {0};

    for (unsigned i = 0; i < KL_HOPS_MAX; i++) {
        CHECK(kl_hops_follow(&hops, &view, route, 1 + i % 2));
        CHECK(!kl_hops_follow(&hops, &view, route, hops.target));
    }
    CHECK(!kl_hops_follow(&hops, &view, route, 3 - hops.target));
}

/* When a client has reached the limit on calls, the node's own calls still run. */
TEST(leader, its_own_work_passes_the_caps)
{
    struct fix *f = fix_new(1);
    Kluis__V1__ShowVaultRequest show = show_request();
    Kluis__V1__HealthCheckRequest health = KLUIS__V1__HEALTH_CHECK_REQUEST__INIT;
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const struct ask ask = {.method = "/kluis.v1.Secrets/Set", .request = &set.base};
    struct pending *p[FIX_CALLS_MAX];
    struct told t;

    make_vault(f, "vault", false);
    set.vault = TEXT("vault");
    set.name = TEXT("s");
    CHECK_OK(ask_node(f, &t, "/kluis.v1.Health/Check", &health.base, 1));
    fake_store_hold(f->stores[1], true);
    for (size_t i = 0; i < FIX_CALLS_MAX; i++) {
        p[i] = fix_start(f, &ask);
    }
    CHECK_OK(ask_node(f, &t, "/kluis.v1.Internal/ShowVault", &show.base, 1));
    CHECK_OK(ask_node(f, &t, "/kluis.v1.Health/Check", &health.base, 1));
    CHECK_STATUS(call_status(f, ask.method, &set.base), KL_EXHAUSTED);
    fake_store_hold(f->stores[1], false);
    for (size_t i = 0; i < FIX_CALLS_MAX; i++) {
        struct answer a = fix_wait(p[i]);

        CHECK_OK(a.st);
        answer_free(&a);
    }
    fix_free(f);
}
