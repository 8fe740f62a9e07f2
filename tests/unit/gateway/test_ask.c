/*
 * Tests how the gateway handles RPC replies and retries, using stubs for the HTTP server and the
 * dispatcher.
 */
#include "common/alloc.h"
#include "server/gateway/gate_impl.h"
#include "server/rpc/token_check.h"
#include "server/rpc/transport/envelope.h"
#include "server/rpc/transport/wire.h"
#include "tests/lib/test.h"

#include <poll.h>
#include <stdio.h>

enum { MANY = 2000, FORWARDED_MAX = 3072, BUSY_CALLER = 2 };

struct kl_http_exchange {
    atomic_uint answers;
    unsigned status;
    size_t length; /* of the answer's body */
    bool known;
    bool busy; /* The request is from the caller BUSY_CALLER. */
};
struct kl_http_server {
    struct kl_http_options o;
};

static struct kl_http_server server;
static struct kl_http_exchange exchanges[MANY];
static atomic_uint asked, answered; /* counts of these exchanges */

/* The stub's reply to each call. If `later` is set, another thread delivers it. */
static enum kl_status outcome;
static const enum kl_status *script; /* later outcomes, one for each call, up to KL_OK; or NULL */
static const ProtobufCMessage *response;
static bool later;
static bool input_ended; /* The client has closed its sending side. */

