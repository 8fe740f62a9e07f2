/*
 * Stores a vault's certificate issuers and contacts. An issuer with the provider Kluis signs with a
 * CA of the vault (authority.h). kluis never contacts another issuer or sends mail; those records
 * are for the people and programs that do.
 */
#include "server/handlers/certificates/authority.h"

#include <stdio.h>
#include <strings.h>

enum { CONTACTS_MAX = 50, TEXT_MAX = 255, ADMINISTRATORS_MAX = 50 };
enum { DNS_NAMES_MAX = 100, DNS_NAME_MAX = 253, DAY_S = 86400 };

static const ProtobufCMessageDescriptor *const issuer_type = &kluis__item__issuer__descriptor;
static const ProtobufCMessageDescriptor *const contacts_type = &kluis__item__contacts__descriptor;

static enum kl_status check_text(struct kl_call *call, const char *field, const char *text)
{
    return kl_text_check(text, TEXT_MAX) == KL_OK
               ? KL_OK
               : kl_call_field(
                     call, KL_INVALID_ARGUMENT, field,
                     "the text must be at most 255 bytes of UTF-8 without control characters");
}

static enum kl_status check_email(struct kl_call *call, const char *field, const char *text)
{
    const char *at = strchr(text, '@');

    return at != NULL && at != text && at[1] != '\0' && kl_text_check(text, TEXT_MAX) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, field,
                               "the value must be an email address such as a@example.com");
}

static void note_subject(struct kl_call *call, const char *vault, const char *what)
{
    (void)snprintf(call->subject, sizeof call->subject, "%.*s/%.*s", KL_VAULT_NAME_MAX, vault,
                   KL_OBJECT_NAME_MAX, what);
}

/* ---- contacts ---- */

static enum kl_status add_contact(const char *email, const char *name, const char *phone, size_t *n,
                                  Kluis__V1__Contact **list)
{
    Kluis__V1__Contact *c = kl_pb_new(&kluis__v1__contact__descriptor);
    enum kl_status st = c == NULL ? KL_NO_MEMORY : kl_pb_string(&c->email, email);

    if (c != NULL) {
        list[(*n)++] = c;
    }
    st = st == KL_OK ? kl_pb_string(&c->name, name) : st;
    return st == KL_OK ? kl_pb_string(&c->phone, phone) : st;
}

/* Copies the contacts into the response. All Contacts responses have the same layout. */
static enum kl_status answer_contacts(struct kl_call *call, const Kluis__Item__Contacts *value)
{
    Kluis__V1__ContactsGetResponse *r = kl_response(call);
    enum kl_status st = r == NULL ? KL_NO_MEMORY : KL_OK;

    if (st != KL_OK || r->n_contacts != 0 || value->n_contacts == 0) {
        /* The list is empty, or an earlier attempt of this call has already filled it in. */
        return st;
    }
    r->contacts = kl_calloc(value->n_contacts, sizeof(Kluis__V1__Contact *));
    st = r->contacts == NULL ? KL_NO_MEMORY : KL_OK;
    for (size_t i = 0; st == KL_OK && i < value->n_contacts; i++) {
        const Kluis__Item__Contact *c = value->contacts[i];

        st = add_contact(c->email, c->name, c->phone, &r->n_contacts, r->contacts);
    }
    return st;
}

enum kl_status kl_plan_contacts_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ContactsGetRequest *req = (const void *)call->request;
    struct kl_item item;
    enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_CONTACTS, "", contacts_type, &item);

    plan->step = KL_STEP_REPLY;
    note_subject(call, req->vault, "contacts");
    if (st == KL_OK) {
        st = item.record == NULL ? kl_call_field(call, KL_NOT_FOUND, "vault",
                                                 "the vault has no certificate contacts")
                                 : answer_contacts(call, (const void *)item.value);
    }
    kl_item_end(&item);
    return st;
}

static enum kl_status check_contacts(struct kl_call *call, const Kluis__V1__ContactsSetRequest *req)
{
    enum kl_status st = KL_OK;

