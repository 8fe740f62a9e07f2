/* Revokes certificates, and recognizes the keys that were revoked as compromised; see crl.h. */
#include "server/handlers/certificates/crl.h"

#include "server/core/records/events.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/copies.h"
#include "server/handlers/certificates/crl_item.h"
#include "server/handlers/certificates/same_key.h"

#include <ctype.h>
#include <stdio.h>

void kl_serial_text(const uint8_t serial[KL_SERIAL_LEN], char out[KL_SERIAL_TEXT_SIZE])
{
    kl_hex_encode(serial, KL_SERIAL_LEN, out);
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)toupper((unsigned char)*c);
    }
}

/* ---- compromised keys ---- */

/* A search of the lists of all authorities in a vault. */
struct search {
    struct kl_call *call;
    const Kluis__Store__ObjectRecord *object;
    const Kluis__Store__KeyPart *key;
    uint64_t fingerprint;
    /* The entries of the current list that have the reason keyCompromise. */
    struct kl_crl_entry *entries;
    size_t entries_n;
    bool found;
    enum kl_status st;
};

static bool visit_sharing(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct search *s = arg;
    uint8_t serial[KL_SERIAL_LEN];
    uint64_t fingerprint;

    if (version->meta->key == NULL || !kl_key_part_eq(version->meta->key, s->key)) {
        return true;
    }
    s->st = kl_crl_identify(kl_pb_view(version->meta->certificate), serial, &fingerprint);
    for (size_t i = 0; s->st == KL_OK && !s->found && i < s->entries_n; i++) {
        s->found = memcmp(s->entries[i].serial, serial, KL_SERIAL_LEN) == 0;
    }
    return s->st == KL_OK && !s->found;
}

/* Looks for a compromised version with the key in one list. This finds the revocations for which no
 * fingerprint is known, because an earlier release made them or the serial number. */
static enum kl_status search_list(struct search *s, const Kluis__Item__Crls__List *list)
{
    enum kl_status st = kl_crls_entries(s->call->arena, list, &s->entries);

    s->entries_n = 0;
    for (size_t i = 0; st == KL_OK && i < list->n_expires_s; i++) {
        if (s->entries[i].reason == KL_CRL_KEY_COMPROMISE) {
            s->entries[s->entries_n++] = s->entries[i];
        }
    }
    st = st == KL_OK && s->entries_n != 0 && s->object != NULL
             ? kl_ca_each_version(s->call, s->object, visit_sharing, s)
             : st;
    return st == KL_OK ? s->st : st;
}

static bool search_item(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct search *s = arg;
    struct kl_arena *arena = s->call->arena;
    const struct kl_arena_mark mark = kl_arena_mark(arena);
    Kluis__Item__Crls *crls = NULL;

    s->st = kl_arena_unpack(arena, &kluis__item__crls__descriptor, kl_pb_view(item->value), &crls);
    for (size_t i = 0; s->st == KL_OK && !s->found && i < crls->n_compromised; i++) {
        s->found = crls->compromised[i] == s->fingerprint;
    }
    for (size_t i = 0; s->st == KL_OK && !s->found && i < crls->n_lists; i++) {
        s->st = crls->lists[i]->n_expires_s == 0 ? KL_OK : search_list(s, crls->lists[i]);
    }
    kl_arena_rewind(arena, mark);
    return s->st == KL_OK && !s->found;
}

enum kl_status kl_crl_key_is_compromised(struct kl_call *call,
                                         const Kluis__Store__VaultRecord *vault,
                                         const Kluis__Store__ObjectRecord *object,
                                         const Kluis__Store__VersionMeta *version, bool *yes)
{
    struct search s = {.call = call, .object = object, .key = version->key};
    uint8_t serial[KL_SERIAL_LEN];
    enum kl_status st = kl_crl_identify(kl_pb_view(version->certificate), serial, &s.fingerprint);

    if (st == KL_OK) {
        st = kl_core_items(&call->read->view, kl_pb_view(vault->vault_id), KL_ITEM_CRL, "",
                           search_item, &s);
    }
    *yes = s.found;
    return st == KL_OK ? s.st : st;
}

enum kl_status kl_crl_guard_key(struct kl_call *call, struct kl_version_new *version)
{
    uint8_t serial[KL_SERIAL_LEN];
    uint32_t level = KL_LEVEL_1;
    const enum kl_status st = kl_call_level(call, &level);

    if (st != KL_OK || level < KL_LEVEL_20) {
        return st;
    }
    return kl_crl_identify(kl_pb_view(version->meta.certificate), serial,
                           &version->key_fingerprint);
}

