/*
 * The private structures and functions of common/net. Other folders must not include this header.
 *
 * Lock order: kl_fork_block(), conn->lock, net->lock. None is held while a handler is called.
 *
 * Threads: dial, read and write callbacks run on the transport's threads. At most one read is in
 * progress, so a connection's on_open and on_frames never overlap. Only the service thread
 * (service.c) calls on_close and frees streams, because nng deadlocks if its objects are stopped
 * from their own callbacks.
 */
#ifndef KL_NET_CONN_H
#define KL_NET_CONN_H

#include "common/limits.h"
#include "common/net/net.h"
#include "common/net/socket.h"
#include "common/net/socket_transport.h"
#include "common/os/fork.h"
#include "common/os/os.h"

#include <pthread.h>
#include <stdatomic.h>

enum {
    /* Plaintext bytes per output block, which fills two TLS records. */
    KL_NET_CHUNK_LEN = 32 << 10,
    KL_NET_RECORD_LEN = 16 << 10,   /* The most plaintext bytes in one TLS record. */
    KL_NET_WRITE_BATCH = 128 << 10, /* The most plaintext bytes that are encrypted for one write. */
    /* The most ciphertext bytes that may wait for the current write to finish. */
    KL_NET_CIPHER_MAX = 1 << 20,
    /* Initial size of the read buffer. It grows to KL_NET_READ_MAX after a read fills it. */
    KL_NET_READ_MIN = 8 << 10,
    KL_NET_READ_MAX = 64 << 10,
    KL_NET_INPUT_KEEP = 512 << 10, /* An input buffer larger than this is freed once it is empty. */
    KL_NET_FRAMES_PER_CALL = 1024,
    KL_NET_LINGER_MS = 1000, /* How long a closing connection waits for the other side to close. */
    KL_NET_TICK_MS = 100,    /* The resolution of all connection deadlines. */
    KL_NET_CHECK_MS = 1000,  /* Interval at which an open connection's deadlines are checked. */
    /* Slots of the timer wheel, one per tick. They must span more than the longest delay between
     * checks. */
    KL_NET_SLOTS = 64,
    /* Number of hash buckets in which unauthenticated connections are counted per host. */
    KL_NET_HOSTS = 4096,
    KL_NET_PROXY_HOST = KL_NET_HOSTS, /* One more bucket, without a limit, for trusted proxies. */
    /* Buffer size for a certificate's common name (64 in RFC 5280) and a NUL. */
    KL_NET_WHO_MAX = 65,
};

struct kl_chunk {
    struct kl_chunk *next;
    size_t pos, len;
    uint8_t data[KL_NET_CHUNK_LEN];
};

struct kl_cipher { /* A buffer of outgoing ciphertext. */
    uint8_t *ptr;
    size_t pos, len, cap;
};

struct kl_link { /* A node of a circular doubly linked list that has a head node. */
    struct kl_link *next, *prev;
};

#define KL_NET_UNRESOLVED "the name of the host cannot be resolved"

/*
 * The source of a set's TCP streams: nng_transport.c for nodes, or socket_transport.c for libkluis.
 * Operations never call back before they return. The caller holds conn->lock, unless noted.
 */
struct kl_transport {
    bool survives_fork; /* The set follows the rules of common/os/fork.h. */
    /* These two run while no other thread knows the connection. The first sets conn->stream. */
    enum kl_status (*attach)(struct kl_conn *conn);
    enum kl_status (*set_address)(struct kl_conn *conn, const char *host, uint16_t port);
    /* Leads to kl_conn_start_tls_locked() or kl_conn_fail_locked(). */
    void (*dial)(struct kl_conn *conn);
    /* These two transfer at least one byte, and lead to kl_conn_on_read() or kl_conn_on_write(). */
    void (*recv)(struct kl_conn *conn, void *to, size_t room);
    void (*send)(struct kl_conn *conn, void *from, size_t n);
    /* Sends what the kernel takes without waiting. Returns the number of bytes; 0 on errors. */
    size_t (*send_now)(struct kl_conn *conn, void *from, size_t n);
    void (*close)(struct kl_conn *conn);
    /* Waits for running callbacks, without the lock. NULL if they run on the service thread. */
    void (*stop)(struct kl_conn *conn);
    void (*detach)(struct kl_conn *conn); /* Frees conn->stream. */

    /* The remaining functions may be NULL. The service thread calls the first after each wait, and
     * the second with net->lock at each tick. The third runs after that thread has ended. */
    void (*run_callbacks)(struct kl_net *net);
    void (*tend_listeners)(struct kl_net *net);
    void (*end)(struct kl_net *net);
};

