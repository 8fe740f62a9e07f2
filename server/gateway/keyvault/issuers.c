/* Serves a vault's certificate issuers and certificate contacts. */
#include "server/gateway/keyvault/certificates.h"

#include <string.h>
#include <strings.h>

/* ---- contacts ---- */

static void contacts_failed(struct kl_exchange *x, enum kl_status status,
                            const Kluis__V1__Reply *reply)
{
    if (status == KL_NOT_FOUND) {
        kl_gate_refuse(x, 404, "ContactsNotFound", NULL, "Contacts not found");
    } else {
        kl_certificate_failed(x, "managecontacts", status, reply);
    }
}

/* Sends the contacts from a Get, Set or Delete call. The three responses have the same layout. */
static void answer_contacts(struct kl_exchange *x, enum kl_status status,
                            const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__ContactsGetResponse *r = (const void *)response;
    json_t *list;

    if (status != KL_OK) {
        contacts_failed(x, status, reply);
        return;
    }
    list = json_array();
    for (size_t i = 0; i < r->n_contacts; i++) {
        json_t *one = json_pack("{s:s}", "email", r->contacts[i]->email);

        kl_certificate_put(one, "name", r->contacts[i]->name);
        kl_certificate_put(one, "phone", r->contacts[i]->phone);
        (void)json_array_append_new(list, one);
    }
    kl_gate_answer(x, 200, "",
                   json_pack("{s:s, s:o}", "id", kl_data_id(x, "certificates", "contacts", ""),
                             "contacts", list));
}

/* Answers a request that has replaced the contacts with an empty list. */
static void answer_no_contacts(struct kl_exchange *x, enum kl_status status,
                               const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__ContactsGetResponse none = KLUIS__V1__CONTACTS_GET_RESPONSE__INIT;
    const bool had_none = status == KL_NOT_FOUND;

    (void)response;
    answer_contacts(x, had_none ? KL_OK : status, reply, &none.base);
}

void kl_contacts_get(struct kl_exchange *x)
{
    Kluis__V1__ContactsGetRequest r = KLUIS__V1__CONTACTS_GET_REQUEST__INIT;

    r.vault = x->vault;
    kl_gate_ask(x, KL_RPC(Contacts, Get), &r.base, answer_contacts);
}

void kl_contacts_delete(struct kl_exchange *x)
{
    Kluis__V1__ContactsDeleteRequest r = KLUIS__V1__CONTACTS_DELETE_REQUEST__INIT;

    r.vault = x->vault;
    kl_gate_ask(x, KL_RPC(Contacts, Delete), &r.base, answer_contacts);
}

/* Allocates *n messages of `size` bytes for the JSON array in[name], and stores an array for
 * pointers to them in *list. Records an error if the property is not an array. Returns the
 * messages, or NULL if memory runs out. */
static void *make_list(struct kl_exchange *x, const json_t *in, const char *name, size_t size,
                       size_t *n, void *list)
{
    const json_t *array = kl_data_get(x, in, name);
    void **all;

    if (array != NULL && !json_is_null(array) && !json_is_array(array)) {
        kl_data_wrong(x, name, "an array of objects");
    }
    *n = json_array_size(array);
    all = kl_arena_array(&x->arena, *n + 1, sizeof *all);
    memcpy(list, &all, sizeof all);
    return all == NULL ? NULL : kl_arena_alloc(&x->arena, (*n + 1) * size);
}

