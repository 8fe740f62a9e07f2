/*
 * Revokes certificates, and signs and serves the revocation lists; see crl.h. Every change reads
 * the authority's item, signs the list of each key again, and replaces the item unless it has
 * changed meanwhile. A list whose key is gone is kept while it has entries, so the revocations
 * still hold if a backup of the authority is restored. A vault restore can leave a key with several
 * lists (server/core/apply/stage.c), which the next signature merges.
 */
#include "server/handlers/certificates/crl.h"

#include "server/crypto/private.h"
#include "server/crypto/x509/crl.h"
#include "server/handlers/certificates/authority.h"

#include <ctype.h>
#include <stdio.h>

enum {
    VALID_DAYS = 7,
    BACKDATE_S = 600,     /* A verifier's clock may be behind. */
    PERIOD_MIN_MS = 1000, /* A test cluster's day can be shorter than the dates in a list. */
    RETRIES_A_DAY = 24,
    RECORD_OVERHEAD = 512, /* The room that an ItemRecord needs beside its value. */
};

/* An unexpired key of the authority, with the newest version that has it. */
struct key {
    uint8_t id[KL_CRL_KEY_ID_LEN];
    Kluis__Store__VersionRecord *version;
    uint64_t expires_s; /* The latest expiry of the versions with this key. */
    /* If this is not 0, the list gets the new entry, whose certificate expires at this time. */
    uint64_t add_expires_s;
};

struct authority {
    struct kl_call *call;
    const char *name;
    struct kl_item item;
    Kluis__Store__ObjectRecord *object;
    struct key keys[KL_CRL_KEYS_MAX];
    size_t keys_n;
    bool too_many; /* There are more keys than `keys` holds; it has the newest ones. */
    uint64_t day_ms;
    uint64_t period_ms;        /* The time between two scheduled signatures. */
    uint64_t lag_ms;           /* How far the cluster time is behind the nodes' clocks. */
    struct kl_crl_entry entry; /* The new entry. */
    enum kl_status st;         /* The result of a scan of the versions. */
};

static void authority_end(struct authority *a)
{
    for (size_t i = 0; i < a->keys_n; i++) {
        kl_pb_wipe_free((ProtobufCMessage *)a->keys[i].version, &kl_pb_allocator);
    }
    kl_pb_wipe_free((ProtobufCMessage *)a->object, &kl_pb_allocator);
    kl_item_end(&a->item);
}

static const Kluis__Item__Crls *stored(const struct authority *a)
{
    static const Kluis__Item__Crls none = KLUIS__ITEM__CRLS__INIT;

    return a->item.value == NULL ? &none : (const Kluis__Item__Crls *)a->item.value;
}

static const Kluis__Item__Crls__List *list_of(const struct authority *a, const uint8_t *id)
{
    const Kluis__Item__Crls *crls = stored(a);

    for (size_t i = 0; i < crls->n_lists; i++) {
        if (kl_bytes_eq(kl_pb_view(crls->lists[i]->key_id), kl_bytes_of(id, KL_CRL_KEY_ID_LEN))) {
            return crls->lists[i];
        }
    }
    return NULL;
}

static struct key *key_of(struct authority *a, struct kl_bytes id)
{
    for (size_t i = 0; i < a->keys_n; i++) {
        if (kl_bytes_eq(id, kl_bytes_of(a->keys[i].id, KL_CRL_KEY_ID_LEN))) {
            return &a->keys[i];
        }
    }
    return NULL;
}

/* ---- reading an authority ---- */

static uint64_t created_ms(const Kluis__Store__VersionRecord *version)
{
    return version == NULL ? 0 : version->meta->attributes->created_ms;
}

/* Returns the place for a key that is not in the table yet. A full table gives up its oldest key,
 * or returns NULL if the version is older still. */
static struct key *new_key(struct authority *a, const Kluis__Store__VersionRecord *version)
{
    struct key *oldest = &a->keys[0];

    if (a->keys_n < KL_CRL_KEYS_MAX) {
        return &a->keys[a->keys_n++];
    }
    a->too_many = true;
    for (size_t i = 1; i < a->keys_n; i++) {
        if (created_ms(a->keys[i].version) < created_ms(oldest->version)) {
            oldest = &a->keys[i];
        }
    }
    if (created_ms(version) < created_ms(oldest->version)) {
        return NULL;
    }
    oldest->expires_s = 0;
    return oldest;
}

