/* Sends raw RPC requests for the commands, and fetches the cluster status of one node. */
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <string.h>

enum { REGIONS_LEVEL = 14 }; /* the feature level that introduced stored regions and vault moves */

/* Returns `node`, or NULL (any endpoint) if its port is 0. Only a single-node cluster may advertise
 * port 0, so the endpoint leads to that node. */
static const char *reachable(const char *node)
{
    const char *port = node == NULL ? NULL : strrchr(node, ':');

    return port != NULL && strcmp(port, ":0") == 0 ? NULL : node;
}

bool kl_cli_is_given_address(const struct kl_cli *cli, const char *address)
{
    const char *node = cli->args.text[KL_OPT_NODE];
    bool given = reachable(address) == NULL || (node != NULL && strcmp(node, address) == 0);

    for (size_t i = 0; !given && i < cli->settings.endpoints_n; i++) {
        given = strcmp(cli->settings.endpoints[i], address) == 0;
    }
    return given;
}

/* Counts a call to an address that the cluster has named, as opposed to one from the user. */
static void count_visit(struct kl_cli *cli, const char *node, enum kluis_status st)
{
    if (kl_cli_is_given_address(cli, node)) {
        return;
    }
    if (st != KLUIS_UNAVAILABLE) {
        cli->nodes_answered++;
    } else {
        cli->nodes_silent += strchr(node, ',') == NULL ? 1 : 2; /* A list has several nodes. */
    }
}

void kl_cli_say_out_of_reach(struct kl_cli *cli)
{
    if (cli->nodes_silent > 1 && cli->nodes_answered == 0) {
        (void)kl_cli_complain(cli, KL_CLI_OK,
                              "this command contacts nodes at their own client_address, and none "
                              "answered there; if the endpoint is a load balancer or a forwarded "
                              "port, run the command on a host that reaches the nodes directly");
        cli->nodes_answered++; /* This prevents a second warning. */
    }
}

enum kluis_status kl_cli_rpc_direct(struct kl_cli *cli, const struct kl_method *method,
                                    const void *request, const char *node, uint32_t timeout_ms,
                                    void **out)
{
    size_t n = protobuf_c_message_get_packed_size(request);
    uint8_t *packed = kl_malloc(n + 1);
    uint8_t *response = NULL;
    size_t response_len = 0;
    enum kluis_status st;

    if (packed == NULL) {
        return KLUIS_NO_MEMORY;
    }
    (void)protobuf_c_message_pack(request, packed);
    st = kluis_call(cli->client, method->path, packed, n, method->effect != KL_EFFECT_READS,
                    reachable(node), timeout_ms == 0 ? method->timeout_ms : timeout_ms, &response,
                    &response_len);
    kl_wipe(packed, n);
    kl_free(packed);
    if (st == KLUIS_OK) {
        *out =
            protobuf_c_message_unpack(method->response, &kl_pb_allocator, response_len, response);
        st = *out == NULL ? KLUIS_PROTOCOL : KLUIS_OK;
    }
    kluis_bytes_free(response, response_len);
    return st;
}

enum kluis_status kl_cli_rpc(struct kl_cli *cli, const struct kl_method *method,
                             const void *request, const char *node, uint32_t timeout_ms, void **out)
{
    static const struct kluis_read stale = {.consistency = KLUIS_READ_STALE};
    enum kluis_status st = kl_cli_relay_call(cli, method, request, node, timeout_ms, out);

    if (st == KLUIS_UNAVAILABLE) {
        /* A follower must answer from its own audit log, instead of redirecting. */
        if (node != NULL && method == KL_RPC(Audit, List)) {
            (void)kluis_read_next(&stale);
        }
        st = kl_cli_rpc_direct(cli, method, request, node, timeout_ms, out);
    }
    count_visit(cli, node, st);
    return st;
}

uint32_t kl_cli_probe_ms(const struct kl_cli *cli)
{
    uint32_t given = cli->settings.timeout_ms;

    return given == 0 || given > KL_CLI_PROBE_MS ? KL_CLI_PROBE_MS : given;
}

enum kluis_status kl_cli_status_get(struct kl_cli *cli, const char *node, uint32_t timeout_ms,
                                    Kluis__V1__ClusterStatusResponse **out)
{
    Kluis__V1__ClusterStatusRequest request = KLUIS__V1__CLUSTER_STATUS_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    if (node != NULL && timeout_ms == 0) {
        timeout_ms = kl_cli_probe_ms(cli);
    }
    st = kl_cli_rpc(cli, KL_RPC(Cluster, Status), &request, node, timeout_ms, &response);
    *out = response;
    return st;
}

bool kl_cli_holds(const Kluis__V1__NodeStatus *node, uint32_t group)
{
    for (size_t i = 0; node != NULL && i < node->n_groups; i++) {
        if (node->groups[i] == group) {
            return true;
        }
    }
    return false;
}

bool kl_cli_stores_regions(const Kluis__V1__ClusterStatusResponse *status)
{
    for (size_t i = 0; i < status->n_groups; i++) {
        if (status->groups[i]->group == 0) {
            return status->groups[i]->level >= REGIONS_LEVEL;
        }
    }
    return false;
}

void kl_cli_status_free(Kluis__V1__ClusterStatusResponse *status)
{
    kl_pb_wipe_free((ProtobufCMessage *)status, &kl_pb_allocator);
}
