/*
 * Attributes connections and requests that arrive through a trusted proxy to the proxy's client.
 *
 * A proxy that relays TCP also relays whatever its client forges inside the stream. Only the first
 * PROXY header of a connection is therefore read, and X-Forwarded-For does not count after it. The
 * exception is a header that names an HTTP proxy which the list marks as x-forwarded-for.
 *
 * A proxy's address never stands in for a client that the proxy has not reported, because a
 * firewall rule for the proxy's network would then admit every such client.
 */
#include "common/net/conn.h"

#include <assert.h>

static_assert((int)KL_PROXY_HEADER_MAX < (int)KL_NET_READ_MIN,
              "a whole PROXY header must fit in the first read buffer");

void kl_net_trust(struct kl_net *net, const struct kl_proxies *proxies, kl_proxy_warning_fn warn)
{
    (void)pthread_mutex_lock(&net->proxies_lock);
    net->proxies = *proxies;
    net->warn = warn;
    (void)atomic_fetch_add(&net->proxies_version, 1);
    (void)pthread_mutex_unlock(&net->proxies_lock);
}

enum kl_proxy_trust kl_net_trust_of(struct kl_net *net, const struct kl_ip *ip)
{
    enum kl_proxy_trust trust;

    (void)pthread_mutex_lock(&net->proxies_lock);
    trust = kl_proxies_trust(&net->proxies, ip);
    (void)pthread_mutex_unlock(&net->proxies_lock);
    return trust;
}

static void report(const struct kl_conn *conn, const char *problem)
{
    kl_proxy_warning_fn fn;

    (void)pthread_mutex_lock(&conn->net->proxies_lock);
    fn = conn->net->warn;
    (void)pthread_mutex_unlock(&conn->net->proxies_lock);
    if (fn != NULL) {
        fn(conn->remote, problem);
    }
}

static enum kl_attribution attribution_of(const struct kl_conn *conn)
{
    const enum kl_proxy_trust trust = kl_net_trust_of(conn->net, &conn->first_hop);
    const bool web = kl_tls_role(conn->tls) == KL_TLS_WEB;

    if (trust == KL_PROXY_PROTOCOL || trust == KL_PROXY_EITHER) {
        /* A proxy can only relay the RPC, so an optional header there could be its client's. */
        return conn->has_proxy_header            ? KL_ATTRIBUTION_HEADER
               : trust == KL_PROXY_EITHER && web ? KL_ATTRIBUTION_PER_REQUEST
                                                 : KL_ATTRIBUTION_REFUSED;
    }
    /* A sender with a PROXY header probably relays TCP, so its client can have written
     * X-Forwarded-For. */
    if (web && !conn->has_proxy_header) {
        return KL_ATTRIBUTION_PER_REQUEST;
    }
    return trust == KL_PROXY_UNTRUSTED ? KL_ATTRIBUTION_SENDER : KL_ATTRIBUTION_UNREPORTED;
}

/* Returns true if a PROXY header has named another machine, which may be a proxy too. */
static bool is_chained(const struct kl_conn *conn)
{
    return memcmp(conn->sender.bytes, conn->first_hop.bytes, sizeof conn->sender.bytes) != 0;
}

bool kl_conn_still_attributed_locked(struct kl_conn *conn)
{
    const unsigned version = atomic_load(&conn->net->proxies_version);

    if (conn->proxies_version == version || !kl_tls_serves_clients(conn->tls)) {
        return true;
    }
    conn->proxies_version = version;
    return attribution_of(conn) == conn->attribution &&
           (!is_chained(conn) || kl_net_trust_of(conn->net, &conn->sender) == conn->client_trust);
}

/* Returns the port of the address in conn->remote, or 0 if that is no address. */
static uint16_t port_of(const struct kl_conn *conn)
{
    struct kl_ip ip;
    uint16_t port = 0;

    return kl_ip_parse_remote(kl_bytes_str(conn->remote), &ip, &port) == KL_OK ? port : 0;
}

/* Makes the client that a trusted PROXY header names the sender of the connection. Returns false if
 * that client has reached its limit of connections. */
