/* Judges a cluster's status for the scripts that restart its nodes. */
#ifndef KL_CLI_HEALTH_SUMMARY_H
#define KL_CLI_HEALTH_SUMMARY_H

#include "client/cli/cluster/cluster.h"

/* Returns the field mayRestart of `kluis cluster status`: true if every node was asked, and nothing
 * is wrong that makes the restart of a node unsafe. The arguments are those of kl_cli_verdict(). */
bool kl_cli_may_restart(const json_t *result, const Kluis__V1__ClusterStatusResponse *first,
                        bool all);

#endif
