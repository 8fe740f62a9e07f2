/*
 * Writes, expires and reads the event feed. Events are keyed by vault, so reading one vault's feed
 * does not scan the others.
 *
 * Each log entry also writes an index record. These sort by age, and are used to remove old events:
 *
 *   time_ms(8) count(4), then for each event record: vault_id(16) n(4) end(1)
 *
 * n is the number of the record's last event, which is part of its key. `end` is an enum end. The
 * position of each vault's last removed event is kept, to tell whether a reader has missed any.
 * Event records and positions use the vault's feed index in place of the log index (feed.h).
 */
#include "server/core/records/events.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/move/departed.h"
#include "server/core/query/query.h"
#include "server/core/records/feed.h"

enum {
    TIME_LEN = 8,
    PLACE_LEN = 12,
    INDEX_AT = 2, /* the offset of the log index in the key of an index record */
    LEFT_KEY_LEN = INDEX_AT + PLACE_LEN,
    EVENTS_INDEX_AT = 2 + KL_ID_LEN, /* the offset of the log index in the key of an event record */
    EVENTS_KEY_LEN = EVENTS_INDEX_AT + PLACE_LEN,
    COUNT_AT = 8,
    HEAD = 12,
    ITEM_N_AT = KL_ID_LEN,
    ITEM_END_AT = ITEM_N_AT + 4,
    ITEM = ITEM_END_AT + 1,
};

enum end {
    END_NONE = 0,
    END_PURGED = 1, /* the record's last event is the purge of the vault */
    END_MOVED = 2,  /* the vault moved away; the item counts as an event but has no record */
};

static struct kl_event_place place_at(const uint8_t *p)
{
    return (struct kl_event_place){kl_get_be64(p), kl_get_be32(p + 8)};
}

static bool is_before(struct kl_event_place a, struct kl_event_place b)
{
    return a.index < b.index || (a.index == b.index && a.n < b.n);
}

/* ---- writing ---- */

static void latch(struct kl_txn *txn, enum kl_status st)
{
    txn->fault = txn->fault == KL_OK ? st : txn->fault;
}

/* Appends an event to the pending record. Concatenating packed protobuf messages merges their
 * repeated fields. */
static void append(struct kl_txn *txn, Kluis__Store__EventRecord *event)
{
    Kluis__Store__EventsRecord one = KLUIS__STORE__EVENTS_RECORD__INIT;
    uint8_t *p = NULL;
    enum kl_status st;

    one.events = &event;
    one.n_events = 1;
    st = kl_buf_grow(&txn->events, kluis__store__events_record__get_packed_size(&one), &p);
    if (st == KL_OK) {
        (void)kluis__store__events_record__pack(&one, p);
        txn->events_n++;
    }
    latch(txn, st);
}

/* Writes the index record that lists this entry's event records, keyed by the number of the last
 * event in them. */
static void write_left(struct kl_txn *txn)
{
    if (txn->left.len != 0) {
        kl_put_be64(txn->left.ptr, txn->time_ms);
        kl_txn_put(txn, kl_key_events_left(txn->index, txn->events_before),
                   kl_buf_bytes(&txn->left));
        kl_buf_clear(&txn->left);
    }
}

/* Adds an item for the entry's newest events to the index record. */
static void list_events(struct kl_txn *txn, struct kl_bytes vault_id, enum end end)
{
    static const uint8_t head[HEAD];
    const uint32_t n = txn->events_n - txn->events_before;
    uint8_t item[ITEM];

    if (txn->left.len == 0) {
        latch(txn, kl_buf_put(&txn->left, head, sizeof head));
    }
    memcpy(item, vault_id.ptr, KL_ID_LEN);
    kl_put_be32(item + ITEM_N_AT, txn->events_n);
    item[ITEM_END_AT] = (uint8_t)end;
    latch(txn, kl_buf_put(&txn->left, item, sizeof item));
    if (txn->fault != KL_OK) {
        return;
    }
    kl_put_be32(txn->left.ptr + COUNT_AT, kl_get_be32(txn->left.ptr + COUNT_AT) + n);
    txn->events_before = txn->events_n;
    txn->applied.events += n;
    if (txn->left.len >= KL_EVENTS_RECORD) {
        write_left(txn);
    }
}

