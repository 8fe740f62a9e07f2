/*
 * Reads, merges and signs the revocation lists of a certificate authority; see crl_item.h. The
 * stored lists may differ: earlier releases put an entry only into the list of the key that signed
 * its certificate, and a vault restore joins two items (server/core/apply/stage.c).
 */
#include "server/handlers/certificates/crl_item.h"

#include "server/handlers/certificates/authority.h"

#include <assert.h>

enum {
    BACKDATE_S = 600,      /* A verifier's clock may be behind. */
    PERIOD_MIN_MS = 1000,  /* A test cluster's day can be shorter than the dates in a list. */
    RECORD_OVERHEAD = 512, /* The room that an ItemRecord needs beside its value. */
};

static_assert(KL_CRL_KEYS_MAX <= 32, "kl_revoked.lists has one bit for each key");

/* ---- the stored lists ---- */

const Kluis__Item__Crls *kl_crls_stored(const struct kl_crls *a)
{
    static const Kluis__Item__Crls none = KLUIS__ITEM__CRLS__INIT;

    return a->item.value == NULL ? &none : (const Kluis__Item__Crls *)a->item.value;
}

static bool is_id(ProtobufCBinaryData stored, const uint8_t *key_id)
{
    return kl_bytes_eq(kl_pb_view(stored), kl_bytes_of(key_id, KL_CRL_KEY_ID_LEN));
}

static const Kluis__Item__Crls__Variant *variant_of(const Kluis__Item__Crls__List *list,
                                                    const uint8_t *key_id)
{
    for (size_t i = 0; i < list->n_variants; i++) {
        if (is_id(list->variants[i]->key_id, key_id)) {
            return list->variants[i];
        }
    }
    return NULL;
}

static bool is_list_of(const Kluis__Item__Crls__List *list, const uint8_t *key_id)
{
    return is_id(list->key_id, key_id) || variant_of(list, key_id) != NULL;
}

const Kluis__Item__Crls__List *kl_crls_list_of(const struct kl_crls *a, const uint8_t *key_id,
                                               bool *outdated)
{
    const Kluis__Item__Crls *crls = kl_crls_stored(a);
    const Kluis__Item__Crls__List *found = NULL;
    uint64_t newest_ms = 0;
    size_t n = 0;

    for (size_t i = 0; i < crls->n_lists; i++) {
        if (is_list_of(crls->lists[i], key_id)) {
            found = crls->lists[i];
            n++;
        }
        newest_ms = crls->lists[i]->signed_ms > newest_ms ? crls->lists[i]->signed_ms : newest_ms;
    }
    *outdated = found != NULL && (n > 1 || found->signed_ms < newest_ms || crls->n_inherited != 0);
    return found;
}

enum kl_status kl_crls_der(const Kluis__Item__Crls__List *list, const uint8_t *key_id,
                           struct kl_buf *der)
{
    const Kluis__Item__Crls__Variant *variant = variant_of(list, key_id);
    struct kl_bytes entries = {NULL, 0};
    enum kl_status st;

    if (variant == NULL) {
        return kl_buf_put(der, list->der.data, list->der.len);
    }
    st = kl_crl_find_entries(kl_pb_view(list->der), &entries);
    st = st == KL_OK ? kl_buf_put(der, variant->head.data, variant->head.len) : st;
    st = st == KL_OK ? kl_buf_put(der, entries.ptr, entries.len) : st;
    return st == KL_OK ? kl_buf_put(der, variant->tail.data, variant->tail.len) : st;
}

enum kl_status kl_crls_entries(struct kl_arena *arena, const Kluis__Item__Crls__List *list,
                               struct kl_crl_entry **out)
{
    *out = kl_arena_array(arena, list->n_expires_s, sizeof **out);
    if (*out == NULL) {
        return KL_NO_MEMORY;
    }
    return kl_crl_read(kl_pb_view(list->der), list->n_expires_s, *out);
}

enum kl_status kl_crls_inherited(const Kluis__Item__Crls__Entry *from, struct kl_crl_entry *out)
{
    if (from->serial.len != KL_SERIAL_LEN) {
        return KL_CORRUPT;
    }
    memcpy(out->serial, from->serial.data, KL_SERIAL_LEN);
    out->revoked_s = from->revoked_s;
    out->reason = (int)from->reason;
    return KL_OK;
}

/* ---- reading an authority ---- */

/* A scan for the newest version of each of crls->keys. Any number of versions may replace each
 * other, so they enter the arena only after the scan. */
