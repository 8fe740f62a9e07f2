/* Implements the public functions for certificates and their policies. */
#include "client/lib/results.h"

/* ---------------------------------------------------------------- results */

/* Converts a policy. `actions` must have room for all of the policy's lifetime actions. */
static struct kluis_certificate_policy policy_of(const Kluis__V1__CertificatePolicy *from,
                                                 struct kluis_lifetime_action *actions)
{
    kl_result_actions(from->actions, from->n_actions, actions);
    return (struct kluis_certificate_policy){
        .issuer = from->issuer,
        .key_type = from->key_type,
        .key_size = from->key_size,
        .curve = from->curve,
        .not_exportable = from->not_exportable,
        .reuse_key = from->reuse_key,
        .content_type = from->content_type,
        .subject = from->subject,
        .dns_names = (const char *const *)from->dns_names,
        .dns_names_n = from->n_dns_names,
        .emails = (const char *const *)from->emails,
        .emails_n = from->n_emails,
        .upns = (const char *const *)from->upns,
        .upns_n = from->n_upns,
        .ekus = (const char *const *)from->ekus,
        .ekus_n = from->n_ekus,
        .key_usage = (const char *const *)from->key_usage,
        .key_usage_n = from->n_key_usage,
        .validity_months = from->validity_months,
        .certificate_type = from->certificate_type,
        .transparency = from->transparency,
        .actions = actions,
        .actions_n = from->n_actions,
        .created_ms = from->created_ms,
        .updated_ms = from->updated_ms,
    };
}

/* Every policy that the library returns is embedded in this struct, so that
 * kluis_certificate_policy_extras() can find its extras. */
struct whole_policy {
    struct kluis_certificate_policy policy;
    struct kluis_policy_extras extras;
    bool authority;
};

static struct whole_policy whole_policy_of(const Kluis__V1__CertificatePolicy *from,
                                           struct kluis_lifetime_action *actions)
{
    return (struct whole_policy){
        .policy = policy_of(from, actions),
        .extras = {.ip_addresses = (const char *const *)from->ip_addresses,
                   .ip_addresses_n = from->n_ip_addresses,
                   .uris = (const char *const *)from->uris,
                   .uris_n = from->n_uris},
        .authority = from->authority,
    };
}

const struct kluis_policy_extras *
kluis_certificate_policy_extras(const struct kluis_certificate_policy *policy)
{
    return policy == NULL ? NULL : &((const struct whole_policy *)policy)->extras;
}

bool kluis_certificate_policy_is_ca(const struct kluis_certificate_policy *policy)
{
    return policy != NULL && ((const struct whole_policy *)policy)->authority;
}

/* A certificate result together with the storage for its policy. */
struct whole {
    struct kluis_certificate certificate; /* must be the first member */
    struct whole_policy policy;
};

static enum kl_status certificate_take(void *message, void *result)
{
    Kluis__V1__Certificate **slot = message;
    struct kluis_certificate **out = result;
    static const Kluis__V1__Attributes none = KLUIS__V1__ATTRIBUTES__INIT;
    const Kluis__V1__Certificate *from = *slot;
    const Kluis__V1__Attributes *a = from->attributes == NULL ? &none : from->attributes;
    const size_t actions_n = from->policy == NULL ? 0 : from->policy->n_actions;
    struct kluis_lifetime_action *actions;
    struct kluis_tag *tags;
    struct whole *w;

