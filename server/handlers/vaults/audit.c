/*
 * Implements Audit.List and Audit.Search, which return records from this node's audit log. List
 * returns only the records of one live vault, and Search those of any vault name or all records.
 * A page token is a position in the log files: the file id and the offset of a line end, 8 bytes
 * each, big-endian, in hex. With `with_copies`, a position in the copies follows, and a file id of
 * all ones means that no records remain there. Even with a forged token, the caller receives only complete records
 * that it may see.
 */
#include "server/handlers/vaults/audit.h"

#include "proto/audit_search.h"
#include "server/audit/audit.h"
#include "server/core/level.h"
#include "server/core/move/move.h"
#include "server/core/records/feed.h"
#include "server/handlers/parts.h"
#include "server/identity/authority.h"

#include "common/names.h"

#include "server/identity/metadata.h"
#include <strings.h>

enum {
    PLACE_LEN = 16,
    READ_MAX = 32 << 20,
    LARGE_PAGE = 1000,
    NODES_MAX = 1024, /* Present and removed nodes in one response. */
};

struct page {
    struct kl_arena *arena;
    Kluis__V1__AuditListResponse *r;
    size_t max;
    const char *caller;
    struct kl_audit_query query;
    struct kl_audit_search search;
    const Kluis__Store__VaultRecord *vault; /* The vault of a List call; NULL for Search. */
    uint64_t created_ms;                    /* When the vault was created, by this node's clock. */
    bool time_lags; /* The cluster time is behind that clock, so created_ms may be too late. */
    bool with_copies;
    const char *vault_id; /* From the request; may be empty. */
    uint64_t since_ms;    /* The start of the period, which the search of the copies precedes. */
    struct kl_audit_place copies_place;
    bool undecided; /* A matching record was left out only because of such a created_ms. */
};

static char *page_token(struct kl_arena *arena, struct kl_audit_place place)
{
    uint8_t bytes[PLACE_LEN];
    char text[2 * PLACE_LEN + 1];

    kl_put_be64(bytes, place.file);
    kl_put_be64(bytes + 8, place.end);
    kl_hex_encode(bytes, sizeof bytes, text);
    return kl_arena_text(arena, text);
}

static enum kl_status read_token(struct kl_call *call, const char *text, struct page *p)
{
    uint8_t bytes[2 * PLACE_LEN] = {0};
    const size_t n = strlen(text) == 2 * sizeof bytes ? sizeof bytes : PLACE_LEN;

    if (text[0] != '\0' && kl_hex_decode(text, bytes, n) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "page_token",
                             "the token must come from the previous page of this list");
    }
    p->search.place = (struct kl_audit_place){kl_get_be64(bytes), kl_get_be64(bytes + 8)};
    p->copies_place =
        (struct kl_audit_place){kl_get_be64(bytes + PLACE_LEN), kl_get_be64(bytes + PLACE_LEN + 8)};
    return KL_OK;
}

/* Converts a cluster time, such as a vault's creation time, to this node's wall clock, which is the
 * clock that audit records use. */
static uint64_t by_own_clock(const struct kl_node_view *node, uint64_t time_ms)
{
    struct kl_clock_view now;

    node->clock(node->ctx, &now);
    return time_ms == 0 || now.time_ms == 0 || time_ms + now.wall_ms < now.time_ms
               ? time_ms
               : time_ms + now.wall_ms - now.time_ms;
}

/* ---- records ---- */

/* Says how a record belongs to the vault that it seems to name. */
enum relation {
    UNRELATED,  /* The name is that of a principal or role. */
    INCIDENTAL, /* The call is a search or a step of another call; it appears only on request. */
    ADMINISTRATIVE, /* The call may be about any vault that has had the name. */
    DIRECT,
};

static enum relation relation_of(const struct kl_audit_found *found)
{
    const struct kl_route *route = kl_route_find(found->method);
    const struct kl_method *m = route == NULL ? NULL : route->method;

    if (kl_audit_is_mixed(&found->record) || found->vault_in_details ||
        m == KL_RPC(Internal, Act) ||
        (route != NULL &&
         (route->scope == KL_SCOPE_VAULT || route->permission == KL_PERMISSION_VAULT_CREATE))) {
        return DIRECT;
    }
    if (m == KL_RPC(Moves, Resolve) || m == KL_RPC(Backups, DeleteRevocation)) {
        return ADMINISTRATIVE;
    }
    return m == KL_RPC(Audit, Search) || m == KL_RPC(Internal, PlaceVault) ||
                   m == KL_RPC(Internal, ReleaseVault)
               ? INCIDENTAL
               : UNRELATED;
}

