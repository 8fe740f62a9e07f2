/* Creates keyring records and modifies them for key rotation and resealing. */
#include "server/crypto/keyring/change.h"

#include "common/alloc.h"
#include "server/crypto/keyring/ring.h"
#include "server/crypto/keyring/seal.h"

static const struct kl_ciphertext_id handover_id = {.what = KL_CIPHERTEXT_SEAL_KEY};

static struct kl_bytes view(ProtobufCBinaryData data)
{
    return kl_bytes_of(data.data, data.len);
}

/* Grows a repeated field of n elements by one zeroed element. Returns NULL, and leaves the field
 * unchanged, when out of memory. */
static void *longer(void *array, size_t n, size_t size)
{
    void *more = kl_calloc(n + 1, size);

    if (more != NULL && n != 0) {
        memcpy(more, array, n * size);
    }
    if (more != NULL) {
        kl_free(array);
    }
    return more;
}

/* Unwraps a key with the seal `from` and wraps it with the seal `to`, in place. */
static enum kl_status wrap_again(struct kl_seal *from, struct kl_seal *to,
                                 const struct kl_entropy *entropy, struct kl_ciphertext_id id,
                                 ProtobufCBinaryData *ciphertext)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = from->unwrap(from, &id, view(*ciphertext), key);

    st = st == KL_OK ? kl_ring_wrap(to, entropy, &id, key, ciphertext) : st;
    kl_wipe(key, sizeof key);
    return st;
}

/* Checks that the seal opens the record. Adding a key under a different seal would leave a record
 * that no seal can open completely. */
static enum kl_status check_seal(const Kluis__Store__KeyringRecord *record, struct kl_seal *seal)
{
    return kl_keyring_is_under(record, seal) ? KL_OK : KL_CRYPTO;
}

/* ---- root keys ---- */

enum kl_status kl_keyring_add_root(Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                                   const struct kl_entropy *entropy, uint64_t now_ms)
{
    const size_t n = record->n_roots;
    Kluis__Store__KeyringRecord__RootKey **roots;
    uint8_t key[KL_KEY_LEN];
    struct kl_ciphertext_id id;
    enum kl_status st = n == 0 ? KL_OK : check_seal(record, seal);

    if (st != KL_OK || n >= KL_KEYRING_ROOTS_MAX) {
        return st != KL_OK ? st : KL_EXHAUSTED;
    }
    roots = longer(record->roots, n, sizeof(Kluis__Store__KeyringRecord__RootKey *));
    if (roots == NULL) {
        return KL_NO_MEMORY;
    }
    record->roots = roots;
    roots[n] = kl_malloc(sizeof *roots[n]);
    if (roots[n] == NULL) {
        return KL_NO_MEMORY;
    }
    record->n_roots++;
    kluis__store__keyring_record__root_key__init(roots[n]);
    roots[n]->version = n == 0 ? 1 : roots[n - 1]->version + 1;
    roots[n]->created_ms = now_ms;
    id = kl_ring_root_id(roots[n]->version);
    st = entropy->fill(entropy->ctx, key, sizeof key);
    st = st == KL_OK ? kl_ring_wrap(seal, entropy, &id, key, &roots[n]->wrapped) : st;
    kl_wipe(key, sizeof key);
    return st;
}

void kl_keyring_drop_roots(Kluis__Store__KeyringRecord *record, uint32_t version)
{
    while (record->n_roots > 1 && record->roots[0]->version < version) {
        kl_pb_wipe_free(&record->roots[0]->base, &kl_pb_allocator);
        memmove(record->roots, record->roots + 1,
                --record->n_roots * sizeof(Kluis__Store__KeyringRecord__RootKey *));
    }
}

/* ---- geography roots (backup keys) ---- */

static bool has_geography(const Kluis__Store__KeyringRecord *record, struct kl_bytes id)
{
    bool has = kl_bytes_eq(view(record->geography_root_id), id);

    for (size_t i = 0; i < record->n_older_geography_roots; i++) {
        has = has || kl_bytes_eq(view(record->older_geography_roots[i]->id), id);
    }
    for (size_t i = 0; i < record->n_retired_geography_ids; i++) {
        has = has || kl_bytes_eq(view(record->retired_geography_ids[i]), id);
    }
    return has;
}