static enum kl_status copy_version(const Kluis__Store__VersionRecord *version, struct key *to)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_pb_pack(&version->base, &packed);

    if (st == KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)to->version, &kl_pb_allocator);
        to->version =
            kluis__store__version_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
        st = to->version == NULL ? KL_NO_MEMORY : KL_OK;
    }
    kl_buf_wipe(&packed);
    return st;
}

static bool visit_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct authority *a = arg;
    const uint64_t expires_s = version->meta->attributes->expires_s;
    uint8_t id[KL_CRL_KEY_ID_LEN];
    struct key *key;

    if (expires_s < a->call->time_ms / 1000) {
        return true;
    }
    a->st = kl_crl_key_id(kl_pb_view(version->meta->certificate), id);
    if (a->st != KL_OK) {
        return false;
    }
    key = key_of(a, kl_bytes_of(id, sizeof id));
    key = key == NULL ? new_key(a, version) : key;
    if (key != NULL) {
        memcpy(key->id, id, sizeof id);
        key->expires_s = expires_s > key->expires_s ? expires_s : key->expires_s;
        a->st = created_ms(version) < created_ms(key->version) ? KL_OK : copy_version(version, key);
    }
    return a->st == KL_OK;
}

static bool visit_deleted(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                          const Kluis__Store__VersionRecord *version)
{
    (void)deleted;
    return version == NULL || visit_version(arg, version);
}

/* Returns how far the cluster time is behind the clocks, as it is after a long outage or the
 * restore of an old cluster backup. Verifiers compare a list's expiry with their clocks. */
static uint64_t lag_ms(const struct kl_node_view *node)
{
    struct kl_clock_view clock;

    node->clock(node->ctx, &clock);
    return clock.time_ms != 0 && clock.clocks_ms > clock.time_ms + KL_CLOCK_AGREE_MS
               ? clock.clocks_ms - clock.time_ms
               : 0;
}

/* Finds the authority's keys. Disabled and deleted versions count too, because the certificates
 * that they signed are still in use. */
static enum kl_status read_keys(struct authority *a)
{
    const struct kl_view *view = &a->call->read->view;
    const struct kl_bytes id = kl_pb_view(a->object->object_id);
    const struct kl_bytes start = kl_bytes_of(NULL, 0);
    enum kl_status st = kl_call_day(a->call, &a->day_ms);

    a->lag_ms = lag_ms(a->call->node);
    a->period_ms = a->day_ms < PERIOD_MIN_MS ? PERIOD_MIN_MS : a->day_ms;
    st = st == KL_OK ? kl_core_versions(view, id, start, visit_version, a) : st;
    if (st == KL_OK && a->st == KL_OK && a->object->versions_apart) {
        st = kl_core_versions_deleted(view, id, start, visit_deleted, a);
    }
    return st == KL_OK ? a->st : st;
}

/* Reads an authority of a live vault and its lists. Returns KL_NOT_FOUND if it is no authority. */
static enum kl_status read_authority(struct authority *a, const char *vault, enum kl_want want)
{
    enum kl_status st = kl_item_read(a->call, vault, KL_ITEM_CRL, a->name,
                                     &kluis__item__crls__descriptor, &a->item);

    if (st == KL_OK) {
        st = kl_core_object(&a->call->read->view, kl_pb_view(a->item.vault->vault_id),
                            KL_KIND_CERTIFICATE, a->name, want, &a->object);
    }
    return st == KL_OK && !kl_is_ca(a->object) ? KL_NOT_FOUND : st;
}

/* ---- signing ---- */

/* Returns the time that a list and a new entry carry, in Unix seconds. The cluster time may be
 * ahead of verifiers' clocks, so this node's wall clock is used if it is a little behind. */
static uint64_t dated_s(const struct authority *a)
{
    const uint64_t time_ms = a->call->time_ms;
    const uint64_t wall_ms = a->call->clock->wall_ms(a->call->clock->ctx);
    const bool behind = wall_ms < time_ms && time_ms - wall_ms < VALID_DAYS * KL_DAY_MS;

    return (behind ? wall_ms : time_ms) / 1000 - BACKDATE_S * a->day_ms / KL_DAY_MS;
}

/* Returns true if an entry is no longer needed at time_ms. RFC 5280, 3.3, requires it in one list
 * after its certificate has expired; the further days allow for wrong clocks. */
