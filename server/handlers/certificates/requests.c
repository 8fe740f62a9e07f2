/*
 * Handles signing requests for certificates that an external CA signs. A request is stored as an
 * item of the vault until the signed chain is merged. Its private key is encrypted under a key of
 * its own and does not leave the cluster while the request is pending.
 */
#include "server/handlers/certificates/certificates.h"

#include "server/crypto/private.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/certificates/crl.h"

#include <stdio.h>

/* ---- conversion to API messages ---- */

/* Returns a message that has only the names and the status, or NULL if memory runs out. */
static Kluis__V1__CertificateRequest *request_message(struct kl_arena *arena, const char *vault,
                                                      const char *name, const char *status)
{
    Kluis__V1__CertificateRequest *r =
        kl_arena_message(arena, &kluis__v1__certificate_request__descriptor);

    if (r != NULL) {
        r->vault = kl_arena_text(arena, vault);
        r->name = kl_arena_text(arena, name);
        r->status = kl_arena_text(arena, status);
        r->cancelled = strcmp(status, "cancelled") == 0;
    }
    return r;
}

static enum kl_status waiting_message(struct kl_arena *arena, const char *vault, const char *name,
                                      uint64_t created_ms,
                                      const Kluis__Item__CertificateRequest *value,
                                      Kluis__V1__CertificateRequest **out)
{
    Kluis__V1__CertificateRequest *r =
        request_message(arena, vault, name, value->cancelled ? "cancelled" : "inProgress");
    const char *details =
        value->cancelled
            ? "The request was cancelled and cannot be merged. Delete it, then create another one."
        : value->automatic
            ? "AutoRenew created the request. Have it signed, and merge the certificate with its "
              "chain."
            : "Have the request signed, and merge the certificate with its chain.";

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->status_details = kl_arena_text(arena, details);
    r->issuer = kl_arena_text(arena, value->certificate->issuer);
    r->csr = kl_arena_bytes(arena, kl_pb_view(value->csr));
    r->created_ms = created_ms;
    r->preserve_order = value->certificate->preserve_order;
    *out = r;
    return kl_id_text(arena, value->request_id, &r->request_id);
}

static enum kl_status answer_waiting(struct kl_call *call, const char *vault, const char *name,
                                     uint64_t created_ms,
                                     const Kluis__Item__CertificateRequest *value)
{
    Kluis__V1__CertificateRequest *message = NULL;
    enum kl_status st = waiting_message(
        call->arena, vault, name, created_ms != 0 ? created_ms : call->time_ms, value, &message);

    return st == KL_OK ? kl_respond(call, "request", message) : st;
}

/* ---- creating a request ---- */

/* Encrypts the call's private key under a new object key. */
static enum kl_status seal_key(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               uint8_t ids[2][KL_ID_LEN], struct kl_buf *wrapped,
                               struct kl_buf *sealed)
{
    uint8_t *packed = NULL;
    size_t n = 0;
    enum kl_status st = kl_pkey_pack(kl_key_call(call)->key, &packed, &n);

    st = st == KL_OK
             ? kl_item_seal(call, vault, ids[0], ids[1], kl_bytes_of(packed, n), wrapped, sealed)
             : st;
    kl_private_free(packed, n);
    return st;
}

/* Decrypts the key of a request into the call, which must have no key yet. */
static enum kl_status open_key(struct kl_call *call, const struct kl_item *item)
{
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;
    const struct kl_identity id = {
        .vault_id = kl_pb_view(item->vault->vault_id),
        .object_id = kl_pb_view(value->object_id),
        .version_id = kl_pb_view(value->version_id),
        .kind = KL_KIND_CERTIFICATE,
    };
    const size_t n = value->sealed.len <= KL_CIPHERTEXT_OVERHEAD
                         ? 0
                         : value->sealed.len - KL_CIPHERTEXT_OVERHEAD;
    uint8_t *plain = n == 0 || value->key == NULL ? NULL : kl_private_alloc(n);
    enum kl_status st = n == 0 || value->key == NULL ? KL_CORRUPT : KL_NO_MEMORY;

