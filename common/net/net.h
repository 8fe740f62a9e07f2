/*
 * The connection layer of both client and server: TCP byte streams, TLS 1.3 from OpenSSL on top,
 * and the frames of common/formats/frame.h on top of that. Nodes get the streams from nng. libkluis
 * uses plain sockets, because nng's global threads can neither survive fork() nor be stopped.
 * HTTPS listeners use plain sockets too, which need fewer system calls for each request.
 *
 * All functions are thread-safe. Callbacks run on nng's threads or on the set's own threads, must
 * be short and must not block. They may call kl_conn_send, kl_conn_close, kl_conn_retain and
 * kl_conn_release.
 *
 * nng's sockets are not used because hostile peers can make them lose messages, hang and crash (see
 * server/docs/libraries.md). nng's TLS is not used because it hides errors and has no working
 * handshake deadline.
 */
#ifndef KL_NET_H
#define KL_NET_H

#include "common/caller.h"
#include "common/formats/frame.h"
#include "common/proxies.h"

#include <openssl/ssl.h>

/* A set of connections, with the service thread that enforces their deadlines and frees them. */
struct kl_net;
struct kl_tls; /* a reference-counted SSL_CTX that can be replaced while in use */
struct kl_conn;
struct kl_listener;

enum { KL_NET_HOST_MAX = 255 };
/* Splits "host:port" into host (KL_NET_HOST_MAX + 1 bytes, IPv6 brackets removed) and port. Returns
 * KL_INVALID_ARGUMENT for a malformed address. */
KL_MUST_USE enum kl_status kl_address_split(const char *address, char *host, uint16_t *port);

/* ---- TLS contexts ---- */

enum kl_tls_role {
    KL_TLS_CLIENT,
    KL_TLS_SERVER,
    KL_TLS_PEER, /* Mutual TLS between nodes, for both dialling and accepting. */
    KL_TLS_WEB,  /* An HTTPS server, which also accepts TLS 1.2 and negotiates HTTP/1.1 by ALPN. */
};

struct kl_tls_files {
    const char *ca_file;   /* PEM; required for CLIENT and PEER */
    const char *cert_file; /* PEM chain; required for SERVER and PEER */
    const char *key_file;  /* PEM key; required for SERVER and PEER */
    /* If not NULL, the certificate must identify node `node_id` of this cluster. */
    const char *cluster;
    uint64_t node_id;
    struct kl_bytes ca_pem; /* the content of ca_file, if the caller has already read it */
};

/*
 * Loads the files into a new TLS context without session tickets. Only KL_TLS_WEB accepts a version
 * below TLS 1.3. On failure, err names the file and the cause, and the result is KL_IO, KL_CRYPTO,
 * KL_NO_MEMORY, or KL_INVALID_ARGUMENT for a valid certificate of another node.
 */
KL_MUST_USE enum kl_status kl_tls_new(enum kl_tls_role role, const struct kl_tls_files *files,
                                      struct kl_tls **out, char *err, size_t err_len);
/* Moves the certificates and keys of `fresh` into `tls` and frees `fresh`. An open connection whose
 * peer has a certificate that the new CAs do not vouch for sends and delivers nothing more, and
 * closes with KL_UNAUTHENTICATED. Other connections keep the old context. `fresh` must have the
 * same role and no other references. Cannot fail. */
void kl_tls_renew(struct kl_tls *tls, struct kl_tls *fresh);
void kl_tls_free(struct kl_tls *tls);

/* ---- connection sets ---- */

/* Creates a set on nng. Returns KL_NO_MEMORY, or KL_IO with errno if descriptors have run out. */
KL_MUST_USE enum kl_status kl_net_new(struct kl_net **out);
/* Creates a set that can only dial, does not need nng, and leaves nothing behind when it is freed.
 * fork() closes its descriptors in the child without disturbing the parent. The child may only call
 * kl_net_free(), which then calls no handler, and release its references. */
