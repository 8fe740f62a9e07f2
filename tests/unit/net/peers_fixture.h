/*
 * Test nodes for server/peers/peers.h. Each has its own connection set, certificate and record of
 * events.
 */
#ifndef PEERS_FIXTURE_H
#define PEERS_FIXTURE_H

#include "server/peers/peers.h"
#include "server/runtime/clock.h"
#include "tests/unit/net/net_fixture.h"

enum { NODES = 3, RECORD_MAX = 64, AWAITED_MAX = 4 };

struct node {
    uint64_t id;
    struct kl_net *net;
    struct kl_tls *tls;
    struct kl_peers *peers;
    uint16_t port;
    uint8_t uuid[KL_ID_LEN];

    pthread_mutex_t lock; /* Guards the members below. */
    pthread_cond_t changed;
    /* How often each peer connected and disconnected, by node id. */
    unsigned ups[NODES + 1], downs[NODES + 1];
    bool up[NODES + 1];
    size_t messages, message_bytes;
    /* The messages that a test has waited for, in order. on_message sets `arrived`. */
    struct awaited_message {
        uint64_t from;
        uint16_t group;
        size_t len;
        bool arrived;
    } awaited[AWAITED_MAX];
    size_t awaited_n;
    size_t unexpected; /* The number of messages that matched no entry of `awaited`. */
    size_t requests;
    bool mute; /* If true, the node does not answer requests. */
    unsigned refused;
    uint64_t refused_by, refused_generation;
    enum kl_status refused_as;
    bool outvoted;       /* True once enough peers have rejected this node to make it stop. */
    uint64_t generation; /* The generation that the node sends in its handshakes. */
    char why[128];
    enum kl_status uuid_status; /* The status that the check_uuid callback returns. */
    char uuid_why[64];          /* The reason that the check_uuid callback gives. */
    struct kl_peer_facts facts; /* The content of the last handshake received. */
    unsigned replies;
    enum kl_status reply_status;
    size_t reply_bytes;
};

/* The settings with which a test node starts. A zero member selects the default. */
struct node_setup {
    uint64_t id;
    const char *cert; /* The name of the certificate; by default "node" followed by the id. */
    uint16_t port;
    uint64_t generation;
    const char *data_dir; /* The directory for the incarnation counter, or NULL for none. */
    /* The value of every byte of the data directory's UUID; by default the node id. */
    uint8_t uuid;
    const char *hosts[NODES + 1]; /* The hosts of the other nodes; by default 127.0.0.1. */
    const char *listen;           /* The host on which the node listens; likewise. */
    /* The ports of the other nodes, by id. 0 stands for a port without a listener. */
    uint16_t addresses[NODES + 1];
};

/* All test nodes share one monotonic clock, which is the real clock plus an offset.
 * node_clock_advance() adds to the offset, and each node notices that at its next periodic check.
 * A node treats a jump of 2 s or more as a suspension and restarts its connection timers. The
 * timeouts of common/net always use real time. */
uint64_t node_clock_ms(void);
void node_clock_advance(unsigned ms);
/* Stops or restarts that clock. While it stands, a slow node does not count as a silent one. */
void node_clock_stop(bool stopped);

void node_start(struct node *n, const struct node_setup *setup);
void node_stop(struct node *n);

/* A condition that is evaluated under the node's lock. Waiting for one fails after WAIT_MS. */
typedef bool (*node_condition)(const struct node *n, size_t arg);
bool node_wait(struct node *n, node_condition condition, size_t arg);
bool node_is_up(const struct node *n, size_t node);
bool node_is_down(const struct node *n, size_t node);
bool node_has_messages(const struct node *n, size_t count);
bool node_has_replies(const struct node *n, size_t count);
bool node_was_refused(const struct node *n, size_t count);

/* Checks a member of a node under its lock, because callbacks may change it at any moment. */
#define CHECK_SEEN(n, field, value)                                                                \
    do {                                                                                           \
        unsigned long long seen;                                                                   \
                                                                                                   \
        (void)pthread_mutex_lock(&(n)->lock);                                                      \
        seen = (unsigned long long)(n)->field;                                                     \
        (void)pthread_mutex_unlock(&(n)->lock);                                                    \
        CHECK_EQ(seen, value);                                                                     \
    } while (0)
void node_check_why(struct node *n, const char *why);

void node_on_reply(void *node, enum kl_status status, struct kl_bytes reply);

#endif
