/* Implements the public functions for a vault's certificate contacts and certificate issuers. */
#include "client/lib/results.h"

#define CONTACTS_MAX 50 /* the nodes' limit for a vault's contacts and an issuer's administrators */

/* ---------------------------------------------------------------- contacts */

void kluis_contacts_free(struct kluis_contacts *contacts)
{
    kl_result_free(contacts);
}

/* Converts the response of Get, Set or Delete, which have the same layout. */
static enum kl_status contacts_take(ProtobufCMessage **response, void *result)
{
    struct kluis_contacts **out = result;
    const Kluis__V1__ContactsGetResponse *r = (const Kluis__V1__ContactsGetResponse *)*response;
    struct kluis_contacts *contacts =
        kl_result_new(sizeof *contacts + r->n_contacts * sizeof(struct kluis_contact), response);

    if (contacts == NULL) {
        return KL_NO_MEMORY;
    }
    contacts->items = (struct kluis_contact *)(contacts + 1);
    contacts->n = r->n_contacts;
    for (size_t i = 0; i < r->n_contacts; i++) {
        const Kluis__V1__Contact *c = r->contacts[i];

        contacts->items[i] = (struct kluis_contact){c->email, c->name, c->phone};
    }
    *out = contacts;
    return KL_OK;
}

enum kluis_status kluis_contacts_get(struct kluis_client *client, const char *vault,
                                     uint32_t timeout_ms, struct kluis_contacts **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Contacts, Get), vault, timeout_ms};
    Kluis__V1__ContactsGetRequest message = KLUIS__V1__CONTACTS_GET_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    return kl_ask_and_finish(client, &ask, st, &message, contacts_take, out);
}

static enum kluis_status put_contacts(struct kluis_client *client, const char *vault,
                                      const struct kluis_contact *contacts, size_t n, bool add,
                                      uint32_t timeout_ms, struct kluis_contacts **out)
{
    const struct kl_ask ask = {KL_RPC(Contacts, Set), vault, timeout_ms};
    Kluis__V1__ContactsSetRequest message = KLUIS__V1__CONTACTS_SET_REQUEST__INIT;
    Kluis__V1__Contact all[CONTACTS_MAX], *list[CONTACTS_MAX];
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(contacts, add ? "contact" : "contacts") : st;
    if (st == KL_OK && (n == 0 || n > CONTACTS_MAX)) {
        kl_client_refuse(
            "contacts",
            "the number of contacts must be 1 to %d; use kluis_contacts_delete() to remove all",
            CONTACTS_MAX);
        st = KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        all[i] = (Kluis__V1__Contact)KLUIS__V1__CONTACT__INIT;
        all[i].email = kl_pb_text_or_empty(contacts[i].email);
        all[i].name = kl_pb_text_or_empty(contacts[i].name);
        all[i].phone = kl_pb_text_or_empty(contacts[i].phone);
        list[i] = &all[i];
    }
    message.vault = kl_pb_text(vault);
    message.contacts = list;
    message.n_contacts = n;
    message.add = add;
    return kl_ask_and_finish(client, &ask, st, &message, contacts_take, out);
}

enum kluis_status kluis_contacts_set(struct kluis_client *client, const char *vault,
                                     const struct kluis_contact *contacts, size_t n,
                                     uint32_t timeout_ms, struct kluis_contacts **out)
{
    KL_USE_CLIENT(client);
    return put_contacts(client, vault, contacts, n, false, timeout_ms, out);
}

enum kluis_status kluis_contacts_add(struct kluis_client *client, const char *vault,
                                     const struct kluis_contact *contact, uint32_t timeout_ms,
                                     struct kluis_contacts **out)
{
    KL_USE_CLIENT(client);
    return put_contacts(client, vault, contact, 1, true, timeout_ms, out);
}

enum kluis_status kluis_contacts_delete(struct kluis_client *client, const char *vault,
                                        const char *email, uint32_t timeout_ms,
                                        struct kluis_contacts **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Contacts, Delete), vault, timeout_ms};
    Kluis__V1__ContactsDeleteRequest message = KLUIS__V1__CONTACTS_DELETE_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    /* The node would take "" to mean all contacts. */
    if (st == KL_OK && email != NULL && email[0] == '\0') {
        kl_client_refuse("email",
                         "the address must not be empty; pass NULL to delete all contacts");
        st = KL_INVALID_ARGUMENT;
    }
    message.vault = kl_pb_text(vault);
    message.email = kl_pb_text_or_empty(email);
    return kl_ask_and_finish(client, &ask, st, &message, contacts_take, out);
}