/* Returns the weakest relation to the vault that a record of this search may have. */
static enum relation relation_needed(const struct page *p)
{
    if (p->query.vault[0] == '\0') {
        return UNRELATED;
    }
    return p->vault != NULL                    ? DIRECT
           : p->query.filter.n_operations == 0 ? ADMINISTRATIVE
                                               : INCIDENTAL;
}

/* Returns true for a role's scope with the vault's name in another subscription or resource group. */
static bool has_foreign_scope(const Kluis__Store__VaultRecord *vault,
                              const Kluis__V1__AuditRecord *r)
{
    char scope[KL_AUDIT_DETAIL_SIZE];
    struct kl_realm realm;
    const char *rule;

    return kl_audit_detail_of(r, "scope", scope)[0] != '\0' &&
           (kl_realm_parse(scope, &realm, &rule) != KL_OK ||
            strcasecmp(realm.subscription, vault->subscription) != 0 ||
            strcasecmp(realm.group, vault->resource_group) != 0);
}

/* Returns true for the call that starts a search and reads no records. It would otherwise be the
 * first result of its own search. The refused attempts of other callers remain visible. */
static bool only_lists_nodes(const struct page *p, const Kluis__V1__AuditRecord *r)
{
    return strstr(r->details, "\"list_nodes\":\"true\"") != NULL &&
           (kl_status_from_name(r->status) != KL_FORBIDDEN || strcmp(r->principal, p->caller) == 0);
}

/* Decides whether the caller of List may see a record. A summary can include calls to other
 * vaults, or to an earlier vault of this name; it becomes a gap if it cannot be shown. */
static bool is_visible(struct page *p, const struct kl_audit_found *found)
{
    const Kluis__V1__AuditRecord *r = &found->record;
    uint64_t from_ms, until_ms;
    const bool summary = kl_audit_period(r, &from_ms, &until_ms);
    uint8_t id[KL_ID_LEN];

    if (has_foreign_scope(p->vault, r)) {
        return false;
    }
    if (kl_hex_decode(r->vault_id, id, sizeof id) == KL_OK) {
        const bool same = kl_bytes_eq(kl_pb_view(p->vault->vault_id), kl_bytes_of(id, sizeof id));

        /* Only a restore changes a vault's id. */
        if (same || p->vault->restored_ms == 0) {
            return same;
        }
    }
    if (until_ms < p->created_ms) {
        p->undecided = p->time_lags;
        return false;
    }
    if (summary &&
        (from_ms < p->created_ms || (r->vault[0] == '\0' && found->match != KL_AUDIT_MATCH))) {
        kl_audit_add_gap(&p->search, KL_GAP_SUMMARIZED, from_ms, until_ms);
        return false;
    }
    return true;
}

/* Removes the last detail of a summary, its list of subjects, which names other vaults. */
static void hide_subjects(char *details)
{
    char *at = strstr(details, ",\"subjects\":\"");

    if (at != NULL) {
        memcpy(at, "}", sizeof "}");
    }
}

static bool is_copy_of_earlier_vault(const struct page *p, const Kluis__V1__AuditRecord *r)
{
    return p->search.in_copies && kl_audit_time_ms(r->time) < p->since_ms &&
           (p->vault_id[0] == '\0' || strcmp(r->vault_id, p->vault_id) != 0);
}

static bool add_record(void *arg, const struct kl_audit_found *found)
{
    const Kluis__V1__AuditRecord *from = &found->record;
    const enum relation relation = relation_of(found);
    char effect[KL_AUDIT_DETAIL_SIZE];
    struct page *p = arg;
    Kluis__V1__AuditRecord *to;

    if (relation < relation_needed(p) || only_lists_nodes(p, from) ||
        is_copy_of_earlier_vault(p, from) || (p->vault != NULL && !is_visible(p, found))) {
        return true;
    }
    if (p->r->n_records == p->max) {
        return false;
    }
    to = p->r->records[p->r->n_records++];
    to->page_token = page_token(p->arena, found->place);
    to->time = kl_arena_text(p->arena, from->time);
    to->principal = kl_arena_text(p->arena, from->principal);
    to->remote = kl_arena_text(p->arena, from->remote);
    to->operation = kl_arena_text(
        p->arena, kl_audit_detail_of(from, "effect", effect)[0] == '\0' ? from->operation : effect);
    to->object = kl_arena_text(
        p->arena, relation == DIRECT && !found->vault_in_details ? from->object : found->subject);
    to->status = kl_arena_text(p->arena, from->status);
    to->principal_id = kl_arena_text(p->arena, from->principal_id);
    to->app_id = kl_arena_text(p->arena, from->app_id);
    to->vault_id = kl_arena_text(p->arena, from->vault_id);
    to->details = kl_arena_text(p->arena, from->details);
    to->change = p->with_copies ? from->change : 0;
    to->copied_from = from->copied_from;
    if (p->vault == NULL) {
        to->vault = kl_arena_text(p->arena, relation != UNRELATED ? from->vault : "");
    } else if (from->vault[0] == '\0') {
        hide_subjects(to->details);
    }
    return true;
}

