/*
 * Declares the internals of the cache. The caller of each function holds the client's lock.
 *
 *   store.c    the entries, their memory and their schedule
 *   changes.c  the events, writes, refusals and logins that invalidate entries
 *   cache.c    reads, and the calls that fetch secrets
 *
 * An entry outlives its value. It then remembers the last version that the application has seen, so
 * that the callback can report the next one.
 */
#ifndef KL_CLIENT_CACHE_PARTS_H
#define KL_CLIENT_CACHE_PARTS_H

#include "client/lib/cache/cache.h"
#include "client/lib/client.h"
#include "client/lib/dispatch.h"
#include "client/lib/vaults/follow.h"

#include <sys/queue.h>

enum {
    KL_CACHE_VERSION_SIZE = 2 * KL_ID_LEN + 1,
    KL_CACHE_UNSETTLED = 64, /* the slots of kl_cache.unsettled_us */
};

struct kl_cache_chunk;
struct kl_cache_waiter;
TAILQ_HEAD(kl_cache_entries, kl_cache_entry);
TAILQ_HEAD(kl_cache_fetches, kl_cache_fetch);
LIST_HEAD(kl_cache_entry_fetches, kl_cache_fetch);
LIST_HEAD(kl_cache_feeds, kl_cache_feed);

/* Identifies an entry. The strings are in lower case. */
struct kl_cache_key {
    uint32_t hash; /* of the vault and the name, so that a secret's versions share a bucket */
    char vault[KL_VAULT_NAME_MAX + 1];
    char name[KL_OBJECT_NAME_MAX + 1];
    char version[KL_CACHE_VERSION_SIZE]; /* "" = the current version */
};

/* The entries of one vault that share a list of event filters. */
struct kl_cache_feed {
    LIST_ENTRY(kl_cache_feed) in_cache;
    struct kl_cache *cache;
    struct kl_cache_entries entries; /* never empty */
    size_t entries_n;
    struct kl_follower *follower; /* NULL if the cache follows too many feeds */
    bool followed;                /* The feed was read, and has not been refused since. */
    uint64_t down_until_us;       /* Until this time, reads assume that an outage continues. */
};

/* One call for a secret, and the reads that wait for it. */
struct kl_cache_fetch {
    TAILQ_ENTRY(kl_cache_fetch) in_cache; /* in `unsent` or `sent` */
    LIST_ENTRY(kl_cache_fetch) in_entry;
    struct kl_cache_entry *entry;
    struct kl_cache_waiter *waiters;
    struct kluis_read read;
    uint64_t created_us, deadline_us;
    uint64_t send_by_us; /* It waits for the feed's first position until this time. */
    uint64_t sent_us;    /* 0 = not sent yet */
    bool background;
    bool invalid; /* Its answer may be outdated. It is not stored, and no more reads join it. */
};

struct kl_cache_entry {
    struct kl_cache_key key;
    struct kl_cache_entry *next; /* in its bucket */
    TAILQ_ENTRY(kl_cache_entry) by_use, in_feed, in_queue, in_news;
    struct kl_cache_feed *feed;
    struct kl_cache_entry_fetches fetches; /* the newest first */

    struct kl_cache_chunk *value; /* the bytes of a struct kluis_secret, or NULL */
    size_t size;
    uintptr_t base;                   /* the address that the pointers in those bytes assume */
    char held[KL_CACHE_VERSION_SIZE]; /* the version of the value */
    struct kluis_served source;       /* the node that supplied the value */
    uint64_t as_of_us;                /* The value includes all writes before this time. */
    bool emergency;                   /* An emergency read supplied it. */
    bool fresh;                       /* A leader supplied it, and no change is known. */

    bool known; /* A call has returned the secret at least once. */
    char
        seen[KL_CACHE_VERSION_SIZE]; /* the last version that was reported, or the first one read */
    uint64_t changed_us;             /* when the entry was last invalidated */
    uint64_t due_us;                 /* when it is refreshed or removed */
    unsigned failures;               /* consecutive failed fetches */
    bool watched;                    /* It belongs in the feed's filters. */
    bool filtered;                   /* The feed's last call had its filter. */
    bool queued, news;               /* It is in the cache's list of that name. */
};

struct kl_cache {
    struct kl_notice notice; /* must be the first member; it reports the entries in `news` */
    struct kluis_client *client;
    struct kluis_cache_options options; /* with the defaults filled in */
    unsigned principal;                 /* the principal_version that the values belong to */

