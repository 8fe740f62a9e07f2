/*
 * A strict HTTP/1.1 server (RFC 9112) on top of common/net. It serves one request per connection at
 * a time. common/net supplies the limits on connections, unauthenticated clients, memory and slow
 * senders. A client that closes its sending side still gets the responses to its complete requests.
 *
 * The parser rejects some input that other servers tolerate, because a proxy and a server that
 * disagree about where a request ends allow request smuggling. It rejects bare line feeds, folded
 * lines, spaces before a colon, a Content-Length that is repeated or combined with
 * Transfer-Encoding, codings other than chunked, and a missing or repeated Host.
 *
 * The server is hand-written instead of using a library such as libevent or http-parser for two
 * reasons: it must be this strict, and it must share the connection limits of common/net. The
 * parser is fuzzed.
 */
#ifndef KL_HTTP_HTTP_H
#define KL_HTTP_HTTP_H

#include "common/net/net.h"
#include "server/runtime/clock.h"

#include <stdbool.h>

#define KL_HTTP_HEAD_MAX    (24u << 10) /* Maximum size of the request line and headers together. */
#define KL_HTTP_HEADERS_MAX 64
/* Largest body that is read before the request's token is verified. */
#define KL_HTTP_SHORT_MAX (64u << 10)
#define KL_HTTP_BODY_MAX  (1u << 20)
/* Largest body that describes a vault: indented JSON with all tags and access policies. */
#define KL_HTTP_VAULT_MAX (4u << 20)
/* Largest body of a restore request: a backup blob in base64, inside JSON. */
#define KL_HTTP_BLOB_MAX (92u << 20)
/* Most pipelined input that is buffered while a request is being served. */
#define KL_HTTP_AHEAD_MAX  (64u << 10)
#define KL_HTTP_TARGET_MAX 8192
/* A connection is closed after this long without traffic, even while a request is served. */
#define KL_HTTP_IDLE_MS 300000

/* ---- parsing the request line and headers (parse.c); no I/O ---- */

struct kl_http_header {
    const char *name; /* The header name as the client sent it. */
    const char *value;
};
struct kl_http_head { /* A parsed request head. Its strings point into the text that was parsed. */
    const char *method;
    const char *path;  /* The path as sent, still percent-encoded, starting with a slash. */
    const char *query; /* The text after the question mark, or "" if there is none. */
    /* Lower-case host name without the port. A host in the request target overrides the Host
     * header. */
    const char *host;
    const char *port; /* The port as text, or "" if the request names none. */
    struct kl_http_header headers[KL_HTTP_HEADERS_MAX];
    size_t headers_n;
    uint64_t length; /* Length of the body in bytes, unless it is chunked. */
    bool chunked, has_body;
    /* The request is HTTP/1.0, as some proxies send: no keep-alive and no chunked body. */
    bool http_1_0;
    bool closes;  /* The connection must be closed after the response. */
    bool expects; /* The client waits for "100 Continue" before it sends the body. */
};
/* Parses a request head, including its final empty line, and modifies `text`. Returns 0 on success,
 * or the HTTP status to reject the request with: 400, 413, 414, 417, 431, 501 or 505. *why is then
 * a static, human-readable reason. */
unsigned kl_http_head_read(char *text, size_t len, struct kl_http_head *out, const char **why);
/* Works like kl_http_head_read(), but parses only the request line: method, path and query. Use it
 * only in a server that closes the connection after one response and so needs no headers. */
unsigned kl_http_line_read(char *text, size_t len, struct kl_http_head *out, const char **why);
/* Returns the length of the head in `in`, including its empty line, or 0 if it is incomplete. */
size_t kl_http_head_end(struct kl_bytes in);
/* Returns the value of the first header with this name, ignoring case, or NULL. */
const char *kl_http_header(const struct kl_http_head *head, const char *name);
/* Stores the values of all headers with this name in their order, and returns their number.
 * `values` needs room for KL_HTTP_HEADERS_MAX. */
size_t kl_http_headers(const struct kl_http_head *head, const char *name, const char **values);
/* Decodes %XX escapes in place. If `plus` is true, '+' becomes a space, as in a query. Returns
 * false for a malformed escape or an encoded zero byte. */
bool kl_http_decode(char *text, bool plus);
/* Returns true if the text after a chunk's size is empty or a list of well-formed extensions. */
bool kl_http_extensions_valid(const char *text);

