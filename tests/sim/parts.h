/* Declares the functions that the source files of the simulation call in one another. */
#ifndef SIM_PARTS_H
#define SIM_PARTS_H

#include "proto/methods.h"
#include "tests/sim/world.h"

/* log.c: sends the server's log lines to this world's output. */
void sim_log_to(struct sim_world *w);

/* plan.c: derives the parameters of the run from its seed. */
void sim_plan_draw(struct sim_world *w);

/* Returns a node's distance from the home region (enum kl_distance) in a plan with regions. */
uint8_t sim_distance(uint64_t node_id);

/* net.c: delivers messages between nodes and tracks which links are up. */
void sim_net_init(struct sim_world *w);
void sim_net_done(struct sim_world *w);
void sim_net_send(struct sim_world *w, struct sim_replica *from, uint64_t to, enum kl_lane lane,
                  struct kl_bytes message);
/* Returns true if a message sent in this `generation` of the link can still arrive. */
bool sim_net_arrives(struct sim_world *w, uint64_t from, uint64_t to, uint64_t generation);
/* Limits one direction of a link to a rate, or makes a message above a size hang the connection.
 * 0 means no limit. sim_net_heal() removes both. */
void sim_net_degrade(struct sim_world *w, uint64_t from, uint64_t to, unsigned bytes_per_s,
                     size_t size_max);
/* Cuts or restores one direction of a link. */
void sim_net_cut(struct sim_world *w, uint64_t from, uint64_t to, bool cut);
void sim_net_heal(struct sim_world *w);
void sim_net_redial(struct sim_world *w, uint64_t a, uint64_t b);
/* Breaks or restores a node's connections when its process stops or starts. */
void sim_net_node(struct sim_world *w, uint64_t id, bool up);
void sim_net_weather(struct sim_world *w, unsigned latency_us, unsigned jitter_us,
                     unsigned loss_1000);
/* Chooses the delay of a client's message. Returns false if the message is lost. */
bool sim_net_client_delay(struct sim_world *w, uint64_t *delay_us);
/* Returns true if the transport believes that the two nodes are connected. */
bool sim_net_linked(struct sim_world *w, uint64_t from, uint64_t to);
/* Returns true if, in addition, each of the two nodes accepts the other as a peer. */
bool sim_net_connected(struct sim_world *w, uint64_t from, uint64_t to);
/* Chooses the delay of a call or an answer between two nodes. Returns false if it is lost. */
bool sim_net_call_delay(struct sim_world *w, uint64_t from, uint64_t to, uint64_t *delay_us);

/* node.c: starts and stops the simulated processes. */
void sim_node_init(struct sim_world *w, struct sim_node *n, uint64_t id);
void sim_node_done(struct sim_world *w, struct sim_node *n);
void sim_node_start(struct sim_world *w, struct sim_node *n);
/* Ends a node's process abruptly. With `power`, its disks also lose unsynced writes. */
void sim_node_crashed(struct sim_world *w, struct sim_node *n, bool power);
/* Begins a clean stop; ends in a check that nothing was left allocated. */
void sim_node_stop(struct sim_world *w, struct sim_node *n);
void sim_node_event(struct sim_node *n, struct sim_event *e);
/* Returns the position of a group in every node's `replicas`. A new group gets the next one. */
unsigned sim_group_at(struct sim_world *w, uint16_t group_id);
/* Opens and starts a replica. `voters` has a bit for each node id; if it includes this node and the
 * log is empty, the group is bootstrapped with these voters. */
void sim_replica_open(struct sim_replica *r, unsigned voters);
/* Begins to close an open replica, whose group stays allocated. It has closed when r->group is
 * NULL, and sim_replica_closed() then prepares it to be opened again. */
void sim_replica_retire(struct sim_replica *r);
void sim_replica_closed(struct sim_replica *r);
/* Erases the log and the stores of a closed replica. */
void sim_replica_erase(struct sim_replica *r);
uint64_t sim_node_wall_ms(struct sim_node *n);
/* Returns the true wall time, without any node's clock jumps or drift. */
uint64_t sim_true_wall_ms(const struct sim_world *w);

/* clock.c: derives each node's cluster time from the clocks of all nodes. */
void sim_clock_start(struct sim_node *n);
void sim_clock_tick(struct sim_replica *r);
/* Handles a clock message from another node. Returns false for any other message. */
bool sim_clock_letter(struct sim_replica *r, uint64_t from, struct kl_bytes message);
bool sim_clock_held(void *ctx); /* ctx is a struct sim_node */

/* rounds.c: confirmation rounds, in the node's context, and pauses of a node's whole machine. */
void sim_rounds_start(struct sim_node *n);
/* Returns false if the message is not part of a round. */
bool sim_rounds_letter(struct sim_node *n, uint64_t from, struct kl_bytes message);
void sim_pause_machine(struct sim_node *n, uint64_t us);