KL_MUST_USE enum kl_status kl_net_new_client(struct kl_net **out);
/* Closes every connection and listener of the set, waits for all callbacks to end, and frees the
 * set. Must not be called from a callback. References that callers still hold stay valid and refer
 * to closed connections. */
void kl_net_free(struct kl_net *net);

/* Reports a PROXY header that was missing, malformed or ignored. It must not block. */
typedef void (*kl_proxy_warning_fn)(const char *remote, const char *problem);
/* Replaces the trusted proxies of the set's KL_TLS_SERVER and KL_TLS_WEB listeners. The list is
 * copied. An open connection closes if the new list attributes it to another client. `warn` may be
 * NULL. */
void kl_net_trust(struct kl_net *net, const struct kl_proxies *proxies, kl_proxy_warning_fn warn);

/*
 * Counters of a connection set. Its total memory is limited to KL_NET_BYTES_MAX. Above that,
 * accepted connections are closed with KL_EXHAUSTED: unauthenticated ones first, then those of the
 * caller that holds the most, ranked by how many bytes they have buffered and for how long.
 */
struct kl_net_counters {
    uint64_t bytes;   /* Memory that the connections currently hold. */
    uint64_t shed;    /* Connections that were closed to free memory or connection slots. */
    uint64_t refused; /* Connections that were refused because no slot was free. */
};
void kl_net_counters(struct kl_net *net, struct kl_net_counters *out);

/* ---- connections ---- */

struct kl_conn_handler {
    /* Called when the TLS handshake is complete. peer_node is the node id in the peer's certificate
     * (URI SAN "kluis:node:CLUSTER:ID" of this cluster), or 0 if it has none. Not called if
     * dialling fails. */
    void (*on_open)(void *user, struct kl_conn *conn, uint64_t peer_node);
    /* Delivers the frames of one read (at most 1,024 per call) in order. Their bodies are valid
     * only during the call. Under load a call has several frames, which the handler should pass on
     * as a batch. The connection is corked during the call, so anything sent from it goes out in
     * one write. The handler must answer PING itself. */
    void (*on_frames)(void *user, struct kl_conn *conn, const struct kl_frame *frames, size_t n);
    /* Called exactly once per connection, even if it never opened, and always as the last callback.
     * reason is valid only during the call. KL_NOT_FOUND means that the dialled name did not
     * resolve. KL_UNAUTHENTICATED means that a certificate was rejected or did not identify the
     * expected node. */
    void (*on_close)(void *user, struct kl_conn *conn, enum kl_status status, const char *reason);
};

struct kl_conn_options {
    const struct kl_conn_handler *handler; /* Borrowed; the handler must outlive the connection. */
    void *user;
    /* The cluster that node certificates must name, or NULL to ignore node ids. */
    const char *cluster;
    /* When dialling, the node id that the peer's certificate must carry, or 0 for any. */
    uint64_t expect_node;
    /* When dialling, the host name or address that the certificate must match, or NULL for no
     * check. */
    const char *expect_host;
    /* The connection is closed after this long without traffic; 0 means never. */
    unsigned idle_timeout_ms;
    /* Limit of the output queue in bytes. Beyond it, kl_conn_send() returns KL_EXHAUSTED. */
    size_t out_max;
    /*
     * Replaces on_frames for protocols that do not use frames. Receives all new bytes, which are
     * valid only during the call. Returns the number of bytes received so far of an incomplete
     * message, or 0 if there is none. An incomplete message has KL_FRAME_TIMEOUT_MS to finish, and
     * that time restarts after every KL_FRAME_BODY_MAX bytes.
     */
    size_t (*on_bytes)(void *user, struct kl_conn *conn, struct kl_bytes in);
    /*
     * Called once, after the last on_bytes, when the client of a KL_TLS_WEB listener has closed its
     * sending side. The handler can still send, and must then call kl_conn_drain(). If this is
     * NULL, the end of the input closes the connection.
     */
    void (*on_input_end)(void *user, struct kl_conn *conn);
    /* A static response that an accepted client receives before the close if it sends HTTP without
     * TLS, or NULL. */
    const char *plain_answer;
};

