/*
 * Does a node's background work in a run with changing regions, ten times a second. This file
 * collects the inputs and carries out the decisions as the node's reconciler and its topology driver
 * do (server/node/tasks). The decisions and the move driver are the real ones.
 */
#include "tests/sim/work.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/moves/step.h"
#include "server/topology/record.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { ROUND_US = 100 * SIM_MS, DRIVER_PERIOD_MS = 500, EVACUATION_RETRY_MS = 2000 };

enum { ASK_ROUNDS = 20 };

/* The values of a ROUND event's field `a`. */
enum { WHOLE_ROUND, DRIVER_ONLY };

/* ---- proposing ---- */

struct errand {
    struct kl_proposal proposal; /* first */
    struct sim_replica *replica;
};

static void errand_done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                        struct kl_bytes result)
{
    struct sim_replica *r = ((struct errand *)p)->replica;

    (void)result;
    if (status == KL_OK) {
        sim_watch_acked(r->node->w, r, index);
    }
    r->errands--;
    kl_free(p);
}

void sim_propose(struct sim_replica *r, const Kluis__Log__Command *command)
{
    struct errand *e = kl_calloc(1, sizeof *e);

    e->proposal = (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX), .done = errand_done};
    e->replica = r;
    if (kl_move_pack(&command->base, &e->proposal.command) == KL_OK &&
        kl_group_propose(r->group, &e->proposal) == KL_OK) {
        r->errands++;
        return;
    }
    kl_buf_wipe(&e->proposal.command);
    kl_free(e);
}

/* ---- the node's knowledge of the cluster ---- */

void sim_node_uuid(uint64_t node_id, uint8_t out[KL_ID_LEN])
{
    kl_put_be64(out, node_id);
    kl_put_be64(out + 8, sim_mix(node_id));
}

void sim_node_details(struct sim_node *n, struct sim_node_details *out)
{
    (void)snprintf(out->name, sizeof out->name, "n%u", (unsigned)n->id);
    (void)snprintf(out->region, sizeof out->region, "%s", n->w->regions->region_of[n->id]);
    out->record = (Kluis__Store__NodeRecord)KLUIS__STORE__NODE_RECORD__INIT;
    out->record.node_id = n->id;
    out->record.name = out->name;
    out->record.region = out->region;
    out->record.client_address = out->record.peer_address = n->address;
    out->record.witness = sim_is_witness(n->w, n->id);
}

static bool learn_node(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct sim_work *work = arg;
    const unsigned bit = 1u << record->node_id;

    work->known |= bit;
    work->recorded |= bit;
    work->registered |= record->data_uuid.len != 0 ? bit : 0;
    work->removed |= record->removed ? bit : 0;
    return true;
}

static void learn(struct sim_node *n)
{
    struct sim_work *work = n->work;
    uint64_t clocks[SIM_NODES_MAX];
    size_t clocks_n = 0;
    struct kl_read read;
    enum kl_status st;

    if (kl_group_read_local(n->replicas[0].group, &read) != KL_OK) {
        return;
    }
    st = KL_OK;
    if (read.applied != work->learned) {
        struct kl_topology *t = &n->w->regions->step.next;

        work->learned = read.applied;
        st = kl_topology_read(&read.view, t);
        if (st == KL_OK && t->revision > work->topology.revision) {
            work->topology = *t;
        }
        st = st == KL_OK || st == KL_NOT_FOUND ? kl_core_nodes(&read.view, learn_node, work) : st;
    }
    kl_group_read_local_end(n->replicas[0].group, &read);
    if (st != KL_OK) {
        sim_fail(n->w, "n%" PRIu64 " cannot read its topology: %s", n->id, kl_status_name(st));
    }
    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        if (id == n->id || ((work->known & ~work->removed) >> id & 1) != 0) {
            clocks[clocks_n++] = id;
        }
    }
    kl_cluster_clock_members(&n->cluster_clock, clocks, clocks_n);
}

/* Keeps the list of nodes outside the store, which a power cut may take back to an old state. A node
 * without a leader also asks a node that it knows for the others (server/node/join_member.c). */
