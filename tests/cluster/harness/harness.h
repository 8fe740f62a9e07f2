/*
 * Runs real clusters for tests: kluisd processes on loopback, with their own CA, seal, token and
 * data directories in a temporary directory. The processes are killed when the test exits, even if
 * it fails.
 * The environment variable KLUISD names the server; by default it is found in the test's build
 * tree. On an error these functions print a message and exit the test program.
 */
#ifndef KL_HARNESS_H
#define KL_HARNESS_H

#include "client/include/kluis.h"

#include <sys/types.h>

#include "rpc.pb-c.h"

#define CLUSTER_NODES_MAX 7
/* The ports of the nodes of a cluster that has a cluster_place. */
#define CLUSTER_PLACED_CLIENT_PORT 7000
#define CLUSTER_PLACED_PEER_PORT   7001

/* Hooks for running the nodes somewhere other than on loopback, such as in network namespaces or
 * containers. */
struct cluster_place {
    void *arg;
    const char *const *hosts;      /* The address of each node. The ports are fixed. */
    const char *const *peer_names; /* The DNS name in each node's peer address, or NULL. */
    /* Further names for every node's certificate, separated by commas; may be NULL. */
    const char *shared_hosts;
    const char *preload; /* A library that the nodes load with LD_PRELOAD, or NULL. */
    /* Called after all files have been created; may be NULL. */
    void (*prepare)(void *arg, const char *dir);
    /* Called in a node's child process before it executes kluisd; may be NULL. */
    void (*enter)(void *arg, unsigned node);
    /* If set, starts the node in place of the harness and returns its process id. */
    pid_t (*start)(void *arg, unsigned node);
    /* Returns the exit code of a finished node that `start` started. */
    int (*exit_code)(void *arg, unsigned node);
};

struct cluster_options {
    unsigned nodes;           /* 1..7 */
    uint64_t day_ms;          /* The length of the cluster's day; 0 means a real day. */
    const char *extra_config; /* lines for the [cluster] section, or NULL */
    const char *this_config;  /* Lines for the [this] section of each node, or NULL. */
    /* One data directory for each node, or NULL to create them in the cluster's directory. */
    const char *const *data_dirs;
    const char *regions;       /* [region …] sections, or NULL */
    const char *const *region; /* The region of each node, or NULL to put all nodes in west. */
    unsigned witnesses;        /* Bit mask of the nodes that are witnesses. */
    bool fake_clocks;          /* cluster_set_clock() can be used; needs libfaketime */
    const char *dir;           /* An empty directory for all files, or NULL to create one. */
    bool only_files;           /* Creates the files but starts no node. */
    /* Must outlive the cluster. NULL runs the nodes on loopback. */
    const struct cluster_place *place;
};

/* Returns options for the paired regions west (nodes 0 and 1) and east (2 and 3), and a witness
 * (node 4) in the region hill. */
struct cluster_options cluster_paired(void);

struct cluster;

/* Creates the files and starts every node. Waits until the cluster serves requests, knows all nodes
 * and has reached their feature level. */
struct cluster *cluster_new(const struct cluster_options *options);
/* Creates three nodes and starts only the first two. Such a cluster does not upgrade itself, so its
 * configuration files govern the regions. After cluster_new(), they do so only for a moment. */
struct cluster *cluster_new_without_upgrade(struct cluster_options options);
/* Waits until a node has written a file into its data directory. */
void cluster_await_file(const struct cluster *c, unsigned node, const char *name);
/* Kills the running nodes and removes the directory, unless KLUIS_KEEP is set. c may be NULL. */
void cluster_free(struct cluster *c);

unsigned cluster_size(const struct cluster *c);
const char *cluster_dir(const struct cluster *c);
const char *cluster_data_dir(const struct cluster *c, unsigned node);
const char *cluster_config(const struct cluster *c, unsigned node);
/* Returns the path of the node's stderr file. */
const char *cluster_log(const struct cluster *c, unsigned node);
const char *cluster_endpoint(const struct cluster *c, unsigned node);
const char *cluster_peer_address(const struct cluster *c, unsigned node);
const char *cluster_ca(const struct cluster *c);
const char *cluster_token(const struct cluster *c);

/* Starts a node. Nodes are numbered from 0 to n-1, and their ids are 1 to n. */
void cluster_start(struct cluster *c, unsigned node);
/* Makes the node's next start run another kluisd program, such as another release. */
void cluster_set_program(struct cluster *c, unsigned node, const char *kluisd);
const char *cluster_program(const struct cluster *c);
/* Runs kluisd with these arguments, sends its output to the node's log and returns its exit code.
 * If it does not exit in time, kills it and returns -1. */
int cluster_run(struct cluster *c, unsigned node, const char *const *words);
/* Works like cluster_run(), with the given log file and timeout. */
int cluster_run_to(struct cluster *c, const char *log, const char *const *words,
                   unsigned timeout_ms);
/* Runs kluisd until the node's log contains the text, then kills it. Returns false if the text did
 * not appear or kluisd exited first. */
bool cluster_run_until(struct cluster *c, unsigned node, const char *const *words, const char *text,
                       unsigned timeout_ms);
