/*
 * Tests an endpoint whose name has two addresses. The program is linked with --wrap for
 * getaddrinfo(), and the name is "localhost" because the test certificates have it.
 */
#include "client/lib/client.h"
#include "tests/unit/client/fake.h"

#include <netdb.h>
#include <poll.h>
#include <stdio.h>
#include <unistd.h>

int __real_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                       struct addrinfo **out);
int __wrap_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                       struct addrinfo **out);

/* How the second address is found. Its IPv6 form is mapped, so the machine needs no IPv6. */
enum second { IPV4, ROTATING, IPV6, SLOW_IPV6, SILENT_IPV6 };
static _Atomic enum second second;
static atomic_uint lookups;
static const struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};

int __wrap_getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                       struct addrinfo **out)
{
    static const char *const ips[] = {"127.0.0.1", "127.0.0.2"};
    unsigned first;
    int error;

    if (host == NULL || strcmp(host, "localhost") != 0) {
        return __real_getaddrinfo(host, service, hints, out);
    }
    if (hints->ai_family == AF_INET6) {
        (void)poll(NULL, 0, second == SILENT_IPV6 ? -1 : second == SLOW_IPV6 ? 600 : 0);
        return __real_getaddrinfo(second < IPV6 ? "::ffff:127.0.0.3" : "::ffff:127.0.0.2", service,
                                  &numeric, out);
    }
    first = second == ROTATING ? lookups++ % 2 : 0;
    error = __real_getaddrinfo(ips[first], service, &numeric, out);
    return error != 0 || second >= IPV6
               ? error
               : __real_getaddrinfo(ips[1 - first], service, &numeric, &(*out)->ai_next);
}

struct name {
    struct fake a, b;
    struct kluis_client *client;
};

/* Starts `a` at the first address, and at the second a node that serves. */
static void name_start(struct name *n, enum second how, const char *cert, fake_fn answer)
{
    struct fake *nodes[] = {&n->b};
    char address[32];
    unsigned port;

    second = how;
    lookups = 0;
    fake_start(&n->a, cert, answer, NULL);
    port = kl_listener_port(n->a.listener);
    (void)snprintf(address, sizeof address, "127.0.0.2:%u", port);
    fake_start(&n->b, CERT_SERVER, fake_serve, NULL);
    fake_move(&n->b, address);
    (void)snprintf(n->b.address, sizeof n->b.address, "localhost:%u", port);
    n->client = fake_client(nodes, 1, false);
}

static void name_stop(struct name *n)
{
    kluis_close(n->client);
    fake_stop(&n->a);
    fake_stop(&n->b);
}

static enum kluis_status get(struct name *n)
{
    struct kluis_secret *secret = NULL;
    const enum kluis_status status = kluis_secret_get(n->client, "team", "db", NULL, 0, &secret);

    kluis_secret_free(secret);
    return status;
}

static void answer_sealed(struct fake_call *c)
{
    fake_status(c, KL_SEALED);
}

static void answer_unavailable(struct fake_call *c)
{
    fake_status(c, KL_UNAVAILABLE);
}

static void hang(struct fake_call *c)
{
    atomic_store(&c->node->dark, true);
}

TEST(addresses, every_failure_leads_to_the_other_one)
{
    static const struct {
        enum second how;
        const char *cert;
        fake_fn answer;
    } cases[] = {
        {IPV4, CERT_SERVER, fake_drop},          {ROTATING, CERT_SERVER, fake_drop},
        {IPV6, CERT_SERVER, fake_drop},          {SLOW_IPV6, CERT_SERVER, fake_drop},
        {IPV4, CERT_ALIEN, fake_serve},          {IPV6, CERT_EXPIRED, fake_serve},
        {IPV4, CERT_SERVER, answer_sealed},      {IPV6, CERT_SERVER, hang},
        {IPV6, CERT_SERVER, answer_unavailable},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct name n;

        name_start(&n, cases[i].how, cases[i].cert, cases[i].answer);
        CHECK_EQ(get(&n), KLUIS_OK);
        CHECK_NE(n.b.calls, 0);
        name_stop(&n);
    }
}

static void drop_once(struct fake_call *c)
{
    (c->nth == 1 ? fake_drop : fake_serve)(c);
}

TEST(addresses, a_silent_ipv6_lookup_does_not_block_ipv4)
{
    struct name n;

    name_start(&n, SILENT_IPV6, CERT_SERVER, drop_once);
    CHECK_EQ(get(&n), KLUIS_OK);
    name_stop(&n);
}

static void await_disconnection(struct kluis_client *client)
{
    for (bool connected = true; connected; (void)usleep(1000)) {
        (void)pthread_mutex_lock(&client->lock);
        connected = client->connections != NULL;
        (void)pthread_mutex_unlock(&client->lock);
    }
}

/* Nodes close idle connections, which is no reason to risk an address that may be silent. */
TEST(addresses, an_idle_close_is_no_failure)
{
    struct name n;
    struct fake *nodes[] = {&n.b};

    name_start(&n, IPV4, CERT_SERVER, fake_serve);
    kluis_close(n.client);
    n.client = fake_client(nodes, 1, true); /* This client makes no calls of its own. */
    CHECK_EQ(get(&n), KLUIS_OK);
    kl_conn_close(n.a.last_conn);
    await_disconnection(n.client);
    CHECK_EQ(get(&n), KLUIS_OK);
    CHECK_EQ(n.b.calls, 0);
    name_stop(&n);
}
