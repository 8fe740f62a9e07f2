/*
 * Applies the commands that rewrap keys: the keyring with a new seal, vault keys with a new root
 * key, and object keys with a new vault key. Needs feature level 10.
 *
 * A record whose wrapped key is replaced is deleted before it is written again, because deleting is
 * what makes the store erase the old value from the disk.
 */
#include "server/core/apply/apply.h"

#include "common/formats/wrapped_key.h"
#include "server/core/records/wrapped.h"

static void store_again(struct kl_txn *txn, struct kl_key key, const ProtobufCMessage *record)
{
    kl_txn_del(txn, key);
    kl_txn_store(txn, key, record);
}

/* Copies the value at `key` and sets *at to the wrapped key inside the copy. A byte search is
 * enough, because a wrapped key contains 28 effectively random bytes. Returns KL_NOT_FOUND if the
 * record is missing or does not contain the wrapped key. */
static enum kl_status find_ciphertext(struct kl_txn *txn, struct kl_key key,
                                      struct kl_bytes ciphertext, struct kl_bytes *value,
                                      uint8_t **at)
{
    enum kl_status st = kl_txn_get(txn, key, value);
    uint8_t *copy = st == KL_OK ? kl_arena_alloc(&txn->arena, value->len + 1) : NULL;

    if (copy == NULL) {
        return st == KL_OK ? KL_NO_MEMORY : st;
    }
    if (value->len != 0) {
        memcpy(copy, value->ptr, value->len);
    }
    value->ptr = copy;
    for (size_t i = 0; i + ciphertext.len <= value->len; i++) {
        if (ciphertext.len == 0 ||
            (copy[i] == ciphertext.ptr[0] &&
             kl_bytes_eq(kl_bytes_of(copy + i, ciphertext.len), ciphertext))) {
            *at = copy + i;
            return KL_OK;
        }
    }
    return KL_NOT_FOUND;
}

/* ---- the keyring ---- */

/* From level 20 on, the versions may have gaps: a restore adds only the old keys that a group needs. */
static bool roots_follow(const Kluis__Store__KeyringRecord *old,
                         const Kluis__Store__KeyringRecord *ring, uint32_t level)
{
    if (ring->n_roots == 0 || ring->n_roots > KL_KEYRING_ROOTS_MAX || old->n_roots == 0) {
        return false;
    }
    for (size_t i = 0; i < ring->n_roots; i++) {
        const uint32_t version = ring->roots[i]->version;
        const bool follows = level < KL_LEVEL_20 ? version == ring->roots[0]->version + i
                                                 : i == 0 || version > ring->roots[i - 1]->version;

        if (!follows || ring->roots[i]->wrapped.len == 0) {
            return false;
        }
    }
    return ring->roots[0]->version >= old->roots[0]->version &&
           ring->roots[0]->version <= old->roots[old->n_roots - 1]->version &&
           ring->roots[ring->n_roots - 1]->version >= old->roots[old->n_roots - 1]->version;
}

enum kl_status kl_apply_keyring_change(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                       struct kl_outcome *out)
{
    const Kluis__Store__KeyringRecord *ring = cmd->keyring_change->keyring;
    Kluis__Store__KeyringRecord *old = NULL;
    enum kl_status st =
        kl_txn_load(txn, kl_key_keyring(), &kluis__store__keyring_record__descriptor, &old);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? kl_refuse(out, KL_CHANGED, NULL) : st;
    }
    if (ring != NULL && ring->revision != old->revision + 1) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    if (ring == NULL || !roots_follow(old, ring, kl_log_level(txn))) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "keyring");
    }
    store_again(txn, kl_key_keyring(), &ring->base);
    return KL_OK;
}

/* ---- Refusing keys that are wrapped by an outdated key ---- */

static enum kl_status load_group(struct kl_txn *txn, Kluis__Store__GroupRecord **out)
{
    return kl_txn_load(txn, kl_key_group(), &kluis__store__group_record__descriptor, out);
}

enum kl_status kl_root_is_current(struct kl_txn *txn, struct kl_bytes wrapped,
                                  struct kl_outcome *out)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = load_group(txn, &group);

    return st == KL_OK && kl_wrapped_key_root(wrapped) < group->root_floor
               ? kl_refuse(out, KL_CHANGED, NULL)
               : st;
}

bool kl_vault_key_is_current(const Kluis__Store__VaultRecord *vault, struct kl_bytes wrapped)
{
    return kl_wrapped_key_generation(wrapped) ==
           kl_wrapped_key_generation(kl_pb_bytes(vault->wrapped_key));
}

