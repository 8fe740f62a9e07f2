/* The checks and reports of the calls with which an operator gives data up after a disaster. */
#ifndef KL_HANDLERS_CLUSTER_DISASTER_H
#define KL_HANDLERS_CLUSTER_DISASTER_H

#include "server/handlers/parts.h"
#include "server/topology/change.h"

/* Checks an operator token that proves possession of the current seal (seal.c). Returns KL_OK,
 * KL_FORBIDDEN, or KL_SEALED if this node holds no seal. */
KL_MUST_USE enum kl_status kl_call_check_proof(struct kl_call *call, const char *proof);

/* The most warnings that kl_region_describe_loss() adds. */
enum { KL_LOSS_WARNINGS_MAX = 34 };
/* Adds to the response what is lost with a region of the topology `t` (lost_region.c). The response
 * must have room for the warnings. Returns KL_NOT_ALLOWED if a group of the region has a leader. */
KL_MUST_USE enum kl_status kl_region_describe_loss(struct kl_call *call,
                                                   const struct kl_topology *t,
                                                   const struct kl_census *census,
                                                   const struct kl_region *region,
                                                   Kluis__V1__RegionChangeResponse *response);

#endif