struct key_scan {
    struct kl_crls *crls;
    struct kl_buf packed[KL_CRL_KEYS_MAX];
    uint64_t created_ms[KL_CRL_KEYS_MAX];
    enum kl_status st;
};

/* Returns the index of a key, or of a free place for it. In a full table, it returns the index of
 * the oldest key. */
static size_t key_index(const struct key_scan *scan, const uint8_t id[KL_CRL_KEY_ID_LEN])
{
    struct kl_crls *a = scan->crls;
    size_t oldest = 0;

    for (size_t i = 0; i < a->keys_n; i++) {
        if (memcmp(a->keys[i].id, id, KL_CRL_KEY_ID_LEN) == 0) {
            return i;
        }
        oldest = scan->created_ms[i] < scan->created_ms[oldest] ? i : oldest;
    }
    if (a->keys_n < KL_CRL_KEYS_MAX) {
        return a->keys_n++;
    }
    a->too_many = true;
    return oldest;
}

static bool visit_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct key_scan *scan = arg;
    struct kl_crls *a = scan->crls;
    const Kluis__Store__Attributes *dates = version->meta->attributes;
    uint8_t id[KL_CRL_KEY_ID_LEN];
    size_t i;

    if (dates->expires_s < kl_call_earlier_ms(a->call) / 1000) {
        return true;
    }
    scan->st = kl_crl_key_id(kl_pb_view(version->meta->certificate), id);
    if (scan->st != KL_OK) {
        return false;
    }
    a->expires_s = dates->expires_s > a->expires_s ? dates->expires_s : a->expires_s;
    i = key_index(scan, id);
    if (dates->created_ms >= scan->created_ms[i]) {
        memcpy(a->keys[i].id, id, sizeof id);
        scan->created_ms[i] = dates->created_ms;
        kl_buf_wipe(&scan->packed[i]);
        scan->packed[i] = KL_BUF(KL_RECORD_MAX);
        scan->st = kl_pb_pack(&version->base, &scan->packed[i]);
    }
    return scan->st == KL_OK;
}

enum kl_status kl_crls_read_keys(struct kl_crls *a)
{
    struct key_scan scan = {.crls = a};
    enum kl_status st = kl_call_day(a->call, &a->day_ms);

    a->period_ms = a->day_ms < PERIOD_MIN_MS ? PERIOD_MIN_MS : a->day_ms;
    st = st == KL_OK ? kl_ca_each_version(a->call, a->object, visit_version, &scan) : st;
    st = st == KL_OK ? scan.st : st;
    for (size_t i = 0; i < a->keys_n; i++) {
        if (st == KL_OK) {
            st = kl_arena_unpack(a->call->arena, &kluis__store__version_record__descriptor,
                                 kl_buf_bytes(&scan.packed[i]), &a->keys[i].version);
        }
        kl_buf_wipe(&scan.packed[i]);
    }
    return st;
}

enum kl_status kl_crls_keys_allowed(const struct kl_crls *a)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < a->keys_n; i++) {
        st = kl_ca_key_allowed(a->call, a->keys[i].version->meta->key);
    }
    return st;
}

enum kl_status kl_crls_read(struct kl_crls *a, const char *vault, enum kl_want want)
{
    enum kl_status st = kl_item_read(a->call, vault, KL_ITEM_CRL, a->name, &a->item);

    if (st == KL_OK) {
        st = kl_core_object(&a->call->read->view, a->call->arena,
                            kl_pb_view(a->item.vault->vault_id), KL_KIND_CERTIFICATE, a->name, want,
                            &a->object);
    }
    return st == KL_OK && !kl_is_ca(a->object) ? KL_NOT_FOUND : st;
}

/* ---- merging ---- */

/* Returns true if an entry is no longer needed at time_ms. RFC 5280, 3.3, requires it in one list
 * after its certificate has expired; the further days allow for wrong clocks. */
static bool is_over(const struct kl_crls *a, uint64_t expires_s, uint64_t time_ms)
{
    return expires_s + KL_CRL_VALID_DAYS * a->period_ms / 1000 < time_ms / 1000;
}

static struct kl_revoked *find_among(const struct kl_crls *a, size_t n, const uint8_t *serial)
{
    for (size_t i = 0; i < n; i++) {
        if (memcmp(a->revoked[i].entry.serial, serial, KL_SERIAL_LEN) == 0) {
            return &a->revoked[i];
        }
    }
    return NULL;
}