    w = kl_result_new(sizeof *w + from->n_tags * sizeof *tags + actions_n * sizeof *actions,
                      (ProtobufCMessage **)slot);
    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    tags = (struct kluis_tag *)(w + 1);
    actions = (struct kluis_lifetime_action *)(tags + from->n_tags);
    kl_result_tags(from->tags, from->n_tags, tags);
    if (from->policy != NULL) {
        w->policy = whole_policy_of(from->policy, actions);
        w->policy.extras.preserve_order = from->preserve_order;
    }
    w->certificate = (struct kluis_certificate){
        .vault = from->vault,
        .name = from->name,
        .version = from->version,
        .der = from->der.data,
        .der_len = from->der.len,
        .thumbprint = from->thumbprint.data,
        .subject = from->subject,
        .content_type = from->content_type,
        .tags = from->n_tags == 0 ? NULL : tags,
        .tags_n = from->n_tags,
        .enabled = a->enabled,
        .not_before_s = a->not_before_s,
        .expires_s = a->expires_s,
        .created_ms = a->created_ms,
        .updated_ms = a->updated_ms,
        .deleted_ms = from->deleted_ms,
        .scheduled_purge_ms = from->scheduled_purge_ms,
        .recoverable_days = a->recoverable_days,
        .recovery_level = a->recovery_level,
        .policy = from->policy == NULL ? NULL : &w->policy.policy,
        .revocations_kept = from->revocations_kept,
        .from_old_node = from->policy != NULL && !from->knows_keep,
    };
    *out = &w->certificate;
    return KL_OK;
}

static enum kl_status certificate_out(ProtobufCMessage *one, bool whole, void *out)
{
    Kluis__V1__CertificateGetResponse *r = (Kluis__V1__CertificateGetResponse *)one;

    (void)whole;
    return r->certificate == NULL ? KL_PROTOCOL : certificate_take(&r->certificate, out);
}

static enum kl_status page_out(ProtobufCMessage *page, void *out)
{
    Kluis__V1__CertificateListResponse *r = (Kluis__V1__CertificateListResponse *)page;

    return kl_result_page(r->certificates, r->n_certificates, r->next_page_token, certificate_take,
                          out);
}

static const struct kl_kind certificates = {
    .methods = KL_OBJECT_METHODS(Certificates),
    .has_pending = true,
    .one = &kluis__v1__certificate_get_response__descriptor,
    .page = &kluis__v1__certificate_list_response__descriptor,
    .object_out = certificate_out,
    .page_out = page_out,
};

void kluis_certificate_free(struct kluis_certificate *certificate)
{
    kl_result_free(certificate);
}

void kluis_certificate_list_free(struct kluis_certificate_list *list)
{
    kl_result_page_free(list);
}

/* ---------------------------------------------------------------- create, import, merge, update */

/* The caller's policy as a protobuf message. The strings are borrowed. */
struct wish {
    Kluis__V1__CertificatePolicy policy;
    struct kl_action_array actions;
};

static enum kl_status wish_of(const struct kluis_certificate_policy *from, struct wish *out)
{
    Kluis__V1__CertificatePolicy *to = &out->policy;
    const struct {
        const char *const *texts;
        size_t n;
        const char *field;
        char ***to;
        size_t *to_n;
    } lists[] = {
        {from->dns_names, from->dns_names_n, "dns_names", &to->dns_names, &to->n_dns_names},
        {from->emails, from->emails_n, "emails", &to->emails, &to->n_emails},
        {from->upns, from->upns_n, "upns", &to->upns, &to->n_upns},
        {from->ekus, from->ekus_n, "ekus", &to->ekus, &to->n_ekus},
        {from->key_usage, from->key_usage_n, "key_usage", &to->key_usage, &to->n_key_usage},
    };
    enum kl_status st = KL_OK;

    *to = (Kluis__V1__CertificatePolicy)KLUIS__V1__CERTIFICATE_POLICY__INIT;
    to->issuer = kl_pb_text_or_empty(from->issuer);
    to->key_type = kl_pb_text_or_empty(from->key_type);
    to->key_size = from->key_size;
    to->curve = kl_pb_text_or_empty(from->curve);
    to->not_exportable = from->not_exportable;
    to->reuse_key = from->reuse_key;
    to->content_type = kl_pb_text_or_empty(from->content_type);
    to->subject = kl_pb_text_or_empty(from->subject);
    to->validity_months = from->validity_months;
    to->certificate_type = kl_pb_text_or_empty(from->certificate_type);
    to->transparency = from->transparency;
    for (size_t i = 0; st == KL_OK && i < sizeof lists / sizeof lists[0]; i++) {
        st = kl_texts_in(lists[i].texts, lists[i].n, lists[i].field, lists[i].to, lists[i].to_n);
    }
    st = st == KL_OK ? kl_actions_in(from->actions, from->actions_n, &out->actions) : st;
    to->actions = out->actions.list;
    to->n_actions = st == KL_OK ? from->actions_n : 0;
    return st;
}