    if (req->n_contacts == 0 || req->n_contacts > CONTACTS_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "contacts",
                             "give 1 to 50 contacts; to remove all contacts, delete them instead");
    }
    for (size_t i = 0; st == KL_OK && i < req->n_contacts; i++) {
        const Kluis__V1__Contact *c = req->contacts[i];

        st = check_email(call, "contacts.email", c->email);
        st = st == KL_OK ? check_text(call, "contacts.name", c->name) : st;
        st = st == KL_OK ? check_text(call, "contacts.phone", c->phone) : st;
    }
    return st;
}

static const char *or_old(const char *text, const char *old)
{
    return text[0] != 0 ? text : old;
}

/* Copies the stored contacts, except the one with the email `without`, into `all` and returns their
 * number. `all` has room for CONTACTS_MAX entries. */
static size_t keep_contacts(const Kluis__Item__Contacts *old, const char *without,
                            Kluis__Item__Contact *all)
{
    size_t n = 0;

    for (size_t i = 0; old != NULL && i < old->n_contacts && n < CONTACTS_MAX; i++) {
        if (strcasecmp(old->contacts[i]->email, without) != 0) {
            all[n++] = *old->contacts[i];
        }
    }
    return n;
}

/* Appends a contact or, with `merge`, updates the contact that has the same email. Returns
 * KL_TOO_LARGE if the list is full. */
static enum kl_status put_contact(const Kluis__V1__Contact *c, bool merge,
                                  Kluis__Item__Contact *all, size_t *n)
{
    static const Kluis__Item__Contact none = KLUIS__ITEM__CONTACT__INIT;
    size_t i = merge ? 0 : *n;

    while (i < *n && strcasecmp(all[i].email, c->email) != 0) {
        i++;
    }
    if (i == CONTACTS_MAX) {
        return KL_TOO_LARGE;
    }
    if (i == *n) {
        all[(*n)++] = none;
    }
    all[i].email = c->email;
    all[i].name = (char *)(uintptr_t)or_old(c->name, all[i].name);
    all[i].phone = (char *)(uintptr_t)or_old(c->phone, all[i].phone);
    return KL_OK;
}

/* Puts the new contact list into the response and plans to replace the stored list with it. */
static enum kl_status put_contacts(struct kl_call *call, const struct kl_item *item,
                                   Kluis__Item__Contact *all, size_t n, struct kl_plan *plan)
{
    Kluis__Item__Contacts value = KLUIS__ITEM__CONTACTS__INIT;
    Kluis__Item__Contact *list[CONTACTS_MAX];
    uint8_t id[KL_ID_LEN];
    enum kl_status st = call->entropy->fill(call->entropy->ctx, id, sizeof id);

    for (size_t i = 0; i < n; i++) {
        list[i] = &all[i];
    }
    value.contacts = list;
    value.n_contacts = n;
    st = st == KL_OK ? answer_contacts(call, &value) : st;
    return st == KL_OK
               ? kl_item_put(call, item, KL_ITEM_CONTACTS, "", id, &value.base, kl_item_done, plan)
               : st;
}

enum kl_status kl_plan_contacts_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ContactsSetRequest *req = (const void *)call->request;
    Kluis__Item__Contact all[CONTACTS_MAX];
    struct kl_item item = {NULL, NULL, NULL};
    size_t n = 0;
    enum kl_status st = check_contacts(call, req);

    note_subject(call, req->vault, "contacts");
    st = st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_CONTACTS, "", contacts_type, &item)
                     : st;
    if (st == KL_OK && req->add) {
        n = keep_contacts((const void *)item.value, "", all);
    }
    for (size_t i = 0; st == KL_OK && i < req->n_contacts; i++) {
        st = put_contact(req->contacts[i], req->add, all, &n);
    }
    if (st == KL_TOO_LARGE) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "contacts",
                           "a vault can have at most 50 contacts");
    }
    st = st == KL_OK ? put_contacts(call, &item, all, n, plan) : st;
    kl_item_end(&item);
    return st;
}

/* Handles the deletion of contacts that do not exist. A retry of an applied deletion succeeds; any
 * other call gets KL_NOT_FOUND. */
static enum kl_status no_contact(struct kl_call *call, bool one, struct kl_plan *plan)
{
    plan->step = KL_STEP_REPLY;
    if (kl_call_is_retry(call)) {
        return kl_response(call) == NULL ? KL_NO_MEMORY : KL_OK;
    }
    return one ? kl_call_field(call, KL_NOT_FOUND, "email",
                               "no contact of this vault has this email address")
               : kl_call_field(call, KL_NOT_FOUND, "vault",
                               "the vault has no certificate contacts");
}

