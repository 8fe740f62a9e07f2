/*
 * Serves the metrics and health probes at listen_metrics. The listener opens before the groups and
 * closes after them, because both steps can be slow, and a failed /livez probe would get the
 * process killed. The node's components are read only between kl_monitor_attach() and
 * kl_monitor_detach().
 */
#ifndef KL_NODE_METRICS_MONITOR_H
#define KL_NODE_METRICS_MONITOR_H

#include "server/metrics/exposition.h"
#include "server/node/metrics/disk_scan.h"

struct kl_monitor;
struct kl_node;

/* Starts listening at listen_metrics. Returns KL_IO or KL_NO_MEMORY, with a message in err, on
 * failure. */
KL_MUST_USE enum kl_status kl_monitor_new(struct kl_node *node, struct kl_monitor **out, char *err,
                                          size_t err_len);
/* Starts reporting the node's metrics and health. Call it once all components of the node exist.
 * May return KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_monitor_attach(struct kl_monitor *m, char *err, size_t err_len);
/* Stops reading the node's components, and waits for a request that is reading them. Call it before
 * they are freed. This function and kl_monitor_free() accept NULL. */
void kl_monitor_detach(struct kl_monitor *m);
void kl_monitor_free(struct kl_monitor *m);

/* These two functions write the node-wide metrics (node_metrics.c) and the per-group metrics
 * (group_metrics.c). Neither accesses the disk. */
void kl_expose_node(struct kl_exposition *e, struct kl_node *node, const struct kl_findings *found);
void kl_expose_groups(struct kl_exposition *e, struct kl_node *node,
                      const struct kl_findings *found);

#endif
