/* Implements https_site.h. A route that takes a body needs a row in `usual_bodies`. */
#include "tests/unit/gateway/https_site.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

const struct budget usual_budget = {2 << 20, 20000};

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

struct site site;

/* ---- a client whose memory is not counted ---- */

void hang_up(void)
{
    if (site.ssl != NULL) {
        raw_reset(SSL_get_fd(site.ssl));
        SSL_free(site.ssl);
        site.ssl = NULL;
    }
}

void say(const void *text, size_t n)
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

unsigned hear(bool bodiless)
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

size_t write_head(const struct request *r, struct kl_buf *out)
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

unsigned send_request(const struct request *r, struct budget budget, unsigned expected)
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

struct kl_buf ten_times(const char *text)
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

atomic_bool holding;
atomic_uint held;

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

void site_open(void)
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

void site_close(void)
{
    hang_up();
    kl_gate_free(site.gate);
    kl_net_free(site.net);
    kl_tls_free(site.tls);
    SSL_CTX_free(site.client);
    fix_free(site.f);
}

void check_routes(bool deleting, route_check check, const void *arg)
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

void check_every_route(route_check check, const void *arg)
{
    site_open();
    check_routes(false, check, arg);
    check_routes(true, check, arg);
    site_close();
}

bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

static bool takes_body(const struct kl_gate_route *route)
{
    return route->method[0] == 'P';
}

void send_usual(struct request r, const struct kl_gate_route *route, const void *arg)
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
