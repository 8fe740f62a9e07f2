/*
 * Sends one request to several nodes in parallel, as a step of a call.
 *
 * A relayed request carries the caller's token and address, so each node authorizes and audits it
 * like a direct call. A witness must not see a token. This node therefore checks the permission and
 * sends only the caller's name. No other node accepts such a call, so a stolen witness gains
 * nothing from it.
 */
#include "server/rpc/call.h"

#include "server/handlers/access/effective.h"
#include "server/rpc/transport/envelope.h"

#include <stdio.h>

enum {
    /* The memory that is charged for each answer. It also limits the calls to each peer. */
    ANSWER_BYTES = 1 << 20,
    REPLY_PART = 8, /* This part of the remaining time is kept for the call's own reply. */
};

struct step {
    struct kl_work *w;
    struct kl_fan_out *fan_out;
    atomic_size_t pending; /* The missing answers, and one more while requests are being sent. */
    struct request {
        struct step *step;
        struct kl_leader_ask ask;
        struct kl_buf response;
    } requests[KL_NODES_MAX];
};

static void wipe_step(void *arg)
{
    struct step *s = arg;

    for (size_t i = 0; i < KL_NODES_MAX; i++) {
        kl_leader_ask_wipe(&s->requests[i].ask);
        kl_buf_wipe(&s->requests[i].response);
    }
}

static void count_down(struct step *s)
{
    if (atomic_fetch_sub(&s->pending, 1) == 1) {
        s->w->outcome = KL_OK;
        kl_work_resume(s->w);
    }
}

/* Runs on any thread, so it must not use the arena. */
static void keep_answer(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    struct request *r = arg;
    struct kl_node_answer *answer = &r->step->fan_out->nodes[r - r->step->requests];

    (void)leader;
    if (status == KL_CLOSED) {
        status = KL_UNAVAILABLE;
    }
    answer->status =
        status == KL_OK ? kl_buf_put(&r->response, response.ptr, response.len) : status;
    answer->response = kl_buf_bytes(&r->response);
    count_down(r->step);
}

/* Returns true if the route's only condition is a permission for the whole cluster. */
static bool needs_no_token(const struct kl_route *route)
{
    return kl_method_has(route->method, KL_METHOD_RELAYED) &&
           (route->permission == KL_PERMISSION_CLUSTER_READ ||
            route->permission == KL_PERMISSION_CLUSTER_ADMIN);
}

static enum kl_status send_to(struct request *r, uint64_t node_id, unsigned timeout_ms)
{
    struct kl_work *w = r->step->w;
    const struct kl_route *route = r->ask.route;
    const struct kl_node_info *info = kl_find_node(w->d->o.node, node_id);
    const struct kl_resource root = {.method = route->method};
    struct kl_call_head head = {.method = route->method->path,
                                .deadline_ms = timeout_ms,
                                .payload = r->step->fan_out->request};
    enum kl_status st;

    if (info == NULL || (info->marks & KL_NODE_REMOVED) != 0) {
        return KL_UNAVAILABLE;
    }
    if (route->permission != KL_PERMISSION_NODE) {
        if (info->witness &&
            (!needs_no_token(route) || !kl_call_holds(&w->call, route->permission, &root))) {
            return KL_FORBIDDEN;
        }
        head.caller = info->witness ? w->caller.name : NULL;
        head.authorization = info->witness ? NULL : w->head.authorization;
        head.audience = w->head.audience;
        head.remote = w->origin.remote;
        /* The node must answer from its own replica, also if it does not lead. */
        head.consistency = route->barrier ? KLUIS__V1__CONSISTENCY__STALE : w->head.consistency;
    }
    st = kl_call_pack(&head, &r->ask.packed);
    return st == KL_OK ? kl_leader_ask_send(&r->ask, w->d, node_id, timeout_ms) : st;
}

enum kl_status kl_fan_out_start(struct kl_work *w, struct kl_fan_out *fan_out)
{
    const uint64_t now_us = kl_now_us(w->d);
    const uint64_t left_ms = now_us < w->deadline_us ? (w->deadline_us - now_us) / 1000 : 0;
    unsigned timeout_ms = (unsigned)(left_ms - left_ms / REPLY_PART) + 1;
    struct step *s = kl_arena_alloc(&w->arena, sizeof *s);
    enum kl_status st = s == NULL ? KL_NO_MEMORY : kl_arena_defer(&w->arena, wipe_step, s);

    st = st == KL_OK ? w->call.charge(&w->call, fan_out->n * ANSWER_BYTES) : st;
    if (st != KL_OK) {
        return st;
    }
    if (fan_out->timeout_ms != 0 && fan_out->timeout_ms < timeout_ms) {
        timeout_ms = fan_out->timeout_ms;
    }
    s->w = w;
    s->fan_out = fan_out;
    atomic_init(&s->pending, fan_out->n + 1);
    kl_work_park(w, KL_CALL_OPERATION);
    for (size_t i = 0; i < fan_out->n; i++) {
        struct request *r = &s->requests[i];

        *r = (struct request){.step = s,
                              .ask = {.done = keep_answer,
                                      .arg = r,
                                      .route = kl_route_of(fan_out->method),
                                      .packed = KL_BUF(KL_MESSAGE_MAX)},
                              .response = KL_BUF(KL_MESSAGE_MAX)};
        st = send_to(r, fan_out->nodes[i].node_id, timeout_ms);
        if (st != KL_OK) {
            keep_answer(r, st, kl_bytes_of(NULL, 0), 0);
        }
    }
    count_down(s);
    return KL_OK;
}

enum kl_status kl_fan_out_accept(struct kl_work *w)
{
    const struct kl_node_view *node = w->d->o.node;
    const struct kl_node_info *from = kl_find_node(node, w->origin.from_node);
    struct kl_principal *caller;

    if (!node->witness || from == NULL || from->witness || !needs_no_token(w->call.route)) {
        return KL_UNAUTHENTICATED;
    }
    caller = kl_arena_alloc(&w->arena, sizeof *caller);
    if (caller == NULL) {
        return KL_NO_MEMORY;
    }
    (void)snprintf(caller->name, sizeof caller->name, "%s", w->head.caller);
    caller->permission_mask = KL_PERMISSION_BIT(w->call.route->permission);
    w->call.principal = caller;
    return KL_OK;
}