    if (plain != NULL) {
        st = kl_payload_open_at(call->keyring, &id, kl_pb_view(item->vault->wrapped_key),
                                kl_pb_view(value->wrapped_key), kl_pb_view(value->sealed), plain);
        st = st == KL_OK ? kl_call_curve_allowed(call, value->key) : st;
        st = st == KL_OK
                 ? kl_pkey_unpack(kl_bytes_of(plain, n), value->key->type, &kl_key_call(call)->key)
                 : st;
    }
    kl_private_free(plain, n);
    return st;
}

/* Returns true if `id` identifies the item that the command with this result created. */
static bool is_made(const Kluis__Log__CommandResult *result, const ProtobufCBinaryData *id)
{
    return result->version != NULL &&
           kl_bytes_eq(kl_pb_view(result->version->version_id), kl_pb_view(*id));
}

/* Finishes the creation of a signing request. If a concurrent copy of this call created the request
 * first, the call is planned again, so that both copies return the same request. */
static enum kl_status request_done(struct kl_call *call, enum kl_status status,
                                   struct kl_bytes packed, struct kl_plan *plan)
{
    const Kluis__V1__CertificateCreateResponse *r = (const void *)call->response;
    Kluis__Log__CommandResult *result = NULL;
    uint8_t id[KL_ID_LEN] = {0};
    const ProtobufCBinaryData shown = {sizeof id, id};
    enum kl_status st = kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_CHANGED ||
        (st == KL_OK && (kl_hex_decode(r->request->request_id, id, sizeof id) != KL_OK ||
                         !is_made(result, &shown)))) {
        plan->step = KL_STEP_AGAIN;
        st = KL_OK;
    }
    return st;
}

static enum kl_status make_csr(struct kl_call *call, const Kluis__Store__CertificatePolicy *policy,
                               struct kl_buf *csr)
{
    struct kl_object_records now;
    enum kl_status st = kl_certificate_read_current(call, &now);

    if (st == KL_OK) {
        const struct kl_renewal renewal = kl_certificate_renewal(now.object, now.version, policy);

        st = kl_certificate_csr(policy, &renewal, kl_key_call(call)->key, csr);
    }
    return st;
}

/* Runs the lifetime action again once its request is stored, so that the action is marked as done. */
static enum kl_status renewal_asked(struct kl_call *call, enum kl_status status,
                                    struct kl_bytes packed, struct kl_plan *plan)
{
    const enum kl_status st = kl_item_done(call, status, packed, plan);

    plan->step = st == KL_OK ? KL_STEP_AGAIN : plan->step;
    return st;
}

/* Plans to store a request for the call's key. `value` has the policies, the tags and the flags. */
static enum kl_status propose_request(struct kl_call *call, const char *name,
                                      const struct kl_item *item,
                                      Kluis__Item__CertificateRequest value, struct kl_plan *plan)
{
    Kluis__Store__KeyPart part = *kl_pkey_public(kl_key_call(call)->key);
    struct kl_buf csr = KL_BUF(KL_KEY_FILE_MAX);
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    struct kl_buf sealed = KL_BUF(KL_SEALED_MAX);
    /* ids[0] is the object id. ids[1] is the request's id, which becomes the version id at the
     * merge. */
    uint8_t ids[2][KL_ID_LEN];
    enum kl_status st = call->entropy->fill(call->entropy->ctx, ids[0], sizeof ids);

    st = st == KL_OK ? make_csr(call, value.certificate, &csr) : st;
    st = st == KL_OK ? seal_key(call, item->vault, ids, &wrapped, &sealed) : st;
    if (st == KL_OK) {
        value.csr = kl_pb_data(kl_buf_bytes(&csr));
        value.object_id = kl_pb_data(kl_bytes_of(ids[0], KL_ID_LEN));
        value.version_id = kl_pb_data(kl_bytes_of(ids[1], KL_ID_LEN));
        value.wrapped_key = kl_pb_data(kl_buf_bytes(&wrapped));
        value.sealed = kl_pb_data(kl_buf_bytes(&sealed));
        value.key = &part;
        value.request_id = kl_pb_data(kl_bytes_of(ids[1], KL_ID_LEN));
        st = value.automatic ? KL_OK : answer_waiting(call, item->vault->name, name, 0, &value);
    }
    st = st == KL_OK ? kl_item_put(call, item, KL_ITEM_REQUEST, name, ids[1], &value.base,
                                   value.automatic ? renewal_asked : request_done, plan)
                     : st;
    kl_buf_wipe(&csr);
    kl_buf_wipe(&wrapped);
    kl_buf_wipe(&sealed);
    return st;
}

