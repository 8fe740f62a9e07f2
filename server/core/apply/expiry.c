/*
 * Produces the near-expiry and expired events of objects. A DueRecord keyed by time lets the
 * leader's scheduler (query/due.c) find the next event and propose ExpiryDue. Applying that command
 * decides which event to emit.
 *
 * Objects created before feature level 8 have no such record. When the log reaches that level, a
 * backfill record without an object is stored. It is always due, and remembers the last object that
 * was scanned, until every object has been scheduled. The same scan runs after the calendar time was
 * set back, and schedules the events again that were sent too early.
 */
#include "server/core/apply/apply.h"
#include "server/core/lifetime.h"
#include "server/core/move/apply.h"

enum {
    BACKFILL_MS = 1, /* the due time of the backfill record, which sorts before all others */
    BACKFILL_MAX = KL_PURGE_BATCH_MAX,
    /* The backfill record stores this as its kind once a vault is fully scanned. */
    VAULT_DONE = KL_KIND_CERTIFICATE + 1,
    OBJECT_KIND_AT = 1 + KL_ID_LEN,
    OBJECT_NAME_AT = OBJECT_KIND_AT + 1,
};

static void move(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, uint32_t kind,
                 const char *name, Kluis__Store__ObjectRecord *object, uint64_t due_ms)
{
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    Kluis__Store__DueRecord due = KLUIS__STORE__DUE_RECORD__INIT;

    if (object->expiry_ms != 0) {
        kl_txn_del(txn, kl_key_expiring(object->expiry_ms, vault_id, kind, name));
    }
    object->expiry_ms = due_ms;
    if (due_ms != 0) {
        due.kind = kind;
        due.vault = vault->name;
        due.vault_id = vault->vault_id;
        due.name = (char *)(uintptr_t)name; /* the cast is safe: packing only reads the name */
        due.object_id = object->object_id;
        kl_txn_store(txn, kl_key_expiring(due_ms, vault_id, kind, name), &due.base);
    }
}

/* Returns when the near-expiry event is due. As in Azure, a key's rotation policy can override the
 * default. */
static uint64_t notice_of(uint32_t kind, const Kluis__Store__ObjectRecord *object,
                          uint64_t expires_ms, uint64_t day_ms)
{
    const uint64_t notice_ms = KL_EXPIRY_NOTICE_DAYS * day_ms;
    const Kluis__Store__LifetimePolicy *policy = kind == KL_KIND_KEY ? object->lifetime : NULL;
    uint64_t due_ms = expires_ms > notice_ms ? expires_ms - notice_ms : 0;

    for (size_t i = 0; policy != NULL && i < policy->n_actions; i++) {
        if (policy->actions[i]->action == KL_LIFETIME_NOTIFY &&
            policy->actions[i]->before_expiry != NULL) {
            due_ms = kl_span_before(expires_ms, policy->actions[i]->before_expiry, day_ms);
        }
    }
    return due_ms > BACKFILL_MS ? due_ms : BACKFILL_MS + 1;
}

/* Returns the middle of a version's lifetime, before which no near-expiry event is sent. Otherwise
 * a program that rotates on that event would never stop if its versions are short-lived. */
static uint64_t halfway_ms(uint32_t kind, const Kluis__Store__ObjectRecord *object,
                           const Kluis__Store__Attributes *current, uint64_t until_ms)
{
    const uint64_t created_ms = kl_version_dated_ms(object, current);
    /* An imported certificate may have been in use for a long time. */
    const uint64_t from_ms = kind == KL_KIND_CERTIFICATE && current->not_before_s != 0 &&
                                     current->not_before_s < created_ms / 1000
                                 ? current->not_before_s * 1000
                                 : created_ms;

    return from_ms < until_ms ? from_ms + (until_ms - from_ms) / 2 : 0;
}

static bool notice_is_done(const Kluis__Store__ObjectRecord *object)
{
    return object->expiry_ms == 0 || object->expiry_ms == object->expiry_s * 1000;
}

