/*
 * Deletes, lists, recovers and purges individual versions (see also server/core/apply/version.c).
 * With keep_newest, a deletion follows the version chain past the versions to keep. It deletes the
 * older versions in batches of limited size, and each response has a page token for the next batch.
 */
#include "server/handlers/objects/objects.h"

#include "server/handlers/scan_budget.h"
#include "server/handlers/vaults/purge_approvals.h"

#include <stdio.h>

/* Adds a human-readable explanation and a reason code to the refusal of a version command. */
static enum kl_status explain(struct kl_call *call, enum kl_status st)
{
    const char *kind = kl_kind_of(call)->name;

    if (st == KL_NOT_ALLOWED && strcmp(call->field, "vault") == 0) {
        return kl_call_reason(
            call, KL_REASON_VERSION_DELETION_DISABLED,
            kl_call_field(call, st, "vault",
                          "the vault does not have version_deletion enabled, so only whole "
                          "objects can be deleted"));
    }
    if (st == KL_NOT_ALLOWED && strcmp(call->field, "version") == 0) {
        return kl_object_refuse(call, st, "version",
                                "the current version cannot be deleted; create a newer version "
                                "first, or delete the whole %s",
                                kind);
    }
    if (st == KL_NOT_FOUND && strcmp(call->field, "version") == 0) {
        const bool deletes = call->route->plan == kl_plan_version_delete;

        return kl_call_reason(call, KL_REASON_VERSION_NOT_FOUND,
                              kl_object_refuse(call, st, "version", "no such %sversion of this %s",
                                               deletes ? "" : "deleted ", kind));
    }
    if (st == KL_NOT_FOUND) {
        return kl_object_refuse(call, st, "name", "no %s has this name", kind);
    }
    if (st == KL_TOO_LARGE) {
        return kl_object_refuse(call, st, "version",
                                "a %s has at most %d versions; delete other versions first", kind,
                                KL_VERSIONS_MAX);
    }
    return kl_object_own_status(call, st);
}

static enum kl_status done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                           struct kl_plan *plan)
{
    return explain(call, kl_answer_done(call, status, packed, plan));
}

/* Validates the object name and parses the version id, which is required here. */
static enum kl_status field_version(struct kl_call *call, const char *vault, const char *name,
                                    const char *version, uint8_t id[KL_ID_LEN])
{
    bool given = false;
    enum kl_status st = kl_field_object(call, vault, name);

    st = st == KL_OK ? kl_field_version(call, version, id, &given) : st;
    return (st == KL_OK && !given) ||
                   (st == KL_INVALID_ARGUMENT && strcmp(call->field, "version") == 0)
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "version",
                               "the version must be 32 hex digits")
               : st;
}

/* ---- delete ---- */

static enum kl_status deleted(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    Kluis__V1__VersionDeleteResponse *r = kl_response(call);
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && (result->object == NULL || result->version == NULL)) {
        st = KL_INTERNAL;
    }
    if (st == KL_OK && result->count == 0 && req->keep_newest == 0) {
        /* With keep_newest, a count of 0 is no error: another call deleted the versions first. */
        st = kl_call_field(call, KL_NOT_FOUND, "version", "");
    }
    if (st == KL_OK) {
        r->count = result->count;
        r->deleted_ms = result->object->deleted_ms;
        r->scheduled_purge_ms = result->object->purge_ms;
    }
    if (st == KL_OK && req->keep_newest != 0) {
        st = kl_next_page(call, kl_pb_view(result->object->object_id),
                          kl_pb_view(result->version->version_id), &r->next_page_token);
    }
    kl_pb_wipe_free((ProtobufCMessage *)result, &kl_pb_allocator);
    return explain(call, st);
}

/* The batch of versions that this call deletes. */
struct going {
    uint8_t ids[KL_VERSIONS_DELETE_MAX][KL_ID_LEN];
    size_t n;
    size_t max; /* The maximum number of versions in this batch. */
};

static enum kl_status propose(struct kl_call *call, struct going *going, struct kl_plan *plan)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VersionsDelete op = KLUIS__LOG__VERSIONS_DELETE__INIT;
    ProtobufCBinaryData ids[KL_VERSIONS_DELETE_MAX];

    for (size_t i = 0; i < going->n; i++) {
        ids[i] = kl_pb_data(kl_bytes_of(going->ids[i], KL_ID_LEN));
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    op.version_ids = ids;
    op.n_version_ids = going->n;
    command.op_case = KLUIS__LOG__COMMAND__OP_VERSIONS_DELETE;
    command.versions_delete = &op;
    return kl_plan_propose(call, &command, false, deleted, plan);
}

