/*
 * Pending certificates: those that have a request but no version yet.
 *
 * Each plan here serves such a certificate from its request, and leaves every other certificate to
 * the ordinary plan. Get and the lists do so only if the caller sets include_pending, because
 * released programs rely on every certificate that they read having its DER.
 * A pending certificate appears as one disabled version, whose id the merged version keeps.
 * server/core/apply/pending.h describes how a deleted one is stored.
 */
#include "server/core/lifetime.h"
#include "server/core/records/conditions.h"
#include "server/handlers/certificates/authority.h"
#include "server/handlers/items.h"

#include <strings.h>

static const ProtobufCMessageDescriptor *const type = &kluis__item__certificate_request__descriptor;

/* ---- presenting a signing request as a certificate ---- */

/* Presents a signing request as a certificate object with one version. It points into the item and
 * into itself. */
struct view {
    Kluis__Store__ObjectRecord object;
    Kluis__Store__CertificatePolicy policy;
    Kluis__Store__VersionMeta meta;
    Kluis__Store__Attributes attributes;
};

static enum kl_status view_of(struct kl_call *call, const struct kl_item *item, struct view *v)
{
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;
    Kluis__Store__Span validity = KLUIS__STORE__SPAN__INIT;
    uint64_t day_ms = 0;
    enum kl_status st = value->certificate == NULL ? KL_CORRUPT : kl_call_day(call, &day_ms);

    if (st != KL_OK) {
        return st;
    }
    v->policy = *value->certificate;
    v->policy.created_ms = item->record->created_ms;
    v->policy.updated_ms = item->record->updated_ms;
    kluis__store__object_record__init(&v->object);
    v->object.name = item->record->name;
    v->object.certificate = &v->policy;
    v->object.lifetime = value->lifetime;

    /* The version is disabled until the merge. Its dates are those that the policy asks for. */
    validity.months = v->policy.validity_months;
    kluis__store__attributes__init(&v->attributes);
    v->attributes.created_ms = item->record->created_ms;
    v->attributes.updated_ms = item->record->updated_ms;
    v->attributes.not_before_s = item->record->created_ms / 1000;
    v->attributes.expires_s = kl_span_after(item->record->created_ms, &validity, day_ms) / 1000;
    /* Test clusters have short days, so the validity can round down to zero seconds. */
    if (v->attributes.expires_s <= v->attributes.not_before_s) {
        v->attributes.expires_s = v->attributes.not_before_s + 1;
    }
    kluis__store__version_meta__init(&v->meta);
    v->meta.version_id = value->request_id;
    v->meta.attributes = &v->attributes;
    v->meta.content_type = v->policy.content_type;
    v->meta.tags = value->tags;
    v->meta.n_tags = value->n_tags;
    v->meta.key = value->key;
    return KL_OK;
}

/* Converts a pending certificate for a list, which omits its policy. */
static enum kl_status list_entry(struct kl_call *call, const struct kl_item *item,
                                 Kluis__V1__Certificate **out)
{
    ProtobufCMessage *message = NULL;
    struct view v;
    enum kl_status st = view_of(call, item, &v);

    if (st == KL_OK) {
        st = kl_object_message(call, item->vault, item->record->name, &v.meta, NULL, &message);
    }
    *out = (void *)message;
    return st;
}

static enum kl_status answer_certificate(struct kl_call *call, const struct kl_item *item)
{
    struct view v;
    const enum kl_status st = view_of(call, item, &v);

    return st == KL_OK ? kl_object_respond(call, item->vault, v.object.name, &v.meta, &v.object)
                       : st;
}

static enum kl_status answer_policy(struct kl_call *call, const struct kl_item *item)
{
    struct view v;
    const enum kl_status st = view_of(call, item, &v);

    return st == KL_OK ? kl_certificate_policy_respond(call, &v.object) : st;
}

/* Reads the request of the pending certificate that the call names. Returns KL_NOT_FOUND if there
 * is none. */
