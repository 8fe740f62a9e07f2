/*
 * Reaches particular nodes through the node behind the endpoint (Cluster/Relay), when the endpoint
 * is no node's own address. A node that cannot be reached in that way is still called directly.
 */
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <string.h>

enum { OWN_MS = 2000 }; /* The time that the relaying node gets beyond that of the other nodes. */

struct kl_cli_relay {
    bool off; /* An endpoint is a node's own address, or has failed to relay. */
    /* The prefetched answers. An address is cleared when its answer has been used. */
    const struct kl_method *method;
    char addresses[KL_NODES_MAX][KL_ADDRESS_MAX + 1];
    Kluis__V1__ClusterRelayResponse *answers;
};

void kl_cli_nodes_add(struct kl_cli_nodes *nodes, const char *address)
{
    if (address != NULL && nodes->n < KL_NODES_MAX) {
        nodes->addresses[nodes->n++] = address;
    }
}

void kl_cli_relay_forget(struct kl_cli *cli)
{
    if (cli->relay != NULL && cli->relay->answers != NULL) {
        kl_pb_wipe_free(&cli->relay->answers->base, &kl_pb_allocator);
        cli->relay->answers = NULL;
    }
}

/* Returns an answer for each node, which the caller frees, or NULL. */
static Kluis__V1__ClusterRelayResponse *relay(struct kl_cli *cli, const struct kl_cli_nodes *nodes,
                                              const struct kl_method *method, const void *request,
                                              uint32_t timeout_ms)
{
    Kluis__V1__ClusterRelayRequest outer = KLUIS__V1__CLUSTER_RELAY_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    outer.method = kl_cli_pb(method->path);
    outer.request.data = kl_cli_must(kl_malloc(protobuf_c_message_get_packed_size(request) + 1));
    outer.request.len = protobuf_c_message_pack(request, outer.request.data);
    outer.addresses = (char **)(uintptr_t)nodes->addresses;
    outer.n_addresses = nodes->n;
    outer.timeout_ms = timeout_ms;
    st = kl_cli_rpc_direct(cli, KL_RPC(Cluster, Relay), &outer, NULL,
                           timeout_ms == 0 ? 0 : timeout_ms + OWN_MS, &response);
    kl_free(outer.request.data);
    /* After a failure, the calls go directly until the command names the nodes again. */
    cli->relay->off =
        st != KLUIS_OK || ((Kluis__V1__ClusterRelayResponse *)response)->n_answers != nodes->n;
    if (cli->relay->off) {
        kl_pb_wipe_free(response, &kl_pb_allocator);
        return NULL;
    }
    return response;
}

void kl_cli_relay_consider(struct kl_cli *cli, const struct kl_cli_nodes *nodes)
{
    kl_cli_relay_forget(cli);
    if (cli->relay == NULL) {
        cli->relay = kl_cli_alloc(cli, sizeof *cli->relay);
    }
    cli->relay->off = nodes->n == 0 || cli->args.given[KL_OPT_NODE];
    for (size_t i = 0; i < nodes->n; i++) {
        cli->relay->off = cli->relay->off || kl_cli_is_given_address(cli, nodes->addresses[i]);
    }
}

void kl_cli_relay_prefetch(struct kl_cli *cli, const struct kl_cli_nodes *nodes,
                           const struct kl_method *method, const void *request, uint32_t timeout_ms)
{
    kl_cli_relay_consider(cli, nodes);
    if (cli->relay->off) {
        return;
    }
    cli->relay->method = method;
    cli->relay->answers = relay(cli, nodes, method, request, timeout_ms);
    cli->nodes_answered += cli->relay->answers != NULL; /* Silent nodes are then really down. */
    for (size_t i = 0; i < nodes->n; i++) {
        (void)snprintf(cli->relay->addresses[i], sizeof cli->relay->addresses[i], "%s",
                       nodes->addresses[i]);
    }
}

void kl_cli_relay_prefetch_status(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *first,
                                  uint32_t timeout_ms)
{
    const Kluis__V1__ClusterStatusRequest request = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    struct kl_cli_nodes nodes = {.n = 0};

    for (size_t i = 0; i < first->n_nodes; i++) {
        kl_cli_nodes_add(&nodes, first->nodes[i]->removed ? NULL : first->nodes[i]->client_address);
    }
    kl_cli_relay_prefetch(cli, &nodes, KL_RPC(Cluster, Status), &request, timeout_ms);
}

static enum kluis_status open_answer(const Kluis__V1__ClusterRelayResponse__Answer *a,
                                     const struct kl_method *method, void **out)
{
    const enum kluis_status st = (enum kluis_status)kl_status_from_name(a->status);

    if (st != KLUIS_OK) {
        return st;
    }
    *out = protobuf_c_message_unpack(method->response, &kl_pb_allocator, a->response.len,
                                     a->response.data);
    return *out == NULL ? KLUIS_PROTOCOL : KLUIS_OK;
}

enum kluis_status kl_cli_relay_call(struct kl_cli *cli, const struct kl_method *method,
                                    const void *request, const char *node, uint32_t timeout_ms,
                                    void **out)
{
    struct kl_cli_relay *r = cli->relay;
    Kluis__V1__ClusterRelayResponse *one;
    enum kluis_status st;

    if (r == NULL || r->off || !kl_method_has(method, KL_METHOD_RELAYED)) {
        return KLUIS_UNAVAILABLE;
    }
    if (kl_cli_is_given_address(cli, node)) {
        kl_cli_relay_forget(cli); /* A command that polls has begun its next round. */
        return KLUIS_UNAVAILABLE;
    }
    for (size_t i = 0; r->answers != NULL && r->method == method && i < r->answers->n_answers;
         i++) {
        if (strcmp(r->addresses[i], node) == 0) {
            r->addresses[i][0] = '\0';
            return open_answer(r->answers->answers[i], method, out);
        }
    }
    one = relay(cli, &(struct kl_cli_nodes){{node}, 1}, method, request, timeout_ms);
    st = one == NULL ? KLUIS_UNAVAILABLE : open_answer(one->answers[0], method, out);
    kl_pb_wipe_free((ProtobufCMessage *)one, &kl_pb_allocator);
    return st;
}