/* A cursor that follows the version chain from the newest version to the oldest. */
struct walk {
    struct kl_call *call;
    struct kl_bytes object_id;
    /* The current position: a live version, the end of the chain, or unknown. */
    struct kl_version_place place;
    uint8_t passed[KL_ID_LEN]; /* The id of the version that the cursor visited last. */
};

/* Advances the cursor past any number of deleted versions, checking regularly that the caller still
 * waits. */
static enum kl_status pass_deleted(struct walk *w)
{
    size_t looks = 0;
    enum kl_status st = KL_OK;

    while (st == KL_OK && looks == 0) {
        looks = KL_LIST_SCAN_MAX;
        st = kl_call_awaited(w->call);
        st = st == KL_OK ? kl_core_version_place(&w->call->read->view, w->object_id, false, &looks,
                                                 &w->place)
                         : st;
    }
    return st;
}

/* Advances the cursor from a live version to the next older live version. */
static enum kl_status step(struct walk *w)
{
    const struct kl_view *view = &w->call->read->view;
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st =
        kl_core_version(view, NULL, w->object_id, kl_bytes_of(w->place.id, KL_ID_LEN), &version);

    memcpy(w->passed, w->place.id, KL_ID_LEN);
    st = st == KL_OK ? kl_version_place_of(kl_pb_view(version->previous), &w->place) : st;
    kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    st = st == KL_OK ? pass_deleted(w) : st;
    return st == KL_NOT_FOUND ? KL_CORRUPT : st;
}

/* Positions the cursor after the `keep` newest versions. */
static enum kl_status pass_newest(struct walk *w, const Kluis__Store__ObjectRecord *object,
                                  uint32_t keep)
{
    enum kl_status st = kl_version_place_of(kl_pb_view(object->current_version), &w->place);

    for (uint32_t i = 0; st == KL_OK && i < keep && !kl_version_place_is_end(&w->place); i++) {
        if (!w->place.known) {
            return kl_call_field(w->call, KL_UNIMPLEMENTED, "keep_newest",
                                 "the order of versions created before feature level 3 is unknown; "
                                 "delete them one by one, using created_ms to find the oldest");
        }
        st = step(w);
    }
    return st;
}

/* Resumes the cursor after the previous batch, as given by the page token. Sets *there to false if
 * that position has been purged or has no recorded order. */
static enum kl_status pass_gone(struct walk *w, const struct kl_page *from, bool *there)
{
    const struct kl_view *view = &w->call->read->view;
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st = kl_version_place_of(kl_bytes_of(from->after, KL_ID_LEN), &w->place);

    st = st == KL_OK ? pass_deleted(w) : st;
    *there = st == KL_OK && kl_version_place_is_end(&w->place);
    if (st == KL_OK && !*there && w->place.known) {
        st = kl_core_version(view, NULL, w->object_id, kl_bytes_of(w->place.id, KL_ID_LEN),
                             &version);
        *there = st == KL_OK;
        kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

struct unordered {
    struct walk *walk;
    struct going *going;
    size_t seen;
    enum kl_status st;
};

static bool add_unordered(void *arg, const Kluis__Store__VersionRecord *version)
{
    enum { ASK_EVERY = 256 };
    struct unordered *u = arg;
    const ProtobufCBinaryData id = version->meta->version_id;

    if (id.len != KL_ID_LEN) {
        u->st = KL_CORRUPT;
    } else if (version->previous.len == 0 && memcmp(id.data, u->walk->passed, KL_ID_LEN) != 0) {
        memcpy(u->going->ids[u->going->n++], id.data, KL_ID_LEN);
    }
    if (++u->seen % ASK_EVERY == 0 && u->st == KL_OK) {
        u->st = kl_call_awaited(u->walk->call);
    }
    return u->st == KL_OK && u->going->n < u->going->max;
}

/* Adds the versions created before feature level 3 to the batch. They have no recorded order but
 * are older than all others. The newest of them, which the cursor has already visited, is left
 * out. */
static enum kl_status go_unordered(struct walk *w, struct going *going)
{
    struct unordered u = {w, going, 0, KL_OK};
    enum kl_status st = kl_core_versions(&w->call->read->view, w->object_id, kl_bytes_of(NULL, 0),
                                         add_unordered, &u);

    return st == KL_OK ? u.st : st;
}

/* Collects the versions that are older than the keep_newest newest. At least one must exist, and
 * going->max must be at least 1. */
static enum kl_status go_old(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                             struct going *going)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    struct walk w = {.call = call, .object_id = kl_pb_view(object->object_id)};
    struct kl_page from;
    bool there = false;
    enum kl_status st = kl_field_page_token(call, w.object_id, req->page_token, &from);

    if (st == KL_OK && from.after_len == KL_ID_LEN) {
        st = pass_gone(&w, &from, &there);
    }
    st = st == KL_OK && !there ? pass_newest(&w, object, req->keep_newest) : st;
    while (st == KL_OK && going->n < going->max && w.place.known &&
           !kl_version_place_is_end(&w.place)) {
        memcpy(going->ids[going->n++], w.place.id, KL_ID_LEN);
        st = going->n < going->max ? step(&w) : KL_OK;
    }
    return st == KL_OK && going->n < going->max && !w.place.known ? go_unordered(&w, going) : st;
}

static enum kl_status find_old(struct kl_call *call, struct going *going)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    st = st == KL_OK ? kl_object_read(call, vault, req->name, KL_WANT_LIVE, &object) : st;
    st = st == KL_OK ? kl_object_own(call, object) : st;
    if (st == KL_OK && !vault->version_deletion) {
        st = explain(call, kl_call_field(call, KL_NOT_ALLOWED, "vault", ""));
    }
    if (st == KL_OK && object->version_count > req->keep_newest) {
        const uint64_t old = object->version_count - req->keep_newest;

        going->max = old < KL_VERSIONS_DELETE_MAX ? (size_t)old : KL_VERSIONS_DELETE_MAX;
        st = go_old(call, object, going);
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return st;
}

static enum kl_status plan_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    struct going going = {.n = 0};
    enum kl_status st;