static enum kl_status read_pending(struct kl_call *call, struct kl_item *item)
{
    const Kluis__V1__CertificateDeleteRequest *req = (const void *)call->request;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    /* The ordinary plan reports a missing vault, or answers a retry from the stored result. */
    st = st == KL_OK
             ? kl_core_vault(&call->read->view, call->arena, req->vault, KL_WANT_LIVE, &item->vault)
             : st;
    if (st != KL_OK) {
        return st == KL_VAULT_NOT_FOUND ? KL_NOT_FOUND : st;
    }
    st = kl_object_exists(call, item->vault, req->name, KL_WANT_ANY);
    if (st != KL_NOT_FOUND) {
        return st == KL_OK ? KL_NOT_FOUND : st;
    }
    st = kl_item_read(call, req->vault, KL_ITEM_REQUEST, req->name, item);
    return st == KL_OK && item->record == NULL ? KL_NOT_FOUND : st;
}

typedef enum kl_status (*ordinary_fn)(struct kl_call *call, struct kl_plan *plan);
typedef enum kl_status (*pending_fn)(struct kl_call *call, struct kl_item *item,
                                     struct kl_plan *plan);

/* Plans the call with `pending` if it names a pending certificate, and otherwise with
 * `ordinary`. */
static enum kl_status choose(struct kl_call *call, pending_fn pending, ordinary_fn ordinary,
                             struct kl_plan *plan)
{
    struct kl_item item = {NULL, NULL, NULL};
    enum kl_status st = read_pending(call, &item);

    if (st == KL_OK) {
        plan->step = KL_STEP_REPLY;
        return pending(call, &item, plan);
    }
    return st == KL_NOT_FOUND ? ordinary(call, plan) : st;
}

static enum kl_status check_version(struct kl_call *call, const struct kl_item *item,
                                    const char *version)
{
    const Kluis__Item__CertificateRequest *value = (const void *)item->value;
    uint8_t id[KL_ID_LEN];
    bool given = false;
    enum kl_status st = kl_field_version(call, version, id, &given);

    return st == KL_OK && given &&
                   !kl_bytes_eq(kl_bytes_of(id, sizeof id), kl_pb_view(value->request_id))
               ? kl_call_reason(call, KL_REASON_VERSION_NOT_FOUND,
                                kl_call_field(call, KL_NOT_FOUND, "version",
                                              "no such version of this certificate"))
               : st;
}

/* ---- reading ---- */

static enum kl_status get(struct kl_call *call, struct kl_item *item, struct kl_plan *plan)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;
    enum kl_status st = check_version(call, item, req->version);

    (void)plan;
    return st == KL_OK ? answer_certificate(call, item) : st;
}

enum kl_status kl_plan_pending_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateGetRequest *req = (const void *)call->request;

    return req->include_pending ? choose(call, get, kl_plan_object_get, plan)
                                : kl_plan_object_get(call, plan);
}

static enum kl_status get_policy(struct kl_call *call, struct kl_item *item, struct kl_plan *plan)
{
    (void)plan;
    return answer_policy(call, item);
}

enum kl_status kl_plan_pending_get_policy(struct kl_call *call, struct kl_plan *plan)
{
    return choose(call, get_policy, kl_plan_certificate_get_policy, plan);
}

static enum kl_status list_versions(struct kl_call *call, struct kl_item *item,
                                    struct kl_plan *plan)
{
    const Kluis__V1__CertificateListVersionsRequest *req = (const void *)call->request;
    Kluis__V1__CertificateListVersionsResponse *r = kl_response(call);
    enum kl_status st = KL_NO_MEMORY;

    (void)plan;
    if (r != NULL) {
        r->newest_first = req->newest_first;
        r->certificates = kl_arena_alloc(call->arena, sizeof *r->certificates);
        st = r->certificates == NULL ? st : list_entry(call, item, r->certificates);
        r->n_certificates = st == KL_OK ? 1 : 0;
    }
    return st;
}

enum kl_status kl_plan_pending_list_versions(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateListVersionsRequest *req = (const void *)call->request;

    return req->include_pending && req->page_token[0] == '\0'
               ? choose(call, list_versions, kl_plan_object_list_versions, plan)
               : kl_plan_object_list_versions(call, plan);
}