enum kl_conn_state {
    KL_CONN_CONNECTING,
    KL_CONN_HANDSHAKE,
    KL_CONN_OPEN,
    KL_CONN_DYING, /* TLS has failed. The alert is being sent and input is discarded. */
    KL_CONN_CLOSED,
};

enum kl_attribution { /* How the client of an accepted connection is found. */
                      KL_ATTRIBUTION_SENDER, /* The sender is the client. */
                      KL_ATTRIBUTION_HEADER, /* The PROXY header counts. */
                      KL_ATTRIBUTION_PER_REQUEST, /* X-Forwarded-For may name the client of each request. */
                      KL_ATTRIBUTION_UNREPORTED, /* The sender is a proxy that cannot name its client. */
                      KL_ATTRIBUTION_REFUSED, /* The sender has left out a required PROXY header. */
};

struct kl_conn {
    /* Link in the timer wheel, guarded by net->lock. Must be the first member. */
    struct kl_link wheel;
    /* Next connection in the list of closed ones to free. Guarded by net->lock. */
    struct kl_conn *reap_next;
    bool in_net; /* True once the connection has been added to the set. Guarded by net->lock. */
    /* True once closed; the connection is freed as soon as it is in the set. Guarded by
     * net->lock. */
    bool ended;
    atomic_uint refs;

    /* The following members do not change after the connection has started. */
    struct kl_net *net; /* Valid until the service thread has finished the connection. */
    /* A counted reference to the listener, or NULL for a dialled connection. */
    struct kl_listener *listener;
    struct kl_tls *tls; /* A counted reference, until the connection is finished. */
    const struct kl_conn_handler *handler;
    void *user;
    uint64_t expect_node;
    size_t out_max;
    unsigned idle_ms;
    size_t (*on_bytes)(void *user, struct kl_conn *conn, struct kl_bytes in);
    void (*on_input_end)(void *user, struct kl_conn *conn);
    const char *plain_answer;
    bool accepted;
    bool throttles; /* True if reading pauses while the queued output exceeds KL_CONN_OUT_SOFT. */
    char cluster[KL_LOCATION_MAX + 1];
    uint64_t born_ms; /* When the connection was accepted. */
    /* Time allowed to authenticate before the connection is closed; 0 means unlimited. */
    unsigned known_ms;
    const struct kl_transport *transport;
    void *stream; /* The state of the transport, until the connection is finished. */

    struct kl_dial dial; /* For socket_transport.c. Only the service thread uses it. */

    /* The first bytes from a client set the next six members; nothing changes them later. */
    char remote[KL_NET_HOST_MAX + 16];
    struct kl_ip sender;        /* For an accepted connection, the address in `remote`. */
    bool ignores_forwarded_for; /* True if no entry of the trusted proxies can make it count. */
    struct kl_ip first_hop;     /* The address from which the TCP connection comes. */
    bool has_proxy_header;
    enum kl_attribution attribution;
    enum kl_proxy_trust client_trust; /* The entry for the address that a PROXY header has named. */

    pthread_mutex_t lock; /* Guards the members below. */
    enum kl_conn_state state;
    /* True until the first bytes from a client have shown whether they are a PROXY header. */
    bool awaits_proxy_header;
    atomic_uint host; /* For an accepted connection, its index in listener->hosts. */
    SSL *ssl;
    /* The versions of `tls` and of the trusted proxies against which it was last checked. */
    unsigned tls_version, proxies_version;
    uint64_t started_ms;  /* When connecting or the handshake began. */
    uint64_t active_ms;   /* When a byte was last sent or received. */
    uint64_t progress_ms; /* When the kernel last accepted output, or when a write began. */
    uint64_t drain_ms, linger_ms;
    /* When the current incomplete frame began to arrive, or 0 if there is none. */
    uint64_t frame_ms;
    /* Start of the time allowed to authenticate: the handshake, or the last full-size frame of a
     * long message. */
    uint64_t unauthenticated_ms;
    /* Each is true while that operation or its callback is in progress. */
    bool reading, pumping, writing;
    bool heard; /* True if input has arrived since the last write began. */
    bool throttled;
    /* With on_input_end: TLS or TCP has reported the end of the input, and TCP has done so. */
    bool input_ended, stream_ended;
    bool draining, shutdown_sent, lingering;
    unsigned corks;
    unsigned pauses;       /* Number of outstanding kl_conn_pause() calls. */
    enum kl_status status; /* The status with which the connection closed. */
    char reason[160];
    /* Error text if the peer's certificate has expired or is not yet valid. */
    char wrong_date[KL_NET_WHO_MAX + 64];

