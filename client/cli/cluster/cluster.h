/*
 * Declares the helpers that the cluster commands share: raw RPCs with protobuf messages, and the
 * cluster status as JSON.
 */
#ifndef KL_CLI_CLUSTER_CLUSTER_H
#define KL_CLI_CLUSTER_CLUSTER_H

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

/* ---- waiting.c: waiting for work that the cluster carries out by itself ---- */
/* The state of one wait. Initialise it with only `cli` set. */
struct kl_cli_wait {
    struct kl_cli *cli;
    const char *nodes; /* The serving nodes' own addresses, separated by commas, or NULL. */
    bool directly;     /* True while polls go to `nodes` instead of the user's endpoints. */
    uint32_t pause_ms;
    char said[1024]; /* The progress line that was shown last. */
};
/* Learns the nodes' addresses, unless --no-wait is given. Call it before the work starts, because
 * the endpoint may belong to a node that fails or is removed. A failure is ignored. */
void kl_cli_wait_learn(struct kl_cli_wait *w);
/* Sends a read request like kl_cli_rpc(), and repeats it for up to 10 minutes while the cluster is
 * unavailable. */
enum kluis_status kl_cli_wait_ask(struct kl_cli_wait *w, const struct kl_method *method,
                                  const void *request, void **out);
/* Shows a progress line if it differs from the last one. A terminal keeps only the newest line. */
void kl_cli_wait_say(struct kl_cli_wait *w, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Sleeps between two polls. The pause grows to half a second. */
void kl_cli_wait_pause(struct kl_cli_wait *w);
/* Clears the progress line on a terminal. */
void kl_cli_wait_end(struct kl_cli_wait *w);
/* Reports a failed poll, and names the command that resumes the wait. Returns the exit code. */
int kl_cli_wait_failed(struct kl_cli_wait *w, enum kluis_status status, const char *command);

/* ---- region.c, move.c ---- */
/* Gets the list of regions. The caller frees *out with kl_pb_wipe_free(). */
enum kluis_status kl_cli_regions_get(struct kl_cli *cli, uint32_t timeout_ms,
                                     Kluis__V1__RegionListResponse **out);
/* Waits until a region with a serving voter has its groups, and returns the exit code. Succeeds at
 * once with an older release, which cannot list the regions. */
int kl_cli_region_await_groups(struct kl_cli_wait *w, const char *name);
json_t *kl_cli_regions_json(const Kluis__V1__RegionListResponse *list);
/* Returns the change as JSON, or JSON null for NULL. */
json_t *kl_cli_region_change_json(const Kluis__V1__RegionChange *change);
/* Prints an empty line and the change as a table, unless it is JSON null. */
void kl_cli_region_change_table(FILE *out, json_t *change);
/* Gets the running and the recent moves. The caller frees *out with kl_pb_wipe_free(). */
enum kluis_status kl_cli_moves_get(struct kl_cli *cli, uint32_t timeout_ms,
                                   Kluis__V1__MoveListResponse **out);
json_t *kl_cli_moves_json(const Kluis__V1__MoveListResponse *list);
void kl_cli_moves_table(FILE *out, const json_t *moves);

/* ---- seal.c ---- */
/* Reads the operator token that --proof-file names. Returns the exit code. */
int kl_cli_read_proof(struct kl_cli *cli, const char **out);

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

/* ---- principal.c ---- */
/* Looks up a principal by id, client id or user name. The caller frees *out with
 * kl_pb_wipe_free(). */
enum kluis_status kl_cli_principal_get(struct kl_cli *cli, const char *who,
                                       Kluis__V1__PrincipalGetResponse **out);

/* Gets the cluster status from `node`, or from any node if that is NULL. A timeout of 0 means the
 * default, or kl_cli_probe_ms() for a specific node. Free *out with kl_cli_status_free(). */
enum kluis_status kl_cli_status_get(struct kl_cli *cli, const char *node, uint32_t timeout_ms,
                                    Kluis__V1__ClusterStatusResponse **out);

/* ---- member_view.c: choosing the node whose status is most reliable ---- */
enum kl_cli_stand {
    KL_CLI_OUTSIDE,    /* not a member of the metadata group, because its data directory is new */
    KL_CLI_LEADERLESS, /* a member of the metadata group that knows no leader */
    KL_CLI_INSIDE,
};
enum kl_cli_stand kl_cli_stand_of(const Kluis__V1__ClusterStatusResponse *status);
/* Gets the cluster status from a member that knows the metadata group's leader, or else from the
 * best node that answers. If `node` is not NULL, only that address is asked. Free *out with
 * kl_cli_status_free(). */
enum kluis_status kl_cli_status_best(struct kl_cli *cli, const char *node,
                                     Kluis__V1__ClusterStatusResponse **out);
/* Warns on standard error if the status comes from a node that has not joined the cluster. */
void kl_cli_say_outside(struct kl_cli *cli, const Kluis__V1__ClusterStatusResponse *status);

/* Returns true if the node hosts the group. `node` may be NULL. */
bool kl_cli_holds(const Kluis__V1__NodeStatus *node, uint32_t group);
/* Returns true if the metadata group has the feature level at which it stores the regions. */
bool kl_cli_stores_regions(const Kluis__V1__ClusterStatusResponse *status);
void kl_cli_status_free(Kluis__V1__ClusterStatusResponse *status); /* accepts NULL */
json_t *kl_cli_status_json(const Kluis__V1__ClusterStatusResponse *status);
/* Returns the one-line health summary. `result` is the merged JSON of all nodes' answers, `first`
 * is the first answer, and `all` is true if every node was asked. */
json_t *kl_cli_verdict(const json_t *result, const Kluis__V1__ClusterStatusResponse *first,
                       bool all);
json_t *kl_cli_clock_json(const Kluis__V1__ClockStatus *clock);

/* Returns the node with this id in a cluster status, or NULL. */
static inline const Kluis__V1__NodeStatus *
kl_cli_node_by_id(const Kluis__V1__ClusterStatusResponse *s, uint64_t id)
{
    for (size_t i = 0; i < s->n_nodes; i++) {
        if (s->nodes[i]->node_id == id) {
            return s->nodes[i];
        }
    }
    return NULL;
}

#endif
