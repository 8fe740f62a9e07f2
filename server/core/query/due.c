/*
 * Finds the purges, garbage collections, expiry events and lifetime actions that are due. Their
 * store keys start with the due time, so the first record of each key family shows when to scan
 * again.
 */
#include "server/core/query/due.h"

#include "common/arena.h"
#include "server/core/level.h"
#include "server/core/move/apply.h"
#include "server/core/query/query.h"

#include "common/alloc.h"
#include "server/core/calendar.h"

struct due {
    const struct kl_view *view;
    Kluis__Log__MoveTable *moves;
    struct kl_arena arena;
    uint64_t from_ms; /* the due time at which the scan starts */
    uint64_t time_ms; /* the cluster time */
    uint64_t now_ms;  /* the same moment, in the time in which the scanned records are due */
    uint64_t next_ms; /* the first future due time that the scan found */
    size_t max;
    uint32_t budget; /* the most records that one Collect command may remove */
    size_t n;
    const ProtobufCMessageDescriptor *descriptor;
    bool (*fits)(const ProtobufCMessage *message, uint64_t at, struct kl_bytes key);
    ProtobufCMessage *items[KL_PURGE_BATCH_MAX];
    uint64_t due_ms[KL_PURGE_BATCH_MAX];
    enum kl_status st;
};

enum { TIME_AT = 1, TIME_END = 9 };
enum { MOVING_AGAIN_MS = 1000 }; /* how soon to look again at work that waits for a move */

static bool id_or_none(ProtobufCBinaryData id)
{
    return id.len == 0 || id.len == KL_ID_LEN;
}

/* Returns true if the record matches its store key. A mismatched record would be proposed forever,
 * because the state machine would never find it. */
static bool purge_fits(const ProtobufCMessage *message, uint64_t at, struct kl_bytes key)
{
    const Kluis__Store__PurgeRecord *r = (const Kluis__Store__PurgeRecord *)message;
    struct kl_key own;

    if (r->vault_id.len != KL_ID_LEN || r->kind > KL_KIND_CERTIFICATE ||
        strlen(r->name) > KL_OBJECT_NAME_MAX) {
        return false;
    }
    own = kl_key_purge(at, kl_bytes_of(r->vault_id.data, KL_ID_LEN), r->kind, r->name);
    return kl_bytes_eq(kl_key_bytes(&own), key);
}

static bool version_purge_fits(const ProtobufCMessage *message, uint64_t at, struct kl_bytes key)
{
    const Kluis__Store__PurgeRecord *r = (const Kluis__Store__PurgeRecord *)message;
    struct kl_key own;

    if (r->vault_id.len != KL_ID_LEN || r->object_id.len != KL_ID_LEN ||
        r->version_id.len != KL_ID_LEN) {
        return false;
    }
    own = kl_key_version_purge(at, kl_bytes_of(r->object_id.data, KL_ID_LEN),
                               kl_bytes_of(r->version_id.data, KL_ID_LEN));
    return kl_bytes_eq(kl_key_bytes(&own), key);
}

static bool garbage_fits(const ProtobufCMessage *message, uint64_t at, struct kl_bytes key)
{
    const Kluis__Store__GarbageRecord *r = (const Kluis__Store__GarbageRecord *)message;
    struct kl_key own;

    if (r->vault_id.len != KL_ID_LEN || !id_or_none(r->object_id) || r->not_before_ms != at) {
        return false;
    }
    own = kl_key_garbage(at, kl_bytes_of(r->vault_id.data, KL_ID_LEN),
                         kl_bytes_of(r->object_id.data, r->object_id.len));
    return kl_bytes_eq(kl_key_bytes(&own), key);
}