static bool is_over(const struct authority *a, uint64_t expires_s, uint64_t time_ms)
{
    return expires_s + VALID_DAYS * a->period_ms / 1000 < time_ms / 1000;
}

/* Returns the entries of a list. Free *out with kl_free(), also after an error. */
static enum kl_status read_entries(const Kluis__Item__Crls__List *list, struct kl_crl_entry **out)
{
    *out = kl_calloc(list->n_expires_s + 1, sizeof **out);
    if (*out == NULL) {
        return KL_NO_MEMORY;
    }
    return kl_crl_read(kl_pb_view(list->der), list->n_expires_s, *out);
}

static enum kl_status sign(const struct authority *a, const struct key *key,
                           const struct kl_crl *crl, struct kl_buf *der)
{
    const Kluis__Store__VersionMeta *meta = key->version->meta;
    struct kl_pkey *pkey = NULL;
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st =
        kl_object_open_private(a->call, a->item.vault, a->object, key->version, &plain, &n);

    if (st != KL_OK) {
        return st;
    }
    st = kl_certificate_key(kl_bytes_of(plain, n), meta->key->type, &pkey);
    kl_private_free(plain, n);
    st = st == KL_OK ? kl_crl_sign(crl, kl_pb_view(meta->certificate), pkey, der) : st;
    kl_pkey_free(pkey);
    return st;
}

/* Appends a list to the packed Crls in *value; protobuf joins the lists of adjacent messages. */
static enum kl_status put_list(Kluis__Item__Crls__List *list, struct kl_buf *value)
{
    Kluis__Item__Crls one = KLUIS__ITEM__CRLS__INIT;

    one.lists = &list;
    one.n_lists = 1;
    return kl_pb_pack(&one.base, value);
}

/* Appends an entry to a new list, unless one of its first `known` entries has the serial number. */
static void add_entry(Kluis__Item__Crls__List *list, struct kl_crl_entry *entries, size_t known,
                      const struct kl_crl_entry *entry, uint64_t expires_s)
{
    for (size_t i = 0; i < known; i++) {
        if (memcmp(entries[i].serial, entry->serial, KL_SERIAL_LEN) == 0) {
            return;
        }
    }
    entries[list->n_expires_s] = *entry;
    list->expires_s[list->n_expires_s++] = expires_s;
}

/* Copies the entries that are still needed from an old list to a new one of the same key. */
static enum kl_status carry_over(const struct authority *a, const Kluis__Item__Crls__List *old,
                                 Kluis__Item__Crls__List *list, struct kl_crl_entry *entries)
{
    const size_t known = list->n_expires_s;
    struct kl_crl_entry *old_entries = NULL;
    const enum kl_status st = read_entries(old, &old_entries);

    for (size_t i = 0; st == KL_OK && i < old->n_expires_s; i++) {
        if (!is_over(a, old->expires_s[i], old->signed_ms)) {
            add_entry(list, entries, known, &old_entries[i], old->expires_s[i]);
        }
    }
    list->number = old->number >= list->number ? old->number + 1 : list->number;
    kl_free(old_entries);
    return st;
}

static size_t count_entries(const struct authority *a)
{
    const Kluis__Item__Crls *crls = stored(a);
    size_t n = 0;

    for (size_t i = 0; i < crls->n_lists; i++) {
        n += crls->lists[i]->n_expires_s;
    }
    return n;
}

/* Signs the next list of a key, and appends it to *value. */
static enum kl_status put_signed(const struct authority *a, const struct key *key,
                                 struct kl_buf *value)
{
    const Kluis__Item__Crls *old = stored(a);
    const size_t max = count_entries(a) + 1;
    const uint64_t now_ms = a->call->time_ms + a->lag_ms;
    Kluis__Item__Crls__List list = KLUIS__ITEM__CRLS__LIST__INIT;
    struct kl_buf der = KL_BUF(KL_RECORD_MAX);
    struct kl_crl_entry *entries = kl_calloc(max, sizeof *entries);
    struct kl_crl crl = {.this_update_s = dated_s(a),
                         .next_update_s = (now_ms + VALID_DAYS * a->period_ms) / 1000};
    enum kl_status st;

