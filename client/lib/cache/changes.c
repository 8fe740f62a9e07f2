/*
 * Invalidates the entries of the cache after events, writes of this client, refusals and logins.
 *
 * A node refuses a whole list of filters if the principal may not read one of its secrets. An entry
 * therefore gets its filter only after a fetch has succeeded. No event is lost meanwhile, because
 * the feed stays at its position from before that fetch, or else invalidates the entry.
 */
#include "client/lib/cache/parts.h"

enum { FOLLOWERS_MAX = 64 }; /* Each keeps a call waiting, which other calls must have room for. */

enum effect {
    OUTDATE, /* The value may have changed. It remains the last value for an outage. */
    EVICT,   /* The value must never be served again. */
};

/* Stops serving an entry and its fetches in progress. Returns true if that changed anything. */
static bool invalidate(struct kl_cache *cache, struct kl_cache_entry *e, enum effect effect)
{
    bool changed = e->fresh || (effect == EVICT && e->value != NULL);

    for (struct kl_cache_fetch *f = LIST_FIRST(&e->fetches); f != NULL;
         f = LIST_NEXT(f, in_entry)) {
        changed |= f->sent_us != 0 && !f->invalid;
        f->invalid = f->sent_us != 0;
    }
    e->fresh = false;
    e->changed_us = kl_client_now_us();
    if (effect == EVICT) {
        kl_cache_wipe(cache, e);
    }
    return changed;
}

/* Invalidates an entry and fetches it again. */
static void renew(struct kl_cache *cache, struct kl_cache_entry *e, enum effect effect)
{
    if (invalidate(cache, e, effect) || e->known) {
        kl_cache_refresh(cache, e);
    }
}

/* Evicts an entry that is probably not readable now, so it is not fetched again at once. */
static void withdraw(struct kl_cache *cache, struct kl_cache_entry *e)
{
    if (invalidate(cache, e, EVICT)) {
        kl_cache_schedule_retry(cache, e);
    }
}

/* Withdraws the entries of a vault, or all entries if `vault` is NULL. */
static void withdraw_all(struct kl_cache *cache, const char *vault)
{
    for (struct kl_cache_entry *e = TAILQ_FIRST(&cache->used); e != NULL;
         e = TAILQ_NEXT(e, by_use)) {
        if (vault == NULL || strcmp(e->key.vault, vault) == 0) {
            withdraw(cache, e);
        }
    }
}

/* ---------------------------------------------------------------- events */

static bool ends_with(const char *text, const char *end)
{
    const size_t n = strlen(text), end_n = strlen(end);

    return n >= end_n && strcmp(text + n - end_n, end) == 0;
}

static void take_event(struct kl_cache *cache, const char *vault, const struct kluis_event *event)
{
    const bool new_version = ends_with(event->type, "NewVersionCreated");
    const bool deletion = ends_with(event->type, "Deleted") || ends_with(event->type, "Purged");
    const bool disabled = ends_with(event->type, "VersionDisabled");
    struct kl_cache_key key;

    if (ends_with(event->type, "NearExpiry") || ends_with(event->type, "Expired") ||
        !kl_cache_key(vault, event->name, NULL, &key)) {
        return;
    }
    for (struct kl_cache_entry *e = kl_cache_next(cache, &key, NULL); e != NULL;
         e = kl_cache_next(cache, &key, e)) {
        const bool has_it = strcmp(e->held, event->version) == 0;

        if (!new_version || (e->key.version[0] == '\0' && !(e->fresh && has_it))) {
            renew(cache, e, deletion || (disabled && has_it) ? EVICT : OUTDATE);
        }
    }
}