/* fitness.c: exchanges the reports from which leaders are placed, in the node's context. */
void sim_fitness_start(struct sim_node *n);
void sim_fitness_report(struct sim_node *n);
/* Returns true if a node of the home region still distrusts its link to a connected peer. */
bool sim_fitness_home_distrusts_a_link(struct sim_world *w);
/* Handles a report from another node. Returns false for any other message. */
bool sim_fitness_letter(struct sim_node *n, uint64_t from, struct kl_bytes message);

/* cuts.c: one set of cut links among five or nine nodes. */
/* Places the leaders, cuts the links, or checks the service. Returns the delay until the next step. */
uint64_t sim_cuts_step(struct sim_world *w);
bool sim_cuts_done(struct sim_world *w);
/* Returns a bit for the id of each voter of a group. */
unsigned sim_cuts_voters(const struct sim_world *w, unsigned group);
uint8_t sim_cuts_distance(const struct sim_world *w, uint16_t group, uint64_t node_id);
/* Returns true if the node would accept a principal: it is no witness, and holds a view lease. */
bool sim_cuts_authorizes(const struct sim_node *n);

/* watch.c: checks the safety properties. */
struct sim_entry {
    raft_term term;
    raft_index index;
    uint16_t group;
    unsigned type;
    uint64_t born_us; /* When the entry was first appended to any log. */
    size_t len;
    uint8_t data[];
};
void sim_watch_init(struct sim_world *w);
void sim_watch_done(struct sim_world *w);
/* Records that an entry is appended to a log, and returns the record that all its copies share. */
struct sim_entry *sim_watch_entry(struct sim_world *w, uint16_t group, raft_index index,
                                  const struct raft_entry *e);
/* Checks a batch for a live store. It is called both before and after the batch is written. */
void sim_watch_batch(struct sim_world *w, struct sim_replica *r, const struct kl_batch *batch);
void sim_watch_state(struct sim_world *w, struct sim_replica *r, const struct kl_batch *batch);
/* Returns the store hash first seen after the entry at `index`, or 0 if none was seen. */
uint64_t sim_watch_state_at(struct sim_world *w, uint16_t group, uint64_t index);
/* Checks the removal of an entry from a log at the request of the given term's leader. */
void sim_watch_truncate(struct sim_world *w, struct sim_replica *r, struct sim_entry *gone,
                        raft_term term);
/* Handles a fatal error with which a group asks its process to exit. */
void sim_watch_fatal(struct sim_world *w, struct sim_replica *r, const char *why);
/* Returns the last index that the live store has applied, or 0. */
uint64_t sim_watch_applied(const struct sim_replica *r);
/* Records that a proposal was acknowledged at this index. */
void sim_watch_acked(struct sim_world *w, struct sim_replica *r, uint64_t index);
/* Records that a client may know the entries up to this index, so later reads must see them. */
void sim_watch_shown(struct sim_world *w, uint16_t group, uint64_t index);
/* Returns true if the committed topology no longer has the group, which then holds no vaults. */
bool sim_group_is_retired(const struct sim_world *w, uint16_t group);
uint64_t sim_watch_acked_index(struct sim_world *w, uint16_t group);
/* Returns the highest index certainly acknowledged by that time, or 0 if it is no longer known. */
uint64_t sim_watch_acked_by(struct sim_world *w, uint16_t group, uint64_t at_us);
/* The nodes of a Raft configuration, with a bit for each node id. */
struct sim_seats {
    unsigned members, voters;
};
/* Returns the group's newest committed configuration. */
struct sim_seats sim_watch_seats(struct sim_world *w, uint16_t group);
/* Checks leaders and terms after each event of a node. */
void sim_watch_node(struct sim_world *w, struct sim_node *n);
/* Returns true if all members are running, are at the same index and have every acknowledged
 * entry. */
bool sim_watch_converged(struct sim_world *w);
/* Returns true if every group has exactly one leader, in its home region. */
bool sim_watch_home(struct sim_world *w);
/* Checks at the end of a run that all members hold the same data. */
void sim_watch_end(struct sim_world *w);

/* settle.c: checks the propagation barrier. */
void sim_settle_init(struct sim_world *w);
void sim_settle_done(struct sim_world *w);
/* Starts a propagation barrier for a write that the replica just acknowledged. Like
 * sim_settle_check(), it runs in the node's context. */
void sim_settle_start(struct sim_replica *r, uint64_t index);
/* Fails the run if the node would decide from a state that lacks a write which has passed the
 * barrier. */
void sim_settle_check(struct sim_node *n);
/* Returns the last index of the group that has passed the barrier. */
uint64_t sim_settled_index(struct sim_world *w, uint16_t group_id);