static void write_events(struct kl_txn *txn, enum end end)
{
    const struct kl_bytes vault_id = kl_bytes_of(txn->events_of, KL_ID_LEN);
    struct kl_feed feed = {0};

    latch(txn, kl_feed_load(txn, vault_id, &feed));
    if (txn->fault != KL_OK) {
        return;
    }
    kl_put_be64(txn->events.ptr, txn->time_ms);
    kl_txn_put(txn, kl_key_events(vault_id, kl_feed_index(&feed, txn->index), txn->events_n),
               kl_buf_bytes(&txn->events));
    kl_buf_clear(&txn->events);
    list_events(txn, vault_id, end);
}

void kl_events_note_departure(struct kl_txn *txn, struct kl_bytes vault_id)
{
    if (txn->events.len != 0) {
        write_events(txn, END_NONE);
    }
    txn->events_n++;
    list_events(txn, vault_id, END_MOVED);
}

void kl_event_note(struct kl_txn *txn, enum kl_event_type type, struct kl_bytes vault_id,
                   uint32_t kind, const char *name, const Kluis__Store__VersionMeta *version)
{
    static const uint8_t head[TIME_LEN];
    Kluis__Store__EventRecord event = KLUIS__STORE__EVENT_RECORD__INIT;

    if (kl_log_level(txn) < KL_LEVEL_8) {
        return;
    }
    if (txn->events.len != 0 &&
        (txn->events.len >= KL_EVENTS_RECORD ||
         !kl_bytes_eq(vault_id, kl_bytes_of(txn->events_of, sizeof txn->events_of)))) {
        write_events(txn, END_NONE);
    }
    if (txn->events.len == 0) {
        memcpy(txn->events_of, vault_id.ptr, sizeof txn->events_of);
        latch(txn, kl_buf_put(&txn->events, head, sizeof head));
    }
    if (txn->fault != KL_OK) {
        return;
    }
    event.type = type;
    event.kind = kind;
    event.name = (char *)(uintptr_t)name; /* the cast is safe: packing only reads the name */
    if (version != NULL) {
        event.version_id = version->version_id;
        event.not_before_s = version->attributes == NULL ? 0 : version->attributes->not_before_s;
        event.expires_s = version->attributes == NULL ? 0 : version->attributes->expires_s;
    }
    append(txn, &event);
    if (type == KL_EVENT_PURGED && kind == KL_KIND_VAULT && txn->fault == KL_OK) {
        write_events(txn, END_PURGED);
    }
}

/* ---- removing ---- */

struct sweep {
    const struct kl_txn *txn;
    uint64_t until_ms; /* events newer than this time are kept, unless there is a surplus */
    uint64_t surplus;  /* the number of events above KL_EVENTS_MAX, removed regardless of age */
    struct kl_key keys[KL_EVENTS_SWEEP_MAX];
    size_t lens[KL_EVENTS_SWEEP_MAX]; /* the number of bytes in `items` that belong to each key */
    size_t keys_n;
    struct kl_buf items;
    uint64_t events;
    uint64_t next_ms; /* the time of the oldest event that is kept; 0 if none is */
    enum kl_status st;
};

/* Returns true if one of the items belongs to a vault that is frozen for a move. The sweep waits
 * for the end of the freeze, because a change to that vault's events would delay the switch. */
static bool has_frozen(const struct kl_txn *txn, struct kl_bytes record)
{
    for (size_t at = HEAD; at < record.len; at += ITEM) {
        if (kl_feed_is_frozen(txn, kl_bytes_of(record.ptr + at, KL_ID_LEN))) {
            return true;
        }
    }
    return false;
}

static bool take_old(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct sweep *s = arg;

    if (key.len != LEFT_KEY_LEN || value.len < HEAD || (value.len - HEAD) % ITEM != 0) {
        s->st = KL_CORRUPT;
        return false;
    }
    if (s->keys_n == KL_EVENTS_SWEEP_MAX || s->items.len >= KL_EVENTS_RECORD ||
        (kl_get_be64(value.ptr) > s->until_ms && s->events >= s->surplus) ||
        has_frozen(s->txn, value)) {
        s->next_ms = kl_get_be64(value.ptr);
        return false;
    }
    s->st = kl_buf_put(&s->items, value.ptr + HEAD, value.len - HEAD);
    s->lens[s->keys_n] = value.len - HEAD;
    s->keys[s->keys_n++] =
        kl_key_events_left(kl_get_be64(key.ptr + INDEX_AT), kl_get_be32(key.ptr + INDEX_AT + 8));
    s->events += kl_get_be32(value.ptr + COUNT_AT);
    return s->st == KL_OK;
}