static void keep_nodes(struct sim_node *n)
{
    struct sim_work *work = n->work;
    const struct sim_node *other = sim_node(n->w, work->rounds / ASK_ROUNDS % SIM_NODES_MAX + 1);

    if (work->topology.revision != 0 && (work->registered >> n->id & 1) != 0 &&
        sim_has_caught_up(n)) {
        n->w->regions->noted[n->id] = work->recorded & ~work->removed;
    }
    if (work->rounds++ % ASK_ROUNDS == 0 && kl_group_leader(n->replicas[0].group) == 0 &&
        (work->known >> other->id & 1) != 0 && other != n &&
        sim_net_linked(n->w, n->id, other->id) && other->up) {
        work->known |= n->w->regions->noted[other->id];
        /* The other node answers a removed node with a refusal that says so. */
        work->removed |= other->work == NULL ? 0 : other->work->removed & 1u << n->id;
    }
}

bool sim_has_caught_up(const struct sim_node *n)
{
    uint64_t applied;
    uint64_t age_us;

    return kl_group_age(n->replicas[0].group, &applied, &age_us) == KL_OK;
}

bool sim_wants(const struct sim_node *n, uint16_t group, uint64_t node_id)
{
    return (n->work->removed >> node_id & 1) == 0 &&
           kl_topology_wants(&n->work->topology, group, n->w->regions->region_of[node_id],
                             sim_is_witness(n->w, node_id));
}

uint8_t sim_reconcile_distance(const struct sim_node *n, uint16_t group, uint64_t node_id)
{
    static const uint8_t distances[] = {[KL_NODE_HOME] = KL_DISTANCE_HOME,
                                        [KL_NODE_PAIR] = KL_DISTANCE_PAIR,
                                        [KL_NODE_WITNESS] = KL_DISTANCE_WITNESS};
    const struct sim_work *work = n->work;

    if (work == NULL || (work->known >> node_id & 1) == 0) {
        return KL_DISTANCE_PAIR;
    }
    if ((work->removed >> node_id & 1) != 0) {
        return KL_DISTANCE_UNABLE;
    }
    if (work->topology.revision != 0 && !sim_wants(n, group, n->id) &&
        !sim_wants(n, group, node_id)) {
        return KL_DISTANCE_WITNESS;
    }
    return distances[kl_topology_distance_of(
        &work->topology, group, n->w->regions->region_of[node_id], sim_is_witness(n->w, node_id))];
}

/* ---- the leader of any group ---- */

/* Proposes the group's record, and then its feature level. Returns true once it has both. */
static bool initialise(struct sim_replica *r, const struct kl_view *view)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__GroupInit init = KLUIS__LOG__GROUP_INIT__INIT;
    Kluis__Log__LevelRaise raise = KLUIS__LOG__LEVEL_RAISE__INIT;
    Kluis__Store__GroupRecord fresh = KLUIS__STORE__GROUP_RECORD__INIT;
    Kluis__Store__GroupRecord *record = NULL;
    uint8_t id[KL_ID_LEN] = {'c', 'l', 'u', 's', 't', 'e', 'r'};
    char geography[] = "sim";
    bool done = false;

    if (kl_core_group(view, NULL, &record) != KL_OK) {
        fresh.cluster_id = (ProtobufCBinaryData){KL_ID_LEN, id};
        fresh.geography = geography;
        fresh.day_ms = r->node->w->plan.day_ms;
        init.group = &fresh;
        command.op_case = KLUIS__LOG__COMMAND__OP_GROUP_INIT;
        command.group_init = &init;
    } else {
        done = record->level == KL_LEVEL_NEWEST;
        kl_pb_wipe_free(&record->base, &kl_pb_allocator);
        raise.level = KL_LEVEL_NEWEST;
        command.op_case = KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
        command.level_raise = &raise;
    }
    if (!done) {
        sim_propose(r, &command);
    }
    return done;
}

static void changed(void *arg, enum kl_status status)
{
    struct sim_replica *r = arg;

    r->steering = false;
    sim_say(r->node->w, "g%u's membership change ends with %s", r->group_id,
            kl_status_name(status));
}

