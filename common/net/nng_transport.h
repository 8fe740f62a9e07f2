/* The parts of the nodes' transport that listeners use too. This header is private to common/net. */
#ifndef KL_NET_NNG_TRANSPORT_H
#define KL_NET_NNG_TRANSPORT_H

#include "common/net/conn.h"

#include <nng/nng.h>

struct kl_stream { /* A TCP connection. At most one member is set. */
    nng_stream *nng;
    struct kl_socket *socket; /* for HTTPS, or an address that nng refuses */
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

/* ---- web_poller.c ---- */
/* Returns the set's poller for HTTPS sockets, and starts its thread if necessary. Returns NULL if
 * resources have run out. */
struct kl_poller *kl_web_poller_start(struct kl_net *net);
void kl_web_poller_end(struct kl_net *net); /* Free all of its sockets first. */
/* Offers a successful read. Returns true if that thread will call kl_conn_on_read() for it. */
bool kl_web_poller_take_read(struct kl_conn *conn, size_t count);
/* Waits until that call has returned. Close the connection's socket first. */
void kl_web_poller_wait_for(const struct kl_conn *conn);

/* ---- listener.c ---- */
/* Retries failed accepts, or frees all listeners if the set is stopping. The caller holds net->lock,
 * which may be released temporarily. */
void kl_listeners_tend_locked(struct kl_net *net);

#endif
