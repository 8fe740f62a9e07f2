/*
 * Tests the resource budgets of every HTTPS route, with the real server, gateway, dispatcher and
 * handlers. The routes come from the gateway's tables. A route that takes a body needs a row in
 * `usual_bodies`.
 */
#include "server/gateway/gate_impl.h"
#include "tests/unit/gateway/meter.h"
#include "tests/unit/net/net_fixture.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

/* A request at ten times its usual size. */
static const struct budget usual_budget = {2 << 20, 20000};
/* A request that is refused before its body is read. */
static const struct budget unread_budget = {768 << 10, 1000};
/* A body of up to 1 MiB that is read, and refused before it is parsed. */
static const struct budget unparsed_budget = {4 << 20, 1000};

#define ID   "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
#define TAGS "'tags': {<'tag#': 'value',> 'a': 'b'}"
#define POLICIES                                                                                   \
    "'accessPolicies': [<{'tenantId': '" ID "', 'objectId': "                                      \
    "'bbbbbbbb-0000-4000-8000-00000000000#', 'permissions': {'secrets': ['get', 'list']}},>]"
#define VAULT                                                                                      \
    "{'location': 'north', " TAGS ", 'properties': {'tenantId': '" ID "', "                        \
    "'sku': {'family': 'A', 'name': 'standard'}, " POLICIES "}}"
#define BASE64 "'<AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA>'"
#define DIGEST "'<AAAA>AAA'"
#define POLICY                                                                                     \
    "{'issuer': {'name': 'Self'}, 'key_props': {'kty': 'EC', 'crv': 'P-256'}, "                    \
    "'x509_props': {'subject': 'CN=a', 'sans': {'dns_names': [<'n#.example',>]}}}"
#define FORM "client_id=" ID "&grant_type=client_credentials&client_secret=<0123456789abcdef>"
#define TEMPLATE                                                                                   \
    "{'properties': {'template': {'$schema': 'x', 'contentVersion': '1', 'resources': [<{"         \
    "'type': 'Microsoft.KeyVault/vaults/secrets', 'apiVersion': '2023-07-01', "                    \
    "'name': 'team/s#', 'properties': {'value': '[uniqueString(resourceGroup().id)]'}},>]}}}"

/*
 * Bodies by the end of the route's pattern; the first match counts. ' stands for ". The part in
 * angle brackets is sent ten times, with # replaced by a digit. $$ is the id of a principal.
 */
