/*
 * Implements the storage half of raft_io on a simulated disk. The term and vote are durable as soon
 * as they are written. Appends, truncations and snapshots complete later, in order. A crash keeps a
 * prefix of the pending writes, possibly only part of one append. The Raft group supplies the
 * network half.
 */
#ifndef SIM_DISK_H
#define SIM_DISK_H

#include "server/raft/log/logdir.h"
#include "tests/sim/rng.h"

#include <raft.h>

struct sim_world;
struct sim_replica;
struct sim_entry;
struct sim_disk_op;

struct sim_disk_snapshot {
    raft_index index; /* The snapshot's last index; 0 if there is no snapshot. */
    raft_term term;
    raft_index conf_index;
    uint8_t *conf, *data; /* The encoded configuration and the content, on the world's heap. */
    size_t conf_len, data_len;
};

struct sim_disk {
    struct sim_world *w;
    struct sim_replica *replica;
    /* These fields are on the disk and survive a crash. */
    raft_term term;
    raft_id voted_for;
    struct sim_disk_snapshot snapshot;
    raft_index start; /* The index of the first log entry. */
    struct sim_entry **entries;
    size_t entries_n, entries_cap;
    /* The position that the node has acknowledged to others, as in the file `stored`. */
    struct kl_logdir_mark mark;
    /* These fields belong to the running process and are lost in a crash. */
    raft_index next; /* index of the next append */
    struct sim_disk_op *head, *tail;
    struct sim_disk_op *put; /* a snapshot being written beside the log */
    bool running; /* True if the completion of the first pending operation is scheduled. */
    raft_io_tick_cb tick;
    raft_io_close_cb close;
    unsigned tick_ms;
    bool closing;
    bool broken;   /* True after a failed write; no later write may reach the disk. */
    unsigned gets; /* The number of snapshot reads in progress. */
    /* These fields hold the injected faults. */
    unsigned slow;          /* multiplies all delays; 0 means 1 */
    uint64_t sync_us;       /* is added to every write */
    uint64_t hung_until_us; /* no write completes before this time */
    bool full;              /* no room for new segments */
    bool fail_next;         /* the next write fails */
};

void sim_disk_init(struct sim_disk *d, struct sim_world *w, struct sim_replica *r);
/* Erases the disk and frees its contents. */
void sim_disk_clear(struct sim_disk *d);
/* Fills in a raft_io for a new process. */
void sim_disk_io(struct sim_disk *d, struct raft_io *io);
/* Simulates a crash, which loses a random part of the pending writes. */
void sim_disk_crash(struct sim_disk *d, struct sim_rng *rng);
/* Marks the disk as full, or as having space again. */
void sim_disk_set_full(struct sim_disk *d, bool full);

/* Returns the entry that the log will hold at an index once all pending writes complete, or
 * NULL. */
struct sim_entry *sim_disk_entry(const struct sim_disk *d, raft_index index);

/* Handles the disk's events. node.c calls these functions in the node's context. */
void sim_disk_tick(struct sim_disk *d);
void sim_disk_complete(struct sim_disk *d, uint64_t what, void *arg);

#endif
