/*
 * Provides two scripted nodes that issue and check tokens as a cluster does. Only the leader serves
 * logins, and both nodes serve all other calls.
 */
#ifndef CLUSTER_FAKE_H
#define CLUSTER_FAKE_H

#include "tests/unit/client/fake.h"

#include <openssl/evp.h>

struct cluster_fake {
    struct fake leader, follower;
    struct kluis_client *client;
    /* Secrets, passwords and tokens are "good-N-...". Those with a lower N than this are refused. */
    atomic_uint oldest_secret;
    EVP_PKEY *_Atomic key; /* the RSA key of the valid certificate */
    atomic_uint logins;    /* successful logins, each of which gets the token "tN" */
    atomic_uint wrong;     /* refused logins */
    atomic_uint revoked;   /* the number of the last token that is revoked */
    atomic_uint lag;       /* the number of further calls for which the follower knows no token */
    atomic_uint waits;     /* Event waits get no reply while this is above 0; each one lowers it. */
    atomic_bool disabled;  /* The principal is disabled. */
    atomic_bool down;      /* Logins fail with KL_UNAVAILABLE. */
    atomic_bool throttles; /* Logins with a wrong credential fail with KL_EXHAUSTED. */
    atomic_uint busy;      /* So does this number of further logins with any credential. */
    const char *_Atomic throttled_secret; /* So does every login with this secret, unless NULL. */
};

/* Starts the nodes, changes to a new folder, and points the environment at the follower. */
void cluster_fake_start(struct cluster_fake *c);
/* Opens c->client with the environment's settings. `options` may be NULL. */
void cluster_fake_open(struct cluster_fake *c, const struct kluis_options *options);
void cluster_fake_stop(struct cluster_fake *c);
/* Invalidates all access tokens. */
void cluster_fake_revoke(struct cluster_fake *c);
enum kluis_status cluster_fake_get(struct cluster_fake *c);

/* Overwrites a file in place. */
void put_file(const char *path, const char *text);
/* Repeats a read, which must succeed, until the counter has reached n. */
void read_until(struct cluster_fake *c, const atomic_uint *counter, unsigned n);

#endif