static void remove_events(struct kl_txn *txn, uint64_t index, const uint8_t *item)
{
    const struct kl_bytes vault_id = kl_bytes_of(item, KL_ID_LEN);
    const uint32_t n = kl_get_be32(item + ITEM_N_AT);
    struct kl_feed feed = {0};
    uint8_t gone[PLACE_LEN];

    latch(txn, kl_feed_load(txn, vault_id, &feed));
    if (item[ITEM_END_AT] == END_MOVED) {
        latch(txn, kl_departed_expire(txn, vault_id, index));
    }
    if (item[ITEM_END_AT] == END_MOVED && feed.away && feed.start == index) {
        kl_feed_drop(txn, vault_id);
    }
    if (item[ITEM_END_AT] == END_MOVED || feed.away || index < feed.start) {
        return; /* the item is from a stay that has ended, and the move took its events along */
    }
    kl_txn_del(txn, kl_key_events(vault_id, kl_feed_index(&feed, index), n));
    if (item[ITEM_END_AT] == END_PURGED) {
        kl_txn_del(txn, kl_key_events_gone(vault_id));
        if (feed.stored) {
            kl_feed_drop(txn, vault_id);
        }
        return;
    }
    kl_put_be64(gone, kl_feed_index(&feed, index));
    kl_put_be32(gone + 8, n);
    kl_txn_put(txn, kl_key_events_gone(vault_id), kl_bytes_of(gone, sizeof gone));
}

static void remove_old(struct kl_txn *txn, const struct sweep *s)
{
    const uint8_t *item = s->items.ptr;

    for (size_t i = 0; i < s->keys_n; i++) {
        const uint64_t index = kl_get_be64(s->keys[i].bytes + INDEX_AT);

        for (size_t at = 0; at < s->lens[i]; at += ITEM, item += ITEM) {
            remove_events(txn, index, item);
        }
        kl_txn_del(txn, s->keys[i]);
        txn->applied.events_swept = index;
    }
}

bool kl_events_expired(const Kluis__Store__AppliedRecord *applied, uint64_t time_ms)
{
    return (applied->events != 0 && applied->events_due_ms <= time_ms) ||
           (applied->moved_events_due_ms != 0 && applied->moved_events_due_ms <= time_ms);
}

static bool sweep_is_due(const struct kl_txn *txn)
{
    const Kluis__Store__AppliedRecord *a = &txn->applied;

    return a->events != 0 && (txn->time_ms >= a->events_due_ms || a->events > KL_EVENTS_MAX);
}

static enum kl_status sweep(struct kl_txn *txn)
{
    Kluis__Store__AppliedRecord *a = &txn->applied;
    const uint64_t keep_ms = KL_EVENTS_KEEP_DAYS * txn->day_ms;
    const struct kl_key end = kl_key_events_left(UINT64_MAX, UINT32_MAX);
    struct sweep s = {.txn = txn,
                      .until_ms = txn->time_ms < keep_ms ? 0 : txn->time_ms - keep_ms,
                      .surplus = a->events > KL_EVENTS_MAX ? a->events - KL_EVENTS_MAX : 0,
                      .items = KL_BUF(4 * KL_EVENTS_RECORD),
                      .st = KL_OK};
    enum kl_status st;

    /* Start at the last swept entry, because the range before it holds only tombstones. */
    st = kl_txn_scan(txn, kl_key_events_left(a->events_swept, 0), end, take_old, &s);
    st = st == KL_OK ? s.st : st;
    if (st == KL_OK) {
        remove_old(txn, &s);
        a->events -= s.events < a->events ? s.events : a->events;
        a->events_due_ms = kl_time_add(s.next_ms, keep_ms);
    }
    kl_buf_wipe(&s.items);
    return st == KL_OK ? txn->fault : st;
}

enum kl_status kl_events_finish(struct kl_txn *txn)
{
    /* `first` is true if no events were stored before this log entry. */
    const bool first = txn->applied.events == txn->events_before;
    uint64_t day_ms;
    enum kl_status st;