void kl_contacts_set(struct kl_exchange *x)
{
    Kluis__V1__ContactsSetRequest r = KLUIS__V1__CONTACTS_SET_REQUEST__INIT;
    Kluis__V1__Contact *each;
    size_t n;

    each = make_list(x, x->json, "contacts", sizeof *each, &n, &r.contacts);
    for (size_t i = 0; each != NULL && i < n; i++) {
        const json_t *in = json_array_get(kl_data_get(x, x->json, "contacts"), i);

        if (!json_is_object(in)) {
            kl_data_wrong(x, "contacts", "an array of objects");
        }
        each[i] = (Kluis__V1__Contact)KLUIS__V1__CONTACT__INIT;
        kl_data_text(x, in, "email", &each[i].email);
        kl_data_text(x, in, "name", &each[i].name);
        kl_data_text(x, in, "phone", &each[i].phone);
        r.contacts[i] = &each[i];
        r.n_contacts = i + 1;
    }
    if (kl_data_is_wrong(x)) {
        return;
    }
    /* PowerShell removes the last contact with the body {}. A missing body reads the same, so only
     * a request that states the length of its body may remove the contacts. */
    if (n == 0 && x->head->length != 0) {
        Kluis__V1__ContactsDeleteRequest all = KLUIS__V1__CONTACTS_DELETE_REQUEST__INIT;

        all.vault = x->vault;
        kl_gate_ask(x, KL_RPC(Contacts, Delete), &all.base, answer_no_contacts);
        return;
    }
    r.vault = x->vault;
    kl_gate_ask(x, KL_RPC(Contacts, Set), &r.base, answer_contacts);
}

/* ---- issuers: showing, listing and deleting ---- */

static json_t *admins_json(const Kluis__V1__Issuer *issuer)
{
    json_t *list = json_array();

    for (size_t i = 0; i < issuer->n_administrators; i++) {
        const Kluis__V1__Administrator *a = issuer->administrators[i];
        json_t *one = json_object();

        kl_certificate_put(one, "first_name", a->first_name);
        kl_certificate_put(one, "last_name", a->last_name);
        kl_certificate_put(one, "email", a->email);
        kl_certificate_put(one, "phone", a->phone);
        (void)json_array_append_new(list, one);
    }
    return list;
}

/* Returns the settings of the provider Kluis, which Azure does not have, or NULL for another. */
static json_t *authority_json(const Kluis__V1__Issuer *issuer)
{
    json_t *names;

    if (issuer->ca[0] == '\0') {
        return NULL;
    }
    names = json_array();
    for (size_t i = 0; i < issuer->n_dns_names; i++) {
        (void)json_array_append_new(names, json_string(issuer->dns_names[i]));
    }
    return json_pack("{s:s, s:o, s:s}", "ca", issuer->ca, "dns_names", names, "max_lifetime",
                     issuer->max_lifetime);
}

/* Returns an issuer as JSON, without its password, which is never revealed. Azure always sends a
 * "zip" of 0. */
static json_t *issuer_json(struct kl_exchange *x, const Kluis__V1__Issuer *issuer)
{
    json_t *credentials = json_object();
    json_t *details = json_pack("{s:i, s:o}", "zip", 0, "admin_details", admins_json(issuer));

    kl_certificate_put(credentials, "account_id", issuer->account_id);
    kl_certificate_put(details, "id", issuer->organization);
    return json_pack("{s:s, s:s, s:o*, s:o, s:o, s:{s:b, s:I, s:I}}", "id",
                     kl_data_id(x, "certificates/issuers", issuer->name, ""), "provider",
                     issuer->provider, "authority", authority_json(issuer), "credentials",
                     credentials, "org_details", details, "attributes", "enabled",
                     !issuer->disabled, "created", (json_int_t)(issuer->created_ms / 1000),
                     "updated", (json_int_t)(issuer->updated_ms / 1000));
}

static void issuer_failed(struct kl_exchange *x, const char *doing, enum kl_status status,
                          const Kluis__V1__Reply *reply)
{
    if (status != KL_NOT_FOUND) {
        kl_certificate_failed(x, doing, status, reply);
    } else if (strcmp(x->head->method, "PATCH") == 0) {
        kl_gate_refuse(x, 404, "CertificateIssuerNotFound", NULL, "Issuer %s not found",
                       x->args[0]);
    } else {
        kl_gate_refuse(x, 404, "CertificateIssuerNotFound", NULL, "Issuer not found");
    }
}

/* Returns the issuer in an RPC response. All these responses have it as their first field. */
static const Kluis__V1__Issuer *issuer_of(const ProtobufCMessage *response)
{
    return ((const Kluis__V1__IssuerGetResponse *)response)->issuer;
}

