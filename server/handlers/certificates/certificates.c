/*
 * Creates, renews and imports certificate versions. A version encrypts the private key and the
 * chain together. The key and the secret of the same name are views of that version
 * (server/core/records/object.c), so the three always change together.
 */
#include "server/handlers/certificates/certificates.h"

#include "server/crypto/private.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl.h"

#include "item.pb-c.h"

/* New certificates are backdated, as in Azure, because a verifier's clock may be behind. */
enum { BACKDATE_S = 600 };

/* ---- struct kl_kind for certificates ---- */

static enum kl_status fill_leaf(const Kluis__Store__VersionMeta *meta, Kluis__V1__Certificate *c)
{
    struct kl_certificate_facts facts;
    enum kl_status st = kl_certificate_facts(kl_pb_view(meta->certificate), &facts);

    st = st == KL_OK ? kl_pb_copy(&c->der, kl_pb_view(meta->certificate)) : st;
    st = st == KL_OK
             ? kl_pb_copy(&c->thumbprint, kl_bytes_of(facts.thumbprint, sizeof facts.thumbprint))
             : st;
    return st == KL_OK ? kl_pb_string(&c->subject, facts.subject) : st;
}

static enum kl_status fill(const struct kl_vault_facts *facts, const char *name,
                           const Kluis__Store__VersionMeta *meta,
                           const Kluis__Store__ObjectRecord *object, ProtobufCMessage *message)
{
    Kluis__V1__Certificate *c = (void *)message;
    enum kl_status st = kl_pb_string(&c->vault, facts->name);

    st = st == KL_OK ? kl_pb_string(&c->name, name) : st;
    if (st == KL_OK && meta != NULL) {
        st = kl_pb_hex(&c->version, &meta->version_id);
        st = st == KL_OK ? kl_pb_string(&c->content_type, meta->content_type) : st;
        st = st == KL_OK ? kl_pb_tags(meta->n_tags, meta->tags, &c->n_tags, &c->tags) : st;
        st = st == KL_OK && meta->certificate.len != 0 ? fill_leaf(meta, c) : st;
    }
    if (object != NULL) {
        c->deleted_ms = object->deleted_ms;
        c->scheduled_purge_ms = object->purge_ms;
    }
    if (st == KL_OK && object != NULL && object->certificate != NULL) {
        c->preserve_order = object->certificate->preserve_order;
        st = kl_certificate_policy_message(object, &c->policy);
    }
    return st == KL_OK ? kl_attributes_message(facts, meta, &c->attributes) : st;
}

static enum kl_status check_update(struct kl_call *call, const Kluis__V1__SecretUpdateRequest *req,
                                   Kluis__Log__ObjectUpdate *op)
{
    (void)op;
    if (req->set_not_before || req->set_expires) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, req->set_expires ? "expires_s" : "not_before_s",
            "the validity dates come from the certificate itself and cannot be changed");
    }
    return req->set_content_type
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "content_type",
                               "the content type of a certificate version cannot be changed; set "
                               "it in the policy for new versions")
               : KL_OK;
}

const struct kl_kind kl_kind_certificate = {
    .number = KL_KIND_CERTIFICATE,
    .service = "/kluis.v1.Certificates/",
    .name = "certificate",
    .message = &kluis__v1__certificate__descriptor,
    .fill = fill,
    .check_update = check_update,
    .made = kl_issuing_done,
};

/* ---- the encrypted payload of a version ---- */

