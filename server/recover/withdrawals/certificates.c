/* Compares the issuers of a vault, and the revocation lists of its certificate authorities. */
#include "server/recover/withdrawals/comparison.h"

#include "server/core/lifetime.h"
#include "server/crypto/x509/certificate.h"
#include "server/handlers/certificates/crl_item.h"

#include <stdlib.h>
#include <strings.h>

/* ---- revocation lists ---- */

enum { JOINED_MAX = 224 << 10 }; /* The next signature needs spare room in the item. */

struct entries {
    struct kl_crl_entry *all; /* Sorted by serial number, which may repeat. */
    size_t n;
};

static int by_serial(const void *a, const void *b)
{
    return memcmp(((const struct kl_crl_entry *)a)->serial,
                  ((const struct kl_crl_entry *)b)->serial, KL_SERIAL_LEN);
}

static struct entries read_entries(struct kl_state_pair *c, const Kluis__Item__Crls *crls)
{
    struct entries e = {};
    size_t max = crls->n_inherited;

    for (size_t i = 0; i < crls->n_lists; i++) {
        max += crls->lists[i]->n_expires_s;
    }
    e.all = kl_arena_array(&c->arena, max, sizeof *e.all);
    for (size_t i = 0; kl_compare_ok(c, KL_OK) && i < crls->n_lists; i++) {
        const Kluis__Item__Crls__List *list = crls->lists[i];

        (void)kl_compare_ok(c, kl_crl_read(kl_pb_view(list->der), list->n_expires_s, e.all + e.n));
        e.n += list->n_expires_s;
    }
    for (size_t i = 0; c->st == KL_OK && i < crls->n_inherited; i++) {
        (void)kl_compare_ok(c, kl_crls_inherited(crls->inherited[i], &e.all[e.n++]));
    }
    if (c->st != KL_OK) {
        return (struct entries){};
    }
    qsort(e.all, e.n, sizeof *e.all, by_serial);
    return e;
}

static bool is_new(const struct entries *then, const struct kl_crl_entry *entry)
{
    const struct kl_crl_entry *old =
        then->n == 0 ? NULL : bsearch(entry, then->all, then->n, sizeof *entry, by_serial);

    return old == NULL ||
           (entry->reason == KL_CRL_KEY_COMPROMISE && old->reason != KL_CRL_KEY_COMPROMISE);
}

static size_t count_new_compromised(const Kluis__Item__Crls *then, const Kluis__Item__Crls *later)
{
    size_t n = 0;

    for (size_t i = 0; i < later->n_compromised; i++) {
        size_t k = 0;

        while (k < then->n_compromised && then->compromised[k] != later->compromised[i]) {
            k++;
        }
        n += k == then->n_compromised;
    }
    return n;
}

/* Returns an item with the lists of both, or NULL if that would be too large. A vault and its successor
 * can each have revocations that the other lacks. The restore makes the CA sign at once, which merges
 * all lists and continues their numbers. Protobuf joins the fields of adjacent messages. */
static const void *join(struct kl_state_pair *c, const Kluis__Item__Crls *then,
                        const Kluis__Item__Crls *later)
{
    struct kl_buf both = KL_BUF(JOINED_MAX);
    Kluis__Item__Crls *joined = NULL;

    if (kl_pb_pack(&then->base, &both) == KL_OK && kl_pb_pack(&later->base, &both) == KL_OK) {
        (void)kl_compare_ok(c, kl_arena_unpack(&c->arena, &kluis__item__crls__descriptor,
                                               kl_buf_bytes(&both), &joined));
    }
    kl_buf_wipe(&both);
    return joined;
}

/* Returns true if `later` lacks a revocation of `then`. */
static bool lacks_any(const struct entries *later, const struct entries *then)
{
    for (size_t i = 0; i < then->n; i++) {
        if (is_new(later, &then->all[i])) {
            return true;
        }
    }
    return false;
}

