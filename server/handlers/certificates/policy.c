/*
 * Validates certificate policies, which describe how new versions are created, and converts them
 * between their API form and their stored form.
 */
#include "server/handlers/certificates/certificates.h"

#include "server/handlers/certificates/authority.h"

#include <strings.h>

static const char self_name[] = KL_ISSUER_SELF;
static const char unknown_name[] = "Unknown";
static const char auto_renew[] = "AutoRenew";
static const char email_contacts[] = "EmailContacts";
static const char server_eku[] = KL_EKU_SERVER;
static const char client_eku[] = KL_EKU_CLIENT;
static const char pkcs12_type[] = KL_PKCS12_TYPE;
static const char pem_type[] = KL_PEM_TYPE;

/* The default action runs at 80% of a certificate's lifetime, as in Azure. */
enum { ACTION_PERCENT = 80 };
/* A longer list of key usages is not stored as written, so it is read back without duplicates. */
enum { USAGES_WRITTEN_MAX = 32 };

bool kl_certificate_is_self(const Kluis__Store__CertificatePolicy *policy)
{
    return strcmp(policy->issuer, self_name) == 0;
}

bool kl_certificate_is_signed_here(const Kluis__Store__CertificatePolicy *policy)
{
    return kl_certificate_is_self(policy) || policy->internal_issuer;
}

/* ---- from a request to a stored policy ---- */

/* Checks the type first, because the other properties of the key depend on it. */
static enum kl_status set_key(struct kl_call *call, const Kluis__V1__CertificatePolicy *asked,
                              Kluis__Store__KeyPart *to)
{
    const char *name = asked->key_type[0] == 0 ? "RSA" : asked->key_type;
    bool hsm = false;
    const enum kl_key_type type = kl_key_type_of(name, &hsm);

    if (type != KL_KEY_RSA && type != KL_KEY_EC) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "key_type",
                             "the key type of a certificate must be RSA or EC");
    }
    return hsm ? kl_call_field(
                     call, KL_INVALID_ARGUMENT, "key_type",
                     "the key of a certificate cannot be an HSM key; use the key type RSA or EC")
               : kl_field_key_type(call, name, asked->key_size, asked->curve, to);
}

static enum kl_status set_issuer(struct kl_call *call, const char *asked,
                                 Kluis__Store__CertificatePolicy *to)
{
    to->issuer = kl_pb_text(asked[0] == 0 || strcasecmp(asked, self_name) == 0 ? self_name
                            : strcasecmp(asked, unknown_name) == 0             ? unknown_name
                                                                               : asked);
    return to->issuer != asked || kl_object_name_check(asked, NULL) == KL_OK
               ? KL_OK
               : kl_call_field(
                     call, KL_INVALID_ARGUMENT, "policy.issuer",
                     "the issuer must be Self, Unknown, or the name of an issuer of this vault");
}

static enum kl_status set_type(struct kl_call *call, const char *asked,
                               Kluis__Store__CertificatePolicy *to)
{
    to->content_type = kl_pb_text(asked[0] == 0 || strcasecmp(asked, pkcs12_type) == 0 ? pkcs12_type
                                  : strcasecmp(asked, pem_type) == 0                   ? pem_type
                                                                                       : NULL);
    return to->content_type != NULL
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "policy.content_type",
                               "the content type must be " KL_PKCS12_TYPE " or " KL_PEM_TYPE);
}

static enum kl_status set_usage(struct kl_call *call, const Kluis__V1__CertificatePolicy *asked,
                                Kluis__Store__CertificatePolicy *to)
{
    for (size_t i = 0; i < asked->n_key_usage; i++) {
        uint32_t bit = kl_key_usage_of(asked->key_usage[i]);

        if (bit == 0) {
            return kl_call_field(
                call, KL_INVALID_ARGUMENT, "policy.key_usage",
                "each key usage must be one of digitalSignature, nonRepudiation, keyEncipherment, "
                "dataEncipherment, keyAgreement, keyCertSign, cRLSign, encipherOnly, decipherOnly");
        }
        to->key_usage |= bit;
    }
    return KL_OK;
}

/* Sets the lifetime actions. The default is AutoRenew for certificates that kluis signs, except
 * for CAs, and EmailContacts for all others. */
