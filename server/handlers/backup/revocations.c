/*
 * Implements the purge with backups, and the listing and lifting of backup revocations. The purge
 * involves two Raft groups: the metadata group stores the revocation and replies once every node
 * enforces it, and then the home group purges the object. In this order, no object is purged while
 * its backups can still be restored. A call that fails in between leaves a revocation for an object
 * that still exists; it is listed, and the call can be repeated or the revocation lifted.
 *
 * Every group of the geography commits a RestoreFence between the two steps. A restore that checked
 * for revocations too early has then either finished, or is refused and checks again.
 */
#include "server/handlers/backup/revocations.h"

#include "common/hash.h"
#include "server/handlers/backup/origin.h"
#include "server/handlers/objects/objects.h"
#include "server/handlers/vaults/purge_approvals.h"
#include "server/identity/authority.h"

#include <inttypes.h>
#include <stdio.h>
#include <strings.h>

enum {
    /* Length of the prefix of a revocation id that is derived from fields in the backup. The
     * rest of the id comes from the object id. */
    STEM_LEN = 24,
    MARK_LEN = 4, /* number of leading bytes of a version id that a revocation stores */
    MARKS_MAX = 512,
};

/* An object as a backup describes it. All pointers are borrowed. */
struct saved {
    const char *subscription;
    uint32_t kind;
    const char *name;
    uint64_t created_ms, deleted_ms;
    struct kl_bytes current_version;
    /* time of the backup; 0 if the backup records neither its time nor its vault */
    uint64_t written_ms;
    uint32_t vault_tag, cluster_tag;
};

uint32_t kl_vault_tag(const char *vault)
{
    char folded[KL_VAULT_NAME_MAX + 1];

    kl_name_fold(vault, folded, sizeof folded);
    return kl_hash(KL_HASH_START, folded, strlen(folded));
}

/* Computes the id prefix that all revocations which could apply to this object share. */
static enum kl_status stem_of(const struct saved *of, char stem[KL_UUID_LEN + 1])
{
    char text[KL_UUID_LEN + KL_OBJECT_NAME_MAX + 48];
    char folded[sizeof text];
    enum kl_status st;

    (void)snprintf(text, sizeof text, "%s/%" PRIu32 "/%" PRIu64 "/%s", of->subscription, of->kind,
                   of->created_ms, of->name);
    kl_name_fold(text, folded, sizeof folded);
    st = kl_uuid_derive("revocation", kl_bytes_str(folded), stem);
    stem[STEM_LEN] = '\0';
    return st;
}

static const Kluis__Item__Revocation *value_of(const struct kl_metadata_entry *entry)
{
    return entry->value;
}

/* ---- looking up revocations ---- */

bool kl_revocation_has_version(const Kluis__Item__Revocation *r, struct kl_bytes id)
{
    bool found = r->versions.len == 0;

    for (size_t at = 0; !found && id.len >= MARK_LEN && at + MARK_LEN <= r->versions.len;
         at += MARK_LEN) {
        found = memcmp(r->versions.data + at, id.ptr, MARK_LEN) == 0;
    }
    return found;
}

/* Sets *yes if the revocation applies to the backed-up object. The caller has already matched the
 * kind and the name. */
static enum kl_status holds(const struct kl_node_view *node, const Kluis__Item__Revocation *r,
                            const struct saved *s, bool *yes)
{
    const bool copy = s->written_ms != 0 && s->vault_tag != kl_vault_tag(r->vault);
    /* A backup made between the two steps of the purge is newer than the revocation but shows the
     * object as deleted, so the deletion time is compared if there is one. */
    const uint64_t time_ms = !copy && s->deleted_ms != 0 ? s->deleted_ms : s->written_ms;
    uint32_t own_tag = 0;
    enum kl_status st;

    *yes = r->created_ms == s->created_ms &&
           (!copy || kl_revocation_has_version(r, s->current_version));
    if (!*yes || time_ms <= r->revoked_ms) {
        return KL_OK;
    }
    /* A revocation from before level 18 has no tag, and trusts the time of every backup. */
    st = kl_cluster_tag(node, &own_tag);
    *yes = r->cluster_tag != 0 && s->cluster_tag != r->cluster_tag && s->cluster_tag != own_tag;
    return st;
}