/* ---- nodes ---- */

/* Passes each node record in this node's replica of the metadata group to `fn`. */
static enum kl_status visit_nodes(const struct kl_node_view *node, kl_node_fn fn, void *arg)
{
    struct kl_group *metadata = node->group(node->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_nodes(&read.view, fn, arg);
        kl_group_read_local_end(metadata, &read);
    }
    return st;
}

struct node_list {
    const struct kl_node_view *node;
    struct kl_arena *arena;
    const struct kl_audit_query *query;
    Kluis__V1__AuditListResponse *r;
};

static void add_node(struct node_list *l, uint64_t id, const char *name, const char *address,
                     const Kluis__V1__AuditGap *gap)
{
    Kluis__V1__AuditNode *to = kl_arena_message(l->arena, &kluis__v1__audit_node__descriptor);

    if (to != NULL && l->r->n_nodes < NODES_MAX) {
        to->node_id = id;
        to->name = kl_arena_text(l->arena, name);
        to->client_address = kl_arena_text(l->arena, address);
        to->gap = gap == NULL ? NULL : kl_arena_clone(l->arena, &gap->base);
        l->r->nodes[l->r->n_nodes++] = to;
    }
}

/* A node that never registered a data directory has served no call. A restore can reserve the id of
 * such a node, in a record that has a generation but no name. */
static bool add_removed(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct node_list *l = arg;
    struct kl_audit *audit = l->node->audit;
    Kluis__V1__AuditGap gap;

    if (record->removed &&
        (record->registered_ms != 0 || (record->generation != 0 && record->name[0] != '\0')) &&
        (!record->witness || l->query->vault[0] == '\0') &&
        kl_audit_gap(l->query, KL_GAP_REMOVED, 0,
                     audit == NULL ? 0 : kl_audit_note_removed(audit, record->node_id), &gap)) {
        add_node(l, record->node_id, record->name, "", &gap);
    }
    return true;
}

static bool asks_for_assignments(const struct kl_audit_query *q)
{
    return q->filter.n_operations != 0 &&
           (kl_audit_selects_operation(q, KL_RPC(Roles, Assign)->audit_name) ||
            kl_audit_selects_operation(q, KL_RPC(Roles, Unassign)->audit_name));
}

bool kl_audit_may_have_copies(const struct kl_node_view *node)
{
    for (size_t i = 0; node->level != NULL && i < node->nodes_n; i++) {
        if ((node->nodes[i].marks & KL_NODE_REMOVED) == 0 &&
            node->level(node->ctx, node->nodes[i].node_id) == KL_LEVEL_19) {
            return false;
        }
    }
    return true;
}

/* A node that no longer holds a vault cannot check the permissions for List. The cluster does not
 * remember every group of a vault, so after a move any other node may have records. */
/* Fills r->nodes for the vault that r->group and r->earlier_groups describe, or for the whole
 * cluster if r->group is 0. moved_ms is the time of the vault's last move, or 0 if that is unknown.
 * It reads this node's replica of the metadata group. */