static struct {
    pthread_mutex_t lock;
    struct kl_origin calls[MANY];
    size_t n;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct kl_gate *gate;
static pthread_t again;          /* the gateway's retry thread */
static atomic_uint sent, looked; /* that thread's calls and clock readings */
static atomic_uint local_calls;
static _Atomic uint64_t stopped_us; /* If it is not 0, the gateway's clock shows this time. */
static struct kl_peers *peers;

/* ---- stubs for http/server.c ---- */

enum kl_status kl_http_server_new(struct kl_net *net, struct kl_tls *tls,
                                  const struct kl_http_options *options,
                                  struct kl_http_server **out, char *err, size_t err_len)
{
    (void)net;
    (void)tls;
    (void)err;
    (void)err_len;
    server.o = *options;
    *out = &server;
    return KL_OK;
}

uint16_t kl_http_server_port(const struct kl_http_server *s)
{
    return s == &server ? 443 : 0;
}

void kl_http_server_close_waiting(struct kl_http_server *s)
{
    (void)s;
}

void kl_http_server_drain(struct kl_http_server *s)
{
    (void)s;
}

void kl_http_server_free(struct kl_http_server *s)
{
    while (s != NULL && atomic_load(&answered) < atomic_load(&asked)) {
        (void)poll(NULL, 0, 1);
    }
}

const char *kl_http_remote(const struct kl_http_exchange *x)
{
    (void)x;
    return "127.0.0.1:1";
}

bool kl_http_gone(const struct kl_http_exchange *x)
{
    (void)x;
    return false;
}

bool kl_http_input_ended(const struct kl_http_exchange *x)
{
    (void)x;
    return input_ended;
}

void kl_http_known(struct kl_http_exchange *x)
{
    x->known = true;
}

void kl_http_used_by(struct kl_http_exchange *x, const struct kl_caller *caller)
{
    (void)caller;
    kl_http_known(x);
}

struct kl_caller kl_http_caller(const struct kl_http_exchange *x)
{
    return (struct kl_caller){.key = x->busy ? BUSY_CALLER : 1};
}

void kl_http_hold(struct kl_http_exchange *x)
{
    (void)x;
}

void kl_http_let_go(struct kl_http_exchange *x)
{
    (void)x;
}

void kl_http_answer(struct kl_http_exchange *x, unsigned status, const char *headers,
                    const char *content_type, struct kl_bytes body)
{
    (void)headers;
    (void)content_type;
    x->status = status;
    x->length = body.len;
    CHECK_EQ(atomic_fetch_add(&x->answers, 1), 0);
    (void)atomic_fetch_add(&answered, 1);
}

/* ---- stubs for the dispatcher and the cluster ---- */

static void reply(const struct kl_origin *origin)
{
    const struct kl_answer answer = {.status = outcome,
                                     .response = (void *)(uintptr_t)response,
                                     .hint = outcome == KL_NOT_LEADER,
                                     .leader_id = 2};
    uint8_t room[256]; /* The stub must not use up an allocation that a test lets fail. */
    struct kl_buf packed = KL_BUF_IN(room, KL_MESSAGE_MAX);
    uint8_t error[KL_REPLY_ERROR_MAX];

    if (script != NULL && outcome != KL_OK) {
        outcome = *script++;
    }
    if (answer.status != KL_OK) {
        origin->reply(origin->arg, 0, kl_bytes_of(error, kl_reply_pack_error(&answer, error)));
        return;
    }
    CHECK_OK(kl_reply_pack_ok(&answer, &packed));
    origin->reply(origin->arg, 0, kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
}

static bool asks_again(void)
{
    return pthread_equal(pthread_self(), again) != 0;
}

enum kl_status __wrap_kl_dispatch_message(struct kl_dispatch *d, const struct kl_origin *origin,
                                          const struct kl_call_head *head,
                                          const ProtobufCMessage *request);
enum kl_status __wrap_kl_dispatch_message(struct kl_dispatch *d, const struct kl_origin *origin,
                                          const struct kl_call_head *head,
                                          const ProtobufCMessage *request)
{
    (void)d;
    CHECK(kl_route_find(head->method)->method->request == request->descriptor);
    (void)atomic_fetch_add(&sent, asks_again());
    (void)atomic_fetch_add(&local_calls, 1);
    if (!later) {
        reply(origin);
        return KL_OK;
    }
    (void)pthread_mutex_lock(&queue.lock);
    queue.calls[queue.n++] = *origin;
    (void)pthread_mutex_unlock(&queue.lock);
    return KL_OK;
}

static bool token_is_new;

bool __wrap_kl_dispatch_knows_token(struct kl_dispatch *d, const uint8_t *digest,
                                    const char *audience);
bool __wrap_kl_dispatch_knows_token(struct kl_dispatch *d, const uint8_t *digest,
                                    const char *audience)
{
    (void)d;
    (void)digest;
    (void)audience;
    return !token_is_new;
}

enum kl_status __wrap_kl_authority_ids(struct kl_authority *authority, struct kl_cluster_ids *out);
enum kl_status __wrap_kl_authority_ids(struct kl_authority *authority, struct kl_cluster_ids *out)
{
    (void)authority;
    (void)snprintf(out->tenant, sizeof out->tenant, "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee");
    return KL_OK;
}

static _Atomic uint64_t limited_caller;

void __wrap_kl_dispatch_note_limited(struct kl_dispatch *d, const struct kl_caller *caller,
                                     enum kl_shared_limit limit);
void __wrap_kl_dispatch_note_limited(struct kl_dispatch *d, const struct kl_caller *caller,
                                     enum kl_shared_limit limit)
{
    (void)d;
    CHECK_EQ(limit, KL_SHARED_FORWARDING);
    limited_caller = caller->key;
}

/* The stub of the leader, which is node 2. It answers with `leader_outcome`. */
static enum kl_status leader_outcome;
static unsigned leader_calls;
/* The leader leaves the next `to_hold` calls unanswered, and keeps them in `held`. */
static size_t to_hold;
static struct held_call {
    kl_peer_reply_fn fn;
    void *arg;
} held[FORWARDED_MAX];

enum kl_status __wrap_kl_peers_call(struct kl_peers *all, uint64_t to_node, struct kl_bytes call,
                                    unsigned timeout_ms, kl_peer_reply_fn fn, void *arg);
enum kl_status __wrap_kl_peers_call(struct kl_peers *all, uint64_t to_node, struct kl_bytes call,
                                    unsigned timeout_ms, kl_peer_reply_fn fn, void *arg)
{
    const struct kl_answer answer = {.status = leader_outcome,
                                     .response = (void *)(uintptr_t)response};
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    uint8_t error[KL_REPLY_ERROR_MAX];

    (void)all;
    (void)call;
    (void)timeout_ms;
    CHECK_EQ(to_node, 2);
    leader_calls++;
    if (to_hold != 0) {
        held[--to_hold] = (struct held_call){fn, arg};
        return KL_OK;
    }
    if (answer.status != KL_OK) {
        fn(arg, KL_OK, kl_bytes_of(error, kl_reply_pack_error(&answer, error)));
        return KL_OK;
    }
    CHECK_OK(kl_reply_pack_ok(&answer, &packed));
    fn(arg, KL_OK, kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
    return KL_OK;
}

/* ---- requests ---- */

static uint64_t counted_clock(void *ctx)
{
    (void)ctx;
    (void)atomic_fetch_add(&looked, asks_again());
    return stopped_us != 0 ? stopped_us : kl_real_clock.mono_us(kl_real_clock.ctx);
}

/* Keeps the retries on this node. A redirect is followed in any case. */
static bool never_connected(void *ctx, uint64_t node_id)
{
    (void)ctx;
    (void)node_id;
    return false;
}

/* Opens a gateway whose calls are all answered with `status`. */
static void open_gate(enum kl_status status)
{
    static struct kl_node_info nodes[] = {{.node_id = 1}, {.node_id = 2}};
    static const struct kl_node_view node = {.node_id = 1,
                                             .nodes = nodes,
                                             .nodes_n = 2,
                                             .connected = never_connected,
                                             .hosts.domain = "kluis.test"};
    static const struct kl_clock clock = {.mono_us = counted_clock};
    const struct kl_gate_options o = {.peers = &peers,
                                      .node = &node,
                                      .clock = &clock,
                                      .agreed = &kl_real_clock,
                                      .calendar = &kl_real_clock,
                                      .entropy = &kl_real_entropy};
    char err[200];

    outcome = status;
    CHECK_OK(kl_gate_new(&o, &gate, err, sizeof err));
    again = gate->thread;
}

/* Sends a request and waits for its response. */
static struct kl_http_exchange ask(const char *request, const char *form,
                                   const ProtobufCMessage *answer)
{
    struct kl_buf body = KL_BUF(KL_HTTP_BLOB_MAX);
    struct kl_http_exchange x = {.status = 0};
    struct kl_http_head head;
    const char *why = "";
    char text[1024];

    response = answer;
    later = false;
    (void)snprintf(text, sizeof text, "%s\r\n\r\n", request);
    CHECK_EQ(kl_http_head_read(text, strlen(text), &head, &why), 0);
    CHECK_OK(kl_buf_put(&body, form, strlen(form)));
    server.o.serve(server.o.arg, &x, &head, &body);
    while (atomic_load(&x.answers) == 0) { /* long requests are served by another thread */
        (void)poll(NULL, 0, 1);
    }
    kl_buf_wipe(&body);
    return x;
}

static bool is_known(unsigned status, const char *request, const char *form,
                     const ProtobufCMessage *answer)
{
    const struct kl_http_exchange x = ask(request, form, answer);

    CHECK_EQ(x.status, status);
    return x.known;
}

#define POST(path) "POST " path " HTTP/1.1\r\nHost: login.kluis.test"
#define APP        "client_id=04b07795-8ddb-461a-bbee-02f9e1bf7b46"

/* With TLS 1.2, the end of the input is the only sign that a client has given up. */
TEST(ask, stops_retrying_for_a_client_that_may_have_left)
{
    const char *request = "DELETE /secrets/db?api-version=7.4 HTTP/1.1\r\n"
                          "Host: team.vault.kluis.test\r\nAuthorization: Bearer x";

    input_ended = true;
    open_gate(KL_UNAVAILABLE);
    atomic_store(&sent, 0);
    CHECK_EQ(ask(request, "", NULL).status, 503);
    kl_gate_free(gate);
    CHECK_EQ(atomic_load(&sent), 5);
    input_ended = false;
}

/* A request gets an answer, whichever allocation of its JSON fails. */
TEST(ask, answers_without_memory_for_json)
{
    Kluis__V1__Attributes attributes = KLUIS__V1__ATTRIBUTES__INIT;
    Kluis__V1__Secret secret = KLUIS__V1__SECRET__INIT;
    Kluis__V1__SecretRecoverResponse recovered = KLUIS__V1__SECRET_RECOVER_RESPONSE__INIT;
    unsigned refused = 0;
    bool failed = true;

    secret.attributes = &attributes;
    recovered.secret = &secret;
    open_gate(KL_OK);
    json_set_alloc_funcs(kl_malloc, kl_free);
    for (unsigned long n = 1; failed; n++) {
        kl_alloc_fail_at(n);
        refused += ask("POST /deletedsecrets/db/recover?api-version=7.4 HTTP/1.1\r\n"
                       "Host: team.vault.kluis.test\r\nAuthorization: Bearer x",
                       "", &recovered.base)
                       .status == 503;
        failed = kl_alloc_failed();
    }
    kl_alloc_fail_at(0);
    CHECK(refused > 0);
    kl_gate_free(gate);
}

/* A connection becomes authenticated only with valid credentials, not through a public route. */
TEST(ask, known_by_what_was_proven)
{
    static const char token[] = POST("/common/oauth2/v2.0/token");
    Kluis__V1__KeysResponse keys = KLUIS__V1__KEYS_RESPONSE__INIT;
    Kluis__V1__DeviceCodeResponse code = KLUIS__V1__DEVICE_CODE_RESPONSE__INIT;
    Kluis__V1__TokenResponse pending = KLUIS__V1__TOKEN_RESPONSE__INIT;
    Kluis__V1__TokenResponse issued = KLUIS__V1__TOKEN_RESPONSE__INIT;
    Kluis__V1__SecretListResponse list = KLUIS__V1__SECRET_LIST_RESPONSE__INIT;

    open_gate(KL_OK);
    pending.device = (char[]){"pending"};
    issued.access_token = (char[]){"a.b.c"};
    CHECK(!is_known(200, "GET /common/discovery/v2.0/keys HTTP/1.1\r\nHost: login.kluis.test", "",
                    &keys.base));
    CHECK(!is_known(200, POST("/common/oauth2/v2.0/devicecode"), APP, &code.base));
    CHECK(!is_known(400, token, "grant_type=device_code&device_code=x&" APP, &pending.base));
    CHECK(is_known(200, token,
                   "grant_type=client_credentials&client_secret=x&"
                   "scope=https://vault.kluis.test/.default&" APP,
                   &issued.base));
    CHECK(is_known(200,
                   "GET /secrets?api-version=7.4 HTTP/1.1\r\nHost: prod.vault.kluis.test\r\n"
                   "Authorization: Bearer a.b.c",
                   "", &list.base));
    kl_gate_free(gate);
}

/* A form value that is not UTF-8 is refused with 400, since a JSON response could not hold it. */
TEST(ask, forms_are_text)
{
    Kluis__V1__TokenResponse issued = KLUIS__V1__TOKEN_RESPONSE__INIT;
    struct kl_http_exchange x;

    open_gate(KL_OK);
    issued.access_token = (char[]){"a.b.c"};
    x = ask(POST("/common/oauth2/v2.0/token"),
            "grant_type=client_credentials&client_secret=x&"
            "scope=https://vault.kluis.test/.default%20%ff&" APP,
            &issued.base);
    CHECK_EQ(x.status, 400);
    CHECK(x.length != 0);
    kl_gate_free(gate);
}

/* Returns the HTTP status of a purge whose calls have these outcomes. The last one is KL_OK. */
static unsigned purge_with(const enum kl_status *outcomes)
{
    Kluis__V1__SecretPurgeResponse purged = KLUIS__V1__SECRET_PURGE_RESPONSE__INIT;
    unsigned status;

    open_gate(outcomes[0]);
    script = outcomes + 1;
    status = ask("DELETE /deletedsecrets/a?api-version=7.4 HTTP/1.1\r\n"
                 "Host: prod.vault.kluis.test\r\nAuthorization: Bearer a.b.c",
                 "", &purged.base)
                 .status;
    kl_gate_free(gate);
    script = NULL;
    return status;
}

/* After an attempt with an unknown outcome, a refusal is retried instead of returned, because it
 * would wrongly tell the client that nothing was done. */
TEST(ask, unknown_write_is_not_refused)
{
    CHECK_EQ(purge_with((const enum kl_status[]){KL_NO_SPACE, KL_OK}), 507);
    CHECK_EQ(purge_with((const enum kl_status[]){KL_SEALED, KL_EXHAUSTED, KL_OK}), 429);
    CHECK_EQ(purge_with((const enum kl_status[]){KL_UNAVAILABLE, KL_NO_SPACE, KL_OK}), 204);
    CHECK_EQ(purge_with((const enum kl_status[]){KL_CLOSED, KL_EXHAUSTED, KL_OK}), 204);
}

/* ---- shortcuts to the leader ---- */

/* Sends a purge to a vault, and checks its status and the calls to this node and to the leader. */
static void check_purge(const char *vault, unsigned status, unsigned here, unsigned there)
{
    Kluis__V1__SecretPurgeResponse purged = KLUIS__V1__SECRET_PURGE_RESPONSE__INIT;
    char request[200];

    (void)snprintf(request, sizeof request,
                   "DELETE /deletedsecrets/a?api-version=7.4 HTTP/1.1\r\n"
                   "Host: %s.vault.kluis.test\r\nAuthorization: Bearer a.b.c",
                   vault);
    local_calls = 0;
    leader_calls = 0;
    CHECK_EQ(ask(request, "", &purged.base).status, status);
    CHECK_EQ(local_calls, here);
    CHECK_EQ(leader_calls, there);
}

/* A follower skips its own dispatcher only for a short time after the leader has accepted a token,
 * and only for the same vault. Further calls do not extend that time. */
TEST(ask, shortcut_to_the_leader)
{
    peers = (struct kl_peers *)&peers; /* The stub needs only a pointer that is not NULL. */
    stopped_us = 1000000;
    open_gate(KL_NOT_LEADER);
    leader_outcome = KL_UNAUTHENTICATED;
    check_purge("prod", 401, 1, 1);
    leader_outcome = KL_OK;
    check_purge("prod", 204, 1, 1);
    stopped_us += 99000;
    check_purge("prod", 204, 0, 1);
    check_purge("other", 204, 1, 1);
    leader_outcome = KL_UNAUTHENTICATED;
    check_purge("prod", 401, 0, 1);

    /* This node has become the leader. */
    stopped_us += 1000;
    outcome = KL_OK;
    check_purge("prod", 204, 1, 0);
    check_purge("prod", 204, 1, 0);
    kl_gate_free(gate);
    stopped_us = 0;
    peers = NULL;
}

/* A node of release 0.19 answers a token check with OK, because it sees a Whoami call. */
TEST(ask, token_is_checked_by_the_last_release)
{
    peers = (struct kl_peers *)&peers;
    token_is_new = true;
    open_gate(KL_NOT_LEADER);
    leader_outcome = KL_UNAUTHENTICATED;
    check_purge("prod", 401, 1, 1);
    leader_outcome = KL_CANCELLED; /* This status alone does not say that the token is valid. */
    check_purge("prod", 503, 1, 1);
    leader_outcome = KL_OK;
    check_purge("prod", 204, 2, 2);
    kl_gate_free(gate);
    token_is_new = false;
    peers = NULL;
}

/* ---- many waiting requests ---- */

/* A caller that has filled the limit on forwarded calls waits, while another caller is served. */
TEST(ask, callers_share_the_forwarded_calls)
{
    static struct kl_http_exchange busy[FORWARDED_MAX + 1];
    char text[] = "GET /secrets/a?api-version=7.4 HTTP/1.1\r\n"
                  "Host: busy.vault.kluis.test\r\nAuthorization: Bearer a.b.c\r\n\r\n";
    uint8_t error[KL_REPLY_ERROR_MAX];
    const size_t len = kl_reply_pack_error(&(struct kl_answer){.status = KL_NOT_FOUND}, error);
    struct kl_buf body = KL_BUF(1);
    struct kl_http_head head;
    const char *why = "";

    CHECK_EQ(kl_http_head_read(text, strlen(text), &head, &why), 0);
    peers = (struct kl_peers *)&peers;
    stopped_us = 1000000;
    later = false;
    leader_outcome = KL_NOT_FOUND;
    to_hold = FORWARDED_MAX;
    open_gate(KL_NOT_LEADER);
    for (size_t i = 0; i <= FORWARDED_MAX; i++) {
        CHECK_EQ(limited_caller, 0);
        busy[i].busy = true;
        server.o.serve(server.o.arg, &busy[i], &head, &body);
    }
    CHECK_EQ(limited_caller, BUSY_CALLER);
    check_purge("prod", 404, 1, 1);
    for (size_t i = 0; i < FORWARDED_MAX; i++) {
        held[i].fn(held[i].arg, KL_OK, kl_bytes_of(error, len));
    }
    CHECK_EQ(busy[FORWARDED_MAX].answers, 0);
    stopped_us += 1000000;
    while (atomic_load(&busy[FORWARDED_MAX].answers) == 0) {
        (void)poll(NULL, 0, 1);
    }
    CHECK_EQ(busy[FORWARDED_MAX].status, 404);
    CHECK_EQ(gate->forwarding, 0);
    CHECK_EQ(gate->forwarding_by[BUSY_CALLER], 0);
    kl_gate_free(gate);
    stopped_us = 0;
    peers = NULL;
}

static atomic_bool ending;

/* Answers queued calls with `outcome`, which simulates a cluster without a leader. */
static void *answer_later(void *arg)
{
    (void)arg;
    while (!atomic_load(&ending)) {
        struct kl_origin call = {.arg = NULL};

        (void)pthread_mutex_lock(&queue.lock);
        if (queue.n != 0) {
            call = queue.calls[--queue.n];
        }
        (void)pthread_mutex_unlock(&queue.lock);
        if (call.arg != NULL) {
            reply(&call);
        } else {
            (void)poll(NULL, 0, 1);
        }
    }
    return NULL;
}

/* The retry thread scans the waiting requests periodically, not each time one is added. */
TEST(ask, many_wait_for_a_leader)
{
    enum { TIME_MS = 1000, LOOK_MS = 10 };
    char text[] = "GET /common/discovery/v2.0/keys HTTP/1.1\r\nHost: login.kluis.test\r\n\r\n";
    struct kl_buf body = KL_BUF(1);
    struct kl_http_head head;
    const char *why = "";
    pthread_t thread;
    uint64_t begun_us;
    uint64_t took_ms;
    unsigned looks;

    later = true;
    CHECK_EQ(kl_http_head_read(text, strlen(text), &head, &why), 0);
    open_gate(KL_UNAVAILABLE);
    atomic_store(&asked, MANY);
    atomic_store(&answered, 0);
    atomic_store(&sent, 0);
    atomic_store(&looked, 0);
    begun_us = kl_real_clock.mono_us(kl_real_clock.ctx);
    CHECK_EQ(pthread_create(&thread, NULL, answer_later, NULL), 0);
    for (size_t i = 0; i < MANY; i++) {
        server.o.serve(server.o.arg, &exchanges[i], &head, &body);
    }
    (void)poll(NULL, 0, TIME_MS);
    while (atomic_load(&sent) < MANY) {
        (void)poll(NULL, 0, LOOK_MS);
    }
    took_ms = (kl_real_clock.mono_us(kl_real_clock.ctx) - begun_us) / 1000;
    looks = atomic_load(&looked) - atomic_load(&sent); /* each call reads the clock once too */
    CHECK(looks <= 2 * (took_ms / LOOK_MS + 1));
    kl_gate_free(gate);
    atomic_store(&ending, true);
    (void)pthread_join(thread, NULL);
    for (size_t i = 0; i < MANY; i++) {
        CHECK_EQ(exchanges[i].status, 503);
    }
}
