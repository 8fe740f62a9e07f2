/* Declares raw RPCs with protobuf messages, for calls that have no function in libkluis. */
#ifndef KL_CLI_RPC_RPC_H
#define KL_CLI_RPC_RPC_H

#include "client/cli/output/output.h"
#include "common/alloc.h"
#include "proto/methods.h"

#include "rpc.pb-c.h"

enum { KL_CLI_PROBE_MS = 3000 }; /* the timeout for a single node that may be down */

/* ---- requests.c ---- */
/* Returns the timeout for probing one node: --timeout, but at most KL_CLI_PROBE_MS. */
uint32_t kl_cli_probe_ms(const struct kl_cli *cli);
/* Sends a protobuf request and unpacks the response. `node` restricts the call to that
 * address; NULL means any node. The caller frees *out with kl_pb_wipe_free(). */
enum kluis_status kl_cli_rpc(struct kl_cli *cli, const struct kl_method *method,
                             const void *request, const char *node, uint32_t timeout_ms,
                             void **out);
/* Works like kl_cli_rpc(), but never has the call relayed. */
enum kluis_status kl_cli_rpc_direct(struct kl_cli *cli, const struct kl_method *method,
                                    const void *request, const char *node, uint32_t timeout_ms,
                                    void **out);
/* Returns true if the user has given this address, as an endpoint or with --node. */
bool kl_cli_is_given_address(const struct kl_cli *cli, const char *address);
/* Warns once on standard error if kl_cli_rpc() has reached no node at its own address. */
void kl_cli_say_out_of_reach(struct kl_cli *cli);
/* Casts away const for a protobuf-c string field, which packing only reads. NULL becomes "". */
static inline char *kl_cli_pb(const char *text)
{
    return (char *)(uintptr_t)(text == NULL ? "" : text);
}
/* Gets the cluster status from `node`, or from any node if that is NULL. A timeout of 0 means the
 * default, or kl_cli_probe_ms() for a specific node. Free *out with kl_cli_status_free(). */
enum kluis_status kl_cli_status_get(struct kl_cli *cli, const char *node, uint32_t timeout_ms,
                                    Kluis__V1__ClusterStatusResponse **out);
/* Returns true if the node hosts the group. `node` may be NULL. */
bool kl_cli_holds(const Kluis__V1__NodeStatus *node, uint32_t group);
/* Returns true if the metadata group has the feature level at which it stores the regions. */
bool kl_cli_stores_regions(const Kluis__V1__ClusterStatusResponse *status);
void kl_cli_status_free(Kluis__V1__ClusterStatusResponse *status); /* accepts NULL */

/* ---- relay.c: asking particular nodes through a load balancer ---- */
/* The client addresses of nodes. The strings are borrowed. */
struct kl_cli_nodes {
    const char *addresses[KL_NODES_MAX];
    size_t n;
};
void kl_cli_nodes_add(struct kl_cli_nodes *nodes, const char *address);
/* Names the nodes that the command will ask. Unless one of them is an endpoint, kl_cli_rpc() then
 * lets the node behind the endpoint relay its calls to them. */
void kl_cli_relay_consider(struct kl_cli *cli, const struct kl_cli_nodes *nodes);
/* Does the same, and has one request relayed to all of them at once. The next kl_cli_rpc() of that
 * method to each node returns its answer, so it must have the same request. */
void kl_cli_relay_prefetch(struct kl_cli *cli, const struct kl_cli_nodes *nodes,
                           const struct kl_method *method, const void *request,
                           uint32_t timeout_ms);
/* Prefetches the status of the nodes that `first` lists. */
void kl_cli_relay_prefetch_status(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *first,
                                  uint32_t timeout_ms);
/* Works like kl_cli_rpc(), but returns KLUIS_UNAVAILABLE if the node must be called directly. */
enum kluis_status kl_cli_relay_call(struct kl_cli *cli, const struct kl_method *method,
                                    const void *request, const char *node, uint32_t timeout_ms,
                                    void **out);
/* Releases the prefetched answers. */
void kl_cli_relay_forget(struct kl_cli *cli);

/* ---- pages.c ---- */
/* Describes a paged list RPC. `token` points to the request's page token field, `next_at` is the
 * offset of the next token in a response, and `add` appends a response's entries to the list. */
struct kl_cli_pages {
    const struct kl_method *method;
    const void *request;
    char **token;
    size_t next_at;
    void (*add)(struct kl_cli *cli, json_t *list, const void *answer);
};
/* Fetches all pages into a JSON array, which the caller releases. */
enum kluis_status kl_cli_pages(struct kl_cli *cli, const struct kl_cli_pages *pages, json_t **out);
/* Fetches all pages and prints them. Returns the exit code. */
int kl_cli_print_pages(struct kl_cli *cli, const struct kl_cli_pages *pages,
                       const struct kl_cli_column *columns, size_t columns_n);

#endif
