/* Decides when an expiry needs a warning, and counts those that do; see expiry_count.h. */
#include "server/node/metrics/expiry_count.h"

#include "common/alloc.h"
#include "server/core/core.h"
#include "server/core/lifetime.h"

#include "item.pb-c.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

enum {
    /* A warning covers at most the last sixth of a lifetime. Programs usually renew after two
     * thirds or 80% of it, and then cause none. */
    LIFETIME_PARTS = 6,
    /* An automatic renewal is late after a quarter of the time that its policy leaves for it. */
    RENEWAL_PARTS = 4,
    UNREAD_COST = 16, /* A certificate that is passed to on_unread counts as this many records. */
    KIND_AT = 1 + KL_ID_LEN, /* The position of the kind in an object's store key. */
};

struct step {
    struct kl_expiry_pass *pass;
    const struct kl_view *view;
    struct kl_arena arena; /* Holds the records of one object or principal. */
    uint64_t now_ms, day_ms;
    int64_t left; /* The number of records that the step may still read. */
    enum kl_status st;
    const Kluis__Store__VaultRecord *vault; /* NULL in the metadata group. */
    const char *name;                       /* The object or principal that is being counted. */
    const Kluis__Store__ObjectRecord *ca;   /* The CA whose versions are being counted. */
};

static uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* Converts an expiry time to milliseconds. A time that is too large means no expiry, like 0. */
static uint64_t ms_of(uint64_t seconds)
{
    return seconds > UINT64_MAX / 2000 ? 0 : seconds * 1000;
}

/* Returns true if the time has come. Otherwise notes that the counts hold only until then. */
static bool has_come(struct step *s, uint64_t at_ms)
{
    if (at_ms > s->now_ms && (s->pass->changes_ms == 0 || at_ms < s->pass->changes_ms)) {
        s->pass->changes_ms = at_ms;
    }
    return at_ms <= s->now_ms;
}

/* Returns the time at which the warning starts for a lifetime. */
static uint64_t warning_ms(const struct step *s, uint64_t from_ms, uint64_t expires_ms)
{
    const uint64_t part_ms = from_ms < expires_ms ? (expires_ms - from_ms) / LIFETIME_PARTS : 0;
    const uint64_t notice_ms = KL_EXPIRY_NOTICE_DAYS * s->day_ms;

    return expires_ms - (part_ms < notice_ms ? part_ms : notice_ms);
}

static void count(struct step *s, enum kl_expiry_kind kind, uint64_t warn_ms, uint64_t expires_ms)
{
    struct kl_expiry_example *first = &s->pass->first[kind];

    if (expires_ms == 0 || !has_come(s, warn_ms)) {
        return;
    }
    s->pass->counts.expiring[kind]++;
    s->pass->counts.expired[kind] += has_come(s, expires_ms);
    if (first->expires_ms == 0 || expires_ms < first->expires_ms) {
        first->expires_ms = expires_ms;
        (void)snprintf(first->name, sizeof first->name, "%s%s%s",
                       s->vault == NULL ? "" : s->vault->name, s->vault == NULL ? "" : "/",
                       s->name);
    }
}

/* ---- objects ---- */

/* Counts a version that ends at end_s, if it is enabled. renewal_ms is 0 unless kluis will replace
 * it at that time. */
static void count_version(struct step *s, enum kl_expiry_kind kind,
                          const Kluis__Store__Attributes *a, uint64_t end_s, uint64_t renewal_ms)
{
    const uint64_t expires_ms = ms_of(end_s);
    /* An imported version may have been in use for a long time. */
    const bool older = a->not_before_s != 0 && a->not_before_s < a->created_ms / 1000;
    /* The issuer that ends first is older than the version, whose age thus shortens no warning. */
    const uint64_t from_ms = end_s < a->expires_s ? 0
                             : older              ? a->not_before_s * 1000
                                                  : a->created_ms;
    uint64_t warn_ms = warning_ms(s, from_ms, expires_ms);

    if (renewal_ms != 0 && renewal_ms < expires_ms) {
        warn_ms = later(warn_ms, renewal_ms + (expires_ms - renewal_ms) / RENEWAL_PARTS);
    }
    if (a->enabled) {
        count(s, kind, warn_ms, expires_ms);
    }
}

