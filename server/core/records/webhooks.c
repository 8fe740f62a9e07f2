/* Maintains the index of webhooks, and reads webhooks and their backlogs (see webhooks.h). */
#include "server/core/records/webhooks.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/query/query.h"
#include "server/core/records/feed.h"

enum { INDEX = 'W', ID_END = 1 + KL_ID_LEN, PLACE_LEN = 12 };

void kl_webhook_index(struct kl_txn *txn, struct kl_key item, bool stored)
{
    struct kl_key key = item;

    if (item.len <= ID_END || item.bytes[0] != 'y' || item.bytes[ID_END] != KL_ITEM_WEBHOOK) {
        return;
    }
    key.bytes[0] = INDEX;
    key.len--;
    memcpy(key.bytes + ID_END, item.bytes + ID_END + 1, key.len - ID_END);
    if (stored) {
        kl_txn_put(txn, key, kl_bytes_str(""));
    } else {
        kl_txn_del(txn, key);
    }
}

struct walk {
    kl_webhook_fn fn;
    void *arg;
    enum kl_status st;
};

static bool visit(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct walk *w = arg;

    (void)value;
    if (key.len <= ID_END || key.len > ID_END + KL_OBJECT_NAME_MAX + 1 ||
        key.ptr[key.len - 1] != 0) {
        w->st = KL_CORRUPT;
        return false;
    }
    return w->fn(w->arg, kl_bytes_of(key.ptr + 1, KL_ID_LEN), (const char *)key.ptr + ID_END);
}

enum kl_status kl_core_webhooks(const struct kl_view *view, kl_webhook_fn fn, void *arg)
{
    const struct kl_key from = kl_key_family(INDEX);
    const struct kl_key to = kl_key_prefix_end(&from);
    struct walk w = {fn, arg, KL_OK};
    const enum kl_status st =
        view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), visit, &w);

    return st == KL_OK ? w.st : st;
}

enum kl_status kl_core_webhook(const struct kl_view *view, struct kl_bytes vault_id,
                               const char *name, struct kl_webhook *out)
{
    enum kl_status st;

    *out = (struct kl_webhook){NULL, NULL, NULL};
    st = kl_core_item(view, NULL, vault_id, KL_ITEM_WEBHOOK, name, &out->record);
    st = st == KL_OK && !kl_is_id(out->record->item_id) ? KL_CORRUPT : st;
    st = st == KL_OK ? kl_query_unpack(&kluis__item__webhook__descriptor,
                                       kl_pb_bytes(out->record->value), &out->value)
                     : st;
    st = st == KL_OK ? kl_core_vault(view, NULL, out->value->vault, KL_WANT_LIVE, &out->vault) : st;
    /* The items of a purged vault remain for a while, and a new vault may have its name. */
    return st == KL_VAULT_NOT_FOUND ||
                   (st == KL_OK && !kl_bytes_eq(kl_pb_bytes(out->vault->vault_id), vault_id))
               ? KL_NOT_FOUND
               : st;
}

void kl_webhook_done(struct kl_webhook *webhook)
{
    kl_pb_wipe_free((ProtobufCMessage *)webhook->value, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)webhook->record, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)webhook->vault, &kl_pb_allocator);
    *webhook = (struct kl_webhook){NULL, NULL, NULL};
}

/* Reads the feed index of the last applied entry, and the last one that a restore invalidated. */
static enum kl_status read_bounds(const struct kl_view *view, struct kl_bytes vault_id,
                                  uint64_t *lost, uint64_t *end)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_feed feed;
    enum kl_status st = kl_core_feed(view, vault_id, &feed);

    st = st == KL_OK ? kl_core_applied(view, NULL, &applied) : st;
    if (st == KL_OK) {
        *lost = kl_feed_lost(&feed, applied->events_gone);
        *end = kl_feed_index(&feed, applied->index);
        kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    }
    return st;
}

enum kl_status kl_core_feed_end(const struct kl_view *view, struct kl_bytes vault_id,
                                struct kl_event_place *out)
{
    uint64_t lost = 0;
    uint64_t end = 0;
    const enum kl_status st = read_bounds(view, vault_id, &lost, &end);

    /* The position names the next entry, because right after a restore the last one is lost. */
    *out = (struct kl_event_place){end + 1, 0};
    return st;
}

/* Moves the start of the backlog past the events that have expired. */
static enum kl_status skip_expired(const struct kl_view *view, struct kl_bytes vault_id,
                                   struct kl_backlog *backlog)
{
    const struct kl_key key = kl_key_events_gone(vault_id);
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = view->get(view->ctx, kl_key_bytes(&key), &value);

    st = st == KL_OK && value.len != PLACE_LEN ? KL_CORRUPT : st;
    if (st == KL_OK) {
        const struct kl_event_place gone = {kl_get_be64(value.ptr), kl_get_be32(value.ptr + 8)};

        backlog->gap = kl_place_is_before(backlog->after, gone);
        backlog->after = backlog->gap ? gone : backlog->after;
    }
    kl_buf_wipe(&value);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

struct counter {
    struct kl_backlog *backlog;
    uint32_t max;
};

static bool count(void *arg, struct kl_event_place place, uint64_t time_ms,
                  const Kluis__Store__EventRecord *event)
{
    const struct counter *c = arg;

    (void)place;
    (void)event;
    if (c->backlog->count == c->max) {
        return false;
    }
    if (c->backlog->count++ == 0) {
        c->backlog->oldest_ms = time_ms;
    }
    return true;
}

enum kl_status kl_core_backlog(const struct kl_view *view, struct kl_bytes vault_id,
                               struct kl_event_place cursor, uint32_t max, struct kl_backlog *out)
{
    struct counter counter = {out, max};
    uint64_t lost = 0;
    uint64_t end = 0;
    enum kl_status st = read_bounds(view, vault_id, &lost, &end);

    *out = (struct kl_backlog){.suspended = st == KL_OK && cursor.index <= lost};
    if (st != KL_OK || out->suspended) {
        return st;
    }
    out->after = cursor;
    st = skip_expired(view, vault_id, out);
    cursor = out->after;
    return st == KL_OK ? kl_core_events(view, vault_id, &cursor, (size_t)max + 1, &out->more, count,
                                        &counter)
                       : st;
}