enum kl_status kl_certificate_names(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                    const char *name)
{
    static const struct {
        uint32_t kind;
        const char *what;
    } kinds[] = {
        {KL_KIND_CERTIFICATE, "certificate"}, {KL_KIND_KEY, "key"}, {KL_KIND_SECRET, "secret"}};

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        Kluis__Store__ObjectRecord *object = NULL;
        enum kl_status st =
            kl_core_object(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                           kinds[i].kind, name, KL_WANT_ANY, &object);
        bool deleted = st == KL_OK && object->deleted_ms != 0;

        if (deleted) {
            return kl_call_reason(call, kl_deleted_reason(kinds[i].kind),
                                  kl_object_refuse(call, KL_DELETED, "name",
                                                   "recover or purge the deleted %s first",
                                                   kinds[i].what));
        }
        if (st == KL_OK) {
            return i == 0
                       ? KL_OK
                       : kl_call_reason(
                             call,
                             kinds[i].kind == KL_KIND_KEY ? KL_REASON_KEY_EXISTS
                                                          : KL_REASON_SECRET_EXISTS,
                             kl_object_refuse(
                                 call, KL_ALREADY_EXISTS, "name",
                                 "choose a name for which there is no %s yet; a certificate also "
                                 "uses its name for its own key and secret",
                                 kinds[i].what));
        }
        if (st != KL_NOT_FOUND) {
            return st;
        }
    }
    return KL_OK;
}

enum kl_status kl_certificate_waits(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                    const char *name)
{
    Kluis__Store__ItemRecord *item = NULL;
    enum kl_status st = kl_core_item(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                                     KL_ITEM_REQUEST, name, &item);

    return st == KL_NOT_FOUND ? KL_OK
           : st == KL_OK
               ? kl_call_reason(
                     call, KL_REASON_CERTIFICATE_PENDING,
                     kl_object_refuse(
                         call, KL_ALREADY_EXISTS, "blob",
                         "the name is taken by the certificate %s, which waits to be signed", name))
               : st;
}

enum kl_status kl_certificate_find_issuer(struct kl_call *call,
                                          const Kluis__Store__CertificatePolicy *policy,
                                          struct kl_item *out)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;
    enum kl_status st;

    *out = (struct kl_item){NULL, NULL, NULL};
    if (kl_certificate_is_self(policy) || strcmp(policy->issuer, "Unknown") == 0) {
        return KL_OK;
    }
    st = kl_item_read(call, req->vault, KL_ITEM_ISSUER, policy->issuer, out);
    return st == KL_OK && out->record == NULL
               ? kl_call_field(
                     call, KL_INVALID_ARGUMENT, "policy.issuer",
                     "the issuer must be Self, Unknown, or the name of an issuer of this vault")
               : st;
}

