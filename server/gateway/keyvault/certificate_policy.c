/* Serves certificate policies, which define how new versions of a certificate are issued. */
#include "server/gateway/keyvault/certificates.h"

#include "server/crypto/x509/certificate.h"

#include <stdlib.h>
#include <string.h>

/* Azure's API limits days_before_expiry to 27 days for each month of validity. */
enum { MONTHS_DEFAULT = 12, DAYS_OF_MONTH = 27 };

/* ---- writing ---- */

static void put_texts(json_t *to, const char *name, size_t n, char *const *texts, bool even_empty)
{
    json_t *list = n == 0 && !even_empty ? NULL : json_array();

    for (size_t i = 0; i < n; i++) {
        (void)json_array_append_new(list, json_string(texts[i]));
    }
    if (list != NULL) {
        (void)json_object_set_new(to, name, list);
    }
}

static bool written_empty(const Kluis__V1__CertificatePolicy *p, uint32_t member)
{
    return (p->written_empty & member) != 0;
}

static json_t *x509_json(const Kluis__V1__CertificatePolicy *p)
{
    json_t *out = json_pack("{s:s, s:i, s:{s:b}}", "subject", p->subject, "validity_months",
                            (int)p->validity_months, "basic_constraints", "ca", p->ca);
    json_t *sans = json_object();

    put_texts(sans, "dns_names", p->n_dns_names, p->dns_names,
              written_empty(p, KL_EMPTY_DNS_NAMES));
    put_texts(sans, "emails", p->n_emails, p->emails, written_empty(p, KL_EMPTY_EMAILS));
    put_texts(sans, "upns", p->n_upns, p->upns, written_empty(p, KL_EMPTY_UPNS));
    put_texts(sans, "ipAddresses", p->n_ip_addresses, p->ip_addresses,
              written_empty(p, KL_EMPTY_IP_ADDRESSES));
    put_texts(sans, "uris", p->n_uris, p->uris, written_empty(p, KL_EMPTY_URIS));
    if (json_object_size(sans) != 0 || written_empty(p, KL_EMPTY_NAMES)) {
        (void)json_object_set(out, "sans", sans);
    }
    json_decref(sans);
    put_texts(out, "ekus", p->n_ekus, p->ekus, true);
    put_texts(out, "key_usage", p->n_key_usage, p->key_usage, true);
    return out;
}

/* Returns the trigger of a lifetime action as JSON. Azure's format has only percentages and days
 * before expiry ("P90D" is 90 days), so any other trigger is shown as an empty object. */
static json_t *trigger_json(const Kluis__V1__LifetimeAction *action)
{
    const char *span = action->before_expiry;
    char *end = NULL;
    const unsigned long days = span[0] == 'P' ? strtoul(span + 1, &end, 10) : 0;

    if (action->percent != 0) {
        return json_pack("{s:i}", "lifetime_percentage", (int)action->percent);
    }
    return end != NULL && strcmp(end, "D") == 0
               ? json_pack("{s:I}", "days_before_expiry", (json_int_t)days)
               : json_object();
}

static json_t *actions_json(const Kluis__V1__CertificatePolicy *p)
{
    json_t *out = json_array();

    for (size_t i = 0; i < p->n_actions; i++) {
        (void)json_array_append_new(out, json_pack("{s:o, s:{s:s}}", "trigger",
                                                   trigger_json(p->actions[i]), "action",
                                                   "action_type", p->actions[i]->action));
    }
    return out;
}

