/* Implements name_cache.h with one background lookup for each name and address family. */
#include "common/net/name_cache.h"

#include "common/alloc.h"
#include "common/net/conn.h"
#include "common/net/lookup.h"

#include <stdio.h>

enum { NAMES_MAX = 2 * KL_NODES_MAX };

struct name_family {
    struct kl_lookup *lookup; /* NULL unless a lookup is in progress. */
    uint64_t started_ms;
    bool ended;  /* At least one lookup has ended. */
    bool failed; /* The latest one found no address. */
    struct kl_addresses known;
};

struct cached_name {
    char host[KL_NET_HOST_MAX + 1];
    uint64_t used; /* The value of kl_name_cache.uses at the last use. */
    struct name_family v4, v6;
};

struct kl_name_cache {
    struct kl_net *net;
    uint64_t uses;
    struct cached_name names[NAMES_MAX];
};

enum kl_status kl_name_cache_new(struct kl_net *net, struct kl_name_cache **out)
{
    struct kl_name_cache *cache = kl_calloc(1, sizeof *cache);

    if (cache == NULL) {
        return KL_NO_MEMORY;
    }
    cache->net = net;
    *out = cache;
    return KL_OK;
}

static void end_lookup(struct name_family *family)
{
    if (family->lookup != NULL) {
        kl_lookup_free(family->lookup, false);
        family->lookup = NULL;
    }
}

static void forget(struct cached_name *name)
{
    end_lookup(&name->v4);
    end_lookup(&name->v6);
    *name = (struct cached_name){.used = 0};
}

void kl_name_cache_free(struct kl_name_cache *cache)
{
    for (size_t i = 0; cache != NULL && i < NAMES_MAX; i++) {
        forget(&cache->names[i]);
    }
    kl_free(cache);
}

/* Returns the host's entry. A new one replaces the least recently used. */
static struct cached_name *entry_of(struct kl_name_cache *cache, const char *host)
{
    struct cached_name *oldest = &cache->names[0];

    for (size_t i = 0; i < NAMES_MAX; i++) {
        if (strcmp(cache->names[i].host, host) == 0) {
            return &cache->names[i];
        }
        oldest = cache->names[i].used < oldest->used ? &cache->names[i] : oldest;
    }
    forget(oldest);
    (void)snprintf(oldest->host, sizeof oldest->host, "%s", host);
    return oldest;
}

/* Compares answers as sets, so that a name server that rotates them does not reorder the dials. */
static bool same_addresses(const struct kl_addresses *a, const struct kl_addresses *b)
{
    size_t shared = 0;

    for (size_t i = 0; i < a->n; i++) {
        for (size_t k = 0; k < b->n; k++) {
            shared += memcmp(&a->ips[i], &b->ips[k], sizeof a->ips[i]) == 0;
        }
    }
    return shared == a->n && shared == b->n;
}

static void refresh(const struct kl_name_cache *cache, struct cached_name *name, bool v6,
                    uint64_t now_ms, unsigned age_ms)
{
    struct name_family *family = v6 ? &name->v6 : &name->v4;
    struct kl_addresses found;

    if (family->lookup != NULL && kl_lookup_result(family->lookup, &found)) {
        end_lookup(family);
        family->ended = true;
        family->failed = found.n == 0;
        if (!family->failed && !same_addresses(&found, &family->known)) {
            family->known = found;
        }
    }
    if (family->lookup == NULL && (!family->ended || now_ms >= family->started_ms + age_ms)) {
        family->lookup = kl_lookup_start(cache->net->poller, name->host, v6);
        family->started_ms = now_ms;
    }
}

/* Appends the addresses that `out` does not have yet; /etc/hosts can repeat one. */
static void append(const struct kl_addresses *known, uint16_t port, struct kl_resolved_name *out)
{
    for (size_t i = 0; i < known->n && out->n < KL_RESOLVED_MAX; i++) {
        size_t first = 0;

        kl_ip_format_remote(&known->ips[i], port, out->addresses[out->n]);
        while (strcmp(out->addresses[first], out->addresses[out->n]) != 0) {
            first++;
        }
        out->n += first == out->n;
    }
}

void kl_name_cache_get(struct kl_name_cache *cache, const char *address, uint64_t now_ms,
                       unsigned age_ms, struct kl_resolved_name *out)
{
    char host[KL_NET_HOST_MAX + 1];
    struct cached_name *name;
    uint16_t port;
    bool v6;

    out->n = 0;
    out->failing = kl_address_split(address, host, &port) != KL_OK;
    if (out->failing) {
        return;
    }
    /* The colon also finds an IPv6 address with a zone. */
    if (kl_address_literal(host, &v6) || strchr(host, ':') != NULL) {
        (void)snprintf(out->addresses[out->n++], KL_RESOLVED_TEXT_SIZE, "%s", address);
        return;
    }
    name = entry_of(cache, host);
    name->used = ++cache->uses;
    refresh(cache, name, false, now_ms, age_ms);
    refresh(cache, name, true, now_ms, age_ms);
    append(&name->v4.known, port, out);
    append(&name->v6.known, port, out);
    out->failing = name->v4.failed && name->v6.failed;
}