static enum kl_status add_names(const struct kluis_policy_extras *from,
                                Kluis__V1__CertificatePolicy *to)
{
    enum kl_status st = kl_texts_in(from->ip_addresses, from->ip_addresses_n, "ip_addresses",
                                    &to->ip_addresses, &to->n_ip_addresses);

    if (from->ip_addresses != NULL && from->ip_addresses_n == 0) {
        to->written_empty |= KL_NO_IP_ADDRESSES;
    }
    if (from->uris != NULL && from->uris_n == 0) {
        to->written_empty |= KL_NO_URIS;
    }
    return st == KL_OK ? kl_texts_in(from->uris, from->uris_n, "uris", &to->uris, &to->n_uris) : st;
}

/* The converted options, policy and tags that create, import and merge all need. */
struct extras {
    const struct kluis_certificate_options *options;
    struct wish wish;
    struct kl_tag_array tags;
};

static enum kl_status extras_of(const struct kluis_certificate_policy *policy,
                                const struct kluis_policy_extras *more,
                                const struct kluis_certificate_options *options, uint64_t flags,
                                struct extras *out)
{
    static const struct kluis_certificate_options defaults;
    enum kl_status st;

    *out = (struct extras){.options = options == NULL ? &defaults : options};
    st = kl_tags_in(out->options->tags, out->options->tags_n, KL_TAGS_MAX, &out->tags);
    st = st == KL_OK && policy != NULL ? wish_of(policy, &out->wish) : st;
    out->wish.policy.ca = (flags & KLUIS_CALL_CA) != 0;
    out->wish.policy.keep_not_exportable = (flags & KLUIS_CALL_KEEP_NOT_EXPORTABLE) != 0;
    out->wish.policy.strict = (flags & KLUIS_CALL_STRICT_POLICY) != 0;
    return st == KL_OK && policy != NULL && more != NULL ? add_names(more, &out->wish.policy) : st;
}

static void extras_done(struct extras *extras)
{
    kl_tags_done(&extras->tags);
    kl_actions_done(&extras->wish.actions);
}

/* Begins a call whose options are sent as a part of the policy. It also accepts `more`. */
static enum kl_status begin_with_policy(const struct kluis_call_options *call, uint64_t more,
                                        const struct kluis_certificate_policy *policy,
                                        struct kluis_call_options *out)
{
    const enum kl_status st = kl_begin_explicit(
        call, KLUIS_CALL_CA | KLUIS_CALL_KEEP_NOT_EXPORTABLE | KLUIS_CALL_STRICT_POLICY | more,
        out);

    if (st == KL_OK && (out->flags & KLUIS_CALL_CA) != 0 && policy == NULL) {
        kl_client_refuse("policy", "must not be NULL with KLUIS_CALL_CA");
        return KL_INVALID_ARGUMENT;
    }
    return st;
}

enum kluis_status kluis_certificate_create(struct kluis_client *client, const char *vault,
                                           const char *name,
                                           const struct kluis_certificate_policy *policy,
                                           const struct kluis_certificate_options *options,
                                           uint32_t timeout_ms,
                                           struct kluis_certificate **certificate,
                                           struct kluis_certificate_request **request)
{
    KL_USE_CLIENT(client);
    return kluis_certificate_create_with(client, vault, name, policy, NULL, options, timeout_ms,
                                         certificate, request);
}

