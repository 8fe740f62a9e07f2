/* Applies ClockUpdate, which corrects deadlines after a change of the time; see ../calendar.h. */
#include "server/core/apply/apply.h"

#include "server/core/lifetime.h"
#include "server/core/move/apply.h"

enum {
    TIME_AT = 1, /* The offset of the time in the key of a PurgeRecord or DueRecord. */
    BATCH_MAX = KL_PURGE_BATCH_MAX,
};

typedef enum kl_status (*correct_fn)(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                     struct kl_key key);

/* Returns false if a record belongs to a hidden copy of a moving vault. Otherwise lets a move
 * journal the next change. That is safe during a freeze too, because it only delays the switch. */
static bool may_change(struct kl_txn *txn, ProtobufCBinaryData vault_id, uint32_t kind,
                       const char *name)
{
    Kluis__Log__MoveState *move = kl_move_of(txn, kl_pb_bytes(vault_id));

    kl_move_address(txn, move, kind, name);
    return txn->moving != NULL || !kl_move_is_still(move, txn->time_ms);
}

static enum kl_status load_vault(struct kl_txn *txn, const char *name, ProtobufCBinaryData id,
                                 Kluis__Store__VaultRecord **out)
{
    const enum kl_status st = kl_load_vault(txn, name, out);

    return st == KL_OK && !kl_pb_eq((*out)->vault_id, id) ? KL_NOT_FOUND : st;
}

/* ---- Purge deadlines ---- */

/* The next three functions correct the record whose deadline is *purge_ms, and update that time. */
static enum kl_status correct_vault(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                    const Kluis__Store__PurgeRecord *item, uint64_t *purge_ms)
{
    Kluis__Store__VaultRecord *r = NULL;
    const enum kl_status st = load_vault(txn, item->name, item->vault_id, &r);

    if (st == KL_OK && r->purge_ms == *purge_ms &&
        kl_allowance_update(txn, clock, r->deleted_ms, purge_ms, &r->allowance)) {
        r->purge_ms = *purge_ms;
        kl_txn_store(txn, kl_key_vault(r->name), &r->base);
    }
    return st;
}

static enum kl_status correct_object(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                     const Kluis__Store__PurgeRecord *item, uint64_t *purge_ms)
{
    const struct kl_bytes vault_id = kl_pb_bytes(item->vault_id);
    Kluis__Store__ObjectRecord *r = NULL;
    const enum kl_status st = kl_txn_load(txn, kl_key_object(vault_id, item->kind, item->name),
                                          &kluis__store__object_record__descriptor, &r);

    if (st == KL_OK && r->purge_ms == *purge_ms &&
        kl_allowance_update(txn, clock, r->deleted_ms, purge_ms, &r->allowance)) {
        r->purge_ms = *purge_ms;
        kl_object_store(txn, vault_id, item->kind, item->name, r);
    }
    return st;
}

static enum kl_status correct_version(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                      const Kluis__Store__PurgeRecord *item, uint64_t *purge_ms)
{
    const struct kl_key key =
        kl_key_version_deleted(kl_pb_bytes(item->object_id), kl_pb_bytes(item->version_id));
    Kluis__Store__DeletedVersionRecord *r = NULL;
    const enum kl_status st =
        kl_txn_load(txn, key, &kluis__store__deleted_version_record__descriptor, &r);

    if (st == KL_OK && r->purge_ms == *purge_ms &&
        kl_allowance_update(txn, clock, r->deleted_ms, purge_ms, &r->allowance)) {
        r->purge_ms = *purge_ms;
        kl_txn_store(txn, key, &r->base);
    }
    return st;
}

static enum kl_status correct_purge(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                    struct kl_key key)
{
    const uint64_t old_ms = kl_get_be64(key.bytes + TIME_AT);
    uint64_t purge_ms = old_ms;
    Kluis__Store__PurgeRecord *item = NULL;
    enum kl_status st = kl_txn_load(txn, key, &kluis__store__purge_record__descriptor, &item);

    st = st == KL_OK && !kl_purge_record_valid(item) ? KL_CORRUPT : st;
    if (st != KL_OK || !may_change(txn, item->vault_id, item->kind, item->name)) {
        return st;
    }
    st = item->version_id.len != 0     ? correct_version(txn, clock, item, &purge_ms)
         : item->kind == KL_KIND_VAULT ? correct_vault(txn, clock, item, &purge_ms)
                                       : correct_object(txn, clock, item, &purge_ms);
    if (purge_ms != old_ms) {
        kl_txn_del(txn, key);
        kl_put_be64(key.bytes + TIME_AT, purge_ms);
        kl_txn_store(txn, key, &item->base);
    }
    return st;
}

/* ---- Due times ---- */

