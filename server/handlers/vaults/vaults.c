/*
 * Implements the Vaults service, except for creation and purge, which involve two Raft groups
 * (create.c, purge.c).
 */
#include "server/core/move/departed.h"
#include "server/core/records/conditions.h"
#include "server/handlers/access/access_policies.h"
#include "server/handlers/backup/backups.h"
#include "server/handlers/page.h"
#include "server/handlers/parts.h"
#include "server/handlers/scan_budget.h"
#include "server/handlers/vaults/firewall.h"
#include "server/handlers/vaults/written.h"
#include "server/raft/group/assignment_index.h"

#include <strings.h>

/* How far the stamp of a log entry may be ahead of the cluster time, as after a change of leader. */
enum { STAMP_MARGIN_MS = 500 };

struct kl_placement kl_call_placement(const struct kl_call *call)
{
    return call->node->placement(call->node->ctx, kl_group_id(call->group));
}

static const char *region_of(const struct kl_node_view *node, uint64_t node_id)
{
    for (size_t i = 0; i < node->nodes_n; i++) {
        if (node->nodes[i].node_id == node_id) {
            return node->nodes[i].region;
        }
    }
    return "";
}

/* Adds the leader's node and region to the vault, and how many log entries the mirror region lags
 * behind according to this leader. */
static void add_placement(struct kl_call *call, Kluis__V1__Vault *vault)
{
    const struct kl_placement place = kl_call_placement(call);
    struct kl_group_status status;
    uint64_t best = 0;

    kl_group_status(call->group, &status);
    for (size_t i = 0; i < status.members_n && place.mirror != NULL; i++) {
        const struct kl_group_member *m = &status.members[i];

        if (strcmp(region_of(call->node, m->node_id), place.mirror) == 0) {
            best = m->match_index > best ? m->match_index : best;
            /* A mirror that is down has no lag until the next write. */
            vault->mirror_current |= m->match_index >= status.last_index &&
                                     (m->node_id == call->node->node_id ||
                                      call->node->connected(call->node->ctx, m->node_id));
        }
    }
    if (place.mirror != NULL) {
        vault->mirror = kl_arena_text(call->arena, place.mirror);
        vault->mirror_lag = best < status.last_index ? status.last_index - best : 0;
    }
    for (size_t i = 0; i < call->node->nodes_n; i++) {
        if (call->node->nodes[i].node_id == status.leader_id) {
            vault->leader_node = kl_arena_text(call->arena, call->node->nodes[i].name);
        }
    }
    vault->leader_region = kl_arena_text(call->arena, region_of(call->node, status.leader_id));
}

static enum kl_status respond_vault(struct kl_call *call, const Kluis__Store__VaultRecord *record)
{
    Kluis__V1__Vault *vault = NULL;
    enum kl_status st = kl_vault_message(call->arena, record, &vault);

    if (st != KL_OK) {
        return st;
    }
    add_placement(call, vault);
    return kl_respond(call, "vault", vault);
}

/* Adds the progress of an unfinished restore, if there is one, to the response of Vaults.Get. */
static enum kl_status add_restore(struct kl_call *call, const Kluis__Store__VaultRecord *record)
{
    Kluis__V1__Vault *vault = ((Kluis__V1__VaultGetResponse *)call->response)->vault;
    Kluis__Store__StagedVaultRecord *staged = NULL;
    enum kl_status st =
        kl_core_staged_vault(&call->read->view, call->arena, kl_pb_view(record->vault_id), &staged);

    if (st != KL_OK || !kl_staged_is_live(call, staged)) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    vault->restore = kl_arena_message(call->arena, &kluis__v1__restore_progress__descriptor);
    if (vault->restore == NULL) {
        return KL_NO_MEMORY;
    }
    vault->restore->objects = staged->objects;
    vault->restore->updated_ms = staged->updated_ms;
    vault->restore->expires_ms = staged->not_before_ms;
    return KL_OK;
}

/* Adds the ETag to the response of Vaults.Get, once every node would obey if_match. */
static enum kl_status add_etag(struct kl_call *call, const Kluis__Store__VaultRecord *record)
{
    Kluis__Store__ItemRecord *policies = NULL;
    char etag[KL_VAULT_ETAG_LEN + 1];
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = kl_call_level(call, &level);