static void take_events(struct kl_cache_feed *feed, const struct kluis_watch_report *report)
{
    const char *vault = TAILQ_FIRST(&feed->entries)->key.vault;
    bool replaced = false; /* The vault was created, recovered or restored. */

    for (size_t i = 0; i < report->events_n; i++) {
        replaced |= strcmp(report->events[i].kind, "vault") == 0;
        take_event(feed->cache, vault, &report->events[i]);
    }
    for (struct kl_cache_entry *e = TAILQ_FIRST(&feed->entries); e != NULL;
         e = TAILQ_NEXT(e, in_feed)) {
        if (replaced || report->missed) {
            renew(feed->cache, e, replaced ? EVICT : OUTDATE);
        } else if (!e->filtered && invalidate(feed->cache, e, OUTDATE)) {
            kl_cache_refresh(feed->cache, e); /* The position has moved without its filter. */
        }
    }
}

static void take_report(void *arg, const struct kluis_watch_report *report)
{
    struct kl_cache_feed *feed = arg;
    const enum kl_status st = (enum kl_status)report->status;

    if (st == KL_OK) {
        take_events(feed, report);
    } else if (st == KL_VAULT_NOT_FOUND || st == KL_VAULT_DELETED) {
        withdraw_all(feed->cache, TAILQ_FIRST(&feed->entries)->key.vault);
    } else if (feed->followed && (st == KL_FORBIDDEN || st == KL_UNAUTHENTICATED)) {
        /* The refusal does not say which secret it is for, so each one is fetched again. */
        for (struct kl_cache_entry *e = TAILQ_FIRST(&feed->entries); e != NULL;
             e = TAILQ_NEXT(e, in_feed)) {
            renew(feed->cache, e, EVICT);
        }
    }
    if (st == KL_OK || st == KL_FORBIDDEN || st == KL_UNAUTHENTICATED) {
        feed->followed = st == KL_OK;
    }
}

static size_t list_filters(void *arg, struct kluis_event_filter *out)
{
    struct kl_cache_feed *feed = arg;
    const struct kl_cache_entry *fetched = NULL;
    size_t n = 0;

    for (struct kl_cache_entry *e = TAILQ_FIRST(&feed->entries); e != NULL;
         e = TAILQ_NEXT(e, in_feed)) {
        e->filtered = e->watched;
        if (e->watched) {
            out[n++] = (struct kluis_event_filter){"secret", e->key.name};
        }
        fetched = LIST_EMPTY(&e->fetches) ? fetched : e;
    }
    if (n == 0 && fetched != NULL && kl_follower_is_starting(feed->follower)) {
        /* Even the call for the first position needs a filter, or else it needs more
         * permissions. */
        out[n++] = (struct kluis_event_filter){"secret", fetched->key.name};
    }
    return n;
}

static bool holds_position(void *arg)
{
    const struct kl_cache_feed *feed = arg;
    const struct kl_cache_entry *e = TAILQ_FIRST(&feed->entries);

    while (e != NULL && (e->filtered || (!e->watched && LIST_EMPTY(&e->fetches)))) {
        e = TAILQ_NEXT(e, in_feed);
    }
    return e != NULL && feed->followed;
}

/* Gives the feed a follower, unless it has one or the cache has too many. */
static void follow(struct kl_cache_feed *feed)
{
    static const struct kl_follower_owner owner = {list_filters, holds_position, take_report};
    struct kl_cache *cache = feed->cache;

    if (feed->follower == NULL && cache->followers_n < FOLLOWERS_MAX) {
        feed->follower =
            kl_follower_new(cache->client, TAILQ_FIRST(&feed->entries)->key.vault, &owner, feed);
        cache->followers_n += feed->follower != NULL;
    }
}

bool kl_cache_join_feed(struct kl_cache *cache, struct kl_cache_entry *e)
{
    struct kl_cache_feed *feed = LIST_FIRST(&cache->feeds);

    while (feed != NULL && (feed->entries_n == KLUIS_EVENT_FILTERS_MAX ||
                            strcmp(TAILQ_FIRST(&feed->entries)->key.vault, e->key.vault) != 0)) {
        feed = LIST_NEXT(feed, in_cache);
    }
    if (feed == NULL) {
        feed = kl_calloc(1, sizeof *feed);
        if (feed == NULL) {
            return false;
        }
        feed->cache = cache;
        TAILQ_INIT(&feed->entries);
        LIST_INSERT_HEAD(&cache->feeds, feed, in_cache);
    }
    e->feed = feed;
    TAILQ_INSERT_TAIL(&feed->entries, e, in_feed);
    feed->entries_n++;
    follow(feed);
    return true;
}