enum kl_status kl_certificate_pack(struct kl_key_call *k, const struct kl_chain *chain,
                                   bool exportable)
{
    Kluis__Item__CertificatePayload payload = KLUIS__ITEM__CERTIFICATE_PAYLOAD__INIT;
    ProtobufCBinaryData others[KL_CHAIN_MAX];
    uint8_t *key = NULL;
    size_t key_n = 0;
    enum kl_status st = kl_pkey_pack(k->key, &key, &key_n);

    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 1; i < chain->n; i++) {
        const size_t at = !chain->preserve
                              ? i - 1
                              : chain->given[i] - (size_t)(chain->given[i] > chain->given[0]);

        others[at] = kl_pb_data(kl_buf_bytes(&chain->der[i]));
    }
    payload.leaf_position = chain->preserve ? chain->given[0] : 0;
    payload.key = kl_pb_data(kl_bytes_of(key, key_n));
    payload.chain = others;
    payload.n_chain = chain->n - 1;
    payload.exportable = exportable;
    kl_private_free(k->packed, k->packed_n);
    k->packed_n = kluis__item__certificate_payload__get_packed_size(&payload);
    k->packed = kl_private_alloc(k->packed_n);
    if (k->packed == NULL) {
        k->packed_n = 0;
        st = KL_NO_MEMORY;
    } else {
        (void)kluis__item__certificate_payload__pack(&payload, k->packed);
    }
    kl_private_free(key, key_n);
    return st;
}

enum kl_status kl_certificate_key(struct kl_bytes payload, uint32_t type, struct kl_pkey **out)
{
    Kluis__Item__CertificatePayload *p;
    enum kl_status st;

    kl_private_enter();
    p = kluis__item__certificate_payload__unpack(&kl_private_allocator, payload.len, payload.ptr);
    st = p == NULL ? KL_CORRUPT : kl_pkey_unpack(kl_pb_view(p->key), type, out);
    protobuf_c_message_free_unpacked((ProtobufCMessage *)p, &kl_private_allocator);
    kl_private_leave();
    return kl_private_status(st);
}

enum kl_status kl_certificate_value(const Kluis__Store__VersionMeta *meta, struct kl_bytes payload,
                                    ProtobufCBinaryData *out)
{
    Kluis__Item__CertificatePayload *p =
        kluis__item__certificate_payload__unpack(&kl_private_allocator, payload.len, payload.ptr);
    struct kl_buf value = KL_BUF(4 * KL_PAYLOAD_MAX);
    enum kl_status st = KL_CORRUPT;

    if (p != NULL && meta->version_id.len == KL_ID_LEN) {
        st = kl_certificate_write(meta->content_type,
                                  p->exportable ? kl_pb_view(p->key) : kl_bytes_of(NULL, 0),
                                  kl_pb_view(meta->certificate), p->leaf_position, p->n_chain,
                                  p->chain, meta->version_id.data, &value);
    }
    protobuf_c_message_free_unpacked((ProtobufCMessage *)p, &kl_private_allocator);
    if (st != KL_OK) {
        kl_buf_wipe(&value);
        return st;
    }
    *out = (ProtobufCBinaryData){value.len, value.ptr}; /* *out takes ownership of the buffer. */
    return KL_OK;
}

/* ---- exportability ---- */

/*
 * Opens a version and reports whether its secret holds the private key. Every release has sealed
 * that flag with the key, so backups carry it and a change of the policy cannot alter it.
 * key may be NULL.
 */
static enum kl_status open_version(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                   const Kluis__Store__ObjectRecord *object,
                                   const Kluis__Store__VersionRecord *version, struct kl_pkey **key,
                                   bool *exportable)
{
    Kluis__Item__CertificatePayload *p;
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st = kl_object_open_private(call, vault, object, version, &plain, &n);

    if (st != KL_OK) {
        return st;
    }
    kl_private_enter();
    p = kluis__item__certificate_payload__unpack(&kl_private_allocator, n, plain);
    st = p == NULL ? KL_CORRUPT : KL_OK;
    *exportable = p != NULL && p->exportable;
    protobuf_c_message_free_unpacked((ProtobufCMessage *)p, &kl_private_allocator);
    kl_private_leave();
    st = kl_private_status(st);
    if (st == KL_OK && key != NULL) {
        st = kl_certificate_key(kl_bytes_of(plain, n), version->meta->key->type, key);
    }
    kl_private_free(plain, n);
    return st;
}

/* Returns true if a version made by the policy gets the key of the current one, which may be
 * NULL. */
static bool reuses_key(const Kluis__Store__CertificatePolicy *policy,
                       const Kluis__Store__VersionRecord *current)
{
    const Kluis__Store__KeyPart *old = current == NULL ? NULL : current->meta->key;

    return old != NULL && policy->reuse_key && old->type == policy->key->type &&
           old->bits == policy->key->bits && old->curve == policy->key->curve;
}