/* Inserts an empty entry at position `at` of the older keys. */
static enum kl_status insert_older(Kluis__Store__KeyringRecord *record, size_t at)
{
    const size_t n = record->n_older_geography_roots;
    Kluis__Store__KeyringRecord__GeographyRoot **older;
    Kluis__Store__KeyringRecord__GeographyRoot *entry;

    if (n >= KL_GEOGRAPHY_OLDER_MAX) {
        return KL_EXHAUSTED;
    }
    older = longer(record->older_geography_roots, n,
                   sizeof(Kluis__Store__KeyringRecord__GeographyRoot *));
    if (older == NULL) {
        return KL_NO_MEMORY;
    }
    record->older_geography_roots = older;
    entry = kl_malloc(sizeof *entry);
    if (entry == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__store__keyring_record__geography_root__init(entry);
    memmove(older + at + 1, older + at,
            (n - at) * sizeof(Kluis__Store__KeyringRecord__GeographyRoot *));
    older[at] = entry;
    record->n_older_geography_roots++;
    return KL_OK;
}

/* Moves the current backup key to the end of the list of older keys. */
static enum kl_status set_aside(Kluis__Store__KeyringRecord *record, uint64_t now_ms)
{
    const size_t n = record->n_older_geography_roots;
    const enum kl_status st = insert_older(record, n);
    Kluis__Store__KeyringRecord__GeographyRoot **older = record->older_geography_roots;

    if (st != KL_OK) {
        return st;
    }
    older[n]->wrapped = record->wrapped_geography_root;
    older[n]->id = record->geography_root_id;
    /* A clock that was set back must not date the rotation before the reseal that it follows. */
    older[n]->replaced_ms =
        record->seal != NULL && record->seal->since_ms > now_ms ? record->seal->since_ms : now_ms;
    record->wrapped_geography_root = record->geography_root_id = (ProtobufCBinaryData){0, NULL};
    return KL_OK;
}

enum kl_status kl_keyring_add_geography(Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                                        const struct kl_entropy *entropy, const uint8_t *key,
                                        uint64_t now_ms)
{
    uint8_t drawn[KL_KEY_LEN];
    uint8_t print[KL_ID_LEN] = {0};
    const struct kl_bytes name = kl_bytes_of(print, sizeof print);
    struct kl_ciphertext_id id;
    enum kl_status st = check_seal(record, seal);

    if (st == KL_OK && key == NULL) {
        st = entropy->fill(entropy->ctx, drawn, sizeof drawn);
        key = drawn;
    }
    st = st == KL_OK ? kl_ring_fingerprint(key, print) : st;
    st = st == KL_OK && has_geography(record, name) ? KL_ALREADY_EXISTS : st;
    st = st == KL_OK && record->geography_root_id.len != 0 ? set_aside(record, now_ms) : st;
    st = st == KL_OK ? kl_ring_copy(name, &record->geography_root_id) : st;
    if (st == KL_OK) {
        id = kl_ring_geography_id(name);
        st = kl_ring_wrap(seal, entropy, &id, key, &record->wrapped_geography_root);
    }
    kl_wipe(drawn, sizeof drawn);
    return st;
}

enum kl_status kl_keyring_follow_geography(Kluis__Store__KeyringRecord *record,
                                           const Kluis__Store__KeyringRecord *later,
                                           uint64_t now_ms)
{
    const struct kl_bytes id = view(later->geography_root_id);
    enum kl_status st = has_geography(record, id) ? KL_ALREADY_EXISTS : set_aside(record, now_ms);

    st = st == KL_OK ? kl_ring_copy(id, &record->geography_root_id) : st;
    return st == KL_OK
               ? kl_ring_copy(view(later->wrapped_geography_root), &record->wrapped_geography_root)
               : st;
}

/* Appends an id to a repeated field. If the field has `max` ids, the oldest is dropped. */
static enum kl_status remember(ProtobufCBinaryData **field, size_t *n, size_t max,
                               struct kl_bytes id)
{
    ProtobufCBinaryData *ids = *field;

