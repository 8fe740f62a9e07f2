/* Checks the use of a vault's certificate authorities, and signs with them; see authority.h. */
#include "server/handlers/certificates/authority.h"

#include "common/fips.h"
#include "server/crypto/private.h"
#include "server/handlers/certificates/crl.h"

/* ---- CAs ---- */

enum kl_status kl_ca_read(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                          const char *name, const char *field, struct kl_ca *out)
{
    enum kl_status st;

    *out = (struct kl_ca){.object = NULL};
    st = kl_core_object(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                        KL_KIND_CERTIFICATE, name, KL_WANT_LIVE, &out->object);
    if (st == KL_NOT_FOUND) {
        return kl_object_refuse(call, KL_INVALID_ARGUMENT, field,
                                "the CA %s is missing, deleted or not merged yet; create, recover "
                                "or merge it",
                                name);
    }
    if (st == KL_OK && !kl_is_ca(out->object)) {
        return kl_object_refuse(call, KL_INVALID_ARGUMENT, field,
                                "%s was not created as a CA in kluis; create a certificate with "
                                "basicConstraints.ca",
                                name);
    }
    return st == KL_OK ? kl_object_version(call, out->object, NULL, &out->version) : st;
}

static enum kl_status chain_add(struct kl_x509_chain *chain, struct kl_bytes der)
{
    if (chain->n == KL_CHAIN_MAX) {
        return KL_CORRUPT;
    }
    chain->der[chain->n] = KL_BUF(KL_KEY_FILE_MAX);
    return kl_buf_put(&chain->der[chain->n++], der.ptr, der.len);
}

enum kl_status kl_certificate_chain(const Kluis__Store__VersionMeta *meta, struct kl_bytes payload,
                                    struct kl_x509_chain *chain)
{
    Kluis__Item__CertificatePayload *p =
        kluis__item__certificate_payload__unpack(&kl_private_allocator, payload.len, payload.ptr);
    enum kl_status st = p == NULL ? KL_CORRUPT : chain_add(chain, kl_pb_view(meta->certificate));

    for (size_t i = 0; st == KL_OK && i < p->n_chain; i++) {
        st = chain_add(chain, kl_pb_view(p->chain[i]));
    }
    protobuf_c_message_free_unpacked((ProtobufCMessage *)p, &kl_private_allocator);
    return st;
}

/* Reads the chain of a version from its decrypted payload, which may keep it in any order. */
static enum kl_status read_chain(const Kluis__Store__VersionMeta *meta, struct kl_bytes payload,
                                 struct kl_x509_chain *chain)
{
    struct kl_flaw flaw = {.field = ""};
    const enum kl_status st = kl_certificate_chain(meta, payload, chain);

    return st == KL_OK ? kl_chain_order(chain, meta->key, &flaw) : st;
}

enum kl_status kl_ca_key_allowed(struct kl_call *call, const Kluis__Store__KeyPart *key)
{
    struct kl_flaw flaw;

    if (key == NULL) {
        return KL_CORRUPT;
    }
    return kl_curve_allowed(key->curve, &flaw) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "curve",
                               KL_FIPS_FORBIDS "P-256K, which a version of the CA uses; replace "
                                               "the CA, or purge that version");
}

enum kl_status kl_ca_open(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                          struct kl_ca *ca)
{
    const Kluis__Store__VersionMeta *meta = ca->version->meta;
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st = kl_ca_key_allowed(call, meta->key);

    st =
        st == KL_OK ? kl_object_open_private(call, vault, ca->object, ca->version, &plain, &n) : st;
    st = st == KL_OK ? kl_certificate_key(kl_bytes_of(plain, n), meta->key->type, &ca->key) : st;
    st = st == KL_OK ? read_chain(meta, kl_bytes_of(plain, n), &ca->chain) : st;
    kl_private_free(plain, n);
    return st;
}

void kl_ca_close(struct kl_ca *ca)
{
    kl_pkey_free(ca->key);
    kl_chain_wipe(&ca->chain);
    ca->key = NULL;
}

struct each_version {
    kl_version_fn fn;
    void *arg;
    bool stopped;
};

static bool visit_live(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct each_version *each = arg;

    each->stopped = !each->fn(each->arg, version);
    return !each->stopped;
}

static bool visit_deleted(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                          const Kluis__Store__VersionRecord *version)
{
    (void)deleted;
    return version == NULL || visit_live(arg, version);
}