/* Offsets a node's wall clock, for example by "+0" or "-100d", now and after restarts. The
 * monotonic clock is unchanged. The call takes a second or two. */
void cluster_set_clock(struct cluster *c, unsigned node, const char *off);
/* Runs the kluis command against all nodes and returns its exit code. Its stdout and stderr go to
 * `out`, truncated to out_len - 1 bytes. */
int cluster_cli(struct cluster *c, const char *const *words, char *out, size_t out_len);
/* With SIGSTOP, it returns when all threads have stopped, unless the node is in a container. */
void cluster_signal(struct cluster *c, unsigned node, int signal_number);
/* Waits for the node to exit and returns its exit code, or 128 + the signal. After timeout_ms,
 * kills it and returns -1. */
int cluster_wait(struct cluster *c, unsigned node, unsigned timeout_ms);
/* Sends SIGKILL and waits for the node to exit. */
void cluster_kill(struct cluster *c, unsigned node);
/* Returns false if the node was stopped or has exited. */
bool cluster_running(struct cluster *c, unsigned node);
pid_t cluster_pid(const struct cluster *c, unsigned node);
/* Returns the node's resident memory. */
unsigned long cluster_rss_kib(const struct cluster *c, unsigned node);
unsigned long cluster_anon_kib(const struct cluster *c,
                               unsigned node); /* the anonymous part of the resident memory */
/* Returns the age of the node's process, or 0 if it has none. */
uint64_t cluster_age_ms(const struct cluster *c, unsigned node);
/* Returns true if the node was built with a sanitizer, which makes memory measurements
 * meaningless. */
bool cluster_sanitized(const struct cluster *c, unsigned node);
/* Creates the files of one more node, set up to join the cluster, and returns its number. The other
 * nodes' configurations do not list it. `options` is as for cluster_new(), with one more entry in
 * `region`. */
unsigned cluster_grow(struct cluster *c, const struct cluster_options *options);
/* A node that knows only its own settings and the address of one member. */
struct cluster_joiner {
    /* Its number: the next free one, or that of a stopped node whose addresses it takes over. */
    unsigned node;
    unsigned id; /* Its node id; its name is n followed by the id. */
    const char *region;
    bool witness;
    unsigned member; /* The number of a running node. */
};
/* Creates the files of such a node, and runs kluisd --join. Only the settings of the [this] section
 * are taken from `options`. The node is not started. */
void cluster_join(struct cluster *c, const struct cluster_options *options,
                  const struct cluster_joiner *joiner);
/* Replaces the data directory of a stopped node with an empty one that is set up to join the
 * cluster. */
void cluster_wipe(struct cluster *c, unsigned node);
/* Returns true if the node's log contains the text. */
bool cluster_log_has(const struct cluster *c, unsigned node, const char *text);
/* Waits until the node's log contains the text. Returns false on timeout. */
bool cluster_log_wait(const struct cluster *c, unsigned node, const char *text,
                      unsigned timeout_ms);

/* Returns a client that connects to all nodes. Close it with kluis_close(). */
struct kluis_client *cluster_client(const struct cluster *c);

/* Returns the cluster status as one node sees it, or NULL if the node does not reply within two
 * seconds. Free it with kluis__v1__cluster_status_response__free_unpacked(s, NULL). */
Kluis__V1__ClusterStatusResponse *cluster_status(struct cluster *c, struct kluis_client *client,
                                                 unsigned node);
/* Returns the number of the node that leads the group, or -1 after timeout_ms. */
int cluster_leader(struct cluster *c, struct kluis_client *client, uint32_t group,
                   unsigned timeout_ms);
/* Waits until all running nodes give the same digest of the group at the same index. */
bool cluster_digests_agree(struct cluster *c, struct kluis_client *client, uint32_t group,
                           unsigned timeout_ms);
/* Waits until every node names every node as a voter of the group. */
bool cluster_all_voters(struct cluster *c, struct kluis_client *client, uint32_t group,
                        unsigned timeout_ms);
/* Transfers the group's leadership to a node. Returns KLUIS_OK once that node leads. */
enum kluis_status cluster_transfer(struct cluster *c, struct kluis_client *client, uint32_t group,
                                   unsigned to, unsigned timeout_ms);
/* Prints the client's last error, and each node's Raft state and last log line. The lines begin with
 * "FAIL", so that tests/run repeats them in its summary. */
void cluster_explain_failure(struct cluster *c, struct kluis_client *client);
/* Readmits a node that has a new data directory, retrying until the node has contacted the
 * cluster. */
enum kluis_status cluster_replace(struct cluster *c, struct kluis_client *client, unsigned node,
                                  unsigned timeout_ms);

/* Returns the monotonic time in microseconds. */
uint64_t harness_now_us(void);
void harness_sleep_ms(unsigned ms);

/* ---- shorthands for vault calls, with deadlines long enough for a busy machine ---- */

/* Creates a vault, and fails the test on an error. */
void cluster_make_vault(struct kluis_client *client, const char *name);
/* Reads a secret, discards its value and returns the status. */
enum kluis_status cluster_read(struct kluis_client *client, const char *vault, const char *name);

#endif