static enum kl_status list_nodes(const struct kl_node_view *node, struct kl_arena *arena,
                                 const struct kl_audit_query *query, uint64_t moved_ms,
                                 Kluis__V1__AuditListResponse *r)
{
    struct node_list list = {node, arena, query, r};
    const size_t n = atomic_load(&node->nodes_n);
    Kluis__V1__AuditGap gap;

    r->nodes = kl_arena_array(arena, NODES_MAX, sizeof(Kluis__V1__AuditNode *));
    if (r->nodes == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *info = &node->nodes[i];

        if ((atomic_load(&info->marks) & KL_NODE_REMOVED) != 0 ||
            (info->witness && query->vault[0] != '\0')) {
            continue;
        }
        if (r->group == 0 || node->votes(node->ctx, (uint16_t)r->group, info->node_id)) {
            add_node(&list, info->node_id, info->name, info->client_address, NULL);
        } else if ((asks_for_assignments(query) && node->votes(node->ctx, 0, info->node_id) &&
                    kl_audit_gap(query, KL_GAP_OTHER_GROUP, 0, 0, &gap)) ||
                   (r->n_earlier_groups != 0 &&
                    kl_audit_gap(query, KL_GAP_MOVED, 0, moved_ms, &gap))) {
            add_node(&list, info->node_id, info->name, "", &gap);
        }
    }
    return visit_nodes(node, add_removed, &list);
}