/* ---------------------------------------------------------------- issuers */

void kluis_issuer_free(struct kluis_issuer *issuer)
{
    kl_result_free(issuer);
}

void kluis_issuer_list_free(struct kluis_issuer_list *list)
{
    kl_result_page_free(list);
}

static enum kl_status issuer_take(void *message, void *result)
{
    Kluis__V1__Issuer **slot = message;
    struct kluis_issuer **out = result;
    const Kluis__V1__Issuer *from = *slot;
    struct kluis_issuer_admin *admins;
    struct kluis_issuer *issuer;

    if (from == NULL) {
        return KL_PROTOCOL;
    }
    issuer = kl_result_new(sizeof *issuer + from->n_administrators * sizeof *admins,
                           (ProtobufCMessage **)slot);
    if (issuer == NULL) {
        return KL_NO_MEMORY;
    }
    admins = (struct kluis_issuer_admin *)(issuer + 1);
    for (size_t i = 0; i < from->n_administrators; i++) {
        const Kluis__V1__Administrator *a = from->administrators[i];

        admins[i] = (struct kluis_issuer_admin){a->email, a->first_name, a->last_name, a->phone};
    }
    *issuer = (struct kluis_issuer){
        .vault = from->vault,
        .name = from->name,
        .provider = from->provider,
        .account_id = from->account_id,
        .has_password = from->has_password,
        .organization = from->organization,
        .admins = admins,
        .admins_n = from->n_administrators,
        .enabled = !from->disabled,
        .created_ms = from->created_ms,
        .updated_ms = from->updated_ms,
        .authority = {from->ca, (const char *const *)from->dns_names, from->n_dns_names,
                      from->max_lifetime},
    };
    *out = issuer;
    return KL_OK;
}

/* Converts the response of Get, Set or Delete, which have the same layout. */
static enum kl_status issuer_out(ProtobufCMessage **response, void *result)
{
    return issuer_take(&((Kluis__V1__IssuerGetResponse *)*response)->issuer, result);
}

static enum kl_status page_out(ProtobufCMessage **response, void *result)
{
    Kluis__V1__IssuerListResponse *r = (Kluis__V1__IssuerListResponse *)*response;

    return kl_result_page(r->issuers, r->n_issuers, r->next_page_token, issuer_take, result);
}

static Kluis__V1__Administrator admin_message(const struct kluis_issuer_admin *from)
{
    Kluis__V1__Administrator to = KLUIS__V1__ADMINISTRATOR__INIT;

    to.email = kl_pb_text_or_empty(from->email);
    to.first_name = kl_pb_text_or_empty(from->first_name);
    to.last_name = kl_pb_text_or_empty(from->last_name);
    to.phone = kl_pb_text_or_empty(from->phone);
    return to;
}

static enum kluis_status put_issuer(struct kluis_client *client, enum kl_status st,
                                    Kluis__V1__IssuerSetRequest *message,
                                    const struct kluis_issuer_admin *admins, size_t n,
                                    const struct kluis_issuer_authority *authority,
                                    uint32_t timeout_ms, struct kluis_issuer **out)
{
    const struct kl_ask ask = {KL_RPC(Issuers, Set), message->vault, timeout_ms};
    Kluis__V1__Administrator all[CONTACTS_MAX], *list[CONTACTS_MAX];

    if (st == KL_OK && n != 0) {
        st = kl_require(admins, "admins");
    }
    if (st == KL_OK && n > CONTACTS_MAX) {
        kl_client_refuse("admins", "at most %d administrators are allowed", CONTACTS_MAX);
        st = KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; st == KL_OK && i < n; i++) {
        all[i] = admin_message(&admins[i]);
        list[i] = &all[i];
    }
    message->administrators = list;
    message->n_administrators = n;
    if (st == KL_OK && authority != NULL) {
        message->ca = kl_pb_text_or_empty(authority->ca);
        message->max_lifetime = kl_pb_text_or_empty(authority->max_lifetime);
        st = kl_texts_in(authority->dns_names, authority->dns_names_n, "dns_names",
                         &message->dns_names, &message->n_dns_names);
    }
    return kl_ask_and_finish(client, &ask, st, message, issuer_out, out);
}