enum kl_status kl_plan_contacts_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ContactsDeleteRequest *req = (const void *)call->request;
    const bool one = req->email[0] != 0;
    Kluis__Item__Contact all[CONTACTS_MAX];
    struct kl_item item;
    size_t had, n;
    enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_CONTACTS, "", contacts_type, &item);

    note_subject(call, req->vault, "contacts");
    if (st != KL_OK) {
        kl_item_end(&item);
        return st;
    }
    had = item.value == NULL ? 0 : ((const Kluis__Item__Contacts *)item.value)->n_contacts;
    n = keep_contacts((const void *)item.value, req->email, all);
    if (had == 0 || (one && n == had)) {
        st = no_contact(call, one, plan);
    } else if (one && n != 0) {
        st = put_contacts(call, &item, all, n, plan);
    } else {
        st = one ? KL_OK : answer_contacts(call, (const void *)item.value);
        st = st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
        st = st == KL_OK ? kl_item_delete(call, &item, kl_item_done, plan) : st;
    }
    kl_item_end(&item);
    return st;
}

/* ---- issuers ---- */

static enum kl_status fill_administrators(const Kluis__Item__Issuer *from, Kluis__V1__Issuer *to)
{
    enum kl_status st = KL_OK;

    to->administrators = from->n_administrators == 0
                             ? NULL
                             : kl_calloc(from->n_administrators, sizeof *to->administrators);
    for (size_t i = 0; st == KL_OK && i < from->n_administrators; i++) {
        const Kluis__Item__Administrator *a = from->administrators[i];
        Kluis__V1__Administrator *b =
            to->administrators == NULL ? NULL : kl_pb_new(&kluis__v1__administrator__descriptor);

        if (b == NULL) {
            return KL_NO_MEMORY;
        }
        to->administrators[to->n_administrators++] = b;
        st = kl_pb_string(&b->first_name, a->first_name);
        st = st == KL_OK ? kl_pb_string(&b->last_name, a->last_name) : st;
        st = st == KL_OK ? kl_pb_string(&b->email, a->email) : st;
        st = st == KL_OK ? kl_pb_string(&b->phone, a->phone) : st;
    }
    return st;
}

static enum kl_status fill_authority(const Kluis__Item__Issuer *from, Kluis__V1__Issuer *to)
{
    enum kl_status st = kl_pb_string(&to->ca, from->ca);

    st = st == KL_OK ? kl_pb_string(&to->max_lifetime, from->max_lifetime) : st;
    return st == KL_OK ? kl_certificate_copy_list(from->n_dns_names, from->dns_names,
                                                  &to->n_dns_names, &to->dns_names)
                       : st;
}

static enum kl_status issuer_message(const char *vault, const char *name,
                                     const Kluis__Item__Issuer *from, uint64_t created_ms,
                                     uint64_t updated_ms, Kluis__V1__Issuer **out)
{
    Kluis__V1__Issuer *to = kl_pb_new(&kluis__v1__issuer__descriptor);
    enum kl_status st = to == NULL ? KL_NO_MEMORY : kl_pb_string(&to->vault, vault);

    st = st == KL_OK ? kl_pb_string(&to->name, name) : st;
    st = st == KL_OK ? kl_pb_string(&to->provider, from->provider) : st;
    st = st == KL_OK ? kl_pb_string(&to->account_id, from->account_id) : st;
    st = st == KL_OK ? kl_pb_string(&to->organization, from->organization) : st;
    st = st == KL_OK ? fill_administrators(from, to) : st;
    st = st == KL_OK ? fill_authority(from, to) : st;
    if (st != KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)to, &kl_pb_allocator);
        return st;
    }
    to->disabled = from->disabled;
    to->has_password = from->sealed_password.len != 0;
    to->created_ms = created_ms;
    to->updated_ms = updated_ms;
    *out = to;
    return KL_OK;
}

static enum kl_status answer_issuer(struct kl_call *call, const char *vault, const char *name,
                                    const Kluis__Item__Issuer *from, uint64_t created_ms,
                                    uint64_t updated_ms)
{
    Kluis__V1__Issuer *message = NULL;
    enum kl_status st = issuer_message(vault, name, from, created_ms, updated_ms, &message);

    return st == KL_OK ? kl_respond(call, "issuer", message) : st;
}