static enum kl_status set_lifetime(struct kl_call *call, const Kluis__V1__CertificatePolicy *asked,
                                   struct kl_requested_policy *out)
{
    const bool renews = kl_certificate_is_signed_here(&out->policy) && !out->policy.authority;

    out->action = (Kluis__V1__LifetimeAction)KLUIS__V1__LIFETIME_ACTION__INIT;
    out->action.action = kl_pb_text(renews ? auto_renew : email_contacts);
    out->action.percent = ACTION_PERCENT;
    out->actions[0] = &out->action;
    return asked->n_actions == 0
               ? kl_field_lifetime(call, true, 1, out->actions, "", &out->lifetime)
               : kl_field_lifetime(call, true, asked->n_actions, asked->actions, "",
                                   &out->lifetime);
}

static void copy_rest(const Kluis__V1__CertificatePolicy *asked,
                      Kluis__Store__CertificatePolicy *to)
{
    to->exportable = !asked->not_exportable;
    to->reuse_key = asked->reuse_key;
    to->subject = asked->subject;
    to->dns_names = asked->dns_names;
    to->n_dns_names = asked->n_dns_names;
    to->emails = asked->emails;
    to->n_emails = asked->n_emails;
    to->upns = asked->upns;
    to->n_upns = asked->n_upns;
    to->ip_addresses = asked->ip_addresses;
    to->n_ip_addresses = asked->n_ip_addresses;
    to->uris = asked->uris;
    to->n_uris = asked->n_uris;
    to->ekus = asked->ekus;
    to->n_ekus = asked->n_ekus;
    to->validity_months = asked->validity_months;
    to->certificate_type = asked->certificate_type;
    to->transparency = asked->transparency;
}

/* Returns true if the key usages are in the order and spelling that their bits alone would give. */
static bool is_standard_usage(const Kluis__V1__CertificatePolicy *asked, uint32_t set)
{
    for (size_t i = 0; i < asked->n_key_usage; i++) {
        const char *name = kl_key_usage_name(set, i);

        if (name == NULL || strcmp(name, asked->key_usage[i]) != 0) {
            return false;
        }
    }
    return true;
}

/* Keeps order, spelling and empty members, so that a declarative client reads back what it
 * wrote. */
static void keep_as_written(const Kluis__V1__CertificatePolicy *asked,
                            Kluis__Store__CertificatePolicy *to)
{
    if (asked->n_key_usage <= USAGES_WRITTEN_MAX && !is_standard_usage(asked, to->key_usage)) {
        to->key_usage_written = asked->key_usage;
        to->n_key_usage_written = asked->n_key_usage;
    }
    if (strcmp(asked->issuer, to->issuer) != 0) {
        to->issuer_written = asked->issuer;
    }
    if (strcmp(asked->curve, kl_key_curve_name(to->key->curve)) != 0) {
        to->curve_written = asked->curve;
    }
    to->written_empty =
        asked->written_empty &
        (KL_EMPTY_NAMES | (asked->n_dns_names == 0 ? KL_EMPTY_DNS_NAMES : 0u) |
         (asked->n_emails == 0 ? KL_EMPTY_EMAILS : 0u) | (asked->n_upns == 0 ? KL_EMPTY_UPNS : 0u) |
         (asked->n_ip_addresses == 0 ? KL_EMPTY_IP_ADDRESSES : 0u) |
         (asked->n_uris == 0 ? KL_EMPTY_URIS : 0u) |
         (asked->n_key_usage == 0 ? KL_EMPTY_KEY_USAGE : 0u));
}

/*
 * Copies the settings that a caller cannot state from the certificate's stored policy, or else from
 * the policy of its pending request. Releases before feature level 12 encoded a subject from left
 * to right. Such a subject keeps that order while it is unchanged, so renewals keep the
 * distinguished name. With wants_ca, a certificate that does not exist yet becomes a CA.
 */
