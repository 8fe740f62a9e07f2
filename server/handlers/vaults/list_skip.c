/*
 * Lets a client continue a list of vaults after a group that does not answer. Any node serves the
 * call, because it needs only the topology. A list itself never leaves out a group, so a client that
 * does not know this method gets an error instead of an incomplete list.
 */
#include "server/handlers/page.h"
#include "server/handlers/parts.h"

enum kl_status kl_plan_vault_list_skip(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__VaultListSkipRequest *req = (const void *)call->request;
    const struct kl_route *list =
        kl_route_of(req->deleted ? KL_RPC(Vaults, ListDeleted) : KL_RPC(Vaults, List));
    const struct kl_node_view *node = call->node;
    Kluis__V1__VaultListSkipResponse *r = kl_response(call);
    char token[KL_PAGE_TOKEN_MAX + 1];
    struct kl_page next = {0};
    uint16_t group = 0;
    enum kl_status st = kl_vaults_page_group(list, req->page_token, node, &group);

    plan->step = KL_STEP_REPLY;
    st = st != KL_OK
             ? st
             : kl_page_read(list->method->path, kl_bytes_of(NULL, 0), req->page_token, &next);
    if (st != KL_OK) {
        return kl_call_field(call, st, "page_token",
                             "the page token must come from the previous page of the same list");
    }
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->group = group;
    r->location = kl_arena_text(call->arena, node->placement(node->ctx, group).home);
    next.after_len = 0;
    next.after[0] = 0;
    next.group = kl_node_group_after(node, group);
    if (next.group == 0) {
        return KL_OK;
    }
    st = kl_page_write(list->method->path, kl_bytes_of(NULL, 0), &next, token);
    if (st == KL_OK) {
        r->next_page_token = kl_arena_text(call->arena, token);
        r->next_location = kl_arena_text(call->arena, node->placement(node->ctx, next.group).home);
    }
    return st;
}
