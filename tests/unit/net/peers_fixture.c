/* Implements the test nodes that peers_fixture.h declares. */
#include "tests/unit/net/peers_fixture.h"

#include <stdatomic.h>
#include <time.h>

static _Atomic uint64_t clock_offset_us;
static _Atomic uint64_t clock_end_us = UINT64_MAX;

static uint64_t clock_mono_us(void *ctx)
{
    const uint64_t now_us =
        kl_real_clock.mono_us(kl_real_clock.ctx) + atomic_load(&clock_offset_us);
    const uint64_t end_us = atomic_load(&clock_end_us);

    (void)ctx;
    return now_us < end_us ? now_us : end_us;
}

static const struct kl_clock node_clock = {.mono_us = clock_mono_us};

uint64_t node_clock_ms(void)
{
    return clock_mono_us(NULL) / 1000;
}

void node_clock_stop(bool stopped)
{
    /* It stops a little later, so that no thread sees it go backwards. */
    atomic_store(&clock_end_us, stopped ? clock_mono_us(NULL) + 500000 : UINT64_MAX);
}

void node_clock_advance(unsigned ms)
{
    (void)atomic_fetch_add(&clock_offset_us, ms * UINT64_C(1000));
}

static void changed(struct node *n)
{
    (void)pthread_cond_broadcast(&n->changed);
    (void)pthread_mutex_unlock(&n->lock);
}

static void on_message(void *ctx, uint64_t from, uint16_t group, struct kl_bytes message)
{
    struct node *n = ctx;
    bool expected = false;

    (void)pthread_mutex_lock(&n->lock);
    n->messages++;
    n->message_bytes += message.len;
    for (struct awaited_message *m = n->awaited; m < n->awaited + n->awaited_n; m++) {
        if (from == m->from && group == m->group && message.len == m->len) {
            m->arrived = true;
            expected = true;
        }
    }
    n->unexpected += !expected;
    changed(n);
}

/* Answers a request by echoing it. */
static void on_request(void *ctx, uint64_t from, struct kl_conn *conn, uint32_t stream,
                       struct kl_bytes call)
{
    struct node *n = ctx;
    struct kl_frame reply = {KL_FRAME_REPLY, 0, 0, stream, call};
    bool mute;

    (void)from;
    (void)pthread_mutex_lock(&n->lock);
    n->requests++;
    mute = n->mute;
    changed(n);
    if (!mute) {
        (void)!kl_conn_send(conn, &reply);
    }
}

static void on_peer(void *ctx, uint64_t node, bool connected)
{
    struct node *n = ctx;

    (void)pthread_mutex_lock(&n->lock);
    if (connected) {
        n->ups[node]++;
    } else {
        n->downs[node]++;
    }
    n->up[node] = connected;
    changed(n);
}

static enum kl_status check_uuid(void *ctx, uint64_t node, const uint8_t uuid[KL_ID_LEN],
                                 const struct kl_peer_facts *facts, char *why, size_t why_len)
{
    struct node *n = ctx;
    enum kl_status st;

    (void)node;
    (void)uuid;
    (void)pthread_mutex_lock(&n->lock);
    st = n->uuid_status;
    n->facts = *facts;
    (void)snprintf(why, why_len, "%s", st == KL_OK ? "" : n->uuid_why);
    (void)pthread_mutex_unlock(&n->lock);
    return st;
}

static void facts(void *ctx, struct kl_peer_facts *own)
{
    struct node *n = ctx;

    (void)pthread_mutex_lock(&n->lock);
    *own = (struct kl_peer_facts){.generation = n->generation,
                                  .incarnation = 1000 + n->id,
                                  .level = 7,
                                  .election_timeout_ms = 300};
    (void)pthread_mutex_unlock(&n->lock);
}

static bool on_refused(void *ctx, const struct kl_peer_refusal *r)
{
    struct node *n = ctx;

    (void)pthread_mutex_lock(&n->lock);
    n->refused++;
    n->refused_by = r->by_node;
    n->refused_as = r->status;
    n->refused_generation = r->generation;
    n->outvoted = n->outvoted || kl_peers_outvoted(r->words, r->words_n);
    (void)snprintf(n->why, sizeof n->why, "%s", r->why);
    changed(n);
    return true;
}

