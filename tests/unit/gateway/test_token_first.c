/*
 * Tests that nothing beyond a request's headers or envelope is parsed until its token is verified.
 * The routes and methods come from the product's tables, so a new one is covered.
 */
#include "server/auth/jwt.h"
#include "server/rpc/token_check.h"
#include "server/rpc/transport/wire.h"
#include "tests/unit/gateway/https_site.h"

/* A change to either list also changes the table in server/docs/security.md. */
static const char open_routes[] = "GET /crl/{authority}/{key?}\n"
                                  "GET /metadata/endpoints\n"
                                  "GET /\n"
                                  "GET /portal/{file?}\n"
                                  "HEAD /portal/{file?}\n"
                                  "POST /{tenant}/oauth2/v2.0/token\n"
                                  "POST /{tenant}/oauth2/token\n"
                                  "POST /adfs/{tenant}/oauth2/v2.0/token\n"
                                  "GET /{tenant}/v2.0/.well-known/openid-configuration\n"
                                  "GET /{tenant}/.well-known/openid-configuration\n"
                                  "GET /{tenant}/discovery/v2.0/keys\n"
                                  "GET /{tenant}/discovery/keys\n"
                                  "GET /{tenant}/discovery/instance\n"
                                  "GET /{tenant}/userrealm/{user}\n"
                                  "GET /.well-known/webfinger\n"
                                  "GET /{tenant}/oauth2/v2.0/authorize\n"
                                  "GET /{tenant}/oauth2/authorize\n"
                                  "POST /{tenant}/oauth2/v2.0/authorize\n"
                                  "POST /{tenant}/oauth2/authorize\n"
                                  "POST /{tenant}/oauth2/v2.0/devicecode\n"
                                  "POST /{tenant}/oauth2/devicecode\n"
                                  "GET /device\n"
                                  "POST /device\n"
                                  "GET /sso\n"
                                  "GET /sso/{provider}\n";
static const char open_methods[] = "/kluis.v1.Certificates/GetCrl\n"
                                   "/kluis.v1.Identity/Token\n"
                                   "/kluis.v1.Identity/UserToken\n"
                                   "/kluis.v1.Identity/Authorize\n"
                                   "/kluis.v1.Identity/DeviceCode\n"
                                   "/kluis.v1.Identity/FindDeviceCode\n"
                                   "/kluis.v1.Identity/Keys\n"
                                   "/kluis.v1.Identity/Providers\n"
                                   "/kluis.v1.Identity/SignOnBegin\n"
                                   "/kluis.v1.Identity/SignOnRedeem\n"
                                   "/kluis.v1.Identity/SignOnEnd\n"
                                   "/kluis.v1.Seal/Unseal\n"
                                   "/kluis.v1.Health/Check\n";

/* This is neither JSON nor protobuf. */
#define MALFORMED kl_bytes_str("\xff{")

/* ---- observing the product ---- */

/* What the node has done for the last request. One request is served at a time. */
static struct observed {
    unsigned routes_run, bodies_parsed, checks, calls, rates_counted, records;
    const char *first_method; /* The method of the first call that was no token check. */
    char record[256];         /* The last audit record, as "METHOD STATUS REMOTE". */
} seen;
static pthread_mutex_t seen_lock = PTHREAD_MUTEX_INITIALIZER;

static void count(unsigned *counter)
{
    (void)pthread_mutex_lock(&seen_lock);
    (*counter)++;
    (void)pthread_mutex_unlock(&seen_lock);
}

static struct observed take_observed(void)
{
    struct observed taken;

    (void)pthread_mutex_lock(&seen_lock);
    taken = seen;
    seen = (struct observed){};
    (void)pthread_mutex_unlock(&seen_lock);
    return taken;
}

#define WRAP(name) typeof(name) __real_##name, __wrap_##name
WRAP(kl_gate_find_route);
WRAP(kl_gate_json);
WRAP(kl_wire_unpack);
WRAP(kl_dispatch_message);
WRAP(kl_throttle_take);
WRAP(kl_audit_add);

struct watched_route {
    struct kl_gate_route copy; /* It must be the first member. */
    const struct kl_gate_route *real;
};

static void serve_watched(struct kl_exchange *x)
{
    count(&seen.routes_run);
    x->route = ((const struct watched_route *)x->route)->real;
    x->route->serve(x);
}

bool __wrap_kl_gate_find_route(struct kl_exchange *x, struct kl_gate_path *path)
{
    const bool well_formed = __real_kl_gate_find_route(x, path);

    if (x->route != NULL) {
        struct watched_route *watched = kl_arena_alloc(&x->arena, sizeof *watched);

        *watched = (struct watched_route){*x->route, x->route};
        watched->copy.serve = serve_watched;
        x->route = &watched->copy;
    }
    return well_formed;
}