static void change_members(struct sim_replica *r, const struct kl_group_status *status)
{
    struct sim_node *n = r->node;
    const struct kl_shard *shard = kl_topology_shard(&n->work->topology, r->group_id);
    const bool current = sim_has_caught_up(n);
    struct kl_heard heard = {.self = n->id};
    struct kl_place places[SIM_NODES_MAX];
    const struct kl_place *place;
    enum kl_member_change what;
    const char *address;
    size_t places_n = 0;

    if (r->steering || (r->group_id != 0 && (shard == NULL || shard->state == KL_SHARD_RETIRING))) {
        return;
    }
    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        const struct sim_node *other = sim_node(n->w, id);
        struct kl_place *p = &places[places_n];

        if (id == n->id || (n->work->registered >> id & 1) == 0) {
            continue;
        }
        if (sim_net_connected(n->w, n->id, id)) {
            heard.ids[heard.n++] = id;
        }
        *p = (struct kl_place){.node_id = id, .member = sim_wants(n, r->group_id, id)};
        p->leaves = !p->member && (n->work->removed >> id & 1) == 0;
        assert(other != NULL);
        memcpy(p->address, other->address, strlen(other->address));
        places_n += current || !p->leaves;
    }
    place = kl_next_group_change(status, &heard, places, places_n, &what, &address);
    if (place != NULL) {
        sim_say(n->w, "g%u begins change %d for n%" PRIu64, r->group_id, what, place->node_id);
        r->steering = true;
        kl_group_change(r->group, what, place->node_id, address, changed, r);
    }
}

/* ---- the leader of the metadata group ---- */

/* Registers the data directory of a connected node. Returns true if every known node has one. */
static bool register_nodes(struct sim_replica *r)
{
    struct sim_node *n = r->node;
    const unsigned missing = n->work->known & ~n->work->registered & ~n->work->removed;

    for (uint64_t id = 1; id <= SIM_NODES_MAX; id++) {
        Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
        Kluis__Log__NodeRegister op = KLUIS__LOG__NODE_REGISTER__INIT;
        struct sim_node_details details = {.name = ""};
        uint8_t uuid[KL_ID_LEN];

        if ((missing >> id & 1) == 0 || !sim_net_connected(n->w, n->id, id)) {
            continue;
        }
        sim_node_details(sim_node(n->w, id), &details);
        sim_node_uuid(id, uuid);
        op.node_id = id;
        op.data_uuid = (ProtobufCBinaryData){KL_ID_LEN, uuid};
        op.details = &details.record;
        command.op_case = KLUIS__LOG__COMMAND__OP_NODE_REGISTER;
        command.node_register = &op;
        sim_propose(r, &command);
    }
    return missing == 0;
}

enum kl_status sim_census_nodes(struct sim_node *n, const struct kl_view *metadata)
{
    struct kl_census *c = &n->w->regions->census;
    enum kl_status st = kl_census_read_nodes(metadata, c);

    for (size_t i = 0; st == KL_OK && i < c->nodes_n; i++) {
        c->nodes[i].connected = sim_net_connected(n->w, n->id, c->nodes[i].id);
    }
    return st;
}

static void forget_states(struct sim_work *work)
{
    for (size_t g = 0; g < SIM_GROUPS_MAX; g++) {
        kl_pb_wipe_free((ProtobufCMessage *)work->groups[g].state, &kl_pb_allocator);
        work->groups[g].state = NULL;
    }
}

static void state_answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct sim_group_work *work = arg;

    if (status == KL_OK) {
        work->state =
            kluis__v1__group_state_response__unpack(&kl_pb_allocator, reply.len, reply.ptr);
    }
    work->node->work->pending--;
}

/* Returns true if the leaders have answered for this topology, and otherwise asks them. */
static bool has_states(struct sim_node *n)
{
    struct sim_work *work = n->work;
    uint16_t groups[KL_GROUPS_MAX];

    if (work->pending != 0) {
        return false;
    }
    if (work->asked == work->topology.revision + 1) {
        work->asked = 0;
        return true;
    }
    forget_states(work);
    work->asked = work->topology.revision + 1;
    for (size_t i = kl_topology_all_groups(&work->topology, groups); i-- > 0;) {
        work->pending +=
            sim_call(n, groups[i], SIM_STATE_METHOD, kl_bytes_of(NULL, 0), state_answered,
                     &work->groups[sim_group_at(n->w, groups[i])]) == KL_OK;
    }
    return false;
}