    if (st != KL_OK || level < KL_LEVEL_20) {
        return st;
    }
    st = kl_core_item(&call->read->view, call->arena, kl_pb_view(record->vault_id),
                      KL_ITEM_POLICIES, "", &policies);
    if (st != KL_OK && st != KL_NOT_FOUND) {
        return st;
    }
    kl_vault_etag(record, policies, etag);
    ((Kluis__V1__VaultGetResponse *)call->response)->vault->etag = kl_arena_text(call->arena, etag);
    return KL_OK;
}

static enum kl_status show(struct kl_call *call, const char *name, enum kl_want want,
                           struct kl_plan *plan)
{
    Kluis__Store__VaultRecord *record = NULL;
    enum kl_status st = kl_read_vault(call, name, want, &record);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? respond_vault(call, record) : st;
    if (st == KL_OK && call->node->vault_bytes != NULL) {
        ((Kluis__V1__VaultGetResponse *)call->response)->vault->size_bytes =
            call->node->vault_bytes(call->group, name);
    }
    if (st != KL_OK || want != KL_WANT_LIVE) {
        return st;
    }
    st = add_etag(call, record);
    return st == KL_OK ? add_restore(call, record) : st;
}

enum kl_status kl_plan_vault_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultGetRequest *req = (const void *)call->request;

    return show(call, req->name, KL_WANT_LIVE, plan);
}

enum kl_status kl_plan_vault_get_deleted(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultGetDeletedRequest *req = (const void *)call->request;

    return show(call, req->name, KL_WANT_DELETED, plan);
}

/* ---- random bytes ---- */

enum kl_status kl_plan_vault_random(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultRandomRequest *req = (const void *)call->request;
    Kluis__V1__VaultRandomResponse *r = kl_response(call);
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : KL_OK;

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && (req->count == 0 || req->count > KL_RANDOM_BYTES_MAX)) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "count",
                           "the number of random bytes must be 1 to 128");
    }
    st = st == KL_OK ? kl_read_vault(call, req->name, KL_WANT_LIVE, &vault) : st;
    if (st != KL_OK) {
        return st;
    }
    r->value.data = kl_arena_alloc(call->arena, req->count);
    if (r->value.data == NULL) {
        return KL_NO_MEMORY;
    }
    r->value.len = req->count;
    return call->entropy->fill(call->entropy->ctx, r->value.data, r->value.len);
}

/* ---- lists ---- */

struct vault_page {
    const struct kl_call *call;
    const Kluis__V1__VaultListRequest *req;
    Kluis__V1__Vault **vaults; /* array with room for `size` vaults */
    size_t n;
    size_t size;
    uint64_t since_ms; /* the cluster time of the first page; 0 if vaults cannot move yet */
    bool more;
    enum kl_status st;
};

static bool matches(const char *filter, const char *name)
{
    return filter[0] == '\0' || strcasecmp(filter, name) == 0;
}

static bool add_vault(void *arg, const Kluis__Store__VaultRecord *record)
{
    struct vault_page *p = arg;

    if (!matches(p->req->subscription, record->subscription) ||
        !matches(p->req->resource_group, record->resource_group) ||
        (p->call->sees != NULL && !p->call->sees(p->call, record))) {
        return true;
    }
    if (p->n == p->size) {
        p->more = true;
        return false;
    }
    p->st = kl_vault_message(p->call->arena, record, &p->vaults[p->n]);
    p->n += p->st == KL_OK;
    return p->st == KL_OK;
}

/* Writes the token for the next page. That page starts after the last vault that was returned or
 * scanned in this Raft group, or at the start of the next group. */
static enum kl_status next_vault_page(struct kl_call *call, const struct vault_page *p,
                                      struct kl_bytes looked, char **out)
{
    char text[KL_PAGE_TOKEN_MAX + 1];
    struct kl_page next = {.group = kl_group_id(call->group), .since_ms = p->since_ms};
    enum kl_status st;

