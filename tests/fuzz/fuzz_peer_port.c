/*
 * Fuzzes what the peer port reads between the TLS handshake, which fuzz_tls covers, and the end of
 * the peer handshake. The input is a script (harness/script.h) for what one connection sends. These
 * options exist besides those of harness/wire.h:
 *
 *   <node N>      the certificate names node N; this node is 1, and 0 is a certificate without an id
 *   <rival>       another process has already connected as node 2
 *   <verdict N>   the result of checking the data directory, or of an introduction
 *
 * No message or request may be delivered from a connection whose handshake was not accepted.
 */
#include "server/peers/peers.h"
#include "tests/fuzz/harness/wire.h"

#include <stdio.h>

static unsigned node_id, rival, verdict;
static struct kl_net *net;
static bool accepted; /* The data directory of the fuzzed connection has passed its check. */

static enum kl_status decide(char *why, size_t why_len)
{
    static const enum kl_status results[] = {KL_OK, KL_NOT_FOUND, KL_UNAVAILABLE, KL_FORBIDDEN,
                                             KL_TOO_OLD};
    const enum kl_status st = results[verdict % (sizeof results / sizeof results[0])];

    if (st == KL_TOO_OLD) {
        (void)snprintf(why, why_len, "the node gives a reason of its own");
    }
    return st;
}

static enum kl_status check_uuid(void *, uint64_t node, const uint8_t[KL_ID_LEN],
                                 const struct kl_peer_facts *facts, char *why, size_t why_len)
{
    const enum kl_status st = decide(why, why_len);

    MUST(node > 1 && facts->settings_n <= KL_PEER_SETTINGS_MAX);
    accepted = st == KL_OK;
    return st;
}

static void on_message(void *, uint64_t from_node, uint16_t, struct kl_bytes)
{
    MUST(accepted && from_node == node_id);
}

static void on_request(void *, uint64_t from_node, struct kl_conn *, uint32_t, struct kl_bytes)
{
    MUST(accepted && from_node == node_id);
}

static void on_peer(void *, uint64_t, bool)
{
}

static bool on_refused(void *, const struct kl_peer_refusal *)
{
    MUST(node_id != 0);
    return true;
}

static enum kl_status introduce(void *, uint64_t node, struct kl_buf *out, char *why,
                                size_t why_len)
{
    MUST(node != 0 && kl_buf_put_u8(out, 0) == KL_OK);
    return decide(why, why_len);
}

static enum kl_status prove_recoveries(void *, uint64_t node, struct kl_bytes nonce,
                                       struct kl_buf *out)
{
    MUST(node != 0);
    return kl_buf_put(out, nonce.ptr, nonce.len);
}

static void own_facts(void *, struct kl_peer_facts *own)
{
    own->election_timeout_ms = 800;
}

/* Sends a valid handshake of node 2. */
static void connect_rival(void)
{
    static const uint8_t frame[] = "\0\0\0\x26\x07\0\0\0\0\0\0\0"
                                   "\xa2\x01\x23\x08\x01\x12\x07" WIRE_CLUSTER "\x18\x02\x20\x01"
                                   "\x2a\x10rival-of-node-2.\x40\x07";

    wire_peer_is(2);
    wire_send(wire_connect(KL_TLS_PEER), kl_bytes_of(frame, sizeof frame - 1));
    wire_run();
}

int LLVMFuzzerInitialize(int *, char ***)
{
    net = wire_start((struct wire_node){NULL, NULL}, false);
    script_option("node", &node_id);
    script_option("rival", &rival);
    script_option("verdict", &verdict);
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct kl_bytes sent = script_expand(kl_bytes_of(data, size));
    const struct kl_peers_options options = {.cluster = WIRE_CLUSTER,
                                             .node_id = 1,
                                             .listen = "localhost:1",
                                             .net = net,
                                             .tls = wire_tls(KL_TLS_PEER),
                                             .clock = &kl_real_clock,
                                             .on_message = on_message,
                                             .on_request = on_request,
                                             .on_peer = on_peer,
                                             .check_uuid = check_uuid,
                                             .facts = own_facts,
                                             .on_refused = on_refused,
                                             .introduce = introduce,
                                             .prove_recoveries = prove_recoveries};
    struct kl_peers *peers = NULL;
    struct wire *wire;
    char err[200];

    node_id = node_id <= KL_NODE_ID_MAX ? node_id : 0;
    MUST(kl_peers_new(&options, &peers, err, sizeof err) == KL_OK);
    if (rival != 0) {
        connect_rival();
    }
    accepted = false;
    wire_peer_is(node_id);
    wire = wire_connect(KL_TLS_PEER);
    wire_send(wire, sent);
    wire_sent_all(wire);
    wire_run();
    MUST(node_id != 0 || wire_output(wire).len == 0);
    wire_end();
    kl_peers_free(peers);
    return 0;
}