static enum kl_status follow_stored(const Kluis__Store__CertificatePolicy *stored, bool wants_ca,
                                    Kluis__Store__CertificatePolicy *to)
{
    bool same = false;
    enum kl_status st = KL_OK;

    /* subject_last_first also changes how doubled quotes are parsed. A subject with one component
     * and no doubled quotes does not need the flag. */
    to->subject_last_first =
        strpbrk(to->subject, ",;") != NULL || strstr(to->subject, "\"\"") != NULL;
    if (stored != NULL) {
        st = kl_certificate_subject_same(stored->subject, to->subject, &same);
        to->subject_last_first = same ? stored->subject_last_first : to->subject_last_first;
        to->ca = stored->ca;
        to->preserve_order = stored->preserve_order;
    }
    to->authority = stored != NULL ? stored->authority : wants_ca;
    to->ca = to->ca || to->authority;
    return st;
}

/* Checks the policy of a CA, or one that asks for a CA, and adds the key usages of a CA. */
static enum kl_status set_authority(struct kl_call *call, struct kl_requested_policy *out)
{
    Kluis__Store__CertificatePolicy *p = &out->policy;
    bool renews = false;

    if (p->internal_issuer) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, KL_FIELD_CA, KL_LIMIT_NO_SUBORDINATE);
    }
    if (p->ca && !p->authority) {
        return KL_OK; /* The policy of an imported CA certificate is being written back. */
    }
    if (p->exportable) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, KL_FIELD_CA,
                             "the key of a CA cannot be exportable; set exportable to false");
    }
    if (!p->authority) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, KL_FIELD_CA,
                             "an existing certificate cannot become a CA; choose a new name");
    }
    if (p->subject[strspn(p->subject, " ")] == '\0') {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "subject",
                             "a CA needs a subject, such as CN=Example CA");
    }
    for (size_t i = 0; i < out->lifetime.policy.n_actions; i++) {
        renews = renews || out->lifetime.actions[i].action == KL_LIFETIME_RENEW;
    }
    if (renews && kl_certificate_is_self(p) && !p->reuse_key) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "actions",
                             "AutoRenew would give the CA a new key that no client trusts; turn on "
                             "reuse_key, or use EmailContacts");
    }
    p->key_usage |= KL_USAGES_OF_CA;
    return KL_OK;
}

/* Compares two lists without regard to order, which some clients do not keep. */
static bool same_list(size_t a_n, char *const *a, size_t b_n, char *const *b)
{
    bool same = a_n == b_n;

    for (size_t i = 0; same && i < a_n; i++) {
        same = kl_certificate_lists(b_n, b, a[i]) && kl_certificate_lists(a_n, a, b[i]);
    }
    return same;
}

/* Refuses an issuer that does not exist, unless the stored policy already names it. */
static enum kl_status check_new_issuer(struct kl_call *call,
                                       const Kluis__Store__CertificatePolicy *stored,
                                       const Kluis__Store__CertificatePolicy *policy)
{
    struct kl_item issuer;

    if (stored != NULL && strcasecmp(stored->issuer, policy->issuer) == 0) {
        return KL_OK;
    }
    return kl_certificate_find_issuer(call, policy, &issuer);
}

/* Accepts the stored DNS names, because an imported certificate may have more than a request can
 * give. */
static enum kl_status check_policy(struct kl_call *call,
                                   const Kluis__Store__CertificatePolicy *stored,
                                   Kluis__Store__CertificatePolicy *policy)
{
    const bool keeps_dns_names =
        stored != NULL &&
        same_list(policy->n_dns_names, policy->dns_names, stored->n_dns_names, stored->dns_names);
    struct kl_flaw flaw = {.field = ""};

    return kl_call_flaw(call, kl_certificate_check(policy, keeps_dns_names, &flaw), &flaw);
}

