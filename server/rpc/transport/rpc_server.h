/*
 * The listener for RPC clients. It accepts TLS connections, assembles calls from frames, submits
 * them to the dispatcher and sends the replies. It limits the calls on each connection and stops
 * reading from clients that do not read their replies.
 */
#ifndef KL_RPC_TRANSPORT_RPC_SERVER_H
#define KL_RPC_TRANSPORT_RPC_SERVER_H

#include "common/net/net.h"
#include "server/rpc/dispatch.h"

struct kl_rpc_server;

KL_MUST_USE enum kl_status kl_rpc_server_new(struct kl_net *net, struct kl_tls *tls,
                                             const char *listen, struct kl_dispatch *dispatch,
                                             struct kl_rpc_server **out, char *err, size_t err_len);
uint16_t kl_rpc_server_port(const struct kl_rpc_server *server);
/* Closes each connection that had a call in progress at the previous call of this function too,
 * and has sent no request since. Its client then repeats the call at another node. */
void kl_rpc_server_close_waiting(struct kl_rpc_server *server);
/* Stops accepting connections and sends GOAWAY to every client, so that it moves to another
 * node. */
void kl_rpc_server_drain(struct kl_rpc_server *server);
void kl_rpc_server_free(struct kl_rpc_server *server);

/* Submits a call from another node to the dispatcher. It implements kl_peers_options.on_request. */
void kl_rpc_peer_request(struct kl_dispatch *dispatch, uint64_t from_node, struct kl_conn *conn,
                         uint32_t stream, struct kl_bytes call);

#endif
