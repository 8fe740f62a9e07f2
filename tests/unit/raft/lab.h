/*
 * The lab runs several nodes of a Raft group on one libuv loop in one process. They use libraft's
 * real storage and LevelDB in temporary directories, and exchange messages in memory over links
 * that can be cut and delayed.
 *
 * Nodes are numbered from 1 and make progress only inside the lab_run functions. The lab's clock
 * follows real time but never jumps, so a pause on a busy machine does not depose a leader. It also
 * stops while a log waits for a busy disk.
 */
#ifndef KL_TEST_LAB_H
#define KL_TEST_LAB_H

#include "server/raft/group/impl.h"
#include "server/raft/group/rounds.h"
#include "tests/lib/test.h"

#include <raft/uv.h>

enum { LAB_NODES = 6, LAB_ELECTION_MS = 300, LAB_TICK_MS = 30 };

struct lab;
struct lab_node {
    struct lab *lab;
    unsigned id;
    char dir[300];
    struct kl_group_host host;
    struct raft_io io;
    struct raft_uv_transport transport;
    struct kl_group *group; /* NULL while the node is down */
    struct kl_rounds *rounds;
    uint64_t paused_us; /* when the node's machine was paused; 0 = it runs */
    uint64_t lost_us;   /* the duration of all earlier pauses */
    bool closed;
    _Atomic bool full;       /* the node's store refuses writes */
    _Atomic bool unreadable; /* the node's store fails as if it could not be reopened */
    bool on_reserve;         /* the node's store reports that it is using its reserve */
    _Atomic bool hold_flush; /* flushes of the node's live store block */
    _Atomic enum kl_status shred_refusal; /* status that the store returns instead of shredding */
    bool old_store;                       /* the store reports that an earlier release created it */
    bool no_time;                         /* the node does not know the cluster time */
    unsigned tick_ms;                     /* 0 = LAB_TICK_MS */
    size_t keep_bytes;                    /* log_keep_bytes; 0 = default */
    unsigned workarounds_off;             /* libraft workarounds to disable at startup */
    /* Make opening or adopting the staged store fail for lack of space. */
    bool no_staged, no_adopting;
    unsigned fatals, damages; /* counts of fatal errors, and of those that report damaged data */
    /* The log's last stored index, and the real time since which it has been stuck there. */
    uint64_t stored, stored_us;
    char why[2048];
    unsigned sent[RAFT_TIMEOUT_NOW + 1];
    unsigned outdated; /* how often the node was reported as running on an old copy */
};

struct lab {
    uv_loop_t loop;
    uv_prepare_t prepare;
    uv_idle_t idle;
    uv_timer_t timer;
    struct kl_mail *posts, **posts_tail;
    struct packet *packets, **packets_tail;
    struct lab_node nodes[LAB_NODES + 1];
    bool cut[LAB_NODES + 1][LAB_NODES + 1];
    unsigned delay_ms;
    bool metadata; /* the group is the metadata group; set it before a node starts */
    /* How many more messages of rounds may be sent. The filter does not see them. */
    uint64_t rounds_to_deliver;
    bool woken;
    uint64_t now_us, real_us;
    uint64_t stopped_until_us;       /* now_us does not advance before this real time */
    uint8_t distance[LAB_NODES + 1]; /* enum kl_distance; may be changed while nodes run */
    unsigned failback_ms;            /* 0 = default; applies from a node's next start */
    unsigned shred_ms;               /* shred_within_ms; applies from a node's next start */
    unsigned frozen;                 /* the node whose steps are suspended */
    unsigned copied;                 /* the only node that may be reported as an old copy */
    uint64_t skew_us[LAB_NODES + 1]; /* added to the monotonic clock of a node */
    uint64_t later_ms;               /* added to the cluster's time */
    struct kl_clock clocks[LAB_NODES + 1];
    /* Sees every message before it is delivered; false drops it. */
    bool (*filter)(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                   struct kl_buf *message);
    void *filter_arg;
};

struct lab *lab_new(void);
/* Stops all running nodes and frees the lab. */
void lab_free(struct lab *lab);
/* Starts nodes 1..n; voters > 0 writes a first configuration of nodes 1..voters. */
void lab_start(struct lab *lab, unsigned n, unsigned voters);
KL_MUST_USE enum kl_status lab_node_start(struct lab *lab, unsigned id, unsigned voters);
/* Shuts the node down cleanly. */
void lab_node_stop(struct lab *lab, unsigned id);
void lab_cut(struct lab *lab, unsigned a, unsigned b, bool cut);
/* Stops the node's monotonic clock, or lets it continue from where it stopped. */
void lab_pause_machine(struct lab *lab, unsigned id, bool paused);
/* Cuts or restores all links to and from the node. */
void lab_isolate(struct lab *lab, unsigned id, bool cut);

void lab_run_ms(struct lab *lab, unsigned ms);
/* A condition for which the lab can be run; the run returns false if it times out. */
typedef bool (*lab_condition)(struct lab *lab, void *arg);
bool lab_run_until(struct lab *lab, lab_condition condition, void *arg, unsigned ms);
bool lab_is_done(struct lab *lab, void *arg); /* a lab_condition; arg is a struct lab_call */
/* Waits for a leader that is ready to serve and returns its id. Fails the test if there is none. */
unsigned lab_leader(struct lab *lab);
/* Writes small vaults, numbered from *n, until the node can catch up only by a state stream or is
 * already being offered one. */
void lab_leave_behind(struct lab *lab, unsigned node, unsigned *n);
/* Waits until all running nodes have applied the same entries. */
void lab_converge(struct lab *lab);
/* Like lab_converge(), but also waits until the leader knows that all nodes have stored them. */
void lab_converge_stored(struct lab *lab);
uint64_t lab_now_us(const struct lab *lab);
/* Returns true if a node is waiting for a busy disk. lab.c calls it in each iteration, with the
 * real monotonic time in microseconds. */
bool lab_disk_stalls(struct lab *lab, uint64_t real);
/* The store_on_reserve callback that lab.c gives to every group. */
bool lab_disk_on_reserve(void *ctx, struct kl_group *group, struct kl_kv *kv, bool needed);

/* ---- commands ---- */

struct lab_call {
    struct kl_proposal p;
    struct lab *lab;
    bool done;
    unsigned times;
    enum kl_status status;
    uint64_t index;
    uint32_t result;  /* CommandResult.status */
    uint64_t time_ms; /* CommandResult.time_ms */
    uint64_t done_us;
};

/* Proposes any command at the node. Calls done() later. */
struct lab_call *lab_propose(struct lab *lab, unsigned node, const Kluis__Log__Command *cmd);
/* Proposes GroupInit at the leader. */
void lab_init_group(struct lab *lab);
/* Proposes VaultCreate of vault number n with about `bytes` of payload. Calls done() later. */
struct lab_call *lab_vault(struct lab *lab, unsigned node, unsigned n, size_t bytes);
void lab_call_free(struct lab_call *call);
/* Creates vaults first..first+n-1 through the leader and waits. */
void lab_fill(struct lab *lab, unsigned first, unsigned n, size_t bytes);
/* Returns true if vault number n is in the node's store. */
bool lab_has_vault(struct lab *lab, unsigned node, unsigned n);
void lab_digest(struct lab *lab, unsigned node, uint8_t out[32]);

/* These run a leadership transfer or a membership change and wait for its result. */
enum kl_status lab_transfer(struct lab *lab, unsigned node, unsigned to);
enum kl_status lab_change(struct lab *lab, unsigned node, enum kl_member_change change,
                          unsigned of);

#endif