/* Checks that the policy's issuer is "Unknown" or an enabled issuer of the vault. */
static enum kl_status check_issuer(struct kl_call *call,
                                   const Kluis__Store__CertificatePolicy *policy)
{
    struct kl_item issuer;
    enum kl_status st = kl_certificate_find_issuer(call, policy, &issuer);

    if (st == KL_OK && issuer.record != NULL &&
        ((const Kluis__Item__Issuer *)issuer.value)->disabled) {
        st = kl_call_field(call, KL_NOT_ALLOWED, "policy.issuer",
                           "the issuer is disabled; enable it or choose another issuer");
    }
    return st;
}

/* Answers a retry with the signing request that the first attempt created, if it still exists. */
static enum kl_status answer_again(struct kl_call *call, const struct kl_item *item,
                                   struct kl_bytes stored)
{
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, KL_OK, stored, &result);

    if (st == KL_OK && (value == NULL || !is_made(result, &value->request_id))) {
        st = kl_call_field(
            call, KL_NOT_FOUND, "name",
            "the signing request that this call created has already been merged or deleted");
    }
    return st == KL_OK ? answer_waiting(call, item->vault->name, item->record->name,
                                        item->record->created_ms, value)
                       : st;
}

/* Returns KL_ALREADY_EXISTS if the item is a request that AutoRenew did not create. */
static enum kl_status check_replaceable(struct kl_call *call, const struct kl_item *item)
{
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;

    return value == NULL || value->automatic
               ? KL_OK
               : kl_call_reason(call, KL_REASON_CERTIFICATE_PENDING,
                                kl_call_field(call, KL_ALREADY_EXISTS, "name",
                                              "this certificate waits to be signed; merge or "
                                              "delete that request first"));
}

/* Chooses the key of a request that replaces `item`. It takes over the new key of an automatic
 * request if the policy allows that, because that CSR may already be at the CA. */
static enum kl_status choose_key(struct kl_call *call, const struct kl_item *item,
                                 const Kluis__Store__CertificatePolicy *policy)
{
    const Kluis__Item__CertificateRequest *old = (const void *)item->value;

    if (old == NULL || old->cancelled || old->key == NULL || old->certificate->reuse_key ||
        policy->reuse_key || (policy->exportable && !old->certificate->exportable) ||
        old->key->type != policy->key->type || old->key->bits != policy->key->bits ||
        old->key->curve != policy->key->curve) {
        return kl_certificate_request_key(call, policy);
    }
    kl_pkey_free(kl_key_call(call)->key);
    kl_key_call(call)->key = NULL;
    return open_key(call, item);
}

enum kl_status kl_certificate_ask(struct kl_call *call, struct kl_requested_policy *requested,
                                  struct kl_plan *plan)
{
    const Kluis__V1__CertificateCreateRequest *req = (const void *)call->request;
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    Kluis__Item__CertificateRequest value = KLUIS__ITEM__CERTIFICATE_REQUEST__INIT;
    struct kl_item item;
    struct kl_tag_list list;
    enum kl_status st = check_issuer(call, &requested->policy);

    st = st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, &item) : st;
    if (st != KL_OK) {
        return st;
    }
    if (kl_result_stored(call, &stored) == KL_OK) {
        plan->step = KL_STEP_REPLY;
        st = answer_again(call, &item, kl_buf_bytes(&stored));
        kl_buf_wipe(&stored);
        return st;
    }
    kl_tag_list_fill(&list, req->n_tags, req->tags);
    value.certificate = &requested->policy;
    value.lifetime = &requested->lifetime.policy;
    value.tags = list.ptrs;
    value.n_tags = req->n_tags;
    value.disabled = req->disabled;
    st = kl_certificate_names(call, item.vault, req->name);
    st = st == KL_OK ? check_replaceable(call, &item) : st;
    st = st == KL_OK ? choose_key(call, &item, &requested->policy) : st;
    return st == KL_OK ? propose_request(call, req->name, &item, value, plan) : st;
}