void kl_cache_leave_feed(struct kl_cache *cache, struct kl_cache_entry *e)
{
    struct kl_cache_feed *feed = e->feed;

    TAILQ_REMOVE(&feed->entries, e, in_feed);
    if (--feed->entries_n != 0) {
        return;
    }
    if (feed->follower != NULL) {
        kl_follower_stop(feed->follower);
        cache->followers_n--;
    }
    LIST_REMOVE(feed, in_cache);
    kl_free(feed);
}

void kl_cache_watch(struct kl_cache_entry *e)
{
    struct kl_cache_feed *feed = e->feed;
    bool was_watched = e->watched, recovered;

    e->watched = true;
    follow(feed);
    if (feed->follower == NULL) {
        return;
    }
    /* The first value after a refusal of all secrets suggests that the feed works again too. */
    recovered = kl_follower_has_failed(feed->follower);
    for (const struct kl_cache_entry *other = TAILQ_FIRST(&feed->entries);
         recovered && other != NULL; other = TAILQ_NEXT(other, in_feed)) {
        recovered = other->value == NULL;
    }
    if (!was_watched || recovered) {
        kl_follower_refilter(feed->follower, recovered);
    }
}

/* ---------------------------------------------------------------- refusals and logins */

void kl_cache_check_principal(struct kl_cache *cache)
{
    const unsigned principal = atomic_load(&cache->client->principal_version);

    if (principal == cache->principal) {
        return;
    }
    cache->principal = principal;
    for (struct kl_cache_entry *e = TAILQ_FIRST(&cache->used); e != NULL;
         e = TAILQ_NEXT(e, by_use)) {
        (void)invalidate(cache, e, EVICT);
        kl_cache_schedule(cache, e, 0);
        e->watched = false;
        e->feed->followed = false;
        if (e->feed->follower != NULL) {
            kl_follower_refilter(e->feed->follower, true);
        }
    }
}

bool kl_cache_refused(struct kl_cache *cache, const struct kl_cache_fetch *fetch, enum kl_status st)
{
    const struct kl_cache_key *key = &fetch->entry->key;
    const bool of_vault = st == KL_VAULT_NOT_FOUND || st == KL_VAULT_DELETED;
    const bool forbidden = st == KL_FORBIDDEN;

    if (!of_vault && !forbidden && st != KL_UNAUTHENTICATED && st != KL_NOT_FOUND &&
        st != KL_DELETED && st != KL_DISABLED && st != KL_NOT_ALLOWED) {
        return false;
    }
    if (fetch->invalid) { /* A later fetch decides about the other entries. */
        if (fetch->entry->as_of_us <= fetch->sent_us) {
            kl_cache_wipe(cache, fetch->entry);
        }
        return true;
    }
    if (of_vault || st == KL_UNAUTHENTICATED) {
        withdraw_all(cache, of_vault ? key->vault : NULL);
        return true;
    }
    for (struct kl_cache_entry *e = kl_cache_next(cache, key, NULL); e != NULL;
         e = kl_cache_next(cache, key, e)) {
        if (e == fetch->entry || forbidden || key->version[0] == '\0' ||
            strcmp(e->held, key->version) == 0) {
            withdraw(cache, e);
        }
        if (forbidden && e->watched) {
            e->watched = false;
            if (e->feed->follower != NULL) {
                kl_follower_refilter(e->feed->follower, true);
            }
        }
    }
    return true;
}

/* ---------------------------------------------------------------- this client's writes */

static bool take_varint(struct kl_bytes *in, uint64_t *out)
{
    *out = 0;
    for (unsigned shift = 0; in->len != 0 && shift < 64; shift += 7) {
        const uint8_t byte = *in->ptr++;

        in->len--;
        *out |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return true;
        }
    }
    return false;
}

/* Copies a string field of a packed message, or "" if it is absent. Returns false if the message or
 * the field is not as expected. Unpacking the message instead would copy the secret in it. */
