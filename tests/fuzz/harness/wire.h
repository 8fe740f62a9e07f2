/*
 * Connects a fuzz target to a listener without sockets. The connections are those of common/net,
 * with its PROXY protocol, limits and deadlines. The harness replaces the accept loop, the service
 * thread and the transport, and normally also the encryption.
 *
 * An input chooses the client's behaviour with these options (see script.h):
 *
 *   <from N>       the sender: 0 a client; a proxy with 1 the PROXY protocol or 2 X-Forwarded-For
 *   <reads N>      the first bytes arrive in reads of N bytes
 *   <pipeline>     the input arrives before the node does any queued work
 *   <slow-reader>  the client reads only when the node can do nothing else
 *   <hang-up>      the connection is reset after the input, without waiting for answers
 *   <idle N>       N seconds pass after the input
 *   <crowd N>      N other connections of the client are open; with <crowd-is 1> they are old
 *                  enough to be evicted, and with <crowd-is 2> they are authenticated
 *   <budget N>     all connections together may hold N KiB
 */
#ifndef FUZZ_WIRE_H
#define FUZZ_WIRE_H

#include "common/net/net.h"
#include "tests/fuzz/harness/script.h"

#define WIRE_CLUSTER "testing"

/* The work of the node behind the listener. Either member may be NULL. */
struct wire_node {
    bool (*run)(void);  /* Does one piece of queued work, or returns false if there is none. */
    void (*wait)(void); /* Lets time pass, so that a retry or a deadline becomes due. */
};

struct wire;

/* Creates the process's connection set and certificates, and defines the options above. With
 * `encrypts`, connections use real TLS; otherwise the handshake is empty and records are plain. */
struct kl_net *wire_start(struct wire_node node, bool encrypts);
/* Returns the TLS context of node 1 for this kind of listener. */
struct kl_tls *wire_tls(enum kl_tls_role role);
/* Returns the folder that has ca.crt and ca.key. */
const char *wire_ca_dir(void);
/* Sets the node id that later unencrypted connections have proved in their handshake. */
void wire_peer_is(uint64_t node_id);

/* Connects to the open listener of this kind. The result is closed if the listener has refused. */
struct wire *wire_connect(enum kl_tls_role role);
/* Sends bytes until the node closes the connection. */
void wire_send(struct wire *wire, struct kl_bytes bytes);
/* Applies the options that follow the input: <idle> and <hang-up>. */
void wire_sent_all(struct wire *wire);
/* Closes the client's sending side. */
void wire_half_close(struct wire *wire);
/* Does all work that is ready, including the writes to a slow reader. */
void wire_run(void);
/* Runs the node, and lets time pass, until done(arg). It is a finding if that never happens. */
void wire_await(bool (*done)(void *arg), void *arg);
/* Returns true once the node has closed the connection, or has sent all that it ever will. */
bool wire_is_closed(void *wire);
/* Returns true if a limit, a deadline or a reset may have discarded output. */
bool wire_was_cut(struct wire *wire);
/* Returns what the node has sent, up to now. The bytes are valid until the node runs again. */
struct kl_bytes wire_output(struct wire *wire);
/* Resets and frees all connections, and checks that they have returned their slots and memory. */
void wire_end(void);

#endif