enum kl_status kl_certificate_ask_renewal(struct kl_call *call, struct kl_plan *plan, bool *planned)
{
    const Kluis__V1__ActRequest *req = (const void *)call->request;
    Kluis__Item__CertificateRequest value = KLUIS__ITEM__CERTIFICATE_REQUEST__INIT;
    struct kl_item item = {NULL, NULL, NULL};
    struct kl_object_records now;
    enum kl_status st = kl_certificate_read_current(call, &now);

    st = st == KL_OK && (now.version == NULL || now.object->certificate->key == NULL) ? KL_CORRUPT
                                                                                      : st;
    st = st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, &item) : st;
    *planned = st == KL_OK && item.record == NULL;
    if (*planned) {
        value.certificate = now.object->certificate;
        value.certificate->ca = value.certificate->authority;
        value.lifetime = now.object->lifetime;
        value.tags = now.version->meta->tags;
        value.n_tags = now.version->meta->n_tags;
        value.automatic = true;
        st = kl_certificate_request_key(call, value.certificate);
        st = st == KL_OK
                 ? propose_request(call, kl_object_name(now.object, req->name), &item, value, plan)
                 : st;
    }
    return st;
}

enum kl_status kl_certificate_supersede(struct kl_call *call, bool alone,
                                        struct kl_version_new *out)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;
    struct kl_item item;
    enum kl_status st = kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, &item);
    const Kluis__Item__CertificateRequest *value = (const void *)item.value;

    st = st == KL_OK && alone ? check_replaceable(call, &item) : st;
    if (st == KL_OK && value != NULL && value->automatic && item.record->item_id.len == KL_ID_LEN) {
        out->ends_item = kl_pb_view(item.record->item_id);
        out->supersedes_item = true;
    }
    return st;
}

/* ---- reading, cancelling and deleting requests ---- */

/* Regenerates the CSR of the current version from its key and the policy, because completed
 * requests are not stored. The CSR stays empty if the policy is not valid for a new certificate, as
 * can happen after an import. */
static enum kl_status completed_csr(struct kl_call *call, const struct kl_object_records *found,
                                    ProtobufCBinaryData *out)
{
    const Kluis__Store__CertificatePolicy *policy = found->object->certificate;
    const struct kl_renewal renewal = kl_certificate_renewal(found->object, found->version, policy);
    struct kl_buf csr = KL_BUF(KL_KEY_FILE_MAX);
    struct kl_pkey *key = NULL;
    const enum kl_status st =
        kl_certificate_open_key(call, found->vault, found->object, found->version, &key);

    if (st == KL_OK && policy != NULL && kl_certificate_csr(policy, &renewal, key, &csr) == KL_OK) {
        *out = kl_arena_take(call->arena, &csr);
    }
    kl_buf_wipe(&csr);
    kl_pkey_free(key);
    return st;
}

/* Answers with the completed request of the current version, and returns that version's id. */
static enum kl_status answer_completed(struct kl_call *call, const char *name,
                                       ProtobufCBinaryData *version_id)
{
    struct kl_object_records found;
    enum kl_status st = kl_requested_object(call, KL_WANT_LIVE, &found);
    const Kluis__Store__ObjectRecord *object = found.object;
    Kluis__V1__CertificateRequest *r;

    if (st == KL_NOT_FOUND || (st == KL_OK && kl_bytes_eq(kl_pb_view(object->request_deleted),
                                                          kl_pb_view(object->current_version)))) {
        return kl_call_field(call, KL_NOT_FOUND, "name",
                             "no certificate of this name has a signing request");
    }
    st = st == KL_OK ? kl_object_version(call, object, NULL, &found.version) : st;
    if (st != KL_OK) {
        return st;
    }
    r = request_message(call->arena, found.vault->name, kl_object_name(object, name), "completed");
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    if (object->certificate != NULL) {
        r->issuer = kl_arena_text(call->arena, object->certificate->issuer);
        r->preserve_order = object->certificate->preserve_order;
    }
    *version_id = object->current_version;
    st = completed_csr(call, &found, &r->csr);
    st = st == KL_OK ? kl_id_text(call->arena, *version_id, &r->request_id) : st;
    return st == KL_OK ? kl_respond(call, "request", r) : st;
}