void kl_expiry_reschedule(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, uint32_t kind,
                          const char *name, Kluis__Store__ObjectRecord *object)
{
    if (object->expiry_s != 0 && (notice_is_done(object) || object->chain_end_s != 0)) {
        move(txn, vault, kind, name, object, 0);
        object->expiry_s = 0;
    }
}

/* Returns the end that the next events are about. That of a certificate's chain comes first.
 * Clients may not need the part of the chain that ends then, such as an old cross-signature, so the
 * certificate's own end follows. */
static uint64_t next_end_s(struct kl_txn *txn, const Kluis__Store__ObjectRecord *object,
                           const Kluis__Store__Attributes *current)
{
    return object->expiry_s == current->expires_s &&
                   object->chain_end_s <= kl_txn_calendar_ms(txn) / 1000
               ? current->expires_s
               : kl_version_end_s(object, current);
}

enum kl_status kl_expiry_schedule(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                  uint32_t kind, const char *name,
                                  Kluis__Store__ObjectRecord *object,
                                  const Kluis__Store__Attributes *current, bool *changed)
{
    /* Treat an expiry time that is too large to convert to milliseconds as no expiry. */
    const uint64_t end_s = current == NULL ? 0 : next_end_s(txn, object, current);
    const uint64_t expires_s = end_s > UINT64_MAX / 2000 ? 0 : end_s;
    uint64_t due_ms = 0;
    uint64_t day_ms = 0;
    enum kl_status st;

    *changed = false;
    if (kl_log_level(txn) < KL_LEVEL_8 ||
        (object->expiry_s == expires_s && notice_is_done(object))) {
        return KL_OK;
    }
    st = kl_txn_day(txn, &day_ms);
    if (st != KL_OK) {
        return st;
    }
    if (expires_s != 0) {
        due_ms = expires_s * 1000 <= kl_txn_calendar_ms(txn)
                     ? expires_s * 1000
                     : notice_of(kind, object, expires_s * 1000, day_ms);
    }
    if (expires_s != 0 && kl_log_level(txn) >= KL_LEVEL_17 &&
        due_ms < halfway_ms(kind, object, current, expires_s * 1000)) {
        due_ms = halfway_ms(kind, object, current, expires_s * 1000);
    }
    if (object->expiry_s != expires_s || object->expiry_ms != due_ms) {
        move(txn, vault, kind, name, object, due_ms);
        object->expiry_s = expires_s;
        *changed = true;
    }
    return KL_OK;
}

void kl_expiry_not_before(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault, uint32_t kind,
                          const char *name, Kluis__Store__ObjectRecord *object, uint64_t at_ms)
{
    if (object->expiry_ms != 0 && object->expiry_ms < at_ms) {
        move(txn, vault, kind, name, object, at_ms);
    }
}

