/*
 * Declares the simulated world, which has one thread, one virtual clock, one event queue and one
 * seed. Nodes run the real libraft, Raft groups and state machine; the network, disks, stores,
 * clocks and randomness are simulated. Nothing sleeps, reads a real clock or touches a file, so a
 * seed always produces the same run.
 * An event runs at w->now_us. A node may stall while it handles the event (`lag_us`). Its actions
 * then happen at sim_now(), and its next event runs no earlier. A crash in the middle of an event
 * leaves the node's code by longjmp, which imitates a killed process.
 */
#ifndef SIM_WORLD_H
#define SIM_WORLD_H

#include "tests/sim/disk.h"
#include "tests/sim/heap.h"
#include "tests/sim/rng.h"
#include "tests/sim/store.h"

#include "server/node/membership/membership.h"
#include "server/raft/group/group.h"
#include "server/retention/scheduler.h"
#include "server/runtime/cluster_clock.h"
#include "tests/lib/history.h"

#include <setjmp.h>

enum {
    SIM_NODES_MAX = 9,
    /* Random choices are made among these nodes. The recorded seeds depend on this number. */
    SIM_NODES_DRAWN = 8,
    SIM_GROUPS_MAX = 16, /* all groups that a run ever has */
    SIM_VAULTS_MAX = 4,
    SIM_CUT_SETS = 1024, /* the sets of links that can be cut among five nodes */
    SIM_MS = 1000,
    SIM_S = 1000000,
};

struct sim_world;
struct sim_node;
struct sim_replica;
struct sim_work; /* work.h */
struct sim_call; /* calls.c */

/* ---- events ---- */

#define SIM_EVENTS(X)                                                                              \
    X(TICK)                                                                                        \
    X(TURN)                                                                                        \
    X(POST)                                                                                        \
    X(WORK)                                                                                        \
    X(WORK_DONE)                                                                                   \
    X(MESSAGE)                                                                                     \
    X(DISK)                                                                                        \
    X(PEER)                                                                                        \
    X(CLOSED)                                                                                      \
    X(REDIAL)                                                                                      \
    X(FAULT)                                                                                       \
    X(NODE_START)                                                                                  \
    X(CLIENT)                                                                                      \
    X(REQUEST)                                                                                     \
    X(READ_STEP)                                                                                   \
    X(REPLY)                                                                                       \
    X(MEMBER)                                                                                      \
    X(STEER)                                                                                       \
    X(REPORT)                                                                                      \
    X(ROUND)                                                                                       \
    X(CALL)                                                                                        \
    X(ANSWER)

enum sim_event_kind {
#define SIM_EVENT(name) SIM_EV_##name,
    SIM_EVENTS(SIM_EVENT)
#undef SIM_EVENT
        SIM_EV_COUNT
};

struct sim_event {
    uint64_t at_us, seq;
    uint64_t first_seq; /* The first value of seq, which changes when the node is paused. */
    enum sim_event_kind kind;
    /* The event's node, or NULL for a world event. A node's event is dropped if the node
     * restarts. */
    struct sim_node *node;
    uint32_t incarnation;
    struct sim_replica *replica;
    void (*fn)(void *arg); /* The callback of a POST or WORK event. */
    void *arg;
    uint64_t a, b;
    uint8_t *data; /* Owned by the event; allocated on the world's heap. */
    size_t data_len;
};

/* ---- nodes ---- */

/* One group on one node. disk, live and staged survive a crash; the rest does not. */
struct sim_replica {
    struct sim_node *node;
    uint16_t group_id;
    struct sim_disk disk;
    struct sim_store live, staged;
    /* These notes of the data directory also survive a crash. They are used with plan.topology. */
    bool exists, left; /* `left` is true once a replica of the group has been shredded here. */
    bool shredded;     /* The log and the stores await their erasure. */
    struct kl_departure departure;
    struct kl_group_host host;
    struct kl_group *group;
    struct kl_scheduler *scheduler;
    struct raft_io io;
    uint64_t opened_seq; /* Events from before this one belong to an earlier opening. */
    unsigned reads;      /* The number of reads in progress. */
    unsigned errands;    /* The number of background proposals in progress. */
    bool closing;        /* True after kl_group_close(). */
    bool step_pending;
    bool steering; /* True while a leadership transfer or membership change is in progress. */
    uint64_t told_configuration;
    /* The last term in which this replica was seen as leader; used by watch.c. */
    uint64_t led_term;
};

