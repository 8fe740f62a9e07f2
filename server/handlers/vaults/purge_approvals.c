/*
 * Implements purge approvals. If a vault requires k approvals, the first purge call for a target is
 * only recorded. Each purge call for the same target by another principal is an approval, and the
 * k-th approval performs the purge. A request expires after one day, and a target that is recovered
 * and deleted again needs new approvals. An approval counts only while its principal is still
 * allowed to make the same call, and until any of its tokens are revoked. Approvals are counted by
 * principal, however many groups give it the permission. Its external groups are those that its
 * token had when it approved.
 */
#include "server/handlers/vaults/purge_approvals.h"

#include "server/core/calendar.h"
#include "server/identity/authority.h"
#include "server/identity/membership.h"

#include <stdio.h>

enum { LIFE_MS = KL_DAY_MS, WHO_LEN = 80 };

/* The name of a stored purge request is the digit of the target's kind, one of these characters,
 * and the target's name or id. */
enum form {
    BY_NAME = '/',
    LONG_NAME = '#',    /* followed by the object id, because the name is too long */
    WITH_BACKUPS = '!', /* followed by the object id */
    VERSION = '@',      /* followed by the version id */
};

static void name_item(const struct kl_purge_of *of, char name[KL_OBJECT_NAME_MAX + 1])
{
    const enum form form = of->version.len != 0                        ? VERSION
                           : of->with_backups                          ? WITH_BACKUPS
                           : strlen(of->name) + 2 > KL_OBJECT_NAME_MAX ? LONG_NAME
                                                                       : BY_NAME;
    char id[2 * KL_ID_LEN + 1];

    kl_hex_encode(form == VERSION ? of->version.ptr : of->id.ptr, KL_ID_LEN, id);
    (void)snprintf(name, KL_OBJECT_NAME_MAX + 1, "%u%c%s", (unsigned)of->kind, (char)form,
                   form == BY_NAME ? of->name : id);
}

static enum form form_of(const char *item)
{
    return (enum form)item[1];
}

static const char *object_of(const char *item, const Kluis__Item__PurgeRequest *request)
{
    return form_of(item) == BY_NAME ? item + 2 : request->name;
}

/* Writes the caller's identity as an approver: the id of a stored principal, or a prefix and the
 * name for a token from the configuration. */
static void caller(const struct kl_call *call, char out[WHO_LEN])
{
    if (call->who != NULL) {
        (void)snprintf(out, WHO_LEN, "%s", call->who->id);
    } else {
        (void)snprintf(out, WHO_LEN, KL_APPROVER_TOKEN "%s", call->principal->name);
    }
}

static bool is_current(const Kluis__Item__PurgeRequest *r, const struct kl_purge_of *of,
                       uint64_t now_ms)
{
    return r != NULL && r->expires_ms > now_ms && r->deleted_ms == of->deleted_ms &&
           kl_bytes_eq(kl_pb_view(r->object_id), of->id);
}

/* The principals whose purge request or approval is still valid, earliest first. The names are
 * borrowed. */
struct approvers {
    char *names[KL_PURGE_APPROVALS_MAX + 1];
    uint64_t serials[KL_PURGE_APPROVALS_MAX + 1];
    size_t n;
    bool has_caller;
    char *claimed[KL_PURGE_APPROVALS_MAX + 1]; /* Their entries for PurgeRequest.claimed. */
    size_t claimed_n;
};

/* Returns the entry "PRINCIPAL/GROUPS" with the approver's external groups, or NULL. */
static char *claimed_by(const Kluis__Item__PurgeRequest *r, const char *name)
{
    const size_t n = strlen(name);

    for (size_t i = 0; i < r->n_claimed; i++) {
        if (strncmp(r->claimed[i], name, n) == 0 && r->claimed[i][n] == '/') {
            return r->claimed[i];
        }
    }
    return NULL;
}

static uint64_t serial_of_caller(const struct kl_call *call)
{
    return call->who == NULL ? 0 : call->who->revocation_serial;
}

