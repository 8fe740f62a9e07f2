/*
 * Serves pending certificate requests. Azure calls them certificate operations, and its clients
 * poll them until they are completed.
 */
#include "server/gateway/keyvault/certificates.h"

#include "server/crypto/x509/certificate.h"

#include <string.h>
#include <strings.h>

static const char in_progress[] = "inProgress";
static const char completed[] = "completed";
static const char in_progress_details[] =
    "Pending certificate created. Certificate request is in progress. This may take some time "
    "based on the issuer provider. Please check again later.";

/* Returns the status to show for a request. In Azure only an issuer confirms a cancellation, so a
 * cancelled request to the issuer "Unknown" stays in progress. */
static const char *status_of(const Kluis__V1__CertificateRequest *r)
{
    return r->cancelled && strcasecmp(r->issuer, "Unknown") == 0 ? in_progress : r->status;
}

static json_t *operation_json(struct kl_exchange *x, const Kluis__V1__CertificateRequest *r)
{
    json_t *out = json_pack("{s:s, s:{s:s}, s:b, s:s, s:s}", "id",
                            kl_data_id(x, "certificates", r->name, "pending"), "issuer", "name",
                            r->issuer, "cancellation_requested", r->cancelled, "status",
                            status_of(r), "request_id", r->request_id);

    if (r->preserve_order) {
        (void)json_object_set_new(out, "preserveCertOrder", json_true());
    }
    if (r->csr.len != 0) {
        (void)json_object_set_new(out, "csr", kl_certificate_base64(r->csr));
    }
    kl_certificate_put(out, "status_details", r->status_details);
    if (strcmp(r->status, completed) == 0) {
        kl_certificate_put(out, "target", kl_data_id(x, "certificates", r->name, ""));
    }
    return out;
}

/* ---- creating a certificate ---- */

static void answer_made(struct kl_exchange *x, const Kluis__V1__CertificateRequest *r)
{
    const char *headers =
        kl_gate_text(x, "Location: %s?api-version=%s&request_id=%s\r\n",
                     kl_data_id(x, "certificates", r->name, "pending"), x->api, r->request_id);

    kl_gate_answer(x, 202, headers, operation_json(x, r));
}

/* Reports a certificate that kluis has signed as "in progress", although it is already complete. Azure
 * does the same, and its Python SDK returns no certificate unless it had to poll. */
static void answer_certificate(struct kl_exchange *x, enum kl_status status,
                               const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__Certificate *c = x->state;
    const Kluis__V1__CertificateGetRequestResponse *got = (const void *)response;
    Kluis__V1__CertificateRequest r = KLUIS__V1__CERTIFICATE_REQUEST__INIT;

    (void)reply;
    /* The certificate was created, so if the request cannot be read, answer without the CSR. */
    if (status == KL_OK && strcmp(got->request->request_id, c->version) == 0) {
        r.csr = got->request->csr;
    }
    r.name = c->name;
    r.preserve_order = c->preserve_order;
    /* Certificates/GetRequest also uses the version as the request id. */
    r.request_id = c->version;
    r.status = (char *)(uintptr_t)in_progress;
    r.status_details = (char *)(uintptr_t)in_progress_details;
    if (c->policy != NULL) {
        r.issuer = c->policy->issuer;
    }
    answer_made(x, &r);
}

/* Reports a name conflict. Azure has a specific message for a pending request; otherwise a key or
 * secret has the name. */
static void name_in_use(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                        const ProtobufCMessage *response)
{
    const Kluis__V1__CertificateGetRequestResponse *r = (const void *)response;

    (void)reply;
    if (status == KL_OK && strcmp(r->request->status, in_progress) == 0) {
        kl_gate_refuse(x, 409, "Conflict", NULL,
                       "A new key vault certificate can not be created or imported while a pending "
                       "key vault certificate's status is inProgress.");
    } else {
        kl_certificate_failed(x, "create", KL_ALREADY_EXISTS, x->state);
    }
}