static const struct {
    const char *path, *body;
} usual_bodies[] = {
    {"/vaults/{vault}/secrets/{name}", "{'properties': {'value': " BASE64 "}, " TAGS "}"},
    {"/vaults/{vault}/keys/{name}", "{'properties': {'kty': 'EC'}, " TAGS "}"},
    {"/vaults/{vault}", VAULT},
    {"/accessPolicies/{operation}", "{'properties': {" POLICIES "}}"},
    {"/resourceGroups/{group}", "{'location': 'north', " TAGS "}"},
    {"NameAvailability", "{'name': '<ab>', 'type': 'Microsoft.KeyVault/vaults'}"},
    {"/roleAssignments/{id}",
     "{'properties': {'roleDefinitionId': '/providers/Microsoft."
     "Authorization/roleDefinitions/acdd72a7-3385-48ef-bd42-f606fba81ae7', 'principalId': '$$'}}"},
    {"/roleDefinitions/{id}", "{'properties': {'roleName': '<role>', 'assignableScopes': ['/'], "
                              "'permissions': [{'actions': [<'Microsoft.KeyVault/*/read',>]}]}}"},
    {"/deployments/{name}", TEMPLATE},
    {"/validate", TEMPLATE},
    {"/secrets/{name}", "{'value': " BASE64 ", " TAGS "}"},
    {"/keys/{name}/create", "{'kty': 'RSA', " TAGS "}"},
    {"/keys/{name}", "{'key': {'kty': 'oct', 'k': " BASE64 "}, " TAGS "}"},
    {"/rotationpolicy", "{'lifetimeActions': [<{'action': {'type': 'Rotate'}, "
                        "'trigger': {'timeAfterCreate': 'P9#D'}},>]}"},
    {"crypt", "{'alg': 'RSA-OAEP', 'value': " BASE64 "}"},
    {"wrapkey", "{'alg': 'RSA-OAEP', 'value': " BASE64 "}"},
    {"/sign", "{'alg': 'RS256', 'value': " DIGEST "}"},
    {"/verify", "{'alg': 'RS256', 'digest': " DIGEST ", 'value': " BASE64 "}"},
    {"/release", "{'target': " BASE64 "}"},
    {"/rng", "{'count': 128}"},
    {"/contacts", "{'contacts': [<{'email': 'a#@example.com'},>]}"},
    {"/issuers/{name}", "{'provider': 'Test', 'org_details': {'admin_details': "
                        "[<{'email': 'a#@example.com'},>]}}"},
    {"/certificates/{name}/create", "{'policy': " POLICY ", " TAGS "}"},
    {"/import", "{'value': " BASE64 ", " TAGS "}"},
    {"/pending", "{'cancellation_requested': true}"},
    {"/merge", "{'x5c': [<'AAAA',>]}"},
    {"/policy", POLICY},
    {"/{name}/{version?}", "{" TAGS "}"},
    {"/restore", "{'value': " BASE64 "}"},
    {"/applications", "{'displayName': '<app>'}"},
    {"/applications/{id}", "{'displayName': '<app>'}"},
    {"/servicePrincipals", "{'appId': '" ID "'}"},
    {"/servicePrincipals/{id}", "{'displayName': '<app>'}"},
    {"/addPassword", "{'passwordCredential': {'displayName': '<name>'}}"},
    {"/removePassword", "{'keyId': '" ID "'}"},
    {"/changePassword", "{'currentPassword': '<old>', 'newPassword': '<new>'}"},
    {"/checkMemberGroups", "{'groupIds': ['" ID "']}"},
    {"/v1.0/groups",
     "{'displayName': '<name>', 'mailNickname': '<name>', 'securityEnabled': true}"},
    {"/members/$ref", "{'@odata.id': 'https://graph.kluis.test/v1.0/directoryObjects/" ID "'}"},
    {"getByIds", "{'ids': [<'$$',>]}"},
    {"/token", FORM},
    {"/authorize", FORM},
    {"/devicecode", FORM},
    {"/device", FORM},
    {"/backup", ""},
    {"/recover", ""},
    {"/rollback", ""},
    {"/rotate", ""},
    {"/purge", ""},
    {"/register", ""},
};

static struct {
    struct fix *f;
    struct kl_net *net;
    struct kl_tls *tls;
    struct kl_gate *gate;
    struct person service;
    char version[KL_ID_HEX_LEN + 1]; /* the version of the test key */
    SSL_CTX *client;
    SSL *ssl; /* NULL: not connected */
    char answer[1 << 18];
} site;

/* ---- a client whose memory is not counted ---- */

static void hang_up(void)
{
    if (site.ssl != NULL) {
        raw_reset(SSL_get_fd(site.ssl));
        SSL_free(site.ssl);
        site.ssl = NULL;
    }
}