static void got(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                const ProtobufCMessage *response)
{
    if (status != KL_OK) {
        issuer_failed(x, "getissuers", status, reply);
    } else {
        kl_gate_answer(x, 200, "", issuer_json(x, issuer_of(response)));
    }
}

void kl_issuer_get(struct kl_exchange *x)
{
    Kluis__V1__IssuerGetRequest r = KLUIS__V1__ISSUER_GET_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    kl_gate_ask(x, KL_RPC(Issuers, Get), &r.base, got);
}

static void deleted(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                    const ProtobufCMessage *response)
{
    if (status != KL_OK) {
        issuer_failed(x, "deleteissuers", status, reply);
    } else {
        kl_gate_answer(x, 200, "", issuer_json(x, issuer_of(response)));
    }
}

void kl_issuer_delete(struct kl_exchange *x)
{
    Kluis__V1__IssuerDeleteRequest r = KLUIS__V1__ISSUER_DELETE_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    kl_gate_ask(x, KL_RPC(Issuers, Delete), &r.base, deleted);
}

static void listed(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                   const ProtobufCMessage *response)
{
    const Kluis__V1__IssuerListResponse *r = (const void *)response;
    json_t *values;

    if (status != KL_OK) {
        issuer_failed(x, "listissuers", status, reply);
        return;
    }
    values = json_array();
    for (size_t i = 0; i < r->n_issuers; i++) {
        (void)json_array_append_new(
            values, json_pack("{s:s, s:s}", "id",
                              kl_data_id(x, "certificates/issuers", r->issuers[i]->name, ""),
                              "provider", r->issuers[i]->provider));
    }
    kl_data_answer_list(x, values, r->next_page_token);
}

void kl_issuers_list(struct kl_exchange *x)
{
    Kluis__V1__IssuerListRequest r = KLUIS__V1__ISSUER_LIST_REQUEST__INIT;

    r.vault = x->vault;
    if (kl_data_page(x, &r.page_size, &r.page_token)) {
        kl_gate_ask(x, KL_RPC(Issuers, List), &r.base, listed);
    }
}

/* ---- issuers: creating and updating ---- */

static void read_admins(struct kl_exchange *x, const json_t *details,
                        Kluis__V1__IssuerSetRequest *r)
{
    Kluis__V1__Administrator *each;
    size_t n;

    each = make_list(x, details, "admin_details", sizeof *each, &n, &r->administrators);
    for (size_t i = 0; each != NULL && i < n; i++) {
        const json_t *in = json_array_get(kl_data_get(x, details, "admin_details"), i);

        if (!json_is_object(in)) {
            kl_data_wrong(x, "admin_details", "an array of objects");
        }
        each[i] = (Kluis__V1__Administrator)KLUIS__V1__ADMINISTRATOR__INIT;
        kl_data_text(x, in, "first_name", &each[i].first_name);
        kl_data_text(x, in, "last_name", &each[i].last_name);
        kl_data_text(x, in, "email", &each[i].email);
        kl_data_text(x, in, "phone", &each[i].phone);
        r->administrators[i] = &each[i];
        r->n_administrators = i + 1;
    }
}

static void read_issuer(struct kl_exchange *x, const json_t *in, Kluis__V1__IssuerSetRequest *r)
{
    const json_t *credentials = kl_data_object(x, in, "credentials");
    const json_t *details = kl_data_object(x, in, "org_details");
    const json_t *attributes = kl_data_object(x, in, "attributes");
    const json_t *authority = kl_data_object(x, in, "authority");
    bool enabled = true;

    kl_data_text(x, authority, "ca", &r->ca);
    kl_data_texts(x, authority, "dns_names", &r->n_dns_names, &r->dns_names);
    kl_data_text(x, authority, "max_lifetime", &r->max_lifetime);
    kl_data_text(x, in, "provider", &r->provider);
    kl_data_text(x, credentials, "account_id", &r->account_id);
    kl_data_text(x, credentials, "pwd", &r->password);
    kl_data_text(x, details, "id", &r->organization);
    kl_data_bool(x, attributes, "enabled", &enabled);
    read_admins(x, details, r);
    r->disabled = !enabled;
}

