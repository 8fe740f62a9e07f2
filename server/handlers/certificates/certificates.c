/*
 * Creates, renews and imports certificate versions. A version encrypts the private key and the
 * chain together. The key and the secret of the same name are views of that version
 * (server/core/records/object.c), so the three always change together.
 */
#include "server/handlers/certificates/certificates.h"

#include "server/crypto/private.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl.h"
#include "server/handlers/items.h"

#include "item.pb-c.h"

/* New certificates are backdated, as in Azure, because a verifier's clock may be behind. */
enum { BACKDATE_S = 600 };

/* ---- struct kl_kind for certificates ---- */

static enum kl_status fill_leaf(struct kl_arena *arena, struct kl_bytes der,
                                Kluis__V1__Certificate *c)
{
    struct kl_certificate_facts facts;
    const enum kl_status st = kl_certificate_facts(der, &facts);

    if (st == KL_OK) {
        c->der = kl_arena_bytes(arena, der);
        c->thumbprint =
            kl_arena_bytes(arena, kl_bytes_of(facts.thumbprint, sizeof facts.thumbprint));
        c->subject = kl_arena_text(arena, facts.subject);
    }
    return st;
}

static enum kl_status fill(struct kl_arena *arena, const Kluis__Store__VaultRecord *vault,
                           const char *name, const Kluis__Store__VersionMeta *meta,
                           const Kluis__Store__ObjectRecord *object, ProtobufCMessage *message)
{
    Kluis__V1__Certificate *c = (void *)message;
    enum kl_status st;

    c->vault = kl_arena_text(arena, vault->name);
    c->name = kl_arena_text(arena, name);
    c->attributes = kl_attributes_message(arena, vault, meta);
    if (object != NULL) {
        c->deleted_ms = object->deleted_ms;
        c->scheduled_purge_ms = object->purge_ms;
    }
    if (object != NULL && object->certificate != NULL) {
        c->preserve_order = object->certificate->preserve_order;
        c->policy = kl_certificate_policy_message(arena, object);
        c->knows_keep = true;
    }
    if (meta == NULL) {
        return KL_OK;
    }
    c->content_type = kl_arena_text(arena, meta->content_type);
    c->tags = kl_tag_messages(arena, meta->n_tags, meta->tags, &c->n_tags);
    st = meta->certificate.len == 0 ? KL_OK : fill_leaf(arena, kl_pb_view(meta->certificate), c);
    return st == KL_OK ? kl_id_text(arena, meta->version_id, &c->version) : st;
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
    .service = KL_SERVICE_Certificates,
    .name = "certificate",
    .message = &kluis__v1__certificate__descriptor,
    .fill = fill,
    .check_update = check_update,
    .made = kl_issuing_done,
};

/* ---- the encrypted payload of a version ---- */

