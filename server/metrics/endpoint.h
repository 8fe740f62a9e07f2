/*
 * Serves /metrics, /livez, /readyz, /emergencyz and the revocation lists below /crl/ over plain
 * HTTP, one request per connection.
 *
 * The endpoint has its own thread and sockets, so that it still answers when the connection slots
 * or memory of common/net are exhausted. Its clients are not authenticated, so it allows
 * KL_METRICS_CONNS_MAX connections, evicts the oldest at that limit, and closes each after
 * KL_METRICS_EXCHANGE_MS.
 */
#ifndef KL_METRICS_ENDPOINT_H
#define KL_METRICS_ENDPOINT_H

#include "server/metrics/exposition.h"
#include "server/runtime/clock.h"

struct kl_endpoint;
struct kl_download; /* A request for a revocation list that is waiting for its response. */

struct kl_endpoint_options {
    const char *address; /* The "host:port" to listen on; port 0 selects a free port. */
    const struct kl_clock *clock;
    /* The callbacks run on the endpoint's thread and must not wait for a disk or another node.
     * When `ready` or `readable` returns false, it writes the reason to `why`. */
    void (*expose)(void *arg, struct kl_exposition *e);
    bool (*ready)(void *arg, char *why, size_t why_len);
    /* Returns true if the node is ready or serves emergency reads. */
    bool (*readable)(void *arg, char *why, size_t why_len);
    /* Starts to fetch a list, and calls kl_download_end() exactly once. `path` is the borrowed rest
     * after "/crl/". If this is NULL, the endpoint serves no lists. */
    void (*download)(void *arg, const char *path, struct kl_download *download);
    void *arg;
};

/* Ends a download with the list if `status` is KL_OK, with 404 for KL_NOT_FOUND, and otherwise with
 * 503. Any thread may call it until the endpoint is freed. It copies `der` and does not block. */
void kl_download_end(struct kl_download *download, enum kl_status status, struct kl_bytes der);

/* Starts the endpoint. Returns KL_IO or KL_NO_MEMORY, with a message in err, on failure. */
KL_MUST_USE enum kl_status kl_endpoint_new(const struct kl_endpoint_options *options,
                                           struct kl_endpoint **out, char *err, size_t err_len);
uint16_t kl_endpoint_port(const struct kl_endpoint *endpoint);
/* Waits for a running callback, closes all connections and frees the endpoint, which may be
 * NULL. */
void kl_endpoint_free(struct kl_endpoint *endpoint);

#endif