/* ---- listing certificates ---- */

/* A page of certificates into which the pending ones are inserted by name. */
struct page {
    struct kl_call *call;
    Kluis__Store__VaultRecord *vault;
    /* The response, which has room for `size` certificates. */
    Kluis__V1__CertificateListResponse *response;
    size_t size;
    struct kl_page end; /* The start of the next page; empty if this page is the last. */
    bool overflowed;    /* A certificate that sorts before `end` did not fit on the page. */
    enum kl_status st;
};

/* Inserts a pending certificate. A full page loses its last certificate, which may be this one. */
static enum kl_status insert(struct page *p, const Kluis__Store__ItemRecord *record, bool *fitted)
{
    Kluis__V1__CertificateListResponse *r = p->response;
    struct kl_item item = {p->vault, (Kluis__Store__ItemRecord *)(uintptr_t)record, NULL};
    Kluis__V1__Certificate *message = NULL;
    size_t at = r->n_certificates;
    struct kl_arena scratch;
    enum kl_status st;

    while (at > 0 && strcasecmp(r->certificates[at - 1]->name, record->name) > 0) {
        at--;
    }
    p->overflowed = p->overflowed || r->n_certificates == p->size;
    *fitted = at < p->size;
    if (!*fitted) {
        return KL_OK;
    }
    kl_arena_init(&scratch);
    st = kl_arena_unpack(&scratch, type, kl_pb_view(record->value), &item.value);
    st = st == KL_OK ? list_entry(p->call, &item, &message) : st;
    kl_arena_done(&scratch);
    if (st != KL_OK) {
        return st;
    }
    /* The requests arrive sorted, so at most one page of dropped messages stays in the arena. */
    if (r->n_certificates == p->size) {
        r->n_certificates--;
    }
    for (size_t i = r->n_certificates++; i > at; i--) {
        r->certificates[i] = r->certificates[i - 1];
    }
    r->certificates[at] = message;
    return KL_OK;
}

static bool add_request(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct page *p = arg;
    bool fitted = true;

    if (p->end.after_len != 0 && strcasecmp(record->name, (const char *)p->end.after) > 0) {
        return false;
    }
    p->st = kl_object_exists(p->call, p->vault, record->name, KL_WANT_ANY);
    p->st = p->st == KL_NOT_FOUND ? insert(p, record, &fitted) : p->st;
    return p->st == KL_OK && fitted;
}

static enum kl_status add_requests(struct page *p, const char *page_token)
{
    const struct kl_bytes vault_id = kl_pb_view(p->vault->vault_id);
    struct kl_page from;
    enum kl_status st = kl_field_page_token(p->call, vault_id, page_token, &from);

    st = st == KL_OK ? kl_field_page_token(p->call, vault_id, p->response->next_page_token, &p->end)
                     : st;
    st = st == KL_OK ? kl_core_items(&p->call->read->view, vault_id, KL_ITEM_REQUEST,
                                     (const char *)from.after, add_request, p)
                     : st;
    st = st == KL_OK ? p->st : st;
    if (st != KL_OK || !p->overflowed) {
        return st;
    }
    /* The next page begins after the last certificate of this one. */
    return kl_next_page(p->call, vault_id,
                        kl_bytes_str(p->response->certificates[p->size - 1]->name),
                        &p->response->next_page_token);
}

enum kl_status kl_plan_pending_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__CertificateListRequest *req = (const void *)call->request;
    struct page p = {.call = call, .st = KL_OK};
    enum kl_status st = kl_plan_object_list(call, plan);

    if (st != KL_OK || !req->include_pending) {
        return st;
    }
    p.response = kl_response(call);
    st = kl_field_page_size(call, req->page_size, &p.size);
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &p.vault) : st;
    return st == KL_OK ? add_requests(&p, req->page_token) : st;
}

/* ---- changes ---- */

/*
 * Returns true if the call is a retry whose first attempt changed a pending signing request. That
 * stored result holds no object, so after a merge the retry is answered by reading the certificate.
 */