/* Validates the certificate name and reads its signing request into *item. */
static enum kl_status read_request(struct kl_call *call, struct kl_item *item)
{
    const Kluis__V1__CertificateGetRequestRequest *req = (const void *)call->request;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    *item = (struct kl_item){NULL, NULL, NULL};
    return st == KL_OK ? kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, item) : st;
}

/* Returns KL_DELETED if the request belongs to a deleted certificate. */
static enum kl_status check_live(struct kl_call *call, const struct kl_item *item)
{
    const enum kl_status st =
        kl_object_exists(call, item->vault, item->record->name, KL_WANT_DELETED);

    return st == KL_OK ? KL_DELETED : st == KL_NOT_FOUND ? KL_OK : st;
}

/* Does the same as read_request(), but finds no request while its certificate is deleted. */
static enum kl_status read_live_request(struct kl_call *call, struct kl_item *item)
{
    enum kl_status st = read_request(call, item);

    st = st == KL_OK && item->record != NULL ? check_live(call, item) : st;
    if (st == KL_DELETED) {
        *item = (struct kl_item){NULL, NULL, NULL};
        st = KL_OK;
    }
    return st;
}

static enum kl_status answer_item(struct kl_call *call, const struct kl_item *item)
{
    return answer_waiting(call, item->vault->name, item->record->name, item->record->created_ms,
                          (const void *)item->value);
}

static enum kl_status none_waits(struct kl_call *call)
{
    return kl_call_field(call, KL_NOT_FOUND, "name",
                         "this certificate has no pending signing request");
}

enum kl_status kl_plan_certificate_get_request(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateGetRequestRequest *req = (const void *)call->request;
    ProtobufCBinaryData version_id;
    struct kl_item item;
    const enum kl_status st = read_live_request(call, &item);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    return item.record != NULL ? answer_item(call, &item)
                               : answer_completed(call, req->name, &version_id);
}

static enum kl_status add_request(void *arg, const struct kl_item *item)
{
    struct kl_call *call = arg;
    Kluis__V1__CertificateListRequestsResponse *r = kl_response(call);
    enum kl_status st = check_live(call, item);

    if (st != KL_OK) {
        /* KL_FORBIDDEN makes the list skip the request of a deleted certificate. */
        return st == KL_DELETED ? KL_FORBIDDEN : st;
    }
    st = waiting_message(call->arena, item->vault->name, item->record->name,
                         item->record->created_ms, (const void *)item->value,
                         &r->requests[r->n_requests]);
    r->n_requests += st == KL_OK;
    return st;
}

enum kl_status kl_plan_certificate_list_requests(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateListRequestsRequest *req = (const void *)call->request;
    Kluis__V1__CertificateListRequestsResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->requests = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->requests);
    }
    return r == NULL || r->requests == NULL
               ? KL_NO_MEMORY
               : kl_item_list(call, req->vault, KL_ITEM_REQUEST, req->page_size, req->page_token,
                              add_request, call, &r->next_page_token);
}

enum kl_status kl_plan_certificate_cancel_request(struct kl_call *call, struct kl_plan *plan)
{
    uint8_t id[KL_ID_LEN];
    struct kl_item item;
    enum kl_status st = read_live_request(call, &item);

    st = st == KL_OK ? call->entropy->fill(call->entropy->ctx, id, sizeof id) : st;
    if (st == KL_OK && item.record == NULL) {
        st = none_waits(call);
    }
    if (st == KL_OK) {
        Kluis__Item__CertificateRequest *value = (void *)item.value;

        value->cancelled = true;
        st = answer_item(call, &item);
        st = st == KL_OK ? kl_item_put(call, &item, KL_ITEM_REQUEST, item.record->name, id,
                                       item.value, kl_item_done, plan)
                         : st;
    }
    return st;
}