    list.key_id = kl_pb_data(kl_bytes_of(key->id, sizeof key->id));
    /* A number that follows the time also increases after the restore of an older backup. */
    list.number = now_ms;
    list.expires_s = kl_calloc(max, sizeof *list.expires_s);
    st = entries == NULL || list.expires_s == NULL ? KL_NO_MEMORY : KL_OK;
    for (size_t i = 0; st == KL_OK && i < old->n_lists; i++) {
        if (kl_bytes_eq(kl_pb_view(old->lists[i]->key_id), kl_pb_view(list.key_id))) {
            st = carry_over(a, old->lists[i], &list, entries);
        }
    }
    if (st == KL_OK && key->add_expires_s != 0) {
        add_entry(&list, entries, list.n_expires_s, &a->entry, key->add_expires_s);
    }
    crl.n = list.n_expires_s;
    crl.number = list.number;
    crl.entries = entries;
    st = st == KL_OK ? sign(a, key, &crl, &der) : st;
    list.der = kl_pb_data(kl_buf_bytes(&der));
    list.signed_ms = a->call->time_ms;
    st = st == KL_OK ? put_list(&list, value) : st;
    kl_free(list.expires_s);
    kl_free(entries);
    kl_buf_wipe(&der);
    return st;
}

/* Returns true if a list that cannot be signed again still has an entry that is needed. */
static bool is_needed(const struct authority *a, const Kluis__Item__Crls__List *list)
{
    for (size_t i = 0; i < list->n_expires_s; i++) {
        if (!is_over(a, list->expires_s[i], a->call->time_ms)) {
            return true;
        }
    }
    return false;
}

static enum kl_status propose(const struct authority *a, struct kl_bytes value, kl_then_fn then,
                              struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&change};
    Kluis__Store__ItemRecord record = KLUIS__STORE__ITEM_RECORD__INIT;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = a->call->entropy->fill(a->call->entropy->ctx, id, sizeof id);

    record.kind = KL_ITEM_CRL;
    record.name = (char *)(uintptr_t)a->name; /* The cast is safe: packing only reads the name. */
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
    return st == KL_OK ? kl_plan_propose(a->call, &command, false, then, plan) : st;
}

/* Signs the lists of all keys, and plans the command that stores them. */
static enum kl_status plan_lists(struct authority *a, kl_then_fn then, struct kl_plan *plan)
{
    const Kluis__Item__Crls *old = stored(a);
    struct kl_buf value = KL_BUF(KL_RECORD_MAX - RECORD_OVERHEAD);
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < a->keys_n; i++) {
        st = put_signed(a, &a->keys[i], &value);
    }
    for (size_t i = 0; st == KL_OK && i < old->n_lists; i++) {
        if (key_of(a, kl_pb_view(old->lists[i]->key_id)) == NULL && is_needed(a, old->lists[i])) {
            st = put_list(old->lists[i], &value);
        }
    }
    if (st == KL_TOO_LARGE) {
        st = kl_call_field(a->call, st, "name",
                           "the revocation lists of this certificate authority exceed 256 KiB; "
                           "create an authority with another name");
    }
    st = st == KL_OK ? propose(a, kl_buf_bytes(&value), then, plan) : st;
    kl_buf_wipe(&value);
    return st;
}

/* ---- Revoke ---- */

static enum kl_status parse_serial(struct kl_call *call, const char *text,
                                   uint8_t serial[KL_SERIAL_LEN])
{
    char digits[2 * KL_SERIAL_LEN + 1];
    size_t n = 0;

    for (; *text != '\0' && n < sizeof digits - 1; text++) {
        if (*text != ':') {
            digits[n++] = *text;
        }
    }
    digits[n] = '\0';
    /* The first two bits are fixed, which gives every serial number the same length. */
    return *text == '\0' && kl_hex_decode(digits, serial, KL_SERIAL_LEN) == KL_OK &&
                   serial[0] >> 6 == 1
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "serial",
                               "a serial number from kluis has 32 hexadecimal digits and starts "
                               "with 4, 5, 6 or 7; openssl x509 -serial prints it");
}

