/*
 * Carries calls from a node to the leader of a group, as the dispatcher does for the Internal
 * methods. Calls and answers suffer the faults of the network. A call may also arrive twice, reach a
 * deposed leader, or arrive long after its caller has given up.
 */
#include "tests/sim/regions.h"

#include "common/alloc.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

enum { TIMEOUT_US = 2 * SIM_S, LATE_US = 20 * SIM_S, LATE_1000 = 60, METHOD_MAX = 64 };

struct sim_call {
    struct sim_call *next;
    uint64_t id;
    sim_reply_fn done;
    void *arg;
};

/* The start of a CALL event's data. The request follows it. */
struct head {
    char method[METHOD_MAX];
};

/* Chooses any node that believes that it leads the group, or returns NULL. */
static struct sim_replica *choose_leader(struct sim_world *w, unsigned g)
{
    const uint64_t first = sim_below(&w->rng, SIM_NODES_DRAWN);

    for (unsigned i = 0; i < SIM_NODES_DRAWN; i++) {
        struct sim_replica *r = &w->nodes[(first + i) % SIM_NODES_DRAWN].replicas[g];

        if (sim_replica_serves(r) && kl_group_leader(r->group) == r->node->id) {
            return r;
        }
    }
    return NULL;
}

static void send_call(struct sim_replica *to, struct sim_caller caller,
                      const struct kl_method *method, struct kl_bytes request, uint64_t delay_us)
{
    struct sim_world *w = to->node->w;
    struct sim_event *e = sim_schedule(w, SIM_EV_CALL, to->node, delay_us);

    e->replica = to;
    e->a = caller.node_id;
    e->b = caller.call_id;
    e->data_len = sizeof(struct head) + request.len;
    e->data = sim_zalloc(&w->heap, e->data_len);
    (void)snprintf((char *)e->data, METHOD_MAX, "%s", method->path);
    if (request.len != 0) {
        memcpy(e->data + sizeof(struct head), request.ptr, request.len);
    }
}

static struct sim_event *answer_later(struct sim_node *n, uint64_t call_id, enum kl_status status,
                                      uint64_t delay_us)
{
    struct sim_event *e = sim_schedule(n->w, SIM_EV_ANSWER, n, delay_us);

    e->a = call_id;
    e->b = status;
    return e;
}

enum kl_status sim_call(void *ctx, uint16_t group, const struct kl_method *method,
                        struct kl_bytes request, sim_reply_fn done, void *arg)
{
    struct sim_node *n = ctx;
    struct sim_world *w = n->w;
    struct sim_replica *to = choose_leader(w, sim_group_at(w, group));
    struct sim_caller caller = {n->id, ++w->seq};
    struct sim_call *call;
    uint64_t delay_us;

    if (n->closing) {
        return KL_CLOSED;
    }
    call = kl_calloc(1, sizeof *call);
    *call = (struct sim_call){n->calls, caller.call_id, done, arg};
    n->calls = call;
    if (to == NULL || !sim_net_connected(w, n->id, to->node->id)) {
        (void)answer_later(n, call->id, KL_UNAVAILABLE, sim_range(&w->rng, 1, 200 * SIM_MS));
        return KL_OK;
    }
    (void)answer_later(n, call->id, KL_TIMEOUT, TIMEOUT_US);
    if (sim_net_call_delay(w, n->id, to->node->id, &delay_us)) {
        send_call(to, caller, method, request, delay_us);
    }
    if (w->troubled && sim_chance(&w->rng, LATE_1000)) {
        send_call(to, caller, method, request, sim_skewed(&w->rng, 1, 4 * LATE_US) % LATE_US);
    }
    return KL_OK;
}

void sim_answer(struct sim_node *n, struct sim_caller caller, enum kl_status status,
                struct kl_bytes reply)
{
    struct sim_world *w = n->w;
    struct sim_node *to = sim_node(w, caller.node_id);
    uint64_t delay_us;

    if (to->up && sim_net_call_delay(w, n->id, to->id, &delay_us)) {
        sim_event_data(w, answer_later(to, caller.call_id, status, delay_us), reply.ptr, reply.len);
    }
}

static void finish(struct sim_call **at, enum kl_status status, struct kl_bytes reply)
{
    const struct sim_call call = **at;

    kl_free(*at);
    *at = call.next;
    call.done(call.arg, status, reply);
}

void sim_calls_fail(struct sim_node *n)
{
    while (n->calls != NULL) {
        finish(&n->calls, KL_CLOSED, (struct kl_bytes){NULL, 0});
    }
}

void sim_calls_event(struct sim_node *n, struct sim_event *e)
{
    struct sim_call **at = &n->calls;

    if (e->kind == SIM_EV_CALL) {
        const struct sim_caller caller = {e->a, e->b};

        if (sim_replica_serves(e->replica)) {
            sim_serve(
                e->replica, caller, kl_method_find((const char *)e->data),
                kl_bytes_of(e->data + sizeof(struct head), e->data_len - sizeof(struct head)));
        }
        return;
    }
    while (*at != NULL && (*at)->id != e->a) {
        at = &(*at)->next;
    }
    if (*at != NULL) { /* Otherwise the call has timed out or was answered before. */
        finish(at, (enum kl_status)e->b, kl_bytes_of(e->data, e->data_len));
    }
}
