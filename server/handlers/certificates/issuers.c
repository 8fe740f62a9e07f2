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

/* Copies the contacts into the response. All Contacts responses have the same layout. */
static enum kl_status answer_contacts(struct kl_call *call, const Kluis__Item__Contacts *value)
{
    Kluis__V1__ContactsGetResponse *r = kl_response(call);
    Kluis__V1__Contact **to =
        kl_arena_messages(call->arena, &kluis__v1__contact__descriptor, value->n_contacts);

    if (r == NULL || to == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < value->n_contacts; i++) {
        to[i]->email = kl_arena_text(call->arena, value->contacts[i]->email);
        to[i]->name = kl_arena_text(call->arena, value->contacts[i]->name);
        to[i]->phone = kl_arena_text(call->arena, value->contacts[i]->phone);
    }
    r->contacts = to;
    r->n_contacts = value->n_contacts;
    return KL_OK;
}

enum kl_status kl_plan_contacts_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ContactsGetRequest *req = (const void *)call->request;
    struct kl_item item;
    enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_CONTACTS, "", &item);

    plan->step = KL_STEP_REPLY;
    note_subject(call, req->vault, "contacts");
    if (st == KL_OK && item.record == NULL) {
        return kl_call_field(call, KL_NOT_FOUND, "vault", "the vault has no certificate contacts");
    }
    return st == KL_OK ? answer_contacts(call, (const void *)item.value) : st;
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

static char *or_old(char *text, char *old)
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
    all[i].name = or_old(c->name, all[i].name);
    all[i].phone = or_old(c->phone, all[i].phone);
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
    st = st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_CONTACTS, "", &item) : st;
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
    return st == KL_OK ? put_contacts(call, &item, all, n, plan) : st;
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
    enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_CONTACTS, "", &item);

    note_subject(call, req->vault, "contacts");
    if (st != KL_OK) {
        return st;
    }
    had = item.value == NULL ? 0 : ((const Kluis__Item__Contacts *)item.value)->n_contacts;
    n = keep_contacts((const void *)item.value, req->email, all);
    if (had == 0 || (one && n == had)) {
        return no_contact(call, one, plan);
    }
    if (one && n != 0) {
        return put_contacts(call, &item, all, n, plan);
    }
    st = one ? KL_OK : answer_contacts(call, (const void *)item.value);
    st = st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
    return st == KL_OK ? kl_item_delete(call, &item, kl_item_done, plan) : st;
}

/* ---- issuers ---- */

/* Converts an issuer without its password. Returns NULL if memory runs out. */
static Kluis__V1__Issuer *issuer_message(struct kl_arena *arena, const char *vault,
                                         const Kluis__Store__ItemRecord *record,
                                         const Kluis__Item__Issuer *from)
{
    Kluis__V1__Issuer *to = kl_arena_message(arena, &kluis__v1__issuer__descriptor);
    Kluis__V1__Administrator **people =
        kl_arena_messages(arena, &kluis__v1__administrator__descriptor, from->n_administrators);

    if (to == NULL || people == NULL) {
        return NULL;
    }
    for (size_t i = 0; i < from->n_administrators; i++) {
        people[i]->first_name = kl_arena_text(arena, from->administrators[i]->first_name);
        people[i]->last_name = kl_arena_text(arena, from->administrators[i]->last_name);
        people[i]->email = kl_arena_text(arena, from->administrators[i]->email);
        people[i]->phone = kl_arena_text(arena, from->administrators[i]->phone);
    }
    to->administrators = people;
    to->n_administrators = from->n_administrators;
    to->vault = kl_arena_text(arena, vault);
    to->name = kl_arena_text(arena, record->name);
    to->provider = kl_arena_text(arena, from->provider);
    to->account_id = kl_arena_text(arena, from->account_id);
    to->organization = kl_arena_text(arena, from->organization);
    to->ca = kl_arena_text(arena, from->ca);
    to->max_lifetime = kl_arena_text(arena, from->max_lifetime);
    to->dns_names = kl_arena_texts(arena, from->n_dns_names, from->dns_names, &to->n_dns_names);
    to->disabled = from->disabled;
    to->has_password = from->sealed_password.len != 0;
    to->created_ms = record->created_ms;
    to->updated_ms = record->updated_ms;
    return to;
}

static enum kl_status answer_issuer(struct kl_call *call, const char *vault,
                                    const Kluis__Store__ItemRecord *record,
                                    const ProtobufCMessage *value)
{
    Kluis__V1__Issuer *message = issuer_message(call->arena, vault, record, (const void *)value);

    return kl_respond(call, "issuer", message);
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
    st = st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_ISSUER, req->name, item) : st;
    return st == KL_OK && needed && item->record == NULL ? no_issuer(call) : st;
}