static enum kl_status check_revoke(struct kl_call *call, struct kl_crl_entry *entry)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)call->request;
    const char *limit = NULL;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st != KL_OK) {
        return st;
    }
    entry->reason = req->reason[0] == '\0' ? 0 : kl_crl_reason_of(req->reason);
    if (entry->reason < 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "reason",
                             "the reason must be unspecified, keyCompromise, affiliationChanged, "
                             "superseded, cessationOfOperation or privilegeWithdrawn");
    }
    if (req->serial[0] == '\0') {
        st = kl_object_name_check(req->certificate, &limit);
        return st == KL_OK ? st : kl_call_field(call, st, "certificate", limit);
    }
    return req->certificate[0] == '\0' && req->version[0] == '\0'
               ? parse_serial(call, req->serial, entry->serial)
               : kl_call_field(call, KL_INVALID_ARGUMENT, "serial",
                               "give either a serial number, or a certificate and its version");
}

/* Reads the version that the request names. A deleted certificate can be revoked too. */
static enum kl_status read_revoked(const struct authority *a, Kluis__Store__VersionRecord **out)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)a->call->request;
    Kluis__Store__ObjectRecord *object = NULL;
    uint8_t id[KL_ID_LEN];
    bool given = false;
    enum kl_status st = kl_field_version(a->call, req->version, id, &given);

    if (st == KL_OK) {
        st = kl_core_object(&a->call->read->view, kl_pb_view(a->item.vault->vault_id),
                            KL_KIND_CERTIFICATE, req->certificate, KL_WANT_ANY, &object);
    }
    if (st == KL_NOT_FOUND) {
        st = kl_call_field(a->call, st, "certificate",
                           "no certificate has this name; revoke a purged certificate by its "
                           "serial number");
    } else if (st == KL_OK && kl_is_ca(object)) {
        st = kl_call_field(a->call, KL_INVALID_ARGUMENT, "certificate",
                           "kluis cannot revoke a certificate authority; remove it from the trust "
                           "stores, or ask its own issuer to revoke it");
    }
    if (st == KL_OK) {
        st = kl_object_version(a->call, object, given ? id : NULL, out);
        st = st != KL_NOT_FOUND ? st
                                : kl_call_field(a->call, st, "version",
                                                "no such version of this certificate; revoke a "
                                                "deleted version by its serial number");
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    return st;
}

/* Marks the list of the key that signed the named version, and reads its serial number. */
static enum kl_status choose_by_name(struct authority *a)
{
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st = read_revoked(a, &version);

    if (st != KL_OK) {
        return st;
    }
    st = KL_NOT_FOUND;
    for (size_t i = 0; st == KL_NOT_FOUND && i < a->keys_n; i++) {
        st = kl_crl_serial(kl_pb_view(a->keys[i].version->meta->certificate),
                           kl_pb_view(version->meta->certificate), a->entry.serial);
        a->keys[i].add_expires_s = st == KL_OK ? version->meta->attributes->expires_s : 0;
    }
    kl_pb_wipe_free(&version->base, &kl_pb_allocator);
    return st == KL_NOT_FOUND
               ? kl_call_field(a->call, KL_INVALID_ARGUMENT, "certificate",
                               "no unexpired version of this certificate authority signed that "
                               "version of the certificate; name the authority that did")
               : st;
}

/* Marks every list. A serial number shows neither the key that signed nor the expiry, but no
 * certificate outlives its authority. */
static enum kl_status choose_by_serial(struct authority *a)
{
    for (size_t i = 0; i < a->keys_n; i++) {
        a->keys[i].add_expires_s = a->keys[i].expires_s;
    }
    return a->keys_n != 0 ? KL_OK
                          : kl_call_field(a->call, KL_INVALID_ARGUMENT, "name",
                                          "this certificate authority has expired, and so have all "
                                          "certificates that it signed");
}

/* Looks for the new entry in the marked lists. If one has it, a->entry becomes the stored entry.
 * Returns KL_NOT_FOUND if none does. */
static enum kl_status find_entry(struct authority *a)
{
    enum kl_status found = KL_NOT_FOUND;

    for (size_t k = 0; found == KL_NOT_FOUND && k < a->keys_n; k++) {
        const Kluis__Item__Crls__List *list = list_of(a, a->keys[k].id);
        struct kl_crl_entry *entries = NULL;
        enum kl_status st;

        if (list == NULL || a->keys[k].add_expires_s == 0) {
            continue;
        }
        st = read_entries(list, &entries);
        found = st == KL_OK ? found : st;
        for (size_t i = 0; found == KL_NOT_FOUND && i < list->n_expires_s; i++) {
            if (memcmp(entries[i].serial, a->entry.serial, KL_SERIAL_LEN) == 0) {
                a->entry = entries[i];
                found = KL_OK;
            }
        }
        kl_free(entries);
    }
    return found;
}