static enum kl_status emit_expiry(struct kl_txn *txn, const Kluis__Store__DueRecord *item,
                                  uint64_t due_ms, struct kl_outcome *out)
{
    const struct kl_bytes vault_id = kl_pb_bytes(item->vault_id);
    const struct kl_key key = kl_key_expiring(due_ms, vault_id, item->kind, item->name);
    Kluis__Store__VaultRecord vault = KLUIS__STORE__VAULT_RECORD__INIT;
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_bytes value;
    Kluis__Store__Attributes *dates;
    uint64_t own_end_s;
    bool expired, changed = false;
    enum kl_status st = kl_txn_calendar_ms(txn) < due_ms ||
                                kl_move_is_still(kl_move_of(txn, vault_id), txn->time_ms)
                            ? KL_NOT_FOUND
                            : kl_txn_get(txn, key, &value);

    if (st != KL_OK) {
        /* KL_NOT_FOUND means that the expiry event is not due, was rescheduled or waits for a move. */
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    out->count++;
    st = kl_txn_load(txn, kl_key_object(vault_id, item->kind, item->name),
                     &kluis__store__object_record__descriptor, &object);
    if (st == KL_NOT_FOUND || (st == KL_OK && (object->expiry_ms != due_ms ||
                                               !kl_pb_eq(object->object_id, item->object_id)))) {
        /* Remove a DueRecord that matches no object, or it would stay due forever. */
        kl_txn_del(txn, key);
        return KL_OK;
    }
    st = st == KL_OK ? kl_load_current(txn, object, &current) : st;
    if (st != KL_OK) {
        return st;
    }
    expired = due_ms >= object->expiry_s * 1000;
    dates = current->meta->attributes;
    own_end_s = dates->expires_s;
    /* The event names the time that it is about. The version is not stored again. */
    dates->expires_s = object->chain_end_s != 0 ? object->expiry_s : own_end_s;
    kl_event_note(txn, expired ? KL_EVENT_EXPIRED : KL_EVENT_NEAR_EXPIRY, vault_id, item->kind,
                  kl_object_name_of(object, item->name), current->meta);
    vault.vault_id = item->vault_id;
    vault.name = item->vault;
    if (expired && dates->expires_s < own_end_s) {
        dates->expires_s = object->expiry_s = own_end_s;
        st = kl_expiry_schedule(txn, &vault, item->kind, item->name, object, dates, &changed);
    } else {
        move(txn, &vault, item->kind, item->name, object, expired ? 0 : object->expiry_s * 1000);
    }
    kl_object_store(txn, vault_id, item->kind, item->name, object);
    return st;
}

/* ---- Backfill for objects created before feature level 8 ---- */

static struct kl_key backfill_key(void)
{
    return kl_key_expiring(BACKFILL_MS, kl_metadata_id(), KL_KIND_VAULT, "");
}

/* Returns the smallest store key that sorts after `key`. */
static struct kl_key behind(struct kl_key key)
{
    key.bytes[key.len++] = 0;
    return key;
}

enum kl_status kl_expiry_begin(struct kl_txn *txn)
{
    const struct kl_key vaults = kl_key_family('v');
    Kluis__Store__DueRecord from = KLUIS__STORE__DUE_RECORD__INIT;
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, vaults, kl_key_prefix_end(&vaults), 1, &keys, &n);

    if (st == KL_OK && n != 0) {
        kl_txn_store(txn, backfill_key(), &from.base);
    }
    return st;
}

/* Returns true if an event of the object has been sent, although its time has not come. */
static bool was_sent_early(struct kl_txn *txn, uint32_t kind,
                           const Kluis__Store__ObjectRecord *object)
{
    const uint64_t expires_ms = object->expiry_s * 1000;

    if (object->chain_end_s < object->expiry_s &&
        kl_txn_calendar_ms(txn) / 1000 < object->chain_end_s) {
        return true;
    }
    return kl_log_level(txn) >= KL_LEVEL_18 && notice_is_done(object) &&
           kl_txn_calendar_ms(txn) < (object->expiry_ms == 0
                                          ? expires_ms
                                          : notice_of(kind, object, expires_ms, txn->day_ms));
}

static enum kl_status backfill_object(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                      uint32_t kind, const char *name)
{
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__VersionRecord *current = NULL;
    bool changed = false;
    enum kl_status st = kl_txn_load(txn, kl_key_object(vault_id, kind, name),
                                    &kluis__store__object_record__descriptor, &object);

    if (st != KL_OK || object->managed || object->deleted_ms != 0 ||
        (object->expiry_s != 0 && !was_sent_early(txn, kind, object))) {
        return st;
    }
    st = kl_load_current(txn, object, &current);
    if (st != KL_OK || current->meta->attributes->expires_s <= kl_txn_calendar_ms(txn) / 1000) {
        return st; /* the version never expires, or has already expired */
    }
    if (kl_log_level(txn) >= KL_LEVEL_18) {
        kl_move_address(txn, kl_move_of(txn, vault_id), kind, name);
        kl_expiry_reschedule(txn, vault, kind, name, object);
    }
    st = kl_expiry_schedule(txn, vault, kind, name, object, current->meta->attributes, &changed);
    if (st == KL_OK && changed) {
        kl_object_store(txn, vault_id, kind, name, object);
    }
    return st;
}

/* Schedules expiry events for up to *left objects of the vault, resuming at the position in
 * `at`. */