static enum kl_status add_earlier_groups(struct kl_call *call,
                                         const Kluis__Store__VaultRecord *vault,
                                         Kluis__V1__AuditListResponse *r, uint64_t *moved_ms)
{
    const struct kl_view *view = &call->read->view;
    Kluis__Log__MoveState *move = NULL;
    struct kl_feed feed;
    enum kl_status st = kl_core_feed(view, kl_pb_view(vault->vault_id), &feed);

    if (st != KL_OK || feed.origin == 0) {
        return st;
    }
    r->earlier_groups = kl_arena_array(call->arena, 2, sizeof *r->earlier_groups);
    if (r->earlier_groups == NULL) {
        return KL_NO_MEMORY;
    }
    r->earlier_groups[r->n_earlier_groups++] = feed.origin;
    st = kl_move_state(view, vault->name, &move);
    st = st == KL_OK ? kl_arena_adopt(call->arena, move) : st;
    if (st == KL_OK && move->phase == KL_MOVE_PHASE(ACTIVE) && move->peer != feed.origin) {
        r->earlier_groups[r->n_earlier_groups++] = move->peer;
    }
    if (st == KL_OK && move->phase == KL_MOVE_PHASE(ACTIVE)) {
        *moved_ms = by_own_clock(call->node, move->switch_ms);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* ---- the ids of the filter's principal ---- */

static void add_id(struct page *p, const char *id)
{
    if (id[0] != '\0' && p->query.ids_n < KL_AUDIT_IDS_MAX) {
        const char *copy = kl_arena_text(p->arena, id);

        p->query.ids[p->query.ids_n] = copy;
        p->query.ids_n += copy[0] != '\0';
    }
}

static bool note_ids(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__Principal *principal = value;
    struct page *p = arg;
    const char *wanted = p->query.filter.principal;

    (void)record;
    if (strcasecmp(wanted, principal->name) == 0 || strcasecmp(wanted, principal->id) == 0 ||
        strcasecmp(wanted, principal->app_id) == 0) {
        add_id(p, principal->id);
        add_id(p, principal->app_id);
        if (principal->kind == KL_PRINCIPAL_USER) {
            const char *name = kl_arena_text(p->arena, principal->name);

            p->query.user_name = name[0] == '\0' ? NULL : name;
        }
    }
    return true;
}

static bool note_group_id(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__PrincipalGroup *group = value;
    struct page *p = arg;

    (void)record;
    if (strcasecmp(p->query.filter.principal, group->name) == 0) {
        add_id(p, group->id);
    }
    return true;
}

/* This reads all principals, because services can share a name and have no index by name. */
static enum kl_status find_ids(const struct kl_node_view *node, struct page *p)
{
    struct kl_group *metadata = node->group(node->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_item_scan(&read.view, kl_metadata_id(), KL_ITEM_PRINCIPAL, "", note_ids, p);
        st = st == KL_OK ? kl_item_scan(&read.view, kl_metadata_id(), KL_ITEM_PRINCIPAL_GROUP, "",
                                        note_group_id, p)
                         : st;
        kl_group_read_local_end(metadata, &read);
    }
    return st;
}

/* ---- the calls ---- */

struct own_record {
    uint64_t node_id, generation;
    bool joined;
};

static bool note_generation(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct own_record *own = arg;

    own->joined = true;
    own->generation = record->node_id == own->node_id ? record->generation : own->generation;
    return true;
}

/* A node with an empty replica counts as replaced, because it may be waiting to be admitted. */
static enum kl_status count_replacements(const struct kl_node_view *node, uint64_t *out)
{
    struct own_record own = {.node_id = node->node_id};
    const enum kl_status st = visit_nodes(node, note_generation, &own);

    *out = own.joined ? own.generation : 1;
    return st;
}

/* Takes one step in the node's own records, or in its copies. */
static enum kl_status read_page(struct kl_call *call, struct page *p)
{
    Kluis__V1__AuditListResponse *r = p->r;
    struct kl_audit_search *search = &p->search;
    enum kl_status st = call->node->audit == NULL ? KL_NOT_FOUND : KL_OK;

    r->records = kl_arena_messages(call->arena, &kluis__v1__audit_record__descriptor, p->max);
    r->gaps = kl_arena_messages(call->arena, &kluis__v1__audit_gap__descriptor, KL_GAP_KINDS);
    if (r->records == NULL || r->gaps == NULL) {
        return KL_NO_MEMORY;
    }
    if (search->place.file == UINT64_MAX) {
        return KL_OK;
    }
    st = st == KL_OK && r->filtered ? count_replacements(call->node, &search->replacements) : st;
    st = st == KL_OK && p->query.filter.principal[0] != '\0' && p->query.ids_n == 0
             ? find_ids(call->node, p)
             : st;
    st = st == KL_OK ? kl_audit_search(call->node->audit, search) : st;
    if (st == KL_NOT_FOUND) {
        r->no_file = true;
        return KL_OK;
    }
    r->reached = kl_arena_text(call->arena, search->reached);
    if (search->more) {
        r->next_page_token = page_token(call->arena, search->place);
    }
    for (size_t i = 0; r->filtered && i < KL_GAP_KINDS; i++) {
        if (search->gaps[i].code != NULL) {
            *r->gaps[r->n_gaps++] = search->gaps[i];
        }
    }
    if (r->filtered && p->undecided) {
        r->n_gaps += kl_audit_gap(&p->query, KL_GAP_CLOCK, 0, p->created_ms, r->gaps[r->n_gaps]);
    }
    return st;
}

/* Returns the token for the remaining records of both cursors. */
static char *joint_token(struct page *p, const struct kl_audit_cursor cursors[2])
{
    static const char end[] = "ffffffffffffffff0000000000000000";
    const char *own = kl_audit_next_token(&cursors[0]);
    const char *copies = kl_audit_next_token(&cursors[1]);
    char text[4 * PLACE_LEN + 1];

    (void)snprintf(text, sizeof text, "%s%s", own[0] == '\0' ? end : own,
                   copies[0] == '\0' ? end : copies);
    return kl_arena_text(p->arena, text);
}

/* Fills the response with the newest records of two pages, as far as their order is known. */
static void merge_pages(struct page *p, struct kl_audit_cursor cursors[2])
{
    Kluis__V1__AuditListResponse *r = p->r;
    size_t i = kl_audit_newest(cursors, 2);

    for (; i < 2 && r->n_records < p->max && cursors[i].taken < cursors[i].page->n_records;
         i = kl_audit_newest(cursors, 2)) {
        char *token = joint_token(p, cursors);

        r->records[r->n_records] = cursors[i].page->records[cursors[i].taken++];
        r->records[r->n_records++]->page_token = token;
    }
    r->next_page_token = i < 2 ? joint_token(p, cursors) : kl_pb_text("");
    if (i < 2) {
        r->reached = kl_arena_text(p->arena, kl_audit_next_time(&cursors[i]));
    }
}

/* Reads a page of the copies. These have the time of the proposal, so that of a vault's creation
 * is older than the vault. */
static enum kl_status read_copies(struct kl_call *call, struct page *p)
{
    const Kluis__V1__AuditListRequest *req = (const void *)call->request;
    const uint64_t asked_ms = req->filter == NULL ? 0 : req->filter->since_ms;
    uint64_t *since_ms = &p->query.filter.since_ms;

    p->vault_id = req->vault_id;
    p->since_ms = *since_ms;
    *since_ms =
        *since_ms - asked_ms > KL_DEADLINE_MAX_MS ? *since_ms - KL_DEADLINE_MAX_MS : asked_ms;
    p->search.in_copies = true;
    p->search.copied_from_ms = 0;
    p->search.place = p->copies_place;
    return read_page(call, p);
}

static enum kl_status fill_page(struct kl_call *call, struct page *p)
{
    Kluis__V1__AuditListResponse *r = p->r;
    Kluis__V1__AuditListResponse own, copies = KLUIS__V1__AUDIT_LIST_RESPONSE__INIT;
    struct kl_audit_cursor cursors[2] = {{.page = &own}, {.page = &copies}};
    enum kl_status st = read_page(call, p);

    if (st != KL_OK || !p->with_copies || r->no_file) {
        return st;
    }
    r->dropped_since_ms = p->search.dropped_since_ms;
    /* A gap in the copies is none in the result, because they only repeat other records. */
    own = *r;
    p->r = &copies;
    st = read_copies(call, p);
    p->r = r;
    if (st != KL_OK) {
        return st;
    }
    r->n_records = 0;
    r->records = kl_arena_array(call->arena, p->max, sizeof(Kluis__V1__AuditRecord *));
    if (r->records == NULL) {
        return KL_NO_MEMORY;
    }
    own.filtered = copies.filtered = true;
    merge_pages(p, cursors);
    return KL_OK;
}

/* Starts the period at the vault's creation, because earlier records belong to an earlier vault
 * with this name. The cluster time may have fallen behind the clock before or after the creation,
 * so the period covers both cases, unless a stale replica still holds that earlier vault. */
static void start_at_creation(const struct kl_node_view *node, uint64_t requested_ms,
                              struct page *p)
{
    const bool stale = p->vault != NULL && p->vault->created_ms < requested_ms;
    const uint64_t cluster_ms = p->vault == NULL || stale ? requested_ms : p->vault->created_ms;
    uint64_t since_ms;

    p->created_ms = by_own_clock(node, cluster_ms);
    p->time_lags = p->created_ms > cluster_ms + KL_CLOCK_AGREE_MS;
    since_ms = stale || p->created_ms < cluster_ms ? p->created_ms : cluster_ms;
    if (since_ms > p->query.filter.since_ms) {
        p->query.filter.since_ms = since_ms;
    }
}

/* Checks the request and creates the response. `vault` is NULL for Search. */
static enum kl_status begin_page(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 struct page *p)
{
    const Kluis__V1__AuditListRequest *req = (const void *)call->request;
    enum kl_status st;

    *p = (struct page){
        .arena = call->arena,
        .r = kl_response(call),
        .caller = call->who == NULL ? call->principal->name : call->who->name,
        .vault = vault,
        .with_copies = req->with_copies,
        .search = {.query = &p->query, .bytes_max = READ_MAX, .see = add_record, .arg = p},
    };
    if (p->r == NULL) {
        return KL_NO_MEMORY;
    }
    if (!kl_audit_query_read(req->vault, req->filter, &p->query)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, p->query.field, p->query.rule);
    }
    if (req->vault_created_ms > INT64_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "vault_created_ms",
                             "the time must come from an earlier response");
    }
    p->r->filtered = req->filter != NULL;
    start_at_creation(call->node, req->vault_created_ms, p);
    st = kl_field_page_size(call, req->page_size, &p->max);
    p->max = req->large_page ? LARGE_PAGE : p->max;
    return st == KL_OK ? read_token(call, req->page_token, p) : st;
}