enum kl_status kl_field_certificate(struct kl_call *call, const Kluis__V1__CertificatePolicy *asked,
                                    bool needs_name, struct kl_requested_policy *out)
{
    static const Kluis__V1__CertificatePolicy none = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    const Kluis__Store__ObjectRecord *policies = NULL;
    const Kluis__Store__CertificatePolicy *stored;
    struct kl_object_records now;
    enum kl_status st;

    asked = asked == NULL ? &none : asked;
    out->policy = (Kluis__Store__CertificatePolicy)KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    out->policy.key = &out->key;
    copy_rest(asked, &out->policy);
    st = set_key(call, asked, &out->key);
    if (st == KL_OK) {
        st = kl_certificate_read_policies(call, &now, &policies);
    }
    if (st != KL_OK) {
        return st;
    }
    stored = policies == NULL ? NULL : policies->certificate;
    if (asked->keep_not_exportable) {
        st = kl_certificate_keep_protection(call, &now, stored, &out->policy);
    }
    st = st == KL_OK ? set_issuer(call, asked->issuer, &out->policy) : st;
    st = st == KL_OK && asked->strict ? check_new_issuer(call, stored, &out->policy) : st;
    st = st == KL_OK ? set_type(call, asked->content_type, &out->policy) : st;
    st = st == KL_OK ? set_usage(call, asked, &out->policy) : st;
    if (st != KL_OK) {
        return st;
    }
    keep_as_written(asked, &out->policy);
    st = follow_stored(stored, needs_name && asked->ca, &out->policy);
    st = st == KL_OK ? kl_issuer_admit(call, &out->policy) : st;
    st = st == KL_OK ? set_lifetime(call, asked, out) : st;
    if (st == KL_OK && needs_name && (asked->ca || out->policy.authority)) {
        st = set_authority(call, out);
    }
    if (needs_name && !out->policy.authority && asked->n_ekus == 0 &&
        (asked->written_empty & KL_EMPTY_EKUS) == 0) {
        out->ekus[0] = kl_pb_text(server_eku);
        out->ekus[1] = kl_pb_text(client_eku);
        out->policy.ekus = out->ekus;
        out->policy.n_ekus = 2;
    }
    return st == KL_OK && needs_name ? check_policy(call, stored, &out->policy) : st;
}

/* ---- comparison with the stored certificate ---- */

enum kl_status kl_certificate_read_current(struct kl_call *call, struct kl_object_records *out)
{
    enum kl_status st = kl_requested_object_in(call, &call->read->view, KL_WANT_LIVE, out);

    st = st == KL_OK ? kl_object_version(call, out->object, NULL, &out->version) : st;
    return st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_certificate_read_policies(struct kl_call *call, struct kl_object_records *now,
                                            const Kluis__Store__ObjectRecord **stored)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;
    struct kl_item item = {NULL, NULL, NULL};
    enum kl_status st = kl_certificate_read_current(call, now);
    const Kluis__Store__ObjectRecord *found = now->object;

    if (st == KL_OK && found == NULL && now->vault != NULL) {
        st = kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, &item);
    }
    if (st == KL_OK && item.value != NULL) {
        const Kluis__Item__CertificateRequest *request = (const void *)item.value;
        Kluis__Store__ObjectRecord *pending =
            kl_arena_message(call->arena, &kluis__store__object_record__descriptor);

        if (pending == NULL) {
            return KL_NO_MEMORY;
        }
        pending->certificate = request->certificate;
        pending->lifetime = request->lifetime;
        found = pending;
    }
    *stored = st == KL_OK && found != NULL && found->certificate != NULL ? found : NULL;
    return st;
}

/* Returns true if two policies have the same subject, DNS names, emails and UPNs. IP addresses and
 * URIs are ignored, because clients of Azure's earlier API versions do not send them. */
static bool same_names(const Kluis__Store__CertificatePolicy *a,
                       const Kluis__Store__CertificatePolicy *b)
{
    return strcmp(a->subject, b->subject) == 0 &&
           same_list(a->n_dns_names, a->dns_names, b->n_dns_names, b->dns_names) &&
           same_list(a->n_emails, a->emails, b->n_emails, b->emails) &&
           same_list(a->n_upns, a->upns, b->n_upns, b->upns);
}

void kl_certificate_inherit_names(const Kluis__Store__ObjectRecord *object,
                                  Kluis__Store__CertificatePolicy *policy)
{
    const Kluis__Store__CertificatePolicy *stored = object == NULL ? NULL : object->certificate;

    if (stored == NULL || !same_names(stored, policy)) {
        return;
    }
    if (policy->n_ip_addresses == 0 && (policy->written_empty & KL_EMPTY_IP_ADDRESSES) == 0) {
        policy->ip_addresses = stored->ip_addresses;
        policy->n_ip_addresses = stored->n_ip_addresses;
    }
    if (policy->n_uris == 0 && (policy->written_empty & KL_EMPTY_URIS) == 0) {
        policy->uris = stored->uris;
        policy->n_uris = stored->n_uris;
        policy->written_empty |= stored->written_empty & KL_EMPTY_URIS;
    }
}

