/* Handles the get and list methods for all object kinds. Each call reads from a single snapshot. */
#include "server/handlers/objects/objects.h"

#include "server/handlers/certificates/certificates.h"
#include "server/handlers/objects/search.h"
#include "server/handlers/scan_budget.h"

/* ---- one object ---- */

/* Sets the secret's previous_version, unless this is the first version or the order is unknown. */
static enum kl_status fill_previous(struct kl_arena *arena, ProtobufCBinaryData previous,
                                    Kluis__V1__Secret *secret)
{
    static const uint8_t none[KL_ID_LEN];

    return previous.len == KL_ID_LEN && memcmp(previous.data, none, KL_ID_LEN) != 0
               ? kl_id_text(arena, previous, &secret->previous_version)
               : KL_OK;
}

enum kl_status kl_plan_object_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretGetRequest *req = (const void *)call->request;
    const struct kl_kind *kind = kl_kind_of(call);
    struct kl_object_records found;
    Kluis__Store__VersionMeta *meta;
    ProtobufCMessage *message = NULL;
    bool certificate_secret;
    enum kl_status st = kl_requested_version(call, req->version, &found);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    meta = found.version->meta;
    /* Only the enabled flag blocks a read; as in Azure, the validity dates are informational. */
    if (kind->fill_payload != NULL && !meta->attributes->enabled) {
        return kl_object_disabled(call, found.object);
    }
    /* A certificate's secret is encoded on each read, in the format that the content type names. */
    certificate_secret = kind == &kl_kind_secret && found.object->managed;
    if (certificate_secret && req->as_pem) {
        meta->content_type = kl_pb_text(KL_PEM_TYPE);
    }
    st = kl_object_message(call, found.vault, req->name, meta, found.object, &message);
    if (st == KL_OK && certificate_secret) {
        st = fill_previous(call->arena, found.version->previous, (void *)message);
    }
    if (st == KL_OK && kind->fill_payload != NULL) {
        struct kl_buf payload = KL_BUF(KL_PAYLOAD_MAX);

        st = kl_object_open(call, found.vault, found.object, found.version, &payload);
        st = st == KL_OK ? kind->fill_payload(call->arena, meta, &payload, message) : st;
        kl_buf_wipe(&payload);
    }
    return st == KL_OK ? kl_respond(call, kind->name, message) : st;
}

enum kl_status kl_plan_object_get_deleted(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretGetDeletedRequest *req = (const void *)call->request;
    struct kl_object_records found;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_DELETED, &found) : st;
    st = st == KL_OK ? kl_object_version(call, found.object, NULL, &found.version) : st;
    if (st != KL_OK) {
        return st;
    }
    return kl_object_respond(call, found.vault, req->name, found.version->meta, found.object);
}

/* ---- pages ---- */

enum kl_status kl_next_page(struct kl_call *call, struct kl_bytes owner, struct kl_bytes after,
                            char **out)
{
    char text[KL_PAGE_TOKEN_MAX + 1];
    struct kl_page next = {.after_len = after.len};
    enum kl_status st;

    memcpy(next.after, after.ptr, after.len);
    st = kl_page_write(call->route->method->path, owner, &next, text);
    if (st != KL_OK) {
        return st;
    }
    *out = kl_arena_text(call->arena, text);
    return call->arena->no_memory ? KL_NO_MEMORY : KL_OK;
}

static enum kl_status refuse_page_token(struct kl_call *call)
{
    return kl_call_field(call, KL_INVALID_ARGUMENT, "page_token",
                         "the page token must come from the previous page of this list");
}

enum kl_status kl_field_page_token(struct kl_call *call, struct kl_bytes owner, const char *token,
                                   struct kl_page *out)
{
    enum kl_status st = kl_page_read(call->route->method->path, owner, token, out);

    return st == KL_INVALID_ARGUMENT ? refuse_page_token(call) : st;
}

/* One page of a vault's objects or, if records.object is set, of that object's versions. */
struct page {
    struct kl_call *call;
    struct kl_object_records records;
    size_t size;
    struct kl_object_search search;
    /* page_begin() sets these. */
    struct kl_bytes owner; /* The id of the vault or object, to which page tokens are bound. */
    struct kl_page from;
    struct kl_scan_budget budget;
    struct kl_view view;
    ProtobufCMessage **messages; /* Has room for `size` messages. */
    /* The scan sets these. */
    size_t n;
    struct kl_page last;
    bool more;
    enum kl_status st;
};

static enum kl_status page_begin(struct page *p, const char *token)
{
    const Kluis__Store__ObjectRecord *object = p->records.object;
    enum kl_status st;

