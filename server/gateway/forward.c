/*
 * Sends the gateway's RPC calls to the local dispatcher, or to another node over the peer
 * connection, and retries them. A call carries the client's address and the expected token
 * audience. Nodes trust these values only from a gateway, never from a client.
 * Every attempt of a write has the same request id, so a retry is not applied twice.
 */
#include "server/gateway/gate_impl.h"

#include "common/backoff.h"
#include "common/hash.h"
#include "common/os/os.h"
#include "server/rpc/token_check.h"
#include "server/rpc/transport/envelope.h"
#include "server/rpc/transport/wire.h"
#include "server/runtime/pool.h"

#include <openssl/evp.h>
#include <time.h>

enum { PAUSE_MIN_MS = 20, PAUSE_MAX_MS = 500, SCAN_MS = 10, ONE_NODE_MS = 5000 };
/* These retries take about five seconds, in which a node without an audit log hands over. */
enum { WITHHELD_MAX = 14 };

/* ---- shortcuts to the leader ---- */

/*
 * A call normally goes to this node's dispatcher first, which checks the token and names the leader.
 * Once the leader has accepted a token, calls from that client address to the same vault go straight
 * to the leader for SHORTCUT_MS, whatever their token. The address includes the port, unless a proxy
 * reports none. The leader checks each call in full. The time is below the shortest election
 * timeout, so a shortcut does not keep calls from a newly elected leader.
 */
enum { SHORTCUT_MS = 100 };

/* Returns the entry for the exchange's client and vault, or NULL if the call is not for a vault. */
static struct kl_shortcut *shortcut_of(const struct kl_exchange *x, uint64_t *key)
{
    const struct kl_gate_rpc *rpc = x->rpc;

    if (x->host.front != KL_FRONT_VAULT || rpc->route->scope != KL_SCOPE_VAULT || rpc->only != 0) {
        return NULL;
    }
    *key = kl_hash(kl_hash(KL_HASH_START, rpc->remote, strlen(rpc->remote)), x->vault,
                   strlen(x->vault));
    return &x->gate->shortcuts[*key % KL_SHORTCUTS];
}

static void note_shortcut(const struct kl_exchange *x)
{
    uint64_t key = 0;
    struct kl_shortcut *shortcut = shortcut_of(x, &key);

    if (shortcut != NULL) {
        atomic_store(&shortcut->node_id, x->rpc->hops.target);
        atomic_store(&shortcut->until_us,
                     kl_clock_mono_us(x->o->clock) + SHORTCUT_MS * UINT64_C(1000));
        atomic_store(&shortcut->key, key);
    }
}

/* Returns the node for the first attempt of a call, or 0 for this node. */
static uint64_t first_node(const struct kl_exchange *x)
{
    uint64_t key = 0;
    struct kl_shortcut *shortcut = shortcut_of(x, &key);

    return shortcut != NULL && atomic_load(&shortcut->key) == key &&
                   kl_clock_mono_us(x->o->clock) < atomic_load(&shortcut->until_us)
               ? atomic_load(&shortcut->node_id)
               : x->rpc->only;
}

/* ---- handling replies ---- */

/* Returns true if the status shows that the caller's token is valid. The gateway must infer this,
 * because a remote node does not report it. */
static bool is_proof(const struct kl_gate_rpc *rpc, enum kl_status status)
{
    return (status == KL_OK || status == KL_FORBIDDEN || status == KL_NOT_FOUND) &&
           (rpc->route->permission != KL_PERMISSION_NONE || rpc->route->known);
}

static void finish_token_check(struct kl_exchange *x, enum kl_status status,
                               const Kluis__V1__Reply *reply)
{
    void (*verified)(struct kl_exchange * x) = x->rpc->verified;

    x->rpc->verified = NULL;
    /* KL_OK comes from a node of release 0.19, which has served the check as a Whoami call. */
    if (status != KL_OK && !kl_token_check_passed(status, kl_gate_field(reply))) {
        kl_gate_failed(x, status, reply);
        return;
    }
    kl_http_known(x->http);
    verified(x);
}

