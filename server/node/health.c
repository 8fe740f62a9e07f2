/*
 * The health model of a node: one table of everything that can be wrong with it.
 *
 * To add a kind of problem, write its check, add a row to kinds[], and list it in
 * deploy/monitoring.md. It then appears in kluis cluster status, the portal, the metric
 * kluis_problem and the alert KluisProblem. A critical one also fails /readyz and kluis health.
 *
 * Checks run on any thread, for every probe. They must not wait for a disk or for another node.
 */
#include "server/node/node_parts.h"