enum kl_status kl_ca_each_version(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                  kl_version_fn fn, void *arg)
{
    const struct kl_view *view = &call->read->view;
    const struct kl_bytes id = kl_pb_view(object->object_id);
    const struct kl_bytes start = kl_bytes_of(NULL, 0);
    struct each_version each = {.fn = fn, .arg = arg};
    const enum kl_status st = kl_core_versions(view, id, start, visit_live, &each);

    return st == KL_OK && !each.stopped && object->versions_apart
               ? kl_core_versions_deleted(view, id, start, visit_deleted, &each)
               : st;
}

enum kl_status kl_ca_permitted(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               const char *name)
{
    const enum kl_status st = call->may_sign(call, vault, name);

    return st == KL_FORBIDDEN ? kl_object_refuse(call, st, KL_FIELD_CA_PERMISSION,
                                                 "using the CA %s needs the permission keys/sign "
                                                 "on the key of that name",
                                                 name)
                              : st;
}

/* ---- issuers ---- */

/* Reads the policy's issuer in the vault of the request. Sets *out to its value if it has a CA, and
 * otherwise to NULL. */
static enum kl_status read_issuer(struct kl_call *call,
                                  const Kluis__Store__CertificatePolicy *policy,
                                  struct kl_item *item, const Kluis__Item__Issuer **out)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;
    const enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_ISSUER, policy->issuer, item);
    const Kluis__Item__Issuer *issuer = (const void *)item->value;

    *out = st == KL_OK && issuer != NULL && issuer->ca[0] != '\0' ? issuer : NULL;
    return st;
}

enum kl_status kl_issuer_admit(struct kl_call *call, Kluis__Store__CertificatePolicy *policy)
{
    const Kluis__Item__Issuer *issuer = NULL;
    struct kl_item item = {NULL, NULL, NULL};
    enum kl_status st =
        kl_certificate_is_self(policy) ? KL_OK : read_issuer(call, policy, &item, &issuer);

    st = st == KL_OK && issuer != NULL ? kl_ca_permitted(call, item.vault, issuer->ca) : st;
    policy->internal_issuer = st == KL_OK && issuer != NULL;
    return st;
}

/* Reads the issuer of a policy that has internal_issuer, and checks the policy against it. */
static enum kl_status check_policy(struct kl_call *call,
                                   const Kluis__Store__CertificatePolicy *policy,
                                   struct kl_item *item)
{
    const Kluis__Item__Issuer *issuer = NULL;
    struct kl_flaw flaw = {.field = ""};
    const enum kl_status st = read_issuer(call, policy, item, &issuer);

    if (st != KL_OK) {
        return st;
    }
    if (issuer == NULL) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "policy.issuer",
                             "the issuer was deleted or no longer has the provider Kluis; create "
                             "it again, or change the policy");
    }
    if (policy->ca) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, KL_FIELD_CA, KL_LIMIT_NO_SUBORDINATE);
    }
    return kl_call_flaw(
        call, kl_issuance_check(policy, issuer->n_dns_names, issuer->dns_names, &flaw), &flaw);
}

enum kl_status kl_issuer_check_policy(struct kl_call *call,
                                      const Kluis__Store__CertificatePolicy *policy)
{
    struct kl_item item;

    return policy->internal_issuer ? check_policy(call, policy, &item) : KL_OK;
}

/* ---- issuing ---- */

static enum kl_status check_enabled(struct kl_call *call, const Kluis__Item__Issuer *issuer,
                                    const Kluis__Store__Attributes *ca)
{
    if (issuer->disabled) {
        return kl_call_field(call, KL_NOT_ALLOWED, "policy.issuer",
                             "the issuer is disabled; enable it or choose another issuer");
    }
    return ca->enabled
               ? KL_OK
               : kl_object_refuse(call, KL_NOT_ALLOWED, "policy.issuer",
                                  "the CA %s is disabled; enable it or choose another issuer",
                                  issuer->ca);
}

static enum kl_status check_dates(struct kl_call *call, const char *name,
                                  const struct kl_issuing *issuing)
{
    const Kluis__Store__Attributes *ca = issuing->ca.version->meta->attributes;
    const uint64_t now_s = call->calendar_ms / 1000;
    const bool own = ca->not_before_s > now_s || ca->expires_s <= now_s;
    const bool expired = issuing->limits.not_after_s <= now_s;

    if (!expired && issuing->limits.not_before_s <= now_s) {
        return KL_OK;
    }
    return kl_object_refuse(call, KL_NOT_ALLOWED, "policy.issuer", "%sthe CA %s %s",
                            own ? "" : "a certificate in the chain of ", name,
                            !expired ? "is not valid yet; try again later"
                            : own    ? "has expired; renew it"
                                     : "has expired; renew the CA with a valid chain");
}