/* ---- pins.c ---- */
void sim_pins_init(struct sim_world *w);
void sim_pins_done(struct sim_world *w);
/* Occasionally pins the state after the leader has acknowledged a write at this index. */
void sim_pins_start(struct sim_replica *r, uint64_t index);
void sim_pins_check(struct sim_node *n);
/* Returns true if the replica has a pinned state, and stores the pin's id. */
bool sim_pins_any(struct sim_replica *r, uint8_t id[KL_ID_LEN]);
/* Releases a pinned state. Does nothing unless the replica is the leader. */
void sim_pins_release(struct sim_replica *r, uint8_t id[KL_ID_LEN]);

/* ---- restores.c ---- */
void sim_restores_init(struct sim_world *w);
void sim_restores_done(struct sim_world *w);
/* Occasionally runs the next step of a restore, in the node's context. */
void sim_restores_step(struct sim_node *n);
/* Returns true if no restore is in progress. */
bool sim_restores_idle(const struct sim_world *w);

/* calls.c: carries calls from a node to the leader of a group. */
typedef void (*sim_reply_fn)(void *arg, enum kl_status status, struct kl_bytes reply);
/* Identifies the call that an answer belongs to. */
struct sim_caller {
    uint64_t node_id, call_id;
};
/* Starts a call, like `call` in vault_reconciler.h. ctx is the calling struct sim_node. */
enum kl_status sim_call(void *ctx, uint16_t group, const struct kl_method *method,
                        struct kl_bytes request, sim_reply_fn done, void *arg);
void sim_answer(struct sim_node *n, struct sim_caller caller, enum kl_status status,
                struct kl_bytes reply);
/* Ends every waiting call of a node that stops. */
void sim_calls_fail(struct sim_node *n);
void sim_calls_event(struct sim_node *n, struct sim_event *e);

/* clients.c: simulates the clients. */
void sim_clients_init(struct sim_world *w);
void sim_clients_done(struct sim_world *w);
void sim_clients_event(struct sim_world *w, struct sim_event *e);
/* Handles the events REQUEST and READ_STEP in the node's context. */
void sim_request_event(struct sim_node *n, struct sim_event *e);
/* Stops the clients from starting new operations; those in progress still finish. */
void sim_clients_drain(struct sim_world *w);
/* Lets the clients start their operations. */
void sim_clients_begin(struct sim_world *w);
/* Returns true once the set-up has finished and the clients have begun. */
bool sim_clients_ready(const struct sim_world *w);
bool sim_clients_idle(struct sim_world *w);
/* Starts the final read of every name. All of these reads must succeed. */
void sim_clients_finish(struct sim_world *w);
bool sim_clients_finished(struct sim_world *w);
unsigned sim_clients_ops(const struct sim_world *w);

/* faults.c: injects faults and repairs them. */
void sim_faults_init(struct sim_world *w);
void sim_faults_done(struct sim_world *w);
void sim_faults_event(struct sim_world *w, struct sim_event *e);
void sim_faults_end(struct sim_world *w);
/* Sometimes injects a fault right after this node has taken a decisive step of a move or change. */
void sim_faults_aim(struct sim_world *w, const struct sim_node *n);
/* Cuts the power of a node after the current event, also when the faults have ended. */
void sim_faults_kill(struct sim_world *w, const struct sim_node *n);

/* together.c: the same fault on all nodes at once. */
/* Begins, checks or ends an episode. Returns the delay until the next step. */
uint64_t sim_together_step(struct sim_world *w);
/* These two begin and end an episode. */
void sim_together_begin(struct sim_world *w);
void sim_together_end(struct sim_world *w);
/* Tries a linearizable read of each group, in the node's context. */
void sim_together_read(struct sim_node *n);

/* members.c: adds and removes nodes. */
void sim_members_init(struct sim_world *w);
void sim_members_done(struct sim_world *w);
void sim_members_event(struct sim_world *w, struct sim_event *e);
/* Handles a leadership transfer or membership change event in the node's context. */
void sim_steer_event(struct sim_node *n, struct sim_event *e);
/* Returns the leader with the newest term of the group at position g in the plan, or NULL. */
struct sim_replica *sim_leader(struct sim_world *w, unsigned g);
/* Asks the leader to transfer leadership to node `to`. With 0 the leader chooses the node. */
void sim_hand_over(struct sim_world *w, struct sim_replica *leader, uint64_t to);
/* Asks the leader to make a voter a standby. Returns true once that is committed. */
bool sim_demote(struct sim_world *w, unsigned g, uint64_t node);
/* Asks a current leader to transfer leadership to any voter. */
void sim_transfer(struct sim_world *w);
/* Returns true if no membership change is in progress. */
bool sim_members_idle(struct sim_world *w);

#endif