/* Corrects the date of a current version that lies in the future. The clocks may be wrong now
 * instead, so the version is renewed only if the cluster time has not reached that date either. */
static void correct_date(const struct kl_txn *txn, Kluis__Store__ObjectRecord *object,
                         const Kluis__Store__Attributes *current)
{
    const uint64_t dated_ms = kl_version_dated_ms(object, current);

    if (kl_lag_between(kl_txn_calendar_ms(txn), dated_ms) > 0) {
        object->misdated = object->misdated || kl_lag_between(txn->time_ms, dated_ms) > 0;
        object->dated_ms = kl_txn_calendar_ms(txn);
    }
}

static enum kl_status reschedule_object(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                        const Kluis__Store__DueRecord *due)
{
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    const uint64_t now_ms = kl_txn_calendar_ms(txn);
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__VersionRecord *current = NULL;
    enum kl_status st = kl_txn_load(txn, kl_key_object(vault_id, due->kind, due->name),
                                    &kluis__store__object_record__descriptor, &object);

    if (st != KL_OK || object->due_ms <= now_ms) {
        return st;
    }
    st = kl_load_current(txn, object, &current);
    if (st != KL_OK) {
        return st;
    }
    correct_date(txn, object, current->meta->attributes);
    object->noted_ms = object->noted_ms < now_ms ? object->noted_ms : now_ms;
    st = kl_object_schedule(txn, vault, due->kind, due->name, object, current->meta->attributes, 0);
    if (st == KL_OK) {
        kl_object_store(txn, vault_id, due->kind, due->name, object);
    }
    return st;
}

static enum kl_status correct_action(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                     struct kl_key key)
{
    Kluis__Store__DueRecord *due = NULL;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_txn_load(txn, key, &kluis__store__due_record__descriptor, &due);

    if (st == KL_OK &&
        (kl_vault_name_check(due->vault, NULL) != KL_OK || due->kind > KL_KIND_CERTIFICATE ||
         strlen(due->name) > KL_OBJECT_NAME_MAX)) {
        return KL_CORRUPT;
    }
    st = st == KL_OK ? load_vault(txn, due->vault, due->vault_id, &vault) : st;
    if (st != KL_OK || !may_change(txn, due->vault_id, due->kind, due->name)) {
        return st;
    }
    return due->kind == KL_KIND_VAULT ? kl_backup_plan_again(txn, vault, clock->wrong_ms)
                                      : reschedule_object(txn, vault, due);
}

/* ---- The command ---- */

static ProtobufCBinaryData cursor_at(const char *family)
{
    /* The cast is safe: packing only reads the bytes. */
    return (ProtobufCBinaryData){strlen(family), (uint8_t *)(uintptr_t)family};
}

static struct kl_key key_of(struct kl_bytes bytes)
{
    struct kl_key key = {.len = bytes.len < KL_KEY_MAX ? bytes.len : KL_KEY_MAX};

    memcpy(key.bytes, bytes.ptr, key.len);
    return key;
}

/* Corrects a batch of the records in the cursor's key family, and advances the cursor. The purges
 * of versions ('f') are followed by those of objects and vaults ('p'). */
static enum kl_status correct_batch(struct kl_txn *txn, const Kluis__Store__ClockRecord *clock,
                                    ProtobufCBinaryData *cursor, correct_fn correct)
{
    const struct kl_key from = key_of(kl_pb_bytes(*cursor));
    const struct kl_key family = kl_key_family((char)from.bytes[0]);
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st =
        strchr("flp", from.bytes[0]) == NULL
            ? KL_CORRUPT
            : kl_txn_keys(txn, from, kl_key_prefix_end(&family), BATCH_MAX + 1, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n && i < BATCH_MAX; i++) {
        st = correct(txn, clock, key_of(keys[i]));
        st = st == KL_NOT_FOUND ? KL_OK : st; /* The scheduler removes an outdated record. */
    }
    if (st == KL_OK && n > BATCH_MAX) {
        *cursor =
            (ProtobufCBinaryData){keys[BATCH_MAX].len, (uint8_t *)(uintptr_t)keys[BATCH_MAX].ptr};
    } else {
        *cursor = cursor_at(from.bytes[0] == 'f' ? "p" : "");
    }
    return st;
}

/* Forgets a step that was prepared but not taken, once the clocks have been corrected instead. The
 * allowances that it has given remain. */
static void drop_untaken_step(struct kl_txn *txn, Kluis__Store__ClockRecord *clock)
{
    if (clock->step != NULL && clock->next_purge.len == 0 &&
        kl_lag_between(txn->time_ms, clock->step->to_ms) > 0) {
        clock->step = NULL;
        txn->applied.lag_until_ms = 0;
    }
}