/* Opens the current key into the call if the policy reuses it, unless it was revoked as
 * compromised. The call has no key otherwise, and *exportable is then true. */
static enum kl_status open_reused_key(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                      const Kluis__Store__ObjectRecord *object,
                                      const Kluis__Store__VersionRecord *current,
                                      const Kluis__Store__CertificatePolicy *policy,
                                      bool *exportable)
{
    struct kl_key_call *k = kl_key_call(call);
    bool compromised = false;
    enum kl_status st;

    kl_pkey_free(k->key);
    k->key = NULL;
    *exportable = true;
    if (!reuses_key(policy, current)) {
        return KL_OK;
    }
    st = kl_crl_key_is_compromised(call, vault, object, current->meta, &compromised);
    return st == KL_OK && !compromised
               ? open_version(call, vault, object, current, &k->key, exportable)
               : st;
}

enum kl_status kl_certificate_check_reuse(struct kl_call *call,
                                          const Kluis__Store__VaultRecord *vault,
                                          const Kluis__Store__ObjectRecord *object,
                                          const Kluis__Store__VersionRecord *current,
                                          const Kluis__Store__CertificatePolicy *policy)
{
    bool exportable = true;
    enum kl_status st =
        policy->exportable && kl_certificate_is_signed_here(policy) && reuses_key(policy, current)
            ? open_version(call, vault, object, current, NULL, &exportable)
            : KL_OK;

    return st == KL_OK && !exportable
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                               "the current key is not exportable and cannot become exportable; "
                               "turn off either exportable or reuse_key")
               : st;
}