static void ask_request(struct kl_exchange *x, kl_gate_then then)
{
    Kluis__V1__CertificateGetRequestRequest r = KLUIS__V1__CERTIFICATE_GET_REQUEST_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    kl_gate_ask(x, KL_RPC(Certificates, GetRequest), &r.base, then);
}

static void created(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                    const ProtobufCMessage *response)
{
    const Kluis__V1__CertificateCreateResponse *r = (const void *)response;

    if (status == KL_ALREADY_EXISTS) {
        x->state = (void *)(uintptr_t)reply; /* The reply stays valid until the exchange ends. */
        ask_request(x, name_in_use);
    } else if (status != KL_OK) {
        kl_certificate_failed(x, "create", status, reply);
    } else if (r->certificate != NULL) {
        x->state = r->certificate; /* The certificate stays valid until the exchange ends. */
        ask_request(x, answer_certificate);
    } else {
        answer_made(x, r->request);
    }
}

void kl_request_create(struct kl_exchange *x)
{
    Kluis__V1__CertificateCreateRequest r = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy;
    const json_t *asked;
    bool disabled;

    r.preserve_order = kl_certificate_order(x);
    r.if_updated_ms = kl_data_if_updated(x);
    kl_certificate_enabled(x, &disabled);
    kl_data_tags(x, x->json, &r.n_tags, &r.tags);
    asked = kl_data_object(x, x->json, "policy");
    if (asked != NULL) {
        kl_policy_read(x, asked, &policy);
        r.policy = &policy;
    }
    kl_data_refuse_unread(x, x->json);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.disabled = disabled;
    kl_gate_ask(x, KL_RPC(Certificates, Create), &r.base, created);
}

/* ---- getting, deleting and cancelling a request ---- */

static void request_failed(struct kl_exchange *x, const char *doing, enum kl_status status,
                           const Kluis__V1__Reply *reply)
{
    if (status == KL_NOT_FOUND) {
        kl_gate_refuse(x, 404, "PendingCertificateNotFound", NULL,
                       "Pending certificate not found: %s", x->args[0]);
    } else {
        kl_certificate_failed(x, doing, status, reply);
    }
}

/* Returns the certificate request in an RPC response. All these responses have it as their first
 * field. */
static const Kluis__V1__CertificateRequest *request_of(const ProtobufCMessage *response)
{
    return ((const Kluis__V1__CertificateGetRequestResponse *)response)->request;
}

static void got(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                const ProtobufCMessage *response)
{
    if (status != KL_OK) {
        request_failed(x, "get", status, reply);
    } else {
        kl_gate_answer(x, 200, "", operation_json(x, request_of(response)));
    }
}

void kl_request_get(struct kl_exchange *x)
{
    ask_request(x, got);
}

static void deleted(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                    const ProtobufCMessage *response)
{
    if (status != KL_OK) {
        request_failed(x, "update", status, reply);
    } else {
        kl_gate_answer(x, 200, "", operation_json(x, request_of(response)));
    }
}

void kl_request_delete(struct kl_exchange *x)
{
    Kluis__V1__CertificateDeleteRequestRequest r =
        KLUIS__V1__CERTIFICATE_DELETE_REQUEST_REQUEST__INIT;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.also_completed = true;
    kl_gate_ask(x, KL_RPC(Certificates, DeleteRequest), &r.base, deleted);
}

/* Returns true if the certificate request is still in progress and can be cancelled. Otherwise
 * answers with an error and returns false. */
static bool is_in_progress(struct kl_exchange *x, const Kluis__V1__CertificateRequest **out)
{
    Kluis__V1__CertificateGetRequestRequest r = KLUIS__V1__CERTIFICATE_GET_REQUEST_REQUEST__INIT;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    enum kl_status st;

    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    st = kl_gate_call(x, KL_RPC(Certificates, GetRequest), &r.base, &reply, &response);
    if (st != KL_OK) {
        request_failed(x, "get", st, reply);
        return false;
    }
    *out = request_of(response);
    if (strcmp(status_of(*out), in_progress) != 0) {
        kl_gate_refuse(x, 403, "Forbidden", NULL,
                       "Pending status must be in progress to allow update.");
        return false;
    }
    return true;
}