static enum kl_status no_issuer(struct kl_call *call)
{
    return kl_call_field(call, KL_NOT_FOUND, "name", "no issuer has this name");
}

static enum kl_status read_issuer(struct kl_call *call, bool needed, struct kl_item *item)
{
    const Kluis__V1__IssuerGetRequest *req = (const void *)call->request;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    *item = (struct kl_item){NULL, NULL, NULL};
    st = st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_ISSUER, req->name, issuer_type, item)
                     : st;
    return st == KL_OK && needed && item->record == NULL ? no_issuer(call) : st;
}

enum kl_status kl_plan_issuer_get(struct kl_call *call, struct kl_plan *plan)
{
    struct kl_item item;
    enum kl_status st = read_issuer(call, true, &item);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK
             ? answer_issuer(call, item.vault->name, item.record->name, (const void *)item.value,
                             item.record->created_ms, item.record->updated_ms)
             : st;
    kl_item_end(&item);
    return st;
}

enum kl_status kl_plan_issuer_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__IssuerDeleteRequest *req = (const void *)call->request;
    static const Kluis__Item__Issuer gone = KLUIS__ITEM__ISSUER__INIT;
    struct kl_item item;
    enum kl_status st = read_issuer(call, false, &item);

    if (st == KL_OK && item.record == NULL) {
        kl_item_end(&item);
        plan->step = KL_STEP_REPLY;
        return kl_call_is_retry(call) ? answer_issuer(call, req->vault, req->name, &gone, 0, 0)
                                      : no_issuer(call);
    }
    st = st == KL_OK
             ? answer_issuer(call, item.vault->name, item.record->name, (const void *)item.value,
                             item.record->created_ms, item.record->updated_ms)
             : st;
    st = st == KL_OK ? kl_item_delete(call, &item, kl_item_done, plan) : st;
    kl_item_end(&item);
    return st;
}

static enum kl_status check_issuer(struct kl_call *call, const Kluis__V1__IssuerSetRequest *req)
{
    enum kl_status st = check_text(call, "provider", req->provider);

    if (strcasecmp(req->name, "Self") == 0 || strcasecmp(req->name, "Unknown") == 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                             "the issuer names Self and Unknown are reserved; choose another name");
    }
    if (st == KL_OK && !req->update && req->provider[0] == 0 && req->ca[0] == 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "provider",
                           "an issuer needs a provider name, such as DigiCert");
    }
    st = st == KL_OK ? check_text(call, "account_id", req->account_id) : st;
    st = st == KL_OK ? check_text(call, "password", req->password) : st;
    st = st == KL_OK ? check_text(call, "organization", req->organization) : st;
    if (st == KL_OK && req->n_administrators > ADMINISTRATORS_MAX) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "administrators",
                           "an issuer can have at most 50 administrators");
    }
    for (size_t i = 0; st == KL_OK && i < req->n_administrators; i++) {
        const Kluis__V1__Administrator *a = req->administrators[i];

        st = a->email[0] == 0 ? KL_OK : check_email(call, "administrators.email", a->email);
        st = st == KL_OK ? check_text(call, "administrators.first_name", a->first_name) : st;
        st = st == KL_OK ? check_text(call, "administrators.last_name", a->last_name) : st;
        st = st == KL_OK ? check_text(call, "administrators.phone", a->phone) : st;
    }
    return st;
}

/* Fills *to from the request. An update keeps the old values of the fields that the request
 * omits. */
static void merge_issuer(const Kluis__V1__IssuerSetRequest *req, const Kluis__Item__Issuer *old,
                         Kluis__Item__Issuer *to)
{
    if (req->update && old != NULL) {
        *to = *old;
    }
    if (!req->update || req->provider[0] != 0) {
        to->provider = req->provider;
    }
    if (!req->update || req->account_id[0] != 0) {
        to->account_id = req->account_id;
    }
    if (!req->update || req->organization[0] != 0) {
        to->organization = req->organization;
    }
    if (!req->update || req->set_disabled) {
        to->disabled = req->disabled;
    }
}

static enum kl_status check_authority(struct kl_call *call, const Kluis__Item__Issuer *issuer)
{
    Kluis__Store__Span span;