enum kl_status kl_certificate_request_key(struct kl_call *call,
                                          const Kluis__Store__CertificatePolicy *policy)
{
    struct kl_key_call *k = kl_key_call(call);
    struct kl_certificate_now now;
    bool exportable = true;
    enum kl_status st;

    if (k == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_certificate_now_read(call, &now);
    if (st == KL_OK) {
        st = open_reused_key(call, now.vault, now.object, now.current, policy, &exportable);
    }
    kl_certificate_now_end(&now);
    /* Discard the non-exportable key, because the merge would expose it in the certificate's
     * secret. */
    if (policy->exportable && !exportable) {
        kl_pkey_free(k->key);
        k->key = NULL;
    }
    return st == KL_OK ? kl_call_new_key(call, policy->key) : st;
}

/* ---- a new version ---- */

enum kl_status kl_certificate_fill(struct kl_certificate_version *v, const struct kl_key_call *k,
                                   bool disabled, const char *content_type,
                                   struct kl_version_new *out)
{
    const struct kl_bytes leaf = kl_buf_bytes(&v->chain.der[0]);
    struct kl_certificate_facts facts;
    enum kl_status st = kl_certificate_facts(leaf, &facts);

    if (st != KL_OK) {
        return st;
    }
    v->attributes = (Kluis__Store__Attributes)KLUIS__STORE__ATTRIBUTES__INIT;
    v->attributes.enabled = !disabled;
    v->attributes.not_before_s = facts.not_before_s;
    v->attributes.expires_s = facts.not_after_s;
    v->key = *kl_pkey_public(k->key);
    v->key.operations = kl_key_operations_of(v->key.type);
    out->meta.attributes = &v->attributes;
    out->meta.key = &v->key;
    out->meta.certificate = kl_pb_data(leaf);
    /* The cast is safe because packing only reads the string. */
    out->meta.content_type = (char *)(uintptr_t)content_type;
    out->payload = kl_bytes_of(k->packed, k->packed_n);
    return KL_OK;
}

enum kl_status kl_certificate_limit_key(struct kl_call *call,
                                        const Kluis__Store__CertificatePolicy *policy,
                                        const Kluis__Store__ObjectRecord *object,
                                        struct kl_certificate_version *v)
{
    const uint32_t data = KL_KEY_ENCRYPT | KL_KEY_DECRYPT;
    Kluis__Store__VersionRecord *current = NULL;
    struct kl_certificate_facts facts;
    uint32_t kept = 0, level = 0;
    enum kl_status st = kl_call_level(call, &level);

    st = st == KL_OK ? kl_certificate_facts(kl_buf_bytes(&v->chain.der[0]), &facts) : st;
    if (policy->authority) {
        v->key.operations = KL_KEY_VERIFY;
        return st;
    }
    if (st != KL_OK || level < KL_LEVEL_12 || !facts.forbids_data) {
        return st;
    }
    if (object != NULL) {
        st = kl_object_version(call, object, NULL, &current);
        st =
            st == KL_OK ? kl_certificate_facts(kl_pb_view(current->meta->certificate), &facts) : st;
        if (st == KL_OK && facts.forbids_data && current->meta->key != NULL) {
            kept = current->meta->key->operations;
        }
    }
    v->key.operations &= ~data | kept;
    kl_pb_wipe_free((ProtobufCMessage *)current, &kl_pb_allocator);
    return st;
}

/* The input of make_self(), and storage for the version that kluis signs. */
struct self {
    /* The policy to use; NULL selects the certificate's stored policy. */
    struct kl_requested_policy *wish;
    bool given; /* The policy came from the request. */
    size_t n_tags;
    Kluis__V1__Tag **tags;
    bool disabled;
    bool exportable; /* The key of the new version is exportable. */
    /* The update time of the stored policy if `wish` is a copy of it; otherwise 0. */
    uint64_t own_ms;
    struct kl_tag_list list;
    Kluis__Store__VersionRecord *current;
    struct kl_certificate_version version;
    struct kl_issuing issuing; /* Used if the policy has an internal issuer. */
    uint8_t request_id[KL_ID_LEN];
};

static void self_end(struct self *s)
{
    kl_issuing_end(&s->issuing);
    kl_chain_wipe(&s->version.chain);
    kl_pb_wipe_free((ProtobufCMessage *)s->current, &kl_pb_allocator);
}

/*
 * Chooses the key of the new version: the current one if the policy reuses it, otherwise a new one.
 * A reused key that is not exportable stays so, even if a stored policy says otherwise.
 */
static enum kl_status choose_key(struct kl_call *call,
                                 const Kluis__Store__CertificatePolicy *policy,
                                 const Kluis__Store__VaultRecord *vault,
                                 const Kluis__Store__ObjectRecord *object, struct self *s,
                                 struct kl_version_new *out)
{
    bool exportable = true;
    enum kl_status st = open_reused_key(call, vault, object, s->current, policy, &exportable);

    s->exportable = policy->exportable && exportable;
    if (st == KL_OK && kl_key_call(call)->key != NULL) {
        return policy->internal_issuer ? kl_issuing_guard_key(call, &s->issuing, out) : KL_OK;
    }
    return st == KL_OK ? kl_call_new_key(call, policy->key) : st;
}

/* Returns the start of a new certificate's validity, in Unix seconds. The cluster time may be ahead
 * of verifiers' clocks, so this node's wall clock is used instead if it is behind by less than
 * seven days. */
static uint64_t valid_from_s(const struct kl_call *call, uint64_t day_ms)
{
    enum { DAYS = 7 };
    const uint64_t wall_ms = call->clock->wall_ms(call->clock->ctx);
    const uint64_t now_ms = wall_ms < call->time_ms && call->time_ms - wall_ms < DAYS * KL_DAY_MS
                                ? wall_ms
                                : call->time_ms;

    return now_ms / 1000 - BACKDATE_S * day_ms / KL_DAY_MS;
}

static enum kl_status sign_self(struct kl_call *call, const Kluis__Store__CertificatePolicy *policy,
                                const Kluis__Store__ObjectRecord *object, struct self *s)
{
    const struct kl_renewal renewal = kl_certificate_renewal(object, s->current, policy);
    Kluis__Store__Span validity = KLUIS__STORE__SPAN__INIT;
    struct kl_chain *chain = &s->version.chain;
    uint64_t day_ms = 0, until_s;
    enum kl_status st = kl_call_day(call, &day_ms);

    if (st != KL_OK) {
        return st;
    }
    validity.months = policy->validity_months;
    until_s = kl_span_after(call->time_ms, &validity, day_ms) / 1000;
    if (policy->internal_issuer) {
        return kl_issuing_sign(call, &s->issuing, policy, valid_from_s(call, day_ms), until_s,
                               chain);
    }
    chain->der[0] = KL_BUF(KL_KEY_FILE_MAX);
    chain->n = 1;
    return kl_certificate_self(policy, &renewal, kl_key_call(call)->key, valid_from_s(call, day_ms),
                               until_s, &chain->der[0]);
}

/* Checks that the policy's internal issuer can sign, before a key is generated. */
static enum kl_status begin_issuing(struct kl_call *call,
                                    const Kluis__Store__CertificatePolicy *policy, struct self *s,
                                    struct kl_version_new *out)
{
    const enum kl_status st = kl_issuing_begin(call, policy, &s->issuing);

    out->signer = &s->issuing.signer;
    /* Automatic renewals that all end with the CA would follow each other ever faster. */
    if (st == KL_OK && s->wish == NULL && s->current != NULL &&
        s->current->meta->attributes->expires_s >= s->issuing.limits.not_after_s) {
        const bool own =
            s->issuing.limits.not_after_s == s->issuing.ca.version->meta->attributes->expires_s;

        return kl_object_refuse(call, KL_NOT_ALLOWED, "policy.issuer",
                                "%sthe CA %s expires no later than the certificate; renew the CA",
                                own ? "" : "the chain of ", s->issuing.signer.ca);
    }
    return st;
}

/* Packs the payload of a version, and refuses one that is too large in the name of `field`. */
static enum kl_status pack_checked(struct kl_call *call, const struct kl_chain *chain,
                                   bool exportable, const char *field)
{
    const enum kl_status st = kl_certificate_pack(kl_key_call(call), chain, exportable);

    return st == KL_OK && kl_key_call(call)->packed_n > KL_PAYLOAD_MAX
               ? kl_call_field(call, KL_TOO_LARGE, field,
                               "the key and the chain together must be at most 25600 bytes")
               : st;
}

/* Returns the certificate name. Every request that creates a version starts with the vault and the
 * name. */
static const char *name_of(const struct kl_call *call)
{
    return ((const Kluis__V1__CertificateGetRequest *)call->request)->name;
}

static enum kl_status make_self(struct kl_call *call, void *arg,
                                const Kluis__Store__VaultRecord *vault,
                                const Kluis__Store__ObjectRecord *object,
                                struct kl_version_new *out)
{
    struct self *s = arg;
    Kluis__Store__CertificatePolicy *policy = s->wish != NULL  ? &s->wish->policy
                                              : object == NULL ? NULL
                                                               : object->certificate;
    enum kl_status st;

    if (policy == NULL || policy->key == NULL) {
        return kl_call_reason(
            call, KL_REASON_CERTIFICATE_POLICY_REQUIRED,
            kl_object_refuse(call, KL_INVALID_ARGUMENT, "policy",
                             "a policy is required for the first version of a certificate"));
    }
    st = object == NULL ? kl_certificate_names(call, vault, name_of(call)) : KL_OK;
    st = st == KL_OK && object != NULL ? kl_object_version(call, object, NULL, &s->current) : st;
    if (st == KL_OK && s->given) {
        st = kl_certificate_check_reuse(call, vault, object, s->current, policy);
    }
    st = st == KL_OK && policy->internal_issuer ? begin_issuing(call, policy, s, out) : st;
    if (st == KL_OK) {
        const bool alone = s->wish != NULL && (policy->internal_issuer || policy->authority);

        st = kl_certificate_supersede(call, alone, s->request_id, out);
    }
    st = st == KL_OK ? choose_key(call, policy, vault, object, s, out) : st;
    st = st == KL_OK ? sign_self(call, policy, object, s) : st;
    st = st == KL_OK ? pack_checked(call, &s->version.chain, s->exportable, "policy") : st;
    st = st == KL_OK ? kl_certificate_fill(&s->version, kl_key_call(call), s->disabled,
                                           policy->content_type, out)
                     : st;
    st = st == KL_OK ? kl_certificate_limit_key(call, policy, object, &s->version) : st;
    if (st != KL_OK) {
        return st;
    }
    /* A renewal keeps the tags of the current version. */
    if (s->wish == NULL && s->tags == NULL && s->current != NULL) {
        out->meta.tags = s->current->meta->tags;
        out->meta.n_tags = s->current->meta->n_tags;
        out->expected_version = kl_pb_view(object->current_version);
    } else {
        kl_tag_list_fill(&s->list, s->n_tags, s->tags);
        out->meta.tags = s->list.ptrs;
        out->meta.n_tags = s->n_tags;
    }
    if (object != NULL && s->exportable && reuses_key(policy, s->current)) {
        /* Another version may make the key non-exportable before this one is applied. */
        out->expected_version = kl_pb_view(object->current_version);
    }
    out->certificate = policy;
    out->lifetime = s->wish == NULL ? NULL : &s->wish->lifetime.policy;
    out->policy_ms =
        s->wish == NULL && object != NULL ? object->certificate->updated_ms : s->own_ms;
    return KL_OK;
}

enum kl_status kl_certificate_renew(struct kl_call *call, struct kl_plan *plan)
{
    struct self s = {.wish = NULL};
    enum kl_status st =
        kl_key_call(call) == NULL ? KL_NO_MEMORY : kl_object_make(call, make_self, &s, plan);

    self_end(&s);
    return st;
}

/* Reads the certificate's stored policy, for a create request that gives none. */
static enum kl_status own_policy(struct kl_call *call, const char *vault_name, const char *name,
                                 Kluis__V1__CertificatePolicy **out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_read_vault(call, vault_name, KL_WANT_LIVE, &vault);

    if (st == KL_OK) {
        st = kl_core_object(&call->read->view, NULL, kl_pb_view(vault->vault_id),
                            KL_KIND_CERTIFICATE, name, KL_WANT_LIVE, &object);
        if (st == KL_NOT_FOUND) {
            /* Report a name conflict, such as a deleted certificate, before the missing policy. */
            st = kl_certificate_names(call, vault, name);
            st = st == KL_OK
                     ? kl_call_reason(
                           call, KL_REASON_CERTIFICATE_POLICY_REQUIRED,
                           kl_call_field(
                               call, KL_INVALID_ARGUMENT, "policy",
                               "a policy is required for the first version of a certificate"))
                     : st;
        }
    }
    if (st == KL_OK) {
        st = object->certificate == NULL ? KL_CORRUPT : kl_certificate_policy_message(object, out);
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return st;
}

static enum kl_status check_create(struct kl_call *call,
                                   const Kluis__V1__CertificateCreateRequest *req)
{
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK) {
        st = kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags);
    }
    if (st == KL_OK) {
        st = kl_call_needs_level(call, req->preserve_order ? KL_LEVEL_12 : KL_LEVEL_5);
    }
    return st == KL_OK && kl_key_call(call) == NULL ? KL_NO_MEMORY : st;
}