static enum kl_status check_room(const struct authority *a)
{
    size_t n = count_entries(a);

    for (size_t i = 0; i < a->keys_n; i++) {
        n += a->keys[i].add_expires_s != 0;
    }
    return n <= KL_CRL_ENTRIES_MAX
               ? KL_OK
               : kl_object_refuse(
                     a->call, KL_TOO_LARGE, "name",
                     "limit of %d revocations reached for this certificate authority; "
                     "wait until revoked certificates expire, or replace the authority",
                     KL_CRL_ENTRIES_MAX);
}

static enum kl_status answer_entry(const struct authority *a)
{
    Kluis__V1__CertificateRevokeResponse *r = kl_response(a->call);
    char serial[2 * KL_SERIAL_LEN + 1];
    enum kl_status st;

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    kl_hex_encode(a->entry.serial, KL_SERIAL_LEN, serial);
    for (char *c = serial; *c != '\0'; c++) {
        *c = (char)toupper((unsigned char)*c);
    }
    (void)snprintf(a->call->note, sizeof a->call->note,
                   "a certificate is being revoked vault=%s authority=%s serial=%s reason=%s",
                   a->item.vault->name, a->name, serial, kl_crl_reason_name(a->entry.reason));
    r->revoked_s = a->entry.revoked_s;
    st = kl_pb_string(&r->serial, serial);
    return st == KL_OK ? kl_pb_string(&r->reason, kl_crl_reason_name(a->entry.reason)) : st;
}

static enum kl_status plan_entry(struct authority *a, struct kl_plan *plan)
{
    enum kl_status st = find_entry(a);

    if (st == KL_NOT_FOUND) {
        a->entry.revoked_s = dated_s(a);
        st = check_room(a);
        st = st == KL_OK ? answer_entry(a) : st;
        return st == KL_OK ? plan_lists(a, kl_item_done, plan) : st;
    }
    plan->step = KL_STEP_REPLY;
    return st == KL_OK ? answer_entry(a) : st;
}

enum kl_status kl_plan_certificate_revoke(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)call->request;
    struct authority a = {.call = call, .name = req->name};
    enum kl_status st = check_revoke(call, &a.entry);

    st = st == KL_OK ? kl_call_needs_level(call, KL_LEVEL_15) : st;
    st = st == KL_OK ? read_authority(&a, req->vault, KL_WANT_LIVE) : st;
    if (st == KL_NOT_FOUND) {
        st = kl_call_field(call, st, "name", "no certificate authority has this name");
    }
    st = st == KL_OK ? read_keys(&a) : st;
    if (st == KL_OK) {
        st = req->serial[0] == '\0' ? choose_by_name(&a) : choose_by_serial(&a);
    }
    st = st == KL_OK ? plan_entry(&a, plan) : st;
    authority_end(&a);
    return st;
}

/* ---- GetCrl ---- */

/* Finds the list with the given id or, without one, that of the current version. Returns
 * KL_UNAVAILABLE for the list of a new key, which the next action signs within a second. */
static enum kl_status find_list(const struct authority *a, const uint8_t *id,
                                const Kluis__Item__Crls__List **out)
{
    Kluis__Store__VersionRecord *version = NULL;
    uint8_t current[KL_CRL_KEY_ID_LEN];
    enum kl_status st;

    *out = id == NULL ? NULL : list_of(a, id);
    if (*out != NULL || a->object->pending) {
        return *out != NULL ? KL_OK : KL_NOT_FOUND;
    }
    st = kl_object_version(a->call, a->object, NULL, &version);
    st = st == KL_OK ? kl_crl_key_id(kl_pb_view(version->meta->certificate), current) : st;
    if (st == KL_OK && id != NULL && memcmp(id, current, sizeof current) != 0) {
        st = KL_NOT_FOUND;
    }
    *out = st == KL_OK ? list_of(a, current) : NULL;
    if (st == KL_OK && *out == NULL) {
        st = a->object->deleted_ms == 0 &&
                     version->meta->attributes->expires_s >= a->call->time_ms / 1000
                 ? KL_UNAVAILABLE
                 : KL_NOT_FOUND;
    }
    kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    return st;
}

