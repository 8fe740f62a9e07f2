/*
 * Declares what the rest of the library needs of the cache of secrets (kluis_cache.h).
 *
 * The client's lock protects all state of the cache, which has no lock of its own. The state is
 * consistent whenever that lock is free.
 */
#ifndef KL_CLIENT_CACHE_H
#define KL_CLIENT_CACHE_H

#include "client/lib/objects/objects.h"

struct kl_call;

/* Names the receiver of a read: `out` for a blocking one, or `done` for an asynchronous one. */
struct kl_cache_reader {
    struct kluis_secret **out;
    kluis_secret_fn done;
    void *arg;
};

/* Performs a whole public read and sets *status. Returns false, without any effect, if the read
 * must go to the cluster directly; that path also reports invalid arguments. `client` may be NULL.
 * The caller must not hold the lock. */
bool kl_cache_read(struct kluis_client *client, const struct kl_object *secret, uint32_t timeout_ms,
                   const struct kl_cache_reader *reader, enum kluis_status *status);
/* Invalidates the secrets that a finished write may have changed. It must run before the writer
 * learns the result. The caller must not hold the lock. */
void kl_cache_wrote(struct kluis_client *client, const struct kl_call *call);
/* Does the work that is due and returns true, or lowers *next_us to the time of the next work. Only
 * the timer thread calls it. The caller holds the lock, which is released meanwhile. */
bool kl_cache_on_timer(struct kluis_client *client, uint64_t *next_us);
/* Wipes and frees the cache, if there is one. It needs no lock and no thread, and calls no
 * callback, even if reads are in progress. */
void kl_cache_free(struct kluis_client *client);

#endif