struct kl_renewal kl_certificate_renewal(const Kluis__Store__ObjectRecord *object,
                                         const Kluis__Store__VersionRecord *current,
                                         const Kluis__Store__CertificatePolicy *policy)
{
    const Kluis__Store__CertificatePolicy *stored = object == NULL ? NULL : object->certificate;

    if (stored == NULL || current == NULL || !same_names(stored, policy) ||
        !same_list(stored->n_ip_addresses, stored->ip_addresses, policy->n_ip_addresses,
                   policy->ip_addresses) ||
        !same_list(stored->n_uris, stored->uris, policy->n_uris, policy->uris)) {
        return (struct kl_renewal){.all = false};
    }
    /* A policy that is newer than the certificate may have left names out on purpose. */
    return (struct kl_renewal){.der = kl_pb_view(current->meta->certificate),
                               .all = stored->updated_ms <= current->meta->attributes->created_ms};
}

/* ---- the syntax of values ---- */

#define DIGITS "0123456789"

/* Returns true for a domain name as in RFC 1123, section 2.1, also allowing the underscores of
 * service names. The last label must not be a number. */
static bool is_domain(const char *text)
{
    enum { LABEL_MAX = 63 };

    for (;;) {
        const size_t n =
            strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_" DIGITS);

        if (n == 0 || n > LABEL_MAX || text[0] == '-' || text[n - 1] == '-') {
            return false;
        }
        if (text[n] != '.') {
            return text[n] == '\0' && strspn(text, DIGITS) != n;
        }
        text += n + 1;
    }
}

bool kl_certificate_is_dns_name(const char *text)
{
    return is_domain(strncmp(text, "*.", 2) == 0 ? text + 2 : text);
}

static bool is_host(const char *text)
{
    return kl_certificate_is_dns_name(text) || kl_certificate_is_address(text);
}

/* Returns true for local@domain, where the local part has none of the special characters of RFC
 * 5322, section 3.2.3, except dots. */
static bool is_mailbox(const char *text)
{
    const size_t n = strcspn(text, "()<>[]:;@\\,\"");

    return n != 0 && text[n] == '@' && is_domain(text + n + 1);
}

static bool is_dotted(const char *text)
{
    const size_t n = strspn(text, DIGITS ".");

    return n != 0 && text[n] == '\0' && text[n - 1] != '.' && strstr(text, "..") == NULL;
}

static enum kl_status check_values(struct kl_call *call, const Kluis__Store__CertificatePolicy *p,
                                   const Kluis__Store__CertificatePolicy *stored)
{
    const struct {
        const char *field;
        size_t n, stored_n;
        char *const *values, *const *stored;
        bool (*valid)(const char *text);
        const char *wanted;
    } lists[] = {
        {"dns_names", p->n_dns_names, stored->n_dns_names, p->dns_names, stored->dns_names, is_host,
         "one host name or IP address, such as www.example.com or *.example.com"},
        {"emails", p->n_emails, stored->n_emails, p->emails, stored->emails, is_mailbox,
         "one address, such as a@example.com"},
        {"upns", p->n_upns, stored->n_upns, p->upns, stored->upns, is_mailbox,
         "one user principal name, such as a@example.com"},
        {"ekus", p->n_ekus, stored->n_ekus, p->ekus, stored->ekus, is_dotted,
         "one object identifier, such as 1.3.6.1.5.5.7.3.1"},
    };

    for (size_t k = 0; k < sizeof lists / sizeof lists[0]; k++) {
        for (size_t i = 0; i < lists[k].n; i++) {
            if (!lists[k].valid(lists[k].values[i]) &&
                !kl_certificate_lists(lists[k].stored_n, lists[k].stored, lists[k].values[i])) {
                return kl_object_refuse(call, KL_INVALID_ARGUMENT, lists[k].field,
                                        "entry %zu of the list must be %s", i + 1, lists[k].wanted);
            }
        }
    }
    return kl_certificate_subject_is_printable(p->subject) ||
                   strcmp(p->subject, stored->subject) == 0
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "subject",
                               "the subject must be an X.500 name without control characters");
}