    if (txn->events_n == 0 && txn->applied.events == 0 && txn->applied.moved_events_due_ms == 0) {
        return KL_OK;
    }
    st = kl_txn_day(txn, &day_ms);
    if (st != KL_OK) {
        /* A group without a GroupRecord has no event feed. */
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    if (txn->events.len != 0) {
        write_events(txn, END_NONE);
    }
    write_left(txn);
    if (first) {
        txn->applied.events_due_ms = kl_time_add(txn->time_ms, KL_EVENTS_KEEP_DAYS * day_ms);
    }
    st = txn->fault != KL_OK ? txn->fault : kl_feed_sweep(txn);
    return st == KL_OK && sweep_is_due(txn) ? sweep(txn) : st;
}

/* ---- reading ---- */

struct reader {
    struct kl_event_place after, *last;
    size_t looks;
    bool *more;
    kl_event_fn fn;
    void *arg;
    enum kl_status st;
};

/* Passes one event to the reader's callback. Returns false if the callback ends the list. */
static bool deliver(struct reader *r, struct kl_event_place place, uint64_t time_ms,
                    const Kluis__Store__EventRecord *event)
{
    if (!is_before(r->after, place)) {
        return true; /* the previous page already returned this event */
    }
    if (!r->fn(r->arg, place, time_ms, event)) {
        *r->more = true;
        return false;
    }
    *r->last = place;
    return true;
}

static bool read_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct reader *r = arg;
    Kluis__Store__EventsRecord *record = NULL;
    struct kl_event_place place;
    bool proceed = true;

    if (r->looks == 0) {
        *r->more = true;
        return false;
    }
    r->looks--;
    r->st = key.len != EVENTS_KEY_LEN || value.len < TIME_LEN
                ? KL_CORRUPT
                : kl_query_unpack(&kluis__store__events_record__descriptor,
                                  kl_bytes_of(value.ptr + TIME_LEN, value.len - TIME_LEN), &record);
    if (r->st != KL_OK) {
        return false;
    }
    /* The key holds the position of the record's last event. */
    place = place_at(key.ptr + EVENTS_INDEX_AT);
    place.n -= (uint32_t)record->n_events - 1;
    for (size_t i = 0; i < record->n_events && proceed; i++, place.n++) {
        proceed = deliver(r, place, kl_get_be64(value.ptr), record->events[i]);
    }
    kl_pb_wipe_free(&record->base, &kl_pb_allocator);
    return proceed;
}

/* Returns the smallest store key after `key`. Records are keyed by their last event, so a scan from
 * there starts at the first record with an unread event. */
static struct kl_key behind(struct kl_key key)
{
    key.bytes[key.len++] = 0;
    return key;
}

/* Returns KL_TOO_OLD if `place` is from before a cluster restore. */
static enum kl_status check_place(const struct kl_view *view, struct kl_bytes vault_id,
                                  struct kl_event_place place)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_event_place start = {.n = UINT32_MAX};
    struct kl_feed feed;
    enum kl_status st = kl_core_feed(view, vault_id, &feed);

    st = st == KL_OK ? kl_core_applied(view, NULL, &applied) : st;
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    /* The end of the last invalidated entry is the position of the empty feed after the restore. */
    start.index = kl_feed_lost(&feed, applied->events_gone);
    st = is_before(place, start) ? KL_TOO_OLD : KL_OK;
    kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    return st;
}

/* Advances *after from the start of the feed to the last removed event, because events that came
 * with a move may outlast later ones. Returns KL_TOO_OLD for any other position before it. */
static enum kl_status skip_removed(const struct kl_view *view, struct kl_bytes vault_id,
                                   struct kl_event_place *after)
{
    const struct kl_key key = kl_key_events_gone(vault_id);
    struct kl_buf gone = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = view->get(view->ctx, kl_key_bytes(&key), &gone);

    if (st == KL_OK && gone.len != PLACE_LEN) {
        st = KL_CORRUPT;
    } else if (st == KL_OK && after->index == 0) {
        *after = place_at(gone.ptr);
    } else if (st == KL_OK && is_before(*after, place_at(gone.ptr))) {
        st = KL_TOO_OLD;
    }
    kl_buf_wipe(&gone);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_core_events(const struct kl_view *view, struct kl_bytes vault_id,
                              struct kl_event_place *place, size_t looks, bool *more,
                              kl_event_fn fn, void *arg)
{
    const struct kl_key all = kl_key_events_of(vault_id);
    const struct kl_key to = kl_key_prefix_end(&all);
    struct reader r = {.after = *place,
                       .last = place,
                       .looks = looks,
                       .more = more,
                       .fn = fn,
                       .arg = arg,
                       .st = KL_OK};
    enum kl_status st = place->index == 0 ? KL_OK : check_place(view, vault_id, *place);

    *more = false;
    st = st == KL_OK ? skip_removed(view, vault_id, &r.after) : st;
    if (st == KL_OK) {
        const struct kl_key from = behind(kl_key_events(vault_id, r.after.index, r.after.n));

        st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), read_record, &r);
    }
    return st == KL_OK ? r.st : st;
}
