/* Declares what the files of the harness share. Tests use harness.h. */
#ifndef KL_HARNESS_IMPL_H
#define KL_HARNESS_IMPL_H

#include "tests/cluster/harness/harness.h"

enum { PATH_LEN = 512 };

struct node {
    char config[PATH_LEN];
    char data[PATH_LEN];
    char log[PATH_LEN];
    char client_address[64];
    char peer_address[64];
    char clock[PATH_LEN];   /* the file with the node's clock offset; empty = the real clock */
    char program[PATH_LEN]; /* the kluisd for the next start; empty = the cluster's default */
    pid_t pid;              /* 0 = not running */
};

struct cluster {
    char dir[PATH_LEN / 2];
    char ca[PATH_LEN];
    char token[128];
    char hash[128]; /* the hash of the token */
    char kluisd[PATH_LEN];
    struct node nodes[CLUSTER_NODES_MAX];
    unsigned n;
    const struct cluster_place *place;
};

/* Prints a message and exits the test program. */
__attribute__((noreturn, format(printf, 1, 2))) void harness_die(const char *format, ...);

/* Writes the configuration of node i, which lists all nodes and regions. */
void harness_write_config(struct cluster *c, unsigned i, const struct cluster_options *o);
/* Writes a configuration with only the node's own settings and the address of one member. */
void harness_write_joiner_config(struct cluster *c, const struct cluster_joiner *j,
                                 const struct cluster_options *o);

#endif
