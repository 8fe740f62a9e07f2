/*
 * Stores how the events of moved vaults are numbered, and expires the events that came with them
 * (see feed.h). The records have these layouts:
 *
 *   h 3 vault_id(16)            the handover: origin(4) start(8) base(8) lost(8) log_id(4)
 *   h 4 vault_id(16)            struct kl_feed: away(1) origin(4) start(8) base(8) lost(8)
 *                               due_ms(8) log_id(4)
 *   h 5 due_ms(8) vault_id(16)  the expiry of copied events: base(8), then index(8) n(4) of the
 *                               last record that was removed
 *
 * The index by age in events.c lists only the events that this group's log produced. Copied events
 * have no entry there, so they cannot expire while they are staged.
 */
#include "server/core/records/feed.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/move/kind.h"

enum { HANDOVER = 3, FEED = 4, EXPIRY = 5 };
enum {
    PLACE_LEN = 12,
    FEED_LEN = 1 + 4 + 4 * 8 + 4,
    EXPIRY_LEN = 8 + PLACE_LEN,
    EXPIRY_KEY_LEN = 2 + 8 + KL_ID_LEN,
    EVENTS_KEY_LEN = 2 + KL_ID_LEN + PLACE_LEN,
    FROZEN_WAIT_MS = 1000, /* how long the expiry of a frozen vault's events is postponed */
};

/* ---- records ---- */

static struct kl_key key_of(uint8_t kind, struct kl_bytes vault_id)
{
    struct kl_key key = kl_key_events_gone(vault_id);

    key.bytes[1] = kind;
    return key;
}

struct kl_key kl_key_feed_handover(struct kl_bytes vault_id)
{
    return key_of(HANDOVER, vault_id);
}

/* Returns the key of an expiry record or, with an empty id, the prefix of those due at due_ms. */
static struct kl_key expiry_key(uint64_t due_ms, struct kl_bytes vault_id)
{
    struct kl_key key = {.bytes = {'h', EXPIRY}, .len = 2 + 8 + vault_id.len};

    kl_put_be64(key.bytes + 2, due_ms);
    if (vault_id.len != 0) {
        memcpy(key.bytes + 2 + 8, vault_id.ptr, KL_ID_LEN);
    }
    return key;
}

/* Decodes the result of reading a feed record, whose status is `found`. */
static enum kl_status decode(enum kl_status found, struct kl_bytes value, struct kl_feed *out)
{
    if (found == KL_NOT_FOUND) {
        *out = (struct kl_feed){.start = 1};
        return KL_OK;
    }
    if (found != KL_OK || value.len != FEED_LEN) {
        return found == KL_OK ? KL_CORRUPT : found;
    }
    *out = (struct kl_feed){.stored = true,
                            .away = value.ptr[0] != 0,
                            .origin = kl_get_be32(value.ptr + 1),
                            .start = kl_get_be64(value.ptr + 5),
                            .base = kl_get_be64(value.ptr + 13),
                            .lost = kl_get_be64(value.ptr + 21),
                            .due_ms = kl_get_be64(value.ptr + 29),
                            .log_id = kl_get_be32(value.ptr + 37)};
    return KL_OK;
}

static void store(struct kl_txn *txn, struct kl_bytes vault_id, const struct kl_feed *feed)
{
    uint8_t value[FEED_LEN] = {feed->away};

    kl_put_be32(value + 1, feed->origin);
    kl_put_be64(value + 5, feed->start);
    kl_put_be64(value + 13, feed->base);
    kl_put_be64(value + 21, feed->lost);
    kl_put_be64(value + 29, feed->due_ms);
    kl_put_be32(value + 37, feed->log_id);
    kl_txn_put(txn, key_of(FEED, vault_id), kl_bytes_of(value, sizeof value));
}

enum kl_status kl_core_feed(const struct kl_view *view, struct kl_bytes vault_id,
                            struct kl_feed *out)
{
    const struct kl_key key = key_of(FEED, vault_id);
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = view->get(view->ctx, kl_key_bytes(&key), &value);

    st = decode(st, kl_buf_bytes(&value), out);
    kl_buf_wipe(&value);
    return st;
}

enum kl_status kl_feed_load(struct kl_txn *txn, struct kl_bytes vault_id, struct kl_feed *out)
{
    struct kl_bytes value = {NULL, 0};
    const enum kl_status st = kl_log_level(txn) < KL_LEVEL_14
                                  ? KL_NOT_FOUND
                                  : kl_txn_get(txn, key_of(FEED, vault_id), &value);

    return decode(st, value, out);
}

void kl_feed_drop(struct kl_txn *txn, struct kl_bytes vault_id)
{
    kl_txn_del(txn, key_of(FEED, vault_id));
}

/* ---- the steps of a move ---- */

static enum kl_status own_log_id(const struct kl_view *view, uint32_t *out)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(view, NULL, &group);

    if (st == KL_OK) {
        *out = group->cluster_id.len < 4 ? 0 : kl_get_be32(group->cluster_id.data);
        kl_pb_wipe_free(&group->base, &kl_pb_allocator);
    }
    return st;
}