    if (kl_object_name_check(issuer->ca, NULL) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "ca",
                             "the provider Kluis needs the name of a CA certificate in this vault");
    }
    if (issuer->n_dns_names == 0 || issuer->n_dns_names > DNS_NAMES_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "issuer.dns_names",
                             "the provider Kluis needs 1 to 100 DNS names that it may sign");
    }
    for (size_t i = 0; i < issuer->n_dns_names; i++) {
        if (strlen(issuer->dns_names[i]) > DNS_NAME_MAX ||
            !kl_certificate_is_dns_name(issuer->dns_names[i])) {
            return kl_object_refuse(call, KL_INVALID_ARGUMENT, "issuer.dns_names",
                                    "entry %zu of the list must be one DNS name of at most 253 "
                                    "characters, such as www.example.com or *.example.com",
                                    i + 1);
        }
    }
    return strlen(issuer->max_lifetime) < KL_SPAN_TEXT_MAX &&
                   kl_span_parse(issuer->max_lifetime, &span) == KL_OK &&
                   (span.months != 0 || span.seconds >= DAY_S)
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "max_lifetime",
                               "the provider Kluis needs a maximum lifetime of 1 day to 100 years "
                               "as an ISO 8601 duration, such as P90D or P1Y");
}

/* Sets and checks the settings of the provider Kluis in *to, which merge_issuer() has filled. */
static enum kl_status merge_authority(struct kl_call *call, const Kluis__V1__IssuerSetRequest *req,
                                      const Kluis__Store__VaultRecord *vault,
                                      Kluis__Item__Issuer *to)
{
    static const Kluis__Item__Issuer none = KLUIS__ITEM__ISSUER__INIT;
    const bool given = req->ca[0] != 0 || req->n_dns_names != 0 || req->max_lifetime[0] != 0;
    /* An issuer that an earlier release stored may have any text as its provider, but no CA. */
    const bool internal = req->provider[0] != 0 ? strcasecmp(req->provider, KL_PROVIDER_KLUIS) == 0
                                                : req->ca[0] != 0 || to->ca[0] != 0;
    struct kl_ca ca = {.object = NULL};
    enum kl_status st;

    if (!internal) {
        to->ca = to->max_lifetime = none.ca;
        to->n_dns_names = 0;
        return given ? kl_call_field(call, KL_INVALID_ARGUMENT, "ca",
                                     "DNS names and a maximum lifetime need a CA, and a CA needs "
                                     "the provider Kluis")
                     : KL_OK;
    }
    to->provider = (char *)(uintptr_t)KL_PROVIDER_KLUIS;
    to->ca = (char *)(uintptr_t)or_old(req->ca, to->ca);
    to->max_lifetime = (char *)(uintptr_t)or_old(req->max_lifetime, to->max_lifetime);
    if (req->n_dns_names != 0) {
        to->dns_names = req->dns_names;
        to->n_dns_names = req->n_dns_names;
    }
    st = kl_call_needs_level(call, KL_LEVEL_15);
    st = st == KL_OK ? check_authority(call, to) : st;
    st = st == KL_OK ? kl_ca_permitted(call, vault, to->ca) : st;
    st = st == KL_OK && req->ca[0] != 0 ? kl_ca_read(call, vault, to->ca, "ca", &ca) : st;
    kl_ca_end(&ca);
    return st;
}

/* Builds the issuer's new list of administrators in `all`, which has room for ADMINISTRATORS_MAX
 * entries. */