    /* Incoming ciphertext: the target of the current read, from which TLS then consumes. */
    uint8_t *raw;
    size_t raw_pos, raw_len, raw_cap;
    /* Incoming plaintext. Only the read callback may touch it while `pumping` is set. */
    uint8_t *in;
    size_t in_pos, in_len, in_cap;
    size_t in_seen; /* The value of in_cap when the read callback last held the lock. */
    /* Frames, and full-size frames, delivered from the current read. Only the read callback uses
     * them. */
    unsigned frames, full_frames;
    /* Bytes received of the incomplete message that on_bytes reported. Only the read callback uses
     * it. */
    size_t part;
    size_t part_timed; /* The value of `part` when the deadline of that message last restarted. */

    /* Blocks of outgoing plaintext, and one empty block kept for reuse. */
    struct kl_chunk *out_head, *out_tail, *spare;
    size_t out_len;
    size_t chunks;         /* Number of allocated output blocks, including the spare one. */
    struct kl_cipher enc;  /* Ciphertext that TLS has produced for the next write. */
    struct kl_cipher wire; /* Ciphertext of the write in progress. */

    size_t kept;          /* Bytes that the handler holds for this connection (kl_conn_keep). */
    uint64_t key_records; /* Records sent and received under the current TLS keys. */
    uint64_t key_bytes;
    _Atomic uint64_t heard_ms; /* When a byte was last received, or 0 if none has been. */
    atomic_size_t queued;  /* Total pending output: out_len, enc and the unwritten part of wire. */
    atomic_size_t counted; /* This connection's contribution to net->bytes. */
    /* True while the connection counts against the limits for unauthenticated ones (guard.c). */
    atomic_bool unauthenticated;
    struct kl_caller caller;
    _Atomic uint64_t caller_key; /* A copy of caller.key that can be read without the lock. */
    /* When a call last arrived, or a long message last made progress. */
    _Atomic uint64_t used_us;
    enum kl_net_limit limited;
    _Atomic uint64_t burden_ms; /* Since when the connection has had buffered input or output. */
    atomic_bool deaf;           /* True once input is no longer delivered to the handler. */
    /* True once the TLS 1.2 keys, which cannot be updated, have reached their usage limit. */
    atomic_bool worn;
};

struct kl_listener {
    /* Link in net->listeners, guarded by net->lock. Must be the first member. */
    struct kl_link link;
    struct kl_net *net;
    struct kl_tls *tls; /* The listener holds a reference to this context. */
    atomic_uint refs;
    atomic_uint conns, unauthenticated_n;
    atomic_uint hosts[KL_NET_HOSTS + 1]; /* Number of unauthenticated connections per host hash. */
    struct kl_listener_options options;
    char cluster[KL_LOCATION_MAX + 1];
    struct kl_acceptor *acceptor; /* The listening socket (listener.c). */
    uint16_t port;
    bool closing; /* True once the listener is being freed. Guarded by net->lock. */
    /* True if accepting has paused until the next tick. Guarded by net->lock. */
    bool retry;
};

/* The resource limits of a connection set. Tests lower them before they connect. */
struct kl_net_limits {
    size_t bytes_max, unauthenticated_bytes_max;
    unsigned frame_ms;               /* Time that an accepted connection has to complete a frame. */
    uint64_t key_records, key_bytes; /* TLS keys are updated after this many records or bytes. */
};

struct kl_net {
    const struct kl_transport *transport;
    pthread_mutex_t lock;
    pthread_t thread;
    struct kl_fork_watch fork;
    bool inherited; /* True in a child process, which has neither the thread nor the descriptors. */
    BIO_METHOD *bio;
    struct kl_link slots[KL_NET_SLOTS];
    struct kl_link listeners;
    struct kl_conn *reap;
    struct kl_conn **reap_tail;
    uint64_t swept; /* The last tick whose timer wheel slot has been processed. */
    size_t conns;
    bool stopping, closed; /* `closed` is set once the service thread has acted on `stopping`. */
    /* For socket_transport.c: the streams that wait for the service thread, and the lookups in
     * progress. Only the service thread uses the lookups. */
    struct kl_link completed, lookups;
    struct kl_dials dials; /* Only the service thread uses it. */
    /* Until this time, no further attempt is made to free memory by closing a connection. */
    uint64_t relief_ms;
    struct kl_net_limits limits;
    uint64_t seed; /* Random seed of the hash of host addresses. */
    atomic_size_t bytes, unauthenticated_bytes;
    /* Asks the service thread to check whether the memory limit is exceeded. */
    atomic_bool shortage;
    atomic_bool crowded; /* Asks it to check whether a listener has too many connections. */
    _Atomic uint64_t shed, refused;
    struct kl_poller *poller;
    struct kl_web_poller *_Atomic web; /* NULL until an HTTPS listener needs it. */
    atomic_uint proxies_version;       /* Increases whenever the trusted proxies are replaced. */
    pthread_mutex_t proxies_lock; /* Guards the members below. No other lock is taken under it. */
    struct kl_proxies proxies;
    kl_proxy_warning_fn warn;
};