    if (*n >= max) {
        kl_free(ids[0].data);
        memmove(ids, ids + 1, --*n * sizeof *ids);
    }
    ids = longer(ids, *n, sizeof *ids);
    if (ids == NULL) {
        return KL_NO_MEMORY;
    }
    *field = ids;
    return kl_ring_copy(id, &ids[(*n)++]);
}

static enum kl_status note_retired(Kluis__Store__KeyringRecord *record, struct kl_bytes id)
{
    /* With a retired key, missed_by_reseal() no longer sees an exposure, so it is stored. */
    const enum kl_status st =
        kl_keyring_backup_key_is_exposed(record) ? kl_keyring_note_exposed(record) : KL_OK;

    return st == KL_OK ? remember(&record->retired_geography_ids, &record->n_retired_geography_ids,
                                  KL_GEOGRAPHY_RETIRED_MAX, id)
                       : st;
}

enum kl_status kl_keyring_drop_geography(Kluis__Store__KeyringRecord *record, struct kl_bytes id)
{
    Kluis__Store__KeyringRecord__GeographyRoot **older = record->older_geography_roots;

    for (size_t i = 0; i < record->n_older_geography_roots; i++) {
        if (kl_bytes_eq(view(older[i]->id), id)) {
            const enum kl_status st = note_retired(record, id);

            kl_pb_wipe_free(&older[i]->base, &kl_pb_allocator);
            memmove(older + i, older + i + 1,
                    (--record->n_older_geography_roots - i) *
                        sizeof(Kluis__Store__KeyringRecord__GeographyRoot *));
            return st;
        }
    }
    return KL_NOT_FOUND;
}

enum kl_status kl_keyring_import_geography(Kluis__Store__KeyringRecord *record,
                                           struct kl_seal *seal, const struct kl_entropy *entropy,
                                           const uint8_t key[KL_KEY_LEN])
{
    uint8_t print[KL_ID_LEN] = {0};
    const struct kl_bytes name = kl_bytes_of(print, sizeof print);
    struct kl_ciphertext_id id;
    enum kl_status st = check_seal(record, seal);

    st = st == KL_OK ? kl_ring_fingerprint(key, print) : st;
    if (st != KL_OK || has_geography(record, name)) {
        return st;
    }
    id = kl_ring_geography_id(name);
    st = insert_older(record, 0);
    st = st == KL_OK ? kl_ring_copy(name, &record->older_geography_roots[0]->id) : st;
    return st == KL_OK
               ? kl_ring_wrap(seal, entropy, &id, key, &record->older_geography_roots[0]->wrapped)
               : st;
}

enum kl_status kl_keyring_import_retired(Kluis__Store__KeyringRecord *record, struct kl_bytes id)
{
    return has_geography(record, id) || record->n_retired_geography_ids >= KL_GEOGRAPHY_RETIRED_MAX
               ? KL_OK
               : note_retired(record, id);
}

enum kl_status kl_keyring_create(struct kl_seal *seal, const struct kl_entropy *entropy,
                                 const uint8_t *geography_key, uint64_t now_ms,
                                 Kluis__Store__KeyringRecord **out)
{
    Kluis__Store__KeyringRecord *record = kl_malloc(sizeof *record);
    enum kl_status st;

    if (record == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__store__keyring_record__init(record);
    st = kl_keyring_add_root(record, seal, entropy, now_ms);
    st = st == KL_OK ? kl_keyring_add_geography(record, seal, entropy, geography_key, now_ms) : st;
    if (st != KL_OK) {
        kl_pb_wipe_free(&record->base, &kl_pb_allocator);
        return st;
    }
    *out = record;
    return KL_OK;
}

/* ---- resealing ---- */

enum kl_status kl_keyring_describe(Kluis__Store__KeyringRecord *record,
                                   const struct kl_seal_description *d)
{
    const size_t n = d->shares == NULL ? 0 : d->shares[0].count;
    Kluis__Store__KeyringRecord__Seal *seal = kl_malloc(sizeof *seal);
    uint8_t digest[KL_SHARE_DIGEST_LEN];
    enum kl_status st;

    if (seal == NULL) {
        return KL_NO_MEMORY;
    }
    kluis__store__keyring_record__seal__init(seal);
    kl_pb_wipe_free((ProtobufCMessage *)record->seal, &kl_pb_allocator);
    record->seal = seal;
    seal->provider = d->provider;
    seal->since_ms = d->now_ms;
    st = kl_ring_copy(kl_bytes_of(kl_seal_id(d->seal), KL_SEAL_ID_LEN), &seal->id);
    if (st == KL_OK && d->label != NULL) {
        seal->label = kl_strdup(d->label);
        st = seal->label == NULL ? KL_NO_MEMORY : KL_OK;
    }
    if (st == KL_OK && n != 0) {
        seal->threshold = d->shares[0].threshold;
        seal->share_digests = kl_calloc(n, sizeof *seal->share_digests);
        st = seal->share_digests == NULL ? KL_NO_MEMORY : KL_OK;
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        st = kl_share_digest(&d->shares[i], digest);
        st = st == KL_OK ? kl_ring_copy(kl_bytes_of(digest, sizeof digest),
                                        &seal->share_digests[seal->n_share_digests++])
                         : st;
    }
    return st;
}

enum kl_status kl_keyring_reseal(Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                                 const struct kl_entropy *entropy,
                                 const struct kl_seal_description *to)
{
    ProtobufCBinaryData *handovers;
    enum kl_status st = check_seal(record, seal);

    st = st == KL_OK && kl_keyring_is_under(record, to->seal) ? KL_ALREADY_EXISTS : st;
    st = st == KL_OK && record->n_handovers >= KL_HANDOVERS_MAX ? KL_EXHAUSTED : st;
    for (size_t i = 0; st == KL_OK && i < record->n_roots; i++) {
        st = wrap_again(seal, to->seal, entropy, kl_ring_root_id(record->roots[i]->version),
                        &record->roots[i]->wrapped);
    }
    for (size_t i = 0; st == KL_OK && i < record->n_older_geography_roots; i++) {
        Kluis__Store__KeyringRecord__GeographyRoot *older = record->older_geography_roots[i];

        st = wrap_again(seal, to->seal, entropy, kl_ring_geography_id(view(older->id)),
                        &older->wrapped);
    }
    for (uint32_t i = 0; st == KL_OK && i < record->n_value_keys; i++) {
        st = wrap_again(seal, to->seal, entropy, kl_ring_value_id(i + 1), &record->value_keys[i]);
    }
    st = st == KL_OK ? wrap_again(seal, to->seal, entropy,
                                  kl_ring_geography_id(view(record->geography_root_id)),
                                  &record->wrapped_geography_root)
                     : st;
    st = st == KL_OK ? kl_keyring_describe(record, to) : st;
    if (st != KL_OK) {
        return st;
    }
    handovers = longer(record->handovers, record->n_handovers, sizeof *handovers);
    if (handovers == NULL) {
        return KL_NO_MEMORY;
    }
    record->handovers = handovers;
    return kl_ring_wrap(seal, entropy, &handover_id, kl_seal_key(to->seal),
                        &handovers[record->n_handovers++]);
}

enum kl_status kl_keyring_add_value_key(Kluis__Store__KeyringRecord *record, struct kl_seal *seal,
                                        const struct kl_entropy *entropy)
{
    const size_t n = record->n_value_keys;
    const struct kl_ciphertext_id id = kl_ring_value_id((uint32_t)n + 1);
    ProtobufCBinaryData *keys;
    uint8_t key[KL_KEY_LEN];
    uint8_t number[4];
    enum kl_status st = check_seal(record, seal);

    if (st != KL_OK || n >= KL_RESEALS_MAX) {
        return st != KL_OK ? st : KL_EXHAUSTED;
    }
    keys = longer(record->value_keys, n, sizeof *keys);
    if (keys == NULL) {
        return KL_NO_MEMORY;
    }
    record->value_keys = keys;
    record->n_value_keys++;
    kl_put_be32(number, (uint32_t)n + 1);
    st = kl_hkdf(kl_bytes_of(kl_seal_key(seal), KL_KEY_LEN), kl_bytes_str("kluis value key"),
                 kl_bytes_of(number, sizeof number), key, sizeof key);
    st = st == KL_OK ? kl_ring_wrap(seal, entropy, &id, key, &keys[n]) : st;
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_keyring_note_earlier(Kluis__Store__KeyringRecord *record,
                                       const struct kl_seal *replaced)
{
    return remember(&record->earlier_seal_ids, &record->n_earlier_seal_ids, KL_RESEALS_MAX,
                    kl_bytes_of(kl_seal_id(replaced), KL_SEAL_ID_LEN));
}

static bool is_earlier(const Kluis__Store__KeyringRecord *record, ProtobufCBinaryData id)
{
    for (size_t i = 0; i < record->n_earlier_seal_ids; i++) {
        if (kl_bytes_eq(view(record->earlier_seal_ids[i]), view(id))) {
            return true;
        }
    }
    return false;
}

bool kl_keyring_went_back(const Kluis__Store__KeyringRecord *record)
{
    return record->seal != NULL && is_earlier(record, record->seal->id);
}

/* A reseal always appends another seal than the new one, so only a restore leaves the current seal
 * at the end of the list. */
bool kl_keyring_needs_reseal(const Kluis__Store__KeyringRecord *record)
{
    for (size_t i = record->n_earlier_seal_ids; record->seal != NULL && i-- > 0;) {
        if (record->earlier_seal_ids[i].len == KL_SEAL_ID_LEN) {
            return kl_bytes_eq(view(record->earlier_seal_ids[i]), view(record->seal->id));
        }
    }
    return false;
}

enum kl_status kl_keyring_demand_reseal(Kluis__Store__KeyringRecord *record, struct kl_seal *seal)
{
    const struct kl_seal_description file = {.seal = seal, .provider = KL_SEAL_FILE};
    const enum kl_status st = record->seal == NULL ? kl_keyring_describe(record, &file) : KL_OK;

    if (st != KL_OK || kl_keyring_needs_reseal(record)) {
        return st;
    }
    return kl_keyring_note_earlier(record, seal);
}

enum kl_status kl_keyring_note_exposed(Kluis__Store__KeyringRecord *record)
{
    return is_earlier(record, record->geography_root_id)
               ? KL_OK
               : remember(&record->earlier_seal_ids, &record->n_earlier_seal_ids, KL_RESEALS_MAX,
                          view(record->geography_root_id));
}

/* Returns true if the backup key is older than the last reseal, which releases before 0.20 did not
 * record. A retired key has no date, and may have been replaced after the reseal. */
static bool missed_by_reseal(const Kluis__Store__KeyringRecord *record)
{
    const size_t n = record->n_older_geography_roots;
    const size_t reseals = record->n_earlier_seal_ids - kl_keyring_needs_reseal(record);

    return record->seal != NULL && reseals != 0 && record->n_retired_geography_ids == 0 &&
           (n == 0 || record->older_geography_roots[n - 1]->replaced_ms < record->seal->since_ms);
}

bool kl_keyring_backup_key_is_exposed(const Kluis__Store__KeyringRecord *record)
{
    return is_earlier(record, record->geography_root_id) || missed_by_reseal(record);
}

void kl_keyring_drop_handovers(Kluis__Store__KeyringRecord *record)
{
    while (record->n_handovers != 0) {
        kl_free(record->handovers[--record->n_handovers].data);
    }
}

enum kl_status kl_keyring_follow(const Kluis__Store__KeyringRecord *record, struct kl_seal *earlier,
                                 struct kl_seal **out)
{
    struct kl_seal *found = NULL;
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < record->n_handovers; i++) {
        struct kl_seal *at = found != NULL ? found : earlier;

        if (at->unwrap(at, &handover_id, view(record->handovers[i]), key) == KL_OK) {
            kl_seal_free(found);
            found = NULL;
            st = kl_seal_new(key, &found);
        }
    }
    kl_wipe(key, sizeof key);
    if (found == NULL) {
        return st == KL_OK ? KL_CRYPTO : st;
    }
    *out = found;
    return KL_OK;
}