static bool expiring_fits(const ProtobufCMessage *message, uint64_t at, struct kl_bytes key)
{
    const Kluis__Store__DueRecord *r = (const Kluis__Store__DueRecord *)message;
    struct kl_key own;

    if (r->object_id.len == 0) { /* the backfill record of apply/expiry.c has no object */
        own = kl_key_expiring(at, kl_metadata_id(), KL_KIND_VAULT, "");
        return kl_bytes_eq(kl_key_bytes(&own), key);
    }
    if (r->vault_id.len != KL_ID_LEN || r->kind == KL_KIND_VAULT || r->kind > KL_KIND_CERTIFICATE ||
        strlen(r->name) > KL_OBJECT_NAME_MAX) {
        return false;
    }
    own = kl_key_expiring(at, kl_bytes_of(r->vault_id.data, KL_ID_LEN), r->kind, r->name);
    return kl_bytes_eq(kl_key_bytes(&own), key);
}

/* Returns true if a move keeps the vault's scheduled work from running now. */
static bool waits_for_move(const Kluis__Log__MoveTable *moves, ProtobufCBinaryData vault_id,
                           uint64_t now_ms)
{
    return kl_move_is_still(kl_move_in(moves, kl_pb_bytes(vault_id)), now_ms);
}

/* Returns the time from which an item that was due at `at` may be proposed. */
static uint64_t start_of(struct due *d, const ProtobufCMessage *item, uint64_t at)
{
    const bool purge = item->descriptor == &kluis__store__purge_record__descriptor;
    ProtobufCBinaryData vault_id;
    uint64_t delay_ms = 0;

    if (!purge && item->descriptor != &kluis__store__due_record__descriptor) {
        return at;
    }
    vault_id = purge ? ((const Kluis__Store__PurgeRecord *)item)->vault_id
                     : ((const Kluis__Store__DueRecord *)item)->vault_id;
    if (waits_for_move(d->moves, vault_id, d->time_ms)) {
        return kl_time_add(d->now_ms, MOVING_AGAIN_MS);
    }
    if (purge && d->now_ms - at < KL_CLOCK_SKEW_MS) {
        d->st = kl_move_purge_delay(d->view, kl_pb_bytes(vault_id), &delay_ms);
    }
    return kl_time_add(at, delay_ms);
}

static bool take_due(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct due *d = arg;
    uint64_t at;
    uint64_t start_ms;

    if (key.len < TIME_END) {
        d->st = KL_CORRUPT;
        return false;
    }
    at = kl_get_be64(key.ptr + TIME_AT);
    if (at > d->now_ms) {
        d->next_ms = at < d->next_ms ? at : d->next_ms;
        return false;
    }
    d->items[d->n] =
        protobuf_c_message_unpack(d->descriptor, &d->arena.allocator, value.len, value.ptr);
    if (d->items[d->n] == NULL || !d->fits(d->items[d->n], at, key)) {
        d->st = d->arena.no_memory ? KL_NO_MEMORY : KL_CORRUPT;
        return false;
    }
    start_ms = start_of(d, d->items[d->n], at);
    if (start_ms > d->now_ms) {
        d->next_ms = start_ms < d->next_ms ? start_ms : d->next_ms;
        if (d->n == 0) {
            kl_arena_reset(&d->arena); /* a large vault may have very many items to skip */
        }
    } else {
        d->due_ms[d->n++] = at;
    }
    /* Stop at a skipped item once there is work, so that the arena stays small. */
    return d->st == KL_OK && d->n < d->max && (d->n == 0 || start_ms <= d->now_ms);
}

static enum kl_status scan_family(const struct kl_view *view, char family, struct due *d)
{
    struct kl_key from = kl_key_family(family);
    struct kl_key to = kl_key_prefix_end(&from);
    enum kl_status st;

    kl_put_be64(from.bytes + TIME_AT, d->from_ms);
    from.len = TIME_END;
    d->n = 0;
    st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), take_due, d);
    return st != KL_OK ? st : d->st;
}

static enum kl_status pack(const Kluis__Log__Command *cmd, struct kl_buf *command)
{
    uint8_t *p = NULL;
    enum kl_status st;

    kl_buf_clear(command);
    st = kl_buf_grow(command, kluis__log__command__get_packed_size(cmd), &p);
    if (st == KL_OK) {
        (void)kluis__log__command__pack(cmd, p);
    }
    return st;
}