enum kl_status kl_certificate_pack(struct kl_call *call, const struct kl_x509_chain *chain,
                                   bool exportable, const char *field)
{
    struct kl_key_call *k = kl_key_call(call);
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
    return k->packed_n > KL_PAYLOAD_MAX
               ? kl_call_field(call, KL_TOO_LARGE, field,
                               "the key and the chain together must be at most 25600 bytes")
               : st;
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

enum kl_status kl_certificate_open_key(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                       const Kluis__Store__ObjectRecord *object,
                                       const Kluis__Store__VersionRecord *version,
                                       struct kl_pkey **out)
{
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st = kl_call_curve_allowed(call, version->meta->key);

    st = st == KL_OK ? kl_object_open_private(call, vault, object, version, &plain, &n) : st;
    if (st == KL_OK) {
        st = kl_certificate_key(kl_bytes_of(plain, n), version->meta->key->type, out);
        kl_private_free(plain, n);
    }
    return st;
}

enum kl_status kl_certificate_value(struct kl_arena *arena, const Kluis__Store__VersionMeta *meta,
                                    struct kl_bytes payload, ProtobufCBinaryData *out)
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
    *out = kl_arena_take(arena, &value);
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

enum kl_status kl_certificate_keep_protection(struct kl_call *call,
                                              const struct kl_object_records *now,
                                              const Kluis__Store__CertificatePolicy *stored,
                                              Kluis__Store__CertificatePolicy *policy)
{
    bool exportable = true;
    enum kl_status st = KL_OK;

    if (now->object != NULL) {
        st = open_version(call, now->vault, now->object, now->version, NULL, &exportable);
    }
    policy->exportable = policy->exportable && exportable && (stored == NULL || stored->exportable);
    return st;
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
    struct kl_object_records now;
    bool exportable = true;
    enum kl_status st;

    if (k == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_certificate_read_current(call, &now);
    if (st == KL_OK) {
        st = open_reused_key(call, now.vault, now.object, now.version, policy, &exportable);
    }
    /* Discard the non-exportable key, because the merge would expose it in the certificate's
     * secret. */
    if (policy->exportable && !exportable) {
        kl_pkey_free(k->key);
        k->key = NULL;
    }
    return st == KL_OK ? kl_call_new_key(call, policy->key) : st;
}

/* ---- a new version ---- */

enum kl_status kl_certificate_fill(struct kl_call *call, struct kl_certificate_version *v,
                                   bool disabled, const char *content_type,
                                   struct kl_version_new *out)
{
    const struct kl_key_call *k = kl_key_call(call);
    const struct kl_bytes leaf = kl_buf_bytes(&v->chain.der[0]);
    struct kl_certificate_facts facts;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_certificate_facts(leaf, &facts);

    st = st == KL_OK ? kl_call_level(call, &level) : st;
    st =
        st == KL_OK && level >= KL_LEVEL_20 ? kl_chain_end(call, &v->chain, &out->chain_end_s) : st;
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
    out->meta.content_type = kl_pb_text(content_type);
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
    uint32_t kept = 0;
    enum kl_status st = kl_certificate_facts(kl_buf_bytes(&v->chain.der[0]), &facts);

    if (policy->authority) {
        v->key.operations = KL_KEY_VERIFY;
        return st;
    }
    if (st != KL_OK || !facts.forbids_data) {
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
    return st;
}

/* The input of make_signed(), and storage for the version that kluis signs. */
struct signed_version {
    /* The policy to use; NULL selects the certificate's stored policy. */
    struct kl_requested_policy *requested;
    bool given; /* The policy came from the request. */
    size_t n_tags;
    Kluis__V1__Tag **tags;
    bool disabled;
    bool exportable; /* The key of the new version is exportable. */
    /* The update time of the stored policy if `requested` is a copy of it; otherwise 0. */
    uint64_t own_ms;
    uint64_t if_updated_ms;
    Kluis__Store__VersionRecord *current;
    struct kl_certificate_version version;
    struct kl_issuing issuing; /* Used if the policy has an internal issuer. */
};

/*
 * Chooses the key of the new version: the current one if the policy reuses it, otherwise a new one.
 * A reused key that is not exportable stays so, even if a stored policy says otherwise.
 */
static enum kl_status choose_key(struct kl_call *call,
                                 const Kluis__Store__CertificatePolicy *policy,
                                 const Kluis__Store__VaultRecord *vault,
                                 const Kluis__Store__ObjectRecord *object, struct signed_version *s,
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

/* Returns the start of a new certificate's validity, in Unix seconds. */
static uint64_t valid_from_s(const struct kl_call *call, uint64_t day_ms)
{
    return call->calendar_ms / 1000 - BACKDATE_S * day_ms / KL_DAY_MS;
}

static enum kl_status sign_version(struct kl_call *call,
                                   const Kluis__Store__CertificatePolicy *policy,
                                   const Kluis__Store__ObjectRecord *object,
                                   struct signed_version *s)
{
    const struct kl_renewal renewal = kl_certificate_renewal(object, s->current, policy);
    Kluis__Store__Span validity = KLUIS__STORE__SPAN__INIT;
    struct kl_x509_chain *chain = &s->version.chain;
    uint64_t day_ms = 0, until_s;
    enum kl_status st = kl_call_day(call, &day_ms);

    if (st != KL_OK) {
        return st;
    }
    validity.months = policy->validity_months;
    until_s = kl_span_after(call->calendar_ms, &validity, day_ms) / 1000;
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
                                    const Kluis__Store__CertificatePolicy *policy,
                                    struct signed_version *s, struct kl_version_new *out)
{
    const enum kl_status st = kl_issuing_begin(call, policy, &s->issuing);

    out->signer = &s->issuing.signer;
    /* Automatic renewals that all end with the CA would follow each other ever faster. */
    if (st == KL_OK && s->requested == NULL && s->current != NULL &&
        s->current->meta->attributes->expires_s >= s->issuing.limits.not_after_s) {
        const bool own =
            s->issuing.limits.not_after_s == s->issuing.ca.version->meta->attributes->expires_s;

        return kl_object_refuse(call, KL_NOT_ALLOWED, "policy.issuer",
                                "%sthe CA %s expires no later than the certificate; renew the CA",
                                own ? "" : "the chain of ", s->issuing.signer.ca);
    }
    return st;
}

/* Returns the certificate name. Every request that creates a version starts with the vault and the
 * name. */
static const char *name_of(const struct kl_call *call)
{
    return ((const Kluis__V1__CertificateGetRequest *)call->request)->name;
}

static enum kl_status refuse_missing_policy(struct kl_call *call)
{
    return kl_call_reason(
        call, KL_REASON_CERTIFICATE_POLICY_REQUIRED,
        kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                      "a policy is required for the first version of a certificate"));
}

static enum kl_status make_signed(struct kl_call *call, void *arg,
                                  const Kluis__Store__VaultRecord *vault,
                                  const Kluis__Store__ObjectRecord *object,
                                  struct kl_version_new *out)
{
    struct signed_version *s = arg;
    Kluis__Store__CertificatePolicy *policy = s->requested != NULL ? &s->requested->policy
                                              : object == NULL     ? NULL
                                                                   : object->certificate;
    enum kl_status st;

    if (policy == NULL || policy->key == NULL) {
        return refuse_missing_policy(call);
    }
    st = object == NULL ? kl_certificate_names(call, vault, name_of(call)) : KL_OK;
    st = st == KL_OK && object != NULL ? kl_object_version(call, object, NULL, &s->current) : st;
    if (st == KL_OK && s->given) {
        st = kl_certificate_check_reuse(call, vault, object, s->current, policy);
    }
    st = st == KL_OK && policy->internal_issuer ? begin_issuing(call, policy, s, out) : st;
    if (st == KL_OK) {
        const bool alone = s->requested != NULL && (policy->internal_issuer || policy->authority);

        st = kl_certificate_supersede(call, alone, out);
    }
    st = st == KL_OK ? choose_key(call, policy, vault, object, s, out) : st;
    st = st == KL_OK ? sign_version(call, policy, object, s) : st;
    st = st == KL_OK ? kl_certificate_pack(call, &s->version.chain, s->exportable, "policy") : st;
    st = st == KL_OK
             ? kl_certificate_fill(call, &s->version, s->disabled, policy->content_type, out)
             : st;
    st = st == KL_OK ? kl_certificate_limit_key(call, policy, object, &s->version) : st;
    if (st != KL_OK) {
        return st;
    }
    /* A renewal keeps the tags of the current version. */
    if (s->requested == NULL && s->tags == NULL && s->current != NULL) {
        out->meta.tags = s->current->meta->tags;
        out->meta.n_tags = s->current->meta->n_tags;
        out->expected_version = kl_pb_view(object->current_version);
    } else {
        kl_version_set_tags(out, s->n_tags, s->tags);
    }
    if (object != NULL && s->exportable && reuses_key(policy, s->current)) {
        /* Another version may make the key non-exportable before this one is applied. */
        out->expected_version = kl_pb_view(object->current_version);
    }
    out->if_updated_ms = s->if_updated_ms;
    out->certificate = policy;
    out->lifetime = s->requested == NULL ? NULL : &s->requested->lifetime.policy;
    out->policy_ms =
        s->requested == NULL && object != NULL ? object->certificate->updated_ms : s->own_ms;
    return reuses_key(policy, s->current) ? kl_crl_guard_key(call, out) : KL_OK;
}

/* Plans a version that kluis signs, and wipes the key of the CA before the proposal. */
static enum kl_status plan_signed(struct kl_call *call, struct signed_version *s,
                                  struct kl_plan *plan)
{
    const enum kl_status st = kl_object_make(call, make_signed, s, plan);

    kl_ca_close(&s->issuing.ca);
    kl_chain_wipe(&s->version.chain);
    return st;
}

enum kl_status kl_certificate_renew(struct kl_call *call, struct kl_plan *plan)
{
    struct signed_version s = {.requested = NULL};

    return kl_key_call(call) == NULL ? KL_NO_MEMORY : plan_signed(call, &s, plan);
}

/* Reads the certificate's stored policy, for a create request that gives none. */
static enum kl_status read_stored_policy(struct kl_call *call, const char *vault_name,
                                         const char *name, Kluis__V1__CertificatePolicy **out)
{
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_read_vault(call, vault_name, KL_WANT_LIVE, &vault);

    if (st != KL_OK) {
        return st;
    }
    st = kl_core_object(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                        KL_KIND_CERTIFICATE, name, KL_WANT_LIVE, &object);
    if (st == KL_NOT_FOUND) {
        /* Report a name conflict, such as a deleted certificate, before the missing policy. */
        st = kl_certificate_names(call, vault, name);
        return st == KL_OK ? refuse_missing_policy(call) : st;
    }
    if (st != KL_OK || object->certificate == NULL) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    *out = kl_certificate_policy_message(call->arena, object);
    return *out == NULL ? KL_NO_MEMORY : KL_OK;
}

static enum kl_status check_create(struct kl_call *call,
                                   const Kluis__V1__CertificateCreateRequest *req)
{
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK) {
        st = kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags);
    }
    return st == KL_OK && kl_key_call(call) == NULL ? KL_NO_MEMORY : st;
}

/* Checks the condition of a first version against the pending request, which has the only policy. */
static enum kl_status check_pending_time(struct kl_call *call, struct signed_version *s)
{
    const Kluis__V1__CertificateCreateRequest *req = (const void *)call->request;
    struct kl_item item;
    const enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, &item);

    s->if_updated_ms = 0;
    return st == KL_OK ? kl_item_check_time(call, &item, req->if_updated_ms) : st;
}

