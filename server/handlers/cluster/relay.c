/* Implements Cluster.Relay, with which a client behind a load balancer asks particular nodes. */
#include "server/handlers/parts.h"

static uint64_t node_at(const struct kl_node_view *node, const char *address)
{
    for (size_t i = 0; i < node->nodes_n; i++) {
        if ((node->nodes[i].marks & KL_NODE_REMOVED) == 0 &&
            strcmp(node->nodes[i].client_address, address) == 0) {
            return node->nodes[i].node_id;
        }
    }
    return 0;
}

static enum kl_status answered(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                               struct kl_plan *plan)
{
    const struct kl_fan_out *f = call->state;
    Kluis__V1__ClusterRelayResponse *r = kl_response(call);

    (void)result;
    if (status != KL_OK || r == NULL) {
        return status != KL_OK ? status : KL_NO_MEMORY;
    }
    r->answers = kl_arena_messages(call->arena,
                                   &kluis__v1__cluster_relay_response__answer__descriptor, f->n);
    for (; r->answers != NULL && r->n_answers < f->n; r->n_answers++) {
        const struct kl_node_answer *from = &f->nodes[r->n_answers];

        r->answers[r->n_answers]->status = kl_pb_text(kl_status_name(from->status));
        r->answers[r->n_answers]->response = kl_pb_data(from->response);
    }
    return kl_answer_ok(call, plan);
}

enum kl_status kl_plan_cluster_relay(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterRelayRequest *req = (const void *)call->request;
    struct kl_fan_out *f = kl_arena_alloc(call->arena, sizeof *f);

    if (f == NULL || call->node->witness) {
        return f == NULL ? KL_NO_MEMORY : KL_SEALED; /* That reply names another node. */
    }
    f->method = kl_method_find(req->method);
    if (f->method == NULL || !kl_method_has(f->method, KL_METHOD_RELAYED)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "method",
                             "only the methods that report on one node can be relayed");
    }
    if (req->n_addresses == 0 || req->n_addresses > KL_NODES_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "addresses",
                             "a request must name 1 to 32 nodes");
    }
    f->request = kl_pb_view(req->request);
    f->timeout_ms = req->timeout_ms;
    for (; f->n < req->n_addresses; f->n++) {
        for (size_t i = 0; i < f->n; i++) {
            if (strcmp(req->addresses[i], req->addresses[f->n]) == 0) {
                return kl_call_field(call, KL_INVALID_ARGUMENT, "addresses",
                                     "a request must name each node only once");
            }
        }
        f->nodes[f->n].node_id = node_at(call->node, req->addresses[f->n]);
    }
    call->state = f;
    *plan = (struct kl_plan){.step = KL_STEP_FAN_OUT, .fan_out = f, .then = answered};
    return KL_OK;
}