struct kl_revoked *kl_crls_find(const struct kl_crls *a, const uint8_t serial[KL_SERIAL_LEN])
{
    return find_among(a, a->revoked_n, serial);
}

bool kl_crls_add(struct kl_crls *a, struct kl_revoked *revoked, bool *news)
{
    struct kl_revoked *entry = kl_crls_find(a, revoked->entry.serial);

    if (entry == NULL && a->revoked_n >= KL_CRL_ENTRIES_MAX) {
        return false;
    }
    *news = entry == NULL || (revoked->entry.reason == KL_CRL_KEY_COMPROMISE &&
                              entry->entry.reason != KL_CRL_KEY_COMPROMISE);
    if (entry == NULL) {
        entry = &a->revoked[a->revoked_n++];
        *entry = *revoked;
        entry->entry.revoked_s = kl_crls_date_s(a);
    } else if (*news) {
        entry->entry.reason = KL_CRL_KEY_COMPROMISE;
    }
    *revoked = *entry;
    return true;
}

bool kl_crls_add_compromised(struct kl_crls *a, uint64_t fingerprint)
{
    for (size_t i = 0; i < a->compromised_n; i++) {
        if (a->compromised[i] == fingerprint) {
            return false;
        }
    }
    a->compromised[a->compromised_n++] = fingerprint;
    return true;
}

static enum kl_status merge_list(struct kl_crls *a, const Kluis__Item__Crls__List *list)
{
    const size_t known = a->revoked_n;
    /* Inherited entries may need the room of those that have expired since the backup. */
    const bool inherits = kl_crls_stored(a)->n_inherited != 0;
    struct kl_crl_entry *entries = NULL;
    const enum kl_status st = kl_crls_entries(a->call->arena, list, &entries);
    uint32_t lists = 0;

    for (size_t i = 0; i < a->keys_n; i++) {
        lists |= is_list_of(list, a->keys[i].id) ? UINT32_C(1) << i : 0;
    }
    for (size_t i = 0; st == KL_OK && i < list->n_expires_s; i++) {
        struct kl_revoked *same = find_among(a, known, entries[i].serial);

        if (same != NULL) {
            same->lists |= lists;
            same->expires_s =
                list->expires_s[i] > same->expires_s ? list->expires_s[i] : same->expires_s;
            same->entry = entries[i].reason == KL_CRL_KEY_COMPROMISE ? entries[i] : same->entry;
        } else if ((!inherits && !is_over(a, list->expires_s[i], list->signed_ms)) ||
                   !is_over(a, list->expires_s[i], kl_call_earlier_ms(a->call))) {
            a->revoked[a->revoked_n++] = (struct kl_revoked){entries[i], list->expires_s[i], lists};
        }
    }
    a->expires_s = list->ca_expires_s > a->expires_s ? list->ca_expires_s : a->expires_s;
    return st;
}

static enum kl_status merge_inherited(struct kl_crls *a, const Kluis__Item__Crls__Entry *from)
{
    struct kl_revoked revoked = {.expires_s = from->expires_s};
    const enum kl_status st = kl_crls_inherited(from, &revoked.entry);
    struct kl_revoked *same;

    if (st != KL_OK) {
        return st;
    }
    same = kl_crls_find(a, revoked.entry.serial);
    if (same == NULL) {
        a->revoked[a->revoked_n++] = revoked;
    } else if (revoked.entry.reason == KL_CRL_KEY_COMPROMISE) {
        same->entry.reason = KL_CRL_KEY_COMPROMISE;
    }
    return KL_OK;
}

enum kl_status kl_crls_merge(struct kl_crls *a)
{
    const Kluis__Item__Crls *crls = kl_crls_stored(a);
    enum kl_status st;
    size_t n = crls->n_inherited + a->room;

    for (size_t i = 0; i < crls->n_lists; i++) {
        n += crls->lists[i]->n_expires_s;
    }
    a->revoked = kl_arena_array(a->call->arena, n + 1, sizeof *a->revoked);
    a->compromised =
        kl_arena_array(a->call->arena, crls->n_compromised + 1, sizeof *a->compromised);
    st = a->revoked == NULL || a->compromised == NULL ? KL_NO_MEMORY : KL_OK;
    for (size_t i = 0; st == KL_OK && i < crls->n_compromised; i++) {
        (void)kl_crls_add_compromised(a, crls->compromised[i]);
    }
    for (size_t i = 0; st == KL_OK && i < crls->n_lists; i++) {
        st = merge_list(a, crls->lists[i]);
    }
    for (size_t i = 0; st == KL_OK && i < crls->n_inherited; i++) {
        st = merge_inherited(a, crls->inherited[i]);
    }
    return st;
}