static enum kl_status backfill_vault(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                     Kluis__Store__DueRecord *at, size_t *left)
{
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    const struct kl_key all = kl_key_content_of(vault_id);
    const struct kl_key from =
        at->kind == KL_KIND_VAULT ? all : behind(kl_key_object(vault_id, at->kind, at->name));
    struct kl_bytes *keys = NULL;
    size_t n = 0;
    enum kl_status st = kl_txn_keys(txn, from, kl_key_prefix_end(&all), *left, &keys, &n);

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        at->kind = keys[i].ptr[OBJECT_KIND_AT];
        /* The name in the store key ends with a zero byte. */
        at->name = (char *)(uintptr_t)keys[i].ptr + OBJECT_NAME_AT;
        st = backfill_object(txn, vault, at->kind, at->name);
    }
    *left -= n;
    if (*left != 0) {
        at->kind = VAULT_DONE;
        at->name = (char *)(uintptr_t)protobuf_c_empty_string;
        (*left)--; /* charge for the vault itself, so that empty vaults use up the budget too */
    }
    return st;
}

static bool is_under(const Kluis__Store__VaultRecord *vault, struct kl_bytes key)
{
    const struct kl_key own = kl_key_vault(vault->name);

    return kl_bytes_eq(kl_key_bytes(&own), key);
}

static enum kl_status backfill_step(struct kl_txn *txn, struct kl_outcome *out)
{
    const struct kl_key family = kl_key_family('v');
    Kluis__Store__DueRecord *at = NULL;
    size_t left = BACKFILL_MAX;
    enum kl_status st =
        kl_txn_load(txn, backfill_key(), &kluis__store__due_record__descriptor, &at);

    if (st != KL_OK) {
        /* If the backfill record is gone, the backfill is already complete. */
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    out->count++;
    while (st == KL_OK && left != 0) {
        const struct kl_key from = kl_key_vault(at->vault);
        Kluis__Store__VaultRecord *vault = NULL;
        struct kl_bytes *keys = NULL;
        size_t n = 0;

        st = kl_txn_keys(txn, at->kind == VAULT_DONE ? behind(from) : from,
                         kl_key_prefix_end(&family), 1, &keys, &n);
        if (st == KL_OK && n == 0) {
            kl_txn_del(txn, backfill_key());
            return KL_OK;
        }
        st = st == KL_OK ? kl_load_vault(txn, (const char *)keys[0].ptr + 1, &vault) : st;
        if (st == KL_OK && !is_under(vault, keys[0])) {
            /* The vault's name does not match its key, so the backfill would loop forever. */
            return KL_CORRUPT;
        }
        if (st == KL_OK) {
            at->kind = strcmp(at->vault, vault->name) == 0 ? at->kind : KL_KIND_VAULT;
            at->vault = vault->name;
            st = backfill_vault(txn, vault, at, &left);
        }
    }
    if (st == KL_OK) {
        kl_txn_store(txn, backfill_key(), &at->base);
    }
    return st;
}

enum kl_status kl_apply_expiry_due(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                   struct kl_outcome *out)
{
    const Kluis__Log__ExpiryDue *op = cmd->expiry_due;

    if (op->n_items > KL_PURGE_BATCH_MAX || op->n_items != op->n_due_ms) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "items");
    }
    for (size_t i = 0; i < op->n_items; i++) {
        if (op->items[i]->object_id.len == 0) {
            continue; /* the backfill record names no object, so there is nothing to validate */
        }
        if (!kl_is_id(op->items[i]->vault_id) || !kl_check_kind(op->items[i]->kind) ||
            kl_object_name_check(op->items[i]->name, NULL) != KL_OK ||
            kl_vault_name_check(op->items[i]->vault, NULL) != KL_OK) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "items");
        }
    }
    for (size_t i = 0; i < op->n_items; i++) {
        enum kl_status st = op->items[i]->object_id.len == 0
                                ? backfill_step(txn, out)
                                : emit_expiry(txn, op->items[i], op->due_ms[i], out);

        if (st != KL_OK) {
            return st;
        }
    }
    return KL_OK;
}