json_t *kl_policy_json(struct kl_exchange *x, const char *name,
                       const Kluis__V1__CertificatePolicy *p)
{
    json_t *key = json_pack("{s:b, s:s, s:b}", "exportable", !p->not_exportable, "kty", p->key_type,
                            "reuse_key", p->reuse_key);
    json_t *issuer =
        json_pack("{s:s, s:b}", "name", p->issuer, "cert_transparency", p->transparency);
    const uint32_t size =
        p->curve[0] == '\0' ? p->key_size : kl_key_curve_bits(kl_key_curve_of(p->curve));

    if (size != 0) {
        (void)json_object_set_new(key, "key_size", json_integer(size));
    }
    kl_certificate_put(key, "crv", p->curve);
    kl_certificate_put(issuer, "cty", p->certificate_type);
    return json_pack("{s:s, s:o, s:{s:s}, s:o, s:o, s:o, s:{s:b, s:I, s:I}}", "id",
                     kl_data_id(x, "certificates", name, "policy"), "key_props", key,
                     "secret_props", "contentType", p->content_type, "x509_props", x509_json(p),
                     "lifetime_actions", actions_json(p), "issuer", issuer, "attributes", "enabled",
                     1, "created", (json_int_t)(p->created_ms / 1000), "updated",
                     (json_int_t)(p->updated_ms / 1000));
}

/* ---- reading ---- */

static void read_key(struct kl_exchange *x, const json_t *in, Kluis__V1__CertificatePolicy *to)
{
    const json_t *props = kl_data_object(x, in, "key_props");
    bool exportable = true, reuse = false;
    uint64_t size = 0;

    kl_data_text(x, props, "kty", &to->key_type);
    kl_data_text(x, props, "crv", &to->curve);
    kl_data_number(x, props, "key_size", UINT32_MAX, &size);
    kl_data_bool(x, props, "exportable", &exportable);
    kl_data_bool(x, props, "reuse_key", &reuse);
    to->key_size = (uint32_t)size;
    to->not_exportable = !exportable;
    to->reuse_key = reuse;
}

/* Reads a list of strings. Returns `bit` if the list is present and empty, otherwise 0. */
static uint32_t read_list(struct kl_exchange *x, const json_t *in, const char *name, uint32_t bit,
                          size_t *n, char ***texts)
{
    kl_data_texts(x, in, name, n, texts);
    return *n == 0 && json_is_array(kl_data_get(x, in, name)) ? bit : 0;
}

static void read_x509(struct kl_exchange *x, const json_t *in, Kluis__V1__CertificatePolicy *to)
{
    const json_t *props = kl_data_object(x, in, "x509_props");
    const json_t *sans = kl_data_object(x, props, "sans");
    uint32_t empty = sans != NULL && json_object_size(sans) == 0 ? KL_EMPTY_NAMES : 0;
    uint64_t months = 0;
    bool ca = false;

    kl_data_bool(x, kl_data_object(x, props, "basic_constraints"), "ca", &ca);
    kl_data_text(x, props, "subject", &to->subject);
    kl_data_number(x, props, "validity_months", UINT32_MAX, &months);
    empty |= read_list(x, props, "ekus", KL_EMPTY_EKUS, &to->n_ekus, &to->ekus);
    empty |= read_list(x, props, "key_usage", KL_EMPTY_KEY_USAGE, &to->n_key_usage, &to->key_usage);
    empty |= read_list(x, sans, "dns_names", KL_EMPTY_DNS_NAMES, &to->n_dns_names, &to->dns_names);
    empty |= read_list(x, sans, "emails", KL_EMPTY_EMAILS, &to->n_emails, &to->emails);
    empty |= read_list(x, sans, "upns", KL_EMPTY_UPNS, &to->n_upns, &to->upns);
    empty |= read_list(x, sans, "ipAddresses", KL_EMPTY_IP_ADDRESSES, &to->n_ip_addresses,
                       &to->ip_addresses);
    empty |= read_list(x, sans, "uris", KL_EMPTY_URIS, &to->n_uris, &to->uris);
    to->validity_months = (uint32_t)months;
    to->written_empty = empty;
    to->ca = ca;
}

static void read_issuer(struct kl_exchange *x, const json_t *in, Kluis__V1__CertificatePolicy *to)
{
    const json_t *issuer = kl_data_object(x, in, "issuer");
    bool transparency = false;

    kl_data_text(x, issuer, "name", &to->issuer);
    kl_data_text(x, issuer, "cty", &to->certificate_type);
    kl_data_bool(x, issuer, "cert_transparency", &transparency);
    to->transparency = transparency;
}