json_t *__wrap_kl_gate_json(struct kl_bytes body, char *why, size_t why_len)
{
    count(&seen.bodies_parsed);
    return __real_kl_gate_json(body, why, why_len);
}

enum kl_status __wrap_kl_wire_unpack(const ProtobufCMessageDescriptor *descriptor,
                                     struct kl_bytes packed, struct kl_arena *arena,
                                     ProtobufCMessage **out, const char **field)
{
    if (descriptor != &kluis__v1__call__descriptor && descriptor != &kluis__v1__reply__descriptor) {
        count(&seen.bodies_parsed);
    }
    return __real_kl_wire_unpack(descriptor, packed, arena, out, field);
}

enum kl_status __wrap_kl_dispatch_message(struct kl_dispatch *d, const struct kl_origin *origin,
                                          const struct kl_call_head *head,
                                          const ProtobufCMessage *request)
{
    (void)pthread_mutex_lock(&seen_lock);
    if (head->token_only) {
        seen.checks++;
    } else if (seen.calls++ == 0) {
        seen.first_method = head->method;
    }
    (void)pthread_mutex_unlock(&seen_lock);
    return __real_kl_dispatch_message(d, origin, head, request);
}

enum kl_status __wrap_kl_throttle_take(struct kl_throttle *t, const char *vault, const char *who,
                                       enum kl_rate_class rate, uint64_t now_us)
{
    count(&seen.rates_counted);
    return __real_kl_throttle_take(t, vault, who, rate, now_us);
}

/* The audit log would sum up the refusals of one address, so each record is observed here. */
bool __wrap_kl_audit_add(struct kl_audit *audit, struct kl_audit_batch *batch,
                         const struct kl_audit_record *record)
{
    (void)pthread_mutex_lock(&seen_lock);
    seen.records++;
    (void)snprintf(seen.record, sizeof seen.record, "%s %s %s", record->method, record->status,
                   record->remote);
    (void)pthread_mutex_unlock(&seen_lock);
    return __real_kl_audit_add(audit, batch, record);
}

/* ---- tokens ---- */

enum { FRONTS = KL_FRONT_GRAPH + 1 };

/* The tokens of one principal: one for each host, and one for the RPC. */
struct tokens {
    char https[FRONTS][KL_TOKEN_MAX], rpc[KL_TOKEN_MAX];
};

static void log_in(const char *audience, char token[KL_TOKEN_MAX])
{
    Kluis__V1__TokenRequest request = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct answer a;

    request.client_id = site.service.app_id;
    request.secret = site.service.secret;
    request.audience = TEXT(audience);
    a = call(site.f, KL_RPC(Identity, Token)->path, &request.base);
    CHECK_OK(a.st);
    (void)snprintf(token, KL_TOKEN_MAX, "Bearer %s",
                   ((Kluis__V1__TokenResponse *)a.response)->access_token);
    answer_free(&a);
}

/* Sends a malformed body, and returns what the node did. The status must be `expected`. */
static struct observed send_malformed(enum kl_front front, const char *token, unsigned expected)
{
    static const char *const paths[FRONTS] = {
        [KL_FRONT_VAULT] = "/rng",
        [KL_FRONT_MANAGEMENT] =
            "/subscriptions/" ID "/providers/Microsoft.KeyVault/checkNameAvailability",
        [KL_FRONT_GRAPH] = "/v1.0/groups"};
    const struct request r = {front, "POST", paths[front], token, .body = MALFORMED};

    (void)take_observed();
    (void)send_request(&r, usual_budget, expected);
    return take_observed();
}

/* Gets valid tokens, and lets the node see them. */
static void get_known_tokens(struct tokens *out)
{
    for (enum kl_front front = KL_FRONT_VAULT; front <= KL_FRONT_GRAPH; front++) {
        char audience[KL_AUDIENCE_MAX];

        if (front != KL_FRONT_LOGIN) {
            kl_host_audience(&site.f->nodes[0].view.hosts, front, audience);
            log_in(audience, out->https[front]);
            CHECK_EQ(send_malformed(front, out->https[front], 400).bodies_parsed, 1);
        }
    }
    log_in(KL_AUDIENCE, out->rpc);
}

/* Changes one letter of a token's claims, and keeps its signature. */
static void forge(char *token)
{
    char *claims = strchr(token, '.');

    if (claims != NULL) {
        claims[40] = claims[40] == 'A' ? 'B' : 'A';
    }
}

/* ---- every route and method ---- */

static const struct kl_method *method_of(const struct kl_gate_route *route)
{
    return route->rpc != NULL ? route->rpc : KL_RPC(Identity, Whoami);
}