/* Returns true if the request sets or clears the issuer's password. Otherwise the stored password
 * is kept, because clients cannot read it and so cannot send it back. */
static bool says_password(struct kl_exchange *x)
{
    const json_t *credentials = kl_data_get(x, x->json, "credentials");

    return json_is_null(credentials) || kl_data_given(credentials, "pwd");
}

/* Turns the request into an update, the only form that keeps the stored password. An update treats
 * empty fields as unchanged, so attempts to clear them are recorded as errors. */
static void keep_password(struct kl_exchange *x, const Kluis__V1__Issuer *now,
                          Kluis__V1__IssuerSetRequest *r)
{
    static const char wanted[] = "a non-empty string, unless credentials.pwd is also given";

    r->update = r->set_disabled = true;
    if (r->account_id[0] == '\0' && now->account_id[0] != '\0') {
        kl_data_wrong(x, "credentials.account_id", wanted);
    }
    if (r->organization[0] == '\0' && now->organization[0] != '\0') {
        kl_data_wrong(x, "org_details.id", wanted);
    }
    if (r->n_administrators == 0 && now->n_administrators == 1) {
        r->remove_administrator = now->administrators[0]->email;
    } else if (r->n_administrators == 0 && now->n_administrators != 0) {
        kl_data_wrong(x, "org_details.admin_details",
                      "non-empty, unless credentials.pwd is also given");
    }
}

/* Stores the issuer described by `in`. `now` is the current issuer, or NULL if none exists or the
 * request replaces its password. Returns false, without an answer, if `if_updated_ms` is not 0 and
 * no longer the issuer's time. */
static bool set_issuer(struct kl_exchange *x, const json_t *in, const Kluis__V1__Issuer *now,
                       uint64_t if_updated_ms)
{
    Kluis__V1__IssuerSetRequest r = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    read_issuer(x, in, &r);
    if (r.provider[0] == '\0') {
        kl_data_wrong(x, "provider", "present and be a string");
    }
    if (now != NULL && now->has_password && !says_password(x)) {
        keep_password(x, now, &r);
    }
    if (kl_data_is_wrong(x)) {
        return true;
    }
    r.if_updated_ms = if_updated_ms;
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    st = kl_gate_call(x, KL_RPC(Issuers, Set), &r.base, &reply, &response);
    if (st == KL_CONDITION_FAILED) {
        return false;
    }
    if (st != KL_OK) {
        issuer_failed(x, "setissuers", st, reply);
    } else {
        kl_gate_answer(x, 200, "", issuer_json(x, issuer_of(response)));
    }
    return true;
}

/* Gets the current issuer. If it does not exist and `may_be_none` is true, sets *out to NULL. On
 * any other failure, answers the request and returns false. */
static bool look_up(struct kl_exchange *x, bool may_be_none, const Kluis__V1__Issuer **out)
{
    Kluis__V1__IssuerGetRequest r = KLUIS__V1__ISSUER_GET_REQUEST__INIT;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    st = kl_gate_call(x, KL_RPC(Issuers, Get), &r.base, &reply, &response);
    *out = st == KL_OK ? issuer_of(response) : NULL;
    if (st == KL_OK || (st == KL_NOT_FOUND && may_be_none)) {
        return true;
    }
    issuer_failed(x, "getissuers", st, reply);
    return false;
}

void kl_issuer_put(struct kl_exchange *x)
{
    const Kluis__V1__Issuer *now = NULL;

    if (says_password(x) || look_up(x, true, &now)) {
        (void)set_issuer(x, x->json, now, 0);
    }
}

void kl_issuer_update(struct kl_exchange *x)
{
    for (int tries = 0; tries < KL_PATCH_TRIES_MAX; tries++) {
        const Kluis__V1__Issuer *now = NULL;
        json_t *whole;
        bool answered;

        if (!look_up(x, false, &now)) {
            return;
        }
        whole = issuer_json(x, now);
        kl_certificate_patch(x, whole, x->json);
        answered = set_issuer(x, whole, now, now->updated_ms);
        json_decref(whole);
        if (answered) {
            return;
        }
    }
    kl_gate_failed(x, KL_CHANGED, NULL);
}