    if (p->more) {
        kl_name_fold(p->vaults[p->n - 1]->name, (char *)next.after, sizeof next.after);
        next.after_len = strlen((const char *)next.after);
    } else if (looked.len > 1 && looked.len <= sizeof next.after) {
        memcpy(next.after, looked.ptr, looked.len);
        next.after_len = looked.len - 1; /* The length excludes the terminating zero byte. */
    } else {
        next.group = kl_node_group_after(call->node, next.group);
        if (next.group == 0) {
            return KL_OK; /* This was the last group, so there is no next page. */
        }
    }
    st = kl_page_write(call->route->method->path, kl_bytes_of(NULL, 0), &next, text);
    if (st == KL_OK) {
        *out = kl_arena_text(call->arena, text);
    }
    return st;
}

/*
 * Returns true if the caller may list all vaults, live and deleted. The scan is bounded only for
 * such callers, because a scan that stops early puts the name of the last scanned vault into the
 * page token.
 */
static bool may_list_all(const struct kl_call *call)
{
    Kluis__Store__VaultRecord anywhere = KLUIS__STORE__VAULT_RECORD__INIT;
    Kluis__Store__VaultRecord deleted = KLUIS__STORE__VAULT_RECORD__INIT;

    deleted.deleted_ms = 1;
    return call->may_list(call, &anywhere, KL_KIND_VAULT, "") == KL_OK &&
           call->may_list(call, &deleted, KL_KIND_VAULT, "") == KL_OK;
}

static enum kl_status list(struct kl_call *call, const Kluis__V1__VaultListRequest *req,
                           enum kl_want want, size_t *n_out, Kluis__V1__Vault ***out,
                           char **next_out)
{
    struct vault_page p = {.call = call, .req = req, .st = KL_OK};
    struct kl_search search;
    struct kl_scan_budget look;
    struct kl_view view = kl_scan_budget_view(&look, call);
    struct kl_departed departed = {
        .under = kl_search_vaults(&search, call->read, req->subscription, req->resource_group),
        .group = kl_group_id(call->group)};
    struct kl_page from;
    enum kl_status st = kl_field_page_size(call, req->page_size, &p.size);

    if (st == KL_OK) {
        st = kl_page_read(call->route->method->path, kl_bytes_of(NULL, 0), req->page_token, &from);
    }
    if (st != KL_OK) {
        return st; /* The dispatcher has already validated the page token. */
    }
    p.since_ms = from.since_ms != 0 ? from.since_ms : call->time_ms;
    departed.since_ms = from.since_ms;
    look.under = kl_departed_view(&departed);
    p.vaults = kl_arena_array(call->arena, p.size, sizeof(Kluis__V1__Vault *));
    if (p.vaults == NULL) {
        return KL_NO_MEMORY;
    }
    if (!may_list_all(call)) {
        look.left = SIZE_MAX;
    }
    st = kl_core_vaults(&view, want, (const char *)from.after, add_vault, &p);
    *out = p.vaults;
    *n_out = p.n;
    if (st == KL_OK) {
        st = p.st;
    }
    return st == KL_OK ? next_vault_page(
                             call, &p, kl_scan_budget_position(&look, kl_key_family('v')), next_out)
                       : st;
}

enum kl_status kl_plan_vault_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultListRequest *req = (const void *)call->request;
    Kluis__V1__VaultListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    return r == NULL ? KL_NO_MEMORY
                     : list(call, req, KL_WANT_LIVE, &r->n_vaults, &r->vaults, &r->next_page_token);
}

enum kl_status kl_plan_vault_list_deleted(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultListDeletedRequest *req = (const void *)call->request;
    Kluis__V1__VaultListDeletedResponse *r = kl_response(call);
    Kluis__V1__VaultListRequest all = KLUIS__V1__VAULT_LIST_REQUEST__INIT;

    all.page_size = req->page_size;
    all.page_token = req->page_token;
    plan->step = KL_STEP_REPLY;
    return r == NULL
               ? KL_NO_MEMORY
               : list(call, &all, KL_WANT_DELETED, &r->n_vaults, &r->vaults, &r->next_page_token);
}

enum kl_status kl_vaults_page_group(const struct kl_route *route, const char *token,
                                    const struct kl_node_view *node, uint16_t *group)
{
    const struct kl_node_layout *layout = kl_node_layout(node);
    struct kl_page page;
    enum kl_status st = kl_page_read(route->method->path, kl_bytes_of(NULL, 0), token, &page);

    if (st != KL_OK) {
        return st;
    }
    if (token[0] == 0 && layout->groups_n > 1) {
        *group = layout->groups[1];
        return KL_OK;
    }
    for (size_t i = 1; i < layout->groups_n; i++) {
        if (layout->groups[i] == page.group) {
            *group = page.group;
            return KL_OK;
        }
    }
    return KL_INVALID_ARGUMENT;
}