static void read_action(struct kl_exchange *x, const json_t *in, uint32_t months,
                        Kluis__V1__LifetimeAction *to)
{
    const json_t *trigger = kl_data_object(x, in, "trigger");
    const json_t *action = kl_data_object(x, in, "action");
    uint64_t percent = 0, days = 0;

    *to = (Kluis__V1__LifetimeAction)KLUIS__V1__LIFETIME_ACTION__INIT;
    kl_data_text(x, action, "action_type", &to->action);
    kl_data_number(x, trigger, "lifetime_percentage", 99, &percent);
    kl_data_number(x, trigger, "days_before_expiry",
                   (months == 0 ? MONTHS_DEFAULT : months) * (uint64_t)DAYS_OF_MONTH, &days);
    to->percent = (uint32_t)percent;
    if (days != 0) {
        to->before_expiry = kl_gate_text(x, "P%lluD", (unsigned long long)days);
    }
}

static void read_actions(struct kl_exchange *x, const json_t *in, Kluis__V1__CertificatePolicy *to)
{
    const json_t *list = kl_data_get(x, in, "lifetime_actions");
    const size_t n = json_array_size(list);
    Kluis__V1__LifetimeAction *each = kl_arena_array(&x->arena, n + 1, sizeof *each);

    to->actions = kl_arena_array(&x->arena, n + 1, sizeof(Kluis__V1__LifetimeAction *));
    if (each == NULL || to->actions == NULL) {
        return;
    }
    if (list != NULL && !json_is_null(list) && !json_is_array(list)) {
        kl_data_wrong(x, "lifetime_actions", "an array of objects");
    }
    for (size_t i = 0; i < n; i++) {
        const json_t *action = json_array_get(list, i);

        if (!json_is_object(action)) {
            kl_data_wrong(x, "lifetime_actions", "an array of objects");
        }
        read_action(x, action, to->validity_months, &each[i]);
        to->actions[i] = &each[i];
    }
    to->n_actions = n;
}

void kl_policy_read(struct kl_exchange *x, const json_t *in, Kluis__V1__CertificatePolicy *out)
{
    const json_t *secret = kl_data_object(x, in, "secret_props");
    const json_t *attributes = kl_data_object(x, in, "attributes");
    bool enabled = true;

    *out = (Kluis__V1__CertificatePolicy)KLUIS__V1__CERTIFICATE_POLICY__INIT;
    kl_data_accept(x, in, "id");
    /* Accept and ignore the dates, as Azure does: validity_months sets the certificate's
     * lifetime. */
    kl_data_accept(x, attributes, "nbf exp created updated recoverableDays recoveryLevel");
    kl_data_text(x, secret, "contentType", &out->content_type);
    kl_data_bool(x, attributes, "enabled", &enabled);
    if (!enabled) {
        kl_data_wrong(x, "policy.attributes.enabled",
                      "true, because a certificate policy cannot be disabled");
    }
    read_key(x, in, out);
    read_x509(x, in, out);
    read_issuer(x, in, out);
    read_actions(x, in, out);
}

/* ---- getting and updating a policy ---- */

static void got(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                const ProtobufCMessage *response)
{
    const Kluis__V1__CertificateGetPolicyResponse *r = (const void *)response;

    if (status != KL_OK) {
        kl_certificate_failed(x, "get", status, reply);
        return;
    }
    kl_gate_answer(x, 200, kl_data_time_etag(x, r->policy->updated_ms),
                   kl_policy_json(x, x->args[0], r->policy));
}

void kl_policy_get(struct kl_exchange *x)
{
    Kluis__V1__CertificateGetPolicyRequest r = KLUIS__V1__CERTIFICATE_GET_POLICY_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    kl_gate_ask(x, KL_RPC(Certificates, GetPolicy), &r.base, got);
}

/* Removes the old key size and curve from the policy if the patch changes the key type. Also
 * removes the size that a curve implies. */