enum kl_status kl_plan_certificate_get_crl(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateGetCrlRequest *req = (const void *)call->request;
    Kluis__V1__CertificateGetCrlResponse *r = kl_response(call);
    const Kluis__Item__Crls__List *list = NULL;
    struct authority a = {.call = call, .name = req->name};
    uint8_t id[KL_CRL_KEY_ID_LEN];
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && req->key_id[0] != '\0' &&
        kl_hex_decode(req->key_id, id, sizeof id) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "key_id",
                           "the key id must be 32 hexadecimal digits");
    }
    st = st == KL_OK ? read_authority(&a, req->vault, KL_WANT_ANY) : st;
    st = st == KL_OK ? find_list(&a, req->key_id[0] == '\0' ? NULL : id, &list) : st;
    if (st == KL_OK) {
        st = kl_pb_copy(&r->der, kl_pb_view(list->der));
    } else if (st == KL_NOT_FOUND) {
        /* One answer for all cases hides the names of other certificates from the caller. */
        st = kl_call_field(call, st, "name", "no revocation list has this name");
    }
    authority_end(&a);
    return st;
}

enum kl_status kl_crl_url(const struct kl_call *call, const char *vault, const char *authority,
                          struct kl_bytes certificate, char url[KL_CRL_URL_SIZE])
{
    const struct kl_node_view *node = call->node;
    const unsigned https_port = atomic_load(&node->https_port);
    uint8_t id[KL_CRL_KEY_ID_LEN];
    char hex[2 * KL_CRL_KEY_ID_LEN + 1];
    char port[8] = "";
    enum kl_status st = kl_crl_key_id(certificate, id);

    if (st != KL_OK) {
        return st;
    }
    kl_hex_encode(id, sizeof id, hex);
    url[0] = '\0';
    if (node->crl_url != NULL && node->crl_url[0] != '\0') {
        const bool slash = node->crl_url[strlen(node->crl_url) - 1] == '/';

        (void)snprintf(url, KL_CRL_URL_SIZE, "%s%scrl/%s/%s/%s.crl", node->crl_url,
                       slash ? "" : "/", vault, authority, hex);
    } else if (https_port != 0) {
        if (https_port != 443) {
            (void)snprintf(port, sizeof port, ":%u", https_port);
        }
        (void)snprintf(url, KL_CRL_URL_SIZE, "https://%s.vault.%s%s/crl/%s/%s.crl", vault,
                       node->domain, port, authority, hex);
    }
    return KL_OK;
}

/* ---- the scheduled signature ---- */

/* Returns true if a restore has left an unexpired key with more than one list. */
static bool has_joined_lists(const struct authority *a, const struct key *key)
{
    const Kluis__Item__Crls *crls = stored(a);
    size_t n = 0;

    for (size_t i = 0; i < crls->n_lists; i++) {
        n += kl_bytes_eq(kl_pb_view(crls->lists[i]->key_id), kl_bytes_of(key->id, sizeof key->id));
    }
    return n > 1;
}

/* Returns when the lists must be signed again, or 0 if one is missing, joined or outdated. */
static uint64_t lists_due_ms(const struct authority *a)
{
    const uint64_t latest_ms = a->call->time_ms + a->period_ms;
    uint64_t due_ms = latest_ms;

    for (size_t i = 0; i < a->keys_n; i++) {
        const Kluis__Item__Crls__List *list = list_of(a, a->keys[i].id);

        /* A list from the future was signed before the cluster time was corrected. */
        if (list == NULL || list->signed_ms > latest_ms || has_joined_lists(a, &a->keys[i])) {
            return 0;
        }
        /* The number is at least the time of the signature according to the clocks. */
        if (list->number + a->period_ms <= a->call->time_ms + a->lag_ms) {
            return 0;
        }
        if (list->signed_ms + a->period_ms < due_ms) {
            due_ms = list->signed_ms + a->period_ms;
        }
    }
    return due_ms;
}

/* Returns when the next action of the authority's lifetime policy is due, or UINT64_MAX. */
static enum kl_status policy_due_ms(const struct authority *a, uint64_t *out)
{
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_lifetime_action action = KL_LIFETIME_NONE;
    enum kl_status st = kl_object_version(a->call, a->object, NULL, &version);