static bool take_client(struct kl_conn *conn, const struct kl_proxy_header *header)
{
    const struct kl_listener_options *options = &conn->listener->options;
    bool is_client;

    conn->sender = header->client;
    kl_ip_format_remote(&header->client, header->port, conn->remote);
    conn->client_trust = kl_net_trust_of(conn->net, &header->client);
    conn->ignores_forwarded_for =
        kl_tls_role(conn->tls) != KL_TLS_WEB || conn->client_trust != KL_PROXY_FORWARDED_FOR;
    if (!conn->ignores_forwarded_for) {
        return true;
    }
    (void)pthread_mutex_lock(&conn->net->proxies_lock);
    is_client = kl_proxies_is_client(&conn->net->proxies, &header->client, &conn->first_hop);
    (void)pthread_mutex_unlock(&conn->net->proxies_lock);
    if (!is_client) {
        kl_proxies_format_unreported(&header->client, header->port, conn->remote);
    }
    if (kl_conn_count_as(conn, &header->client)) {
        return true;
    }
    if (options->on_refused != NULL) {
        options->on_refused(options->conn.user, conn->remote);
    }
    return false;
}

/* Acts on the result of parsing a connection's first bytes. Returns KL_OK, or the status and the
 * reason with which to close the connection. The caller holds no lock. */
static enum kl_status judge(struct kl_conn *conn, enum kl_status parsed,
                            const struct kl_proxy_header *header, const char **reason)
{
    conn->first_hop = conn->sender;
    conn->has_proxy_header = header->len != 0;
    conn->attribution = attribution_of(conn);
    conn->ignores_forwarded_for = conn->attribution != KL_ATTRIBUTION_PER_REQUEST;
    if (parsed != KL_OK || conn->attribution == KL_ATTRIBUTION_REFUSED) {
        *reason = parsed == KL_OK ? "the connection has no PROXY header, which trusted_proxies "
                                    "requires from this address"
                  : parsed == KL_TOO_LARGE
                      ? "the PROXY header is longer than 107 bytes (version 1) or 4096 (version 2)"
                      : "the PROXY header is malformed";
        report(conn, *reason);
        return KL_INVALID_ARGUMENT;
    }
    if (conn->attribution == KL_ATTRIBUTION_HEADER && header->has_client) {
        *reason = "the connection limit was reached";
        return take_client(conn, header) ? KL_OK : KL_CLOSED;
    }
    if (conn->has_proxy_header && conn->attribution != KL_ATTRIBUTION_HEADER) {
        report(conn, "the PROXY header was ignored, because trusted_proxies does not allow it from "
                     "this address");
    }
    if (conn->attribution == KL_ATTRIBUTION_HEADER ||
        conn->attribution == KL_ATTRIBUTION_UNREPORTED) {
        kl_proxies_format_unreported(&conn->sender, port_of(conn), conn->remote);
    }
    return KL_OK;
}

bool kl_conn_take_proxy_header_locked(struct kl_conn *conn)
{
    struct kl_proxy_header header = {.len = 0};
    const char *reason = "";
    enum kl_status st = kl_proxy_header_parse(kl_bytes_of(conn->raw, conn->raw_len), &header);

    if (st == KL_NOT_FOUND) {
        return false; /* The deadline of the handshake limits the wait for the rest. */
    }
    conn->awaits_proxy_header = false;
    conn->raw_pos = header.len;
    conn->proxies_version = atomic_load(&conn->net->proxies_version);
    /* Admitting the client may close another connection, which needs that connection's lock. */
    conn->pumping = true;
    kl_conn_unlock(conn);
    st = judge(conn, st, &header, &reason);
    kl_conn_lock(conn);
    conn->pumping = false;
    if (st != KL_OK) {
        kl_conn_fail_locked(conn, st, reason);
    }
    return conn->state == KL_CONN_HANDSHAKE;
}

enum kl_status kl_conn_forwarded_for(struct kl_conn *conn, const char *const *values, size_t n,
                                     char *remote)
{
    struct kl_ip client = conn->sender;
    uint16_t port;
    bool known;

    if (conn->ignores_forwarded_for || kl_net_trust_of(conn->net, &client) == KL_PROXY_UNTRUSTED) {
        return KL_NOT_FOUND;
    }
    port = port_of(conn);
    (void)pthread_mutex_lock(&conn->net->proxies_lock);
    known = kl_proxies_follow(&conn->net->proxies, values, n, &client, &port);
    (void)pthread_mutex_unlock(&conn->net->proxies_lock);
    if (!known) {
        kl_proxies_format_unreported(&client, port, remote);
        return KL_OK;
    }
    kl_ip_format_remote(&client, port, remote);
    return kl_conn_count_as(conn, &client) ? KL_OK : KL_EXHAUSTED;
}
