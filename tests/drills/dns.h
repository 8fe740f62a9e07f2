/* A DNS server for the names of a drill's nodes, which can be made to fail for some of them. */
#ifndef KL_DNS_H
#define KL_DNS_H

#include "tests/drills/site.h"

/* Answers on 127.0.0.1 in the caller's network namespace and in that of each node, until the process
 * ends, and makes the C library ask there. The caller must have a private mount namespace. The
 * place is borrowed. Ends the program with a message if that fails. */
void dns_start(const struct cluster_place *place, const int namespaces[SITE_NODES]);
/* Sets the bit masks of the nodes whose queries get no answer, and of those that get SERVFAIL. */
void dns_fail(unsigned silent, unsigned failing);
/* Returns the number of queries that have failed since the last call. */
unsigned dns_take_failures(void);

#endif