struct sim_node {
    struct sim_world *w;
    uint64_t id;
    char address[KL_MEMBER_ADDRESS_LEN];
    bool exists; /* True once the node has been started at least once. */
    bool up, closing;
    bool wanted;    /* True if the node should be running, so it is restarted after a crash. */
    bool member;    /* True if the node must be a cluster member at the end of the run. */
    bool excused;   /* True if the node has a faulty disk and may therefore exit. */
    unsigned reads; /* The number of reads in progress. */
    bool groups_closing;
    uint32_t incarnation;
    struct sim_heap heap;
    struct sim_rng rng;
    /* The node is paused, stalled or busy, and handles no event before this time. */
    uint64_t resume_us;
    /* The time of the node's last action, which after a stall may be ahead of the world's. */
    uint64_t acted_us;
    uint64_t lag_us;
    uint64_t mono_base_us;
    int64_t rate_ppm, wall_offset_ms;
    unsigned stall_1000;    /* chance of a stall at a clock read, in 100,000 */
    unsigned crash_after;   /* disk and network steps until a crash in the middle; 0 = none */
    struct sim_work *work;  /* The background work of a run with plan.topology. */
    struct sim_call *calls; /* The calls to other leaders that wait for an answer. */
    struct kl_clock clock;
    struct kl_cluster_clock cluster_clock;
    /* When the node last requested the other nodes' clocks; 0 if it has not yet. */
    uint64_t asked_us;
    /* The largest possible error of the times that other nodes have offered. */
    uint64_t offers_error_ms;
    uint64_t time_error_ms; /* The largest possible error of this node's cluster time. */
    struct kl_clock agreed; /* The cluster time as this node sees it. */
    struct kl_entropy entropy;
    _Atomic uint64_t last_chunk_us;
    struct kl_fitness *fitness; /* NULL if the run has no fitness reports. */
    struct kl_rounds *rounds;
    struct sim_replica replicas[SIM_GROUPS_MAX];
};

/* ---- the parameters that a seed selects ---- */

struct sim_plan {
    unsigned nodes, voters, groups, clients, names;
    bool directory, vault; /* Whether the run has a metadata group and a vault group. */
    unsigned election_ms, tick_ms;
    /* The length of the fault phase, and the time allowed for recovery. */
    uint64_t fault_us, heal_us;
    unsigned latency_us, jitter_us, loss_1000, dup_1000;
    bool fifo;        /* If true, each channel delivers messages in order, like TCP. */
    unsigned bulk_us; /* extra delay of bulk messages */
    size_t log_keep_bytes;
    /* The time within which purged data must leave the disks; 0 means an hour. */
    unsigned shred_ms;
    uint64_t day_ms;
    unsigned think_us;
    bool crashes, partitions, pauses, stalls, disk_faults, clock_jumps, transfers, members;
    bool flaps;    /* Enables failed leadership transfers followed by a partition that moves. */
    bool together; /* Injects the same fault on all nodes at once, and no other faults. */
    bool cuts;     /* Cuts the set of links that the seed names, and injects no other faults. */
    /* Puts nodes 1 and 2 in the home region and 3 and 4 in its pair; node 5 is the witness. */
    bool regions;
    unsigned failback_ms;
    /* How long a replica may decide from its local state; 0 disables view leases. */
    uint64_t view_lease_us;
    /* The objects are certificates, each read as a certificate, a key or a secret. */
    bool certificates;
    bool followers; /* Half of the reads stand for key operations, which any replica serves. */
    bool leases;    /* Default reads rely on leases instead of asking a majority. */
    bool paused;    /* Whole machines are paused, with all their clocks. */
    /* Regions change and vaults move. `groups` then grows with each group that is created. */
    bool topology;
    unsigned vaults; /* The number of vaults that hold the clients' objects. */
};

/*
 * Bugs that a test can inject deliberately. The simulation's checks must detect each one within a
 * few seeds.
 */
