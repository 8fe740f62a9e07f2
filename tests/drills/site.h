/*
 * Simulates three sites on one machine: west and east, each with two nodes and a client host, and
 * hill, with a witness. kluis-link routes between them. There are two backends with the same
 * addresses: processes in network namespaces, and the containers of deploy/compose.yaml.
 *
 *   site      network        nodes          client host
 *   0 west    10.89.1.0/24   .10 .11        .100
 *   1 east    10.89.2.0/24   .10 .11        .100
 *   2 hill    10.89.3.0/24   .10
 *
 * In each network, .1 is this program, which bypasses the router; .253 is the router; and .254 is
 * the gateway that the router emulates. With site_balanced, west and east also have a host .50 that
 * runs HAProxy, and their client hosts reach nothing else. On an error these functions print a message and exit.
 */
#ifndef KL_SITE_H
#define KL_SITE_H

#include "tests/cluster/harness/harness.h"
#include "tests/drills/streams.h"

/* The HTTPS names that the certificate of each node has. */
#define SITE_HTTPS_NAMES                                                                           \
    "*.vault." DRILL_DOMAIN ",login." DRILL_DOMAIN ",management." DRILL_DOMAIN                     \
    ",graph." DRILL_DOMAIN

/* The addresses of the client hosts and of the balancers. */
#define SITE_CLIENT_HOSTS "10.89.1.100 10.89.2.100 10.89.1.50 10.89.2.50"

enum {
    SITE_WEST,
    SITE_EAST,
    SITE_HILL,
    SITES,
    SITE_CLIENTS = 2,
    SITE_NODES = 5,
    SITE_WORDS_MAX = 64
};

struct site_backend {
    const char *name; /* "network namespaces" */
    /* Returns NULL if this backend works on this machine, or else the reason. */
    const char *(*missing)(void);
    bool outside; /* the resources of up() outlive the process, so down() must be called */
    struct cluster_place place;
    /* The only RPC endpoint of each site's clients, or NULL if they connect to the nodes. Its host
     * also relays HTTPS. */
    const char *const *balancers;
    /* The time that a balancer takes to notice a failed node. It is added to a drill's limits. */
    unsigned check_ms;
    /* Creates the networks, client hosts and router before the cluster. down() removes them. */
    void (*up)(void);
    void (*down)(void);
    /* Prints warnings about the hosts, once the cluster serves. May be NULL. */
    void (*warn)(void);
    /* Switches a stopped node to another version. If NULL, cluster_set_program() is used. */
    void (*upgrade)(unsigned node);
    /* Starts a program, named from the folder of this one, on the client host of a site. */
    pid_t (*client)(unsigned site, const char *program, const char *const *words);
    /* Asks the client program to exit and waits for it. */
    void (*client_end)(unsigned site, pid_t pid);
};

extern const struct site_backend site_netns, site_balanced, site_compose;
/* Network namespaces with jumbo frames, in which the nodes find each other through dns.h. */
extern const struct site_backend site_named;

const char *site_name(unsigned site);
unsigned site_of_node(unsigned node);
/* Writes the RPC endpoints of the serving nodes, separated by commas. Those of `site` come first. */
void site_endpoints(const struct site_backend *backend, unsigned site, char *out, size_t out_len);
/* Sends a rule to the router (see link.c), such as "west * down=1". */
void site_rule(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* Blocks all packets to and from the site, or unblocks them. */
void site_dark(unsigned site, bool dark);

/* Runs a command and returns its exit code. Its output is dropped unless it goes to `out`. */
int site_run(const char *const *words, char *out, size_t out_len);
/* Finds the path of a program of this build. */
const char *site_program(const char *name);

#endif