    p->owner = kl_pb_view(object != NULL ? object->object_id : p->records.vault->vault_id);
    st = kl_field_page_token(p->call, p->owner, token, &p->from);
    if (st != KL_OK) {
        return st;
    }
    if (object != NULL && p->from.after_len != 0 && p->from.after_len != KL_ID_LEN) {
        return refuse_page_token(p->call);
    }
    p->view = kl_scan_budget_view(&p->budget, p->call);
    if (p->search.n != 0) {
        p->budget.left = KL_SEARCH_SCAN_MAX;
        p->budget.bytes_max = KL_SEARCH_BYTES_MAX;
    }
    p->messages = kl_arena_array(p->call->arena, p->size, sizeof *p->messages);
    return p->messages == NULL ? KL_NO_MEMORY : KL_OK;
}

/* Adds an entry for a name or a version id, and returns the place for its message. Returns NULL if
 * the scan must stop. */
static ProtobufCMessage **page_add(struct page *p, struct kl_bytes position)
{
    if (p->n == p->size) {
        p->more = true;
        return NULL;
    }
    if (p->records.object != NULL ? position.len != KL_ID_LEN : position.len > KL_OBJECT_NAME_MAX) {
        p->st = KL_CORRUPT;
        return NULL;
    }
    memcpy(p->last.after, position.ptr, position.len);
    p->last.after_len = position.len;
    return &p->messages[p->n++];
}

/* Sets *token unless the list has ended. The next page starts after the last entry of a full page,
 * or else after the last store key under `prefix` that the scan's budget allowed. */
static enum kl_status page_end(const struct page *p, struct kl_key prefix, char **token)
{
    struct kl_bytes after = kl_scan_budget_position(&p->budget, prefix);

    if (p->more) {
        after = kl_bytes_of(p->last.after, p->last.after_len);
    } else if (p->records.object == NULL && after.len != 0) {
        after.len--; /* A zero byte ends the name in the store key. */
    }
    return p->st == KL_OK && after.len != 0 ? kl_next_page(p->call, p->owner, after, token) : p->st;
}

/* ---- lists of objects ---- */

/* Returns the attributes of a secret, key or certificate, which are at different offsets. */
static Kluis__V1__Attributes *attributes_of(const ProtobufCMessage *message)
{
    const ProtobufCFieldDescriptor *field =
        protobuf_c_message_descriptor_get_field_by_name(message->descriptor, "attributes");
    void *attributes;

    memcpy(&attributes, (const char *)message + field->offset, sizeof attributes);
    return attributes;
}

/* Returns the end of a live certificate's chain, or 0 if it is unknown. A list does not fail for
 * that, because it would hide all other objects. */
static uint64_t chain_end_of(const struct page *p, const Kluis__Store__ObjectRecord *object,
                             const Kluis__Store__VersionRecord *version)
{
    uint64_t end_s = object->chain_end_s;

    return end_s == 0 && object->deleted_ms == 0 && version->meta->certificate.len != 0 &&
                   kl_stored_chain_end(p->call, p->records.vault, object, version, &end_s) != KL_OK
               ? 0
               : end_s;
}

/* Adds an object with the attributes of its current version, if it matches the search. */
static bool add_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct page *p = arg;
    ProtobufCMessage **message = NULL;
    Kluis__Store__ObjectRecord listed = *object;
    Kluis__Store__VersionRecord *version = NULL;
    struct kl_arena scratch; /* A page must not keep the ciphertexts of all its objects. */

    listed.certificate = NULL; /* A list omits the policies of certificates. */
    kl_arena_init(&scratch);
    p->st = kl_core_version(&p->view, &scratch, kl_pb_view(object->object_id),
                            kl_pb_view(object->current_version), &version);
    if (p->st == KL_NOT_FOUND || strlen(object->name) > KL_OBJECT_NAME_MAX) {
        p->st = KL_CORRUPT;
    } else if (p->st == KL_OK && kl_object_matches(&p->search, name, version->meta)) {
        message = page_add(p, kl_bytes_str(name));
    }
    if (message != NULL) {
        p->st = kl_object_message(p->call, p->records.vault, name, version->meta, &listed, message);
        if (p->st == KL_OK) {
            attributes_of(*message)->first_created_ms = object->created_ms;
            attributes_of(*message)->chain_end_s = chain_end_of(p, object, version);
        }
    }
    kl_arena_done(&scratch);
    return p->st == KL_OK && !p->more;
}

