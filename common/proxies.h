/*
 * Finds the address of a client behind a proxy: the list of trusted proxies, and the two ways in
 * which a proxy reports its client. Nothing here does I/O.
 *
 * A header of the PROXY protocol precedes TLS on the connection, in one of two versions:
 *
 *   1   "PROXY TCP4|TCP6 SOURCE DESTINATION SOURCE-PORT DESTINATION-PORT" CR LF, or
 *       "PROXY UNKNOWN" with any text and CR LF; at most 107 bytes
 *   2   signature (12) | version and command (1) | family and transport (1) | length (2) |
 *       source | destination | source port (2) | destination port (2) | optional fields
 *
 * X-Forwarded-For is an HTTP header to which each proxy appends the address of its own client.
 * An element is an IPv4 or IPv6 address with an optional port. Login throttling counts a client
 * that its proxy has not reported towards that proxy.
 */
#ifndef KL_PROXIES_H
#define KL_PROXIES_H

#include "common/ip.h"

enum {
    KL_PROXIES_MAX = 64,
    KL_PROXY_HEADER_MAX = 4096, /* The longest version 2 header, with its optional fields. */
};

/* The way in which an address may report clients. */
enum kl_proxy_trust {
    KL_PROXY_UNTRUSTED,
    KL_PROXY_EITHER,        /* The PROXY protocol, or X-Forwarded-For for HTTPS without it. */
    KL_PROXY_PROTOCOL,      /* Only the PROXY protocol, which every connection must use. */
    KL_PROXY_FORWARDED_FOR, /* Only X-Forwarded-For. */
};

struct kl_proxies {
    struct {
        struct kl_ip_range range;
        enum kl_proxy_trust trust;
    } entries[KL_PROXIES_MAX];
    size_t n;
};

/* Parses a list such as "10.1.0.0/24 proxy-protocol, ::1 x-forwarded-for". An empty text
 * is an empty list. Returns KL_INVALID_ARGUMENT, with a message in err, for any other text. */
KL_MUST_USE enum kl_status kl_proxies_parse(const char *text, struct kl_proxies *out, char *err,
                                            size_t err_len);
/* Returns the trust of the narrowest entry that has the address. */
enum kl_proxy_trust kl_proxies_trust(const struct kl_proxies *proxies, const struct kl_ip *ip);

/*
 * Follows the n X-Forwarded-For values of a request, given in the order of their lines, from right
 * to left. *ip and *port start as the sender of the request, and end as the first address that may
 * not use the header. The port is 0 if the header has none. Returns false if the client is unknown,
 * because the addresses end at a proxy or one is malformed; *ip and *port then name that proxy.
 */
bool kl_proxies_follow(const struct kl_proxies *proxies, const char *const *values, size_t n,
                       struct kl_ip *ip, uint16_t *port);
/* Returns true if the address that the proxy `by` has reported is a client. Another trusted proxy
 * is none, but a program on the reporting proxy's own machine is one. */
bool kl_proxies_is_client(const struct kl_proxies *proxies, const struct kl_ip *reported,
                          const struct kl_ip *by);

/* The start of the text that stands for a client whose proxy has not reported it. The text is no
 * address, so it matches no firewall rule, also on a node of an earlier release. */
#define KL_PROXY_UNREPORTED "via "
/* Writes that text, such as "via 10.0.0.10:5000", to `out`, which has KL_IP_TEXT_SIZE bytes. */
void kl_proxies_format_unreported(const struct kl_ip *proxy, uint16_t port, char *out);
/* Returns the proxy's address in such a text, and any other text unchanged. */
const char *kl_proxies_last_known(const char *remote);

struct kl_proxy_header {
    size_t len; /* The header's length in bytes, or 0 if the input does not begin with one. */
    /* False if the header names no TCP client, as in a proxy's health check. */
    bool has_client;
    struct kl_ip client;
    uint16_t port;
};

/* Parses the first bytes of a connection. Returns KL_NOT_FOUND if more bytes are needed, which is
 * never so for KL_PROXY_HEADER_MAX bytes; KL_TOO_LARGE; or KL_INVALID_ARGUMENT if they begin like a
 * header and are malformed. */
KL_MUST_USE enum kl_status kl_proxy_header_parse(struct kl_bytes in, struct kl_proxy_header *out);

#endif