enum kl_status kl_crl_admit_key(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                const Kluis__Store__ObjectRecord *object,
                                struct kl_version_new *version, const char *field,
                                const char *explanation)
{
    bool compromised = false;
    const enum kl_status st =
        kl_crl_key_is_compromised(call, vault, object, &version->meta, &compromised);

    if (st != KL_OK) {
        return st;
    }
    return compromised ? kl_call_field(call, KL_NOT_ALLOWED, field, explanation)
                       : kl_crl_guard_key(call, version);
}

/* ---- Revoke ---- */

struct revocation {
    struct kl_crls crls;
    struct kl_revoked revoked;
    uint64_t fingerprint; /* The fingerprint of the revoked certificate's key. */
    /* The certificate and its version; NULL if the request gives a serial number. */
    Kluis__Store__ObjectRecord *object;
    Kluis__Store__VersionRecord *version;
    struct kl_same_key same_key;
    Kluis__V1__CertificateRevokeResponse *response;
    char serial[KL_SERIAL_TEXT_SIZE];
};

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
    const char *explanation = NULL;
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
        st = kl_object_name_check(req->certificate, &explanation);
        return st == KL_OK ? st : kl_call_field(call, st, "certificate", explanation);
    }
    return req->certificate[0] == '\0' && req->version[0] == '\0'
               ? parse_serial(call, req->serial, entry->serial)
               : kl_call_field(call, KL_INVALID_ARGUMENT, "serial",
                               "give either a serial number, or a certificate and its version");
}

/* Reads the version that the request names. A deleted certificate can be revoked too. */
static enum kl_status read_revoked(struct kl_call *call, struct revocation *r)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)call->request;
    uint8_t id[KL_ID_LEN];
    bool given = false;
    enum kl_status st = kl_field_version(call, req->version, id, &given);

    if (st == KL_OK) {
        st =
            kl_core_object(&call->read->view, call->arena, kl_pb_view(r->crls.item.vault->vault_id),
                           KL_KIND_CERTIFICATE, req->certificate, KL_WANT_ANY, &r->object);
    }
    if (st == KL_NOT_FOUND) {
        return kl_call_field(call, st, "certificate",
                             "no certificate has this name; revoke a purged certificate by its "
                             "serial number");
    }
    if (st == KL_OK && kl_is_ca(r->object)) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "certificate",
            "kluis cannot revoke a certificate authority; remove it from the trust "
            "stores, or ask its own issuer to revoke it");
    }
    st = st == KL_OK ? kl_object_version(call, r->object, given ? id : NULL, &r->version) : st;
    return st != KL_NOT_FOUND ? st
                              : kl_call_field(call, st, "version",
                                              "no such version of this certificate; revoke a "
                                              "deleted version by its serial number");
}

/* Fills in the entry from the named version, which a key of the authority must have signed. */
static enum kl_status choose_by_name(struct kl_call *call, struct revocation *r)
{
    enum kl_status st = read_revoked(call, r);

    for (size_t i = 0; st == KL_OK && i < r->crls.keys_n; i++) {
        const struct kl_bytes der = kl_pb_view(r->version->meta->certificate);
        const Kluis__Store__VersionMeta *ca = r->crls.keys[i].version->meta;

        if (kl_crl_covers(kl_pb_view(ca->certificate), der)) {
            r->revoked.lists = UINT32_C(1) << i;
            r->revoked.expires_s = r->version->meta->attributes->expires_s;
            return kl_crl_identify(der, r->revoked.entry.serial, &r->fingerprint);
        }
    }
    return st != KL_OK ? st
                       : kl_call_field(call, KL_INVALID_ARGUMENT, "certificate",
                                       "no unexpired version of this certificate authority signed "
                                       "that version of the certificate; name the authority that "
                                       "did, or restore its purged version");
}

/* A serial number shows neither the key that signed nor the expiry, but no certificate outlives its
 * authority. */
static enum kl_status choose_by_serial(struct kl_call *call, struct revocation *r)
{
    r->revoked.lists = kl_crls_all_lists(&r->crls);
    r->revoked.expires_s = r->crls.expires_s;
    r->fingerprint = kl_serial_fingerprint(r->revoked.entry.serial);
    return r->crls.keys_n != 0
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                               "this certificate authority has expired, and so have "
                               "all certificates that it signed");
}