static void finish(struct kl_exchange *x, enum kl_status status, struct kl_decoded_reply *decoded)
{
    struct kl_gate_rpc *rpc = x->rpc;

    if (status == KL_TIMEOUT && rpc->refusal != NULL) {
        decoded = rpc->refusal; /* It says what the call has waited for. */
    }
    if (rpc->verified != NULL) {
        finish_token_check(x, status, decoded == NULL ? NULL : decoded->reply);
        return;
    }
    if (is_proof(rpc, status)) {
        kl_http_known(x->http);
        if (rpc->redirected && (decoded == NULL || !decoded->reply->by_follower)) {
            note_shortcut(x);
        }
    }
    if (decoded != NULL && decoded->reply->emergency) {
        rpc->emergency = true;
        rpc->age_ms = decoded->reply->age_ms > rpc->age_ms ? decoded->reply->age_ms : rpc->age_ms;
    }
    rpc->status = status;
    rpc->last = decoded;
    rpc->then(x, status, decoded == NULL ? NULL : decoded->reply,
              decoded == NULL ? NULL : decoded->response);
}

/* Decodes a reply and its response, and sets *status. Returns NULL if memory runs out or the reply
 * is malformed. */
static struct kl_decoded_reply *decode_reply(struct kl_exchange *x, struct kl_bytes packed,
                                             enum kl_status *status)
{
    struct kl_decoded_reply *decoded = kl_arena_alloc(&x->arena, sizeof *decoded);

    *status = decoded == NULL ? KL_NO_MEMORY : kl_reply_unpack(packed, &x->arena, &decoded->reply);
    if (*status != KL_OK) {
        return NULL;
    }
    *status = kl_status_from_name(decoded->reply->status);
    if (*status == KL_OK && x->rpc->verified == NULL) {
        *status = kl_wire_unpack_response(x->rpc->route->method->response,
                                          kl_pb_view(decoded->reply->payload), &x->arena,
                                          &decoded->response);
    }
    return decoded;
}

/* ---- retries ---- */

static void send_call(struct kl_exchange *x);

static void ask_later(struct kl_exchange *x)
{
    struct kl_gate *gate = x->gate;
    struct kl_gate_rpc *rpc = x->rpc;
    bool ending;

    rpc->pause_ms = (unsigned)kl_backoff_after(PAUSE_MIN_MS, PAUSE_MAX_MS, rpc->pause_ms);
    rpc->again_us = kl_clock_mono_us(x->o->clock) + rpc->pause_ms * UINT64_C(1000);
    (void)pthread_mutex_lock(&gate->lock);
    /* A client that may have left gets only the first, quick retries. Otherwise its abandoned write
     * could replace a newer one when the leader returns. */
    ending = gate->ending || rpc->only != 0 || kl_http_gone(x->http) ||
             (rpc->pause_ms == PAUSE_MAX_MS && kl_http_input_ended(x->http));
    if (!ending) {
        if (gate->waiting == NULL) {
            (void)pthread_cond_signal(&gate->changed);
        }
        rpc->next = gate->waiting;
        gate->waiting = x;
    }
    (void)pthread_mutex_unlock(&gate->lock);
    if (ending) {
        finish(x, KL_UNAVAILABLE, NULL);
    }
}

/* Removes and returns the exchanges whose retry is due, or all of them during shutdown. The caller
 * holds gate->lock. */
static struct kl_exchange *take_due(struct kl_gate *gate, uint64_t now)
{
    struct kl_exchange **at = &gate->waiting;
    struct kl_exchange *due = NULL;

    while (*at != NULL) {
        struct kl_exchange *x = *at;

        if (gate->ending || x->rpc->again_us <= now) {
            *at = x->rpc->next;
            x->rpc->next = due;
            due = x;
        } else {
            at = &x->rpc->next;
        }
    }
    return due;
}

/* Waits until an exchange needs a retry, then for one more scan interval. Thousands can wait while
 * there is no leader, and scanning the list at each one's exact due time would starve other threads
 * of the lock. The caller holds gate->lock. */
static void wait_for_some(struct kl_gate *gate)
{
    while (gate->waiting == NULL && !gate->ending) {
        (void)pthread_cond_wait(&gate->changed, &gate->lock);
    }
    if (!gate->ending) {
        const struct timespec until = kl_os_deadline(SCAN_MS * UINT64_C(1000));

        (void)pthread_cond_clockwait(&gate->changed, &gate->lock, CLOCK_MONOTONIC, &until);
    }
}