enum kl_status kl_plan_certificate_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateCreateRequest *req = (const void *)call->request;
    Kluis__V1__CertificatePolicy *own = NULL;
    struct kl_certificate_now now = {NULL, NULL, NULL};
    struct kl_requested_policy wish;
    struct self s = {.wish = &wish,
                     .given = req->policy != NULL,
                     .n_tags = req->n_tags,
                     .tags = req->tags,
                     .disabled = req->disabled};
    enum kl_status st = check_create(call, req);

    if (st == KL_OK && req->policy == NULL) {
        st = own_policy(call, req->vault, req->name, &own);
        s.own_ms = st == KL_OK ? own->updated_ms : 0;
    }
    if (st == KL_OK) {
        st = kl_field_certificate(call, req->policy != NULL ? req->policy : own, true, &wish);
    }
    if (st == KL_OK && req->policy != NULL) {
        st = kl_certificate_check_values(call, &wish.policy);
    }
    st = st == KL_OK ? kl_certificate_now_read(call, &now) : st;
    if (st == KL_OK) {
        kl_certificate_inherit_names(&now, &wish.policy);
        wish.policy.ca = wish.policy.authority;
        wish.policy.preserve_order = req->preserve_order;
        st = kl_certificate_is_signed_here(&wish.policy)
                 ? kl_object_make(call, make_self, &s, plan)
                 : kl_certificate_ask(call, req->n_tags, req->tags, req->disabled, &wish, plan);
    }
    self_end(&s);
    kl_certificate_now_end(&now);
    kl_pb_wipe_free((ProtobufCMessage *)own, &kl_pb_allocator);
    return st;
}