static enum kl_status count_approvers(const struct kl_call *call,
                                      const Kluis__Item__PurgeRequest *r, const char *who,
                                      struct approvers *out)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i <= r->n_approved_by && i <= KL_PURGE_APPROVALS_MAX; i++) {
        char *name = i == 0 ? r->requested_by : r->approved_by[i - 1];
        char *claimed = claimed_by(r, name);
        /* An approval from before feature level 20 has no serial. */
        const uint64_t serial = i < r->n_serials ? r->serials[i] : UINT64_MAX;
        bool counts = false;

        if (strcmp(name, who) == 0) {
            counts = serial_of_caller(call) <= serial;
            out->has_caller = counts;
        } else {
            st = call->approver_may(call, claimed == NULL ? name : claimed, serial, &counts);
        }
        if (st == KL_OK && counts) {
            out->serials[out->n] = serial;
            out->names[out->n++] = name;
        }
        if (st == KL_OK && counts && claimed != NULL) {
            out->claimed[out->claimed_n++] = claimed;
        }
    }
    return st;
}

static enum kl_status waits(struct kl_call *call, const struct kl_purge_of *of, uint32_t lacks)
{
    char why[sizeof call->explanation];

    (void)snprintf(why, sizeof why,
                   "the purge is requested and needs %u more %s: other principals must purge it%s "
                   "as well, within a day",
                   (unsigned)lacks, lacks == 1 ? "approval" : "approvals",
                   of->with_backups ? " with its backups" : "");
    /* The command of release 0.19 prints this text up to its first ";". */
    return kl_call_reason(call, KL_REASON_PURGE_NEEDS_APPROVAL,
                          kl_call_field(call, KL_NOT_ALLOWED, "purge_approvals", why));
}

/* Stores the purge request with its approvers, of which the caller is the last. `old` is the stored
 * request that they continue, or NULL. */
static enum kl_status store_request(struct kl_call *call, const struct kl_purge_of *of,
                                    const char *name, const Kluis__Store__ItemRecord *record,
                                    const Kluis__Item__PurgeRequest *old,
                                    struct approvers *approvers, struct kl_plan *plan)
{
    Kluis__Item__PurgeRequest now = KLUIS__ITEM__PURGE_REQUEST__INIT;
    struct kl_changes *changes = NULL;
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_call_level(call, &level);

    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    if (st != KL_OK) {
        return st;
    }
    if (old == NULL) {
        now.requested_ms = call->login_ms;
        now.expires_ms = call->login_ms + LIFE_MS;
        now.object_id = kl_pb_data(of->id);
        now.deleted_ms = of->deleted_ms;
        now.name = form_of(name) == BY_NAME ? now.name : kl_pb_text(of->name);
    } else {
        now = *old;
    }
    now.requested_by = approvers->names[0];
    now.approved_by = approvers->names + 1;
    now.n_approved_by = approvers->n - 1;
    now.serials = approvers->serials;
    now.n_serials = level >= KL_LEVEL_20 ? approvers->n : 0;
    now.claimed = approvers->claimed;
    now.n_claimed = approvers->claimed_n;
    kl_changes_of_vault(changes, of->vault->name, of->vault->vault_id);
    kl_changes_put(changes, KL_ITEM_PURGE, name, record, &now.base);
    /* Propose this without the caller's request id, because the purge itself may still follow under
     * that id. When the call is planned again, the caller is one of the recorded approvers. */
    st = kl_propose_changes(call, changes, true, kl_item_step_done, plan);
    plan->copy = KL_COPY_APPROVAL;
    return st;
}

/* Leaves the purges of a protected vault to the scheduler while a restore's day of grace is not
 * stored with the deletions. */
static enum kl_status check_grace(struct kl_call *call, const Kluis__Store__VaultRecord *vault)
{
    struct kl_clock_state clock = {.restored_ms = 0};
    const enum kl_status st =
        vault->purge_protection ? kl_core_clock(&call->read->view, &clock) : KL_OK;

    return st == KL_OK && clock.restored_ms != 0 ? KL_PURGE_PROTECTED : st;
}

enum kl_status kl_purge_approved(struct kl_call *call, const struct kl_purge_of *of, bool *may,
                                 struct kl_plan *plan)
{
    Kluis__Store__ItemRecord *record = NULL;
    Kluis__Item__PurgeRequest *request = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    struct approvers approvers = {.n = 0};
    char who[WHO_LEN];
    char claimed[WHO_LEN + KL_CLAIMED_SIZE];
    enum kl_status st = check_grace(call, of->vault);