static void drop_sizes(struct kl_exchange *x, json_t *whole, const json_t *patch)
{
    json_t *key = json_object_get(whole, "key_props");
    const json_t *type = kl_data_get(x, kl_data_get(x, patch, "key_props"), "kty");

    if (type != NULL && !json_equal(type, json_object_get(key, "kty"))) {
        (void)json_object_del(key, "key_size");
        (void)json_object_del(key, "crv");
    }
    if (json_object_get(key, "crv") != NULL) {
        (void)json_object_del(key, "key_size");
    }
}

/* Stores `whole`, the policy with the patch applied, and returns the stored policy. On failure,
 * returns NULL, and either answers the request or sets *outdated because `old` was replaced. */
static const Kluis__V1__CertificatePolicy *set_policy(struct kl_exchange *x, const json_t *whole,
                                                      const json_t *patch,
                                                      const Kluis__V1__CertificatePolicy *old,
                                                      bool *outdated)
{
    Kluis__V1__CertificateSetPolicyRequest r = KLUIS__V1__CERTIFICATE_SET_POLICY_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    kl_policy_read(x, whole, &policy);
    kl_data_refuse_unread(x, whole);
    if (kl_data_is_wrong(x)) {
        return NULL;
    }
    /* Mark these lists as written, so that the handler does not keep old entries that the patch has
     * removed. */
    policy.written_empty |= (old->n_ip_addresses != 0 ? KL_EMPTY_IP_ADDRESSES : 0u) |
                            (old->n_uris != 0 ? KL_EMPTY_URIS : 0u);
    /* Keep the stored actions, because Azure's JSON cannot express every trigger. */
    if (!kl_data_given(patch, "lifetime_actions")) {
        policy.actions = old->actions;
        policy.n_actions = old->n_actions;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.policy = &policy;
    r.if_updated_ms = old->updated_ms;
    st = kl_gate_call(x, KL_RPC(Certificates, SetPolicy), &r.base, &reply, &response);
    *outdated = st == KL_CONDITION_FAILED;
    if (*outdated) {
        return NULL;
    }
    if (st != KL_OK) {
        kl_certificate_failed(x, "update", st, reply);
        return NULL;
    }
    return ((const Kluis__V1__CertificateSetPolicyResponse *)response)->policy;
}

static const Kluis__V1__CertificatePolicy *try_change(struct kl_exchange *x, const json_t *patch,
                                                      bool *outdated)
{
    Kluis__V1__CertificateGetPolicyRequest r = KLUIS__V1__CERTIFICATE_GET_POLICY_REQUEST__INIT;
    const Kluis__V1__CertificatePolicy *old, *now;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    json_t *whole;
    enum kl_status st;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    st = kl_gate_call(x, KL_RPC(Certificates, GetPolicy), &r.base, &reply, &response);
    if (st != KL_OK) {
        kl_certificate_failed(x, "get", st, reply);
        return NULL;
    }
    old = ((const Kluis__V1__CertificateGetPolicyResponse *)response)->policy;
    whole = kl_policy_json(x, x->args[0], old);
    drop_sizes(x, whole, patch);
    kl_certificate_patch(x, whole, patch);
    now = set_policy(x, whole, patch, old, outdated);
    json_decref(whole);
    return now;
}

const Kluis__V1__CertificatePolicy *kl_policy_change(struct kl_exchange *x, const json_t *patch)
{
    for (int tries = 0; tries < KL_PATCH_TRIES_MAX; tries++) {
        bool outdated = false;
        const Kluis__V1__CertificatePolicy *now = try_change(x, patch, &outdated);

        if (!outdated) {
            return now;
        }
    }
    kl_gate_failed(x, KL_CHANGED, NULL);
    return NULL;
}

void kl_policy_update(struct kl_exchange *x)
{
    const Kluis__V1__CertificatePolicy *now;

    now = kl_policy_change(x, x->json);
    if (now != NULL) {
        kl_gate_answer(x, 200, "", kl_policy_json(x, x->args[0], now));
    }
}