/* Returns when the policy renews the current version, or 0. ObjectRecord.due_ms cannot tell,
 * because each failed attempt moves it. */
static uint64_t renewal_ms(const struct step *s, const Kluis__Store__ObjectRecord *object,
                           const Kluis__Store__Attributes *current)
{
    Kluis__Store__ObjectRecord notified = *object;
    enum kl_lifetime_action action;

    notified.noted_ms = UINT64_MAX; /* This leaves out all notifications. */
    return kl_lifetime_due(&notified, current, s->day_ms, &action);
}

static bool count_ca_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct step *s = arg;
    const Kluis__Store__Attributes *a = version->meta->attributes;
    /* An older version counts as a trust anchor, which needs no chain. */
    const bool current =
        kl_bytes_eq(kl_pb_view(version->meta->version_id), kl_pb_view(s->ca->current_version));

    s->left--;
    count_version(s, KL_EXPIRY_CA, a, current ? kl_version_end_s(s->ca, a) : a->expires_s, 0);
    return true;
}

/* Counts the revocation lists of a CA, which are signed together, as one. */
static enum kl_status count_crl(struct step *s)
{
    Kluis__Store__ItemRecord *item = NULL;
    Kluis__Item__Crls *crls = NULL;
    uint64_t signed_ms = 0;
    enum kl_status st = kl_core_item(s->view, &s->arena, kl_pb_view(s->vault->vault_id),
                                     KL_ITEM_CRL, s->name, &item);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = kl_arena_unpack(&s->arena, &kluis__item__crls__descriptor, kl_pb_view(item->value), &crls);
    for (size_t i = 0; st == KL_OK && i < crls->n_lists; i++) {
        /* Like a list's validity, its number follows the clocks if the cluster time is behind. */
        signed_ms = later(signed_ms, crls->lists[i]->number);
    }
    if (signed_ms != 0) {
        const uint64_t expires_ms = signed_ms + KL_CRL_VALID_DAYS * s->day_ms;

        count(s, KL_EXPIRY_CRL, expires_ms - KL_CRL_WARN_DAYS * s->day_ms, expires_ms);
    }
    return st;
}

static enum kl_status count_object(struct step *s, enum kl_expiry_kind kind,
                                   const Kluis__Store__ObjectRecord *object)
{
    const bool ca = object->certificate != NULL && object->certificate->authority;
    const bool live = object->deleted_ms == 0;
    const struct kl_bytes id = kl_pb_view(object->object_id);
    const uint64_t end_s = object->chain_end_s != 0 ? object->chain_end_s : object->expiry_s;
    Kluis__Store__VersionRecord *version = NULL;
    const Kluis__Store__Attributes *current;
    enum kl_status st;

    if (object->certificate != NULL && live && object->chain_end_s == 0) {
        s->pass->unread_chains = true;
        if (s->pass->on_unread != NULL) {
            s->left -= UNREAD_COST;
            s->pass->on_unread(s->pass->arg, s->vault->name, s->name);
        }
    }
    /* Most objects need no read of a version. */
    if (object->managed || object->pending ||
        (!ca && (!live || end_s == 0 || !has_come(s, warning_ms(s, 0, ms_of(end_s)))))) {
        return KL_OK;
    }
    s->left--;
    st = kl_core_version(s->view, &s->arena, id, kl_pb_view(object->current_version), &version);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    current = version->meta->attributes;
    if (!ca) {
        count_version(s, kind, current, kl_version_end_s(object, current),
                      renewal_ms(s, object, current));
        return KL_OK;
    }
    s->ca = object;
    /* The lists of a deleted CA are still served, but no longer signed. */
    st = live || current->enabled ? count_crl(s) : KL_OK;
    /* Clients keep an older version of a CA in their trust stores until an operator replaces it. */
    return st == KL_OK && live
               ? kl_core_versions(s->view, id, kl_bytes_of(NULL, 0), count_ca_version, s)
               : st;
}