    if (st != KL_OK) {
        return st;
    }
    if (of->kind != KL_KIND_VAULT) {
        kl_guard_object(call, of->id);
    }
    *may = of->vault->purge_approvals == 0;
    if (*may) {
        return KL_OK;
    }
    name_item(of, name);
    caller(call, who);
    st = kl_core_item(&call->read->view, call->arena, kl_pb_view(of->vault->vault_id),
                      KL_ITEM_PURGE, name, &record);
    st = st == KL_OK ? kl_item_unpack(call->arena, record, &request) : st;
    st = st == KL_NOT_FOUND ? KL_OK : st;
    if (st == KL_OK && is_current(request, of, call->login_ms)) {
        st = count_approvers(call, request, who, &approvers);
    }
    if (st != KL_OK) {
        return st;
    }
    if (approvers.n > of->vault->purge_approvals) {
        *may = true;
        /* The approvers' permissions may come from access policies, so those must not change before
         * apply. */
        return kl_guard_policies(call);
    }
    if (approvers.has_caller) {
        return waits(call, of, of->vault->purge_approvals + 1 - (uint32_t)approvers.n);
    }
    approvers.serials[approvers.n] = serial_of_caller(call);
    approvers.names[approvers.n++] = who;
    if (call->who != NULL && call->who->claimed[0] != '\0') {
        (void)snprintf(claimed, sizeof claimed, "%s/%s", who, call->who->claimed);
        approvers.claimed[approvers.claimed_n++] = claimed;
    }
    return store_request(call, of, name, record, approvers.n == 1 ? NULL : request, &approvers,
                         plan);
}

enum kl_status kl_purge_prepare(struct kl_call *call, const struct kl_purge_of *of,
                                uint64_t *deleted_ms, bool *may, struct kl_plan *plan)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;

    *may = true;
    /* The retry of a finished purge must not approve the purge of a later object with that name. */
    st = kl_result_stored(call, &stored);
    kl_buf_wipe(&stored);
    if (st == KL_NOT_FOUND && of != NULL) {
        *deleted_ms = of->deleted_ms;
        return kl_purge_approved(call, of, may, plan);
    }
    *deleted_ms = UINT64_MAX;
    return st == KL_NOT_FOUND ? KL_OK : st;
}

enum kl_status kl_purge_again_if_changed(enum kl_status status, struct kl_plan *plan)
{
    if (status != KL_CHANGED) {
        return status;
    }
    plan->step = KL_STEP_AGAIN;
    return KL_OK;
}

/* ---- listing pending purges ---- */

/* Returns the route of the purge that the item is for, or NULL if its kind is unknown. */
static const struct kl_route *route_of(const char *item)
{
    static const struct kl_method *const whole[] = {KL_RPC(Vaults, Purge), KL_OBJECT_RPCS(Purge)};
    static const struct kl_method *const version[] = {NULL, KL_OBJECT_RPCS(PurgeVersion)};
    static const struct kl_method *const with_backups[] = {NULL, KL_OBJECT_RPCS(PurgeWithBackups)};
    const size_t kind = (size_t)(item[0] - '0');
    const struct kl_method *method = kind > KL_KIND_CERTIFICATE      ? NULL
                                     : form_of(item) == VERSION      ? version[kind]
                                     : form_of(item) == WITH_BACKUPS ? with_backups[kind]
                                                                     : whole[kind];

    return method == NULL ? NULL : kl_route_of(method);
}

/* Counts the valid approvers of a listed request in the same way as the purge does. For that, the
 * call temporarily takes the route and request of the purge. */
static enum kl_status listed_approvers(struct kl_call *call, const struct kl_item *item,
                                       struct approvers *out)
{
    const Kluis__Item__PurgeRequest *from = (const Kluis__Item__PurgeRequest *)item->value;
    const struct kl_route *own_route = call->route;
    const ProtobufCMessage *own_request = call->request;
    const struct kl_route *route = route_of(item->record->name);
    /* The purge requests of all object kinds begin with the same fields as VersionPurgeRequest. */
    Kluis__V1__VersionPurgeRequest object = KLUIS__V1__VERSION_PURGE_REQUEST__INIT;
    Kluis__V1__VaultPurgeRequest vault = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    enum kl_status st;

    if (route == NULL) {
        return KL_CORRUPT;
    }
    vault.name = object.vault = item->vault->name;
    object.name = kl_pb_text(object_of(item->record->name, from));
    call->route = route;
    call->request = route->permission == KL_PERMISSION_VAULT_PURGE ? &vault.base : &object.base;
    st = count_approvers(call, from, "", out);
    call->route = own_route;
    call->request = own_request;
    return st;
}