static inline uint64_t kl_net_now_ms(void)
{
    return kl_os_monotonic_us() / 1000u;
}

/* Every use of a connection's SSL object and descriptor happens under its lock. */
static inline void kl_conn_lock(struct kl_conn *conn)
{
    if (conn->transport->survives_fork) {
        kl_fork_block();
    }
    (void)pthread_mutex_lock(&conn->lock);
}
static inline void kl_conn_unlock(struct kl_conn *conn)
{
    const bool blocked = conn->transport->survives_fork;

    (void)pthread_mutex_unlock(&conn->lock);
    if (blocked) {
        kl_fork_unblock();
    }
}

/* ---- tls.c ---- */
void kl_tls_retain(struct kl_tls *tls);
enum kl_tls_role kl_tls_role(const struct kl_tls *tls);
static inline bool kl_tls_serves_clients(const struct kl_tls *tls)
{
    return kl_tls_role(tls) == KL_TLS_SERVER || kl_tls_role(tls) == KL_TLS_WEB;
}
/* Returns a new SSL object of the current context, or NULL on failure. *version identifies that
 * context. */
SSL *kl_tls_ssl(struct kl_tls *tls, unsigned *version);
/* Returns false if kl_tls_renew() has withdrawn the CA of the peer's certificate. The call is cheap
 * unless the context has changed since the last one. */
bool kl_tls_still_trusts_locked(struct kl_conn *conn);
/* Sets the server name (SNI) and the host that the certificate must match. Returns
 * KL_INVALID_ARGUMENT or KL_NO_MEMORY on failure. */
KL_MUST_USE enum kl_status kl_tls_expect_host(SSL *ssl, const char *host);
/* Returns the node id that the peer's certificate carries for this cluster, or 0. */
uint64_t kl_tls_peer_node(const SSL *ssl, const char *cluster);
/* Translates the last OpenSSL failure into a status and a text, and clears OpenSSL's error queue.
 * The text is static or owned by the connection. */
enum kl_status kl_tls_failure(const struct kl_conn *conn, const char **text);
/* Counts a TLS record, and updates the keys of both directions well before the limit of RFC 8446,
 * section 5.5. */
void kl_tls_count_locked(struct kl_conn *conn, size_t bytes);
/* Frees OpenSSL's record buffers, unless they hold part of a record. */
void kl_tls_trim_locked(struct kl_conn *conn);
/* Creates the BIO method through which TLS reads conn->raw and writes conn->enc. */
BIO_METHOD *kl_tls_bio_method(void);

/* ---- address.c ---- */
bool kl_address_literal(const char *host, bool *v6);
/* Finds the host's address of one family without the resolver: a numeric address, or a loopback
 * address for "localhost" or from /etc/hosts. Returns false if there is none. */
bool kl_address_local(const char *host, bool v6, struct kl_ip *out);
/* Hashes the remote host (an IPv4 address, or the first 64 bits of an IPv6 address) to a number
 * below KL_NET_HOSTS. */
unsigned kl_address_host(const struct kl_ip *ip, uint64_t seed);

/* ---- proxy.c ---- */
enum kl_proxy_trust kl_net_trust_of(struct kl_net *net, const struct kl_ip *ip);
/* Consumes the PROXY header at the start of conn->raw, if there is one. Returns true if the TLS
 * handshake can begin. The lock is released temporarily. */
bool kl_conn_take_proxy_header_locked(struct kl_conn *conn);
/* Returns false if kl_net_trust() has changed how the connection's client is found. The call is
 * cheap unless the list has changed since the last one. */
bool kl_conn_still_attributed_locked(struct kl_conn *conn);

/* The next functions are in conn.c. The suffix _locked means that the caller holds conn->lock. */
KL_MUST_USE enum kl_status kl_conn_new(struct kl_net *net, struct kl_tls *tls,
                                       const struct kl_conn_options *options, bool accepted,
                                       struct kl_conn **out);
void kl_conn_start_tls_locked(struct kl_conn *conn);
void kl_conn_fail_locked(struct kl_conn *conn, enum kl_status status, const char *reason);
/* Closes the connection after a TLS failure, once the peer has closed or KL_NET_LINGER_MS has
 * passed. Closing at once with unread input would reset the connection and lose the TLS alert that
 * explains the failure. */