static void compare_crls(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    static const Kluis__Item__Crls none = KLUIS__ITEM__CRLS__INIT;
    const struct kl_owner_state *vault = &item->owner->then;
    const Kluis__Item__Crls *then = item->then.value == NULL ? &none : item->then.value;
    const size_t compromised = count_new_compromised(then, item->later.value);
    const struct entries old = read_entries(c, then), now = read_entries(c, item->later.value);
    Kluis__Store__ObjectRecord *ca = NULL;
    bool keep = false;
    const bool has_ca =
        kl_compare_found(c, kl_core_object(&vault->view, &c->arena, vault->id, KL_KIND_CERTIFICATE,
                                           item->name, KL_WANT_ANY, &ca));

    /* A successor may have been restored from the backup of another vault. */
    if ((then == &none && !has_ca) ||
        (kl_compare_is_successor(item->owner) &&
         (!has_ca ||
          kl_compare_same_object(c, item->owner, KL_KIND_CERTIFICATE, item->name, ca) == NULL))) {
        return;
    }
    for (size_t i = 0; i < now.n; i++) {
        char serial[2 * KL_SERIAL_LEN + 1];

        if ((i == 0 || by_serial(&now.all[i - 1], &now.all[i]) != 0) && is_new(&old, &now.all[i])) {
            kl_hex_encode(now.all[i].serial, KL_SERIAL_LEN, serial);
            keep = kl_withdrawn(c, "vault %s: CA %s revoked the certificate with serial %s (%s)",
                                vault->vault->name, item->name, serial,
                                kl_crl_reason_name(now.all[i].reason));
        }
    }
    if (compromised != 0) {
        keep =
            kl_withdrawn(c, "vault %s: CA %s marked %zu key%s as compromised", vault->vault->name,
                         item->name, compromised, compromised == 1 ? "" : "s");
    }
    if (!keep) {
        return;
    }
    const bool incomplete = lacks_any(&now, &old);
    const void *joined = incomplete ? join(c, then, item->later.value) : NULL;

    if (incomplete && joined == NULL) {
        kl_compare_advise(
            "    its lists are too large to join; repeat the revocations that the later "
            "list lacks");
    }
    kl_correct_item(c, item, joined != NULL ? joined : item->later.value);
}

/* ---- issuers ---- */

/* Two entries are either apart or nested, so both issuers sign the entries of each that the other
 * one covers. */
static void compare_names(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    Kluis__Item__Issuer *then = item->then.value;
    const Kluis__Item__Issuer *later = item->later.value;
    char **both = kl_compare_pointers(c, then->n_dns_names + later->n_dns_names);
    size_t n = 0;

    for (size_t i = 0; both != NULL && i < then->n_dns_names; i++) {
        if (kl_issuance_lists(then->dns_names[i], later->n_dns_names, later->dns_names)) {
            both[n++] = then->dns_names[i];
        } else {
            (void)kl_withdrawn(c, "vault %s: issuer %s no longer signs %s",
                               item->owner->then.vault->name, item->name, then->dns_names[i]);
        }
    }
    for (size_t i = 0; both != NULL && i < later->n_dns_names; i++) {
        if (kl_issuance_lists(later->dns_names[i], then->n_dns_names, then->dns_names) &&
            !kl_issuance_lists(later->dns_names[i], n, both)) {
            both[n++] = later->dns_names[i];
        }
    }
    if (n == 0) { /* An issuer must have a name. */
        then->disabled = true;
        return;
    }
    then->dns_names = both;
    then->n_dns_names = n;
}

static uint64_t lifetime_ms(struct kl_state_pair *c, const Kluis__Item__Issuer *issuer)
{
    Kluis__Store__Span span;

    if (kl_span_parse(issuer->max_lifetime, &span) != KL_OK) {
        (void)kl_compare_ok(c, KL_CORRUPT);
        return 0;
    }
    return kl_span_after(0, &span, KL_DAY_MS);
}

/* Only an issuer with a CA of the vault gives access to anything. */
static void compare_issuer(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    Kluis__Item__Issuer *then = item->then.value;
    const Kluis__Item__Issuer *later = item->later.value;
    const char *vault = item->owner->then.vault->name;
    const size_t listed = c->listed;

    if (then->ca[0] == '\0') {
        return;
    }
    if (later == NULL || strcasecmp(then->ca, later->ca) != 0) {
        if (kl_withdrawn(c, "vault %s: issuer %s of CA %s removed", vault, item->name, then->ca)) {
            kl_correct_item(c, item, NULL);
        }
        return;
    }
    if (!then->disabled && later->disabled &&
        kl_withdrawn(c, "vault %s: issuer %s disabled", vault, item->name)) {
        then->disabled = true;
    }
    if (lifetime_ms(c, later) < lifetime_ms(c, then) &&
        kl_withdrawn(c, "vault %s: maximum lifetime of issuer %s reduced to %s", vault, item->name,
                     later->max_lifetime)) {
        then->max_lifetime = later->max_lifetime;
    }
    compare_names(c, item);
    if (c->keep && c->listed != listed) {
        kl_correct_item(c, item, then);
    }
}

void kl_compare_certificates(struct kl_state_pair *c, const struct kl_owner_pair *vault)
{
    kl_compare_items(c, vault, KL_ITEM_ISSUER, compare_issuer);
    kl_compare_later_items(c, vault, KL_ITEM_CRL, compare_crls);
}