static bool may_search(const struct kl_call *call)
{
    const struct kl_resource root = {.method = KL_RPC(Audit, Search)};
    const enum kl_permission permission = kl_route_of(root.method)->permission;

    return call->who == NULL ? kl_auth_allow(call->principal, permission) == KL_OK
                             : kl_who_may(call->who, permission, &root);
}

enum kl_status kl_plan_audit_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AuditListRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);
    uint64_t moved_ms = 0;
    struct page page;

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? begin_page(call, vault, &page) : st;
    st = st == KL_OK ? add_earlier_groups(call, vault, page.r, &moved_ms) : st;
    if (st != KL_OK) {
        return st;
    }
    page.r->group = kl_group_id(call->group);
    if (!req->list_nodes) {
        return fill_page(call, &page);
    }
    page.r->vault_created_ms = vault->created_ms;
    page.r->may_search = may_search(call);
    st = kl_id_text(call->arena, vault->vault_id, &page.r->vault_id);
    return st == KL_OK ? list_nodes(call->node, call->arena, &page.query, moved_ms, page.r) : st;
}

enum kl_status kl_plan_audit_search(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AuditListRequest *req = (const void *)call->request;
    struct page page;
    const enum kl_status st = begin_page(call, NULL, &page);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    return req->list_nodes ? list_nodes(call->node, call->arena, &page.query, 0, page.r)
                           : fill_page(call, &page);
}