void kl_conn_die_locked(struct kl_conn *conn, enum kl_status status, const char *reason);
/* Closes an open connection that rests on a CA or a proxy that is no longer trusted. */
void kl_conn_check_trust_locked(struct kl_conn *conn);
/* Checks the connection's deadlines and returns the milliseconds until the next check. */
uint64_t kl_conn_check(struct kl_conn *conn, uint64_t now_ms);
/* Frees the connection's stream and buffers, and calls on_close if `tell` is set. Only the
 * service thread may call it, unless no other thread knows the connection. */
void kl_conn_finish(struct kl_conn *conn, bool tell);

/* ---- in.c ---- */
void kl_conn_read_locked(struct kl_conn *conn);
/* Handles the end of a read. `error` is NULL if it has transferred `count` bytes. */
void kl_conn_on_read(struct kl_conn *conn, const char *error, size_t count);
/* Resumes reading after throttling. The frame deadline restarts, so that the pause does not count
 * against the peer. */
void kl_conn_hear_again_locked(struct kl_conn *conn);

/* ---- out.c ---- */
void kl_conn_flush_locked(struct kl_conn *conn);
void kl_conn_on_write(struct kl_conn *conn, const char *error, size_t count);
void kl_conn_trim_out_locked(struct kl_conn *conn);
void kl_conn_free_out(struct kl_conn *conn);

/* ---- guard.c ---- */
extern const struct kl_net_limits kl_net_limits;
/* Updates the memory accounting. Call it after every change to the connection's allocations. */
void kl_conn_count_locked(struct kl_conn *conn);
/* Returns true if the set's memory limit allows n more bytes to be queued. */
bool kl_conn_may_queue(const struct kl_conn *conn, size_t n);
/* Returns the amount of queued output above which reading from this client pauses. */
static inline size_t kl_conn_soft(const struct kl_conn *conn)
{
    return atomic_load_explicit(&conn->unauthenticated, memory_order_relaxed)
               ? KL_UNAUTHENTICATED_OUT_SOFT
               : KL_CONN_OUT_SOFT;
}
static inline void kl_conn_mark_used(struct kl_conn *conn)
{
    atomic_store_explicit(&conn->used_us, kl_os_monotonic_us(), memory_order_relaxed);
}
void kl_conn_known_locked(struct kl_conn *conn);
void kl_listener_release(struct kl_listener *listener);
/* Assigns a listener slot to a new connection and counts it as unauthenticated. kl_conn_finish()
 * releases the slot. */
void kl_conn_is_unauthenticated(struct kl_conn *conn, struct kl_listener *listener, unsigned host);
/* Returns true if new connections should wait in the kernel's queue, because the listener shares
 * its slots and none is free or can be freed yet. The caller holds net->lock. */
bool kl_listener_must_wait_locked(struct kl_listener *listener);
/* Returns true if a new connection from this host can be admitted, evicting another connection if
 * necessary. */
bool kl_listener_admit(struct kl_listener *listener, unsigned host);
/* Counts a proxy's unauthenticated connection towards the limit of this client, evicting another
 * connection of the client if necessary. Returns false at the limit. The caller holds no lock of
 * common/net. */
bool kl_conn_count_as(struct kl_conn *conn, const struct kl_ip *client);
/* Closes one connection if the memory limit is exceeded. The caller holds net->lock, which is
 * released temporarily. */
void kl_net_relieve_locked(struct kl_net *net, uint64_t now_ms);
/* Does the same if a listener has more authenticated connections than slots. */
void kl_net_share_slots_locked(struct kl_net *net);

/* The next functions are in service.c. A connection that closed before kl_net_add() is queued for
 * freeing when it is added. */
KL_MUST_USE enum kl_status kl_net_add(struct kl_net *net, struct kl_conn *conn);
void kl_net_reap(struct kl_net *net, struct kl_conn *conn);
KL_MUST_USE enum kl_status kl_net_start(const struct kl_transport *transport, struct kl_net **out);

static inline void kl_link_init(struct kl_link *head)
{
    head->next = head->prev = head;
}
static inline bool kl_link_empty(const struct kl_link *head)
{
    return head->next == head;
}
static inline void kl_link_add(struct kl_link *head, struct kl_link *node)
{
    node->next = head;
    node->prev = head->prev;
    head->prev->next = node;
    head->prev = node;
}
static inline void kl_link_remove(struct kl_link *node)
{
    node->next->prev = node->prev;
    node->prev->next = node->next;
    kl_link_init(node);
}

#endif