struct search {
    const struct kl_node_view *node;
    struct kl_arena *arena;     /* is rewound after each revocation */
    char stem[KL_UUID_LEN + 1]; /* id prefix to search; "" searches all revocations */
    enum kl_status (*test)(const struct kl_node_view *node, const void *arg,
                           const Kluis__Item__Revocation *r, bool *yes);
    const void *arg;
    char found[KL_UUID_LEN + 1]; /* id of the first revocation that passes the test, or "" */
    enum kl_status st;
};

static bool visit(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct search *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(s->arena);
    Kluis__Item__Revocation *r = NULL;
    bool yes = false;

    if (strncmp(record->name, s->stem, strlen(s->stem)) != 0) {
        return false;
    }
    s->st = kl_item_unpack(s->arena, record, &r);
    s->st = s->st == KL_OK ? s->test(s->node, s->arg, r, &yes) : s->st;
    kl_arena_rewind(s->arena, mark);
    if (yes) {
        (void)snprintf(s->found, sizeof s->found, "%s", record->name);
    }
    return s->st == KL_OK && !yes;
}

static enum kl_status search(const struct kl_call *call, struct search *s)
{
    struct kl_group *metadata = call->node->group(call->node->ctx, 0);
    struct kl_read read;
    uint64_t applied, age_us;
    enum kl_status st;

    if (metadata == NULL || kl_group_age(metadata, &applied, &age_us) != KL_OK ||
        age_us > KL_VIEW_LEASE_US) {
        return KL_UNAVAILABLE;
    }
    s->node = call->node;
    st = kl_group_read_local(metadata, &read);
    if (st == KL_OK) {
        st = kl_core_items(&read.view, kl_metadata_id(), KL_ITEM_REVOCATION, s->stem, visit, s);
        kl_group_read_local_end(metadata, &read);
    }
    return st == KL_OK ? s->st : st;
}

static enum kl_status test_saved(const struct kl_node_view *node, const void *arg,
                                 const Kluis__Item__Revocation *r, bool *yes)
{
    return holds(node, r, arg, yes);
}

static enum kl_status find(const struct kl_call *call, const struct saved *saved,
                           char id[KL_UUID_LEN + 1])
{
    struct search s = {.arena = call->arena, .test = test_saved, .arg = saved, .st = KL_OK};
    enum kl_status st = stem_of(saved, s.stem);

    st = st == KL_OK ? search(call, &s) : st;
    memcpy(id, s.found, sizeof s.found);
    return st;
}

enum kl_status kl_blob_revocation(struct kl_call *call, const struct kl_blob_head *head,
                                  char id[KL_UUID_LEN + 1])
{
    const struct saved saved = {.subscription = head->subscription,
                                .kind = head->kind,
                                .name = head->name,
                                .created_ms = head->created_ms,
                                .current_version = kl_bytes_of(head->current_version, KL_ID_LEN),
                                .written_ms = head->written_ms,
                                .cluster_tag = head->cluster_tag,
                                .vault_tag = head->vault_tag};

    return find(call, &saved, id);
}

static struct saved archived(const struct kl_archive_head *head, uint32_t kind, const char *name,
                             const Kluis__Store__ObjectRecord *record)
{
    return (struct saved){.subscription = head->subscription,
                          .kind = kind,
                          .name = name,
                          .created_ms = record->created_ms,
                          .deleted_ms = record->deleted_ms,
                          .current_version = kl_pb_view(record->current_version),
                          .written_ms = head->time_ms,
                          .cluster_tag = head->cluster_tag,
                          .vault_tag = kl_vault_tag(head->vault)};
}

enum kl_status kl_archive_revocation(struct kl_call *call, const struct kl_archive *archive,
                                     const Kluis__Archive__Object *object, char id[KL_UUID_LEN + 1])
{
    const struct saved saved =
        archived(kl_archive_head(archive), object->kind, object->name, object->record);

    return find(call, &saved, id);
}

struct request {
    struct kl_arena *arena;
    const struct kl_archive_head *head;
    const Kluis__Store__ItemRecord *record;
};

/* Returns true if the purged certificate may be this request after its deletion. The id at the end
 * of that name can differ, so the revocation must list its versions. */
static bool may_be_kept(const Kluis__Store__ItemRecord *request, const Kluis__Item__Revocation *r)
{
    char kept[KL_OBJECT_NAME_MAX + 1];

    kl_core_kept_request_name(request, kept);
    return r->versions.len != 0 &&
           strncasecmp(r->name, kept, (size_t)(strrchr(kept, '-') - kept)) == 0;
}