enum kl_status kl_plan_certificate_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateCreateRequest *req = (const void *)call->request;
    Kluis__V1__CertificatePolicy *own = NULL;
    struct kl_object_records now = {NULL, NULL, NULL};
    struct kl_requested_policy requested;
    struct signed_version s = {.requested = &requested,
                               .given = req->policy != NULL,
                               .n_tags = req->n_tags,
                               .tags = req->tags,
                               .disabled = req->disabled,
                               .if_updated_ms = req->if_updated_ms};
    enum kl_status st = check_create(call, req);

    if (st == KL_OK && req->policy == NULL) {
        st = read_stored_policy(call, req->vault, req->name, &own);
        s.own_ms = st == KL_OK ? own->updated_ms : 0;
    }
    if (st == KL_OK) {
        st = kl_field_certificate(call, req->policy != NULL ? req->policy : own, true, &requested);
    }
    if (st == KL_OK && req->policy != NULL) {
        st = kl_certificate_check_values(call, &requested.policy);
    }
    st = st == KL_OK ? kl_certificate_read_current(call, &now) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_certificate_inherit_names(now.object, &requested.policy);
    requested.policy.ca = requested.policy.authority;
    requested.policy.preserve_order = req->preserve_order;
    if (kl_certificate_is_signed_here(&requested.policy)) {
        st = now.object == NULL ? check_pending_time(call, &s) : KL_OK;
        return st == KL_OK ? plan_signed(call, &s, plan) : st;
    }
    return req->if_updated_ms == 0
               ? kl_certificate_ask(call, &requested, plan)
               : kl_call_field(call, KL_INVALID_ARGUMENT, "policy.issuer",
                               "a conditional request needs the issuer Self or an internal one");
}