/* ---- the server (server.c) ---- */

struct kl_http_server;
struct kl_http_exchange; /* One request and its response. */

struct kl_http_options {
    const char *address; /* Address to listen on, as "host:port". */
    const struct kl_clock *clock;
    /*
     * Called when a request is complete. The application must call kl_http_answer() exactly once,
     * from any thread, possibly before this callback returns. Until then it may read and modify
     * `body`. Must not block.
     */
    void (*serve)(void *arg, struct kl_http_exchange *x, const struct kl_http_head *head,
                  struct kl_buf *body);
    /*
     * Decides whether a body of more than KL_HTTP_SHORT_MAX bytes may be read. The connection is
     * not read until kl_http_answer() is called, as for `serve`. Status 100 admits the body, and
     * `serve` follows. Any other answer is final: the body is discarded and the connection ends.
     * Must not block. NULL admits every body.
     */
    void (*admit)(void *arg, struct kl_http_exchange *x, const struct kl_http_head *head);
    /* Returns the maximum body size for this request, in bytes. */
    size_t (*body_max)(void *arg, const struct kl_http_head *head);
    /* Appends the JSON body for an error that the server itself sends. It is called with a lock
     * held, so it must not call the server's functions. */
    void (*refuse)(void *arg, unsigned status, const char *why, struct kl_buf *body);
    /* Reports that a caller has lost a connection at a limit. May be NULL, and must not block. */
    void (*limited)(void *arg, const struct kl_caller *caller, enum kl_net_limit limit);
    void *arg;
    /* Connection limit, as in kl_listener_options; 0 derives it from the process's limits. */
    unsigned conns_max;
};
KL_MUST_USE enum kl_status kl_http_server_new(struct kl_net *net, struct kl_tls *tls,
                                              const struct kl_http_options *options,
                                              struct kl_http_server **out, char *err,
                                              size_t err_len);
uint16_t kl_http_server_port(const struct kl_http_server *server);
/* Closes each connection that has waited for the same response since the previous call. */
void kl_http_server_close_waiting(struct kl_http_server *server);
/* Stops accepting connections and closes idle ones. The others close after their next response. */
void kl_http_server_drain(struct kl_http_server *server);
/* Waits until every request is answered, closes the connections and frees the server. Accepts
 * NULL. */
void kl_http_server_free(struct kl_http_server *server);

/* Returns the static reason phrase of an HTTP status, such as "Not Found". */
const char *kl_http_reason(unsigned status);
/* Returns the client's address as "ip:port". Behind a trusted proxy it is the address that the
 * proxy reported, with port 0 if the proxy reported none. */
const char *kl_http_remote(const struct kl_http_exchange *x);
/* Returns true if the client's connection has closed. The check is cheap. A TLS 1.2 client that
 * leaves without a reset is noticed only after its response. */
bool kl_http_gone(const struct kl_http_exchange *x);
/* Returns true if the client has closed its sending side, so that it may have left. */
bool kl_http_input_ended(const struct kl_http_exchange *x);
/* Marks the connection as authenticated, after the client has shown a valid token or valid login
 * credentials. */
void kl_http_known(struct kl_http_exchange *x);
/* Works like kl_http_known(), and counts the connection and its memory for this caller. */
void kl_http_used_by(struct kl_http_exchange *x, const struct kl_caller *caller);
/* Returns the caller that used the connection last. Its key is 0 if there is none. */
struct kl_caller kl_http_caller(const struct kl_http_exchange *x);
/* kl_http_hold() holds back the connection's output until kl_http_let_go(), so that the responses
 * of several connections can wait for one event. Calls nest, and each hold needs one let_go, which
 * may come after x was answered. Both work on any thread and never block. */
void kl_http_hold(struct kl_http_exchange *x);
void kl_http_let_go(struct kl_http_exchange *x);
/*
 * Sends the response, after which x is invalid. `headers` holds complete lines ending in CR LF, or
 * is ""; it must contain no unchecked user input. `body` may be empty, and is omitted for HEAD
 * requests and status 204. Works on any thread and never blocks.
 */
void kl_http_answer(struct kl_http_exchange *x, unsigned status, const char *headers,
                    const char *content_type, struct kl_bytes body);

#endif