enum kl_status kl_issuing_begin(struct kl_call *call, const Kluis__Store__CertificatePolicy *policy,
                                struct kl_issuing *out)
{
    const Kluis__Item__Issuer *issuer;
    enum kl_status st = check_policy(call, policy, &out->issuer);

    if (st != KL_OK) {
        return st;
    }
    issuer = (const void *)out->issuer.value;
    st = kl_ca_read(call, out->issuer.vault, issuer->ca, "policy.issuer", &out->ca);
    st = st == KL_OK ? check_enabled(call, issuer, out->ca.version->meta->attributes) : st;
    st = st == KL_OK ? kl_ca_open(call, out->issuer.vault, &out->ca) : st;
    st = st == KL_OK ? kl_issuance_limits(&out->ca.chain, call->calendar_ms / 1000, &out->limits)
                     : st;
    st = st == KL_OK ? check_dates(call, issuer->ca, out) : st;
    if (st == KL_OK) {
        out->signer = (Kluis__Log__ObjectSet__Signer)KLUIS__LOG__OBJECT_SET__SIGNER__INIT;
        out->signer.issuer = policy->issuer;
        out->signer.issuer_id = out->issuer.record->item_id;
        out->signer.ca = issuer->ca;
        out->signer.ca_version = out->ca.object->current_version;
    }
    return st;
}

enum kl_status kl_issuing_guard_key(struct kl_call *call, struct kl_issuing *issuing,
                                    struct kl_version_new *out)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st;

    issuing->crls = (Kluis__Log__Guard__Item)KLUIS__LOG__GUARD__ITEM__INIT;
    issuing->crls.kind = KL_ITEM_CRL;
    issuing->crls.name = issuing->signer.ca;
    out->signer_crls = &issuing->crls;
    st = kl_core_item(&call->read->view, call->arena, kl_pb_view(issuing->issuer.vault->vault_id),
                      KL_ITEM_CRL, issuing->signer.ca, &item);
    if (st == KL_OK && item->item_id.len == KL_ID_LEN) {
        memcpy(issuing->crls_id, item->item_id.data, KL_ID_LEN);
        issuing->crls.item_id = kl_pb_data(kl_bytes_of(issuing->crls_id, KL_ID_LEN));
    }
    kl_arena_rewind(call->arena, mark); /* The lists are large, and only their id is needed. */
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Describes a signed certificate in call->issued, for the audit record. `ca` may be "". */
static enum kl_status describe_issued(struct kl_call *call, const char *ca, struct kl_bytes der)
{
    struct kl_arena *arena = call->arena;
    Kluis__V1__AuditedCertificate *c =
        kl_arena_message(arena, &kluis__v1__audited_certificate__descriptor);
    Kluis__Store__CertificatePolicy names = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    struct kl_certificate_facts facts;
    uint8_t serial[KL_SERIAL_LEN];
    char text[KL_SERIAL_TEXT_SIZE];
    uint64_t fingerprint;
    enum kl_status st = c == NULL ? KL_NO_MEMORY : kl_crl_identify(der, serial, &fingerprint);

    st = st == KL_OK ? kl_certificate_facts(der, &facts) : st;
    st = st == KL_OK ? kl_certificate_policy_add_names(arena, der, &names) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_serial_text(serial, text);
    c->serial = kl_arena_text(arena, text);
    c->expires_s = facts.not_after_s;
    c->ca = kl_arena_text(arena, ca);
    c->certificate_subject = kl_arena_text(arena, facts.subject);
    c->dns_names = kl_arena_texts(arena, names.n_dns_names, names.dns_names, &c->n_dns_names);
    if (arena->no_memory) {
        return KL_NO_MEMORY; /* The audit log must not get an incomplete description. */
    }
    call->issued = c;
    return KL_OK;
}

enum kl_status kl_issuing_done(struct kl_call *call, const Kluis__Log__CommandResult *result)
{
    const Kluis__Store__ObjectRecord *object = result->object;
    const bool signs =
        call->route->method->request == &kluis__v1__certificate_create_request__descriptor ||
        call->route->method->request == &kluis__v1__act_request__descriptor;
    enum kl_status st;

