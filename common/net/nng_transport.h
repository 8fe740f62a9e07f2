/* The parts of the nodes' transport that listeners use too. This header is private to common/net. */
#ifndef KL_NET_NNG_TRANSPORT_H
#define KL_NET_NNG_TRANSPORT_H

#include "common/net/conn.h"

#include <nng/nng.h>

struct kl_stream { /* A TCP connection. At most one member is set. */
    nng_stream *nng;
    struct kl_socket *socket; /* for an address that nng refuses */
};

/* An asynchronous operation of an nng stream or of a socket. Its callback runs on nng's threads in
 * both cases. A socket's operation cannot be cancelled: close the socket before stopping the aio. */
struct kl_operation {
    nng_aio *aio;
    size_t count; /* the result of a socket's operation */
};
/* Begins an operation of a socket. If this returns true, pass *done to the socket. */
bool kl_operation_begin(struct kl_operation *op, struct kl_socket_done *done);

/* Translates a socket's errno as nng does, so that messages do not depend on the kind of stream. */
int kl_nng_error(int error);
/* Returns true if the nng error means that the host did not resolve. */
bool kl_nng_unresolved(int rv);

/* Returns false if the peer has already reset the connection. */
bool kl_stream_remote(struct kl_stream stream, struct kl_ip *ip, uint16_t *port);
void kl_stream_free(struct kl_stream stream);
/* Gives the stream to the connection and starts TLS. The caller holds conn->lock. */
void kl_stream_start_locked(struct kl_conn *conn, struct kl_stream stream);
/* Returns the stream of a connection. */
struct kl_stream kl_stream_of(const struct kl_conn *conn);

/* ---- listener.c ---- */
/* Retries failed accepts, or frees all listeners if the set is stopping. The caller holds net->lock,
 * which may be released temporarily. */
void kl_listeners_tend_locked(struct kl_net *net);

#endif
