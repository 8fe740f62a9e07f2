/* Finds and revokes the versions that share a compromised key; see same_key.h. */
#include "server/handlers/certificates/same_key.h"

#include "server/core/records/events.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl_item.h"

#include <stdio.h>

enum {
    /* More versions than this exceed the limit of two authorities, and are only counted. */
    VERSIONS_MAX = 2 * KL_CRL_ENTRIES_MAX,
    BATCH_MAX = 1000, /* The most versions whose events fit into a command beside the lists. */
};

/* An unexpired version with the key. */
struct version {
    struct version *next;
    Kluis__Store__EventRecord event; /* Its name, id and dates. */
    ProtobufCBinaryData der;
    uint8_t serial[KL_SERIAL_LEN];
    bool has_signer;
    const char *obstacle; /* Why it stays valid; NULL once it is revoked. */
};

struct authority {
    struct authority *next;
    const char *name;
};

struct search {
    struct kl_call *call;
    struct kl_same_key *same;
    kl_version_fn visit;
    const char *name; /* The certificate that is being visited. */
    bool stopped;
    enum kl_status st;

    const Kluis__Store__KeyPart *key;
    uint64_t fingerprint;
    struct version *versions;
    size_t versions_n;
    struct authority *authorities;
};

/* ---- finding the versions ---- */

static bool visit_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct search *s = arg;
    enum kl_status st;

    s->name = kl_object_name(object, name);
    if (kl_is_ca(object) || object->pending) {
        return true;
    }
    st = kl_ca_each_version(s->call, object, s->visit, s);
    if (st != KL_OK) {
        s->st = st;
    }
    return s->st == KL_OK && !s->stopped;
}

static enum kl_status list_objects(struct search *s, enum kl_want want, kl_object_fn fn)
{
    const enum kl_status st =
        kl_core_objects(&s->call->read->view, kl_pb_view(s->same->vault->vault_id),
                        KL_KIND_CERTIFICATE, want, "", fn, s);

    return st == KL_OK ? s->st : st;
}

/* Passes every version of every live or deleted certificate, except the CAs, to `visit`. */
static enum kl_status each_version(struct search *s, kl_version_fn visit)
{
    enum kl_status st;

    s->visit = visit;
    s->stopped = false;
    st = list_objects(s, KL_WANT_LIVE, visit_object);
    return st != KL_OK || s->stopped ? st : list_objects(s, KL_WANT_DELETED, visit_object);
}

/* Takes the key from a version with the revoked serial number or, because that version may be
 * purged, with the fingerprint that ends the number. Parsing is slow, so it first looks for those
 * last bytes, which the serial number of either version contains. */
static bool find_key(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct search *s = arg;
    const uint8_t *wanted = s->same->serial;
    const struct kl_bytes der = kl_pb_view(version->meta->certificate);
    uint8_t serial[KL_SERIAL_LEN];
    uint64_t fingerprint = 0;

    if (version->meta->key == NULL || der.len == 0 ||
        memmem(der.ptr, der.len, wanted + KL_SERIAL_LEN - KL_FINGERPRINT_LEN, KL_FINGERPRINT_LEN) ==
            NULL) {
        return true;
    }
    s->st = kl_crl_identify(der, serial, &fingerprint);
    if (s->st == KL_OK && (memcmp(serial, wanted, KL_SERIAL_LEN) == 0 ||
                           fingerprint == kl_serial_fingerprint(wanted))) {
        s->key = kl_arena_clone(s->call->arena, &version->meta->key->base);
        s->st = s->key == NULL ? KL_NO_MEMORY : KL_OK;
        s->stopped = true;
    }
    return s->st == KL_OK && !s->stopped;
}

static bool collect_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct search *s = arg;
    struct kl_arena *arena = s->call->arena;
    const Kluis__Store__VersionMeta *meta = version->meta;
    struct version *v;

    if (meta->key == NULL || !kl_key_part_eq(meta->key, s->key) ||
        meta->attributes->expires_s < kl_call_earlier_ms(s->call) / 1000) {
        return true;
    }
    if (s->versions_n == VERSIONS_MAX) {
        s->same->valid++;
        return true;
    }
    v = kl_arena_alloc(arena, sizeof *v);
    if (v == NULL) {
        s->st = KL_NO_MEMORY;
        return false;
    }
    kluis__store__event_record__init(&v->event);
    v->event.type = KL_EVENT_REVOKED;
    v->event.kind = KL_KIND_CERTIFICATE;
    v->event.name = kl_arena_text(arena, s->name);
    v->event.version_id = kl_arena_bytes(arena, kl_pb_view(meta->version_id));
    v->event.not_before_s = meta->attributes->not_before_s;
    v->event.expires_s = meta->attributes->expires_s;
    v->der = kl_arena_bytes(arena, kl_pb_view(meta->certificate));
    v->obstacle = "no live CA of this vault has signed it";
    v->next = s->versions;
    s->versions = v;
    s->versions_n++;
    s->st = arena->no_memory ? KL_NO_MEMORY
                             : kl_crl_identify(kl_pb_view(v->der), v->serial, &s->fingerprint);
    return s->st == KL_OK;
}

static bool collect_authority(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct search *s = arg;
    struct authority *ca;

    if (!kl_is_ca(object)) {
        return true;
    }
    ca = kl_arena_alloc(s->call->arena, sizeof *ca);
    if (ca != NULL) {
        *ca = (struct authority){s->authorities,
                                 kl_arena_text(s->call->arena, kl_object_name(object, name))};
        s->authorities = ca;
    }
    s->st = s->call->arena->no_memory ? KL_NO_MEMORY : KL_OK;
    return s->st == KL_OK;
}