enum sim_sabotage {
    SIM_SABOTAGE_NONE,
    SIM_SABOTAGE_STALE_READ, /* reads return the local state without a lease */
    SIM_SABOTAGE_AMNESIA,    /* a crash loses entries that were on the disk */
    SIM_SABOTAGE_LOST_VOTE,  /* a crash loses the stored vote */
    SIM_SABOTAGE_TWICE,      /* clients retry under a new request id */
    SIM_SABOTAGE_DIVERGE,    /* one node occasionally stores different data */
    SIM_SABOTAGE_FAST_CLOCK, /* an entry's timestamp is occasionally hours ahead */
    SIM_SABOTAGE_LEAK,       /* a node forgets to free something */
    SIM_SABOTAGE_YOUNG,      /* a stale read reports half of its real age */
    SIM_SABOTAGE_ASTRAY,     /* nodes in the paired region act as home nodes */
    SIM_SABOTAGE_COPY,       /* a crash rolls the disk back to a recent copy */
    SIM_SABOTAGE_HASTY,      /* the propagation barrier assumes too short a lease */
    SIM_SABOTAGE_RESTLESS,   /* leaders hand over without a reason */
    SIM_SABOTAGE_NO_FITNESS, /* leaders are placed without fitness reports */
    SIM_SABOTAGE_NO_WAIT,    /* a follower reads before it has waited for the read index */
    SIM_SABOTAGE_LEASE,      /* reads rely on the leader's lease although machines are paused */
    SIM_SABOTAGE_VIEW_LEASE, /* permissions rely on the view lease although machines are paused */
    /* The others apply to runs with plan.topology. */
    SIM_SABOTAGE_TWO_HOMES, /* a target activates its copy before the source has switched */
    SIM_SABOTAGE_NO_IDS,    /* a move leaves the request ids behind */
    SIM_SABOTAGE_BAD_COPY,  /* a move drops the removals from its batches */
    SIM_SABOTAGE_SHRED,     /* a node shreds a replica without asking the leader */
    SIM_SABOTAGE_BOOTSTRAP, /* every home node bootstraps a new group */
    SIM_SABOTAGE_COUNT,
};

struct sim_options {
    unsigned verbose;
    unsigned workarounds_off; /* The libraft workarounds to disable (enum kl_workaround). */
    enum sim_sabotage sabotage;
    /* These enable a kind of fault for every seed instead of only for some. */
    bool members, reorder, flaps, together;
    bool cuts;         /* Cuts one set of links among five nodes in every seed. */
    bool four_regions; /* With `cuts`: uses nine nodes, and a random set of links. */
    bool bad_links;    /* With `cuts`: the links are slow or drop large packets instead. */
    bool joining;      /* With `cuts`: one of the five nodes has no vote in some groups. */
    bool topology;     /* Changes regions and moves vaults in every seed. */
    bool followers;    /* Sends key operations to followers in every seed. */
    bool paused;       /* Pauses whole machines in every seed. */
    const char *dump;  /* file for the history; NULL = none */
};

struct sim_links;    /* net.c */
struct sim_watch;    /* watch.c */
struct sim_clients;  /* clients.c */
struct sim_faults;   /* faults.c */
struct sim_members;  /* members.c */
struct sim_settled;  /* settle.c */
struct sim_pins;     /* pins.c */
struct sim_restores; /* restores.c */
struct sim_regions;  /* regions.h */

/* Counts the events of a run, for the report and for tests that require certain events to occur. */
struct sim_stats {
    uint64_t elections, crashes, stops, cuts, pauses, purges, adopted, snapshots, transfers, joins,
        removals, fatals, region_losses, flaps, settled, pins, restores, episodes;
    /* These count in runs with plan.topology. `orders` are the operator's commands that took effect
     * while faults occurred, and `moved_troubled` the moves that finished then. */
    uint64_t orders, bootstraps, shreds, moved, moved_troubled, cancelled, vault_purges, rerouted;
    /* These count in runs with plan.cuts that leave a connected majority, and their total outage. */
    uint64_t majorities, outage_ms;
    uint64_t quorum_reads, follower_reads, hung_disks, paused_machines;
};