    if (st == KL_OK) {
        const uint64_t due_ms =
            kl_lifetime_due(a->object, version->meta->attributes, a->day_ms, &action);

        *out = due_ms == 0 ? UINT64_MAX : due_ms;
        kl_pb_wipe_free(&version->base, &kl_pb_allocator);
    }
    return st;
}

/* Continues the action once the lists are stored, or once a revocation has replaced them. */
static enum kl_status act_again(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                                struct kl_plan *plan)
{
    const enum kl_status st = kl_result_status(call, status, packed);

    plan->step = st == KL_OK || st == KL_CHANGED ? KL_STEP_AGAIN : KL_STEP_REPLY;
    return st == KL_CHANGED ? KL_OK : st;
}

static enum kl_status plan_next(struct kl_call *call, uint64_t again_ms, struct kl_plan *plan)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectActed op = KLUIS__LOG__OBJECT_ACTED__INIT;

    op.kind = req->kind;
    op.vault = req->vault;
    op.name = req->name;
    op.vault_id = req->vault_id;
    op.object_id = req->object_id;
    op.due_ms = req->due_ms;
    op.again_ms = again_ms;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_ACTED;
    command.object_acted = &op;
    return kl_plan_propose(call, &command, true, kl_answer_done, plan);
}

static void note_failure(const struct authority *a, const char *why)
{
    a->call->alarming = true;
    (void)snprintf(a->call->note, sizeof a->call->note,
                   "a revocation list cannot be renewed vault=%s authority=%s why=\"%s\"",
                   a->item.vault->name, a->name, why);
}

static enum kl_status act(struct authority *a, struct kl_plan *plan, bool *planned)
{
    struct kl_call *call = a->call;
    uint64_t policy_ms = UINT64_MAX;
    enum kl_status st = read_keys(a);
    uint64_t next_ms = lists_due_ms(a);

    if (a->too_many) {
        note_failure(
            a, "the authority has more than 32 unexpired keys; only the newest 32 are served");
    }
    if (st == KL_OK && next_ms <= call->time_ms) {
        st = plan_lists(a, act_again, plan);
        *planned = st == KL_OK;
    }
    if (*planned || (st != KL_OK && kl_status_info(st)->retry_safe)) {
        return st;
    }
    if (st != KL_OK) {
        note_failure(a, call->limit[0] != '\0' ? call->limit : kl_status_name(st));
        call->field[0] = call->limit[0] = '\0';
        next_ms = call->time_ms + a->period_ms / RETRIES_A_DAY;
    }
    st = policy_due_ms(a, &policy_ms);
    *planned = st == KL_OK && policy_ms > call->time_ms;
    return *planned ? plan_next(call, policy_ms < next_ms ? policy_ms : next_ms, plan) : st;
}

/* Postpones the action of an authority in a deleted vault by only an hour, because its lists may
 * have expired by the time that the vault is recovered. */
static enum kl_status await_recovery(struct kl_call *call, struct kl_plan *plan, bool *planned)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    Kluis__Store__ObjectRecord *object = NULL;
    uint64_t day_ms = 0;
    enum kl_status st = kl_call_day(call, &day_ms);

    call->field[0] = call->limit[0] = '\0';
    if (st == KL_OK && req->vault_id.len == KL_ID_LEN) {
        st = kl_core_object(&call->read->view, kl_pb_view(req->vault_id), req->kind, req->name,
                            KL_WANT_LIVE, &object);
    }
    *planned = kl_is_ca(object);
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    return *planned ? plan_next(call, call->time_ms + day_ms / RETRIES_A_DAY + PERIOD_MIN_MS, plan)
                    : st;
}

enum kl_status kl_crl_act(struct kl_call *call, struct kl_plan *plan, bool *planned)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    struct authority a = {.call = call, .name = req->name};
    enum kl_status st = req->kind == KL_KIND_CERTIFICATE
                            ? read_authority(&a, req->vault, KL_WANT_LIVE)
                            : KL_NOT_FOUND;

    *planned = false;
    if (st == KL_VAULT_NOT_FOUND) {
        st = await_recovery(call, plan, planned);
    } else if (st == KL_OK && a.object->due_ms == req->due_ms && req->due_ms <= call->time_ms) {
        st = act(&a, plan, planned);
    }
    authority_end(&a);
    /* The caller deals with an outdated request. */
    return st == KL_NOT_FOUND ? KL_OK : st;
}
