/*
 * Provides a cluster for the fuzz targets of a node's ports: the real dispatcher, handlers and state
 * machine over the in-memory groups of tests/unit/rpc/fixtures. Every input starts from the same
 * state, time and entropy, and the fuzzer's own thread does the work. identities.h describes what
 * the cluster stores.
 *
 * An input chooses the state of the node with these options (see script.h):
 *
 *   <later N>         the time is N seconds after the credentials were issued, at 1900000000
 *   <lag N>           the calendar is N seconds ahead of the cluster time
 *   <no-time>         the cluster time is not known yet
 *   <sealed>, <witness>, <follower>, <hung-disk>
 *   <leaderless N>    no group has a leader; with 2, the node serves emergency reads
 *   <unconfirmed>     no majority confirms a read
 *   <connected>       the node is connected to the other nodes
 *   <lost-peer N>     a call to another node fails, with 1 before it is sent and with 2 after
 *   <new-keys N>      the outcome of waiting for an issuer's keys
 *   <fail-memory N>, <fail-store N>, <fail-entropy N>
 *                     the N-th allocation, read of a store or random value fails
 *   <fail-write N>    the first proposal meets the fault N - 1 of enum fake_fault
 *
 * The identity providers of single sign-on answer with the authorization code as the ID token.
 */
#ifndef FUZZ_CLUSTER_H
#define FUZZ_CLUSTER_H

#include "tests/fuzz/harness/wire.h"
#include "tests/unit/rpc/fixtures/fixture.h"

/* Creates the process's cluster and connection set. The targets talk to its first node. */
struct fix *cluster_start(struct kl_net **net);
/* Expands an input and puts the cluster into the state that it asks for. */
struct kl_bytes cluster_begin(struct kl_bytes input);
/* Returns true if the input makes allocations fail, so that an answer may be lost. */
bool cluster_lacks_memory(void);
/* Advances the monotonic clock by a microsecond. */
void cluster_tick(void);
/* Returns true if deadlines have passed since the input began. */
bool cluster_has_waited(void);
/* Ends the injected faults, so that the target can use the product's functions for its checks. */
void cluster_end_faults(void);
/* Closes the connections, waits for the calls in progress and undoes what the input has changed. */
void cluster_end(void);

#endif