/* ---- import ---- */

struct import {
    struct kl_requested_policy *wish;
    struct kl_tag_list list;
    struct kl_certificate_version version;
    uint8_t request_id[KL_ID_LEN];
};

/* Keeps the current key non-exportable when the file holds that same key again. */
static enum kl_status keep_unexportable(struct kl_call *call,
                                        const Kluis__Store__VaultRecord *vault,
                                        const Kluis__Store__ObjectRecord *object,
                                        Kluis__Store__CertificatePolicy *policy)
{
    const Kluis__V1__CertificateImportRequest *req = (const void *)call->request;
    Kluis__Store__VersionRecord *current = NULL;
    bool exportable = true;
    enum kl_status st = kl_object_version(call, object, NULL, &current);

    if (st == KL_OK && current->meta->key != NULL &&
        kl_key_part_eq(current->meta->key, kl_pkey_public(kl_key_call(call)->key))) {
        st = open_version(call, vault, object, current, NULL, &exportable);
    }
    kl_pb_wipe_free((ProtobufCMessage *)current, &kl_pb_allocator);
    policy->exportable = exportable;
    return st == KL_OK && !exportable && req->policy != NULL
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                               "the file holds the current key, which is not exportable and cannot "
                               "become exportable; turn off exportable")
               : st;
}