static enum kl_status pack_purge(struct due *d, struct kl_buf *command)
{
    Kluis__Log__PurgeDue purge = KLUIS__LOG__PURGE_DUE__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__PurgeRecord *items[KL_PURGE_BATCH_MAX];

    for (size_t i = 0; i < d->n; i++) {
        items[i] = (Kluis__Store__PurgeRecord *)d->items[i];
    }
    purge.items = items;
    purge.n_items = d->n;
    purge.due_ms = d->due_ms;
    purge.n_due_ms = d->n;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_PURGE_DUE;
    cmd.purge_due = &purge;
    return pack(&cmd, command);
}

static enum kl_status pack_collect(struct due *d, struct kl_buf *command)
{
    Kluis__Log__Collect collect = KLUIS__LOG__COLLECT__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__GarbageRecord *items[KL_PURGE_BATCH_MAX];

    for (size_t i = 0; i < d->n; i++) {
        items[i] = (Kluis__Store__GarbageRecord *)d->items[i];
    }
    collect.items = items;
    collect.n_items = d->n;
    collect.budget = d->budget;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_COLLECT;
    cmd.collect = &collect;
    return pack(&cmd, command);
}

static enum kl_status pack_expiry(struct due *d, struct kl_buf *command)
{
    Kluis__Log__ExpiryDue expiry = KLUIS__LOG__EXPIRY_DUE__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__DueRecord *items[KL_PURGE_BATCH_MAX];

    for (size_t i = 0; i < d->n; i++) {
        items[i] = (Kluis__Store__DueRecord *)d->items[i];
    }
    expiry.items = items;
    expiry.n_items = d->n;
    expiry.due_ms = d->due_ms;
    expiry.n_due_ms = d->n;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_EXPIRY_DUE;
    cmd.expiry_due = &expiry;
    return pack(&cmd, command);
}

/* Packs a step that removes garbage of a finished move, or returns KL_NOT_FOUND. */
static enum kl_status pack_sweep(const Kluis__Log__MoveTable *moves, struct kl_buf *command)
{
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;

    for (size_t i = 0; i < moves->n_moves; i++) {
        if (moves->moves[i]->sweeping) {
            step.action = KL_MOVE_ACTION(SWEEP);
            step.vault = moves->moves[i]->vault;
            step.epoch = moves->moves[i]->epoch;
            cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
            cmd.move_step = &step;
            return pack(&cmd, command);
        }
    }
    return KL_NOT_FOUND;
}

/* The key families that hold scheduled work, most urgent first. */
static const struct family {
    char letter;
    const ProtobufCMessageDescriptor *descriptor;
    bool (*fits)(const ProtobufCMessage *message, uint64_t at, struct kl_bytes key);
    enum kl_status (*pack)(struct due *d, struct kl_buf *command);
    uint32_t level; /* the feature level from which such records can exist */
} families[] = {
    {'p', &kluis__store__purge_record__descriptor, purge_fits, pack_purge, KL_LEVEL_1},
    {'f', &kluis__store__purge_record__descriptor, version_purge_fits, pack_purge, KL_LEVEL_8},
    {'g', &kluis__store__garbage_record__descriptor, garbage_fits, pack_collect, KL_LEVEL_1},
    {'j', &kluis__store__due_record__descriptor, expiring_fits, pack_expiry, KL_LEVEL_8},
};

/* Returns KL_CORRUPT if the group is uninitialised or below the needed feature level. The command
 * would otherwise be proposed and refused forever. */
static enum kl_status check_group(const struct kl_view *view, uint32_t needed)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = needed > KL_LEVEL_1 ? kl_core_group(view, NULL, &group) : KL_OK;

    if (group != NULL && (group->day_ms == 0 || kl_level_said(group->level) < needed)) {
        st = KL_CORRUPT;
    }
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