/* Answers the retry of a deletion. The request no longer exists, so the response holds only the
 * names and the status. */
static enum kl_status answer_deleted(struct kl_call *call)
{
    const Kluis__V1__CertificateDeleteRequestRequest *req = (const void *)call->request;
    Kluis__V1__CertificateRequest *r =
        request_message(call->arena, req->vault, req->name, "cancelled");

    return kl_respond(call, "request", r);
}

/* A completed request is not stored, so the certificate records that it was deleted. */
static enum kl_status delete_completed(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateDeleteRequestRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectPolicy op = KLUIS__LOG__OBJECT_POLICY__INIT;
    const enum kl_status st = answer_completed(call, req->name, &op.request_deleted);

    op.kind = KL_KIND_CERTIFICATE;
    op.vault = req->vault;
    op.name = req->name;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_POLICY;
    command.object_policy = &op;
    return st == KL_OK ? kl_plan_propose(call, &command, false, kl_item_done, plan) : st;
}

/* Tells the caller where the request stays, unless apply will drop it (core/apply/pending.h).
 * Below feature level 20, apply destroys its key, so a vault that restricts purges refuses. */
static enum kl_status name_kept_request(struct kl_call *call, const struct kl_item *item)
{
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;
    Kluis__V1__CertificateDeleteRequestResponse *r = kl_response(call);
    char name[KL_OBJECT_NAME_MAX + 1], text[KL_OBJECT_NAME_MAX + 128];
    struct kl_object_records now;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_call_level(call, &level);

    if (st != KL_OK || value->key == NULL) {
        return st;
    }
    st = kl_certificate_read_current(call, &now);
    if (st != KL_OK || (now.version != NULL && now.version->meta->key != NULL &&
                        kl_key_part_eq(now.version->meta->key, value->key))) {
        return st;
    }
    if (level < KL_LEVEL_20) {
        return item->vault->purge_protection || item->vault->purge_approvals != 0
                   ? kl_call_needs_level(call, KL_LEVEL_20)
                   : KL_OK;
    }
    kl_core_kept_request_name(item->record, name);
    (void)snprintf(text, sizeof text,
                   "The request and its key can be recovered as the deleted certificate %s.", name);
    r->request->status_details = kl_arena_text(call->arena, text);
    return KL_OK;
}

enum kl_status kl_plan_certificate_delete_request(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateDeleteRequestRequest *req = (const void *)call->request;
    struct kl_item item;
    enum kl_status st = read_live_request(call, &item);

    if (st == KL_OK && item.record == NULL) {
        plan->step = KL_STEP_REPLY;
        st = kl_call_is_retry(call) ? answer_deleted(call)
             : req->also_completed  ? delete_completed(call, plan)
                                    : none_waits(call);
    } else if (st == KL_OK) {
        st = answer_item(call, &item);
        if (st == KL_OK) {
            st = name_kept_request(call, &item);
        }
        st = st == KL_OK ? kl_item_delete(call, &item, kl_item_done, plan) : st;
    }
    return st;
}

/* ---- merging ---- */

struct merge {
    const struct kl_item *item;
    struct kl_certificate_version version;
};

static enum kl_status read_chain(struct kl_call *call, const struct kl_item *item,
                                 struct kl_x509_chain *chain)
{
    const Kluis__V1__CertificateMergeRequest *req = (const void *)call->request;
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;
    struct kl_flaw flaw = {.field = ""};
    enum kl_status st = req->n_files == 0
                            ? kl_flaw(&flaw, KL_INVALID_ARGUMENT, "files",
                                      "the signed certificate and its chain are required")
                            : KL_OK;