/* A request is older than the certificate that its merge creates, so it is recognised by its name.
 * In its own vault, the purge ended every earlier request of that name. In a copy, or under the name
 * of a deleted request, the request must have become one of the purged versions. */
static enum kl_status test_request(const struct kl_node_view *node, const void *arg,
                                   const Kluis__Item__Revocation *r, bool *yes)
{
    const struct request *request = arg;
    const bool same_name = strcasecmp(r->name, request->record->name) == 0;
    Kluis__Item__CertificateRequest *value = NULL;
    enum kl_status st;

    (void)node;
    if (r->kind != KL_KIND_CERTIFICATE || !(same_name || may_be_kept(request->record, r)) ||
        strcasecmp(r->subscription, request->head->subscription) != 0 ||
        request->record->created_ms > r->revoked_ms) {
        return KL_OK;
    }
    st = kl_item_unpack(request->arena, request->record, &value);
    *yes = st == KL_OK && ((same_name && strcasecmp(r->vault, request->head->vault) == 0) ||
                           (request->head->time_ms <= r->revoked_ms &&
                            kl_revocation_has_version(r, kl_pb_view(value->version_id))));
    return st;
}

enum kl_status kl_request_revoked(struct kl_call *call, const struct kl_archive *archive,
                                  const Kluis__Store__ItemRecord *request, bool *yes)
{
    const struct request arg = {call->arena, kl_archive_head(archive), request};
    struct search s = {.arena = call->arena, .test = test_request, .arg = &arg, .st = KL_OK};
    const enum kl_status st = search(call, &s);

    *yes = s.found[0] != '\0';
    return st;
}

struct staged {
    struct kl_arena *arena;
    const struct kl_view *view;
    const struct kl_archive_head *head;
    struct kl_bytes id;
};

/* A search among the staged requests whose names start with `stem`. */
struct staged_requests {
    const struct staged *staged;
    const Kluis__Item__Revocation *revocation;
    char stem[KL_OBJECT_NAME_MAX + 1];
    bool found;
    enum kl_status st;
};

static bool visit_request(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct staged_requests *s = arg;
    const struct request request = {s->staged->arena, s->staged->head, record};

    if (strncasecmp(record->name, s->stem, strlen(s->stem)) != 0) {
        return false;
    }
    s->st = test_request(NULL, &request, s->revocation, &s->found);
    return s->st == KL_OK && !s->found;
}

/* The deletion of a request appends "-request-ID" to its name, and may shorten that name first. */
static enum kl_status test_staged_requests(const struct staged *staged,
                                           const Kluis__Item__Revocation *r, bool *yes)
{
    const char *end = strcasestr(r->name + 1, "-request-");
    struct staged_requests s = {.staged = staged, .revocation = r, .st = KL_OK};
    Kluis__Store__ItemRecord *first = NULL;
    enum kl_status st;

    (void)snprintf(s.stem, sizeof s.stem, "%.*s",
                   end == NULL ? KL_OBJECT_NAME_MAX : (int)(end - r->name), r->name);
    st = kl_core_item(staged->view, staged->arena, staged->id, KL_ITEM_REQUEST, s.stem, &first);
    if (st == KL_NOT_FOUND || (st == KL_OK && visit_request(&s, first))) {
        st = kl_core_items(staged->view, staged->id, KL_ITEM_REQUEST, s.stem, visit_request, &s);
    }
    *yes = s.found;
    return st == KL_OK ? s.st : st;
}

static enum kl_status test_staged(const struct kl_node_view *node, const void *arg,
                                  const Kluis__Item__Revocation *r, bool *yes)
{
    const struct staged *staged = arg;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = strcasecmp(r->subscription, staged->head->subscription) == 0
                            ? kl_core_object(staged->view, staged->arena, staged->id, r->kind,
                                             r->name, KL_WANT_ANY, &object)
                            : KL_NOT_FOUND;

    if (st == KL_OK && !object->managed) {
        const struct saved saved = archived(staged->head, r->kind, r->name, object);

        st = holds(node, r, &saved, yes);
    }
    if ((st != KL_OK && st != KL_NOT_FOUND) || *yes) {
        return st;
    }
    return test_staged_requests(staged, r, yes);
}

