/*
 * Writes and schedules the records of objects. A certificate is also visible as a key and a secret
 * with the same name. Their records are copies of the certificate's, written in the same log entry,
 * so all three are always consistent and a read needs only one lookup.
 */
#include "server/core/apply/apply.h"

#include "server/core/lifetime.h"

/* Lists the kinds under which an object is stored, and returns their number: 3 for a certificate,
 * otherwise 1. */
static size_t kinds_of(uint32_t kind, const Kluis__Store__ObjectRecord *object, uint32_t kinds[3])
{
    kinds[0] = kind;
    kinds[1] = KL_KIND_KEY;
    kinds[2] = KL_KIND_SECRET;
    return object->certificate == NULL ? 1 : 3;
}

void kl_object_store(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind, const char *name,
                     const Kluis__Store__ObjectRecord *object)
{
    Kluis__Store__ObjectRecord view = *object;
    uint32_t kinds[3];
    const size_t n = kinds_of(kind, object, kinds);

    kl_txn_store(txn, kl_key_object(vault_id, kind, name), &object->base);
    view.managed = true;
    view.certificate = NULL;
    view.lifetime = NULL;
    view.due_ms = 0;
    view.noted_ms = 0;
    view.expiry_ms = 0;
    view.expiry_s = 0;
    for (size_t i = 1; i < n; i++) {
        kl_txn_store(txn, kl_key_object(vault_id, kinds[i], name), &view.base);
    }
}

void kl_object_list_deleted(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind,
                            const char *name, const Kluis__Store__ObjectRecord *object,
                            bool deleted)
{
    uint32_t kinds[3];
    const size_t n = kinds_of(kind, object, kinds);

    for (size_t i = 0; i < n; i++) {
        if (deleted) {
            kl_txn_put(txn, kl_key_object_deleted(vault_id, kinds[i], name),
                       (struct kl_bytes){NULL, 0});
        } else {
            kl_txn_del(txn, kl_key_object_deleted(vault_id, kinds[i], name));
        }
    }
}

void kl_object_drop(struct kl_txn *txn, struct kl_bytes vault_id, uint32_t kind, const char *name,
                    const Kluis__Store__ObjectRecord *object)
{
    uint32_t kinds[3];
    const size_t n = kinds_of(kind, object, kinds);

    for (size_t i = 0; i < n; i++) {
        kl_txn_del(txn, kl_key_object(vault_id, kinds[i], name));
        kl_txn_del(txn, kl_key_object_deleted(vault_id, kinds[i], name));
    }
}

enum kl_status kl_certificate_fits(struct kl_txn *txn, struct kl_bytes vault_id, const char *name,
                                   struct kl_outcome *out)
{
    static const struct {
        uint32_t kind;
        const char *field;
    } taken[] = {{KL_KIND_KEY, "key"}, {KL_KIND_SECRET, "secret"}};

    for (size_t i = 0; i < sizeof taken / sizeof taken[0]; i++) {
        Kluis__Store__ObjectRecord *object = NULL;
        enum kl_status st = kl_txn_load(txn, kl_key_object(vault_id, taken[i].kind, name),
                                        &kluis__store__object_record__descriptor, &object);

        if (st == KL_OK) {
            return kl_refuse(out, object->deleted_ms != 0 ? KL_DELETED : KL_ALREADY_EXISTS,
                             taken[i].field);
        }
        if (st != KL_NOT_FOUND) {
            return st;
        }
    }
    return KL_OK;
}

enum kl_status kl_name_is_free(struct kl_txn *txn, struct kl_bytes vault_id, const char *name,
                               struct kl_outcome *out)
{
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st = kl_txn_load(txn, kl_key_item(vault_id, KL_ITEM_REQUEST, name),
                                    &kluis__store__item_record__descriptor, &item);

    return st == KL_OK          ? kl_refuse(out, KL_ALREADY_EXISTS, "certificate")
           : st == KL_NOT_FOUND ? KL_OK
                                : st;
}

/* ---- Scheduling lifetime actions ---- */

enum kl_status kl_object_schedule(struct kl_txn *txn, const Kluis__Store__VaultRecord *vault,
                                  uint32_t kind, const char *name,
                                  Kluis__Store__ObjectRecord *object,
                                  const Kluis__Store__Attributes *current, uint64_t at_ms)
{
    Kluis__Store__DueRecord due = KLUIS__STORE__DUE_RECORD__INIT;
    const struct kl_bytes vault_id = kl_pb_bytes(vault->vault_id);
    const bool authority = kind == KL_KIND_CERTIFICATE && object->certificate != NULL &&
                           object->certificate->authority;
    enum kl_lifetime_action action;
    uint64_t due_ms = 0;
    uint64_t day_ms = 0;
    bool changed;
    enum kl_status st = kl_expiry_schedule(txn, vault, kind, name, object, current, &changed);

    if (st != KL_OK || (object->lifetime == NULL && object->due_ms == 0 && !authority)) {
        return st;
    }
    if (current != NULL) {
        st = kl_txn_day(txn, &day_ms);
        if (st != KL_OK) {
            return st;
        }
        /* Any change may give a certificate authority a key without a revocation list, so it is due
         * at once. Its action signs the lists and chooses the next time. */
        due_ms =
            authority ? kl_txn_calendar_ms(txn) : kl_lifetime_due(object, current, day_ms, &action);
        due_ms = due_ms != 0 && at_ms != 0 ? at_ms : due_ms;
    }
    if (object->due_ms != 0 && object->due_ms != due_ms) {
        kl_txn_del(txn, kl_key_due(object->due_ms, vault_id, kind, name));
    }
    object->due_ms = due_ms;
    if (due_ms != 0) {
        due.kind = kind;
        due.vault = vault->name;
        due.vault_id = vault->vault_id;
        due.name = (char *)(uintptr_t)name; /* the cast is safe: packing only reads the name */
        due.object_id = object->object_id;
        kl_txn_store(txn, kl_key_due(due_ms, vault_id, kind, name), &due.base);
    }
    return KL_OK;
}