    if (req->keep_newest == 0) {
        going.n = 1;
        st = field_version(call, req->vault, req->name, req->version, going.ids[0]);
        return st == KL_OK ? propose(call, &going, plan) : st;
    }
    st = kl_call_needs_level(call, KL_LEVEL_8);
    st = st == KL_OK ? find_old(call, &going) : st;
    if (st == KL_OK && going.n != 0) {
        return propose(call, &going, plan);
    }
    plan->step = KL_STEP_REPLY;
    return st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
}

enum kl_status kl_plan_version_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st == KL_OK && (req->keep_newest != 0) == (req->version[0] != 0)) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "version",
                           "give exactly one of version and keep_newest");
    }
    if (st == KL_OK && req->keep_newest > KL_VERSIONS_MAX) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "keep_newest",
                           "the number of versions to keep must be 1 to 100000");
    }
    st = st == KL_OK ? kl_result_stored(call, &stored) : st;
    /* Answer a retry from the stored result; otherwise it would delete the next batch too. */
    if (st == KL_OK) {
        st = deleted(call, KL_OK, kl_buf_bytes(&stored), plan);
    } else if (st == KL_NOT_FOUND) {
        st = plan_delete(call, plan);
    }
    kl_buf_wipe(&stored);
    return st;
}

/* ---- recover, purge ---- */