static void *ask_again(void *arg)
{
    struct kl_gate *gate = arg;
    const struct kl_clock *clock = gate->o.clock;
    bool ending = false;

    while (!ending) {
        struct kl_exchange *due;

        (void)pthread_mutex_lock(&gate->lock);
        wait_for_some(gate);
        due = take_due(gate, clock->mono_us(clock->ctx));
        ending = gate->ending;
        (void)pthread_mutex_unlock(&gate->lock);
        while (due != NULL) {
            struct kl_exchange *x = due;

            due = x->rpc->next;
            if (ending) {
                finish(x, KL_UNAVAILABLE, NULL);
            } else {
                send_call(x);
            }
        }
    }
    return NULL;
}

enum kl_status kl_gate_again_start(struct kl_gate *gate)
{
    (void)pthread_cond_init(&gate->changed, NULL);
    gate->has_thread = pthread_create(&gate->thread, NULL, ask_again, gate) == 0;
    return gate->has_thread ? KL_OK : KL_NO_MEMORY;
}

void kl_gate_again_stop(struct kl_gate *gate)
{
    (void)pthread_mutex_lock(&gate->lock);
    gate->ending = true;
    (void)pthread_cond_signal(&gate->changed);
    (void)pthread_mutex_unlock(&gate->lock);
    if (gate->has_thread) {
        (void)pthread_join(gate->thread, NULL);
    }
    (void)pthread_cond_destroy(&gate->changed);
}

/* ---- choosing a node ---- */

/* Returns the next node to try, in round-robin order. Skips witnesses and removed or disconnected
 * nodes, and returns this node if no other is left. */
static uint64_t next_node(const struct kl_exchange *x)
{
    const struct kl_node_view *node = x->o->node;
    const size_t n = atomic_load(&node->nodes_n);
    size_t from = 0;

    while (from < n && node->nodes[from].node_id != x->rpc->hops.target) {
        from++;
    }
    for (size_t i = 1; i < n; i++) {
        const struct kl_node_info *other = &node->nodes[(from + i) % n];

        if (kl_leader_may_receive(node, x->rpc->route, other->node_id) &&
            (atomic_load(&other->marks) & KL_NODE_REMOVED) == 0 &&
            (other->node_id == node->node_id || node->connected(node->ctx, other->node_id))) {
            return other->node_id;
        }
    }
    return node->node_id;
}

/* ---- emergency reads ---- */

/* Returns true if the call may be answered with old data. Other requests can base a write on what
 * they read, and would then undo newer changes. */
static bool may_be_old(const struct kl_exchange *x)
{
    if (kl_method_has(x->rpc->route->method, KL_METHOD_COMPUTES)) {
        return true;
    }
    return x->result == NULL &&
           (strcmp(x->head->method, "GET") == 0 || strcmp(x->head->method, "HEAD") == 0);
}

/* Chooses the node for the next attempt of a call that was offered an emergency read: each other
 * connected node once, because it may have a leader, and then the node that made the offer. Returns
 * false if the call has no offer, or has already taken it. */
static bool search_leader(struct kl_exchange *x)
{
    const struct kl_node_view *node = x->o->node;
    struct kl_gate_rpc *rpc = x->rpc;

    if (rpc->offered_by == 0 || rpc->accepts_emergency) {
        return false;
    }
    while (rpc->searched < atomic_load(&node->nodes_n)) {
        const struct kl_node_info *other = &node->nodes[rpc->searched++];

        if (kl_leader_may_receive(node, x->rpc->route, other->node_id) &&
            other->node_id != node->node_id && other->node_id != rpc->offered_by &&
            node->connected(node->ctx, other->node_id)) {
            rpc->to = other->node_id;
            return true;
        }
    }
    rpc->accepts_emergency = true;
    rpc->to = rpc->offered_by;
    return true;
}

/* ---- each caller's share of the calls to other nodes ---- */

enum { FORWARDED_MAX = 3072, FORWARDED_RESERVE = 1024 };

static void end_forwarding(const struct kl_exchange *x)
{
    (void)atomic_fetch_sub(x->rpc->share, 1);
    (void)atomic_fetch_sub(&x->gate->forwarding, 1);
}

