/*
 * Estimates the size of a vault by reading the store in short steps, which may use different
 * snapshots. It visits every object and item, but only a sample of each object's versions. Deleted
 * objects count, and so does the content of an unfinished restore. The vault's events count too,
 * because they remain after a purge.
 */
#ifndef KL_CORE_QUERY_SIZE_H
#define KL_CORE_QUERY_SIZE_H

#include "server/core/core.h"
#include "server/core/records/store_keys.h"

struct kl_vault_size {
    uint64_t bytes;
    uint64_t event_bytes; /* The part of `bytes` that the events take. */
    /* The entry time at which enough events may have expired to change the size, or 0. */
    uint64_t outdated_ms;
    bool deleted;      /* The vault itself is deleted. */
    bool may_shrink;   /* It holds something that the cluster will remove automatically. */
    uint64_t versions; /* The highest number of versions of a live object, */
    char object[KL_OBJECT_NAME_MAX + 1]; /* and the name of that object. */
};

/* A measurement in progress. Start with a zeroed struct. */
struct kl_size_pass {
    struct kl_vault_size size;
    bool done;
    uint64_t first_event_ms, last_event_ms;
    unsigned range;     /* The number of key ranges that are finished. */
    struct kl_key next; /* The first key of the next step; empty at the start of a range. */
};

/* Reads a few hundred records at most. Returns KL_VAULT_NOT_FOUND or a fault. */
KL_MUST_USE enum kl_status kl_size_pass_step(struct kl_size_pass *pass, const struct kl_view *view,
                                             const char *name);
/* Updates size->versions and size->object with one object. */
void kl_vault_size_note_versions(struct kl_vault_size *size,
                                 const Kluis__Store__ObjectRecord *object);

#endif