static enum kl_status add_entry(struct kl_call *call, struct revocation *r, bool *news)
{
    return kl_crls_add(&r->crls, &r->revoked, news)
               ? KL_OK
               : kl_object_refuse(
                     call, KL_TOO_LARGE, "name",
                     "limit of %d revocations reached for this certificate authority; "
                     "wait until revoked certificates expire, or replace the authority",
                     KL_CRL_ENTRIES_MAX);
}

static bool knows_signer(const struct kl_crls *a, const uint8_t serial[KL_SERIAL_LEN])
{
    for (size_t i = 0; i < a->keys_n; i++) {
        if (kl_serial_is_from(serial, kl_pb_view(a->keys[i].version->meta->certificate))) {
            return true;
        }
    }
    return false;
}

/* A search for a purged version of an authority, which leaves a link in the version chain. */
struct purged {
    const struct kl_crls *crls;
    bool found;
    enum kl_status st;
};

static bool visit_predecessor(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct purged *p = arg;
    struct kl_call *call = p->crls->call;
    Kluis__Store__DeletedVersionRecord *link = NULL;
    enum kl_status st = KL_NOT_FOUND;

    if (version->previous.len == KL_ID_LEN) {
        st = kl_core_version_deleted(&call->read->view, call->arena,
                                     kl_pb_view(p->crls->object->object_id),
                                     kl_pb_view(version->previous), &link);
    }
    p->found = st == KL_OK && link->position.len == 0;
    p->st = st == KL_NOT_FOUND ? KL_OK : st;
    return p->st == KL_OK && !p->found;
}

/* Sets *yes if a version of the authority was purged, or an earlier authority of the same name. */
static enum kl_status has_lost_version(const struct kl_crls *a, bool *yes)
{
    struct purged p = {.crls = a,
                       .found = a->item.record != NULL &&
                                a->item.record->created_ms < a->object->created_ms};
    const enum kl_status st =
        p.found ? KL_OK : kl_ca_each_version(a->call, a->object, visit_predecessor, &p);

    *yes = p.found;
    return st == KL_OK ? p.st : st;
}

static enum kl_status report_no_list(struct kl_call *call)
{
    return kl_call_field(call, KL_NOT_ALLOWED, "serial",
                         "the entry is stored, but verifiers may never see it, because the number "
                         "names no remaining key of this CA; restore the purged version of the CA "
                         "from a backup, or remove it from the trust stores");
}

static enum kl_status stored_without_list(struct kl_call *call, enum kl_status status,
                                          struct kl_bytes packed, struct kl_plan *plan)
{
    const enum kl_status st = kl_item_done(call, status, packed, plan);

    return st == KL_OK && plan->step == KL_STEP_REPLY ? report_no_list(call) : st;
}

static enum kl_status stored_in_lists(struct kl_call *call, enum kl_status status,
                                      struct kl_bytes packed, struct kl_plan *plan)
{
    const enum kl_status st = kl_item_done(call, status, packed, plan);

    return st == KL_OK && plan->step == KL_STEP_REPLY ? kl_copies_plan(call, plan) : st;
}

/* Fills in the log message and the numbers of the response. */
static void describe_revocation(struct kl_call *call, struct revocation *r)
{
    const struct kl_crl_entry *entry = &r->revoked.entry;

    kl_serial_text(entry->serial, r->serial);
    (void)snprintf(call->note, sizeof call->note,
                   "a certificate is being revoked vault=%s authority=%s serial=%s reason=%s",
                   r->crls.item.vault->name, r->crls.name, r->serial,
                   kl_crl_reason_name(entry->reason));
    r->response->revoked_s = entry->revoked_s;
    r->response->unknown_signer = r->version == NULL && !knows_signer(&r->crls, entry->serial);
}

static Kluis__Store__EventRecord event_of(const struct kl_call *call, const struct revocation *r)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)call->request;
    Kluis__Store__EventRecord event = KLUIS__STORE__EVENT_RECORD__INIT;
    const char *name = r->version == NULL ? kl_object_name(r->crls.object, req->name)
                                          : kl_object_name(r->object, req->certificate);

    event.type = r->version == NULL ? KL_EVENT_SERIAL_REVOKED : KL_EVENT_REVOKED;
    event.kind = KL_KIND_CERTIFICATE;
    event.name = kl_pb_text(name);
    if (r->version != NULL) {
        event.version_id = r->version->meta->version_id;
        event.not_before_s = r->version->meta->attributes->not_before_s;
        event.expires_s = r->version->meta->attributes->expires_s;
    }
    return event;
}