enum kl_status kl_feed_handover(const struct kl_view *view, struct kl_bytes vault_id,
                                uint8_t out[KL_FEED_HANDOVER_LEN])
{
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_feed feed;
    enum kl_status st = kl_core_feed(view, vault_id, &feed);

    st = st == KL_OK && feed.origin == 0 ? own_log_id(view, &feed.log_id) : st;
    st = st == KL_OK ? kl_core_applied(view, NULL, &applied) : st;
    if (st == KL_OK) {
        kl_put_be32(out, feed.origin);
        kl_put_be64(out + 4, feed.start);
        kl_put_be64(out + 12, feed.base);
        kl_put_be64(out + 20, kl_feed_lost(&feed, applied->events_gone));
        kl_put_be32(out + 28, feed.log_id);
        kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    }
    return st;
}

bool kl_feed_is_frozen(const struct kl_txn *txn, struct kl_bytes vault_id)
{
    const Kluis__Log__MoveState *move = kl_move_of(txn, vault_id);

    return move != NULL && move->phase == KL_MOVE_PHASE(COPYING) &&
           kl_move_is_still(move, txn->time_ms);
}

/* The index by age still lists the vault's events, and the vault may come back before they expire.
 * The record that says "away" keeps that index from removing them until it lists none. */
enum kl_status kl_feed_leave(struct kl_txn *txn, struct kl_bytes vault_id)
{
    const struct kl_feed away = {.away = true, .start = txn->index};
    struct kl_feed feed;
    enum kl_status st = kl_feed_load(txn, vault_id, &feed);

    if (st == KL_OK) {
        if (feed.due_ms != 0) {
            kl_txn_del(txn, expiry_key(feed.due_ms, vault_id));
        }
        kl_events_note_departure(txn, vault_id);
        store(txn, vault_id, &away);
    }
    return st;
}

static void schedule(struct kl_txn *txn, struct kl_bytes vault_id, uint64_t due_ms,
                     const uint8_t expiry[EXPIRY_LEN])
{
    uint64_t *first_ms = &txn->applied.moved_events_due_ms;

    kl_txn_put(txn, expiry_key(due_ms, vault_id), kl_bytes_of(expiry, EXPIRY_LEN));
    *first_ms = *first_ms == 0 || due_ms < *first_ms ? due_ms : *first_ms;
}

enum kl_status kl_feed_arrive(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t source_group,
                              uint64_t switch_index)
{
    const uint64_t gone = txn->applied.events_gone;
    struct kl_feed feed = {.start = txn->index, .due_ms = kl_time_add(txn->time_ms, 1)};
    /* The handover is missing if a cluster restore has discarded all feeds during the move. The
     * source then uses its log indexes, which the restore raised as it did those of this group. */
    struct kl_feed source = {.start = 1, .lost = gone < switch_index ? gone : switch_index};
    uint8_t expiry[EXPIRY_LEN] = {0};
    struct kl_bytes handover;
    enum kl_status st = kl_txn_get(txn, kl_key_feed_handover(vault_id), &handover);

    if (st == KL_OK && handover.len == KL_FEED_HANDOVER_LEN) {
        source = (struct kl_feed){.origin = kl_get_be32(handover.ptr),
                                  .start = kl_get_be64(handover.ptr + 4),
                                  .base = kl_get_be64(handover.ptr + 12),
                                  .lost = kl_get_be64(handover.ptr + 20),
                                  .log_id = kl_get_be32(handover.ptr + 28)};
    } else if (st != KL_NOT_FOUND) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    feed.origin = source.origin != 0 ? source.origin : source_group;
    feed.base = kl_feed_index(&source, switch_index);
    feed.lost = source.lost;
    feed.log_id = source.log_id;
    kl_txn_del(txn, kl_key_feed_handover(vault_id));
    store(txn, vault_id, &feed);
    kl_put_be64(expiry, feed.base);
    schedule(txn, vault_id, feed.due_ms, expiry);
    return KL_OK;
}

enum kl_status kl_feed_inherit(struct kl_txn *txn, struct kl_bytes vault_id, struct kl_bytes new_id)
{
    struct kl_feed feed;
    enum kl_status st = kl_feed_load(txn, vault_id, &feed);

    if (st == KL_OK && feed.stored) {
        feed.due_ms = 0;
        store(txn, new_id, &feed);
    }
    return st;
}

/* ---- the expiry of copied events ---- */

/* Holds a copy of one expiry record. */
struct expiry {
    uint64_t due_ms; /* 0 = no record was found */
    uint8_t vault_id[KL_ID_LEN];
    uint8_t value[EXPIRY_LEN];
    enum kl_status st;
};