    for (size_t i = 0; st == KL_OK && i < req->n_files; i++) {
        st = kl_chain_read(kl_pb_view(req->files[i]), chain, &flaw);
    }
    chain->preserve = value->certificate->preserve_order;
    st = st == KL_OK ? kl_chain_order(chain, value->key, &flaw) : st;
    st = st == KL_OK ? kl_chain_check_rest(chain, &flaw) : st;
    st = st == KL_OK && value->certificate->authority
             ? kl_issuance_check_ca(chain, call->calendar_ms / 1000, &flaw)
             : st;
    if (strcmp(flaw.field, "file") == 0) {
        (void)snprintf(flaw.field, sizeof flaw.field, "files");
    }
    return kl_call_flaw(call, st, &flaw);
}

static enum kl_status make_merged(struct kl_call *call, void *arg,
                                  const Kluis__Store__VaultRecord *vault,
                                  const Kluis__Store__ObjectRecord *object,
                                  struct kl_version_new *out)
{
    const Kluis__V1__CertificateMergeRequest *req = (const void *)call->request;
    struct merge *m = arg;
    Kluis__Item__CertificateRequest *value = (void *)m->item->value;
    /* No caller chose the policy of an automatic request, so a stricter one since then applies. */
    const bool forbidden = value->automatic && object != NULL && object->certificate != NULL &&
                           !object->certificate->exportable;
    enum kl_status st;

    if (object != NULL && kl_is_ca(object) != (value->certificate->authority != 0)) {
        return kl_call_field(call, KL_NOT_ALLOWED, "name",
                             "only one of the certificate and its request is for a CA; delete the "
                             "request and create another");
    }
    st = kl_certificate_pack(call, &m->version.chain, value->certificate->exportable && !forbidden,
                             "files");
    st = st == KL_OK ? kl_certificate_fill(call, &m->version, value->disabled || req->disabled,
                                           value->certificate->content_type, out)
                     : st;
    st = st == KL_OK ? kl_certificate_limit_key(call, value->certificate, object, &m->version) : st;
    if (st == KL_OK) {
        /* A request may have reused a key that was revoked later. */
        st = kl_crl_admit_key(call, vault, object, out, "name",
                              "the key of this signing request was revoked as compromised; have "
                              "the signed certificate revoked, delete the request and create "
                              "another");
    }
    if (req->n_tags != 0) {
        kl_version_set_tags(out, req->n_tags, req->tags);
    } else {
        out->meta.tags = value->tags;
        out->meta.n_tags = value->n_tags;
    }
    out->meta.version_id = value->version_id;
    out->ends_item = kl_pb_view(m->item->record->item_id);
    out->certificate = value->certificate;
    out->lifetime = value->lifetime;
    /* A request that replaces an automatic one keeps that item's creation time. */
    out->policy_ms = m->item->record->updated_ms;
    return st;
}

enum kl_status kl_plan_certificate_merge(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateMergeRequest *req = (const void *)call->request;
    struct kl_item item;
    struct merge m = {.item = &item};
    enum kl_status st = read_request(call, &item);

    st = st == KL_OK ? kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags) : st;
    if (st == KL_OK && kl_key_call(call) == NULL) {
        st = KL_NO_MEMORY;
    }
    if (st == KL_OK && item.record == NULL && !kl_call_is_retry(call)) {
        /* No request is pending, and this call is not a retry of the merge that completed it. */
        st = none_waits(call);
    }
    if (st == KL_OK && item.record != NULL) {
        const Kluis__Item__CertificateRequest *value = (const void *)item.value;

        st = value->cancelled
                 ? kl_call_field(call, KL_NOT_ALLOWED, "name",
                                 "the signing request was cancelled; delete it and create another")
                 : read_chain(call, &item, &m.version.chain);
        if (st == KL_OK && kl_key_call(call)->key == NULL) {
            st = open_key(call, &item);
        }
    }
    st = st == KL_OK ? kl_object_make(call, make_merged, &m, plan) : st;
    kl_chain_wipe(&m.version.chain);
    return st;
}