/* ---- import ---- */

struct import {
    struct kl_requested_policy *requested;
    bool preserve_order;
    bool keeps_issuer; /* The policy has its internal issuer from the stored one. */
    struct kl_certificate_version version;
};

/* Returns the policy that the import asks for, or NULL. */
static const Kluis__V1__CertificatePolicy *given_policy(const struct kl_call *call)
{
    const Kluis__V1__CertificateImportRequest *req = (const void *)call->request;

    return req->keep_policy ? NULL : req->policy;
}

/* Keeps the current key non-exportable when the file holds that same key again. */
static enum kl_status keep_unexportable(struct kl_call *call,
                                        const Kluis__Store__VaultRecord *vault,
                                        const Kluis__Store__ObjectRecord *object,
                                        Kluis__Store__CertificatePolicy *policy)
{
    Kluis__Store__VersionRecord *current = NULL;
    bool exportable = true;
    enum kl_status st = kl_object_version(call, object, NULL, &current);

    if (st == KL_OK && current->meta->key != NULL &&
        kl_key_part_eq(current->meta->key, kl_pkey_public(kl_key_call(call)->key))) {
        st = open_version(call, vault, object, current, NULL, &exportable);
    }
    policy->exportable = exportable;
    return st == KL_OK && !exportable && given_policy(call) != NULL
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

    if (object != NULL && i->requested->policy.exportable) {
        st = keep_unexportable(call, vault, object, &i->requested->policy);
        out->expected_version = kl_pb_view(object->current_version);
    }
    st = st == KL_OK ? kl_certificate_supersede(call, false, out) : st;
    st = st == KL_OK
             ? kl_certificate_pack(call, &i->version.chain, i->requested->policy.exportable, "file")
             : st;
    st = st == KL_OK ? kl_certificate_fill(call, &i->version, req->disabled,
                                           i->requested->policy.content_type, out)
                     : st;
    st = st == KL_OK ? kl_certificate_limit_key(call, &i->requested->policy, object, &i->version)
                     : st;
    if (st == KL_OK) {
        st = kl_crl_admit_key(call, vault, object, out, "file",
                              "the key in this file was revoked as compromised; import a "
                              "certificate with another key");
    }
    kl_version_set_tags(out, req->n_tags, req->tags);
    out->certificate = &i->requested->policy;
    out->lifetime = &i->requested->lifetime.policy;
    return st;
}