enum kl_status kl_staged_revoked(struct kl_call *call, const struct kl_archive *archive,
                                 struct kl_bytes staged_id, bool *yes)
{
    const struct staged staged = {call->arena, &call->read->view, kl_archive_head(archive),
                                  staged_id};
    struct search s = {.arena = call->arena, .test = test_staged, .arg = &staged, .st = KL_OK};
    enum kl_status st = search(call, &s);

    *yes = s.found[0] != '\0';
    return st;
}

/* ---- restores that are about to finish ---- */

enum kl_status kl_restore_fence(const struct kl_call *call, uint64_t *fence)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(&call->read->view, call->arena, &group);

    if (st == KL_OK) {
        *fence = group->restore_fence;
    }
    return st;
}

enum kl_status kl_plan_internal_fence_restores(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__RestoreFence op = KLUIS__LOG__RESTORE_FENCE__INIT;

    command.op_case = KLUIS__LOG__COMMAND__OP_RESTORE_FENCE;
    command.restore_fence = &op;
    return kl_plan_propose(call, &command, true, kl_answer_done, plan);
}

/* ---- the purge, in the home group ---- */

struct purge {
    uint64_t deleted_ms;
    /* id of the last group that was asked; 0 is the metadata group */
    uint16_t fenced;
    char id[KL_UUID_LEN + 1];
    /* number of versions seen; above MARKS_MAX, the revocation lists no versions and covers all */
    size_t marks_n;
    uint8_t marks[MARKS_MAX][MARK_LEN];
};

static enum kl_status purged(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                             struct kl_plan *plan)
{
    const struct purge *p = call->state;
    enum kl_status st = kl_answer_done(call, status, packed, plan);

    return st == KL_OK || status != KL_OK
               ? st
               : kl_call_reason(call, KL_REASON_BACKUP_REVOKED,
                                kl_object_refuse(
                                    call, st, "name",
                                    "the object changed before it could be purged, but its backups "
                                    "are revoked: revocation %s",
                                    p->id));
}

/* Runs after the revocation and after each fence: asks the next group, or proposes the purge. */
static enum kl_status revoked(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                              struct kl_plan *plan)
{
    const struct kl_node_view *node = call->node;
    Kluis__V1__FenceRestoresRequest ask = KLUIS__V1__FENCE_RESTORES_REQUEST__INIT;
    struct purge *p = call->state;

    (void)result;
    if (status != KL_OK) {
        return p->fenced == 0
                   ? status
                   : kl_call_reason(
                         call, KL_REASON_BACKUP_REVOKED,
                         kl_object_refuse(call, status, "name",
                                          "the object's backups are revoked, but it is not purged: "
                                          "group %u of region %s did not confirm the revocation; "
                                          "repeat the purge when that group has a leader or the "
                                          "region is removed",
                                          (unsigned)p->fenced,
                                          node->placement(node->ctx, p->fenced).home));
    }
    for (uint16_t group = kl_node_group_after(node, p->fenced); group != 0;
         group = kl_node_group_after(node, group)) {
        if (strcmp(node->placement(node->ctx, group).geography,
                   kl_call_placement(call).geography) == 0) {
            ask.group = p->fenced = group;
            return kl_plan_remote(KL_RPC(Internal, FenceRestores), group, &ask.base, revoked, plan);
        }
    }
    return kl_object_propose_purge(call, p->deleted_ms, purged, plan);
}

/* Records the first bytes of a version's id, which is at the end of the storage key. */
static bool mark(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct purge *p = arg;

    (void)value;
    if (p->marks_n < MARKS_MAX) {
        memcpy(p->marks[p->marks_n], key.ptr + key.len - KL_ID_LEN, MARK_LEN);
    }
    return ++p->marks_n <= MARKS_MAX;
}

static enum kl_status mark_all(const struct kl_view *view, struct kl_key prefix, struct purge *p)
{
    const struct kl_key end = kl_key_prefix_end(&prefix);

    return view->scan(view->ctx, kl_key_bytes(&prefix), kl_key_bytes(&end), mark, p);
}