static enum kl_status make_imported(struct kl_call *call, void *arg,
                                    const Kluis__Store__VaultRecord *vault,
                                    const Kluis__Store__ObjectRecord *object,
                                    struct kl_version_new *out)
{
    const Kluis__V1__CertificateImportRequest *req = (const void *)call->request;
    struct import *i = arg;
    enum kl_status st = object == NULL ? kl_certificate_names(call, vault, req->name) : KL_OK;

    if (object != NULL && i->wish->policy.exportable) {
        st = keep_unexportable(call, vault, object, &i->wish->policy);
        out->expected_version = kl_pb_view(object->current_version);
    }
    st = st == KL_OK ? kl_certificate_supersede(call, false, i->request_id, out) : st;
    st = st == KL_OK ? pack_checked(call, &i->version.chain, i->wish->policy.exportable, "file")
                     : st;
    st = st == KL_OK ? kl_certificate_fill(&i->version, kl_key_call(call), req->disabled,
                                           i->wish->policy.content_type, out)
                     : st;
    st = st == KL_OK ? kl_certificate_limit_key(call, &i->wish->policy, object, &i->version) : st;
    kl_tag_list_fill(&i->list, req->n_tags, req->tags);
    out->meta.tags = i->list.ptrs;
    out->meta.n_tags = req->n_tags;
    out->certificate = &i->wish->policy;
    out->lifetime = &i->wish->lifetime.policy;
    return st;
}

/* Frees the strings that kl_certificate_describe() added to the policy. Those already in `before`
 * belong to the request. */
static void drop_described(Kluis__Store__CertificatePolicy *now,
                           const Kluis__Store__CertificatePolicy *before)
{
    char *subject = now->subject == before->subject ? NULL : now->subject;

    for (size_t i = 0; now->dns_names != before->dns_names && i < now->n_dns_names; i++) {
        kl_free(now->dns_names[i]);
    }
    for (size_t i = 0; now->emails != before->emails && i < now->n_emails; i++) {
        kl_free(now->emails[i]);
    }
    for (size_t i = 0; now->upns != before->upns && i < now->n_upns; i++) {
        kl_free(now->upns[i]);
    }
    for (size_t i = 0; now->ekus != before->ekus && i < now->n_ekus; i++) {
        kl_free(now->ekus[i]);
    }
    for (size_t i = 0; now->uris != before->uris && i < now->n_uris; i++) {
        kl_free(now->uris[i]);
    }
    kl_free(now->uris == before->uris ? NULL : now->uris);
    kl_free(now->dns_names == before->dns_names ? NULL : now->dns_names);
    kl_free(now->emails == before->emails ? NULL : now->emails);
    kl_free(now->upns == before->upns ? NULL : now->upns);
    kl_free(now->ekus == before->ekus ? NULL : now->ekus);
    kl_free(subject);
}