/*
 * Starts connecting to "host:port" (IPv4, [IPv6] or a name) and returns at once; on_open or
 * on_close follows. The caller must release *out with kl_conn_release().
 */
KL_MUST_USE enum kl_status kl_conn_dial(struct kl_net *net, struct kl_tls *tls, const char *address,
                                        const struct kl_conn_options *options,
                                        struct kl_conn **out);

enum kl_net_limit { KL_NET_NO_LIMIT, KL_NET_LIMIT_SLOTS, KL_NET_LIMIT_MEMORY };

struct kl_listener_options {
    struct kl_conn_options conn;
    /* Called first for every accepted connection. Returns the `user` pointer for that connection,
     * or NULL to refuse it. Without this callback, conn.user is used. */
    void *(*on_accept)(void *user, struct kl_conn *conn);
    /* Shares the slots by caller. conns_max then limits the authenticated connections, and a few
     * more may connect. When one of those authenticates, the caller that has the most connections
     * loses its least recently used one. */
    bool shares_slots;
    /* Called before a new connection is closed because no slot is free. May be NULL. */
    void (*on_refused)(void *user, const char *remote);
    /* The number of connection slots; further connections are closed at once. 0 selects
     * KL_CONNS_MAX or a third of the file descriptor limit, whichever is less. A slot is free again
     * by the time on_close is called. */
    unsigned conns_max;
    /*
     * Limits on unauthenticated connections, in total and per host (an IPv4 address or an IPv6 /64
     * network). A connection is unauthenticated until it presents a node certificate or
     * kl_conn_known() is called. At a limit, one that is older than KL_UNAUTHENTICATED_GRACE_MS is
     * evicted to admit the new one. 0 selects conns_max if that is set, and otherwise
     * KL_UNAUTHENTICATED_MAX and KL_UNAUTHENTICATED_PER_HOST. A trusted proxy has no limit per
     * host; its connections count towards the limits of the clients that it reports.
     */
    unsigned unauthenticated_max, unauthenticated_per_host;
    /* An unauthenticated connection is closed this long after its TLS handshake, or after the last
     * full-size frame of a message that is still arriving. 0 means never. */
    unsigned known_within_ms;
};

/* Listens on "host:port"; port 0 selects a free port. Returns KL_IO, with a message in err, if the
 * address cannot be bound. */
KL_MUST_USE enum kl_status kl_listener_new(struct kl_net *net, struct kl_tls *tls,
                                           const char *address,
                                           const struct kl_listener_options *options,
                                           struct kl_listener **out, char *err, size_t err_len);
uint16_t kl_listener_port(const struct kl_listener *listener);
/* Stops accepting and frees the listener; its connections stay open. Waits for a running on_accept,
 * so it must not be called from a callback. */
void kl_listener_free(struct kl_listener *listener);

/*
 * Queues a copy of one message, split into frames if it is longer than KL_FRAME_BODY_MAX. Never
 * blocks. Returns KL_EXHAUSTED, having queued nothing, if the output queue is full, or KL_CLOSED.
 * Messages that are queued during a write go out together in the next TLS write.
 */
KL_MUST_USE enum kl_status kl_conn_send(struct kl_conn *conn, const struct kl_frame *message);

/* Queues n pieces of raw bytes, all or none, for protocols that do not use frames. Otherwise it
 * behaves like kl_conn_send(). */
KL_MUST_USE enum kl_status kl_conn_write(struct kl_conn *conn, const struct kl_bytes *pieces,
                                         size_t n);

/* Holds back output until kl_conn_uncork(), so that a batch of replies goes out in one write. Calls
 * nest. */
void kl_conn_cork(struct kl_conn *conn);
void kl_conn_uncork(struct kl_conn *conn);