/* Checks that the last request had nothing parsed, and left the audit record of its refusal. */
static void check_refusal(const char *what, const struct kl_method *method, const char *remote)
{
    const struct observed o = take_observed();
    const bool audited = kl_route_of(method)->audit != KL_AUDIT_NONE;
    char record[sizeof o.record];

    (void)snprintf(record, sizeof record, "%s UNAUTHENTICATED %s", method->path, remote);
    if (o.routes_run + o.bodies_parsed + o.calls != 0 || o.records != audited ||
        (audited && strncmp(o.record, record, strlen(record)) != 0)) {
        fail_msg("%s: %u routes ran, %u bodies were parsed, and the last of %u records is \"%s\"",
                 what, o.routes_run, o.bodies_parsed, o.records, o.record);
    }
}

static void check_route(struct request r, const struct kl_gate_route *route, const void *arg)
{
    const struct tokens *bad = arg;
    const struct kl_bytes bodies[] = {MALFORMED, kl_bytes_str("")};

    r.token = bad->https[r.front];
    for (size_t i = 0; !route->open && i < sizeof bodies / sizeof bodies[0]; i++) {
        r.body = bodies[i];
        (void)take_observed();
        (void)send_request(&r, usual_budget, 401);
        CHECK(strstr(site.answer, "WWW-Authenticate: Bearer authorization=") != NULL);
        check_refusal(route->path, method_of(route), "127.0.0.1:");
    }
}

static bool is_open(const struct kl_route *route)
{
    return route->permission == KL_PERMISSION_NONE && !route->known;
}

static void check_method(const struct kl_method *method, const char *token)
{
    const struct ask ask = {.method = method->path, .token = token, .payload = MALFORMED};
    struct answer a;

    (void)take_observed();
    a = fix_ask(site.f, &ask);
    if (kl_route_of(method)->permission == KL_PERMISSION_NODE) {
        CHECK_EQ(a.st, KL_UNIMPLEMENTED);
        CHECK_EQ(take_observed().bodies_parsed, 0);
    } else if (is_open(kl_route_of(method))) {
        CHECK_EQ(a.st, KL_INVALID_ARGUMENT);
        CHECK_EQ(take_observed().bodies_parsed, 1);
    } else {
        CHECK_EQ(a.st, KL_UNAUTHENTICATED);
        check_refusal(method->path, method, "");
    }
    answer_free(&a);
}

static void check_everything(const struct tokens *bad)
{
    check_routes(false, check_route, bad);
    check_routes(true, check_route, bad);
    for (size_t i = 0; i < KL_METHODS; i++) {
        check_method(&kl_methods[i], bad->rpc);
    }
}

static void check_open_lists(void)
{
    struct kl_buf routes = KL_BUF(1 << 16), methods = KL_BUF(1 << 16);

    for (enum kl_front front = KL_FRONT_VAULT; front <= KL_FRONT_GRAPH; front++) {
        for (const struct kl_gate_route *const *table = kl_gate_tables(front); *table; table++) {
            for (const struct kl_gate_route *route = *table; route->path != NULL; route++) {
                CHECK(!route->open ||
                      kl_buf_printf(&routes, "%s %s\n", route->method, route->path) == KL_OK);
            }
        }
    }
    for (size_t i = 0; i < KL_METHODS; i++) {
        CHECK(!is_open(kl_route_of(&kl_methods[i])) ||
              kl_buf_printf(&methods, "%s\n", kl_methods[i].path) == KL_OK);
    }
    CHECK(kl_bytes_eq(kl_buf_bytes(&routes), kl_bytes_str(open_routes)));
    CHECK(kl_bytes_eq(kl_buf_bytes(&methods), kl_bytes_str(open_methods)));
    kl_buf_wipe(&routes);
    kl_buf_wipe(&methods);
}

TEST(token_first, every_route_and_method)
{
    static const struct tokens nonsense = {
        {"Bearer nonsense", "Bearer nonsense", "Bearer nonsense", "Bearer nonsense"},
        "Bearer nonsense"};
    static struct tokens forged, expired;

    check_open_lists();
    site_open();
    check_everything(&nonsense);

    get_known_tokens(&forged);
    for (size_t i = 0; i < FRONTS; i++) {
        forge(forged.https[i]);
    }
    forge(forged.rpc);
    check_everything(&forged);

    get_known_tokens(&expired);
    site.f->wall_ahead_ms += KL_TOKEN_LIFE_MS + KL_JWT_LEEWAY_MS;
    check_everything(&expired);
    site_close();
}

static void check_first_method(struct request r, const struct kl_gate_route *route, const void *arg)
{
    unsigned *wrong = (unsigned *)(uintptr_t)arg;
    struct observed o;

    (void)take_observed();
    send_usual(r, route, NULL);
    o = take_observed();
    CHECK_EQ(o.routes_run, 1);
    if (!route->open && o.first_method != NULL &&
        strcmp(o.first_method, method_of(route)->path) != 0) {
        (void)printf("%s %s first calls %s\n", route->method, route->path, o.first_method);
        (*wrong)++;
    }
}