/* ---- changes ---- */

/* Update, delete and recover answer with the vault as the state machine left it. */
static enum kl_status changed(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                              struct kl_plan *plan)
{
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    if (st == KL_CHANGED) { /* An access policy has changed since the update was planned. */
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        st = result->vault == NULL ? KL_INTERNAL : respond_vault(call, result->vault);
    }
    if (st == KL_INVALID_ARGUMENT && strcmp(call->field, "ip_rules") == 0) {
        st = kl_call_field(call, st, "ip_rules", KL_IP_RULES_LIMIT);
    }
    return st;
}

/* Refuses an update that changes the retention period or lowers the number of purge approvals.
 * Repeating the current value is allowed. */
static enum kl_status check_fixed(struct kl_call *call, const Kluis__V1__VaultUpdateRequest *req)
{
    Kluis__Store__VaultRecord *record = NULL;
    enum kl_status st;

    if (req->retention_days == 0 && req->purge_approvals == 0) {
        return KL_OK;
    }
    st = kl_read_vault(call, req->name, KL_WANT_LIVE, &record);
    if (st == KL_OK && req->retention_days != 0 && record->retention_days != req->retention_days) {
        st = kl_call_field(call, KL_FIXED, "retention_days",
                           "the retention period cannot be changed after the vault is created");
    }
    if (st == KL_OK && req->purge_approvals != 0 &&
        record->purge_approvals > req->purge_approvals) {
        st = kl_call_field(call, KL_FIXED, "purge_approvals",
                           "the number of purge approvals cannot be lowered");
    }
    return st;
}

/* Returns the additional permission that an update needs. Switching between RBAC and access
 * policies needs the permission to assign roles; otherwise a caller who may write access policies
 * could turn RBAC off and grant itself access. */
enum kl_permission kl_also_of_vault_update(const struct kl_call *call,
                                           const Kluis__Store__VaultRecord *vault)
{
    const Kluis__V1__VaultUpdateRequest *req = (const void *)call->request;

    return req->set_role_based && req->role_based != vault->role_based ? KL_PERMISSION_ROLE_ASSIGN
                                                                       : KL_PERMISSION_NONE;
}

/* Sets *yes if the update switches the vault between RBAC and access policies. An update that
 * repeats the current model needs no extra permission, so it must not be logged as a change: it
 * could undo a concurrent switch. */
static enum kl_status changes_model(struct kl_call *call, const Kluis__V1__VaultUpdateRequest *req,
                                    protobuf_c_boolean *yes)
{
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st =
        kl_core_vault(&call->read->view, call->arena, req->name, KL_WANT_ANY, &vault);

    *yes = req->set_role_based &&
           (vault == NULL || kl_also_of_vault_update(call, vault) != KL_PERMISSION_NONE);
    /* A missing vault is no error here, because the call may be a retry. */
    return st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

/* Validates the backup schedule of the request and fills `to` with the form that is written to the
 * log. */
static enum kl_status check_schedule(struct kl_call *call, const Kluis__V1__VaultUpdateRequest *req,
                                     Kluis__Store__BackupSchedule *to)
{
    const Kluis__V1__BackupSchedule *from = req->backup;

    if (from == NULL) {
        return KL_OK;
    }
    if (!req->set_backup) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "backup",
                             "a backup schedule requires set_backup");
    }
    if (from->every_s < KL_BACKUP_EVERY_MIN_S || from->every_s > KL_BACKUP_EVERY_MAX_S) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "every_s",
                             "the backup interval must be 1 hour to 30 days");
    }
    if (from->first_s > UINT64_MAX / 2000) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "first_s",
                             "the time of the first backup must be given in Unix seconds");
    }
    if (from->first_s == 0 && call->time_ms == 0) {
        return kl_call_field(call, KL_UNAVAILABLE, "first_s",
                             "the cluster time is not known yet; try again");
    }
    to->every_s = from->every_s;
    /* After the stamp's margin, this leaves half a second for the command to enter the log. */
    to->first_s = from->first_s != 0 ? from->first_s : kl_call_schedule_ms(call) / 1000 + 2;
    to->keep = from->keep;
    return KL_OK;
}