/* Takes from the stored policy what the imported certificate cannot describe. */
static enum kl_status keep_policy(struct kl_call *call, struct import *i,
                                  Kluis__V1__CertificatePolicy *out)
{
    const Kluis__V1__CertificatePolicy *stored;
    struct kl_certificate_facts facts;
    const Kluis__Store__ObjectRecord *object = NULL;
    struct kl_object_records now;
    enum kl_status st = kl_certificate_read_policies(call, &now, &object);

    if (st != KL_OK || object == NULL) {
        return st;
    }
    stored = kl_certificate_policy_message(call->arena, object);
    st = stored == NULL ? KL_NO_MEMORY
                        : kl_certificate_facts(kl_buf_bytes(&i->version.chain.der[0]), &facts);
    if (st != KL_OK) {
        return st;
    }
    /* A renewal must not replace the certificate of a CA with a self-signed one. */
    if (facts.self_issued || !kl_certificate_is_self(object->certificate)) {
        out->issuer = stored->issuer;
    }
    i->keeps_issuer = object->certificate->internal_issuer;
    out->keep_not_exportable = true;
    out->reuse_key = stored->reuse_key;
    out->content_type = stored->content_type;
    out->certificate_type = stored->certificate_type;
    out->transparency = stored->transparency;
    out->actions = stored->actions;
    out->n_actions = stored->n_actions;
    i->preserve_order = i->preserve_order || object->certificate->preserve_order;
    return KL_OK;
}

/* Chooses the policy for an import, with defaults filled in. The issuer defaults to "Unknown", so
 * that an external CA signs the next version too. */