/* Plans to store the entry, unless every list has it and nothing else is new. */
static enum kl_status plan_lists(struct revocation *r, bool news, kl_then_fn then,
                                 struct kl_plan *plan)
{
    Kluis__Store__EventRecord event = event_of(r->crls.call, r);
    const bool new_key = r->revoked.entry.reason == KL_CRL_KEY_COMPROMISE &&
                         kl_crls_add_compromised(&r->crls, r->fingerprint);

    if (!news && !new_key && r->revoked.lists == kl_crls_all_lists(&r->crls)) {
        return KL_OK;
    }
    return kl_crls_plan(&r->crls, news ? &event : NULL, then, plan);
}

/*
 * Plans the next step of a revocation for keyCompromise. The first step stores the entry and the
 * key's fingerprint, after which the key gets no further certificate. Each later step reads the
 * vault again, so it also finds a version that was stored while the first step was in progress.
 */
static enum kl_status plan_compromise(struct kl_call *call, struct revocation *r, bool news,
                                      struct kl_plan *plan)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_result_stored(call, &stored);

    r->same_key.vault = r->crls.item.vault;
    r->same_key.serial = r->revoked.entry.serial;
    r->same_key.key = r->version == NULL ? NULL : r->version->meta->key;
    r->same_key.follows = st == KL_OK;
    if (st == KL_OK) {
        st = kl_result_status(call, KL_OK, kl_buf_bytes(&stored));
    } else if (st == KL_NOT_FOUND) {
        st = plan_lists(r, news, kl_item_step_done, plan);
    }
    kl_buf_wipe(&stored);
    if (st != KL_OK || plan->step != KL_STEP_REPLY) {
        return st;
    }
    return kl_same_key_revoke(call, &r->same_key, plan);
}

static enum kl_status plan_entry(struct kl_call *call, struct revocation *r, struct kl_plan *plan)
{
    bool news = false, no_list = false;
    enum kl_status st = add_entry(call, r, &news);

    if (st != KL_OK) {
        return st;
    }
    describe_revocation(call, r);
    /* If no version was purged, an unknown signer may be a release before feature level 17. */
    st = r->response->unknown_signer ? has_lost_version(&r->crls, &no_list) : KL_OK;
    st = st == KL_OK ? kl_copies_describe(&r->crls, &r->revoked.entry) : st;
    if (st != KL_OK) {
        return st;
    }
    plan->step = KL_STEP_REPLY;
    st = r->revoked.entry.reason == KL_CRL_KEY_COMPROMISE
             ? plan_compromise(call, r, news, plan)
             : plan_lists(r, news, no_list ? stored_without_list : stored_in_lists, plan);
    return st == KL_OK && plan->step == KL_STEP_REPLY && no_list ? report_no_list(call) : st;
}

enum kl_status kl_plan_certificate_revoke(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateRevokeRequest *req = (const void *)call->request;
    struct revocation r = {.crls = {.call = call, .name = req->name},
                           .response = kl_response(call)};
    enum kl_status st = r.response == NULL ? KL_NO_MEMORY : kl_copies_begin(call);
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);

    st = st == KL_OK ? check_revoke(call, &r.revoked.entry) : st;
    st = st == KL_OK ? kl_crls_read(&r.crls, req->vault, KL_WANT_LIVE) : st;
    if (st == KL_NOT_FOUND) {
        st = kl_call_field(call, st, "name",
                           "no certificate authority has this name; if it is deleted, recover it");
    }
    st = st == KL_OK ? kl_crls_read_keys(&r.crls) : st;
    st = st == KL_OK ? kl_crls_keys_allowed(&r.crls) : st;
    st = st == KL_OK ? kl_crls_merge(&r.crls) : st;
    if (st == KL_OK) {
        st = req->serial[0] == '\0' ? choose_by_name(call, &r) : choose_by_serial(call, &r);
    }
    st = st == KL_OK ? plan_entry(call, &r, plan) : st;
    kl_arena_rewind(call->arena, mark);
    /* The audit record takes the serial number from the response, even if the call fails. */
    if (r.serial[0] != '\0') {
        r.response->serial = kl_arena_text(call->arena, r.serial);
        r.response->reason = kl_arena_text(call->arena, kl_crl_reason_name(r.revoked.entry.reason));
        r.response->same_key_revoked = r.same_key.revoked;
        r.response->same_key_versions = r.same_key.valid;
        r.response->same_key_details = kl_arena_text(call->arena, r.same_key.details);
    }
    return st == KL_OK && plan->step == KL_STEP_REPLY ? kl_copies_plan(call, plan) : st;
}