/* Copies the leaders' answers into the census. Returns false if a member list is not committed. */
static bool count_groups(struct sim_node *n)
{
    const Kluis__Store__GroupRecord metadata = {.level = KL_LEVEL_NEWEST};

    for (unsigned g = 0; g < n->w->plan.groups; g++) {
        const Kluis__V1__GroupStateResponse *state = n->work->groups[g].state;
        struct kl_census_group *seen = &n->w->regions->census.groups[n->replicas[g].group_id];

        if (state == NULL) {
            continue;
        }
        if (!state->committed) {
            return false;
        }
        seen->led = true;
        seen->ready = kl_group_is_ready(state, &metadata);
        seen->members_n = state->n_voters + state->n_others;
        for (size_t i = 0; i < seen->members_n; i++) {
            seen->members[i].voter = i < state->n_voters;
            seen->members[i].id =
                i < state->n_voters ? state->voters[i] : state->others[i - state->n_voters];
        }
    }
    return true;
}

void sim_propose_topology(struct sim_replica *r, const struct kl_topology *next)
{
    struct kl_topology_command *c = kl_malloc(sizeof *c);

    kl_topology_command_init(c, next);
    sim_propose(r, &c->command);
    kl_free(c);
}

void sim_propose_removal(struct sim_replica *r, uint64_t node_id)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeMark mark = KLUIS__LOG__NODE_MARK__INIT;

    mark.node_ids = &node_id;
    mark.n_node_ids = 1;
    mark.mark = KLUIS__LOG__NODE_MARK__MARK__REMOVE;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_MARK;
    command.node_mark = &mark;
    sim_propose(r, &command);
}

/* Stores the topology of the configuration once every group has the feature level. */
static void adopt(struct sim_replica *r)
{
    const struct kl_topology *t = &r->node->work->topology;

    if (!has_states(r->node)) {
        return;
    }
    for (size_t i = 0; i < t->groups_n; i++) {
        const Kluis__V1__GroupStateResponse *state =
            r->node->work->groups[sim_group_at(r->node->w, t->groups[i].id)].state;

        if (state == NULL || state->level < KL_LEVEL_14) {
            return;
        }
    }
    sim_propose_topology(r, t);
}

static void change_topology(struct sim_replica *r, const struct kl_view *view)
{
    struct sim_node *n = r->node;
    struct kl_topology_step *step = &n->w->regions->step;
    const bool changing = kl_topology_is_changing(&n->work->topology);

    if ((changing && !has_states(n)) || sim_census_nodes(n, view) != KL_OK ||
        (changing && !count_groups(n))) {
        return;
    }
    kl_topology_next_step(&n->work->topology, &n->w->regions->census, step);
    if (strcmp(step->text, n->w->regions->progress) != 0) {
        sim_say(n->w, "the topology's step: %s", step->text);
        memcpy(n->w->regions->progress, step->text, sizeof step->text);
    }
    if (step->what == KL_TOPOLOGY_PUT) {
        sim_propose_topology(r, &step->next);
    } else if (step->what == KL_TOPOLOGY_REMOVE_NODE) {
        sim_propose_removal(r, step->node_id);
    }
}

static void lead_metadata(struct sim_replica *r, const struct kl_view *view)
{
    const struct kl_topology *t = &r->node->work->topology;
    const bool registered = register_nodes(r);
    struct kl_read read;

    if (t->revision == 0) {
        if (registered) {
            adopt(r);
        }
        return;
    }
    change_topology(r, view);
    sim_vaults_step(r, view, t);
    /* The operator's commands need a lease, so that the operator never acts on an old state. */
    if (kl_group_read_begin(r->group, &read) == KL_OK) {
        if (read.applied == r->node->work->learned) {
            sim_operator_step(r, &read.view, t);
        }
        (void)!kl_group_read_end(r->group, &read);
    }
}

