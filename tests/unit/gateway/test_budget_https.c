/*
 * Tests the resource budgets of every HTTPS route, with the real server, gateway, dispatcher and
 * handlers. The routes come from the gateway's tables.
 */
#include "tests/unit/gateway/https_site.h"

#include <unistd.h>

/* A request that is refused before its body is read. */
static const struct budget unread_budget = {768 << 10, 1000};
/* A body of up to 1 MiB that is read, and refused before it is parsed. */
static const struct budget unparsed_budget = {4 << 20, 1000};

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

TEST(https, every_route_at_ten_times_its_usual_input)
{
    check_every_route(send_usual, NULL);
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