void node_on_reply(void *node, enum kl_status status, struct kl_bytes reply)
{
    struct node *n = node;

    (void)pthread_mutex_lock(&n->lock);
    n->replies++;
    n->reply_status = status;
    n->reply_bytes = reply.len;
    changed(n);
}

void node_start(struct node *n, const struct node_setup *setup)
{
    static const char *const certs[] = {NULL, CERT_NODE1, CERT_NODE2, CERT_NODE3};
    char addresses[NODES + 1][32];
    char listen[32];
    char err[256] = "";
    struct kl_peer_address peers[NODES];
    struct kl_peers_options options = {.cluster = CLUSTER,
                                       .node_id = setup->id,
                                       .listen = listen,
                                       .peers = peers,
                                       .peers_n = NODES,
                                       .ctx = n,
                                       .clock = &node_clock,
                                       .on_message = on_message,
                                       .on_request = on_request,
                                       .on_peer = on_peer,
                                       .check_uuid = check_uuid,
                                       .facts = facts,
                                       .on_refused = on_refused,
                                       .data_dir = setup->data_dir,
                                       .election_timeout_ms = 300};

    *n = (struct node){.id = setup->id, .generation = setup->generation};
    (void)pthread_mutex_init(&n->lock, NULL);
    (void)pthread_cond_init(&n->changed, NULL);
    for (uint64_t id = 1; id <= NODES; id++) {
        (void)snprintf(addresses[id], sizeof addresses[id], "%s:%u",
                       setup->hosts[id] != NULL ? setup->hosts[id] : "127.0.0.1",
                       setup->addresses[id] == 0 ? 1u : (unsigned)setup->addresses[id]);
        peers[id - 1] = (struct kl_peer_address){id, addresses[id]};
    }
    (void)snprintf(listen, sizeof listen, "%s:%u",
                   setup->listen != NULL ? setup->listen : "127.0.0.1", (unsigned)setup->port);
    memset(n->uuid, setup->uuid != 0 ? setup->uuid : (int)setup->id, sizeof n->uuid);
    memcpy(options.data_uuid, n->uuid, sizeof n->uuid);
    n->tls = fixture_tls(KL_TLS_PEER, setup->cert != NULL ? setup->cert : certs[setup->id]);
    CHECK_OK(kl_net_new(&n->net));
    options.net = n->net;
    options.tls = n->tls;
    if (kl_peers_new(&options, &n->peers, err, sizeof err) != KL_OK) {
        fail_msg("%s", err);
    }
    n->port = kl_peers_port(n->peers);
}

void node_stop(struct node *n)
{
    kl_peers_free(n->peers);
    kl_net_free(n->net);
    kl_tls_free(n->tls);
    /* The lock is not destroyed, so that tests can still read the node's counters. */
}

bool node_wait(struct node *n, node_condition condition, size_t arg)
{
    struct timespec until;
    bool ok;

    (void)clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += WAIT_MS / 1000;
    (void)pthread_mutex_lock(&n->lock);
    while (!condition(n, arg) && pthread_cond_timedwait(&n->changed, &n->lock, &until) == 0) {
    }
    ok = condition(n, arg);
    (void)pthread_mutex_unlock(&n->lock);
    return ok;
}

void node_check_why(struct node *n, const char *why)
{
    char seen[sizeof n->why];

    (void)pthread_mutex_lock(&n->lock);
    memcpy(seen, n->why, sizeof seen);
    (void)pthread_mutex_unlock(&n->lock);
    CHECK_STR(seen, why);
}

bool node_is_up(const struct node *n, size_t node)
{
    return n->up[node];
}

bool node_is_down(const struct node *n, size_t node)
{
    return !n->up[node];
}

bool node_has_messages(const struct node *n, size_t count)
{
    return n->messages >= count;
}

bool node_has_replies(const struct node *n, size_t count)
{
    return n->replies >= count;
}

bool node_was_refused(const struct node *n, size_t count)
{
    return n->refused >= count;
}