/* Counts a call to another node until end_forwarding(). Returns false if it must wait. */
static bool begin_forwarding(const struct kl_exchange *x)
{
    const struct kl_caller caller = kl_http_caller(x->http);
    const size_t used = atomic_fetch_add(&x->gate->forwarding, 1);
    size_t own;

    x->rpc->share = &x->gate->forwarding_by[caller.key % KL_FORWARDING_SHARES];
    own = atomic_fetch_add(x->rpc->share, 1);
    if (kl_caller_fits(own, used, 1, FORWARDED_MAX, FORWARDED_RESERVE)) {
        return true;
    }
    kl_dispatch_note_limited(x->o->dispatch, &caller, KL_SHARED_FORWARDING);
    return false;
}

/* ---- replies ---- */

static void handle_reply(struct kl_exchange *x, struct kl_bytes packed)
{
    struct kl_gate_rpc *rpc = x->rpc;
    enum kl_status status;
    struct kl_decoded_reply *decoded = decode_reply(x, packed, &status);
    const bool from_this_node = rpc->hops.target == x->o->node->node_id;
    const uint64_t leader =
        decoded != NULL && decoded->reply->leader != NULL ? decoded->reply->leader->node_id : 0;

    if (rpc->only != 0 ||
        (status == KL_UNAVAILABLE && decoded != NULL &&
         strcmp(kl_gate_field(decoded->reply), "audit") == 0 && ++rpc->withheld > WITHHELD_MAX)) {
        finish(x, status, decoded);
        return;
    }
    if (status == KL_NOT_LEADER && kl_hops_follow(&rpc->hops, x->o->node, rpc->route, leader)) {
        rpc->redirected = from_this_node;
        rpc->to = leader;
        send_call(x);
        return;
    }
    if (rpc->unknown && (status == KL_NO_SPACE || status == KL_EXHAUSTED)) {
        /* Retry, because this refusal does not show whether the earlier attempt was committed. */
        rpc->to = rpc->hops.target;
        ask_later(x);
        return;
    }
    if (kl_method_writes(rpc->route->method) && (status == KL_UNAVAILABLE || status == KL_CLOSED)) {
        rpc->unknown = true;
    }
    if (decoded != NULL && decoded->reply->emergency_offered && rpc->offered_by == 0 &&
        may_be_old(x)) {
        rpc->offered_by = rpc->hops.target;
    }
    switch (status) {
    case KL_NOT_LEADER:
    case KL_UNAVAILABLE:
    case KL_CLOSED:
    case KL_SEALED:
    case KL_TOO_OLD:
        rpc->refusal = decoded;
        rpc->hops.count = 0;
        if (search_leader(x)) {
            send_call(x);
            return;
        }
        rpc->to = next_node(x);
        ask_later(x);
        return;
    default:
        finish(x, status, decoded);
    }
}

static void local_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    (void)stream;
    handle_reply(arg, reply);
}

/* Copies a successful answer of this node, because routes use it until the exchange ends. */
static void local_success(void *arg, const struct kl_answer *answer)
{
    struct kl_exchange *x = arg;
    const Kluis__V1__Reply reply = kl_reply_ok(answer);
    struct kl_decoded_reply *decoded = kl_arena_alloc(&x->arena, sizeof *decoded);

    if (decoded != NULL) {
        decoded->reply = kl_arena_clone(&x->arena, &reply.base);
        decoded->response = kl_arena_clone(&x->arena, answer->response);
    }
    if (x->arena.no_memory) {
        finish(x, KL_NO_MEMORY, NULL);
    } else {
        finish(x, KL_OK, decoded);
    }
}

static void wake(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                 const ProtobufCMessage *response);

struct long_reply {
    struct kl_job job;
    struct kl_exchange *x;
    size_t len;
    uint8_t packed[];
};

static void run_long_reply(struct kl_job *job)
{
    const struct long_reply *r = (struct long_reply *)job;

    handle_reply(r->x, kl_bytes_of(r->packed, r->len));
}

/*
 * Passes a long reply to the thread pool, or returns false. Converting a backup to JSON can take
 * seconds, and the peer connection carries no heartbeats until its callback returns. A blocking
 * route already runs on the pool and must not wait for a second pool thread.
 */
static bool pass_to_pool(struct kl_exchange *x, struct kl_bytes reply)
{
    struct long_reply *r;

    if (reply.len <= KL_FRAME_BODY_MAX || x->rpc->then == wake) {
        return false;
    }
    r = kl_arena_alloc(&x->arena, sizeof *r + reply.len);
    if (r == NULL) {
        return false;
    }
    r->job = (struct kl_job){.run = run_long_reply};
    r->x = x;
    r->len = reply.len;
    memcpy(r->packed, reply.ptr, reply.len);
    return kl_pool_submit(x->gate->pool, &r->job) == KL_OK;
}

