/*
 * Non-blocking TCP sockets. This header is private to common/net.
 *
 * libkluis uses them for all connections, and nodes for the addresses that nng refuses. nng passes
 * every address, even a numeric one, to getaddrinfo() with AI_ADDRCONFIG, and has no way to adopt a
 * socket. That flag rejects a whole address family unless the machine has an address of the family
 * besides loopback. ::1 therefore fails on a machine with only IPv4, and 127.0.0.1 on a machine with
 * only IPv6. Nodes also use these sockets for HTTPS; see web_poller.c.
 *
 * Errors are errno values. A socket has at most one receive or accept, and one send or connect, in
 * progress. Closing the socket is the only way to cancel them.
 */
#ifndef KL_NET_SOCKET_H
#define KL_NET_SOCKET_H

#include "common/ip.h"

struct kl_poller; /* Waits for the sockets of one connection set. */
struct kl_socket;
struct sockaddr;

enum {
    KL_SOCKET_END = -1,    /* The error of a receive after the peer has closed. */
    KL_SOCKET_CLOSED = -2, /* The error of an operation after kl_socket_close(). */
};
/* Describes an errno value. Unlike strerror(), it is safe on any thread and ignores the locale. */
const char *kl_socket_error_text(int error);

/* The callback of an operation. It runs with the socket's lock held, possibly before the function
 * that starts the operation returns, so it may only pass the result on. */
struct kl_socket_done {
    void (*fn)(void *arg, int error, size_t count);
    void *arg;
};

/* Returns KL_NO_MEMORY, or KL_IO with errno. */
KL_MUST_USE enum kl_status kl_poller_new(struct kl_poller **out);
void kl_poller_free(struct kl_poller *poller); /* Free all sockets first. Accepts NULL. */
/* Waits up to timeout_ms (-1: without limit), and completes the operations that can proceed. The
 * caller must then look for the work that kl_poller_wake() has announced. */
void kl_poller_wait(struct kl_poller *poller, int timeout_ms);
/* Ends the current wait, or else the next one. Any thread may call it, with any lock held. */
void kl_poller_wake(struct kl_poller *poller);
/* Closes a child process's copies of all descriptors. Closing and freeing sockets afterwards makes
 * no system call, because shutdown() and epoll_ctl() would act on the parent too. */
void kl_poller_abandon(struct kl_poller *poller);

/* Opens a listening socket. If *port is 0, it receives the port that the kernel chose. `zone`
 * is the interface of a link-local IPv6 address, and otherwise 0. */
int kl_socket_listen(struct kl_poller *poller, const struct kl_ip *ip, uint32_t zone,
                     uint16_t *port, struct kl_socket **out);
/* Waits for a connection. After success, pass the count to kl_socket_accepted(). */
void kl_socket_accept(struct kl_socket *listener, struct kl_socket_done done);
/* Returns the connection of a completed accept, or NULL if resources ran out and it was closed. */
struct kl_socket *kl_socket_accepted(struct kl_socket *listener, size_t count);
/* Starts connecting. The callback runs only if the result is 0. */
int kl_socket_connect(struct kl_poller *poller, const struct kl_ip *ip, uint16_t port,
                      struct kl_socket_done done, struct kl_socket **out);

/* These two transfer at least one byte. After KL_SOCKET_END, the peer may still be reading. Another
 * receive then waits, and fails when sending has become impossible too. */
void kl_socket_recv(struct kl_socket *s, void *to, size_t room, struct kl_socket_done done);
void kl_socket_send(struct kl_socket *s, void *from, size_t n, struct kl_socket_done done);
/* Sends as much as the kernel takes without waiting. Returns the number of bytes; 0 on errors. */
size_t kl_socket_send_now(struct kl_socket *s, const void *from, size_t n);

/* Returns the address of an IPv4 or IPv6 socket address. */
struct kl_ip kl_socket_ip_of(const struct sockaddr *address);
/* Returns false if the peer has already reset the connection. */
bool kl_socket_remote(const struct kl_socket *s, struct kl_ip *ip, uint16_t *port);
/* Ends the connection, and fails current and later operations. */
void kl_socket_close(struct kl_socket *s);
void kl_socket_free(struct kl_socket *s); /* Closes the socket first. Accepts NULL. */

#endif