/* Packs a command that corrects a batch of deadlines, or returns KL_NOT_FOUND. */
static enum kl_status pack_correction(const struct kl_view *view, struct kl_buf *command)
{
    Kluis__Log__ClockUpdate update = KLUIS__LOG__CLOCK_UPDATE__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    struct kl_clock_state clock;
    enum kl_status st = kl_core_clock(view, &clock);

    if (st == KL_OK) {
        st = clock.correcting ? check_group(view, KL_LEVEL_18) : KL_NOT_FOUND;
    }
    cmd.op_case = KLUIS__LOG__COMMAND__OP_CLOCK_UPDATE;
    cmd.clock_update = &update;
    return st == KL_OK ? pack(&cmd, command) : st;
}

/* Packs a command for the most urgent work that is due. from_ms is the resume time described at
 * kl_core_due_on(), or NULL to scan from the start. If purges_max is 0, purges are skipped. */
static enum kl_status find_due(const struct kl_view *view, size_t purges_max, uint64_t now_ms,
                               uint64_t *from_ms, struct kl_buf *command, uint64_t *next_ms)
{
    struct due d = {.view = view, .time_ms = now_ms, .next_ms = UINT64_MAX, .st = KL_OK};
    uint64_t soonest_ms = UINT64_MAX;
    enum kl_status st = kl_move_table(view, &d.moves);

    st = st == KL_OK ? pack_correction(view, command) : st;
    d.budget = purges_max == 0
                   ? KL_COLLECT_BUDGET_MAX
                   : (uint32_t)(purges_max * KL_COLLECT_BUDGET_MAX / KL_PURGE_BATCH_MAX);
    kl_arena_init(&d.arena);
    for (size_t i = 0; st == KL_NOT_FOUND && i < sizeof families / sizeof families[0]; i++) {
        d.max = families[i].pack == pack_purge ? purges_max : KL_PURGE_BATCH_MAX;
        if (d.max == 0) {
            continue;
        }
        d.descriptor = families[i].descriptor;
        d.fits = families[i].fits;
        d.now_ms = families[i].pack == pack_expiry ? kl_core_calendar_ms(view, now_ms) : now_ms;
        d.next_ms = UINT64_MAX;
        d.from_ms = i == 0 && from_ms != NULL ? *from_ms : 0;
        st = scan_family(view, families[i].letter, &d);
        if (i == 0 && from_ms != NULL && st == KL_OK && d.n != 0) {
            *from_ms = d.due_ms[0];
        }
        if (st == KL_OK && d.n != 0) {
            st = check_group(view, families[i].level);
            st = st == KL_OK ? families[i].pack(&d, command) : st;
        } else if (st == KL_OK) {
            st = KL_NOT_FOUND;
        }
        if (d.next_ms != UINT64_MAX) {
            d.next_ms = kl_time_add(now_ms, d.next_ms - d.now_ms);
        }
        soonest_ms = d.next_ms < soonest_ms ? d.next_ms : soonest_ms;
    }
    st = st == KL_NOT_FOUND ? pack_sweep(d.moves, command) : st;
    kl_pb_wipe_free((ProtobufCMessage *)d.moves, &kl_pb_allocator);
    /* After finding work, ask again at once, because more may be due. */
    *next_ms = st == KL_OK ? now_ms : soonest_ms;
    kl_arena_done(&d.arena);
    return st;
}

enum kl_status kl_core_due_on(const struct kl_view *view, uint64_t now_ms, uint64_t *from_ms,
                              size_t purges_max, struct kl_buf *command, uint64_t *next_ms)
{
    return find_due(view, purges_max, now_ms, from_ms, command, next_ms);
}

enum kl_status kl_core_due_collect(const struct kl_view *view, uint64_t now_ms,
                                   struct kl_buf *command, uint64_t *next_ms)
{
    return find_due(view, 0, now_ms, NULL, command, next_ms);
}

/* ---- Counting due purges ---- */

struct backlog {
    Kluis__Log__MoveTable *moves;
    uint64_t now_ms, max;
    uint64_t count, first_ms;
};