/* ---- rounds ---- */

static void lead(struct sim_replica *r)
{
    struct sim_work *work = r->node->work;
    struct kl_group_status status = {.ready = false};
    struct kl_read read;

    if (kl_group_leader(r->group) == r->node->id) {
        kl_group_status(r->group, &status);
    }
    if (!status.ready) {
        work->asked = r->group_id == 0 ? 0 : work->asked;
        return;
    }
    if (r->errands == 0 && kl_group_read_local(r->group, &read) == KL_OK) {
        const bool ready = initialise(r, &read.view);

        if (ready && r->group_id == 0) {
            lead_metadata(r, &read.view);
        } else if (ready) {
            sim_vaults_step(r, &read.view, &work->topology);
        }
        kl_group_read_local_end(r->group, &read);
    }
    change_members(r, &status);
    if (r->group_id != 0) {
        kl_vault_reconciler_tick(work->groups[r - r->node->replicas].vault_reconciler);
    }
}

static void wake(void *ctx)
{
    struct sim_node *n = ctx;

    if (n->work != NULL && !n->work->woken) {
        n->work->woken = true;
        sim_schedule(n->w, SIM_EV_ROUND, n, sim_below(&n->w->rng, 200))->a = DRIVER_ONLY;
    }
}

void sim_reconcile_event(struct sim_node *n, struct sim_event *e)
{
    if (n->closing) {
        return;
    }
    if (e->a == DRIVER_ONLY) {
        n->work->woken = false;
    } else {
        sim_schedule(n->w, SIM_EV_ROUND, n, ROUND_US)->a = WHOLE_ROUND;
        learn(n);
        keep_nodes(n);
        sim_replicas_follow(n);
        for (unsigned g = 0; g < n->w->plan.groups && !n->w->failed; g++) {
            if (sim_replica_serves(&n->replicas[g])) {
                lead(&n->replicas[g]);
            }
        }
    }
    kl_move_driver_tick(n->work->driver);
}

void sim_reconcile_start(struct sim_node *n)
{
    struct sim_world *w = n->w;
    const unsigned first = (2u << w->plan.voters) - 2;
    struct kl_move_driver_options options = {
        .clock = &n->agreed,
        .records = w->regions->batch,
        .period_ms = DRIVER_PERIOD_MS,
        .retry_ms = EVACUATION_RETRY_MS,
        .checks = true,
        .ctx = n,
        .call = sim_call,
        .wake = wake,
    };

    n->work = kl_calloc(1, sizeof *n->work);
    n->work->known = (n->id <= w->plan.voters ? first : 0) | w->regions->noted[n->id] | 1u << n->id;
    if (n->id <= w->plan.voters) {
        n->work->topology = w->regions->first; /* A node that joins has no regions in its file. */
    }
    for (size_t g = 0; g < SIM_GROUPS_MAX; g++) {
        n->work->groups[g].node = n;
    }
    sim_replica_open(&n->replicas[0], first);
    if (w->failed) {
        return;
    }
    n->replicas[0].exists = true;
    options.group = n->replicas[0].group;
    if (kl_move_driver_new(&options, &n->work->driver) != KL_OK) {
        sim_fail(w, "a move driver cannot be created");
    }
    learn(n);
    sim_replicas_start(n);
    sim_schedule(w, SIM_EV_ROUND, n, sim_below(&w->rng, ROUND_US))->a = WHOLE_ROUND;
}

void sim_reconcile_close(struct sim_replica *r)
{
    if (r->node->work != NULL) {
        struct sim_group_work *work = &r->node->work->groups[r - r->node->replicas];

        kl_vault_reconciler_free(work->vault_reconciler);
        work->vault_reconciler = NULL;
    }
}

void sim_reconcile_stop(struct sim_node *n)
{
    sim_calls_fail(n);
    if (n->work != NULL) {
        kl_move_driver_free(n->work->driver);
        forget_states(n->work);
        kl_free(n->work);
        n->work = NULL;
    }
}