/* ---- signing ---- */

uint64_t kl_crls_date_s(const struct kl_crls *a)
{
    return a->call->calendar_ms / 1000 - BACKDATE_S * a->day_ms / KL_DAY_MS;
}

static enum kl_status sign(const struct kl_crls *a, const struct kl_crl_key *key,
                           const struct kl_crl *crl, struct kl_buf *der)
{
    const Kluis__Store__VersionMeta *meta = key->version->meta;
    struct kl_pkey *pkey = NULL;
    enum kl_status st =
        kl_certificate_open_key(a->call, a->item.vault, a->object, key->version, &pkey);

    st = st == KL_OK ? kl_crl_sign(crl, kl_pb_view(meta->certificate), pkey, der) : st;
    kl_pkey_free(pkey);
    return st;
}

/* The lists of one signature, with the storage that they point to. */
struct signature {
    Kluis__Item__Crls__List list;
    Kluis__Item__Crls__Variant variants[KL_CRL_KEYS_MAX], *variant_ptrs[KL_CRL_KEYS_MAX];
    struct kl_buf der[KL_CRL_KEYS_MAX];
    struct kl_crl_entry *entries;
    struct kl_crl crl;
};

static void copy_entries(const struct kl_crls *a, struct signature *s)
{
    for (size_t i = 0; i < a->revoked_n; i++) {
        s->list.expires_s[i] = a->revoked[i].expires_s;
        s->entries[i] = a->revoked[i].entry;
    }
    s->list.n_expires_s = s->crl.n = a->revoked_n;
}

/* Appends s->list to the packed Crls in *value; protobuf joins the lists of adjacent messages. */
static enum kl_status put_list(struct signature *s, struct kl_buf *value)
{
    Kluis__Item__Crls one = KLUIS__ITEM__CRLS__INIT;
    Kluis__Item__Crls__List *list = &s->list;

    one.lists = &list;
    one.n_lists = 1;
    return kl_pb_pack(&one.base, value);
}

/* Adds the signed list `der` to s->list, which has the same entries. */
static enum kl_status add_variant(struct signature *s, const uint8_t *key_id, struct kl_bytes der)
{
    Kluis__Item__Crls__Variant *variant = &s->variants[s->list.n_variants];
    struct kl_bytes entries = {NULL, 0};
    const enum kl_status st = kl_crl_find_entries(der, &entries);

    if (st == KL_OK) {
        const size_t head = (size_t)(entries.ptr - der.ptr);

        *variant = (Kluis__Item__Crls__Variant)KLUIS__ITEM__CRLS__VARIANT__INIT;
        variant->key_id = kl_pb_data(kl_bytes_of(key_id, KL_CRL_KEY_ID_LEN));
        variant->head = kl_pb_data(kl_bytes_of(der.ptr, head));
        variant->tail =
            kl_pb_data(kl_bytes_of(entries.ptr + entries.len, der.len - head - entries.len));
        s->variant_ptrs[s->list.n_variants++] = variant;
    }
    return st;
}

/* Signs a list with each key, and appends them to *value. Whole lists are stored while they fit
 * into the item. Otherwise the entries are stored once. */
static enum kl_status put_lists(const struct kl_crls *a, struct signature *s, struct kl_buf *value)
{
    const bool once = a->revoked_n * a->keys_n > KL_CRL_ENTRIES_MAX;
    enum kl_status st = KL_OK;

    copy_entries(a, s);
    for (size_t i = 0; st == KL_OK && i < a->keys_n; i++) {
        s->der[i] = KL_BUF(KL_RECORD_MAX);
        st = sign(a, &a->keys[i], &s->crl, &s->der[i]);
        if (st == KL_OK && once && i != 0) {
            st = add_variant(s, a->keys[i].id, kl_buf_bytes(&s->der[i]));
        } else if (st == KL_OK) {
            s->list.key_id = kl_pb_data(kl_bytes_of(a->keys[i].id, KL_CRL_KEY_ID_LEN));
            s->list.der = kl_pb_data(kl_buf_bytes(&s->der[i]));
            st = once ? KL_OK : put_list(s, value);
        }
    }
    return st == KL_OK && once ? put_list(s, value) : st;
}