static bool visit_object(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct step *s = arg;
    Kluis__Store__ObjectRecord *object = NULL;

    if (key.len <= KIND_AT + 1 || key.len > KL_KEY_MAX || key.ptr[key.len - 1] != 0 ||
        key.ptr[KIND_AT] < KL_KIND_SECRET || key.ptr[KIND_AT] > KL_KIND_CERTIFICATE) {
        s->st = KL_CORRUPT;
        return false;
    }
    if (s->left-- <= 0) {
        memcpy(s->pass->next.bytes, key.ptr, key.len);
        s->pass->next.len = key.len;
        return false;
    }
    s->name = (const char *)key.ptr + KIND_AT + 1;
    s->st = kl_arena_unpack(&s->arena, &kluis__store__object_record__descriptor, value, &object);
    s->st = s->st == KL_OK ? count_object(s, key.ptr[KIND_AT], object) : s->st;
    kl_arena_reset(&s->arena);
    return s->st == KL_OK;
}

static bool visit_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct step *s = arg;
    struct kl_expiry_pass *p = s->pass;
    const struct kl_key all = kl_key_content_of(kl_pb_view(vault->vault_id));
    const struct kl_key end = kl_key_prefix_end(&all);
    const bool resumes = p->next.len != 0 && memcmp(p->next.bytes, all.bytes, all.len) == 0;
    const struct kl_key from = resumes ? p->next : all;
    enum kl_status st;

    /* A vault that was created behind the position is left to the next pass. */
    if (p->next.len != 0 && strcasecmp(vault->name, p->within) < 0) {
        return true;
    }
    s->vault = vault;
    s->left--;
    p->next.len = 0;
    st = s->view->scan(s->view->ctx, kl_key_bytes(&from), kl_key_bytes(&end), visit_object, s);
    s->st = st != KL_OK ? st : s->st;
    (void)snprintf(p->next.len == 0 ? p->after : p->within, sizeof p->within, "%s", vault->name);
    return s->st == KL_OK && s->left > 0;
}

/* ---- credentials ---- */

static bool visit_principal(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct step *s = arg;
    Kluis__Item__Principal *p = NULL;

    s->st = kl_arena_unpack(&s->arena, &kluis__item__principal__descriptor, kl_pb_view(item->value),
                            &p);
    for (size_t i = 0; s->st == KL_OK && !p->disabled && i < p->n_credentials; i++) {
        const Kluis__Item__Credential *c = p->credentials[i];

        s->name = p->name;
        count(s, KL_EXPIRY_CREDENTIAL, warning_ms(s, c->created_ms, c->expires_ms), c->expires_ms);
    }
    kl_arena_reset(&s->arena);
    (void)snprintf(s->pass->after, sizeof s->pass->after, "%s", item->name);
    return s->st == KL_OK && --s->left > 0;
}

enum kl_status kl_expiry_pass_step(struct kl_expiry_pass *pass, const struct kl_view *view,
                                   bool metadata, uint64_t now_ms, unsigned records)
{
    struct step s = {.pass = pass, .view = view, .now_ms = now_ms, .left = records, .st = KL_OK};
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st;

    kl_arena_init(&s.arena);
    st = kl_core_group(view, &s.arena, &group);
    if (st == KL_OK) {
        s.day_ms = group->day_ms;
        st = metadata ? kl_core_items(view, kl_metadata_id(), KL_ITEM_PRINCIPAL, pass->after,
                                      visit_principal, &s)
                      : kl_core_vaults(view, KL_WANT_LIVE, pass->after, visit_vault, &s);
    }
    kl_arena_done(&s.arena);
    st = st != KL_OK ? st : s.st;
    pass->done = st == KL_OK && s.left > 0;
    return st;
}
