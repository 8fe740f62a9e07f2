/*
 * Declares the cache of secrets, which is off unless a program enables it. Include kluis.h instead
 * of this file.
 *
 * The cache answers kluis_secret_get() and kluis_secret_get_async(), also in their _ex forms. It
 * follows the event feed for the secrets that it holds, which needs no permission beyond reading
 * them. A change that causes no event, such as changing the tags or removing a role, takes effect
 * within the maximum age. The same holds for all changes if the feed cannot be read.
 *
 * - A cached read is not linearizable, but it sees each write of this client that has ended.
 * - A read with KLUIS_READ_QUORUM always makes a call of its own.
 * - Concurrent reads of a missing secret share one call, and each keeps its own deadline.
 * - A refusal, a deletion or a change of the client's principal evicts at once.
 * - kluis_last_served() describes the node that supplied the value. It sets `stale` and `age_ms` if
 *   the cluster is known to be unreachable, and for a read with KLUIS_READ_STALE.
 *
 * After a write with an unknown outcome, reads of that secret make calls until 10 s after the
 * write's deadline. A read with KLUIS_READ_STALE uses a cached value that was fetched within the
 * read's max_age_ms. Otherwise it asks a replica, which may lag behind this client's writes. Stale
 * and emergency answers never replace a newer value. An emergency answer counts for
 * kluis_emergency_seen() when a read of the program gets it, not when the cache fetches it.
 *
 * With outage_ms or on_new_version, the cache reads each of its secrets again shortly before the
 * maximum age. The audit log records these calls.
 */
#ifndef KLUIS_CACHE_H
#define KLUIS_CACHE_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* Receives the new current version of a secret, with its value. The secret is borrowed. The
 * callback runs where those of asynchronous calls do, and must not block. If versions follow each
 * other quickly, it may receive only the last one. It may receive a version again after a read has
 * returned an older one. */
typedef void (*kluis_version_fn)(void *arg, const struct kluis_secret *secret);

/* Describes a cache. It can grow like the structs of kluis_options.h. */
struct kluis_cache_options {
    size_t size; /* sizeof(struct kluis_cache_options) */
    /* The memory for secrets and their entries, 128 KiB to 1 GiB; 0 = 4 MiB. When it is full, the
     * secret that has not been read for longest is evicted. */
    size_t max_bytes;
    uint32_t max_age_ms; /* how long a value is used without a call; 0 = 300,000 */
    /* How long after its maximum age a value may still be served while the cluster is unreachable;
     * 0 = not at all. A read that has such a value waits for the cluster for at most a second. */
    uint32_t outage_ms;
    /* Reports each secret in the cache whose current version has changed, whether or not the
     * program reads it again. May be NULL. */
    kluis_version_fn on_new_version;
    void *arg;
};

/* Enables the client's cache until kluis_close(), which wipes it. `options` may be NULL for the
 * defaults. Returns KLUIS_ALREADY_EXISTS if the cache is enabled already. Never blocks. */
KLUIS_API enum kluis_status kluis_cache_enable(struct kluis_client *client,
                                               const struct kluis_cache_options *options);

#ifdef __cplusplus
}
#endif

#endif
