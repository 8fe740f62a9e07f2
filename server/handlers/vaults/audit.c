/*
 * Implements Audit.List, which returns the records about one vault from this node's audit log. A
 * page token is a position in the log files: the file number and the offset of a line end, 8 bytes
 * each, big-endian, in hex. Even with a forged token, the caller receives only complete records of
 * this vault.
 */
#include "server/audit/audit.h"
#include "server/core/move/move.h"
#include "server/core/records/feed.h"
#include "server/handlers/parts.h"

#include "common/names.h"

enum { PLACE_LEN = 16, READ_MAX = 4 << 20 };

struct page {
    struct kl_arena *arena;
    Kluis__V1__AuditListResponse *r;
    size_t max;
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

static enum kl_status read_token(struct kl_call *call, const char *text, struct kl_audit_place *out)
{
    uint8_t bytes[PLACE_LEN] = {0};

    if (text[0] != '\0' && kl_hex_decode(text, bytes, sizeof bytes) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "page_token",
                             "the token must come from the previous page of this list");
    }
    *out = (struct kl_audit_place){kl_get_be64(bytes), kl_get_be64(bytes + 8)};
    return KL_OK;
}

/* Returns true if the record belongs in a vault's audit list. Records of other scopes are skipped,
 * because a principal or role can have the same name as a vault. NOT_LEADER records are skipped,
 * because the node that served the redirected call has its own record. */
static bool counts(const struct kl_audit_found *found)
{
    const struct kl_route *route = kl_route_find(found->method);

    return route != NULL &&
           (route->scope == KL_SCOPE_VAULT || route->permission == KL_PERMISSION_VAULT_CREATE) &&
           kl_status_from_name(found->status) != KL_NOT_LEADER;
}

static bool add_record(void *arg, const struct kl_audit_found *found)
{
    struct page *p = arg;
    Kluis__V1__AuditRecord *to;

    if (!counts(found)) {
        return true;
    }
    if (p->r->n_records == p->max) {
        return false;
    }
    to = p->r->records[p->r->n_records++];
    to->page_token = page_token(p->arena, found->place);
    to->time = kl_arena_text(p->arena, found->time);
    to->principal = kl_arena_text(p->arena, found->principal);
    to->remote = kl_arena_text(p->arena, found->remote);
    to->operation = kl_arena_text(p->arena, found->operation);
    to->object = kl_arena_text(p->arena, found->object);
    to->status = kl_arena_text(p->arena, found->status);
    to->principal_id = kl_arena_text(p->arena, found->principal_id);
    to->app_id = kl_arena_text(p->arena, found->app_id);
    to->vault_id = kl_arena_text(p->arena, found->vault_id);
    to->details = kl_arena_text(p->arena, found->details);
    return true;
}

static enum kl_status fill_page(struct kl_call *call, struct kl_audit_search *search,
                                struct page *p)
{
    enum kl_status st;

    p->r = kl_response(call);
    if (p->r == NULL) {
        return KL_NO_MEMORY;
    }
    p->r->group = kl_group_id(call->group);
    p->r->records = kl_arena_messages(call->arena, &kluis__v1__audit_record__descriptor, p->max);
    if (p->r->records == NULL) {
        return KL_NO_MEMORY;
    }
    st = call->node->audit == NULL ? KL_NOT_FOUND : kl_audit_search(call->node->audit, search);
    if (st == KL_NOT_FOUND) {
        p->r->no_file = true;
        return KL_OK;
    }
    p->r->reached = kl_arena_text(call->arena, search->reached);
    if (search->more) {
        p->r->next_page_token = page_token(call->arena, search->place);
    }
    return st;
}

static enum kl_status add_earlier_groups(struct kl_call *call,
                                         const Kluis__Store__VaultRecord *vault,
                                         Kluis__V1__AuditListResponse *r)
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
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Converts a cluster time, such as a vault's creation time, to this node's wall clock, which is the
 * clock that audit records use. */
static uint64_t by_own_clock(const struct kl_node_view *node, uint64_t time_ms)
{
    struct kl_clock_view now;

    node->clock(node->ctx, &now);
    return now.time_ms == 0 || time_ms + now.wall_ms < now.time_ms
               ? time_ms
               : time_ms + now.wall_ms - now.time_ms;
}

enum kl_status kl_plan_audit_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AuditListRequest *req = (const void *)call->request;
    struct page page = {.arena = call->arena};
    struct kl_audit_search search = {
        .vault = req->vault, .bytes_max = READ_MAX, .see = add_record, .arg = &page};
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_field_page_size(call, req->page_size, &page.max);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? read_token(call, req->page_token, &search.place) : st;
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault) : st;
    if (st != KL_OK) {
        return st;
    }
    /* Skip records from before the vault was created: they belong to an earlier vault with this
     * name. */
    search.since_ms = by_own_clock(call->node, vault->created_ms);
    st = fill_page(call, &search, &page);
    return st == KL_OK ? add_earlier_groups(call, vault, page.r) : st;
}