static bool count_due(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct backlog *b = arg;
    const uint64_t at = key.len < TIME_END ? UINT64_MAX : kl_get_be64(key.ptr + TIME_AT);

    if (at > b->now_ms) {
        return false;
    }
    if (b->moves->n_moves != 0) {
        Kluis__Store__PurgeRecord *purge = NULL;
        const bool waits =
            kl_query_unpack(&kluis__store__purge_record__descriptor, value, &purge) == KL_OK &&
            waits_for_move(b->moves, purge->vault_id, b->now_ms);

        kl_pb_wipe_free((ProtobufCMessage *)purge, &kl_pb_allocator);
        if (waits) {
            return true;
        }
    }
    b->first_ms = at < b->first_ms ? at : b->first_ms;
    b->count += b->count < b->max;
    return b->count < b->max;
}

enum kl_status kl_core_purges_due(const struct kl_view *view, uint64_t now_ms, uint64_t max,
                                  uint64_t *count, uint64_t *first_ms)
{
    struct backlog b = {.now_ms = now_ms, .max = max, .first_ms = UINT64_MAX};
    enum kl_status st = kl_move_table(view, &b.moves);

    for (const char *family = "pf"; st == KL_OK && *family != '\0'; family++) {
        struct kl_key from = kl_key_family(*family);
        struct kl_key to = kl_key_prefix_end(&from);

        st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), count_due, &b);
    }
    kl_pb_wipe_free((ProtobufCMessage *)b.moves, &kl_pb_allocator);
    if (st == KL_OK) {
        *count = b.count;
        *first_ms = b.first_ms;
    }
    return st;
}

/* ---- Due lifetime actions and backups ---- */

struct actions {
    Kluis__Log__MoveTable *moves;
    uint64_t now_ms;
    struct kl_action_scan *scan;
    kl_due_fn fn;
    void *arg;
    enum kl_status st;
};

static bool take_action(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct actions *a = arg;
    Kluis__Store__DueRecord *due = NULL;
    uint64_t at = key.len < TIME_END ? 0 : kl_get_be64(key.ptr + TIME_AT);
    struct kl_action_scan *scan = a->scan;
    bool more = true;

    if (at == 0 || key.len >= KL_KEY_MAX) {
        a->st = KL_CORRUPT;
        return false;
    }
    if (at > scan->until_ms) {
        scan->next_ms = at;
        return false;
    }
    a->st = kl_query_unpack(&kluis__store__due_record__descriptor, value, &due);
    if (a->st != KL_OK) {
        return false;
    }
    /* A zero byte at the end gives the smallest key after this one. */
    memcpy(scan->from.bytes, key.ptr, key.len);
    scan->from.bytes[key.len] = 0;
    scan->from.len = key.len + 1;
    if (waits_for_move(a->moves, due->vault_id, a->now_ms)) {
        scan->deferred = true;
    } else {
        more = a->fn(a->arg, at, due);
    }
    kl_pb_wipe_free(&due->base, &kl_pb_allocator);
    return more;
}

enum kl_status kl_core_actions_on(const struct kl_view *view, uint64_t now_ms,
                                  struct kl_action_scan *scan, kl_due_fn fn, void *arg)
{
    struct actions a = {.now_ms = now_ms, .scan = scan, .fn = fn, .arg = arg, .st = KL_OK};
    const struct kl_key family = kl_key_family('l');
    const struct kl_key from = scan->from.len == 0 ? family : scan->from;
    const struct kl_key to = kl_key_prefix_end(&family);
    enum kl_status st = kl_move_table(view, &a.moves);

    scan->next_ms = UINT64_MAX;
    if (st == KL_OK) {
        st = view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), take_action, &a);
    }
    kl_pb_wipe_free((ProtobufCMessage *)a.moves, &kl_pb_allocator);
    return st != KL_OK ? st : a.st;
}

enum kl_status kl_core_actions(const struct kl_view *view, uint64_t now_ms, kl_due_fn fn, void *arg)
{
    struct kl_action_scan scan = {.until_ms = now_ms};

    return kl_core_actions_on(view, now_ms, &scan, fn, arg);
}