static void describe_request(struct kl_arena *arena, const struct kl_item *item,
                             const Kluis__Item__PurgeRequest *from,
                             const struct approvers *approvers, Kluis__V1__PurgeRequest *to)
{
    const char *name = item->record->name;
    char version[2 * KL_OBJECT_NAME_MAX + 2];

    (void)snprintf(version, sizeof version, "%s/%s", from->name, name + 2);
    to->vault = kl_arena_text(arena, item->vault->name);
    to->kind = kl_arena_text(arena, kl_kind_name((uint32_t)(name[0] - '0')));
    to->name = kl_arena_text(arena, form_of(name) == VERSION ? version : object_of(name, from));
    to->requested_by = kl_arena_text(arena, approvers->names[0]);
    to->approved_by =
        kl_arena_texts(arena, approvers->n - 1, approvers->names + 1, &to->n_approved_by);
    to->with_backups = form_of(name) == WITH_BACKUPS;
    to->approvals = item->vault->purge_approvals;
    to->requested_ms = from->requested_ms;
    to->expires_ms = from->expires_ms;
}

static enum kl_status version_waits(const struct kl_call *call,
                                    const Kluis__Item__PurgeRequest *from, const char *version,
                                    bool *yes)
{
    Kluis__Store__DeletedVersionRecord *record = NULL;
    uint8_t id[KL_ID_LEN];
    enum kl_status st =
        kl_hex_decode(version, id, sizeof id) == KL_OK
            ? kl_core_version_deleted(&call->read->view, call->arena, kl_pb_view(from->object_id),
                                      kl_bytes_of(id, sizeof id), &record)
            : KL_NOT_FOUND;

    *yes = st == KL_OK && record->position.len != 0 && record->deleted_ms == from->deleted_ms;
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Sets *yes if the target of the purge request is still deleted. A request whose target was purged
 * or recovered is no longer pending, but its record stays until the vault is purged. */
static enum kl_status still_waits(const struct kl_call *call, const struct kl_item *item,
                                  const Kluis__Item__PurgeRequest *from, bool *yes)
{
    const char *name = item->record->name;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st;

    if (name[0] == '0') {
        *yes = item->vault->deleted_ms == from->deleted_ms;
        return KL_OK;
    }
    if (form_of(name) == VERSION) {
        return version_waits(call, from, name + 2, yes);
    }
    st = kl_core_object(&call->read->view, call->arena, kl_pb_view(item->vault->vault_id),
                        (uint32_t)(name[0] - '0'), object_of(name, from), KL_WANT_DELETED, &object);
    *yes = st == KL_OK && object->deleted_ms == from->deleted_ms &&
           kl_bytes_eq(kl_pb_view(object->object_id), kl_pb_view(from->object_id));
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status add_request(void *arg, const struct kl_item *item)
{
    const Kluis__Item__PurgeRequest *from = (const Kluis__Item__PurgeRequest *)item->value;
    const uint32_t kind = (uint32_t)(item->record->name[0] - '0');
    struct kl_call *call = arg;
    Kluis__V1__PurgeListResponse *r = (void *)call->response;
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    struct approvers approvers = {.n = 0};
    bool waits = false;
    enum kl_status st;

    st = kind == KL_KIND_VAULT
             ? KL_OK
             : call->may_list(call, item->vault, kind, object_of(item->record->name, from));
    if (st != KL_OK || from->expires_ms <= call->login_ms) {
        return st;
    }
    st = still_waits(call, item, from, &waits);
    st = st == KL_OK && waits ? listed_approvers(call, item, &approvers) : st;
    kl_arena_rewind(call->arena, mark);
    if (st == KL_OK && approvers.n != 0) {
        describe_request(call->arena, item, from, &approvers, r->purges[r->n_purges++]);
    }
    return st;
}

enum kl_status kl_plan_purge_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PurgeListRequest *req = (const void *)call->request;
    Kluis__V1__PurgeListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->purges =
            kl_arena_messages(call->arena, &kluis__v1__purge_request__descriptor, KL_PAGE_MAX);
    }
    return r == NULL || r->purges == NULL
               ? KL_NO_MEMORY
               : kl_item_list(call, req->vault, KL_ITEM_PURGE, req->page_size, req->page_token,
                              add_request, call, &r->next_page_token);
}