static enum kl_status merge_administrators(struct kl_call *call,
                                           const Kluis__V1__IssuerSetRequest *req,
                                           const Kluis__Item__Issuer *old,
                                           Kluis__Item__Administrator *all, size_t *n)
{
    static const Kluis__Item__Administrator none = KLUIS__ITEM__ADMINISTRATOR__INIT;
    const bool keeps =
        old != NULL && req->update && (req->n_administrators == 0 || req->add_administrators);

    *n = 0;
    for (size_t i = 0; keeps && i < old->n_administrators && *n < ADMINISTRATORS_MAX; i++) {
        if (req->remove_administrator[0] == 0 ||
            strcasecmp(old->administrators[i]->email, req->remove_administrator) != 0) {
            all[(*n)++] = *old->administrators[i];
        }
    }
    if (req->remove_administrator[0] != 0 && (old == NULL || *n == old->n_administrators)) {
        return kl_call_field(call, KL_NOT_FOUND, "remove_administrator",
                             "no administrator of this issuer has this email address");
    }
    for (size_t i = 0; i < req->n_administrators; i++) {
        const Kluis__V1__Administrator *a = req->administrators[i];
        /* Entries are merged by email only when adding; a replacement list is stored as given. */
        size_t k = req->add_administrators ? 0 : *n;

        while (k < *n && (a->email[0] == 0 || strcasecmp(all[k].email, a->email) != 0)) {
            k++;
        }
        if (k == ADMINISTRATORS_MAX) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, "administrators",
                                 "an issuer can have at most 50 administrators");
        }
        if (k == *n) {
            all[(*n)++] = none;
        }
        all[k].email = a->email;
        all[k].first_name = (char *)(uintptr_t)or_old(a->first_name, all[k].first_name);
        all[k].last_name = (char *)(uintptr_t)or_old(a->last_name, all[k].last_name);
        all[k].phone = (char *)(uintptr_t)or_old(a->phone, all[k].phone);
    }
    return KL_OK;
}

enum kl_status kl_plan_issuer_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__IssuerSetRequest *req = (const void *)call->request;
    Kluis__Item__Issuer value = KLUIS__ITEM__ISSUER__INIT;
    Kluis__Item__Administrator all[ADMINISTRATORS_MAX];
    Kluis__Item__Administrator *list[ADMINISTRATORS_MAX];
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    struct kl_buf sealed = KL_BUF(KL_SEALED_MAX);
    struct kl_item item = {NULL, NULL, NULL};
    uint8_t id[KL_ID_LEN];
    size_t n = 0;
    enum kl_status st = check_issuer(call, req);

    st = st == KL_OK ? read_issuer(call, req->update, &item) : st;
    st = st == KL_OK ? call->entropy->fill(call->entropy->ctx, id, sizeof id) : st;
    if (st == KL_OK) {
        merge_issuer(req, (const void *)item.value, &value);
        st = merge_authority(call, req, item.vault, &value);
    }
    st = st == KL_OK ? merge_administrators(call, req, (const void *)item.value, all, &n) : st;
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        list[i] = &all[i];
    }
    value.administrators = list;
    value.n_administrators = n;
    if (st == KL_OK && req->password[0] != 0) {
        st = kl_item_seal(call, item.vault, id, id, kl_bytes_str(req->password), &wrapped, &sealed);
        value.wrapped_key = kl_pb_data(kl_buf_bytes(&wrapped));
        value.sealed_password = kl_pb_data(kl_buf_bytes(&sealed));
        value.password_id = kl_pb_data(kl_bytes_of(id, sizeof id));
    }
    st = st == KL_OK ? answer_issuer(call, item.vault->name, req->name, &value,
                                     item.record == NULL ? call->time_ms : item.record->created_ms,
                                     call->time_ms)
                     : st;
    st = st == KL_OK ? kl_item_put(call, &item, KL_ITEM_ISSUER, req->name, id, &value.base,
                                   kl_item_done, plan)
                     : st;
    kl_buf_wipe(&wrapped);
    kl_buf_wipe(&sealed);
    kl_item_end(&item);
    return st;
}

/* ---- listing issuers ---- */

static enum kl_status add_issuer(void *arg, const struct kl_item *item)
{
    Kluis__V1__IssuerListResponse *r = arg;
    enum kl_status st = issuer_message(item->vault->name, item->record->name,
                                       (const void *)item->value, item->record->created_ms,
                                       item->record->updated_ms, &r->issuers[r->n_issuers]);

    r->n_issuers += st == KL_OK;
    return st;
}

enum kl_status kl_plan_issuer_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__IssuerListRequest *req = (const void *)call->request;
    Kluis__V1__IssuerListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    note_subject(call, req->vault, "issuers");
    if (r != NULL) {
        r->issuers = kl_calloc(KL_PAGE_MAX, sizeof *r->issuers);
    }
    return r == NULL || r->issuers == NULL
               ? KL_NO_MEMORY
               : kl_item_list(call, req->vault, KL_ITEM_ISSUER, issuer_type, req->page_size,
                              req->page_token, add_issuer, r, &r->next_page_token);
}