static bool text_field(struct kl_bytes in, uint64_t field, char *out, size_t size)
{
    enum { VARINT = 0, DELIMITED = 2 };
    uint64_t tag, n;

    out[0] = '\0';
    while (in.len != 0) {
        if (!take_varint(&in, &tag) || !take_varint(&in, &n)) {
            return false;
        }
        if (tag % 8 == VARINT) {
            continue;
        }
        if (tag % 8 != DELIMITED || n > in.len || (tag / 8 == field && n >= size)) {
            return false;
        }
        if (tag / 8 == field) {
            memcpy(out, in.ptr, (size_t)n);
            out[n] = '\0';
        }
        in = kl_bytes_of(in.ptr + n, in.len - (size_t)n);
    }
    return true;
}

enum scope { NOTHING, SECRET, VAULT, ANYTHING };

/* Returns what a write can change, and sets *key for SECRET and VAULT. A method without a flag
 * may change permissions, or be one of a later release. */
static enum scope scope_of(const struct kl_call *call, struct kl_cache_key *key)
{
    const enum scope scope = (call->method_flags & KL_METHOD_CHANGES_SECRET) != 0  ? SECRET
                             : (call->method_flags & KL_METHOD_REMOVES_VAULT) != 0 ? VAULT
                             : (call->method_flags & KL_METHOD_KEEPS_SECRETS) != 0 ? NOTHING
                                                                                   : ANYTHING;
    const struct kl_bytes payload = kl_buf_bytes(&call->payload);
    char vault[sizeof key->vault], name[sizeof key->name] = "";

    if (scope == NOTHING || scope == ANYTHING) {
        return scope;
    }
    return text_field(payload, 1, vault, sizeof vault) &&
                   (scope == VAULT || text_field(payload, 2, name, sizeof name)) &&
                   kl_cache_key(vault, name, NULL, key)
               ? scope
               : ANYTHING;
}

uint64_t kl_cache_unsettled_us(const struct kl_cache *cache, const struct kl_cache_entry *e)
{
    const uint64_t us = cache->unsettled_us[e->key.hash % KL_CACHE_UNSETTLED];

    return us > cache->all_unsettled_us ? us : cache->all_unsettled_us;
}

void kl_cache_wrote(struct kluis_client *client, const struct kl_call *call)
{
    struct kl_cache *cache = atomic_load(&client->cache);
    const bool unknown = call->status != KL_OK && call->failure.outcome_unknown;
    const bool applied = call->status == KL_OK || unknown;
    struct kl_cache_key key = {0};
    const enum scope scope = cache == NULL ? NOTHING : scope_of(call, &key);

    /* A refused write to a secret, such as a failed condition, suggests an outdated value. */
    if (scope == NOTHING ||
        (!applied && (scope != SECRET || kl_status_info(call->status)->retry_safe))) {
        return;
    }
    (void)pthread_mutex_lock(&client->lock);
    cache->wrote_us = kl_client_now_us();
    if (unknown) {
        const uint64_t until_us = call->deadline_us + KL_CLOCK_SKEW_MS * 1000ull;
        uint64_t *slot = scope == SECRET ? &cache->unsettled_us[key.hash % KL_CACHE_UNSETTLED]
                                         : &cache->all_unsettled_us;

        *slot = until_us > *slot ? until_us : *slot;
    }
    if (scope == SECRET) {
        for (struct kl_cache_entry *e = kl_cache_next(cache, &key, NULL); e != NULL;
             e = kl_cache_next(cache, &key, e)) {
            renew(cache, e, applied ? EVICT : OUTDATE);
        }
    } else if (scope == VAULT) {
        withdraw_all(cache, key.vault);
    } else {
        for (struct kl_cache_entry *e = TAILQ_FIRST(&cache->used); e != NULL;
             e = TAILQ_NEXT(e, by_use)) {
            if (invalidate(cache, e, OUTDATE)) {
                kl_cache_schedule_retry(cache, e);
            }
        }
    }
    (void)pthread_mutex_unlock(&client->lock);
}