/* Returns true if a TLS 1.2 connection, which cannot update its keys, has reached their usage limit
 * and should be closed soon. The call is cheap. */
bool kl_conn_worn(const struct kl_conn *conn);
/* Returns the number of queued bytes that the kernel has not yet accepted. */
size_t kl_conn_queued(const struct kl_conn *conn);
/* Returns the milliseconds since the last byte was received, counting bytes of incomplete frames
 * too. */
uint64_t kl_conn_silent_ms(const struct kl_conn *conn);

/* Starts closing the connection. on_close follows on another thread, at the latest during
 * kl_net_free(). Repeated calls are harmless. */
void kl_conn_close(struct kl_conn *conn);
/* Closes the connection once its queued output is written, or after KL_WRITE_STALL_TIMEOUT_MS.
 * After this call no input is delivered and nothing more can be sent. */
void kl_conn_drain(struct kl_conn *conn);

/* Marks the connection as authenticated and as just used. Unauthenticated connections can then no
 * longer evict it, and are closed before it when memory is low. Repeated calls are cheap. */
void kl_conn_known(struct kl_conn *conn);
/* Works like kl_conn_known(), and counts the connection for this caller until another one uses it.
 * The authenticated connections that have no caller count together, like those of one caller. */
void kl_conn_used_by(struct kl_conn *conn, const struct kl_caller *caller);
/* Returns the caller that used the connection last. Its key is 0 if there is none. */
struct kl_caller kl_conn_caller(struct kl_conn *conn);
/* Returns the limit for which the connection was taken from its caller. Call it from on_close. */
enum kl_net_limit kl_conn_limited(const struct kl_conn *conn);
/* Reports how many bytes the handler holds for this connection in incomplete messages, so that they
 * count towards the connection's memory. */
void kl_conn_keep(struct kl_conn *conn, size_t bytes);

void kl_conn_retain(struct kl_conn *conn);
void kl_conn_release(struct kl_conn *conn);

/* Returns true if fork() interrupted a call of the handler, whose state is then unusable. */
bool kl_conn_was_delivering(const struct kl_conn *conn);

/* Returns the remote address as "ip:port", or "unknown". The text is owned by the connection. From
 * on_open on, it is the client that a trusted proxy's PROXY header named, or the text of
 * kl_proxies_format_unreported() if the proxy named none. */
const char *kl_conn_remote(const struct kl_conn *conn);
/*
 * Finds the client of an HTTP request from its n X-Forwarded-For values, and writes "ip:port" to
 * `remote`, which has KL_IP_TEXT_SIZE bytes. If a trusted proxy has named no client, it writes the
 * text of kl_proxies_format_unreported(). Returns KL_NOT_FOUND if the values do not count, so that
 * the client is kl_conn_remote(). Returns KL_EXHAUSTED if the client has reached its limit of
 * unauthenticated connections. The connection's set must still exist.
 */
KL_MUST_USE enum kl_status kl_conn_forwarded_for(struct kl_conn *conn, const char *const *values,
                                                 size_t n, char *remote);

/* ---- reassembling messages from frames ---- */

/*
 * Reassembles the messages of one connection from frames. A message may have at most max bytes, and
 * at most streams_max messages may be incomplete at once.
 * kl_assembler_add() returns KL_OK when a message is complete. *whole then holds it, and the caller
 * must wipe it. For a single-frame message, whole->ptr is NULL and the message is frame->body.
 * KL_NOT_FOUND means that more frames are needed. After KL_TOO_LARGE, KL_EXHAUSTED or KL_NO_MEMORY
 * the caller must close the connection.
 */
struct kl_assembler;
KL_MUST_USE enum kl_status kl_assembler_new(size_t max, unsigned streams_max,
                                            struct kl_assembler **out);
KL_MUST_USE enum kl_status kl_assembler_add(struct kl_assembler *a, const struct kl_frame *frame,
                                            struct kl_buf *whole);
void kl_assembler_free(struct kl_assembler *a);

#endif