static bool take_expiry(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct expiry *e = arg;

    if (key.len != EXPIRY_KEY_LEN || value.len != EXPIRY_LEN) {
        e->st = KL_CORRUPT;
        return false;
    }
    e->due_ms = kl_get_be64(key.ptr + 2);
    memcpy(e->vault_id, key.ptr + 2 + 8, KL_ID_LEN);
    memcpy(e->value, value.ptr, EXPIRY_LEN);
    return false;
}

/* Collects the positions of one vault's expired event records. */
struct expired {
    uint64_t now_ms, keep_ms;
    uint8_t places[KL_EVENTS_SWEEP_MAX][PLACE_LEN];
    size_t n, max;
    uint64_t next_ms; /* when the oldest remaining record is due; 0 = none remains */
    enum kl_status st;
};

static bool take_expired(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct expired *x = arg;
    uint64_t due_ms;

    if (key.len != EVENTS_KEY_LEN || value.len < 8) {
        x->st = KL_CORRUPT;
        return false;
    }
    due_ms = kl_time_add(kl_get_be64(value.ptr), x->keep_ms);
    if (due_ms > x->now_ms || x->n == x->max) {
        x->next_ms = due_ms > x->now_ms ? due_ms : x->now_ms;
        return false;
    }
    memcpy(x->places[x->n++], key.ptr + key.len - PLACE_LEN, PLACE_LEN);
    return true;
}

static struct kl_key events_at(struct kl_bytes vault_id, const uint8_t place[PLACE_LEN])
{
    return kl_key_events(vault_id, kl_get_be64(place), kl_get_be32(place + 8));
}

/* Records the position of the last removed event, unless a later event was removed before it. */
static enum kl_status note_gone(struct kl_txn *txn, struct kl_bytes vault_id,
                                const uint8_t place[PLACE_LEN])
{
    struct kl_bytes gone;
    enum kl_status st = kl_txn_get(txn, kl_key_events_gone(vault_id), &gone);

    if (st == KL_OK && gone.len != PLACE_LEN) {
        return KL_CORRUPT;
    }
    if (st == KL_NOT_FOUND ||
        (st == KL_OK && kl_bytes_cmp(gone, kl_bytes_of(place, PLACE_LEN)) < 0)) {
        kl_txn_put(txn, kl_key_events_gone(vault_id), kl_bytes_of(place, PLACE_LEN));
        return KL_OK;
    }
    return st;
}

/* Removes up to *budget expired records of the vault that `e` names, and schedules the rest. The
 * feed has no record if the vault has been purged. */
static enum kl_status expire(struct kl_txn *txn, struct expiry *e, size_t *budget)
{
    const struct kl_bytes vault_id = kl_bytes_of(e->vault_id, KL_ID_LEN);
    uint8_t *cursor = e->value + 8;
    struct expired x = {.now_ms = txn->time_ms,
                        .keep_ms = KL_EVENTS_KEEP_DAYS * txn->day_ms,
                        .max = *budget,
                        .st = KL_OK};
    struct kl_feed feed;
    enum kl_status st = kl_feed_load(txn, vault_id, &feed);

    if (st == KL_OK && kl_feed_is_frozen(txn, vault_id)) {
        x.next_ms = kl_time_add(txn->time_ms, FROZEN_WAIT_MS);
    } else if (st == KL_OK) {
        st = kl_txn_scan(txn, events_at(vault_id, cursor),
                         kl_key_events(vault_id, kl_get_be64(e->value) + 1, 0), take_expired, &x);
        st = st == KL_OK ? x.st : st;
    }
    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 0; i < x.n; i++) {
        kl_txn_del(txn, events_at(vault_id, x.places[i]));
        memcpy(cursor, x.places[i], PLACE_LEN);
    }
    *budget -= x.n == 0 ? 1 : x.n;
    kl_txn_del(txn, expiry_key(e->due_ms, vault_id));
    if (x.next_ms != 0) {
        schedule(txn, vault_id, x.next_ms, e->value);
    }
    if (!feed.stored) {
        return KL_OK;
    }
    feed.due_ms = x.next_ms;
    store(txn, vault_id, &feed);
    return x.n == 0 ? KL_OK : note_gone(txn, vault_id, cursor);
}

enum kl_status kl_feed_sweep(struct kl_txn *txn)
{
    const struct kl_bytes none = {NULL, 0};
    uint64_t *first_ms = &txn->applied.moved_events_due_ms;
    size_t budget = KL_EVENTS_SWEEP_MAX;
    enum kl_status st = KL_OK;

    while (st == KL_OK && budget > 0 && *first_ms != 0 && *first_ms <= txn->time_ms) {
        struct expiry e = {.st = KL_OK};

        /* Start at the earliest due time, because the range before it holds only tombstones. */
        st = kl_txn_scan(txn, expiry_key(*first_ms, none), expiry_key(UINT64_MAX, none),
                         take_expiry, &e);
        st = st == KL_OK ? e.st : st;
        *first_ms = e.due_ms;
        if (st == KL_OK && e.due_ms != 0 && e.due_ms <= txn->time_ms) {
            st = expire(txn, &e, &budget);
        }
    }
    return st == KL_OK ? txn->fault : st;
}