static bool has_changed_request(struct kl_call *call)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_stored(call, &stored);

    if (st == KL_OK) {
        st = kl_arena_unpack(call->arena, &kluis__log__command_result__descriptor,
                             kl_buf_bytes(&stored), &result);
    }
    kl_buf_wipe(&stored);
    return st == KL_OK && result->status == KL_OK && result->object == NULL;
}

/* Plans to replace the request with `value`, and answers as if that had been done. */
static enum kl_status replace(struct kl_call *call, const struct kl_item *item,
                              Kluis__Item__CertificateRequest *value,
                              enum kl_status (*answer)(struct kl_call *, const struct kl_item *),
                              struct kl_plan *plan)
{
    Kluis__Store__ItemRecord record = *item->record;
    const struct kl_item changed = {item->vault, &record, &value->base};
    uint8_t id[KL_ID_LEN];
    enum kl_status st = call->entropy->fill(call->entropy->ctx, id, sizeof id);

    record.updated_ms = call->time_ms;
    st = st == KL_OK ? answer(call, &changed) : st;
    return st == KL_OK ? kl_item_put(call, item, KL_ITEM_REQUEST, record.name, id, &value->base,
                                     kl_item_done, plan)
                       : st;
}

static enum kl_status update(struct kl_call *call, struct kl_item *item, struct kl_plan *plan)
{
    const Kluis__V1__SecretUpdateRequest *req = (const void *)call->request;
    Kluis__Item__CertificateRequest value = *(Kluis__Item__CertificateRequest *)item->value;
    Kluis__Log__ObjectUpdate op = KLUIS__LOG__OBJECT_UPDATE__INIT;
    struct kl_tag_list tags;
    enum kl_status st = check_version(call, item, req->version);

    st = st == KL_OK ? kl_field_tags(call, KL_TAGS_OF_SECRET, req->n_tags, req->tags) : st;
    st = st == KL_OK ? kl_kind_certificate.check_update(call, req, &op) : st;
    if (st == KL_OK && !req->set_tags && req->n_tags != 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "tags",
                           "tags can be given only together with set_tags");
    }
    if (st == KL_OK) {
        st = kl_object_previous(call, &op);
    }
    if (st != KL_OK) {
        return st;
    }
    /* A retry of a completed request is exempt, because it changed the tags itself. */
    if (req->set_tags && op.previous != NULL &&
        !kl_tags_equal(value.tags, value.n_tags, op.previous->tags, op.previous->n_tags) &&
        !kl_call_is_retry(call)) {
        return kl_call_field(call, KL_CONDITION_FAILED, "previous", KL_CHANGED_SINCE_READ);
    }
    if (req->set_tags) {
        kl_tag_list_fill(&tags, req->n_tags, req->tags);
        value.tags = tags.ptrs;
        value.n_tags = req->n_tags;
    }
    /* The enabled flag takes effect when the signed certificate is merged. */
    if (req->set_enabled) {
        value.disabled = !req->enabled;
    }
    return replace(call, item, &value, answer_certificate, plan);
}

static enum kl_status update_ordinary(struct kl_call *call, struct kl_plan *plan)
{
    return has_changed_request(call) ? kl_plan_object_get(call, plan)
                                     : kl_plan_object_update(call, plan);
}

enum kl_status kl_plan_pending_update(struct kl_call *call, struct kl_plan *plan)
{
    return choose(call, update, update_ordinary, plan);
}

/* Replaces the policy of a pending certificate. The request keeps its key and CSR; the merged
 * certificate gets the new policy. */
static enum kl_status set_policy(struct kl_call *call, struct kl_item *item, struct kl_plan *plan)
{
    const Kluis__V1__CertificateSetPolicyRequest *req = (const void *)call->request;
    Kluis__Item__CertificateRequest value = *(Kluis__Item__CertificateRequest *)item->value;
    Kluis__Store__ObjectRecord stored = KLUIS__STORE__OBJECT_RECORD__INIT;
    struct kl_requested_policy requested;
    enum kl_status st;