/* Signs the lists, and packs the new value of the item. */
static enum kl_status pack_item(const struct kl_crls *a, struct kl_buf *value)
{
    const Kluis__Item__Crls *old = kl_crls_stored(a);
    const uint64_t now_ms = a->call->calendar_ms;
    const size_t forgotten =
        a->compromised_n > KL_CRL_COMPROMISED_MAX ? a->compromised_n - KL_CRL_COMPROMISED_MAX : 0;
    Kluis__Item__Crls keys = KLUIS__ITEM__CRLS__INIT;
    struct signature s = {.list = KLUIS__ITEM__CRLS__LIST__INIT};
    enum kl_status st;

    /* A number that follows the time also increases after the restore of an older backup. */
    s.list.number = now_ms;
    for (size_t i = 0; i < old->n_lists; i++) {
        s.list.number =
            old->lists[i]->number >= s.list.number ? old->lists[i]->number + 1 : s.list.number;
    }
    s.list.signed_ms = now_ms;
    s.list.ca_expires_s = a->expires_s;
    s.list.variants = s.variant_ptrs;
    s.list.expires_s = kl_arena_array(a->call->arena, a->revoked_n, sizeof *s.list.expires_s);
    s.entries = kl_arena_array(a->call->arena, a->revoked_n, sizeof *s.entries);
    s.crl = (struct kl_crl){.entries = s.entries,
                            .number = s.list.number,
                            .this_update_s = kl_crls_date_s(a),
                            .next_update_s = (now_ms + KL_CRL_VALID_DAYS * a->period_ms) / 1000};
    keys.compromised = a->compromised + forgotten;
    keys.n_compromised = a->compromised_n - forgotten;
    st = s.entries == NULL || s.list.expires_s == NULL ? KL_NO_MEMORY : put_lists(a, &s, value);
    st = st == KL_OK && keys.n_compromised != 0 ? kl_pb_pack(&keys.base, value) : st;
    for (size_t i = 0; i < a->keys_n; i++) {
        kl_buf_wipe(&s.der[i]);
    }
    return st;
}

/* `op` has only its events so far. */
static enum kl_status propose(const struct kl_crls *a, struct kl_bytes value, bool own,
                              Kluis__Log__ItemsChange op, kl_then_fn then, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&change};
    Kluis__Store__ItemRecord record = KLUIS__STORE__ITEM_RECORD__INIT;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = a->call->entropy->fill(a->call->entropy->ctx, id, sizeof id);

    record.kind = KL_ITEM_CRL;
    record.name = kl_pb_text(a->name);
    record.item_id = kl_pb_data(kl_bytes_of(id, sizeof id));
    record.value = kl_pb_data(value);
    change.item = &record;
    if (a->item.record != NULL) {
        change.expected_id = a->item.record->item_id;
    }
    op.vault = a->item.vault->name;
    op.vault_id = a->item.vault->vault_id;
    op.changes = changes;
    op.n_changes = 1;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command.items_change = &op;
    return st == KL_OK ? kl_plan_propose(a->call, &command, own, then, plan) : st;
}

enum kl_status kl_crls_plan_step(const struct kl_crls *a, struct kl_bytes value, kl_then_fn then,
                                 struct kl_plan *plan)
{
    const Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;

    return propose(a, value, true, op, then, plan);
}

static enum kl_status sign_and_propose(const struct kl_crls *a, bool own,
                                       const Kluis__Log__ItemsChange *op, kl_then_fn then,
                                       struct kl_plan *plan)
{
    struct kl_buf value = KL_BUF(KL_RECORD_MAX - RECORD_OVERHEAD);
    enum kl_status st = pack_item(a, &value);

    if (st == KL_TOO_LARGE) {
        st = kl_call_field(a->call, st, "name",
                           "the revocation lists of this certificate authority exceed 256 KiB; "
                           "create an authority with another name");
    }
    st = st == KL_OK ? propose(a, kl_buf_bytes(&value), own, *op, then, plan) : st;
    kl_buf_wipe(&value);
    return st;
}

enum kl_status kl_crls_plan(struct kl_crls *a, Kluis__Store__EventRecord *event, kl_then_fn then,
                            struct kl_plan *plan)
{
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;

    op.event = event;
    return sign_and_propose(a, false, &op, then, plan);
}

enum kl_status kl_crls_plan_several(struct kl_crls *a, size_t n, Kluis__Store__EventRecord **events,
                                    bool own, struct kl_plan *plan)
{
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;

    op.same_key_events = events;
    op.n_same_key_events = n;
    return sign_and_propose(a, own, &op, kl_item_step_done, plan);
}
