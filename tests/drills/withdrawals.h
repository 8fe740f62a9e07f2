/*
 * Checks that no node goes back behind an acknowledged change. While a fault lasts, threads replace
 * a secret's value, remove a role assignment and an access policy, and disable a principal. The
 * affected principals then read, write and log in at single nodes, over RPC and HTTPS. These calls
 * bypass the router, so they also reach the nodes that are cut off or have just resumed.
 *
 * A call that starts after a change was acknowledged must obey it. During a fault it may fail with
 * any error. At the end, each node must deny the withdrawn access and return the new value.
 *
 * A violation makes the drill fail with drill_broken(). Call these functions from one thread.
 */
#ifndef KL_WITHDRAWALS_H
#define KL_WITHDRAWALS_H

#include "tests/drills/drill.h"

/* Creates the principals, and two vaults in a region. The calls go to the serving nodes in the bit
 * mask. Exits the program unless all of them succeed now, which needs a healthy cluster. */
struct withdrawals *withdrawals_new(struct drill *d, const char *region, unsigned nodes);
/* Starts the changes. Each is repeated until it is acknowledged. */
void withdrawals_begin(struct withdrawals *w);
/* Waits until the changes to the metadata group, or all changes, are acknowledged. */
void withdrawals_await(struct withdrawals *w, bool all);
/* Starts all calls at once. */
void withdrawals_ask(struct withdrawals *w);
/* Waits for those calls, which take a few seconds at most, and checks their answers. */
void withdrawals_check(struct withdrawals *w);
/* Waits for all changes, and repeats the calls until the nodes answer, which needs a healthy
 * cluster. It then deletes what was created, and frees w. */
void withdrawals_end(struct withdrawals *w);

#endif