    if (req->policy == NULL) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                             "the request must contain the complete policy");
    }
    st = value.certificate == NULL ? KL_CORRUPT
                                   : kl_field_certificate(call, req->policy, true, &requested);
    st = st == KL_OK ? kl_certificate_check_values(call, &requested.policy) : st;
    if (st == KL_OK) {
        st = kl_item_check_time(call, item, req->if_updated_ms);
    }
    if (st != KL_OK) {
        return st;
    }
    if (requested.policy.exportable && !value.certificate->exportable) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "policy",
                             "the key of the pending request is not exportable; turn off "
                             "exportable, or delete the request and create another");
    }
    stored.certificate = value.certificate;
    kl_certificate_inherit_names(&stored, &requested.policy);
    value.certificate = &requested.policy;
    value.lifetime = &requested.lifetime.policy;
    st = kl_issuer_check_policy(call, &requested.policy);
    return st == KL_OK ? replace(call, item, &value, answer_policy, plan) : st;
}

static enum kl_status set_policy_ordinary(struct kl_call *call, struct kl_plan *plan)
{
    return has_changed_request(call) ? kl_plan_certificate_get_policy(call, plan)
                                     : kl_plan_certificate_set_policy(call, plan);
}

enum kl_status kl_plan_pending_set_policy(struct kl_call *call, struct kl_plan *plan)
{
    return choose(call, set_policy, set_policy_ordinary, plan);
}

/* ---- deletion ---- */

static enum kl_status deleted(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    enum kl_status st = kl_object_answer(call, status, packed, plan);

    plan->step = st == KL_CHANGED ? KL_STEP_AGAIN : plan->step;
    return st == KL_CHANGED ? KL_OK : st;
}

/* Plans the deletion of a pending certificate by storing a deleted placeholder object. The
 * placeholder's payload is empty, because the private key stays in the request. */
static enum kl_status propose_delete(struct kl_call *call, struct kl_item *item,
                                     struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectDelete op = KLUIS__LOG__OBJECT_DELETE__INIT;
    Kluis__Log__ObjectSet set = KLUIS__LOG__OBJECT_SET__INIT;
    Kluis__Store__VersionRecord version = KLUIS__STORE__VERSION_RECORD__INIT;
    struct kl_buf wrapped = KL_BUF(KL_RECORD_MAX);
    struct kl_buf sealed = KL_BUF(KL_SEALED_MAX);
    uint8_t object_id[KL_ID_LEN];
    struct view v;
    enum kl_status st = kl_object_keep_vault(call);

    st = st == KL_OK ? view_of(call, item, &v) : st;
    st = st == KL_OK && v.meta.version_id.len != KL_ID_LEN ? KL_CORRUPT : st;
    st = st == KL_OK ? call->entropy->fill(call->entropy->ctx, object_id, sizeof object_id) : st;
    st = st == KL_OK ? kl_item_seal(call, item->vault, object_id, v.meta.version_id.data,
                                    kl_bytes_str(""), &wrapped, &sealed)
                     : st;
    if (st == KL_OK) {
        version.meta = &v.meta;
        version.sealed = kl_pb_data(kl_buf_bytes(&sealed));
        set.object_id = kl_pb_data(kl_bytes_of(object_id, sizeof object_id));
        set.wrapped_key = kl_pb_data(kl_buf_bytes(&wrapped));
        set.vault_id = item->vault->vault_id;
        set.version = &version;
        set.certificate = v.object.certificate;
        set.lifetime = v.object.lifetime;
        set.ends_item = item->record->item_id;
        op.kind = KL_KIND_CERTIFICATE;
        op.vault = item->vault->name;
        op.name = item->record->name;
        op.placeholder = &set;
        command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_DELETE;
        command.object_delete = &op;
        st = kl_plan_propose(call, &command, false, deleted, plan);
    }
    kl_buf_wipe(&wrapped);
    kl_buf_wipe(&sealed);
    return st;
}

enum kl_status kl_plan_pending_delete(struct kl_call *call, struct kl_plan *plan)
{
    return choose(call, propose_delete, kl_plan_object_delete, plan);
}