    if (!signs || result->version == NULL || object == NULL || object->certificate == NULL ||
        !object->certificate->internal_issuer) {
        return KL_OK;
    }
    st = describe_issued(call, call->issued == NULL ? "" : call->issued->ca,
                         kl_pb_view(result->version->certificate));
    return st == KL_OK
               ? kl_id_text(call->arena, result->version->version_id, &call->issued->version)
               : st;
}

/* Lowers *until_s to the end of the issuer's maximum lifetime and to the chain's expiry. */
static enum kl_status limit_validity(struct kl_call *call, const struct kl_issuing *issuing,
                                     uint64_t from_s, uint64_t *until_s)
{
    const Kluis__Item__Issuer *issuer = (const void *)issuing->issuer.value;
    const uint64_t ca_s = issuing->limits.not_after_s;
    Kluis__Store__Span span;
    uint64_t day_ms = 0, most_s;
    const enum kl_status st = kl_span_parse(issuer->max_lifetime, &span) == KL_OK
                                  ? kl_call_day(call, &day_ms)
                                  : KL_CORRUPT;

    if (st != KL_OK) {
        return st;
    }
    most_s = kl_span_after(from_s * 1000, &span, day_ms) / 1000;
    most_s = ca_s < most_s ? ca_s : most_s;
    *until_s = most_s < *until_s ? most_s : *until_s;
    return KL_OK;
}

/* Leaves out the extended key usages that the chain forbids. `kept` is storage for *policy. */
static enum kl_status limit_usages(struct kl_call *call, const struct kl_issuing *issuing,
                                   char *kept[2], Kluis__Store__CertificatePolicy *policy)
{
    char *const server = kl_pb_text(KL_EKU_SERVER);
    char *const client = kl_pb_text(KL_EKU_CLIENT);
    const bool both = policy->n_ekus == 0;
    size_t n = 0;

    if (issuing->limits.servers && issuing->limits.clients) {
        return KL_OK;
    }
    if (issuing->limits.servers &&
        (both || kl_certificate_lists(policy->n_ekus, policy->ekus, server))) {
        kept[n++] = server;
    }
    if (issuing->limits.clients &&
        (both || kl_certificate_lists(policy->n_ekus, policy->ekus, client))) {
        kept[n++] = client;
    }
    policy->ekus = kept;
    policy->n_ekus = n;
    return n != 0 ? KL_OK
                  : kl_object_refuse(call, KL_INVALID_ARGUMENT, "policy.ekus",
                                     "the chain of the CA %s permits none of these extended key "
                                     "usages; change them, or choose another issuer",
                                     issuing->signer.ca);
}

enum kl_status kl_issuing_sign(struct kl_call *call, struct kl_issuing *issuing,
                               const Kluis__Store__CertificatePolicy *policy, uint64_t from_s,
                               uint64_t until_s, struct kl_x509_chain *chain)
{
    const Kluis__Store__VaultRecord *vault = issuing->issuer.vault;
    const struct kl_ca *ca = &issuing->ca;
    struct kl_signer signer = {.der = kl_pb_view(ca->version->meta->certificate), .key = ca->key};
    Kluis__Store__CertificatePolicy limited = *policy;
    struct kl_flaw flaw = {.field = ""};
    char url[KL_CRL_URL_SIZE] = "";
    char *usages[2];
    enum kl_status st = limit_usages(call, issuing, usages, &limited);

    from_s = from_s < issuing->limits.not_before_s ? issuing->limits.not_before_s : from_s;
    st = st == KL_OK ? limit_validity(call, issuing, from_s, &until_s) : st;
    st = st == KL_OK ? kl_crl_url(call, vault->name, issuing->signer.ca, signer.der, url) : st;
    if (st != KL_OK) {
        return st;
    }
    signer.crl_url = url[0] == '\0' ? NULL : url;
    chain->der[0] = KL_BUF(KL_KEY_FILE_MAX);
    chain->n = 1;
    st = kl_certificate_issue(&limited, kl_key_call(call)->key, &signer, from_s, until_s,
                              &chain->der[0]);
    for (size_t i = 0; st == KL_OK && i < ca->chain.n; i++) {
        st = chain_add(chain, kl_buf_bytes(&ca->chain.der[i]));
    }
    st = st == KL_OK
             ? kl_call_flaw(call, kl_issuance_check_chain(chain, call->calendar_ms / 1000, &flaw),
                            &flaw)
             : st;
    /* The record must name the certificate even if the call ends before its outcome is known. */
    return st == KL_OK ? describe_issued(call, issuing->signer.ca, kl_buf_bytes(&chain->der[0]))
                       : st;
}