static enum kl_status plan_revoke(struct kl_call *call, const struct kl_purge_of *of,
                                  const Kluis__Store__ObjectRecord *object, struct kl_plan *plan)
{
    const struct saved saved = {.subscription = of->vault->subscription,
                                .kind = of->kind,
                                .name = of->name,
                                .created_ms = object->created_ms};
    Kluis__V1__RevokeBackupsRequest ask = KLUIS__V1__REVOKE_BACKUPS_REQUEST__INIT;
    Kluis__Item__Revocation r = KLUIS__ITEM__REVOCATION__INIT;
    struct kl_bytes packed = {NULL, 0};
    struct purge *p = kl_arena_alloc(call->arena, sizeof *p);
    enum kl_status st;

    if (p == NULL) {
        return KL_NO_MEMORY;
    }
    call->state = p;
    p->deleted_ms = object->deleted_ms;
    st = stem_of(&saved, p->id);
    kl_hex_encode(of->id.ptr, (KL_UUID_LEN - STEM_LEN) / 2, p->id + STEM_LEN);
    st = st == KL_OK ? mark_all(&call->read->view, kl_key_versions_of(of->id), p) : st;
    st = st == KL_OK ? mark_all(&call->read->view, kl_key_versions_deleted_of(of->id), p) : st;
    r.subscription = of->vault->subscription;
    r.vault = of->vault->name;
    r.kind = of->kind;
    r.name = kl_pb_text(kl_object_name(object, of->name));
    r.created_ms = object->created_ms;
    r.revoked_ms = call->time_ms > object->deleted_ms ? call->time_ms : object->deleted_ms;
    r.versions =
        kl_pb_data(kl_bytes_of(p->marks, p->marks_n > MARKS_MAX ? 0 : p->marks_n * MARK_LEN));
    st = st == KL_OK ? kl_arena_pack(call->arena, &r.base, &packed) : st;
    ask.id = p->id;
    ask.revocation = kl_pb_data(packed);
    return st == KL_OK
               ? kl_plan_remote(KL_RPC(Internal, RevokeBackups), 0, &ask.base, revoked, plan)
               : st;
}

/* Starts a purge with backups. Every check that could refuse the purge runs before any backup is
 * revoked. */
static enum kl_status begin_purge(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretPurgeRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    st = st == KL_OK ? kl_object_read(call, vault, req->name, KL_WANT_DELETED, &object) : st;
    st = st == KL_OK ? kl_object_own(call, object) : st;
    if (st == KL_OK && vault->purge_protection && call->time_ms < object->purge_ms) {
        st = KL_PURGE_PROTECTED;
    }
    if (st == KL_OK) {
        const struct kl_purge_of of = {.vault = vault,
                                       .kind = kl_kind_of(call)->number,
                                       .name = req->name,
                                       .id = kl_pb_view(object->object_id),
                                       .deleted_ms = object->deleted_ms,
                                       .with_backups = true};
        bool may = false;

        st = kl_purge_approved(call, &of, &may, plan);
        st = st == KL_OK && may ? plan_revoke(call, &of, object, plan) : st;
    }
    return st;
}

enum kl_status kl_plan_object_purge_with_backups(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SecretPurgeRequest *req = (const void *)call->request;
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_field_object(call, req->vault, req->name);

    if (st != KL_OK) {
        return st;
    }
    /* Answer a retry from its stored result, because another object may have the name by now. */
    st = kl_result_stored(call, &stored);
    if (st == KL_OK) {
        st = kl_answer_done(call, KL_OK, kl_buf_bytes(&stored), plan);
    } else if (st == KL_NOT_FOUND) {
        st = begin_purge(call, plan);
    }
    kl_buf_wipe(&stored);
    return st;
}

/* ---- revocations in the metadata group ---- */

static enum kl_status read_one(struct kl_call *call, const char *id, struct kl_metadata_entry *out)
{
    const char *why = "";

    /* A revocation id is a UUID, like a subscription id. */
    return kl_subscription_check(id, &why) == KL_OK
               ? kl_read_metadata(call, KL_ITEM_REVOCATION, id, out)
               : kl_call_field(call, KL_INVALID_ARGUMENT, "id", why);
}

