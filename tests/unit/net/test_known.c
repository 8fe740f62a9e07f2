/* Tests when the client listener starts to treat a connection as authenticated. */
#include "common/net/conn.h"
#include "server/rpc/transport/rpc_server.h"
#include "tests/unit/net/net_fixture.h"
#include "tests/unit/rpc/fixtures/fixture.h"

struct site {
    struct fix *f;
    struct kl_net *net;
    struct kl_tls *tls;
    struct kl_rpc_server *server;
    struct raw_tls client;
};

static unsigned unauthenticated_n(struct site *s)
{
    const struct kl_listener *listener;
    unsigned n;

    (void)pthread_mutex_lock(&s->net->lock);
    listener = (struct kl_listener *)(void *)s->net->listeners.next;
    n = atomic_load(&listener->unauthenticated_n);
    (void)pthread_mutex_unlock(&s->net->lock);
    return n;
}

static void site_open(struct site *s)
{
    char err[256];

    s->f = fix_new(1);
    s->tls = fixture_tls(KL_TLS_SERVER, CERT_SERVER);
    make_vault(s->f, "vault", false);
    CHECK_OK(kl_net_new(&s->net));
    CHECK_OK(kl_rpc_server_new(s->net, s->tls, "127.0.0.1:0", s->f->nodes[0].dispatch, &s->server,
                               err, sizeof err));
    raw_tls_open(&s->client, kl_rpc_server_port(s->server));
}

static void site_close(struct site *s)
{
    raw_tls_close(&s->client);
    kl_rpc_server_free(s->server);
    kl_net_free(s->net);
    fix_free(s->f);
    kl_tls_free(s->tls);
}

static void ask(struct site *s, const char *method, const ProtobufCMessage *request,
                const char *token)
{
    struct kl_buf packed =
        fix_pack(s->f, &(struct ask){.method = method, .request = request, .token = token});
    struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, kl_buf_bytes(&packed)};
    uint8_t head[KL_FRAME_HEAD];
    uint8_t reply[4096];

    kl_frame_head(&frame, head);
    CHECK_EQ(SSL_write(s->client.ssl, head, sizeof head), (int)sizeof head);
    CHECK_EQ(SSL_write(s->client.ssl, packed.ptr, (int)packed.len), (int)packed.len);
    CHECK(SSL_read(s->client.ssl, reply, sizeof reply) > KL_FRAME_HEAD);
    kl_buf_wipe(&packed);
}

/* A connection becomes authenticated with a valid token, even if the request fails, but not with a
 * health check or an invalid token. */
TEST(unauthenticated, until_a_valid_token)
{
    Kluis__V1__HealthCheckRequest health = KLUIS__V1__HEALTH_CHECK_REQUEST__INIT;
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    struct site s;

    get.vault = (char *)(uintptr_t) "vault";
    get.name = (char *)(uintptr_t) "absent";
    site_open(&s);
    ask(&s, "/kluis.v1.Health/Check", &health.base, "");
    CHECK_EQ(unauthenticated_n(&s), 1);
    ask(&s, "/kluis.v1.Secrets/Get", &get.base, "Bearer of-nobody");
    CHECK_EQ(unauthenticated_n(&s), 1);
    ask(&s, "/kluis.v1.Secrets/Get", &get.base, NULL);
    CHECK_EQ(unauthenticated_n(&s), 0);
    site_close(&s);
}