static void peer_reply(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct kl_exchange *x = arg;

    end_forwarding(x);
    if (status == KL_OK) {
        if (!pass_to_pool(x, reply)) {
            handle_reply(x, reply);
        }
        return;
    }
    x->rpc->unknown = kl_method_writes(x->rpc->route->method);
    if (!search_leader(x)) {
        x->rpc->to = next_node(x);
    }
    ask_later(x);
}

/* Holds back the HTTP response, so that the dispatcher can write the audit records of several calls
 * at once before their responses leave. */
static void hold(void *arg)
{
    struct kl_exchange *x = arg;

    (void)atomic_fetch_add(&x->rpc->refs, 1);
    kl_http_hold(x->http);
}

static void let_go(void *arg)
{
    struct kl_exchange *x = arg;

    kl_http_let_go(x->http);
    kl_gate_release(x);
}

static bool gone(void *arg, uint32_t stream)
{
    const struct kl_exchange *x = arg;

    (void)stream;
    return kl_http_gone(x->http);
}

static void known(void *arg, const struct kl_caller *caller)
{
    struct kl_exchange *x = arg;

    kl_http_used_by(x->http, caller);
}

/* ---- sending ---- */

static enum kl_status send_to_dispatcher(struct kl_exchange *x, const struct kl_call_head *head)
{
    struct kl_origin origin = {.from_node = x->o->node->node_id,
                               .reply = local_reply,
                               .succeeded = local_success,
                               .arg = x,
                               .hold = hold,
                               .release = let_go,
                               .gone = gone,
                               .known = known};

    memcpy(origin.remote, x->rpc->remote, sizeof origin.remote);
    return kl_dispatch_message(x->o->dispatch, &origin, head, x->rpc->request);
}

/* Fails only if the call cannot be packed. A peer that is not connected leads to a retry. */
static enum kl_status send_to_peer(struct kl_exchange *x, const struct kl_call_head *head)
{
    struct kl_peers *peers = *x->o->peers;
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    const enum kl_status st = kl_call_pack_message(head, x->rpc->request, &packed);

    if (st == KL_OK && (!begin_forwarding(x) || peers == NULL ||
                        kl_peers_call(peers, x->rpc->hops.target, kl_buf_bytes(&packed),
                                      head->deadline_ms, peer_reply, x) != KL_OK)) {
        end_forwarding(x);
        (void)search_leader(x);
        ask_later(x);
    }
    kl_buf_wipe(&packed);
    return st;
}

/* Sends one attempt of the current call. The reply may arrive and end the exchange before this
 * function returns. */
static void send_call(struct kl_exchange *x)
{
    struct kl_gate_rpc *rpc = x->rpc;
    const uint64_t now_us = kl_clock_mono_us(x->o->clock);
    const uint64_t self = x->o->node->node_id;
    const struct kl_call_head head = {
        .method = rpc->route->method->path,
        .deadline_ms = now_us < x->deadline_us ? (unsigned)((x->deadline_us - now_us) / 1000) : 0,
        .request_id =
            kl_bytes_of(rpc->request_id, kl_method_writes(rpc->route->method) ? KL_ID_LEN : 0),
        .authorization = rpc->only != 0 && kl_method_has(rpc->route->method, KL_METHOD_NO_TOKEN)
                             ? NULL /* The node may be a witness. */
                             : kl_http_header(x->head, "Authorization"),
        .remote = rpc->remote,
        .audience = rpc->audience,
        .consistency =
            rpc->only != 0 ? KLUIS__V1__CONSISTENCY__STALE : KLUIS__V1__CONSISTENCY__LINEARIZABLE,
        .decline_emergency = !rpc->accepts_emergency,
        .allow_follower = true,
        .token_only = rpc->verified != NULL,
        .token_digest = rpc->has_token_digest ? rpc->token_digest : NULL,
    };
    enum kl_status st = KL_TIMEOUT;

    rpc->hops.target = rpc->to == 0 ? self : rpc->to;
    rpc->to = 0;
    if (head.deadline_ms != 0) {
        st = rpc->hops.target == self ? send_to_dispatcher(x, &head) : send_to_peer(x, &head);
    }
    if (st != KL_OK) {
        finish(x, st, NULL);
    }
}