    struct kl_cache_chunk *chunks; /* one mapping of max_bytes, which core dumps leave out */
    size_t chunks_touched;
    struct kl_cache_chunk *spare;
    size_t bytes; /* the size of all entries and of the chunks in use */
    struct kl_cache_entry **buckets;
    size_t buckets_n;                 /* a power of two */
    struct kl_cache_entries used;     /* all entries, the least recently read first */
    struct kl_cache_entries queue;    /* the entries to refresh now */
    struct kl_cache_entries news;     /* the entries that have a version to report */
    bool notifying;                   /* The notice is queued or running. */
    uint64_t sweep_us, rest_until_us; /* The next sweep is due at the later of these times. */

    struct kl_cache_feeds feeds;
    size_t followers_n;
    uint64_t wrote_us; /* when the last write of this client ended */
    /* A write with an unknown outcome may still be applied until these times. The array is indexed
     * by the hash of a key. The other member is for writes that name no secret. */
    uint64_t unsettled_us[KL_CACHE_UNSETTLED], all_unsettled_us;

    struct kl_cache_fetches unsent, sent;
    size_t background_n, waiters_n;
    uint64_t waiters_us;           /* when a waiting read may be due */
    struct kl_cache_waiter *ended; /* the reads to complete when the lock is released */
};

/* ---- store.c ---- */

/* Allocates an empty cache. Returns NULL if memory runs out. */
struct kl_cache *kl_cache_new(struct kluis_client *client,
                              const struct kluis_cache_options *options);
/* Wipes and frees a cache with its entries and feeds. */
void kl_cache_destroy(struct kl_cache *cache);
/* Builds a key. Returns false if a part is too long. `version` may be NULL. Needs no lock. */
bool kl_cache_key(const char *vault, const char *name, const char *version,
                  struct kl_cache_key *out);
/* Returns the entry that follows `after` (NULL = the first one) among those of the key's secret,
 * whatever their version. Returns NULL after the last one. */
struct kl_cache_entry *kl_cache_next(const struct kl_cache *cache, const struct kl_cache_key *key,
                                     const struct kl_cache_entry *after);
struct kl_cache_entry *kl_cache_find(const struct kl_cache *cache, const struct kl_cache_key *key);
/* Adds an entry without a value, evicting others if necessary. Returns NULL if there is no room. */
struct kl_cache_entry *kl_cache_add(struct kl_cache *cache, const struct kl_cache_key *key);
/* Frees an entry, unless a fetch or the callback still needs it. Returns true if it did. */
bool kl_cache_remove(struct kl_cache *cache, struct kl_cache_entry *e);
/* Replaces the value of an entry that has a fetch. Returns false, and leaves the entry without a
 * value, if there is no room. */
bool kl_cache_put(struct kl_cache *cache, struct kl_cache_entry *e,
                  const struct kluis_secret *secret, uint64_t as_of_us);
/* Returns a copy of the entry's value for kluis_secret_free(), or NULL if memory runs out. */
struct kluis_secret *kl_cache_copy(const struct kl_cache_entry *e);
/* Wipes the entry's value, if it has one. */
void kl_cache_wipe(struct kl_cache *cache, struct kl_cache_entry *e);
/* Queues the entry for a refresh. */
void kl_cache_refresh(struct kl_cache *cache, struct kl_cache_entry *e);
/* Sets the time at which the entry is refreshed, or removed if the options need no refreshes. */
void kl_cache_schedule(struct kl_cache *cache, struct kl_cache_entry *e, uint64_t due_us);
/* Schedules an entry that a leader has just answered for, in time for its maximum age. */
void kl_cache_schedule_usual(struct kl_cache *cache, struct kl_cache_entry *e, uint64_t as_of_us);
/* Schedules an entry whose fetch has failed, with a back-off. */
void kl_cache_schedule_retry(struct kl_cache *cache, struct kl_cache_entry *e);
/* Wipes the values that are too old for any read, and handles the entries that are due. It does
 * nothing unless a sweep is due. */
void kl_cache_sweep(struct kl_cache *cache, uint64_t now_us);

/* ---- changes.c ---- */

/* Assigns a new entry to a feed of its vault. Returns false if memory runs out. */
bool kl_cache_join_feed(struct kl_cache *cache, struct kl_cache_entry *e);
void kl_cache_leave_feed(struct kl_cache *cache, struct kl_cache_entry *e);
/* Adds an entry that the principal may read to its feed's filters. */
void kl_cache_watch(struct kl_cache_entry *e);
/* Evicts all values if the client's principal has changed. */
void kl_cache_check_principal(struct kl_cache *cache);
/* Evicts what a fetch's failure shows to be deleted or forbidden. Returns false for other
 * failures. */
bool kl_cache_refused(struct kl_cache *cache, const struct kl_cache_fetch *fetch,
                      enum kl_status st);
/* Returns the time until which a write with an unknown outcome may still change the entry. */
uint64_t kl_cache_unsettled_us(const struct kl_cache *cache, const struct kl_cache_entry *e);

#endif