enum kl_status kl_plan_internal_revoke_backups(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RevokeBackupsRequest *req = (const void *)call->request;
    Kluis__Item__Revocation *now = kluis__item__revocation__unpack(
        &call->arena->allocator, req->revocation.len, req->revocation.data);
    struct kl_metadata_entry old = {NULL, NULL};
    enum kl_status st;

    if (now == NULL) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "revocation",
                             "the value must be a packed Revocation message");
    }
    st = kl_field_object(call, now->vault, now->name);
    st = st == KL_OK ? read_one(call, req->id, &old) : st;
    st = st == KL_OK ? kl_cluster_tag(call->node, &now->cluster_tag) : st;
    if (st != KL_OK) {
        return st;
    }
    if (old.value != NULL && value_of(&old)->revoked_ms > now->revoked_ms) {
        now = old.value; /* A delayed request must not replace a later revocation. */
    }
    return kl_plan_metadata_put(call, KL_ITEM_REVOCATION, req->id, old.record, &now->base, plan);
}

/* Returns the subscription of a List or Delete request, or the default one. Both messages have it
 * as their first field. */
static const char *subscription_of(const struct kl_call *call)
{
    const Kluis__V1__RevocationListRequest *req = (const void *)call->request;

    return req->subscription[0] == '\0' ? call->node->default_subscription : req->subscription;
}

static enum kl_status check_subscription(struct kl_call *call)
{
    const char *why = "";

    return kl_subscription_check(subscription_of(call), &why) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "subscription", why);
}

enum kl_status kl_realm_of_revocations(struct kl_call *call, struct kl_realm *out)
{
    enum kl_status st = check_subscription(call);

    if (st == KL_OK) {
        out->depth = KL_AT_SUBSCRIPTION;
        kl_name_fold(subscription_of(call), out->subscription, sizeof out->subscription);
    }
    return st;
}

/* Returns `name` if the caller may list names of that kind in the whole subscription, and otherwise
 * "". */
static const char *if_listable(const struct kl_call *call, const Kluis__Item__Revocation *of,
                               uint32_t kind, const char *name)
{
    Kluis__Store__VaultRecord any = KLUIS__STORE__VAULT_RECORD__INIT;

    any.subscription = of->subscription;
    any.role_based = true;
    return call->may_list(call, &any, kind, name) == KL_OK ? name : "";
}

static enum kl_status add_revocation(void *arg, const struct kl_item *item)
{
    const struct kl_call *call = arg;
    const Kluis__Item__Revocation *from = (const void *)item->value;
    Kluis__V1__RevocationListResponse *r = (void *)call->response;
    Kluis__V1__Revocation *to;

    if (strcasecmp(from->subscription, subscription_of(call)) != 0) {
        /* KL_FORBIDDEN also keeps this revocation's id out of the page token. */
        return KL_FORBIDDEN;
    }
    to = r->revocations[r->n_revocations++];
    to->created_ms = from->created_ms;
    to->revoked_ms = from->revoked_ms;
    to->id = kl_arena_text(call->arena, item->record->name);
    to->vault = kl_arena_text(call->arena, if_listable(call, from, KL_KIND_VAULT, from->vault));
    to->kind = kl_arena_text(call->arena, kl_kind_name(from->kind));
    to->name = kl_arena_text(call->arena, if_listable(call, from, from->kind, from->name));
    return KL_OK;
}

enum kl_status kl_plan_revocation_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RevocationListRequest *req = (const void *)call->request;
    Kluis__V1__RevocationListResponse *r = kl_response(call);
    enum kl_status st = r == NULL ? KL_NO_MEMORY : check_subscription(call);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    r->revocations =
        kl_arena_messages(call->arena, &kluis__v1__revocation__descriptor, KL_PAGE_MAX);
    return r->revocations == NULL
               ? KL_NO_MEMORY
               : kl_metadata_page(call, KL_ITEM_REVOCATION, NULL, req->page_size, req->page_token,
                                  add_revocation, call, &r->next_page_token);
}

enum kl_status kl_plan_revocation_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RevocationDeleteRequest *req = (const void *)call->request;
    struct kl_metadata_entry entry = {NULL, NULL};
    enum kl_status st = check_subscription(call);

    st = st == KL_OK ? read_one(call, req->id, &entry) : st;
    if (st != KL_OK) {
        return st;
    }
    if (entry.value == NULL ||
        strcasecmp(value_of(&entry)->subscription, subscription_of(call)) != 0) {
        return kl_plan_gone(call, "id", "no revocation in this subscription has this id", plan);
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s/%s", value_of(&entry)->vault,
                   value_of(&entry)->name);
    return kl_plan_metadata_delete(call, entry.record, plan);
}