enum kl_status kl_certificate_check_values(struct kl_call *call,
                                           const Kluis__Store__CertificatePolicy *policy)
{
    static const Kluis__Store__CertificatePolicy none = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    struct kl_object_records now;
    enum kl_status st = kl_certificate_read_current(call, &now);

    if (st == KL_OK) {
        st = check_values(call, policy,
                          now.object == NULL || now.object->certificate == NULL
                              ? &none
                              : now.object->certificate);
    }
    return st;
}

/* ---- from a certificate to a policy ---- */

/* Copies a policy to the heap, where server/crypto/x509 can grow its lists. The arena owns the
 * copy. Returns NULL if memory runs out. */
static Kluis__Store__CertificatePolicy *growable_copy(struct kl_arena *arena,
                                                      const Kluis__Store__CertificatePolicy *policy)
{
    Kluis__Store__CertificatePolicy *copy;
    struct kl_bytes packed;

    if (kl_arena_pack(arena, &policy->base, &packed) != KL_OK) {
        return NULL;
    }
    copy = kluis__store__certificate_policy__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    return kl_arena_adopt(arena, copy) == KL_OK ? copy : NULL;
}

enum kl_status kl_certificate_policy_add_names(struct kl_arena *arena, struct kl_bytes der,
                                               Kluis__Store__CertificatePolicy *policy)
{
    Kluis__Store__CertificatePolicy *copy = growable_copy(arena, policy);
    const enum kl_status st = copy == NULL ? KL_NO_MEMORY : kl_certificate_add_names(der, copy);

    if (st == KL_OK) {
        *policy = *copy;
    }
    return st;
}

enum kl_status kl_certificate_policy_complete(struct kl_arena *arena, struct kl_bytes der,
                                              const Kluis__Store__KeyPart *key,
                                              Kluis__Store__CertificatePolicy *policy)
{
    Kluis__Store__CertificatePolicy *copy = growable_copy(arena, policy);
    char *curve_written;
    enum kl_status st;

    if (copy == NULL) {
        return KL_NO_MEMORY;
    }
    /* kl_certificate_describe() may drop this string, which must still be freed with the copy. */
    curve_written = copy->curve_written;
    st = kl_certificate_describe(der, key, copy);
    *policy = *copy;
    copy->curve_written = curve_written;
    return st;
}

/* ---- from a stored policy to an API message ---- */

static char **usage_names(struct kl_arena *arena, const Kluis__Store__CertificatePolicy *from,
                          size_t *n_out)
{
    const uint32_t set = (from->written_empty & KL_EMPTY_KEY_USAGE) != 0 ? 0 : from->key_usage;
    char *names[16] = {NULL};
    size_t n = 0;

    if (from->n_key_usage_written != 0) {
        return kl_arena_texts(arena, from->n_key_usage_written, from->key_usage_written, n_out);
    }
    for (; kl_key_usage_name(set, n) != NULL; n++) {
        names[n] = kl_pb_text(kl_key_usage_name(set, n));
    }
    return kl_arena_texts(arena, n, names, n_out);
}