/* together.c */
struct sim_together {
    unsigned fault;     /* The fault of the current episode, numbered from 1; 0 between episodes. */
    uint64_t since_us;  /* The start of the episode, or of the fault-free time before it. */
    uint64_t served_us; /* The time from which reads must succeed in this episode; 0 if not yet. */
    uint64_t elections; /* The elections before the episode, plus its required transfers. */
    uint64_t read_us[SIM_GROUPS_MAX];      /* the last linearizable read that succeeded */
    uint64_t without_view[SIM_GROUPS_MAX]; /* the leader that lost its view, or 0 */
    unsigned successors[SIM_GROUPS_MAX];   /* a bit for each node fit before its transfer */
};

/* cuts.c */
enum sim_served { SIM_SERVED_WRITE, SIM_SERVED_READ, SIM_SERVED_QUORUM_READ, SIM_SERVED_KINDS };
struct sim_cuts {
    unsigned broken[SIM_NODES_MAX + 1]; /* By node id, a bit for each peer with a broken link. */
    bool promised;                      /* The guarantees promise service with these links. */
    uint64_t cut_us;                    /* When the links were cut; 0 before that. */
    uint64_t settled_us; /* Since when all vaults have been served without an election. */
    uint64_t elections;  /* The number of elections at that time. */
    uint64_t outage_us;
    uint64_t served_us[SIM_GROUPS_MAX][SIM_SERVED_KINDS]; /* the last operation that succeeded */
    bool done;
};

struct sim_world {
    uint64_t seed;
    uint64_t now_us;
    uint64_t events_run;
    struct sim_rng rng;
    struct sim_heap heap;
    struct sim_plan plan;
    struct sim_event **queue; /* binary heap */
    size_t queue_n, queue_cap;
    uint64_t seq;
    uint64_t trace; /* A hash of all events, used to check that runs are repeatable. */
    unsigned verbose;
    struct sim_options options;
    bool troubled;           /* faults may still happen */
    uint64_t quiet_until_us; /* Clients start no operation before this time. */
    bool failed;
    char failure[4096];
    struct sim_node nodes[SIM_NODES_MAX]; /* The node with id N is nodes[N - 1]. */
    struct sim_node *current;             /* The node whose code is running. */
    jmp_buf crash;
    uint64_t clock_error_ms; /* The largest possible error of any node's cluster time. */
    struct sim_links *links;
    struct sim_watch *watch;
    struct sim_clients *clients;
    struct sim_faults *faults;
    struct sim_members *members;
    struct sim_settled *settled; /* by the position of the group */
    struct sim_pins *pins;
    struct sim_restores *restores;
    struct sim_regions *regions; /* NULL without plan.topology */
    struct sim_together together;
    struct sim_cuts cuts;
    struct sim_stats stats;
    struct kl_history history;
};

/* These functions create a world from its seed and free it. */
struct sim_world *sim_world_new(uint64_t seed, const struct sim_options *options);
void sim_world_free(struct sim_world *w);
/* Runs events until virtual time `until_us`, a failure, or `done` says so (may be NULL). */
void sim_world_run(struct sim_world *w, uint64_t until_us, bool (*done)(struct sim_world *w));

/* Returns the virtual time of the running code, including any stall. */
uint64_t sim_now(const struct sim_world *w);

/* Schedules and returns an event delay_us after sim_now(). The caller fills in its other fields. */
struct sim_event *sim_schedule(struct sim_world *w, enum sim_event_kind kind, struct sim_node *node,
                               uint64_t delay_us);
void sim_event_data(struct sim_world *w, struct sim_event *e, const void *p, size_t n);

/* Fails the run with this message. Only the first failure is kept. */
void sim_fail(struct sim_world *w, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Prints one line if --verbose is set. */
void sim_say(struct sim_world *w, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Adds to the trace hash. */
void sim_trace(struct sim_world *w, uint64_t a, uint64_t b);
uint64_t sim_hash(const void *p, size_t n);

/* Crashes the running node immediately. Does not return. */
_Noreturn void sim_crash_here(struct sim_world *w);
/* Marks a point in the running node's code at which a crash may be injected. */
void sim_step(struct sim_world *w);

static inline struct sim_node *sim_node(struct sim_world *w, uint64_t id)
{
    return id >= 1 && id <= SIM_NODES_MAX ? &w->nodes[id - 1] : NULL;
}

#endif
