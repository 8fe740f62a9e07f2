/*
 * Resolves host names in the background. This header is private to common/net.
 *
 * Only getaddrinfo() knows all of the system's name services, and it has no deadline. Each lookup
 * therefore has a thread, which exists until kl_lookup_free().
 */
#ifndef KL_NET_LOOKUP_H
#define KL_NET_LOOKUP_H

#include "common/net/socket.h"

struct kl_lookup;

enum { KL_LOOKUP_ADDRESSES_MAX = 8 };
struct kl_addresses {
    struct kl_ip ips[KL_LOOKUP_ADDRESSES_MAX];
    size_t n; /* 0 if the name did not resolve. */
};

/* Starts looking for the host's addresses of one family, and wakes the poller when it has ended.
 * Returns NULL if memory or threads have run out. */
struct kl_lookup *kl_lookup_start(struct kl_poller *poller, const char *host, bool v6);
bool kl_lookup_is_for(const struct kl_lookup *lookup, const char *host, bool v6);
/* Returns false while the lookup is in progress. */
bool kl_lookup_result(const struct kl_lookup *lookup, struct kl_addresses *out);
/* Ends the lookup and its thread. This takes up to KL_LOOKUP_SETTLE_MS if it is in progress,
 * or until the resolver gives up if the process cannot cancel threads.
 * `inherited` says that the thread stayed behind in the parent process. */
void kl_lookup_free(struct kl_lookup *lookup, bool inherited);

#endif