static void say(const void *text, size_t n)
{
    if (site.ssl == NULL) {
        const struct timeval wait = {WAIT_MS / 1000, 0};
        const int fd = raw_connect(kl_gate_port(site.gate));
        const int on = 1;

        (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        site.ssl = SSL_new(site.client);
        CHECK_EQ(SSL_set_fd(site.ssl, fd), 1);
        CHECK_EQ(SSL_connect(site.ssl), 1);
    }
    CHECK(n == 0 || SSL_write(site.ssl, text, (int)n) == (int)n);
}

/* Reads one answer into site.answer and returns its status. */
static unsigned hear(bool bodiless)
{
    size_t whole = SIZE_MAX;
    size_t n = 0;

    while (n < whole) {
        const int got = SSL_read(site.ssl, site.answer + n, (int)(sizeof site.answer - 1 - n));
        const char *length;
        const char *end;

        CHECK(got > 0);
        n += (size_t)got;
        site.answer[n] = '\0';
        end = strstr(site.answer, "\r\n\r\n");
        length = strstr(site.answer, "Content-Length: ");
        if (end != NULL) {
            whole = (size_t)(end + 4 - site.answer) +
                    (bodiless || length == NULL ? 0 : strtoul(length + 16, NULL, 10));
        }
    }
    if (strstr(site.answer, "Connection: close\r\n") != NULL) {
        hang_up();
    }
    return (unsigned)strtoul(site.answer + 9, NULL, 10);
}

/* ---- requests ---- */

struct request {
    enum kl_front front;
    const char *method;
    const char *path;  /* a route's pattern, or a path without placeholders */
    const char *token; /* NULL: the administrator's */
    unsigned query_n;  /* parameters besides api-version */
    struct kl_bytes body;
    size_t announced;   /* not 0: the Content-Length, and no body is sent */
    const char *header; /* one more line */
    bool chunked;
};

static const char *value_of(const char *pattern, const char *placeholder)
{
    const char *const values[][2] = {
        {"{subscription}", ID}, {"{id}", site.service.id},
        {"{id?}", ""},          {"{version}", site.version},
        {"{vault}", "team"},    {"{tenant}", "common"},
        {"{operation}", "add"}, {"{location}", "north"},
        {"{kind}", "secrets"},  {"{version?}", ""},
        {"{file?}", "app.js"},  {"{namespace}", "Microsoft.KeyVault"},
    };

    for (size_t i = 0; i < sizeof values / sizeof values[0]; i++) {
        if (strncmp(placeholder, values[i][0], strlen(values[i][0])) == 0) {
            return values[i][1];
        }
    }
    /* The name "restore" checks that a name cannot raise a route's size limit. Certificates need
     * another name, because they cannot share one with a key. */
    return strstr(pattern, "certificates") != NULL ? "cert" : "restore";
}

/* Writes the head of a request, and returns the length of its first line. */
static size_t write_head(const struct request *r, struct kl_buf *out)
{
    static const char *const hosts[] = {[KL_FRONT_VAULT] = "team.vault",
                                        [KL_FRONT_MANAGEMENT] = "management",
                                        [KL_FRONT_LOGIN] = "login",
                                        [KL_FRONT_GRAPH] = "graph"};
    size_t line;

    CHECK_OK(kl_buf_printf(out, "%s ", r->method));
    for (const char *c = r->path; *c != '\0'; c = *c == '{' ? strchr(c, '}') + 1 : c + 1) {
        CHECK_OK(*c == '{' ? kl_buf_printf(out, "%s", value_of(r->path, c))
                           : kl_buf_put(out, c, 1));
    }
    line = out->len;
    CHECK_OK(kl_buf_printf(out, "?api-version=2025-07-01"));
    for (unsigned i = 0; i < r->query_n; i++) {
        CHECK_OK(kl_buf_printf(out, "&name%u=value", i));
    }
    CHECK_OK(kl_buf_printf(
        out, " HTTP/1.1\r\nHost: %s.kluis.test\r\nAuthorization: %s\r\nContent-Type: %s\r\n%s",
        hosts[r->front], r->token == NULL ? ADMIN : r->token,
        r->front == KL_FRONT_LOGIN ? "application/x-www-form-urlencoded" : "application/json",
        r->header == NULL ? "" : r->header));
    CHECK_OK(r->chunked
                 ? kl_buf_printf(out, "Transfer-Encoding: chunked\r\n\r\n")
                 : kl_buf_printf(out, "Content-Length: %zu\r\n\r\n", r->body.len + r->announced));
    return line;
}

/* Sends a request under a budget, and returns the status. It must be `expected` unless that is 0. */
static unsigned send_request(const struct request *r, struct budget budget, unsigned expected)
{
    enum { CHUNK = 0x1000 };
    struct kl_buf head = KL_BUF(KL_HTTP_HEAD_MAX);
    const size_t line = write_head(r, &head);
    char what[400];
    unsigned status;

    (void)snprintf(what, sizeof what, "%.*s with %zu bytes", (int)line, head.ptr, r->body.len);
    say("", 0);
    meter_start(budget);
    say(head.ptr, head.len);
    for (size_t at = 0; r->chunked && at + CHUNK <= r->body.len; at += CHUNK) {
        say("1000\r\n", 6);
        say(r->body.ptr + at, CHUNK);
        say("\r\n", 2);
    }
    say(r->chunked ? (const uint8_t *)"0\r\n\r\n" : r->body.ptr, r->chunked ? 5 : r->body.len);
    status = hear(strcmp(r->method, "HEAD") == 0);
    meter_check(what);
    kl_buf_wipe(&head);
    if (expected == 0 ? status >= 500 && status != 501 : status != expected) {
        fail_msg("%s: %s", what, site.answer);
    }
    return status;
}

/* Expands a row of usual_bodies. A comma before a closing bracket is left out. */
static struct kl_buf ten_times(const char *text)
{
    struct kl_buf out = KL_BUF(1 << 20);
    const char *part = NULL;
    char round = '0';

    for (; *text != '\0'; text++) {
        const char c = *text == '\'' ? '"' : *text == '#' ? round : *text;

        if (c == '<') {
            part = text;
            round = '0';
        } else if (c == '$' && text[1] == '$') {
            CHECK_OK(kl_buf_printf(&out, "%s", site.service.id));
            text++;
        } else if (c == '>') {
            text = round++ == '9' ? text : part;
        } else {
            out.len -= c == ']' && out.ptr[out.len - 1] == ',';
            CHECK_OK(kl_buf_put(&out, &c, 1));
        }
    }
    return out;
}

/* Returns an object with a list of empty objects: `values` JSON values in all. */
static struct kl_buf many_values(size_t values)
{
    struct kl_buf out = KL_BUF(16 << 20);

    CHECK_OK(kl_buf_printf(&out, "{\"a\":["));
    for (size_t i = 3; i < values; i++) {
        CHECK_OK(kl_buf_put(&out, "{},", 3));
    }
    CHECK_OK(kl_buf_printf(&out, "{}]}"));
    return out;
}

/* ---- the test server ---- */

static void create(enum kl_front front, const char *method, const char *path, const char *body)
{
    struct kl_buf text = ten_times(body);
    const struct request r = {front, method, path, .body = kl_buf_bytes(&text)};

    if (send_request(&r, usual_budget, 0) / 100 != 2) {
        fail_msg("%s %s: %s", method, path, site.answer);
    }
    kl_buf_wipe(&text);
}

/* The thread that parses a body also draws a random seed, so a test can block that thread here. */
static atomic_bool holding;
static atomic_uint held;

static enum kl_status fill_or_hold(void *ctx, uint8_t *out, size_t n)
{
    (void)ctx;
    if (n == sizeof((struct kl_gate_rpc *)NULL)->seed && atomic_load(&holding)) {
        (void)atomic_fetch_add(&held, 1);
        while (atomic_load(&holding)) {
            (void)usleep(1000);
        }
    }
    return kl_real_entropy.fill(kl_real_entropy.ctx, out, n);
}

static const struct kl_entropy holding_entropy = {.fill = fill_or_hold};

#define GROUP "/subscriptions/{subscription}/resourceGroups/{group}"

static void site_open(void)
{
    struct kl_gate_options o = {.address = "127.0.0.1:0",
                                .agreed = &kl_real_clock,
                                .calendar = &kl_real_clock,
                                .clock = &kl_real_clock,
                                .entropy = &holding_entropy};
    char err[200] = "";

    (void)signal(SIGPIPE, SIG_IGN);
    hang_up(); /* after a test that failed */
    site.f = people_new();
    site.f->nodes[0].layout.locations_n = 2; /* north and south */
    site.service = people_service(site.f, "service");
    (void)snprintf(site.version, sizeof site.version, "%032d", 0);
    site.client = SSL_CTX_new(TLS_client_method());
    site.tls = fixture_tls(KL_TLS_WEB, CERT_SERVER);
    CHECK_OK(kl_net_new(&site.net));
    o.net = site.net;
    o.tls = site.tls;
    o.dispatch = site.f->nodes[0].dispatch;
    o.authority = site.f->nodes[0].authority;
    o.peers = &site.f->nodes[0].peers;
    o.node = &site.f->nodes[0].view;
    CHECK_OK(kl_gate_new(&o, &site.gate, err, sizeof err));
    create(KL_FRONT_MANAGEMENT, "PUT", GROUP, "{'location': 'north'}");
    create(KL_FRONT_MANAGEMENT, "PUT", GROUP "/providers/Microsoft.KeyVault/vaults/team",
           "{'location': 'north', 'properties': {'tenantId': '" ID "', 'accessPolicies': [],"
           " 'sku': {'family': 'A', 'name': 'standard'}}}");
}

static void site_close(void)
{
    hang_up();
    kl_gate_free(site.gate);
    kl_net_free(site.net);
    kl_tls_free(site.tls);
    SSL_CTX_free(site.client);
    fix_free(site.f);
}

typedef void (*route_check)(struct request r, const struct kl_gate_route *route, const void *arg);

/* Checks the routes that delete, or all others. */
static void check_routes(bool deleting, route_check check, const void *arg)
{
    for (enum kl_front front = KL_FRONT_VAULT; front <= KL_FRONT_GRAPH; front++) {
        for (const struct kl_gate_route *const *table = kl_gate_tables(front); *table; table++) {
            for (const struct kl_gate_route *route = *table; route->path != NULL; route++) {
                if ((strcmp(route->method, "DELETE") == 0) == deleting) {
                    check((struct request){front, route->method, .path = route->path}, route, arg);
                }
            }
        }
    }
}

/* Checks every route. Those that delete come last, so that the others find their objects. */
static void check_every_route(route_check check, const void *arg)
{
    site_open();
    check_routes(false, check, arg);
    check_routes(true, check, arg);
    site_close();
}

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

static bool takes_body(const struct kl_gate_route *route)
{
    return route->method[0] == 'P';
}

/* ---- tests ---- */

static void check_usual(struct request r, const struct kl_gate_route *route, const void *arg)
{
    const char *usual = takes_body(route) ? NULL : "";
    struct kl_buf body;

    (void)arg;
    for (size_t i = 0; usual == NULL && i < sizeof usual_bodies / sizeof usual_bodies[0]; i++) {
        usual = ends_with(route->path, usual_bodies[i].path) ? usual_bodies[i].body : NULL;
    }
    if (usual == NULL) {
        fail_msg("%s %s needs a row in usual_bodies", route->method, route->path);
        return;
    }
    body = ten_times(usual);
    r.body = kl_buf_bytes(&body);
    r.query_n = 10;
    (void)send_request(&r, usual_budget, 0);
    if (strcmp(route->path, "/keys/{name}/create") == 0) {
        const char *kid = strstr(site.answer, "/keys/restore/");

        CHECK(kid != NULL);
        memcpy(site.version, kid + strlen("/keys/restore/"), KL_ID_HEX_LEN);
    }
    kl_buf_wipe(&body);
}

TEST(https, every_route_at_ten_times_its_usual_input)
{
    check_every_route(check_usual, NULL);
}

/* The limits are those of client/docs/limits.md. */
static size_t limit_of(const struct kl_gate_route *route)
{
    return route->open                               ? 64 << 10
           : ends_with(route->path, "/restore")      ? 92 << 20
           : strstr(route->path, "KeyVault/vaults/") ? 4 << 20
                                                     : 1 << 20;
}

static void check_past_limits(struct request r, const struct kl_gate_route *route, const void *arg)
{
    r.query_n = KL_GATE_QUERY_MAX;
    (void)send_request(&r, unread_budget, 400);
    r.query_n = 0;
    if (!route->open) {
        r.body = kl_buf_bytes(arg);
        (void)send_request(&r, unparsed_budget, 400);
        CHECK(strcmp(r.method, "HEAD") == 0 || strstr(site.answer, "100000 values") != NULL);
    }
    r.body.len = 0;
    r.announced = limit_of(route) + 1;
    (void)send_request(&r, unread_budget, 413);
}

TEST(https, every_route_just_past_its_limits)
{
    struct kl_buf body = many_values(50002); /* the limit counts an empty object twice */

    check_every_route(check_past_limits, &body);
    kl_buf_wipe(&body);
}

static void check_bad_token(struct request r, const struct kl_gate_route *route, const void *arg)
{
    if (!route->open) {
        r.token = "Bearer wrong";
        r.body = kl_buf_bytes(arg);
        (void)send_request(&r, unread_budget, 401);
    }
}

TEST(https, no_route_keeps_a_long_body_without_a_valid_token)
{
    struct kl_buf body = many_values(200000);

    check_every_route(check_bad_token, &body);
    kl_buf_wipe(&body);
}

TEST(https, long_bodies_in_chunks_and_with_expect)
{
    static const char value[] = "{\"value\": \"x\"}";
    static uint8_t body[1 << 20];
    struct request r = {KL_FRONT_VAULT, "PUT", "/secrets/a", .body = {body, sizeof body}};

    memset(body, ' ', sizeof body);
    memcpy(body + sizeof body - strlen(value), value, sizeof value - 1);
    site_open();
    for (int chunked = 0; chunked < 2; chunked++) {
        r.chunked = chunked;
        r.token = NULL;
        (void)send_request(&r, unparsed_budget, 200);
        r.token = "Bearer wrong"; /* the valid token before it does not count */
        (void)send_request(&r, unread_budget, 401);
    }
    r = (struct request){KL_FRONT_VAULT,
                         "PUT",
                         "/secrets/a",
                         "Bearer wrong",
                         .announced = sizeof body,
                         .header = "Expect: 100-continue\r\n"};
    (void)send_request(&r, unread_budget, 401);
    r.token = NULL;
    (void)send_request(&r, unread_budget, 100);
    say(body, sizeof body);
    CHECK_EQ(hear(false), 200);
    site_close();
}

TEST(https, long_restores_leave_threads_for_other_requests)
{
    enum { RESTORES = 8, AT_ONCE = 2 };
    static const uint8_t body[KL_HTTP_VAULT_MAX + 1];
    const struct request restore = {KL_FRONT_VAULT, "POST", "/secrets/restore",
                                    .body = {body, sizeof body}};
    const struct request other = {KL_FRONT_MANAGEMENT, "GET", .path = GROUP};
    struct kl_buf head = KL_BUF(KL_HTTP_HEAD_MAX);
    SSL *waiting[RESTORES];
    unsigned parsed;

    site_open();
    (void)write_head(&restore, &head);
    atomic_store(&holding, true);
    for (size_t i = 0; i < RESTORES; i++) {
        say(head.ptr, head.len);
        say(body, sizeof body);
        waiting[i] = site.ssl;
        site.ssl = NULL;
    }
    for (unsigned ms = 0; atomic_load(&held) < AT_ONCE && ms < WAIT_MS; ms++) {
        (void)usleep(1000);
    }
    if (atomic_load(&held) == AT_ONCE) { /* the other bodies may still be growing */
        (void)send_request(&other, (struct budget){(size_t)RESTORES * 16 << 20, 20000}, 200);
    }
    parsed = atomic_load(&held);
    atomic_store(&holding, false);
    for (size_t i = 0; i < RESTORES; i++) {
        hang_up();
        site.ssl = waiting[i];
        CHECK_EQ(hear(false), 400); /* every body was parsed, and none is JSON */
    }
    kl_buf_wipe(&head);
    site_close();
    CHECK_EQ(parsed, AT_ONCE);
}

#define DEPLOYMENT GROUP "/providers/Microsoft.Resources/deployments/d"

TEST(https, short_deployment_is_parsed_after_its_token)
{
    struct kl_buf body = many_values(20000);
    const struct request r = {KL_FRONT_MANAGEMENT, "PUT", DEPLOYMENT, "Bearer wrong",
                              .body = kl_buf_bytes(&body)};

    site_open();
    (void)send_request(&r, unread_budget, 401);
    site_close();
    kl_buf_wipe(&body);
}

/* Deploys one resource with a parameter p of this type. The deployment must fail. */
static void deploy_with(const char *type, const char *resource)
{
    struct request r = {KL_FRONT_MANAGEMENT, "PUT", .path = DEPLOYMENT};
    struct kl_buf body;
    char text[1024];

    (void)snprintf(text, sizeof text,
                   "{'properties': {'parameters': {'p': {'value': 'south'}}, 'template': {"
                   "'$schema': 'x', 'contentVersion': '1', 'parameters': {'p': {'type': "
                   "'%s'}}, 'resources': [{'apiVersion': '2023-07-01', %s}]}}}",
                   type, resource);
    body = ten_times(text);
    r.body = kl_buf_bytes(&body);
    (void)send_request(&r, usual_budget, 409);
    kl_buf_wipe(&body);
}

#define SECURE "'[parameters(\\u0027p\\u0027)]'"

TEST(https, errors_of_resources_quote_no_secure_value)
{
    /* The vault exists in another location, and the error says which one was asked for. */
    static const char vault[] =
        "'type': 'Microsoft.KeyVault/vaults', 'name': 'team', 'location': " SECURE
        ", 'properties': {'tenantId': '" ID "', 'accessPolicies': [],"
        " 'sku': {'family': 'A', 'name': 'standard'}}";

    site_open();
    deploy_with("string", vault);
    CHECK(strstr(site.answer, "south") != NULL);
    deploy_with("securestring", vault);
    CHECK(strstr(site.answer, "south") == NULL);
    CHECK(strstr(site.answer, "could quote a secure parameter") != NULL);
    /* No message quotes the value of a secret, so the reason is shown. */
    deploy_with("securestring", "'type': 'Microsoft.KeyVault/vaults/secrets', 'name': 'missing/a',"
                                " 'properties': {'value': " SECURE "}");
    CHECK(strstr(site.answer, "south") == NULL);
    CHECK(strstr(site.answer, "could quote a secure parameter") == NULL);
    site_close();
}

static atomic_uint node_level;

static uint32_t level_of_node(void *ctx, uint64_t node_id)
{
    (void)ctx;
    (void)node_id;
    return atomic_load(&node_level);
}

/* An earlier release would refuse this policy if a client wrote it back with the default notice. */
TEST(https, the_default_notice_waits_for_the_last_old_node)
{
    atomic_store(&node_level, 11);
    site_open();
    site.f->nodes[0].view.level = level_of_node;
    create(KL_FRONT_VAULT, "POST", "/keys/short/create", "{'kty': 'EC'}");
    create(KL_FRONT_VAULT, "PUT", "/keys/short/rotationpolicy",
           "{'attributes': {'expiryTime': 'P28D'}}");
    CHECK(strstr(site.answer, "Notify") == NULL);
    atomic_store(&node_level, 12);
    create(KL_FRONT_VAULT, "GET", "/keys/short/rotationpolicy", "");
    CHECK(strstr(site.answer, "Notify") != NULL);
    site_close();
}