/* ---- revoking them ---- */

/* The changes to the lists of one authority. */
struct batch {
    struct kl_crls crls;
    bool permitted;
    bool changed;
    size_t signer; /* The key that signed the last version, and probably the next one. */
    Kluis__Store__EventRecord **events;
    size_t events_n;
};

/* Returns true if a key of the authority has signed the version, and sets b->signer to it. */
static bool find_signer(struct batch *b, const struct version *v)
{
    for (size_t tried = 0; tried < b->crls.keys_n; tried++) {
        const Kluis__Store__VersionMeta *ca = b->crls.keys[b->signer].version->meta;

        if (kl_crl_covers(kl_pb_view(ca->certificate), kl_pb_view(v->der))) {
            return true;
        }
        b->signer = (b->signer + 1) % b->crls.keys_n;
    }
    return false;
}

/* Adds a version that b->signer has signed. Returns why it stays valid, or NULL. */
static const char *add_version(struct batch *b, struct version *v)
{
    struct kl_revoked revoked = {.entry = {.reason = KL_CRL_KEY_COMPROMISE},
                                 .expires_s = v->event.expires_s,
                                 .lists = UINT32_C(1) << b->signer};
    bool news = false;

    if (!b->permitted) {
        return kl_crls_find(&b->crls, v->serial) != NULL ? NULL : "you may not update its CA";
    }
    memcpy(revoked.entry.serial, v->serial, KL_SERIAL_LEN);
    if (!kl_crls_add(&b->crls, &revoked, &news)) {
        return "its CA has reached the limit of revocations";
    }
    if (news) {
        b->changed = true;
        b->events[b->events_n++] = &v->event;
    }
    return NULL;
}

static enum kl_status read_batch(const struct search *s, struct batch *b)
{
    enum kl_status st = s->call->may_revoke(s->call, s->same->vault, b->crls.name);

    b->permitted = st == KL_OK;
    if (st != KL_OK && st != KL_FORBIDDEN) {
        return st;
    }
    b->events = kl_arena_array(s->call->arena, BATCH_MAX, sizeof *b->events);
    if (b->events == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_crls_read(&b->crls, s->same->vault->name, KL_WANT_LIVE);
    if (st != KL_OK) {
        return st;
    }
    st = kl_crls_read_keys(&b->crls);
    return st == KL_OK ? kl_crls_merge(&b->crls) : st;
}

/* Plans to revoke the versions that one authority has signed, if its lists lack any of them. */
static enum kl_status revoke_in(struct search *s, const char *authority, struct kl_plan *plan)
{
    struct batch b = {.crls = {.call = s->call, .name = authority, .room = BATCH_MAX}};
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = read_batch(s, &b);

    if (st != KL_OK) {
        return st;
    }
    for (struct version *v = s->versions; v != NULL && b.events_n < BATCH_MAX; v = v->next) {
        if (!v->has_signer && find_signer(&b, v)) {
            v->has_signer = true;
            v->obstacle = add_version(&b, v);
            /* The serial numbers of releases before feature level 17 have no fingerprint. */
            b.changed |= b.permitted && kl_crls_add_compromised(&b.crls, s->fingerprint);
        }
    }
    if (!b.changed) {
        return KL_OK;
    }
    st = kl_crls_keys_allowed(&b.crls);
    if (st == KL_OK) {
        st = kl_call_level(s->call, &level);
    }
    if (st != KL_OK) {
        return st;
    }
    return kl_crls_plan_several(&b.crls, level >= KL_LEVEL_20 ? b.events_n : 0, b.events,
                                s->same->follows, plan);
}

/* Appends a valid version to the details, if it fits whole. */
static void name_version(struct kl_same_key *same, const struct version *v)
{
    const size_t len = strlen(same->details);
    char id[2 * KL_ID_LEN + 1] = "";
    int n;

    if (v->event.version_id.len == KL_ID_LEN) {
        kl_hex_encode(v->event.version_id.data, KL_ID_LEN, id);
    }
    n = snprintf(same->details + len, sizeof same->details - len, "%s%s/%s (%s)",
                 len == 0 ? "" : ", ", v->event.name, id, v->obstacle);
    if ((size_t)n >= sizeof same->details - len) {
        same->details[len] = '\0';
    }
}

static void count_versions(const struct search *s)
{
    for (const struct version *v = s->versions; v != NULL; v = v->next) {
        const bool own = memcmp(v->serial, s->same->serial, KL_SERIAL_LEN) == 0;

        if (v->obstacle == NULL) {
            s->same->revoked += !own;
        } else if (!own || v->has_signer) { /* A caller can give a number with the wrong CA. */
            s->same->valid++;
            name_version(s->same, v);
        }
    }
}

enum kl_status kl_same_key_revoke(struct kl_call *call, struct kl_same_key *same,
                                  struct kl_plan *plan)
{
    struct search s = {.call = call, .same = same, .key = same->key};
    enum kl_status st = s.key == NULL ? each_version(&s, find_key) : KL_OK;

    if (st != KL_OK || s.key == NULL) {
        return st;
    }
    st = each_version(&s, collect_version);
    if (st != KL_OK || s.versions == NULL) {
        return st;
    }
    st = list_objects(&s, KL_WANT_LIVE, collect_authority);
    for (const struct authority *ca = s.authorities;
         st == KL_OK && ca != NULL && plan->step == KL_STEP_REPLY; ca = ca->next) {
        const struct kl_arena_mark mark = kl_arena_mark(call->arena);

        st = revoke_in(&s, ca->name, plan);
        kl_arena_rewind(call->arena, mark);
    }
    if (st == KL_OK && plan->step == KL_STEP_REPLY) {
        count_versions(&s);
    }
    return st;
}