/* Adds the caller as author, and the members that are stored as written (written.h), to the update.
 * `author` and `list` provide their storage. */
static enum kl_status add_written(struct kl_call *call, Kluis__Log__VaultUpdate *update,
                                  Kluis__Store__Author *author, struct kl_tag_list *list)
{
    const Kluis__V1__VaultUpdateRequest *req = (const void *)call->request;

    if (!req->set_written && req->n_written != 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "written",
                             "this field requires set_written");
    }
    *author = kl_written_author(call);
    update->author = author;
    update->set_written = req->set_written;
    return kl_written_take(call, KL_WRITTEN_OF_VAULT, req->n_written, req->written, list,
                           &update->n_written, &update->written);
}

enum kl_status kl_plan_vault_update(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultUpdateRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultUpdate update = KLUIS__LOG__VAULT_UPDATE__INIT;
    Kluis__Store__BackupSchedule schedule = KLUIS__STORE__BACKUP_SCHEDULE__INIT;
    struct kl_tag_list tags, written;
    Kluis__Store__Author author;
    enum kl_status st = kl_field_tags(call, KL_TAGS_OF_VAULT, req->n_tags, req->tags);

    st = st == KL_OK ? check_schedule(call, req, &schedule) : st;

    if (st == KL_OK && !req->set_tags && req->n_tags != 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "tags", "this field requires set_tags");
    }
    if (st == KL_OK && req->role_based && !req->set_role_based) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "role_based",
                           "this field requires set_role_based");
    }
    if (st == KL_OK && req->version_deletion && !req->set_version_deletion) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "version_deletion",
                           "this field requires set_version_deletion");
    }
    if (st == KL_OK && req->purge_approvals > KL_PURGE_APPROVALS_MAX) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "purge_approvals",
                           "the number of purge approvals must be 0 to 10");
    }
    if (st == KL_OK) {
        st = check_fixed(call, req);
    }
    if (st == KL_OK) {
        st = changes_model(call, req, &update.set_role_based);
    }
    st = st == KL_OK ? add_written(call, &update, &author, &written) : st;
    st = st == KL_OK ? kl_firewall_of_update(call, &update) : st;
    st = st == KL_OK ? kl_policies_of_update(call, &update) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_tag_list_fill(&tags, req->n_tags, req->tags);
    update.name = req->name;
    update.if_match = req->if_match;
    update.set_tags = req->set_tags;
    update.n_tags = req->n_tags;
    update.tags = tags.ptrs;
    update.enable_purge_protection = req->enable_purge_protection;
    update.role_based = update.set_role_based && req->role_based;
    update.purge_approvals = req->purge_approvals;
    update.set_version_deletion = req->set_version_deletion;
    update.version_deletion = req->version_deletion;
    update.set_backup = req->set_backup;
    update.backup = req->backup == NULL ? NULL : &schedule;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_UPDATE;
    command.vault_update = &update;
    st = kl_plan_propose(call, &command, false, changed, plan);
    /* An entry with a time after first_s would postpone the first backup by a whole interval. */
    if (st == KL_OK && req->backup != NULL && req->backup->first_s == 0) {
        plan->outdated_ms =
            call->time_ms + (schedule.first_s * 1000 - kl_call_schedule_ms(call)) - STAMP_MARGIN_MS;
    }
    return st;
}

enum kl_status kl_plan_vault_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultDeleteRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultDelete op = KLUIS__LOG__VAULT_DELETE__INIT;

    op.name = req->name;
    op.if_match = req->if_match;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_DELETE;
    command.vault_delete = &op;
    return kl_plan_propose(call, &command, false, changed, plan);
}

enum kl_status kl_plan_vault_recover(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultRecoverRequest *req = (const void *)call->request;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultRecover op = KLUIS__LOG__VAULT_RECOVER__INIT;

    op.name = req->name;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RECOVER;
    command.vault_recover = &op;
    return kl_plan_propose(call, &command, false, changed, plan);
}
