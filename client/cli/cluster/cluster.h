/*
 * Declares the helpers that the cluster commands share: waiting, regions, vault moves, and the
 * cluster status as JSON.
 */
#ifndef KL_CLI_CLUSTER_CLUSTER_H
#define KL_CLI_CLUSTER_CLUSTER_H

#include "client/cli/rpc/rpc.h"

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
/* Waits until a region with a serving voter has its groups, and returns the exit code. */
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