enum kl_status kl_plan_version_recover(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionRecoverRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VersionRecover op = KLUIS__LOG__VERSION_RECOVER__INIT;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = field_version(call, req->vault, req->name, req->version, id);

    if (st != KL_OK) {
        return st;
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    op.version_id = kl_pb_data(kl_bytes_of(id, KL_ID_LEN));
    command.op_case = KLUIS__LOG__COMMAND__OP_VERSION_RECOVER;
    command.version_recover = &op;
    return kl_plan_propose(call, &command, false, done, plan);
}

/* Checks whether the purge of a version has enough approvals, as for whole objects. The state
 * machine reports a missing version. */
static enum kl_status purge_approved(struct kl_call *call, const uint8_t id[KL_ID_LEN],
                                     uint64_t *deleted_ms, bool *may, struct kl_plan *plan)
{
    const Kluis__V1__VersionPurgeRequest *req = (const void *)call->request;
    const uint32_t kind = kl_kind_of(call)->number;
    const struct kl_bytes version_id = kl_bytes_of(id, KL_ID_LEN);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__DeletedVersionRecord *version = NULL;
    enum kl_status st = kl_core_vault(&call->read->view, NULL, req->vault, KL_WANT_LIVE, &vault);

    if (st == KL_OK) {
        st = kl_core_object(&call->read->view, NULL, kl_pb_view(vault->vault_id), kind, req->name,
                            KL_WANT_LIVE, &object);
        st = st == KL_OK
                 ? kl_core_version_deleted(&call->read->view, NULL, kl_pb_view(object->object_id),
                                           version_id, &version)
                 : st;
    }
    if (st == KL_OK && version != NULL && version->position.len != 0) {
        const struct kl_purge_of of = {.vault = vault,
                                       .kind = kind,
                                       .name = req->name,
                                       .id = kl_pb_view(object->object_id),
                                       .deleted_ms = version->deleted_ms,
                                       .version = version_id};

        st = kl_purge_prepare(call, &of, deleted_ms, may, plan);
    } else if (st == KL_OK || st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND) {
        st = kl_purge_prepare(call, NULL, deleted_ms, may, plan);
    }
    kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return st;
}

static enum kl_status purged(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    return kl_purge_again_if_changed(done(call, status, packed, plan), plan);
}

enum kl_status kl_plan_version_purge(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionPurgeRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VersionPurge op = KLUIS__LOG__VERSION_PURGE__INIT;
    uint8_t id[KL_ID_LEN];
    bool may = true;
    enum kl_status st = field_version(call, req->vault, req->name, req->version, id);

    st = st == KL_OK ? purge_approved(call, id, &op.deleted_ms, &may, plan) : st;
    if (st != KL_OK || !may) {
        return st;
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    op.version_id = kl_pb_data(kl_bytes_of(id, KL_ID_LEN));
    command.op_case = KLUIS__LOG__COMMAND__OP_VERSION_PURGE;
    command.version_purge = &op;
    return kl_plan_propose(call, &command, false, purged, plan);
}

/* ---- listing deleted versions ---- */

struct listing {
    const struct kl_vault_facts *facts;
    Kluis__V1__VersionListDeletedResponse *r;
    size_t size;
    uint8_t last[KL_ID_LEN];
    bool more;
    enum kl_status st;
};

static enum kl_status fill(const struct listing *l,
                           const Kluis__Store__DeletedVersionRecord *record,
                           const Kluis__Store__VersionMeta *meta, Kluis__V1__DeletedVersion *to)
{
    enum kl_status st = kl_pb_hex(&to->version, &meta->version_id);

    st = st == KL_OK ? kl_pb_string(&to->content_type, meta->content_type) : st;
    st = st == KL_OK ? kl_pb_tags(meta->n_tags, meta->tags, &to->n_tags, &to->tags) : st;
    to->deleted_ms = record->deleted_ms;
    to->scheduled_purge_ms = record->purge_ms;
    return st == KL_OK ? kl_attributes_message(l->facts, meta, &to->attributes) : st;
}

static bool add(void *arg, const Kluis__Store__DeletedVersionRecord *record,
                const Kluis__Store__VersionRecord *version)
{
    struct listing *l = arg;
    Kluis__V1__DeletedVersion *to;

    if (l->r->n_versions == l->size) {
        l->more = true;
        return false;
    }
    to = kl_pb_new(&kluis__v1__deleted_version__descriptor);
    if (to == NULL || version->meta->version_id.len != KL_ID_LEN) {
        l->st = to == NULL ? KL_NO_MEMORY : KL_CORRUPT;
        kl_pb_wipe_free((ProtobufCMessage *)to, &kl_pb_allocator);
        return false;
    }
    l->r->versions[l->r->n_versions++] = to;
    memcpy(l->last, version->meta->version_id.data, KL_ID_LEN);
    l->st = fill(l, record, version->meta, to);
    return l->st == KL_OK;
}

static enum kl_status list(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                           const Kluis__Store__ObjectRecord *object, size_t size)
{
    const Kluis__V1__VersionListDeletedRequest *req = (const void *)call->request;
    const struct kl_vault_facts facts = kl_facts_of(vault);
    const struct kl_bytes object_id = kl_pb_view(object->object_id);
    struct listing l = {.facts = &facts, .r = kl_response(call), .size = size, .st = KL_OK};
    struct kl_scan_budget look;
    struct kl_view view = kl_scan_budget_view(&look, call);
    struct kl_bytes next;
    struct kl_page from;
    enum kl_status st = kl_field_page_token(call, object_id, req->page_token, &from);

    if (st == KL_OK && from.after_len != 0 && from.after_len != KL_ID_LEN) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "page_token",
                           "the page token must come from the previous page of this list");
    }
    if (st != KL_OK) {
        return st;
    }
    if (l.r != NULL) {
        l.r->versions = kl_calloc(size, sizeof(Kluis__V1__DeletedVersion *));
    }
    if (l.r == NULL || l.r->versions == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_core_versions_deleted(&view, object_id, kl_bytes_of(from.after, from.after_len), add,
                                  &l);
    st = st == KL_OK ? l.st : st;
    next = l.more ? kl_bytes_of(l.last, KL_ID_LEN)
                  : kl_scan_budget_position(&look, kl_key_versions_deleted_of(object_id));
    return st == KL_OK && next.len != 0 ? kl_next_page(call, object_id, next, &l.r->next_page_token)
                                        : st;
}

enum kl_status kl_plan_version_list_deleted(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionListDeletedRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    size_t size = 0;
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_field_page_size(call, req->page_size, &size) : st;
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault) : st;
    st = st == KL_OK ? kl_object_read(call, vault, req->name, KL_WANT_LIVE, &object) : st;
    st = st == KL_OK ? list(call, vault, object, size) : st;
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return st;
}
