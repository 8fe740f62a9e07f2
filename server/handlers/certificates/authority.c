/* Checks the use of a vault's certificate authorities, and signs with them; see authority.h. */
#include "server/handlers/certificates/authority.h"

#include "server/crypto/private.h"
#include "server/handlers/certificates/crl.h"

/* ---- CAs ---- */

enum kl_status kl_ca_read(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                          const char *name, const char *field, struct kl_ca *out)
{
    enum kl_status st;

    *out = (struct kl_ca){.object = NULL};
    st = kl_core_object(&call->read->view, kl_pb_view(vault->vault_id), KL_KIND_CERTIFICATE, name,
                        KL_WANT_LIVE, &out->object);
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

static enum kl_status chain_add(struct kl_chain *chain, struct kl_bytes der)
{
    if (chain->n == KL_CHAIN_MAX) {
        return KL_CORRUPT;
    }
    chain->der[chain->n] = KL_BUF(KL_KEY_FILE_MAX);
    return kl_buf_put(&chain->der[chain->n++], der.ptr, der.len);
}

/* Reads the chain of a version from its decrypted payload, which may keep it in any order. */
static enum kl_status read_chain(const Kluis__Store__VersionMeta *meta, struct kl_bytes payload,
                                 struct kl_chain *chain)
{
    Kluis__Item__CertificatePayload *p =
        kluis__item__certificate_payload__unpack(&kl_private_allocator, payload.len, payload.ptr);
    struct kl_flaw flaw = {.field = ""};
    enum kl_status st = p == NULL ? KL_CORRUPT : chain_add(chain, kl_pb_view(meta->certificate));

    for (size_t i = 0; st == KL_OK && i < p->n_chain; i++) {
        st = chain_add(chain, kl_pb_view(p->chain[i]));
    }
    protobuf_c_message_free_unpacked((ProtobufCMessage *)p, &kl_private_allocator);
    return st == KL_OK ? kl_chain_order(chain, meta->key, &flaw) : st;
}

enum kl_status kl_ca_open(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                          struct kl_ca *ca)
{
    const Kluis__Store__VersionMeta *meta = ca->version->meta;
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st = meta->key == NULL ? KL_CORRUPT : KL_OK;

    kl_pkey_free(ca->key);
    ca->key = NULL;
    kl_chain_wipe(&ca->chain);
    st =
        st == KL_OK ? kl_object_open_private(call, vault, ca->object, ca->version, &plain, &n) : st;
    st = st == KL_OK ? kl_certificate_key(kl_bytes_of(plain, n), meta->key->type, &ca->key) : st;
    st = st == KL_OK ? read_chain(meta, kl_bytes_of(plain, n), &ca->chain) : st;
    kl_private_free(plain, n);
    return st;
}

void kl_ca_end(struct kl_ca *ca)
{
    kl_pkey_free(ca->key);
    kl_chain_wipe(&ca->chain);
    kl_pb_wipe_free((ProtobufCMessage *)ca->version, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)ca->object, &kl_pb_allocator);
    *ca = (struct kl_ca){.object = NULL};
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
 * otherwise to NULL. Always release *item. */
static enum kl_status read_issuer(struct kl_call *call,
                                  const Kluis__Store__CertificatePolicy *policy,
                                  struct kl_item *item, const Kluis__Item__Issuer **out)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;
    const enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_ISSUER, policy->issuer,
                                           &kluis__item__issuer__descriptor, item);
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
    kl_item_end(&item);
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
    struct kl_item item = {NULL, NULL, NULL};
    const enum kl_status st = policy->internal_issuer ? check_policy(call, policy, &item) : KL_OK;

    kl_item_end(&item);
    return st;
}

/* ---- issuing ---- */

static enum kl_status check_usable(struct kl_call *call, const Kluis__Item__Issuer *issuer,
                                   const Kluis__Store__Attributes *ca)
{
    const uint64_t now_s = call->time_ms / 1000;

    if (issuer->disabled) {
        return kl_call_field(call, KL_NOT_ALLOWED, "policy.issuer",
                             "the issuer is disabled; enable it or choose another issuer");
    }
    if (!ca->enabled) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "policy.issuer",
                                "the CA %s is disabled; enable it or choose another issuer",
                                issuer->ca);
    }
    if (ca->not_before_s > now_s || ca->expires_s <= now_s) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "policy.issuer", "the CA %s %s", issuer->ca,
                                ca->expires_s <= now_s ? "has expired; renew it"
                                                       : "is not valid yet; try again later");
    }
    return KL_OK;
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
    st = st == KL_OK ? check_usable(call, issuer, out->ca.version->meta->attributes) : st;
    if (st == KL_OK) {
        out->signer = (Kluis__Log__ObjectSet__Signer)KLUIS__LOG__OBJECT_SET__SIGNER__INIT;
        out->signer.issuer = policy->issuer;
        out->signer.issuer_id = out->issuer.record->item_id;
        out->signer.ca = issuer->ca;
        out->signer.ca_version = out->ca.object->current_version;
    }
    return st;
}

/* Lowers *until_s to the end of the issuer's maximum lifetime and to the expiry of the CA. */
static enum kl_status limit_validity(struct kl_call *call, const struct kl_issuing *issuing,
                                     uint64_t from_s, uint64_t *until_s)
{
    const Kluis__Item__Issuer *issuer = (const void *)issuing->issuer.value;
    const uint64_t ca_s = issuing->ca.version->meta->attributes->expires_s;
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

enum kl_status kl_issuing_sign(struct kl_call *call, struct kl_issuing *issuing,
                               const Kluis__Store__CertificatePolicy *policy, uint64_t from_s,
                               uint64_t until_s, struct kl_chain *chain)
{
    const Kluis__Store__VaultRecord *vault = issuing->issuer.vault;
    struct kl_ca *ca = &issuing->ca;
    struct kl_signer signer = {.der = kl_pb_view(ca->version->meta->certificate)};
    struct kl_flaw flaw = {.field = ""};
    char url[KL_CRL_URL_SIZE] = "";
    enum kl_status st = limit_validity(call, issuing, from_s, &until_s);

    st = st == KL_OK ? kl_ca_open(call, vault, ca) : st;
    st = st == KL_OK ? kl_crl_url(call, vault->name, issuing->signer.ca, signer.der, url) : st;
    if (st != KL_OK) {
        return st;
    }
    signer.key = ca->key;
    signer.crl_url = url[0] == '\0' ? NULL : url;
    chain->der[0] = KL_BUF(KL_KEY_FILE_MAX);
    chain->n = 1;
    st = kl_certificate_issue(policy, kl_key_call(call)->key, &signer, from_s, until_s,
                              &chain->der[0]);
    for (size_t i = 0; st == KL_OK && i < ca->chain.n; i++) {
        st = chain_add(chain, kl_buf_bytes(&ca->chain.der[i]));
    }
    return st == KL_OK ? kl_call_flaw(call, kl_issuance_check_constraints(chain, &flaw), &flaw)
                       : st;
}

void kl_issuing_end(struct kl_issuing *issuing)
{
    kl_ca_end(&issuing->ca);
    kl_item_end(&issuing->issuer);
}