/* Derives the request id for the exchange's next write. Each write gets a different id, and a
 * client that repeats its HTTP request gets the same ids again. */
static void next_id(struct kl_gate_rpc *rpc, const EVP_MD *sha256)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    uint8_t text[sizeof rpc->seed + 4];

    memcpy(text, rpc->seed, sizeof rpc->seed);
    kl_put_be32(text + sizeof rpc->seed, rpc->writes++);
    if (EVP_Digest(text, sizeof text, digest, NULL, sha256, NULL) == 1) {
        memcpy(rpc->request_id, digest, KL_ID_LEN);
    }
}

/* Resets the state that the attempts of one call share. */
static void begin_call(struct kl_gate_rpc *rpc, const struct kl_method *method)
{
    rpc->route = kl_route_of(method);
    rpc->redirected = false;
    rpc->hops.count = rpc->pause_ms = 0;
    rpc->unknown = false;
    rpc->refusal = NULL;
    rpc->offered_by = rpc->searched = 0;
    rpc->accepts_emergency = false;
}

void kl_gate_check_token(struct kl_exchange *x, void (*verified)(struct kl_exchange *x))
{
    const struct kl_method *method =
        x->route->rpc != NULL ? x->route->rpc : KL_RPC(Identity, Whoami);
    struct kl_gate_rpc *rpc = x->rpc;
    ProtobufCMessage *empty = kl_arena_alloc(&x->arena, method->request->sizeof_message);

    /* The request id serves only the audit record of a refusal. */
    if (empty == NULL ||
        (kl_method_writes(method) &&
         x->o->entropy->fill(x->o->entropy->ctx, rpc->request_id, KL_ID_LEN) != KL_OK)) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    protobuf_c_message_init(method->request, empty);
    begin_call(rpc, method);
    rpc->request = empty;
    rpc->verified = verified;
    send_call(x);
}

void kl_gate_ask(struct kl_exchange *x, const struct kl_method *method,
                 const ProtobufCMessage *request, kl_gate_then then)
{
    struct kl_gate_rpc *rpc = x->rpc;

    begin_call(rpc, method);
    rpc->then = then;
    rpc->request = x->arena.no_memory ? NULL : kl_arena_clone(&x->arena, request);
    if (kl_method_writes(rpc->route->method)) {
        next_id(rpc, x->gate->sha256);
    }
    if (rpc->request == NULL) {
        finish(x, KL_NO_MEMORY, NULL);
        return;
    }
    /* This node serves an expensive key operation itself, even as a follower. */
    rpc->to = kl_method_is_expensive(method, rpc->request) ? rpc->only : first_node(x);
    send_call(x);
}

/* ---- blocking calls ---- */

static void wake(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                 const ProtobufCMessage *response)
{
    (void)status;
    (void)reply;
    (void)response;
    (void)sem_post(&x->rpc->replied);
}

enum kl_status kl_gate_call(struct kl_exchange *x, const struct kl_method *method,
                            const ProtobufCMessage *request, const Kluis__V1__Reply **reply,
                            const ProtobufCMessage **response)
{
    const struct kl_decoded_reply *decoded;

    kl_gate_ask(x, method, request, wake);
    while (sem_wait(&x->rpc->replied) != 0) {
    }
    decoded = x->rpc->last;
    if (reply != NULL) {
        *reply = decoded == NULL ? NULL : decoded->reply;
    }
    if (response != NULL) {
        *response = decoded == NULL ? NULL : decoded->response;
    }
    return x->rpc->status;
}

enum kl_status kl_gate_call_node(struct kl_exchange *x, uint64_t node_id,
                                 const struct kl_method *method, const ProtobufCMessage *request,
                                 const ProtobufCMessage **response)
{
    const uint64_t deadline_us = x->deadline_us;
    const uint64_t soon_us = kl_clock_mono_us(x->o->clock) + ONE_NODE_MS * UINT64_C(1000);
    enum kl_status st;

    x->deadline_us = soon_us < deadline_us ? soon_us : deadline_us;
    x->rpc->only = node_id;
    st = kl_gate_call(x, method, request, NULL, response);
    x->rpc->only = 0;
    x->deadline_us = deadline_us;
    return st;
}