enum kl_status kl_item_key_is_current(struct kl_txn *txn, const char *vault_name,
                                      const Kluis__Store__ItemRecord *item, struct kl_outcome *out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    ProtobufCMessage *value = NULL;
    struct kl_wrapped w;
    struct kl_bytes stored;
    uint8_t *at = NULL;
    enum kl_status st;

    if (kl_log_level(txn) < KL_LEVEL_10) {
        return KL_OK;
    }
    if (kl_item_wrapped(item, &txn->arena.allocator, &value, &w) != KL_OK ||
        w.ciphertexts.len == 0) {
        return txn->arena.no_memory ? KL_NO_MEMORY : KL_OK;
    }
    st = vault_name[0] == 0 ? KL_OK : kl_load_vault(txn, vault_name, &vault);
    if (st != KL_OK) {
        return st;
    }
    /* Accept a wrapped key that the stored item already has, because the rotation will still reach
     * it. */
    st =
        find_ciphertext(txn,
                        kl_key_item(vault == NULL ? kl_metadata_id() : kl_pb_bytes(vault->vault_id),
                                    item->kind, item->name),
                        w.ciphertexts, &stored, &at);
    if (st != KL_NOT_FOUND) {
        return st;
    }
    if (vault == NULL) {
        return kl_root_is_current(txn, w.ciphertexts, out);
    }
    return kl_vault_key_is_current(vault, w.ciphertexts) ? KL_OK : kl_refuse(out, KL_CHANGED, NULL);
}

/* ---- Replacing wrapped keys ---- */

static struct kl_key key_of(const Kluis__Log__Rewrap__WrappedKey *ciphertext)
{
    struct kl_key key = {.len = ciphertext->key.len};

    memcpy(key.bytes, ciphertext->key.data, key.len);
    return key;
}

static bool ciphertext_valid(const Kluis__Log__Rewrap__WrappedKey *ciphertext)
{
    const bool claim = ciphertext->key.len != 0 && ciphertext->key.data[0] == 'd';

    return ciphertext->key.len > 1 && ciphertext->key.len <= KL_KEY_MAX &&
           memchr("bdsvy", ciphertext->key.data[0], 5) != NULL &&
           ciphertext->old.len == ciphertext->fresh.len &&
           ciphertext->old.len == (claim ? 0 : KL_WRAPPED_KEY_CIPHERTEXT_LEN);
}

/* Checks that every replacement in a Rewrap can be made. `vault` is the vault whose object keys are
 * rewrapped, or NULL in a root key rotation. */
static enum kl_status check_ciphertexts(struct kl_txn *txn, const Kluis__Log__Rewrap *op,
                                        const Kluis__Store__VaultRecord *vault,
                                        struct kl_outcome *out)
{
    enum kl_status st = KL_OK;
    size_t size = 0;

    for (size_t i = 0; st == KL_OK && out->status == KL_OK && i < op->n_ciphertexts; i++) {
        const Kluis__Log__Rewrap__WrappedKey *ciphertext = op->ciphertexts[i];
        struct kl_bytes value;
        uint8_t *at = NULL;

        if (!ciphertext_valid(ciphertext)) {
            return kl_refuse(out, KL_INVALID_ARGUMENT, "boxes");
        }
        st = find_ciphertext(txn, key_of(ciphertext), kl_pb_bytes(ciphertext->old), &value, &at);
        size += st == KL_OK ? value.len : 0;
        if (st == KL_NOT_FOUND || size > KL_REWRAP_BYTES_MAX ||
            (vault != NULL && !kl_vault_key_is_current(vault, kl_pb_bytes(ciphertext->fresh)))) {
            /* Refuse if a wrapped key has moved or is outdated, or the batch is too large. */
            return kl_refuse(out, KL_CHANGED, NULL);
        }
        if (st == KL_OK && vault == NULL && ciphertext->fresh.len != 0) {
            st = kl_root_is_current(txn, kl_pb_bytes(ciphertext->fresh), out);
        }
    }
    return st;
}

static enum kl_status replace_at(struct kl_txn *txn, struct kl_key key,
                                 const Kluis__Log__Rewrap__WrappedKey *ciphertext)
{
    struct kl_bytes value;
    uint8_t *at = NULL;
    enum kl_status st = find_ciphertext(txn, key, kl_pb_bytes(ciphertext->old), &value, &at);

    if (st == KL_OK) {
        if (ciphertext->fresh.len != 0) {
            memcpy(at, ciphertext->fresh.data, ciphertext->fresh.len);
        }
        kl_txn_del(txn, key);
        kl_txn_put(txn, key, value);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status replace_ciphertexts(struct kl_txn *txn, const Kluis__Log__Rewrap *op)
{
    enum { KIND_AT = 1 + KL_ID_LEN };
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < op->n_ciphertexts; i++) {
        struct kl_key key = key_of(op->ciphertexts[i]);

        st = replace_at(txn, key, op->ciphertexts[i]);
        if (key.bytes[0] == 's' && key.len > KIND_AT && key.bytes[KIND_AT] == KL_KIND_CERTIFICATE) {
            /* A certificate's key and secret hold copies of its wrapped key. */
            key.bytes[KIND_AT] = KL_KIND_KEY;
            st = st == KL_OK ? replace_at(txn, key, op->ciphertexts[i]) : st;
            key.bytes[KIND_AT] = KL_KIND_SECRET;
            st = st == KL_OK ? replace_at(txn, key, op->ciphertexts[i]) : st;
        }
    }
    return st;
}

static enum kl_status under_root(struct kl_txn *txn, const Kluis__Log__Rewrap *op,
                                 struct kl_outcome *out)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = check_ciphertexts(txn, op, NULL, out);

    st = st == KL_OK ? load_group(txn, &group) : st;
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    group->root_floor = op->root_floor > group->root_floor ? op->root_floor : group->root_floor;
    group->rewrapped_index = txn->index;
    kl_txn_store(txn, kl_key_group(), &group->base);
    return replace_ciphertexts(txn, op);
}