static enum kluis_status create_certificate(
    struct kluis_client *client, const char *vault, const char *name,
    const struct kluis_certificate_policy *policy, const struct kluis_policy_extras *more,
    const struct kluis_certificate_options *options, const struct kluis_call_options *call,
    uint32_t timeout_ms, struct kluis_certificate **certificate,
    struct kluis_certificate_request **request)
{
    const struct kl_ask ask = {KL_RPC(Certificates, Create), vault, timeout_ms};
    Kluis__V1__CertificateCreateRequest message = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificateCreateResponse *r;
    ProtobufCMessage *response = NULL;
    struct extras extras = {.options = NULL};
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(certificate, "certificate") : st;
    st = st == KL_OK ? kl_require(request, "request") : st;
    st = st == KL_OK ? extras_of(policy, more, options, call->flags, &extras) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.name = kl_pb_text(name);
        message.policy = policy == NULL ? NULL : &extras.wish.policy;
        message.preserve_order = more != NULL && more->preserve_order;
        message.tags = extras.tags.list;
        message.n_tags = extras.options->tags_n;
        message.disabled = extras.options->disabled;
        st = kl_ask(client, &ask, &message, &response);
    }
    r = (Kluis__V1__CertificateCreateResponse *)response;
    if (st == KL_OK && r->certificate != NULL) {
        st = certificate_take(&r->certificate, certificate);
        *request = st == KL_OK ? NULL : *request;
    } else if (st == KL_OK) {
        st = kl_signing_request_take(&r->request, request);
        *certificate = st == KL_OK ? NULL : *certificate;
    }
    extras_done(&extras);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_certificate_create_with(
    struct kluis_client *client, const char *vault, const char *name,
    const struct kluis_certificate_policy *policy, const struct kluis_policy_extras *more,
    const struct kluis_certificate_options *options, uint32_t timeout_ms,
    struct kluis_certificate **certificate, struct kluis_certificate_request **request)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return create_certificate(client, vault, name, policy, more, options, kl_call_options(),
                              timeout_ms, certificate, request);
}

enum kluis_status kluis_certificate_create_ex(
    struct kluis_client *client, const char *vault, const char *name,
    const struct kluis_certificate_policy *policy, const struct kluis_policy_extras *more,
    const struct kluis_certificate_options *options, const struct kluis_call_options *call,
    uint32_t timeout_ms, struct kluis_certificate **certificate,
    struct kluis_certificate_request **request)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = begin_with_policy(call, 0, policy, &own);

    return st != KL_OK ? kl_finish(st)
                       : create_certificate(client, vault, name, policy, more, options, &own,
                                            timeout_ms, certificate, request);
}

enum kluis_status kluis_certificate_import(struct kluis_client *client, const char *vault,
                                           const char *name, const void *file, size_t file_len,
                                           const char *password,
                                           const struct kluis_certificate_policy *policy,
                                           const struct kluis_certificate_options *options,
                                           uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    return kluis_certificate_import_with(client, vault, name, file, file_len, password, policy,
                                         NULL, options, timeout_ms, out);
}

static enum kluis_status import_certificate(
    struct kluis_client *client, const char *vault, const char *name, const void *file,
    size_t file_len, const char *password, const struct kluis_certificate_policy *policy,
    const struct kluis_policy_extras *more, const struct kluis_certificate_options *options,
    const struct kluis_call_options *call, uint32_t timeout_ms, struct kluis_certificate **out)
{
    Kluis__V1__CertificateImportRequest message = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
    struct extras extras = {.options = NULL};
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_file_check(file, file_len) : st;
    st = st == KL_OK ? extras_of(policy, more, options, call->flags, &extras) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.name = kl_pb_text(name);
        message.file = kl_pb_bytes(file, file_len);
        message.keep_policy = (call->flags & KLUIS_CALL_KEEP_POLICY) != 0;
        message.has_password = password != NULL;
        message.password = kl_pb_text_or_empty(password);
        message.policy = policy == NULL ? NULL : &extras.wish.policy;
        message.preserve_order = more != NULL && more->preserve_order;
        message.tags = extras.tags.list;
        message.n_tags = extras.options->tags_n;
        message.disabled = extras.options->disabled;
        st = kl_ask_object(client, &certificates, KL_RPC(Certificates, Import), vault, timeout_ms,
                           &message, out);
    }
    extras_done(&extras);
    return kl_finish(st);
}

