/*
 * Remembers the addresses of host names, so that a running node never waits for DNS to dial a peer.
 * Lookups run in the background, and a failed one leaves the last answer in place. An outdated
 * address is safe to dial, because the certificate identifies the node.
 *
 * nng must not see these names. It passes every address, even a numeric one, through four resolver
 * threads, so a few unanswered lookups would block all dials.
 *
 * The caller serialises all calls for one cache.
 */
#ifndef KL_NET_NAME_CACHE_H
#define KL_NET_NAME_CACHE_H

#include "common/net/net.h"

struct kl_name_cache;

enum { KL_RESOLVED_MAX = 16, KL_RESOLVED_TEXT_SIZE = 80 };
struct kl_resolved_name {
    char addresses[KL_RESOLVED_MAX][KL_RESOLVED_TEXT_SIZE]; /* Each is "ip:port"; IPv4 is first. */
    size_t n;     /* 0 if the name has not resolved yet. */
    bool failing; /* The latest lookups found no address in either family. */
};

KL_MUST_USE enum kl_status kl_name_cache_new(struct kl_net *net, struct kl_name_cache **out);
/* Ends the lookups in progress. Call it before kl_net_free(). Accepts NULL. */
void kl_name_cache_free(struct kl_name_cache *cache);
/* Writes the last known addresses of "host:port" without waiting, and starts a lookup if the last
 * one began at least age_ms before the monotonic time now_ms. A numeric address stands for itself. */
void kl_name_cache_get(struct kl_name_cache *cache, const char *address, uint64_t now_ms,
                       unsigned age_ms, struct kl_resolved_name *out);

#endif