static enum kl_status set_calendar(struct kl_txn *txn, Kluis__Store__ClockRecord *clock,
                                   uint64_t calendar_ms)
{
    Kluis__Store__AppliedRecord *applied = &txn->applied;
    const uint64_t before_ms = kl_txn_calendar_ms(txn);
    const int64_t lag_ms = kl_lag_between(txn->time_ms, calendar_ms);

    clock->differed_ms = lag_ms != applied->lag_ms ? txn->time_ms : clock->differed_ms;
    applied->lag_ms = lag_ms;
    applied->lag_until_ms = txn->time_ms < applied->lag_until_ms ? applied->lag_until_ms : 0;
    if (kl_lag_between(before_ms, calendar_ms) >= 0) {
        return KL_OK;
    }
    if (lag_ms == 0) {
        drop_untaken_step(txn, clock);
    }
    if (clock->next_action.len == 0 || clock->wrong_ms < before_ms) {
        clock->wrong_ms = before_ms;
    }
    clock->next_action = cursor_at("l");
    return kl_expiry_begin(txn);
}

static void postpone(uint64_t *due_ms, uint64_t until_ms)
{
    *due_ms = *due_ms != 0 && *due_ms < until_ms ? until_ms : *due_ms;
}

static void prepare_step(struct kl_txn *txn, Kluis__Store__ClockRecord *clock,
                         Kluis__Store__TimeStep *step, uint64_t day_ms)
{
    /* The step would make events expire that webhooks and followers have not received yet. */
    if (kl_lag_between(step->from_ms, step->to_ms) > 0) {
        const uint64_t until_ms = kl_time_add(step->to_ms, KL_EVENTS_KEEP_DAYS * day_ms);

        postpone(&txn->applied.events_due_ms, until_ms);
        postpone(&txn->applied.moved_events_due_ms, until_ms);
    }
    /* The day of grace begins again, because it is not yet stored with every deletion. */
    if (clock->grace_ms != 0) {
        clock->restored_ms = txn->time_ms;
        clock->grace_ms = 0;
    }
    txn->applied.lag_until_ms = step->to_ms > step->from_ms ? step->to_ms : 0;
    clock->step = step;
    clock->next_purge = cursor_at("f");
}

static void begin_grace(struct kl_txn *txn, Kluis__Store__ClockRecord *clock, uint64_t day_ms)
{
    const bool stepping = clock->step != NULL && clock->step->to_ms > txn->time_ms;

    clock->grace_ms = kl_time_add(stepping ? clock->step->to_ms : txn->time_ms, day_ms);
    clock->restored_ms = 0;
    clock->next_purge = cursor_at("f");
}

/* Returns true if `step` must wait until the stored step has reached every deadline. It need not
 * wait for a step that was never taken, or that has skipped no time. */
static bool waits_for_earlier_step(const Kluis__Store__ClockRecord *clock,
                                   const Kluis__Store__TimeStep *step)
{
    const Kluis__Store__TimeStep *earlier = clock->step;

    return clock->next_purge.len != 0 && earlier != NULL && earlier->to_ms > earlier->from_ms &&
           step->from_ms >= earlier->to_ms;
}

enum kl_status kl_apply_clock_update(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                     struct kl_outcome *out)
{
    const Kluis__Log__ClockUpdate *op = cmd->clock_update;
    Kluis__Store__ClockRecord first = KLUIS__STORE__CLOCK_RECORD__INIT;
    Kluis__Store__ClockRecord *stored = kl_txn_clock(txn);
    Kluis__Store__ClockRecord *clock = stored == NULL ? &first : stored;
    uint64_t day_ms = 0;
    enum kl_status st = kl_txn_day(txn, &day_ms);

    if (st != KL_OK) {
        return st;
    }
    if (op->step != NULL && waits_for_earlier_step(clock, op->step)) {
        return kl_refuse(out, KL_UNAVAILABLE, "step");
    }
    if (op->calendar_ms != 0) {
        st = set_calendar(txn, clock, op->calendar_ms);
    }
    if (op->step != NULL) {
        prepare_step(txn, clock, op->step, day_ms);
    }
    if ((op->begin_grace || op->step != NULL) && clock->restored_ms != 0) {
        begin_grace(txn, clock, day_ms);
    }
    /* Two batches finish both families in a small group, before the command is acknowledged. */
    for (int i = 0; st == KL_OK && i < 2 && clock->next_purge.len != 0; i++) {
        st = correct_batch(txn, clock, &clock->next_purge, correct_purge);
    }
    if (st == KL_OK && clock->next_action.len != 0) {
        st = correct_batch(txn, clock, &clock->next_action, correct_action);
    }
    clock->grace_ms = clock->next_purge.len == 0 ? 0 : clock->grace_ms;
    kl_txn_store(txn, kl_key_clock(), &clock->base);
    out->count = 1;
    return st;
}
