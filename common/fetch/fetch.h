/*
 * Makes outgoing HTTPS requests with libcurl. The server's certificate and name are always
 * verified, redirects are never followed, and every request has a deadline and a size limit.
 * Requests use the proxy in the environment variable https_proxy, except for loopback addresses and
 * the hosts in no_proxy. The proxy only relays the TLS connection. A request must opt in to plain
 * HTTP, which never uses a proxy. TLS has version 1.2 or later, within the limits of openssl.cnf.
 * All functions are thread-safe.
 */
#ifndef KL_FETCH_H
#define KL_FETCH_H

#include "common/buf.h"

#include <stdatomic.h>

#define KL_URL_MAX    1024 /* Maximum bytes of a URL. */
#define KL_ORIGIN_LEN 272  /* Buffer size for the result of kl_url_origin(). */

/* Keeps connections open between requests. Only one thread at a time may use a session. */
struct kl_fetch_session;

/* Describes how to reach a server that needs more than its URL. Each member may be NULL. */
struct kl_fetch_route {
    const char *certificate, *key; /* A client certificate and its unencrypted key, in PEM. */
    const char *server_name; /* The name that TLS asks for and verifies, instead of the URL's. */
    const char *unix_socket; /* The path of a socket to connect to, instead of the URL's host. */
    const char *proxy;       /* The URL of a proxy for HTTPS, instead of that in https_proxy. */
};

struct kl_fetch {
    const char *url;
    /* The CA certificates in PEM that replace those of the system. NULL or "" keeps the system's. */
    const char *ca;
    struct kl_bytes form; /* The body of a POST, from kl_form_add(). If empty, the method is GET. */
    /* The credentials for HTTP Basic authentication, or NULL. They are sent as they are. */
    const char *user, *password;
    unsigned timeout_ms;     /* The limit for the whole request, including DNS. It must not be 0. */
    const atomic_bool *stop; /* Setting this flag ends the request within 100 ms. May be NULL. */
    /* Further request headers as "Name: value" in printable ASCII, ended by NULL. May be NULL. */
    const char *const *headers;
    /* If this is not NULL, the request is a POST of `content` with this type, and has no `form`. */
    const char *content_type;
    struct kl_bytes content;
    bool allow_http;                  /* Also accepts an http:// URL, to any host. */
    bool discard_body;                /* Reads a response of any size, and leaves `body` empty. */
    struct kl_fetch_session *session; /* NULL uses a new connection and closes it. */
    /* Receives the response's Retry-After in seconds from now, or 0 if it has none. May be NULL. */
    unsigned *retry_after_s;
    struct kl_fetch_route route;
    /* After KL_PROTOCOL, receives the absolute URL that a redirect with HTTP 307 or 308 names, or
     * "" if there is none of at most KL_URL_MAX bytes. It has room for KL_URL_MAX + 1 bytes, or is NULL. */
    char *location;
};

/* Loads libcurl unless it is loaded. On failure, returns false with a message in `why`, which may
 * be NULL; the next call tries again. Requests, sessions and the parsing of URLs load it too, so
 * this is needed only to tell a missing library from an invalid URL. */
KL_MUST_USE bool kl_fetch_load(char *why, size_t why_len);

/* Returns a new session, or NULL if memory runs out or libcurl cannot be loaded. */
struct kl_fetch_session *kl_fetch_session_new(void);
/* Closes the connections of a session and frees it. Accepts NULL. */
void kl_fetch_session_free(struct kl_fetch_session *session);

/*
 * Sends the request and blocks until the response is complete. On KL_OK, *http_status is the status
 * code, which may indicate an error, and `body` has the content. `body` must be empty, and its
 * maximum is the size limit. On failure, `body` is wiped and `why` gives the cause without the URL:
 *   KL_INVALID_ARGUMENT  The URL or a header is not valid, or `ca` or the client certificate
 *                        cannot be read.
 *   KL_UNAUTHENTICATED   The server's certificate was not accepted.
 *   KL_PROTOCOL          The server answered with a redirect.
 *   KL_UNAVAILABLE       The connection failed, or libcurl cannot be loaded.
 *   KL_TOO_LARGE, KL_TIMEOUT, KL_CANCELLED, KL_NO_MEMORY
 * The copies that libcurl and OpenSSL make of the request and the response are wiped.
 */
KL_MUST_USE enum kl_status kl_fetch(const struct kl_fetch *request, unsigned *http_status,
                                    struct kl_buf *body, char *why, size_t why_len);

/* Writes the URL's "host:port" in lower case; the port defaults to 443. Returns KL_INVALID_ARGUMENT
 * unless the URL starts with https://, is printable ASCII of at most KL_URL_MAX bytes, and has
 * neither a user name nor a fragment. Returns KL_UNAVAILABLE if libcurl cannot be loaded. */
KL_MUST_USE enum kl_status kl_url_origin(const char *url, char out[KL_ORIGIN_LEN]);

struct kl_url {
    char origin[KL_ORIGIN_LEN]; /* "host:port" in lower case; the port defaults to 443 or 80. */
    bool plain;                 /* The scheme is http, not https. */
    bool loopback;              /* The host is localhost, [::1] or an address in 127.0.0.0/8. */
};
/* Parses a URL by the rules of kl_url_origin(), but also accepts http://. */
KL_MUST_USE enum kl_status kl_url_parse(const char *url, struct kl_url *out);

/* Appends the text with percent-encoding for all but the unreserved characters of RFC 3986. */
KL_MUST_USE enum kl_status kl_form_encode(struct kl_buf *to, const char *text);
/* Appends "name=value" in encoded form, after a "&" unless the buffer is empty. */
KL_MUST_USE enum kl_status kl_form_add(struct kl_buf *form, const char *name, const char *value);

#endif