enum kluis_status kluis_certificate_import_with(struct kluis_client *client, const char *vault,
                                                const char *name, const void *file, size_t file_len,
                                                const char *password,
                                                const struct kluis_certificate_policy *policy,
                                                const struct kluis_policy_extras *more,
                                                const struct kluis_certificate_options *options,
                                                uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return import_certificate(client, vault, name, file, file_len, password, policy, more, options,
                              kl_call_options(), timeout_ms, out);
}

enum kluis_status kluis_certificate_import_ex(
    struct kluis_client *client, const char *vault, const char *name, const void *file,
    size_t file_len, const char *password, const struct kluis_certificate_policy *policy,
    const struct kluis_policy_extras *more, const struct kluis_certificate_options *options,
    const struct kluis_call_options *call, uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = begin_with_policy(call, KLUIS_CALL_KEEP_POLICY, policy, &own);

    return st != KL_OK ? kl_finish(st)
                       : import_certificate(client, vault, name, file, file_len, password, policy,
                                            more, options, &own, timeout_ms, out);
}

enum kluis_status kluis_certificate_merge(struct kluis_client *client, const char *vault,
                                          const char *name, const struct kluis_file *files,
                                          size_t files_n,
                                          const struct kluis_certificate_options *options,
                                          uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__CertificateMergeRequest message = KLUIS__V1__CERTIFICATE_MERGE_REQUEST__INIT;
    ProtobufCBinaryData parts[KL_CHAIN_MAX];
    struct extras extras = {.options = NULL};
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(files, "files") : st;
    if (st == KL_OK && (files_n == 0 || files_n > KL_CHAIN_MAX)) {
        kl_client_refuse("files", "the number of files must be 1 to %d", KL_CHAIN_MAX);
        st = KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; st == KL_OK && i < files_n; i++) {
        st = kl_file_check(files[i].data, files[i].len);
        parts[i] = kl_pb_bytes(files[i].data, files[i].len);
    }
    st = st == KL_OK ? extras_of(NULL, NULL, options, 0, &extras) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.name = kl_pb_text(name);
        message.files = parts;
        message.n_files = files_n;
        message.tags = extras.tags.list;
        message.n_tags = extras.options->tags_n;
        message.disabled = extras.options->disabled;
        st = kl_ask_object(client, &certificates, KL_RPC(Certificates, Merge), vault, timeout_ms,
                           &message, out);
    }
    extras_done(&extras);
    return kl_finish(st);
}

enum kluis_status kluis_certificate_update(struct kluis_client *client, const char *vault,
                                           const char *name, const char *version,
                                           const struct kluis_certificate_update *update,
                                           uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__CertificateUpdateRequest message = KLUIS__V1__CERTIFICATE_UPDATE_REQUEST__INIT;
    struct kl_tag_array tags = {NULL, NULL};
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(update, "update") : st;
    st = st == KL_OK ? kl_tags_in(update->tags, update->tags_n, KL_TAGS_MAX, &tags) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.name = kl_pb_text(name);
        message.version = kl_pb_text_or_empty(version);
        message.set_enabled = update->set_enabled;
        message.enabled = update->enabled;
        message.set_tags = update->set_tags;
        message.tags = tags.list;
        message.n_tags = update->tags_n;
        st = kl_ask_object(client, &certificates, KL_RPC(Certificates, Update), vault, timeout_ms,
                           &message, out);
    }
    kl_tags_done(&tags);
    return kl_finish(st);
}

/* ---------------------------------------------------------------- policy */

/* Converts the response of GetPolicy or SetPolicy, which have the same layout. */
static enum kl_status policy_take(ProtobufCMessage **response, void *result)
{
    Kluis__V1__CertificateGetPolicyResponse *r = (void *)*response;
    struct kluis_certificate_policy **out = result;
    const Kluis__V1__CertificatePolicy *from = r->policy;
    struct whole_policy *policy;