static enum kl_status list(struct kl_call *call, enum kl_want want, struct kl_plan *plan)
{
    const Kluis__V1__SecretListRequest *req = (const void *)call->request;
    Kluis__V1__SecretListResponse *r = kl_response(call);
    const uint32_t kind = kl_kind_of(call)->number;
    struct page p = {.call = call};
    struct kl_key prefix;
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_field_page_size(call, req->page_size, &p.size);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_field_search(call, req->search, &p.search) : st;
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &p.records.vault) : st;
    st = st == KL_OK ? page_begin(&p, req->page_token) : st;
    if (st == KL_OK) {
        st = kl_core_objects(&p.view, p.owner, kind, want, (const char *)p.from.after, add_object,
                             &p);
    }
    kl_object_search_done(&p.search);
    if (st != KL_OK) {
        return st;
    }
    r->secrets = (void *)p.messages;
    r->n_secrets = p.n;
    prefix = want == KL_WANT_DELETED ? kl_key_objects_deleted_of(p.owner, kind)
                                     : kl_key_objects_of(p.owner, kind);
    return page_end(&p, prefix, &r->next_page_token);
}

enum kl_status kl_plan_object_list(struct kl_call *call, struct kl_plan *plan)
{
    return list(call, KL_WANT_LIVE, plan);
}

enum kl_status kl_plan_object_list_deleted(struct kl_call *call, struct kl_plan *plan)
{
    return list(call, KL_WANT_DELETED, plan);
}

/* ---- versions of an object ---- */

static bool add_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct page *p = arg;
    const Kluis__V1__SecretListVersionsRequest *req = (const void *)p->call->request;
    ProtobufCMessage **message = page_add(p, kl_pb_view(version->meta->version_id));

    if (message == NULL) {
        return false;
    }
    p->st = kl_object_message(p->call, p->records.vault, req->name, version->meta,
                              p->records.object, message);
    return p->st == KL_OK;
}

enum kl_status kl_plan_object_list_versions(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretListVersionsRequest *req = (const void *)call->request;
    Kluis__V1__SecretListVersionsResponse *r = kl_response(call);
    struct page p = {.call = call};
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_field_page_size(call, req->page_size, &p.size) : st;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_LIVE, &p.records) : st;
    if (st == KL_OK && req->newest_first) {
        return kl_list_newest(call, &p.records, p.size);
    }
    st = st == KL_OK ? page_begin(&p, req->page_token) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_core_versions(&p.view, p.owner, kl_bytes_of(p.from.after, p.from.after_len),
                          add_version, &p);
    r->secrets = (void *)p.messages;
    r->n_secrets = p.n;
    return st == KL_OK ? page_end(&p, kl_key_versions_of(p.owner), &r->next_page_token) : st;
}

static bool add_deleted_version(void *arg, const Kluis__Store__DeletedVersionRecord *record,
                                const Kluis__Store__VersionRecord *version)
{
    struct page *p = arg;
    struct kl_arena *arena = p->call->arena;
    const Kluis__Store__VersionMeta *meta = version->meta;
    ProtobufCMessage **message = page_add(p, kl_pb_view(meta->version_id));
    Kluis__V1__DeletedVersion *to;

    if (message == NULL) {
        return false;
    }
    to = kl_arena_message(arena, &kluis__v1__deleted_version__descriptor);
    if (to == NULL) {
        p->st = KL_NO_MEMORY;
        return false;
    }
    to->content_type = kl_arena_text(arena, meta->content_type);
    to->tags = kl_tag_messages(arena, meta->n_tags, meta->tags, &to->n_tags);
    to->attributes = kl_attributes_message(arena, p->records.vault, meta);
    to->deleted_ms = record->deleted_ms;
    to->scheduled_purge_ms = record->purge_ms;
    *message = &to->base;
    p->st = kl_id_text(arena, meta->version_id, &to->version);
    return p->st == KL_OK;
}

enum kl_status kl_plan_version_list_deleted(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionListDeletedRequest *req = (const void *)call->request;
    Kluis__V1__VersionListDeletedResponse *r = kl_response(call);
    struct page p = {.call = call};
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_field_page_size(call, req->page_size, &p.size) : st;
    st = st == KL_OK ? kl_requested_object(call, KL_WANT_LIVE, &p.records) : st;
    st = st == KL_OK ? page_begin(&p, req->page_token) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_core_versions_deleted(&p.view, p.owner, kl_bytes_of(p.from.after, p.from.after_len),
                                  add_deleted_version, &p);
    r->versions = (void *)p.messages;
    r->n_versions = p.n;
    return st == KL_OK ? page_end(&p, kl_key_versions_deleted_of(p.owner), &r->next_page_token)
                       : st;
}
