/*
 * Fuzzes the start of a connection with real TLS: the PROXY header, the handshake, and the node id
 * in a peer's certificate. The input is a script (harness/script.h) for the bytes that a client
 * sends. These tags exist besides those of harness/wire.h:
 *
 *   <port N>           0 the RPC port, 1 the peer port, 2 the HTTPS port
 *   <tls N>            a TLS client makes a handshake and sends the bytes; with 2 it has only TLS 1.2
 *   <uri>TEXT</>       the client has a certificate, with this URI among its alternative names
 *   <flaw N>           that certificate is 1 expired, 2 not valid yet or 3 not from the cluster's CA
 *   <garble N>         the N-th byte that the TLS client sends is changed
 *
 * The peer port may open a connection only for a flawless certificate, and may take it for a node
 * only if one of its URIs names exactly that node.
 */
#include "common/limits.h"
#include "tests/fuzz/harness/wire.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>

enum { PORTS = 3, URIS_MAX = 4, URI_MAX = 200, DAY_S = 86400, ROUNDS_MAX = 6, SENT_MAX = 1 << 17 };
enum { EXPIRED = 1, NOT_YET_VALID = 2, SELF_SIGNED = 3, FLAWS = 4 };

static const enum kl_tls_role roles[PORTS] = {KL_TLS_SERVER, KL_TLS_PEER, KL_TLS_WEB};
static unsigned port, tls, flaw, garble;
static struct {
    uint8_t text[URI_MAX];
    size_t len;
} uris[URIS_MAX];
static size_t uris_n;
static SSL_CTX *client_context;
static EVP_PKEY *client_key, *ca_key;
static X509 *ca;

/* ---- the node ---- */

static bool names_node(uint64_t node_id)
{
    char expected[URI_MAX];

    (void)snprintf(expected, sizeof expected, "kluis:node:" WIRE_CLUSTER ":%llu",
                   (unsigned long long)node_id);
    for (size_t i = 0; i < uris_n; i++) {
        if (kl_bytes_eq(kl_bytes_of(uris[i].text, uris[i].len), kl_bytes_str(expected))) {
            return true;
        }
    }
    return false;
}

static void on_open(void *, struct kl_conn *, uint64_t peer_node)
{
    const enum kl_tls_role role = roles[port % PORTS];

    MUST(tls != 0 && (tls != 2 || role == KL_TLS_WEB));
    MUST(role != KL_TLS_PEER || (uris_n != 0 && flaw % FLAWS == 0));
    MUST(peer_node == 0 || (role == KL_TLS_PEER && names_node(peer_node)));
}

static size_t echo(void *, struct kl_conn *conn, struct kl_bytes in)
{
    (void)!kl_conn_write(conn, &in, 1);
    return 0;
}

static void on_input_end(void *, struct kl_conn *conn)
{
    kl_conn_drain(conn);
}

/* ---- the client ---- */

static void add_uri(struct kl_buf *out, size_t start, unsigned)
{
    if (uris_n < URIS_MAX && out->len > start && out->len - start <= URI_MAX) {
        uris[uris_n].len = out->len - start;
        memcpy(uris[uris_n++].text, out->ptr + start, out->len - start);
    }
    out->len = start;
}

static void add_name(GENERAL_NAMES *names, int type, struct kl_bytes text)
{
    GENERAL_NAME *name = GENERAL_NAME_new();
    ASN1_IA5STRING *value = ASN1_IA5STRING_new();

    MUST(name != NULL && value != NULL && ASN1_STRING_set(value, text.ptr, (int)text.len) == 1);
    GENERAL_NAME_set0_value(name, type, value);
    MUST(sk_GENERAL_NAME_push(names, name) > 0);
}

static void use_certificate(SSL *ssl)
{
    const long shift_s = flaw % FLAWS == EXPIRED         ? -2 * DAY_S
                         : flaw % FLAWS == NOT_YET_VALID ? 2 * DAY_S
                                                         : 0;
    GENERAL_NAMES *names = GENERAL_NAMES_new();
    X509 *certificate = X509_new();

    add_name(names, GEN_DNS, kl_bytes_str("localhost"));
    for (size_t i = 0; i < uris_n; i++) {
        add_name(names, GEN_URI, kl_bytes_of(uris[i].text, uris[i].len));
    }
    MUST(X509_set_version(certificate, X509_VERSION_3) == 1 &&
         X509_set_pubkey(certificate, client_key) == 1 &&
         X509_set_issuer_name(certificate, X509_get_subject_name(ca)) == 1 &&
         X509_NAME_add_entry_by_txt(X509_get_subject_name(certificate), "CN", MBSTRING_ASC,
                                    (const uint8_t *)"client", -1, -1, 0) == 1 &&
         X509_gmtime_adj(X509_getm_notBefore(certificate), shift_s - DAY_S) != NULL &&
         X509_gmtime_adj(X509_getm_notAfter(certificate), shift_s + DAY_S) != NULL &&
         X509_add1_ext_i2d(certificate, NID_subject_alt_name, names, 0, 0) == 1 &&
         X509_sign(certificate, flaw % FLAWS == SELF_SIGNED ? client_key : ca_key, EVP_sha256()) >
             0);
    MUST(SSL_use_certificate(ssl, certificate) == 1 && SSL_use_PrivateKey(ssl, client_key) == 1);
    GENERAL_NAMES_free(names);
    X509_free(certificate);
}