void kl_request_update(struct kl_exchange *x)
{
    Kluis__V1__CertificateCancelRequestRequest r =
        KLUIS__V1__CERTIFICATE_CANCEL_REQUEST_REQUEST__INIT;
    const json_t *cancel = kl_data_get(x, x->json, "cancellation_requested");
    const Kluis__V1__CertificateRequest *request = NULL;
    const ProtobufCMessage *response = NULL;
    const Kluis__V1__Reply *reply = NULL;
    enum kl_status st = KL_OK;

    if (!json_is_boolean(cancel)) {
        kl_data_wrong(x, "cancellation_requested", "present and be true or false");
    }
    if (kl_data_is_wrong(x) || !is_in_progress(x, &request)) {
        return;
    }
    if (json_is_true(cancel)) {
        r.vault = x->vault;
        r.name = kl_data_arg(x, 0);
        st = kl_gate_call(x, KL_RPC(Certificates, CancelRequest), &r.base, &reply, &response);
        request = st == KL_OK ? request_of(response) : NULL;
    }
    if (st != KL_OK) {
        request_failed(x, "update", st, reply);
    } else {
        kl_gate_answer(x, 200, "", operation_json(x, request));
    }
}

/* ---- merging ---- */

/* Returns true if every file of the merge request can be parsed as certificates. */
static bool can_be_read(const Kluis__V1__CertificateMergeRequest *r)
{
    struct kl_x509_chain chain = {.n = 0};
    struct kl_flaw flaw = {.field = ""};
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < r->n_files; i++) {
        st = kl_chain_read(kl_bytes_of(r->files[i].data, r->files[i].len), &chain, &flaw);
    }
    kl_chain_wipe(&chain);
    return st == KL_OK;
}

static void merged(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                   const ProtobufCMessage *response)
{
    if (status == KL_OK) {
        kl_certificate_answer(x, 201, response);
    } else if (status == KL_INVALID_ARGUMENT && strcmp(kl_gate_field(reply), "files") == 0) {
        kl_gate_refuse(x, 400, "BadParameter", NULL, "%s",
                       can_be_read(x->state)
                           ? "The public key of the end-entity certificate in the specified X.509 "
                             "certificate content does not match the public part of the specified "
                             "private key. Please check if certificate is valid."
                           : "Unable to parse X5c certificate chain and locate leaf certificate");
    } else {
        request_failed(x, "create", status, reply);
    }
}

static void read_files(struct kl_exchange *x, Kluis__V1__CertificateMergeRequest *r)
{
    const json_t *list = kl_data_get(x, x->json, "x5c");
    const size_t n = json_array_size(list);

    r->files = kl_arena_array(&x->arena, n + 1, sizeof *r->files);
    if (n == 0) {
        kl_data_wrong(x, "x5c", "present and be an array of certificates in base64");
    }
    for (size_t i = 0; r->files != NULL && i < n; i++) {
        if (!kl_certificate_file(x, json_array_get(list, i), &r->files[i])) {
            kl_data_wrong(x, "x5c", "an array of certificates in base64");
            return;
        }
        r->n_files = i + 1;
    }
}

void kl_request_merge(struct kl_exchange *x)
{
    Kluis__V1__CertificateMergeRequest *r = kl_arena_alloc(&x->arena, sizeof *r);
    bool disabled;

    if (r == NULL) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    *r = (Kluis__V1__CertificateMergeRequest)KLUIS__V1__CERTIFICATE_MERGE_REQUEST__INIT;
    kl_certificate_enabled(x, &disabled);
    kl_data_tags(x, x->json, &r->n_tags, &r->tags);
    read_files(x, r);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r->vault = x->vault;
    r->name = kl_data_arg(x, 0);
    r->disabled = disabled;
    x->state = r;
    kl_gate_ask(x, KL_RPC(Certificates, Merge), &r->base, merged);
}