/* Returns the policy for an import, with defaults filled in. The issuer defaults to "Unknown", so
 * that an external CA signs the next version too. */
static const Kluis__V1__CertificatePolicy *
import_policy(const Kluis__V1__CertificateImportRequest *req, bool pkcs12,
              Kluis__V1__CertificatePolicy *out)
{
    static const Kluis__V1__CertificatePolicy none = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    static const char unknown[] = "Unknown";
    static const char pem[] = KL_PEM_TYPE;

    *out = req->policy == NULL ? none : *req->policy;
    if (out->issuer[0] == 0) {
        out->issuer = (char *)(uintptr_t)unknown;
    }
    if (out->content_type[0] == 0 && !pkcs12) {
        out->content_type = (char *)(uintptr_t)pem;
    }
    return out;
}

enum kl_status kl_plan_certificate_import(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateImportRequest *req = (const void *)call->request;
    const bool given = req->has_password || req->password[0] != 0;
    struct kl_requested_policy wish = {.policy = KLUIS__STORE__CERTIFICATE_POLICY__INIT};
    Kluis__V1__CertificatePolicy asked;
    Kluis__Store__CertificatePolicy before;
    struct import i = {.wish = &wish};
    struct kl_flaw flaw = {.field = ""};
    struct kl_pkey *key = NULL;
    bool pkcs12 = false;
    uint32_t level = 0;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    st = st == KL_OK ? kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags) : st;
    st = st == KL_OK ? kl_call_needs_level(call, req->preserve_order ? KL_LEVEL_12 : KL_LEVEL_5)
                     : st;
    st = st == KL_OK ? kl_call_level(call, &level) : st;
    if (st == KL_OK) {
        st = kl_certificate_read(kl_pb_view(req->file), given ? req->password : NULL, &key,
                                 &i.version.chain, &pkcs12, &flaw);
        st = kl_call_flaw(call, st, &flaw);
    }
    if (st != KL_OK) {
        return st;
    }
    if (kl_key_call(call) == NULL) {
        kl_pkey_free(key);
        kl_chain_wipe(&i.version.chain);
        return KL_NO_MEMORY;
    }
    kl_pkey_free(kl_key_call(call)->key);
    kl_key_call(call)->key = key;
    st = kl_field_certificate(call, import_policy(req, pkcs12, &asked), false, &wish);
    if (st == KL_OK && wish.policy.authority) {
        st = kl_call_field(call, KL_NOT_ALLOWED, "name",
                           "the certificate is a CA, whose keys are created only inside kluis; "
                           "import under another name");
    }
    st = st == KL_OK ? kl_certificate_check_values(call, &wish.policy) : st;
    wish.policy.preserve_order = i.version.chain.preserve = req->preserve_order;
    before = wish.policy;
    if (st == KL_OK) {
        st = kl_certificate_describe(kl_buf_bytes(&i.version.chain.der[0]), kl_pkey_public(key),
                                     level >= KL_LEVEL_12, &wish.policy);
    }
    /* Validate the completed policy, because later versions are created from it. */
    if (st == KL_OK && req->policy != NULL) {
        st = kl_call_flaw(call, kl_certificate_check(&wish.policy, &flaw), &flaw);
    }
    st = st == KL_OK ? kl_issuer_check_policy(call, &wish.policy) : st;
    st = st == KL_OK ? kl_object_make(call, make_imported, &i, plan) : st;
    drop_described(&wish.policy, &before);
    kl_chain_wipe(&i.version.chain);
    return st;
}