    if (from == NULL) {
        return KL_PROTOCOL;
    }
    policy = kl_result_new(sizeof *policy + from->n_actions * sizeof(struct kluis_lifetime_action),
                           (ProtobufCMessage **)&r->policy);
    if (policy == NULL) {
        return KL_NO_MEMORY;
    }
    *policy = whole_policy_of(from, (struct kluis_lifetime_action *)(policy + 1));
    *out = &policy->policy;
    return KL_OK;
}

void kluis_certificate_policy_free(struct kluis_certificate_policy *policy)
{
    kl_result_free(policy);
}

enum kluis_status kluis_certificate_get_policy(struct kluis_client *client, const char *vault,
                                               const char *name, uint32_t timeout_ms,
                                               struct kluis_certificate_policy **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Certificates, GetPolicy), vault, timeout_ms};
    Kluis__V1__CertificateGetPolicyRequest message =
        KLUIS__V1__CERTIFICATE_GET_POLICY_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(name);
    return kl_ask_and_finish(client, &ask, st, &message, policy_take, out);
}

enum kluis_status kluis_certificate_set_policy(struct kluis_client *client, const char *vault,
                                               const char *name,
                                               const struct kluis_certificate_policy *policy,
                                               uint32_t timeout_ms,
                                               struct kluis_certificate_policy **out)
{
    KL_USE_CLIENT(client);
    return kluis_certificate_set_policy_with(client, vault, name, policy, NULL, timeout_ms, out);
}

static enum kluis_status set_policy(struct kluis_client *client, const char *vault,
                                    const char *name, const struct kluis_certificate_policy *policy,
                                    const struct kluis_policy_extras *more,
                                    const struct kluis_call_options *call, uint32_t timeout_ms,
                                    struct kluis_certificate_policy **out)
{
    const struct kl_ask ask = {KL_RPC(Certificates, SetPolicy), vault, timeout_ms};
    Kluis__V1__CertificateSetPolicyRequest message =
        KLUIS__V1__CERTIFICATE_SET_POLICY_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    struct extras extras = {.options = NULL};
    enum kl_status st;

    st = kl_object_require(client, vault, name);
    st = st == KL_OK ? kl_require(policy, "policy") : st;
    st = st == KL_OK ? extras_of(policy, more, NULL, call->flags, &extras) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.name = kl_pb_text(name);
        message.policy = &extras.wish.policy;
        if ((call->flags & KLUIS_CALL_KEEP_POLICY) != 0) {
            message.if_updated_ms = policy->updated_ms;
            message.policy->written_empty |= policy->ekus_n == 0 ? KL_NO_EKUS : 0;
        }
        st = kl_ask(client, &ask, &message, &response);
    }
    if (st == KL_OK && out != NULL) {
        st = policy_take(&response, out);
    }
    extras_done(&extras);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_certificate_set_policy_with(struct kluis_client *client, const char *vault,
                                                    const char *name,
                                                    const struct kluis_certificate_policy *policy,
                                                    const struct kluis_policy_extras *more,
                                                    uint32_t timeout_ms,
                                                    struct kluis_certificate_policy **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return set_policy(client, vault, name, policy, more, kl_call_options(), timeout_ms, out);
}

enum kluis_status kluis_certificate_set_policy_ex(struct kluis_client *client, const char *vault,
                                                  const char *name,
                                                  const struct kluis_certificate_policy *policy,
                                                  const struct kluis_policy_extras *more,
                                                  const struct kluis_call_options *call,
                                                  uint32_t timeout_ms,
                                                  struct kluis_certificate_policy **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = begin_with_policy(call, KLUIS_CALL_KEEP_POLICY, policy, &own);

    return st != KL_OK ? kl_finish(st)
                       : set_policy(client, vault, name, policy, more, &own, timeout_ms, out);
}

/* ---------------------------------------------------------------- operations shared by all
 * kinds */