static enum kluis_status set_issuer(struct kluis_client *client, const char *vault,
                                    const char *name, const struct kluis_issuer_options *options,
                                    const struct kluis_call_options *call, uint32_t timeout_ms,
                                    struct kluis_issuer **out)
{
    static const struct kluis_issuer_options none;
    Kluis__V1__IssuerSetRequest message = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(options, "options") : st;
    options = options == NULL ? &none : options;
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.provider = kl_pb_text_or_empty(options->provider);
    message.account_id = kl_pb_text_or_empty(options->account_id);
    message.password = kl_pb_text_or_empty(options->password);
    message.organization = kl_pb_text_or_empty(options->organization);
    message.disabled = options->disabled;
    return put_issuer(client, st, &message, options->admins, options->admins_n, call->authority,
                      timeout_ms, out);
}

enum kluis_status kluis_issuer_set(struct kluis_client *client, const char *vault, const char *name,
                                   const struct kluis_issuer_options *options, uint32_t timeout_ms,
                                   struct kluis_issuer **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return set_issuer(client, vault, name, options, kl_call_options(), timeout_ms, out);
}

enum kluis_status kluis_issuer_set_ex(struct kluis_client *client, const char *vault,
                                      const char *name, const struct kluis_issuer_options *options,
                                      const struct kluis_call_options *call, uint32_t timeout_ms,
                                      struct kluis_issuer **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call, KL_CALL_AUTHORITY, &own);

    return st != KL_OK ? kl_finish(st)
                       : set_issuer(client, vault, name, options, &own, timeout_ms, out);
}

static enum kluis_status update_issuer(struct kluis_client *client, const char *vault,
                                       const char *name, const struct kluis_issuer_update *update,
                                       const struct kluis_call_options *call, uint32_t timeout_ms,
                                       struct kluis_issuer **out)
{
    static const struct kluis_issuer_update none;
    Kluis__V1__IssuerSetRequest message = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(update, "update") : st;
    update = update == NULL ? &none : update;
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    message.update = true;
    message.provider = kl_pb_text_or_empty(update->provider);
    message.account_id = kl_pb_text_or_empty(update->account_id);
    message.password = kl_pb_text_or_empty(update->password);
    message.organization = kl_pb_text_or_empty(update->organization);
    message.set_disabled = update->set_enabled;
    message.disabled = !update->enabled;
    message.add_administrators = true;
    message.remove_administrator = kl_pb_text_or_empty(update->remove_admin);
    return put_issuer(client, st, &message, update->add_admin, update->add_admin != NULL,
                      call->authority, timeout_ms, out);
}

enum kluis_status kluis_issuer_update(struct kluis_client *client, const char *vault,
                                      const char *name, const struct kluis_issuer_update *update,
                                      uint32_t timeout_ms, struct kluis_issuer **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return update_issuer(client, vault, name, update, kl_call_options(), timeout_ms, out);
}

enum kluis_status kluis_issuer_update_ex(struct kluis_client *client, const char *vault,
                                         const char *name, const struct kluis_issuer_update *update,
                                         const struct kluis_call_options *call, uint32_t timeout_ms,
                                         struct kluis_issuer **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call, KL_CALL_AUTHORITY, &own);

    return st != KL_OK ? kl_finish(st)
                       : update_issuer(client, vault, name, update, &own, timeout_ms, out);
}

/* Gets or deletes an issuer. Both requests have the same layout. */
static enum kluis_status on_issuer(struct kluis_client *client, const struct kl_ask *ask,
                                   const char *name, struct kluis_issuer **out)
{
    Kluis__V1__IssuerGetRequest message = KLUIS__V1__ISSUER_GET_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, ask->vault, name);
    st = st == KL_OK && !kl_method_writes(ask->method) ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(ask->vault);
    message.name = kl_pb_text(name);
    return kl_ask_and_finish(client, ask, st, &message, issuer_out, out);
}

enum kluis_status kluis_issuer_get(struct kluis_client *client, const char *vault, const char *name,
                                   uint32_t timeout_ms, struct kluis_issuer **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Issuers, Get), vault, timeout_ms};

    return on_issuer(client, &ask, name, out);
}

enum kluis_status kluis_issuer_delete(struct kluis_client *client, const char *vault,
                                      const char *name, uint32_t timeout_ms,
                                      struct kluis_issuer **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Issuers, Delete), vault, timeout_ms};

    return on_issuer(client, &ask, name, out);
}

enum kluis_status kluis_issuer_list(struct kluis_client *client, const char *vault,
                                    uint32_t page_size, const char *token, uint32_t timeout_ms,
                                    struct kluis_issuer_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Issuers, List), vault, timeout_ms};
    Kluis__V1__IssuerListRequest message = KLUIS__V1__ISSUER_LIST_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    message.page_size = page_size;
    message.page_token = kl_pb_text_or_empty(token);
    return kl_ask_and_finish(client, &ask, st, &message, page_out, out);
}