/* A refusal has the operation name that the same request has with a valid token. */
TEST(token_first, routes_name_the_method_that_they_call_first)
{
    unsigned wrong = 0;

    check_every_route(check_first_method, &wrong);
    CHECK_EQ(wrong, 0);
}

/* ---- valid tokens ---- */

TEST(token_first, a_valid_token_is_checked_once_and_leaves_no_trace)
{
    const struct request set = {KL_FRONT_VAULT, "PUT", "/secrets/a",
                                .body = kl_bytes_str("{\"value\": \"x\"}")};
    struct kl_dispatch_counters counters;

    site_open();
    for (unsigned i = 0; i < 3; i++) {
        struct observed o;
        uint64_t errors;

        kl_dispatch_counters(site.f->nodes[0].dispatch, &counters);
        errors = counters.errors;
        (void)take_observed();
        (void)send_request(&set, usual_budget, 200);
        o = take_observed();
        CHECK_EQ(o.checks, i == 0);
        CHECK_EQ(o.calls, 1);
        CHECK_EQ(o.records, 1);
        CHECK_EQ(o.rates_counted, 1);
        kl_dispatch_counters(site.f->nodes[0].dispatch, &counters);
        CHECK_EQ(counters.errors, errors);
        /* Each call renews the entry, and the connection does not vouch for another token. */
        site.f->mono_ahead_us += KL_KNOWN_TOKEN_US * 2 / 3;
        CHECK_EQ(send_malformed(KL_FRONT_VAULT, "Bearer nonsense", 401).bodies_parsed, 0);
    }
    site_close();
}

TEST(token_first, a_token_is_known_for_its_audience_until_it_is_revoked)
{
    static struct tokens tokens;
    const struct request get = {KL_FRONT_VAULT, "GET", "/secrets/a",
                                .token = tokens.https[KL_FRONT_VAULT]};

    site_open();
    get_known_tokens(&tokens);
    CHECK_EQ(send_malformed(KL_FRONT_GRAPH, get.token, 401).bodies_parsed, 0);
    CHECK_OK(people_revoke(site.f, &site.service));

    /* The first refusal ends the entry. */
    (void)send_request(&get, usual_budget, 401);
    CHECK_EQ(send_malformed(KL_FRONT_VAULT, get.token, 401).bodies_parsed, 0);

    /* Requests that never reach the dispatcher do not renew it. */
    site.f->mono_ahead_us += KL_KNOWN_TOKEN_US;
    CHECK_EQ(send_malformed(KL_FRONT_GRAPH, tokens.https[KL_FRONT_GRAPH], 401).bodies_parsed, 0);
    site_close();
}

/* ---- checks by another node ---- */

struct remote_check {
    sem_t replied;
    enum kl_status status;
};

static void note_status(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    (void)response;
    (void)leader;
    ((struct remote_check *)arg)->status = status;
}

static void check_replied(void *arg, uint32_t stream, struct kl_bytes reply)
{
    (void)stream;
    kl_reply_open(reply, note_status, arg);
    (void)sem_post(&((struct remote_check *)arg)->replied);
}

/* Sends a packed token check for Secrets/Set. from_node is 0 for a client. */
static enum kl_status check_remotely(uint64_t from_node, const char *token)
{
    const struct kl_call_head head = {.method = KL_RPC(Secrets, Set)->path,
                                      .authorization = token,
                                      .remote = "192.0.2.1:1",
                                      .token_only = true};
    struct remote_check check = {.status = KL_INTERNAL};
    const struct kl_origin origin = {.from_node = from_node, .reply = check_replied, .arg = &check};
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);

    (void)take_observed();
    CHECK_EQ(sem_init(&check.replied, 0, 0), 0);
    CHECK_OK(kl_call_pack(&head, &packed));
    kl_dispatch_calls(site.f->nodes[0].dispatch, &kl_rpc_front_end, &packed, &origin, 1);
    while (sem_wait(&check.replied) != 0) {
    }
    (void)sem_destroy(&check.replied);
    return check.status;
}

TEST(token_first, only_a_node_may_ask_for_a_check)
{
    site_open();
    CHECK_EQ(check_remotely(2, "Bearer nonsense"), KL_UNAUTHENTICATED);
    check_refusal("a node's check", KL_RPC(Secrets, Set), "192.0.2.1:1");
    CHECK_EQ(check_remotely(2, ADMIN), KL_TOKEN_CHECK_PASSED);
    CHECK_EQ(take_observed().records, 0);
    /* A client cannot try a token without a record. */
    CHECK_OK(check_remotely(0, ADMIN));
    CHECK(strstr(take_observed().record, "/Whoami OK") != NULL);
    site_close();
}
