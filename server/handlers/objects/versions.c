/*
 * Deletes, recovers and purges individual versions (see also server/core/apply/version.c).
 * With keep_newest, a deletion follows the version chain past the versions to keep. It deletes the
 * older versions in batches of limited size, and each response has a page token for the next batch.
 */
#include "server/handlers/objects/objects.h"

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
    if (st != KL_OK) {
        return explain(call, st);
    }
    if (result->object == NULL || result->version == NULL) {
        return KL_INTERNAL;
    }
    r->count = result->count;
    r->deleted_ms = result->object->deleted_ms;
    r->scheduled_purge_ms = result->object->purge_ms;
    /* With keep_newest, a count of 0 is no error: another call deleted the versions first. */
    if (req->keep_newest != 0) {
        return kl_next_page(call, kl_pb_view(result->object->object_id),
                            kl_pb_view(result->version->version_id), &r->next_page_token);
    }
    return r->count != 0 ? KL_OK : explain(call, kl_call_field(call, KL_NOT_FOUND, "version", ""));
}

/* The batch of versions that this call deletes. */
struct batch {
    uint8_t ids[KL_VERSIONS_DELETE_MAX][KL_ID_LEN];
    size_t n;
    size_t max; /* The maximum number of versions in this batch. */
};

static enum kl_status propose(struct kl_call *call, struct batch *batch, struct kl_plan *plan)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VersionsDelete op = KLUIS__LOG__VERSIONS_DELETE__INIT;
    ProtobufCBinaryData ids[KL_VERSIONS_DELETE_MAX];

    for (size_t i = 0; i < batch->n; i++) {
        ids[i] = kl_pb_data(kl_bytes_of(batch->ids[i], KL_ID_LEN));
    }
    op.kind = kl_kind_of(call)->number;
    op.vault = req->vault;
    op.name = req->name;
    op.version_ids = ids;
    op.n_version_ids = batch->n;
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
    const struct kl_arena_mark mark = kl_arena_mark(w->call->arena);
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st = kl_core_version(&w->call->read->view, w->call->arena, w->object_id,
                                        kl_bytes_of(w->place.id, KL_ID_LEN), &version);

    memcpy(w->passed, w->place.id, KL_ID_LEN);
    st = st == KL_OK ? kl_version_place_of(kl_pb_view(version->previous), &w->place) : st;
    kl_arena_rewind(w->call->arena, mark);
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
static enum kl_status resume_walk(struct walk *w, const struct kl_page *from, bool *there)
{
    Kluis__Store__VersionRecord *version = NULL;
    enum kl_status st = kl_version_place_of(kl_bytes_of(from->after, KL_ID_LEN), &w->place);

    st = st == KL_OK ? pass_deleted(w) : st;
    *there = st == KL_OK && kl_version_place_is_end(&w->place);
    if (st == KL_OK && !*there && w->place.known) {
        st = kl_core_version(&w->call->read->view, w->call->arena, w->object_id,
                             kl_bytes_of(w->place.id, KL_ID_LEN), &version);
        *there = st == KL_OK;
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

struct unordered {
    struct walk *walk;
    struct batch *batch;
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
        memcpy(u->batch->ids[u->batch->n++], id.data, KL_ID_LEN);
    }
    if (++u->seen % ASK_EVERY == 0 && u->st == KL_OK) {
        u->st = kl_call_awaited(u->walk->call);
    }
    return u->st == KL_OK && u->batch->n < u->batch->max;
}

/* Adds the versions created before feature level 3 to the batch. They have no recorded order but
 * are older than all others. The newest of them, which the cursor has already visited, is left
 * out. */
static enum kl_status collect_unordered(struct walk *w, struct batch *batch)
{
    struct unordered u = {w, batch, 0, KL_OK};
    enum kl_status st = kl_core_versions(&w->call->read->view, w->object_id, kl_bytes_of(NULL, 0),
                                         add_unordered, &u);

    return st == KL_OK ? u.st : st;
}

/* Collects the versions that are older than the keep_newest newest. At least one must exist, and
 * batch->max must be at least 1. */
static enum kl_status collect_old(struct kl_call *call, const Kluis__Store__ObjectRecord *object,
                                  struct batch *batch)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    struct walk w = {.call = call, .object_id = kl_pb_view(object->object_id)};
    struct kl_page from;
    bool there = false;
    enum kl_status st = kl_field_page_token(call, w.object_id, req->page_token, &from);

    if (st == KL_OK && from.after_len == KL_ID_LEN) {
        st = resume_walk(&w, &from, &there);
    }
    st = st == KL_OK && !there ? pass_newest(&w, object, req->keep_newest) : st;
    while (st == KL_OK && batch->n < batch->max && w.place.known &&
           !kl_version_place_is_end(&w.place)) {
        memcpy(batch->ids[batch->n++], w.place.id, KL_ID_LEN);
        st = batch->n < batch->max ? step(&w) : KL_OK;
    }
    return st == KL_OK && batch->n < batch->max && !w.place.known ? collect_unordered(&w, batch)
                                                                  : st;
}

static enum kl_status find_old(struct kl_call *call, struct batch *batch)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    struct kl_object_records found;
    uint64_t old;
    enum kl_status st = kl_requested_object(call, KL_WANT_LIVE, &found);

    st = st == KL_OK ? kl_object_own(call, found.object) : st;
    if (st != KL_OK) {
        return st;
    }
    if (!found.vault->version_deletion) {
        return explain(call, kl_call_field(call, KL_NOT_ALLOWED, "vault", ""));
    }
    if (found.object->version_count <= req->keep_newest) {
        return KL_OK;
    }
    old = found.object->version_count - req->keep_newest;
    batch->max = old < KL_VERSIONS_DELETE_MAX ? (size_t)old : KL_VERSIONS_DELETE_MAX;
    return collect_old(call, found.object, batch);
}

static enum kl_status plan_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VersionDeleteRequest *req = (const void *)call->request;
    struct batch batch = {.n = 0};
    enum kl_status st;

    if (req->keep_newest == 0) {
        batch.n = 1;
        st = field_version(call, req->vault, req->name, req->version, batch.ids[0]);
        return st == KL_OK ? propose(call, &batch, plan) : st;
    }
    st = find_old(call, &batch);
    if (st == KL_OK && batch.n != 0) {
        return propose(call, &batch, plan);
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
    const struct kl_bytes version_id = kl_bytes_of(id, KL_ID_LEN);
    Kluis__Store__DeletedVersionRecord *version = NULL;
    struct kl_object_records found;
    enum kl_status st = kl_requested_object_in(call, &call->read->view, KL_WANT_LIVE, &found);

    if (st == KL_OK) {
        st = kl_core_version_deleted(&call->read->view, call->arena,
                                     kl_pb_view(found.object->object_id), version_id, &version);
    }
    if (st == KL_OK && version->position.len != 0) {
        const struct kl_purge_of of = {.vault = found.vault,
                                       .kind = kl_kind_of(call)->number,
                                       .name = req->name,
                                       .id = kl_pb_view(found.object->object_id),
                                       .deleted_ms = version->deleted_ms,
                                       .version = version_id};

        return kl_purge_prepare(call, &of, deleted_ms, may, plan);
    }
    return st == KL_OK || st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND
               ? kl_purge_prepare(call, NULL, deleted_ms, may, plan)
               : st;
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