enum kluis_status kluis_certificate_get(struct kluis_client *client, const char *vault,
                                        const char *name, const char *version, uint32_t timeout_ms,
                                        struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &certificates, .vault = vault, .name = name, .version = version};

    return kl_object_run(client, KL_OBJECT_GET, &object, timeout_ms, out);
}

enum kluis_status kluis_certificate_get_ex(struct kluis_client *client, const char *vault,
                                           const char *name, const char *version,
                                           const struct kluis_call_options *call,
                                           uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates,
                                     .vault = vault,
                                     .name = name,
                                     .version = version,
                                     .is_explicit = true,
                                     .options = call};

    return kl_object_run(client, KL_OBJECT_GET, &object, timeout_ms, out);
}

enum kluis_status kluis_certificate_delete(struct kluis_client *client, const char *vault,
                                           const char *name, uint32_t timeout_ms,
                                           struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_DELETE, &object, timeout_ms, out);
}

enum kluis_status kluis_certificate_get_deleted(struct kluis_client *client, const char *vault,
                                                const char *name, uint32_t timeout_ms,
                                                struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_GET_DELETED, &object, timeout_ms, out);
}

enum kluis_status kluis_certificate_recover(struct kluis_client *client, const char *vault,
                                            const char *name, uint32_t timeout_ms,
                                            struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_RECOVER, &object, timeout_ms, out);
}

enum kluis_status kluis_certificate_purge(struct kluis_client *client, const char *vault,
                                          const char *name, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault, .name = name};

    return kl_object_run(client, KL_OBJECT_PURGE, &object, timeout_ms, NULL);
}

enum kluis_status kluis_certificate_list(struct kluis_client *client, const char *vault,
                                         uint32_t page_size, const char *token, uint32_t timeout_ms,
                                         struct kluis_certificate_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault};

    return kl_object_list(client, KL_OBJECT_LIST, &object, page_size, token, timeout_ms, out);
}

enum kluis_status kluis_certificate_list_ex(struct kluis_client *client, const char *vault,
                                            uint32_t page_size, const char *token,
                                            const struct kluis_call_options *call,
                                            uint32_t timeout_ms,
                                            struct kluis_certificate_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &certificates, .vault = vault, .is_explicit = true, .options = call};

    return kl_object_list(client, KL_OBJECT_LIST, &object, page_size, token, timeout_ms, out);
}

enum kluis_status kluis_certificate_list_deleted(struct kluis_client *client, const char *vault,
                                                 uint32_t page_size, const char *token,
                                                 uint32_t timeout_ms,
                                                 struct kluis_certificate_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault};

    return kl_object_list(client, KL_OBJECT_LIST_DELETED, &object, page_size, token, timeout_ms,
                          out);
}

enum kluis_status kluis_certificate_list_versions(struct kluis_client *client, const char *vault,
                                                  const char *name, bool newest_first,
                                                  uint32_t page_size, const char *token,
                                                  uint32_t timeout_ms,
                                                  struct kluis_certificate_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &certificates, .vault = vault, .name = name, .newest_first = newest_first};

    return kl_object_list(client, KL_OBJECT_LIST_VERSIONS, &object, page_size, token, timeout_ms,
                          out);
}

enum kluis_status kluis_certificate_backup(struct kluis_client *client, const char *vault,
                                           const char *name, uint32_t timeout_ms,
                                           struct kluis_blob **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault, .name = name};

    return kl_object_backup(client, &object, timeout_ms, out);
}

enum kluis_status kluis_certificate_restore(struct kluis_client *client, const char *vault,
                                            const void *blob, size_t blob_len, uint32_t timeout_ms,
                                            struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {.kind = &certificates, .vault = vault};

    return kl_object_restore(client, &object, blob, blob_len, timeout_ms, out);
}

enum kluis_status kluis_certificate_restore_ex(struct kluis_client *client, const char *vault,
                                               const void *blob, size_t blob_len,
                                               const struct kluis_call_options *call,
                                               uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &certificates, .vault = vault, .is_explicit = true, .options = call};

    return kl_object_restore(client, &object, blob, blob_len, timeout_ms, out);
}