Kluis__V1__CertificatePolicy *
kl_certificate_policy_message(struct kl_arena *arena, const Kluis__Store__ObjectRecord *object)
{
    const Kluis__Store__CertificatePolicy *from = object->certificate;
    Kluis__V1__CertificatePolicy *to =
        kl_arena_message(arena, &kluis__v1__certificate_policy__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->issuer =
        kl_arena_text(arena, from->issuer_written[0] != 0 ? from->issuer_written : from->issuer);
    to->written_empty = from->written_empty | (from->n_ekus == 0 ? KL_EMPTY_EKUS : 0u) |
                        (from->key_usage == 0 ? KL_EMPTY_KEY_USAGE : 0u);
    to->ca = from->ca;
    to->authority = from->authority;
    to->not_exportable = !from->exportable;
    to->reuse_key = from->reuse_key;
    to->validity_months = from->validity_months;
    to->transparency = from->transparency;
    to->created_ms = from->created_ms;
    to->updated_ms = from->updated_ms;
    if (from->key != NULL) {
        const char *curve =
            from->curve_written[0] != 0 ? from->curve_written : kl_key_curve_name(from->key->curve);

        to->key_type = kl_arena_text(arena, kl_key_type_name(from->key->type));
        to->curve = kl_arena_text(arena, curve);
        to->key_size = from->key->curve == KL_CURVE_NONE ? from->key->bits : 0;
    }
    to->content_type = kl_arena_text(arena, from->content_type);
    to->certificate_type = kl_arena_text(arena, from->certificate_type);
    to->subject = kl_arena_text(arena, from->subject);
    to->dns_names = kl_arena_texts(arena, from->n_dns_names, from->dns_names, &to->n_dns_names);
    to->emails = kl_arena_texts(arena, from->n_emails, from->emails, &to->n_emails);
    to->upns = kl_arena_texts(arena, from->n_upns, from->upns, &to->n_upns);
    to->ip_addresses =
        kl_arena_texts(arena, from->n_ip_addresses, from->ip_addresses, &to->n_ip_addresses);
    to->uris = kl_arena_texts(arena, from->n_uris, from->uris, &to->n_uris);
    to->ekus = kl_arena_texts(arena, from->n_ekus, from->ekus, &to->n_ekus);
    to->key_usage = usage_names(arena, from, &to->n_key_usage);
    to->actions = kl_lifetime_action_messages(arena, object->lifetime, true, &to->n_actions);
    /* A new version may be signed according to this message, so no part may be missing. */
    return arena->no_memory ? NULL : to;
}

/* ---- handlers ---- */

enum kl_status kl_certificate_policy_respond(struct kl_call *call,
                                             const Kluis__Store__ObjectRecord *object)
{
    Kluis__V1__CertificatePolicy *message;

    if (object == NULL || object->certificate == NULL) {
        return KL_CORRUPT;
    }
    message = kl_certificate_policy_message(call->arena, object);
    return kl_respond(call, "policy", message);
}

enum kl_status kl_plan_certificate_get_policy(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateGetPolicyRequest *req = (const void *)call->request;
    struct kl_object_records found;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_LIVE, &found) : st;
    return st == KL_OK ? kl_certificate_policy_respond(call, found.object) : st;
}

static enum kl_status policy_set(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    plan->step = st == KL_CHANGED ? KL_STEP_AGAIN : KL_STEP_REPLY;
    if (st != KL_OK) {
        return st == KL_CHANGED ? KL_OK : st;
    }
    return kl_certificate_policy_respond(call, result->object);
}

/*
 * Copies names that only the certificate has, such as those added by its issuer, into a new policy
 * whose names are unchanged. Otherwise the next renewal would follow the newer policy and drop
 * them.
 */
static enum kl_status adopt_names(struct kl_arena *arena, const struct kl_object_records *now,
                                  Kluis__Store__CertificatePolicy *policy)
{
    const struct kl_renewal renewal = kl_certificate_renewal(now->object, now->version, policy);

    return renewal.all && !policy->internal_issuer
               ? kl_certificate_policy_add_names(arena, renewal.der, policy)
               : KL_OK;
}

enum kl_status kl_plan_certificate_set_policy(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateSetPolicyRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectPolicy op = KLUIS__LOG__OBJECT_POLICY__INIT;
    struct kl_requested_policy requested;
    struct kl_object_records now;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK && req->policy == NULL) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                           "the request must contain the complete policy");
    }
    st = st == KL_OK ? kl_field_certificate(call, req->policy, true, &requested) : st;
    st = st == KL_OK ? kl_certificate_check_values(call, &requested.policy) : st;
    /* A missing certificate is not an error here; the state machine reports it. */
    st = st == KL_OK ? kl_certificate_read_current(call, &now) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_certificate_inherit_names(now.object, &requested.policy);
    st = kl_certificate_check_reuse(call, now.vault, now.object, now.version, &requested.policy);
    st = st == KL_OK ? adopt_names(call->arena, &now, &requested.policy) : st;
    st = st == KL_OK ? kl_issuer_check_policy(call, &requested.policy) : st;
    if (st == KL_OK) {
        st = kl_call_level(call, &level);
    }
    op.if_updated_ms = level >= KL_LEVEL_20 ? req->if_updated_ms : 0;
    op.kind = KL_KIND_CERTIFICATE;
    op.vault = req->vault;
    op.name = req->name;
    op.lifetime = &requested.lifetime.policy;
    op.certificate = &requested.policy;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_POLICY;
    command.object_policy = &op;
    return st == KL_OK ? kl_plan_propose(call, &command, false, policy_set, plan) : st;
}