static enum kl_status import_policy(struct kl_call *call, struct import *i, bool pkcs12,
                                    Kluis__V1__CertificatePolicy *out)
{
    static const Kluis__V1__CertificatePolicy none = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    const Kluis__V1__CertificateImportRequest *req = (const void *)call->request;

    *out = given_policy(call) == NULL ? none : *req->policy;
    if (out->issuer[0] == 0) {
        out->issuer = kl_pb_text("Unknown");
    }
    if (out->content_type[0] == 0 && !pkcs12) {
        out->content_type = kl_pb_text(KL_PEM_TYPE);
    }
    return req->keep_policy ? keep_policy(call, i, out) : KL_OK;
}

/* Completes the policy from the imported certificate. A strict policy keeps the key that it asks
 * for, unless it names only the type of the imported key, or wants renewals to reuse that key. */
static enum kl_status complete_policy(struct kl_call *call, const struct import *i,
                                      const Kluis__V1__CertificatePolicy *asked)
{
    const Kluis__Store__KeyPart *imported = kl_pkey_public(kl_key_call(call)->key);
    struct kl_requested_policy *r = i->requested;
    char *curve_written = r->policy.curve_written;
    const bool sized = r->key.type == KL_KEY_EC ? asked->curve[0] != 0 : asked->key_size != 0;
    const enum kl_status st = kl_certificate_policy_complete(
        call->arena, kl_buf_bytes(&i->version.chain.der[0]), imported, &r->policy);

    if (asked->strict && !asked->reuse_key &&
        (sized || (asked->key_type[0] != 0 && r->key.type != imported->type))) {
        r->policy.key = &r->key;
        r->policy.curve_written = curve_written;
    }
    return st;
}

enum kl_status kl_plan_certificate_import(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateImportRequest *req = (const void *)call->request;
    const bool given = req->has_password || req->password[0] != 0;
    struct kl_requested_policy requested = {.policy = KLUIS__STORE__CERTIFICATE_POLICY__INIT};
    Kluis__V1__CertificatePolicy asked;
    struct import i = {.requested = &requested, .preserve_order = req->preserve_order};
    struct kl_flaw flaw = {.field = ""};
    struct kl_key_call *k = kl_key_call(call);
    bool pkcs12 = false;
    enum kl_status st = k == NULL ? KL_NO_MEMORY : kl_field_object(call, req->vault, req->name);

    st = st == KL_OK ? kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags) : st;
    if (st == KL_OK) {
        st = kl_certificate_read(kl_pb_view(req->file), given ? req->password : NULL, &k->key,
                                 &i.version.chain, &pkcs12, &flaw);
        st = kl_call_flaw(call, st, &flaw);
    }
    if (st != KL_OK) {
        return st;
    }
    st = import_policy(call, &i, pkcs12, &asked);
    st = st == KL_OK ? kl_field_certificate(call, &asked, false, &requested) : st;
    if (st == KL_OK && requested.policy.authority) {
        st = kl_call_field(call, KL_NOT_ALLOWED, "name",
                           "the certificate is a CA, whose keys are created only inside kluis; "
                           "import under another name");
    }
    st = st == KL_OK ? kl_certificate_check_values(call, &requested.policy) : st;
    requested.policy.preserve_order = i.version.chain.preserve = i.preserve_order;
    st = st == KL_OK ? complete_policy(call, &i, &asked) : st;
    /* Validate the completed policy, because later versions are created from it. */
    if (st == KL_OK && given_policy(call) != NULL) {
        st = kl_call_flaw(call, kl_certificate_check(&requested.policy, false, &flaw), &flaw);
    }
    st = st == KL_OK ? kl_issuer_check_policy(call, &requested.policy) : st;
    if (i.keeps_issuer && (st == KL_FORBIDDEN || st == KL_INVALID_ARGUMENT)) {
        st = kl_object_refuse(call, st, "policy",
                              "the new version cannot keep its issuer (%.130s); import it with a "
                              "policy that names another issuer",
                              call->explanation);
    }
    st = st == KL_OK ? kl_object_make(call, make_imported, &i, plan) : st;
    kl_chain_wipe(&i.version.chain);
    return st;
}