enum kl_status kl_plan_issuer_get(struct kl_call *call, struct kl_plan *plan)
{
    struct kl_item item;
    enum kl_status st = read_issuer(call, true, &item);

    plan->step = KL_STEP_REPLY;
    return st == KL_OK ? answer_issuer(call, item.vault->name, item.record, item.value) : st;
}

enum kl_status kl_plan_issuer_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__IssuerDeleteRequest *req = (const void *)call->request;
    static const Kluis__Item__Issuer gone = KLUIS__ITEM__ISSUER__INIT;
    struct kl_item item;
    enum kl_status st = read_issuer(call, false, &item);

    if (st == KL_OK && item.record == NULL) {
        const Kluis__Store__ItemRecord record = {.name = req->name};

        plan->step = KL_STEP_REPLY;
        return kl_call_is_retry(call) ? answer_issuer(call, req->vault, &record, &gone.base)
                                      : no_issuer(call);
    }
    st = st == KL_OK ? answer_issuer(call, item.vault->name, item.record, item.value) : st;
    return st == KL_OK ? kl_item_delete(call, &item, kl_item_done, plan) : st;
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
    to->provider = kl_pb_text(KL_PROVIDER_KLUIS);
    to->ca = or_old(req->ca, to->ca);
    to->max_lifetime = or_old(req->max_lifetime, to->max_lifetime);
    if (req->n_dns_names != 0) {
        to->dns_names = req->dns_names;
        to->n_dns_names = req->n_dns_names;
    }
    st = check_authority(call, to);
    st = st == KL_OK ? kl_ca_permitted(call, vault, to->ca) : st;
    return st == KL_OK && req->ca[0] != 0 ? kl_ca_read(call, vault, to->ca, "ca", &ca) : st;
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
        all[k].first_name = or_old(a->first_name, all[k].first_name);
        all[k].last_name = or_old(a->last_name, all[k].last_name);
        all[k].phone = or_old(a->phone, all[k].phone);
    }
    return KL_OK;
}

enum kl_status kl_plan_issuer_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__IssuerSetRequest *req = (const void *)call->request;
    Kluis__Item__Issuer value = KLUIS__ITEM__ISSUER__INIT;
    Kluis__Store__ItemRecord shown = {.name = req->name, .updated_ms = call->time_ms};
    Kluis__Item__Administrator all[ADMINISTRATORS_MAX];
    Kluis__Item__Administrator *list[ADMINISTRATORS_MAX];
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    struct kl_buf sealed = KL_BUF(KL_SEALED_MAX);
    struct kl_item item = {NULL, NULL, NULL};
    uint8_t id[KL_ID_LEN];
    size_t n = 0;
    enum kl_status st = check_issuer(call, req);

    st = st == KL_OK ? read_issuer(call, req->update, &item) : st;
    if (st == KL_OK) {
        st = kl_item_check_time(call, &item, req->if_updated_ms);
    }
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
    shown.created_ms = item.record == NULL ? call->time_ms : item.record->created_ms;
    st = st == KL_OK ? answer_issuer(call, item.vault->name, &shown, &value.base) : st;
    st = st == KL_OK ? kl_item_put(call, &item, KL_ITEM_ISSUER, req->name, id, &value.base,
                                   kl_item_done, plan)
                     : st;
    kl_buf_wipe(&wrapped);
    kl_buf_wipe(&sealed);
    return st;
}

/* ---- listing issuers ---- */

static enum kl_status add_issuer(void *arg, const struct kl_item *item)
{
    struct kl_call *call = arg;
    Kluis__V1__IssuerListResponse *r = kl_response(call);
    Kluis__V1__Issuer *message =
        issuer_message(call->arena, item->vault->name, item->record, (const void *)item->value);

    if (message == NULL) {
        return KL_NO_MEMORY;
    }
    r->issuers[r->n_issuers++] = message;
    return KL_OK;
}

enum kl_status kl_plan_issuer_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__IssuerListRequest *req = (const void *)call->request;
    Kluis__V1__IssuerListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    note_subject(call, req->vault, "issuers");
    if (r != NULL) {
        r->issuers = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->issuers);
    }
    return r == NULL || r->issuers == NULL
               ? KL_NO_MEMORY
               : kl_item_list(call, req->vault, KL_ITEM_ISSUER, req->page_size, req->page_token,
                              add_issuer, call, &r->next_page_token);
}
