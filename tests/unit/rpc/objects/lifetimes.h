/* Declares the steps of test_lifetimes.c that the other tests of lifetime actions use too. */
#ifndef RPC_OBJECTS_LIFETIMES_H
#define RPC_OBJECTS_LIFETIMES_H

#include "server/retention/lifetime_runner.h"
#include "tests/unit/rpc/fixtures/certificate_steps.h"

/* Advances the clock by `days` and lets the leader check for due actions a few times. Returns the
 * failures that it then reports. */
struct kl_action_failures live(struct fix *f, uint64_t days);
/* Creates the CA "root", or a version of it with a new key. */
enum kl_status make_ca(struct fix *f, uint32_t months);
/* Sets the issuer "internal", which signs one DNS name for 30 days. */
enum kl_status make_issuer(struct fix *f, const char *dns_name);
/* Returns a fixture in which a CA of that validity has signed "web". */
struct fix *with_issued(uint32_t ca_months);
/* Corrupts the stored key of "root". A second call repairs it. */
void flip_ca_key(struct fix *f);
/* Returns true if the last audit record of the method contains the detail. */
bool is_recorded(const struct fix *f, const char *method, const char *key, const char *value);

#endif