/* ---- Rotating a vault's key ---- */

enum kl_status kl_apply_vault_rekey(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                                    struct kl_outcome *out)
{
    const Kluis__Log__VaultRekey *op = cmd->vault_rekey;
    const struct kl_bytes fresh = kl_pb_bytes(op->wrapped_key);
    Kluis__Store__RekeyRecord rekey = KLUIS__STORE__REKEY_RECORD__INIT;
    Kluis__Store__VaultRecord *vault = NULL;
    uint8_t both[2 * KL_WRAPPED_KEY_CIPHERTEXT_LEN];
    enum kl_status st;

    if (kl_vault_name_check(op->vault, NULL) != KL_OK || !kl_is_id(op->vault_id) ||
        fresh.len != KL_WRAPPED_KEY_CIPHERTEXT_LEN) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "vault");
    }
    st = kl_load_vault(txn, op->vault, &vault);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? kl_refuse(out, KL_VAULT_NOT_FOUND, NULL) : st;
    }
    rekey.generation = kl_wrapped_key_generation(fresh);
    if (!kl_pb_eq(vault->vault_id, op->vault_id) ||
        vault->wrapped_key.len != KL_WRAPPED_KEY_CIPHERTEXT_LEN ||
        rekey.generation !=
            (uint16_t)(kl_wrapped_key_generation(kl_pb_bytes(vault->wrapped_key)) + 1)) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    st = kl_root_is_current(txn, fresh, out);
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    memcpy(both, fresh.ptr, KL_WRAPPED_KEY_CIPHERTEXT_LEN);
    memcpy(both + KL_WRAPPED_KEY_CIPHERTEXT_LEN, vault->wrapped_key.data,
           KL_WRAPPED_KEY_CIPHERTEXT_LEN);
    vault->wrapped_key = (ProtobufCBinaryData){sizeof both, both};
    kl_txn_store(txn, kl_key_vault(vault->name), &vault->base);
    rekey.vault = vault->name;
    rekey.vault_id = op->vault_id;
    kl_txn_store(txn, kl_key_rekey(kl_pb_bytes(op->vault_id)), &rekey.base);
    return KL_OK;
}

static enum kl_status under_vault(struct kl_txn *txn, const Kluis__Log__Rewrap *op,
                                  struct kl_outcome *out)
{
    const struct kl_key key = kl_key_rekey(kl_pb_bytes(op->vault_id));
    Kluis__Store__RekeyRecord *rekey = NULL;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_txn_load(txn, key, &kluis__store__rekey_record__descriptor, &rekey);

    if (st == KL_NOT_FOUND || (st == KL_OK && (rekey->generation != op->generation ||
                                               !kl_pb_eq(rekey->after, op->after)))) {
        return kl_refuse(out, KL_CHANGED, NULL);
    }
    st = st == KL_OK ? kl_load_vault(txn, rekey->vault, &vault) : st;
    if (st == KL_NOT_FOUND || (st == KL_OK && !kl_pb_eq(vault->vault_id, op->vault_id))) {
        kl_txn_del(txn, key); /* the vault was purged or restored, so its rotation ends */
        return KL_OK;
    }
    st = st == KL_OK ? check_ciphertexts(txn, op, vault, out) : st;
    if (st != KL_OK || out->status != KL_OK) {
        return st;
    }
    if (op->until.len != 0) {
        rekey->after = op->until;
        rekey->rewrapped += op->n_ciphertexts;
        kl_txn_store(txn, key, &rekey->base);
    } else {
        vault->wrapped_key.len = KL_WRAPPED_KEY_CIPHERTEXT_LEN;
        store_again(txn, kl_key_vault(vault->name), &vault->base);
        kl_txn_del(txn, key);
    }
    return replace_ciphertexts(txn, op);
}

enum kl_status kl_apply_rewrap(struct kl_txn *txn, const Kluis__Log__Command *cmd,
                               struct kl_outcome *out)
{
    const Kluis__Log__Rewrap *op = cmd->rewrap;

    if (op->n_ciphertexts > KL_REWRAP_BATCH_MAX || op->until.len >= KL_KEY_MAX ||
        (op->vault_id.len != 0 && !kl_is_id(op->vault_id))) {
        return kl_refuse(out, KL_INVALID_ARGUMENT, "boxes");
    }
    return op->vault_id.len == 0 ? under_root(txn, op, out) : under_vault(txn, op, out);
}