struct client {
    SSL *ssl;
    struct wire *wire;
    size_t sent, received;
};

/* Passes the client's records to the node, and the node's records to the client. */
static void exchange(struct client *c)
{
    uint8_t records[4096];
    struct kl_bytes output;
    int n;

    while ((n = BIO_read(SSL_get_wbio(c->ssl), records, sizeof records)) > 0) {
        if (garble > c->sent && garble <= c->sent + (size_t)n) {
            records[garble - c->sent - 1] ^= 0x55;
        }
        c->sent += (size_t)n;
        wire_send(c->wire, kl_bytes_of(records, (size_t)n));
    }
    wire_run();
    output = wire_output(c->wire);
    if (output.len > c->received) {
        MUST(BIO_write(SSL_get_rbio(c->ssl), output.ptr + c->received,
                       (int)(output.len - c->received)) > 0);
        c->received = output.len;
    }
}

static void send_through_tls(struct wire *wire, struct kl_bytes bytes)
{
    static const uint8_t protocols[] = "\x02h2\x08http/1.1";
    struct client c = {.ssl = SSL_new(client_context), .wire = wire};
    struct kl_proxy_header header = {.len = 0};
    bool open = false;

    if (kl_proxy_header_parse(bytes, &header) == KL_OK) {
        wire_send(wire, kl_bytes_of(bytes.ptr, header.len));
    }
    MUST(c.ssl != NULL && SSL_set_alpn_protos(c.ssl, protocols, sizeof protocols - 1) == 0);
    MUST(tls != 2 || SSL_set_max_proto_version(c.ssl, TLS1_2_VERSION) == 1);
    SSL_set_bio(c.ssl, BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
    SSL_set_connect_state(c.ssl);
    if (uris_n != 0) {
        use_certificate(c.ssl);
    }
    for (unsigned round = 0; round < ROUNDS_MAX && !open; round++) {
        open = SSL_do_handshake(c.ssl) == 1;
        exchange(&c);
    }
    if (open && bytes.len != 0) {
        (void)SSL_write(c.ssl, bytes.ptr, bytes.len < SENT_MAX ? (int)bytes.len : SENT_MAX);
        exchange(&c);
        (void)SSL_shutdown(c.ssl);
        exchange(&c);
    }
    SSL_free(c.ssl);
    ERR_clear_error();
}

/* ---- one input ---- */

static BIO *open_ca_file(const char *name)
{
    char path[300];

    (void)snprintf(path, sizeof path, "%s/%s", wire_ca_dir(), name);
    return BIO_new_file(path, "r");
}

int LLVMFuzzerInitialize(int *, char ***)
{
    static const struct kl_conn_handler handler = {.on_open = on_open};
    struct kl_net *net = wire_start((struct wire_node){NULL, NULL}, true);
    BIO *key_file = open_ca_file("ca.key");
    BIO *certificate_file = open_ca_file("ca.crt");
    char err[200];

    ca_key = PEM_read_bio_PrivateKey(key_file, NULL, NULL, NULL);
    ca = PEM_read_bio_X509(certificate_file, NULL, NULL, NULL);
    BIO_free(key_file);
    BIO_free(certificate_file);
    client_key = EVP_EC_gen("P-256");
    client_context = SSL_CTX_new(TLS_client_method());
    MUST(ca_key != NULL && ca != NULL && client_key != NULL && client_context != NULL);
    for (size_t i = 0; i < PORTS; i++) {
        const bool web = roles[i] == KL_TLS_WEB;
        const struct kl_listener_options options = {
            .conn = {.handler = &handler,
                     .cluster = roles[i] == KL_TLS_PEER ? WIRE_CLUSTER : NULL,
                     .on_bytes = echo,
                     .on_input_end = web ? on_input_end : NULL,
                     .plain_answer = web ? "HTTP/1.1 400 Bad Request\r\n\r\n" : NULL},
            .known_within_ms = KL_UNAUTHENTICATED_MS};
        struct kl_listener *listener = NULL;

        MUST(kl_listener_new(net, wire_tls(roles[i]), "", &options, &listener, err, sizeof err) ==
             KL_OK);
    }
    script_option("port", &port);
    script_option("tls", &tls);
    script_option("flaw", &flaw);
    script_option("garble", &garble);
    script_block("uri", add_uri);
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct kl_bytes bytes;
    struct wire *wire;

    uris_n = 0;
    bytes = script_expand(kl_bytes_of(data, size));
    wire = wire_connect(roles[port % PORTS]);
    if (tls != 0) {
        send_through_tls(wire, bytes);
    } else {
        wire_send(wire, bytes);
    }
    wire_sent_all(wire);
    wire_half_close(wire);
    wire_end();
    return 0;
}
